//! Faults of an IPFS daemon: it dies in each phase of a pin and returns, gives invalid responses, or shares
//! its identity with another. The peer assumes nothing that the daemon has not confirmed, its memory stays
//! bounded, and everything ends up pinned without intervention.

use crate::support;

use serde_json::{json, Value};
use std::time::{Duration, Instant};
use support::cluster::{cid_of, ok, Cluster, Peer, PATIENCE};
use support::fake_kubo::{free_port, DaemonBehaviour, FakeKubo};
use support::files::becomes;
use support::kubo::KuboDaemon;
use support::node_cluster::{error_of, listed, status_of, Node, NodeCluster, NEVER};
use support::wait_for;

/// How much a daemon's invalid responses may add to the peer's memory.
const MOST_MEMORY: u64 = 32 << 20;

fn until(what: &str, mut done: impl FnMut() -> Result<(), String>) {
    wait_for(what, PATIENCE, &mut done);
}

fn yes(condition: bool, or: impl Into<String>) -> Result<(), String> {
    match condition {
        true => Ok(()),
        false => Err(or.into()),
    }
}

/// A peer that uses a fake daemon, with periodic reconciliation turned off.
fn over_fake(at: std::net::SocketAddr) -> Cluster {
    Cluster::with(1, |_, config| {
        config["cluster"]["pin_recover_interval"] = NEVER.into();
        config["cluster"]["state_sync_interval"] = NEVER.into();
        config["ipfs_connector"] = json!({ "ipfshttp": {
            "node_multiaddress": format!("/ip4/127.0.0.1/tcp/{}", at.port()),
            "ipfs_request_timeout": "2s",
            "pin_timeout": "3s",
            "unpin_timeout": "2s",
        }});
    })
}

/// The peer's anonymous resident memory, in bytes.
fn memory(peer: &Peer) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", peer.pid())).expect("status");
    let line = status.lines().find_map(|l| l.strip_prefix("RssAnon:")).expect("RssAnon");
    line.trim().trim_end_matches(" kB").trim().parse::<u64>().expect("a number") << 10
}

fn assert_calm(peer: &Peer, mood: DaemonBehaviour) {
    let log = peer.log();
    assert!(!log.contains("panic") && !log.contains("a bug"), "{mood:?}: {log}");
    assert!(log.len() < 1 << 20, "{mood:?}: the log has {} bytes", log.len());
}

/// Checks an existing pin, a new pin and an unpin while the daemon behaves as `mood`, and after it recovers.
/// The new pin's error must contain `words`.
fn a_mood_passes(mood: DaemonBehaviour, words: &str) {
    let at = free_port();
    let daemon = FakeKubo::start(at, DaemonBehaviour::Good);
    let cluster = over_fake(at);
    let peer = &cluster.peers[0];
    let [held, gone, new] = [1, 2, 3].map(cid_of);
    for cid in [&held, &gone] {
        peer.json("POST", &format!("/pins/{cid}"));
        peer.wait_status(cid, "pinned", 1);
    }
    let before = memory(peer);
    daemon.turn(mood);
    peer.json("POST", &format!("/pins/{new}"));
    peer.json("DELETE", &format!("/pins/{gone}"));
    let error = error_of(&peer.wait_status(&new, "pin_error", 1), peer);
    assert!(error.contains(words) && error.len() <= 1_000, "{mood:?}: {error}");
    assert!(!daemon.pins().contains(&new), "{mood:?}");
    let whole = !matches!(
        mood,
        DaemonBehaviour::TrailerError | DaemonBehaviour::EndlessProgress | DaemonBehaviour::DiskFull
    );
    if whole {
        // An unconfirmed unpin does not count as done, and a failed reconciliation changes nothing.
        until("an unpin that is not believed", || {
            let status = listed(peer, &gone);
            yes(status == "unpin_error", status)
        });
        let (status, body) = peer.request("POST", "/pins/sync").expect("an answer");
        assert!(status == 500 && body.contains("IPFS"), "{mood:?}: {status} {body}");
        assert_eq!(listed(peer, &held), "cluster_error", "{mood:?}: nobody knows what it has");
        let one = peer.json("POST", &format!("/pins/{held}/sync"));
        assert_eq!(status_of(&one, peer), "cluster_error", "{mood:?}: {one}");
    }
    assert!(memory(peer) < before + MOST_MEMORY, "{mood:?}: {before} and then {}", memory(peer));
    daemon.turn(DaemonBehaviour::Good);
    peer.wait_status(&new, "pinned", 1);
    peer.wait_status(&gone, "unpinned", 1);
    until("exactly the list in the daemon", || {
        let pins = daemon.pins();
        yes(pins.len() == 2 && pins.contains(&held) && pins.contains(&new), format!("{mood:?}: {pins:?}"))
    });
    assert_calm(peer, mood);
}

