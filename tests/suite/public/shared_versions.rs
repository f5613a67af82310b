//! Followed names and requests that wait for the same missing version do not change what the other keeps.

use super::ended_marks::{mark, public_board};
use super::unchecked_pins::{private_folder, upload};
use super::upper_pins::add_admins;
use crate::access::linking::folder_with;
use crate::support::cluster::Peer;
use crate::support::files::becomes;
use crate::support::http::send;
use crate::support::logins::{opened, Login};
use pinfold_ipfs::unixfs::hash::{cid_of, RAW};
use serde_json::json;

/// Points the name of the key `site` to a CID, and returns that name.
pub(super) fn publish(board: &Peer, cid: &str) -> String {
    let call = format!("/api/v0/name/publish?arg=/ipfs/{cid}&key=site&allow-offline=true&resolve=false");
    let answer = send(board.proxy(), "POST", &call, &[], None).expect("an answer");
    let published: serde_json::Value = serde_json::from_slice(&answer.body).expect("JSON");
    published["Name"].as_str().unwrap_or_else(|| panic!("{published}")).to_owned()
}

/// Makes a request of the pinning service for each CID, which replaces the one before. Returns the path of the last.
fn request_in_turn(login: &Login, board: &Peer, cids: &[&str]) -> String {
    let mut path = "/pins".to_owned();
    for cid in cids {
        let request = json!({ "cid": cid }).to_string();
        let answer =
            send(board.pinning(), "POST", &path, &login.0, Some(request.as_bytes())).expect("an answer");
        let made: serde_json::Value = serde_json::from_slice(&answer.body).expect("JSON");
        path = format!("/pins/{}", made["requestid"].as_str().expect("an id"));
    }
    path
}

pub(super) fn is_released(board: &Peer, cid: &str) -> bool {
    board.log().contains(&format!("{cid} is no longer kept"))
}

/// Makes a name for this version, and a public pin that follows it. Returns the name.
fn follow(board: &Peer, first: &str) -> String {
    assert_eq!(Login::default().status(board.proxy(), "POST /api/v0/key/gen?arg=site"), 200);
    let name = format!("/ipns/{}", publish(board, first));
    board.does(&["pin", "add", "--follow", "--public", "--no-status", &name]);
    name
}

/// The CID that a pin waits for. It is empty if the pin has not been replaced.
fn successor_of(board: &Peer, cid: &str) -> Option<String> {
    board.lines("/allocations?tree=true").iter().find(|pin| pin["cid"] == cid)?;
    let status = board.json("GET", &format!("/pins/{cid}"));
    Some(status["metadata"]["pinfold.replaced-by"].as_str().unwrap_or_default().to_owned())
}

fn missing(text: &str) -> String {
    cid_of(1, RAW, text.as_bytes()).to_string()
}

fn update(board: &Peer, old: &str, new: &str) {
    let call = format!("POST /api/v0/pin/update?arg={old}&arg={new}");
    assert_eq!(Login::default().status(board.proxy(), &call), 200);
}

/// Stores a folder without its file. No claim is moved past a version of which a part has arrived.
fn partly_arrived(board: &Peer, file: &str) -> String {
    let folder = folder_with(cid_of(1, RAW, file.as_bytes()));
    upload(&Login::default(), board, &folder);
    folder.0.to_string()
}

/// Returns a whole pin, its successor and a dead CID. Claims are reviewed in the order of their CIDs, which puts the whole
/// pin first.
fn replaced_by_a_part(board: &Peer) -> [String; 3] {
    let old = board.add_bytes("old", "old", &["--cid-version=1", "--no-pin"]);
    let part = partly_arrived(board, "late");
    board.does(&["pin", "add", "--wait", &old]);
    update(board, &old, &part);
    [old, part, missing("dead")]
}

