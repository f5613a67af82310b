//! Composite clusters, in which the upper cluster uses the proxies of the lower ones as its IPFS daemons.
//! Covers two and three levels, with embedded nodes or a real Kubo at the bottom.

use crate::faults::kubo_collections::{be_patient, collects_in_time, fill_pin_disk, pin_until_refused};
use crate::support;

use pinfold_ipfs::unixfs::hash;
use serde_json::Value;
use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;
use support::cluster::{cid_of, ok, Cluster, Peer, PATIENCE};
use support::proxied::{behind, ipfs, ipfs_fed, ipfs_ok, proxy_of, Proxied};
use support::wait_for;

/// A bottom-level cluster whose embedded nodes have a short pin timeout.
fn leaf(peers: usize, name: &str) -> Cluster {
    Cluster::with(peers, |i, config| {
        config["cluster"]["peername"] = format!("{name}{i}").into();
        config["ipfs_connector"]["embedded"]["pin_timeout"] = "3s".into();
        config["ipfs_connector"]["embedded"]["connect_swarms_delay"] = "500ms".into();
    })
}

/// A cluster with one peer per lower cluster, which it uses as its IPFS daemon through all its proxies.
fn above(lower: &[&Cluster]) -> Cluster {
    let addresses: Vec<Vec<String>> = lower.iter().map(|c| c.peers.iter().map(proxy_of).collect()).collect();
    Cluster::with(lower.len(), |i, config| {
        behind(config, &addresses[i]);
        config["cluster"]["peername"] = format!("upper{i}").into();
        config["ipfs_connector"]["ipfshttp"]["connect_swarms_delay"] = "500ms".into();
    })
}

/// One peer that gives up on a pin before the board below it does.
fn impatient_above(lower: &Peer) -> Cluster {
    Cluster::with(1, |_, config| {
        behind(config, &[proxy_of(lower)]);
        config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "2s".into();
    })
}

/// The status and error of a pin on the peer called `name`, as reported by `peer`.
fn says(peer: &Peer, cid: &str, name: &str) -> (String, String) {
    let info = peer.json("GET", &format!("/pins/{cid}"));
    let map = info["peer_map"].as_object().cloned().unwrap_or_default();
    let row = map.values().find(|row| row["peername"] == name).cloned().unwrap_or(Value::Null);
    let text = |key: &str| row[key].as_str().unwrap_or_default().to_string();
    (text("status"), text("error"))
}

fn wait_says(peer: &Peer, cid: &str, name: &str, status: &str) -> String {
    wait_for(&format!("{name} says {status} of {cid}"), PATIENCE, || {
        let (now, error) = says(peer, cid, name);
        if now == status {
            Ok(error)
        } else {
            Err(format!("{now}: {error}"))
        }
    })
}

/// Writes a file and returns its path.
fn file(at: &Cluster, name: &str, content: &[u8]) -> String {
    let path = at.folder.path().join(name);
    std::fs::write(&path, content).expect("a file");
    path.to_str().expect("UTF-8").to_string()
}

#[test]
#[ignore = "slow: CPU time"]
fn two_levels() {
    let Some(_) = support::kubo::needed() else { return };
    let (mut first, second) = (leaf(3, "first"), leaf(1, "second"));
    let upper = above(&[&first, &second]);
    let top = &upper.peers[0];

    // Content added to the upper cluster is pinned on every peer of each lower cluster.
    let content: Vec<u8> = (0..200_000u32).flat_map(|n| n.to_le_bytes()).collect();
    let photo = file(&upper, "photo.raw", &content);
    let root = ok(top.ctl(&["add", "-Q", &photo])).trim().to_string();
    top.wait_status(&root, "pinned", 2);
    first.peers[1].wait_status(&root, "pinned", 3);
    second.peers[0].wait_status(&root, "pinned", 1);
    assert!(ok(first.peers[1].ctl(&["cat", &root])).len() > 100_000);

    // Content in one lower cluster reaches the other, because the upper cluster connects their nodes.
    let only = ipfs_fed(&first.peers[0], &["add", "-q", "--pin=false", "--cid-version=1"], b"only there");
    let only = only.trim();
    top.json("POST", &format!("/pins/{only}?name=travels"));
    top.wait_status(only, "pinned", 2);
    second.peers[0].wait_status(only, "pinned", 1);

    // The upper cluster reports unavailable content with the lower cluster's error message.
    let nobodys = cid_of(99);
    top.json("POST", &format!("/pins/{nobodys}"));
    let words = wait_says(top, &nobodys, "upper1", "pin_error");
    assert!(words.contains("second0: ") && words.contains("no connected node has"), "{words}");
    assert_ne!(says(top, &nobodys, "upper0").0, "pinned");

    // The upper cluster notices a pin that was removed directly in a lower one, and can recover it.
    second.peers[0].json("DELETE", &format!("/pins/{root}"));
    wait_says(top, &root, "upper1", "unexpectedly_unpinned");
    assert_eq!(says(top, &root, "upper0").0, "pinned");
    top.json("POST", &format!("/pins/{root}/recover"));
    top.wait_status(&root, "pinned", 2);
    second.peers[0].wait_status(&root, "pinned", 1);

    // The upper cluster's proxy also behaves like a single IPFS daemon.
    assert_eq!(ipfs_ok(top, &["cat", only]), "only there");
    assert!(ipfs_ok(top, &["id"]).contains("12D3Koo"));
    assert!(ipfs_ok(top, &["pin", "ls"]).contains(&root));
    let stat = ipfs_ok(top, &["repo", "stat", "--size-only"]);
    assert!(!stat.contains("RepoSize: 0\n"), "{stat}");
    let block = ipfs_fed(top, &["block", "put"], b"down two levels");
    assert_eq!(ipfs_ok(top, &["block", "get", block.trim()]), "down two levels");
    let folder = upper.folder.path().join("folder");
    std::fs::create_dir(&folder).expect("a folder");
    std::fs::write(folder.join("a.txt"), "a").expect("a file");
    let folder = ipfs_ok(top, &["add", "-r", "-Q", folder.to_str().expect("UTF-8")]).trim().to_string();
    top.wait_status(&folder, "pinned", 2);
    assert!(ipfs_ok(top, &["ls", &folder]).contains("a.txt"));
    assert_eq!(ipfs_ok(&second.peers[0], &["cat", &format!("{folder}/a.txt")]), "a");

    // Killing the lower peer whose proxy is in use has no visible effect on the upper cluster.
    first.peers[0].kill();
    for cid in [root.as_str(), only, &folder] {
        top.wait_status(cid, "pinned", 2);
    }
    let later = file(&upper, "later.txt", b"after one has died");
    let later = ok(top.ctl(&["add", "-Q", &later])).trim().to_string();
    top.wait_status(&later, "pinned", 2);
    assert_eq!(says(&first.peers[1], &later, "first1").0, "pinned");
    assert_eq!(ipfs_ok(top, &["cat", &later]), "after one has died");
    let id = top.json("GET", "/id");
    assert_eq!(id["ipfs"]["error"], "", "{id}");

    // An unpin propagates to the lower clusters.
    top.json("DELETE", &format!("/pins/{only}"));
    wait_for("unpinned below", PATIENCE, || {
        let below = second.peers[0].pinned_cids();
        if below.contains(&only.to_string()) {
            Err(format!("{below:?}"))
        } else {
            Ok(())
        }
    });
}

