//! Replacing a pin ends or weakens no other claim on the old or the new content.

use super::dead_pins::{impatient, kubo_call, provide};
use super::replacing::{arrive, named_request, request, update, wait_kept};
use crate::support::cluster::{cid_of, Peer};
use crate::support::files::becomes;
use crate::support::http::send;
use crate::support::logins::{opened, Login};
use serde_json::{json, Value};

const NEVER: &str = "0001-01-01T00:00:00Z";

fn pin(board: &Peer, cid: &str, flags: &[&str]) {
    board.does(&[&["pin", "add", "--ns", cid], flags].concat());
}

fn record(board: &Peer, cid: &str) -> Value {
    board.json("GET", &format!("/allocations/{cid}"))
}

#[test]
fn the_target_of_an_update_keeps_its_life() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    pin(board, &cid_of(2), &["--rmin=1", "--rmax=3"]);
    board.add_bytes("three", 3_u64.to_be_bytes(), &["--cid-version=1", "--rmin=1", "--rmax=3"]);
    // As in ipfs-cluster, a plain pin gets the source's copies.
    for (target, copies) in [(2, 1), (3, 3)] {
        pin(board, &cid_of(1), &["--expire-in=1h", "-r=1"]);
        board.json("POST", &format!("/pins/{}?pin-update={}", cid_of(target), cid_of(1)));
        let now = record(board, &cid_of(target));
        assert_eq!(json!([now["expire_at"], now["replication_factor_max"]]), json!([NEVER, copies]));
    }
}

#[test]
fn a_repeated_or_corrected_update_spares_the_added_file() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    pin(board, &cid_of(1), &[]);
    board.add_bytes("one", 1_u64.to_be_bytes(), &["--cid-version=1"]);
    for target in [2, 2, 3] {
        update(board, &cid_of(1), target);
        assert_eq!(board.names(""), ["one"]);
        assert!(board.does(&["status"]).contains(&format!("kept until {}", cid_of(target))));
    }
}

#[test]
fn an_upload_with_its_name_leaves_a_request_alone_and_a_retry_finds_it() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    provide(board, 1);
    let id = request(board, "", 1);
    board.add_bytes("site", "an upload", &["--replace=site"]);
    assert_eq!(request(board, &id, 2), request(board, &id, 2));
}

#[test]
fn two_clients_do_not_share_a_request() {
    let cluster = opened();
    let (board, body) = (&cluster.peers[0], json!({ "cid": cid_of(1) }).to_string());
    let ask = |login: &Login| {
        let answer = send(board.pinning(), "POST", "/pins", &login.0, Some(body.as_bytes())).unwrap();
        serde_json::from_slice::<Value>(&answer.body).unwrap()["requestid"].as_str().unwrap().to_owned()
    };
    let [ann, bob] = ["ann", "bob"].map(|name| board.add_user(name, &[]));
    assert_eq!(ask(&ann), ask(&ann));
    assert_ne!(ask(&ann), ask(&bob));
}

#[test]
fn a_backup_keeps_a_replaced_claim_beside_a_pin_that_expires() {
    let (cluster, fresh) = (impatient(1), impatient(1));
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    provide(board, 1);
    request(board, &request(board, "", 1), 2);
    pin(board, &cid_of(1), &["--expire-in=1h"]);
    board.does(&["backup", &backup]);
    fresh.peers[0].does(&["restore", &backup]);
    assert_eq!(record(&fresh.peers[0], &cid_of(1))["expire_at"], NEVER);
}

