//! What was deleted for good from a private folder stays private for as long as a board has its blocks.

use super::linking::hide_file;
use crate::public::restoring::restore_up_to;
use crate::support::cluster::{ok, Cluster, Peer};
use crate::support::files::becomes;
use crate::support::logins::{open_to_users, opened, Login};
use serde_json::json;

pub(super) fn is_refused(peer: &Peer, login: &Login, cid: &str) -> bool {
    let answer = login.post_file(peer, &format!("/api/v0/block/stat?offline=true&arg={cid}"), b"");
    answer.text().contains("belongs to a private folder")
}

/// Collects garbage, and waits until this board has looked at what it hides.
pub(super) fn collect(peer: &Peer) {
    let before = peer.rounds("hidden-garbage");
    peer.runs("ipfs gc --local");
    becomes(true, || peer.rounds("hidden-garbage") > before);
}

#[test]
fn its_cid_opens_nothing_until_a_collection() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let diary = hide_file(peer).0.to_string();
    let files = [("sub/will", "to my cat"), ("letter", "dear bank")];
    let folder = peer.does(&["add", "-Q", "--into", "own", &cluster.local("papers", &files)]);
    let will = peer.does(&["ls", "--cid", "own/papers/sub/will"]);
    let (common, admin) = (peer.put("note", "for all"), peer.add_user("boss", &[]));
    peer.runs("rm own/diary own/papers note; removed --empty");
    becomes(0, || peer.pinned_cids().len());

    for cid in [&diary, &folder, &will] {
        let read = |api| admin.status(api, &format!("GET /ipfs/{cid}"));
        let pinned = admin.status(peer.rest(), &format!("POST /pins/{cid}"));
        assert_eq!([read(peer.rest()), read(peer.gateway()), pinned], [403; 3]);
    }
    let adoption = json!({ "path": ["got"], "cid": diary, "public": false });
    assert_eq!(admin.send(peer, "POST", "/kubo/files", &adoption).status, 403);
    assert_eq!(admin.ask(peer, &format!("GET /ipfs/{common}"), "").1, "for all");
    assert_eq!(peer.does(&["cat", &will]), "to my cat");

    let script = Login::named(peer, &["script"]);
    script.post_file(peer, "/api/v0/block/put", b"dear diary");
    assert_eq!([&script, &admin].map(|login| is_refused(peer, login, &diary)), [false, true]);

    collect(peer);
    becomes([false; 3], || [&diary, &folder, &will].map(|cid| is_refused(peer, &admin, cid)));
}

#[test]
fn the_same_content_stays_readable_in_a_common_folder_and_in_a_pin() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    hide_file(peer);
    let add = |name, flag, text| peer.does(&["add", "-Q", flag, &cluster.local(name, &[("file", text)])]);
    add("album", "--name=album", "a photo");
    let site = add("site", "--no-pin", "a script");
    peer.does(&["pin", "add", "--wait", &site]);
    let cids = ["a photo", "a script"].map(|text| peer.put("own/copy", text));
    peer.runs("rm own/copy; removed --empty");
    becomes(false, || cids.iter().any(|cid| peer.pinned_cids().contains(cid)));
    let admin = peer.add_user("boss", &[]);
    let read = cids.map(|cid| admin.ask(peer, &format!("GET /ipfs/{cid}"), "").1);
    assert_eq!(read, ["a photo", "a script"]);
}

#[test]
#[ignore = "slow: CPU time"]
fn it_stays_hidden_until_every_board_has_collected_it() {
    let mut cluster = Cluster::with(3, |_, config| open_to_users(config));
    let [first, second, third] = &mut cluster.peers[..] else { panic!("three peers") };
    let (diary, admin) = (hide_file(first).0.to_string(), first.add_user("boss", &[]));
    first.wait_status(&diary, "pinned", 3);
    third.stop();
    first.runs("rm own/diary; removed --empty");
    collect(second);
    collect(first);
    assert!(!first.stores(&diary) && is_refused(first, &admin, &diary));

    third.start(&["daemon"]);
    first.wait_candidates(3);
    collect(first);
    assert_eq!(admin.status(first.rest(), &format!("GET /ipfs/{diary}")), 403);
    collect(third);
    becomes(false, || is_refused(first, &admin, &diary));
}

#[test]
fn what_is_unpinned_in_a_restricted_folder_stays_hidden() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let diary = hide_file(peer).0.to_string();
    let folder =
        peer.does(&["add", "-Q", "--into", "own", &cluster.local("papers", &[("will", "to my cat")])]);
    let (will, admin) = (peer.does(&["ls", "--cid", "own/papers/will"]), peer.add_user("boss", &[]));
    peer.runs(&format!("pin rm {diary}; pin rm {folder}"));
    peer.wait_rounds("tree-update", 1);
    assert_eq!(
        [diary, folder, will].map(|cid| admin.status(peer.rest(), &format!("GET /ipfs/{cid}"))),
        [403; 3]
    );
}

