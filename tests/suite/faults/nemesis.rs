//! Real peers under load while they are killed, suspended, partitioned, run out of disk space and restarted.
//! No acknowledged write is lost, nothing removed comes back, strong reads are linearizable, and all peers
//! converge.
//!
//! A printed seed determines the faults and the clients' calls, but not their timing, so it reproduces the
//! plan rather than the run. `PINFOLD_KILLS=300` sets the total number of kills. A run with too little
//! activity proves nothing, and fails.

use crate::support;

use std::collections::BTreeMap;
use std::panic::{catch_unwind, resume_unwind, AssertUnwindSafe};
use std::sync::atomic::Ordering;
use std::sync::Arc;
use std::time::{Duration, Instant};
use support::dice::Dice;
use support::history::{content_of, from_nowhere, Load, PlannedCall, Register};
use support::linear::{check, explain, Name, Verdict};
use support::nemesis::{deck, Fault, NemesisCluster, RECOVERY};
use support::wait_for;

/// Kills in all runs together, unless `$PINFOLD_KILLS` says otherwise.
const KILLS: usize = 8;
/// The minimum number of operations per fault, averaged over the run, for the run to be meaningful.
const LEAST_OPERATIONS: usize = 50;
/// The same minimum for CIDs whose final state is certain.
const LEAST_CLEAR: usize = 5;
/// States that the checker may try for one CID.
const EFFORT: usize = 2_000_000;
/// How long the IPFS side may take to agree with the pins.
const CONVERGENCE: Duration = Duration::from_secs(120);
/// The first client ID of the clients that have CIDs of their own.
const KEEPERS: u32 = 800;
/// The first client ID of the clients that make the final reads.
const LAST: u32 = 1_000;

/// The number of kills for a run that performs `1 / part` of the total.
fn kills(part: usize) -> usize {
    let all = std::env::var("PINFOLD_KILLS").ok().map(|n| n.parse().expect("PINFOLD_KILLS is a number"));
    all.unwrap_or(KILLS).div_ceil(part)
}

/// Makes a strong read of every CID on every peer, so that each history ends with these reads.
fn read_everything(load: &Load, registers: &[Arc<Register>], peers: usize) {
    std::thread::scope(|scope| {
        for peer in 0..peers {
            scope.spawn(move || {
                for register in registers {
                    wait_for("the last read of a CID", RECOVERY, || {
                        let read = load.perform(LAST + peer as u32, peer, register, PlannedCall::Read);
                        read.then_some(()).ok_or_else(|| register.cid.clone())
                    });
                }
            });
        }
    });
}

/// The pins of a peer: name by CID.
fn pins(arena: &NemesisCluster, peer: usize) -> BTreeMap<String, String> {
    let text = |v: &serde_json::Value| v.as_str().expect("text").to_owned();
    arena.lines(peer, "/allocations").iter().map(|p| (text(&p["cid"]), text(&p["name"]))).collect()
}

/// Like `pins`, plus the content of each file by name.
fn values(arena: &NemesisCluster, peer: usize) -> BTreeMap<String, String> {
    let files = arena.lines(peer, "/files")[0]["entries"].take();
    let file = |file: &serde_json::Value| Some((file["name"].as_str()?.to_owned(), content_of(file)?));
    files.as_array().expect("entries").iter().filter_map(file).chain(pins(arena, peer)).collect()
}

/// Asserts that all peers have the same pins and files, and that every value with a certain outcome is the
/// acknowledged one.
fn compare(arena: &NemesisCluster, registers: &[Arc<Register>]) -> usize {
    let first = wait_for("the same applied entry everywhere", RECOVERY, || {
        let applied = |p| arena.health(p).and_then(|h| h["applied"].as_u64());
        let all: Vec<_> = (0..arena.peers.len()).map(applied).collect();
        all.windows(2)
            .all(|w| w[0].is_some() && w[0] == w[1])
            .then(|| values(arena, 0))
            .ok_or(format!("{all:?}"))
    });
    for peer in 1..arena.peers.len() {
        assert_eq!(values(arena, peer), first, "p{} and p1 differ", peer + 1);
    }
    let mut clear = 0;
    for register in registers {
        let Some(expected) = register.outcome() else { continue };
        let expected = expected.map(|name: Name| format!("v{name}"));
        assert_eq!(
            first.get(&register.cid),
            expected.as_ref(),
            "{}: {:#?}",
            register.cid,
            register.history()
        );
        clear += 1;
    }
    clear
}

