//! Pins whose content nobody has, beside pins that have to go on.

use crate::support::clock::Clock;
use crate::support::cluster::{cid_of, ok, Cluster, Peer};
use crate::support::files::becomes;
use crate::support::http::{multipart, send, Answer};
use serde_json::{json, Value};
use std::ops::Range;

const DEAD: &str = "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o";
const DAY: i64 = 24 * 3_600;

/// Several boards get time to fetch from each other on a busy machine.
pub(super) fn impatient(boards: usize) -> Cluster {
    let limit = if boards == 1 { "300ms" } else { "3s" };
    let cluster =
        Cluster::with(boards, |_, config| config["ipfs_connector"]["embedded"]["pin_timeout"] = json!(limit));
    for board in &cluster.peers {
        becomes(boards - 1, || kubo_call(board, "swarm/peers").text().matches("\"Peer\"").count());
    }
    cluster
}

pub(super) fn kubo_call(board: &Peer, call: &str) -> Answer {
    send(board.proxy(), "POST", &format!("/api/v0/{call}"), &[], None).expect("an answer")
}

fn upload(board: &Peer, call: &str, content: &[u8]) -> String {
    let part = vec![("Content-Disposition".to_owned(), "form-data; name=file".to_owned())];
    let (kind, form) = multipart(&[(part, content.to_vec())]);
    send(board.proxy(), "POST", &format!("/api/v0/{call}"), &[("Content-Type".to_owned(), kind)], Some(&form))
        .expect("an answer")
        .text()
}

/// Stores the content of `cid_of(n)` on a board, without a pin.
pub(crate) fn provide(board: &Peer, n: u64) {
    let answer = upload(board, "block/put", &n.to_be_bytes());
    assert!(answer.contains(&cid_of(n)), "{answer}");
}

fn import(board: &Peer, pins: Range<u64>) {
    ok(board.fed(&["pin", "import", "-"], String::from_iter(pins.map(|n| cid_of(n) + "\n")).as_bytes()));
}

/// Pins a new block that links to these.
fn pin_links(board: &Peer, targets: Range<u64>) -> String {
    let links = Value::from_iter(targets.map(|n| json!({ "/": cid_of(n) })));
    let stored: Value =
        serde_json::from_str(&upload(board, "dag/put", links.to_string().as_bytes())).expect("an answer");
    let root = stored["Cid"]["/"].as_str().expect("an answer");
    board.json("POST", &format!("/pins/{root}"));
    root.to_owned()
}

fn count(board: &Peer, status: &str) -> usize {
    board.lines(&format!("/pins?local=true&filter={status}")).len()
}

fn connect(board: &Peer, other: &Peer) {
    let address = other.json("GET", "/id")["ipfs"]["addresses"][0].take();
    assert_eq!(
        kubo_call(board, &format!("swarm/connect?arg={}", address.as_str().expect("an answer"))).status,
        200
    );
}

/// Restarts the boards more than a week after their pins have failed, and waits for the retry that is then due.
fn skip_a_week(cluster: &mut Cluster, clock: &Clock, failed: usize) {
    cluster.peers.iter().for_each(|board| becomes(failed, || count(board, "pin_error")));
    // At noon, since the next round is due at midnight.
    clock.set(9 * DAY + DAY / 2 - pinfold_base::clock::Timestamp::now().secs % DAY);
    for board in &mut cluster.peers {
        board.stop();
        clock.start(board);
        becomes(true, || board.folder.join("raft/retry-round.json").exists());
        becomes(failed, || count(board, "pin_error"));
    }
}

#[test]
fn what_is_local_or_at_a_neighbour_passes_a_full_queue_of_dead_pins() {
    let cluster =
        Cluster::with(1, |_, config| config["pin_tracker"]["stateless"]["max_pin_queue_size"] = json!(900));
    let neighbour = Cluster::of(1);
    let (board, neighbour) = (&cluster.peers[0], &neighbour.peers[0]);
    [500, 999, 2_000].into_iter().for_each(|n| provide(neighbour, n));
    connect(board, neighbour);
    import(board, 0..1_000);
    becomes(2, || count(board, "pinned"));
    board.does(&["add", "--wait", &cluster.local("notes", &[("list", "milk")])]);
    board.does(&["pin", "add", "--wait", &cid_of(2_000)]);
    assert!(count(board, "pin_queued") > 600);
    becomes(true, || !board.lines("/pins/unfetched").is_empty());
    assert_eq!(board.does(&["pin", "rm", "--unfetched"]), "", "none has had a full attempt");
}

