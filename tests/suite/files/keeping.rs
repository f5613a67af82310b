//! How the content of files is kept and released: copies, age, space, and days without a majority.

use crate::support;

use serde_json::json;
use support::clock::Clock;
use support::cluster::{Cluster, Peer};
use support::files::becomes;

fn holders(peer: &Peer, cid: &str) -> usize {
    let status = peer.json("GET", &format!("/pins/{cid}"));
    status["peer_map"]
        .as_object()
        .expect("boards")
        .values()
        .filter(|board| board["status"] == "pinned")
        .count()
}

#[test]
fn copies_are_inherited_and_identical_bytes_get_the_highest() {
    let cluster = Cluster::of(3);
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "-p", "one/deep", "two"]);
    let earlier = peer.put("one/deep/earlier", "earlier");
    peer.does(&["copies", "one", "1"]);
    peer.does(&["copies", "two", "2"]);
    peer.refuses(&["copies", "two", "4"], "add a board");
    peer.refuses(&["copies", "two", "0"], "at least 1");
    let later = peer.put("one/deep/later", "later");
    becomes([1, 1], || [holders(peer, &earlier), holders(peer, &later)]);
    peer.put("two/twin", "later");
    peer.does(&["mv", "one/deep/earlier", "/"]);
    becomes([3, 2], || [holders(peer, &earlier), holders(peer, &later)]);
    cluster.peers.iter().for_each(|peer| assert_eq!(peer.read("one/deep/later"), "later"));
}

#[test]
fn a_file_that_is_deleted_from_an_added_folder_frees_its_space() {
    let cluster = Cluster::of(2);
    let peer = &cluster.peers[0];
    let whole = peer.does(&["add", "-Q", &cluster.local("a", &[("large", "large"), ("sub/small", "small")])]);
    let [large, small] = ["a/large", "a/sub/small"].map(|path| peer.does(&["ls", "--cid", path]));
    peer.does(&["rm", "a/large"]);
    // Until then it keeps its pin, even when the leader goes through all of them.
    peer.does(&["copies", "a", "2"]);
    becomes(2, || peer.json("GET", &format!("/allocations/{whole}"))["replication_factor_min"].take());
    peer.does(&["removed", "--empty"]);
    becomes([small], || peer.pinned_cids());
    let hash = *large.parse::<cid::Cid>().expect("a CID").hash();
    let freed = peer.does(&["ipfs", "gc"]);
    assert!(
        freed.split_whitespace().any(|word| word.parse::<cid::Cid>().is_ok_and(|cid| *cid.hash() == hash)),
        "{freed}"
    );
    assert_eq!(cluster.peers[1].read("a/sub/small"), "small");
}

#[test]
fn removed_files_stay_for_thirty_days_whatever_the_clock_said() {
    let mut cluster = Cluster::with(1, |_, config| config["cluster"]["state_sync_interval"] = json!("200ms"));
    let Some(clock) = Clock::new(&cluster.path("")) else { return };
    let peer = &mut cluster.peers[0];
    peer.stop();
    clock.start(peer);
    let removed = || peer.json("GET", "/removed")["results"].as_array().expect("a list").clone();
    let remove = |day: i64, name: &str| {
        clock.set(day * 24 * 3_600);
        peer.put(name, name);
        peer.does(&["rm", name]);
    };
    remove(0, "old");
    remove(-5_000, "unset");
    remove(2, "new");
    becomes("old", || removed().last().map(|oldest| oldest["path"].clone()).unwrap_or_default());
    clock.set(31 * 24 * 3_600);
    becomes(2, || peer.pinned_cids().len());
    assert!(removed().iter().all(|one| one["path"] != "old"));
}

#[test]
fn without_versions_a_removed_file_still_stays() {
    let cluster = Cluster::with(1, |_, config| {
        config["cluster"]["state_sync_interval"] = json!("200ms");
        config["cluster"]["versions_kept"] = json!(0);
    });
    let peer = &cluster.peers[0];
    peer.put("a", "first");
    let last = peer.put("a", "last");
    peer.does(&["rm", "a"]);
    becomes([last], || peer.pinned_cids());
}

#[test]
fn the_oldest_removed_file_makes_room_with_an_alert() {
    let cluster = Cluster::with(1, |_, config| {
        config["cluster"]["state_sync_interval"] = json!("200ms");
        config["ipfs_connector"]["embedded"]["storage_max"] = json!("10MB");
    });
    let peer = &cluster.peers[0];
    let content =
        |seed: u32| (0..800_000_u32).flat_map(|n| (n + (seed << 24)).to_le_bytes()).collect::<Vec<u8>>();
    for (seed, name) in [(1, "oldest"), (2, "newer")] {
        peer.put(name, content(seed));
        peer.does(&["rm", name]);
    }
    peer.put("kept", content(3));
    becomes(true, || peer.does(&["overview"]).contains("deleted early"));
    let removed = peer.does(&["removed"]);
    assert!(removed.contains("newer") && !removed.contains("oldest"), "{removed}");
    assert_eq!(peer.dav("PUT kept", &[], [4, 5, 6, 7].map(content).concat()).status, 507);
    assert!(peer.dav("GET kept", &[], "").body == content(3), "a full store leaves the old version");
}

#[test]
fn without_a_majority_files_can_be_read_and_writes_say_why_not() {
    let mut cluster = Cluster::of(2);
    cluster.peers[0].put("a", "there");
    cluster.peers[1].kill();
    let peer = &cluster.peers[0];
    let refused = peer.dav("PUT a", &[], "new");
    assert!(refused.status == 503 && refused.text().contains("missing: p1"), "{}", refused.text());
    assert_eq!(peer.does(&["cat", "a"]), "there");
    assert_eq!(peer.dav("PROPFIND a", &[("Depth", "0")], "").status, 207);
}
