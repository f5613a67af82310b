//! Changes of zones and votes for a run, so that demotions and transfers of leadership meet every other
//! fault.

use super::client::Request;
use super::cluster::peer_id;
use super::knobs::Knobs;
use super::schedule::{Event, EventKind};
use super::{Peer, Rng, Sim};
use pinfold_state::topology::{PlaceOf, Topology, TopologyChange};
use pinfold_state::{version, Command};

const CHANGES: usize = 12;
/// The percentage of runs with topology changes.
const RUNS: u64 = 15;

pub(super) fn draw(rng: &mut Rng, knobs: &Knobs) -> Vec<Event> {
    if !rng.chance(RUNS) {
        return Vec::new();
    }
    let raise = Event { at: 0, what: EventKind::Ask(1, Request::Raise(version::ZONES)) };
    let changes = (0..CHANGES).map(|_| {
        let of = PlaceOf::Board(peer_id(1 + rng.below(knobs.peers)).to_bytes());
        let zone = if rng.chance(50) { "far" } else { "" };
        let change = TopologyChange::Place { of, zone: Some(zone.into()), no_vote: Some(rng.chance(40)) };
        let request = Request::Change(Command::Topology(change));
        Event { at: rng.below(knobs.trouble), what: EventKind::Ask(1 + rng.below(knobs.peers), request) }
    });
    changes.chain([raise]).collect()
}

/// Whether a request revokes this peer's vote.
pub(super) fn demotes(request: &Request, peer: Peer) -> bool {
    let Request::Change(Command::Topology(TopologyChange::Place { of, no_vote, .. })) = request else {
        return false;
    };
    *no_vote == Some(true) && *of == PlaceOf::Board(peer_id(peer).to_bytes())
}

impl Sim {
    /// How many peers were told not to vote, according to the leader.
    pub(super) fn without_vote(&self) -> u64 {
        let topology = self.leader().and_then(|leader| Topology::read(&self.nodes.get(&leader)?.state).ok());
        topology.unwrap_or_default().places.values().filter(|place| place.no_vote).count() as u64
    }
}
