//! What a share link keeps public, and for how long.

use super::ended_marks::{assert_withheld, public_board};
use crate::support::cluster::Peer;
use crate::support::files::becomes;
use crate::support::logins::Login;
use crate::support::public::await_review;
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

#[test]
#[ignore = "slow: CPU time"]
fn a_private_link_does_not_withhold_a_common_folder_that_changes() {
    for by_path in [false, true] {
        let (cluster, stranger) = public_board("--all");
        let board = &cluster.peers[0];
        board.does(&["add", "-r", "--into", "ann", &cluster.local("papers", &[("letter", "hi")])]);
        let [papers, letter] =
            ["ann/papers", "ann/papers/letter"].map(|path| board.does(&["ls", "--cid", path]));
        board.does(&["share", if by_path { "ann/papers" } else { &papers }]);
        board.runs("mv ann/papers /");
        becomes(true, || stranger.gets(&letter));
        board.wait_rounds("tree-update", 3);
        let later = board.put("papers/later", "more");
        board.wait_rounds("tree-update", 3);
        becomes([true; 2], || [&later, &letter].map(|cid| stranger.gets(cid)));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_deleted_file_that_a_link_keeps_withholds_no_other() {
    let (cluster, stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    let papers =
        board.does(&["add", "-rQ", &cluster.local("papers", &[("letter", "hi"), ("will", "to my cat")])]);
    let [letter, will] = ["papers/letter", "papers/will"].map(|path| board.does(&["ls", "--cid", path]));
    board.runs(&format!("share {papers}/letter; rm papers/will; removed --empty"));
    let warns = |cid| String::from_utf8_lossy(&board.ctl(&["public", cid]).stderr).contains("stays offline");
    assert!(warns(&papers) && !warns(&board.put("note", "common")));
    board.wait_rounds("tree-update", 3);
    board.runs("public --all");
    becomes(true, || stranger.gets(&letter));
    assert_withheld(board, &stranger, &will, "deleted");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_private_link_or_copy_splits_the_pin_of_a_common_folder_only_when_that_changes() {
    for making_private in
        ["share ann/papers; mv ann/papers /; cp papers/letter zoo", "mv ann/papers /; cp papers/letter ann"]
    {
        let (cluster, stranger) = public_board("--all");
        let board = &cluster.peers[0];
        let folder = cluster.local("papers", &[("letter", "hi"), ("note", "hello")]);
        board.runs(&format!("mkdir zoo; add -r --into zoo {folder}; mv zoo/papers ann; removed --empty"));
        let [papers, note] = ["ann/papers", "ann/papers/note"].map(|path| board.does(&["ls", "--cid", path]));
        board.runs(making_private);
        board.runs(&format!("add -r {}; mkdir other/new", cluster.local("other", &[("a", "other")])));
        board.wait_rounds("tree-update", 3);
        board.wait_rounds("tree-split-pins", 3);
        board.does(&["pin", "ls", &papers]);
        becomes(true, || stranger.gets(&papers));
        board.runs("mkdir papers/new");
        becomes([false, true], || [&papers, &note].map(|cid| stranger.gets(cid)));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_private_link_does_not_withhold_a_changed_folder_that_is_opened_to_everyone() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    let folder = cluster.local("papers", &[("letter", "hi")]);
    board.runs(&format!("mkdir own; access own --owner ann; add -r --into own {folder}"));
    let [papers, letter] = ["own/papers", "own/papers/letter"].map(|path| board.does(&["ls", "--cid", path]));
    board.runs(&format!("share {papers}; mkdir own/papers/new"));
    board.wait_rounds("tree-update", 3);
    board.runs("access own --everyone");
    becomes(true, || stranger.gets(&letter));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_removed_folder_keeps_its_cid_and_does_not_withhold_the_copies_of_its_files() {
    for (copying, removed) in
        [("cp zoo/papers /; rm papers/note", "zoo/papers"), ("cp zoo/papers/letter /", "zoo")]
    {
        let (cluster, stranger) = public_board("--all");
        let board = &cluster.peers[0];
        let folder = cluster.local("papers", &[("letter", "hi"), ("note", "hello")]);
        board.runs(&format!("mkdir zoo; add -r --into zoo {folder}; {copying}"));
        let [letter, note] =
            ["letter", "note"].map(|name| board.does(&["ls", "--cid", &format!("zoo/papers/{name}")]));
        board.wait_rounds("tree-update", 3);
        board.does(&["rm", removed]);
        assert_withheld(board, &stranger, &note, removed);
        becomes(true, || stranger.gets(&letter));
        board.wait_rounds("tree-update", 3);
        board.wait_rounds("tree-split-pins", 3);
        board.does(&["removed", "--restore", removed]);
        let papers = board.does(&["ls", "--cid", "zoo/papers"]);
        board.does(&["pin", "ls", &papers]);
        becomes([true; 2], || [&papers, &note].map(|cid| stranger.gets(cid)));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_link_keeps_its_content_public_beside_a_whole_folder_in_removed() {
    for by_path in [true, false] {
        let (cluster, stranger) = public_board("--all");
        let board = &cluster.peers[0];
        let folder = cluster.local("papers", &[("letter", "hi"), ("note", "hello")]);
        board.runs(&format!("mkdir zoo; add -r --into zoo {folder}"));
        let [papers, letter] =
            ["zoo/papers", "zoo/papers/letter"].map(|path| board.does(&["ls", "--cid", path]));
        board.runs(&if by_path {
            "share zoo/papers/letter; rm zoo".to_owned()
        } else {
            format!("cp zoo/papers /; rm papers; share {papers}; mv zoo/papers/note ann")
        });
        board.wait_rounds("tree-update", 3);
        let later = board.put("later", "more");
        becomes([true; 2], || {
            [&later, if by_path { &letter } else { &papers }].map(|cid| stranger.gets(cid))
        });
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn removing_a_changed_or_marked_folder_leaves_its_linked_file_public() {
    for is_marked in [false, true] {
        let (cluster, stranger) = public_board("--all");
        let board = &cluster.peers[0];
        let folder = cluster.local("papers", &[("letter", "hi"), ("note", "hello")]);
        board.runs(&format!("mkdir zoo; add -r --into zoo {folder}"));
        let [letter, note] =
            ["letter", "note"].map(|name| board.does(&["ls", "--cid", &format!("zoo/papers/{name}")]));
        let papers = board.does(&["ls", "--cid", "zoo/papers"]);
        // The mark of the folder must not reach the plain pin through the link.
        let change = if is_marked {
            format!("private {papers}; pin add {letter}")
        } else {
            "mkdir zoo/papers/new".into()
        };
        board.runs(&format!("{change}; share zoo/papers/letter; rm zoo"));
        board.wait_rounds("tree-update", 3);
        assert_withheld(board, &stranger, &note, &change);
        becomes(true, || stranger.gets(&letter));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_private_copy_does_not_withhold_a_folder_that_has_changed_before() {
    for copying in ["cp papers/note ann", "cp papers/sub ann", "add -r --into ann LOCAL"] {
        let (cluster, stranger) = public_board("--all");
        let board = &cluster.peers[0];
        let folder = cluster.local("papers", &[("note", "hello"), ("sub/letter", "hi")]);
        board.runs(&format!("add -r {folder}; mkdir papers/new"));
        let cids = ["papers/note", "papers/sub/letter"].map(|path| board.does(&["ls", "--cid", path]));
        board.wait_rounds("tree-update", 3);
        board.runs(&copying.replace("LOCAL", &folder));
        await_review(|round| board.put("later", [round]), |later| stranger.gets(later));
        becomes([true; 2], || cids.each_ref().map(|cid| stranger.gets(cid)));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_copy_is_public_as_soon_as_the_private_mark_of_its_removed_folder_ends() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    let papers =
        board.does(&["add", "-rQ", &cluster.local("papers", &[("letter", "hi"), ("note", "hello")])]);
    let [letter, note] = ["papers/letter", "papers/note"].map(|path| board.does(&["ls", "--cid", path]));
    board.runs("mkdir zoo; cp papers zoo; rm papers; removed --empty");
    board.runs(&format!("private {papers}; cp zoo/papers/letter /; rm zoo"));
    board.wait_rounds("tree-update", 3);
    board.runs(&format!("public {papers}"));
    becomes(true, || stranger.gets(&letter));
    assert_withheld(board, &stranger, &note, "removed");
}
