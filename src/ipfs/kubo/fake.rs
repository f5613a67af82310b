//! A scripted IPFS daemon for the connector's tests: an answer per path.
//!
//! [`ScriptedReply`] has a variant for each way to misbehave. Raw replies are sent verbatim, which allows
//! wrong lengths, dropped connections and endless bodies.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::io::Write;
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::Arc;
use std::time::Duration;
use testkit::fake_kubo::{FakeServer, Relay};

/// What the daemon does when it is asked.
#[derive(Clone, Debug)]
pub(super) enum ScriptedReply {
    /// 200 with this body.
    Json(String),
    Status(u16, String),
    /// These bytes instead of an HTTP answer, then the end of the connection.
    Raw(String),
    /// A 200 header, then each line after its pause in milliseconds. Unless `end`, the connection is then
    /// cut.
    Lines {
        lines: Vec<(u64, String)>,
        end: bool,
    },
    /// A 200 header, then this chunk repeated forever.
    Endless(String),
    /// 200 with an empty id if `Authorization` has this value, otherwise 403.
    Secret(String),
    /// Never responds.
    Nothing,
}

/// More than any test's concurrent requests, so that none waits behind a slow reply.
const THREADS: usize = 6;

pub(super) struct FakeDaemon {
    server: FakeServer,
    /// Paths (with query) that were asked, in order.
    pub(super) asked: Arc<Mutex<Vec<String>>>,
    /// Bodies of the requests, in order.
    pub(super) bodies: Arc<Mutex<Vec<Vec<u8>>>>,
    /// Answers that ended because the client went away.
    pub(super) abandoned: Arc<AtomicUsize>,
}

const HEAD: &str =
    "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n";

impl FakeDaemon {
    /// Starts with a reply per command, such as `pin/add`. A key may include part of the query; the longest
    /// key contained in the path wins. Unscripted commands get 404, except that `pin/ls` reports any CID as
    /// not pinned.
    pub(super) fn start(script: &[(&str, ScriptedReply)]) -> FakeDaemon {
        let script: HashMap<String, ScriptedReply> =
            script.iter().map(|(path, reply)| ((*path).to_string(), reply.clone())).collect();
        let asked = Arc::<Mutex<Vec<String>>>::default();
        let bodies = Arc::<Mutex<Vec<Vec<u8>>>>::default();
        let abandoned = Arc::<AtomicUsize>::default();
        let records = (asked.clone(), bodies.clone(), abandoned.clone());
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let server = FakeServer::start(listener, THREADS, move |mut request, relay| {
            let (asked, bodies, abandoned) = &records;
            let path = request.url().trim_start_matches("/api/v0/").to_string();
            asked.lock().push(path.clone());
            let mut body = Vec::new();
            let _ = request.as_reader().read_to_end(&mut body);
            bodies.lock().push(body);
            let reply = scripted(&script, &path);
            let is_cut = matches!(&reply, ScriptedReply::Raw(_) | ScriptedReply::Lines { end: false, .. });
            let respond = |request| {
                if answer(request, reply, relay).is_err() {
                    abandoned.fetch_add(1, Ordering::SeqCst);
                }
            };
            if is_cut {
                relay.cut_after(request, respond);
            } else {
                respond(request);
            }
        });
        FakeDaemon { server, asked, bodies, abandoned }
    }

    pub(super) fn address(&self) -> libp2p::Multiaddr {
        format!("/ip4/127.0.0.1/tcp/{}", self.server.address().port()).parse().expect("address")
    }

    pub(super) fn count(&self, command: &str) -> usize {
        self.asked.lock().iter().filter(|p| p.contains(command)).count()
    }
}

fn scripted(script: &HashMap<String, ScriptedReply>, path: &str) -> ScriptedReply {
    match script.iter().filter(|(key, _)| path.contains(key.as_str())).max_by_key(|(key, _)| key.len()) {
        Some((_, reply)) => reply.clone(),
        None if path.starts_with("pin/ls?arg=") => {
            ScriptedReply::Status(500, r#"{"Message":"path is not pinned","Code":0}"#.into())
        }
        None => ScriptedReply::Status(404, "404 page not found\n".into()),
    }
}

fn chunk(out: &mut dyn Write, text: &str) -> std::io::Result<()> {
    write!(out, "{:x}\r\n{text}\r\n", text.len())?;
    out.flush()
}

fn answer(request: tiny_http::Request, reply: ScriptedReply, relay: &Relay) -> std::io::Result<()> {
    match reply {
        ScriptedReply::Json(body) => request.respond(tiny_http::Response::from_string(body)),
        ScriptedReply::Status(code, body) => {
            request.respond(tiny_http::Response::from_string(body).with_status_code(code))
        }
        ScriptedReply::Secret(secret) => {
            let format_header = |header: &tiny_http::Header| {
                header.field.equiv("Authorization") && header.value.as_str() == secret
            };
            let (code, body) = match request.headers().iter().any(format_header) {
                true => (200, "{\"ID\":\"\"}"),
                false => (403, "403 - Forbidden\n"),
            };
            request.respond(tiny_http::Response::from_string(body).with_status_code(code))
        }
        ScriptedReply::Raw(text) => {
            let mut out = request.into_writer();
            out.write_all(text.as_bytes())?;
            out.flush()
        }
        ScriptedReply::Lines { lines, end } => {
            let mut out = request.into_writer();
            out.write_all(HEAD.as_bytes())?;
            out.flush()?;
            for (pause, line) in lines {
                std::thread::sleep(Duration::from_millis(pause));
                chunk(&mut out, &line)?;
            }
            if end {
                out.write_all(b"0\r\n\r\n")?;
            }
            out.flush()
        }
        ScriptedReply::Endless(piece) => {
            let mut out = request.into_writer();
            out.write_all(HEAD.as_bytes())?;
            while !relay.is_over() {
                chunk(&mut out, &piece)?;
                std::thread::sleep(Duration::from_millis(1));
            }
            Ok(())
        }
        ScriptedReply::Nothing => {
            let _out = request.into_writer();
            while !relay.is_over() {
                std::thread::sleep(Duration::from_millis(5));
            }
            Ok(())
        }
    }
}
