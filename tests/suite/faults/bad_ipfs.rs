//! A peer whose IPFS daemon is down, dies, hangs, starts late, or is not IPFS at all. The peer becomes ready,
//! reports the problem, and catches up once the daemon works again.

use crate::support::checks::assert_alive;
use crate::support::{self, http};

use serde_json::{json, Value};
use std::net::SocketAddr;
use std::time::Duration;
use support::cluster::{cid_of, ok, Peer, PATIENCE, SECRET};
use support::dice::Dice;
use support::fake_kubo::{free_port, DaemonBehaviour, FakeKubo, EMPTY_BLOCK, GARBAGE};
use support::wait_for;

/// A peer that uses the daemon at this address.
fn peer_of(tmp: &tempfile::TempDir, daemon: SocketAddr) -> Peer {
    let peer = Peer::init(tmp.path().join("p"), "p", SECRET);
    peer.edit(|config| {
        config["ipfs_connector"] = json!({ "ipfshttp": {
            "node_multiaddress": format!("/ip4/127.0.0.1/tcp/{}", daemon.port()),
            "ipfs_request_timeout": "2s",
            "pin_timeout": "2s",
            "unpin_timeout": "2s",
        }});
        config["cluster"]["pin_recover_interval"] = "1s".into();
        config["cluster"]["state_sync_interval"] = "1s".into();
    });
    peer
}

/// The IPFS error that the peer reports in `/id`.
fn ipfs_error(peer: &Peer) -> String {
    let id = peer.json("GET", "/id");
    id["ipfs"]["error"].as_str().unwrap_or_else(|| panic!("no ipfs.error: {id}")).to_owned()
}

/// Waits for a pin to fail, and returns its error.
fn pin_error(peer: &Peer, cid: &str) -> String {
    let info = peer.wait_status(cid, "pin_error", 1);
    let map = info["peer_map"].as_object().expect("peer_map");
    map.values().next().and_then(|row| row["error"].as_str()).expect("an error").to_owned()
}

#[test]
fn a_daemon_that_is_down_at_the_start_is_waited_for() {
    let tmp = tempfile::tempdir().expect("folder");
    let at = free_port();
    let mut peer = peer_of(&tmp, at);
    peer.start(&["daemon"]);
    let error = ipfs_error(&peer);
    assert!(error.contains("refused") && error.contains(&at.port().to_string()), "{error}");
    // `id` still succeeds, and shows the error.
    let words = ok(peer.ctl(&["id"]));
    assert!(words.contains("refused"), "{words}");
    let cid = cid_of(1);
    peer.json("POST", &format!("/pins/{cid}"));
    let error = pin_error(&peer, &cid);
    assert!(error.contains("refused") && error.contains(&at.port().to_string()), "{error}");
    // Removing a pin that never reached the daemon succeeds without the daemon.
    let gone = cid_of(2);
    peer.json("POST", &format!("/pins/{gone}"));
    peer.json("DELETE", &format!("/pins/{gone}"));
    assert_eq!(peer.pinned_cids(), std::slice::from_ref(&cid));
    // Once the daemon is up, the peer catches up by itself.
    let daemon = FakeKubo::start(at, DaemonBehaviour::Good);
    peer.wait_status(&cid, "pinned", 1);
    wait_for("exactly the pin list at the daemon", PATIENCE, || {
        let pins: Vec<String> = daemon.pins().into_iter().collect();
        if pins == [cid.clone()] {
            Ok(())
        } else {
            Err(format!("{pins:?}"))
        }
    });
    assert_eq!(ipfs_error(&peer), "");
    assert_alive(&mut peer);
}

