//! `state import` with pinsets from every ipfs-cluster version, and with files that are not pinsets.

use crate::support;
use crate::support::checks::output_text;

use serde_json::{json, Value};
use std::io::Write;
use std::process::{Output, Stdio};
use support::cluster::{cid_of, ok, pinfold, Cluster, Peer, PATIENCE, SECRET};
use support::wait_for;

const EXPORT: &str = include_str!("../../golden/state-export.ndjson");
/// The output of `pin ls` on a running ipfs-cluster.
const LISTED: &str = include_str!("../../golden/pin-ls.json");
const OLD_PEER: &str = "12D3KooWNUfLafUxLcHFg89f7Zx473UHz1f2tw4AR227DP6ZP2L3";

fn one(tmp: &tempfile::TempDir) -> Peer {
    Peer::init(tmp.path().join("p"), "p", SECRET)
}

/// Imports this text from standard input.
fn import(peer: &Peer, text: &[u8], flags: &[&str]) -> Output {
    let mut command = pinfold();
    command.args(["-c", peer.path(), "state", "import", "-f"]).args(flags);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("starts");
    let mut input = child.stdin.take().expect("stdin");
    let text = text.to_vec();
    // The command may exit before it has read everything.
    let writer = std::thread::spawn(move || drop(input.write_all(&text)));
    let output = child.wait_with_output().expect("ends");
    writer.join().expect("writer");
    output
}

/// The pins in the peer's state.
fn export(peer: &Peer) -> Vec<Value> {
    let text = ok(peer.ctl(&["state", "export"]));
    text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

fn pin_of<'a>(pins: &'a [Value], cid: &str) -> &'a Value {
    pins.iter().find(|p| p["cid"] == cid).unwrap_or_else(|| panic!("{cid} is not in {pins:?}"))
}

#[test]
fn the_forms_of_all_ages_are_read() {
    let tmp = tempfile::tempdir().expect("folder");
    let peer = one(&tmp);
    let (a, b) = (cid_of(1), cid_of(2));
    // ipfs-cluster 0.3: one pretty-printed array, with few fields.
    let list = serde_json::to_string_pretty(&json!([
        {"cid": a, "name": "one", "allocations": [OLD_PEER], "replication_factor_min": 1, "replication_factor_max": 2},
        {"cid": b, "name": "", "allocations": null, "replication_factor_min": -1, "replication_factor_max": -1, "recursive": false},
    ]));
    // Before the field names were settled: a versioned map with Go's own field names.
    let map = json!({"Version": 2, "PinMap": {
        a.clone(): {"Cid": a, "Allocations": [OLD_PEER], "ReplicationFactor": 1, "Name": "one"},
        b.clone(): {"Everywhere": true, "max_depth": 0},
    }});
    // 0.10 to 0.14 write CIDs as links and types as bit flags. 1.x writes the current format.
    let links = format!(
        "{{\"cid\":{{\"/\":\"{a}\"}},\"type\":2,\"max_depth\":-1,\"name\":\"one\",\"allocations\":[\"{OLD_PEER}\"],\
         \"replication_factor_min\":1,\"replication_factor_max\":2,\"reference\":null}}\r\n\
         {{\"cid\":{{\"/\":\"{b}\"}},\"type\":2,\"max_depth\":0,\"replication_factor_min\":-1,\"replication_factor_max\":-1}}\r\n"
    );
    let with_mark = format!("\u{feff}{links}");
    for (what, text) in [
        ("list", list.expect("JSON")),
        ("map", map.to_string()),
        ("links", links),
        ("with a byte order mark", with_mark),
    ] {
        let output = import(&peer, text.as_bytes(), &[]);
        assert!(output.status.success(), "{what}: {}", output_text(&output));
        assert!(
            output_text(&output).contains("state successfully imported: 2 pins"),
            "{what}: {}",
            output_text(&output)
        );
        assert!(
            output_text(&output).contains("the pins name 1 unknown holder."),
            "{what}: {}",
            output_text(&output)
        );
        let pins = export(&peer);
        assert_eq!(pins.len(), 2, "{what}");
        let (first, second) = (pin_of(&pins, &a), pin_of(&pins, &b));
        assert_eq!((&first["name"], &first["allocations"]), (&json!("one"), &json!([OLD_PEER])), "{what}");
        assert_eq!(
            (&first["replication_factor_min"], &first["mode"]),
            (&json!(1), &json!("recursive")),
            "{what}"
        );
        assert_eq!(
            (&second["replication_factor_max"], &second["mode"]),
            (&json!(-1), &json!("direct")),
            "{what}"
        );
    }
    let output = import(&peer, EXPORT.as_bytes(), &[]);
    assert!(output.status.success() && export(&peer).len() == 3, "{}", output_text(&output));
    // The import warns about fields that ipfs-cluster's Raft mode copied from one pin to the next.
    for word in ["3 pins share their pin_update with pins made at other times", "3 pins share their metadata"]
    {
        assert!(output_text(&output).contains(word), "\"{word}\" is missing: {}", output_text(&output));
    }
    assert!(
        output_text(&output).contains("is kept in") && output_text(&output).contains("raft.old.0"),
        "{}",
        output_text(&output)
    );
}

