//! A block store that takes long to open, and a disk that has to spin up.

use crate::support::browser::Browser;
use crate::support::cluster::{cid_of, Cluster, Peer, PATIENCE};
use crate::support::files::becomes;
use crate::support::slow_disk::SleepingDisk;
use serde_json::json;
use std::os::unix::net::UnixDatagram;
use std::time::{Duration, Instant};

/// Kills the peer and restarts it on a spun-down disk. Returns systemd's end of the notification socket.
fn restart_asleep(peer: &mut Peer, disk: &SleepingDisk) -> UnixDatagram {
    peer.kill();
    disk.sleep();
    let path = peer.folder.with_extension("notify");
    let systemd = UnixDatagram::bind(&path).expect("a socket");
    systemd.set_read_timeout(Some(PATIENCE)).expect("a time limit");
    peer.spawn_with(&["daemon"], |command| disk.of(command.env("NOTIFY_SOCKET", &path)));
    systemd
}

/// Waits for this many progress reports from the store, which arrive a second apart.
fn wait_for_progress(systemd: &UnixDatagram, reports: usize) {
    let began = Instant::now();
    let messages = std::iter::repeat_with(|| {
        testkit::assert_in_time!(began.elapsed() < PATIENCE, "no progress is reported");
        let mut buffer = [0; 4_096];
        let length =
            systemd.recv(&mut buffer).unwrap_or_else(|_| crate::support::deadline::missed("no message"));
        String::from_utf8_lossy(&buffer[..length]).into_owned()
    });
    let messages = messages.inspect(|message| assert!(!message.contains("READY=1"), "{message}"));
    for report in messages.filter(|message| message.contains("checking block file 1 of 1")).take(reports) {
        assert!(report.contains("EXTEND_TIMEOUT_USEC="), "{report}");
    }
}

#[test]
fn a_board_votes_and_reports_while_its_store_opens_and_keeps_its_copies() {
    let mut cluster = Cluster::with(2, |_, config| {
        config["cluster"]["repin_grace"] = json!("5s");
        config["cluster"]["disable_repinning"] = json!(false);
        config["cluster"]["monitor_ping_interval"] = json!("2s");
    });
    let Some(disk) = SleepingDisk::new(&cluster.path("")) else { return };
    let [other, slow] = &mut cluster.peers[..] else { unreachable!("two peers") };
    let id = slow.id();
    let cid = slow.add_bytes(
        "only-here",
        b"content",
        &["--rmin", "1", "--rmax", "1", "--allocations", &id, "--wait"],
    );
    wait_for_progress(&restart_asleep(slow, &disk), 9);

    slow.json("POST", &format!("/pins/{}", cid_of(1)));
    slow.json("DELETE", &format!("/pins/{}", cid_of(1)));
    let overview = other.does(&["overview"]);
    assert!(
        overview.contains("p1 serves no files yet") && overview.contains("block file 1 of 1"),
        "{overview}"
    );
    assert!(!overview.contains("no reachable copy"), "{overview}");
    assert_eq!(other.json("GET", &format!("/allocations/{cid}"))["allocations"], json!([id]));

    disk.wake();
    slow.wait_ready();
    assert_eq!(other.read("only-here"), "content");
    becomes(true, || other.does(&["overview"]).contains("each with all its copies"));
}

#[test]
fn a_store_that_is_opening_holds_back_no_alert_about_another_board() {
    let webhook = crate::commands::notices::Webhook::start();
    let mut cluster = Cluster::with(2, |n, config| {
        config["ipfs_connector"]["embedded"]["pin_timeout"] = json!("1s");
        if n == 0 {
            config["notifications"] = json!({ "webhook": webhook.url, "delay": "1s" });
        }
    });
    let Some(disk) = SleepingDisk::new(&cluster.path("")) else { return };
    let [other, slow] = &mut cluster.peers[..] else { unreachable!("two peers") };
    other.add_bytes("both", "something to check", &["--wait"]);
    other.add_bytes(
        "one",
        "the only copy",
        &["--rmin=1", "--rmax=1", "--allocations", &other.id(), "--wait"],
    );
    other.json(
        "POST",
        &format!("/pins/{}?replication-min=1&replication-max=1&user-allocations={}", cid_of(1), other.id()),
    );
    other.wait_status(&cid_of(1), "pin_error", 1);
    wait_for_progress(&restart_asleep(slow, &disk), 1);
    becomes(json!(["p1"]), || other.json("GET", "/health/content")["unanswered"].take());
    assert_eq!(other.json("GET", "/health/content")["lost"]["count"], 0, "nobody ever had that pin");
    crate::support::damage::overwrite(&other.folder.join("ipfs"), b"the only copy");
    other.ctl(&["scrub"]);
    webhook.wait_for("lost begun");
}

