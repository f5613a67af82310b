//! Many pins in one request: `POST /pins` and `pinfold pin import`, against real processes.

use crate::support;

use serde_json::{json, Value};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::{Duration, Instant};
use support::cluster::{cid_of, ok, pinfold, Cluster, Peer};
use support::http::{send, Answer};
use support::wait_for;

/// The longest that anything may take here.
const LIMIT: Duration = Duration::from_secs(60);

fn post(peer: &Peer, query: &str, body: &[u8]) -> Answer {
    send(peer.rest(), "POST", &format!("/pins{query}"), &[], Some(body)).expect("an answer")
}

/// Imports a list that must be accepted, and returns the response.
fn import(peer: &Peer, query: &str, body: &[u8]) -> Value {
    let answer = post(peer, query, body);
    assert_eq!(answer.status, 200, "{}\n{}", answer.text(), peer.log());
    serde_json::from_slice(&answer.body).expect("JSON")
}

fn refusal(answer: &Answer) -> String {
    let body: Value = serde_json::from_slice(&answer.body).expect("JSON");
    assert_eq!(body["code"], answer.status);
    body["message"].as_str().expect("message").to_owned()
}

fn list(numbers: std::ops::Range<u64>) -> Vec<u8> {
    numbers.map(|n| cid_of(n) + "\n").collect::<String>().into_bytes()
}

fn counts(done: &Value) -> (u64, u64, u64, u64, u64) {
    let number = |name: &str| done[name].as_u64().expect(name);
    (number("lines"), number("added"), number("changed"), number("unchanged"), number("refused"))
}

#[test]
#[ignore = "slow: CPU time"]
fn tens_of_thousands_of_pins_in_one_request_reach_every_peer() {
    let _turn = support::turn();
    const PINS: u64 = 30_000;
    let cluster = Cluster::of(3);
    // A follower accepts an import just as the leader does.
    let follower = (cluster.leader() + 1) % 3;
    let done = import(&cluster.peers[follower], "?name=bulk&meta-from=list&replication=2", &list(0..PINS));
    assert_eq!(counts(&done), (PINS, PINS, 0, 0, 0), "{done}");
    for peer in &cluster.peers {
        wait_for("all pins", LIMIT, || match peer.pinned_cids().len() as u64 {
            PINS => Ok(()),
            n => Err(format!("{n}")),
        });
    }
    let pin = cluster.peers[0].json("GET", &format!("/allocations/{}", cid_of(PINS - 1)));
    assert_eq!((&pin["name"], &pin["metadata"]["from"]), (&json!("bulk"), &json!("list")));
    assert_eq!(pin["allocations"].as_array().expect("allocations").len(), 2);
    // Pins are batched, a thousand to a log entry.
    let position = || {
        let health = cluster.peers[0].json("GET", "/health/consensus?consistency=strong");
        ["applied", "term"].map(|key| health[key].as_u64().expect(key))
    };
    let [applied, term] = position();
    assert!(applied < PINS / 100, "{applied} entries");
    // Repeating the import changes nothing and writes nothing to the log.
    let again = import(&cluster.peers[0], "?name=bulk&meta-from=list&replication=2", &list(0..PINS));
    assert_eq!(counts(&again), (PINS, 0, 0, PINS, 0), "{again}");
    // Each new leader writes one empty entry.
    let [applied_after, term_after] = position();
    let (entries, elections) = (applied_after - applied, term_after - term);
    assert!(entries <= elections, "{entries} entries in {elections} new terms");
}

#[test]
fn an_export_comes_back_as_it_was() {
    let cluster = Cluster::of(3);
    let peer = &cluster.peers[0];
    let holder = cluster.peers[1].id();
    peer.json(
        "POST",
        &format!("/pins/{}?replication=1&user-allocations={holder}&name=one&meta-k=v", cid_of(1)),
    );
    peer.json("POST", &format!("/pins/{}?mode=direct&name=two", cid_of(2)));
    peer.json("POST", &format!("/pins/{}?expire-in=10h&name=three", cid_of(3)));
    let (_, before) = peer.request("GET", "/allocations").expect("a list");
    assert_eq!(before.lines().count(), 3);

    let same = import(peer, "", before.as_bytes());
    assert_eq!(counts(&same), (3, 0, 0, 3, 0), "{same}");
    for n in 1..=3 {
        peer.json("DELETE", &format!("/pins/{}", cid_of(n)));
    }
    let back = import(&cluster.peers[2], "?name=ignored&replication=3", before.as_bytes());
    assert_eq!(counts(&back), (3, 3, 0, 0, 0), "{back}");
    wait_for("the same list", LIMIT, || match peer.request("GET", "/allocations") {
        Ok((200, after)) if after == before => Ok(()),
        other => Err(format!("{other:?}\ninstead of\n{before}")),
    });
}

