//! A peer's notifications to systemd, received on a test socket: timeout extensions, readiness, status and
//! watchdog pings. The pings stop when the disk hangs, but not under heavy writes.

use crate::support;

use pinfold_raft::message::encode_conf_state;
use pinfold_raft::snapshot::{SnapshotChunk, SnapshotReceiver};
use pinfold_state::store::{open_state, StateStore as _, StoreOptions, Table, WriteBatch};
use pinfold_state::Applied;
use raft::eraftpb::ConfState;
use serde_json::Value;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};
use support::cluster::{cid_of, ok, pinfold, Cluster, Peer, PATIENCE, SECRET};
use support::files::becomes;
use support::slow_disk::SlowDisk;
use support::{skip, wait_for};

/// The watchdog timeout. The peer pings at half this interval.
const WATCHDOG: Duration = Duration::from_millis(600);

/// systemd's side of sd_notify.
struct Systemd {
    socket: UnixDatagram,
    path: PathBuf,
}

impl Systemd {
    fn listen(folder: &Path) -> Systemd {
        let path = folder.join("notify");
        let _ = std::fs::remove_file(&path);
        Systemd { socket: UnixDatagram::bind(&path).expect("bound"), path }
    }

    /// The next message, if one arrives in time.
    fn next(&self, within: Duration) -> Option<String> {
        let mut buffer = [0; 4096];
        self.socket.set_read_timeout(Some(within.max(Duration::from_millis(1)))).expect("timeout");
        let n = self.socket.recv(&mut buffer).ok()?;
        Some(String::from_utf8_lossy(&buffer[..n]).into_owned())
    }

    /// Returns all messages up to the first that satisfies `is`.
    fn until(&self, what: &str, is: impl Fn(&str) -> bool) -> Vec<String> {
        let (mut messages, deadline) = (Vec::new(), Instant::now() + PATIENCE);
        while Instant::now() < deadline {
            let Some(message) = self.next(Duration::from_secs(1)) else { continue };
            let found = is(&message);
            messages.push(message);
            if found {
                return messages;
            }
        }
        support::deadline::missed(format!("no {what} after {messages:?}"))
    }

    fn until_line(&self, line: &str) -> Vec<String> {
        self.until(line, |message| message.lines().any(|l| l == line))
    }

    /// Discards the pending messages.
    fn drain(&self) {
        while self.next(Duration::from_millis(1)).is_some() {}
    }

    /// Waits for a period of `within` without a watchdog ping. Fails if more than `late` pings come first.
    fn no_food(&self, within: Duration, late: u32, why: &str) {
        let (mut end, mut fed) = (Instant::now() + within, 0);
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            if self.next(left).is_some_and(|message| message.contains("WATCHDOG=1")) {
                fed += 1;
                assert!(fed <= late, "{why}: fed {fed} times");
                end = Instant::now() + within;
            }
        }
    }

    /// Stops the peer cleanly and returns its messages up to the last stage. They must be read during the
    /// shutdown, because a full socket blocks the sender.
    fn stop(&self, peer: &mut Peer) -> Vec<String> {
        peer.signal("TERM");
        let messages = self.until("the export", |m| m.contains("STATUS=stopping: exporting"));
        assert!(peer.wait_end().0.success(), "{}", peer.log());
        messages
    }

    fn start(&self, peer: &mut Peer, args: &[&str]) {
        let micros = WATCHDOG.as_micros().to_string();
        peer.spawn_with(args, |c| {
            c.env("NOTIFY_SOCKET", &self.path).env("WATCHDOG_USEC", &micros).env_remove("WATCHDOG_PID");
        });
    }
}

fn asks_for_time(message: &str) -> bool {
    message.lines().any(|line| {
        line.strip_prefix("EXTEND_TIMEOUT_USEC=")
            .is_some_and(|n| n.parse::<u64>().is_ok_and(|n| n >= 10_000_000))
    })
}

