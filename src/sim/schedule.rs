//! The timed requests and faults of a run, as data.
//!
//! A run is defined by its seed and its schedule. The schedule derives from the seed, but any subset of it is
//! valid too, which is how failures are shrunk. Each event must therefore make sense on its own: it names a
//! peer by number or by current role, and is a no-op if it does not apply.

use super::client::{PinSpec, Request};
use super::knobs::{Knobs, REQUESTS};
use super::network::{NetworkFaults, Peer, TICK};
use super::Rng;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventTarget {
    Peer(Peer),
    Leader,
}

#[derive(Clone, Debug, PartialEq)]
pub enum EventKind {
    /// A client sends a request to this peer.
    Ask(Peer, Request),
    /// Sets the network's fault rates.
    Faults(NetworkFaults),
    Crash(EventTarget),
    /// The power fails during the disk work of the peer's next turn.
    CrashMid(EventTarget),
    /// It starts again, if it is down.
    Restart(Peer),
    /// All that are down start again.
    RestartAll,
    /// Pauses the peer for this many milliseconds.
    Pause(EventTarget, u64),
    /// A link breaks, in this direction only.
    CutOneWay(Peer, Peer),
    Cut(Peer, Peer),
    /// Partitions the peers whose bit is set from the others.
    Split(u64),
    /// Cuts all of the peer's links.
    Isolate(EventTarget),
    /// Cuts the peer's outgoing links.
    Mute(EventTarget),
    /// All links are repaired.
    Heal,
    /// Slows the peer's disk by this factor.
    SlowDisk(Peer, u64),
    /// Restores the disk's normal speed.
    QuickDisk(Peer),
    /// The next write fails. With `true`, the data is written despite the error.
    BreakDisk(EventTarget, bool),
    /// The disk is nearly full and refuses new content. With `true`, it refuses all writes.
    FillDisk(Peer, bool),
    /// There is room on its disk again.
    Room(Peer),
    /// Its disk is lost; it comes back with an empty one.
    Wipe(Peer),
    /// The second peer is asked to remove the first.
    Remove(Peer, Peer),
    /// The peer joins with empty disks, if it was removed or never was a member.
    Join(Peer),
    /// The leader is asked to hand over leadership.
    HandOver(EventTarget),
    /// Sets the peer's tick length in milliseconds.
    Skew(Peer, u64),
    /// Sets the peer's clock offset in seconds.
    Clock(Peer, i64),
    /// The leader removes the pins that have expired by its clock.
    Sweep,
}

/// The kinds of faults and changes, as reports count them.
pub const KINDS: [&str; 24] = [
    "bad network",
    "crash",
    "crash in a turn",
    "restart",
    "pause",
    "cut one way",
    "cut",
    "split",
    "isolate",
    "mute",
    "heal",
    "slow disk",
    "broken disk",
    "disk error that wrote",
    "full disk, refused",
    "full disk, stopped",
    "wipe",
    "removal",
    "join",
    "leadership handed over",
    "skewed ticks",
    "clock jump",
    "clock at 1970",
    "sweep",
];

/// One event: when, in milliseconds since the cluster was formed, and what.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    pub at: u64,
    pub what: EventKind,
}

/// The start time of a correct clock, in seconds.
pub const EPOCH: i64 = 1_000_000;

/// Picks the target of a fault, with a bias towards the leader, where it has the most impact.
fn pick_target(rng: &mut Rng, peers: u64) -> EventTarget {
    if rng.chance(35) {
        EventTarget::Leader
    } else {
        EventTarget::Peer(1 + rng.below(peers))
    }
}

