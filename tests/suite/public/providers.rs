//! Joining the network without help, and reaching providers and routers as they are really deployed.

use crate::support;

use futures::AsyncReadExt as _;
use futures_rustls::rustls::pki_types::{pem::PemObject as _, CertificateDer, PrivateKeyDer};
use futures_rustls::rustls::{crypto::ring, ServerConfig};
use libp2p::identity::Keypair;
use libp2p::PeerId;
use pinfold_base::runtime::spawn;
use pinfold_public::ipns;
use serde_json::{json, Value};
use simple_dns::rdata::{RData, TXT};
use simple_dns::{Packet, ResourceRecord, CLASS};
use smol::Async;
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use support::certificates::{self, Pair};
use support::cluster::{cid_of, free_port, Cluster};
use support::files::becomes;
use support::kubo::KuboDaemon;
use support::public::{boards, reply, set, WebServer};

/// A board that knows no other node asks its routers for providers of this CID.
const EMPTY_FOLDER: &str = "bafybeiczsscdsbs7ffqz55asqdf3smv6klcw3gofszvwlyarci47bgf354";

fn record(address: &str) -> Value {
    let (at, id) = address.split_once("/p2p/").expect("a peer");
    json!({ "Schema": "peer", "ID": id, "Addrs": [at] })
}

fn nobody(at: &str) -> Value {
    record(&format!("{at}/p2p/{}", PeerId::random()))
}

/// A router that returns `providers` for any content, and `peers` for any peer lookup.
fn router(providers: &[Value], peers: &[Value]) -> WebServer {
    let [providers, peers] =
        [providers, peers].map(|all| String::from_iter(all.iter().map(|one| format!("{one}\n"))));
    WebServer::replying(move |request| {
        let body = match request.url() {
            url if url.contains(EMPTY_FOLDER) => "",
            url if url.contains("/providers/") => &providers,
            _ => &peers,
        };
        reply(200, "Content-Type: application/x-ndjson", body)
    })
}

/// Starts a public board with a file. Returns the cluster, its address and the CID.
fn provider() -> (Cluster, String, String) {
    let source = boards(1, &json!({}));
    let (address, film) = (source.peers[0].go_public("--all"), source.peers[0].put("film", "a film"));
    (source, address, film)
}

#[test]
fn a_board_that_was_connected_once_needs_no_bootstrap_node() {
    let (_source, address, film) = provider();
    let mut home = boards(1, &json!({ "public": "all", "bootstrap": [address] }));
    let board = &mut home.peers[0];
    becomes(true, || {
        let folders = std::fs::read_dir(&board.folder).expect("a folder").flatten();
        folders.into_iter().any(|folder| folder.path().join("known-peers").exists())
    });
    board.kill();
    board
        .edit(|config| set(config, &json!({ "bootstrap": [format!("/ip4/127.0.0.1/tcp/{}", free_port())] })));
    board.start(&["daemon"]);
    board.does(&["pin", "add", &film]);
    board.wait_status(&film, "pinned", 1);
}

#[test]
fn a_new_board_without_bootstrap_nodes_enters_through_a_router() {
    let (_source, address, _) = provider();
    let router = WebServer::new(move |_| Some(record(&address).to_string().into()));
    let home = boards(1, &json!({ "public": "marked", "routers": [router.url] }));
    becomes(1, || home.peers[0].json("GET", "/public")["connections"].clone());
}

#[test]
fn the_error_of_a_pin_that_has_timed_out_says_why() {
    let (router, sought) = (router(&[nobody("/ip4/127.0.0.1/udp/1/quic-v1")], &[]), cid_of(1));
    let home = boards(1, &json!({ "public": "all", "routers": [router.url], "pin_timeout": "2s" }));
    home.peers[0].does(&["pin", "add", &sought]);
    home.peers[0].says(
        &["status", &sought],
        "On the public network: asked 1 provider, 0 answered, 0 kB so far; 1 offered no",
    );
}