#[test]
#[ignore = "slow: CPU time"]
fn after_a_collection_every_board_serves_what_a_plain_pin_has_too() {
    let cluster = Cluster::with(2, |_, config| open_to_users(config));
    let [holder, other] = &cluster.peers[..] else { panic!("two peers") };
    hide_file(holder);
    let site = holder.does(&["add", "-Q", "--no-pin", &cluster.local("site", &[("file", "a script")])]);
    holder.runs(&format!("pin add --wait -r 1 --allocations {} {site}", holder.id()));
    let (cid, admin) = (holder.put("own/copy", "a script"), holder.add_user("boss", &[]));
    holder.runs("rm own/copy; removed --empty");
    collect(other);
    collect(holder);
    becomes("a script", || admin.ask(other, &format!("GET /ipfs/{cid}"), "").1);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_preview_that_a_private_file_has_lost_opens_nothing_until_a_collection() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    hide_file(peer);
    let admin = peer.add_user("boss", &[]);
    let attach = |path: &str, picture: &str| {
        let before = peer.lines("/allocations?tree=true");
        assert_eq!(Login::default().ask(peer, &format!("PUT /previews/{path}"), picture).0, 204);
        let mut pins = peer.lines("/allocations?tree=true");
        pins.retain(|pin| before.iter().all(|known| known["cid"] != pin["cid"]));
        pins[0]["cid"].as_str().expect("a CID").to_owned()
    };
    let file = peer.add_bytes("single", "alone", &["--into", "own"]);
    let folder =
        peer.does(&["add", "-Q", "--into", "own", &cluster.local("papers", &[("letter", "dear bank")])]);
    peer.put("note", "for all");
    let common = attach("note", "GIF89a common");
    let hidden = [("diary", 1), ("diary", 2), ("single", 3), ("papers/letter", 4)]
        .map(|(path, number)| attach(&format!("own/{path}"), &format!("GIF89a {number}")));
    let read = |cid| admin.status(peer.rest(), &format!("GET /ipfs/{cid}"));
    assert_eq!(read(&hidden[0]), 403, "the replaced one");
    peer.runs(&format!("pin rm --ns {file}; pin rm --ns {folder}"));
    assert_eq!([&hidden[2], &hidden[3]].map(read), [403; 2], "those of unpinned files");
    peer.runs("rm own/diary note; removed --empty");
    becomes(0, || peer.lines("/allocations?tree=true").len());
    assert_eq!((hidden.each_ref().map(read), read(&common)), ([403; 4], 200));

    collect(peer);
    becomes([false; 4], || hidden.each_ref().map(|cid| is_refused(peer, &admin, cid)));
}

