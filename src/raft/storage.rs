//! raft-rs's `Storage`: the log store, plus the state's applied position and configuration.
//!
//! raft-rs panics on storage errors, which would end the process without a useful message. So the first error
//! is saved here, and raft-rs gets a harmless answer ("nothing to apply yet", "a membership change may be
//! pending") with which it can neither commit nor campaign. The driver then gets the error from
//! [`LogStorage::sound`] and stops.
//!
//! A damaged entry that is already applied, and needed only by a lagging peer, is not fatal. That peer gets a
//! snapshot, as if the log had been truncated there.
//!
//! Snapshots are not built here. raft-rs only gets the position at which one is available, and the receiver
//! then streams the newest state (see `snapshot.rs`).

use parking_lot::Mutex;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_state::store::{LogBatch, LogStore};
use pinfold_state::Applied;
use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use std::cell::Cell;
use std::sync::Arc;

/// Most bytes of entries that are read from the log at once.
pub const MAX_READ_BYTES: u64 = 8 << 20;
/// Maximum entries scanned for membership changes. A longer unapplied range is assumed to contain one.
const MAX_SCANNED_ENTRIES: u64 = 1 << 16;

/// Where the first storage error is kept, readable after the driver's thread has panicked.
pub type FirstError = Arc<Mutex<Option<Error>>>;

pub struct LogStorage {
    log: Box<dyn LogStore>,
    conf: ConfState,
    applied: Applied,
    failed: FirstError,
    /// The last damaged entry that a warning was logged for.
    last_warned: Cell<u64>,
}

impl LogStorage {
    pub fn new(log: Box<dyn LogStore>, applied: Applied, conf: ConfState, failed: FirstError) -> Self {
        LogStorage { log, conf, applied, failed, last_warned: Cell::new(0) }
    }

    pub fn log(&self) -> &dyn LogStore {
        &*self.log
    }

    /// One durable commit.
    pub fn append(&mut self, batch: LogBatch) -> Result<()> {
        self.log.append(batch).inspect_err(|e| self.note(e))
    }

    /// Forgets entries up to `index`.
    pub fn truncate(&mut self, index: u64) -> Result<()> {
        self.log.truncate(index).inspect_err(|e| self.note(e))
    }

    /// Records the state's position, which snapshot offers use.
    pub fn set_applied(&mut self, applied: Applied) {
        self.applied = applied;
    }

    /// Sets the configuration at the applied position.
    pub fn set_conf(&mut self, conf: ConfState) {
        self.conf = conf;
    }

    /// Checks that no storage operation has failed. Call it before each Ready, and after the last.
    ///
    /// # Errors
    /// The first failure, which is fatal to consensus on this peer.
    pub fn sound(&self) -> Result<()> {
        self.failed.lock().clone().map_or(Ok(()), Err)
    }

    fn note(&self, error: &Error) {
        let mut failed = self.failed.lock();
        failed.get_or_insert_with(|| error.clone());
    }

    /// The error to give raft-rs when entries for a follower cannot be read.
    fn follower_read_error(&self, index: u64, error: &Error) -> StorageError {
        if error.kind() != Kind::Corrupt || index > self.applied.index {
            self.note(error);
            return StorageError::LogTemporarilyUnavailable;
        }
        if self.last_warned.replace(index) != index {
            log::warn!(target: super::LOG, "{error}. A peer that is behind needs it and gets the whole state instead");
        }
        StorageError::Compacted
    }

    /// Returns entries without their data, for raft-rs's scan for membership changes. If there is such a
    /// change, or one cannot be ruled out, a single configuration entry is enough.
    fn scan_for_conf_change(&self, low: u64, high: u64) -> Vec<Entry> {
        let change = |index| Entry { entry_type: EntryType::EntryConfChange, index, ..Entry::default() };
        if high - low > MAX_SCANNED_ENTRIES {
            return vec![change(low)];
        }
        let (mut all, mut next) = (Vec::new(), low);
        while next < high {
            match self.log.entries(next, high, MAX_READ_BYTES) {
                Ok(entries) => {
                    if let Some(found) = entries.iter().find(|e| e.entry_type != EntryType::EntryNormal) {
                        return vec![change(found.index)];
                    }
                    next += entries.len() as u64;
                    all.extend(entries.iter().map(|e| Entry {
                        index: e.index,
                        term: e.term,
                        ..Entry::default()
                    }));
                }
                Err(error) => {
                    self.note(&error);
                    return vec![change(next)];
                }
            }
        }
        all
    }
}

