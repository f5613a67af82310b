//! Replays recordings of the real ipfs-cluster's REST API, in order, against three pinfold processes.
//!
//! The test compares the status, the headers that clients act on, the structure of every JSON value (key
//! order, types, lengths of lists, `null` versus `[]`), trailers, and the text of messages. Peer ids, times and
//! addresses vary between runs, so only their types are compared. [`DIFFERENCES`] lists the deliberate
//! differences and their reasons. All other mismatches are reported together as a failure.

use crate::support::{self, http};

use pinfold_base::clock::Timestamp;
use serde_json::{json, Value};
use support::cluster::{Cluster, PATIENCE};
use support::http::Answer;

/// A case in which pinfold deliberately responds differently.
struct Difference {
    /// A prefix of the case's name.
    case: &'static str,
    /// Our status.
    status: u16,
    /// Text that our message must contain. If empty, any message passes.
    says: &'static str,
    #[allow(dead_code)]
    reason: &'static str,
}

const fn differs(case: &'static str, status: u16, says: &'static str, reason: &'static str) -> Difference {
    Difference { case, status, says, reason }
}

const NOT_YET: &str = "this version cannot do it and says so before a byte is stored";
const EARLY: &str = "an error known before the first line is a status, not a trailer behind 200";
const INPUT: &str = "what the client got wrong is 400, not a failure of ours";
const REFUSED: &str =
    "ipfs-cluster answers 400 and pins all the same; we pin nothing, so there is no second object";
const SYNC: &str = "1.x has no sync any more; we answer it as 0.3 did, for those who still ask";

const DIFFERENCES: &[Difference] = &[
    differs("GET /health/bandwidth", 200, "", "the protocols are ours"),
    differs("GET /monitor/metrics/ping", 200, "", "the value is text whose content is ours"),
    differs("GET /", 404, "not found", "ipfs-cluster redirects / to itself for ever"),
    differs("add sharded", 400, "shard=true is not supported", NOT_YET),
    differs("add a broken CAR", 400, "unexpected EOF", EARLY),
    differs("add unknown chunker", 400, "unrecognized chunker option: nosuch", EARLY),
    differs("add cid-version 7", 400, "bad CID Version: unknown CID version: 7", EARLY),
    differs("add min>max", 400, "cluster.replication_factor_min is larger than max", EARLY),
    differs("add with more replicas than peers", 500, "not enough peers to allocate CID", EARLY),
    differs(
        "add, truncated multipart",
        400,
        "multipart: NextPart: EOF",
        "ipfs-cluster stores and pins the half file, then says EOF in the trailer",
    ),
    differs(
        "POST /pins/QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o?mode=nosuch",
        400,
        "parameter mode invalid",
        "a mode that does not exist is a mistake, not a recursive pin",
    ),
    differs(
        "POST /pins/QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o?replication-min=x",
        400,
        "parameter replication-min invalid",
        REFUSED,
    ),
    differs(
        "POST /pins/QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o?expire-at=nosuch",
        400,
        "expire-at cannot be parsed",
        REFUSED,
    ),
    differs(
        "POST /pins/QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o?origins=/ip4/1.2.3.4/tcp/1",
        400,
        "multiaddress does not contain peer ID",
        REFUSED,
    ),
    differs(
        "POST /pins/QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o?shard-size=x",
        400,
        "parameter shard_size is invalid",
        REFUSED,
    ),
    differs(
        "POST /pins/QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o?replication-min=3&replication-max=1",
        400,
        "cluster.replication_factor_min is larger than max",
        INPUT,
    ),
    differs(
        "POST /pins/QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o?expire-at=2001-01-01T00:00:00Z",
        400,
        "pin.ExpireAt set before current time",
        INPUT,
    ),
    differs(
        "POST /pins/QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o?replication-min=9&replication-max=9",
        500,
        "not enough peers to allocate CID",
        "how many are counted as missing depends on who holds it already, which leaked options decided there",
    ),
    differs(
        "status after unpin 2",
        200,
        "peer_map",
        "the unpin before it was not recorded: here it is still pinned",
    ),
    differs("status while pinning", 200, "\"status\":\"pin", "origins is [] as in every other status"),
    differs("sync (0.x)", 200, "\"status\":\"pinned\"", SYNC),
    differs("sync all (0.x)", 204, "", SYNC),
    differs("pin by missing path", 404, "nosuch", "a path that is not there is not found, in our words"),
    differs("pin by ipns", 400, "nosuch.example", "the sentence is ours, not Kubo's"),
    differs(
        "remove a peer that is not a member",
        404,
        "12D3KooWKktuUeZrGSw2Wfnuy2o71D6gtixmoKurfwrsqALUmtct",
        "ipfs-cluster says 204 for a peer that does not exist",
    ),
    differs("alerts with a dead peer", 200, "", "whether it was noticed yet is a matter of seconds"),
    differs(
        "status filter cluster_error with a dead peer",
        200,
        "\"status\":\"cluster_error\"",
        "we list the peers that cannot be asked",
    ),
    differs(
        "pin in a minority",
        500,
        "timed out waiting for leader",
        "the sentence names the reason: no majority",
    ),
    differs(
        "unpin in a minority",
        500,
        "timed out waiting for leader",
        "the sentence names the reason: no majority",
    ),
];

