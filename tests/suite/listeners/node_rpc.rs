//! The embedded node's implementation of Kubo's RPC API: recordings of the real one, fuzzing, clients that
//! disconnect, and memory use.

use crate::support;

use pinfold_ipfs::car;
use pinfold_ipfs::unixfs::hash;
use serde_json::Value;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use support::cluster::{golden, Cluster, Peer, PATIENCE};
use support::http::{multipart, send, Answer};
use support::wait_for;

fn socket(peer: &Peer) -> SocketAddr {
    let listen = peer.config()["api"]["ipfsproxy"]["listen_multiaddress"].clone();
    let text = listen.as_str().or_else(|| listen[0].as_str()).expect("address").to_owned();
    format!("127.0.0.1:{}", text.rsplit('/').next().expect("port")).parse().expect("address")
}

fn post(to: SocketAddr, path: &str) -> Answer {
    send(to, "POST", &format!("/api/v0/{path}"), &[], None).expect("an answer")
}

fn file_part(content: &[u8]) -> (Vec<(String, String)>, Vec<u8>) {
    let disposition = "form-data; name=\"file\"; filename=\"f\"".to_owned();
    let headers = vec![
        ("Content-Disposition".to_owned(), disposition),
        ("Content-Type".to_owned(), "application/octet-stream".to_owned()),
    ];
    (headers, content.to_vec())
}

fn upload(to: SocketAddr, path: &str, parts: &[&[u8]]) -> Answer {
    let parts: Vec<_> = parts.iter().map(|content| file_part(content)).collect();
    let (kind, body) = multipart(&parts);
    let headers = [("Content-Type".to_owned(), kind)];
    send(to, "POST", &format!("/api/v0/{path}"), &headers, Some(&body)).expect("an answer")
}

fn json(answer: &Answer) -> Value {
    serde_json::from_slice(&answer.body).unwrap_or_else(|e| panic!("{e}: {}", answer.text()))
}

/// Path prefixes of recorded calls whose responses necessarily differ, with the reason.
const OTHERWISE: &[(&str, &str)] = &[
    ("/api/v0/id", "another node"),
    ("/api/v0/version", "says who really answers"),
    ("/api/v0/config/show", "another configuration; StorageMax is looked at below"),
    ("/api/v0/repo/stat", "the cluster's, of another size"),
    ("/api/v0/swarm/peers", "nobody is connected here"),
    ("/api/v0/pin/", "the cluster's: tests/suite/listeners/proxy_golden.rs"),
    ("/api/v0/add", "the cluster's: tests/suite/listeners/proxy_golden.rs"),
    ("/api/v0/repo/gc", "the cluster's"),
    ("/api/v0/get", "times in the archive"),
    ("/api/v0/refs/local", "other blocks"),
    ("/api/v0/bitswap/stat", "other traffic"),
    ("/api/v0/stats/bw", "other traffic"),
    ("/api/v0/diag/sys", "not offered"),
    ("/api/v0/name/resolve", "refused in words"),
    (
        "/api/v0/block/put?cid-codec=raw&pin=true",
        "pinned by the cluster: tests/suite/listeners/proxy_golden.rs",
    ),
];

