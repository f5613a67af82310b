//! A folder whose root has a direct pin before its entries arrive.

use super::ended_marks::{assert_withheld, mark, public_board};
use crate::support::cluster::{cid_of, Cluster, Peer};
use crate::support::files::becomes;
use crate::support::http::send;

struct Folder {
    path: String,
    root: String,
    file: String,
}

/// A local folder with more files than the state looks at, and a direct pin of its root.
fn pin_root(cluster: &Cluster, place: &str, flags: &[&str]) -> Folder {
    let board = &cluster.peers[0];
    let files = Vec::from_iter((0..40).map(|number| (format!("f{number}"), format!("{place} {number}"))));
    let path = cluster.local(place, &Vec::from_iter(files.iter().map(|(name, text)| (&**name, &**text))));
    let root = board.does(&["add", "-Qr", "--no-pin", &path]).trim().to_owned();
    board.does(&[&["pin", "add", "--mode=direct", "--wait", &root], flags].concat());
    Folder { path, root, file: board.add_bytes("file", &files[0].1, &["--no-pin"]) }
}

/// Returns the request's id.
pub fn request(board: &Peer, cid: &str) -> String {
    request_with(board, cid, &serde_json::json!({}))
}

pub(super) fn request_with(board: &Peer, cid: &str, meta: &serde_json::Value) -> String {
    let body = serde_json::json!({ "cid": cid, "meta": meta }).to_string();
    let answer = send(board.pinning(), "POST", "/pins", &[], Some(body.as_bytes())).expect("an answer");
    let request: serde_json::Value = serde_json::from_slice(&answer.body).expect("JSON");
    request["requestid"].as_str().expect("an id").to_owned()
}

pub fn end_request(board: &Peer, id: &str) {
    assert_eq!(
        send(board.pinning(), "DELETE", &format!("/pins/{id}"), &[], None).expect("an answer").status,
        202
    );
}

fn add(board: &Peer, folder: &Folder, flags: &[&str]) {
    board.does(&[&["add", "-r", &folder.path], flags].concat());
}

