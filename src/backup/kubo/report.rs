//! What an import prints. Its last line decides whether somebody deletes their original.

use super::source::KuboContents;
use super::ImportOptions;
use pinfold_base::advice::here;
use pinfold_base::log::plain;
use pinfold_base::text::counted;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::{Encoding, Output};
use pinfold_cluster::kubo_keys::KeptName;
use pinfold_ipfs::kubo::inventory::KuboKey;
use serde_json::{json, Value};

const KEEP_SERVING: &str =
    "Kubo was on the public network. To keep serving its content, run `pinfold public --marked`, \
    and repeat this import with --public; `pinfold public FOLDER` does the same for its files.";

pub(super) struct Report<'a> {
    out: &'a mut Output,
    pub failed: u64,
    /// Keys that stay behind only because no repository was named.
    unread_keys: u64,
    /// Pins for which too few boards had room.
    pub short: u64,
    /// Pins that the cluster had made in Kubo, and has ended since.
    pub ended: u64,
    pub was_public: bool,
    pub has_changed: bool,
    /// Where Kubo's files go.
    pub folder: String,
}

/// For example `3 pins, files (to "kubo") and 1 key`.
pub(super) fn describe(contents: &KuboContents, folder: &str) -> String {
    let files = contents.files.map_or("no files".to_owned(), |_| format!("files (to {folder:?})"));
    format!("{}, {files} and {}", counted(contents.pins, "pin"), counted(contents.keys.len(), "key"))
}

impl<'a> Report<'a> {
    pub fn new(out: &'a mut Output, folder: String) -> Self {
        Report {
            out,
            folder,
            failed: 0,
            unread_keys: 0,
            short: 0,
            ended: 0,
            was_public: false,
            has_changed: false,
        }
    }

    pub fn print(&mut self, lines: &[String], json: &Value) -> Outcome {
        match self.out.encoding {
            Encoding::Json => self.out.json(json)?,
            Encoding::Text => {
                lines.iter().try_for_each(|line| self.out.text(&format!("{}\n", plain(line))))?
            }
        }
        self.out.flush()
    }

    pub fn is_complete(&self) -> bool {
        self.failed + self.unread_keys == 0 && !self.has_changed
    }

    fn not_moved(&mut self, kind: &str, id: &str, name: &str, why: &str) -> Outcome {
        let label = if name.is_empty() { id.to_owned() } else { format!("{name:?} ({id})") };
        self.print(
            &[format!("not moved: {kind} {label}: {why}")],
            &json!({ "not_moved": kind, "id": id, "name": name, "error": why }),
        )
    }

    pub fn left_behind(&mut self, kind: &str, id: &str, name: &str, why: &str) -> Outcome {
        self.failed += 1;
        self.not_moved(kind, id, name, why)
    }

    pub fn key_needs_repository(&mut self, key: &KuboKey) -> Outcome {
        self.unread_keys += 1;
        self.not_moved("key", &key.id, &key.name, "it needs --kubo-repo FOLDER")
    }

    pub fn moved_key(&mut self, key: &KuboKey, KeptName { name, value }: &KeptName) -> Outcome {
        let renamed = if *name == key.name { String::new() } else { format!(", now {name:?},") };
        let target = value
            .as_ref()
            .map_or("has no current record; if you use its name, publish again".to_owned(), |value| {
                format!("points to {value}")
            });
        self.print(
            &[format!("key {:?}{renamed} {target}", key.name)],
            &json!({ "key": key.name, "id": key.id, "name": name, "value": value }),
        )
    }

    pub fn conclude(mut self, contents: &KuboContents, options: &ImportOptions) -> Outcome {
        let mut lines = Vec::from_iter((self.was_public && !options.public).then(|| here(KEEP_SERVING)));
        lines.extend(
            (self.short > 0).then(|| {
                format!("Too few boards have room for all copies of {}.", counted(self.short, "pin"))
            }),
        );
        lines.extend((self.ended > 0).then(|| {
            format!(
                "Not pinned again: {} that the cluster has ended since it left this Kubo.",
                counted(self.ended, "pin")
            )
        }));
        let except = match self.failed + self.unread_keys {
            0 => String::new(),
            count => format!(", except for {} listed above", counted(count, "item")),
        };
        lines.push(format!("Moved {}{except}.", describe(contents, &self.folder)));
        lines.push(
            match (self.has_changed, self.is_complete()) {
                (true, _) => "Keep Kubo's repository: it has changed meanwhile, so run this again.",
                (false, false) => "Keep Kubo's repository: the cluster does not have everything.",
                (false, true) => "The cluster holds all of it, so Kubo's repository can go.",
            }
            .to_owned(),
        );
        let sum = json!({
            "pins": contents.pins, "files": contents.files.map(|cid| cid.to_string()), "keys": contents.keys.len(),
            "folder": self.folder, "ended": self.ended,
            "left_behind": self.failed + self.unread_keys, "changed": self.has_changed, "complete": self.is_complete(),
        });
        self.print(&lines, &sum)?;
        (self.failed == 0 && !self.has_changed).then_some(()).ok_or(Failure::Found)
    }
}
