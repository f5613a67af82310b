//! Hosts and RPCs in one process over loopback, including the error message for each failure.

use crate::support;

use bytes::Bytes;
use futures::{AsyncReadExt, AsyncWriteExt};
use libp2p::identity::Keypair;
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use pinfold_base::error::{Error, Kind};
use pinfold_base::runtime::{block_on, sleep, spawn};
use pinfold_config::{Env, Identity, PeerFolder};
use pinfold_net::rpc::{Bidirectional, CallLimits, Membership, Method, Rpc, StreamOf, MAX_FRAME, PROTOCOL};
use pinfold_net::{Host, HostConfig, HostEvent};
use std::collections::HashSet;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use support::cluster::free_port;

/// How long a test waits before it fails.
const PATIENCE: Duration = Duration::from_secs(20);
const LIMIT: Duration = Duration::from_secs(10);
const SECRET: Option<[u8; 32]> = Some([7; 32]);

fn config(listen: &str) -> HostConfig {
    HostConfig {
        listen_key: "cluster.listen_multiaddress",
        keypair: Keypair::generate_ed25519(),
        keys: SECRET.into(),
        listen: vec![listen.parse().expect("address")],
        announce: Vec::new(),
        agent: "pinfold/test".into(),
        protocol_version: "pinfold/1".into(),
        dial_timeout: PATIENCE,
        mdns: None,
        max_connections: 100,
    }
}

async fn host() -> Host {
    Host::start(config("/ip4/127.0.0.1/tcp/0")).await.expect("host")
}

/// The address of a host, with its peer id.
fn at(host: &Host) -> Multiaddr {
    host.addresses()[0].clone().with(Protocol::P2p(host.peer_id()))
}

fn port_of(address: &Multiaddr) -> u16 {
    let port = address.iter().find_map(|part| match part {
        Protocol::Tcp(port) => Some(port),
        _ => None,
    });
    port.expect("a TCP address")
}

/// Waits for a condition, or fails with what was waited for.
async fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        testkit::assert_in_time!(Instant::now() < deadline, "waited in vain until {what}");
        sleep(Duration::from_millis(5)).await;
    }
}

fn assert_says(error: &Error, kind: Kind, parts: &[&str]) {
    assert_eq!(error.kind(), kind, "{error}");
    for part in parts {
        assert!(error.message().contains(part), "\"{part}\" is missing in: {error}");
    }
}

/// A set of members that tests change.
#[derive(Default)]
struct Members(Mutex<HashSet<PeerId>>);

impl Membership for Members {
    fn is_member(&self, peer: &PeerId) -> bool {
        self.0.lock().expect("lock").contains(peer)
    }
}

struct Everyone;

impl Membership for Everyone {
    fn is_member(&self, _: &PeerId) -> bool {
        true
    }
}

const DOUBLE: Method<u64, u64> = Method::open("double", LIMIT);
const FAIL: Method<(), u64> = Method::open("fail", LIMIT);
const COUNT: Method<u64, StreamOf<(u64, String)>> = Method::open("count", LIMIT);
const SUM: Method<Bidirectional, Bidirectional> = Method::open("sum", LIMIT);
const WEIGH: Method<Bidirectional, Bidirectional> = Method::open("weigh", LIMIT);
const PICKY: Method<Bidirectional, Bidirectional> = Method::open("picky", LIMIT);
const PUBLIC: Method<(), u8> = Method::open("public", LIMIT);
const PRIVATE: Method<(), u8> = Method::of_members("private", LIMIT);
const HANG: Method<(), ()> = Method::open("hang", LIMIT);

/// Two connected hosts that serve calls; the second knows "double", "fail", "count", "sum" and "hang".
async fn pair() -> (Rpc, Rpc) {
    let (a, b) = (host().await, host().await);
    let rpc_a = Rpc::start(a.clone(), Arc::new(Everyone)).expect("rpc");
    let rpc_b = Rpc::start(b.clone(), Arc::new(Everyone)).expect("rpc");
    for rpc in [&rpc_a, &rpc_b] {
        let calls = rpc.answers(());
        calls.one(&DOUBLE, |(), _, n| Box::pin(async move { Ok(n * 2) }));
        calls.one(&FAIL, |(), _, ()| Box::pin(async { Err(Error::full("the disk is full; make room")) }));
        calls.each(&COUNT, |(), n, mut out| {
            Box::pin(async move {
                for i in 0..n {
                    out.send(&(i, "a row of the answer".to_owned())).await?;
                }
                Ok(())
            })
        });
        calls.bidirectional(&SUM, |(), call| {
            Box::pin(async {
                let mut sum = 0u64;
                while let Some(n) = call.recv::<u64>().await? {
                    sum += n;
                }
                call.send(&sum).await
            })
        });
        calls.bidirectional(&WEIGH, |(), call| {
            Box::pin(async {
                let mut weight = 0u64;
                while let Some(bytes) = call.recv_bytes().await? {
                    weight += bytes.len() as u64;
                }
                call.send(&weight).await
            })
        });
        calls.bidirectional(&PICKY, |(), call| {
            Box::pin(async {
                let _: Option<Bytes> = call.recv_bytes().await?;
                Err(Error::full("no room for more blocks"))
            })
        });
    }
    a.connect_addr(at(&b)).await.expect("connect");
    (rpc_a, rpc_b)
}

