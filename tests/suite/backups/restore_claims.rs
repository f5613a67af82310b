//! A restore that stops keeps what it has read, and shows it to nobody.

use crate::support::browser::Browser;
use crate::support::clock::Clock;
use crate::support::cluster::{Cluster, Peer};
use crate::support::damage::only_archive;
use crate::support::files::becomes;
use crate::support::logins::{open_to_users, Login};
use serde_json::json;

/// Returns a backup, and the CID of its file, for which a restore has stopped before it made the entry.
fn stopped_restore() -> (Cluster, String, String) {
    restore_stopped_after(3)
}

/// The commits begin the restore, hide the file, and claim it.
fn restore_stopped_after(commits: usize) -> (Cluster, String, String) {
    let mut cluster = Cluster::with(1, |_, config| {
        open_to_users(config);
        config["cluster"]["state_sync_interval"] = json!("200ms");
    });
    cluster.peers[0].split_batches();
    let (peer, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    peer.add_user("ann", &[]);
    let cid = peer.put("ann/diary", "dear diary");
    peer.does(&["backup", "--content", &backup]);
    peer.does(&["rm", "ann/diary"]);
    peer.does(&["removed", "--empty"]);
    assert!(!survives_a_collection(peer, &cid));
    peer.stopping_after(commits, || peer.refuses(&["restore", &backup], "PINFOLD_TEST_COMMITS"));
    (cluster, backup, cid)
}

fn survives_a_collection(peer: &Peer, cid: &str) -> bool {
    peer.does(&["ipfs", "gc"]);
    Login::default().status(peer.proxy(), &format!("POST /api/v0/block/stat?offline=true&arg={cid}")) == 200
}

fn is_unfinished(peer: &Peer) -> bool {
    String::from_utf8_lossy(&peer.ctl(&["overview"]).stdout).contains("an unfinished restore keeps 1")
}

#[test]
fn a_stopped_restore_is_in_no_list_and_continues_without_reading_again() {
    let (cluster, backup, cid) = stopped_restore();
    let peer = &cluster.peers[0];
    let reader = Login::named(peer, &["monitor", "--read-only"]);
    for login in [&reader, &Login::default()] {
        for list in ["/allocations", "/pins", "/pins/search", "/allocations?tree=true"] {
            let (status, text) = login.ask(peer, &format!("GET {list}"), "");
            assert!(status < 300 && !text.contains(&cid), "{list}: {text}");
        }
    }
    assert_eq!(reader.status(peer.rest(), &format!("GET /ipfs/{cid}")), 403);
    peer.wait_status(&cid, "pinned", 1);
    assert!(survives_a_collection(peer, &cid) && is_unfinished(peer));
    std::fs::remove_file(only_archive(&backup)).unwrap();
    peer.does(&["restore", &backup]);
    assert!(peer.read("ann/diary") == "dear diary" && !is_unfinished(peer));
    peer.does(&["rm", "ann/diary"]);
    peer.does(&["removed", "--empty"]);
    assert!(!survives_a_collection(peer, &cid));
}

#[test]
fn a_stopped_restore_can_be_discarded() {
    let (cluster, _, cid) = stopped_restore();
    let peer = &cluster.peers[0];
    assert_eq!(peer.ctl(&["restore"]).status.code(), Some(2));
    peer.refuses(&["pin", "rm", &cid], "restore --discard");
    let said = peer.ctl(&["restore", "--discard"]);
    assert!(said.status.success() && said.stdout == b"discarded 1 unfinished restore\n", "{said:?}");
    assert!(String::from_utf8_lossy(&said.stderr).contains("ipfs gc`"), "{said:?}");
    assert!(!survives_a_collection(peer, &cid) && !is_unfinished(peer));
    assert!(peer.ctl(&["restore", "--discard"]).stderr.is_empty());
}

#[test]
#[ignore = "slow: CPU time"]
fn the_page_discards_a_stopped_restore() {
    let Some(browser) = Browser::open() else { return };
    let (cluster, _, cid) = stopped_restore();
    let peer = &cluster.peers[0];
    browser.visit(&format!("{}/#/boards", peer.url()));
    ["Discard the restore …", "Discard"].iter().for_each(|label| browser.click(label));
    becomes(false, || survives_a_collection(peer, &cid));
}

#[test]
fn a_stopped_restore_ends_after_a_week() {
    let (mut cluster, _, cid) = stopped_restore();
    let Some(clock) = Clock::new(&cluster.path("")) else { return };
    let peer = &mut cluster.peers[0];
    peer.kill();
    clock.start(peer);
    clock.set(6 * 24 * 3_600);
    peer.wait_rounds("tree-expiry", 2);
    assert!(survives_a_collection(peer, &cid));
    clock.set(8 * 24 * 3_600);
    becomes(false, || survives_a_collection(peer, &cid));
}

#[test]
fn a_restore_that_stops_inside_an_added_folder_hides_its_files_and_continues_there() {
    let mut cluster = Cluster::with(1, |_, config| open_to_users(config));
    cluster.peers[0].split_batches();
    let (peer, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    let text = String::from_iter((0..100).map(|day| format!("dear diary, {day:>4}")));
    peer.add_user("ann", &[]);
    peer.does(&["add", "--chunker=size-16", &cluster.local("Diary", &[("2026", &text)])]);
    peer.does(&["mv", "Diary", "ann"]);
    let stat = peer.json("GET", "/files/ann/Diary/2026?format=stat");
    let (cid, reader) = (stat["cid"].as_str().unwrap(), Login::named(peer, &["monitor", "--read-only"]));
    peer.does(&["removed", "--empty"]);
    peer.does(&["backup", "--content", &backup]);
    peer.does(&["rm", "ann/Diary"]);
    peer.does(&["removed", "--empty"]);
    becomes(false, || survives_a_collection(peer, cid));
    peer.stopping_after(2, || peer.refuses(&["restore", &backup], "PINFOLD_TEST_COMMITS"));
    assert_eq!(reader.status(peer.rest(), &format!("GET /ipfs/{cid}")), 403);
    let mut archive = std::fs::read(only_archive(&backup)).unwrap();
    let day = archive.windows(16).position(|block| block == b"dear diary,   50").unwrap();
    archive[day] = b'?';
    std::fs::write(only_archive(&backup), archive).unwrap();
    peer.does(&["restore", &backup]);
    assert!(survives_a_collection(peer, cid));
    assert_eq!(peer.read("ann/Diary/2026"), text);
}

#[test]
fn a_file_is_hidden_before_it_is_claimed() {
    let (cluster, _, cid) = restore_stopped_after(2);
    let peer = &cluster.peers[0];
    peer.says(&["overview"], "an unfinished restore");
    assert_eq!(
        Login::named(peer, &["monitor", "--read-only"]).status(peer.rest(), &format!("GET /ipfs/{cid}")),
        403
    );
}

#[test]
#[ignore = "slow: CPU time"]
fn another_backup_without_a_manifest_does_not_end_a_stopped_restore() {
    let mut cluster = Cluster::of(1);
    cluster.peers[0].split_batches();
    let peer = &cluster.peers[0];
    let [(first, cid), (second, _)] = ["first", "second"].map(|name| {
        let (cid, backup) = (peer.put(name, name), cluster.local(name, &[]));
        peer.runs(&format!("backup --content {backup}; rm {name}; removed --empty"));
        assert!(!survives_a_collection(peer, &cid));
        std::fs::rename(format!("{backup}/pinset-000001.ndjson"), format!("{backup}/copy.ndjson")).unwrap();
        (format!("{backup}/copy.ndjson"), cid)
    });
    for commits in (1..).take_while(|_| !survives_a_collection(peer, &cid)) {
        peer.stopping_after(commits, || peer.refuses(&["restore", &first], "PINFOLD_TEST_COMMITS"));
    }
    peer.does(&["restore", &second]);
    assert_eq!(peer.does(&["restore", "--discard"]), "discarded 1 unfinished restore");
}
