//! Upgrades three peers one at a time under a write load, starting from the first release, from the last one
//! without users and files, and from the previous one.
//!
//! `tests/old_build.sh` builds those releases from the Git history. Without them, the tests are skipped.

use crate::support;
use crate::support::checks::output_text;

use pinfold_state::version::{first_release, spoken_by, FILES, REALLOCATE, SPOKEN};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use support::cluster::{cid_of, ok, under_test, Peer, PATIENCE, SECRET};
use support::files::becomes;
use support::{older_build, wait_for};

/// The longest allowed write outage during the upgrade: one election, on a machine that is also compiling.
const ELECTION: Duration = Duration::from_secs(10);

/// A release to upgrade from.
struct Old {
    release: &'static str,
    program: PathBuf,
    /// The cluster version that it speaks.
    speaks: u16,
    /// Whether its data must be converted to a newer format first.
    older_data: bool,
}

impl Old {
    fn find(release: &'static str, older_data: bool) -> Option<Old> {
        Some(Old { release, program: older_build(release)?, speaks: spoken_by(release), older_data })
    }

    fn first() -> Option<Old> {
        Old::find("0.1.0", true)
    }

    fn without_users() -> Option<Old> {
        Old::find("0.7.0", false)
    }

    fn without_claims() -> Option<Old> {
        Old::find("0.11.1", false)
    }

    fn without_zones() -> Option<Old> {
        Old::find("0.13.0", false)
    }

    fn with_first_block_store() -> Option<Old> {
        Old::find("0.17.3", false)
    }

    fn last() -> Option<Old> {
        Old::find(support::LAST_RELEASE, false)
    }

    /// Three peers that this release has initialised, and that start as this build.
    fn three(&self, folder: &Path) -> Vec<Peer> {
        (0..3).map(|n| self.init(folder, &format!("p{n}"))).collect()
    }

    fn init(&self, folder: &Path, name: &str) -> Peer {
        let folder = folder.join(name);
        Peer::init_by(&self.program, folder.clone(), name, SECRET);
        Peer::fresh(folder)
    }
}

fn by(program: &Path, peer: &Peer, args: &[&str]) -> Output {
    under_test(program).args(["-c", peer.path()]).args(args).output().expect("the executable starts")
}

/// An identity CID, which contains its content and is therefore pinned at once on any peer.
fn inline(n: u64) -> String {
    let hash = multihash::Multihash::wrap(0x00, format!("inline {n}").as_bytes()).expect("a short text");
    cid::Cid::new_v1(0x55, hash).to_string()
}

/// A client that pins continuously, on whichever peer answers.
struct Writer {
    stop: Arc<AtomicBool>,
    done: Arc<Mutex<Vec<String>>>,
    thread: std::thread::JoinHandle<Duration>,
}

impl Writer {
    fn start(urls: Vec<String>, first: u64) -> Writer {
        let (stop, done) = (Arc::new(AtomicBool::new(false)), Arc::new(Mutex::new(Vec::new())));
        let (ends, acknowledged) = (stop.clone(), done.clone());
        let thread = std::thread::spawn(move || {
            let agent: ureq::Agent = ureq::Agent::config_builder()
                .timeout_global(Some(ELECTION))
                .http_status_as_error(false)
                .build()
                .into();
            let (mut longest, mut last, mut at) = (Duration::ZERO, Instant::now(), 0);
            let mut number = first;
            while !ends.load(Ordering::Relaxed) {
                let cid = inline(number);
                let url = format!("{}/pins/{cid}?name=n{number}", urls[at % urls.len()]);
                match agent.post(&url).send_empty() {
                    Ok(answer) if answer.status() == 200 => {
                        longest = longest.max(last.elapsed());
                        last = Instant::now();
                        acknowledged.lock().expect("list").push(cid);
                        number += 1;
                        std::thread::sleep(Duration::from_millis(5));
                    }
                    // The pin was not acknowledged, so it may or may not exist. Try the next peer.
                    _ => {
                        at += 1;
                        std::thread::sleep(Duration::from_millis(20));
                    }
                }
            }
            longest.max(last.elapsed())
        });
        Writer { stop, done, thread }
    }

    fn count(&self) -> usize {
        self.done.lock().expect("list").len()
    }

