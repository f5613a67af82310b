//! Fake clocks for a peer: a test can set the date and skip time forward.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};

/// A clock that the test controls through an `LD_PRELOAD` library, compiled with the C compiler that the
/// build needs anyway. The offsets are in a file that the test writes and the process maps.
pub struct Clock {
    library: PathBuf,
    offset: PathBuf,
    passed: AtomicI64,
}

const CLOCK: &str = include_str!("clock.c");

impl Clock {
    /// A clock that shows the real time until it is set. Returns `None` and skips the test without a C
    /// compiler.
    pub fn new(at: &Path) -> Option<Clock> {
        let (source, library) = (at.join("clock.c"), at.join("clock.so"));
        std::fs::write(&source, CLOCK).expect("source");
        let mut cc = std::process::Command::new("cc");
        cc.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).arg(&source);
        if !cc.status().is_ok_and(|s| s.success()) {
            super::skip("there is no C compiler `cc` that makes shared libraries");
            return None;
        }
        let clock = Clock { library, offset: at.join("offset"), passed: AtomicI64::new(0) };
        clock.set(0);
        clock.pass(0);
        Some(clock)
    }

    /// Offsets the date by `seconds`. Monotonic time is unaffected.
    pub fn set(&self, seconds: i64) {
        self.write(0, seconds);
    }

    /// Moves the date and monotonic time forward.
    pub fn pass(&self, seconds: i64) {
        self.write(8, self.passed.fetch_add(seconds, Ordering::Relaxed) + seconds);
    }

    /// Writes in place, because the process has the file mapped.
    fn write(&self, at: u64, seconds: i64) {
        use std::os::unix::fs::FileExt;
        let file = std::fs::File::options().create(true).truncate(false).write(true).open(&self.offset);
        file.expect("offset").write_all_at(&seconds.to_ne_bytes(), at).expect("offset");
    }

    /// Makes a command use this clock.
    pub fn of(&self, command: &mut std::process::Command) {
        command.env("LD_PRELOAD", &self.library).env("PINFOLD_TEST_CLOCK", &self.offset);
    }

    /// Starts a peer that uses this clock.
    pub fn start(&self, peer: &mut super::cluster::Peer) {
        peer.spawn_with(&["daemon"], |command| self.of(command));
        peer.wait_ready();
    }
}
