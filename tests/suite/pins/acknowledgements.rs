//! The copies that an upload waits for, and what it reports when it gets fewer.

use crate::support;

use serde_json::json;
use support::cluster::{cid_of, Cluster, Peer, SECRET};
use support::files::becomes;
use support::http::Answer;
use support::logins::Login;

/// `count` boards on separate machines. The last `full` of them have only 10 MB of storage.
fn boards(count: usize, full: usize) -> Cluster {
    Cluster::with(count, |n, config| {
        config["informer"]["tags"]["tags"]["machine"] = json!(format!("m{n}"));
        if n >= count - full {
            config["ipfs_connector"]["embedded"]["storage_max"] = json!("10MB");
        }
    })
}

fn content(seed: u32, bytes: u32) -> Vec<u8> {
    (0..bytes / 4).flat_map(|n| (n + (seed << 24)).to_le_bytes()).collect()
}

#[test]
fn an_upload_that_full_boards_cannot_take_says_so_or_fails() {
    let cluster = boards(3, 2);
    let peer = &cluster.peers[0];
    peer.wait_status(&peer.put("filler", content(9, 9_700_000)), "pinned", 3);
    let answer = peer.dav("PUT a", &[], content(1, 600_000));
    assert_eq!((answer.status, answer.header("X-Pinfold-Copies")), (201, Some("1/3".into())));
    let file = cluster.path("b");
    std::fs::write(&file, content(2, 600_000)).expect("a file");
    let added = peer.ctl(&["add", file.to_str().expect("UTF-8")]);
    let warning = String::from_utf8_lossy(&added.stderr);
    assert!(added.status.success() && warning.contains("only 1 of 3 boards could take \"b\""), "{warning}");

    peer.does(&["mkdir", "-p", "safe/below"]);
    peer.refuses(&["copies", "safe", "2", "--min", "3"], "between 1 and its number of copies");
    assert_eq!(
        peer.does(&["copies", "safe", "all", "--min", "2"]),
        "/safe: a copy on every board; uploads wait for 2 boards"
    );
    assert_eq!(peer.dav("PUT safe/below/c", &[], content(3, 600_000)).status, 507);
    peer.refuses(&["add", "--into", "safe", file.to_str().expect("UTF-8")], "wait for 2 boards");
    assert!(peer.names("safe") == ["below"] && peer.names("safe/below").is_empty());
    peer.does(&["copies", "safe", "--min", "inherit"]);
    assert_eq!(peer.dav("PUT safe/below/c", &[], content(3, 600_000)).status, 201);
}

#[test]
fn an_upload_waits_for_two_boards_and_the_third_catches_up() {
    let mut cluster = boards(3, 0);
    let leader = cluster.leader();
    let (second, third) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.peers[leader].does(&["copies", "/", "all", "--min", "2"]);
    cluster.peers[third].signal("STOP");
    let bytes = content(1, 12_000_000);
    let cid = cluster.peers[leader].put("film", &bytes);
    // Kill the board that took the upload right after its acknowledgement.
    cluster.peers[leader].kill();
    cluster.peers[third].signal("CONT");
    becomes(true, || cluster.peers[second].dav("GET film", &[], "").body == bytes);
    cluster.peers[second].wait_status(&cid, "pinned", 2);
}

/// Uploads in quick succession share their RPCs to the holders, if those support it.
fn upload_in_quick_succession(peer: &Peer, folder: &str) {
    peer.does(&["mkdir", folder]);
    for n in 0..8 {
        let path = format!("{folder}/{n}");
        let answer = peer.dav(&format!("PUT {path}"), &[], &path);
        assert_eq!((answer.status, answer.header("X-Pinfold-Copies")), (201, None), "{path}");
    }
}

#[test]
fn consecutive_uploads_are_each_stored_before_they_are_acknowledged() {
    let mut cluster = boards(2, 0);
    cluster.peers[0].does(&["copies", "/", "all", "--min", "2"]);
    upload_in_quick_succession(&cluster.peers[0], "notes");
    becomes(8, || cluster.peers[1].names("notes").len());
    cluster.peers[0].kill();
    for path in (0..8).map(|n| format!("notes/{n}")) {
        assert_eq!(cluster.peers[1].dav(&format!("GET {path}"), &[], "").text(), path);
    }
}

#[test]
#[ignore = "slow: needs an older release"]
fn consecutive_and_large_uploads_reach_and_come_from_the_last_release() {
    exchange_uploads_with(support::LAST_RELEASE);
}

#[test]
#[ignore = "slow: needs an older release"]
fn consecutive_and_large_uploads_reach_and_come_from_0_17_3() {
    exchange_uploads_with("0.17.3");
}

fn exchange_uploads_with(release: &str) {
    let Some(release) = support::older_build(release) else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let mut old = Peer::init_by(&release, folder.path().join("old"), "old", SECRET);
    let mut new = Peer::init(folder.path().join("new"), "new", SECRET);
    old.start(&["daemon"]);
    new.start(&["daemon", "--bootstrap", &old.address()]);
    for (seed, peer) in [(1, &old), (2, &new)] {
        becomes(Some(2), || peer.json("GET", "/monitor/metrics/ping").as_array().map(Vec::len));
        upload_in_quick_succession(peer, &format!("notes{seed}"));
        let answer = peer.dav(&format!("PUT film{seed}"), &[], content(seed, 12_000_000));
        assert_eq!((answer.status, answer.header("X-Pinfold-Copies")), (201, None));
    }
}

fn post(peer: &Peer, call: &str, body: &[u8]) -> Answer {
    Login::default().post_file(peer, &format!("/api/v0/{call}"), body)
}

#[test]
fn pinned_blocks_and_imported_archives_tell_of_a_missing_copy() {
    let mut cluster = boards(2, 0);
    let [first, second] = &mut cluster.peers[..] else { panic!("two peers") };
    first.runs("peers vote p1 off");
    first.wait_voters(1);
    let copies = |call, body: &[u8]| post(first, call, body).header("X-Pinfold-Copies");
    assert_eq!(copies("block/put?pin=true", b"one"), None);
    let archive = post(first, &format!("dag/export?arg={}", first.put("film", "frames")), b"").body;
    second.stop();
    let short = Some("1/2".to_owned());
    assert_eq!(
        [copies("block/put?pin=true", b"two"), copies("dag/import", &archive)],
        [short.clone(), short]
    );
}

#[test]
fn pinned_blocks_and_imported_archives_are_on_a_second_board_when_they_are_acknowledged() {
    let source = Cluster::of(1);
    let bytes = content(1, 600_000);
    let file = source.peers[0].put("film", &bytes);
    let call = |peer: &Peer, call: &str, body: &[u8]| post(peer, call, body).body;
    let archive = call(&source.peers[0], &format!("dag/export?arg={file}"), b"");
    // The nodes cannot fetch from each other, so the second has only what it was sent.
    let mut cluster = Cluster::with(2, |n, config| {
        let key = source.path(&format!("swarm{n}.key"));
        source.peers[0].does(&["swarm-key", key.to_str().unwrap()]);
        config["ipfs_connector"]["embedded"]["swarm_key_file"] = json!(key);
    });
    let [first, second] = &mut cluster.peers[..] else { panic!("two peers") };
    call(first, "block/put?pin=true", &1_u64.to_be_bytes());
    call(first, "dag/import", &archive);
    first.kill();
    assert!(second.stores(&cid_of(1)));
    assert!(call(second, &format!("cat?arg={file}&offline=true"), b"") == bytes);
}