#[test]
fn a_restricted_version_has_a_private_successor_and_outlasts_a_restore() {
    let (cluster, fresh) = (
        opened(),
        crate::support::cluster::Cluster::with(1, |_, config| {
            config["cluster"]["state_sync_interval"] = json!("200ms")
        }),
    );
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.add_user("ann", &[]);
    for command in [&["mkdir", "Tax"][..], &["access", "Tax", "--write=ann"], &["keep", "Tax", "0"]] {
        board.does(command);
    }
    update(board, &board.add_bytes("old", "restricted", &["--into=Tax", "--metadata=k=v"]), 2);
    assert_eq!(record(board, &cid_of(2))["metadata"], json!({ "pinfold.public": "false" }));
    board.does(&["backup", &backup]);
    fresh.peers[0].does(&["restore", &backup]);
    fresh.peers[0].wait_rounds("tree-expiry", 3);
    assert!(fresh.peers[0].does(&["removed"]).contains("Tax/old"));
}

#[test]
fn an_update_leaves_the_replaced_request_of_a_program_alone() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    board.add_bytes("one", 1_u64.to_be_bytes(), &["--cid-version=1"]);
    request(board, &request(board, "", 1), 2);
    request(board, "", 1);
    update(board, &cid_of(1), 3);
    board.does(&["pin", "rm", "--ns", &cid_of(3)]);
    becomes(true, || board.does(&["status"]).contains(&format!("kept until {}", cid_of(2))));
}

#[test]
fn a_refused_upload_leaves_the_expiry_of_the_pin_with_its_name() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    provide(board, 1);
    pin(board, &cid_of(1), &["--name=site", "--expire-in=1h"]);
    let expiry = record(board, &cid_of(1))["expire_at"].take();
    assert_eq!(
        send(board.rest(), "POST", "/add?replace=site", &Login::default().0, Some(b"cut")).unwrap().status,
        400
    );
    assert_eq!(record(board, &cid_of(1))["expire_at"], expiry);
}

#[test]
fn an_update_passes_on_the_latest_expiry_and_follows_no_name() {
    let cluster = crate::support::public::boards(1, &json!({}));
    let board = &cluster.peers[0];
    board.go_public("--marked");
    request(board, "", 1);
    pin(
        board,
        &cid_of(1),
        &[
            "--expire-in=1h",
            "--metadata=pinfold.follow=/ipns/k51qzi5uqu5dlvj2baxnqndepeb86cbk3ng7n3i46uzyxzyqj2xjonzllnv0v8",
        ],
    );
    update(board, &cid_of(1), 2);
    let new = record(board, &cid_of(2));
    assert_eq!(json!([new["expire_at"], new["metadata"]["pinfold.follow"]]), json!([NEVER, null]));
}

#[test]
fn an_update_that_is_repeated_after_the_arrival_ends_no_other_claim() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    let waits_for = |n| board.does(&["status"]).contains(&format!("kept until {}", cid_of(n)));
    for n in [1, 2, 3, 4] {
        provide(board, n);
        pin(board, &cid_of(n), &["--wait"]);
    }
    pin(board, &cid_of(1), &["--name=site"]);
    board.add_bytes("one", 1_u64.to_be_bytes(), &["--cid-version=1"]);
    request(board, &request(board, "", 3), 9);
    for old in [1, 1, 3, 3] {
        update(board, &cid_of(old), old + 1);
        becomes(false, || waits_for(old + 1));
    }
    assert_eq!(board.names(""), ["one"]);
    assert_eq!(record(board, &cid_of(2))["name"], "site");
    assert!(waits_for(9));
}

#[test]
fn a_later_restriction_reaches_a_replaced_upload() {
    let cluster = opened();
    let board = &cluster.peers[0];
    board.add_user("ann", &[]);
    let (reader, old) =
        (Login::named(board, &["reader", "--read-only"]), board.add_bytes("old", "figures", &["--into=Tax"]));
    request(board, &old, 2);
    let read = || reader.status(board.rest(), &format!("GET /ipfs/{old}"));
    assert_eq!(read(), 200);
    board.runs("ipfs gc; access Tax --write=ann");
    assert_eq!(read(), 403);
    board.runs("removed --empty");
    becomes(false, || board.pinned_cids().contains(&old) || board.does(&["status"]).contains(&old));
}

