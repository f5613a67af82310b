//! The pin of an upper cluster shows nothing that the lower cluster withholds.

use super::ended_marks::{assert_withheld, public_board};
use crate::support::cluster::{Cluster, Peer};
use crate::support::files::becomes;
use crate::support::http::send;
use crate::support::logins::{open_to_users, opened, Login};
use crate::support::proxied::{behind, proxy_of};
use serde_json::Value;

pub(super) fn above(board: &Peer) -> Cluster {
    Cluster::with(1, |_, config| behind(config, &[proxy_of(board)]))
}

pub(super) fn pin_above(upper: &Cluster, cid: &str) {
    upper.peers[0].does(&["pin", "add", "--wait", cid]);
}

pub(super) fn reads(login: &Login, board: &Peer, cid: &str) -> bool {
    login.status(board.gateway(), &format!("GET /ipfs/{cid}")) == 200
}

/// Returns the logins of the owner of the folder `Ann`, and of another admin.
pub(super) fn add_admins(board: &Peer) -> [Login; 2] {
    let logins = ["ann", "tim"].map(|name| board.add_user(name, &["--role", "admin"]));
    board.runs("mkdir Ann; access Ann --owner ann");
    logins
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_is_public_only_while_it_is_in_use() {
    for scope in ["--all", "--marked"] {
        let (lower, stranger) = public_board(scope);
        let (board, upper) = (&lower.peers[0], above(&lower.peers[0]));
        let cid = board.add_bytes("letter", "a letter", &["--wait"]);
        pin_above(&upper, &cid);
        if scope == "--marked" {
            board.does(&["public", &cid]);
        }
        becomes(true, || stranger.gets(&cid));
        board.runs("rm letter; removed --forget letter; ipfs gc");
        assert_withheld(board, &stranger, &cid, scope);
        assert_eq!(upper.peers[0].does(&["cat", &cid]), "a letter");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn removed_content_stays_offline_until_it_is_restored_and_other_content_does_not() {
    let (lower, stranger) = public_board("--all");
    let (board, upper) = (&lower.peers[0], above(&lower.peers[0]));
    let removed = board.add_bytes("removed", "removed", &["--wait"]);
    let local = lower.local("album", &[("open", "for all"), ("secret", "deleted")]);
    let album = board.does(&["add", "-Q", "--wait", &local]);
    board.runs("rm removed; rm album/secret; removed --forget album/secret");
    becomes(true, || !board.does(&["pin", "ls"]).contains(&album));
    for cid in [&removed, &album] {
        pin_above(&upper, cid);
        assert_withheld(board, &stranger, cid, cid);
    }
    board.runs("removed --restore removed");
    let other = upper.peers[0].add_bytes("other", "only from above", &["--wait"]);
    becomes(true, || stranger.gets(&removed) && stranger.gets(&other));
}

#[test]
#[ignore = "slow: CPU time"]
fn the_rest_of_a_folder_stays_public_when_a_file_is_removed_or_deleted() {
    let (lower, stranger) = public_board("--all");
    let (board, upper) = (&lower.peers[0], above(&lower.peers[0]));
    let files = [("open", "for all"), ("removed", "removed"), ("deleted", "deleted")];
    let album = board.does(&["add", "-Q", "--wait", &lower.local("album", &files)]);
    let [open, removed, deleted] = files.map(|(name, text)| board.add_bytes(name, text, &["--no-pin"]));
    pin_above(&upper, &album);
    board.runs("rm album/removed; rm album/deleted; removed --forget album/deleted");
    for cid in [&album, &removed, &deleted] {
        becomes(false, || stranger.gets(cid));
    }
    becomes(true, || stranger.gets(&open));
    board.does(&["ipfs", "gc"]);
    assert_withheld(board, &stranger, &deleted, "deleted");
    assert_eq!(upper.peers[0].does(&["cat", &format!("{album}/deleted")]), "deleted");
    let pins = board.lines("/allocations?tree=true");
    assert_eq!(pins.iter().filter(|pin| pin["metadata"].to_string().contains("upper")).count(), 1);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_private_file_keeps_its_readers_even_when_it_is_gone_or_restored() {
    let lower = opened();
    let (board, upper) = (&lower.peers[0], above(&lower.peers[0]));
    let [ann, tim] = add_admins(board);
    let local = lower.local("papers", &[("inner", "inside a folder"), ("other", "another file")]);
    board.does(&["add", "--wait", "--into", "Ann", &local]);
    let inner = board.add_bytes("inner", "inside a folder", &["--no-pin"]);
    let added = board.add_bytes("added", "an added file", &["--wait", "--into", "Ann"]);
    let (written, gone) =
        (board.put("Ann/written", "a written file"), board.put("Ann/gone", "a deleted file"));
    for cid in [&inner, &added, &written, &gone] {
        pin_above(&upper, cid);
        assert_eq!((reads(&ann, board, cid), reads(&tim, board, cid)), (true, false), "{cid}");
    }
    board.runs("rm Ann/gone; removed --forget Ann/gone; ipfs gc");
    let backup = lower.path("backup");
    board.does(&["backup", "--content", backup.to_str().unwrap()]);
    let restored = opened();
    restored.peers[0].does(&["restore", backup.to_str().unwrap()]);
    for board in [board, &restored.peers[0]] {
        assert_eq!(board.does(&["cat", &gone]), "a deleted file");
        assert_eq!(board.read("Ann/written"), "a written file");
        let common = board.put("common", "for everybody");
        let other = board.add_user("kim", &["--role", "admin"]);
        let (_, pins) = other.ask(board, "GET /allocations?tree=true", "");
        assert!(reads(&other, board, &common) && pins.contains(&common), "{pins}");
        for cid in [&inner, &added, &written, &gone] {
            assert!(!reads(&other, board, cid) && !pins.contains(cid.as_str()), "{cid}");
        }
    }
    upper.peers[0].does(&["pin", "rm", &gone]);
    becomes(false, || board.pinned_cids().contains(&gone));
}

pub(super) fn cid_at(board: &Peer, path: &str) -> String {
    cid_for(&Login::default(), board, path)
}

pub(super) fn cid_for(login: &Login, board: &Peer, path: &str) -> String {
    let answer = send(board.proxy(), "POST", &format!("/api/v0/files/stat?arg=/{path}"), &login.0, None);
    let stat: Value = serde_json::from_slice(&answer.expect("an answer").body).expect("JSON");
    stat["Hash"].as_str().expect("a CID").to_owned()
}

#[test]
#[ignore = "slow: CPU time"]
fn a_folder_that_has_no_pin_opens_and_publishes_none_of_its_files() {
    let (lower, stranger) = public_board("--all");
    let (board, upper) = (&lower.peers[0], above(&lower.peers[0]));
    let tim = board.add_user("tim", &["--role", "admin"]);
    board.runs("mkdir Ann; access Ann --owner ann; mkdir Ann/tax; mkdir old");
    let files = [board.put("Ann/tax/return", "private"), board.put("old/draft", "removed")];
    pin_above(&upper, &files[1]);
    let folders = ["Ann/tax", "", "old"].map(|path| cid_at(board, path));
    board.runs("rm old");
    upper.peers[0].does(&["pin", "add", "--wait", "--mode", "direct", &folders[0]]);
    assert_withheld(board, &stranger, &folders[0], "the names of the files");
    for folder in &folders {
        pin_above(&upper, folder);
    }
    assert!(!reads(&tim, board, &format!("{}/return", folders[0])));
    assert!(!reads(&tim, board, &format!("{}/Ann/tax/return", folders[1])));
    for file in &files {
        assert_withheld(board, &stranger, file, file);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_in_a_private_folder_is_hidden_again_when_its_own_pin_ends() {
    let lower = opened();
    let (board, upper) = (&lower.peers[0], above(&lower.peers[0]));
    let [_, tim] = add_admins(board);
    board.does(&[
        "add",
        "--wait",
        "--into",
        "Ann",
        &lower.local("papers", &[("a", "first"), ("b", "second")]),
    ]);
    let inner = cid_at(board, "Ann/papers/a");
    board.does(&["pin", "add", &inner]);
    pin_above(&upper, &inner);
    board.does(&["pin", "rm", &inner]);
    assert!(!reads(&tim, board, &inner));

    // The manual's way to have a pin judged again.
    board.runs(&format!("access Ann --everyone; pin rm {inner}"));
    upper.peers[0].ctl(&["sync"]);
    upper.peers[0].does(&["recover", &inner]);
    board.wait_status(&inner, "pinned", 1);
    assert!(reads(&tim, board, &inner));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_hides_what_the_upper_cluster_has_pinned_again_already() {
    let lower = opened();
    let (board, upper) = (&lower.peers[0], above(&lower.peers[0]));
    add_admins(board);
    let local = lower.local("papers", &[("kept", "still there"), ("gone", "deleted")]);
    let papers = board.does(&["add", "-Q", "--wait", "--into", "Ann", &local]);
    let (gone, written) = (cid_at(board, "Ann/papers/gone"), board.put("Ann/written", "a written file"));
    for cid in [&papers, &written] {
        pin_above(&upper, cid);
    }
    board.runs("rm Ann/papers/gone; removed --forget Ann/papers/gone");
    becomes(3, || board.lines("/allocations?tree=true").len());
    let backup = lower.path("backup");
    board.does(&["backup", "--content", backup.to_str().unwrap()]);

    let restored = opened();
    let (board, upper) = (&restored.peers[0], above(&restored.peers[0]));
    for cid in [&papers, &written] {
        upper.peers[0].does(&["pin", "add", "--no-status", cid]);
        becomes(true, || board.pinned_cids().contains(cid));
    }
    board.does(&["restore", backup.to_str().unwrap()]);
    let kim = board.add_user("kim", &["--role", "admin"]);
    for cid in [&papers, &written, &gone] {
        assert_eq!(kim.status(board.gateway(), &format!("GET /ipfs/{cid}")), 403, "{cid}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_folder_whose_block_is_on_another_board_opens_none_of_its_files() {
    let lower = Cluster::with(2, |_, config| open_to_users(config));
    let (board, other, upper) = (&lower.peers[0], &lower.peers[1], above(&lower.peers[0]));
    let [_, tim] = add_admins(other);
    other.put("Ann/return", "private");
    let folder = cid_at(other, "Ann");
    pin_above(&upper, &folder);
    assert_eq!(tim.status(board.gateway(), &format!("GET /ipfs/{folder}/return")), 403);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_backup_from_before_the_upper_pin_keeps_its_file_private() {
    let lower = opened();
    let board = &lower.peers[0];
    let ann = board.add_user("ann", &["--role", "admin"]);
    board.does(&[
        "add",
        "--wait",
        "--into",
        "ann",
        &lower.local("papers", &[("a", "first"), ("b", "second")]),
    ]);
    let cids = [board.put("ann/diary", "a diary"), cid_at(board, "ann/papers/a")];
    let backup = lower.path("backup");
    let backup = backup.to_str().unwrap();
    board.does(&["backup", "--content", backup]);

    let restored = opened();
    let (board, upper) = (&restored.peers[0], above(&restored.peers[0]));
    for cid in &cids {
        upper.peers[0].does(&["pin", "add", "--no-status", cid]);
        becomes(true, || board.pinned_cids().contains(cid));
    }
    board.does(&["restore", backup]);
    let kim = board.add_user("kim", &["--role", "admin"]);
    for cid in &cids {
        assert_eq!((reads(&ann, board, cid), reads(&kim, board, cid)), (true, false), "{cid}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_leaves_an_upper_pin_open_if_its_private_copy_was_there_all_along() {
    let lower = opened();
    let (board, upper) = (&lower.peers[0], above(&lower.peers[0]));
    let [_, tim] = add_admins(board);
    let cid = upper.peers[0].add_bytes("leaflet", "from above", &["--wait"]);
    board.add_bytes("leaflet", "from above", &["--wait", "--into", "Ann"]);
    board.put("Ann/other", "deleted and restored");
    let backup = lower.path("backup");
    board.does(&["backup", "--content", backup.to_str().unwrap()]);
    board.runs("rm Ann/other; removed --forget Ann/other");
    board.does(&["restore", backup.to_str().unwrap()]);
    assert!(reads(&tim, board, &cid));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_into_a_folder_that_is_restricted_only_here_hides_the_upper_pin() {
    let (saved, lower) = (opened(), opened());
    let (board, upper, backup) = (&lower.peers[0], above(&lower.peers[0]), saved.path("backup"));
    saved.peers[0].runs("mkdir Ann");
    let cid = saved.peers[0].put("Ann/diary", "a diary");
    saved.peers[0].does(&["backup", "--content", backup.to_str().unwrap()]);
    let [ann, tim] = add_admins(board);
    upper.peers[0].does(&["pin", "add", "--no-status", &cid]);
    becomes(true, || board.pinned_cids().contains(&cid));
    board.does(&["restore", "--no-accounts", backup.to_str().unwrap()]);
    assert_eq!((reads(&ann, board, &cid), reads(&tim, board, &cid)), (true, false));
}
