//! `--enc json` for the commands that work on a folder: standard output is one JSON value and nothing else.

use crate::support;

use serde_json::{json, Value};
use std::io::Write as _;
use std::process::{Output, Stdio};
use support::cluster::{ok, pinfold, Cluster, Peer};

fn run(peer: &Peer, args: &[&str], input: &str) -> Output {
    let mut command = pinfold();
    command.args(["-c", peer.path(), "--enc", "json"]).args(args);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("written");
    child.wait_with_output().expect("it ends")
}

fn fed(peer: &Peer, args: &[&str], input: &str) -> Value {
    let text = ok(run(peer, args, input));
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{args:?}: {error}: {text}"))
}

fn result(peer: &Peer, args: &[&str]) -> Value {
    fed(peer, args, "")
}

#[test]
fn commands_for_a_stopped_peer() {
    let folder = tempfile::tempdir().expect("a folder");
    let peer = &Peer::fresh(folder.path().join("peer"));
    assert_eq!(result(peer, &["version"]), json!({ "version": pinfold_base::VERSION }));
    assert!(fed(peer, &["hash-password"], "sun and sea\n")["hash"].is_string());
    assert!(result(peer, &["swarm-key"])["key"].as_str().is_some_and(|key| key.starts_with("/key/swarm")));
    assert_eq!(result(peer, &["init", "--loopback", "--randomports"])["peer_id"], peer.id());

    assert_eq!(result(peer, &["config", "check"])["changes"], json!([]));
    assert_eq!(result(peer, &["config", "upgrade"])["changed"], false);
    assert_eq!(result(peer, &["config", "upgrade", "--users"])["moved"], json!([]));
    assert_eq!(result(peer, &["config", "keys", "cluster.peername"])[0]["variable"], "CLUSTER_PEERNAME");
    for (flags, changed) in [(&["--dry-run"][..], false), (&[], true)] {
        let set = result(peer, &[&["config", "set", "cluster.peername=attic"], flags].concat());
        assert_eq!(
            (&set["changed"], &set["changes"][0]["key"]),
            (&changed.into(), &"cluster.peername".into())
        );
    }
    assert_eq!(result(peer, &["public"])["board"]["scope"], "off");
    assert_eq!(result(peer, &["public", "--marked"])["board"]["scope"], "marked");
    assert_eq!(result(peer, &["private"])["board"]["scope"], "off");
    assert!(result(peer, &["open"])["changes"].as_array().is_some_and(|changes| !changes.is_empty()));
    assert!(result(peer, &["close"])["changes"].is_array());

    for command in ["daemon", "up", "man"] {
        let refused = run(peer, &[command], "");
        assert!(String::from_utf8_lossy(&refused.stderr).contains("omit --enc"), "{refused:?}");
    }
}

#[test]
fn commands_for_a_peer_with_data() {
    let mut cluster = Cluster::of(1);
    let peer = &mut cluster.peers[0];
    let cid = peer.put("f", "content");
    assert_eq!(result(peer, &["public", "f"]), json!({ "what": "f", "public": true, "cid": cid }));
    assert_eq!(result(peer, &["private", &cid]), json!({ "what": cid, "public": false }));
    assert!(result(peer, &["invite"])["token"].is_string());
    assert_eq!(result(peer, &["invite", "ls"])[0]["open"], true);
    assert_eq!(result(peer, &["state", "upgrade", "--turn", "10s"])["turn"], "not_needed");

    peer.stop();
    assert_eq!(result(peer, &["state", "check"])[0]["findings"], json!([]));
    assert_eq!(result(peer, &["state", "upgrade"])["changed"], false);
    assert_eq!(result(peer, &["state", "recover", "--look"])[0]["pins"], 1);
    assert_eq!(result(peer, &["state", "recover", "--yes", "--force"])["pins"], 1);
    let export = result(peer, &["state", "export"]);
    assert_eq!(export["cid"], cid);
    assert_eq!(result(peer, &["state", "cleanup", "--force"])["changed"], true);
    assert_eq!(fed(peer, &["state", "import", "--force"], &export.to_string())["pins"], 1);
}
