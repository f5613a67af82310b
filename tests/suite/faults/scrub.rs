//! Blocks that go bad on a board's disk: how they are found, repaired and reported.

use crate::support;

use serde_json::{json, Value};
use std::os::unix::fs::FileExt;
use std::path::Path;
use support::browser::Browser;
use support::cluster::{cid_of, Cluster, Peer};
use support::damage::{files_below, overwrite};
use support::fake_kubo::{free_port, DaemonBehaviour, FakeKubo};
use support::files::becomes;
use support::logins::open_to_users;
use support::node_cluster::{error_of, listed, Node, NodeCluster};

/// A one-block text that shares no line with the text for any other name.
pub(super) fn text(name: &str) -> String {
    format!("<{name}>\n").repeat(200)
}

fn damage(peer: &Peer, name: &str) {
    overwrite(&Path::new(peer.path()).join("ipfs"), text(name).as_bytes());
}

/// Adds the folder `album` with these files, and waits for its copies. Returns its CID.
pub(super) fn add_album(cluster: &Cluster, names: &[&str]) -> String {
    let texts: Vec<String> = names.iter().map(|name| text(name)).collect();
    let files: Vec<(&str, &str)> = names.iter().copied().zip(texts.iter().map(String::as_str)).collect();
    let cid = cluster.peers[0].does(&["add", "-Q", &cluster.local("album", &files)]);
    cluster.peers[0].wait_status(&cid, "pinned", cluster.peers.len());
    cid
}

fn scrub_of(peer: &Peer) -> Value {
    let boards = peer.json("GET", "/scrub");
    boards
        .as_array()
        .expect("boards")
        .iter()
        .find(|board| board["peer"] == peer.id())
        .expect("itself")
        .clone()
}

fn concerns(peer: &Peer) -> Vec<String> {
    let overview = peer.json("GET", "/overview");
    let all = overview["attention"].as_array().expect("a list").iter();
    let concerns = all.map(|one| one["concern"].as_str().expect("a concern").to_owned());
    concerns.filter(|concern| ["lost", "short", "disk"].contains(&concern.as_str())).collect()
}

#[test]
fn after_a_scrub_of_three_damaged_boards_each_has_everything() {
    let mut cluster = Cluster::of(3);
    let names = ["first", "second", "third", "twice"];
    let album = add_album(&cluster, &names);
    cluster.peers.iter().zip(names).for_each(|(peer, name)| damage(peer, name));
    cluster.peers[..2].iter().for_each(|peer| damage(peer, "twice"));
    // The folder's own block, which holds the names.
    overwrite(&Path::new(cluster.peers[2].path()).join("ipfs"), b"\x12\x06second");

    cluster.peers[0].ctl(&["scrub", "--wait"]);
    for peer in &cluster.peers {
        let counts = || ["damaged", "repaired", "unrepaired"].map(|count| scrub_of(peer)[count].take());
        becomes([2, 2, 0], counts);
    }
    cluster.peers[0].wait_status(&album, "pinned", 3);
    let overview = cluster.peers[1].does(&["overview"]);
    assert_eq!(overview.matches("UTC, 2 blocks repaired so far").count(), 3, "{overview}");
    assert!(overview.contains("1 pin with several copies on one machine"), "{overview}");

    cluster.peers.iter_mut().for_each(Peer::kill);
    for peer in &mut cluster.peers {
        // It cannot become ready without a majority, but it serves what it has.
        peer.spawn(&["daemon"]);
        becomes(true, || peer.ctl(&["id"]).status.success());
        for name in names {
            assert_eq!(peer.does(&["cat", &format!("{album}/{name}")]), text(name).trim());
        }
        peer.kill();
    }
}

#[test]
fn a_copy_does_not_count_until_its_block_is_back() {
    let mut cluster = Cluster::of(3);
    let album = add_album(&cluster, &["good", "bad"]);
    cluster.peers[2].stop();
    cluster.peers[..2].iter().for_each(|peer| damage(peer, "bad"));
    for peer in &cluster.peers[..2] {
        peer.does(&["recover", "--local", &album]);
        assert_eq!(listed(peer, &album), "pin_error");
    }
    cluster.peers[0].kill();
    cluster.peers[0].start(&["daemon"]);
    let peer = &cluster.peers[0];
    becomes(true, || error_of(&peer.json("GET", &format!("/pins/{album}")), peer).contains("damaged"));
    becomes("0/2  /album/bad", || peer.does(&["ls", "--lost"]));
    assert_eq!(scrub_of(peer)["unrepaired"], 1);

    cluster.peers[2].start(&["daemon"]);
    cluster.peers[0].wait_status(&album, "pinned", 3);
    assert_eq!(cluster.peers[0].does(&["ls", "--lost", "--at-risk"]), "");
}

