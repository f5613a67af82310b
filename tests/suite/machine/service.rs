//! How an unattended board handles data from an older version, a previous process that hangs, and a network
//! file system. `systemd.rs` tests the notifications to systemd, and `packaging/deb/test` boots the units.

use crate::support;
use crate::support::checks::output_text;

use std::collections::HashMap;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};
use support::cluster::{cid_of, ok, Peer, PATIENCE, SECRET};
use support::loop_disk::LoopDisk;
use support::{copy_tree, wait_for};

/// The arguments in the unit's `ExecStart`.
fn words_of_the_unit() -> Vec<&'static str> {
    let unit = include_str!("../../../systemd/pinfold.service");
    let line =
        unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/pinfold ")).expect("a command");
    line.split(' ').filter(|word| !word.starts_with('$')).collect()
}

#[test]
fn the_service_brings_older_data_forward_and_keeps_it() {
    let tmp = tempfile::tempdir().expect("folder");
    let old = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/format1");
    let mut peer = Peer::init(tmp.path().join("p"), "board1", SECRET);
    copy_tree(&old.join("raft"), &peer.folder.join("raft"));
    std::fs::copy(old.join("identity.json"), peer.folder.join("identity.json")).expect("identity");
    peer.edit(|config| config["consensus"]["raft"]["wait_for_leader_timeout"] = "1s".into());
    // A stopped peer may always upgrade, whatever the state of the other members.
    let turn = ok(peer.ctl(&["state", "upgrade", "--turn", "0s"]));
    assert!(turn.contains("this peer is not running"), "{turn}");
    peer.start(&words_of_the_unit());
    assert_eq!(peer.lines("/allocations").len(), 9);
    assert!(peer.folder.join("raft.format1.0/log/data.mdb").exists(), "the old data");
    // The command also works while the daemon has the data open.
    let turn = ok(peer.ctl(&["state", "upgrade", "--turn", "0s"]));
    assert!(turn.contains("nothing to upgrade"), "{turn}");
}

/// A frozen data disk. A process that writes to it blocks and cannot even be killed.
struct Frozen<'d>(&'d LoopDisk);

impl Frozen<'_> {
    fn set(&self, how: &str) -> bool {
        Command::new("fsfreeze").arg(how).arg(self.0.at()).status().is_ok_and(|status| status.success())
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        self.set("--unfreeze");
    }
}

#[test]
fn a_predecessor_that_was_killed_and_hangs_in_its_disk_is_waited_for() {
    let tmp = tempfile::tempdir().expect("folder");
    let Some(disk) = LoopDisk::new(&tmp.path().join("disk.img"), &tmp.path().join("disk"), 256) else {
        return;
    };
    let mut first = Peer::init(tmp.path().join("p"), "p", SECRET);
    first.edit(|config| {
        config["consensus"]["raft"]["data_folder"] = disk.at().join("raft").to_str().expect("UTF-8").into();
    });
    first.start(&["daemon"]);
    let mut second = Peer::fresh(first.folder.clone());
    let frozen = Frozen(&disk);
    assert!(frozen.set("--freeze"), "fsfreeze");
    let url = format!("{}/pins/{}", first.url(), cid_of(1));
    // This request never gets a response.
    let write = std::thread::spawn(move || drop(ureq::post(&url).send_empty()));
    let status = format!("/proc/{}/task", first.pid());
    // Any busy disk puts a thread into state D briefly. A hung thread stays there and is never scheduled.
    let mut since = HashMap::new();
    wait_for("a thread that hangs in the disk", PATIENCE, || {
        let threads = std::fs::read_dir(&status).expect("threads").flatten();
        let hangs = |thread: std::fs::DirEntry| {
            let text = std::fs::read_to_string(thread.path().join("status")).unwrap_or_default();
            let switches = text.lines().find(|line| line.starts_with("voluntary_ctxt_switches"));
            let wait = (thread.file_name(), switches.map(str::to_owned));
            text.contains("State:\tD")
                && since.entry(wait).or_insert_with(Instant::now).elapsed() > Duration::from_secs(3)
        };
        threads.into_iter().any(hangs).then_some(()).ok_or_else(String::new)
    });
    first.signal("KILL");

    // An interactive start fails quickly, and names the process that holds the folder.
    let began = Instant::now();
    let refused = second.ctl(&["daemon"]);
    assert_eq!(refused.status.code(), Some(5), "{}", output_text(&refused));
    testkit::assert_in_time!(began.elapsed() < Duration::from_secs(20), "{:?}", began.elapsed());
    let whom = format!("in use by process {} (daemon), which was killed but cannot end", first.pid());
    assert!(output_text(&refused).contains(&whom), "{}", output_text(&refused));

    // Under systemd, the peer waits until the disk responds and then starts.
    let path = tmp.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("bound");
    socket.set_read_timeout(Some(PATIENCE)).expect("timeout");
    second.spawn_with(&["daemon"], |c| {
        c.env("NOTIFY_SOCKET", &path);
    });
    let mut buffer = [0; 4096];
    let n = match socket.recv(&mut buffer) {
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
            support::deadline::missed("no message")
        }
        received => received.expect("a message"),
    };
    let message = String::from_utf8_lossy(&buffer[..n]);
    assert!(message.starts_with("STATUS=waiting: ") && message.contains(&whom), "{message}");
    assert!(message.contains("EXTEND_TIMEOUT_USEC="), "{message}");
    assert!(second.is_running());
    drop(frozen);
    second.wait_ready();
    write.join().expect("the writer");
}

