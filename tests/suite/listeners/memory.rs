//! Requests share one memory budget. `benches/request_memory.py` tests it with a large folder.

use crate::support::cluster::Peer;
use crate::support::files::becomes;
use crate::support::logins::{opened, Login};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

const MAX_KIB: u64 = 125_000;

fn anonymous_kib(peer: &Peer) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", peer.pid())).expect("a process");
    let kib = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next()?.parse::<u64>().ok());
    kib.expect("a figure")
}

fn assert_within_budget(peer: &Peer) {
    let kib = anonymous_kib(peer);
    assert!(kib < MAX_KIB, "{kib} KiB");
}

/// The peak growth of the peer's memory during `work`, in KiB.
fn growth_during(peer: &Peer, work: impl FnOnce() + Send) -> u64 {
    let before = anonymous_kib(peer);
    std::thread::scope(|scope| {
        let (work, mut peak) = (scope.spawn(work), before);
        while !work.is_finished() {
            peak = peak.max(anonymous_kib(peer));
            std::thread::sleep(Duration::from_millis(10));
        }
        peak - before
    })
}

/// The start of the response, if any has arrived.
fn head(stream: &TcpStream) -> Option<String> {
    let mut start = [0; 1024];
    stream.set_nonblocking(true).expect("a socket");
    stream.peek(&mut start).ok().map(|length| String::from_utf8_lossy(&start[..length]).into_owned())
}

#[test]
#[ignore = "slow: CPU time"]
fn slow_visitors_exhaust_no_memory_and_keep_no_user_waiting() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "Club"]);
    let film = "x".repeat(9 << 20);
    peer.put("Club/film", &film);
    let link = peer.json("POST", "/links?file=Club");
    let visit = |format: &str| format!("GET {}?format={format}", link["path"].as_str().expect("a path"));
    let visitors: Vec<_> =
        (0..220).map(|n| Login::remote().begin(peer.rest(), &visit(["zip", "tar"][n % 2]), 0)).collect();
    // The others may be waiting.
    becomes(true, || visitors.iter().filter_map(head).count() >= 220 - 128);

    assert!(peer.read("Club/film") == film);
    peer.put("copy", &film);
    assert_within_budget(peer);
    let (served, refused): (Vec<_>, Vec<_>) =
        visitors.iter().filter_map(head).partition(|head| head.starts_with("HTTP/1.1 200"));
    assert!(served.len() >= 48 && !refused.is_empty(), "{} were served", served.len());
    for head in refused {
        assert!(head.starts_with("HTTP/1.1 503") && head.contains("Retry-After: "), "{head}");
    }
    drop(visitors);
    becomes(200, || Login::remote().status(peer.rest(), &visit("zip")));
}

#[test]
#[ignore = "slow: CPU time"]
fn parallel_uploads_wait_for_their_turn() {
    const BLOCKS: u8 = 12;
    let cluster = opened();
    let peer = &cluster.peers[0];
    let content: Vec<u8> = (0..BLOCKS).flat_map(|block| vec![block; 256 << 10]).collect();
    let upload = |n: usize| {
        let mut stream = Login::default().begin(peer.rest(), &format!("PUT /dav/{n}"), content.len());
        stream.write_all(&content).expect("sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("an answer");
        assert!(answer.starts_with("HTTP/1.1 201"), "{answer}");
        assert_within_budget(peer);
    };
    std::thread::scope(|scope| (0..100).for_each(|n| _ = scope.spawn(move || upload(n))));
}

#[test]
#[ignore = "slow: CPU time"]
fn the_entries_of_an_upload_do_not_stay_in_memory() {
    const FILES: usize = 40_000;
    let cluster = opened();
    let peer = &cluster.peers[0];
    // Every other file has a folder of its own, so one folder is large and the parts are in no useful order.
    let part = |n: usize| {
        let path = format!("top/{n:0200}{}", ["", "/file"][n % 2]);
        format!("--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{path}\"\r\n\r\nx\r\n")
    };
    let form = (0..FILES).rev().map(part).collect::<String>() + "--b--\r\n";
    let mut answer = String::new();
    let growth = growth_during(peer, || {
        let client = Login::default().with("Content-Type", "multipart/form-data; boundary=b");
        let mut stream = client.begin(peer.rest(), "POST /add?no-pin=true&stream-channels=false", form.len());
        stream.write_all(form.as_bytes()).expect("sent");
        stream.read_to_string(&mut answer).expect("an answer");
    });
    let lines: Vec<serde_json::Value> =
        serde_json::from_str(answer.split_once("\r\n\r\n").expect("a body").1).expect("JSON");
    assert_eq!(lines.len(), FILES + FILES / 2 + 1);
    assert_eq!(lines[lines.len() - 1]["cid"], "QmYYDaBNYSspAyMumEaQmwigDnPUZAAg53rs1ck3A6s3UM");
    assert!(growth < 28_000, "{growth} KiB");
}

#[test]
#[ignore = "slow: CPU time"]
fn large_blocks_are_counted_before_they_are_read() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let film = "x".repeat(16 << 20);
    peer.does(&["add", "--chunker", "size-1048576", &cluster.local("Club", &[("film", &film)])]);
    let link = peer.json("POST", "/links?file=Club/film");
    let visit = format!("GET {}", link["path"].as_str().expect("a path"));
    let growth = growth_during(peer, || {
        let visitors: Vec<_> = (0..240).map(|_| Login::remote().begin(peer.rest(), &visit, 0)).collect();
        becomes(true, || visitors.iter().filter_map(head).count() >= 240 - 128);
        assert!(peer.read("Club/film") == film);
        assert!(visitors.iter().filter_map(head).any(|head| head.starts_with("HTTP/1.1 200")));
    });
    assert!(growth < 72_000, "{growth} KiB");
}

#[test]
#[ignore = "slow: real time"]
fn visitors_who_trickle_give_way_to_a_large_job() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "Inbox"]);
    let link = Login::default().json(peer, "POST /links", r#"{"file":"Inbox","upload":1000000000}"#);
    let send = |n: usize| {
        let request = format!("PUT {}/{n}", link["path"].as_str().expect("a path"));
        Login::remote().with("Expect", "100-continue").begin(peer.rest(), &request, 8 << 20)
    };
    // The server sends `100 Continue` only after it has reserved memory for the request.
    let is_admitted = |stream: &TcpStream| head(stream).is_some_and(|head| head.starts_with("HTTP/1.1 100"));
    let visitors: Vec<_> = (0..25).map(send).collect();
    becomes(true, || visitors.iter().all(is_admitted));

    let user =
        Login::default().with("Expect", "100-continue").begin(peer.rest(), "PATCH /manifest/Inbox", 4 << 20);
    becomes(true, || {
        visitors.iter().for_each(|mut visitor| _ = visitor.write(b"x"));
        head(&user).is_some()
    });
}
