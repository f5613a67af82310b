//! `pin import` of a list with folders. Unlike a restore, it takes no claims, and brings no content.

use super::gateway::home;
use super::half_restored::FILES;
use super::restoring::{catch_up, status};
use crate::support::clock::Clock;
use crate::support::cluster::{Cluster, Peer};
use crate::support::files::becomes;
use serde_json::json;

struct Listed {
    cluster: Cluster,
    list: String,
    folder: String,
    last_file: String,
}

/// The list of a folder that is deleted after `meanwhile`. Its blocks are still there.
fn listed(meanwhile: &str) -> Listed {
    let mut cluster = home(&json!({}));
    cluster.peers[0].split_batches();
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.add_user("ann", &[]);
    let folder = board.does(&["add", "-Qr", &cluster.local("trip", &FILES)]);
    let last_file = board.does(&["ls", "--cid", "trip/in/z"]);
    board.runs(&format!("backup {backup}; {meanwhile}; rm trip; removed --empty"));
    becomes(false, || is_pinned(board, &folder));
    Listed { cluster, list: format!("{backup}/pinset-000001.ndjson"), folder, last_file }
}

fn is_pinned(board: &Peer, cid: &str) -> bool {
    board.request("GET", &format!("/allocations/{cid}")).expect("an answer").0 == 200
}

fn stop_import(board: &Peer, list: &str) {
    // `ls` would also look into the plain pin.
    for commits in (1..).take_while(|_| board.dav("PROPFIND trip/in", &[("Depth", "0")], "").status != 207) {
        board.stopping_after(commits, || board.refuses(&["pin", "import", list], "PINFOLD_TEST_COMMITS"));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_stopped_import_keeps_its_content_until_it_is_repeated() {
    for meanwhile in ["restore OTHER", "mkdir trip/in/new; rm trip/a; removed --empty"] {
        let Listed { cluster, list, folder, .. } = listed("");
        let (board, other) = (&cluster.peers[0], cluster.local("other", &[]));
        board.put("note", "milk");
        board.does(&["backup", "--content", &other]);
        stop_import(board, &list);
        board.runs(&meanwhile.replace("OTHER", &other));
        board.wait_rounds("tree-update", 3);
        assert!(is_pinned(board, &folder), "{meanwhile}");
        board.runs(&format!("ipfs gc; pin import {list}"));
        assert_eq!(board.read("trip/in/z"), "four", "{meanwhile}");
        assert_eq!(board.does(&["restore", "--discard"]), "discarded 0 unfinished restores", "{meanwhile}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn discarding_ends_a_stopped_import() {
    let Listed { cluster, list, folder, .. } = listed("");
    let board = &cluster.peers[0];
    stop_import(board, &list);
    let discard = || board.does(&["restore", "--discard"]);
    assert_eq!([discard(), discard()], ["discarded 1 unfinished restore", "discarded 0 unfinished restores"]);
    becomes(false, || is_pinned(board, &folder));
    assert_eq!(board.read("trip/a"), "one");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_stopped_import_ends_after_a_week() {
    let Listed { mut cluster, list, folder, .. } = listed("");
    let Some(clock) = Clock::new(&cluster.path("")) else { return };
    let board = &mut cluster.peers[0];
    stop_import(board, &list);
    board.kill();
    board.edit(|config| config["cluster"]["state_sync_interval"] = json!("200ms"));
    clock.start(board);
    clock.set(6 * 24 * 3_600);
    board.wait_rounds("tree-expiry", 2);
    board.wait_rounds("tree-update", 2);
    assert!(is_pinned(board, &folder));
    clock.set(8 * 24 * 3_600);
    becomes(false, || is_pinned(board, &folder));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_change_in_a_half_imported_folder_publishes_no_private_file() {
    // The copy keeps a pruned pin of the folder, and the upload has its own.
    for is_copy in [true, false] {
        let Listed { cluster, list, last_file, .. } = listed(if is_copy { "cp trip/in/z ann" } else { "" });
        let board = &cluster.peers[0];
        if !is_copy {
            board.does(&["add", "--into", "ann", &format!("{}/in/z", cluster.local("trip", &[]))]);
        }
        stop_import(board, &list);
        board.runs("public --all; mkdir trip/in/new");
        catch_up(board, "later");
        assert_eq!(status(board, &last_file), 404, "{is_copy}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_complete_import_leaves_no_pin_of_a_folder_that_has_lost_a_file() {
    let Listed { cluster, list, folder, last_file } = listed("mv trip/in/z ann");
    let board = &cluster.peers[0];
    board.runs(&format!("pin import {list}; public --all"));
    catch_up(board, "later");
    assert_eq!(status(board, &last_file), 404);
    becomes(false, || is_pinned(board, &folder));
    board.runs("ipfs gc");
    assert_eq!([board.read("trip/in/b"), board.read("ann/z")], ["two", "four"]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_list_that_is_cut_off_is_reported_and_can_be_continued() {
    let Listed { cluster, list, last_file, .. } = listed("cp trip/in/z ann");
    let board = &cluster.peers[0];
    let whole = std::fs::read_to_string(&list).unwrap();
    let cut = whole.lines().map(|line| {
        let mut line: serde_json::Value = serde_json::from_str(line).unwrap();
        if let Some(records) = line.get_mut("tree").and_then(|tree| tree.as_array_mut()) {
            records.retain(|record| record["entry"]["name"] != "z");
        }
        format!("{line}\n")
    });
    let cut = format!("{}/list", cluster.local("cut", &[("list", &String::from_iter(cut))]));
    board.refuses(&["pin", "import", &cut], "ends in the middle of a folder");
    board.runs("public --all");
    catch_up(board, "later");
    assert_eq!(status(board, &last_file), 404);
    board.does(&["pin", "import", &list]);
    assert_eq!(board.read("trip/in/z"), "four");
}