/// All events of a seed, in order.
#[must_use]
pub fn draw(seed: u64, knobs: &Knobs) -> Vec<Event> {
    let mut rng = Rng::new(seed.rotate_left(17) ^ 0x5c4e_d01e);
    let mut events = Vec::new();
    let mut at = 0;
    loop {
        at += rng.below(2 * knobs.request_every + 1);
        if at >= knobs.trouble {
            break;
        }
        events.push(Event { at, what: request(&mut rng, knobs) });
    }
    // Set the membership key at a random time, as a leader would. This fails if the cluster version is too
    // low.
    let known = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) % knobs.trouble;
    events.extend(
        (1..=knobs.peers).map(|peer| Event { at: known, what: EventKind::Ask(peer, Request::MembershipKey) }),
    );
    at = 0;
    loop {
        at += rng.below(2 * knobs.woe_every + 1);
        if at >= knobs.trouble {
            break;
        }
        if let Some(kind) = rng.pick(&knobs.kinds) {
            events.push(Event { at, what: draw_fault(kind, &mut rng, knobs.peers) });
        }
        // Repair faults now and then, or the cluster would soon stop making progress.
        if rng.chance(40) {
            let peer = 1 + rng.below(knobs.peers);
            let mend =
                [EventKind::RestartAll, EventKind::Heal, EventKind::Join(peer), EventKind::Restart(peer)];
            let after = at + rng.below(1_500);
            let n = rng.below(mend.len() as u64) as usize;
            events.extend(mend.into_iter().nth(n).map(|what| Event { at: after, what }));
        }
    }
    events.extend(super::files::draw(&mut rng, knobs));
    events.extend(super::zones::draw(&mut rng, knobs));
    events.sort_by_key(|event| event.at);
    events
}

fn request(rng: &mut Rng, knobs: &Knobs) -> EventKind {
    let at = 1 + rng.below(knobs.peers);
    let total = knobs.requests.iter().sum();
    let mut drawn = rng.below(total);
    let mut kind = 0;
    while let Some(weight) = knobs.requests.get(kind).filter(|w| drawn >= **w) {
        drawn -= weight;
        kind += 1;
    }
    let name = |rng: &mut Rng| format!("pin{}", rng.below(knobs.names));
    let ends = |rng: &mut Rng| EPOCH + 3 * rng.between((1, 6)) as i64;
    let spec = |rng: &mut Rng, direct, expires| PinSpec {
        name: name(rng),
        direct,
        holder: 1 + rng.below(3),
        expires,
    };
    let request = match REQUESTS[kind] {
        "direct pin" => Request::Pin(spec(rng, true, 0)),
        "pin that ends" => {
            let expires = ends(rng);
            Request::Pin(spec(rng, false, expires))
        }
        "pin many" => {
            let many = rng.between((1, 12));
            // Sometimes include a pin that may be refused, which must fail the whole batch.
            let mixed = rng.chance(50);
            let some = |rng: &mut Rng| {
                let direct = mixed && rng.chance(20);
                spec(rng, direct, 0)
            };
            Request::PinMany((0..many).map(|_| some(rng)).collect())
        }
        "unpin" => Request::Unpin(name(rng)),
        "move" => Request::Move(name(rng), 1 + rng.below(3), 1 + rng.below(3)),
        "expire" => Request::Expire(name(rng), ends(rng)),
        "read" => Request::Read(name(rng)),
        "refresh" => Request::Refresh(1 + rng.below(knobs.peers), format!("name{}", rng.below(4))),
        "raise" => Request::Raise(rng.between((1, u64::from(pinfold_state::version::SPOKEN))) as u16),
        _ => Request::Pin(spec(rng, false, 0)),
    };
    EventKind::Ask(at, request)
}

fn draw_fault(kind: &str, rng: &mut Rng, peers: u64) -> EventKind {
    let peer = 1 + rng.below(peers);
    let other = 1 + rng.below(peers);
    match kind {
        "bad network" => EventKind::Faults(if rng.chance(30) {
            NetworkFaults::default()
        } else {
            NetworkFaults {
                drop: rng.below(30),
                duplicate: rng.below(20),
                delay: rng.below(8),
                break_snapshot: rng.below(50),
            }
        }),
        "crash" => EventKind::Crash(pick_target(rng, peers)),
        "crash in a turn" => EventKind::CrashMid(pick_target(rng, peers)),
        "restart" => EventKind::RestartAll,
        "pause" => EventKind::Pause(pick_target(rng, peers), TICK * rng.between((1, 120))),
        "cut one way" => EventKind::CutOneWay(peer, other),
        "cut" => EventKind::Cut(peer, other),
        "split" => EventKind::Split(rng.below(1 << peers)),
        "isolate" => EventKind::Isolate(pick_target(rng, peers)),
        "mute" => EventKind::Mute(pick_target(rng, peers)),
        "heal" => EventKind::Heal,
        "slow disk" => match rng.below(3) {
            0 => EventKind::QuickDisk(peer),
            _ => EventKind::SlowDisk(peer, rng.between((2, 40))),
        },
        "broken disk" => EventKind::BreakDisk(pick_target(rng, peers), false),
        "disk error that wrote" => EventKind::BreakDisk(pick_target(rng, peers), true),
        "full disk, refused" => match rng.below(3) {
            0 => EventKind::Room(peer),
            _ => EventKind::FillDisk(peer, false),
        },
        "full disk, stopped" => EventKind::FillDisk(peer, true),
        "wipe" => EventKind::Wipe(peer),
        "removal" => EventKind::Remove(peer, other),
        "join" => EventKind::Join(peer),
        "leadership handed over" => EventKind::HandOver(pick_target(rng, peers)),
        "skewed ticks" => EventKind::Skew(peer, rng.between((TICK / 2, 3 * TICK))),
        "clock jump" => EventKind::Clock(peer, rng.below(7_200) as i64 - 3_600),
        "clock at 1970" => EventKind::Clock(peer, -EPOCH),
        _ => EventKind::Sweep,
    }
}

