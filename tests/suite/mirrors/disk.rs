//! Mirrors that are updated from a disk.

use crate::support::cluster::Cluster;
use crate::support::damage::overwrite;
use crate::support::files::becomes;
use crate::support::kubo::KuboDaemon;
use crate::support::mirrors::Sites;
use crate::support::recovery::noise;
use serde_json::{json, Value};

#[test]
fn a_mirror_follows_its_source_and_a_trip_carries_only_what_is_new() {
    let sites = Sites::new(&[("log", "one"), ("north/bay", "a bay"), ("gone", "soon"), ("kind", "a file")]);
    let (harbour, boat) = sites.boards();
    harbour.dav("PUT Charts/north/film", &[("X-OC-Mtime", "1000000000")], noise(1, 600_000));
    assert_eq!(sites.trip(), "updated");
    sites.assert_equal();
    assert_eq!(boat.tree_of("Charts")["/north/film"].0, 1_000_000_000);
    let first = sites.copy_stick("first");
    harbour.put("Charts/log", "two");
    for command in [
        &["mv", "Charts/north/film", "Charts/film"][..],
        &["rm", "Charts/gone", "Charts/kind"],
        &["mkdir", "Charts/kind"],
    ] {
        harbour.does(command);
    }
    assert_eq!([sites.trip(), boat.sync(&sites.stick), boat.sync(&first)], ["updated", "current", "older"]);
    assert!(sites.carried() < 3_000);
    boat.does(&["ipfs", "gc"]);
    sites.assert_equal();
    assert_eq!((sites.trip(), boat.mirror()["version"].take()), ("current".to_owned(), json!(3)));
    let removed = boat.does(&["removed"]);
    assert!(removed.contains("Charts/gone") && !removed.contains("bay"), "{removed}");
    assert_eq!(boat.does(&["ls", "--cid", "Charts"]), harbour.does(&["ls", "--cid", "Charts"]));
}

#[test]
fn only_its_source_changes_a_mirror_until_it_is_detached() {
    let sites = Sites::new(&[("log", "one"), ("gone", "soon")]);
    let (harbour, boat) = sites.boards();
    let before = pinfold_base::clock::Timestamp::now().to_string();
    sites.trip();
    harbour.does(&["rm", "Charts/gone"]);
    sites.trip();
    boat.put("own", "ours");
    for command in [
        &["rm", "Charts/log"][..],
        &["rm", "Charts"],
        &["mv", "Charts", "Maps"],
        &["mv", "Charts/log", "log"],
        &["cp", "own", "Charts/own"],
        &["mkdir", "Charts/new"],
        &["quota", "Charts", "1MB"],
    ] {
        boat.refuses(command, "is a mirror");
    }
    assert_eq!(boat.dav("PUT Charts/log", &[], "two").status, 403);
    boat.json("POST", &format!("/rewind/?to={before}"));
    assert_eq!(boat.names(""), ["Charts"]);
    assert_eq!(boat.json("GET", "/files/?format=json&sort=name&limit=9")["entries"][0]["mirror"], true);
    boat.does(&["removed", "--restore", "Charts/gone"]);
    assert_eq!(boat.does(&["cat", "Charts (2)/gone"]), "soon");
    boat.does(&["keep", "Charts", "1d"]);
    sites.assert_equal();
    boat.does(&["mirror", "detach", "--yes", "Charts"]);
    sites.assert_equal();
    boat.put("Charts/log", "two");
    assert_eq!(sites.trip(), "");
}

#[test]
fn the_limit_counts_neither_twins_nor_an_abandoned_version() {
    let sites = Sites::new(&[("log", "one")]);
    let (harbour, boat) = sites.boards();
    boat.does(&["mirror", "set", "--limit=1MB", "Charts"]);
    harbour.put("Charts/film", noise(1, 900_000));
    assert_eq!(
        [harbour.sync_with(&["--max-size=600kB", &sites.stick]), boat.sync(&sites.stick)],
        ["partial", "incomplete"]
    );
    harbour.put("Charts/film", noise(2, 700_000));
    harbour.does(&["cp", "Charts/film", "Charts/twin"]);
    assert_eq!(sites.trip(), "updated");
    for change in [&["rm", "Charts/film", "Charts/twin"], &["removed", "--restore", "Charts/twin"]] {
        harbour.does(change);
        assert_eq!(sites.trip(), "updated");
    }
    sites.assert_equal();
}

