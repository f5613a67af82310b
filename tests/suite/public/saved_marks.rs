//! Each claim on a CID gets only its own mark back from a backup.

use super::direct_folders::{end_request, request_with};
use super::ended_marks::{mark, public_board};
use crate::support::cluster::{ok, Cluster, Peer};
use crate::support::files::becomes;
use crate::support::public::Stranger;
use serde_json::json;

const REQUESTS: [&str; 4] = ["", "request", "public-request", "marked-request"];
const PINS: [&str; 4] = ["", "pin", "private-pin", "public-pin"];
const FILES: [&str; 4] = ["", "file", "public-file", "public-added"];

fn is_public(claim: &str) -> bool {
    claim.starts_with("public") || claim.starts_with("marked")
}

/// All combinations of claims on one CID of which some are public, each in the order in which they are made. A file's mark
/// beside another public one stays off, and so does that of an ordinary file beside a private one.
fn cases(requests: &[&str]) -> Vec<String> {
    let mut cases = Vec::from(["private-file,public-added", "private-file,public-pin"].map(str::to_owned));
    for (request, pin) in requests.iter().flat_map(|request| PINS.map(|pin| (*request, pin))) {
        for file in FILES.into_iter().filter(|file| is_public(file) != (is_public(request) || is_public(pin)))
        {
            cases.push(
                Vec::from_iter([request, pin, file].into_iter().filter(|claim| !claim.is_empty())).join(","),
            );
        }
    }
    cases.retain(|case| !case.ends_with("private-pin,public-file"));
    cases
}

struct Content {
    case: String,
    cid: String,
    request: Option<String>,
}

fn make(board: &Peer, case: &str) -> Content {
    let (cid, mut request) = (board.add_bytes(case, case, &["--no-pin"]), None);
    let path = format!("files/{case}");
    for claim in case.split(',') {
        match claim {
            "pin" => board.runs(&format!("pin add --ns {cid}")),
            "public-pin" => board.runs(&format!("pin add --ns --public {cid}")),
            "private-pin" => board.runs(&format!("pin add --ns --metadata pinfold.public=false {cid}")),
            "request" | "marked-request" | "private-request" => {
                request = Some(request_with(board, &cid, &json!({})))
            }
            "public-request" => request = Some(request_with(board, &cid, &json!({"pinfold.public": "true"}))),
            "public-added" | "public-file" => {
                _ = board.add_bytes(case, case, &["--public", "--into", "files"])
            }
            "private-file" => _ = board.put(&format!("kept/{case}"), case),
            _ => assert_eq!(claim, "file"),
        }
        match claim {
            // Writing the same bytes makes an added entry ordinary, and keeps its mark.
            "file" | "public-file" => assert_eq!(board.put(&path, case), cid),
            "marked-request" => board.runs(&format!("public {cid}")),
            "private-file" | "private-request" => board.runs(&format!("private {cid}")),
            _ => {}
        }
    }
    Content { case: case.to_owned(), cid, request }
}

fn saved(cases: &[impl AsRef<str>]) -> (Cluster, String, Vec<Content>) {
    let source = Cluster::of(1);
    let (board, backup) = (&source.peers[0], source.local("backup", &[]));
    board.runs("mkdir files; mkdir kept");
    let contents = cases.iter().map(|case| make(board, case.as_ref())).collect();
    board.runs(&format!("backup --content {backup}"));
    (source, backup, contents)
}