/// The order of the holders is not significant.
fn sort_holders(pin: &mut Value) {
    pin["allocations"].as_array_mut().expect("a list").sort_by_key(ToString::to_string);
}

#[test]
fn what_a_running_ipfs_cluster_lists_is_imported_whole() {
    let listed = serde_json::Deserializer::from_str(LISTED).into_iter::<Value>();
    let mut listed: Vec<Value> = listed.collect::<Result<_, _>>().expect("JSON");
    assert_eq!(listed.len(), 4);
    listed.iter_mut().for_each(sort_holders);
    let tmp = tempfile::tempdir().expect("folder");
    let peer = one(&tmp);
    let output = import(&peer, LISTED.as_bytes(), &[]);
    assert!(output.status.success(), "{}", output_text(&output));
    let pins = export(&peer);
    assert_eq!(pins.len(), listed.len());
    for pin in &listed {
        let mut imported = pin_of(&pins, pin["cid"].as_str().expect("a CID")).clone();
        sort_holders(&mut imported);
        assert_eq!(&imported, pin);
    }
    // `pin import` into another cluster chooses new holders, and keeps all other fields.
    let cluster = Cluster::of(1);
    let file = tmp.path().join("pins.json");
    std::fs::write(&file, LISTED).expect("a file");
    let done = ok(cluster.peers[0].ctl(&["pin", "import", file.to_str().expect("UTF-8")]));
    assert!(done.contains("4 added, 0 changed"), "{done}");
    for pin in &listed {
        let path = format!("/allocations/{}", pin["cid"].as_str().expect("a CID"));
        let mut now = cluster.peers[0].json("GET", &path);
        now["allocations"] = pin["allocations"].clone();
        assert_eq!(&now, pin);
    }
}

#[test]
fn each_bad_line_is_told_by_number_and_nothing_is_imported() {
    let tmp = tempfile::tempdir().expect("folder");
    let peer = one(&tmp);
    ok(import(&peer, format!("{{\"cid\":\"{}\"}}", cid_of(9)).as_bytes(), &[]));
    let before = export(&peer);
    let good = |n: u64| format!("{{\"cid\":\"{}\",\"colour\":\"red\"}}\n", cid_of(n));
    let text = [
        good(1),
        "hello\n".into(),
        "{\"name\":\"no cid\"}\n".into(),
        good(2),
        "{\"cid\":\"nonsense\"}\n".into(),
        format!("{{\"cid\":\"{}\",\"replication_factor_min\":-7}}\n", cid_of(3)),
        format!("{{\"cid\":\"{}\",\n", cid_of(4)),
        good(5),
    ]
    .concat();
    let refused = import(&peer, text.as_bytes(), &[]);
    assert_eq!(refused.status.code(), Some(2), "{}", output_text(&refused));
    for word in [
        "(line 2) is not a pin: \"hello\" is not a CID",
        "(line 3) is not a pin: missing field `cid`",
        "(line 5) is not a pin: cid \"nonsense\" is not a CID",
        "(line 6) is not a pin: a replication factor",
        "(line 7) is not a pin: it has no end: line 8 starts another",
        "5 of 8 objects are not pins, so nothing was imported",
        "--skip-bad",
    ] {
        assert!(output_text(&refused).contains(word), "\"{word}\" is missing: {}", output_text(&refused));
    }
    assert_eq!(export(&peer), before);
    assert!(!peer.folder.join("raft.importing").exists());
    let skipped = import(&peer, text.as_bytes(), &["--skip-bad"]);
    assert!(skipped.status.success(), "{}", output_text(&skipped));
    assert_eq!(export(&peer).len(), 3);
    assert_eq!(
        output_text(&skipped).matches("the unknown field \"colour\" of 3 pins").count(),
        1,
        "{}",
        output_text(&skipped)
    );
}