#[test]
fn three_levels() {
    let Some(_) = support::kubo::needed() else { return };
    let bottom = leaf(1, "bottom");
    let middle = above(&[&bottom]);
    let upper = above(&[&middle]);
    let (top, below) = (&upper.peers[0], &bottom.peers[0]);
    let content: Vec<u8> = (0..300_000u32).flat_map(|n| n.to_le_bytes()).collect();
    let photo = file(&upper, "photo.raw", &content);
    let root = ok(top.ctl(&["add", "-Q", &photo])).trim().to_string();
    top.wait_status(&root, "pinned", 1);
    middle.peers[0].wait_status(&root, "pinned", 1);
    below.wait_status(&root, "pinned", 1);
    assert_eq!(ipfs_ok(top, &["ls", &root]).lines().count(), 5, "a file of five blocks");
    assert_eq!(ipfs_ok(top, &["id", "-f", "<id>"]), ipfs_ok(below, &["id", "-f", "<id>"]));
    // The error propagates through both levels, prefixed with the name of each peer on the way.
    let nobodys = cid_of(77);
    top.json("POST", &format!("/pins/{nobodys}"));
    let words = wait_says(top, &nobodys, "upper0", "pin_error");
    assert!(words.contains("upper0: bottom0: ") && words.contains("no connected node has"), "{words}");
    // The error clears once the content becomes available.
    let content = 77u64.to_be_bytes();
    let block = ipfs_fed(below, &["block", "put"], &content);
    assert_eq!(block.trim(), nobodys);
    top.json("POST", &format!("/pins/{nobodys}/recover"));
    top.wait_status(&nobodys, "pinned", 1);
    top.json("DELETE", &format!("/pins/{root}"));
    wait_for("unpinned at the bottom", PATIENCE, || {
        let pins = below.pinned_cids();
        if pins.contains(&root) {
            Err(format!("{pins:?}"))
        } else {
            Ok(())
        }
    });
}

