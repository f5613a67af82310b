//! Garbage collection beside Kubo, while a pin is waiting or incomplete.

use super::beside_kubo::{impatient, put_block};
use super::scrub::{add_album, text};
use crate::support::cluster::{cid_of, ok, pinfold, Cluster, Peer};
use crate::support::damage::block_file;
use crate::support::disk::SmallDisk;
use crate::support::files::becomes;
use crate::support::kubo::KuboDaemon;
use crate::support::node_cluster::{Node, NodeCluster};
use crate::support::proxied::{behind, ipfs, ipfs_fed, ipfs_ok, proxy_of, Proxied};
use serde_json::{json, Value};
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

#[test]
#[ignore = "slow: CPU time"]
fn a_collection_spares_an_incomplete_folder_of_which_kubo_has_pinned_only_the_root() {
    let Some(mut fold) = impatient(1) else { return };
    let album = add_album(&fold.cluster, &["intact", "lost"]);
    fold.kubos[0].ok(&["pin", "rm", &album]);
    std::fs::remove_file(block_file(&fold.kubos[0], text("lost").as_bytes())).unwrap();
    // A restarted Kubo has forgotten that it had the block.
    fold.kubos[0].kill();
    fold.kubos[0].run();
    fold.kubos[0].ok(&["pin", "add", "--recursive=false", &album]);
    fold.peer(0).ctl(&["recover", &album]);
    fold.peer(0).wait_status(&album, "pin_error", 1);
    fold.peer(0).refuses(&["ipfs", "gc"], "would drop its blocks");
    assert!(block_file(&fold.kubos[0], text("intact").as_bytes()).exists());
}

/// Stores a block with these links in the first Kubo, and returns its CID.
fn put_links(fold: &NodeCluster, links: &[&str]) -> String {
    let list = json!(Vec::from_iter(links.iter().map(|cid| json!({ "/": cid })))).to_string();
    put_block(fold, &list, &["--cid-codec=dag-json"])
}

