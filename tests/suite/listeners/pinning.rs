//! The pinning service API: recordings of ipfs-cluster, the real Kubo's `ipfs pin remote`, removal of
//! individual requests, and pagination.

use crate::support;

use serde_json::{json, Value};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::{Command, Output};
use support::cluster::{cid_of, golden, ok, Cluster, Peer, PATIENCE};
use support::http::{multipart, send, Answer};
use support::kubo::{self, KuboDaemon};
use support::wait_for;

fn ask(to: SocketAddr, method: &str, path: &str, body: Option<&Value>) -> Answer {
    let kind = ("Content-Type".to_owned(), "application/json".to_owned());
    let body = body.map(|body| serde_json::to_vec(body).expect("JSON"));
    send(to, method, path, &[kind], body.as_deref()).expect("an answer")
}

/// Sends a request, asserts the response's status, and returns its JSON.
fn json_of(to: SocketAddr, method: &str, path: &str, body: Option<&Value>, status: u16) -> Value {
    let answer = ask(to, method, path, body);
    assert_eq!(answer.status, status, "{method} {path}: {}", answer.text());
    serde_json::from_slice(&answer.body).unwrap_or_default()
}

/// Creates a pin request and returns its id.
fn request(peer: &Peer, cid: &str, name: &str) -> String {
    let made = json_of(peer.pinning(), "POST", "/pins", Some(&json!({ "cid": cid, "name": name })), 202);
    assert_eq!((&made["pin"]["cid"], &made["pin"]["name"]), (&cid.into(), &name.into()));
    made["requestid"].as_str().expect("an id").to_owned()
}

fn end(peer: &Peer, id: &str) -> u16 {
    ask(peer.pinning(), "DELETE", &format!("/pins/{id}"), None).status
}

/// One page of pin requests, and the total count.
fn page(peer: &Peer, query: &str) -> (Vec<Value>, u64) {
    let page = json_of(peer.pinning(), "GET", &format!("/pins?{query}"), None, 200);
    (page["results"].as_array().expect("results").clone(), page["count"].as_u64().expect("a count"))
}

const ALL: &str = "status=queued,pinning,pinned,failed";

/// Stores a small single-block file in a peer's node without pinning it. Returns its version 0 CID.
fn put(peer: &Peer, text: &str) -> String {
    let length = text.len() as u8;
    let unixfs = [&[0x08, 0x02, 0x12, length], text.as_bytes(), &[0x18, length]].concat();
    let block = [&[0x0a, unixfs.len() as u8][..], &unixfs].concat();
    let disposition = "form-data; name=\"data\"; filename=\"b\"".to_owned();
    let (kind, body) = multipart(&[(vec![("Content-Disposition".to_owned(), disposition)], block)]);
    let put = send(
        peer.proxy(),
        "POST",
        "/api/v0/block/put?format=v0",
        &[("Content-Type".to_owned(), kind)],
        Some(&body),
    );
    let put: Value = serde_json::from_slice(&put.expect("an answer").body).expect("JSON");
    put["Key"].as_str().expect("a CID").to_owned()
}

/// The status that we return for a recorded case, which sometimes differs from ipfs-cluster's.
fn status_wanted(name: &str, recorded: u16) -> u16 {
    match name {
        // The specification requires 202.
        "pinsvc create" | "pinsvc replace" => 202,
        // ipfs-cluster silently ignores this request.
        "pinsvc create, no cid" => 400,
        // Bad input is a client error, not a server error.
        _ if recorded == 500 => 400,
        _ => recorded,
    }
}

