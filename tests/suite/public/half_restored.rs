//! A folder that a restore has left with its CID, but without all of its files.

use super::direct_folders::end_request;
use super::ended_marks::mark;
use super::gateway::home;
use super::restoring::{back_up, catch_up, restore_up_to, status};
use crate::support::cluster::Cluster;
use crate::support::files::becomes;
use crate::support::logins::Login;
use crate::support::mirrors::parts_on;
use serde_json::{json, Value};

pub(super) const FILES: [(&str, &str); 4] =
    [("a", "one"), ("in/b", "two"), ("in/c", "three"), ("in/z", "four")];

fn half_restored() -> Cluster {
    half_restored_after("")
}

/// `keeping` runs before the folder is deleted. If it makes the folder's pin stay, the restore takes no claim on that.
fn half_restored_after(keeping: &str) -> Cluster {
    half_restored_between(keeping, "")
}

/// `next` runs before the restore, with the folder's CID.
fn half_restored_between(keeping: &str, next: &str) -> Cluster {
    let mut cluster = home(&json!({}));
    cluster.peers[0].split_batches();
    let board = &cluster.peers[0];
    let (folder, backup) = (board.does(&["add", "-Qr", &cluster.local("trip", &FILES)]), back_up(&cluster));
    board.runs(&format!("{keeping}; rm trip; removed --empty"));
    becomes(!keeping.is_empty(), || {
        board.request("GET", &format!("/allocations/{folder}")).expect("an answer").0 == 200
    });
    board.runs(&next.replace("CID", &folder));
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

#[test]
#[ignore = "slow: CPU time"]
fn a_folder_whose_only_file_exceeds_a_quota_loses_its_cid() {
    let cluster = Cluster::of(1);
    let (board, trip) = (&cluster.peers[0], cluster.local("trip", &[("a", &"long".repeat(500))]));
    board.does(&["mkdir", "docs"]);
    let (folder, backup) = (board.does(&["add", "-Qr", "--into", "docs", &trip]), back_up(&cluster));
    board.runs("rm docs/trip; removed --empty; quota docs 1kB");
    board.refuses(&["restore", &backup], "would exceed the quota");
    assert_ne!(board.does(&["ls", "--cid", "docs/trip"]), folder);
}

/// Makes a copy of a list beside it, which ends before the last of the [`FILES`].
pub(super) fn without_last_file(list: &str) -> String {
    let whole = std::fs::read_to_string(list).expect("a list");
    let lines = whole.lines().map(|line| {
        let mut line: Value = serde_json::from_str(line).expect("JSON");
        if let Some(records) = line.get_mut("tree").and_then(Value::as_array_mut) {
            records.retain(|record| record["entry"]["name"] != "z");
        }
        format!("{line}\n")
    });
    let copy = list.replace("pinset-000001", "cut");
    std::fs::write(&copy, String::from_iter(lines)).expect("written");
    copy
}

/// The entries of a list, as `pinfold restore` sends them.
fn saved_entries(backup: &str) -> Vec<Value> {
    let list = std::fs::read_to_string(format!("{backup}/pinset-000001.ndjson")).expect("a list");
    let lines = list.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let records = lines.flat_map(|line| line["tree"].as_array().cloned().unwrap_or_default());
    records.map(|record| json!({ "record": record })).collect()
}

#[test]
#[ignore = "slow: CPU time"]
fn a_folder_loses_its_cid_if_the_state_refuses_an_entry() {
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    let folder = board.does(&["add", "-Qr", &cluster.local("trip", &FILES)]);
    let mut entries = saved_entries(&back_up(&cluster));
    board.runs("cp trip copy; rm trip; removed --empty");
    board.wait_rounds("tree-update", 2);
    // Only the commit finds that two entries of one batch have the same id.
    let at = |name: &str| entries.iter().position(|saved| saved["record"]["entry"]["name"] == name).unwrap();
    let (first, second) = (at("c"), at("z"));
    entries[second]["record"]["entry"]["id"] = entries[first]["record"]["entry"]["id"].clone();
    let body = String::from_iter([json!({})].iter().chain(&entries).map(|line| format!("{line}\n")));
    Login::default().json(board, "POST /restore/tree", &body);
    assert_eq!(board.names("trip/in"), ["b", "c"]);
    assert_ne!(board.does(&["ls", "--cid", "trip"]), folder);
}

#[test]
#[ignore = "slow: CPU time"]
fn the_copy_that_a_move_leaves_in_removed_is_not_whole() {
    let cluster = half_restored_after("mkdir own; access own --others none; cp trip own");
    let board = &cluster.peers[0];
    let missing = board.does(&["ls", "--cid", "own/trip/in/z"]);
    board
        .runs("public --all; mkdir other; access other --others none; mv trip other; removed --restore trip");
    catch_up(board, "later");
    assert_eq!(status(board, &missing), 404);
}

#[test]
#[ignore = "slow: CPU time"]
fn it_does_not_keep_the_mark_of_a_whole_copy_alive() {
    let cluster = half_restored_between("cp trip copy", "public CID");
    let board = &cluster.peers[0];
    let [folder, missing] = ["copy", "copy/in/z"].map(|path| board.does(&["ls", "--cid", path]));
    becomes(200, || status(board, &missing));
    board.runs("mkdir own; access own --others none; mv copy own");
    becomes(404, || status(board, &missing));
    assert!(mark(board, &folder).is_null());
}

#[test]
#[ignore = "slow: CPU time"]
fn its_own_mark_counts_once_it_is_whole() {
    let cluster = half_restored_after("mkdir own; access own --others none; cp trip own");
    let board = &cluster.peers[0];
    let [folder, missing] = ["own/trip", "own/trip/in/z"].map(|path| board.does(&["ls", "--cid", path]));
    board.does(&["public", &folder]);
    let later = board.add_bytes("later", "later", &["--public"]);
    becomes(200, || status(board, &later));
    assert_eq!(status(board, &missing), 404);
    board.does(&["restore", &cluster.local("backup", &[])]);
    becomes(200, || status(board, &missing));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_names_the_folder_in_which_its_list_ends() {
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    board.does(&["add", "-r", &cluster.local("trip", &FILES)]);
    let backup = back_up(&cluster);
    board.runs("rm trip; removed --empty");
    let cut = without_last_file(&format!("{backup}/pinset-000001.ndjson"));
    board.refuses(&["restore", &cut], "trip/in: the list ends in the middle");
}

#[test]
#[ignore = "slow: CPU time"]
fn in_removed_it_keeps_only_the_files_that_have_come_back() {
    let cluster = half_restored();
    let board = &cluster.peers[0];
    let folder = board.does(&["add", "-Qr", "--no-pin", &cluster.local("trip", &[])]);
    let is_pinned = || board.request("GET", &format!("/allocations/{folder}")).expect("an answer").0 == 200;
    board.runs("rm trip");
    assert!(is_pinned());
    board.runs("restore --discard");
    becomes(false, is_pinned);
    board.runs("ipfs gc; removed --restore trip");
    assert_eq!(board.read("trip/a"), "one");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_folder_that_is_back_without_any_entry_keeps_nothing() {
    let mut cluster = home(&json!({}));
    cluster.peers[0].split_batches();
    let board = &cluster.peers[0];
    let (folder, backup) = (board.does(&["add", "-Qr", &cluster.local("trip", &FILES)]), back_up(&cluster));
    let is_pinned = || board.request("GET", &format!("/allocations/{folder}")).expect("an answer").0 == 200;
    board.runs("rm trip; removed --empty");
    becomes(false, is_pinned);
    restore_up_to(board, &backup, "trip");
    assert!(board.names("trip").is_empty() && is_pinned());
    board.runs("restore --discard");
    becomes(false, is_pinned);
    board.runs(&format!("ipfs gc; restore {backup}"));
    assert_eq!(board.read("trip/in/z"), "four");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_stopped_import_keeps_what_a_discarded_restore_has_given_up() {
    // The plain pin delays the pruning.
    let cluster = half_restored_between("", "pin add CID");
    let (board, list) = (&cluster.peers[0], format!("{}/pinset-000001.ndjson", cluster.local("backup", &[])));
    let folder = board.does(&["add", "-Qr", "--no-pin", &cluster.local("trip", &[])]);
    board.runs("restore --discard");
    let before = board.names("trip/in");
    for commits in (1..).take_while(|_| board.names("trip/in") == before) {
        board.stopping_after(commits, || board.refuses(&["pin", "import", &list], "PINFOLD_TEST_COMMITS"));
    }
    assert!(!board.ctl(&["ls", "trip/in/z"]).status.success());
    end_request(board, &folder);
    board.wait_rounds("tree-update", 3);
    board.runs(&format!("ipfs gc; pin import {list}"));
    assert_eq!(board.does(&["cat", "trip/in/z"]), "four");
}
