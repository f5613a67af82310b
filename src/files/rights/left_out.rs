//! A restore stores an added folder as a whole, and hides its private files only until the restore ends. Those that have got
//! no entry by then become [hidden garbage](hidden_garbage).

use super::linking::EntryWalk;
use crate::Files;
use cid::Cid;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::Result;
use pinfold_state::tree::{hidden_garbage, Lookup as _, NodePath, Op, OpBatch, RestoreLookup as _};

impl Files {
    /// Call this before a restore releases a pin that it has stored, unless an entry has all of it. A folder that cannot be
    /// read is only logged, or its restore could never be discarded.
    #[boxed]
    pub(crate) async fn hide_left_out_files(&self, pin: Cid, batch: &mut OpBatch) -> Result<()> {
        if !self.tree.has_restored_private_files(&pin)? {
            return Ok(());
        }
        let blocks = self.service.placement.only_stored(self.blocks()?);
        let (mut walk, mut unread) = (EntryWalk::new(&*blocks), vec![pin]);
        loop {
            let step = async {
                walk.descend(unread).await?;
                walk.next().await
            };
            let links = step.await.unwrap_or_else(|error| {
                log::warn!(target: "cluster", "cannot hide the private files that a restore has left in {pin}: {error}");
                None
            });
            let Some(links) = links else { return Ok(()) };
            let files = self.clone();
            let (left_out, ops) = runtime::unblock(move || files.sort_left_out(links)).await?;
            unread = left_out;
            for op in ops {
                self.push(batch, vec![op]).await?;
            }
        }
    }

    /// Returns the links that are no file here, and the operations that hide the private ones. Blocks.
    fn sort_left_out(&self, links: Vec<Cid>) -> Result<(Vec<Cid>, Vec<Op>)> {
        let (mut left_out, mut ops) = (Vec::new(), Vec::new());
        for cid in links {
            if !self.is_a_file(&cid)? {
                left_out.push(cid);
                ops.extend(hidden_garbage::hiding_left_out(&self.tree, cid)?);
            }
        }
        Ok((left_out, ops))
    }

    /// Blocks.
    fn is_a_file(&self, cid: &Cid) -> Result<bool> {
        let is_it = |path: NodePath| !path.node.is_folder() && path.node.cid() == Some(*cid);
        for id in self.bundled_with(cid)? {
            if self.tree.path_to(id)?.is_some_and(is_it) {
                return Ok(true);
            }
        }
        self.tree.any_user(cid, |path| Ok(is_it(path)))
    }
}
