//! Folder ownership and access rights, on every listener.

use crate::support;

use serde_json::{json, Value};
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use support::cluster::Cluster;
use support::http::send;
use support::logins::{open_to_users, Login};

fn text(login: &Login, listener: SocketAddr, request: &str) -> String {
    let (method, path) = request.split_once(' ').expect("a method");
    send(listener, method, path, &login.0, Some(b"")).expect("an answer").text()
}

#[test]
#[ignore = "slow: CPU time"]
fn a_file_inside_an_uploaded_private_folder_is_not_served_by_its_cid() {
    let cluster = Cluster::with(1, |_, config| open_to_users(config));
    let peer = &cluster.peers[0];
    let (ann, bob) = (peer.add_user("ann", &[]), peer.add_user("bob", &[]));
    let root = peer.does(&[
        "add",
        "-Q",
        &cluster.local("album", &[("kept", "a secret"), ("given", "a gift")]),
        "--into",
        "ann",
    ]);
    let [kept, given] =
        ["kept", "given"].map(|name| peer.does(&["ls", "--cid", &format!("ann/album/{name}")]));
    let gets = |login: &Login, cid: &str| {
        [(peer.rest(), "GET /ipfs/"), (peer.gateway(), "GET /ipfs/"), (peer.proxy(), "POST /api/v0/cat?arg=")]
            .map(|(api, request)| login.status(api, &format!("{request}{cid}")))
    };
    assert_eq!([gets(&ann, &kept), gets(&bob, &kept)], [[200; 3], [403; 3]]);
    assert_eq!(bob.status(peer.rest(), &format!("POST /pins/{kept}")), 403);
    peer.does(&["mv", "ann/album/given", "/"]);
    assert_eq!(gets(&bob, &given), [200; 3]);
    assert!(!text(&bob, peer.rest(), &format!("GET /ipfs/{root}/kept")).contains("a secret"));
    support::files::becomes(true, || text(&bob, peer.rest(), "GET /allocations").contains(&given));
}

