//! Permanent loss of the majority: `pinfold state recover` on real processes, and boards that return
//! afterwards.

use crate::support;
use crate::support::checks::data_names;
use crate::support::checks::output_text;

use serde_json::Value;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;
use support::cluster::{cid_of, ok, pinfold, Cluster, Peer, PATIENCE, SECRET};
use support::disk::SmallDisk;
use support::executable::executable;
use support::{copy_tree, wait_for};

/// Adds a file through this peer, pinned everywhere, and returns its CID.
fn add(peer: &Peer, text: &str) -> String {
    let file = peer.folder.with_extension("upload");
    std::fs::write(&file, text).expect("file");
    ok(peer.ctl(&["add", "-Q", "--wait", file.to_str().expect("UTF-8")])).trim().to_owned()
}

/// Waits until the peer's pins are exactly `wanted`.
fn wait_pins(peer: &Peer, wanted: &[String]) {
    let mut wanted = wanted.to_vec();
    wanted.sort();
    wait_for("all the pins", PATIENCE, || {
        let pins = peer.pinned_cids();
        if pins == wanted {
            Ok(())
        } else {
            Err(format!("{} of {}: {pins:?}", pins.len(), wanted.len()))
        }
    });
}

/// The paths and sizes of the block files, which change if content is fetched again.
fn blocks(peer: &Peer) -> Vec<(String, u64)> {
    let mut found = Vec::new();
    let mut waiting = vec![peer.folder.join("ipfs")];
    while let Some(folder) = waiting.pop() {
        for entry in std::fs::read_dir(&folder).expect("ipfs folder").map(|e| e.expect("entry")) {
            if entry.path().is_dir() {
                waiting.push(entry.path());
            } else if entry.path().extension().is_some_and(|e| e == "blocks") {
                found.push((entry.path().display().to_string(), entry.metadata().expect("metadata").len()));
            }
        }
    }
    found.sort();
    assert!(!found.is_empty(), "there are block files");
    found
}

/// Waits for a peer to learn that its cluster was recovered without it. It must exit with an explanation, and
/// with a code after which systemd restarts it.
fn ends_superseded(peer: &mut Peer) {
    let (status, _) = peer.wait_end();
    let unit = include_str!("../../../systemd/pinfold.service");
    let for_good =
        unit.lines().find_map(|line| line.strip_prefix("RestartPreventExitStatus=")).expect("a list");
    let code = status.code().expect("no signal").to_string();
    assert!(code != "0" && !for_good.split(' ').any(|never| never == code), "{code}: {}", peer.log());
    assert!(peer.log().contains("was recovered without this peer"), "{}", peer.log());
    assert!(peer.log().contains("start it again, and it joins as a new member"), "{}", peer.log());
}

