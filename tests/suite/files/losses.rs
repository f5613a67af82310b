//! Sequences of ordinary commands that must not lose a file, and the check that repairs what earlier releases
//! left behind.

use crate::support;

use serde_json::{json, Value};
use support::cluster::{Cluster, Peer, SECRET};
use support::executable::executable;
use support::files::becomes;
use support::http::send;
use support::logins::{open_to_users, Login};
use support::older_build;

/// Makes the read of a lost block fail quickly.
fn impatient(config: &mut Value) {
    config["ipfs_connector"]["embedded"]["pin_timeout"] = json!("3s");
}

fn request(peer: &Peer, cid: &str) {
    let body = json!({ "cid": cid }).to_string();
    assert_eq!(
        send(peer.pinning(), "POST", "/pins", &[], Some(body.as_bytes())).expect("an answer").status,
        202
    );
}

fn output_text(peer: &Peer, args: &[&str]) -> String {
    let output = peer.ctl(args);
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Permanently deletes `photos/a`, `photos/sub` and `single`, and restores them while other claims hold their
/// content. Returns the CIDs of `photos` and `single`.
fn restore_beside_other_claims(cluster: &Cluster) -> [String; 2] {
    let peer = &cluster.peers[0];
    let local = cluster.local("photos", &[("a", "first"), ("b", "second"), ("sub/c", "third")]);
    let (folder, single) = (peer.does(&["add", "-Q", &local]), peer.put("single", "alone"));
    let backup = cluster.path("backup").display().to_string();
    peer.does(&["backup", "--content", &backup]);
    peer.does(&["rm", "photos/a", "photos/sub", "single"]);
    peer.does(&["removed", "--empty"]);
    becomes(false, || peer.pinned_cids().contains(&folder));
    peer.json("POST", &format!("/pins/{single}?replication=1"));
    request(peer, &single);
    peer.does(&["restore", &backup]);
    [folder, single]
}

#[test]
fn a_restored_file_stays_when_other_claims_on_its_content_end() {
    let cluster = Cluster::with(1, |_, config| impatient(config));
    let peer = &cluster.peers[0];
    for cid in restore_beside_other_claims(&cluster) {
        peer.does(&["pin", "rm", &cid]);
    }
    peer.does(&["ipfs", "gc"]);
    assert_eq!(
        peer.does(&["cat", "photos/a", "photos/b", "photos/sub/c", "single"]),
        "firstsecondthirdalone"
    );
}

#[test]
#[ignore = "slow: needs an older release"]
fn an_upgrade_mends_entries_without_a_claim_and_reports_what_is_gone() {
    let Some(old) = older_build("0.13.0") else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let mut peer = Peer::init_by(&old, folder.path().join("p0"), "p0", SECRET);
    peer.edit(impatient);
    peer.start(&["daemon"]);
    peer.wait_candidates(1);
    let mut cluster = Cluster { peers: vec![peer], folder };
    let [photos, single] = restore_beside_other_claims(&cluster);
    let peer = &mut cluster.peers[0];
    peer.does(&["pin", "rm", &single]);
    peer.does(&["ipfs", "gc"]);
    peer.does(&["pin", "rm", &photos]);
    let unpinned = peer.add_bytes("unpinned", "unpinned", &[]);
    peer.does(&["pin", "rm", &unpinned]);
    peer.stop();

    *peer = Peer::fresh_by(&executable(), peer.folder.clone());
    peer.start(&["daemon"]);
    let third = peer.does(&["ls", "--cid", "photos/sub/c"]);
    becomes(true, || peer.pinned_cids().contains(&third));
    assert!(!peer.pinned_cids().contains(&unpinned), "what was unpinned stays so");
    peer.does(&["ipfs", "gc"]);
    assert_eq!(peer.does(&["cat", "photos/a", "photos/b", "photos/sub/c"]), "firstsecondthird");
    becomes("0/1  /single", || peer.does(&["ls", "--lost"]));
    assert_eq!(peer.json("GET", "/overview")["content"]["lost"]["count"], 1);
    peer.stop();
    peer.does(&["state", "check"]);
}

#[test]
fn a_scrub_has_the_claims_checked_and_leaves_sound_ones_alone() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let folder = peer.does(&["add", "-Q", &cluster.local("photos", &[("a", "first"), ("sub/b", "second")])]);
    peer.does(&["mv", "photos/sub/b", "/"]);
    peer.does(&["share", "b"]);
    let before = peer.consensus()["applied"].as_u64();
    peer.does(&["scrub", "--wait"]);
    becomes(true, || peer.consensus()["applied"].as_u64() >= before.map(|index| index + 2));
    assert!(peer.pinned_cids() == [folder] && !peer.log().contains("no pin covers"), "{}", peer.log());
}

