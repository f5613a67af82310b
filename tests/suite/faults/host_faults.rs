//! Faults of a single machine: damaged files, ports in use, a read-only folder, a clock set to 1970, and a
//! cluster that refuses the join. A peer that cannot run exits within seconds with a message and an exit
//! code. One that can run loses nothing it has acknowledged.

use crate::support;

use libp2p::PeerId;
use serde_json::Value;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};
use support::clock::Clock;
use support::cluster::{cid_of, free_port, pinfold, Cluster, Peer, PATIENCE, SECRET};
use support::disk::SmallDisk;
use support::wait_for;

/// The time allowed for a failing start to exit, generous enough for a busy machine.
const SECONDS: Duration = Duration::from_secs(20);

/// Starts a peer that must fail with all of `words` in its log, and returns the log.
fn assert_fails(peer: &mut Peer, args: &[&str], words: &[&str]) -> String {
    let started = Instant::now();
    peer.spawn(args);
    wait_for("its end", PATIENCE, || {
        let message = peer.log();
        assert!(!message.contains(" is ready: "), "{args:?} runs:\n{message}");
        if peer.is_running() {
            Err(message)
        } else {
            Ok(())
        }
    });
    let (status, _) = peer.wait_end();
    let took = started.elapsed();
    let message = peer.log();
    assert!(!status.success(), "{args:?} ended well:\n{message}");
    assert!(status.code().is_some_and(|c| c != 101), "{status}:\n{message}");
    testkit::assert_in_time!(took < SECONDS, "{args:?} took {took:?}:\n{message}");
    assert!(!message.contains("panic"), "{message}");
    for word in words {
        assert!(message.contains(word), "\"{word}\" is missing:\n{message}");
    }
    message
}

/// The path and contents of every file in a folder, except the lock file.
fn contents(of: &std::path::Path) -> Vec<(std::path::PathBuf, Vec<u8>)> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(of).expect("folder") {
        let path = entry.expect("entry").path();
        if path.is_dir() {
            all.extend(contents(&path));
        } else if path.file_name().is_some_and(|n| n != "cluster.lock") {
            let bytes = std::fs::read(&path).expect("file");
            all.push((path, bytes));
        }
    }
    all.sort();
    all
}

fn one(tmp: &tempfile::TempDir) -> Peer {
    Peer::init(tmp.path().join("p"), "p", SECRET)
}

#[test]
fn a_damaged_configuration_is_refused_and_left_alone() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = one(&tmp);
    let file = peer.folder.join("service.json");
    let good = std::fs::read(&file).expect("service.json");
    let huge = format!("{{\"x\":\"{}\"}}", "y".repeat(3 << 20));
    let deep = "[".repeat(200_000);
    let texts: Vec<(&[u8], &str)> = vec![
        (b"", "is empty"),
        (b"   \n", "is empty"),
        (b"\x00\x01\xff\xfe", "is not UTF-8 text"),
        (b"cluster: yaml", "not valid"),
        (&good[..good.len() / 2], "not valid"),
        (b"[]", "JSON object"),
        (deep.as_bytes(), "not valid"),
        (huge.as_bytes(), "larger than"),
        (b"{\"cluster\": 7}", "cluster"),
        (b"{}", "cluster.secret"),
    ];
    for (text, word) in texts {
        std::fs::write(&file, text).expect("written");
        let before = contents(&peer.folder);
        assert_fails(&mut peer, &["daemon"], &["service.json", word]);
        assert!(contents(&peer.folder) == before, "something was changed ({word})");
    }
    std::fs::write(&file, &good).expect("written");
    let values: [(&str, Value); 9] = [
        ("/cluster/secret", "not hex".into()),
        ("/cluster/secret", "00ff".into()),
        ("/cluster/replication_factor_min", "many".into()),
        ("/cluster/listen_multiaddress", "nowhere".into()),
        ("/cluster/listen_multiaddress", Value::Bool(true)),
        ("/cluster/monitor_ping_interval", "soon".into()),
        ("/consensus/raft/trailing_logs", Value::from(-1)),
        ("/api/restapi/http_listen_multiaddress", "/ip4/127.0.0.1/udp/1".into()),
        ("/pin_tracker/stateless/concurrent_pins", Value::from("0")),
    ];
    for (pointer, value) in values {
        std::fs::write(&file, &good).expect("written");
        peer.edit(|config| {
            let (parent, key) = pointer.rsplit_once('/').expect("a pointer");
            config.pointer_mut(parent).expect("a section")[key] = value.clone();
        });
        let before = contents(&peer.folder);
        let key = pointer[1..].replace('/', ".");
        let message = assert_fails(&mut peer, &["daemon"], &["service.json", &key]);
        // Messages never quote the secret, even an invalid one.
        assert!(key != "cluster.secret" || !message.contains("not hex"), "{message}");
        assert!(contents(&peer.folder) == before, "something was changed ({key})");
    }
    // A directory in place of the file.
    std::fs::remove_file(&file).expect("removed");
    std::fs::create_dir(&file).expect("made");
    assert_fails(&mut peer, &["daemon"], &["service.json", "not a file"]);
    std::fs::remove_dir(&file).expect("removed");
    // The original configuration still works.
    std::fs::write(&file, &good).expect("written");
    peer.start(&["daemon"]);
}

