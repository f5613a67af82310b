//! What the archives of a backup have of each pin, and which files that affects.

use super::list::{key, ListedContent};
use super::records::{records, LocatedRecord};
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::log::plain;
use pinfold_client::job;
use pinfold_files::SavedContent;
use pinfold_ipfs::car::CompletenessCheck;
use pinfold_state::tree::{Entry, EntryId};
use pinfold_state::PinMode;
use serde::Serialize;
use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Write as _};

/// Pins are identified by their [`key`]s.
#[derive(Default)]
pub struct DamageReport {
    whole: HashSet<u64>,
    /// Pins with an archive that lacks blocks.
    partial: HashSet<u64>,
    /// Pins that have their root block, which is all that a direct pin needs.
    rooted: HashSet<u64>,
    /// The complete subtrees within the partial archives.
    parts: CompletenessCheck,
}

/// A file whose content a backup lacks, in whole or in part.
#[derive(Serialize)]
pub struct AffectedFile {
    path: String,
    /// Whether the file is in Removed. `path` is then its former path.
    removed: bool,
    /// For a job, whose board names only the files that the job's reader may see.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<EntryId>,
}

impl DamageReport {
    /// Records which of a pin's blocks one archive has.
    pub fn add(&mut self, pin: &Cid, dag: CompletenessCheck) {
        if dag.is_whole(pin) {
            return self.add_whole(pin);
        }
        self.partial.insert(key(pin));
        self.rooted.extend(dag.has(pin).then(|| key(pin)));
        self.parts.include(dag);
    }

    pub fn add_whole(&mut self, pin: &Cid) {
        self.whole.insert(key(pin));
    }

    pub fn forget_whole(&mut self, pin: &Cid) {
        self.whole.remove(&key(pin));
    }

    /// Records that the backup has everything that a pin of this mode needs.
    pub fn add_covered(&mut self, pin: &Cid, mode: PinMode) {
        if mode == PinMode::Direct { &mut self.rooted } else { &mut self.whole }.insert(key(pin));
    }

    pub fn add_partial(&mut self, pin: &Cid) {
        self.partial.insert(key(pin));
    }

    /// Records that an entry of a partial pin is whole.
    pub fn add_part(&mut self, entry: &Cid) {
        self.parts.include_whole(entry);
    }

    pub fn is_whole(&self, pin: &Cid) -> bool {
        self.whole.contains(&key(pin))
    }

    pub fn covers(&self, pin: &ListedContent) -> bool {
        self.is_whole(&pin.cid) || pin.mode == PinMode::Direct && self.rooted.contains(&key(&pin.cid))
    }

    /// The report line for a pin that is not covered.
    pub fn verdict(&self, pin: &ListedContent) -> String {
        let what = if self.partial.contains(&key(&pin.cid)) { "damaged" } else { "not in the backup" };
        format!("{what}: {}", pin.label())
    }

    pub fn content(&self, entry: &Entry) -> SavedContent {
        match entry.keeper {
            None => SavedContent::Whole,
            Some(pin) if self.is_whole(&pin.0) => SavedContent::Whole,
            Some(pin) if !self.partial.contains(&key(&pin.0)) => SavedContent::Absent,
            Some(_) if entry.cid().is_some_and(|cid| self.has_part(&cid)) => SavedContent::Intact,
            Some(_) => SavedContent::Damaged,
        }
    }

    pub fn has_part(&self, cid: &Cid) -> bool {
        self.is_whole(cid) || self.parts.is_whole(cid)
    }

    /// Names on standard error those of a list's `wanted` files whose content is not all there.
    pub fn name_affected(
        &self,
        list: &File,
        wanted: impl Fn(&LocatedRecord) -> bool,
    ) -> Result<Vec<AffectedFile>> {
        let (mut affected, is_job) = (Vec::new(), job::reader().is_some());
        for file in records(list) {
            let file = file?;
            let entry = &file.record.entry;
            let is_lacking = matches!(self.content(entry), SavedContent::Absent | SavedContent::Damaged);
            if is_lacking && !entry.is_folder() && wanted(&file) {
                let place = if file.is_removed { " (in Removed)" } else { "" };
                writeln!(io::stderr(), "affected file: {}{place}", plain(&file.path))?;
                let id = is_job.then_some(entry.id);
                affected.push(AffectedFile { path: file.path, removed: file.is_removed, id });
            }
        }
        Ok(affected)
    }
}
