//! The HTTP gateway: recordings of Kubo's gateway, sites with `_redirects` rules, untrusted pages, and
//! unavailable content.

mod sites;

use crate::support;

use pinfold_base::runtime::block_on;
use pinfold_ipfs::car::{self, CarReader};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use support::cluster::{cid_of, golden, Cluster, Peer, PATIENCE};
use support::http::{multipart, pairs, send, send_over, Answer};
use support::kubo::KuboDaemon;
use support::wait_for;

/// Headers that clients act on.
const HEADERS: [&str; 17] = [
    "Accept-Ranges",
    "Access-Control-Allow-Headers",
    "Access-Control-Allow-Methods",
    "Access-Control-Allow-Origin",
    "Allow",
    "Cache-Control",
    "Content-Disposition",
    "Content-Length",
    "Content-Location",
    "Content-Range",
    "Content-Type",
    "Etag",
    "Location",
    "Transfer-Encoding",
    "X-Content-Type-Options",
    "X-Ipfs-Path",
    "X-Ipfs-Roots",
];

/// Sends a request. The `Host` header defaults to the address.
fn ask(to: SocketAddr, method: &str, path: &str, headers: &[(&str, &str)]) -> Answer {
    let stream = TcpStream::connect(to).expect("a gateway");
    stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a limit");
    let host = headers
        .iter()
        .find(|(name, _)| *name == "Host")
        .map_or(to.to_string(), |(_, host)| (*host).to_owned());
    let others = headers.iter().filter(|(name, _)| *name != "Host");
    let others: Vec<_> = others.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    send_over(stream, &host, method, path, &others, None).expect("an answer")
}

/// Imports a CAR into a peer's node without pinning it.
fn import(peer: &Peer, car: &[u8]) {
    let disposition = "form-data; name=\"file\"; filename=\"f\"".to_owned();
    let (kind, body) = multipart(&[(vec![("Content-Disposition".to_owned(), disposition)], car.to_vec())]);
    let path = "/api/v0/dag/import?pin-roots=false";
    let done = send(peer.proxy(), "POST", path, &[("Content-Type".to_owned(), kind)], Some(&body));
    let done = done.expect("an answer");
    assert_eq!((done.status, done.text().contains("rror")), (200, false), "{}", done.text());
}

/// The recorded exchanges, and the CARs with the content that they request.
fn recorded() -> (Value, Vec<Vec<u8>>) {
    let exchanges = serde_json::from_slice(&golden("gateway.json")).expect("JSON");
    let cars = String::from_utf8(golden("site.car.base64")).expect("text");
    let cars = cars
        .trim()
        .split("\n\n")
        .map(|car| data_encoding::BASE64.decode(car.replace('\n', "").as_bytes()).expect("base64"));
    (exchanges, cars.collect())
}

/// Whether this header may differ from the recording.
fn differs(header: &str, want: &Value, status: u64, ours: &Answer) -> bool {
    let made_by_kubo = want.get("page").is_some();
    let text = |name: &str| ours.header(name).unwrap_or_default();
    match header {
        // Errors must not be cached like content, or saved under a file name.
        "Cache-Control" | "Etag" | "Content-Disposition" if status >= 400 => true,
        // HTTP requires a 304 to repeat these headers.
        "Cache-Control" | "Etag" if status == 304 => true,
        // Our redirects and pages are shorter.
        "Content-Length"
        | "Content-Type"
        | "Cache-Control"
        | "Etag"
        | "Content-Disposition"
        | "X-Content-Type-Options"
            if (300..400).contains(&status) =>
        {
            true
        }
        "Etag" if made_by_kubo => text("Etag").starts_with("\"DirIndex-"),
        // Kubo's tag contains a hash of the CAR options, which we need not match.
        "Etag" if text("Etag").contains(".car.") => true,
        // An error has no alternative representation.
        "Content-Location" if status >= 400 => true,
        // Go sets the length of small responses where we use chunked encoding.
        "Content-Length" | "Transfer-Encoding" => ours.header("Transfer-Encoding").is_some(),
        // Non-ASCII characters do not survive in a header.
        "X-Ipfs-Path" => !text("Ipfs-Uri").is_empty() && text("X-Ipfs-Path").is_empty(),
        "X-Ipfs-Roots" => (300..400).contains(&status) || status >= 400,
        _ => false,
    }
}

