//! Share links: what they expose, what they hide, and how they expire or are revoked.

use crate::support;

use serde_json::{json, Value};
use std::time::{Duration, Instant};
use support::cluster::{ok, Cluster, Peer, PATIENCE};
use support::files::becomes;
use support::http::{send, Answer};
use support::wait_for;

fn get(peer: &Peer, path: &str) -> Answer {
    send(peer.rest(), "GET", path, &[], None).expect("an answer")
}

/// Creates a share link and returns its path and id.
fn share(peer: &Peer, args: &[&str]) -> (String, String) {
    let link: Value =
        serde_json::from_str(&ok(peer.ctl(&[&["--enc", "json", "share"], args].concat()))).expect("JSON");
    let text = |name: &str| link[name].as_str().expect("text").to_owned();
    (text("path"), text("id"))
}

#[test]
fn a_link_shows_one_thing_until_it_ends() {
    let mut cluster = Cluster::of(2);
    let closed = &mut cluster.peers[1];
    closed.stop();
    closed.edit(|config| {
        config["api"]["restapi"]["basic_auth_credentials"] = json!({ "ann": "sun and sea" });
    });
    closed.start(&["daemon"]);
    let (peer, other) = (&cluster.peers[0], &cluster.peers[1]);
    let folder = tempfile::tempdir().expect("a folder");
    let file = |name: &str, content: &str| {
        let path = folder.path().join(name);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("folders");
        std::fs::write(&path, content).expect("a file");
        path.to_str().expect("UTF-8").to_owned()
    };
    file("holiday/2024/beach.txt", "sand\n");
    file("holiday/2024/<script>alert(1)</script>.html", "<script>alert(2)</script>");
    file("holiday/diary.txt", "private\n");
    ok(peer.ctl(&["add", folder.path().join("holiday").to_str().expect("UTF-8")]));

    let (album, id) = share(peer, &["holiday/2024"]);
    // The link works on every board without a password, although all other routes need one.
    for peer in [peer, other] {
        wait_for("the link to be known", PATIENCE, || match get(peer, &album).status {
            200 => Ok(()),
            status => Err(format!("{status}")),
        });
    }
    assert_eq!((get(other, "/names").status, get(other, "/links").status), (401, 401));
    let page = get(other, &album);
    let text = page.text();
    assert!(
        text.contains("beach.txt</a>") && text.contains("&lt;script&gt;") && !text.contains("<script>"),
        "{text}"
    );
    assert!(page
        .header("content-security-policy")
        .is_some_and(|policy| policy.starts_with("default-src 'none'")));
    assert_eq!(get(other, &format!("{album}/beach.txt")).text(), "sand\n");
    let archive = get(other, &format!("{album}?format=tar")).body;
    let mut archive = tar::Archive::new(&archive[..]);
    let entries = archive.entries().expect("an archive");
    let names: Vec<String> =
        entries.map(|entry| String::from_utf8_lossy(&entry.expect("an entry").path_bytes()).into()).collect();
    assert_eq!(names.first().map(String::as_str), Some("2024"), "{names:?}");

    // Browsers play media in a generated page, to which this policy applies.
    let policy =
        get(other, &format!("{album}/beach.txt")).header("content-security-policy").expect("a policy");
    assert!(policy.contains("media-src 'self'") && !policy.contains("sandbox"), "{policy}");

    // Untrusted content is not executed, and nothing outside the shared folder is served.
    let active = get(other, &format!("{album}/%3Cscript%3Ealert(1)%3C%2Fscript%3E.html"));
    assert_eq!(active.status, 404, "a name with a slash leads nowhere");
    for outside in
        ["/..", "/../diary.txt", "/%2e%2e/diary.txt", "/..%2Fdiary.txt", "/diary.txt", "//diary.txt"]
    {
        let answer = get(other, &format!("{album}{outside}"));
        assert!(answer.status >= 300 && !answer.text().contains("private"), "{outside}: {answer:?}");
    }
    let change = |method| {
        send(other.rest(), method, &format!("{album}/beach.txt"), &[], Some(b"")).expect("an answer").status
    };
    assert_eq!(["DELETE", "PUT"].map(change), [401, 404]);

    // A link cannot be guessed from another one.
    let mut guessed = album.clone().into_bytes();
    let last = guessed.last_mut().expect("a letter");
    *last = if *last == b'a' { b'i' } else { b'a' };
    assert_eq!(get(peer, &String::from_utf8(guessed).expect("text")).status, 404);
    assert_eq!(get(peer, "/shared/x").status, 404);
    let page = [("Accept".to_owned(), "text/html,*/*;q=0.8".to_owned())];
    let page = send(peer.rest(), "GET", "/shared/x", &page, None).expect("an answer");
    assert_eq!(
        (page.status, page.text().contains("<h1>This link is invalid or has expired</h1>")),
        (404, true)
    );

    assert!(ok(other.ctl(&["share", "ls"])).contains("holiday/2024 until "));
    ok(other.ctl(&["share", "rm", &id]));
    for peer in [peer, other] {
        // A board that learns of the revocation while it sends the listing cuts it off, so poll without a body.
        becomes(404, || send(peer.rest(), "HEAD", &album, &[], None).expect("an answer").status);
        assert_eq!(get(peer, &album).status, 404);
    }

    let began = Instant::now();
    let (short, _) = share(peer, &["--for", "5s", "holiday/diary.txt"]);
    let shown = get(peer, &short);
    // The expiry may be rounded down to a whole second.
    let may_have_ended = began.elapsed() >= Duration::from_secs(4);
    testkit::assert_in_time!(shown.status != 404 || !may_have_ended, "the link ended before it was opened");
    assert_eq!(shown.text(), "private\n");
    wait_for("the link's time to be over", PATIENCE, || match get(peer, &short).status {
        404 => Ok(()),
        status => Err(format!("{status}")),
    });

    // A link is a separate claim, so it survives an unpin.
    let (kept, id) = share(peer, &["holiday/diary.txt"]);
    ok(peer.ctl(&["pin", "rm", "holiday"]));
    ok(peer.ctl(&["ipfs", "gc"]));
    assert_eq!(get(peer, &kept).text(), "private\n");
    assert!(!peer.ctl(&["share", "holiday"]).status.success());
    ok(peer.ctl(&["share", "rm", &id]));
    assert_eq!(get(peer, &kept).status, 404);
}

