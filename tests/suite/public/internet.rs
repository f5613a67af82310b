//! Boards in home networks, behind real routers and among real Kubo nodes.

use crate::support;

use serde_json::json;
use support::cluster::{ok, under_test, Peer};
use support::files::becomes;
use support::internet::Internet;

fn pins(board: &Peer, what: &str) {
    let output = board.ctl(&["pin", "add", "--public", "--wait", "--wait-timeout", "100s", what]);
    let message = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    testkit::assert_in_time!(!message.contains(" peers after "), "{message}");
    ok(output);
}

#[test]
#[ignore = "slow: CPU time"]
fn content_and_names_travel_between_a_home_and_kubos() {
    let Some(net) = Internet::start() else { return };
    net.file("site/index.html", "<p>a site");
    net.file("site/large", "large".repeat(200_000));
    let site = net.kubo(3, &format!("add -Qr {}", net.path("site")));
    let key = net.kubo(3, "key gen --type rsa old");
    net.kubo(3, &format!("name publish --key old --ttl 30m {site}"));
    // Makes the DNS response too long for UDP.
    let padding = format!("_dnslink.site.test,{0},{0},{0}", "x".repeat(250));
    let records = [
        format!("_dnslink.site.test,dnslink=/ipns/{key}"),
        format!("_dnsaddr.entry.test,dnsaddr={}", net.bootstrap),
    ];
    let _services =
        [&["dns", &records[0], &records[1], &padding][..], &["router", "1", "natpmp"], &["gateway"]]
            .map(|args| net.service(args));
    let mut board = net.board("h1", "home", &json!({ "bootstrap": ["/dnsaddr/entry.test"] }));
    board.start(&["up", "--public", "marked"]);
    board.says(&["public"], "/ip4/33.1.0.1/tcp/4002/");
    let ipfs = |words: &str| net.ipfs("h1", board.proxy().port(), words).expect(words);

    assert_eq!(ipfs("cat /ipns/site.test/index.html"), "<p>a site");
    assert_eq!(ipfs("resolve /ipns/site.test/large"), net.kubo(2, "resolve /ipns/site.test/large"));
    let shown = "%{http_code}|%header{etag}|%header{location}|%header{x-ipfs-path}|%header{x-ipfs-roots}";
    for (host, path) in [
        ("site.test", "/"),
        ("127.0.0.1", "/ipns/site.test/large"),
        ("localhost", "/ipns/site.test/"),
        ("site-test.ipns.localhost", "/large"),
    ] {
        let ask = |at: &str| {
            ok(net.run(
                "h1",
                &format!("curl -s --noproxy * -o /dev/null -w {shown} -H Host:{host} http://{at}{path}"),
            ))
        };
        assert_eq!(ask(&board.gateway().to_string()), ask("26.3.0.1:8080"), "{host}{path}");
    }
    ipfs("--timeout 100s pin add --progress /ipns/site.test");

    let (photo, poster) =
        (board.add_bytes("photo", "a photo", &[]), board.add_bytes("poster", "a poster", &["--public"]));
    becomes(false, || net.kubo(4, &format!("routing findprovs -n 1 {poster}")).is_empty());
    let name = ipfs(&format!("name publish -Q {poster}"));
    assert_eq!(net.kubo(5, &format!("cat /ipns/{name}")), "a poster");
    assert!(net.ipfs("p5", 5001, &format!("--timeout 2s cat {photo}")).is_err());
    // Kubo's keystore uses the export format, with the key's name in base32 as the file name.
    assert_eq!(ipfs(&format!("key import old {}", net.path("kubo3/keystore/key_n5wgi"))), key);
    ipfs(&format!("name publish --key old {poster}"));
    becomes(format!("/ipfs/{poster}"), || net.kubo(2, &format!("name resolve --nocache {key}")));

    // Without the DHT: by a delegated router alone, and by a gateway alone.
    for way in ["routers", "gateways"] {
        let mut other = net.board("h2", way, &json!({ "bootstrap": [], way: ["https://web.test"] }));
        other.start(&["up", "--public", "marked"]);
        pins(&other, &format!("/ipfs/{site}/large"));
    }
    let requests = std::fs::read_to_string(net.path("web.log")).expect("a log");
    assert!(requests.contains("format=car&dag-scope=all HTTP/1.1\" 200"), "{requests}");
    net.assert_contained();
}

