//! Zones and votes. `benches/zones.py` exercises them over a slow link.

use crate::support::browser::Browser;
use crate::support::cluster::{Cluster, Peer, SECRET};
use crate::support::files::becomes;
use crate::support::recovery::noise;
use crate::support::steady::quick_failover;
use crate::support::{http, older_build, wait_for};
use serde_json::{json, Value};
use std::collections::HashSet;
use std::time::{Duration, Instant};

fn two_copies(board: usize, config: &mut Value) {
    quick_failover(config);
    config["informer"]["tags"]["tags"]["machine"] = board.to_string().into();
    config["cluster"]["replication_factor_min"] = 2.into();
    config["cluster"]["replication_factor_max"] = 2.into();
    config["cluster"]["disable_repinning"] = false.into();
    config["cluster"]["repin_grace"] = "1s".into();
}

/// `at_home` boards at home, followed by one that is invited into the zone "Cottage".
fn two_houses(at_home: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::with(at_home, two_copies);
    let token = cluster.peers[0].does(&[&["invite", "--zone", "Cottage"], flags].concat());
    let mut far = Peer::init(cluster.path("far"), "far", SECRET);
    far.edit(|config| two_copies(at_home, config));
    far.start(&["join", token.trim()]);
    cluster.peers.push(far);
    cluster.peers.iter().for_each(|peer| peer.wait_candidates(at_home + 1));
    cluster
}

fn reports(peer: &Peer, words: &str) -> bool {
    let overview = peer.ctl(&["overview"]).stdout;
    Vec::from_iter(String::from_utf8_lossy(&overview).split_whitespace()).join(" ").contains(words)
}

fn holders(peer: &Peer, cid: &str) -> Vec<String> {
    serde_json::from_value(peer.json("GET", &format!("/allocations/{cid}"))["allocations"].take())
        .expect("ids")
}

/// Waits until a pin has two copies, one of them on `board`.
fn wait_on(board: &Peer, cid: &str) {
    board.names("");
    becomes((2, true), || {
        let holders = holders(board, cid);
        (holders.len(), holders.contains(&board.id()))
    });
    board.wait_status(cid, "pinned", 2);
}

fn bitswap(peer: &Peer, counter: &str) -> u64 {
    let answer = http::send(peer.proxy(), "POST", "/api/v0/bitswap/stat", &[], None).expect("an answer");
    serde_json::from_slice::<Value>(&answer.body).expect("JSON")[counter].as_u64().expect("a number")
}

/// Content of the given size in which no block repeats.
fn content(megabytes: u32) -> Vec<u8> {
    (0..megabytes * 250_000).flat_map(u32::to_le_bytes).collect()
}

#[test]
fn one_board_at_home_works_without_a_far_one_that_has_no_vote() {
    let mut cluster = two_houses(1, &["--no-vote"]);
    let [home, far] = &mut cluster.peers[..] else { panic!("two peers") };
    assert!(reports(home, "zone cottage, no vote"));
    home.refuses(&["peers", "vote", "p0", "off"], "last board");
    home.refuses(&["peers", "zone", "far", "<b>"], "not a valid zone name");
    far.kill();
    let cid = home.put("letter", "dear");
    becomes(true, || reports(home, "1 file is not in the other house yet"));
    far.start(&["daemon"]);
    wait_on(far, &cid);
    becomes(false, || reports(home, "other house"));
    home.kill();
    assert_eq!(far.does(&["cat", "letter"]), "dear");
}

#[test]
#[ignore = "slow: long waits"]
fn a_zone_that_is_out_of_reach_is_not_reported_to_have_everything() {
    let mut cluster = two_houses(1, &["--no-vote"]);
    let [home, far] = &mut cluster.peers[..] else { panic!("two peers") };
    home.does(&["peers", "limit", "1Mbit"]);
    home.put("film", content(4));
    // This takes longer than the ping interval, so the far board has sent a ping since the upload.
    becomes(true, || bitswap(far, "DataReceived") > 1_500_000);
    far.kill();
    let backlog = home.json("GET", "/health/content")["zone_backlog"].take();
    assert_eq!(backlog["unconfirmed"], true, "{backlog}");
    assert!(reports(home, "out of reach") && reports(home, "in the other house yet"));
}

