//! The `notifications` section: each problem and each recovery is reported once, by one board.

use crate::support::{self, certificates};

use pinfold_base::clock::Timestamp;
use serde_json::{json, Value};
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use support::cluster::{cid_of, ok, pinfold, Cluster, Peer, PATIENCE, SECRET};
use support::wait_for;

/// A web server that records the request bodies it receives.
pub(crate) struct Webhook {
    pub(crate) url: String,
    pub(crate) got: Arc<Mutex<Vec<String>>>,
}

impl Webhook {
    pub(crate) fn start() -> Webhook {
        let server = tiny_http::Server::http("127.0.0.1:0").expect("a server");
        let url = format!("http://{}/topic", server.server_addr());
        let got = Arc::new(Mutex::new(Vec::new()));
        let keep = got.clone();
        std::thread::spawn(move || {
            for mut request in server.incoming_requests() {
                let mut body = String::new();
                request.as_reader().read_to_string(&mut body).expect("a body");
                keep.lock().expect("unpoisoned").push(body);
                let _ = request.respond(tiny_http::Response::empty(204));
            }
        });
        Webhook { url, got }
    }

    /// The notifications received so far, each as "event state board".
    pub(crate) fn told(&self) -> Vec<String> {
        let told = self.got.lock().expect("unpoisoned");
        let text = |notice: &Value, key: &str| notice[key].as_str().expect(key).to_owned();
        let notices = told.iter().map(|body| serde_json::from_str::<Value>(body).expect("JSON"));
        notices
            .map(|n| ["event", "state", "board"].map(|key| text(&n, key)).join(" ").trim().to_owned())
            .collect()
    }

    pub(crate) fn wait_for(&self, notice: &str) {
        wait_for(notice, PATIENCE, || match self.told() {
            told if told.iter().any(|told| told == notice) => Ok(()),
            told => Err(format!("{told:?}")),
        });
    }
}

/// Writes a script that appends its variables, arguments and input to a file. Returns both paths.
fn program(folder: &Path, name: &str) -> (PathBuf, PathBuf) {
    let (program, file) = (folder.join(name), folder.join(format!("{name}.txt")));
    let text = format!(
        "#!/bin/sh\n(echo \"$PINFOLD_EVENT $PINFOLD_STATE $PINFOLD_BOARD $*\"; cat) >>'{}'\n",
        file.display()
    );
    support::write_script(&program, &text);
    (program, file)
}

#[test]
#[ignore = "slow: long waits"]
fn people_are_told_once_whoever_of_the_boards_dies() {
    let webhook = Webhook::start();
    // The third board has no such section, which need not be set on every board.
    let mut cluster = Cluster::with(3, |n, config| {
        if n < 2 {
            config["notifications"] = json!({ "webhook": webhook.url, "delay": "2s" });
        }
    });
    cluster.peers[2].kill();
    webhook.wait_for("silent begun p2");
    let teller = if cluster.peers[0].id() < cluster.peers[1].id() { 0 } else { 1 };
    // If the sender died before the other board's ping repeats the alert, it would be sent twice.
    let other = cluster.peers[1 - teller].id();
    wait_for("what was told reaches the other board", PATIENCE, || {
        let pings = cluster.peers[1 - teller].json("GET", "/monitor/metrics/ping");
        let own = pings.as_array().expect("pings").iter().find(|ping| ping["peer"] == other.as_str());
        own.is_some_and(|ping| ping.to_string().contains("silent:"))
            .then_some(())
            .ok_or_else(|| pings.to_string())
    });
    // The sender dies, and the other board takes over although it has no majority.
    cluster.peers[teller].kill();
    let dead = format!("silent begun p{teller}");
    webhook.wait_for(&dead);
    webhook.wait_for("leaderless begun");
    for n in [teller, 2] {
        cluster.peers[n].start(&["daemon"]);
    }
    let all = [&dead, "silent begun p2", "leaderless begun"].map(str::to_owned);
    let over = all.clone().map(|begun| begun.replace("begun", "over"));
    over.iter().for_each(|notice| webhook.wait_for(notice));
    let (mut told, mut wanted) = (webhook.told(), [all, over].concat());
    told.sort();
    wanted.sort();
    assert_eq!(told, wanted, "each once");
}

