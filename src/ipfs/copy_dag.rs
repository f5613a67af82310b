//! Passes on the stored blocks of a DAG.

use crate::embedded::DagWalk;
use crate::unixfs::hash::inline_content;
use crate::unixfs::{BlockGetter, BlockSink};
use crate::Block;
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_base::types::PinMode;

/// Puts each block that a pin of this mode covers into `sink`, once.
#[boxed]
pub async fn copy_dag(
    blocks: &dyn BlockGetter,
    root: Cid,
    mode: PinMode,
    sink: &mut dyn BlockSink,
) -> Result<()> {
    let mut walk = DagWalk::new();
    walk.begin(root);
    while let Some(cid) = walk.next_unvisited() {
        let data = blocks.get(&cid).await?;
        if mode == PinMode::Recursive {
            walk.arrived(&cid, &data)?;
        }
        if inline_content(&cid).is_none() {
            sink.put(Block::hashed(cid, data)).await?;
        }
    }
    Ok(())
}