#[test]
fn a_link_to_a_pin_keeps_its_content_until_it_ends() {
    let mut cluster = Cluster::of(1);
    let local = cluster.local("site", &[("sub/page", "page"), ("other", "other")]);
    let peer = &cluster.peers[0];
    let cid = peer.does(&["add", "-Q", "--expire-in", "24h", "--metadata", "pinfold.public=false", &local]);
    let (path, id) = share(peer, &["site/sub"]);
    let listed = &peer.json("GET", "/links")[0];
    assert_eq!([&listed["cid"], &listed["inside"], &listed["name"]], [&cid, "sub", "site"]);
    assert!(peer.does(&["ls", "--pins"]).contains("site"), "it is still a pin");

    peer.does(&["pin", "rm", "--wait", &cid]);
    peer.does(&["ipfs", "gc"]);
    assert_eq!(get(peer, &format!("{path}/page")).text(), "page");
    assert_eq!(get(peer, &format!("{path}/other")).status, 404);
    let record = peer.json("GET", &format!("/allocations/{cid}"));
    assert_eq!(
        record["metadata"]["pinfold.public"], "false",
        "a board that shares everything would publish it"
    );
    peer.refuses(&["pin", "rm", &cid], "share link");

    let backup = cluster.path("backup");
    let backup = backup.to_str().expect("UTF-8");
    peer.does(&["backup", "--content", backup]);
    let restored = Cluster::of(1);
    restored.peers[0].does(&["restore", backup]);
    assert_eq!(get(&restored.peers[0], &format!("{path}/page")).text(), "page");

    for peer in [peer, &restored.peers[0]] {
        peer.does(&["share", "rm", &id]);
        assert_eq!(get(peer, &format!("{path}/page")).status, 404);
        becomes(0, || peer.pinned_cids().len());
    }
    cluster.peers[0].stop();
    cluster.peers[0].does(&["state", "check"]);
}

#[test]
fn a_link_to_a_private_cid_does_not_show_it_to_other_users() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let [_, bob] = ["ann", "bob"].map(|name| peer.add_user(name, &[]));
    becomes(true, || peer.names("").contains(&"ann".to_owned()));
    let cid = peer.put("ann/diary", "dear diary");
    let (path, _) = share(peer, &[&cid]);
    assert_eq!(get(peer, &path).text(), "dear diary");
    for route in ["/allocations", "/links"] {
        let answer = send(peer.rest(), "GET", route, &bob.0, None).expect("an answer");
        assert!(answer.status < 300 && !answer.text().contains(&cid), "{route}: {answer:?}");
    }
}
