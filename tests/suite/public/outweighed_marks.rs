//! A public mark that has ended in Removed is still in its pin's record. It must not count wherever that record is read.

use super::direct_folders::{end_request, request};
use super::ended_marks::{assert_withheld, public_board};
use crate::support::cluster::{Cluster, Peer};
use crate::support::files::becomes;
use crate::support::http::send;
use crate::support::logins::Login;
use crate::support::mirrors::Sites;
use crate::support::public::{boards, Stranger};
use serde_json::{json, Value};

fn publish_and_remove(board: &Peer, content: &str) -> String {
    board.does(&["mkdir", "shown"]);
    let cid = board.add_bytes("same", content, &["--public", "--into", "shown"]);
    board.does(&["rm", "shown"]);
    cid
}

#[test]
#[ignore = "slow: CPU time"]
fn the_preview_of_a_private_file_stays_offline() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    let file = board.put("photo", "a photo");
    assert_eq!(Login::default().ask(board, "PUT /previews/photo", "GIF89a").0, 204);
    let pins = board.lines("/allocations?tree=true");
    let preview = pins.iter().filter_map(|pin| pin["cid"].as_str()).find(|cid| *cid != file).unwrap();
    becomes(true, || stranger.gets(preview));
    board.does(&["private", &file]);
    assert_eq!(publish_and_remove(board, "a photo"), file);
    assert_withheld(board, &stranger, preview, "preview");
}

#[test]
#[ignore = "slow: CPU time"]
fn the_replacement_of_a_private_request_stays_offline() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    let [old, new] = ["old", "new"].map(|text| board.add_bytes(text, text, &["--no-pin"]));
    let id = request(board, &old);
    board.does(&["private", &old]);
    assert_eq!(publish_and_remove(board, "old"), old);
    let body = json!({ "cid": new }).to_string();
    let answer = send(board.pinning(), "POST", &format!("/pins/{id}"), &[], Some(body.as_bytes())).unwrap();
    assert_eq!(answer.status, 202);
    board.wait_status(&new, "pinned", 1);
    assert_withheld(board, &stranger, &new, "replaced");
    // The content is public once it has a claim without that mark.
    let replacement: Value = serde_json::from_slice(&answer.body).unwrap();
    end_request(board, replacement["requestid"].as_str().unwrap());
    becomes(false, || board.pinned_cids().contains(&new));
    request(board, &new);
    becomes(true, || stranger.gets(&new));
}

