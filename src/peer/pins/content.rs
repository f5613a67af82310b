//! Protects what a client has put into the IPFS node of this peer.

use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::Notify;
use smol::lock::{RwLock, RwLockReadGuardArc, RwLockWriteGuardArc};
use std::sync::Arc;

/// Keeps uploads and collections apart in an external IPFS daemon, which knows nothing of uploads.
#[derive(Default)]
pub struct UploadLock {
    turns: Arc<RwLock<()>>,
    /// Only the guards have clones of it, so that they can be counted.
    pub(super) ended: Arc<Notify>,
}

/// Blocks garbage collection, so that what a client puts into the daemon can be pinned first.
pub struct UploadGuard {
    _turn: RwLockReadGuardArc<()>,
    ended: Arc<Notify>,
}

impl Drop for UploadGuard {
    fn drop(&mut self) {
        self.ended.notify();
    }
}

impl UploadLock {
    /// # Errors
    /// [`pinfold_base::Kind::Unavailable`] while a collection is under way.
    pub fn hold_collections(&self) -> Result<UploadGuard> {
        let turn = self.turns.try_read_arc().ok_or_else(|| {
            Error::unavailable(
                "this peer's IPFS daemon is collecting garbage and could remove part of an upload: add it again afterwards",
            )
        })?;
        Ok(UploadGuard { _turn: turn, ended: self.ended.clone() })
    }

    pub(super) fn refuse_uploads(&self) -> Result<RwLockWriteGuardArc<()>> {
        self.turns.try_write_arc().ok_or_else(|| {
            Error::conflict("an upload to this peer's IPFS daemon is in progress: collect garbage afterwards")
        })
    }

    /// Whether an [`UploadGuard`] exists. Trying the lock instead would turn away an upload that begins just then.
    pub(super) fn has_uploads(&self) -> bool {
        Arc::strong_count(&self.ended) > 1
    }
}
