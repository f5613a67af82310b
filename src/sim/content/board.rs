//! A board: its blocks, and a tracker that follows the real plan.

use super::{blocks, contents, BlockId, Content, ContentSim};
use libp2p::PeerId;
use pinfold_allocator::domain::FailureDomain;
use pinfold_allocator::guard::CopyEvidence;
use pinfold_allocator::repin::HolderState;
use pinfold_allocator::{Candidate, WeightedMetric};
use pinfold_base::clock::Timestamp;
use pinfold_state::{Pin, PinMode};
use pinfold_tracker::plan::{self, Action, AttemptOutcome, TrackerRecord};
use pinfold_tracker::TrackerStatus;
use std::collections::{BTreeMap, BTreeSet};

/// Seconds for which a dead board is only silent.
const GRACE: u64 = 3;
/// The grace period while its whole zone is unreachable.
const ZONE_GRACE: u64 = 20;

pub(super) struct Board {
    pub peer: PeerId,
    pub domain: FailureDomain,
    pub is_member: bool,
    pub died_at: Option<u64>,
    pub is_drained: bool,
    pub is_full: bool,
    /// Whether each stored block is intact. The board finds out only by reading it.
    pub blocks: BTreeMap<BlockId, bool>,
    pub records: BTreeMap<Content, TrackerRecord>,
    /// When each block was last good, on a live member that had to keep it.
    pub good_at: BTreeMap<BlockId, u64>,
}

impl Board {
    pub(super) fn is_live(&self) -> bool {
        self.is_member && self.died_at.is_none()
    }

    pub(super) fn takes_copies(&self) -> bool {
        self.is_live() && !self.is_drained && !self.is_full
    }

    pub(super) fn holder_state(&self, now: u64, live: &[FailureDomain]) -> HolderState {
        let grace = if self.domain.is_cut_off(live) { ZONE_GRACE } else { GRACE };
        match self.died_at {
            _ if !self.is_member => HolderState::Expelled,
            Some(at) if now < at + grace => HolderState::Silent,
            Some(_) => HolderState::Gone,
            None if self.is_drained => HolderState::Leaving,
            None => HolderState::Live,
        }
    }

    pub(super) fn candidate(&self) -> Candidate {
        let free = WeightedMetric {
            weight: 100 - self.blocks.len() as i64,
            value: String::new(),
            partitionable: false,
        };
        Candidate { peer: self.peer, domain: self.domain, metrics: vec![free] }
    }

    pub(super) fn has_good(&self, block: &BlockId) -> bool {
        self.blocks.get(block) == Some(&true)
    }

    /// The blocks that it has to keep.
    pub(super) fn wanted(&self, pins: &BTreeMap<Content, Pin>) -> BTreeSet<BlockId> {
        let here = pins.iter().filter(|(_, pin)| self.is_member && plan::is_here(pin, &self.peer));
        here.flat_map(|(content, _)| blocks(*content)).collect()
    }

    /// The state of its copy according to its records.
    pub(super) fn report(&self, content: Content, pin: &Pin) -> CopyEvidence {
        match plan::settled_status(Some(pin), &self.peer, self.records.get(&content)) {
            _ if !self.is_live() => CopyEvidence::Unknown,
            TrackerStatus::Pinned => CopyEvidence::Unverified,
            TrackerStatus::PinError | TrackerStatus::UnexpectedlyUnpinned => CopyEvidence::Failed,
            _ => CopyEvidence::Coming,
        }
    }

    pub(super) fn lacks(&self, content: Content) -> bool {
        !self.blocks.contains_key(&blocks(content)[0])
            && !self.records.get(&content).is_some_and(TrackerRecord::is_damaged)
    }

    /// Reads a block and returns whether it is intact. If not, drops it and marks the copies that need it as
    /// damaged.
    pub(super) fn read(&mut self, block: BlockId) -> bool {
        if self.has_good(&block) {
            return true;
        }
        self.blocks.remove(&block);
        for (content, record) in &mut self.records {
            if record.is_held() && blocks(*content).contains(&block) {
                *record = TrackerRecord::failed(AttemptOutcome::Damaged, Timestamp::ZERO, 0, "");
            }
        }
        false
    }
}

impl ContentSim {
    /// Lets each live board work on some of its pins, and collect its garbage.
    pub(super) fn track(&mut self) {
        for at in 0..self.boards.len() {
            if !self.boards[at].is_live() {
                continue;
            }
            for content in contents() {
                let board = &mut self.boards[at];
                match plan::decide(self.records.get(&content), &board.peer, board.records.get(&content)) {
                    Action::Pin if self.rng.chance(40) => self.fetch(at, content),
                    Action::Unpin => drop(board.records.remove(&content)),
                    Action::Pin | Action::Nothing => {}
                }
            }
            let board = &mut self.boards[at];
            let wanted = board.wanted(&self.records);
            board.blocks.retain(|block, _| wanted.contains(block));
        }
    }

    /// Blocks that are stored already are not read.
    fn fetch(&mut self, at: usize, content: Content) {
        let is_complete = blocks(content).into_iter().all(|block| {
            if self.boards[at].blocks.contains_key(&block) {
                return true;
            }
            let mut sources = self.boards.iter_mut().filter(|board| board.is_live());
            let is_found = sources.any(|source| source.read(block));
            is_found && !self.boards[at].is_full && self.boards[at].blocks.insert(block, true).is_none()
        });
        let records = &mut self.boards[at].records;
        if is_complete {
            records.insert(content, TrackerRecord::pinned(PinMode::Recursive, Timestamp::ZERO));
        } else if !records.get(&content).is_some_and(TrackerRecord::is_damaged) {
            records.insert(content, TrackerRecord::failed(AttemptOutcome::PinFailed, Timestamp::ZERO, 1, ""));
        }
    }
}