#[test]
fn a_start_and_a_stop_ask_for_time_and_say_what_they_are_at() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = Peer::init(tmp.path().join("p"), "p", SECRET);
    let systemd = Systemd::listen(tmp.path());
    systemd.start(&mut peer, &["daemon"]);
    let messages = systemd.until_line("READY=1");
    for stage in ["opening the data", "looking for the cluster", "catching up"] {
        let at = messages.iter().find(|m| m.lines().any(|l| l.starts_with(&format!("STATUS={stage}"))));
        assert!(at.is_some_and(|m| asks_for_time(m)), "{stage}: {messages:?}");
    }
    let ready = messages.last().expect("a message");
    assert!(ready.contains("STATUS=ready: leader, 1 of 1 peers here, 0 pins"), "{ready}");
    peer.json("POST", &format!("/pins/{}", cid_of(1)));
    systemd.until_line("STATUS=ready: leader, 1 of 1 peers here, 1 pins");
    let messages = systemd.stop(&mut peer);
    assert!(messages.iter().any(|m| m == "STOPPING=1"), "{messages:?}");
    assert!(messages.iter().filter(|m| asks_for_time(m)).count() >= 2, "{messages:?}");
}

/// Upgrading old data is the slowest kind of start.
#[test]
fn an_upgrade_at_the_start_asks_for_time() {
    let tmp = tempfile::tempdir().expect("folder");
    let old = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/format1");
    let mut peer = Peer::init(tmp.path().join("p"), "p", SECRET);
    support::copy_tree(&old.join("raft"), &peer.folder.join("raft"));
    std::fs::copy(old.join("identity.json"), peer.folder.join("identity.json")).expect("identity");
    let systemd = Systemd::listen(tmp.path());
    // Without `--upgrade`, the peer leaves the decision to the user, with an exit code that systemd does not
    // restart on.
    systemd.start(&mut peer, &["up"]);
    assert_eq!(peer.wait_end().0.code(), Some(13), "{}", peer.log());
    systemd.drain();
    systemd.start(&mut peer, &["up", "--upgrade"]);
    let messages = systemd.until("opening", |m| m.contains("STATUS=opening"));
    let at = messages.iter().find(|m| m.contains("STATUS=upgrading the data"));
    assert!(at.is_some_and(|m| asks_for_time(m)), "{messages:?}");
}

#[test]
fn the_status_line_follows_the_cluster() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut cluster = Cluster::of(3);
    cluster.peers[2].stop();
    let systemd = Systemd::listen(tmp.path());
    systemd.start(&mut cluster.peers[2], &["daemon"]);
    systemd.until("a follower of three", |m| {
        m.contains("STATUS=ready: follower of ") && m.contains(", 3 of 3 peers here, 0 pins")
    });
    // Left alone, the peer reports that it has no leader and is read-only.
    cluster.peers[0].kill();
    cluster.peers[1].kill();
    systemd.until("the silence", |m| m.contains("STATUS=ready: no leader, so reads only, 1 of 3 peers here"));
}

/// Under systemd, the peer waits for a locked folder, because nobody is there to retry.
#[test]
fn a_peer_that_systemd_starts_waits_for_the_folder() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = Peer::init(tmp.path().join("p"), "p", SECRET);
    let lock = std::fs::File::create(peer.folder.join("cluster.lock")).expect("lock file");
    rustix::fs::flock(&lock, rustix::fs::FlockOperation::LockExclusive).expect("locked");
    let systemd = Systemd::listen(tmp.path());
    systemd.start(&mut peer, &["daemon"]);
    systemd.until("waiting", |m| m.contains("STATUS=waiting: ") && m.contains("is in use by"));
    drop(lock);
    systemd.until_line("READY=1");
}

/// A loop-mounted file system that can be frozen, which blocks all writers. It is unmounted on drop.
struct Freezer {
    at: PathBuf,
    frozen: bool,
}

impl Freezer {
    /// Reports a skip and returns `None` if mounting is not possible.
    fn mount(folder: &Path) -> Option<Freezer> {
        let (image, at) = (folder.join("disk"), folder.join("mounted"));
        std::fs::create_dir(&at).expect("mount point");
        std::fs::File::create(&image).and_then(|f| f.set_len(256 << 20)).expect("image");
        let run = |program: &str, args: &[&str]| {
            Command::new(program).args(args).output().is_ok_and(|output| output.status.success())
        };
        let (file, dir) = (image.to_str().expect("UTF-8"), at.to_str().expect("UTF-8"));
        let made = run("mkfs.ext4", &["-q", "-F", file]) && run("mount", &["-o", "loop", file, dir]);
        if !made {
            skip("disks that are unplugged or frozen need root, `mkfs.ext4` and loop devices");
            return None;
        }
        Some(Freezer { at, frozen: false })
    }

