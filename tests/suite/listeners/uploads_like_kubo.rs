//! Uploads with real-world options, names and archives must give the same CIDs as the real Kubo.

use crate::support;

use pinfold_ipfs::{car, unixfs::hash};
use serde_json::{json, Value};
use std::ffi::OsStr;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
use support::cluster::{ok, pinfold, Cluster, Peer, PATIENCE};
use support::http::{multipart, send, Answer};
use support::kubo::KuboDaemon;
use support::proxied::{behind, ipfs, ipfs_ok, Proxied};

/// Deterministic bytes that content-defined chunkers split into chunks of varied lengths.
fn content(length: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut next = move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state
    };
    (0..length / 8).flat_map(|_| next().to_le_bytes()).collect()
}

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

/// Uploads one file as a multipart form, to any of the APIs.
fn upload(to: SocketAddr, path: &str, name: &str, content: &[u8]) -> Answer {
    let disposition = format!("form-data; name=\"file\"; filename=\"{name}\"");
    let part = (vec![("Content-Disposition".to_owned(), disposition)], content.to_vec());
    let (kind, body) = multipart(&[part]);
    send(to, "POST", path, &[("Content-Type".into(), kind)], Some(&body)).expect("an answer")
}

/// The CID and name of the last thing that was added.
fn added(answer: &Answer) -> (String, String) {
    assert_eq!(answer.status, 200, "{}", answer.text());
    let last = answer.text().lines().last().map(str::to_owned).expect("a line");
    let last: Value = serde_json::from_str(&last).expect("JSON");
    let message = |one: &str, other: &str| last[one].as_str().or(last[other].as_str()).expect(one).to_owned();
    (message("cid", "Hash"), message("name", "Name"))
}

#[test]
#[ignore = "slow: CPU time"]
fn every_option_of_an_upload_gives_kubo_s_cid() {
    let Some(kubo) = KuboDaemon::start(None) else { return };
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let folder = cluster.folder.path().join("in");
    fs::create_dir_all(folder.join("sub")).expect("folders");
    for (name, length) in [("large", 3 << 20), ("small", 24), ("sub/some", 90_000), ("sub/tool", 400)] {
        fs::write(folder.join(name), content(length)).expect("a file");
    }
    fs::set_permissions(folder.join("sub/tool"), fs::Permissions::from_mode(0o750)).expect("a mode");
    let time = UNIX_EPOCH + Duration::new(1_234_567_890, 5);
    fs::File::open(folder.join("sub/some")).and_then(|file| file.set_modified(time)).expect("a time");
    let mut last = String::new();
    for options in [
        "--trickle",
        "--trickle --raw-leaves --chunker=size-10000",
        "--chunker=rabin",
        "--chunker=rabin-1000-20000-60000",
        "--chunker=buzhash --cid-version=1",
        "--chunker=size-1048576 --cid-version=1",
        "--hash=sha2-512",
        "--hash=sha3-256",
        "--hash=blake2b-256 --raw-leaves=false",
        "--hash=blake3",
        "--inline",
        "--inline --inline-limit=30 --cid-version=1",
        "--max-file-links=3 --chunker=size-100000",
        "--max-directory-links=1 --cid-version=1",
        "--mode=0600 --mtime=17",
        "--preserve-mode --preserve-mtime",
    ] {
        let mut args = vec!["add", "-rQ", "--progress=false"];
        args.extend(options.split(' '));
        args.push(text(&folder));
        let ours = ipfs_ok(peer, &args);
        assert_eq!(ours.trim(), kubo.ok(&args), "{options}");
        last = ours.trim().to_owned();
    }
    // The added content is listed as in Kubo, and both `pinfold` and `ipfs` can download it.
    let listed = |to: SocketAddr| {
        let answer = send(to, "POST", &format!("/api/v0/ls?arg={last}/sub"), &[], None).expect("an answer");
        serde_json::from_slice::<Value>(&answer.body).expect("JSON")["Objects"][0]["Links"].clone()
    };
    let port = kubo.api.to_string().rsplit('/').next().and_then(|port| port.parse().ok()).expect("a port");
    assert_eq!(listed(peer.proxy()), listed(SocketAddr::from(([127, 0, 0, 1], port))));
    let (one, other) = (cluster.path("by-pinfold"), cluster.path("by-ipfs"));
    ok(peer.ctl(&["get", "-o", text(&one), &last]));
    ipfs_ok(peer, &["get", "-o", text(&other), &last]);
    for (back, nanoseconds) in [(one, 5), (other, 0)] {
        let about = |name: &str| fs::metadata(back.join(name)).expect("a file");
        assert_eq!(about("sub/tool").permissions().mode() & 0o777, 0o750, "{}", back.display());
        let time = about("sub/some").modified().expect("a time");
        assert_eq!(time, UNIX_EPOCH + Duration::new(1_234_567_890, nanoseconds), "{}", back.display());
    }
}

