//! Initialises a member's log and state, and reconciles them after a power cut.
//!
//! A founder writes the equivalent of a snapshot at entry 1. It contains either the founder as the only
//! voter, or the members that a founding set agreed on (see `founding`), identically on each of them. No log
//! therefore reaches back to an empty state, and every joiner gets a snapshot. A joiner only records the
//! cluster id and waits for the leader to contact it. Every step can be repeated after a power cut.

use super::StartMode;
use libp2p::PeerId;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_state::store::{LogBatch, LogStore, StateStore};
use pinfold_state::{version, Applied, Member, RaftRole, StateMachine};
use raft::eraftpb::ConfState;
use std::sync::Arc;

/// The log position that a founder starts from.
const FOUNDED: Applied = Applied { index: 1, term: 1 };

/// Prepares the stores for [`super::driver::Driver::open`] and returns the cluster id. `random` becomes that
/// id if this peer founds a cluster alone.
pub fn prepare(
    start: &StartMode,
    peer_id: PeerId,
    name: &str,
    random: u64,
    log: &mut dyn LogStore,
    state: &Arc<dyn StateStore>,
) -> Result<u64> {
    let incarnation = log.incarnation();
    if incarnation.raft_id == 0 {
        return Err(Error::corrupt(here(
            "the data directory has no Raft id: run `pinfold state cleanup` and join again",
        )));
    }
    match start {
        StartMode::Found if incarnation.cluster_id == 0 => {
            let us = Member {
                raft_id: incarnation.raft_id,
                peer_id,
                name: name.to_owned(),
                addresses: Vec::new(),
                role: RaftRole::Voter,
                version: pinfold_base::VERSION.to_owned(),
                witness: false,
            };
            // No other member could require an older cluster version.
            found(&[us], version::SPOKEN, log, state)?;
            log.set_cluster_id(random.max(1))?;
        }
        StartMode::FoundTogether { cluster_id, members, version } if incarnation.cluster_id == 0 => {
            let us = members.iter().any(|m| m.raft_id == incarnation.raft_id && m.peer_id == peer_id);
            if *cluster_id == 0 || !us {
                return Err(Error::internal("the agreed members of the new cluster do not include this peer"));
            }
            found(members, *version, log, state)?;
            log.set_cluster_id(*cluster_id)?;
        }
        StartMode::Join { cluster_id } if incarnation.cluster_id == 0 => {
            check_fresh(log, state)?;
            if *cluster_id == 0 {
                return Err(Error::invalid("the cluster to join has the invalid id 0"));
            }
            log.set_cluster_id(*cluster_id)?;
        }
        StartMode::Join { cluster_id } if incarnation.cluster_id == *cluster_id => (),
        StartMode::Restart if incarnation.cluster_id != 0 => (),
        StartMode::Restart => {
            return Err(Error::conflict("this data directory was never part of a cluster: found one or join one"))
        }
        StartMode::Found | StartMode::FoundTogether { .. } | StartMode::Join { .. } => {
            return Err(Error::conflict(here(format!(
                "this data directory belongs to the cluster {:016x}: run `pinfold state cleanup` before founding or joining another",
                incarnation.cluster_id
            ))))
        }
    }
    reconcile(log, &**state)?;
    Ok(log.incarnation().cluster_id)
}

/// Writes the first members as a snapshot at [`FOUNDED`] would have left them.
fn found(members: &[Member], version: u16, log: &dyn LogStore, state: &Arc<dyn StateStore>) -> Result<()> {
    let ids = |role| {
        let mut ids: Vec<_> = members.iter().filter(|m| m.role == role).map(|m| m.raft_id).collect();
        ids.sort_unstable();
        ids
    };
    let conf =
        ConfState { voters: ids(RaftRole::Voter), learners: ids(RaftRole::Learner), ..ConfState::default() };
    if state.applied().index == 0 {
        check_fresh(log, state)?;
        StateMachine::open(state.clone())?.found(FOUNDED, members, &conf, version)?;
        state.flush()?;
    } else if state.applied() != FOUNDED || StateMachine::open(state.clone())?.conf_state() != conf {
        return Err(not_fresh());
    }
    Ok(())
}

fn check_fresh(log: &dyn LogStore, state: &Arc<dyn StateStore>) -> Result<()> {
    if state.applied().index > 0 || log.last_index() > 0 {
        return Err(not_fresh());
    }
    Ok(())
}

fn not_fresh() -> Error {
    Error::conflict(
        here("this data directory is not fresh, but does not know its cluster: part of it was removed; run `pinfold \
            state cleanup` (it keeps a backup) and start again"),
    )
}

