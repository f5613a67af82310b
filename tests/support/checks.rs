//! Checks of commands and peers that many tests share.

use super::cluster::{cid_of, Peer, PATIENCE};
use super::wait_for;
use std::process::Output;

pub fn output_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

pub fn refused(peer: &mut Peer, code: i32) -> String {
    let (status, _) = peer.wait_end();
    let log = peer.log();
    assert_eq!(status.code(), Some(code), "{log}");
    log
}

/// The names of the data folders in the peer's folder.
pub fn data_names(peer: &Peer) -> Vec<String> {
    let entries = std::fs::read_dir(&peer.folder).expect("folder");
    let names = entries.map(|e| e.expect("entry").file_name().into_string().expect("text"));
    let mut names: Vec<String> = names.filter(|n| n.starts_with("raft")).collect();
    names.sort();
    names
}

/// Waits until a write goes through at this peer.
pub fn wait_write(peer: &Peer, n: u64) {
    wait_for("a write", PATIENCE, || match peer.request("POST", &format!("/pins/{}", cid_of(n))) {
        Ok((200, _)) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

pub fn assert_alive(peer: &mut Peer) {
    assert!(peer.is_running(), "{}", peer.log());
    let log = peer.log();
    assert!(!log.contains("panic") && !log.contains("a bug"), "{log}");
}

pub fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}
