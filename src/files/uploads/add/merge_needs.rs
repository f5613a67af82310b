//! A merge can write into subfolders that want more copies than its root. Which ones is known only at its end, so
//! the blocks then go to more boards, before anything is committed.

use super::{AddOptions, BlockUpload, PendingCommit};
use crate::subtree::own_copies;
use crate::FileService;
use pinfold_base::error::Result;
use pinfold_base::input::path::Name;
use pinfold_base::runtime::boxed;
use pinfold_base::types::Shortfall;
use pinfold_ipfs::copy_dag;
use pinfold_peer::pins::options::PinOptions;
use pinfold_state::tree::{Lookup as _, Node, ReplicationFactors, Tree};
use pinfold_state::{Pin, PinMode};
use std::sync::Arc;

/// The highest settings among the places that get a file.
#[derive(Default)]
pub(super) struct MergeNeeds {
    copies: Option<ReplicationFactors>,
    min_boards: u16,
}

impl MergeNeeds {
    /// Notes a file at a path below the existing `root`.
    pub fn note(&mut self, tree: &Tree, root: &Node, path: &str) -> Result<()> {
        let (mut folder, mut copies, mut min_boards) = (root.id, root.copies, root.terms.min_boards);
        for name in path.split('/').filter(|name| !name.is_empty()) {
            let Some(node) = tree.child(folder, &Name::new(name)?.key)? else { break };
            (folder, copies, min_boards) =
                (node.id, own_copies(&node).or(copies), node.terms.min_boards.or(min_boards));
        }
        self.copies = self.copies.into_iter().chain(copies).reduce(ReplicationFactors::highest);
        self.min_boards = self.min_boards.max(min_boards.unwrap_or(0));
        Ok(())
    }

    /// Tells if too few boards can take the copies that some of the places want.
    pub fn shortfall(&self, service: &FileService) -> Option<Shortfall> {
        let ReplicationFactors(replication_min, replication_max) = self.copies?;
        let wanted =
            service.needs(&PinOptions { replication_min, replication_max, ..PinOptions::default() }).wanted;
        let boards = service.metrics.candidates().len();
        (boards < wanted).then_some(Shortfall { boards, wanted })
    }

    /// Raises the copies of the upload's pin, and sends its blocks again if more boards must have them first.
    #[boxed]
    pub async fn meet(
        self,
        service: &Arc<FileService>,
        pin: &mut Pin,
        add: &AddOptions,
    ) -> Result<Option<PendingCommit>> {
        let mut factors = self.copies.map_or(pin.factors(), |copies| copies.highest(pin.factors()));
        // The leader's review asks for the remaining copies when their boards are back.
        let in_reach = i32::try_from(service.metrics.candidates().len()).unwrap_or(i32::MAX);
        factors.0 = factors.0.min(in_reach.max(pin.replication_min));
        let min_boards = self.min_boards.max(add.pin.min_boards);
        if (factors, min_boards) == (pin.factors(), add.pin.min_boards) {
            return Ok(None);
        }
        let options = PinOptions {
            replication_min: factors.0,
            replication_max: factors.1,
            min_boards,
            user_allocations: pin.allocations.clone(),
            ..PinOptions::default()
        };
        let needs_more = min_boards > add.pin.min_boards.max(1)
            || !add.local && service.needs(&options).boards() > service.needs(&add.pin).boards();
        let (mut allocations, pending) = if needs_more {
            let mut upload = BlockUpload::begin(service, options).await?;
            let blocks = service.placement.only_stored(service.local.ipfs.block_reader(true)?);
            copy_dag(&*blocks, pin.cid, PinMode::Recursive, upload.sink()).await?;
            let (placed, pending) = upload.finish(pin.cid).await?;
            (placed.allocations, Some(pending))
        } else {
            // The upload is safe enough without them.
            let Ok((_, allocations)) = service.holders(&options, false).await else { return Ok(None) };
            (allocations, None)
        };
        (pin.replication_min, pin.replication_max) = (factors.0, factors.1);
        allocations.retain(|board| !pin.allocations.contains(board));
        pin.allocations.extend(allocations);
        if pin.is_everywhere() {
            pin.allocations.clear();
        }
        Ok(pending)
    }
}
