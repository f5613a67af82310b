//! Makes a [deepened](direct_pins) pin an ordinary one when a client asks for all of its content.

use super::options::PinOptions;
use super::PinService;
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed};
use pinfold_state::tree::{direct_pins, TreeChange};
use pinfold_state::{Command, PinMode};

impl PinService {
    /// Call this once a CID is pinned with `options`. A mode that is kept or copied asks for nothing.
    pub(super) async fn confirm_depth(&self, cid: Cid, options: &PinOptions) -> Result<()> {
        let is_asked =
            options.mode == PinMode::Recursive && !options.keep.mode && options.pin_update.is_none();
        if is_asked && direct_pins::is_deepened(&self.local.tree(), &cid)? {
            self.commit_depth(cid).await?;
        }
        Ok(())
    }

    #[boxed]
    async fn commit_depth(&self, cid: Cid) -> Result<()> {
        let tree = self.local.tree();
        let Some(op) = runtime::unblock(move || direct_pins::confirming_depth(&tree, cid)).await? else {
            return Ok(());
        };
        let change = TreeChange { at: Timestamp::now().unix_nanos(), ops: vec![op] };
        self.local.consensus.propose(Command::Tree(change)).await.map(drop)
    }
}
