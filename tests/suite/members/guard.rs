//! Where copies are placed, and that a live board keeps its copy until the remaining holders have verified
//! theirs.

use crate::support::cluster::{ok, Cluster, Peer, PATIENCE, SECRET};
use crate::support::files::becomes;
use crate::support::wait_for;
use serde_json::{json, Value};
use std::collections::BTreeSet;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Output;

/// Peers on separate machines. The first has the most space, so it is chosen to keep a single copy.
fn boards(count: usize) -> Cluster {
    Cluster::with(count, |n, config| {
        config["informer"]["tags"]["tags"]["machine"] = format!("m{n}").into();
        config["ipfs_connector"]["embedded"]["storage_max"] = if n == 0 { "2GB" } else { "1GB" }.into();
    })
}

fn content(name: &str) -> String {
    format!("the content of {name}. ").repeat(500)
}

/// Writes a file, waits until `copies` peers have it, and returns its CID.
fn store(peer: &Peer, path: &str, copies: usize) -> String {
    let cid = peer.put(path, content(path));
    peer.wait_status(&cid, "pinned", copies);
    cid
}

/// Overwrites a part of a file's block on a peer's disk.
fn damage(peer: &Peer, path: &str) {
    fn overwrite(folder: &Path, needle: &[u8]) -> bool {
        std::fs::read_dir(folder).expect("a folder").any(|entry| {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                return overwrite(&path, needle);
            }
            let Some(at) = memchr::memmem::find(&std::fs::read(&path).unwrap_or_default(), needle) else {
                return false;
            };
            let file = std::fs::OpenOptions::new().write(true).open(&path).expect("the segment");
            file.write_all_at(&[0; 64], at as u64 + 100).expect("written");
            true
        })
    }
    assert!(overwrite(&peer.folder.join("ipfs"), content(path).as_bytes()), "{path} is not stored there");
}

fn holders(cluster: &Cluster, at: usize, cid: &str) -> BTreeSet<usize> {
    let pin = cluster.peers[at].json("GET", &format!("/allocations/{cid}"));
    let ids = pin["allocations"].as_array().cloned().unwrap_or_default();
    (0..cluster.peers.len()).filter(|n| ids.contains(&cluster.peers[*n].id().into())).collect()
}

fn output_text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

fn is_drained(at: &Peer, id: &str) -> bool {
    let members = at.consensus()["members"].as_array().cloned().expect("members");
    members.iter().any(|member| member["peer"] == id && member["drained"] == true)
}

