//! `GET /events`: the stream of pin changes and notifications for client programs.

use crate::support::{self, http};

use serde_json::{json, Value};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use support::cluster::{cid_of, Cluster, Peer, PATIENCE};
use support::{deadline, wait_for};

/// The maximum number of subscribers per board.
const MOST: usize = 32;

/// An event as received.
#[derive(Clone, Debug, PartialEq)]
struct Event {
    id: Option<String>,
    name: String,
    data: Value,
}

/// A subscriber that reads server-sent events, as a browser does.
struct Reader(BufReader<Box<dyn Read + Send>>);

impl Reader {
    fn open(peer: &Peer, query: &str, last: Option<&str>) -> Reader {
        Reader::try_open(peer, query, last).expect("an answer")
    }

    fn try_open(peer: &Peer, query: &str, last: Option<&str>) -> Result<Reader, String> {
        let agent: ureq::Agent =
            ureq::Agent::config_builder().timeout_recv_body(Some(PATIENCE)).build().into();
        let mut request = agent.get(format!("{}/events{query}", peer.url()));
        if let Some(last) = last {
            request = request.header("Last-Event-ID", last);
        }
        let answer = request.call().map_err(|e| e.to_string())?;
        assert_eq!(answer.headers()["content-type"], "text/event-stream");
        Ok(Reader(BufReader::new(Box::new(answer.into_body().into_reader()))))
    }

    /// The next event; `None` at the end of the stream.
    fn next(&mut self) -> Option<Event> {
        let mut event = Event { id: None, name: String::new(), data: Value::Null };
        loop {
            let mut line = String::new();
            match self.0.read_line(&mut line).map_err(ureq::Error::from) {
                Ok(0) => return None,
                Ok(_) => {}
                Err(error @ ureq::Error::Timeout(_)) => deadline::missed(format!("the next event: {error}")),
                Err(error) => panic!("no line: {error}"),
            }
            match line.trim_end_matches('\n').split_once(": ") {
                Some(("id", id)) => event.id = Some(id.to_owned()),
                Some(("event", name)) => event.name = name.to_owned(),
                Some(("data", data)) => event.data = serde_json::from_str(data).expect("JSON"),
                // The end of an event, unless it was a heartbeat.
                None if line == "\n" && !event.name.is_empty() => return Some(event),
                None if line == "\n" || line == ":\n" => {}
                _ => panic!("no line of an event stream: {line:?}"),
            }
        }
    }

    /// The next event, which must have this name.
    fn expect(&mut self, name: &str) -> Event {
        let event = self.next().expect("an event");
        assert_eq!(event.name, name, "{event:?}");
        event
    }
}

fn pin(peer: &Peer, n: u64, query: &str) {
    peer.json("POST", &format!("/pins/{}{query}", cid_of(n)));
}

#[test]
fn changes_of_pins_are_told_by_name_and_a_reader_goes_on_at_another_board() {
    let cluster = Cluster::with(2, |_, config| config["cluster"]["state_sync_interval"] = "200ms".into());
    let [one, other] = &cluster.peers[..] else { panic!("two boards") };
    let mut reader = Reader::open(one, "", None);
    assert_eq!(reader.expect("ready").data, json!({ "board": "p0", "notices": [] }));
    pin(other, 1, "?name=holiday");
    let put = reader.expect("put");
    assert_eq!((&put.data["cid"], &put.data["name"]), (&cid_of(1).into(), &"holiday".into()));
    let mut boards = put.data["boards"].as_array().expect("boards").clone();
    boards.sort_by_key(Value::to_string);
    assert_eq!(boards, ["p0", "p1"]);
    other.json("DELETE", &format!("/pins/{}", cid_of(1)));
    let removed = reader.expect("removed");
    assert_eq!((&removed.data["name"], removed.data.get("expired")), (&"holiday".into(), None));
    // Leave some time: a pin that expires while the boards compare their clocks is refused.
    pin(other, 2, "?name=concert&expire-in=4s");
    let put_again = reader.expect("put");
    let expired = reader.expect("removed");
    assert_eq!((&expired.data["name"], &expired.data["expired"]), (&"concert".into(), &true.into()));

    // Resuming on either board gives the same events with the same IDs.
    let last = put.id.as_deref().expect("an id");
    let rest = [removed, put_again, expired];
    for (peer, query, header) in [
        (other, String::new(), Some(last)),
        (one, format!("?after={last}"), None),
        (other, "?after=1".into(), Some(last)),
    ] {
        let mut reader = Reader::open(peer, &query, header);
        assert_eq!(reader.expect("ready").id.as_deref(), Some(last));
        rest.iter().for_each(|event| assert_eq!(reader.next().as_ref(), Some(event)));
    }
}

