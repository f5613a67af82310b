//! The names that `pinfold` accepts in place of CIDs and peer IDs.

use crate::support;

use std::process::Output;
use std::time::{Duration, Instant};
use support::cluster::{cid_of, ok, pinfold, Cluster, Peer, PATIENCE, SECRET};
use support::wait_for;

/// Runs a command against a peer, with `folder` as the working directory.
fn at(peer: &Peer, folder: &std::path::Path, args: &[&str]) -> Output {
    let mut command = pinfold();
    command.current_dir(folder).args(["-c", peer.path()]).args(args);
    command.output().expect("the executable starts")
}

fn refused(output: &Output) -> String {
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn content_goes_by_the_name_of_its_file() {
    let cluster = Cluster::of(2);
    let (peer, other) = (&cluster.peers[0], &cluster.peers[1]);
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::create_dir_all(folder.path().join("holiday/2024")).expect("folders");
    std::fs::write(folder.path().join("holiday/2024/beach.jpg"), "sand\n").expect("a file");
    std::fs::write(folder.path().join("a \"film\"\n.mp4"), vec![1; 5_000]).expect("a file");
    let add = |args: &[&str]| ok(at(peer, folder.path(), &[&["add", "-Q"], args].concat())).trim().to_owned();
    let (holiday, film) = (add(&["holiday/"]), add(&["a \"film\"\n.mp4"]));

    // Adding the same content again keeps its existing names.
    assert_eq!(add(&["holiday", "--name", "Crete"]), holiday);
    add(&["holiday"]);
    // `ls` shows what the other board has applied and pinned so far.
    other.json("GET", "/allocations?consistency=strong");
    other.wait_status(&film, "pinned", 2);
    let listed = ok(other.ctl(&["ls"]));
    assert!(
        listed.contains("Crete ") && listed.contains("a \"film\"\\n.mp4 ") && listed.contains("  2/2"),
        "{listed}"
    );
    assert_eq!(ok(other.ctl(&["ls", "--search", "CRE"])).lines().count(), 1);
    let json: serde_json::Value =
        serde_json::from_str(&ok(other.ctl(&["--enc", "json", "ls", "-s", "film"]))).expect("JSON");
    assert_eq!((&json["cid"], &json["size"]), (&film.as_str().into(), &5_000.into()));

    let elsewhere = folder.path().join("elsewhere");
    std::fs::create_dir(&elsewhere).expect("a folder");
    ok(at(other, &elsewhere, &["get", "Crete/2024/beach.jpg"]));
    assert_eq!(std::fs::read_to_string(elsewhere.join("beach.jpg")).expect("by its name"), "sand\n");
    ok(at(other, &elsewhere, &["get", "Crete"]));
    assert!(elsewhere.join("Crete/2024/beach.jpg").is_file());
    assert_eq!(ok(other.ctl(&["cat", &format!("{}/2024/beach.jpg", &holiday[..12])])), "sand\n");

    // An ambiguous name is refused, and both matches are listed.
    ok(peer.ctl(&["pin", "add", "--no-status", "--name", "Crete", &cid_of(1)]));
    let both = refused(&peer.ctl(&["pin", "rm", "Crete"]));
    assert!(both.contains(&holiday) && both.contains(&cid_of(1)), "{both}");
    assert!(refused(&peer.ctl(&["status", "Malta"])).contains(&format!("`pinfold -c {} ls`", peer.path())));
    ok(peer.ctl(&["pin", "rm", &cid_of(1)]));
    ok(peer.ctl(&["pin", "rm", "Crete"]));
    assert_eq!(ok(peer.ctl(&["cat", "holiday/2024/beach.jpg"])), "sand\n", "its other name stays");
    ok(peer.ctl(&["pin", "rm", "holiday"]));
    assert_eq!(peer.pinned_cids(), [film]);
}

#[test]
fn boards_go_by_their_names_also_when_they_are_off() {
    let mut cluster = Cluster::of(3);
    let overview = ok(cluster.peers[0].ctl(&["overview"]));
    assert!(overview.contains("p1 ") && !overview.contains("attention"), "{overview}");
    ok(cluster.peers[0].ctl(&["drain", "p1"]));
    ok(cluster.peers[0].ctl(&["drain", "--undo", "p1"]));
    assert!(refused(&cluster.peers[0].ctl(&["drain", "p7"])).contains("the boards are p"));
    cluster.peers[1].kill();
    let peer = &cluster.peers[0];
    wait_for("a silent board in the overview", PATIENCE, || {
        let overview = ok(peer.ctl(&["overview"]));
        let fix = format!("pinfold -c {} peers rm p1", peer.path());
        overview.contains(&fix).then_some(()).ok_or(overview)
    });
    let host = peer.url();
    let asked = ok(pinfold().args(["--host", &host, "overview"]).output().expect("pinfold starts"));
    assert!(asked.contains(&format!("pinfold --host {host} peers rm p1")), "{asked}");
    ok(peer.ctl(&["peers", "rm", "p1"]));
    peer.wait_members(2);
}

#[test]
fn a_list_does_not_wait_for_content_that_nobody_has() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = Peer::init(tmp.path().join("p"), "p", SECRET);
    peer.start(&["daemon"]);
    let file = tmp.path().join("here.txt");
    std::fs::write(&file, "hello world\n").expect("file");
    ok(peer.ctl(&["add", file.to_str().expect("UTF-8")]));
    for n in 0..60 {
        peer.json("POST", &format!("/pins/{}", cid_of(n)));
    }
    let began = Instant::now();
    let list = ok(peer.ctl(&["ls", "--limit", "0"]));
    testkit::assert_in_time!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    let line = |word: &str| list.lines().filter(|line| line.contains(word)).count();
    assert_eq!((line(" ? "), line("12 B")), (60, 1), "{list}");
}
