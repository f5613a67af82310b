//! Checks every route in docs/reference/api.md on each listener of a running peer, as the users of
//! service.json and as web pages. `access` covers the cluster's users and holds the expected results for
//! them.

use crate::support;

use pinfold_api::documentation;
use serde_json::json;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use support::cluster::{Peer, PATIENCE, SECRET};

const READER: &str = "ada:sun";
const OWNER: &str = "bob:sea";
/// An origin that `cors_allowed_origins` lists explicitly, in addition to `*`.
const FRIEND: &str = "https://friend.example";

/// A kind of caller, identified by its request headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Caller {
    Stranger,
    Reader,
    Owner,
    /// This and `NamedPage` are web pages in a browser that knows the owner's password.
    AnyPage,
    NamedPage,
    /// A third-party page that embeds the response.
    Embedded,
}

const CALLERS: [Caller; 6] =
    [Caller::Stranger, Caller::Reader, Caller::Owner, Caller::AnyPage, Caller::NamedPage, Caller::Embedded];

impl Caller {
    fn headers(self) -> String {
        let basic = |pair: &str| {
            format!("Authorization: Basic {}\r\n", data_encoding::BASE64.encode(pair.as_bytes()))
        };
        match self {
            Caller::Stranger => String::new(),
            Caller::Reader => basic(READER),
            Caller::Owner => basic(OWNER),
            Caller::AnyPage => format!("{}Origin: http://page.example\r\n", basic(OWNER)),
            Caller::NamedPage => format!("{}Origin: {FRIEND}\r\n", basic(OWNER)),
            Caller::Embedded => {
                let object =
                    "Sec-Fetch-Site: cross-site\r\nSec-Fetch-Mode: navigate\r\nSec-Fetch-Dest: object\r\n";
                format!("{}{object}", basic(OWNER))
            }
        }
    }
}

/// A row of a route table in the manual.
pub(super) struct Row {
    pub(super) method: String,
    pub(super) path: String,
    who: String,
    /// Whether ipfs-cluster has this route too.
    known: bool,
}

/// The rows below a heading.
pub(super) fn rows(page: &str, heading: &str) -> Vec<Row> {
    let table = page.split_once(&format!("## {heading}\n")).expect(heading).1;
    let table = table.split("\n## ").next().expect("a table");
    let rows = table.lines().filter_map(|line| line.strip_prefix("| `"));
    let rows: Vec<Row> = rows
        .map(|row| {
            let (request, rest) = row.split_once("` | ").expect("a request");
            let (method, path) = request.split_once(' ').expect("a method");
            let cells: Vec<&str> = rest.split(" | ").collect();
            let known = cells[1] == "yes";
            Row { method: method.to_owned(), path: path.to_owned(), who: cells[0].to_owned(), known }
        })
        .collect();
    assert!(rows.len() > 5, "{heading}");
    rows
}

/// A path that matches the pattern, with dummy values for its placeholders.
pub(super) fn example(pattern: &str) -> String {
    let words = pattern.trim_end_matches("/..").split('/').map(|word| match word {
        "SCRIPT.js" => "page.js",
        _ if word.starts_with(|c: char| c.is_ascii_uppercase()) => "x",
        _ => word,
    });
    words.collect::<Vec<_>>().join("/")
}

/// Returns the status of a response without waiting for the rest.
fn status(to: SocketAddr, method: &str, path: &str, headers: &str) -> u16 {
    let mut stream = TcpStream::connect(to).expect("connect");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let host = if headers.contains("Host: ") { String::new() } else { format!("Host: {to}\r\n") };
    let request =
        format!("{method} {path} HTTP/1.1\r\n{host}{headers}Content-Length: 0\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("send");
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).expect("an answer");
    let status = line.split(' ').nth(1).and_then(|status| status.parse().ok());
    status.unwrap_or_else(|| panic!("{method} {path}: {line:?}"))
}

/// The status with which a caller must be refused, or `None` if it is allowed. `star` says whether the origin
/// `*` grants access to the routes that ipfs-cluster has.
fn refusal(row: &Row, caller: Caller, star: bool) -> Option<u16> {
    let needs = match row.who.as_str() {
        "anyone" | "link" => 0,
        // Readers may change their own password, and this is somebody else's.
        "guest" if row.path == "/users/NAME" => 2,
        "guest" | "reader" => 1,
        "member" | "person" | "owner" | "admin" => 2,
        "socket" => 3,
        who => panic!("{} {}: {who:?} is nobody", row.method, row.path),
    };
    let is_question = row.method == "OPTIONS";
    match caller {
        Caller::Stranger => (needs > 0).then_some(401),
        Caller::Reader => (needs > 1).then_some(403),
        Caller::Owner | Caller::NamedPage => (needs > 2).then_some(403),
        Caller::AnyPage => (!(is_question || star && row.known)).then_some(403),
        Caller::Embedded => (!is_question).then_some(403),
    }
}

