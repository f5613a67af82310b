//! Providers, routers and gateways that lie or hang, greedy strangers, a full disk, and an older board.

use crate::support;

use futures::AsyncWriteExt as _;
use libp2p::PeerId;
use pinfold_base::runtime::{block_on, sleep, spawn};
use pinfold_ipfs::embedded::bitswap::PROTOCOL;
use pinfold_net::public::DhtCommand;
use serde_json::json;
use std::net::TcpListener;
use std::time::Duration;
use support::cluster::{cid_of, Peer, PATIENCE, SECRET};
use support::disk::SmallDisk;
use support::files::becomes;
use support::public::{boards, confine, Stranger, WebServer};

#[test]
#[ignore = "slow: long waits"]
fn one_honest_provider_among_liars_is_enough() {
    let source = boards(1, &json!({}));
    let (honest, film) =
        (source.peers[0].go_public("--all"), source.peers[0].add_bytes("film", "film!".repeat(200_000), &[]));
    let (liars, mute) =
        ([true, true, false].map(Stranger::new), TcpListener::bind("127.0.0.1:0").expect("a port"));
    let printer = TcpListener::bind("127.0.0.2:0").expect("a port");
    let at = |socket: &TcpListener, more: &str| {
        let at = socket.local_addr().expect("bound");
        format!("/ip4/{}/tcp/{}{more}/p2p/{}", at.ip(), at.port(), PeerId::random())
    };
    let named = liars.iter().map(|liar| format!("{}/p2p/{}", liar.host.addresses()[0], liar.host.peer_id()));
    let providers = [at(&printer, ""), at(&printer, "/https")]
        .into_iter()
        .chain(named)
        .chain((0..4).map(|_| at(&mute, "")))
        .chain([honest]);
    let providers = providers.filter_map(|all| {
        all.split_once("/p2p/").map(|(at, id)| json!({ "ID": id, "Addrs": [7, "junk", at] }))
    });
    let answer = json!({ "Providers": providers.collect::<Vec<_>>() }).to_string();
    let routers = [None, Some("<h1>Oops</h1>".to_owned()), Some(answer)].map(|body| {
        WebServer::new(move |path| body.clone().filter(|_| path.contains("filter-protocols")).map(Vec::from))
    });
    let home =
        boards(1, &json!({ "public": "all", "routers": routers.each_ref().map(|router| &router.url) }));
    home.peers[0].does(&["pin", "add", &film]);
    home.peers[0].wait_status(&film, "pinned", 1);
    assert!(liars.iter().all(|liar| liar.was_asked_for(&film)));
    printer.set_nonblocking(true).expect("a socket");
    assert!(printer.accept().is_err(), "a stranger made the board dial a local address");
}

#[test]
fn gateways_that_hang_or_send_an_error_page_are_passed_over() {
    let source = boards(1, &json!({}));
    let (text, real) = ("film!".repeat(200_000), format!("http://{}/", source.peers[0].gateway()));
    let film = source.peers[0].add_bytes("film", &text, &[]);
    let (hanging, broken) = (WebServer::new(|_| None), WebServer::new(|_| Some(b"<h1>Oops</h1>".into())));
    let home = boards(1, &json!({ "public": "marked", "gateways": [hanging.url, broken.url, real] }));
    home.peers[0].does(&["pin", "add", "--public", &film]);
    home.peers[0].wait_status(&film, "pinned", 1);
    // The board does not wait for these gateways, so they may record its requests later.
    becomes([true; 2], || [&hanging, &broken].map(|gateway| gateway.was_asked_for(&film)));
    assert!(home.peers[0].does(&["cat", &film]) == text);
    // Three of the film's four blocks differ from each other.
    let received = home.peers[0].json("GET", "/public")["received_today"].as_u64();
    assert!(received > Some(3 << 18), "{received:?}");
}

#[test]
fn content_is_found_in_a_dht_of_which_half_is_dead() {
    let hub = boards(1, &json!({ "new_connections_per_minute": 6_000 }));
    let entry = hub.peers[0].go_public("--marked");
    let mut servers: Vec<Stranger> = (0..12).map(|_| Stranger::at(&entry)).collect();
    for Stranger { host, .. } in &servers {
        block_on(host.order(DhtCommand::Present { addresses: host.addresses(), serves: true }));
    }
    let source = boards(1, &json!({ "public": "all", "bootstrap": [entry] }));
    becomes(true, || source.peers[0].json("GET", "/public")["connections"].as_u64() > Some(6));
    servers.truncate(6);
    let film = source.peers[0].put("film", "a film");
    becomes(true, || servers[0].finds(&film));
}

