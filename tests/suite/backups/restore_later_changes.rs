//! A restore into a cluster whose claims, sharing or users have changed since the backup.

use crate::support::cluster::{cid_of, ok, run, Cluster, Peer};
use crate::support::files::becomes;
use crate::support::logins::{opened, Login, PASSWORD};
use pinfold_base::clock::Timestamp;

fn back_up(cluster: &Cluster) -> String {
    let backup = cluster.local("backup", &[]);
    cluster.peers[0].does(&["backup", "--content", &backup]);
    backup
}

fn delete(board: &Peer, path: &str) {
    board.does(&["rm", path]);
    board.does(&["removed", "--empty"]);
}

#[test]
fn a_weaker_claim_does_not_stand_in_for_the_saved_one() {
    let cluster = Cluster::of(1);
    let (board, plain) = (&cluster.peers[0], cid_of(1));
    board.does(&["pin", "add", "--ns", &plain]);
    board.add_bytes("twin", 1_u64.to_be_bytes(), &["--cid-version=1"]);
    let shortened = [board.add_bytes("added", "for good", &[]), board.put("file", "for long")];
    board.does(&["pin", "add", "--ns", "--expire-in=999h", &shortened[1]]);
    let expiries = || {
        shortened.each_ref().map(|cid| board.json("GET", &format!("/allocations/{cid}"))["expire_at"].take())
    };
    let (before, backup) = (expiries(), back_up(&cluster));
    board.does(&["pin", "rm", "--ns", &plain]);
    for cid in &shortened {
        board.does(&["pin", "add", "--ns", "--expire-in=1h", cid]);
    }
    board.runs("mv added renamed");
    board.does(&["restore", &backup]);
    delete(board, "twin");
    assert!(board.pinned_cids().contains(&plain));
    assert_eq!(expiries(), before);
}

#[test]
fn nothing_comes_back_into_a_folder_that_was_shared_since() {
    let cluster = Cluster::of(1);
    let (board, folders) = (&cluster.peers[0], ["Always", "Linked", "Marked", "Offered", "Removed"]);
    for folder in folders {
        board.does(&["mkdir", folder]);
        board.put(&format!("{folder}/passport"), folder);
    }
    board.does(&["public", "Always"]);
    board.runs("mirror offer Always");
    let backup = back_up(&cluster);
    folders.into_iter().for_each(|folder| delete(board, &format!("{folder}/passport")));
    board.does(&["public", "Marked"]);
    board.does(&["share", "--follow", "Linked"]);
    let link = board.json("POST", "/links?file=Removed&follow=true");
    board.runs("mirror offer Offered; rm Removed");
    for _ in 0..2 {
        board.does(&["restore", &backup]);
        assert_eq!(folders.map(|folder| board.names(folder).len()), [1, 0, 0, 0, 1]);
        assert_eq!(board.request("GET", link["path"].as_str().unwrap()).unwrap().0, 404);
        assert_eq!((board.names("").len(), board.read("Marked%20(2)/passport")), (8, "Marked".to_owned()));
    }
}

#[test]
fn a_namesake_shares_neither_tokens_nor_files_with_the_removed_user() {
    let cluster = opened();
    let board = &cluster.peers[0];
    board.add_user("admin", &[]);
    board.add_user("kim", &[]);
    let (created, token) = (Timestamp::now().secs, Login::named(board, &["phone", "--user=kim"]));
    board.put("kim/diary", "of the first");
    let backup = back_up(&cluster);
    board.does(&["user", "rm", "kim"]);
    delete(board, &board.names("").pop().unwrap());
    becomes(true, || Timestamp::now().secs > created);
    board.add_user("kim", &[]);
    std::fs::copy(format!("{backup}/pinset-000001.ndjson"), format!("{backup}/copy.ndjson")).unwrap();
    board.does(&["restore", &format!("{backup}/copy.ndjson")]);
    let (_, report) = board.report(&["restore", "--accounts", &backup]);
    assert!(report["notes"].to_string().contains("belongs to a new user"), "{report}");
    assert_eq!((board.names("kim").len(), token.status(board.rest(), "GET /files/kim")), (0, 401));
}

#[test]
fn a_removed_file_keeps_the_restriction_that_its_folder_got_later() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let (ann, guest) = (board.add_user("ann", &[]), board.add_user("gus", &["--role=guest"]));
    board.does(&["mkdir", "Taxes"]);
    board.put("Taxes/return", "figures");
    board.does(&["rm", "Taxes/return"]);
    board.does(&["access", "Taxes", "--write=ann"]);
    let backup = back_up(&cluster);
    delete(board, "Taxes");
    board.does(&["restore", "--only=Taxes/return", &backup]);
    assert_eq!(
        [&ann, &guest].map(|login| login.ask(board, "GET /removed", "").1.contains("return")),
        [true, false]
    );
}

