//! The life cycle of a pin: it is queued, is fetched, succeeds or fails with a reason, yields to other pins,
//! resumes after a restart, changes its number of copies, and is removed.

use crate::support;

use serde_json::{json, Value};
use std::time::{Duration, Instant};
use support::cluster::{cid_of, ok, Cluster, Peer, PATIENCE};
use support::fake_kubo::{free_port, DaemonBehaviour, FakeKubo, STEPS};
use support::files::becomes;
use support::node_cluster::{error_of, listed, status_of, Node, NodeCluster, NEVER};
use support::wait_for;

/// A peer that uses a fake daemon.
fn over_fake(mood: DaemonBehaviour, change: impl Fn(&mut Value)) -> (Cluster, FakeKubo) {
    let at = free_port();
    let daemon = FakeKubo::start(at, mood);
    let cluster = Cluster::with(1, |_, config| {
        config["cluster"]["pin_recover_interval"] = NEVER.into();
        config["cluster"]["state_sync_interval"] = NEVER.into();
        config["ipfs_connector"] = json!({ "ipfshttp": {
            "node_multiaddress": format!("/ip4/127.0.0.1/tcp/{}", at.port()),
            "pin_timeout": "10m",
        }});
        change(config);
    });
    (cluster, daemon)
}

fn until(what: &str, mut done: impl FnMut() -> Result<(), String>) {
    wait_for(what, PATIENCE, &mut done);
}

/// How many pins of the local list are in each of these statuses.
fn counts<const N: usize>(peer: &Peer, statuses: [&str; N]) -> [usize; N] {
    let all = peer.lines("/pins?local=true");
    statuses.map(|status| all.iter().filter(|item| status_of(item, peer) == status).count())
}