#[test]
fn the_page_lists_listeners_and_routes() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/api.md");
    let page = std::fs::read_to_string(&path).expect("docs/reference/api.md");
    let (introduction, _) = page.split_once("\n| port |").unwrap_or((&page, ""));
    let wanted = format!("{introduction}\n{}", documentation());
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&path, &wanted).expect("written");
        return;
    }
    assert!(
        page == wanted,
        "docs/reference/api.md is out of date: UPDATE_GOLDENFILES=1 cargo test --test suite listeners::routes::"
    );
}

#[test]
fn everybody_may_do_what_the_table_says_and_nothing_else() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = Peer::init(tmp.path().join("p"), "p", SECRET);
    peer.edit(|config| {
        let users = json!({"ada": "sun", "bob": "sea"});
        for api in ["restapi", "pinsvcapi", "ipfsproxy", "gateway"] {
            config["api"][api]["basic_auth_credentials"] = users.clone();
        }
        for api in ["restapi", "pinsvcapi"] {
            config["api"][api]["cors_allowed_origins"] = json!(["*", FRIEND]);
            config["api"][api]["cors_allowed_methods"] =
                "GET POST PATCH DELETE PUT PROPFIND PROPPATCH MKCOL COPY MOVE LOCK UNLOCK"
                    .split(' ')
                    .collect();
        }
        config["observations"]["metrics"]["basic_auth_credentials"] = users;
        config["api"]["restapi"]["read_only_users"] = json!(["ada"]);
    });
    peer.start(&["daemon"]);
    let page = documentation();
    let rest = rows(&page, "REST API");

    let mut wrong = Vec::new();
    let listeners = [
        (peer.rest(), rest, true),
        // The origin `*` does not apply to the pinning service API.
        (peer.pinning(), rows(&page, "Pinning service API"), false),
    ];
    for (listener, rows, star) in &listeners {
        for row in rows {
            for caller in CALLERS {
                let answered = status(*listener, &row.method, &example(&row.path), &caller.headers());
                let is_right = match refusal(row, caller, *star) {
                    Some(refusal) => answered == refusal,
                    None => ![401, 403].contains(&answered),
                };
                if !is_right {
                    wrong.push(format!("{listener} {} {}: {caller:?} got {answered}", row.method, row.path));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    // Only owners learn that a route does not exist, and percent-encoding does not bypass a route's rules.
    let at = |method: &str, path: &str, caller: Caller| status(peer.rest(), method, path, &caller.headers());
    for (caller, answered) in [(Caller::Stranger, 401), (Caller::Reader, 403), (Caller::Owner, 404)] {
        assert_eq!(at("PUT", "/nowhere", caller), answered, "{caller:?}");
    }
    assert_eq!(at("GET", "/%6Eames", Caller::AnyPage), 403);
    // The other listeners are read-only, except for the proxy.
    for (listener, path) in
        [(peer.gateway(), "/ipfs/x"), (peer.figures(), "/metrics"), (peer.proxy(), "/api/v0/version")]
    {
        let answered = |caller: Caller| status(listener, "POST", path, &caller.headers());
        assert_eq!(answered(Caller::Stranger), 401, "{path}");
        for caller in [Caller::Reader, Caller::Owner] {
            assert!(![401, 403].contains(&answered(caller)), "{path}");
        }
    }
    let forget = |caller: Caller| status(peer.proxy(), "POST", "/api/v0/pin/rm?arg=x", &caller.headers());
    assert_eq!((forget(Caller::Reader), forget(Caller::Owner)), (403, 500));
}

#[test]
fn no_listener_without_a_password_goes_by_the_name_of_a_web_page() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = Peer::init(tmp.path().join("p"), "p", SECRET);
    peer.start(&["daemon"]);
    let asked = |listener: SocketAddr, path: &str, host: &str| {
        status(listener, "GET", path, &format!("Host: {host}\r\n"))
    };
    for (listener, path) in [(peer.rest(), "/id"), (peer.pinning(), "/pins"), (peer.figures(), "/metrics")] {
        assert_eq!(asked(listener, path, "evil.example"), 403, "{path}");
        assert_eq!(asked(listener, path, "localhost"), 200, "{path}");
    }
    assert_eq!(asked(peer.proxy(), "/api/v0/version", "evil.example"), 403);
    let mut stream = std::net::TcpStream::connect(peer.figures()).expect("a connection");
    let refusal = support::http::send_over(&mut stream, "board.example", "GET", "/metrics", &[], None)
        .expect("an answer")
        .text();
    assert!(refusal.contains("add the name to observations.metrics.allowed_hosts"), "{refusal}");
    peer.stop();
    peer.edit(|config| config["observations"]["metrics"]["allowed_hosts"] = json!(["board.example"]));
    peer.start(&["daemon"]);
    assert_eq!(asked(peer.figures(), "/metrics", "board.example:8888"), 200);
}
