//! Sources and mirrors through stops, backups and restores.

use crate::support::cluster::Cluster;
use crate::support::files::becomes;
use crate::support::mirrors::Sites;
use serde_json::json;

#[test]
#[ignore = "slow: CPU time"]
fn a_restored_source_waits_for_an_admin_and_continues_above_its_mirrors() {
    let mut sites = Sites::new(&[("log", "one")]);
    let backup = format!("{}-backup", sites.stick);
    sites.boards().0.does(&["backup", "--content", "--secrets", &backup]);
    for entry in ["two", "three"] {
        sites.boards().0.put("Charts/log", entry);
        sites.trip();
    }
    let _lost = std::mem::replace(&mut sites.harbour, Cluster::of(1));
    let (harbour, boat) = sites.boards();
    harbour.does(&["restore", &backup]);
    assert!(harbour.sync(&sites.stick).contains("may be older than its mirrors"));
    harbour.refuses(&["mirror", "offer", "--resume", "Charts"], "nothing was done");
    assert_eq!(harbour.does(&["mirror", "offer", "--resume", "--yes", "Charts"]), sites.name);
    assert_eq!(
        [sites.trip(), boat.read("Charts/log"), boat.mirror()["version"].to_string()],
        ["updated", "one", "4"]
    );
}

#[test]
#[ignore = "slow: CPU time"]
fn a_restored_mirror_never_goes_back() {
    let mut sites = Sites::new(&[("log", "one")]);
    let (first, backup) = (sites.copy_stick("first"), format!("{}-backup", sites.stick));
    sites.boards().0.put("Charts/log", "two");
    sites.trip();
    sites.boards().1.does(&["backup", "--content", "--secrets", &backup]);
    sites.boat = Cluster::of(1);
    let (harbour, boat) = sites.boards();
    boat.does(&["restore", &backup]);
    assert_eq!([boat.sync(&first), boat.read("Charts/log")], ["older", "two"]);
    harbour.put("Charts/log", "three");
    assert_eq!(sites.trip(), "updated");
    boat.does(&["restore", &backup]);
    sites.assert_equal();
    assert_eq!(boat.does(&["cat", "Charts (2)/log"]), "two");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_stop_after_any_commit_leaves_one_whole_version() {
    let mut sites = Sites::new(&[("a", "one"), ("b", "two")]);
    sites.trip();
    sites.boat.peers[0].split_batches();
    let (harbour, boat) = sites.boards();
    let before = boat.tree_of("Charts");
    harbour.does(&["mv", "Charts/a", "Charts/c"]);
    harbour.put("Charts/b", "three");
    harbour.sync(&sites.stick);
    let needed = (0..20).find(|commits| {
        assert_eq!(boat.tree_of("Charts"), before);
        boat.stopping_after(*commits, || boat.sync(&sites.stick)) == "updated"
    });
    assert!(needed > Some(3));
    sites.assert_equal();
}

#[test]
#[ignore = "slow: CPU time"]
fn many_changes_finish_by_themselves_after_a_kill() {
    let names = Vec::from_iter((0..6_000).map(|n| n.to_string()));
    let mut sites = Sites::new(&Vec::from_iter(names.iter().map(|name| (&**name, "same"))));
    let boat = &mut sites.boat.peers[0];
    std::thread::scope(|scope| {
        scope.spawn(|| boat.ctl(&["mirror", "sync", &sites.stick]));
        becomes(json!("updating"), || boat.json("GET", "/mirrors")["mirrors"][0]["state"].take());
        boat.signal("KILL");
    });
    boat.wait_end();
    boat.start(&["daemon"]);
    becomes(json!("current"), || boat.mirror()["state"].take());
    sites.assert_equal();
    sites.boat.peers[0].stop();
    sites.boat.peers[0].does(&["state", "check"]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_mirror_that_is_restored_without_content_takes_it_from_the_disk() {
    let mut sites = Sites::new(&[("log", "one")]);
    let backup = format!("{}-backup", sites.stick);
    sites.trip();
    sites.boards().1.does(&["backup", "--secrets", &backup]);
    sites.boat = Cluster::of(1);
    sites.boards().1.does(&["restore", &backup]);
    assert_eq!(sites.boards().1.sync(&sites.stick), "updated");
    sites.assert_equal();
}

#[test]
fn a_disk_that_is_applied_again_does_not_make_a_mirror_younger() {
    let mut sites = Sites::new(&[("log", "one")]);
    let Some(clock) = crate::support::clock::Clock::new(sites.boat.folder.path()) else { return };
    sites.boat.peers[0].stop();
    clock.start(&mut sites.boat.peers[0]);
    let (_, boat) = sites.boards();
    boat.does(&["mirror", "set", "--max-age=30d", "Charts"]);
    sites.trip();
    clock.set(400 * 86_400);
    let is_stale = || boat.json("GET", "/overview")["attention"].to_string().contains("\"stale\"");
    assert!(boat.sync(&sites.stick) == "current" && is_stale());
    assert!(sites.trip() == "current" && !is_stale());
}
