//! For each row of access.txt, a request that succeeds if the caller is authorised.

use super::routes::example;
use crate::support;

use pinfold_base::clock::Timestamp;
use serde_json::{json, Value};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;
use support::cluster::Peer;
use support::logins::{Login, PASSWORD};

pub(super) struct Request {
    line: String,
    headers: Vec<(&'static str, &'static str)>,
    body: Vec<u8>,
}

impl Request {
    /// Returns the status of the response without waiting for the rest.
    pub(super) fn status(&self, to: SocketAddr, login: Login) -> u16 {
        let login = self.headers.iter().fold(login, |login, (name, value)| login.with(name, value));
        let mut stream = login.begin(to, &self.line, self.body.len());
        // The server may already have refused the request and closed the connection.
        let _ = stream.write_all(&self.body);
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line).expect("an answer");
        line.split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok())
            .unwrap_or_else(|| panic!("{}: {line:?}", self.line))
    }
}

/// The objects that the requests act on. Files are in the common folder `Shared`.
pub(super) struct Targets<'p> {
    board: &'p Peer,
    cid: String,
    pub(super) link: String,
    upload_link: String,
    count: usize,
}

fn text(value: &Value) -> String {
    value.as_str().expect("text").to_owned()
}

impl<'p> Targets<'p> {
    pub(super) fn new(board: &'p Peer) -> Self {
        board.does(&["mkdir", "Shared"]);
        let cid = board.put("Shared/kept", "kept");
        let share =
            |body: Value| text(&Login::default().json(board, "POST /links", &body.to_string())["path"]);
        let (link, upload_link) = (
            share(json!({ "file": "Shared/kept" })),
            share(json!({ "file": "Shared", "upload": 1_000_000 })),
        );
        Targets { board, cid, link, upload_link, count: 0 }
    }

