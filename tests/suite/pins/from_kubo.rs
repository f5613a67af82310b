//! `pin import --from-kubo`, with a real Kubo.

use crate::support::cluster::{pinfold, Cluster, Peer, SECRET};
use crate::support::damage::overwrite;
use crate::support::files::becomes;
use crate::support::kubo::KuboDaemon;
use crate::support::logins::{open_to_users, Login};
use crate::support::public::{boards, Stranger};
use serde_json::{json, Value};

const CAN_GO: &str = "repository can go";

fn offline_kubo() -> Option<KuboDaemon> {
    KuboDaemon::start_with(None, &["--offline"])
}

/// The exit code and all output.
fn import(board: &Peer, kubo: &KuboDaemon, flags: &[&str]) -> (i32, String) {
    let output = pinfold()
        .args(["-c", board.path(), "pin", "import", "--from-kubo", &kubo.api.to_string()])
        .args(flags)
        .env("PINFOLD_KUBO_AUTH", "bearer:sesame")
        .output()
        .expect("it starts");
    (
        output.status.code().expect("an exit code"),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

fn import_all(board: &Peer, kubo: &KuboDaemon, flags: &[&str]) -> String {
    let (code, text) =
        import(board, kubo, &[&["--kubo-repo", kubo.folder().to_str().expect("UTF-8")], flags].concat());
    assert!(code == 0 && text.contains(CAN_GO), "{text}");
    text
}

fn add_files(kubo: &KuboDaemon, folder: &str, path: &str) -> String {
    let cid = kubo.ok(&["add", "-Qr", "--pin=false", "--cid-version=1", folder]);
    kubo.ok(&["files", "cp", &format!("/ipfs/{cid}"), path]);
    cid
}

fn beside(kubo: &KuboDaemon) -> Value {
    json!({ "ipfshttp": { "node_multiaddress": kubo.api.to_string() } })
}

fn embedded() -> Value {
    json!({ "embedded": { "listen_multiaddress": "/ip4/127.0.0.1/tcp/0" } })
}

fn switch(board: &mut Peer, node: &Value) {
    board.stop();
    board.edit(|config| config["ipfs_connector"] = node.clone());
    board.start(&["daemon"]);
}

/// Waits until this board knows that a peer pins in that Kubo.
fn wait_for_use(board: &Peer, kubo: &KuboDaemon) {
    let route = format!("/kubo?source={}", kubo.ok(&["id", "-f", "<id>"]));
    becomes(true, || board.json("GET", &route)["has_unrecorded"] == true);
}

/// With `--former-node=yes`, the import leaves this pin behind. Without the flag, it asks.
fn assert_doubts(board: &Peer, kubo: &KuboDaemon, cid: &String) {
    let said = import(board, kubo, &[]).1;
    assert!(said.contains("add --former-node=yes"), "{said}");
    let (code, said) = import(board, kubo, &["--former-node=yes"]);
    assert!(code == 1 && said.contains(&format!("not moved: pin {cid}")), "{said}");
    assert!(!board.pinned_cids().contains(cid));
}

fn record(board: &Peer, cid: &str) -> Value {
    board.json("GET", &format!("/allocations/{cid}"))
}

#[test]
fn pins_files_and_keys_move_and_survive_a_collection() {
    // Only a Kubo that is online hands out its records.
    let Some(mut kubo) = KuboDaemon::start(None) else { return };
    let cluster = Cluster::of(1);
    let (board, poster) =
        (&cluster.peers[0], kubo.add(b"a poster", &["--pin-name=poster", "--chunker=size-2"]));
    let album = add_files(&kubo, &cluster.local("album", &[("one", "first"), ("two", "second")]), "/album");
    kubo.ok(&["pin", "add", "--recursive=false", &album]);
    let name = kubo.ok(&["key", "gen", "blog"]);
    kubo.ok(&["name", "publish", "--allow-offline", "--key=blog", "--sequence=9000000000", &poster]);
    super::dead_pins::kubo_call(board, "key/gen?arg=blog");

    let (code, text) = import(board, &kubo, &["--dry-run"]);
    assert!(code == 0 && text.contains("2 pins, files") && board.pinned_cids().is_empty(), "{text}");
    let (code, text) = import(board, &kubo, &[]);
    assert!(code == 0 && text.contains("not moved: key \"blog\"") && !text.contains(CAN_GO), "{text}");
    let text = import_all(board, &kubo, &[]);
    assert!(text.contains("\"kubo-self\"") && text.contains("\"kubo-blog\""), "{text}");
    kubo.kill();

    board.does(&["ipfs", "gc"]);
    assert_eq!([board.does(&["cat", &poster]), board.read("kubo/album/two")], ["a poster", "second"]);
    assert_eq!([&record(board, &poster)["name"], &record(board, &album)["mode"]], ["poster", "direct"]);
    assert_eq!(board.names(""), ["kubo"]);
    assert!(super::dead_pins::kubo_call(board, "files/stat?arg=/kubo/album").text().contains(&album));
    let event: Value = serde_json::from_str(
        &super::dead_pins::kubo_call(board, &format!("routing/get?arg=/ipns/{name}")).text(),
    )
    .unwrap();
    let signed = data_encoding::BASE64.decode(event["Extra"].as_str().unwrap().as_bytes()).unwrap();
    assert_eq!(
        pinfold_public::ipns::sequence(&pinfold_public::ipns::parse(&name).unwrap(), &signed),
        Ok(9_000_000_001)
    );
}

#[test]
fn a_missing_block_costs_one_file_and_a_later_run_completes_the_folder() {
    let Some(kubo) = offline_kubo() else { return };
    let cluster = Cluster::of(1);
    let (board, lost) = (&cluster.peers[0], kubo.add(b"second", &["--pin=false"]));
    add_files(&kubo, &cluster.local("album", &[("one", "first"), ("two", "second")]), "/album");
    kubo.ok(&["block", "rm", &lost]);
    let rotten = kubo.add(b"a pin that rots", &[]);
    overwrite(&kubo.folder().join("blocks"), b"a pin that rots");

    let (code, text) = import(board, &kubo, &["--kubo-repo", kubo.folder().to_str().unwrap()]);
    assert!(
        code == 1
            && text.contains("file \"/album/two\"")
            && text.contains(&format!("pin {rotten}"))
            && !text.contains(CAN_GO),
        "{text}"
    );
    assert_eq!(board.names("kubo/album"), ["one"]);

    kubo.add(b"second", &["--pin=false"]);
    kubo.ok(&["pin", "rm", &rotten]);
    import_all(board, &kubo, &[]);
    board.does(&["ipfs", "gc"]);
    assert_eq!(board.names(""), ["kubo", "kubo (2)"]);
    let root = kubo.ok(&["files", "stat", "--hash", "/"]);
    assert_eq!(board.does(&["cat", &format!("/ipfs/{root}/album/two")]), "second");
}

#[test]
fn a_copy_that_has_rotted_since_the_last_run_is_sent_again() {
    let Some(kubo) = offline_kubo() else { return };
    let cluster = Cluster::of(1);
    let (board, cid) = (&cluster.peers[0], kubo.add(b"a copy that rots", &[]));
    import_all(board, &kubo, &[]);
    overwrite(&board.folder.join("ipfs"), b"a copy that rots");
    import_all(board, &kubo, &[]);
    assert_eq!(board.does(&["--timeout=10", "cat", &cid]), "a copy that rots");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_board_that_leaves_its_kubo_keeps_its_files_as_files() {
    let Some(kubo) = offline_kubo() else { return };
    let mut cluster = Cluster::with(1, |_, config| {
        open_to_users(config);
        config["api"]["ipfsproxy"]["node_multiaddress"] = json!(kubo.api.to_string());
        config["ipfs_connector"] = beside(&kubo);
    });
    let board = &mut cluster.peers[0];
    let (diary, own) = (board.put("diary", "dear diary"), kubo.add(b"pinned by hand", &[]));
    board.wait_status(&diary, "pinned", 1);
    kubo.ok(&["key", "gen", "blog"]);
    kubo.ok(&["files", "mkdir", "/notes"]);
    board.says(&["doctor"], &format!("only Kubo keeps 1 pin, such as {own}; the present version of its files (ipfs files ls); 1 IPNS key: \"blog\""));
    assert!(import(board, &kubo, &[]).1.contains("is still the IPFS node of"));
    board.refuses(&["pin", "import", "--from-kubo", &board.proxy().to_string()], "a cluster's proxy");

    switch(board, &embedded());
    assert!(import(board, &kubo, &[]).1.contains("--former-node=yes"));
    import_all(board, &kubo, &["--former-node=yes"]);
    assert_eq!(board.read("diary"), "dear diary");
    let pins = board.does(&["ls", "--pins"]);
    assert!(pins.contains(&own) && pins.lines().count() == 1, "{pins}");

    board.runs("rm diary; removed --empty");
    crate::support::files::becomes(false, || board.pinned_cids().contains(&diary));
    assert!(import(board, &kubo, &[]).1.contains("--former-node=yes"));
    assert!(import_all(board, &kubo, &["--former-node=yes"]).contains("Not pinned again: 1 pin"));
    assert!(!board.pinned_cids().contains(&diary));

    // A board that joins again starts without its record.
    std::fs::remove_file(board.folder.join("raft/pins-in-kubo")).expect("removed");
    let later = kubo.add(b"also pinned by hand", &[]);
    kubo.ok(&["pin", "add", "--name=mine", &later]);
    assert!(import(board, &kubo, &["--former-node=yes", "--dry-run"]).1.contains("1 pin would stay"));
    board.runs("ipfs gc");
    let (code, text) = import(board, &kubo, &["--former-node=yes"]);
    let admin = board.add_user("boss", &[]);
    assert_eq!(admin.status(board.rest(), &format!("GET /ipfs/{diary}")), 403);
    assert!(code == 1 && text.contains(&format!("not moved: pin {diary}: it may be a private")), "{text}");
    assert_eq!([&diary, &own, &later].map(|cid| board.pinned_cids().contains(cid)), [false, true, true]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_cluster_that_shares_everything_publishes_nothing_unasked() {
    let Some(mut kubo) = offline_kubo() else { return };
    let cluster = boards(1, &json!({}));
    let (board, pin) = (&cluster.peers[0], kubo.add(b"a secret", &[]));
    let album = add_files(&kubo, &cluster.local("album", &[("one", "first")]), "/album");
    kubo.kill();
    let reads = ["id", "pin/ls", "files/stat", "key/list", "block/get"].map(|call| format!("/api/v0/{call}"));
    kubo.edit(|config| {
        config["API"]["Authorizations"] =
            json!({ "reader": { "AuthSecret": "bearer:sesame", "AllowedPaths": reads } })
    });
    kubo.run();
    board.refuses(&["pin", "import", "--from-kubo", &kubo.api.to_string()], "PINFOLD_KUBO_AUTH");

    let stranger = Stranger::at(&board.go_public("--all"));
    import_all(board, &kubo, &[]);
    let poster = board.put("poster", "a poster");
    becomes(true, || stranger.gets(&poster));
    assert!(!stranger.gets(&pin) && !stranger.gets(&album));
    import_all(board, &kubo, &["--public"]);
    becomes(true, || stranger.gets(&pin));
}

#[test]
#[ignore = "slow: CPU time"]
fn stored_parts_and_long_chains_reach_two_boards_and_a_full_store_refuses_only_what_is_too_large() {
    let Some(kubo) = offline_kubo() else { return };
    let cluster =
        Cluster::with(2, |_, config| config["ipfs_connector"]["embedded"]["storage_max"] = json!("20MB"));
    let (board, film) = (&cluster.peers[0], String::from_iter((0..700_000).map(|n| format!("{n:8}"))));
    let deep = format!("{}note", "d/".repeat(40));
    let cid = kubo.ok(&["add", "-Qr", &cluster.local("films", &[("film", &film), (&deep, "far down")])]);
    // As after an interrupted run. Reading this part from Kubo would fail.
    board.add_bytes("film", &film, &["--no-pin"]);
    overwrite(&kubo.folder().join("blocks"), b"  123456  123457");
    import_all(board, &kubo, &[]);
    board.wait_status(&cid, "pinned", 2);

    let large = kubo.add(String::from_iter((0..3_000_000).map(|n| format!("{n:9}"))).as_bytes(), &[]);
    let small = kubo.add(b"small", &[]);
    assert!(import(board, &kubo, &["--dry-run"]).1.contains("does not fit"));
    let (code, text) = import(board, &kubo, &[]);
    assert!(
        code == 1
            && text.contains(&format!("not moved: pin {large}"))
            && !text.contains(&small)
            && !text.contains("refused: "),
        "{text}"
    );
}

#[test]
fn a_remote_admin_moves_in_and_a_pin_outlives_the_file_with_its_content() {
    let Some(kubo) = offline_kubo() else { return };
    let cluster = Cluster::with(1, |_, config| crate::support::logins::open_to_users(config));
    let board = &cluster.peers[0];
    assert!(board.with_password(&["user", "add", "ann"], "sun and sea").status.success());
    let (api, host) = (kubo.api.to_string(), board.url());
    let remote =
        ["--host", &host, "--basic-auth", "ann:sun and sea", "-f", "pin", "import", "--from-kubo", &api];
    kubo.add(b"a poster", &["--pin-name=mine"]);
    let poster = board.add_bytes("poster", "a poster", &["--cid-version=1"]);
    add_files(&kubo, &cluster.local("album", &[("one", "first")]), "/album");
    crate::support::cluster::ok(crate::support::cluster::run(remote));
    assert_eq!(board.read("kubo/album/one"), "first");
    board.does(&["rm", "poster", "kubo"]);
    kubo.ok(&["pin", "add", "--name=root", &kubo.ok(&["files", "stat", "--hash", "/"])]);
    board.does(&["removed", "--empty"]);
    assert!(board.does(&["ls", "--pins"]).contains("mine"));
    assert_eq!(board.json("GET", &format!("/allocations/{poster}"))["name"], "mine");
    import_all(board, &kubo, &[]);
}

#[test]
fn the_pin_form_fetches_from_a_named_node_or_says_why_it_cannot() {
    let Some(kubo) = KuboDaemon::start(None) else { return };
    let (cid, addresses) = (kubo.add(b"a poster", &[]), kubo.ok(&["id", "-f", "<addrs>"]));
    let route = format!("POST /pins/plain?check-origins=true&origins={}", addresses.replace('\n', ","));
    let [open, closed] = ["public", "private"].map(|network| boards(1, &json!({ "network": network })));
    let pin =
        |cluster: &Cluster| crate::support::logins::Login::default().ask(&cluster.peers[0], &route, &cid);
    assert!(pin(&closed).1.contains("own IPFS network") && closed.peers[0].pinned_cids().is_empty());
    assert_eq!(pin(&open).0, 200);
    open.peers[0].wait_status(&cid, "pinned", 1);
}

#[test]
fn a_name_that_an_offline_kubo_has_changed_since_the_last_run_keeps_the_repository() {
    let Some(kubo) = offline_kubo() else { return };
    let cluster = Cluster::of(1);
    let (board, [first, second]) = (&cluster.peers[0], [b"1", b"2"].map(|content| kubo.add(content, &[])));
    kubo.ok(&["name", "publish", "--allow-offline", &first]);
    assert!(import_all(board, &kubo, &[]).contains(&format!("points to /ipfs/{first}")));
    kubo.ok(&["name", "publish", "--allow-offline", &second]);
    let (code, text) = import(board, &kubo, &[]);
    assert!(code == 1 && text.contains(&format!("to /ipfs/{second} in Kubo")), "{text}");
}

#[test]
fn what_the_cluster_pins_in_part_or_only_for_now_keeps_the_repository() {
    let Some(kubo) = offline_kubo() else { return };
    let cluster = Cluster::of(1);
    let (board, followed) = (&cluster.peers[0], kubo.add(b"a site", &["--pin-name=archive"]));
    let album = kubo.ok(&[
        "add",
        "-Qr",
        "--pin=false",
        "--cid-version=1",
        &cluster.local("album", &[("one", "first"), ("two", "second")]),
    ]);
    kubo.ok(&["block", "rm", &kubo.add(b"second", &["--pin=false"])]);
    board.json("POST", &format!("/pins/{album}"));
    board.json("POST", &format!("/pins/{followed}?meta-pinfold.follow=/ipns/site.test"));
    assert!(import(board, &kubo, &["--dry-run"]).1.contains("incomplete pins of the cluster"));
    let doctor =
        pinfold().args(["-c", board.path(), "doctor"]).env("IPFS_PATH", kubo.folder()).output().unwrap();
    assert!(String::from_utf8_lossy(&doctor.stdout).contains("incomplete pins of the cluster"), "{doctor:?}");
    let (code, text) = import(board, &kubo, &[]);
    assert!(
        code == 1
            && text.contains(&format!("not moved: pin {album}"))
            && text.contains("not moved: pin \"archive\""),
        "{text}"
    );
    assert_eq!(board.does(&["cat", &format!("/ipfs/{album}/one")]), "first");
}

#[test]
fn a_second_run_does_not_open_files_that_were_restricted_meanwhile() {
    let Some(kubo) = offline_kubo() else { return };
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    add_files(&kubo, &cluster.local("album", &[("one", "first")]), "/album");
    import_all(board, &kubo, &[]);
    assert!(board.with_password(&["user", "add", "ann"], "sun and sea").status.success());
    for command in [&["mkdir", "Own"][..], &["access", "Own", "--write", "ann"], &["mv", "kubo", "Own"]] {
        board.does(command);
    }
    assert!(import(board, &kubo, &[]).1.contains("restricted folder"));
    assert!(!board.names("").contains(&"kubo".to_owned()));
    import_all(board, &kubo, &["--into=Own/kubo"]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_board_that_shares_everything_counts_while_it_is_off() {
    let mut cluster = boards(3, &json!({}));
    cluster.peers[2].go_public("--all");
    cluster.peers[2].stop();
    cluster.peers[0].stop();
    cluster.peers[0].start(&["daemon"]);
    assert_eq!(cluster.peers[0].json("GET", "/kubo")["shares_everything"], true);
    assert_eq!(cluster.peers[0].json("GET", "/public/overview")["scope"], "all");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_board_that_had_leftovers_in_its_kubo_is_asked_before_an_import() {
    let Some(kubo) = offline_kubo() else { return };
    let mut cluster = Cluster::with(1, |_, config| config["ipfs_connector"] = beside(&kubo));
    let board = &mut cluster.peers[0];
    let diary = board.put("diary", "dear diary");
    board.wait_status(&diary, "pinned", 1);
    board.stop();
    board.does(&["state", "cleanup", "--force"]);
    board.start(&["daemon"]);
    for _ in 0..2 {
        switch(board, &embedded());
        assert_doubts(board, &kubo, &diary);
        // As the guide says: an unpin that is still pending at a switch back is carried out in Kubo.
        becomes("", || board.does(&["status"]));
        switch(board, &beside(&kubo));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_board_that_has_lost_its_record_with_its_membership_doubts_that_kubo_only() {
    let (Some(kubo), Some(unrelated)) = (offline_kubo(), offline_kubo()) else { return };
    let mut cluster = Cluster::with(1, |_, config| config["ipfs_connector"] = beside(&kubo));
    let board = &mut cluster.peers[0];
    // Leaving a cluster in which it has pinned nothing costs a board no record.
    board.stop();
    board.does(&["state", "cleanup", "--force"]);
    board.start(&["daemon"]);
    let diary = board.put("diary", "dear diary");
    board.wait_status(&diary, "pinned", 1);
    wait_for_use(board, &kubo);
    switch(board, &embedded());
    board.runs("rm diary; removed --empty");
    becomes(false, || board.pinned_cids().contains(&diary));
    assert!(import_all(board, &kubo, &["--former-node=yes"]).contains("Not pinned again: 1 pin"));

    board.stop();
    board.does(&["state", "cleanup", "--force"]);
    board.start(&["daemon"]);
    assert_doubts(board, &kubo, &diary);
    let own = unrelated.add(b"pinned by hand", &[]);
    import_all(board, &unrelated, &[]);
    import_all(board, &kubo, &["--former-node=no"]);
    assert_eq!([&diary, &own].map(|cid| board.pinned_cids().contains(cid)), [true; 2]);
}

#[test]
#[ignore = "slow: CPU time"]
fn only_a_board_that_has_seen_every_pin_of_a_peer_arrive_in_a_kubo_has_a_record() {
    let (Some(used), Some(other)) = (offline_kubo(), offline_kubo()) else { return };
    let own = other.add(b"pinned by hand", &[]);
    let nodes = [embedded(), beside(&used), beside(&other)];
    let mut cluster = Cluster::with(3, |number, config| config["ipfs_connector"] = nodes[number].clone());
    let new_card = cluster.path("new");
    let [first, second, third] = &mut cluster.peers[..] else { unreachable!() };
    let diary = first.put("diary", "dear diary");
    first.wait_status(&diary, "pinned", 3);
    wait_for_use(first, &used);
    wait_for_use(first, &other);
    switch(third, &embedded());
    third.wait_candidates(3);

    // The second board's card is lost, and its Kubo stays.
    second.stop();
    first.runs("peers rm p1; rm diary; removed --empty");
    becomes([false; 2], || [&*first, &*third].map(|board| board.pinned_cids().contains(&diary)));
    *second = Peer::init(new_card, "new", SECRET);
    second.edit(|config| config["ipfs_connector"] = beside(&used));
    second.start(&["daemon", "--bootstrap", &first.address()]);
    first.wait_voters(3);
    switch(second, &embedded());
    for board in [&*first, second, third] {
        board.wait_candidates(3);
        assert_doubts(board, &used, &diary);
    }

    // The owner's pins were there before the third board joined.
    import_all(third, &other, &["--former-node=yes"]);
    assert_eq!([&diary, &own].map(|cid| third.pinned_cids().contains(cid)), [false, true]);
}

#[test]
#[ignore = "slow: CPU time"]
fn giving_up_a_disk_is_no_switch_from_kubo() {
    let Some(kubo) = offline_kubo() else { return };
    let diary = kubo.add(b"dear diary", &[]);
    let mut cluster = Cluster::of(1);
    let board = &mut cluster.peers[0];
    board.wait_status(&board.put("file", "a file"), "pinned", 1);
    board.stop();
    std::fs::remove_file(board.folder.join("ipfs-store.json")).expect("removed");
    board.start(&["daemon"]);
    let (code, said) = import(board, &kubo, &["--former-node=yes"]);
    assert!(code == 1 && said.contains(&format!("not moved: pin {diary}")), "{said}");
}

#[test]
#[ignore = "slow: CPU time"]
fn the_record_outlasts_a_state_import_unless_that_drops_a_pin() {
    for (restarts, drops) in [(true, false), (false, false), (true, true)] {
        let Some(kubo) = offline_kubo() else { return };
        let own = kubo.add(b"pinned by hand", &[]);
        let mut cluster = Cluster::with(1, |_, config| config["ipfs_connector"] = beside(&kubo));
        let list = cluster.path("list");
        let board = &mut cluster.peers[0];
        let diary = board.put("diary", "dear diary");
        board.wait_status(&diary, "pinned", 1);
        wait_for_use(board, &kubo);
        board.stop();
        std::fs::write(&list, if drops { "[]".into() } else { board.does(&["state", "export"]) })
            .expect("written");
        board.does(&["state", "import", "--force", list.to_str().expect("UTF-8")]);
        if restarts {
            board.start(&["daemon"]);
            board.stop();
        }
        board.edit(|config| config["ipfs_connector"] = embedded());
        board.start(&["daemon"]);
        if drops {
            assert_doubts(board, &kubo, &diary);
            continue;
        }
        board.runs("rm diary; removed --empty");
        becomes(false, || board.pinned_cids().contains(&diary));
        import_all(board, &kubo, &["--former-node=yes"]);
        assert_eq!([&diary, &own].map(|cid| board.pinned_cids().contains(cid)), [false, true]);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_kubo_with_a_new_key_is_known_by_its_former_one() {
    let Some(mut kubo) = offline_kubo() else { return };
    let own = kubo.add(b"pinned by hand", &[]);
    let mut cluster = Cluster::with(1, |_, config| config["ipfs_connector"] = beside(&kubo));
    let board = &mut cluster.peers[0];
    let diary = board.put("diary", "dear diary");
    board.wait_status(&diary, "pinned", 1);
    wait_for_use(board, &kubo);
    switch(board, &embedded());
    board.runs("rm diary; removed --empty");
    becomes(false, || board.pinned_cids().contains(&diary));
    kubo.kill();
    kubo.ok(&["key", "rotate", "--oldkey=former"]);
    kubo.run();
    import_all(board, &kubo, &["--former-node=yes"]);
    assert_eq!([&diary, &own].map(|cid| board.pinned_cids().contains(cid)), [false, true]);

    board.stop();
    board.does(&["state", "cleanup", "--force"]);
    board.start(&["daemon"]);
    assert_doubts(board, &kubo, &diary);
}

#[test]
fn a_collection_during_an_import_keeps_what_it_is_about_to_send_hidden() {
    let cluster = Cluster::with(1, |_, config| open_to_users(config));
    let board = &cluster.peers[0];
    let (admin, local) = (board.add_user("boss", &[]), Login::default());
    let diary = board.add_bytes("diary", "dear diary", &["--no-pin"]);
    board.does(&["ipfs", "gc"]);
    let id = pinfold_state::tree::FIRST_IMPORT_ID;
    assert_eq!(local.ask(board, &format!("POST /restore/begin?restore={id}"), "{}").0, 200);
    let survey = json!({ "source": "kubo", "check": null, "pins": [[diary, false]], "hide": true });
    local.json(board, "POST /kubo/pins", &survey.to_string());
    let rounds = board.rounds("hidden-garbage");
    board.does(&["ipfs", "gc"]);
    becomes(true, || board.rounds("hidden-garbage") > rounds);
    board.add_bytes("diary", "dear diary", &["--no-pin"]);
    assert_eq!(admin.status(board.rest(), &format!("GET /ipfs/{diary}")), 403);
}