#[test]
#[ignore = "slow: waits for the dead pin"]
fn an_upload_with_the_name_of_a_private_dead_pin_is_private() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    pin(board, &cid_of(1), &["--name=site", "--metadata=pinfold.public=false"]);
    let new = board.add_bytes("site", "an upload", &["--replace=site"]);
    assert_eq!(record(board, &new)["metadata"]["pinfold.public"], "false");
}

#[test]
fn an_upload_into_the_top_folder_takes_over_the_private_mark_of_a_pin_with_its_name() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    for (number, flag) in [(1, "--merge"), (2, "--into=/")] {
        let name = format!("site{number}");
        pin(board, &cid_of(number), &["--name", &name, "--metadata=pinfold.public=false"]);
        let new =
            board.does(&["add", "-Q", flag, "--replace", &name, &cluster.local(&name, &[("page", flag)])]);
        assert_eq!(record(board, &new)["metadata"]["pinfold.public"], "false", "{flag}");
    }
}

#[test]
fn a_version_that_was_restricted_while_it_waits_stays_so_in_a_restore() {
    let (cluster, fresh) = (opened(), opened());
    let board = &cluster.peers[0];
    let (early, late) = (cluster.local("early", &[]), cluster.local("late", &[]));
    board.add_user("ann", &[]);
    board.runs("mkdir Tax");
    let old = board.does(&["add", "-Q", "--into=Tax", &cluster.local("old", &[("form", "restricted")])]);
    update(board, &old, 2);
    board.does(&["backup", "--content", &early]);
    board.runs("access Tax --write=ann --owner=ann");
    board.does(&["backup", "--content", &late]);
    board.does(&["restore", &late]);
    assert_eq!(board.does(&["removed"]).matches("Tax/old").count(), 1);
    for (board, backup) in [(board, &early), (&fresh.peers[0], &late)] {
        board.does(&["restore", backup]);
        let boss = board.add_user("boss", &["--role=admin"]);
        assert_ne!(boss.status(board.gateway(), &format!("GET /ipfs/{old}/form")), 200);
        board.runs("ipfs gc; removed --restore Tax/old");
        assert_eq!(board.read("Tax/old/form"), "restricted");
    }
}

#[test]
fn a_replaced_request_outlasts_a_restore_beside_a_file_with_its_content() {
    let (cluster, fresh) = (impatient(1), impatient(1));
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.add_bytes("one", 1_u64.to_be_bytes(), &["--cid-version=1"]);
    request(board, &request(board, "", 1), 2);
    board.does(&["backup", "--content", &backup]);
    let board = &fresh.peers[0];
    board.does(&["restore", &backup]);
    board.runs("rm one; removed --empty");
    board.wait_rounds("replaced-pins", 1);
    assert!(super::replacing::survives_a_collection(board, &cid_of(1)));
}

#[test]
fn the_first_version_stays_although_no_board_has_it() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    pin(board, &cid_of(1), &[]);
    board.wait_status(&cid_of(1), "pin_error", 1);
    update(board, &cid_of(1), 2);
    board.wait_status(&cid_of(2), "pin_error", 1);
    update(board, &cid_of(2), 3);
    wait_kept(board, &[1, 3]);
    board.wait_rounds("replaced-pins", 2);
    wait_kept(board, &[1, 3]);
}

#[test]
fn a_refused_update_leaves_its_target_alone() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    pin(board, &cid_of(2), &["--name=target", "--metadata=k=v"]);
    let (file, before) = (board.put("file", "ordinary"), record(board, &cid_of(2)));
    assert_eq!(kubo_call(board, &format!("pin/update?arg={file}&arg={}", cid_of(2))).status, 500);
    assert_eq!(record(board, &cid_of(2)), before);
}

