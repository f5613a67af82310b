//! The claims and marks of `pin import`, beside other runs and other pins.

use super::direct_folders::{end_request, request};
use super::ended_marks::{assert_withheld, mark, public_board};
use super::gateway::home;
use super::half_imported::{assert_is_finished, edited, listed_between, overview, Listed};
use super::half_restored::without_last_file;
use super::restoring::{catch_up, status};
use crate::support::cluster::Cluster;
use crate::support::files::becomes;
use serde_json::json;

#[test]
#[ignore = "slow: CPU time"]
fn a_backup_that_lacks_the_refused_files_does_not_end_their_import() {
    for next in ["pin import NEW/pinset-000001.ndjson", "restore NEW"] {
        let Listed { cluster, list, .. } =
            listed_between("mkdir docs; mv trip docs", "rm docs/trip; removed --empty; quota docs 11B");
        let (board, newer) = (&cluster.peers[0], cluster.local("newer", &[]));
        board.refuses(&["pin", "import", &list], "not restored: docs/trip/in/z");
        board.runs(&format!("backup --content NEW; {next}").replace("NEW", &newer));
        assert!(overview(board).contains("an unfinished restore keeps 1 pin"), "{next}");
        board.wait_rounds("tree-update", 3);
        board.runs(&format!("ipfs gc; quota docs 1MB; pin import {list}"));
        assert_eq!(board.read("docs/trip/in/z"), "four", "{next}");
        assert_is_finished(board);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_line_of_zeros_fails_the_import_and_keeps_its_claims() {
    let Listed { cluster, list, .. } = listed_between("", "rm trip; removed --empty");
    let (board, damaged) = (&cluster.peers[0], without_last_file(&list));
    // An entry after the damage closes the folder that has lost a file.
    let mut line: serde_json::Value = serde_json::from_slice(&std::fs::read(&damaged).unwrap()).unwrap();
    let first = line.to_string();
    line["tree"].as_array_mut().unwrap().truncate(1);
    assert_eq!(line["tree"][0]["entry"]["name"], "ann");
    std::fs::write(&damaged, format!("{first}\n{}\n{line}\n", "\0".repeat(64))).unwrap();
    board.refuses(&["pin", "import", &damaged], "not restored: some entries: line 2 is damaged");
    board.runs("rm trip/a; removed --empty");
    board.wait_rounds("tree-update", 3);
    board.runs(&format!("ipfs gc; pin import {list}"));
    assert_eq!(board.read("trip/in/z"), "four");
    assert_is_finished(board);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_public_import_shares_only_the_common_files() {
    let (cluster, stranger) = public_board("--marked");
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    let [common, private] = ["common", "ann/private"].map(|path| board.put(path, path));
    board.runs(&format!("cp ann/private copy; rm copy; backup {backup}"));
    // The second time, the mark has ended here before.
    for round in ["first", "second"] {
        board.runs("rm common ann/private; removed --empty");
        assert_withheld(board, &stranger, &common, &format!("before the {round} import"));
        board.runs(&format!("pin import --public {backup}/pinset-000001.ndjson"));
        becomes(true, || stranger.gets(&common));
        assert_withheld(board, &stranger, &private, round);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_saved_mark_stays_off_a_file_that_is_restricted_here() {
    let source = Cluster::of(1);
    let (board, backup) = (&source.peers[0], source.local("backup", &[]));
    board.runs("mkdir docs");
    let cids = ["requested", "removed"].map(|name| board.put(&format!("docs/{name}"), name));
    board.runs(&format!("public {}; public {}; backup --content {backup}", cids[0], cids[1]));
    for command in
        [format!("restore --accounts {backup}"), format!("pin import {backup}/pinset-000001.ndjson")]
    {
        let (cluster, stranger) = public_board("--marked");
        let board = &cluster.peers[0];
        request(board, &board.add_bytes("file", "requested", &["--no-pin"]));
        board.put("copy", "removed");
        board.runs(&format!("rm copy; mkdir docs; access docs --write ann; {command}"));
        assert_eq!(board.names("docs").len(), 2);
        for cid in &cids {
            assert_withheld(board, &stranger, cid, &format!("{command}: {cid}"));
        }
    }
}

/// The list of a backup, in which all plain pins have expired.
fn expired(backup: &str) -> String {
    edited(&format!("{backup}/pinset-000001.ndjson"), |line| {
        line["expire_at"] = json!("2020-01-01T00:00:00Z")
    })
}

#[test]
#[ignore = "slow: CPU time"]
fn the_private_mark_and_the_request_of_a_file_outlast_its_expired_pin() {
    let (source, target) = (Cluster::of(1), Cluster::of(1));
    let (board, backup) = (&source.peers[0], source.local("backup", &[]));
    let [marked, requested] = ["marked", "requested"].map(|name| board.put(name, name));
    request(board, &requested);
    board.runs(&format!("pin add {marked}; pin add {requested}; private marked; backup {backup}"));
    let board = &target.peers[0];
    board.does(&["pin", "import", "--public", &expired(&backup)]);
    assert_eq!(mark(board, &marked), "false");
    board.runs("rm marked requested; removed --empty");
    becomes(vec![requested], || board.pinned_cids());
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_marks_a_common_file_whose_content_was_only_private_here() {
    let source = Cluster::of(1);
    let (board, backup) = (&source.peers[0], source.local("backup", &[]));
    let cid = board.put("file", "content");
    board.runs(&format!("public {cid}; backup --content {backup}"));
    let (cluster, stranger) = public_board("--marked");
    cluster.peers[0].put("ann/copy", "content");
    cluster.peers[0].does(&["restore", "--accounts", &backup]);
    becomes(true, || stranger.gets(&cid));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_damaged_import_without_claims_goes_on_hiding_a_plain_pin() {
    let cluster = home(&json!({}));
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.add_user("ann", &[]);
    let cid = board.put("ann/diary", "private");
    board.runs(&format!("pin add {cid}; backup {backup}; rm ann/diary; removed --empty; quota ann 1B"));
    let list = format!("{backup}/pinset-000001.ndjson");
    std::fs::write(&list, [std::fs::read(&list).unwrap(), vec![0; 64]].concat()).unwrap();
    board.refuses(&["pin", "import", &list], "ann/diary");
    board.runs("public --all");
    catch_up(board, "later");
    assert_eq!(status(board, &cid), 404);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_comes_back_although_its_plain_pin_has_expired() {
    let cluster = Cluster::of(1);
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    let cid = board.put("file", "content");
    board.runs(&format!(
        "pin add --public --name brief {cid}; backup {backup}; pin rm {cid}; rm file; removed --empty"
    ));
    becomes(true, || board.pinned_cids().is_empty());
    board.does(&["pin", "import", &expired(&backup)]);
    board.runs("ipfs gc");
    assert_eq!((board.read("file"), mark(board, &cid)), ("content".to_owned(), json!(null)));
    board.runs("rm file; removed --empty");
    becomes(true, || board.pinned_cids().is_empty());
}

#[test]
#[ignore = "slow: CPU time"]
fn a_private_file_is_hidden_if_the_first_line_with_its_folder_is_lost() {
    let cluster = home(&json!({}));
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    let [_, bea] = ["ann", "bea"].map(|name| board.add_user(name, &[]));
    let cid = board.put("ann/diary", "private");
    board.runs(&format!("backup {backup}; rm ann/diary; removed --empty"));
    becomes(true, || board.pinned_cids().is_empty());
    let list = edited(&format!("{backup}/pinset-000001.ndjson"), |line| {
        line["tree"].as_array_mut().unwrap().retain(|record| record["entry"]["name"] == "diary");
    });
    let rest = std::fs::read(&list).unwrap();
    for first in [&[0; 64][..], &[0xff; 64], b"{\"cid\";1}"] {
        std::fs::write(&list, [first, b"\n", &rest].concat()).unwrap();
        board.refuses(&["pin", "import", &list], "its folder is not in the backup");
    }
    board.runs("public --all");
    catch_up(board, "later");
    assert_eq!(status(board, &cid), 404);
    assert_ne!(bea.status(board.rest(), &format!("GET /ipfs/{cid}")), 200);
}

#[test]
#[ignore = "slow: CPU time"]
fn the_plain_pin_of_a_private_file_is_withheld_although_the_file_is_not_back() {
    for (is_refused, is_requested) in [(true, false), (false, false), (true, true)] {
        let mut cluster = home(&json!({}));
        cluster.peers[0].split_batches();
        let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
        board.add_user("ann", &[]);
        let cid = board.put("diary", "private");
        let id = is_requested.then(|| request(board, &cid));
        board.runs(&if is_requested { String::new() } else { format!("pin add {cid}") });
        board.runs(&format!("mv diary ann; backup --content {backup}"));
        match id {
            Some(id) => end_request(board, &id),
            None => board.runs(&format!("pin rm {cid}")),
        }
        board.runs("rm ann/diary; removed --empty");
        becomes(true, || board.pinned_cids().is_empty());
        if is_refused {
            board.runs("quota ann 1B");
            board.refuses(&["restore", &backup], "ann/diary");
        }
        for commits in (1..).take_while(|_| board.pinned_cids().is_empty()) {
            board.stopping_after(commits, || board.refuses(&["restore", &backup], "PINFOLD_TEST_COMMITS"));
        }
        board.runs("public --all");
        catch_up(board, "later");
        assert_eq!((board.names("ann").len(), status(board, &cid)), (0, 404), "{is_refused}, {is_requested}");
        assert_eq!(board.does(&["restore", "--discard"]).contains(&cid), !is_refused);
        catch_up(board, "last");
        assert_eq!(status(board, &cid), 404, "discarded: {is_refused}, {is_requested}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_marks_a_file_whose_claim_it_leaves_to_an_import() {
    let cluster = Cluster::of(1);
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.runs("mkdir docs");
    let cid = board.put("docs/file", "public");
    board.runs(&format!("public {cid}; backup {backup}"));
    let (target, stranger) = public_board("--marked");
    let board = &target.peers[0];
    board.add_bytes("file", "public", &["--no-pin"]);
    board.runs("mkdir docs; quota docs 1B");
    board.refuses(&["pin", "import", &format!("{backup}/pinset-000001.ndjson")], "not restored: docs/file");
    board.runs(&format!("quota docs 1MB; restore --accounts {backup}"));
    becomes(true, || stranger.gets(&cid));
}

#[test]
#[ignore = "slow: CPU time"]
fn an_import_that_has_lost_its_last_claim_goes_on_hiding_a_plain_pin() {
    let mut cluster = home(&json!({}));
    cluster.peers[0].split_batches();
    let (board, [older, newer]) =
        (&cluster.peers[0], ["older", "newer"].map(|name| cluster.local(name, &[])));
    board.add_user("ann", &[]);
    board.put("file", "common");
    board.runs(&format!("backup {older}"));
    let [cid, removed] = ["ann/diary", "ann/old"].map(|path| board.put(path, path));
    board.runs(&format!("pin add {cid}; pin add {removed}; rm ann/old; backup {newer}"));
    board.runs(&format!("pin rm {cid}; pin rm {removed}; rm file ann/diary; removed --empty"));
    becomes(true, || board.pinned_cids().is_empty());
    let list = format!("{newer}/pinset-000001.ndjson");
    for commits in (1..).take_while(|_| board.pinned_cids().is_empty()) {
        board.stopping_after(commits, || board.refuses(&["pin", "import", &list], "PINFOLD_TEST_COMMITS"));
    }
    assert!(overview(board).contains("an unfinished restore keeps 1 pin"));
    board.runs(&format!("pin import {older}/pinset-000001.ndjson; public --all"));
    catch_up(board, "later");
    assert_eq!((board.names("ann").len(), status(board, &cid)), (0, 404));
    let meanwhile = cluster.local("meanwhile", &[]);
    board.runs(&format!("backup {meanwhile}; restore {newer}"));
    assert_is_finished(board);

    let other = Cluster::of(1);
    other.peers[0].ctl(&["restore", &meanwhile]);
    assert_eq!(mark(&other.peers[0], &cid), "false");
    board.ctl(&["restore", &meanwhile]);
    assert_eq!(mark(board, &cid), json!(null));
}

#[test]
#[ignore = "slow: CPU time"]
fn only_a_public_import_marks_a_file_whose_content_has_a_pin_here() {
    let source = Cluster::of(1);
    let (board, backup) = (&source.peers[0], source.local("backup", &[]));
    let cid = board.put("file", "content");
    let removed = board.put("removed", "other");
    board.runs(&format!("public {cid}; rm removed; backup {backup}"));
    for flag in ["", " --public"] {
        let (cluster, stranger) = public_board("--marked");
        let board = &cluster.peers[0];
        board.put("ann/copy", "content");
        board.put("unlisted", "other");
        board.runs(&format!("pin import {backup}/pinset-000001.ndjson{flag}"));
        if flag.is_empty() {
            assert_withheld(board, &stranger, &cid, "a saved mark");
        } else {
            becomes(true, || stranger.gets(&cid));
        }
        assert_withheld(board, &stranger, &removed, "a file that is not in the list");
        assert_is_finished(board);
    }
}
