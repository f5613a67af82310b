//! Fetching whole DAGs from gateways as CARs.

use crate::support;
use std::io::{BufRead as _, BufReader, Write as _};

use pinfold_ipfs::car;
use pinfold_ipfs::unixfs::hash::{cid_of, RAW};
use serde_json::json;
use std::sync::{mpsc, Arc};
use std::time::Duration;
use support::cluster::PATIENCE;
use support::http::send;
use support::public::{boards, WebServer};
use support::slow_disk::SleepingDisk;

const FOREIGN: &[u8] = b"no part of the file";

/// Pins a three-level file with repeated blocks from a gateway that applies `change` to its CAR. Returns the
/// number of blocks that were requested individually.
fn pin_with(change: fn(&mut Vec<u8>)) -> usize {
    let (source, text) =
        (boards(1, &json!({})), String::from_iter((0..400).map(|n| format!("{:32}", n / 2))));
    let (file, real) =
        (source.peers[0].add_bytes("file", &text, &["--chunker", "size-32"]), source.peers[0].gateway());
    let gateway = WebServer::new(move |path| {
        let mut body = send(real, "GET", path, &[], None).ok()?.body;
        if path.contains("format=car") {
            change(&mut body);
        }
        Some(body)
    });
    let home = boards(1, &json!({ "public": "all", "gateways": [gateway.url] }));
    let board = &home.peers[0];
    board.does(&["pin", "add", &file]);
    board.wait_status(&file, "pinned", 1);
    drop(source);
    assert_eq!(board.does(&["cat", &file]), text.trim());
    let stat = format!("/api/v0/block/stat?offline=true&arg={}", cid_of(1, RAW, FOREIGN));
    assert_ne!(send(board.proxy(), "POST", &stat, &[], Some(b"")).expect("an answer").status, 200);
    assert_eq!(gateway.times_asked_for("format=car"), 1);
    gateway.times_asked_for("format=raw")
}

#[test]
fn a_dag_takes_one_request() {
    assert_eq!(pin_with(|_| {}), 0);
}

#[test]
fn a_damaged_block_is_fetched_again() {
    assert_eq!(pin_with(|archive| *archive.last_mut().expect("a block") ^= 1), 1);
}

#[test]
fn the_rest_of_an_archive_that_breaks_off_comes_block_by_block() {
    assert!((1..50).contains(&pin_with(|archive| archive.truncate(archive.len() - 1_000))));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_foreign_block_is_not_stored() {
    let insert = |archive: &mut Vec<u8>| {
        let (head, at) =
            (car::section_head(&cid_of(1, RAW, FOREIGN), FOREIGN.len()), 1 + usize::from(archive[0]));
        archive.splice(at..at, [&head, FOREIGN].concat());
    };
    assert_eq!(pin_with(insert), 204);
}

#[test]
#[ignore = "slow: long waits"]
fn a_stall_of_our_own_disk_does_not_end_the_download() {
    const STALL: Duration = Duration::from_secs(10);
    let source = boards(1, &json!({}));
    let Some(disk) = SleepingDisk::new(source.folder.path()).map(Arc::new) else { return };
    // Larger than the walk's write buffer, so that it pauses while waiting for the last of three branches.
    let film = Vec::from_iter((0..400_u16).map(|n| n.to_le_bytes().repeat(32 << 10))).concat();
    let file = source.peers[0].add_bytes("film", film, &["--chunker", "size-65536"]);
    let (real, stalling, (tell, requests)) = (source.peers[0].gateway(), disk.clone(), mpsc::channel());
    let gateway = WebServer::new(move |path| {
        let body = send(real, "GET", path, &[], None).ok()?.body;
        if path.contains("format=car") {
            stalling.sleep();
        }
        tell.send(path.to_owned()).ok()?;
        Some(body)
    });
    let spare = WebServer::new(|_| None);
    let mut home = boards(1, &json!({ "public": "all", "gateways": [gateway.url, spare.url] }));
    let board = &mut home.peers[0];
    board.stop();
    board.spawn_with(&["daemon"], |command| disk.of(command));
    board.wait_ready();
    board.wait_candidates(1);
    board.does(&["pin", "add", "--no-status", &file]);
    assert!(requests.recv_timeout(PATIENCE).expect("a request").contains("format=car"));
    assert_eq!(requests.recv_timeout(STALL).ok(), None);
    disk.wake();
    board.wait_status(&file, "pinned", 1);
    assert_eq!((requests.try_iter().count(), spare.times_asked_for("format=raw")), (0, 0));
}

#[test]
#[ignore = "slow: long waits"]
fn our_own_limit_on_connections_is_not_held_against_a_gateway() {
    let (source, text) = (boards(1, &json!({})), String::from_iter((0..80).map(|n| format!("{n:32}"))));
    let (file, real) =
        (source.peers[0].add_bytes("file", &text, &["--chunker", "size-32"]), source.peers[0].gateway());
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    // This gateway has no archives, and closes each connection after one block.
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let head = Vec::from_iter(
                BufReader::new(&client).lines().map_while(Result::ok).take_while(|line| !line.is_empty()),
            );
            let path = head
                .first()
                .and_then(|line| line.split(' ').nth(1))
                .filter(|path| path.contains("format=raw"));
            let Some(Ok(answer)) = path.map(|path| send(real, "GET", path, &[], None)) else { continue };
            let _ = client
                .write_all(&[b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n", &answer.body[..]].concat());
        }
    });
    let home = boards(1, &json!({ "public": "all", "gateways": [url], "new_connections_per_minute": 60 }));
    // The limit ends after 60 s, and a backoff would end after 75 s.
    home.peers[0].does(&["pin", "add", "--wait", "--wait-timeout=74s", &file]);
}
