//! Alerts that are set up once, for the whole cluster.

use super::notices::Webhook;
use crate::support::cluster::{Cluster, Peer};
use crate::support::logins::Login;
use serde_json::{json, Value};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::thread::JoinHandle;

fn set(peer: &Peer, settings: &Value) {
    let answer = Login::default().send(peer, "PUT", "/alerts", settings);
    assert_eq!(answer.status, 204, "{}", answer.text());
}

/// A mail server without TLS, for one connection: its address, and all that it is sent.
fn mail_server() -> (String, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let server = std::thread::spawn(move || {
        let (stream, _) = listener.accept().expect("a client");
        let reply = |text: &str| drop(write!(&stream, "{text}\r\n"));
        reply("220 ready");
        let mut received = String::new();
        for line in BufReader::new(&stream).lines().map_while(Result::ok) {
            match line.split(' ').next() {
                Some("EHLO") => reply("250-hello\r\n250 AUTH PLAIN"),
                Some("DATA") => reply("354 go on"),
                Some("AUTH" | "MAIL" | "RCPT" | "." | "QUIT") => reply("250 ok"),
                _ => {}
            }
            received += &(line + "\n");
        }
        received
    });
    (address, server)
}

#[test]
fn what_is_set_on_one_board_is_sent_by_another() {
    let (cluster, ntfy, (address, server)) = (Cluster::of(2), Webhook::start(), mail_server());
    let [first, second] = &cluster.peers[..] else { panic!("two peers") };
    set(first, &json!({ "ntfy": ntfy.url, "mail_to": "ann@example.org", "mail_server": address }));
    let mut shown = second.json("GET", "/alerts");
    assert_eq!(shown["ntfy"], "http://127.0.0.1/…");
    second.does(&["notify", "café is ready"]);
    let mail = server.join().expect("a mail");
    assert!(mail.contains("RCPT TO:<ann@example.org>") && mail.contains("\nDate: "), "{mail}");
    let body = mail.split_once("\n\n").and_then(|(_, body)| body.split_once("\n.\n")).expect("a body").0;
    assert!(data_encoding::BASE64_MIME
        .decode(body.as_bytes())
        .expect("base64")
        .starts_with("café is ready".as_bytes()));

    let (address, server) = mail_server();
    (shown["mail_server"], shown["mail_password"]) = (address.into(), "hush".into());
    set(second, &shown);
    first.refuses(&["notify"], "STARTTLS");
    assert!(!server.join().expect("a connection").contains("AUTH"), "no password without TLS");
    assert_eq!(ntfy.got.lock().expect("unpoisoned").len(), 2);
    set(first, &json!({}));
    second.refuses(&["notify"], "no notifications are configured");
}

#[test]
fn a_backup_has_the_settings() {
    let (old, new, webhook) = (Cluster::of(1), Cluster::of(1), Webhook::start());
    set(&old.peers[0], &json!({ "webhook": webhook.url }));
    let backup = old.path("backup").display().to_string();
    old.peers[0].does(&["backup", &backup]);
    new.peers[0].does(&["restore", &backup]);
    new.peers[0].does(&["notify"]);
    assert_eq!(webhook.got.lock().expect("unpoisoned").len(), 1);
}

#[test]
#[ignore = "slow: long waits"]
fn the_recipients_of_the_cluster_and_of_a_board_are_each_told_once() {
    let (shared, own) = (Webhook::start(), Webhook::start());
    let mut cluster = Cluster::with(3, |n, config| {
        crate::support::steady::quick_pings(config);
        config["notifications"] = json!({ "delay": "4s", "webhook": if n == 0 { &own.url } else { "" } });
    });
    set(&cluster.peers[2], &json!({ "webhook": shared.url }));
    let name = cluster.peers[2].config()["cluster"]["peername"].as_str().expect("a name").to_owned();
    let told = ["begun", "over"].map(|state| format!("silent {state} {name}"));
    cluster.peers[2].kill();
    [&shared, &own].iter().for_each(|webhook| webhook.wait_for(&told[0]));
    cluster.peers[2].start(&["daemon"]);
    for webhook in [shared, own] {
        webhook.wait_for(&told[1]);
        assert_eq!(webhook.told(), told);
    }
}
