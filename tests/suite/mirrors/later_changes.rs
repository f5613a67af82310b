//! Rights, links and reports of sources and mirrors whose names, readers or folders change.

use crate::support::cluster::{ok, Cluster};
use crate::support::damage::overwrite;
use crate::support::files::becomes;
use crate::support::logins::{opened, Login};
use crate::support::mirrors::Sites;
use crate::support::wait_for;
use std::time::Duration;

const OTHER_NAME: &str = "k51qzi5uqu5dlvj2baxnqndepeb86cbk3ng7n3i46uzyxzyqj2xjonzllnv0v8";

#[test]
fn a_file_that_is_restored_beside_a_restricted_mirror_is_restricted_too() {
    let sites = Sites::of(Cluster::of(1), opened(), &[("log", "one"), ("pay", "figures")]);
    let (harbour, boat) = sites.boards();
    let users = ["ann", "bob"].map(|name| boat.add_user(name, &[]));
    sites.trip();
    harbour.runs("rm Charts/pay");
    sites.trip();
    boat.runs("access Charts --write=ann; removed --restore Charts/pay");
    assert_eq!(users.map(|user| user.status(boat.rest(), "GET /files/Charts%20(2)/pay")), [200, 404]);
}

#[test]
fn a_link_follows_new_versions_but_neither_a_moved_file_nor_another_source() {
    let sites = Sites::new(&[("notice", "one"), ("wages", "figures")]);
    let (harbour, boat) = sites.boards();
    sites.trip();
    let [file, folder] = ["Charts/notice", "Charts"].map(|path| {
        let link = boat.json("POST", &format!("/links?file={path}&follow=true"));
        move || boat.request("GET", link["path"].as_str().unwrap()).unwrap()
    });
    harbour.runs("mv Charts/wages away");
    for text in ["two", "one"] {
        harbour.put("Charts/notice", text);
        sites.trip();
        assert_eq!(file(), (200, text.to_owned()));
    }
    harbour.runs("rm Charts/notice; mv away Charts/notice");
    sites.trip();
    assert_eq!((file().0, folder().0 < 400), (404, true));
    boat.does(&["mirror", "set", "--name", OTHER_NAME, "Charts"]);
    assert_eq!(folder().0, 404);
}

#[test]
fn another_source_ends_a_link_whose_creator_cannot_read_the_mirror_just_then() {
    let sites = Sites::of(Cluster::of(1), opened(), &[("notice", "one")]);
    let boat = sites.boards().1;
    let [ann, _] = ["ann", "bob"].map(|name| boat.add_user(name, &[]));
    sites.trip();
    let link = ann.json(boat, "POST /links?file=Charts/notice&follow=true", "");
    let status = || Login::remote().status(boat.rest(), &format!("GET {}", link["path"].as_str().unwrap()));
    assert_eq!(status(), 200);
    boat.runs(&format!("access Charts --write=bob; mirror set --name {OTHER_NAME} Charts"));
    boat.runs("access Charts --write=ann");
    assert_eq!(status(), 404);
}

#[test]
fn a_mirror_does_not_go_back_after_a_mistyped_name() {
    let sites = Sites::new(&[("log", "one")]);
    let ((harbour, boat), first) = (sites.boards(), sites.copy_stick("first"));
    harbour.put("Charts/log", "two");
    sites.trip();
    boat.does(&["mirror", "set", "--name", OTHER_NAME, "Charts"]);
    assert!(boat.mirror()["newest"].is_null());
    boat.does(&["mirror", "set", "--name", &sites.name, "Charts"]);
    assert_eq!([boat.sync(&first), boat.read("Charts/log")], ["older", "two"]);
    // The receipt on the stick names an index that the mirror has dropped.
    assert_eq!([sites.trip(), sites.trip()], ["incomplete", "updated"]);
}

