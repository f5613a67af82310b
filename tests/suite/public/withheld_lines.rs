//! What the lines of an export share when they come back without their entries, or beside them as plain pins.

use super::direct_folders::request;
use super::ended_marks::{assert_withheld, mark, public_board};
use super::gateway::home;
use super::half_imported::edited;
use super::restoring::{catch_up, status};
use crate::support::cluster::{cid_of, ok, run, Cluster};
use crate::support::files::becomes;
use crate::support::logins::PASSWORD;
use serde_json::{json, Value};

const COMMON: [&str; 2] = ["common", "copied"];
const WITHHELD: [&str; 5] = ["ann/private", "ann/pinned", "ann/requested", "ann/marked", "removed"];

/// A cluster with those files, its backup, and their CIDs.
fn saved() -> (Cluster, String, [String; 2], [String; 5]) {
    let cluster = Cluster::of(1);
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.add_user("ann", &[]);
    let common = COMMON.map(|name| board.put(name, name));
    let withheld = WITHHELD.map(|path| board.put(path.trim_start_matches("ann/"), path));
    let [_, pinned, requested, marked, _] = &withheld;
    request(board, requested);
    let empty = board.put("ann/empty", "");
    board.runs(&format!("pin add {empty}; pin add {pinned}; public {marked}; cp copied ann; rm removed"));
    board.runs(&format!("mv private pinned requested marked ann; backup --content {backup}"));
    (cluster, backup, common, withheld)
}

#[test]
#[ignore = "slow: CPU time"]
fn the_plain_pins_of_private_and_removed_files_are_not_shared() {
    let (_source, backup, common, withheld) = saved();
    let list = format!("{backup}/pinset-000001.ndjson");
    let without_entries = edited(&list, |line| {
        if let Some(records) = line.get_mut("tree").and_then(Value::as_array_mut) {
            records.retain(|record| record["entry"]["name"] == "common");
        }
    });
    for file in [None, Some(&without_entries)] {
        let cluster = home(&json!({}));
        let board = &cluster.peers[0];
        for path in COMMON.iter().chain(&WITHHELD) {
            board.add_bytes("file", path, &["--no-pin"]);
        }
        let report = match file {
            Some(file) => board.does(&["pin", "import", file]),
            None => ok(board.fed(&["pin", "import", "-"], &std::fs::read(&list).unwrap())),
        };
        assert!(report.contains(&format!("{} gets a private mark", withheld[0])), "{report}");
        board.runs("public --all");
        catch_up(board, "later");
        assert_eq!(common.each_ref().map(|cid| status(board, cid)), [200; 2], "{file:?}");
        assert_eq!(withheld.each_ref().map(|cid| status(board, cid)), [404; 5], "{file:?}");
    }
}

#[test]
fn an_import_names_no_mark_for_a_line_that_it_refuses() {
    let cluster = Cluster::of(1);
    let line = |n, expiry| json!({ "cid": cid_of(n), "withheld": true, "expire_at": expiry });
    let list = format!("{}\n{}\n", line(1, "2001-01-01T00:00:00Z"), line(2, "2101-01-01T00:00:00Z"));
    let report =
        String::from_utf8(cluster.peers[0].fed(&["pin", "import", "-"], list.as_bytes()).stdout).unwrap();
    assert_eq!(
        [1, 2].map(|n| report.contains(&format!("{} gets a private mark", cid_of(n)))),
        [false, true],
        "{report}"
    );
}