/// Lists from other programs carry fewer fields than pins do, so importing one must not erase the rest.
#[test]
fn pins_stay_as_they_are_when_a_list_of_them_comes_again() {
    let cluster = Cluster::of(2);
    let peer = &cluster.peers[0];
    let (kept, ends) = (cid_of(1), cid_of(2));
    let forms = [
        format!("{kept}\n{ends}\n"),
        format!(
            "{{\"Keys\":{{\"{kept}\":{{\"Type\":\"recursive\"}},\"{ends}\":{{\"Type\":\"recursive\"}}}}}}"
        ),
        format!("{{\"cid\":\"{kept}\",\"name\":\"\"}}\n{{\"cid\":\"{ends}\",\"name\":\"other\"}}\n"),
        format!("cid,name\n{kept},other\n{ends},\n"),
    ];
    let file = cluster.path("list");
    let path = file.to_str().expect("UTF-8");
    let pin = |cid: &str| peer.json("GET", &format!("/allocations/{cid}?consistency=strong"));
    for form in forms {
        peer.json("POST", &format!("/pins/{kept}?name=one&replication=1&meta-k=v"));
        peer.json("POST", &format!("/pins/{ends}?name=two&replication=1&expire-in=10h"));
        let before = (pin(&kept), pin(&ends));
        std::fs::write(&file, &form).expect("a file");
        // Neither the list nor a flag gives an expiry, so the import removes the existing one.
        let message = ok(peer.ctl(&["pin", "import", path]));
        assert_eq!(message, "0 added, 1 changed, 1 already there, 0 rejected\n", "{form}");
        assert_eq!(pin(&kept), before.0, "{form}");
        let after = pin(&ends);
        assert_eq!(after["expire_at"], "0001-01-01T00:00:00Z", "{form}");
        for field in ["name", "allocations", "replication_factor_max", "metadata"] {
            assert_eq!(after[field], before.1[field], "{form}");
        }
    }
    // Explicit flags apply, and all other fields are kept.
    std::fs::write(&file, &kept).expect("a file");
    ok(peer.ctl(&["pin", "import", "--expire-in", "1h", "--metadata", "a=b", path]));
    let after = pin(&kept);
    assert_ne!(after["expire_at"], "0001-01-01T00:00:00Z");
    assert_eq!((&after["name"], &after["metadata"]), (&json!("one"), &json!({"a": "b", "k": "v"})));
    assert_eq!(after["replication_factor_max"], 1);
    let more = ["pin", "import", "--rmin", "2", "--rmax", "2", "--name", "renamed", path];
    assert_eq!(ok(peer.ctl(&more)), "0 added, 1 changed, 0 already there, 0 rejected\n");
    assert_eq!(ok(peer.ctl(&more)), "0 added, 0 changed, 1 already there, 0 rejected\n");
    let after = pin(&kept);
    assert_eq!((&after["name"], after["allocations"].as_array().map(Vec::len)), (&json!("renamed"), Some(2)));
    std::fs::write(&file, "").expect("a file");
    assert_eq!(ok(peer.ctl(&["pin", "import", path])), "0 added, 0 changed, 0 already there, 0 rejected\n");
    // For new pins, the flags fill in the fields that the list omits, even in a JSON list.
    let new = format!("{{\"cid\":\"{}\",\"name\":\"own\"}}\n{{\"cid\":\"{}\"}}\n", cid_of(3), cid_of(4));
    std::fs::write(&file, new).expect("a file");
    ok(peer.ctl(&["pin", "import", "--name", "new", "--expire-in", "1h", "--metadata", "k=v", path]));
    for (n, name) in [(3, "own"), (4, "new")] {
        let pin = pin(&cid_of(n));
        assert_eq!((&pin["name"], &pin["metadata"]), (&json!(name), &json!({"k": "v"})));
        assert_ne!(pin["expire_at"], "0001-01-01T00:00:00Z");
    }
}