#[test]
fn a_board_with_the_secret_uses_up_only_an_invitation_with_a_place() {
    let cluster = two_houses(1, &["--no-vote"]);
    let home = &cluster.peers[0];
    let mut second = Peer::init(cluster.path("second"), "second", SECRET);
    second.start(&["join", home.does(&["invite"]).trim()]);
    let invitations = home.json("GET", "/invitations");
    let open = invitations.as_array().expect("a list").iter().filter(|known| known["open"] == true);
    assert_eq!(Vec::from_iter(open.map(|known| known["zone"] == "cottage")), [false]);
}

#[test]
fn a_former_member_gets_the_place_of_its_new_invitation() {
    let mut cluster = two_houses(1, &["--no-vote"]);
    let [home, far] = &mut cluster.peers[..] else { panic!("two peers") };
    home.request("DELETE", &format!("/peers/{}", far.id())).expect("an answer");
    far.wait_end();
    far.start(&["join", home.does(&["invite"]).trim()]);
    assert!(!reports(home, "cottage"));
    home.wait_voters(2);
}

#[test]
fn a_member_that_lost_its_data_keeps_its_place_and_uses_up_no_invitation() {
    let mut cluster = two_houses(1, &["--no-vote"]);
    let [home, far] = &mut cluster.peers[..] else { panic!("two peers") };
    far.kill();
    std::fs::remove_dir_all(far.folder.join("raft")).expect("wiped");
    far.start(&["join", home.does(&["invite"]).trim()]);
    assert!(reports(home, "zone cottage, no vote"));
    let invitations = home.json("GET", "/invitations");
    assert!(
        invitations.as_array().expect("a list").iter().any(|known| known["open"] == true),
        "{invitations}"
    );
}

/// The local addresses of the connections to the peers' cluster ports.
fn connections(cluster: &Cluster) -> HashSet<String> {
    let port = |peer: &Peer| peer.address().split('/').nth(4).and_then(|port| port.parse::<u16>().ok());
    // A socket's remote port, followed by the state "established".
    let ends =
        Vec::from_iter(cluster.peers.iter().map(|peer| format!(":{:04X} 01 ", port(peer).expect("a port"))));
    let sockets = std::fs::read_to_string("/proc/net/tcp").expect("the list of sockets");
    let ours = sockets.lines().filter(|socket| ends.iter().any(|end| socket.contains(end)));
    ours.filter_map(|socket| Some(socket.split_whitespace().nth(1)?.into())).collect()
}

#[test]
fn an_upload_within_a_zone_opens_a_second_connection() {
    let cluster = Cluster::with(2, two_copies);
    let before = connections(&cluster);
    cluster.peers[0].put("film", content(1));
    becomes(false, || connections(&cluster).is_subset(&before));
}

#[test]
#[ignore = "slow: long waits"]
fn the_second_connection_closes_when_idle_and_opens_again() {
    let cluster = Cluster::with(2, two_copies);
    let before = connections(&cluster);
    cluster.peers[0].put("film", content(1));
    becomes(false, || connections(&cluster).is_subset(&before));
    wait_for("only the first connection", Duration::from_secs(180), || {
        let open = connections(&cluster);
        (open == before).then_some(()).ok_or_else(|| format!("{open:?}, not {before:?}"))
    });
    let cid = cluster.peers[0].put("sequel", content(2));
    becomes(false, || connections(&cluster).is_subset(&before));
    wait_on(&cluster.peers[1], &cid);
}

#[test]
fn a_vote_that_leaves_no_zone_a_majority_is_warned_of() {
    const WARNING: &str = "more than half of the votes";
    let cluster = two_houses(1, &["--no-vote"]);
    let home = &cluster.peers[0];
    let warns = |args: &[&str]| String::from_utf8_lossy(&home.ctl(args).stderr).contains(WARNING);
    assert!(warns(&["invite", "--zone", "office"]) && !warns(&["invite"]));
    for (vote, voters) in [("on", 2), ("off", 1)] {
        assert_eq!(warns(&["peers", "vote", "far", vote]), voters == 2);
        home.wait_voters(voters);
        assert_eq!(reports(home, WARNING), voters == 2);
    }
}

