//! Peers that ride out a stall of a few seconds, for tests that an election or a lapsed ping would fail.

use super::cluster::{Cluster, Peer, SECRET};
use super::files::becomes;
use serde_json::Value;

/// Lets a leader stall for a few seconds without an election. One that dies is still replaced at once.
pub fn keep_leader(config: &mut Value) {
    config["consensus"]["raft"]["election_timeout"] = "5s".into();
}

/// Starts a peer that can stall for a few seconds without losing the lead or letting its ping lapse. With the usual
/// interval, a stall of one second takes a peer out of every allocation.
pub fn start_steady(peer: &mut Peer, args: &[&str]) {
    peer.edit(keep_leader);
    peer.spawn_with(args, |command| _ = command.env("CLUSTER_MONITORPINGINTERVAL", "4s"));
    peer.wait_ready();
}

/// Waits until all peers are voters and have each other's pings.
pub fn wait_formed(cluster: &Cluster) {
    let n = cluster.peers.len();
    for peer in &cluster.peers {
        peer.wait_members(n);
        peer.wait_voters(n);
        becomes(Some(n), || peer.json("GET", "/monitor/metrics/ping").as_array().map(Vec::len));
    }
}

/// [`Cluster::members`] with [`start_steady`].
pub fn steady_members(n: usize, change: impl Fn(usize, &mut Value)) -> Cluster {
    let mut cluster = Cluster { peers: Vec::new(), folder: tempfile::tempdir().expect("a temporary folder") };
    for i in 0..n {
        let mut peer = Peer::init(cluster.path(&format!("p{i}")), &format!("p{i}"), SECRET);
        peer.edit(|config| change(i, config));
        match cluster.peers.first() {
            None => start_steady(&mut peer, &["daemon"]),
            Some(first) => start_steady(&mut peer, &["daemon", "--bootstrap", &first.address()]),
        }
        cluster.peers.push(peer);
    }
    wait_formed(&cluster);
    cluster
}

/// [`Cluster::with`] with [`start_steady`].
pub fn steady_with(n: usize, change: impl Fn(usize, &mut Value)) -> Cluster {
    let cluster = steady_members(n, change);
    cluster.peers.iter().for_each(|peer| peer.wait_candidates(n));
    cluster
}