#[test]
fn a_daemon_that_dies_and_returns_empty_gets_its_pins_again() {
    let tmp = tempfile::tempdir().expect("folder");
    let at = free_port();
    let daemon = FakeKubo::start(at, DaemonBehaviour::Good);
    let mut peer = peer_of(&tmp, at);
    peer.start(&["daemon"]);
    let (before, during) = (cid_of(1), cid_of(2));
    peer.json("POST", &format!("/pins/{before}"));
    peer.wait_status(&before, "pinned", 1);
    drop(daemon);
    wait_for("the daemon's end to be noticed", PATIENCE, || {
        let id = peer.json("GET", "/id");
        if id["ipfs"]["error"].as_str().is_some_and(|e| !e.is_empty()) {
            Ok(())
        } else {
            Err(id.to_string())
        }
    });
    peer.json("POST", &format!("/pins/{during}"));
    pin_error(&peer, &during);
    // The daemon returns with an empty repository.
    let daemon = FakeKubo::start(at, DaemonBehaviour::Good);
    for cid in [&before, &during] {
        wait_for("both pins at the new daemon", PATIENCE, || {
            if daemon.pins().contains(cid) {
                Ok(())
            } else {
                Err(format!("{:?}", daemon.pins()))
            }
        });
        peer.wait_status(cid, "pinned", 1);
    }
    assert_alive(&mut peer);
}

#[test]
#[ignore = "slow: long waits"]
fn whatever_a_daemon_answers_the_pins_end_in_errors_and_recover() {
    for (n, mood) in [
        DaemonBehaviour::Html,
        DaemonBehaviour::HalfLines,
        DaemonBehaviour::WrongShape,
        DaemonBehaviour::Broken,
        DaemonBehaviour::Silent,
    ]
    .into_iter()
    .enumerate()
    {
        let tmp = tempfile::tempdir().expect("folder");
        let at = free_port();
        let daemon = FakeKubo::start(at, mood);
        let mut peer = peer_of(&tmp, at);
        peer.start(&["daemon"]);
        assert_ne!(ipfs_error(&peer), "", "{mood:?} passes for a daemon");
        let cid = cid_of(n as u64);
        peer.json("POST", &format!("/pins/{cid}?name=n"));
        let error = pin_error(&peer, &cid);
        assert!(error.len() < 2000, "{mood:?}: {error}");
        let word = match mood {
            DaemonBehaviour::Broken => "on fire",
            DaemonBehaviour::Silent => "2s",
            _ => "IPFS daemon",
        };
        assert!(error.contains(word), "{mood:?}: {error}");
        // The faulty daemon has pinned nothing.
        assert!(daemon.pins().is_empty());
        // Listing, status and shutdown do not depend on the daemon.
        assert_eq!(peer.pinned_cids(), std::slice::from_ref(&cid));
        let status: Vec<Value> = peer.lines("/pins?local=true");
        assert_eq!(status.len(), 1, "{mood:?}: {status:?}");
        daemon.turn(DaemonBehaviour::Good);
        peer.wait_status(&cid, "pinned", 1);
        assert_eq!(ipfs_error(&peer), "", "{mood:?}");
        assert_alive(&mut peer);
        daemon.turn(mood);
        let (status, took) = peer.stop();
        assert!(status.success(), "{mood:?}: {}", peer.log());
        testkit::assert_in_time!(
            took < pinfold::daemon::STOP_LIMIT + Duration::from_secs(2),
            "{mood:?}: {took:?}"
        );
    }
}

