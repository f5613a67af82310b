//! Passes, removals and splits: the steps of `cluster::placement::repin`, with direct access to boards
//! instead of RPCs.

use super::claims::Claim;
use super::{blocks, cid_of, contents, CheckResult, Content, ContentSim, FOLDER};
use libp2p::PeerId;
use pinfold_allocator::domain::FailureDomain;
use pinfold_allocator::guard::{judge, CopyEvidence, CopyRelease, GuardVerdict};
use pinfold_allocator::repin::{self, CandidatePool, HolderState, PinPlacement};
use pinfold_allocator::verification::Verifications;
use pinfold_allocator::Candidate;
use pinfold_state::{Command, PinChange, Reallocation};
use std::collections::BTreeSet;

/// Seconds after which a removal or a split gives up.
const GIVE_UP_SECS: u64 = 25;

/// A holder at work on a verification.
pub(super) struct RunningVerification {
    id: u64,
    peer: PeerId,
    content: Content,
    result: Option<bool>,
}

pub(super) struct Removal {
    pub peer: PeerId,
    pub was_drained: bool,
    pub asked_at: u64,
    pub unchecked: BTreeSet<Content>,
    pub verifications: Verifications,
}

pub(super) struct Split {
    pub asked_at: u64,
    pub unchecked: BTreeSet<Content>,
    pub verifications: Verifications,
}

/// A pin and who holds it.
pub(super) struct HeldPin {
    content: Content,
    min: usize,
    max: usize,
    pub holders: Vec<PeerId>,
}

impl HeldPin {
    pub(super) fn subject(&self) -> PinPlacement<'_> {
        PinPlacement { min: self.min, max: self.max, holders: &self.holders }
    }
}

type HolderStates<'a> = &'a dyn Fn(&PeerId) -> HolderState;

impl ContentSim {
    pub(super) fn candidates(&self) -> Vec<Candidate> {
        self.boards.iter().filter(|board| board.takes_copies()).map(|board| board.candidate()).collect()
    }

    pub(super) fn holder_state(&self, peer: &PeerId) -> HolderState {
        let live = self.live_domains();
        self.board(peer).map_or(HolderState::Expelled, |board| board.holder_state(self.now, &live))
    }

    pub(super) fn live_domains(&self) -> Vec<FailureDomain> {
        self.boards.iter().filter(|board| board.is_live()).map(|board| board.domain).collect()
    }

    fn holder_state_for(&self, peer: &PeerId, copy: CopyEvidence) -> HolderState {
        self.holder_state(peer).for_copy(self.board(peer).is_some_and(|board| board.is_full), copy)
    }

    fn leaving(&self) -> Vec<PeerId> {
        self.members().into_iter().filter(|peer| self.holder_state(peer) == HolderState::Leaving).collect()
    }

    fn held(&self, content: Content) -> Option<HeldPin> {
        let pin = self.records.get(&content)?;
        Some(HeldPin {
            content,
            min: usize::try_from(pin.replication_min).unwrap_or(1),
            max: usize::try_from(pin.replication_max).unwrap_or(usize::MAX),
            holders: if pin.is_everywhere() { self.members() } else { pin.allocations.clone() },
        })
    }

    pub(super) fn counted(&self, content: Content) -> Option<HeldPin> {
        self.held(content).filter(|_| !self.records[&content].is_everywhere())
    }

    fn report_of(&self, peer: &PeerId, content: Content) -> CopyEvidence {
        self.board(peer).map_or(CopyEvidence::Unknown, |board| board.report(content, &self.records[&content]))
    }

    /// Updates the running actions after a pin has changed.
    pub(super) fn observe(&mut self, content: Content) {
        match self.counted(content) {
            Some(pin) => self.verifications.observe(&cid_of(content), &pin.subject()),
            None => self.verifications.close(&cid_of(content)),
        }
        self.flights.remove(&content);
        for removal in &mut self.removals {
            removal.unchecked.insert(content);
        }
    }

    /// Lets the holders finish some of their verifications.
    pub(super) fn read(&mut self) {
        for read in self.reads.iter_mut().filter(|read| read.result.is_none()) {
            let holder = self.boards.iter_mut().find(|board| board.peer == read.peer && board.is_live());
            if let Some(board) = holder.filter(|_| self.rng.chance(60)) {
                let is_intact = blocks(read.content).into_iter().all(|block| board.read(block));
                self.report.damage_found += u64::from(!is_intact);
                read.result = Some(is_intact);
            }
        }
    }