#[test]
#[ignore = "slow: CPU time"]
fn health_reports_name_no_private_cid() {
    let mut cluster = Cluster::with(3, |_, config| {
        open_to_users(config);
        config["cluster"]["disable_repinning"] = true.into();
    });
    let [peer, _, last] = &mut cluster.peers[..] else { panic!("three peers") };
    let (ann, tv) = (peer.add_user("ann", &[]), peer.add_user("tv", &["--read-only"]));
    let cid = peer.put("ann/diary", "a secret");
    last.kill();
    for request in ["GET /health/content", "GET /overview"] {
        support::files::becomes(true, || text(&ann, peer.rest(), request).contains(&cid));
        assert!(!text(&tv, peer.rest(), request).contains(&cid), "{request}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_private_folder_shows_at_no_door() {
    let cluster = Cluster::with(1, |_, config| open_to_users(config));
    let peer = &cluster.peers[0];
    let (ann, bob) = (peer.add_user("Ann", &[]), peer.add_user("bob", &[]));
    let mut events =
        BufReader::new(bob.begin(peer.rest(), "GET /events?files=true", 0)).lines().map_while(Result::ok);
    events.find(|line| line.contains("ready")).expect("a greeting");
    ann.dav(peer, "PUT Ann/secret", &[], "secret, older");
    let cid = ann.dav(peer, "PUT Ann/secret", &[], "secret").header("ETag").expect("a CID").replace('"', "");
    let id = |answer: Value| answer["id"].as_str().expect("an id").to_owned();
    let (link, removed) = (
        id(peer.json("POST", "/links?file=Ann/secret")),
        id(peer.json("GET", "/removed")["results"][0].take()),
    );
    peer.does(&["mirror", "offer", "Ann"]);
    peer.sync_with(&["--assign=Ann", &cluster.local("stick", &[("mine", "")])]);
    peer.put("common", "for all");
    let reveals =
        |text: &str| text.contains("secret") || text.contains("working data") || text.contains(&cid);
    assert!(!events.take_while(|line| !line.contains("\"path\":\"common\"")).any(|line| reveals(&line)));

    let (rest, proxy, script) = (peer.rest(), peer.proxy(), Login::named(peer, &["script"]));
    let anns_script = Login::named(peer, &["backup", "--user", "ann"]);
    let lists = [
        "files?search=e",
        "files?format=tar",
        "names?search=e",
        "names/Ann/secret",
        "versions/Ann/secret",
        "removed",
        "links",
        "allocations",
        "allocations?tree=true",
        "pins",
        &format!("names/{}", &cid[..12]),
    ];
    let lists = lists.iter().map(|list| (rest, format!("GET /{list}")));
    for (listener, request) in lists.chain([(proxy, "POST /api/v0/files/ls?arg=/Ann".into())]) {
        let seen = [&ann, &anns_script, &bob, &script].map(|login| reveals(&text(login, listener, &request)));
        assert_eq!(seen, [true, true, false, false], "{request}");
    }
    // These list no ordinary file, not even to its owner.
    for (listener, request) in
        [(peer.pinning(), "GET /pins?status=queued,pinning,pinned"), (proxy, "POST /api/v0/pin/ls")]
    {
        assert!([&ann, &bob].iter().all(|login| !reveals(&text(login, listener, request))), "{request}");
    }
    let root: Value = serde_json::from_str(&text(&bob, proxy, "POST /api/v0/files/flush")).expect("JSON");
    let listing = peer.does(&["ls", root["Cid"].as_str().expect("a CID")]);
    assert!(listing.split_whitespace().all(|word| !word.starts_with("Ann")), "{listing}");
    let v1 = cid.parse::<cid::Cid>().and_then(cid::Cid::into_v1).expect("a CID");
    for (listener, request) in [
        (rest, "GET /dav/Ann/secret".into()),
        (rest, format!("GET /ipfs/{cid}")),
        (rest, format!("POST /links?path={cid}")),
        (peer.gateway(), format!("GET /ipfs/{v1}")),
        (proxy, format!("POST /api/v0/cat?arg=%2Fipfs%2F{cid}")),
        (rest, format!("POST /removed/{removed}")),
    ] {
        assert!(bob.status(listener, &request) >= 403 && ann.status(listener, &request) < 300, "{request}");
    }
    // An admin can revoke any link, though the lists above hide its target.
    assert_eq!(bob.ask(peer, &format!("DELETE /links/{link}"), ""), (204, String::new()));
    assert_eq!([&bob, &ann].map(|login| login.status(rest, &format!("DELETE /pins/{cid}"))), [403, 500]);
    assert_eq!(bob.status(proxy, "POST /api/v0/refs/local"), 403);
    for request in ["PUT Ann", "DELETE Ann", "MOVE common", "COPY common"] {
        for login in [&ann, &bob] {
            assert!(login.dav(peer, request, &[("Destination", "/dav/Ann")], "").status >= 403, "{request}");
        }
    }
    ann.dav(peer, "DELETE Ann/secret%20(2)", &[], "");
    assert_eq!(
        ["POST /removed/empty", "POST /rewind?to=2000-01-01T00:00:00Z"]
            .map(|request| bob.status(rest, request)),
        [204, 200]
    );
    assert!(peer.does(&["removed"]).contains("Ann/secret (2)") && peer.names("") == ["Ann", "bob"]);
}

#[test]
#[ignore = "slow: CPU time"]
fn the_owner_names_who_reads_and_who_writes() {
    let cluster = Cluster::with(1, |_, config| open_to_users(config));
    let peer = &cluster.peers[0];
    let [ann, bob, cem, eve] = ["ann", "bob", "cem", "eve"].map(|name| peer.add_user(name, &[]));
    peer.does(&["mkdir", "club"]);
    let cid = peer.put("club/a", "a");
    let restrict = json!({ "access": { "users": { "Bob": "write", "cem": "read" } } });
    assert_eq!(
        [&ann, &bob].map(|login| login.send(peer, "PATCH", "/files/club", &restrict).status),
        [200, 403]
    );
    assert_eq!(
        peer.does(&["access", "club"]),
        "/club: ann owns it; bob may read and write; cem may read; others may not see it"
    );
    let all = |request: &str| [&bob, &cem, &eve].map(|login| login.dav(peer, request, &[], "").status);
    assert_eq!(
        [all("GET club/a"), all("PUT club/b"), all("DELETE club")],
        [[200, 200, 404], [201, 403, 409], [403, 403, 404]]
    );
    for request in [
        &format!("DELETE /pins/{cid}"),
        "POST /links?file=club/a",
        &format!("POST /links?path={cid}"),
        "DELETE /files/club/a",
    ] {
        assert_eq!(cem.status(peer.rest(), request), 403, "{request}");
    }
    peer.refuses(&["access", "club", "--read", "nobody"], "no user");
    peer.refuses(&["access", "ann", "--everyone"], "keeps its owner");

    // The restriction survives replacing the folder, and restoring a file after the folder has been deleted.
    peer.does(&["add", "--replace", "club", &cluster.local("new", &[("a", "new")])]);
    assert_eq!(all("GET club/a"), [200, 200, 404]);
    peer.does(&["rm", "club/a", "club"]);
    peer.does(&["removed", "--forget", "club"]);
    peer.does(&["mkdir", "club"]);
    assert_eq!(peer.does(&["removed", "--restore", "club/a"]), "restored club (2)/a");
    assert_eq!(all("GET club%20(2)/a"), [200, 200, 404]);
    peer.does(&["access", "club (2)", "--everyone"]);
    assert_eq!(all("GET club%20(2)/a"), [200; 3]);
}
