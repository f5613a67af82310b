//! What happens to the pin of an added folder when some of its files get other readers.

use super::linking::hide_file;
use crate::support::cluster::{Cluster, Peer, PATIENCE};
use crate::support::files::becomes;
use crate::support::logins::opened;
use crate::support::wait_for;
use pinfold_base::types::PUBLIC_KEY;
use serde_json::json;

const FILES: [(&str, &str); 4] = [("a", "one"), ("b", "two"), ("sub/c", "three"), ("sub/d", "four")];

fn cid_at(peer: &Peer, path: &str) -> String {
    peer.does(&["ls", "--cid", path])
}

#[test]
fn a_file_that_gets_its_own_pin_keeps_the_private_mark() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    hide_file(peer);
    let folder = peer.does(&["add", "-Q", &cluster.local("tax", &FILES)]);
    // One move makes all three private: between two, the first file would be the smaller side.
    peer.runs("private tax; mv tax/b tax/sub; mv tax/sub own");
    let own = cid_at(peer, "tax/a");
    becomes(true, || peer.pinned_cids().contains(&own));
    let mark = |cid: &str| peer.json("GET", &format!("/allocations/{cid}"))["metadata"].take();
    assert!(!peer.pinned_cids().contains(&cid_at(peer, "own/sub/b")), "the smaller side leaves {folder}");
    assert_eq!(mark(&own), json!({ PUBLIC_KEY: "false" }));
}

#[test]
fn a_private_copy_does_not_cost_a_file_its_mark() {
    for change in ["mv tax/b tax/sub own", "copies tax/sub 1; rm tax/b; removed --empty"] {
        let cluster = opened();
        let peer = &cluster.peers[0];
        hide_file(peer);
        peer.does(&["add", "-Q", &cluster.local("tax", &FILES)]);
        let copy = peer.put("own/copy", "one");
        peer.runs(&format!("private tax; {change}"));
        let mark = || peer.json("GET", &format!("/allocations/{copy}"))["metadata"].take();
        becomes(json!({ PUBLIC_KEY: "false" }), mark);
    }
}

#[test]
fn neither_a_plain_pin_nor_a_link_costs_a_file_its_mark() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    peer.put("copy", "three");
    peer.runs("share copy; rm copy; removed --empty");
    let folder = peer.does(&["add", "-Q", &cluster.local("tax", &FILES)]);
    let [direct, expiring, linked, common] =
        ["a", "b", "sub/c", "sub/d"].map(|name| cid_at(peer, &format!("tax/{name}")));
    assert_eq!(peer.put("common", "four"), common);
    peer.runs(&format!("private tax; pin add --mode=direct {direct}; pin add --expire-in=1h {expiring}"));
    peer.runs("copies tax/sub 1");
    becomes(false, || peer.pinned_cids().contains(&folder));
    let is_private =
        |cid: String| peer.json("GET", &format!("/allocations/{cid}"))["metadata"][PUBLIC_KEY] == "false";
    assert_eq!([direct, expiring, linked, common].map(is_private), [true, true, true, false]);
}

#[test]
fn a_private_copy_of_a_removed_file_does_not_close_its_folder() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    hide_file(peer);
    let folder = peer.does(&["add", "-Q", &cluster.local("papers", &FILES)]);
    peer.put("own/copy", "one");
    peer.runs("rm papers/a");
    let admin = peer.add_user("boss", &[]);
    assert_eq!(admin.status(peer.rest(), &format!("GET /ipfs/{folder}?format=tar")), 200);
}

#[test]
fn a_folder_that_two_private_ones_share_is_split() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    for name in ["ann", "bob"] {
        peer.add_user(name, &[]);
    }
    becomes(["ann", "bob"], || peer.names(""));
    let folder = peer.does(&["add", "-Q", &cluster.local("papers", &FILES)]);
    peer.runs("mv papers ann; mv ann/papers/a bob");
    becomes(false, || peer.pinned_cids().contains(&folder));
    assert_eq!([peer.read("bob/a"), peer.read("ann/papers/sub/d")], ["one", "four"]);
}

#[test]
#[ignore = "slow: long waits"]
fn a_pin_is_pruned_when_its_holder_is_back() {
    let mut cluster = Cluster::with(2, |_, config| config["cluster"]["state_sync_interval"] = json!("200ms"));
    let local = cluster.local("papers", &FILES);
    let [leader, holder] = &mut cluster.peers[..] else { panic!("two peers") };
    leader.runs("peers vote p1 off");
    leader.wait_voters(1);
    hide_file(leader);
    let folder =
        holder.does(&["add", "-Q", "--wait", "--rmin=1", "--rmax=1", "--allocations", &holder.id(), &local]);
    holder.stop();
    leader.runs("mv papers/a own");
    becomes(true, || leader.log().contains("cannot free deleted files"));
    holder.start(&["daemon"]);
    // The leader's job rests four times as long as its failed read took.
    wait_for("the pruning", 2 * PATIENCE, || {
        (!leader.pinned_cids().contains(&folder)).then_some(()).ok_or(leader.log())
    });
    assert_eq!([leader.read("own/a"), leader.read("papers/b")], ["one", "two"]);
}