impl Storage for LogStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let mut hard: HardState = self.log.hard_state().map_err(|error| {
            self.note(&error);
            raft::Error::Store(StorageError::Other(Box::new(error)))
        })?;
        // The stored commit index may lag, because persisting it would cost a flush per message. Every
        // applied entry is known to be committed.
        hard.commit = hard.commit.max(self.applied.index);
        hard.term = hard.term.max(self.applied.term);
        Ok(RaftState { hard_state: hard, conf_state: self.conf.clone() })
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low < self.log.first_index() {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        if high > self.log.last_index() + 1 {
            return Err(raft::Error::Store(StorageError::Unavailable));
        }
        // Only the scan for membership changes passes no limit, and it must not miss any.
        let Some(limit) = max_size.into() else { return Ok(self.scan_for_conf_change(low, high)) };
        match self.log.entries(low, high, limit.min(MAX_READ_BYTES)) {
            Ok(entries) => Ok(entries),
            // Only reads for a follower can be deferred.
            Err(error) if context.can_async() => {
                Err(raft::Error::Store(self.follower_read_error(low, &error)))
            }
            Err(error) => {
                self.note(&error);
                Ok(Vec::new())
            }
        }
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match self.log.term(index) {
            Ok(Some(term)) => Ok(term),
            Ok(None) if index >= self.log.first_index() => Err(raft::Error::Store(StorageError::Unavailable)),
            // The state also stores this term.
            Err(_) if index == self.applied.index => Ok(self.applied.term),
            // Earlier terms are only needed by a leader that probes a follower's position.
            _ => Err(raft::Error::Store(StorageError::Compacted)),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.log.first_index())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.log.last_index())
    }

    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        if self.applied.index == 0 || self.applied.index < request_index {
            return Err(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        let mut snapshot = Snapshot::default();
        let meta = snapshot.mut_metadata();
        meta.index = self.applied.index;
        meta.term = self.applied.term;
        meta.set_conf_state(self.conf.clone());
        Ok(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::{Driver, DriverOutput};
    use crate::membership::encode_change;
    use crate::presence::Presence;
    use crate::settings::RaftSettings;
    use crate::snapshot::SnapshotRequest;
    use crate::{bootstrap, StartMode};
    use libp2p::PeerId;
    use pinfold_state::store::memory::{MemoryLog, MemoryState};
    use pinfold_state::store::StateStore;
    use pinfold_state::{Event, Member, MemberChange, RaftId, RaftRole};
    use std::collections::BTreeMap;

    struct Nowhere;

    impl DriverOutput for Nowhere {
        fn send(&mut self, _: &Member, _: RaftId, _: Vec<u8>) {}
        fn fetch_snapshot(&mut self, _: Member, _: SnapshotRequest) {}
        fn flush(&mut self) {}
        fn step(&mut self, _: Presence) {}
        fn show_members(&mut self, _: &BTreeMap<RaftId, Member>) {}
        fn emit(&mut self, _: Vec<Event>) {}
    }

    /// A founder lost power before flushing its state. Everything is only in the log, which ends with two
    /// changes that add voters.
    #[test]
    fn nobody_stands_before_old_changes_of_the_membership_are_applied() {
        let (mut log, state) = (MemoryLog::new(1), MemoryState::new());
        let shared: Arc<dyn StateStore> = Arc::new(state);
        let us = PeerId::random();
        let cluster = bootstrap::prepare(&StartMode::Found, us, "a", 7, &mut log, &shared).unwrap();
        // More than is read at once.
        let mut entries: Vec<Entry> =
            (2..12).map(|index| Entry { index, term: 1, ..Entry::default() }).collect();
        entries.iter_mut().for_each(|entry| entry.context = vec![0; 1 << 20].into());
        for raft_id in [2, 3] {
            let (peer_id, name) = (PeerId::random(), format!("p{raft_id}"));
            let (addresses, version) = (Vec::new(), String::new());
            let member =
                Member { raft_id, peer_id, name, addresses, role: RaftRole::Voter, version, witness: false };
            let context = encode_change(raft_id, &MemberChange::Put(member)).into();
            let entry_type = EntryType::EntryConfChangeV2;
            entries.push(Entry { index: 10 + raft_id, term: 1, entry_type, context, ..Entry::default() });
        }
        let hard_state = Some(HardState { term: 1, vote: 1, commit: 13, ..HardState::default() });
        log.append(LogBatch { entries, hard_state, reset_to: None }).unwrap();
        let settings = RaftSettings::new(&crate::tests::config(us), 1, cluster, 3);
        let mut driver = Driver::open(settings, Box::new(log), shared, FirstError::default()).unwrap();
        driver.turn(&mut Nowhere).unwrap();
        assert_eq!(driver.machine().conf_state().voters, [1, 2, 3]);
        // Peers 2 and 3 may have elected a leader in the meantime.
        assert_eq!((driver.leads(), driver.status().term), (false, 1));
    }

    #[test]
    fn raft_hears_of_no_failure_and_the_driver_does() {
        let mut log = MemoryLog::new(1);
        let entries = (1..=9).map(|index| Entry { index, term: 1, ..Entry::default() }).collect();
        log.append(LogBatch { entries, ..LogBatch::default() }).unwrap();
        for index in [3, 7] {
            log.damage(index);
        }
        let disk = || {
            let applied = Applied { index: 5, term: 1 };
            LogStorage::new(Box::new(log.clone()), applied, ConfState::default(), FirstError::default())
        };
        let read = |disk: &LogStorage, low, limit: Option<u64>, follower| {
            disk.entries(low, 10, limit, GetEntriesContext::empty(follower))
        };
        // The damaged entry is applied, so a follower gets a snapshot.
        let applied = disk();
        assert_eq!(read(&applied, 1, Some(1 << 20), true).unwrap().len(), 2);
        assert_eq!(read(&applied, 3, Some(1 << 20), true), Err(raft::Error::Store(StorageError::Compacted)));
        applied.sound().unwrap();
        // Damage to an unapplied entry is fatal.
        for (limit, follower) in [(Some(1 << 20), true), (Some(1 << 20), false), (None, false)] {
            let disk = disk();
            match read(&disk, 7, limit, follower) {
                Err(error) => assert_eq!(error, raft::Error::Store(StorageError::LogTemporarilyUnavailable)),
                Ok(entries) => assert!(entries.iter().all(|e| e.entry_type == EntryType::EntryConfChange)),
            }
            assert_eq!(disk.sound().unwrap_err().kind(), Kind::Corrupt, "{limit:?}");
        }
    }
}
