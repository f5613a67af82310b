//! Detects crashed peers, so that a crash is not reported as a missed deadline.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

/// What pinfold logs when it panics.
const PANIC: &str = "hit a bug and stops";
/// SIGILL, SIGABRT and SIGSEGV.
const FATAL_SIGNALS: [i32; 3] = [4, 6, 11];

/// Fails the test if a process has panicked or crashed. `ended` is its status if it has ended by itself.
///
/// In a test that is already failing, any unsuccessful exit is reported as a crash, since it may be the
/// cause.
pub fn check(who: &str, ended: Option<ExitStatus>, log: &str) {
    let signal = ended.and_then(|status| status.signal());
    let crashed = log.contains(PANIC) || signal.is_some_and(|signal| FATAL_SIGNALS.contains(&signal));
    let how = ended.map_or_else(|| "it panicked".to_owned(), |status| status.to_string());
    if !std::thread::panicking() {
        assert!(!crashed, "crashed peer: {who}: {how}\n{log}");
    } else if crashed || ended.is_some_and(|status| !status.success()) {
        eprintln!("crashed peer: {who}: {how}");
    }
}
