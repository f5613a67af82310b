//! A set of keys in a file, at eight bytes each. Losing some or all of it costs no content.

use pinfold_base::durable::write_private;
use pinfold_base::error::{Context as _, Result};
use pinfold_base::lookup;
use sha2::{Digest as _, Sha256};
use std::cmp::Ordering;
use std::fs::File;
use std::io::{BufReader, Read as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::PathBuf;

/// Part of every fingerprint, so that a file of another format matches nothing.
const FORMAT: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fingerprint([u8; 8]);

impl Fingerprint {
    pub fn of(key: &[u8]) -> Self {
        let hash = Sha256::new().chain_update([FORMAT]).chain_update(key).finalize();
        Fingerprint(std::array::from_fn(|n| hash[n]))
    }
}

pub struct SortedFingerprints(Vec<Fingerprint>);

impl SortedFingerprints {
    pub fn contains(&self, key: &Fingerprint) -> bool {
        self.0.binary_search(key).is_ok()
    }
}

impl FromIterator<Fingerprint> for SortedFingerprints {
    fn from_iter<I: IntoIterator<Item = Fingerprint>>(keys: I) -> Self {
        let mut keys = Vec::from_iter(keys);
        keys.sort_unstable();
        SortedFingerprints(keys)
    }
}

/// All calls block.
#[derive(Clone)]
pub struct FingerprintFile(pub PathBuf);

impl FingerprintFile {
    pub fn count(&self) -> Result<u64> {
        Ok(lookup::metadata(&self.0)?.map_or(0, |file| file.len() / size_of::<Fingerprint>() as u64))
    }

    /// Overwrites a torn last entry. Returns the file, for a caller that wants it flushed.
    pub fn append(&self, keys: &[Fingerprint]) -> Result<File> {
        let bytes = Vec::from_iter(keys.iter().flat_map(|key| key.0));
        let end = self.count()? * size_of::<Fingerprint>() as u64;
        let opened = File::options().write(true).create(true).truncate(false).mode(0o600).open(&self.0);
        let written = opened.and_then(|file| file.write_all_at(&bytes, end).map(|()| file));
        written.context(format!("writing {}", self.0.display()))
    }

    pub fn append_durably(&self, keys: &[Fingerprint]) -> Result<()> {
        if self.count()? == 0 {
            return self.replace(keys);
        }
        self.append(keys)?.sync_data().context(format!("flushing {}", self.0.display()))
    }

    pub fn replace(&self, keys: &[Fingerprint]) -> Result<()> {
        write_private(&self.0, &Vec::from_iter(keys.iter().flat_map(|key| key.0)))
    }

    pub fn read(&self) -> Result<Vec<Fingerprint>> {
        let mut keys = Vec::new();
        self.for_each(|key| keys.push(key)).map(|()| keys)
    }

    pub fn for_each(&self, mut visit: impl FnMut(Fingerprint)) -> Result<()> {
        let count = self.count()?;
        if count == 0 {
            return Ok(());
        }
        let read = File::open(&self.0).map(BufReader::new).and_then(|mut file| {
            let mut key = [0; 8];
            (0..count).try_for_each(|_| file.read_exact(&mut key).map(|()| visit(Fingerprint(key))))
        });
        read.context(format!("reading {}", self.0.display()))
    }

    /// Looks up each key by binary search. The file must have been written in sorted order.
    pub fn search_sorted(&self, keys: impl Iterator<Item = Fingerprint>) -> Result<Vec<bool>> {
        let count = self.count()?;
        if count == 0 {
            return Ok(keys.map(|_| false).collect());
        }
        let file = File::open(&self.0).context(self.0.display())?;
        let contains = |key: Fingerprint| {
            let (mut range, mut entry) = (0..count, [0; 8]);
            while !range.is_empty() {
                let middle = range.start.midpoint(range.end);
                file.read_exact_at(&mut entry, middle * size_of::<Fingerprint>() as u64)
                    .context(self.0.display())?;
                match entry.cmp(&key.0) {
                    Ordering::Less => range.start = middle + 1,
                    Ordering::Greater => range.end = middle,
                    Ordering::Equal => return Ok(true),
                }
            }
            Ok(false)
        };
        keys.map(contains).collect()
    }

    /// For a file that does no harm if it stays.
    pub fn clear(&self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sorted_file_is_searched_in_place() {
        let folder = tempfile::tempdir().unwrap();
        let file = FingerprintFile(folder.path().join("keys"));
        let keys = || (0..50).map(|n| Fingerprint::of(&[n]));
        assert_eq!(file.search_sorted(keys()).unwrap(), [false; 50]);
        file.append(&SortedFingerprints::from_iter(keys().step_by(2)).0).unwrap();
        assert_eq!(file.search_sorted(keys()).unwrap(), [true, false].repeat(25));
    }

    #[test]
    fn a_torn_write_costs_only_its_own_key() {
        let folder = tempfile::tempdir().unwrap();
        let file = FingerprintFile(folder.path().join("keys"));
        let keys = [b"a", b"b", b"c"].map(|key| Fingerprint::of(key));
        file.append(&keys[..2]).unwrap().set_len(11).unwrap();
        file.append(&keys[2..]).unwrap();
        let set = SortedFingerprints::from_iter(file.read().unwrap());
        assert_eq!(keys.map(|key| set.contains(&key)), [true, false, true]);
    }
}
