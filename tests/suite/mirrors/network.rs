//! Mirrors over HTTPS and over the public network.

use crate::support::cluster::Cluster;
use crate::support::files::becomes;
use crate::support::kubo::KuboDaemon;
use crate::support::logins::{opened, Login};
use crate::support::mirrors::Sites;
use crate::support::public::{boards, Stranger};
use serde_json::json;

#[test]
fn a_mirror_polls_its_source_with_a_token_for_the_folder() {
    let sites = Sites::of(opened(), Cluster::of(1), &[("log", "one")]);
    let (harbour, boat) = sites.boards();
    sites.trip();
    harbour.put("Charts/log", "two");
    let poll = |folder: &str| {
        let token = harbour.does(&["token", "add", folder, "--read-only", "--folder", folder]);
        crate::support::cluster::ok(
            boat.fed(&["mirror", "set", "--url", &harbour.url(), "--every=1s", "Charts"], token.as_bytes()),
        )
    };
    poll("Other");
    boat.refuses(&["mirror", "update", "Charts"], "not offered");
    poll("Charts");
    becomes("two", || boat.read("Charts/log"));
    assert_eq!(boat.sync(&sites.stick), "older");
    harbour.does(&["token", "rm", "Charts"]);
    boat.refuses(&["mirror", "update", "Charts"], "answers");
    sites.assert_equal();
}

