//! A restore works with the boards that are there, and its preview says how.

use crate::support::cluster::{Cluster, Peer};
use crate::support::dice::Dice;
use serde_json::{json, Value};

const MEGABYTE: usize = 1_000_000;

/// Boards with these many megabytes each. If it `is_distant`, the last one is in a zone of its own.
fn boards(sizes: &[usize], is_distant: bool) -> Cluster {
    let cluster = Cluster::with(sizes.len(), |n, config| {
        config["ipfs_connector"]["embedded"]["storage_max"] = json!(format!("{}MB", sizes[n]))
    });
    if let [first, .., last] = &cluster.peers[..] {
        if is_distant {
            first.does(&["peers", "zone", &last.id(), "cottage"]);
        }
    }
    cluster.peers[0].wait_candidates(sizes.len());
    cluster
}

fn put(peer: &Peer, folder: &str, copies: &str, bytes: usize) -> String {
    peer.does(&["mkdir", folder]);
    peer.does(&["copies", folder, copies]);
    peer.put(
        &format!("{folder}/file"),
        Vec::from_iter((0..bytes.div_ceil(1_000)).map(|n| format!("{folder}{n:990}"))).concat(),
    )
}

fn backup_of(cluster: &Cluster) -> String {
    let backup = cluster.local("backup", &[]);
    cluster.peers[0].does(&["backup", "--content", &backup]);
    backup
}

/// Restores a backup, and checks that the preview has foretold the result.
fn restore_as_previewed(peer: &Peer, backup: &str) -> (i32, Value) {
    let (preview, (code, result)) =
        (peer.report(&["restore", "--dry-run", backup]).1, peer.report(&["restore", backup]));
    let gist = |report: &Value| {
        let files = report["missing"]
            .as_array()
            .expect("a list")
            .iter()
            .filter_map(|line| Some(line.as_str()?.split_once("/file")?.0.to_owned()));
        (
            report["entries"].clone(),
            Vec::from_iter(files),
            report["notes"].to_string().contains("too few boards"),
        )
    };
    assert_eq!(gist(&preview), gist(&result), "{preview}\n{result}");
    (code, result)
}

#[test]
fn one_new_board_takes_everything_and_a_second_gets_its_copies() {
    let (old, new) = (Cluster::of(2), Cluster::of(1));
    let cids = [put(&old.peers[0], "Photos", "2", 100), put(&old.peers[0], "Site", "2", 100)];
    old.peers[0].does(&["pin", "add", "-r=2", &cids[1]]);
    let peer = &new.peers[0];
    let (code, report) = restore_as_previewed(peer, &backup_of(&old));
    assert!(code == 0 && report["notes"].to_string().contains("all copies of 2 pins"), "{report}");
    let mut second =
        Peer::init(new.path("second"), "second", peer.config()["cluster"]["secret"].as_str().unwrap());
    second.start(&["daemon", "--bootstrap", &peer.address()]);
    for cid in cids {
        peer.wait_status(&cid, "pinned", 2);
    }
}

#[test]
fn a_pin_for_every_board_lacks_none_beside_a_file_that_wants_more() {
    let (old, new) = (Cluster::of(1), Cluster::of(1));
    let cid = old.peers[0].add_bytes("file", "one", &["--no-pin"]);
    old.peers[0].runs(&format!("pin add --rmin=-1 --rmax=-1 {cid}"));
    let (wanting, peer) = (Cluster::of(2), &new.peers[0]);
    wanting.peers[0].add_bytes("file", "one", &["--rmin=2", "--rmax=2"]);
    let (_, report) = restore_as_previewed(peer, &backup_of(&wanting));
    assert!(report["notes"].to_string().contains("too few boards"), "{report}");
    let (code, report) = restore_as_previewed(peer, &backup_of(&old));
    assert!(code == 0 && !report["notes"].to_string().contains("too few boards"), "{report}");
    assert_eq!(peer.json("GET", &format!("/allocations/{cid}"))["replication_factor_min"], -1);
}

#[test]
fn a_folder_goes_to_another_zone_if_it_fits_only_there() {
    let (old, new) = (Cluster::of(1), boards(&[10, 100], true));
    put(&old.peers[0], "Films", "1", 12 * MEGABYTE);
    let (code, report) = restore_as_previewed(&new.peers[0], &backup_of(&old));
    assert_eq!(code, 0, "{report}");
}

#[test]
fn a_board_that_is_too_small_for_its_copy_is_only_a_warning() {
    let (old, new) = (Cluster::of(1), boards(&[10, 100], false));
    put(&old.peers[0], "Films", "all", 12 * MEGABYTE);
    let backup = backup_of(&old);
    for _ in 0..2 {
        let (code, report) = restore_as_previewed(&new.peers[0], &backup);
        assert!(code == 0 && report["notes"].to_string().contains("too few boards"), "{report}");
    }
}

#[test]
fn a_preview_knows_what_a_quota_or_a_small_board_refuses() {
    let (old, new) = (Cluster::of(1), boards(&[10], false));
    put(&old.peers[0], "Films", "1", 12 * MEGABYTE);
    put(&old.peers[0], "Notes", "1", 100);
    new.peers[0].does(&["mkdir", "Notes"]);
    crate::support::logins::Login::default().json(&new.peers[0], "PATCH /files/Notes", r#"{"quota":50}"#);
    let (code, report) = restore_as_previewed(&new.peers[0], &backup_of(&old));
    assert_eq!((code, report["missing"].as_array().unwrap().len()), (1, 2), "{report}");
}

#[test]
#[ignore = "slow: CPU time"]
fn each_preview_matches_its_restore_on_fewer_smaller_and_distant_boards() {
    let mut dice = Dice::new("restore_places");
    for _ in 0..3 {
        let old = Cluster::of(3);
        for n in 0..5 {
            put(
                &old.peers[0],
                &format!("folder{n}"),
                dice.pick::<&str>(&["1", "2", "3"]),
                *dice.pick(&[100, MEGABYTE, 25 * MEGABYTE]),
            );
        }
        let backup = backup_of(&old);
        for _ in 0..4 {
            let sizes = Vec::from_iter((0..=dice.below(3)).map(|_| *dice.pick(&[20, 20, 200])));
            let new = boards(&sizes, dice.one_in(2));
            let (_, report) = restore_as_previewed(&new.peers[0], &backup);
            assert!(!sizes.contains(&200) || report["entries"] == 10, "{sizes:?}: {report}");
        }
    }
}

#[test]
fn a_continued_restore_needs_room_only_for_the_rest() {
    let (old, mut new) = (Cluster::of(1), boards(&[30], false));
    put(&old.peers[0], "Films", "1", 19 * MEGABYTE);
    new.peers[0].split_batches();
    let (peer, backup) = (&new.peers[0], backup_of(&old));
    peer.stopping_after(1, || peer.refuses(&["restore", &backup], "PINFOLD_TEST_COMMITS"));
    assert_eq!(restore_as_previewed(peer, &backup).0, 0);
}
