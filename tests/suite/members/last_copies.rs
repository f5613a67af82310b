//! Garbage collection, full stores and removals never delete a last copy, and reports say what is unverified.

use crate::support::cluster::{Cluster, Peer};
use crate::support::damage::overwrite;
use crate::support::files::becomes;
use crate::support::kubo::KuboDaemon;
use crate::support::public;
use crate::support::recovery::{board_config, noise, PHOTO_BYTES};
use serde_json::json;

/// A cluster whose remote board has space for most, but not all, of `Photos`. Also returns that folder's CID.
fn far_board_with_a_part() -> (Cluster, String) {
    let cluster = Cluster::with(2, |n, config| {
        board_config(n, config);
        config["ipfs_connector"]["embedded"]["storage_max"] = ["1GB", "10MB"][n].into();
        config["ipfs_connector"]["embedded"]["pin_timeout"] = "1s".into();
    });
    let [home, far] = &cluster.peers[..] else { panic!("two peers") };
    home.does(&["peers", "zone", "p1", "cottage"]);
    let root = home.does(&["add", "-Q", &cluster.photos("Photos", 0..42)]);
    far.wait_status(&root, "pin_error", 1);
    (cluster, root)
}

fn add_one_copy(holder: &Peer, name: &str) -> String {
    holder.add_bytes(name, name, &["--wait", "--rmin", "1", "--rmax", "1", "--allocations", &holder.id()])
}

fn upload(peer: &Peer) -> u16 {
    peer.dav("PUT film", &[], noise(99, 2_000_000)).status
}

#[test]
fn a_full_board_keeps_its_part_of_a_folder_until_the_pin_is_removed() {
    let (mut cluster, root) = far_board_with_a_part();
    let [home, far] = &mut cluster.peers[..] else { panic!("two peers") };
    home.kill();
    far.continue_alone();
    let part = Vec::from_iter(far.files_below("").into_iter().filter(|(_, cid)| far.stores(cid)));
    assert!(!part.is_empty());
    far.wait_status(&root, "pin_error", 1);
    assert_eq!(upload(far), 507);
    assert!(part
        .iter()
        .all(|(path, cid)| far.stores(cid)
            && far.dav(&format!("GET {path}"), &[], "").body.len() == PHOTO_BYTES));
    far.says(&["overview"], "keeps its part of \"Photos\"");
    far.says(&["overview"], &format!("pin rm {root}"));
    far.does(&["pin", "rm", "--wait", &root]);
    becomes(201, || upload(far));
}

#[test]
#[ignore = "slow: CPU time"]
fn the_advice_for_a_part_is_to_start_the_other_board_and_only_then_to_remove_the_files() {
    let (mut cluster, root) = far_board_with_a_part();
    let [home, far] = &mut cluster.peers[..] else { panic!("two peers") };
    home.does(&["mkdir", "Photos/new"]);
    becomes(true, || far.names("Photos").contains(&"new".to_owned()));
    home.kill();
    far.says(&["overview"], "has all of it: start p0");
    far.continue_alone();
    far.says(&["overview"], " rm /Photos");
    far.does(&["rm", "/Photos"]);
    far.does(&["removed", "--empty"]);
    becomes(false, || far.pinned_cids().contains(&root));
}

#[test]
fn a_full_board_drops_its_part_when_a_holder_has_verified_the_whole() {
    let (cluster, ..) = far_board_with_a_part();
    let far = &cluster.peers[1];
    std::fs::write(cluster.path("film"), noise(99, 2_000_000)).expect("a file");
    becomes(true, || far.ctl(&["add", "--local", &cluster.local("film", &[])]).status.success());
}

#[test]
#[ignore = "slow: CPU time"]
fn full_boards_drop_their_parts_of_a_public_pin_that_never_fitted() {
    let source = public::boards(1, &json!({}));
    let address = source.peers[0].go_public("--all");
    let root = source.peers[0].does(&["add", "-Q", "--wait", &source.photos("Photos", 0..42)]);
    let home = public::boards(2, &json!({ "public": "all", "storage_max": "10MB" }));
    let board = &home.peers[0];
    board.json("POST", &format!("/pins/{root}?origins={address}"));
    board.wait_status(&root, "pin_error", 2);
    assert!(board.stores(&root));
    becomes(201, || upload(board));
}

/// p1 is back with the only copy of `letter`, which is allocated to p0, where it does not fit.
fn returned_with_the_only_copy() -> (Cluster, String) {
    let mut cluster = Cluster::with(2, |n, config| {
        board_config(n, config);
        config["ipfs_connector"]["embedded"]["storage_max"] = ["10MB", "1GB"][n].into();
    });
    let [survivor, holder] = &mut cluster.peers[..] else { panic!("two peers") };
    let flags = ["--wait", "--rmin", "1", "--rmax", "1", "--allocations", &holder.id()];
    let cid = holder.add_bytes("letter", noise(1, 11_000_000), &flags);
    holder.kill();
    survivor.continue_alone();
    becomes(json!([survivor.id()]), || {
        survivor.json("GET", &format!("/allocations/{cid}"))["allocations"].take()
    });
    survivor.stop();
    // Either board may lead, and would move the pin back to the one that has it.
    for board in [&*survivor, holder] {
        board.edit(|config| config["cluster"]["disable_repinning"] = true.into());
    }
    survivor.start(&["daemon"]);
    holder.rejoin(survivor);
    (cluster, cid)
}