#[test]
fn a_silent_source_does_not_hold_up_the_disk() {
    let (sites, silent) =
        (Sites::new(&[("log", "one")]), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let url = format!("http://{}", silent.local_addr().unwrap());
    crate::support::cluster::ok(sites.boards().1.fed(&["mirror", "set", "--url", &url, "Charts"], b"token"));
    silent.set_nonblocking(true).unwrap();
    let mut poll = None;
    becomes(true, || poll.insert(silent.accept()).is_ok());
    assert_eq!(sites.boards().1.sync_with(&["--timeout=60", &sites.stick]), "updated");
}

#[test]
#[ignore = "slow: CPU time"]
fn the_token_goes_only_to_the_pinned_certificate() {
    let mut sites = Sites::of(opened(), Cluster::of(1), &[("log", "one")]);
    let (folder, boat, harbour) =
        (sites.harbour.folder.path(), &sites.boat.peers[0], &mut sites.harbour.peers[0]);
    let (token, url) = (
        harbour.does(&["token", "add", "boat", "--read-only", "--folder=Charts"]),
        format!("https://{}", harbour.rest()),
    );
    let mut renew = |name| {
        let pair = crate::support::certificates::make(folder, name, -1, 9)?;
        harbour.stop();
        harbour.edit(|config| {
            config["api"]["restapi"]["ssl_cert_file"] = json!(pair.certificate);
            config["api"]["restapi"]["ssl_key_file"] = json!(pair.key);
        });
        harbour.start(&["daemon"]);
        pinfold_base::tls::from_pem(&std::fs::read(pair.certificate).unwrap())
            .map(|der| pinfold_base::tls::fingerprint(&der))
    };
    let Some(fingerprint) = renew("first") else { return };
    let pin = |fingerprint| {
        boat.fed(&["mirror", "set", "--url", &url, "--fingerprint", fingerprint, "Charts"], token.as_bytes())
            .status
            .success()
    };
    assert!(!pin("AB") && pin(&fingerprint));
    boat.does(&["mirror", "update", "Charts"]);
    assert_eq!(boat.read("Charts/log"), "one");
    renew("second");
    boat.refuses(&["mirror", "update", "Charts"], "certificate");
}

#[test]
#[ignore = "slow: CPU time"]
fn the_public_network_needs_a_mark_on_both_sides() {
    let boat = boards(1, &json!({}));
    let entry = boat.peers[0].go_public("--all");
    let sites = Sites::of(boards(1, &json!({ "bootstrap": [entry] })), boat, &[("log", "one")]);
    let ((harbour, boat), stranger) = (sites.boards(), Stranger::at(&entry));
    harbour.go_public("--marked");
    let tides = harbour.put("Charts/tides", "high water");
    sites.trip();
    let poster = boat.put("poster", "a poster");
    becomes(true, || stranger.gets(&poster));
    assert!(!stranger.gets(&tides));
    harbour.put("Charts/log", "two");
    boat.does(&["mirror", "set", "--public", "--every=1s", "Charts"]);
    assert!(!boat.ctl(&["mirror", "update", "Charts"]).status.success());
    harbour.does(&["public", "Charts"]);
    becomes("two", || boat.read("Charts/log"));
    sites.assert_equal();
    becomes(true, || stranger.gets(&tides));
    let disk = sites.harbour.local("other", &[("mine", "")]);
    harbour.sync_with(&["--assign=Charts", &disk]);
    // The root ends the first field of the archive's header.
    let header = std::fs::read(&crate::support::mirrors::parts_on(&disk)[0]).unwrap();
    let root = cid::Cid::read_bytes(&header[14..]).unwrap().to_string();
    becomes(true, || stranger.gets(&root));
    boat.does(&["mirror", "set", "--offline", "Charts"]);
    becomes(false, || stranger.gets(&tides) || stranger.gets(&root));
    boat.does(&["mirror", "set", "--public", "Charts"]);
    boat.does(&["private", "Charts"]);
    boat.refuses(&["mirror", "update", "Charts"], "the mirror is private");
}

#[test]
#[ignore = "slow: long waits"]
fn a_folder_that_a_kubo_publishes_is_mirrored_by_its_domain() {
    let Some(kubo) = KuboDaemon::start(None) else { return };
    let dns = crate::support::dns::DnsServer::start();
    let cluster = boards(
        1,
        &json!({ "public": "marked", "pin_timeout": "5s", "dns_servers": [dns.address], "bootstrap": [kubo.ok(&["id", "-f", "<addrs>"]).lines().next()] }),
    );
    let board = &cluster.peers[0];
    let publish = |files: &[(&str, &str)]| {
        let root = kubo.ok(&[
            "add",
            "-Qr",
            "--pin=false",
            "--cid-version=0",
            "--max-directory-links=2",
            &cluster.local("site", files),
        ]);
        dns.set("site.test", Ok(&format!("/ipfs/{root}")));
    };
    publish(&[
        ("a/old", "unchanged"),
        ("b/page", "one"),
        ("\u{e9}", "composed"),
        ("e\u{301}", "decomposed"),
        ("z", "last"),
    ]);
    board.does(&["mirror", "add", "Site", "--name=site.test", "--limit=1MB", "--public"]);
    becomes(json!("current"), || board.mirror()["state"].take());
    assert_eq!(
        [
            board.read("Site/b/page"),
            board.mirror()["skipped"]["count"].to_string(),
            board.mirror()["trusts_dns"].to_string()
        ],
        ["one", "1", "true"]
    );
    std::fs::remove_file(cluster.path("site/\u{e9}")).unwrap();
    publish(&[("b/page", "two"), ("z", "dead")]);
    for file in ["site/a/old", "site/z"] {
        kubo.ok(&[
            "block",
            "rm",
            &kubo.ok(&["add", "-Qn", "--cid-version=0", cluster.path(file).to_str().unwrap()]),
        ]);
    }
    board.does(&["mirror", "update", "Site"]);
    assert_eq!(
        ["a/old", "b/page", "z"].map(|file| board.read(&format!("Site/{file}"))),
        ["unchanged", "two", "last"]
    );
    assert_eq!(board.mirror()["skipped"]["first"], json!([["Site/z", "the source could not provide it"]]));
    std::fs::rename(cluster.path("site/a"), cluster.path("site/moved")).unwrap();
    publish(&[]);
    kubo.ok(&[
        "block",
        "rm",
        &kubo.ok(&["add", "-Qnr", "--cid-version=0", cluster.path("site/moved").to_str().unwrap()]),
    ]);
    board.does(&["mirror", "update", "Site"]);
    assert_eq!(board.read("Site/moved/old"), "unchanged");
    dns.set("site.test", Ok(&format!("/ipfs/{}", crate::support::cluster::cid_of(1))));
    board.refuses(&["mirror", "update", "Site"], "nobody on the public network");
    assert_eq!(board.names("Site").len(), 4);
}

#[test]
fn detaching_a_mirror_publishes_nothing_and_hides_nothing() {
    let sites = Sites::of(Cluster::of(1), boards(1, &json!({})), &[("a", "kept"), ("b", "removed")]);
    let boat = sites.boards().1;
    let stranger = Stranger::at(&boat.go_public("--all"));
    let own = ["kept", "removed"].map(|name| boat.add_bytes(name, name, &[]));
    sites.trip();
    boat.does(&["rm", "removed"]);
    boat.does(&["mirror", "detach", "--yes", "Charts"]);
    let later = boat.put("poster", "a poster");
    becomes([true, true, false], || [&later, &own[0], &own[1]].map(|cid| stranger.gets(cid)));
}

#[test]
fn a_mirror_does_not_revive_the_mark_of_a_removed_file() {
    let sites = Sites::new(&[("a", "once public")]);
    let boat = sites.boards().1;
    let cid = boat.add_bytes("a", "once public", &["--into=Old"]);
    boat.does(&["cp", "Old/a", "Old/copy"]);
    boat.does(&["pin", "rm", "--ns", &cid]);
    boat.does(&["public", &cid]);
    boat.does(&["rm", "Old"]);
    sites.trip();
    assert_eq!(boat.json("GET", &format!("/allocations/{cid}"))["metadata"]["pinfold.public"], "false");
}

#[test]
fn only_content_that_is_shared_whole_costs_a_mirrored_file_its_mark() {
    let files = [("direct", "one"), ("withheld", "two"), ("shared", "three")];
    let sites = Sites::new(&files);
    let boat = sites.boards().1;
    let [direct, withheld, shared] = files.map(|(name, text)| boat.add_bytes(name, text, &["--no-pin"]));
    boat.runs(&format!("pin add --mode=direct {direct}; pin add {withheld}; pin add {shared}; mkdir own"));
    Login::default().json(boat, "PATCH /files/own", r#"{"access":{"others":"none"}}"#);
    assert_eq!(boat.put("own/copy", "two"), withheld);
    sites.trip();
    let is_private = |cid: &String| {
        boat.json("GET", &format!("/allocations/{cid}"))["metadata"]["pinfold.public"] == "false"
    };
    assert_eq!([&direct, &withheld, &shared].map(is_private), [true, true, false]);
}

#[test]
fn making_a_mirrored_file_private_says_if_its_content_stays_shared() {
    let sites = Sites::of(Cluster::of(1), boards(1, &json!({})), &[("a", "also ours"), ("b", "only theirs")]);
    let boat = sites.boards().1;
    boat.go_public("--all");
    let cid = boat.add_bytes("ours", "also ours", &[]);
    sites.trip();
    let warns = |path: &str| {
        let output = boat.ctl(&["private", path]);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).contains(&format!("private {cid}`"))
    };
    assert_eq!(["Charts/a", "Charts/b", "Charts"].map(warns), [true, false, true]);
    boat.does(&["private", &cid]);
    assert!(!warns("Charts/a") && !warns("Charts"));
}

#[test]
#[ignore = "slow: CPU time"]
fn making_a_mirror_private_names_a_shared_folder_with_the_same_content() {
    for (scope, sharing) in [("--marked", "public Docs"), ("--marked", "public CID"), ("--all", "")] {
        let sites =
            Sites::of(Cluster::of(1), boards(1, &json!({})), &[("a", "also ours"), ("b", "only theirs")]);
        let boat = sites.boards().1;
        let stranger = Stranger::at(&boat.go_public(scope));
        let docs = sites.harbour.local("Docs", &[("in/copy", "also ours"), ("own", "only ours")]);
        let folder = boat.does(&["add", "-Qr", &docs]).trim().to_owned();
        boat.runs(&sharing.replace("CID", &folder));
        sites.trip();
        let copy = boat.add_bytes("copy", "also ours", &["--no-pin"]);
        becomes(true, || stranger.gets(&copy));
        let warns = |path: &str| {
            let output = boat.ctl(&["private", path]);
            assert!(output.status.success(), "{output:?}");
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).contains("Docs/in/copy")
        };
        assert_eq!(["Charts/a", "Charts/b", "Charts"].map(warns), [true, false, true], "{scope} {sharing}");
        boat.does(&["private", if scope == "--all" { &folder } else { "Docs" }]);
        assert!(!warns("Charts"), "{scope} {sharing}");
        becomes(false, || stranger.gets(&copy));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn making_a_mirror_private_names_a_link_and_another_form_of_a_cid() {
    let sites = Sites::of(Cluster::of(1), boards(1, &json!({})), &[("a", "linked"), ("b", "pinned")]);
    let boat = sites.boards().1;
    boat.go_public("--all");
    boat.does(&["add", &sites.harbour.local("Docs", &[("copy", "linked")])]);
    let pinned = boat.add_bytes("b", "pinned", &["--no-pin"]).parse::<cid::Cid>().unwrap().into_v1().unwrap();
    boat.runs(&format!("share Docs; rm Docs; pin add {pinned}"));
    sites.trip();
    for (path, note) in [("Charts/a", "by a link".to_owned()), ("Charts/b", format!("private {pinned}`"))] {
        let said = String::from_utf8_lossy(&boat.ctl(&["private", path]).stderr).into_owned();
        assert!(said.contains(&note), "{said}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_direct_pin_of_another_form_does_not_conceal_a_shared_folder() {
    let sites = Sites::of(Cluster::of(1), boards(1, &json!({})), &[("a", "also ours")]);
    let boat = sites.boards().1;
    boat.go_public("--marked");
    boat.does(&["add", "-r", &sites.harbour.local("Docs", &[("in/copy", "also ours")])]);
    let listed: cid::Cid = boat.does(&["ls", "--cid", "Docs/in"]).parse().unwrap();
    let folder = listed.into_v1().unwrap();
    boat.runs(&format!("pin add --mode=direct --public {listed}; pin add --public {folder}"));
    sites.trip();
    let said = String::from_utf8_lossy(&boat.ctl(&["private", "Charts"]).stderr).into_owned();
    assert!(said.contains(&format!("private {folder}`")), "{said}");
}
