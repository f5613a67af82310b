//! Three boards with files are upgraded one at a time while the old release's client keeps adding more.
//! Names, versions, links and contents must be the same afterwards, on every board.

use crate::support;

use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use support::cluster::{under_test, Peer, SECRET};
use support::executable::executable;
use support::files::becomes;
use support::older_build;

/// What users can see of the files that were there before the upgrade.
#[derive(Debug, PartialEq)]
struct ObservedState {
    contents: String,
    /// The CID and the bytes of each version of one name.
    versions: BTreeSet<(String, String)>,
    /// The status and body that each link returns.
    linked: Vec<(u16, String)>,
}

fn look(peer: &Peer, names: &[&str], links: &[String]) -> ObservedState {
    peer.json("GET", "/id?consistency=strong");
    let versions: Vec<Value> =
        serde_json::from_str(&peer.does(&["--enc", "json", "versions", "plan"])).expect("JSON");
    let version = |version: &Value| {
        let cid = version["cid"].as_str().expect("a CID");
        (cid.to_owned(), peer.does(&["cat", cid]))
    };
    ObservedState {
        contents: peer.does(&[&["cat"], names].concat()),
        versions: versions.iter().map(version).collect(),
        linked: links.iter().map(|link| peer.request("GET", link).expect("an answer")).collect(),
    }
}

/// Adds files that contain their own name, on each board in turn.
#[derive(Default)]
struct Writer {
    acknowledged: Mutex<Vec<String>>,
    stop: AtomicBool,
}

impl Writer {
    fn work(&self, program: &Path, urls: &[String], file: &Path) {
        for (n, url) in urls.iter().cycle().enumerate().take_while(|_| !self.stop.load(Ordering::Relaxed)) {
            let name = format!("written-{n}");
            std::fs::write(file, &name).expect("a file");
            let mut add = under_test(program);
            add.args(["--host", url, "--timeout", "10", "add", "-Q", "--name", &name]).arg(file);
            if add.output().expect("the executable starts").status.success() {
                self.acknowledged.lock().push(name);
            }
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
    }

    fn wait_for_more(&self) {
        let before = self.acknowledged.lock().len();
        becomes(true, || self.acknowledged.lock().len() >= before + 3);
    }
}

/// Stops the writer even if the test fails.
struct StopAtEnd<'a>(&'a Writer);

impl Drop for StopAtEnd<'_> {
    fn drop(&mut self) {
        self.0.stop.store(true, Ordering::Relaxed);
    }
}

fn three_boards(old: &Path, folder: &Path) -> Vec<Peer> {
    let mut peers: Vec<Peer> =
        ["p0", "p1", "p2"].map(|name| Peer::init_by(old, folder.join(name), name, SECRET)).into();
    peers[0].start(&["daemon"]);
    let bootstrap = peers[0].address();
    for peer in &mut peers[1..] {
        peer.start(&["daemon", "--bootstrap", &bootstrap]);
    }
    for peer in &peers {
        peer.wait_voters(3);
        peer.wait_candidates(3);
    }
    peers
}