#[test]
fn who_missed_more_than_is_known_is_told_so_and_nonsense_is_refused() {
    let mut cluster = Cluster::of(1);
    let peer = &mut cluster.peers[0];
    let mut reader = Reader::open(peer, "", None);
    let first = reader.expect("ready").id.expect("an id");
    pin(peer, 1, "");
    reader.expect("put");
    // An open stream ends with the peer, and does not delay its shutdown.
    let (status, took) = peer.stop();
    assert!(status.success(), "{status}");
    testkit::assert_in_time!(took < Duration::from_secs(8), "{took:?}");
    assert_eq!(reader.next(), None);
    peer.start(&["daemon"]);

    let of_another = format!("{}.00000000.0", u64::MAX);
    for last in [&first, &of_another, "another server's"] {
        let mut reader = Reader::open(peer, "", Some(last));
        reader.expect("ready");
        let here = reader.expect("missed").id.expect("an id");
        pin(peer, 2, "");
        let put = reader.expect("put").id.expect("an id");
        let mut again = Reader::open(peer, "", Some(&here));
        again.expect("ready");
        assert_eq!(again.expect("put").id, Some(put), "it goes on behind that");
    }
    for query in ["after=yesterday", "format=xml"] {
        let (status, body) = peer.request("GET", &format!("/events?{query}")).expect("an answer");
        assert!(status == 400 && body.contains(query), "{status} {body}");
    }
}

#[test]
fn lines_of_json_say_the_same() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    pin(peer, 1, "?name=a%0Aevent:%20removed");
    for (query, accept) in [("&format=lines", "*/*"), ("", "application/x-ndjson")] {
        let agent: ureq::Agent =
            ureq::Agent::config_builder().timeout_recv_body(Some(PATIENCE)).build().into();
        let first = Reader::open(peer, "", None).expect("ready").id.expect("an id");
        pin(peer, 1, "?name=a%0Aevent:%20removed");
        let request =
            agent.get(format!("{}/events?after={first}{query}", peer.url())).header("Accept", accept);
        let answer = request.call().expect("an answer");
        assert_eq!(answer.headers()["content-type"], "application/x-ndjson");
        let lines = BufReader::new(answer.into_body().into_reader()).lines().take(2);
        let lines: Vec<Value> =
            lines.map(|line| serde_json::from_str(&line.expect("a line")).expect("JSON")).collect();
        assert_eq!((&lines[0]["event"], &lines[0]["id"]), (&"ready".into(), &first.into()));
        assert_eq!(
            (&lines[1]["event"], &lines[1]["data"]["name"]),
            (&"put".into(), &"a\nevent: removed".into())
        );
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn who_takes_nothing_holds_nobody_up_and_the_seats_are_counted() {
    const PINS: u64 = 40_000;
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let mut stuck = TcpStream::connect(peer.rest()).expect("a connection");
    write!(stuck, "GET /events HTTP/1.1\r\nHost: pinfold\r\nConnection: close\r\n\r\n").expect("sent");
    // This subscriber reads the start of the response, and then stalls.
    stuck.read_exact(&mut [0; 12]).expect("a status");
    let readers: Vec<Reader> = (1..MOST).map(|_| Reader::open(peer, "", None)).collect();
    let (status, full) = peer.request("GET", "/events").expect("an answer");
    assert!(status == 500 && full.contains("32 programs already follow"), "{status} {full}");
    drop(readers);

    let began = Instant::now();
    let list: String = (0..PINS).map(|n| cid_of(n) + "\n").collect();
    let done =
        http::send(peer.rest(), "POST", "/pins?name=holiday", &[], Some(list.as_bytes())).expect("an answer");
    assert_eq!(done.status, 200, "{}", done.text());
    wait_for("all pins", PATIENCE, || match peer.json("GET", "/health/content")["pins"].as_u64() {
        Some(PINS) => Ok(()),
        pins => Err(format!("{pins:?} after {:?}", began.elapsed())),
    });
    let mut reader = wait_for("a free seat", PATIENCE, || Reader::try_open(peer, "", None));
    reader.expect("ready");
    pin(peer, PINS, "");
    let newest = reader.expect("put");
    assert_eq!(newest.data["cid"], cid_of(PINS));
    // When the stalled subscriber resumes, it gets at least one `missed` event, followed by the new events.
    let woke = Instant::now();
    // Heartbeats keep any single read from timing out, so the wait needs an overall deadline.
    let mut lines = BufReader::new(stuck).lines().map(|line| {
        testkit::assert_in_time!(woke.elapsed() < PATIENCE, "the reader to catch up");
        line.expect("a line")
    });
    let entry = |id: &str| id.split('.').next().and_then(|index| index.parse::<u64>().ok());
    let newest = newest.id.as_deref().and_then(entry).expect("an id");
    let is_newest = |line: &String| line.strip_prefix("id: ").and_then(entry).is_some_and(|at| at >= newest);
    let mut backlog: Vec<String> = lines.by_ref().take_while(|line| !is_newest(line)).collect();
    // The name of an event follows its id.
    backlog.extend(lines.next());
    assert!(backlog.iter().any(|line| line == "event: missed"), "it can hardly have taken all of it");
    pin(peer, PINS + 1, "");
    assert!(lines.any(|line| line.contains(&cid_of(PINS + 1))));
    reader.expect("put");
}
