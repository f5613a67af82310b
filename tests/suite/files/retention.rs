//! How the content of files is kept and released: copies, age, space, and loss of the majority.

use crate::support;

use pinfold_base::clock::Timestamp;
use serde_json::{json, Value};
use support::clock::Clock;
use support::cluster::{cid_of, Cluster, Peer};
use support::files::becomes;

fn holders(peer: &Peer, cid: &str) -> usize {
    let status = peer.json("GET", &format!("/pins/{cid}"));
    status["peer_map"]
        .as_object()
        .expect("boards")
        .values()
        .filter(|board| board["status"] == "pinned")
        .count()
}

#[test]
fn copies_are_inherited_and_identical_bytes_get_the_highest() {
    let cluster = Cluster::of(3);
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "-p", "one/deep", "two"]);
    let earlier = peer.put("one/deep/earlier", "earlier");
    peer.does(&["copies", "one", "1"]);
    peer.does(&["copies", "two", "2"]);
    peer.refuses(&["copies", "two", "4"], "add a board");
    peer.refuses(&["copies", "two", "0"], "at least 1");
    let later = peer.put("one/deep/later", "later");
    becomes([1, 1], || [holders(peer, &earlier), holders(peer, &later)]);
    peer.put("two/twin", "later");
    peer.does(&["mv", "one/deep/earlier", "/"]);
    becomes([3, 2], || [holders(peer, &earlier), holders(peer, &later)]);
    cluster.peers.iter().for_each(|peer| assert_eq!(peer.read("one/deep/later"), "later"));
}

fn is_among(freed: &str, cid: &str) -> bool {
    let hash = *cid.parse::<cid::Cid>().expect("a CID").hash();
    freed.split_whitespace().any(|word| word.parse::<cid::Cid>().is_ok_and(|cid| *cid.hash() == hash))
}

#[test]
fn a_file_that_is_deleted_from_an_added_folder_frees_its_space() {
    let mut cluster = Cluster::of(2);
    let local = cluster
        .local("a", &[("large", "large"), ("sub/small", "small"), ("sub/third", "third"), ("last", "last")]);
    let peer = &cluster.peers[0];
    let mut pin = peer.does(&["add", "-Q", &local]);
    let whole = pin.clone();
    for path in ["a/large", "a/sub/third"] {
        let cid = peer.does(&["ls", "--cid", path]);
        peer.does(&["rm", path]);
        // While the file is in Removed, the folder keeps its pin, even when the leader reviews all pins.
        peer.does(&["copies", "a", "2"]);
        becomes(2, || peer.json("GET", &format!("/allocations/{pin}"))["replication_factor_min"].take());
        peer.does(&["removed", "--empty"]);
        becomes(false, || peer.pinned_cids().contains(&pin));
        [pin] = peer.pinned_cids().try_into().expect("one pin for all that is left");
        assert!(is_among(&peer.does(&["ipfs", "gc"]), &cid), "{path}");
        assert_eq!(cluster.peers[1].does(&["cat", "a/sub/small", "a/last"]), "smalllast");
    }
    // Unpinning the folder's original CID succeeds, and changes nothing.
    peer.does(&["pin", "rm", &whole]);
    assert_eq!(peer.pinned_cids(), [pin]);
    // Once the folder is added again, its original CID covers all files, until that claim ends.
    assert_eq!(peer.does(&["add", "-Q", "--name", "again", &local]), whole);
    becomes([whole.clone()], || peer.pinned_cids());
    // "again" wants more copies than "a", which is no reason to split their pin.
    peer.does(&["copies", "a", "1"]);
    // A change to this pin shows that the leader has reviewed all pins.
    let other = peer.put("other", "other");
    peer.does(&["copies", "other", "1"]);
    becomes(1, || peer.json("GET", &format!("/allocations/{other}"))["replication_factor_min"].take());
    peer.does(&["pin", "rm", "again"]);
    peer.does(&["ipfs", "gc"]);
    becomes(false, || peer.pinned_cids().contains(&whole));
    peer.does(&["ipfs", "gc"]);
    assert_eq!(peer.does(&["cat", "a/sub/small", "a/last"]), "smalllast");
    cluster.peers[0].stop();
    cluster.peers[0].does(&["state", "check"]);
}