fn upgrade(old: &Path, has_tree: bool) {
    let tmp = tempfile::tempdir().expect("a folder");
    let mut peers = three_boards(old, tmp.path());
    let first = &peers[0];
    let add = |content: &str, flags: &[&str]| first.add_bytes("f", content, &[&["--wait"], flags].concat());
    let share = |args: &[&str]| {
        let link: Value =
            serde_json::from_str(&first.does(&[&["--enc", "json", "share"], args].concat())).expect("JSON");
        link["path"].as_str().expect("a path").to_owned()
    };
    add("photo", &["-w", "--name", "album"]);
    add("single", &["--name", "one copy", "--rmin", "1", "--rmax", "1"]);
    add("draft", &["--name", "plan"]);
    let mut links = vec![share(&["album/f"]), share(&["plan"])];
    add("review", &["--replace", "plan"]);
    add("final", &["--replace", "plan"]);
    let mut names = vec!["album/f", "one copy", "plan"];
    if has_tree {
        first.does(&["mkdir", "drive"]);
        first.put("drive/note", "old note");
        links.push(share(&["--follow", "drive/note"]));
        first.put("drive/note", "new note");
        first.put("drive/binned", "binned");
        first.does(&["rm", "drive/binned"]);
        names.push("drive/note");
    }
    let before = look(first, &names, &links);
    assert!(before.contents.starts_with("photosinglefinal") && before.versions.len() == 3, "{before:?}");
    assert!(before.linked.iter().all(|(status, _)| *status == 200), "{before:?}");

    let writer = Writer::default();
    let urls: Vec<String> = peers.iter().map(Peer::url).collect();
    std::thread::scope(|scope| {
        scope.spawn(|| writer.work(old, &urls, &tmp.path().join("written")));
        let _stop = StopAtEnd(&writer);
        for peer in &mut peers {
            writer.wait_for_more();
            let (status, _) = peer.stop();
            assert!(status.success(), "{}", peer.log());
            writer.wait_for_more();
            *peer = Peer::fresh_by(&executable(), peer.folder.clone());
            peer.start(&["daemon"]);
        }
        for peer in &peers {
            becomes(pinfold_state::version::SPOKEN, || peer.consensus()["cluster_version"].clone());
            // Named pins become files in the background.
            becomes(true, || {
                ["album", "one copy", "plan"].iter().all(|name| peer.names("").contains(&name.to_string()))
            });
        }
        writer.wait_for_more();
    });

    let written = writer.acknowledged.into_inner();
    let cat: Vec<&str> = ["cat"].into_iter().chain(written.iter().map(String::as_str)).collect();
    for peer in &peers {
        assert_eq!(look(peer, &names, &links), before, "{}", peer.path());
        assert_eq!(peer.does(&cat), written.concat(), "{}", peer.path());
    }
    if has_tree {
        peers[1].does(&["removed", "--restore", "drive/binned"]);
        assert_eq!(peers[2].read("drive/binned"), "binned");
    }
}

#[test]
fn files_survive_an_upgrade_from_the_last_release() {
    let Some(old) = older_build(support::LAST_RELEASE) else { return };
    upgrade(&old, true);
}

#[test]
#[ignore = "slow: needs an older release"]
fn the_block_index_is_migrated_without_a_command_and_then_refused_by_0_17_3() {
    let Some(old) = older_build("0.17.3") else { return };
    let tmp = tempfile::tempdir().expect("a folder");
    let mut before = Peer::init_by(&old, tmp.path().join("p0"), "p0", SECRET);
    before.start(&["daemon"]);
    before.wait_candidates(1);
    before.put("note", "kept");
    before.stop();
    let mut after = Peer::fresh_by(&executable(), before.folder.clone());
    for line in ["the block index has been migrated", "the old block index has been deleted"] {
        after.start(&["daemon"]);
        assert_eq!(after.read("note"), "kept");
        becomes(true, || after.log().contains(line));
        after.stop();
        let index = || std::fs::read(after.folder.join("ipfs/data.mdb")).expect("a file");
        let migrated = index();
        let refusal = under_test(&old).args(["-c", after.path(), "daemon"]).output().expect("it runs");
        assert!(String::from_utf8_lossy(&refusal.stderr).contains("use the newer pinfold"), "{refusal:?}");
        assert!(index() == migrated);
        after.does(&["state", "check"]);
    }
}

#[test]
#[ignore = "slow: needs an older release"]
fn files_survive_an_upgrade_from_a_release_with_the_first_block_store() {
    let Some(old) = older_build("0.17.3") else { return };
    upgrade(&old, true);
}

#[test]
#[ignore = "slow: needs an older release"]
fn files_survive_an_upgrade_from_a_release_without_zones() {
    let Some(old) = older_build("0.13.0") else { return };
    upgrade(&old, true);
}

#[test]
#[ignore = "slow: needs an older release"]
fn files_survive_an_upgrade_from_a_release_without_claims() {
    let Some(old) = older_build("0.11.1") else { return };
    upgrade(&old, true);
}

#[test]
#[ignore = "slow: needs an older release"]
fn named_pins_survive_an_upgrade_from_a_release_without_files() {
    let Some(old) = older_build("0.7.0") else { return };
    upgrade(&old, false);
}
