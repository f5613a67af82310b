//! `pinfold backup --content` and `pinfold restore`: names and content come back, damage and truncation are
//! reported, and existing data is left intact.

use crate::support;

use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;
use support::cluster::{ok, Cluster, Peer, SECRET};
use support::damage::{archives_of, files_below, only_archive, overwrite};
use support::disk::SmallDisk;
use support::files::becomes;
use support::kubo::KuboDaemon;

/// Large enough to span several pieces of a backup stream.
const LARGE: usize = 20 << 20;

fn running(at: PathBuf) -> Peer {
    let mut peer = Peer::init(at, "p", SECRET);
    peer.start(&["daemon"]);
    peer
}

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

/// A folder with a large file and a small one, kept as `holiday`, and a file kept as `note`.
fn with_content(tmp: &Path) -> Peer {
    let peer = running(tmp.join("p"));
    let folder = tmp.join("holiday");
    fs::create_dir_all(folder.join("sub")).expect("a folder");
    let large: Vec<u8> =
        (0..LARGE / 4).flat_map(|n: usize| (n as u32).wrapping_mul(2_654_435_761).to_le_bytes()).collect();
    fs::write(folder.join("film"), large).expect("a file");
    fs::write(folder.join("sub/day"), "sun").expect("a file");
    fs::write(tmp.join("note"), "milk").expect("a file");
    ok(peer.ctl(&["add", "--wait", text(&folder)]));
    ok(peer.ctl(&["add", "--wait", text(&tmp.join("note"))]));
    peer
}

/// Asserts that everything [`with_content`] added is readable by its name.
fn assert_whole(tmp: &Path, peer: &Peer) {
    assert_eq!(ok(peer.ctl(&["cat", "note"])), "milk");
    let copy = tempfile::tempdir().expect("folder");
    let copy = copy.path().join("copy");
    ok(peer.ctl(&["get", "holiday", "-o", text(&copy)]));
    for file in ["film", "sub/day"] {
        let read = |folder: &Path| fs::read(folder.join(file)).expect("a file");
        assert!(read(&copy) == read(&tmp.join("holiday")), "{file}");
    }
}

/// Whether any archive of a backup has this text.
fn holds(backup: &Path, content: &str) -> bool {
    let has =
        |archive| memchr::memmem::find(&fs::read(archive).expect("an archive"), content.as_bytes()).is_some();
    archives_of(backup).into_iter().any(has)
}

#[test]
#[ignore = "slow: CPU time"]
fn files_come_back_on_a_fresh_board_and_beside_what_another_one_has() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = with_content(tmp.path());
    let backup = tmp.path().join("backup");
    let keep = |peer: &Peer| ok(peer.ctl(&["backup", "--keep", "2", "--content", text(&backup)]));
    assert!(keep(&peer).contains("now holds the content of 2 pins"));
    assert!(keep(&peer).contains("(0 new"), "content never changes");
    let pins = peer.lines("/allocations");
    peer.stop();

    let other = running(tmp.path().join("other"));
    fs::write(tmp.path().join("own"), "mine").expect("a file");
    ok(other.ctl(&["add", "--wait", text(&tmp.path().join("own"))]));
    // Restoring twice is harmless.
    for _ in 0..2 {
        ok(other.ctl(&["restore", text(&backup)]));
        assert_whole(tmp.path(), &other);
        assert_eq!(ok(other.ctl(&["cat", "own"])), "mine");
    }
    assert_eq!(other.lines("/allocations").len(), pins.len() + 1);
    for pin in &pins {
        other.wait_status(pin["cid"].as_str().expect("a CID"), "pinned", 1);
    }
}

