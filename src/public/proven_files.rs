//! The private files and folders that the public network has [delivered](super::link_proof) too. A pin with one of them
//! is searched only when all of it has arrived, which can be many blocks and a restart later.
//!
//! The file has eight bytes for each, the most recent last. Losing it can only leave such a pin unchecked.

use cid::Cid;
use parking_lot::Mutex;
use pinfold_base::durable::write_private;
use pinfold_base::error::{Context as _, Result};
use pinfold_base::generations::GenerationalSet;
use sha2::{Digest as _, Sha256};
use std::io::Write as _;
use std::path::{Path, PathBuf};

const FILE: &str = "proven-files";
const REMEMBERED: usize = 1 << 16;
const RECORD: usize = size_of::<u64>();

pub(crate) struct ProvenFiles {
    file: PathBuf,
    known: Mutex<GenerationalSet>,
}

fn fingerprint(cid: &Cid) -> u64 {
    let hash = Sha256::digest(cid.hash().to_bytes());
    u64::from_be_bytes(std::array::from_fn(|at| hash[at]))
}

impl ProvenFiles {
    /// Blocking.
    pub fn load(folder: &Path) -> ProvenFiles {
        let (file, mut known) = (folder.join(FILE), GenerationalSet::default());
        let bytes = std::fs::read(&file).unwrap_or_default();
        let (records, _) = bytes.as_chunks::<RECORD>();
        let kept = &records[records.len().saturating_sub(REMEMBERED)..];
        kept.iter().for_each(|record| known.insert(u64::from_be_bytes(*record), REMEMBERED));
        if kept.len() * RECORD < bytes.len() {
            if let Err(error) = write_private(&file, kept.as_flattened()) {
                log::warn!(target: "public", "{error}");
            }
        }
        ProvenFiles { file, known: Mutex::new(known) }
    }

    pub fn contains(&self, cid: &Cid) -> bool {
        self.known.lock().contains(fingerprint(cid))
    }

    /// Blocking. After a failed write, the CID is not remembered, so that the next attempt writes it.
    pub fn insert(&self, cid: &Cid) -> Result<()> {
        if self.contains(cid) {
            return Ok(());
        }
        let append = || {
            let mut file = std::fs::File::options().create(true).append(true).open(&self.file)?;
            file.write_all(&fingerprint(cid).to_be_bytes())?;
            file.sync_data()
        };
        append().context(format!("cannot write {}", self.file.display()))?;
        self.known.lock().insert(fingerprint(cid), REMEMBERED);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_ipfs::unixfs::hash::{cid_of, RAW};

    #[test]
    fn a_torn_record_costs_no_other() {
        let folder = tempfile::tempdir().unwrap();
        let [first, torn, later] = [b"1", b"2", b"3"].map(|bytes| cid_of(1, RAW, bytes));
        let proven = ProvenFiles::load(folder.path());
        [first, first, torn].iter().try_for_each(|cid| proven.insert(cid)).unwrap();
        std::fs::File::options().write(true).open(&proven.file).unwrap().set_len(13).unwrap();
        ProvenFiles::load(folder.path()).insert(&later).unwrap();
        let proven = ProvenFiles::load(folder.path());
        assert_eq!([first, torn, later].map(|cid| proven.contains(&cid)), [true, false, true]);
    }

    #[test]
    fn a_failed_write_is_repeated() {
        let (folder, cid) = (tempfile::tempdir().unwrap(), cid_of(1, RAW, b"1"));
        let proven = ProvenFiles::load(folder.path());
        std::fs::create_dir(&proven.file).unwrap();
        assert!(proven.insert(&cid).is_err());
        std::fs::remove_dir(&proven.file).unwrap();
        proven.insert(&cid).unwrap();
        assert!(ProvenFiles::load(folder.path()).contains(&cid));
    }
}
