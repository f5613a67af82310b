//! A restore into a tree that has changed since the backup.

use crate::support;

use pinfold_base::clock::Timestamp;
use serde_json::{json, Value};
use support::clock::Clock;
use support::cluster::{Cluster, Peer, SECRET};
use support::files::becomes;
use support::logins::{opened, Login, PASSWORD};

fn back_up(cluster: &Cluster) -> String {
    let backup = cluster.local("backup", &[]);
    cluster.peers[0].does(&["backup", "--content", &backup]);
    backup
}

fn stat(peer: &Peer, path: &str) -> Value {
    peer.json("GET", &format!("/files/{path}?format=stat"))
}

fn changes(report: &Value) -> Vec<String> {
    let words = |change: &Value| {
        ["kind", "path", "detail"].map(|field| change[field].as_str().unwrap_or_default().to_owned())
    };
    report["changes"]
        .as_array()
        .expect("changes")
        .iter()
        .map(|change| words(change).join(" ").trim().to_owned())
        .collect()
}

/// The ids, places and versions of all entries, and the plain pins.
fn state(peer: &Peer) -> Vec<Value> {
    let export = peer.lines("/allocations?tree=true");
    let records = export.iter().filter_map(|pin| pin["tree"].as_array()).flatten();
    let entries =
        records.map(|record| json!([record["folder"], record["entry"]["id"], record["entry"]["version"]]));
    entries
        .chain(export.iter().filter(|pin| pin["only_requested"] != true).map(|pin| pin["cid"].clone()))
        .collect()
}

/// Restores, and checks that neither a dry run before it nor a second run changes anything. Returns the
/// changes that the restore reported.
fn restore(peer: &Peer, args: &[&str]) -> Vec<String> {
    let run = |flags: &[&str]| {
        let (code, report) = peer.report(&[&["restore"], args, flags].concat());
        assert_eq!(code, 0, "{report}");
        report
    };
    let before = state(peer);
    let plan = run(&["--dry-run"]);
    assert_eq!(state(peer), before);
    let done = run(&[]);
    assert_eq!(done["entries"], plan["entries"], "{plan}");
    assert!(changes(&done).iter().all(|change| changes(&plan).contains(change)), "{plan} {done}");
    let after = state(peer);
    let again = run(&[]);
    assert_eq!((&again["entries"], &again["added"], state(peer)), (&json!(0), &json!(0), after));
    changes(&done)
}

fn removed(peer: &Peer) -> Vec<Value> {
    peer.json("GET", "/removed")["results"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|item| item["path"].clone())
        .collect()
}

#[test]
fn what_is_missing_comes_back_and_what_is_live_stays() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.does(&["add", &cluster.local("docs", &[("a", "a"), ("sub/b", "b")])]);
    peer.does(&["mkdir", "trip"]);
    for path in ["trip/stays", "trip/gone", "note", "note%20(2)", "moved", "trash"] {
        peer.put(path, path);
    }
    peer.does(&["rm", "trash"]);
    let backup = back_up(&cluster);
    peer.does(&["mv", "trip", "holiday"]);
    peer.does(&["mv", "moved", "holiday/here"]);
    peer.does(&["rm", "holiday/gone", "note (2)"]);
    peer.does(&["removed", "--empty"]);
    peer.put("note", "newer");
    peer.does(&["mv", "docs", "old"]);
    peer.does(&["rm", "old"]);

    let plan = peer.does(&["restore", &backup, "--dry-run"]);
    assert!(plan.contains("trip/gone: comes back\n") && plan.contains("trash: returns to Removed"), "{plan}");
    let listed = restore(peer, &[&backup]);
    assert_eq!(listed, ["moved moved holiday/here", "moved trip holiday", "renamed note note (3)"]);
    assert_eq!(peer.names(""), ["docs", "holiday", "note", "note (2)", "note (3)", "trip"]);
    assert_eq!([peer.names("holiday"), peer.names("trip")].concat(), ["here", "stays", "gone"]);
    assert_eq!(removed(peer), ["trash"]);
    peer.does(&["ipfs", "gc"]);
    assert_eq!(
        peer.does(&["cat", "docs/a", "docs/sub/b", "trip/gone", "note", "note (3)"]),
        "abtrip/gonenewernote"
    );
}

