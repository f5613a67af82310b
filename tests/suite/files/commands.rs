//! The file tree from the command line: nothing is replaced without being asked for, and nothing disappears.

use crate::support;

use pinfold_base::clock::Timestamp;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::time::{Duration, UNIX_EPOCH};
use support::cluster::{Cluster, Peer};

#[test]
fn identical_bytes_under_two_names_are_two_files() {
    let cluster = Cluster::of(1);
    let (peer, local) =
        (&cluster.peers[0], cluster.local("in", &[("first.txt", "same"), ("second.txt", "same")]));
    for name in ["first.txt", "second.txt", "first.txt"] {
        peer.does(&["add", &format!("{local}/{name}")]);
    }
    assert_eq!(peer.names(""), ["first.txt", "second.txt"]);
    for command in [&["rm", "first.txt"], &["removed", "--empty"], &["ipfs", "gc"]] {
        peer.does(command);
    }
    assert_eq!(peer.does(&["cat", "second.txt"]), "same");
    peer.does(&["pin", "add", "--name", "second.txt", "second.txt"]);
    assert_eq!(peer.does(&["ls"]).lines().count(), 1);
    peer.does(&["cp", "second.txt", "third.txt"]);
    peer.does(&["pin", "rm", "second.txt"]);
    peer.does(&["ipfs", "gc"]);
    assert!(peer.names("") == ["third.txt"] && peer.json("GET", "/removed")["count"] == 0);
    assert_eq!(peer.read("third.txt"), "same");
}

#[test]
fn thirteen_photos_of_one_name_on_two_boards_are_all_kept() {
    let cluster = Cluster::of(2);
    std::thread::scope(|scope| {
        for n in 0..13 {
            let (peer, card) = (
                &cluster.peers[n % 2],
                cluster.local(&format!("card{n}"), &[("image.jpeg", &n.to_string())]),
            );
            scope.spawn(move || peer.does(&["add", &format!("{card}/image.jpeg"), "--into", "Fotos/2024"]));
        }
    });
    let peer = &cluster.peers[0];
    let photos =
        peer.names("Fotos/2024").into_iter().map(|name| peer.does(&["cat", &format!("Fotos/2024/{name}")]));
    assert_eq!(photos.collect::<std::collections::BTreeSet<_>>().len(), 13);
}

#[test]
fn a_second_memory_card_is_kept_merged_or_takes_over() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.does(&["add", &cluster.local("one/DCIM", &[("100/a.jpg", "a"), ("100/b.jpg", "b"), ("x", "x")])]);
    let second = cluster.local(
        "two/DCIM",
        &[("100/a.jpg", "a"), ("100/b.jpg", "B"), ("100/b (2).jpg", "2"), ("101/c.jpg", "c")],
    );
    assert!(String::from_utf8_lossy(&peer.ctl(&["add", &second]).stderr).contains("this one is \"DCIM (2)\""));
    for _ in 0..2 {
        peer.does(&["add", "--merge", &second]);
        assert_eq!(peer.names("DCIM/100"), ["a.jpg", "b (2).jpg", "b (3).jpg", "b.jpg"]);
    }
    assert_eq!(peer.does(&["cat", "DCIM/100/b.jpg", "DCIM/100/b (3).jpg", "DCIM/101/c.jpg"]), "bBc");
    peer.does(&["add", "--merge", "--replace", "DCIM", &second]);
    assert_eq!(peer.does(&["cat", "DCIM/100/b.jpg", "DCIM/x"]), "Bx");
    peer.does(&["add", "--replace", "DCIM", &second]);
    assert_eq!(peer.names("DCIM"), ["100", "101"]);
    assert_eq!(peer.does(&["removed", "--restore", "DCIM"]), "restored DCIM (3)");
}

