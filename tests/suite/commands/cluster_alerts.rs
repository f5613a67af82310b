//! Alerts that are set up once, for the whole cluster.

use super::notices::Webhook;
use crate::support::certificates::{self, Pair};
use crate::support::cluster::{Cluster, Peer};
use crate::support::files::becomes;
use crate::support::logins::Login;
use futures_rustls::rustls::pki_types::{pem::PemObject as _, CertificateDer, PrivateKeyDer};
use futures_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{json, Value};
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

fn set(peer: &Peer, settings: &Value) {
    let answer = Login::default().send(peer, "PUT", "/alerts", settings);
    assert_eq!(answer.status, 204, "{}", answer.text());
}

/// Starts a mail server without TLS for one connection. Returns its address, and a thread that yields
/// everything it received.
fn mail_server() -> (String, JoinHandle<String>) {
    mail_server_with(None)
}

/// Like `mail_server`, but offers STARTTLS if given a certificate.
fn mail_server_with(pair: Option<&Pair>) -> (String, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let tls = pair.map(|pair| {
        let chain = vec![CertificateDer::from_pem_file(&pair.certificate).expect("a certificate")];
        let key = PrivateKeyDer::from_pem_file(&pair.key).expect("a key");
        let config =
            ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key).expect("a pair");
        ServerConnection::new(config.into()).expect("TLS")
    });
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a client");
        write!(stream, "220 ready\r\n").expect("written");
        let plain = converse(&mut stream, tls.is_some());
        plain + &tls.map_or(String::new(), |tls| converse(StreamOwned::new(tls, stream), false))
    });
    (address, server)
}

/// Speaks SMTP until the connection ends or TLS begins. Returns everything received.
fn converse(stream: impl Read + Write, offers_tls: bool) -> String {
    let (mut stream, mut received) = (BufReader::new(stream), String::new());
    while let Some(Ok(line)) = stream.by_ref().lines().next() {
        let reply = match line.split(' ').next() {
            Some("EHLO") if offers_tls => "250-hello\r\n250-STARTTLS\r\n250 AUTH PLAIN\r\n",
            Some("EHLO") => "250-hello\r\n250 AUTH PLAIN\r\n",
            Some("STARTTLS") => "220 go on\r\n",
            Some("DATA") => "354 go on\r\n",
            Some("AUTH" | "MAIL" | "RCPT" | "." | "QUIT") => "250 ok\r\n",
            _ => "",
        };
        let _ = stream.get_mut().write_all(reply.as_bytes());
        received += &format!("{line}\n");
        if line == "STARTTLS" {
            break;
        }
    }
    received
}

#[test]
fn a_self_signed_relay_gets_the_mail_but_never_a_password() {
    let cluster = Cluster::of(1);
    let Some(pair) = certificates::make(&cluster.path(""), "relay", -1, 30) else { return };
    let peer = &cluster.peers[0];
    let (address, server) = mail_server_with(Some(&pair));
    set(peer, &json!({ "mail_to": "ann@example.org", "mail_server": address }));
    peer.does(&["notify"]);
    let mail = server.join().expect("a mail");
    assert!(
        mail.split_once("STARTTLS").is_some_and(|(_, secret)| secret.contains("\nSubject: pinfold")),
        "{mail}"
    );
    let greeting = mail.lines().next().expect("a greeting");
    assert!(greeting.contains('.') && !greeting.contains('['), "{greeting}");

    let (address, server) = mail_server_with(Some(&pair));
    set(peer, &json!({ "mail_to": "ann@example.org", "mail_server": address, "mail_password": "hush" }));
    peer.refuses(&["notify"], "certificate");
    assert!(!server.join().expect("a connection").contains("AUTH"));
}

/// Starts a password-protected chat service that fails until `is_mended` is set. Returns its URL.
fn chat(is_mended: Arc<AtomicBool>) -> String {
    let server = tiny_http::Server::http("127.0.0.1:0").expect("a server");
    let url = format!("http://ann:p%40ss@{}/s3cret", server.server_addr());
    std::thread::spawn(move || {
        for mut request in server.incoming_requests() {
            let body: Value = serde_json::from_reader(request.as_reader()).expect("JSON");
            // ann:p@ss
            let has_login = request.headers().iter().any(|header| header.value == "Basic YW5uOnBAc3M=");
            let (status, words) = match has_login && body["content"].is_string() && body["text"].is_string() {
                false => (400, "malformed"),
                true if is_mended.load(Ordering::Relaxed) => (200, "ok"),
                true => (410, "channel s3cret is archived"),
            };
            let _ = request.respond(tiny_http::Response::from_string(words).with_status_code(status));
        }
    });
    url
}

#[test]
fn a_refusal_is_quoted_and_a_test_on_another_board_clears_it() {
    let cluster = Cluster::with(2, |_, config| {
        config["cluster"]["state_sync_interval"] = "200ms".into();
        config["cluster"]["monitor_ping_interval"] = "1s".into();
        config["notifications"] = json!({ "delay": "1s" });
    });
    let (is_mended, peer) = (Arc::new(AtomicBool::new(false)), &cluster.peers[0]);
    set(peer, &json!({ "webhook": chat(is_mended.clone()) }));
    peer.refuses(&["notify"], r#"410 Gone: "channel … is archived""#);
    peer.json("POST", "/pins/bafkqablimvwgy3y?expire-in=1s");
    let failing = || {
        let members = peer.consensus()["members"].take();
        let failing =
            members.as_array().expect("members").iter().filter(|member| member["undelivered"].is_string());
        Vec::from_iter(failing.map(|member| member["peer"].clone()))
    };
    // Of the boards that can send alerts, the one with the lowest id does.
    let (sender, other) = match &cluster.peers[..] {
        [one, two] if one.id().parse::<libp2p::PeerId>().ok() < two.id().parse().ok() => (one, two),
        peers => (&peers[1], &peers[0]),
    };
    becomes(true, || failing().contains(&sender.id().into()));
    is_mended.store(true, Ordering::Relaxed);
    let mended = Instant::now();
    other.does(&["notify"]);
    becomes(0, || failing().len());
    // The sender's own retry comes after 30 seconds.
    testkit::assert_in_time!(mended.elapsed() < Duration::from_secs(20));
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
