//! Raft ids that are no members as far as this peer knows, and which of them it hears.
//!
//! A peer that was away may be called by a leader that was added meanwhile; so an unknown id is not always a wrong one. It
//! is asked to prove that it belongs here: every member has the membership key from the log
//! ([`pinfold_state::TrustChange::MembershipKey`]), and nobody else has it, whatever secret he knows. Until then nothing
//! that it says gets to Raft, where a single number can end a term or a peer.
//!
//! Who has no membership key hears everybody: a joiner, which has nothing to lose yet, and the members of a cluster in
//! which not all can prove anything.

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
    /// Where its answers go.
    member: Member,
    proven: bool,
}

/// All that is known of an id that is no member's.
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
    /// Whether Raft may hear an id that is no member's; if not, it is asked for its proof.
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

    /// Proves to who asks that this peer is a member, where it can.
    pub(super) fn prove(&self, to: RaftId, asks: PeerId, out: &mut dyn DriverOutput) -> Result<()> {
        if let Some(key) = membership_key(&*self.state)? {
            let us = (self.settings.raft_id, &self.settings.peer_id);
            let proof = FrameBody::Proof(membership_proof(&key, us, &asks));
            self.notice(&unknown_member(to, asks), to, &proof, out);
        }
        Ok(())
    }

    pub(super) fn hear_proof(&mut self, from: RaftId, sender: PeerId, proof: &[u8; 32]) -> Result<()> {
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
