//! Plain pins and requests get their settings back although a file here has their content.

use super::direct_folders::{end_request, request};
use super::ended_marks::mark;
use crate::support::cluster::{cid_of, Cluster, Peer};
use crate::support::files::becomes;
use serde_json::json;

#[test]
#[ignore = "slow: CPU time"]
fn a_plain_pin_comes_back_with_its_settings_beside_a_file() {
    let source = Cluster::of(1);
    let (board, backup) = (&source.peers[0], source.local("backup", &[]));
    let cid = board.add_bytes("file", "content", &["--no-pin"]);
    board.runs(&format!(
        "pin add --name N --rmin 1 --rmax 5 --expire-in 9h --metadata a=b {cid}; backup --content {backup}"
    ));
    let settings = |board: &Peer| {
        let pin = board.json("GET", &format!("/allocations/{cid}"));
        ["name", "replication_factor_max", "expire_at", "metadata"].map(|field| pin[field].clone())
    };
    for command in [format!("restore {backup}"), format!("pin import {backup}/pinset-000001.ndjson")] {
        let cluster = Cluster::of(1);
        let other = &cluster.peers[0];
        other.runs("mkdir mine; copies mine 1");
        other.put("mine/file", "content");
        other.runs(&command);
        assert_eq!(settings(other), settings(board), "{command}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_request_comes_back_with_its_copies_beside_a_file() {
    let two_copies = |_, config: &mut serde_json::Value| {
        config["cluster"]["replication_factor_min"] = json!(2);
        config["cluster"]["replication_factor_max"] = json!(2);
    };
    let cluster = Cluster::with(2, two_copies);
    cluster.peers[0].wait_candidates(2);
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    let cid = board.add_bytes("file", "content", &["--no-pin"]);
    let id = request(board, &cid);
    board.wait_status(&cid, "pinned", 2);
    board.runs(&format!("backup --content {backup}; mkdir mine; copies mine 1"));
    end_request(board, &id);
    board.put("mine/file", "content");
    let pin = || board.json("GET", &format!("/allocations/{cid}"));
    becomes(json!(1), || pin()["replication_factor_max"].take());
    board.runs(&format!("restore {backup}"));
    becomes(Some(2), || pin()["allocations"].as_array().map(Vec::len));
}

#[test]
fn an_imported_line_beside_a_file_is_judged_by_its_own_expiry_and_needs_no_more_boards() {
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    board.runs("mkdir mine; copies mine 1");
    let [expired, requested, copied] = ["a", "b", "c"].map(|name| board.put(&format!("mine/{name}"), name));
    let id = request(board, &cid_of(1));
    let requests = board.json("GET", &format!("/allocations/{}", cid_of(1)))["requests"].take();
    assert!(requests.is_array(), "{id}");
    let lines = [
        json!({ "cid": expired, "expire_at": "2001-01-01T00:00:00Z" }),
        json!({ "cid": requested, "expire_at": "2101-01-01T00:00:00Z", "requests": requests }),
        json!({ "cid": copied, "replication_factor_min": 2, "replication_factor_max": 2 }),
    ];
    let list = lines.map(|line| format!("{line}\n")).concat();
    let report = String::from_utf8(board.fed(&["pin", "import", "-"], list.as_bytes()).stdout).unwrap();
    assert!(
        report.starts_with("line 1: ") && report.contains("2 changed, 0 already there, 1 rejected"),
        "{report}"
    );
    let field = |cid, name| board.json("GET", &format!("/allocations/{cid}"))[name].take();
    assert_eq!(field(&requested, "expire_at"), "0001-01-01T00:00:00Z");
    assert_eq!(["replication_factor_min", "replication_factor_max"].map(|name| field(&copied, name)), [2, 2]);
    let again = board.fed(&["pin", "import", "--public", "-"], format!("{copied}\n").as_bytes());
    assert!(again.status.success(), "{again:?}");
    for line in [
        json!({ "cid": cid_of(2), "replication_factor_min": 2, "replication_factor_max": 2 }),
        json!({ "cid": cid_of(2), "expire_at": "2001-01-01T00:00:00Z" }),
    ] {
        let refusal = board.fed(&["pin", "import", "-"], line.to_string().as_bytes());
        assert!(
            String::from_utf8_lossy(&refusal.stderr).contains("none of 1 lines could be pinned"),
            "{refusal:?}"
        );
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn an_imported_pin_outlasts_an_added_entry_with_its_content() {
    let source = Cluster::of(1);
    let (board, backup) = (&source.peers[0], source.local("backup", &[]));
    let [pinned, requested] = ["pinned", "requested"].map(|name| board.add_bytes(name, name, &["--no-pin"]));
    request(board, &requested);
    let restricted = board.add_bytes("restricted", "restricted", &["--no-pin"]);
    board.runs(&format!("pin add {restricted}"));
    board.put("file", "file");
    let folder = source.local("folder", &[("a", "inner")]);
    let direct = board.does(&["add", "-Qr", "--no-pin", &folder]);
    board.runs(&format!("pin add --mode direct {direct}"));
    board.runs(&format!("pin add --metadata pinfold.public=false {pinned}; backup {backup}"));
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    board.runs(&format!("mkdir mine; add -r --into mine {folder}"));
    board.runs("mkdir own; access own --others none");
    for (name, folder) in [("pinned", "mine"), ("requested", "mine"), ("restricted", "own")] {
        board.add_bytes(name, name, &["--into", folder]);
    }
    board.put("copy", "restricted");
    board.runs(&format!(
        "rm copy; pin import {backup}/pinset-000001.ndjson; rm mine; rm own; removed --empty"
    ));
    let kept = board.pinned_cids();
    assert!(kept.contains(&pinned) && kept.contains(&requested), "{kept:?}");
    assert_eq!(mark(board, &pinned), "false");
    // One would have become recursive, and the other would have opened a private file.
    becomes([false; 2], || [&direct, &restricted].map(|cid| board.pinned_cids().contains(cid)));
}

#[test]
#[ignore = "slow: CPU time"]
fn imported_requests_outlast_the_expiry_of_a_plain_pin_and_its_mark() {
    let source = Cluster::of(1);
    let (board, backup) = (&source.peers[0], source.local("backup", &[]));
    let cid = board.add_bytes("file", "content", &["--no-pin"]);
    let id = request(board, &cid);
    board.runs(&format!("pin add --public --expire-in 9h {cid}; backup {backup}"));
    let terms = |board: &Peer| {
        (board.json("GET", &format!("/allocations/{cid}"))["expire_at"].take(), mark(board, &cid))
    };
    let (before, import) = (terms(board), format!("pin import {backup}/pinset-000001.ndjson"));
    board.runs(&import);
    assert_eq!(terms(board), before, "the requests are here");
    end_request(board, &id);
    board.runs(&import);
    assert_eq!(terms(board), before, "the pin here would stay public for good");
    let other = Cluster::of(1);
    other.peers[0].runs(&import);
    assert_eq!(terms(&other.peers[0]), (json!("0001-01-01T00:00:00Z"), json!("false")));
    let third = Cluster::of(1);
    third.peers[0].runs(&import.replace("import ", "import --public "));
    assert_eq!(mark(&third.peers[0], &cid), "true");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_counts_the_pins_beside_files_among_those_that_lack_boards() {
    let cluster = Cluster::of(2);
    cluster.peers[0].wait_candidates(2);
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    for name in ["alone", "beside"] {
        let cid = board.add_bytes(name, name, &["--no-pin"]);
        board.runs(&format!("pin add --rmin 2 --rmax 2 {cid}"));
        board.wait_status(&cid, "pinned", 2);
    }
    board.runs(&format!("backup --content {backup}"));
    let without_content = cluster.local("list", &[]);
    board.runs(&format!("backup {without_content}"));
    for from in [without_content, backup] {
        let other = Cluster::of(1);
        let board = &other.peers[0];
        board.runs("mkdir mine; copies mine 1");
        board.put("mine/file", "beside");
        for command in [["restore", "--dry-run", &from].as_slice(), &["restore", &from]] {
            let report = String::from_utf8(board.ctl(command).stderr).unwrap();
            assert!(
                report.contains("too few boards have room for all copies of 2 pins"),
                "{command:?}: {report}"
            );
        }
    }
}
