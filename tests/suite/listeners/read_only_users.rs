//! Read-only users can change nothing: by request or by command, on any API, with old or new tokens.

use crate::support;

use serde_json::{json, Value};
use std::net::SocketAddr;
use std::process::Output;
use support::cluster::{cid_of, ok, pinfold, Peer, SECRET};
use support::http::{send, Answer};

/// The read-only user, who comes first in the configuration file.
const READER: &str = "ada:sun";
const OTHER: &str = "bob:sea";
const KEY: &str = "api.restapi.read_only_users";

/// A peer whose APIs all know both users.
fn peer(tmp: &tempfile::TempDir) -> Peer {
    let peer = Peer::init(tmp.path().join("p"), "p", SECRET);
    peer.edit(|config| {
        let users = json!({"ada": "sun", "bob": "sea"});
        for api in ["restapi", "pinsvcapi", "ipfsproxy", "gateway"] {
            config["api"][api]["basic_auth_credentials"] = users.clone();
        }
        config["observations"]["metrics"]["basic_auth_credentials"] = users;
        config["api"]["restapi"]["read_only_users"] = json!(["ada"]);
    });
    peer
}

fn basic(pair: &str) -> String {
    format!("Basic {}", data_encoding::BASE64.encode(pair.as_bytes()))
}

fn ask(to: SocketAddr, authorization: &str, method: &str, path: &str, body: &str) -> Answer {
    let headers = [("Authorization".to_owned(), authorization.to_owned())];
    send(to, method, path, &headers, Some(body.as_bytes())).expect("an answer")
}

/// Asserts that a request is refused with a message that names the user and the configuration key.
fn refused(to: SocketAddr, authorization: &str, method: &str, path: &str) {
    let answer = ask(to, authorization, method, path, "");
    let message = answer.text();
    assert!(
        answer.status == 403 && message.contains("ada") && message.contains(KEY),
        "{method} {path}: {answer:?} {message}"
    );
}

fn token(peer: &Peer, pair: &str) -> String {
    let answer = ask(peer.rest(), &basic(pair), "POST", "/token", "");
    let body: Value = serde_json::from_slice(&answer.body).expect("JSON");
    format!("Bearer {}", body["token"].as_str().expect("a token"))
}

/// Runs a command with this user's credentials, as if from another machine.
fn command(peer: &Peer, pair: &str, args: &[&str]) -> Output {
    let host = format!("/ip4/127.0.0.1/tcp/{}", peer.rest().port());
    let mut command = pinfold();
    command.env("HOME", "/nonexistent").args(["--host", &host, "--force-http", "--basic-auth", pair]);
    command.args(args).output().expect("the executable starts")
}