#[test]
fn an_upload_waits_for_another_zone_if_the_folder_demands_it() {
    let mut cluster = two_houses(1, &["--no-vote"]);
    let [home, far] = &mut cluster.peers[..] else { panic!("two peers") };
    home.does(&["mkdir", "deeds"]);
    home.does(&["copies", "deeds", "2", "--min", "2"]);
    home.put("deeds/house", content(1));
    assert!(bitswap(far, "DataReceived") >= 1_000_000, "it has arrived, and not on Raft's connection");
    far.kill();
    assert_eq!(home.dav("PUT deeds/car", &[], "text").status, 507);
}

#[test]
fn an_upload_does_not_depend_on_a_drained_board_alone() {
    let cluster = two_houses(1, &["--no-vote"]);
    let [home, far] = &cluster.peers[..] else { panic!("two peers") };
    home.runs("mkdir deeds; copies deeds all; peers limit 8Mbit; drain p0");
    home.put("deeds/house", content(1));
    assert!(bitswap(far, "DataReceived") >= 1_000_000);
}

#[test]
#[ignore = "slow: long waits"]
fn content_crosses_once_after_the_upload_and_within_the_limit() {
    let cluster = two_houses(2, &[]);
    let far = &cluster.peers[2];
    far.does(&["mkdir", "films"]);
    far.does(&["copies", "films", "all"]);
    far.refuses(&["peers", "limit", "1kB"], "too low");
    assert_eq!(far.does(&["peers", "limit", "4Mbit"]), "at most 500 kB per second between zones");
    let began = Instant::now();
    let cid = far.put("films/one", content(8));
    assert!(bitswap(far, "DataSent") < 8_000_000);
    becomes(true, || reports(far, "1 file is not in the other house yet; about a minute to go"));
    far.wait_status(&cid, "pinned", 3);
    assert!(began.elapsed() > Duration::from_secs(13));
    let sent = bitswap(far, "DataSent");
    assert!((8_000_000..8_100_000).contains(&sent), "{sent}");
}

#[test]
#[ignore = "slow: long waits"]
fn a_new_zone_gets_a_copy_and_keeps_it_while_it_is_away_but_does_not_lead() {
    let mut cluster = Cluster::with(3, two_copies);
    let old = cluster.peers[0].put("old", "one");
    let far = cluster
        .peers
        .iter()
        .position(|peer| !holders(&cluster.peers[0], &old).contains(&peer.id()))
        .expect("a board without it");
    let (home, id) = ((far + 1) % 3, cluster.peers[far].id());
    cluster.peers[home].does(&["peers", "zone", &id, "cottage"]);
    wait_on(&cluster.peers[far], &old);
    becomes(false, || cluster.leader() == far);
    cluster.peers[far].kill();
    becomes(Some(2), || cluster.peers[home].json("GET", "/monitor/metrics/ping").as_array().map(Vec::len));
    let new = cluster.peers[home].put("new", "two");
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(8) {
        assert!(holders(&cluster.peers[home], &old).contains(&id));
        std::thread::sleep(Duration::from_millis(200));
    }
    cluster.peers[far].start(&["daemon"]);
    wait_on(&cluster.peers[far], &new);
}