#[test]
fn a_page_instead_of_an_answer() {
    a_mood_passes(DaemonBehaviour::Html, "is this Kubo's RPC API?");
    a_mood_passes(DaemonBehaviour::HtmlError, "502 Bad Gateway");
}

#[test]
fn somewhere_else() {
    a_mood_passes(DaemonBehaviour::Redirect, "redirects to http://127.0.0.1:1/login");
}

#[test]
fn an_error_in_json() {
    a_mood_passes(DaemonBehaviour::Broken, "the datastore is on fire");
}

#[test]
fn half_a_line_and_then_nothing() {
    a_mood_passes(DaemonBehaviour::Cut, "unexpected answer");
    a_mood_passes(DaemonBehaviour::HalfLines, "unexpected answer");
}

#[test]
fn a_line_without_an_end() {
    a_mood_passes(DaemonBehaviour::EndlessLine, "is this Kubo's RPC API?");
}

#[test]
fn progress_without_progress() {
    a_mood_passes(DaemonBehaviour::EndlessProgress, "does not finish answering");
}

#[test]
fn a_full_disk() {
    a_mood_passes(DaemonBehaviour::DiskFull, "is full: free some space there");
}

#[test]
fn an_error_in_the_trailer() {
    a_mood_passes(DaemonBehaviour::TrailerError, "pin: the content is gone");
}

#[test]
fn silence() {
    a_mood_passes(DaemonBehaviour::Silent, "did not answer pin/ls");
}

#[test]
fn a_list_that_is_cut_makes_nothing_missing() {
    let at = free_port();
    let daemon = FakeKubo::start(at, DaemonBehaviour::Good);
    let cluster = over_fake(at);
    let peer = &cluster.peers[0];
    let cids: Vec<String> = (0..50).map(cid_of).collect();
    for cid in &cids {
        peer.json("POST", &format!("/pins/{cid}"));
    }
    for cid in &cids {
        peer.wait_status(cid, "pinned", 1);
    }
    // A truncated list can look complete, so the peer asks about each absent pin before it calls it missing.
    daemon.turn(DaemonBehaviour::ShortList);
    // Retry, because on a busy machine the request to the daemon can time out.
    let answer = wait_for("a comparison", PATIENCE, || match peer.request("POST", "/pins/sync") {
        Ok((200 | 204, body)) => Ok(body),
        other => Err(format!("{other:?}")),
    });
    assert_eq!(answer, "", "nothing is missing");
    daemon.turn(DaemonBehaviour::Cut);
    assert_eq!(peer.request("POST", "/pins/sync").expect("an answer").0, 500);
    assert_eq!(peer.lines("/pins?filter=unexpectedly_unpinned").len(), 0);
    daemon.turn(DaemonBehaviour::Good);
    until("all of them, without a pin being asked for again", || {
        let pinned = peer.lines("/pins?filter=pinned").len();
        yes(pinned == cids.len(), pinned.to_string())
    });
    assert_eq!(daemon.asked("pin/add").len(), cids.len());
}

/// Waits until the peer has noticed that its daemon is down.
fn wait_away(fold: &NodeCluster, n: usize) {
    until("the end of the daemon is noticed", || {
        let id = fold.peer(n).json("GET", "/id");
        yes(id["ipfs"]["error"].as_str().is_some_and(|e| !e.is_empty()), id.to_string())
    });
}

