//! A pin that was made while its blocks were missing opens nothing that its maker could not have pinned.

use super::computed_folders::pins;
use super::ended_marks::{assert_withheld, public_board};
use super::pending_scopes::{record, scope, with_board_off};
use super::shared_versions::{is_released, publish};
use super::upper_pins::{add_admins, cid_at, reads};
use crate::access::linking::{archive, folder_with, folder_with_all, Block};
use crate::support::cluster::{Cluster, Peer};
use crate::support::files::becomes;
use crate::support::http::send;
use crate::support::logins::{open_to_users, opened, Login};
use crate::support::public::{confine, reply, set, Stranger, WebServer};
use libp2p::identity::Keypair;
use pinfold_base::clock::Timestamp;
use pinfold_ipfs::unixfs::hash::{cid_of, RAW};
use pinfold_public::ipns::{self, IpnsRecord};
use serde_json::json;
use std::time::Duration;

const JOB: &str = "unchecked-pins";
const SECRET: &str = "dear diary";

fn is_unchecked(board: &Peer, cid: &str) -> bool {
    board.lines("/backup").iter().any(|line| line["cid"] == cid && line["unchecked"] == true)
}

fn await_refusal(board: &Peer, cid: &str) {
    becomes(true, || board.log().contains(&format!("the pin of {cid} neither opens")));
}

pub(super) fn upload(login: &Login, board: &Peer, block: &Block) {
    assert_eq!(login.post_file(board, "/api/v0/dag/import?pin-roots=false", &archive(&[block])).status, 200);
}

/// Stores the first block of a pin that is waiting for it.
fn complete(board: &Peer, block: &Block) {
    upload(&Login::default(), board, block);
    board.does(&["recover", &block.0.to_string()]);
    board.wait_status(&block.0.to_string(), "pinned", 1);
}

/// Writes a private file, and returns the block of a folder with that file, which the board lacks.
pub(super) fn private_folder(board: &Peer) -> (Block, String) {
    let file = board.add_bytes("diary", SECRET, &["--cid-version=1", "--wait", "--into", "Ann"]);
    let folder = folder_with(file.parse().expect("a CID"));
    let cid = folder.0.to_string();
    (folder, cid)
}

fn share(login: &Login, board: &Peer, cid: &str) -> String {
    let link = login.json(board, "POST /links", &json!({ "path": cid }).to_string());
    format!("GET {}/f", link["path"].as_str().expect("an address"))
}

