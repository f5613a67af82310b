//! `pinfold selftest`.

use crate::support;
use std::io::Read as _;

use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use support::cluster::{ok, pinfold, Cluster, PATIENCE};
use support::wait_for;

fn selftest(folder: &Path, args: &[&str]) -> Command {
    let mut command = pinfold();
    command.arg("selftest").args(args).arg(folder);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn is_empty(folder: &Path) -> bool {
    folder.read_dir().expect("a folder").next().is_none()
}

/// The process ids and folders of the peers that run below `folder`.
fn peers_in(folder: &Path) -> Vec<(u32, PathBuf)> {
    let peer = |process: std::fs::DirEntry| {
        let command = std::fs::read_to_string(process.path().join("cmdline")).ok()?;
        let words = Vec::from_iter(command.split('\0'));
        let own = words.iter().map(PathBuf::from).find(|word| word.starts_with(folder))?;
        words.contains(&"daemon").then_some((process.file_name().to_str()?.parse().ok()?, own))
    };
    Path::new("/proc").read_dir().expect("/proc").flatten().filter_map(peer).collect()
}

/// Starts a full run, which lasts long enough to be interrupted, and waits until all its peers are ready.
fn started(folder: &Path) -> (Child, Vec<(u32, PathBuf)>) {
    let mut child = selftest(folder, &[]).spawn().expect("it starts");
    let mut said = String::new();
    let peers = wait_for("three peers", PATIENCE, || {
        if child.try_wait().expect("its output").is_some() {
            child
                .stdout
                .as_mut()
                .expect("its output")
                .chain(child.stderr.as_mut().expect("its output"))
                .read_to_string(&mut said)
                .expect("its output");
            return Err(format!("it has ended: {said}"));
        }
        let peers = peers_in(folder);
        let ready = peers.iter().filter(|(_, folder)| folder.join("api.sock").exists()).count();
        (ready == 3).then_some(peers).ok_or(format!("{ready} are ready"))
    });
    (child, peers)
}

/// The local addresses of a process's TCP and UDP sockets, in the format of `/proc/net`.
fn local_addresses(pid: u32) -> Vec<String> {
    let files = Path::new(&format!("/proc/{pid}/fd")).read_dir().expect("its files").flatten();
    let open = Vec::from_iter(files.filter_map(|file| file.path().read_link().ok()));
    let table = |name| std::fs::read_to_string(format!("/proc/{pid}/net/{name}")).unwrap_or_default();
    let tables = ["tcp", "tcp6", "udp", "udp6"].map(table).concat();
    let rows = tables.lines().map(|row| Vec::from_iter(row.split_whitespace()));
    let own = rows.filter(|row| open.contains(&format!("socket:[{}]", row[9]).into()));
    own.map(|row| row[1].to_owned()).collect()
}

#[test]
fn it_passes_beside_a_running_peer_and_leaves_nothing() {
    let (cluster, folder) = (Cluster::of(1), tempfile::tempdir().expect("a folder"));
    let real = &cluster.peers[0];
    let mut command = selftest(folder.path(), &["--quick", "--enc", "json"]);
    // If the self-test's peers inherited these variables, they would join the real cluster.
    command.env("IPFS_CLUSTER_PATH", real.path()).env("CLUSTER_BOOTSTRAP", real.address());
    command.env("CLUSTER_SECRET", real.config()["cluster"]["secret"].as_str().expect("a secret"));
    let text = ok(command.output().expect("it runs"));
    let report: Value = serde_json::from_str(&text).expect("JSON");

    let steps = report["steps"].as_array().expect("steps");
    let passed = Vec::from_iter(steps.iter().filter(|step| step["passed"] == true).map(|step| &step["name"]));
    assert_eq!(passed, ["start", "upload", "pins", "kill", "repair", "read", "stop"]);
    assert!(report["passed"] == true && report["machine"]["file_system"].is_string(), "{report}");
    for figure in [
        "/machine/page_bytes",
        "/machine/flush_seconds",
        "/machine/hashing_bytes_per_second",
        "/measurements/upload_bytes_per_second",
        "/measurements/failover_seconds",
        "/measurements/peak_memory/anonymous_bytes",
    ] {
        assert!(report.pointer(figure).and_then(Value::as_f64) > Some(0.0), "{figure} in {report}");
    }
    assert!(!text.contains(folder.path().to_str().expect("UTF-8")));
    assert!(is_empty(folder.path()) && peers_in(folder.path()).is_empty());
    assert!(real.pinned_cids().is_empty());
    assert_eq!(real.consensus()["members"].as_array().map(Vec::len), Some(1));
}

#[test]
fn it_stays_on_loopback_and_cleans_up_after_an_interruption() {
    let folder = tempfile::tempdir().expect("a folder");
    let (child, peers) = started(folder.path());
    let addresses = Vec::from_iter(peers.iter().flat_map(|(pid, _)| local_addresses(*pid)));
    support::signal(child.id(), "INT");
    let output = child.wait_with_output().expect("it ends");

    let is_loopback = |address: &String| {
        address.starts_with("0100007F:") || address.starts_with("00000000000000000000000001000000:")
    };
    assert!(addresses.len() >= 3 && addresses.iter().all(is_loopback), "{addresses:?}");
    assert_eq!(output.status.code(), Some(125), "{output:?}");
    assert!(is_empty(folder.path()) && peers_in(folder.path()).is_empty());
}

#[test]
fn it_fails_and_shows_the_logs_if_a_peer_dies() {
    let folder = tempfile::tempdir().expect("a folder");
    let (child, peers) = started(folder.path());
    support::signal(peers[0].0, "KILL");
    let output = child.wait_with_output().expect("it ends");

    let report = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    for part in ["\npage size ", "\nFAIL ", " peer 3: ", "The self-test failed"] {
        assert!(report.contains(part), "no {part:?} in {report}");
    }
    assert!(!report.contains(folder.path().to_str().expect("UTF-8")), "{report}");
    assert!(is_empty(folder.path()) && peers_in(folder.path()).is_empty());
}

#[test]
fn its_peers_end_when_it_is_killed() {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut child, _) = started(folder.path());
    child.kill().expect("killed");
    child.wait().expect("it ends");
    wait_for("the peers to end", PATIENCE, || match peers_in(folder.path()) {
        left if left.is_empty() => Ok(()),
        left => Err(format!("{left:?}")),
    });
}

#[test]
fn a_folder_that_does_not_exist_is_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let output = selftest(&folder.path().join("missing"), &[]).output().expect("it runs");
    assert_eq!(output.status.code(), Some(4), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("name another folder"), "{output:?}");
    assert!(is_empty(folder.path()));
}
