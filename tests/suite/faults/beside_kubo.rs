//! Damage, collections and private files on boards that use a Kubo.

use super::scrub::{add_album, text};
use crate::support::damage::{block_file, overwrite};
use crate::support::files::becomes;
use crate::support::logins::open_to_users;
use crate::support::node_cluster::{Node, NodeCluster};
use serde_json::json;

pub(super) fn impatient(count: usize) -> Option<NodeCluster> {
    NodeCluster::of(count, Node::Kubo, |_, config| {
        config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "3s".into()
    })
}

#[test]
#[ignore = "slow: waits for the lost block"]
fn a_block_that_nobody_has_costs_neither_other_repairs_nor_the_pin() {
    let Some(fold) = impatient(2) else { return };
    let (album, board, kubo) = (add_album(&fold.cluster, &["a", "lost", "z"]), fold.peer(0), &fold.kubos[0]);
    for (holder, name) in [(0, "a"), (0, "lost"), (0, "z"), (1, "lost")] {
        overwrite(fold.kubos[holder].folder(), text(name).as_bytes());
    }
    board.does(&["scrub"]);
    let has =
        |name| kubo.output(&["--offline", "cat", &format!("{album}/{name}")]).stdout == text(name).as_bytes();
    becomes([true; 2], || ["a", "z"].map(has));
    board.ctl(&["ipfs", "gc", "--local"]);
    assert!(kubo.ok(&["pin", "ls", "--type=recursive"]).contains(&album));
    let extra = kubo.ok(&[
        "add",
        "-Q",
        "--pin=false",
        &format!("{}/new", fold.cluster.local("more", &[("new", "new")])),
    ]);
    let next = kubo.ok(&["object", "patch", "add-link", &album, "new", &extra]);
    board.json("POST", &format!("/pins/{next}?pin-update={album}"));
    board.wait_status(&next, "pin_error", 2);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_collection_keeps_a_file_whose_pin_was_removed_in_kubo() {
    let Some(fold) = impatient(1) else { return };
    let album = add_album(&fold.cluster, &["a"]);
    fold.kubos[0].ok(&["pin", "rm", &album]);
    fold.peer(0).does(&["ipfs", "gc"]);
    assert_eq!(fold.kubos[0].ok(&["--offline", "cat", &format!("{album}/a")]), text("a").trim());
}

#[test]
#[ignore = "slow: CPU time"]
fn another_admin_gets_no_private_file_by_a_piped_argument_or_a_list() {
    let Some(fold) = NodeCluster::of(1, Node::Kubo, |_, config| {
        open_to_users(config);
        config["api"]["ipfsproxy"]["node_multiaddress"] =
            config["ipfs_connector"]["ipfshttp"]["node_multiaddress"].clone();
    }) else {
        return;
    };
    let board = fold.peer(0);
    let [_, bob] = ["ann", "bob"].map(|name| board.add_user(name, &[]));
    let form = bob.clone().with("Content-Type", "multipart/form-data; boundary=x");
    let calls = [(&bob, "version"), (&bob, "pin/verify"), (&form, "cat"), (&form, "routing/findprovs")];
    assert_eq!(
        calls.map(|(login, call)| login.status(board.proxy(), &format!("POST /api/v0/{call}"))),
        [200, 403, 403, 403]
    );
}

#[test]
#[ignore = "slow: CPU time"]
fn an_upload_replaces_a_block_that_has_rotted_unnoticed() {
    let Some(fold) = impatient(1) else { return };
    add_album(&fold.cluster, &["a"]);
    overwrite(fold.kubos[0].folder(), text("a").as_bytes());
    let album = add_album(&fold.cluster, &["a", "b"]);
    assert_eq!(fold.kubos[0].ok(&["--offline", "cat", &format!("{album}/a")]), text("a").trim());
}

#[test]
#[ignore = "slow: CPU time"]
fn replacing_a_rotten_block_spares_one_that_kubo_may_not_read() {
    use std::os::unix::fs::PermissionsExt as _;
    let Some(mut fold) = impatient(1) else { return };
    // Before the upload, because a restarted Kubo has forgotten its blocks, and writes them again.
    fold.kubos[0].obey_permissions();
    add_album(&fold.cluster, &["rotten", "unreadable"]);
    let (board, blocks) = (fold.peer(0), fold.kubos[0].folder().join("blocks"));
    let has_text = |file: &std::path::PathBuf| {
        String::from_utf8_lossy(&std::fs::read(file).unwrap()).contains(&text("unreadable"))
    };
    let unreadable = crate::support::damage::files_below(&blocks).into_iter().find(has_text).unwrap();
    overwrite(&blocks, text("rotten").as_bytes());
    std::fs::set_permissions(&unreadable, std::fs::Permissions::from_mode(0o000)).unwrap();
    let again = fold.cluster.local("again", &[("rotten", &text("rotten"))]);
    board.refuses(&["add", &again], "correct the permissions");
    assert!(unreadable.exists());
}

#[test]
#[ignore = "slow: CPU time"]
fn a_collection_spares_the_files_below_a_damaged_folder_block() {
    for is_pinned in [true, false] {
        let Some(fold) = impatient(1) else { return };
        let local = fold.cluster.local("second", &[("a-long-name", "intact content")]);
        let folder = fold.peer(0).does(&["add", "-Q", "--wait", &local]);
        if !is_pinned {
            fold.kubos[0].ok(&["pin", "rm", &folder]);
        }
        std::fs::write(block_file(&fold.kubos[0], b"a-long-name"), if is_pinned { "" } else { "garbage" })
            .unwrap();
        fold.peer(0).refuses(&["ipfs", "gc"], "nothing was collected");
        assert!(block_file(&fold.kubos[0], b"intact content").exists());
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn the_scrub_goes_past_any_block_that_kubo_cannot_read() {
    let Some(fold) = impatient(1) else { return };
    let board = fold.peer(0);
    let cids = ["first text", "second text"].map(|text| board.add_bytes(text, text, &["--wait"]));
    for text in ["first text", "second text"] {
        let file = block_file(&fold.kubos[0], text.as_bytes());
        std::fs::remove_file(&file).unwrap();
        std::os::unix::fs::symlink(&file, &file).unwrap();
    }
    board.does(&["scrub"]);
    for cid in &cids {
        board.wait_status(cid, "pin_error", 1);
    }
}

/// Stores a block in the first Kubo, and returns its CID.
pub(super) fn put_block(fold: &NodeCluster, content: &str, options: &[&str]) -> String {
    let file = fold.cluster.path("block");
    std::fs::write(&file, content).expect("written");
    fold.kubos[0].ok(&[&["block", "put", file.to_str().expect("UTF-8")], options].concat())
}

const LONG_HASH: [&str; 2] = ["--mhtype=blake3", "--mhlen=64"];

#[test]
#[ignore = "slow: CPU time"]
fn an_unsupported_block_hides_no_damage_and_holds_up_no_repair() {
    let Some(fold) = impatient(1) else { return };
    let board = fold.peer(0);
    let blocks = [
        put_block(&fold, "first block", &[]),
        put_block(&fold, &"large".repeat(1 << 20), &["--allow-big-block"]),
        put_block(&fold, "long hash", &LONG_HASH),
        put_block(&fold, "last block", &[]),
    ];
    let list = json!(blocks.map(|cid| json!({ "/": cid }))).to_string();
    let root = put_block(&fold, &list, &[&LONG_HASH[..], &["--cid-codec=dag-json"]].concat());
    board.does(&["pin", "add", "--wait", &root]);
    board.does(&["ipfs", "gc"]);
    for content in ["first block", "long hash", "last block"] {
        let file = block_file(&fold.kubos[0], content.as_bytes());
        std::fs::write(&file, "broken").unwrap();
        board.does(&["scrub"]);
        board.wait_status(&root, "pin_error", 1);
        std::fs::write(&file, content).unwrap();
        put_block(&fold, content, if content == "long hash" { &LONG_HASH } else { &[] });
        board.ctl(&["recover", &root]);
        board.wait_status(&root, "pinned", 1);
    }
}
