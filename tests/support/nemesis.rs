//! Fault injection for a cluster of peers: SIGKILL, SIGSTOP, network partitions, full disks and clean stops.
//!
//! As root, each peer runs on its own board, in a network namespace behind a switch (`boards.rs`), with its
//! own small disk (`disk.rs`). Otherwise the peers are processes on loopback, and there are no network or
//! disk faults. Clients reach each peer over its board's loopback, so a partition only affects traffic
//! between peers.
//!
//! The faults of a run are a fixed list shuffled by the seed, so every run has the intended number of each.
//! Each fault is undone before the next, and every peer must then answer a strong read within [`RECOVERY`].
//! If the fault left a majority, writes must have continued before it was undone.
//!
//! SIGKILL does not clear the page cache, so unflushed writes survive it. The crash images cover power cuts.

use super::boards::{self, Boards};
use super::cluster::{is_root, Peer, SECRET};
use super::dice::Dice;
use super::disk::SmallDisk;
use super::executable::executable;
use super::history::{ApiEndpoint, Load, PlannedCall, Silence};
use super::{skip, wait_for};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How long a majority may take to accept writes again, and each peer to recover after a fault. It allows for
/// a machine that is compiling at the same time.
pub const RECOVERY: Duration = Duration::from_secs(45);
/// Size of each peer's disk, MiB.
const DISK: u32 = 96;
/// Raft settings. Short timeouts cause many elections, and make a request fail before its client gives up. A
/// short log makes returning peers need snapshots.
const CONSENSUS: [(&str, &str); 6] = [
    ("heartbeat_timeout", "\"100ms\""),
    ("election_timeout", "\"500ms\""),
    ("network_timeout", "\"3s\""),
    ("wait_for_leader_timeout", "\"3s\""),
    ("snapshot_interval", "\"1s\""),
    ("snapshot_threshold", "200"),
];
/// Log entries kept for peers that were away.
const TRAILING: u32 = 50;
/// Time limit for a peer to report who the leader is.
const ASK: Duration = Duration::from_secs(2);
/// Number of clients that read from a peer when it is resumed.
const READERS: u32 = 6;
/// The first client number for extra clients, such as those readers.
const EXTRA: u32 = 900;

/// The peers that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultTarget {
    Anyone,
    Leader,
    /// A majority.
    Most,
    All,
}

/// How the network is cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// The leader is isolated.
    Leader,
    /// A minority is isolated, with or without the leader.
    Minority,
    /// The leader's outgoing packets are dropped.
    LeaderUnheard,
    /// The leader's incoming packets are dropped.
    LeaderDeaf,
    /// Packets from one peer to one other are dropped.
    OneWire,
    /// Each peer can reach only its neighbours.
    Chain,
}

/// A fault to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// SIGKILL, then a restart after a delay.
    Kill(FaultTarget),
    /// SIGKILL, and again during the restart.
    KillTwice,
    /// SIGSTOP for longer than an election takes.
    Pause(FaultTarget),
    /// The leader is paused while another peer takes over and accepts writes. It gets reads as soon as it
    /// resumes.
    StaleRead,
    Partition(Cut),
    /// No byte is free on a peer's disk.
    FullDisk,
    /// SIGTERM, on which a leader hands over leadership.
    Stop(FaultTarget),
}

impl Fault {
    /// The number of kills that this fault involves.
    fn kills(self, peers: usize) -> usize {
        match self {
            Fault::Kill(FaultTarget::All) => peers,
            Fault::Kill(FaultTarget::Most) => peers / 2 + 1,
            Fault::Kill(_) => 1,
            Fault::KillTwice => 2,
            _ => 0,
        }
    }
}

/// The faults of one round.
const ROUND: [Fault; 16] = [
    Fault::Kill(FaultTarget::Leader),
    Fault::Kill(FaultTarget::Leader),
    Fault::Kill(FaultTarget::Anyone),
    Fault::Kill(FaultTarget::Most),
    Fault::Kill(FaultTarget::All),
    Fault::KillTwice,
    Fault::Pause(FaultTarget::Leader),
    Fault::Pause(FaultTarget::Most),
    Fault::StaleRead,
    Fault::Partition(Cut::Leader),
    Fault::Partition(Cut::Minority),
    Fault::Partition(Cut::LeaderUnheard),
    Fault::FullDisk,
    Fault::Stop(FaultTarget::Leader),
    // The last two are replaced from `IN_TURN`, so they differ from round to round.
    Fault::Partition(Cut::OneWire),
    Fault::Stop(FaultTarget::Anyone),
];
const IN_TURN: [[Fault; 2]; 3] = [
    [Fault::Partition(Cut::OneWire), Fault::Stop(FaultTarget::Anyone)],
    [Fault::Partition(Cut::LeaderDeaf), Fault::Pause(FaultTarget::Anyone)],
    [Fault::Partition(Cut::Chain), Fault::FullDisk],
];

