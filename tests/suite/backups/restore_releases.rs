//! Backups that earlier releases wrote, with every kind of pin, and backups of boards that still run them.

use crate::support;

use serde_json::{json, Value};
use std::path::Path;
use support::cluster::{Cluster, Peer, SECRET};
use support::executable::executable;
use support::files::becomes;
use support::http::send;
use support::logins::{open_to_users, Login, PASSWORD};
use support::older_build;

fn running(program: &Path) -> Cluster {
    let folder = tempfile::tempdir().expect("a folder");
    let mut peer = Peer::init_by(program, folder.path().join("old"), "old", SECRET);
    peer.start(&["daemon"]);
    peer.wait_candidates(1);
    Cluster { peers: vec![peer], folder }
}

fn upgrade(peer: &mut Peer) {
    peer.stop();
    *peer = Peer::fresh_by(&executable(), peer.folder.clone());
    peer.start(&["daemon"]);
    becomes(u64::from(pinfold_state::version::SPOKEN), || {
        peer.consensus()["cluster_version"].as_u64().unwrap_or(0)
    });
}

/// Gives `nf/x` two versions, without a folder `nf` before 0.12.
fn add_versions(old: &Cluster) {
    for version in ["first", "second"] {
        let local = old.local(version, &[("x", version)]);
        old.peers[0].does(&["add", "--wait", "--replace", "nf/x", &format!("{local}/x")]);
    }
}

fn assert_versions(peer: &Peer) {
    assert_eq!(peer.read("nf/x"), "second");
    assert_eq!(peer.json("GET", "/removed?search=nf/x")["count"], 1);
}

#[test]
#[ignore = "slow: needs an older release"]
fn every_kind_of_pin_comes_back_from_folders_and_streams() {
    for release in ["0.7.0", "0.11.1", "0.13.0", "0.17.3", support::LAST_RELEASE] {
        let Some(program) = older_build(release) else { return };
        let old = running(&program);
        let peer = &old.peers[0];
        let names = ["direct", "plain", "expiring", "requested"];
        let local = old.local("local", &names.map(|name| (name, name)));
        let store = |path: &str| peer.does(&["add", "-Q", "--no-pin", path]);
        let [direct, plain, expiring, requested] = names.map(|name| store(&format!("{local}/{name}")));
        let top = store(&old.local("top", &[("below", "not kept")]));
        for cid in [&direct, &top] {
            peer.does(&["pin", "add", "--wait", "--mode", "direct", "--name", "keepme", cid]);
        }
        peer.does(&["pin", "add", "--wait", "--metadata", "a=b", &plain]);
        peer.does(&["pin", "add", "--wait", "--expire-in", "48h", "--name", "brief", &expiring]);
        let request = json!({ "cid": requested, "name": "asked" }).to_string();
        assert_eq!(
            send(peer.pinning(), "POST", "/pins", &[], Some(request.as_bytes())).expect("an answer").status,
            202
        );
        peer.wait_status(&requested, "pinned", 1);
        peer.does(&["add", "--wait", &old.local("album", &[("a", "photo")])]);
        add_versions(&old);
        let backup = old.local("backup", &[]);
        peer.does(&["backup", "--content", &backup]);
        let stream = peer.ctl(&["backup", "--content", "-"]).stdout;
        let options = |peer: &Peer| -> Vec<Value> {
            let of = |pin: Value| json!([pin["name"], pin["mode"], pin["expire_at"], pin["metadata"]]);
            [&direct, &top, &plain, &expiring, &requested]
                .map(|cid| of(peer.json("GET", &format!("/allocations/{cid}"))))
                .into()
        };

        for from in [backup.as_str(), "-"] {
            let target = Cluster::of(1);
            let other = &target.peers[0];
            for _ in 0..2 {
                let done = other.fed(&["restore", from], &stream);
                assert!(done.status.success(), "{release} {from}: {done:?}");
                assert_eq!(options(other), options(peer), "{release} {from}");
                assert_eq!(other.pinned_cids(), peer.pinned_cids(), "{release} {from}");
                assert_versions(other);
            }
            other.does(&["ipfs", "gc"]);
            assert_eq!(
                other.does(&["cat", &direct, &plain, &expiring, &requested, "album/a"]),
                names.concat() + "photo"
            );
        }
    }
}

#[test]
#[ignore = "slow: needs an older release"]
fn an_upgrade_makes_a_file_of_a_path_with_versions() {
    for release in ["0.7.0", "0.11.1"] {
        let Some(program) = older_build(release) else { return };
        let mut old = running(&program);
        add_versions(&old);
        let peer = &mut old.peers[0];
        upgrade(peer);
        becomes(1, || peer.json("GET", "/removed")["count"].as_u64().unwrap_or(0));
        becomes("second", || peer.read("nf/x"));
        assert_versions(peer);
    }
}

#[test]
#[ignore = "slow: needs an older release"]
fn a_read_only_token_backs_up_an_old_board_whose_removed_user_leaves_nothing_to_the_next() {
    let Some(program) = older_build("0.11.1") else { return };
    let mut old = running(&program);
    let backup = old.local("backup", &[]);
    let peer = &mut old.peers[0];
    peer.stop();
    peer.edit(open_to_users);
    peer.start(&["daemon"]);
    peer.add_user("ann", &[]);
    peer.add_user("kim", &[]);
    peer.put("note", "milk");
    becomes(201, || peer.dav("PUT kim/diary", &[], "dear diary").status);
    peer.does(&["user", "rm", "kim"]);
    let token = peer.does(&["token", "add", "nas", "--read-only"]);
    let host = peer.rest().to_string();
    let saved = support::cluster::run([
        "--host",
        &host,
        "--force-http",
        "--basic-auth",
        &format!("nas:{token}"),
        "backup",
        "--content",
        &backup,
    ]);
    assert!(
        saved.status.success() && String::from_utf8_lossy(&saved.stdout).starts_with("saved 1 pins"),
        "{saved:?}"
    );

    upgrade(peer);
    peer.add_user("kim", &[]);
    assert_eq!(Login::basic("kim", PASSWORD).json(peer, "GET /files/kim", "")["entries"], json!([]));
    assert_eq!(peer.does(&["cat", "kim (removed)/diary"]), "dear diary");
}

#[test]
fn a_board_of_the_last_release_is_backed_up_and_restored_to() {
    back_up_and_restore(support::LAST_RELEASE, true);
}

#[test]
#[ignore = "slow: needs an older release"]
fn a_board_without_shared_archives_is_backed_up_and_restored_to() {
    back_up_and_restore("0.17.3", true);
}

#[test]
#[ignore = "slow: needs an older release"]
fn a_board_without_previews_of_restores_is_backed_up_and_restored_to() {
    back_up_and_restore("0.13.0", false);
}

fn back_up_and_restore(release: &str, has_dry_run: bool) {
    let Some(program) = older_build(release) else { return };
    let (source, target) = (running(&program), running(&program));
    source.peers[0].put("note", "milk");
    let backup = source.local("backup", &[]);
    let run = |cluster: &Cluster, args: [&str; 3]| {
        support::cluster::run(["-c", cluster.peers[0].path(), args[0], args[1], args[2]])
    };
    support::cluster::ok(run(&source, ["backup", "--content", &backup]));
    assert_eq!(run(&target, ["restore", "--dry-run", &backup]).status.success(), has_dry_run);
    assert!(target.peers[0].pinned_cids().is_empty());
    support::cluster::ok(run(&target, ["restore", "--no-accounts", &backup]));
    assert_eq!(target.peers[0].read("note"), "milk");
}