#[test]
fn what_expires_and_a_certificate_that_ends_are_told_by_name() {
    let (tmp, webhook) = (tempfile::tempdir().expect("folder"), Webhook::start());
    let Some(pair) = certificates::make(tmp.path(), "soon", -30, 5) else { return };
    let cluster = Cluster::with(2, |n, config| {
        config["cluster"]["state_sync_interval"] = "200ms".into();
        config["notifications"] = json!({ "webhook": webhook.url, "delay": "2s" });
        if n == 1 {
            // The metrics listener has its own certificate, so the API keeps using plain HTTP.
            config["observations"]["metrics"]["ssl_cert_file"] = pair.certificate.to_str().into();
            config["observations"]["metrics"]["ssl_key_file"] = pair.key.to_str().into();
        }
    });
    let peer = &cluster.peers[0];
    // Both pins expire at the same moment, however long each request takes.
    let end = Timestamp::now().plus(Duration::from_secs(5)).trunc();
    for (n, name) in [(1, "holiday"), (2, "concert")] {
        let pin = format!("/pins/{}?name={name}&expire-at={end}", cid_of(n));
        let (status, body) = peer.request("POST", &pin).expect("an answer");
        testkit::assert_in_time!(Timestamp::now() < end, "{name} was not pinned before its expiry: {body}");
        assert_eq!(status, 200, "{body}");
    }
    webhook.wait_for("expired begun");
    webhook.wait_for("certificate begun p1");
    let told = webhook.got.lock().expect("unpoisoned").clone();
    let expired: Vec<&String> = told.iter().filter(|body| body.contains("\"expired\"")).collect();
    let both = |body: &String| body.contains("holiday") && body.contains("concert");
    assert!(matches!(&expired[..], [one] if both(one)), "{told:?}");
    let overview = ok(cluster.peers[0].ctl(&["overview"]));
    assert!(overview.contains("the certificate of p1 expires on "), "{overview}");
}

#[test]
fn an_alert_that_cannot_be_delivered_shows_in_the_workers() {
    let tmp = tempfile::tempdir().expect("folder");
    let Some(pair) = certificates::make(tmp.path(), "soon", -30, 5) else { return };
    let cluster = Cluster::with(1, |_, config| {
        config["notifications"] = json!({ "command": "/bin/false", "delay": "1s" });
        config["observations"]["metrics"]["ssl_cert_file"] = pair.certificate.to_str().into();
        config["observations"]["metrics"]["ssl_key_file"] = pair.key.to_str().into();
    });
    let notifier = wait_for("a failing notifier", PATIENCE, || {
        let listed = ok(cluster.peers[0].ctl(&["health", "workers"]));
        let line = listed.lines().find(|line| line.starts_with("notifier ") && line.contains("FAILING"));
        line.map(str::to_owned).ok_or(listed)
    });
    assert!(notifier.contains("notifications.command"), "{notifier}");
}

#[test]
fn who_follows_a_board_hears_what_people_are_told() {
    let webhook = Webhook::start();
    let mut cluster = Cluster::with(3, |_, config| {
        config["notifications"] = json!({ "webhook": webhook.url, "delay": "2s" });
    });
    // Pick the board that does not send the notifications.
    let follower = if cluster.peers[0].id() < cluster.peers[1].id() { 1 } else { 0 };
    let url = format!("{}/events?format=lines", cluster.peers[follower].url());
    let follow = || {
        let answer = ureq::get(&url).call().expect("an answer");
        let lines = BufReader::new(answer.into_body().into_reader()).lines();
        let events = lines.map(|line| line.expect("a line")).filter(|line| !line.is_empty());
        events.map(|line| serde_json::from_str::<Value>(&line).expect("JSON"))
    };
    let mut events = follow();
    assert_eq!(events.next().expect("ready")["data"]["notices"], json!([]));
    cluster.peers[2].kill();
    let silent = events.find(|event| event["data"]["event"] == "silent").expect("a notice");
    assert_eq!((&silent["event"], &silent["data"]["board"]), (&"notice".into(), &"p2".into()));
    let present = follow().next().expect("ready")["data"]["notices"].clone();
    assert!(present.as_array().is_some_and(|all| all.contains(&silent["data"])), "{present}");
    cluster.peers[2].start(&["daemon"]);
    let back = events.find(|event| event["data"]["state"] == "over" && event["data"]["board"] == "p2");
    assert_eq!(back.expect("a notice")["data"]["message"], "p2 is back");
}

