//! `get --force` into a folder that has files of its own.

use crate::support;

use serde_json::{json, Value};
use std::path::Path;
use support::cluster::Cluster;

fn read(folder: &str, name: &str) -> String {
    std::fs::read_to_string(Path::new(folder).join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

#[test]
fn force_overwrites_files_of_the_same_name_and_leaves_the_others() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let stored =
        [("a", "new a"), ("sub/b", "new b"), ("fresh/c", "c"), ("was a file/d", "d"), ("link/e", "e")];
    peer.does(&["add", &cluster.local("in/album", &stored)]);
    let own = [("mine", "1"), ("sub/mine", "2"), ("other/mine", "3")];
    let album = cluster.local("out/album", &own);
    cluster.local("out/album", &[("a", "old a"), ("was a file", "old"), ("sub/b/mine", "4")]);
    let outside = cluster.local("outside", &[("e", "not to be touched")]);
    std::os::unix::fs::symlink(&outside, Path::new(&album).join("link")).expect("a link");
    let out = cluster.local("out", &[]);
    let get = ["get", "--force", "-o", &out, "album"];

    peer.refuses(&get, "sub/b is a folder here but a file in the cluster");
    assert_eq!([read(&album, "a"), read(&album, "sub/b/mine")], ["old a", "4"]);

    std::fs::remove_dir_all(Path::new(&album).join("sub/b")).expect("removed");
    cluster.local("out/album", &[("sub/b", "old b")]);
    let saved: Value =
        serde_json::from_str(&peer.does(&[&["--enc", "json"], &get[..]].concat())).expect("JSON");
    assert_eq!(saved, json!({ "path": album, "files": 5, "bytes": 13 }));
    for (name, content) in stored.into_iter().chain(own) {
        assert_eq!(read(&album, name), content, "{name}");
    }
    assert_eq!(read(&outside, "e"), "not to be touched");
    assert_eq!(std::fs::read_dir(&out).expect("a folder").count(), 1, "nothing is left beside it");
}