#[test]
fn each_line_stands_for_itself() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let long = "x".repeat(2 << 20);
    let unknown_holder = "12D3KooWPDpYW8VRJkAwVsTwJG3GTr4MvjGM7wfjBsd9VcUqrgFf";
    let text = format!(
        "{}\r\n\n  \"{}\"  \nnot a CID\n{{\"cid\":\"{}\",\"name\":\"json\",\"allocations\":[\"{unknown_holder}\"]}}\n\
         {{\"name\":\"no cid\"}}\n{long}\n{{\"cid\":\"{}\",\"type\":\"shard-pin\"}}\n{{\"cid\":\n\u{1b}[1m\n\
         {{\"cid\":\"{}\",\"replication_factor_min\":-1,\"replication_factor_max\":3}}\n\
         {{\"cid\":\"{}\",\"expire_at\":\"2001-01-01T00:00:00Z\"}}\n{}",
        cid_of(1), cid_of(2), cid_of(3), cid_of(4), cid_of(5), cid_of(6), cid_of(7),
    );
    let done = import(peer, "?name=plain", text.as_bytes());
    assert_eq!(counts(&done), (12, 4, 0, 0, 8), "{done}");
    let refused: Vec<(u64, &str)> = done["errors"]
        .as_array()
        .expect("errors")
        .iter()
        .map(|e| (e["line"].as_u64().expect("line"), e["error"].as_str().expect("error")))
        .collect();
    let expected = [
        (4, "\"not a CID\" is not a CID"),
        (6, "missing field `cid`"),
        (7, "but the limit is"),
        (8, "sharded content"),
        (9, "it has no end: line 10 starts another"),
        (10, "is not a CID"),
        (11, "-1 when one of them is"),
        (12, "ExpireAt set before current time"),
    ];
    assert_eq!(refused.len(), expected.len(), "{refused:?}");
    for ((line, why), (expected_line, word)) in refused.iter().zip(expected) {
        assert_eq!(*line, expected_line, "{why}");
        assert!(why.contains(word), "{why} should say {word}");
        assert!(why.len() < 400, "a refusal is short: {why}");
    }
    let mut pins = [1, 2, 3, 7].map(cid_of);
    pins.sort();
    assert_eq!(peer.pinned_cids(), pins);
    let name = |n| peer.json("GET", &format!("/allocations/{}", cid_of(n)))["name"].clone();
    assert_eq!((name(1), name(3), name(7)), (json!("plain"), json!("json"), json!("plain")));
}

#[test]
fn a_dry_run_shows_the_pins_and_makes_none() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.json("POST", &format!("/pins/{}?name=there", cid_of(1)));
    let table = format!(
        "Ferien 2025\nTitel;Adresse;Datum\nMeer, Sonne;{};1.8.2025\nalt;{};2.8.2025\nweg;{};3.8.2025\n",
        cid_of(2),
        cid_of(1),
        &cid_of(3)[..20]
    );
    let file = cluster.path("list.csv");
    std::fs::write(&file, table).expect("a file");
    let path = file.to_str().expect("UTF-8");
    let out = peer.ctl(&["pin", "import", "--dry-run", "--metadata", "k=v", path]);
    assert_eq!(out.status.code(), Some(1), "one line is refused: {out:?}");
    let message = String::from_utf8_lossy(&out.stdout).into_owned();
    let pin = format!(
        "{} | Meer, Sonne | PIN | Repl. Factor: -1 | Allocations: [everywhere] | Recursive | Metadata: yes",
        cid_of(2)
    );
    for line in [
        &*pin,
        "line 1: \"Ferien 2025\" is treated as a title\n",
        "line 3: the column \"Datum\" is not used\n",
        "there is no CID in its column 2\n",
        "1 added, 1 changed, 0 already there, 1 rejected\n",
        "nothing was pinned\n",
    ] {
        assert!(message.contains(line), "\"{line}\" is missing:\n{message}");
    }
    assert_eq!(peer.pinned_cids(), [cid_of(1)]);
    assert_eq!(peer.json("GET", &format!("/allocations/{}", cid_of(1)))["metadata"]["k"], Value::Null);
}