#[test]
#[ignore = "slow: long waits"]
fn content_stays_as_long_as_a_list_names_it() {
    let tmp = tempfile::tempdir().expect("folder");
    let peer = with_content(tmp.path());
    let backup = tmp.path().join("backup");
    let keep = || ok(peer.ctl(&["backup", "--keep", "2", "--content", text(&backup)]));
    keep();
    fs::write(backup.join("content/read me.txt"), "somebody's").expect("a file");
    ok(peer.ctl(&["pin", "rm", "note"]));
    keep();
    assert!(holds(&backup, "milk"), "the older list has it still");
    // The older backup can still be restored.
    let then = running(tmp.path().join("then"));
    ok(then.ctl(&["restore", text(&backup.join("pinset-000001.ndjson"))]));
    assert_whole(tmp.path(), &then);
    let lost = peer.put("photo", "a photo that rots");
    overwrite(&peer.folder.join("ipfs"), b"a photo that rots");
    // The backup reports the unavailable pin, and saves everything else.
    let short = peer.ctl(&["backup", "--keep", "2", "--content", text(&backup)]);
    assert_eq!(short.status.code(), Some(1), "{short:?}");
    assert!(String::from_utf8_lossy(&short.stderr).contains(&lost), "{short:?}");
    assert!(
        String::from_utf8_lossy(&short.stdout).contains("the content of 1 is currently unavailable"),
        "{short:?}"
    );
    assert!(!holds(&backup, "milk"));
    assert!(backup.join("content/read me.txt").exists());
}

/// `restore` from standard input.
fn restored(peer: &Peer, stream: &[u8]) -> Output {
    peer.fed(&["restore", "-"], stream)
}

/// The offset of a tar archive's last member. An archive that is truncated there looks complete.
fn last_member(stream: &[u8]) -> usize {
    let mut archive = tar::Archive::new(stream);
    let starts =
        archive.entries().expect("a tar archive").map(|entry| entry.expect("a file").raw_header_position());
    starts.max().expect("a file") as usize
}

#[test]
#[ignore = "slow: CPU time"]
fn a_stream_that_was_cut_off_fails_and_pins_only_what_is_whole() {
    let tmp = tempfile::tempdir().expect("folder");
    let peer = with_content(tmp.path());
    let told = peer.ctl(&["backup", "--content", "-"]);
    assert!(told.status.success(), "{told:?}");
    let stream = told.stdout;

    let other = running(tmp.path().join("other"));
    for cut in [0, 700, stream.len() / 2, stream.len() - 4_096, last_member(&stream)] {
        let refused = restored(&other, &stream[..cut]);
        assert!(!refused.status.success(), "{cut} of {} bytes", stream.len());
        assert!(other.names("").is_empty(), "{cut} of {} bytes", stream.len());
        for cid in other.pinned_cids() {
            other.wait_status(&cid, "pinned", 1);
        }
    }
    let done = restored(&other, &stream);
    assert!(done.status.success(), "{done:?}");
    assert_whole(tmp.path(), &other);

    // An unpacked stream is equivalent to a backup written to a folder.
    let unpacked = tmp.path().join("unpacked");
    tar::Archive::new(&stream[..]).unpack(&unpacked).expect("a tar archive");
    let third = running(tmp.path().join("third"));
    ok(third.ctl(&["restore", text(&unpacked)]));
    assert_whole(tmp.path(), &third);
}

#[test]
fn what_is_damaged_is_named_and_the_rest_comes_back() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = with_content(tmp.path());
    let backup = tmp.path().join("backup");
    ok(peer.ctl(&["backup", "--content", text(&backup)]));
    let holiday = peer.json("GET", "/files/holiday?format=stat")["cid"].as_str().expect("a CID").to_owned();
    peer.stop();
    let path = only_archive(&backup);
    let mut bytes = fs::read(&path).expect("the archive");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&path, bytes).expect("written");

    peer.refuses(&["backup", "--verify", text(&backup)], "1 of 2 pins lack content");
    let other = running(tmp.path().join("other"));
    let done = other.ctl(&["restore", text(&backup)]);
    assert_eq!(done.status.code(), Some(1), "{done:?}");
    let told = String::from_utf8_lossy(&done.stderr).into_owned();
    assert!(told.contains(&format!("not restored: {holiday}")), "{told}");
    assert_eq!(ok(other.ctl(&["cat", "note"])), "milk");

    let none = other.ctl(&["restore", text(&tmp.path().join("holiday"))]);
    assert!(String::from_utf8_lossy(&none.stderr).contains("has no list of pins"), "{none:?}");
}

