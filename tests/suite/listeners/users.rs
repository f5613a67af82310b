//! Users, sessions and tokens: they become valid and are revoked on all boards at once, and how they behave
//! when boards fail.

use crate::support;

use pinfold_base::password::PasswordHash;
use serde_json::{json, Value};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Output};
use support::clock::Clock;
use support::cluster::{ok, Cluster, Peer, PATIENCE, SECRET};
use support::disk::SmallDisk;
use support::http::multipart;
use support::logins::{open_to_users, Login, PASSWORD};
use support::{older_build, wait_for};

fn boards(count: usize) -> Cluster {
    Cluster::with(count, |_, config| open_to_users(config))
}

fn refused(output: &Output, words: &str) {
    let message = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    assert!(!output.status.success() && message.contains(words), "{words:?} is not in: {message}");
}

fn wait_status(login: &Login, at: &Peer, wanted: u16) {
    wait_for(&format!("status {wanted}"), PATIENCE, || match login.status(at.rest(), "GET /version") {
        status if status == wanted => Ok(()),
        status => Err(status.to_string()),
    });
}

/// The names of the files in a peer's folder that contain this text.
fn files_with(peer: &Peer, text: &str) -> String {
    let found = Command::new("grep").args(["-rlaF", "--", text]).current_dir(&peer.folder).output();
    String::from_utf8_lossy(&found.expect("grep").stdout).trim().to_owned()
}

fn doctor(peer: &Peer) -> String {
    String::from_utf8_lossy(&peer.ctl(&["doctor"]).stdout).into_owned()
}

/// Opens an event stream and waits for its status line.
fn events(login: &Login, at: &Peer) -> TcpStream {
    let (mut stream, mut status) = (login.begin(at.rest(), "GET /events", 0), [0; 12]);
    stream.read_exact(&mut status).expect("an answer");
    assert_eq!(&status, b"HTTP/1.1 200");
    stream
}

