//! The connector against a daemon that misbehaves in every way we could think of. The real Kubo is in
//! `tests/suite/library/ipfs.rs`.

use super::fake::{FakeDaemon, ScriptedReply};
use super::http::{MAX_JSON, MAX_LINE, QUICK_FAILURES};
use super::*;
use crate::unixfs::hash;
use pinfold_base::runtime::block_on;
use pinfold_config::SecretString;
use std::sync::atomic::{AtomicU64, Ordering};

const CID: &str = "QmYw4XzAQxGkjhXwcbPdFrf2Toip4uioyuJstfzEPayf9w";

fn cid() -> Cid {
    CID.parse().expect("cid")
}

fn kubo(fake: &FakeDaemon) -> Kubo {
    let config = IpfsHttpConfig {
        node_multiaddress: vec![fake.address()],
        ipfs_request_timeout: Duration::from_millis(700),
        pin_timeout: Duration::from_millis(400),
        unpin_timeout: Duration::from_secs(5),
        repogc_timeout: Duration::from_secs(5),
        ..IpfsHttpConfig::default()
    };
    Kubo::new(&config).expect("kubo")
}

fn request(mode: PinMode) -> PinTask {
    PinTask { cid: cid(), mode, update_from: None, providers: Vec::new() }
}

fn not_pinned() -> ScriptedReply {
    ScriptedReply::Status(
        500,
        format!("{{\"Message\":\"path '{CID}' is not pinned\",\"Code\":0,\"Type\":\"error\"}}\n"),
    )
}

fn pins() -> String {
    format!("{{\"Pins\":[\"{CID}\"]}}\n")
}

fn quiet() -> PinProgress {
    Arc::new(|_| {})
}

#[test]
fn a_daemon_that_is_down_is_named_with_the_reason() {
    let port = {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bind");
        listener.local_addr().expect("address").port()
    };
    let node: Multiaddr = format!("/ip4/127.0.0.1/tcp/{port}").parse().expect("address");
    let kubo =
        Kubo::new(&IpfsHttpConfig { node_multiaddress: vec![node.clone()], ..IpfsHttpConfig::default() })
            .expect("kubo");
    let error = block_on(kubo.id()).expect_err("down");
    assert_eq!(error.kind(), Kind::Unavailable);
    assert_eq!(
        error.message(),
        format!("the IPFS daemon at {node} does not answer: connection refused; is it running?")
    );
}

#[test]
fn a_daemon_that_stays_down_is_asked_once_a_second_and_at_once_again_when_it_is_up() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bind");
    let node = format!("/ip4/127.0.0.1/tcp/{}", listener.local_addr().expect("address").port());
    drop(listener);
    let kubo = Kubo::new(&IpfsHttpConfig {
        node_multiaddress: vec![node.parse().expect("address")],
        ..IpfsHttpConfig::default()
    });
    let kubo = kubo.expect("kubo");
    block_on(async {
        for _ in 0..=QUICK_FAILURES {
            kubo.id().await.expect_err("down");
        }
        let start = Instant::now();
        for _ in 0..3 {
            kubo.id().await.expect_err("down");
        }
        assert!(start.elapsed() >= Duration::from_millis(1900), "{:?}", start.elapsed());
        // Forty at once: most would wait too long and are told so immediately.
        let calls: Vec<_> = (0..40).map(|_| kubo.id()).collect();
        let start = Instant::now();
        let refused = futures::future::select_all(calls.into_iter().map(Box::pin)).await.0;
        assert!(refused.expect_err("down").kind() == Kind::Unavailable);
        testkit::assert_in_time!(start.elapsed() < Duration::from_secs(2));
    });
}