#[test]
fn it_answers_as_ipfs_cluster_s_own() {
    let recorded: Vec<Value> = serde_json::from_slice(&golden("pinsvc.json")).expect("JSON");
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let (one, two) = (put(peer, "hello world\n"), put(peer, "b\n"));
    assert_eq!(one, "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o");
    assert_eq!(two, "QmR9pC5uCF3UExca8RSrCVL8eKv7nHMpATzbEQkAHpXmVM");
    // ipfs-cluster uses the CID as the request id. We assign separate ids, so substitute ours in paths.
    let mut id = one.clone();
    for exchange in &recorded {
        let name = exchange["name"].as_str().expect("a name");
        let (request, response) = (&exchange["request"], &exchange["response"]);
        let path = request["path"]
            .as_str()
            .expect("a path")
            .replace(&format!("/pins/{one}"), &format!("/pins/{id}"));
        let headers = request["headers"].as_object().into_iter().flatten();
        let headers: Vec<(String, String)> =
            headers.map(|(name, value)| (name.clone(), value.as_str().expect("text").to_owned())).collect();
        let body = request["body"].as_str().map(str::as_bytes);
        let ours = send(peer.pinning(), request["method"].as_str().expect("a method"), &path, &headers, body);
        let ours = ours.expect("an answer");
        let status = response["status"].as_str().expect("a status").split(' ').nth(1);
        let status = status.and_then(|status| status.parse().ok()).expect("a number");
        assert_eq!(ours.status, status_wanted(name, status), "{name}: {}", ours.text());
        let message: Value = serde_json::from_slice(&ours.body).unwrap_or_default();
        let theirs: Value =
            response["body"].as_str().and_then(|b| serde_json::from_str(b).ok()).unwrap_or_default();
        if ours.status >= 400 {
            assert!(
                message["error"]["reason"].as_str().is_some_and(|reason| !reason.is_empty()),
                "{name}: {message}"
            );
        } else if theirs.get("count").is_some() {
            assert_eq!(message["count"], theirs["count"], "{name}: {message}");
        } else if let Some(pin) = theirs.get("pin") {
            assert_eq!(
                (&message["pin"]["cid"], &message["pin"]["name"]),
                (&pin["cid"], &pin["name"]),
                "{name}: {message}"
            );
        }
        if name == "pinsvc create" {
            id = message["requestid"].as_str().expect("an id").to_owned();
            wait_for("a pinned request", PATIENCE, || {
                let now = json_of(peer.pinning(), "GET", &format!("/pins/{id}"), None, 200);
                if now["status"] == "pinned" {
                    Ok(())
                } else {
                    Err(now.to_string())
                }
            });
        }
        if name == "pinsvc replace" {
            // Later recorded paths still use the old CID, which now maps to the replacement's id.
            id = message["requestid"].as_str().expect("an id").to_owned();
        }
    }
}

/// The real Kubo's `ipfs` command, on a repository without a daemon.
struct Ipfs {
    program: std::path::PathBuf,
    home: tempfile::TempDir,
}

impl Ipfs {
    fn new() -> Option<Ipfs> {
        let program = kubo::needed()?;
        let ipfs = Ipfs { program, home: tempfile::tempdir().expect("a folder") };
        ok(ipfs.run(&["init", "--profile", "test"]));
        Some(ipfs)
    }

    fn run(&self, args: &[&str]) -> Output {
        let mut command = Command::new(&self.program);
        command.env("IPFS_PATH", self.home.path()).env("IPFS_TELEMETRY", "off").args(args);
        command.output().expect("ipfs starts")
    }
}

#[test]
fn ipfs_pin_remote_of_kubo_works() {
    let Some(ipfs) = Ipfs::new() else { return };
    let cluster = Cluster::of(2);
    let (peer, other) = (&cluster.peers[0], &cluster.peers[1]);
    let cid = put(peer, "of the laptop\n");
    ok(ipfs.run(&["pin", "remote", "service", "add", "home", &format!("http://{}", peer.pinning()), "key"]));
    for name in ["mine", "yours"] {
        // The command waits until the cluster has pinned the content.
        let done = ok(ipfs.run(&["pin", "remote", "add", "--service=home", &format!("--name={name}"), &cid]));
        assert!(done.contains("pinned"), "{done}");
    }
    // The second request makes each board pin again, and the other one may not have applied it yet.
    other.json("GET", &format!("/allocations/{cid}?consistency=strong"));
    peer.wait_status(&cid, "pinned", 2);
    let listed =
        |filter: &str| ok(ipfs.run(&["pin", "remote", "ls", "--service=home", filter])).lines().count();
    assert_eq!((listed("--name=mine"), listed(&format!("--cid={cid}")), listed("--name=nobody")), (1, 2, 0));
    assert!(ok(ipfs.run(&["pin", "remote", "service", "ls", "--stat"])).contains("0/0/2/0"));
    // Both boards know both requests, and each request can be removed separately.
    ok(ipfs.run(&["pin", "remote", "rm", "--service=home", "--name=mine"]));
    assert_eq!(other.pinned_cids(), [cid.as_str()]);
    ok(ipfs.run(&["pin", "remote", "rm", "--service=home", "--name=yours"]));
    assert_eq!(peer.pinned_cids(), Vec::<String>::new());
    // A client that uses the REST API's port by mistake is told so, and pins nothing.
    ok(ipfs.run(&["pin", "remote", "service", "add", "wrong", &peer.url(), "key"]));
    let refused = ipfs.run(&["pin", "remote", "add", "--service=wrong", "--background", &cid]);
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("the request is for the pinning service API"),
        "{refused:?}"
    );
    assert_eq!(peer.pinned_cids(), Vec::<String>::new());
}