    /// Stops the writer. Returns the acknowledged pins, sorted, and the longest gap between two of them.
    fn end(self) -> (Vec<String>, Duration) {
        self.stop.store(true, Ordering::Relaxed);
        let longest = self.thread.join().expect("writer");
        let mut done = std::mem::take(&mut *self.done.lock().expect("list"));
        done.sort();
        (done, longest)
    }
}

/// Waits until all peers speak this build's cluster version, and every member has reported its release.
fn wait_raised(peers: &[Peer]) {
    for peer in peers {
        wait_for("this build's cluster version, and everybody's version in it", PATIENCE, || {
            let health = peer.consensus();
            let members = health["members"].as_array().cloned().unwrap_or_default();
            let told =
                members.len() == peers.len() && members.iter().all(|m| m["version"] == pinfold_base::VERSION);
            (health["cluster_version"] == SPOKEN && told).then_some(()).ok_or_else(|| health.to_string())
        });
    }
}

/// Whether `peer` reports a connection to `other`.
fn sees(peer: &Peer, other: &Peer) -> bool {
    let (health, id) = (peer.consensus(), other.id());
    health["members"]
        .as_array()
        .expect("members")
        .iter()
        .any(|m| m["peer"] == id.as_str() && m["connected"] == true)
}

/// Triggers every kind of peer-to-peer call from this peer, to check that different builds interoperate.
fn every_call(peer: &Peer, peers: usize, known: &str, file: &Path) {
    let ids = peer.lines("/peers");
    assert_eq!(ids.len(), peers);
    for id in &ids {
        assert_eq!(id["error"], "", "{id}\n{}", peer.log());
    }
    wait_for("statuses of all peers", PATIENCE, || {
        let status = peer.json("GET", &format!("/pins/{known}"));
        let map = status["peer_map"].as_object().cloned().unwrap_or_default();
        let good =
            map.len() == peers && map.values().all(|p| p["status"] != "cluster_error" && p["error"] == "");
        good.then_some(()).ok_or_else(|| status.to_string())
    });
    let graph = peer.json("GET", "/health/graph");
    let links = graph["cluster_links"].as_object().expect("links");
    assert!(
        links.len() == peers && links.values().all(|l| l.as_array().is_some_and(|l| l.len() == peers - 1)),
        "{graph}"
    );
    for path in ["/pins?filter=pinning,pinned", "/pins?local=true"] {
        assert!(!peer.lines(path).is_empty(), "{path}");
    }
    peer.json("POST", &format!("/pins/{known}/recover"));
    assert_eq!(peer.json("POST", "/ipfs/gc")["peer_map"].as_object().expect("peers").len(), peers);
    peer.wait_candidates(peers);
    let name = format!("by {}", peer.path());
    let root = ok(peer.ctl(&["add", "-Q", "--name", &name, file.to_str().expect("UTF-8")])).trim().to_owned();
    peer.wait_status(&root, "pinned", peers);
    assert_eq!(
        peer.request("GET", &format!("/allocations/{known}?consistency=strong")).expect("answer").0,
        200
    );
}

/// Applied index, digest and cluster version of a stopped peer's state.
fn digest(peer: &Peer) -> (u64, u128, u16) {
    let (_log, state) = pinfold_state::store::open(&peer.folder.join("raft")).expect("stores");
    let machine = pinfold_state::StateMachine::open(Arc::new(state)).expect("machine");
    machine.verify().expect("the rows are what the digest says");
    (machine.applied().index, machine.digest(), machine.cluster_version())
}

#[test]
#[ignore = "slow: needs an older release"]
fn three_peers_of_the_first_release_are_upgraded_one_by_one_under_load() {
    if let Some(old) = Old::first() {
        upgrade_one_by_one(&old);
    }
}

#[test]
#[ignore = "slow: needs an older release"]
fn three_peers_of_a_release_without_users_are_upgraded_one_by_one_under_load() {
    if let Some(old) = Old::without_users() {
        upgrade_one_by_one(&old);
    }
}

#[test]
#[ignore = "slow: needs an older release"]
fn three_peers_of_a_release_without_claims_are_upgraded_one_by_one_under_load() {
    if let Some(old) = Old::without_claims() {
        upgrade_one_by_one(&old);
    }
}

#[test]
#[ignore = "slow: needs an older release"]
fn three_peers_of_a_release_without_zones_are_upgraded_one_by_one_under_load() {
    if let Some(old) = Old::without_zones() {
        upgrade_one_by_one(&old);
    }
}