#[test]
fn the_recordings_of_kubo_play() {
    let cluster =
        Cluster::with(1, |_, config| config["ipfs_connector"]["embedded"]["storage_max"] = "10GB".into());
    let to = socket(&cluster.peers[0]);
    let cases: Vec<Value> = serde_json::from_slice(&golden("kubo.json")).expect("JSON");
    let (mut wrong, mut played) = (Vec::new(), 0);
    for case in &cases {
        let (name, request) = (case["name"].as_str().expect("name"), &case["request"]);
        let (method, path) =
            (request["method"].as_str().expect("method"), request["path"].as_str().expect("path"));
        let mut headers: Vec<(String, String)> = request["headers"]
            .as_object()
            .map(|map| map.iter().map(|(k, v)| (k.clone(), v.as_str().expect("text").to_owned())).collect())
            .unwrap_or_default();
        let mut body = None;
        if let Some(parts) = request["multipart"].as_array() {
            let parts: Vec<_> = parts
                .iter()
                .map(|part| {
                    let headers = part["headers"].as_object().expect("headers");
                    let headers =
                        headers.iter().map(|(k, v)| (k.clone(), v.as_str().expect("text").to_owned()));
                    (headers.collect(), part["body"].as_str().unwrap_or("").as_bytes().to_vec())
                })
                .collect();
            let (kind, bytes) = multipart(&parts);
            headers.push(("Content-Type".into(), kind));
            body = Some(bytes);
        }
        // Send even the requests that are not compared, because later ones depend on them.
        let got = send(to, method, path, &headers, body.as_deref()).expect("an answer");
        let plain = method != "POST" || !headers.is_empty() && body.is_none();
        if !plain && OTHERWISE.iter().any(|(prefix, _)| path.starts_with(prefix)) {
            continue;
        }
        played += 1;
        let want = &case["response"];
        let status: u16 = want["status"]
            .as_str()
            .expect("status")
            .split(' ')
            .nth(1)
            .expect("code")
            .parse()
            .expect("number");
        let header = |name: &str| {
            let all = want["headers"].as_array().expect("headers").iter();
            let found = all.filter(|h| h[0].as_str().is_some_and(|n| n.eq_ignore_ascii_case(name)));
            found.map(|h| h[1].as_str().expect("text").to_owned()).next()
        };
        let mut differs = Vec::new();
        if got.status != status {
            differs.push(format!("status {} for {status}", got.status));
        }
        for name in
            ["Content-Type", "X-Chunked-Output", "X-Stream-Output", "X-Content-Length", "Trailer", "Allow"]
        {
            if got.header(name) != header(name) {
                differs.push(format!("{name}: {:?} for {:?}", got.header(name), header(name)));
            }
        }
        if got.text() != want["body"].as_str().expect("body") {
            differs.push(format!("body {:?} for {}", got.text(), want["body"]));
        }
        if !differs.is_empty() {
            wrong.push(format!("{name}: {}", differs.join("; ")));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(played >= 20, "only {played} cases were played");
    let config = json(&post(to, "config/show"));
    assert_eq!(config["Datastore"]["StorageMax"], "10GB");
    // The cluster's `repo/stat` has all of Kubo's fields, with the same types.
    for path in ["repo/stat", "repo/stat?size-only=true"] {
        let name = format!("POST /api/v0/{path}");
        let recorded = cases.iter().find(|case| case["name"] == name.as_str()).expect("recorded");
        let want: Value =
            serde_json::from_str(recorded["response"]["body"].as_str().expect("body")).expect("JSON");
        let got = json(&post(to, path));
        for (field, value) in want.as_object().expect("an object") {
            let same = std::mem::discriminant(value) == std::mem::discriminant(&got[field]);
            assert!(same && (got[field] == "") == (*value == ""), "{path}: {field}: {got}");
        }
    }
}

#[test]
fn single_blocks_are_kept_and_removed_by_the_rules() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let to = socket(peer);
    let lines = upload(to, "block/put", &[b"one", b"two"]);
    assert_eq!(
        lines.text(),
        "{\"Key\":\"bafkreidwslb22nkaxoadyaqlhlxgntmiq4jdenhkbrxhcq6avxlt75br5u\",\"Size\":3}\n\
         {\"Key\":\"bafkreib7ytgp45cyodrmbwm7ohzq74dfnsg63va4yhl5hu3wwdn6nbpc6m\",\"Size\":3}\n"
    );
    // An unpinned block can be removed, even if it was only just written.
    let one = "bafkreidwslb22nkaxoadyaqlhlxgntmiq4jdenhkbrxhcq6avxlt75br5u";
    assert_eq!(post(to, &format!("block/rm?arg={one}")).text(), format!("{{\"Hash\":\"{one}\"}}\n"));
    assert_eq!(post(to, &format!("block/get?arg={one}&offline=true")).status, 500);
    // A pinned block cannot be removed, whether it is the root or a descendant.
    let folder = "{\"below\":{\"/\":\"bafkreib7ytgp45cyodrmbwm7ohzq74dfnsg63va4yhl5hu3wwdn6nbpc6m\"}}";
    let root =
        json(&upload(to, "dag/put", &[folder.as_bytes()]))["Cid"]["/"].as_str().expect("cid").to_owned();
    assert_eq!(post(to, &format!("pin/add?arg={root}")).status, 200);
    peer.wait_status(&root, "pinned", 1);
    let two = "bafkreib7ytgp45cyodrmbwm7ohzq74dfnsg63va4yhl5hu3wwdn6nbpc6m";
    for (cid, why) in [(root.as_str(), "pinned: recursive".to_owned()), (two, format!("pinned via {root}"))] {
        let line = json(&post(to, &format!("block/rm?arg={cid}&force=true")));
        assert_eq!((line["Hash"].as_str(), line["Error"].as_str()), (Some(cid), Some(why.as_str())));
        assert_eq!(post(to, &format!("block/stat?arg={cid}&offline=true")).status, 200);
    }
    assert_eq!(post(to, &format!("pin/rm?arg={root}")).status, 200);
    wait_for("the block to be free", PATIENCE, || {
        let line = json(&post(to, &format!("block/rm?arg={two}")));
        if line["Error"].is_null() {
            Ok(())
        } else {
            Err(line.to_string())
        }
    });
    // A restart does not bring it back.
    let mut cluster = cluster;
    cluster.peers[0].stop();
    cluster.peers[0].start(&["daemon"]);
    assert_eq!(post(to, &format!("block/get?arg={two}&offline=true")).status, 500);
    assert_eq!(post(to, &format!("block/get?arg={root}&offline=true")).status, 200);
}

#[test]
fn a_part_of_an_archive_is_kept_without_a_pin() {
    let cluster = Cluster::of(1);
    let to = socket(&cluster.peers[0]);
    let missing = "bafkreifzjut3te7nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e";
    let folder = format!("{{\"below\":{{\"/\":\"{missing}\"}}}}");
    let root = hash::cid_of(1, hash::DAG_JSON, folder.as_bytes());
    let archive =
        [car::header(&[root]), car::section_head(&root, folder.len()), folder.into_bytes()].concat();
    let import = |options: &str| upload(to, &format!("dag/import?{options}"), &[&archive]);
    let imported = import("local-only=true");
    assert_eq!((imported.status, imported.text().as_str()), (200, ""));
    assert_eq!(post(to, &format!("block/stat?arg={root}&offline=true")).status, 200);
    assert!(cluster.peers[0].pinned_cids().is_empty());
    assert!(import("local-only=true&pin-roots=true").text().contains("please drop one of them"));
    // Unsupported calls return an error that says so.
    for call in ["cid/format", "multibase/list", "provide/stat"] {
        let refused = post(to, call);
        assert_eq!((refused.status, refused.text().contains(" offer")), (500, true), "{call}");
    }
}

#[test]
fn content_inside_of_cids_is_read_up_to_kubo_s_limit() {
    let clusters = [Cluster::of(1), Cluster::of(1)];
    let [to, other] = clusters.each_ref().map(|cluster| socket(&cluster.peers[0]));
    let content = [b'x'; 128];
    let put = |content: &[u8]| json(&upload(to, "block/put?mhtype=identity", &[content]));
    let inline = put(&content)["Key"].as_str().expect("a CID").to_owned();
    let refused = put(&[b'x'; 129])["Message"].to_string();
    assert!(refused.contains("identity digest got 129 bytes, maximum 128"), "{refused}");
    // A folder as `ipfs add -r --inline --inline-limit 128` makes it.
    let folder = format!(
        "{{\"Data\":{{\"/\":{{\"bytes\":\"CAE\"}}}},\"Links\":[{{\"Hash\":{{\"/\":\"{inline}\"}},\"Name\":\"a\",\"Tsize\":128}}]}}"
    );
    let folder = json(&upload(to, "dag/put?store-codec=dag-pb", &[folder.as_bytes()]));
    let folder = folder["Cid"]["/"].as_str().expect("a CID");
    assert_eq!(post(to, &format!("cat?arg={folder}/a")).body, content);
    assert!(post(to, &format!("get?arg={folder}")).body.windows(128).any(|bytes| bytes == content));
    // Exported as a CAR, it can be pinned by another cluster and served by its gateway.
    let archive = post(to, &format!("dag/export?arg={folder}")).body;
    assert_eq!(json(&upload(other, "dag/import", &[&archive]))["Root"]["PinErrorMsg"], "");
    let peer = &clusters[1].peers[0];
    peer.wait_status(folder, "pinned", 1);
    let page = send(peer.gateway(), "GET", &format!("/ipfs/{folder}/a"), &[], None).expect("an answer");
    assert_eq!(page.body, content);
    // Such a CID cannot be a cluster pin itself, because 0.7 peers could not parse it.
    let refused = post(to, &format!("pin/add?arg={inline}"));
    assert!(refused.text().contains("at most 64 bytes inside a CID"), "{}", refused.text());
}

#[test]
fn thousands_of_pins_are_named_in_one_request() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    // What `ipfs pin ls -q | xargs ipfs pin rm` sends: up to 128 KiB of CIDs.
    let cids: Vec<String> = (0..2_700).map(support::cluster::cid_of).collect();
    let list = cids.join("\n");
    let imported = send(peer.rest(), "POST", "/pins", &[], Some(list.as_bytes())).expect("an answer");
    assert_eq!(imported.status, 200, "{}", imported.text());
    assert_eq!(peer.pinned_cids().len(), cids.len());
    let removed = post(socket(peer), &format!("pin/rm?arg={}", cids.join("&arg=")));
    assert_eq!(json(&removed)["Pins"].as_array().map(Vec::len), Some(cids.len()), "{}", removed.text());
    assert!(peer.pinned_cids().is_empty());
    // Other calls accept as many arguments.
    let blocks = post(socket(peer), &format!("block/rm?force=true&arg={}", cids.join("&arg=")));
    assert_eq!((blocks.status, blocks.text().lines().count()), (200, cids.len()));
}

