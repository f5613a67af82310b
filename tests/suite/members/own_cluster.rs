//! A board that has been running alone and then joins another cluster: what it gives up, what it keeps, what
//! is restored if the join fails, and a power cut during the join. Also a peer that listens only on loopback.

use crate::support;

use pinfold_config::{InviteToken, JoinCredential, Secret};
use std::io::Write;
use std::process::Stdio;
use support::cluster::{cid_of, ok, pinfold, Cluster, Peer, PATIENCE};
use support::wait_for;

/// A stopped peer that has founded a cluster of its own.
fn alone(cluster: &Cluster, pins: u64) -> Peer {
    let mut peer = Peer::fresh(cluster.path("alone"));
    ok(peer.ctl(&["init", "--loopback", "--randomports"]));
    peer.take_free_ports();
    peer.start(&["up", "--loopback"]);
    for n in 0..pins {
        peer.json("POST", &format!("/pins/{}", cid_of(n)));
    }
    assert!(peer.stop().0.success(), "{}", peer.log());
    peer
}

fn token(cluster: &Cluster) -> String {
    ok(cluster.peers[0].ctl(&["invite"])).trim().to_owned()
}

/// A token with the right address but the wrong secret.
fn useless(cluster: &Cluster) -> String {
    let peers = vec![cluster.peers[0].address().parse().expect("address")];
    let credential = JoinCredential::Secret(Secret::random().expect("secret"));
    InviteToken { credential, cluster_id: 0, cluster_name: String::new(), peers, opens_page: false }
        .to_token()
        .expect("token")
}

/// Runs a command to completion. Returns whether it succeeded, and its log.
fn run(peer: &mut Peer, args: &[&str]) -> (bool, String) {
    peer.spawn(args);
    let (status, _) = peer.wait_end();
    (status.success(), peer.log())
}

#[test]
fn an_empty_cluster_of_ones_own_gives_way_by_one_command() {
    let cluster = Cluster::of(1);
    let mut peer = alone(&cluster, 0);
    let (id, before) = (peer.id(), peer.config());
    let invitation = token(&cluster);
    let (well, message) = run(&mut peer, &["join", &invitation, "--once"]);
    assert!(well, "{message}");
    assert!(message.contains("2 member(s)"), "{message}");
    let after = peer.config();
    assert_eq!(after["cluster"]["secret"], cluster.peers[0].config()["cluster"]["secret"]);
    assert_ne!(after["cluster"]["secret"], before["cluster"]["secret"]);
    assert!(
        after["cluster"].get("bootstrap").is_none_or(|b| b.as_array().is_none_or(Vec::is_empty)),
        "{after}"
    );
    // The other peers are on this machine too, so the listen address stays on loopback.
    assert_eq!(after["cluster"]["listen_multiaddress"], before["cluster"]["listen_multiaddress"]);
    assert_eq!(peer.id(), id);
    assert!(peer.folder.join("raft.old.0/state").is_dir(), "the old data is kept");
    peer.start(&["up", "--loopback"]);
    peer.wait_members(2);
    cluster.peers[0].wait_members(2);
    // Repeating the command changes nothing.
    assert!(peer.stop().0.success());
    let (well, message) = run(&mut peer, &["join", &invitation, "--once"]);
    assert!(well, "{message}");
    assert!(!peer.folder.join("raft.old.1").exists());
}

#[test]
fn a_cluster_with_pins_is_given_up_only_when_told_so_and_one_with_members_never() {
    let cluster = Cluster::of(1);
    let mut peer = alone(&cluster, 3);
    let invitation = token(&cluster);
    let before = peer.config();
    let (well, message) = run(&mut peer, &["join", &invitation, "--once"]);
    assert!(!well && message.contains("which has 3 pins") && message.contains("--force"), "{message}");
    assert_eq!(peer.config(), before);
    let (well, message) = run(&mut peer, &["join", &invitation, "--once", "--force"]);
    assert!(well, "{message}");
    // Now that its cluster has another member, the peer refuses to join a different one.
    let mut other = Peer::init(cluster.path("other"), "other", &"f".repeat(64));
    other.start(&["daemon"]);
    let lure = ok(other.ctl(&["invite"]));
    let (well, message) = run(&mut peer, &["join", lure.trim(), "--once", "--force"]);
    assert!(!well && message.contains("with 1 other peer") && message.contains("peers rm"), "{message}");
    peer.start(&["up"]);
    peer.wait_members(2);
    assert!(peer.pinned_cids().is_empty(), "the pins of the cluster that was given up");
}

#[test]
fn what_was_given_up_comes_back_when_the_joining_fails() {
    let cluster = Cluster::of(1);
    let mut peer = alone(&cluster, 2);
    let before = peer.config();
    let (well, message) = run(&mut peer, &["join", &useless(&cluster), "--once", "--force"]);
    assert!(!well && message.contains("could not join") && message.contains("is unchanged"), "{message}");
    assert_eq!(peer.config(), before);
    peer.start(&["up"]);
    assert_eq!(peer.pinned_cids().len(), 2);
    peer.wait_members(1);
}

#[test]
fn a_power_cut_while_joining_never_makes_a_second_cluster() {
    for fresh in [true, false] {
        let mut cluster = Cluster::of(1);
        let mut peer = match fresh {
            true => Peer::fresh(cluster.path("fresh")),
            false => alone(&cluster, 0),
        };
        let invitation = token(&cluster);
        cluster.peers[0].kill();
        // With the cluster down, the peer records the pending join and waits. Kill it at that point.
        peer.spawn(&["join", &invitation, "--once"]);
        wait_for("whom to join in the folder", PATIENCE, || {
            let file = std::fs::read_to_string(peer.folder.join("joining.json")).unwrap_or_default();
            file.contains(&invitation).then_some(()).ok_or(file)
        });
        peer.kill();
        cluster.peers[0].start(&["daemon"]);
        // Start it as the service would at the next boot.
        peer.start(&["up", "--loopback"]);
        peer.wait_members(2);
        cluster.peers[0].wait_members(2);
    }
}

#[test]
fn a_closed_peer_is_opened_once_and_a_token_may_come_by_a_pipe() {
    let cluster = Cluster::of(1);
    let mut peer = alone(&cluster, 0);
    let listens = |peer: &Peer| peer.config()["cluster"]["listen_multiaddress"].to_string();
    assert!(listens(&peer).contains("/ip4/127.0.0.1/tcp/"), "{}", listens(&peer));
    let mut join = pinfold()
        .args(["-c", peer.path(), "join", "-", "--once"])
        .stdin(Stdio::piped())
        .spawn()
        .expect("join");
    writeln!(join.stdin.take().expect("pipe"), "{}", token(&cluster)).expect("told");
    assert!(join.wait().expect("joined").success());
    let message = ok(peer.ctl(&["open"]));
    assert!(message.contains("cluster.listen_multiaddress: /ip4/0.0.0.0/tcp/"), "{message}");
    assert!(listens(&peer).contains("/ip4/0.0.0.0/tcp/"), "{}", listens(&peer));
    assert_eq!(ok(peer.ctl(&["open"])), "", "it is open already");
    peer.start(&["up", "--loopback"]);
    peer.wait_members(2);
    assert!(listens(&peer).contains("/ip4/0.0.0.0/tcp/"), "--loopback is for new peers only");
}
