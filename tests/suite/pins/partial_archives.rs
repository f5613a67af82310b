//! A DAG that is uploaded as several CAR archives.

use crate::support;

use cid::Cid;
use pinfold_ipfs::unixfs::node::{DataType, PbLink, PbNode, UnixFs};
use pinfold_ipfs::{car, unixfs::hash, Block};
use serde_json::Value;
use support::cluster::{ok, Cluster, Peer};
use support::files::becomes;
use support::http::{multipart, send, Answer};
use support::logins::{open_to_users, Login};
use support::proxied::Proxied;

fn leaf(text: &'static str) -> Block {
    Block::new(hash::cid_of(1, hash::RAW, text.as_bytes()), text.into())
}

/// A directory block whose entries are named 0, 1 and so on.
fn folder(entries: &[Cid]) -> Block {
    let links =
        entries.iter().zip(0..).map(|(cid, n)| PbLink { cid: *cid, name: format!("{n}").into(), size: 1 });
    let data = Some(UnixFs::new(DataType::Directory).encode().into());
    let data = PbNode { links: links.collect(), data }.encode();
    Block::new(hash::cid_of(1, hash::DAG_PB, &data), data.into())
}

/// A folder and its two files.
fn dag() -> [Block; 3] {
    let (a, b) = (leaf("first"), leaf("second"));
    [folder(&[a.cid, b.cid]), a, b]
}

fn archive(root: Cid, blocks: &[&Block]) -> Vec<u8> {
    let mut archive = car::header(&[root]);
    for block in blocks {
        archive.extend(car::section_head(&block.cid, block.data.len()));
        archive.extend(&block.data);
    }
    archive
}

fn post(login: &Login, peer: &Peer, query: &str, archive: Vec<u8>) -> Answer {
    let (kind, body) =
        multipart(&[(vec![("Content-Disposition".into(), "form-data; name=\"file\"".into())], archive)]);
    let headers = login.clone().with("Content-Type", &kind).0;
    send(peer.rest(), "POST", &format!("/add?format=car&{query}"), &headers, Some(&body)).expect("an answer")
}

/// Uploads a partial archive, and returns the block that the response reports as missing.
fn add(peer: &Peer, query: &str, root: &Block, blocks: &[&Block]) -> Option<Cid> {
    let answer = post(&Login::default(), peer, query, archive(root.cid, blocks));
    assert!(answer.status == 200 && answer.text().contains(&root.cid.to_string()), "{}", answer.text());
    answer.header("X-Pinfold-Incomplete").map(|cid| cid.parse().expect("a CID"))
}

fn review_often(config: &mut Value) {
    config["cluster"]["state_sync_interval"] = "200ms".into();
}

#[test]
fn a_part_outlasts_a_restart_and_a_collection() {
    let mut cluster =
        Cluster::with(1, |_, config| config["ipfs_connector"]["embedded"]["pin_timeout"] = "500ms".into());
    let (peer, [root, a, b]) = (&mut cluster.peers[0], dag());
    let cid = root.cid.to_string();
    assert_eq!(add(peer, "", &root, &[&root, &a]), Some(b.cid));
    assert_eq!(peer.pinned_cids(), [cid.as_str()]);
    peer.kill();
    peer.start(&["daemon"]);
    let status = peer.wait_status(&cid, "pin_error", 1).to_string();
    assert!(status.contains("incomplete") && status.contains(&b.cid.to_string()), "{status}");
    ok(peer.ctl(&["ipfs", "gc"]));
    assert_eq!(add(peer, "stream-channels=false", &root, &[&root, &b]), None);
    peer.wait_status(&cid, "pinned", 1);
    assert_eq!(ok(peer.ctl(&["cat", &format!("{cid}/0")])), "first");
}