#[test]
#[ignore = "slow: needs an older release"]
fn three_peers_of_a_release_with_the_first_block_store_are_upgraded_one_by_one_under_load() {
    if let Some(old) = Old::with_first_block_store() {
        upgrade_one_by_one(&old);
    }
}

#[test]
fn three_peers_of_the_last_release_are_upgraded_one_by_one_under_load() {
    if let Some(old) = Old::last() {
        upgrade_one_by_one(&old);
    }
}

fn upgrade_one_by_one(old: &Old) {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peers = old.three(tmp.path());
    peers[0].start_as(&old.program, &["daemon"]);
    let bootstrap = peers[0].address();
    for peer in &mut peers[1..] {
        peer.start_as(&old.program, &["daemon", "--bootstrap", &bootstrap]);
    }
    for peer in &peers {
        peer.wait_members(3);
        peer.wait_voters(3);
        peer.wait_candidates(3);
        assert_eq!(peer.json("GET", "/version")["version"], old.release);
    }
    let known = inline(1_000_000);
    peers[0].json("POST", &format!("/pins/{known}?name=known"));
    // Content with a single holder, to be drained once the cluster version allows it.
    let (file, holder) = (tmp.path().join("single"), peers[2].id());
    std::fs::write(&file, "held by one").expect("file");
    let single = ["add", "-Q", "--rmin", "1", "--rmax", "1", "--allocations", &holder];
    let single = by(&old.program, &peers[2], &[&single[..], &[file.to_str().expect("UTF-8")]].concat());
    let single = ok(single).trim().to_owned();
    peers[2].wait_status(&single, "pinned", 1);
    let writer = Writer::start(peers.iter().map(Peer::url).collect(), 0);
    let leader = wait_for("a leader", PATIENCE, || {
        let leader = peers[0].consensus()["leader"].clone();
        peers.iter().position(|p| leader == p.id().as_str()).ok_or_else(|| leader.to_string())
    });
    // The leader goes last, as the guide advises. Any order would work, since it hands over when it stops.
    let order: Vec<usize> = (0..3).filter(|n| *n != leader).chain([leader]).collect();
    for (turn, &n) in order.iter().enumerate() {
        let before = writer.count();
        wait_for("writing goes on", PATIENCE, || {
            (writer.count() > before + 20).then_some(()).ok_or_else(String::new)
        });
        let (status, _) = peers[n].stop();
        assert!(status.success(), "{}", peers[n].log());
        if old.older_data {
            upgrade_data(old, &peers[n], order.get(turn + 1).map(|other| &peers[*other]));
        } else {
            let done = ok(peers[n].ctl(&["state", "upgrade", "--yes"]));
            assert!(done.contains("nothing to upgrade"), "{done}");
        }
        peers[n].start(&["daemon"]);
        assert_eq!(peers[n].json("GET", "/version")["version"], pinfold_base::VERSION);
        let before = writer.count();
        wait_for("writing goes on", PATIENCE, || {
            (writer.count() > before + 20).then_some(()).ok_or_else(String::new)
        });
        if turn < 2 {
            // A peer is ready as soon as it finds the leader, so wait for its other connections.
            for other in [(n + 1) % 3, (n + 2) % 3] {
                becomes(true, || sees(&peers[n], &peers[other]) && sees(&peers[other], &peers[n]));
            }
            // Have every peer, old or new, call every other.
            for (n, peer) in peers.iter().enumerate() {
                let file = tmp.path().join(format!("file-{turn}-{n}"));
                std::fs::write(&file, format!("file {n} of turn {turn}")).expect("file");
                every_call(peer, 3, &known, &file);
            }
            assert_eq!(peers[n].consensus()["cluster_version"], old.speaks, "one peer is still old");
            if old.speaks < REALLOCATE {
                let early = peers[n].ctl(&["drain", &holder]);
                assert!(!early.status.success(), "{}", output_text(&early));
                // The refusal comes from the version check, or from an old peer that is involved.
                let told = ["still speaks version 1", "runs another version of pinfold"];
                assert!(
                    told.iter().any(|words| output_text(&early).contains(words)),
                    "{}",
                    output_text(&early)
                );
            }
        }
    }
    wait_raised(&peers);
    // Draining, which the first release lacks, works now.
    ok(peers[0].ctl(&["drain", &holder]));
    let pin = peers[1].json("GET", &format!("/allocations/{single}?consistency=strong"));
    let now = pin["allocations"].as_array().cloned().unwrap_or_default();
    assert!(now.len() == 1 && now[0] != holder.as_str(), "{pin}");
    peers[1].wait_status(&single, "pinned", 1);
    let (mut acknowledged, longest) = writer.end();
    eprintln!("{} pins acknowledged, longest pause {longest:?}", acknowledged.len());
    acknowledged.extend([known, single]);
    for peer in &peers {
        assert_eq!(peer.request("GET", "/id?consistency=strong").expect("answer").0, 200);
        let has = peer.pinned_cids();
        let lost: Vec<_> = acknowledged.iter().filter(|cid| has.binary_search(cid).is_err()).collect();
        assert!(lost.is_empty(), "{} lost {lost:?}", peer.path());
    }
    if old.speaks < SPOKEN {
        refuse_late(old, tmp.path(), &peers[0]);
    }
    for peer in &mut peers {
        let (status, _) = peer.stop();
        assert!(status.success(), "{}", peer.log());
    }
    let digests: Vec<_> = peers.iter().map(digest).collect();
    for (at, digest, version) in &digests {
        assert_eq!(*version, SPOKEN);
        for (other_at, other, _) in &digests {
            assert!(at != other_at || digest == other, "{digests:?}");
        }
    }
    // This timing check comes last, so that a retry cannot hide a lost write.
    testkit::assert_in_time!(longest < ELECTION, "nobody could write for {longest:?}");
}

