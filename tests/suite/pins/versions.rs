//! A name refers to one version at a time: concurrent replacements, rollbacks, and the expiry of old
//! versions.

use crate::support;

use serde_json::json;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use support::cluster::{ok, Cluster, Peer, PATIENCE};
use support::wait_for;

/// Replaces `name` with a file of this content, and returns its CID.
fn replace(peer: &Peer, folder: &Path, name: &str, content: &str) -> String {
    let file = folder.join("draft");
    std::fs::write(&file, content).expect("a file");
    ok(peer.ctl(&["add", "-Q", "--replace", name, file.to_str().expect("UTF-8")])).trim().to_owned()
}

#[test]
fn a_name_goes_from_version_to_version_and_back() {
    let cluster = Cluster::of(2);
    let (peer, other) = (&cluster.peers[0], &cluster.peers[1]);
    let folder = tempfile::tempdir().expect("a folder");
    let notes = folder.path().join("notes.txt");
    std::fs::write(&notes, "one").expect("a file");
    let one = ok(peer.ctl(&["add", "-Q", notes.to_str().expect("UTF-8")])).trim().to_owned();
    let two = replace(other, folder.path(), "notes.txt", "two");
    let three = replace(peer, folder.path(), "notes.txt", "three");
    assert_eq!(
        replace(peer, folder.path(), "notes.txt", "three"),
        three,
        "the same once more changes nothing"
    );

    // Commands read what their board has applied so far.
    other.json("GET", "/allocations?consistency=strong");
    for peer in [peer, other] {
        assert_eq!(ok(peer.ctl(&["cat", "notes.txt"])), "three");
        assert_eq!(ok(peer.ctl(&["ls"])).lines().count(), 1, "older versions are on no list");
    }
    let versions = ok(other.ctl(&["versions", "notes.txt"]));
    let lines: Vec<&str> = versions.lines().collect();
    assert!(lines[0].contains(&three) && lines[0].ends_with("has the name"), "{versions}");
    assert!(
        lines[1].contains(&two) && lines[2].contains(&one) && lines[2].contains("had it until"),
        "{versions}"
    );

    ok(peer.ctl(&["versions", "notes.txt", "--back-to", &one]));
    assert_eq!(ok(peer.ctl(&["cat", "notes.txt"])), "one");
    ok(peer.ctl(&["versions", "notes.txt", "--forget", &two]));
    let mut left = [one.clone(), three.clone()];
    left.sort();
    assert_eq!(peer.pinned_cids(), left);
    assert!(!peer.ctl(&["versions", "notes.txt", "--forget", &one]).status.success(), "it has the name");
    assert!(!peer.ctl(&["versions", "notes.txt", "--back-to", &two]).status.success(), "it is gone");

    // Replacing is refused if several pins have the name.
    for content in ["four", "five"] {
        std::fs::write(&notes, content).expect("a file");
        ok(peer.ctl(&["add", "--name", "list", "--expire-in", "24h", notes.to_str().expect("UTF-8")]));
    }
    let refused = peer.ctl(&["add", "--replace", "list", notes.to_str().expect("UTF-8")]);
    let why = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && why.contains("2 pins are called \"list\""), "{why}");

    // Importing the pin list carries the versions to another cluster, where the name is unambiguous too.
    for content in ["six", "seven"] {
        replace(peer, folder.path(), "last.txt", content);
    }
    let elsewhere = Cluster::of(1);
    let list = folder.path().join("pins.json");
    let pins: Vec<String> = peer.lines("/allocations").iter().map(ToString::to_string).collect();
    std::fs::write(&list, pins.join("\n")).expect("a list");
    ok(elsewhere.peers[0].ctl(&["pin", "import", list.to_str().expect("UTF-8")]));
    let names = ok(elsewhere.peers[0].ctl(&["--enc", "json", "ls"]));
    let called = |name: &str| names.matches(&format!("\"name\": \"{name}")).count();
    assert_eq!((called("last.txt\""), called("last.txt (until 2")), (1, 1), "{names}");
}

#[test]
fn of_two_who_replace_one_name_at_the_same_time_one_is_told() {
    let cluster = Cluster::of(2);
    let (slow, fast) = (&cluster.peers[0], &cluster.peers[1]);
    let folder = tempfile::tempdir().expect("a folder");
    replace(fast, folder.path(), "plan", "of both");

    // This upload starts first, but finishes after the other one.
    let head = "--x\r\nContent-Disposition: form-data; name=\"file\"; filename=\"plan\"\r\n\r\nof the slow ";
    let tail = "one\r\n--x--\r\n";
    let mut upload = TcpStream::connect(slow.rest()).expect("the API");
    write!(
        upload,
        "POST /add?replace=plan&stream-channels=false HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
         Content-Type: multipart/form-data; boundary=x\r\nContent-Length: {}\r\n\r\n{head}",
        head.len() + tail.len()
    )
    .expect("sent");
    // Wait until the upload has looked up the version that it replaces.
    wait_for("the upload to begin", PATIENCE, || match slow.log().contains("replaces") {
        true => Ok(()),
        false => Err("it has not".to_owned()),
    });
    let of_fast = replace(fast, folder.path(), "plan", "of the fast one");
    upload.write_all(tail.as_bytes()).expect("sent");
    let mut answer = String::new();
    upload.read_to_string(&mut answer).expect("an answer");
    assert!(
        answer.starts_with("HTTP/1.1 500")
            && answer.contains("has been replaced by someone else in the meantime"),
        "{answer}"
    );
    assert_eq!(ok(slow.ctl(&["cat", "plan"])), "of the fast one");
    assert!(slow.pinned_cids().contains(&of_fast) && slow.pinned_cids().len() == 2);
}

#[test]
fn versions_are_given_up_when_there_are_too_many_or_they_are_too_old() {
    let cluster = Cluster::with(2, |_, config| {
        config["cluster"]["state_sync_interval"] = json!("1s");
        config["cluster"]["versions_kept"] = json!(1);
    });
    let peer = &cluster.peers[0];
    let folder = tempfile::tempdir().expect("a folder");
    let made: Vec<String> =
        ["a", "b", "c", "d"].iter().map(|content| replace(peer, folder.path(), "log", content)).collect();
    let mut left = made[2..].to_vec();
    left.sort();
    wait_for("the surplus to go", PATIENCE, || match peer.pinned_cids() {
        pins if pins == left => Ok(()),
        pins => Err(format!("{pins:?}")),
    });
    assert_eq!(ok(peer.ctl(&["cat", "log"])), "d");
}
