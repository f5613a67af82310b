//! Knowing the CID of a private file does not help to read it, publish it, or learn that it exists.

use crate::support::cluster::{cid_of, pinfold, Cluster, Peer};
use crate::support::files::becomes;
use crate::support::http::send;
use crate::support::logins::{open_to_users, opened, Login, PASSWORD};
use crate::support::public::{boards, reply, Stranger, WebServer};
use cid::multibase::Base;
use cid::{Cid, Hash};
use pinfold_ipfs::car;
use pinfold_ipfs::unixfs::hash::{self, DAG_PB, IDENTITY, RAW};
use pinfold_ipfs::unixfs::node::{DataType, PbLink, PbNode, UnixFs};
use serde_json::json;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::Arc;

const SECRET: &str = "dear diary";
const REFUSAL: &str = "belongs to a private folder";

pub(crate) type Block = (Cid, Vec<u8>);

/// A folder with the one entry `f`.
pub(crate) fn folder_with(cid: Cid) -> Block {
    folder_with_all(&[cid])
}

/// A folder with the entries `f`, `ff` and so on.
pub(crate) fn folder_with_all(cids: &[Cid]) -> Block {
    let link = |(n, cid): (usize, &Cid)| PbLink { cid: *cid, name: "f".repeat(n + 1).into(), size: 0 };
    let links = cids.iter().enumerate().map(link).collect();
    let block = PbNode { links, data: Some(UnixFs::new(DataType::Directory).encode().into()) }.encode();
    (hash::cid_of(1, DAG_PB, &block), block)
}

pub(crate) fn inline_folder_with(cid: Cid) -> Cid {
    Cid::new_v1(DAG_PB, Hash::wrap(IDENTITY, &folder_with(cid).1).expect("a short block"))
}

pub(crate) fn archive(blocks: &[&Block]) -> Vec<u8> {
    let sections = blocks.iter().flat_map(|(cid, data)| [car::section_head(cid, data.len()), data.clone()]);
    [car::header(&[blocks[0].0])].into_iter().chain(sections).flatten().collect()
}

/// Puts a file where only the board sees it.
pub(super) fn hide_file(peer: &Peer) -> Block {
    peer.does(&["mkdir", "own"]);
    Login::default().json(peer, "PATCH /files/own", r#"{"access":{"others":"none"}}"#);
    (
        peer.add_bytes("diary", SECRET, &["--cid-version=1", "--into", "own"]).parse().expect("a CID"),
        SECRET.into(),
    )
}

#[test]
fn a_block_that_links_to_a_private_file_is_not_read_stored_or_pinned() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let ((diary, _), admin) = (hide_file(peer), peer.add_user("boss", &[]));
    let (inline, folder) = (inline_folder_with(diary), folder_with(diary));
    assert_eq!(peer.does(&["cat", &format!("{inline}/f")]), SECRET);
    let spellings = [
        format!("{inline}/f"),
        format!("{}/f/f", inline_folder_with(inline)),
        Cid::new_v1(DAG_PB, *diary.hash()).to_string(),
        format!("{}/f", inline.to_string_of_base(Base::Base32PadLower).unwrap()),
    ];
    for path in spellings {
        for (api, request) in [
            (peer.rest(), "GET /ipfs/"),
            (peer.gateway(), "GET /ipfs/"),
            (peer.proxy(), "POST /api/v0/cat?arg="),
        ] {
            assert_eq!(admin.status(api, &format!("{request}{path}")), 403, "{request}{path}");
        }
    }
    for (path, content) in [
        ("/api/v0/block/put", folder.1.clone()),
        ("/api/v0/dag/put", json!({ "f": { "/": diary.to_string() } }).to_string().into()),
        ("/api/v0/dag/import?pin-roots=false", archive(&[&folder])),
        ("/add?format=car&no-pin=true&stream-channels=false", archive(&[&folder])),
    ] {
        let answer = admin.post_file(peer, path, &content).text();
        assert!(answer.contains(REFUSAL), "{path}: {answer}");
    }
    assert_eq!(
        admin.status(peer.proxy(), &format!("POST /api/v0/block/stat?offline=true&arg={}", folder.0)),
        500
    );

    let outer = folder_with(folder.0);
    Login::default().post_file(peer, "/api/v0/dag/import?pin-roots=false", &archive(&[&outer, &folder]));
    for root in [inline, outer.0] {
        assert_eq!(admin.status(peer.rest(), &format!("POST /pins/{root}")), 403);
        assert!(admin.ask(peer, "POST /pins", &root.to_string()).1.contains(REFUSAL));
        assert_ne!(
            admin.status(peer.proxy(), &format!("POST /api/v0/files/cp?arg=/ipfs/{root}&arg=/copy")),
            200
        );
    }
    // A pin that exists keeps working, and so does what is in it.
    peer.does(&["pin", "add", "--wait", &outer.0.to_string()]);
    for root in [outer.0, folder.0] {
        assert_eq!(admin.status(peer.rest(), &format!("POST /pins/{root}")), 200);
    }
}