#[test]
fn errors_of_the_daemon_come_with_its_words() {
    let fake = FakeDaemon::start(&[
        (
            "swarm/connect",
            ScriptedReply::Status(500, r#"{"Message":"dial backoff","Code":0,"Type":"error"}"#.into()),
        ),
        ("repo/stat", ScriptedReply::Status(500, "<html><body>Bad Gateway</body></html>".into())),
        ("swarm/peers", ScriptedReply::Status(403, "403 - Forbidden\n".into())),
        ("id", ScriptedReply::Json("<!DOCTYPE html><html>welcome to your router</html>".into())),
    ]);
    let kubo = kubo(&fake);
    block_on(async {
        let address: Multiaddr = "/ip4/1.2.3.4/tcp/4001".parse().expect("address");
        let error = kubo.swarm_connect(&address).await.expect_err("500");
        assert_eq!(
            error.message(),
            "IPFS error (swarm/connect?arg=/ip4/1.2.3.4/tcp/4001). Code: 500. Message: dial backoff"
        );
        let error = kubo.repo_stat().await.expect_err("html");
        assert!(error.message().contains("Code: 500") && error.message().contains("Bad Gateway"), "{error}");
        let error = kubo.swarm_peers().await.expect_err("403");
        assert!(error.message().contains("Code: 403. Message: 403 - Forbidden"), "{error}");
        let error = kubo.id().await.expect_err("html");
        assert!(error.message().contains("is this Kubo's RPC API?"), "{error}");
        assert_eq!(error.kind(), Kind::Ipfs);
    });
}

#[test]
fn a_daemon_that_asks_for_a_secret_hears_it() {
    let fake = FakeDaemon::start(&[("id", ScriptedReply::Secret("Bearer token".into()))]);
    let config = IpfsHttpConfig { node_multiaddress: vec![fake.address()], ..IpfsHttpConfig::default() };
    let error = block_on(Kubo::new(&config).expect("kubo").id()).expect_err("no secret");
    assert!(error.message().contains("ipfs_connector.ipfshttp.api_auth"), "{error}");
    let api_auth = SecretString("token".into());
    let error = block_on(Kubo::new(&IpfsHttpConfig { api_auth, ..config }).expect("kubo").id());
    assert!(error.expect_err("no peer id").message().contains("says that its id is"));
}

#[test]
fn a_silent_daemon_is_a_timeout() {
    let fake = FakeDaemon::start(&[("id", ScriptedReply::Nothing)]);
    let error = block_on(kubo(&fake).id()).expect_err("silence");
    assert_eq!(error.kind(), Kind::Timeout);
    assert!(error.message().contains("did not answer id within 700ms"), "{error}");
}

#[test]
fn what_is_not_http_or_not_the_right_json_is_refused() {
    for (reply, part) in [
        (ScriptedReply::Raw("SSH-2.0-OpenSSH_9.6\r\n".into()), "does not speak HTTP"),
        (
            ScriptedReply::Raw("HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n{\"ID\":".into()),
            "closed the connection",
        ),
        (ScriptedReply::Json("{\"ID\":17}".into()), "unexpected answer"),
        (ScriptedReply::Json("{}".into()), "unexpected answer"),
        (ScriptedReply::Json("{\"ID\":\"not-a-peer\"}".into()), "says that its id is"),
        (ScriptedReply::Json("{\"ID\":\"".repeat(MAX_JSON / 4)), "more than"),
        (ScriptedReply::Endless("x".repeat(1 << 16)), "more than"),
        (
            ScriptedReply::Raw(format!("HTTP/1.1 200 OK\r\nX: {}\r\n\r\n", "x".repeat(1 << 20))),
            "closed the connection",
        ),
    ] {
        let fake = FakeDaemon::start(&[("id", reply.clone())]);
        let config = IpfsHttpConfig { node_multiaddress: vec![fake.address()], ..IpfsHttpConfig::default() };
        let error = block_on(Kubo::new(&config).expect("kubo").id()).expect_err("nonsense");
        let short = format!("{reply:?}").chars().take(80).collect::<String>();
        assert!(error.message().contains(part), "{short}: {error}");
        assert!(error.message().len() < 1000, "{short}: a sentence, not a dump");
    }
}

#[test]
fn pins_are_streamed_and_bad_lines_end_the_stream() {
    let line = |n: u8, kind: &str| {
        let cid = hash::cid_of(1, hash::RAW, &[n]);
        format!("{{\"Cid\":\"{cid}\",\"Type\":\"{kind}\"}}\n")
    };
    let (mut recursive, mut all) = (String::new(), 0);
    for n in 0..200 {
        recursive.push_str(&line(n, "recursive"));
        all += 1;
    }
    // Split a line across two chunks.
    let (a, b) = recursive.split_at(recursive.len() / 2 + 7);
    let lines = vec![(0, a.to_string()), (20, b.to_string())];
    let fake = FakeDaemon::start(&[
        ("type=recursive", ScriptedReply::Lines { lines, end: true }),
        ("type=direct", ScriptedReply::Json(line(250, "direct"))),
    ]);
    block_on(async {
        let list: Vec<_> = kubo(&fake).list_pins().await.expect("list").collect().await;
        let list: Vec<_> = list.into_iter().collect::<Result<Vec<_>>>().expect("all good");
        assert_eq!(list.len(), all + 1);
        assert_eq!(list[all], (hash::cid_of(1, hash::RAW, &[250]), PinMode::Direct));
    });
    for (bad, part) in [
        (
            ScriptedReply::Lines {
                lines: vec![(0, line(1, "recursive")), (0, "{\"Cid\":\"Q".into())],
                end: true,
            },
            "unexpected answer",
        ),
        (
            ScriptedReply::Lines {
                lines: vec![(0, line(1, "recursive")), (0, "{\"Cid\":\"Q".into())],
                end: false,
            },
            "closed the connection",
        ),
        (ScriptedReply::Json("{\"Cid\":\"nonsense\"}\n".into()), "instead of a CID"),
        (ScriptedReply::Endless("x".repeat(MAX_LINE / 8)), "a line of more than"),
        (
            ScriptedReply::Lines {
                lines: vec![(0, line(1, "recursive")), (2_000, line(2, "recursive"))],
                end: true,
            },
            "within",
        ),
    ] {
        let fake = FakeDaemon::start(&[
            ("type=recursive", bad.clone()),
            ("type=direct", ScriptedReply::Json(String::new())),
        ]);
        let list: Vec<_> = block_on(async { kubo(&fake).list_pins().await.expect("head").collect().await });
        let short = format!("{bad:?}").chars().take(80).collect::<String>();
        let last = list.last().expect("something").as_ref().expect_err(&short);
        assert!(last.message().contains(part), "{short}: {last}");
        assert!(list.iter().filter(|r| r.is_err()).count() == 1, "{short}: the error is the end");
    }
}

#[test]
fn progress_keeps_a_pin_alive_and_its_heartbeat_does_not() {
    let alive: Vec<(u64, String)> = (1..=6).map(|n| (200, format!("{{\"Progress\":{n}}}\n"))).collect();
    let lines = alive.into_iter().chain([(0, pins())]).collect();
    let fake = FakeDaemon::start(&[
        ("pin/ls", not_pinned()),
        ("pin/add", ScriptedReply::Lines { lines, end: true }),
    ]);
    let seen = Arc::new(AtomicU64::new(0));
    let count = seen.clone();
    let progress: PinProgress = Arc::new(move |n| count.store(n, Ordering::SeqCst));
    block_on(kubo(&fake).pin(request(PinMode::Recursive), progress)).expect("1.2 s with a limit of 0.4 s");
    assert_eq!(seen.load(Ordering::SeqCst), 6);

    for stuck in ["{}\n", "{\"Progress\":3}\n"] {
        let lines = (0..40).map(|_| (50, stuck.to_string())).collect();
        let fake = FakeDaemon::start(&[
            ("pin/ls", not_pinned()),
            ("pin/add", ScriptedReply::Lines { lines, end: true }),
        ]);
        let start = Instant::now();
        let error = block_on(kubo(&fake).pin(request(PinMode::Recursive), quiet())).expect_err("stuck");
        assert_eq!(error.kind(), Kind::Timeout, "{error}");
        assert!(error.message().contains("no progress for 400ms"), "{error}");
        testkit::assert_in_time!(start.elapsed() < Duration::from_millis(1500), "{:?}", start.elapsed());
    }
}

#[test]
fn a_pin_is_only_done_when_the_daemon_says_so() {
    let progress = (0, "{\"Progress\":1}\n".to_string());
    let trailer =
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTrailer: X-Stream-Error\r\n\r\n3\r\n{}\n\r\n0\r\n\
                   X-Stream-Error: the disk is on fire\r\n\r\n";
    for (reply, part) in [
        (ScriptedReply::Lines { lines: vec![progress.clone()], end: false }, "closed the connection"),
        (ScriptedReply::Lines { lines: vec![progress], end: true }, "without confirming that it is pinned"),
        (ScriptedReply::Raw(trailer.into()), "the disk is on fire"),
        (
            ScriptedReply::Json("{\"Pins\":[\"QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn\"]}".into()),
            "without confirming",
        ),
        (ScriptedReply::Status(500, "{\"Message\":\"merkledag: not found\"}".into()), "merkledag: not found"),
    ] {
        let fake = FakeDaemon::start(&[("pin/ls", not_pinned()), ("pin/add", reply)]);
        let error = block_on(kubo(&fake).pin(request(PinMode::Recursive), quiet())).expect_err(part);
        assert!(error.message().contains(part), "{part}: {error}");
    }
}

#[test]
fn dropping_a_pin_hangs_up() {
    let lines = (0..1000).map(|n| (10, format!("{{\"Progress\":{n}}}\n"))).collect();
    let fake = FakeDaemon::start(&[
        ("pin/ls", not_pinned()),
        ("pin/add", ScriptedReply::Lines { lines, end: true }),
    ]);
    let kubo = kubo(&fake);
    let task = runtime::spawn(async move { kubo.pin(request(PinMode::Recursive), quiet()).await });
    let deadline = Instant::now() + Duration::from_secs(5);
    while fake.count("pin/add") == 0 {
        testkit::assert_in_time!(Instant::now() < deadline, "never asked");
        std::thread::sleep(Duration::from_millis(5));
    }
    drop(task);
    while fake.abandoned.load(Ordering::SeqCst) == 0 {
        testkit::assert_in_time!(Instant::now() < deadline, "the daemon still works for nobody");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn what_is_pinned_is_not_asked_for_again() {
    for (mode, kind) in [(PinMode::Recursive, "recursive"), (PinMode::Direct, "direct")] {
        let line = format!("{{\"Cid\":\"{CID}\",\"Type\":\"{kind}\"}}\n");
        let key = format!("type={kind}");
        let fake =
            FakeDaemon::start(&[(&key, ScriptedReply::Json(line)), ("pin/add", ScriptedReply::Json(pins()))]);
        let mut again = request(mode);
        again.update_from = Some(hash::cid_of(1, hash::RAW, b"before"));
        block_on(kubo(&fake).pin(again, quiet())).expect("it is there");
        assert_eq!((fake.count("pin/ls"), fake.count("pin/add"), fake.count("pin/update")), (1, 0, 0));
    }
    // If the daemon does not say whether the pin exists, it is not asked to recreate it.
    let fake =
        FakeDaemon::start(&[("pin/ls", ScriptedReply::Nothing), ("pin/add", ScriptedReply::Json(pins()))]);
    let error = block_on(kubo(&fake).pin(request(PinMode::Recursive), quiet())).expect_err("silence");
    assert_eq!((error.kind(), fake.count("pin/add")), (Kind::Timeout, 0), "{error}");
}

#[test]
fn a_local_pin_that_waits_in_vain_differs_from_a_refused_one() {
    let pin = |reply| {
        block_on(kubo(&FakeDaemon::start(&[("pin/add", reply)])).pin_if_here(
            &cid(),
            PinMode::Direct,
            OnMissingBlock::Wait,
        ))
    };
    assert_eq!(pin(ScriptedReply::Nothing), Ok(LocalPinOutcome::TimedOut));
    let refusal = ScriptedReply::Status(500, r#"{"Message":"not found locally"}"#.into());
    assert_eq!(pin(refusal), Ok(LocalPinOutcome::Refused));
    for cause in
        ["no space left on device", "write /repo/datastore/1.log: file too large", "input/output error"]
    {
        let failure = ScriptedReply::Status(500, format!(r#"{{"Message":"pin: {cause}"}}"#));
        assert_eq!(pin(failure), Ok(LocalPinOutcome::DiskError), "{cause}");
    }
}

#[test]
fn a_stalled_local_pin_is_given_up_only_for_a_missing_block() {
    let block = hash::cid_of(1, hash::RAW, b"hello");
    let missing = || ScriptedReply::Status(500, r#"{"Message":"block was not found locally"}"#.into());
    let failed = ScriptedReply::Status(500, r#"{"Message":"input/output error"}"#.into());
    let cases = [
        (missing(), OnMissingBlock::GiveUp, LocalPinOutcome::TimedOut),
        (missing(), OnMissingBlock::Wait, LocalPinOutcome::Pinned),
        (ScriptedReply::Json("hello".into()), OnMissingBlock::GiveUp, LocalPinOutcome::Pinned),
        (failed, OnMissingBlock::GiveUp, LocalPinOutcome::Pinned),
    ];
    for (read, on_missing, outcome) in cases {
        let mut lines = vec![(100, "{}\n".into()); if outcome == LocalPinOutcome::Pinned { 15 } else { 300 }];
        lines.push((0, format!(r#"{{"Pins":["{block}"]}}"#)));
        let fake =
            FakeDaemon::start(&[("pin/add", ScriptedReply::Lines { lines, end: true }), ("block/get", read)]);
        let mut kubo = kubo(&fake);
        kubo.config.pin_timeout = Duration::from_secs(600);
        assert_eq!(block_on(kubo.pin_if_here(&block, PinMode::Recursive, on_missing)), Ok(outcome));
    }
}

#[test]
fn only_a_daemon_that_wants_blocks_fetches_in_vain() {
    let is_in_vain = |keys: &str| {
        let fake =
            FakeDaemon::start(&[("bitswap/wantlist", ScriptedReply::Json(format!(r#"{{"Keys":{keys}}}"#)))]);
        block_on(kubo(&fake).is_fetching_in_vain(Duration::ZERO))
    };
    assert_eq!(["null", "[]", r#"[{"/":"bafkqaaa"}]"#].map(is_in_vain), [false, false, true].map(Ok));
}

#[test]
fn a_failed_read_is_neither_a_missing_block_nor_a_damaged_one() {
    let block = hash::cid_of(1, hash::RAW, b"hello");
    let error = |words: &str| ScriptedReply::Status(500, format!(r#"{{"Message":"{words}"}}"#));
    for (reply, expected) in [
        (ScriptedReply::Json("hello".into()), Some(StoredDag::MayBeWhole)),
        (ScriptedReply::Json("hellO".into()), Some(StoredDag::Unusable)),
        (error("block in storage has different hash than requested"), Some(StoredDag::Unusable)),
        (error("block was not found locally"), Some(StoredDag::Incomplete(block))),
        (error("it is blocked and cannot be provided"), Some(StoredDag::Incomplete(block))),
        (ScriptedReply::Json("x".repeat(MAX_BLOCK + 1)), Some(StoredDag::MayBeWhole)),
        (error("input/output error"), None),
        (error(&format!("read {}: input/output error", "/folder".repeat(100))), None),
        (error("too many open files"), None),
    ] {
        let fake = FakeDaemon::start(&[
            ("block/get?arg=bafkqaaa", ScriptedReply::Json(String::new())),
            ("block/get", reply.clone()),
        ]);
        assert_eq!(block_on(kubo(&fake).inspect_dag(&block, PinMode::Recursive)).ok(), expected, "{reply:?}");
    }
}

#[test]
fn a_second_look_at_an_incomplete_dag_reads_only_the_missing_block() {
    let [stored, missing] = ["stored", "missing"].map(|text| hash::cid_of(1, hash::RAW, text.as_bytes()));
    let links = format!(r#"[{{"/":"{stored}"}},{{"/":"{missing}"}}]"#);
    let root = hash::cid_of(1, hash::DAG_JSON, links.as_bytes());
    let [of_root, of_stored] = [root, stored].map(|cid| format!("block/get?arg={cid}"));
    let fake = FakeDaemon::start(&[
        ("block/get?arg=bafkqaaa", ScriptedReply::Json(String::new())),
        (&of_root, ScriptedReply::Json(links)),
        (&of_stored, ScriptedReply::Json("stored".into())),
        ("block/get", ScriptedReply::Status(500, r#"{"Message":"block was not found locally"}"#.into())),
    ]);
    let kubo = kubo(&fake);
    for _ in 0..2 {
        assert_eq!(block_on(kubo.inspect_dag(&root, PinMode::Recursive)), Ok(StoredDag::Incomplete(missing)));
    }
    assert_eq!([stored, missing].map(|cid| fake.count(&cid.to_string())), [1, 2]);
    assert_eq!(block_on(kubo.inspect_dag(&root, PinMode::Direct)), Ok(StoredDag::MayBeWhole));
}

#[test]
fn a_full_repository_takes_only_what_it_has() {
    let stat = |size| ScriptedReply::Json(format!("{{\"RepoSize\":{size},\"StorageMax\":30}}"));
    let with = |size, have| {
        let have = match have {
            true => ScriptedReply::Json("{\"TotalSize\":5}".into()),
            false => {
                ScriptedReply::Status(500, "{\"Message\":\"block was not found locally (offline)\"}".into())
            }
        };
        FakeDaemon::start(&[
            ("repo/stat", stat(size)),
            ("dag/stat", have),
            ("pin/add", ScriptedReply::Json(pins())),
        ])
    };
    let pin = |fake: &FakeDaemon| block_on(kubo(fake).pin(request(PinMode::Recursive), quiet()));
    pin(&with(29, false)).expect("room for a byte");
    pin(&with(30, true)).expect("it costs nothing");
    let fake = with(31, false);
    let error = pin(&fake).expect_err("full");
    assert_eq!((error.kind(), fake.count("pin/add")), (Kind::Full, 0));
    assert!(error.message().contains("31 of 30 bytes (Datastore.StorageMax)"), "{error}");
    let data = Bytes::from_static(b"hello");
    let block = Block::new(hash::cid_of(1, hash::RAW, &data), data);
    assert_eq!(block_on(kubo(&fake).put_blocks(vec![block])).expect_err("full").kind(), Kind::Full);
}

#[test]
fn a_recursive_pin_gives_way_to_a_direct_one() {
    let recursively =
        format!("{{\"Message\":\"pin: {CID} already pinned recursively\",\"Code\":0,\"Type\":\"error\"}}");
    let fake = FakeDaemon::start(&[
        ("recursive=false", ScriptedReply::Status(500, recursively)),
        ("pin/add", ScriptedReply::Json(pins())),
        ("pin/rm", ScriptedReply::Json(pins())),
    ]);
    let kubo = kubo(&fake);
    block_on(async {
        kubo.pin(request(PinMode::Recursive), quiet()).await.expect("pinned");
        assert_eq!((fake.count("pin/add"), fake.count("pin/ls"), fake.count("pin/rm")), (1, 1, 0));
        // This daemon keeps refusing, so its error is returned after one unpin and one retry.
        let error = kubo.pin(request(PinMode::Direct), quiet()).await.expect_err("refused");
        assert!(error.message().contains("already pinned recursively"), "{error}");
        assert_eq!((fake.count("pin/rm"), fake.count("recursive=false")), (1, 2));
    });
}

#[test]
fn an_update_uses_the_old_pin_when_it_is_there_and_falls_back_otherwise() {
    let from = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";
    let have = ScriptedReply::Json(format!("{{\"Cid\":\"{from}\",\"Type\":\"recursive\"}}\n"));
    let key = format!("pin/ls?arg={from}&type=recursive");
    let mut update = request(PinMode::Recursive);
    update.update_from = Some(from.parse().expect("cid"));
    let base = [("pin/ls", not_pinned()), ("pin/add", ScriptedReply::Json(pins()))];
    let with = |extra: &[(&str, ScriptedReply)]| FakeDaemon::start(&[&base[..], extra].concat());

    let fake = with(&[(&key, have.clone()), ("pin/update", ScriptedReply::Json(pins()))]);
    block_on(kubo(&fake).pin(update.clone(), quiet())).expect("updated");
    assert_eq!((fake.count("pin/update"), fake.count("unpin=false"), fake.count("pin/add")), (1, 1, 0));

    let fake =
        with(&[(&key, have), ("pin/update", ScriptedReply::Status(500, "{\"Message\":\"no\"}".into()))]);
    block_on(kubo(&fake).pin(update.clone(), quiet())).expect("in full");
    assert_eq!((fake.count("pin/update"), fake.count("pin/add")), (1, 1));

    let fake = with(&[]);
    block_on(kubo(&fake).pin(update, quiet())).expect("in full");
    assert_eq!((fake.count("pin/update"), fake.count("pin/add")), (0, 1));
}

#[test]
fn unpinning_what_is_not_pinned_succeeds_and_other_errors_do_not() {
    for words in ["not pinned or pinned indirectly", "path is not pinned"] {
        let fake = FakeDaemon::start(&[(
            "pin/rm",
            ScriptedReply::Status(500, format!("{{\"Message\":\"{words}\"}}")),
        )]);
        block_on(kubo(&fake).unpin(&cid())).expect(words);
    }
    let fake =
        FakeDaemon::start(&[("pin/rm", ScriptedReply::Status(500, "{\"Message\":\"lock held\"}".into()))]);
    assert!(block_on(kubo(&fake).unpin(&cid())).expect_err("lock").message().contains("lock held"));
}

#[test]
fn blocks_are_checked_on_both_ways() {
    let data = Bytes::from_static(b"hello");
    let block = Block::new(hash::cid_of(1, hash::RAW, &data), data.clone());
    let other = hash::cid_of(1, hash::RAW, b"other");
    let message = |cid: &Cid| ScriptedReply::Json(format!("{{\"Key\":\"{cid}\",\"Size\":5}}\n"));
    let get = |body: &str| ("block/get", ScriptedReply::Json(body.into()));

    let fake = FakeDaemon::start(&[("block/put", message(&block.cid)), get("hello")]);
    block_on(kubo(&fake).put_blocks(vec![block.clone()])).expect("stored");
    let sent = String::from_utf8(fake.bodies.lock().concat()).expect("text");
    assert!(sent.contains("\r\n\r\nhello\r\n--pinfold-"), "{sent}");
    assert_eq!(fake.count("offline=true"), 1, "read back");
    assert_eq!(block_on(kubo(&fake).get_block(&block.cid, false)).expect("block"), data);
    assert_eq!(fake.count("offline=true"), 2);

    let fake = FakeDaemon::start(&[("block/put", message(&other)), get("hellO")]);
    let error = block_on(kubo(&fake).put_blocks(vec![block.clone()])).expect_err("another CID");
    assert!(error.message().contains("did not confirm"), "{error}");
    let error = block_on(kubo(&fake).get_block(&block.cid, true)).expect_err("another block");
    assert_eq!(error.kind(), Kind::Corrupt);
    let wrong = Block::new(other, data);
    let asked = fake.count("block/put");
    assert_eq!(block_on(kubo(&fake).put_blocks(vec![wrong])).expect_err("bad hash").kind(), Kind::Corrupt);
    assert_eq!(fake.count("block/put"), asked, "never sent");

    let fake = FakeDaemon::start(&[("block/put", ScriptedReply::Json(String::new()))]);
    assert!(block_on(kubo(&fake).put_blocks(vec![block])).is_err(), "no confirmation at all");
}

#[test]
fn nothing_is_dropped_unless_a_whole_pass_has_found_only_wrong_hashes() {
    let rotten = hash::cid_of(1, hash::RAW, b"hello");
    let (mismatch, complete) = ("block in storage has different hash than requested", "verify complete");
    for (reason, end, drops) in
        [(mismatch, complete, 1), ("input/output error", complete, 0), (mismatch, "context canceled", 0)]
    {
        let line = format!("{{\"Msg\":\"block {CID} was corrupt ({reason})\"}}\n");
        let pass = format!(
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTrailer: X-Stream-Error\r\nConnection: close\r\n\r\n\
             {:x}\r\n{line}\r\n0\r\nX-Stream-Error: {end}\r\n\r\n",
            line.len()
        );
        let fake = FakeDaemon::start(&[
            ("block/get", ScriptedReply::Json("hellO".into())),
            ("repo/verify", ScriptedReply::Raw(pass)),
        ]);
        assert!(block_on(kubo(&fake).replace_bad_blocks(&rotten, PinMode::Direct, &quiet())).is_err());
        assert_eq!(fake.count("drop=true"), drops, "{reason}, {end}");
    }
}

#[test]
fn garbage_collection_yields_cids_and_errors_as_they_come() {
    let gone = hash::cid_of(1, hash::RAW, b"gone");
    let line = format!("{{\"Key\":{{\"/\":\"{gone}\"}}}}\n");
    let lines = format!("{line}{{\"Key\":{{}},\"Error\":\"a block is locked\"}}\n{line}");
    let fake = FakeDaemon::start(&[("repo/gc", ScriptedReply::Json(lines))]);
    let list: Vec<_> = block_on(async { kubo(&fake).gc().await.expect("gc").collect().await });
    assert_eq!(list[0].as_ref().expect("cid"), &gone);
    assert!(list[1].as_ref().expect_err("error").message().contains("a block is locked"));
    assert_eq!((list.len(), list[2].as_ref().expect("cid")), (3, &gone));
}

#[test]
fn a_storage_limit_is_found_where_the_daemon_has_it() {
    let fake =
        FakeDaemon::start(&[("repo/stat", ScriptedReply::Json("{\"RepoSize\":7,\"StorageMax\":10}".into()))]);
    let stat = block_on(kubo(&fake).repo_stat()).expect("stat");
    assert_eq!((stat.repo_size, stat.storage_max), (7, 10));
    let config = "{\"Datastore\":{\"StorageMax\":\"10GB\"}}";
    let fake = FakeDaemon::start(&[
        ("repo/stat", ScriptedReply::Json("{\"RepoSize\":7}".into())),
        ("config/show", ScriptedReply::Json(config.into())),
    ]);
    assert_eq!(block_on(kubo(&fake).repo_stat()).expect("stat").storage_max, 10_000_000_000);
}

#[test]
fn bad_addresses_are_refused_at_once() {
    let none = IpfsHttpConfig { node_multiaddress: Vec::new(), ..IpfsHttpConfig::default() };
    assert!(Kubo::new(&none).err().expect("none").message().contains("node_multiaddress is empty"));
    let node = "/ip4/127.0.0.1/udp/5001".parse().expect("address");
    assert_eq!(
        Kubo::new(&IpfsHttpConfig { node_multiaddress: vec![node], ..IpfsHttpConfig::default() })
            .err()
            .expect("udp")
            .kind(),
        Kind::Invalid
    );
}

#[test]
fn connections_are_reused_and_a_closed_one_is_replaced() {
    let fake =
        FakeDaemon::start(&[("repo/stat", ScriptedReply::Json("{\"RepoSize\":1,\"StorageMax\":2}".into()))]);
    let kubo = kubo(&fake);
    block_on(async {
        for _ in 0..20 {
            kubo.repo_stat().await.expect("stat");
        }
        assert_eq!(kubo.client.idle_connections(), 1, "one connection served all");
        kubo.close().await;
        assert_eq!(kubo.client.idle_connections(), 0);
        kubo.repo_stat().await.expect("a new one");
    });
}

#[test]
fn a_run_is_told_by_identity_and_start() {
    let id = r#"{"ID":"12D3KooWKWqnCCKgxL8E7T4M1dz6YmkdihGUoo1NDrsZPAGH8AMH","Addresses":[]}"#;
    let metrics = "# TYPE x gauge\nprocess_start_time_seconds 1.79525061563e+09\ny 2\n";
    let fake = FakeDaemon::start(&[
        ("id", ScriptedReply::Json(id.into())),
        ("debug/metrics", ScriptedReply::Json(metrics.into())),
    ]);
    let run = block_on(kubo(&fake).current_run()).expect("a run");
    assert_eq!(run.started.as_deref(), Some("1.79525061563e+09"));
    // A daemon without metrics still counts as up.
    let fake = FakeDaemon::start(&[("id", ScriptedReply::Json(id.into()))]);
    let silent = block_on(kubo(&fake).current_run()).expect("a run");
    assert_eq!((silent.id, silent.started), (run.id, None));
    let fake = FakeDaemon::start(&[("id", ScriptedReply::Json("<html>".into()))]);
    let error = block_on(kubo(&fake).current_run()).expect_err("a page");
    assert!(error.message().contains("is this Kubo's RPC API?"), "{error}");
}

#[test]
fn a_stalled_pin_drops_each_connection_once_per_run() {
    let (first, second, gone) = (PeerId::random(), PeerId::random(), PeerId::random());
    let fake = FakeDaemon::start(&[
        ("pin/add", ScriptedReply::Lines { lines: vec![(20, "{}\n".into()); 100], end: true }),
        ("swarm/disconnect", ScriptedReply::Json(r#"{"Strings":["disconnect 12D3 success"]}"#.into())),
        (
            &format!("swarm/disconnect?{}", arg("arg", &format!("/p2p/{gone}"))),
            ScriptedReply::Json(r#"{"Strings":["disconnect 12D3 failure: conn not found"]}"#.into()),
        ),
    ]);
    let kubo = kubo(&fake);
    let run = |started: &str| NodeRun { id: first, started: Some(started.into()) };
    let stall = || block_on(kubo.pin(request(PinMode::Recursive), quiet())).expect_err("nothing arrives");
    let drops = |nodes: &[PeerId]| block_on(kubo.swarm_drop_stalled(nodes));

    kubo.stall.note_run(&run("1"));
    assert!(!drops(&[first]), "no pin has stalled");
    stall();
    assert!(drops(&[first]));
    assert!(!drops(&[second]), "no pin has stalled since");
    kubo.stall.note_run(&run("1"));
    stall();
    assert!(!drops(&[first, gone]));
    assert_eq!((fake.count(&first.to_string()), fake.count(&gone.to_string())), (1, 1));
    kubo.stall.note_run(&run("2"));
    stall();
    assert!(drops(&[first]), "a restarted daemon may have overlooked it again");
}

#[test]
fn what_was_not_confirmed_was_not_done() {
    let address: Multiaddr = "/ip4/127.0.0.1/tcp/1/p2p/12D3KooWKWqnCCKgxL8E7T4M1dz6YmkdihGUoo1NDrsZPAGH8AMH"
        .parse()
        .expect("address");
    for body in ["<html>Welcome</html>", "{}", r#"{"Pins":[]}"#, r#"{"Pins":["bafkqaaa"]}"#, ""] {
        let fake = FakeDaemon::start(&[
            ("pin/rm", ScriptedReply::Json(body.into())),
            ("swarm/connect", ScriptedReply::Json(body.into())),
        ]);
        block_on(kubo(&fake).unpin(&cid())).expect_err(body);
        block_on(kubo(&fake).swarm_connect(&address)).expect_err(body);
    }
}

#[test]
fn unpinning_can_be_disallowed() {
    let fake = FakeDaemon::start(&[]);
    let config = IpfsHttpConfig {
        node_multiaddress: vec![fake.address()],
        unpin_disable: true,
        ..IpfsHttpConfig::default()
    };
    let error = block_on(Kubo::new(&config).expect("kubo").unpin(&cid())).expect_err("disallowed");
    assert!(error.message().contains("unpin_disable"), "{error}");
    assert_eq!(fake.count("pin/rm"), 0);
}

#[test]
fn a_daemon_is_asked_whether_it_is_a_cluster_until_it_has_answered() {
    let proxy = "HTTP/1.1 200 OK\r\nServer: ipfs-cluster/ipfsproxy/1.1.0\r\nContent-Length: 0\r\n\r\n";
    for (reply, answer, calls) in [
        (ScriptedReply::Raw(proxy.into()), Some(true), 1),
        (not_pinned(), Some(false), 1),
        (ScriptedReply::Status(502, "Bad Gateway".into()), None, 2),
    ] {
        let fake = FakeDaemon::start(&[("pin/ls", reply)]);
        let kubo = kubo(&fake);
        assert_eq!([(); 2].map(|()| block_on(kubo.is_cluster()).ok()), [answer; 2]);
        assert_eq!(fake.count("pin/ls"), calls);
    }
}