#[test]
fn a_mac_and_linux_mean_the_same_name() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.does(&[
        "add",
        &cluster.local("in", &[("Mu\u{308}ller.txt", "mac"), ("both/\u{e4}", "1"), ("both/a\u{308}", "2")]),
    ]);
    assert_eq!(peer.does(&["cat", "in/M\u{fc}ller.txt"]), "mac");
    assert!(peer.does(&["ls", "--search", "M\u{dc}LLER"]).starts_with("in/Mu\u{308}ller.txt "));
    assert_eq!(peer.names("in/both").len(), 2);
    assert_eq!(peer.does(&["ls", "--complete", "in/b"]), "in/both/");
}

#[test]
fn times_modes_and_the_cid_survive_moves() {
    let cluster = Cluster::of(1);
    let (peer, local) =
        (&cluster.peers[0], cluster.local("tools", &[("bin/run", "#!/bin/sh"), ("notes", "n")]));
    let script = File::open(format!("{local}/bin/run")).expect("a file");
    script.set_permissions(Permissions::from_mode(0o755)).expect("a mode");
    script.set_modified(UNIX_EPOCH + Duration::from_secs(1_500_000_000)).expect("a time");
    std::os::unix::fs::symlink("bin/run", format!("{local}/link")).expect("a link");
    let cid = peer.does(&["add", "-Q", &local]);
    peer.does(&["mkdir", "-p", "a/b"]);
    peer.does(&["cp", "tools", "a/b"]);
    peer.does(&["mv", "a/b/tools/notes", "a"]);
    assert_ne!(peer.does(&["ls", "--cid", "a/b/tools"]), cid);
    peer.does(&["mv", "a/notes", "a/b/tools/"]);
    assert_eq!(peer.does(&["ls", "--cid", "a/b/tools"]), cid);
    peer.refuses(&["mv", "a", "a/b"], "into itself");
    peer.refuses(&["mkdir", "a/../b"], "another folder");
    peer.refuses(&["mkdir", "x/y"], "no folder \"x\"");
    peer.refuses(&["rm", "/"], "top folder");
    peer.does(&["get", "a", "-o", &cluster.local("out", &[])]);
    let got = fs::metadata(cluster.path("out/b/tools/link")).expect("the script");
    assert_eq!((got.mtime(), got.mode() & 0o777), (1_500_000_000, 0o755));
}

#[test]
fn what_was_removed_comes_back_after_a_power_cut_even_without_its_folder() {
    let mut cluster = Cluster::of(1);
    let local = cluster.local("a", &[("b/c.txt", "c"), ("d.txt", "d")]);
    let peer = &mut cluster.peers[0];
    peer.does(&["add", &local]);
    peer.does(&["rm", "a/b/c.txt", "a"]);
    peer.does(&["removed", "--forget", "a"]);
    peer.kill();
    peer.start(&["daemon"]);
    peer.does(&["ipfs", "gc"]);
    peer.does(&["removed", "--restore", "a/b/c.txt"]);
    assert_eq!((peer.names("a"), peer.read("a/b/c.txt")), (vec!["b".into()], "c".into()));
}

#[test]
fn a_folder_goes_back_in_time_and_forward_again() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.does(&["add", &cluster.local("a", &[("sub/x", "old x"), ("y", "old y")])]);
    let before = Timestamp::now().to_string();
    peer.does(&["mkdir", "a/new"]);
    for (path, content) in
        [("a/sub/x", "new x"), ("a/y", "next y"), ("a/y", "new y"), ("a/new/z", "z"), ("outside", "o")]
    {
        peer.put(path, content);
    }
    peer.does(&["rm", "a/sub"]);
    let after = Timestamp::now().to_string();
    peer.does(&["rewind", "a", &before]);
    assert_eq!(peer.names("a"), ["sub", "y"]);
    assert_eq!(peer.does(&["cat", "a/sub/x", "a/y", "outside"]), "old xold yo");
    peer.does(&["rewind", "a", &after]);
    assert_eq!(peer.does(&["cat", "a/y", "a/new/z"]), "new yz");
}