#[test]
fn whoever_uploads_the_same_bytes_may_link_to_them() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let diary = hide_file(peer);
    let folder = folder_with(diary.0);
    peer.add_user("boss", &[]);
    let ways = [
        vec![("/api/v0/dag/import?pin-roots=false", archive(&[&folder, &diary]))],
        vec![
            ("/api/v0/block/put", diary.1.clone()),
            ("/api/v0/block/put?cid-codec=dag-pb", folder.1.clone()),
        ],
        vec![("/api/v0/add?pin=false&cid-version=1", diary.1.clone())],
    ];
    for (n, requests) in ways.into_iter().enumerate() {
        let admin = Login::named(peer, &[&format!("script{n}")]);
        for (path, content) in requests {
            assert!(!admin.post_file(peer, path, &content).text().contains(REFUSAL), "{path}");
        }
        admin.json(peer, &format!("POST /pins/{}", folder.0), "");
        assert_eq!(admin.ask(peer, &format!("GET /ipfs/{}/f", folder.0), "").1, SECRET);
        admin.json(peer, &format!("DELETE /pins/{}", folder.0), "");
    }
}

#[test]
fn without_a_login_private_content_is_like_unknown_content() {
    for no_fetch in [false, true] {
        let cluster = Cluster::with(1, |_, config| {
            config["api"]["gateway"]["no_fetch"] = json!(no_fetch);
            config["api"]["gateway"]["retrieval_timeout"] = json!("100ms");
        });
        let peer = &cluster.peers[0];
        let cids = [hide_file(peer).0, cid_of(1).parse().unwrap()];
        assert_eq!(cids.map(|cid| cid.codec()), [RAW; 2]);
        for (api, path) in [
            (peer.rest(), "/health?x=CID"),
            (peer.gateway(), "/ipfs/CID"),
            (peer.gateway(), "/ipfs/INLINE/f"),
        ] {
            let [private, unknown] = cids.map(|cid| {
                let (inline, cid) = (inline_folder_with(cid).to_string(), cid.to_string());
                let answer = send(
                    api,
                    "GET",
                    &path.replace("CID", &cid).replace("INLINE", &inline),
                    &Login::remote().0,
                    None,
                )
                .unwrap();
                (answer.status, answer.text().replace(&inline, "").replace(&cid, ""))
            });
            assert!(private == unknown && private.0 != 401, "{path}: {private:?}, {unknown:?}");
        }
    }
}