#[test]
fn an_unpinned_folder_comes_back_and_an_ordinary_file_does_not_depend_on_an_added_one() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let folder = peer.does(&["add", "-Q", &cluster.local("docs", &[("a", "a")])]);
    let file = peer.put("note", "milk");
    let backup = back_up(&cluster);
    peer.does(&["rm", "note"]);
    peer.does(&["removed", "--empty"]);
    peer.does(&["pin", "rm", &folder]);
    let local = cluster.local("local", &[("note", "milk")]);
    assert_eq!(peer.does(&["add", "-Q", &format!("{local}/note")]), file);
    restore(peer, &[&backup]);
    assert_eq!(stat(peer, "docs")["cid"], *folder);
    peer.ctl(&["pin", "rm", &file]);
    peer.does(&["ipfs", "gc"]);
    assert_eq!(peer.does(&["cat", "docs/a", "note"]), "amilk");
}

#[test]
fn a_pin_whose_files_are_there_under_other_pins_is_not_left_behind() {
    let (source, target) = (Cluster::of(1), Cluster::of(1));
    source.peers[0].does(&["add", &source.local("docs", &[("a", "a")])]);
    let other = &target.peers[0];
    other.does(&["mkdir", "docs"]);
    let file = other.put("docs/a", "a");
    restore(other, &[&back_up(&source)]);
    assert_eq!(other.pinned_cids(), [file]);
}

#[test]
fn a_plain_pin_that_was_made_since_stays_when_its_file_comes_back() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let file = peer.put("note", "milk");
    peer.does(&["share", "note"]);
    let backup = back_up(&cluster);
    peer.json("POST", &format!("/pins/{file}"));
    peer.does(&["rm", "note"]);
    restore(peer, &[&backup]);
    assert_ne!(peer.lines("/allocations?tree=true")[0]["only_requested"], true);
}

#[test]
fn only_the_claims_that_have_expired_are_dropped() {
    let source = Cluster::of(1);
    let peer = &source.peers[0];
    let file = peer.put("f", "stays");
    let local = source.local("local", &[("pinned", "pinned"), ("added", "added")]);
    let pinned = peer.does(&["add", "-Q", "--no-pin", &format!("{local}/pinned")]);
    let added = peer.does(&["add", "-Q", &format!("{local}/added")]);
    for cid in [&file, &pinned, &added] {
        peer.does(&["pin", "add", "--expire-in", "1h", "--name", "brief", cid]);
    }
    let backup = back_up(&source);

    let Some(clock) = Clock::new(source.folder.path()) else { return };
    clock.set(7_200);
    let mut other = Peer::init(source.path("other"), "other", SECRET);
    clock.start(&mut other);
    let mut command = support::cluster::pinfold();
    clock.of(command.args(["-c", other.path(), "restore", &backup]));
    let done = command.output().expect("it runs");
    assert!(
        done.status.success() && String::from_utf8_lossy(&done.stderr).contains("added: has expired"),
        "{done:?}"
    );
    assert_eq!((other.names(""), other.read("f")), (vec!["f".to_owned()], "stays".to_owned()));
    let [pin] = &other.lines("/allocations?tree=true")[..] else { panic!("{:?}", other.pinned_cids()) };
    assert_eq!(
        [&pin["cid"], &pin["name"], &pin["only_requested"]],
        [&json!(file), &json!("f"), &json!(true)]
    );
}

#[test]
fn settings_tokens_moves_and_charges_come_back_to_a_folder_that_was_made_again() {
    let (source, target) = (opened(), opened());
    let (peer, other) = (&source.peers[0], &target.peers[0]);
    peer.does(&["mkdir", "Backups"]);
    for setting in
        [["quota", "Backups", "1MB"], ["keep", "Backups", "52w"], ["keep", "/", "9d"], ["copies", "/", "all"]]
    {
        peer.does(&setting);
    }
    let token = Login::named(peer, &["laptop", "--folder", "Backups", "--append-only"]);
    peer.put("Backups/deleted", "12345");
    assert_eq!(token.dav(peer, "DELETE Backups/deleted", &[], "").status, 204);
    peer.put("Backups/first", "renamed twice");
    let before = Timestamp::now();
    peer.does(&["mv", "Backups/first", "Backups/second"]);
    peer.does(&["mv", "Backups/second", "third"]);
    let backup = back_up(&source);

    other.does(&["mkdir", "Backups"]);
    other.does(&["copies", "/", "1"]);
    let mut listed = restore(other, &[&backup]);
    listed.sort();
    let expected = [
        "kept_setting / number of copies",
        "setting / time in Removed",
        "setting Backups quota",
        "setting Backups time in Removed",
    ];
    assert_eq!(listed, expected);
    let settings =
        |peer: &Peer| ["quota", "keep", "history"].map(|field| stat(peer, "Backups")[field].clone());
    assert_eq!(settings(other), settings(peer));
    assert_eq!([&stat(other, "Backups")["history"], &stat(other, "")["copies"]], [5, 1]);
    assert_eq!(token.dav(other, "PUT Backups/new", &[], "new").status, 201);
    other.json("POST", &format!("/rewind/?to={before}"));
    assert_eq!(other.read("Backups/first"), "renamed twice");
}