#[test]
#[ignore = "slow: drives a browser"]
fn a_block_that_no_board_has_is_reported_by_path_until_it_is_uploaded_again() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let album = add_album(&cluster, &["good", "bad", "unnoticed"]);
    damage(peer, "bad");
    peer.refuses(&["scrub", "--wait"], "1 still damaged");
    assert_eq!(peer.does(&["ls", "--lost"]), "0/1  /album/bad");
    assert_eq!(peer.does(&["ls", "--lost", "album/good"]), "");
    becomes(["lost"], || concerns(peer));
    peer.refuses(&["doctor"], "ls --lost");

    // The lost block is a leaf, so garbage collection can still tell which blocks are unreferenced.
    peer.does(&["add", "--no-pin", &cluster.local("litter", &[("litter", "litter")])]);
    becomes(true, || peer.does(&["ipfs", "gc"]).contains("baf"));

    if let Some(browser) = Browser::open() {
        browser.visit(&format!("{}/#/boards", peer.url()));
        browser.wait("document.querySelector('#lost:not([hidden]) li')?.textContent.includes('album/bad')");
        browser.wait("document.querySelector('#boards .scrub')?.textContent.includes('1 still damaged')");
        browser.picture("lost-files");
    }

    damage(peer, "unnoticed");
    peer.does(&["add", &cluster.local("again", &[("a", &text("bad")), ("b", &text("unnoticed"))])]);
    peer.wait_status(&album, "pinned", 1);
    assert_eq!([peer.read("album/bad"), peer.read("album/unnoticed")], [text("bad"), text("unnoticed")]);
    becomes(0, || concerns(peer).len());
}

#[test]
#[ignore = "slow: CPU time"]
fn a_user_sees_no_lost_file_of_another() {
    let cluster = Cluster::with(1, |_, config| open_to_users(config));
    let peer = &cluster.peers[0];
    let [ann, bob] = ["Ann", "bob"].map(|name| peer.add_user(name, &[]));
    ann.dav(peer, "PUT Ann/diary", &[], text("diary"));
    peer.wait_status(&peer.does(&["ls", "--cid", "Ann/diary"]), "pinned", 1);
    damage(peer, "diary");
    peer.does(&["scrub"]);
    let lost = |login: &support::logins::Login| {
        support::http::send(peer.rest(), "GET", "/health/files", &login.0, None).expect("an answer").text()
    };
    becomes(true, || lost(&ann).contains("Ann/diary"));
    assert_eq!(lost(&bob), "");
}

#[test]
fn files_that_left_with_a_dead_board_are_lost_and_not_on_their_way() {
    let mut cluster = Cluster::of(3);
    cluster.peers[0].wait_candidates(3);
    let dead = cluster.peers[2].id();
    let file = format!("{}/only", cluster.local("one", &[("only", "only")]));
    cluster.peers[0].does(&["add", "--wait", "--rmin", "1", "--rmax", "1", "--allocations", &dead, &file]);
    cluster.peers[2].kill();
    let peer = &cluster.peers[0];
    becomes(true, || peer.ctl(&["peers", "rm", &dead]).status.success());
    becomes("0/1  /only", || peer.does(&["ls", "--lost"]));
    becomes([1, 0], || {
        ["lost", "awaited"].map(|group| peer.json("GET", "/health/content")[group]["count"].take())
    });
}

#[test]
fn the_background_pass_resumes_and_recurring_damage_raises_an_alert() {
    let mut cluster = Cluster::of(2);
    add_album(&cluster, &["first", "second", "third"]);
    for (name, repaired) in [("first", 1), ("second", 2)] {
        damage(&cluster.peers[1], name);
        cluster.peers[0].ctl(&["scrub", "--wait"]);
        becomes(repaired, || scrub_of(&cluster.peers[1])["repaired"].take());
    }
    becomes(0, || concerns(&cluster.peers[0]).len());

    let peer = &mut cluster.peers[1];
    let finished = scrub_of(peer)["finished"].take();
    peer.stop();
    damage(peer, "third");
    let file = Path::new(peer.path()).join("scrub.json");
    let mut ledger: Value = serde_json::from_slice(&std::fs::read(&file).expect("a ledger")).expect("JSON");
    // Move the pass to two seconds of running time before its last slice.
    ledger["pass"]["seconds"] = json!(28 * 24 * 3_600 - 2);
    std::fs::write(&file, ledger.to_string()).expect("written");
    peer.start(&["daemon"]);
    becomes(true, || scrub_of(peer)["finished"] != finished);
    becomes(["disk"], || concerns(&cluster.peers[0]));
    assert!(cluster.peers[0].does(&["overview"]).contains("replace its card"));
}

