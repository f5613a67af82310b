//! Backups in one folder share their blocks, even with backups written by earlier releases.

use crate::support;

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use support::cluster::{ok, pinfold, under_test, Cluster, Peer};
use support::damage::{files_below, only_archive};
use support::disk::SmallDisk;
use support::files::becomes;
use support::logins::opened;

const PHOTO: usize = 300_000;

fn photo(name: &str) -> String {
    name.repeat(PHOTO)
}

/// A board with the added folder `album`, and the path for its backup.
fn with_album() -> (Cluster, String) {
    let cluster = Cluster::of(1);
    let album = cluster.local("album", &[("a", &photo("a")), ("b", &photo("b")), ("c", &photo("c"))]);
    cluster.peers[0].does(&["add", "--wait", &album]);
    let backup = cluster.local("backup", &[]);
    (cluster, backup)
}

/// Deletes a file permanently, and waits until the pins reflect that.
fn delete(peer: &Peer, path: &str) {
    let before = peer.pinned_cids();
    peer.does(&["rm", path]);
    peer.does(&["removed", "--empty"]);
    becomes(false, || before.iter().all(|cid| peer.pinned_cids().contains(cid)));
}

/// The size of a backup folder, rounded down to whole photos.
fn photos_in(backup: &str) -> usize {
    files_below(Path::new(backup))
        .iter()
        .map(|file| file.metadata().expect("a file").len() as usize)
        .sum::<usize>()
        / PHOTO
}

#[test]
fn deleting_a_photo_stores_no_other_again_and_its_space_goes_with_its_last_backup() {
    let (source, backup) = with_album();
    let peer = &source.peers[0];
    let back_up = || peer.does(&["backup", "--keep", "2", "--content", &backup]);
    back_up();
    delete(peer, "album/a");
    back_up();
    assert_eq!(photos_in(&backup), 3);
    peer.put("note", "milk");
    back_up();
    assert_eq!(photos_in(&backup), 2);

    // A user's own tar of the folder restores too: neither the index nor the order of the files matters.
    let mut tar = tar::Builder::new(Vec::new());
    tar.append_dir_all("backup", &backup).expect("packed");
    let target = Cluster::of(1);
    ok(target.peers[0].fed(&["restore", "-"], &tar.into_inner().expect("packed")));
    assert!(target.peers[0].read("album/b") == photo("b"));
    assert_eq!(target.peers[0].names("album"), ["b", "c"]);
}

#[test]
#[ignore = "slow: needs an older release"]
fn archives_of_0_17_3_are_reused_and_it_deletes_none_that_is_needed() {
    let Some(program) = support::older_build("0.17.3") else { return };
    let (source, backup) = with_album();
    let peer = &source.peers[0];
    let old = |args: &[&str]| {
        under_test(&program).args(["-c", peer.path()]).args(args).output().expect("it starts")
    };
    ok(old(&["backup", "--content", &backup]));
    delete(peer, "album/a");
    let (_, report) = peer.report(&["backup", "--content", &backup]);
    assert!(report["content"]["bytes"].as_u64().expect("bytes") < 1_000, "{report}");
    peer.does(&["backup", "--verify", &format!("{backup}/pinset-000001.ndjson")]);
    assert!(String::from_utf8_lossy(&old(&["restore", &backup]).stderr).contains("upgrade pinfold"));

    // The old release rotates out the only list that names the first archive's pin.
    delete(peer, "album/b");
    ok(old(&["backup", "--keep", "2", "--content", &backup]));
    peer.does(&["backup", "--verify", &backup]);
    peer.does(&["restore", &format!("{backup}/pinset-000002.ndjson")]);
    peer.put("note", "milk");
    peer.does(&["backup", "--keep", "1", "--content", &backup]);
    peer.does(&["backup", "--verify", &backup]);
}

