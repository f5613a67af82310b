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

#[test]
fn a_restored_folder_does_not_shorten_the_retention_of_the_files_that_it_joins() {
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    for command in
        ["mkdir -p F/short F/long", "keep F/short 1h", "keep F/long 52w", "rm F", "mkdir -p F/short F/long"]
    {
        board.does(&Vec::from_iter(command.split(' ')));
    }
    board.put("F/short/a", "a");
    board.put("F/long/b", "b");
    let keep = |name| board.json("GET", &format!("/files/F/{name}?format=stat"))["keep"].as_u64();
    let inherited = keep("short");
    board.does(&["removed", "--restore", "F"]);
    assert_eq!([keep("short"), keep("long")], [inherited, Some(52 * 7 * 86_400)]);
}