#[test]
#[ignore = "slow: CPU time"]
fn sites_and_sources_share_a_small_disk() {
    let (sites, stuck) = (Sites::new(&[("log", "one")]), Cluster::of(1));
    let ((harbour, boat), other) = (sites.boards(), &stuck.peers[0]);
    other.does(&["mirror", "add", "Charts", "--name", &sites.name, "--limit=100MB"]);
    let mut both = [boat, other];
    both.sort_by_key(|site| site.json("GET", "/mirror-receipts/Charts")["site"].to_string());
    // The stuck site's receipt comes first on the disk.
    let [boat, other] = both;
    boat.does(&["mirror", "set", "--limit=1kB", "Charts"]);
    harbour.put("Charts/film", noise(1, 900_000));
    assert!((0..4).any(|_| {
        harbour.sync_with(&["--max-size=600kB", &sites.stick]);
        assert!(boat.sync(&sites.stick).contains("limit"));
        other.sync(&sites.stick) == "updated"
    }));
    boat.says(&["overview"], "the last update of the mirror");
    harbour.does(&["cp", "Charts", "Copy"]);
    harbour.does(&["mirror", "offer", "Copy"]);
    assert_eq!(harbour.sync_with(&["--max-size=1200kB", "--assign=Copy", &sites.stick]), "partial partial");
}

#[test]
fn a_version_that_is_larger_than_the_disk_takes_several_trips() {
    let sites = Sites::new(&[("log", "one")]);
    let (harbour, boat) = sites.boards();
    sites.trip();
    harbour.put("Charts/film", noise(1, 1_400_000));
    for (trip, expected) in
        [["partial", "incomplete"], ["partial", "incomplete"], ["written", "updated"]].into_iter().enumerate()
    {
        assert_eq!((boat.names("Charts").len(), boat.read("Charts/log")), (1, "one".to_owned()));
        harbour.put("Charts/log", format!("trip {trip}"));
        assert_eq!(
            [harbour.sync_with(&["--max-size=600kB", &sites.stick]), boat.sync(&sites.stick)],
            expected
        );
        assert!(sites.carried() <= 600_000);
        boat.does(&["ipfs", "gc"]);
    }
    sites.assert_equal();
    assert!(std::path::Path::new(&sites.stick).join("mine.car").exists());
}

#[test]
fn a_damaged_or_oversized_version_changes_nothing() {
    let sites = Sites::new(&[("log", "one")]);
    let (harbour, boat) = sites.boards();
    sites.trip();
    harbour.put("Charts/log", "the second entry");
    let damages: [fn(&mut Vec<u8>); 4] = [
        |part| part.truncate(100),
        |part| *part.last_mut().unwrap() ^= 1,
        |part| _ = part.pop(),
        |part| part.fill(0xff),
    ];
    for damage in damages {
        harbour.sync(&sites.stick);
        let mut part = std::fs::read(&sites.parts()[0]).unwrap();
        damage(&mut part);
        std::fs::write(&sites.parts()[0], part).unwrap();
        assert!(boat.sync(&sites.stick).contains("damaged or cut off") && boat.read("Charts/log") == "one");
        assert!(boat.mirror()["problem"].to_string().contains("damaged or cut off"));
    }
    boat.does(&["mirror", "set", "--limit=150kB", "Charts"]);
    harbour.put("Charts/film", noise(1, 100_000));
    assert_eq!(sites.trip(), "updated");
    harbour.put("Charts/film", noise(2, 100_000));
    assert!(sites.trip().contains("its limit is 150") && boat.mirror()["state"] == "current");
    boat.does(&["mirror", "set", "--limit=250kB", "Charts"]);
    assert_eq!(boat.sync(&sites.stick), "updated");
    harbour.put("Charts/film", noise(3, 100_000));
    assert!(sites.trip().contains("its limit is 250"));
    boat.does(&["removed", "--empty"]);
    assert_eq!(boat.sync(&sites.stick), "updated");
}

#[test]
fn a_lost_file_costs_only_itself_and_is_mended_from_the_source() {
    let sites = Sites::new(&[("log", "the first entry"), ("tides", "high water at six")]);
    let (harbour, boat) = sites.boards();
    sites.trip();
    harbour.put("Charts/log", "the second entry");
    harbour.put("Charts/new", "new");
    overwrite(&harbour.folder.join("ipfs"), b"the second entry");
    assert!(harbour
        .does(&["mirror", "sync", &sites.stick])
        .contains("without 1 file that no board could read"));
    assert_eq!(
        [sites.trip(), boat.read("Charts/log"), boat.read("Charts/new")],
        ["updated", "the first entry", "new"]
    );
    assert_eq!(boat.mirror()["skipped"]["first"][0][0], "Charts/log");
    harbour.put("again", "the second entry");
    overwrite(&boat.folder.join("ipfs"), b"high water at six");
    boat.ctl(&["scrub", "--wait"]);
    becomes(json!([[2, 2], [4, 4]]), || boat.json("GET", "/mirror-receipts/Charts")["lacking"].take());
    boat.sync(&sites.stick);
    assert_eq!(sites.trip(), "updated");
    sites.assert_equal();
    assert_eq!(boat.mirror()["skipped"]["count"], 0);
}

