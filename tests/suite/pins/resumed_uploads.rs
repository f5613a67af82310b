//! Resumable uploads (`/uploads`): pieces that break off at any byte, hanging connections, clients that never
//! return, and a peer that is killed. The result must be the same as with `POST /add`.

use crate::support;

use serde_json::{json, Value};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use support::cluster::{Cluster, Peer, PATIENCE, SECRET};
use support::files::becomes;
use support::http::{multipart, send, Answer};
use support::wait_for;

const PIECE: &str = "application/offset+octet-stream";

/// Pseudo-random bytes, different for each seed.
fn noise(seed: u64, count: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut next = move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state
    };
    (0..count.div_ceil(8)).flat_map(|_| next().to_le_bytes()).take(count).collect()
}

/// The content type and body of a multipart form with these files.
fn form(files: &[(&str, &[u8])]) -> (String, Vec<u8>) {
    let part = |(name, content): &(&str, &[u8])| {
        let disposition = format!("form-data; name=\"file\"; filename=\"{name}\"");
        (vec![("Content-Disposition".to_owned(), disposition)], content.to_vec())
    };
    multipart(&files.iter().map(part).collect::<Vec<_>>())
}

fn ask(peer: &Peer, method: &str, path: &str, headers: &[(&str, &str)], body: Option<&[u8]>) -> Answer {
    let headers: Vec<_> = headers.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    send(peer.rest(), method, path, &headers, body).expect("an answer")
}

/// Creates an upload, and returns its path.
fn begin(peer: &Peer, query: &str, kind: &str, length: usize) -> String {
    let headers =
        [("Content-Type", kind), ("Upload-Length", &length.to_string()), ("Tus-Resumable", "1.0.0")];
    let begun = ask(peer, "POST", &format!("/uploads?{query}"), &headers, Some(b""));
    assert_eq!(begun.status, 201, "{}", begun.text());
    assert_eq!(begun.header("Tus-Resumable").as_deref(), Some("1.0.0"));
    format!("/{}", begun.header("Location").expect("its place"))
}

fn patch(peer: &Peer, place: &str, offset: usize, piece: &[u8]) -> Answer {
    let headers = [("Content-Type", PIECE), ("Upload-Offset", &offset.to_string())];
    ask(peer, "PATCH", place, &headers, Some(piece))
}

fn offset(answer: &Answer) -> usize {
    answer.header("Upload-Offset").expect("an offset").parse().expect("a number")
}