/// The round to use when only a few kills are requested.
const SHORT_ROUND: [Fault; 4] = [
    Fault::Kill(FaultTarget::Leader),
    Fault::Kill(FaultTarget::All),
    Fault::StaleRead,
    Fault::Partition(Cut::Leader),
];

/// A shuffled list of faults with at least this many kills.
pub fn deck(dice: &mut Dice, arena: &NemesisCluster, kills: usize) -> Vec<Fault> {
    let (mut deck, mut planned, mut rounds) = (Vec::new(), 0, 0);
    let kills_in = |round: &[Fault]| round.iter().map(|f| f.kills(arena.peers.len())).sum::<usize>();
    while planned < kills {
        let mut round = match kills <= kills_in(&SHORT_ROUND) {
            true => SHORT_ROUND.to_vec(),
            false => [&ROUND[..ROUND.len() - 2], &IN_TURN[rounds % IN_TURN.len()]].concat(),
        };
        round.retain(|f| arena.has_boards() || !matches!(f, Fault::Partition(_) | Fault::FullDisk));
        planned += kills_in(&round);
        dice.shuffle(&mut round);
        deck.extend(round);
        rounds += 1;
    }
    deck
}

/// Statistics on the injected faults and their effects.
#[derive(Default)]
pub struct InjectedFault {
    pub kills: usize,
    /// Kills that interrupted a request.
    pub hits: usize,
    pub pauses: usize,
    pub partitions: usize,
    pub full: usize,
    /// Peers that exited on a full disk, which is allowed.
    pub ended: usize,
    pub stops: usize,
    pub leaders: BTreeSet<(u64, String)>,
    /// From a fault that left a majority to the next acknowledged write.
    pub felt: Vec<(Duration, Fault)>,
    /// From the end of a fault until every peer answered a strong read.
    pub recovered: Vec<(Duration, Fault)>,
    /// Strong reads answered by a former leader that had just been resumed.
    pub woken: usize,
    /// Log lines that report a panic or a bug.
    pub complaints: Vec<String>,
}

/// The peers of one run. The field order matters: peers are dropped before their disks, and disks before the
/// boards.
pub struct NemesisCluster {
    pub peers: Vec<Peer>,
    programs: Vec<PathBuf>,
    /// Where each peer's API is.
    pub endpoints: Vec<ApiEndpoint>,
    disks: Vec<SmallDisk>,
    boards: Option<Boards>,
    _folder: Option<tempfile::TempDir>,
    pub done: InjectedFault,
}

impl NemesisCluster {
    /// Whether the peers have networks and disks of their own.
    pub fn has_boards(&self) -> bool {
        self.boards.is_some()
    }

