//! `/machine`: what the peer forwards to the card's service, which is mocked here. `access` tests who may
//! call it, and `tests/card` tests the real service.

use crate::support;

use support::cluster::{Peer, SECRET};
use support::http::{send, send_over};

#[test]
fn requests_and_answers_pass_through_on_a_card_only() {
    let tmp = tempfile::tempdir().expect("folder");
    let socket = tmp.path().join("card");
    let mut peer = Peer::init(tmp.path().join("p"), "attic", SECRET);
    let ask = |peer: &Peer, method: &str, path: &str, body: Option<&[u8]>| {
        let answer = send(peer.rest(), method, path, &[], body).expect("an answer");
        format!("{} {}", answer.status, answer.text())
    };
    peer.start(&["daemon"]);
    let plain = ask(&peer, "GET", "/machine", None);
    assert!(plain.starts_with("404 ") && plain.contains("card image"), "{plain}");
    peer.stop();

    peer.spawn_with(&["daemon"], |command| {
        command.env("PINFOLD_MACHINE", &socket);
    });
    peer.wait_ready();
    let absent = ask(&peer, "GET", "/machine", None);
    assert!(absent.starts_with("500 ") && absent.contains("does not answer"), "{absent}");

    let card = tiny_http::Server::http_unix(&socket).expect("a socket");
    std::thread::spawn(move || {
        for mut request in card.incoming_requests().take(4) {
            let body = std::io::read_to_string(request.as_reader()).expect("a body");
            let heard = format!("{} {} {body}", request.method(), request.url());
            request.respond(tiny_http::Response::from_string(heard).with_status_code(409)).expect("sent");
        }
    });
    assert_eq!(ask(&peer, "GET", "/machine", None), "409 GET / ");
    assert_eq!(ask(&peer, "POST", "/machine/reset", Some(b"{}")), "409 POST /reset {}");
    assert_eq!(ask(&peer, "POST", "/machine/a%20b%3F", Some(b"")), "409 POST /a%20b%3F ");
    let refused = ask(&peer, "POST", "/peers/12D3KooWother/machine/reset", Some(b"{}"));
    assert!(refused.starts_with("409 ") && refused.contains("for another board"), "{refused}");
    assert_eq!(
        ask(&peer, "POST", &format!("/peers/{}/machine/disk", peer.id()), Some(b"1")),
        "409 POST /disk 1"
    );
}

#[test]
fn at_the_clusters_name_a_page_must_say_which_board_it_means() {
    let cluster = support::cluster::Cluster::of(2);
    let [peer, other] = &cluster.peers[..] else { unreachable!() };
    let ask = |path: &str, headers: &[(&str, &str)]| {
        let headers: Vec<_> =
            headers.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let stream = std::net::TcpStream::connect(peer.rest()).expect("a connection");
        send_over(stream, "pinfold.local:9094", "POST", path, &headers, Some(br#"{"scope": "off"}"#))
            .expect("an answer")
            .status
    };
    let page = [("Origin", "http://pinfold.local:9094")];
    assert_eq!([ask("/public", &page), ask("/machine/reset", &page)], [409; 2]);
    assert_eq!(ask(&format!("/peers/{}/public", other.id()), &page), 409);
    assert_eq!(ask(&format!("/peers/{}/public", peer.id()), &page), 200);
    assert_eq!(ask("/public", &[]), 200, "scripts keep working");
}

#[test]
fn a_link_named_pinfold_card_runs_the_cards_commands() {
    let tmp = tempfile::tempdir().expect("folder");
    let link = tmp.path().join("pinfold-card");
    std::os::unix::fs::symlink(support::executable::executable(), &link).expect("a link");
    let run = |word: &str| {
        let output = std::process::Command::new(&link).arg(word).output().expect("it starts");
        let text = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8_lossy(&text).into_owned())
    };
    assert_eq!(run("version"), (Some(0), format!("{}\n", pinfold_base::VERSION)));
    for word in ["--help", "-h", "help"] {
        let (code, help) = run(word);
        assert!(code == Some(0) && help.contains("read-qr") && !help.contains("daemon"), "{help}");
    }
    let (code, refusal) = run("daemon");
    assert_eq!(code, Some(pinfold_base::Kind::Invalid.exit_code().into()));
    assert!(refusal.contains("daemon") && refusal.contains("pinfold-card --help"), "{refusal}");
    assert!(run("read-qr").1.contains("no QR code was found"));
}