#[test]
fn an_offer_ends_as_a_mark_does_and_keeps_its_name() {
    let sites = Sites::new(&[("log", "one")]);
    let (harbour, boat) = sites.boards();
    harbour.does(&["add", "-r", "--replace=Charts", &sites.harbour.local("Charts", &[("log", "two")])]);
    assert_eq!([sites.trip(), boat.read("Charts/log")], ["updated", "two"]);
    harbour.does(&["rm", "Charts"]);
    harbour.does(&["removed", "--restore", "Charts"]);
    assert_eq!((harbour.sync(&sites.stick), sites.carried()), ("unassigned".to_owned(), 0));
    assert_eq!([boat.sync(&sites.stick), boat.read("Charts/log")], ["incomplete", "two"]);
    assert_eq!(harbour.does(&["mirror", "offer", "Charts"]), sites.name);
    assert_eq!(harbour.sync(&sites.stick), "unassigned");
    harbour.does(&["mirror", "withdraw", "--yes", "Charts"]);
    let name = harbour.does(&["mirror", "offer", "Charts"]);
    boat.does(&["mirror", "set", "--name", &name, "Charts"]);
    harbour.put("Charts/log", "three");
    harbour.sync_with(&["--assign=Charts", &sites.stick]);
    assert_eq!(
        [boat.read("Charts/log"), boat.sync(&sites.stick), boat.read("Charts/log")],
        ["two", "updated", "three"]
    );
}

#[test]
fn a_kubo_reads_a_full_stick() {
    let Some(kubo) = KuboDaemon::start_with(None, &["--offline"]) else { return };
    let sites = Sites::new(&[("north/bay", "a bay")]);
    sites.boards().0.put("Charts/log", "one");
    sites.trip();
    let part = &sites.parts()[0];
    assert!(kubo.ok(&["dag", "import", part.to_str().unwrap()]).contains("success"));
    let record = part.with_file_name("version.ipns-record");
    let record: Value = serde_json::from_str(&kubo.ok(&[
        "name",
        "inspect",
        "--enc=json",
        "--verify",
        &sites.name[6..],
        record.to_str().unwrap(),
    ]))
    .unwrap();
    assert_eq!(record["Validation"]["Valid"], true);
    assert_eq!(
        ["north/bay", "log"]
            .map(|file| kubo.ok(&["cat", &format!("{}/{file}", record["Entry"]["Value"].as_str().unwrap())])),
        ["a bay", "one"]
    );
}

#[test]
#[ignore = "slow: CPU time"]
fn a_full_disk_serves_both_directions_and_three_boards_keep_their_copies() {
    let sites = Sites::of(Cluster::of(1), Cluster::of(3), &[("log", "one")]);
    let ((harbour, boat), stick) = (sites.boards(), sites.harbour.local("small", &[("below", "")]));
    let Some(_disk) = crate::support::disk::SmallDisk::mount(stick.as_ref(), 3) else { return };
    boat.does(&["copies", "Charts", "2"]);
    boat.does(&["mkdir", "Log"]);
    let film = harbour.put("Charts/film", noise(1, 5_000_000));
    boat.put("Log/film", noise(2, 5_000_000));
    harbour.does(&["mirror", "add", "Log", "--limit=1GB", "--name", &boat.does(&["mirror", "offer", "Log"])]);
    for board in &sites.boat.peers {
        let done =
            [harbour.sync_with(&["--assign=Charts", &stick]), board.sync_with(&["--assign=Log", &stick])];
        assert!(!done.concat().contains("failed"), "{done:?}");
    }
    harbour.sync(&stick);
    boat.wait_status(&film, "pinned", 2);
    becomes(1, || {
        boat.lines("/allocations")
            .iter()
            .filter(|pin| pin["name"] == "working data of mirrors" && pin["replication_factor_min"] == 2)
            .count()
    });
    boat.does(&["ipfs", "gc"]);
    sites.assert_equal();
    assert_eq!(harbour.tree_of("Log"), boat.tree_of("Log"));
}