#[test]
fn splitting_the_pin_of_a_folder_takes_no_copy_from_a_board() {
    let cluster = Cluster::of(3);
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "one"]);
    peer.does(&["copies", "one", "1"]);
    let twin = peer.put("one/twin", "twin");
    let whole =
        peer.does(&["add", "-Q", "--wait", &cluster.local("a", &[("twin", "twin"), ("sub/other", "other")])]);
    peer.does(&["copies", "a/sub", "2"]);
    let mut copies = 0;
    becomes(false, || {
        copies += 1;
        peer.does(&["cp", "a", &format!("copy {copies}")]);
        peer.pinned_cids().contains(&whole)
    });
    assert_eq!(peer.json("GET", &format!("/allocations/{twin}"))["replication_factor_min"], -1);
    assert_eq!(peer.does(&["cat", &format!("copy {copies}/twin"), "a/sub/other"]), "twinother");
    // Unpinning the folder's original CID succeeds and changes nothing, for as long as the folder exists.
    peer.does(&["pin", "rm", &whole]);
    assert_eq!(peer.does(&["cat", "a/twin", "a/sub/other"]), "twinother");
    peer.names("").iter().for_each(|name| drop(peer.does(&["rm", name])));
    peer.does(&["removed", "--empty"]);
    becomes(false, || peer.ctl(&["pin", "rm", &whole]).status.success());
}

const DAY: i64 = 24 * 3_600;

fn removed(peer: &Peer) -> Vec<String> {
    let page = peer.json("GET", "/removed");
    page["results"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|one| one["path"].as_str().expect("a path").to_owned())
        .collect()
}

/// Waits for a full pass of the leader over Removed, detected by the deletion of a surplus version.
fn until_looked_at(peer: &Peer) {
    for _ in 0..2 {
        let surplus = peer.put("version", "surplus");
        peer.put("version", "present");
        becomes(false, || peer.pinned_cids().contains(&surplus));
    }
}

/// Peers that check Removed often and keep no versions, with a fake clock.
fn watchful(count: usize, storage: impl Fn(usize) -> &'static str) -> Option<(Cluster, Clock)> {
    let mut cluster = Cluster::with(count, |n, config| {
        config["cluster"]["state_sync_interval"] = json!("200ms");
        config["cluster"]["versions_kept"] = json!(0);
        config["ipfs_connector"]["embedded"]["storage_max"] = json!(storage(n));
    });
    let clock = Clock::new(&cluster.path(""))?;
    for peer in &mut cluster.peers {
        peer.stop();
        clock.start(peer);
    }
    Some((cluster, clock))
}

#[test]
fn removed_files_stay_for_thirty_days_whatever_the_clock_said() {
    let Some((mut cluster, clock)) = watchful(1, |_| "1GB") else { return };
    let peer = &mut cluster.peers[0];
    let remove = |peer: &Peer, day: i64, name: &str| {
        clock.set(day * DAY);
        peer.put(name, name);
        peer.does(&["rm", name]);
        until_looked_at(peer);
    };
    remove(peer, 0, "old");
    clock.pass(2 * DAY);
    remove(peer, -5_000, "unset");
    remove(peer, -40, "behind");
    remove(peer, 0, "new");
    peer.kill();
    clock.set(365 * DAY);
    clock.start(peer);
    until_looked_at(peer);
    assert_eq!(removed(peer).len(), 4, "neither a year ahead nor 40 days behind ends anything");

    clock.set(0);
    clock.pass(29 * DAY);
    becomes(false, || removed(peer).contains(&"old".to_owned()));
    until_looked_at(peer);
    assert_eq!(removed(peer).len(), 3, "the two days before the restart count");
}

/// The number of days from the real time to a date in a response, rounded.
fn days_until(date: &Value) -> i64 {
    let date = Timestamp::parse(date.as_str().expect("a date")).expect("a date");
    (date.secs - Timestamp::now().secs + DAY / 2).div_euclid(DAY)
}