#[test]
fn answers_that_clients_of_kubo_look_for() {
    let cluster = Cluster::of(1);
    let (peer, to) = (&cluster.peers[0], socket(&cluster.peers[0]));
    // The gateway's address.
    let gateway = peer.config()["api"]["gateway"]["http_listen_multiaddress"].clone();
    assert_eq!(json(&post(to, "config?arg=Addresses.Gateway"))["Value"], gateway);
    // The mode and modification time of added files.
    let part = |name: &str, about: &str, kind: &str, content: &[u8]| {
        let disposition = format!("form-data; name=\"file?{about}\"; filename=\"{name}\"");
        let headers = [("Content-Disposition", disposition), ("Content-Type", kind.to_owned())];
        (headers.map(|(name, value)| (name.to_owned(), value)).to_vec(), content.to_vec())
    };
    let parts = [
        part("d", "mode=0755&mtime=7&mtime-nsecs=9", "application/x-directory", b""),
        part("d%2Fa", "mode=0640", "application/octet-stream", b"content"),
    ];
    let (kind, body) = multipart(&parts);
    let headers = [("Content-Type".to_owned(), kind)];
    let added = send(to, "POST", "/api/v0/add?cid-version=1", &headers, Some(&body)).expect("an answer");
    let lines: Vec<Value> =
        added.text().lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    for line in &lines {
        assert_eq!(
            (&line["Mode"], &line["Mtime"], &line["MtimeNsecs"]),
            (&"0755".into(), &7.into(), &9.into())
        );
    }
    // The contents of a pinned folder are pinned indirectly.
    let [file, folder] = [0, 1].map(|n: usize| lines[n]["Hash"].as_str().expect("a CID"));
    peer.wait_status(folder, "pinned", 1);
    let stat = json(&post(to, &format!("files/stat?with-local=true&arg=/ipfs/{folder}")));
    assert_eq!((&stat["Local"], &stat["SizeLocal"]), (&true.into(), &stat["CumulativeSize"]));
    let listed = |query: &str| json(&post(to, &format!("pin/ls?arg={file}{query}")));
    let through = format!("indirect through {folder}");
    assert_eq!(listed("")["Keys"][file]["Type"], through.as_str());
    assert_eq!(listed("&type=indirect&stream=true")["Type"], through.as_str());
    assert!(listed("&type=recursive")["Message"].to_string().contains("is not pinned"));
    let nobody = post(to, "pin/ls?arg=bafkreifzjut3te7nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e");
    assert!(nobody.text().contains("is not pinned"), "{}", nobody.text());
    // Compressed downloads: a file, or an archive.
    let unpacked = |query: &str| {
        let answer = post(to, &format!("get?compress=true&arg={query}"));
        let mut content = Vec::new();
        let read = flate2::read::GzDecoder::new(&answer.body[..]).read_to_end(&mut content);
        read.map(|_| content).map_err(|_| answer.text())
    };
    assert_eq!(unpacked(file).expect("a gzip file"), b"content");
    let archive = unpacked(&format!("{folder}&archive=true&compression-level=9")).expect("a gzip file");
    assert!(archive.windows(7).any(|bytes| bytes == b"content"));
    assert!(unpacked(folder).expect_err("a folder").contains("file is not regular"));
    assert!(unpacked(&format!("{file}&compression-level=10")).expect_err("10").contains("between 1 and 9"));
    // Plain JSON, with Kubo's CID.
    let put = json(&upload(to, "dag/put?store-codec=json", &[b"{\"b\":1,\"a\":[1,2]}"]));
    let cid = put["Cid"]["/"].as_str().expect("a CID");
    assert_eq!(cid, "bagaaieraxfkttkfnawvyqnssiu44fzyalrx477zwbwh7lssbag5tqscr2zpa");
    assert_eq!(post(to, &format!("dag/get?arg={cid}/a/1")).text(), "2");
    // The locally stored size of an incomplete folder.
    assert_eq!(post(to, &format!("pin/rm?arg={folder}")).status, 200);
    wait_for("the file to be free", PATIENCE, || {
        let line = json(&post(to, &format!("block/rm?arg={file}")));
        line["Error"].is_null().then_some(()).ok_or_else(|| line.to_string())
    });
    let stat = json(&post(to, &format!("files/stat?with-local=true&arg=/ipfs/{folder}")));
    let (whole, here) = (stat["CumulativeSize"].as_u64(), stat["SizeLocal"].as_u64());
    assert!(stat["Local"].is_null() && here.is_some() && here < whole, "{stat}");
}