#[test]
#[ignore = "slow: CPU time"]
fn moving_in_leaves_a_private_entry_as_it_is() {
    let (cluster, stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    let cid = board.add_bytes("diary", "dear diary", &[]);
    board.runs("private diary; public --all");
    assert_eq!(publish_and_remove(board, "dear diary"), cid);
    let (status, summary) =
        Login::default().ask(board, "POST /pins?from-service=true&meta-pinfold.public=true", &cid);
    assert_eq!(status, 200, "{summary}");
    assert_eq!(serde_json::from_str::<Value>(&summary).unwrap()["unchanged"], 1, "{summary}");
    assert_withheld(board, &stranger, &cid, "moved in");
}

#[test]
#[ignore = "slow: CPU time"]
fn detaching_a_mirror_publishes_no_removed_file() {
    let sites = Sites::of(Cluster::of(1), boards(1, &json!({})), &[("a", "once public")]);
    let boat = sites.boards().1;
    let stranger = Stranger::at(&boat.go_public("--all"));
    // A mirrored file gets no private mark if the cluster shares its content already.
    let cid = boat.put("own", "once public");
    sites.trip();
    assert_eq!(publish_and_remove(boat, "once public"), cid);
    boat.does(&["rm", "own"]);
    assert_eq!(boat.does(&["ls", "--cid", "Charts/a"]), cid);
    boat.does(&["mirror", "detach", "--yes", "Charts"]);
    assert_withheld(boat, &stranger, &cid, "detached");
}

#[test]
#[ignore = "slow: CPU time"]
fn the_leftover_of_a_private_file_is_private() {
    let mut cluster = Cluster::of(1);
    let empty = format!("{}/list", cluster.local("empty", &[("list", "[]")]));
    let board = &mut cluster.peers[0];
    let (common, cid) = (board.put("page", "common"), board.put("diary", "dear diary"));
    board.does(&["private", &cid]);
    assert_eq!(publish_and_remove(board, "dear diary"), cid);
    board.stop();
    board.does(&["state", "import", "-f", &empty]);
    board.start(&["daemon"]);
    let is_private = |cid: &String| {
        let listed = board.json("GET", "/leftovers");
        listed[0]["pins"].as_array()?.iter().find(|pin| pin["cid"] == **cid).map(|pin| pin["private"] == true)
    };
    becomes([Some(false), Some(true)], || [&common, &cid].map(is_private));
}

#[test]
#[ignore = "slow: CPU time"]
fn adding_a_pruned_folder_again_leaves_its_remaining_files_private() {
    for upload in [
        "add -r --into ann PAPERS",
        "mkdir two; add -r --public --into two PAPERS; rm two",
        "mkdir two; add -r --public --into two REST; add -r --into ann PAPERS; rm two",
    ] {
        let (cluster, stranger) = public_board("--marked");
        let board = &cluster.peers[0];
        let local = cluster.local("papers", &[("letter", "hi"), ("note", "hello"), ("draft", "deleted")]);
        let rest = cluster.local("rest/papers", &[("letter", "hi"), ("note", "hello")]);
        let folder = board.does(&["add", "-rQ", &local]);
        let letter = board.does(&["ls", "--cid", "papers/letter"]);
        board.runs("private papers; public --all; rm papers/draft; removed --empty");
        becomes(false, || board.pinned_cids().contains(&folder));
        board.runs(&upload.replace("PAPERS", &local).replace("REST", &rest));
        board.wait_rounds("tree-update", 2);
        board.wait_rounds("tree-split-pins", 3);
        assert_withheld(board, &stranger, &letter, upload);
    }
}

/// Adds a folder, and deletes one of its files for good after the commands in `hiding`. Returns the CIDs of both.
fn prune(cluster: &Cluster, hiding: &str) -> (String, String) {
    let board = &cluster.peers[0];
    let local = cluster.local("papers", &[("letter", "hi"), ("note", "hello"), ("draft", "deleted")]);
    let folder = board.does(&["add", "-rQ", &local]);
    let draft = board.does(&["ls", "--cid", "papers/draft"]);
    board.runs(hiding);
    // On `--all`, a file in Removed has the folder split. Otherwise it is pruned once that file is gone.
    if hiding.contains("--all") {
        becomes(false, || board.pinned_cids().contains(&folder));
    }
    board.runs("public --all; removed --empty");
    becomes(false, || board.pinned_cids().contains(&folder));
    // The board may have collected the deleted file.
    board.does(&["add", "-r", "--no-pin", &local]);
    (folder, draft)
}

const MARKING: &str = "private papers; rm papers/draft";

#[test]
#[ignore = "slow: CPU time"]
fn pinning_a_pruned_folder_again_shares_it_only_after_a_public_mark() {
    let restricting = "mv papers ann/papers; rm ann/papers/draft";
    let [split_marked, split_restricted] =
        [MARKING, restricting].map(|hiding| hiding.replace("; rm", "; public --all; rm"));
    let ways = ["pin", "request", "update", "move in"].map(|way| (MARKING, way));
    let others =
        [restricting, &split_marked, &split_restricted].map(|hiding| [(hiding, "pin"), (hiding, "update")]);
    for (hiding, way) in ways.into_iter().chain(others.into_iter().flatten()) {
        let (cluster, stranger) = public_board("--marked");
        let (board, (folder, draft)) = (&cluster.peers[0], prune(&cluster, hiding));
        match way {
            "request" => drop(request(board, &folder)),
            "update" => {
                let site = board.add_bytes("site", "a site", &["--no-pin"]);
                board.runs(&format!("pin add --public {site}; pin update {site} {folder}"));
            }
            // A second run finds the pin of the first.
            "move in" => (0..2).for_each(|_| {
                let call = "POST /pins?from-service=true&meta-pinfold.public=true";
                assert_eq!(Login::default().ask(board, call, &folder).0, 200);
            }),
            _ => drop(board.does(&["pin", "add", &folder])),
        }
        board.wait_status(&folder, "pinned", 1);
        assert_withheld(board, &stranger, &draft, &format!("{hiding}: {way}"));
        board.does(&["public", &folder]);
        becomes(true, || stranger.gets(&draft));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_line_without_room_for_the_mark_costs_only_itself() {
    let (cluster, _) = public_board("--marked");
    let (board, (folder, _)) = (&cluster.peers[0], prune(&cluster, MARKING));
    let other = board.add_bytes("other", "another pin", &["--no-pin"]);
    let metadata = Value::from_iter((0..1_000).map(|key| (key.to_string(), "x")));
    let list = format!("{}\n{other}\n", json!({ "cid": folder, "metadata": metadata }));
    assert!(!board.fed(&["pin", "import", "-"], list.as_bytes()).status.success());
    let pins = board.pinned_cids();
    assert!(pins.contains(&other) && !pins.contains(&folder));
}