    fn set(&mut self, frozen: bool) {
        let how = if frozen { "--freeze" } else { "--unfreeze" };
        ok(Command::new("fsfreeze").arg(how).arg(&self.at).output().expect("fsfreeze"));
        self.frozen = frozen;
    }
}

impl Drop for Freezer {
    fn drop(&mut self) {
        if self.frozen {
            let _ = Command::new("fsfreeze").arg("--unfreeze").arg(&self.at).status();
        }
        let _ = Command::new("umount").args(["-l"]).arg(&self.at).status();
    }
}

#[test]
fn the_watchdog_starves_while_the_disk_takes_no_write_and_is_fed_when_it_does_again() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = Peer::init(tmp.path().join("p"), "p", SECRET);
    // Dropped before the peer, which cannot be killed while it is blocked on the disk.
    let Some(mut disk) = Freezer::mount(tmp.path()) else { return };
    // Put only the data on this disk, so that logging does not block too.
    let data = disk.at.join("raft");
    peer.edit(|config| config["consensus"]["raft"]["data_folder"] = Value::from(data.to_str()));
    let systemd = Systemd::listen(tmp.path());
    systemd.start(&mut peer, &["daemon"]);
    systemd.until_line("READY=1");
    for _ in 0..3 {
        systemd.until_line("WATCHDOG=1");
    }
    // The hang must be detected although there are no requests and the Raft driver has nothing to write.
    disk.set(true);
    systemd.drain();
    // The next disk probe starts before each ping, so two results may predate the freeze.
    systemd.no_food(WATCHDOG * 4, 2, "the disk takes no write");
    becomes(true, || peer.log().contains("has shown no sign of life"));
    disk.set(false);
    systemd.until_line("WATCHDOG=1");
    // The peer works normally again.
    peer.json("POST", &format!("/pins/{}", cid_of(1)));
    systemd.stop(&mut peer);
    drop(disk);
}

