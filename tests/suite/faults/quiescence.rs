//! The peers of an idle cluster rarely wake up, but still react to the loss of their leader.

use crate::support;

use std::time::{Duration, Instant};
use support::cluster::{cid_of, Cluster, Peer};
use support::wait_for;

/// The limit on wake-ups per second for an idle peer, across all threads. About twelve are normal, and ten
/// heartbeats a second would add twenty.
const WAKE_UPS: f64 = 22.0;
const WINDOW: Duration = Duration::from_secs(4);

/// How often the peer's threads have gone to sleep.
fn wake_ups(peer: &Peer) -> u64 {
    let of_thread = |thread: std::fs::DirEntry| {
        let status = std::fs::read_to_string(thread.path().join("status")).ok()?;
        status
            .lines()
            .find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")?.trim().parse::<u64>().ok())
    };
    std::fs::read_dir(format!("/proc/{}/task", peer.pid()))
        .expect("threads")
        .flatten()
        .filter_map(of_thread)
        .sum()
}

fn wait_until_resting(cluster: &Cluster) {
    let look = || (Instant::now(), cluster.peers.iter().map(wake_ups).collect::<Vec<_>>());
    let (mut since, mut before) = look();
    let mut rates: Vec<f64> = Vec::new();
    wait_for("peers that hardly wake", Duration::from_secs(120), || {
        if since.elapsed() >= WINDOW {
            let (now, after) = look();
            let rate =
                |(after, before): (&u64, &u64)| after.abs_diff(*before) as f64 / (now - since).as_secs_f64();
            rates = after.iter().zip(&before).map(rate).collect();
            (since, before) = (now, after);
        }
        let rests = !rates.is_empty() && rates.iter().all(|rate| *rate <= WAKE_UPS);
        rests.then_some(()).ok_or_else(|| format!("{rates:?} wake-ups a second"))
    });
}

#[test]
#[ignore = "slow: measures real time"]
fn idle_peers_hardly_wake_and_replace_a_leader_that_stops_or_dies() {
    let mut cluster = Cluster::with(3, |_, config| support::steady::quick_elections(config));
    for peer in &mut cluster.peers {
        peer.stop();
        // Use a realistic ping interval instead of the much shorter one of the other tests.
        peer.edit(|config| config["cluster"]["monitor_ping_interval"] = "15s".into());
        peer.spawn_with(&["daemon"], |command| _ = command.env_remove("CLUSTER_MONITORPINGINTERVAL"));
        peer.wait_ready();
    }
    for (n, signal) in (1..).zip(["STOP", "KILL"]) {
        wait_until_resting(&cluster);
        let leader = cluster.leader();
        match signal {
            "STOP" => cluster.peers[leader].signal("STOP"),
            _ => cluster.peers[leader].kill(),
        }
        let other = &cluster.peers[(leader + 1) % 3];
        wait_for("another leader", support::cluster::PATIENCE, || {
            let named = other.consensus()["leader"].clone();
            let is_new = named.as_str().is_some_and(|id| !id.is_empty() && id != cluster.peers[leader].id());
            is_new.then_some(()).ok_or_else(|| named.to_string())
        });
        other.json("POST", &format!("/pins/{}", cid_of(n)));
        other.json("DELETE", &format!("/pins/{}", cid_of(n)));
        if signal == "STOP" {
            cluster.peers[leader].signal("CONT");
        }
    }
}