#[test]
fn a_mirror_with_a_network_reports_a_refused_version_but_no_outage() {
    let sites = Sites::of(opened(), Cluster::of(1), &[("log", "one")]);
    let (harbour, boat) = sites.boards();
    let token = harbour.does(&["token", "add", "boat", "--read-only", "--folder=Charts"]);
    let is_reported = |url: &str| {
        ok(boat.fed(&["mirror", "set", "--url", url, "--limit=1", "Charts"], token.as_bytes()));
        assert!(!boat.ctl(&["mirror", "update", "Charts"]).status.success());
        boat.json("GET", "/overview")["attention"].to_string().contains("the last update of the mirror")
    };
    let nobody = format!("http://127.0.0.1:{}", crate::support::cluster::free_port());
    assert_eq!([is_reported(&nobody), is_reported(&harbour.url())], [false, true]);
}

#[test]
fn a_disk_that_has_lost_its_id_keeps_its_delta() {
    let sites = Sites::new(&[("log", "one")]);
    let (harbour, boat) = sites.boards();
    std::fs::write(format!("{}/pinfold-mirrors/disk.json", sites.stick), "{").unwrap();
    assert!(harbour.sync(&sites.stick).contains("id is missing or damaged"));
    assert_eq!(boat.sync(&sites.stick), "updated");
    assert_eq!(harbour.sync_with(&["--assign=Charts", &sites.stick]), "written");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_repeated_restore_revives_no_offer_and_mirrors_no_file_of_the_user() {
    let (sites, fresh) = (Sites::new(&[("log", "one")]), Cluster::of(1));
    let ((_, boat), new, backup) = (sites.boards(), &fresh.peers[0], format!("{}-backup", sites.stick));
    boat.runs("mkdir Mine Logs; mirror offer Logs");
    boat.put("Mine/diary", "ours");
    sites.trip();
    boat.does(&["backup", "--content", "--secrets", &backup]);
    new.runs(&format!("restore --no-accounts {backup}; mv Mine/diary Charts"));
    let (code, report) = new.report(&["restore", &backup]);
    assert!(code == 1 && report["missing"].to_string().contains("its folder has other files"), "{report}");
    new.runs(&format!("mirror withdraw --yes Logs; mv Charts/diary Mine; restore {backup}"));
    let list = new.json("GET", "/mirrors");
    assert!(list["mirrors"][0]["path"] == "Charts" && list["sources"][0]["offered"] == false, "{list}");
}

#[test]
#[ignore = "slow: waits for the leader's check"]
fn a_damaged_index_that_a_lost_disk_had_is_given_up() {
    let sites = Sites::new(&[("its first name", "one")]);
    let (harbour, other) = (sites.boards().0, sites.harbour.local("other stick", &[("mine", "")]));
    harbour.does(&["mv", "Charts/its first name", "Charts/log"]);
    harbour.sync_with(&["--assign=Charts", &other]);
    // The folder's block has the name too, but not after a depth.
    overwrite(&harbour.folder.join("ipfs"), b"\x01\x0eits first name");
    harbour.ctl(&["scrub", "--wait"]);
    let has_trouble = || harbour.does(&["status", "--filter=error,pinning,queued"]).contains("working data");
    becomes(true, has_trouble);
    wait_for("the index to go", Duration::from_secs(120), || {
        std::thread::sleep(Duration::from_millis(500));
        (!has_trouble()).then_some(()).ok_or_else(String::new)
    });
    assert_eq!(sites.trip(), "updated");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_backup_waits_for_a_mirror_that_is_between_two_versions() {
    let names = Vec::from_iter((0..6_000).map(|n| n.to_string()));
    let sites = Sites::new(&Vec::from_iter(names.iter().map(|name| (&**name, "same"))));
    let (boat, backup) = (sites.boards().1, format!("{}-backup", sites.stick));
    std::thread::scope(|scope| {
        scope.spawn(|| boat.sync(&sites.stick));
        becomes("updating", || boat.json("GET", "/mirrors")["mirrors"][0]["state"].take());
        boat.does(&["backup", &backup]);
    });
    let read = |file| std::fs::read_to_string(file).unwrap();
    let saved = String::from_iter(crate::support::damage::files_below(backup.as_ref()).into_iter().map(read));
    assert!(saved.matches(r#""entry":"#).count() > names.len() || saved.contains("mirror_update"));
}

#[test]
fn a_mirror_that_is_too_old_sends_an_alert() {
    let folder = tempfile::tempdir().unwrap();
    let (hook, heard) = (folder.path().join("hook"), folder.path().join("heard"));
    std::fs::write(&hook, format!("#!/bin/sh\n{{ env; cat; }} >> {heard:?}\n")).unwrap();
    std::fs::set_permissions(&hook, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let boat = Cluster::with(1, |_, config| {
        config["notifications"] = serde_json::json!({ "command": hook, "delay": "1s" })
    });
    boat.peers[0].does(&["mirror", "add", "Charts", "--name", OTHER_NAME, "--limit=1MB", "--max-age=1s"]);
    becomes(true, || std::fs::read_to_string(&heard).is_ok_and(|text| text.contains("brought up to date")));
    boat.peers[0].runs("mirror add Tides --limit=1MB --max-age=1s --name k51qzi5uqu5dgutdk6i1ynyzgkqngpha5xpgia3a5qqp4jsh0u4csozksxel2r");
    becomes(true, || std::fs::read_to_string(&heard).is_ok_and(|text| text.contains("Tides")));
}

#[test]
fn an_offer_ends_when_a_user_loses_access_to_its_folder() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let _ = ["ann", "bob"].map(|name| board.add_user(name, &[]));
    let offered = || board.json("GET", "/mirrors")["sources"][0]["offered"].take();
    board.runs("mkdir Pay; access Pay --write=bob; mirror offer Pay; access Pay --write=ann");
    assert_eq!(offered(), true);
    let output = board.ctl(&["access", "Pay", "--remove=bob"]);
    assert!(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).contains("no longer offered"));
    assert_eq!(offered(), false);
}

#[test]
fn a_folder_that_becomes_a_mirror_loses_its_mark_and_its_links() {
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    board.runs("mkdir Charts; public Charts; share --follow Charts");
    board.runs(&format!("mirror add Charts --limit=1MB --name {OTHER_NAME}"));
    assert_eq!(board.mirror()["marked"], false);
    assert_eq!(board.json("GET", "/links"), serde_json::json!([]));
    let shares_all = Cluster::with(1, |_, config| crate::support::public::with_gateway(config));
    shares_all.peers[0].runs(&format!("public --all; mirror add Charts --limit=1MB --name {OTHER_NAME}"));
}

#[test]
fn a_new_file_under_an_old_name_gets_neither_its_link_nor_its_mark() {
    let sites = Sites::new(&[("notice", "one")]);
    let (harbour, boat) = sites.boards();
    sites.trip();
    let link = boat.json("POST", "/links?file=Charts/notice&follow=true");
    boat.runs("public Charts/notice");
    let shared_after_a_trip = || {
        sites.trip();
        let is_marked = boat.json("GET", "/files/Charts/notice?format=stat")["public"] == true;
        (boat.request("GET", link["path"].as_str().unwrap()).unwrap().0, is_marked)
    };
    let swap_in = |text: &str| {
        harbour.put("other", text);
        harbour.runs("rm Charts/notice; removed --empty; mv other Charts/notice");
    };
    // The same bytes at the same path count as the same file, as they must after a restore.
    swap_in("one");
    assert_eq!(shared_after_a_trip(), (200, true));
    harbour.put("Charts/notice", "two");
    assert_eq!(shared_after_a_trip(), (200, true));
    swap_in("wages");
    harbour.put("Charts/notice", "more wages");
    assert_eq!(shared_after_a_trip(), (404, false));
}

#[test]
fn another_folder_under_an_old_name_does_not_get_its_link() {
    assert_sharing_ends("mv Charts/open Charts/old; mv Charts/crew Charts/open");
}

#[test]
fn a_folder_that_replaces_another_does_not_get_its_link() {
    assert_sharing_ends("mv Charts/crew open; mv --replace open Charts");
}

fn assert_sharing_ends(replacing: &str) {
    let sites = Sites::new(&[("open/notice", "one"), ("crew/wages", "figures")]);
    let (harbour, boat) = sites.boards();
    sites.trip();
    let link = boat.json("POST", "/links?file=Charts/open&follow=true");
    let status = |name| {
        boat.request(
            "GET",
            &format!("{}/{name}", link["path"].as_str().expect("a path").trim_end_matches('/')),
        )
        .expect("an answer")
        .0
    };
    harbour.put("Charts/open/news", "two");
    sites.trip();
    assert_eq!(status("news"), 200);
    boat.runs("public Charts/open; keep Charts/open 365d; token add reader --folder=Charts/open --read-only");
    let backup = format!("{}-backup", sites.stick);
    boat.does(&["backup", "--content", "--secrets", &backup]);
    harbour.runs(replacing);
    sites.trip();
    assert_eq!(status("wages"), 404);
    let folder = boat.json("GET", "/files/Charts/open?format=stat");
    assert!(folder["public"] != true && folder["keep"] == 365 * 86_400, "{folder}");
    assert!(!boat.does(&["token", "ls"]).contains("reader"));
    sites.assert_equal();
    boat.does(&["restore", "--accounts", &backup]);
    assert!(!boat.does(&["token", "ls"]).contains("reader"));
}

#[test]
fn a_file_keeps_its_own_copies_through_an_update() {
    let sites = Sites::of(Cluster::of(1), Cluster::of(2), &[("deed", "one")]);
    let (harbour, boat) = sites.boards();
    sites.trip();
    boat.runs("copies Charts 1; copies Charts/deed 2");
    let new = harbour.put("Charts/deed", "two");
    sites.trip();
    boat.wait_status(&new, "pinned", 2);
}

#[test]
fn an_outage_does_not_hide_a_damaged_disk() {
    let sites = Sites::new(&[("log", "one")]);
    let (boat, nobody) =
        (sites.boards().1, format!("http://127.0.0.1:{}", crate::support::cluster::free_port()));
    ok(boat.fed(&["mirror", "set", "--url", &nobody, "Charts"], b"token"));
    let whole = std::fs::read(&sites.parts()[0]).unwrap();
    std::fs::write(&sites.parts()[0], &whole[..150]).unwrap();
    let is_reported =
        || boat.json("GET", "/overview")["attention"].to_string().contains("the last update of the mirror");
    assert!(boat.sync(&sites.stick).starts_with("failed") && is_reported());
    assert!(!boat.ctl(&["mirror", "update", "Charts"]).status.success() && is_reported());
    assert!(boat.mirror()["problem"].to_string().contains("since then: cannot fetch"), "{}", boat.mirror());
    std::fs::write(&sites.parts()[0], whole).unwrap();
    assert!(boat.sync(&sites.stick) == "updated" && !is_reported());
}

#[test]
fn a_restored_source_leaves_a_disk_alone_that_its_backup_does_not_know() {
    let (sites, fresh) = (Sites::new(&[("log", "one")]), Cluster::of(1));
    let ((harbour, boat), backup) = (sites.boards(), format!("{}-backup", sites.stick));
    harbour.does(&["backup", "--content", "--secrets", &backup]);
    let later = sites.harbour.local("later stick", &[("mine", "")]);
    harbour.put("Charts/new", "the only copy");
    harbour.sync_with(&["--assign=Charts", &later]);
    fresh.peers[0].does(&["restore", &backup]);
    assert!(fresh.peers[0].sync(&later).contains("paused"));
    assert_eq!([boat.sync(&later), boat.read("Charts/new")], ["updated", "the only copy"]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_save_in_a_detached_mirror_keeps_the_links_of_its_own_mirrors() {
    let (sites, third) = (Sites::new(&[("log", "one")]), Cluster::of(1));
    let (boat, dinghy, stick) = (sites.boards().1, &third.peers[0], third.local("stick", &[("mine", "")]));
    sites.trip();
    let name = boat.does(&["mirror", "offer", "Charts"]);
    dinghy.does(&["mirror", "add", "Charts", "--name", &name, "--limit=1MB"]);
    let trip = || [boat.sync_with(&["--assign=Charts", &stick]), dinghy.sync(&stick)];
    assert_eq!(trip(), ["written", "updated"]);
    let link = dinghy.json("POST", "/links?file=Charts/log&follow=true");
    boat.runs("mirror detach --yes Charts");
    boat.put("Charts/log.tmp", "two");
    assert_eq!(boat.dav("MOVE Charts/log.tmp", &[("Destination", "/dav/Charts/log")], "").status, 204);
    assert_eq!(trip(), ["written", "updated"]);
    assert_eq!(dinghy.request("GET", link["path"].as_str().unwrap()).unwrap(), (200, "two".to_owned()));
}