fn play(to: SocketAddr, exchange: &Value) -> Vec<String> {
    let (request, want) = (&exchange["request"], &exchange["response"]);
    let headers = pairs(&request["headers"]);
    let headers: Vec<(&str, &str)> =
        headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let got = ask(to, &text(&request["method"]), &text(&request["path"]), &headers);
    let status = want["status"].as_u64().unwrap_or_default();
    if u64::from(got.status) != status {
        return vec![format!("status {}, not {status}: {:?}", got.status, got.text())];
    }
    let recorded = Answer { headers: pairs(&want["headers"]), ..Answer::default() };
    let mut wrong = Vec::new();
    for header in HEADERS {
        let (message, ours) = (recorded.header(header), got.header(header));
        // Headers that Kubo does not send are allowed.
        if message.is_some() && message != ours && !differs(header, want, status, &got) {
            wrong.push(format!("header {header}: {ours:?}, not {message:?}"));
        }
    }
    let tar = got.header("Content-Type").is_some_and(|kind| kind == "application/x-tar");
    if let Some(body) = want["body"].as_str() {
        // Ranges are not compared, because binary parts were recorded as text.
        if got.text() != body && got.header("Content-Range").is_none() {
            wrong.push(format!("body {:?}, not {body:?}", got.text()));
        }
    } else if want.get("page").is_none() && request["method"] != "HEAD" {
        let digest = data_encoding::HEXLOWER.encode(&Sha256::digest(&got.body));
        // Kubo's tar archives have timestamps and different names, so only check that ours is valid.
        let same = match tar {
            true => {
                tar::Archive::new(&got.body[..]).entries().is_ok_and(|mut all| all.all(|entry| entry.is_ok()))
            }
            false => want["length"] == got.body.len() as u64 && want["sha256"] == digest.as_str(),
        };
        if !same {
            wrong.push(format!("a body of {} bytes, not {}", got.body.len(), want["length"]));
        }
    }
    wrong
}

#[test]
fn it_answers_as_kubo_s_own_gateway() {
    let (recorded, cars) = recorded();
    let cluster = Cluster::of(1);
    for car in &cars {
        import(&cluster.peers[0], car);
    }
    let mut wrong = Vec::new();
    for (n, exchange) in recorded["exchanges"].as_array().expect("a list").iter().enumerate() {
        for fault in play(cluster.peers[0].gateway(), exchange) {
            let request = &exchange["request"];
            wrong.push(format!(
                "{n} {} {} {}: {fault}",
                request["method"], request["path"], request["headers"]
            ));
        }
    }
    assert!(wrong.is_empty(), "{} differences:\n{}", wrong.len(), wrong.join("\n"));
}

/// Verifies the blocks of a CAR and returns their codecs, in order.
fn blocks(car: Vec<u8>) -> Vec<u64> {
    block_on(async {
        let stream = futures::stream::iter([Ok(bytes::Bytes::from(car))]);
        let mut reader = CarReader::open(stream).await.expect("a CAR");
        let mut codecs = Vec::new();
        while let Some(block) = reader.next().await.expect("a block") {
            block.verify().expect("the hash that its CID names");
            codecs.push(block.cid.codec());
        }
        codecs
    })
}