/// Announces a piece but sends only part of it, and returns the open connection.
fn half(peer: &Peer, place: &str, offset: usize, announced: usize, piece: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(peer.rest()).expect("the port is open");
    stream.set_read_timeout(Some(PATIENCE)).expect("a limit");
    let head = format!(
        "PATCH {place} HTTP/1.1\r\nHost: localhost\r\nContent-Type: {PIECE}\r\nUpload-Offset: {offset}\r\n\
         Content-Length: {announced}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(piece)).expect("sent");
    stream
}

/// Waits for the result of an upload whose content has all been sent.
fn outcome(peer: &Peer, place: &str) -> Answer {
    wait_for("the answer", PATIENCE, || match ask(peer, "GET", place, &[], None) {
        answer if answer.status == 202 => Err("it is at work".into()),
        answer => Ok(answer),
    })
}

/// How many blocks a board has.
fn blocks(peer: &Peer) -> usize {
    let answer = send(peer.proxy(), "POST", "/api/v0/refs/local", &[], None).expect("an answer");
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.text().lines().count()
}

/// Collects garbage on a board, and returns the number of blocks left.
fn blocks_left(peer: &Peer) -> usize {
    peer.json("POST", "/ipfs/gc?local=true");
    blocks(peer)
}

fn wait_empty(peer: &Peer) {
    wait_for("no block is left", PATIENCE, || match blocks_left(peer) {
        0 => Ok(()),
        left => Err(format!("{left} blocks")),
    });
}

#[test]
fn an_upload_that_breaks_off_at_any_byte_ends_as_one_that_came_whole() {
    let cluster = Cluster::of(2);
    let peer = &cluster.peers[0];
    let (large, small) = (noise(1, 3_000_001), noise(2, 777));
    let (kind, body) = form(&[("trip%2Flarge", &large), ("trip%2Fsmall", &small), ("trip%2Fempty", b"")]);
    let query = "name=trip&raw-leaves=true";
    let place = begin(peer, query, &kind, body.len());
    assert_eq!(offset(&ask(peer, "HEAD", &place, &[], None)), 0);

    // The start of the closing boundary. Nothing after it matters.
    let end = body.len() - 27;
    let mut at = 0;
    for until in [1, 30, 131, 70_000, 1_500_003, end - 1, end + 5, body.len() - 1] {
        // Drop the connection, which may lose some of the bytes sent.
        drop(half(peer, &place, at, body.len() - at, &body[at..until]));
        let reached = ask(peer, "HEAD", &place, &[], None);
        assert_eq!((reached.status, reached.header("Upload-Length")), (200, Some(body.len().to_string())));
        at = offset(&reached);
        // Bytes from the dropped connection may still arrive and move the offset, so retry.
        wait_for("the rest of the piece", PATIENCE, || {
            assert!(at <= until, "{at} after {until}");
            let taken = patch(peer, &place, at, &body[at..until]);
            at = offset(&taken);
            if taken.status == 204 {
                Ok(())
            } else {
                Err(taken.text())
            }
        });
        assert_eq!(at, until);
        // An offset that would repeat or skip a byte is refused.
        for wrong in [at + 1, at - 1] {
            let refused = patch(peer, &place, wrong, b"x");
            assert_eq!((refused.status, offset(&refused)), (409, at), "{}", refused.text());
            assert!(refused.text().contains(&format!("continues at byte {at}")), "{}", refused.text());
        }
        if at < end {
            let early = ask(peer, "GET", &place, &[], None);
            assert_eq!((early.status, offset(&early)), (409, at), "{}", early.text());
            assert_eq!(peer.pinned_cids(), Vec::<String>::new(), "nothing is pinned before its end");
        }
    }
    assert_eq!(patch(peer, &place, at, &body[at..]).status, 204);

    let first = outcome(peer, &place);
    assert_eq!(first.status, 200, "{}", first.text());
    let again = outcome(peer, &place);
    let added = ask(peer, "POST", &format!("/add?{query}"), &[("Content-Type", &kind)], Some(&body));
    assert_eq!((again.text(), added.text()), (first.text(), first.text()), "the answer of /add, each time");
    let root = first.text().lines().last().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let root = root.expect("a line")["cid"].as_str().expect("a CID").to_owned();
    assert_eq!(peer.pinned_cids(), [root.as_str()]);
    peer.wait_status(&root, "pinned", 2);
    for (name, content) in [("large", &large), ("small", &small)] {
        assert!(cluster.peers[1].ctl(&["cat", &format!("{root}/{name}")]).stdout == *content, "{name}");
    }
}

#[test]
fn a_piece_that_comes_too_late_does_not_interrupt_the_next_one() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let (kind, body) = form(&[("file", &noise(1, 1_000))]);
    let place = begin(peer, "name=file", &kind, body.len());
    let mut current = half(peer, &place, 0, body.len(), &body[..100]);
    wait_for("the first bytes", PATIENCE, || match offset(&ask(peer, "GET", &place, &[], None)) {
        100 => Ok(()),
        other => Err(other.to_string()),
    });
    assert_eq!(patch(peer, &place, 0, &body[..10]).status, 409);
    current.write_all(&body[100..]).expect("sent");
    let mut status = [0; 12];
    std::io::Read::read_exact(&mut current, &mut status).expect("an answer");
    assert_eq!(&status, b"HTTP/1.1 204");
}

/// Follows the examples in the manuals of tus-js-client and tuspy.
#[test]
fn clients_of_the_tus_protocol_send_the_file_itself() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let content = noise(3, 700_001);
    let begin = |length: usize, metadata: &str| {
        let length = length.to_string();
        let headers =
            [("Tus-Resumable", "1.0.0"), ("Upload-Length", length.as_str()), ("Upload-Metadata", metadata)];
        let begun = ask(peer, "POST", "/uploads/", &headers, Some(b""));
        assert_eq!(begun.status, 201, "{}", begun.text());
        // `Location` is relative to the request URL.
        format!("/uploads/{}", begun.header("Location").expect("its place"))
    };
    let cid = |place: &str| {
        let answer = outcome(peer, place);
        let line =
            answer.text().lines().last().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        line.unwrap_or_else(|| panic!("{answer:?}"))["cid"].as_str().expect("a CID").to_owned()
    };
    // The file name is "50% off.jpg" in Base64.
    let place = begin(content.len(), "filetype aW1hZ2UvanBlZw==,filename NTAlIG9mZi5qcGc=,is_private");
    assert_eq!(patch(peer, &place, 0, &content[..300_000]).status, 204);
    assert_eq!(offset(&ask(peer, "HEAD", &place, &[], None)), 300_000);
    let rest = [("Content-Type", PIECE), ("Upload-Offset", "300000"), ("X-HTTP-Method-Override", "PATCH")];
    assert_eq!(ask(peer, "POST", &place, &rest, Some(&content[300_000..])).status, 204);
    let file = cid(&place);
    assert!(peer.ctl(&["cat", &file]).stdout == content);
    assert_eq!(peer.json("GET", &format!("/allocations/{file}"))["name"], "50% off.jpg");
    let empty = cid(&begin(0, ""));
    assert_eq!(peer.ctl(&["cat", &empty]).stdout, b"");
    let wrong = [("Upload-Length", "1"), ("Upload-Metadata", "filename %")];
    let refused = ask(peer, "POST", "/uploads", &wrong, Some(b""));
    assert!(refused.status == 400 && refused.text().contains("base64"), "{}", refused.text());
}