#[test]
#[ignore = "slow: CPU time"]
fn no_kind_of_pin_opens_a_folder_that_returns_with_its_board() {
    let (mut cluster, stranger, tim, [restricted, _, common]) = with_board_off();
    let board = &cluster.peers[0];
    let mut blocks = vec![folder_with(restricted.parse().unwrap())];
    for n in 0..4 {
        blocks.push(folder_with(blocks[n].0));
    }
    blocks.iter().for_each(|block| upload(&tim, board, block));
    let cids = Vec::from_iter(blocks.iter().map(|block| block.0.to_string()));
    let request = json!({ "cid": cids[0] }).to_string();
    assert_eq!(send(board.pinning(), "POST", "/pins", &tim.0, Some(request.as_bytes())).unwrap().status, 202);
    assert_eq!(tim.json(board, "POST /pins", &cids[1])["added"], 1);
    assert_eq!(tim.status(board.proxy(), &format!("POST /api/v0/pin/add?arg={}", cids[2])), 200);
    let part =
        tim.post_file(board, "/add?format=car&partial=true&stream-channels=false", &archive(&[&blocks[3]]));
    assert_eq!(part.status, 200, "{}", part.text());
    assert_eq!((pins(&tim, board, &restricted), pins(&tim, board, &common)), (200, 200));
    assert_eq!(tim.ask(board, &format!("POST /pins/{}?pin-update={common}", cids[4]), "").0, 200);

    cluster.peers[2].start(&["daemon"]);
    let board = &cluster.peers[0];
    becomes(true, || stranger.gets(&common));
    assert!(reads(&tim, board, &format!("{common}/file")) && !is_unchecked(board, &common));
    for (depth, cid) in [&restricted].into_iter().chain(&cids).enumerate() {
        board.wait_status(cid, "pinned", 3);
        await_refusal(board, cid);
        assert!(!reads(&tim, board, &format!("{cid}/{}file", "f/".repeat(depth))), "{depth}");
        assert_eq!(tim.status(board.rest(), &format!("GET /ipfs/{cid}?format=car&salvage=true")), 403);
        assert_withheld(board, &stranger, cid, cid);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_copy_into_the_tree_checks_the_block_that_it_has_waited_for() {
    let (mut cluster, _stranger, tim, [restricted, _, common]) = with_board_off();
    let proxy = cluster.peers[0].proxy();
    // The first block is read before any search, so the missing one has to be further down.
    let folders = [restricted, common].map(|inner| folder_with(inner.parse().unwrap()));
    folders.iter().for_each(|folder| upload(&tim, &cluster.peers[0], folder));
    let [refused, copied] = std::thread::scope(|threads| {
        let copies = folders.map(|(cid, _)| {
            let (tim, call) = (&tim, format!("/api/v0/files/cp?arg=/ipfs/{cid}&arg=/{cid}"));
            threads.spawn(move || send(proxy, "POST", &call, &tim.0, None).unwrap())
        });
        cluster.peers[2].start(&["daemon"]);
        copies.map(|copy| copy.join().unwrap())
    });
    assert!(refused.text().contains("links to"), "{} {}", refused.status, refused.text());
    assert_eq!(copied.status, 200, "{}", copied.text());
}

#[test]
#[ignore = "slow: CPU time"]
fn a_refused_pin_gives_no_rights_until_a_board_pins_it_too() {
    let (cluster, stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    let tim = board.add_user("tim", &["--role", "admin"]);
    board.runs("mkdir Ann; access Ann --owner ann");
    let (folder, cid) = private_folder(board);
    assert_eq!(tim.ask(board, &format!("POST /pins/{cid}?meta-pinfold.public=true"), "").0, 200);
    let link = share(&tim, board, &cid);
    complete(board, &folder);
    await_refusal(board, &cid);
    let (file, diary) = (format!("{cid}/f"), cid_of(1, RAW, SECRET.as_bytes()));
    let inline = crate::access::linking::inline_folder_with(folder.0);
    assert!(!reads(&tim, board, &file) && !reads(&tim, board, &format!("{inline}/f/f")));
    let visit = || Login::remote().ask(board, &link, "").1;
    assert!(visit().contains("not been checked yet"));
    assert_withheld(board, &stranger, &diary.to_string(), "the file");
    board.refuses(&["public", &cid], "pin it again");

    assert_eq!(tim.ask(board, &format!("DELETE /pins/{cid}"), "").0, 200);
    assert!(pins(&tim, board, &cid) == 403 && visit().contains("not been checked yet"));
    board.does(&["pin", "add", "--public", &cid]);
    assert!(visit().contains("not been checked yet"), "the link was not the board's");
    let links = board.json("GET", "/links");
    board.does(&["share", "rm", links[0]["id"].as_str().expect("an id")]);
    becomes(json!(1), || board.json("GET", "/public")["unchecked"].clone());
    board.says(&["doctor"], "withholds 1 of");
    board.does(&["pin", "add", &cid]);
    assert!(is_unchecked(board, &cid), "the public mark need not be the board's");

    board.runs(&format!("pin rm {cid}; pin add --public {cid}"));
    assert!(reads(&tim, board, &file));
    becomes(true, || stranger.gets(&diary.to_string()));
}

#[test]
#[ignore = "slow: CPU time"]
fn the_owners_pin_passes_unless_somebody_else_has_made_it_too() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let [ann, tim] = add_admins(board);
    let (inner, own) = private_folder(board);
    let other = folder_with(board.put("Ann/letter", "a letter").parse().unwrap());
    let both = other.0.to_string();
    assert_eq!([pins(&tim, board, &both), pins(&ann, board, &both), pins(&ann, board, &own)], [200; 3]);
    assert!(is_unchecked(board, &own));
    complete(board, &inner);
    complete(board, &other);
    await_refusal(board, &both);
    becomes(false, || is_unchecked(board, &own));
    assert_eq!([&ann, &tim].map(|login| reads(login, board, &format!("{both}/f"))), [true, false]);
    assert_eq!(pins(&ann, board, &both), 200);
    assert!(!is_unchecked(board, &both));
}

#[test]
#[ignore = "slow: CPU time"]
fn an_upper_pin_opens_nothing_when_its_block_is_uploaded() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let [_, tim] = add_admins(board);
    let (folder, cid) = private_folder(board);
    record(&Login::default(), board, &cid);
    complete(board, &folder);
    await_refusal(board, &cid);
    assert!(!reads(&tim, board, &format!("{cid}/f")));
    let listed = |path: &str| tim.status(board.proxy(), &format!("POST /api/v0/pin/ls?arg={path}"));
    assert_eq!((listed(&cid), listed(&format!("{cid}/f"))), (200, 403));

    board.does(&["pin", "add", &cid]);
    assert!(reads(&tim, board, &format!("{cid}/f")));
    board.does(&["pin", "rm", &cid]);
    assert!(scope(board, &cid) == "hidden" && !reads(&tim, board, &format!("{cid}/f")));
}

#[test]
#[ignore = "slow: CPU time"]
fn backups_and_exports_keep_a_pin_unchecked() {
    let mut cluster = opened();
    let backup = cluster.local("backup", &[]);
    let list = format!("{backup}/pinset-000001.ndjson");
    let board = &mut cluster.peers[0];
    let [_, tim] = add_admins(board);
    let (folder, cid) = private_folder(board);
    let file = format!("{cid}/f");
    assert_eq!(pins(&tim, board, &cid), 200);
    complete(board, &folder);
    board.does(&["backup", "--content", &backup]);

    let (restored, imported) = (opened(), opened());
    restored.peers[0].does(&["restore", &backup]);
    imported.peers[0].does(&["pin", "import", &list]);
    assert!(is_unchecked(&imported.peers[0], &cid));
    await_refusal(&restored.peers[0], &cid);
    assert!(!reads(&tim, &restored.peers[0], &file));

    board.does(&["pin", "add", &cid]);
    board.does(&["restore", &backup]);
    assert!(reads(&tim, board, &file), "a pin that is open stays so");

    board.stop();
    let report = board.ctl(&["state", "import", "-f", &list]);
    assert!(
        report.status.success() && !String::from_utf8_lossy(&report.stderr).contains("unchecked"),
        "{report:?}"
    );
    board.start(&["daemon"]);
    board.wait_rounds(JOB, 2);
    assert!(is_unchecked(board, &cid));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_deleted_file_stays_private_when_it_is_the_last_one() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    let tim = board.add_user("tim", &["--role", "admin"]);
    board.runs("mkdir Ann; access Ann --owner ann");
    let (folder, cid) = private_folder(board);
    assert_eq!(pins(&tim, board, &cid), 200);
    complete(board, &folder);
    board.runs("rm Ann/diary; removed --forget Ann/diary");
    let diary = cid_of(1, RAW, SECRET.as_bytes()).to_string();
    becomes(false, || board.pinned_cids().contains(&diary));
    board.does(&["ipfs", "gc"]);
    becomes(true, || board.rounds("hidden-garbage") > 0);
    assert_withheld(board, &stranger, &diary, "deleted");
    assert!(!reads(&tim, board, &diary) && !reads(&tim, board, &format!("{cid}/f")));
}

/// A gateway outside that has these blocks.
fn outside_with(blocks: Vec<Block>) -> WebServer {
    WebServer::replying(move |request| {
        match blocks.iter().find(|(cid, _)| request.url().contains(&format!("{cid}?format=raw"))) {
            Some((_, data)) => reply(200, "Age: 0", data.clone()),
            None => reply(404, "Age: 0", ""),
        }
    })
}

#[test]
#[ignore = "slow: CPU time"]
fn a_site_from_outside_may_have_the_twin_of_a_private_file() {
    let diary: Block = (cid_of(1, RAW, SECRET.as_bytes()), SECRET.into());
    let outside = outside_with(vec![folder_with(diary.0), diary]);
    let cluster = Cluster::with(2, |_, config| {
        confine(config);
        open_to_users(config);
        set(config, &json!({ "gateways": [outside.url] }));
    });
    let (board, holder) = (&cluster.peers[0], &cluster.peers[1]);
    let [_, tim] = add_admins(board);
    let (_, site) = private_folder(board);
    let stranger = Stranger::at(&board.go_public("--marked"));
    let options = format!("meta-pinfold.public=true&replication=1&user-allocations={}", holder.id());
    assert_eq!(tim.ask(board, &format!("POST /pins/{site}?{options}"), "").0, 200);
    becomes(true, || stranger.gets(&site));
    assert!(reads(&tim, board, &format!("{site}/f")));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_follower_remembers_a_twin_across_a_restart() {
    let diary: Block = (cid_of(1, RAW, SECRET.as_bytes()), SECRET.into());
    let late = folder_with(cid_of(1, RAW, b"late"));
    let folder = folder_with_all(&[diary.0, late.0]);
    let site = folder.0.to_string();
    let outside = outside_with(vec![folder, diary, (cid_of(1, RAW, b"late"), "late".into())]);
    let mut cluster = Cluster::with(2, |n, config| {
        confine(config);
        open_to_users(config);
        set(config, &json!({ "gateways": [outside.url], "public": if n == 1 { "marked" } else { "off" } }));
        config["cluster"]["follower_mode"] = (n == 1).into();
    });
    let board = &cluster.peers[0];
    let [_, tim] = add_admins(board);
    private_folder(board);
    let options =
        format!("meta-pinfold.public=true&replication=1&user-allocations={}", cluster.peers[1].id());
    assert_eq!(tim.ask(board, &format!("POST /pins/{site}?{options}"), "").0, 200);
    let stat = format!("POST /api/v0/block/stat?offline=true&arg={site}");
    becomes(200, || Login::default().status(cluster.peers[1].proxy(), &stat));
    cluster.peers[1].stop();
    cluster.peers[1].start(&["daemon"]);
    let board = &cluster.peers[0];
    upload(&Login::default(), board, &late);
    board.does(&["recover", &site]);
    becomes(false, || is_unchecked(board, &site));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_name_of_the_cluster_keeps_its_last_good_version_when_it_points_to_a_private_file() {
    let (cluster, stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    board.runs("mkdir Ann; access Ann --owner ann");
    let (folder, cid) = private_folder(board);
    let first = board.add_bytes("first", "the first version", &["--public", "--wait"]);
    let publish = |cid: &str| publish(board, cid);
    assert_eq!(Login::default().status(board.proxy(), "POST /api/v0/key/gen?arg=site"), 200);
    let good = folder_with(first.parse().unwrap());
    upload(&Login::default(), board, &good);
    let good = good.0.to_string();
    board.does(&["pin", "add", "--follow", "--public", "--wait", &format!("/ipns/{}", publish(&good))]);
    upload(&Login::default(), board, &folder);
    publish(&cid);
    await_refusal(board, &cid);
    board.wait_rounds("replaced-pins", 1);
    assert_withheld(board, &stranger, &cid, "the new version");
    assert!(stranger.gets(&good));

    let papers = cluster.local("papers", &[("inner", "inside a folder"), ("other", "another file")]);
    board.does(&["add", "--cid-version=1", "--into", "Ann", &papers]);
    let inner = board.does(&["ls", "--cid", "Ann/papers/inner"]);
    publish(&inner);
    becomes(true, || board.log().contains(&format!("{inner} belongs to a private folder")));
    assert!(!board.pinned_cids().contains(&inner));
    let home = cid_at(board, "Ann");
    publish(&home);
    becomes(true, || board.log().contains("as it is: this links to content"));
    assert!(!board.pinned_cids().contains(&home));
}

#[test]
#[ignore = "slow: CPU time"]
fn the_last_good_version_outlasts_several_refused_updates() {
    let (cluster, stranger) = public_board("--marked");
    let board = &cluster.peers[0];
    let tim = board.add_user("tim", &["--role", "admin"]);
    board.runs("mkdir Ann; access Ann --owner ann");
    let good = board.add_bytes("first", "the first version", &["--no-pin"]);
    board.does(&["pin", "add", "--public", "--wait", &good]);
    let letter = folder_with(board.put("Ann/letter", "a letter").parse().unwrap());
    let mut versions = vec![good.clone()];
    for block in [private_folder(board).0, letter] {
        let update = format!("POST /api/v0/pin/update?arg={}&arg={}", versions[versions.len() - 1], block.0);
        assert_eq!(tim.status(board.proxy(), &update), 200);
        complete(board, &block);
        await_refusal(board, &block.0.to_string());
        versions.push(block.0.to_string());
    }
    becomes(true, || is_released(board, &versions[1]));
    board.wait_rounds("replaced-pins", 1);
    assert_withheld(board, &stranger, &versions[2], "the last update");
    assert!(stranger.gets(&good));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_foreign_name_does_not_publish_a_folder_that_comes_from_inside_later() {
    let inner = folder_with(cid_of(1, RAW, SECRET.as_bytes()));
    let (outer, key, ttl) = (folder_with(inner.0), Keypair::generate_ed25519(), Duration::from_secs(3_600));
    let site = outer.0.to_string();
    let record =
        IpnsRecord { sequence: 1, expires: Timestamp::now().plus(ttl), value: format!("/ipfs/{site}"), ttl };
    let record = record.sign(&key).unwrap();
    let (router, outside) = (WebServer::new(move |_| Some(record.clone())), outside_with(vec![outer]));
    let cluster = Cluster::with(1, |_, config| {
        confine(config);
        open_to_users(config);
        set(config, &json!({ "gateways": [outside.url], "routers": [router.url] }));
    });
    let board = &cluster.peers[0];
    add_admins(board);
    private_folder(board);
    let stranger = Stranger::at(&board.go_public("--marked"));
    board.does(&["pin", "add", "--no-status", &format!("/ipns/{}", ipns::text(&key.public().to_peer_id()))]);
    becomes(true, || outside.was_asked_for(&inner.0.to_string()));
    upload(&Login::default(), board, &inner);
    board.does(&["recover", &site]);
    await_refusal(board, &site);
    assert_withheld(board, &stranger, &inner.0.to_string(), "the folder");
}
