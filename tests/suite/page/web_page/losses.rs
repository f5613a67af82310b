//! Content without a copy: telling lost from never fetched, and pointing the user to the remedy.

use crate::support::browser::Browser;
use crate::support::cluster::{cid_of, Cluster, Peer};
use crate::support::damage::overwrite;
use crate::support::files::becomes;
use crate::support::gestures::{tile, LAPTOP, PHONE};
use crate::support::logins::PASSWORD;
use pinfold_base::clock::Timestamp;
use pinfold_ipfs::car;
use pinfold_ipfs::unixfs::hash;
use pinfold_ipfs::unixfs::node::{PbLink, PbNode};
use serde_json::{json, Value};
use std::path::Path;

fn impatient(boards: usize) -> Cluster {
    Cluster::with(boards, |_, config| config["ipfs_connector"]["embedded"]["pin_timeout"] = "500ms".into())
}

/// The number of lost pins, and the reason why the first never-fetched pin is missing.
fn verdict(peer: &Peer) -> Value {
    let content = peer.json("GET", "/health/content");
    json!([content["lost"]["count"], content["never_fetched"][0]["reason"]])
}

/// Creates a plain pin whose only copy is on this board.
fn keep_on(cluster: &Cluster, board: usize) -> String {
    let peer = &cluster.peers[board];
    let cid =
        peer.does(&["add", "-Q", "--no-pin", "--local", &cluster.local("one", &[("one", "the only copy")])]);
    peer.json(
        "POST",
        &format!("/pins/{cid}?replication-min=1&replication-max=1&user-allocations={}", peer.id()),
    );
    peer.wait_status(&cid, "pinned", 1);
    cid
}

/// Checks that a lost pin still counts as lost after it is pinned again, which gives it a new date.
fn stays_lost(peer: &Peer, cid: &str) {
    peer.wait_status(cid, "pin_error", 1);
    becomes(json!([1, null]), || verdict(peer));
    peer.json("POST", &format!("/pins/{cid}?replication-min=1&replication-max=1"));
    becomes(json!([1, null]), || verdict(peer));
    assert!(!peer.wait_status(cid, "pin_error", 1).to_string().contains("never"));
}

#[test]
fn a_cid_that_nobody_has_was_never_fetched() {
    let (mut cluster, cid) = (impatient(2), cid_of(1));
    let peer = &cluster.peers[0];
    peer.json("POST", &format!("/pins/{cid}"));
    becomes(json!([0, "private"]), || verdict(peer));
    let reason = "never fetched: no board has the content, and none is on the public network";
    for command in [&["status", &cid][..], &["status"], &["overview"]] {
        let text = peer.does(command);
        assert!(text.contains(reason) && !text.contains("never here"), "{text}");
    }
    peer.refuses(&["doctor"], reason);
    assert_eq!(peer.does(&["ls", "--lost"]), "");

    // A silent board may have fetched it at the last moment.
    cluster.peers[1].stop();
    becomes(json!([1, null]), || verdict(&cluster.peers[0]));
    cluster.peers[0].stop();
    let log = cluster.peers[0].log();
    testkit::assert_in_time!(!log.contains("a clean stop"), "the leader must close its stores: {log}");
    cluster.peers.iter_mut().for_each(|peer| peer.spawn(&["daemon"]));
    cluster.peers.iter_mut().for_each(Peer::wait_ready);
    becomes(json!([0, "private"]), || verdict(&cluster.peers[0]));
}

#[test]
fn an_archive_that_lacks_a_block_is_incomplete() {
    use crate::support::http::{multipart, send};
    let cluster = impatient(1);
    let link =
        PbLink { cid: hash::cid_of(1, hash::RAW, b"the rest"), name: "rest".to_owned().into(), size: 8 };
    let block = PbNode { links: vec![link], data: None }.encode();
    let root = hash::cid_of(1, hash::DAG_PB, &block);
    let archive = [car::header(&[root]), car::section_head(&root, block.len()), block].concat();
    let (kind, body) =
        multipart(&[(vec![("Content-Disposition".into(), "form-data; name=\"file\"".into())], archive)]);
    send(cluster.peers[0].rest(), "POST", "/add?format=car", &[("Content-Type".into(), kind)], Some(&body))
        .expect("an answer");
    becomes(json!([0, "incomplete"]), || verdict(&cluster.peers[0]));
}