#[test]
fn blocks_that_come_before_their_parents_are_kept_as_long_as_the_root_needs_them() {
    let mut cluster = Cluster::with(1, |_, config| review_often(config));
    let (peer, [inner, a, b]) = (&mut cluster.peers[0], dag());
    let root = folder(&[inner.cid]);
    let cid = root.cid.to_string();
    assert_eq!(add(peer, "", &root, &[&a]), Some(root.cid));
    assert_eq!(add(peer, "", &root, &[&inner]), Some(root.cid));
    peer.kill();
    peer.start(&["daemon"]);
    peer.wait_rounds("pin-expiry", 2);
    ok(peer.ctl(&["ipfs", "gc"]));
    assert_eq!(add(peer, "", &root, &[&root]), Some(b.cid), "the gap is in an earlier part");
    assert_eq!(add(peer, "", &root, &[&b]), None);
    peer.wait_status(&cid, "pinned", 1);

    let stray = leaf("abandoned");
    let abandoned = folder(&[stray.cid]);
    add(peer, "", &abandoned, &[&stray]);
    peer.json("DELETE", &format!("/pins/{}", abandoned.cid));
    becomes([cid.as_str()], || peer.pinned_cids());
    ok(peer.ctl(&["ipfs", "gc"]));
    assert_eq!(ok(peer.ctl(&["cat", &format!("{cid}/0/0")])), "first");
}

