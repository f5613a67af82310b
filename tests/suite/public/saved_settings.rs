//! Plain pins and requests get their settings back although a file here has their content.

use super::direct_folders::{end_request, request};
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
    assert_eq!(field(&copied, "replication_factor_max"), 2);
}
