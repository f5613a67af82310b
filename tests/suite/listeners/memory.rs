//! Requests share one memory budget. `benches/request_memory.py` tries it with a large folder.

use crate::support::cluster::Peer;
use crate::support::files::becomes;
use crate::support::logins::{opened, Login};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

const MAX_KIB: u64 = 125_000;

fn assert_within_budget(peer: &Peer) {
    let status = std::fs::read_to_string(format!("/proc/{}/status", peer.pid())).expect("a process");
    let kib = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next()?.parse::<u64>().ok());
    assert!(kib.expect("a figure") < MAX_KIB, "{kib:?} KiB");
}

/// The beginning of the response, if it has come.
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