#[test]
fn whoever_comes_back_need_not_wait_for_the_end_of_a_dead_connection() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let (kind, body) = form(&[("f", &noise(1, 600_000))]);
    let place = begin(peer, "", &kind, body.len());
    let mut hanging = half(peer, &place, 0, body.len(), &body[..200_000]);
    let reached = wait_for("what was sent", PATIENCE, || {
        let asked = Instant::now();
        let reached = offset(&ask(peer, "HEAD", &place, &[], None));
        testkit::assert_in_time!(asked.elapsed() < Duration::from_secs(20), "it waits for the other one");
        if reached > 0 {
            return Ok(reached);
        }
        // The `HEAD` request overtook the piece, so send the piece again.
        hanging = half(peer, &place, 0, body.len(), &body[..200_000]);
        Err("nothing yet".into())
    });
    assert_eq!(patch(peer, &place, reached, &body[reached..]).status, 204);
    let mut message = [0; 12];
    hanging.read_exact(&mut message).expect("an answer");
    assert_eq!(&message, b"HTTP/1.1 409");
    assert_eq!(outcome(peer, &place).status, 200);
}

#[test]
fn what_nobody_goes_on_with_is_garbage() {
    let mut cluster = Cluster::of(2);
    let peer = &cluster.peers[0];
    let (kind, body) = form(&[("f", &noise(1, 9_000_000))]);
    let most = body.len() - 100;
    let begun = |peer: &Peer| {
        let place = begin(peer, "", &kind, body.len());
        assert_eq!(patch(peer, &place, 0, &body[..most]).status, 204);
        // A piece is acknowledged before its blocks are stored.
        becomes(true, || blocks(peer) > 0);
        place
    };
    // The client cancels the upload.
    let place = begun(peer);
    assert!(blocks_left(peer) > 0, "a running upload keeps its blocks");
    assert_eq!(ask(peer, "DELETE", &place, &[], None).status, 204);
    for (method, body) in [("GET", None), ("HEAD", None), ("DELETE", None)] {
        assert_eq!(ask(peer, method, &place, &[], body).status, 404, "{method}");
    }
    cluster.peers.iter().for_each(wait_empty);
    // The peer is killed during the upload.
    let place = begun(peer);
    assert!(blocks_left(peer) > 0, "a running upload keeps its blocks");
    cluster.peers[0].kill();
    // Shorten the timeout only now, because the garbage collections above may take longer than this.
    cluster.peers[0].edit(|config| config["api"]["restapi"]["upload_idle_timeout"] = "3s".into());
    cluster.peers[0].start(&["daemon"]);
    cluster.peers.iter().for_each(wait_empty);
    let peer = &cluster.peers[0];
    assert_eq!(patch(peer, &place, most, &body[most..]).status, 404);
    peer.wait_candidates(2);
    // The client abandons the upload. Do not poll it, which would keep it alive.
    let place = begun(peer);
    cluster.peers.iter().for_each(wait_empty);
    let gone = patch(peer, &place, most, &body[most..]);
    assert!(gone.status == 404 && gone.text().contains("start the upload again"), "{}", gone.text());
    // The same content can still be uploaded.
    let place = begin(peer, "", &kind, body.len());
    assert_eq!(patch(peer, &place, 0, &body).status, 204);
    assert_eq!(outcome(peer, &place).status, 200);
    assert_eq!(peer.pinned_cids().len(), 1);
    // An open upload does not delay shutdown.
    begin(peer, "", &kind, body.len());
    let (status, took) = cluster.peers[0].stop();
    assert!(status.success(), "{status}");
    testkit::assert_in_time!(took < Duration::from_secs(20), "{took:?}");
}