#[test]
fn a_damaged_block_in_kubo_is_fetched_again() {
    let Some(fold) = NodeCluster::of(2, Node::Kubo, |_, _| {}) else { return };
    let album = add_album(&fold.cluster, &["good", "bad"]);
    overwrite(fold.kubos[1].folder(), text("bad").as_bytes());
    fold.peer(0).ctl(&["scrub", "--wait"]);
    becomes([1, 1], || ["damaged", "repaired"].map(|count| scrub_of(fold.peer(1))[count].take()));
    fold.peer(0).wait_status(&album, "pinned", 2);
    assert_eq!(fold.kubos[1].ok(&["--offline", "cat", &format!("{album}/bad")]).trim(), text("bad").trim());
}

#[test]
fn a_pin_that_the_daemon_made_just_before_a_kill_is_still_removed() {
    let at = free_port();
    let daemon = FakeKubo::start(at, DaemonBehaviour::Good);
    let mut cluster = Cluster::with(3, |n, config| {
        if n == 2 {
            let address = format!("/ip4/127.0.0.1/tcp/{}", at.port());
            config["ipfs_connector"] = json!({ "ipfshttp": { "node_multiaddress": address } });
        }
    });
    let pin = format!("/pins/{}", cid_of(1));
    cluster.peers[0].json("POST", &pin);
    becomes(1, || daemon.pins().len());
    cluster.peers[2].kill();
    becomes(true, || cluster.peers[0].request("DELETE", &pin).is_ok_and(|(status, _)| status < 300));
    cluster.peers[2].start(&["daemon"]);
    becomes(0, || daemon.pins().len());
}

#[test]
fn a_board_with_a_damaged_block_file_or_index_starts_repairs_and_raises_an_alert() {
    let mut cluster = Cluster::of(2);
    let names = ["first", "second"];
    let album = add_album(&cluster, &names);
    let store = cluster.peers[1].folder.join("ipfs");
    let newest = || {
        files_below(&store)
            .into_iter()
            .filter(|path| path.extension().is_some_and(|end| end == "blocks"))
            .max()
    };
    let kinds: [(&str, fn(&std::fs::File, &Path)); 4] = [
        ("damaged header", |file, _| file.write_all_at(b"#", 0).expect("written")),
        ("is missing", |_, path| std::fs::remove_file(path).expect("removed")),
        ("too short", |file, _| file.set_len(file.metadata().expect("a file").len() - 100).expect("cut")),
        ("index was damaged", |file, _| file.write_all_at(&[0x55; 8_192], 0).expect("written")),
    ];
    for (n, (kind, damage)) in kinds.into_iter().enumerate() {
        let peer = &mut cluster.peers[1];
        // Make sure that the newest block file is not empty.
        peer.wait_status(&peer.put(&n.to_string(), text(kind)), "pinned", 2);
        let blocks = scrub_of(peer)["total"].take();
        peer.stop();
        let path =
            if kind.contains("index") { store.join("data.mdb") } else { newest().expect("a block file") };
        damage(&std::fs::File::options().write(true).open(&path).expect("a file"), &path);
        peer.start(&["daemon"]);
        becomes([blocks, json!(0)], || ["total", "unrepaired"].map(|field| scrub_of(peer)[field].take()));
        peer.wait_status(&album, "pinned", 2);
        becomes(["disk"], || concerns(peer));
        assert!(peer.does(&["overview"]).contains(kind), "{kind}");
    }
    cluster.peers[0].kill();
    assert_eq!(
        cluster.peers[1].does(&["cat", "album/first", "0", "1", "2"]).len(),
        ["first", "damaged header", "is missing", "too short"].map(text).concat().trim().len()
    );
}

#[test]
fn the_only_board_keeps_every_intact_file_of_a_short_block_file() {
    let mut cluster = Cluster::of(1);
    add_album(&cluster, &["first", "second"]);
    let peer = &mut cluster.peers[0];
    peer.wait_status(&peer.put("last", text("last")), "pinned", 1);
    peer.stop();
    let path = peer.folder.join("ipfs/00000001.blocks");
    let whole = std::fs::read(&path).expect("a block file");
    std::fs::write(&path, &whole[..whole.len() - 100]).expect("cut");
    peer.start(&["daemon"]);
    becomes("0/1  /last", || peer.does(&["ls", "--lost"]));
    peer.does(&["ipfs", "gc"]);
    assert_eq!(peer.read("album/second"), text("second"));
    let doctor = String::from_utf8_lossy(&peer.ctl(&["doctor"]).stdout).into_owned();
    assert!(doctor.contains("has damaged blocks"), "{doctor}");

    peer.stop();
    std::fs::write(&path, whole).expect("put back");
    peer.start(&["daemon"]);
    assert_eq!(peer.read("last"), text("last"));
    becomes("", || peer.does(&["ls", "--lost"]));
}
