//! What becomes of a board's content when it joins again with its Raft data set aside.

use crate::support::browser::Browser;
use crate::support::cluster::{Cluster, Peer, SECRET};
use crate::support::disk::SmallDisk;
use crate::support::files::becomes;
use crate::support::kubo::KuboDaemon;
use crate::support::logins::{open_to_users, Login};
use crate::support::recovery::board_config;
use serde_json::{json, Value};

fn store(peer: &Peer, name: &str, copies: usize) -> String {
    let cid = peer.put(name, name);
    peer.wait_status(&cid, "pinned", copies);
    cid
}

fn delete(peer: &Peer, name: &str, cid: &String) {
    peer.does(&["rm", name]);
    peer.does(&["removed", "--empty"]);
    becomes(false, || peer.pinned_cids().contains(cid));
}

fn leftovers(peer: &Peer) -> Vec<String> {
    let boards = peer.json("GET", "/leftovers");
    let pins =
        boards.as_array().expect("boards").iter().flat_map(|board| board["pins"].as_array().expect("pins"));
    let mut names = Vec::from_iter(pins.map(|pin| pin["name"].as_str().expect("a name").to_owned()));
    names.sort();
    names
}

#[test]
fn what_was_deleted_after_a_recovery_is_freed_on_the_board_that_returns() {
    let mut cluster = Cluster::with(2, board_config);
    let [survivor, other] = &mut cluster.peers[..] else { panic!("two peers") };
    let [kept, deleted] = ["kept", "deleted"].map(|name| store(survivor, name, 2));
    other.stop();
    survivor.continue_alone();
    delete(survivor, "deleted", &deleted);
    other.rejoin(survivor);
    other.does(&["ipfs", "gc"]);
    assert_eq!([other.stores(&kept), other.stores(&deleted)], [true, false]);
    becomes(false, || other.folder.join("leftovers.ndjson").exists());
}

/// A diverged cluster: p1 missed `draft` and `poem`, continued alone, deleted `old` and invited a board, and
/// then p0 returned. Also returns the CIDs of `old`, `draft` and `poem`.
fn diverged() -> (Cluster, [String; 3]) {
    let mut cluster = Cluster::with(2, board_config);
    let mut invited = Peer::init(cluster.path("new"), "new", SECRET);
    let [home, far] = &mut cluster.peers[..] else { panic!("two peers") };
    home.does(&["peers", "vote", "p1", "off"]);
    home.wait_voters(1);
    let old = store(home, "old", 2);
    far.stop();
    let [draft, poem] = ["draft", "poem"].map(|name| store(home, name, 1));
    home.kill();
    far.start(&["daemon"]);
    far.continue_alone();
    delete(far, "old", &old);
    invited.start(&["daemon", "--bootstrap", &far.address()]);
    home.start(&["daemon"]);
    becomes("diverged", || home.json("GET", "/recovery")["separated"][0]["state"].take());
    cluster.peers.push(invited);
    (cluster, [old, draft, poem])
}

#[test]
#[ignore = "slow: long waits"]
fn what_only_the_returning_board_knew_stays_until_an_admin_decides() {
    let (mut cluster, cids) = diverged();
    let [home, far, _] = &mut cluster.peers[..] else { panic!("three peers") };
    let after_collection = |home: &Peer| {
        home.does(&["ipfs", "gc", "--local"]);
        cids.each_ref().map(|cid| home.stores(cid))
    };
    home.rejoin(far);
    home.kill();
    home.start(&["daemon"]);
    becomes(["draft", "poem"], || leftovers(far));
    assert_eq!(after_collection(home), [false, true, true]);
    far.says(&["overview"], "p0 still has 2 pins from before it joined");
    far.says(&["leftovers"], &cids[2]);
    far.does(&["pin", "add", "--wait", &cids[2]]);
    far.refuses(&["leftovers", "--forget", &cids[2]], "not a leftover");
    assert_eq!(far.request("DELETE", "/leftovers?cid=").expect("an answer").0, 400);
    assert_eq!(leftovers(far), ["draft"]);
    far.does(&["leftovers", "--empty"]);
    assert_eq!(after_collection(home), [false, false, true]);
    assert!(!far.does(&["overview"]).contains("leftovers"));
}

#[test]
#[ignore = "slow: long waits"]
fn a_board_that_has_continued_alone_can_be_removed_and_still_be_joined() {
    let (mut cluster, _) = diverged();
    let [home, far, _] = &mut cluster.peers[..] else { panic!("three peers") };
    home.does(&["peers", "rm", "p1"]);
    home.wait_members(1);
    home.rejoin(far);
    far.wait_members(3);
}