#[test]
fn reads_and_uploads_wait_for_a_store_that_is_opening() {
    let mut cluster = Cluster::with(1, |_, config| {
        config["ipfs_connector"]["embedded"]["import_profile"] = json!("unixfs-v1-2025");
    });
    let Some(disk) = SleepingDisk::new(&cluster.path("")) else { return };
    let peer = &mut cluster.peers[0];
    let cid = peer.put("old", "content");
    let systemd = restart_asleep(peer, &disk);
    wait_for_progress(&systemd, 1);
    std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(peer.read("old"), "content"));
        scope.spawn(|| assert_eq!(peer.put("new", "content"), cid));
        scope.spawn(|| peer.add_bytes("counted", b"other", &["--rmin", "1", "--rmax", "1"]));
        wait_for_progress(&systemd, 2);
        drop(systemd);
        disk.wake();
    });
}

#[test]
fn a_peer_whose_store_opens_advises_waiting_and_stops_cleanly() {
    let mut cluster = Cluster::of(1);
    let Some(disk) = SleepingDisk::new(&cluster.path("")) else { return };
    let peer = &mut cluster.peers[0];
    wait_for_progress(&restart_asleep(peer, &disk), 1);
    becomes(true, || peer.does(&["overview"]).contains("serves no files yet"));
    let (status, reason) = peer.request("GET", "/health/ready").expect("an answer");
    assert!(status == 503 && reason.contains("opening its block store"), "{reason}");
    let doctor = String::from_utf8_lossy(&peer.ctl(&["doctor"]).stdout).into_owned();
    assert!(
        doctor.contains("leave that board switched on") && !doctor.contains("start it again"),
        "{doctor}"
    );
    assert!(peer.stop().0.success(), "{}", peer.log());
}

#[test]
fn a_store_of_a_newer_release_ends_the_peer_however_late_that_shows() {
    let mut cluster = Cluster::of(1);
    let Some(disk) = SleepingDisk::new(&cluster.path("")) else { return };
    let peer = &mut cluster.peers[0];
    std::fs::write(peer.folder.join("ipfs/00000001.blocks"), "pinfold9 and its records")
        .expect("a block file");
    wait_for_progress(&restart_asleep(peer, &disk), 1);
    disk.wake();
    let late = peer.wait_end().0;
    assert!(peer.log().contains("use the newer pinfold"), "{}", peer.log());
    peer.spawn(&["daemon"]);
    assert!(!late.success() && peer.wait_end().0 == late, "{late}: {}", peer.log());
}

#[test]
#[ignore = "slow: a browser"]
fn the_page_shows_the_progress_of_the_store() {
    let Some(browser) = Browser::open() else { return };
    let mut cluster = Cluster::of(1);
    let Some(disk) = SleepingDisk::new(&cluster.path("")) else { return };
    let peer = &mut cluster.peers[0];
    peer.put("file", "content");
    wait_for_progress(&restart_asleep(peer, &disk), 1);
    browser.visit(&format!("{}/#/boards", peer.url()));
    browser.wait("document.body.innerText.includes('checking block file 1 of 1')");
    browser.picture("opening");
    assert_eq!(
        browser.run("return ['full', 'read-only'].every((id) => document.getElementById(id).hidden)"),
        true
    );
    disk.wake();
    browser.wait("!document.body.innerText.includes('block file')");
}

#[test]
#[ignore = "slow: waits for 20 s"]
fn reads_and_uploads_wait_for_a_disk_that_takes_twenty_seconds_to_spin_up() {
    let mut cluster = Cluster::of(2);
    let Some(disk) = SleepingDisk::new(&cluster.path("")) else { return };
    let [other, sleepy] = &mut cluster.peers[..] else { unreachable!("two peers") };
    let only_here = ["--rmin", "1", "--rmax", "1", "--allocations", &sleepy.id(), "--wait"];
    sleepy.add_bytes("file", b"content", &only_here);
    sleepy.stop();
    sleepy.spawn_with(&["daemon"], |command| disk.of(command));
    sleepy.wait_ready();
    assert_eq!(other.read("file"), "content");
    disk.sleep();
    std::thread::scope(|scope| {
        // More readers than the peer has threads, as a page of thumbnails would cause.
        for _ in 0..20 {
            scope.spawn(|| assert_eq!(sleepy.read("file"), "content"));
        }
        std::thread::sleep(Duration::from_secs(1));
        scope.spawn(|| assert_eq!(other.read("file"), "content"));
        scope.spawn(|| sleepy.put("here", "new"));
        scope.spawn(|| other.add_bytes("there", b"also new", &only_here));
        std::thread::sleep(Duration::from_secs(19));
        disk.wake();
    });
    assert!(!sleepy.log().contains("does not answer"), "{}", sleepy.log());
}
