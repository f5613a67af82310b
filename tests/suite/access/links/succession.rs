//! A link shows the file that was shared, and no other.

use super::{path_of, visit};
use crate::support::cluster::{Cluster, Peer};
use crate::support::files::becomes;
use crate::support::logins::{opened, Login};
use pinfold_base::clock::Timestamp;

fn share(peer: &Peer, path: &str) -> String {
    path_of(&peer.does(&["share", "--follow", path]))
}

fn versions(peer: &Peer, path: &str) -> usize {
    peer.json("GET", &format!("/versions/{path}")).as_array().expect("versions").len()
}

/// Performs one step on the drive: `PUT path`, `DELETE path`, or `from to` for a move.
fn act(login: &Login, peer: &Peer, step: &str) {
    let answer = match step.split_once(' ').expect("two words") {
        ("PUT", _) => login.dav(peer, step, &[], "new"),
        ("DELETE", _) => login.dav(peer, step, &[], ""),
        (from, to) => login.dav(peer, &format!("MOVE {from}"), &[("Destination", &format!("/dav/{to}"))], ""),
    };
    assert!(answer.status < 300, "{step}: {}", answer.text());
}

/// Renames `letter (2)` to `diary`, and checks that it shares neither links nor versions with `letter`.
fn check_apart(peer: &Peer, letters: usize) {
    peer.does(&["mv", "letter (2)", "diary"]);
    let [letter, diary] = ["letter", "diary"].map(|path| share(peer, path));
    peer.put("diary", "dear diary");
    let lists = ["letter", "diary"].map(|path| versions(peer, path));
    peer.does(&["rm", "letter"]);
    peer.put("diary", "a secret");
    assert_eq!([visit(peer, &letter), visit(peer, &diary)], [None, Some("a secret".into())]);
    assert_eq!(lists, [letters, 2]);
    for command in [&["rm", "diary"][..], &["removed", "--restore", "diary"], &["mv", "diary", "letter"]] {
        peer.does(command);
        assert_eq!(visit(peer, &letter), None, "{command:?}");
    }
    peer.put("letter", "another secret");
    assert_eq!([visit(peer, &letter), visit(peer, &diary)], [None, Some("another secret".into())]);
}

#[test]
fn a_restored_version_is_another_file() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    for content in ["first", "second", "third"] {
        peer.put("letter", content);
    }
    let id = peer.json("GET", "/removed")["results"][0]["id"].take();
    peer.json("POST", &format!("/removed/{}", id.as_str().expect("an id")));
    check_apart(peer, 2);
}

/// Creates `letter` and `letter (2)` with the same `line`, the id that a file's versions share.
fn make_copies(cluster: &Cluster) -> &Peer {
    let peer = &cluster.peers[0];
    let backup = cluster.path("backup").display().to_string();
    peer.put("letter", "first");
    peer.does(&["backup", "--content", &backup]);
    peer.put("letter", "second");
    Login::default().json(peer, "POST /removed/empty", "");
    peer.does(&["restore", &backup]);
    peer
}

#[test]
fn copies_with_a_common_line_do_not_lead_to_each_other() {
    check_apart(make_copies(&opened()), 1);
}

#[test]
fn copies_keep_their_own_versions_when_they_are_moved_or_deleted() {
    let cluster = opened();
    let peer = make_copies(&cluster);
    peer.put("letter", "third");
    peer.put("letter%20(2)", "dear diary");
    for step in ["letter note", "letter%20(2) diary", "diary diary~", "PUT diary", "DELETE diary~"] {
        act(&Login::default(), peer, step);
    }
    let lists = || ["note", "diary"].map(|path| versions(peer, path));
    assert_eq!(lists(), [2, 3]);
    peer.does(&["rm", "note"]);
    assert_eq!(lists(), [2, 3]);
    peer.does(&["mv", "diary", "note"]);
    assert_eq!(versions(peer, "note"), 3);
}

#[test]
fn copies_count_their_versions_apart() {
    let cluster = Cluster::with(1, |_, config| {
        config["cluster"]["versions_kept"] = 2.into();
        config["cluster"]["state_sync_interval"] = "200ms".into();
    });
    let peer = make_copies(&cluster);
    peer.put("letter%20(2)", "dear diary");
    for content in ["third", "fourth", "fifth"] {
        peer.put("letter", content);
    }
    becomes(3, || versions(peer, "letter"));
    assert_eq!(versions(peer, "letter%20(2)"), 2);
}

#[test]
fn only_one_users_save_in_one_folder_continues_a_file() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let (ann, tim) = (Login::named(peer, &["ann"]), Login::named(peer, &["tim"]));
    let stories = [
        ("ann @/doc @/Club/old,tim PUT @/doc,ann DELETE @/Club/old", false),
        ("ann @/doc @/Club/old,ann PUT @/doc,ann DELETE @/Club/old", false),
        ("ann @/doc @/old,tim PUT @/doc,ann DELETE @/old", false),
        ("ann @/doc @/old,tim PUT @/doc,tim DELETE @/old", false),
        ("ann @/doc @/old,share @/old,ann PUT @/doc,ann DELETE @/old", false),
        ("ann DELETE @/doc,tim PUT @/doc", false),
        ("ann PUT @/Club/new,ann DELETE @/doc,ann @/Club/new @/doc", false),
        ("tim PUT @/tmp,tim @/doc @/old,tim @/tmp @/doc,tim DELETE @/old", true),
        ("tim PUT @/doc.sb-1/doc,tim @/doc @/old,tim @/doc.sb-1/doc @/doc,tim DELETE @/old", true),
        ("tim PUT @/tmp,tim @/tmp @/doc", true),
    ];
    for (n, (story, is_save)) in stories.into_iter().enumerate() {
        peer.does(&["mkdir", "-p", &format!("{n}/Club"), &format!("{n}/doc.sb-1")]);
        let path = format!("{n}/doc");
        peer.put(&path, "shared");
        let mut link = share(peer, &path);
        for step in story.replace('@', &n.to_string()).split(',') {
            match step.split_once(' ').expect("a name") {
                ("share", path) => link = share(peer, path),
                (who, step) => act(if who == "ann" { &ann } else { &tim }, peer, step),
            }
        }
        let expected = if is_save { (Some("new".into()), 2) } else { (None, 1) };
        assert_eq!((visit(peer, &link), versions(peer, &path)), expected, "{story}");
    }
}

#[test]
fn a_link_stays_with_its_file_through_a_crash_and_a_rewind() {
    let mut cluster = opened();
    let (peer, board) = (&mut cluster.peers[0], Login::default());
    peer.put("doc", "first");
    let (link, before) = (share(peer, "doc"), Timestamp::now().to_string());
    act(&board, peer, "doc doc~");
    act(&board, peer, "PUT doc");
    peer.kill();
    peer.start(&["daemon"]);
    act(&board, peer, "DELETE doc~");
    act(&board, peer, "doc renamed");
    peer.put("renamed", "third");
    assert_eq!(visit(peer, &link), Some("third".into()));
    peer.does(&["rewind", "/", &before]);
    assert_eq!(visit(peer, &link), Some("first".into()));
}