#[test]
fn the_client_s_limit_and_wish_are_honoured() {
    let cluster = Cluster::of(1);
    let to = socket(&cluster.peers[0]);
    let nobody = "bafkreifzjut3te7nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e";
    for call in ["cat", "get", "block/get", "block/stat", "dag/get", "ls", "dag/export"] {
        let started = Instant::now();
        let answer = post(to, &format!("{call}?arg={nobody}&timeout=300ms"));
        if call != "ls" {
            assert_eq!(answer.status, 500, "{call}: {}", answer.text());
            assert!(answer.text().contains("context deadline exceeded"), "{call}: {}", answer.text());
        }
        testkit::assert_in_time!(
            started.elapsed() < Duration::from_secs(10),
            "{call} took {:?}",
            started.elapsed()
        );
        let answer = post(to, &format!("{call}?arg={nobody}/x&offline=true"));
        assert_eq!(answer.status, 500, "{call}: {}", answer.text());
    }
    // Polled bandwidth statistics repeat until the timeout.
    let answer = post(to, "stats/bw?poll=true&interval=100ms&timeout=1s");
    let lines = answer.text().lines().count();
    assert!(lines <= 12, "{lines} lines");
    assert_eq!(answer.trailers.first().map(|(_, v)| v.as_str()), Some("context deadline exceeded"));
    testkit::assert_in_time!(lines >= 3, "{lines} lines");
}

