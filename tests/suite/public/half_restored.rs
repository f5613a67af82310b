//! A folder that a restore has left with its CID, but without all of its files.

use super::gateway::home;
use super::restoring::{back_up, restore_up_to, status};
use crate::support::cluster::Cluster;
use crate::support::files::becomes;
use crate::support::mirrors::parts_on;
use serde_json::json;

const FILES: [(&str, &str); 4] = [("a", "one"), ("in/b", "two"), ("in/c", "three"), ("in/z", "four")];

fn half_restored() -> Cluster {
    let mut cluster = home(&json!({}));
    cluster.peers[0].split_batches();
    let board = &cluster.peers[0];
    let (folder, backup) = (board.does(&["add", "-Qr", &cluster.local("trip", &FILES)]), back_up(&cluster));
    board.runs("rm trip; removed --empty");
    becomes(false, || board.request("GET", &format!("/allocations/{folder}")).expect("an answer").0 == 200);
    restore_up_to(board, &backup, "trip/in");
    assert!(!board.ctl(&["ls", "trip/in/z"]).status.success());
    cluster
}

#[test]
#[ignore = "slow: CPU time"]
fn an_upload_of_the_whole_folder_is_no_repetition() {
    for (flag, place) in [("-Q", "trip (2)"), ("--replace=trip", "trip"), ("--merge", "trip")] {
        let cluster = half_restored();
        let board = &cluster.peers[0];
        board.does(&["add", "-r", flag, &cluster.local("trip", &[])]);
        board.runs("restore --discard; ipfs gc");
        for (name, content) in FILES {
            assert_eq!(board.does(&["cat", &format!("{place}/{name}")]), content, "{flag}");
        }
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn its_former_name_does_not_stand_for_its_cid() {
    let cluster = half_restored();
    cluster.peers[0].does(&["mv", "trip", "moved"]);
    assert!(!cluster.peers[0].ctl(&["share", "trip"]).status.success());
}

#[test]
#[ignore = "slow: CPU time"]
fn a_source_offers_only_the_files_that_are_back() {
    let cluster = half_restored();
    let (board, stick) = (&cluster.peers[0], cluster.local("stick", &[("other", "not ours")]));
    board.runs(&format!("mirror offer trip; mirror sync --assign trip {stick}"));
    let carried = Vec::from_iter(parts_on(&stick).iter().flat_map(|part| std::fs::read(part).unwrap()));
    let names = |content: &str| {
        let cid: cid::Cid = board.add_bytes("file", content, &["--no-pin"]).parse().unwrap();
        carried.windows(32).any(|bytes| bytes == cid.hash().digest())
    };
    assert_eq!(["one", "four"].map(names), [true, false]);
}

#[test]
#[ignore = "slow: CPU time"]
fn its_pruned_pin_lacks_what_a_subfolder_lacks() {
    let cluster = half_restored();
    let board = &cluster.peers[0];
    let [present, missing] = ["one", "four"].map(|content| board.add_bytes("file", content, &["--no-pin"]));
    board.runs("public --all; restore --discard");
    becomes(200, || status(board, &present));
    assert_eq!(status(board, &missing), 404);
}