#[test]
fn a_damaged_or_foreign_identity_is_refused_and_never_replaced() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = one(&tmp);
    let other = Peer::init(tmp.path().join("other"), "other", SECRET);
    let file = peer.folder.join("identity.json");
    let good = std::fs::read_to_string(&file).expect("identity.json");
    let mine: Value = serde_json::from_str(&good).expect("JSON");
    let mut foreign = mine.clone();
    foreign["id"] = other.id().into();
    let mut half = mine.clone();
    let key = mine["private_key"].as_str().expect("key");
    half["private_key"] = key[..key.len() / 2].into();
    let texts = [
        (String::new(), "is empty"),
        ("garbage".into(), "not valid"),
        (good[..good.len() / 2].to_owned(), "not valid"),
        ("{}".into(), "private_key"),
        (foreign.to_string(), "belongs to"),
        (half.to_string(), "private_key"),
        (
            serde_json::json!({"id": mine["id"], "private_key": "A".repeat(100_000)}).to_string(),
            "private_key",
        ),
    ];
    for (text, word) in texts {
        std::fs::write(&file, &text).expect("written");
        let word = if word == "private_key" && text == "{}" { "\"id\"" } else { word };
        for command in [&["daemon"][..], &["up"]] {
            let message = assert_fails(&mut peer, command, &["identity.json", word]);
            assert!(!message.contains(&key[8..key.len() / 2]), "the key is shown:\n{message}");
            assert_eq!(std::fs::read_to_string(&file).expect("identity.json"), text);
        }
    }
    std::fs::write(&file, good).expect("written");
    peer.start(&["daemon"]);
}

#[test]
fn a_taken_port_ends_the_start_and_a_free_one_lets_it_go_on() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = one(&tmp);
    let keys = [
        ("/api/restapi/http_listen_multiaddress", "api.restapi"),
        ("/cluster/listen_multiaddress", "cluster.listen_multiaddress"),
        ("/ipfs_connector/embedded/listen_multiaddress", "ipfs_connector"),
    ];
    for (pointer, key) in keys {
        // A port chosen by the system could go to another test as soon as it is free.
        let port = free_port().to_string();
        let holder = wait_for("the port", PATIENCE, || {
            TcpListener::bind(format!("127.0.0.1:{port}")).map_err(|e| e.to_string())
        });
        let address = format!("/ip4/127.0.0.1/tcp/{port}");
        peer.edit(|config| *config.pointer_mut(pointer).expect(pointer) = address.clone().into());
        assert_fails(&mut peer, &["daemon"], &["in use", &port, key]);
        drop(holder);
        // The failed start left nothing behind: the peer starts as soon as the port is free.
        peer.start(&["daemon"]);
        peer.stop();
    }
}

