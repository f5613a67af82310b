//! Tokens restricted to one folder, and what malware can do with an append-only token.

use crate::support;

use pinfold_base::clock::Timestamp;
use serde_json::{json, Value};
use std::collections::BTreeMap;
use std::process::Command;
use support::cluster::{ok, Peer};
use support::has;
use support::logins::{opened, Login};

const LAPTOP: [&str; 4] = ["laptop", "--folder", "Backups", "--append-only"];

/// The contents of the files below a folder, by path, including files that only the drive lists.
fn contents(peer: &Peer, folder: &str) -> BTreeMap<String, Vec<u8>> {
    let archive = support::http::send(peer.rest(), "GET", &format!("/files/{folder}?format=tar"), &[], None)
        .expect("an archive")
        .body;
    let mut archive = tar::Archive::new(&archive[..]);
    let read = |entry: std::io::Result<tar::Entry<'_, &[u8]>>| {
        let (mut entry, mut bytes) = (entry.expect("an entry"), Vec::new());
        std::io::Read::read_to_end(&mut entry, &mut bytes).expect("its bytes");
        (entry.path().expect("a path").display().to_string(), bytes)
    };
    archive.entries().expect("entries").map(read).collect()
}

fn rename(login: &Login, peer: &Peer, from: &str, to: &str) -> u16 {
    login.dav(peer, &format!("MOVE {from}"), &[("Destination", &format!("/dav/{to}"))], "").status
}

#[test]
fn a_token_sees_its_folder_and_nothing_else_wherever_that_is_moved() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let phone = Login::named(peer, &["phone", "--folder", "Photos/phone"]);
    peer.put("Photos/other", "not for the phone");
    peer.put("outside", "nor this");
    assert_eq!(phone.dav(peer, "PUT Photos/phone/photo", &[], "abc").status, 201);
    let all = phone.json(peer, "GET /files/?search=o", "");
    let names: Vec<&Value> =
        all["entries"].as_array().expect("entries").iter().map(|entry| &entry["name"]).collect();
    assert_eq!(names, ["Photos", "Photos/phone", "Photos/phone/photo"]);
    assert_eq!((&all["size"], &all["entries"][0]["size"]), (&json!(3), &json!(3)));
    assert_eq!(
        ["GET Photos/other", "PUT Photos/new", "DELETE Photos", "DELETE Photos/phone"]
            .map(|request| phone.dav(peer, request, &[], "").status),
        [404, 403, 403, 403]
    );
    assert_eq!(rename(&phone, peer, "Photos/phone/photo", "Photos/photo"), 403);

    assert_eq!(phone.json(peer, "GET /names/Photos/phone/photo", ""), json!([]));

    peer.does(&["mv", "Photos/phone", "Camera"]);
    peer.does(&["mkdir", "Photos/phone"]);
    assert_eq!(
        ["GET Camera/photo", "GET Photos/phone"].map(|request| phone.dav(peer, request, &[], "").status),
        [200, 404]
    );
    peer.does(&["rm", "Camera"]);
    assert_eq!(phone.json(peer, "GET /files/", "")["entries"], json!([]));
    assert!(peer.does(&["token", "ls"]).contains("its folder was removed"));
}