#[test]
#[ignore = "slow: CPU time"]
fn puts_and_scrubs_leave_placement_to_the_lower_cluster() {
    let Some(_) = support::kubo::needed() else { return };
    let lower = leaf(2, "lower");
    let upper = above(&[&lower]);
    let (top, near, far) = (&upper.peers[0], &lower.peers[0], &lower.peers[1]);
    let cid = ipfs_fed(far, &["block", "put"], b"on the far board").trim().to_owned();
    far.json("POST", &format!("/pins/{cid}?replication=1&user-allocations={}", far.id()));
    far.wait_status(&cid, "pinned", 1);
    top.does(&["pin", "add", "--wait", &cid]);
    assert!(!near.stores(&cid));
    top.does(&["scrub", "--wait"]);
    assert_eq!(top.json("GET", "/scrub")[0]["damaged"], 0);

    let value = format!(r#"{{"more":{{"/":"{}"}}}}"#, cid_of(77));
    let unfinished = ipfs_fed(top, &["dag", "put", "--pin"], value.as_bytes()).trim().to_owned();
    wait_says(top, &unfinished, "upper0", "pin_error");
    assert_eq!(near.json("GET", &format!("/allocations/{unfinished}"))["mode"], "recursive");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_block_from_another_cluster_does_not_verify_the_copy_of_a_lower_one() {
    let Some(_) = support::kubo::needed() else { return };
    let (house, cabin) = (leaf(2, "house"), leaf(1, "cabin"));
    let upper = above(&[&house, &cabin]);
    let (top, far, content) = (&upper.peers[0], &house.peers[1], b"damaged in the house");
    let [cid, _] = [far, &cabin.peers[0]].map(|board| ipfs_fed(board, &["block", "put"], content));
    let cid = cid.trim();
    far.json("POST", &format!("/pins/{cid}?replication=1&user-allocations={}", far.id()));
    far.wait_status(cid, "pinned", 1);
    top.does(&["pin", "add", "--wait", "--rmin=1", "--rmax=2", cid]);
    top.wait_status(cid, "pinned", 2);
    support::damage::overwrite(far.path().as_ref(), content);
    // A block that the contacted board has without holding the pin is no copy either.
    ipfs_fed(&house.peers[0], &["block", "put"], content);

    top.json("POST", &format!("/pins/{cid}?replication=1&user-allocations={}", top.id()));
    support::files::becomes(true, || top.log().contains(&format!("give that board a copy of {cid}")));
    assert_eq!(says(&cabin.peers[0], cid, "cabin0").0, "pinned");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_lower_cluster_whose_holder_is_off_verifies_no_copy() {
    let Some(_) = support::kubo::needed() else { return };
    let (mut house, cabin) = (leaf(3, "house"), leaf(1, "cabin"));
    let mut upper = above(&[&house, &cabin]);
    upper.peers[0].restart_past_first_comparison();
    upper.peers[0].wait_candidates(2);
    let (top, far) = (&upper.peers[0], &house.peers[2]);
    let boards = [&house.peers[0], far, &cabin.peers[0]];
    let [cid, ..] = boards.map(|board| ipfs_fed(board, &["block", "put"], b"held far away"));
    let cid = cid.trim();
    far.json("POST", &format!("/pins/{cid}?replication=1&user-allocations={}", far.id()));
    far.wait_status(cid, "pinned", 1);
    top.does(&["pin", "add", "--wait", "--rmin=1", "--rmax=2", cid]);
    top.wait_status(cid, "pinned", 2);
    house.peers[2].kill();

    let mut drain = support::cluster::pinfold();
    drain.args(["-c", top.path(), "drain", "upper1"]).stdout(Stdio::null()).stderr(Stdio::null());
    let mut drain = drain.spawn().expect("pinfold starts");
    let has_refused = |peer: &Peer| peer.log().contains("failed its verification");
    support::files::becomes(true, || upper.peers.iter().any(has_refused));
    drain.kill().and_then(|()| drain.wait()).expect("ended");
    assert_eq!(says(&cabin.peers[0], cid, "cabin0").0, "pinned");
}

#[test]
#[ignore = "slow: CPU time"]
fn the_first_put_of_an_upper_peer_does_not_wait_for_its_links() {
    let Some(_) = support::kubo::needed() else { return };
    let lower = Cluster::of(1);
    // The put races with the tracker's first call.
    for missing in 1..=3 {
        let upper = impatient_above(&lower.peers[0]);
        let value = format!(r#"{{"more":{{"/":"{}"}}}}"#, cid_of(missing));
        let cid = ipfs_fed(&upper.peers[0], &["dag", "put", "--pin"], value.as_bytes());
        upper.peers[0].wait_status(cid.trim(), "pin_error", 1);
        assert_eq!(lower.peers[0].json("GET", &format!("/allocations/{}", cid.trim()))["mode"], "recursive");
    }
}

#[test]
#[ignore = "slow: waits for the lost block"]
fn the_scrub_of_an_upper_peer_finds_a_block_that_the_lower_cluster_has_lost() {
    let Some(fold) = Proxied::of(1) else { return };
    let upper = impatient_above(fold.peer(0));
    let (top, content) = (&upper.peers[0], b"the only copy");
    let cid = ipfs_fed(top, &["block", "put", "--pin"], content);
    top.wait_status(cid.trim(), "pinned", 1);
    std::fs::remove_file(support::damage::block_file(&fold.kubos[0], content)).expect("removed");
    top.refuses(&["scrub", "--wait"], "damaged");
}

#[test]
fn over_a_real_kubo() {
    let Some(fold) = Proxied::with(1, |_, config| {
        config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "3s".into();
    }) else {
        return;
    };
    let upper = above(&[&fold.cluster]);
    let (top, kubo) = (&upper.peers[0], &fold.kubos[0]);
    let root = kubo.add(&vec![5u8; 3 << 20], &["--pin=false"]);
    top.json("POST", &format!("/pins/{root}"));
    top.wait_status(&root, "pinned", 1);
    assert!(kubo.has_pinned(&root, "recursive"));
    let direct = kubo.add(b"directly", &["--pin=false"]);
    top.json("POST", &format!("/pins/{direct}?mode=direct"));
    top.wait_status(&direct, "pinned", 1);
    assert!(kubo.has_pinned(&direct, "direct"));
    // A pin update is passed down as an update.
    let next = kubo.add(&vec![6u8; 3 << 20], &["--pin=false"]);
    top.json("POST", &format!("/pins/{next}?pin-update={root}"));
    top.wait_status(&next, "pinned", 1);
    assert!(kubo.has_pinned(&next, "recursive") && kubo.has_pinned(&root, "recursive"));
    let below = fold.cluster.peers[0].json("GET", &format!("/allocations/{next}"));
    assert_eq!(below["pin_update"], root.as_str(), "{below}");
    // An unpin made directly in Kubo is noticed two levels up.
    kubo.ok(&["pin", "rm", &next]);
    wait_for("what happened below is seen above", Duration::from_secs(30), || {
        match says(top, &next, "upper0") {
            (status, _) if status != "pinned" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    let nobodys = cid_of(55);
    top.json("POST", &format!("/pins/{nobodys}"));
    let words = wait_says(top, &nobodys, "upper0", "pin_error");
    assert!(words.contains("p0: ") && words.contains("no progress"), "{words}");
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_collection_asks_a_lower_cluster_only_once_for_a_dead_pin() {
    let lower = leaf(1, "lower");
    let upper = above(&[&lower]);
    let (board, dead) = (&upper.peers[0], cid_of(1));
    board.does(&["pin", "add", "--no-status", &dead]);
    // After its second failure, neither cluster retries the pin for 20 seconds.
    let attempts = |peer: &Peer| {
        peer.json("GET", &format!("/pins/{dead}"))["peer_map"][peer.id()]["attempt_count"].as_u64()
    };
    wait_for("the second failure", PATIENCE, || {
        match (attempts(board), says(board, &dead, "upper0").0.as_str()) {
            (Some(2..), "pin_error") => Ok(()),
            seen => Err(format!("{seen:?}")),
        }
    });
    let before = attempts(&lower.peers[0]).expect("a count");
    board.does(&["ipfs", "gc"]);
    assert_eq!(attempts(&lower.peers[0]), Some(before + 1));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn an_upload_whose_pin_the_lower_cluster_has_refused_is_not_collected() {
    let Some(_) = support::kubo::needed() else { return };
    let mut lower = leaf(2, "lower");
    let upper = Cluster::with(1, |_, config| behind(config, &[proxy_of(&lower.peers[0])]));
    let board = &upper.peers[0];
    // Without a majority, the lower cluster takes blocks but no pins.
    lower.peers[1].kill();
    let cid = ipfs_fed(board, &["add", "-Q"], b"the only copy");
    board.wait_status(cid.trim(), "pin_error", 1);
    board.refuses(&["ipfs", "gc"], &format!("does not accept the pin of {}", cid.trim()));
    lower.peers[1].start(&["daemon"]);
    support::files::becomes(true, || board.ctl(&["ipfs", "gc"]).status.success());
    assert_eq!(ipfs_ok(&lower.peers[0], &["cat", cid.trim()]), "the only copy");
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_refused_pin_blocks_a_collection_although_the_contacted_board_lacks_its_blocks() {
    let mut lower = leaf(2, "lower");
    let upper = Cluster::with(1, |_, config| behind(config, &[proxy_of(&lower.peers[0])]));
    let (board, elsewhere) = (&upper.peers[0], cid_of(1));
    lower.peers[1].kill();
    board.does(&["pin", "add", "--no-status", &elsewhere]);
    board.wait_status(&elsewhere, "pin_error", 1);
    board.refuses(&["ipfs", "gc"], &format!("does not accept the pin of {elsewhere}"));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_collection_on_two_levels_above_kubo_does_not_wait_for_dead_pins() {
    let Some(lower) = Proxied::with(1, |_, config| be_patient(config)) else { return };
    let upper = Cluster::with(1, |_, config| {
        behind(config, &[proxy_of(lower.peer(0))]);
        be_patient(config);
    });
    let (board, kubo) = (&upper.peers[0], &lower.kubos[0]);
    let links = file(&upper, "links", format!(r#"[{{"/":"{}"}}]"#, cid_of(1)).as_bytes());
    let partly_dead = kubo.ok(&["dag", "put", &links]);
    board.runs(&format!("pin add --no-status {partly_dead}; pin add --no-status {}", cid_of(2)));
    assert!(collects_in_time(board));
    assert!(kubo.has_pinned(&partly_dead, "direct"));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_put_above_a_full_kubo_is_not_collected() {
    let Some(mut lower) =
        Proxied::with(1, |_, config| config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "2s".into())
    else {
        return;
    };
    let Some(_disk) = fill_pin_disk(&mut lower.kubos[0], &lower.cluster.path("small")) else { return };
    pin_until_refused(&lower.kubos[0]);
    let upper = impatient_above(lower.peer(0));
    let links = file(&upper, "links", format!(r#"[{{"/":"{}"}}]"#, cid_of(1)).as_bytes());
    let root = ipfs_ok(&upper.peers[0], &["dag", "put", "--pin", &links]);
    upper.peers[0].refuses(&["ipfs", "gc"], "cannot write its pin");
    lower.kubos[0].ok(&["--offline", "block", "stat", root.trim()]);
    lower.kubos[0].kill();
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn uploads_go_on_while_a_collection_waits_for_an_update_below() {
    let Some(lower) = Proxied::of(1) else { return };
    let upper = Cluster::with(1, |_, config| behind(config, &[proxy_of(lower.peer(0))]));
    let (board, kubo) = (&upper.peers[0], &lower.kubos[0]);
    let texts = ["first", "second", "third", "fourth"];
    let link =
        |text: &str| serde_json::json!({ "/": kubo.add(text.as_bytes(), &["--only-hash", "--raw-leaves"]) });
    let links = file(&upper, "links", Value::from_iter(texts.map(link)).to_string().as_bytes());
    let (old, new) = (kubo.add(b"old", &["--pin=false"]), kubo.ok(&["dag", "put", &links]));
    board.runs(&format!("pin add --wait {old}; pin update --no-status {old} {new}"));
    lower.peer(0).wait_status(&new, "pinning", 1);
    std::thread::scope(|scope| {
        let collection = scope.spawn(|| board.does(&["ipfs", "gc"]));
        for text in texts {
            // The pace of the source.
            std::thread::sleep(Duration::from_secs(4));
            board.put(text, "an upload");
            kubo.ok(&["block", "put", &file(&upper, "part", text.as_bytes())]);
        }
        collection.join().unwrap();
    });
    assert!(kubo.has_pinned(&new, "recursive"));
}

fn has_upload_hold(board: &Peer) -> bool {
    board.folder.join("upload-hold").exists()
}

/// Stores content through an upper peer in every way that pins it, and returns the CIDs.
fn upload_in_all_ways(upper: &Cluster) -> [String; 4] {
    let top = &upper.peers[0];
    let imported = ipfs_fed(top, &["block", "put"], b"imported");
    let mut export = support::proxied::ipfs(top, &["dag", "export", imported.trim()]);
    let archive = export.output().expect("exported").stdout;
    ipfs_ok(top, &["block", "rm", imported.trim()]);
    ipfs_fed(top, &["dag", "import"], &archive);
    let added = ipfs_fed(top, &["add", "-Q"], b"added");
    let block = ipfs_fed(top, &["block", "put", "--pin"], b"a block");
    let value = ipfs_fed(top, &["dag", "put", "--pin"], br#"{"a":"value"}"#);
    [imported, added, block, value].map(|cid| cid.trim().to_owned())
}

fn assert_stored(board: &Peer, cids: &[String]) {
    for cid in cids {
        ipfs_ok(board, &["--offline", "block", "stat", cid]);
    }
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_lower_cluster_spares_uploads_until_it_has_their_pins_even_after_restarts() {
    let Some(_) = support::kubo::needed() else { return };
    let mut lower = leaf(2, "lower");
    let mut upper = Cluster::with(1, |_, config| behind(config, &[proxy_of(&lower.peers[0])]));
    // A board collects without a majority only if it has collected with one.
    lower.peers[0].does(&["ipfs", "gc", "--local"]);
    lower.peers[1].kill();
    let garbage = ipfs_fed(&lower.peers[0], &["block", "put"], b"garbage");
    let cids = upload_in_all_ways(&upper);
    lower.peers[0].does(&["ipfs", "gc", "--local"]);
    assert!(!lower.peers[0].stores(garbage.trim()));
    assert_stored(&lower.peers[0], &cids);

    upper.peers[0].kill();
    lower.peers[0].kill();
    lower.peers.iter_mut().for_each(|board| board.start(&["daemon"]));
    lower.peers[0].refuses(&["ipfs", "gc"], "upload-hold");
    upper.peers[0].start(&["daemon"]);
    support::files::becomes(false, || has_upload_hold(&lower.peers[0]));
    lower.peers[0].does(&["ipfs", "gc"]);
    assert_stored(&lower.peers[0], &cids);
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_lower_cluster_beside_kubo_does_not_collect_before_it_has_the_pins_from_two_levels_up() {
    let Some(mut lower) = Proxied::of(2) else { return };
    let middle = Cluster::with(1, |_, config| behind(config, &[proxy_of(lower.peer(0))]));
    let upper = above(&[&middle]);
    lower.cluster.peers[1].kill();
    let cids = upload_in_all_ways(&upper);
    lower.peer(0).refuses(&["ipfs", "gc", "--local"], "upload-hold");
    lower.cluster.peers[1].start(&["daemon"]);
    support::files::becomes(false, || has_upload_hold(lower.peer(0)));
    lower.peer(0).does(&["ipfs", "gc"]);
    assert_stored(lower.peer(0), &cids);
}

#[test]
fn an_upload_hold_ends_although_its_upload_has_no_pin() {
    let lower = Cluster::of(1);
    let upper = above(&[&lower]);
    let (top, below) = (&upper.peers[0], &lower.peers[0]);
    let cid = ok(top.ctl(&["add", "-Q", "--no-pin", &file(&upper, "unwanted", b"never pinned")]));
    assert!(below.stores(cid.trim()));
    support::files::becomes(false, || has_upload_hold(below));
    below.does(&["ipfs", "gc"]);
    assert!(!below.stores(cid.trim()));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn adding_again_what_was_unpinned_below_is_safe_while_the_upper_queue_is_busy() {
    let Some(_) = support::kubo::needed() else { return };
    let lower = Cluster::of(1);
    let upper = Cluster::with(1, |_, config| {
        behind(config, &[proxy_of(&lower.peers[0])]);
        config["pin_tracker"]["stateless"]["concurrent_pins"] = 1.into();
    });
    let (top, below) = (&upper.peers[0], &lower.peers[0]);
    let add = || {
        let cid = ipfs_fed(top, &["add", "-Q"], b"added twice").trim().to_owned();
        support::files::becomes(false, || has_upload_hold(below));
        cid
    };
    let cid = add();
    top.wait_status(&cid, "pinned", 1);
    below.runs(&format!("pin rm {cid}; ipfs gc"));

    // A fetch keeps the only worker as long as its blocks arrive.
    let parts = Vec::from_iter((0..200).map(|n| format!("part {n}")));
    let link =
        |part: &String| serde_json::json!({ "/": hash::cid_of(1, hash::RAW, part.as_bytes()).to_string() });
    let slow =
        ipfs_fed(below, &["dag", "put"], Value::from_iter(parts.iter().map(link)).to_string().as_bytes());
    top.does(&["pin", "add", "--no-status", slow.trim()]);
    top.wait_status(slow.trim(), "pinning", 1);
    std::thread::scope(|scope| {
        let again = scope.spawn(|| {
            add();
            below.does(&["ipfs", "gc"]);
            below.stores(&cid)
        });
        for part in parts.iter().take_while(|_| !again.is_finished()) {
            ipfs_fed(below, &["block", "put"], part.as_bytes());
            // The pace of the source.
            std::thread::sleep(Duration::from_millis(300));
        }
        assert!(again.join().unwrap(), "the upload was collected");
    });
}

#[test]
fn a_file_that_was_unpinned_below_is_pinned_there_again_when_its_bytes_are_uploaded() {
    let lower = Cluster::of(1);
    let upper = above(&[&lower]);
    let (top, below) = (&upper.peers[0], &lower.peers[0]);
    let upload = |name: &str, content: &str| {
        let cid = top.put(name, content);
        support::files::becomes(false, || has_upload_hold(below));
        cid
    };
    let cid = upload("first", "the same bytes");
    top.wait_status(&cid, "pinned", 1);
    // From here on, the upper peer has no other reason to ask about that pin.
    upload("other", "other bytes");
    below.runs(&format!("pin rm {cid}; ipfs gc"));
    upload("first", "the same bytes");
    below.does(&["ipfs", "gc"]);
    assert!(below.stores(&cid));
}

#[test]
#[ignore = "slow: CPU time"]
fn an_upload_fails_if_the_lower_board_with_its_first_part_dies() {
    let Some(_) = support::kubo::needed() else { return };
    let mut lower = Cluster::of(3);
    let upper = above(&[&lower]);
    assert_upload_is_not_split(&upper.peers[0], &mut lower);
}

#[test]
#[ignore = "slow: CPU time"]
fn an_upload_fails_if_the_board_with_its_first_part_dies_two_levels_below() {
    let Some(_) = support::kubo::needed() else { return };
    let mut lower = Cluster::of(3);
    let middle = above(&[&lower]);
    let upper = above(&[&middle]);
    assert_upload_is_not_split(&upper.peers[0], &mut lower);
}

fn assert_upload_is_not_split(top: &Peer, lower: &mut Cluster) {
    let mut add = support::proxied::ipfs(top, &["add", "-Q"]);
    let mut add = add.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("ipfs starts");
    let mut input = add.stdin.take().expect("piped");
    // The last 4 MiB or so may wait in the upper peer for more input.
    let part = |seed: u32| Vec::from_iter((0..3_000_000).flat_map(|n: u32| (n + (seed << 24)).to_le_bytes()));
    input.write_all(&part(1)).expect("sent");
    // A put that is cut off would fail the upload anyway, so wait for a pause.
    support::files::becomes(true, || {
        let blocks = lower.peers[0].stored().len();
        std::thread::sleep(Duration::from_millis(500));
        blocks > 16 && blocks == lower.peers[0].stored().len()
    });
    lower.peers[0].kill();
    // The upload may fail before it has read all of this.
    let _ = input.write_all(&part(2));
    drop(input);
    assert!(!add.wait().expect("ended").success());
    top.wait_status(ipfs_fed(top, &["add", "-Q"], b"again").trim(), "pinned", 1);
}

#[test]
#[ignore = "slow: CPU time"]
fn puts_work_while_the_proxy_and_the_connector_use_different_lower_boards() {
    let Some(_) = support::kubo::needed() else { return };
    let lower = leaf(2, "lower");
    let upper = above_two_boards(&lower);
    let top = &upper.peers[0];
    for cid in upload_in_all_ways(&upper) {
        top.wait_status(&cid, "pinned", 1);
    }
    support::files::becomes(false, || lower.peers.iter().any(has_upload_hold));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn an_upper_peer_leaves_a_lower_board_that_hangs() {
    let lower = Cluster::of(3);
    let upper = above(&[&lower]);
    let top = &upper.peers[0];
    top.wait_status(&top.put("before", "through the first board"), "pinned", 1);
    lower.peers[0].signal("STOP");
    let is_contacted = |board: &Peer| board.log().contains("/api/v0/id ");
    // The board is probed every 30 seconds, and two probes have to time out.
    wait_for("a failover", PATIENCE * 2, || {
        is_contacted(&lower.peers[1]).then_some(()).ok_or("none".to_owned())
    });
    top.put("after", "through the second board");
    lower.peers[0].signal("CONT");
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn forwarded_calls_leave_a_lower_board_that_hangs() {
    let Some(_) = support::kubo::needed() else { return };
    let lower = Cluster::of(3);
    let upper = above(&[&lower]);
    let top = &upper.peers[0];
    let cid = lower.peers[1].put("letter", "on all boards");
    lower.peers[1].wait_status(&cid, "pinned", 3);
    assert_eq!(ipfs_ok(top, &["cat", &cid]), "on all boards");
    lower.peers[0].signal("STOP");
    let mut stuck = ipfs(top, &["cat", &cid]).stdout(Stdio::null()).spawn().expect("ipfs starts");
    support::files::becomes(true, || top.log().contains("trying the next address"));
    assert_eq!(ipfs_ok(top, &["cat", &cid]), "on all boards");
    lower.peers[0].signal("CONT");
    assert!(stuck.wait().expect("ended").success());
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn an_unpin_that_the_lower_cluster_commits_late_does_not_cost_the_next_upload() {
    let Some(_) = support::kubo::needed() else { return };
    let mut lower = Cluster::of(2);
    let (leader, follower) = (lower.leader(), 1 - lower.leader());
    let upper = Cluster::with(1, |_, config| behind(config, &[proxy_of(&lower.peers[leader])]));
    let top = &upper.peers[0];
    let add = || ipfs_fed(top, &["add", "-Q"], b"added twice").trim().to_owned();
    let cid = add();
    top.wait_status(&cid, "pinned", 1);
    support::files::becomes(false, || has_upload_hold(&lower.peers[leader]));

    lower.peers[follower].kill();
    top.does(&["pin", "rm", "--no-status", &cid]);
    top.wait_status(&cid, "unpin_error", 1);
    add();
    let releases = |board: &Peer| board.log().matches("repo/release").count();
    let before = releases(&lower.peers[leader]);
    support::files::becomes(true, || releases(&lower.peers[leader]) > before + 1);
    lower.peers[follower].start(&["daemon"]);
    support::files::becomes(false, || has_upload_hold(&lower.peers[leader]));
    lower.peers[leader].does(&["ipfs", "gc"]);
    assert!(lower.peers[leader].stores(&cid));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_refused_pin_of_content_that_nobody_has_keeps_no_upload_hold() {
    let Some(_) = support::kubo::needed() else { return };
    let lower = refusing_pins(1);
    let upper = above(&[&lower]);
    let (top, below) = (&upper.peers[0], &lower.peers[0]);
    top.does(&["pin", "add", "--no-status", &cid_of(1)]);
    top.wait_status(&cid_of(1), "pin_error", 1);
    ipfs_fed(top, &["add", "-Q", "--pin=false"], b"garbage");
    support::files::becomes(false, || has_upload_hold(below));

    let cid = ipfs_fed(top, &["add", "-Q"], b"the only copy");
    support::files::becomes(true, || top.log().contains(&format!("has no pin of {}", cid.trim())));
    below.does(&["ipfs", "gc"]);
    assert!(below.stores(cid.trim()));
}

/// A cluster that wants more copies than it has boards.
fn refusing_pins(boards: usize) -> Cluster {
    Cluster::with(boards, |_, config| {
        config["cluster"]["replication_factor_min"] = (boards + 1).into();
        config["cluster"]["replication_factor_max"] = (boards + 1).into();
    })
}

/// One peer whose proxy forwards to the first lower board, while its connector asks the second.
fn above_two_boards(lower: &Cluster) -> Cluster {
    Cluster::with(1, |_, config| {
        behind(config, &[proxy_of(&lower.peers[1])]);
        config["api"]["ipfsproxy"]["node_multiaddress"] = proxy_of(&lower.peers[0]).into();
    })
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_refused_dead_pin_keeps_no_hold_on_another_board_than_the_contacted_one() {
    let Some(_) = support::kubo::needed() else { return };
    let lower = refusing_pins(2);
    let upper = above_two_boards(&lower);
    let (top, below) = (&upper.peers[0], &lower.peers[0]);
    top.does(&["pin", "add", "--no-status", &cid_of(1)]);
    top.wait_status(&cid_of(1), "pin_error", 1);
    let cid = ipfs_fed(top, &["block", "put", "--pin"], b"the only copy");
    support::files::becomes(true, || top.log().contains(&format!("has no pin of {}", cid.trim())));
    assert!(has_upload_hold(below));
    top.does(&["pin", "rm", "--no-status", cid.trim()]);
    support::files::becomes(false, || has_upload_hold(below));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_local_upload_for_another_holder_stays_held_after_a_failover() {
    let mut house = Cluster::of(3);
    let mut cabin = Cluster::of(1);
    let upper = above(&[&house, &cabin]);
    let top = &upper.peers[0];
    // The holder cannot fetch the upload.
    cabin.peers[0].signal("STOP");
    let (holder, letter) = (upper.peers[1].id(), file(&upper, "letter", b"the only copy"));
    let cid = top.does(&["add", "-Q", "--local", "--rmin=1", "--rmax=1", "--allocations", &holder, &letter]);
    house.peers[0].kill();
    support::files::becomes(true, || house.peers[1].log().contains("repo/release"));
    house.peers[0].start(&["daemon"]);
    let releases = || house.peers[1].log().matches("repo/release").count();
    let before = releases();
    wait_for("two more attempts", PATIENCE * 2, || {
        (releases() > before + 1).then_some(()).ok_or("fewer".to_owned())
    });
    house.peers[0].refuses(&["ipfs", "gc", "--local"], "upload-hold");
    assert!(house.peers[0].stores(&cid));
    cabin.peers[0].kill();
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_middle_peer_keeps_its_hold_while_the_bottom_board_with_the_upload_is_off() {
    let Some(_) = support::kubo::needed() else { return };
    let mut bottom = Cluster::with(3, |_, config| config["cluster"]["monitor_ping_interval"] = "1s".into());
    let proxies = Vec::from_iter(bottom.peers.iter().map(proxy_of));
    let middle = Cluster::with(1, |_, config| {
        behind(config, &proxies);
        // A lone peer then refuses each pin.
        config["cluster"]["replication_factor_min"] = 2.into();
        config["cluster"]["replication_factor_max"] = 2.into();
    });
    let upper = above(&[&middle]);
    let top = &upper.peers[0];
    top.does(&["pin", "add", "--no-status", "bafkqaatine"]);
    let cid = ipfs_fed(top, &["add", "-Q"], b"the only copy");
    bottom.peers[0].kill();
    support::files::becomes(true, || bottom.peers[1].log().contains("repo/held"));
    let questions = || middle.peers[0].log().matches("repo/held").count();
    let before = questions();
    support::files::becomes(true, || questions() > before + 2);
    assert!(has_upload_hold(&middle.peers[0]));

    bottom.peers[0].start(&["daemon"]);
    top.does(&["pin", "rm", "--no-status", cid.trim()]);
    // The refused inline pin has nothing to lose.
    wait_for("both releases", PATIENCE * 2, || {
        (!has_upload_hold(&bottom.peers[0])).then_some(()).ok_or("a hold".to_owned())
    });
}

/// Adds a file above, waits until its hold has ended, and returns its CID.
fn add_above(top: &Peer, below: &Peer, file: &str) -> String {
    let cid = top.does(&["add", "-Q", "--wait", file]).trim().to_owned();
    support::files::becomes(false, || has_upload_hold(below));
    cid
}

#[test]
#[ignore = "slow: CPU time"]
fn an_upper_pin_and_a_file_of_the_lower_cluster_do_not_end_each_other() {
    let Some(_) = support::kubo::needed() else { return };
    let lower = leaf(1, "lower");
    let upper = above(&[&lower]);
    let (top, below) = (&upper.peers[0], &lower.peers[0]);
    let [deleted, unpinned] = ["deleted", "unpinned"].map(|name| {
        let file = file(&lower, name, name.as_bytes());
        below.does(&["add", &file]);
        add_above(top, below, &file)
    });
    below.runs("rm deleted; removed --forget deleted");
    top.does(&["pin", "rm", &unpinned]);
    support::files::becomes(true, || below.log().contains(&format!("pin/rm?arg={unpinned}")));
    below.does(&["ipfs", "gc"]);
    assert_stored(below, &[deleted]);
    assert_eq!(below.does(&["cat", "unpinned"]).trim(), "unpinned");

    top.does(&["pin", "add", "--wait", "--mode", "direct", &unpinned]);
    let said = String::from_utf8(below.ctl(&["pin", "rm", &unpinned]).stderr).expect("UTF-8");
    assert!(said.contains("an upper cluster has pinned it"), "{said}");
    assert_eq!(below.names("/"), [""; 0]);
    below.does(&["ipfs", "gc"]);
    assert_stored(below, std::slice::from_ref(&unpinned));
    top.does(&["pin", "rm", &unpinned]);
    support::files::becomes(false, || below.pinned_cids().contains(&unpinned));
}

#[test]
#[ignore = "slow: CPU time"]
fn the_plain_pins_of_both_levels_do_not_end_or_change_each_other() {
    let lower = leaf(1, "lower");
    let upper = above(&[&lower]);
    let (top, below) = (&upper.peers[0], &lower.peers[0]);
    let record = |cid: &str| below.json("GET", &format!("/allocations/{cid}"));
    let (first, later, public) = ("bafkqaatine", "bafkqaatinm", "bafkqaatinu");
    below.runs(&format!("pin add --wait {first}; pin add --wait --expire-in 1h --public {public}"));
    let before = [record(first), record(public)];
    for cid in [first, later, public] {
        top.does(&["pin", "add", "--wait", cid]);
    }
    let again = format!("/api/v0/pin/add?arg={later}&progress=true");
    support::http::send(below.proxy(), "POST", &again, &[], None).expect("an answer");
    for cid in [first, later, public] {
        top.does(&["pin", "rm", cid]);
        support::files::becomes(false, || record(cid)["metadata"].to_string().contains("upper"));
    }
    assert_eq!([record(first), record(public)], before);
    below.wait_status(later, "pinned", 1);

    top.does(&["pin", "add", "--wait", public]);
    below.does(&["pin", "rm", public]);
    assert_eq!(record(public)["expire_at"], record(first)["expire_at"]);
    assert_eq!(record(public)["metadata"]["pinfold.public"], Value::Null);
}

#[test]
#[ignore = "slow: CPU time"]
fn an_upper_unpin_frees_a_pin_from_before_the_upgrade_but_no_later_pin_of_the_lower_cluster() {
    let Some(old) = support::older_build("0.22.0") else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let mut below = Peer::init_by(&old, folder.path().join("lower"), "lower", support::cluster::SECRET);
    below.start_as(&old, &["daemon"]);
    let upper = Cluster::with(1, |_, config| behind(config, &[proxy_of(&below)]));
    let (top, earlier, later) = (&upper.peers[0], "bafkqaatine", "bafkqaatinm");
    top.does(&["pin", "add", "--wait", earlier]);
    below.stop();
    below.start_as(&support::executable::executable(), &["daemon"]);
    support::files::becomes(true, || below.log().contains("the cluster version is now"));
    below.wait_rounds("cluster-version", 1);
    // Pins have their time in whole seconds.
    let second = || pinfold_base::clock::Timestamp::now().secs;
    let upgraded = second();
    support::files::becomes(true, || second() > upgraded);
    below.does(&["pin", "add", "--wait", later]);
    top.ctl(&["sync"]);
    top.does(&["recover", earlier]);
    top.wait_status(earlier, "pinned", 1);
    below.runs(&format!("pin add {earlier}; pin rm {earlier}; pin ls {earlier}"));
    top.runs(&format!("pin add --wait {later}; pin rm {later}; pin rm {earlier}"));
    support::files::becomes(vec![later], || below.pinned_cids());
    support::files::becomes(Value::Null, || {
        below.json("GET", &format!("/allocations/{later}"))["metadata"].clone()
    });
}

#[test]
#[ignore = "slow: CPU time"]
fn an_upload_below_is_recursive_beside_a_direct_upper_pin() {
    let lower = leaf(1, "lower");
    let upper = above(&[&lower]);
    let (top, below) = (&upper.peers[0], &lower.peers[0]);
    let local = lower.local("album", &[("photo", "a photo")]);
    let album = below.does(&["add", "-Q", "--no-pin", &local]);
    top.does(&["pin", "add", "--wait", "--mode", "direct", &album]);
    below.runs(&format!("add --wait --expire-in 1h {local}; ipfs gc"));
    assert_eq!(top.does(&["cat", &format!("{album}/photo")]), "a photo");
}

#[test]
#[ignore = "slow: CPU time"]
fn the_pinning_service_and_updates_below_are_about_the_added_file() {
    let lower = leaf(1, "lower");
    let upper = above(&[&lower]);
    let (top, below, next) = (&upper.peers[0], &lower.peers[0], "bafkqaatine");
    let ask = |method, path: &str| {
        support::http::send(below.pinning(), method, path, &[], None).expect("an answer")
    };
    let [deleted, updated] = ["deleted", "updated"].map(|name| below.add_bytes(name, name, &["--wait"]));
    top.runs(&format!("pin add --wait {deleted}; pin add --wait {updated}"));
    assert!(ask("GET", "/pins?name=deleted").text().contains(&deleted));
    assert_eq!(ask("DELETE", &format!("/pins/{deleted}")).status, 202);
    below.does(&["pin", "update", &updated, next]);
    assert_eq!(below.json("GET", &format!("/allocations/{next}"))["name"], "updated");
    assert_eq!(below.names("/"), ["updated"]);
    top.ctl(&["sync"]);
    for cid in [&deleted, &updated] {
        assert_eq!(says(top, cid, "upper0").0, "pinned");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn repeating_a_replacement_below_changes_neither_the_upper_pin_nor_the_successor() {
    let lower = leaf(1, "lower");
    let upper = above(&[&lower]);
    let (top, below) = (&upper.peers[0], &lower.peers[0]);
    let record = |cid: &str| below.json("GET", &format!("/allocations/{cid}"));
    let [updated, replaced, pending] = ["updated", "replaced", "pending"].map(|name| {
        let cid = below.add_bytes(name, name, &["--no-pin"]);
        below.does(&["pin", "add", "--name", name, &cid]);
        top.does(&["pin", "add", "--wait", &cid]);
        cid
    });
    let (next, dead) = ("bafkqaatine", [cid_of(1), cid_of(2)]);
    let request = serde_json::json!({ "cid": "bafkqaatinm" }).to_string();
    for successor in &dead {
        for (old, new) in [(&updated, next), (&pending, successor)] {
            let update = format!("/api/v0/pin/update?arg={old}&arg={new}");
            assert_eq!(support::http::send(below.proxy(), "POST", &update, &[], None).unwrap().status, 200);
        }
        let replace = format!("/pins/{replaced}");
        support::http::send(below.pinning(), "POST", &replace, &[], Some(request.as_bytes())).unwrap();
        assert_eq!([&record(next)["name"], &record(successor)["name"]], ["updated", "pending"]);
        for old in [&updated, &replaced] {
            support::files::becomes(Value::Null, || record(old)["requests"].clone());
            assert_eq!(record(old)["metadata"]["pinfold.upper-pin"], "open");
        }
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn repeating_an_update_below_spares_an_upper_pin_that_is_newer_than_the_update() {
    let lower = leaf(1, "lower");
    let upper = above(&[&lower]);
    let (top, below, old, new) = (&upper.peers[0], &lower.peers[0], "bafkqaatine", "bafkqaatinm");
    let record = |cid: &str| below.json("GET", &format!("/allocations/{cid}"));
    let update = format!("/api/v0/pin/update?arg={old}&arg={new}");
    let update =
        || assert_eq!(support::http::send(below.proxy(), "POST", &update, &[], None).unwrap().status, 200);
    below.does(&["pin", "add", "--name", "site", old]);
    update();
    support::files::becomes(404, || below.request("GET", &format!("/allocations/{old}")).unwrap().0);
    top.does(&["pin", "add", "--wait", old]);
    update();
    assert_eq!(record(new)["name"], "site");
    assert_eq!(record(old)["metadata"]["pinfold.upper-pin"], "open");
}

#[test]
#[ignore = "slow: CPU time"]
fn an_upper_update_passes_on_no_public_mark() {
    let lower = leaf(1, "lower");
    let upper = above(&[&lower]);
    let (top, below) = (&upper.peers[0], &lower.peers[0]);
    let record = |cid: &str| below.json("GET", &format!("/allocations/{cid}"));
    let diary = below.add_bytes("diary", "diary", &["--wait"]);
    let site = "bafkqaatine";
    below.does(&["pin", "add", "--wait", "--public", site]);
    top.does(&["pin", "add", "--wait", site]);
    for next in [&diary, "bafkqaatinm"] {
        top.does(&["pin", "update", "--wait", site, next]);
        assert_eq!(record(next)["metadata"]["pinfold.public"], Value::Null);
    }
}

/// Makes a plain pin whose metadata has no room for the claim of an upper cluster, so that the upper pin is refused.
fn refuse_upper_pin(below: &Peer, cid: &str, options: &str) {
    let metadata = String::from_iter((0..1_000).map(|key| format!("&meta-{key}=x")));
    below.json("POST", &format!("/pins/{cid}?{options}{metadata}"));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn an_upper_peer_keeps_only_the_pins_that_include_one_that_the_lower_cluster_refuses() {
    let lower = leaf(1, "lower");
    let upper = above(&[&lower]);
    let (top, below) = (&upper.peers[0], &lower.peers[0]);
    let shared = below.add_bytes("shared", "on both levels", &["--no-pin"]);
    refuse_upper_pin(below, &shared, "");
    let local = upper.local("album", &[("shared", "on both levels")]);
    let (album, other) = (add_above(top, below, &local), top.add_bytes("other", "unrelated", &["--wait"]));
    top.runs(&format!(
        "pin add --no-status {shared}; pin rm --no-status {album}; pin rm --no-status {other}"
    ));
    assert!(wait_says(top, &album, "upper0", "unpin_error").contains("shares blocks"));
    support::files::becomes(false, || below.ctl(&["pin", "ls", &other]).status.success());
    below.runs(&format!("pin rm {shared}; ipfs gc"));
    top.does(&["recover", &shared]);
    top.wait_status(&shared, "pinned", 1);
    top.does(&["recover", &album]);
    support::files::becomes(false, || below.ctl(&["pin", "ls", &album]).status.success());
}

#[test]
#[ignore = "slow: CPU time"]
fn an_upper_unpin_spares_the_requests_of_the_lower_cluster() {
    let lower = leaf(1, "lower");
    let upper = above(&[&lower]);
    let (top, below, cid) = (&upper.peers[0], &lower.peers[0], "bafkqaatine");
    let request = serde_json::json!({ "cid": cid }).to_string();
    support::http::send(below.pinning(), "POST", "/pins", &[], Some(request.as_bytes())).expect("an answer");
    top.does(&["pin", "add", "--wait", cid]);
    top.does(&["pin", "rm", cid]);
    support::files::becomes(true, || below.log().contains(&format!("pin/rm?arg={cid}")));
    below.wait_status(cid, "pinned", 1);
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_lower_board_that_hangs_does_not_show_in_the_status_above() {
    let lower = Cluster::of(3);
    let upper = above(&[&lower]);
    let top = &upper.peers[0];
    let cid = top.put("letter", "on all boards");
    lower.peers[0].wait_status(&cid, "pinned", 3);
    top.wait_status(&cid, "pinned", 1);
    lower.peers[2].signal("STOP");
    let status = says(top, &cid, "upper0");
    lower.peers[2].signal("CONT");
    assert_eq!(status, ("pinned".to_owned(), String::new()));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_middle_peer_holds_an_upload_for_a_pin_that_it_has_given_to_another_peer_before() {
    let Some(_) = support::kubo::needed() else { return };
    let (house, cabin) = (leaf(1, "house"), leaf(1, "cabin"));
    let middle = above(&[&house, &cabin]);
    let (near, far, below) = (&middle.peers[0], &middle.peers[1], &house.peers[0]);
    let upper = Cluster::with(1, |_, config| behind(config, &[proxy_of(near)]));
    let top = &upper.peers[0];
    let cid = hash::cid_of(1, hash::RAW, b"the only copy").to_string();
    near.json("POST", &format!("/pins/{cid}?replication=1&user-allocations={}", far.id()));
    add_above(top, below, &file(&upper, "other", b"has the middle peer check its pins"));
    support::files::becomes(false, || has_upload_hold(near) || has_upload_hold(below));
    cabin.peers[0].signal("STOP");

    let letter = file(&upper, "letter", b"the only copy");
    assert_eq!(top.does(&["add", "-Q", "--raw-leaves", &letter]).trim(), cid);
    support::files::becomes(true, || {
        !has_upload_hold(below) || below.log().matches(&format!("repo/held?arg={cid}")).count() > 2
    });
    assert!(has_upload_hold(below));
    below.does(&["ipfs", "gc"]);
    assert_stored(below, &[cid]);
    cabin.peers[0].signal("CONT");
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn an_upper_unpin_waits_for_a_pin_that_was_unpinned_below_before_the_upper_peer_started() {
    let lower = leaf(1, "lower");
    let mut upper = above(&[&lower]);
    let below = &lower.peers[0];
    let album = add_above(&upper.peers[0], below, &upper.local("album", &[("photo", "in both pins")]));
    let photo = add_above(&upper.peers[0], below, &file(&upper, "photo", b"in both pins"));
    upper.peers[0].restart_past_first_comparison();
    let top = &upper.peers[0];
    below.does(&["pin", "rm", &photo]);
    top.ctl(&["sync", &photo]);
    wait_says(top, &photo, "upper0", "unexpectedly_unpinned");
    top.does(&["pin", "rm", &album]);
    support::files::becomes(false, || below.pinned_cids().contains(&album));
    below.does(&["ipfs", "gc"]);
    assert_stored(below, &[photo]);
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn an_upper_peer_keeps_an_incomplete_pin_that_shares_a_block_with_a_refused_one() {
    let Some(_) = support::kubo::needed() else { return };
    let lower = leaf(1, "lower");
    let upper = above(&[&lower]);
    let (top, below) = (&upper.peers[0], &lower.peers[0]);
    let part = ipfs_fed(below, &["block", "put"], b"in both pins");
    let [incomplete, refused] = [cid_of(1), "bafkqaaa".to_owned()].map(|other| {
        let links = serde_json::json!([{ "/": part.trim() }, { "/": other }]).to_string();
        ipfs_fed(below, &["dag", "put"], links.as_bytes()).trim().to_owned()
    });
    refuse_upper_pin(below, &refused, "");
    for cid in [&incomplete, &refused] {
        top.does(&["pin", "add", "--no-status", cid]);
        wait_says(top, cid, "upper0", "pin_error");
    }
    top.does(&["pin", "rm", "--no-status", &incomplete]);
    assert!(wait_says(top, &incomplete, "upper0", "unpin_error").contains("shares blocks"));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn an_upper_peer_keeps_a_pin_whose_lost_block_may_link_to_a_refused_one() {
    let Some(_) = support::kubo::needed() else { return };
    let lower = leaf(1, "lower");
    let upper = above(&[&lower]);
    let (top, below) = (&upper.peers[0], &lower.peers[0]);
    let refused = ipfs_fed(below, &["block", "put"], b"below the lost block").trim().to_owned();
    let links = serde_json::json!([{ "/": refused }, "a folder block"]).to_string();
    let folder = ipfs_fed(below, &["dag", "put"], links.as_bytes()).trim().to_owned();
    top.does(&["pin", "add", "--wait", &folder]);
    refuse_upper_pin(below, &refused, "");
    top.does(&["pin", "add", "--no-status", &refused]);
    wait_says(top, &refused, "upper0", "pin_error");
    support::damage::overwrite(&below.folder.join("ipfs"), b"a folder block");
    // The first read finds the damage. From then on, the block is missing.
    assert!(!ipfs(below, &["--offline", "block", "get", &folder]).output().unwrap().status.success());
    top.does(&["pin", "rm", "--no-status", &folder]);
    assert!(wait_says(top, &folder, "upper0", "unpin_error").contains("may share blocks"));

    // The lower cluster does not list its damaged pin, which must not pass for an unpin.
    below.wait_status(&folder, "pin_error", 1);
    top.ctl(&["sync", &folder]);
    top.does(&["pin", "rm", "--no-status", &refused]);
    support::files::becomes(false, || {
        top.ctl(&["recover", &folder]);
        below.does(&["pin", "ls"]).contains(&folder)
    });
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_refused_pin_keeps_what_its_root_links_to_once_that_has_arrived_and_nothing_else() {
    let Some(lower) = Proxied::of(1) else { return };
    let (below, kubo) = (lower.peer(0), &lower.kubos[0]);
    let upper = above(&[&lower.cluster]);
    let top = &upper.peers[0];
    let [child, other] = ["child", "other"].map(|name| top.add_bytes(name, name, &["--wait"]));
    let links = serde_json::json!([{ "/": child }]).to_string();
    let root = hash::cid_of(1, hash::DAG_JSON, links.as_bytes()).to_string();
    // Kubo answers with an error for any block with this hash.
    let md5 =
        cid::Cid::new_v1(hash::DAG_PB, cid::multihash::Multihash::wrap(0xd5, &[7; 16]).unwrap()).to_string();
    for cid in [&root, &md5] {
        refuse_upper_pin(below, cid, "");
        top.does(&["pin", "add", "--no-status", cid]);
        wait_says(top, cid, "upper0", "pin_error");
    }
    top.does(&["pin", "rm", "--no-status", &other]);
    support::files::becomes(false, || kubo.has_pinned(&other, "recursive"));
    ipfs_fed(below, &["block", "put", "--cid-codec=dag-json"], links.as_bytes());
    top.does(&["pin", "rm", "--no-status", &child]);
    assert!(wait_says(top, &child, "upper0", "unpin_error").contains("shares blocks"));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn an_upper_peer_keeps_a_pin_on_another_lower_board_while_one_is_refused() {
    let Some(_) = support::kubo::needed() else { return };
    let lower = leaf(2, "lower");
    let upper = above(&[&lower]);
    let (top, far) = (&upper.peers[0], &lower.peers[1]);
    let file = ipfs_fed(far, &["block", "put"], b"only on the far board").trim().to_owned();
    let links = serde_json::json!([{ "/": file }]).to_string();
    let folder = ipfs_fed(far, &["dag", "put"], links.as_bytes()).trim().to_owned();
    let on_far = format!("replication=1&user-allocations={}", far.id());
    far.json("POST", &format!("/pins/{folder}?{on_far}"));
    refuse_upper_pin(far, &file, &on_far);
    top.runs(&format!("pin add --wait {folder}; pin add --no-status {file}"));
    wait_says(top, &file, "upper0", "pin_error");
    top.does(&["pin", "rm", "--no-status", &folder]);
    assert!(wait_says(top, &folder, "upper0", "unpin_error").contains("may share blocks"));
}
