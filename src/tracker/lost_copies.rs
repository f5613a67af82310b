//! The pins whose copies on this peer were already lost when failover took them away.
//!
//! A pin's record goes with its allocation. Without this list, no board would then know that the cluster ever
//! had the content, and a backup would take it for a pin that was never fetched.

use crate::fingerprints::{Fingerprint, FingerprintFile, FingerprintSet};
use parking_lot::Mutex;
use pinfold_base::error::Result;
use std::path::PathBuf;

/// Eight bytes each.
const MAX_LISTED: u64 = 1_000_000;

/// All calls block.
pub(super) struct LostCopies(Mutex<Option<FingerprintFile>>);

impl LostCopies {
    pub(super) fn new(file: Option<PathBuf>) -> LostCopies {
        LostCopies(Mutex::new(file.map(FingerprintFile)))
    }

    /// Does not flush, because a replaced disk adds all of its pins at once.
    pub(super) fn add(&self, key: &[u8]) -> Result<()> {
        match &*self.0.lock() {
            Some(file) if file.count()? < MAX_LISTED => file.append(&[Fingerprint::of(key)]).map(drop),
            _ => Ok(()),
        }
    }

    pub(super) fn load(&self) -> Result<FingerprintSet> {
        self.0.lock().as_ref().map_or(Ok(Vec::new()), FingerprintFile::read).map(FingerprintSet::from_iter)
    }
}