#[test]
fn an_upload_just_before_a_power_cut_is_a_leftover_too() {
    let mut cluster = Cluster::of(1);
    let board = &mut cluster.peers[0];
    let cid = board.put("letter", "dear");
    board.kill();
    board.does(&["state", "cleanup", "-f"]);
    board.start(&["daemon"]);
    board.does(&["ipfs", "gc"]);
    assert_eq!(leftovers(board), ["letter"]);
    assert_eq!(board.does(&["cat", &cid]), "dear");
}

#[test]
fn only_the_leftovers_that_were_listed_are_deleted() {
    let mut cluster = Cluster::of(1);
    let board = &mut cluster.peers[0];
    for name in ["draft", "poem"] {
        store(board, name, 1);
    }
    board.stop();
    board.does(&["state", "cleanup", "-f"]);
    board.start(&["daemon"]);
    becomes(2, || leftovers(board).len());
    let listed = board.json("GET", "/leftovers")[0].take();
    let delete =
        |handles: Value| Login::default().ask(board, "POST /leftovers/delete", &handles.to_string()).0;
    let first = json!([listed["handles"][0]]);
    assert_eq!([json!([]), first.clone(), first].map(delete), [204, 204, 404]);
    assert_eq!(json!(leftovers(board)), json!([listed["pins"][1]["name"]]));
}