#[test]
#[ignore = "slow: CPU time"]
fn a_kubo_that_dies_in_every_phase_of_a_pin_and_returns() {
    let Some(mut fold) = NodeCluster::of(2, Node::Kubo, |_, config| {
        config["pin_tracker"]["stateless"]["concurrent_pins"] = 1.into();
        config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "1h".into();
    }) else {
        return;
    };
    let content = |n: u8| vec![n; 40_000];
    let cids: Vec<String> = (0..4).map(|n| fold.kubos[0].add(&content(n), &["--only-hash"])).collect();
    let there = fold.put(0, b"pinned before");
    let gone = fold.put(0, b"to be unpinned");
    for cid in [&there, &gone] {
        fold.peer(0).json("POST", &format!("/pins/{cid}"));
        fold.peer(0).wait_status(cid, "pinned", 2);
    }
    // Kill Kubo while it is fetching unavailable content, with more pins queued.
    for cid in &cids {
        fold.peer(1).json("POST", &format!("/pins/{cid}"));
    }
    until("a pin at work and others in line", || {
        let all = fold.peer(1).lines("/pins?local=true");
        let count = |s: &str| all.iter().filter(|i| status_of(i, fold.peer(1)) == s).count();
        yes(count("pinning") >= 1 && count("pin_queued") >= 1, format!("{all:?}"))
    });
    fold.kubos[1].kill();
    fold.peer(1).json("DELETE", &format!("/pins/{gone}"));
    until("errors that name the daemon", || {
        let all = fold.peer(1).lines("/pins?local=true&filter=pin_error,unpin_error");
        let port = fold.kubos[1].api.to_string().rsplit('/').next().expect("port").to_string();
        let named = all.iter().filter(|i| error_of(i, fold.peer(1)).contains(&port)).count();
        yes(named == cids.len() + 1, format!("{all:?}"))
    });
    // A pin whose state is unknown is reported as neither lost nor pinned. Both peers give the same error,
    // with the time it began.
    for asked in [0, 1] {
        let all = fold.peer(asked).lines("/pins");
        let item = all.iter().find(|item| item["cid"] == there.as_str()).expect("in the list");
        let one = fold.peer(asked).json("GET", &format!("/pins/{there}"));
        for item in [item, &one] {
            assert_eq!(status_of(item, fold.peer(0)), "pinned", "{item}");
            assert_eq!(status_of(item, fold.peer(1)), "cluster_error", "{item}");
            let error = error_of(item, fold.peer(1));
            assert!(error.contains("is it running? (since "), "{error}");
        }
    }
    let refused = fold.peer(1).request("POST", "/pins/sync?local=true").expect("an answer");
    assert_eq!(refused.0, 500, "{refused:?}");
    fold.kubos[1].run();
    until("the unpin after the return", || {
        yes(!fold.kubos[1].has_pinned(&gone, "recursive"), fold.peer(1).json("GET", "/pins").to_string())
    });
    for (n, cid) in cids.iter().enumerate() {
        assert_eq!(&fold.put(0, &content(n as u8)), cid);
    }
    for cid in &cids {
        fold.wait_held(cid, &[0, 1]);
        fold.peer(0).wait_status(cid, "pinned", 2);
    }
    fold.peer(0).wait_status(&gone, "unpinned", 2);

    // Repeated crashes while new pins arrive.
    let mut more = Vec::new();
    for round in 10..13u8 {
        fold.kubos[1].kill();
        let cid = fold.put(0, &content(round));
        fold.peer(0).json("POST", &format!("/pins/{cid}"));
        more.push(cid);
        wait_away(&fold, 1);
        fold.kubos[1].run();
    }
    for cid in &more {
        fold.wait_held(cid, &[0, 1]);
        fold.peer(0).wait_status(cid, "pinned", 2);
    }
    // Kill Kubo while it is listing its pins.
    let peer = fold.peer(1).url();
    let asking = std::thread::spawn(move || {
        let agent: ureq::Agent = ureq::Agent::config_builder().http_status_as_error(false).build().into();
        let ask = || {
            agent
                .post(format!("{peer}/pins/sync?local=true"))
                .send_empty()
                .expect("an answer")
                .status()
                .as_u16()
        };
        let deadline = Instant::now() + PATIENCE;
        let mut answers = vec![ask()];
        while answers.last() != Some(&500) && Instant::now() < deadline {
            answers.push(ask());
        }
        answers
    });
    std::thread::sleep(Duration::from_millis(100));
    fold.kubos[1].kill();
    let answers = asking.join().expect("asked");
    let (last, good) = answers.split_last().expect("answers");
    assert!(*last == 500 && good.iter().all(|status| [200, 204].contains(status)), "{answers:?}");
    assert_eq!(listed(fold.peer(1), &there), "cluster_error");
    fold.kubos[1].run();
    fold.wait_held(&there, &[0, 1]);
    // Kubo responds before its peer has reconnected to it.
    fold.peer(1).wait_status(&there, "pinned", 2);
    assert_eq!(fold.peer(1).lines("/pins?local=true&filter=error").len(), 0);
}

