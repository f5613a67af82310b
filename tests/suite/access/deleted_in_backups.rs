//! A backup can have the blocks of private files that were deleted for good. A restore keeps them private.

use super::deleted::{collect, is_refused};
use super::linking::hide_file;
use crate::public::restoring::restore_up_to;
use crate::support::cluster::{ok, Cluster, Peer};
use crate::support::logins::{opened, Login};
use serde_json::Value;

const FILES: [(&str, &str); 2] = [("letter", "hi"), ("sub/will", "all that I have goes to my cat")];

fn with_split_batches() -> Cluster {
    let mut cluster = opened();
    cluster.peers[0].split_batches();
    cluster
}

/// A cluster with the private folder `own`, and an added folder in `place` whose pin an unfinished restore keeps from
/// being pruned. Also returns the CID of the second file.
fn with_unpruned_folder(place: &str) -> (Cluster, String) {
    let (first, cluster) = (opened(), with_split_batches());
    let (peer, backup) = (&first.peers[0], first.local("backup", &[]));
    hide_file(peer);
    let papers = first.local("papers", &FILES);
    peer.runs(&format!(
        "mkdir zoo; add -r --into {place} {papers}; mkdir zz zz/1 zz/2 zz/3; backup --content {backup}"
    ));
    restore_up_to(&cluster.peers[0], &backup, "zz");
    (cluster, peer.does(&["ls", "--cid", &format!("{place}/papers/sub/will")]))
}

fn read(peer: &Peer, user: &Login, cid: &str) -> u16 {
    assert!(peer.stores(cid), "the backup lacks the file");
    user.status(peer.rest(), &format!("GET /ipfs/{cid}"))
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_that_an_unpruned_pin_has_stays_hidden() {
    let (source, will) = with_unpruned_folder("own");
    let (peer, backup) = (&source.peers[0], source.local("later", &[]));
    peer.runs(&format!("rm own/papers/sub/will; removed --empty; backup --content {backup}"));
    let stream = peer.ctl(&["backup", "--content", "-"]).stdout;
    for way in ["whole", "only", "stopped"] {
        let target = with_split_batches();
        let peer = &target.peers[0];
        let admin = peer.add_user("boss", &[]);
        match way {
            "whole" => peer.runs(&format!("restore --no-accounts {backup}")),
            "only" => drop(ok(peer.fed(&["restore", "--only", "own/papers/letter", "-"], &stream))),
            _ => restore_up_to(peer, &backup, "own"),
        }
        assert_eq!(read(peer, &admin, &will), 403, "{way}");
        peer.runs("restore --discard");
        assert_eq!(read(peer, &admin, &will), 403, "{way}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_collection_before_the_blocks_arrive_opens_nothing() {
    let (source, will) = with_unpruned_folder("own");
    let (peer, backup) = (&source.peers[0], source.local("later", &[]));
    peer.runs(&format!("rm own/papers/sub/will; removed --empty; backup --content {backup}"));
    let target = with_split_batches();
    let peer = &target.peers[0];
    let admin = peer.add_user("boss", &[]);
    for commits in (1..).take_while(|_| !is_refused(peer, &admin, &will)) {
        peer.stopping_after(commits, || peer.refuses(&["restore", &backup], "PINFOLD_TEST_COMMITS"));
    }
    collect(peer);
    assert!(!peer.stores(&will) && is_refused(peer, &admin, &will));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_that_was_deleted_from_a_common_folder_stays_as_private_as_its_copy() {
    let (source, will) = with_unpruned_folder("zoo");
    let peer = &source.peers[0];
    assert_eq!(peer.add_bytes("will", FILES[1].1, &["--into", "own"]), will);
    peer.runs("rm zoo/papers/sub/will; removed --empty");
    let stream = peer.ctl(&["backup", "--content", "-"]).stdout;
    let target = opened();
    let peer = &target.peers[0];
    let admin = peer.add_user("boss", &[]);
    ok(peer.fed(&["restore", "--only", "zoo/papers/letter", "-"], &stream));
    assert_eq!(read(peer, &admin, &will), 403);
    assert_eq!(admin.ask(peer, "GET /files/zoo/papers/letter", "").1, "hi");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_that_only_a_share_link_keeps_stays_hidden() {
    let source = opened();
    let (peer, backup) = (&source.peers[0], source.local("backup", &[]));
    hide_file(peer);
    peer.runs(&format!("add -r --into own {}; share own/papers", source.local("papers", &FILES)));
    let will = peer.does(&["ls", "--cid", "own/papers/sub/will"]);
    peer.add_user("boss", &[]);
    peer.runs("rm own/papers; removed --empty");
    peer.wait_rounds("tree-update", 3);
    peer.does(&["backup", "--content", &backup]);
    let mut stream = peer.ctl(&["backup", "--content", "-"]).stdout;
    // The first byte of the first manifest. The second one comes after the content.
    stream[512] = b'?';
    for is_stream in [false, true] {
        let target = opened();
        let peer = &target.peers[0];
        ok(if is_stream { peer.fed(&["restore", "-"], &stream) } else { peer.ctl(&["restore", &backup]) });
        assert_eq!(read(peer, &peer.add_user("ann", &[]), &will), 403, "{is_stream}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_that_was_moved_to_a_private_folder_and_deleted_there_stays_hidden() {
    let (source, target) = (opened(), opened());
    let peer = &source.peers[0];
    hide_file(peer);
    peer.does(&["add", "-r", &source.local("papers", &FILES)]);
    let will = peer.does(&["ls", "--cid", "papers/sub/will"]);
    peer.runs("mv papers/sub/will own; rm own/will; removed --forget own/will");
    peer.wait_rounds("tree-update", 3);
    let stream = peer.ctl(&["backup", "--content", "-"]).stdout;
    let peer = &target.peers[0];
    ok(peer.fed(&["restore", "--only", "papers/letter", "-"], &stream));
    assert_eq!(read(peer, &peer.add_user("boss", &[]), &will), 403);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_that_the_manifest_does_not_name_is_found_in_the_folder() {
    let (source, will) = with_unpruned_folder("own");
    let (peer, backup) = (&source.peers[0], source.local("later", &[]));
    peer.runs(&format!("rm own/papers/sub/will; removed --empty; backup --content {backup}"));
    // As in a backup over the network, or of an older release.
    let path = format!("{backup}/manifest-000001.json");
    let mut manifest: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    assert!(manifest.as_object_mut().unwrap().remove("deleted").is_some());
    std::fs::write(&path, manifest.to_string()).unwrap();
    let target = with_split_batches();
    let peer = &target.peers[0];
    let admin = peer.add_user("boss", &[]);
    restore_up_to(peer, &backup, "own");
    assert_eq!(read(peer, &admin, &will), 403);
    peer.runs(&format!("restore --no-accounts {backup}"));
    assert_eq!((read(peer, &admin, &will), peer.read("own/papers/letter")), (403, "hi".into()));
}
