//! Uploads that break off, repeat a name or find the store full: what they leave behind on each board, and
//! which of their blocks other uploads keep.

use crate::support;
use pinfold_ipfs::unixfs::hash;

use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use support::cluster::{ok, Cluster, Peer, PATIENCE};
use support::http::{multipart, send, Answer};
use support::node_cluster::{Node, NodeCluster};
use support::wait_for;

/// Bytes of one chunk of a file.
const CHUNK: usize = 262_144;

/// Pseudo-random chunks, different for each seed.
fn chunks(seed: u64, count: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut next = move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state
    };
    (0..count * CHUNK / 8).flat_map(|_| next().to_le_bytes()).collect()
}

/// The blocks on one board's disk.
fn blocks(peer: &Peer) -> BTreeSet<String> {
    let answer = send(peer.proxy(), "POST", "/api/v0/refs/local", &[], None).expect("an answer");
    assert_eq!(answer.status, 200, "{}", answer.text());
    let line =
        |line: &str| serde_json::from_str::<Value>(line).expect("JSON")["Ref"].as_str().map(str::to_owned);
    answer.text().lines().filter_map(line).collect()
}

/// Collects garbage on this board, or on all.
fn collect(peer: &Peer, local: bool) {
    let answer = peer.json("POST", &format!("/ipfs/gc?local={local}"));
    let failed = |peer: &Value| peer["error"].as_str().is_some_and(|error| !error.is_empty());
    let peers = answer["peer_map"].as_object().expect("peers");
    assert!(!peers.values().any(failed), "{answer}");
}

fn part(name: &str, content: &[u8]) -> (Vec<(String, String)>, Vec<u8>) {
    let disposition = format!("form-data; name=\"file\"; filename=\"{name}\"");
    let kind = "application/octet-stream".to_owned();
    (vec![("Content-Disposition".into(), disposition), ("Content-Type".into(), kind)], content.to_vec())
}

fn add(to: std::net::SocketAddr, path: &str, files: &[(&str, &[u8])]) -> Answer {
    let parts: Vec<_> = files.iter().map(|(name, content)| part(name, content)).collect();
    let (kind, body) = multipart(&parts);
    send(to, "POST", path, &[("Content-Type".into(), kind)], Some(&body)).expect("an answer")
}

/// An upload that stops before its end.
struct Half {
    stream: TcpStream,
    rest: Vec<u8>,
}

impl Half {
    /// Sends all of a file but its last byte.
    fn begin(peer: &Peer, content: &[u8]) -> Half {
        let (kind, body) = multipart(&[part("f", content)]);
        let end = body.windows(4).position(|w| w == b"\r\n\r\n").expect("a head") + 4 + content.len() - 1;
        let mut stream = TcpStream::connect(peer.rest()).expect("the port is open");
        stream.set_read_timeout(Some(PATIENCE)).expect("a limit");
        let head = format!(
            "POST /add?raw-leaves=true HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: {kind}\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(&body[..end])).expect("sent");
        Half { stream, rest: body[end..].to_vec() }
    }

    /// Sends the rest, and returns the response.
    fn end(mut self) -> String {
        self.stream.write_all(&self.rest).expect("sent");
        let mut answer = Vec::new();
        self.stream.read_to_end(&mut answer).expect("an answer");
        String::from_utf8_lossy(&answer).into_owned()
    }
}

/// Waits until each board has more than `more_than` blocks, and returns each board's blocks.
fn wait_blocks(peers: &[Peer], more_than: usize) -> Vec<BTreeSet<String>> {
    let have = |peer: &Peer| {
        wait_for("blocks of an upload", PATIENCE, || match blocks(peer) {
            found if found.len() > more_than => Ok(found),
            found => Err(format!("{} blocks", found.len())),
        })
    };
    peers.iter().map(have).collect()
}

#[test]
fn what_was_removed_goes_with_the_next_collection() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let content = chunks(1, 4);
    for _ in 0..2 {
        assert_eq!(add(peer.rest(), "/add", &[("f", &content)]).status, 200);
    }
    let cid = peer.pinned_cids().remove(0);
    collect(peer, false);
    assert!(blocks(peer).len() > 4, "a pin holds them");
    peer.json("DELETE", &format!("/pins/{cid}"));
    collect(peer, false);
    assert_eq!(blocks(peer), BTreeSet::new());
}

