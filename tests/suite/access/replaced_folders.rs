//! Undoing, where a folder or file is no longer the one that it was.

use crate::support::cluster::Cluster;
use pinfold_base::clock::Timestamp;

#[test]
fn a_rewind_never_leaves_less_than_one_version() {
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    let add = |version| {
        board.does(&["add", "--into=Z", "--replace=site", &cluster.local("site", &[("page", version)])])
    };
    add("one");
    let (first, then) = (board.add_bytes("note", "first", &["--into=Z"]), Timestamp::now());
    add("two");
    let rewind = |folder| board.request("POST", &format!("/rewind/{folder}?to={then}")).unwrap();
    assert!(rewind("Z/site").1.contains("rewind a folder above it"));
    board.refuses(&["removed", "--empty", "--limit=1"], "takes no --limit");
    board.does(&["removed", "--empty"]);
    board.put("Z/note", "second");
    board.does(&["pin", "rm", "--ns", &first]);
    assert_eq!(rewind("Z").1.matches("the present one stays").count(), 2);
    assert_eq!([board.read("Z/site/page"), board.read("Z/note")], ["two", "second"]);
}

#[test]
fn a_folder_that_is_restored_into_its_namesake_brings_its_settings() {
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    for command in ["mkdir -p F/sub", "keep F 1h", "quota F 1kB", "rm F", "mkdir F", "removed --restore F"] {
        board.does(&Vec::from_iter(command.split(' ')));
    }
    let stat = board.json("GET", "/files/F?format=stat");
    assert_eq!([&stat["keep"], &stat["quota"]], [3_600, 1_000]);
}
