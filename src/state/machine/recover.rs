//! Turns the state of a cluster that has permanently lost its majority into a new single-member cluster.
//!
//! The new cluster has a new id and records its predecessor in a replicated row ([`recoveries`]), so that any
//! member can tell a returning old member what happened to its cluster. All other members are removed, and
//! their Raft ids are remembered so that they are never accepted again.

use super::{conf_state_row, member_key, StateMachine, CONF_STATE_KEY, FORMAT, MAX_REMOVED, REMOVED_KEY};
use crate::store::{record, StateStore, Table};
use crate::{version, Applied, Member};
use pinfold_base::error::{Kind, Result};
use raft::eraftpb::ConfState;
use serde::{Deserialize, Serialize};

/// Key of the list of [`Recovery`]s in [`Table::Meta`].
const RECOVERIES_KEY: &[u8] = b"recoveries";
/// Key of the Raft ids that each recovered cluster had removed itself.
const REMOVED_EARLIER_KEY: &[u8] = b"removed-before-recoveries";
/// How many recoveries are remembered. A board that has missed more needs manual intervention.
const MAX_RECOVERIES: usize = 16;

/// One recovery: the abandoned cluster, and how much of its log was carried over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// The cluster that lost its majority.
    pub from: u64,
    /// The last entry of its log that is in this cluster.
    pub upto: Applied,
}

/// The recoveries that this state went through, oldest first.
pub fn recoveries(store: &dyn StateStore) -> Result<Vec<Recovery>> {
    let Some(bytes) = store.get(Table::Meta, RECOVERIES_KEY)? else { return Ok(Vec::new()) };
    record::decode(FORMAT, &bytes).map_err(|f| f.into_error("the list of recoveries", Kind::Corrupt))
}

fn removed_earlier(store: &dyn StateStore) -> Result<Vec<(u64, Vec<u64>)>> {
    let Some(bytes) = store.get(Table::Meta, REMOVED_EARLIER_KEY)? else { return Ok(Vec::new()) };
    record::decode(FORMAT, &bytes).map_err(|f| f.into_error("the list of removed peers", Kind::Corrupt))
}

impl StateMachine {
    /// Whether a peer was removed from `cluster`, and not just given up when that was recovered.
    pub fn was_removed_from(&self, cluster: u64, raft_id: u64) -> Result<bool> {
        Ok(removed_earlier(&*self.store)?
            .iter()
            .any(|(from, ids)| *from == cluster && ids.contains(&raft_id)))
    }

    /// Makes `us` the only member and voter, remembers every other Raft id as removed, and writes down what
    /// this state was recovered from.
    ///
    /// # Errors
    /// A disk error; nothing was written.
    pub fn recover(&mut self, at: Applied, us: &Member, recovery: Recovery) -> Result<()> {
        let mut removed = self.removed.clone();
        let others: Vec<_> = self.members.keys().copied().filter(|id| *id != us.raft_id).collect();
        removed.retain(|id| !others.contains(id) && *id != us.raft_id);
        removed.extend(&others);
        let surplus = removed.len().saturating_sub(MAX_REMOVED);
        removed.drain(..surplus);
        let mut past = recoveries(&*self.store)?;
        past.retain(|known| known.from != recovery.from);
        past.push(recovery);
        let surplus = past.len().saturating_sub(MAX_RECOVERIES);
        past.drain(..surplus);

        let mut txn = self.begin(at)?;
        for id in others {
            txn.put(Table::Members, member_key(id), None)?;
        }
        txn.put(Table::Members, member_key(us.raft_id), Some(us.encode()))?;
        txn.put(Table::Meta, REMOVED_KEY.to_vec(), Some(record::encode(FORMAT, &removed)))?;
        txn.put(Table::Meta, RECOVERIES_KEY.to_vec(), Some(record::encode(FORMAT, &past)))?;
        let conf = ConfState { voters: vec![us.raft_id], ..ConfState::default() };
        let (table, key, value) = conf_state_row(&conf);
        debug_assert_eq!(key, CONF_STATE_KEY, "one row holds the configuration");
        txn.put(table, key, Some(value))?;
        if self.cluster_version() >= version::ENDING_MARKS && !self.removed.is_empty() {
            let mut earlier = removed_earlier(&*self.store)?;
            earlier.retain(|(from, _)| past.iter().any(|known| known.from == *from));
            earlier.push((recovery.from, self.removed.clone()));
            txn.put(Table::Meta, REMOVED_EARLIER_KEY.to_vec(), Some(record::encode(FORMAT, &earlier)))?;
        }
        crate::topology::let_vote(&mut txn, &us.peer_id)?;
        crate::formation::after_recovery(&mut txn)?;
        self.commit(txn)?;
        self.reload()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::memory::MemoryState;
    use crate::RaftRole;
    use libp2p::PeerId;
    use std::sync::Arc;

    fn member(raft_id: u64) -> Member {
        Member {
            raft_id,
            peer_id: PeerId::random(),
            name: format!("m{raft_id}"),
            addresses: Vec::new(),
            role: RaftRole::Voter,
            version: String::new(),
            witness: false,
        }
    }

    #[test]
    fn one_voter_remains_and_no_old_raft_id_ever_means_anything_again() {
        let store: Arc<dyn StateStore> = Arc::new(MemoryState::new());
        let mut machine = StateMachine::open(store.clone()).expect("machine");
        let members = [member(1), member(2), member(3)];
        let conf = ConfState { voters: vec![1, 2, 3], ..ConfState::default() };
        machine.found(Applied { index: 1, term: 1 }, &members, &conf, 1).expect("founded");
        let us = Member { raft_id: 9, ..members[0].clone() };
        let recovery = Recovery { from: 77, upto: Applied { index: 1, term: 1 } };
        machine.recover(Applied { index: 2, term: 2 }, &us, recovery).expect("recovered");
        assert_eq!(machine.members(), [us]);
        assert_eq!(machine.conf_state().voters, [9]);
        assert!([1, 2, 3].iter().all(|id| machine.is_removed(*id)) && !machine.is_removed(9));
        assert_eq!(recoveries(&*store).expect("list"), [recovery]);
        machine.verify().expect("the digest goes along");
        // A second disaster.
        let later = Recovery { from: 78, upto: Applied { index: 5, term: 4 } };
        let us = Member { raft_id: 10, ..member(10) };
        machine.recover(Applied { index: 6, term: 5 }, &us, later).expect("recovered");
        assert_eq!(recoveries(&*store).expect("list"), [recovery, later]);
        assert!(machine.is_removed(9));
    }
}
