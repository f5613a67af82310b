//! Moving, restoring and rewinding by users with different permissions.

mod hidden;

use crate::support;
use crate::support::checks::stderr;

use pinfold_base::clock::Timestamp;
use serde_json::{json, Value};
use support::cluster::{ok, Cluster, Peer};
use support::logins::{open_to_users, opened, Login, PASSWORD};

fn member(peer: &Peer, name: &str) -> Login {
    peer.add_user(name, &["--role", "member"])
}

fn moves(login: &Login, peer: &Peer, from: &str, to: &str) -> (u16, String) {
    login.ask(peer, &format!("POST /files/{to}?taken=replace"), &json!({ "move": from }).to_string())
}

fn removed(login: &Login, peer: &Peer) -> Vec<Value> {
    serde_json::from_value(login.json(peer, "GET /removed", "")["results"].take()).expect("results")
}

fn restore(login: &Login, peer: &Peer, item: &Value) {
    login.json(peer, &format!("POST /removed/{}", item["id"].as_str().expect("an id")), "");
}

/// Creates files and their parent folders. Each file contains its own path.
fn fill(peer: &Peer, paths: &[&str]) {
    for path in paths {
        peer.json("POST", &format!("/files/{}?parents=true", path.rsplit_once('/').expect("a folder").0));
        peer.put(path, path);
    }
}

fn now() -> String {
    Timestamp::now().to_string()
}

#[test]
fn a_common_folder_that_a_member_takes_and_destroys_can_be_restored() {
    let mut cluster = opened();
    let peer = &mut cluster.peers[0];
    let (boss, tim, ann) = (peer.add_user("boss", &[]), member(peer, "tim"), member(peer, "ann"));
    fill(peer, &["Family/Trip/photo"]);
    peer.does(&["keep", "Family", "52w"]);
    assert!(moves(&tim, peer, "Family", "tim/Family").1.contains("left_in_removed"));
    tim.json(peer, "DELETE /files/tim/Family", "");
    tim.json(peer, "POST /removed/empty", "");
    peer.kill();
    peer.start(&["daemon"]);
    peer.does(&["ipfs", "gc"]);

    assert_eq!(removed(&ann, peer), [] as [Value; 0]);
    assert!(peer.does(&["removed"]).contains("Family/  (by tim)"));
    restore(&boss, peer, &removed(&boss, peer)[0]);
    assert_eq!(ann.dav(peer, "GET Family/Trip/photo", &[], "").text(), "Family/Trip/photo");
    assert!(peer.does(&["keep", "Family"]).contains("364 days"), "{}", peer.does(&["keep", "Family"]));
}

#[test]
fn taking_a_folder_keeps_no_admin_from_restoring_what_was_removed_from_it() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let (boss, tim) = (peer.add_user("boss", &[]), member(peer, "tim"));
    fill(peer, &["Family/photo", "Work/Plans/draft", "Closed/letter"]);
    for path in ["Family/photo", "Work/Plans/draft", "Closed/letter"] {
        tim.json(peer, &format!("DELETE /files/{path}"), "");
    }
    Login::default().json(peer, "PATCH /files/Closed", r#"{"access":{"owner":"tim","others":"none"}}"#);
    for (from, to) in [
        ("Family", "tim/Family"),
        ("Work/Plans", "tim/Plans"),
        ("Work", "tim/Work"),
        ("Closed", "tim/Closed"),
    ] {
        assert_eq!(moves(&tim, peer, from, to).0, 200);
    }
    tim.json(peer, "DELETE /files/tim/Work", "");
    tim.json(peer, "POST /removed/empty", "");

    let restores = |path: &str| {
        let item = removed(&boss, peer).into_iter().find(|item| item["path"] == path).expect(path);
        boss.ask(peer, &format!("POST /removed/{}", item["id"].as_str().expect("an id")), "").0
    };
    assert_eq!(["Family/photo", "Work/Plans/draft", "Closed/letter"].map(restores), [200, 200, 403]);
    for path in ["Family/photo", "Work/Plans/draft"] {
        assert_eq!(boss.dav(peer, &format!("GET {path}"), &[], "").text(), path);
    }
}