#[test]
fn pins_wait_run_and_come_as_many_at_once_as_are_allowed() {
    let (cluster, daemon) = over_fake(DaemonBehaviour::Slow, |config| {
        config["pin_tracker"]["stateless"]["concurrent_pins"] = 2.into();
    });
    let peer = &cluster.peers[0];
    for n in 0..5 {
        peer.json("POST", &format!("/pins/{}", cid_of(n)));
    }
    until("two at work and three waiting", || match counts(peer, ["pinning", "pin_queued"]) {
        [2, 3] => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let queue = peer.json("GET", "/monitor/metrics/pinqueue");
    assert!(queue.is_array(), "{queue}");
    let text = ok(peer.ctl(&["status"]));
    assert!(text.contains("PIN_QUEUED") && text.contains("PINNING"), "{text}");
    for n in 0..5 {
        peer.wait_status(&cid_of(n), "pinned", 1);
    }
    assert_eq!(daemon.most_running(), 2);
}

#[test]
#[ignore = "slow: long waits"]
fn a_timeout_counts_from_the_last_progress_and_the_error_says_what_was_waited_for() {
    // Each step is shorter than the timeout, but their sum is longer.
    let limit = STEPS.1 * 3;
    assert!(STEPS.1 * STEPS.0 > limit * 2);
    let (cluster, daemon) = over_fake(DaemonBehaviour::Slow, |config| {
        config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = format!("{}ms", limit.as_millis()).into();
    });
    let peer = &cluster.peers[0];
    peer.json("POST", &format!("/pins/{}", cid_of(1)));
    peer.wait_status(&cid_of(1), "pinned", 1);
    // Responses that only show the daemon is alive do not count as progress.
    daemon.turn(DaemonBehaviour::Searching);
    let began = Instant::now();
    peer.json("POST", &format!("/pins/{}", cid_of(2)));
    let item = peer.wait_status(&cid_of(2), "pin_error", 1);
    assert!(began.elapsed() >= limit);
    testkit::assert_in_time!(began.elapsed() < limit + Duration::from_secs(10));
    let error = error_of(&item, peer);
    assert!(
        error.contains("no provider found") && error.contains("1.5s") && error.contains(&cid_of(2)),
        "{error}"
    );
    assert_eq!(item["peer_map"][peer.id()]["attempt_count"], 1, "{item}");
    let text = ok(peer.ctl(&["status", &cid_of(2)]));
    assert!(text.contains("PIN_ERROR") && text.contains("no provider found"), "{text}");
    // The pin succeeds by itself once the content is available.
    daemon.turn(DaemonBehaviour::Good);
    peer.wait_status(&cid_of(2), "pinned", 1);
}

/// A pin of available content succeeds, even behind more unavailable pins than there are workers.
fn stuck_pins_block_nobody(node: Node) {
    let Some(fold) = NodeCluster::of(2, node, |_, config| {
        config["pin_tracker"]["stateless"]["concurrent_pins"] = 2.into();
        for connector in ["embedded", "ipfshttp"] {
            if let Some(section) = config["ipfs_connector"].get_mut(connector) {
                section["pin_timeout"] = "1h".into();
            }
        }
    }) else {
        return;
    };
    let (peer, stuck) = (fold.peer(0), 8);
    for n in 0..stuck {
        peer.json("POST", &format!("/pins/{}", cid_of(n)));
    }
    until("the workers are busy with what nobody has", || match counts(peer, ["pinning"]) {
        [n] if n >= 2 => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let cid = fold.put(1, b"somebody has this");
    let began = Instant::now();
    peer.json("POST", &format!("/pins/{cid}"));
    peer.wait_status(&cid, "pinned", 2);
    let took = began.elapsed();
    testkit::assert_in_time!(took < Duration::from_secs(45), "{took:?} behind {stuck} pins that nobody has");
    println!("{node:?}: {took:?}");
    // The errors announce the retry.
    let in_error = peer.lines("/pins?local=true&filter=pin_error");
    for item in &in_error {
        assert!(error_of(item, peer).contains("will be retried soon"), "{item}");
    }
    // The next pin is quick, because retries queue behind pins that have never been tried.
    let cid = fold.put(1, b"and this");
    let began = Instant::now();
    peer.json("POST", &format!("/pins/{cid}"));
    peer.wait_status(&cid, "pinned", 2);
    testkit::assert_in_time!(began.elapsed() < Duration::from_secs(30), "{:?}", began.elapsed());
}

#[test]
fn pins_that_nobody_has_block_nobody_in_the_embedded_node() {
    stuck_pins_block_nobody(Node::Embedded);
}

#[test]
fn pins_that_nobody_has_block_nobody_in_kubo() {
    stuck_pins_block_nobody(Node::Kubo);
}

/// A peer that is killed with running, queued and failed pins resumes all of them.
fn a_restart_goes_on(node: Node) {
    let Some(mut fold) = NodeCluster::of(2, node, |_, config| {
        config["pin_tracker"]["stateless"]["concurrent_pins"] = 1.into();
        for connector in ["embedded", "ipfshttp"] {
            if let Some(section) = config["ipfs_connector"].get_mut(connector) {
                section["pin_timeout"] = "2s".into();
            }
        }
    }) else {
        return;
    };
    let missing: Vec<Vec<u8>> = (0..3u8).map(|n| vec![n; 5_000 + n as usize]).collect();
    // Compute the CIDs without storing the content.
    let cids: Vec<String> = missing.iter().map(|content| only_hash(&fold, content)).collect();
    for cid in &cids {
        fold.peer(0).json("POST", &format!("/pins/{cid}?name=kept"));
    }
    let before = error_of(&fold.peer(0).wait_status(&cids[0], "pin_error", 2), fold.peer(1));
    fold.cluster.peers[1].kill();
    fold.cluster.peers[1].start(&["daemon"]);
    let peer = fold.peer(1);
    // The error survives the restart, unless the pin is already being retried.
    let item = peer.json("GET", &format!("/pins/{}?local=true", cids[0]));
    let after = error_of(&item, peer);
    let tried = ["pinning", "pin_queued"].contains(&status_of(&item, peer).as_str());
    // Only the status of the whole cluster puts its verdict before the error.
    let before = before.rsplit("Last attempt: ").next().unwrap_or_default();
    assert!(after == before || tried, "{before} / {item}");
    for (content, cid) in missing.iter().zip(&cids) {
        assert_eq!(&fold.put(0, content), cid);
    }
    for cid in &cids {
        fold.peer(0).wait_status(cid, "pinned", 2);
    }
}

/// The CID of `content`, computed without storing it.
fn only_hash(fold: &NodeCluster, content: &[u8]) -> String {
    match fold.kubos.first() {
        Some(kubo) => kubo.add(content, &["--only-hash"]),
        None => {
            use sha2::Digest;
            let digest = sha2::Sha256::digest(content);
            let hash = multihash::Multihash::wrap(0x12, &digest).expect("32 bytes");
            cid::Cid::new_v1(0x55, hash).to_string()
        }
    }
}

#[test]
fn a_restart_in_the_middle_goes_on_in_the_embedded_node() {
    a_restart_goes_on(Node::Embedded);
}

#[test]
fn a_restart_in_the_middle_goes_on_in_kubo() {
    a_restart_goes_on(Node::Kubo);
}

/// The indexes of the peers that a pin is allocated to: all of them if it is pinned everywhere.
fn allocated(fold: &NodeCluster, cid: &str) -> Vec<usize> {
    let pin = stored(fold.peer(0), cid);
    let named: Vec<&str> =
        pin["allocations"].as_array().expect("a list").iter().filter_map(Value::as_str).collect();
    let all = 0..fold.cluster.peers.len();
    let here = |n: &usize| named.is_empty() || named.contains(&fold.peer(*n).id().as_str());
    all.filter(here).collect()
}

/// Changing the replication factors adds or drops copies, but never moves one.
fn factors_move_as_little_as_possible(node: Node) {
    let Some(fold) = NodeCluster::of(3, node, |_, _| {}) else { return };
    let cid = fold.put(0, b"copied here and there");
    let set = |factors: &str| {
        let answer = fold.peer(1).json("POST", &format!("/pins/{cid}?{factors}"));
        let named = answer["allocations"].as_array().expect("a list");
        let is_named = |n: &usize| named.is_empty() || named.contains(&json!(fold.peer(*n).id()));
        let held: Vec<usize> = (0..3).filter(is_named).collect();
        // Surplus copies go once those that stay are verified.
        becomes(held.clone(), || allocated(&fold, &cid));
        fold.wait_held(&cid, &held);
        let rest = 3 - held.len();
        fold.peer(2).wait_status(&cid, "pinned", held.len());
        fold.peer(2).wait_status(&cid, "remote", rest);
        held
    };
    let one = set("replication=1");
    assert_eq!(one.len(), 1);
    let two = set("replication=2");
    assert!(two.len() == 2 && one.iter().all(|n| two.contains(n)), "{one:?} {two:?}");
    let three = set("replication=3");
    assert_eq!(three, [0, 1, 2]);
    let two = set("replication-min=1&replication-max=2");
    assert!(two.len() == 2 && one.iter().all(|n| two.contains(n)), "{one:?} {two:?}");
    // Between min and max nothing moves.
    assert_eq!(set("replication-min=2&replication-max=3"), two);
    assert_eq!(set("replication-min=1&replication-max=3"), two);
    let last = set("replication=1");
    assert!(two.contains(&last[0]), "{two:?} {last:?}");
    // Going from everywhere back to one copy keeps an existing holder.
    assert_eq!(set("replication=-1"), [0, 1, 2]);
    let back = set("replication=1");
    assert_eq!(back.len(), 1);
    // Impossible factors are refused and change nothing.
    for bad in
        ["replication=4", "replication-min=3&replication-max=2", "replication-min=-1&replication-max=2"]
    {
        let (status, body) = fold.peer(0).request("POST", &format!("/pins/{cid}?{bad}")).expect("an answer");
        assert!((400..=500).contains(&status), "{bad}: {status} {body}");
    }
    assert_eq!(allocated(&fold, &cid), back);
    fold.wait_held(&cid, &back);
    let cat = fold.peer(back[0]).ctl(&["cat", &cid]);
    assert_eq!(String::from_utf8_lossy(&cat.stdout), "copied here and there");
}

#[test]
fn factors_move_as_little_as_possible_in_the_embedded_node() {
    factors_move_as_little_as_possible(Node::Embedded);
}

#[test]
#[ignore = "slow: CPU time"]
fn factors_move_as_little_as_possible_in_kubo() {
    factors_move_as_little_as_possible(Node::Kubo);
}

#[test]
fn of_several_holders_those_stay_that_really_have_it() {
    let daemons: Vec<_> =
        (0..2).map(|_| free_port()).map(|at| (at, FakeKubo::start(at, DaemonBehaviour::Good))).collect();
    let cluster = Cluster::with(2, |i, config| {
        config["cluster"]["pin_recover_interval"] = NEVER.into();
        config["ipfs_connector"] = json!({ "ipfshttp": {
            "node_multiaddress": format!("/ip4/127.0.0.1/tcp/{}", daemons[i].0.port()),
            "connect_swarms_delay": "0s",
        }});
    });
    let cid = cid_of(1);
    for (good, bad) in [(0, 1), (1, 0)] {
        daemons[bad].1.turn(DaemonBehaviour::TrailerError);
        let pin = cluster.peers[0].json("POST", &format!("/pins/{cid}?replication=2"));
        assert_eq!(pin["allocations"].as_array().map(Vec::len), Some(2), "{pin}");
        cluster.peers[0].wait_status(&cid, "pinned", 1);
        cluster.peers[0].wait_status(&cid, "pin_error", 1);
        let pin = cluster.peers[0].json("POST", &format!("/pins/{cid}?replication=1"));
        assert_eq!(pin["allocations"], json!([cluster.peers[good].id()]));
        cluster.peers[0].wait_status(&cid, "pinned", 1);
        assert!(daemons[good].1.pins().contains(&cid));
        daemons[bad].1.turn(DaemonBehaviour::Good);
        cluster.peers[0].json("DELETE", &format!("/pins/{cid}"));
        cluster.peers[0].wait_status(&cid, "unpinned", 2);
    }
}

#[test]
fn a_short_queue_keeps_the_rest_on_disk_and_loses_nothing() {
    let (cluster, daemon) = over_fake(DaemonBehaviour::Searching, |config| {
        config["pin_tracker"]["stateless"]["max_pin_queue_size"] = 3.into();
        config["pin_tracker"]["stateless"]["concurrent_pins"] = 1.into();
        config["informer"]["pinqueue"] = json!({"metric_ttl": "2s", "weight_bucket_size": 1});
    });
    let peer = &cluster.peers[0];
    for n in 0..20 {
        peer.json("POST", &format!("/pins/{}", cid_of(n)));
    }
    // The status counts all pins, whether they are queued in memory or on disk.
    until("twenty on their way", || match counts(peer, ["pinning", "pin_queued", "pin_error"]) {
        [a, b, c] if a + b + c == 20 && a > 0 => Ok(()),
        other => Err(format!("{other:?}")),
    });
    daemon.turn(DaemonBehaviour::Good);
    daemon.hang_up();
    for n in 0..20 {
        peer.wait_status(&cid_of(n), "pinned", 1);
    }
}

#[test]
fn what_is_young_and_did_not_fail_often_has_priority() {
    let lone = |age: &'static str, retries: u32| {
        over_fake(DaemonBehaviour::Searching, move |config| {
            config["pin_tracker"]["stateless"]["concurrent_pins"] = 1.into();
            config["pin_tracker"]["stateless"]["priority_pin_max_age"] = age.into();
            config["pin_tracker"]["stateless"]["priority_pin_max_retries"] = retries.into();
            config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "1s".into();
        })
    };
    let priority = |peer: &Peer, cid: &str| {
        peer.json("GET", &format!("/pins/{cid}"))["peer_map"][peer.id()]["priority_pin"] == true
    };
    let first = cid_of(0);
    let (young, _a) = lone("24h", 5);
    young.peers[0].json("POST", &format!("/pins/{first}"));
    until("a young pin with priority", || match priority(&young.peers[0], &first) {
        true => Ok(()),
        false => Err("not yet".into()),
    });
    // With this age limit, a pin is too old for priority as soon as it exists.
    let (old, _b) = lone("1ms", 5);
    let peer = &old.peers[0];
    peer.json("POST", &format!("/pins/{first}"));
    until("an old pin at work", || match listed(peer, &first).as_str() {
        "pinning" if !priority(peer, &first) => Ok(()),
        other => Err(other.to_string()),
    });
    // A pin that has failed too often gets no priority, even when it is recovered manually.
    let (mut failed, _c) = lone("24h", 1);
    failed.peers[0].restart_past_first_comparison();
    let peer = &failed.peers[0];
    peer.json("POST", &format!("/pins/{first}"));
    for attempt in 1..=2 {
        until("a failure", || {
            let item = peer.json("GET", &format!("/pins/{first}"));
            let mine = &item["peer_map"][peer.id()];
            match mine["status"] == "pin_error" && mine["attempt_count"] == attempt {
                true => Ok(()),
                false => Err(item.to_string()),
            }
        });
        peer.json("POST", &format!("/pins/{first}/recover"));
    }
    until("a failed pin at work", || match listed(peer, &first).as_str() {
        "pinning" if !priority(peer, &first) => Ok(()),
        other => Err(other.to_string()),
    });
}

#[test]
fn unpinning_can_be_refused() {
    let Some(fold) = NodeCluster::of(1, Node::Kubo, |_, config| {
        config["ipfs_connector"]["ipfshttp"]["unpin_disable"] = true.into();
    }) else {
        return;
    };
    let cid = fold.put(0, b"for ever");
    fold.peer(0).json("POST", &format!("/pins/{cid}"));
    fold.peer(0).wait_status(&cid, "pinned", 1);
    ok(fold.peer(0).ctl(&["pin", "rm", "--no-status", &cid]));
    let item = fold.peer(0).wait_status(&cid, "unpin_error", 1);
    assert!(error_of(&item, fold.peer(0)).contains("unpin_disable"), "{item}");
    assert!(fold.kubos[0].has_pinned(&cid, "recursive"));
    assert!(fold.peer(0).pinned_cids().is_empty());
    // A manual unpin in Kubo clears the error.
    fold.kubos[0].ok(&["pin", "rm", &cid]);
    let item = fold.peer(0).json("POST", &format!("/pins/{cid}/sync"));
    assert_eq!(status_of(&item, fold.peer(0)), "unpinned", "{item}");
}

/// The CID of the same block, with the codec changed to dag-pb.
fn as_folder(cid: &str) -> String {
    let cid: cid::Cid = cid.parse().expect("a CID");
    cid::Cid::new_v1(0x70, *cid.hash()).to_string()
}

fn errors_tell_their_cause(node: Node) {
    let Some(fold) = NodeCluster::of(1, node, |_, config| {
        for connector in ["embedded", "ipfshttp"] {
            if let Some(section) = config["ipfs_connector"].get_mut(connector) {
                // Give a busy node enough time to read the mislabelled block.
                section["pin_timeout"] = "3s".into();
            }
        }
    }) else {
        return;
    };
    let peer = fold.peer(0);
    let error = |cid: &str| {
        peer.json("POST", &format!("/pins/{cid}"));
        error_of(&peer.wait_status(cid, "pin_error", 1), peer)
    };
    let nobody = error(&cid_of(1));
    assert!(nobody.contains("no provider found") && nobody.contains("start or connect"), "{nobody}");
    let words = error(&as_folder(&fold.put(0, b"these are words and no folder")));
    assert!(words.contains("the content does not match its CID"), "{words}");
    // Retries fail again, and the attempts are counted.
    for cid in [cid_of(1), as_folder(&fold.put(0, b"these are words and no folder"))] {
        ok(peer.ctl(&["recover", &cid]));
        until("the second failure", || {
            let item = peer.json("GET", &format!("/pins/{cid}"));
            let mine = &item["peer_map"][peer.id()];
            match mine["status"] == "pin_error" && mine["attempt_count"].as_u64() >= Some(2) {
                true => Ok(()),
                false => Err(item.to_string()),
            }
        });
    }
}

#[test]
fn errors_tell_their_cause_in_the_embedded_node() {
    errors_tell_their_cause(Node::Embedded);
}

#[test]
fn errors_tell_their_cause_in_kubo() {
    errors_tell_their_cause(Node::Kubo);
}

#[test]
fn a_pin_beyond_the_storage_limit_says_so_and_comes_when_there_is_room() {
    const LIMIT: u64 = 10_000_000;
    let Some(fold) = NodeCluster::of(2, Node::Embedded, |i, config| {
        if i == 1 {
            config["ipfs_connector"]["embedded"]["storage_max"] = "10MB".into();
        }
    }) else {
        return;
    };
    let content = |seed: u32| -> Vec<u8> {
        (0..LIMIT as u32 / 6).flat_map(|n| (n.wrapping_mul(2_654_435_761) ^ seed).to_le_bytes()).collect()
    };
    let (first, second) = (fold.put(0, &content(1)), fold.put(0, &content(2)));
    fold.peer(0).json("POST", &format!("/pins/{first}"));
    fold.peer(0).wait_status(&first, "pinned", 2);
    fold.peer(0).json("POST", &format!("/pins/{second}"));
    let error = error_of(&fold.peer(0).wait_status(&second, "pin_error", 1), fold.peer(1));
    assert!(error.contains("full") && error.contains("storage_max"), "{error}");
    fold.peer(0).json("DELETE", &format!("/pins/{first}"));
    fold.peer(0).wait_status(&first, "unpinned", 2);
    ok(fold.peer(1).ctl(&["ipfs", "gc", "--local"]));
    ok(fold.peer(1).ctl(&["recover"]));
    fold.peer(0).wait_status(&second, "pinned", 2);
}

/// An old expiry must not delete what somebody has just asked to keep.
#[test]
fn to_pin_without_an_expiry_is_to_keep_for_good() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let file = cluster.path("one");
    std::fs::write(&file, "one").expect("file");
    let one = file.to_str().expect("UTF-8");
    let temporary = ["add", "-Q", "--name", "photos", "--metadata", "a=1", "--expire-in", "10h", one];
    let cid = ok(peer.ctl(&temporary)).trim().to_owned();
    let again: [&[&str]; 3] =
        [&["add", "-Q", one], &["pin", "add", &cid], &["pin", "add", "--name", "photos", &cid]];
    for again in again {
        ok(peer.ctl(&["pin", "add", "--expire-in", "10h", &cid]));
        assert_ne!(stored(peer, &cid)["expire_at"], "0001-01-01T00:00:00Z");
        ok(peer.ctl(again));
        let pin = stored(peer, &cid);
        assert_eq!(pin["expire_at"], "0001-01-01T00:00:00Z", "{again:?}");
        assert_eq!((&pin["name"], &pin["metadata"]), (&json!("photos"), &json!({"a": "1"})), "{again:?}");
    }
    // The same through the REST API.
    peer.json("POST", &format!("/pins/{cid}?keep=true&expire-in=10h"));
    let pin = peer.json("POST", &format!("/pins/{cid}?keep=true"));
    assert_eq!((&pin["expire_at"], &pin["name"]), (&json!("0001-01-01T00:00:00Z"), &json!("photos")));
}

/// What `pin ls` shows of a pin at any peer.
fn stored(peer: &Peer, cid: &str) -> Value {
    peer.json("GET", &format!("/allocations/{cid}?consistency=strong"))
}

#[test]
fn what_is_not_given_stays_as_it_is() {
    let cluster = Cluster::with(2, |_, config| {
        config["consensus"]["raft"]["wait_for_leader_timeout"] = "12s".into();
    });
    let follower = 1 - cluster.leader();
    let (leader, other) = (&cluster.peers[1 - follower], &cluster.peers[follower]);
    let file = cluster.path("one");
    std::fs::write(&file, "one").expect("file");
    let one = file.to_str().expect("UTF-8");
    let message = |peer: &Peer, args: &[&str]| {
        let output = peer.ctl(args);
        let err = String::from_utf8_lossy(&output.stderr).into_owned();
        (ok(output).trim().to_owned(), err)
    };
    let (cid, _) = message(other, &["add", "-Q", "--name", "photos", "--metadata", "a=1", one]);
    let cid = cid.as_str();
    for peer in [other, leader] {
        message(peer, &["add", one]);
        message(peer, &["pin", "add", "-r", "1", "--metadata", "b=2", cid]);
        message(peer, &["pin", "add", "--expire-in", "24h", cid]);
        let pin = stored(peer, cid);
        assert_eq!((&pin["name"], &pin["replication_factor_max"]), (&json!("photos"), &json!(1)), "{pin}");
        assert_eq!(pin["metadata"], json!({"a": "1", "b": "2"}));
        // The surplus copy goes once the other one is verified.
        becomes(Some(1), || stored(peer, cid)["allocations"].as_array().map(Vec::len));
        let end = pin["expire_at"].clone();
        assert_ne!(end, json!("0001-01-01T00:00:00Z"));

        // An upload never shortens the expiry, and says so.
        let (_, err) = message(peer, &["add", "--expire-in", "6s", one]);
        assert!(err.contains("was already pinned and stays pinned until"), "{err}");
        assert_eq!(stored(peer, cid)["expire_at"], end);
        // An explicit 0 resets an option to its default.
        message(peer, &["pin", "add", "--expire-in", "0", "-r", "0", cid]);
        let pin = stored(peer, cid);
        assert_eq!((&pin["expire_at"], &pin["name"]), (&json!("0001-01-01T00:00:00Z"), &json!("photos")));
        assert_eq!(pin["replication_factor_max"], -1, "{pin}");
        let (_, err) = message(peer, &["add", "--expire-in", "6s", one]);
        assert!(err.contains("stays pinned without end"), "{err}");
        let upload =
            "--f\r\nContent-Disposition: form-data; name=\"file\"; filename=\"one\"\r\n\r\none\r\n--f--\r\n";
        upload_by_rest(peer, "/add?expire-in=6s&name=photos&meta-a=1", upload);
        assert_eq!(stored(peer, cid)["expire_at"], "0001-01-01T00:00:00Z");
    }
    // Importing a list of CIDs leaves existing pins unchanged too.
    let list = cluster.path("list");
    std::fs::write(&list, format!("{cid}\n")).expect("file");
    let (done, _) = message(other, &["pin", "import", list.to_str().expect("UTF-8")]);
    assert!(done.contains("1 already there"), "{done}");
    // In the REST API an omitted option means the default, as in ipfs-cluster.
    let pin = other.json("POST", &format!("/pins/{cid}"));
    assert_eq!((&pin["name"], &pin["metadata"]), (&json!(""), &json!({})));

    // Concurrent changes to different fields on two boards do not undo each other.
    for round in 0..5 {
        let (name, note) = (format!("n{round}"), format!("k{round}=v"));
        std::thread::scope(|both| {
            both.spawn(|| message(leader, &["pin", "add", "--no-status", "--name", &name, cid]));
            both.spawn(|| message(other, &["pin", "add", "--no-status", "--metadata", &note, cid]));
        });
        let pin = stored(other, cid);
        assert_eq!((&pin["name"], &pin["metadata"][&note[..2]]), (&json!(name), &json!("v")), "{pin}");
    }
    // Without a majority the change is refused, with the reason.
    leader.signal("STOP");
    let refused = other.ctl(&["pin", "add", "--name", "lonely", cid]);
    let message = String::from_utf8_lossy(&refused.stderr).into_owned();
    leader.signal("CONT");
    assert!(!refused.status.success() && message.contains("voters are connected, 2 are needed"), "{message}");
}

fn upload_by_rest(peer: &Peer, path: &str, form: &str) {
    let url = format!("{}{path}", peer.url());
    let answer = ureq::post(url).header("Content-Type", "multipart/form-data; boundary=f").send(form);
    assert_eq!(answer.expect("an answer").status(), 200);
}