#[test]
fn files_that_are_no_pinset_are_refused_quickly_with_the_reason() {
    let tmp = tempfile::tempdir().expect("folder");
    let peer = one(&tmp);
    ok(import(&peer, format!("{{\"cid\":\"{}\"}}", cid_of(9)).as_bytes(), &[]));
    let before = export(&peer);
    let mut noise: Vec<u8> = (0..1 << 20).map(|n: u32| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    noise[0] = 7;
    let endless = vec![b'x'; 70 << 20];
    let long = [b"{\"cid\":\"".to_vec(), vec![b'Q'; 3 << 20], b"\"}\n".to_vec()].concat();
    let utf16: Vec<u8> = "\u{feff}{\"cid\":1}".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let many = "x\n".repeat(5_000);
    for (what, text, word) in [
        ("noise", &noise[..], "is not a pin"),
        ("one endless line", &endless, "the line has no end"),
        ("a huge object", &long, "it is longer than"),
        ("UTF-16", &utf16, "is not a pin: expected a CID, as text or as a link"),
        ("gzip", b"\x1f\x8b\x08\x00\x00", "gunzip"),
        ("a web page", b"<!DOCTYPE html>\n<html></html>\n", "\"<!DOCTYPE html>\" is not a CID"),
        (
            "a list that was cut off",
            b"[{\"cid\":\"QmegC4srqQjb99iuoL7fzcUeXG6TYPeXUsW2WXEbpmVa7o\"},\n",
            "the file was cut off",
        ),
        ("many bad lines", many.as_bytes(), "and 4900 more like that"),
    ] {
        let refused = import(&peer, text, &[]);
        assert_eq!(refused.status.code(), Some(2), "{what}: {}", output_text(&refused));
        assert!(
            output_text(&refused).contains(word),
            "{what}: \"{word}\" is missing: {:.2000}",
            output_text(&refused)
        );
        assert!(output_text(&refused).len() < 100_000, "{what}: too many words");
    }
    assert_eq!(export(&peer), before);
    // Empty input is refused, because a failed export leaves just that. An empty pinset must be written as
    // `[]`.
    let empty = import(&peer, b"\n", &[]);
    assert!(
        empty.status.code() == Some(2) && output_text(&empty).contains("the input is empty"),
        "{}",
        output_text(&empty)
    );
    let file = tmp.path().join("pins");
    std::fs::write(&file, "[]").expect("a file");
    let asked = pinfold().args(["-c", peer.path(), "state", "import"]).arg(&file).output().expect("pinfold");
    assert!(
        asked.status.code() == Some(2) && output_text(&asked).contains("no terminal to ask on"),
        "{}",
        output_text(&asked)
    );
    assert_eq!(export(&peer), before);
    let none = import(&peer, b"[]", &[]);
    assert!(
        none.status.success() && output_text(&none).contains("there was no pin in the input"),
        "{}",
        output_text(&none)
    );
    assert!(export(&peer).is_empty());
}

/// A failed export may contain an error message instead of pins. An IPNS name is not a pin either.
#[test]
fn a_file_without_a_pin_replaces_nothing() {
    let tmp = tempfile::tempdir().expect("folder");
    let peer = one(&tmp);
    ok(import(&peer, format!("{{\"cid\":\"{}\"}}", cid_of(9)).as_bytes(), &[]));
    let before = export(&peer);
    let key = "k51qzi5uqu5djfj3dovgtn87qbqdambu8upiiac4mhwnlfuarea6fj09z64mm2";
    for (text, word) in [
        ("ssh: No route to host\n", "\"ssh: No route to host\" is not a CID"),
        ("[{\"name\":\"x\"}]", "missing field `cid`"),
        ("# nothing\n", "the input is empty"),
        (key, "has to be looked up"),
        (&format!("{{\"cid\":\"{key}\"}}"), "is an IPNS name, not content"),
    ] {
        let refused = import(&peer, text.as_bytes(), &["--skip-bad"]);
        assert_eq!(refused.status.code(), Some(2), "{text}: {}", output_text(&refused));
        assert!(output_text(&refused).contains(word), "{text}: {}", output_text(&refused));
        assert_eq!(export(&peer), before, "{text}");
    }
}

/// ipfs-cluster in Raft mode copies the expiry of one pin to those made after it.
#[test]
fn pins_with_the_expiry_of_another_one_are_named_and_may_stay_for_good() {
    let tmp = tempfile::tempdir().expect("folder");
    let peer = one(&tmp);
    let line = |n: u64, made: u64, end: &str| {
        format!(
            "{{\"cid\":\"{}\",\"name\":\"n{n}\",\"expire_at\":\"{end}\",\"timestamp\":\"2026-01-01T00:00:{made:02}Z\"}}\n",
            cid_of(n)
        )
    };
    let (copied, own) = ("2100-01-01T00:00:00Z", "2100-01-01T00:00:01Z");
    let text =
        line(1, 1, copied) + &line(2, 2, copied) + &line(3, 3, own) + &line(4, 4, copied) + &line(5, 5, "");
    let expiries = || -> Vec<Value> {
        let pins = export(&peer);
        (1..=5).map(|n| pin_of(&pins, &cid_of(n))["expire_at"].clone()).collect()
    };
    let never = "0001-01-01T00:00:00Z";
    let kept = import(&peer, text.as_bytes(), &[]);
    assert!(kept.status.success(), "{}", output_text(&kept));
    for n in 1..=5 {
        let named = format!("{} n{n} expires on 2100-01-01 00:00:00 UTC", cid_of(n));
        assert_eq!(
            output_text(&kept).contains(&named),
            [1, 2, 4].contains(&n),
            "{n}: {}",
            output_text(&kept)
        );
    }
    assert!(
        output_text(&kept).contains("import again with --drop-copied-expiries"),
        "{}",
        output_text(&kept)
    );
    assert_eq!(expiries(), [copied, copied, own, copied, never]);
    let dropped = import(&peer, text.as_bytes(), &["--drop-copied-expiries"]);
    assert!(
        output_text(&dropped).contains("state successfully imported: 5 pins"),
        "{}",
        output_text(&dropped)
    );
    assert_eq!(expiries(), [never, never, own, never, never]);
    assert_eq!(pin_of(&export(&peer), &cid_of(4))["name"], "n4");
}

#[test]
fn holders_of_another_cluster_do_not_leave_the_pins_unheld() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = one(&tmp);
    let cid = cid_of(1);
    let line = format!(
        "{{\"cid\":\"{cid}\",\"allocations\":[\"{OLD_PEER}\",\"{}\"],\"replication_factor_min\":1,\"replication_factor_max\":2}}",
        peer.id()
    );
    let kept = import(&peer, line.as_bytes(), &[]);
    assert!(output_text(&kept).contains("the pins name 1 unknown holder."), "{}", output_text(&kept));
    assert_eq!(export(&peer)[0]["allocations"], json!([OLD_PEER, peer.id()]));
    let dropped = import(&peer, line.as_bytes(), &["--reallocate"]);
    assert!(output_text(&dropped).contains("1 pin lost holders"), "{}", output_text(&dropped));
    assert!(!output_text(&dropped).contains("unknown holder"), "{}", output_text(&dropped));
    assert_eq!(export(&peer)[0]["allocations"], json!([peer.id()]));
    // Peers in the peerstore are expected to return, so they keep their allocations.
    let address = format!("/ip4/10.0.0.1/tcp/9096/p2p/{OLD_PEER}\n");
    std::fs::write(peer.folder.join("peerstore"), address).expect("peerstore");
    let known = import(&peer, line.as_bytes(), &["--reallocate"]);
    assert!(!output_text(&known).contains("lost holders"), "{}", output_text(&known));
    assert_eq!(export(&peer)[0]["allocations"], json!([OLD_PEER, peer.id()]));
    // The imported state starts: the peer elects itself and has the pin.
    std::fs::write(peer.folder.join("peerstore"), "").expect("peerstore");
    ok(import(&peer, line.as_bytes(), &["--reallocate"]));
    peer.start(&["daemon"]);
    assert_eq!(peer.pinned_cids(), [cid]);
    assert_eq!(peer.consensus()["cluster_version"], pinfold_state::version::SPOKEN);
}