/// Converts a stopped peer's data to this build's format. The running peer `next` must wait its turn.
fn upgrade_data(old: &Old, peer: &Peer, next: Option<&Peer>) {
    // Stopping `next` as well would lose the majority.
    if let Some(next) = next {
        becomes(false, || sees(next, peer));
        let early = next.ctl(&["state", "upgrade", "--turn", "1s"]);
        assert_eq!(early.status.code(), Some(6), "{}", output_text(&early));
        let name = peer.folder.file_name().and_then(|name| name.to_str()).expect("UTF-8");
        assert!(output_text(&early).contains(&format!("not here: {name}")), "{}", output_text(&early));
    }
    // The new build refuses the old data and suggests a command, which works.
    let refused = peer.ctl(&["daemon"]);
    assert_eq!(refused.status.code(), Some(13), "{}", output_text(&refused));
    let command = format!("`pinfold -c {} state upgrade`", peer.path());
    assert!(output_text(&refused).contains(&command), "{}", output_text(&refused));
    let done = ok(peer.ctl(&["state", "upgrade", "--yes"]));
    assert!(done.contains("from data format 1 to 2"), "{done}");
    // The old build refuses the converted data with a clear message.
    let back = by(&old.program, peer, &["daemon"]);
    assert!(
        !back.status.success() && output_text(&back).contains("written by a newer pinfold"),
        "{}",
        output_text(&back)
    );
}

/// Once its version has been raised, a cluster refuses old peers, and both sides say why.
fn refuse_late(old: &Old, folder: &Path, member: &Peer) {
    let mut late = old.init(folder, "late");
    late.spawn_as(&old.program, &["daemon", "--bootstrap", &member.address()]);
    let (status, _) = late.wait_end();
    assert!(!status.success());
    let runs = format!("runs pinfold {}", old.release);
    let speaks = format!("cluster version {}", old.speaks);
    let install = format!("install pinfold {}", first_release(SPOKEN));
    for word in ["could not join", &runs, &speaks, &install] {
        assert!(late.log().contains(word), "\"{word}\" is missing:\n{}", late.log());
    }
    assert!(member.log().contains(&runs), "{}", member.log());
}

#[test]
#[ignore = "slow: needs an older release"]
fn peers_of_the_first_release_and_new_ones_join_each_other_and_keep_the_same_state() {
    if let Some(old) = Old::first() {
        mix(&old);
    }
}

#[test]
#[ignore = "slow: needs an older release"]
fn peers_of_a_release_without_users_and_new_ones_join_each_other_and_keep_the_same_state() {
    if let Some(old) = Old::without_users() {
        mix(&old);
    }
}

