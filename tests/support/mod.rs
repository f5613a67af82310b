//! Helpers for the black-box tests.

#![allow(dead_code)]

pub mod boards;
pub mod browser;
pub mod card;
pub mod certificates;
pub mod checks;
pub mod clock;
pub mod cluster;
pub mod crash;
pub mod damage;
pub mod disk;
pub mod dns;
pub mod executable;
pub mod fake_kubo;
pub mod files;
pub mod foreign;
pub mod gestures;
pub mod history;
pub mod household;
pub mod http;
pub mod internet;
pub mod interruption;
pub mod ipfs_cluster;
pub mod kubo;
pub mod linear;
pub mod logins;
pub mod loop_disk;
pub mod mdns;
pub mod mirrors;
pub mod nemesis;
pub mod node_cluster;
mod ports;
pub mod proxied;
pub mod public;
pub mod recovery;
pub mod slow_disk;
pub mod steady;
mod waiting;

#[allow(unused_imports)] // not every test program needs all of them
pub use testkit::{deadline, dice, skip};
pub use waiting::wait_for;

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Sends a signal, named like `TERM` or `STOP`, to a process.
pub fn signal(pid: u32, name: &str) {
    use rustix::process::{kill_process, Pid, Signal};
    let signal = match name {
        "CONT" => Signal::CONT,
        "HUP" => Signal::HUP,
        "INT" => Signal::INT,
        "KILL" => Signal::KILL,
        "STOP" => Signal::STOP,
        "TERM" => Signal::TERM,
        other => panic!("no signal {other}"),
    };
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw).expect("a process id");
    kill_process(pid, signal).expect("signalled");
}

/// A lock for tests that keep all cores busy or that measure time. They run one at a time, alongside the
/// tests that mostly wait.
pub fn turn() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    // A failed test poisons the lock, which must not fail the others.
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether a program that this test needs is installed. Records the test as skipped if not.
pub fn has(program: &str) -> bool {
    let found = std::env::var_os("PATH")
        .is_some_and(|path| std::env::split_paths(&path).any(|folder| folder.join(program).is_file()));
    if !found {
        skip(&format!("`{program}` is not installed"));
    }
    found
}

/// Writes an executable script. Another process writes it: a descriptor of ours could live on in another
/// test's fork, and running the script would then fail with "Text file busy".
pub fn write_script(path: &Path, text: &str) {
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", r#"printf %s "$0" > "$1" && chmod 755 "$1""#, text]).arg(path);
    assert!(shell.status().expect("a shell").success(), "cannot write {}", path.display());
}

/// Copies a folder recursively, except for the socket that a killed peer leaves behind.
pub fn copy_tree(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("folder");
    for entry in std::fs::read_dir(from).expect("folder") {
        let entry = entry.expect("entry");
        let to = to.join(entry.file_name());
        match entry.path().is_dir() {
            true => copy_tree(&entry.path(), &to),
            false if entry.file_name() == "api.sock" => {}
            false => drop(std::fs::copy(entry.path(), to).expect("file")),
        }
    }
}

/// The release that the first tier upgrades from; `tests/old_build.sh` builds it by default.
pub const LAST_RELEASE: &str = "0.22.0";

/// The executable of an older release, if `tests/old_build.sh` has built it; otherwise the test is skipped.
pub fn older_build(release: &str) -> Option<PathBuf> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/old").join(release).join("pinfold");
    if path.is_file() {
        return Some(path);
    }
    skip(&format!("release {release} is not built: run tests/old_build.sh {release}"));
    None
}
