//! `pinfold selftest`: runs a cluster of three on this machine, damages it, and reports what it has measured.
//!
//! | module | contents |
//! |---|---|
//! | [`machine`] | what the board and its disk are, and how fast they hash and flush |
//! | [`peers`] | the three processes and their folders |
//! | [`steps`] | what is done to the cluster |
//! | [`report`] | the output |
//!
//! It must never touch another cluster, listen beyond loopback, or leave a process or a file behind.

mod machine;
mod peers;
mod report;
mod steps;

use super::commands;
use crate::daemon::signals::StopSignals;
use peers::{Peers, Processes};
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_base::humanize::bytes;
use pinfold_base::runtime;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::Encoding;
use pinfold_ipfs::removable::mounts;
use report::Report;
use std::path::Path;
use std::sync::Arc;
use steps::{Trial, Workload};

/// Beyond the content: what the block stores keep free on a disk, and the peers' databases.
const SPARE_SPACE: u64 = 640 << 20;

/// # Errors
/// [`Failure::Found`] if a step fails, which the report describes.
pub(super) fn run(args: &commands::Selftest, encoding: Encoding) -> Outcome {
    let parent = Path::new(args.folder.as_deref().unwrap_or("."));
    let workload = if args.quick { Workload::QUICK } else { Workload::FULL };
    let processes = Arc::new(Processes::default());
    interrupt_on_signal(processes.clone())?;
    let folder = temporary_folder(parent, workload.bytes() * peers::COUNT as u64 + SPARE_SPACE)?;
    let path = folder.path().to_owned();

    let mut report = Report::new(encoding);
    let passed = run_steps(Peers::new(&path, processes.clone()), workload, &mut report);
    processes.kill_all();
    folder.close().context(format!("removing {}", path.display()))?;
    if processes.is_interrupted() {
        return Err(
            Error::new(Kind::Cancelled, "the self-test was interrupted, and its folder is removed").into()
        );
    }
    let passed = passed?;
    report.finish()?;
    passed.then_some(()).ok_or(Failure::Found)
}

/// Whether all steps have passed. It stops at the first that fails, since each builds on those before.
fn run_steps(peers: Peers, workload: Workload, report: &mut Report) -> Outcome<bool> {
    report.machine(machine::examine(peers.folder(), workload.hashing_time)?)?;
    let mut trial = Trial::new(peers, workload)?;
    for (name, step) in steps::ALL {
        match step(&mut trial) {
            _ if trial.peers.is_interrupted() => return Ok(false),
            Ok(result) => report.passed(name, result)?,
            Err(error) => {
                report.failed(
                    name,
                    trial.peers.without_folder(error.message()),
                    trial.peers.last_log_lines(),
                )?;
                return Ok(false);
            }
        }
    }
    report.measurements(trial.measurements())?;
    Ok(true)
}

fn temporary_folder(parent: &Path, needed: u64) -> Result<tempfile::TempDir> {
    let refuse = |kind, why: String| {
        Error::new(kind, format!("cannot test in {}: {why}; name another folder", parent.display()))
    };
    let unusable = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::NotFound => refuse(Kind::NotFound, "it does not exist".into()),
        _ => refuse(Error::from_io("", &error).kind(), error.to_string()),
    };
    let real = parent.canonicalize().map_err(unusable)?;
    if real.to_str().is_none() {
        return Err(refuse(Kind::Invalid, "its path is not UTF-8 text".into()));
    }
    if let Some(kind) = mounts::remote(&real) {
        return Err(refuse(Kind::Invalid, format!("a peer cannot keep its data on {kind}")));
    }
    let free = machine::free_space(&real).map_err(unusable)?;
    if free < needed {
        let why = format!("the test needs {}, and the disk has {} free", bytes(needed), bytes(free));
        return Err(refuse(Kind::Full, why));
    }
    tempfile::Builder::new().prefix("pinfold-selftest-").tempdir_in(real).map_err(unusable)
}

/// A signal ends the peers, so that the current step fails and the folder is removed in the usual way.
fn interrupt_on_signal(processes: Arc<Processes>) -> Result<()> {
    let mut signals = StopSignals::catch()?;
    let watch = move || loop {
        runtime::block_on(signals.wait());
        processes.interrupt();
    };
    std::thread::Builder::new()
        .name("signals".into())
        .spawn::<_, ()>(watch)
        .map(drop)
        .context("starting a thread")
}