    /// Starts a cluster of `count` peers.
    pub fn new(count: usize) -> NemesisCluster {
        let boards = if is_root() { Boards::new(count) } else { None };
        let folder = boards.is_none().then(|| tempfile::tempdir().expect("a folder"));
        if boards.is_none() {
            skip("without root and `ip` there are no cut networks and no full disks, only kills and pauses");
        }
        let mut arena = NemesisCluster {
            peers: Vec::new(),
            programs: Vec::new(),
            endpoints: Vec::new(),
            disks: Vec::new(),
            boards,
            _folder: folder,
            done: InjectedFault::default(),
        };
        for n in 1..=count {
            let home = match (&arena.boards, &arena._folder) {
                (Some(boards), _) => boards.home(n),
                (None, Some(folder)) => folder.path().join(format!("p{n}")),
                (None, None) => unreachable!("one of them is there"),
            };
            let folder = home.join("p");
            arena.disks.extend(arena.boards.as_ref().and_then(|_| SmallDisk::mount(&folder, DISK)));
            std::fs::create_dir_all(&folder).expect("a folder");
            let peer = Peer::init(folder.clone(), &format!("p{n}"), SECRET);
            let program = home.join("pinfold");
            peer.edit(|config| {
                if arena.boards.is_some() {
                    let at = format!("/ip4/{}/tcp/9096", boards::address(n));
                    config["cluster"]["listen_multiaddress"] = at.into();
                }
                // Retry soon after a pin has failed on a full disk or during a brief outage.
                config["cluster"]["pin_recover_interval"] = "3s".into();
                config["cluster"]["state_sync_interval"] = "3s".into();
                let raft = &mut config["consensus"]["raft"];
                for (key, value) in CONSENSUS {
                    raft[key] = serde_json::from_str(value).expect("JSON");
                }
                raft["trailing_logs"] = TRAILING.into();
            });
            let inside = arena.boards.as_ref().map(|b| format!("ip netns exec {} ", b.namespace(n)));
            let script = format!(
                // Turn off the request log, which would drown out everything else.
                "#!/bin/sh\nexec {}{} -l info,restapilog:error \"$@\"\n",
                inside.unwrap_or_default(),
                executable().display()
            );
            super::write_script(&program, &script);
            let address = peer.rest();
            let porter = arena.boards.as_ref().map(|b| b.porter(n));
            arena.endpoints.push(ApiEndpoint { address, porter });
            arena.peers.push(peer);
            arena.programs.push(program);
        }
        arena.peers[0].start_as(&arena.programs[0], &["daemon"]);
        let bootstrap = arena.peers[0].address();
        for n in 1..count {
            arena.peers[n].start_as(&arena.programs[n], &["daemon", "--bootstrap", &bootstrap]);
        }
        for n in 0..count {
            wait_for("voters", RECOVERY, || {
                let health = arena.health(n).unwrap_or_default();
                let members = health["members"].as_array().cloned().unwrap_or_default();
                let voters = members.iter().filter(|m| m["role"] == "voter").count();
                (voters == count).then_some(()).ok_or_else(|| health.to_string())
            });
        }
        arena
    }

    /// The whole answer to a GET that must succeed, line by line.
    pub fn lines(&self, peer: usize, path: &str) -> Vec<Value> {
        let answer = self.endpoints[peer].ask("GET", path, RECOVERY).expect("an answer");
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
        answer.text().lines().map(|l| serde_json::from_str(l).expect("JSON")).collect()
    }

    /// A peer's view of the consensus, or `None` if it does not answer.
    pub fn health(&self, peer: usize) -> Option<Value> {
        let answer = self.endpoints[peer].ask("GET", "/health/consensus", ASK).ok()?;
        serde_json::from_slice(&answer.body).ok()
    }

    /// The leader of the highest term that any of these peers knows.
    fn leader_among(&self, peers: &[usize]) -> Option<(u64, usize)> {
        let known = peers.iter().filter_map(|p| {
            let health = self.health(*p)?;
            let leader = self.peers.iter().position(|p| health["leader"] == p.id().as_str())?;
            Some((health["term"].as_u64()?, leader))
        });
        known.max()
    }

    /// Waits for a leader that is one of these peers.
    fn leader(&mut self, among: &[usize]) -> usize {
        let (term, leader) = wait_for("a leader", RECOVERY, || {
            self.leader_among(among).filter(|(_, l)| among.contains(l)).ok_or_else(String::new)
        });
        self.done.leaders.insert((term, self.peers[leader].id()));
        leader
    }

    fn all(&self) -> Vec<usize> {
        (0..self.peers.len()).collect()
    }

    fn victims(&mut self, whom: FaultTarget, dice: &mut Dice) -> Vec<usize> {
        let mut all = self.all();
        match whom {
            FaultTarget::Leader => vec![self.leader(&all)],
            FaultTarget::All => all,
            FaultTarget::Anyone | FaultTarget::Most => {
                dice.shuffle(&mut all);
                all.truncate(if whom == FaultTarget::Most { self.peers.len() / 2 + 1 } else { 1 });
                all
            }
        }
    }

    fn leaves_majority(&self, victims: &[usize]) -> bool {
        self.peers.len() - victims.len() > self.peers.len() / 2
    }

    /// Waits for the acknowledgement of a write sent after `since`, and records the delay.
    fn feel(&mut self, load: &Load, since: Instant, fault: Fault) {
        let took = wait_for(&format!("a write during {fault:?}"), RECOVERY, || {
            load.next_write(since).ok_or_else(|| self.report())
        });
        self.done.felt.push((took, fault));
    }

    /// Each peer's status and last log lines, for a failure message.
    fn report(&self) -> String {
        let all = self.all();
        let of = |p: usize| {
            let log = self.peers[p].log();
            let last: Vec<&str> = log.lines().rev().take(15).collect();
            let last: Vec<&str> = last.into_iter().rev().collect();
            format!("--- p{}: {:?}\n{}\n", p + 1, self.health(p).map(|h| h.to_string()), last.join("\n"))
        };
        all.into_iter().map(of).collect()
    }