/// A small, seeded pseudo-random generator.
struct Noise(u64);

impl Noise {
    fn next(&mut self, below: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % below.max(1)
    }

    fn pick<'a>(&mut self, from: &[&'a str]) -> &'a str {
        from[self.next(from.len())]
    }

    fn bytes(&mut self, below: usize) -> Vec<u8> {
        (0..self.next(below)).map(|_| self.next(256) as u8).collect()
    }
}

const CALLS: &[&str] = &[
    "cat",
    "get",
    "ls",
    "block/get",
    "block/stat",
    "block/rm",
    "dag/get",
    "dag/resolve",
    "dag/stat",
    "dag/export",
    "refs",
    "refs/local",
    "resolve",
    "version",
    "id",
    "commands",
    "config",
    "config/show",
    "key/list",
    "repo/version",
    "stats/repo",
    "stats/bw",
    "bitswap/stat",
    "bitswap/wantlist",
    "swarm/peers",
    "swarm/connect",
    "swarm/disconnect",
    "swarm/addrs",
    "swarm/addrs/local",
    "bootstrap/list",
    "files/ls",
    "shutdown",
    "nosuch",
    "repo",
    "",
    "repo/verify",
    "name/resolve",
    "object/get",
    "object/diff",
    "object/patch/add-link",
    "object/patch/rm-link",
    "x/y/z",
    "swarm/addrs/local/x",
];
const UPLOADS: &[&str] = &["block/put", "dag/put", "dag/import", "config/replace"];
const OPTIONS: &[&str] = &[
    "offset",
    "length",
    "arg",
    "stream",
    "encoding",
    "cid-base",
    "timeout",
    "offline",
    "format",
    "max-depth",
    "recursive",
    "unique",
    "edges",
    "output-codec",
    "input-codec",
    "store-codec",
    "mhtype",
    "mhlen",
    "cid-codec",
    "hash",
    "pin-roots",
    "stats",
    "resolve-type",
    "size",
    "headers",
    "upgrade-cidv0-in-output",
    "peer",
    "interval",
    "force",
    "archive",
    "compress",
    "compression-level",
    "peerid-base",
    "ipns-base",
    "flags",
    "verbose",
    "allow-big-block",
];

