//! Simulates slow disks with `LD_PRELOAD` libraries.

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Offset of the extra flush delay in the file that the library maps.
const MORE: u64 = 5 * 8;

/// Compiles a library into a folder. Returns `None` and skips the test without a C compiler.
fn library(at: &Path, source: &str) -> Option<PathBuf> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(source);
    let library = at.join(source.file_name()?).with_extension("so");
    if !library.exists() {
        let mut cc = Command::new("cc");
        cc.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).arg(&source);
        if !cc.status().is_ok_and(|status| status.success()) {
            super::skip("there is no C compiler `cc` that makes shared libraries");
            return None;
        }
    }
    Some(library)
}

/// A content disk that does not answer while it sleeps.
pub struct SleepingDisk {
    library: PathBuf,
    flag: PathBuf,
}

impl SleepingDisk {
    pub fn new(at: &Path) -> Option<SleepingDisk> {
        Some(SleepingDisk { library: library(at, "tests/support/sleeping_disk.c")?, flag: at.join("asleep") })
    }

    /// Makes a command work on this disk.
    pub fn of(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library).env("DISK_ASLEEP", &self.flag);
    }

    pub fn sleep(&self) {
        std::fs::write(&self.flag, "").expect("the flag");
    }

    pub fn wake(&self) {
        std::fs::remove_file(&self.flag).expect("the flag");
    }
}

/// A disk with slow flushes.
pub struct SlowDisk {
    library: PathBuf,
    numbers: PathBuf,
}

impl SlowDisk {
    /// A disk with no extra delay until [`SlowDisk::takes`] sets one. Returns `None` and skips the test
    /// without a C compiler.
    pub fn new(at: &Path, name: &str) -> Option<SlowDisk> {
        let library = library(at, "benches/slow_flush.c")?;
        Some(SlowDisk { library, numbers: at.join(format!("{name}.flushes")) })
    }

    /// Makes a command work on this disk.
    pub fn of(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library).env("SLOW_FLUSH_COUNTS", &self.numbers);
    }

    /// Flushes so far.
    pub fn flushes(&self) -> u64 {
        let mut count = [0; 8];
        std::fs::File::open(&self.numbers)
            .expect("the numbers")
            .read_exact_at(&mut count, 0)
            .expect("a count");
        u64::from_ne_bytes(count)
    }

    /// Adds `more` to every later flush. Writes in place, because the process has the file mapped.
    pub fn takes(&self, more: Duration) {
        let file = std::fs::File::options().create(true).truncate(false).write(true).open(&self.numbers);
        let micros = more.as_micros() as u64;
        file.expect("the numbers").write_all_at(&micros.to_ne_bytes(), MORE).expect("the numbers");
    }
}