#[test]
fn a_duration_lasts_that_long_when_the_clock_is_set_and_a_date_stays() {
    let Some((mut cluster, clock)) = watchful(1, |_| "1GB") else { return };
    let local = cluster.local("local", &[("uploaded", "uploaded"), ("added", "added")]);
    let peer = &mut cluster.peers[0];
    let expiry =
        |peer: &Peer, cid: &str| peer.json("GET", &format!("/allocations/{cid}"))["expire_at"].take();
    clock.set(-30 * DAY);
    let uploaded = peer.does(&["add", "-Q", "--expire-in", "168h", &format!("{local}/uploaded")]);
    let added = peer.does(&["add", "-Q", &format!("{local}/added")]);
    let [pinned, updated, imported, dated, lifted] = [1, 2, 3, 4, 5].map(cid_of);
    for cid in [&added, &pinned, &lifted] {
        peer.json("POST", &format!("/pins/{cid}?expire-in=168h"));
    }
    peer.json("POST", &format!("/pins/{lifted}"));
    peer.json("POST", &format!("/pins/{updated}?pin-update={pinned}"));
    assert!(peer.fed(&["pin", "import", "--expire-in", "168h", "-"], imported.as_bytes()).status.success());
    peer.json(
        "POST",
        &format!("/pins/{dated}?expire-at={}", expiry(peer, &pinned).as_str().expect("a date")),
    );
    let days = |peer: &Peer| {
        [&uploaded, &added, &pinned, &updated, &imported].map(|cid| days_until(&expiry(peer, cid)))
    };

    clock.pass(2 * DAY);
    peer.kill();
    clock.set(0);
    clock.start(peer);
    becomes(false, || peer.pinned_cids().contains(&dated));
    assert_eq!(days(peer), [7; 5]);
    for offset in [365, 0] {
        clock.set(offset * DAY);
        becomes([offset + 7; 5], || days(peer));
    }
    assert_eq!(peer.names(""), ["added"]);

    clock.pass(5 * DAY);
    becomes(vec![lifted], || peer.pinned_cids());
    peer.stop();
    peer.does(&["state", "check"]);
}

#[test]
fn links_and_tokens_last_for_their_duration_when_the_clock_is_set() {
    let Some((cluster, clock)) = watchful(1, |_| "1GB") else { return };
    let peer = &cluster.peers[0];
    clock.set(-30 * DAY);
    let cid = peer.put("note", "milk");
    peer.does(&["share", "note", "--for", "7d"]);
    peer.does(&["share", &cid, "--for", "7d"]);
    peer.does(&[
        "share",
        "note",
        "--until",
        &Timestamp::from_secs(Timestamp::now().secs + 2 * DAY).to_string(),
    ]);
    peer.does(&["token", "add", "laptop", "--for", "7d"]);
    let days = |path: &str, field: &str| {
        let mut days = Vec::from_iter(
            peer.json("GET", path).as_array().expect("a list").iter().map(|one| days_until(&one[field])),
        );
        days.sort_unstable();
        days
    };

    clock.set(0);
    becomes([2, 7, 7], || days("/links", "until"));
    becomes([7], || days("/tokens", "expires"));
    clock.pass(8 * DAY);
    until_looked_at(peer);
    assert_eq!((days("/links", "until"), days("/tokens", "expires")), (vec![], vec![7]));
}

#[test]
fn a_duration_outlives_the_leader_that_started_it() {
    let Some((mut cluster, clock)) = watchful(3, |_| "1GB") else { return };
    cluster.wait_formed();
    clock.set(-30 * DAY);
    let (leader, cid) = (cluster.leader(), cid_of(1));
    cluster.peers[leader].json("POST", &format!("/pins/{cid}?expire-in=168h"));
    cluster.peers[leader].kill();
    clock.set(0);
    let peer = &cluster.peers[(leader + 1) % 3];
    becomes(7, || {
        days_until(&peer.json("GET", &format!("/allocations/{cid}?consistency=strong"))["expire_at"])
    });
}