/// Publishes a version, and waits until it has a pin of its own.
fn move_to(board: &Peer, cid: &str) {
    publish(board, cid);
    becomes(Some(String::new()), || successor_of(board, cid));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_version_waits_for_its_own_successor_when_another_request_leaves_that() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let [ann, tim] = add_admins(board);
    let (_, shared) = private_folder(board);
    let [first, last] = ["first", "last"].map(|name| board.add_bytes(name, name, &["--no-pin"]));
    request_in_turn(&tim, board, &[&first, &shared]);
    request_in_turn(&ann, board, &[&shared, &last]);
    becomes(true, || is_released(board, &shared));
    board.wait_rounds("replaced-pins", 3);
    assert!(!is_released(board, &first));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_followed_pin_does_not_wait_for_a_dead_version_that_only_a_request_wants() {
    let (cluster, _stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    let [first, other, last] =
        ["first", "other", "last"].map(|name| board.add_bytes(name, name, &["--no-pin"]));
    let dead = missing("dead");
    follow(board, &first);
    move_to(board, &dead);
    request_in_turn(&Login::default(), board, &[&other, &dead]);
    publish(board, &last);
    becomes(true, || is_released(board, &first));
    board.wait_rounds("replaced-pins", 3);
    assert!(!is_released(board, &other), "its own successor has not arrived");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_version_that_a_name_returns_to_goes_when_the_name_moves_on() {
    let (cluster, _stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    let [first, last] = ["first", "last"].map(|name| board.add_bytes(name, name, &["--no-pin"]));
    let dead = missing("dead");
    follow(board, &first);
    move_to(board, &dead);
    becomes(Some(dead.clone()), || successor_of(board, &first));
    request_in_turn(&Login::default(), board, &[&dead]);
    move_to(board, &first);
    becomes(true, || is_released(board, &dead));
    move_to(board, &last);
    becomes(None, || successor_of(board, &first));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_pin_goes_on_waiting_for_the_version_that_follows_its_name_again() {
    let (cluster, _stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    let [old, arriving, dead] = replaced_by_a_part(board);
    follow(board, &arriving);
    move_to(board, &dead);
    becomes(Some(dead.clone()), || successor_of(board, &arriving));
    assert_waits_after_unpin(board, [old, arriving, dead]);
}

#[test]
fn a_pin_goes_on_waiting_for_the_version_that_a_share_link_keeps() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let [old, arriving, dead] = replaced_by_a_part(board);
    board.does(&["share", &arriving]);
    update(board, &arriving, &dead);
    assert_waits_after_unpin(board, [old, arriving, dead]);
}

#[test]
fn a_pin_with_a_share_link_waits_too_unless_the_versions_only_wait_for_each_other() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let [old, arriving, dead] = replaced_by_a_part(board);
    board.runs(&format!("share {old}; share {arriving}"));
    update(board, &arriving, &dead);
    assert_waits_after_unpin(board, [old, arriving, dead]);

    let [one, other] = ["one", "other"].map(|file| partly_arrived(board, file));
    let id = request_in_turn(&Login::default(), board, &[&one, &other, &one]);
    board.runs(&format!("share {one}; share {other}"));
    assert_eq!(send(board.pinning(), "DELETE", &id, &[], None).unwrap().status, 202);
    becomes(true, || is_released(board, &one) || is_released(board, &other));
}

#[test]
#[ignore = "slow: CPU time"]
fn the_earlier_version_of_a_name_does_not_take_the_mark_of_all_requests() {
    let (cluster, _stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    let first = board.add_bytes("first", "first", &["--no-pin"]);
    let dead = missing("dead");
    request_in_turn(&Login::default(), board, &[&first]);
    board.does(&["public", &first]);
    assert_eq!(Login::default().status(board.proxy(), "POST /api/v0/key/gen?arg=site"), 200);
    board.does(&["pin", "add", "--follow", "--no-status", &format!("/ipns/{}", publish(board, &first))]);
    move_to(board, &dead);
    becomes(Some(dead.clone()), || successor_of(board, &first));
    let last = board.add_bytes("last", "last", &["--no-pin"]);
    board.does(&["pin", "rm", "--no-status", &dead]);
    becomes(true, || is_released(board, &first));
    move_to(board, &last);
    assert_eq!(mark(board, &last), json!(null));
}

fn assert_waits_after_unpin(board: &Peer, [old, arriving, dead]: [String; 3]) {
    assert_eq!(board.json("DELETE", &format!("/pins/{dead}"))["frees"], json!(null));
    becomes(true, || is_released(board, &arriving));
    board.wait_rounds("replaced-pins", 1);
    assert_eq!(successor_of(board, &old), Some(arriving));
}

#[test]
#[ignore = "slow: CPU time"]
fn an_updated_pin_goes_on_waiting_when_its_name_is_followed_again() {
    let (cluster, _stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    let [first, last] = ["first", "last"].map(|name| board.add_bytes(name, name, &["--no-pin"]));
    let dead = missing("dead");
    let name = follow(board, &first);
    update(board, &first, &dead);
    board.does(&["pin", "add", "--follow", "--no-status", &name]);
    board.wait_rounds("replaced-pins", 2);
    move_to(board, &last);
    becomes(true, || is_released(board, &first));
    assert_eq!(successor_of(board, &first), Some(dead));
}

#[test]
#[ignore = "slow: CPU time"]
fn the_earlier_version_of_a_name_takes_nothing_from_a_replaced_request() {
    let (cluster, _stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    let first = board.add_bytes("first", "first", &["--no-pin"]);
    let [dead, other, another] = ["dead", "other", "another"].map(missing);
    let name = follow(board, &first);
    board.does(&["pin", "add", "--follow", "--name=site", "--no-status", &name]);
    board.does(&["private", &first]);
    let request = |path: &str, name: &str, cid: &str| {
        let body = json!({ "cid": cid, "name": name, "meta": { "pinfold.public": "true" } }).to_string();
        let answer = send(board.pinning(), "POST", path, &[], Some(body.as_bytes())).unwrap();
        let made: serde_json::Value = serde_json::from_slice(&answer.body).unwrap();
        format!("/pins/{}", made["requestid"].as_str().unwrap())
    };
    let deleted = request(&request("/pins", "one", &first), "one", &other);
    request(&request("/pins", "two", &first), "two", &another);
    move_to(board, &dead);
    becomes(true, || successor_of(board, &first) != Some(String::new()));

    assert_eq!(send(board.pinning(), "DELETE", &deleted, &[], None).unwrap().status, 202);
    becomes(true, || is_released(board, &first));
    assert_ne!(successor_of(board, &first), Some(String::new()), "the name has not returned");

    // With no board to look the name up, the pin stays as the review has made it.
    board.does(&["private"]);
    board.does(&["pin", "rm", "--no-status", &dead]);
    becomes(Some(String::new()), || successor_of(board, &first));
    board.does(&["pin", "rm", "--no-status", &another]);
    let pin = || board.json("GET", &format!("/allocations/{first}"));
    becomes(json!("false"), || pin()["metadata"]["pinfold.public"].take());
    assert_eq!((&pin()["name"], &pin()["metadata"]["pinfold.follow"]), (&json!("site"), &json!(name)));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_pin_that_was_updated_several_times_does_not_follow_its_name_again() {
    let (cluster, _stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    let [first, last] = ["first", "last"].map(|name| board.add_bytes(name, name, &["--no-pin"]));
    let [second, third] = ["second", "third"].map(|file| partly_arrived(board, file));
    follow(board, &first);
    for versions in [&first, &second, &third, &last].windows(2) {
        update(board, versions[0], versions[1]);
    }
    becomes(true, || is_released(board, &first));
    assert_eq!(successor_of(board, &first), None);
}

fn request_in_public(board: &Peer, cid: &str) {
    let request = json!({ "cid": cid, "name": "public", "meta": { "pinfold.public": "true" } }).to_string();
    assert_eq!(
        send(board.pinning(), "POST", "/pins", &[], Some(request.as_bytes())).expect("an answer").status,
        202
    );
}

#[test]
fn the_successor_of_a_pin_gets_its_mark_and_not_that_of_a_public_request() {
    let cluster = opened();
    let board = &cluster.peers[0];
    for expected in [json!("false"), json!(null)] {
        let [old, mistyped, new] =
            ["old", "mistyped", "new"].map(|text| missing(&format!("{text} {expected}")));
        board.does(&["pin", "add", "--no-status", &old]);
        if !expected.is_null() {
            board.does(&["private", &old]);
        }
        request_in_public(board, &old);
        for target in [mistyped, new] {
            update(board, &old, &target);
            assert_eq!(mark(board, &target), expected);
        }
    }
}

#[test]
fn the_successor_of_a_private_request_is_private_beside_a_public_one() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let [old, new] = ["old", "new"].map(missing);
    let path = request_in_turn(&Login::default(), board, &[&old]);
    board.does(&["private", &old]);
    request_in_public(board, &old);
    let request = json!({ "cid": new }).to_string();
    assert_eq!(send(board.pinning(), "POST", &path, &[], Some(request.as_bytes())).unwrap().status, 202);
    assert_eq!(mark(board, &new), "false");
}

#[test]
fn the_private_mark_of_a_file_or_an_added_entry_passes_on_beside_a_public_request() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let (file, added) = (board.put("file", "a file"), board.add_bytes("added", "an added file", &[]));
    board.runs(&format!("private {file}; private {added}; pin add --no-status {file}"));
    for old in [file, added] {
        let new = missing(&old);
        request_in_public(board, &old);
        update(board, &old, &new);
        assert_eq!(mark(board, &new), "false", "{old}");
    }
}

#[test]
fn a_private_copy_in_a_restricted_folder_does_not_outweigh_a_public_request() {
    let cluster = opened();
    let board = &cluster.peers[0];
    add_admins(board);
    let (old, new) = (board.add_bytes("old", "old", &["--no-pin"]), missing("new"));
    request_in_public(board, &old);
    board.add_bytes("old", "old", &["--metadata=pinfold.public=false", "--into", "Ann"]);
    update(board, &old, &new);
    assert_eq!(mark(board, &new), "true");
}

#[test]
fn a_plain_pin_does_not_pass_on_a_private_mark_that_was_lifted_before_it() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let (old, new) = (board.put("file", "old"), missing("new"));
    request_in_turn(&Login::default(), board, &[&old]);
    board.runs(&format!("private {old}; public {old}; pin add --no-status {old}"));
    update(board, &old, &new);
    assert_eq!(mark(board, &new), json!(null));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_name_is_followed_from_a_version_that_was_added() {
    let (cluster, _stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    let (first, last) =
        (board.add_bytes("first", "first", &[]), board.add_bytes("last", "last", &["--no-pin"]));
    follow(board, &first);
    move_to(board, &last);
    becomes(true, || is_released(board, &first));
    assert_eq!(board.does(&["ls", "--cid", "first"]), first);
}