#[test]
#[ignore = "slow: CPU time"]
fn sticks_with_fat32_and_exfat_carry_more_than_they_hold() {
    // The FUSE driver for FAT32 neither reports nor obeys the size of its disk.
    for (format, size, limit) in [("vfat", 40, "--max-size=1MB"), ("exfat", 8, "--max-size=1GB")] {
        let sites = Sites::new(&[("log: May?", "one")]);
        let ((harbour, boat), stick) = (sites.boards(), sites.harbour.local("small", &[]));
        let Some(disk) = crate::support::disk::SmallDisk::stick(stick.as_ref(), format, size) else { return };
        disk.fill_to(2 << 20);
        harbour.put("Charts/film", noise(1, 1_400_000));
        let trip = || {
            let written = harbour.sync_with(&["--assign=Charts", limit, &stick]);
            assert!(!written.contains("failed"), "{format}: {written}");
            boat.sync(&stick)
        };
        assert_eq!([trip(), trip()], ["incomplete", "updated"], "{format}");
        harbour.put("Charts/log", "two");
        assert_eq!(trip(), "updated", "{format}");
        sites.assert_equal();
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_mirror_that_is_larger_than_any_board_is_spread_over_them() {
    let boat =
        Cluster::with(3, |_, config| config["ipfs_connector"]["embedded"]["storage_max"] = "20MB".into());
    let sites = Sites::of(Cluster::of(1), boat, &[("log", "one")]);
    let (harbour, boat) = sites.boards();
    boat.does(&["copies", "Charts", "1"]);
    for seed in 0..12 {
        harbour.put(&format!("Charts/{seed}"), noise(seed, 2_000_000));
    }
    // Boards report their free space late, so a trip may find its board full.
    becomes("updated", || {
        harbour.sync_with(&["--max-size=5MB", &sites.stick]);
        boat.sync(&sites.stick)
    });
    sites.assert_equal();
}

#[test]
fn a_relay_does_not_pass_off_what_it_lacks_as_deleted() {
    let (sites, third) =
        (Sites::new(&[("a", "first"), ("sub/lost", "the only copy"), ("z", "last")]), Cluster::of(1));
    let ((harbour, boat), relay) = (sites.boards(), &third.peers[0]);
    // More than a mirror lists.
    (0..25).for_each(|n| drop(harbour.put(&format!("Charts/twin-{n}"), "the only copy")));
    sites.trip();
    let [to_relay, to_boat] = ["in", "out"].map(|name| third.local(name, &[("mine", "")]));
    relay.does(&["mirror", "add", "Charts", "--limit=1MB", "--name", &sites.name]);
    boat.does(&["public", "Charts/sub"]);
    boat.does(&["mirror", "set", "Charts", "--name", &relay.does(&["mirror", "offer", "Charts"])]);
    assert_eq!(boat.json("GET", "/files/Charts/sub?format=stat")["public"], Value::Null);
    assert!(relay.sync_with(&["--assign=Charts", &to_boat]).contains("no version yet"));
    overwrite(&harbour.folder.join("ipfs"), b"the only copy");
    harbour.sync_with(&["--assign=Charts", &to_relay]);
    assert_eq!(
        [relay.sync(&to_relay), relay.sync(&to_boat), boat.sync(&to_boat)],
        ["updated", "written", "updated"]
    );
    assert_eq!(boat.read("Charts/sub/lost"), "the only copy");
    assert_eq!(boat.names("Charts").len(), 28);
    assert_eq!(boat.mirror()["skipped"]["first"][0][0], "Charts/sub/lost");
    harbour.does(&["mkdir", "Other"]);
    relay.does(&["mirror", "set", "Charts", "--name", &harbour.does(&["mirror", "offer", "Other"])]);
    assert!(relay.sync(&to_boat).contains("--resume"));
    relay.does(&["mirror", "offer", "--resume", "--yes", "Charts"]);
    assert!(relay.sync(&to_boat).contains("no version yet"));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_relay_does_not_pass_off_an_earlier_version_as_current() {
    ["a", "a/in-a-folder"].into_iter().for_each(relay_with_stale);
}

fn relay_with_stale(path: &str) {
    let (sites, third) = (Sites::new(&[(path, "first"), ("z", "last")]), Cluster::of(1));
    let ((harbour, boat), relay) = (sites.boards(), &third.peers[0]);
    let [to_relay, to_boat] = ["in", "out"].map(|name| third.local(name, &[("mine", "")]));
    relay.does(&["mirror", "add", "Charts", "--limit=1MB", "--name", &sites.name]);
    harbour.sync_with(&["--assign=Charts", &to_relay]);
    assert_eq!(relay.sync(&to_relay), "updated");
    harbour.does(&["rm", "Charts/a"]);
    harbour.put("Charts/a", "the newer one");
    sites.trip();
    overwrite(&harbour.folder.join("ipfs"), b"the newer one");
    assert_eq!([harbour.sync(&to_relay), relay.sync(&to_relay)], ["written", "updated"]);
    boat.does(&["mirror", "set", "Charts", "--name", &relay.does(&["mirror", "offer", "Charts"])]);
    relay.sync_with(&["--assign=Charts", &to_boat]);
    assert_eq!([boat.sync(&to_boat), boat.read("Charts/a")], ["updated", "the newer one"]);
    assert_eq!(boat.mirror()["skipped"]["count"], 1);
}

#[test]
fn a_source_that_drops_a_file_ends_no_mark_outside_its_mirror() {
    let sites = Sites::new(&[("a", "same"), ("z", "last")]);
    let (harbour, boat) = sites.boards();
    boat.add_user("ann", &[]);
    let cid = boat.put("ann/own", "same");
    sites.trip();
    harbour.put("Charts/b", "same");
    boat.does(&["public", &cid]);
    sites.trip();
    harbour.does(&["rm", "Charts/b"]);
    sites.trip();
    assert_eq!(boat.json("GET", &format!("/allocations/{cid}"))["metadata"]["pinfold.public"], "true");
}

#[test]
fn a_restricted_folder_keeps_its_offer_when_it_is_replaced() {
    let sites = Sites::of(crate::support::logins::opened(), Cluster::of(1), &[("log", "one")]);
    let (harbour, boat) = sites.boards();
    harbour.add_user("ann", &[]);
    harbour.does(&["access", "Charts", "--owner=ann"]);
    harbour.does(&["mirror", "offer", "Charts"]);
    harbour.sync_with(&["--assign=Charts", &sites.stick]);
    harbour.does(&["add", "--replace=Charts", &sites.harbour.local("Charts", &[("log", "two")])]);
    assert_eq!([sites.trip(), boat.read("Charts/log")], ["updated", "two"]);
}

#[test]
fn a_sync_names_a_mirror_that_the_disk_has_nothing_for() {
    let sites = Sites::new(&[("log", "one")]);
    let boat = sites.boards().1;
    let said = || boat.does(&["mirror", "sync", &sites.stick]).contains("has not written to this disk");
    assert!(!said());
    std::fs::remove_dir_all(sites.parts()[0].parent().unwrap()).unwrap();
    assert!(said());
}

#[test]
fn a_good_read_of_the_same_disk_ends_the_report_of_its_damage() {
    let sites = Sites::new(&[("log", "one")]);
    let (boat, part) = (sites.boards().1, &sites.parts()[0]);
    let whole = std::fs::read(part).unwrap();
    boat.sync(&sites.stick);
    for (bytes, has_problem) in [(&whole[..150], true), (&whole, false)] {
        std::fs::write(part, bytes).unwrap();
        boat.sync(&sites.stick);
        assert_eq!(boat.mirror()["problem"].is_string(), has_problem);
    }
}

#[test]
fn the_progress_of_tiny_files_stays_below_its_total() {
    let files = Vec::from_iter((0..40).map(|number| number.to_string()));
    let sites = Sites::new(&Vec::from_iter(files.iter().map(|name| (name.as_str(), name.as_str()))));
    let boat = sites.boards().1;
    let mut part = std::fs::read(&sites.parts()[0]).unwrap();
    // The folder's block comes last, and takes 1,700 bytes.
    part.truncate(part.len() - 2_000);
    std::fs::write(&sites.parts()[0], part).unwrap();
    boat.sync(&sites.stick);
    let mirror = boat.mirror();
    assert!(
        (1..mirror["needed_bytes"].as_u64().unwrap()).contains(&mirror["received_bytes"].as_u64().unwrap()),
        "{mirror}"
    );
}

#[test]
fn an_older_disk_does_not_end_the_report_of_a_damaged_version() {
    let sites = Sites::new(&[("log", "one")]);
    let ((harbour, boat), older) = (sites.boards(), sites.copy_stick("older"));
    boat.sync(&sites.stick);
    harbour.put("Charts/log", "two");
    harbour.sync(&sites.stick);
    let part = &sites.parts()[0];
    std::fs::write(part, &std::fs::read(part).unwrap()[..150]).unwrap();
    boat.sync(&sites.stick);
    boat.runs("mirror set --max-age=30d Charts");
    assert!(boat.sync(&older) == "current" && boat.mirror()["problem"].is_string());
    assert!(sites.trip() == "updated" && boat.mirror()["problem"].is_null());
}