#[test]
fn names_from_old_disks_are_kept_as_they_are() {
    let Some(kubo) = KuboDaemon::start(None) else { return };
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    // "Café" in Latin-1.
    let (folder, name) = (cluster.path("old"), OsStr::from_bytes(b"Caf\xe9.jpg"));
    fs::create_dir(&folder).expect("a folder");
    fs::write(folder.join(name), b"a picture").expect("a file");
    let root = kubo.ok(&["add", "-rQ", text(&folder)]);
    assert_eq!(ipfs_ok(peer, &["add", "-rQ", text(&folder)]).trim(), root);
    let by_us = ok(peer.ctl(&["add", "-r", "--quieter", text(&folder)]));
    assert_eq!(by_us.trim(), root);
    peer.wait_status(&root, "pinned", 1);
    assert!(ok(peer.ctl(&["ls", &root])).contains("jpg"));
    let back = cluster.path("back");
    ok(peer.ctl(&["get", "-o", text(&back), &root]));
    assert_eq!(fs::read(back.join(name)).expect("under its own name"), b"a picture");
    // Read one file, passing the raw bytes of its name on the command line.
    let mut path = root.clone().into_bytes();
    path.extend_from_slice(b"/Caf\xe9.jpg");
    let message = pinfold().args(["--host", &peer.url(), "cat"]).arg(OsStr::from_bytes(&path)).output();
    assert_eq!(ok(message.expect("pinfold")), "a picture");

    // In the other direction, import the folder that Kubo built.
    let archive = kubo.output(&["dag", "export", "--progress=false", &root]).stdout;
    let fresh = Cluster::of(1);
    let (cid, _) = added(&upload(fresh.peers[0].rest(), "/add?format=car", "old.car", &archive));
    assert_eq!(cid, root);
    fresh.peers[0].wait_status(&root, "pinned", 1);
}

#[test]
fn names_in_uploads_are_cleaned_as_kubo_cleans_them() {
    let Some(kubo) = KuboDaemon::start(None) else { return };
    let cluster = Cluster::of(1);
    let port = kubo.api.to_string().rsplit('/').next().and_then(|port| port.parse().ok()).expect("a port");
    let (kubo, peer) = (SocketAddr::from(([127, 0, 0, 1], port)), &cluster.peers[0]);
    for name in ["/tmp/myfile.txt", "%2Fa.bin", "50% off.jpg", "100%.txt", "a%20b", "a+b", "caf%C3%A9", "./x"]
    {
        let path = "/api/v0/add?wrap-with-directory=true&progress=false";
        let (wanted, _) = added(&upload(kubo, path, name, b"x"));
        assert_eq!(added(&upload(peer.proxy(), path, name, b"x")).0, wanted, "{name}");
        let path = "/add?wrap-with-directory=true";
        assert_eq!(added(&upload(peer.rest(), path, name, b"x")).0, wanted, "{name}");
    }
    // HTTP/1.0, as used by old proxies and small devices.
    let (kind, body) = multipart(&[(
        vec![("Content-Disposition".into(), "form-data; name=\"file\"; filename=\"f\"".into())],
        b"x".to_vec(),
    )]);
    for (to, path) in [(peer.proxy(), "/api/v0/add?progress=false"), (peer.rest(), "/add")] {
        let mut stream = TcpStream::connect(to).expect("the port is open");
        stream.set_read_timeout(Some(PATIENCE)).expect("a limit");
        let head =
            format!("POST {path} HTTP/1.0\r\nContent-Type: {kind}\r\nContent-Length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), &body].concat()).expect("sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("the connection ends with the answer");
        assert!(answer.starts_with("HTTP/1.0 200") && answer.trim_end().ends_with('}'), "{answer}");
        assert!(!answer.to_lowercase().contains("transfer-encoding"), "{answer}");
    }
    // Python's client capitalises booleans.
    let plain = upload(peer.proxy(), "/api/v0/add?trickle=False&pin=True", "f", b"x");
    assert_eq!(plain.status, 200, "{}", plain.text());
}

/// Wraps a CARv1 in a CARv2, whose header gives the payload's offset and length.
fn second_version(archive: &[u8]) -> Vec<u8> {
    let mut car = b"\x0a\xa1gversion\x02".to_vec();
    car.extend_from_slice(&[0; 16]);
    for number in [51, archive.len() as u64, 0] {
        car.extend_from_slice(&number.to_le_bytes());
    }
    car.extend_from_slice(archive);
    car
}

#[test]
fn archives_of_both_versions_are_taken_and_half_of_one_is_not() {
    let Some(kubo) = KuboDaemon::start(None) else { return };
    let root = kubo.add(&content(1 << 20), &[]);
    let archive = kubo.output(&["dag", "export", "--progress=false", &root]).stdout;
    for car in [archive.clone(), second_version(&archive)] {
        let cluster = Cluster::of(1);
        let peer = &cluster.peers[0];
        let cut =
            upload(peer.rest(), "/add?format=car&stream-channels=false", "a.car", &car[..car.len() - 9]);
        assert!(cut.status >= 400 && cut.text().contains("one that was cut off"), "{}", cut.text());
        assert!(peer.pinned_cids().is_empty());
        let file = cluster.path("a.car");
        fs::write(&file, &car).expect("a file");
        let message = ok(peer.ctl(&["add", "--format", "car", "--quieter", text(&file)]));
        assert_eq!(message.trim(), root);
        peer.wait_status(&root, "pinned", 1);
        assert_eq!(send_cat(peer, &root), content(1 << 20));
    }
}

#[test]
fn an_archive_that_lacks_a_block_is_refused_on_request() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let folder = cluster.path("folder");
    fs::create_dir(&folder).expect("a folder");
    for name in ["a", "b"] {
        fs::write(folder.join(name), name.repeat(1000)).expect("a file");
    }
    let root = ok(peer.ctl(&["add", "-rQ", text(&folder)]));
    let path = format!("/ipfs/{}?format=car&dag-scope=block", root.trim());
    let block = send(peer.rest(), "GET", &path, &[], None).expect("an answer").body;
    // This cluster already has the remaining blocks, while the second one does not.
    let there = upload(peer.rest(), "/add?format=car", "a.car", &block);
    assert_eq!(added(&there).0, root.trim());
    let other = Cluster::of(1);
    let refused =
        upload(other.peers[0].rest(), "/add?format=car&partial=false&stream-channels=false", "a.car", &block);
    assert!(refused.status >= 400 && refused.text().contains("lacks the block"), "{}", refused.text());
    assert!(other.peers[0].pinned_cids().is_empty());
}