#[test]
fn two_updates_of_one_cid_wait_apart() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    provide(board, 1);
    for target in [2, 3] {
        pin(board, &cid_of(1), &[]);
        update(board, &cid_of(1), target);
    }
    update(board, &cid_of(1), 3);
    arrive(board, 3);
    board.wait_status(&cid_of(3), "pinned", 1);
    becomes(true, || board.does(&["status"]).contains(&format!("kept until {}", cid_of(2))));
}

#[test]
fn an_unpin_names_no_version_that_still_waits_for_another() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    provide(board, 1);
    request(board, &request(board, "", 1), 2);
    pin(board, &cid_of(1), &[]);
    update(board, &cid_of(1), 3);
    let said = board.ctl(&["pin", "rm", "--ns", &cid_of(3)]);
    assert!(!String::from_utf8_lossy(&[said.stdout, said.stderr].concat()).contains("goes too"));
    wait_kept(board, &[1, 2]);
}

#[test]
fn an_unpin_names_only_the_versions_after_the_last_that_is_still_wanted() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    let frees = |n| board.json("DELETE", &format!("/pins/{}", cid_of(n)))["frees"].take();
    provide(board, 1);
    pin(board, &cid_of(2), &[]);
    request(board, &request(board, &request(board, "", 1), 2), 3);
    assert_eq!(frees(3), Value::Null);
    becomes(true, || board.log().contains(&format!("{} is no longer kept", cid_of(2))));
    wait_kept(board, &[1, 2]);
    assert_eq!(frees(2), json!([cid_of(1)]));
    wait_kept(board, &[]);
}

#[test]
fn an_unpin_names_no_version_that_then_waits_for_a_later_one() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    provide(board, 1);
    pin(board, &cid_of(2), &[]);
    request(board, &request(board, &request(board, "", 1), 2), 3);
    // The newest claim on 2 leads only back to it.
    let other = |instead_of: &str, n| named_request(board, "other", instead_of, n);
    other(&other(&other("", 2), 4), 2);
    assert_eq!(board.json("DELETE", &format!("/pins/{}", cid_of(2)))["frees"], Value::Null);
    wait_kept(board, &[1, 3]);
}

#[test]
fn an_unpin_names_no_version_while_a_share_link_keeps_its_successor() {
    let cluster = opened();
    let board = &cluster.peers[0];
    provide(board, 1);
    pin(board, &cid_of(1), &[]);
    update(board, &cid_of(1), 2);
    board.does(&["share", &cid_of(2)]);
    assert_eq!(board.json("DELETE", &format!("/pins/{}", cid_of(2)))["frees"], Value::Null);
    board.wait_rounds("replaced-pins", 1);
    wait_kept(board, &[1, 2]);
}

#[test]
fn ending_the_wait_of_a_plain_pin_spares_the_added_file() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    pin(board, &cid_of(1), &[]);
    board.add_bytes("one", 1_u64.to_be_bytes(), &["--cid-version=1"]);
    update(board, &cid_of(1), 2);
    board.does(&["pin", "rm", "--ns", &cid_of(1)]);
    assert_eq!(board.names(""), ["one"]);
}

#[test]
fn a_restore_names_a_replaced_pin_that_would_open_a_private_copy() {
    let cluster = opened();
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.add_user("ann", &[]);
    let old = board.put("ann/copy", "the same bytes");
    pin(board, &old, &[]);
    update(board, &old, 2);
    board.does(&["backup", "--content", &backup]);
    board.does(&["pin", "rm", "--ns", &old]);
    board.refuses(&["restore", &backup], "only restricted folders have its content");
}

#[test]
fn a_restored_replaced_pin_does_not_rely_on_a_claim_that_ends_sooner() {
    let cluster = impatient(1);
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    provide(board, 1);
    pin(board, &cid_of(1), &[]);
    update(board, &cid_of(1), 2);
    board.does(&["backup", &backup]);
    update(board, &cid_of(1), 3);
    board.does(&["restore", &backup]);
    arrive(board, 3);
    board.wait_rounds("replaced-pins", 1);
    assert!(super::replacing::survives_a_collection(board, &cid_of(1)));
}