#[test]
#[ignore = "slow: CPU time"]
fn an_upload_is_shared_if_it_is_common_and_replaces_nothing_private() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    board.put("ann/other", "another private file");
    let older = cluster.local("older/replaced", &[("f0", "marked as private")]);
    let cid = board.does(&["add", "-Qr", &older]);
    board.runs(&format!("private {}; mkdir merged", cid.trim()));
    board.put("merged/own", "there before");
    for (place, pin_flags, add_flags, is_shared) in [
        ("common", &[][..], &[][..], true),
        ("public", &["--public"], &[], true),
        ("merged", &[], &["--merge"], true),
        ("private", &["--public"], &["--into", "ann"], false),
        ("marked", &["--metadata", "pinfold.public=false"], &[], false),
        ("added", &[], &["--metadata", "pinfold.public=false"], false),
        ("replaced", &[], &["--replace=replaced"], false),
    ] {
        let folder = pin_root(&cluster, place, pin_flags);
        add(board, &folder, add_flags);
        if is_shared {
            assert!(mark(board, &folder.root).is_null(), "{place}");
            becomes(true, || stranger.gets(&folder.file));
            continue;
        }
        assert_withheld(board, &stranger, &folder.file, place);
        // The mark lasts, like any other.
        board.does(&["mkdir", &format!("{place}-again")]);
        add(board, &folder, &["--into", &format!("{place}-again")]);
        assert_eq!(mark(board, &folder.root), "false", "{place}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn the_public_mark_of_a_root_does_not_publish_a_common_folder() {
    let (cluster, stranger) = public_board("--marked");
    let folder = pin_root(&cluster, "common", &["--public"]);
    add(&cluster.peers[0], &folder, &[]);
    assert_withheld(&cluster.peers[0], &stranger, &folder.file, "an upload");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_shares_what_comes_back_whole_and_common() {
    let (first, _) = public_board("--marked");
    let board = &first.peers[0];
    let places = ["common", "removed", "private", "part"];
    for place in places {
        let folder = pin_root(&first, place, &[]);
        board.does(&["pin", "rm", &folder.root]);
        add(board, &folder, if place == "private" { &["--into", "ann"] } else { &[] });
    }
    let backup = first.local("backup", &[]);
    board.runs(&format!("rm removed; backup --content {backup}"));

    let (second, stranger) = public_board("--all");
    let board = &second.peers[0];
    let folders = places.map(|place| pin_root(&second, place, &[]));
    board.runs(&format!("restore --only part/f1 {backup}"));
    assert_withheld(board, &stranger, &folders[3].file, "a part");
    board.does(&["restore", &backup]);
    becomes(true, || stranger.gets(&folders[0].file));
    for (folder, place) in folders.iter().zip(places).skip(1).take(2) {
        assert_withheld(board, &stranger, &folder.file, place);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_direct_pin_does_not_go_on_sharing_what_was_common() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    let hidings = [
        "rm TOP",
        "rm TOP/f0",
        "mv TOP/f0 ann; rm ann/f0",
        "mv TOP ann; rm ann/TOP",
        "ipfs pin update; rm TOP",
    ];
    for (number, hiding) in hidings.into_iter().enumerate() {
        let top = format!("case{number}");
        let folder = pin_root(&cluster, &top, &[]);
        add(board, &folder, &[]);
        becomes(true, || stranger.gets(&folder.file));
        let script = hiding.strip_prefix("ipfs pin update; ").inspect(|_| {
            let call = format!("/api/v0/pin/update?arg={}&arg={}", folder.root, cid_of(1));
            assert_eq!(send(board.proxy(), "POST", &call, &[], None).expect("an answer").status, 200);
        });
        board.runs(&script.unwrap_or(hiding).replace("TOP", &top));
        assert_withheld(board, &stranger, &folder.file, hiding);
        let rounds = board.rounds("tree-update");
        board.does(&["removed", "--empty"]);
        becomes(true, || board.rounds("tree-update") > rounds);
        assert_withheld(board, &stranger, &folder.file, &format!("{hiding}, for good"));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn the_successor_of_a_direct_pin_shares_no_more_than_it_did() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    let [first, second] = ["first", "second"].map(|place| pin_root(&cluster, place, &[]));
    add(board, &first, &[]);
    board.runs(&format!("pin rm {1}; pin update {0} {1}", first.root, second.root));
    assert_withheld(board, &stranger, &second.file, "an update");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_recursive_pin_goes_on_sharing_what_a_direct_pin_had_first() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    for (place, call, is_shared) in [
        ("rest", "/pins/CID", true),
        ("kubo", "/api/v0/pin/add?arg=CID", true),
        ("followed", "/api/v0/pin/add?arg=CID&progress=true", true),
        ("renamed", "/pins/CID?keep=true&name=other", false),
    ] {
        let folder = pin_root(&cluster, place, &[]);
        add(board, &folder, &[]);
        board.does(&["rm", place]);
        let api = if call.starts_with("/api") { board.proxy() } else { board.rest() };
        assert_eq!(send(api, "POST", &call.replace("CID", &folder.root), &[], None).unwrap().status, 200);
        if is_shared {
            becomes(true, || stranger.gets(&folder.file));
        }
        let rounds = board.rounds("tree-update");
        board.does(&["removed", "--empty"]);
        becomes(true, || board.rounds("tree-update") > rounds);
        assert_eq!(mark(board, &folder.root).is_null(), is_shared, "{place}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_request_shares_the_rest_of_a_direct_pin_until_it_ends() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    for (place, has_files) in [("alone", false), ("filed", true)] {
        let folder = pin_root(&cluster, place, &["--public"]);
        if has_files {
            add(board, &folder, &[]);
        }
        let id = request(board, &folder.root);
        if has_files {
            let rounds = board.rounds("tree-update");
            board.runs(&format!("rm {place}; removed --empty"));
            becomes(true, || board.rounds("tree-update") > rounds);
        }
        becomes(true, || stranger.gets(&folder.file));
        end_request(board, &id);
        assert_withheld(board, &stranger, &folder.file, place);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_keeps_a_request_and_a_direct_pin_apart() {
    let (cluster, stranger) = public_board("--all");
    let (board, folder) = (&cluster.peers[0], pin_root(&cluster, "folder", &[]));
    let [alone, requested] = ["alone", "requested"].map(|name| cluster.local(name, &[]));
    board.does(&["backup", "--content", &alone]);
    let id = request(board, &folder.root);
    board.does(&["backup", "--content", &requested]);
    end_request(board, &id);
    board.does(&["restore", &requested]);
    becomes(true, || stranger.gets(&folder.file));
    end_request(board, &id);
    board.does(&["pin", "rm", &folder.root]);
    assert_withheld(board, &stranger, &folder.file, "an unpin");
    request(board, &folder.root);
    board.refuses(&["restore", &alone], "once the request has ended");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_direct_pin_that_is_restored_with_its_request_shares_the_rest_until_that_ends() {
    let (cluster, stranger) = public_board("--all");
    let (board, folder) = (&cluster.peers[0], pin_root(&cluster, "folder", &[]));
    let (backup, id) = (cluster.local("backup", &[]), request(board, &folder.root));
    becomes(true, || stranger.gets(&folder.file));
    board.runs(&format!("backup --content {backup}; restore {backup}"));
    assert!(mark(board, &folder.root).is_null());
    end_request(board, &id);
    board.runs(&format!("pin rm {}; ipfs gc; restore {backup}; ipfs gc", folder.root));
    becomes(true, || stranger.gets(&folder.file));
    end_request(board, &id);
    assert_withheld(board, &stranger, &folder.file, "a restore");
    board.runs(&format!("pin rm {}; pin import {backup}/pinset-000001.ndjson", folder.root));
    assert_withheld(board, &stranger, &folder.file, "a list");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_direct_pin_is_restored_whole_if_its_request_was_replaced_or_made_again() {
    let (cluster, _) = public_board("--all");
    let board = &cluster.peers[0];
    for place in ["replaced", "again"] {
        let folder = pin_root(&cluster, place, &[]);
        let (backup, id) = (cluster.local(&format!("{place}-backup"), &[]), request(board, &folder.root));
        if place == "replaced" {
            let successor = serde_json::json!({ "cid": cid_of(1) }).to_string();
            let answer =
                send(board.pinning(), "POST", &format!("/pins/{id}"), &[], Some(successor.as_bytes()));
            assert_eq!(answer.unwrap().status, 202);
        }
        board.does(&["backup", "--content", &backup]);
        let target = Cluster::of(1);
        let other = &target.peers[0];
        let again = (place == "again").then(|| request(other, &folder.root));
        other.does(&["restore", &backup]);
        again.inspect(|id| end_request(other, id));
        other.runs("ipfs gc");
        assert_eq!(other.does(&["cat", &folder.file]), format!("{place} 0"));
        assert_eq!(mark(other, &folder.root), "false", "{place}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn the_mark_of_a_replaced_direct_pin_covers_one_block() {
    let (cluster, stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    for place in ["requested", "listed"] {
        let folder = pin_root(&cluster, place, &["--public"]);
        let call = format!("/api/v0/pin/update?arg={}&arg={}", folder.root, cid_of(1));
        assert_eq!(send(board.proxy(), "POST", &call, &[], None).unwrap().status, 200);
        if place == "requested" {
            request(board, &folder.root);
        } else {
            let list = cluster.local("lists", &[("list", &format!("{} recursive\n", folder.root))]);
            board.does(&["pin", "import", &format!("{list}/list")]);
        }
        assert_withheld(board, &stranger, &folder.file, place);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_public_direct_pin_does_not_publish_what_the_cluster_keeps_already() {
    let (cluster, stranger) = public_board("--marked");
    let (board, folder) = (&cluster.peers[0], pin_root(&cluster, "folder", &["--public"]));
    let backup = cluster.local("backup", &[]);
    board.runs(&format!("backup --content {backup}; pin rm {0}; pin add --wait {0}", folder.root));
    board.ctl(&["restore", "--accounts", &backup]);
    let list = cluster.local("lists", &[("list", &format!("{} direct\n", folder.root))]);
    board.refuses(&["pin", "import", "--public", &format!("{list}/list")], "more than its first block");
    assert_withheld(board, &stranger, &folder.file, "a recursive pin");
    let call = format!("/api/v0/pin/update?arg={}&arg={}", folder.root, cid_of(1));
    assert_eq!(send(board.proxy(), "POST", &call, &[], None).unwrap().status, 200);
    board.refuses(&["pin", "add", "--mode=direct", "--public", &folder.root], "already pinned");
    add(board, &folder, &[]);
    board.refuses(&["pin", "add", "--mode=direct", "--public", &folder.root], "already pinned");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_repeated_restore_ends_the_plain_pin_that_stood_for_a_request_unless_a_user_has_pinned_it() {
    for meanwhile in ["", "pin add --no-status CID", "pin import LIST"] {
        let mut clusters = [(); 2].map(|()| Cluster::of(1));
        clusters[1].peers[0].split_batches();
        let [board, stopped] = clusters.each_ref().map(|cluster| &cluster.peers[0]);
        let cid = board.add_bytes("file", "requested", &["--no-pin"]);
        let (backup, own) = (clusters[0].local("backup", &[]), clusters[0].local("own", &[("list", &cid)]));
        let id = request(board, &cid);
        board.does(&["backup", "--content", &backup]);
        for commits in (1..).take_while(|_| stopped.pinned_cids().is_empty()) {
            stopped
                .stopping_after(commits, || stopped.refuses(&["restore", &backup], "PINFOLD_TEST_COMMITS"));
        }
        assert!(stopped.json("GET", &format!("/allocations/{cid}"))["requests"].is_null());
        stopped.runs(&meanwhile.replace("CID", &cid).replace("LIST", &format!("{own}/list")));
        stopped.does(&["restore", &backup]);
        end_request(stopped, &id);
        assert_eq!(stopped.pinned_cids().is_empty(), meanwhile.is_empty(), "{meanwhile}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_spares_a_plain_pin_that_a_list_has_made_of_a_restored_request() {
    let clusters = [(); 3].map(|()| Cluster::of(1));
    let [first, second, third] = clusters.each_ref().map(|cluster| &cluster.peers[0]);
    let [backup, list] = ["backup", "list"].map(|name| clusters[0].local(name, &[]));
    let cid = first.add_bytes("file", "requested", &["--no-pin"]);
    let id = request(first, &cid);
    first.does(&["backup", "--content", &backup]);
    second.runs(&format!("restore {backup}; backup {list}"));
    assert!(second.json("GET", &format!("/allocations/{cid}"))["metadata"]
        .get("pinfold.restoring")
        .is_none());
    third.runs(&format!("pin import {list}/pinset-000001.ndjson; restore {backup}"));
    end_request(third, &id);
    assert_eq!(third.pinned_cids(), [cid]);
}
