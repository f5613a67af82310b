//! Queries on a simulated cluster.

use super::cluster::{peer_id, RunState, Sim, SimNode};
use super::network::{Peer, TICK};
use libp2p::PeerId;
use pinfold_base::error::{Error, Result};
use pinfold_raft::driver::Driver;
use pinfold_raft::RaftStatus;
use pinfold_state::store::{StateStore, Table};
use pinfold_state::{Member, Pin, RaftId, RaftRole};

impl Sim {
    /// Ticks since the beginning.
    pub fn now(&self) -> u64 {
        self.ms / TICK
    }

    /// Most entries that any message had so far.
    pub fn longest_append(&self) -> usize {
        self.longest_append
    }

    /// All peers there ever were.
    pub fn peers(&self) -> Vec<Peer> {
        self.nodes.keys().copied().collect()
    }

    pub fn number(&self, id: &PeerId) -> Option<Peer> {
        self.nodes.keys().find(|peer| peer_id(**peer) == *id).copied()
    }

    pub fn who(&self, raft_id: RaftId) -> Option<Peer> {
        self.nodes.iter().find(|(_, n)| n.raft_id == raft_id).map(|(n, _)| *n)
    }

    pub(super) fn raft_id(&self, peer: Peer) -> Option<RaftId> {
        self.nodes.get(&peer).map(|node| node.raft_id)
    }

    pub fn is_up(&self, peer: Peer) -> bool {
        self.nodes.get(&peer).is_some_and(|n| n.driver.is_some())
    }

    /// How often a peer was started or stopped, which identifies its current run.
    pub fn lives(&self, peer: Peer) -> u64 {
        self.nodes.get(&peer).map_or(0, |n| n.life)
    }

    pub fn life(&self, peer: Peer) -> RunState {
        match self.nodes.get(&peer) {
            Some(SimNode { driver: Some(_), .. }) => RunState::Up,
            Some(SimNode { failed: Some(why), .. }) => RunState::Failed(why.clone()),
            _ => RunState::Down,
        }
    }

    /// A peer's driver, while it runs.
    pub fn driver(&self, peer: Peer) -> Option<&Driver> {
        self.nodes.get(&peer)?.driver.as_ref()
    }

    /// A peer's status, while it runs.
    pub fn status(&self, peer: Peer) -> Option<RaftStatus> {
        self.driver(peer).map(Driver::status)
    }

    /// The leader of the highest term among the running peers.
    pub fn leader(&self) -> Option<Peer> {
        let leads = |(peer, node): (&Peer, &SimNode)| {
            let driver = node.driver.as_ref().filter(|d| d.leads())?;
            Some((driver.status().term, *peer))
        };
        self.nodes.iter().filter_map(leads).max().map(|(_, peer)| peer)
    }

    /// Whether a witness leads although another member votes.
    pub(super) fn is_led_by_witness(&self) -> bool {
        let Some(leader) = self.leader().filter(|peer| self.witnesses.contains(peer)) else { return false };
        let members = self.driver(leader).into_iter().flat_map(|driver| driver.members().values());
        members.filter(|m| m.role == RaftRole::Voter).any(|m| !m.witness)
    }

    /// The member record that a peer would join with.
    pub fn member(&self, peer: Peer) -> Option<Member> {
        let node = self.nodes.get(&peer)?;
        Some(Member {
            raft_id: node.raft_id,
            peer_id: node.peer_id,
            name: format!("peer{peer}"),
            addresses: Vec::new(),
            role: RaftRole::Learner,
            version: String::new(),
            witness: self.witnesses.contains(&peer),
        })
    }

    /// Names of the pins in a peer's state, sorted.
    pub fn pins(&self, peer: Peer) -> Result<Vec<String>> {
        let mut names: Vec<String> = self.pinned(peer)?.into_iter().map(|pin| pin.name).collect();
        names.sort();
        Ok(names)
    }

    pub(super) fn pinned(&self, peer: Peer) -> Result<Vec<Pin>> {
        let node =
            self.nodes.get(&peer).ok_or_else(|| Error::not_found(format!("there is no peer {peer}")))?;
        let rows = node.state.scan(Table::Pins, None, usize::MAX)?;
        rows.iter().map(|(_, record)| Pin::decode(record)).collect()
    }

    /// Whether every running member has applied the same, under one leader that all of them know.
    pub fn is_settled(&self) -> bool {
        let Some(leader) = self.leader().and_then(|l| self.driver(l)) else { return false };
        let status = leader.status();
        leader
            .members()
            .values()
            .filter_map(|m| self.number(&m.peer_id))
            .filter_map(|p| self.status(p))
            .all(|s| s.leader == status.leader && s.applied == status.committed && s.term == status.term)
    }

    /// Each peer's Raft status, or why it stopped.
    pub(super) fn describe(&self) -> String {
        let each = self.peers().into_iter().map(|p| match self.status(p) {
            Some(s) => format!(
                "{p}: id {} term {} leader {:?} committed {} applied {} log {:?}{}",
                s.raft_id,
                s.term,
                s.leader,
                s.committed,
                s.applied,
                self.driver(p).map(Driver::log_bounds).unwrap_or_default(),
                if s.removed { " removed" } else { "" }
            ),
            None => format!("{p}: {:?}", self.life(p)),
        });
        each.collect::<Vec<_>>().join("; ")
    }
}