#[test]
fn a_folder_of_format_3_is_restored_and_continued() {
    let cluster = Cluster::of(1);
    let (peer, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    let stored = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/backup-format3/backup/.");
    ok(Command::new("cp").args(["-r", stored, &backup]).output().expect("cp starts"));
    peer.does(&["backup", "--verify", &format!("{backup}/pinset-000001.ndjson")]);
    peer.does(&["restore", &backup]);
    assert_eq!([peer.read("album/day"), peer.read("note")], ["sun and sand", "milk"]);
    let (code, report) = peer.report(&["backup", "--content", &backup]);
    assert!(code == 0 && report["content"]["pins"] == 2 && report["content"]["new"] == 0, "{report}");
}

#[test]
fn a_scrub_finds_damage_and_mends_it() {
    let (source, backup) = with_album();
    let peer = &source.peers[0];
    peer.refuses(&["backup", "--content", "--scrub", "101", &backup], "from 0 to 100");
    peer.refuses(&["backup", "--scrub", "4", &backup], "use it with --content");
    peer.does(&["backup", "--content", &backup]);
    let mut bytes = fs::read(only_archive(&backup)).expect("an archive");
    bytes[PHOTO / 2] ^= 1;
    fs::write(only_archive(&backup), &bytes).expect("written");
    let (code, report) = peer.report(&["backup", "--content", "--scrub", "4", &backup]);
    assert!(
        code == 0 && report["content"]["damaged"] == 1 && report["content"]["scrubbed"] == bytes.len(),
        "{report}"
    );
    peer.does(&["backup", "--verify", &backup]);
}

#[test]
fn keeping_fewer_backups_makes_room_on_a_full_disk() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let Some(disk) = SmallDisk::mount(&cluster.path("disk"), 16) else { return };
    let backup = cluster.local("disk/backup", &[]);
    peer.put("film", String::from_iter((0..250_000).map(|n| format!("{n:8}"))));
    peer.does(&["backup", "--content", &backup]);
    delete(peer, "film");
    peer.put("note", "milk");
    peer.does(&["backup", "--content", &backup]);
    peer.put("photo", photo("a"));
    disk.fill_to(1 << 20);
    peer.refuses(&["backup", "--content", &backup], "keep fewer backups");
    peer.does(&["backup", "--verify", &format!("{backup}/pinset-000001.ndjson")]);
    peer.does(&["backup", "--keep", "1", "--content", &backup]);
    assert!(peer.does(&["backup", "--verify", &backup]).contains("is whole: 2 pins"));
}

#[test]
fn backups_and_restores_wait_for_a_backup_that_is_running() {
    let (source, backup) = with_album();
    let peer = &source.peers[0];
    peer.does(&["backup", "--content", &backup]);
    let lock = File::open(format!("{backup}/index/lock")).expect("the lock");
    for args in [["backup", "--content"], ["restore", "--no-accounts"]] {
        lock.lock().expect("locked");
        let mut command = pinfold();
        command
            .args(["-c", peer.path()])
            .args(args)
            .arg(&backup)
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let mut child = command.spawn().expect("it starts");
        let mut lines = BufReader::new(child.stderr.take().expect("a pipe")).lines();
        assert!(lines.next().expect("a line").expect("text").starts_with("waiting for another backup"));
        peer.does(&["restore", "--dry-run", &backup]);
        assert!(child.try_wait().expect("a child").is_none());
        lock.unlock().expect("unlocked");
        assert!(child.wait().expect("a child").success());
    }
}

#[test]
fn what_root_writes_belongs_to_the_owner_of_the_folder() {
    use std::os::unix::fs::{chown, MetadataExt as _};
    if !support::cluster::is_root() {
        return support::skip("only root can give files away");
    }
    let (source, backup) = with_album();
    fs::create_dir_all(&backup).and_then(|()| chown(&backup, Some(1234), None)).expect("a folder");
    source.peers[0].does(&["backup", "--content", &backup]);
    for file in files_below(Path::new(&backup)) {
        assert_eq!(file.metadata().expect("a file").uid(), 1234, "{}", file.display());
    }
}

#[test]
fn single_blocks_are_given_only_to_those_who_may_read_them() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let [ann, kim] = ["ann", "kim"].map(|name| peer.add_user(name, &[]));
    becomes(201, || kim.dav(peer, "PUT kim/diary", &[], "dear diary").status);
    let diary =
        kim.json(peer, "GET /files/kim/diary?format=stat", "")["cid"].as_str().expect("a CID").to_owned();
    let ask = |cids: &[&str]| ann.ask(peer, "POST /backup/blocks", &serde_json::json!(cids).to_string());
    let note = peer.put("note", "milk");
    assert!(ask(&[&support::cluster::cid_of(1), &note]).1.contains("milk"));
    assert_eq!(ask(&[&note, &diary]).0, 403);
    assert_eq!([ask(&["nonsense"]).0, ask(&[note.as_str(); 513]).0], [400; 2]);
}
