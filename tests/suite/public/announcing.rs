//! "Announced" means that the closest DHT servers have the record.

use crate::support;

use pinfold_base::runtime::block_on;
use pinfold_net::public::DhtCommand;
use serde_json::json;
use support::files::becomes;
use support::public::{boards, Stranger};

#[test]
fn every_server_gets_the_record_although_few_connections_are_allowed() {
    let servers = Vec::from_iter((0..8).map(|_| Stranger::new(false)));
    let bootstrap = Vec::from_iter(servers.iter().map(|Stranger { host, .. }| {
        block_on(host.order(DhtCommand::Present { addresses: host.addresses(), serves: true }));
        format!("{}/p2p/{}", host.addresses()[0], host.peer_id())
    }));
    let keys =
        json!({ "public": "all", "bootstrap": bootstrap, "public_max_connections": 4, "dht_server": false });
    let home = boards(1, &keys);
    let figure = |name: &str| home.peers[0].json("GET", "/public")[name].clone();
    becomes(true, || servers.iter().all(|server| server.host.bandwidth().0 > 0));
    becomes(4, || figure("connections"));
    let poster = home.peers[0].put("poster", "a poster");
    becomes(1, || figure("announced"));
    drop(home);
    // They do not know each other, so each answers from its own store.
    assert_eq!(servers.iter().filter(|server| server.finds(&poster)).count(), servers.len());
}

#[test]
fn a_board_serves_the_dht_only_if_told_to() {
    let home = boards(1, &json!({ "dht_server": false }));
    let Stranger { host, .. } = &Stranger::at(&home.peers[0].go_public("--all"));
    let protocols = || host.peer_info(&host.connected()[0]).expect("connected").protocols.join(" ");
    becomes(true, || protocols().contains("bitswap"));
    assert!(!protocols().contains("/kad/"), "{}", protocols());
}

#[test]
fn doctor_says_when_there_is_too_much_to_announce() {
    let home = boards(1, &json!({ "public": "all", "provide": "all", "new_connections_per_minute": 30 }));
    let content = String::from_iter((0..500).map(|n| format!("{n:32}")));
    home.peers[0].add_bytes("list", content, &["--chunker", "size-32"]);
    home.peers[0].says(&["doctor"], "has 504 public CIDs, but can keep only about 396 announced");
    assert_eq!(home.peers[0].json("GET", "/public")["announced"], 0);
}
