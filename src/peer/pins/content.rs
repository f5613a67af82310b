//! Protects what a client has put into the IPFS node of this peer.

use super::PinService;
use pinfold_base::error::{Error, Result};
use smol::lock::RwLockReadGuardArc;

impl PinService {
    /// Blocks garbage collection in this peer's external IPFS daemon while the guard lives, so that what a
    /// client puts there can be pinned first.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Unavailable`] while a collection is under way.
    pub fn hold_collections(&self) -> Result<RwLockReadGuardArc<()>> {
        self.uploads.try_read_arc().ok_or_else(|| {
            Error::unavailable(
                "this peer's IPFS daemon is collecting garbage and could remove what arrives: try again afterwards",
            )
        })
    }
}
