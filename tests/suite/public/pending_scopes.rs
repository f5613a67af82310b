//! An upper pin whose content cannot be searched yet shows nothing until the leader has searched it.

use super::ended_marks::assert_withheld;
use super::upper_pins::{above, add_admins, cid_at, pin_above, reads};
use crate::support::cluster::{cid_of, Cluster, Peer};
use crate::support::files::becomes;
use crate::support::logins::{open_to_users, opened, Login};
use crate::support::public::{confine, Stranger};

const JOB: &str = "tree-upper-pins";

pub(super) fn scope(board: &Peer, cid: &str) -> String {
    let pin = board.json("GET", &format!("/allocations/{cid}"));
    let value =
        ["pinfold.upper-pin", "pinfold.upper-claim"].iter().find_map(|key| pin["metadata"][key].as_str());
    value.and_then(|value| value.split(',').next()).unwrap_or_default().to_owned()
}

/// Makes an upper pin as `login`, without waiting for its content.
pub(super) fn record(login: &Login, board: &Peer, cid: &str) {
    let upper_peer = login.clone().with("X-Pinfold-Composite", "1");
    assert_eq!(upper_peer.status(board.proxy(), &format!("POST /api/v0/pin/add?arg={cid}")), 200);
}

/// Restricts `Ann` after a change of its `file` was read and undone, so that the state does not know the present CIDs.
pub(super) fn restrict_unnoted(board: &Peer, file: &str) {
    board.runs(&format!("mv {file} {file}.old"));
    cid_at(board, "Ann");
    board.runs(&format!("mv {file}.old {file}; access Ann --owner ann"));
}

fn is_listed(login: &Login, board: &Peer, cid: &str) -> bool {
    login.ask(board, "GET /allocations", "").1.contains(cid)
}

/// Three boards, of which the first shares everything. The last is off, and alone has the blocks of a restricted, a removed
/// and a common folder. Returns their CIDs.
pub(super) fn with_board_off() -> (Cluster, Stranger, Login, [String; 3]) {
    let mut lower = Cluster::with(3, |_, config| {
        confine(config);
        open_to_users(config);
    });
    let last = &lower.peers[2];
    let [_, tim] = add_admins(last);
    last.runs("mkdir old; mkdir common; access Ann --everyone");
    let folders = ["Ann", "old", "common"].map(|folder| {
        lower.peers[0].wait_status(&last.put(&format!("{folder}/file"), folder), "pinned", 3);
        cid_at(last, folder)
    });
    last.runs("rm old");
    restrict_unnoted(last, "Ann/file");
    lower.peers[2].stop();
    let stranger = Stranger::at(&lower.peers[0].go_public("--all"));
    (lower, stranger, tim, folders)
}

