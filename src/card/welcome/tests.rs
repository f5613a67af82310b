//! The guards of the set-up page. Every request here is refused before it could change this machine.

use super::*;
use crate::paths::CardPaths;
use pinfold_api::http::server::Server;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

/// Refused for its password, if it gets that far.
const START: &str = r#"{"name": "ann", "password": "short"}"#;

struct Page {
    _dir: tempfile::TempDir,
    board: Arc<Board>,
    server: Server,
}

impl Page {
    fn with(settings: &str) -> Page {
        let (_dir, places) = CardPaths::temporary();
        std::fs::write(places.boot().join("pinfold.txt"), settings).expect("written");
        let board = Board::new(places);
        let server = crate::board::listen("/ip4/127.0.0.1/tcp/0".into(), SetupApi::new(board.clone()));
        Page { _dir, board, server: server.expect("a port") }
    }

    fn expect(&self, request: &str, headers: &str, body: &str, status: u16, text: &str) -> String {
        let mut stream = TcpStream::connect(self.server.local_addrs()[0]).expect("a connection");
        let length = body.len();
        let all = format!(
            "{request} HTTP/1.1\r\n{headers}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        );
        let mut answer = String::new();
        stream
            .write_all(all.as_bytes())
            .and_then(|()| stream.read_to_string(&mut answer))
            .expect("an answer");
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status} ")) && answer.contains(text),
            "{request}: {answer}"
        );
        assert_eq!(self.board.job(), None);
        answer
    }
}

const OWN: &str = "Host: pinfold.local";

#[test]
fn a_new_board_shows_its_page_and_the_mistakes_in_pinfold_txt() {
    let page = Page::with("country = Norway");
    page.expect("GET /", OWN, "", 200, "nothing else on it can be reached");
    page.expect("GET /state", OWN, "", 200, "pinfold.txt, line 1: a country");
    for part in
        ["setup.js", "setup-restore.js", "erasing.js", "common.js", "controls.js", "names.js", "page.css"]
    {
        page.expect(&format!("GET /{part}"), OWN, "", 200, "Content-Security-Policy");
    }
    page.expect("GET /allocations", OWN, "", 404, "not found");
    page.expect("POST /start", OWN, START, 400, "too short");
    page.expect(&format!("POST /start?board={}", page.board.name), OWN, START, 400, "too short");
    page.expect("POST /erase?board=other", OWN, "", 409, "for another board");
    page.expect("POST /start", OWN, "{", 400, "not the JSON");
    page.expect("POST /join", OWN, r#"{"token": "pinfold1:AgC3"}"#, 400, "incomplete");
}

#[test]
fn a_foreign_web_page_cannot_set_it_up() {
    let page = Page::with("");
    page.expect(
        "POST /start",
        "Host: pinfold.local\r\nOrigin: http://pinfold.local",
        START,
        400,
        "too short",
    );
    page.expect(
        "POST /start",
        "Host: pinfold.local\r\nOrigin: http://page.example",
        START,
        403,
        "another web page",
    );
    page.expect(
        "POST /start",
        "Host: page.example\r\nOrigin: http://page.example",
        START,
        403,
        "pointed this name",
    );
    page.expect("GET /state", "Host: page.example", "", 403, "pointed this name");
}

#[test]
fn only_its_own_network_may_ask() {
    let from = |address: &str| {
        let request = hyper::Request::builder().header(HOST, "pinfold.local");
        admit(
            &request
                .extension(RemoteAddress(address.parse().ok()))
                .body(Default::default())
                .expect("a request"),
        )
    };
    assert_eq!(from("192.168.7.7:1"), Ok("pinfold.local".into()));
    from("203.0.113.7:1").expect_err("from the Internet");
}

#[test]
fn a_board_that_is_set_up_takes_no_orders_and_tells_no_problems() {
    let page = Page::with("country = Norway");
    SetupStage::Ready.save(&page.board.places).expect("saved");
    for request in ["POST /start", "POST /join", "POST /qr", "POST /restore", "GET /backups"] {
        page.expect(request, OWN, START, 403, "already set up");
    }
    assert!(!page.expect("GET /state", OWN, "", 200, r#""set_up":true"#).contains("country"));
}

#[test]
fn a_board_with_files_or_a_cluster_takes_no_restore() {
    let page = Page::with("");
    for stage in [SetupStage::New { kept: true }, SetupStage::Joining { token: String::new(), kept: false }] {
        stage.save(&page.board.places).expect("saved");
        page.expect("POST /restore", OWN, r#"{"backup": "1"}"#, 409, "belongs to a cluster");
        page.expect("GET /backups", OWN, "", 409, "belongs to a cluster");
    }
}

#[test]
fn a_card_without_room_cannot_be_set_up() {
    let page = Page::with("");
    std::fs::write(page.board.places.run("no-storage"), "the card is too small\n").expect("written");
    page.expect("POST /start", OWN, START, 507, "too small");
    page.expect("GET /state", OWN, "", 200, r#""unusable":true"#);
}
