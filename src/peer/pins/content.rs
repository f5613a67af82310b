//! Pinning what a client has put into the IPFS node of this peer.

use super::PinService;
use crate::pins::options::PinOptions;
use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_state::Pin;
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

    /// Pins what a client has put into the IPFS node of this peer. Nobody else has it yet, so this peer keeps
    /// a copy if it may hold any; a pin that is there already stays as it is.
    #[boxed]
    pub async fn pin_local_content(&self, cid: Cid) -> Result<Pin> {
        let wanted = PinOptions { user_allocations: vec![self.local.me], ..PinOptions::default() };
        self.pin(cid, self.options_of(&cid, wanted)?).await
    }
}
