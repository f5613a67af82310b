//! A rewind does not reveal what a folder contained while the user had no access to it.

use super::{fill, member, now, removed};
use crate::support::logins::{opened, Login};
use std::io::{BufRead as _, BufReader};

#[test]
fn a_token_learns_nothing_of_what_its_folder_got_elsewhere() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let laptop = Login::named(peer, &["laptop", "--folder", "Backups"]);
    fill(peer, &["Backups/deleted/pack", "Backups/live/pack", "Family/note"]);
    let before = now();
    for name in ["deleted", "live"] {
        peer.does(&["mv", &format!("Backups/{name}"), "Family"]);
        peer.put(&format!("Family/{name}/secret"), "new");
        peer.put(&format!("Family/{name}/pack"), "changed");
    }
    peer.does(&["rm", "Family/deleted"]);
    let stream = laptop.begin(peer.rest(), "GET /events?files=true", 0);
    let mut events = BufReader::new(stream).lines().map(|line| line.expect("a line"));
    assert_eq!(events.next().as_deref(), Some("HTTP/1.1 200 OK"));

    peer.does(&["rewind", "Backups", &before]);
    assert_eq!(peer.read("Backups/deleted/pack"), "Backups/deleted/pack");
    assert_eq!([&laptop, &Login::default()].map(|login| removed(login, peer).len()), [0, 4]);
    peer.put("Backups/the-end", "");
    let heard: String = events.take_while(|line| !line.contains("the-end")).collect();
    assert!(heard.contains("Backups/live") && !heard.contains("secret"), "{heard}");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_rewind_of_several_commits_leaves_a_token_nothing_in_removed() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let laptop = Login::named(peer, &["laptop", "--folder", "Backups"]);
    fill(peer, &["Backups/repo/pack"]);
    let before = now();
    peer.does(&["mv", "Backups/repo", "/"]);
    for n in 0..1_010 {
        peer.json("POST", &format!("/files/repo/{n}"));
    }
    peer.does(&["rewind", "Backups", &before]);
    assert_eq!((peer.names("Backups/repo").len(), removed(&laptop, peer).len()), (1, 0));
}

#[test]
fn wider_rights_reveal_no_former_names() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let (ann, tim) = (member(peer, "ann"), peer.add_user("tim", &[]));
    peer.does(&["mkdir", "secret0"]);
    peer.does(&["access", "secret0", "--write", "ann", "--owner", "ann"]);
    fill(peer, &["secret0/secret1", "secret0/secret2", "secret0/known"]);
    let before = now();
    for (from, to) in [("secret0", "Club"), ("Club/secret1", "Club/notes"), ("Club/secret2", "ann/kept")] {
        peer.does(&["mv", from, to]);
    }
    peer.does(&["access", "Club", "--write", "ann", "--write", "tim"]);
    peer.does(&["mv", "Club/known", "Club/renamed"]);

    let plan = |folder: &str| format!("POST /rewind/{folder}?to={before}&dry-run=true");
    for request in [plan("Club"), plan(""), "GET /allocations?tree=true".to_owned()] {
        let answer = tim.ask(peer, &request, "").1;
        assert!(answer.contains("known") && !answer.contains("secret"), "{answer}");
    }
    ann.json(peer, &format!("POST /rewind/Club?to={before}"), "");
    assert_eq!(peer.names("Club"), ["known", "secret1", "secret2"]);
}

#[test]
fn wider_rights_do_not_reach_the_newer_files_of_a_removed_folder() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let (_, tim) = (member(peer, "ann"), member(peer, "tim"));
    fill(peer, &["Club/changed/old", "Club/same/old"]);
    peer.does(&["access", "Club", "--write", "ann"]);
    let before = now();
    peer.put("Club/changed/secret", "new");
    peer.does(&["rm", "Club/changed", "Club/same"]);
    peer.does(&["access", "Club", "--write", "ann", "--write", "tim"]);
    let report = peer.json("POST", &format!("/rewind/Club?to={before}"));
    assert_eq!(removed(&tim, peer).len(), 0);
    assert_eq!(report["skipped"][0]["path"], "Club/changed");
    assert_eq!(peer.names("Club"), ["same"]);
}
