//! How much files and pins wear a card, and that a kill loses no lazily committed data.

use crate::support;

use serde_json::{json, Value};
use std::time::Instant;
use support::cluster::{cid_of, Cluster, Peer};
use support::fake_kubo::{free_port, DaemonBehaviour, FakeKubo};
use support::files::becomes;
use support::slow_disk::SlowDisk;

const COUNT: u64 = 60;

fn use_daemon(config: &mut Value, port: u16) {
    config["ipfs_connector"] =
        json!({ "ipfshttp": { "node_multiaddress": format!("/ip4/127.0.0.1/tcp/{port}") } });
}

/// Restarts a peer so that its flushes are counted.
fn counted(peer: &mut Peer) -> Option<SlowDisk> {
    let disk = SlowDisk::new(peer.folder.parent()?, "card")?;
    peer.stop();
    peer.spawn_with(&["daemon"], |command| disk.of(command));
    peer.wait_ready();
    Some(disk)
}

/// Asserts at most `most` flushes, plus an allowance for start-up and for periodic commits.
#[track_caller]
fn assert_flushes(disk: &SlowDisk, most: u64, work: impl FnOnce()) {
    let (before, began) = (disk.flushes(), Instant::now());
    work();
    let flushes = disk.flushes() - before;
    assert!(
        (1..=most + 20 + 2 * began.elapsed().as_secs()).contains(&flushes),
        "{flushes} flushes instead of {most}"
    );
}

fn count(peer: &Peer, statuses: &str) -> u64 {
    peer.request("GET", &format!("/pins?local=true&filter={statuses}")).expect("an answer").1.lines().count()
        as u64
}

#[test]
fn a_pin_takes_two_flushes() {
    let at = free_port();
    let (daemon, mut cluster) = (
        FakeKubo::start(at, DaemonBehaviour::Good),
        Cluster::with(1, |_, config| use_daemon(config, at.port())),
    );
    let Some(disk) = counted(&mut cluster.peers[0]) else { return };
    assert_flushes(&disk, 2 * COUNT, || {
        for n in 1..=COUNT {
            cluster.peers[0].json("POST", &format!("/pins/{}", cid_of(n)));
            becomes(n, || daemon.pins().len() as u64);
        }
    });
}

#[test]
fn a_file_takes_three_flushes_and_releasing_it_shares_them() {
    let mut cluster = Cluster::of(1);
    let peer = &mut cluster.peers[0];
    let Some(disk) = counted(peer) else { return };
    peer.does(&["mkdir", "notes"]);
    assert_flushes(&disk, 3 * COUNT, || {
        (0..COUNT).for_each(|n| drop(peer.put(&format!("notes/{n}"), n.to_string())));
        becomes(COUNT, || count(peer, "pinned"));
    });
    assert_flushes(&disk, 12, || {
        peer.does(&["rm", "notes"]);
        peer.does(&["removed", "--empty"]);
        becomes(0, || count(peer, "pinned,unpin_queued,unpinning"));
    });
}

#[test]
fn a_pin_that_the_embedded_node_loses_in_a_kill_is_spared_and_made_again() {
    let mut cluster = Cluster::of(1);
    let peer = &mut cluster.peers[0];
    let note = peer.put("note", "a note");
    peer.wait_status(&note, "pinned", 1);
    // A backup flushes the state, and with it the tracker's record.
    assert_eq!(peer.request("GET", "/backup").expect("an answer").0, 200);
    peer.kill();
    peer.start(&["daemon"]);
    peer.does(&["ipfs", "gc"]);
    peer.wait_status(&note, "pinned", 1);
    assert_eq!(peer.read("note"), "a note");
}

#[test]
fn the_overview_does_not_touch_the_block_index() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    // Every read of the index modifies this mapped file. The kernel updates its modification time on the
    // first change after a flush.
    let lock = std::fs::File::open(peer.folder.join("ipfs/lock.mdb")).expect("a file");
    let modified = || lock.sync_all().and_then(|()| lock.metadata()?.modified()).expect("a time");
    becomes(true, || {
        let before = modified();
        peer.does(&["overview"]);
        modified() == before
    });
}