#[test]
#[ignore = "slow: long waits"]
fn a_full_zone_is_left_alone_until_it_has_room() {
    let mut cluster = two_houses(2, &["--no-vote"]);
    let [home, _, far] = &mut cluster.peers[..] else { panic!("three peers") };
    let resize = |far: &mut Peer, size: &str| {
        far.stop();
        far.edit(|config| config["ipfs_connector"]["embedded"]["storage_max"] = size.into());
        far.start(&["daemon"]);
    };
    resize(far, "10MB");
    home.wait_candidates(3);
    let cid = home.put("film", content(14));
    becomes(false, || holders(home, &cid).contains(&far.id()));
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(5) {
        assert!(!holders(home, &cid).contains(&far.id()));
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!(reports(home, "1 file is not in the other house yet"));
    resize(far, "100MB");
    wait_on(far, &cid);
}

#[test]
#[ignore = "slow: long waits"]
fn copies_return_to_the_spread_of_the_tags_after_an_outage() {
    let mut cluster = Cluster::with(3, |board, config| {
        two_copies(board, config);
        config["informer"]["tags"]["tags"]["group"] = ["here", "here", "there"][board].into();
    });
    let [home, _, far] = &mut cluster.peers[..] else { panic!("three peers") };
    let cid = home.put("letter", "dear");
    wait_on(far, &cid);
    assert!(String::from_utf8_lossy(&home.ctl(&["doctor"]).stdout).contains("peers zone BOARD NAME"));
    far.kill();
    becomes(false, || holders(home, &cid).contains(&far.id()));
    far.start(&["daemon"]);
    wait_on(far, &cid);
}

#[test]
#[ignore = "slow: runs an older release"]
fn zones_wait_for_the_last_upgrade() {
    let Some(program) = older_build("0.13.0") else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let mut old = Peer::init_by(&program, folder.path().join("old"), "old", SECRET);
    let mut new = Peer::init(folder.path().join("new"), "new", SECRET);
    old.start(&["daemon"]);
    new.start(&["daemon", "--bootstrap", &old.address()]);
    new.wait_voters(2);
    for command in [&["peers", "zone", "new", "cottage"][..], &["invite", "--no-vote"]] {
        new.refuses(command, "pinfold 0.17.0");
    }
    old.stop();
    old.start_as(&crate::support::executable::executable(), &["daemon"]);
    becomes(true, || new.ctl(&["peers", "zone", "new", "cottage"]).status.success());
}

#[test]
#[ignore = "slow: drives a browser"]
fn the_page_sets_a_zone_and_the_limit() {
    let cluster = Cluster::of(2);
    let (home, Some(browser)) = (&cluster.peers[0], Browser::open()) else { return };
    let open = |action: &str| {
        browser.wait("[...document.querySelectorAll('button[aria-label*=p1]')].map((button) => button.click()).length > 0");
        browser.click(action);
    };
    browser.visit(&format!("{}/#/boards", home.url()));
    open("Zone and vote …");
    browser.inspect("zone");
    browser.run("document.querySelector('#form [name=zone]').value = ''");
    browser.choose("#form [name=vote]", "No");
    browser.choose("#form [name=zone]", "cottage\n");
    browser.wait("/Zone cottage.*no vote/s.test(document.body.innerText)");
    open("Traffic between zones …");
    browser.wait("!!document.querySelector('#form [name=rate]')");
    browser.inspect("zone-limit");
    browser.choose("#form [name=rate]", "2\n");
    becomes(json!(250_000), || home.json("GET", "/zones/limit")["bytes_per_second"].take());
}

#[test]
fn an_upload_reports_a_far_board_that_is_off_or_has_no_room_for_it() {
    let mut cluster = two_houses(1, &["--no-vote"]);
    let [home, far] = &mut cluster.peers[..] else { panic!("two peers") };
    let is_short = |name: &str, bytes: &[u8]| {
        let answer = home.dav(&format!("PUT {name}"), &[], bytes);
        assert_eq!(answer.status, 201, "{}", answer.text());
        answer.header("X-Pinfold-Copies").is_some()
    };
    far.kill();
    becomes(true, || reports(home, "far is silent"));
    assert!(is_short("while-off", b"text"));
    far.edit(|config| config["ipfs_connector"]["embedded"]["storage_max"] = "10MB".into());
    far.start(&["daemon"]);
    becomes(true, || {
        let space = home.json("GET", "/monitor/metrics/freespace");
        space.as_array().expect("metrics").iter().any(|metric| metric["weight"].as_u64() <= Some(10_000_000))
    });
    assert!(!is_short("small", b"it fits"));
    assert!(is_short("large", &noise(1, 11_000_000)));
}

#[test]
#[ignore = "slow: measures real time"]
fn a_read_does_not_wait_for_a_neighbour_that_has_only_read_the_block() {
    let cluster = two_houses(2, &["--no-vote"]);
    let far = &cluster.peers[2];
    let flags = ["--wait", "--rmin", "1", "--rmax", "1", "--allocations", &far.id()];
    // The first file only makes the boards connect.
    for (name, timeout) in [("first", "60"), ("second", "5")] {
        let cid = far.add_bytes(name, name, &flags);
        for reader in &cluster.peers[..2] {
            assert_eq!(reader.does(&["--timeout", timeout, "cat", &cid]), name);
        }
    }
}