impl fmt::Display for EventTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EventTarget::Peer(peer) => write!(f, "peer {peer}"),
            EventTarget::Leader => write!(f, "the leader"),
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>3}.{:03} s  ", self.at / 1_000, self.at % 1_000)?;
        match &self.what {
            EventKind::Ask(peer, request) => write!(f, "peer {peer} is asked: {request:?}"),
            EventKind::Faults(faults) => write!(
                f,
                "the network loses {} %, doubles {} %, delays up to {} ticks, breaks {} % of snapshots",
                faults.drop, faults.duplicate, faults.delay, faults.break_snapshot
            ),
            EventKind::Crash(whom) => write!(f, "{whom} crashes"),
            EventKind::CrashMid(whom) => write!(f, "{whom} crashes in the middle of its next turn"),
            EventKind::Restart(peer) => write!(f, "peer {peer} starts again"),
            EventKind::RestartAll => write!(f, "all that are down start again"),
            EventKind::Pause(whom, ms) => write!(f, "{whom} stands still for {ms} ms"),
            EventKind::CutOneWay(from, to) => write!(f, "peer {to} does not hear peer {from} any more"),
            EventKind::Cut(a, b) => write!(f, "the link between peers {a} and {b} breaks"),
            EventKind::Split(mask) => {
                let side: Vec<String> =
                    (1..=64).filter(|p| mask & 1 << (p - 1) != 0).map(|p| p.to_string()).collect();
                write!(f, "peers {} are cut off from the others", side.join(" "))
            }
            EventKind::Isolate(whom) => write!(f, "{whom} is cut off"),
            EventKind::Mute(whom) => write!(f, "nobody hears {whom} any more"),
            EventKind::Heal => write!(f, "all links are repaired"),
            EventKind::SlowDisk(peer, times) => {
                write!(f, "the disk of peer {peer} becomes {times} times as slow")
            }
            EventKind::QuickDisk(peer) => write!(f, "the disk of peer {peer} is as quick as it was"),
            EventKind::BreakDisk(whom, false) => write!(f, "the next write of {whom} fails"),
            EventKind::BreakDisk(whom, true) => {
                write!(f, "the next write of {whom} is done and reported as failed")
            }
            EventKind::FillDisk(peer, false) => write!(f, "the disk of peer {peer} is nearly full"),
            EventKind::FillDisk(peer, true) => write!(f, "the disk of peer {peer} is full"),
            EventKind::Room(peer) => write!(f, "there is room on the disk of peer {peer} again"),
            EventKind::Wipe(peer) => write!(f, "peer {peer} loses its disk and comes back with an empty one"),
            EventKind::Remove(peer, at) => write!(f, "peer {at} is asked to remove peer {peer}"),
            EventKind::Join(peer) => write!(f, "peer {peer} begins anew, if it is no member"),
            EventKind::HandOver(whom) => write!(f, "{whom} is asked to hand its office over"),
            EventKind::Skew(peer, ms) => write!(f, "the ticks of peer {peer} take {ms} ms"),
            EventKind::Clock(peer, secs) => write!(f, "the clock of peer {peer} is {secs} s ahead"),
            EventKind::Sweep => write!(f, "the leader removes what has ended by its clock"),
        }
    }
}
