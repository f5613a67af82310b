//! The gateway for the Internet serves public content, and nothing else.

use crate::access::linking::inline_folder_with;
use crate::support::cluster::{cid_of, Cluster, Peer};
use crate::support::dns::DnsServer;
use crate::support::files::becomes;
use crate::support::http::{send_over, Answer};
use crate::support::internet::Internet;
use crate::support::logins::Login;
use crate::support::public::{reply, set, with_gateway, Stranger, WebServer};
use crate::support::{has, kubo, skip};
use serde_json::{json, Value};
use simple_dns::RCODE;

pub(super) fn home(keys: &Value) -> Cluster {
    Cluster::with(1, |_, config| {
        with_gateway(config);
        set(config, keys);
        config["api"]["publicgateway"]["subdomain_hosts"] = json!(["web.test"]);
    })
}

fn get_at(board: &Peer, host: &str, path: &str) -> Answer {
    send_over(
        std::net::TcpStream::connect(board.public_gateway()).expect("a connection"),
        host,
        "GET",
        path,
        &[],
        None,
    )
    .expect("an answer")
}

pub(super) fn get(board: &Peer, path: &str) -> Answer {
    get_at(board, "127.0.0.1", path)
}

/// Marks a folder, and returns its CID once that is served.
fn publish_site(home: &Cluster) -> String {
    let board = &home.peers[0];
    let site =
        board.does(&["add", "-Q", "--cid-version=1", &home.local("site", &[("index.html", "<p>a site")])]);
    board.does(&["public", "site"]);
    becomes("<p>a site", || get(board, &format!("/ipfs/{site}/")).text());
    site
}

#[test]
fn whatever_replaces_a_private_file_is_private() {
    let home = home(&json!({}));
    let board = &home.peers[0];
    let folder = |text| home.local("diary", &[("page", text), ("cover", "cover")]);
    for cid in
        [board.put("written", "one"), board.put("saved", "two"), board.does(&["add", "-Q", &folder("3")])]
    {
        board.does(&["private", &cid]);
    }
    board.runs("public --all");
    board.put("written", "");
    board.put("written", "four");
    assert_eq!(board.dav("DELETE written", &[], "").status, 204);
    let written = board.put("written", "four again");
    let saved = board.put("saved.tmp", "five");
    assert_eq!(board.dav("MOVE saved.tmp", &[("Destination", "/dav/saved")], "").status, 204);
    board.does(&["add", "--merge", "--replace=diary", &folder("six")]);
    let status = |cid: &String| get(board, &format!("/ipfs/{cid}?format=raw")).status;
    let open = board.put("open", "seven");
    becomes([200; 2], || [&open, &board.put("blank", "")].map(status));
    becomes([404; 3], || [&written, &saved, &board.does(&["ls", "--cid", "diary/page"])].map(status));
}

#[test]
fn a_file_that_is_deleted_or_renamed_and_written_again_is_private_from_its_first_commit() {
    let home = home(&json!({}));
    let board = &home.peers[0];
    board.put("diary", "one");
    board.put("letter", "dear bank");
    board.runs("private diary; private letter; public --all; rm diary");
    // Unlike the drive, this call makes no second commit that joins the two files.
    Login::default().post_file(board, "/api/v0/files/write?arg=/diary&create=true", b"two");
    let status = |cid: &String| get(board, &format!("/ipfs/{cid}?format=raw")).status;
    let diary = board.does(&["ls", "--cid", "diary"]);
    board.runs("mv letter letter~");
    let saved = board.put("letter", "three");
    // The file that was renamed has the mark, and the one that was deleted before has none.
    board.put("note", "a draft");
    board.runs("rm note; mv letter~ note; mv note note~");
    let (note, open) = (board.put("note", "five"), board.put("open", "four"));
    becomes(200, || status(&open));
    assert_eq!([&diary, &saved, &note].map(status), [404; 3]);
}

