//! Backups, checks and restores on a disk whose calls fail. Once the disk works again, every kept backup is
//! whole, and no report was better than the truth.

use super::calls::{self, Fault, FaultMode};
use super::trace::Recording;
use crate::support::cluster::{Cluster, Peer};
use crate::support::damage::archives_of;
use crate::support::executable::executable;
use serde_json::{json, Value};
use std::path::Path;
use std::process::Output;

fn content(name: &str) -> String {
    format!("{name} ").repeat(900)
}

fn erase(peer: &Peer, names: &[&str]) {
    for name in peer.names("").iter().filter(|name| names.contains(&name.as_str())) {
        peer.does(&["rm", name]);
    }
    peer.does(&["removed", "--empty"]);
}

/// Two backups. Only the first has `a`, and only the folder still has `b`. The cluster also has `d`.
fn with_two_backups() -> (Cluster, String) {
    let cluster = Cluster::of(1);
    let (peer, folder) = (&cluster.peers[0], cluster.local("backup", &[]));
    peer.put("a", content("a"));
    for (added, erased) in [("b", "a"), ("c", "b")] {
        peer.put(added, content(added));
        peer.does(&["backup", "--content", &folder]);
        erase(peer, &[erased]);
    }
    peer.put("d", content("d"));
    (cluster, folder)
}

fn run(peer: &Peer, fault: &Fault<'_>, args: &[&str]) -> Output {
    let output =
        fault.command(&executable()).args(["-c", peer.path()]).args(args).output().expect("it starts");
    assert!(output.status.code().is_some_and(|code| code < 70), "{output:?}");
    output
}

fn states(report: &Value) -> Value {
    report["backups"].as_array().expect("backups").iter().map(|backup| backup["state"].clone()).collect()
}

/// A run that scrubs, copies, drops the first backup and rewrites its archive.
pub fn back_up(stride: usize) {
    let (cluster, template) = with_two_backups();
    let peer = &cluster.peers[0];
    calls::sweep(Path::new(&template), stride, |fault| {
        let folder = fault.recording.root.to_str().expect("UTF-8");
        let output = run(peer, fault, &["backup", "--content", "--scrub=100", "--keep=2", folder]);
        let has = |number: u64| Path::new(&format!("{folder}/pinset-{number:06}.ndjson")).exists();
        assert!(has(2) && (has(3) || has(1) && !output.status.success()), "{output:?}");
        let (code, report) = peer.report(&["backup", "--verify", folder]);
        assert_eq!(code, 0, "{report} after {output:?}");
        let (code, report) = peer.report(&["backup", "--content", folder]);
        assert!(code == 0 && !states(&report).to_string().contains("damaged"), "{report} after {output:?}");
    });
}

/// A check of a folder that lacks an archive never calls it whole.
pub fn verify(stride: usize) {
    let (cluster, template) = with_two_backups();
    let peer = &cluster.peers[0];
    peer.does(&["backup", "--content", &template]);
    std::fs::remove_file(&archives_of(&template)[0]).expect("removed");
    calls::sweep(Path::new(&template), stride, |fault| {
        let output = run(peer, fault, &["backup", "--verify", fault.recording.root.to_str().expect("UTF-8")]);
        assert!(!output.status.success(), "{output:?}");
    });
}

pub fn restore(stride: usize) {
    let (_source, template) = with_two_backups();
    calls::sweep(Path::new(&template), stride, |fault| {
        let target = Cluster::of(1);
        let (peer, args) = (&target.peers[0], ["restore", fault.recording.root.to_str().expect("UTF-8")]);
        if !run(peer, fault, &args).status.success() {
            peer.does(&args);
        }
        assert_eq!(peer.names(""), ["b", "c"]);
        assert!(["b", "c"].iter().all(|name| peer.read(name) == content(name)));
    });
}

pub fn unreadable_archives() {
    let (cluster, folder) = with_two_backups();
    let peer = &cluster.peers[0];
    let run_without = |archive: &Path| -> Value {
        let mut recording = Recording::silent(&cluster.path("recording"));
        recording.root = archive.to_owned();
        let fault = Fault { recording: &recording, mode: FaultMode::ReadsOfOneFile, call: 1 };
        let output = run(peer, &fault, &["--enc", "json", "backup", "--content", "--scrub=100", &folder]);
        states(&serde_json::from_slice(&output.stdout).expect("JSON"))
    };
    let [irreplaceable, replaceable] = &archives_of(&folder)[..] else { panic!("two archives") };
    for _ in 0..2 {
        assert_eq!(run_without(irreplaceable), json!(["damaged", "damaged", "complete"]));
    }
    // The cluster still has the content of this one, so it goes once a second run cannot read it.
    for stays in [true, false] {
        assert_eq!(run_without(replaceable), json!(["complete", "complete", "complete"]));
        assert_eq!(replaceable.exists(), stays);
    }
    peer.does(&["backup", "--verify", &folder]);
}
