//! A scripted IPFS daemon. It works normally or fails in one of the ways that real daemons do, and the test
//! can switch its behaviour while it runs.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use testkit::fake_kubo::{FakeServer, Relay};
use tiny_http::{Header, Request, Response};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum DaemonBehaviour {
    /// Behaves like Kubo.
    Good,
    /// Something else answers on the port: a router's page, with status 200.
    Html,
    /// An HTML page with status 500, as from a proxy in front of a dead daemon.
    HtmlError,
    /// Redirects every request.
    Redirect,
    /// Answers end in the middle of a line.
    HalfLines,
    /// Pin listings are empty, but queries for a single pin are answered correctly.
    ShortList,
    /// The connection closes in the middle of a line.
    Cut,
    /// Responses are JSON of the wrong shape.
    WrongShape,
    /// Every call fails.
    Broken,
    /// Its disk is full.
    DiskFull,
    /// Pins start normally, then fail in the response's trailer.
    TrailerError,
    /// Pins stream updates forever without advancing, as fast as the connection allows.
    EndlessProgress,
    /// Every response is one endless line.
    EndlessLine,
    /// Pins never finish, as when nobody has the content. A keep-alive line is sent twice a second.
    Searching,
    /// Pins advance slowly and finish eventually ([`STEPS`]).
    Slow,
    /// Calls are accepted and never answered.
    Silent,
    /// Pins and unpins take effect after a delay ([`LATE`]), even if the client has disconnected.
    Late,
    /// Garbage collection removes the two blocks of [`GARBAGE`], and reports an error between them.
    Rusty,
}

/// The delays of a pin and an unpin in a late daemon, chosen so that an unpin overtakes an earlier pin.
pub const LATE: (Duration, Duration) = (Duration::from_millis(700), Duration::from_millis(100));

/// The blocks that garbage collection reports as removed.
pub const GARBAGE: [&str; 2] = [
    "bafkreib7zef5jwctsiyrt7q6m6iwurbl7pygrnz55nwo5vjkgs4bosvmdy",
    "bafkreia5soyosjro42brn4n2jrwu77la6log53d4yvh5tvfgqwzy7a4u2y",
];

/// The one block that a searching daemon returns: the empty one, inlined in its CID.
pub const EMPTY_BLOCK: &str = "bafkqaaa";

/// Steps of a slow pin, and the pause after each.
pub const STEPS: (u32, Duration) = (8, Duration::from_millis(500));

/// The daemon's state and the requests that it has received.
#[derive(Default)]
struct Store {
    mood: Option<DaemonBehaviour>,
    pins: BTreeSet<String>,
    id: String,
    started: Option<String>,
    /// The current and the peak number of pins in progress.
    running: (usize, usize),
    /// Commands in order, with their query.
    asked: Vec<String>,
}

/// What the server's threads share.
#[derive(Default)]
struct Shared {
    store: Mutex<Store>,
    /// Requests that must stay unanswered. They are kept because dropping one sends a response.
    unanswered: Mutex<Vec<Request>>,
}

/// A running fake daemon. Dropping it frees its port.
pub struct FakeKubo {
    server: FakeServer,
    shared: Arc<Shared>,
}

/// A port that nobody listens on at this moment.
pub fn free_port() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], super::cluster::free_port()))
}

/// Number of handler threads: more than the concurrent requests of a peer under test.
const THREADS: usize = 40;

impl FakeKubo {
    pub fn start(at: SocketAddr, mood: DaemonBehaviour) -> FakeKubo {
        let listener = super::wait_for("the port", Duration::from_secs(20), || {
            TcpListener::bind(at).map_err(|e| e.to_string())
        });
        let store = Store {
            mood: Some(mood),
            id: "12D3KooWKktuUeZrGSw2Wfnuy2o71D6gtixmoKurfwrsqALUmtct".into(),
            ..Store::default()
        };
        let shared = Arc::new(Shared { store: Mutex::new(store), ..Shared::default() });
        let serving = shared.clone();
        let server =
            FakeServer::start(listener, THREADS, move |request, relay| serving.serve(request, relay));
        FakeKubo { server, shared }
    }

    fn store(&self) -> std::sync::MutexGuard<'_, Store> {
        self.shared.store.lock().expect("lock")
    }

    /// Switches the daemon's behaviour.
    pub fn turn(&self, mood: DaemonBehaviour) {
        self.store().mood = Some(mood);
    }

    /// Simulates a replaced or restarted daemon: sets its identity, start time and pins, and closes all
    /// connections.
    pub fn become_other(&self, id: Option<&str>, started: Option<&str>, pins: &[&str]) {
        let mut store = self.store();
        if let Some(id) = id {
            store.id = id.to_string();
        }
        store.started = started.map(ToString::to_string);
        store.pins = pins.iter().map(ToString::to_string).collect();
        drop(store);
        self.hang_up();
    }

    /// Loses a pin, as when somebody unpins by hand.
    pub fn forget(&self, cid: &str) {
        self.store().pins.remove(cid);
    }

    /// Closes all connections.
    pub fn hang_up(&self) {
        self.server.hang_up();
    }

    pub fn pins(&self) -> BTreeSet<String> {
        self.store().pins.clone()
    }

    /// The number of pins and unpins in progress. Only `Searching`, `Slow` and `Late` daemons count them.
    pub fn running(&self) -> usize {
        self.store().running.0
    }

    /// The most pins that were under way at once.
    pub fn most_running(&self) -> usize {
        self.store().running.1
    }

    /// The queries of a command, in order.
    pub fn asked(&self, command: &str) -> Vec<String> {
        let store = self.store();
        let of = |asked: &String| {
            let (name, query) = asked.split_once('?').unwrap_or((asked.as_str(), ""));
            (name == command).then(|| query.to_string())
        };
        store.asked.iter().filter_map(of).collect()
    }
}