#[test]
fn a_list_names_pins_without_a_name_and_no_others() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.json("POST", &format!("/pins/{}", cid_of(1)));
    peer.json("POST", &format!("/pins/{}?name=mine", cid_of(2)));
    let list = format!("{} one\n{} two\n", cid_of(1), cid_of(2));
    let done = import(peer, "?keep=true", list.as_bytes());
    assert_eq!(counts(&done), (2, 0, 1, 1, 0), "{done}");
    let name = |n| peer.json("GET", &format!("/allocations/{}", cid_of(n)))["name"].clone();
    assert_eq!((name(1), name(2)), ("one".into(), "mine".into()));
}

#[test]
fn a_path_in_a_list_is_the_content_that_it_leads_to() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let folder = cluster.path("photos");
    std::fs::create_dir(&folder).expect("a folder");
    std::fs::write(folder.join("beach.jpg"), "sun").expect("a file");
    let root = ok(peer.ctl(&["add", "-Q", folder.to_str().expect("UTF-8")])).trim().to_owned();
    let list = format!("{root}/beach.jpg\nhttps://ipfs.io/ipfs/{root}/beach.jpg\n{root}/gone.jpg\n");
    let done = import(peer, "?name=beach&keep=true", list.as_bytes());
    assert_eq!(counts(&done), (3, 1, 0, 1, 1), "{done}");
    assert_eq!(done["errors"][0]["line"], 3, "{done}");
    assert_eq!(ok(peer.ctl(&["cat", "beach"])), "sun");
}

#[test]
fn the_later_of_two_lines_wins_wherever_they_are() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let named = |n, name: &str| format!("{{\"cid\":\"{}\",\"name\":\"{name}\"}}\n", cid_of(n));
    let mut text = named(0, "first") + &named(0, "second");
    // Repeat one CID across many batches that are in flight at the same time.
    for n in 1..6_000 {
        text.push_str(&named(n, "other"));
        if n % 500 == 0 {
            text.push_str(&named(0, &format!("turn {n}")));
        }
    }
    let done = import(peer, "", text.as_bytes());
    assert_eq!(counts(&done), (6_012, 6_000, 12, 0, 0), "{done}");
    assert_eq!(peer.json("GET", &format!("/allocations/{}", cid_of(0)))["name"], "turn 5500");
    // A later import changes a pin again. A forbidden change is rejected and leaves the pin as it is.
    let again = format!("{}{{\"cid\":\"{}\",\"mode\":\"direct\"}}\n", named(0, "first"), cid_of(1));
    let done = import(peer, "", again.as_bytes());
    assert_eq!(counts(&done), (2, 0, 1, 0, 1), "{done}");
    assert!(done["errors"][0]["error"].as_str().expect("error").contains("Unpin it first"), "{done}");
}

#[test]
fn what_is_no_list_is_refused_before_it_is_read_to_its_end() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    for empty in [&b""[..], b"\n \r\n\n", b"# only a comment\n"] {
        let answer = post(peer, "", empty);
        assert_eq!(answer.status, 400);
        assert!(refusal(&answer).contains("there is no pin in the list"), "{}", answer.text());
    }
    assert_eq!(counts(&import(peer, "", b"[]")), (0, 0, 0, 0, 0));
    // `curl -d` strips the newlines from a file.
    let form = [("Content-Type".to_owned(), "application/x-www-form-urlencoded".to_owned())];
    for joined in [format!("cid,name{},one{},two", cid_of(1), cid_of(2)), format!("# mine{}", cid_of(1))] {
        let answer = send(peer.rest(), "POST", "/pins", &form, Some(joined.as_bytes())).expect("an answer");
        assert_eq!(answer.status, 400);
        assert!(refusal(&answer).contains("use --data-binary"), "{}", answer.text());
    }

    let one = post(peer, "", b"hello");
    assert_eq!(one.status, 400);
    assert!(
        refusal(&one).contains("none of 1 lines is a pin; line 1: \"hello\" is not a CID"),
        "{}",
        one.text()
    );

    let rubbish = "rubbish\n".repeat(1_000_000);
    let answer = post_early(peer, rubbish.as_bytes());
    assert_eq!(answer.status, 400);
    let why = refusal(&answer);
    assert!(why.contains("this is not a list of pins") && why.contains("line 1:"), "{why}");

    let form = [("Content-Type".to_owned(), "multipart/form-data; boundary=x".to_owned())];
    let answer = send(peer.rest(), "POST", "/pins", &form, Some(b"--x--")).expect("an answer");
    assert_eq!(answer.status, 400);
    assert!(refusal(&answer).contains("--data-binary"), "{}", answer.text());
    let answer = post(peer, &format!("?pin-update={}", cid_of(1)), &list(1..2));
    assert!(refusal(&answer).contains("pin-update"), "{}", answer.text());
    let answer = post(peer, "?replication-min=3&replication-max=2", &list(1..2));
    assert_eq!(answer.status, 400, "{}", answer.text());
    assert_eq!(peer.pinned_cids().len(), 0);
}