#[test]
fn a_board_that_returns_keeps_the_only_copy_until_a_holder_has_verified_its_own() {
    let (mut cluster, cid) = returned_with_the_only_copy();
    let [survivor, returned] = &mut cluster.peers[..] else { panic!("two peers") };
    returned.does(&["ipfs", "gc"]);
    assert!(returned.stores(&cid));
    survivor.stop();
    survivor.edit(|config| config["ipfs_connector"]["embedded"]["storage_max"] = "1GB".into());
    survivor.start(&["daemon"]);
    becomes(false, || {
        returned.does(&["ipfs", "gc"]);
        returned.stores(&cid)
    });
    assert!(returned.ctl(&["cat", "letter"]).stdout == noise(1, 11_000_000));
}

#[test]
#[ignore = "slow: long waits"]
fn a_board_is_not_removed_with_the_only_copy_of_what_is_allocated_elsewhere() {
    let (cluster, cid) = returned_with_the_only_copy();
    cluster.peers[0].refuses(&["peers", "rm", "p1"], &cid);
}

#[test]
fn a_released_copy_is_collected_without_another_verification_while_its_holder_is_there() {
    let mut cluster = Cluster::of(3);
    let cid = add_one_copy(&cluster.peers[0], "a letter from home");
    cluster.peers[0].does(&["drain", "p0"]);
    let at = if cluster.peers[1].stores(&cid) { 1 } else { 2 };
    let [drained, holder] = cluster.peers.get_disjoint_mut([0, at]).expect("two peers");
    holder.stop();
    drained.stop();
    drained.start(&["daemon"]);
    drained.does(&["ipfs", "gc", "--local"]);
    assert!(drained.stores(&cid), "it is the only copy in reach");
    holder.start(&["daemon"]);
    becomes(false, || {
        drained.does(&["ipfs", "gc", "--local"]);
        drained.stores(&cid)
    });
    let workers = holder.report(&["health", "workers"]).1;
    let verifiers = workers
        .as_array()
        .expect("workers")
        .iter()
        .filter(|worker| worker["name"].to_string().contains("verify-"));
    assert_eq!(Vec::from_iter(verifiers.map(|worker| &worker["rounds"])), [0, 0, 0]);
}

#[test]
fn a_spare_copy_repairs_a_holder_that_fails_its_verification() {
    const TEXT: &str = "the only intact copy of this letter is on a board that is not its holder";
    let cluster = Cluster::of(2);
    let [holder, other] = &cluster.peers[..] else { panic!("two peers") };
    let cid = add_one_copy(holder, TEXT);
    assert_eq!(other.add_bytes("spare", TEXT, &["--no-pin", "--local"]), cid);
    overwrite(&holder.folder.join("ipfs"), TEXT.as_bytes());
    becomes(false, || {
        other.does(&["ipfs", "gc", "--local"]);
        other.stores(&cid)
    });
    assert_eq!(holder.does(&["--timeout", "10", "cat", &cid]), TEXT);
}

#[test]
#[ignore = "slow: CPU time"]
fn kubo_does_not_collect_while_it_has_the_only_copy_in_reach() {
    let Some(kubo) = KuboDaemon::start(None) else { return };
    let mut cluster = Cluster::with(3, |n, config| {
        if n == 0 {
            config["ipfs_connector"] = json!({ "ipfshttp": { "node_multiaddress": kubo.api.to_string() } });
        }
    });
    let local = cluster.local("local", &[("letter", "letter")]);
    let [beside, holder, _] = &mut cluster.peers[..] else { panic!("three peers") };
    let cid = add_one_copy(holder, "letter");
    assert_eq!(kubo.ok(&["add", "-Q", "--pin=false", "--cid-version=0", &format!("{local}/letter")]), cid);
    holder.stop();
    beside.refuses(&["ipfs", "gc", "--local"], &cid);
    assert_eq!(kubo.ok(&["cat", "--offline", &cid]), "letter");
    holder.start(&["daemon"]);
    becomes(true, || beside.ctl(&["ipfs", "gc", "--local"]).status.success());
    assert!(!kubo.output(&["cat", "--offline", &cid]).status.success());
}

#[test]
fn a_live_voter_is_not_removed_before_a_dead_one() {
    let mut cluster = Cluster::of(3);
    cluster.peers[2].kill();
    let asked = &cluster.peers[0];
    for removal in [&["p1"][..], &["p0"], &["--stolen", "p1"]] {
        asked.refuses(
            &[&["peers", "rm"], removal].concat(),
            "p2 does not answer: start it, or remove it first",
        );
    }
    for encoding in ["text", "json"] {
        assert_eq!(
            asked.ctl(&["--enc", encoding, "ipfs", "gc"]).status.code(),
            Some(1),
            "p2 has not collected"
        );
    }
    asked.does(&["peers", "rm", "p2"]);
    asked.does(&["peers", "rm", "p1"]);
    asked.put("note", "still writable");
}

#[test]
#[ignore = "slow: long waits"]
fn the_overview_says_which_copies_it_could_not_check() {
    let mut cluster = Cluster::of(3);
    cluster.peers[0].does(&["add", "--wait", &cluster.photos("Photos", 0..3)]);
    add_one_copy(&cluster.peers[1], "letter");
    cluster.peers[0].says(&["overview"], "4 files and 0 pins, each with all its copies");
    cluster.peers[1].kill();
    cluster.peers[2].signal("STOP");
    let overview = cluster.peers[0].does(&["overview"]);
    assert!(
        overview.contains("some of them still missing copies; the copies on p2 could not be checked"),
        "{overview}"
    );
    assert!(overview.contains("1 pin with no reachable copy"), "{overview}");
}