fn value(noise: &mut Noise, known: &[String]) -> String {
    let known: Vec<&str> = known.iter().map(String::as_str).collect();
    let base = match noise.next(4) {
        0 => noise.pick(&known).to_owned(),
        1 => format!(
            "/ipfs/{}/{}",
            noise.pick(&known),
            noise.pick(&["a", "..", "a/b/0", "%2F", "Links/0", "", "x"])
        ),
        2 => noise
            .pick(&[
                "true",
                "false",
                "",
                "0",
                "-1",
                "1",
                "9223372036854775807",
                "99999999999999999999",
                "1e3",
                "text",
                "json",
                "xml",
                "base58btc",
                "base2",
                "base256emoji",
                "z",
                "raw",
                "dag-json",
                "dag-pb",
                "v0",
                "0x55",
                "0xffffffffffffffff",
                "sha2-512",
                "identity",
                "md5",
                "1s",
                "1ns",
                "-5s",
                "<src> <dst>",
                "/ip4/127.0.0.1/tcp/1/p2p/x",
                "%00",
                "%ff",
                "nosuch",
                "/ipns/x",
                "/ipld/x",
                "self",
                "Identity.PrivKey",
                "Datastore..x",
            ])
            .to_owned(),
        _ => noise.bytes(40).iter().map(|b| format!("%{b:02x}")).collect(),
    };
    // Occasionally corrupt one byte.
    let mut bytes: Vec<u8> = base.into_bytes();
    if noise.next(4) == 0 && !bytes.is_empty() {
        let at = noise.next(bytes.len());
        bytes[at] = b"abcXYZ019%/&=+;"[noise.next(15)];
    }
    String::from_utf8(bytes).unwrap_or_default().replace([' ', '\r', '\n', '#'], "+")
}