#[test]
#[ignore = "slow: CPU time"]
fn pins_get_no_private_mark_if_their_files_come_back() {
    let (_source, backup, ..) = saved();
    for command in [format!("restore {backup}"), format!("pin import {backup}/pinset-000001.ndjson")] {
        let cluster = Cluster::of(1);
        cluster.peers[0].runs(&command);
        let cids = cluster.peers[0].pinned_cids();
        assert_eq!(cids.len(), COMMON.len() + WITHHELD.len() + 1);
        assert!(cids.iter().all(|cid| mark(&cluster.peers[0], cid) != "false"), "{command}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn the_mark_of_a_removed_entry_does_not_pass_to_a_plain_pin_or_a_request() {
    let source = Cluster::of(1);
    let (board, backup) = (&source.peers[0], source.local("backup", &[]));
    board.runs("mkdir site");
    let [pinned, requested, live] = ["pinned", "requested", "live"].map(|name| {
        let cid = board.add_bytes(name, name, &["--no-pin"]);
        if name == "requested" {
            request(board, &cid);
        } else {
            board.runs(&format!("pin add {cid}"));
        }
        assert_eq!(board.add_bytes(name, name, &["--public", "--into", "site"]), cid);
        cid
    });
    board.runs(&format!("rm site/pinned site/requested; backup --content {backup}"));
    for command in
        [format!("restore --accounts {backup}"), format!("pin import {backup}/pinset-000001.ndjson")]
    {
        let (cluster, stranger) = public_board("--marked");
        let board = &cluster.peers[0];
        for name in ["pinned", "requested", "live"] {
            board.add_bytes(name, name, &["--no-pin"]);
        }
        board.runs(&command);
        becomes(true, || stranger.gets(&live));
        for cid in [&pinned, &requested] {
            assert_withheld(board, &stranger, cid, &format!("{command}: {cid}"));
        }
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn the_mark_of_a_removed_entry_does_not_override_that_of_a_restored_one() {
    let source = Cluster::of(1);
    let (board, backup) = (&source.peers[0], source.local("backup", &[]));
    board.runs("mkdir docs; mkdir site");
    let cid = board.add_bytes("file", "content", &["--metadata", "pinfold.public=false", "--into", "docs"]);
    board.add_bytes("file", "content", &["--public", "--into", "site"]);
    board.runs(&format!("backup --content {backup}"));
    let cluster = home(&json!({}));
    let board = &cluster.peers[0];
    board.runs(&format!("public --all; restore --accounts {backup}; rm site/file"));
    catch_up(board, "later");
    assert_eq!(status(board, &cid), 404);
}

#[test]
#[ignore = "slow: CPU time"]
fn the_mark_of_a_removed_entry_does_not_override_a_private_mark() {
    let cluster = home(&json!({}));
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    let cid = board.add_bytes("file", "content", &["--no-pin"]);
    board.runs(&format!("public --all; mkdir site; pin add --metadata pinfold.public=false {cid}"));
    board.add_bytes("file", "content", &["--public", "--into", "site"]);
    becomes(200, || status(board, &cid));
    board.runs(&format!("rm site/file; backup --content {backup}"));
    catch_up(board, "later");
    assert_eq!(status(board, &cid), 404);

    let other = Cluster::of(1);
    other.peers[0].runs(&format!("restore --accounts {backup}; removed --empty"));
    becomes(json!("false"), || mark(&other.peers[0], &cid));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_withholds_the_pins_of_private_files_that_the_backup_lacks() {
    let (source, _, _, [_, pinned, requested, ..]) = saved();
    let (board, backup) = (&source.peers[0], source.local("partial", &[]));
    board.add_user("bea", &["--role", "admin"]);
    let (host, login) = (format!("/ip4/127.0.0.1/tcp/{}", board.rest().port()), format!("bea:{PASSWORD}"));
    ok(run(["--host", &host, "--force-http", "--basic-auth", &login, "backup", "--content", &backup]));
    let other = Cluster::of(1);
    other.peers[0].runs(&format!("restore {backup}"));
    assert_eq!([pinned, requested].map(|cid| mark(&other.peers[0], &cid)), ["false"; 2]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_plain_pin_of_a_changed_folder_is_hidden_with_its_private_file_and_gets_no_mark() {
    let mut cluster = home(&json!({}));
    cluster.peers[0].split_batches();
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.add_user("ann", &[]);
    let folder = board.does(&["add", "-Qr", "--into", "ann", &cluster.local("trip", &[("a", "one")])]);
    board.put("ann/trip/b", "two");
    board.runs(&format!(
        "pin add {folder}; backup --content {backup}; pin rm {folder}; rm ann/trip; removed --empty"
    ));
    becomes(true, || board.pinned_cids().is_empty());
    let list = format!("{backup}/pinset-000001.ndjson");
    for commits in (1..).take_while(|_| board.pinned_cids().is_empty()) {
        board.stopping_after(commits, || board.refuses(&["pin", "import", &list], "PINFOLD_TEST_COMMITS"));
    }
    board.runs("public --all");
    catch_up(board, "later");
    assert_eq!((status(board, &folder), mark(board, &folder)), (404, json!(null)));

    let other = Cluster::of(1);
    other.peers[0].runs(&format!("restore {backup}"));
    assert_eq!(mark(&other.peers[0], &folder), json!(null));
}

#[test]
#[ignore = "slow: CPU time"]
fn the_pin_of_a_refused_file_gets_its_mark_although_removed_has_a_copy() {
    for change in ["mv ann/file bea", "cp ann/file bea; rm ann/file"] {
        let (source, target) = (Cluster::of(1), Cluster::of(1));
        let (board, backup) = (&source.peers[0], source.local("backup", &[]));
        for name in ["ann", "bea"] {
            board.add_user(name, &[]);
            target.peers[0].add_user(name, &[]);
        }
        let cid = board.put("ann/file", "private");
        board.runs(&format!("pin add {cid}; {change}; backup --content {backup}"));
        let board = &target.peers[0];
        board.put("bea/other", "x");
        board.runs("quota bea 1B");
        board.refuses(&["restore", "--accounts", &backup], "bea/file");
        assert_eq!(mark(board, &cid), "false", "{change}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn the_plain_pin_of_a_folder_gets_a_mark_if_its_private_file_is_refused_and_others_are_back() {
    let source = Cluster::of(1);
    let (board, backup) = (&source.peers[0], source.local("backup", &[]));
    board.add_user("ann", &[]);
    board.add_user("bea", &[]);
    let trip = source.local("trip", &[("common", "one"), ("private", "two"), ("other", "three")]);
    let folder = board.does(&["add", "-Qr", "--no-pin", &trip]);
    board.runs(&format!(
        "pin add {folder}; add -r {trip}; mv trip/private ann; mv trip/other bea; backup --content {backup}"
    ));
    for (is_full, expected) in [(true, json!("false")), (false, json!(null))] {
        let target = Cluster::of(1);
        let board = &target.peers[0];
        board.add_user("ann", &[]);
        if is_full {
            board.put("ann/other", "x");
            board.runs("quota ann 1B");
            board.refuses(&["restore", "--accounts", &backup], "ann/private");
        } else {
            board.does(&["restore", "--accounts", &backup]);
        }
        assert_eq!((board.read("trip/common"), mark(board, &folder)), ("one".to_owned(), expected));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn restoring_one_file_of_a_folder_leaves_the_plain_pin_that_keeps_the_others() {
    let source = Cluster::of(1);
    let board = &source.peers[0];
    let folder = source.local("trip", &[("a", "one"), ("b", "two"), ("in/c", "three"), ("in/d", "four")]);
    let cid = board.does(&["add", "-Qr", &folder]);
    let [whole, moved, list] = ["whole", "moved", "list"].map(|name| source.local(name, &[]));
    board.runs(&format!("backup --content {whole}; mv trip/a a; backup --content {moved}; backup {list}"));
    for (backup, path) in [(&whole, "trip/a"), (&moved, "a"), (&list, "trip/in/c"), (&whole, "trip/in")] {
        let cluster = Cluster::of(1);
        let board = &cluster.peers[0];
        board.does(&["add", "-r", "--no-pin", &folder]);
        ok(board
            .fed(&["pin", "import", "-"], &std::fs::read(format!("{backup}/pinset-000001.ndjson")).unwrap()));
        board.wait_status(&cid, "pinned", 1);
        if path == "trip/in" {
            // A file that is here already can take a pin over too.
            board.runs("mkdir trip; mkdir trip/in");
            board.put("trip/in/d", "four");
        }
        board.runs(&format!("restore --only {path} {backup}"));
        board.wait_rounds("tree-update", 2);
        assert!(board.pinned_cids().contains(&cid), "{path}");
        board.runs(&format!("rm {path}; removed --empty; ipfs gc"));
        assert_eq!(board.does(&["cat", &format!("{cid}/b")]), "two", "{path}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn restoring_all_of_a_changed_folder_by_its_path_takes_its_plain_pin_over() {
    let source = Cluster::of(1);
    let (board, backup) = (&source.peers[0], source.local("backup", &[]));
    let folder = source.local("trip", &[("a", "one"), ("b", "two")]);
    let cid = board.does(&["add", "-Qr", &folder]);
    board.put("trip/c", "three");
    board.runs(&format!("backup --content {backup}"));
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    board.does(&["add", "-r", "--no-pin", &folder]);
    ok(board.fed(&["pin", "import", "-"], &std::fs::read(format!("{backup}/pinset-000001.ndjson")).unwrap()));
    board.wait_status(&cid, "pinned", 1);
    board.runs(&format!("restore --only trip {backup}; rm trip; removed --empty"));
    becomes(false, || board.pinned_cids().contains(&cid));
}

#[test]
fn the_line_of_a_replaced_pin_opens_no_private_file() {
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    board.runs("mkdir own; access own --others none");
    let lines = [board.put("own/file", "private"), board.put("file", "common")]
        .map(|cid| format!("{}\n", json!({ "cid": cid, "replaced_by": cid_of(1) })));
    let report =
        String::from_utf8(board.fed(&["pin", "import", "-"], lines.concat().as_bytes()).stdout).unwrap();
    assert!(report.starts_with("line 1: it is a replaced pin") && report.contains("1 rejected"), "{report}");
}