#[test]
fn a_full_kubo_gets_nothing_new_and_says_why() {
    let Some(mut fold) = NodeCluster::of(2, Node::Kubo, |_, config| {
        config["informer"]["disk"]["metric_ttl"] = "2s".into();
        config["cluster"]["replication_factor_min"] = 1.into();
        config["cluster"]["replication_factor_max"] = 1.into();
    }) else {
        return;
    };
    fold.kubos[0].kill();
    fold.kubos[0].edit(|config| config["Datastore"]["StorageMax"] = "3MB".into());
    fold.kubos[0].run();
    let full = fold.peer(0).id();
    let content = |n: u32| -> Vec<u8> { (0..250_000u32).flat_map(|i| (i * 7 + n).to_le_bytes()).collect() };
    let pins: Vec<String> = (0..5).map(|n| fold.put(1, &content(n))).collect();
    // Its free-space metric may have expired during the restart, which would send the pins to the other peer.
    let offers = || fold.peer(1).json("GET", "/monitor/metrics/freespace");
    until("its offer under the new limit", || {
        let space = offers();
        let is_new = |m: &Value| m["peer"] == full.as_str() && m["weight"].as_i64() <= Some(3_000_000);
        yes(space.as_array().is_some_and(|all| all.iter().any(is_new)), space.to_string())
    });
    let mut refused = Vec::new();
    for cid in &pins {
        // Ask for the small peer by name. Allocation relies on metrics that may be slightly stale.
        fold.peer(1).json("POST", &format!("/pins/{cid}?user-allocations={full}"));
        until("an end of the pin", || {
            let item = fold.peer(1).json("GET", &format!("/pins/{cid}"));
            let holder = item["allocations"][0].as_str().unwrap_or_default();
            match item["peer_map"][holder]["status"].as_str() {
                Some("pinned") => Ok(()),
                Some("pin_error") => {
                    refused.push(item["peer_map"][holder]["error"].as_str().unwrap_or_default().to_owned());
                    Ok(())
                }
                _ => Err(item.to_string()),
            }
        });
    }
    assert!(refused.iter().all(|error| error.contains("has reached its limit")), "{refused:?}");
    let stat: Value =
        serde_json::from_str(&fold.kubos[0].ok(&["repo", "stat", "--enc", "json"])).expect("JSON");
    let size = stat["RepoSize"].as_u64().expect("a size");
    assert!((3_000_000..4_200_000).contains(&size), "{size} bytes with a limit of 3 MB");
    // The full peer stops advertising free space, so new pins go to the other one.
    until("the end of its offer", || {
        let space = offers();
        let is_over = |all: &Vec<Value>| all.len() == 1 && all[0]["peer"] != full.as_str();
        yes(space.as_array().is_some_and(is_over), space.to_string())
    });
    let next = fold.put(1, b"one more");
    fold.peer(1).json("POST", &format!("/pins/{next}?user-allocations={full}"));
    assert_eq!(
        fold.peer(1).json("GET", &format!("/allocations/{next}"))["allocations"],
        json!([fold.peer(1).id()])
    );
}