/// Posts a list while reading the response, which may arrive before the body has been sent.
fn post_early(peer: &Peer, body: &[u8]) -> Answer {
    let to = peer.rest();
    let mut stream = TcpStream::connect(to).expect("a connection");
    let head = format!(
        "POST /pins HTTP/1.1\r\nHost: {to}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).expect("head");
    let mut reader = stream.try_clone().expect("the same");
    let answer = std::thread::spawn(move || {
        let mut raw = Vec::new();
        let _ = reader.read_to_end(&mut raw);
        raw
    });
    // The server may read the rest or close the connection.
    let _ = stream.write_all(body);
    let raw = answer.join().expect("the reader");
    let text = String::from_utf8_lossy(&raw);
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no answer: {text}"));
    let status = head.split(' ').nth(1).and_then(|s| s.parse().ok()).expect("a status");
    Answer { status, body: body.as_bytes().to_vec(), ..Answer::default() }
}

#[test]
fn a_list_that_is_cut_off_is_taken_up_to_its_last_whole_line() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let to = peer.rest();
    let mut stream = TcpStream::connect(to).expect("a connection");
    let body = list(0..2_500);
    let head = format!("POST /pins HTTP/1.1\r\nHost: {to}\r\nContent-Length: {}\r\n\r\n", body.len() + 1_000);
    stream.write_all(head.as_bytes()).expect("head");
    stream.write_all(&body).expect("body");
    // An unterminated last line, which would be a valid CID by itself.
    stream.write_all(cid_of(9_999).as_bytes()).expect("body");
    wait_for("what has come", LIMIT, || match peer.pinned_cids().len() {
        2_500 => Ok(()),
        n => Err(format!("{n}")),
    });
    drop(stream);
    // Closing the connection does not import that line either, and the next import works normally.
    assert_eq!(counts(&import(peer, "", &list(0..2_501))), (2_501, 1, 0, 2_500, 0));
    assert!(!peer.pinned_cids().contains(&cid_of(9_999)));
}

#[test]
fn a_list_in_drops_is_not_held_back() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let to = peer.rest();
    let mut stream = TcpStream::connect(to).expect("a connection");
    let head = format!(
        "POST /pins HTTP/1.1\r\nHost: {to}\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).expect("head");
    for n in 0..3 {
        let line = cid_of(n) + "\n";
        stream.write_all(format!("{:x}\r\n{line}\r\n", line.len()).as_bytes()).expect("chunk");
        wait_for("the pin while the list goes on", LIMIT, || match peer.pinned_cids().len() as u64 {
            now if now == n + 1 => Ok(()),
            now => Err(format!("{now}")),
        });
    }
    stream.write_all(b"0\r\n\r\n").expect("end");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("\"added\":3"), "{answer}");
}

