//! What a restore promises: every ordinary file of the backup is back with its settings, and no unpin takes it again.

use super::driver::Driver;
use super::promises::{entries_of, Effect, Entry};
use crate::support::damage::Damage;
use crate::support::dice::Dice;
use serde_json::Value;
use std::path::PathBuf;

#[derive(Clone)]
pub struct Backup {
    folder: PathBuf,
    entries: Vec<Entry>,
}

impl Backup {
    fn ordinary(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.added.is_empty())
    }

    fn path(&self) -> &str {
        self.folder.to_str().expect("UTF-8")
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
    // An entry that has moved gets nothing.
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
    pub fn back_up(&mut self) -> Option<()> {
        let name = format!("backup-{}", self.backups.len());
        self.command(&["backup", "--content", &name])?;
        // A restore tells a later pin from a saved one by its time, which is in seconds.
        self.jump(1);
        let folder = self.cluster.path(&name);
        let list = std::fs::read_to_string(folder.join("pinset-000001.ndjson")).expect("a list");
        let lines: Vec<Value> = list.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        self.backups.push(Backup { folder, entries: entries_of(&lines) });
        Some(())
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

    /// Restores the last backup into a fresh cluster, after damaging it if there are `dice`.
    pub fn recover(&mut self, dice: Option<Dice>) -> Result<(), String> {
        let Some((backup, mut fresh)) = self.backups.pop().zip(Driver::start(1)) else { return Ok(()) };
        self.commands.push("in a fresh cluster:".to_owned());
        let done = match dice {
            Some(mut dice) => fresh.restore_damaged(&backup, &Damage::at_random(&backup.folder, &mut dice)),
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
        // It refuses while the first block of a file is lost.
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