fn wait_closed(mut stream: TcpStream) {
    wait_for("the end of a stream", PATIENCE, || match stream.read(&mut [0; 4096]) {
        Ok(0) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

#[test]
#[ignore = "slow: CPU time"]
fn a_change_to_a_user_counts_on_every_board_at_once_and_ends_all_their_logins() {
    let cluster = boards(3);
    let [here, there, third] = &cluster.peers[..] else { panic!("three peers") };
    let unrelated = Login::named(here, &["backup"]);
    here.add_user("ann", &[]);
    let logins = |password: &str| {
        let basic = Login::basic("ann", password);
        let all = [
            basic.exchanged(third, ""),
            Login::session(there, "ann", password),
            Login::named(here, &["anns", "--user", "ann"]),
            basic,
        ];
        assert!(all.iter().all(|login| login.gets_in(there)));
        all
    };
    let before = logins(PASSWORD);
    ok(here.with_password(&["user", "password", "ann"], "rain and wind"));
    assert_eq!(before.map(|login| login.gets_in(there)), [false; 4]);

    let before = logins("rain and wind");
    ok(third.ctl(&["user", "role", "ann", "read-only"]));
    assert_eq!(before.map(|login| login.status(there.rest(), "POST /ipfs/gc")), [401, 401, 401, 403]);
    assert!(ok(there.ctl(&["user", "ls"])).starts_with("ann | read-only | added "));

    let before = logins("rain and wind");
    assert!(before.iter().all(|login| login.status(there.rest(), "POST /ipfs/gc") == 403));
    let streams = before.each_ref().map(|login| events(login, there));
    ok(here.ctl(&["user", "rm", "ann"]));
    streams.into_iter().for_each(wait_closed);
    assert_eq!(files_with(there, "pbkdf2"), "");
    here.add_user("ann", &[]);
    assert_eq!(before.map(|login| login.gets_in(there)), [false; 4], "the new ann is somebody else");
    assert!(unrelated.gets_in(there));
}

#[test]
fn a_named_token_shows_its_last_use_and_is_revoked_everywhere() {
    let cluster = boards(2);
    let (here, there) = (&cluster.peers[0], &cluster.peers[1]);
    let token = ok(here.ctl(&["token", "add", "backup-script", "--for", "90d", "--read-only"]));
    let list = || ok(here.ctl(&["token", "ls"]));
    assert!(
        list().starts_with("backup-script | read-only | expires ") && list().ends_with("| never used\n"),
        "{}",
        list()
    );
    let logins = [Login::bearer(&token), Login::basic("anyone", token.trim())];
    assert!(logins[0].gets_in(there));
    wait_for("the last use", PATIENCE, || list().contains("last used").then_some(()).ok_or_else(list));
    assert!(logins[1].gets_in(there));
    assert_eq!(files_with(here, token.trim()), "");
    assert!(!there.log().contains(token.trim()));
    refused(&there.ctl(&["token", "add", "Backup-Script"]), "already exists");
    ok(here.ctl(&["token", "rm", "backup-script"]));
    assert_eq!(logins.map(|login| login.gets_in(there)), [false; 2]);
    refused(&here.ctl(&["token", "rm", "backup-script"]), "there is no token");
}

#[test]
fn a_token_grants_no_more_than_it_has() {
    let cluster = Cluster::with(1, |_, config| config["api"]["pinsvcapi"]["require_login"] = true.into());
    let peer = &cluster.peers[0];
    let brief = peer.add_user("ann", &[]).exchanged(peer, "expire-in=5s");
    let (stream, derived) =
        (events(&brief, peer), ["", "expire-in=24h"].map(|query| brief.exchanged(peer, query)));
    wait_closed(stream);
    assert_eq!(derived.map(|login| login.status(peer.pinning(), "GET /pins")), [401; 2]);
    assert_eq!(Login::named(peer, &["script"]).status(peer.rest(), "POST /invitations?token=true"), 403);
    // A token is not accepted as a session cookie, which would let it manage users.
    let token = Login::basic("ann", PASSWORD).exchanged(peer, "").0[1].1.replace("Bearer ", "");
    let disguised = Login::remote().with("Cookie", &format!("pinfold-{}={token}", peer.rest().port()));
    assert_eq!(disguised.status(peer.rest(), "GET /users"), 403);
}

#[test]
#[ignore = "slow: CPU time"]
fn sessions_survive_a_restart_and_end_by_signing_out() {
    let mut cluster = boards(1);
    let peer = &mut cluster.peers[0];
    peer.add_user("tv", &["--read-only"]);
    let [phone, laptop, tablet] = [(); 3].map(|()| Login::session(peer, "tv", PASSWORD));
    assert_eq!(phone.status(peer.rest(), "DELETE /session"), 204);
    peer.kill();
    peer.start(&["daemon"]);
    assert_eq!([&phone, &laptop].map(|login| login.gets_in(peer)), [false, true]);
    let challenge = phone.send(peer, "GET", "/id", &Value::Null).header("WWW-Authenticate");
    assert!(!challenge.expect("a challenge").contains("Basic"), "the browser would ask for a password");
    assert_eq!(laptop.status(peer.rest(), "DELETE /session?everywhere=true"), 204);
    assert!(!tablet.gets_in(peer));

    // A reader may change their own password, and nothing else.
    peer.add_user("ann", &[]);
    let tv = Login::session(peer, "tv", PASSWORD);
    let token = Login::basic("tv", PASSWORD).exchanged(peer, "");
    let new = json!({ "password": "rain and wind" });
    assert_eq!(tv.send(peer, "PATCH", "/users/tv", &json!({ "read_only": false })).status, 403);
    assert_eq!(tv.send(peer, "PATCH", "/users/ann", &new).status, 403);
    assert_eq!(token.send(peer, "PATCH", "/users/tv", &new).status, 403);
    assert_eq!(tv.send(peer, "PATCH", "/users/tv", &new).status, 204);
    assert!(Login::basic("tv", "rain and wind").gets_in(peer));
}

#[test]
fn an_upload_ends_when_its_user_is_removed() {
    let cluster = boards(1);
    let peer = &cluster.peers[0];
    let part =
        ("Content-Disposition".to_owned(), "form-data; name=\"file\"; filename=\"late.bin\"".to_owned());
    let (kind, body) = multipart(&[(vec![part], vec![7; 1 << 20])]);
    let ann = peer.add_user("ann", &[]).with("Content-Type", &kind).with("Expect", "100-continue");
    let mut upload = ann.begin(peer.rest(), "POST /add?stream-channels=false", body.len());
    let (mut go_on, mut answer) = ([0; 12], String::new());
    upload.read_exact(&mut go_on).expect("an answer");
    assert_eq!(&go_on, b"HTTP/1.1 100");
    upload.write_all(&body[..1 << 19]).expect("the first half");
    ok(peer.ctl(&["user", "rm", "ann"]));
    // The board may have hung up.
    let _ = upload.write_all(&body[1 << 19..]);
    let _ = upload.read_to_string(&mut answer);
    assert!(answer.contains("revoked during this request"), "{answer}");
    assert!(peer.pinned_cids().is_empty());
}

#[test]
#[ignore = "slow: CPU time"]
fn names_and_passwords_work_from_every_keyboard_or_are_refused() {
    let cluster = boards(1);
    let peer = &cluster.peers[0];
    ok(peer.with_password(&["user", "add", "Jürgen"], "scho\u{308}ne:Tage\r"));
    let latin1 = format!("Basic {}", data_encoding::BASE64.encode(b"J\xfcrgen:sch\xf6ne:Tage"));
    for login in [
        Login::basic("ju\u{308}rgen", "scho\u{308}ne:Tage"),
        Login::session(peer, "JÜRGEN ", "schöne:Tage"),
        Login::remote().with("Authorization", &latin1),
    ] {
        assert!(login.gets_in(peer), "{login:?}");
    }
    for (name, password, why) in [
        ("ju\u{308}rgen", PASSWORD, "already exists"),
        ("a:b", PASSWORD, "colon"),
        ("ann\u{200f}", PASSWORD, "U+200F"),
        ("ann", "short", "too short"),
    ] {
        refused(&peer.with_password(&["user", "add", name], password), why);
        let answer =
            Login::default().send(peer, "POST", "/users", &json!({ "name": name, "password": password }));
        assert!(answer.text().contains(why), "{}", answer.text());
    }
    refused(&peer.ctl(&["user", "add", "ann"]), "--password-stdin");
    let misspelt = json!({ "name": "ann", "password": PASSWORD, "readonly": true });
    assert_eq!(Login::default().send(peer, "POST", "/users", &misspelt).status, 400);
    ok(peer.ctl(&["user", "rm", "jürgen"]));
    assert_eq!(ok(peer.ctl(&["user", "ls"])), "");
}

#[test]
fn ten_failed_logins_are_logged_and_raise_an_alert() {
    let cluster = Cluster::with(2, |_, config| {
        open_to_users(config);
        config["notifications"] = json!({ "delay": "1s" });
    });
    let (attacked, other) = (&cluster.peers[0], &cluster.peers[1]);
    let mut stream = events(&Login::default(), other);
    for n in 0..10 {
        assert!(!ok(attacked.ctl(&["overview"])).contains("failed logins"), "after {n}");
        assert_eq!(Login::basic("ann\nroot", "guessed").status(attacked.gateway(), "GET /ipfs/x"), 401);
    }
    let log = attacked.log();
    assert_eq!(log.matches(r#"failed login from 127.0.0.1 for user "ann\nroot""#).count(), 10, "{log}");
    assert!(!log.contains("guessed"));
    let (alert, mut heard) = ("p0 saw 10 failed logins in a row", String::new());
    wait_for("an alert from the other board", PATIENCE, || {
        let mut piece = [0; 4096];
        let count = stream.read(&mut piece).map_err(|error| format!("{error} after {heard}"))?;
        heard.push_str(&String::from_utf8_lossy(&piece[..count]));
        heard.contains(alert).then_some(()).ok_or_else(|| heard.clone())
    });
    assert!(doctor(other).contains(alert));
}

#[test]
#[ignore = "slow: CPU time"]
fn secrets_reach_boards_that_were_off_or_lost_them_and_never_a_witness() {
    let mut cluster = boards(2);
    let mut witness = Peer::init(cluster.path("witness"), "witness", SECRET);
    witness.edit(|config| config["consensus"]["raft"]["witness"] = true.into());
    witness.start(&["daemon", "--bootstrap", &cluster.peers[0].address()]);
    let [first, second] = &mut cluster.peers[..] else { panic!("two peers") };
    first.wait_voters(3);
    second.stop();
    let ann = first.add_user("ann", &[]);
    let authority = first.json("GET", "/certificate")["authority"].clone();
    let pem = first.request("GET", "/pinfold-ca.crt").expect("the authority").1;
    let der = pinfold_base::tls::from_pem(pem.as_bytes()).expect("a certificate");
    let sha1 = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, &der);
    let thumbprint =
        first.json("GET", "/certificate")["authority_sha1"].as_str().map(|text| text.replace(':', ""));
    assert_eq!(thumbprint, Some(data_encoding::HEXUPPER.encode(sha1.as_ref())));
    assert_eq!(files_with(first, "pbkdf2"), "vault.json");
    first.kill();

    // The only board with the hash is off. The other one knows the user, and reports the missing password.
    second.start(&["daemon"]);
    wait_status(&ann, second, 503);
    assert!(doctor(second).contains("the password of \"ann\" has not reached this board"));
    first.start(&["daemon"]);
    wait_status(&ann, second, 200);
    assert_eq!(second.json("GET", "/certificate")["authority"], authority);

    first.kill();
    for file in ["vault.json", "certificate.json"] {
        std::fs::write(first.folder.join(file), b"\0garbage").expect("damaged");
    }
    first.start(&["daemon"]);
    wait_status(&ann, first, 200);
    assert_eq!(first.json("GET", "/certificate")["authority"], authority);
    assert_eq!([files_with(&witness, "pbkdf2"), files_with(&witness, "PRIVATE KEY")], ["", ""]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_board_without_a_majority_admits_passwords_but_adds_nobody() {
    let mut cluster = boards(3);
    let bob = cluster.peers[0].add_user("bob", &[]);
    let from_elsewhere = bob.exchanged(&cluster.peers[1], "");
    cluster.peers.iter_mut().for_each(|peer| assert!(peer.stop().0.success()));
    let [alone, second, third] = &mut cluster.peers[..] else { panic!("three peers") };
    // Shorten the wait for a leader at start-up.
    alone.edit(|config| config["consensus"]["raft"]["wait_for_leader_timeout"] = "4s".into());
    alone.start(&["daemon"]);
    assert!(Login::session(alone, "bob", PASSWORD).gets_in(alone));
    assert_eq!(
        from_elsewhere.status(alone.rest(), "GET /version"),
        503,
        "a stolen board could have signed it"
    );
    refused(&alone.with_password(&["user", "add", "ann"], "on the small side"), "voters");

    alone.signal("STOP");
    second.spawn(&["daemon"]);
    third.start(&["daemon"]);
    wait_for("a leader", PATIENCE, || third.consensus()["leader"].as_str().map(drop).ok_or_else(String::new));
    let ann = third.add_user("ann", &[]);
    alone.signal("CONT");
    wait_status(&ann, alone, 200);
    wait_status(&from_elsewhere, alone, 200);
    assert!(!Login::basic("ann", "on the small side").gets_in(alone));
}

#[test]
#[ignore = "slow: CPU time"]
fn users_of_service_json_move_to_the_cluster_with_their_tokens() {
    let mut cluster = boards(2);
    let [here, there] = &mut cluster.peers[..] else { panic!("two peers") };
    here.stop();
    let users = json!({ "ann": "plain", "tv": PasswordHash::new(PASSWORD).expect("a hash").to_text() });
    here.edit(|config| {
        config["api"]["restapi"]["basic_auth_credentials"] = users.clone();
        config["api"]["restapi"]["read_only_users"] = json!(["tv"]);
        config["api"]["pinsvcapi"]["basic_auth_credentials"] = users;
        config["observations"]["metrics"]["basic_auth_credentials"] = json!({ "prometheus": "scrape" });
    });
    assert!(
        String::from_utf8_lossy(&here.ctl(&["config", "upgrade"]).stderr).contains("config upgrade --users")
    );
    refused(&here.ctl(&["config", "upgrade", "--users"]), "is not running");
    here.start(&["daemon"]);
    let passwords = [Login::basic("ann", "plain"), Login::basic("tv", PASSWORD)];
    let tokens = passwords.each_ref().map(|login| login.exchanged(here, "expire-in=1h"));
    ok(here.ctl(&["config", "upgrade", "--users", "--dry-run"]));
    assert_eq!(ok(here.ctl(&["user", "ls"])), "");

    let message = ok(here.ctl(&["config", "upgrade", "--users"]));
    assert!(message.contains("moved    \"ann\"") && message.contains("kept     \"prometheus\""), "{message}");
    assert_eq!(here.config()["api"]["pinsvcapi"]["basic_auth_credentials"], Value::Null);
    assert!(!Login::default().gets_in(here), "it still asks programs on its own machine");
    assert_eq!(passwords.each_ref().map(|login| login.status(there.rest(), "GET /links")), [200, 403]);
    assert_eq!(Login::basic("prometheus", "scrape").status(here.figures(), "GET /metrics"), 200);
    assert_eq!(files_with(there, "\"plain\""), "");
    here.kill();
    here.start(&["daemon"]);
    tokens.iter().for_each(|token| wait_status(token, here, 200));
    ok(there.with_password(&["user", "password", "ann"], "rain and wind"));
    assert_eq!(tokens.map(|token| token.gets_in(here)), [false, true]);
    assert_eq!(files_with(here, "\"plain\""), "");
}

#[test]
#[ignore = "slow: needs an older release"]
fn users_wait_for_the_last_board_to_be_upgraded() {
    let Some(old) = older_build("0.7.0") else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let mut elder = Peer::init_by(&old, folder.path().join("old"), "old", SECRET);
    let mut new = Peer::init(folder.path().join("new"), "new", SECRET);
    elder.start(&["daemon"]);
    new.start(&["daemon", "--bootstrap", &elder.address()]);
    refused(&new.with_password(&["user", "add", "ann"], PASSWORD), "once every peer runs pinfold 0.8.0");
    elder.stop();
    elder.edit(open_to_users);
    elder.start_as(&support::executable::executable(), &["daemon"]);
    wait_for("the new cluster version", PATIENCE, || {
        (new.consensus()["cluster_version"] != 6).then_some(()).ok_or_else(String::new)
    });
    assert!(new.add_user("ann", &[]).gets_in(&elder));
}

#[test]
fn an_impossible_clock_is_blamed_and_shortens_no_token() {
    let mut cluster = boards(2);
    let Some(clock) = Clock::new(cluster.folder.path()) else { return };
    for peer in &mut cluster.peers {
        peer.stop();
        peer.edit(|config| config["cluster"]["state_sync_interval"] = "1s".into());
    }
    cluster.peers[1].spawn_with(&["daemon"], |_| {});
    clock.start(&mut cluster.peers[0]);
    cluster.peers[1].wait_ready();
    cluster.peers[0].does(&["mkdir", "ready"]);
    clock.set(1_700_000_000 - pinfold_base::clock::Timestamp::now().secs);
    for peer in &cluster.peers {
        peer.says(&["overview"], "says 2023-11-14");
    }
    let token = Login::named(&cluster.peers[0], &["laptop", "--for", "90d"]);
    let brief = Login::named(&cluster.peers[0], &["brief", "--for", "1s"]);
    for peer in &cluster.peers {
        support::files::becomes([401, 200], || {
            [&brief, &token].map(|token| token.status(peer.rest(), "GET /version"))
        });
    }

    // A date has no timer, like every duration after all boards have rebooted.
    let soon = pinfold_base::clock::Timestamp::now().plus(std::time::Duration::from_secs(60));
    cluster.peers[0].does(&["share", "ready", "--until", &soon.to_string()]);
    let links = |peer: &Peer| peer.json("GET", "/links?consistency=strong").as_array().map(Vec::len);
    assert_eq!(links(&cluster.peers[0]), Some(1));
    cluster.peers[1].kill();
    clock.pass(120);
    assert_eq!(cluster.peers[0].json("GET", "/links"), serde_json::json!([]));
}

#[test]
fn a_clock_in_1970_makes_a_valid_certificate_and_revives_no_token() {
    let mut cluster = boards(1);
    let Some(clock) = Clock::new(cluster.folder.path()) else { return };
    let peer = &mut cluster.peers[0];
    let tokens = [Login::named(peer, &["brief", "--for", "1s"]), Login::named(peer, &["lasting"])];
    peer.stop();
    clock.set(1_000 - pinfold_base::clock::Timestamp::now().secs);
    clock.start(peer);
    assert_eq!(tokens.map(|token| token.status(peer.rest(), "GET /version")), [503, 200]);
    let authority = peer.folder.with_extension("crt");
    std::fs::write(&authority, peer.request("GET", "/pinfold-ca.crt").expect("the authority").1)
        .expect("written");
    let client = cluster.folder.path().join("client");
    std::fs::create_dir(&client).expect("a folder");
    let next_year = Clock::new(&client).expect("a second clock");
    next_year.set(
        pinfold_base::clock::Timestamp::released().secs + 365 * 24 * 3_600
            - pinfold_base::clock::Timestamp::now().secs,
    );
    let mut command = support::cluster::pinfold();
    next_year.of(&mut command);
    let host = format!("/ip4/127.0.0.1/tcp/{}", peer.rest().port());
    ok(command
        .env("SSL_CERT_FILE", authority)
        .args(["--host", &host, "--https", "id"])
        .output()
        .expect("it starts"));
}

#[test]
#[ignore = "slow: CPU time"]
fn on_a_full_disk_users_can_be_removed_and_no_password_is_lost() {
    let folder = tempfile::tempdir().expect("a folder");
    let Some(_disk) = SmallDisk::mount(folder.path(), 128) else { return };
    let mut peer = Peer::init(folder.path().join("p"), "p", SECRET);
    peer.edit(open_to_users);
    peer.start(&["daemon"]);
    let [ann, eve] = ["ann", "eve"].map(|name| peer.add_user(name, &[]));
    let mut filler = std::fs::File::create(folder.path().join("filler")).expect("a file");
    std::io::copy(&mut std::io::repeat(1), &mut filler).expect_err("the disk fills up");
    refused(&peer.with_password(&["user", "password", "ann"], "rain and wind"), "vault.json");
    ok(peer.ctl(&["user", "rm", "eve"]));
    assert_eq!([&ann, &eve].map(|login| login.gets_in(&peer)), [true, false]);
    peer.kill();
    filler.set_len(0).expect("room");
    peer.start(&["daemon"]);
    assert_eq!([&ann, &eve].map(|login| login.gets_in(&peer)), [true, false]);
}
