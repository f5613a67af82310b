//! Restores tracker records lost in a crash from the Raft log, before a snapshot or a recovery can discard
//! that log.

use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_raft::recover;
use pinfold_state::store::scratch::ScratchState;
use pinfold_state::store::{LogStore, StateStore, WriteBatch};
use pinfold_state::{Applied, StateMachine};
use std::sync::Arc;

/// Returns the log's last entry. The end of the log may be uncommitted, so it is applied to a scratch state.
/// Blocks.
pub(super) fn restore(log: &dyn LogStore, state: &Arc<dyn StateStore>, me: PeerId) -> Result<Applied> {
    let (end, store) = (recover::last_entry(log, state.applied())?, state.clone());
    if end != state.applied() {
        let on_write = move |entry: &WriteBatch| pinfold_tracker::restore_intents(&*store, &me, entry);
        let mut machine = StateMachine::open(Arc::new(ScratchState::new(state.clone(), on_write)))?;
        // Only warn: consensus decides whether the peer can run with this log.
        if let Err(error) = recover::replay(log, &mut machine, log.incarnation().raft_id) {
            log::warn!(target: "pintracker", "pins made just before the crash may stay in IPFS after their removal: {error}");
        }
    }
    Ok(end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_base::clock::Timestamp;
    use pinfold_ipfs::unixfs::hash::{cid_of, RAW};
    use pinfold_state::store::memory::{MemoryLog, MemoryState};
    use pinfold_state::store::{LogBatch, Table};
    use pinfold_state::{Command, Pin, PinChange};
    use raft::eraftpb::Entry;

    #[test]
    fn a_pin_that_only_the_log_had_keeps_its_record_through_a_snapshot() {
        let [ours, mut theirs] = [b"a", b"b"].map(|data| Pin::new(cid_of(1, RAW, data), Timestamp::now()));
        (theirs.replication_min, theirs.replication_max, theirs.allocations) = (1, 1, vec![PeerId::random()]);
        let cid = ours.cid;
        let changes = [PinChange::Put(ours.into()), PinChange::Put(theirs.into()), PinChange::Remove(cid)];
        let entry = |(index, change)| Entry {
            index,
            term: 1,
            data: Command::Pin(change).encode().into(),
            ..Entry::default()
        };
        let (mut log, disk) = (MemoryLog::new(1), MemoryState::new());
        log.append(LogBatch { entries: (1..).zip(changes).map(entry).collect(), ..LogBatch::default() })
            .unwrap();
        let state: Arc<dyn StateStore> = Arc::new(disk.clone());

        assert_eq!(restore(&log, &state, PeerId::random()).unwrap(), Applied { index: 3, term: 1 });
        assert_eq!((state.applied().index, state.count(Table::Pins)), (0, 0));
        state.install(state.begin_install().unwrap(), Applied { index: 9, term: 1 }).unwrap();
        disk.crash();
        let records = state.scan(Table::Local, None, 9).unwrap();
        assert_eq!(Vec::from_iter(records.into_iter().map(|(key, _)| key)), [cid.to_bytes()]);
    }
}
