//! Lets a [deepened](direct_pins) pin share all of its content when a client asks for that.

use super::options::PinOptions;
use super::PinService;
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed};
use pinfold_state::tree::direct_pins::{self, DeepClaim};
use pinfold_state::tree::TreeChange;
use pinfold_state::{Command, PinMode};

impl PinService {
    /// Call this once a CID is pinned with `options`. A mode that is kept or copied asks for nothing.
    pub(super) async fn confirm_depth(&self, cid: Cid, options: &PinOptions) -> Result<()> {
        let is_asked =
            options.mode == PinMode::Recursive && !options.keep.mode && options.pin_update.is_none();
        if is_asked && direct_pins::is_deepened(&self.local.tree(), &cid)? {
            self.commit_depth(cid, DeepClaim::Pin).await?;
        }
        Ok(())
    }

    /// Call this once a CID has a new request.
    pub async fn request_depth(&self, cid: Cid) -> Result<()> {
        if direct_pins::depends_on_files(&self.local.tree(), &cid)? {
            self.commit_depth(cid, DeepClaim::Request).await?;
        }
        Ok(())
    }

    #[boxed]
    async fn commit_depth(&self, cid: Cid, claim: DeepClaim) -> Result<()> {
        let tree = self.local.tree();
        let Some(op) = runtime::unblock(move || direct_pins::confirming_depth(&tree, cid, claim)).await?
        else {
            return Ok(());
        };
        let change = TreeChange { at: Timestamp::now().unix_nanos(), ops: vec![op] };
        self.local.consensus.propose(Command::Tree(change)).await.map(drop)
    }
}
