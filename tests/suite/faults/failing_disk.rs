//! A board with a failing disk hands on all that it still has, and heals whatever its clients do.

use crate::support::cluster::{Cluster, Peer, SECRET};
use crate::support::damage::{files_below, overwrite};
use crate::support::files::becomes;
use crate::support::logins::Login;
use std::fs;
use std::io::Read as _;
use std::path::PathBuf;

fn store_files(peer: &Peer, extension: &str) -> Vec<PathBuf> {
    let mut files = files_below(&peer.folder.join("ipfs"));
    files.retain(|path| path.extension().is_some_and(|own| own == extension));
    files
}

#[test]
fn a_new_board_gets_every_file_behind_a_destroyed_one() {
    let cluster = Cluster::of(1);
    let video = String::from_iter((0..200).map(|frame| format!("frame {frame:094}")));
    let photos = Vec::from_iter((0..100).map(|n| format!("<photo{n}>")));
    let files = Vec::from_iter(
        photos.iter().map(|photo| (&photo[1..photo.len() - 1], &photo[..])).chain([("a-video", &video[..])]),
    );
    let old = &cluster.peers[0];
    old.does(&["add", "--wait", "--chunker=size-100", &cluster.local("album", &files)]);
    let path = &store_files(old, "blocks")[0];
    let mut bytes = fs::read(path).unwrap();
    Vec::from_iter(memchr::memmem::find_iter(&bytes, b"frame")).into_iter().for_each(|at| bytes[at] ^= 1);
    fs::write(path, bytes).unwrap();

    let mut new = Peer::init(cluster.path("new"), "new", SECRET);
    new.start(&["daemon", "--bootstrap", &old.address()]);
    becomes(photos.len(), || {
        let stored = fs::read(&store_files(&new, "blocks")[0]).unwrap();
        memchr::memmem::find_iter(&stored, b"<photo").count()
    });
}

#[test]
fn lost_folder_blocks_are_rebuilt_from_the_tree() {
    let cluster = Cluster::of(1);
    let (peer, files) = (&cluster.peers[0], [("outer-name", "one"), ("inner/inner-name", "two")]);
    let cid = peer.does(&["add", "-Q", "--wait", &cluster.local("album", &files)]);
    peer.put("album/inner/later", "three");
    for name in [b"outer-name", b"inner-name"] {
        overwrite(&peer.folder.join("ipfs"), name);
    }
    peer.does(&["scrub"]);
    becomes(2, || peer.log().matches("rebuilt the lost folder block").count());
    peer.wait_status(&cid, "pinned", 1);
    assert_eq!(peer.does(&["cat", &format!("{cid}/inner/inner-name")]), "two");
}

#[test]
fn a_folder_whose_block_cannot_be_rebuilt_is_listed_as_lost() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let cid = peer.does(&["add", "-Q", "--wait", &cluster.local("album", &[("first-name", "one")])]);
    peer.does(&["mv", "album/first-name", "album/renamed"]);
    overwrite(&peer.folder.join("ipfs"), b"first-name");
    peer.does(&["scrub"]);
    let line = format!("0/1  pin {cid} (another part of the folder that was added with /album/renamed)");
    becomes(line, || peer.does(&["ls", "--lost"]));
}

#[test]
fn an_older_copy_of_the_store_at_the_same_path_is_pointed_out() {
    const WARNING: &str = "holds less than at the last stop";
    let mut cluster = Cluster::of(1);
    let (older, peer) = (cluster.path("older"), &mut cluster.peers[0]);
    let store = peer.folder.join("ipfs");
    peer.stop();
    assert!(std::process::Command::new("cp").arg("-a").args([&store, &older]).status().unwrap().success());
    peer.start(&["daemon"]);
    peer.put("note", "milk");
    peer.stop();
    assert!(!peer.log().contains(WARNING));
    fs::remove_dir_all(&store).and_then(|()| fs::rename(&older, &store)).unwrap();
    peer.start(&["daemon"]);
    becomes(true, || peer.log().contains(WARNING));
}

#[test]
#[ignore = "slow: waits for the lost block"]
fn a_file_that_was_moved_out_outlives_its_deleted_folder_and_that_folders_lost_block() {
    let cluster = Cluster::of(1);
    let (peer, files) = (&cluster.peers[0], [("best-photo", "one"), ("other", "two")]);
    let cid = peer.does(&["add", "-Q", "--wait", &cluster.local("album", &files)]);
    peer.does(&["mv", "album/best-photo", "best"]);
    overwrite(&peer.folder.join("ipfs"), b"best-photo");
    peer.does(&["rm", "album"]);
    peer.does(&["removed", "--empty"]);
    becomes(false, || peer.pinned_cids().contains(&cid));
    assert!(!peer.does(&["ipfs", "gc"]).contains("ERROR"));
    assert_eq!(peer.read("best"), "one");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_stalled_download_does_not_keep_a_damaged_index_from_being_rebuilt() {
    let mut cluster = Cluster::of(1);
    let film = String::from_iter((0..5_000).map(|frame| format!("{frame:08000}")));
    let local = cluster.local("films", &[("film", &film), ("note", "milk")]);
    let peer = &mut cluster.peers[0];
    peer.does(&["add", "--wait", "--chunker=size-8000", &local]);
    peer.stop();
    peer.start(&["daemon"]);
    let mut download = Login::default().begin(peer.rest(), "GET /files/films/film", 0);
    download.read_exact(&mut [0; 10_000]).unwrap();
    let table = &store_files(peer, "table")[0];
    fs::write(table, "garbage").unwrap();
    peer.does(&["scrub"]);
    // The client goes on slowly, so that its connection never times out.
    becomes(true, || {
        let _ = download.read(&mut [0; 1_000]);
        peer.log().contains("the disk with the blocks is back")
    });
    assert_eq!(peer.read("films/note"), "milk");
}