#[test]
#[ignore = "slow: CPU time"]
fn a_direct_pin_that_becomes_recursive_blocks_a_collection_only_if_a_block_would_go() {
    let Some(fold) = impatient(1) else { return };
    let (board, kubo) = (fold.peer(0), &fold.kubos[0]);
    let [pinned, direct, first, second] =
        ["pinned", "direct", "first", "second"].map(|text| put_block(&fold, text, &[]));
    let only_copy = put_block(&fold, "only copy", &[]);
    let (other, above) = (put_links(&fold, &[&first, &second]), put_links(&fold, &[&only_copy]));
    kubo.ok(&["pin", "add", &pinned, &other]);
    kubo.ok(&["pin", "add", "--recursive=false", &direct, &above]);
    let dead = cid_of(1);
    let cases: [(&[&str], bool); 5] = [
        (&[&dead], true),
        (&[&dead, &pinned, &direct, &first, &second, "bafkqaaa"], true),
        (&[&dead, &only_copy], false),
        (&[&dead, &first, &only_copy, &second], false),
        (&[&dead, &above], false),
    ];
    for (links, collects) in cases {
        put_block(&fold, "only copy", &[]);
        let root = put_links(&fold, links);
        board.runs(&format!(
            "pin add --mode direct --wait {root}; pin add --no-status --mode recursive {root}"
        ));
        board.wait_status(&root, "pin_error", 1);
        if collects {
            board.does(&["ipfs", "gc"]);
        } else {
            board.refuses(&["ipfs", "gc"], "would drop its blocks");
        }
        for cid in links[1..].iter().chain([&root.as_str()]) {
            kubo.ok(&["--offline", "block", "stat", cid]);
        }
        board.does(&["pin", "rm", "--wait", &root]);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_collection_waits_while_kubo_cannot_read_what_it_is_to_pin() {
    use std::os::unix::fs::PermissionsExt as _;
    let Some(mut fold) = impatient(1) else { return };
    fold.kubos[0].obey_permissions();
    let (board, kubo) = (fold.peer(0), &fold.kubos[0]);
    let [single, child] = ["single block", "child block"].map(|text| put_block(&fold, text, &[]));
    let (waiting, whole) = (put_links(&fold, &[&cid_of(1)]), put_links(&fold, &[&child]));
    let cases = [
        (&single, "direct", block_file(kubo, b"single block")),
        (&waiting, "recursive", block_file(kubo, cid_of(1).as_bytes())),
        (&whole, "recursive", block_file(kubo, b"child block")),
    ];
    let permit = |file, mode| std::fs::set_permissions(file, std::fs::Permissions::from_mode(mode)).unwrap();
    for (cid, mode, file) in &cases {
        permit(file, 0o000);
        board.does(&["pin", "add", "--no-status", "--mode", mode, cid]);
        board.wait_status(cid, "pin_error", 1);
        board.refuses(&["ipfs", "gc"], &format!("can neither pin nor read {cid}"));
        permit(file, 0o644);
    }
    board.does(&["ipfs", "gc"]);
    assert!(cases.iter().all(|(_, _, file)| file.exists()));
}

#[test]
#[ignore = "slow: CPU time"]
fn content_that_kubo_can_never_pin_blocks_no_collection() {
    let Some(fold) = impatient(1) else { return };
    let board = fold.peer(0);
    let md5 = "bafk5kaiqpb4hq6dypb4hq6dypb4hq6dypa";
    let roots = [
        cid_of(1),
        put_links(&fold, &[md5]),
        put_block(&fold, "not JSON", &["--cid-codec=json"]),
        put_block(&fold, "not CBOR", &["--cid-codec=dag-cbor"]),
    ];
    for root in &roots {
        board.does(&["pin", "add", "--no-status", root]);
    }
    for root in &roots {
        board.wait_status(root, "pin_error", 1);
    }
    put_block(&fold, "some garbage", &[]);
    let garbage = block_file(&fold.kubos[0], b"some garbage");
    board.does(&["ipfs", "gc"]);
    assert!(!garbage.exists());
}

#[test]
#[ignore = "slow: CPU time"]
fn a_denylist_blocks_neither_a_collection_nor_an_unpin() {
    let Some(mut fold) = impatient(2) else { return };
    let denied = cid_of(1);
    for kubo in &mut fold.kubos {
        let lists = kubo.folder().join("denylists");
        kubo.kill();
        std::fs::create_dir_all(&lists).unwrap();
        std::fs::write(lists.join("own.deny"), format!("/ipfs/{denied}\n")).unwrap();
        kubo.run();
    }
    let (board, above) = (fold.peer(0), put_links(&fold, &[&denied]));
    for cid in [&denied, &above] {
        board.json("POST", &format!("/pins/{cid}?replication=1&user-allocations={}", board.id()));
    }
    assert!(board.wait_status(&denied, "pin_error", 1).to_string().contains("is blocked"));
    board.wait_status(&above, "pin_error", 1);
    board.does(&["ipfs", "gc"]);
    assert!(fold.kubos[0].has_pinned(&above, "direct"));
    board.does(&["pin", "rm", "--no-status", &denied]);
    board.wait_status(&denied, "unpinned", 2);
}

/// Moves Kubo's database of pins, which must be empty, to a full disk.
pub fn fill_pin_disk(kubo: &mut KuboDaemon, at: &Path) -> Option<SmallDisk> {
    let (disk, pins) = (SmallDisk::mount(at, 4)?, kubo.folder().join("datastore"));
    kubo.kill();
    std::fs::remove_dir_all(&pins).expect("removed");
    std::os::unix::fs::symlink(at, &pins).expect("linked");
    kubo.run();
    disk.fill_to(0);
    Some(disk)
}

/// On a full disk, Kubo's journal has room for some pins in its last page.
pub fn pin_until_refused(kubo: &KuboDaemon) {
    let filler = |number: u32| kubo.add(number.to_string().as_bytes(), &["--pin=false"]);
    assert!((0..100).any(|number| !kubo.output(&["pin", "add", &filler(number)]).status.success()));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_full_kubo_collects_what_another_board_has_verified() {
    let Some(mut fold) = impatient(2) else { return };
    let Some(_disk) = fill_pin_disk(&mut fold.kubos[0], &fold.cluster.path("small")) else { return };
    let (board, kubo) = (fold.peer(0), &fold.kubos[0]);
    pin_until_refused(kubo);
    let cid = fold.kubos[1].add(b"on both boards", &["--pin=false"]);
    assert_eq!(kubo.add(b"on both boards", &["--pin=false"]), cid);
    board.does(&["pin", "add", "--no-status", &cid]);
    board.wait_status(&cid, "pinned", 1);
    board.wait_status(&cid, "pin_error", 1);
    put_block(&fold, "some garbage", &[]);
    let garbage = block_file(kubo, b"some garbage");
    board.does(&["ipfs", "gc", "--local"]);
    assert!(!garbage.exists());
    fold.kubos[0].kill();
}

#[test]
#[ignore = "slow: CPU time"]
fn nothing_that_was_put_is_collected_if_kubo_has_no_room_for_pins() {
    let Some(mut fold) = Proxied::of(1) else { return };
    let Some(disk) = fill_pin_disk(&mut fold.kubos[0], &fold.cluster.path("small")) else { return };
    let (board, file) = (fold.peer(0), fold.cluster.path("block"));
    let put = |number: u32| {
        std::fs::write(&file, format!("block number {number}.")).unwrap();
        let output = ipfs(board, &["block", "put", "--pin", file.to_str().unwrap()]).output().unwrap();
        (!output.status.success()).then(|| (number, String::from_utf8_lossy(&output.stderr).into_owned()))
    };
    // Kubo's journal has room for some pins in its last page.
    let (first, _) = (0..100).find_map(put).expect("a refusal");
    // The first failure may come after the pin itself is written.
    let (last, refusal) = put(first + 1).expect("another refusal");
    assert!(refusal.contains("restart Kubo"), "{refusal}");
    board.refuses(&["ipfs", "gc"], "nothing was collected");
    disk.make_room();
    fold.kubos[0].kill();
    fold.kubos[0].run();
    becomes(true, || fold.peer(0).ctl(&["ipfs", "gc"]).status.success());
    for number in 0..=last {
        assert!(block_file(&fold.kubos[0], format!("block number {number}.").as_bytes()).exists());
    }
    fold.kubos[0].kill();
}

/// Kubo soon forgets a call that has ended, so this suits only calls that last.
fn has_been_called(kubo: &KuboDaemon, words: &[&str]) -> bool {
    let calls = kubo.ok(&["diag", "cmds", "--verbose"]);
    calls.lines().any(|call| words.iter().all(|word| call.contains(word)))
}

fn is_pinning_for_collection(kubo: &KuboDaemon, cid: &str) -> bool {
    has_been_called(kubo, &["pin/add", "offline=true", cid])
}

fn start_collection(board: &Peer) -> Child {
    let mut collection = pinfold();
    collection.args(["-c", board.path(), "ipfs", "gc", "--local"]).stdout(Stdio::null());
    collection.spawn().expect("pinfold starts")
}

/// Kubo waits longer for a missing block than any test does.
pub fn be_patient(config: &mut Value) {
    config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "1h".into();
}

fn patient() -> Option<NodeCluster> {
    NodeCluster::of(1, Node::Kubo, |_, config| be_patient(config))
}

/// Whether a collection succeeds. It has to end in time.
pub fn collects_in_time(board: &Peer) -> bool {
    succeeds_in_time(start_collection(board))
}

fn succeeds_in_time(mut collection: Child) -> bool {
    becomes(true, || collection.try_wait().expect("a child").is_some());
    collection.wait().expect("ended").success()
}

/// A pin of one block that Kubo has, but cannot finish reading, as on a slow disk.
struct SlowPin {
    cid: String,
    child: String,
    block: PathBuf,
    pipe: File,
    text: &'static str,
}

impl SlowPin {
    fn start(board: &Peer, kubo: &KuboDaemon, text: &'static str) -> SlowPin {
        let child = kubo.add(text.as_bytes(), &["--pin=false", "--raw-leaves"]);
        let block = block_file(kubo, text.as_bytes());
        let links = kubo.folder().join("links");
        std::fs::write(&links, json!([{ "/": child }]).to_string()).expect("written");
        let cid = kubo.ok(&["dag", "put", links.to_str().expect("UTF-8")]);
        std::fs::remove_file(&block).expect("removed");
        rustix::fs::mkfifoat(rustix::fs::CWD, &block, rustix::fs::Mode::RWXU).expect("a pipe");
        let pipe = File::options().read(true).write(true).open(&block).expect("opened");
        board.does(&["pin", "add", "--no-status", &cid]);
        SlowPin { cid, child, block, pipe, text }
    }

    fn hand_over(self, board: &Peer, kubo: &KuboDaemon, text: &'static str) -> SlowPin {
        let next = SlowPin::start(board, kubo, text);
        self.finish();
        next
    }

    fn finish(self) -> String {
        let whole = self.block.with_extension("whole");
        std::fs::write(&whole, self.text)
            .and_then(|()| std::fs::rename(&whole, &self.block))
            .expect("replaced");
        drop(self.pipe);
        self.cid
    }
}

/// Starts a collection, and returns when it has finished its first wait for fetches.
fn hold_up_second_pass(board: &Peer, kubo: &KuboDaemon) -> (Child, SlowPin) {
    let first = SlowPin::start(board, kubo, "holds up the first pass");
    let collection = start_collection(board);
    becomes(true, || is_pinning_for_collection(kubo, &first.cid));
    let second = first.hand_over(board, kubo, "holds up the second pass");
    becomes(true, || has_been_called(kubo, &["block/get", &second.child]));
    (collection, second)
}

fn hold_up_last_pass(board: &Peer, kubo: &KuboDaemon) -> (Child, SlowPin) {
    let (collection, second) = hold_up_second_pass(board, kubo);
    let last = second.hand_over(board, kubo, "holds up the last pass");
    becomes(true, || has_been_called(kubo, &["block/get", &last.child]));
    (collection, last)
}

/// Pins a list of these texts, which Kubo does not have yet. Returns its CID.
fn start_fetch(fold: &NodeCluster, texts: &[String]) -> String {
    let hash = |text: &String| fold.kubos[0].add(text.as_bytes(), &["--only-hash", "--raw-leaves"]);
    let parts = Vec::from_iter(texts.iter().map(hash));
    let root = put_links(fold, &Vec::from_iter(parts.iter().map(String::as_str)));
    fold.peer(0).does(&["pin", "add", "--no-status", &root]);
    fold.peer(0).wait_status(&root, "pinning", 1);
    root
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn uploads_go_on_while_a_collection_waits_for_a_slow_pin() {
    let Some(fold) = patient() else { return };
    let (board, kubo) = (fold.peer(0), &fold.kubos[0]);
    let slow = SlowPin::start(board, kubo, "on a slow disk");
    let mut collection = start_collection(board);
    becomes(true, || is_pinning_for_collection(kubo, &slow.cid));
    board.put("meanwhile", "an upload");
    collection.kill().and_then(|()| collection.wait()).expect("ended");
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_collection_does_not_wait_for_an_incomplete_folder() {
    let Some(mut fold) = patient() else { return };
    let album = add_album(&fold.cluster, &["intact", "lost"]);
    fold.kubos[0].ok(&["pin", "rm", &album]);
    std::fs::remove_file(block_file(&fold.kubos[0], text("lost").as_bytes())).unwrap();
    fold.kubos[0].kill();
    fold.kubos[0].run();
    assert!(!collects_in_time(fold.peer(0)));
    assert!(block_file(&fold.kubos[0], text("intact").as_bytes()).exists());
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_collection_does_not_wait_for_partly_dead_updates() {
    let Some(fold) = patient() else { return };
    let (board, kubo) = (fold.peer(0), &fold.kubos[0]);
    for number in 1..=6 {
        let (old, new) =
            (put_block(&fold, &format!("old {number}"), &[]), put_links(&fold, &[&cid_of(number)]));
        kubo.ok(&["pin", "add", "--recursive=false", &new]);
        board.runs(&format!("pin add --wait {old}; pin update --no-status {old} {new}"));
    }
    becomes(true, || kubo.ok(&["diag", "cmds"]).contains("pin/update"));
    assert!(collects_in_time(board));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_collection_waits_for_an_upload_that_began_after_it() {
    let Some(fold) = Proxied::of(1) else { return };
    let (board, kubo) = (fold.peer(0), &fold.kubos[0]);
    let slow = SlowPin::start(board, kubo, "on a slow disk");
    std::thread::scope(|scope| {
        let collection = scope.spawn(|| board.does(&["ipfs", "gc"]));
        becomes(true, || is_pinning_for_collection(kubo, &slow.cid));
        let mut upload =
            ipfs(board, &["add", "-Q"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let content = Vec::from_iter((0..2_000_000).flat_map(u32::to_le_bytes));
        let blocks = || kubo.ok(&["refs", "local"]).lines().count();
        let before = blocks();
        upload.stdin.as_ref().unwrap().write_all(&content).unwrap();
        becomes(true, || blocks() > before);
        // The collection's first pass ends with this pin.
        let root = slow.finish();
        becomes(true, || kubo.has_pinned(&root, "recursive"));
        drop(upload.stdin.take());
        let cid = ok(upload.wait_with_output().unwrap());
        collection.join().unwrap();
        assert_eq!(kubo.output(&["--offline", "cat", cid.trim()]).stdout.len(), content.len());
    });
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_collection_does_not_wait_for_the_fetch_of_an_incomplete_pin() {
    let Some(fold) = patient() else { return };
    let (board, kubo) = (fold.peer(0), &fold.kubos[0]);
    let late = kubo.add(b"arrives late", &["--only-hash", "--raw-leaves"]);
    let (dead, partly_dead) = (cid_of(1), put_links(&fold, &[&late]));
    for cid in [&dead, &partly_dead] {
        board.does(&["pin", "add", "--no-status", cid]);
        board.wait_status(cid, "pinning", 1);
    }
    assert!(collects_in_time(board));
    board.wait_status(&dead, "pinning", 1);
    assert_eq!(put_block(&fold, "arrives late", &[]), late);
    board.wait_status(&partly_dead, "pinned", 1);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_board_that_is_no_holder_keeps_a_put_that_the_holder_cannot_pin() {
    let Some(mut fold) = Proxied::with(2, |_, config| {
        config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "2s".into();
    }) else {
        return;
    };
    let Some(_disk) = fill_pin_disk(&mut fold.kubos[1], &fold.cluster.path("small")) else { return };
    let (board, holder, file) = (fold.peer(0), fold.peer(1), fold.cluster.path("links"));
    let full = &fold.kubos[1];
    pin_until_refused(full);
    std::fs::write(&file, json!([{ "/": cid_of(1) }]).to_string()).unwrap();
    let root = fold.kubos[0].ok(&["dag", "put", file.to_str().unwrap()]);
    // A pin that is there already keeps its holders.
    board.json("POST", &format!("/pins/{root}?replication=1&user-allocations={}", holder.id()));
    assert_eq!(ipfs_ok(board, &["dag", "put", "--pin", file.to_str().unwrap()]).trim(), root);
    holder.does(&["ipfs", "gc", "--local"]);
    board.refuses(&["ipfs", "gc", "--local"], "would drop its blocks");
    fold.kubos[0].ok(&["--offline", "block", "stat", &root]);
    fold.kubos[1].kill();
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_collection_lets_an_update_finish_while_its_blocks_arrive() {
    let Some(fold) = patient() else { return };
    let (board, kubo) = (fold.peer(0), &fold.kubos[0]);
    let texts = b"abcdefghijklmnopqr".map(|letter| char::from(letter).to_string().repeat(10));
    let parts = texts.each_ref().map(|text| kubo.add(text.as_bytes(), &["--only-hash", "--raw-leaves"]));
    let (old, new) = (put_block(&fold, "old", &[]), put_links(&fold, &parts.each_ref().map(String::as_str)));
    kubo.ok(&["pin", "add", "--recursive=false", &new]);
    put_block(&fold, &texts[0], &[]);
    board.runs(&format!("pin add --wait {old}; pin update --no-status {old} {new}"));
    board.wait_status(&new, "pinning", 1);
    std::thread::scope(|scope| {
        let collection = scope.spawn(|| board.does(&["ipfs", "gc", "--local"]));
        for text in texts[1..6].iter().rev().chain(&texts[6..]) {
            // The source is slow, and sends the first missing block late.
            std::thread::sleep(std::time::Duration::from_millis(1_500));
            put_block(&fold, text, &[]);
        }
        collection.join().unwrap();
    });
    assert!(kubo.has_pinned(&new, "recursive"));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_second_collection_does_not_run_beside_the_first() {
    let Some(fold) = patient() else { return };
    let board = fold.peer(0);
    let slow = SlowPin::start(board, &fold.kubos[0], "on a slow disk");
    let mut first = start_collection(board);
    becomes(true, || is_pinning_for_collection(&fold.kubos[0], &slow.cid));
    first.kill().and_then(|()| first.wait()).expect("ended");
    board.refuses(&["ipfs", "gc"], "collecting garbage already");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_full_kubo_collects_the_root_of_a_failed_fetch_but_not_that_of_a_put() {
    let Some(mut fold) = Proxied::with(2, |_, config| {
        config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "2s".into();
    }) else {
        return;
    };
    let Some(_disk) = fill_pin_disk(&mut fold.kubos[0], &fold.cluster.path("small")) else { return };
    let (board, full, file) = (fold.peer(0), &fold.kubos[0], fold.cluster.path("links"));
    pin_until_refused(full);
    for (is_put, dead) in [(false, cid_of(1)), (true, cid_of(2))] {
        std::fs::write(&file, json!([{ "/": dead }]).to_string()).unwrap();
        let root = full.ok(&["dag", "put", file.to_str().unwrap()]);
        if is_put {
            board.json("POST", &format!("/pins/{root}?replication=1&user-allocations={}", fold.peer(1).id()));
            assert_eq!(ipfs_ok(board, &["dag", "put", "--pin", file.to_str().unwrap()]).trim(), root);
        }
        board.json("POST", &format!("/pins/{root}?replication=-1"));
        board.wait_status(&root, "pin_error", 2);
        if is_put {
            board.refuses(&["ipfs", "gc", "--local"], "cannot write its pin");
        } else {
            board.does(&["ipfs", "gc", "--local"]);
        }
        assert_eq!(full.output(&["--offline", "block", "stat", &root]).status.success(), is_put);
    }
    fold.kubos[0].kill();
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_collection_lets_a_slow_fetch_finish_while_uploads_go_on() {
    let Some(fold) = patient() else { return };
    let (board, kubo) = (fold.peer(0), &fold.kubos[0]);
    let texts = ["first part", "second part", "third part", "fourth part"];
    let parts = texts.map(|text| kubo.add(text.as_bytes(), &["--only-hash", "--raw-leaves"]));
    let root = put_links(&fold, &parts.each_ref().map(String::as_str));
    board.does(&["pin", "add", "--no-status", &root]);
    std::thread::scope(|scope| {
        let collection = scope.spawn(|| board.does(&["ipfs", "gc", "--local"]));
        for text in texts {
            // The pace of the source.
            std::thread::sleep(std::time::Duration::from_secs(7));
            board.put(&text.replace(' ', "-"), "an upload");
            put_block(&fold, text, &[]);
        }
        collection.join().unwrap();
    });
    assert!(kubo.has_pinned(&root, "recursive"));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_board_that_becomes_a_holder_during_a_collection_keeps_its_part() {
    let Some(fold) = NodeCluster::of(2, Node::Kubo, |_, config| {
        config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "1h".into();
    }) else {
        return;
    };
    let (board, kubo) = (fold.peer(0), &fold.kubos[0]);
    let root = put_links(&fold, &[&cid_of(1)]);
    board.json("POST", &format!("/pins/{root}?replication=1&user-allocations={}", fold.peer(1).id()));
    let (collection, last) = hold_up_last_pass(board, kubo);
    board.json("POST", &format!("/pins/{root}?replication=-1"));
    last.finish();
    assert!(succeeds_in_time(collection));
    // The block itself proves nothing, since it could have come back from the other board.
    assert!(kubo.has_pinned(&root, "direct"));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn other_downloads_do_not_make_a_collection_wait_for_an_update_to_a_dead_cid() {
    let Some(fold) = patient() else { return };
    let (board, kubo, old) = (fold.peer(0), &fold.kubos[0], put_block(&fold, "old", &[]));
    board.runs(&format!("pin add --wait {old}; pin update --no-status {old} {}", cid_of(1)));
    let (mut collection, mut downloads) = (start_collection(board), 0);
    becomes(true, || {
        downloads += 1;
        let text = format!("download {downloads}");
        let cid = kubo.add(text.as_bytes(), &["--only-hash", "--raw-leaves"]);
        std::thread::scope(|scope| {
            scope.spawn(|| kubo.ok(&["block", "get", &cid]));
            // A source that takes longer than the time between two looks at the wantlist.
            std::thread::sleep(std::time::Duration::from_secs(2));
            put_block(&fold, &text, &[]);
        });
        collection.try_wait().expect("a child").is_some()
    });
    assert!(succeeds_in_time(collection));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn an_upper_peer_takes_uploads_while_the_lower_cluster_prepares_its_collection() {
    let Some(lower) = Proxied::with(1, |_, config| be_patient(config)) else { return };
    let (below, kubo) = (lower.peer(0), &lower.kubos[0]);
    let upper = Cluster::with(1, |_, config| behind(config, &[proxy_of(below)]));
    let slow = SlowPin::start(below, kubo, "on a slow disk");
    let collection = start_collection(&upper.peers[0]);
    becomes(true, || is_pinning_for_collection(kubo, &slow.cid));
    let upload = ipfs_fed(&upper.peers[0], &["add", "-Q"], b"an upload");
    slow.finish();
    assert!(succeeds_in_time(collection));
    assert_eq!(kubo.ok(&["--offline", "cat", upload.trim()]), "an upload");
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_collection_lets_an_update_finish_whose_root_has_arrived_late() {
    let Some(fold) = patient() else { return };
    let (board, kubo, old) = (fold.peer(0), &fold.kubos[0], put_block(&fold, "old", &[]));
    let part = kubo.add(b"a late part", &["--only-hash", "--raw-leaves"]);
    let new = put_links(&fold, &[&part]);
    kubo.ok(&["block", "rm", &new]);
    board.runs(&format!("pin add --wait {old}; pin update --no-status {old} {new}"));
    // The source takes this long for each step.
    let pause = || std::thread::sleep(std::time::Duration::from_secs(3));
    pause();
    put_links(&fold, &[&part]);
    pause();
    let mut collection = start_collection(board);
    pause();
    pause();
    assert!(collection.try_wait().expect("a child").is_none(), "the update was put off");
    put_block(&fold, "a late part", &[]);
    assert!(succeeds_in_time(collection));
    assert!(kubo.has_pinned(&new, "recursive"));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn uploads_go_on_while_a_collection_waits_for_a_fetch_that_began_after_it() {
    let Some(fold) = patient() else { return };
    let (board, kubo) = (fold.peer(0), &fold.kubos[0]);
    let (collection, second) = hold_up_second_pass(board, kubo);
    let texts = Vec::from_iter((0..8).map(|number| format!("part {number}")));
    let root = start_fetch(&fold, &texts);
    put_block(&fold, &texts[0], &[]);
    second.finish();
    for text in &texts[1..] {
        // The pace of the source.
        std::thread::sleep(std::time::Duration::from_secs(1));
        board.put(&text.replace(' ', "-"), format!("an upload before {text}"));
        put_block(&fold, text, &[]);
    }
    assert!(succeeds_in_time(collection));
    assert!(kubo.has_pinned(&root, "recursive"));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn no_fetch_prolongs_the_part_of_a_collection_that_refuses_uploads() {
    let Some(fold) = patient() else { return };
    let (board, kubo) = (fold.peer(0), &fold.kubos[0]);
    let (mut collection, last) = hold_up_last_pass(board, kubo);
    board.refuses(&["add", kubo.folder().join("links").to_str().expect("UTF-8")], "collecting garbage");
    let texts = Vec::from_iter((0..20).map(|number| format!("part {number}")));
    let root = start_fetch(&fold, &texts);
    last.finish();
    let mut unsent = texts[1..].iter();
    while collection.try_wait().expect("a child").is_none() {
        put_block(&fold, unsent.next().expect("the collection waits for as long as blocks arrive"), &[]);
        // The pace of the source.
        std::thread::sleep(std::time::Duration::from_secs(1));
    }
    assert!(succeeds_in_time(collection));
    for text in &texts {
        put_block(&fold, text, &[]);
    }
    board.wait_status(&root, "pinned", 1);
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_collection_does_not_wait_for_a_dead_link_that_only_kubo_can_follow() {
    let Some(fold) = patient() else { return };
    let (board, kubo) = (fold.peer(0), &fold.kubos[0]);
    let large = json!([{ "/": cid_of(1) }, "x".repeat(5 << 20)]).to_string();
    let large = put_block(&fold, &large, &["--cid-codec=dag-json", "--allow-big-block"]);
    for root in [&put_links(&fold, &[&large]), &large] {
        board.does(&["pin", "add", "--no-status", root]);
    }
    assert!(collects_in_time(board));
    assert!(kubo.has_pinned(&large, "direct"));
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_collection_spares_the_files_below_a_folder_block_that_is_damaged_meanwhile() {
    for is_noticed in [false, true] {
        let Some(fold) = patient() else { return };
        let (board, kubo) = (fold.peer(0), &fold.kubos[0]);
        let local = fold.cluster.local("album", &[("a-long-name", "intact content")]);
        let folder = board.does(&["add", "-Q", "--wait", &local]);
        let (collection, slow) =
            if is_noticed { hold_up_last_pass(board, kubo) } else { hold_up_second_pass(board, kubo) };
        std::fs::write(block_file(kubo, b"a-long-name"), "").unwrap();
        if is_noticed {
            // The repair hangs at the slow block, so that it cannot drop the damaged one in time.
            board.ctl(&["recover", &folder]);
            board.wait_status(&folder, "pin_error", 1);
        }
        slow.finish();
        assert!(!succeeds_in_time(collection), "noticed: {is_noticed}");
        assert!(block_file(kubo, b"intact content").exists());
    }
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_link_that_damage_has_changed_stops_collections_only_until_it_is_mended() {
    let Some(fold) = impatient(1) else { return };
    let (board, kubo) = (fold.peer(0), &fold.kubos[0]);
    let leaf = put_block(&fold, "intact", &[]);
    let folder = put_links(&fold, &[&leaf]);
    let root = put_links(&fold, &[&folder]);
    std::fs::write(block_file(kubo, leaf.as_bytes()), json!([{ "/": cid_of(1) }]).to_string()).unwrap();
    board.does(&["pin", "add", "--no-status", &root]);
    board.refuses(&["ipfs", "gc"], "is damaged");
    becomes(false, || kubo.output(&["--offline", "block", "stat", &folder]).status.success());
    put_links(&fold, &[&leaf]);
    assert!(collects_in_time(board));
    assert!(kubo.has_pinned(&root, "recursive"));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_damaged_block_of_a_copy_that_was_given_up_stops_no_collection() {
    let Some(fold) = impatient(2) else { return };
    let local = fold.cluster.local("album", &[("a-long-name", "intact content")]);
    let folder = fold.peer(0).does(&["add", "-Q", "--wait", &local]);
    fold.peer(0).does(&["copies", "album", "1"]);
    let unpinned = || fold.kubos.iter().position(|kubo| !kubo.has_pinned(&folder, "recursive"));
    becomes(true, || unpinned().is_some());
    let former = unpinned().expect("a former holder");
    std::fs::write(block_file(&fold.kubos[former], b"intact content"), "").unwrap();
    becomes(true, || fold.peer(former).ctl(&["ipfs", "gc", "--local"]).status.success());
}

#[test]
#[ignore = "slow: CPU time"]
fn repairs_of_lost_pins_hold_up_no_upload() {
    let Some(mut fold) = patient() else { return };
    let texts = Vec::from_iter((100..168).map(|number| format!("lost block {number}")));
    for text in &texts {
        let cid = put_block(&fold, text, &[]);
        fold.peer(0).does(&["pin", "add", "--wait", &cid]);
    }
    fold.kubos[0].kill();
    for text in &texts {
        std::fs::remove_file(block_file(&fold.kubos[0], text.as_bytes())).unwrap();
    }
    fold.kubos[0].run();
    fold.peer(0).does(&["scrub"]);
    becomes(texts.len(), || fold.kubos[0].ok(&["bitswap", "wantlist"]).lines().count());
    fold.peer(0).put("meanwhile", "an upload");
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_collection_spares_the_fetched_part_of_a_plain_pin_that_another_board_has_had() {
    let Some(mut fold) = impatient(3) else { return };
    let (holder, file) = (&fold.kubos[2], fold.cluster.path("links"));
    let parts =
        ["fetched", "not sent"].map(|text| holder.add(text.as_bytes(), &["--pin=false", "--raw-leaves"]));
    std::fs::write(&file, json!(parts.each_ref().map(|cid| json!({ "/": cid }))).to_string()).unwrap();
    let (root, id) = (holder.ok(&["dag", "put", file.to_str().unwrap()]), fold.peer(2).id());
    fold.peer(0).json("POST", &format!("/pins/{root}?replication=1&user-allocations={id}"));
    fold.peer(0).wait_status(&root, "pinned", 1);
    fold.kubos[2].kill();
    fold.kubos[0].ok(&["dag", "put", file.to_str().unwrap()]);
    put_block(&fold, "fetched", &[]);
    fold.peer(0).json("POST", &format!("/pins/{root}?replication=-1"));
    let assert_refused =
        |fold: &NodeCluster| fold.peer(0).refuses(&["ipfs", "gc", "--local"], "would drop its blocks");
    assert_refused(&fold);
    fold.cluster.peers[2].kill();
    assert_refused(&fold);
    fold.kubos[0].ok(&["--offline", "block", "stat", &parts[0]]);
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn updates_to_dead_content_hold_up_no_upload() {
    let Some(fold) = patient() else { return };
    let (board, kubo, old) = (fold.peer(0), &fold.kubos[0], put_block(&fold, "old", &[]));
    board.does(&["pin", "add", "--wait", &old]);
    for number in 1..=68 {
        board.does(&["pin", "update", "--no-status", &old, &cid_of(number)]);
    }
    becomes(68, || kubo.ok(&["bitswap", "wantlist"]).lines().count());
    board.put("meanwhile", "an upload");
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_collection_spares_the_files_below_the_damaged_folder_block_of_a_queued_upload() {
    let Some(fold) = NodeCluster::of(1, Node::Kubo, |_, config| {
        be_patient(config);
        config["pin_tracker"]["stateless"]["concurrent_pins"] = 1.into();
    }) else {
        return;
    };
    let (board, kubo) = (fold.peer(0), &fold.kubos[0]);
    let local = fold.cluster.local("album", &[("a-long-name", "intact content")]);
    let texts = Vec::from_iter((0..40).map(|number| format!("part {number}")));
    let (fetch, is_done) = (start_fetch(&fold, &texts), AtomicBool::new(false));
    std::thread::scope(|scope| {
        // A slow source keeps the only worker busy.
        scope.spawn(|| {
            for text in texts.iter().take_while(|_| !is_done.load(SeqCst)) {
                put_block(&fold, text, &[]);
                std::thread::sleep(std::time::Duration::from_secs(1));
            }
        });
        // A plain pin, like that of an upload through the proxy.
        let folder = kubo.ok(&["add", "-Qr", "--pin=false", &local]);
        board.does(&["pin", "add", "--no-status", &folder]);
        assert!(!kubo.has_pinned(&folder, "recursive"));
        std::fs::write(block_file(kubo, b"a-long-name"), "").unwrap();
        board.refuses(&["ipfs", "gc"], "is damaged");
        is_done.store(true, SeqCst);
        assert!(
            !kubo.has_pinned(&fetch, "recursive"),
            "the damage was found only when the upload had left the queue"
        );
    });
    assert!(block_file(kubo, b"intact content").exists());
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn a_collection_spares_the_blocks_below_one_that_a_repair_has_dropped() {
    let Some(mut fold) = impatient(3) else { return };
    fold.cluster.peers[2].kill();
    let (board, kubo) = (fold.peer(0), &fold.kubos[0]);
    let leaf = put_block(&fold, "intact", &[]);
    let folder = put_links(&fold, &[&leaf]);
    let root = put_links(&fold, &[&folder, &cid_of(1)]);
    // The other live board must not fetch a good copy of the folder block.
    board.json("POST", &format!("/pins/{root}?replication=1&user-allocations={}", board.id()));
    board.refuses(&["ipfs", "gc", "--local"], "would drop its blocks");
    std::fs::write(block_file(kubo, leaf.as_bytes()), "").unwrap();
    board.refuses(&["ipfs", "gc", "--local"], "is damaged");
    becomes(false, || kubo.output(&["--offline", "block", "stat", &folder]).status.success());
    board.refuses(&["ipfs", "gc", "--local"], "would drop its blocks");
    kubo.ok(&["--offline", "block", "stat", &leaf]);
}