#[test]
fn two_hosts_connect_and_learn_about_each_other() {
    block_on(async {
        let (a, b) = (host().await, host().await);
        let events = b.events();
        assert_eq!(a.connect_addr(at(&b)).await.expect("connect"), b.peer_id());
        until("b has the connection", || b.is_connected(&a.peer_id())).await;
        assert_eq!(a.connected(), [b.peer_id()]);
        until("b knows where a listens", || b.addresses_of(&a.peer_id()) == a.addresses()).await;
        let mut seen = Vec::new();
        while let Ok(event) = events.recv().await {
            let done = matches!(&event, HostEvent::Identified { peer, agent, .. } if *peer == a.peer_id() && agent == "pinfold/test");
            seen.push(event);
            if done {
                break;
            }
        }
        assert!(matches!(seen[0], HostEvent::Connected(peer) if peer == a.peer_id()), "{seen:?}");
        let (received, sent) = a.bandwidth();
        assert!(received > 100 && sent > 100);

        a.disconnect(b.peer_id());
        until("both are apart", || a.connected().is_empty() && b.connected().is_empty()).await;
        a.close().await;
        b.close().await;
    });
}

#[test]
fn an_rsa_identity_of_ipfs_cluster_talks_to_an_ed25519_one() {
    let golden = include_str!("../../golden/identities.json");
    let golden: Vec<serde_json::Value> = serde_json::from_str(golden).expect("json");
    let dir = tempfile::tempdir().expect("a folder");
    let folder = PeerFolder::new(dir.path());
    block_on(async {
        let mut rsa = config("/ip4/127.0.0.1/tcp/0");
        for entry in &golden {
            std::fs::write(folder.identity_json(), entry.to_string()).expect("identity.json");
            let (identity, _) = Identity::load(&folder, None, &Env::empty()).expect("identity");
            if entry["type"] == "rsa" {
                rsa.keypair = identity.keypair().clone();
            }
        }
        let (a, b) = (Host::start(rsa).await.expect("host"), host().await);
        assert!(a.peer_id().to_string().starts_with("Qm"));
        assert_eq!(b.connect_addr(at(&a)).await.expect("connect"), a.peer_id());
        until("identified", || !a.addresses_of(&b.peer_id()).is_empty()).await;
    });
}

#[test]
fn another_secret_is_told_at_once_from_both_sides_and_to_strangers_without_one() {
    block_on(async {
        let open = |psk: Option<[u8; 32]>| async move {
            Host::start(HostConfig { keys: psk.into(), ..config("/ip4/127.0.0.1/tcp/0") })
                .await
                .expect("host")
        };
        let (ours, other, none) = (open(SECRET).await, open(Some([8; 32])).await, open(None).await);
        // A handshake under another key looks like random bytes. Repeat it to hit the cases in which a naive
        // reader would hang.
        for _ in 0..20 {
            let started = Instant::now();
            let error = ours.connect_addr(at(&other)).await.expect_err("another secret");
            assert_says(&error, Kind::Conflict, &["cluster secret", "differs", "/ip4/127.0.0.1/tcp/"]);
            testkit::assert_in_time!(
                started.elapsed() < Duration::from_secs(2),
                "took {:?}",
                started.elapsed()
            );
        }
        let error = none.connect_addr(at(&other)).await.expect_err("no secret here");
        assert_says(&error, Kind::Conflict, &["has a cluster.secret and we have none"]);
        let error = ours.connect_addr(at(&none)).await.expect_err("no secret there");
        assert_says(&error, Kind::Unavailable, &["closed immediately", "has no cluster.secret"]);
        assert!(ours.connected().is_empty() && other.connected().is_empty() && none.connected().is_empty());
    });
}

