//! Records the effects of a driver turn in order, so that disk latency can be simulated between them.
//!
//! A turn is a single call, but on a real machine it waits for the disk partway through. So the driver's
//! stores ([`SlowLog`], [`SlowState`]) and output ([`Recorder`]) record every frame, append and reply in one
//! [`EffectLog`]. The simulator gives each append and install a duration, which delays all later effects.
//! After a crash during an append, the earlier frames have been sent, the later ones have not, and the append
//! is either complete or lost.
//!
//! Replies to callers are polled before each append and at the end of the turn, which exposes a reply that
//! precedes the append that it depends on.

use super::client::{PendingCall, ReplyInFlight};
use super::model::EntryStamp;
use libp2p::PeerId;
use parking_lot::{Mutex, MutexGuard};
use pinfold_base::error::Result;
use pinfold_raft::driver::DriverOutput;
use pinfold_raft::presence::Presence;
use pinfold_raft::snapshot::SnapshotRequest;
use pinfold_state::store::memory::{MemoryLog, MemoryState};
use pinfold_state::store::{
    Incarnation, LogBatch, LogStore, RowState, SnapshotSink, SnapshotSource, StateStore, Table, WriteBatch,
};
use pinfold_state::{Applied, Event, Member, RaftId};
use raft::eraftpb::{Entry, HardState};
use std::collections::BTreeMap;
use std::sync::Arc;

/// One thing that a turn did.
pub(super) enum Effect {
    Send {
        to: PeerId,
        raft_id: RaftId,
        frame: Vec<u8>,
    },
    Fetch {
        from: PeerId,
        request: SnapshotRequest,
    },
    /// The state is to be flushed.
    Flush,
    /// What may be announced on the driver's behalf from here on, while it waits for the disk.
    Step(Presence),
    /// An append: what follows waits for the disk.
    Append,
    /// A snapshot was installed: what follows waits for the disk.
    Install,
    /// Callers were answered.
    Told(Vec<ReplyInFlight>),
}

/// The effects of the current turn, and the calls that wait for this peer.
#[derive(Default)]
pub(super) struct EffectLog {
    pub(super) effects: Vec<Effect>,
    /// The appended entries, each with its predecessor's term.
    pub(super) stamps: Vec<EntryStamp>,
    pub(super) waiting: Vec<PendingCall>,
}

/// The shared effect log. The simulator has one thread; the mutex only satisfies the store traits.
#[derive(Clone, Default)]
pub(super) struct SharedEffects(Arc<Mutex<EffectLog>>);

impl SharedEffects {
    pub(super) fn effect_log(&self) -> MutexGuard<'_, EffectLog> {
        self.0.lock()
    }

    /// Records the replies that are ready.
    pub(super) fn listen(&self, state: &MemoryState) {
        let mut effect_log = self.effect_log();
        if effect_log.waiting.is_empty() {
            return;
        }
        let mut told = Vec::new();
        effect_log.waiting.retain(|waiting| match waiting.poll(state) {
            Some(answer) => {
                told.push(answer);
                false
            }
            None => true,
        });
        if !told.is_empty() {
            effect_log.effects.push(Effect::Told(told));
        }
    }
}

/// A log store that records appends as effects.
pub(super) struct SlowLog {
    pub(super) log: MemoryLog,
    pub(super) state: MemoryState,
    pub(super) shared: SharedEffects,
}

impl LogStore for SlowLog {
    fn incarnation(&self) -> Incarnation {
        self.log.incarnation()
    }

    fn set_cluster_id(&mut self, cluster_id: u64) -> Result<()> {
        self.log.set_cluster_id(cluster_id)
    }

    fn hard_state(&self) -> Result<HardState> {
        self.log.hard_state()
    }

    fn first_index(&self) -> u64 {
        self.log.first_index()
    }

    fn last_index(&self) -> u64 {
        self.log.last_index()
    }

    fn term(&self, index: u64) -> Result<Option<u64>> {
        self.log.term(index)
    }

    fn entries(&self, lo: u64, hi: u64, max_bytes: u64) -> Result<Vec<Entry>> {
        self.log.entries(lo, hi, max_bytes)
    }

    fn append(&mut self, batch: LogBatch) -> Result<()> {
        self.shared.listen(&self.state);
        let mut before = match (batch.entries.first(), batch.reset_to) {
            (Some(_), Some(mark)) => Some(mark.term),
            (Some(first), None) => self.log.term(first.index.saturating_sub(1))?,
            (None, _) => None,
        };
        {
            let mut effect_log = self.shared.effect_log();
            for entry in &batch.entries {
                effect_log.stamps.push(EntryStamp::of(entry, before));
                before = Some(entry.term);
            }
            effect_log.effects.push(Effect::Append);
        }
        self.log.append(batch)
    }

    fn truncate(&mut self, index: u64) -> Result<()> {
        self.log.truncate(index)
    }
}

/// A state store that records snapshot installations as effects.
pub(super) struct SlowState {
    pub(super) state: MemoryState,
    pub(super) shared: SharedEffects,
}

impl StateStore for SlowState {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.state.get(table, key)
    }

    fn scan(&self, table: Table, after: Option<&[u8]>, limit: usize) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        self.state.scan(table, after, limit)
    }

    fn count(&self, table: Table) -> u64 {
        self.state.count(table)
    }

    fn write(&self, batch: WriteBatch) -> Result<()> {
        self.state.write(batch)
    }

    fn flush(&self) -> Result<Applied> {
        self.state.flush()
    }

    fn applied(&self) -> Applied {
        self.state.applied()
    }

    fn row_state(&self, table: Table, key: &[u8]) -> RowState {
        self.state.row_state(table, key)
    }

    fn durable(&self) -> Applied {
        self.state.durable()
    }

    fn full(&self) -> Option<String> {
        self.state.full()
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>> {
        self.state.snapshot()
    }

    fn begin_install(&self) -> Result<Box<dyn SnapshotSink>> {
        self.state.begin_install()
    }

    fn install(&self, sink: Box<dyn SnapshotSink>, applied: Applied) -> Result<()> {
        self.shared.listen(&self.state);
        self.shared.effect_log().effects.push(Effect::Install);
        self.state.install(sink, applied)
    }
}

/// The driver's output: everything goes into the effect log.
pub(super) struct Recorder {
    pub(super) shared: SharedEffects,
}

impl DriverOutput for Recorder {
    fn send(&mut self, to: &Member, raft_id: RaftId, frame: Vec<u8>) {
        self.shared.effect_log().effects.push(Effect::Send { to: to.peer_id, raft_id, frame });
    }

    fn fetch_snapshot(&mut self, from: Member, request: SnapshotRequest) {
        self.shared.effect_log().effects.push(Effect::Fetch { from: from.peer_id, request });
    }

    fn flush(&mut self) {
        self.shared.effect_log().effects.push(Effect::Flush);
    }

    fn step(&mut self, presence: Presence) {
        self.shared.effect_log().effects.push(Effect::Step(presence));
    }

    // The simulator reads the members from the driver, and does not use events.
    fn show_members(&mut self, _: &BTreeMap<RaftId, Member>) {}

    fn emit(&mut self, _: Vec<Event>) {}
}
