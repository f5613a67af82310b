//! `pin import` of a list with folders. Unlike a restore, it takes no claims, and brings no content.

use super::gateway::home;
use super::half_restored::{without_last_file, FILES};
use super::restoring::{catch_up, status};
use crate::support::clock::Clock;
use crate::support::cluster::{Cluster, Peer};
use crate::support::files::becomes;
use pinfold_base::clock::Timestamp;
use serde_json::json;

struct Listed {
    cluster: Cluster,
    list: String,
    folder: String,
    last_file: String,
}

/// The list of a folder that is deleted after `meanwhile`. Its blocks are still there.
fn listed(meanwhile: &str) -> Listed {
    listed_between("", &format!("{meanwhile}; rm trip; removed --empty"))
}

/// The list of a folder after the commands `before`. Those `after` must end its pin.
fn listed_between(before: &str, after: &str) -> Listed {
    let mut cluster = home(&json!({}));
    cluster.peers[0].split_batches();
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.add_user("ann", &[]);
    let folder = board.does(&["add", "-Qr", &cluster.local("trip", &FILES)]);
    let last_file = board.does(&["ls", "--cid", "trip/in/z"]);
    board.runs(&format!("{before}; backup {backup}; {after}"));
    becomes(false, || is_pinned(board, &folder));
    Listed { cluster, list: format!("{backup}/pinset-000001.ndjson"), folder, last_file }
}

fn is_pinned(board: &Peer, cid: &str) -> bool {
    board.request("GET", &format!("/allocations/{cid}")).expect("an answer").0 == 200
}

fn stop_import(board: &Peer, list: &str) {
    stop_import_after(board, list, "trip/in");
}