#[test]
fn failures_to_connect_name_the_address_and_the_likely_cause() {
    block_on(async {
        let (a, b) = (host().await, host().await);
        let stranger = PeerId::random();

        let error = a.connect(stranger, vec![b.addresses()[0].clone()]).await.expect_err("wrong peer");
        assert_says(&error, Kind::Conflict, &[&stranger.to_string(), &b.peer_id().to_string(), "identity"]);

        let address: Multiaddr = format!("/ip4/127.0.0.1/tcp/{}", free_port()).parse().expect("address");
        let error = a.connect(stranger, vec![address.clone()]).await.expect_err("refused");
        assert_says(
            &error,
            Kind::Unavailable,
            &[&address.to_string(), "connection refused", "is the daemon running"],
        );

        let mute = TcpListener::bind("127.0.0.1:0").expect("bind");
        let address = format!("/ip4/127.0.0.1/tcp/{}", mute.local_addr().expect("address").port());
        let hasty = HostConfig { dial_timeout: Duration::from_secs(3), ..config("/ip4/127.0.0.1/tcp/0") };
        let hasty = Host::start(hasty).await.expect("host");
        let error = hasty.connect(stranger, vec![address.parse().expect("address")]).await.expect_err("mute");
        assert_says(
            &error,
            Kind::Timeout,
            &[&address, "no answer to the private-network handshake within 3s"],
        );

        let error = a.connect(stranger, vec![]).await.expect_err("no address");
        assert_says(&error, Kind::Unavailable, &["no address is known", &stranger.to_string()]);

        let error = a.connect_addr(at(&a)).await.expect_err("ourselves");
        assert_says(&error, Kind::Invalid, &["this peer itself"]);
        let quic: Multiaddr =
            format!("/ip4/127.0.0.1/udp/1/quic-v1/p2p/{stranger}").parse().expect("address");
        assert_says(&a.connect_addr(quic).await.expect_err("quic"), Kind::Invalid, &["can be dialled"]);

        // One good address is enough, whatever the others are.
        a.connect(
            b.peer_id(),
            vec![address.parse().expect("address"), a.addresses()[0].clone(), b.addresses()[0].clone()],
        )
        .await
        .expect("one address is right");
    });
}

#[test]
fn a_listen_address_that_is_taken_says_so() {
    block_on(async {
        let port = free_port();
        let address = format!("/ip4/127.0.0.1/tcp/{port}");
        let a = Host::start(config(&address)).await.expect("host");
        let error = Host::start(config(&address)).await.err().expect("taken");
        assert_says(
            &error,
            Kind::Io,
            &[&format!("cannot listen on {address}: address already in use"), "cluster.listen_multiaddress"],
        );
        let error = Host::start(config("/ip4/192.0.2.1/tcp/0")).await.err().expect("not ours");
        assert_says(&error, Kind::Io, &["does not have that address"]);
        let error = Host::start(config("/ip4/127.0.0.1/udp/0/quic-v1")).await.err().expect("quic");
        assert_says(&error, Kind::Invalid, &["cannot listen on /ip4/127.0.0.1/udp/0/quic-v1"]);
        // ipfs-cluster's default configuration lists both TCP and QUIC.
        let mut both = config("/ip4/127.0.0.1/tcp/0");
        both.listen.push("/ip4/127.0.0.1/udp/0/quic-v1".parse().expect("address"));
        Host::start(both).await.expect("TCP is enough");
        // Closing frees the port, but a process that another test is starting holds a copy of the socket
        // until its exec.
        a.close().await;
        until("the port to be closed", || TcpStream::connect(("127.0.0.1", port)).is_err()).await;
        Host::start(config(&address)).await.expect("free again");
    });
}

#[test]
fn wildcards_and_ipv6_work_side_by_side_on_one_port() {
    block_on(async {
        if TcpListener::bind("[::1]:0").is_err() {
            return support::skip("no IPv6 loopback");
        }
        let mut wild = config("/ip4/0.0.0.0/tcp/0");
        let port = free_port();
        wild.listen = vec![
            format!("/ip4/0.0.0.0/tcp/{port}").parse().expect("address"),
            format!("/ip6/::/tcp/{port}").parse().expect("address"),
        ];
        let a = Host::start(wild).await.expect("host");
        for address in ["/ip4/127.0.0.1", "/ip6/::1", "/dns4/localhost", "/dns/localhost"] {
            let b = host().await;
            let address: Multiaddr =
                format!("{address}/tcp/{port}/p2p/{}", a.peer_id()).parse().expect("address");
            b.connect_addr(address).await.expect("connect");
        }
        let loopback: Multiaddr = format!("/ip4/127.0.0.1/tcp/{port}").parse().expect("address");
        until("the interfaces are known", || a.addresses().contains(&loopback)).await;
        assert!(a.addresses().iter().all(|a| !a.to_string().contains("0.0.0.0")));
    });
}

#[test]
fn garbage_on_the_port_harms_nobody() {
    block_on(async {
        let (a, b) = (host().await, host().await);
        let port = port_of(&b.addresses()[0]);
        for garbage in [&b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"[..], &[0; 4096], &[0xff; 100_000], b""] {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("connect");
            let _ = stream.write_all(garbage);
        }
        a.connect_addr(at(&b)).await.expect("the port still answers");
    });
}