#[test]
fn a_rewind_finds_empty_files_and_files_in_newer_folders() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "a"]);
    for (path, content) in [("a/empty", ""), ("a/moved", "m"), ("a/._mac", "x")] {
        peer.put(path, content);
    }
    let before = Timestamp::now().to_string();
    peer.put("a/empty", "filled");
    peer.does(&["mkdir", "a/new"]);
    peer.does(&["mv", "a/moved", "a/new"]);
    peer.does(&["rm", "a/new", "a/._mac"]);
    peer.does(&["rewind", "a", &before]);
    assert_eq!(["a/empty", "a/moved", "a/._mac"].map(|path| peer.read(path)), ["", "m", "x"]);
}

#[test]
fn a_link_follows_the_name_or_keeps_its_version() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.put("plan", "wrong");
    let links = [&["share", "plan"][..], &["share", "--follow", "plan"]]
        .map(|command| peer.does(command).replace(&peer.url(), ""));
    peer.put("plan", "right");
    peer.does(&["removed", "--empty"]);
    peer.does(&["ipfs", "gc"]);
    let shown = || links.each_ref().map(|link| peer.request("GET", link).expect("an answer"));
    assert_eq!(shown().map(|(_, text)| text), ["wrong", "right"]);
    assert_eq!(peer.does(&["share", "ls"]).matches("plan until").count(), 2);
    peer.does(&["rm", "plan"]);
    assert_eq!(shown().map(|(status, _)| status), [200, 404]);
}

#[test]
fn backups_and_exports_have_the_tree() {
    let (mut cluster, other) = (Cluster::of(1), Cluster::of(1));
    let [local, backup, export] = [
        cluster.local("a", &[("b/c", "c"), ("d", "d")]),
        cluster.local("backup", &[]),
        cluster.local("export", &[]),
    ];
    let peer = &mut cluster.peers[0];
    peer.does(&["add", &local]);
    peer.put("a/d", "new d");
    peer.does(&["mkdir", "a/empty"]);
    peer.does(&["quota", "a", "1MB"]);
    let all = |peer: &Peer| {
        (
            peer.json("GET", "/files/a?cid=true&search=%20"),
            peer.json("GET", "/removed"),
            peer.does(&["ls", "--pins"]),
            peer.read("a/d"),
        )
    };
    let before = all(peer);
    peer.does(&["backup", "--content", &backup]);
    for _ in 0..2 {
        other.peers[0].does(&["restore", &backup]);
        assert_eq!(all(&other.peers[0]), before);
    }
    other.peers[0].does(&["rm", "a/b/c", "a"]);
    other.peers[0].does(&["restore", &backup]);
    assert_eq!(other.peers[0].read("a/b/c"), "c");
    peer.stop();
    peer.does(&["state", "export", "-f", &export]);
    peer.does(&["state", "import", "-f", &export]);
    peer.does(&["state", "check"]);
    peer.start(&["daemon"]);
    let exported = std::fs::read(&export).expect("the export");
    assert!(!peer.ctl(&["state", "export", "-f", &export]).status.success());
    assert!(std::fs::read(&export).expect("the export") == exported, "a refused export changed the file");
    assert_eq!(all(peer), before);
}

#[test]
fn a_saved_list_brings_back_a_tree_with_more_lines_than_pins() {
    let cluster = Cluster::of(1);
    let names: Vec<String> = (0..400).map(|number| format!("f{number}")).collect();
    let local = cluster.local("a", &names.iter().map(|name| (&**name, &**name)).collect::<Vec<_>>());
    let (peer, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    peer.does(&["add", &local]);
    peer.does(&["backup", &backup]);
    let list = format!("{backup}/pinset-000001.ndjson");
    assert!(std::fs::read_to_string(&list).unwrap().lines().count() > 1);
    peer.does(&["rm", "a"]);
    peer.does(&["removed", "--empty"]);
    let message = peer.does(&["pin", "import", &list]);
    assert!(message.contains("1 added, 0 changed, 0 already there"), "{message}");
    assert_eq!(peer.read("a/f99"), "f99");
}