#[test]
fn each_folder_keeps_what_was_removed_for_its_own_time() {
    let Some((cluster, clock)) = watchful(1, |_| "1GB") else { return };
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "-p", "backups/old", "papers/tax"]);
    let remove = |path: &str| {
        peer.put(path, path);
        peer.does(&["rm", path]);
    };
    remove("backups/earlier");
    assert_eq!(peer.does(&["keep", "backups", "7d"]), "/backups: what is removed can be restored for 7 days");
    assert!(peer.does(&["keep", "backups/old"]).ends_with("7 days"));
    peer.does(&["keep", "papers/tax", "52w"]);
    remove("backups/old/pruned");
    peer.put("papers/tax/2025", "a return");
    peer.does(&["rm", "papers"]);
    let left = |days: i64, wanted: &[&str]| {
        until_looked_at(peer);
        clock.pass(days * DAY);
        becomes(wanted, || {
            let mut left = removed(peer);
            left.sort();
            left
        });
    };
    left(8, &["backups/earlier", "papers"]);
    left(30, &["papers"]);
}

#[test]
fn a_raised_retention_time_outlasts_a_move_of_the_folder() {
    let Some((cluster, clock)) = watchful(1, |_| "1GB") else { return };
    let peer = &cluster.peers[0];
    peer.runs("mkdir -p papers/tax");
    peer.put("papers/tax/2025", "a return");
    peer.runs("rm papers/tax/2025; keep papers 52w");
    until_looked_at(peer);
    peer.runs("mv papers/tax /; keep papers inherit");
    clock.pass(31 * DAY);
    until_looked_at(peer);
    assert!(removed(peer).contains(&"papers/tax/2025".to_owned()));
    peer.runs("keep tax 1h");
    peer.put("tax/2026", "another");
    peer.runs("rm tax/2026; keep tax inherit");
    clock.pass(DAY);
    until_looked_at(peer);
    assert!(removed(peer).contains(&"tax/2026".to_owned()));
}

#[test]
fn the_longest_retention_time_of_any_board_applies() {
    let cluster = Cluster::with(2, |n, config| {
        config["cluster"]["state_sync_interval"] = json!("200ms");
        config["cluster"]["versions_kept"] = json!(0);
        config["cluster"]["versions_kept_for"] = json!(["0s", "8760h"][n]);
    });
    let peer = &cluster.peers[0];
    peer.runs("peers vote p1 off");
    peer.wait_voters(1);
    peer.wait_candidates(2);
    peer.put("note", "a note");
    cluster.peers[1].runs("rm note");
    until_looked_at(peer);
    assert_eq!(removed(peer), ["note"]);
}

#[test]
fn a_board_that_raises_its_retention_time_is_obeyed_at_once_and_while_it_is_off() {
    let mut cluster = Cluster::with(2, |_, config| {
        config["cluster"]["state_sync_interval"] = json!("200ms");
        config["cluster"]["versions_kept_for"] = json!("0s");
    });
    let [leader, other] = &mut cluster.peers[..] else { unreachable!("two peers") };
    leader.runs("peers vote p1 off");
    leader.wait_voters(1);
    leader.runs("mkdir scratch; keep scratch 0s");
    let left_after_expiry = |peer: &Peer| {
        for _ in 0..2 {
            peer.put("scratch/file", "short-lived");
            peer.runs("rm scratch/file");
            becomes(false, || removed(peer).contains(&"scratch/file".to_owned()));
        }
        removed(peer)
    };
    left_after_expiry(leader);
    other.stop();
    other.runs("config set cluster.versions_kept_for=8760h");
    other.start(&["daemon"]);
    becomes(true, || leader.json("GET", "/monitor/metrics/ping").to_string().contains("31536000"));
    leader.put("note", "a note");
    leader.runs("rm note");
    assert_eq!(left_after_expiry(leader), ["note"]);
    other.stop();
    leader.stop();
    leader.start(&["daemon"]);
    assert_eq!(left_after_expiry(leader), ["note"]);
    leader.runs("keep / 1s");
    leader.put("later", "removed after the change");
    leader.runs("rm later");
    becomes(["note"], || left_after_expiry(leader));
    for keep in ["520w", "1s"] {
        leader.does(&["keep", "/", keep]);
        left_after_expiry(leader);
    }
    leader.runs("peers rm p1");
    assert_eq!(left_after_expiry(leader), ["note"], "the raise outlasts the other board's default");
}

