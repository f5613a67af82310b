//! A folder that a restore has left with its CID, but without all of its files.

use super::gateway::home;
use super::restoring::{back_up, catch_up, restore_up_to, status};
use crate::support::cluster::Cluster;
use crate::support::files::becomes;
use crate::support::mirrors::parts_on;
use serde_json::json;

const FILES: [(&str, &str); 4] = [("a", "one"), ("in/b", "two"), ("in/c", "three"), ("in/z", "four")];

fn half_restored() -> Cluster {
    half_restored_after("")
}

/// `keeping` runs before the folder is deleted. If it makes the folder's pin stay, the restore takes no claim on that.
fn half_restored_after(keeping: &str) -> Cluster {
    let mut cluster = home(&json!({}));
    cluster.peers[0].split_batches();
    let board = &cluster.peers[0];
    let (folder, backup) = (board.does(&["add", "-Qr", &cluster.local("trip", &FILES)]), back_up(&cluster));
    board.runs(&format!("{keeping}; rm trip; removed --empty"));
    becomes(!keeping.is_empty(), || {
        board.request("GET", &format!("/allocations/{folder}")).expect("an answer").0 == 200
    });
    restore_up_to(board, &backup, "trip/in");
    assert!(!board.ctl(&["ls", "trip/in/z"]).status.success());
    cluster
}

#[test]
#[ignore = "slow: CPU time"]
fn an_upload_of_the_whole_folder_is_no_repetition() {
    for (keeping, flag, place) in [
        ("", "-Q", "trip (2)"),
        ("", "--replace=trip", "trip"),
        ("", "--merge", "trip"),
        ("cp trip copy", "--replace=trip", "trip"),
    ] {
        let cluster = half_restored_after(keeping);
        let board = &cluster.peers[0];
        board.does(&["add", "-r", flag, &cluster.local("trip", &[])]);
        board.runs("restore --discard; ipfs gc");
        for (name, content) in FILES {
            assert_eq!(board.does(&["cat", &format!("{place}/{name}")]), content, "{flag}");
        }
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn its_former_name_does_not_stand_for_its_cid() {
    let cluster = half_restored();
    cluster.peers[0].does(&["mv", "trip", "moved"]);
    assert!(!cluster.peers[0].ctl(&["share", "trip"]).status.success());
}

#[test]
#[ignore = "slow: CPU time"]
fn a_source_offers_only_the_files_that_are_back() {
    let cluster = half_restored();
    let (board, stick) = (&cluster.peers[0], cluster.local("stick", &[("other", "not ours")]));
    board.runs(&format!("mirror offer trip; mirror sync --assign trip {stick}"));
    let carried = Vec::from_iter(parts_on(&stick).iter().flat_map(|part| std::fs::read(part).unwrap()));
    let names = |content: &str| {
        let cid: cid::Cid = board.add_bytes("file", content, &["--no-pin"]).parse().unwrap();
        carried.windows(32).any(|bytes| bytes == cid.hash().digest())
    };
    assert_eq!(["one", "four"].map(names), [true, false]);
}

#[test]
#[ignore = "slow: CPU time"]
fn its_pruned_pin_lacks_what_a_subfolder_lacks() {
    let cluster = half_restored();
    let board = &cluster.peers[0];
    let [present, missing] = ["one", "four"].map(|content| board.add_bytes("file", content, &["--no-pin"]));
    board.runs("public --all; restore --discard");
    becomes(200, || status(board, &present));
    assert_eq!(status(board, &missing), 404);
}

#[test]
#[ignore = "slow: CPU time"]
fn it_does_not_publish_a_private_copy_that_has_kept_its_pin() {
    let cluster = half_restored_after("mkdir own; access own --others none; cp trip own");
    let board = &cluster.peers[0];
    let missing = board.add_bytes("file", "four", &["--no-pin"]);
    let folder = board.does(&["ls", "--cid", "own/trip"]);
    let endings = ["public --all", "pin rm CID", "removed --restore trip", "restore --discard"];
    for (number, ending) in endings.into_iter().enumerate() {
        board.runs(&ending.replace("CID", &folder));
        board.wait_rounds("tree-update", 2);
        catch_up(board, &format!("later{number}"));
        assert_eq!(status(board, &missing), 404, "{ending}");
    }
    board.does(&["restore", &cluster.local("backup", &[])]);
    becomes(200, || status(board, &missing));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_folder_that_returns_to_removed_without_a_file_loses_its_cid() {
    for meanwhile in ["", "rm ann/z"] {
        let cluster = home(&json!({}));
        let board = &cluster.peers[0];
        board.add_user("ann", &[]);
        let folder = board.does(&["add", "-Qr", &cluster.local("trip", &FILES)]);
        let moved = board.does(&["ls", "--cid", "trip/in/z"]);
        board.does(&["rm", "trip"]);
        let backup = back_up(&cluster);
        board.runs("public --all; removed --restore trip; mv trip/in/z ann; rm trip; removed --empty");
        becomes(404, || board.request("GET", &format!("/allocations/{folder}")).unwrap().0);
        board.runs(&format!("{meanwhile}; restore {backup}; removed --restore trip"));
        assert_ne!(board.does(&["ls", "--cid", "trip"]), folder);
        let present = board.does(&["ls", "--cid", "trip/a"]);
        becomes(200, || status(board, &present));
        assert_eq!(status(board, &moved), 404, "{meanwhile}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_repeated_restore_reads_no_folder_that_it_has_finished() {
    let (first, mut second) = (Cluster::of(1), Cluster::of(1));
    let (board, list) = (&first.peers[0], first.local("list", &[]));
    let folder = board.does(&["add", "-Qr", &first.local("trip", &FILES)]);
    board.does(&["backup", &list]);
    second.peers[0].split_batches();
    let board = &second.peers[0];
    restore_up_to(board, &list, "trip/in");
    board.ctl(&["restore", &list]);
    // No board has its blocks.
    assert_eq!(board.does(&["ls", "--cid", "trip"]), folder);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_whole_copy_stays_public_and_no_review_keeps_the_restore_from_continuing() {
    let cluster = half_restored_after("cp trip copy; cp trip spare");
    let board = &cluster.peers[0];
    let (folder, missing) = (board.does(&["ls", "--cid", "copy"]), board.does(&["ls", "--cid", "copy/in/z"]));
    board.runs("public --all; rm spare; removed --empty");
    board.wait_rounds("tree-update", 2);
    becomes(200, || status(board, &missing));
    board.does(&["restore", &cluster.local("backup", &[])]);
    // Only an added folder that still has its CID can be unpinned.
    board.does(&["pin", "rm", &folder]);
    assert_eq!(board.names(""), ["copy"]);
}

#[test]
#[ignore = "slow: CPU time"]
fn another_restore_does_not_make_it_whole() {
    let cluster = half_restored();
    let (board, meanwhile) = (&cluster.peers[0], cluster.local("meanwhile", &[]));
    let [present, missing] = ["one", "four"].map(|content| board.add_bytes("file", content, &["--no-pin"]));
    board.runs(&format!("public --all; backup --content {meanwhile}; restore {meanwhile}"));
    catch_up(board, "later");
    assert_eq!(status(board, &missing), 404);
    board.runs("restore --discard");
    becomes(200, || status(board, &present));
    assert_eq!(status(board, &missing), 404);
}
