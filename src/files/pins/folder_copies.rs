//! Counts the copies of every pin below a folder, however many there are.

use super::claim_check::needs_pin;
use crate::Files;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_base::spill::FingerprintSet;
use pinfold_peer::pins::summary::ReplicaSummary;
use pinfold_state::tree::{LeaderNote, Lookup as _, Node, ROOT};
use pinfold_state::Command;

pub(super) enum PinCopies {
    Counted(ReplicaSummary),
    /// A file has no pin.
    Unpinned,
    /// Other pins have taken over during the count, or a pin has yet to get the number of copies of its files.
    Unsettled,
}

impl Files {
    /// Whether the leader's review will raise the copies of an entry's pin.
    fn needs_more_copies(&self, node: &Node) -> Result<bool> {
        let Some(pin) = self.keeper_of(node)? else { return Ok(false) };
        let wanted =
            self.tree.path_to(node.id)?.filter(|path| path.area() == ROOT).and_then(|path| path.copies());
        Ok(wanted.is_some_and(|wanted| wanted.highest(pin.factors()) != pin.factors()))
    }

    #[boxed]
    pub(super) async fn visit_copies(
        &self,
        top: &Node,
        visit: &mut (dyn FnMut(PinCopies) + Send),
    ) -> Result<()> {
        let (mut pins, mut few) = (FingerprintSet::default(), Vec::new());
        let mut nodes = stream::iter([Ok(top.clone())]).chain(self.walk(top).map_ok(|(_, node)| node));
        let (mut last_keeper, mut may_need_raise) = (None, self.tree.note(LeaderNote::Review)?.is_some());
        while let Some(node) = nodes.try_next().await? {
            if node.keeper.is_none() && !node.is_folder() && needs_pin(&node) {
                visit(PinCopies::Unpinned);
            }
            if may_need_raise && self.needs_more_copies(&node)? {
                may_need_raise = false;
                visit(PinCopies::Unsettled);
            }
            let Some(keeper) = node.keeper.filter(|keeper| last_keeper.replace(*keeper) != Some(*keeper))
            else {
                continue;
            };
            let pin = self.tree.bundle(&keeper.0)?.pin.0;
            if pins.insert(pin).await? && pins.count() <= Command::MAX_BATCH {
                few.push(pin.to_bytes());
            }
            if top.content.is_some() && top.keeper.is_some() && !may_need_raise {
                break;
            }
        }
        // Reading all pins in order costs less than looking up many.
        few.sort_unstable();
        let (chosen, mut found) = ((few.len() == pins.count()).then(|| few.into()), 0);
        let mut pages = self.service.pins.chosen_pins_with_copies(chosen, &[], |pin| Some(pin.cid)).await?;
        while let Some(page) = pages.try_next().await? {
            for (cid, copies) in page {
                if pins.contains(cid)? {
                    found += 1;
                    visit(PinCopies::Counted(ReplicaSummary::of(copies)));
                }
            }
        }
        if found < pins.count() {
            visit(PinCopies::Unsettled);
        }
        Ok(())
    }
}