    pub(super) fn request(&mut self, api: &str, method: &str, route: &str) -> Request {
        self.count += 1;
        let (board, cid, name) = (self.board, &self.cid, format!("n{}", self.count));
        let new = format!("Shared/{name}");
        let file = || {
            board.put(&new, &name);
            &new
        };
        let pinned = || text(&board.json("POST", &format!("/pins/{cid}"))["cid"]);
        let id = |method: &str, path: &str| text(&board.json(method, path)["id"]);
        let upload = || {
            let begun = support::http::send(
                board.rest(),
                "POST",
                "/uploads?into=Shared",
                &Login::default().with("Upload-Length", "0").0,
                Some(b""),
            );
            format!("/{}", begun.expect("an answer").header("Location").expect("an upload"))
        };
        let user = || {
            board.add_user(&name, &["--role", "guest"]);
            format!("/users/{name}")
        };
        let (mut headers, mut body) = (Vec::new(), Vec::new());
        let mut with = |path: String, given: &[(&'static str, &'static str)], content: &dyn ToString| {
            (headers, body) = (given.to_vec(), content.to_string().into_bytes());
            path
        };
        let (plain, piece) = (
            example(route),
            [
                ("Content-Type", "application/offset+octet-stream"),
                ("Upload-Offset", "0"),
                ("X-HTTP-Method-Override", "PATCH"),
            ],
        );
        let form =
            "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\nbytes\r\n--b--\r\n";
        let is_form = [("Content-Type", "multipart/form-data; boundary=b")];
        let offer = || board.json("PUT", "/sources/Shared")["name"].take();
        let mirror = || json!({ "name": offer(), "limit": 1_000 });
        let path = match (method, route) {
            (_, "/ipfs/PUBLIC") => {
                board.does(&["public", "--marked"]);
                let path = format!("/ipfs/{}", board.add_bytes("poster", "a poster", &["--public"]));
                support::files::becomes(200, || {
                    Login::remote().status(board.public_gateway(), &format!("GET {path}"))
                });
                path
            }
            (_, "/deltas") => with(plain, &[], &json!({ "name": offer(), "receipts": [] })),
            (_, "/sources/PATH/..") => {
                offer();
                with("/sources/Shared".into(), &[], &json!({}))
            }
            ("PUT", "/mirrors/PATH/..") => with(format!("/mirrors/{name}"), &[], &mirror()),
            (_, "/mirrors/PATH/.." | "/mirror-receipts/PATH/.." | "/mirror-imports/PATH/..") => {
                Login::default().ask(board, "PUT /mirrors/Mirror", &mirror().to_string());
                with(route.replace("PATH/..", "Mirror"), &[], &json!({}))
            }
            (_, "/peers/ID/public/connect") => route.replace("ID", &board.id()),

            ("POST", "/pins" | "/pins/ID") if api == "pinning" => {
                with(route.replace("ID", &pinned()), &[], &json!({ "cid": cid }))
            }
            (_, "/pins/ID") => route.replace("ID", &pinned()),
            (_, "/api/v0/cat" | "/api/v0/pin/rm") => format!("{route}?arg={}", pinned()),
            (_, "/api/v0/block/put") => with(plain, &is_form, &form),
            ("POST", "/peers") => with(plain, &[], &json!({ "peer_id": board.id() })),
            (_, "/peers/ID/drain") => format!("/peers/{}/drain?undo=true", board.id()),
            (_, "/peers/ID/continue" | "/peers/ID/rejoin" | "/backups/ID/places") => {
                route.replace("ID", &board.id())
            }
            (_, "/peers/ID/zone") => with(route.replace("ID", &board.id()), &[], &json!({ "zone": "home" })),
            ("PUT", "/alerts" | "/zones/limit") => with(plain, &[], &json!({})),
            (_, "/invitations/ID") => format!("/invitations/{}", id("POST", "/invitations")),
            (_, "/add") => with("/add?into=Shared".into(), &is_form, &form),
            ("POST", "/uploads/") => with("/uploads?into=Shared".into(), &[("Upload-Length", "0")], &""),
            (_, "/uploads/ID") => with(upload(), &piece, &""),
            ("POST", "/pins" | "/pins/plain" | "/pins/dry-run") => with(plain, &[], cid),
            ("GET", "/names/WORD/.." | "/versions/NAME/..") => plain.replace("/x", "/Shared/kept"),
            (_, "/versions/NAME/..") => {
                let older = board.put(&new, "older");
                format!("/versions/{}?cid={older}", file())
            }
            ("POST", "/addresses") => with(plain, &[], &json!({ "name": "family" })),
            ("POST", "/public") => with(plain, &[], &json!({ "scope": "off" })),
            (_, "/keys/NAME" | "/keys/NAME/export") => {
                let made = support::http::send(
                    board.proxy(),
                    "POST",
                    &format!("/api/v0/key/gen?arg={name}"),
                    &[],
                    Some(b""),
                );
                assert_eq!(made.expect("an answer").status, 200);
                route.replace("NAME", &name)
            }
            (_, "/peers/ID/public") => {
                with(route.replace("ID", &board.id()), &[], &json!({ "scope": "off" }))
            }
            (_, "/peers/ID/machine/ACTION") => format!("/peers/{}{}", board.id(), example("/machine/ACTION")),
            (_, "/assets/VERSION/NAME") => {
                let accept = Login::default().with("Accept", "text/html");
                let page =
                    support::http::send(board.rest(), "GET", "/", &accept.0, None).expect("the page").text();
                format!("/{}", page.split('"').find(|word| word.starts_with("assets/")).expect("an asset"))
            }
            ("GET", "/files/../" | "/health/files/../") => route.replace("../", "Shared"),
            ("POST", "/files/PATH/..") => format!("/files/{new}"),
            ("PATCH", "/files/../") => with("/files/Shared".into(), &[], &json!({ "keep": 604_800 })),
            ("DELETE", "/files/PATH/..") => format!("/files/{}", file()),
            ("GET", "/manifest/PATH/..") => "/manifest/Shared".into(),
            (_, "/manifest/PATH/..") => with("/manifest/Shared".into(), &[], &json!([])),
            (_, "/shared/WORD") => self.upload_link.clone(),
            (_, "/previews/PATH/..") => with(format!("/previews/{}", file()), &[], &"GIF89a"),
            (_, "/removed/ID") => format!("/removed/{}", id("DELETE", &format!("/files/{}", file()))),
            (_, "/rewind/../") => format!("/rewind/Shared?to={}", Timestamp::now()),
            (_, "/restore/tree") => with(plain, &[], &json!({ "dry_run": true })),
            (_, "/restore/pins") => with(plain, &is_form, &"--b--\r\n"),
            ("PUT" | "MKCOL", "/dav/../") => format!("/dav/{new}"),
            ("PROPPATCH", _) => with(
                format!("/dav/{}", file()),
                &[],
                &r#"<propertyupdate xmlns="DAV:"><set><prop><displayname>x</displayname></prop></set></propertyupdate>"#,
            ),
            ("LOCK", _) => with(
                format!("/dav/{}", file()),
                &[],
                &r#"<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>"#,
            ),
            (_, "/dav/../") => with(format!("/dav/{}", file()), &[("Destination", "/dav/Shared/copy")], &""),
            ("POST", "/links") => "/links?file=Shared/kept".into(),
            (_, "/links/ID") => format!("/links/{}", id("POST", "/links?file=Shared/kept")),
            (_, "/shared/WORD/..") => self.link.clone(),
            (_, "/shared/WORD/NAME") => format!("{}/{name}", self.upload_link),
            ("POST", "/users") => with(plain, &[], &json!({ "name": name, "password": PASSWORD })),
            ("PATCH", "/users/NAME") => with(user(), &[], &json!({ "role": "member" })),
            ("DELETE", "/users/NAME") => user(),
            ("POST", "/tokens") => with(plain, &[], &json!({ "name": name })),
            (_, "/tokens/NAME") => {
                board.does(&["token", "add", &name]);
                format!("/tokens/{name}")
            }
            ("POST", "/session") => with(plain, &[], &json!({ "name": "ann", "password": PASSWORD })),
            ("GET", "/") => with(plain, &[("Accept", "text/html")], &""),
            _ if route.contains("CID") => plain.replace("/x", &format!("/{}", pinned())),
            _ => plain,
        };
        Request { line: format!("{method} {path}"), headers, body }
    }
}
