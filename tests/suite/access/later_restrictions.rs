//! A restriction reaches what was removed, replaced or shared before it.

use crate::support::cluster::Peer;
use crate::support::files::becomes;
use crate::support::logins::{opened, Login};
use pinfold_base::clock::Timestamp;

#[test]
fn nothing_that_came_from_a_restricted_folder_shows_in_removed() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let (_, guest) = (board.add_user("ann", &[]), board.add_user("gus", &["--role=guest"]));
    for version in ["one", "two"] {
        board.does(&["add", "--replace=Tax", &cluster.local("Tax", &[("sub/early", version)])]);
    }
    board.does(&["rm", "Tax/sub/early"]);
    board.does(&["rm", "Tax/sub"]);
    let listed = || guest.json(board, "GET /removed", "")["results"].as_array().unwrap().len();
    assert!(listed() >= 2);
    board.does(&["access", "Tax", "--owner=ann"]);
    let cid = board.add_bytes("late", "unpinned", &["--into=Tax/2025"]);
    for command in
        [&["rm", "Tax/2025"][..], &["pin", "rm", "--ns", &cid], &["removed", "--forget", "Tax/2025"]]
    {
        board.does(command);
        assert_eq!(listed(), 0, "{command:?}");
    }
}

#[test]
fn a_private_folder_of_the_same_size_as_the_last_is_private_too() {
    let cluster = opened();
    let board = &cluster.peers[0];
    board.add_user("ann", &[]);
    let reader = Login::named(board, &["reader", "--read-only"]);
    for content in ["one", "two"] {
        board.does(&["add", "--into=ann", &cluster.local("papers", &[("a", content)])]);
        let cid = board.json("GET", "/files/ann/papers/a?format=stat")["cid"].take();
        assert_eq!(reader.status(board.rest(), &format!("GET /ipfs/{}", cid.as_str().unwrap())), 403);
        board.does(&["rm", "ann/papers"]);
        board.does(&["removed", "--empty"]);
    }
}

#[test]
fn the_author_of_a_link_and_the_new_owner_of_its_folder_can_revoke_it() {
    let cluster = opened();
    let board = &cluster.peers[0];
    board.add_user("admin", &[]);
    let [ann, tim] = ["ann", "tim"].map(|name| board.add_user(name, &["--role=member"]));
    board.does(&["mkdir", "Family"]);
    for follow in [false, true] {
        tim.json(board, &format!("POST /links?file=Family&follow={follow}"), "");
    }
    board.does(&["access", "Family", "--owner=ann"]);
    for (login, left) in [(&ann, 2), (&tim, 1)] {
        let links = login.json(board, "GET /links", "");
        assert_eq!(links.as_array().unwrap().len(), left);
        assert!(
            login.status(board.rest(), &format!("DELETE /links/{}", links[0]["id"].as_str().unwrap())) < 300
        );
    }
}

#[test]
fn moving_the_folder_around_a_restricted_one_does_not_open_it() {
    let cluster = opened();
    let board = &cluster.peers[0];
    board.add_user("ann", &[]);
    board.does(&["mkdir", "Tax", "ann/Old"]);
    board.does(&["access", "Tax", "--owner=ann"]);
    board.does(&["mv", "Tax", "ann/Old"]);
    board.refuses(&["mv", "ann/Old", "/"], "is restricted");
}

#[test]
fn another_folder_of_the_same_name_shows_its_owner_no_link() {
    let cluster = opened();
    let board = &cluster.peers[0];
    board.add_user("admin", &[]);
    let ann = board.add_user("ann", &["--role=member"]);
    for command in
        ["mkdir Older Family", "share Family", "rm Family", "mv Older Family", "access Family --owner=ann"]
    {
        board.does(&Vec::from_iter(command.split(' ')));
    }
    assert_eq!(ann.json(board, "GET /links", ""), serde_json::json!([]));
}

/// The top-level names that a user sees, without private folders.
fn seen_by(user: &Login, board: &Peer) -> Vec<String> {
    let listing = user.json(board, "GET /files/", "");
    let names = listing["entries"]
        .as_array()
        .expect("entries")
        .iter()
        .map(|entry| entry["name"].as_str().expect("a name"));
    names.filter(|name| !["ann", "bob"].contains(name)).map(str::to_owned).collect()
}

#[test]
fn an_earlier_version_of_a_folder_returns_with_its_later_restriction() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let [ann, bob] = ["ann", "bob"].map(|name| board.add_user(name, &["--role=member"]));
    for (name, restored) in [("A", "A"), ("B", "B/pay"), ("C", "")] {
        let add = |text| board.does(&["add", "--replace", name, &cluster.local(name, &[("pay", text)])]);
        add("one");
        let then = Timestamp::now();
        add("two");
        board.runs(&format!("access {name} --read=ann; keep {name} 1h; quota {name} 1kB"));
        match restored {
            "" => assert_eq!(board.request("POST", &format!("/rewind/?to={then}")).unwrap().0, 200),
            path => board.runs(&format!("removed --restore {path}")),
        }
        assert_eq!(seen_by(&bob, board), [""; 0], "{name}");
    }
    assert_eq!(seen_by(&ann, board), ["A", "A (2)", "B", "C"]);
    assert_eq!(["A (2)/pay", "B/pay (2)", "C/pay"].map(|path| board.does(&["cat", path])), ["one"; 3]);
    let stat = board.json("GET", "/files/C?format=stat");
    assert_eq!([&stat["keep"], &stat["quota"]], [3_600, 1_000]);
    board.refuses(&["add", "--replace=C", &format!("{}/pay", cluster.local("C", &[]))], "everyone would see");
}