#[test]
fn a_dormant_pin_is_retried_without_a_write_and_fetched_from_a_new_neighbour() {
    let (mut cluster, neighbour) = (impatient(1), Cluster::of(1));
    let Some(clock) = Clock::new(&cluster.path("")) else { return };
    import(&cluster.peers[0], 0..2);
    skip_a_week(&mut cluster, &clock, 2);
    let board = &mut cluster.peers[0];
    let attempts = |board: &Peer| {
        board.wait_status(&cid_of(0), "pin_error", 1)["peer_map"][board.id()]["attempt_count"].take()
    };
    assert_eq!(attempts(board), 1);
    board.does(&["recover", &cid_of(0)]);
    becomes(2, || attempts(board));

    // Any attempt would now succeed.
    provide(board, 0);
    board.stop();
    clock.start(board);
    let has_compared = |worker: &Value| worker["name"] == "ipfs-comparison" && worker["rounds"] != 0;
    becomes(true, || board.report(&["health", "workers"]).1.as_array().unwrap().iter().any(has_compared));
    assert_eq!(count(board, "pin_error"), 2);

    provide(&neighbour.peers[0], 1);
    connect(board, &neighbour.peers[0]);
    becomes(2, || count(board, "pinned"));
}

#[test]
fn a_failed_pin_that_one_board_gets_is_copied_by_the_others_at_once() {
    let cluster = impatient(2);
    cluster.peers[0].does(&["pin", "add", "--no-status", "-r", "2", &cid_of(1)]);
    // Until the next retry is minutes away.
    for _ in 0..4 {
        cluster.peers[0].wait_status(&cid_of(1), "pin_error", 2);
        cluster.peers[0].does(&["recover", &cid_of(1)]);
    }
    cluster.peers[0].wait_status(&cid_of(1), "pin_error", 2);
    provide(&cluster.peers[0], 1);
    cluster.peers[0].does(&["recover", "--local", &cid_of(1)]);
    cluster.peers[0].wait_status(&cid_of(1), "pinned", 2);
}

#[test]
fn dead_pins_are_exported_and_removed_unless_something_would_go_with_them() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    provide(board, 1);
    import(board, 1..3);
    let old = json!({ "cid": cid_of(3), "name": "old", "timestamp": "2020-01-01T00:00:00Z" });
    ok(board.fed(&["pin", "import", "-"], old.to_string().as_bytes()));
    kubo_call(board, &format!("pin/update?arg={}&arg={}", cid_of(1), cid_of(4)));
    let partial = pin_links(board, 5..6);
    becomes(4, || board.does(&["pin", "ls", "--unfetched"]).lines().count());
    assert_eq!(board.does(&["ls", "--lost"]), "");

    let before = board.pinned_cids();
    board.refuses(&["pin", "rm", "--unfetched", &cid_of(2)], "leave out the CID");
    let list = board.ctl(&["--enc=json", "pin", "rm", "--unfetched"]);
    assert!(list.stderr.starts_with(b"removed 2 pins; kept 2 "), "{list:?}");
    assert_eq!(board.pinned_cids(), [cid_of(4), partial]);
    ok(board.fed(&["pin", "import", "-"], &list.stdout));
    assert_eq!(board.pinned_cids(), before);
}

#[test]
fn no_dead_pin_is_removed_while_a_board_is_off() {
    let mut cluster = impatient(3);
    cluster.peers[0].wait_voters(3);
    import(&cluster.peers[0], 0..1);
    becomes(1, || cluster.peers[0].lines("/pins/unfetched").len());
    cluster.peers[2].stop();
    cluster.peers[0].refuses(&["pin", "rm", "--unfetched"], "does not answer");
    assert_eq!(cluster.peers[0].pinned_cids(), [cid_of(0)]);
}

#[test]
fn the_proxy_can_be_told_to_list_only_what_is_held() {
    let cluster = Cluster::with(2, |n, config| config["api"]["ipfsproxy"]["only_held_pins"] = json!(n == 1));
    provide(&cluster.peers[1], 1);
    import(&cluster.peers[1], 0..2);
    cluster.peers[1].wait_status(&cid_of(1), "pinned", 2);
    for (board, listed) in cluster.peers.iter().zip([[true, true], [false, true]]) {
        assert_eq!([0, 1].map(|n| kubo_call(board, "pin/ls").text().contains(&cid_of(n))), listed);
        assert_eq!(
            [0, 1].map(|n| kubo_call(board, &format!("pin/ls?arg={}", cid_of(n))).status == 200),
            listed
        );
    }
}