#[test]
#[ignore = "slow: CPU time"]
fn two_kubos_with_one_identity_are_told_and_do_no_harm() {
    let Some(mut fold) = NodeCluster::of(3, Node::Kubo, |_, _| {}) else { return };
    let cid = fold.put(0, b"on three of them");
    fold.peer(0).json("POST", &format!("/pins/{cid}"));
    fold.peer(0).wait_status(&cid, "pinned", 3);
    // Simulate a repository that was copied from one Kubo to another.
    let identity = fold.kubos[1].config()["Identity"].clone();
    let own = fold.kubos[2].config()["Identity"].clone();
    let set = |kubo: &mut KuboDaemon, identity: &Value| {
        kubo.kill();
        kubo.edit(|config| config["Identity"] = identity.clone());
        kubo.run();
    };
    set(&mut fold.kubos[2], &identity);
    for (n, twin) in [(1, 2), (2, 1)] {
        until("the words about it", || {
            let id = fold.peer(n).json("GET", "/id");
            let error = id["ipfs"]["error"].as_str().unwrap_or_default();
            let known = id["ipfs"]["id"] == identity["PeerID"];
            yes(
                known && error.contains("same identity") && error.contains(&format!("p{twin}")),
                id.to_string(),
            )
        });
        until("the words in the log", || {
            let log = fold.peer(n).log();
            yes(log.contains("has the same identity"), log)
        });
    }
    let message = ok(fold.peer(0).ctl(&["peers", "ls"]));
    assert!(message.contains("same identity"), "{message}");
    assert_eq!(fold.peer(0).json("GET", "/id")["ipfs"]["error"], "", "the third is not concerned");
    // The peer whose Kubo was restarted may not have reconnected yet.
    fold.peer(0).wait_status(&cid, "pinned", 3);
    // Existing pins stay pinned without flapping. New content may reach either of the two Kubos.
    let new = fold.put(0, b"with twins around");
    fold.peer(0).json("POST", &format!("/pins/{new}"));
    let calm = Instant::now();
    while calm.elapsed() < Duration::from_secs(4) {
        let item = fold.peer(0).json("GET", &format!("/pins/{cid}"));
        let all = item["peer_map"].as_object().expect("peer_map").values();
        assert!(all.clone().all(|row| row["status"] == "pinned"), "{item}");
        std::thread::sleep(Duration::from_millis(200));
    }
    for n in [1, 2] {
        let log = fold.peer(n).log();
        // If a twin's ping expires, the peer rightly reports it again when it returns.
        testkit::assert_in_time!(!log.contains("no longer shares its identity"), "a ping came late: {log}");
        assert_eq!(log.matches("has the same identity").count(), 1, "said once: {log}");
    }
    set(&mut fold.kubos[2], &own);
    for n in [1, 2] {
        until("that it is over", || {
            let id = fold.peer(n).json("GET", "/id");
            yes(id["ipfs"]["error"] == "", id.to_string())
        });
    }
    for cid in [&cid, &new] {
        fold.wait_held(cid, &[0, 1, 2]);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn two_peers_on_one_kubo_do_not_unpin_each_others_copies() {
    let Some(kubo) = KuboDaemon::start(None) else { return };
    let mut cluster = Cluster::with(2, |_, config| {
        config["ipfs_connector"] = json!({ "ipfshttp": { "node_multiaddress": kubo.api.to_string() } });
    });
    let [first, second] = &mut cluster.peers[..] else { panic!("two peers") };
    first.runs("peers vote p1 off");
    first.wait_voters(1);
    let cid = kubo.add(b"the only copy", &["--pin=false"]);
    first.json("POST", &format!("/pins/{cid}?replication=1&user-allocations={}", first.id()));
    first.wait_status(&cid, "pinned", 1);
    becomes(true, || first.folder.join("raft/shared-node").exists());
    first.runs("drain p0");
    let status = |peer: &Peer| peer.json("GET", &format!("/pins/{cid}?local=true")).to_string();
    becomes(true, || status(first).contains("uses the same IPFS daemon"));

    second.stop();
    first.restart_past_first_comparison();
    first.ctl(&["recover", "--local", &cid]);
    becomes(true, || status(first).contains("uses the same IPFS daemon"));
    assert!(kubo.has_pinned(&cid, "recursive"));
    first.runs(&format!("pin rm --no-status {cid}"));
    becomes(false, || kubo.has_pinned(&cid, "recursive"));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_peer_that_joins_again_does_not_unpin_the_copy_in_a_shared_kubo() {
    let Some(kubo) = KuboDaemon::start(None) else { return };
    let mut cluster = Cluster::with(2, |_, config| {
        config["ipfs_connector"] = json!({ "ipfshttp": { "node_multiaddress": kubo.api.to_string() } });
    });
    let [first, second] = &mut cluster.peers[..] else { panic!("two peers") };
    let cid = kubo.add(b"the only copy", &["--pin=false"]);
    first.json("POST", &format!("/pins/{cid}?replication=1&user-allocations={}", second.id()));
    first.wait_status(&cid, "pinned", 1);
    becomes(true, || second.folder.join("raft/shared-node").exists());
    first.runs("peers rm p1");
    second.wait_end();
    second.start(&["daemon", "--bootstrap", &first.address()]);
    second.wait_rounds("leftovers", 3);
    assert!(kubo.has_pinned(&cid, "recursive"));
}
