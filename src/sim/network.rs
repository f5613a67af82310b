//! The simulated network and the event queue: frames, requests, transfers, turns and flushes in flight.
//!
//! Events due in the same millisecond run in the order in which they were scheduled (ticks first, by peer),
//! so runs are deterministic. Each link has its own random sequence and does not affect the others, which
//! lets a failing run be shrunk without turning into a different one.

use super::client::{ReplyInFlight, Request, RequestTicket};
use super::disk::Effect;
use super::Rng;
use pinfold_raft::snapshot::{SnapshotChunk, SnapshotRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A peer's number in the simulation, from 1.
pub type Peer = u64;

/// Milliseconds of a driver's tick with the simulator's settings.
pub(super) const TICK: u64 = 25;
/// The first sequence number for events. Lower ones order the ticks, by peer.
const FIRST_ORDER: u64 = 1 << 16;

/// How badly the network behaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetworkFaults {
    /// Percent of frames that are lost.
    pub drop: u64,
    /// Percent of frames that arrive twice.
    pub duplicate: u64,
    /// The maximum extra delay in ticks. It is drawn per frame, so frames can overtake each other.
    pub delay: u64,
    /// Percent of snapshot transfers that break in the middle.
    pub break_snapshot: u64,
}

/// The network's behaviour without faults.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LinkProfile {
    /// Minimum and maximum latency, in milliseconds.
    pub(super) latency: (u64, u64),
    /// Whether frames from one peer to another always arrive in the order in which they were sent.
    pub(super) in_order: bool,
    /// Whether a cut link drops frames silently. Otherwise the sender is told that the peer is unreachable.
    pub(super) silent: bool,
}

pub(super) enum InFlight {
    Tick {
        peer: Peer,
        life: u64,
    },
    Frame {
        from: Peer,
        to: Peer,
        raft_id: u64,
        bytes: Vec<u8>,
    },
    /// An effect of a turn that was delayed by the disk.
    Leave {
        peer: Peer,
        life: u64,
        effect: Effect,
    },
    /// The oldest pending disk operation completes.
    Settled {
        peer: Peer,
        life: u64,
    },
    /// A turn is over.
    Free {
        peer: Peer,
        life: u64,
    },
    /// A paused peer resumes.
    Resume {
        peer: Peer,
        life: u64,
    },
    Crash {
        peer: Peer,
        life: u64,
    },
    /// A new commit index has waited long enough for entries to carry it.
    CommitNotice {
        peer: Peer,
        life: u64,
    },
    /// A flush of the state is done.
    Flushed {
        peer: Peer,
        life: u64,
    },
    /// A snapshot's stream opens.
    Opens {
        from: Peer,
        to: Peer,
        life: u64,
        request: SnapshotRequest,
    },
    /// A snapshot's stream ends.
    Ends {
        from: Peer,
        from_life: u64,
        to: Peer,
        life: u64,
        request: SnapshotRequest,
        chunks: Vec<SnapshotChunk>,
        breaks: bool,
    },
    /// A request arrives at the leader.
    Ask {
        ticket: RequestTicket,
        attempt: u64,
        from: Peer,
        to: Peer,
        request: Rc<Request>,
    },
    /// An answer arrives at the peer that was asked.
    Told {
        from: Peer,
        told: ReplyInFlight,
    },
    Again {
        ticket: RequestTicket,
        attempt: u64,
    },
}

pub(super) struct Network {
    pub(super) faults: NetworkFaults,
    pub(super) profile: LinkProfile,
    seed: u64,
    cuts: BTreeSet<(Peer, Peer)>,
    links: BTreeMap<(Peer, Peer), Link>,
    flights: BTreeMap<(u64, u64), InFlight>,
    sent: u64,
    pub(super) lost: u64,
    pub(super) doubled: u64,
    pub(super) late: u64,
}

struct Link {
    rng: Rng,
    last: u64,
}

impl Network {
    pub(super) fn new(seed: u64) -> Self {
        Network {
            faults: NetworkFaults::default(),
            profile: LinkProfile::default(),
            seed,
            cuts: BTreeSet::new(),
            links: BTreeMap::new(),
            flights: BTreeMap::new(),
            sent: FIRST_ORDER,
            lost: 0,
            doubled: 0,
            late: 0,
        }
    }

    /// Cuts one direction.
    pub(super) fn cut(&mut self, from: Peer, to: Peer) {
        if from != to {
            self.cuts.insert((from, to));
        }
    }

    pub(super) fn heal(&mut self) {
        self.cuts.clear();
    }

    pub(super) fn is_open(&self, from: Peer, to: Peer) -> bool {
        from == to || !self.cuts.contains(&(from, to))
    }

    fn link(&mut self, from: Peer, to: Peer) -> &mut Link {
        let seed = self.seed ^ (from << 32 | to);
        self.links.entry((from, to)).or_insert_with(|| Link { rng: Rng::new(seed), last: 0 })
    }

    /// Draws the latency of one message; `None` if it is lost.
    pub(super) fn takes(&mut self, from: Peer, to: Peer) -> Option<u64> {
        let (faults, profile) = (self.faults, self.profile);
        let rng = &mut self.link(from, to).rng;
        if faults.drop > 0 && rng.chance(faults.drop) {
            self.lost += 1;
            return None;
        }
        let mut takes = rng.between(profile.latency);
        if faults.delay > 0 {
            let more = rng.below(faults.delay * TICK + 1);
            takes += more;
            self.late += u64::from(more > 0);
        }
        Some(takes)
    }

    /// Sends a frame as the faults allow.
    pub(super) fn send(&mut self, now: u64, from: Peer, to: Peer, raft_id: u64, bytes: Vec<u8>) {
        let (duplicate, in_order) = (self.faults.duplicate, self.profile.in_order);
        let again = duplicate > 0 && self.link(from, to).rng.chance(duplicate);
        let copies = if again { vec![bytes.clone(), bytes] } else { vec![bytes] };
        self.doubled += u64::from(again);
        for bytes in copies {
            let Some(takes) = self.takes(from, to) else { continue };
            let link = self.link(from, to);
            let due = if in_order { link.last.max(now + takes) } else { now + takes };
            link.last = due;
            self.launch(due, InFlight::Frame { from, to, raft_id, bytes });
        }
    }

    /// Schedules an event.
    pub(super) fn launch(&mut self, due: u64, flight: InFlight) {
        let order = if let InFlight::Tick { peer, .. } = flight {
            peer
        } else {
            self.sent += 1;
            self.sent
        };
        self.flights.insert((due, order), flight);
    }

    /// Takes the next event that is due by `until`, with its time.
    pub(super) fn arrive(&mut self, until: u64) -> Option<(u64, InFlight)> {
        let first = self.flights.first_entry()?;
        let due = first.key().0;
        (due <= until).then(|| (due, first.remove()))
    }
}
