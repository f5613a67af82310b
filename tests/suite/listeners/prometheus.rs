//! Prometheus metrics: the manual and the shipped files name the metrics that are served, and scrapes succeed
//! even when the cluster is unhealthy.

use crate::support;

use pinfold_api::metrics::documentation;
use serde_json::{json, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};
use support::cluster::{cid_of, Cluster, Peer, PATIENCE};
use support::http::{send, Answer};
use support::wait_for;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn scrape(peer: &Peer) -> Answer {
    send(peer.figures(), "GET", "/metrics", &[], None).expect("an answer")
}

/// Scrapes a peer, and returns the value of each series.
fn figures(peer: &Peer) -> BTreeMap<String, f64> {
    let text = scrape(peer).text();
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let pairs = lines.map(|line| line.rsplit_once(' ').expect("a name and a value"));
    pairs.map(|(name, value)| (name.to_owned(), value.parse().expect("a number"))).collect()
}

#[test]
fn the_page_lists_what_is_served() {
    let path = root().join("docs/reference/metrics.md");
    let page = std::fs::read_to_string(&path).expect("docs/reference/metrics.md");
    let (introduction, _) = page.split_once("\n| metric |").unwrap_or((&page, ""));
    let wanted = format!("{introduction}\n{}", documentation());
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&path, &wanted).expect("written");
        return;
    }
    assert!(
        page == wanted,
        "docs/reference/metrics.md is out of date: UPDATE_GOLDENFILES=1 cargo test --test suite listeners::prometheus"
    );
}

#[test]
fn dashboard_and_alerts_ask_for_figures_that_there_are() {
    let table = documentation();
    let known: BTreeSet<&str> = table.lines().filter_map(|row| row.split('`').nth(1)).collect();
    for file in ["grafana.json", "alerts.yml"] {
        let text = std::fs::read_to_string(root().join("packaging/monitoring").join(file)).expect(file);
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let asked = words.filter(|word| word.starts_with("pinfold_") || word.starts_with("ipfscluster_"));
        let asked: BTreeSet<&str> = asked.collect();
        assert!(asked.len() > 5, "{file}: {asked:?}");
        for name in asked {
            let of_histogram = ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end));
            assert!(
                known.contains(name) || of_histogram.is_some_and(|of| known.contains(of)),
                "{file}: {name}"
            );
        }
    }
    let dashboard = std::fs::read(root().join("packaging/monitoring/grafana.json")).expect("a dashboard");
    serde_json::from_slice::<Value>(&dashboard).expect("JSON");
}

#[test]
fn a_scrape_is_answered_whatever_is_wrong() {
    let mut cluster = Cluster::with(3, |_, config| {
        config["observations"]["metrics"]["reporting_interval"] = "1s".into();
        // A stall must not trigger an election. A killed leader is still detected at once.
        config["consensus"]["raft"]["heartbeat_timeout"] = "500ms".into();
        config["consensus"]["raft"]["election_timeout"] = "10s".into();
        config["cluster"]["replication_factor_min"] = 2.into();
        config["cluster"]["replication_factor_max"] = 2.into();
    });
    cluster.peers[0].json("POST", &format!("/pins/{}", cid_of(1)));
    let leader = cluster.leader();
    wait_for("a pin that is awaited", PATIENCE, || {
        let now = figures(&cluster.peers[leader]);
        (now.get("pinfold_pins_awaited") == Some(&1.0)).then_some(()).ok_or_else(|| format!("{now:?}"))
    });
    let now = figures(&cluster.peers[leader]);
    assert_eq!((now["ipfscluster_pins"], now["pinfold_leader"], now["pinfold_members"]), (1.0, 1.0, 3.0));
    assert!(
        now["pinfold_log_flush_seconds_count"] > 0.0 && now["process_resident_memory_bytes"] > 1e6,
        "{now:?}"
    );
    let follower = (leader + 1) % 3;
    let follows = figures(&cluster.peers[follower]);
    assert!(follows["pinfold_leader"] == 0.0 && !follows.contains_key("pinfold_pins_lost"), "{follows:?}");
    assert_eq!(
        scrape(&cluster.peers[follower]).header("Content-Type").as_deref(),
        Some("text/plain; version=0.0.4; charset=utf-8")
    );

    // With two of three boards gone, the last one promptly reports that it has no leader.
    cluster.peers[leader].kill();
    cluster.peers[(leader + 2) % 3].kill();
    wait_for("a board that knows no leader", PATIENCE, || {
        let began = Instant::now();
        let now = figures(&cluster.peers[follower]);
        testkit::assert_in_time!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
        let alone = now["pinfold_leader_known"] == 0.0 && now["pinfold_members_silent"] == 2.0;
        alone.then_some(()).ok_or_else(|| format!("{now:?}"))
    });
}

#[test]
fn a_password_is_asked_for_and_one_key_turns_them_off() {
    let mut cluster = Cluster::with(1, |_, config| {
        config["observations"]["metrics"]["basic_auth_credentials"] = json!({ "ann": "sun and sea" });
    });
    let peer = &mut cluster.peers[0];
    let pair = data_encoding::BASE64.encode(b"ann:sun and sea");
    let basic = [("Authorization".to_owned(), format!("Basic {pair}"))];
    let with = |path: &str| send(peer.figures(), "GET", path, &basic, None).expect("an answer").status;
    assert_eq!((scrape(peer).status, with("/metrics"), with("/")), (401, 200, 404));
    peer.stop();
    peer.edit(|config| config["observations"]["metrics"]["enable_stats"] = false.into());
    peer.start(&["daemon"]);
    assert!(send(peer.figures(), "GET", "/metrics", &[], None).is_err());
}