#[test]
fn ipfs_ends_where_the_list_ends_though_the_daemon_does_what_was_cancelled() {
    const PINS: usize = 24;
    let tmp = tempfile::tempdir().expect("folder");
    let at = free_port();
    let daemon = FakeKubo::start(at, DaemonBehaviour::Late);
    let mut peer = peer_of(&tmp, at);
    peer.edit(|config| {
        // Keep the periodic reconciliation from hiding a mismatch.
        config["cluster"]["pin_recover_interval"] = "24h".into();
        config["cluster"]["state_sync_interval"] = "24h".into();
    });
    peer.start(&["daemon"]);
    peer.wait_candidates(1);
    // Let the reconciliation at startup finish.
    std::thread::sleep(Duration::from_secs(3));
    let client = |first: u64| {
        let mut dice = Dice::of(first);
        for _ in 0..40 {
            let cid = cid_of(first + 4 * dice.below(PINS / 4) as u64);
            let method = if dice.one_in(2) { "POST" } else { "DELETE" };
            // A 404 is correct if the CID is not pinned at the moment.
            let (status, body) = peer.request(method, &format!("/pins/{cid}")).expect("an answer");
            assert!(status == 200 || method == "DELETE" && status == 404, "{status} {body}");
            std::thread::sleep(dice.millis(0, 30));
        }
    };
    std::thread::scope(|scope| {
        for first in 0..4 {
            scope.spawn(move || client(first));
        }
    });
    let wanted = peer.pinned_cids();
    wait_for("the pin list at the daemon, for good", PATIENCE, || {
        let held: Vec<String> = daemon.pins().into_iter().collect();
        let all = peer.lines("/pins");
        let settled =
            all.len() == wanted.len() && all.iter().all(|item| item.to_string().contains("\"pinned\""));
        if held == wanted && settled && daemon.running() == 0 {
            Ok(())
        } else {
            Err(format!("{held:?} for {wanted:?}: {all:?}"))
        }
    });
    assert_alive(&mut peer);
}

#[test]
fn garbage_that_was_collected_is_told_with_what_went_wrong() {
    let tmp = tempfile::tempdir().expect("folder");
    let at = free_port();
    let _daemon = FakeKubo::start(at, DaemonBehaviour::Rusty);
    let mut peer = peer_of(&tmp, at);
    peer.edit(|config| {
        let node = format!("/ip4/127.0.0.1/tcp/{}", at.port());
        config["api"]["ipfsproxy"]["node_multiaddress"] = node.into();
    });
    peer.start(&["daemon"]);
    let answer = peer.json("POST", "/ipfs/gc");
    let one = &answer["peer_map"][peer.id()];
    let keys: Vec<&str> =
        one["keys"].as_array().expect("keys").iter().filter_map(|k| k["key"].as_str()).collect();
    assert_eq!(keys, GARBAGE, "{answer}");
    assert!(one["error"].as_str().is_some_and(|e| e.contains("input/output error")), "{answer}");
    let failed = peer.ctl(&["ipfs", "gc"]);
    assert_eq!(failed.status.code(), Some(1));
    let ctl = tmp.path().join("ipfs-cluster-ctl");
    std::os::unix::fs::symlink(support::executable::executable(), &ctl).expect("a link");
    let host = format!("/ip4/127.0.0.1/tcp/{}", peer.rest().port());
    let words = ok(support::cluster::under_test(&ctl)
        .args(["--host", &host, "ipfs", "gc"])
        .output()
        .expect("it starts"));
    assert_eq!(words.as_bytes(), failed.stdout);
    assert!(words.contains("ERROR") && GARBAGE.iter().all(|cid| words.contains(cid)), "{words}");
    // The proxy reports the same in Kubo's format.
    let path = "/api/v0/repo/gc?stream-errors=true";
    let answer = http::send(peer.proxy(), "POST", path, &[], Some(b"")).expect("an answer").text();
    assert!(
        answer.contains("input/output error") && GARBAGE.iter().all(|cid| answer.contains(cid)),
        "{answer}"
    );
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn nothing_is_collected_if_pinning_stored_content_times_out() {
    let tmp = tempfile::tempdir().expect("folder");
    let at = free_port();
    let daemon = FakeKubo::start(at, DaemonBehaviour::Searching);
    let mut peer = peer_of(&tmp, at);
    peer.start(&["daemon"]);
    peer.json("POST", &format!("/pins/{EMPTY_BLOCK}"));
    pin_error(&peer, EMPTY_BLOCK);
    peer.refuses(&["ipfs", "gc"], "although it may have the content");
    assert!(daemon.asked("repo/gc").is_empty());
}