#[test]
#[ignore = "slow: CPU time"]
fn an_upload_that_breaks_off_leaves_garbage_only_and_takes_nothing_from_others() {
    let mut cluster = Cluster::of(3);
    let shared = chunks(1, 12);
    // This upload stays open throughout, and starts with the same chunks as those that break off.
    let content = [shared.clone(), chunks(2, 20)].concat();
    let own =
        BTreeSet::from_iter(content.chunks(CHUNK).map(|chunk| hash::cid_of(1, hash::RAW, chunk).to_string()));
    let running = Half::begin(&cluster.peers[0], &content);
    // An import holds back up to 16 chunks, to hash them together.
    let needed = wait_blocks(&cluster.peers, 15);
    let gone = |what: &str, peers: &[Peer], needed: &[BTreeSet<String>]| {
        for (peer, needed) in peers.iter().zip(needed) {
            // A board may learn a moment later that the upload has ended.
            wait_for(what, PATIENCE, || {
                collect(peer, true);
                let now = blocks(peer);
                assert!(now.is_superset(needed), "{what}: a running upload has lost blocks");
                let left = now.difference(&own).count();
                if left == 0 {
                    Ok(())
                } else {
                    Err(format!("{left} blocks are left"))
                }
            });
        }
    };
    // The client disconnects.
    let broken = Half::begin(&cluster.peers[1], &[shared.clone(), chunks(3, 28)].concat());
    wait_blocks(&cluster.peers, 24);
    drop(broken);
    gone("the client went away", &cluster.peers, &needed);
    // The rest of the body is not a valid form.
    let mut broken = Half::begin(&cluster.peers[1], &[shared.clone(), chunks(4, 28)].concat());
    wait_blocks(&cluster.peers, 24);
    broken.rest.fill(b'x');
    let message = broken.end();
    assert!(message.contains("multipart") || message.contains("form"), "{message}");
    gone("the form was broken", &cluster.peers, &needed);
    // The board that takes the upload is killed.
    let broken = Half::begin(&cluster.peers[2], &[shared, chunks(5, 28)].concat());
    wait_blocks(&cluster.peers, 24);
    cluster.peers[2].kill();
    gone("the importer was killed", &cluster.peers[..2], &needed);
    drop(broken);
    cluster.peers[2].start(&["daemon"]);
    // The restarted board has dropped out of the running upload, which finishes on the others.
    let message = running.end();
    assert!(message.contains("\"cid\""), "{message}");
    let cid = cluster.peers[0].pinned_cids().remove(0);
    cluster.peers[0].wait_status(&cid, "pinned", 3);
    for peer in &cluster.peers {
        collect(peer, true);
        assert_eq!(blocks(peer).len(), 33, "32 chunks and their root");
    }
}

#[test]
fn an_upload_that_the_store_has_no_room_for_takes_none() {
    let cluster = Cluster::with(1, |_, config| {
        config["ipfs_connector"]["embedded"]["storage_max"] = "12MB".into();
    });
    let peer = &cluster.peers[0];
    for seed in 1..3 {
        let refused = add(peer.rest(), "/add", &[("large", &chunks(seed, 80))]);
        assert!(refused.status == 507 && refused.text().contains("storage_max"), "{}", refused.text());
    }
    assert_eq!(peer.pinned_cids(), Vec::<String>::new());
    // The space is available again without a manual garbage collection.
    let taken = add(peer.rest(), "/add", &[("small", &chunks(3, 20))]);
    assert_eq!(taken.status, 200, "{}", taken.text());
    collect(peer, false);
    assert_eq!(blocks(peer).len(), 21, "20 chunks and their root");
}

#[test]
fn a_kubo_is_not_told_to_collect_garbage_while_an_upload_comes_in() {
    let Some(fold) = NodeCluster::of(1, Node::Kubo, |_, _| {}) else { return };
    let (peer, content) = (fold.peer(0), chunks(1, 40));
    let stored = || fold.kubos[0].ok(&["refs", "local"]).lines().count();
    let before = stored();
    let running = Half::begin(peer, &content);
    // Wait for the upload to start, because one that arrives during a garbage collection is refused itself.
    wait_for("blocks of the upload", PATIENCE, || match stored() {
        now if now > before => Ok(()),
        now => Err(format!("{now} blocks")),
    });
    wait_for("a refusal", PATIENCE, || match peer.json("POST", "/ipfs/gc").to_string() {
        answer if answer.contains("an upload to this peer's IPFS daemon is in progress") => Ok(()),
        answer => Err(answer),
    });
    let message = running.end();
    assert!(message.contains("\"cid\""), "{message}");
    collect(peer, false);
    let cid = peer.pinned_cids().remove(0);
    peer.wait_status(&cid, "pinned", 1);
    assert_eq!(peer.ctl(&["cat", &cid]).stdout, content);
}