fn stop_import_after(board: &Peer, list: &str, path: &str) {
    // `ls` would also look into the plain pin.
    let is_missing = |_: &usize| board.dav(&format!("PROPFIND {path}"), &[("Depth", "0")], "").status != 207;
    for commits in (1..).take_while(is_missing) {
        board.stopping_after(commits, || board.refuses(&["pin", "import", list], "PINFOLD_TEST_COMMITS"));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_stopped_import_keeps_its_content_until_it_is_repeated() {
    const PRUNING: &str = "rm trip/a; removed --empty";
    for (before, stop, meanwhile, file) in [
        ("", "trip/in", "restore OTHER", "trip/in/z"),
        ("", "trip/in", "mkdir trip/in/new; rm trip/a; removed --empty", "trip/in/z"),
        ("", "trip/in", "mv trip moved; restore --only trip/a LIST; mv moved trip", "trip/in/z"),
        ("mkdir trip/in/new", "trip/in", PRUNING, "trip/in/z"),
        (
            "mkdir loose zoo zoo/1 zoo/2 zoo/3 zoo/4 zoo/5 zoo/6 zoo/7; mv trip/in/z zoo",
            "zoo",
            PRUNING,
            "zoo/z",
        ),
        (
            "mkdir loose zoo; cp trip/a loose",
            "loose/a",
            "cp loose/a spare; rm spare; removed --empty",
            "trip/in/z",
        ),
    ] {
        let loose = if before.contains("loose") { "rm loose zoo" } else { "" };
        let Listed { cluster, list, folder, .. } =
            listed_between(before, &format!("{loose}; rm trip; removed --empty"));
        let (board, other) = (&cluster.peers[0], cluster.local("other", &[]));
        board.put("note", "milk");
        board.does(&["backup", "--content", &other]);
        stop_import_after(board, &list, stop);
        board.runs(&meanwhile.replace("OTHER", &other).replace("LIST", &list));
        board.wait_rounds("tree-update", 3);
        assert!(is_pinned(board, &folder), "{meanwhile}");
        board.runs(&format!("ipfs gc; pin import {list}"));
        assert_eq!(board.read(file), "four", "{meanwhile}");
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
    for (before, after, kept) in [
        ("", "mv trip/in/z ann; rm trip; removed --empty", ["trip/in/b", "ann/z"]),
        ("", "mv trip/in/z ann; mv trip moved", ["moved/in/b", "ann/z"]),
        ("public trip", "mv trip ann; rm ann/trip/a; removed --empty", ["ann/trip/in/b", "ann/trip/in/z"]),
    ] {
        let Listed { cluster, list, folder, last_file } = listed_between(before, after);
        let board = &cluster.peers[0];
        let said = board.ctl(&["pin", "import", &list]);
        assert!(String::from_utf8_lossy(&said.stderr).contains("1 folder pin not kept"), "{said:?}");
        assert!(!is_pinned(board, &folder), "{after}");
        board.runs("public --all");
        catch_up(board, "later");
        assert_eq!(status(board, &last_file), 404, "{after}");
        board.runs("ipfs gc");
        assert_eq!(kept.map(|path| board.read(path)), ["two", "four"], "{after}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_that_a_quota_refuses_is_named_and_keeps_its_content() {
    let Listed { cluster, list, folder, .. } =
        listed_between("mkdir docs; mv trip docs", "rm docs/trip; removed --empty");
    let board = &cluster.peers[0];
    board.does(&["quota", "docs", "11B"]);
    board.refuses(&["pin", "import", &list], "not restored: docs/trip/in/z");
    board.wait_rounds("tree-update", 3);
    assert!(is_pinned(board, &folder));
    board.runs(&format!("ipfs gc; quota docs 1MB; pin import {list}"));
    assert_eq!(board.read("docs/trip/in/z"), "four");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_list_that_is_cut_off_is_reported_and_can_be_continued() {
    let Listed { cluster, list, last_file, .. } = listed("cp trip/in/z ann");
    let board = &cluster.peers[0];
    let cut = without_last_file(&list);
    board.refuses(&["pin", "import", &cut], "trip/in: the list ends in the middle");
    board.runs("public --all");
    catch_up(board, "later");
    assert_eq!(status(board, &last_file), 404);
    board.does(&["pin", "import", &list]);
    assert_eq!(board.read("trip/in/z"), "four");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_folder_inside_a_refused_one_keeps_its_pin() {
    let Listed { cluster, list, folder, .. } = listed_between(
        "mkdir docs docs/year docs/year/may; mv trip docs/year/may",
        "rm docs/year/may; removed --empty",
    );
    let board = &cluster.peers[0];
    board.put("docs/year/large", "long".repeat(500));
    board.runs("rm docs/year; quota docs 1kB");
    board.refuses(&["pin", "import", &list], "not restored: docs/year");
    assert!(is_pinned(board, &folder));
}

#[test]
#[ignore = "slow: CPU time"]
fn an_import_does_not_release_a_pin_that_another_list_has_made() {
    let cluster = Cluster::of(1);
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    let folder = board.does(&["add", "-Qr", &cluster.local("trip", &FILES)]);
    let added = Timestamp::now().secs;
    board.runs(&format!("mkdir trip/new; backup {backup}"));
    becomes(true, || Timestamp::now().secs > added);
    board.does(&["pin", "import", &format!("{}/list", cluster.local("own", &[("list", &folder)]))]);
    board.runs("rm trip; removed --empty");
    board.does(&["add", "-r", &cluster.local("trip", &[("more", "five")])]);
    board.does(&["pin", "import", &format!("{backup}/pinset-000001.ndjson")]);
    assert!(board.pinned_cids().contains(&folder));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_repeated_import_finishes_a_whole_folder_that_has_moved() {
    let Listed { cluster, list, .. } =
        listed_between("mkdir zoo zoo/1 zoo/2 zoo/3 zoo/4 zoo/5 zoo/6 zoo/7", "rm trip zoo; removed --empty");
    let board = &cluster.peers[0];
    stop_import_after(board, &list, "zoo");
    board.runs(&format!("mv trip moved; pin import {list}"));
    assert_eq!(board.does(&["restore", "--discard"]), "discarded 0 unfinished restores");
}

#[test]
#[ignore = "slow: CPU time"]
fn an_ordinary_folder_may_have_lost_a_file_while_the_list_was_written() {
    let cluster = Cluster::of(1);
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.does(&["mkdir", "docs"]);
    board.put("docs/z", "moved away");
    board.does(&["backup", &backup]);
    board.does(&["pin", "import", &without_last_file(&format!("{backup}/pinset-000001.ndjson"))]);
}
