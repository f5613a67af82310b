//! What a running peer tells systemd: watchdog pings, and a status line.
//!
//! The watchdog is fed only while the consensus driver makes progress and the data disk responds. The driver
//! counts its steps, so the count stops if it hangs, for example in a write. The disk is probed separately,
//! because an idle driver would not notice a dead disk for hours. An idle board must not write, so none of
//! the probe's four parts writes any data:
//!
//! - a read of one page with `O_DIRECT`, which detects a hung disk;
//! - a zero-length write, which blocks while the file system accepts no writes;
//! - a check of the mount, which the kernel makes read-only after a failed write;
//! - a lookup in the state, which LMDB refuses after a commit has failed at its last step.
//!
//! If the disk hangs, the watchdog expires and systemd restarts the process. If it returns an error, as when
//! it is unplugged, the caller is told and can exit with a message.

use super::notify::{is_heard, notify, watchdog_interval};
use libp2p::PeerId;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::runtime;
use pinfold_cluster::Cluster;
use pinfold_ipfs::removable::mounts::{health, MountHealth};
use pinfold_raft::Consensus;
use pinfold_state::store::{StateStore, Table};
use rustix::fs::{Mode, OFlags};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The size of the probe's read, and the alignment that `O_DIRECT` requires.
const PAGE: usize = 4_096;
/// A key that never exists, so that the lookup always reaches LMDB.
const NO_ROW: &[u8] = b"is anybody there?";
/// How often the status line is refreshed.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// An open data file through which its disk is probed.
pub(super) struct DiskProbe {
    file: File,
    path: PathBuf,
}

impl DiskProbe {
    /// The file stays open while the peer runs, so that the same disk is probed even if another is mounted
    /// over it.
    pub(super) fn of(path: &Path) -> Result<DiskProbe> {
        let doing = || format!("opening {}", path.display());
        let flags = OFlags::RDWR | OFlags::CLOEXEC;
        // Some file systems do not support `O_DIRECT` (tmpfs, and those that compress).
        let file = rustix::fs::open(path, flags | OFlags::DIRECT, Mode::empty())
            .or_else(|_| rustix::fs::open(path, flags, Mode::empty()))
            .map_err(|error| Error::from_io(doing(), &error.into()))?;
        Ok(DiskProbe { file: file.into(), path: path.to_owned() })
    }

    /// Returns when the disk has answered, however long that takes.
    fn probe(&self) -> Result<()> {
        let mut buffer = vec![0_u8; 2 * PAGE];
        let start = buffer.as_ptr().align_offset(PAGE);
        let page = buffer.get_mut(start..start + PAGE).unwrap_or_default();
        let shown = self.path.display();
        self.file
            .read_at(page, 0)
            .and_then(|_| self.file.write_at(&[], 0))
            .context(format!("the disk of {shown} is gone (was it unplugged?)"))?;
        match health(&self.path) {
            MountHealth::Well => Ok(()),
            MountHealth::ReadOnly | MountHealth::Dead => Err(Error::io(format!(
                "the disk of {shown} no longer accepts writes: the system disabled them after an error (see `dmesg`)"
            ))),
        }
    }
}

/// A disk probe, which may block indefinitely.
type PendingProbe = Arc<dyn Fn() -> Result<()> + Send + Sync>;

/// Feeds the watchdog, if systemd has set one, until the task is dropped. Calls `on_error` if the disk fails.
pub(super) fn feed(
    consensus: Consensus,
    state: Arc<dyn StateStore>,
    disk: DiskProbe,
    on_error: impl Fn(&Error) + Send + 'static,
) -> Option<smol::Task<()>> {
    let interval = watchdog_interval()?;
    let probe: PendingProbe = Arc::new(move || {
        disk.probe()?;
        state.get(Table::Meta, NO_ROW).map(drop)
    });
    Some(runtime::spawn(watch(
        interval,
        move || consensus.progress_counter(),
        probe,
        on_error,
        || notify("WATCHDOG=1"),
    )))
}

/// The same for a peer whose consensus has stopped on purpose.
pub(super) fn feed_while_stopped() -> Option<smol::Task<()>> {
    let interval = watchdog_interval()?;
    Some(runtime::spawn(async move {
        loop {
            notify("WATCHDOG=1");
            runtime::sleep(interval).await;
        }
    }))
}

/// Calls `ping` at once, and then after each interval in which the driver made progress and the disk
/// responded.
async fn watch(
    interval: Duration,
    progress: impl Fn() -> u64 + Send + 'static,
    probe: PendingProbe,
    on_error: impl Fn(&Error) + Send + 'static,
    ping: impl Fn() + Send + 'static,
) {
    // A hung probe occupies a pool thread, so only one runs at a time.
    let start_probe = || {
        let probe = probe.clone();
        runtime::spawn(runtime::unblock(move || probe()))
    };
    let (mut seen, mut asked, mut silent) = (progress(), start_probe(), false);
    ping();
    loop {
        runtime::sleep(interval).await;
        let now = progress();
        let has_progressed = now != seen;
        seen = now;
        let answers = asked.is_finished();
        if answers {
            if let Err(error) = (&mut asked).await {
                log::error!(target: "service", "{error}");
                return on_error(&error);
            }
            asked = start_probe();
        }
        if has_progressed && answers {
            silent = false;
            ping();
        } else if !std::mem::replace(&mut silent, true) {
            let what = if has_progressed { "the disk of the data" } else { "consensus (its disk?)" };
            log::error!(
                target: "service",
                "{what} has shown no sign of life for {interval:?}: systemd will stop this process if that continues"
            );
        }
    }
}