#[test]
fn a_private_mark_passes_on_from_a_restored_version_and_from_the_files_of_a_folder() {
    let home = home(&json!({}));
    let board = &home.peers[0];
    let first = board.put("note", "one");
    board.put("note", "two");
    board.does(&["versions", "note", "--back-to", &first]);
    board.does(&["mkdir", "diary"]);
    board.put("diary/cover", "cover");
    for cid in [first, board.put("diary/page", "three")] {
        board.does(&["private", &cid]);
    }
    board.runs("public --all");
    assert_eq!(board.dav("DELETE note", &[], "").status, 204);
    let note = board.put("note", "four");
    board.does(&["add", "--replace=diary", &home.local("diary", &[("page", "five"), ("cover", "cover")])]);
    let status = |cid: &String| get(board, &format!("/ipfs/{cid}?format=raw")).status;
    let open = board.put("open", "six");
    becomes(200, || status(&open));
    becomes([404; 2], || [&note, &board.does(&["ls", "--cid", "diary/page"])].map(status));
}

#[test]
fn private_content_looks_like_unknown_content_and_a_withdrawal_ends_the_service() {
    let home = home(&json!({}));
    let (board, site) = (&home.peers[0], publish_site(&home));
    let photo = board.put("photo", "a family photo");
    // Until the first review has ended, the answer is 503.
    becomes(404, || get(board, &format!("/ipfs/{}", cid_of(1))).status);
    let (linked, inline_text) = (format!("{}/f", inline_folder_with(photo.parse().unwrap())), "bafkqaatine");
    for query in ["", "?format=raw", "?format=car", "?format=tar"] {
        let gist = |cid: &str| {
            let answer = get(board, &format!("/ipfs/{cid}{query}"));
            (answer.status, answer.text(), answer.header("Cache-Control"))
        };
        let unknown = gist(&cid_of(1));
        assert_eq!(unknown.0, 404);
        [&photo, &linked, inline_text].iter().for_each(|cid| assert_eq!(gist(cid), unknown, "{cid}{query}"));
    }
    let probe = get(board, "/ipfs/bafkqaaa?format=raw");
    assert_eq!((probe.status, probe.header("Access-Control-Allow-Origin")), (200, Some("*".into())));
    assert_eq!(get(board, &format!("/ipfs/{site}/index.html?format=preview")).status, 400);
    board.does(&["private", "site"]);
    becomes(404, || get(board, &format!("/ipfs/{site}/")).status);
}

#[test]
fn even_a_board_that_shares_everything_fetches_nothing_for_a_visitor() {
    let router = WebServer::new(|_| Some(Vec::new()));
    let home = home(&json!({ "routers": [router.url] }));
    let board = &home.peers[0];
    let (stranger, poster) = (Stranger::at(&board.go_public("--all")), board.put("poster", "a poster"));
    becomes("a poster", || get(board, &format!("/ipfs/{poster}")).text());
    assert_eq!(get(board, &format!("/ipfs/{}", cid_of(1))).status, 404);
    assert_eq!(
        get(board, &format!("/ipns/{}", pinfold_public::ipns::text(&stranger.host.peer_id()))).status,
        404
    );
    assert!(stranger.gets(&poster) && !stranger.was_asked_for(&cid_of(1)) && !router.was_asked_for("ipns"));
    board.does(&["private"]);
    assert_eq!(get(board, &format!("/ipfs/{poster}")).status, 404);
}

#[test]
fn names_work_only_for_public_content_and_sites_are_kept_apart() {
    let (_server, address) = Stranger::server();
    let mut home = home(&json!({ "bootstrap": [address] }));
    let site = publish_site(&home);
    let board = &mut home.peers[0];
    let names = format!("site.test:/ipfs/{site},photo.test:/ipfs/{}", board.put("photo", "a family photo"));
    let published = Login::default().json(
        board,
        "POST /public/names",
        &json!({ "name": "blog", "cid": site }).to_string(),
    );
    let key = format!("/ipns/{}", published["id"].as_str().unwrap());
    board.stop();
    board.spawn_with(&["daemon"], |command| _ = command.env("IPFS_NS_MAP", &names));
    board.wait_ready();
    becomes("<p>a site", || {
        Some(get(board, &format!("{key}/"))).filter(|answer| answer.status != 404).unwrap().text()
    });
    let (path, record) = (format!("/ipfs/{site}/"), format!("{key}?format=ipns-record"));
    for (host, path, status, is_sandboxed) in [
        ("127.0.0.1", &*path, 200, true),
        ("site.test", "/", 200, false),
        ("site.test", &path, 404, false),
        ("photo.test", "/", 404, false),
        ("web.test", &path, 301, false),
        ("web.test", &format!("{path}?format=raw"), 200, false),
        ("web.test", &record, 200, false),
        (&format!("{site}.ipfs.web.test"), "/", 200, false),
    ] {
        let answer = get_at(board, host, path);
        assert_eq!(
            (answer.status, answer.header("Content-Security-Policy").is_some()),
            (status, is_sandboxed),
            "{host}{path}"
        );
    }
    board.does(&["private", "site"]);
    becomes(404, || get(board, &record).status);
}

