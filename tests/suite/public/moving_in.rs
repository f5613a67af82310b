//! `pin import --from`, and moving an IPNS key to another node.

use crate::support;

use serde_json::{json, Value};
use std::process::{Output, Stdio};
use support::cluster::{cid_of, ok, under_test, Peer};
use support::executable::executable;
use support::http::send;
use support::kubo::KuboDaemon;
use support::logins::Login;
use support::public::{boards, reply, WebServer};

const JSON: &str = "Content-Type: application/json";

fn import(board: &Peer, url: &str, token: &str, flags: &[&str]) -> Output {
    let mut command = under_test(&executable());
    command.args(["-c", board.path(), "pin", "import", "--from", url]).args(flags);
    command.env("PINFOLD_SERVICE_TOKEN", token).stdin(Stdio::null()).output().expect("started")
}

fn refusal(output: Output) -> String {
    assert!(!output.status.success());
    String::from_utf8(output.stderr).expect("text")
}

/// A pinning service that lists these pins newest first, two per page, and answers every other request with
/// 429.
fn service(cids: &[String], delegate: &str) -> WebServer {
    let request = |(n, cid): (usize, &String)| {
        json!({
            "requestid": n.to_string(), "status": "pinned", "created": format!("{}-01-01T00:00:00.5Z", 2024 - n),
            "pin": { "cid": cid, "name": format!("film {n}"), "meta": { "app": "cinema", "pinfold.part-of": cid_of(9) } }, "delegates": [delegate],
        })
    };
    let (all, mut is_busy): (Vec<Value>, _) = (cids.iter().enumerate().map(request).collect(), false);
    WebServer::replying(move |request| {
        if !request.headers().iter().any(|header| header.value == "Bearer secret") {
            return reply(401, JSON, "{}");
        }
        is_busy = !is_busy;
        if is_busy {
            return reply(429, "Retry-After: 0", "");
        }
        let before =
            request.url().split_once("before=").map_or("9".into(), |(_, time)| time.replace("%3A", ":"));
        let older = Vec::from_iter(all.iter().filter(|pin| pin["created"].as_str() < Some(&before)));
        reply(200, JSON, json!({ "count": older.len(), "results": older[..older.len().min(2)] }).to_string())
    })
}

#[test]
fn the_pins_of_a_service_move_in_with_their_names_and_content() {
    let source = boards(1, &json!({}));
    let delegate = source.peers[0].go_public("--all");
    let cids = Vec::from_iter((0..5).map(|n| source.peers[0].put(&format!("{n}"), format!("film {n}"))));
    let (service, home) = (service(&cids, &delegate), boards(1, &json!({})));
    let (board, url) = (&home.peers[0], &service.url);
    assert!(refusal(import(board, url, "secret", &["--public"])).contains("this board is private"));
    board.go_public("--marked");
    assert!(refusal(import(board, url, "secret", &[])).contains("add --public, which also announces"));
    assert!(refusal(import(board, url, "wrong", &["--public"])).contains("refuses the token"));
    assert!(refusal(import(board, url, "", &["--public"])).contains("PINFOLD_SERVICE_TOKEN"));
    assert!(ok(import(board, url, "secret", &["--dry-run"])).contains("film 4"));
    assert!(board.pinned_cids().is_empty());

    let flags = ["--public", "--wait-timeout", "100s"];
    assert_eq!(
        ok(import(board, url, "secret", &flags)),
        "5 added, 0 changed, 0 already there, 0 rejected\n5 fetched\n"
    );
    let pin = board.json("GET", &format!("/allocations/{}", cids[3]));
    assert_eq!((&pin["name"], &pin["origins"]), (&json!("film 3"), &json!([delegate])));
    assert_eq!(pin["metadata"], json!({ "app": "cinema", "pinfold.public": "true" }));
    drop(source);
    assert_eq!(board.does(&["cat", &cids[3]]), "film 3");
    assert_eq!(
        ok(import(board, url, "secret", &flags)),
        "0 added, 0 changed, 5 already there, 0 rejected\n5 fetched\n"
    );
}