/// Headers that clients act on.
const HEADERS: [&str; 10] = [
    "Content-Type",
    "Location",
    "Trailer",
    "Vary",
    "X-Chunked-Output",
    "Cache-Control",
    "Access-Control-Allow-Origin",
    "Access-Control-Allow-Credentials",
    "Access-Control-Allow-Methods",
    "Access-Control-Expose-Headers",
];

/// Objects whose keys are data (peer ids, protocols, metadata).
const MAPS: [&str; 9] = [
    "peer_map",
    "metadata",
    "id_to_peername",
    "ipfs_links",
    "cluster_links",
    "cluster_trust_links",
    "cluster_to_ipfs",
    "/health/bandwidth",
    "token",
];

/// Collections whose length may differ from the recording.
const UNCOUNTED: [&str; 4] = [
    // The recorded Kubo daemons outlived their peers.
    ".ipfs_links.*[]",
    // The garbage that was collected depends on the IPFS node.
    ".keys[]",
    // ipfs-cluster's Raft mode leaks the metadata of one pin into the next.
    ".metadata.*",
    // With `local=true`, we name the one peer that has the blocks, and ipfs-cluster all that will.
    "/add?local=true.allocations[]",
];

/// Keys that are present or not, depending on what a peer knows at the moment.
const OPTIONAL: [&str; 2] = ["ipfs_peer_id", "ipfs_peer_addresses"];

/// The JSON values of a recorded body. Long recordings are truncated in the middle of a value.
fn recorded_values(body: &str) -> Vec<Value> {
    serde_json::Deserializer::from_str(body).into_iter().map_while(Result::ok).collect()
}

/// The JSON values of a body, one per line.
fn values(body: &str) -> Result<Vec<Value>, String> {
    serde_json::Deserializer::from_str(body)
        .into_iter()
        .collect::<Result<_, _>>()
        .map_err(|e| format!("invalid JSON: {e}: {body:?}"))
}

/// Appends to `wrong` each way in which the shape of `got` differs from that of `want`.
fn shape(at: &str, want: &Value, got: &Value, wrong: &mut Vec<String>) {
    match (want, got) {
        (Value::Object(want), Value::Object(got)) => {
            let last = at.rsplit('.').next().unwrap_or(at);
            if MAPS.contains(&last) {
                // The order of peers depends on their ids, so each of ours may match any recorded entry.
                let [want, got] = [want, got].map(|map| Vec::from_iter(map.values().cloned()));
                return shapes(&format!("{at}.*"), &want, &got, wrong);
            }
            let keys = |map: &serde_json::Map<String, Value>| {
                map.keys().filter(|k| !OPTIONAL.contains(&k.as_str())).cloned().collect::<Vec<_>>()
            };
            if keys(want) != keys(got) {
                wrong.push(format!("{at}: keys {:?}, not {:?}", keys(got), keys(want)));
            }
            for (key, want) in want {
                if let Some(got) = got.get(key) {
                    shape(&format!("{at}.{key}"), want, got, wrong);
                }
            }
        }
        (Value::Array(want), Value::Array(got)) => shapes(&format!("{at}[]"), want, got, wrong),
        (Value::String(want), Value::String(got)) => {
            // Compare strings that belong to the protocol, but not data.
            let word = [".message", ".mode", ".type"].iter().any(|k| at.ends_with(k));
            if word && want != got {
                wrong.push(format!("{at}: {got:?}, not {want:?}"));
            }
        }
        (Value::Null, Value::Null)
        | (Value::Bool(_), Value::Bool(_))
        | (Value::Number(_), Value::Number(_)) => {}
        // ipfs-cluster's Raft mode leaks options of one pin into the next: recorded metadata
        // or pin_update may be another pin's.
        (Value::Object(_), Value::Null) | (Value::Null, Value::Object(_)) if at.ends_with(".metadata") => {}
        (Value::String(_), Value::Null) if at.ends_with(".pin_update") => {}
        _ => wrong.push(format!("{at}: {got}, not like {want}")),
    }
}