    /// Collects panics and bug reports from the log of a peer's current or last process.
    pub fn read_log(&mut self, peer: usize) {
        let log = self.peers[peer].log();
        let bad = ["panicked at", "this is a bug", "hit a bug"];
        let lines = log.lines().filter(|l| bad.iter().any(|b| l.contains(b)));
        self.done.complaints.extend(lines.map(|l| format!("p{}: {l}", peer + 1)));
    }

    fn spawn(&mut self, peer: usize) {
        self.read_log(peer);
        self.peers[peer].spawn_as(&self.programs[peer], &["daemon"]);
    }

    fn kill(&mut self, load: &Load, victims: &[usize]) {
        let before = load.tally.cut.load(Ordering::Relaxed);
        for v in victims {
            self.peers[*v].kill();
            self.done.kills += 1;
        }
        // Give the clients a moment to notice. This only affects the count of hits.
        std::thread::sleep(Duration::from_millis(20));
        self.done.hits += (load.tally.cut.load(Ordering::Relaxed) - before).min(victims.len());
    }

    /// Waits until every peer answers a strong read.
    pub fn recover(&mut self, since: Instant, fault: Fault) {
        for (n, listener) in self.endpoints.clone().iter().enumerate() {
            wait_for(&format!("a strong read at p{} after {fault:?}", n + 1), RECOVERY, || {
                match listener.ask("GET", "/id?consistency=strong", RECOVERY) {
                    Ok(answer) if answer.status == 200 => Ok(()),
                    Ok(answer) => Err(format!("{}\n{}", answer.text(), self.report())),
                    Err(Silence::Cut(why)) => Err(format!("{why}\n{}", self.report())),
                    Err(Silence::Closed) => Err(format!("nobody there\n{}", self.report())),
                }
            });
        }
        self.done.recovered.push((since.elapsed(), fault));
        let all = self.all();
        self.leader(&all);
    }

    /// Injects a fault, undoes it, and waits until all peers work again.
    pub fn suffer(&mut self, fault: Fault, load: &Load, dice: &mut Dice) {
        let began = Instant::now();
        match fault {
            Fault::Kill(whom) => {
                let victims = self.victims(whom, dice);
                let now = Instant::now();
                self.kill(load, &victims);
                if self.leaves_majority(&victims) {
                    self.feel(load, now, fault);
                }
                std::thread::sleep(dice.millis(0, 400));
                self.restart(&victims);
            }
            Fault::KillTwice => {
                let victims = self.victims(FaultTarget::Anyone, dice);
                self.kill(load, &victims);
                self.spawn(victims[0]);
                std::thread::sleep(dice.millis(0, 250));
                self.kill(load, &victims);
                self.restart(&victims);
            }
            Fault::Pause(whom) => {
                let victims = self.victims(whom, dice);
                let now = Instant::now();
                victims.iter().for_each(|v| self.peers[*v].signal("STOP"));
                self.done.pauses += victims.len();
                if self.leaves_majority(&victims) {
                    self.feel(load, now, fault);
                }
                // Pause for longer than the longest election timeout, which is twice the shortest.
                std::thread::sleep(dice.millis(1_200, 2_000).saturating_sub(now.elapsed()));
                victims.iter().for_each(|v| self.peers[*v].signal("CONT"));
            }
            Fault::StaleRead => self.stale_read(load, dice),
            Fault::Partition(cut) => self.partition(cut, load, dice),
            Fault::FullDisk => self.full_disk(load, dice),
            Fault::Stop(whom) => {
                let victims = self.victims(whom, dice);
                let (status, _) = self.peers[victims[0]].stop();
                if !status.success() {
                    self.done.complaints.push(format!("p{} ended with {status}", victims[0] + 1));
                }
                self.done.stops += 1;
                self.feel(load, Instant::now(), fault);
                self.restart(&victims);
            }
        }
        let healed = Instant::now();
        self.recover(healed, fault);
        eprintln!("  {fault:?}: {:.1} s", began.elapsed().as_secs_f64());
    }

    fn restart(&mut self, victims: &[usize]) {
        victims.iter().for_each(|v| self.spawn(*v));
        victims.iter().for_each(|v| self.peers[*v].wait_ready());
    }