#[test]
fn pins_that_have_lost_their_raft_data_are_kept_and_shown_only_on_a_board() {
    let mut cluster = Cluster::with(1, |_, config| open_to_users(config));
    let board = &mut cluster.peers[0];
    let cid = store(board, "diary", 1);
    board.stop();
    std::fs::remove_dir_all(board.folder.join("raft")).expect("removed");
    board.start(&["daemon"]);
    board.says(&["leftovers"], &cid);
    let admin = board.add_user("ann", &[]);
    let seen = admin.send(board, "GET", "/leftovers", &Value::Null).text();
    assert!(seen.contains("\"count\":1") && !seen.contains(&cid), "{seen}");
    board.does(&["ipfs", "gc"]);
    assert!(board.stores(&cid));
    assert_eq!(admin.status(board.rest(), &format!("GET /ipfs/{cid}")), 403);
    board.does(&["leftovers", "--forget", &cid]);
    board.does(&["ipfs", "gc"]);
    assert!(!board.stores(&cid));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_removed_board_that_returns_unpins_only_its_own_pins_in_kubo() {
    let Some(kubo) = KuboDaemon::start(None) else { return };
    let mut cluster = Cluster::with(2, |n, config| {
        if n == 1 {
            config["ipfs_connector"] = json!({ "ipfshttp": { "node_multiaddress": kubo.api.to_string() } });
        }
    });
    let [first, beside] = &mut cluster.peers[..] else { panic!("two peers") };
    let (ours, by_hand) = (store(first, "ours", 2), kubo.add(b"by hand", &[]));
    first.does(&["peers", "rm", "p1"]);
    beside.wait_end();
    delete(first, "ours", &ours);
    beside.start(&["daemon", "--bootstrap", &first.address()]);
    becomes(false, || kubo.has_pinned(&ours, "recursive"));
    first.does(&["leftovers", "--empty"]);
    assert!(kubo.has_pinned(&by_hand, "recursive"));
}

#[test]
#[ignore = "slow: drives a browser"]
fn the_page_keeps_one_leftover_and_deletes_the_rest() {
    let Some(browser) = Browser::open() else { return };
    let mut cluster = Cluster::of(1);
    let board = &mut cluster.peers[0];
    let cids = ["draft", "poem"].map(|name| store(board, name, 1));
    board.stop();
    board.does(&["state", "cleanup", "-f"]);
    board.start(&["daemon"]);
    browser.visit(&format!("{}/#/boards", board.url()));
    browser.click("Review …");
    browser.click("Keep");
    browser.wait("document.body.innerText.includes('Kept under Pins')");
    browser.inspect("leftovers");
    browser.click("Delete the rest for good");
    becomes(0, || leftovers(board).len());
    board.does(&["ipfs", "gc"]);
    let stored = Vec::from_iter(cids.into_iter().filter(|cid| board.stores(cid)));
    assert_eq!((stored.len(), stored), (1, board.pinned_cids()));
}

#[test]
#[ignore = "slow: long waits"]
fn a_file_that_was_restored_meanwhile_is_a_leftover_and_keeps_its_board_a_member() {
    let mut cluster = Cluster::with(2, board_config);
    let [home, far] = &mut cluster.peers[..] else { panic!("two peers") };
    home.does(&["peers", "vote", "p1", "off"]);
    home.wait_voters(1);
    let cid = store(home, "thesis", 2);
    far.does(&["rm", "thesis"]);
    far.stop();
    home.does(&["removed", "--restore", "thesis"]);
    home.add_user("ann", &[]);
    home.stop();
    let vault = std::fs::read(home.folder.join("vault.json")).unwrap();
    far.start(&["daemon"]);
    far.continue_alone();
    far.does(&["removed", "--empty"]);
    becomes(false, || far.pinned_cids().contains(&cid));
    home.rejoin(far);
    becomes(["thesis"], || leftovers(far));
    assert_eq!(std::fs::read(home.folder.join("raft.old.0/vault.json")).unwrap(), vault);
    far.wait_voters(2);
    far.refuses(&["peers", "rm", "p0"], "the only copies of leftovers");
    assert!(far.does(&["drain", "p0"]).contains("the only copies of leftovers"));
    home.stop();
    let unreadable = home.folder.join("leftovers.ndjson");
    std::fs::remove_file(&unreadable).and_then(|()| std::fs::create_dir(&unreadable)).unwrap();
    home.start(&["daemon"]);
    far.refuses(&["peers", "rm", "p0"], "has not checked its leftovers");
}

#[test]
fn a_board_that_shares_everything_withholds_its_leftovers() {
    let mut cluster = crate::support::public::boards(1, &json!({}));
    let board = &mut cluster.peers[0];
    let cid = store(board, "diary", 1);
    board.stop();
    board.does(&["state", "cleanup", "-f"]);
    board.start(&["daemon"]);
    let stranger = crate::support::public::Stranger::at(&board.go_public("--all"));
    board.does(&["ipfs", "gc"]);
    let later = store(board, "poster", 1);
    becomes(true, || stranger.gets(&later));
    assert!(!stranger.gets(&cid));
}

#[test]
#[ignore = "slow: long waits"]
fn a_recovery_does_not_let_a_removed_board_back_in() {
    let mut cluster = Cluster::with(3, board_config);
    let [survivor, dead, removed] = &mut cluster.peers[..] else { panic!("three peers") };
    removed.stop();
    survivor.does(&["peers", "rm", "p2"]);
    survivor.wait_members(2);
    dead.kill();
    survivor.continue_alone();
    removed.spawn(&["daemon"]);
    removed.wait_end();
    assert!(removed.folder.join("removed").exists(), "{}", removed.log());
}

#[test]
#[ignore = "slow: long waits"]
fn a_sole_voter_that_is_put_back_from_an_older_copy_stops() {
    let mut cluster = Cluster::with(2, board_config);
    let [home, far] = &mut cluster.peers[..] else { panic!("two peers") };
    let names = ["a", "b", "c", "d"];
    put_back_after(home, &names);
    let stops = |home: &mut Peer| {
        home.spawn(&["daemon"]);
        assert!(!home.wait_end().0.success() && home.log().contains("older copy"), "{}", home.log());
    };
    stops(home);
    far.continue_alone();
    stops(home);
    home.runs("state cleanup -f");
    home.start(&["daemon", "--bootstrap", &far.address()]);
    becomes(names, || home.names(""));
}

#[test]
#[ignore = "slow: long waits"]
fn an_older_copy_that_has_overtaken_its_learner_stops_and_neither_loses_files() {
    for keeps_home in [false, true] {
        let mut cluster = Cluster::with(2, board_config);
        let [home, far] = &mut cluster.peers[..] else { panic!("two peers") };
        put_back_after(home, &["before"]);
        far.stop();
        home.start(&["daemon"]);
        store(home, "after", 1);
        (0..20).for_each(|number| home.runs(&format!("mkdir {number}")));
        far.spawn(&["daemon"]);
        assert!(!home.wait_end().0.success() && home.log().contains("older copy"), "{}", home.log());
        far.stop();
        // The home board's store was not put back, so it has the earlier file too, but not its name.
        let (kept, other, names) =
            if keeps_home { (home, far, &["", "before"][..]) } else { (far, home, &["after"][..]) };
        kept.runs("state recover --yes");
        kept.start(&["daemon"]);
        other.runs("state cleanup -f");
        other.start(&["daemon", "--bootstrap", &kept.address()]);
        becomes(names, || leftovers(kept));
    }
}

/// Makes a board the only voter, stores files on both boards, stops it, and puts back its data from before that.
fn put_back_after(home: &mut Peer, names: &[&str]) {
    home.does(&["peers", "vote", "p1", "off"]);
    home.wait_voters(1);
    home.stop();
    let (data, image) = (home.folder.join("raft"), home.folder.join("image"));
    assert!(std::process::Command::new("cp").arg("-a").args([&data, &image]).status().expect("cp").success());
    home.start(&["daemon"]);
    names.iter().for_each(|name| drop(store(home, name, 2)));
    home.stop();
    std::fs::remove_dir_all(&data).and_then(|()| std::fs::rename(&image, &data)).expect("put back");
}

#[test]
#[ignore = "slow: long waits"]
fn a_recovery_does_not_cover_an_older_copy_with_a_shorter_log() {
    let mut cluster = Cluster::with(2, board_config);
    let [home, far] = &mut cluster.peers[..] else { panic!("two peers") };
    put_back_after(home, &["a", "b", "c", "d"]);
    far.stop();
    home.start(&["daemon"]);
    store(home, "after", 1);
    far.runs("state recover --force --yes");
    far.start(&["daemon"]);
    becomes(true, || home.log().contains("you must decide"));
    home.stop();
    home.runs("state cleanup -f");
    home.start(&["daemon", "--bootstrap", &far.address()]);
    becomes(["after"], || leftovers(far));
}

#[test]
#[ignore = "slow: CPU time"]
fn private_files_stay_hidden_when_their_cluster_ends() {
    for ending in ["state cleanup -f", "state import -f EMPTY"] {
        let mut cluster = Cluster::with(1, |_, config| open_to_users(config));
        let files = [("inner", "private"), ("removed", "private too"), ("page", "common")];
        let (private, common) =
            (cluster.local("diary", &files), cluster.local("site", &[("page", "common")]));
        let old = cluster.local("old", &[("deleted", "deleted for good")]);
        let taxes = cluster.local("taxes", &[("form", "unpinned")]);
        let empty = format!("{}/list", cluster.local("empty", &[("list", "[]")]));
        let board = &mut cluster.peers[0];
        board.add_user("ann", &[]);
        let old = board.does(&["add", "-Qr", "--into", "ann", &old]);
        let deleted = board.does(&["ls", "--cid", "ann/old/deleted"]);
        delete(board, "ann/old", &old);
        board.runs(&format!("add -r --into ann {private}; add -r {common}"));
        let [inner, removed, page] = ["ann/diary/inner", "ann/diary/removed", "site/page"]
            .map(|path| board.does(&["ls", "--cid", path]));
        board.does(&["rm", "ann/diary/removed"]);
        let unpinned = board.does(&["add", "-Qr", &taxes]);
        board.runs(&format!("access taxes --owner ann --others none; pin rm {unpinned}"));
        board.stop();
        // The second cluster ends before it has read the list.
        board.runs(&format!("{0}; {0}", ending.replace("EMPTY", &empty)));
        board.start(&["daemon"]);
        let admin = board.add_user("bea", &[]);
        becomes(false, || board.folder.join("private-content.ndjson").exists());
        let statuses = [deleted, inner, removed, unpinned, page].map(|cid| {
            assert!(board.stores(&cid));
            admin.status(board.rest(), &format!("GET /ipfs/{cid}"))
        });
        assert_eq!(statuses, [403, 403, 403, 403, 200], "{ending}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_board_that_was_too_full_records_its_private_files_at_the_next_start() {
    let tmp = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(&tmp.path().join("disk"), 512) else { return };
    let mut board = Peer::init(tmp.path().join("disk/board"), "board", SECRET);
    board.edit(open_to_users);
    board.start(&["daemon"]);
    board.add_user("ann", &[]);
    let private = board.put("ann/diary", "private");
    board.stop();
    disk.fill_to(0);
    std::fs::write(tmp.path().join("empty"), "[]").unwrap();
    let import = board.ctl(&["state", "import", "-f", tmp.path().join("empty").to_str().unwrap()]);
    assert_eq!(import.status.code(), Some(9), "{import:?}");
    board.runs("state cleanup -f");
    // The former data has given up its reserve.
    disk.fill_to(0);
    board.spawn(&["daemon"]);
    assert_eq!(board.wait_end().0.code(), Some(9), "{}", board.log());
    disk.make_room();
    let old = board.folder.join("raft.old.0");
    let failed = testkit::unreadable::while_unreadable(&old.join("state"), || board.ctl(&["daemon"]));
    assert!(String::from_utf8_lossy(&failed.stderr).contains("check the disk"), "{failed:?}");
    board.start(&["daemon"]);
    let admin = board.add_user("bea", &[]);
    becomes(false, || board.folder.join("private-content.ndjson").exists());
    assert!(board.stores(&private));
    assert_eq!(admin.status(board.rest(), &format!("GET /ipfs/{private}")), 403);
    assert_eq!(leftovers(&board).len(), 1);
    board.stop();
    let free = disk.free();
    std::fs::remove_dir_all(old).unwrap();
    assert!(disk.free() - free < 1 << 20, "the former data keeps no reserve");
}
