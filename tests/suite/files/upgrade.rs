//! From a release without a tree: its named pins become the first files.

use crate::support;

use support::cluster::{cid_of, Peer, SECRET};
use support::files::becomes;
use support::older_build;

#[test]
#[ignore = "slow: needs an older release"]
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
    // Pin timestamps have a resolution of one second.
    let second = pinfold_base::clock::Timestamp::now().secs;
    becomes(true, || pinfold_base::clock::Timestamp::now().secs > second);
    add("2", &["--name", "twin.txt"]);
    add("unique", &["--name", "twin (2).txt"]);
    let draft = add("draft", &["--name", "plan"]);
    add("final", &["--replace", "plan"]);
    add("brief", &["--name", "brief", "--expire-in", "24h"]);
    add("slash", &["--name", "a/b"]);
    new.json("POST", &format!("/pins/{}?name=absent", cid_of(1)));
    let link = new.does(&["share", "album/f"]).replace(&new.url(), "");
    let unpinned = add("unpinned", &["--name", "unpinned"]);
    new.does(&["share", "unpinned"]);
    new.does(&["pin", "rm", &unpinned]);
    becomes(true, || {
        String::from_utf8_lossy(&new.ctl(&["mkdir", "x"]).stderr).contains("(waiting for attic)")
    });
    let pins = new.pinned_cids();

    elder.stop();
    elder.start_as(&support::executable::executable(), &["daemon"]);
    becomes(true, || (new.log() + &elder.log()).contains("named pins are now in the file tree"));
    assert_eq!(new.names(""), ["album", "plan", "twin (2).txt", "twin (3).txt", "twin.txt"]);
    assert_eq!(new.does(&["cat", "twin.txt", "twin (2).txt", "twin (3).txt"]), "2unique1");
    assert!((new.log() + &elder.log()).contains("is now \"twin (3).txt\""));
    assert_eq!(new.pinned_cids(), pins);
    assert_eq!([&["ls"][..], &["ls", "--pins"]].map(|command| new.does(command).lines().count()), [8, 3]);
    assert_eq!(new.does(&["cat", "album/f", "plan", "brief", "a/b"]), "photofinalbriefslash");
    assert_eq!(new.request("GET", &link), Ok((200, "photo".into())));
    new.does(&["versions", "plan", "--back-to", &draft]);
    new.put("album/g", "another");
    let older_command =
        std::process::Command::new(&old).args(["--host", &new.url(), "cat", "plan", "album/g"]).output();
    assert_eq!(older_command.expect("it starts").stdout, b"draftanother");
    new.does(&["rm", "album"]);
    new.refuses(&["cat", "album/f"], "no content has this name");
    // One link has become a claim. The other, whose content was unpinned, has ended.
    becomes(1, || new.json("GET", "/links").as_array().expect("links").len());
    new.does(&["removed", "--empty"]);
    new.does(&["ipfs", "gc"]);
    assert_eq!(new.request("GET", &link), Ok((200, "photo".into())));
    new.does(&["share", "rm", new.json("GET", "/links")[0]["id"].as_str().expect("an id")]);
    becomes(false, || new.pinned_cids().contains(&album));
}

#[test]
#[ignore = "slow: needs an older release"]
fn an_unpin_moves_an_entry_of_a_release_without_claims_to_removed() {
    let Some(old) = older_build("0.11.1") else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let mut elder = Peer::init_by(&old, folder.path().join("old"), "attic", SECRET);
    let mut new = Peer::init(folder.path().join("new"), "new", SECRET);
    elder.start(&["daemon"]);
    new.start(&["daemon", "--bootstrap", &elder.address()]);
    let [mixed, later] = ["mixed", "later"].map(|name| elder.put(name, name));
    let unpin = |cid: &str, name: &str| {
        let message = String::from_utf8_lossy(&new.ctl(&["pin", "rm", "--wait", cid]).stderr).into_owned();
        assert!(
            message.contains("removed --forget") && !new.names("").contains(&name.to_owned()),
            "{message}"
        );
        new.does(&["ipfs", "gc"]);
        new.does(&["removed", "--restore", name]);
        assert_eq!(new.read(name), name);
    };
    unpin(&mixed, "mixed");

    elder.stop();
    elder.start_as(&support::executable::executable(), &["daemon"]);
    becomes(pinfold_state::version::SPOKEN, || new.consensus()["cluster_version"].take());
    new.does(&["pin", "add", "--name", "label", &later]);
    unpin(&later, "later");
}

#[test]
#[ignore = "slow: needs an older release"]
fn versions_in_a_list_of_a_release_without_a_tree_become_a_file_once_their_content_is_there() {
    let Some(program) = older_build("0.7.0") else { return };
    let cluster = support::cluster::Cluster::of(1);
    let new = &cluster.peers[0];
    let mut old = Peer::init_by(&program, cluster.path("old"), "old", &"ab".repeat(32));
    old.start(&["daemon"]);
    let local = cluster.local("local", &[("draft", "draft"), ("final", "final"), ("single", "single")]);
    let file = |name: &str| format!("{local}/{name}");
    let draft = old.does(&["add", "-Q", "--replace", "plan", &file("draft")]);
    old.does(&["add", "--replace", "plan", &file("final")]);
    old.does(&["add", &file("single")]);
    let list = cluster.path("list");
    std::fs::write(&list, old.request("GET", "/allocations").expect("a list").1).expect("written");
    let import = || new.does(&["pin", "import", list.to_str().expect("UTF-8")]);

    import();
    assert!(new.names("").is_empty());
    for name in ["draft", "final", "single"] {
        new.does(&["add", "--wait", "--expire-in", "24h", &file(name)]);
    }
    import();
    assert_eq!(new.names(""), ["plan"]);
    assert_eq!(new.read("plan"), "final");
    new.does(&["versions", "plan", "--back-to", &draft]);
    assert_eq!(new.read("plan"), "draft");
}

#[test]
#[ignore = "slow: needs an older release"]
fn the_command_line_of_a_release_without_claims_reads_the_overview() {
    let Some(old) = older_build("0.11.1") else { return };
    let cluster = support::cluster::Cluster::of(2);
    let peer = &cluster.peers[0];
    peer.put("f", "on one machine twice");
    becomes(true, || peer.does(&["overview"]).contains("on one machine"));
    let shown = std::process::Command::new(&old).args(["--host", &peer.url(), "overview"]).output();
    assert!(support::cluster::ok(shown.expect("it starts")).contains("with two boards"));
}

#[test]
#[ignore = "slow: needs an older release"]
fn a_version_that_an_earlier_release_has_restored_is_another_file() {
    let Some(old) = older_build("0.17.3") else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let mut peer = Peer::init_by(&old, folder.path().join("old"), "attic", SECRET);
    peer.start(&["daemon"]);
    let [first, second, third] = ["first", "second", "third"].map(|content| peer.put("letter", content));
    let id = peer.json("GET", "/removed")["results"][0]["id"].take();
    peer.json("POST", &format!("/removed/{}", id.as_str().expect("an id")));
    peer.does(&["mv", "letter (2)", "diary"]);
    let secret = peer.put("diary", "a secret");
    peer.does(&["mv", "letter", "note"]);
    peer.does(&["rm", "diary"]);

    peer.stop();
    peer.start_as(&support::executable::executable(), &["daemon"]);
    for (path, cids) in [("note", [third, first]), ("diary", [secret, second])] {
        let versions = peer.json("GET", &format!("/versions/{path}"));
        let listed = versions.as_array().expect("versions").iter().map(|version| version["cid"].clone());
        assert_eq!(Vec::from_iter(listed), cids, "{path}");
    }
}