#[test]
#[ignore = "slow: CPU time"]
fn folders_on_a_board_that_is_off_are_judged_when_it_returns() {
    for is_remote in [false, true] {
        let (mut lower, stranger, tim, folders) = with_board_off();
        let maker = if is_remote { tim.clone() } else { Login::default() };
        for folder in &folders {
            record(&maker, &lower.peers[0], folder);
            assert!(is_listed(&tim, &lower.peers[0], folder));
        }
        let (board, restricted) = (&lower.peers[0], &folders[0]);
        for request in [format!("POST /public/{restricted}"), format!("POST /pins/{restricted}")] {
            let (_, answer) = tim.ask(board, &request, "");
            assert!(answer.contains("could not be searched"), "{request}: {answer}");
        }
        assert!(tim.ask(board, "POST /pins", restricted).1.contains("could not be searched"));
        board.refuses(&["share", restricted], "could not be searched");
        assert!(tim.ask(board, "GET /backup", "").1.contains("pending_upper_pins"));
        lower.peers[2].start(&["daemon"]);
        let (board, [restricted, removed, common]) = (&lower.peers[0], &folders);
        for (folder, wanted) in folders.iter().zip(["hidden", "unshared", "open"]) {
            board.wait_status(folder, "pinned", 3);
            becomes(wanted.to_owned(), || scope(board, folder));
        }
        becomes(false, || is_listed(&tim, board, restricted));
        assert!(!reads(&tim, board, &format!("{restricted}/file")));
        becomes(true, || stranger.gets(common));
        for folder in [restricted, removed] {
            assert_withheld(board, &stranger, folder, folder);
        }
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn new_content_is_shared_while_a_board_is_off() {
    let (lower, stranger, tim, [restricted, ..]) = with_board_off();
    let (board, upper) = (&lower.peers[0], above(&lower.peers[0]));
    let local = lower.local("album", &[("a", "first"), ("b", "second")]);
    let album = Cluster::of(1).peers[0].does(&["add", "-Q", &local]);
    for folder in [&restricted, &album] {
        record(&Login::default(), board, folder);
        assert_eq!(scope(board, folder), "hidden");
    }
    assert_eq!(upper.peers[0].does(&["add", "-Q", &local]), album);
    pin_above(&upper, &album);
    assert!(reads(&tim, board, &format!("{album}/a")));
    becomes(true, || stranger.gets(&album));
    assert_eq!(scope(board, &restricted), "hidden");
}

/// A backup with a restricted and a common added folder, and a new cluster with upper pins of both and of a file in each.
/// Returns those CIDs, the restricted ones first.
fn pinned_before_restore() -> (Cluster, Cluster, String, [String; 4]) {
    let (saved, mut lower) = (opened(), opened());
    let (board, backup) = (&saved.peers[0], saved.local("backup", &[]));
    add_admins(board);
    let papers = saved.local("papers", &[("a", "private"), ("b", "private too")]);
    let album = saved.local("album", &[("a", "common"), ("b", "common too")]);
    let cids = [
        board.does(&["add", "-Q", "--wait", "--into", "Ann", &papers]),
        cid_at(board, "Ann/papers/a"),
        board.does(&["add", "-Q", "--wait", &album]),
        cid_at(board, "album/a"),
    ];
    board.does(&["backup", "--content", &backup]);
    lower.peers[0].split_batches();
    for cid in &cids {
        record(&Login::default(), &lower.peers[0], cid);
        assert_eq!(scope(&lower.peers[0], cid), "open");
    }
    (saved, lower, backup, cids)
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_that_stops_anywhere_opens_nothing_even_if_it_is_discarded() {
    let mut stops_with_content = 0;
    for commits in 1.. {
        let (_saved, lower, backup, cids) = pinned_before_restore();
        let board = &lower.peers[0];
        let kim = board.add_user("kim", &["--role", "admin"]);
        let stat = format!("POST /api/v0/block/stat?offline=true&arg={}", cids[1]);
        let assert_closed = |when: &str| {
            board.wait_rounds(JOB, 2);
            for cid in &cids[..2] {
                let stat = format!("POST /api/v0/block/stat?offline=true&arg={cid}");
                assert_ne!(kim.status(board.proxy(), &stat), 200, "{when} after {commits} commits");
            }
        };
        let run = board.stopping_after(commits, || board.ctl(&["restore", "--no-accounts", &backup]));
        if run.status.success() {
            assert_closed("complete");
            becomes(true, || scope(board, &cids[2]) == "unshared" && scope(board, &cids[3]) == "open");
            break;
        }
        assert!(String::from_utf8_lossy(&run.stderr).contains("PINFOLD_TEST_COMMITS"), "{run:?}");
        assert_closed("stopped");
        stops_with_content += usize::from(Login::default().status(board.proxy(), &stat) == 200);
        board.runs("restore --discard; ipfs gc");
        assert_closed("discarded");
    }
    assert!(stops_with_content > 0);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_folder_whose_block_was_collected_is_judged_when_that_is_computed_again() {
    let lower = opened();
    let board = &lower.peers[0];
    let [_, tim] = add_admins(board);
    board.runs("mkdir common; access Ann --everyone");
    let folders = ["Ann", "common"].map(|path| {
        board.put(&format!("{path}/file"), path);
        cid_at(board, path)
    });
    restrict_unnoted(board, "Ann/file");
    board.runs("ipfs gc");
    for (path, cid) in ["Ann", "common"].into_iter().zip(&folders) {
        record(&Login::default(), board, cid);
        assert_eq!(scope(board, cid), "open");
        cid_at(board, path);
        assert_eq!(reads(&tim, board, &format!("{cid}/file")), path == "common");
    }
    becomes(true, || scope(board, &folders[1]) == "open" && !is_listed(&tim, board, &folders[0]));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_private_mark_counts_while_a_board_is_off() {
    let mut lower = Cluster::of(3);
    let last = &lower.peers[2];
    last.runs("mkdir folder");
    let (file, folder) = (last.put("folder/file", "not for strangers"), cid_at(last, "folder"));
    lower.peers[2].stop();
    let (board, unknown) = (&lower.peers[0], cid_of(1));
    let unknown = cid::Cid::new_v1(0x70, *unknown.parse::<cid::Cid>().expect("a CID").hash()).to_string();
    record(&Login::default(), board, &unknown);
    assert_eq!(scope(board, &unknown), "open");
    board.does(&["private", &file]);
    record(&Login::default(), board, &folder);
    lower.peers[2].start(&["daemon"]);
    becomes("unshared".to_owned(), || scope(&lower.peers[0], &folder));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_publishes_no_removed_file_whether_it_ends_or_is_discarded() {
    let saved = opened();
    let (cid, backup) = (saved.peers[0].put("draft", "removed"), saved.local("backup", &[]));
    saved.peers[0].runs("rm draft");
    saved.peers[0].does(&["backup", "--content", &backup]);
    for is_discarded in [false, true] {
        let mut lower = opened();
        lower.peers[0].split_batches();
        let (board, restore) = (&lower.peers[0], ["restore", "--no-accounts", &backup]);
        record(&Login::default(), board, &cid);
        if is_discarded {
            board.stopping_after(1, || board.refuses(&restore, "PINFOLD_TEST_COMMITS"));
            board.wait_status(&cid, "pinned", 1);
            board.runs("restore --discard");
        } else {
            board.does(&restore);
        }
        becomes("unshared".to_owned(), || scope(board, &cid));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn the_update_of_a_pending_pin_gets_no_private_mark() {
    let (_saved, lower, backup, cids) = pinned_before_restore();
    let board = &lower.peers[0];
    board.stopping_after(3, || board.refuses(&["restore", &backup], "PINFOLD_TEST_COMMITS"));
    let next = board.add_bytes("next", "the next version", &["--no-pin"]);
    let update = format!("POST /api/v0/pin/update?arg={}&arg={next}&unpin=false", cids[3]);
    assert_eq!(scope(board, &cids[3]), "hidden");
    assert_eq!(Login::default().with("X-Pinfold-Composite", "1").status(board.proxy(), &update), 200);
    let pin = board.json("GET", &format!("/allocations/{next}"));
    assert_eq!(pin["metadata"], serde_json::json!({"pinfold.upper-pin": "hidden"}));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_of_pins_alone_publishes_none_that_are_marked_private() {
    let saved = opened();
    let (cid, backup) =
        (saved.peers[0].add_bytes("draft", "private", &["--no-pin"]), saved.local("backup", &[]));
    saved.peers[0].runs(&format!("pin add --wait {cid}; private {cid}"));
    saved.peers[0].does(&["backup", "--content", &backup]);
    for is_pinned_first in [true, false] {
        let mut lower = opened();
        lower.peers[0].split_batches();
        let board = &lower.peers[0];
        if is_pinned_first {
            record(&Login::default(), board, &cid);
        }
        board.stopping_after(1, || board.refuses(&["restore", &backup], "PINFOLD_TEST_COMMITS"));
        record(&Login::default(), board, &cid);
        board.wait_status(&cid, "pinned", 1);
        assert_eq!(scope(board, &cid), "hidden", "{is_pinned_first}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_folder_that_an_upper_pin_waits_for_has_a_cid_without_a_majority() {
    let mut lower = Cluster::with(2, |_, config| open_to_users(config));
    let board = &lower.peers[0];
    add_admins(board);
    board.runs("mkdir Ann/tax; access Ann --everyone");
    board.put("Ann/tax/file", "private");
    let (cid, parent) = (cid_at(board, "Ann/tax"), cid_at(board, "Ann"));
    restrict_unnoted(board, "Ann/tax/file");
    board.runs("ipfs gc");
    record(&Login::default(), board, &cid);
    lower.peers[1].stop();
    let board = &lower.peers[0];
    for (path, cid) in [("Ann/tax", cid), ("Ann", parent)] {
        assert_eq!(cid_at(board, path), cid);
        let stat = format!("POST /api/v0/block/stat?offline=true&arg={cid}");
        assert_ne!(Login::default().status(board.proxy(), &stat), 200, "{path}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn discarding_a_restore_while_a_board_is_off_hides_the_pins_that_it_may_have() {
    let mut lower = Cluster::with(3, |_, config| open_to_users(config));
    let (board, unknown) = (&lower.peers[0], cid_of(1));
    record(&Login::default(), board, &unknown);
    let (status, answer) = Login::default().ask(board, "POST /restore/begin?restore=1", "{}");
    assert_eq!(status, 200, "{answer}");
    let logged = board.log().len();
    lower.peers[2].stop();
    let board = &lower.peers[0];
    becomes(true, || board.log()[logged..].contains("cannot reach peer"));
    board.runs("restore --discard");
    assert!(board.log().contains("1 upper pin may have had content"));
    assert_eq!(scope(board, &unknown), "hidden");
    assert_eq!(
        Login::named(board, &["monitor", "--read-only"])
            .status(board.rest(), &format!("GET /pins/{unknown}")),
        403
    );
}

#[test]
fn an_import_says_when_it_hides_an_upper_pin() {
    let lower = Cluster::of(1);
    let board = &lower.peers[0];
    let cid = board.add_bytes("note", "from above", &["--no-pin"]);
    record(&Login::default(), board, &cid);
    let line = board.json("GET", &format!("/allocations/{cid}")).to_string().replace("open", "hidden");
    let (_, answer) = Login::default().ask(board, "POST /pins", &line);
    assert!(answer.contains("is now hidden") && answer.contains(r#""changed":1"#), "{answer}");
    assert_eq!(scope(board, &cid), "hidden");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_says_when_it_hides_an_upper_pin() {
    let lower = opened();
    let (board, backup) = (&lower.peers[0], lower.local("backup", &[]));
    add_admins(board);
    board.put("Ann/file", "private");
    let cid = cid_at(board, "Ann");
    record(&Login::default(), board, &cid);
    board.runs(&format!("backup {backup}; pin rm {cid}; access Ann --everyone"));
    record(&Login::default(), board, &cid);
    let told = board.ctl(&["restore", &backup]);
    assert!(String::from_utf8_lossy(&told.stderr).contains(&format!("{cid} is now hidden")), "{told:?}");
    assert_eq!(scope(board, &cid), "hidden");
}
