//! The copies that a merge makes and waits for, and what it does about files that lack them.

use crate::support::cluster::Cluster;
use crate::support::damage::overwrite;
use crate::support::files::becomes;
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
    board.does(&merge(&local));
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
