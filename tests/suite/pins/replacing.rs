//! A pin that is replaced by a CID whose content is not here yet.

use super::dead_pins::{impatient, kubo_call, provide};
use crate::support::clock::Clock;
use crate::support::cluster::{cid_of, Cluster, Peer};
use crate::support::files::becomes;
use crate::support::http::send;
use serde_json::{json, Value};
use std::collections::BTreeSet;

pub(super) fn update(board: &Peer, from: &str, to: u64) {
    let answer = kubo_call(board, &format!("pin/update?arg={from}&arg={}", cid_of(to)));
    assert_eq!(answer.status, 200, "{}", answer.text());
}

/// Makes a request at the pinning service, in place of `instead_of` unless that is empty. Returns its id.
pub(super) fn request(board: &Peer, instead_of: &str, n: u64) -> String {
    named_request(board, "site", instead_of, n)
}

pub(super) fn named_request(board: &Peer, name: &str, instead_of: &str, n: u64) -> String {
    let (path, body) = (format!("/pins/{instead_of}"), json!({ "cid": cid_of(n), "name": name }).to_string());
    let answer = send(board.pinning(), "POST", path.trim_end_matches('/'), &[], Some(body.as_bytes()))
        .expect("an answer");
    assert_eq!(answer.status, 202, "{}", answer.text());
    serde_json::from_slice::<Value>(&answer.body).expect("an answer")["requestid"]
        .as_str()
        .expect("an answer")
        .to_owned()
}

pub(super) fn arrive(board: &Peer, n: u64) {
    provide(board, n);
    board.does(&["recover", &cid_of(n)]);
}

/// All pins, including the replaced ones, which the ordinary list leaves out.
pub(super) fn kept(board: &Peer) -> BTreeSet<String> {
    let pins = board.lines("/allocations?tree=true&consistency=strong");
    pins.iter().map(|pin| pin["cid"].as_str().expect("an answer").to_owned()).collect()
}

/// Waits until the cluster keeps exactly these versions.
pub(super) fn wait_kept(board: &Peer, versions: &[u64]) {
    becomes(BTreeSet::from_iter(versions.iter().copied().map(cid_of)), || kept(board));
}

pub(super) fn survives_a_collection(board: &Peer, cid: &str) -> bool {
    board.does(&["ipfs", "gc"]);
    kubo_call(board, &format!("block/stat?offline=true&arg={cid}")).status == 200
}

fn pin_first_version(board: &Peer, flags: &[&str]) -> String {
    provide(board, 1);
    board.does(&[&["pin", "add", "--wait", "--name=site"], flags, &[&cid_of(1)]].concat());
    cid_of(1)
}

#[test]
fn the_old_version_leaves_the_lists_and_keeps_its_options_until_the_new_one_is_there() {
    let cluster = impatient(2);
    let board = &cluster.peers[1];
    let old = pin_first_version(board, &["--public", "-r=2", "--expire-in=100h"]);
    let details = || board.json("GET", &format!("/pins/{old}/details"))["pin"].take();
    let before = details();
    update(board, &old, 2);
    board.wait_status(&cid_of(2), "pin_error", 2);
    assert_eq!(board.pinned_cids(), [cid_of(2)]);
    assert!(!kubo_call(board, "pin/ls").text().contains(&old));
    board.refuses(&["pin", "ls", &old], "not part of the pinset");
    assert!(board.does(&["status"]).contains(&format!("{old} | site | replaced, kept until {}", cid_of(2))));
    assert_eq!(board.json("GET", "/pins/search?status=pinned")["results"][0]["replaced_by"], cid_of(2));
    for option in ["name", "copies", "wanted", "expires", "public"] {
        assert_eq!(details()[option], before[option], "{option}");
    }
    board.does(&["private", &cid_of(2)]);
    assert_eq!(details()["public"], false);
    assert!(survives_a_collection(board, &old));
    arrive(board, 2);
    wait_kept(board, &[2]);
}

