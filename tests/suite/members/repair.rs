//! Continuing without a lost board, through the API calls that the web page makes.

use crate::support::cluster::{Cluster, Peer};
use crate::support::files::becomes;
use crate::support::logins::{open_to_users, Login, PASSWORD};
use crate::support::steady::quick_elections;
use serde_json::{json, Value};

fn pair() -> Cluster {
    Cluster::with(2, |n, config| {
        open_to_users(config);
        quick_elections(config);
        config["cluster"]["peername"] = ["cellar", "attic"][n].into();
        config["consensus"]["raft"]["wait_for_leader_timeout"] = "3s".into();
    })
}

fn order(login: &Login, peer: &Peer, action: &str, board: &str, password: &str) -> u16 {
    login
        .send(
            peer,
            "POST",
            &format!("/peers/{}/{action}", peer.id()),
            &json!({ "board": board, "password": password }),
        )
        .status
}

fn status(peer: &Peer) -> Value {
    peer.json("GET", "/recovery")
}

fn restart_by(login: &Login, peer: &Peer, action: &str, board: &str) {
    let starts = || peer.log().matches(" is ready: ").count();
    let before = starts();
    assert_eq!(order(login, peer, action, board, PASSWORD), 204);
    becomes(before + 1, starts);
}

#[test]
fn a_board_continues_only_with_the_password_and_the_name_of_a_silent_one() {
    let mut cluster = pair();
    let [cellar, attic] = &mut cluster.peers[..] else { panic!("two peers") };
    let ann = cellar.add_user("ann", &[]);
    cellar.put("old", "kept");
    assert_eq!(order(&ann, cellar, "continue", "attic", PASSWORD), 409);
    // The peer hangs, but its machine is still reachable.
    attic.signal("STOP");
    becomes(json!(["attic"]), || status(cellar)["missing"].clone());
    assert_eq!(order(&ann, cellar, "continue", "attic", PASSWORD), 409);
    attic.kill();
    assert_eq!(order(&ann, cellar, "continue", "attic", "wrong"), 403);
    assert_eq!(order(&ann, cellar, "continue", "cellar", PASSWORD), 400);
    assert_eq!(order(&ann, cellar, "rejoin", "attic", PASSWORD), 409);
    restart_by(&ann, cellar, "continue", "Attic");
    cellar.put("new", " and written");
    assert_eq!(cellar.does(&["cat", "old", "new"]), "kept and written");
    let record = &cellar.json("GET", "/audit")[0];
    assert_eq!([&record["user"], &record["action"]], ["ann", "continued without \"Attic\""]);
}

#[test]
#[ignore = "slow: long waits"]
fn two_boards_that_both_continued_keep_their_files_until_one_gives_up() {
    let (mut cluster, owner) = (pair(), Login::default());
    cluster.peers[0].put("common", "text");
    cluster.peers.iter_mut().for_each(Peer::kill);
    for (peer, other) in cluster.peers.iter_mut().zip(["attic", "cellar"]) {
        peer.start(&["daemon"]);
        restart_by(&owner, peer, "continue", other);
        peer.put(&format!("not-{other}"), other);
        peer.kill();
    }
    cluster.peers.iter_mut().for_each(|peer| peer.start(&["daemon"]));
    for (peer, own) in cluster.peers.iter().zip(["not-attic", "not-cellar"]) {
        becomes("diverged", || status(peer)["separated"][0]["state"].clone());
        assert!(peer.does(&["overview"]).contains("have continued separately"));
        assert_eq!(peer.names(""), ["common", own]);
    }
    let attic = &cluster.peers[1];
    restart_by(&owner, attic, "rejoin", "cellar");
    assert_eq!(attic.does(&["cat", "common", "not-attic"]), "textattic");
    assert!(attic.folder.join("raft.old.0").exists());
    assert_eq!(status(&cluster.peers[0])["separated"], json!([]));
}