    /// One round of the guard for one pin; the release, if it is agreed.
    fn consult(
        &mut self,
        open: &mut Verifications,
        pin: &HeldPin,
        choose: impl FnOnce(HolderStates<'_>, &dyn Fn(&PeerId) -> CopyEvidence, &[PeerId]) -> Option<CopyRelease>,
    ) -> Option<CopyRelease> {
        let cid = cid_of(pin.content);
        let now = self.now_ms();
        let has_complete = pin.holders.iter().any(|peer| self.report_of(peer, pin.content).is_complete());
        let reported = |peer: &PeerId| match self.board(peer).filter(|board| board.is_live()) {
            Some(board) if !has_complete && board.lacks(pin.content) => CopyEvidence::Empty,
            _ => self.report_of(peer, pin.content),
        };
        open.expire(now);
        open.observe_leaving(self.leaving());
        open.observe(&cid, &pin.subject());
        let evidence = |peer: &PeerId| open.evidence(&cid, peer, reported(peer), now);
        let release =
            choose(&|peer| self.holder_state_for(peer, evidence(peer)), &evidence, open.keeping(&cid));
        match release.map(|release| (judge(&release, &evidence), release)) {
            Some((GuardVerdict::Agreed, release)) => {
                open.close(&cid);
                return Some(release);
            }
            Some((GuardVerdict::Verify, release)) => {
                let (id, peers) = open.pursue(&cid, &pin.subject(), &release, now)?;
                for peer in peers {
                    let Some(at) = self.reads.iter().position(|read| read.id == id && read.peer == peer)
                    else {
                        self.reads.push(RunningVerification { id, peer, content: pin.content, result: None });
                        continue;
                    };
                    if let Some(is_intact) = self.reads[at].result {
                        self.reads.remove(at);
                        open.record(&cid, id, peer, is_intact, now);
                    }
                }
            }
            Some((GuardVerdict::Wait, _)) | None => open.pause(&cid),
        }
        None
    }

    pub(super) fn move_to(&mut self, pin: &HeldPin, to: Vec<PeerId>) -> CheckResult {
        let moves = vec![Reallocation { cid: cid_of(pin.content), from: pin.holders.clone(), to }];
        self.giving_up("a move", self.asked_at[&pin.content], |world| {
            world.commit(Command::Pin(PinChange::Move(moves)))
        })
    }

    pub(super) fn pass(&mut self) -> CheckResult {
        let full = self.boards.iter().filter(|board| board.is_live() && !board.is_drained && board.is_full);
        let mut pool = CandidatePool::new(self.candidates(), vec![1])
            .with_closed(full.map(|board| board.candidate()).collect());
        self.verifications.observe_leaving(self.leaving());
        for content in contents() {
            let Some(pin) = self.counted(content) else { continue };
            let giver = self.flights.get(&content).copied();
            if giver.is_none() {
                let state = |peer: &PeerId| self.holder_state_for(peer, self.report_of(peer, content));
                if !pin.subject().needs_attention(&state, true)
                    && !pool.can_widen(&pin.subject(), &state, true)
                {
                    continue;
                }
                let growth = repin::grow(&pin.subject(), &state, &mut pool, true);
                if let Some(to) = growth.to {
                    self.move_to(&pin, to)?;
                    continue;
                }
                if !growth.ask {
                    continue;
                }
            } else if self.now > self.asked_at[&content] + GIVE_UP_SECS {
                self.flights.remove(&content);
                continue;
            }
            let mut open = std::mem::replace(&mut self.verifications, Verifications::new(0));
            let agreed = self.consult(&mut open, &pin, |state, evidence, keeping| match giver {
                Some(giver) => Some(repin::exchange(giver, &pin.holders, state)),
                None => repin::settle(&pin.subject(), state, &pool, evidence, keeping),
            });
            self.verifications = open;
            if let Some(release) = agreed {
                self.report.releases += 1;
                self.report.rebalanced += u64::from(giver.is_some());
                self.move_to(&pin, release.remaining(&pin.holders))?;
            }
        }
        Ok(())
    }

    pub(super) fn continue_removals(&mut self) -> CheckResult {
        for mut removal in std::mem::take(&mut self.removals) {
            let peer = removal.peer;
            removal.unchecked.retain(|content| {
                let is_held = |pin: &pinfold_state::Pin| {
                    repin::is_held_by(&peer, pin.is_everywhere(), &pin.allocations)
                };
                let Some(pin) = self.held(*content).filter(|_| is_held(&self.records[content])) else {
                    return false;
                };
                let agreed = self.consult(&mut removal.verifications, &pin, |state, _, _| {
                    Some(repin::removal(peer, &pin.holders, state))
                });
                agreed.is_none()
            });
            let Some(at) = self.boards.iter().position(|board| board.peer == peer) else { continue };
            if removal.unchecked.is_empty() && self.members().len() > 1 {
                self.report.removals += 1;
                self.giving_up("a removal", removal.asked_at, |world| world.expel(at))?;
            } else if self.now > removal.asked_at + GIVE_UP_SECS {
                self.report.refused_removals += 1;
                self.boards[at].is_drained = removal.was_drained;
            } else {
                self.removals.push(removal);
            }
        }
        Ok(())
    }

    pub(super) fn continue_split(&mut self) -> CheckResult {
        let Some(mut split) = self.split.take() else { return Ok(()) };
        let members = self.members();
        split.unchecked.retain(|file| {
            let Some(pin) = self.held(*file) else { return true };
            let agreed = self.consult(&mut split.verifications, &pin, |state, _, _| {
                Some(repin::replacement(&pin.subject(), state, &members))
            });
            agreed.is_none()
        });
        if split.unchecked.is_empty() {
            self.report.splits += 1;
            return self.giving_up("a split", split.asked_at, |world| world.end_claim(FOLDER, Claim::File));
        }
        self.split = Some(split).filter(|split| self.now <= split.asked_at + GIVE_UP_SECS);
        Ok(())
    }
}
