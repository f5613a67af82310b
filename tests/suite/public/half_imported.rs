//! `pin import` of a list with folders. Unlike a restore, it brings no content, and older commands take no claims.

use super::ended_marks::mark;
use super::gateway::home;
use super::half_restored::{without_last_file, FILES};
use super::restoring::{catch_up, status};
use crate::support::clock::Clock;
use crate::support::cluster::{ok, Cluster, Peer};
use crate::support::damage::overwrite;
use crate::support::files::becomes;
use crate::support::http::send;
use crate::support::logins::{Login, PASSWORD};
use serde_json::{json, Value};
use std::path::Path;

pub(super) struct Listed {
    pub cluster: Cluster,
    pub list: String,
    pub folder: String,
    pub last_file: String,
}

/// The list of a folder that is deleted after `meanwhile`. Its blocks are still there.
fn listed(meanwhile: &str) -> Listed {
    listed_between("", &format!("{meanwhile}; rm trip; removed --empty"))
}

/// The list of a folder after the commands `before`. Those `after` must end its pin.
pub(super) fn listed_between(before: &str, after: &str) -> Listed {
    let mut cluster = home(&json!({}));
    cluster.peers[0].split_batches();
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.add_user("ann", &[]);
    let folder = board.does(&["add", "-Qr", &cluster.local("trip", &FILES)]);
    let last_file = board.does(&["ls", "--cid", "trip/in/z"]);
    board.runs(&format!("{before}; backup {backup}; {after}"));
    becomes(false, || is_pinned(board, &folder));
    Listed { cluster, list: format!("{backup}/pinset-000001.ndjson"), folder, last_file }
}

fn is_pinned(board: &Peer, cid: &str) -> bool {
    board.request("GET", &format!("/allocations/{cid}")).expect("an answer").0 == 200
}

/// Imports a list, and returns whether that has succeeded.
type Import = fn(&Peer, &str) -> bool;

const IMPORTS: [Import; 2] = [with_claims, with_plain_pins];

fn with_claims(board: &Peer, list: &str) -> bool {
    board.ctl(&["pin", "import", list]).status.success()
}

/// What commands before 0.38 do.
fn with_plain_pins(board: &Peer, list: &str) -> bool {
    let list = std::fs::read(list).expect("a list");
    board.fed(&["pin", "import", "-"], &list).status.success()
        && send(board.rest(), "POST", "/tree", &[], Some(&list)).expect("an answer").status == 200
}

fn stop_import_after(board: &Peer, (import, list): (Import, &str), path: &str) {
    // `ls` would also look into the plain pin.
    let is_missing = |_: &usize| board.dav(&format!("PROPFIND {path}"), &[("Depth", "0")], "").status != 207;
    for commits in (1..).take_while(is_missing) {
        assert!(!board.stopping_after(commits, || import(board, list)), "no stop after {path}");
    }
}

pub(super) fn overview(board: &Peer) -> String {
    String::from_utf8_lossy(&board.ctl(&["overview"]).stdout).into_owned()
}

pub(super) fn assert_is_finished(board: &Peer) {
    assert_eq!(board.does(&["restore", "--discard"]), "discarded 0 unfinished restores");
}

/// A copy of a list, with changed lines.
pub(super) fn edited(list: &str, edit: impl Fn(&mut Value)) -> String {
    let whole = std::fs::read_to_string(list).expect("a list");
    let lines = whole.lines().map(|line| {
        let mut line = serde_json::from_str(line).expect("JSON");
        edit(&mut line);
        format!("{line}\n")
    });
    let copy = list.replace("pinset-000001", "edited");
    std::fs::write(&copy, String::from_iter(lines)).expect("written");
    copy
}

