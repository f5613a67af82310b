//! Restores that an admin starts over the network.

use crate::backups::scheduled_backups::{cluster_with, SET_UP};
use crate::support::browser::Browser;
use crate::support::cluster::{Peer, PATIENCE};
use crate::support::logins::{Login, PASSWORD};
use crate::support::wait_for;
use serde_json::{json, Value};
use std::path::{Path, PathBuf};

/// An admin who works with the first backup on a board's disk. Every private name in these tests contains
/// `secret`.
struct Admin<'p> {
    login: Login,
    peer: &'p Peer,
    folder: PathBuf,
}

impl<'p> Admin<'p> {
    fn new(peer: &'p Peer, disk: &Path) -> Admin<'p> {
        Admin { login: peer.add_user("ann", &[]), peer, folder: disk.join("pinfold-backup") }
    }

    fn ask(&self, method: &str, route: &str, body: &str) -> Value {
        let (_, text) =
            self.login.ask(self.peer, &format!("{method} /backups/{}/{route}", self.peer.id()), body);
        serde_json::from_str(&text).expect(&text)
    }

    fn browse(&self, path: &str) -> Value {
        self.ask("GET", &format!("files?folder={}&number=1&path={path}", self.folder.display()), "")
    }

    fn job(&self, mut order: Value) -> Value {
        (order["folder"], order["number"]) = (json!(self.folder), json!(1));
        let started = self.ask("POST", "restore", &order.to_string());
        let route = format!("jobs/{}", started["id"].as_str().unwrap_or_else(|| panic!("{started}")));
        wait_for("the job's end", PATIENCE, || {
            Some(self.ask("GET", &route, "")).filter(|job| job["running"].is_null()).ok_or_else(String::new)
        })
    }

    fn restore(&self, order: Value) -> Value {
        let mut job = self.job(order);
        assert!(job["error"].is_null() && !job.to_string().contains("secret"), "{job}");
        job["summary"].take()
    }
}

fn each(list: &Value, field: &str) -> Vec<String> {
    list.as_array()
        .unwrap_or_else(|| panic!("{list}"))
        .iter()
        .map(|item| item[field].as_str().expect(field).to_owned())
        .collect()
}

fn fill(peer: &Peer) -> Login {
    let bob = peer.add_user("bob", &["--role", "member"]);
    peer.does(&["mkdir", "Photos"]);
    for path in ["Photos/sea", "Photos/sun", "ann/diary", "bob/secret-plan", "bob/secret-old"] {
        peer.put(path, path);
    }
    peer.does(&["rm", "bob/secret-old"]);
    bob.json(peer, "POST /links?file=bob/secret-plan", "");
    bob
}

#[test]
#[ignore = "slow: hashes many passwords"]
fn a_removed_file_is_listed_for_its_former_readers_and_comes_back() {
    let disk = tempfile::tempdir().unwrap();
    let cluster = cluster_with(1, disk.path());
    let peer = &cluster.peers[0];
    let ann = Admin::new(peer, disk.path());
    fill(peer);
    for folder in ["Club", "secret-club"] {
        peer.does(&["mkdir", folder]);
        peer.does(&["access", folder, "--owner", "bob"]);
        peer.put(&format!("{folder}/secret-list"), folder);
    }
    peer.does(&["rm", "Photos/sea", "Club/secret-list", "secret-club"]);
    peer.does(&["add", &cluster.local("Trip", &[("early", "1"), ("late", "2")])]);
    peer.does(&["rm", "Trip/early", "Trip"]);
    peer.does(&["mkdir", "Trip"]);
    peer.does(&["access", "Club", "--everyone"]);
    peer.does(SET_UP);
    peer.does(&["removed", "--empty"]);
    assert!(["", "Club", "bob"].iter().all(|path| !ann.browse(path).to_string().contains("secret")));
    assert_eq!(each(&ann.browse("Photos")["entries"], "name"), ["sun", "sea"]);
    assert_eq!(each(&ann.browse("Trip")["entries"], "name"), ["early", "late"]);
    ann.restore(json!({ "only": "Photos/sea" }));
    assert_eq!(peer.read("Photos/sea"), "Photos/sea");
}

#[test]
#[ignore = "slow: hashes many passwords"]
fn private_names_are_only_counted() {
    let disk = tempfile::tempdir().unwrap();
    let cluster = cluster_with(1, disk.path());
    let peer = &cluster.peers[0];
    let ann = Admin::new(peer, disk.path());
    fill(peer);
    peer.does(&["mkdir", "secret-club"]);
    peer.put("secret-club/secret-list", "restricted after the backup");
    peer.does(SET_UP);
    peer.does(&["access", "secret-club", "--owner", "bob"]);
    peer.does(&["mv", "Photos/sun", "bob/secret-sun"]);
    peer.put("bob/secret-plan", "changed");
    peer.does(&["rm", "Photos/sea", "ann/diary", "secret-club/secret-list"]);
    peer.does(&["removed", "--empty"]);

    let top = ann.browse("");
    assert_eq!(each(&top["entries"], "name"), ["Photos", "ann", "bob"]);
    assert_eq!((&top["private_files"], &top["entries"][2]["size"]), (&json!(1), &Value::Null));
    assert_eq!(ann.browse("bob"), json!({ "entries": [], "unlisted": 0, "private_files": 1 }));
    assert_eq!(each(&ann.browse("ann")["entries"], "name"), ["diary"]);
    for path in ["bob/secret-plan", "bob/nothing", "secret-club"] {
        let (listed, tried) = (ann.browse(path), ann.job(json!({ "only": path, "dry_run": true })));
        assert!(listed["code"] == 404 && listed["message"] == tried["error"], "{listed} {tried}");
    }

    let plan = ann.restore(json!({ "dry_run": true }));
    assert_eq!(each(&plan["changes"], "path"), ["Photos/sea", "ann/diary"]);
    assert!(plan["entries"] == 5 && plan["notes"].to_string().contains("private folders"), "{plan}");
    let last = format!("/backups/{}/jobs/{}", peer.id(), each(&peer.json("GET", "/backups/jobs"), "id")[0]);
    assert_eq!(peer.add_user("eve", &["--role", "admin"]).ask(peer, &format!("GET {last}"), "").0, 403);

    assert_eq!(ann.restore(json!({ "only": "bob" }))["entries"], 1);
    assert_eq!(
        (peer.read("bob/secret-plan%20(2)").as_str(), peer.names("Photos").len()),
        ("bob/secret-plan", 0)
    );
    peer.does(&["quota", "secret-club", "1B"]);
    assert_eq!(ann.restore(json!({}))["missing"], json!(["1 more files and folders"]));
    assert_eq!(peer.read("ann/diary"), "ann/diary");
}

#[test]
#[ignore = "slow: hashes many passwords"]
fn a_new_cluster_restores_the_old_backups_before_it_replaces_them() {
    let disk = tempfile::tempdir().unwrap();
    let old = cluster_with(1, disk.path());
    old.peers[0].add_user("ann", &[]);
    let bob = fill(&old.peers[0]);
    old.peers[0].does(SET_UP);

    let new = cluster_with(1, disk.path());
    let peer = &new.peers[0];
    let ann = Admin::new(peer, disk.path());
    peer.refuses(SET_UP, "1 backup of another cluster");
    std::fs::write(disk.path().join("unfinished-0123456789abcdef.ndjson"), "").unwrap();
    peer.refuses(&[SET_UP, &[disk.path().to_str().unwrap()]].concat(), "1 backup of another cluster");
    let found = &ann.ask("GET", "places", "")[0]["folders"][0]["backups"][0];
    assert!(found["own"] == false && found["complete"] == true && found["accounts"] == true, "{found}");
    let plan = ann.restore(json!({ "accounts": true, "dry_run": true }));
    assert!(plan["accounts"].as_array().unwrap().contains(&json!("the user \"bob\"")), "{plan}");

    let (content, aside) = (ann.folder.join("content"), disk.path().join("aside"));
    std::fs::rename(&content, &aside).unwrap();
    assert!(ann.restore(json!({ "only": "bob" }))["missing"].to_string().contains("1 file that"));
    assert!(ann.restore(json!({ "only": "Photos" }))["missing"].to_string().contains("of Photos/sea"));
    std::fs::rename(aside, content).unwrap();
    assert_eq!(ann.restore(json!({ "accounts": true }))["missing"], json!([]));
    assert_eq!(bob.dav(peer, "GET bob/secret-plan", &[], "").text(), "bob/secret-plan");
    assert_eq!(ann.login.dav(peer, "GET ann/diary", &[], "").text(), "ann/diary");

    peer.does(&[SET_UP, &["--take-over"]].concat());
    old.peers[0].refuses(&["backup-schedule", "--now", "--wait"], "disk is missing");
}

fn shows(browser: &Browser, words: &str, picture: &str) {
    browser.wait(&format!("document.body.innerText.includes({})", json!(words)));
    for width in [390, 1280] {
        browser.screen(width);
        browser.run("document.getElementById('backups').scrollIntoView({ block: 'center' })");
        browser.inspect(&format!("backups-{picture}-{width}"));
    }
    assert_eq!(browser.run("return document.body.innerText.includes('secret-')"), false);
}

/// Requires a login first, because a browser on the board itself would otherwise not be asked to sign in.
pub(crate) fn sign_in(browser: &Browser, peer: &mut Peer, place: &str) {
    peer.stop();
    peer.edit(|config| config["api"]["restapi"]["require_login"] = true.into());
    peer.start(&["daemon"]);
    browser.visit(&format!("{}/#/{place}", peer.url()));
    browser.sign_in("ann", PASSWORD);
}

#[test]
#[ignore = "slow: drives a browser"]
fn set_up_a_schedule_lose_every_board_and_restore_on_a_new_one() {
    let Some(browser) = Browser::open_with(|driver| _ = driver.env("TZ", "Asia/Kolkata")) else { return };
    let disk = tempfile::tempdir().unwrap();
    let mut old = cluster_with(2, disk.path());
    let ann = old.peers[0].add_user("ann", &[]);
    let bob = fill(&old.peers[0]);
    sign_in(&browser, &mut old.peers[0], "boards");
    browser.click("Set up backups");
    shows(&browser, "unencrypted", "schedule");
    browser.choose("#form [name=same_disk]", " ");
    browser.click("Save");
    shows(&browser, "free on the disk", "done");
    browser.wait("document.body.innerText.includes('Every day at 03:00')");
    assert_eq!(old.peers[1].json("GET", "/backups/schedule")["minute"], 21 * 60 + 30);
    drop(old);

    let mut new = cluster_with(1, disk.path());
    let peer = &mut new.peers[0];
    peer.add_user("ann", &[]);
    sign_in(&browser, peer, "files");
    shows(&browser, "Restore a backup", "welcome");
    browser.click("Restore a backup");
    browser.click("Choose a part …");
    shows(&browser, "Private, 1 file", "choose");
    for words in ["Photos", "sea", "Show changes", "Restore"] {
        browser.click(words);
    }
    browser.wait("document.body.innerText.includes('The restore is complete')");
    assert_eq!(
        ["sea", "sun"].map(|name| ann.dav(peer, &format!("GET Photos/{name}"), &[], "").status),
        [200, 404]
    );

    for words in ["Close", "Restore …", "Show changes"] {
        browser.click(words);
    }
    shows(&browser, "Restore everything?", "preview");
    browser.click("Restore");
    shows(&browser, "The restore is complete", "result");
    for (login, path) in [(&ann, "Photos/sun"), (&ann, "ann/diary"), (&bob, "bob/secret-plan")] {
        assert_eq!(login.dav(peer, &format!("GET {path}"), &[], "").text(), path);
    }
    browser.click("Close");
    browser.click("Set up backups");
    shows(&browser, "backups of another cluster", "take-over");
}
