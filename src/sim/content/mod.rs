//! The content of a cluster: claims, holders, damaged copies, full disks, and every command that gives up a
//! copy.
//!
//! The log is taken as given (the rest of the simulator tests it), so there is one state machine. That, the
//! allocator, the guard with its verifications and the tracker's plan are the code that ships; `leader` calls
//! them in the order in which a peer does, and `board` stands in for disks and IPFS.
//!
//! The invariant: claimed content with an intact copy on a live board never loses its last copy, and returns
//! to its replication factor in as many zones as possible. The one exception is a fault that hits the
//! remaining copies after the action was requested.

mod board;
mod check;
mod claims;
mod commands;
mod leader;

use super::Rng;
use board::Board;
use cid::multihash::Multihash;
use cid::Cid;
use claims::Claim;
use leader::{Removal, RunningVerification, Split};
use libp2p::PeerId;
use pinfold_allocator::verification::Verifications;
use pinfold_state::store::memory::MemoryState;
use pinfold_state::tree::ReplicationFactors;
use pinfold_state::{version, Applied, Command, MemberChange, Pin, PinReader, RaiseVersion, StateMachine};
use raft::eraftpb::ConfState;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Files of two blocks each, and a folder with the first two of them.
const FILES: usize = 4;
const FOLDER: usize = FILES;
const IN_FOLDER: [usize; 2] = [0, 1];
/// Seconds of commands and faults, and the time allowed for recovering afterwards.
const FAULT_SECS: u64 = 150;
const RECOVERY_SECS: u64 = 120;

/// A file or the folder.
type Content = usize;
type BlockId = usize;
/// The error describes a violated invariant.
type CheckResult<T = ()> = Result<T, String>;

/// What happened in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Moves that took holders from a pin.
    pub releases: u64,
    pub removals: u64,
    pub refused_removals: u64,
    pub rebalanced: u64,
    pub splits: u64,
    /// Verifications that found damage.
    pub damage_found: u64,
}

fn contents() -> impl Iterator<Item = Content> {
    0..=FOLDER
}

/// The root comes first.
fn blocks(content: Content) -> Vec<BlockId> {
    match content {
        FOLDER => std::iter::once(2 * FOLDER).chain(IN_FOLDER.into_iter().flat_map(blocks)).collect(),
        file => vec![2 * file, 2 * file + 1],
    }
}

fn hash_of(number: usize) -> Multihash<{ cid::MAX_DIGEST }> {
    Multihash::wrap(0x12, &[number as u8; 32]).expect("32 bytes fit")
}

fn raft_id(board: usize) -> u64 {
    board as u64 + 1
}

fn cid_of(content: Content) -> Cid {
    Cid::new_v1(0x70, hash_of(content))
}

struct ContentSim {
    rng: Rng,
    /// Seconds.
    now: u64,
    machine: StateMachine,
    pins: PinReader,
    index: u64,
    /// The state's pins, read again after each command.
    records: BTreeMap<Content, Pin>,
    /// What has been asked for.
    claims: BTreeMap<(Content, Claim), ReplicationFactors>,
    boards: Vec<Board>,
    /// The number of zones.
    zones: u64,
    /// The leader's verifications, for its passes and its rebalance.
    verifications: Verifications,
    /// Pins that a rebalance is moving, and who gives up its copy.
    flights: BTreeMap<Content, PeerId>,
    removals: Vec<Removal>,
    split: Option<Split>,
    reads: Vec<RunningVerification>,
    /// When each pin was last asked to move or to have fewer copies.
    asked_at: BTreeMap<Content, u64>,
    report: Report,
}

/// Runs one seed.
///
/// # Errors
/// The seed, the time and the violated invariant.
pub fn run(seed: u64) -> Result<Report, String> {
    let mut world = ContentSim::new(seed)?;
    world.run().map_err(|broken| format!("seed {seed}, at {} s: {broken}", world.now))?;
    Ok(world.report)
}

impl ContentSim {
    fn new(seed: u64) -> CheckResult<ContentSim> {
        let mut rng = Rng::new(seed);
        let store = Arc::new(MemoryState::new());
        let mut world = ContentSim {
            now: 0,
            machine: StateMachine::open(store.clone()).map_err(|error| error.to_string())?,
            pins: PinReader::new(store),
            index: 0,
            records: BTreeMap::new(),
            claims: BTreeMap::new(),
            boards: Vec::new(),
            zones: 1 + seed % 3,
            verifications: Verifications::new(rng.draw()),
            flights: BTreeMap::new(),
            removals: Vec::new(),
            split: None,
            reads: Vec::new(),
            asked_at: BTreeMap::new(),
            report: Report::default(),
            rng,
        };
        world.commit(Command::Version(RaiseVersion(version::SPOKEN)))?;
        for _ in 0..world.rng.between((2, 4)) {
            world.join()?;
        }
        Ok(world)
    }

    fn run(&mut self) -> CheckResult {
        while self.now < FAULT_SECS {
            self.now += 1;
            self.act()?;
            self.work()?;
        }
        let intact = self.end_faults();
        loop {
            self.now += 1;
            self.work()?;
            match self.check_copies(&intact) {
                Err(_) if self.now < FAULT_SECS + RECOVERY_SECS => {}
                outcome => return outcome,
            }
        }
    }

    /// One second of background work.
    fn work(&mut self) -> CheckResult {
        self.track();
        self.note_good_blocks();
        self.read();
        self.pass()?;
        self.continue_removals()?;
        self.continue_split()
    }

    fn now_ms(&self) -> u64 {
        self.now * 1_000
    }

    fn board(&self, peer: &PeerId) -> Option<&Board> {
        self.boards.iter().find(|board| board.peer == *peer)
    }

    fn members(&self) -> Vec<PeerId> {
        self.boards.iter().filter(|board| board.is_member).map(|board| board.peer).collect()
    }

    fn change_member(&mut self, change: MemberChange) -> CheckResult {
        self.index += 1;
        let at = Applied { index: self.index, term: 1 };
        self.machine
            .apply_members(at, &[change], &ConfState::default())
            .map(drop)
            .map_err(|error| error.to_string())
    }

    fn expel(&mut self, at: usize) -> CheckResult {
        self.boards[at].is_member = false;
        self.change_member(MemberChange::Remove(raft_id(at)))
    }

    /// Applies a command, which must not be refused.
    fn commit(&mut self, command: Command) -> CheckResult {
        self.index += 1;
        let applied = self.machine.apply(Applied { index: self.index, term: 1 }, Some(command));
        applied.and_then(|(outcome, _)| outcome).map_err(|error| format!("a command failed: {error}"))?;
        for content in contents() {
            let pin = self.pins.get(&cid_of(content)).map_err(|error| error.to_string())?;
            let shape = |pin: &Pin| (pin.replication_max, pin.allocations.clone());
            if pin.as_ref().map(shape) == self.records.get(&content).map(shape) {
                self.records.extend(pin.map(|pin| (content, pin)));
                continue;
            }
            match pin {
                Some(pin) => self.records.insert(content, pin),
                None => self.records.remove(&content),
            };
            self.asked_at.insert(content, self.now);
            self.observe(content);
        }
        Ok(())
    }
}