#[test]
fn a_damaged_pin_stays_lost() {
    let cluster = impatient(1);
    let (peer, cid) = (&cluster.peers[0], keep_on(&cluster, 0));
    overwrite(&Path::new(peer.path()).join("ipfs"), b"the only copy");
    peer.json("POST", "/scrub");
    stays_lost(peer, &cid);
}

#[test]
#[ignore = "slow: removes a dead board"]
fn a_pin_that_went_with_its_board_stays_lost() {
    let mut cluster = impatient(3);
    let (cid, gone) = (keep_on(&cluster, 2), cluster.peers[2].id());
    cluster.peers[2].kill();
    cluster.peers[0].ctl(&["peers", "rm", &gone]);
    cluster.peers[0].wait_members(2);
    let peer = &cluster.peers[0];
    stays_lost(peer, &cid);
    // To the board that has not tried yet, the pin now looks new.
    let second = Timestamp::now().secs;
    becomes(true, || Timestamp::now().secs > second);
    peer.json("POST", &format!("/pins/{cid}?replication-min=-1&replication-max=-1"));
    let status = peer.wait_status(&cid, "pin_error", 2).to_string();
    assert!(!status.contains("never"), "{status}");
}

#[test]
#[ignore = "slow: drives a browser"]
fn a_lost_file_is_marked_and_its_warning_can_be_ended() {
    let Some(browser) = Browser::open() else { return };
    let cluster = impatient(1);
    let peer = &cluster.peers[0];
    let album = peer.does(&[
        "add",
        "-Q",
        &cluster.local("album", &[("good", "a whole file"), ("bad", "the only copy")]),
    ]);
    peer.wait_status(&album, "pinned", 1);
    overwrite(&Path::new(peer.path()).join("ipfs"), b"the only copy");
    peer.json("POST", "/scrub");
    peer.json("POST", &format!("/pins/{}", cid_of(1)));
    becomes(json!([1, "private"]), || verdict(peer));

    browser.visit(&peer.url());
    browser.click("Files missing");
    browser.click("Show the files");
    browser.click("Open its folder: album/bad");
    browser.wait(&format!("document.querySelector('{} + .lost-mark')", tile("bad")));
    assert_eq!(browser.run("return document.querySelectorAll('.lost-mark').length"), 1);
    browser.inspect("lost-mark");
    browser.click("No copy");
    peer.does(&["rm", "album/bad"]);
    browser.wait("document.getElementById('lost').innerText.includes('in Removed')");
    for width in [PHONE, LAPTOP] {
        browser.screen(width);
        browser.inspect(&format!("losses-{width}"));
    }
    browser.click("Delete for good: album/bad");
    browser.click("Delete");
    browser.wait("!document.getElementById('attention').innerText.includes('Some content cannot be read')");
    browser.wait("document.getElementById('lost').hidden && document.body.innerText.includes('1 pin was never fetched')");
}

#[test]
#[ignore = "slow: drives a browser"]
fn a_member_sees_only_the_lost_files_that_they_may_read() {
    let Some(browser) = Browser::open() else { return };
    let mut cluster = impatient(1);
    let peer = &mut cluster.peers[0];
    peer.add_user("ann", &[]);
    let kim = peer.add_user("kim", &["--role", "member"]);
    for path in ["common", "ann/diary", "deleted"] {
        peer.put(path, "the only copy");
    }
    peer.does(&["rm", "deleted"]);
    peer.wait_status(&peer.pinned_cids()[0], "pinned", 1);
    overwrite(&Path::new(peer.path()).join("ipfs"), b"the only copy");
    peer.json("POST", "/scrub");
    becomes(true, || verdict(peer)[0] != 0);
    peer.stop();
    peer.edit(|config| config["api"]["restapi"]["require_login"] = true.into());
    peer.start(&["daemon"]);
    let lost = || kim.ask(peer, "GET /health/files/", "").1;
    becomes(true, || lost().contains("common"));
    assert!(!lost().contains("diary") && !lost().contains("deleted"), "{}", lost());

    browser.visit(&peer.url());
    browser.sign_in("kim", PASSWORD);
    browser.wait(&format!("document.querySelector('{} + .lost-mark')", tile("common")));
    browser.inspect("lost-mark-member");
}