/// The full procedure: stop the cluster, import on one peer, and let the others join it afresh.
#[test]
fn a_backup_of_one_cluster_becomes_another() {
    let mut cluster = Cluster::of(2);
    for n in 0..20 {
        let on = cluster.peers[n as usize % 2].id();
        let options = format!("name=n{n}&replication-min=1&replication-max=1&user-allocations={on}");
        cluster.peers[0].json("POST", &format!("/pins/{}?{options}", cid_of(n)));
    }
    let holders = |peer: &Peer| -> Vec<(String, Value)> {
        let pins = peer.lines("/allocations");
        pins.iter().map(|p| (p["cid"].as_str().expect("cid").to_owned(), p["allocations"].clone())).collect()
    };
    let before = holders(&cluster.peers[0]);
    for peer in &mut cluster.peers {
        peer.stop();
    }
    let file = cluster.path("pins.ndjson");
    let file = file.to_str().expect("UTF-8");
    ok(cluster.peers[0].ctl(&["state", "export", "-f", file]));
    ok(cluster.peers[1].ctl(&["state", "cleanup", "-f"]));
    let imported = cluster.peers[0].ctl(&["state", "import", "-f", file]);
    assert!(imported.status.success(), "{}", output_text(&imported));
    assert!(
        !output_text(&imported).contains("unknown holder"),
        "the other peer is in the peerstore: {}",
        output_text(&imported)
    );
    cluster.peers[0].spawn_with(&["daemon"], |command| {
        // Do not replace any copies until all peers are back.
        command.env("CLUSTER_DISABLEREPINNING", "true");
    });
    cluster.peers[0].wait_ready();
    let first = cluster.peers[0].address();
    cluster.peers[1].start(&["daemon", "--bootstrap", &first]);
    for peer in &cluster.peers {
        wait_for("all pins, where they were", PATIENCE, || {
            let now = holders(peer);
            (now == before).then_some(()).ok_or_else(|| format!("{now:?}"))
        });
    }
}
