//! The CID of a restricted folder opens nothing, even while its block is missing.

use super::ended_marks::{assert_withheld, public_board};
use super::pending_scopes::{record, scope};
use super::upper_pins::{add_admins, cid_at, cid_for, reads};
use crate::support::cluster::{cid_of, Cluster, Peer};
use crate::support::files::becomes;
use crate::support::logins::{open_to_users, opened, Login};

pub(super) fn pins(login: &Login, board: &Peer, cid: &str) -> u16 {
    login.ask(board, &format!("POST /pins/{cid}"), "").0
}

fn pins_above(login: &Login, board: &Peer, cids: &[&str]) -> u16 {
    let request = format!("POST /api/v0/pin/add?arg={}", cids.join("&arg="));
    login.clone().with("X-Pinfold-Composite", "1").status(board.proxy(), &request)
}

#[test]
#[ignore = "slow: CPU time"]
fn a_collected_folder_cannot_be_claimed_by_other_admins() {
    let lower = opened();
    let board = &lower.peers[0];
    let [ann, tim] = add_admins(board);
    board.runs("mkdir Ann/tax; mkdir Ann/letters; mkdir common");
    for folder in ["Ann/tax", "Ann/letters", "common"] {
        board.put(&format!("{folder}/file"), folder);
    }
    let [top, home, tax, letters, common] =
        ["", "Ann", "Ann/tax", "Ann/letters", "common"].map(|path| cid_at(board, path));
    // Only the first block of this folder outlasts the collection.
    board.runs(&format!("pin add --wait --mode direct {home}; ipfs gc; pin rm {home}"));
    for cid in [&top, &home, &tax] {
        assert_eq!(pins(&tim, board, cid), 403, "{cid}");
        record(&Login::default(), board, cid);
    }
    assert_eq!((pins(&tim, board, &common), pins(&ann, board, &letters)), (200, 200));
    cid_at(board, "");
    for (cid, path) in [(&top, "Ann/tax/file"), (&home, "tax/file"), (&tax, "file")] {
        assert_eq!(scope(board, cid), "hidden");
        assert!(!reads(&tim, board, &format!("{cid}/{path}")), "{path}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_folder_on_a_board_that_is_off_cannot_be_pinned_until_it_is_opened() {
    let mut lower = Cluster::with(3, |_, config| open_to_users(config));
    let [_, tim] = add_admins(&lower.peers[2]);
    lower.peers[2].put("Ann/file", "private");
    let cid = cid_at(&lower.peers[2], "Ann");
    lower.peers[2].stop();
    let board = &lower.peers[0];
    board.runs("mkdir later");
    assert_eq!(pins(&tim, board, &cid), 403);
    board.runs("access Ann --everyone");
    assert_eq!(pins(&tim, board, &cid), 200);
}

#[test]
#[ignore = "slow: CPU time"]
fn an_upper_peer_with_the_login_of_the_owner_opens_nothing() {
    let lower = opened();
    let board = &lower.peers[0];
    let [ann, tim] = add_admins(board);
    let (file, folder) = (board.put("Ann/file", "private"), cid_at(board, "Ann"));
    record(&ann, board, &file);
    assert_eq!((reads(&ann, board, &file), reads(&tim, board, &file)), (true, false));
    assert_eq!(pins_above(&ann, board, &[&folder]), 403);

    let unknown = cid_of(1);
    assert_eq!(pins_above(&tim, board, &[&unknown, &folder]), 403);
    assert_eq!(board.pinned_cids(), [file]);
}

#[test]
#[ignore = "slow: CPU time"]
fn the_top_folder_is_noted_for_each_reader_and_a_removed_folder_too() {
    let lower = opened();
    let board = &lower.peers[0];
    let [ann, tim] = add_admins(board);
    board.runs("mkdir Tim; access Tim --owner tim; mkdir Ann/old");
    for path in ["Ann/file", "Ann/old/file", "Tim/file"] {
        board.put(path, path);
    }
    board.runs("rm Ann/old");
    let listed = board.does(&["versions", "Ann/old"]);
    let removed = listed.split_whitespace().find(|word| word.starts_with("Qm")).expect("a CID");
    let tops = [&ann, &tim].map(|login| cid_for(login, board, ""));
    board.does(&["ipfs", "gc"]);
    assert_eq!(
        [pins(&tim, board, &tops[0]), pins(&ann, board, &tops[1]), pins(&tim, board, removed)],
        [403; 3]
    );
    assert_eq!(cid_for(&ann, board, ""), tops[0]);
    assert_eq!(pins(&ann, board, &tops[0]), 200);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_direct_pin_neither_publishes_nor_opens_a_private_folder() {
    let lower = opened();
    let board = &lower.peers[0];
    let [_, tim] = add_admins(board);
    board.put("Ann/file", "private");
    let cid = cid_at(board, "Ann");
    assert_eq!(pins(&tim, board, &format!("{cid}?mode=direct")), 403);
    let (_, answer) = tim.ask(board, "POST /pins", &format!("{cid} direct"));
    assert!(answer.contains("private folder"), "{answer}");
    board.does(&["pin", "add", "--wait", "--mode", "direct", &cid]);
    assert_eq!(tim.ask(board, &format!("POST /public/{cid}"), "").0, 403);
    assert_ne!(pins_above(&Login::default(), board, &[&cid]), 200);
    assert!(!reads(&tim, board, &format!("{cid}/file")));

    let backup = lower.local("backup", &[]);
    board.runs(&format!("backup --content {backup}; pin rm {cid}"));
    record(&Login::default(), board, &cid);
    board.refuses(&["restore", &backup], "an upper cluster keeps all");
    assert!(!reads(&tim, board, &format!("{cid}/file")));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_large_folder_of_which_only_the_first_block_is_left_cannot_be_pinned() {
    let lower = opened();
    let board = &lower.peers[0];
    let [_, tim] = add_admins(board);
    let names = Vec::from_iter((0..3_500).map(|n| format!("{n:050}")));
    let local = lower.local("large", &Vec::from_iter(names.iter().map(|name| (name.as_str(), "private"))));
    board.does(&["add", "--wait", "--into", "Ann", &local]);
    board.put("Ann/large/new", "changed");
    let cid = cid_at(board, "Ann/large");
    board.runs(&format!("pin add --wait --mode direct {cid}; ipfs gc; pin rm {cid}"));
    assert_eq!(pins(&tim, board, &cid), 403);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_pin_of_a_collected_folder_stays_hidden_when_that_changes() {
    let lower = opened();
    let board = &lower.peers[0];
    let [_, tim] = add_admins(board);
    board.put("Ann/file", "private");
    let cid = cid_at(board, "Ann");
    board.does(&["ipfs", "gc"]);
    record(&Login::default(), board, &cid);
    board.put("Ann/more", "changed");
    cid_at(board, "Ann");
    // A pending pin would be listed.
    assert_eq!(tim.ask(board, &format!("GET /allocations/{cid}"), "").0, 403);
}

#[test]
#[ignore = "slow: CPU time"]
fn neither_a_former_reader_nor_a_recent_unpin_opens_a_folder() {
    let lower = opened();
    let board = &lower.peers[0];
    let [ann, tim] = add_admins(board);
    board.put("Ann/file", "private");
    board.runs("access Ann --read tim");
    let top = cid_for(&tim, board, "");
    board.runs("access Ann --remove tim; ipfs gc");
    assert_eq!(pins(&tim, board, &top), 403);

    let cid = cid_at(board, "Ann");
    assert_eq!((pins(&ann, board, &cid), ann.ask(board, &format!("DELETE /pins/{cid}"), "").0), (200, 200));
    assert_eq!(pins_above(&ann, board, &[&cid]), 403);
}

#[test]
#[ignore = "slow: CPU time"]
fn the_names_in_a_folder_are_closed_under_any_codec_and_if_its_files_are_equal() {
    let lower = opened();
    let board = &lower.peers[0];
    let [ann, tim] = add_admins(board);
    for name in 0..9 {
        board.put(&format!("Ann/{name}"), "the same");
    }
    let cid = cid_at(board, "Ann");
    let raw = cid::Cid::new_v1(0x55, *cid.parse::<cid::Cid>().expect("a CID").hash()).to_string();
    for cid in [&cid, &raw] {
        let block = format!("{cid}?format=raw");
        assert_eq!((reads(&ann, board, &block), reads(&tim, board, &block)), (true, false), "{cid}");
        assert_eq!(pins(&tim, board, cid), 403, "{cid}");
        let saves = |login: &Login| login.ask(board, "POST /backup/blocks", &format!("[\"{cid}\"]")).0;
        assert_eq!((saves(&ann), saves(&tim)), (200, 403), "{cid}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_direct_pin_shows_no_names_after_a_collection_and_takes_no_hidden_pin_from_a_backup() {
    let lower = opened();
    let board = &lower.peers[0];
    let [ann, tim] = add_admins(board);
    board.runs("mkdir Ann/clinic");
    board.put("Ann/clinic/file", "private");
    let (cid, backup) = (cid_at(board, "Ann"), lower.local("backup", &[]));
    record(&Login::default(), board, &cid);
    board.runs(&format!("backup {backup}; pin rm {cid}; pin add --wait --mode direct {cid}; ipfs gc"));
    let block = format!("{cid}?format=raw");
    assert_eq!((reads(&ann, board, &block), reads(&tim, board, &block)), (true, false));
    cid_at(board, "Ann");
    board.refuses(&["restore", &backup], "would make the direct pin");
    assert!(!reads(&tim, board, &format!("{cid}/clinic/file")));

    board.put("Ann/more", "changed");
    cid_at(board, "Ann");
    board.does(&["ipfs", "gc"]);
    assert!(!reads(&tim, board, &block));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_list_with_a_direct_and_a_hidden_pin_of_one_folder_opens_nothing() {
    let lower = opened();
    let board = &lower.peers[0];
    let [_, tim] = add_admins(board);
    board.put("Ann/file", "private");
    let cid = cid_at(board, "Ann");
    record(&Login::default(), board, &cid);
    let hidden = board.json("GET", &format!("/allocations/{cid}"));
    board.runs(&format!("pin rm {cid}; pin add --mode direct {cid}"));
    let direct = board.json("GET", &format!("/allocations/{cid}"));
    board.does(&["pin", "rm", &cid]);
    let (_, answer) = Login::default().ask(board, "POST /pins", &format!("{direct}\n{hidden}\n"));
    assert!(answer.contains("would make the direct pin"), "{answer}");
    assert!(!reads(&tim, board, &format!("{cid}/file")));

    board.does(&["pin", "rm", &cid]);
    let summary = Login::default().json(board, "POST /pins?keep=true", &format!("{hidden}\n{direct}\n"));
    assert_eq!((&summary["added"], &summary["errors"][0]["line"]), (&1.into(), &2.into()), "{summary}");
    assert!(!reads(&tim, board, &format!("{cid}/file")));

    board.does(&["pin", "rm", &cid]);
    let mut for_files = hidden.clone();
    (for_files["metadata"], for_files["only_requested"]) = (serde_json::Value::Null, true.into());
    Login::default().json(board, "POST /pins?keep=true", &format!("{hidden}\n{for_files}\n"));
    assert!(!reads(&tim, board, &format!("{cid}/file")));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_pin_of_a_private_folder_is_published_only_by_a_mark() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    for mode in ["direct", "recursive"] {
        board.runs(&format!("mkdir ann/{mode}"));
        board.put(&format!("ann/{mode}/file"), mode);
        let cid = cid_at(board, &format!("ann/{mode}"));
        board.does(&["pin", "add", "--wait", "--mode", mode, &cid]);
        assert_withheld(board, &stranger, &cid, mode);
        board.does(&["public", &cid]);
        becomes(true, || stranger.gets(&cid));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_cid_from_before_a_restriction_cannot_be_pinned_while_its_board_is_off() {
    let mut lower = Cluster::with(3, |_, config| open_to_users(config));
    let last = &lower.peers[2];
    let [_, tim] = add_admins(last);
    let cids = ["restricted", "moved"].map(|folder| {
        last.does(&["mkdir", folder]);
        last.put(&format!("{folder}/file"), folder);
        cid_at(last, folder)
    });
    last.runs("access restricted --owner ann; mv moved Ann");
    lower.peers[2].stop();
    lower.peers[0].runs("mkdir later");
    assert_eq!(cids.map(|cid| pins(&tim, &lower.peers[0], &cid)), [403; 2]);
}

#[test]
#[ignore = "slow: CPU time"]
fn an_update_carries_no_public_mark_into_a_restricted_folder() {
    let lower = opened();
    let board = &lower.peers[0];
    add_admins(board);
    let mark =
        |cid: &str| board.json("GET", &format!("/allocations/{cid}"))["metadata"]["pinfold.public"].clone();
    board.does(&["mkdir", "site"]);
    board.put("site/page", "for all");
    let first = cid_at(board, "site");
    board.does(&["pin", "add", "--wait", &first]);
    assert!(mark(&first).is_null());
    board.runs(&format!("public {first}; access site --owner ann"));
    board.put("site/draft", "private");
    let second = cid_at(board, "site");
    board.does(&["pin", "update", &first, &second]);
    assert_eq!(mark(&second), "false");
}

#[test]
#[ignore = "slow: CPU time"]
fn an_upper_pin_does_not_deepen_a_direct_pin_during_a_restore() {
    let (saved, mut lower) = (opened(), opened());
    let (local, backup) = (saved.local("papers", &[("a", "first")]), saved.local("backup", &[]));
    saved.peers[0].runs(&format!("add --wait {local}; backup --content {backup}"));
    lower.peers[0].split_batches();
    let board = &lower.peers[0];
    board.runs("mkdir folder");
    board.put("folder/file", "content");
    let cid = cid_at(board, "folder");
    board.does(&["pin", "add", "--wait", "--mode", "direct", &cid]);
    assert!(!board.stopping_after(2, || board.ctl(&["restore", "--no-accounts", &backup])).status.success());
    assert_ne!(pins_above(&Login::default(), board, &[&cid]), 200);
    assert_eq!(board.json("GET", &format!("/allocations/{cid}"))["mode"], "direct");
    board.does(&["restore", "--no-accounts", &backup]);
    assert_eq!(pins_above(&Login::default(), board, &[&cid]), 200);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_private_copy_withholds_a_common_folder_only_when_that_has_lost_its_files() {
    let lower = opened();
    let board = &lower.peers[0];
    add_admins(board);
    for (folder, then, mark) in [("site", "", None), ("scans", "rm scans/file", Some("false"))] {
        board.does(&["mkdir", folder]);
        board.put(&format!("{folder}/file"), folder);
        let cid = cid_at(board, folder);
        board.runs(&format!("cp {folder} Ann/{folder}; {then}"));
        assert_eq!(cid_at(board, &format!("Ann/{folder}")), cid);
        assert_eq!(board.json("POST", &format!("/pins/{cid}"))["metadata"]["pinfold.public"].as_str(), mark);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn unpinning_what_has_never_arrived_gives_no_right_to_it() {
    let lower = opened();
    let board = &lower.peers[0];
    let [_, tim] = add_admins(board);
    let local = lower.local("papers", &[("a", "private")]);
    let cid = Cluster::of(1).peers[0].does(&["add", "-Q", &local]);
    assert_eq!((pins(&tim, board, &cid), tim.ask(board, &format!("DELETE /pins/{cid}"), "").0), (200, 200));
    board.put("Ann/a", "private");
    assert_eq!(cid_at(board, "Ann"), cid);
    assert_eq!(pins(&tim, board, &cid), 403);
}