#[test]
fn unpinning_either_version_ends_the_wait_and_pinning_the_old_one_outlasts_it() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    for (unpinned, left) in [(1, &[2][..]), (2, &[])] {
        update(board, &pin_first_version(board, &[]), 2);
        board.does(&["pin", "rm", "--no-status", &cid_of(unpinned)]);
        wait_kept(board, left);
    }
    update(board, &pin_first_version(board, &["--mode=direct", "--public"]), 2);
    board.does(&["pin", "add", &cid_of(1)]);
    arrive(board, 2);
    let old = || board.json("GET", &format!("/allocations/{}", cid_of(1)));
    becomes(Value::Null, || old()["requests"].take());
    assert_eq!(
        [&old()["name"], &old()["mode"], &old()["metadata"]],
        [&json!("site"), &json!("direct"), &json!({ "pinfold.public": "true" })]
    );
}

#[test]
fn of_a_chain_of_requests_only_the_last_complete_one_and_the_newest_stay() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    [1, 2].into_iter().for_each(|n| provide(board, n));
    (1..=6).fold(String::new(), |id, n| request(board, &id, n));
    wait_kept(board, &[2, 6]);
    assert!(survives_a_collection(board, &cid_of(2)));
    assert!(!send(board.pinning(), "GET", "/pins", &[], None).unwrap().text().contains(&cid_of(2)));
}

#[test]
fn an_added_folder_stays_for_its_successor_and_comes_back_from_a_backup() {
    let (cluster, fresh) = (impatient(1), impatient(1));
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    let old = board.does(&["add", "-Q", "--wait", &cluster.local("site", &[("index", "hello")])]);
    update(board, &old, 2);
    assert!(board.names("").is_empty() && survives_a_collection(board, &old));
    board.does(&["backup", "--content", &backup]);
    fresh.peers[0].does(&["restore", &backup]);
    assert!(fresh.peers[0].pinned_cids() == [cid_of(2)] && survives_a_collection(&fresh.peers[0], &old));
    assert_eq!(fresh.peers[0].does(&["cat", &format!("{old}/index")]), "hello");
}

#[test]
fn the_old_version_expires_after_its_own_time_whatever_the_clock_says() {
    let mut cluster = Cluster::with(1, |_, config| config["cluster"]["state_sync_interval"] = json!("200ms"));
    let Some(clock) = Clock::new(&cluster.path("")) else { return };
    let board = &mut cluster.peers[0];
    board.stop();
    clock.start(board);
    request(board, &pin_first_version(board, &["--expire-in=1h"]), 2);
    clock.set(30 * 24 * 3_600);
    becomes(true, || board.log().contains("moved 1 expiry date"));
    board.wait_rounds("replaced-pins", 1);
    wait_kept(board, &[1, 2]);
    clock.pass(3_700);
    wait_kept(board, &[2]);
}

#[test]
fn requests_that_shared_a_dead_version_do_not_release_each_others_old_ones() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    provide(board, 2);
    update(board, &pin_first_version(board, &[]), 3);
    let shared = request(board, &request(board, "", 2), 3);
    request(board, &cid_of(3), 4);
    request(board, &shared, 5);
    board.wait_rounds("replaced-pins", 2);
    arrive(board, 4);
    wait_kept(board, &[1, 2, 4, 5]);
    arrive(board, 5);
    wait_kept(board, &[4, 5]);
}

#[test]
fn unpinning_a_version_in_between_spares_the_last_complete_one() {
    let mut cluster = impatient(3);
    cluster.peers[0].wait_voters(3);
    pin_first_version(&cluster.peers[0], &[]);
    cluster.peers[2].stop();
    let board = &cluster.peers[0];
    (1..3).for_each(|n| update(board, &cid_of(n), n + 1));
    board.does(&["pin", "rm", "--no-status", &cid_of(2)]);
    assert_eq!(
        board.json("GET", &format!("/pins/{}", cid_of(1)))["metadata"]["pinfold.replaced-by"],
        cid_of(3)
    );
}