#[test]
#[ignore = "slow: CPU time"]
fn no_noise_is_left_without_an_answer() {
    let mut cluster = Cluster::with(1, |_, config| {
        config["ipfs_connector"]["embedded"]["pin_timeout"] = Value::from("1s");
    });
    let to = socket(&cluster.peers[0]);
    let mut known = vec!["bafkqaaa".to_owned()];
    for json in [&b"{\"a\":{\"b\":[1,2]},\"Links\":[]}"[..], b"[[[]]]", b"\"text\""] {
        let answer = upload(to, "dag/put", &[json]);
        known.push(self::json(&answer)["Cid"]["/"].as_str().expect("cid").to_owned());
    }
    for codec in ["raw", "dag-pb", "dag-cbor", "dag-json", "git-raw"] {
        let answer = upload(to, &format!("block/put?cid-codec={codec}"), &[b"not at all what it says"]);
        known.push(self::json(&answer)["Key"].as_str().expect("key").to_owned());
    }
    // Include real folders and files too.
    let (kind, body) = multipart(&[file_part(&[7; 300_000])]);
    let added = send(
        to,
        "POST",
        "/api/v0/add?wrap-with-directory=true&cid-version=1",
        &[("Content-Type".into(), kind)],
        Some(&body),
    );
    for line in added.expect("added").text().lines() {
        let line: Value = serde_json::from_str(line).expect("JSON");
        known.push(line["Hash"].as_str().expect("hash").to_owned());
    }
    let seed = std::env::var("PINFOLD_SEED").ok().and_then(|s| s.parse().ok()).unwrap_or(20_261_121);
    let mut noise = Noise(seed);
    let mut statuses = std::collections::BTreeMap::<u16, usize>::new();
    for round in 0..3_000 {
        let uploads = noise.next(4) == 0;
        let mut path = format!("/api/v0/{}", noise.pick(if uploads { UPLOADS } else { CALLS }));
        if noise.next(12) == 0 {
            path.push_str(&format!("/{}", value(&mut noise, &known)));
        }
        // Limit the duration of every call.
        path.push_str("?timeout=300ms&stream-channels=true");
        for n in 0..noise.next(5) {
            let name = if n == 0 { "arg" } else { noise.pick(OPTIONS) };
            path.push_str(&format!("&{name}={}", value(&mut noise, &known)));
        }
        // Polling would never end, so disable that option.
        let path = path.replace("poll", "p0ll");
        let mut headers = Vec::new();
        let mut body = None;
        if uploads {
            let content = match noise.next(3) {
                0 => noise.bytes(2_000),
                1 => {
                    let mut text =
                        b"{\"a\":[1,{\"/\":\"bafkqaaa\"},{\"/\":{\"bytes\":\"AAEC\"}}],\"b\":1.5}".to_vec();
                    let at = noise.next(text.len());
                    text[at] = noise.next(256) as u8;
                    text
                }
                _ => {
                    let mut car = b"\x1a\xa2eroots\x80gversion\x01".to_vec();
                    car[0] = car.len() as u8 - 1;
                    car.extend([5, 1, 0x55, 0, 1, b'x']);
                    let at = noise.next(car.len());
                    car[at] = noise.next(256) as u8;
                    car
                }
            };
            let (kind, mut bytes) = multipart(&[file_part(&content)]);
            if noise.next(5) == 0 {
                bytes.truncate(noise.next(bytes.len()));
            }
            if noise.next(10) != 0 {
                headers.push(("Content-Type".to_owned(), kind));
            }
            body = Some(bytes);
        }
        let method =
            if noise.next(30) == 0 { noise.pick(&["GET", "PUT", "DELETE", "OPTIONS"]) } else { "POST" };
        let started = Instant::now();
        let answer = send(to, method, &path, &headers, body.as_deref());
        let answer = answer.unwrap_or_else(|e| panic!("seed {seed}, round {round}: {method} {path}: {e}"));
        testkit::assert_in_time!(
            started.elapsed() < Duration::from_secs(30),
            "seed {seed}, round {round}: {method} {path} took {:?}",
            started.elapsed()
        );
        if answer.status == 500 {
            let message: Value = serde_json::from_slice(&answer.body)
                .unwrap_or_else(|e| panic!("{path}: {e}: {}", answer.text()));
            assert_eq!(message["Type"], "error", "{path}: {message}");
            assert!(message["Message"].as_str().is_some_and(|m| !m.is_empty()), "{path}: {message}");
        }
        *statuses.entry(answer.status).or_default() += 1;
    }
    assert!(cluster.peers[0].is_running());
    assert!(!cluster.peers[0].log().contains("panicked"), "{}", cluster.peers[0].log());
    for status in [200, 400, 404, 405, 500] {
        assert!(statuses.get(&status).copied().unwrap_or(0) > 10, "{statuses:?}");
    }
}

/// A process's resident anonymous memory, in bytes.
fn resident(pid: u32) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("status");
    let line = text.lines().find(|l| l.starts_with("RssAnon:")).expect("RssAnon");
    let kib: u64 = line.split_whitespace().nth(1).expect("number").parse().expect("number");
    kib << 10
}

/// Starts a request and leaves its answer unread.
fn begin(to: SocketAddr, path: &str, headers: &str, body: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(to).expect("connected");
    stream.set_read_timeout(Some(PATIENCE)).expect("a limit");
    let head = format!("POST /api/v0/{path} HTTP/1.1\r\nHost: {to}\r\n{headers}\r\n");
    stream.write_all(head.as_bytes()).expect("sent");
    stream.write_all(body).expect("sent");
    stream
}