/// Runs the executable with a fake `mountinfo` that puts its folders on an NFS share.
fn on_a_share(peer: &Peer, args: &[&str]) -> Output {
    let root = peer.folder.parent().expect("above");
    let fake = root.join("mountinfo");
    let share = format!("900 1 0:99 / {} rw shared:9 - nfs4 nas:/share rw,vers=4.2\n", root.display());
    let real = std::fs::read_to_string("/proc/self/mountinfo").expect("mountinfo");
    std::fs::write(&fake, real + &share).expect("written");
    let script = "mount --bind \"$1\" /proc/$$/mountinfo && shift && exec \"$@\"";
    let mut command = Command::new("timeout");
    command.args(["-s", "TERM", "10", "unshare", "-m", "sh", "-c", script, "sh"]).arg(&fake);
    command.arg(support::executable::executable()).args(["-c", peer.path()]).args(args);
    let output = command.env("CLUSTER_MDNSINTERVAL", "0s").output().expect("unshare");
    let timed_out = output.status.code() == Some(124);
    testkit::assert_in_time!(
        !timed_out || output_text(&output).contains("is READY"),
        "{args:?}: {}",
        output_text(&output)
    );
    output
}

#[test]
fn no_database_is_made_on_a_network_file_system() {
    if !rustix::process::geteuid().is_root() {
        return support::skip("another mountinfo needs root");
    }
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = Peer::init(tmp.path().join("p"), "p", SECRET);
    for words in [&["daemon"][..], &words_of_the_unit()] {
        let refused = on_a_share(&peer, words);
        assert_eq!(refused.status.code(), Some(2), "{}", output_text(&refused));
        for part in
            ["p/raft is on a network file system (NFS)", "consensus.raft.data_folder, or with -c FOLDER"]
        {
            assert!(output_text(&refused).contains(part), "{}", output_text(&refused));
        }
        assert!(!peer.folder.join("raft").exists(), "a database was made");
    }
    // Moving the Raft log off the share is not enough, because the block index is a database too.
    let elsewhere = tempfile::tempdir().expect("folder");
    peer.edit(|config| {
        let raft = elsewhere.path().join("raft");
        config["consensus"]["raft"]["data_folder"] = raft.to_str().expect("UTF-8").into();
    });
    let refused = on_a_share(&peer, &["daemon"]);
    assert_eq!(refused.status.code(), Some(2), "{}", output_text(&refused));
    assert!(
        output_text(&refused).contains("ipfs_connector.embedded.data_folder"),
        "{}",
        output_text(&refused)
    );

    // A database that already exists on the share is opened anyway, with a warning.
    peer.start(&["daemon"]);
    assert!(peer.stop().0.success(), "{}", peer.log());
    let started = on_a_share(&peer, &["daemon"]);
    let told = output_text(&started);
    assert!(told.contains("is READY") && told.contains("copy that folder to a local disk"), "{told}");
    let doctor = output_text(&on_a_share(&peer, &["doctor"]));
    let line = doctor.lines().find(|line| line.contains("p/ipfs is on a network file system (NFS)"));
    assert!(line.is_some_and(|line| line.starts_with("FAIL  disk")), "{doctor}");
    assert!(!output_text(&peer.ctl(&["doctor"])).contains("network file system"));
}
