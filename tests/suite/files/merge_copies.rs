//! The copies that a merge makes and waits for, and what it does about files that lack them.

use crate::support::cluster::{cid_of, Cluster};
use crate::support::damage::overwrite;
use crate::support::files::becomes;
use crate::support::logins::Login;
use serde_json::json;

/// Boards on separate machines, all but the first with this much room.
fn boards(count: usize, room: &str) -> Cluster {
    Cluster::with(count, |n, config| {
        config["informer"]["tags"]["tags"]["machine"] = json!(format!("m{n}"));
        config["ipfs_connector"]["embedded"]["storage_max"] = json!(if n == 0 { "1GB" } else { room });
    })
}

fn merge(local: &str) -> [&str; 5] {
    ["add", "--merge", "--replace=mm", "--wait", local]
}

#[test]
#[ignore = "slow: long waits"]
fn a_merge_obeys_the_subfolders_that_it_writes_to() {
    let mut cluster = boards(3, "1GB");
    let local = cluster.local("mm", &[("deeds/house", "one")]);
    cluster.peers[0].runs("mkdir -p mm/deeds; copies mm 1; copies mm/deeds all --min 3");
    cluster.peers[0].does(&["add", "--merge", &local]);
    let deed = cluster.peers[0].does(&["ls", "--cid", "mm/deeds/house"]);
    assert!(cluster.peers.iter().all(|board| board.stores(&deed)));
    cluster.peers[2].stop();
    cluster.peers[0].does(&merge(&cluster.local("mm", &[("note", "two")])));
    cluster.peers[0].refuses(&merge(&cluster.local("mm", &[("deeds/barn", "three")])), "wait for 3 boards");
    assert_eq!(cluster.peers[0].names("mm/deeds"), ["house"]);
    let board = &cluster.peers[0];
    board.runs("copies mm/deeds 3 --min 2");
    becomes(2, || board.json("GET", "/monitor/metrics/ping").as_array().unwrap().len());
    let warned = String::from_utf8(board.ctl(&merge(&local)).stderr).unwrap();
    assert!(warned.contains("only 2 of 3 boards") && warned.contains("is on 2 of 3"), "{warned}");
    board.does(&merge(&local));
}

#[test]
fn the_wait_covers_copies_that_the_merge_has_just_raised() {
    let cluster = boards(2, "1GB");
    let (board, local) = (&cluster.peers[0], cluster.local("mm", &[("f", "one")]));
    board.runs("mkdir mm; copies mm 1");
    board.does(&merge(&local));
    let file = board.does(&["ls", "--cid", "mm/f"]);
    board.does(&[&merge(&local)[..], &["--rmin=2", "--rmax=2"]].concat());
    assert!(cluster.peers.iter().all(|board| board.stores(&file)));
}

#[test]
fn a_merge_fails_if_another_folder_has_taken_the_name_since_the_comparison() {
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    board.runs("mkdir mm");
    let id = board.lines("/manifest/mm")[0]["id"].take();
    let finish = format!("PATCH /manifest/mm?cid={}&folder-id={}", cid_of(1), id.as_str().unwrap());
    assert_eq!(Login::default().ask(board, &finish, "[]").0, 204);
    board.runs("mv mm old; mkdir mm");
    assert!(Login::default().ask(board, &finish, "[]").1.contains("repeat the command"));
}

#[test]
#[ignore = "slow: CPU time"]
fn the_wait_covers_every_file_of_every_root() {
    let cluster = boards(2, "10MB");
    let names = Vec::from_iter((0..250).map(|number| number.to_string()));
    let first = cluster.local("first", &Vec::from_iter(names.iter().map(|name| (&**name, &**name))));
    let (board, last) = (&cluster.peers[0], cluster.local("last", &[("note", "one")]));
    board.does(&["add", "--merge", "--wait", "--into=T", &first, &last]);
    std::fs::write(format!("{first}/z.mov"), crate::support::recovery::noise(1, 12_000_000)).unwrap();
    board.refuses(
        &["add", "--merge", "--wait", "--wait-timeout=2s", "--into=T", &first, &last],
        "\"T/first\" is on",
    );
    assert_eq!(board.json("GET", "/files/T?format=stat&copies=true")["stored"], json!([1, 2]));
    assert!(board.does(&["ls"]).ends_with("2/2  in a sample"));
}

#[test]
fn a_file_that_is_sent_again_stays_private_and_a_lost_one_is_not_waited_for() {
    let cluster = Cluster::of(1);
    let (board, local) =
        (&cluster.peers[0], cluster.local("mm", &[("kept", "one"), ("gone", "the only copy")]));
    let added = board.does(&["add", "-Q", "--wait", &local]);
    board.runs("private mm; mkdir mm/new");
    std::fs::remove_file(format!("{local}/gone")).unwrap();
    overwrite(&board.folder.join("ipfs"), b"the only copy");
    board.ctl(&["scrub", "--wait"]);
    becomes(json!(0), || board.json("GET", "/files/mm?format=stat&copies=true")["stored"][0].take());
    let merged = board.ctl(&[&merge(&local)[..], &["--wait-timeout=30s"]].concat());
    assert!(
        merged.status.success() && String::from_utf8_lossy(&merged.stderr).contains("ls --lost"),
        "{merged:?}"
    );
    let pins = board.lines("/allocations?tree=true");
    assert!(pins.iter().any(|pin| pin["cid"] != *added));
    assert!(pins.iter().all(|pin| pin["metadata"]["pinfold.public"] == "false"), "{pins:?}");
}