/// The files below a folder.
fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).expect("folder").map(|entry| entry.expect("entry").path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// The bytes that a peer has written to disk, through system calls or memory maps.
fn written(peer: &Peer) -> u64 {
    let io = std::fs::read_to_string(format!("/proc/{}/io", peer.pid())).expect("the figures of a process");
    let line = io.lines().find_map(|line| line.strip_prefix("write_bytes: ")).expect("bytes written");
    line.parse().expect("a number")
}

/// Writes wear out an SD card.
#[test]
fn an_idle_board_writes_nothing_although_its_watchdog_is_fed() {
    let mut cluster = Cluster::of(3);
    let systemd = Systemd::listen(cluster.folder.path());
    cluster.peers[2].stop();
    systemd.start(&mut cluster.peers[2], &["daemon"]);
    systemd.until_line("READY=1");
    let written = || cluster.peers.iter().map(written).collect::<Vec<_>>();
    wait_for("a cluster that writes nothing", PATIENCE, || {
        // Flush first, because writes to a page that is already dirty are not counted again.
        for file in cluster.peers.iter().flat_map(|peer| files(&peer.folder)) {
            // Ignore errors: a file may have been deleted since it was listed.
            let _ = std::fs::File::open(&file).and_then(|file| file.sync_all());
        }
        let (before, began) = (written(), SystemTime::now());
        systemd.drain();
        for _ in 0..6 {
            systemd.until_line("WATCHDOG=1");
        }
        let changed = |file: &PathBuf| {
            std::fs::metadata(file).and_then(|m| m.modified()).is_ok_and(|changed| changed > began)
        };
        let changed: Vec<_> =
            cluster.peers.iter().flat_map(|peer| files(&peer.folder)).filter(changed).collect();
        match written() == before && changed.is_empty() {
            true => Ok(()),
            false => Err(format!("{before:?} became {:?}: {changed:?}", written())),
        }
    });
}

/// The number of pins. Each also has a local record, which snapshots do not contain.
const PINS: u32 = 60_000;
/// The duration of a flush on a worn card.
const WORN: Duration = Duration::from_millis(200);
/// The most flushes that may block the driver while it installs a snapshot, whatever the state's size.
const MOST_FLUSHES: u64 = 10;
/// The variable that passes the board's folder to the child process.
const BOARD: &str = "PINFOLD_TEST_BOARD";

/// A board that was away for weeks receives a snapshot. The Raft driver, whose progress feeds the watchdog,
/// blocks only while the new state is swapped in.
#[test]
fn a_large_snapshot_on_a_slow_disk_is_installed_long_before_the_watchdog_bites() {
    let tmp = tempfile::tempdir().expect("folder");
    let Some(disk) = SlowDisk::new(tmp.path(), "board") else { return };
    let mut child = Command::new(std::env::current_exe().expect("the test executable"));
    child
        .args(["--exact", "machine::systemd::a_board_comes_back", "--ignored", "--nocapture"])
        .env(BOARD, tmp.path());
    disk.of(&mut child);
    let text = ok(child.output().expect("the child"));
    assert!(text.contains("installed after"), "{text}");
}

#[test]
#[ignore = "the child of the test before"]
fn a_board_comes_back() {
    let Some(folder) = std::env::var_os(BOARD).map(PathBuf::from) else { return };
    let disk = SlowDisk::new(&folder, "board").expect("it is there");
    let state = open_state(&folder.join("state"), &StoreOptions::default()).expect("state");
    let row = |n: u32| (n.to_be_bytes().to_vec(), vec![7; 60]);
    let local = (0..PINS).map(row).map(|(key, value)| (Table::Local, key, Some(value))).collect();
    state.write(WriteBatch::new(local, Some(Applied { index: 5, term: 1 }))).expect("records");
    state.flush().expect("flush");
    disk.takes(WORN);
    let applied = Applied { index: 900_000, term: 3 };
    let mut receiver = SnapshotReceiver::new(&state, 6).expect("receiver");
    let conf_state = encode_conf_state(&ConfState { voters: vec![1], ..ConfState::default() });
    receiver.take(SnapshotChunk::Header { applied, conf_state }).expect("header");
    for first in (0..PINS).step_by(20_000) {
        let rows = (first..first + 20_000).map(row).map(|(key, value)| (0, key, value)).collect();
        receiver.take(SnapshotChunk::Rows(rows)).expect("rows");
    }
    receiver.take(SnapshotChunk::End { rows: PINS.into() }).expect("end");
    let fetched = receiver.finish().expect("whole");
    let (begun, before) = (Instant::now(), disk.flushes());
    state.install(fetched.sink, fetched.applied).expect("installed");
    let (took, flushes) = (begun.elapsed(), disk.flushes() - before);
    disk.takes(Duration::ZERO);
    println!("installed after {took:?} and {flushes} flushes");
    assert!((1..=MOST_FLUSHES).contains(&flushes), "{flushes} flushes, {took:?}");
    assert_eq!((state.count(Table::Pins), state.count(Table::Local)), (PINS.into(), PINS.into()));
}

/// Secrets can be passed as systemd credentials.
#[test]
fn a_credential_stands_in_for_a_variable() {
    let tmp = tempfile::tempdir().expect("folder");
    let credentials = tmp.path().join("credentials");
    std::fs::create_dir(&credentials).expect("folder");
    let secret = "5a".repeat(32);
    let credential = credentials.join("pinfold.CLUSTER_SECRET");
    std::fs::write(&credential, format!("{secret}\n")).expect("written");
    let peer = Peer::init(tmp.path().join("p"), "p", SECRET);
    // The embedded node's swarm key is derived from the secret.
    let key = |name: &str, value: &str| {
        let mut show = pinfold();
        show.args(["-c", peer.path(), "swarm-key", "--show"]).env(name, value);
        show.output().expect("swarm-key")
    };
    let folder = credentials.to_str().expect("UTF-8");
    let by_credential = ok(key("CREDENTIALS_DIRECTORY", folder));
    assert_eq!(by_credential, ok(key("CLUSTER_SECRET", &secret)));
    assert_ne!(by_credential, ok(key("CREDENTIALS_DIRECTORY", "/nonexistent")), "the file's own");
    // An invalid secret is refused, as it would be in the configuration file.
    std::fs::write(&credential, "nonsense").expect("written");
    let refused = key("CREDENTIALS_DIRECTORY", folder);
    assert_eq!(refused.status.code(), Some(2), "{refused:?}");
    assert!(
        !String::from_utf8_lossy(&refused.stderr).contains("nonsense"),
        "a secret in a message: {refused:?}"
    );
}