#[test]
fn strangers_get_no_more_than_the_daily_upload_also_after_a_restart() {
    let mut home = boards(1, &json!({ "daily_upload": "2MB" }));
    let board = &mut home.peers[0];
    let (spy, block) = (Stranger::at(&board.go_public("--all")), board.put("block", [7; 250_000]));
    becomes(true, || spy.gets(&block));
    assert!((7..=8).contains(&(0..20).filter(|_| spy.gets(&block)).count()));
    board.stop();
    board.start(&["daemon"]);
    board.says(&["doctor"], "upload limit is used up");
    board.says(&["public"], "serving      1 ");
    assert!(!Stranger::at(&board.go_public("--all")).gets(&block));
}

#[test]
fn connections_are_limited_in_number_and_rate() {
    let home = boards(1, &json!({ "public_max_connections": 4, "new_connections_per_minute": 60 }));
    let address = home.peers[0].go_public("--marked");
    let strangers: Vec<Stranger> =
        (0..15).map(|_| Stranger::new(false)).filter(|one| one.connects(&address)).collect();
    // Dropped strangers may redial, which also counts against the rate limit.
    assert!((5..=10).contains(&strangers.len()), "{} got in; one source may use a sixth", strangers.len());
    becomes(true, || home.peers[0].json("GET", "/public")["connections"].as_u64() <= Some(4));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_flood_of_lookups_ends_the_dht_service_and_nothing_else() {
    let home = boards(1, &json!({}));
    let board = &home.peers[0];
    let (flooder, poster) = (Stranger::at(&board.go_public("--all")), board.put("poster", "a poster"));
    becomes(true, || {
        (0..100).for_each(|n| assert!(!flooder.finds(&cid_of(n))));
        board.log().contains("too many lookups")
    });
    becomes(true, || flooder.gets(&poster));
}

#[test]
fn a_stranger_who_trickles_and_hoards_is_dropped() {
    let home = boards(1, &json!({}));
    let (address, poster) = (home.peers[0].go_public("--all"), home.peers[0].put("poster", "a poster"));
    let (hoarder, honest) = (Stranger::at(&address), Stranger::at(&address));
    let board = hoarder.host.connected()[0];
    // Start messages of 2 MiB and never finish them.
    let hoard = |mut stream: pinfold_net::Stream| async move {
        let mut piece = [&[0x80, 0x80, 0x80, 1][..], &vec![0; 250_000]].concat();
        while stream.write_all(&piece).await.is_ok() && stream.flush().await.is_ok() {
            piece = vec![0];
            sleep(Duration::from_secs(1)).await;
        }
    };
    let mut hoarding: Vec<smol::Task<()>> = Vec::new();
    support::wait_for("the end of the hoarder's connection", PATIENCE, || {
        if !hoarder.host.is_connected(&board) {
            return Ok(());
        }
        // Replace streams that a busy board has reset, or the rest may stay below its limit.
        hoarding.retain(|task| !task.is_finished());
        let open = |_| block_on(hoarder.host.open(board, PROTOCOL, PATIENCE)).ok();
        let streams: Vec<_> = (hoarding.len()..250).filter_map(open).collect();
        hoarding.extend(streams.into_iter().map(hoard).map(spawn));
        Err(format!("it has {} streams", hoarding.len()))
    });
    becomes(true, || honest.gets(&poster));
}

#[test]
fn a_full_disk_stops_neither_serving_nor_leaving() {
    let folder = tempfile::tempdir().expect("a folder");
    let Some(disk) = SmallDisk::mount(&folder.path().join("p"), 128) else { return };
    let mut board = Peer::init(folder.path().join("p"), "p", SECRET);
    board.edit(confine);
    board.start(&["daemon"]);
    let (address, poster) = (board.go_public("--all"), board.put("poster", "a poster"));
    disk.fill_to(0);
    let stranger = Stranger::at(&address);
    becomes(true, || stranger.gets(&poster));
    board.refuses(&["private"], "private only until it restarts");
    assert!(!Stranger::new(false).connects(&address));
    disk.make_room();
    board.does(&["private"]);
    assert_ne!(board.config()["ipfs_connector"]["embedded"]["public"], "all");
}

#[test]
#[ignore = "slow: needs an older release"]
fn the_switch_waits_for_the_last_board_to_be_upgraded() {
    let Some(old) = support::older_build("0.7.0") else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let mut elder = Peer::init_by(&old, folder.path().join("old"), "attic", SECRET);
    let mut board = Peer::init(folder.path().join("new"), "new", SECRET);
    board.edit(confine);
    elder.start(&["daemon"]);
    board.start(&["daemon", "--bootstrap", &elder.address()]);
    let poster = board.add_bytes("poster", "a poster", &["--wait"]);
    board.refuses(&["public", "--all"], "this change needs version 9");
    assert_eq!(board.json("GET", "/public")["board"]["scope"], "off");
    elder.stop();
    elder.start_as(&support::executable::executable(), &["daemon"]);
    board.says(&["public", "--all"], "public (all content)");
    let stranger = Stranger::at(&board.go_public("--all"));
    becomes(true, || stranger.gets(&poster));
}
