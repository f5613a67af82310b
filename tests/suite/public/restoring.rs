//! What strangers get after a restore, a rewind, or a private copy.

use super::gateway::{get, home};
use crate::support::cluster::{Cluster, Peer};
use crate::support::files::becomes;
use crate::support::logins::Login;
use crate::support::public::await_review;
use crate::support::public::{set, with_gateway};
use serde_json::json;

pub(super) fn back_up(cluster: &Cluster) -> String {
    let backup = cluster.local("backup", &[]);
    cluster.peers[0].does(&["backup", "--content", &backup]);
    backup
}

pub(super) fn status(board: &Peer, cid: &str) -> u16 {
    get(board, &format!("/ipfs/{cid}?format=raw")).status
}

/// Stops a restore once it has brought back `path`.
pub(crate) fn restore_up_to(board: &Peer, backup: &str, path: &str) {
    for commits in (1..).take_while(|_| !board.ctl(&["ls", path]).status.success()) {
        board.stopping_after(commits, || board.refuses(&["restore", backup], "PINFOLD_TEST_COMMITS"));
    }
}

pub(super) fn catch_up(board: &Peer, name: &str) {
    let put = |round| board.put(&format!("{name}{round}"), format!("{name} {round}"));
    await_review(put, |cid| status(board, cid) == 200);
}

#[test]
fn a_private_mark_by_path_holds_when_the_board_shares_everything() {
    let home = home(&json!({}));
    let board = &home.peers[0];
    let (file, folder) =
        (board.put("file", "one"), board.does(&["add", "-Q", &home.local("added", &[("a", "two")])]));
    assert_eq!(Login::default().ask(board, "PUT /previews/file", "GIF89a").0, 204);
    let pins = board.lines("/allocations?tree=true");
    let mut cids = pins.iter().map(|pin| pin["cid"].as_str().unwrap().to_owned());
    let preview = cids.find(|cid| ![&file, &folder].contains(&cid)).unwrap();
    board.runs("mkdir changed; private file; private added");
    let said = board.ctl(&["private", "changed"]).stderr;
    assert!(String::from_utf8_lossy(&said).contains("would share it"));
    board.runs("public --all");
    catch_up(board, "later");
    assert_eq!([&file, &folder, &preview].map(|cid| status(board, cid)), [404; 3]);
    board.runs("public file");
    becomes(200, || status(board, &file));
}

#[test]
fn a_private_copy_leaves_the_original_public() {
    let home = home(&json!({}));
    let board = &home.peers[0];
    let (file, site) =
        (board.put("file", "one"), board.does(&["add", "-Q", &home.local("site", &[("logo", "two")])]));
    board.add_user("ann", &[]);
    board.runs("public --all");
    for (from, to) in [("file", "/dav/ann/file"), ("site/logo", "/dav/ann/logo")] {
        assert_eq!(board.dav(&format!("COPY {from}"), &[("Destination", to)], "").status, 201);
    }
    catch_up(board, "later");
    becomes([200; 2], || [&file, &site].map(|cid| status(board, cid)));
    board.runs("rm file");
    becomes(404, || status(board, &file));
}

