//! Tells a damaged index from a disk that fails for a moment. Rebuilding a large index takes hours, so one
//! bad read is no reason for it.

use super::dir_handle::DirHandle;
use super::StoreConfig;
use pinfold_base::error::{Context as _, Error, Result};
use rustix::fs::{fadvise, Advice, OFlags};
use std::io::{self, Read as _};
use std::time::{Duration, Instant};

const MAX_CHECKS: usize = 5;
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Block files that are tried, and bytes of each, to see whether the disk answers at all.
const PROBED_FILES: usize = 4;
const PROBED_BYTES: u64 = 4_096;

/// Repeats `check` until it finds no faults, or the same ones twice. In between, the files that it examines
/// are read from the disk again.
///
/// # Errors
/// The disk answers no reads, or gives different answers each time.
pub(super) fn confirmed<T>(
    folder: &DirHandle,
    config: &StoreConfig,
    is_examined: fn(&str) -> bool,
    mut check: impl FnMut() -> Result<(T, Vec<String>)>,
) -> Result<(T, Vec<String>)> {
    let mut earlier = Vec::new();
    for _ in 0..MAX_CHECKS {
        let (found, faults) = check()?;
        if faults.is_empty() || faults == earlier {
            return Ok((found, faults));
        }
        earlier = faults;
        wait_until_readable(folder, config, is_examined)?;
    }
    Err(failing_disk(folder))
}

/// Files that stay unreadable have bad sectors, unless the rest of the disk is unreadable too.
fn wait_until_readable(
    folder: &DirHandle,
    config: &StoreConfig,
    is_examined: fn(&str) -> bool,
) -> Result<()> {
    let names = folder.names().context(format!("listing {}", folder.path().display()))?;
    let mut unreadable = Vec::from_iter(names.iter().filter(|name| is_examined(name)));
    let deadline = Instant::now() + config.read_patience;
    loop {
        unreadable.retain(|name| read_from_disk(folder, name, u64::MAX).is_err());
        if unreadable.is_empty() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return disk_answers(folder).then_some(()).ok_or_else(|| failing_disk(folder));
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// Whether a failed read was about its own sectors, and not about the whole disk.
pub(super) fn disk_answers(folder: &DirHandle) -> bool {
    let Ok(names) = folder.names() else { return false };
    let mut probed = names.iter().filter(|name| name.ends_with(".blocks")).take(PROBED_FILES).peekable();
    probed.peek().is_none() || probed.any(|name| read_from_disk(folder, name, PROBED_BYTES).is_ok())
}

fn read_from_disk(folder: &DirHandle, name: &str, limit: u64) -> io::Result<()> {
    let file = folder.file(name, OFlags::RDONLY)?;
    let _ = fadvise(&file, 0, None, Advice::DontNeed);
    io::copy(&mut file.take(limit), &mut io::sink()).map(drop)
}

fn failing_disk(folder: &DirHandle) -> Error {
    Error::io(format!(
        "reads in {} keep failing: see `dmesg`, and check the disk and its cable",
        folder.path().display()
    ))
}