#[test]
fn an_archive_has_the_blocks_that_were_asked_for_and_no_others() {
    let cluster = Cluster::with(1, |_, _| {});
    let peer = &cluster.peers[0];
    // Four leaves of 256 KiB, the last two the same.
    let leaves: Vec<u8> = [1_u8, 2, 3, 3].into_iter().flat_map(|n| vec![n; 256 << 10]).collect();
    let many: Vec<(String, Vec<u8>)> =
        (0..6_000).map(|n| (format!("many/{n:060}"), n.to_string().into_bytes())).collect();
    let mut files: Vec<(&str, &[u8])> =
        many.iter().map(|(name, content)| (name.as_str(), &content[..])).collect();
    files.push(("file", &leaves));
    let root = folder(peer, &files);
    let car = |path: &str, query: &str| {
        let answer = ask(peer.gateway(), "GET", &format!("/ipfs/{root}/{path}?format=car&{query}"), &[]);
        assert_eq!(answer.status, 200, "{path}?{query}");
        blocks(answer.body)
    };
    const PB: u64 = 0x70;
    const RAW: u64 = 0x55;
    // The folder's block, which proves the path, then the file's root block, then its leaves.
    assert_eq!(car("file", "dag-scope=all"), [PB, PB, RAW, RAW, RAW]);
    assert_eq!(car("file", "dag-scope=all&car-dups=y"), [PB, PB, RAW, RAW, RAW, RAW]);
    assert_eq!(car("file", "dag-scope=block"), [PB, PB]);
    for (bytes, leaves) in [("0:0", 1), ("262143:262144", 2), ("262144:*", 2), ("-1:*", 1), ("0:-262145", 3)]
    {
        let found = car("file", &format!("dag-scope=entity&entity-bytes={bytes}"));
        assert_eq!(found.len() - 2, leaves, "{bytes}");
    }
    // For a sharded folder, the CAR has all the shards but none of the files.
    let shards = car("many", "dag-scope=entity");
    assert!(shards.len() > 20 && shards.iter().all(|codec| *codec == PB), "{}", shards.len());
    let page = ask(peer.gateway(), "GET", &format!("/ipfs/{root}/many/"), &[]);
    assert_eq!(page.text().matches("class=\"ipfs-hash\"").count(), 6_000);
}

/// Adds named files as a folder, and returns its CID.
fn folder(peer: &Peer, files: &[(&str, &[u8])]) -> String {
    let parts: Vec<_> = files
        .iter()
        .map(|(name, content)| {
            let name = data_encoding::HEXUPPER.encode(name.as_bytes());
            let name: String =
                name.as_bytes().chunks(2).flat_map(|byte| ['%', byte[0] as char, byte[1] as char]).collect();
            let disposition = format!("form-data; name=\"file\"; filename=\"{name}\"");
            (vec![("Content-Disposition".to_owned(), disposition)], content.to_vec())
        })
        .collect();
    let (kind, body) = multipart(&parts);
    let path = "/add?wrap-with-directory=true&stream-channels=false&cid-version=1";
    let done =
        send(peer.rest(), "POST", path, &[("Content-Type".to_owned(), kind)], Some(&body)).expect("added");
    let done: Value = serde_json::from_slice(&done.body).unwrap_or_else(|_| panic!("{}", done.text()));
    done.as_array()
        .and_then(|all| all.last())
        .and_then(|last| last["cid"].as_str())
        .expect("a CID")
        .to_owned()
}

/// Starts two peers that keep one copy of everything, and waits until their IPFS nodes are connected.
fn pair_with_one_copy() -> Cluster {
    let cluster = Cluster::with(2, |_, config| {
        config["api"]["gateway"]["retrieval_timeout"] = "6s".into();
        config["cluster"]["replication_factor_min"] = 1.into();
        config["cluster"]["replication_factor_max"] = 1.into();
    });
    for peer in &cluster.peers {
        wait_for("a connection between their IPFS nodes", PATIENCE, || {
            let peers = send(peer.proxy(), "POST", "/api/v0/swarm/peers", &[], None)?.text();
            peers.contains("12D3Koo").then_some(()).ok_or(peers)
        });
    }
    cluster
}