#[test]
fn a_site_outlasts_a_failure_of_dns_and_a_followed_one_a_dead_version() {
    let dns = DnsServer::start();
    let home = home(&json!({ "dns_servers": [dns.address] }));
    let (board, site) = (&home.peers[0], format!("/ipfs/{}", publish_site(&home)));
    for domain in ["plain.test", "followed.test"] {
        dns.set(domain, Ok(&site));
    }
    assert_eq!(get_at(board, "plain.test", "/").text(), "<p>a site");
    dns.set("plain.test", Err(RCODE::ServerFailure));
    assert_eq!(get_at(board, "plain.test", "/").text(), "<p>a site");

    board.does(&["pin", "add", "--public", "--follow", "--wait", "/ipns/followed.test"]);
    dns.set("followed.test", Ok(&format!("/ipfs/{}", cid_of(1))));
    dns.set("alias.test", Ok("/ipns/followed.test"));
    for domain in ["followed.test", "alias.test"] {
        becomes("<p>a site", || get_at(board, domain, "/").text());
    }
}

#[test]
fn downloads_count_towards_the_daily_limit() {
    let home = home(&json!({ "daily_upload": 300_000 }));
    let board = &home.peers[0];
    let path = format!("/ipfs/{}", board.add_bytes("poster", "x".repeat(200_000), &["--public"]));
    becomes(1, || board.json("GET", "/public")["roots"].take());
    assert_eq!([(); 3].map(|()| get(board, &path).status), [200, 200, 429]);
    assert!(board.json("GET", "/public")["sent_today"].as_u64() > Some(400_000));
}

#[test]
fn a_link_for_anyone_uses_the_gateway_of_any_running_board() {
    let mut home = Cluster::with(2, |n, config| {
        with_gateway(config);
        set(config, &json!({ "link_gateway": "https://other.test/" }));
        if n == 1 {
            config["api"]["publicgateway"]["url"] = json!("https://web.test");
        }
    });
    let poster = home.peers[0].add_bytes(
        "poster",
        "a poster",
        &["--public", "--rmin=1", "--rmax=1", "--allocations", &home.peers[0].id()],
    );
    becomes("a poster", || get(&home.peers[1], &format!("/ipfs/{poster}")).text());
    let route = format!("/public/{poster}/gateway");
    becomes(json!({ "url": "https://web.test", "own": true }), || home.peers[0].json("GET", &route));
    home.peers[1].stop();
    becomes(json!({ "url": "https://other.test", "own": false }), || home.peers[0].json("GET", &route));
}

