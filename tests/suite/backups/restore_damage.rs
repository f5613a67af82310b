//! Damage to a cluster or a backup affects only the files it touches, and a later backup or restore repairs
//! it.

use crate::support;

use serde_json::Value;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};
use support::cluster::{ok, under_test, Cluster, Peer};
use support::copy_tree;
use support::damage::{archives_of, only_archive, overwrite, Damage};
use support::dice::Dice;
use support::executable::executable;
use support::files::becomes;

const ALBUM: [&str; 4] = ["a", "b", "trip/c", "trip/d"];

/// The content of the file `name`. No two files share a block, and names that end in `d` get two leaves.
fn text(name: &str) -> String {
    format!("<{name}>\n").repeat(if name.ends_with('d') { 40_000 } else { 20 })
}

/// Adds a folder in which each file's content is derived from its path.
fn add(cluster: &Cluster, folder: &str, names: &[&str]) -> String {
    let texts: Vec<String> = names.iter().map(|name| text(&format!("{folder}/{name}"))).collect();
    let files: Vec<_> = names.iter().copied().zip(texts.iter().map(String::as_str)).collect();
    cluster.peers[0].does(&["add", "-Q", "--wait", &cluster.local(folder, &files)])
}

/// A board with the folder `album`, and the path for its backup.
fn with_album() -> (Cluster, String) {
    let cluster = Cluster::of(1);
    add(&cluster, "album", &ALBUM);
    let backup = cluster.local("backup", &[]);
    (cluster, backup)
}

fn lose(peer: &Peer, bytes: &[u8]) {
    overwrite(&peer.folder.join("ipfs"), bytes);
}

fn spoil(file: &Path, bytes: &[u8]) {
    let mut content = fs::read(file).expect("a file");
    let at = memchr::memmem::find(&content, bytes).expect("those bytes");
    content[at..at + 16].fill(b'#');
    fs::write(file, content).expect("written");
}

fn affected(report: &Value) -> Vec<&str> {
    let files = report["affected_files"].as_array().unwrap_or_else(|| panic!("{report}"));
    files.iter().map(|file| file["path"].as_str().expect("a path")).collect()
}

fn assert_album(peer: &Peer, except: &str) {
    for path in ALBUM.map(|name| format!("album/{name}")).iter().filter(|path| *path != except) {
        assert!(peer.read(path) == text(path), "{path}");
    }
}

fn lost(peer: &Peer) -> Vec<Value> {
    peer.lines("/health/files?lost=true").iter().map(|file| file["path"].clone()).collect()
}

#[test]
fn a_backup_saves_all_but_a_lost_file_and_the_next_one_completes_it() {
    let (source, backup) = with_album();
    let peer = &source.peers[0];
    lose(peer, text("album/b").as_bytes());
    let began = Instant::now();
    let (code, report) = peer.report(&["backup", "--content", &backup]);
    let took = began.elapsed();
    assert_eq!((code, affected(&report["content"])), (1, vec!["album/b"]));

    let target = Cluster::of(1);
    let other = &target.peers[0];
    other.refuses(&["restore", &backup], "affected file: album/b\n");
    other.does(&["ipfs", "gc"]);
    assert_album(other, "album/b");
    becomes(["album/b"], || lost(other));

    // The cluster gets that file back, and loses one that the backup has.
    let cid = peer.does(&["add", "-Q", &source.local("album", &[])]);
    peer.wait_status(&cid, "pinned", 1);
    lose(peer, text("album/a").as_bytes());
    peer.does(&["backup", "--content", &backup]);
    peer.does(&["backup", "--verify", &backup]);
    let [_, added] = &archives_of(&backup)[..] else { panic!("one more archive") };
    assert!(added.metadata().expect("an archive").len() < 2 * text("album/b").len() as u64);
    for peer in [peer, other] {
        peer.does(&["restore", &backup]);
        peer.does(&["ipfs", "gc"]);
        assert_album(peer, "");
        assert_eq!(peer.names("album"), ["a", "b", "trip"]);
        becomes(0, || lost(peer).len());
    }
    testkit::assert_in_time!(took < Duration::from_secs(9), "it waits for no block");
}

