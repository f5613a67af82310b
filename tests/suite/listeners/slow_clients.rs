//! Slow clients: the four timeouts, oversized headers, and hundreds of slow connections to every port of a
//! real process, which must keep serving a fast client.

use crate::support::{self, certificates};

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use support::cluster::{ok, pinfold, Peer, PATIENCE, SECRET};
use support::wait_for;

/// The number of simultaneous slow clients.
const MANY: usize = 500;
/// The time limit for a fast client's request, generous enough for a machine that is also compiling.
const FAST: Duration = Duration::from_secs(15);

fn one(tmp: &tempfile::TempDir) -> Peer {
    Peer::init(tmp.path().join("p"), "p", SECRET)
}

fn connect(to: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(to).expect("connect");
    stream.set_read_timeout(Some(PATIENCE)).expect("timeout");
    stream
}

/// Reads until the connection closes. Returns the data and the time that took.
fn until_closed(stream: &mut TcpStream) -> (String, Duration) {
    let began = Instant::now();
    let mut all = Vec::new();
    match stream.read_to_end(&mut all) {
        Ok(_) => {}
        Err(e) if e.kind() == ErrorKind::ConnectionReset => {}
        Err(e) if e.kind() == ErrorKind::WouldBlock => {
            support::deadline::missed("the connection was not closed")
        }
        Err(e) => panic!("the connection was not closed: {e}"),
    }
    (String::from_utf8_lossy(&all).into_owned(), began.elapsed())
}

/// Times `GET /id` on a new connection.
fn fast(to: SocketAddr) -> Duration {
    let began = Instant::now();
    let mut stream = connect(to);
    stream.write_all(b"GET /id HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").expect("send");
    let (answer, _) = until_closed(&mut stream);
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    began.elapsed()
}

/// The slowest of a few requests.
fn slowest(to: SocketAddr) -> Duration {
    (0..30).map(|_| fast(to)).max().expect("some")
}

/// Adds a file of this size and returns its `/ipfs/` path.
fn content(peer: &Peer, megabytes: usize) -> String {
    let file = peer.folder.with_extension("content");
    std::fs::write(&file, vec![7; megabytes * 1_000_000]).expect("written");
    let cid = ok(peer.ctl(&["add", "-Q", file.to_str().expect("path")]));
    format!("/ipfs/{}", cid.trim())
}

/// Tracks a client's pauses. On a busy machine, one may exceed a timeout that the test means to stay under.
struct Pace {
    began: Instant,
    last: Instant,
    longest: Duration,
}

impl Pace {
    /// Connects and sends the beginning of a request.
    fn begin(to: SocketAddr, request: &str) -> (TcpStream, Pace) {
        let began = Instant::now();
        let (mut stream, mut pace) = (connect(to), Pace { began, last: began, longest: Duration::ZERO });
        stream.write_all(request.as_bytes()).expect("send");
        pace.step();
        (stream, pace)
    }

    /// Call it after each read or write.
    fn step(&mut self) {
        let now = Instant::now();
        self.longest = self.longest.max(now - self.last);
        self.last = now;
    }

    /// Asserts a condition that depends on the client never pausing for a second, which may span two steps.
    #[track_caller]
    fn assert(&self, holds: bool, what: &str) {
        let longest = self.longest;
        testkit::assert_in_time!(
            holds || longest < Duration::from_millis(500),
            "paused for {longest:?}: {what}"
        );
        assert!(holds, "{what}");
    }

    /// Asserts that the connection has lasted about this many seconds.
    #[track_caller]
    fn lasted(&self, wanted: f64, what: &str) {
        let secs = self.began.elapsed().as_secs_f64();
        self.assert(secs > wanted * 0.6, &format!("{what}: closed after {secs}, wanted {wanted}"));
        testkit::assert_in_time!(secs < wanted + 20.0, "{what}: closed after {secs}, wanted {wanted}");
    }
}

