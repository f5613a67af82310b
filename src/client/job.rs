//! A command that a peer has started as its job (`pinfold_backup::jobs`).
//!
//! It reports its progress as lines on standard error, and ends when its standard input is closed, which also
//! happens when the peer is killed.

use pinfold_base::error::{Context as _, Kind, Result};
use pinfold_base::types::JobProgress;
use pinfold_state::tree::Viewer;
use std::io::{self, Write as _};

/// The environment variable that marks a job. Its value is the [`Viewer`] who will read the result, as JSON.
pub const READER: &str = "PINFOLD_JOB_READER";
/// Marks a process that is not a job, but ends in the same way: a peer of the self-test.
pub const ENDS_WITH_INPUT: &str = "PINFOLD_ENDS_WITH_INPUT";
/// Begins a line with a [`JobProgress`]. No message has control characters.
pub const PROGRESS: &str = "\u{1e}";

/// `None` unless this process is a job.
pub fn reader() -> Option<Viewer> {
    std::env::var(READER).ok().map(|json| serde_json::from_str(&json).unwrap_or(Viewer::Other))
}

pub fn end_with_parent() -> Result<()> {
    if reader().is_none() && std::env::var_os(ENDS_WITH_INPUT).is_none() {
        return Ok(());
    }
    let watch = || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        std::process::exit(Kind::Cancelled.exit_code().into())
    };
    std::thread::Builder::new()
        .name("parent watch".into())
        .spawn::<_, ()>(watch)
        .map(drop)
        .context("starting a thread")
}

pub(super) fn report(progress: &JobProgress) {
    let _ = writeln!(io::stderr(), "{PROGRESS}{}", serde_json::json!(progress));
}