#[test]
fn what_the_backup_lacks_is_named() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = with_content(tmp.path());
    let backup = tmp.path().join("backup");
    ok(peer.ctl(&["pin", "rm", "note"]));
    ok(peer.ctl(&["backup", "--content", text(&backup)]));
    let note = peer.does(&["add", "-Q", text(&tmp.path().join("note"))]);
    ok(peer.ctl(&["backup", "--content", text(&backup)]));
    peer.stop();
    fs::remove_file(&archives_of(&backup)[1]).expect("an archive less");
    // A browser gives this name to a file that it has downloaded twice.
    let list = backup.join("pinset-000002 (1).ndjson");
    fs::rename(backup.join("pinset-000002.ndjson"), &list).expect("renamed");

    let other = running(tmp.path().join("other"));
    let done = other.ctl(&["restore", text(&list)]);
    let told = String::from_utf8_lossy(&done.stderr).into_owned();
    assert_eq!(done.status.code(), Some(1), "{told}");
    assert!(told.contains(&format!("not in the backup: {note} note\n")), "{told}");
    assert!(told.contains("the content of 1 pin is back"), "{told}");
    assert_eq!(ok(other.ctl(&["cat", "holiday/sub/day"])), "sun");

    // For a backup without content, the error points to `pin import`.
    fs::remove_dir_all(backup.join("content")).expect("no content");
    let refused = other.ctl(&["restore", text(&list)]);
    let told = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && told.contains("pin import '"), "{told}");
}

#[test]
fn a_full_disk_ends_the_backup_with_what_is_whole() {
    let tmp = tempfile::tempdir().expect("folder");
    let peer = with_content(tmp.path());
    let Some(disk) = SmallDisk::mount(&tmp.path().join("disk"), 64) else { return };
    let backup = tmp.path().join("disk/backup");
    let keep = || peer.ctl(&["backup", "--content", text(&backup)]);
    disk.fill_to(16 << 20);
    let refused = keep();
    assert_eq!(refused.status.code(), Some(9), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("free some space"), "{refused:?}");
    let files = files_below(&backup.join("content"));
    assert!(files.iter().all(|path| path.extension().is_some_and(|end| end == "car")), "{files:?}");
    let is_unfinished = || files_below(&backup).iter().any(|path| text(path).contains("/unfinished-"));
    assert!(is_unfinished());
    // Once there is space, the backup resumes where it stopped.
    disk.make_room();
    let (code, report) = peer.report(&["backup", "--content", text(&backup)]);
    assert!(code == 0 && report["content"]["bytes"].as_u64() < Some(LARGE as u64 * 2 / 3), "{report}");
    assert!(!is_unfinished());
    peer.does(&["backup", "--verify", text(&backup)]);
}

/// Text that differs in every block.
fn distinct(seed: usize, bytes: usize) -> String {
    (0..bytes / 16).map(|line| format!("{seed:03} {line:011}\n")).collect()
}

fn with_room(boards: usize, room: &str) -> Cluster {
    Cluster::with(boards, |_, config| config["ipfs_connector"]["embedded"]["storage_max"] = room.into())
}

#[test]
#[ignore = "slow: CPU time"]
fn content_that_fits_only_on_all_boards_together_comes_back_with_its_copies() {
    let source = Cluster::of(1);
    let peer = &source.peers[0];
    peer.does(&["mkdir", "films"]);
    peer.does(&["copies", "films", "1"]);
    let film = |n| distinct(n, 2_000_000);
    for n in 0..9 {
        peer.put(&format!("films/{n}"), film(n));
    }
    let everywhere = peer.does(&[
        "add",
        "-Q",
        "-r",
        "--replication-min=-1",
        "--replication-max=-1",
        &source.local("all", &[("a", "a")]),
    ]);
    let backup = source.local("backup", &[]);
    peer.does(&["backup", "--content", &backup]);

    let target = with_room(3, "10MB");
    target.peers[0].does(&["restore", &backup]);
    for pin in target.peers[0].lines("/pins") {
        let holders =
            pin["peer_map"].as_object().expect("boards").values().filter(|board| board["status"] == "pinned");
        assert_eq!(holders.count(), if pin["cid"] == *everywhere { 3 } else { 1 }, "{pin}");
    }
    target.peers[0].does(&["ipfs", "gc"]);
    for n in 0..9 {
        assert!(target.peers[1].read(&format!("films/{n}")) == film(n), "film {n}");
    }

    // A single board is too small. It lists only the files it could restore, and reports the rest.
    let small = with_room(1, "10MB");
    let done = small.peers[0].ctl(&["--enc", "json", "restore", &backup]);
    assert_eq!(done.status.code(), Some(1), "{done:?}");
    let report: Value = serde_json::from_slice(&done.stdout).expect("JSON");
    let back = small.peers[0].names("films");
    assert!((1..9).contains(&back.len()), "{report}");
    assert_eq!(report["errors"].as_array().expect("errors").len(), 9 - back.len(), "{report}");
    let again = small.peers[0].ctl(&["--enc", "json", "restore", &backup]);
    let again: Value = serde_json::from_slice(&again.stdout).expect("JSON");
    assert!(again["content"].as_u64() >= report["content"].as_u64(), "what is back stays back: {again}");
    for name in back {
        assert!(small.peers[0].read(&format!("films/{name}")) == film(name.parse().expect("a number")));
    }
}

