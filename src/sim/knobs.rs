//! The parameters that a seed selects: cluster size, workload and fault rates.
//!
//! This is swarm testing: each seed draws its own mix and omits whole kinds of faults, because a fault that
//! is always on can mask the bugs in whatever it interrupts. A cluster whose disks never fail reaches states
//! that one with failing disks never does.

use super::network::TICK;
use super::schedule::KINDS;
use super::Rng;

pub const MOST_PEERS: u64 = 9;

/// Times are in milliseconds, and ranges are `(min, max)`.
#[derive(Clone, Debug)]
pub struct Knobs {
    pub peers: u64,
    /// How many peers found the cluster together. A single founder adds the others.
    pub founders: u64,
    /// How many peers join later, as part of the schedule.
    pub late: u64,
    pub max_voters: usize,
    /// Whether the second peer is a witness.
    pub witness: bool,
    /// How long faults are injected.
    pub trouble: u64,
    /// The mean time between faults.
    pub woe_every: u64,
    /// The mean time between requests.
    pub request_every: u64,
    /// The number of distinct pins.
    pub names: u64,
    /// Weights of the kinds of requests, in the order of [`REQUESTS`].
    pub requests: Vec<u64>,
    pub kinds: Vec<&'static str>,
    pub latency: (u64, u64),
    /// Whether frames stay in order on each link.
    pub in_order: bool,
    /// Whether cut links swallow frames silently.
    pub silent: bool,
    /// The duration of a log append.
    pub append: (u64, u64),
    /// The duration of a snapshot installation.
    pub install: (u64, u64),
    /// The duration of a state flush.
    pub flush: (u64, u64),
    /// The duration of a snapshot transfer.
    pub transfer: (u64, u64),
    /// Entries in one message.
    pub max_append_entries: usize,
    /// Overrides the bytes of commands applied per turn.
    pub turn_bytes: Option<usize>,
    /// Whether content is flushed as promptly as all else. A run is too short for many lazy flushes.
    pub flushes_promptly: bool,
    /// Entries kept after a truncation.
    pub trailing_logs: u64,
    /// Superfluous entries that trigger a truncation.
    pub snapshot_threshold: u64,
    /// The interval between truncation checks.
    pub snapshot_interval: u64,
    /// The initial cluster version, if there are several founders.
    pub version: u16,
}

/// The kinds of requests, as [`Knobs::requests`] weighs them.
pub const REQUESTS: [&str; 10] =
    ["pin", "direct pin", "pin that ends", "pin many", "unpin", "move", "expire", "read", "refresh", "raise"];

impl Knobs {
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        // Independent of the sequence that the run itself draws from.
        let mut rng = Rng::new(!seed);
        let peers = match rng.below(10) {
            0 => 1,
            1 => 2,
            2..=4 => 3,
            5 | 6 => rng.between((4, 5)),
            _ => rng.between((5, MOST_PEERS)),
        };
        let founders = if rng.chance(40) { rng.between((1, peers.min(5))) } else { 1 };
        let late = if rng.chance(30) { rng.below(peers - founders + 1) } else { 0 };
        let slow = rng.below(4);
        let tiny = rng.chance(60);
        // Each kind is on in most seeds and off in many.
        let often = rng.between((30, 90));
        let kinds: Vec<&'static str> = KINDS.iter().copied().filter(|_| rng.chance(often)).collect();
        let requests = REQUESTS.iter().map(|_| if rng.chance(75) { rng.between((1, 10)) } else { 0 });
        let mut requests: Vec<u64> = requests.collect();
        // Always include pins and reads.
        requests[0] += 4;
        requests[7] += 3;
        Knobs {
            peers,
            founders,
            late,
            max_voters: if rng.chance(30) { rng.between((1, 5)) as usize } else { 7 },
            trouble: rng.between((4_000, 16_000)),
            woe_every: rng.between((80, 600)),
            request_every: rng.between((15, 120)),
            names: rng.between((3, 24)),
            requests,
            kinds,
            latency: [(0, 0), (0, 1), (1, 5), (5, 60)][rng.below(4) as usize],
            in_order: rng.chance(50),
            silent: rng.chance(50),
            append: [(0, 0), (1, 2), (2, 15), (5, 120)][slow as usize],
            install: [(0, 0), (1, 5), (5, 80), (20, 400)][slow as usize],
            flush: [(0, 1), (1, 5), (5, 80), (50, 900)][rng.below(4) as usize],
            transfer: [(1, 10), (20, 100), (100, 2_000)][rng.below(3) as usize],
            max_append_entries: if rng.chance(70) { rng.between((1, 8)) as usize } else { 64 },
            turn_bytes: tiny.then_some(1),
            trailing_logs: if tiny { rng.below(10) } else { rng.between((20, 2_000)) },
            snapshot_threshold: if tiny { rng.between((1, 12)) } else { rng.between((20, 500)) },
            snapshot_interval: if tiny { TICK } else { rng.between((TICK, 5_000)) },
            version: rng.between((1, u64::from(pinfold_state::version::SPOKEN))) as u16,
            witness: peers > 2 && rng.chance(40),
            flushes_promptly: rng.chance(70),
        }
    }
}