#[test]
fn paths_below_a_dead_root_cost_one_wait_while_the_other_lines_go_on() {
    let cluster =
        Cluster::with(1, |_, config| config["ipfs_connector"]["embedded"]["pin_timeout"] = json!("6s"));
    let board = &cluster.peers[0];
    let live = board.does(&["add", "-Q", &cluster.local("tokens", &[("1.json", "{}")])]);
    let list = String::from_iter((0..3_000).map(|n| format!("ipfs://{DEAD}/{n}.json\n")))
        + &format!("ipfs://ipfs/{live}/1.json\n");
    std::thread::scope(|scope| {
        let import = scope.spawn(|| board.fed(&["pin", "import", "-"], list.as_bytes()));
        becomes(2, || board.pinned_cids().len());
        becomes(true, || kubo_call(board, "bitswap/wantlist").text().contains(DEAD));
        becomes(true, || import.is_finished());
        let said = crate::support::checks::output_text(&import.join().unwrap());
        assert!(said.contains("1 added, 0 changed, 0 already there, 3000 rejected"), "{said}");
    });
}

#[test]
fn the_other_copy_of_a_local_upload_goes_to_another_group() {
    let cluster = Cluster::with(3, |n, config| {
        config["informer"]["tags"]["tags"] = json!({ "group": (["house", "house", "shed"][n]) });
        config["allocator"]["balanced"]["allocate_by"] = json!(["tag:group", "freespace"]);
    });
    for board in &cluster.peers[..2] {
        board.wait_candidates(3);
        let cid = board.add_bytes(&board.id(), board.id(), &["--local", "--rmin=2", "--rmax=2"]);
        assert_eq!(
            board.json("GET", &format!("/allocations/{cid}"))["allocations"],
            json!([board.id(), cluster.peers[2].id()])
        );
    }
}

#[test]
fn incomplete_pins_leave_room_for_other_fetches() {
    let (cluster, neighbour) = (
        Cluster::with(1, |_, config| config["pin_tracker"]["stateless"]["concurrent_pins"] = json!(30)),
        Cluster::of(1),
    );
    let (board, neighbour) = (&cluster.peers[0], &neighbour.peers[0]);
    connect(board, neighbour);
    for pin in 1..=25 {
        pin_links(board, 100 * pin..100 * pin + 60);
    }
    provide(neighbour, 0);
    import(board, 0..1);
    board.wait_status(&cid_of(0), "pinned", 1);
    assert_eq!(count(board, "pinning"), 25);
}

#[test]
fn a_missing_part_of_a_root_costs_only_the_paths_through_it() {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    let link = |name: &str, cid: &str| json!({ "Name": name, "Hash": { "/": cid } });
    let folder = json!({ "Data": { "/": { "bytes": "CAE" } }, "Links": [link("gone", DEAD), link("here", &cid_of(1))] });
    let root: Value =
        serde_json::from_str(&upload(board, "dag/put?store-codec=dag-pb", folder.to_string().as_bytes()))
            .unwrap();
    let root = root["Cid"]["/"].as_str().unwrap();
    provide(board, 1);
    board.fed(
        &["pin", "import", "-"],
        (format!("{root}/gone/a\n").repeat(100) + &format!("{root}/here\n")).as_bytes(),
    );
    assert_eq!(board.pinned_cids(), [cid_of(1)]);
}

#[test]
fn what_went_with_a_removed_board_stays_lost_when_it_is_pinned_again() {
    let mut cluster =
        Cluster::with(3, |_, config| config["ipfs_connector"]["embedded"]["pin_timeout"] = json!("5s"));
    let (cid, holder) = (cid_of(1), cluster.peers[2].id());
    cluster.peers[0].wait_voters(3);
    provide(&cluster.peers[2], 1);
    cluster.peers[2].does(&["pin", "add", "--wait", "-r=1", &cid]);
    cluster.peers[2].stop();
    let board = &cluster.peers[0];
    board.does(&["peers", "rm", &holder]);
    // Until the pin's date is later than the removal.
    let mut dates = std::collections::BTreeSet::new();
    becomes(3, || {
        board.does(&["pin", "add", "--no-status", "-r=2", &cid]);
        dates.insert(board.json("GET", &format!("/allocations/{cid}"))["timestamp"].to_string());
        dates.len()
    });
    board.wait_status(&cid, "pin_error", 2);
    assert!(board.does(&["ls", "--lost"]).contains(&cid));
}

#[test]
fn a_dormant_pin_is_completed_by_the_upload_of_a_folder_that_contains_it() {
    let mut cluster = impatient(1);
    let Some(clock) = Clock::new(&cluster.path("")) else { return };
    import(&cluster.peers[0], 1..2);
    skip_a_week(&mut cluster, &clock, 1);
    let board = &cluster.peers[0];
    board.does(&[
        "add",
        "--wait",
        "--raw-leaves",
        &cluster.local("folder", &[("one", "\0\0\0\0\0\0\0\x01")]),
    ]);
    clock.pass(13 * 60);
    board.wait_status(&cid_of(1), "pinned", 1);
}