#[test]
fn a_restore_adds_the_moves_of_entries_that_an_earlier_one_has_brought() {
    let (source, target) = (Cluster::of(1), Cluster::of(1));
    let (peer, other) = (&source.peers[0], &target.peers[0]);
    peer.put("first", "renamed");
    let before = Timestamp::now();
    peer.runs("mv first second");
    // This leaves what an interrupted restore does: the entry without its moves.
    let mut pins = peer.lines("/allocations?tree=true");
    for record in pins.iter_mut().filter_map(|pin| pin["tree"].as_array_mut()).flatten() {
        record.as_object_mut().expect("a record").remove("moves");
    }
    let list = String::from_iter(pins.iter().map(|pin| format!("{pin}\n")));
    other.does(&["pin", "import", &format!("{}/list", target.local("export", &[("list", &list)]))]);
    assert_eq!(other.names(""), ["second"]);
    restore(other, &[&back_up(&source)]);
    other.json("POST", &format!("/rewind/?to={before}"));
    assert_eq!(other.read("first"), "renamed");
}

#[test]
fn a_file_that_is_over_the_quota_holds_up_no_other() {
    let (source, target) = (Cluster::of(1), Cluster::of(1));
    let (peer, other) = (&source.peers[0], &target.peers[0]);
    let large = "x".repeat(2_000);
    peer.does(&[
        "add",
        &source.local("docs", &[("a", "a"), ("b", &large), ("sub/c", &large), ("sub/d", "d")]),
    ]);
    peer.put("note", "milk");
    other.does(&["mkdir", "docs"]);
    other.does(&["quota", "docs", "1kB"]);
    let (code, report) = other.report(&["restore", &back_up(&source)]);
    let failed = report["missing"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|line| line.as_str().expect("a line").split_once(": this would exceed"));
    assert_eq!(
        (code, failed.map(|line| line.expect("the cause").0).collect()),
        (1, vec!["docs/b", "docs/sub/c"])
    );
    assert_eq!(other.does(&["cat", "docs/a", "docs/sub/d", "note"]), "admilk");
}

#[test]
#[ignore = "slow: CPU time"]
fn nothing_that_comes_back_opens_to_more_people() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    peer.add_user("ann", &["--role", "member"]);
    for folder in ["ann/trip", "Taxes", "Family", "Family/lists"] {
        peer.does(&["mkdir", folder]);
    }
    peer.does(&["access", "Taxes", "--write", "ann"]);
    for path in ["ann/trip/private", "Taxes/2026", "Family/lists/shopping"] {
        peer.put(path, path);
    }
    let backup = back_up(&cluster);
    peer.does(&["rm", "ann/trip/private", "Taxes"]);
    peer.does(&["removed", "--empty"]);
    peer.does(&["mkdir", "Taxes"]);
    peer.does(&["mv", "ann/trip", "Family/trip"]);
    peer.does(&["mv", "Family/lists", "ann/lists"]);
    peer.put("ann/lists/presents", "secret");
    peer.does(&["rm", "ann/lists"]);

    assert_eq!(peer.report(&["restore", &backup]).0, 0);
    assert_eq!(
        [peer.names("Family/trip"), peer.names("Taxes"), peer.names("Family/lists")].concat(),
        ["shopping"]
    );
    assert_eq!(peer.does(&["cat", "ann/trip/private", "Taxes (2)/2026"]), "ann/trip/privateTaxes/2026");
    assert_eq!(stat(peer, "Taxes%20(2)")["access"]["users"], json!({ "ann": "write" }));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_new_user_gets_nothing_of_an_earlier_one_of_that_name() {
    let source = opened();
    let peer = &source.peers[0];
    peer.add_user("kim", &["--role", "member"]);
    peer.does(&["mkdir", "Club"]);
    peer.does(&["access", "Club", "--read", "kim"]);
    for path in ["kim/diary", "kim/deleted", "Club/minutes"] {
        peer.put(path, path);
    }
    peer.does(&["rm", "kim/deleted"]);
    let backup = back_up(&source);
    let assert_inherits_nothing = |peer: &Peer, old_folder: &str| {
        let kim = Login::basic("kim", PASSWORD);
        let top = kim.json(peer, "GET /files/", "");
        assert_eq!(
            (top["entries"].as_array().map(Vec::len), &top["entries"][0]["files"]),
            (Some(1), &json!(0)),
            "{top}"
        );
        assert_eq!(kim.json(peer, "GET /removed", "")["count"], 0);
        assert_eq!(peer.does(&["cat", &format!("{old_folder}/diary")]), "kim/diary");
    };

    let later = opened();
    later.peers[0].does(&["restore", "--no-accounts", &backup]);
    let added = later.peers[0].with_password(&["user", "add", "kim", "--role", "member"], PASSWORD);
    assert!(String::from_utf8_lossy(&added.stderr).contains("now \"kim (removed)\""), "{added:?}");
    assert_inherits_nothing(&later.peers[0], "kim (removed)");

    let earlier = opened();
    earlier.peers[0].add_user("kim", &["--role", "member"]);
    assert_eq!(restore(&earlier.peers[0], &["--no-accounts", &backup]), ["ownerless kim (2)"]);
    assert_inherits_nothing(&earlier.peers[0], "kim (2)");

    peer.does(&["user", "rm", "kim", "--remove-folder"]);
    peer.does(&["removed", "--empty"]);
    peer.add_user("kim", &["--role", "member"]);
    peer.does(&["restore", "--accounts", &backup]);
    assert_inherits_nothing(peer, "kim (2)");

    // Whoever sets up their account again after losing everything gets their files.
    let again = opened();
    let kim = again.peers[0].add_user("kim", &[]);
    again.peers[0].does(&["restore", "--accounts", &backup]);
    assert_eq!(kim.dav(&again.peers[0], "GET kim/diary", &[], "").text(), "kim/diary");
}