impl Shared {
    fn serve(&self, request: Request, relay: &Relay) {
        let asked = request.url().trim_start_matches("/api/v0/").to_string();
        let mood = {
            let mut store = self.store.lock().expect("lock");
            store.asked.push(asked.clone());
            store.mood.expect("a mood")
        };
        let pin = asked.strip_prefix("pin/add?");
        match (mood, pin) {
            (DaemonBehaviour::Silent, _) => self.unanswered.lock().expect("lock").push(request),
            (DaemonBehaviour::Cut, _) => {
                let half = "{\"Progress\":1}\n{\"Ci";
                let _ = relay.cut_after(request, |request| pieces(request, relay, half, 1, Duration::ZERO));
            }
            (DaemonBehaviour::EndlessLine, _) => {
                let _ = pieces(request, relay, &"x".repeat(16 << 10), u32::MAX, Duration::ZERO);
            }
            (DaemonBehaviour::EndlessProgress, Some(_)) => {
                let _ = pieces(request, relay, "{}\n{\"Progress\":0}\n", u32::MAX, Duration::ZERO);
            }
            (DaemonBehaviour::Searching, Some(_)) => {
                self.count(1);
                let _ = pieces(request, relay, "{}\n", u32::MAX, Duration::from_millis(500));
                self.count(-1);
            }
            (DaemonBehaviour::Slow, Some(query)) => {
                let _ = self.steps(request, &argument(query, "arg"));
            }
            (DaemonBehaviour::TrailerError, Some(_)) => {
                let mut out = request.into_writer();
                let words = "pin: the content is gone";
                let _ = write!(
                        out,
                        "{HEAD}Trailer: X-Stream-Error\r\n\r\n11\r\n{{\"Progress\":  1}}\n\r\n0\r\nX-Stream-Error: {words}\r\n\r\n"
                    );
                let _ = out.flush();
            }
            _ => {
                let late = match asked.split('?').next() {
                    Some("pin/add") if mood == DaemonBehaviour::Late => Some(LATE.0),
                    Some("pin/rm") if mood == DaemonBehaviour::Late => Some(LATE.1),
                    _ => None,
                };
                if let Some(late) = late {
                    self.count(1);
                    std::thread::sleep(late);
                    self.count(-1);
                }
                let url = request.url().to_owned();
                let (status, body) = answer(&url, mood, &mut self.store.lock().expect("lock"));
                respond(request, mood, status, body);
            }
        }
    }

    /// Adjusts the number of pins in progress.
    fn count(&self, change: isize) {
        let (now, most) = &mut self.store.lock().expect("lock").running;
        *now = now.checked_add_signed(change).expect("counted");
        *most = (*most).max(*now);
    }

    /// Answers a pin request slowly, with progress updates.
    fn steps(&self, request: Request, cid: &str) -> std::io::Result<()> {
        let mut out = request.into_writer();
        write!(out, "{HEAD}\r\n")?;
        let mut line = |text: String| {
            write!(out, "{:x}\r\n{text}\r\n", text.len())?;
            out.flush()
        };
        self.count(1);
        let stepped = (1..=STEPS.0).try_for_each(|step| {
            line(format!("{{\"Progress\":{step}}}\n")).map(|()| std::thread::sleep(STEPS.1))
        });
        // Decrement before confirming, because the next pin may follow at once.
        self.count(-1);
        stepped?;
        self.store.lock().expect("lock").pins.insert(cid.to_string());
        line(format!("{{\"Pins\":[\"{cid}\"]}}\n"))?;
        out.write_all(b"0\r\n\r\n")?;
        out.flush()
    }
}

/// The head of a chunked response, without the final blank line.
const HEAD: &str = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n";

/// The value of a query parameter.
fn argument(query: &str, name: &str) -> String {
    let pairs = query.split('&').filter_map(|p| p.split_once('='));
    pairs.filter(|(k, _)| *k == name).map(|(_, v)| v.to_owned()).next().unwrap_or_default()
}