#[test]
fn a_new_claim_begins_on_the_board_that_has_the_content() {
    let cluster = Cluster::with(2, |_, config| impatient(config));
    let [asked, holder] = &cluster.peers[..] else { unreachable!("two peers") };
    asked.does(&["mkdir", "one"]);
    asked.does(&["copies", "one", "1"]);
    let names = ["file", "a", "b", "c", "d"];
    let local = cluster.local("source", &names.map(|name| (name, name)));
    let folder =
        holder.does(&["add", "-Q", "--rmin", "1", "--rmax", "1", "--allocations", &holder.id(), &local]);
    let call = format!("/api/v0/files/cp?arg=/ipfs/{folder}/file&arg=/one/keep");
    assert_eq!(send(asked.proxy(), "POST", &call, &[], Some(b"")).expect("an answer").status, 200);
    let holders = |cid: &str| asked.json("GET", &format!("/allocations/{cid}"))["allocations"].take();
    assert_eq!(holders(&asked.does(&["ls", "--cid", "one/keep"])), json!([holder.id()]));
    for name in &names[1..] {
        let pin = asked.json("POST", &format!("/pins/ipfs/{folder}/{name}?replication=1"));
        assert_eq!(pin["allocations"], json!([holder.id()]), "{name}");
    }
    asked.does(&["pin", "rm", &folder]);
    asked.does(&["ipfs", "gc"]);
    assert_eq!(asked.read("one/keep"), "file");
}

#[test]
fn saving_into_an_added_folder_makes_it_ordinary_even_if_nothing_changes() {
    let cluster = Cluster::with(1, |_, config| impatient(config));
    let peer = &cluster.peers[0];
    let touch =
        "<propertyupdate xmlns='DAV:'><set><prop><seen xmlns='x:'>1</seen></prop></set></propertyupdate>";
    for way in ["put", "proppatch", "add", "merge"] {
        let local = cluster.local(way, &[("sub/a", way), ("b", "other")]);
        let cid = peer.does(&["add", "-Q", &local]);
        match way {
            "put" => drop(peer.put("put/sub/a", way)),
            "proppatch" => assert_eq!(peer.dav("PROPPATCH proppatch/sub/a", &[], touch).status, 207),
            "add" => drop(peer.does(&["add", &format!("{local}/sub/a"), "--into", "add/sub"])),
            _ => drop(peer.does(&["add", "--merge", &cluster.local("part/merge", &[("sub/a", way)])])),
        }
        peer.does(&["pin", "rm", &cid]);
        peer.does(&["ipfs", "gc"]);
        assert_eq!(peer.read(&format!("{way}/sub/a")), way);
    }
    let local = cluster.local("same", &[("a", "same")]);
    let cid = peer.does(&["add", "-Q", &local]);
    peer.does(&["add", "--merge", &local]);
    peer.does(&["pin", "rm", &cid]);
    assert!(!peer.pinned_cids().contains(&cid), "adding the same folder again changes nothing");
}

#[test]
#[ignore = "slow: CPU time"]
fn what_was_added_to_a_shared_folder_is_unpinned_by_those_who_may_write_there() {
    let cluster = Cluster::with(1, |_, config| open_to_users(config));
    let peer = &cluster.peers[0];
    let [ann, bob]: [Login; 2] = ["ann", "bob"].map(|name| peer.add_user(name, &[]));
    peer.does(&["mkdir", "team"]);
    peer.does(&["access", "team", "--write", "ann", "--others", "read"]);
    let cid = peer.add_bytes("f", "for the team", &["--into", "team"]);
    let unpin = |user: &Login| {
        send(peer.rest(), "DELETE", &format!("/pins/{cid}"), &user.0, None).expect("an answer")
    };
    assert_eq!(unpin(&bob).status, 403);
    assert_eq!(unpin(&ann).status, 200);
    assert!(peer.does(&["ls", "team"]).is_empty() && !peer.does(&["pin", "ls"]).contains(&cid));

    let marked = peer.add_bytes("g", "was public", &["--public"]);
    peer.does(&["mv", "g", "team"]);
    assert!(
        !peer.does(&["--enc", "json", "pin", "ls", &marked]).contains("public"),
        "the restriction ends the mark"
    );
    peer.does(&["pin", "rm", &marked]);
}

#[test]
fn an_unpin_names_the_link_that_still_keeps_the_content() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let cid = peer.add_bytes("f", "shared", &[]);
    let link = peer.json("POST", "/links?file=f")["id"].as_str().expect("an id").to_owned();
    let told = output_text(peer, &["pin", "rm", &cid]);
    assert!(told.contains(&format!("share rm {link}")) && !told.contains("files need it"), "{told}");
    peer.refuses(&["pin", "rm", &cid], &format!("share rm {link}"));
    peer.does(&["share", "rm", &link]);
    becomes(false, || peer.pinned_cids().contains(&cid));
}