#[test]
#[ignore = "slow: long waits"]
fn strangers_pages_and_names_do_no_harm() {
    let cluster = pair_with_one_copy();
    let rules = b"/old/* /new/:splat 302\n/* /404.html 404\n";
    let name = "<b>\"x\"\r\nSet-Cookie: a=b.txt";
    let root = folder(
        &cluster.peers[0],
        &[
            ("site/index.html", b"<script>alert(1)</script>"),
            ("site/404.html", b"not here"),
            ("site/_redirects", rules),
            ("site/\u{fc} b.txt", b"u\n"),
            (name, b"hostile\n"),
        ],
    );
    for peer in &cluster.peers {
        // One peer holds the content, and the other has to fetch it.
        let gateway = peer.gateway();
        let get = |path: &str, headers: &[(&str, &str)]| ask(gateway, "GET", path, headers);
        let page = get(&format!("/ipfs/{root}/"), &[]);
        let text = page.text();
        assert!(page.status == 200 && text.contains("Index of") && !text.contains("<b>"), "{text}");
        assert!(page
            .header("Content-Security-Policy")
            .is_some_and(|policy| policy.contains("default-src 'none'")));

        // When accessed by IP address, all content shares one origin, so scripts must be sandboxed.
        let shared = get(&format!("/ipfs/{root}/site/"), &[]);
        let policy = shared.header("Content-Security-Policy").unwrap_or_default();
        assert!(policy.starts_with("sandbox") && !policy.contains("same-origin"), "{policy}");
        let host = format!("{root}.ipfs.localhost:{}", gateway.port());
        let own = get("/site/", &[("Host", &host)]);
        assert_eq!((own.status, own.header("Content-Security-Policy")), (200, None));

        let named =
            get(&format!("/ipfs/{root}/site/index.html?filename=a%22%0D%0AX%3A+y&download=true"), &[]);
        let disposition = named.header("Content-Disposition").expect("a name");
        assert!(disposition.starts_with("attachment; filename=\"a___X: y\";"), "{disposition}");
        assert_eq!(named.header("X"), None);

        // `_redirects` applies only on a site's own origin, and only at the root of the content.
        let site = text
            .split("ipfs-hash")
            .find_map(|row| row.split_once("/ipfs/")?.1.split_once("?filename=site\""));
        let site = site.expect("the folder's CID").0;
        let host = format!("{site}.ipfs.localhost:{}", gateway.port());
        let moved = get("/old/a/b", &[("Host", &host)]);
        assert_eq!((moved.status, moved.header("Location").as_deref()), (302, Some("/new/a/b")));
        let missing = get("/nothing", &[("Host", &host)]);
        assert_eq!((missing.status, missing.text().as_str()), (404, "not here"));
        let plain = get(&format!("/ipfs/{site}/nothing"), &[]);
        assert!(plain.status == 404 && plain.text().starts_with("failed to resolve"), "{}", plain.text());
    }
    // Both the gateway and the REST API report unavailable content within seconds.
    for listener in [cluster.peers[1].gateway(), cluster.peers[1].rest()] {
        let started = Instant::now();
        let nobody = ask(listener, "GET", &format!("/ipfs/{}", cid_of(7)), &[]);
        assert_eq!(nobody.status, 504, "{}", nobody.text());
        testkit::assert_in_time!(started.elapsed() < Duration::from_secs(25), "{:?}", started.elapsed());
    }
}

#[test]
fn a_part_of_a_file_needs_no_other_part() {
    let cluster = pair_with_one_copy();
    let film: Vec<u8> = (1..5_u8).flat_map(|n| vec![n; 256 << 10]).collect();
    let root = folder(&cluster.peers[0], &[("film", &film)]);
    let car = ask(cluster.peers[0].gateway(), "GET", &format!("/ipfs/{root}/film?format=car"), &[]).body;
    // Another cluster gets all but the first leaf.
    let (root, part) = block_on(async {
        let mut reader =
            CarReader::open(futures::stream::iter([Ok(bytes::Bytes::from(car))])).await.expect("a CAR");
        let root = reader.roots()[0];
        let mut part = car::header(&[root]);
        while let Some(block) = reader.next().await.expect("a block") {
            if !block.data.starts_with(&[1; 9]) {
                part.extend_from_slice(&car::section_head(&block.cid, block.data.len()));
                part.extend_from_slice(&block.data);
            }
        }
        (root, part)
    });
    let elsewhere = Cluster::with(1, |_, config| {
        config["api"]["gateway"]["retrieval_timeout"] = "6s".into();
    });
    import(&elsewhere.peers[0], &part);
    let get = |headers: &[(&str, &str)]| {
        let started = Instant::now();
        let answer = ask(elsewhere.peers[0].gateway(), "GET", &format!("/ipfs/{root}"), headers);
        (answer, started.elapsed())
    };
    let (last, time) = get(&[("Range", "bytes=1048000-1048575")]);
    assert_eq!((last.status, last.body), (206, vec![4; 576]));
    testkit::assert_in_time!(time < Duration::from_secs(4), "{time:?}");
    // The whole file is unavailable, which must give an error rather than a truncated response.
    assert_eq!(get(&[]).0.status, 504);
}

