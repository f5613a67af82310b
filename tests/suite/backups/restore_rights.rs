//! A restore does not undo decisions about rights, and finds what was in Removed.

use crate::support::cluster::{ok, pinfold, Cluster, Peer};
use crate::support::logins::{opened, Login, PASSWORD};
use serde_json::json;

fn set_others(peer: &Peer, level: &str) {
    Login::default().json(
        peer,
        "PATCH /files/Taxes",
        &json!({ "access": { "owner": "ann", "others": level } }).to_string(),
    );
}

#[test]
fn a_file_keeps_its_readers_if_its_folder_was_opened_since() {
    let cluster = opened();
    let (peer, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    let (ann, guest) = (peer.add_user("ann", &[]), peer.add_user("gus", &["--role", "guest"]));
    peer.does(&["mkdir", "Taxes"]);
    set_others(peer, "none");
    for name in ["kept", "deleted", "removed"] {
        peer.put(&format!("Taxes/{name}"), name);
    }
    peer.does(&["backup", "--content", &backup]);
    peer.does(&["rm", "Taxes/deleted"]);
    peer.does(&["removed", "--empty"]);
    peer.does(&["rm", "Taxes/removed"]);
    set_others(peer, "read");
    for _ in 0..2 {
        peer.does(&["restore", &backup]);
        assert_eq!(
            [peer.names("Taxes"), peer.names("Taxes%20(2)")],
            [&["kept"][..], &["deleted", "removed"]]
        );
        assert_eq!(
            [&ann, &guest].map(|login| login.status(peer.rest(), "GET /files/Taxes%20(2)/deleted")),
            [200, 404]
        );
        assert_eq!(peer.names("").len(), 4);
    }
}

#[test]
fn a_link_or_a_mark_that_has_ended_here_stays_ended() {
    let (old, new) = (Cluster::of(1), Cluster::of(1));
    let (peer, backup) = (&old.peers[0], old.local("backup", &[]));
    peer.does(&["mkdir", "Site"]);
    peer.put("Site/page", "a page");
    peer.does(&["public", "Site"]);
    let link = Login::default().json(peer, "POST /links", r#"{"file":"Site","follow":true}"#);
    peer.does(&["backup", "--content", &backup]);
    new.peers[0].does(&["restore", &backup]);
    for peer in [peer, &new.peers[0]] {
        let is_shared = || {
            [
                peer.json("GET", "/files/Site?format=stat")["public"] == true,
                peer.request("GET", link["path"].as_str().unwrap()).unwrap().0 < 400,
            ]
        };
        assert_eq!(is_shared(), [true; 2]);
        peer.does(&["private", "Site"]);
        peer.does(&["share", "rm", link["id"].as_str().unwrap()]);
        let (code, report) = peer.report(&["restore", "--accounts", &backup]);
        assert_eq!(
            (code, is_shared(), report["notes"].to_string().matches("stays ended").count()),
            (0, [false; 2], 2),
            "{report}"
        );
    }
}

#[test]
fn a_path_that_the_backup_has_only_in_removed_comes_back() {
    let (old, new) = (Cluster::of(1), Cluster::of(1));
    let (peer, backup) = (&old.peers[0], old.local("backup", &[]));
    peer.does(&["mkdir", "Work", "Drafts"]);
    for (path, content) in
        [("Work/thesis", "first"), ("Work/thesis", "final"), ("Drafts/one", "final"), ("Drafts/two", "other")]
    {
        peer.put(path, content);
    }
    peer.does(&["rm", "Work/thesis", "Drafts"]);
    peer.does(&["backup", "--content", &backup]);
    for peer in [peer, &new.peers[0], &new.peers[0]] {
        for path in ["Work/thesis", "Drafts/one"] {
            peer.does(&["restore", "--only", path, &backup]);
            assert_eq!(peer.read(path), "final");
        }
        assert_eq!([peer.names("Work"), peer.names("Drafts")], [["thesis"], ["one"]]);
    }
}

#[test]
fn the_mark_of_an_upload_comes_back_once() {
    let (old, new) = (Cluster::of(1), Cluster::of(1));
    let (cid, backup, peer) = (
        old.peers[0].add_bytes("poster", "a poster", &["--public"]),
        old.local("backup", &[]),
        &new.peers[0],
    );
    old.peers[0].does(&["backup", "--content", &backup]);
    for mark in [json!("true"), json!(null)] {
        peer.does(&["restore", &backup]);
        assert_eq!(peer.json("GET", &format!("/allocations/{cid}"))["metadata"]["pinfold.public"], mark);
        peer.does(&["rm", "poster"]);
        peer.does(&["removed", "--empty"]);
    }
}

#[test]
fn continuing_a_restore_does_not_bring_back_a_mark_again() {
    let (old, mut new) = (Cluster::of(1), Cluster::of(1));
    new.peers[0].split_batches();
    let (cid, backup, peer) = (
        old.peers[0].add_bytes("poster", "a poster", &["--public"]),
        old.local("backup", &[]),
        &new.peers[0],
    );
    old.peers[0].does(&["backup", "--content", &backup]);
    for commits in (1..20).take_while(|_| peer.names("").is_empty()) {
        peer.stopping_after(commits, || peer.refuses(&["restore", &backup], "PINFOLD_TEST_COMMITS"));
    }
    peer.does(&["rm", "poster"]);
    peer.does(&["removed", "--restore", "poster"]);
    peer.does(&["restore", &backup]);
    assert_eq!(peer.json("GET", &format!("/allocations/{cid}"))["metadata"]["pinfold.public"], json!(null));
}

#[test]
#[ignore = "slow: CPU time"]
fn an_admin_on_the_network_restores_a_plain_pin_that_contains_added_folders() {
    let (old, new) = (Cluster::of(1), opened());
    let (peer, backup) = (&old.peers[0], old.local("backup", &[]));
    let outer = old.local("outer", &[("inner/a", "one"), ("inner/b", "two"), ("c", "three")]);
    let root = peer.does(&["add", "-Qr", "--no-pin", &outer]);
    peer.runs(&format!("pin add --wait {root}; add -r {outer}/inner; backup --content {backup}"));
    let peer = &new.peers[0];
    peer.add_user("ann", &[]);
    let remote = ["--host", &peer.url(), "--basic-auth", &format!("ann:{PASSWORD}"), "--force-http"];
    ok(pinfold().args(remote).args(["restore", &backup]).output().unwrap());
    assert!(peer.pinned_cids().contains(&root));
    assert_eq!(peer.read("inner/b"), "two");
}