#[test]
fn fewer_copies_never_keep_only_a_damaged_one() {
    let cluster = boards(3);
    let first = &cluster.peers[0];
    first.does(&["mkdir", "photos"]);
    let cid = store(first, "photos/a", 3);
    damage(first, "photos/a");
    first.does(&["copies", "photos", "1"]);
    becomes(1, || holders(&cluster, 0, &cid).len());
    first.wait_status(&cid, "pinned", 1);
    for peer in &cluster.peers {
        becomes(1, || {
            peer.json("GET", &format!("/allocations/{cid}"))["allocations"].as_array().map_or(0, Vec::len)
        });
    }
    first.does(&["ipfs", "gc"]);
    assert_eq!(first.read("photos/a"), content("photos/a"));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_folder_is_not_split_until_its_holders_have_verified_it() {
    let cluster = boards(2);
    let first = &cluster.peers[0];
    let [lost, kept, few] = ["lost", "kept", "few"].map(content);
    let local = cluster.local("album", &[("lost", &lost), ("kept", &kept), ("sub/few", &few)]);
    let whole = first.does(&["add", "-Q", &local]);
    first.wait_status(&whole, "pinned", 2);
    cluster.peers.iter().for_each(|peer| damage(peer, "lost"));
    first.does(&["copies", "album/sub", "1"]);
    becomes(true, || cluster.peers.iter().any(|peer| peer.log().contains("too few of them are intact")));
    assert_eq!(first.pinned_cids(), [whole.as_str()]);

    first.does(&["rm", "album/lost"]);
    first.does(&["removed", "--empty"]);
    // Without the lost file, the rest can be verified.
    let cid = first.does(&["ls", "--cid", "album/sub/few"]);
    // The leader waits 10 s for the lost block, and then rests four times as long before its next review.
    wait_for("the split", 3 * PATIENCE, || {
        let pins = first.pinned_cids();
        (!pins.contains(&whole) && pins.contains(&cid)).then_some(()).ok_or_else(|| format!("{pins:?}"))
    });
    becomes(1, || holders(&cluster, 0, &cid).len());
    first.does(&["ipfs", "gc"]);
    assert_eq!([first.read("album/kept"), first.read("album/sub/few")], [kept, few]);
}

#[test]
fn the_holder_that_the_user_names_keeps_its_copy() {
    let cluster = boards(2);
    let first = &cluster.peers[0];
    let file = format!("{}/a", cluster.local("in", &[("a", "named")]));
    let cid = first.does(&["add", "-Q", &file]);
    first.wait_status(&cid, "pinned", 2);
    first.json("POST", &format!("/pins/{cid}?replication=1&user-allocations={}", cluster.peers[1].id()));
    becomes(BTreeSet::from([1]), || holders(&cluster, 0, &cid));
}

#[test]
fn a_damaged_copy_is_repaired_before_the_other_board_is_removed() {
    let mut cluster = boards(2);
    store(&cluster.peers[0], "a", 2);
    damage(&cluster.peers[0], "a");
    ok(cluster.peers[0].ctl(&["peers", "rm", "p1"]));
    cluster.peers[1].wait_end();
    assert_eq!(cluster.peers[0].read("a"), content("a"));
}

#[test]
#[ignore = "slow: long waits"]
fn a_board_is_not_removed_while_the_other_is_too_full_for_its_files() {
    let mut cluster = boards(1);
    let cid = cluster.peers[0].put("large", (0..2_000_000).map(|n| format!("{n} ")).collect::<String>());
    let mut small = Peer::init(cluster.path("p1"), "p1", SECRET);
    small.edit(|config| config["ipfs_connector"]["embedded"]["storage_max"] = "10MB".into());
    small.start(&["daemon", "--bootstrap", &cluster.peers[0].address()]);
    small.wait_members(2);
    let refused = small.ctl(&["peers", "rm", "p0"]);
    let words = output_text(&refused);
    assert_eq!(refused.status.code(), Some(2), "{words}");
    assert!(words.contains("remains a member") && words.contains(&cid), "{words}");
    assert!(words.contains("0 of 1 pins verified"), "it showed no progress: {words}");
    small.wait_members(2);
    becomes(false, || is_drained(&small, &cluster.peers[0].id()));

    // `leave_on_shutdown` is refused too.
    let first = &mut cluster.peers[0];
    first.edit(|config| config["cluster"]["leave_on_shutdown"] = true.into());
    first.stop();
    first.start(&["daemon"]);
    first.stop();
    assert!(first.log().contains("could not leave the cluster: peer"), "{}", first.log());
    small.wait_members(2);
}

#[test]
fn a_removal_survives_a_restart_and_can_be_cancelled() {
    // The guard waits for a holder that is silent but still within its grace period.
    let mut cluster = Cluster::with(4, |_, config| config["cluster"]["repin_grace"] = "1h".into());
    cluster.peers[0].wait_voters(4);
    store(&cluster.peers[0], "a", 4);
    cluster.peers[3].kill();
    let id = cluster.peers[2].id();
    let asked = &cluster.peers[0];
    let is_recorded = || {
        std::fs::read_to_string(asked.folder.join("raft/removals.json")).is_ok_and(|json| json.contains(&id))
    };
    std::thread::scope(|scope| {
        let removal = scope.spawn(|| asked.ctl(&["peers", "rm", &id]));
        becomes(true, is_recorded);
        cluster.peers[1].does(&["drain", "--undo", &id]);
        let words = output_text(&removal.join().expect("an end"));
        assert!(words.contains("its removal was cancelled"), "{words}");
    });
    std::thread::scope(|scope| {
        scope.spawn(|| asked.ctl(&["peers", "rm", &id]));
        becomes(true, is_recorded);
        asked.signal("KILL");
    });
    cluster.peers[0].wait_end();
    cluster.peers[0].spawn(&["daemon"]);
    cluster.peers[3].start(&["daemon"]);
    cluster.peers[3].wait_members(3);
    assert_eq!(cluster.peers[2].wait_end().0.code(), Some(5));
}

#[test]
fn removing_a_dead_or_stolen_board_names_what_is_lost() {
    let mut cluster = boards(4);
    cluster.peers[0].wait_voters(4);
    let folder = cluster.local("in", &[("diary", "only on p2"), ("letters", "only on p3")]);
    for (name, holder) in [("diary", 2), ("letters", 3)] {
        let id = cluster.peers[holder].id();
        let path = format!("{folder}/{name}");
        let add = ["add", "-Q", "--rmin", "1", "--rmax", "1", "--allocations", &id, &path];
        let cid = cluster.peers[holder].does(&add);
        cluster.peers[0].wait_status(&cid, "pinned", 1);
    }
    store(&cluster.peers[0], "safe", 4);
    cluster.peers[2].kill();
    for (command, lost) in
        [(&["peers", "rm", "p2"][..], "diary"), (&["peers", "rm", "--stolen", "p3"], "letters")]
    {
        let output = cluster.peers[0].ctl(command);
        let words = output_text(&output);
        assert!(output.status.success() && output.stdout.is_empty(), "{words}");
        assert!(words.contains("1 pin of peer") && words.contains(&format!("in reach: {lost}.")), "{words}");
    }
    cluster.peers[0].wait_members(2);
}

#[test]
fn copies_are_spread_over_machines_and_by_free_space() {
    // p0 and p1 have more space than p2, but share a machine.
    let cluster = Cluster::with(3, |n, config: &mut Value| {
        config["informer"]["tags"]["tags"]["machine"] = json!(if n == 2 { "cellar" } else { "attic" });
        config["ipfs_connector"]["embedded"]["storage_max"] = if n == 2 { "1GB" } else { "2GB" }.into();
    });
    let first = &cluster.peers[0];
    first.does(&["mkdir", "photos"]);
    let mut cids: Vec<String> = (0..8).map(|n| store(first, &format!("photos/{n}"), 3)).collect();
    first.does(&["copies", "photos", "2"]);
    cids.push(first.put("photos/new", content("new")));
    let placed = wait_for("two copies of each file", PATIENCE, || {
        let placed: Vec<_> = cids.iter().map(|cid| holders(&cluster, 0, cid)).collect();
        placed.iter().all(|holders| holders.len() == 2).then(|| placed.clone()).ok_or(format!("{placed:?}"))
    });
    assert!(placed.iter().all(|holders| holders.contains(&2)), "{placed:?}");
    for n in [0, 1] {
        assert!(placed.iter().filter(|holders| holders.contains(&n)).count() >= 2, "{placed:?}");
    }
}