#[test]
fn what_was_deleted_in_private_stays_private_when_its_folder_is_shared() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let (ann, guest) = (member(peer, "ann"), peer.add_user("gus", &["--role", "guest"]));
    fill(peer, &["Family/note", "ann/Trip/shown"]);
    let cids = [peer.put("ann/Trip/private", "secret"), peer.put("ann/Trip/shown", "a draft")];
    peer.put("ann/Trip/shown", "final");
    ann.json(peer, "DELETE /files/ann/Trip/private", "");
    assert_eq!(moves(&ann, peer, "ann/Trip", "Family/Trip").0, 200);

    assert_eq!(removed(&guest, peer), [] as [Value; 0]);
    for cid in &cids {
        assert_eq!(guest.ask(peer, &format!("GET /files/Family/Trip/shown?version={cid}"), "").0, 404);
    }
    restore(&ann, peer, &removed(&ann, peer)[0]);
    assert_eq!(
        (peer.names("Family/Trip"), peer.read("ann/Trip/private")),
        (vec!["shown".into()], "secret".into())
    );
}

#[test]
fn a_restricted_folder_opens_to_nobody_by_moving() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let (ann, tim) = (member(peer, "ann"), member(peer, "tim"));
    fill(peer, &["Taxes/return", "Duo/plan"]);
    peer.does(&["access", "Taxes", "--write", "ann", "--owner", "ann"]);
    peer.does(&["access", "Duo", "--write", "ann", "--write", "tim"]);
    peer.does(&["keep", "Taxes", "520w"]);
    let settings = || ["access", "keep"].map(|setting| peer.does(&[setting, "Taxes"]));
    let (intact, before) = (settings(), now());

    assert_eq!(moves(&ann, peer, "Taxes", "Duo/Taxes").0, 403);
    assert_eq!(moves(&ann, peer, "Taxes", "ann/Taxes").0, 200);
    assert_eq!(moves(&ann, peer, "ann/Taxes", "Duo/Taxes").0, 403);
    ann.json(peer, &format!("POST /rewind/?to={before}"), "");
    assert_eq!(settings(), intact);
    assert_eq!(
        [("Taxes", "ann/Taxes"), ("ann/Taxes", "Taxes")].map(|(from, to)| moves(&ann, peer, from, to).0),
        [200; 2]
    );
    assert_eq!(settings(), intact);
    assert_eq!(tim.dav(peer, "GET Taxes/return", &[], "").status, 404);
}

#[test]
fn an_append_only_token_shortens_no_time() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let laptop = Login::named(peer, &["laptop", "--folder", "Backups", "--append-only"]);
    fill(peer, &["Backups/repo/pack", "Backups/tmp/lock"]);
    peer.does(&["keep", "Backups", "52w"]);
    peer.does(&["keep", "Backups/tmp", "0s"]);
    assert_eq!(moves(&laptop, peer, "Backups/repo", "Backups/tmp").0, 403);

    let pack = laptop.json(peer, "DELETE /files/Backups/repo/pack", "");
    laptop.json(peer, "DELETE /files/Backups/repo", "");
    assert_eq!(moves(&laptop, peer, "Backups/tmp", "Backups/repo").0, 403);
    restore(&laptop, peer, &pack);
    laptop.json(peer, "DELETE /files/Backups/repo/pack", "");
    peer.does(&["ipfs", "gc"]);
    peer.does(&["removed", "--restore", "Backups/repo/pack"]);
    assert_eq!(peer.read("Backups/repo/pack"), "Backups/repo/pack");
}