#[test]
fn parts_may_go_to_different_peers() {
    let cluster = Cluster::of(3);
    cluster.peers.iter().for_each(|peer| peer.wait_candidates(3));
    let (peers, one) = (&cluster.peers, "replication-min=1&replication-max=1");
    let texts = [("a", "b", ""), ("c", "d", ""), ("e", "f", "&local=true")];
    for (n, (a, b, option)) in texts.into_iter().enumerate() {
        let (a, b, holder, other) = (leaf(a), leaf(b), &peers[n], &peers[(n + 1) % 3]);
        let root = folder(&[a.cid, b.cid]);
        assert_eq!(add(holder, &format!("{one}&local=true"), &root, &[&root, &a]), Some(b.cid));
        ok(holder.ctl(&["ipfs", "gc"]));
        assert_eq!(add(other, &format!("{one}{option}"), &root, &[&root, &b]), None);
        if option.is_empty() {
            let pin = other.json("GET", &format!("/allocations/{}", root.cid));
            assert_eq!(pin["allocations"], serde_json::json!([holder.id()]));
        }
        becomes(true, || {
            other.json("GET", &format!("/pins/{}", root.cid)).to_string().contains("\"pinned\"")
        });
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_part_outlasts_kubo_s_own_collection() {
    let Some(mut fold) = Proxied::with(1, |_, config| review_often(config)) else { return };
    let (peer, [root, a, b]) = (&mut fold.cluster.peers[0], dag());
    let cid = root.cid.to_string();
    assert_eq!(add(peer, "", &root, &[&root, &a]), Some(b.cid));
    let part = peer.pinned_cids().into_iter().find(|pinned| *pinned != cid).expect("a pin of the part");
    peer.wait_status(&part, "pinned", 1);
    // Kubo does not collect while a pin is running.
    peer.kill();
    fold.kubos[0].ok(&["repo", "gc"]);
    peer.start(&["daemon"]);
    assert_eq!(add(peer, "", &root, &[&root, &b]), None);
    peer.wait_status(&cid, "pinned", 1);
    becomes([cid.as_str()], || peer.pinned_cids());
}

#[test]
fn a_part_replaces_nothing() {
    let cluster = Cluster::of(1);
    let (peer, [root, a, b]) = (&cluster.peers[0], dag());
    let status = |query: &str| post(&Login::default(), peer, query, archive(root.cid, &[&root, &a])).status;
    peer.put("site", "kept");
    assert_eq!(["replace=site", "into=/&name=site&taken=replace"].map(status), [400; 2]);
    assert_eq!(["name=site&tree=true", "no-pin=true"].map(status), [200; 2]);
    assert_eq!(ok(peer.ctl(&["cat", "site"])), "kept");

    let (pin, record) = (format!("/pins/{}", root.cid), format!("/allocations/{}", root.cid));
    peer.json("DELETE", &pin);
    peer.json("POST", &format!("{pin}?mode=direct"));
    let refused = post(&Login::default(), peer, "", archive(root.cid, &[&root, &a])).text();
    assert!(refused.contains("cannot replace the direct pin"), "{refused}");
    assert_eq!(peer.json("GET", &record)["mode"], "direct");

    peer.json("DELETE", &pin);
    add(peer, "name=first&meta-a=1", &root, &[&root]);
    let before = peer.json("GET", &record);
    let other = "name=part&meta-a=2&expire-in=1h&replication-min=1&replication-max=1";
    assert_eq!(add(peer, other, &root, &[&root, &a]), Some(b.cid));
    assert_eq!(add(peer, "", &root, &[&root, &b]), None);
    assert_eq!(peer.json("GET", &record), before);

    // Now the cluster has what the archive lacks, which makes it an ordinary upload.
    assert_eq!(add(peer, "name=renamed", &root, &[&root, &a]), None);
    assert_eq!(peer.json("GET", &record)["name"], "renamed");
}

#[test]
fn a_restored_part_does_not_depend_on_its_root() {
    let (source, [root, a, _]) = (Cluster::of(1), dag());
    let backup = source.local("backup", &[]);
    add(&source.peers[0], "", &root, &[&a]);
    // Both commands report the incomplete root as a failure, but handle everything else.
    source.peers[0].ctl(&["backup", "--content", &backup]);
    let target = Cluster::with(1, |_, config| review_often(config));
    let peer = &target.peers[0];
    peer.ctl(&["restore", &backup]);
    peer.ctl(&["pin", "rm", &root.cid.to_string()]);
    assert!(peer.lines("/allocations").iter().all(|pin| pin["metadata"]["pinfold.part-of"].is_null()));
    ok(peer.ctl(&["ipfs", "gc"]));
    assert_eq!(ok(peer.ctl(&["cat", &a.cid.to_string()])), "first");
}

#[test]
fn the_command_refuses_a_part_and_nobody_may_send_half_a_block() {
    let cluster = Cluster::of(1);
    let (peer, [root, a, _]) = (&cluster.peers[0], dag());
    let (part, file) = (archive(root.cid, &[&root, &a]), cluster.path("part.car"));
    std::fs::write(&file, &part).expect("a file");
    let output = peer.ctl(&["add", "--format", "car", file.to_str().expect("UTF-8")]);
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("lacks the block"),
        "{output:?}"
    );
    let earlier_release = Login::default().with("User-Agent", "pinfold/0.20.0");
    assert_eq!(post(&earlier_release, peer, "", archive(root.cid, &[&a])).status, 400);
    let cut = post(&Login::default(), peer, "partial=true", part[..part.len() - 2].to_vec());
    assert!(cut.status >= 400 && cut.text().contains("cut off"), "{}", cut.text());
    assert!(peer.pinned_cids().is_empty());
}

#[test]
#[ignore = "slow: CPU time"]
fn a_part_cannot_claim_what_is_in_a_private_folder() {
    let cluster = Cluster::with(1, |_, config| open_to_users(config));
    let peer = &cluster.peers[0];
    let (ann, bob) = (peer.add_user("ann", &[]), peer.add_user("bob", &[]));
    let secret: Cid = peer.put("ann/diary", "a secret").parse().expect("a CID");
    let around = folder(&[secret]);
    let inline =
        Cid::new_v1(hash::DAG_PB, cid::Hash::wrap(hash::IDENTITY, &around.data).expect("a short block"));
    let linking = archive(around.cid, &[&around]);
    let before = peer.pinned_cids();
    for (query, car) in [
        ("", linking.clone()),
        ("partial=false", linking.clone()),
        ("", archive(secret, &[])),
        ("", archive(inline, &[])),
    ] {
        let answer = post(&bob, peer, query, car);
        assert!(answer.status == 403 && answer.text().contains("private folder"), "{}", answer.text());
    }
    let patch = format!("POST /api/v0/object/patch/add-link?arg={}&arg=x&arg={secret}", around.cid);
    assert_eq!(bob.status(peer.proxy(), &patch), 403);
    assert_eq!(peer.pinned_cids(), before);
    assert_eq!(post(&ann, peer, "", linking).status, 200);
}