#[test]
fn the_files_of_a_folder_whose_block_is_lost_are_saved_and_restored() {
    let (source, backup) = with_album();
    let peer = &source.peers[0];
    // The name of a link in the top folder's block.
    lose(peer, b"\x12\x04trip");
    let (code, report) = peer.report(&["backup", "--content", &backup]);
    assert_eq!((code, affected(&report["content"])), (1, vec![]));
    let stream = peer.ctl(&["backup", "--content", "-"]).stdout;
    let (from_folder, from_stream) = (Cluster::of(1), Cluster::of(1));
    from_folder.peers[0].refuses(&["restore", &backup], "damaged: ");
    assert_eq!(from_stream.peers[0].fed(&["restore", "-"], &stream).status.code(), Some(1));
    for other in [&from_folder.peers[0], &from_stream.peers[0]] {
        other.does(&["ipfs", "gc"]);
        assert_album(other, "");
        for cid in other.pinned_cids() {
            other.wait_status(&cid, "pinned", 1);
        }
    }
}

#[test]
fn an_archive_is_written_again_if_its_size_has_changed_or_a_check_has_found_damage() {
    let (source, backup) = with_album();
    let peer = &source.peers[0];
    let back_up = || peer.report(&["backup", "--content", &backup]);
    back_up();
    let intact = fs::read(only_archive(&backup)).expect("an archive");
    fs::write(only_archive(&backup), "").expect("emptied");
    assert_eq!(back_up().1["content"]["new"], 1);
    assert!(fs::read(only_archive(&backup)).expect("an archive") == intact);

    spoil(&only_archive(&backup), text("album/trip/c").as_bytes());
    assert_eq!(back_up().1["content"]["new"], 0, "an archive of the right size is not read");
    let (code, report) = peer.report(&["backup", "--verify", &backup]);
    assert_eq!((code, affected(&report)), (1, vec!["album/trip/c"]));
    // Now the cluster and the backup each lack a different file. Together they have everything.
    lose(peer, text("album/a").as_bytes());
    assert_eq!(back_up().0, 0);
    peer.does(&["backup", "--verify", &backup]);
    let header = pinfold_ipfs::car::header(&[]).len();
    let blocks =
        archives_of(&backup).into_iter().map(|archive| fs::read(archive).expect("an archive").len() - header);
    assert_eq!(blocks.sum::<usize>(), intact.len() - header);
}

#[test]
fn a_damaged_header_in_a_stream_costs_only_the_file_behind_it() {
    let source = Cluster::of(1);
    let peer = &source.peers[0];
    let cids = ["one", "two", "three"].map(|name| peer.put(name, text(name)));
    let mut stream = peer.ctl(&["backup", "--content", "-"]).stdout;
    let first = cids
        .iter()
        .filter_map(|cid| memchr::memmem::find(&stream, format!("content/{cid}").as_bytes()))
        .min();
    stream[first.expect("a header")..][..512].fill(0);
    let target = Cluster::of(1);
    let done = target.peers[0].fed(&["--enc", "json", "restore", "-"], &stream);
    let report: Value = serde_json::from_slice(&done.stdout).expect("JSON");
    let [lost] = affected(&report)[..] else { panic!("{report}") };
    for name in ["one", "two", "three"].into_iter().filter(|name| *name != lost) {
        assert_eq!(target.peers[0].read(name), text(name));
    }
}

/// Damages copies of a backup that has small pins and a large one. `--verify` and `restore` must name exactly
/// the files that were hit, the other files must come back, and another backup must repair the damage.
fn damage_at_random(written_by: &Path, rounds: usize, restores: usize) {
    let (source, backup) = with_album();
    let peer = &source.peers[0];
    let singles: Vec<String> = (0..16).map(|n| format!("single{n}")).collect();
    singles.iter().for_each(|name| drop(peer.put(name, text(name))));
    let large = ["a", "1d", "2d", "3d", "sub/4d", "z"];
    add(&source, "large", &large);
    ok(under_test(written_by)
        .args(["-c", peer.path(), "backup", "--content", &backup])
        .output()
        .expect("it starts"));
    let paths = [
        ALBUM.map(|name| format!("album/{name}")).to_vec(),
        large.map(|name| format!("large/{name}")).to_vec(),
        singles,
    ];
    let with_cid = |path: String| {
        let cid = peer.json("GET", &format!("/files/{path}?format=stat"))["cid"]
            .as_str()
            .expect("a CID")
            .to_owned();
        (path, cid)
    };
    let files: Vec<_> = paths.concat().into_iter().map(with_cid).collect();
    let mut dice = Dice::new("restore_damage");
    for round in 0..rounds {
        let copy = source.local(&format!("copy{round}"), &[]);
        copy_tree(Path::new(&backup), Path::new(&copy));
        let damage = Damage::at_random(Path::new(&copy), &mut dice);
        let check = |peer: &Peer, args: &[&str]| {
            let (code, report) = peer.report(args);
            damage
                .check_named(&report["affected_files"], &files)
                .unwrap_or_else(|why| panic!("{args:?}: {why}"));
            assert!(
                code == 1 || code == 0 && args[0] == "restore" && affected(&report).is_empty(),
                "{report}"
            );
        };
        check(peer, &["backup", "--verify", &copy]);
        if round < restores {
            let target = Cluster::of(1);
            let other = &target.peers[0];
            check(other, &["restore", &copy]);
            // Ignore the result: garbage collection refuses to run while the first block of a file is lost.
            other.ctl(&["ipfs", "gc"]);
            for (path, _) in files.iter().filter(|(_, cid)| !damage.touches(cid)) {
                assert!(other.read(path) == text(path), "{path} after {}", damage.description);
            }
        }
        peer.does(&["backup", "--content", &copy]);
        assert_eq!(peer.report(&["backup", "--verify", &copy]).0, 0, "after {}", damage.description);
        fs::remove_dir_all(copy).expect("removed");
    }
}