#[test]
fn each_of_the_four_timeouts_ends_its_kind_of_slowness() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = one(&tmp);
    // Upload before setting the timeouts, which would apply to this request too.
    peer.start(&["daemon"]);
    let path = content(&peer, 40);
    peer.stop();
    peer.edit(|config| {
        let api = &mut config["api"]["restapi"];
        api["read_header_timeout"] = "1s".into();
        api["idle_timeout"] = "2s".into();
        api["read_timeout"] = "1s".into();
        api["write_timeout"] = "1s".into();
    });
    peer.start(&["daemon", "--loglevel", "info,restapilog:debug"]);
    let to = peer.rest();

    // read_header_timeout: the headers never end, although bytes keep arriving.
    let (mut head, pace) = Pace::begin(to, "GET /id HTTP/1.1\r\n");
    let mut feeder = head.try_clone().expect("clone");
    let feeding = std::thread::spawn(move || {
        while feeder.write_all(b"X-Slow: y\r\n").is_ok() {
            std::thread::sleep(Duration::from_millis(200));
        }
    });
    until_closed(&mut head);
    pace.lasted(1.0, "read_header_timeout");
    feeding.join().expect("thread");

    // idle_timeout: the client sends nothing after its first request.
    let (mut idle, pace) = Pace::begin(to, "GET /version HTTP/1.1\r\nHost: x\r\n\r\n");
    let (answer, _) = until_closed(&mut idle);
    pace.assert(answer.starts_with("HTTP/1.1 200 "), &answer);
    pace.lasted(2.0, "idle_timeout");

    // read_timeout: a stalled body gets an error message, but slow progress is accepted.
    let multipart = |length: usize| {
        format!("POST /add HTTP/1.1\r\nHost: x\r\nContent-Type: multipart/form-data; boundary=b\r\nContent-Length: {length}\r\n\r\n")
    };
    let part = "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\nContent-Type: application/octet-stream\r\n\r\n";
    let (mut body, pace) = Pace::begin(to, &(multipart(100_000) + part));
    let (answer, _) = until_closed(&mut body);
    pace.assert(answer.contains("no data received for 1s"), &answer);
    pace.lasted(1.0, "read_timeout");
    let rest_of_body = format!("{}\r\n--b--\r\n", "slow".repeat(4));
    let (mut slow, mut pace) = Pace::begin(to, &(multipart(part.len() + rest_of_body.len()) + part));
    for byte in rest_of_body.bytes() {
        let sent = slow.write_all(&[byte]);
        pace.step();
        pace.assert(sent.is_ok(), &format!("cut although the body goes on: {sent:?}"));
        std::thread::sleep(Duration::from_millis(120));
    }
    let (answer, _) = until_closed(&mut slow);
    pace.assert(answer.contains("\"cid\""), &format!("three seconds of slow progress are welcome: {answer}"));

    // write_timeout: a response that is not read is aborted, but one that is read slowly is not.
    let ask = format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n");
    let mut stuck = connect(to);
    stuck.write_all(ask.as_bytes()).expect("send");
    wait_for("the end of its connection", PATIENCE, || {
        let log = peer.log();
        if log.lines().any(|l| l.contains(&path) && l.contains("\" 200 ")) {
            Ok(())
        } else {
            Err(log)
        }
    });
    let (answer, _) = until_closed(&mut stuck);
    assert!(answer.len() < 40_000_000, "{} bytes came although nobody read", answer.len());
    let (mut taken, mut pace) = Pace::begin(to, &ask);
    let (mut got, mut piece) = (0, vec![0; 2 << 20]);
    while got < 40_000_000 {
        std::thread::sleep(Duration::from_millis(100));
        let read = taken.read(&mut piece);
        pace.step();
        pace.assert(
            matches!(read, Ok(1..)),
            &format!("cut after {got} bytes although somebody reads: {read:?}"),
        );
        got += read.expect("bytes");
    }
}

#[test]
fn heads_larger_than_the_configuration_allows_are_answered_431() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = one(&tmp);
    peer.edit(|config| config["api"]["restapi"]["max_header_bytes"] = 8192.into());
    peer.start(&["daemon"]);
    let status = |size: usize| {
        let mut stream = connect(peer.rest());
        let head = format!(
            "GET /id HTTP/1.1\r\nHost: x\r\nConnection: close\r\nX-Big: {}\r\n\r\n",
            "y".repeat(size)
        );
        stream.write_all(head.as_bytes()).expect("send");
        until_closed(&mut stream).0.split(' ').nth(1).and_then(|s| s.parse::<u16>().ok())
    };
    assert_eq!(status(8_000), Some(200));
    assert_eq!(status(13_000), Some(431), "8192 and the 4096 that Go adds");
}

