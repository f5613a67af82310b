//! From a release without a tree: its named pins become the first files.

use crate::support;

use support::cluster::{cid_of, Peer, SECRET};
use support::files::becomes;
use support::older_build;

#[test]
fn named_pins_become_files_once_the_last_board_is_upgraded() {
    let Some(old) = older_build("0.7.0") else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let mut elder = Peer::init_by(&old, folder.path().join("old"), "attic", SECRET);
    let mut new = Peer::init(folder.path().join("new"), "new", SECRET);
    elder.start(&["daemon"]);
    new.start(&["daemon", "--bootstrap", &elder.address()]);
    let file = folder.path().join("f");
    let add = |content: &str, flags: &[&str]| {
        std::fs::write(&file, content).expect("a file");
        new.does(&[&["add", "-Q", "--wait", file.to_str().expect("UTF-8")], flags].concat())
    };
    let album = add("photo", &["-w", "--name", "album"]);
    add("1", &["--name", "twin.txt"]);
    add("2", &["--name", "twin.txt"]);
    let draft = add("draft", &["--name", "plan"]);
    add("final", &["--replace", "plan"]);
    add("brief", &["--name", "brief", "--expire-in", "24h"]);
    add("slash", &["--name", "a/b"]);
    new.json("POST", &format!("/pins/{}?name=absent", cid_of(1)));
    let link = new.does(&["share", "album/f"]).replace(&new.url(), "");
    becomes(true, || {
        String::from_utf8_lossy(&new.ctl(&["mkdir", "x"]).stdout).contains("(waiting for attic)")
    });
    let pins = new.pinned_cids();

    elder.stop();
    elder.start_as(&support::executable::executable(), &["daemon"]);
    becomes(true, || (new.log() + &elder.log()).contains("named pins are now in the file tree"));
    assert_eq!(new.names(""), ["album", "plan", "twin (2).txt", "twin.txt"]);
    assert_eq!(new.pinned_cids(), pins);
    assert_eq!([&["ls"][..], &["ls", "--pins"]].map(|command| new.does(command).lines().count()), [7, 3]);
    assert_eq!(new.does(&["cat", "album/f", "plan", "brief", "a/b"]), "photofinalbriefslash");
    assert_eq!(new.request("GET", &link), Ok((200, "photo".into())));
    new.does(&["versions", "plan", "--back-to", &draft]);
    new.put("album/g", "another");
    let older_command =
        std::process::Command::new(&old).args(["--host", &new.url(), "cat", "plan", "album/g"]).output();
    assert_eq!(older_command.expect("it starts").stdout, b"draftanother");
    new.does(&["rm", "album"]);
    new.refuses(&["cat", "album/f"], "no content has this name");
    new.does(&["removed", "--empty"]);
    assert!(!new.pinned_cids().contains(&album));
}