#[test]
fn a_provider_behind_dnsaddr_is_reached() {
    let (_source, address, film) = provider();
    let router = router(&[json!({ "ID": record(&address)["ID"], "Addrs": ["/dnsaddr/provider.test"] })], &[]);
    let socket = Async::<UdpSocket>::bind(([127, 0, 0, 1], 0)).expect("a port");
    let server = socket.get_ref().local_addr().expect("bound");
    let _dns = spawn(async move {
        let (mut buffer, text) = ([0; 512], format!("dnsaddr={address}"));
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            let mut reply = Packet::parse(&buffer[..length]).expect("a query").into_reply();
            let (name, text) =
                (reply.questions[0].qname.clone(), TXT::new().with_string(&text).expect("short"));
            if name.to_string() == "_dnsaddr.provider.test" {
                reply.answers.push(ResourceRecord::new(name, CLASS::IN, 60, RData::TXT(text)));
            }
            socket.send_to(&reply.build_bytes_vec().expect("a reply"), from).await.expect("sent");
        }
    });
    let home = boards(1, &json!({ "public": "all", "routers": [router.url], "dns_servers": [server] }));
    home.peers[0].does(&["pin", "add", &film]);
    home.peers[0].wait_status(&film, "pinned", 1);
}

#[test]
fn doctor_tests_each_bootstrap_node_router_and_gateway() {
    let (source, address, _) = provider();
    let (dead, gateway) =
        (format!("/ip4/127.0.0.1/tcp/{}", free_port()), format!("http://{}", source.peers[0].gateway()));
    let (working, portal) =
        (router(&[], &[]), WebServer::replying(|_| reply(200, "Content-Type: text/html", "<h1>Log in")));
    let keys = json!({ "bootstrap": [address, dead], "routers": [working.url, portal.url], "gateways": [gateway, portal.url] });
    let home = boards(1, &keys);
    let doctor = || String::from_utf8(home.peers[0].ctl(&["doctor"]).stdout).expect("text");
    assert!(
        !doctor().contains("bootstrap node") && !portal.was_asked_for("/"),
        "a private board asks nobody"
    );
    home.peers[0].go_public("--marked");
    let report = doctor();
    for finding in [
        format!("the bootstrap node {address} answers"),
        format!("the bootstrap node {dead} does not work"),
        format!("the router {} answers", working.url),
        format!("the router {} does not work: its answer is not a router's", portal.url),
        format!("the gateway {gateway} answers"),
        format!("the gateway {} does not work: its answer is not a gateway's", portal.url),
    ] {
        assert!(report.contains(&finding), "{finding}\n{report}");
    }
}

#[test]
fn dead_providers_and_an_earlier_record_do_not_hide_one_that_works() {
    let (_source, address, film) = provider();
    let mut records =
        Vec::from_iter((0..14).map(|_| nobody(&format!("/ip4/127.0.0.1/tcp/{}/https", free_port()))));
    let id = &record(&address)["ID"];
    records.extend([json!({ "ID": id, "Addrs": ["/ip4/127.0.0.1/udp/1/quic-v1"] }), record(&address)]);
    let router = router(&records, &[]);
    let home = boards(1, &json!({ "public": "all", "routers": [router.url] }));
    home.peers[0].does(&["pin", "add", &film]);
    home.peers[0].wait_status(&film, "pinned", 1);
    assert!(router.was_asked_for("filter-protocols="));
}

#[test]
fn a_provider_that_has_moved_is_looked_up() {
    let (_source, address, film) = provider();
    let stale =
        json!({ "ID": record(&address)["ID"], "Addrs": [format!("/ip4/127.0.0.1/tcp/{}", free_port())] });
    let router = router(std::slice::from_ref(&stale), &[stale.clone(), record(&address)]);
    let home = boards(1, &json!({ "public": "all", "routers": [router.url] }));
    home.peers[0].does(&["pin", "add", &film]);
    home.peers[0].wait_status(&film, "pinned", 1);
}

#[test]
fn status_says_why_each_kind_of_provider_has_failed() {
    let dead = format!("/ip4/127.0.0.1/tcp/{}", free_port());
    let records = [&dead, &format!("{dead}/https"), "/ip4/127.0.0.1/udp/1/quic-v1"].map(nobody);
    let (router, sought) = (router(&records, &[]), cid_of(1));
    let home = boards(1, &json!({ "public": "all", "routers": [router.url] }));
    home.peers[0].does(&["pin", "add", &sought]);
    home.peers[0].says(
        &["status", &sought],
        "1 could not be reached; 1 offered no TCP, WebSocket or HTTPS address; 1 sent no block by HTTP",
    );
}