#[test]
#[ignore = "slow: CPU time"]
fn hundreds_of_slow_clients_keep_no_fast_one_out() {
    let _turn = support::turn();
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = one(&tmp);
    peer.edit(|config| config["api"]["restapi"]["read_header_timeout"] = "30s".into());
    peer.start(&["daemon"]);
    let to = peer.rest();
    let path = content(&peer, 8);

    // Open more connections than there are slots, and trickle header bytes into each.
    std::thread::scope(|scope| {
        // The slow clients connect first, because the oldest connection without a request is evicted, and
        // that must not be the fast one.
        let mut slow: Vec<TcpStream> = (0..MANY + 50).map(|_| connect(to)).collect();
        let asking = scope.spawn(|| slowest(to));
        for byte in
            b"GET /id HTTP/1.1\r\nX-Slow: yyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyy".iter().cycle()
        {
            if asking.is_finished() {
                break;
            }
            slow.iter_mut().for_each(|stream| {
                let _ = stream.write_all(&[*byte]);
            });
            std::thread::sleep(Duration::from_millis(100));
        }
        let took = asking.join().expect("thread");
        testkit::assert_in_time!(took < FAST, "{took:?} beside {MANY} slow heads");
    });

    // Unread responses keep their connections busy, but some slots are still free.
    let stuck: Vec<TcpStream> = (0..MANY)
        .map(|_| {
            let mut stream = connect(to);
            stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes()).expect("send");
            stream
        })
        .collect();
    let took = slowest(to);
    testkit::assert_in_time!(took < FAST, "{took:?} beside {MANY} clients that do not read");
    // Once the slots run out, stalled connections are evicted after a moment.
    let more: Vec<TcpStream> = (0..50)
        .map(|_| {
            let mut stream = connect(to);
            let _ = stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes());
            stream
        })
        .collect();
    wait_for("an answer beyond all places", PATIENCE, || {
        let mut stream = connect(to);
        stream
            .write_all(b"GET /id HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            .map_err(|e| e.to_string())?;
        let (answer, _) = until_closed(&mut stream);
        if answer.starts_with("HTTP/1.1 200 ") {
            Ok(())
        } else {
            Err(answer)
        }
    });
    drop((stuck, more));
    ok(peer.ctl(&["pin", "ls"]));
}

#[test]
fn tls_handshakes_that_never_begin_keep_nobody_out() {
    let tmp = tempfile::tempdir().expect("folder");
    let Some(pair) = certificates::make(tmp.path(), "tls", -1, 300) else { return };
    let mut peer = one(&tmp);
    for (from, name) in [(&pair.certificate, "cert.pem"), (&pair.key, "key.pem")] {
        std::fs::copy(from, peer.folder.join(name)).expect("copied");
    }
    peer.edit(|config| {
        config["api"]["restapi"]["ssl_cert_file"] = "cert.pem".into();
        config["api"]["restapi"]["ssl_key_file"] = "key.pem".into();
    });
    peer.start(&["daemon"]);
    let to = peer.rest();
    let mut silent: Vec<TcpStream> = (0..MANY + 100).map(|_| connect(to)).collect();
    for stream in silent.iter_mut().step_by(2) {
        // The start of a TLS ClientHello.
        let _ = stream.write_all(b"\x16\x03\x01\x02\x00\x01");
    }
    let began = Instant::now();
    let asked = pinfold()
        .env("SSL_CERT_FILE", &pair.certificate)
        .env("HOME", "/nonexistent")
        .args(["--host", &format!("/dns4/localhost/tcp/{}/https", to.port()), "id"])
        .output()
        .expect("starts");
    ok(asked);
    testkit::assert_in_time!(began.elapsed() < FAST, "{:?} beside silent handshakes", began.elapsed());
    for stream in &mut silent {
        let (_, took) = until_closed(stream);
        testkit::assert_in_time!(took < PATIENCE);
    }
}

#[test]
fn half_open_connections_at_the_cluster_port_stop_no_cluster() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut first = Peer::init(tmp.path().join("p0"), "p0", SECRET);
    first.start(&["daemon"]);
    let port: u16 = first.address().split('/').nth(4).expect("port").parse().expect("number");
    let to: SocketAddr = ([127, 0, 0, 1], port).into();
    let mut silent: Vec<TcpStream> = (0..MANY).map(|_| connect(to)).collect();
    for stream in silent.iter_mut().step_by(2) {
        // Send only the nonce of the private network's handshake.
        let _ = stream.write_all(&[7; 24]);
    }
    let mut second = Peer::init(tmp.path().join("p1"), "p1", SECRET);
    second.start(&["daemon", "--bootstrap", &first.address()]);
    first.wait_members(2);
    second.wait_candidates(2);
    let cid = support::cluster::cid_of(500);
    ok(first.ctl(&["pin", "add", "--no-status", &cid]));
    wait_for("the pin on the other peer", PATIENCE, || {
        let pins = second.pinned_cids();
        if pins.contains(&cid) {
            Ok(())
        } else {
            Err(format!("{pins:?}"))
        }
    });
    // The peer eventually closes the silent connections.
    let began = Instant::now();
    for stream in &mut silent {
        let _ = until_closed(stream);
    }
    testkit::assert_in_time!(began.elapsed() < PATIENCE, "{:?}", began.elapsed());
}