#[test]
fn content_comes_from_the_node_that_the_client_names() {
    let key = [7; 32];
    let Some(laptop) = KuboDaemon::start(Some(key)) else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("swarm.key");
    let key: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
    std::fs::write(&file, format!("/key/swarm/psk/1.0.0/\n/base16/\n{key}\n")).expect("a key");
    let cluster = Cluster::with(1, |_, config| {
        config["ipfs_connector"]["embedded"]["swarm_key_file"] = file.to_str().expect("UTF-8").into();
    });
    let peer = &cluster.peers[0];
    let cid = laptop.add(&vec![9; 1 << 20], &[]);
    laptop.ok(&["pin", "remote", "service", "add", "home", &format!("http://{}", peer.pinning()), "key"]);
    let done = laptop.ok(&["pin", "remote", "add", "--service=home", "--name=photos", &cid]);
    assert!(done.contains("pinned"), "{done}");
    peer.wait_status(&cid, "pinned", 1);
}

#[test]
fn a_pin_lives_until_the_last_who_wants_it_goes() {
    let mut cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let (shared, owned, ended) = (cid_of(1), cid_of(2), cid_of(3));
    let (first, second) = (request(peer, &shared, "first"), request(peer, &shared, "second"));
    assert_ne!(first, second);
    assert_eq!(request(peer, &shared, "second"), second, "a client that heard no answer says it again");
    assert_eq!(peer.json("GET", &format!("/allocations/{shared}"))["name"], "first");
    assert_eq!((end(peer, &first), end(peer, &first)), (202, 404));
    assert_eq!(peer.json("GET", &format!("/allocations/{shared}"))["name"], "second");

    // The owner's own pin and a request for the same CID are listed and removed separately.
    let asked = request(peer, &owned, "guest");
    peer.json("POST", &format!("/pins/{owned}?name=own"));
    let (listed, count) = page(peer, &format!("{ALL}&cid={owned}"));
    assert_eq!((count, listed.len()), (2, 2), "{listed:?}");
    assert_eq!(page(peer, &format!("cid={owned}")).1, 0, "what is pinned, unless other things are asked for");
    assert_eq!(end(peer, &owned), 202);
    assert_eq!((end(peer, &owned), peer.pinned_cids().len()), (404, 2));

    // An unpin through the REST API also removes the requests for that CID.
    request(peer, &ended, "guest");
    peer.json("DELETE", &format!("/pins/{ended}"));
    assert_eq!(page(peer, &format!("{ALL}&cid={ended}")).1, 0);

    // Replace a request in one step.
    let instead = json_of(
        peer.pinning(),
        "POST",
        &format!("/pins/{asked}"),
        Some(&json!({ "cid": cid_of(4), "name": "new", "meta": { "app": "x" } })),
        202,
    );
    let mut left = vec![shared.clone(), cid_of(4)];
    left.sort();
    assert_eq!(peer.pinned_cids(), left);
    let gone = ask(peer.pinning(), "POST", &format!("/pins/{asked}"), Some(&json!({ "cid": cid_of(5) })));
    assert_eq!((gone.status, peer.pinned_cids()), (404, left));

    // Requests survive a crash, as pins do.
    cluster.peers[0].kill();
    cluster.peers[0].start(&["daemon"]);
    let peer = &cluster.peers[0];
    let (found, _) = page(peer, &format!("{ALL}&meta=%7B%22app%22%3A%22x%22%7D"));
    assert_eq!((found.len(), &found[0]["requestid"]), (1, &instead["requestid"]));
    assert_eq!(end(peer, &second), 202);
    assert_eq!(peer.pinned_cids(), [cid_of(4)]);
}

#[test]
fn every_request_is_on_one_page_although_many_were_made_in_one_second() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    const PINS: u64 = 2_500;
    let list: String = (0..PINS).map(|n| cid_of(n) + "\n").collect();
    let done = send(peer.rest(), "POST", "/pins", &[], Some(list.as_bytes())).expect("an answer");
    assert_eq!(done.status, 200, "{}", done.text());
    let asked = request(peer, &cid_of(1), "also asked for");
    // JavaScript clients keep times only to the millisecond.
    for digits in ["2026-01-01T00:00:00.000000000".len(), "2026-01-01T00:00:00.000".len()] {
        let seen = listed_by_time(peer, PINS + 1, digits);
        assert_eq!((seen.len() as u64, seen.contains(&asked)), (PINS + 1, true), "{digits}");
    }
    // None of the content exists, so the default filter for pinned requests matches nothing.
    assert_eq!(page(peer, "limit=1").1, 0);
}