#[test]
fn what_is_restored_out_of_a_removed_folder_counts_once() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let laptop = support::logins::Login::named(peer, &["laptop", "--folder", "b", "--append-only"]);
    peer.runs("quota b 10B; mkdir b/repo");
    for name in ["one", "two"] {
        peer.put(&format!("b/repo/{name}"), "four");
    }
    assert_eq!(laptop.dav(peer, "DELETE b/repo", &[], "").status, 204);
    let history = || peer.json("GET", "/files/b?format=stat")["history"].take();
    peer.runs("removed --restore b/repo/one");
    assert_eq!(history(), 4);
    peer.runs("removed --restore b/repo");
    assert_eq!((peer.names("b/repo").len(), history()), (2, Value::Null));
}

#[test]
fn what_an_append_only_token_replaces_stays_whatever_versions_are_kept() {
    let Some((cluster, clock)) = watchful(1, |_| "1GB") else { return };
    let peer = &cluster.peers[0];
    let laptop = support::logins::Login::named(peer, &["laptop", "--folder", "b", "--append-only"]);
    for content in ["one", "two", "three"] {
        laptop.dav(peer, "PUT b/index", &[], content);
    }
    until_looked_at(peer);
    assert_eq!(removed(peer), ["b/index"; 2]);
    assert_eq!(peer.json("GET", "/files/b?format=stat")["history"], 6);
    clock.pass(31 * DAY);
    becomes(Value::Null, || peer.json("GET", "/files/b?format=stat")["history"].take());
}

#[test]
fn removed_holds_as_much_again_as_a_quota_but_nothing_recent_goes() {
    let Some((cluster, clock)) = watchful(1, |_| "1GB") else { return };
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "q"]);
    peer.does(&["quota", "q", "10B"]);
    for path in ["q/first", "q/second"] {
        peer.put(path, path);
        peer.does(&["rm", path]);
    }
    until_looked_at(peer);
    assert_eq!(removed(peer).len(), 2);
    clock.pass(3 * DAY);
    becomes(["q/second"], || removed(peer));
}

#[test]
fn the_overview_names_a_wrong_clock() {
    let mut cluster = Cluster::of(3);
    let Some(clock) = Clock::new(&cluster.path("")) else { return };
    let wrong = |peer: &Peer| -> Vec<Value> {
        let attention = peer.json("GET", "/overview")["attention"].as_array().cloned().expect("a list");
        attention.iter().filter(|item| item["concern"] == "clock").map(|item| item["peer"].clone()).collect()
    };
    assert!(wrong(&cluster.peers[0]).is_empty());
    cluster.peers[2].stop();
    clock.set(-40 * DAY);
    clock.start(&mut cluster.peers[2]);
    for peer in &cluster.peers {
        becomes([json!(cluster.peers[2].id())], || wrong(peer));
    }
}

#[test]
fn without_versions_a_removed_file_still_stays() {
    let cluster = Cluster::with(1, |_, config| {
        config["cluster"]["state_sync_interval"] = json!("200ms");
        config["cluster"]["versions_kept"] = json!(0);
    });
    let peer = &cluster.peers[0];
    peer.put("a", "first");
    let last = peer.put("a", "last");
    peer.does(&["rm", "a"]);
    becomes([last], || peer.pinned_cids());
}

/// 3.2 MB of content, different for each seed.
fn content(seed: u32) -> Vec<u8> {
    (0..800_000_u32).flat_map(|n| (n + (seed << 24)).to_le_bytes()).collect()
}

