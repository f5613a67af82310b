//! Authenticates Raft ids that this peer does not know as members.
//!
//! An unknown id may be legitimate, such as a leader that joined while this peer was offline. It must prove
//! that it has the membership key ([`pinfold_state::TrustChange::MembershipKey`]), which only members get,
//! through the log; the cluster secret is not enough. Until then its messages are kept from Raft, where a
//! single wrong number can end a term or stop a peer.
//!
//! A peer without a membership key accepts every sender. That applies to a joiner, which has nothing to lose
//! yet, and to clusters in which some members do not support proofs.

use super::{Driver, DriverOutput};
use crate::message::FrameBody;
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_state::{is_membership_proof, membership_key, membership_proof, Member, RaftId, RaftRole};
use std::collections::BTreeMap;

const MAX_UNKNOWN: usize = 64;

#[derive(Default)]
pub(super) struct UnknownPeers(BTreeMap<RaftId, UnknownPeer>);

struct UnknownPeer {
    /// Where to send replies.
    member: Member,
    proven: bool,
}

/// A placeholder record for an id that is not a member.
pub(super) fn unknown_member(raft_id: RaftId, peer_id: PeerId) -> Member {
    Member {
        raft_id,
        peer_id,
        name: String::new(),
        addresses: Vec::new(),
        role: RaftRole::Learner,
        version: String::new(),
        witness: false,
    }
}

impl UnknownPeers {
    pub(super) fn get(&self, id: RaftId) -> Option<&Member> {
        self.0.get(&id).map(|known| &known.member)
    }

    pub(super) fn forget(&mut self, members: &BTreeMap<RaftId, Member>) {
        self.0.retain(|id, _| !members.contains_key(id));
    }

    fn remember(&mut self, id: RaftId, peer: PeerId, proven: bool) {
        if self.0.len() >= MAX_UNKNOWN && !self.0.contains_key(&id) {
            let unproven = self.0.iter().find(|(_, known)| !known.proven).map(|(id, _)| *id);
            match unproven {
                Some(id) => drop(self.0.remove(&id)),
                None => drop(self.0.pop_first()),
            }
        }
        self.0.insert(id, UnknownPeer { member: unknown_member(id, peer), proven });
    }

    fn has_proven(&self, id: RaftId, peer: PeerId) -> bool {
        self.0.get(&id).is_some_and(|known| known.proven && known.member.peer_id == peer)
    }
}

impl Driver {
    /// Whether messages from an unknown id may reach Raft. If not, asks the sender for proof.
    pub(super) fn hears(&mut self, from: RaftId, sender: PeerId, out: &mut dyn DriverOutput) -> Result<bool> {
        if self.unknown_peers.has_proven(from, sender) {
            return Ok(true);
        }
        if membership_key(&*self.state)?.is_none() {
            self.unknown_peers.remember(from, sender, false);
            return Ok(true);
        }
        self.notice(&unknown_member(from, sender), from, &FrameBody::Prove, out);
        Ok(false)
    }

    /// Sends proof of this peer's membership, if it has the key.
    pub(super) fn prove(&self, to: RaftId, requester: PeerId, out: &mut dyn DriverOutput) -> Result<()> {
        if let Some(key) = membership_key(&*self.state)? {
            let us = (self.settings.raft_id, &self.settings.peer_id);
            let proof = FrameBody::Proof(membership_proof(&key, us, &requester));
            self.notice(&unknown_member(to, requester), to, &proof, out);
        }
        Ok(())
    }

    pub(super) fn handle_proof(&mut self, from: RaftId, sender: PeerId, proof: &[u8; 32]) -> Result<()> {
        let Some(key) = membership_key(&*self.state)? else { return Ok(()) };
        if is_membership_proof(&key, (from, &sender), &self.settings.peer_id, proof) {
            self.unknown_peers.remember(from, sender, true);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_proved_to_belong_is_not_forgotten_for_those_who_did_not() {
        let mut strangers = UnknownPeers::default();
        let member = PeerId::random();
        strangers.remember(1, member, true);
        for id in 2..1_000 {
            strangers.remember(id, PeerId::random(), false);
        }
        assert_eq!(strangers.0.len(), MAX_UNKNOWN);
        assert!(strangers.has_proven(1, member) && !strangers.has_proven(1, PeerId::random()));
        assert!(!strangers.has_proven(999, strangers.get(999).expect("the last one").peer_id));
    }
}
