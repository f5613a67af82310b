//! What a restore promises: every ordinary file in the backup is back with its settings, and no unpin removes
//! it.

use super::driver::Driver;
use super::promises::{entries_of, Effect, Entry};
use crate::support::damage::Damage;
use crate::support::dice::Dice;
use pinfold_state::transfer::BackupRotation;
use serde_json::Value;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

/// The folder that all backups of a sequence share.
const FOLDER: &str = "backup";

#[derive(Clone)]
pub struct Backup {
    list: PathBuf,
    entries: Vec<Entry>,
}

impl Backup {
    fn ordinary(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.added.is_empty())
    }

    fn path(&self) -> &str {
        self.list.to_str().expect("UTF-8")
    }
}

/// A path without the numbers that tell entries of one name apart.
fn unnumbered(path: &str) -> Vec<&str> {
    path.split('/').map(|name| name.split(" (").next().unwrap_or(name)).collect()
}

fn stands_for(present: &Entry, saved: &Entry) -> bool {
    let is_alike = present.is_folder == saved.is_folder
        && (saved.is_folder || present.cid == saved.cid)
        && unnumbered(&present.origin) == unnumbered(&saved.origin);
    // An entry that has moved since the backup does not get its settings back.
    let has_settings =
        saved.settings.iter().zip(&present.settings).all(|(then, now)| then.is_null() || !now.is_null());
    match saved.is_removed {
        true => present.id == saved.id || is_alike,
        false => {
            !present.is_removed
                && (present.id == saved.id && present.origin != saved.origin || is_alike && has_settings)
        }
    }
}

impl Driver {
    /// Makes a backup, half of the time after one that is killed. All retained backups must verify after
    /// each.
    pub fn back_up(&mut self, [keep, is_killed, moment]: [usize; 3]) -> Result<(), String> {
        let args = ["backup", "--content", "--keep", ["1", "2", "3"][keep % 3], FOLDER];
        if is_killed % 2 == 0 {
            let mut child =
                self.prepare(&args).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts");
            std::thread::sleep(Duration::from_micros(20 * moment as u64));
            child.kill().and_then(|()| child.wait()).expect("a child");
            self.commands.push(format!("pinfold {} (killed)", args.join(" ")));
            self.verify_backups()?;
        }
        self.command(&args);
        // A restore tells a later pin from a saved one by its timestamp, which has a resolution of one
        // second.
        self.jump(1);
        self.verify_backups()
    }

    fn verify_backups(&mut self) -> Result<(), String> {
        self.backups.clear();
        for list in BackupRotation::of(&self.cluster.path(FOLDER)).expect("a folder").all() {
            let text = std::fs::read_to_string(&list).expect("a list");
            let lines: Vec<Value> =
                text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
            let backup = Backup { list, entries: entries_of(&lines) };
            match self.peer().report(&["backup", "--verify", backup.path()]) {
                (0, _) => self.backups.push(backup),
                // Tolerate missing content: a CID that was pinned after being garbage-collected never had
                // any.
                (_, report) if report["left_out"][0]["what"] == "content" => {}
                (_, report) => return Err(format!("{} is not whole: {report}", backup.path())),
            }
        }
        Ok(())
    }

    pub fn restore(&mut self, backup: &Backup) -> Result<(), String> {
        let live = |driver: &Driver| -> Vec<(u64, String)> {
            driver
                .promises
                .entries()
                .filter(|entry| !entry.is_removed)
                .map(|entry| (entry.id, entry.path.clone()))
                .collect()
        };
        let before = live(self);
        self.command(&["restore", backup.path()]).ok_or("the restore has failed")?;
        self.observe(Some(Effect::Adds))?;
        let after = live(self);
        if let Some(entry) = before.iter().find(|entry| !after.contains(entry)) {
            return Err(format!("the restore has moved {entry:?}"));
        }
        self.check_restored(backup)?;
        let again = self
            .command(&["--enc", "json", "restore", backup.path()])
            .ok_or("the second restore has failed")?;
        self.observe(Some(Effect::Adds))?;
        let again: Value = serde_json::from_str(&again).expect("JSON");
        if again["entries"] != 0 || live(self) != after {
            return Err(format!("the second restore has changed something: {again}"));
        }
        Ok(())
    }

    fn check_restored(&mut self, backup: &Backup) -> Result<(), String> {
        let mut files = Vec::new();
        for saved in backup.ordinary() {
            let found = self.promises.entries().filter(|present| stands_for(present, saved));
            let present = found.min_by_key(|present| present.added.len());
            let present = present.ok_or(format!("{saved:?} is not back"))?;
            files.extend((!saved.is_folder && !saved.is_removed).then_some(present.id));
        }
        self.promises.promise_ordinary(files);
        Ok(())
    }

    /// Unpins every CID, first as a plain pin and then as an added entry.
    pub fn unpin_all(&mut self) -> Result<(), String> {
        for cid in self.promises.known_cids() {
            for _ in 0..2 {
                let Some(effect) = self.unpin(&cid) else { break };
                self.observe(Some(effect))?;
            }
        }
        Ok(())
    }

    /// Restores the last backup into a fresh cluster. With `dice`, damages the backup first.
    pub fn recover(&mut self, dice: Option<Dice>) -> Result<(), String> {
        let Some((backup, mut fresh)) = self.backups.pop().zip(Driver::start(1)) else { return Ok(()) };
        self.commands.push("in a fresh cluster:".to_owned());
        let done = match dice {
            Some(mut dice) => {
                fresh.restore_damaged(&backup, &Damage::at_random(&self.cluster.path(FOLDER), &mut dice))
            }
            None => {
                fresh.pass(self.passed);
                fresh.restore(&backup).and_then(|()| fresh.unpin_all()).and_then(|()| fresh.wind_down())
            }
        };
        self.commands.append(&mut fresh.commands);
        done
    }

    fn restore_damaged(&mut self, backup: &Backup, damage: &Damage) -> Result<(), String> {
        self.commands.push(format!("damage {}", damage.description));
        let files = backup.entries.iter().filter(|entry| !entry.is_folder);
        let files: Vec<_> =
            files.map(|file| (file.origin.clone(), file.cid.clone().expect("content"))).collect();
        let (_, report) = self.peer().report(&["restore", backup.path()]);
        damage.check_named(&report["affected_files"], &files)?;
        self.observe(Some(Effect::Adds))?;
        self.check_restored(backup)?;
        self.unpin_all()?;
        // Ignore the result: garbage collection refuses to run while the first block of a file is lost.
        self.command(&["ipfs", "gc"]);
        for file in backup.ordinary().filter(|entry| !entry.is_folder) {
            if let Some(cid) = file.cid.as_ref().filter(|cid| !damage.touches(cid)) {
                self.read(&format!("/ipfs/{cid}"), Some(file.size))
                    .map_err(|error| format!("{file:?}: {error}"))?;
            }
        }
        Ok(())
    }
}