    fn stale_read(&mut self, load: &Load, dice: &mut Dice) {
        let all = self.all();
        let asleep = self.leader(&all);
        self.peers[asleep].signal("STOP");
        self.done.pauses += 1;
        let now = Instant::now();
        let awake: Vec<usize> = all.into_iter().filter(|p| *p != asleep).collect();
        let leader = self.leader(&awake);
        self.feel(load, now, Fault::StaleRead);
        let register = load.register(dice);
        wait_for("a write at the new leader", RECOVERY, || {
            load.perform(EXTRA, leader, &register, PlannedCall::Pin).then_some(()).ok_or_else(String::new)
        });
        let read = |reader: u32| load.perform(EXTRA + 1 + reader, asleep, &register, PlannedCall::Read);
        let peer = &self.peers[asleep];
        let woken = std::thread::scope(|scope| {
            // Half of the readers send their request before the peer resumes, and half as it does.
            let mut readers: Vec<_> = (0..READERS).map(|r| scope.spawn(move || read(r))).collect();
            std::thread::sleep(Duration::from_millis(50));
            peer.signal("CONT");
            readers.extend((READERS..2 * READERS).map(|r| scope.spawn(move || read(r))));
            readers.into_iter().map(|r| usize::from(r.join().expect("a reader"))).sum::<usize>()
        });
        self.done.woken += woken;
    }

    fn partition(&mut self, cut: Cut, load: &Load, dice: &mut Dice) {
        let all = self.all();
        let leader = self.leader(&all);
        let mut others: Vec<usize> = all.iter().copied().filter(|p| *p != leader).collect();
        dice.shuffle(&mut others);
        let both = |left: &[usize], right: &[usize]| -> Vec<(usize, usize)> {
            left.iter().flat_map(|l| right.iter().flat_map(move |r| [(*l, *r), (*r, *l)])).collect()
        };
        let silent: Vec<(usize, usize)> = match cut {
            Cut::Leader => both(&[leader], &others),
            Cut::Minority => {
                // The leader is in the minority half of the time.
                let mut order = others.clone();
                order.insert(if dice.one_in(2) { 0 } else { order.len() }, leader);
                let (few, most) = order.split_at((self.peers.len() - 1) / 2);
                both(few, most)
            }
            Cut::LeaderUnheard => others.iter().map(|o| (leader, *o)).collect(),
            Cut::LeaderDeaf => others.iter().map(|o| (*o, leader)).collect(),
            Cut::OneWire => {
                let (from, to) = if dice.one_in(2) { (leader, others[0]) } else { (others[0], others[1]) };
                vec![(from, to)]
            }
            Cut::Chain => {
                let mut order = all.clone();
                dice.shuffle(&mut order);
                let far = |i: usize, j: usize| i.abs_diff(j) > 1;
                let pairs = all.iter().flat_map(|i| all.iter().map(move |j| (*i, *j)));
                pairs.filter(|(i, j)| far(*i, *j)).map(|(i, j)| (order[i], order[j])).collect()
            }
        };
        let boards = self.boards.as_ref().expect("partitions are planned for boards only");
        let now = Instant::now();
        silent.iter().for_each(|(from, to)| boards.silence(from + 1, to + 1));
        self.done.partitions += 1;
        self.feel(load, now, Fault::Partition(cut));
        std::thread::sleep(dice.millis(1_000, 2_500).saturating_sub(now.elapsed()));
        let boards = self.boards.as_ref().expect("it was there");
        silent.iter().for_each(|(from, to)| boards.hear(from + 1, to + 1));
    }

    fn full_disk(&mut self, load: &Load, dice: &mut Dice) {
        let whom = *dice.pick(&[FaultTarget::Leader, FaultTarget::Anyone]);
        let victim = self.victims(whom, dice)[0];
        self.disks[victim].fill_to(0);
        self.done.full += 1;
        self.feel(load, Instant::now(), Fault::FullDisk);
        std::thread::sleep(dice.millis(500, 1_500));
        self.disks[victim].make_room();
        // The peer either recovers by itself or exits with the reason.
        let listener = self.endpoints[victim].clone();
        let running = wait_for("a peer after its full disk", RECOVERY, || {
            let works = listener.ask("GET", "/id?consistency=strong", ASK);
            match (self.peers[victim].is_running(), works) {
                (false, _) => Ok(false),
                (true, Ok(answer)) if answer.status == 200 => Ok(true),
                _ => Err(self.peers[victim].log()),
            }
        });
        if !running {
            self.done.ended += 1;
            let log = self.peers[victim].log();
            if !["disk", "No space left"].iter().any(|words| log.contains(words)) {
                self.done.complaints.push(format!("p{} ended without naming the disk:\n{log}", victim + 1));
            }
            self.peers[victim].kill();
            self.restart(&[victim]);
        }
    }
}