/// Pages through all requests like a client that keeps only `digits` characters of each timestamp. Returns
/// their ids.
fn listed_by_time(peer: &Peer, all: u64, digits: usize) -> BTreeSet<String> {
    let (mut seen, mut before, mut created) = (BTreeSet::new(), String::new(), "9999".to_owned());
    loop {
        let (results, count) = page(peer, &format!("{ALL}&limit=333{before}"));
        assert_eq!(count, all - seen.len() as u64, "what is left");
        for result in &results {
            let at = result["created"].as_str().expect("a time").to_owned();
            assert!(at <= created, "{at} comes after {created}");
            created = at;
            assert!(seen.insert(result["requestid"].as_str().expect("an id").to_owned()), "twice: {result}");
        }
        if count == results.len() as u64 {
            return seen;
        }
        let known = created.trim_end_matches('Z');
        before = format!("&before={}Z", &known[..digits.min(known.len())]);
    }
}

#[test]
fn what_is_no_request_is_refused_and_pins_nothing() {
    let cluster = Cluster::with(1, |_, config| {
        config["api"]["pinsvcapi"]["basic_auth_credentials"] = json!({ "ann": "sun and sea" });
    });
    let peer = &cluster.peers[0];
    assert_eq!(ask(peer.pinning(), "GET", "/pins", None).status, 401);
    let pair = data_encoding::BASE64.encode(b"ann:sun and sea");
    let basic = [("Authorization".to_owned(), format!("Basic {pair}"))];
    let token = send(peer.pinning(), "POST", "/token", &basic, None).expect("an answer");
    let token: Value = serde_json::from_slice(&token.body).expect("a token");
    let bearer = [("Authorization".to_owned(), format!("Bearer {}", token["token"].as_str().expect("text")))];
    let post = |body: &str| {
        send(peer.pinning(), "POST", "/pins", &bearer, Some(body.as_bytes())).expect("an answer")
    };
    let cid = cid_of(1);
    for bad in [
        "",
        "[]",
        "{\"cid\":\"nonsense\"}",
        "{\"name\":\"x\"}",
        &format!("{{\"cid\":\"{cid}\",\"meta\":{{\"a\":1}}}}"),
        &format!("{{\"cid\":\"{cid}\",\"origins\":[\"nowhere\"]}}"),
        &format!("{{\"cid\":\"{cid}\",\"name\":\"{}\"}}", "ü".repeat(256)),
        &format!("{{\"cid\":\"{cid}\",\"meta\":{{\"a\":\"{}\"}}}}", "x".repeat(9_000)),
    ] {
        let answer = post(bad);
        let reason: Value = serde_json::from_slice(&answer.body).expect("JSON");
        assert!(answer.status == 400 && reason["error"]["reason"].is_string(), "{bad}: {}", answer.text());
    }
    assert_eq!(post(&" ".repeat(200 << 10)).status, 413);
    assert_eq!(peer.pinned_cids(), Vec::<String>::new());
    // One pin can have at most 64 requests.
    let named = |n: usize| post(&format!("{{\"cid\":\"{cid}\",\"name\":\"{n}\"}}")).status;
    assert!((0..64).all(|n| named(n) == 202));
    assert_eq!((named(64), named(7)), (409, 202), "one more, and one that is there");
    // Windows programs may send a byte order mark, or UTF-16.
    let body = format!("\u{feff}{{\"cid\":\"{cid}\",\"name\":\"7\"}}");
    let wide: Vec<u8> = body.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for body in [body.as_bytes(), &wide] {
        let answer = send(peer.pinning(), "POST", "/pins", &bearer, Some(body)).expect("an answer");
        assert_eq!(answer.status, 202, "{}", answer.text());
    }
    // Cross-origin requests are refused: an existing list of allowed origins was not meant for this API.
    let mut foreign = bearer.to_vec();
    foreign.push(("Origin".to_owned(), "https://example.org".to_owned()));
    assert_eq!(send(peer.pinning(), "GET", "/pins", &foreign, None).expect("an answer").status, 403);
}
