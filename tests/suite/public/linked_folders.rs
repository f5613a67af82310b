//! What a share link keeps public, and for how long.

use super::ended_marks::{assert_withheld, public_board};
use crate::support::cluster::Peer;
use crate::support::files::becomes;
use crate::support::logins::Login;
use serde_json::json;

#[test]
#[ignore = "slow: CPU time"]
fn a_link_to_one_file_below_a_cid_does_not_keep_the_others_public() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    let files = [("letter", "hi"), ("will", "all that I have goes to my cat")];
    let papers = board.does(&["add", "-rQ", &cluster.local("papers", &files)]);
    let will = board.does(&["ls", "--cid", "papers/will"]);
    board.does(&["share", &format!("{papers}/letter")]);
    becomes(true, || stranger.gets(&will));
    for change in ["mv papers/will ann", "rm ann/will; removed --empty", "rm papers; removed --empty"] {
        board.runs(change);
        board.wait_rounds("tree-update", 3);
        assert_withheld(board, &stranger, &will, change);
    }
}

/// Makes a link, and returns the command that revokes it.
fn share(board: &Peer, target: &serde_json::Value) -> String {
    let link = Login::default().json(board, "POST /links", &target.to_string());
    format!("share rm {}", link["id"].as_str().expect("an id"))
}

#[test]
#[ignore = "slow: CPU time"]
fn a_removed_file_is_withheld_as_soon_as_its_link_ends() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    for name in ["by-cid", "by-path"] {
        let cid = board.put(name, name);
        let target = if name == "by-cid" { json!({ "path": cid }) } else { json!({ "file": name }) };
        let revoking = share(board, &target);
        board.does(&["rm", name]);
        let later = board.put("later", format!("after {name}"));
        becomes([true; 2], || [&later, &cid].map(|cid| stranger.gets(cid)));
        board.wait_rounds("tree-update", 3);
        board.runs(&revoking);
        becomes(false, || stranger.gets(&cid));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_plain_pin_is_public_as_soon_as_a_private_link_to_it_ends() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    let cid = board.put("ann/diary", "private");
    let revoking = share(board, &json!({ "path": cid }));
    board.runs(&format!("pin add {cid}; rm ann/diary; removed --empty"));
    board.wait_rounds("tree-update", 3);
    assert_withheld(board, &stranger, &cid, "with the link");
    board.runs(&revoking);
    becomes(true, || stranger.gets(&cid));
}
