//! A read that computes a folder's block does not complete a pin that nobody could check.

use super::computed_folders::pins;
use super::pending_scopes::{record, restrict_unnoted, scope};
use super::upper_pins::{add_admins, cid_at, reads};
use crate::support::cluster::Peer;
use crate::support::files::becomes;
use crate::support::http::send;
use crate::support::logins::{opened, Login};
use crate::support::slow_disk::SleepingDisk;
use std::io::Write as _;
use std::net::TcpStream;

fn has_block(board: &Peer, cid: &str) -> bool {
    Login::default().status(board.proxy(), &format!("POST /api/v0/block/stat?offline=true&arg={cid}")) == 200
}

#[test]
#[ignore = "slow: CPU time"]
fn a_pin_of_a_cid_that_the_state_does_not_know_opens_nothing() {
    let lower = opened();
    let board = &lower.peers[0];
    let [_, tim] = add_admins(board);
    board.runs("access Ann --everyone; mkdir Ann/tax; mkdir Ann/travel; mkdir common");
    let [tax, travel, common] = ["Ann/tax", "Ann/travel", "common"].map(|folder| {
        board.put(&format!("{folder}/file"), folder);
        cid_at(board, folder)
    });
    restrict_unnoted(board, "Ann/tax/file");
    board.runs("ipfs gc");
    assert_eq!([&tax, &common].map(|cid| pins(&tim, board, cid)), [200; 2]);
    for _ in 0..2 {
        let top = cid_at(board, "");
        assert_eq!(
            [&tax, &top, &travel, &common].map(|cid| has_block(board, cid)),
            [false, false, true, true]
        );
    }
    assert!(board.log().contains(&format!("the pin of {tax} has been waiting")));

    let stat = send(board.proxy(), "POST", "/api/v0/files/stat?arg=/Ann/tax&with-local=true", &[], None);
    let stat = String::from_utf8(stat.expect("an answer").body).expect("text");
    assert!(stat.contains("WithLocality") && !stat.contains(r#""Local":true"#), "{stat}");

    assert_eq!(tim.ask(board, &format!("DELETE /pins/{tax}"), "").0, 200);
    assert_eq!(cid_at(board, "Ann/tax"), tax);
    assert!(has_block(board, &tax) && !reads(&tim, board, &format!("{tax}/file")));
    assert_eq!(pins(&tim, board, &tax), 403);
}

#[test]
#[ignore = "slow: CPU time"]
fn an_earlier_version_opens_nothing_when_it_returns_but_the_owners_pin_of_the_last_one_completes() {
    let lower = opened();
    let board = &lower.peers[0];
    let [ann, tim] = add_admins(board);
    board.put("Ann/file", "private");
    let earlier = cid_at(board, "Ann");
    board.put("Ann/more", "changed");
    let last = cid_at(board, "Ann");
    board.does(&["ipfs", "gc"]);
    assert_eq!((pins(&tim, board, &earlier), pins(&ann, board, &last)), (200, 200));
    cid_at(board, "Ann");
    board.wait_status(&last, "pinned", 1);
    board.does(&["rm", "Ann/more"]);
    assert_eq!(cid_at(board, "Ann"), earlier);
    assert!(!has_block(board, &earlier));

    board.runs(&format!("share {earlier}; pin rm {earlier}"));
    assert_eq!(cid_at(board, "Ann"), earlier);
    assert!(!has_block(board, &earlier));
}

#[test]
#[ignore = "slow: long waits"]
fn an_upper_pin_is_unshared_if_both_the_reader_and_the_leader_give_up_on_its_block() {
    let mut lower = opened();
    let Some(disk) = SleepingDisk::new(lower.folder.path()) else { return };
    let board = &mut lower.peers[0];
    board.stop();
    board.spawn_with(&["daemon"], |command| disk.of(command));
    board.wait_ready();
    let board = &*board;
    board.does(&["mkdir", "folder"]);
    let (file, cid) = (board.put("folder/file", "not for strangers"), cid_at(board, "folder"));
    board.runs(&format!("private {file}; ipfs gc"));
    record(&Login::default(), board, &cid);
    assert_eq!(scope(board, &cid), "open");
    disk.sleep();
    let mut reader = TcpStream::connect(board.proxy()).expect("a connection");
    let request = "POST /api/v0/files/stat?arg=/folder HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n";
    reader.write_all(request.as_bytes()).expect("sent");
    becomes("hidden".to_owned(), || scope(board, &cid));
    drop(reader);
    becomes(true, || scope(board, &cid) != "hidden");
    disk.wake();
    assert_eq!(scope(board, &cid), "unshared");
}