#[test]
fn a_restore_keeps_the_private_marks_that_were_made_since() {
    let home = home(&json!({}));
    let board = &home.peers[0];
    let folder = board.does(&["add", "-Q", &home.local("diary", &[("a", "one"), ("b", "two")])]);
    let (file, backup) = (board.put("note", "three"), back_up(&home));
    for cid in [&folder, &file] {
        board.does(&["private", cid]);
    }
    board.put("note", "four");
    board.runs("public --all; rm diary/a; removed --empty");
    let is_pinned = |cid: &String| board.request("GET", &format!("/allocations/{cid}")).unwrap().0 == 200;
    becomes([false; 2], || [&folder, &file].map(is_pinned));
    board.does(&["restore", &backup]);
    catch_up(board, "later");
    assert_eq!([&folder, &file].map(|cid| status(board, cid)), [404; 2]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restored_file_does_not_publish_the_rest_of_its_former_folder() {
    let mut home = Cluster::with(3, |_, config| {
        with_gateway(config);
        set(config, &json!({}));
    });
    let board = &home.peers[0];
    board.add_user("ann", &[]);
    let files = [("a", "one"), ("b", "two"), ("c", "three")];
    let (folder, backup) = (board.does(&["add", "-Q", &home.local("trip", &files)]), back_up(&home));
    let moved = board.does(&["ls", "--cid", "trip/b"]);
    board.runs("public --all; mv trip/b ann; rm trip/a; removed --empty");
    let is_pinned = || board.request("GET", &format!("/allocations/{folder}")).unwrap().0 == 200;
    becomes(false, is_pinned);
    catch_up(board, "later");
    // A board that is off delays the replacement of the restored pin.
    let off = if home.leader() == 2 { 1 } else { 2 };
    home.peers[off].stop();
    let board = &home.peers[0];
    board.does(&["restore", &backup]);
    let restored = board.does(&["ls", "--cid", "trip/a"]);
    becomes(200, || {
        let served = status(board, &restored);
        assert_eq!([&folder, &moved].map(|cid| status(board, cid)), [404; 2]);
        served
    });
}

#[test]
fn a_link_that_ends_with_its_token_keeps_nothing_public_and_stays_ended() {
    let home = home(&json!({}));
    let board = &home.peers[0];
    board.add_user("ann", &[]);
    let (file, token) = (board.put("file", "one"), Login::named(board, &["phone", "--user=ann"]));
    let link = token.json(board, "POST /links?file=file", "");
    let backup = back_up(&home);
    board.runs("public --all; rm file; removed --empty");
    becomes(200, || status(board, &file));
    board.runs("token rm phone");
    becomes(404, || status(board, &file));
    board.does(&["restore", "--accounts", &backup]);
    assert_eq!(board.request("GET", link["path"].as_str().unwrap()).unwrap().0, 404);
    board.does(&["restore", "--accounts", &backup]);
    assert_eq!(board.does(&["audit"]).matches("restored the users and tokens").count(), 1);
}

#[test]
fn a_link_that_is_restored_without_its_token_keeps_nothing_public() {
    let (old, new) = (home(&json!({})), home(&json!({})));
    let board = &old.peers[0];
    board.add_user("ann", &[]);
    let file = board.put("file", "one");
    Login::named(board, &["phone", "--user=ann"]).json(board, "POST /links?file=file", "");
    board.put("other", "two");
    board.runs("rm file; removed --empty");
    let (backup, board) = (back_up(&old), &new.peers[0]);
    board.runs("token add phone");
    board.ctl(&["restore", "--accounts", &backup]);
    board.runs("public --all");
    catch_up(board, "later");
    assert_eq!((board.does(&["cat", &file]).as_str(), status(board, &file)), ("one", 404));
}

#[test]
fn nothing_returns_from_removed_to_a_shared_folder_unannounced() {
    let home = home(&json!({}));
    let board = &home.peers[0];
    board.runs("mkdir site");
    board.put("site/secret", "one");
    let before = pinfold_base::clock::Timestamp::now();
    board.runs("rm site/secret");
    let backup = back_up(&home);
    let is_shared =
        || board.json("POST", &format!("/rewind/site?dry-run=true&to={before}"))["shared"] == true;
    assert!(!is_shared());
    board.runs("public site");
    assert!(is_shared());
    board.runs("removed --empty");
    board.does(&["restore", "--only=site/secret", &backup]);
    assert!(board.names("site").is_empty() && board.does(&["removed"]).contains("site/secret"));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_half_restored_folder_shares_no_file_that_has_not_come_back() {
    for ending in [
        "restore --discard",
        "restore BACKUP",
        "cp trip copy; restore BACKUP",
        "public trip; restore --discard",
        "public trip; restore BACKUP",
        "mv trip moved; restore BACKUP; rm trip; mv moved trip",
        "rm trip; restore --discard",
        "backup --content MEANWHILE; restore --discard; rm trip; removed --empty; restore MEANWHILE",
    ] {
        let mut home = home(&json!({}));
        home.peers[0].split_batches();
        let board = &home.peers[0];
        board.add_user("ann", &[]);
        let files = [("a", "one"), ("b", "two"), ("c", "three"), ("z", "private by now")];
        let (folder, backup) = (board.does(&["add", "-Q", &home.local("trip", &files)]), back_up(&home));
        let moved = board.does(&["ls", "--cid", "trip/z"]);
        board.runs("public --all; mv trip/z ann; rm trip; removed --empty");
        let is_pinned = || board.request("GET", &format!("/allocations/{folder}")).unwrap().0 == 200;
        becomes(false, is_pinned);
        restore_up_to(board, &backup, "trip/a");
        assert!(!board.ctl(&["ls", "trip/c"]).status.success());
        assert_ne!(board.does(&["ls", "--cid", "trip"]), folder);
        board.runs(&ending.replace("BACKUP", &backup).replace("MEANWHILE", &home.local("meanwhile", &[])));
        becomes(false, || {
            assert_eq!(status(board, &moved), 404, "{ending}");
            is_pinned()
        });
        if ending.starts_with("rm") {
            board.runs("removed --restore trip");
        }
        assert_ne!(board.does(&["ls", "--cid", "trip"]), folder, "{ending}");
        catch_up(board, "later");
        assert_eq!(status(board, &moved), 404, "{ending}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_folder_is_shared_after_a_restore_although_its_copy_has_lost_a_file() {
    let (first, second) = (home(&json!({})), home(&json!({})));
    let board = &first.peers[0];
    board.add_user("ann", &[]);
    let folder = board.does(&["add", "-Q", "--no-pin", &first.local("trip", &[("a", "one"), ("b", "two")])]);
    board.does(&["pin", "add", &folder]);
    board.does(&["add", &first.local("trip", &[])]);
    board.runs("cp trip copy; rm copy/a; removed --empty; cp trip ann");
    let (backup, board) = (back_up(&first), &second.peers[0]);
    board.runs(&format!("public --all; restore {backup}"));
    becomes(200, || status(board, &folder));
}

#[test]
fn an_imported_state_knows_that_a_pin_may_have_files_which_its_list_lacks() {
    let mut home = crate::support::logins::opened();
    let (trip, list) = (home.local("trip", &[("a", "one"), ("z", "two")]), home.path("list"));
    let board = &mut home.peers[0];
    let [_, admin] = ["ann", "bea"].map(|name| board.add_user(name, &[]));
    let folder = board.does(&["add", "-Q", "--no-pin", &trip]);
    // The plain pin keeps the folder's pin from being split or pruned.
    board.runs(&format!("pin add {folder}; add {trip}; mv trip/z ann"));
    let snapshot = admin.ask(board, "GET /backup", "").1;
    let export = String::from_iter(snapshot.lines().filter(|line| line.contains(r#""allocations""#)));
    assert!(!export.contains("beside_deleted"));
    std::fs::write(&list, export).unwrap();
    board.stop();
    board.does(&["state", "import", "-f", list.to_str().unwrap()]);
    assert!(board.does(&["state", "export"]).contains("beside_deleted"));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_folder_that_has_lost_a_file_earlier_is_shared_once_the_board_shares_everything() {
    let home = home(&json!({}));
    let board = &home.peers[0];
    board.does(&["add", "-r", &home.local("trip", &[("a", "one"), ("z", "two")])]);
    let [kept, removed] = ["trip/a", "trip/z"].map(|path| board.does(&["ls", "--cid", path]));
    board.runs("rm trip/z");
    board.wait_rounds("tree-update", 2);
    board.runs("public --all");
    becomes(200, || status(board, &kept));
    assert_eq!(status(board, &removed), 404);
}