#[test]
#[ignore = "slow: needs an older release"]
fn peers_of_a_release_without_claims_and_new_ones_join_each_other_and_keep_the_same_state() {
    if let Some(old) = Old::without_claims() {
        mix(&old);
    }
}

#[test]
#[ignore = "slow: needs an older release"]
fn peers_of_a_release_without_zones_and_new_ones_join_each_other_and_keep_the_same_state() {
    if let Some(old) = Old::without_zones() {
        mix(&old);
    }
}

#[test]
#[ignore = "slow: needs an older release"]
fn peers_of_a_release_with_the_first_block_store_and_new_ones_join_each_other_and_keep_the_same_state() {
    if let Some(old) = Old::with_first_block_store() {
        mix(&old);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn peers_of_the_last_release_and_new_ones_join_each_other_and_keep_the_same_state() {
    if let Some(old) = Old::last() {
        mix(&old);
    }
}

fn mix(old: &Old) {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peers = old.three(tmp.path());
    peers[0].start_as(&old.program, &["daemon"]);
    let many: Vec<String> = (0..50).map(cid_of).collect();
    for cid in &many {
        peers[0].json("POST", &format!("/pins/{cid}?name=x&meta-a=b&expire-in=1000h"));
    }
    // A new peer joins from an old peer's snapshot. An old peer then joins through the new one, and gets the
    // leader's snapshot.
    let (first, second) = (peers[0].address(), peers[1].address());
    peers[1].start(&["daemon", "--bootstrap", &first]);
    peers[2].start_as(&old.program, &["daemon", "--bootstrap", &second]);
    for peer in &peers {
        peer.wait_members(3);
        peer.wait_candidates(3);
    }
    for (n, cid) in many.iter().enumerate() {
        let peer = &peers[n % 3];
        match n % 5 {
            0 => peer.json("DELETE", &format!("/pins/{cid}")),
            1 => peer.json("POST", &format!("/pins/{cid}?name=y&replication-min=1&replication-max=2")),
            _ => Value::Null,
        };
    }
    // Restart each peer so that the new one can lead too: the old ones must understand its log entries.
    for n in [2, 0, 1] {
        let (status, _) = peers[n].stop();
        assert!(status.success(), "{}", peers[n].log());
        match n {
            1 => peers[n].start(&["daemon"]),
            _ => peers[n].start_as(&old.program, &["daemon"]),
        }
        for (n, peer) in peers.iter().enumerate() {
            peer.json("POST", &format!("/pins/{}?name=z", cid_of(100 + n as u64)));
        }
    }
    assert_eq!(peers[1].consensus()["cluster_version"], old.speaks);
    let everything = peers[0].pinned_cids();
    for peer in &mut peers {
        assert_eq!(peer.request("GET", "/id?consistency=strong").expect("answer").0, 200);
        assert_eq!(peer.pinned_cids(), everything, "{}", peer.path());
    }
    for peer in &mut peers {
        peer.kill();
        ok(peer.ctl(&["state", "upgrade", "-f"]));
    }
    let digests: Vec<_> = peers.iter().map(digest).collect();
    assert!(digests.iter().all(|(_, _, version)| *version == old.speaks), "{digests:?}");
    // Start all peers as this build at once, each from the state in which it was killed.
    for peer in &mut peers {
        peer.spawn(&["daemon"]);
    }
    for peer in &mut peers {
        peer.wait_ready();
    }
    wait_raised(&peers);
    // The leader converts named pins and checks claims in the background. Wait for that, or a peer that stops
    // first would miss those changes.
    if old.speaks < FILES {
        becomes(true, || peers.iter().any(|peer| peer.log().contains("named pins are now in the file tree")));
    }
    for worker in ["tree-convert-pins", "tree-check-claims", "tree-update"] {
        peers.iter().for_each(|peer| peer.wait_rounds(worker, 2));
    }
    for peer in &peers {
        peer.json("GET", "/id?consistency=strong");
        wait_for("the same pins everywhere", PATIENCE, || {
            let has = peer.pinned_cids();
            (has == everything).then_some(()).ok_or_else(|| format!("{} pins", has.len()))
        });
    }
    for peer in &mut peers {
        peer.stop();
    }
    let digests: Vec<_> = peers.iter().map(digest).collect();
    // Any later log entries come from elections, which do not change the digest.
    assert!(digests.iter().all(|d| d.1 == digests[0].1), "{digests:?}");
}
