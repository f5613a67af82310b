//! The diagnostics file is safe to give to a stranger.

use crate::support::cluster::{cid_of, Cluster, SECRET};
use crate::support::files::becomes;
use crate::support::logins::{open_to_users, Login};

#[test]
fn it_has_the_checks_and_the_log_but_no_secrets_or_private_names() {
    let cluster = Cluster::with(1, |_, config| {
        open_to_users(config);
        config["cluster"]["state_sync_interval"] = "1s".into();
    });
    let peer = &cluster.peers[0];
    let admin = peer.add_user("hushuser", &[]);
    let token = peer.does(&["token", "add", "hushtoken"]);
    let local = cluster.local("hushfolder", &[("my hushfile", "text")]);
    let cid = peer.does(&["add", "-Q", "--replace", "a \"hushed\" hushname", &local]);
    peer.put("hushletter", "text");
    let link = peer.does(&["share", "hushletter"]);
    peer.does(&["mv", "hushletter", "hushmoved"]);
    peer.does(&["rm", "hushmoved"]);
    assert_eq!(admin.ask(peer, "PUT /alerts", r#"{"ntfy": "http://127.0.0.1/hushtopic"}"#).0, 204);
    assert!(!Login::basic("hushguess", "hushword").gets_in(peer));
    peer.does(&["pin", "add", "--no-status", "--name", "hushpin", "--expire-in", "2s", &cid_of(1)]);
    becomes(true, || peer.log().contains("it expired"));

    let (status, text) = admin.ask(peer, "GET /diagnostics", "");
    assert_eq!(status, 200, "{text}");
    for wanted in ["only one board holds everything", "OK    clock", "failed login from", "it expired"] {
        assert!(text.contains(wanted), "{wanted}: {text}");
    }
    for private in ["hush", SECRET, &token, &cid, &cid_of(1), link.rsplit('/').next().expect("a key")] {
        assert!(!text.contains(private), "{private}: {text}");
    }
}

#[test]
fn it_names_no_zone() {
    let cluster = Cluster::of(2);
    let peer = &cluster.peers[0];
    for zone in ["hushlane", "hushstreet"] {
        peer.does(&["peers", "zone", &cluster.peers[1].id(), zone]);
    }
    let (status, text) = Login::default().ask(peer, "GET /diagnostics", "");
    assert!(status == 200 && !text.contains("hush"), "{text}");
}