#[test]
fn only_so_many_connections_come_in() {
    block_on(async {
        let b = Host::start(HostConfig { max_connections: 3, ..config("/ip4/127.0.0.1/tcp/0") })
            .await
            .expect("host");
        let mut others = Vec::new();
        for _ in 0..6 {
            let other = host().await;
            let _ = other.connect_addr(at(&b)).await;
            others.push(other);
        }
        // A refused caller briefly sees itself as connected, because it sends the last message of the
        // handshake.
        until("the refused are gone", || others.iter().filter(|o| o.is_connected(&b.peer_id())).count() == 3)
            .await;
        assert_eq!(b.connected().len(), 3);
    });
}

#[test]
fn dialling_each_other_at_the_same_moment_ends_in_one_peer() {
    block_on(async {
        for _ in 0..10 {
            let (a, b) = (host().await, host().await);
            let (left, right) = futures::join!(a.connect_addr(at(&b)), b.connect_addr(at(&a)));
            assert_eq!((left.expect("left"), right.expect("right")), (b.peer_id(), a.peer_id()));
            assert_eq!(a.connected(), [b.peer_id()]);
            let (rpc_a, rpc_b) =
                (Rpc::start(a.clone(), Arc::new(Everyone)), Rpc::start(b.clone(), Arc::new(Everyone)));
            rpc_b.expect("rpc").answers(()).one(&PUBLIC, |(), _, ()| Box::pin(async { Ok(1) }));
            let rpc_a = rpc_a.expect("rpc");
            // The protocol was registered after the connection came up, so retry until identify has announced
            // it.
            let deadline = Instant::now() + PATIENCE;
            while let Err(error) = rpc_a.ask(b.peer_id(), &PUBLIC, &()).await {
                testkit::assert_in_time!(Instant::now() < deadline, "{error}");
                sleep(Duration::from_millis(5)).await;
            }
            a.close().await;
            b.close().await;
        }
    });
}

#[test]
fn a_kept_peer_that_restarts_on_its_port_is_found_again() {
    block_on(async {
        let a = host().await;
        let port = free_port();
        let fixed = config(&format!("/ip4/127.0.0.1/tcp/{port}"));
        let b = Host::start(fixed.clone()).await.expect("host");
        let (peer, address) = (b.peer_id(), b.addresses()[0].clone());
        a.set_addresses(peer, vec![address.clone()]);
        a.keep_connected(vec![peer, a.peer_id()]);
        until("the kept peer is connected", || a.is_connected(&peer)).await;
        b.close().await;
        until("the loss is noticed", || !a.is_connected(&peer)).await;
        until("the port is closed", || TcpStream::connect(("127.0.0.1", port)).is_err()).await;
        sleep(Duration::from_millis(500)).await; // some dials fail meanwhile
        let b = Host::start(HostConfig { listen: vec![address], ..fixed }).await.expect("host");
        until("the kept peer is back", || a.is_connected(&peer)).await;
        let events = a.events();
        a.disconnect(peer);
        until(
            "the kept peer is back again",
            || matches!(events.try_recv(), Ok(HostEvent::Connected(p)) if p == peer),
        )
        .await;
        a.keep_connected(vec![]);
        drop(b);
    });
}

#[test]
fn survivors_find_each_other_by_the_addresses_they_were_told() {
    block_on(async {
        let (boot, a, b) = (host().await, host().await, host().await);
        a.connect_addr(at(&boot)).await.expect("connect");
        b.connect_addr(at(&boot)).await.expect("connect");
        boot.close().await;
        a.keep_connected(vec![b.peer_id()]);
        sleep(Duration::from_millis(300)).await;
        assert!(!a.is_connected(&b.peer_id()), "nobody has told a where b is");
        a.set_addresses(b.peer_id(), b.addresses());
        let told = Instant::now();
        until("the survivors are connected", || a.is_connected(&b.peer_id())).await;
        testkit::assert_in_time!(
            told.elapsed() < Duration::from_secs(2),
            "new addresses are dialled at once"
        );
    });
}