fn move_in(board: &Peer, url: &str, token: &str, public: bool) -> String {
    let body = json!({ "url": url, "token": token, "public": public });
    Login::default().ask(board, "POST /public/import", &body.to_string()).1
}

#[test]
fn a_board_reads_the_service_by_itself() {
    let cids = Vec::from_iter([0, 1, 2, 1, 3].map(cid_of));
    let (service, home) = (service(&cids, ""), boards(1, &json!({})));
    let (board, url) = (&home.peers[0], service.url.as_str());
    assert!(move_in(board, url, "secret", true).contains("no running board is on the public network"));
    board.go_public("--marked");
    let location = format!("Location: {url}/pins");
    let redirect = WebServer::replying(move |_| reply(302, &location, ""));
    for (url, token, public, words) in [
        (url, "secret", false, "mark these pins public"),
        (url, "two\nlines", true, "missing or damaged"),
        ("nonsense", "secret", true, "not a URL"),
        (&url.replace("//", "//ann:secret@"), "secret", true, "has a login"),
        (&redirect.url, "secret", true, "status 302"),
    ] {
        let said = move_in(board, url, token, public);
        assert!(said.contains(words), "{said}");
    }
    assert!(!service.was_asked_for("/pins"));

    assert!(move_in(board, url, "secret", true).contains(r#""added":4"#));
    let pin = board.json("GET", &format!("/allocations/{}", cids[1]));
    assert_eq!(pin["name"], "film 1");
    assert_eq!(pin["metadata"], json!({ "app": "cinema", "pinfold.public": "true" }));
    assert!(move_in(board, url, "secret", true).contains(r#""unchanged":4"#));
    assert!(board.json("GET", "/audit").to_string().contains("moved pins in from"));
}

#[test]
fn the_token_of_a_service_gets_into_no_answer_and_no_log() {
    const TOKEN: &str = "xyzzy-plugh";
    let mut home = boards(1, &json!({ "public": "all" }));
    let board = &mut home.peers[0];
    for level in ["debug", "*:trace"] {
        board.stop();
        board.start(&["--loglevel", level, "daemon"]);
        for (status, body) in [(401, json!({ "error": TOKEN })), (200, json!({ "count": TOKEN }))] {
            let service = WebServer::replying(move |_| reply(status, JSON, body.to_string()));
            let said = move_in(board, &service.url, TOKEN, true);
            assert!(said.contains("(token)") && !said.contains(TOKEN), "{said}");
        }
        // A dump of what was sent may break the token across two lines.
        assert!(TOKEN.split('-').all(|half| !board.log().contains(half)));
    }
}

#[test]
fn a_name_for_a_private_pin_is_refused_and_leaves_no_key() {
    let home = boards(1, &json!({}));
    let board = &home.peers[0];
    board.go_public("--marked");
    let body = json!({ "name": "blog", "cid": board.put("draft", "a draft") });
    let (status, said) = Login::default().ask(board, "POST /public/names", &body.to_string());
    assert!(status == 403 && said.contains("is not public"), "{said}");
    assert_eq!(board.json("GET", "/public/overview")["names"], json!([]));
}

#[test]
fn a_refusal_is_shown_in_the_words_of_the_service() {
    let home = boards(1, &json!({ "public": "all" }));
    let paid = json!({ "reason": "PAID_FEATURE_ONLY", "details": "needs a paid account" });
    for (status, error, words) in [
        (403, paid.clone(), "refuses the token, saying \"needs a paid account\""),
        (402, paid.clone(), "status 402, saying \"needs a paid account\""),
        (429, paid, "still busy, saying \"needs a paid account\""),
        (400, json!({ "reason": "BAD_REQUEST", "details": "" }), "\"BAD_REQUEST\""),
        (401, json!({ "details": "a\u{1b}[2J\nb" }), r#""a\u{1b}[2J\nb""#),
        (401, json!({ "details": "€".repeat(5_000) }), "€…\""),
        (401, json!({ "details": "x".repeat(100_000) }), "refuses the token: "),
        (404, json!(7), "did not answer with a list of pins (status 404)"),
    ] {
        let body = json!({ "error": error }).to_string();
        let service = WebServer::replying(move |_| reply(status, "Retry-After: 9999", body.clone()));
        let said = refusal(import(&home.peers[0], &service.url, "secret", &[]));
        assert!(said.contains(words) && said.len() < 1_000, "{said}");
    }
}

#[test]
fn a_direct_pin_does_not_count_as_fetched() {
    let (source, home) = (boards(1, &json!({})), boards(1, &json!({ "public": "all" })));
    let delegate = source.peers[0].go_public("--all");
    let cid = source.peers[0].does(&["add", "-Q", &source.local("films", &[("first", "a film")])]);
    let board = &home.peers[0];
    board.json("POST", &format!("/pins/{cid}?mode=direct&origins={delegate}"));
    board.wait_status(&cid, "pinned", 1);

    let service = service(std::slice::from_ref(&cid), &delegate);
    assert!(ok(import(board, &service.url, "secret", &["--wait-timeout", "100s"])).ends_with("1 fetched\n"));
    drop(source);
    assert_eq!(board.json("GET", &format!("/allocations/{cid}"))["mode"], "recursive");
    assert_eq!(board.does(&["cat", &format!("{cid}/first")]), "a film");
}

#[test]
fn what_cannot_be_fetched_is_named() {
    let (lost, home) = (cid_of(1), boards(1, &json!({ "public": "all", "pin_timeout": "1s" })));
    let service = service(std::slice::from_ref(&lost), "junk");
    let output = import(&home.peers[0], &service.url, "secret", &["--wait-timeout", "100s"]);
    let report = String::from_utf8(output.stdout).expect("text");
    assert!(
        report.contains(&format!("{lost} | film 0 | ")) && report.contains("0 fetched, 1 not yet"),
        "{report}"
    );
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn an_exported_key_is_the_same_name_in_kubo() {
    let home = boards(1, &json!({}));
    let board = &home.peers[0];
    let made = send(board.proxy(), "POST", "/api/v0/key/gen?arg=blog", &[], Some(b"")).expect("an answer");
    let made: Value = serde_json::from_slice(&made.body).expect("JSON");
    let (name, file) = (made["Id"].as_str().expect("a name"), format!("{}-blog.key", board.path()));
    assert!(board.does(&["key", "export", "blog", "-o", &file]).contains(name));
    board.refuses(&["key", "export", "blog", "-o", &file], "already exists");
    assert!(board.does(&["audit"]).contains("exported the IPNS key"));
    let permissions = std::fs::metadata(&file).expect("a file").permissions();
    assert_eq!(std::os::unix::fs::PermissionsExt::mode(&permissions) & 0o777, 0o600);
    let Some(kubo) = KuboDaemon::start(None) else { return };
    assert_eq!(kubo.ok(&["key", "import", "blog", &file]).trim(), name);
}

#[test]
fn a_service_publishes_nothing_that_is_private_here() {
    let home = boards(1, &json!({}));
    let board = &home.peers[0];
    let delegate = board.go_public("--marked");
    board.add_user("ann", &[]);
    let cids = [
        board.put("ann/diary", "a diary"),
        board.put("gone", "removed"),
        board.add_bytes("film", "a film", &[]),
    ];
    board.does(&["rm", "gone"]);
    board.does(&["private", &cids[2]]);
    let service = service(&cids, &delegate);
    assert!(!import(board, &service.url, "secret", &["--public"]).status.success());
    assert!(move_in(board, &service.url, "secret", true).contains(r#""refused":2"#));
    let marks = cids
        .map(|cid| board.json("GET", &format!("/allocations/{cid}"))["metadata"]["pinfold.public"].take());
    assert_eq!(json!(marks), json!([null, null, "false"]));
}