#[test]
fn a_folder_that_cannot_be_written_is_named() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = one(&tmp);
    let disk = SmallDisk::read_only(&peer.folder);
    if disk.is_none() {
        return;
    }
    let folder = peer.path().to_owned();
    for command in [&["daemon"][..], &["up"], &["state", "cleanup", "-f"], &["init", "-f"]] {
        assert_fails(&mut peer, command, &["Read-only file system", &folder]);
    }
    let mut inside = Peer::fresh(peer.folder.join("new"));
    // Run the command directly: `spawn` would put its log on the read-only file system.
    let output = pinfold().args(["-c", inside.path(), "up"]).output().expect("starts");
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && message.contains("Read-only file system"), "{message}");
    assert!(!inside.is_running());
    drop(disk);
    peer.start(&["daemon"]);
}

#[test]
fn two_daemons_never_share_a_folder() {
    let mut cluster = Cluster::of(1);
    let holder = format!("process {} (daemon)", cluster.peers[0].pid());
    let folder = cluster.peers[0].path().to_owned();
    for command in
        [&["daemon"][..], &["up"], &["state", "cleanup", "-f"], &["state", "export"], &["init", "-f"]]
    {
        let output = pinfold().args(["-c", &folder]).args(command).output().expect("starts");
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(5), "{command:?}: {message}");
        assert!(message.contains("in use") && message.contains(&holder), "{command:?}: {message}");
    }
    cluster.peers[0].json("POST", &format!("/pins/{}", cid_of(1)));
    // The lock is released even if its holder is killed.
    cluster.peers[0].kill();
    cluster.peers[0].start(&["daemon"]);
    assert_eq!(cluster.peers[0].pinned_cids(), [cid_of(1)]);
}

#[test]
fn a_clock_in_1970_and_its_correction_change_no_pin() {
    let tmp = tempfile::tempdir().expect("folder");
    let Some(clock) = Clock::new(tmp.path()) else { return };
    let mut peer = one(&tmp);
    let now =
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970").as_secs();
    let in_1970 = 3600 - i64::try_from(now).expect("seconds");
    clock.set(in_1970);
    clock.start(&mut peer);
    peer.wait_candidates(1);
    // The log's timestamps confirm that the fake clock is in effect.
    assert!(peer.log().contains("1970-01-01T"), "{}", peer.log());
    let plain = cid_of(1);
    peer.json("POST", &format!("/pins/{plain}?name=made-in-1970"));
    let made = peer.json("GET", &format!("/allocations/{plain}"));
    assert!(made["timestamp"].as_str().expect("time").starts_with("1970-01-01T"), "{made}");
    // An expiry in 2100 is in the future under both clock settings.
    let late = cid_of(2);
    peer.json("POST", &format!("/pins/{late}?expire-at=2100-01-01T00:00:00Z"));
    peer.kill();
    clock.start(&mut peer);
    assert_eq!(peer.pinned_cids().len(), 2, "a restart in 1970");
    // The clock jumps forward by decades, as it does when NTP sets it.
    clock.set(0);
    peer.wait_candidates(1);
    let kept = |peer: &Peer| {
        let mut have = peer.pinned_cids();
        let mut want = vec![plain.clone(), late.clone()];
        have.sort();
        want.sort();
        assert_eq!(have, want);
    };
    kept(&peer);
    peer.json("POST", &format!("/pins/{}", cid_of(3)));
    let made = peer.json("GET", &format!("/allocations/{}", cid_of(3)));
    assert!(!made["timestamp"].as_str().expect("time").starts_with("1970"), "{made}");
    peer.json("DELETE", &format!("/pins/{}", cid_of(3)));
    // After a jump back, the peer still leads, writes and reports metrics: none of that uses the wall clock.
    clock.set(in_1970);
    peer.json("POST", &format!("/pins/{}", cid_of(4)));
    peer.json("DELETE", &format!("/pins/{}", cid_of(4)));
    peer.wait_candidates(1);
    kept(&peer);
    let (status, _) = peer.stop();
    assert!(status.success(), "{}", peer.log());
    peer.start(&["daemon"]);
    kept(&peer);
}