#[test]
fn raw_streams_carry_bytes_and_an_unknown_protocol_is_a_version_mismatch() {
    block_on(async {
        let (a, b) = (host().await, host().await);
        let incoming = b.accept("/test/echo/1").expect("accept");
        assert!(b.accept("/test/echo/1").is_err(), "already have a handler");
        spawn(async move {
            while let Ok((_, stream)) = incoming.recv().await {
                spawn(async move {
                    let (reader, mut writer) = stream.split();
                    let _ = futures::io::copy(reader, &mut writer).await;
                    let _ = writer.close().await;
                })
                .detach();
            }
        })
        .detach();
        a.set_addresses(b.peer_id(), b.addresses());
        // None of many concurrent streams is lost.
        let mut all = Vec::new();
        for n in 0..200u8 {
            let (a, peer) = (a.clone(), b.peer_id());
            all.push(spawn(async move {
                let mut stream = a.open(peer, "/test/echo/1", LIMIT).await.expect("open");
                stream.write_all(&[n; 1000]).await.expect("write");
                stream.close().await.expect("close");
                let mut echo = Vec::new();
                stream.read_to_end(&mut echo).await.expect("read");
                assert_eq!(echo, [n; 1000]);
            }));
        }
        for one in all {
            one.await;
        }

        let version = ["does not speak /test/echo/2", "update"];
        until("identified", || !a.addresses_of(&b.peer_id()).is_empty()).await;
        match a.open(b.peer_id(), "/test/echo/2", LIMIT).await {
            Err(error) => assert_says(&error, Kind::Version, &version),
            Ok(mut stream) => {
                let error = stream.read(&mut [0]).await.expect_err("not spoken");
                assert!(matches!(error.downcast(), Ok(libp2p::core::upgrade::NegotiationError::Failed)));
            }
        }
    });
}

#[test]
fn calls_answer_fail_and_are_unknown() {
    block_on(async {
        let (a, b) = pair().await;
        for peer in [b.host().peer_id(), a.host().peer_id()] {
            assert_eq!(a.ask(peer, &DOUBLE, &21).await.expect("double"), 42);
            let error = a.ask(peer, &FAIL, &()).await.expect_err("fail");
            assert_eq!(error, Error::full("the disk is full; make room"));
            let error =
                a.ask(peer, &Method::<(), u64>::open("nonsense", LIMIT), &()).await.expect_err("unknown");
            assert_says(&error, Kind::Version, &["does not know the call \"nonsense\""]);
            let error = a
                .ask(peer, &Method::<u64, String>::open("double", LIMIT), &21)
                .await
                .expect_err("another type");
            assert_says(&error, Kind::Corrupt, &["invalid message", "double"]);
        }
        let error = a.ask(PeerId::random(), &DOUBLE, &1).await.expect_err("stranger");
        assert_says(&error, Kind::Unavailable, &["calling \"double\"", "no address"]);
    });
}

#[test]
fn a_kept_call_is_used_again_and_replaced_where_the_other_end_answers_only_once() {
    const AGAIN: Method<u64, u64> = Method::open("again", LIMIT);
    block_on(async {
        let (a, b) = pair().await;
        b.answers(()).repeatedly(&AGAIN, |(), _, n| Box::pin(async move { Ok(n * 2) }));
        let peer = b.host().peer_id();
        let mut sent = Vec::new();
        for method in [AGAIN, DOUBLE] {
            let (mut kept, before) = (None, a.host().bandwidth().1);
            for n in 0..100 {
                assert_eq!(a.ask_again(peer, &method, &n, &mut kept).await.expect("an answer"), n * 2);
            }
            sent.push(a.host().bandwidth().1 - before);
        }
        assert!(sent[0] * 2 < sent[1], "no streams are opened: {sent:?} bytes");
        assert_eq!(a.ask(peer, &AGAIN, &21).await.expect("an older caller"), 42);
    });
}

#[test]
fn a_hundred_thousand_rows_stream_and_an_upload_is_summed() {
    block_on(async {
        let (a, b) = pair().await;
        for peer in [b.host().peer_id(), a.host().peer_id()] {
            let before = b.host().bandwidth().1;
            let mut rows = a.each(peer, &COUNT, &100_000).await.expect("open");
            let mut next = 0;
            while let Some((i, _)) = rows.next().await.expect("row") {
                assert_eq!(i, next);
                next += 1;
            }
            assert_eq!(next, 100_000);
            // A framed row takes 28 bytes. Encryption and multiplexing must not double that.
            assert!(b.host().bandwidth().1 - before < 4_000_000, "small frames go together");

            let mut call = a.open(peer, &SUM).await.expect("open");
            for n in 0..100_000u64 {
                call.send(&n).await.expect("send");
            }
            call.finish().await.expect("finish");
            assert_eq!(call.need::<u64>().await.expect("sum"), 4_999_950_000);
            assert_eq!(call.recv::<u64>().await.expect("end"), None);
        }
    });
}

#[test]
fn an_upload_that_is_refused_half_way_gets_the_reason() {
    block_on(async {
        let (a, b) = pair().await;
        for peer in [b.host().peer_id(), a.host().peer_id()] {
            let mut call = a.open(peer, &PICKY).await.expect("open");
            let block = Bytes::from(vec![1; 1 << 20]);
            let error = loop {
                if let Err(error) = call.send_bytes(block.clone()).await {
                    break error;
                }
            };
            assert_eq!(error, Error::full("no room for more blocks"));
        }
    });
}

