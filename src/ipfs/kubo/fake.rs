//! A scripted IPFS daemon for the connector's tests: an answer per path.
//!
//! Whatever a daemon can do wrong is one variant of [`ScriptedReply`]; raw answers go out byte for byte, so that lies
//! about length, cut connections and endless bodies are possible.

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
    /// The head of a good answer, then each line after its pause, then a good end (if `end`) or a cut.
    Lines {
        lines: Vec<(u64, String)>,
        end: bool,
    },
    /// The head of a good answer, then this piece for ever.
    Endless(String),
    /// 200 and an empty object for who says this in `Authorization`, 403 for everybody else.
    Secret(String),
    /// Silence.
    Nothing,
}

/// More than any test has requests at a time: nobody waits behind a slow answer.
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
    /// Starts with answers per command, such as `pin/add` (or with part of the query: the longest key that is
    /// contained in the path counts). What is not in the script does not exist, and no CID is pinned.
    pub(super) fn start(script: &[(&str, ScriptedReply)]) -> FakeDaemon {
        let script: HashMap<String, ScriptedReply> =
            script.iter().map(|(path, say)| ((*path).to_string(), say.clone())).collect();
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
            let say = scripted(&script, &path);
            let is_cut = matches!(&say, ScriptedReply::Raw(_) | ScriptedReply::Lines { end: false, .. });
            let respond = |request| {
                if answer(request, say, relay).is_err() {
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
        Some((_, say)) => say.clone(),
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

fn answer(request: tiny_http::Request, say: ScriptedReply, relay: &Relay) -> std::io::Result<()> {
    match say {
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
