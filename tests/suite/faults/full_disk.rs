//! A peer on a small file system that fills up. Writes are refused with the reason, no acknowledged pin is
//! lost, no partial upload is pinned, and work resumes once there is space. These tests mount file systems,
//! so they need root.

use crate::support;

use std::collections::HashSet;
use std::os::unix::fs::{chown, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Output;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use support::cluster::{cid_of, ok, Peer, PATIENCE, SECRET};
use support::disk::SmallDisk;
use support::loop_disk::LoopDisk;
use support::wait_for;

/// The time allowed for a stop or start on a full disk, generous enough for a busy machine.
const SECONDS: Duration = Duration::from_secs(20);

/// A peer on its own disk. The fields must drop in this order: process, disk, folder.
struct OnSmallDisk {
    peer: Peer,
    disk: SmallDisk,
    _tmp: tempfile::TempDir,
}

fn on_small_disk(mebibytes: u32) -> Option<OnSmallDisk> {
    let tmp = tempfile::tempdir().expect("folder");
    let folder = tmp.path().join("p");
    let disk = SmallDisk::mount(&folder, mebibytes)?;
    let mut peer = Peer::init(folder, "p", SECRET);
    peer.start(&["daemon"]);
    peer.wait_candidates(1);
    Some(OnSmallDisk { peer, disk, _tmp: tmp })
}

/// Adds pins until one is refused. Returns the acknowledged CIDs and the refusal.
fn pin_until_refused(peer: &Peer, first: u64) -> (Vec<String>, String) {
    let mut acknowledged = Vec::new();
    let deadline = Instant::now() + PATIENCE;
    for n in first.. {
        let cid = cid_of(n);
        match peer.request("POST", &format!("/pins/{cid}")) {
            Ok((200, _)) => acknowledged.push(cid),
            Ok((status, body)) => return (acknowledged, format!("{status} {body}")),
            Err(error) => return (acknowledged, error),
        }
        testkit::assert_in_time!(
            Instant::now() < deadline,
            "pins were taken for {PATIENCE:?} with a full disk"
        );
    }
    unreachable!("numbers do not end")
}

/// The `n`-th test content of this size. No block repeats, within it or across values of `n`.
fn content(size: usize, n: u32) -> Vec<u8> {
    let mut bytes = vec![0xa5; size];
    for (at, page) in (0_u32..).zip(bytes.chunks_exact_mut(4_096)) {
        page[..8].copy_from_slice([at.to_le_bytes(), n.to_le_bytes()].as_flattened());
    }
    bytes
}

/// Whether a message blames the disk.
fn names_the_disk(message: &str) -> bool {
    ["disk", "No space left"].iter().any(|words| message.contains(words))
}

fn assert_kept(peer: &Peer, acknowledged: &[String]) {
    let have: HashSet<String> = peer.pinned_cids().into_iter().collect();
    let missing = acknowledged.iter().filter(|c| !have.contains(*c)).count();
    assert_eq!(missing, 0, "{missing} of {} acknowledged pins are missing", acknowledged.len());
}

#[test]
fn a_nearly_full_disk_refuses_pins_and_keeps_serving() {
    let Some(mut on) = on_small_disk(128) else { return };
    let first = cid_of(0);
    on.peer.json("POST", &format!("/pins/{first}"));
    // Go below the reserve, but leave space for writes in progress.
    on.disk.fill_to(4 << 20);
    let (mut acknowledged, refusal) = pin_until_refused(&on.peer, 1);
    assert!(
        refusal.starts_with("507 ") && refusal.contains("full") && refusal.contains("free some space"),
        "{refusal}"
    );
    acknowledged.push(first.clone());
    // Reading, unpinning and stopping need no additional space.
    assert_kept(&on.peer, &acknowledged);
    on.peer.json("DELETE", &format!("/pins/{first}"));
    acknowledged.retain(|c| *c != first);
    let (status, _) = on.peer.stop();
    assert!(status.success(), "{}", on.peer.log());
    on.peer.start(&["daemon"]);
    assert_kept(&on.peer, &acknowledged);
    assert!(!on.peer.pinned_cids().contains(&first));
    // Writes resume by themselves once there is space.
    on.disk.make_room();
    wait_for("pins to be taken again", PATIENCE, || {
        match on.peer.request("POST", &format!("/pins/{first}")) {
            Ok((200, _)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

/// Stops the writers even on a panic. Otherwise their thread scope would never end.
struct StopAtEnd<'a>(&'a AtomicBool);

impl Drop for StopAtEnd<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn a_disk_that_fills_up_under_writes_loses_no_acknowledged_pin() {
    let Some(mut on) = on_small_disk(128) else { return };
    let (stop, acknowledged) = (AtomicBool::new(false), Mutex::new(Vec::new()));
    let url = on.peer.url();
    std::thread::scope(|scope| {
        for writer in 1..=4u64 {
            let (stop, acknowledged, url) = (&stop, &acknowledged, &url);
            scope.spawn(move || {
                let agent: ureq::Agent = ureq::Agent::config_builder()
                    .timeout_global(Some(Duration::from_secs(10)))
                    .http_status_as_error(false)
                    .build()
                    .into();
                let mut n = writer << 32;
                while !stop.load(Ordering::Relaxed) {
                    n += 1;
                    let cid = cid_of(n);
                    match agent.post(format!("{url}/pins/{cid}")).send_empty() {
                        Ok(answer) if answer.status() == 200 => acknowledged.lock().expect("lock").push(cid),
                        _ => std::thread::sleep(Duration::from_millis(20)),
                    }
                }
            });
        }
        let _stop = StopAtEnd(&stop);
        wait_for("pins", PATIENCE, || match acknowledged.lock().expect("lock").len() {
            n if n > 100 => Ok(()),
            n => Err(n.to_string()),
        });
        // Fill the disk between two checks of the free space, so that a write to the log fails.
        on.disk.fill_to(0);
        let refusal = wait_for("the refusal of pins", PATIENCE, || {
            match on.peer.request("POST", &format!("/pins/{}", cid_of(1))) {
                Ok((200, _)) => {
                    acknowledged.lock().expect("lock").push(cid_of(1));
                    Err("taken".into())
                }
                other => Ok(other),
            }
        });
        eprintln!("refused: {refusal:?}");
    });
    let acknowledged = acknowledged.into_inner().expect("lock");
    // The peer may keep serving reads and refuse writes, or it may exit. Either way it gives the reason.
    if on.peer.is_running() {
        let answer = on.peer.request("POST", &format!("/pins/{}", cid_of(2)));
        match answer {
            Ok((status, body)) => assert!(status >= 500 && names_the_disk(&body), "{status} {body}"),
            Err(error) => eprintln!("no answer: {error}"),
        }
    }
    // The peer may exit between two requests, so check everything with a single one.
    match on.peer.request("GET", "/allocations") {
        Ok((200, body)) => {
            let cid = |line: &str| {
                serde_json::from_str::<serde_json::Value>(line).expect("JSON")["cid"].to_string()
            };
            let have: HashSet<String> = body.lines().map(cid).collect();
            let missing = acknowledged.iter().filter(|c| !have.contains(&format!("\"{c}\""))).count();
            assert_eq!(missing, 0, "{missing} of {} acknowledged pins are missing", acknowledged.len());
            // The peer can neither commit the state nor write the export, but must still stop in time.
            let (_, took) = on.peer.stop();
            testkit::assert_in_time!(took < SECONDS, "{took:?}");
        }
        _ => drop(on.peer.wait_end()),
    }
    let message = on.peer.log();
    assert!(!message.contains("panic"), "{message}");
    assert!(names_the_disk(&message), "{message}");
    // On the full disk, the peer either starts with all its pins or says why it cannot.
    on.peer.spawn(&["daemon"]);
    wait_for("a start or its end", PATIENCE, || {
        let ready = on.peer.log().contains(" is ready: ");
        if ready || !on.peer.is_running() {
            Ok(())
        } else {
            Err(on.peer.log())
        }
    });
    let message = on.peer.log();
    if on.peer.is_running() {
        assert_kept(&on.peer, &acknowledged);
    } else {
        assert!(!message.contains("panic") && names_the_disk(&message), "{message}");
    }
    on.peer.kill();
    on.disk.make_room();
    on.peer.start(&["daemon"]);
    assert_kept(&on.peer, &acknowledged);
    on.peer.json("POST", &format!("/pins/{}", cid_of(3)));
    eprintln!("{} pins were acknowledged before the disk was full", acknowledged.len());
}

#[test]
fn an_add_to_a_full_disk_is_refused_and_what_was_there_stays() {
    let Some(mut on) = on_small_disk(192) else { return };
    let file = on._tmp.path().join("file");
    let big = on._tmp.path().join("big");
    std::fs::write(&file, "hello world\n").expect("file");
    std::fs::write(&big, content(40_000_000, 0)).expect("file");
    let (file, big) = (file.to_str().expect("UTF-8"), big.to_str().expect("UTF-8"));
    let root = ok(on.peer.ctl(&["add", "-Q", file])).trim().to_string();
    // Leave space for only the start of the big file.
    on.disk.fill_to(80 << 20);
    let output = on.peer.ctl(&["add", "-Q", big]);
    let message =
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{message}");
    assert!(message.contains("disk") && message.contains("free"), "{message}");
    assert_eq!(on.peer.pinned_cids(), std::slice::from_ref(&root), "half an upload is not pinned");
    on.disk.fill_to(0);
    let output = on.peer.ctl(&["add", "-Q", file]);
    // Adding the same file again needs no space. If it is refused anyway, the error must give the reason.
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success() || message.contains("full") || message.contains("free"), "{message}");
    assert_eq!(ok(on.peer.ctl(&["cat", &root])), "hello world\n");
    assert!(on.peer.is_running());
    on.disk.make_room();
    on.peer.json("POST", "/ipfs/gc");
    wait_for("the add, with room", PATIENCE, || {
        let output = on.peer.ctl(&["add", "-Q", big]);
        if output.status.success() {
            Ok(())
        } else {
            Err(format!("{output:?}"))
        }
    });
    assert!(!on.peer.log().contains("panic"));
}

/// Writes the `n`-th 8 MiB test file to `at`, and adds it.
fn add_file(peer: &Peer, at: &Path, n: u32) -> Output {
    std::fs::write(at, content(8 << 20, n)).expect("file");
    peer.ctl(&["add", "-Q", at.to_str().expect("UTF-8")])
}

#[test]
#[ignore = "slow: CPU time"]
fn a_card_that_blocks_and_others_have_filled_is_emptied_by_removing_pins() {
    let Some(mut on) = on_small_disk(256) else { return };
    let at = on._tmp.path().join("file");
    let refused = (0..40)
        .map(|n| add_file(&on.peer, &at, n))
        .find(|output| !output.status.success())
        .expect("blocks fill the card");
    let message =
        String::from_utf8_lossy(&refused.stderr).into_owned() + &String::from_utf8_lossy(&refused.stdout);
    assert!(message.contains("64 MiB are reserved") && message.contains("unpin"), "{message}");
    assert!(on.disk.free() > 60 << 20, "{} bytes are free", on.disk.free());
    let held = on.peer.pinned_cids();
    assert!(held.len() > 10, "{held:?}");
    // Other programs, such as a system upgrade, ignore pinfold's free-space thresholds.
    on.disk.fill_to(0);
    for cid in &held[1..] {
        let (status, body) = on.peer.request("DELETE", &format!("/pins/{cid}")).expect("an answer");
        assert_eq!(status, 200, "{body}");
    }
    wait_for("room", PATIENCE, || {
        let collected = on.peer.request("POST", "/ipfs/gc");
        match on.disk.free() {
            free if free > 60 << 20 => Ok(()),
            free => Err(format!("{free} bytes are free: {collected:?}")),
        }
    });
    assert_eq!(on.peer.pinned_cids(), held[..1]);
    wait_for("pins to be taken again", PATIENCE, || {
        match on.peer.request("POST", &format!("/pins/{}", cid_of(1))) {
            Ok((200, _)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    let (status, _) = on.peer.stop();
    assert!(status.success(), "{}", on.peer.log());
    on.peer.start(&["daemon"]);
    assert_eq!(on.peer.ctl(&["cat", &held[0]]).stdout.len(), 8 << 20);
}

/// An arbitrary user ID other than root. It needs no account.
const SOMEBODY: u32 = 54_321;

fn give(to: u32, path: &Path) {
    chown(path, Some(to), Some(to)).expect("given");
    if path.is_dir() {
        std::fs::read_dir(path).expect("a folder").for_each(|entry| give(to, &entry.expect("entry").path()));
    }
}

/// Root has used up an ext4 disk, including the blocks reserved for root. A peer running as `user` must still
/// remove pins and free space, whether it was already running or starts on the full disk.
fn a_disk_filled_by_root_is_emptied_by(user: u32) {
    let tmp = tempfile::tempdir().expect("folder");
    std::fs::set_permissions(tmp.path(), std::fs::Permissions::from_mode(0o755)).expect("open to all");
    let folder = tmp.path().join("p");
    let Some(disk) = LoopDisk::with_reserve(&tmp.path().join("image"), &folder, 400, 5) else { return };
    let program = support::executable::copy_into(tmp.path());
    let mut peer = Peer::init_by(&program, folder.clone(), "p", SECRET);
    give(user, &folder);
    let start = |peer: &mut Peer| {
        peer.spawn_with(&["daemon"], |command| {
            command.uid(user).gid(user).current_dir(tmp.path());
        });
        peer.wait_ready();
    };
    start(&mut peer);
    peer.wait_candidates(1);
    let at = tmp.path().join("file");
    let held: Vec<String> = (0..6).map(|n| ok(add_file(&peer, &at, n)).trim().to_owned()).collect();
    disk.fill();
    let remove = |peer: &Peer, cids: &[String]| {
        let before = disk.free();
        for cid in cids {
            let (status, body) = peer.request("DELETE", &format!("/pins/{cid}")).expect("an answer");
            assert_eq!(status, 200, "{body}");
        }
        let wanted = before + cids.len() as u64 * (7 << 20);
        wait_for("room", PATIENCE, || {
            let collected = peer.request("POST", "/ipfs/gc");
            match disk.free() {
                free if free >= wanted => Ok(()),
                free => Err(format!("{free} bytes are free, {before} were: {collected:?}\n{}", peer.log())),
            }
        });
    };
    remove(&peer, &held[..2]);
    disk.fill();
    peer.kill();
    start(&mut peer);
    remove(&peer, &held[2..4]);
    std::fs::remove_file(folder.join("others")).expect("room");
    wait_for("pins to be taken again", PATIENCE, || {
        match peer.request("POST", &format!("/pins/{}", cid_of(1))) {
            Ok((200, _)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    for cid in &held[4..] {
        assert_eq!(peer.ctl(&["cat", cid]).stdout.len(), 8 << 20);
    }
}

#[test]
fn a_disk_that_root_has_filled_is_emptied_by_root() {
    a_disk_filled_by_root_is_emptied_by(0);
}

#[test]
fn a_disk_that_root_has_filled_is_emptied_by_the_service() {
    a_disk_filled_by_root_is_emptied_by(SOMEBODY);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_collection_on_a_disk_short_of_room_frees_some_and_takes_none() {
    let Some(on) = on_small_disk(400) else { return };
    let at = on._tmp.path().join("file");
    let held: Vec<String> = (0..24).map(|n| ok(add_file(&on.peer, &at, n)).trim().to_owned()).collect();
    // Unpin every other file, so that live and dead blocks alternate. Copying the live ones would push the
    // free space below the threshold for new pins.
    for cid in held.iter().step_by(2) {
        on.peer.json("DELETE", &format!("/pins/{cid}"));
    }
    on.disk.fill_to(104 << 20);
    let collected = on.peer.json("POST", "/ipfs/gc");
    let free = on.disk.free();
    assert!(free > 190 << 20, "{free} bytes are free: {}", collected["peer_map"][&on.peer.id()]["error"]);
    on.peer.json("POST", &format!("/pins/{}", cid_of(1)));
    for cid in held.iter().skip(1).step_by(2) {
        assert_eq!(on.peer.ctl(&["cat", cid]).stdout.len(), 8 << 20);
    }
}
