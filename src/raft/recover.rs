//! Turns a survivor's data into a new single-member cluster after the majority is lost for good.
//!
//! **Which entries.** The survivor's whole log, including entries that it does not know to be committed. It
//! may hold an acknowledged entry without knowing that, because the commit index travels with the *next*
//! message. Dropping the tail could lose an acknowledged pin. Keeping it can at worst apply a command whose
//! client got no reply, and so must allow for either outcome. (etcd's forced new cluster does the same; its
//! snapshot restore does not have the tail at all.)
//!
//! **Which survivor.** The one whose last entry has the highest (term, index). By Raft's election argument,
//! it has every entry that any survivor knows to be committed. Entries that only the lost peers had are gone.
//!
//! **A new cluster.** The cluster id, Raft id and term are new, and the log is empty, as after a snapshot.
//! The two clusters ignore each other's frames, so returning members cannot elect a leader in the new one,
//! even as a majority. The new state records the old id and the last entry taken over ([`Recovery`]), which
//! are reported to peers that still use the old id ([`super::driver::RecoveryNotice`]).
//!
//! The survivor's own data is only read; all writes go to a copy.

use super::bootstrap::goes_on;
use super::membership;
use libp2p::PeerId;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_state::store::{LogBatch, LogStore, StateStore};
use pinfold_state::{Applied, Member, MemberChange, RaftId, RaftRole, Recovery, StateMachine};
use raft::eraftpb::{EntryType, HardState};
use std::sync::Arc;

/// Bytes of entries read at once.
const READ_BYTES: u64 = 4 << 20;

/// What a survivor has, to be compared with the others.
#[derive(Clone, Debug, PartialEq)]
pub struct Survivor {
    pub cluster_id: u64,
    pub raft_id: RaftId,
    /// Its term, which may be above that of its last entry.
    pub term: u64,
    /// Its last entry, by which survivors are compared.
    pub last: Applied,
    /// The last entry that it knows to be committed (what is on disk lags behind).
    pub committed: u64,
    /// The last entry that its state on disk has.
    pub applied: Applied,
    /// The members, as its state on disk knows them.
    pub members: Vec<Member>,
    pub removed: bool,
    /// Its data is an older copy, so its log does not include the others' logs, however long it is.
    pub is_rolled_back: bool,
}

/// The last entry of the log, or `applied` if a snapshot has superseded the log.
pub fn last_entry(log: &dyn LogStore, applied: Applied) -> Result<Applied> {
    if !goes_on(log, applied)? {
        return Ok(applied);
    }
    let index = log.last_index();
    Ok(Applied { index, term: log.term(index)?.unwrap_or(0) })
}

/// Summarises a survivor's data.
///
/// # Errors
/// [`pinfold_base::Kind::NotFound`] if it never was a member, or a disk error.
pub fn survey(log: &dyn LogStore, state: &Arc<dyn StateStore>) -> Result<Survivor> {
    let incarnation = log.incarnation();
    if incarnation.cluster_id == 0 {
        return Err(Error::not_found(here(
            "this peer has never been a member of a cluster, so there is nothing to recover; start it with \
                `pinfold join TOKEN` or `pinfold up`",
        )));
    }
    let machine = StateMachine::open(state.clone())?;
    let (hard, applied) = (log.hard_state()?, state.applied());
    if machine.conf_state().voters.is_empty() {
        return Err(Error::not_found(
            "this peer had joined its cluster but not yet received its state, so there is nothing to recover here; \
             check the other survivors",
        ));
    }
    Ok(Survivor {
        cluster_id: incarnation.cluster_id,
        raft_id: incarnation.raft_id,
        term: hard.term,
        last: last_entry(log, applied)?,
        committed: hard.commit.max(applied.index),
        applied,
        members: machine.members(),
        removed: machine.is_removed(incarnation.raft_id),
        is_rolled_back: false,
    })
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The cluster that was given up.
    pub from: u64,
    /// The new one.
    pub into: u64,
    /// Entries that were applied beyond what the survivor's state had on disk.
    pub replayed: u64,
    /// How many of these the survivor did not know to be committed.
    pub uncommitted: u64,
    pub pins: u64,
    pub given_up: Vec<Member>,
}