#[test]
fn a_reader_sees_everything_and_changes_nothing() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = peer(&tmp);
    peer.start(&["daemon"]);
    let file = tmp.path().join("beach.jpg");
    std::fs::write(&file, vec![7; 20 << 20]).expect("a file");
    let file = file.to_str().expect("UTF-8");
    ok(command(&peer, OTHER, &["add", file]));
    let everything = |user: &str| {
        let parts = ["/allocations", "/peers", "/invitations", "/pins"];
        parts.map(|path| ask(peer.rest(), &basic(user), "GET", path, "").text())
    };
    let before = everything(OTHER);
    let cid =
        serde_json::from_str::<Value>(&before[0]).expect("one pin")["cid"].as_str().expect("CID").to_owned();

    for path in [
        "/",
        "/page.js",
        "/id",
        "/overview",
        "/peers",
        "/pins",
        "/names?search=beach",
        "/names/beach.jpg",
        "/health/content",
        "/monitor/metrics",
        &format!("/pins/{cid}"),
        &format!("/allocations/{cid}"),
        &format!("/ipfs/{cid}"),
    ] {
        let headers = [("Authorization", basic(READER)), ("Accept", "text/html".into())];
        let headers = headers.map(|(name, value)| (name.to_owned(), value));
        let answer = send(peer.rest(), "GET", path, &headers, None).expect("an answer");
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    }
    let tokens = [basic(READER), token(&peer, READER)];
    for who in &tokens {
        for (method, path) in [
            ("GET", "/invitations"),
            ("POST", "/invitations"),
            ("DELETE", "/invitations/1"),
            ("POST", "/secret"),
            ("POST", "/add"),
            ("POST", "/pins"),
            ("POST", &format!("/pins/{}", cid_of(1))),
            ("POST", &format!("/pins/ipfs/{cid}")),
            ("DELETE", &format!("/pins/{cid}")),
            ("DELETE", &format!("/pins/{cid}/")),
            ("DELETE", &format!("/pins/ipfs/{cid}")),
            ("POST", "/pins/recover"),
            ("POST", &format!("/pins/{cid}/recover")),
            ("POST", "/pins/sync"),
            ("POST", "/ipfs/gc"),
            ("POST", "/rebalance"),
            ("POST", "/peers"),
            ("DELETE", &format!("/peers/{}", peer.id())),
            ("POST", &format!("/peers/{}/drain", peer.id())),
            ("PATCH", "/pins"),
            ("PUT", "/nowhere"),
        ] {
            match path.ends_with('/') {
                true => {
                    assert_eq!(ask(peer.rest(), who, method, path, "").status, 307, "sent on to be refused")
                }
                false => refused(peer.rest(), who, method, path),
            }
        }
    }
    let overview = |user| ask(peer.rest(), &basic(user), "GET", "/overview", "").text();
    let read_only = |user| serde_json::from_str::<Value>(&overview(user)).expect("JSON")["read_only"].clone();
    assert_eq!((read_only(READER), read_only(OTHER)), (json!(true), Value::Null));

    for args in [&["ls"][..], &["status"], &["overview"], &["peers", "ls"]] {
        ok(command(&peer, READER, args));
    }
    for args in [
        &["add", file][..],
        &["pin", "rm", "beach.jpg"],
        &["ipfs", "gc"],
        &["recover"],
        &["pin", "add", &cid_of(1)],
    ] {
        let output = command(&peer, READER, args);
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && message.contains(KEY), "{args:?}: {output:?}");
    }

    // The same credentials at the other listeners.
    for who in &tokens {
        let pins = "/pins?status=queued,pinning,pinned,failed";
        let listed = ask(peer.pinning(), who, "GET", pins, "");
        assert!(listed.status == 200 && listed.text().contains(&cid), "{}", listed.text());
        refused(peer.pinning(), who, "POST", "/pins");
        refused(peer.pinning(), who, "DELETE", &format!("/pins/{cid}"));
        for path in ["pin/ls", "version", &format!("block/stat?arg={cid}")] {
            let answer = ask(peer.proxy(), who, "POST", &format!("/api/v0/{path}"), "");
            assert_eq!(answer.status, 200, "{path}: {}", answer.text());
        }
        for path in
            ["add", "pin/rm", "pin/add", "repo/gc", "block/put", "block/rm", "dag/import", "config/show"]
        {
            refused(peer.proxy(), who, "POST", &format!("/api/v0/{path}?arg={cid}"));
        }
        assert_eq!(ask(peer.gateway(), who, "GET", &format!("/ipfs/{cid}?format=raw"), "").status, 200);
        assert_eq!(ask(peer.figures(), who, "GET", "/metrics", "").status, 200);
    }
    assert_eq!(everything(OTHER)[..3], before[..3], "nothing has changed");

    // The owner of the peer's folder keeps write access, even over TCP when the socket is missing.
    std::fs::remove_file(peer.folder.join("api.sock")).expect("the socket");
    ok(peer.ctl(&["pin", "rm", &cid]));
}

#[test]
fn a_token_becomes_a_reader_s_with_its_user() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = peer(&tmp);
    peer.edit(|config| config["api"]["restapi"]["read_only_users"] = json!([]));
    peer.start(&["daemon"]);
    let token = token(&peer, READER);
    let pin = |n| ask(peer.rest(), &token, "POST", &format!("/pins/{}", cid_of(n)), "").status;
    assert_eq!(pin(1), 200);
    peer.stop();
    peer.spawn_with(&["daemon"], |command| {
        command.env("CLUSTER_RESTAPI_READONLYUSERS", "ada");
    });
    peer.wait_ready();
    refused(peer.rest(), &token, "POST", &format!("/pins/{}", cid_of(2)));
    assert_eq!(ask(peer.rest(), &token, "GET", "/pins", "").status, 200);
}

#[test]
fn a_name_without_a_password_is_refused() {
    let tmp = tempfile::tempdir().expect("folder");
    let peer = peer(&tmp);
    ok(peer.ctl(&["config", "set", &format!("{KEY}=bob")]));
    assert_eq!(peer.config()["api"]["restapi"]["read_only_users"], json!(["bob"]));
    let is_refused = |name: &str| {
        let output = peer.ctl(&["config", "set", &format!("{KEY}={name}")]);
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && message.contains(KEY) && message.contains("has no password"),
            "{message}"
        );
    };
    is_refused("adda");
    // The key is refused when there are no passwords, because it would restrict nobody.
    peer.edit(|config| config["api"]["restapi"]["basic_auth_credentials"] = Value::Null);
    is_refused("ada");
    assert_eq!(peer.config()["api"]["restapi"]["read_only_users"], json!(["bob"]), "as it was");
}
