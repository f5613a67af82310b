//! A folder of numbered backups: `pinset-000042.ndjson`, the oldest of which are removed.
//!
//! They are ordered by number, because a board's clock may be wrong. A new backup is written atomically. Until
//! it is durable, older ones go only for lack of space, and the newest never.

use pinfold_base::durable::write_private_with;
use pinfold_base::error::{Context as _, Result};
use std::io::Write;
use std::path::{Path, PathBuf};

const PREFIX: &str = "pinset-";
const SUFFIX: &str = ".ndjson";

/// The backups of one folder, as they were when it was looked at.
pub struct BackupRotation {
    dir: PathBuf,
    /// Sorted.
    numbers: Vec<u64>,
    /// Whether it has the other files of a `pinfold backup` too.
    pub(super) has_manifests: bool,
    /// Backups with lower numbers are another cluster's, and are never removed.
    pub(super) first_own: u64,
}

impl BackupRotation {
    /// How the names of a `pinfold backup`'s manifests begin.
    pub const MANIFEST_PREFIX: &str = "manifest-";
    /// The subfolder with its content.
    pub const CONTENT_FOLDER: &str = "content";

    /// Lists the backups in `dir`, creating it if necessary.
    pub fn of(dir: &Path) -> Result<BackupRotation> {
        let doing = || format!("the backup folder {}", dir.display());
        pinfold_base::durable::make_folder(dir)?;
        let (mut numbers, mut has_manifests) = (Vec::new(), false);
        for entry in std::fs::read_dir(dir).context(doing())? {
            let name = entry.context(doing())?.file_name();
            numbers.extend(name.to_str().and_then(BackupRotation::number_of));
            has_manifests |= name
                .to_str()
                .is_some_and(|name| name.starts_with(Self::MANIFEST_PREFIX) || name == Self::CONTENT_FOLDER);
        }
        numbers.sort_unstable();
        Ok(BackupRotation { dir: dir.to_owned(), numbers, has_manifests, first_own: 0 })
    }

    pub fn newest(&self) -> Option<PathBuf> {
        self.numbers.last().map(|number| self.file(*number))
    }

    /// All backups, oldest first.
    pub fn all(&self) -> impl Iterator<Item = PathBuf> + '_ {
        self.numbers.iter().map(|number| self.file(*number))
    }

    /// Parses the number from a backup's file name.
    pub fn number_of(name: &str) -> Option<u64> {
        name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?.parse().ok()
    }

    pub(super) fn next_number(&self) -> u64 {
        self.numbers.last().map_or(1, |number| number.saturating_add(1))
    }

    /// Adds the backup that `content` writes, and removes all but the newest `keep`. Returns the new file's
    /// path.
    ///
    /// # Errors
    /// Those of `content`, and when the folder cannot be written; older backups then stay as they are.
    pub fn add(mut self, keep: usize, content: impl FnOnce(&mut dyn Write) -> Result<()>) -> Result<PathBuf> {
        let newest = self.next_number();
        write_private_with(&self.file(newest), content)?;
        self.numbers.push(newest);
        let surplus = self.numbers.len().saturating_sub(keep.max(1));
        let first_kept = self.numbers[surplus];
        for number in self.removable().into_iter().filter(|number| *number < first_kept) {
            self.remove(number)?;
        }
        Ok(self.file(newest))
    }

    /// Removes the oldest backups that may go, until all take no more than `bytes`.
    pub(super) fn shrink_to(&mut self, bytes: u64) -> Result<()> {
        let size = |file: PathBuf| file.metadata().map_or(0, |file| file.len());
        for oldest in self.removable() {
            if self.all().map(size).sum::<u64>() > bytes {
                self.remove(oldest)?;
            }
        }
        Ok(())
    }

    /// This cluster's backups except for the newest, and the newest with pins. Oldest first.
    fn removable(&self) -> Vec<u64> {
        let has_pins = |number: &&u64| !self.file(**number).metadata().is_ok_and(|file| file.len() == 0);
        let spared = [self.numbers.last(), self.numbers.iter().rfind(has_pins)];
        let may_go = |number: &&u64| **number >= self.first_own && !spared.contains(&Some(*number));
        self.numbers.iter().filter(may_go).copied().collect()
    }

    fn remove(&mut self, number: u64) -> Result<()> {
        self.numbers.retain(|other| *other != number);
        std::fs::remove_file(self.file(number)).context(format!("the backup folder {}", self.dir.display()))
    }

    pub fn name_of(number: u64) -> String {
        format!("{PREFIX}{number:06}{SUFFIX}")
    }

    fn file(&self, number: u64) -> PathBuf {
        self.dir.join(BackupRotation::name_of(number))
    }
}
