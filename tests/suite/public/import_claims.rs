//! The claims and marks of `pin import`, beside other runs and other pins.

use super::ended_marks::{assert_withheld, public_board};
use super::gateway::home;
use super::half_imported::{assert_is_finished, listed_between, overview, Listed};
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
    board.does(&["backup", &backup]);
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
fn the_plain_pin_of_a_private_file_is_withheld_although_the_file_is_not_back() {
    for is_refused in [true, false] {
        let mut cluster = home(&json!({}));
        cluster.peers[0].split_batches();
        let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
        board.add_user("ann", &[]);
        let cid = board.put("ann/diary", "private");
        board.runs(&format!(
            "pin add {cid}; backup --content {backup}; pin rm {cid}; rm ann/diary; removed --empty"
        ));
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
        assert_eq!((board.names("ann").len(), status(board, &cid)), (0, 404), "{is_refused}");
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