#[test]
fn a_restriction_reaches_what_came_from_a_subfolder_that_is_gone() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let [ann, bob] = ["ann", "bob"].map(|name| board.add_user(name, &["--role=member"]));
    board.runs("mkdir -p R/sub");
    let [_, newer] = ["one", "two"].map(|text| board.put("R/sub/pay", text));
    board.runs("access R --write=ann; rm R/sub; removed --forget R/sub");
    // The folder's entries are deleted in the background, and with them the pin of the newer version.
    becomes(false, || board.pinned_cids().contains(&newer));
    let listed = |user: &Login| user.json(board, "GET /removed", "")["results"].as_array().unwrap().len();
    assert_eq!([listed(&ann), listed(&bob)], [1, 0]);
    board.runs("removed --restore R/sub/pay");
    assert_eq!(seen_by(&bob, board), [""; 0]);
}

#[test]
fn a_nested_folder_that_is_restored_in_parts_keeps_its_dormant_restriction() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let [_, bob] = ["ann", "bob"].map(|name| board.add_user(name, &["--role=member"]));
    board.runs("mkdir T ann/Old");
    for name in ["T/a", "T/b"] {
        board.put(name, name);
    }
    board.runs("access T --owner=ann; mv T ann/Old; rm ann/Old");
    board.runs("removed --restore ann/Old/T/a; removed --restore ann/Old; mv ann/Old/T /");
    assert_eq!(board.names("T"), ["a", "b"]);
    assert_eq!(seen_by(&bob, board), [""; 0]);
}

#[test]
fn a_restriction_outlasts_renaming_removing_and_replacing_its_folder() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let [_, bob] = ["ann", "bob"].map(|name| board.add_user(name, &["--role=member"]));
    for (name, change) in [("A", "mv A Z"), ("B", "rm B")] {
        let add = |text| board.does(&["add", "--replace", name, &cluster.local(name, &[("pay", text)])]);
        add("one");
        let then = Timestamp::now();
        add("two");
        board.runs(&format!("access {name} --read=ann; {change}"));
        assert_eq!(bob.json(board, "GET /removed", "")["count"], 0, "{change}");
        board.json("POST", &format!("/rewind/?to={then}"));
        assert_eq!(board.read(&format!("{name}/pay")), "one");
    }
    board.runs("mv A ann");
    board.does(&["add", "--into=ann", "--replace=A", &cluster.local("A", &[("pay", "three")])]);
    board.runs("mv ann/A /");
    assert_eq!(seen_by(&bob, board), [""; 0]);
}

#[test]
fn a_link_does_not_pass_to_a_restricted_folder_that_replaces_its_own() {
    let cluster = opened();
    let board = &cluster.peers[0];
    board.add_user("ann", &[]);
    board.runs("mkdir Open; mkdir Tax; access Tax --write=ann");
    board.put("Tax/form", "restricted");
    let link = board.json("POST", "/links?file=Open&follow=true");
    assert_eq!(board.dav("MOVE Tax", &[("Destination", "/dav/Open")], "").status, 204);
    assert_eq!(board.request("GET", &format!("{}/form", link["path"].as_str().unwrap())).unwrap().0, 404);
}

#[test]
fn removing_a_reader_ends_the_offer_of_a_restricted_folder() {
    let cluster = opened();
    let board = &cluster.peers[0];
    for user in ["ann", "eve"] {
        board.add_user(user, &[]);
    }
    board.runs(
        "mkdir Open; mkdir Tax; access Tax --write=ann --read=eve; mirror offer Open; mirror offer Tax",
    );
    let removed = board.ctl(&["user", "rm", "eve"]);
    let said = String::from_utf8_lossy(&removed.stderr);
    assert!(
        removed.status.success() && said.contains("\"Tax\" has ended") && !said.contains("Open"),
        "{said}"
    );
    let sources = board.report(&["mirror", "ls"]).1["sources"].take();
    let offered = sources.as_array().unwrap().iter().filter(|source| source["offered"] == true);
    assert_eq!(Vec::from_iter(offered.map(|source| source["path"].clone())), ["Open"]);
}

#[test]
fn restoring_into_a_folder_that_was_shared_meanwhile_gets_a_warning() {
    let cluster = opened();
    let board = &cluster.peers[0];
    board.runs("mkdir Trip");
    for (path, warns) in [("Trip/photo", true), ("photo", false)] {
        board.put(path, "blurred");
        board.runs(&format!("rm {path}; share --follow Trip"));
        let said = board.ctl(&["removed", "--restore", path]).stderr;
        assert_eq!(String::from_utf8_lossy(&said).contains("strangers may get it"), warns);
        assert_eq!(board.read(path), "blurred");
    }
}