#[test]
fn a_rewind_undoes_what_malware_does_with_an_append_only_token() {
    let mut cluster = opened();
    let peer = &mut cluster.peers[0];
    let made = peer.ctl(&[&["token", "add"][..], &LAPTOP].concat());
    assert!(String::from_utf8_lossy(&made.stderr).contains("\"Backups\" has no quota"));
    let laptop = Login::bearer(&ok(made));
    for folder in ["data", "data/00", "keys"] {
        assert_eq!(laptop.dav(peer, &format!("MKCOL Backups/{folder}"), &[], "").status, 201);
    }
    for path in ["config", "index", "data/00/pack", "data/._fork", "keys/a", "keys/b", "keys/c"] {
        assert_eq!(laptop.dav(peer, &format!("PUT Backups/{path}"), &[], path).status, 201);
    }
    let (intact, before) = (contents(peer, "Backups"), Timestamp::now().to_string());

    for path in ["config", "data/00/pack", "data/._fork"] {
        assert_eq!(laptop.dav(peer, &format!("PUT Backups/{path}"), &[], "encrypted").status, 204);
    }
    for (from, to) in [
        ("config", "config.locked"),
        ("index", "._index"),
        ("keys/a", "tmp"),
        ("keys/b", "keys/a"),
        ("tmp", "keys/b"),
        ("data/00", "00"),
        ("data", "00/data"),
        ("keys/c", "keys/a"),
    ] {
        assert!(rename(&laptop, peer, &format!("Backups/{from}"), &format!("Backups/{to}")) < 300, "{from}");
    }
    for path in ["._index", "00"] {
        assert_eq!(laptop.dav(peer, &format!("DELETE Backups/{path}"), &[], "").status, 204);
    }
    laptop.dav(peer, "PUT Backups/ransom", &[], "pay");
    let id = peer.json("GET", "/removed")["results"][0]["id"].take();
    for (request, body) in [
        ("POST /removed/empty", ""),
        (&format!("DELETE /removed/{}", id.as_str().expect("an id")), ""),
        ("PATCH /files/Backups", r#"{"keep":0}"#),
        ("PATCH /files/Backups", r#"{"copies":1}"#),
        ("DELETE /files/Backups", ""),
        ("POST /links?file=Backups", ""),
    ] {
        assert_eq!(laptop.ask(peer, request, body).0, 403, "{request} {body}");
    }
    assert_eq!(laptop.add(peer, "into=Backups&expire-in=1s", "x", "x").0, 403);

    peer.kill();
    peer.start(&["daemon"]);
    peer.does(&["ipfs", "gc"]);
    peer.does(&["rewind", "Backups", &before]);
    assert_eq!(contents(peer, "Backups"), intact);
}

#[test]
fn the_history_of_an_append_only_token_counts_towards_the_quota() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let laptop = Login::named(peer, &LAPTOP);
    peer.does(&["quota", "Backups", "25B"]);
    assert_eq!(
        ["a", "b", "c"].map(|letter| laptop.dav(peer, "PUT Backups/f", &[], letter.repeat(10)).status),
        [201, 204, 507]
    );
    assert_eq!(peer.does(&["quota", "Backups"]), "/Backups: 20 B of 25 B used; 10 B of that in Removed");
    peer.does(&["removed", "--empty"]);
    assert_eq!(laptop.dav(peer, "PUT Backups/f", &[], "c".repeat(10)).status, 204);
}

#[test]
fn restic_backs_up_prunes_and_restores_after_an_attack() {
    if !has("restic") || !has("rclone") {
        return;
    }
    let cluster = opened();
    let peer = &cluster.peers[0];
    let token = peer.does(&[&["token", "add"][..], &LAPTOP].concat());
    let (home, restored) =
        (cluster.local("home", &[("thesis", "first draft")]), cluster.local("restored", &[]));
    let run = |program: &str, args: &[&str]| {
        let mut command = Command::new(program);
        command.args(args).current_dir(&home).envs([
            ("HOME", cluster.folder.path().to_str().expect("UTF-8")),
            ("RCLONE_CONFIG_BOARD_TYPE", "webdav"),
            ("RCLONE_CONFIG_BOARD_URL", &format!("{}/dav", peer.url())),
            ("RCLONE_CONFIG_BOARD_BEARER_TOKEN", &token),
            ("RESTIC_REPOSITORY", "rclone:board:Backups/restic"),
            ("RESTIC_PASSWORD", "a passphrase"),
        ]);
        ok(command.output().expect("it starts"))
    };
    run("restic", &["init"]);
    run("restic", &["backup", "."]);
    cluster.local("home", &[("thesis", "final")]);
    run("restic", &["backup", "."]);
    run("restic", &["forget", "--keep-last", "1", "--prune"]);
    let before = Timestamp::now().to_string();
    run("rclone", &["purge", "board:Backups/restic"]);
    peer.does(&["rewind", "Backups", &before]);
    run("restic", &["restore", "latest", "--target", &restored]);
    assert_eq!(std::fs::read_to_string(format!("{restored}/thesis")).expect("restored"), "final");
}

#[test]
fn duplicity_backs_up_and_restores() {
    if !has("duplicity") {
        return;
    }
    let cluster = opened();
    let peer = &cluster.peers[0];
    let token = peer.does(&[&["token", "add"][..], &LAPTOP].concat());
    let (home, restored) =
        (cluster.local("home", &[("thesis", "first draft")]), cluster.local("restored", &[]));
    let drive = format!("webdav://laptop:{token}@{}/dav/Backups/duplicity", peer.rest());
    let run = |args: &[&str]| {
        ok(Command::new("duplicity")
            .args(args)
            .args(["--no-encryption", "--num-retries=1"])
            .env("HOME", cluster.folder.path())
            .output()
            .expect("it starts"))
    };
    run(&["full", &home, &drive]);
    cluster.local("home", &[("appendix", "added later")]);
    run(&["incremental", &home, &drive]);
    run(&["restore", &drive, &restored]);
    assert_eq!(
        ["thesis", "appendix"].map(|name| std::fs::read_to_string(format!("{restored}/{name}")).expect(name)),
        ["first draft", "added later"]
    );
}