#[test]
fn another_secret_another_peer_and_none_at_all_end_the_joining_with_the_reason() {
    let mut cluster = Cluster::of(1);
    let address = cluster.peers[0].address();
    let other = "f".repeat(64);
    let mut stranger = Peer::init(cluster.path("stranger"), "stranger", &other);
    assert_fails(
        &mut stranger,
        &["daemon", "--bootstrap", &address],
        &["could not join", "secret", "same cluster.secret"],
    );
    // The right address with the wrong peer ID.
    let mut lost = Peer::init(cluster.path("lost"), "lost", SECRET);
    let place = address.rsplit_once("/p2p/").expect("a peer id").0;
    let nobody = PeerId::random();
    let message = assert_fails(
        &mut lost,
        &["daemon", "--bootstrap", &format!("{place}/p2p/{nobody}")],
        &["could not join"],
    );
    assert!(message.contains(&nobody.to_string()) && message.contains(&cluster.peers[0].id()), "{message}");
    assert_fails(&mut lost, &["daemon", "--bootstrap", place], &["/p2p/"]);
    // The failed joins left nothing behind: one peer can still join, and the other can found a cluster.
    lost.start(&["daemon", "--bootstrap", &address]);
    lost.wait_members(2);
    stranger.start(&["daemon"]);
    assert_eq!(stranger.json("GET", "/id")["cluster_peers"].as_array().expect("peers").len(), 1);
    assert!(cluster.peers[0].is_running());
}

/// A membership stub for a host that serves no RPCs.
struct Nobody;

impl pinfold_net::rpc::Membership for Nobody {
    fn is_member(&self, _: &PeerId) -> bool {
        false
    }
}

#[test]
fn a_peer_of_another_version_is_told_apart() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = one(&tmp);
    // This host has the secret and speaks libp2p, but supports none of pinfold's RPCs.
    let (host, _rpc) = pinfold_base::runtime::block_on(async {
        let mut psk = [0; 32];
        for (byte, pair) in psk.iter_mut().zip(SECRET.as_bytes().chunks(2)) {
            *byte = u8::from_str_radix(std::str::from_utf8(pair).expect("ASCII"), 16).expect("hex");
        }
        let host = pinfold_net::Host::start(pinfold_net::HostConfig {
            listen_key: "cluster.listen_multiaddress",
            keypair: libp2p::identity::Keypair::generate_ed25519(),
            keys: Some(psk).into(),
            listen: vec!["/ip4/127.0.0.1/tcp/0".parse().expect("address")],
            announce: Vec::new(),
            agent: "pinfold/99".into(),
            protocol_version: "pinfold/99".into(),
            dial_timeout: Duration::from_secs(3),
            mdns: None,
            max_connections: 10,
        })
        .await
        .expect("host");
        let rpc = pinfold_net::rpc::Rpc::start(host.clone(), Arc::new(Nobody)).expect("rpc");
        (host, rpc)
    });
    let address = format!("{}/p2p/{}", host.addresses()[0], host.peer_id());
    assert_fails(
        &mut peer,
        &["daemon", "--bootstrap", &address],
        &["could not join", "another version", "update"],
    );
}

#[test]
fn a_joiner_waits_for_a_cluster_that_is_not_up_yet() {
    let tmp = tempfile::tempdir().expect("folder");
    let (mut first, mut second) = (one(&tmp), Peer::init(tmp.path().join("q"), "q", SECRET));
    second.spawn(&["daemon", "--bootstrap", &first.address()]);
    wait_for("the reason why it waits", PATIENCE, || {
        let message = second.log();
        if message.contains("could not join yet") && message.contains("refused") {
            Ok(())
        } else {
            Err(message)
        }
    });
    first.start(&["daemon"]);
    second.wait_ready();
    first.wait_members(2);
}