#[test]
#[ignore = "slow: CPU time"]
fn the_oldest_removed_file_makes_room_after_two_days_with_an_alert() {
    let Some((cluster, clock)) = watchful(1, |_| "10MB") else { return };
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "photos"]);
    peer.put("photos/a", content(1));
    peer.put("photos/b", content(2));
    peer.does(&["rm", "photos"]);
    peer.put("kept", content(3));
    let size = || peer.json("GET", "/removed")["size"].as_u64();
    // Wait longer than a board must be full before the leader frees space.
    for _ in 0..8 {
        until_looked_at(peer);
    }
    assert_eq!(size(), Some(6_400_000), "it was removed in the last 48 hours");
    assert_eq!(peer.dav("PUT kept", &[], content(4)).status, 507);

    clock.pass(2 * DAY + 60);
    becomes(true, || peer.does(&["overview"]).contains("deleted early"));
    peer.does(&["removed", "--restore", "photos"]);
    assert_eq!(peer.names("photos"), ["b"], "one file frees enough");
    assert_eq!(peer.dav("PUT kept", &[], [4, 5, 6, 7].map(content).concat()).status, 507);
    assert!(peer.dav("GET kept", &[], "").body == content(3), "a full store leaves the old version");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_board_that_is_full_of_held_uploads_deletes_no_removed_file() {
    let Some((cluster, clock)) = watchful(1, |_| "10MB") else { return };
    let peer = &cluster.peers[0];
    peer.put("old", content(1));
    peer.does(&["rm", "old"]);
    peer.put("kept", content(2));
    let call = |path: &str, headers: &[(String, String)], body: &[u8]| {
        let answer =
            support::http::send(peer.proxy(), "POST", &format!("/api/v0/{path}"), headers, Some(body));
        answer.ok().filter(|answer| answer.status == 200).expect("accepted").text()
    };
    for block in content(3).chunks(1 << 20) {
        let part = vec![("Content-Disposition".into(), "form-data; name=\"file\"".into())];
        let (kind, body) = support::http::multipart(&[(part, block.to_vec())]);
        call("block/put", &[("Content-Type".into(), kind), ("X-Pinfold-Hold".into(), "1".into())], &body);
    }
    until_looked_at(peer);
    clock.pass(2 * DAY + 60);
    peer.wait_rounds("tree-make-room", 25);
    assert_eq!(removed(peer), ["old"]);

    let holds: Value = serde_json::from_str(&call("repo/release", &[], b"")).expect("JSON");
    call(&format!("repo/release?arg={}", holds["Tokens"][0]), &[], b"");
    becomes(true, || peer.log().contains("has run a garbage collection"));
    peer.wait_rounds("tree-make-room", 10);
    assert_eq!(removed(peer), ["old"]);
}