#[test]
#[ignore = "slow: CPU time"]
fn kubo_and_a_browser_verify_a_folder_through_caddy_alone() {
    let Some(net) = Internet::start().filter(|_| has("caddy")) else { return };
    let bundle =
        kubo::needed().unwrap().with_file_name("node_modules/@helia/verified-fetch/dist/index.min.js");
    let Ok(bundle) = std::fs::read_to_string(bundle) else {
        return skip("there is no @helia/verified-fetch beside Kubo");
    };
    let large = String::from_iter((0..100_000).map(|n| format!("{n:8}")));
    net.file("site/index.html", "<p>a site");
    net.file("site/large", &large);
    let _caddy = net.service(&["caddy", "8081"]);
    let mut board =
        net.board("web", "home", &json!({ "public_listen_multiaddress": "/ip4/127.0.0.1/tcp/4002" }));
    board.does(&["config", "set", "api.publicgateway.url=https://web.example"]);
    board.start(&["up", "--public", "marked"]);
    let site = board.does(&["add", "-Q", &net.path("site")]);
    let _dns = net.service(&["dns", &format!("_dnslink.web.example,dnslink=/ipfs/{site}")]);
    board.does(&["public", "site"]);
    board.says(&["doctor"], "the public gateway https://web.example answers");
    becomes(3, || net.json("web", &format!("{}/public", board.url()))["announced"].take());

    // Neither this Kubo nor the board can be dialled, so Bitswap is no way.
    let _kubo = net.fresh_kubo("h1", 5001, &[]);
    net.ipfs("h1", 5001, &format!("--timeout 60s pin add {site}")).unwrap();
    assert!(net.ipfs("h1", 5001, &format!("--offline cat {site}/large")).unwrap() == large);

    net.with_browser("h2", |browser| {
        let page = WebServer::replying(move |request| match request.url() {
            "/helia.js" => reply(200, "Content-Type: text/javascript; charset=utf-8", bundle.clone()),
            _ => reply(200, "Content-Type: text/html", "<script src=helia.js></script>"),
        });
        browser.visit(&page.url);
        let fetched = browser.run(&format!(
            "const dnsResolvers = [() => Promise.reject(new Error('no DNS'))];
             return HeliaVerifiedFetch.createVerifiedFetch({{ gateways: ['https://web.example'], routers: [], dnsResolvers }})
               .then((get) => Promise.all(['index.html', 'large'].map(async (name) => (await get(`ipfs://{site}/${{name}}`)).text())));"
        ));
        assert!(fetched == json!(["<p>a site", large]), "{}", fetched[0]);
        browser.visit("https://web.example");
        browser.shows("p", "a site");
    });
    net.assert_contained();
}

#[test]
fn a_marked_folder_is_served_without_the_file_that_it_has_lost() {
    let mut home = home(&json!({}));
    let board = &mut home.peers[0];
    board.does(&["mkdir", "site"]);
    let [good, _] =
        ["good", "rotten"].map(|name| board.put(&format!("site/{name}"), format!("a {name} page")));
    board.stop();
    crate::support::damage::overwrite(&board.folder.join("ipfs"), b"a rotten page");
    board.start(&["daemon"]);
    board.ctl(&["scrub", "--wait"]);
    board.does(&["public", "site"]);
    becomes("a good page", || get(board, &format!("/ipfs/{good}")).text());
}

/// Only the first board is public.
fn with_private_boards(count: usize) -> Cluster {
    Cluster::with(1 + count, |number, config| {
        if number == 0 {
            with_gateway(config)
        }
    })
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_is_withdrawn_that_was_removed_while_the_folder_above_had_another_name() {
    let home = with_private_boards(2);
    let (public, other) = (&home.peers[0], &home.peers[1]);
    other.runs("mkdir web web/site");
    let [_, secret] = ["page", "secret"].map(|name| other.put(&format!("web/site/{name}"), name));
    other.runs("public web/site");
    let status = || get(public, &format!("/ipfs/{secret}")).status;
    becomes(200, status);
    public.signal("STOP");
    other.runs("mv web old; rm old/site/secret; mv old web");
    public.signal("CONT");
    becomes(404, status);
}

#[test]
#[ignore = "slow: waits for dead pins to give way"]
fn dead_public_pins_of_a_private_board_hold_up_no_other() {
    let home = with_private_boards(1);
    home.peers[1].wait_candidates(2);
    let (public, private) = (&home.peers[0], &home.peers[1]);
    let holder = format!("--allocations={}", private.id());
    let flags = ["--public", "--rmin=1", "--rmax=1", &holder];
    for number in 0..30 {
        private.does(&[&["pin", "add", "--ns", &cid_of(number)], &flags[..]].concat());
    }
    let poster = private.add_bytes("poster", "a poster", &flags);
    becomes("a poster", || get(public, &format!("/ipfs/{poster}")).text());
}