#[test]
fn a_site_s_rules_count_as_in_kubo() {
    let cluster = Cluster::with(1, |_, _| {});
    let peer = &cluster.peers[0];
    let rules = b"/blog/:slug /articles/:slug.html 200\n/in/:code /login?code=:code 302\n/old /new\n\
        /app/* /app/ 200\n/* /404.html 404\n";
    let site = folder(
        peer,
        &[
            ("_redirects", rules),
            ("404.html", b"not here"),
            ("articles/first.html", b"the first"),
            ("app/index.html", b"the app"),
        ],
    );
    let host = format!("{site}.ipfs.localhost:{}", peer.gateway().port());
    let get = |path: &str, range: &str| {
        let mut headers = vec![("Host", host.as_str())];
        headers.extend((!range.is_empty()).then_some(("Range", range)));
        let answer = ask(peer.gateway(), "GET", path, &headers);
        (answer.status, answer.header("Location").unwrap_or_else(|| answer.text()))
    };
    assert_eq!(get("/blog/first", ""), (200, "the first".into()));
    assert_eq!(get("/in/a1", ""), (302, "/login?code=a1".into()));
    assert_eq!(get("/old?page=2", ""), (301, "/new?page=2".into()));
    assert_eq!(get("/app/settings/sound", ""), (200, "the app".into()));
    assert_eq!(get("/nothing", "bytes=0-2"), (404, "not here".into()));
}

#[test]
fn small_things_are_as_the_specification_has_them() {
    let cluster = Cluster::with(1, |_, _| {});
    let peer = &cluster.peers[0];
    let files: [(&str, &[u8]); 3] =
        [("empty", b""), ("holiday plan.txt", b"sea\n"), ("\u{105}/\u{119}", b"e\n")];
    let root = folder(peer, &files);
    let ask = |method: &str, path: &str, headers: &[(&str, &str)]| {
        ask(peer.gateway(), method, &format!("/ipfs/{root}/{path}"), headers)
    };
    let empty = ask("HEAD", "empty", &[]);
    assert_eq!((empty.status, empty.header("Content-Length").as_deref()), (200, Some("0")));
    assert_eq!(ask("GET", "empty", &[("Range", "bytes=0-99")]).status, 200);

    let plan = ask("GET", "holiday%20plan.txt", &[]);
    let tag = plan.header("Etag").expect("a tag");
    let status = |tag: &str| ask("GET", "holiday%20plan.txt", &[("If-Match", tag)]).status;
    assert_eq!((status(&tag), status("\"other\"")), (200, 412));
    // Use the file name from the link in the folder listing.
    let page = ask("GET", "", &[]).text();
    let link = page
        .split("?filename=")
        .find_map(|rest| rest.split_once('"').filter(|(name, _)| name.starts_with("holiday")));
    let named = ask("GET", &format!("holiday%20plan.txt?filename={}", link.expect("a link").0), &[]);
    let disposition = named.header("Content-Disposition").expect("a name");
    assert!(disposition.starts_with("inline; filename=\"holiday plan.txt\";"), "{disposition}");

    let moved = ask("GET", "%c4%85", &[]).header("Location");
    assert_eq!(moved, Some(format!("/ipfs/{root}/%C4%85/")));
    let record = ask("GET", "?format=ipns-record", &[]);
    assert_eq!(record.status, 400, "{}", record.text());
    let record = ask("GET", "", &[("Accept", "application/vnd.ipfs.ipns-record")]);
    assert_eq!(record.status, 400, "{}", record.text());

    let get = |path: &str, headers: &[(&str, &str)]| self::ask(peer.gateway(), "GET", path, headers);
    let name = get("/ipns/example.org/a", &[]);
    assert_eq!((name.status, name.text().contains("example.org")), (501, true), "{}", name.text());
    let uri = format!("/ipfs/?uri=ipfs%3A%2F%2F{root}%2Fa%2520b%3Fx%3D1");
    assert_eq!(get(&uri, &[]).header("Location"), Some(format!("/ipfs/{root}/a%20b?x=1")));
    let worker = [("Service-Worker", "script")];
    assert_eq!(
        (get(&format!("/ipfs/{root}"), &worker).status, get(&format!("/ipfs/{root}/empty"), &worker).status),
        (400, 200)
    );
}