#[test]
#[ignore = "slow: CPU time"]
fn without_a_majority_in_the_middle_it_says_how_far_it_came_and_can_be_repeated() {
    let mut cluster = Cluster::with(3, |_, config| {
        // These timeouts must be long enough to commit the first half.
        config["consensus"]["raft"]["network_timeout"] = "6s".into();
        config["consensus"]["raft"]["wait_for_leader_timeout"] = "6s".into();
    });
    let leader = cluster.leader();
    let to = cluster.peers[leader].rest();
    let mut stream = TcpStream::connect(to).expect("a connection");
    let (first, second) = (list(0..5_000), list(5_000..10_000));
    let head = format!(
        "POST /pins HTTP/1.1\r\nHost: {to}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        first.len() + second.len()
    );
    stream.write_all(head.as_bytes()).expect("head");
    stream.write_all(&first).expect("the first half");
    wait_for("the first half", LIMIT, || match cluster.peers[leader].pinned_cids().len() {
        5_000 => Ok(()),
        n => Err(format!("{n}")),
    });
    for i in (0..3).filter(|i| *i != leader) {
        cluster.peers[i].kill();
    }
    let _ = stream.write_all(&second);
    let (started, mut answer) = (Instant::now(), String::new());
    stream.read_to_string(&mut answer).expect("an answer");
    testkit::assert_in_time!(started.elapsed() < LIMIT);
    assert!(answer.starts_with("HTTP/1.1 5"), "{answer}");
    assert!(answer.contains("everything up to line 5000 is done (5000 added,"), "{answer}");

    for i in (0..3).filter(|i| *i != leader) {
        cluster.peers[i].start(&["daemon"]);
    }
    let peer = &cluster.peers[leader];
    wait_for("the whole list", LIMIT, || {
        let answer = post(peer, "", &[first.clone(), second.clone()].concat());
        // Batches that were in flight when the majority was lost may have been committed since.
        match answer.status {
            200 => Ok(()),
            other => Err(format!("{other} {}", answer.text())),
        }
    });
    for peer in &cluster.peers {
        wait_for("all pins", LIMIT, || match peer.pinned_cids().len() {
            10_000 => Ok(()),
            n => Err(format!("{n}")),
        });
    }
}

#[test]
fn the_command_takes_a_file_and_standard_input() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let file = cluster.path("list.txt");
    std::fs::write(&file, list(0..1_500)).expect("a file");
    let path = file.to_str().expect("UTF-8");
    let out = peer.ctl(&["pin", "import", "--name", "from a file", path]);
    assert!(out.status.success(), "{out:?}");
    assert_eq!(String::from_utf8_lossy(&out.stdout), "1500 added, 0 changed, 0 already there, 0 rejected\n");
    assert_eq!(peer.json("GET", &format!("/allocations/{}", cid_of(7)))["name"], "from a file");

    let mut child = pinfold()
        .args(["-c", peer.path(), "--enc", "json", "pin", "import", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the executable starts");
    let text = format!("{}\nnonsense\n", cid_of(2_000));
    child.stdin.take().expect("standard input").write_all(text.as_bytes()).expect("written");
    let out = child.wait_with_output().expect("its output");
    // Rejected lines are printed and set the exit code, but the other lines are imported.
    assert_eq!(out.status.code(), Some(1));
    let done: Value = serde_json::from_slice(&out.stdout).expect("JSON");
    assert_eq!(counts(&done), (2, 1, 0, 0, 1));
    assert_eq!(done["errors"][0]["line"], 2);

    let missing = peer.ctl(&["pin", "import", "/no/such/list"]);
    assert_eq!(missing.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&missing.stderr).contains("/no/such/list"), "{missing:?}");
    let folder = peer.ctl(&["pin", "import", peer.path()]);
    assert_eq!(folder.status.code(), Some(1));
    let none = cluster.path("none.txt");
    std::fs::write(&none, "nonsense\n").expect("a file");
    let out = peer.ctl(&["pin", "import", none.to_str().expect("UTF-8")]);
    assert_eq!(out.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&out.stderr).contains("none of 1 lines is a pin"), "{out:?}");
}

#[test]
fn a_recursive_line_makes_a_direct_pin_recursive() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let cids = [1, 2, 3, 4].map(cid_of);
    for cid in &cids {
        peer.json("POST", &format!("/pins/{cid}?mode=direct"));
    }
    let [listed, exported, bare, direct] = &cids;
    let exported = format!(r#"{{"cid":"{exported}","mode":"recursive"}}"#);
    for line in [format!("{listed} recursive"), exported, bare.clone(), format!("{direct} direct")] {
        assert!(peer.fed(&["pin", "import", "-"], line.as_bytes()).status.success());
    }
    let modes = cids.map(|cid| peer.json("GET", &format!("/allocations/{cid}"))["mode"].take());
    assert_eq!(modes, ["recursive", "recursive", "direct", "direct"]);
}