#[test]
fn a_backup_in_the_middle_of_a_restore_does_not_replace_the_whole_one() {
    let mut cluster = Cluster::of(1);
    cluster.peers[0].split_batches();
    let board = &cluster.peers[0];
    board.put("photo", "a photo");
    board.put("other", "stays");
    let backup = back_up(&cluster);
    delete(board, "photo");
    assert!(!board.stopping_after(1, || board.ctl(&["restore", &backup])).status.success());
    board.does(&["backup", "--content", "--keep=1", &backup]);
    board.refuses(&["restore", &backup], "pinset-000001.ndjson instead of the folder");
    board.does(&["restore", &format!("{backup}/pinset-000001.ndjson")]);
    assert_eq!(board.read("photo"), "a photo");
}

#[test]
fn importing_the_state_makes_no_plain_pin_of_what_only_a_link_kept() {
    let mut cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    let (cid, _) = (board.put("diary", "private"), board.put("other", "other"));
    let link = board.json("POST", "/links?file=diary");
    delete(board, "diary");
    let (backup, board) = (back_up(&cluster), &mut cluster.peers[0]);
    board.stop();
    board.does(&["state", "import", "-f", &format!("{backup}/pinset-000001.ndjson")]);
    board.start(&["daemon"]);
    assert!(!board.pinned_cids().contains(&cid));
    board.does(&["restore", &backup]);
    assert!(board.request("GET", link["path"].as_str().unwrap()).unwrap().0 < 400);
}

#[test]
fn a_folder_brings_nothing_that_it_got_elsewhere_into_a_public_one() {
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    board.runs("mkdir Site Site/trip Work; public Site");
    board.put("Site/trip/map", "a map");
    let backup = back_up(&cluster);
    board.runs("mv Site/trip Work");
    board.put("Work/trip/passport", "private");
    board.runs(&format!("rm Work/trip; restore {backup}"));
    assert_eq!(board.names("Site/trip"), ["map"]);
}

#[test]
fn a_removed_folder_keeps_its_later_restriction() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let (ann, guest) = (board.add_user("ann", &[]), board.add_user("gus", &["--role=guest"]));
    board.runs("mkdir Docs");
    board.put("Docs/will", "figures");
    board.runs(&format!("access Docs --write=ann; rm Docs; mkdir Docs; restore {}", back_up(&cluster)));
    assert!(board.names("Docs").is_empty());
    assert_eq!(
        [ann, guest].map(|login| login.status(board.rest(), "GET /files/Docs%20(2)/will")),
        [200, 404]
    );
}

#[test]
fn a_file_keeps_its_private_mark_without_its_plain_pin() {
    let (cluster, fresh) = (Cluster::of(1), Cluster::of(1));
    let (cid, board) = (cluster.peers[0].put("diary", "private"), &fresh.peers[0]);
    cluster.peers[0].runs(&format!("pin add --ns {cid}; private {cid}"));
    board.does(&["restore", "--only=diary", &back_up(&cluster)]);
    assert_eq!(board.json("GET", &format!("/allocations/{cid}"))["metadata"]["pinfold.public"], "false");
}

#[test]
fn a_saved_mark_or_link_covers_no_other_files() {
    let (cluster, fresh) = (Cluster::of(1), Cluster::of(1));
    let (old, new) = (&cluster.peers[0], &fresh.peers[0]);
    old.runs("mkdir Site");
    for file in ["Site/page", "Site/passport"] {
        old.put(file, file);
    }
    new.runs(&format!("restore {}; mkdir Photos", back_up(&cluster)));
    delete(old, "Site/passport");
    old.runs("public Site; share --follow Site; mkdir Photos; share --follow Photos");
    let (code, report) = new.report(&["restore", &back_up(&cluster)]);
    assert_eq!((code, report["missing"].as_array().unwrap().len()), (1, 3), "{report}");
    assert_eq!(new.json("GET", "/links"), serde_json::json!([]));
}

#[test]
fn a_restored_pin_is_still_known_to_hold_a_deleted_file() {
    let (cluster, fresh) = (Cluster::of(1), Cluster::of(1));
    let (board, local) = (&cluster.peers[0], cluster.local("album", &[("kept", "kept"), ("gone", "gone")]));
    // The plain pin keeps the leader from pruning the folder.
    board.runs(&format!(
        "rm album/gone; pin add --ns {}; removed --empty",
        board.does(&["add", "-Q", &local])
    ));
    let is_noted = |board: &Peer| board.request("GET", "/backup").unwrap().1.contains("beside_deleted");
    becomes(true, || is_noted(board));
    fresh.peers[0].does(&["restore", &back_up(&cluster)]);
    assert!(is_noted(&fresh.peers[0]));
}