#[test]
fn two_of_three_are_lost_and_the_third_goes_on_with_everything() {
    let mut cluster = Cluster::of(3);
    let mut pins: Vec<String> = (0..3).map(|n| add(&cluster.peers[n], &format!("file {n}"))).collect();
    // The last pin goes through the survivor. A write through another peer may be acknowledged without it.
    for n in 0..40 {
        cluster.peers[(n + 2) % 3]
            .json("POST", &format!("/pins/{}?replication-min=1&replication-max=1", cid_of(n as u64)));
        pins.push(cid_of(n as u64));
    }
    // Kill all peers right after an acknowledged write, before any has flushed its state.
    cluster.peers.iter_mut().for_each(Peer::kill);
    for lost in &cluster.peers[..2] {
        std::fs::remove_dir_all(&lost.folder).expect("the board is gone");
    }
    let lost: Vec<Peer> = cluster.peers.drain(..2).collect();
    drop(lost);
    let mut left = cluster.peers.pop().expect("the third");
    let before = std::fs::read(left.folder.join("raft/log/data.mdb")).expect("log");

    // `--look` changes nothing, and neither does a recovery that has no terminal to ask for confirmation.
    let look = ok(left.ctl(&["state", "recover", "--look", "--json"]));
    let look: Value = serde_json::from_str(&look).expect("JSON");
    assert_eq!(look[0]["members"].as_array().map(Vec::len), Some(3), "{look}");
    let refused = left.ctl(&["state", "recover"]);
    assert_eq!(refused.status.code(), Some(2), "{}", output_text(&refused));
    assert!(output_text(&refused).contains("is not a terminal"), "{}", output_text(&refused));
    assert_eq!(std::fs::read(left.folder.join("raft/log/data.mdb")).expect("log"), before);
    assert_eq!(data_names(&left), ["raft"]);

    let told = ok(left.ctl(&["state", "recover", "--yes"]));
    assert!(told.contains(&format!("with {} pins", pins.len())), "{told}");
    assert_eq!(told.matches("given up: ").count(), 2, "{told}");
    assert_eq!(data_names(&left), ["raft", "raft.before-recover.0"]);
    assert_eq!(std::fs::read(left.folder.join("raft.before-recover.0/log/data.mdb")).expect("log"), before);

    left.start(&["daemon"]);
    assert_eq!(left.consensus()["members"].as_array().map(Vec::len), Some(1));
    wait_pins(&left, &pins);
    assert_eq!(ok(left.ctl(&["cat", &pins[0]])), "file 0", "the content is still here");
    pins.push(add(&left, "after the loss"));

    // Replace the lost boards with new ones.
    let mut boards: Vec<Peer> =
        (0..2).map(|n| Peer::init(cluster.path(&format!("new{n}")), &format!("new{n}"), SECRET)).collect();
    for board in &mut boards {
        board.start(&["daemon", "--bootstrap", &left.address()]);
    }
    left.wait_members(3);
    pins.push(add(&boards[1], "from a new board"));
    for peer in boards.iter().chain([&left]) {
        wait_pins(peer, &pins);
    }
    boards[0].wait_status(&pins[0], "pinned", 3);
    // The cluster again tolerates the loss of one board, and the survivor can restart.
    left.kill();
    wait_for("a write without it", PATIENCE, || {
        match boards[0].request("POST", &format!("/pins/{}", cid_of(900))) {
            Ok((200, _)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    left.start(&["daemon"]);
    pins.push(cid_of(900));
    wait_pins(&left, &pins);
}

#[test]
fn old_boards_that_come_back_together_join_the_new_cluster_with_what_they_have() {
    let mut cluster = Cluster::of(3);
    let mut pins: Vec<String> = (0..3).map(|n| add(&cluster.peers[n], &"x".repeat(50_000 + n))).collect();
    for peer in &cluster.peers {
        for pin in &pins {
            peer.wait_status(pin, "pinned", 3);
        }
    }
    // Kill the third peer last, so that it has the newest data.
    for n in [0, 1, 2] {
        cluster.peers[n].kill();
    }
    ok(cluster.peers[2].ctl(&["state", "recover", "--yes"]));
    cluster.peers[2].start(&["daemon"]);
    let into = cluster.peers[2].consensus()["cluster_id"].clone();
    let kept: Vec<_> = (0..2).map(|n| blocks(&cluster.peers[n])).collect();

    // These two are a majority of the old cluster. When they meet the new one, they set their data aside and
    // exit.
    let (first, rest) = cluster.peers.split_at_mut(1);
    first[0].spawn(&["daemon"]);
    rest[0].spawn(&["daemon"]);
    ends_superseded(&mut first[0]);
    ends_superseded(&mut rest[0]);
    for peer in &mut cluster.peers[..2] {
        assert!(data_names(peer).contains(&"raft.old.0".to_owned()), "{:?}", data_names(peer));
        // It needs no bootstrap address to find the new cluster.
        peer.start(&["daemon"]);
    }
    cluster.peers[2].wait_members(3);
    for n in 0..3 {
        assert_eq!(cluster.peers[n].consensus()["cluster_id"], into);
        wait_pins(&cluster.peers[n], &pins);
        for pin in &pins {
            cluster.peers[n].wait_status(pin, "pinned", 3);
        }
    }
    for (n, kept) in kept.iter().enumerate() {
        assert_eq!(blocks(&cluster.peers[n]), *kept, "nothing was fetched again");
    }
    pins.push(add(&cluster.peers[0], "goes on"));
    for peer in &cluster.peers {
        wait_pins(peer, &pins);
    }
}

#[test]
fn old_boards_that_know_more_are_not_told_to_forget_it() {
    let mut cluster = Cluster::of(3);
    cluster.peers[0].json("POST", &format!("/pins/{}?replication-min=1&replication-max=1", cid_of(1)));
    cluster.peers[2].wait_status(&cid_of(1), "pin_queued", 0);
    // The write needed only a majority, so wait until the third peer has it too.
    wait_pins(&cluster.peers[2], &[cid_of(1)]);
    // The third peer is cut off and recovered by mistake, while the others continue.
    cluster.peers[2].kill();
    cluster.peers[0].json("POST", &format!("/pins/{}?replication-min=1&replication-max=1", cid_of(2)));
    let refused = cluster.peers[2].ctl(&["state", "recover", "--yes"]);
    assert_eq!(refused.status.code(), Some(5), "{}", output_text(&refused));
    assert!(
        output_text(&refused).contains("something answers at the addresses of 2 other member"),
        "{}",
        output_text(&refused)
    );
    assert_eq!(data_names(&cluster.peers[2]), ["raft"]);
    ok(cluster.peers[2].ctl(&["state", "recover", "--yes", "--force"]));
    cluster.peers[2].start(&["daemon"]);
    wait_for("the news", PATIENCE, || {
        let told = |n: usize| {
            cluster.peers[n].log().contains("you must decide which of the two clusters to give up")
        };
        // Only the leader contacts all members, so only one of the two logs this.
        if told(0) || told(1) {
            Ok(())
        } else {
            Err(cluster.peers[0].log())
        }
    });
    // Each cluster still has the writes that it acknowledged.
    assert!(cluster.peers[0].is_running() && cluster.peers[1].is_running());
    wait_pins(&cluster.peers[0], &[cid_of(1), cid_of(2)]);
    wait_pins(&cluster.peers[2], &[cid_of(1)]);
}

#[test]
fn three_of_five_are_lost() {
    let mut cluster = Cluster::of(5);
    let pins: Vec<String> = (0..20).map(cid_of).collect();
    let (best, second) = (4, 3);
    for (n, pin) in pins[..19].iter().enumerate() {
        cluster.peers[n % 5].json("POST", &format!("/pins/{pin}?replication-min=2&replication-max=3"));
    }
    // Only one of the two survivors gets the last pin.
    cluster.peers[second].kill();
    cluster.peers[best].json("POST", &format!("/pins/{}", pins[19]));
    wait_pins(&cluster.peers[best], &pins);
    cluster.peers.iter_mut().for_each(Peer::kill);
    for lost in &cluster.peers[..3] {
        std::fs::remove_dir_all(&lost.folder).expect("the board is gone");
    }
    for (asked, other) in [(second, best), (best, second)] {
        let compared =
            ok(cluster.peers[asked].ctl(&["state", "recover", "--look", cluster.peers[other].path()]));
        let verdict = compared.lines().find_map(|line| line.strip_prefix("the best survivor is "));
        assert_eq!(verdict, Some(cluster.peers[best].path()), "{compared}");
    }
    ok(cluster.peers[best].ctl(&["state", "recover", "--yes"]));
    cluster.peers[best].start(&["daemon"]);
    wait_pins(&cluster.peers[best], &pins);
    // The other survivor learns of the recovery, and joins.
    cluster.peers[second].spawn(&["daemon"]);
    ends_superseded(&mut cluster.peers[second]);
    cluster.peers[second].start(&["daemon"]);
    cluster.peers[best].wait_members(2);
    wait_pins(&cluster.peers[second], &pins);
    // The recovered cluster accepts new pins.
    cluster.peers[best].json("POST", &format!("/pins/{}", cid_of(99)));
}

#[test]
fn what_is_no_survivor_is_refused() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = Peer::init(tmp.path().join("p"), "p", SECRET);
    let recover = |peer: &Peer| peer.ctl(&["state", "recover", "--yes"]);
    let fresh = recover(&peer);
    assert!(
        fresh.status.code() == Some(4) && output_text(&fresh).contains("nothing to recover"),
        "{}",
        output_text(&fresh)
    );
    peer.start(&["daemon"]);
    let busy = recover(&peer);
    assert!(
        busy.status.code() == Some(5) && output_text(&busy).contains("stop it first"),
        "{}",
        output_text(&busy)
    );
    peer.kill();

    // Data in storage format 1, which must be upgraded first.
    let old = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/format1");
    std::fs::remove_dir_all(peer.folder.join("raft")).expect("data");
    copy_tree(&old.join("raft"), &peer.folder.join("raft"));
    std::fs::copy(old.join("identity.json"), peer.folder.join("identity.json")).expect("identity");
    let older = recover(&peer);
    assert_eq!(older.status.code(), Some(13), "{}", output_text(&older));
    assert!(output_text(&older).contains("state upgrade`"), "{}", output_text(&older));
    ok(peer.ctl(&["state", "upgrade", "--yes"]));
    let told = ok(recover(&peer));
    // The entry that was only in the log is recovered too.
    assert!(told.contains("with 10 pins") && told.contains("1 of them not known to be committed"), "{told}");
    peer.start(&["daemon"]);
    assert_eq!(peer.pinned_cids().len(), 10);
}

#[test]
fn a_peer_that_was_removed_is_no_survivor() {
    let mut cluster = Cluster::of(3);
    // The peer learns of its removal when it starts, and after that cannot be used for a recovery.
    let gone = cluster.peers[2].id();
    cluster.peers[2].kill();
    ok(cluster.peers[0].ctl(&["peers", "rm", &gone]));
    cluster.peers[2].spawn(&["daemon"]);
    let (_, _) = cluster.peers[2].wait_end();
    let refused = cluster.peers[2].ctl(&["state", "recover", "--yes"]);
    assert!(!refused.status.success(), "{}", output_text(&refused));
    assert!(output_text(&refused).contains("nothing to recover"), "{}", output_text(&refused));
}

/// A kill at any moment leaves either the old or the new data intact, and the next start says which.
#[test]
#[ignore = "slow: CPU time"]
fn a_recovery_that_is_killed_leaves_the_old_data_or_the_new() {
    let mut cluster = Cluster::of(3);
    let pins: Vec<String> = (0..30).map(cid_of).collect();
    // Write through the survivor, so that it has every pin.
    for pin in &pins {
        cluster.peers[2].json("POST", &format!("/pins/{pin}?replication-min=1&replication-max=1"));
    }
    cluster.peers.iter_mut().for_each(Peer::kill);
    let third = cluster.peers.pop().expect("the third");
    let image = third.folder.with_extension("image");
    copy_tree(&third.folder, &image);
    // Time one recovery, to spread the kills over that duration.
    let began = Instant::now();
    ok(third.ctl(&["state", "recover", "--yes"]));
    let whole = began.elapsed();
    let old = {
        std::fs::remove_dir_all(&third.folder).expect("folder");
        copy_tree(&image, &third.folder);
        cluster_of(&third)
    };
    let (mut kept, mut made, mut settled) = (0, 0, 0);
    const ROUNDS: u32 = 40;
    for round in 0..ROUNDS {
        std::fs::remove_dir_all(&third.folder).expect("folder");
        copy_tree(&image, &third.folder);
        let mut command = pinfold();
        command.args(["-c", third.path(), "state", "recover", "--yes"]).stdin(Stdio::null());
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("starts");
        std::thread::sleep(whole * (round + 1) / ROUNDS);
        let _ = child.kill();
        child.wait().expect("reaped");
        let was_cut =
            data_names(&third).iter().any(|n| n.ends_with(".recovering") || n.ends_with(".recovered"));
        // Like a start, `--look` resolves an interrupted recovery.
        let look = third.ctl(&["state", "recover", "--look"]);
        assert!(look.status.success(), "round {round}: {}", output_text(&look));
        if was_cut {
            settled += 1;
            assert!(output_text(&look).contains("interrupted"), "round {round}: {}", output_text(&look));
        }
        let names = data_names(&third);
        if cluster_of(&third) == old {
            kept += 1;
            assert_eq!(names, ["raft"], "round {round}");
        } else {
            made += 1;
            assert_eq!(names, ["raft", "raft.before-recover.0"], "round {round}");
        }
        let export = ok(third.ctl(&["state", "export"]));
        assert_eq!(export.lines().count(), pins.len(), "round {round}");
    }
    eprintln!(
        "killed {ROUNDS} times: {kept} with the old data, {made} with the new, {settled} cut in the middle"
    );
    // The timing of the kills rests on one measurement, which a busy machine can distort.
    testkit::assert_in_time!(kept > 0 && settled > 0, "the kills hit nothing: {kept} {made} {settled}");
}

/// The cluster that the folder's data belongs to.
fn cluster_of(peer: &Peer) -> String {
    let look: Value =
        serde_json::from_str(&ok(peer.ctl(&["state", "recover", "--look", "--json"]))).expect("JSON");
    look[0]["cluster_id"].as_str().expect("cluster").to_owned()
}

#[test]
fn a_full_disk_leaves_the_old_data() {
    let tmp = tempfile::tempdir().expect("folder");
    let Some(disk) = SmallDisk::mount(&tmp.path().join("disk"), 160) else { return };
    let mut peer = Peer::init(tmp.path().join("disk/p"), "p", SECRET);
    peer.start(&["daemon"]);
    for n in 0..5 {
        peer.json("POST", &format!("/pins/{}", cid_of(n)));
    }
    peer.kill();
    disk.fill_to(4 << 20);
    let full = peer.ctl(&["state", "recover", "--yes"]);
    assert_eq!(full.status.code(), Some(9), "{}", output_text(&full));
    assert!(output_text(&full).contains("free some space there"), "{}", output_text(&full));
    disk.make_room();
    assert_eq!(data_names(&peer), ["raft"]);
    assert_eq!(ok(peer.ctl(&["state", "export"])).lines().count(), 5);
}

/// On a terminal the command asks for confirmation, and the user can decline.
#[test]
fn a_person_is_asked() {
    let tmp = tempfile::tempdir().expect("folder");
    let mut peer = Peer::init(tmp.path().join("p"), "p", SECRET);
    peer.start(&["daemon"]);
    peer.kill();
    for (answer, done) in [("n\n", false), ("y\n", true)] {
        // `script` gives the command a terminal.
        let line = format!("{} -c {} state recover", executable().display(), peer.path());
        let mut command = std::process::Command::new("script");
        command.args(["-qec", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let Ok(mut child) = command.spawn() else {
            support::skip("`script` is not installed");
            return;
        };
        child.stdin.take().expect("piped").write_all(answer.as_bytes()).expect("answered");
        let mut text = String::new();
        child.stdout.take().expect("piped").read_to_string(&mut text).expect("text");
        child.wait().expect("reaped");
        assert!(text.contains("has permanently lost the majority of its voters"), "{text}");
        assert_eq!(text.contains("recovered: the cluster"), done, "{text}");
        assert_eq!(text.contains("nothing was changed"), !done, "{text}");
    }
}
