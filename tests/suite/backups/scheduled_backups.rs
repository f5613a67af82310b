//! The daily backup that a board makes by itself.

use crate::commands::notices::Webhook;
use crate::support::clock::Clock;
use crate::support::cluster::{Cluster, Peer, PATIENCE};
use crate::support::disk::SmallDisk;
use crate::support::files::becomes;
use crate::support::logins::{open_to_users, Login};
use crate::support::{self, http, wait_for};
use serde_json::{json, Value};
use std::fs;
use std::path::Path;

const DAY: i64 = 86_400;
pub(crate) const SET_UP: &[&str] = &["backup-schedule", "--same-disk", "--wait"];
pub(crate) const NOW: &[&str] = &["backup-schedule", "--now", "--wait"];

/// A cluster whose last board has the backup disk.
pub(crate) fn cluster_with(boards: usize, disk: &Path) -> Cluster {
    Cluster::with(boards, |board, config| {
        open_to_users(config);
        config["notifications"] = json!({ "delay": "1s" });
        if board + 1 == boards {
            config["cluster"]["backup_places"] = json!([disk]);
        }
    })
}

pub(crate) fn status(peer: &Peer) -> Value {
    peer.json("GET", "/backups/schedule")
}

pub(crate) fn alerts(peer: &Peer) -> Webhook {
    let webhook = Webhook::start();
    Login::default().json(peer, "PUT /alerts", &json!({ "webhook": webhook.url }).to_string());
    webhook
}

fn lists(disk: &Path) -> Vec<u64> {
    (1..10).filter(|number| disk.join(format!("pinfold-backup/pinset-{number:06}.ndjson")).exists()).collect()
}

#[test]
fn another_board_backs_up_and_a_missing_disk_raises_an_alert() {
    let root = tempfile::tempdir().unwrap();
    let (disk, away) = (root.path().join("disk"), root.path().join("away"));
    fs::create_dir(&disk).unwrap();
    let cluster = cluster_with(2, &disk);
    let (peer, board) = (&cluster.peers[0], format!("--board={}", cluster.peers[1].id()));
    let webhook = alerts(peer);
    peer.put("diary", "one");
    peer.refuses(NOW, "no backups are scheduled");
    peer.refuses(SET_UP, "allows no place");
    peer.refuses(&["backup-schedule", &board, away.to_str().unwrap()], "is not in the board's");
    peer.refuses(&["backup-schedule", &board, "--keep=0"], "use 1 to 365");
    peer.refuses(&["backup-schedule", &board], "own disk");
    assert_eq!(fs::read_dir(&disk).unwrap().count(), 0);

    assert!(peer
        .does(&[SET_UP, &[board.as_str(), "--at=4:30", "--keep=1"]].concat())
        .contains("every day at 04:30, and keeps 1"));
    assert!(peer.does(&["overview"]).contains("last good backup: 2"));
    let good = status(peer)["last_good"].take();

    fs::rename(&disk, &away).unwrap();
    fs::create_dir_all(disk.join("pinfold-backup")).unwrap();
    peer.put("diary", "two");
    peer.refuses(NOW, "the backup disk is missing");
    webhook.wait_for("backup begun");
    assert_eq!(status(peer)["last_good"], good);
    assert!(http::send(peer.figures(), "GET", "/metrics", &[], None)
        .unwrap()
        .text()
        .lines()
        .any(|line| line.starts_with("pinfold_backup_failed") && line.ends_with(" 1")));
    fs::remove_dir(disk.join("pinfold-backup")).expect("nothing was written");

    fs::rename(&away, &disk).unwrap();
    peer.does(NOW);
    webhook.wait_for("backup over");
    assert_eq!(lists(&disk), [2]);
    peer.does(&["backup", "--verify", disk.join("pinfold-backup").to_str().unwrap()]);

    peer.does(&["peers", "rm", &cluster.peers[1].id()]);
    assert!(peer.does(&["overview"]).contains("has left the cluster"));
    assert!(peer.does(&["backup-schedule", "--off"]).contains("No backups are scheduled"));
}

#[test]
fn it_runs_every_day_and_makes_up_for_a_missed_one() {
    let disk = tempfile::tempdir().unwrap();
    let Some(clock) = Clock::new(disk.path()) else { return };
    let mut cluster = cluster_with(1, disk.path());
    let peer = &mut cluster.peers[0];
    peer.put("monday", "1");
    peer.does(SET_UP);
    peer.put("tuesday", "2");
    peer.kill();
    clock.set(3 * DAY);
    clock.start(peer);
    becomes((vec![1, 2], Value::Null), || (lists(disk.path()), status(peer)["running"].take()));
    peer.put("friday", "3");
    clock.pass(DAY);
    becomes((vec![1, 2, 3], Value::Null), || (lists(disk.path()), status(peer)["running"].take()));
    assert_eq!((&status(peer)["failure"], &status(peer)["overdue"]), (&Value::Null, &json!(false)));
}