#[test]
fn a_replaced_upload_of_a_restricted_folder_outlasts_its_time_in_removed_and_stays_hidden() {
    let cluster = Cluster::with(1, |_, config| {
        open_to_users(config);
        config["cluster"]["state_sync_interval"] = json!("100ms");
    });
    let peer = &cluster.peers[0];
    let (old, admin) = (hide_file(peer).0.to_string(), peer.add_user("boss", &[]));
    Login::default().json(peer, "PATCH /files/own", r#"{"keep":0}"#);
    assert_eq!(
        Login::default()
            .status(peer.proxy(), &format!("POST /api/v0/pin/update?arg={old}&arg={}", cid_of(1))),
        200
    );
    peer.wait_rounds("tree-expiry", 2);
    assert!(
        peer.does(&["removed"]).contains("diary")
            && !admin.ask(peer, "GET /allocations", "").1.contains(&old)
    );
    assert_eq!(admin.status(peer.rest(), &format!("GET /ipfs/{old}")), 403);
    peer.does(&["removed", "--empty"]);
    becomes(false, || peer.does(&["status"]).contains(&old));
}

#[test]
fn the_cid_of_a_private_folder_opens_nothing() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    hide_file(peer);
    let (folder, admin) = (peer.does(&["ls", "--cid", "own"]), peer.add_user("boss", &[]));
    for path in [folder.clone(), format!("{}/f", inline_folder_with(folder.parse().unwrap()))] {
        assert_eq!(admin.status(peer.rest(), &format!("GET /ipfs/{path}/diary")), 403);
    }

    peer.does(&["cp", "own/diary", "diary"]);
    assert_eq!(admin.status(peer.rest(), &format!("GET /ipfs/{folder}/diary")), 200);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_that_has_moved_into_a_private_folder_is_not_at_its_old_address() {
    let cluster = opened();
    let (peer, files) = (
        &cluster.peers[0],
        [
            ("a", "one"),
            ("b", "two"),
            ("c", "three"),
            ("d", "four"),
            ("e", "five"),
            ("f", "six"),
            ("sub/will", "to my cat"),
            ("letter", "dear bank"),
            ("index.html", "my page"),
        ],
    );
    hide_file(peer);
    let (folder, admin) =
        (peer.does(&["add", "-Q", &cluster.local("papers", &files)]), peer.add_user("boss", &[]));
    // A link keeps the folder's pin whole.
    peer.does(&["share", &folder]);
    let copied = peer.does(&["ls", "--cid", "papers/d"]);
    peer.runs("cp papers/d own; mv papers/letter papers/index.html papers/sub own");
    peer.put("own/sub/new", "changes the folder");
    let statuses = |name: &str| {
        [
            admin.status(peer.rest(), &format!("GET /ipfs/{folder}/{name}")),
            admin.status(peer.gateway(), &format!("GET /ipfs/{folder}/{name}")),
            admin.status(peer.proxy(), &format!("POST /api/v0/cat?arg={folder}/./{name}")),
        ]
    };
    assert_eq!([statuses("a"), statuses("letter")], [[200; 3], [403, 403, 500]]);
    assert_eq!(admin.status(peer.gateway(), &format!("GET /ipfs/{folder}/")), 403);
    let all_at_once = || {
        [
            admin.status(peer.rest(), &format!("GET /ipfs/{folder}?format=tar")),
            admin.status(peer.rest(), &format!("GET /ipfs/{folder}?format=zip")),
            admin.status(peer.rest(), &format!("GET /ipfs/{folder}?format=car")),
            admin.status(peer.gateway(), &format!("GET /ipfs/{folder}?format=tar")),
            admin.status(peer.gateway(), &format!("GET /ipfs/{folder}?format=car")),
            admin.status(peer.rest(), &format!("POST /pins/{folder}")),
            admin.status(peer.rest(), &format!("POST /links?path=/ipfs/{folder}")),
        ]
    };
    let kubo_calls = || {
        ["get?", "dag/export?", "refs?recursive=true&", "files/cp?"].map(|call| {
            let target = if call == "files/cp?" { "&arg=/copy" } else { "" };
            let answer = admin.post_file(peer, &format!("/api/v0/{call}arg=/ipfs/{folder}{target}"), b"");
            answer.text().contains(REFUSAL)
        })
    };
    assert_eq!((all_at_once(), kubo_calls()), ([403; 7], [true; 4]));
    let backup = || admin.ask(peer, &format!("GET /ipfs/{folder}?format=car&salvage=true"), "");
    let (status, saved) = backup();
    assert!(status == 200 && saved.contains("three") && !saved.contains("dear bank"), "{saved}");
    let remote = ["--host", &peer.url(), "--basic-auth", &format!("boss:{PASSWORD}"), "--force-http"];
    let saved =
        pinfold().args(remote).args(["backup", "--content", &cluster.local("bk", &[])]).output().unwrap();
    assert!(String::from_utf8_lossy(&saved.stderr).contains("one of its files is private"), "{saved:?}");

    peer.does(&["share", "rm", peer.json("GET", "/links")[0]["id"].as_str().unwrap()]);
    becomes(false, || peer.pinned_cids().contains(&folder));
    assert!(
        !peer.pinned_cids().contains(&peer.does(&["ls", "--cid", "papers/a"])),
        "only private files get pins"
    );
    assert_eq!([backup().0, admin.status(peer.rest(), &format!("GET /ipfs/{copied}"))], [403, 200]);
    assert_eq!((all_at_once(), kubo_calls()), ([403; 7], [true; 4]));
    assert_eq!(admin.status(peer.rest(), &format!("GET /ipfs/{folder}/sub?format=tar")), 403);
    assert_eq!([statuses("a"), statuses("letter")], [[200; 3], [403, 403, 500]]);
}

#[test]
fn a_folder_from_outside_that_links_to_a_private_file_arrives_only_with_that_file() {
    let diary = hash::cid_of(1, hash::RAW, b"dear diary");
    let (folder, block) = folder_with(diary);
    let has_diary = Arc::new(AtomicBool::new(false));
    let sends_diary = has_diary.clone();
    let outside = WebServer::replying(move |request| match request.url() {
        url if url.contains(&format!("{folder}?format=raw")) => reply(200, "Age: 0", block.to_vec()),
        url if url.contains(&diary.to_string()) && sends_diary.load(Relaxed) => {
            reply(200, "Age: 0", "dear diary")
        }
        _ => reply(404, "Age: 0", ""),
    });
    let home = boards(1, &json!({ "gateways": [outside.url] }));
    let (board, folder) = (&home.peers[0], folder.to_string());
    board.add_user("ann", &[]);
    becomes(["ann"], || board.names(""));
    assert_eq!(
        board.add_bytes("diary", "dear diary", &["--cid-version=1", "--name=ann/diary"]),
        diary.to_string()
    );
    let stranger = Stranger::at(&board.go_public("--marked"));
    board.does(&["pin", "add", "--no-status", "--public", &folder]);
    becomes(true, || outside.was_asked_for(&diary.to_string()));
    assert!(!stranger.gets(&folder) && !stranger.gets(&diary.to_string()));
    has_diary.store(true, Relaxed);
    board.wait_status(&folder, "pinned", 1);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_link_to_a_replaced_file_that_was_restricted_later_is_as_private_as_that_file() {
    let cluster = Cluster::with(1, |_, config| open_to_users(config));
    let peer = &cluster.peers[0];
    let [owner, other] = ["boss", "ann"].map(|name| peer.add_user(name, &[]));
    peer.does(&["mkdir", "own"]);
    let old = peer.add_bytes("diary", SECRET, &["--into", "own"]);
    let update = format!("POST /api/v0/pin/update?arg={old}&arg={}", cid_of(1));
    assert_eq!(Login::default().status(peer.proxy(), &update), 200);
    peer.runs(&format!("access own --owner boss --others none; share {old}"));
    assert_eq!(
        [&owner, &other].map(|user| user.status(peer.rest(), &format!("GET /ipfs/{old}"))),
        [200, 403]
    );
    let sees_link = |user: &Login| user.ask(peer, "GET /links", "").1.contains(&old);
    assert_eq!([&owner, &other].map(sees_link), [true, false]);
}
