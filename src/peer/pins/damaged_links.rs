//! Kubo follows links without hashing their blocks, so it would collect all files below a folder block that a power cut
//! has left empty. These checks refuse such a collection.

use super::garbage::{PAGE, PINS_AT_ONCE};
use super::PinService;
use cid::Cid;
use futures::{stream, StreamExt as _, TryStreamExt as _};
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_state::{Pin, PinMode};
use std::collections::HashSet;

impl PinService {
    /// Hashes every block that may have links.
    #[boxed]
    pub(super) async fn check_links(&self) -> Result<()> {
        if !self.local.ipfs.serves_blocks().await? {
            return Ok(());
        }
        let mut pages = self.local.pages_of_pins(PAGE, |pins| pins);
        while let Some(pins) = pages.try_next().await? {
            let checks = stream::iter(pins).map(|pin| self.check_links_of(pin));
            checks.buffer_unordered(PINS_AT_ONCE).try_collect::<()>().await?;
        }
        Ok(())
    }

    /// Like `check_links`, for only these pins.
    #[boxed]
    pub(super) async fn check_damaged_copies(&self, cids: HashSet<Cid>) -> Result<()> {
        for cid in cids {
            if let Some(pin) = self.local.find(&cid)? {
                self.check_links_of(pin).await?;
            }
        }
        Ok(())
    }

    async fn check_links_of(&self, pin: Pin) -> Result<()> {
        let (local, cid) = (&self.local, pin.cid);
        if pin.mode == PinMode::Recursive
            && (pin.is_allocated_to(&local.me) || local.tracker().may_have_had(&cid.to_bytes())?)
            && local.ipfs.has_damaged_links(&cid).await?
        {
            return Err(Error::conflict(here(format!(
                "nothing was collected, because a block of {cid} is damaged, and the IPFS daemon would drop all below it: try \
                 again after its repair, or remove what `pinfold ls --lost` lists"
            ))));
        }
        Ok(())
    }
}