#[test]
fn a_restore_gives_content_to_pins_that_were_waiting_for_it() {
    let (source, target) = (Cluster::of(1), Cluster::of(1));
    let (peer, other) = (&source.peers[0], &target.peers[0]);
    let cid = peer.put("note", "milk");
    let (lists, backup) = (source.local("lists", &[]), source.local("backup", &[]));
    peer.does(&["backup", &lists]);
    peer.does(&["backup", "--content", &backup]);
    let told = other.ctl(&["restore", &lists]);
    assert!(String::from_utf8_lossy(&told.stderr).contains("left out: the content"), "{told:?}");
    ok(told);
    other.wait_status(&cid, "pinning", 1);
    other.does(&["restore", &backup]);
    other.wait_status(&cid, "pinned", 1);
}

#[test]
fn small_pins_share_an_archive_that_kubo_reads() {
    let source = Cluster::of(1);
    let peer = &source.peers[0];
    let content = |n| format!("content of file {n}.");
    let cids: Vec<String> = (0..20).map(|n| peer.put(&format!("f{n}"), content(n))).collect();
    let backup = source.path("backup");
    let keep = || peer.does(&["backup", "--keep", "1", "--content", text(&backup)]);
    let pack = || only_archive(&backup);
    assert!(keep().contains("20 pins (20 new"));
    assert!(keep().contains("20 pins (0 new"));
    assert!(peer.does(&["backup", "--verify", text(&backup)]).contains("is whole: 20 pins"));
    if let Some(kubo) = KuboDaemon::start(None) {
        let files = files_below(&backup.join("content"));
        kubo.ok(&Vec::from_iter(["dag", "import"].into_iter().chain(files.iter().map(|path| text(path)))));
        assert!(cids.iter().all(|cid| kubo.has_pinned(cid, "recursive")));
    }

    // Content that no list names any more is removed from the pack.
    peer.does(&["rm", "f0"]);
    peer.does(&["removed", "--empty"]);
    assert!(keep().contains("19 pins (0 new"));
    let mut bytes = fs::read(pack()).expect("the pack");
    let find =
        |bytes: &[u8], n| bytes.windows(content(n).len()).position(|window| window == content(n).as_bytes());
    assert_eq!(find(&bytes, 0), None);

    // A damaged block affects only its own pin.
    let at = find(&bytes, 7).expect("a file");
    bytes[at] ^= 1;
    fs::write(pack(), bytes).expect("written");
    let damaged = format!("damaged: {}", cids[7]);
    peer.refuses(&["backup", "--verify", text(&backup)], &damaged);
    let target = Cluster::of(1);
    target.peers[0].refuses(&["restore", text(&backup)], &damaged);
    for n in (1..20).filter(|n| *n != 7) {
        assert_eq!(target.peers[0].read(&format!("f{n}")), content(n));
    }
}