#[test]
#[ignore = "slow: CPU time"]
fn what_a_restore_refuses_opens_nothing_until_a_collection() {
    let cluster = opened();
    let (peer, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    let diary = hide_file(peer).0.to_string();
    let files = [("letter", "hi"), ("sub/will", "all that I have goes to my cat")];
    peer.does(&["add", "--into", "own", &cluster.local("papers", &files)]);
    let (will, admin) = (peer.does(&["ls", "--cid", "own/papers/sub/will"]), peer.add_user("boss", &[]));
    peer.runs(&format!("backup --content {backup}; rm own/diary own/papers; removed --empty"));
    becomes(0, || peer.pinned_cids().len());
    collect(peer);
    becomes([false; 2], || [&diary, &will].map(|cid| is_refused(peer, &admin, cid)));

    peer.runs("quota own 5B");
    peer.refuses(&["restore", &backup], "own/diary");
    assert_eq!([&diary, &will].map(|cid| admin.status(peer.rest(), &format!("GET /ipfs/{cid}"))), [403; 2]);
    peer.runs(&format!("quota own 1MB; restore {backup}"));
    assert_eq!(peer.does(&["cat", "own/papers/sub/will"]), files[1].1);
}

#[test]
#[ignore = "slow: CPU time"]
fn what_a_restore_leaves_inside_an_added_folder_opens_nothing() {
    let source = opened();
    let (peer, backup) = (&source.peers[0], source.local("backup", &[]));
    hide_file(peer);
    let files = [("letter", "hi"), ("sub/will", "all that I have goes to my cat")];
    peer.does(&["add", "--into", "own", &source.local("papers", &files)]);
    let will = peer.does(&["ls", "--cid", "own/papers/sub/will"]);
    peer.does(&["backup", "--content", &backup]);
    let stream = peer.ctl(&["backup", "--content", "-"]).stdout;
    for last_back in [Some("own"), Some("own/papers/letter"), None] {
        let mut cluster = opened();
        cluster.peers[0].split_batches();
        let peer = &cluster.peers[0];
        let admin = peer.add_user("boss", &[]);
        if let Some(path) = last_back {
            restore_up_to(peer, &backup, path);
            peer.runs("restore --discard");
        } else {
            ok(peer.fed(&["restore", "--only", "own/papers/letter", "-"], &stream));
        }
        assert_eq!(admin.status(peer.rest(), &format!("GET /ipfs/{will}")), 403, "{last_back:?}");
        peer.runs(&format!("restore --no-accounts {backup}"));
        assert_eq!(peer.read("own/papers/sub/will"), files[1].1, "{last_back:?}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn what_a_restore_sends_under_the_claim_of_another_opens_nothing() {
    let source = opened();
    let (peer, daily) = (&source.peers[0], source.local("daily", &[]));
    hide_file(peer);
    // More files than one line names.
    let texts = Vec::from_iter((0..510).map(|n| (format!("sub/{n:03}"), format!("private text {n}"))));
    let mut files = Vec::from_iter(texts.iter().map(|(path, text)| (path.as_str(), text.as_str())));
    files.push(("letter", "hi"));
    peer.does(&["add", "--into", "own", &source.local("papers", &files)]);
    let cids =
        [0, 498, 499, 500, 509].map(|n| peer.does(&["ls", "--cid", &format!("own/papers/sub/{n:03}")]));
    let stream = peer.ctl(&["backup", "--content", "-"]).stdout;
    peer.runs(&format!("mkdir later; backup {daily}"));

    let mut target = opened();
    target.peers[0].split_batches();
    let peer = &target.peers[0];
    let admin = peer.add_user("boss", &[]);
    let only = |from| ["restore", "--only", "own/papers/letter", from];
    for commits in (1..).take_while(|_| peer.names("").iter().all(|name| name != "own")) {
        peer.stopping_after(commits, || peer.refuses(&only(&daily), "PINFOLD_TEST_COMMITS"));
    }
    ok(peer.fed(&only("-"), &stream));
    peer.does(&only(&daily));
    assert_eq!(cids.map(|cid| admin.status(peer.rest(), &format!("GET /ipfs/{cid}"))), [403; 5]);
    assert_eq!(peer.read("own/papers/letter"), "hi");
}

#[test]
#[ignore = "slow: CPU time"]
fn what_an_import_leaves_inside_an_added_folder_opens_nothing() {
    let source = opened();
    let (peer, backup) = (&source.peers[0], source.local("backup", &[]));
    hide_file(peer);
    let papers = source.local("papers", &[("letter", "hi"), ("sub/will", "all that I have goes to my cat")]);
    peer.runs(&format!("add --into own {papers}; rm own/diary; removed --empty; backup {backup}"));
    let will = peer.does(&["ls", "--cid", "own/papers/sub/will"]);
    let import = ["pin", "import", &format!("{backup}/pinset-000001.ndjson")];
    for is_stopped in [false, true] {
        let mut target = opened();
        target.peers[0].split_batches();
        let peer = &target.peers[0];
        hide_file(peer);
        let admin = peer.add_user("boss", &[]);
        peer.runs(&format!("rm own/diary; removed --empty; add --no-pin {papers}"));
        if is_stopped {
            for commits in (1..).take_while(|_| peer.names("own").is_empty()) {
                peer.stopping_after(commits, || peer.refuses(&import, "PINFOLD_TEST_COMMITS"));
            }
        } else {
            peer.runs("quota own 5B");
            peer.refuses(&import, "own/papers/sub/will");
        }
        peer.runs("restore --discard");
        assert_eq!(admin.status(peer.rest(), &format!("GET /ipfs/{will}")), 403, "{is_stopped}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restore_hides_no_file_of_an_added_folder_that_is_common_by_now() {
    let cluster = opened();
    let (peer, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    hide_file(peer);
    let admin = peer.add_user("boss", &[]);
    let files = [("gone", "one"), ("letter", "two"), ("sub/will", "three")];
    let folder = peer.does(&["add", "-Q", "--into", "own", &cluster.local("papers", &files)]);
    let cids = ["letter", "sub"].map(|name| peer.does(&["ls", "--cid", &format!("own/papers/{name}")]));
    peer.runs(&format!("backup --content {backup}; mv own/papers /; rm papers/gone; removed --empty"));
    becomes(false, || peer.pinned_cids().contains(&folder));
    peer.does(&["restore", &backup]);
    assert_eq!(admin.ask(peer, "POST /backup/blocks", &json!(cids).to_string()).0, 200);
}

#[test]
#[ignore = "slow: CPU time"]
fn an_unpinned_common_folder_opens_no_private_copy() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let admin = peer.add_user("boss", &[]);
    hide_file(peer);
    let trip = cluster.local("trip", &[("a", "one"), ("z", "two")]);
    let folder = peer.does(&["add", "-Qr", &trip]);
    peer.runs(&format!("add --into own {trip}/z; pin rm {folder}"));
    assert_eq!(admin.status(peer.rest(), &format!("GET /ipfs/{folder}/z")), 403);
}