/// Waits until every peer reports all pins as pinned in IPFS, and no other status.
fn converge(arena: &NemesisCluster) {
    let wanted = pins(arena, 0).len();
    for peer in 0..arena.peers.len() {
        wait_for(&format!("everything pinned in IPFS at p{}", peer + 1), CONVERGENCE, || {
            let statuses = arena.lines(peer, "/pins?local=true");
            let status = |s: &serde_json::Value| {
                let of = s["peer_map"].as_object().and_then(|m| m.values().next());
                of.map_or("none".to_owned(), |p| p["status"].as_str().unwrap_or("odd").to_owned())
            };
            let mut count: BTreeMap<String, usize> = BTreeMap::new();
            statuses.iter().for_each(|s| *count.entry(status(s)).or_default() += 1);
            (count.len() <= 1 && count.get("pinned").copied().unwrap_or(0) == wanted)
                .then_some(())
                .ok_or_else(|| format!("{count:?} of {wanted}"))
        });
    }
}

/// Applied index and digest of each stopped peer, recomputed from its rows.
fn digests(arena: &mut NemesisCluster) -> Vec<(u64, u128)> {
    for peer in &mut arena.peers {
        let (status, _) = peer.stop();
        assert!(status.success(), "{status}\n{}", peer.log());
    }
    let digest = |folder: &std::path::Path| {
        let (_log, state) = pinfold_state::store::open(&folder.join("raft")).expect("stores");
        let machine = pinfold_state::StateMachine::open(Arc::new(state)).expect("machine");
        machine.verify().expect("the rows are what the digest says");
        (machine.applied().index, machine.digest())
    };
    arena.peers.iter().map(|p| digest(&p.folder)).collect()
}

/// Checks that every CID's history is linearizable, and returns the total number of operations.
fn linearizable(registers: &[Arc<Register>]) -> usize {
    let mut operations = 0;
    for register in registers {
        let history = register.history();
        operations += history.len();
        match check(&history, EFFORT) {
            Verdict::Linearizable => {}
            Verdict::Unknown => {
                panic!("{}: not decided with {EFFORT} states: make histories shorter", register.cid)
            }
            Verdict::Violation { placed, stuck } => {
                let story = explain(&history, &placed, &stuck);
                panic!("{} is not linearizable:\n{story}", register.cid)
            }
        }
        let odd = from_nowhere(&history, &register.local());
        assert!(odd.is_empty(), "{}: local reads of what nobody had written: {odd:?}", register.cid);
    }
    operations
}

fn milliseconds(times: &[(Duration, Fault)]) -> String {
    let mut sorted: Vec<_> = times.iter().collect();
    sorted.sort_by_key(|(took, _)| *took);
    let (Some(middle), Some(worst)) = (sorted.get(sorted.len() / 2), sorted.last()) else {
        return "never".to_owned();
    };
    format!("median {} ms, worst {} ms ({:?})", middle.0.as_millis(), worst.0.as_millis(), worst.1)
}