#[test]
fn a_token_says_who_else_reads_its_folder_and_survives_a_restriction() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let (ann, _) = (member(peer, "ann"), member(peer, "tim"));
    let made = peer.ctl(&["token", "add", "laptop", "--folder", "Backups"]);
    assert!(stderr(&made).contains("all users, including guests, can read \"Backups\""), "{}", stderr(&made));
    let laptop = Login::bearer(&ok(made));
    Login::named(peer, &["tablet", "--folder", "Backups", "--user", "tim"]);
    assert!(stderr(&peer.ctl(&["access", "Backups", "--write", "ann"]))
        .contains("shuts out the tokens \"tablet\""));
    assert_eq!(laptop.dav(peer, "PUT Backups/pack", &[], "p").status, 201);
    let tokens = peer.does(&["token", "ls"]);
    assert_eq!(
        tokens.lines().map(|line| line.contains("shut out")).collect::<Vec<_>>(),
        [false, true],
        "{tokens}"
    );
    assert!(String::from_utf8_lossy(&peer.ctl(&["doctor"]).stdout).contains("shut out the token \"tablet\""));

    let made = peer.ctl(&["token", "add", "phone", "--folder", "Photos", "--private"]);
    assert!(!stderr(&made).contains("can read"), "{}", stderr(&made));
    let token = ok(made);
    assert!(token.contains('.'), "rclone takes base64url for an obscured password");
    assert_eq!(Login::bearer(&token).dav(peer, "PUT Photos/one", &[], "1").status, 201);
    assert_eq!(
        (ann.dav(peer, "GET Photos/one", &[], "").status, moves(&ann, peer, "Photos", "Pictures").0),
        (404, 404)
    );
}

#[test]
fn a_rewind_is_judged_by_its_result() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    fill(peer, &["Docs/a", "Docs/b"]);
    peer.does(&["quota", "Docs", "20B"]);
    let before = now();
    for name in ["a", "b"] {
        peer.put(&format!("Docs/{name}.enc"), "secret");
        peer.does(&["rm", &format!("Docs/{name}")]);
    }
    let plan = peer.does(&["rewind", "--dry-run", "Docs", &before]);
    assert!(
        plan.starts_with(
            "remove   Docs/a.enc\nremove   Docs/b.enc\nrestore  Docs/a\nrestore  Docs/b\nto go back"
        ),
        "{plan}"
    );
    assert_eq!(peer.names("Docs"), ["a.enc", "b.enc"]);
    assert!(peer.does(&["rewind", "Docs", &before]).ends_with("2 restored, 2 moved to Removed"));
    assert_eq!(peer.names("Docs"), ["a", "b"]);
}

#[test]
fn a_rewind_keeps_the_only_version_and_undoes_restores() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    fill(peer, &["Docs/only", "Docs/other"]);
    let between = now();
    peer.put("Docs/only", "second");
    peer.does(&["removed", "--empty"]);
    peer.does(&["rm", "Docs/other"]);
    let partial = peer.ctl(&["rewind", "Docs", &between]);
    assert_eq!(partial.status.code(), Some(1));
    assert!(stderr(&partial).starts_with("cannot take back \"Docs/only\""), "{}", stderr(&partial));
    assert_eq!(["Docs/only", "Docs/other"].map(|path| peer.read(path)), ["second", "Docs/other"]);

    let outdated = peer.json("DELETE", "/files/Docs/other");
    peer.put("Docs/other", "current");
    let before = now();
    peer.does(&["rm", "Docs/other"]);
    restore(&Login::default(), peer, &outdated);
    peer.does(&["rewind", "Docs", &before]);
    assert_eq!((peer.names("Docs").len(), peer.read("Docs/other")), (2, "current".to_owned()));
}

#[test]
fn removed_folders_merge_and_can_be_looked_into() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    fill(peer, &["Trip/a", "Trip/b", "Trip/Train/ticket.pdf"]);
    peer.does(&["rm", "Trip/a", "Trip"]);
    assert!(peer.does(&["removed", "--search", "ticket"]).contains("  Trip/Train/ticket.pdf\n"));
    let inside = peer.does(&["removed", "--in", "Trip"]);
    assert!(inside.contains("  Trip/Train/\n") && inside.contains("  Trip/b\n2 of 2 shown"), "{inside}");
    for path in ["Trip/a", "Trip/Train/ticket.pdf", "Trip"] {
        assert_eq!(peer.does(&["removed", "--restore", path]), format!("restored {path}"));
    }
    assert_eq!(
        [peer.names(""), peer.names("Trip"), peer.names("Trip/Train")].concat(),
        ["Trip", "Train", "a", "b", "ticket.pdf"]
    );
    assert_eq!(peer.json("GET", "/removed")["count"], 0);
}