#[test]
#[ignore = "slow: CPU time"]
fn clients_that_read_slowly_or_go_away_cost_little_and_break_nothing() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let to = socket(peer);
    // A file larger than any socket buffer, with no duplicate blocks.
    let words = (1..=8_u64 << 20).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let content: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
    let (kind, body) = multipart(&[file_part(&content)]);
    let added = send(
        to,
        "POST",
        "/api/v0/add?cid-version=1&chunker=size-65536",
        &[("Content-Type".into(), kind)],
        Some(&body),
    );
    let cid = json(&added.expect("added"))["Hash"].as_str().expect("hash").to_owned();
    drop(body);
    let before = resident(peer.pid());
    // Several clients request the whole file and then stop reading.
    let mut waiting = Vec::new();
    for call in ["cat", "get", "dag/export", "cat", "get", "dag/export", "dag/stat", "refs/local"] {
        let mut stream = begin(to, &format!("{call}?arg={cid}"), "", b"");
        let mut first = [0; 400];
        let n = stream.read(&mut first).expect("a beginning");
        assert!(first[..n].starts_with(b"HTTP/1.1 200"), "{call}: {}", String::from_utf8_lossy(&first[..n]));
        waiting.push(stream);
    }
    std::thread::sleep(Duration::from_secs(2));
    let grown = resident(peer.pid()).saturating_sub(before);
    assert!(grown < 48 << 20, "{grown} bytes more for {} slow readers of 64 MiB", waiting.len());
    // A client that resumes reading gets the complete response.
    let mut rest = Vec::new();
    let mut cat = waiting.remove(0);
    cat.write_all(
        format!("POST /api/v0/version HTTP/1.1\r\nHost: {to}\r\nConnection: close\r\n\r\n").as_bytes(),
    )
    .expect("sent");
    cat.read_to_end(&mut rest).expect("read on");
    assert!(rest.len() > 64 << 20 && String::from_utf8_lossy(&rest[rest.len() - 400..]).contains("Version"));
    drop(waiting);
    // Aborted uploads.
    let form = "Content-Type: multipart/form-data; boundary=XX\r\nContent-Length: 1000000\r\n";
    let part = b"--XX\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\n";
    for call in ["block/put", "dag/put", "dag/import"] {
        for n in 0..20 {
            let mut stream = begin(to, call, form, part);
            if n % 2 == 0 {
                stream.write_all(&vec![b'x'; 10_000 * n]).expect("sent");
            }
        }
    }
    // Aborted downloads.
    for _ in 0..20 {
        for call in ["cat", "get", "dag/export", "refs/local"] {
            begin(to, &format!("{call}?arg={cid}"), "", b"");
        }
    }
    let part_stored = post(to, "refs/local").text().lines().count();
    assert!(part_stored >= 1_024, "{part_stored} blocks");
    let answer = post(to, &format!("cat?arg={cid}&offset=67108860"));
    assert_eq!(answer.body, content[67_108_860..]);
    // The peer releases the descriptors of the aborted requests.
    wait_for("the connections to be gone", PATIENCE, || {
        let open = std::fs::read_dir(format!("/proc/{}/fd", peer.pid())).expect("fd").count();
        if open < 60 {
            Ok(())
        } else {
            Err(format!("{open} open files"))
        }
    });
    assert!(!peer.log().contains("panicked"), "{}", peer.log());
}

#[test]
fn a_put_that_pins_can_answer_in_text() {
    let cluster = Cluster::with(1, |_, _| {});
    let to = socket(&cluster.peers[0]);
    for (call, content) in [("block/put?encoding=text", "1"), ("dag/put?enc=text", "2")] {
        let unpinned = upload(to, call, &[content.as_bytes()]).text();
        let pinned = upload(to, &format!("{call}&pin=true"), &[content.as_bytes()]);
        assert_eq!(pinned.text(), unpinned, "{call}");
        let listed = post(to, &format!("pin/ls?arg={}", unpinned.trim()));
        assert_eq!((pinned.status, listed.status), (200, 200), "{call}: {}", listed.text());
    }
}