/// Runs one cluster through `kills` kills and all the other faults.
fn run(name: &str, peers: usize, clients: usize, kills: usize) {
    let mut dice = Dice::new(name);
    let mut arena = NemesisCluster::new(peers);
    let load = Load::new(arena.endpoints.clone());
    let faults = deck(&mut dice, &arena, kills);
    let began = Instant::now();
    // A missed deadline is retried, so it must not end the test before the history has been checked.
    let ran = catch_unwind(AssertUnwindSafe(|| {
        std::thread::scope(|scope| {
            for client in 0..clients * peers {
                let (load, dice) = (&load, dice.fork());
                scope.spawn(move || load.client(client as u32, client % peers, dice));
            }
            for peer in 0..peers {
                let load = &load;
                scope.spawn(move || load.keeper(KEEPERS + peer as u32, peer));
            }
            // Stop the clients even on a panic. Otherwise the thread scope would never end.
            let stop = StopAtEnd(&load);
            for (n, fault) in faults.iter().enumerate() {
                eprintln!("{name}: {} of {}: {fault:?}", n + 1, faults.len());
                arena.suffer(*fault, &load, &mut dice);
            }
            drop(stop);
        });
        let lasted = began.elapsed();
        let rate = load.tally.answered.load(Ordering::Relaxed) as f64 / lasted.as_secs_f64();
        let gap = load.longest_gap();
        read_everything(&load, &load.registers(), peers);
        (lasted, rate, gap)
    }));
    let registers = load.registers();
    let checking = Instant::now();
    let operations = linearizable(&registers);
    let checked = checking.elapsed();
    assert!(load.odd().is_empty(), "answers that nobody should get: {:#?}", load.odd());
    assert!(arena.done.complaints.is_empty(), "{:#?}", arena.done.complaints);
    let (lasted, rate, (gap, writes)) = ran.unwrap_or_else(|failure| resume_unwind(failure));
    let clear = compare(&arena, &registers);
    let converged = catch_unwind(AssertUnwindSafe(|| converge(&arena)));
    let digests = digests(&mut arena);
    (0..peers).for_each(|p| arena.read_log(p));
    let (done, tally) = (&arena.done, &load.tally);
    let of = |counter: &std::sync::atomic::AtomicUsize| counter.load(Ordering::Relaxed);
    eprintln!(
        "{name}: {peers} peers, {:.0} s: {} kills ({} cut requests), {} pauses, {} partitions, {} full disks ({} peers \
         ended by it), {} clean stops, {} leaders\n\
         {name}: {operations} operations on {} CIDs linearizable (checked in {:.1} s), {clear} outcomes without doubt, \
         {} local reads, {} strong reads at a leader just woken\n\
         {name}: {rate:.0} operations/s, {writes} writes acknowledged, {} unanswered, {} connections cut, {} refusals\n\
         {name}: longest time without an acknowledged write {} ms; with a majority left: {}; all peers well again: {}",
        lasted.as_secs_f64(),
        done.kills,
        done.hits,
        done.pauses,
        done.partitions,
        done.full,
        done.ended,
        done.stops,
        done.leaders.len(),
        registers.len(),
        checked.as_secs_f64(),
        of(&tally.local),
        done.woken,
        of(&tally.unanswered),
        of(&tally.cut),
        of(&tally.refused),
        gap.as_millis(),
        milliseconds(&done.felt),
        milliseconds(&done.recovered),
    );
    assert!(done.complaints.is_empty(), "{:#?}", done.complaints);
    let newest = digests.iter().map(|d| d.0).max();
    for (p, (index, digest)) in digests.iter().enumerate() {
        for (other_index, other) in &digests {
            assert!(index != other_index || digest == other, "p{} at {index}: {digests:?}", p + 1);
        }
        // Only elections follow the last write, so all digests must match.
        assert_eq!(*digest, digests[0].1, "p{} of {newest:?}: {digests:?}", p + 1);
    }
    converged.unwrap_or_else(|failure| resume_unwind(failure));
    // Fail if too little happened for the run to be meaningful.
    assert!(done.kills >= kills, "{} of {kills} kills", done.kills);
    assert!(
        done.leaders.len() > faults.len() / 5,
        "{} leaders in {} faults",
        done.leaders.len(),
        faults.len()
    );
    // These counts depend on the speed of the machine.
    testkit::assert_in_time!(
        operations >= LEAST_OPERATIONS * faults.len(),
        "{operations} operations in {} faults",
        faults.len()
    );
    testkit::assert_in_time!(done.hits * 3 >= done.kills, "{} of {} kills hit", done.hits, done.kills);
    // This is not a fraction of all CIDs: requests to a dead peer fail at once, so a slow restart produces
    // many uncertain ones.
    testkit::assert_in_time!(
        clear >= LEAST_CLEAR * faults.len(),
        "{clear} clear outcomes of {}",
        registers.len()
    );
    testkit::assert_in_time!(done.woken > 0, "nobody read at a leader just woken");
}

struct StopAtEnd<'a>(&'a Load);

impl Drop for StopAtEnd<'_> {
    fn drop(&mut self) {
        self.0.stop();
    }
}

#[test]
fn three_peers_under_every_fault_are_linearizable_and_lose_nothing() {
    run("three peers", 3, 2, kills(2));
}

#[test]
#[ignore = "slow: CPU time"]
fn five_peers_under_every_fault_are_linearizable_and_lose_nothing() {
    run("five peers", 5, 2, kills(2));
}