/// Ends the claims kind by kind. Strangers must get a CID for as long as it has a public claim, and a private mark must
/// show after that.
fn end_claims(board: &Peer, stranger: &Stranger, contents: &[Content], order: &[&str]) {
    for step in 0..=order.len() {
        let has_ended = |claim: &str| {
            claim != "private-file"
                && order[..step].iter().any(|kind| claim.replace("added", "file").ends_with(kind))
        };
        let cases = |is_wanted: &dyn Fn(&Content) -> bool| {
            Vec::from_iter(contents.iter().filter(|content| is_wanted(content)).map(|content| &content.case))
        };
        let expected =
            cases(&|content| content.case.split(',').any(|claim| is_public(claim) && !has_ended(claim)));
        becomes((&order[..step], expected), || {
            (&order[..step], cases(&|content| stranger.gets(&content.cid)))
        });
        for content in contents {
            let left = Vec::from_iter(content.case.split(',').filter(|claim| !has_ended(claim)));
            if left.iter().any(|claim| claim.starts_with("private")) && !left.into_iter().any(is_public) {
                becomes((&content.case, json!("false")), || (&content.case, mark(board, &content.cid)));
            }
        }
        let Some(&kind) = order.get(step) else { break };
        if kind == "file" {
            board.runs("rm files; removed --empty");
        }
        for content in contents.iter().filter(|content| kind != "file" && content.case.contains(kind)) {
            // The id of a plain pin is its CID.
            end_request(
                board,
                content.request.as_ref().filter(|_| kind == "request").unwrap_or(&content.cid),
            );
        }
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restored_cid_is_public_for_as_long_as_its_public_claim_lasts() {
    let (_source, backup, contents) = saved(&cases(&REQUESTS));
    for order in [["file", "request"].as_slice(), &["request", "file", "pin"]] {
        let (cluster, stranger) = public_board("--marked");
        cluster.peers[0].runs(&format!("restore --accounts {backup}"));
        end_claims(&cluster.peers[0], &stranger, &contents, order);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_cid_that_was_restored_without_the_accounts_before_is_public_for_no_longer() {
    // A private mark that is here already keeps the public ones off.
    let cases = Vec::from_iter(cases(&[""]).into_iter().filter(|case| !case.contains("private")));
    let (_source, backup, contents) = saved(&cases);
    for order in [["file", "pin"], ["pin", "file"]] {
        let (cluster, stranger) = public_board("--marked");
        cluster.peers[0].runs(&format!("restore --no-accounts {backup}; restore --accounts {backup}"));
        end_claims(&cluster.peers[0], &stranger, &contents, &order);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn an_imported_cid_is_public_for_as_long_as_its_public_claim_lasts() {
    let (mut cluster, stranger) = public_board("--marked");
    // An import makes plain pins of requests.
    let (_source, backup, contents) = saved(&cases(&[""]));
    let list = format!("{backup}/pinset-000001.ndjson");
    let board = &mut cluster.peers[0];
    for content in &contents {
        board.add_bytes(&content.case, &content.case, &["--no-pin"]);
    }
    board.runs(&format!("pin import {list}"));
    end_claims(board, &stranger, &contents, &["file", "pin"]);

    board.stop();
    let report = board.ctl(&["state", "import", "-f", &list]);
    assert!(
        report.status.success() && !String::from_utf8_lossy(&report.stderr).contains("entry_marks"),
        "{report:?}"
    );
    board.start(&["daemon"]);
    let stranger = Stranger::at(&board.go_public("--marked"));
    end_claims(board, &stranger, &contents, &["file", "pin"]);
}

#[test]
#[ignore = "slow: CPU time"]
fn the_marks_of_other_claims_come_back_only_with_the_accounts_and_only_once() {
    let (_source, backup, contents) = saved(&["pin,public-file", "pin,public-added", "pin,public-request"]);
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    let end_others = || {
        board.runs("rm files; removed --empty");
        end_request(board, contents[2].request.as_ref().unwrap());
    };
    let marks = || Vec::from_iter(contents.iter().map(|content| mark(board, &content.cid)));
    for (flag, expected, has_ended) in [
        ("--no-accounts", json!(null), false),
        ("--accounts", json!("true"), false),
        ("--accounts", json!(null), true),
    ] {
        let output = board.ctl(&["restore", flag, &backup]);
        let report = String::from_utf8_lossy(&output.stderr).into_owned();
        ok(output);
        assert_eq!(marks(), vec![expected; 3], "{flag}");
        assert_eq!(report.contains("the public marks of 3 pins have ended"), has_ended, "{report}");
        end_others();
        becomes(vec![json!(null); 3], marks);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn neither_a_file_nor_its_copy_gets_a_mark_if_its_folder_is_restricted_by_now() {
    let (source, backup, contents) = saved(&["pin,public-file"]);
    let board = &source.peers[0];
    board.add_user("ann", &[]);
    board.runs("rm files/pin,public-file; removed --empty; access files --owner ann");
    board.put("copy", "pin,public-file");
    board.runs(&format!("pin import {backup}/pinset-000001.ndjson"));
    assert_eq!(board.names("files"), ["pin,public-file"]);
    assert_eq!(mark(board, &contents[0].cid), json!(null));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_that_was_restricted_during_one_restore_gets_no_mark_from_the_next() {
    let (_source, backup, contents) = saved(&["pin,public-file"]);
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    board.add_user("ann", &[]);
    board.runs(&format!("restore --no-accounts {backup}; mv files/pin,public-file ann"));
    board.runs(&format!("restore --accounts {backup}; mv ann/pin,public-file files"));
    board.runs(&format!("restore --accounts {backup}"));
    assert_eq!(mark(board, &contents[0].cid), json!(null));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_says_that_it_has_withheld_the_mark_of_a_refused_file_with_a_removed_copy() {
    let (source, _, contents) = saved(&["public-file"]);
    let (board, backup) = (&source.peers[0], source.local("later", &[]));
    board.put("copy", "public-file");
    board.runs(&format!("rm copy; backup --content {backup}"));
    let other = Cluster::of(1);
    let board = &other.peers[0];
    board.runs("mkdir files; quota files 5B");
    board.refuses(&["restore", "--accounts", &backup], "files/public-file");
    board.runs("quota files 1MB");
    let (code, report) = board.report(&["restore", "--accounts", &backup]);
    assert_eq!((code, mark(board, &contents[0].cid)), (0, json!(null)));
    assert!(report["notes"].to_string().contains("withheld by an earlier restore"), "{report}");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_saved_mark_does_not_replace_a_private_one() {
    let (_source, backup, contents) = saved(&["pin,public-file", "private-pin,public-file"]);
    let Content { case, cid, .. } = &contents[0];
    for command in
        [format!("restore --accounts {backup}"), format!("pin import {backup}/pinset-000001.ndjson")]
    {
        let cluster = Cluster::of(1);
        let board = &cluster.peers[0];
        board.put("mine", case);
        board.runs(&format!("private mine; {command}"));
        assert_eq!(board.names("files").len(), 2);
        assert_eq!([cid, &contents[1].cid].map(|cid| mark(board, cid)), ["false"; 2], "{command}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_private_mark_comes_back_beside_a_public_file() {
    let (_source, backup, contents) = saved(&["private-pin", "private-file", "private-request"]);
    for command in [format!("restore {backup}"), format!("pin import {backup}/pinset-000001.ndjson")] {
        let cluster = Cluster::of(1);
        let board = &cluster.peers[0];
        board.runs("mkdir mine");
        board.runs(&format!("public {}", board.put("mine/ordinary", &contents[0].case)));
        for content in &contents[1..] {
            board.add_bytes(&content.case, &content.case, &["--public", "--into", "mine"]);
        }
        board.runs(&format!("{command}; rm mine; removed --empty"));
        for content in &contents {
            becomes((&content.case, json!("false")), || (&content.case, mark(board, &content.cid)));
        }
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_mark_that_was_here_already_does_not_come_back_after_it_has_ended() {
    let cases = ["pin,public-file", "pin,public-added"];
    let (_source, backup, _) = saved(&cases);
    let (cluster, _, contents) = saved(&cases);
    let board = &cluster.peers[0];
    board.runs(&format!("restore {backup}; private files; restore {backup}"));
    assert!(contents.iter().all(|content| mark(board, &content.cid) != "true"));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_second_restore_with_the_accounts_marks_the_files_that_were_public_and_no_others() {
    let (_source, backup, contents) = saved(&[
        "pin,public-file",
        "pin,public-added",
        "request,public-file",
        "public-request,file",
        "marked-request,file",
    ]);
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    board.runs(&format!("restore --no-accounts {backup}; restore --accounts {backup}"));
    contents.iter().filter_map(|content| content.request.as_ref()).for_each(|id| end_request(board, id));
    let marks = || Vec::from_iter(contents.iter().map(|content| mark(board, &content.cid) == "true"));
    assert_eq!(marks(), [true, true, true, false, false]);
    board.runs("rm files; removed --empty");
    becomes([json!(null), json!(null)], || [0, 1].map(|at| mark(board, &contents[at].cid)));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_gets_its_mark_back_in_a_folder_that_everybody_may_read() {
    let (source, _, contents) = saved(&["pin,public-file"]);
    let (board, backup) = (&source.peers[0], source.local("later", &[]));
    board.add_user("ann", &[]);
    board.runs(&format!("access files --write ann --others read; backup --content {backup}"));
    let other = Cluster::of(1);
    other.peers[0].runs(&format!("restore {backup}"));
    assert_eq!(mark(&other.peers[0], &contents[0].cid), "true");
}

#[test]
#[ignore = "slow: CPU time"]
fn importing_the_state_gives_the_mark_of_an_added_entry_to_no_copy() {
    let (mut source, _, contents) = saved(&["public-added"]);
    let (backup, Content { case, cid, .. }) = (source.local("later", &[]), &contents[0]);
    let board = &mut source.peers[0];
    board.put("copy", case);
    board.runs(&format!("backup {backup}"));
    board.stop();
    board.does(&["state", "import", "-f", &format!("{backup}/pinset-000001.ndjson")]);
    board.start(&["daemon"]);
    assert_eq!(mark(board, cid), "true");
    board.runs("rm files; removed --empty");
    becomes(json!(null), || mark(board, cid));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_that_is_here_already_gets_its_private_mark_beside_a_public_pin() {
    let (source, older, contents) = saved(&["file"]);
    let (cid, newer) = (&contents[0].cid, source.local("newer", &[]));
    source.peers[0].runs(&format!("private {cid}; pin add --public {cid}; backup --content {newer}"));
    let other = Cluster::of(1);
    let board = &other.peers[0];
    board.runs(&format!("restore {older}; restore {newer}"));
    end_request(board, cid);
    assert_eq!(mark(board, cid), "false");
}

#[test]
#[ignore = "slow: CPU time"]
fn neither_a_mark_nor_an_offer_comes_back_for_what_was_restricted_since() {
    let source = Cluster::of(1);
    let (board, backup) = (&source.peers[0], source.local("backup", &[]));
    board.add_user("ann", &[]);
    for folder in ["moved", "restricted", "common", "ann/own", "offered"] {
        board.runs(&format!("mkdir {folder}"));
        board.put(&format!("{folder}/file"), folder);
        board.runs(&format!("{} {folder}", if folder == "offered" { "mirror offer" } else { "public" }));
    }
    board.runs(&format!("backup --content {backup}"));
    let other = Cluster::of(1);
    let board = &other.peers[0];
    board.runs(&format!(
        "restore --no-accounts {backup}; mkdir safe; mv moved offered safe; mv ann/own ann/renamed"
    ));
    board.add_user("bea", &[]);
    board.runs("access safe --owner bea; access restricted --owner bea");
    let output = board.ctl(&["restore", "--accounts", &backup]);
    let report = String::from_utf8_lossy(&output.stderr);
    assert_eq!(report.matches("it is in a restricted folder here").count(), 2, "{report}");
    assert!(report.contains("its folder is restricted here"), "{report}");
    let is_marked = |path| board.json("GET", &format!("/files/{path}?format=stat"))["public"] == true;
    assert_eq!(
        ["safe/moved", "restricted", "common", "ann/renamed"].map(is_marked),
        [false, false, true, true]
    );
    board.runs("mv safe/moved /");
    let (code, report) = board.report(&["restore", "--accounts", &backup]);
    assert_eq!((code, is_marked("moved")), (0, false));
    assert_eq!(report["notes"].to_string().matches("withheld by an earlier restore").count(), 2, "{report}");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restored_private_request_that_is_made_public_comes_back_public() {
    let (_source, backup, contents) = saved(&["private-request"]);
    let (second, third) = (Cluster::of(1), Cluster::of(1));
    let (cid, later) = (&contents[0].cid, second.local("later", &[]));
    second.peers[0].runs(&format!("restore {backup}; public {cid}; backup --content {later}"));
    third.peers[0].runs(&format!("restore {later}"));
    assert_eq!(mark(&third.peers[0], cid), "true");
}