/// Keeps the unit's status line up to date until the task is dropped.
pub(super) fn show(me: PeerId, cluster: Cluster, state: Arc<dyn StateStore>) -> Option<smol::Task<()>> {
    is_heard().then(|| {
        runtime::spawn(async move {
            let mut shown = String::new();
            loop {
                let line = line(me, &cluster, &state);
                if line != shown {
                    notify(&format!("STATUS={line}"));
                    shown = line;
                }
                runtime::sleep_approximately(STATUS_INTERVAL).await;
            }
        })
    })
}

/// The peer's status in one line: `ready: leader, 3 of 3 peers here, 1234 pins`.
pub(super) fn line(me: PeerId, cluster: &Cluster, state: &Arc<dyn StateStore>) -> String {
    let health = cluster.health().consensus_health();
    let me = me.to_string();
    let here = health.members.iter().filter(|member| member.connected).count();
    let role = match &health.leader {
        Some(leader) if *leader == me => "leader".to_owned(),
        Some(leader) => {
            let name = health.members.iter().find(|m| m.peer == *leader).map(|m| m.peername.as_str());
            format!("follower of {}", clean(name.unwrap_or(leader)))
        }
        None => "no leader, so reads only".to_owned(),
    };
    let witness = health.members.iter().any(|m| m.peer == me && m.role == "witness");
    let witness = if witness { "witness, " } else { "" };
    let full = state.full().map_or("", |_| "; the disk is nearly full, no new pins");
    let store = cluster.local().store_outage().filter(|store| store.is_opening);
    let opening = store.map(|store| format!("; {}", store.cause)).unwrap_or_default();
    format!(
        "ready: {witness}{role}, {here} of {} peers here, {} pins{full}{opening}",
        health.members.len(),
        state.count(Table::Pins)
    )
}

/// Sanitises another peer's name for the line-based `sd_notify` protocol.
fn clean(name: &str) -> String {
    name.chars().filter(|c| !c.is_control()).take(64).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
    use std::time::Instant;

    const INTERVAL: Duration = Duration::from_millis(20);
    /// Long enough for many pings.
    const SILENCE: Duration = Duration::from_millis(400);

    #[derive(Clone, Default)]
    struct Pings(Arc<AtomicU64>, Arc<Mutex<Option<String>>>);

    impl Pings {
        fn ping_count(&self) -> u64 {
            self.0.load(Ordering::SeqCst)
        }

        fn more(&self, pings: u64, why: &str) {
            self.in_all(self.ping_count() + pings, why);
        }

        fn in_all(&self, pings: u64, why: &str) {
            let deadline = Instant::now() + Duration::from_secs(30);
            while self.ping_count() < pings {
                testkit::assert_in_time!(Instant::now() < deadline, "{why}: {} pings", self.ping_count());
                std::thread::sleep(INTERVAL);
            }
        }

        fn none(&self, why: &str) {
            // Let a ping that was already under way arrive.
            std::thread::sleep(INTERVAL * 3);
            let before = self.ping_count();
            std::thread::sleep(SILENCE);
            assert_eq!(self.ping_count(), before, "{why}");
        }
    }

    fn start(progress: impl Fn() -> u64 + Send + 'static, probe: PendingProbe) -> (Pings, smol::Task<()>) {
        let observed = Pings::default();
        let (counter, last_error) = (observed.clone(), observed.1.clone());
        let on_error = move |e: &Error| *last_error.lock() = Some(e.to_string());
        let ping = move || {
            counter.0.fetch_add(1, Ordering::SeqCst);
        };
        (observed, runtime::spawn(watch(INTERVAL, progress, probe, on_error, ping)))
    }

    /// A fake driver that makes progress while the flag is set.
    fn driver() -> (Arc<AtomicBool>, impl Fn() -> u64 + Send + 'static) {
        let (on, count) = (Arc::new(AtomicBool::new(true)), AtomicU64::new(0));
        let turning = on.clone();
        (on, move || match turning.load(Ordering::SeqCst) {
            true => count.fetch_add(1, Ordering::SeqCst) + 1,
            false => count.load(Ordering::SeqCst),
        })
    }

    #[test]
    fn a_driver_that_does_not_turn_starves_the_watchdog() {
        let file = tempfile::NamedTempFile::new().expect("file");
        std::fs::write(file.path(), [7; 3 * PAGE]).expect("written");
        let disk = DiskProbe::of(file.path()).expect("open");
        let (on, progress) = driver();
        let (observed, _task) = start(progress, Arc::new(move || disk.probe()));
        observed.more(5, "it turns and the disk answers");
        on.store(false, Ordering::SeqCst);
        observed.none("the driver hangs");
        on.store(true, Ordering::SeqCst);
        observed.more(2, "it turns again");
        assert_eq!(*observed.1.lock(), None);
    }

    #[test]
    fn a_disk_that_does_not_answer_starves_the_watchdog_although_the_driver_turns() {
        let (answer, questions) = std::sync::mpsc::channel::<()>();
        let questions = Mutex::new(questions);
        let probe: PendingProbe = Arc::new(move || {
            let _ = questions.lock().recv();
            Ok(())
        });
        let (observed, _task) = start(driver().1, probe);
        observed.in_all(1, "the first meal is at once");
        observed.none("the disk hangs");
        // With the sender gone, probes no longer block.
        drop(answer);
        observed.more(3, "the disk answers again");
    }

    #[test]
    fn a_disk_that_is_gone_is_told_in_words_and_feeds_nobody() {
        let (observed, task) = start(driver().1, Arc::new(|| Err(Error::io("the disk is there no more"))));
        runtime::block_on(task);
        assert_eq!(observed.1.lock().as_deref(), Some("the disk is there no more"));
        assert_eq!(observed.ping_count(), 1);
    }
}
