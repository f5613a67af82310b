//! What the commands, the page and the alerts say about each kept backup.

use super::backup_rotation::list;
use super::scheduled_backups::{alerts, cluster_with, status, NOW, SET_UP};
use crate::support::cluster::{cid_of, ok, Cluster, Peer};
use crate::support::damage::{only_archive, overwrite};
use serde_json::json;
use std::fs;

/// The backups that the page offers as complete, newest first.
pub(super) fn complete_on_page(peer: &Peer) -> Vec<u64> {
    let places = peer.json("GET", &format!("/backups/{}/places", peer.id()));
    let backups = places[0]["folders"][0]["backups"].as_array().into_iter().flatten();
    backups
        .filter(|backup| backup["complete"] == true)
        .filter_map(|backup| backup["number"].as_u64())
        .collect()
}

#[test]
fn an_older_backup_that_lacks_an_archive_is_named_everywhere_until_it_is_mended_or_dropped() {
    let disk = tempfile::tempdir().unwrap();
    let cluster = cluster_with(1, disk.path());
    let (peer, folder) = (&cluster.peers[0], format!("{}/pinfold-backup", disk.path().display()));
    let webhook = alerts(peer);
    peer.put("old", "one");
    peer.does(SET_UP);
    let (archive, aside) = (only_archive(&folder), disk.path().join("aside"));
    peer.does(&["rm", "old"]);
    peer.does(&["removed", "--empty"]);
    peer.put("new", "two");
    peer.does(NOW);

    fs::rename(&archive, &aside).unwrap();
    peer.refuses(&["backup", "--verify", &folder], &format!("{} is damaged", list(1)));
    assert_eq!(complete_on_page(peer), [2]);
    peer.does(&["backup", "--verify", &format!("{folder}/{}", list(2))]);
    let said = peer.does(NOW);
    assert!(
        said.contains(&format!("1 damaged backup ({}", list(1))) && said.contains("no space is freed"),
        "{said}"
    );
    webhook.wait_for("backup begun p0");

    fs::rename(&aside, &archive).unwrap();
    assert!(!peer.does(NOW).contains("damaged"));
    assert_eq!(complete_on_page(peer), [2, 1]);

    fs::remove_file(format!("{folder}/{}", list(1))).unwrap();
    peer.does(NOW);
    assert!(peer.does(&["overview"]).contains(&format!("backup --drop {} {folder}", list(1))));
    assert!(archive.exists());
    peer.does(&["backup", "--drop", &list(1), &folder]);
    assert!(!peer.does(NOW).contains("damaged") && !archive.exists());
}

#[test]
fn a_failed_run_says_that_the_last_good_backup_is_damaged() {
    let disk = tempfile::tempdir().unwrap();
    let cluster = cluster_with(1, disk.path());
    let peer = &cluster.peers[0];
    peer.put("photo", "a photo that rots");
    peer.does(SET_UP);
    overwrite(&peer.folder.join("ipfs"), b"a photo that rots");
    fs::remove_file(only_archive(disk.path().join("pinfold-backup"))).unwrap();
    peer.refuses(NOW, "the last good one is damaged");
}

#[test]
fn a_pin_that_was_never_fetched_fails_no_backup_but_one_that_was_lost_does() {
    let disk = tempfile::tempdir().unwrap();
    let cluster = cluster_with(1, disk.path());
    let (peer, folder) = (&cluster.peers[0], format!("{}/pinfold-backup", disk.path().display()));
    peer.put("note", "milk");
    peer.json("POST", &format!("/pins/{}", cid_of(1)));
    assert!(peer.does(SET_UP).contains("1 pin, which the cluster has never fetched"));
    assert_eq!((complete_on_page(peer), &status(peer)["findings"]["flagged"]), (vec![1], &json!([])));
    peer.does(&["backup", "--verify", &folder]);
    let stream = peer.ctl(&["backup", "--content", "-"]);
    assert!(stream.status.success());
    ok(peer.fed(&["backup", "--verify", "-"], &stream.stdout));
    let target = Cluster::of(1);
    target.peers[0].does(&["restore", &folder]);
    assert!(target.peers[0].pinned_cids().contains(&cid_of(1)));

    let site = peer.put("site", "a site that rots");
    peer.does(&["pin", "add", "--wait", &site]);
    peer.does(&["rm", "site"]);
    peer.does(&["removed", "--empty"]);
    overwrite(&peer.folder.join("ipfs"), b"a site that rots");
    peer.refuses(NOW, "all but 1 pin");
}
