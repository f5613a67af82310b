//! The sweep runs a workload repeatedly, and makes a different one of its disk changes fail each time.
//!
//! On any failure, the code must return an error message and must not panic or report corruption, because
//! nothing is corrupt. Acknowledged writes must survive a restart, and reads in the meantime must never be
//! wrong. The failures are a single I/O error, permanent I/O errors, a permanently full disk, and a partial
//! write followed by a full disk.

use super::disk::Random;
use super::search::Contract;
use super::trace::{Child, Recording};
use super::{node, store};
use pinfold_base::runtime::block_on;
use pinfold_base::{Error, Kind};
use std::panic::{catch_unwind, AssertUnwindSafe};
use std::path::Path;
use std::sync::Mutex;

/// The kinds of failure: name, errno and mode (see `recorder.c`).
const WAYS: [(&str, u32, u32); 4] = [
    ("EIO once", 5, 0),
    ("EIO for good", 5, 1),
    ("ENOSPC for good", 28, 1),
    ("half a write, then ENOSPC", 28, 2),
];
/// Steps of the workload of the stores: about two hundred changes of the disk.
const STORE_STEPS: usize = 40;
/// Steps of the workload of the node.
const NODE_STEPS: usize = 24;

/// Statistics of a sweep.
#[derive(Clone, Copy, Debug, Default)]
pub struct Swept {
    /// Runs in which something failed.
    pub runs: u64,
    /// Total number of disk changes that failed.
    pub failed: u64,
    /// Runs in which the workload got an error, and not just a warning in the log.
    pub errors: u64,
}

/// Runs `once` with each kind of failure at every `stride`th disk change, starting at `first`.
fn sweep(
    child: &Child,
    first: u64,
    stride: u64,
    mut once: impl FnMut(&Path) -> Result<Option<Error>, String>,
) -> Swept {
    let mut swept = Swept::default();
    for (way, errno, mode) in WAYS {
        let mut n = first;
        loop {
            let folder = child.root.join("run");
            std::fs::create_dir_all(&folder).expect("a folder");
            child.order(&format!("!fail {n} {errno} {mode}"));
            let outcome = catch_unwind(AssertUnwindSafe(|| once(&folder)));
            let failed = child.order("!ok") as u64 / 1_000_000;
            let message = match outcome {
                Ok(Ok(message)) => message,
                Ok(Err(why)) => panic!("{way} at change {n}: {why}"),
                Err(_) => panic!("{way} at change {n}: a panic"),
            };
            std::fs::remove_dir_all(&folder).expect("the folder goes");
            if failed == 0 {
                break;
            }
            swept.runs += 1;
            swept.failed += failed;
            if let Some(error) = message {
                swept.errors += 1;
                let plain =
                    error.message().len() > 20 && !matches!(error.kind(), Kind::Internal | Kind::Corrupt);
                assert!(plain, "{way} at change {n}: no sentence for a person: {error:?}");
            }
            n += stride;
        }
    }
    swept
}

fn task(child: &Child) -> (u64, u64, u64) {
    let numbers: Vec<u64> = child.work.split(' ').map(|n| n.parse().expect("a number")).collect();
    (numbers[0], numbers[1], numbers[2])
}

/// Lets the disk work again, and checks what a run left behind.
fn after<C: Contract>(child: &Child, contract: &C, folder: &Path, known: &C::Known) -> Result<(), String> {
    child.order("!ok-keep");
    contract.check(folder, known, Random::new(1)).map(drop)
}

/// The child that sweeps log and state. Its task is the seed, the first failure and the stride.
pub fn child_store() {
    let Some(child) = Child::here() else { return };
    let (seed, first, stride) = task(&child);
    let swept = sweep(&child, first, stride, |folder| {
        let marks = Mutex::new(Vec::new());
        let say = |text: String| marks.lock().expect("marks").push(text);
        let mut live = None;
        let mut raft_id = 1;
        let done = store::Live::found(folder, seed | 1, &say).and_then(|found| {
            raft_id = found.raft_id();
            live = Some(found);
            store::Live::work(&mut live, folder, &store::Plan::of(seed, raft_id, STORE_STEPS), &say)
        });
        if let Some(live) = &live {
            live.reads_well()?;
        }
        drop(live);
        let marks = marks.into_inner().expect("marks");
        let opened = marks.iter().find_map(|m| m.strip_prefix("opened ")?.parse().ok());
        let contract = store::Stores::new(store::Plan::of(seed, opened.unwrap_or(raft_id), STORE_STEPS));
        let mut known = store::Known::default();
        marks.iter().for_each(|mark| contract.note(&mut known, mark));
        after(&child, &contract, folder, &known).map_err(|why| format!("{done:?}, then {why}"))?;
        Ok(done.err())
    });
    println!("swept {} {} {}", swept.runs, swept.failed, swept.errors);
}

/// The child that sweeps the node.
pub fn child_node() {
    let Some(child) = Child::here() else { return };
    let (seed, first, stride) = task(&child);
    let contract = node::Kept::new(node::Plan::of(seed, NODE_STEPS));
    let plan = node::Plan::of(seed, NODE_STEPS);
    let swept = sweep(&child, first, stride, |folder| {
        let known = Mutex::new(node::Known::default());
        let say = |text: String| contract.note(&mut known.lock().expect("known"), &text);
        let done = block_on(node::work(folder, &plan, &say, None));
        let known = known.into_inner().expect("known");
        after(&child, &contract, folder, &known).map_err(|why| format!("{done:?}, then {why}"))?;
        Ok(done.err())
    });
    println!("swept {} {} {}", swept.runs, swept.failed, swept.errors);
}

/// Sweeps every `stride`th disk change with the child `name`, split over two processes.
///
/// # Errors
/// Returns the output of the child that found a problem.
pub fn run(name: &str, seed: u64, stride: u64) -> Result<Swept, String> {
    let half = |first: u64| {
        let folder = super::search::fast_folder();
        Recording::silent(folder.path()).run(name, &format!("{seed} {first} {}", 2 * stride))
    };
    let outputs = std::thread::scope(|scope| {
        let other = scope.spawn(|| half(1 + stride));
        [half(1), other.join().expect("no panic here")]
    });
    let mut swept = Swept::default();
    for output in outputs {
        let output = output?;
        let line =
            output.lines().find_map(|l| l.split("swept ").nth(1)).ok_or(format!("no figures: {output}"))?;
        let numbers: Vec<u64> = line.split(' ').filter_map(|n| n.parse().ok()).collect();
        swept.runs += numbers[0];
        swept.failed += numbers[1];
        swept.errors += numbers[2];
    }
    Ok(swept)
}
