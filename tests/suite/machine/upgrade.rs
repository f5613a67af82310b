//! What users see when data comes from an older release, or a peer speaks another protocol version.
//!
//! The real pinfold 0.1.0 wrote `tests/data/format1`. `rolling_upgrade.rs` tests whole clusters.

use crate::support;
use crate::support::checks::data_names;
use crate::support::checks::output_text;

use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use support::cluster::{cid_of, ok, pinfold, Peer, PATIENCE, SECRET};
use support::disk::SmallDisk;
use support::{copy_tree, wait_for};

/// A copy of the fixture in a folder of its own.
fn fixture(at: PathBuf) -> Peer {
    let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/format1");
    let peer = Peer::init(at, "board1", SECRET);
    copy_tree(&from.join("raft"), &peer.folder.join("raft"));
    std::fs::copy(from.join("identity.json"), peer.folder.join("identity.json")).expect("identity");
    peer.edit(|config| config["consensus"]["raft"]["wait_for_leader_timeout"] = "1s".into());
    peer
}

/// What 0.1.0 itself exported from the fixture.
const EXPORT: &str = include_str!("../../data/format1/export.ndjson");

#[test]
fn older_data_is_refused_with_the_command_and_the_command_works() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = fixture(tmp.path().join("board one"));
    let before = std::fs::read(peer.folder.join("raft/log/data.mdb")).expect("log");
    let command = format!("`pinfold -c '{}' state upgrade`", peer.path());
    for words in [&["daemon"][..], &["up"], &["state", "export"]] {
        let refused = peer.ctl(words);
        assert_eq!(refused.status.code(), Some(13), "{words:?}: {}", output_text(&refused));
        assert!(output_text(&refused).contains(&command), "{words:?}: {}", output_text(&refused));
        assert!(output_text(&refused).contains("older format 1"), "{words:?}: {}", output_text(&refused));
    }
    // Without confirmation, nothing changes.
    let mut asked = pinfold();
    asked.args(["-c", peer.path(), "state", "upgrade"]).stdin(Stdio::null());
    let asked = ok(asked.output().expect("starts"));
    assert!(asked.contains("9 pins, 3 members") && asked.contains("nothing was changed"), "{asked}");
    assert_eq!(std::fs::read(peer.folder.join("raft/log/data.mdb")).expect("log"), before);
    assert_eq!(data_names(&peer), ["raft"]);

    let done = ok(peer.ctl(&["state", "upgrade", "--yes"]));
    for word in ["from data format 1 to 2", "9 pins", "3 members", "raft.format1.0"] {
        assert!(done.contains(word), "\"{word}\" is missing: {done}");
    }
    assert_eq!(data_names(&peer), ["raft", "raft.format1.0"]);
    assert_eq!(std::fs::read(peer.folder.join("raft.format1.0/log/data.mdb")).expect("backup"), before);
    let again = ok(peer.ctl(&["state", "upgrade", "-f"]));
    assert!(again.contains("nothing to upgrade"), "{again}");
    assert_eq!(data_names(&peer), ["raft", "raft.format1.0"]);
    // All pins survive with all their options, including those that were only in the log.
    assert_eq!(String::from_utf8(peer.ctl(&["state", "export"]).stdout).expect("text"), EXPORT);

    // The peer starts. As one of three it has no majority, but it still has its pins and members.
    peer.start(&["daemon"]);
    assert_eq!(peer.lines("/allocations").len(), 9);
    let health = peer.consensus();
    assert_eq!(health["cluster_version"], 1, "{health}");
    let names: Vec<&str> = health["members"]
        .as_array()
        .expect("members")
        .iter()
        .filter_map(|m| m["peername"].as_str())
        .collect();
    assert_eq!(names.len(), 3, "{health}");
    assert!(["board0", "board1", "board2"].iter().all(|name| names.contains(name)), "{health}");
    // The tracker's records were migrated too, so it does not start from scratch.
    assert!(!peer.lines("/pins?local=true").is_empty());
    // The upgrade is refused while the peer runs.
    let busy = peer.ctl(&["state", "upgrade", "-y"]);
    assert!(
        busy.status.code() == Some(5) && output_text(&busy).contains("stop it first"),
        "{}",
        output_text(&busy)
    );
}

#[test]
fn the_daemon_upgrades_by_itself_when_it_is_told_to() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = fixture(tmp.path().join("p"));
    peer.start(&["daemon", "--upgrade"]);
    assert!(peer.log().contains("from data format 1 to 2: 9 pins"), "{}", peer.log());
    assert_eq!(data_names(&peer), ["raft", "raft.format1.0"]);
    let (status, _) = peer.stop();
    assert!(status.success(), "{}", peer.log());
    // `--upgrade` also starts the peer if there is nothing to upgrade.
    peer.start(&["daemon", "--upgrade"]);
    assert_eq!(data_names(&peer), ["raft", "raft.format1.0"]);
}