fn recover(peer: &mut Peer) {
    peer.stop();
    peer.does(&["state", "recover", "--yes", "--force"]);
    peer.start(&["daemon"]);
}

fn with_a_diary() -> Cluster {
    let cluster = opened();
    cluster.peers[0].add_user("ann", &["--role", "member"]);
    cluster.peers[0].put("ann/diary", "dear diary");
    cluster
}

fn assert_another_ann_gets_no_diary(peer: &Peer, backup: &str) {
    peer.does(&["user", "rm", "ann", "--remove-folder"]);
    peer.does(&["removed", "--empty"]);
    let ann = peer.add_user("ann", &["--role", "member"]);
    peer.does(&["restore", "--accounts", backup]);
    for path in ["ann/diary", "ann%20(2)/diary"] {
        assert_eq!(ann.dav(peer, &format!("GET {path}"), &[], "").status, 404, "{path}");
    }
    assert_eq!(peer.does(&["cat", "ann (2)/diary"]), "dear diary");
}

#[test]
fn a_backup_from_before_recoveries_is_still_of_this_cluster() {
    let mut cluster = with_a_diary();
    let backup = back_up(&cluster);
    let peer = &mut cluster.peers[0];
    recover(peer);
    recover(peer);
    peer.does(&["rm", "ann/diary"]);
    peer.does(&["restore", &backup]);
    assert_eq!(peer.does(&["cat", "ann/diary"]), "dear diary");
    assert_another_ann_gets_no_diary(peer, &backup);
}

#[test]
fn a_backup_from_after_a_recovery_is_of_the_cluster_that_was_left_behind_too() {
    let mut cluster = with_a_diary();
    recover(&mut cluster.peers[0]);
    let backup = back_up(&cluster);
    let peer = &mut cluster.peers[0];
    peer.stop();
    std::fs::remove_dir_all(peer.folder.join("raft")).expect("the recovered data");
    std::fs::rename(peer.folder.join("raft.before-recover.0"), peer.folder.join("raft"))
        .expect("the earlier data");
    peer.start(&["daemon"]);
    assert_another_ann_gets_no_diary(peer, &backup);
}

#[test]
fn a_list_without_content_does_not_undo_the_pruning_of_a_folder() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let folder = peer.does(&["add", "-Q", &cluster.local("docs", &[("a", "a"), ("b", "b")])]);
    let list = cluster.local("list", &[]);
    peer.does(&["backup", &list]);
    peer.does(&["rm", "docs/a"]);
    peer.does(&["removed", "--empty"]);
    becomes(false, || peer.pinned_cids().contains(&folder));
    peer.does(&["ipfs", "gc"]);
    peer.does(&["restore", &list]);
    assert!(!peer.pinned_cids().contains(&folder));
    becomes(["docs/a"], || {
        peer.lines("/health/files?lost=true").iter().map(|file| file["path"].clone()).collect::<Vec<_>>()
    });
}