#[test]
fn the_others_tell_that_a_dead_board_is_overdue() {
    let disk = tempfile::tempdir().unwrap();
    let Some(clock) = Clock::new(disk.path()) else { return };
    let mut cluster = cluster_with(2, disk.path());
    let [peer, board] = &mut cluster.peers[..] else { panic!("two peers") };
    peer.stop();
    clock.start(peer);
    peer.does(&[SET_UP, &["--board", &board.id()]].concat());
    let webhook = alerts(peer);
    board.kill();
    clock.set(2 * DAY);
    wait_for("the alert", PATIENCE, || {
        // It may be the dead board's turn to send alerts until its ping expires.
        clock.pass(1);
        webhook
            .told()
            .contains(&"backup begun".to_owned())
            .then_some(())
            .ok_or_else(|| status(peer).to_string())
    });
    assert!(peer.does(&["overview"]).contains("is overdue"));
}

#[test]
fn a_run_finds_and_mends_damage_in_old_archives() {
    let disk = tempfile::tempdir().unwrap();
    let cluster = cluster_with(1, disk.path());
    let (peer, folder) = (&cluster.peers[0], disk.path().join("pinfold-backup"));
    peer.put("diary", "a long day ".repeat(1_000));
    peer.does(SET_UP);
    let archive = support::damage::only_archive(&folder);
    let mut bytes = fs::read(&archive).unwrap();
    bytes[5_000] ^= 1;
    fs::write(archive, bytes).unwrap();
    assert!(peer.does(NOW).contains("1 damaged archive"));
    assert!(status(peer)["last_good"]["verified_bytes"].as_u64() > Some(0));
    peer.does(&["backup", "--verify", folder.to_str().unwrap()]);
    assert!(!peer.does(NOW).contains("damaged"));
}

/// The number of processes whose working directory is `folder`.
fn processes_in(folder: &Path) -> usize {
    let processes = fs::read_dir("/proc").expect("the processes").flatten();
    processes
        .filter(|process| fs::read_link(process.path().join("cwd")).is_ok_and(|cwd| cwd == folder))
        .count()
}

#[test]
fn a_job_ends_when_it_is_stopped_or_its_peer_is_killed() {
    let disk = tempfile::tempdir().unwrap();
    let mut cluster = cluster_with(1, disk.path());
    let (peer, folder) = (&mut cluster.peers[0], disk.path().join("pinfold-backup"));
    peer.put("diary", "one");
    peer.does(SET_UP);
    // Opening a pipe blocks, like a disk that hangs.
    let manifest = folder.join("manifest-000001.json");
    fs::remove_file(&manifest).unwrap();
    rustix::fs::mkfifoat(rustix::fs::CWD, &manifest, rustix::fs::Mode::RWXU).unwrap();

    let job = peer.json("POST", "/backups/run");
    becomes(1, || processes_in(&folder));
    assert!(peer.does(&["overview"]).contains("running backup: "));
    assert_eq!(peer.json("POST", "/backups/run")["id"], job["id"]);
    let order = json!({ "folder": folder, "number": 1 }).to_string();
    assert_eq!(Login::default().ask(peer, &format!("POST /backups/{}/restore", peer.id()), &order).0, 409);
    Login::default().json(
        peer,
        &format!("DELETE /backups/{}/jobs/{}", peer.id(), job["id"].as_str().unwrap()),
        "",
    );
    peer.refuses(&["backup-schedule", "--wait"], "an admin stopped it");
    becomes(0, || processes_in(&folder));

    peer.does(&["backup-schedule", "--off"]);
    peer.does(&["backup-schedule", "--same-disk", "--take-over"]);
    becomes(1, || processes_in(&folder));
    peer.kill();
    becomes(0, || processes_in(&folder));
    fs::remove_file(manifest).unwrap();
    peer.start(&["daemon"]);
    becomes(true, || status(peer)["last_good"].is_object());
}

#[test]
fn a_full_disk_fails_the_backup_and_an_unmounted_one_is_not_set_up_again() {
    let root = tempfile::tempdir().unwrap();
    let place = root.path().join("disk");
    let Some(disk) = SmallDisk::mount(&place, 16) else { return };
    let cluster = cluster_with(1, &place);
    let peer = &cluster.peers[0];
    peer.put("diary", "one");
    peer.does(&["backup-schedule", "--keep=1", "--wait"]);
    disk.fill_to(2 << 20);
    peer.put("film", Vec::from_iter((0..1_000_000u32).flat_map(u32::to_le_bytes)));
    peer.refuses(NOW, "is full");
    assert!(lists(&place).contains(&1), "the good backup stays");
    disk.make_room();
    peer.does(NOW);
    drop(disk);
    peer.refuses(&["backup-schedule", "--keep=2"], "the backup disk may be missing");
}

#[test]
fn a_folder_that_was_confirmed_below_a_mount_point_does_not_stand_in_for_the_disk() {
    let root = tempfile::tempdir().unwrap();
    let place = root.path().join("disk");
    fs::create_dir(&place).unwrap();
    let cluster = cluster_with(1, &place);
    let peer = &cluster.peers[0];
    peer.does(&["backup-schedule", "--same-disk", "--keep=1", "--wait"]);
    let Some(disk) = SmallDisk::mount(&place, 16) else { return };
    for name in ["a", "b"] {
        peer.put(name, name);
        peer.does(&["backup", "--content", place.join("pinfold-backup").to_str().unwrap()]);
    }
    peer.does(&["backup-schedule", "--at=5:00", "--wait"]);
    assert_eq!(status(peer)["keep"], 2, "the backups that the disk has");
    assert!(status(peer)["last_good"]["verified_bytes"].as_u64() > Some(0));
    drop(disk);
    peer.refuses(NOW, "disk is missing");
}