#[test]
fn a_full_board_drops_its_own_copy_of_a_removed_file() {
    let Some((cluster, clock)) = watchful(2, |n| ["1GB", "10MB"][n]) else { return };
    let peer = &cluster.peers[0];
    let cid = peer.put("old", content(1));
    peer.does(&["rm", "old"]);
    let kept = peer.put("kept", [2, 3].map(content).concat());
    peer.wait_status(&kept, "pinned", 2);
    until_looked_at(peer);
    clock.pass(2 * DAY + 60);
    becomes(json!([peer.id()]), || peer.json("GET", &format!("/allocations/{cid}"))["allocations"].take());
    assert!(!peer.does(&["overview"]).contains("deleted early"));
    peer.does(&["removed", "--restore", "old"]);
    assert!(peer.dav("GET old", &[], "").body == content(1));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_full_board_gives_up_only_its_own_copy_of_a_file_in_an_added_folder() {
    let Some((cluster, clock)) = watchful(2, |n| ["1GB", "10MB"][n]) else { return };
    let peer = &cluster.peers[0];
    let local = cluster.local("photos", &[("a", ""), ("b", "")]);
    std::fs::write(format!("{local}/a"), content(1)).expect("a file");
    std::fs::write(format!("{local}/b"), [2, 3].map(content).concat()).expect("a file");
    peer.does(&["add", "--wait", &local]);
    let cid = peer.does(&["ls", "--cid", "photos/a"]);
    peer.does(&["keep", "photos", "52w"]);
    peer.does(&["rm", "photos/a"]);
    until_looked_at(peer);
    clock.pass(2 * DAY + 60);
    becomes(true, || peer.pinned_cids().contains(&cid));
    becomes(json!([peer.id()]), || peer.json("GET", &format!("/allocations/{cid}"))["allocations"].take());
    becomes(false, || {
        peer.ctl(&["ipfs", "gc"]);
        peer.does(&["overview"]).contains("nearly full")
    });
    peer.does(&["removed", "--restore", "photos/a"]);
    assert!(peer.dav("GET photos/a", &[], "").body == content(1));
}

#[test]
#[ignore = "slow: CPU time"]
fn the_full_board_loses_its_copy_although_another_has_fewer_bytes_free() {
    let Some((cluster, clock)) = watchful(2, |n| ["10MB", "30MB"][n]) else { return };
    let [small, large] = &cluster.peers[..] else { unreachable!("two peers") };
    let cid = small.put("old", &content(1)[..250_000]);
    small.wait_status(&cid, "pinned", 2);
    small.does(&["rm", "old"]);
    let filler = Vec::from_iter((2..11).flat_map(content));
    for (board, bytes) in [(small, 8_700_000), (large, 28_300_000)] {
        board.add_bytes(
            "filler",
            &filler[..bytes],
            &["--rmin", "1", "--rmax", "1", "--allocations", &board.id(), "--wait"],
        );
    }
    until_looked_at(large);
    clock.pass(2 * DAY + 60);
    becomes(json!([small.id()]), || small.json("GET", &format!("/allocations/{cid}"))["allocations"].take());
    assert_eq!(removed(small), ["old"]);
}

#[test]
fn without_a_majority_files_can_be_read_and_writes_say_why_not() {
    let mut cluster = Cluster::of(2);
    cluster.peers[0].put("a", "there");
    cluster.peers[1].kill();
    let peer = &cluster.peers[0];
    let refused = peer.dav("PUT a", &[], "new");
    assert!(refused.status == 503 && refused.text().contains("missing: p1"), "{}", refused.text());
    assert_eq!(peer.does(&["cat", "a"]), "there");
    assert_eq!(peer.dav("PROPFIND a", &[("Depth", "0")], "").status, 207);
}

#[test]
#[ignore = "slow: CPU time"]
fn neither_another_user_nor_a_change_of_its_folder_pushes_out_a_removed_file() {
    let Some((cluster, clock)) = watchful(1, |_| "1GB") else { return };
    let peer = &cluster.peers[0];
    let ann = peer.add_user("ann", &[]);
    peer.does(&["mkdir", "-p", "Family", "Archive/sub", "Papers/sub"]);
    peer.does(&["quota", "Family", "100B"]);
    for (path, size) in [("Family/thesis", 60), ("Archive/sub/video", 200), ("Papers/sub/tax", 1)] {
        peer.put(path, vec![0; size]);
        ann.dav(peer, &format!("DELETE {path}"), &[], "");
    }
    peer.put("Family/draft", [1; 60]);
    peer.does(&["rm", "Family/draft"]);
    peer.does(&["mv", "Archive/sub", "Family"]);
    for folder in ["Family", "Papers"] {
        peer.does(&["keep", folder, "52w"]);
    }
    peer.does(&["rm", "Papers/sub"]);
    until_looked_at(peer);
    let before = removed(peer);
    clock.pass(40 * DAY);
    until_looked_at(peer);
    assert_eq!((before.len(), removed(peer)), (5, before));
}

#[test]
fn a_removed_folder_keeps_its_copies_beside_a_copy_of_one_file() {
    let cluster = Cluster::of(2);
    let peer = &cluster.peers[0];
    let pin = peer.does(&[
        "add",
        "-Q",
        "-r",
        "--rmin=2",
        "--rmax=2",
        &cluster.local("album", &[("a", "a"), ("b", "b")]),
    ]);
    peer.does(&["mkdir", "single"]);
    peer.does(&["copies", "single", "1"]);
    peer.does(&["cp", "album/a", "single"]);
    peer.does(&["rm", "album"]);
    let other = peer.put("other", "other");
    peer.does(&["copies", "other", "1"]);
    let copies =
        |cid: &str| peer.json("GET", &format!("/allocations/{cid}"))["replication_factor_min"].take();
    becomes(1, || copies(&other));
    assert_eq!(copies(&pin), 2);
}