#[test]
fn a_message_can_be_tried_in_every_way() {
    let tmp = tempfile::tempdir().expect("folder");
    let peer = Peer::init(tmp.path().join("p"), "cellar", SECRET);
    let webhook = Webhook::start();
    let set = |key: &str, value: &str| peer.edit(|config| config["notifications"][key] = value.into());
    let notify = || {
        let mut command = pinfold();
        let path = format!("{}:{}", tmp.path().display(), std::env::var("PATH").unwrap_or_default());
        command.env("PATH", path).args(["-c", peer.path(), "notify", "dinner\r\nBcc: eve"]);
        command.output().expect("pinfold starts")
    };
    let nobody = notify();
    assert!(
        String::from_utf8_lossy(&nobody.stderr).contains("config set notifications.mail_to="),
        "{nobody:?}"
    );

    set("webhook", &webhook.url);
    set("webhook_format", "ntfy");
    ok(notify());
    let text = format!("dinner  Bcc: eve\npinfold -c {} overview\n", peer.path());
    assert_eq!(*webhook.got.lock().expect("unpoisoned"), [text.as_str()]);

    let (_, mail) = program(tmp.path(), "sendmail");
    set("mail_to", "ann@example.org");
    let (script, told) = program(tmp.path(), "tell me");
    set("command", script.to_str().expect("UTF-8"));
    ok(notify());
    let read = |path| std::fs::read_to_string(path).expect("it was run");
    assert_eq!(read(told), format!("test begun  \n{text}"));
    let mail = read(mail);
    assert!(mail.contains("-i -t\nTo: ann@example.org\nSubject: "), "{mail}");
    assert!(!mail.contains("\nBcc"), "{mail}");
}

/// In the packaged set-up, the peer may not start programs and passes alerts to a systemd unit that may.
#[test]
fn a_peer_that_may_start_no_program_hands_its_alerts_over() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = Peer::init(tmp.path().join("p"), "cellar", SECRET);
    let (script, told) = program(tmp.path(), "tell me");
    peer.edit(|config| config["notifications"] = json!({ "command": script.to_str() }));
    let socket = tmp.path().join("notifier");
    let listener = UnixListener::bind(&socket).expect("a socket");
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let to = OwnedFd::from(stream.expect("a connection"));
            let from = to.try_clone().expect("a copy");
            let unit = pinfold().args(["notify", "--deliver"]).stdin(from).stdout(to).status();
            assert!(unit.expect("pinfold starts").success());
        }
    });
    peer.spawn_with(&["daemon"], |command| {
        command.env("PINFOLD_NOTIFIER", &socket);
    });
    peer.wait_ready();
    assert!(ok(peer.ctl(&["--enc", "json", "notify"])).contains("\"sent\": true"));
    assert_eq!(ok(peer.ctl(&["notify", "dinner"])), "sent\n");
    assert!(std::fs::read_to_string(&told).expect("it was run").contains("dinner"));
    // The notifier's error for a missing program is passed back to the caller.
    std::fs::remove_file(&script).expect("removed");
    let failed = peer.ctl(&["notify"]);
    let why = String::from_utf8_lossy(&failed.stderr).into_owned();
    assert!(!failed.status.success() && why.contains("notifications.command: "), "{why}");
}

#[test]
#[ignore = "slow: long waits"]
fn an_address_that_never_answers_is_told_of_and_is_in_no_message() {
    let tmp = tempfile::tempdir().expect("folder");
    let peer = Peer::init(tmp.path().join("p"), "cellar", SECRET);
    // A server that accepts connections but never replies.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = silent.local_addr().expect("its address");
    let notify = |key: &str, value: &str| {
        peer.edit(|config| config["notifications"] = json!({ key: value }));
        let failed = peer.ctl(&["notify"]);
        assert!(!failed.status.success(), "{key}={value}: {failed:?}");
        String::from_utf8_lossy(&failed.stderr).into_owned()
    };
    let why = notify("webhook", &format!("http://{address}/s3cret-topic"));
    assert!(why.contains("notifications.webhook: ") && !why.contains("s3cret"), "{why}");
    let why = notify("webhook", "s3cret-topic");
    assert!(why.contains("notifications.webhook is not a web address") && !why.contains("s3cret"), "{why}");
    for (key, value, word) in [
        ("command", "tell", "full path"),
        ("command", "/nowhere/tell", "notifications.command: "),
        ("mail_to", "ann", "one e-mail address"),
        ("delay", "1m", "no notifications are configured"),
    ] {
        let why = notify(key, value);
        assert!(why.contains(word), "{key}={value}: {why}");
    }
}