#[test]
fn a_folder_without_data_has_nothing_to_upgrade() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = Peer::init(tmp.path().join("p"), "p", SECRET);
    assert!(ok(peer.ctl(&["state", "upgrade"])).contains("has no data"));
    peer.start(&["daemon"]);
    peer.json("POST", &format!("/pins/{}", cid_of(1)));
    assert_eq!(
        peer.consensus()["cluster_version"],
        pinfold_state::version::SPOKEN,
        "a new cluster starts with what it can"
    );
    peer.stop();
    assert!(ok(peer.ctl(&["state", "upgrade"])).contains("the data already has the present format, 2"));
}

/// Whenever the upgrade is killed, either the old or the new data is intact, and a second run succeeds.
#[test]
#[ignore = "slow: CPU time"]
fn an_upgrade_that_is_killed_leaves_the_old_data_or_the_new() {
    let tmp = tempfile::tempdir().expect("folder");
    let (mut old, mut new) = (0, 0);
    for round in 0..24 {
        let peer = fixture(tmp.path().join(format!("p{round}")));
        let mut upgrade = pinfold();
        upgrade.args(["-c", peer.path(), "state", "upgrade", "-y"]);
        upgrade.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut child = upgrade.spawn().expect("starts");
        std::thread::sleep(Duration::from_millis(4 + round * round / 2));
        let _ = child.kill();
        child.wait().expect("reaped");
        let export = peer.ctl(&["state", "export"]);
        match export.status.code() {
            Some(0) => {
                new += 1;
                assert_eq!(String::from_utf8_lossy(&export.stdout), EXPORT, "round {round}");
            }
            Some(13) => {
                old += 1;
                assert!(
                    output_text(&export).contains("state upgrade`"),
                    "round {round}: {}",
                    output_text(&export)
                );
            }
            other => panic!("round {round}: {other:?} {}", output_text(&export)),
        }
        ok(peer.ctl(&["state", "upgrade", "-y"]));
        assert_eq!(data_names(&peer), ["raft", "raft.format1.0"], "round {round}");
        assert_eq!(String::from_utf8(peer.ctl(&["state", "export"]).stdout).expect("text"), EXPORT);
    }
    eprintln!("killed {old} times before the exchange, {new} times after it");
}

#[test]
fn an_upgrade_that_does_not_fit_on_the_disk_is_refused_and_changes_nothing() {
    let tmp = tempfile::tempdir().expect("folder");
    let at = tmp.path().join("disk");
    let Some(_disk) = SmallDisk::mount(&at, 16) else { return };
    let peer = fixture(at.join("p"));
    let refused = peer.ctl(&["state", "upgrade", "-y"]);
    assert_eq!(refused.status.code(), Some(9), "{}", output_text(&refused));
    assert!(output_text(&refused).contains("free some space there"), "{}", output_text(&refused));
    assert_eq!(data_names(&peer), ["raft"]);
    let export = peer.ctl(&["state", "export"]);
    assert_eq!(export.status.code(), Some(13), "still the old data: {}", output_text(&export));
}

/// A host that has the cluster secret but speaks a future version of the protocol.
fn from_the_future() -> (pinfold_net::Host, async_channel::Receiver<(libp2p::PeerId, pinfold_net::Stream)>) {
    let mut psk = [0; 32];
    for (byte, pair) in psk.iter_mut().zip(SECRET.as_bytes().chunks(2)) {
        *byte = u8::from_str_radix(std::str::from_utf8(pair).expect("ASCII"), 16).expect("hex");
    }
    let host = pinfold_base::runtime::block_on(pinfold_net::Host::start(pinfold_net::HostConfig {
        listen_key: "cluster.listen_multiaddress",
        keypair: libp2p::identity::Keypair::generate_ed25519(),
        keys: Some(psk).into(),
        listen: vec!["/ip4/127.0.0.1/tcp/0".parse().expect("address")],
        announce: Vec::new(),
        agent: "pinfold/9.4.2".into(),
        protocol_version: "/pinfold/9".into(),
        dial_timeout: PATIENCE,
        mdns: None,
        max_connections: 10,
    }))
    .expect("host");
    let taker = host.accept("/pinfold/rpc/9").expect("the only taker");
    (host, taker)
}

