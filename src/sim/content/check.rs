//! Checks the invariants against the blocks actually on the boards, not against what the peers believe.

use super::board::Board;
use super::{blocks, BlockId, CheckResult, Content, ContentSim};
use std::collections::BTreeSet;

impl ContentSim {
    pub(super) fn note_good_blocks(&mut self) {
        for board in self.boards.iter_mut().filter(|board| board.is_live()) {
            for block in board.wanted(&self.records) {
                if board.has_good(&block) {
                    board.good_at.insert(block, self.now);
                }
            }
        }
    }

    /// Makes a change that gives up copies, and checks that no claimed block loses its last good copy by it.
    pub(super) fn giving_up(
        &mut self,
        what: &str,
        asked_at: u64,
        change: impl FnOnce(&mut ContentSim) -> CheckResult,
    ) -> CheckResult {
        let before: Vec<BTreeSet<BlockId>> =
            self.boards.iter().map(|board| board.wanted(&self.records)).collect();
        // Without the root of a pin, a board has no copy of it.
        let mut at_stake = BTreeSet::new();
        for board in self.boards.iter().filter(|board| board.is_live()) {
            let held = self.records.iter().filter(|(_, pin)| pin.is_allocated_to(&board.peer));
            let copies = held.map(|(content, _)| blocks(*content)).filter(|copy| board.has_good(&copy[0]));
            at_stake.extend(copies.flatten().filter(|block| board.has_good(block)));
        }
        change(self)?;
        let mut given_up = BTreeSet::new();
        for (board, before) in self.boards.iter_mut().zip(before) {
            for block in before.difference(&board.wanted(&self.records)) {
                if board.died_at.is_none() {
                    board.good_at.remove(block);
                    given_up.insert(*block);
                }
            }
        }
        let claimed: BTreeSet<BlockId> = self.records.keys().flat_map(|content| blocks(*content)).collect();
        for block in at_stake.intersection(&given_up).filter(|block| claimed.contains(block)) {
            if !self.boards.iter().any(|board| board.good_at.get(block).is_some_and(|at| *at >= asked_at)) {
                return Err(format!("{what} gave up the last good copy of block {block}"));
            }
        }
        Ok(())
    }

    fn good_copies(&self, content: Content) -> impl Iterator<Item = &Board> {
        self.boards.iter().filter(move |board| {
            let is_holder = self.records.get(&content).is_some_and(|pin| pin.is_allocated_to(&board.peer));
            is_holder && board.is_live() && blocks(content).iter().all(|block| board.has_good(block))
        })
    }

    /// Restarts the dead members and scrubs every board; full boards stay full. Returns the content that has
    /// an intact copy.
    pub(super) fn end_faults(&mut self) -> Vec<Content> {
        for board in &mut self.boards {
            board.died_at = None;
            for block in board.blocks.keys().copied().collect::<Vec<_>>() {
                board.read(block);
            }
        }
        self.records.keys().copied().filter(|content| self.good_copies(*content).next().is_some()).collect()
    }

    /// Whether content that was `intact` has its number of copies, as far as there are boards for them.
    pub(super) fn check_copies(&self, intact: &[Content]) -> CheckResult {
        if !self.removals.is_empty() || self.split.is_some() {
            return Err("a removal or a split neither ends nor is refused".into());
        }
        let boards = self.boards.iter().filter(|board| board.takes_copies()).count();
        for (content, pin) in self.records.iter().filter(|(content, _)| intact.contains(content)) {
            let copies = self.good_copies(*content).count();
            let wanted = usize::try_from(pin.replication_min).map_or(boards, |min| min.min(boards)).max(1);
            if copies < wanted {
                return Err(format!("pin {content} has {copies} good copies instead of {wanted}"));
            }
            let zones_of =
                |boards: Vec<&Board>| BTreeSet::from_iter(boards.iter().map(|board| board.domain.zone)).len();
            let open = zones_of(self.boards.iter().filter(|board| board.takes_copies()).collect());
            let possible = usize::try_from(pin.replication_max).map_or(open, |max| max.min(open));
            let zones = zones_of(self.good_copies(*content).collect());
            if zones < possible {
                return Err(format!("pin {content} is in {zones} zones instead of {possible}"));
            }
            let Some(max) = usize::try_from(pin.replication_max).ok().filter(|max| *max <= boards) else {
                continue;
            };
            if pin.allocations.len() > max {
                return Err(format!(
                    "pin {content} keeps {} holders instead of {max}",
                    pin.allocations.len()
                ));
            }
            if pin.allocations.iter().any(|peer| self.board(peer).is_some_and(|board| board.is_drained)) {
                return Err(format!("pin {content} stays on a drained board"));
            }
        }
        Ok(())
    }
}
