//! Which backups a run drops: never the last good one, another cluster's, or more than a default must.

use crate::support;

use super::scheduled_backups::{cluster_with, SET_UP};
use serde_json::json;
use std::fs;
use std::path::Path;
use support::cluster::{Cluster, Peer};
use support::damage::overwrite;

pub(super) fn list(number: u64) -> String {
    format!("pinset-{number:06}.ndjson")
}

fn lists(folder: &str) -> Vec<u64> {
    (1..40).filter(|number| Path::new(folder).join(list(*number)).exists()).collect()
}

/// Changes the cluster, so that the backup is a new one. Returns the exit code and the report.
fn back_up(peer: &Peer, folder: &str, options: &[&str]) -> (i32, serde_json::Value) {
    peer.put(&format!("note-{}", lists(folder).last().unwrap_or(&0)), "milk");
    peer.report(&[&["backup", folder], options].concat())
}

/// Adds copies of the first backup, as many nights would.
fn multiply(folder: &str, last: u64) {
    for entry in Vec::from_iter(fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry")))
    {
        let name = entry.file_name().into_string().expect("UTF-8");
        for number in (2..=last).filter(|_| name.contains("000001")) {
            let copy = name.replace("000001", &format!("{number:06}"));
            fs::copy(entry.path(), Path::new(folder).join(copy)).expect("copied");
        }
    }
}

#[test]
fn a_run_without_keep_lowers_no_number_and_says_what_it_dropped() {
    let disk = tempfile::tempdir().unwrap();
    let cluster = cluster_with(1, disk.path());
    let (peer, folder) = (&cluster.peers[0], format!("{}/pinfold-backup", disk.path().display()));
    peer.put("diary", "one");
    peer.does(&[SET_UP, &["--keep=30"]].concat());
    multiply(&folder, 20);
    assert_eq!(back_up(peer, &folder, &["--content"]).1["dropped"], json!([]));
    assert_eq!(lists(&folder), Vec::from_iter(1..=21));

    // A nightly script takes the schedule's place.
    peer.does(&["backup-schedule", "--off"]);
    assert_eq!(back_up(peer, &folder, &["--content"]).1["dropped"], json!([format!("{folder}/{}", list(1))]));
    assert_eq!(lists(&folder), Vec::from_iter(2..=22));
    peer.put("diary", "two");
    let said = String::from_utf8(peer.ctl(&["backup", "--keep=2", "--content", &folder]).stderr).unwrap();
    assert!(said.contains(&format!("dropped {folder}/{}\n", list(21))), "{said}");
    assert_eq!(lists(&folder), [22, 23]);
}

#[test]
fn the_backups_of_a_lost_cluster_stay_until_the_owner_says_otherwise() {
    let (lost, new) = (Cluster::of(1), Cluster::of(1));
    let (peer, folder) = (&new.peers[0], lost.local("backup", &[]));
    lost.peers[0].put("photo", "the beach");
    lost.peers[0].does(&["backup", "--content", &folder]);
    multiply(&folder, 2);
    for _ in 0..2 {
        let (code, report) = back_up(peer, &folder, &["--content", "--keep=1"]);
        assert_eq!((code, &report["others"]), (0, &json!([1, 2].map(|n| format!("{folder}/{}", list(n))))));
    }
    assert_eq!(lists(&folder), [1, 2, 4]);
    let newest_other = format!("{folder}/{}", list(2));
    for command in [["backup", "--content", &folder], ["restore", "--dry-run", &folder]] {
        let said = String::from_utf8(peer.ctl(&command).stderr).unwrap();
        assert!(said.contains("2 backups of another") && said.contains(&newest_other), "{said}");
    }
    peer.does(&["restore", &newest_other]);
    assert_eq!(peer.read("photo"), "the beach");

    for name in [list(3), "../backup/pinset-000001.ndjson".into(), "manifest-000001.json".into()] {
        peer.refuses(&["backup", "--drop", &name, &folder], "has no backup");
    }
    peer.does(&["backup", "--drop", &format!("{folder}/{}", list(1)), &folder]);
    assert!(!Path::new(&folder).join("manifest-000001.json").exists());
    back_up(peer, &folder, &["--content", "--keep=3", "--take-over"]);
    assert_eq!(lists(&folder), [2, 4, 5]);
    back_up(peer, &folder, &["--content", "--keep=3"]);
    assert_eq!(lists(&folder), [4, 5, 6], "the permission lasts");
}

#[test]
fn a_schedule_rotates_only_the_other_backups_that_it_was_allowed_to_take_over() {
    let disk = tempfile::tempdir().unwrap();
    let (other, cluster) = (Cluster::of(1), cluster_with(1, disk.path()));
    let (peer, folder) = (&cluster.peers[0], format!("{}/pinfold-backup", disk.path().display()));
    back_up(&other.peers[0], &folder, &["--content"]);
    peer.put("diary", "one");
    peer.does(&[SET_UP, &["--keep=1", "--take-over"]].concat());
    assert_eq!(lists(&folder), [2]);
    back_up(&other.peers[0], &folder, &["--content"]);
    peer.does(&["backup-schedule", "--now", "--wait"]);
    assert_eq!(lists(&folder), [3, 4]);
}

#[test]
fn failed_runs_and_those_without_content_rotate_beside_the_last_good_one() {
    let cluster = Cluster::of(1);
    let (peer, folder) = (&cluster.peers[0], cluster.local("backup", &[]));
    assert_eq!(back_up(peer, &folder, &["--content"]).0, 0);
    peer.put("photo", "a photo that rots");
    overwrite(&peer.folder.join("ipfs"), b"a photo that rots");
    for _ in 0..2 {
        assert_eq!(back_up(peer, &folder, &["--content", "--keep=1"]).0, 1);
    }
    assert_eq!(lists(&folder), [1, 3]);
    for _ in 0..2 {
        back_up(peer, &folder, &["--keep=1"]);
    }
    assert_eq!(lists(&folder), [1, 3, 5]);
    let last_good = format!("{folder}/{}", list(1));
    peer.does(&["backup", "--verify", &last_good]);
    for (command, told) in [(["backup", "--keep=1"], "stays because"), (["restore", "--dry-run"], "is older")]
    {
        let said = String::from_utf8(peer.ctl(&[command[0], command[1], &folder]).stderr).unwrap();
        assert!(said.contains(&format!("{last_good} {told}")), "{said}");
    }
    peer.does(&["backup", "--drop", &list(1), &folder]);
    assert_eq!(lists(&folder), [3, 5]);
}

#[test]
fn the_unfinished_backup_of_another_cluster_is_taken_over_too() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let unfinished = format!("{}\n", json!({ "cid": support::cluster::cid_of(1) }));
    let folder = cluster.local("backup", &[("unfinished-0123456789abcdef.ndjson", &unfinished)]);
    let (_, report) = back_up(peer, &folder, &["--content", "--keep=1", "--take-over"]);
    assert_eq!((lists(&folder), &report["others"]), (vec![2], &json!([])));
}

#[test]
fn a_backup_whose_manifest_cannot_be_read_stays() {
    let cluster = Cluster::of(1);
    let (peer, folder) = (&cluster.peers[0], cluster.local("backup", &[]));
    back_up(peer, &folder, &[]);
    fs::write(Path::new(&folder).join("manifest-000001.json"), "garbage").unwrap();
    assert_eq!(back_up(peer, &folder, &["--keep=1"]).1["others"], json!([format!("{folder}/{}", list(1))]));
    assert_eq!(lists(&folder), [1, 2]);
}

#[test]
fn a_stop_keeps_its_list_apart_from_the_backups_in_the_same_folder() {
    let mut cluster = Cluster::of(1);
    let peer = &mut cluster.peers[0];
    let folder = peer.folder.join("backups");
    peer.put("note", "one");
    peer.does(&["backup", folder.to_str().unwrap()]);
    peer.stop();
    let lists =
        |folder: &std::path::Path| pinfold_state::transfer::BackupRotation::of(folder).unwrap().all().count();
    assert_eq!([lists(&folder), lists(&folder.join("lists"))], [1, 1]);
}