/// Compares two unordered collections: they have the same length, and each of our items has the shape of a
/// recorded one.
fn shapes(at: &str, want: &[Value], got: &[Value], wrong: &mut Vec<String>) {
    if want.len() != got.len() && !UNCOUNTED.iter().any(|collection| at.ends_with(collection)) {
        wrong.push(format!("{at}: {} items, not {}", got.len(), want.len()));
    }
    for got in got {
        let closest = want.iter().map(|want| differences(at, want, got)).min_by_key(Vec::len);
        wrong.extend(closest.unwrap_or_default());
    }
}

fn differences(at: &str, want: &Value, got: &Value) -> Vec<String> {
    let mut wrong = Vec::new();
    shape(at, want, got, &mut wrong);
    wrong
}

fn compare(name: &str, path: &str, want: &Value, got: &Answer) -> Vec<String> {
    let mut wrong = Vec::new();
    let status: u16 = want["status"]
        .as_str()
        .and_then(|s| s.split(' ').nth(1))
        .and_then(|s| s.parse().ok())
        .unwrap_or_default();
    if let Some(d) = DIFFERENCES.iter().find(|d| d.case == name) {
        if got.status != d.status || !got.text().contains(d.says) {
            wrong.push(format!("{} {:?}, not {} with {:?}", got.status, got.text(), d.status, d.says));
        }
        return wrong;
    }
    if status != got.status {
        wrong.push(format!("status {}, not {status}: {:?}", got.status, got.text()));
        return wrong;
    }
    let recorded = Answer { headers: http::pairs(&want["headers"]), ..Answer::default() };
    for header in HEADERS {
        // An answer without a body has no trailers to announce.
        if header == "Trailer" && status == 204 {
            continue;
        }
        let (want, got) = (recorded.header(header), got.header(header));
        if want != got {
            wrong.push(format!("header {header}: {got:?}, not {want:?}"));
        }
    }
    let trailers = http::pairs(&want["trailers"]);
    if trailers != got.trailers {
        wrong.push(format!("trailers {:?}, not {trailers:?}", got.trailers));
    }
    let body = want["body"].as_str().unwrap_or_default();
    if recorded.header("Content-Type").as_deref() != Some("application/json") {
        if body != got.text() {
            wrong.push(format!("body {:?}, not {body:?}", got.text()));
        }
        return wrong;
    }
    let recorded = recorded_values(body);
    match values(&got.text()) {
        Ok(mut got) => {
            // The length of a pin list depends on which "add …" cases above succeed.
            if recorded.is_empty() != got.is_empty() {
                wrong.push(format!("{} values, not {}", got.len(), recorded.len()));
            }
            // Lists are unordered, so match their items by CID or name.
            for want in recorded {
                let key = ["cid", "peername", "name"].into_iter().find(|k| want.get(k).is_some());
                let is_same = |got: &Value| key.is_some_and(|key| got.get(key) == want.get(key));
                let closest = || (0..got.len()).min_by_key(|n| differences(path, &want, &got[*n]).len());
                if let Some(counterpart) = got.iter().position(is_same).or_else(closest) {
                    shape(path, &want, &got.remove(counterpart), &mut wrong);
                }
            }
        }
        Err(error) => wrong.push(error),
    }
    wrong
}