#[test]
fn a_direct_pin_that_becomes_recursive_is_saved_again() {
    let (source, target) = (Cluster::of(1), Cluster::of(1));
    let peer = &source.peers[0];
    let cid = peer.does(&["add", "-Q", "--no-pin", &source.local("folder", &[("a", "inside")])]);
    let backup = source.local("backup", &[]);
    for mode in ["direct", "recursive"] {
        peer.does(&["pin", "add", "--wait", "--mode", mode, &cid]);
        assert!(peer.does(&["backup", "--content", &backup]).contains("(1 new"), "{mode}");
        peer.does(&["backup", "--verify", &backup]);
        target.peers[0].does(&["restore", &backup]);
        assert_eq!(target.peers[0].json("GET", &format!("/allocations/{cid}"))["mode"], mode);
    }
    assert_eq!(target.peers[0].does(&["cat", &format!("{cid}/a")]), "inside");
}

#[test]
fn an_archive_that_ends_early_and_a_list_that_was_changed_are_found() {
    let (source, target) = (Cluster::of(1), Cluster::of(1));
    let peer = &source.peers[0];
    let cid = peer.put("note", distinct(1, 600_000));
    let backup = source.local("backup", &[]);
    peer.does(&["backup", "--content", &backup]);
    // Truncate the archive cleanly after its first block, at a section boundary.
    let first = support::http::send(
        peer.rest(),
        "GET",
        &format!("/ipfs/{cid}?format=car&dag-scope=block"),
        &[],
        None,
    );
    fs::write(only_archive(&backup), first.expect("an answer").body).expect("written");
    let refused = |words: &str| {
        peer.refuses(&["backup", "--verify", &backup], words);
        target.peers[0].refuses(&["restore", &backup], words);
    };
    refused(&format!("damaged: {cid}"));
    let list = format!("{backup}/pinset-000001.ndjson");
    fs::write(&list, fs::read_to_string(&list).expect("the list").replace("note", "nute")).expect("written");
    refused("pinset-000001.ndjson is damaged");
}

#[test]
#[ignore = "slow: needs an older release"]
fn backups_of_earlier_releases_come_back() {
    for release in ["0.7.0", "0.11.1", "0.13.0", "0.17.3", support::LAST_RELEASE] {
        let Some(program) = support::older_build(release) else { return };
        let tmp = tempfile::tempdir().expect("folder");
        let mut old = Peer::init_by(&program, tmp.path().join("old"), "old", SECRET);
        old.start(&["daemon"]);
        let film = distinct(1, 9 << 20);
        for (name, content) in [("film", &*film), ("note", "milk")] {
            fs::write(tmp.path().join(name), content).expect("a file");
            old.does(&[
                "add",
                "--wait",
                "--replication-min=1",
                "--replication-max=2",
                text(&tmp.path().join(name)),
            ]);
        }
        let backup = tmp.path().join("backup");
        old.does(&["backup", "--content", text(&backup)]);
        let stream = old.ctl(&["backup", "--content", "-"]).stdout;
        let options = |peer: &Peer| -> Vec<String> {
            let of = |pin: &Value| {
                format!(
                    "{} {} {} {}",
                    pin["cid"], pin["replication_factor_max"], pin["expire_at"], pin["metadata"]
                )
            };
            peer.lines("/allocations").iter().map(of).collect()
        };

        let (from_folder, from_stream) = (Cluster::of(1), Cluster::of(1));
        from_folder.peers[0].does(&["backup", "--verify", text(&backup)]);
        assert!(!restored(&from_stream.peers[0], &stream[..last_member(&stream)]).status.success());
        assert_eq!(from_stream.peers[0].does(&["pin", "ls"]), "", "{release}");
        let results =
            [from_folder.peers[0].ctl(&["restore", text(&backup)]), restored(&from_stream.peers[0], &stream)];
        let peers = [&from_folder.peers[0], &from_stream.peers[0]];
        for (peer, result) in peers.into_iter().zip(results) {
            assert_eq!(ok(result), "2 added, 0 changed, 0 already there, 0 rejected\n", "{release}");
            assert!(ok(peer.ctl(&["cat", "film"])) == film, "{release}");
            assert_eq!(peer.does(&["cat", "note"]), "milk");
            becomes(options(&old), || options(peer));
            peer.does(&["mv", "note", "list"]);
            assert_eq!(peer.does(&["cat", "list"]), "milk", "{release}");
        }
    }
}
