//! Random user commands and faults.

use super::board::Board;
use super::claims::Claim;
use super::leader::{Removal, Split};
use super::{contents, raft_id, CheckResult, Content, ContentSim, FOLDER, IN_FOLDER};
use libp2p::PeerId;
use pinfold_allocator::domain::FailureDomain;
use pinfold_allocator::rebalance::{PeerCapacity, RebalancePlanner};
use pinfold_allocator::repin::HolderState;
use pinfold_allocator::verification::Verifications;
use pinfold_state::tree::ReplicationFactors;
use pinfold_state::{Member, MemberChange, RaftRole};
use std::collections::BTreeMap;

const FACTORS: [ReplicationFactors; 6] = [
    ReplicationFactors(-1, -1),
    ReplicationFactors(1, 1),
    ReplicationFactors(1, 1),
    ReplicationFactors(1, 2),
    ReplicationFactors(2, 2),
    ReplicationFactors(3, 3),
];
const MAX_MEMBERS: usize = 5;
const MACHINES: u64 = 4;

impl ContentSim {
    /// At most one command or fault.
    pub(super) fn act(&mut self) -> CheckResult {
        let members: Vec<usize> = (0..self.boards.len()).filter(|at| self.boards[*at].is_member).collect();
        let at = self.rng.pick(&members).ok_or("no member is left")?;
        let content = self.rng.below(FOLDER as u64 + 1) as Content;
        let factors = self.rng.pick(&FACTORS).unwrap_or(FACTORS[0]);
        let claim = if self.rng.chance(50) { Claim::Pin } else { Claim::File };
        match self.rng.below(100) {
            0..18 if self.split.is_none() => return self.claim(content, claim, factors),
            18..22 if self.split.is_none() => return self.end_claim(content, claim),
            22..34 => {
                let stored: Vec<_> = self.boards[at].blocks.keys().copied().collect();
                self.boards[at].blocks.extend(self.rng.pick(&stored).map(|block| (block, false)));
            }
            34..37 => self.boards[at].is_full = self.rng.chance(60),
            37..39 => self.boards[at].died_at = self.boards[at].died_at.or(Some(self.now)),
            39..47 => self.boards[at].died_at = None,
            47..49 => self.set_drained(at, true),
            49..54 => self.set_drained(at, false),
            54..57 if members.len() > 1 => return self.remove(at),
            57..62 if members.len() < MAX_MEMBERS => return self.join(),
            62..65 => return self.rebalance(),
            65..68 => return self.begin_split(),
            68..70 => self.change_leader(),
            70..72 if self.zones > 1 => {
                let zone = self.boards[at].domain.zone;
                for board in self.boards.iter_mut().filter(|board| board.domain.zone == zone) {
                    board.died_at.get_or_insert(self.now);
                }
            }
            72 => self.boards[at].domain.zone = self.now % self.zones,
            _ => {}
        }
        Ok(())
    }

    pub(super) fn join(&mut self) -> CheckResult {
        let hash =
            libp2p::multihash::Multihash::wrap(0x12, &[self.boards.len() as u8; 32]).expect("32 bytes fit");
        let peer = PeerId::from_multihash(hash).expect("sha2-256 is a peer id");
        self.change_member(MemberChange::Put(Member {
            raft_id: raft_id(self.boards.len()),
            peer_id: peer,
            name: String::new(),
            addresses: Vec::new(),
            role: RaftRole::Voter,
            version: String::new(),
            witness: false,
        }))?;
        self.boards.push(Board {
            peer,
            domain: FailureDomain {
                zone: self.boards.len() as u64 % self.zones,
                machine: self.rng.below(MACHINES),
            },
            is_member: true,
            died_at: None,
            is_drained: false,
            is_full: false,
            blocks: BTreeMap::new(),
            records: BTreeMap::new(),
            good_at: BTreeMap::new(),
        });
        Ok(())
    }

    fn set_drained(&mut self, at: usize, yes: bool) {
        let board = &mut self.boards[at];
        if !board.is_live() || board.is_drained == yes {
            return;
        }
        board.is_drained = yes;
        let peer = board.peer;
        // Undoing a drain cancels a removal.
        self.removals.retain(|removal| removal.peer != peer);
        let held = self.records.iter().filter(|(_, pin)| yes && pin.allocations.contains(&peer));
        self.asked_at.extend(held.map(|(content, _)| (*content, self.now)));
    }

    /// A dead board goes at once; a live one is drained, and goes when the guard agrees.
    fn remove(&mut self, at: usize) -> CheckResult {
        let peer = self.boards[at].peer;
        let was_drained = self.boards[at].is_drained;
        if self.boards[at].died_at.is_some() {
            self.expel(at)?;
            self.removals.retain(|removal| removal.peer != peer);
        } else if !self.removals.iter().any(|removal| removal.peer == peer) {
            self.set_drained(at, true);
            self.removals.push(Removal {
                peer,
                was_drained,
                asked_at: self.now,
                unchecked: contents().collect(),
                verifications: Verifications::new(self.rng.draw()),
            });
        }
        Ok(())
    }

    fn rebalance(&mut self) -> CheckResult {
        let slot = |candidate: pinfold_allocator::Candidate| {
            let held = self.records.values().filter(|pin| pin.allocations.contains(&candidate.peer));
            PeerCapacity { copies: held.count() as u64, capacity: 1, candidate }
        };
        let mut planner = RebalancePlanner::new(
            self.candidates().into_iter().map(slot).collect(),
            self.records.len() as u64,
        );
        for content in contents() {
            let Some(pin) = self.counted(content) else { continue };
            let is_live = |peer: &PeerId| self.holder_state(peer) == HolderState::Live;
            if pin.subject().is_miscounted() || !pin.holders.iter().all(is_live) {
                continue;
            }
            let Some(swap) = planner.consider(&pin.holders) else { continue };
            self.move_to(&pin, [&pin.holders[..], &[swap.to]].concat())?;
            self.flights.insert(content, swap.from);
        }
        Ok(())
    }

    /// Gives the folder's files pins with at least its number of copies. Its own pin goes when the guard
    /// agrees.
    fn begin_split(&mut self) -> CheckResult {
        let folder = self.claims.get(&(FOLDER, Claim::File)).copied();
        let Some(factors) = folder.filter(|_| self.split.is_none()) else { return Ok(()) };
        self.split = Some(Split {
            asked_at: self.now,
            unchecked: IN_FOLDER.into(),
            verifications: Verifications::new(self.rng.draw()),
        });
        for file in IN_FOLDER {
            let own = self.claims.get(&(file, Claim::File));
            self.claim(file, Claim::File, own.map_or(factors, |own| own.highest(factors)))?;
        }
        if !IN_FOLDER.iter().all(|file| self.claims.contains_key(&(*file, Claim::File))) {
            self.split = None;
        }
        Ok(())
    }

    /// Drops the leader's in-memory state. Removals continue, but restart their checks.
    fn change_leader(&mut self) {
        self.verifications.clear();
        self.flights.clear();
        self.split = None;
        for removal in &mut self.removals {
            removal.unchecked = contents().collect();
            removal.verifications.clear();
        }
    }
}
