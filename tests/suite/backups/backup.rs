//! `pinfold backup` saves a running peer's pin list in files that both `pin import` and `state import`
//! accept. It never endangers good older backups or the disk space that the peer needs.

use crate::support;

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use support::cluster::{cid_of, ok, Peer, SECRET};
use support::disk::SmallDisk;
use support::logins::Login;

fn running(at: PathBuf) -> Peer {
    let mut peer = Peer::init(at, "p", SECRET);
    peer.start(&["daemon"]);
    peer
}

fn files(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.map(|e| e.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

/// The sorted file names in a folder that holds these backups.
fn numbered<const N: usize>(numbers: [u32; N]) -> Vec<String> {
    let files_of = |n| {
        [
            format!("manifest-{n:06}.json"),
            format!("manifest-{n:06}.secrets.json"),
            format!("pinset-{n:06}.ndjson"),
        ]
    };
    let mut names: Vec<String> = numbers.into_iter().flat_map(files_of).collect();
    names.sort();
    names
}

#[test]
fn a_backup_of_a_running_peer_is_taken_back_in_both_ways() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = running(tmp.path().join("p"));
    for n in 1..=3 {
        peer.json(
            "POST",
            &format!(
                "/pins/{}?name=n{n}&mode=recursive&meta-a=b&replication-min=1&replication-max=2",
                cid_of(n)
            ),
        );
    }
    let told = ok(peer.ctl(&["backup"]));
    let daily = peer.folder.join("backups/daily");
    let file = daily.join("pinset-000001.ndjson");
    assert!(told.starts_with("saved 3 pins to ") && told.contains(file.to_str().expect("UTF-8")), "{told}");
    let backup = std::fs::read_to_string(&file).expect("the backup");
    let before = peer.lines("/allocations");
    peer.stop();
    // The backup is identical to an export of the stopped peer.
    assert_eq!(backup, ok(peer.ctl(&["state", "export"])));

    // Import it into a running peer.
    let mut other = running(tmp.path().join("other"));
    ok(other.ctl(&["pin", "import", file.to_str().expect("UTF-8")]));
    let names = |peer: &Peer| -> Vec<String> {
        let mut names: Vec<String> = peer
            .lines("/allocations")
            .iter()
            .map(|p| format!("{} {} {}", p["cid"], p["name"], p["metadata"]))
            .collect();
        names.sort();
        names
    };
    let mut wanted: Vec<String> =
        before.iter().map(|p| format!("{} {} {}", p["cid"], p["name"], p["metadata"])).collect();
    wanted.sort();
    assert_eq!(names(&other), wanted);
    other.stop();
    // Import it into a stopped peer.
    let mut third = running(tmp.path().join("third"));
    third.stop();
    ok(third.ctl(&["state", "import", "-f", file.to_str().expect("UTF-8")]));
    third.start(&["daemon"]);
    assert_eq!(names(&third), wanted);
}

#[test]
fn old_backups_go_and_good_ones_are_not_pushed_out() {
    let tmp = tempfile::tempdir().expect("folder");
    let peer = running(tmp.path().join("p"));
    let rotation = tmp.path().join("shelf");
    let backup = |keep: &str| ok(peer.ctl(&["backup", "--keep", keep, rotation.to_str().expect("UTF-8")]));
    // A new peer's empty list is a valid backup.
    assert!(backup("3").starts_with("saved 0 pins to "));
    for n in 1..=4 {
        peer.json("POST", &format!("/pins/{}", cid_of(n)));
        backup("3");
    }
    assert_eq!(files(&rotation), numbered([3, 4, 5]));
    // Without changes no new file is written, however often the backup runs.
    for _ in 0..4 {
        assert!(backup("3").contains("nothing has changed since"));
    }
    assert_eq!(files(&rotation), numbered([3, 4, 5]));
    // A list that is suddenly empty does not rotate out older backups.
    for n in 1..=4 {
        peer.json("DELETE", &format!("/pins/{}", cid_of(n)));
    }
    assert!(peer.pinned_cids().is_empty());
    assert!(backup("1").contains("the peer has no pins"), "an empty list");
    assert_eq!(files(&rotation), numbered([3, 4, 5]));
    assert_eq!(peer.ctl(&["backup", "--keep", "0"]).status.code(), Some(1));
}

#[test]
fn a_peer_that_does_not_answer_costs_no_backup() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = running(tmp.path().join("p"));
    peer.json("POST", &format!("/pins/{}", cid_of(1)));
    ok(peer.ctl(&["backup", "--keep", "1"]));
    let daily = peer.folder.join("backups/daily");
    peer.stop();
    let refused = peer.ctl(&["backup", "--keep", "1"]);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert_eq!(files(&daily), numbered([1]));
}

#[test]
fn the_room_that_the_peer_needs_is_left_to_it() {
    let tmp = tempfile::tempdir().expect("folder");
    let peer = running(tmp.path().join("p"));
    peer.json("POST", &format!("/pins/{}", cid_of(1)));
    let Some(disk) = SmallDisk::mount(&tmp.path().join("disk"), 64) else { return };
    let at = tmp.path().join("disk/shelf");
    let backup = || peer.ctl(&["backup", at.to_str().expect("UTF-8")]);
    ok(backup());
    peer.json("POST", &format!("/pins/{}", cid_of(2)));
    disk.fill_to(4 << 20);
    let refused = backup();
    assert_eq!(refused.status.code(), Some(9), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("free some space"), "{refused:?}");
    // No partial file is left behind.
    assert_eq!(files(&at), numbered([1]));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_backup_has_nothing_that_changed_while_it_was_read() {
    let tmp = tempfile::tempdir().expect("folder");
    let peer = running(tmp.path().join("p"));
    // The list exceeds the socket's and the peer's buffers, so that its end is read after the change.
    let line =
        |n| format!("{{\"cid\":\"{}\",\"metadata\":{{\"m\":\"{}\"}}}}\n", cid_of(n), "x".repeat(8_000));
    let list = tmp.path().join("list");
    std::fs::write(&list, (0..2_500).map(line).collect::<String>()).expect("a list");
    peer.does(&["pin", "import", list.to_str().expect("UTF-8")]);
    let last =
        peer.pinned_cids().into_iter().max_by_key(|cid| cid.parse::<cid::Cid>().expect("a CID").to_bytes());
    let last = last.expect("a pin");

    let mut answer =
        BufReader::new(Login::default().begin(peer.rest(), "GET /backup", 0)).lines().map(Result::unwrap);
    assert!(answer.any(|line| line.contains("\"snapshot\"")));
    peer.json("DELETE", &format!("/pins/{last}"));
    assert!(answer.any(|line| line.contains(&last)));
}

#[test]
#[ignore = "slow: needs an older release"]
fn a_board_of_an_earlier_release_is_backed_up() {
    let Some(old) = support::older_build("0.11.1") else { return };
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = Peer::init_by(&old, tmp.path().join("p"), "p", SECRET);
    peer.start(&["daemon"]);
    peer.put("note", "milk");
    let backup = tmp.path().join("backup");
    let backup = backup.to_str().expect("UTF-8");
    let saved = support::cluster::run(["-c", peer.path(), "backup", "--content", backup]);
    assert!(String::from_utf8_lossy(&saved.stderr).contains("because the board runs 0.11.1"), "{saved:?}");
    ok(saved);
    let other = running(tmp.path().join("other"));
    other.does(&["restore", backup]);
    assert_eq!(other.read("note"), "milk");
}