#[test]
fn strangers_are_refused_what_only_members_may_call() {
    block_on(async {
        let (a, b) = (host().await, host().await);
        let members = Arc::new(Members::default());
        let (rpc_a, rpc_b) = (
            Rpc::start(a.clone(), Arc::new(Everyone)).expect("rpc"),
            Rpc::start(b.clone(), members.clone()).expect("rpc"),
        );
        let reached = Arc::new(AtomicBool::new(false));
        let calls = rpc_b.answers(reached.clone());
        calls.one(&PRIVATE, |reached, _, ()| {
            reached.store(true, Ordering::SeqCst);
            Box::pin(async { Ok(1) })
        });
        calls.one(&PUBLIC, |_, _, ()| Box::pin(async { Ok(1) }));
        a.connect_addr(at(&b)).await.expect("connect");
        let call = |method| rpc_a.ask(b.peer_id(), method, &());
        assert_says(
            &call(&PRIVATE).await.expect_err("stranger"),
            Kind::Forbidden,
            &[&a.peer_id().to_string(), "not a member"],
        );
        assert!(!reached.load(Ordering::SeqCst));
        assert_eq!(call(&PUBLIC).await.expect("public"), 1);
        members.0.lock().expect("lock").insert(a.peer_id());
        assert_eq!(call(&PRIVATE).await.expect("member"), 1);
        // A peer can call itself without being a member.
        assert_eq!(rpc_b.ask(b.peer_id(), &PRIVATE, &()).await.expect("itself"), 1);
    });
}