#[test]
fn a_router_that_asks_for_a_pause_gets_it_and_not_found_is_no_record() {
    let busy = WebServer::replying(|_| reply(429, "Retry-After: 300", ""));
    let plain =
        WebServer::replying(|_| reply(200, "Content-Type: text/plain", "delegate error: routing: not found"));
    let home = boards(1, &json!({ "routers": [busy.url, plain.url] }));
    home.peers[0].go_public("--marked");
    becomes(true, || plain.times_asked_for(EMPTY_FOLDER) >= 2);
    for _ in 0..3 {
        let name = ipns::text(&Keypair::generate_ed25519().public().to_peer_id());
        home.peers[0].refuses(&["pin", "add", &format!("/ipns/{name}")], "no record was found");
    }
    assert!(plain.times_asked_for("/ipns/") >= 3);
    assert_eq!(busy.times_asked_for("/"), 1);
}

/// Terminates TLS in front of a port, as a provider's load balancer does. Returns its own port.
fn behind_tls(pair: &Pair, port: u16) -> (u16, smol::Task<()>) {
    let (certificate, key) =
        (CertificateDer::from_pem_file(&pair.certificate), PrivateKeyDer::from_pem_file(&pair.key));
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .and_then(|config| {
            config.with_no_client_auth().with_single_cert(vec![certificate.expect("PEM")], key.expect("PEM"))
        });
    let acceptor = futures_rustls::TlsAcceptor::from(Arc::new(config.expect("TLS")));
    let listener = Async::<TcpListener>::bind(([127, 0, 0, 1], 0)).expect("a port");
    let own = listener.get_ref().local_addr().expect("bound").port();
    let serve = async move {
        while let Ok((client, _)) = listener.accept().await {
            let handshake = acceptor.accept(client);
            let forward = async move {
                let (from, mut to) = handshake.await?.split();
                let server = Async::<TcpStream>::connect(([127, 0, 0, 1], port)).await?;
                smol::future::or(futures::io::copy(from, &mut &server), futures::io::copy(&server, &mut to))
                    .await
            };
            spawn(forward).detach();
        }
    };
    (own, spawn(serve))
}

#[test]
#[ignore = "slow: CPU time"]
fn a_kubo_that_offers_only_websockets_is_reached() {
    let (Some(mut kubo), port) = (KuboDaemon::start(None), free_port()) else { return };
    let Some(pair) = certificates::make(kubo.folder(), "provider", -1, 1) else { return };
    kubo.kill();
    kubo.edit(|config| config["Addresses"]["Swarm"] = json!([format!("/ip4/127.0.0.1/tcp/{port}/ws")]));
    kubo.run();
    let (secure, _proxy) = behind_tls(&pair, port);
    let fetch = |at: String, is_trusted: bool| {
        let film = kubo.add(&Vec::from_iter((0..100_000).flat_map(|n| format!("{at}{n}").into_bytes())), &[]);
        let router = router(&[record(&format!("{at}/p2p/{}", kubo.id()))], &[]);
        let mut home = boards(1, &json!({ "public": "all", "routers": [router.url] }));
        let board = &mut home.peers[0];
        if is_trusted {
            board.stop();
            board.spawn_with(&["daemon"], |command| _ = command.env("SSL_CERT_FILE", &pair.certificate));
            board.wait_ready();
        }
        board.does(&["pin", "add", &film]);
        (home, film, router)
    };
    for at in [
        format!("/ip4/127.0.0.1/tcp/{port}/ws"),
        format!("/dns4/localhost/tcp/{secure}/wss"),
        format!("/ip4/127.0.0.1/tcp/{secure}/tls/sni/localhost/ws"),
    ] {
        let (home, film, _router) = fetch(at, true);
        home.peers[0].wait_status(&film, "pinned", 1);
    }
    let (home, film, _router) = fetch(format!("/ip4/127.0.0.1/tcp/{secure}/tls/ws"), false);
    home.peers[0].says(&["status", &film], "1 could not be reached");
}