#[test]
fn settings_and_sharing_are_audited() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let _ = (member(peer, "ann"), member(peer, "tim"));
    fill(peer, &["Docs/a"]);
    assert!(stderr(&peer.ctl(&["keep", "/", "0s"])).contains("of 2 private folders"));
    for command in
        ["copies / 1", "quota Docs 1MB", "share Docs", "access Docs --write ann", "user rm tim --give-to ann"]
    {
        peer.does(&command.split(' ').collect::<Vec<_>>());
    }
    let audit = peer.does(&["audit"]);
    for words in [
        "time in Removed of",
        "number of copies of",
        "quota of",
        "created a link",
        "permissions of",
        "gave their folder to",
    ] {
        assert!(audit.contains(words), "{words}: {audit}");
    }
}

#[test]
fn copies_and_links_count_towards_a_quota_and_admins_see_totals() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let (boss, tim) = (peer.add_user("boss", &[]), member(peer, "tim"));
    peer.does(&["quota", "tim", "25B"]);
    let write =
        |path: &str, letter: &str| tim.dav(peer, &format!("PUT {path}"), &[], letter.repeat(10)).status;
    assert_eq!(write("tim/a", "a"), 201);
    tim.json(peer, "POST /files/tim2", r#"{"copy":"tim"}"#);
    assert_eq!([write("tim2/b", "b"), write("tim/b", "b")], [507; 2]);
    tim.json(peer, "DELETE /files/tim2", "");

    let link = tim.json(peer, "POST /links", r#"{"file":"tim/a","follow":false}"#);
    tim.json(peer, "DELETE /files/tim/a", "");
    assert_eq!([write("tim/b", "b"), write("tim/c", "c")], [201, 507]);
    assert!(peer.does(&["user", "ls"]).ends_with("member | 20 B of 25 B used | 1 link"));
    let seen = &boss.json(peer, "GET /links", "")[0];
    assert_eq!(
        [&seen["id"], &seen["name"], &seen["path"], &seen["cid"]],
        [&link["id"], &json!(""), &json!(""), &json!("")]
    );
    boss.json(peer, &format!("DELETE /links/{}", link["id"].as_str().expect("an id")), "");
    assert_eq!(write("tim/c", "c"), 201);
}

#[test]
fn a_full_quota_and_a_new_password_say_what_they_mean_for_a_token() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    member(peer, "ann");
    let laptop = Login::named(peer, &["laptop", "--folder", "Backups", "--append-only", "--user", "ann"]);
    peer.does(&["quota", "Backups", "15B"]);
    laptop.dav(peer, "PUT Backups/pack", &[], "p".repeat(10));
    laptop.dav(peer, "DELETE Backups/pack", &[], "");
    let until = removed(&laptop, peer)[0]["until"].as_str().expect("a time")[..10].to_owned();
    let refusal = laptop.dav(peer, "PUT Backups/lock", &[], "l".repeat(10)).text();
    assert!(
        refusal.contains("are in Removed") && refusal.contains(&format!("room again from {until}")),
        "{refusal}"
    );
    assert!(stderr(&peer.with_password(&["user", "password", "ann"], "wind and rain"))
        .contains("ended the token \"laptop\""));
}