#[test]
fn a_peer_of_another_protocol_is_told_by_version_on_both_sides() {
    let tmp = tempfile::tempdir().expect("folder");
    let (host, _taker) = from_the_future();
    // Our peer tries to join the future host.
    let mut peer = Peer::init(tmp.path().join("p"), "p", SECRET);
    peer.spawn(&["daemon", "--bootstrap", &format!("{}/p2p/{}", host.addresses()[0], host.peer_id())]);
    let (status, _) = peer.wait_end();
    assert_eq!(status.code(), Some(13), "{}", peer.log());
    let words = [
        "could not join",
        "does not speak /pinfold/rpc/1 but /pinfold/rpc/9",
        "runs pinfold/9.4.2",
        &format!("this peer runs pinfold/{}", pinfold_base::VERSION),
        "update this peer",
    ];
    for word in words {
        assert!(peer.log().contains(word), "\"{word}\" is missing:\n{}", peer.log());
    }
    // The future host connects to our peer.
    peer.start(&["daemon"]);
    let (place, id) = (peer.address(), peer.id());
    let place = place.split("/p2p/").next().expect("address").parse().expect("address");
    pinfold_base::runtime::block_on(host.connect(id.parse().expect("id"), vec![place]))
        .expect("the secret is right");
    wait_for("the warning", PATIENCE, || {
        let message = peer.log();
        let told = message.contains("WARN")
            && message.contains("runs pinfold/9.4.2")
            && message.contains("update this peer");
        told.then_some(()).ok_or(message)
    });
    // Once both sides have identified themselves, the future host gets the matching error.
    let peer_id = id.parse().expect("id");
    let refused = wait_for("a refusal", PATIENCE, || {
        let opened = host.open(peer_id, "/pinfold/rpc/9", PATIENCE);
        pinfold_base::runtime::block_on(opened).map(drop).err().ok_or_else(|| "a stream opened".to_owned())
    });
    assert!(refused.message().contains("update peer"), "{refused}");
    assert!(refused.message().contains(&format!("it runs pinfold/{}", pinfold_base::VERSION)), "{refused}");
}

/// The cluster remembers which version a dead member ran.
#[test]
fn the_version_of_a_dead_peer_is_told() {
    let mut cluster = support::cluster::Cluster::of(2);
    let dead = cluster.peers[1].id();
    let version = |peer: &Peer| -> Value {
        let health = peer.consensus();
        let members = health["members"].as_array().cloned().unwrap_or_default();
        members.into_iter().find(|m| m["peer"] == dead.as_str()).map_or(Value::Null, |m| m["version"].clone())
    };
    wait_for("the version of the second", PATIENCE, || {
        let told = version(&cluster.peers[0]);
        (told == pinfold_base::VERSION).then_some(()).ok_or_else(|| told.to_string())
    });
    cluster.peers[1].kill();
    assert_eq!(version(&cluster.peers[0]), pinfold_base::VERSION);
    let peers = cluster.peers[0].lines("/peers");
    let told = peers.iter().find(|p| p["id"] == dead.as_str()).expect("listed");
    assert!(told["error"] != "" && told["version"] == pinfold_base::VERSION, "{told}");
}

/// Both builds must encode the same value identically, or their digests differ. This test decodes the log and
/// rows that the real 0.1.0 wrote, and encodes them again.
#[test]
fn what_the_first_release_wrote_is_written_the_same_today() {
    use pinfold_state::store::{LogStore, StateStore, Table};
    use pinfold_state::{Command, Member, Pin};
    let tmp = tempfile::tempdir().expect("folder");
    let peer = fixture(tmp.path().join("p"));
    ok(peer.ctl(&["state", "upgrade", "-y"]));
    let (log, state) = pinfold_state::store::open(&peer.folder.join("raft")).expect("stores");
    let entries = log.entries(log.first_index(), log.last_index() + 1, u64::MAX).expect("entries");
    let mut kinds = std::collections::BTreeSet::new();
    for entry in entries.iter().filter(|e| e.get_entry_type() == raft::eraftpb::EntryType::EntryNormal) {
        if entry.data.is_empty() {
            continue;
        }
        let command = Command::decode(&entry.data).expect("a command of 0.1.0");
        assert_eq!(command.needs(), 1, "{command:?}");
        assert_eq!(command.encode(), entry.data.to_vec(), "{command:?}");
        kinds.insert(format!("{command:?}").split('(').take(2).collect::<Vec<_>>().join(" "));
    }
    assert!(["Pin Put", "Pin Remove"].iter().all(|kind| kinds.contains(*kind)), "{kinds:?}");
    let rows = |table| state.scan(table, None, 1_000).expect("rows");
    for (_, row) in rows(Table::Pins) {
        assert_eq!(Pin::decode(&row).expect("a pin").encode(), row);
    }
    for (_, row) in rows(Table::Members) {
        let member = Member::decode(&row).expect("a member");
        assert!(member.version.is_empty());
        assert_eq!(member.encode(), row);
    }
    assert!(rows(Table::Meta).iter().all(|(key, _)| key != b"cluster_version"), "only the log may bring it");
}
