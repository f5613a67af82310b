//! Runs a workload repeatedly, and makes a different one of its calls on files fail each time: opens, `stat`,
//! reads, listings and locks as well as changes.

use super::trace::{Event, Recording};
use std::panic::{catch_unwind, AssertUnwindSafe};
use std::path::Path;
use std::process::Command;

/// The modes of `recorder.c`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultMode {
    Once = 0,
    ForGood = 1,
    Misread = 3,
    ReadsOfOneFile = 4,
}

/// A fault at the n-th call below `recording.root`.
pub struct Fault<'a> {
    pub recording: &'a Recording,
    pub mode: FaultMode,
    pub call: usize,
}

impl Fault<'_> {
    /// A command that runs `program` with this fault.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = self.recording.command(program).expect("the recorder");
        command.env("PINFOLD_RECORD_CALLS", format!("!call {} 5 {}", self.call, self.mode as u8));
        command
    }

    /// The system call and the file that failed first; `None` if the workload has fewer calls.
    pub fn struck(&self) -> Option<String> {
        let mut events = self.recording.events().expect("a trace").into_iter();
        events.find_map(|event| if let Event::Mark(call) = event { Some(call) } else { None })
    }
}

/// Calls `run`, which asserts what must hold, with a fault at every `stride`-th call in every mode, each time
/// on a new copy of `template`. Panics with all faults that it did not survive.
pub fn sweep(template: &Path, stride: usize, run: impl Fn(&Fault<'_>)) {
    let mut failures = Vec::new();
    for mode in [FaultMode::Once, FaultMode::ForGood, FaultMode::Misread, FaultMode::ReadsOfOneFile] {
        // Reads are a small part of the calls.
        let stride =
            if matches!(mode, FaultMode::Once | FaultMode::ForGood) { stride } else { stride.div_ceil(3) };
        let strikes = |call: &usize| {
            let folder = super::search::fast_folder();
            let fault = Fault { recording: &Recording::new(folder.path()), mode, call: *call };
            crate::support::copy_tree(template, &fault.recording.root);
            if catch_unwind(AssertUnwindSafe(|| run(&fault))).is_err() {
                let failure = format!("{mode:?} at call {call}: {:?}", fault.struck());
                eprintln!("the panic above: {failure}");
                failures.push(failure);
            }
            fault.struck().is_some()
        };
        let runs = (stride.div_ceil(2)..).step_by(stride).take_while(strikes).count();
        println!("{mode:?}: {runs} faults");
        assert!(runs > 0, "{mode:?} never struck");
    }
    assert!(failures.is_empty(), "{failures:#?}");
}