#[test]
#[ignore = "slow: CPU time"]
fn a_board_gets_through_its_router_or_says_why_not() {
    let Some(net) = Internet::start() else { return };
    let _dns = net.service(&["dns"]);
    let [board, six] = ["h1", "h2"].map(|home| {
        let mut board = net.board(home, home, &json!({}));
        board.start(&["up", "--public", "marked"]);
        board
    });
    board.says(&["doctor"], "forward port 4002 to 192.168.1.2");
    // Kubo tests IPv6 addresses only after a hundred IPv6 dials of its own, so probe the pinhole directly.
    let is_open = || net.run("p1", "bash -c :>/dev/tcp/2a33:2:1::2/4002").status.success();
    assert!(!is_open());
    let router = net.service(&["router", "2", "natpmp"]);
    becomes(true, is_open);
    drop((six, router));

    let router = net.service(&["router", "1", "upnp", "33.9.9.9"]);
    board.says(&["overview"], "your provider shares your public address");
    drop(router);
    let is_mapped =
        || ok(net.run("r1", "nft list chain inet filter prerouting_miniupnpd")).contains("192.168.1.2:4002");
    let router = net.service(&["router", "1", "upnp"]);
    board.says(&["public"], "/ip4/33.1.0.1/tcp/4002/");

    // The router restarts, forgets its mappings, and comes back with another address.
    drop(router);
    ok(net.run("r1", "ip addr del 33.1.0.1/32 dev outside"));
    let film = net.kubo(2, &format!("add -Q {}", net.file("film", "a film")));
    board.does(&["pin", "add", "--public", &film]);
    let poster = board.add_bytes("poster", "added while offline", &["--public", "--wait"]);
    ok(net.run("r1", "ip addr add 33.1.0.7/32 dev outside"));
    ok(net.run("r1", "ip route replace default dev outside"));
    let _router = net.service(&["router", "1", "upnp"]);
    board.says(&["public"], "/ip4/33.1.0.7/tcp/4002/");
    board.says(&["status", &film], "PINNED");
    assert_eq!(net.kubo(4, &format!("cat {poster}")), "added while offline");

    assert!(is_mapped());
    board.does(&["private"]);
    becomes(false, is_mapped);
    net.assert_contained();
}

#[test]
#[ignore = "slow: needs ipfs-cluster"]
fn a_thousand_pins_move_in_from_a_busy_service_although_the_import_is_killed() {
    let Some((ipfs_cluster, net)) =
        support::ipfs_cluster::needed().and_then(|path| Some((path, Internet::start()?)))
    else {
        return;
    };
    let _services = [&["pinning", ipfs_cluster.to_str().expect("UTF-8")][..], &["throttle"]]
        .map(|args| net.service(args));
    (0..1_000).for_each(|n| drop(net.file(&format!("films/{n:03}"), format!("film {n}"))));
    let added = net.ipfs("p3", 5001, &format!("add -qr {}", net.path("films"))).expect("added");
    let cids = Vec::from_iter(added.lines().take(1_000));
    let url = |(n, cid)| format!("url = http://127.0.0.1:9094/pins/{cid}?name=film{n}\n");
    let urls = net.file("urls", String::from_iter(cids.iter().enumerate().map(url)));
    let curl =
        |words: &str| net.run("p3", &format!("curl -sf --fail-early --noproxy * {words}")).status.success();
    becomes(true, || curl(&format!("-X POST -K {urls}")));
    // ipfs-cluster neither lists nor counts a pin that it completes during a listing.
    let pinned =
        || net.run("p3", "curl -s --noproxy * http://127.0.0.1:9097/pins?limit=1&status=pinned").stdout;
    becomes(true, || pinned().starts_with(br#"{"count":1000,"#));

    let mut board = net.board("h1", "home", &json!({}));
    board.start(&["up", "--public", "marked"]);
    let mut import = under_test(net.path("home.sh").as_ref());
    import.args(["-c", board.path(), "pin", "import", "--public", "--from", "http://26.3.0.1"]);
    import.args(["--wait-timeout", "300s"]).env("PINFOLD_SERVICE_TOKEN", "any");
    // Use up the service's rate limit.
    assert!(curl("http://26.3.0.1/pins?limit=1"));
    let mut first = import.spawn().expect("started");
    becomes(false, || board.does(&["pin", "ls"]).is_empty());
    assert!(!first.kill().and_then(|()| first.wait()).expect("killed").success());
    let said = ok(import.output().expect("started"));
    assert!(said.ends_with("0 rejected\n1000 fetched\n"), "{said}");
    assert!(std::fs::read_to_string(net.path("throttle.log")).expect("a log").contains("\" 429 "));
    board.does(&["private"]);
    assert_eq!(board.does(&["cat", "film777"]), "film 777");
    net.assert_contained();
}
