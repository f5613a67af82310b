//! APIs that listen on `/unix/…`.

use crate::support::certificates;
use crate::support::cluster::{ok, run, Peer, PATIENCE, SECRET};
use crate::support::http::send_over;
use serde_json::json;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use tempfile::TempDir;

/// For each API: its section, the key of its address, and a request that it answers.
const APIS: [(&str, &str, &str); 4] = [
    ("restapi", "http_listen_multiaddress", "GET /id"),
    ("pinsvcapi", "http_listen_multiaddress", "GET /pins"),
    ("gateway", "http_listen_multiaddress", "GET /ipfs/bafkqaaa"),
    ("ipfsproxy", "listen_multiaddress", "POST /api/v0/version"),
];

fn socket(peer: &Peer, section: &str) -> PathBuf {
    peer.folder.with_file_name(section)
}

fn address(peer: &Peer, section: &str) -> String {
    format!("/unix{}", socket(peer, section).display())
}

/// A peer, not yet started, whose APIs listen only on Unix sockets.
fn on_sockets() -> (TempDir, Peer) {
    let folder = tempfile::tempdir().expect("a folder");
    let peer = Peer::init(folder.path().join("peer"), "peer", SECRET);
    for (section, key, _) in APIS {
        peer.edit(|config| config["api"][section][key] = address(&peer, section).into());
    }
    (folder, peer)
}

fn status(peer: &Peer, section: &str, request: &str, header: Option<(&str, &str)>) -> u16 {
    let stream = UnixStream::connect(socket(peer, section)).expect(section);
    stream.set_read_timeout(Some(PATIENCE)).expect("a limit");
    let (method, path) = request.split_once(' ').expect("a request");
    let headers = Vec::from_iter(header.map(|(name, value)| (name.to_owned(), value.to_owned())));
    send_over(stream, "restapi", method, path, &headers, None).expect("an answer").status
}

fn doctor_says(peer: &Peer, words: &str) {
    let report = String::from_utf8(peer.ctl(&["doctor"]).stdout).expect("text");
    assert!(report.contains(words), "{words}: {report}");
}

#[test]
fn every_api_asks_for_its_login_and_comes_back_after_a_kill() {
    let (_folder, mut peer) = on_sockets();
    for (section, ..) in APIS {
        peer.edit(|config| config["api"][section]["basic_auth_credentials"] = json!({ "ann": "secret" }));
    }
    peer.start(&["daemon"]);
    peer.kill();
    assert!(socket(&peer, "restapi").exists());
    doctor_says(&peer, "/restapi is free");
    peer.start(&["daemon"]);
    for (section, _, request) in APIS {
        let logins = [None, Some(("Authorization", "Basic YW5uOnNlY3JldA=="))];
        assert_eq!(logins.map(|login| status(&peer, section, request, login)), [401, 200], "{section}");
    }
    let host = address(&peer, "restapi");
    assert!(ok(run(["--host", &host, "--basic-auth", "ann:secret", "id"])).contains(&peer.id()));
    assert!(!run(["--host", &host, "id"]).status.success());
    assert!(peer.does(&["--basic-auth", "ann:secret", "id"]).contains(&peer.id()));
    doctor_says(&peer, "/restapi is used by the running daemon");
    peer.stop();
    assert!(APIS.iter().all(|(section, ..)| !socket(&peer, section).exists()));
    peer.refuses(&["id"], "is a peer running there?");
}

#[test]
fn a_socket_without_a_login_makes_nobody_an_admin() {
    let (_folder, mut peer) = on_sockets();
    peer.edit(|config| config["api"]["restapi"]["open_to_users"] = true.into());
    peer.start(&["daemon"]);
    let ask = |request, header| status(&peer, "restapi", request, header);
    let forwarded = Some(("X-Forwarded-For", "192.0.2.1"));
    assert_eq!([ask("GET /id", None), ask("GET /id", forwarded)], [200, 401]);
    assert_eq!([ask("POST /users", None), ask("POST /doors", None)], [403, 403]);
    assert_eq!(ask("POST /pins/bafkqaaa", Some(("Origin", "http://page.example"))), 403);
    peer.refuses(
        &["open", "--user", "ann"],
        &format!("={},/ip4/127.0.0.1/tcp/9094", address(&peer, "restapi")),
    );
    // This closes the socket and recreates it.
    peer.does(&["close"]);
    assert_eq!(ask("GET /id", forwarded), 200);
}

#[test]
fn what_others_have_at_the_path_is_never_deleted() {
    let (_folder, mut peer) = on_sockets();
    let path = socket(&peer, "restapi");
    let mut is_refused = |by_start: &str, by_doctor: &str| {
        peer.spawn(&["daemon"]);
        assert!(!peer.wait_end().0.success() && peer.log().contains(by_start), "{}", peer.log());
        doctor_says(&peer, by_doctor);
        std::fs::remove_file(&path).expect("still there");
    };
    std::fs::write(&path, "notes").expect("a file");
    is_refused("is not a socket", "is not a socket");
    let _live = UnixListener::bind(&path).expect("a socket");
    is_refused("another program uses it", &format!("is used by process {}", std::process::id()));

    peer.start(&["daemon"]);
    std::fs::remove_file(&path).expect("its socket");
    let _successor = UnixListener::bind(&path).expect("a socket");
    peer.stop();
    UnixStream::connect(&path).expect("still there");
}

#[test]
fn commands_reach_the_socket_of_an_api_with_a_certificate() {
    let (folder, mut peer) = on_sockets();
    let Some(pair) = certificates::make(folder.path(), "api", -1, 90) else { return };
    peer.edit(|config| {
        config["api"]["restapi"]["ssl_cert_file"] = json!(pair.certificate);
        config["api"]["restapi"]["ssl_key_file"] = json!(pair.key);
    });
    peer.start(&["daemon"]);
    assert!(ok(run(["--host", &address(&peer, "restapi"), "id"])).contains(&peer.id()));
}