/// Decrements the count of running handlers when it is dropped.
struct Running(Arc<AtomicUsize>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

#[test]
fn a_dropped_call_is_cancelled_at_the_far_end_and_too_many_calls_are_refused() {
    block_on(async {
        let (a, b) = (host().await, host().await);
        let rpc_a = Rpc::start(a.clone(), Arc::new(Everyone)).expect("rpc");
        let limits = CallLimits { per_peer: 5, total: 6 };
        let rpc_b = Rpc::start_with(b.clone(), Arc::new(Everyone), limits).expect("rpc");
        let running = Arc::new(AtomicUsize::new(0));
        rpc_b.answers(running.clone()).one(&HANG, |running, _, ()| {
            Box::pin(async {
                running.fetch_add(1, Ordering::SeqCst);
                let _running = Running(running.clone());
                std::future::pending().await
            })
        });
        a.connect_addr(at(&b)).await.expect("connect");
        let mut calls = Vec::new();
        for _ in 0..5 {
            let mut call = rpc_a.open(b.peer_id(), &HANG).await.expect("open");
            call.send(&()).await.expect("send");
            call.finish().await.expect("finish");
            calls.push(call);
        }
        until("five run", || running.load(Ordering::SeqCst) == 5).await;
        let error = rpc_a.ask(b.peer_id(), &HANG, &()).await.expect_err("too many");
        assert_says(&error, Kind::Unavailable, &["5 calls", "limit for one peer"]);
        let _own = rpc_b.open(b.peer_id(), &HANG).await.expect("another peer");
        let error = rpc_b.open(b.peer_id(), &HANG).await.err().expect("too many in all");
        assert_says(&error, Kind::Unavailable, &["6 calls"]);
        calls.clear();
        until("all are cancelled", || running.load(Ordering::SeqCst) == 0).await;
        let mut call = rpc_a.open(b.peer_id(), &HANG).await.expect("open");
        call.send(&()).await.expect("send");
        call.flush().await.expect("flush");
        until("the idle one runs", || running.load(Ordering::SeqCst) == 1).await;
        call.set_idle(Duration::from_millis(100));
        let error = call.recv::<()>().await.expect_err("idle");
        assert_says(&error, Kind::Timeout, &["hang", "100ms"]);
        drop(call);
        until("the permit is given back", || running.load(Ordering::SeqCst) == 0).await;
        // Closing a host fails the calls that are waiting for it.
        let mut call = rpc_a.open(b.peer_id(), &HANG).await.expect("open");
        call.send(&()).await.expect("send");
        call.flush().await.expect("flush");
        until("it runs", || running.load(Ordering::SeqCst) == 1).await;
        b.close().await;
        let error = call.recv::<()>().await.expect_err("closed");
        assert_says(&error, Kind::Unavailable, &["closed during the call \"hang\""]);
    });
}

#[test]
fn oversized_truncated_and_nonsensical_frames_end_only_their_call() {
    block_on(async {
        let (a, b) = pair().await;
        let peer = b.host().peer_id();
        let heavy = Bytes::from(vec![0; MAX_FRAME + 1]);
        let mut call = a.open(peer, &WEIGH).await.expect("open");
        assert_says(&call.send_bytes(heavy).await.expect_err("too large"), Kind::TooLarge, &["4194304"]);
        call.send_bytes(Bytes::from(vec![0; MAX_FRAME])).await.expect("just fits");
        call.finish().await.expect("finish");
        assert_eq!(call.need::<u64>().await.expect("weight"), MAX_FRAME as u64);

        let nonsense: [(&[u8], Option<Kind>); 6] = [
            (b"\x05weigh\xff\xff\xff\xff\x00", Some(Kind::Corrupt)), // a frame of 4 GiB
            (b"\x05weigh\x00\x00\x00\x00\x09", Some(Kind::Corrupt)), // an unknown kind
            (b"\x05weigh\x00\x00\x00\x01\x02\xff", Some(Kind::Corrupt)), // an unreadable error
            (b"\x00", None),                                         // no name
            (b"\xc8name", None),                                     // a name that is too long
            (b"\x02\xff\xfe", None),                                 // a name that is no text
        ];
        for (bytes, expected) in nonsense {
            let mut stream = a.host().open(peer, PROTOCOL, LIMIT).await.expect("open");
            stream.write_all(bytes).await.expect("write");
            stream.flush().await.expect("flush");
            let mut answer = Vec::new();
            let _ = stream.read_to_end(&mut answer).await;
            match expected {
                Some(kind) => {
                    assert_eq!(answer[4], 2, "an end mark with an error");
                    let error: Error = postcard::from_bytes(&answer[5..]).expect("error");
                    assert_eq!(error.kind(), kind, "{error}");
                }
                None => assert!(answer.is_empty(), "{answer:?}"),
            }
        }
        // Truncated: the caller goes away in the middle of a frame.
        let mut stream = a.host().open(peer, PROTOCOL, LIMIT).await.expect("open");
        stream.write_all(b"\x05weigh\x00\x00\x10\x00\x00half").await.expect("write");
        stream.flush().await.expect("flush");
        drop(stream);
        assert_eq!(a.ask(peer, &DOUBLE, &4).await.expect("still fine"), 8);
    });
}

/// Needs a network with multicast, which test machines often lack:
/// `PINFOLD_MULTICAST=1 cargo test --test suite -- --ignored neighbours`.
#[test]
#[ignore = "needs a network with multicast"]
fn neighbours_of_the_same_network_are_discovered() {
    if !testkit::requested("PINFOLD_MULTICAST") {
        return;
    }
    block_on(async {
        let with = |name: &str| HostConfig {
            mdns: Some((name.into(), Duration::from_secs(10))),
            ..config("/ip4/0.0.0.0/tcp/0")
        };
        let a = Host::start(with("one")).await.expect("host");
        let (found, other) = (a.events(), Host::start(with("two")).await.expect("host"));
        let b = Host::start(with("one")).await.expect("host");
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Ok(HostEvent::Discovered(peer, addresses)) = found.try_recv() {
                assert_ne!(peer, other.peer_id(), "another network's peer is passed over");
                assert_eq!(peer, b.peer_id());
                assert!(!addresses.is_empty());
                break;
            }
            testkit::assert_in_time!(Instant::now() < deadline, "nobody was discovered");
            sleep(Duration::from_millis(20)).await;
        }
        a.connect(b.peer_id(), Vec::new()).await.expect("discovery told where b is");
    });
}

/// Prints the speed of block transfer:
/// `PINFOLD_MEASURE=1 cargo test --test suite measure_block -- --ignored --nocapture`.
#[test]
#[ignore = "measures"]
fn measure_block_transfer_and_calls() {
    if !testkit::requested("PINFOLD_MEASURE") {
        return;
    }
    block_on(async {
        let (a, b) = pair().await;
        let peer = b.host().peer_id();
        let block = Bytes::from(vec![5; 1 << 20]);
        for _ in 0..3 {
            let started = Instant::now();
            let mut call = a.open(peer, &WEIGH).await.expect("open");
            for _ in 0..500 {
                call.send_bytes(block.clone()).await.expect("send");
            }
            call.finish().await.expect("finish");
            assert_eq!(call.need::<u64>().await.expect("weight"), 500 << 20);
            println!("blocks of 1 MiB: {:.0} MiB/s", 500.0 / started.elapsed().as_secs_f64());
        }
        let started = Instant::now();
        for n in 0..5_000u64 {
            a.ask(peer, &DOUBLE, &n).await.expect("double");
        }
        println!("one call after the other: {:.0} µs each", started.elapsed().as_secs_f64() * 200.0);
        let started = Instant::now();
        let mut call = a.open(peer, &COUNT).await.expect("open");
        call.send(&1_000_000u64).await.expect("send");
        while call.recv_bytes().await.expect("row").is_some() {}
        println!("rows: {:.0} per second", 1e6 / started.elapsed().as_secs_f64());
    });
}