#[test]
fn files_of_one_name_are_each_added_and_never_replace_each_other_in_a_folder() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let files: [(&str, &[u8]); 2] = [("p.jpg", b"1"), ("p.jpg", b"2")];
    for (to, path, keys) in
        [(peer.proxy(), "/api/v0/add", ["Hash", "Name"]), (peer.rest(), "/add", ["cid", "name"])]
    {
        let answer = add(to, path, &files).text();
        let lines: Vec<Value> =
            answer.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        let lines: Vec<_> = lines.iter().map(|l| keys.map(|key| l[key].as_str().expect(key))).collect();
        assert_eq!(lines.len(), 2, "{answer}");
        assert!(lines.iter().all(|[_, name]| *name == "p.jpg"), "{answer}");
        let mut cids: Vec<_> = lines.iter().map(|[cid, _]| (*cid).to_owned()).collect();
        cids.sort();
        assert_eq!(peer.pinned_cids(), cids);
        cids.iter().for_each(|cid| drop(peer.json("DELETE", &format!("/pins/{cid}"))));
    }
    for (to, path) in [(peer.proxy(), "/api/v0/add?"), (peer.rest(), "/add?")] {
        for same in [files, [("d%2Fp", b"1"), ("d%2Fp", b"2")], [("d%2Fp", b"1"), ("d%2Fp%2Fq", b"2")]] {
            let answer = add(to, &format!("{path}wrap-with-directory=true&progress=false"), &same);
            assert!(
                answer.text().contains("twice") || answer.trailers.iter().any(|(_, v)| v.contains("twice"))
            );
        }
    }
    assert_eq!(peer.pinned_cids(), Vec::<String>::new());
}

#[test]
fn what_a_link_says_of_a_size_is_a_hint() {
    let cluster = Cluster::of(1);
    let (peer, at) = (&cluster.peers[0], cluster.path("out"));
    let content = b"more than nothing\n";
    let put = |path: &str, content: &[u8]| {
        let answer = add(peer.proxy(), &format!("/api/v0/{path}"), &[("f", content)]);
        assert_eq!(answer.status, 200, "{}", answer.text());
        serde_json::from_slice::<Value>(&answer.body).expect("JSON")
    };
    let leaf = put("block/put?cid-codec=raw", content)["Key"].as_str().expect("cid").to_owned();
    for message in ["", ",\"Tsize\":0", ",\"Tsize\":3", ",\"Tsize\":4000000000"] {
        let link = format!("{{\"Hash\":{{\"/\":\"{leaf}\"}},\"Name\":\"a\"{message}}}");
        let folder = format!("{{\"Data\":{{\"/\":{{\"bytes\":\"CAE\"}}}},\"Links\":[{link}]}}");
        let root = put("dag/put?store-codec=dag-pb", folder.as_bytes());
        let root = root["Cid"]["/"].as_str().expect("cid");
        let listed = ok(peer.ctl(&["ls", root]));
        assert!(listed.contains(&format!(" {} a", content.len())), "{message}: {listed}");
        let _ = std::fs::remove_dir_all(&at);
        ok(peer.ctl(&["get", root, "-o", at.to_str().expect("UTF-8")]));
        assert_eq!(std::fs::read(at.join("a")).expect("the file"), content, "{message}");
        assert_eq!(ok(peer.ctl(&["cat", &format!("{root}/a")])).as_bytes(), content);
        let range = [("Range".to_owned(), "bytes=5-8".to_owned())];
        let path = format!("/ipfs/{root}/a");
        assert_eq!(send(peer.rest(), "GET", &path, &range, None).expect("an answer").text(), "than");
        let tar =
            send(peer.proxy(), "POST", &format!("/api/v0/get?arg={root}"), &[], None).expect("an answer");
        assert!(tar.body.windows(content.len()).any(|w| w == content), "{message}");
    }
}
