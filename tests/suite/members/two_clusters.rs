//! Two clusters with the same secret on one network, plus a fresh peer, using real multicast discovery. The
//! clusters do not merge, and every peer reports what it finds.

use crate::support;

use serde_json::Value;
use support::boards::{Boards, Running};
use support::cluster::{PATIENCE, SECRET};
use support::wait_for;

/// Starts a peer with the shared secret that sends a discovery query every second.
fn start(boards: &Boards, n: usize) -> Running {
    boards.start(n, "peer", "CLUSTER_MDNSINTERVAL=1s pinfold daemon")
}

fn health(boards: &Boards, n: usize) -> Value {
    let text = boards.ok(n, "curl -s http://127.0.0.1:9094/health/consensus");
    serde_json::from_str(&text).unwrap_or_else(|e| panic!("{e}: {text}"))
}

/// Sets `init_peerset`, which lists a fresh peer's intended cluster by peer ID alone.
fn init_peerset(boards: &Boards, n: usize, ids: Value) {
    let file = boards.home(n).join(".pinfold/service.json");
    let mut config: Value =
        serde_json::from_slice(&std::fs::read(&file).expect("service.json")).expect("JSON");
    config["consensus"]["raft"]["init_peerset"] = ids;
    std::fs::write(&file, config.to_string()).expect("written");
}

fn text(value: &Value) -> String {
    value.as_str().expect("text").to_string()
}

#[test]
fn two_clusters_with_one_secret_stay_two_and_a_fresh_peer_does_not_choose() {
    let Some(boards) = Boards::new(3) else { return };
    for n in 1..=3 {
        boards.ok(n, &format!("CLUSTER_SECRET={SECRET} pinfold init"));
    }
    // Each peer founds a cluster of its own. Then they discover each other.
    let mut first = start(&boards, 1);
    first.wait_for(" is ready: ");
    let mut second = start(&boards, 2);
    second.wait_for(" is ready: ");
    let ids = [1, 2].map(|n| text(&health(&boards, n)["cluster_id"]));
    assert_ne!(ids[0], ids[1]);
    for running in [&mut first, &mut second] {
        running.wait_until("a sentence about the other cluster", |log| {
            let line = log.lines().find(|l| l.contains("belongs to another cluster"))?;
            (ids.iter().all(|id| line.contains(id)) && line.contains("pinfold state cleanup")).then_some(())
        });
    }

    // A fresh peer discovers both clusters, and neither picks one nor founds a third.
    let mut third = start(&boards, 3);
    let message = third.wait_until("a refusal that names both", |log| {
        let line = log.lines().find(|l| l.contains("it does not guess which one to join"))?;
        Some(line.to_string())
    });
    assert!(ids.iter().all(|id| message.contains(id)), "{message}");
    wait_for("its end", PATIENCE, || (!third.is_running()).then_some(()).ok_or_else(String::new));
    // It also refuses if it is given a peer ID from each cluster, and finds their addresses by multicast.
    let peers = [1, 2].map(|n| health(&boards, n)["members"][0]["peer"].clone());
    init_peerset(&boards, 3, peers.to_vec().into());
    let mut third = start(&boards, 3);
    let message = third.wait_until("a refusal that names both", |log| {
        let line = log.lines().find(|l| l.contains("belong to two clusters"))?;
        Some(line.to_string())
    });
    assert!(ids.iter().all(|id| message.contains(id)), "{message}");
    init_peerset(&boards, 3, Value::Array(Vec::new()));

    // Nothing has merged, and the remedy that the messages suggest works.
    for n in [1, 2] {
        let health = health(&boards, n);
        assert_eq!(health["members"].as_array().map(Vec::len), Some(1), "{health}");
    }
    let token = boards.ok(1, "pinfold invite");
    let mut third = boards.start(3, "joined", &format!("CLUSTER_MDNSINTERVAL=1s pinfold join {token}"));
    third.wait_for(" 2 member(s)");
    assert_eq!(text(&health(&boards, 3)["cluster_id"]), ids[0]);
}