/// How long a read is retried until it matches the recording.
const SETTLE: std::time::Duration = std::time::Duration::from_secs(20);

/// Restarts a peer with pings that stay valid long after it dies, because the recording allocates pins to a
/// dead peer whose last ping has not expired.
fn prolong_pings(cluster: &mut Cluster, n: usize) {
    let peer = &mut cluster.peers[n];
    peer.stop();
    peer.spawn_with(&["daemon"], |command| _ = command.env("CLUSTER_MONITORPINGINTERVAL", "15s"));
    peer.wait_ready();
    let (id, asked) = (peer.id(), &cluster.peers[0]);
    support::wait_for("a lasting ping", PATIENCE, || {
        let pings = asked.json("GET", "/monitor/metrics/ping");
        let soon = Timestamp::now().plus(std::time::Duration::from_secs(10)).unix_nanos();
        let lasts = |ping: &Value| ping["peer"] == id.as_str() && ping["expire"].as_i64() > Some(soon);
        pings
            .as_array()
            .is_some_and(|all| all.iter().any(lasts))
            .then_some(())
            .ok_or_else(|| pings.to_string())
    });
    asked.wait_candidates(3);
}

/// Replays a recording against three peers, after adding the `pins` that earlier recordings left behind and
/// killing the peers in `killed`.
fn play(file: &str, pins: &[&str], killed: &[usize]) {
    let cases: Vec<Value> =
        serde_json::from_slice(&support::cluster::golden(file)).expect("a recording is JSON");
    // The recording was made with ipfs-cluster's default configuration.
    let mut cluster = Cluster::with(3, |_, config| {
        config["api"]["restapi"]["cors_allowed_origins"] = json!(["*"]);
    });
    if let [dead] = killed {
        prolong_pings(&mut cluster, *dead);
    }
    for pin in pins {
        cluster.peers[0].json("POST", &format!("/pins/{pin}"));
    }
    for peer in killed {
        cluster.peers[*peer].kill();
    }
    let rest = cluster.peers[0].url();
    let rest = rest.trim_start_matches("http://").parse().expect("an address");
    let mut failures = Vec::new();
    for case in &cases {
        let name = case["name"].as_str().unwrap_or_default();
        let (request, response) = (&case["request"], &case["response"]);
        // Skip command lines, which tests/suite/commands/cli_golden.rs covers, and cases without a status.
        if request["method"].is_null() || response["status"].as_str().unwrap_or_default().is_empty() {
            continue;
        }
        let path = request["path"].as_str().unwrap_or_default();
        let deadline = std::time::Instant::now() + SETTLE;
        let wrong = loop {
            let wrong = match http::play(rest, request) {
                Ok(answer) => compare(name, path, response, &answer),
                Err(error) => vec![error],
            };
            // The recording shows a settled cluster, so retry reads while changes are still propagating.
            let reads = request["method"] == "GET";
            if wrong.is_empty() || !reads || std::time::Instant::now() >= deadline {
                break wrong;
            }
            std::thread::sleep(std::time::Duration::from_millis(100));
        };
        if !wrong.is_empty() {
            failures.push(format!("{name}\n    {}", wrong.join("\n    ")));
        }
    }
    assert!(
        failures.is_empty(),
        "{} of {} cases differ:\n{}",
        failures.len(),
        cases.len(),
        failures.join("\n")
    );
}

#[test]
fn three_peers_answer_as_recorded() {
    play("rest.json", &[], &[]);
}

#[test]
fn with_a_dead_peer_they_answer_as_recorded() {
    play("deadpeer.json", &["QmR9pC5uCF3UExca8RSrCVL8eKv7nHMpATzbEQkAHpXmVM"], &[2]);
}

#[test]
#[ignore = "slow: long waits"]
fn in_a_minority_one_answers_as_recorded() {
    let pins = [
        "QmegC4srqQjb99iuoL7fzcUeXG6TYPeXUsW2WXEbpmVa7o",
        "QmfLiVjH2vujCVP2e75zyzBYmpcjktmDeU1YBz6Ct8BBsc",
        "QmR9pC5uCF3UExca8RSrCVL8eKv7nHMpATzbEQkAHpXmVM?replication-min=2&replication-max=3",
    ];
    play("minority.json", &pins, &[1, 2]);
}
