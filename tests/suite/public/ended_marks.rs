//! Every way of marking a file, against every way of hiding it.

use super::direct_folders::{end_request, request};
use crate::support::cluster::{cid_of, Cluster, Peer};
use crate::support::files::becomes;
use crate::support::http::send;
use crate::support::logins::{open_to_users, Login};
use crate::support::public::{await_review, confine, Stranger};

pub(super) fn public_board(scope: &str) -> (Cluster, Stranger) {
    let cluster = Cluster::with(1, |_, config| {
        confine(config);
        open_to_users(config);
    });
    cluster.peers[0].add_user("ann", &[]);
    let stranger = Stranger::at(&cluster.peers[0].go_public(scope));
    (cluster, stranger)
}

#[track_caller]
pub(super) fn assert_withheld(board: &Peer, stranger: &Stranger, cid: &str, case: &str) {
    let add = |round| board.add_bytes("later", format!("{round} after {case}"), &["--public"]);
    await_review(add, |later| stranger.gets(later));
    assert!(!stranger.gets(cid), "{case}");
}

#[test]
#[ignore = "slow: CPU time"]
fn no_mark_outlasts_hiding_its_file() {
    let (cluster, stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    let hidings = [
        "mv TOP/f ann/TOP",
        "mv TOP ann",
        "mv TOP ann; mv ann/TOP /",
        "access TOP --owner ann",
        "access TOP --owner ann; access TOP --everyone",
        "rm TOP/f; removed --restore TOP/f",
        "rm TOP; removed --restore TOP",
        "private TOP",
    ];
    for (number, hiding) in hidings.into_iter().enumerate() {
        for marking in ["path", "cid", "upload", "rewritten"] {
            let top = format!("{marking}{number}");
            let file = format!("{top}/f");
            board.does(&["mkdir", &top]);
            let cid = match marking {
                "path" | "cid" => board.put(&file, &top),
                _ => board.add_bytes("f", &top, &["--public", "--into", &top]),
            };
            match marking {
                "path" => _ = board.does(&["public", &file]),
                "cid" => _ = board.does(&["public", &cid]),
                "rewritten" => _ = board.put(&file, &top),
                _ => {}
            }
            becomes(true, || stranger.gets(&cid));
            let script = hiding.replace("TOP", &top);
            board.runs(&script);
            assert_withheld(board, &stranger, &cid, &script);
        }
    }
}

#[test]
fn the_mark_of_a_cid_ends_with_its_last_common_file() {
    let (cluster, stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    board.does(&["mkdir", "twins"]);
    let [cid, ..] = ["one", "twins/a", "twins/b"].map(|path| board.put(path, "the same"));
    board.runs(&format!("public {cid}; mv one ann"));
    assert_eq!(board.json("GET", "/files/twins/a?format=stat")["public"], true);
    board.runs("mv twins ann");
    assert_withheld(board, &stranger, &cid, "twins");
}

#[test]
#[ignore = "slow: CPU time"]
fn neither_undoing_nor_replacing_passes_a_mark_on() {
    let (cluster, stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    let unpinned = board.add_bytes("a", "unpinned", &[]);
    board.runs(&format!("public a; pin rm --ns {unpinned}; removed --restore a"));
    let earlier = board.add_bytes("b", "earlier", &["--public"]);
    board.put("b", "present");
    board.runs(&format!("private b; versions b --back-to {earlier}"));
    board.runs("mkdir Site Tax; access Tax --owner ann; public Site");
    let restricted = board.put("Tax/return", "restricted");
    Login::default().json(board, "POST /files/Site?taken=replace", r#"{"move":"Tax"}"#);
    let update = |from: &str, to: &str| {
        let call = format!("/api/v0/pin/update?arg={from}&arg={to}");
        assert_eq!(send(board.proxy(), "POST", &call, &[], None).unwrap().status, 200);
    };
    let replaced = board.add_bytes("c", "replaced", &["--public"]);
    update(&replaced, &cid_of(1));
    board.runs("removed --restore c");
    let (removed, successor) = (board.add_bytes("d", "removed", &["--public"]), board.put("e", "successor"));
    board.runs("rm d");
    update(&removed, &successor);
    for (case, cid) in [unpinned, earlier, restricted, replaced, successor].iter().enumerate() {
        assert_withheld(board, &stranger, cid, &format!("case {case}"));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn on_a_board_that_shares_everything_what_was_private_stays_so() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    let cid_at = |path: &str| {
        board.json("GET", &format!("/files/{path}?format=stat"))["cid"].as_str().unwrap().to_owned()
    };
    let add = |name: &str, flags: &[&str]| {
        let folder =
            cluster.local(name, &[("a", &format!("{name} a")), ("b", &format!("{name} b {flags:?}"))]);
        board.does(&[&["add", "-Q", &folder], flags].concat())
    };
    board.runs(&format!("private {}", add("site", &[])));
    add("site", &["--replace=site"]);
    assert_withheld(board, &stranger, &cid_at("site/a"), "a new version");

    add("album", &[]);
    board.runs("mv album/a ann");
    assert_withheld(board, &stranger, &cid_at("ann/a"), "a moved file");
    becomes(true, || stranger.gets(&cid_at("album/b")));

    add("papers", &["--into=ann"]);
    let deleted = cid_at("ann/papers/a");
    board.runs("mv ann/papers/b /; rm ann/papers; removed --empty");
    becomes(true, || {
        assert!(!stranger.gets(&deleted));
        stranger.gets(&cid_at("b"))
    });
    assert!(!stranger.gets(&deleted));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_direct_pin_publishes_no_private_file() {
    let (cluster, stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    let marked = pin_first_block(board, "marked", &["--public"]);
    becomes(true, || stranger.gets(&marked));
    let (older, newer) = (cluster.local("older", &[]), cluster.local("newer", &[]));
    board.does(&["backup", "--content", &older]);
    add_in_pieces(board, "marked", &["--into", "ann"]);
    assert_withheld(board, &stranger, &marked, "an upload");
    let listed = add_in_pieces(board, "listed", &["--into", "ann"]);
    board.does(&["backup", "--content", &newer]);

    let common = pin_first_block(board, "common", &["--public"]);
    add_in_pieces(board, "common", &[]);
    assert_withheld(board, &stranger, &common, "a common file");
    let small = board.add_bytes("small", "one block", &["--no-pin"]);
    board.does(&["pin", "add", "--mode=direct", "--public", &small]);
    board.add_bytes("small", "one block", &[]);
    assert_eq!(mark(board, &small), "true");

    for commands in [
        "restore --accounts OLDER; restore --accounts NEWER",
        "restore --accounts NEWER; restore --accounts OLDER",
        "restore --accounts OLDER; pin import NEWER/pinset-000001.ndjson",
    ] {
        let other = Cluster::of(1);
        let other = &other.peers[0];
        pin_first_block(other, "listed", &["--public"]);
        other.runs(&commands.replace("OLDER", &older).replace("NEWER", &newer));
        assert_eq!([&marked, &listed].map(|cid| mark(other, cid)), ["false"; 2], "{commands}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_direct_pin_does_not_share_a_private_file_after_its_deletion() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    board.put("ann/other", "another private file");
    let cid = pin_first_block(board, "deleted", &[]);
    add_in_pieces(board, "deleted", &["--into", "ann"]);
    board.runs("rm ann/deleted; removed --empty");
    assert_withheld(board, &stranger, &cid, "a deletion");
}

#[test]
#[ignore = "slow: CPU time"]
fn no_list_opens_more_than_a_direct_pin_has() {
    let (cluster, _) = public_board("--marked");
    let board = &cluster.peers[0];
    let (direct, hidden) = (pin_first_block(board, "direct", &[]), add_in_pieces(board, "hidden", &[]));
    let backup = cluster.local("backup", &[]);
    board.runs(&format!(
        "private hidden; backup --content {backup}; pin rm {direct}; rm hidden; removed --empty"
    ));
    becomes(true, || board.pinned_cids().is_empty());

    pin_first_block(board, "hidden", &["--public"]);
    add_in_pieces(board, "direct", &["--into", "ann"]);
    let list = format!("{backup}/pinset-000001.ndjson");
    for command in [["pin", "import", &list].as_slice(), &["restore", &backup]] {
        board.ctl(command);
        assert_eq!(board.read("hidden"), "hidden");
        assert_eq!(mark(board, &hidden), "false");
        assert!(!board.does(&["ls", "--pins"]).contains(&direct), "{command:?}");
    }
    board.refuses(&["restore", &backup], "a private file has this CID");

    for (flags, is_public) in [(&[][..], "false"), (&["--public"], "true")] {
        let cid = pin_first_block(board, is_public, &["--public"]);
        let list = cluster.local("lists", &[("list", &format!("{cid} recursive\n"))]);
        board.does(&[&["pin", "import", &format!("{list}/list")], flags].concat());
        assert_eq!(mark(board, &cid), is_public);
    }
}

fn add_in_pieces(board: &Peer, text: &str, flags: &[&str]) -> String {
    board.add_bytes(text, text, &[&["--chunker=size-2"], flags].concat())
}

fn pin_first_block(board: &Peer, text: &str, flags: &[&str]) -> String {
    let cid = add_in_pieces(board, text, &["--no-pin"]);
    board.does(&[&["pin", "add", "--mode=direct", "--wait", &cid], flags].concat());
    cid
}

pub(super) fn mark(board: &Peer, cid: &str) -> serde_json::Value {
    board.json("GET", &format!("/allocations/{cid}"))["metadata"]["pinfold.public"].take()
}

#[test]
#[ignore = "slow: CPU time"]
fn a_saved_mark_does_not_pass_to_a_plain_pin_that_the_backup_lacks() {
    let source = Cluster::of(1);
    let (board, backup) = (&source.peers[0], source.local("backup", &[]));
    let names = ["added", "ordinary", "requested"];
    let cids = [
        board.add_bytes(names[0], names[0], &["--public"]),
        board.put(names[1], names[1]),
        board.add_bytes(names[2], names[2], &["--no-pin"]),
    ];
    let id = request(board, &cids[2]);
    board.runs(&format!("public {}; public {}; backup --content {backup}", cids[1], cids[2]));
    for command in
        [format!("restore --accounts {backup}"), format!("pin import {backup}/pinset-000001.ndjson")]
    {
        let (cluster, stranger) = public_board("--marked");
        let board = &cluster.peers[0];
        for (name, cid) in names.iter().zip(&cids) {
            board.add_bytes(name, name, &["--no-pin"]);
            board.does(&["pin", "add", "--no-status", cid]);
        }
        board.runs(&command);
        becomes(true, || stranger.gets(&cids[0]));
        board.runs("rm added ordinary");
        for cid in &cids[..2] {
            assert_withheld(board, &stranger, cid, &format!("{command}: {cid}"));
        }
        // An import asks for plain pins in place of requests.
        if command.starts_with("restore") {
            end_request(board, &id);
            assert_withheld(board, &stranger, &cids[2], "the request");
        }
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_mark_shares_the_copy_of_a_removed_file_until_that_copy_is_removed() {
    let (cluster, stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    let cid = board.add_bytes("added", "content", &[]);
    board.runs(&format!("cp added copy; rm added; public {cid}"));
    becomes(true, || stranger.gets(&cid));
    board.runs("rm copy; removed --restore added; removed --restore copy");
    assert_withheld(board, &stranger, &cid, "both are back");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_public_mark_that_has_ended_keeps_no_private_one_from_passing_on() {
    let changes = [
        ("mkdir zoo/papers/new", "letter"),
        ("cp zoo/papers/letter /; rm zoo/papers", "letter"),
        ("rm zoo/papers/note", "letter"),
        ("rm zoo/papers/note; removed --forget zoo/papers/note", "letter"),
        ("add -r --into zoo --replace papers NEWER", "secret"),
        ("add -r --into zoo --merge --replace papers NEWER", "secret"),
    ];
    for (change, watched) in changes {
        let (cluster, stranger) = public_board("--all");
        let board = &cluster.peers[0];
        let folder = cluster.local("papers", &[("letter", "hi"), ("note", "hello")]);
        let newer = cluster.local("newer/papers", &[("note", "secret")]);
        board.runs(&format!("mkdir zoo; mkdir two; add -r --into zoo {folder}"));
        let [papers, letter] =
            ["zoo/papers", "zoo/papers/letter"].map(|path| board.does(&["ls", "--cid", path]));
        board.runs(&format!("private {papers}; add -r --public --into two {folder}; rm two"));
        board.runs(&change.replace("NEWER", &newer));
        let cid = if watched == "letter" { letter } else { board.does(&["ls", "--cid", "zoo/papers/note"]) };
        board.wait_rounds("tree-update", 2);
        board.wait_rounds("tree-split-pins", 3);
        assert_withheld(board, &stranger, &cid, change);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_new_version_is_private_unless_a_public_mark_is_in_force() {
    for (ending, is_public) in [("", true), ("rm two", false)] {
        let (cluster, stranger) = public_board("--all");
        let board = &cluster.peers[0];
        board.does(&["mkdir", "two"]);
        let old = board.put("diary", "old");
        board.does(&["private", &old]);
        assert_eq!(board.add_bytes("diary", "old", &["--public", "--into", "two"]), old);
        board.runs(ending);
        let new = board.put("diary", "new");
        if is_public {
            becomes(true, || stranger.gets(&new));
        } else {
            assert_withheld(board, &stranger, &new, ending);
        }
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_public_mark_that_has_ended_keeps_no_other_claim_from_taking_a_private_one() {
    for change in [
        "cp two/note /; rm two; pin rm NOTE",
        "rm two; share NOTE; pin rm NOTE",
        "rm two; pin update --no-status OLD NOTE",
    ] {
        let (cluster, stranger) = public_board("--all");
        let board = &cluster.peers[0];
        let content = if change.contains("OLD") { "older" } else { "hello" };
        let private = board.add_bytes("plain", content, &["--expire-in", "24h"]);
        board.runs(&format!("private {private}; mkdir two"));
        let note = board.add_bytes("note", "hello", &["--public", "--into", "two"]);
        board.runs(&change.replace("NOTE", &note).replace("OLD", &private));
        assert_withheld(board, &stranger, &note, change);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_named_pin_that_becomes_an_entry_takes_no_public_mark_from_another_claim() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    let old = board.add_bytes("diary", "old", &["--no-pin"]);
    board.runs(&format!("pin add --wait --name diary {old}; private {old}; mkdir two"));
    board.add_bytes("same", "old", &["--public", "--into", "two"]);
    board.runs("rm two");
    let new = board.add_bytes("diary", "new", &["--replace", "diary"]);
    assert_withheld(board, &stranger, &new, "replaced");
}
