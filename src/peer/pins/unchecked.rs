//! Adds and removes the rows of [unchecked pins](pinfold_state::unchecked_pins).

use crate::local::LocalPeer;
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_state::tree::{StoredCid, Viewer};
use pinfold_state::unchecked_pins::UncheckedPinChange;
use pinfold_state::{version, Command};

pub struct PinChecks<'l>(pub &'l LocalPeer);

impl PinChecks<'_> {
    /// Has these CIDs searched for private files once they have arrived, with the rights of `by`. Call this before their
    /// claims are made. A cluster with boards of earlier releases cannot record it.
    #[boxed]
    pub async fn ask(&self, by: &Viewer, cids: &[Cid]) -> Result<()> {
        if self.0.cluster_version() < version::UNCHECKED_PINS {
            return Ok(());
        }
        for page in cids.chunks(Command::MAX_BATCH) {
            self.0.check_writable()?;
            self.commit(UncheckedPinChange::Add(by.clone(), page.iter().copied().map(StoredCid).collect()))
                .await?;
        }
        Ok(())
    }

    /// Ends the checks that were asked for at these indexes.
    #[boxed]
    pub async fn end(&self, checks: Vec<(StoredCid, u64)>) -> Result<()> {
        for page in checks.chunks(Command::MAX_BATCH) {
            self.commit(UncheckedPinChange::Remove(page.to_vec())).await?;
        }
        Ok(())
    }

    async fn commit(&self, change: UncheckedPinChange) -> Result<()> {
        self.0.consensus().propose(Command::UncheckedPin(change)).await.map(drop)
    }
}
