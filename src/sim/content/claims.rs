//! Plain pins and files as claims on the same content. What was asked for is kept in a map, and the state has
//! to agree.

use super::board::Board;
use super::{blocks, cid_of, CheckResult, Content, ContentSim};
use pinfold_allocator::{allocate, AllocationRequest, CandidateSet};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_state::tree::{
    self, Entry, EntryId, EntryKind, LeaderNote, Lookup as _, Op, ReplicationFactors, StoredCid, TreeChange,
    FIRST_ID, ROOT,
};
use pinfold_state::{Command, Pin, PinChange};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Claim {
    Pin,
    File,
}

fn file_of(content: Content) -> EntryId {
    FIRST_ID + content as EntryId
}

fn tree_change(ops: Vec<Op>) -> Command {
    Command::Tree(TreeChange { at: 1, ops })
}

impl ContentSim {
    /// Makes a claim, or changes its number of copies. New content mostly comes with an upload.
    pub(super) fn claim(
        &mut self,
        content: Content,
        claim: Claim,
        factors: ReplicationFactors,
    ) -> CheckResult {
        let ReplicationFactors(min, max) = factors;
        let old = self.records.get(&content);
        let current = old.map_or(&[][..], |old| &old.allocations);
        let live = self.live_domains();
        let away = self
            .boards
            .iter()
            .filter(|board| board.is_member && board.domain.is_cut_off(&live))
            .map(Board::candidate);
        let candidates =
            &CandidateSet { live: self.candidates(), own_zone: self.now % self.zones, away: away.collect() };
        let request = AllocationRequest { min, max, current, preferred: &[], candidates };
        let Ok(allocations) = allocate(&request) else { return Ok(()) };
        let pin = Pin {
            replication_min: min,
            replication_max: max,
            allocations,
            ..Pin::new(cid_of(content), Timestamp::from_secs(1))
        };
        if old.is_none() && self.split.is_none() && self.rng.chance(90) {
            let takes =
                |board: &&mut Board| board.is_live() && !board.is_full && pin.is_allocated_to(&board.peer);
            for board in self.boards.iter_mut().filter(takes).take(2) {
                board.blocks.extend(blocks(content).into_iter().map(|block| (block, true)));
            }
        }
        let is_new = self.claims.insert((content, claim), factors).is_none();
        let command = match claim {
            Claim::Pin => Ok(Command::Pin(PinChange::Claim(vec![pin]))),
            Claim::File if is_new => put_file(content, &pin),
            Claim::File => self.pins.tree().note(LeaderNote::Review).map(|review| {
                tree_change(vec![Op::Recount {
                    cid: StoredCid(pin.cid),
                    factors,
                    holders: Vec::new(),
                    review,
                }])
            }),
        };
        self.change_claims(content, command)
    }

    pub(super) fn end_claim(&mut self, content: Content, claim: Claim) -> CheckResult {
        if self.claims.remove(&(content, claim)).is_none() {
            return Ok(());
        }
        let command = match claim {
            Claim::Pin => Ok(Command::Pin(PinChange::Remove(cid_of(content)))),
            Claim::File => self.pins.tree().node(file_of(content)).map(|node| {
                tree_change(
                    node.map(|node| Op::Discard(node.expected())).into_iter().chain([Op::Purge]).collect(),
                )
            }),
        };
        self.change_claims(content, command)
    }

    /// Applies a claim change. Checks that the pin has the highest factors of its claims, and loses no holder
    /// while a claim remains.
    fn change_claims(&mut self, content: Content, command: Result<Command>) -> CheckResult {
        let before = self.records.get(&content).cloned();
        self.commit(command.map_err(|error| error.to_string())?)?;
        let claims = self.claims.iter().filter(|((claimed, _), _)| *claimed == content);
        let wanted = claims.map(|(_, factors)| *factors).reduce(ReplicationFactors::highest);
        let record = self.records.get(&content);
        let found = record.map(Pin::factors);
        if found != wanted {
            return Err(format!("the claims on {content} want {wanted:?}, but its pin has {found:?}"));
        }
        let Some((before, after)) = before.zip(record) else { return Ok(()) };
        if self.members().iter().any(|peer| before.is_allocated_to(peer) && !after.is_allocated_to(peer)) {
            return Err(format!("a change of its claims took a holder from pin {content}"));
        }
        Ok(())
    }
}

fn put_file(content: Content, pin: &Pin) -> Result<Command> {
    let cid = StoredCid(pin.cid);
    let entry = Entry {
        content: Some(tree::ContentRef { cid, dag_size: 1 }),
        keeper: Some(cid),
        ..Entry::new(file_of(content), &content.to_string(), EntryKind::File, 1)
    };
    Ok(tree_change(vec![Op::Keep(pin.encode()), Op::put(ROOT, entry, false)?]))
}