#[test]
fn random_damage_costs_exactly_the_files_that_it_touches() {
    damage_at_random(&executable(), 3, 1);
}

#[test]
#[ignore = "slow: CPU time"]
fn random_damage_to_a_backup_of_the_last_release_costs_the_same() {
    let Some(program) = support::older_build(support::LAST_RELEASE) else { return };
    damage_at_random(&program, 40, 8);
}

#[test]
#[ignore = "slow: needs an older release"]
fn random_damage_to_a_backup_without_shared_archives_costs_the_same() {
    let Some(program) = support::older_build("0.17.3") else { return };
    damage_at_random(&program, 40, 8);
}

#[test]
#[ignore = "slow: CPU time"]
fn much_random_damage_costs_exactly_the_files_that_it_touches() {
    damage_at_random(&executable(), 150, 25);
}

#[test]
#[ignore = "slow: three peers"]
fn the_intact_files_of_a_damaged_folder_get_their_copies() {
    let (source, backup) = with_album();
    source.peers[0].does(&["backup", "--content", &backup]);
    spoil(&only_archive(&backup), text("album/a").as_bytes());
    let target = Cluster::of(3);
    target.peers[0].refuses(&["restore", &backup], "affected file: album/a\n");
    for name in &ALBUM[1..] {
        let file = target.peers[0].json("GET", &format!("/files/album/{name}?format=stat"));
        target.peers[0].wait_status(file["cid"].as_str().expect("a CID"), "pinned", 3);
    }
}

#[test]
fn one_file_comes_back_from_the_archive_of_its_folder_and_no_other_is_read() {
    let source = Cluster::of(1);
    let peer = &source.peers[0];
    let shared = "x".repeat(256 << 10);
    let (early, late) = (format!("{shared}early"), format!("{shared}late"));
    let local = source.local("docs", &[("a", &early), ("sub/b", &late), ("sub/c", "other")]);
    peer.does(&["add", "-Q", &local]);
    let backup = source.local("backup", &[]);
    peer.does(&["backup", "--content", &backup]);
    peer.json("POST", &format!("/pins/{}", peer.put("note", "milk")));
    peer.does(&["quota", "docs", "5MB"]);
    peer.does(&["backup", "--content", &backup]);
    let [_, of_note] = &archives_of(&backup)[..] else { panic!("an archive for each run") };
    let long_ago = std::time::UNIX_EPOCH + Duration::from_secs(1_000_000);
    fs::File::open(of_note)
        .and_then(|file| file.set_times(fs::FileTimes::new().set_accessed(long_ago)))
        .expect("set");

    let target = Cluster::of(1);
    let other = &target.peers[0];
    other.refuses(&["restore", &backup, "--only", "docs/nothing"], "has no file or folder \"docs/nothing\"");
    let done = other.ctl(&["restore", &backup, "--only", "/docs/sub/b"]);
    assert!(done.status.success() && !String::from_utf8_lossy(&done.stderr).contains("reading"), "{done:?}");
    assert_eq!(of_note.metadata().and_then(|file| file.accessed()).expect("a time"), long_ago);
    assert_eq!(other.report(&["ipfs", "gc"]).0, 0);
    assert!(other.read("docs/sub/b") == late);
    assert_eq!([other.names(""), other.names("docs"), other.names("docs/sub")], [["docs"], ["sub"], ["b"]]);
    assert_eq!(other.json("GET", "/files/docs?format=stat")["quota"], 5_000_000);
    assert_eq!(other.pinned_cids().len(), 1);
    other.does(&["restore", &backup, "--only", "docs"]);
    assert_eq!((other.names(""), other.read("docs/sub/c")), (vec!["docs".to_owned()], "other".to_owned()));
}
