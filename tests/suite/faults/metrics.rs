//! The metrics that peers publish, their effect on allocation, alerts about missing peers, and the health
//! graph. The tests use real processes. Disk metrics come from embedded nodes, and in one test from a fake
//! Kubo.

use crate::support;

use libp2p::PeerId;
use pinfold_base::runtime::block_on;
use pinfold_cluster::monitor::MetricReading;
use pinfold_cluster::{join, JoinRequest};
use pinfold_net::rpc::{Membership, Method, Rpc};
use pinfold_net::{Host, HostConfig};
use serde_json::{json, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use support::cluster::{cid_of, ok, Cluster, Peer, PATIENCE, SECRET};
use support::fake_kubo::{free_port, DaemonBehaviour, FakeKubo};
use support::wait_for;

/// Long enough that a metric stays valid on a slow machine. Metrics are renewed after half their TTL.
const TTL: &str = "4s";

fn one_copy_and_quick_checks(config: &mut Value) {
    config["cluster"]["replication_factor_min"] = 1.into();
    config["cluster"]["replication_factor_max"] = 1.into();
    config["monitor"]["pubsubmon"]["check_interval"] = "500ms".into();
}

/// A cluster whose peers publish only the metrics that the test configures.
fn cluster(n: usize, change: impl Fn(usize, &mut Value)) -> Cluster {
    let cluster = Cluster::members(n, |i, config| {
        one_copy_and_quick_checks(config);
        change(i, config);
    });
    cluster.wait_formed();
    cluster
}

/// Waits until a metric's values satisfy `enough`, and returns them by peer index.
fn wait_metric(
    cluster: &Cluster,
    name: &str,
    enough: impl Fn(&BTreeMap<usize, String>) -> bool,
) -> BTreeMap<usize, String> {
    wait_for(&format!("the metric {name}"), PATIENCE, || {
        let metrics = cluster.peers[0].json("GET", &format!("/monitor/metrics/{name}"));
        let index =
            |m: &Value| cluster.peers.iter().position(|p| m["peer"] == p.id().as_str()).expect("a peer");
        let rows = metrics.as_array().cloned().unwrap_or_default();
        let values: BTreeMap<usize, String> =
            rows.iter().map(|m| (index(m), m["value"].as_str().expect("text").to_string())).collect();
        if enough(&values) {
            Ok(values)
        } else {
            Err(metrics.to_string())
        }
    })
}

/// Pins a CID that no peer has, and returns the peers it was allocated to.
fn chosen(cluster: &Cluster, n: u64, query: &str) -> BTreeSet<usize> {
    let pin = cluster.peers[0].json("POST", &format!("/pins/{}?{query}", cid_of(n)));
    let ids = pin["allocations"].as_array().expect("allocations").clone();
    let index = |id: &Value| cluster.peers.iter().position(|p| *id == p.id().as_str()).expect("a peer");
    ids.iter().map(index).collect()
}

/// Adds unique content that only `holder` holds.
fn add(cluster: &Cluster, holder: usize, text: &str) {
    let file = cluster.path(&format!("{text}.txt"));
    std::fs::write(&file, text.repeat(1_000)).expect("file");
    let id = cluster.peers[holder].id();
    let args = ["add", "-Q", "--rmin", "1", "--rmax", "1", "--allocations", &id];
    let args: Vec<&str> = args.into_iter().chain([file.to_str().expect("UTF-8")]).collect();
    let cid = ok(cluster.peers[0].ctl(&args)).trim().to_string();
    cluster.peers[0].wait_status(&cid, "pinned", 1);
}

#[test]
fn a_peer_tells_what_is_configured_and_for_how_long() {
    let cluster = cluster(2, |_, c| {
        support::steady::quick_pings(c);
        c["allocator"]["balanced"]["allocate_by"] = json!(["reposize"]);
        c["informer"] = json!({
            "disk": {"metric_ttl": "4s", "metric_type": "reposize"},
            "numpin": {"metric_ttl": "3s"},
        });
    });
    // On a busy machine a metric may expire at any moment, so poll instead of checking once.
    for name in ["ping", "reposize", "numpin"] {
        wait_metric(&cluster, name, |v| v.len() == 2);
    }
    let names = cluster.peers[0].json("GET", "/monitor/metrics");
    assert_eq!(names, json!(["numpin", "ping", "reposize"]));

    // A ping is valid for two ping intervals, and other metrics for their own TTL. Each is renewed halfway,
    // so that it never expires.
    for (name, seconds) in [("ping", 2.0), ("reposize", 4.0), ("numpin", 3.0)] {
        let mut previous = None;
        wait_for(&format!("{name} that lives {seconds} s and is renewed in time"), PATIENCE, || {
            let metrics = cluster.peers[0].json("GET", &format!("/monitor/metrics/{name}"));
            let of = |m: &&Value| m["peer"] == cluster.peers[1].id().as_str() && m["valid"] == true;
            let metric = metrics.as_array().and_then(|all| all.iter().find(of)).ok_or("it has lapsed")?;
            let time = |field: &str| metric[field].as_i64().expect("nanoseconds") as f64 / 1e9;
            let (received, life) = (time("received_at"), time("expire") - time("received_at"));
            let gap = received - previous.replace(received).unwrap_or(received);
            let is_right = (life - seconds).abs() < 0.3 && (0.3..0.65).contains(&(gap / seconds));
            is_right.then_some(()).ok_or_else(|| format!("it lives {life} s and came after {gap} s"))
        });
    }

    let text = wait_for("both lines", PATIENCE, || {
        let text = ok(cluster.peers[1].ctl(&["health", "metrics", "reposize"]));
        Some(text.clone()).filter(|text| text.lines().count() == 2).ok_or(text)
    });
    assert!(text.contains(" | reposize: ") && text.contains("Expires in: "), "{text}");
}

#[test]
fn fewer_pins_are_better_and_so_is_a_smaller_repository_and_a_shorter_queue() {
    let cluster = cluster(3, |_, c| {
        c["allocator"]["balanced"]["allocate_by"] = json!(["numpin", "pinqueue"]);
        c["pin_tracker"]["stateless"]["concurrent_pins"] = 1.into();
        c["informer"] = json!({
            "disk": {"metric_ttl": TTL, "metric_type": "reposize"},
            "numpin": {"metric_ttl": TTL},
            "pinqueue": {"metric_ttl": TTL, "weight_bucket_size": 2},
        });
    });
    wait_metric(&cluster, "numpin", |v| v.len() == 3);
    wait_metric(&cluster, "pinqueue", |v| v.len() == 3);
    wait_metric(&cluster, "reposize", |v| v.len() == 3);
    let before = wait_metric(&cluster, "reposize", |v| v.len() == 3);
    add(&cluster, 0, "one");
    add(&cluster, 0, "two");
    add(&cluster, 1, "three");
    let pins = |a: &str, b: &str, c: &str| BTreeMap::from([(0, a.into()), (1, b.into()), (2, c.into())]);
    wait_metric(&cluster, "numpin", |v| *v == pins("2", "1", "0"));
    assert_eq!(chosen(&cluster, 1, "replication=1"), BTreeSet::from([2]));
    assert_eq!(chosen(&cluster, 2, "replication=2"), BTreeSet::from([1, 2]));
    let sizes = wait_metric(&cluster, "reposize", |v| v.len() == 3 && v[&0] != before[&0]);
    assert!(sizes[&0].parse::<u64>().expect("bytes") > before[&0].parse().expect("bytes"));

    // One pin of unavailable content blocks the others in the queue. The weight changes once per two queued
    // pins.
    let id = cluster.peers[2].id();
    for n in 100..106 {
        cluster.peers[0].json("POST", &format!("/pins/{}?replication=1&user-allocations={id}", cid_of(n)));
    }
    let of = |m: &&Value| m["peer"] == id.as_str();
    let (value, weight) = wait_for("a queue", PATIENCE, || {
        let metrics = cluster.peers[0].json("GET", "/monitor/metrics/pinqueue");
        let told = metrics.as_array().and_then(|m| m.iter().find(of).cloned()).unwrap_or_default();
        match told["value"].as_str().and_then(|v| v.parse::<i64>().ok()) {
            Some(value) if value >= 3 => Ok((value, told["weight"].as_i64())),
            _ => Err(metrics.to_string()),
        }
    });
    assert_eq!(weight, Some(-(value / 2)));
}

#[test]
fn more_free_space_is_better() {
    let sizes = ["2GB", "9GB", "5GB"];
    let cluster = cluster(3, |i, c| {
        c["allocator"]["balanced"]["allocate_by"] = json!(["freespace"]);
        c["ipfs_connector"]["embedded"]["storage_max"] = sizes[i].into();
    });
    wait_metric(&cluster, "freespace", |v| v.len() == 3);
    assert_eq!(chosen(&cluster, 1, "replication=1"), BTreeSet::from([1]));
    assert_eq!(chosen(&cluster, 2, "replication=2"), BTreeSet::from([1, 2]));
    // The user's allocations take precedence.
    let id = cluster.peers[0].id();
    assert_eq!(chosen(&cluster, 3, &format!("replication=1&user-allocations={id}")), BTreeSet::from([0]));
}

#[test]
fn copies_are_spread_over_tags_of_two_levels() {
    // Two regions; in the first, two zones. The largest peers are all in one zone.
    let places =
        [("north", "a", "90GB"), ("north", "a", "80GB"), ("north", "b", "3GB"), ("south", "c", "2GB")];
    let cluster = cluster(4, |i, c| {
        let (region, zone, size) = places[i];
        c["allocator"]["balanced"]["allocate_by"] = json!(["tag:region", "tag:zone", "freespace"]);
        c["informer"]["tags"] = json!({"metric_ttl": "30s", "tags": {"region": region, "zone": zone}});
        c["ipfs_connector"]["embedded"]["storage_max"] = size.into();
    });
    wait_metric(&cluster, "freespace", |v| v.len() == 4);
    wait_metric(&cluster, "tag:zone", |v| v.len() == 4);
    wait_metric(&cluster, "tag:region", |v| v.len() == 4);
    assert_eq!(chosen(&cluster, 1, "replication=1"), BTreeSet::from([0]));
    assert_eq!(chosen(&cluster, 2, "replication=2"), BTreeSet::from([0, 3]), "another region first");
    assert_eq!(chosen(&cluster, 3, "replication=3"), BTreeSet::from([0, 2, 3]), "then another zone");
    // An additional copy goes to a region that has none yet.
    assert_eq!(chosen(&cluster, 1, "replication=2"), BTreeSet::from([0, 3]));
}

#[test]
fn the_disk_is_measured_after_so_many_pins() {
    let folder = tempfile::tempdir().expect("a folder");
    let at = free_port();
    let kubo = FakeKubo::start(at, DaemonBehaviour::Good);
    let mut peer = Peer::init(folder.path().join("p"), "p", SECRET);
    peer.edit(|c| {
        c["ipfs_connector"] = json!({"ipfshttp": {
            "node_multiaddress": format!("/ip4/127.0.0.1/tcp/{}", at.port()),
            "informer_trigger_interval": 3,
        }});
        c["informer"]["disk"]["metric_ttl"] = "1h".into();
    });
    peer.start(&["daemon"]);
    let measured = || peer.json("GET", "/monitor/metrics/freespace")[0]["received_at"].as_i64();
    let first = wait_for("a measurement", PATIENCE, || measured().ok_or_else(|| "none".to_string()));
    for n in 0..2 {
        peer.json("POST", &format!("/pins/{}", cid_of(n)));
        peer.wait_status(&cid_of(n), "pinned", 1);
    }
    assert_eq!(measured(), Some(first), "two are not three");
    peer.json("POST", &format!("/pins/{}", cid_of(2)));
    wait_for("another measurement", PATIENCE, || match measured() {
        Some(at) if at > first => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert_eq!(kubo.pins().len(), 3);
}

#[test]
#[ignore = "slow: long waits"]
fn a_missing_peer_raises_one_alert_each_time_it_goes() {
    let mut cluster = cluster(3, |_, _| {});
    wait_metric(&cluster, "freespace", |v| v.len() == 3);
    let dead = 1;
    let id = cluster.peers[dead].id();
    let pings = |cluster: &Cluster| {
        let alerts = cluster.peers[0].json("GET", "/health/alerts");
        let rows = alerts.as_array().cloned().unwrap_or_default();
        rows.into_iter().filter(|a| a["name"] == "ping" && a["peer"] == id.as_str()).collect::<Vec<_>>()
    };
    let wait_alerts = |cluster: &Cluster, n: usize| {
        wait_for(&format!("{n} alerts"), PATIENCE, || match pings(cluster).len() {
            found if found == n => Ok(()),
            found => Err(found.to_string()),
        });
    };
    assert_eq!(pings(&cluster).len(), 0);
    cluster.peers[dead].kill();
    wait_alerts(&cluster, 1);
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(pings(&cluster).len(), 1, "said once, not at every check");
    cluster.peers[dead].start(&["daemon"]);
    wait_metric(&cluster, "ping", |v| v.len() == 3);
    cluster.peers[dead].kill();
    wait_alerts(&cluster, 2);
    let alert = &pings(&cluster)[0];
    assert!(alert["triggered_at"].as_str().is_some_and(|t| t.starts_with("20")), "{alert}");
    let text = ok(cluster.peers[0].ctl(&["health", "alerts"]));
    assert!(text.contains(&id) && text.contains("ping"), "{text}");
}

#[test]
fn graphviz_draws_the_graph() {
    let cluster = cluster(3, |i, c| {
        c["cluster"]["peername"] = ["attic & <cellar>", "a \"quoted\" name", "\u{fc}ber {all}"][i].into();
    });
    wait_metric(&cluster, "ping", |v| v.len() == 3);
    let dot = wait_for("all links", PATIENCE, || {
        let text = ok(cluster.peers[0].ctl(&["health", "graph"]));
        // Six edges between the peers, three from peers to their nodes, and six between the nodes.
        if text.matches(" -> ").count() == 15 {
            Ok(text)
        } else {
            Err(text)
        }
    });
    let all = ok(cluster.peers[1].ctl(&["health", "graph", "--all-ipfs-peers"]));
    let file = cluster.path("graph.dot");
    ok(cluster.peers[0].ctl(&["health", "graph", "-f", file.to_str().expect("UTF-8")]));
    for text in [&dot, &all, &std::fs::read_to_string(&file).expect("file")] {
        match Command::new("dot").arg("-V").stderr(Stdio::null()).status() {
            Ok(_) => draw(text),
            Err(_) => check_grammar(text),
        }
    }
    check_grammar(&dot);
}

/// Asserts that Graphviz renders the graph without complaint.
fn draw(text: &str) {
    let mut dot = Command::new("dot")
        .arg("-Tsvg")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("dot");
    dot.stdin.take().expect("stdin").write_all(text.as_bytes()).expect("written");
    let out = dot.wait_with_output().expect("dot ends");
    let (svg, err) = (String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr));
    assert!(out.status.success() && !err.contains("syntax error"), "{err}\n{text}");
    assert_eq!(svg.matches("class=\"edge\"").count(), text.matches(" -> ").count(), "{svg}");
    assert!(svg.contains("attic") && svg.contains("IPFS"), "{svg}");
}

/// Checks each line against the subset of the DOT language that the graph uses.
fn check_grammar(text: &str) {
    let mut depth = 0;
    let name = |word: &str| {
        let mut letters = word.chars();
        letters.next().is_some_and(|c| "CTI".contains(c)) && letters.all(|c| c.is_ascii_digit())
    };
    for line in text.lines().map(str::trim).filter(|l| !l.is_empty()) {
        match line {
            _ if line.starts_with("/*") => assert!(line.ends_with("*/"), "{line}"),
            "digraph cluster {" | "subgraph  {" => depth += 1,
            "}" => depth -= 1,
            _ if line.starts_with("rank=") => {
                assert!(["rank=\"min\"", "rank=\"max\""].contains(&line), "{line}")
            }
            _ => match line.split_once(" -> ") {
                Some((from, to)) => assert!(name(from) && name(to), "{line}"),
                None => {
                    let (node, rest) = line.split_once(" [label=< ").unwrap_or_else(|| panic!("{line}"));
                    assert!(name(node) && rest.ends_with(']'), "{line}");
                    let label = rest.split_once(" > shape=").unwrap_or_else(|| panic!("{line}")).0;
                    let inner = label.replace("<B>", "").replace("</B>", "").replace("<BR/>", "");
                    assert!(!inner.contains(['<', '>']), "{line}");
                }
            },
        }
        assert!(depth >= 0, "{line}");
    }
    assert_eq!(depth, 0);
}

/// A member that accepts metrics, except for one refusal each time `refuse` is set.
struct MetricListener {
    refuse: AtomicBool,
    heard: Mutex<Vec<(Instant, bool)>>,
}

impl MetricListener {
    fn take(&self) -> pinfold_base::Result<()> {
        let refuses = self.refuse.swap(false, Ordering::SeqCst);
        self.heard.lock().expect("lock").push((Instant::now(), refuses));
        match refuses {
            true => Err(pinfold_base::Error::unavailable("this peer is still starting")),
            false => Ok(()),
        }
    }
}

struct Everyone;

impl Membership for Everyone {
    fn is_member(&self, _: &PeerId) -> bool {
        true
    }
}

#[test]
fn who_could_not_take_a_round_is_told_again_before_the_next() {
    const ROUND: Duration = Duration::from_secs(4);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut peer = Peer::init(folder.path().join("p"), "p", SECRET);
    peer.spawn_with(&["daemon"], |command| {
        command.env("CLUSTER_MONITORPINGINTERVAL", "4s");
    });
    peer.wait_ready();
    let ear = Arc::new(MetricListener { refuse: AtomicBool::new(false), heard: Mutex::default() });
    let psk = data_encoding::HEXLOWER.decode(SECRET.as_bytes()).expect("hexadecimal");
    let host = block_on(Host::start(HostConfig {
        listen_key: "cluster.listen_multiaddress",
        keypair: libp2p::identity::Keypair::generate_ed25519(),
        keys: Some(psk.try_into().expect("32 bytes")).into(),
        listen: vec!["/ip4/127.0.0.1/tcp/0".parse().expect("address")],
        announce: Vec::new(),
        agent: "pinfold/test".into(),
        protocol_version: "/pinfold/1".into(),
        dial_timeout: Duration::from_secs(3),
        mdns: None,
        max_connections: 10,
    }))
    .expect("host");
    let rpc = Rpc::start(host.clone(), Arc::new(Everyone)).expect("calls");
    let metrics: Method<Vec<MetricReading>, ()> =
        Method::of_members("cluster.metrics", Duration::from_secs(5));
    rpc.answers(ear.clone()).one(&metrics, |ear, _, _| Box::pin(async { ear.take() }));
    let request = JoinRequest {
        raft_id: 77,
        name: "ear".into(),
        addresses: host.addresses().iter().map(ToString::to_string).collect(),
        version: pinfold_base::VERSION.into(),
    };
    let (id, address) = pinfold_net::split_p2p(&peer.address().parse().expect("address")).expect("a peer id");
    block_on(async {
        host.connect(id, vec![address]).await.expect("connected");
        join(&rpc, id, &request).await.expect("a member");
    });
    let message = || ear.heard.lock().expect("lock").clone();
    wait_for("the greeting", PATIENCE, || (!message().is_empty()).then_some(()).ok_or_else(String::new));
    ear.refuse.store(true, Ordering::SeqCst);
    let again = wait_for("what was refused", PATIENCE, || {
        let message = message();
        match message.iter().position(|(_, refused)| *refused).and_then(|at| message.get(at..at + 2)) {
            Some([refused, next]) => Ok(next.0 - refused.0),
            _ => Err(format!("{message:?}")),
        }
    });
    testkit::assert_in_time!(again < ROUND / 2, "{again:?}");
}

#[test]
fn the_workers_are_listed_with_their_status() {
    let cluster = Cluster::with(1, |_, _| {});
    let peer = &cluster.peers[0];
    let json = ok(peer.ctl(&["--enc", "json", "health", "workers"]));
    let workers: Value = serde_json::from_str(&json).expect("JSON");
    let listed = ok(peer.ctl(&["health", "workers"]));
    assert_eq!(listed.lines().count(), workers.as_array().expect("a list").len(), "{listed}");
    for name in [
        "ipfs-comparison",
        "key-sync",
        "member-search",
        "notifier",
        "peerstore",
        "ping",
        "repin",
        "scrub",
        "state-check",
        "tree-expiry",
        "vault-sync",
    ] {
        assert!(listed.lines().any(|line| line.split(' ').next() == Some(name)), "{name}: {listed}");
    }
    let ping =
        workers.as_array().into_iter().flatten().find(|worker| worker["name"] == "ping").expect("ping");
    assert!(ping["errors"] == 0 && ping["last_error"] == "" && ping["last_error_at"].is_null(), "{ping}");
}