fn send_cat(peer: &Peer, cid: &str) -> Vec<u8> {
    ipfs(peer, &["cat", cid]).output().expect("ipfs").stdout
}

#[test]
fn a_kubo_s_own_import_settings_decide_what_is_not_said() {
    let Some(fold) = Proxied::of(1) else { return };
    let (peer, kubo) = (fold.peer(0), &fold.kubos[0]);
    kubo.ok(&["config", "--json", "Import.CidVersion", "1"]);
    kubo.ok(&["config", "Import.UnixFSChunker", "size-100000"]);
    kubo.ok(&["config", "Import.HashFunction", "sha2-512"]);
    let file = fold.cluster.path("file");
    fs::write(&file, content(300_000)).expect("a file");
    let wanted = kubo.ok(&["add", "-Q", text(&file)]);
    assert_eq!(ok(peer.ctl(&["add", "--quieter", text(&file)])).trim(), wanted);
    assert_eq!(added(&upload(peer.rest(), "/add", "file", &content(300_000))).0, wanted);
    assert_eq!(ipfs_ok(peer, &["add", "-Q", text(&file)]).trim(), wanted);
    let told = kubo.ok(&["add", "-Q", "--hash=sha2-256", "--cid-version=0", text(&file)]);
    let ours = ok(peer.ctl(&["add", "--quieter", "--hash=sha2-256", "--cid-version=0", text(&file)]));
    assert_eq!(ours.trim(), told);
}

#[test]
fn a_kubo_that_asks_for_a_secret_gets_it() {
    let Some(mut kubo) = KuboDaemon::start(None) else { return };
    let cid = kubo.add(b"kept", &["--pin=false"]);
    kubo.kill();
    kubo.edit(|config| {
        let rights = json!({"AuthSecret": "basic:ann:word", "AllowedPaths": ["/api/v0"]});
        config["API"]["Authorizations"] = json!({"ann": rights});
    });
    kubo.run();
    let cluster = Cluster::with(1, |_, config| {
        behind(config, &[kubo.api.to_string()]);
        config["ipfs_connector"]["ipfshttp"]["api_auth"] = "basic:ann:word".into();
    });
    let peer = &cluster.peers[0];
    ok(peer.ctl(&["pin", "add", &cid]));
    peer.wait_status(&cid, "pinned", 1);
    // Check only that the daemon answers. Its pins may lag, and other tests cover them.
    assert!(String::from_utf8_lossy(&peer.ctl(&["doctor"]).stdout).contains(" answers: "));
    // The proxy does not lend the daemon's secret to its clients.
    let shown = send(peer.proxy(), "POST", "/api/v0/config/show", &[], None).expect("an answer");
    assert_eq!(shown.status, 403, "{}", shown.text());
    // A client with its own credentials can import, and the peer checks the DAG's completeness itself.
    let block = b"imported";
    let root = hash::cid_of(1, hash::RAW, block);
    let archive = [car::header(&[root]), car::section_head(&root, block.len()), block.to_vec()].concat();
    let (kind, body) =
        multipart(&[(vec![("Content-Disposition".into(), "form-data; name=\"a\"".into())], archive)]);
    let secret = format!("Basic {}", data_encoding::BASE64.encode(b"ann:word"));
    let headers = [("Content-Type".into(), kind), ("Authorization".into(), secret)];
    let imported =
        send(peer.proxy(), "POST", "/api/v0/dag/import", &headers, Some(&body)).expect("an answer");
    assert!(imported.text().contains("\"PinErrorMsg\":\"\""), "{}", imported.text());
    peer.wait_status(&root.to_string(), "pinned", 1);
    // The connection that watches the daemon needs the secret too.
    kubo.kill();
    peer.wait_status(&cid, "cluster_error", 1);
    kubo.run();
    peer.wait_status(&cid, "pinned", 1);
    assert!(!peer.log().contains("word") && !peer.log().contains("Access Denied"));
}