/// Makes the data of a new cluster of one: `state` is a copy of the survivor's state, `fresh` an empty log
/// with a new Raft id, `log` the survivor's, which is only read. `into` is the new cluster's id. Durable when
/// it returns.
pub fn recover(
    survivor: &Survivor,
    log: &dyn LogStore,
    state: &Arc<dyn StateStore>,
    fresh: &mut dyn LogStore,
    us: PeerId,
    name: &str,
    into: u64,
) -> Result<Recovered> {
    let mut machine = StateMachine::open(state.clone())?;
    let before = machine.applied().index;
    replay(log, &mut machine, survivor.raft_id)?;
    let upto = survivor.last;
    if machine.applied().index != upto.index {
        return Err(Error::internal(format!(
            "the log was applied up to entry {} instead of {}",
            machine.applied().index,
            upto.index
        )));
    }
    let members = machine.members();
    let known = members.iter().find(|m| m.peer_id == us);
    let member = Member {
        raft_id: fresh.incarnation().raft_id,
        peer_id: us,
        name: name.to_owned(),
        addresses: known.map(|m| m.addresses.clone()).unwrap_or_default(),
        role: RaftRole::Voter,
        version: known.map(|m| m.version.clone()).unwrap_or_default(),
        witness: known.is_some_and(|m| m.witness),
    };
    // A term of its own, above any that the survivor heard of.
    let at = Applied { index: upto.index + 1, term: survivor.term.max(upto.term) + 1 };
    let covered = if survivor.is_rolled_back { Applied::default() } else { upto };
    machine.recover(at, &member, Recovery { from: survivor.cluster_id, upto: covered })?;
    machine.verify()?;
    state.flush()?;
    let hard_state = HardState { term: at.term, commit: at.index, ..HardState::default() };
    fresh.append(LogBatch { entries: Vec::new(), hard_state: Some(hard_state), reset_to: Some(at) })?;
    fresh.set_cluster_id(into)?;
    Ok(Recovered {
        from: survivor.cluster_id,
        into,
        replayed: upto.index.saturating_sub(before),
        uncommitted: upto.index.saturating_sub(survivor.committed.max(before)),
        pins: state.count(pinfold_state::store::Table::Pins),
        given_up: members.into_iter().filter(|m| m.peer_id != us).collect(),
    })
}

/// Applies the whole log of a stopped peer, including membership changes: after a kill, its state lags its
/// log. The commit index on disk lags too, so it is ignored. The result has every acknowledged entry, and
/// possibly others. Raft's configuration is not updated, and must be replaced before Raft runs on this state.
pub fn replay(log: &dyn LogStore, machine: &mut StateMachine, own: RaftId) -> Result<()> {
    let last = last_entry(log, machine.applied())?.index;
    while machine.applied().index < last {
        for entry in log.entries(machine.applied().index + 1, last + 1, READ_BYTES)? {
            let at = Applied { index: entry.index, term: entry.term };
            if entry.get_entry_type() == EntryType::EntryNormal {
                // Only the effect matters here; the outcome was for the proposer.
                let _ = machine.apply_entry(at, &entry.data)?;
                continue;
            }
            let (_, change) = membership::decode_change(&entry.context)
                .map_err(|e| e.context(format!("log entry {}", at.index)))?;
            let void = match &change {
                MemberChange::Put(member) => machine.is_removed(member.raft_id),
                // Skip the survivor's own removal: it may not have been committed, and no other peer is left.
                MemberChange::Remove(id) => *id == own,
                MemberChange::SetRole(..) => false,
            };
            if void {
                let _ = machine.apply(at, None)?;
            } else {
                let conf = machine.conf_state();
                machine.apply_members(at, &[change], &conf)?;
            }
        }
    }
    Ok(())
}