#[test]
#[ignore = "slow: CPU time"]
fn a_stopped_import_keeps_its_content_until_it_is_repeated() {
    keeps_its_content(with_claims);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_stopped_import_without_claims_keeps_its_content_too() {
    keeps_its_content(with_plain_pins);
}

fn keeps_its_content(import: Import) {
    const PRUNING: &str = "rm trip/a; removed --empty";
    for (before, stop, meanwhile, file) in [
        ("", "trip/in", "restore OTHER", "trip/in/z"),
        ("", "trip/in", "mkdir trip/in/new; rm trip/a; removed --empty", "trip/in/z"),
        ("", "trip/in", "mv trip moved; restore --only trip/a LIST; mv moved trip", "trip/in/z"),
        ("mkdir trip/in/new", "trip/in", PRUNING, "trip/in/z"),
        (
            "mkdir loose zoo zoo/1 zoo/2 zoo/3 zoo/4 zoo/5 zoo/6 zoo/7; mv trip/in/z zoo",
            "zoo",
            PRUNING,
            "zoo/z",
        ),
        (
            "mkdir loose zoo; cp trip/a loose",
            "loose/a",
            "cp loose/a spare; rm spare; removed --empty",
            "trip/in/z",
        ),
    ] {
        let loose = if before.contains("loose") { "rm loose zoo" } else { "" };
        let Listed { cluster, list, folder, .. } =
            listed_between(before, &format!("{loose}; rm trip; removed --empty"));
        let (board, other) = (&cluster.peers[0], cluster.local("other", &[]));
        board.put("note", "milk");
        board.does(&["backup", "--content", &other]);
        stop_import_after(board, (import, &list), stop);
        board.runs(&meanwhile.replace("OTHER", &other).replace("LIST", &list));
        board.wait_rounds("tree-update", 3);
        assert!(is_pinned(board, &folder), "{meanwhile}");
        board.runs("ipfs gc");
        assert!(import(board, &list), "{meanwhile}");
        assert_eq!(board.read(file), "four", "{meanwhile}");
        assert_eq!(board.does(&["restore", "--discard"]), "discarded 0 unfinished restores", "{meanwhile}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn discarding_ends_a_stopped_import() {
    for import in IMPORTS {
        let Listed { cluster, list, folder, .. } = listed("");
        let board = &cluster.peers[0];
        stop_import_after(board, (import, &list), "trip/in");
        let discard = || board.does(&["restore", "--discard"]);
        assert_eq!(
            [discard(), discard()],
            ["discarded 1 unfinished restore", "discarded 0 unfinished restores"]
        );
        becomes(false, || is_pinned(board, &folder));
        assert_eq!(board.read("trip/a"), "one");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_stopped_import_ends_after_a_week() {
    for import in IMPORTS {
        let Listed { mut cluster, list, folder, .. } = listed("");
        let Some(clock) = Clock::new(&cluster.path("")) else { return };
        let board = &mut cluster.peers[0];
        stop_import_after(board, (import, &list), "trip/in");
        board.kill();
        board.edit(|config| config["cluster"]["state_sync_interval"] = json!("200ms"));
        clock.start(board);
        clock.set(6 * 24 * 3_600);
        board.wait_rounds("tree-expiry", 2);
        board.wait_rounds("tree-update", 2);
        assert!(is_pinned(board, &folder));
        clock.set(8 * 24 * 3_600);
        becomes(false, || is_pinned(board, &folder));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_change_in_a_half_imported_folder_publishes_no_private_file() {
    for import in IMPORTS {
        // The copy keeps a pruned pin of the folder, and the upload has its own.
        for is_copy in [true, false] {
            let Listed { cluster, list, last_file, .. } =
                listed(if is_copy { "cp trip/in/z ann" } else { "" });
            let board = &cluster.peers[0];
            if !is_copy {
                board.does(&["add", "--into", "ann", &format!("{}/in/z", cluster.local("trip", &[]))]);
            }
            stop_import_after(board, (import, &list), "trip/in");
            board.runs("public --all; mkdir trip/in/new");
            catch_up(board, "later");
            assert_eq!(status(board, &last_file), 404, "{is_copy}");
        }
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_complete_import_leaves_no_pin_of_a_folder_that_has_lost_a_file() {
    for (before, after, kept) in [
        // The file becomes private last, or a review could give it a pin of its own before the folder is pruned.
        ("", "mv trip/in/z /; rm trip; removed --empty; mv z ann", ["trip/in/b", "ann/z"]),
        ("", "mv trip/in/z ann; mv trip moved", ["moved/in/b", "ann/z"]),
        ("public trip", "mv trip ann; rm ann/trip/a; removed --empty", ["ann/trip/in/b", "ann/trip/in/z"]),
    ] {
        let Listed { cluster, list, folder, last_file } = listed_between(before, after);
        let board = &cluster.peers[0];
        let said = board.ctl(&["pin", "import", &list]);
        assert!(String::from_utf8_lossy(&said.stderr).contains("1 folder pin not kept"), "{said:?}");
        assert!(!is_pinned(board, &folder), "{after}");
        board.runs("public --all");
        catch_up(board, "later");
        assert_eq!(status(board, &last_file), 404, "{after}");
        board.runs("ipfs gc");
        assert_eq!(kept.map(|path| board.read(path)), ["two", "four"], "{after}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn an_imported_folder_is_pruned_if_a_file_has_a_private_pin_of_its_own_by_now() {
    let Listed { cluster, list, folder, last_file } = listed_between("", "mv trip/in/z ann");
    let board = &cluster.peers[0];
    board.runs("rm trip; removed --empty");
    becomes(vec![last_file.clone()], || Vec::from_iter(board.pinned_cids()));
    board.runs(&format!("public --all; pin import {list}"));
    becomes(false, || {
        assert_eq!(status(board, &last_file), 404);
        is_pinned(board, &folder)
    });
    board.runs("ipfs gc");
    assert_eq!(["trip/in/b", "ann/z"].map(|path| board.read(path)), ["two", "four"]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_that_a_quota_refuses_is_named_and_keeps_its_content() {
    let Listed { cluster, list, folder, .. } =
        listed_between("mkdir docs; mv trip docs", "rm docs/trip; removed --empty");
    let board = &cluster.peers[0];
    board.does(&["quota", "docs", "11B"]);
    board.refuses(&["pin", "import", &list], "not restored: docs/trip/in/z");
    board.wait_rounds("tree-update", 3);
    assert!(is_pinned(board, &folder));
    board.runs(&format!("ipfs gc; quota docs 1MB; pin import {list}"));
    assert_eq!(board.read("docs/trip/in/z"), "four");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_list_that_is_cut_off_is_reported_and_can_be_continued() {
    let Listed { cluster, list, last_file, .. } = listed("cp trip/in/z ann");
    let board = &cluster.peers[0];
    let cut = without_last_file(&list);
    board.refuses(&["pin", "import", &cut], "trip/in: the list ends in the middle");
    board.runs("public --all");
    catch_up(board, "later");
    assert_eq!(status(board, &last_file), 404);
    board.does(&["pin", "import", &list]);
    assert_eq!(board.read("trip/in/z"), "four");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_folder_inside_a_refused_one_keeps_its_pin() {
    let Listed { cluster, list, folder, .. } = listed_between(
        "mkdir docs docs/year docs/year/may; mv trip docs/year/may",
        "rm docs/year/may; removed --empty",
    );
    let board = &cluster.peers[0];
    board.put("docs/year/large", "long".repeat(500));
    board.runs("rm docs/year; quota docs 1kB");
    board.refuses(&["pin", "import", &list], "not restored: docs/year");
    assert!(is_pinned(board, &folder));
}

#[test]
#[ignore = "slow: CPU time"]
fn no_list_ends_a_users_pin_that_has_the_time_of_the_files_pin() {
    for (command, has_changed) in
        [("pin import LIST", true), ("pin import LIST", false), ("restore BACKUP", false), ("", true)]
    {
        let cluster = Cluster::of(1);
        let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
        let folder = board.does(&["add", "-Qr", &cluster.local("trip", &FILES)]);
        let time = board.json("GET", &format!("/allocations/{folder}"))["timestamp"].clone();
        board.runs(&format!("mkdir trip/new; backup --content {backup}; rm trip; removed --empty"));
        becomes(false, || is_pinned(board, &folder));
        // Before 0.37, `pin import` has given that time to a pin of a file's CID.
        let pin = json!({ "cid": folder, "timestamp": time }).to_string();
        assert!(board.fed(&["pin", "import", "-"], pin.as_bytes()).status.success());
        if has_changed {
            board.does(&["add", "-r", &cluster.local("other/trip", &[("more", "five")])]);
        }
        let list = format!("{backup}/pinset-000001.ndjson");
        board.runs(&command.replace("LIST", &list).replace("BACKUP", &backup));
        assert!(!command.is_empty() || with_plain_pins(board, &list));
        board.runs("rm trip; removed --empty");
        board.wait_rounds("tree-update", 2);
        assert!(is_pinned(board, &folder), "{command}, {has_changed}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn an_import_shares_no_private_file_wherever_it_stops() {
    let mut cluster = home(&json!({}));
    cluster.peers[0].split_batches();
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    let [ann, bea] = ["ann", "bea"].map(|name| board.add_user(name, &[]));
    let trip = cluster.local("trip", &FILES);
    board.does(&["add", "-r", &trip]);
    let diary = board.put("ann/diary", "was private");
    let [common, later] = ["trip/a", "trip/in/z"].map(|path| board.does(&["ls", "--cid", path]));
    board.runs(&format!("backup {backup}; rm trip ann/diary; removed --empty"));
    becomes(true, || board.pinned_cids().is_empty());
    board.runs(&format!("add --into ann {trip}/in/z; mkdir trip trip/in; public --all"));
    let list = format!("{backup}/pinset-000001.ndjson");
    let mut stops = 0;
    while !board.stopping_after(stops, || with_claims(board, &list)) {
        stops += 1;
        catch_up(board, &format!("later{stops}"));
        assert_eq!(status(board, &diary), 404, "{stops}");
        assert_ne!(bea.status(board.rest(), &format!("GET /ipfs/{diary}")), 200, "{stops}");
        let is_back = board.ctl(&["ls", "trip/in/z"]).status.success();
        assert!(is_back || status(board, &later) == 404, "{stops}");
    }
    assert!(stops > 3, "{stops}");
    becomes(200, || status(board, &common));
    assert_eq!(ann.status(board.rest(), &format!("GET /ipfs/{diary}")), 200);
    assert_is_finished(board);
}

#[test]
#[ignore = "slow: CPU time"]
fn an_import_takes_over_the_pins_of_a_list_from_standard_input() {
    let Listed { cluster, list, folder, .. } = listed("");
    let board = &cluster.peers[0];
    assert!(board.fed(&["pin", "import", "-"], &std::fs::read(&list).unwrap()).status.success());
    board.runs(&format!("pin import {list}; mkdir trip/new; rm trip; removed --empty"));
    becomes(false, || is_pinned(board, &folder));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_pin_stays_if_the_list_lacks_its_entry_or_that_is_refused() {
    for (before, meanwhile) in
        [("", ""), ("", "restore LIST"), ("cp docs/large copy", "rm copy; removed --empty")]
    {
        let cluster = Cluster::of(1);
        let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
        board.runs("mkdir docs");
        let [fitting, large, unlisted] = [("docs/a", "one"), ("docs/large", "a longer text"), ("z", "three")]
            .map(|(path, text)| board.put(path, text));
        assert_eq!(Login::default().ask(board, "PUT /previews/docs/large", "GIF89a").0, 204);
        board.runs(&format!(
            "backup {backup}; {before}; rm docs/a docs/large z; removed --empty; quota docs 10B"
        ));
        becomes(false, || is_pinned(board, &unlisted));
        let whole = format!("{backup}/pinset-000001.ndjson");
        let list = without_last_file(&whole);
        board.refuses(&["pin", "import", &list], "kept for a week");
        assert!(overview(board).contains("an unfinished restore keeps 2 pins"), "{before}");
        assert!([&fitting, &unlisted].iter().all(|cid| board.pinned_cids().contains(*cid)));
        assert_eq!(board.pinned_cids().contains(&large), !before.is_empty());
        match meanwhile.strip_suffix("LIST") {
            Some(_) => board.refuses(&["restore", &whole], "docs/large"),
            None => board.runs(meanwhile),
        }
        board.runs(&format!("ipfs gc; quota docs 1MB; pin import {list}"));
        assert_eq!(board.read("docs/large"), "a longer text", "{meanwhile}");
        assert_eq!(
            board.request("GET", "/files/docs/large?format=preview").unwrap(),
            (200, "GIF89a".into()),
            "{meanwhile}"
        );
        assert_is_finished(board);
        assert!(is_pinned(board, &unlisted));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_run_that_takes_all_claims_of_a_stopped_import_ends_it() {
    for next in ["pin import BACKUP/pinset-000002.ndjson", "restore BACKUP"] {
        let mut cluster = Cluster::of(1);
        cluster.peers[0].split_batches();
        let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
        board.runs(&format!("add -r {}; backup {backup}", cluster.local("trip", &FILES)));
        board.put("later", "five");
        board.runs(&format!("backup --content {backup}; rm trip later; removed --empty"));
        becomes(true, || board.pinned_cids().is_empty());
        stop_import_after(board, (with_claims, &format!("{backup}/pinset-000001.ndjson")), "trip/in");
        board.runs(&next.replace("BACKUP", &backup));
        assert_is_finished(board);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_list_from_standard_input_outlasts_a_stopped_import() {
    let Listed { cluster, list, folder, .. } = listed("");
    let board = &cluster.peers[0];
    for commits in (1..).take_while(|_| !overview(board).contains("keeps 1 pin")) {
        assert!(!board.stopping_after(commits, || with_claims(board, &list)));
    }
    assert!(board.fed(&["pin", "import", "-"], &std::fs::read(&list).unwrap()).status.success());
    board.runs("restore --discard");
    assert!(board.pinned_cids().contains(&folder));
}

/// Imports a list over the network.
fn import_as_ann(board: &Peer, list: &str) -> std::process::Output {
    let (host, login) = (board.rest().to_string(), format!("ann:{PASSWORD}"));
    board.ctl(&["--host", &host, "--basic-auth", &login, "-f", "pin", "import", list])
}

#[test]
#[ignore = "slow: CPU time"]
fn an_admin_on_the_network_repeats_an_import_that_has_refused_private_files() {
    let source = home(&json!({}));
    let (board, backup) = (&source.peers[0], source.local("backup", &[]));
    board.add_user("ann", &[]);
    let trip = source.local("trip", &FILES);
    board.runs(&format!("mkdir own; access own --owner ann; add -r --into own {trip}; backup {backup}"));
    board.runs(&format!("mkdir later; backup {backup}"));
    for second_list in [1, 2] {
        let target = home(&json!({}));
        let other = &target.peers[0];
        other.add_user("ann", &[]);
        other.runs(&format!("mkdir own; access own --owner ann; quota own 1B; add -r --no-pin {trip}"));
        let import = |number: u8| {
            let list = format!("{backup}/pinset-00000{number}.ndjson");
            import_as_ann(other, &list)
        };
        let refused = import(1);
        assert!(String::from_utf8_lossy(&refused.stderr).contains("not restored: own/trip"), "{refused:?}");
        other.runs("quota own 1MB");
        let imported = import(second_list);
        assert!(imported.status.success(), "{imported:?}");
        assert_eq!(other.read("own/trip/in/z"), "four");
        assert_is_finished(other);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn an_admin_on_the_network_repeats_an_import_of_a_common_folder_with_a_refused_private_copy() {
    let (source, target) = (home(&json!({})), home(&json!({})));
    let (board, other, backup) = (&source.peers[0], &target.peers[0], source.local("backup", &[]));
    board.add_user("ann", &[]);
    other.add_user("ann", &[]);
    let (trip, copies) = (source.local("trip", &FILES), source.local("copies", &[("z", "four")]));
    board.runs(&format!("add -r --into common {trip}; add -r --into ann {copies}; backup {backup}"));
    other.runs(&format!("mkdir common; quota common 1B; quota ann 1B; add -r --no-pin {trip}"));
    let list = format!("{backup}/pinset-000001.ndjson");
    let import = || import_as_ann(other, &list);
    assert!(!import().status.success());
    other.runs("quota common 1MB; quota ann 1MB");
    let imported = import();
    assert!(imported.status.success(), "{imported:?}");
    assert_is_finished(other);
}

#[test]
#[ignore = "slow: CPU time"]
fn an_unfinished_import_says_that_it_keeps_nothing_for_a_rejected_line() {
    const WARNING: &str = "may not hold for the rejected lines";
    let (source, target) = (home(&json!({})), home(&json!({})));
    let (board, other, backup) = (&source.peers[0], &target.peers[0], source.local("backup", &[]));
    board.add_user("ann", &[]);
    other.add_user("ann", &[]);
    let (trip, copies) = (source.local("trip", &FILES), source.local("copies", &[("z", "four")]));
    board.runs(&format!("add -r --into ann {copies}; backup {backup}; add -r {trip}; backup {backup}"));
    other.runs(&format!("add --into ann {trip}/a; rm ann/a; removed --empty"));
    other.runs(&format!("quota ann 1B; add -r --no-pin {trip}"));
    for (number, is_rejected) in [(1, false), (2, true)] {
        let list = format!("{backup}/pinset-00000{number}.ndjson");
        let output = import_as_ann(other, &list);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains("kept for a week"), "{output:?}");
        assert_eq!(said.contains(WARNING), is_rejected, "{output:?}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn the_claim_of_another_list_on_a_common_folder_opens_no_deleted_private_file() {
    let mut cluster = home(&json!({}));
    cluster.peers[0].split_batches();
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    let ann = board.add_user("ann", &[]);
    let folder = board.does(&["add", "-Q", "-r", &cluster.local("trip", &FILES)]);
    let file = board.does(&["ls", "--cid", "trip/in/z"]);
    board.runs(&format!("backup {backup}; mkdir later; backup {backup}"));
    board.runs("mv trip/in/z ann/z; rm ann/z trip; removed --empty");
    becomes(false, || board.pinned_cids().contains(&folder));
    let list = format!("{backup}/pinset-000001.ndjson");
    for commits in (1..).take_while(|_| !overview(board).contains("keeps 1 pin")) {
        board.stopping_after(commits, || board.refuses(&["pin", "import", &list], "PINFOLD_TEST_COMMITS"));
    }
    let newer = format!("{backup}/pinset-000002.ndjson");
    let refused = import_as_ann(board, &newer);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("belongs to a private folder"), "{refused:?}");
    assert_eq!(ann.status(board.rest(), &format!("GET /ipfs/{file}")), 403);
}

#[test]
#[ignore = "slow: CPU time"]
fn an_admin_on_the_network_imports_no_deleted_private_file_whose_pin_is_here() {
    for place in ["ann", "common"] {
        let mut cluster = home(&json!({}));
        cluster.peers[0].split_batches();
        let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
        let ann = board.add_user("ann", &[]);
        let folder = board.does(&["add", "-Q", "-r", "--into", place, &cluster.local("trip", &FILES)]);
        let file = board.does(&["ls", "--cid", &format!("{place}/trip/in/z")]);
        board.runs(&format!("backup {backup}; mv {place}/trip/in/z ann/z"));
        // The other files have copies, and so may come back.
        board.runs(&format!("add --into ann {0}/a {0}/in/b {0}/in/c", cluster.local("trip", &[])));
        board.runs(&format!("rm ann/z {place}/trip; removed --empty"));
        becomes(false, || is_pinned(board, &folder));
        let list = format!("{backup}/pinset-000001.ndjson");
        for commits in (1..).take_while(|_| !overview(board).contains("keeps 1 pin")) {
            assert!(!board.stopping_after(commits, || with_claims(board, &list)));
        }
        let said = String::from_utf8_lossy(&import_as_ann(board, &list).stderr).into_owned();
        assert!(said.contains(&format!("not restored: {place}/trip/in/z: its content belongs")), "{said}");
        assert_eq!(board.names(&format!("{place}/trip/in")), ["b", "c"]);
        assert_eq!(ann.status(board.rest(), &format!("GET /ipfs/{file}")), 403);
        board.runs(&format!("ipfs gc; pin import {list}"));
        assert_eq!(board.read(&format!("{place}/trip/in/z")), "four");
        assert_is_finished(board);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn an_admin_on_the_network_imports_no_deleted_private_preview_whose_pin_is_here() {
    let mut cluster = home(&json!({}));
    cluster.peers[0].split_batches();
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.add_user("ann", &[]);
    board.put("ann/picture", "large");
    assert_eq!(Login::default().ask(board, "PUT /previews/ann/picture", "GIF89a").0, 204);
    board.runs(&format!("backup {backup}; rm ann/picture; removed --empty"));
    board.put("copy", "large");
    let list = format!("{backup}/pinset-000001.ndjson");
    for commits in (1..).take_while(|_| !overview(board).contains("keeps 1 pin")) {
        assert!(!board.stopping_after(commits, || with_claims(board, &list)));
    }
    import_as_ann(board, &list);
    assert_eq!(board.read("ann/picture"), "large");
    assert_eq!(board.request("GET", "/files/ann/picture?format=preview").unwrap().0, 404);
}

#[test]
#[ignore = "slow: CPU time"]
fn an_admin_on_the_network_imports_a_deleted_private_preview_that_a_copy_has() {
    let cluster = home(&json!({}));
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.add_user("ann", &[]);
    board.put("ann/picture", "large");
    assert_eq!(Login::default().ask(board, "PUT /previews/ann/picture", "GIF89a").0, 204);
    board.runs(&format!("cp ann/picture ann/copy; backup {backup}; rm ann/picture; removed --empty"));
    assert!(import_as_ann(board, &format!("{backup}/pinset-000001.ndjson")).status.success());
    assert_eq!(board.request("GET", "/files/ann/picture?format=preview").unwrap(), (200, "GIF89a".into()));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_damaged_plain_pin_does_not_stop_an_import_over_the_network() {
    const NAME: &str = "a-name-that-only-the-block-of-its-folder-has";
    let cluster = home(&json!({}));
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.add_user("ann", &[]);
    board.put("ann/letter", "dear bank");
    board.runs(&format!("cp ann/letter ann/copy; backup {backup}"));
    // No file has this content any more, so the import looks for it in the plain pins.
    board.put("ann/diary", "dear diary");
    board.runs("rm ann/letter ann/diary; removed --empty");
    let site = board.does(&["add", "-Qr", "--no-pin", &cluster.local("site", &[(NAME, "a script")])]);
    board.does(&["pin", "add", "--wait", &site]);
    overwrite(&Path::new(board.path()).join("ipfs"), NAME.as_bytes());
    ok(import_as_ann(board, &format!("{backup}/pinset-000001.ndjson")));
    assert_eq!(board.read("ann/letter"), "dear bank");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_refused_private_file_can_be_imported_over_the_network_until_it_is_deleted() {
    let (cluster, list) = with_refused_trip("removed --empty; ");
    let other = &cluster.peers[0];
    // An unrelated restore keeps the record of what was refused.
    assert_eq!(send(other.rest(), "POST", "/restore/begin?restore=7", &[], Some(b"{}")).unwrap().status, 200);
    let import = || import_as_ann(other, &list).status.success();
    assert!(import());
    other.runs("rm ann/trip/in/z; removed --empty");
    assert!(!import());
    assert_eq!(other.names("ann/trip/in"), ["b", "c"]);
}

#[test]
#[ignore = "slow: CPU time"]
fn an_admin_on_the_network_imports_an_unpinned_private_folder_that_had_a_deleted_copy() {
    let cluster = home(&json!({}));
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.add_user("ann", &[]);
    board.runs("mkdir own; access own --owner ann");
    let trip = board.does(&["add", "-Qr", "--into", "own", &cluster.local("trip", &FILES)]);
    board.runs(&format!("backup {backup}; cp own/trip/in/z ann/z; rm ann/z; removed --empty; pin rm {trip}"));
    ok(import_as_ann(board, &format!("{backup}/pinset-000001.ndjson")));
    assert_eq!(board.read("own/trip/in/z"), "four");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_that_has_left_a_half_imported_folder_is_not_shared_once_it_is_deleted() {
    let Listed { cluster, list, folder, last_file, .. } =
        listed_between("mkdir zoo zoo/1 zoo/2 zoo/3 zoo/4 zoo/5 zoo/6 zoo/7", "rm trip zoo; removed --empty");
    let board = &cluster.peers[0];
    // The import's claim keeps the pin from being split after the move.
    stop_import_after(board, (IMPORTS[0], &list), "zoo");
    let other_file = board.does(&["ls", "--cid", "trip/a"]);
    board.runs("public --all; mv trip/in/z ann; rm ann/z; removed --forget ann/z; restore --discard");
    becomes(200, || status(board, &other_file));
    assert_eq!([&last_file, &folder].map(|cid| status(board, cid)), [404, 404]);
}

/// A board where an import of the returned list has refused the files of `ann/trip`, and where they would fit now.
fn with_refused_trip(prepare: &str) -> (Cluster, String) {
    let (source, target) = (home(&json!({})), home(&json!({})));
    let (board, other, backup) = (&source.peers[0], &target.peers[0], target.local("backup", &[]));
    board.add_user("ann", &[]);
    other.add_user("ann", &[]);
    let trip = source.local("trip", &FILES);
    board.runs(&format!("add -r {trip}; mv trip ann; {prepare}backup {backup}"));
    other.runs(&format!("quota ann 1B; add -r --no-pin {trip}"));
    let list = format!("{backup}/pinset-000001.ndjson");
    assert!(!import_as_ann(other, &list).status.success());
    other.runs("quota ann 1MB");
    (target, list)
}

#[test]
#[ignore = "slow: CPU time"]
fn a_refused_private_file_counts_as_deleted_once_its_copy_is() {
    let (cluster, list) = with_refused_trip("removed --empty; ");
    let board = &cluster.peers[0];
    board.add_bytes("z", "four", &["--into", "ann"]);
    board.runs("rm ann/z; removed --empty");
    assert!(!import_as_ann(board, &list).status.success());
    assert_eq!(board.names("ann/trip/in"), ["b", "c"]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_refused_private_file_does_not_count_as_deleted_with_what_its_move_has_left() {
    let (cluster, list) = with_refused_trip("");
    let board = &cluster.peers[0];
    assert!(board.does(&["removed"]).contains("trip"));
    board.runs("removed --empty");
    ok(import_as_ann(board, &list));
    assert_eq!(board.read("ann/trip/in/z"), "four");
}

#[test]
#[ignore = "slow: CPU time"]
fn an_admin_on_the_network_imports_private_files_beside_another_restore() {
    let cluster = home(&json!({}));
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.add_user("ann", &[]);
    board.put("ann/diary", "private");
    board.runs(&format!("backup {backup}; rm ann/diary; removed --empty"));
    let list = format!("{backup}/pinset-000001.ndjson");
    let target = home(&json!({}));
    let other = &target.peers[0];
    other.add_user("ann", &[]);
    let import = || import_as_ann(other, &list);
    assert_eq!(send(other.rest(), "POST", "/restore/begin?restore=7", &[], Some(b"{}")).unwrap().status, 200);
    assert!(overview(other).contains("an unfinished restore"));
    let imported = import();
    assert!(imported.status.success(), "{imported:?}");
    other.runs("restore --discard");
    // Only a board may import beside other users' private folders.
    other.add_user("bea", &[]);
    assert!(!import().status.success());
    assert_is_finished(other);
}

#[test]
#[ignore = "slow: CPU time"]
fn an_import_that_has_nothing_to_wait_for_leaves_no_restore() {
    let Listed { cluster, list, folder, .. } = listed("");
    let board = &cluster.peers[0];
    board.refuses(&["pin", "import", "--rmin", "3", "--rmax", "2", &list], "replication");
    assert_is_finished(board);
    board.refuses(&["pin", "import", "--expire-in", "1ms", &list], "too short");
    assert_is_finished(board);
    let expired = edited(&list, |line| {
        for record in line["tree"].as_array_mut().into_iter().flatten() {
            if let Some(added) = record["claim"].as_object_mut().and_then(|claim| claim.values_mut().next()) {
                added["expires"] = json!(1_000);
            }
        }
    });
    board.does(&["pin", "import", &expired]);
    assert!(!is_pinned(board, &folder));
    assert_is_finished(board);
}

#[test]
#[ignore = "slow: CPU time"]
fn an_import_brings_back_the_marks_of_files() {
    let (source, target) = (Cluster::of(1), Cluster::of(1));
    let (board, backup) = (&source.peers[0], source.local("backup", &[]));
    let cids = ["shared", "withheld", "plain"].map(|name| board.put(name, name));
    board.runs(&format!("public {}; private withheld", cids[0]));
    board.does(&["backup", &backup]);
    target.peers[0].runs(&format!("pin import {backup}/pinset-000001.ndjson"));
    assert_eq!(cids.map(|cid| mark(&target.peers[0], &cid)), [json!("true"), json!("false"), Value::Null]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_damaged_list_brings_back_the_entries_before_the_damage() {
    let Listed { cluster, list, .. } = listed("");
    let (board, damaged) = (&cluster.peers[0], list.replace("pinset-000001", "damaged"));
    let rest = json!({ "cid": "bafkqaaa", "tree": [{ "folder": "none" }] });
    std::fs::write(&damaged, format!("{}{rest}\n", std::fs::read_to_string(&list).unwrap())).unwrap();
    board.refuses(&["pin", "import", &damaged], "use another list");
    board.runs("restore --discard");
    board.wait_rounds("tree-update", 2);
    board.runs("ipfs gc");
    assert_eq!(board.read("trip/in/z"), "four");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_repeated_import_finishes_a_whole_folder_that_has_moved() {
    for import in IMPORTS {
        let Listed { cluster, list, .. } = listed_between(
            "mkdir zoo zoo/1 zoo/2 zoo/3 zoo/4 zoo/5 zoo/6 zoo/7",
            "rm trip zoo; removed --empty",
        );
        let board = &cluster.peers[0];
        stop_import_after(board, (import, &list), "zoo");
        board.runs("mv trip moved");
        assert!(import(board, &list));
        assert_is_finished(board);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn an_ordinary_folder_may_have_lost_a_file_while_the_list_was_written() {
    let cluster = Cluster::of(1);
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.does(&["mkdir", "docs"]);
    board.put("docs/z", "moved away");
    board.does(&["backup", &backup]);
    board.does(&["pin", "import", &without_last_file(&format!("{backup}/pinset-000001.ndjson"))]);
}

#[test]
#[ignore = "slow: CPU time"]
fn the_files_after_a_damaged_line_stay_private() {
    let Listed { cluster, list, last_file, .. } =
        listed_between("mv trip ann", "rm ann/trip; removed --empty");
    let (board, damaged) = (&cluster.peers[0], list.replace("pinset-000001", "damaged"));
    let first = json!({ "cid": "bafkqaaa", "name": "", "tree": [{ "folder": "none" }] });
    std::fs::write(&damaged, format!("{first}\n{}", std::fs::read_to_string(&list).unwrap())).unwrap();
    board.refuses(&["pin", "import", &damaged], "use another list");
    board.runs("public --all");
    catch_up(board, "later");
    assert_eq!(status(board, &last_file), 404);
}