#[test]
fn taken_names_are_conflicts_and_a_member_can_wait_for_an_upload() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let (ann, tim) = (member(peer, "ann"), member(peer, "tim"));
    let token = ann.json(peer, "POST /tokens", r#"{"name":"phone"}"#);
    assert_eq!(tim.ask(peer, "POST /tokens", r#"{"name":"phone"}"#).0, 409);
    assert_eq!(
        Login::default()
            .ask(peer, "POST /users", &json!({ "name": "tim", "password": PASSWORD }).to_string())
            .0,
        409
    );
    peer.does(&["mkdir", "lea"]);
    assert!(stderr(&peer.with_password(&["user", "add", "lea", "--role", "member"], PASSWORD))
        .contains("\"lea (2)\""));

    let file = format!("{}/note", cluster.local("home", &[("note", "words")]));
    let login = format!("ann:{}", token["token"].as_str().expect("a token"));
    let mut add = support::cluster::pinfold();
    add.args([
        "--host",
        &peer.url(),
        "--force-http",
        "--basic-auth",
        &login,
        "add",
        "--wait",
        "--into",
        "ann",
        &file,
    ]);
    ok(add.output().expect("it runs"));
    assert_eq!(ann.json(peer, "GET /files/ann/note?format=stat&copies=true", "")["stored"], json!([1, 1]));
}

#[test]
#[ignore = "slow: CPU time"]
fn the_page_shows_a_rewind_before_it_asks_and_opens_removed_folders() {
    let Some(browser) = support::browser::Browser::open() else { return };
    let cluster = opened();
    let peer = &cluster.peers[0];
    fill(peer, &["Docs/Trip/ticket", "Docs/Trip/map"]);
    peer.does(&["mv", "Docs/Trip/map", "Docs/Trip/<b>map"]);
    peer.does(&["rm", "Docs/Trip"]);
    browser.visit(&format!("{}/#/removed", peer.url()));
    browser.click("Docs/Trip/");
    browser.wait("document.querySelector('#removed').innerText.includes('Docs/Trip/<b>map')");
    browser.picture("removed-folder");
    browser.click("Restore Docs/Trip/ticket");
    browser.wait("document.body.innerText.includes('Docs/Trip/ticket is back')");

    ["Files", "What to do with Docs", "Go back in time"].iter().for_each(|label| browser.click(label));
    browser.run("document.querySelector('#form input').value = '2001-01-01T00:00'");
    browser.click("Show changes");
    browser.wait("document.querySelector('#question').innerText.includes('goes to Removed')");
    browser.picture("rewind-plan");
    assert_eq!(peer.names("Docs/Trip"), ["ticket"]);
    browser.click("Go back");
    browser.wait("document.body.innerText.includes('0 restored, 1 moved to Removed')");
    assert_eq!(peer.names("Docs"), [""; 0]);
}

#[test]
fn a_rewind_resets_the_settings_that_a_folder_took_over_at_its_second_move() {
    let cluster = opened();
    let (peer, board) = (&cluster.peers[0], Login::default());
    fill(peer, &["Docs/Trip/ticket", "Docs/tmp/draft"]);
    board.json(peer, "PATCH /files/Docs/tmp", r#"{"keep": 3600}"#);
    let keep = || board.json(peer, "GET /files/Docs/Trip?format=stat", "")["keep"].take();
    let (before, then) = (keep(), Timestamp::now());
    peer.does(&["mv", "Docs/Trip", "Docs/Journey"]);
    board.json(peer, "POST /files/Docs/tmp?taken=replace", r#"{"move": "Docs/Journey"}"#);
    board.json(peer, &format!("POST /rewind/Docs?to={then}"), "");
    assert_eq!(keep(), before);
}

#[test]
fn deeply_nested_folders_do_not_block_a_rewind() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    fill(peer, &["Backups/2026/emptied/photo", "Backups/2026/filled/photo"]);
    let token = Login::named(peer, &["laptop", "--folder", "Backups", "--append-only"]);
    let before = now();
    for name in ["emptied", "filled"] {
        assert_eq!(moves(&token, peer, &format!("Backups/2026/{name}"), &format!("Backups/{name}")).0, 200);
        token.json(peer, &format!("POST /files/Backups/{name}{}?parents=true", "/d".repeat(158)), "");
    }
    token.json(peer, "DELETE /files/Backups/emptied/d", "");

    peer.does(&["rewind", "Backups", &before]);
    assert_eq!(peer.names("Backups"), ["2026"]);
    for name in ["emptied", "filled"] {
        assert_eq!(peer.names(&format!("Backups/2026/{name}")), ["photo"]);
    }
}

#[test]
fn a_rewind_names_nothing_that_left_a_folder_while_that_was_private() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let (ann, tim) = (member(peer, "ann"), member(peer, "tim"));
    fill(
        peer,
        &["Family/taken", "ann/Trip/secret1", "ann/Trip/secret2", "ann/Trip/secret3", "ann/Trip/secret4"],
    );
    let before = now();
    for (from, to) in [("secret1", "Trip/notes"), ("secret2", "kept"), ("secret3", "gone")] {
        assert_eq!(moves(&ann, peer, &format!("ann/Trip/{from}"), &format!("ann/{to}")).0, 200);
    }
    for request in ["DELETE /files/ann/gone", "POST /removed/empty", "DELETE /files/ann/Trip/secret4"] {
        ann.json(peer, request, "");
    }
    for (from, to) in [("ann/Trip", "Family/Trip"), ("Family/taken", "ann/taken")] {
        assert_eq!(moves(&ann, peer, from, to).0, 200);
    }
    let plan = |login: &Login, folder: &str| {
        login.json(peer, &format!("POST /rewind/{folder}?to={before}&dry-run=true"), "").to_string()
    };
    for folder in ["Family/Trip", "Family", ""] {
        assert!(!plan(&tim, folder).contains("secret"), "{}", plan(&tim, folder));
    }
    assert!(plan(&tim, "Family").contains("Family/taken"));
    assert_eq!(plan(&ann, "Family/Trip").matches("secret").count(), 4);
}

#[test]
fn a_restored_copy_of_a_folder_tells_no_name_from_the_private_original() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let (ann, tim) = (member(peer, "ann"), member(peer, "tim"));
    fill(peer, &["Family/Trip/known"]);
    let before = now();
    assert_eq!(moves(&ann, peer, "Family/Trip", "ann/Trip").0, 200);
    restore(&ann, peer, &removed(&ann, peer)[0]);
    peer.put("ann/Trip/secret", "a secret");
    for (from, to) in [("ann/Trip/secret", "ann/Trip/notes"), ("Family/Trip/known", "Family/Trip/renamed")] {
        assert_eq!(moves(&ann, peer, from, to).0, 200);
    }
    ann.json(peer, "DELETE /files/ann/Trip/notes", "");
    ann.json(peer, "POST /removed/empty", "");
    let plan = tim.json(peer, &format!("POST /rewind/Family?to={before}&dry-run=true"), "").to_string();
    assert!(plan.contains("Family/Trip/known") && !plan.contains("secret"), "{plan}");
}

#[test]
fn a_rewind_undoes_the_times_and_modes_of_an_append_only_token() {
    let mut cluster = opened();
    let peer = &mut cluster.peers[0];
    let laptop = Login::named(peer, &["laptop", "--folder", "Backups", "--append-only"]);
    fill(peer, &["Backups/deleted", "Backups/kept", "Backups/resent"]);
    let manifest = |peer: &Peer| peer.lines("/manifest/Backups").split_off(1);
    support::files::becomes(3, || manifest(peer).len());
    let (intact, before) = (manifest(peer), now());

    assert_eq!(laptop.dav(peer, "PUT Backups/resent", &[("X-OC-Mtime", "1")], "Backups/resent").status, 204);
    for value in [1, 0] {
        let mut entries = intact[..2].to_vec();
        for entry in &mut entries {
            (entry["mode"], entry["modified"]) = (value.into(), value.into());
        }
        laptop.json(peer, "PATCH /manifest/Backups", &json!(entries).to_string());
    }
    laptop.json(peer, "DELETE /files/Backups/deleted", "");
    peer.kill();
    peer.start(&["daemon"]);

    let rewind = || peer.json("POST", &format!("/rewind/Backups?to={before}"))["restored"].take();
    assert_eq!([rewind(), rewind()], [3, 0]);
    support::files::becomes(intact, || manifest(peer));
}

#[test]
fn former_times_expire_with_their_folders_time_in_removed() {
    let cluster = Cluster::with(1, |_, config| {
        open_to_users(config);
        config["cluster"]["state_sync_interval"] = "200ms".into();
    });
    let peer = &cluster.peers[0];
    let laptop = Login::named(peer, &["laptop", "--folder", "Backups", "--append-only"]);
    let paths = ["Backups/repo/pack", "Backups/tmp/lock"];
    fill(peer, &paths);
    peer.does(&["keep", "Backups/tmp", "0s"]);
    let plan = format!("/rewind/Backups?to={}&dry-run=true", now());
    for path in paths {
        assert_eq!(laptop.dav(peer, &format!("PUT {path}"), &[("X-OC-Mtime", "1")], path).status, 204);
    }
    support::files::becomes(1, || peer.json("POST", &plan)["restored"].take());
    assert_eq!(peer.json("POST", &plan)["steps"][0]["path"], paths[0]);
}