/// Relays up to `connections` connections to a host, and counts the bytes on each.
fn relay(to: &Host, connections: usize) -> (Multiaddr, Arc<[AtomicUsize]>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address =
        format!("/ip4/127.0.0.1/tcp/{}/p2p/{}", listener.local_addr().expect("bound").port(), to.peer_id());
    let counts: Arc<[AtomicUsize]> = (0..connections).map(|_| AtomicUsize::new(0)).collect();
    let (port, counted) = (port_of(&at(to)), counts.clone());
    std::thread::spawn(move || {
        for (number, near) in listener.incoming().take(connections).enumerate() {
            let ends =
                [near, TcpStream::connect(("127.0.0.1", port))].map(|end| Arc::new(end.expect("connected")));
            for side in 0..2 {
                let (from, to, counts) = (ends[side].clone(), ends[1 - side].clone(), counts.clone());
                to.set_nodelay(true).expect("a socket");
                std::thread::spawn(move || -> std::io::Result<()> {
                    let mut buffer = [0; 16 << 10];
                    while let length @ 1.. = std::io::Read::read(&mut &*from, &mut buffer)? {
                        counts[number].fetch_add(length, Ordering::SeqCst);
                        (&*to).write_all(&buffer[..length])?;
                    }
                    to.shutdown(std::net::Shutdown::Write)
                });
            }
        }
    });
    (address.parse().expect("an address"), counted)
}

#[test]
fn content_takes_a_connection_of_its_own_if_one_can_be_dialled() {
    const UNIT: usize = 100_000;
    const LENGTH: Method<String, usize> = Method::open("length", LIMIT);
    for expected in [&[2, 8][..], &[10]] {
        block_on(async {
            let [a, b] =
                [host().await, host().await].map(|host| Rpc::start(host, Arc::new(Everyone)).expect("rpc"));
            for rpc in [&a, &b] {
                rpc.answers(()).one(&LENGTH, |(), _, text| Box::pin(async move { Ok(text.len()) }));
            }
            let (address, counts) = relay(b.host(), expected.len());
            let id = a.host().connect_addr(address).await.expect("connect");
            until("b is identified", || a.host().peer_info(&id).is_some_and(|b| !b.protocols.is_empty()))
                .await;
            // Content waits only briefly for its connection, so a slow machine may need several calls.
            let deadline = Instant::now() + PATIENCE;
            let last = || counts[counts.len() - 1].load(Ordering::SeqCst);
            while last() < UNIT {
                testkit::assert_in_time!(Instant::now() < deadline, "content never took the last connection");
                a.ask(id, &LENGTH.bulk(), &"x".repeat(UNIT)).await.expect("an answer");
            }
            counts.iter().for_each(|bytes| bytes.store(0, Ordering::SeqCst));
            // Without a second connection, b would dial past the relay.
            let back = if expected.len() == 2 { LENGTH.bulk() } else { LENGTH };
            for (from, to, method, units) in
                [(&a, &b, LENGTH.bulk(), 4), (&b, &a, back, 4), (&a, &b, LENGTH, 1), (&b, &a, LENGTH, 1)]
            {
                let length = from.ask(to.host().peer_id(), &method, &"x".repeat(units * UNIT)).await;
                assert_eq!(length.expect("an answer"), units * UNIT);
            }
            assert_eq!(
                Vec::from_iter(counts.iter().map(|bytes| bytes.load(Ordering::SeqCst) / UNIT)),
                expected
            );
        });
    }
}

#[test]
fn an_answer_that_comes_before_the_end_of_the_request_is_not_lost() {
    const LENGTH: Method<String, usize> = Method::open("length", LIMIT);
    block_on(async {
        let [a, b] =
            [host().await, host().await].map(|host| Rpc::start(host, Arc::new(Everyone)).expect("rpc"));
        b.answers(()).one(&LENGTH, |(), _, text| Box::pin(async move { Ok(text.len()) }));
        let id = a.host().connect_addr(relay(b.host(), 1).0).await.expect("connect");
        let mut call = a.open(id, &LENGTH).await.expect("a call");
        // A request of this size is sent at once, before its end marker.
        call.send(&"x".repeat(100_000)).await.expect("sent");
        for _ in 0..20 {
            a.ask(id, &LENGTH, &String::new()).await.expect("a later call is answered");
        }
        call.finish().await.expect("finished");
        assert_eq!(call.need::<usize>().await.expect("the answer"), 100_000);
    });
}
