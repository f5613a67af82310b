//! The public mark of an added entry comes back to that entry, and never to its copies.

use super::ended_marks::mark;
use crate::support::cluster::{ok, Cluster, Peer};
use crate::support::files::becomes;
use serde_json::json;

/// A backup with the public added entry `site/added` and two copies, one before it in the list and one after it.
fn saved() -> (Cluster, String, String) {
    let source = Cluster::of(1);
    let (board, backup) = (&source.peers[0], source.local("backup", &[]));
    board.runs("mkdir site");
    let cid = board.add_bytes("added", "content", &["--public", "--into", "site"]);
    board.put("copy", "content");
    board.put("twin", "content");
    board.runs(&format!("backup --content {backup}"));
    (source, backup, cid)
}

fn assert_is_public_until_removed(board: &Peer, cid: &str, folder: &str, case: &str) {
    assert_eq!(mark(board, cid), "true", "{case}");
    board.runs(&format!("rm {folder}; removed --empty"));
    becomes((case, json!(null)), || (case, mark(board, cid)));
}

#[test]
#[ignore = "slow: CPU time"]
fn the_mark_of_a_refused_entry_waits_for_a_run_that_brings_it_back() {
    let (_source, backup, cid) = saved();
    let list = format!("{backup}/pinset-000001.ndjson");
    for command in [["restore", "--accounts", &backup], ["pin", "import", &list]] {
        let cluster = Cluster::of(1);
        let board = &cluster.peers[0];
        board.runs("mkdir site; quota site 1B");
        // The second run finds the copies here.
        for _ in 0..2 {
            board.refuses(&command, "site/added");
            assert_eq!(board.names(""), ["copy", "site", "twin"]);
            assert_eq!(mark(board, &cid), json!(null), "{command:?}");
        }
        board.runs("quota site 1MB");
        board.does(&command);
        assert_is_public_until_removed(board, &cid, "site", command[0]);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn an_entry_that_is_here_already_gets_its_mark_wherever_it_is() {
    let (_source, backup, cid) = saved();
    for (meanwhile, folder) in
        [("ls", "site"), ("mkdir new; mv site/added new", "new"), ("rm site/added", "site")]
    {
        let cluster = Cluster::of(1);
        let board = &cluster.peers[0];
        board.runs(&format!("restore --no-accounts {backup}; {meanwhile}; restore --accounts {backup}"));
        assert_is_public_until_removed(board, &cid, folder, meanwhile);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn an_entry_that_was_restricted_or_marked_private_since_gets_no_mark_then_or_later() {
    let (_source, backup, cid) = saved();
    for meanwhile in ["mv site ann", "private copy"] {
        let cluster = Cluster::of(1);
        let board = &cluster.peers[0];
        board.add_user("ann", &[]);
        board.runs(&format!("restore --no-accounts {backup}; {meanwhile}; restore --accounts {backup}"));
        assert_ne!(mark(board, &cid), "true", "{meanwhile}");
        if meanwhile.starts_with("mv") {
            board.runs("mv ann/site /");
        }
        board.runs(&format!("restore --accounts {backup}"));
        assert_ne!(mark(board, &cid), "true", "{meanwhile}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn the_plain_pin_from_standard_input_hands_no_mark_over_to_a_copy() {
    let (_source, backup, cid) = saved();
    let list = format!("{backup}/pinset-000001.ndjson");
    for command in [format!("pin import {list}"), format!("restore --accounts {backup}")] {
        let cluster = Cluster::of(1);
        let board = &cluster.peers[0];
        ok(board.fed(&["pin", "import", "-"], &std::fs::read(&list).unwrap()));
        assert_eq!(mark(board, &cid), "true");
        board.runs(&command);
        assert_is_public_until_removed(board, &cid, "site", &command);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn each_of_two_public_entries_with_one_cid_gets_its_mark() {
    let (source, _, cid) = saved();
    let (board, backup) = (&source.peers[0], source.local("later", &[]));
    board.runs("mkdir top; mkdir top/inner; mkdir web");
    board.add_bytes("added", "content", &["--public", "--into", "web"]);
    board.runs(&format!("backup --content {backup}"));
    // To check a quota, the restore commits the first entry before it reads the second.
    for first in ["mkdir top; quota top 1MB".to_owned(), format!("restore --no-accounts {backup}")] {
        let cluster = Cluster::of(1);
        let board = &cluster.peers[0];
        board.runs(&format!("{first}; restore --accounts {backup}; rm site; removed --empty"));
        assert_is_public_until_removed(board, &cid, "web", &first);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_private_mark_on_the_plain_pin_from_standard_input_keeps_the_saved_mark_off() {
    let (_source, backup, cid) = saved();
    let list = format!("{backup}/pinset-000001.ndjson");
    for command in [format!("pin import {list}"), format!("restore --accounts {backup}")] {
        let cluster = Cluster::of(1);
        let board = &cluster.peers[0];
        ok(board.fed(&["pin", "import", "-"], &std::fs::read(&list).unwrap()));
        board.runs(&format!("private {cid}; {command}"));
        assert_eq!(board.names("site"), ["added"]);
        assert_eq!(mark(board, &cid), "false", "{command}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_that_brings_no_marks_leaves_public_what_standard_input_has_made_so() {
    let (_source, backup, cid) = saved();
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    ok(board.fed(&["pin", "import", "-"], &std::fs::read(format!("{backup}/pinset-000001.ndjson")).unwrap()));
    board.runs(&format!("restore --no-accounts {backup}"));
    assert_eq!(mark(board, &cid), "true");
}
