//! What `add --wait` waits for: the copies of all files below an entry, on the boards that answer.

use super::claim_check::needs_pin;
use crate::Files;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_base::spill::FingerprintSet;
use pinfold_peer::pins::summary::{ReplicaSummary, RequestStatus};
use pinfold_state::tree::{Lookup as _, Node};
use pinfold_state::Command;

/// The copies of one pin.
#[derive(Clone, Copy)]
pub struct CopiesInReach {
    pub there: u16,
    pub wanted: u16,
    /// The copies that `wanted` leaves out, because their boards do not answer.
    pub out_of_reach: u16,
}

const NO_COPY: CopiesInReach = CopiesInReach { there: 0, wanted: 1, out_of_reach: 0 };

#[derive(Default)]
pub struct AwaitedCopies {
    /// Of the pin that is furthest behind; `None` if there is none to wait for.
    pub slowest: Option<CopiesInReach>,
    /// No board in reach has some of the files.
    pub has_lost: bool,
    skips_lost: bool,
}

impl AwaitedCopies {
    fn note(&mut self, summary: ReplicaSummary) {
        let is_stuck = summary.steady_status() == RequestStatus::Failed || summary.silent >= summary.wanted;
        if summary.copies == 0 && is_stuck {
            return self.note_lost();
        }
        let wanted = summary.wanted.saturating_sub(summary.silent).max(summary.wanted.min(1));
        self.note_copies(CopiesInReach {
            there: summary.copies,
            wanted,
            out_of_reach: summary.wanted - wanted,
        });
    }

    fn note_lost(&mut self) {
        self.has_lost = true;
        if !self.skips_lost {
            self.note_copies(NO_COPY);
        }
    }

    fn note_copies(&mut self, copies: CopiesInReach) {
        let progress = |pin: &CopiesInReach| (pin.there >= pin.wanted, pin.there, pin.out_of_reach == 0);
        self.slowest = self.slowest.into_iter().chain([copies]).min_by_key(progress);
    }
}

impl Files {
    #[boxed]
    pub async fn awaited_copies(&self, top: &Node, skips_lost: bool) -> Result<AwaitedCopies> {
        let (mut awaited, mut pins, mut few) =
            (AwaitedCopies { skips_lost, ..AwaitedCopies::default() }, FingerprintSet::default(), Vec::new());
        let mut nodes = stream::iter([Ok(top.clone())]).chain(self.walk(top).map_ok(|(_, node)| node));
        let mut last_keeper = None;
        while let Some(node) = nodes.try_next().await? {
            if node.keeper.is_none() && !node.is_folder() && needs_pin(&node) {
                awaited.note_lost();
            }
            let Some(keeper) = node.keeper.filter(|keeper| last_keeper.replace(*keeper) != Some(*keeper))
            else {
                continue;
            };
            let pin = self.tree.bundle(&keeper.0)?.pin.0;
            if pins.insert(pin).await? && pins.count() <= Command::MAX_BATCH {
                few.push(pin.to_bytes());
            }
            if top.content.is_some() && top.keeper.is_some() {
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
                    awaited.note(ReplicaSummary::of(copies));
                }
            }
        }
        if found < pins.count() {
            // Other pins have taken over meanwhile, and the next poll finds those.
            awaited.note_copies(NO_COPY);
        }
        Ok(awaited)
    }
}
