//! The guard: whether copies of a pin may be given up. Pure.
//!
//! Whatever wants to drop a copy (removal, drain, rebalance, failover, fewer copies, the split of a folder's
//! pin) describes that as a [`CopyRelease`] and asks [`judge`]. What counts as verified since the action was
//! asked for is tracked in [`super::verification`].

use super::repin::CopyState;
use libp2p::PeerId;
use pinfold_base::planted::{self, Bug};

/// What is known about one holder's copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyEvidence {
    /// Read and hashed since the action was asked for.
    Verified,
    /// Complete according to the holder's records.
    Unverified,
    /// Being fetched or repaired.
    Coming,
    /// Damaged or incomplete, and not being worked on right now.
    Failed,
    /// Incomplete, and without the root block or any file.
    Empty,
    /// The holder did not answer.
    Unknown,
}

impl CopyEvidence {
    /// Whether the copy is complete as far as anyone knows.
    pub fn is_complete(self) -> bool {
        matches!(self, CopyEvidence::Verified | CopyEvidence::Unverified)
    }
}

impl From<CopyState> for CopyEvidence {
    fn from(held: CopyState) -> Self {
        match held {
            CopyState::Pinned => CopyEvidence::Unverified,
            CopyState::Coming => CopyEvidence::Coming,
            CopyState::Failed => CopyEvidence::Failed,
            CopyState::Unknown => CopyEvidence::Unknown,
        }
    }
}

/// Copies that are to be given up, and those that are relied on instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyRelease {
    /// Empty when a pin takes over content from another pin.
    pub giving_up: Vec<PeerId>,
    /// Every one of these must verify its copy.
    pub keeping: Vec<PeerId>,
    /// How many verified copies must remain; 0 counts as 1.
    pub fewest: usize,
    /// Every board keeps the blocks that it has, under another pin. Reading them would protect nothing.
    pub in_place: bool,
}

impl CopyRelease {
    /// These holders without those that give up their copy.
    pub fn remaining(&self, holders: &[PeerId]) -> Vec<PeerId> {
        holders.iter().filter(|holder| !self.giving_up.contains(holder)).copied().collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardVerdict {
    Agreed,
    /// The remaining copies are recorded as complete, but must be verified first.
    Verify,
    /// A remaining copy is missing, damaged or out of reach.
    Wait,
}

/// Whether a release may go ahead.
pub fn judge(release: &CopyRelease, evidence: &dyn Fn(&PeerId) -> CopyEvidence) -> GuardVerdict {
    let CopyRelease { giving_up, keeping, fewest, in_place } = release;
    if giving_up.is_empty() && planted::is(Bug::SplitWithoutCopies) {
        return GuardVerdict::Agreed;
    }
    // Content that was never fetched must not block a board for good. A damaged copy does not count as empty,
    // because it may be the best one left.
    let is_empty = |peer: &PeerId| match evidence(peer) {
        CopyEvidence::Failed | CopyEvidence::Coming => planted::is(Bug::DamagedCountsAsEmpty),
        other => other == CopyEvidence::Empty,
    };
    if !giving_up.is_empty() && giving_up.iter().chain(keeping).all(is_empty) {
        return GuardVerdict::Agreed;
    }
    if keeping.len() < (*fewest).max(1) || !keeping.iter().all(|peer| evidence(peer).is_complete()) {
        return GuardVerdict::Wait;
    }
    let is_verified = keeping.iter().all(|peer| evidence(peer) == CopyEvidence::Verified);
    if is_verified || *in_place && giving_up.is_empty() || planted::is(Bug::RecordsAsProof) {
        GuardVerdict::Agreed
    } else {
        GuardVerdict::Verify
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repin::{succession, HolderState, PinPlacement};

    #[test]
    fn a_successor_is_read_only_if_a_holder_of_the_former_pin_does_not_get_it() {
        let boards = [(); 3].map(|()| PeerId::random());
        let pin = PinPlacement { holders: &boards[..2], min: 2, max: 2 };
        let verdict = |former, evidence| {
            judge(&succession(&pin, former, &|_| HolderState::Live, &boards), &|_| evidence)
        };
        assert_eq!(verdict(&boards[..2], CopyEvidence::Unverified), GuardVerdict::Agreed);
        assert_eq!(verdict(&boards[..2], CopyEvidence::Coming), GuardVerdict::Wait);
        assert_eq!(verdict(&boards[1..], CopyEvidence::Unverified), GuardVerdict::Verify);
    }
}