/// Whether the log contains the state's last applied entry, or starts right after it.
///
/// This is false only if the power failed after a snapshot (or the founding state) was installed, but before
/// the log was reset. Such a log either ends before the snapshot, or has an uncommitted tail that conflicts
/// with it.
///
/// # Errors
/// [`pinfold_base::Kind::Corrupt`] for a contradiction that no power cut can cause, or the store's error.
pub fn goes_on(log: &dyn LogStore, applied: Applied) -> Result<bool> {
    if applied.index + 1 < log.first_index() {
        return Err(Error::corrupt(here(format!(
            "the state ends at entry {}, but the log only begins at {}: the data directory is damaged; run `pinfold \
             state cleanup` and join again, or restore a backup with `pinfold state import`",
            applied.index,
            log.first_index()
        ))));
    }
    let term = match log.term(applied.index) {
        // The entry is damaged, but it was committed, so it must be the one that the state applied.
        Err(error) if error.kind() == Kind::Corrupt && log.hard_state()?.commit >= applied.index => {
            return Ok(true);
        }
        term => term?,
    };
    let Some(term) = term else { return Ok(false) };
    let begins = applied.index < log.first_index();
    if term != applied.term && (begins || log.hard_state()?.commit >= applied.index) {
        return Err(Error::corrupt(here(format!(
            "entry {} has term {term} in the log but term {} in the state: the data directory is damaged; run \
             `pinfold state cleanup` and join again",
            applied.index, applied.term
        ))));
    }
    Ok(term == applied.term)
}

/// Finishes an interrupted snapshot installation (see [`goes_on`]) by resetting the log.
fn reconcile(log: &mut dyn LogStore, state: &dyn StateStore) -> Result<()> {
    let applied = state.applied();
    if goes_on(log, applied)? {
        let (commit, last) = (log.hard_state()?.commit, log.last_index());
        return match commit <= last {
            true => Ok(()),
            false => Err(Error::corrupt(here(format!(
                "entry {commit} was committed, but the log ends at {last}: the data directory is damaged; run `pinfold state cleanup` and join again"
            )))),
        };
    }
    let mut hard_state = log.hard_state()?;
    if hard_state.term < applied.term {
        (hard_state.term, hard_state.vote) = (applied.term, 0);
    }
    hard_state.commit = hard_state.commit.max(applied.index);
    log.append(LogBatch { hard_state: Some(hard_state), reset_to: Some(applied), ..LogBatch::default() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_state::store::memory::{MemoryLog, MemoryState};
    use raft::eraftpb::{Entry, HardState};

    /// A log with these `(index, term)` entries and this commit index.
    fn log(entries: &[(u64, u64)], commit: u64) -> MemoryLog {
        let mut log = MemoryLog::new(7);
        let entries =
            entries.iter().map(|(index, term)| Entry { index: *index, term: *term, ..Entry::default() });
        let hard_state = HardState { term: 3, vote: 7, commit, ..HardState::default() };
        let batch =
            LogBatch { entries: entries.collect(), hard_state: Some(hard_state), ..LogBatch::default() };
        log.append(batch).expect("appended");
        log
    }

    /// The state after installing a snapshot at `applied`.
    fn state(applied: Applied) -> MemoryState {
        let state = MemoryState::new();
        let sink = state.begin_install().expect("a sink");
        state.install(sink, applied).expect("installed");
        state
    }

    const TAIL: [(u64, u64); 5] = [(1, 1), (2, 1), (3, 2), (4, 3), (5, 3)];

    #[test]
    fn a_log_that_a_snapshot_has_replaced_is_forgotten() {
        // The log is shorter than the snapshot, as long, or longer. In the last two cases the terms match, so
        // it is kept.
        for (index, term, forgotten) in
            [(9, 4, true), (5, 4, true), (4, 4, true), (4, 3, false), (3, 2, false)]
        {
            let (mut log, applied) = (log(&TAIL, 3), Applied { index, term });
            reconcile(&mut log, &state(applied)).expect("agreed");
            let hard = log.hard_state().expect("hard state");
            if forgotten {
                assert_eq!((log.first_index(), log.last_index()), (index + 1, index), "{applied:?}");
                assert_eq!(log.term(index).expect("the mark"), Some(term), "{applied:?}");
                assert_eq!((hard.term, hard.vote, hard.commit), (4, 0, index), "{applied:?}");
            } else {
                assert_eq!((log.last_index(), hard.vote, hard.commit), (5, 7, 3), "{applied:?}");
            }
        }
    }

    #[test]
    fn what_no_power_cut_leaves_is_damage() {
        let mut gap = log(&TAIL, 5);
        gap.truncate(3).expect("truncated");
        // A gap, a different term at the truncation point, and a different term at a committed entry.
        for (index, term) in [(2, 1), (3, 4), (5, 4)] {
            let error = reconcile(&mut gap, &state(Applied { index, term })).expect_err("damage");
            assert_eq!(error.kind(), Kind::Corrupt, "{error}");
        }
        assert_eq!((gap.first_index(), gap.last_index()), (4, 5), "nothing was thrown away");
    }
}
