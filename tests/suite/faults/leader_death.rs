//! When the leader's process dies, its connections break, so the followers need not wait for a timeout. A
//! leader that merely has a slow disk stays in office.

use crate::support;

use std::time::{Duration, Instant};
use support::cluster::{cid_of, Cluster, Peer, SECRET};
use support::slow_disk::SlowDisk;

/// Far longer than an election takes, and far shorter than the timeout below.
const LIMIT: Duration = Duration::from_secs(10);

#[test]
#[ignore = "slow: measures real time"]
fn a_leader_that_is_killed_is_replaced_long_before_the_timeout() {
    let _turn = support::turn();
    let mut cluster = Cluster::with(3, |_, config| {
        config["consensus"]["raft"]["heartbeat_timeout"] = "500ms".into();
        config["consensus"]["raft"]["election_timeout"] = "30s".into();
    });
    for round in 0..3 {
        let leader = cluster.leader();
        cluster.peers[leader].kill();
        let started = Instant::now();
        let other = &cluster.peers[(leader + 1) % 3];
        other.json("POST", &format!("/pins/{}", cid_of(round)));
        testkit::assert_in_time!(started.elapsed() < LIMIT, "round {round}: {:?}", started.elapsed());
        cluster.peers[leader].start(&["daemon"]);
    }
}

/// The flush times of a worn SD card, normally and during a stall. An append waits for two flushes.
const WORN: Duration = Duration::from_millis(200);
const PAUSE: Duration = Duration::from_millis(900);

#[test]
#[ignore = "slow: measures real time"]
fn a_slow_disk_costs_no_election() {
    let _turn = support::turn();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (mut peers, mut disks): (Vec<Peer>, Vec<SlowDisk>) = Default::default();
    for n in 0..3 {
        let Some(disk) = SlowDisk::new(folder.path(), &n.to_string()) else { return };
        let mut peer = Peer::init(folder.path().join(format!("p{n}")), &format!("p{n}"), SECRET);
        // The short timeout that configurations from earlier releases contain.
        peer.edit(|config| config["consensus"]["raft"]["election_timeout"] = "400ms".into());
        let first = peers.first().map(Peer::address);
        let args = first.as_ref().map_or(vec!["daemon"], |first| vec!["daemon", "--bootstrap", first]);
        peer.spawn_with(&args, |command| disk.of(command));
        peer.wait_ready();
        peers.push(peer);
        disks.push(disk);
    }
    let cluster = Cluster { peers, folder };
    cluster.peers.iter().for_each(|peer| peer.wait_voters(3));
    let leader = cluster.leader();
    let term = || cluster.peers[leader].consensus()["term"].clone();
    let before = term();
    let pin = |n| cluster.peers[leader].json("POST", &format!("/pins/{}", cid_of(n)));
    disks.iter().for_each(|disk| disk.takes(WORN));
    pin(1);
    // Stall only the leader's disk, and then only the followers' disks.
    disks[leader].takes(PAUSE);
    pin(2);
    disks.iter().for_each(|disk| disk.takes(PAUSE));
    disks[leader].takes(Duration::ZERO);
    pin(3);
    assert_eq!((cluster.leader(), term()), (leader, before));
}