#[test]
fn a_followed_name_goes_back_when_its_dead_version_is_unpinned() {
    let cluster = impatient(1);
    let (board, old) = (&cluster.peers[0], cid_of(1));
    provide(board, 1);
    board.json("POST", &format!("/pins/{old}?meta-pinfold.follow=/ipns/site.test"));
    update(board, &old, 2);
    assert_eq!(board.pinned_cids().len(), 2);
    board.does(&["pin", "rm", "--no-status", &cid_of(2)]);
    becomes(json!({ "pinfold.follow": "/ipns/site.test" }), || {
        board.json("GET", &format!("/allocations/{old}"))["metadata"].take()
    });
}

#[test]
fn a_wrong_update_can_be_corrected_and_an_unpin_names_what_goes_with_it() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    let old = pin_first_version(board, &[]);
    [2, 3].into_iter().for_each(|n| update(board, &old, n));
    let is_named = [2, 3].map(|n| {
        crate::support::checks::stderr(&board.ctl(&["pin", "rm", "--no-status", &cid_of(n)])).contains(&old)
    });
    assert_eq!(is_named, [false, true]);
}

#[test]
fn a_replaced_upload_is_not_public_below_a_folder_or_after_its_deletion() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    board.does(&["mkdir", "folder"]);
    let cids = [("oops", "/"), ("site", "/"), ("inner", "folder")].map(|(name, folder)| {
        let cid = board.add_bytes(name, name, &["--public", "--wait", "--into", folder]);
        request(board, &cid, 2);
        cid
    });
    let marks = || {
        Value::from_iter(
            cids.iter()
                .map(|cid| board.json("GET", &format!("/pins/{cid}"))["metadata"]["pinfold.public"].take()),
        )
    };
    assert_eq!(marks(), json!(["true", "true", "false"]));
    board.does(&["removed", "--forget", "oops"]);
    board.does(&["removed", "--empty"]);
    assert_eq!(marks(), json!([null, "false", "false"]));
    assert!(survives_a_collection(board, &cids[1]));
}

#[test]
fn a_direct_pin_of_the_old_version_takes_effect_when_the_new_one_is_there() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    let old = pin_first_version(board, &[]);
    update(board, &old, 2);
    assert_eq!(kubo_call(board, &format!("pin/add?recursive=false&arg={old}")).status, 200);
    board.does(&["pin", "add", "--mode=direct", &old]);
    let mode = || board.json("GET", &format!("/allocations/{old}"))["mode"].take();
    assert_eq!(mode(), "recursive");
    arrive(board, 2);
    becomes(json!("direct"), mode);
    board.wait_status(&old, "pinned", 1);
}

#[test]
fn a_direct_pin_beside_a_replaced_one_can_be_removed_or_made_recursive() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    let old = pin_first_version(board, &[]);
    update(board, &old, 2);
    let statuses = ["rm?recursive=false", "add?recursive=false", "rm?recursive=false"]
        .map(|call| kubo_call(board, &format!("pin/{call}&arg={old}")).status);
    assert!(statuses == [500, 200, 200] && survives_a_collection(board, &old), "{statuses:?}");
    for call in ["recursive=false", "progress=true"] {
        kubo_call(board, &format!("pin/add?{call}&arg={old}"));
    }
    arrive(board, 2);
    let pin = || board.json("GET", &format!("/allocations/{old}"));
    becomes(Value::Null, || pin()["requests"].take());
    assert_eq!(pin()["mode"], "recursive");
}

#[test]
fn a_restored_old_version_waits_for_the_new_one_again() {
    let (cluster, other) = (impatient(1), impatient(1));
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    update(board, &pin_first_version(board, &[]), 2);
    board.does(&["backup", "--content", &backup]);
    for board in [board, &other.peers[0]] {
        board.does(&["restore", &backup]);
        assert_eq!(board.pinned_cids(), [cid_of(2)]);
        assert!(survives_a_collection(board, &cid_of(1)));
        arrive(board, 2);
        wait_kept(board, &[2]);
    }
    board.does(&["restore", &backup]);
    assert!(board.pinned_cids().contains(&cid_of(1)));
}