/// The status and body of the response to `url`.
fn answer(url: &str, mood: DaemonBehaviour, store: &mut Store) -> (u16, String) {
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    let argument = |name: &str| argument(query, name);
    let pins = &mut store.pins;
    // These behaviours break one thing and otherwise work normally.
    let works = matches!(
        mood,
        DaemonBehaviour::Good
            | DaemonBehaviour::ShortList
            | DaemonBehaviour::DiskFull
            | DaemonBehaviour::TrailerError
            | DaemonBehaviour::EndlessProgress
            | DaemonBehaviour::Searching
            | DaemonBehaviour::Slow
            | DaemonBehaviour::Late
            | DaemonBehaviour::Rusty
    );
    let cid = argument("arg");
    let (status, mut body) = match path.trim_start_matches("/api/v0/") {
        "id" => (200, format!(r#"{{"ID":"{}","Addresses":[],"AgentVersion":"kubo/fake"}}"#, store.id)),
        "/debug/metrics/prometheus" => match &store.started {
            Some(at) => (200, format!("# HELP x\nprocess_start_time_seconds {at}\n")),
            None => (404, "404 page not found\n".to_owned()),
        },
        "repo/stat" => (200, r#"{"RepoSize":1000,"StorageMax":1000000000}"#.to_owned()),
        "repo/gc" if mood == DaemonBehaviour::Rusty => {
            let line = |cid: &str| format!("{{\"Key\":{{\"/\":\"{cid}\"}}}}\n");
            let trouble = "{\"Key\":{},\"Error\":\"a block cannot be removed: input/output error\"}\n";
            (200, line(GARBAGE[0]) + trouble + &line(GARBAGE[1]))
        }
        "block/get" if mood == DaemonBehaviour::Searching && cid == EMPTY_BLOCK => (200, String::new()),
        "swarm/peers" => (200, r#"{"Peers":null}"#.to_owned()),
        "pin/ls"
            if !cid.is_empty() && !pins.contains(&cid) || argument("type") == "direct" && !cid.is_empty() =>
        {
            (500, format!(r#"{{"Message":"path '{cid}' is not pinned","Code":0,"Type":"error"}}"#))
        }
        "pin/ls" if argument("type") == "direct" => (200, String::new()),
        "pin/ls" if mood == DaemonBehaviour::ShortList && cid.is_empty() => (200, String::new()),
        "pin/ls" => {
            let asked = pins.iter().filter(|p| cid.is_empty() || **p == cid);
            (200, asked.map(|p| format!("{{\"Cid\":\"{p}\",\"Type\":\"recursive\"}}\n")).collect())
        }
        "pin/add" => {
            if works && mood != DaemonBehaviour::DiskFull {
                pins.insert(cid.clone());
            }
            (200, format!("{{\"Progress\":1}}\n{{\"Pins\":[\"{cid}\"]}}\n"))
        }
        "pin/rm" => {
            if works {
                pins.remove(&cid);
            }
            (200, format!(r#"{{"Pins":["{cid}"]}}"#))
        }
        _ => (404, "404 page not found\n".to_owned()),
    };
    let mut status = status;
    match mood {
        DaemonBehaviour::Redirect => (status, body) = (302, String::new()),
        DaemonBehaviour::HtmlError => {
            (status, body) = (500, "<html><body><h1>502 Bad Gateway</h1></body></html>".into())
        }
        DaemonBehaviour::Html => {
            (status, body) = (200, "<!DOCTYPE html><html><h1>Welcome to your router</h1></html>".into())
        }
        DaemonBehaviour::HalfLines => {
            status = 200;
            body = "{\"Progress\":1}\n{\"Ci".into();
        }
        DaemonBehaviour::WrongShape => (status, body) = (200, "[17, {\"Pins\": 3}]\n".into()),
        DaemonBehaviour::Broken => {
            (status, body) = (500, r#"{"Message":"the datastore is on fire","Code":0,"Type":"error"}"#.into())
        }
        DaemonBehaviour::DiskFull if path.ends_with("pin/add") => {
            let words =
                r#"{"Message":"pin: write /repo/blocks/x: no space left on device","Code":0,"Type":"error"}"#;
            (status, body) = (500, words.into());
        }
        _ => {}
    }
    (status, body)
}

fn respond(request: Request, mood: DaemonBehaviour, status: u16, body: String) {
    let header = |name: &str, value: &str| Header::from_bytes(name, value).expect("a header");
    let html = matches!(mood, DaemonBehaviour::Html | DaemonBehaviour::HtmlError);
    let kind = header("Content-Type", if html { "text/html" } else { "application/json" });
    let mut response = Response::from_string(body).with_status_code(status).with_header(kind);
    if mood == DaemonBehaviour::Redirect {
        response.add_header(header("Location", "http://127.0.0.1:1/login"));
    }
    let _ = request.respond(response);
}

/// Sends a successful response head, then repeats `piece` up to `times` times or until the client
/// disconnects.
fn pieces(request: Request, relay: &Relay, piece: &str, times: u32, pause: Duration) -> std::io::Result<()> {
    let mut out = request.into_writer();
    write!(out, "{HEAD}\r\n")?;
    for _ in 0..times {
        if relay.is_over() {
            break;
        }
        write!(out, "{:x}\r\n{piece}\r\n", piece.len())?;
        out.flush()?;
        std::thread::sleep(pause);
    }
    Ok(())
}