#[test]
fn what_add_refuses_is_refused_here() {
    let cluster = Cluster::with(1, |_, config| {
        config["ipfs_connector"]["embedded"]["storage_max"] = "12MB".into();
    });
    let peer = &cluster.peers[0];
    let (kind, body) = form(&[("f", &noise(1, 40_000_000))]);
    let length = body.len().to_string();
    let post = |query: &str, headers: &[(&str, &str)]| {
        let answer = ask(peer, "POST", &format!("/uploads?{query}"), headers, Some(b""));
        (answer.status, answer.text())
    };
    let good = [("Content-Type", kind.as_str()), ("Upload-Length", length.as_str())];
    for (status, query, headers, word) in [
        (400, "shard=true", &good[..], "shard"),
        (400, "replication-min=x", &good, "replication-min"),
        (400, "", &good[..1], "upload-length"),
        (400, "", &[good[0], ("Upload-Length", "-1")], "upload-length"),
        (400, "", &[good[0], ("Upload-Length", "0")], "an upload starts empty"),
        (400, "", &[("Content-Type", "text/plain"), good[1]], "multipart/form-data"),
        (403, "", &[good[0], good[1], ("Origin", "http://evil.example")], "evil.example"),
        (412, "", &[good[0], good[1], ("Tus-Resumable", "0.2.2")], "1.0.0"),
    ] {
        let (got, text) = post(query, headers);
        assert!(got == status && text.contains(word), "{query} {headers:?}: {got} {text}");
    }
    assert_eq!(ask(peer, "PATCH", "/uploads/0", &[("Content-Type", PIECE)], Some(b"x")).status, 404);

    // A full store is reported to the sender, and to any later request for the result.
    let place = begin(peer, "stream-channels=false", &kind, body.len());
    let wrong = ask(peer, "PATCH", &place, &[("Upload-Offset", "0")], Some(b"x"));
    assert_eq!(wrong.status, 415, "{}", wrong.text());
    let next = || {
        let reached = offset(&ask(peer, "HEAD", &place, &[], None));
        patch(peer, &place, reached, &body[reached..(reached + 4_000_000).min(body.len())])
    };
    let full = wait_for("a full store", PATIENCE, || match next() {
        taken if taken.status == 204 => Err(format!("{} bytes", offset(&taken))),
        refused => Ok(refused),
    });
    assert!(full.status == 507 && full.text().contains("storage_max"), "{}", full.text());
    for told in [next(), outcome(peer, &place), outcome(peer, &place)] {
        assert_eq!((told.status, told.text()), (507, full.text()));
    }
    let place = begin(peer, "", &kind, 40_000);
    let long = patch(peer, &place, 0, &[b'x'; 40_001]);
    assert!(long.status == 413 && long.text().contains("too many"), "{}", long.text());
    // An invalid form is also refused when it arrives in pieces.
    wait_for("a refusal", PATIENCE, || {
        let reached = offset(&ask(peer, "HEAD", &place, &[], None));
        let refused = patch(peer, &place, reached, &vec![b'x'; (40_000 - reached).min(20_000)]);
        match refused.status {
            400 if refused.text().contains("no boundary") => Ok(()),
            _ => Err(refused.text()),
        }
    });

    // The number of open uploads is limited. Ending one frees a slot.
    let places: Vec<_> = (0..8).map(|_| begin(peer, "", &kind, body.len())).collect();
    let (status, text) = post("", &good);
    assert!(status == 503 && text.contains("too many uploads"), "{status} {text}");
    assert_eq!(ask(peer, "DELETE", &places[3], &[], None).status, 204);
    begin(peer, "", &kind, body.len());
}

#[test]
fn where_a_password_is_asked_for_it_is_asked_for_every_piece() {
    let folder = tempfile::tempdir().expect("a folder");
    let peer = &mut Peer::init(folder.path().join("p0"), "p0", SECRET);
    peer.edit(|config| config["api"]["restapi"]["basic_auth_credentials"] = json!({ "ann": "secret" }));
    peer.start(&["daemon"]);
    let (kind, body) = form(&[("f", b"hello")]);
    let length = body.len().to_string();
    let ann = ("Authorization", "Basic YW5uOnNlY3JldA==");
    let begin = [("Content-Type", kind.as_str()), ("Upload-Length", &length)];
    assert_eq!(ask(peer, "POST", "/uploads", &begin, Some(b"")).status, 401);
    let begun = ask(peer, "POST", "/uploads", &[begin[0], begin[1], ann], Some(b""));
    let place = format!("/{}", begun.header("Location").expect("its place"));
    let piece = [("Content-Type", PIECE), ("Upload-Offset", "0")];
    assert_eq!(ask(peer, "PATCH", &place, &piece, Some(&body)).status, 401);
    assert_eq!(ask(peer, "GET", &place, &[], None).status, 401);
    assert_eq!(ask(peer, "PATCH", &place, &[piece[0], piece[1], ann], Some(&body)).status, 204);
    assert_eq!(ask(peer, "GET", &place, &[ann], None).status, 200);
}

#[test]
fn the_last_piece_of_a_bare_file_fails_if_the_file_is_not_stored() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "gone"]);
    let headers = [("Upload-Length", "4"), ("Upload-Metadata", "filename Zg==")];
    let place = format!(
        "/{}",
        ask(peer, "POST", "/uploads?into=gone", &headers, Some(b"")).header("Location").unwrap()
    );
    peer.does(&["rm", "gone"]);
    assert_eq!(
        [patch(peer, &place, 0, b"data").status, ask(peer, "HEAD", &place, &[], None).status],
        [404; 2]
    );
}
