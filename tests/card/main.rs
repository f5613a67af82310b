//! Runs card images in emulators and uses them as an owner would. `packaging/image/test` builds the images
//! and runs these tests one at a time, in an isolated network namespace.

#![allow(clippy::disallowed_methods)]

#[path = "../support/mod.rs"]
mod support;

mod cluster_name;
mod faults;
mod first_start;
mod lan;
mod machine;
mod owner;
mod packages;
mod power_cuts;
mod updates;

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// Emulation without a hypervisor is slow, and the machine may be compiling.
const SLOW: Duration = Duration::from_secs(900);

/// The build artifact whose name has this ending.
fn built(ending: &str) -> PathBuf {
    let folder = std::env::var_os("PINFOLD_CARDS").expect("run these tests with packaging/image/test");
    let mut files = std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    files
        .find(|path| path.to_string_lossy().ends_with(ending))
        .unwrap_or_else(|| panic!("no *{ending} was built"))
}

/// Runs a command. Returns its stdout, or all its output as the error if it fails.
fn attempt(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(format!("{command:?}: {}{}", text(&output.stdout), text(&output.stderr))),
    }
}

/// Runs a shell script with these arguments.
fn sh(script: &str, arguments: &[&dyn AsRef<std::ffi::OsStr>]) -> String {
    attempt(Command::new("sh").args(["-ec", script, "sh"]).args(arguments))
        .unwrap_or_else(|message| panic!("{message}"))
}

/// Waits for a condition on an emulated board, polling slowly so as not to load its CPU.
fn eventually<T>(what: &str, mut condition: impl FnMut() -> Result<T, String>) -> T {
    support::wait_for(what, SLOW, || condition().inspect_err(|_| std::thread::sleep(Duration::from_secs(1))))
}

/// `Ok` if `text` contains `part`. The error is the text, for the failure message.
fn containing(text: String, part: &str) -> Result<String, String> {
    match text.contains(part) {
        true => Ok(text),
        false => Err(text),
    }
}
