//! What `add --wait` waits for: the copies of all files below an entry, on the boards that answer.

use super::folder_copies::PinCopies;
use crate::Files;
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_peer::pins::summary::{ReplicaSummary, RequestStatus};
use pinfold_state::tree::Node;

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
    fn note(&mut self, summary: ReplicaSummary, answering: u16) {
        let is_stuck = summary.steady_status() == RequestStatus::Failed || summary.silent >= summary.wanted;
        if summary.copies == 0 && is_stuck {
            return self.note_lost();
        }
        let wanted = summary.wanted.saturating_sub(summary.silent).min(answering).max(summary.wanted.min(1));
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
        let progress = |pin: &CopiesInReach| {
            let is_done = pin.there >= pin.wanted;
            (is_done, is_done && pin.out_of_reach == 0, pin.there)
        };
        self.slowest = self.slowest.into_iter().chain([copies]).min_by_key(progress);
    }
}

impl Files {
    #[boxed]
    pub async fn awaited_copies(&self, top: &Node, skips_lost: bool) -> Result<AwaitedCopies> {
        let mut awaited = AwaitedCopies { skips_lost, ..AwaitedCopies::default() };
        let answering = self.service.local.consensus().answering_holders().len();
        let answering = u16::try_from(answering).unwrap_or(u16::MAX);
        self.visit_copies(top, &mut |copies| match copies {
            PinCopies::Counted(summary) => awaited.note(summary, answering),
            PinCopies::Unpinned => awaited.note_lost(),
            PinCopies::Unsettled => awaited.note_copies(NO_COPY),
        })
        .await?;
        Ok(awaited)
    }
}
