//! The disk work for a change is proportional to its size, and an idle content disk is not touched.
//! `benches/reference_board.py` measures the same at realistic sizes.

use crate::support::cluster::{cid_of, is_root, Cluster, Peer, SECRET};
use crate::support::files::becomes;
use crate::support::{self, damage};
use serde_json::json;

const PHOTO: usize = 1_000_000;
const PHOTOS: usize = 8;

/// A fake photo in which no two chunks are alike.
fn photo(number: usize) -> Vec<u8> {
    (0..PHOTO / 1_000).map(|row| format!("{number:4}{row:6}").repeat(100)).collect::<String>().into_bytes()
}

fn local_photos(cluster: &Cluster) -> String {
    let folder = cluster.local("photos", &[("2025/notes", "a"), ("2026/notes", "b")]);
    for number in 0..PHOTOS {
        std::fs::write(format!("{folder}/{}/{number}", 2025 + number % 2), photo(number)).expect("a photo");
    }
    folder
}

/// The bytes that a peer has read through system calls, including cache hits.
fn bytes_read(peer: &Peer) -> usize {
    let counts = std::fs::read_to_string(format!("/proc/{}/io", peer.pid())).expect("the counts");
    counts.lines().find_map(|line| line.strip_prefix("rchar: ")?.parse().ok()).expect("rchar")
}

fn can_count() -> bool {
    let can = is_root() && std::path::Path::new("/proc/self/io").exists();
    if !can {
        support::skip("counting a peer's reads needs root and /proc/PID/io");
    }
    can
}

/// Allows reads smaller than a photo, because peers read a little from `/proc` every second.
#[track_caller]
fn assert_reads_no_photo(peers: &[Peer], action: impl FnOnce()) {
    let before = Vec::from_iter(peers.iter().map(bytes_read));
    action();
    let read = Vec::from_iter(peers.iter().zip(before).map(|(peer, before)| bytes_read(peer) - before));
    assert!(read.iter().all(|bytes| *bytes < PHOTO), "{read:?}");
}

#[test]
fn uploading_deleting_and_merging_read_no_other_file() {
    if !can_count() {
        return;
    }
    let cluster = Cluster::of(2);
    let (peer, local) = (&cluster.peers[0], local_photos(&cluster));
    assert_reads_no_photo(&cluster.peers, || {
        drop(peer.wait_status(&peer.does(&["add", "-Q", &local]), "pinned", 2))
    });

    let delete_for_good = |change: &[&str]| {
        let old = peer.pinned_cids().remove(0);
        peer.does(change);
        peer.does(&["removed", "--empty"]);
        becomes(false, || peer.pinned_cids().contains(&old));
        peer.pinned_cids().iter().for_each(|cid| drop(peer.wait_status(cid, "pinned", 2)));
    };
    assert_reads_no_photo(&cluster.peers, || delete_for_good(&["rm", "photos/2025/0"]));
    std::fs::remove_file(format!("{local}/2025/0")).expect("a photo");
    std::fs::write(format!("{local}/2026/1"), photo(20)).expect("a photo");
    assert_reads_no_photo(&cluster.peers, || {
        delete_for_good(&["add", "--merge", "--replace", "photos", &local])
    });
    assert_reads_no_photo(&cluster.peers, || {
        drop(peer.wait_status(&peer.put("video", [30, 31].map(photo).concat()), "pinned", 2))
    });

    peer.does(&["ipfs", "gc"]);
    assert!(peer.dav("GET photos/2026/3", &[], "").body == photo(3));
}

#[test]
fn a_nearly_full_board_collects_alone_and_only_once_until_a_write_needs_room() {
    if !can_count() {
        return;
    }
    let cluster = Cluster::with(2, |n, config| {
        config["cluster"]["state_sync_interval"] = json!("50ms");
        config["ipfs_connector"]["embedded"]["storage_max"] = json!(["1GB", "10500000B"][n]);
    });
    let [leader, full] = &cluster.peers[..] else { unreachable!("two peers") };
    let collections = || full.log().matches("has run a garbage collection").count();
    leader.wait_status(&leader.put("video", Vec::from_iter((0..10).map(photo)).concat()), "pinned", 2);
    leader.put("removed", "too young to be given up");
    assert_reads_no_photo(&cluster.peers[..1], || {
        leader.does(&["rm", "removed"]);
        becomes(1, collections);
    });
    assert_reads_no_photo(&cluster.peers, || {
        let garbage = leader.add_bytes("garbage", b"garbage", &["--wait"]);
        leader.does(&["pin", "rm", &garbage]);
        cluster.peers[cluster.leader()].wait_rounds("tree-make-room", 25);
    });
    leader.put("too-large", photo(11));
    becomes(true, || collections() > 1);
}

#[test]
#[ignore = "slow: needs an older release"]
fn a_nearly_full_board_of_0_17_3_is_still_made_to_collect() {
    let Some(program) = support::older_build("0.17.3").filter(|_| can_count()) else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let mut old = Peer::init_by(&program, folder.path().join("old"), "old", SECRET);
    old.edit(|config| config["ipfs_connector"]["embedded"]["storage_max"] = json!("10500000B"));
    let mut new = Peer::init(folder.path().join("new"), "new", SECRET);
    new.edit(|config| config["cluster"]["state_sync_interval"] = json!("50ms"));
    old.start_as(&program, &["daemon"]);
    new.start(&["daemon", "--bootstrap", &old.address()]);
    new.wait_voters(2);
    becomes(json!(new.id()), || {
        old.stop();
        old.start_as(&program, &["daemon"]);
        new.consensus()["leader"].take()
    });
    new.wait_status(&new.put("video", Vec::from_iter((0..10).map(photo)).concat()), "pinned", 2);
    new.put("removed", "too young to be given up");
    let before = bytes_read(&old);
    assert_reads_no_photo(std::slice::from_ref(&new), || {
        new.does(&["rm", "removed"]);
        becomes(true, || bytes_read(&old) - before > 10 * PHOTO);
    });
}

#[test]
fn polling_and_retrying_write_nothing_to_the_content_disk() {
    let mut cluster = Cluster::with(1, |_, config| {
        config["cluster"]["pin_recover_interval"] = json!("100ms");
        config["ipfs_connector"]["embedded"]["pin_timeout"] = json!("100ms");
    });
    let peer = &mut cluster.peers[0];
    let cid = peer.put("file", "content");
    peer.wait_status(&cid, "pinned", 1);
    // After this, the store has nothing left to write.
    peer.restart_past_first_comparison();
    let modified = || {
        Vec::from_iter(damage::files_below(&peer.folder.join("ipfs")).into_iter().map(|path| {
            // Flush first: a mapped file's modification time changes only on the first write to a clean page.
            std::fs::File::open(&path).and_then(|file| file.sync_all()).expect("flushed");
            (path.metadata().and_then(|meta| meta.modified()).expect("a time"), path)
        }))
    };
    let before = modified();
    for path in ["/overview", "/files/", &format!("/pins/{cid}")] {
        peer.json("GET", path);
    }
    peer.json("POST", &format!("/pins/{}", cid_of(1)));
    peer.wait_rounds("ipfs-comparison", 5);
    assert_eq!(modified(), before);
}
