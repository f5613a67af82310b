//! Users and tokens of a test cluster, and requests in their name.

use super::cluster::{ok, pinfold, Cluster, Peer};
use super::http::{multipart, send, Answer};
use serde_json::{json, Value};
use std::io::{BufRead as _, BufReader, ErrorKind, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::{Output, Stdio};

pub const PASSWORD: &str = "sun and sea";

/// The headers that identify a client.
#[derive(Clone, Debug, Default)]
pub struct Login(pub Vec<(String, String)>);

impl Login {
    /// An anonymous client on another machine, as reported by a local proxy.
    pub fn remote() -> Login {
        Login::default().with("X-Forwarded-For", "192.0.2.1")
    }

    pub fn basic(name: &str, password: &str) -> Login {
        let pair = data_encoding::BASE64.encode(format!("{name}:{password}").as_bytes());
        Login::remote().with("Authorization", &format!("Basic {pair}"))
    }

    pub fn bearer(token: &str) -> Login {
        Login::remote().with("Authorization", &format!("Bearer {}", token.trim()))
    }

    pub fn session(at: &Peer, name: &str, password: &str) -> Login {
        let answer =
            Login::remote().send(at, "POST", "/session", &json!({ "name": name, "password": password }));
        let cookie = answer.header("Set-Cookie").unwrap_or_else(|| panic!("{}", answer.text()));
        assert!(cookie.contains("; HttpOnly; SameSite=Strict"), "{cookie}");
        Login::remote().with("Cookie", cookie.split(';').next().expect("a value"))
    }

    /// Logs in with a new token from `pinfold token add`.
    pub fn named(at: &Peer, words: &[&str]) -> Login {
        Login::bearer(&ok(at.ctl(&[&["token", "add"], words].concat())))
    }

    /// Exchanges this login for a token, through `POST /token` with this query.
    pub fn exchanged(&self, at: &Peer, query: &str) -> Login {
        let answer = self.send(at, "POST", &format!("/token?{query}"), &Value::Null).text();
        let token: Value = serde_json::from_str(&answer).expect("JSON");
        Login::bearer(token["token"].as_str().expect(&answer))
    }

    pub fn with(mut self, name: &str, value: &str) -> Login {
        self.0.push((name.to_owned(), value.to_owned()));
        self
    }

    pub fn send(&self, at: &Peer, method: &str, path: &str, body: &Value) -> Answer {
        send(at.rest(), method, path, &self.0, Some(body.to_string().as_bytes())).expect("an answer")
    }

    /// Sends a request such as `GET /path` to the REST API, and returns the status and body.
    pub fn ask(&self, at: &Peer, request: &str, body: &str) -> (u16, String) {
        let (method, path) = request.split_once(' ').expect("a method");
        let answer = send(at.rest(), method, path, &self.0, Some(body.as_bytes())).expect("an answer");
        (answer.status, answer.text())
    }

    /// The JSON response to a request that must succeed.
    pub fn json(&self, at: &Peer, request: &str, body: &str) -> Value {
        let (status, text) = self.ask(at, request, body);
        assert!(status < 300, "{request}: {status} {text}");
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Uploads one file with `POST /add` and this query.
    pub fn add(&self, at: &Peer, query: &str, name: &str, content: &str) -> (u16, String) {
        let form = format!("--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{name}\"\r\n\r\n{content}\r\n--b--\r\n");
        self.clone().with("Content-Type", "multipart/form-data; boundary=b").ask(
            at,
            &format!("POST /add?stream-channels=false&{query}"),
            &form,
        )
    }

    /// Posts a form with one file, to Kubo's API if the path is one of its calls.
    pub fn post_file(&self, at: &Peer, path: &str, content: &[u8]) -> Answer {
        let part = vec![("Content-Disposition".to_owned(), "form-data; name=file; filename=f".to_owned())];
        let (kind, form) = multipart(&[(part, content.to_vec())]);
        let to = if path.starts_with("/api") { at.proxy() } else { at.rest() };
        send(to, "POST", path, &self.clone().with("Content-Type", &kind).0, Some(&form)).expect("an answer")
    }

    /// Sends only the head of a request, announcing a body of this length.
    pub fn begin(&self, to: SocketAddr, request: &str, length: usize) -> TcpStream {
        let headers: String = self.0.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let mut stream = TcpStream::connect(to).expect("a connection");
        stream.set_read_timeout(Some(super::cluster::PATIENCE)).expect("a timeout");
        let head = format!("{request} HTTP/1.1\r\nHost: {to}\r\n{headers}Content-Length: {length}\r\nConnection: close\r\n\r\n");
        stream.write_all(head.as_bytes()).expect("sent");
        stream
    }

    /// Sends a request such as `GET /path`, and returns the status without waiting for the body.
    pub fn status(&self, to: SocketAddr, request: &str) -> u16 {
        let mut line = String::new();
        match BufReader::new(self.begin(to, request, 0)).read_line(&mut line) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => super::deadline::missed(request),
            read => read.expect("an answer"),
        };
        line.split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok())
            .unwrap_or_else(|| panic!("{request}: {line:?}"))
    }

    pub fn gets_in(&self, at: &Peer) -> bool {
        let status = self.status(at.rest(), "GET /version");
        assert!([200, 401].contains(&status), "{status}");
        status == 200
    }
}

/// A cluster of one board whose APIs require a login from other machines.
pub fn opened() -> Cluster {
    Cluster::with(1, |_, config| open_to_users(config))
}

/// Opens every listener to users, keeping its loopback address.
pub fn open_to_users(config: &mut Value) {
    for section in
        ["/api/restapi", "/api/pinsvcapi", "/api/gateway", "/api/ipfsproxy", "/observations/metrics"]
    {
        config.pointer_mut(section).expect(section)["open_to_users"] = true.into();
    }
}

impl Peer {
    /// Runs a command that takes `--password-stdin`.
    pub fn with_password(&self, words: &[&str], password: &str) -> Output {
        let mut command = pinfold();
        command.args(["-c", self.path()]).args(words).arg("--password-stdin");
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("it starts");
        // The command may already have exited because of bad arguments.
        let _ = writeln!(child.stdin.take().expect("a pipe"), "{password}");
        child.wait_with_output().expect("it ends")
    }

    pub fn add_user(&self, name: &str, flags: &[&str]) -> Login {
        ok(self.with_password(&[&["user", "add", name], flags].concat(), PASSWORD));
        Login::basic(name, PASSWORD)
    }
}