#[test]
fn a_password_keeps_others_out() {
    let cluster = Cluster::with(1, |_, config| {
        config["api"]["gateway"]["basic_auth_credentials"] = serde_json::json!({ "ann": "sun and sea" });
    });
    let peer = &cluster.peers[0];
    let path = format!("/ipfs/{}/a", folder(peer, &[("a", b"for ann\n")]));
    let answer = |password: &str| {
        let pair = data_encoding::BASE64.encode(format!("ann:{password}").as_bytes());
        ask(peer.gateway(), "GET", &path, &[("Authorization", &format!("Basic {pair}"))])
    };
    let nobody = ask(peer.gateway(), "GET", &path, &[]);
    assert_eq!((nobody.status, answer("moon").status), (401, 401));
    assert!(nobody.header("WWW-Authenticate").is_some_and(|challenge| challenge.contains("Basic")));
    assert_eq!(answer("sun and sea").text(), "for ann\n");
    assert_eq!(ask(peer.gateway(), "OPTIONS", &path, &[]).status, 200, "browsers ask first, without it");
}

#[test]
#[ignore = "slow: CPU time"]
fn readers_that_do_not_read_keep_nobody_out() {
    let cluster = Cluster::with(1, |_, _| {});
    let peer = &cluster.peers[0];
    let film: Vec<u8> = (0..16_u8).flat_map(|n| vec![n; 1 << 20]).collect();
    let (gateway, path) = (peer.gateway(), format!("/ipfs/{}/film", folder(peer, &[("film", &film)])));
    let stuck: Vec<TcpStream> = (0..500)
        .map(|_| {
            let mut stream = TcpStream::connect(gateway).expect("a connection");
            // The write may fail, because connections over the limit are refused at once.
            let _ = write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\n\r\n");
            stream
        })
        .collect();
    wait_for("the whole film beside them", PATIENCE, || match send(gateway, "GET", &path, &[], None) {
        Ok(answer) if answer.status == 200 && answer.body == film => Ok(()),
        Ok(answer) => Err(format!("{} with {} bytes", answer.status, answer.body.len())),
        Err(error) => Err(error),
    });
    let status = std::fs::read_to_string(format!("/proc/{}/status", peer.pid())).expect("its status");
    let memory = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.trim().strip_suffix(" kB"));
    let memory: u64 = memory.and_then(|kb| kb.parse().ok()).expect("a number");
    assert!(memory < 250_000, "{memory} kB for {} readers", stuck.len());
}

#[test]
fn it_serves_what_a_kubo_beside_it_has() {
    let Some(kubo) = KuboDaemon::start(None) else { return };
    let cid = kubo.add(b"from kubo\n", &["--pin=false"]);
    let cluster = Cluster::with(1, |_, config| {
        let node = serde_json::json!({ "node_multiaddress": kubo.api.to_string() });
        config["ipfs_connector"] = serde_json::json!({ "ipfshttp": node });
    });
    let gateway = cluster.peers[0].gateway();
    assert_eq!(ask(gateway, "GET", &format!("/ipfs/{cid}"), &[]).text(), "from kubo\n");
    let nobody = ask(gateway, "GET", &format!("/ipfs/{}", cid_of(7)), &[]);
    assert_eq!(nobody.status, 504, "{}", nobody.text());
}
