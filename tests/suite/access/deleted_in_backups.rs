//! A backup can have the blocks of private files that were deleted for good. A restore keeps them private.

use super::deleted::{collect, is_refused};
use super::linking::hide_file;
use crate::public::direct_folders::{end_request, request};
use crate::public::restoring::restore_up_to;
use crate::support::cluster::{cid_of, ok, Cluster, Peer};
use crate::support::logins::{opened, Login, PASSWORD};
use serde_json::Value;

pub(super) const FILES: [(&str, &str); 2] =
    [("letter", "hi"), ("sub/will", "all that I have goes to my cat")];

fn with_split_batches() -> Cluster {
    let mut cluster = opened();
    cluster.peers[0].split_batches();
    cluster
}

/// A cluster with the private folder `own`, and an added folder in `place` whose pin an unfinished restore keeps from
/// being pruned. Also returns the CID of the second file.
pub(super) fn with_unpruned_folder(place: &str) -> (Cluster, String) {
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
    let (source, _, will) = with_linked_folder(false);
    let (peer, backup) = (&source.peers[0], source.local("backup", &[]));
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
    let (source, target) = (Cluster::with(1, |_, _| {}), opened());
    let peer = &source.peers[0];
    hide_file(peer);
    peer.does(&["add", "-r", &source.local("papers", &FILES)]);
    let will = peer.does(&["ls", "--cid", "papers/sub/will"]);
    // Without the request, a review between these steps gives the private file its own pin, which the restore leaves out.
    let keeping = request(peer, &peer.does(&["ls", "--cid", "papers"]));
    peer.does(&["mv", "papers/sub/will", "own"]);
    peer.wait_rounds("tree-update", 3);
    peer.runs("rm own/will; removed --forget own/will");
    end_request(peer, &keeping);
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

/// A cluster with a link to `own/papers`, by its CID or by its path. Also returns the CIDs of that folder and its second file.
fn with_linked_folder(by_cid: bool) -> (Cluster, String, String) {
    let cluster = opened();
    let peer = &cluster.peers[0];
    hide_file(peer);
    peer.does(&["add", "-r", "--into", "own", &cluster.local("papers", &FILES)]);
    let [papers, will] = ["own/papers", "own/papers/sub/will"].map(|path| peer.does(&["ls", "--cid", path]));
    peer.does(&["share", if by_cid { &papers } else { "own/papers" }]);
    peer.add_user("boss", &[]);
    (cluster, papers, will)
}

fn back_up_as_boss(peer: &Peer, backup: &str) {
    let (host, login) = (peer.rest().to_string(), format!("boss:{PASSWORD}"));
    ok(peer.ctl(&["--host", &host, "--basic-auth", &login, "-f", "backup", "--content", backup]));
}

fn restored_from(source: &Cluster) -> Cluster {
    let (target, backup) = (opened(), source.local("copy", &[]));
    source.peers[0].wait_rounds("tree-update", 3);
    source.peers[0].does(&["backup", "--content", &backup]);
    target.peers[0].does(&["restore", &backup]);
    target
}

#[test]
#[ignore = "slow: CPU time"]
fn an_unpinned_folder_that_a_share_link_keeps_stays_hidden() {
    for by_cid in [false, true] {
        let (source, papers, will) = with_linked_folder(by_cid);
        source.peers[0].does(&["pin", "rm", &papers]);
        let target = restored_from(&source);
        let peer = &target.peers[0];
        assert_eq!(read(peer, &peer.add_user("ann", &[]), &will), 403, "{by_cid}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_behind_a_link_to_a_cid_stays_hidden_through_two_restores() {
    let (source, _, will) = with_linked_folder(true);
    source.peers[0].runs("rm own/papers; removed --empty");
    let target = restored_from(&restored_from(&source));
    let peer = &target.peers[0];
    assert_eq!(read(peer, &peer.add_user("ann", &[]), &will), 403);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_backup_without_its_manifest_brings_back_nothing_that_only_links_keep() {
    let ((source, _, will), target) = (with_linked_folder(false), opened());
    let backup = source.local("backup", &[]);
    source.peers[0].runs(&format!("rm own/papers; removed --empty; backup --content {backup}"));
    std::fs::write(format!("{backup}/manifest-000001.json"), "?").unwrap();
    let peer = &target.peers[0];
    peer.refuses(&["restore", &backup], "manifest-000001.json");
    assert_eq!((peer.names("own"), peer.stores(&will)), (vec!["diary".to_owned()], false));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_private_file_that_an_unfinished_restore_still_lacked_stays_hidden() {
    let (first, second) = (opened(), with_split_batches());
    let (peer, backup) = (&first.peers[0], first.local("backup", &[]));
    hide_file(peer);
    peer.runs(&format!("mkdir m m/1 m/2 m/3; add -r {}", first.local("letters", &FILES)));
    let will = peer.does(&["ls", "--cid", "letters/sub/will"]);
    peer.runs(&format!("mv letters/sub/will own; backup --content {backup}"));
    restore_up_to(&second.peers[0], &backup, "m");
    second.peers[0].refuses(&["ls", "own/will"], "own");
    let target = restored_from(&second);
    let peer = &target.peers[0];
    assert_eq!(
        (read(peer, &peer.add_user("ann", &[]), &will), peer.read("letters/letter")),
        (403, "hi".into())
    );
}

#[test]
#[ignore = "slow: CPU time"]
fn a_common_file_that_an_unfinished_restore_still_lacked_is_not_hidden() {
    let (source, target) = (opened(), with_split_batches());
    let (peer, backup) = (&source.peers[0], source.local("backup", &[]));
    hide_file(peer);
    let names = ["a", "b", "c", "d", "e", "f", "g", "z"];
    peer.does(&["add", "-r", &source.local("big", &names.map(|name| (name, name)))]);
    let last = peer.does(&["ls", "--cid", "big/z"]);
    peer.does(&["backup", "--content", &backup]);
    restore_up_to(&target.peers[0], &backup, "big/a");
    target.peers[0].refuses(&["ls", "big/z"], "big");
    let third = restored_from(&target);
    let peer = &third.peers[0];
    assert_eq!(read(peer, &peer.add_user("ann", &[]), &last), 200);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_private_file_inside_a_common_pin_stays_hidden_if_no_manifest_names_it() {
    let source = opened();
    let (peer, backup) = (&source.peers[0], source.local("backup", &[]));
    hide_file(peer);
    peer.add_user("boss", &[]);
    peer.runs(&format!("add -r {}; share papers", source.local("papers", &FILES)));
    let will = peer.does(&["ls", "--cid", "papers/sub/will"]);
    peer.runs("mv papers/sub/will own");
    peer.wait_rounds("tree-update", 3);
    peer.does(&["backup", "--content", &backup]);
    back_up_as_boss(peer, &backup);
    peer.runs(&format!("rm own/will; removed --empty; backup --content {backup}"));
    std::fs::write(format!("{backup}/manifest-000003.json"), "?").unwrap();
    for number in [2, 3] {
        let target = opened();
        let peer = &target.peers[0];
        peer.ctl(&["restore", &format!("{backup}/pinset-00000{number}.ndjson")]);
        assert_eq!(peer.read("papers/letter"), "hi");
        assert_eq!(read(peer, &peer.add_user("ann", &[]), &will), 403, "{number}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_replaced_folder_with_a_link_comes_back_without_the_link() {
    let (source, target) = (opened(), opened());
    let (peer, backup) = (&source.peers[0], source.local("backup", &[]));
    peer.runs(&format!("mkdir own; add -r --into own {}; share own/papers", source.local("papers", &FILES)));
    let [papers, will] = ["own/papers", "own/papers/sub/will"].map(|path| peer.does(&["ls", "--cid", path]));
    let update = format!("POST /api/v0/pin/update?arg={papers}&arg={}", cid_of(1));
    assert_eq!(Login::default().status(peer.proxy(), &update), 200);
    Login::default().json(peer, "PATCH /files/own", r#"{"access":{"others":"none"}}"#);
    peer.does(&["backup", "--content", &backup]);
    assert!(!std::fs::read_to_string(format!("{backup}/pinset-000001.ndjson"))
        .unwrap()
        .contains("only_linked"));
    std::fs::write(format!("{backup}/manifest-000001.entries.ndjson"), "?").unwrap();
    let peer = &target.peers[0];
    peer.refuses(&["restore", &backup], "manifest-000001.entries.ndjson");
    assert!(peer.stores(&will) && peer.does(&["removed"]).contains("own/papers"));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_backup_over_the_network_leaves_out_a_linked_folder_that_has_become_private() {
    let (source, target) = (opened(), opened());
    let (peer, backup) = (&source.peers[0], source.local("backup", &[]));
    hide_file(peer);
    peer.add_user("boss", &[]);
    peer.runs(&format!("add -r {}; backup --content {backup}", source.local("papers", &FILES)));
    let will = peer.does(&["ls", "--cid", "papers/sub/will"]);
    peer.runs("share papers; mv papers own");
    peer.put("note", "common");
    back_up_as_boss(peer, &source.local("fresh", &[]));
    back_up_as_boss(peer, &backup);
    target.peers[0].does(&["restore", &format!("{backup}/pinset-000002.ndjson")]);
    assert!(!target.peers[0].stores(&will));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_backup_over_the_network_opens_no_deleted_file_that_a_move_in_removed_keeps() {
    let ((source, will), target) = (with_unpruned_folder("zoo"), opened());
    let (peer, backup) = (&source.peers[0], source.local("later", &[]));
    peer.add_user("boss", &[]);
    peer.runs(&format!("backup --content {backup}; mv zoo/papers/sub/will own; rm own/will"));
    peer.runs("removed --forget own/will; restore --discard");
    peer.wait_rounds("tree-update", 3);
    back_up_as_boss(peer, &backup);
    let peer = &target.peers[0];
    peer.does(&["restore", &format!("{backup}/pinset-000002.ndjson")]);
    assert_eq!(read(peer, &peer.add_user("ann", &[]), &will), 403);
}

#[test]
#[ignore = "slow: CPU time"]
fn restoring_a_backup_over_the_network_hides_nothing_if_nothing_was_private() {
    let cluster = opened();
    let (peer, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    peer.add_user("boss", &[]);
    peer.runs(&format!("add -r {}; share papers", cluster.local("papers", &FILES)));
    peer.runs("rm papers/sub/will; removed --empty");
    back_up_as_boss(peer, &backup);
    peer.does(&["restore", &backup]);
    back_up_as_boss(peer, &cluster.local("fresh", &[]));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_backup_over_the_network_has_a_replaced_folder_that_was_restricted_later() {
    for sharing in ["", "; share own/papers"] {
        let (source, target) = (opened(), opened());
        let (peer, backup) = (&source.peers[0], source.local("backup", &[]));
        peer.add_user("boss", &[]);
        peer.runs(&format!("mkdir own; add -r --into own {}{sharing}", source.local("papers", &FILES)));
        let [papers, will] =
            ["own/papers", "own/papers/sub/will"].map(|path| peer.does(&["ls", "--cid", path]));
        let update = format!("POST /api/v0/pin/update?arg={papers}&arg={}", cid_of(1));
        assert_eq!(Login::default().status(peer.proxy(), &update), 200);
        peer.runs("access own --owner boss --others none");
        assert_eq!(read(peer, &peer.add_user("tv", &["--read-only"]), &will), 403, "{sharing}");
        back_up_as_boss(peer, &backup);
        let peer = &target.peers[0];
        let reader = peer.add_user("ann", &[]);
        peer.add_user("boss", &[]);
        peer.does(&["restore", &backup]);
        assert_eq!(read(peer, &reader, &will), 403, "{sharing}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_backup_over_the_network_opens_no_file_that_its_user_has_unpinned() {
    let (source, target) = (opened(), opened());
    let (peer, backup) = (&source.peers[0], source.local("backup", &[]));
    peer.add_user("boss", &[]);
    peer.runs(&format!(
        "mkdir own; access own --owner boss --others none; add -r {}",
        source.local("papers", &FILES)
    ));
    peer.runs("share papers; rm papers/sub/will; removed --empty");
    let will = peer.add_bytes("will", FILES[1].1, &["--into", "own"]);
    peer.does(&["pin", "rm", &will]);
    back_up_as_boss(peer, &backup);
    let peer = &target.peers[0];
    let reader = peer.add_user("ann", &[]);
    peer.add_user("boss", &[]);
    peer.does(&["restore", &backup]);
    assert_eq!(read(peer, &reader, &will), 403);
}