#[test]
fn a_saved_mark_link_or_offer_covers_no_file_that_has_taken_the_place_of_another() {
    let (cluster, fresh) = (Cluster::of(1), Cluster::of(1));
    let (old, new) = (&cluster.peers[0], &fresh.peers[0]);
    old.runs("mkdir Site Drafts");
    old.put("Site/passport", "short");
    old.put("Drafts/page", "a longer page");
    let backup = back_up(&cluster);
    new.does(&["restore", &backup]);
    old.runs(
        "mv Site/passport Drafts; mv Drafts/page Site; public Site; share --follow Site; mirror offer Site",
    );
    old.does(&["backup", "--content", "--secrets", &backup]);
    let (code, report) = new.report(&["restore", &backup]);
    assert_eq!((code, report["missing"].as_array().unwrap().len()), (1, 3), "{report}");
    assert_eq!(new.json("GET", "/links"), serde_json::json!([]));
    assert_eq!(new.json("GET", "/mirrors")["sources"][0]["offered"], false);
}

#[test]
fn a_folder_that_was_moved_into_a_restricted_one_does_not_come_back_open() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let (ann, guest) = (board.add_user("ann", &[]), board.add_user("gus", &["--role=guest"]));
    board.runs("mkdir Moved Removed Vault; access Vault --write=ann");
    board.put("Moved/will", "one");
    board.put("Removed/will", "another");
    let backup = back_up(&cluster);
    board.runs(&format!(
        "mv Moved Vault; mv Removed Vault; rm Vault/Moved/will Vault/Removed; restore {backup}"
    ));
    for folder in ["Moved", "Removed"] {
        let request = format!("GET /files/{folder}/will");
        assert_eq!([&ann, &guest].map(|login| login.status(board.rest(), &request)), [200, 404], "{folder}");
    }
}

#[test]
fn a_saved_link_shows_no_folder_that_had_its_present_name() {
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    board.runs("mkdir Trip; mkdir Clean");
    board.put("Trip/passport", "private");
    let link = board.json("POST", "/links?file=Clean&follow=true");
    let backup = back_up(&cluster);
    board.runs("rm Trip; mv Clean Trip");
    board.does(&["restore", &backup]);
    assert!(board.names("Trip").is_empty(), "{link}");
    assert_eq!(board.read("Trip%20(2)/passport"), "private");
}

#[test]
fn a_folder_that_has_lost_its_expiry_gets_its_files_back() {
    let cluster = Cluster::of(1);
    let (board, local) = (&cluster.peers[0], cluster.local("trip", &[("a", "one"), ("b", "two")]));
    let cid = board.does(&["add", "-Q", &local]);
    board.does(&["pin", "add", "--ns", "--expire-in=5s", &cid]);
    let expiry = Timestamp::now().secs + 5;
    let backup = back_up(&cluster);
    assert_eq!(board.does(&["add", "-Q", &local]), cid);
    delete(board, "trip/a");
    becomes(true, || Timestamp::now().secs > expiry);
    board.does(&["restore", &backup]);
    assert_eq!(board.names("trip"), ["a", "b"]);
}

#[test]
fn a_backup_from_another_machine_gives_a_namesake_no_rights() {
    let cluster = opened();
    let (board, backup) = (&cluster.peers[0], cluster.local("backup", &[]));
    board.add_user("ann", &[]);
    board.add_user("gus", &["--role=member"]);
    board.runs("mkdir Tax; access Tax --write=ann --read=gus");
    board.put("Tax/form", "private");
    let (host, login) = (format!("/ip4/127.0.0.1/tcp/{}", board.rest().port()), format!("ann:{PASSWORD}"));
    ok(run(["--host", &host, "--force-http", "--basic-auth", &login, "backup", "--content", &backup]));
    let taken = Timestamp::now().secs;
    delete(board, "Tax");
    board.runs("user rm gus");
    becomes(true, || Timestamp::now().secs > taken);
    let gus = board.add_user("gus", &["--role=member"]);
    board.does(&["restore", &backup]);
    assert_eq!(
        (board.read("Tax/form").as_str(), gus.dav(board, "GET Tax/form", &[], "").status),
        ("private", 404)
    );
}

#[test]
fn a_file_that_was_ordinary_in_a_later_backup_outlasts_the_unpin_of_its_folder() {
    let cluster = Cluster::of(1);
    let (board, later) = (&cluster.peers[0], cluster.local("later", &[]));
    let folder = board.does(&["add", "-Q", &cluster.local("album", &[("a", "one"), ("b", "two")])]);
    let earlier = back_up(&cluster);
    delete(board, "album/a");
    board.does(&["backup", "--content", &later]);
    delete(board, "album");
    board.runs(&format!("restore {earlier}; restore {later}; pin rm --no-status {folder}"));
    assert_eq!(board.read("album/b"), "two");
}
