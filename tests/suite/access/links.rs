//! Share links that follow a file, have a password or an end date, or take uploads.

mod succession;

use crate::support;

use serde_json::json;
use std::io::Write as _;
use std::time::{Duration, Instant};
use support::browser::Browser;
use support::cluster::{ok, Peer};
use support::files::becomes;
use support::logins::{opened, Login, PASSWORD};

fn path_of(address: &str) -> String {
    address[address.find("/shared/").expect("a link")..].trim().to_owned()
}

fn visit(peer: &Peer, path: &str) -> Option<String> {
    let (status, text) = Login::remote().ask(peer, &format!("GET {path}"), "");
    (status == 200).then_some(text)
}

#[test]
fn a_link_follows_renames_and_versions_and_never_a_namesake() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "Trip", "Archive"]);
    peer.put("Trip/plan", "first");
    let [folder, file] = ["Trip", "Trip/plan"].map(|path| path_of(&peer.does(&["share", "--follow", path])));
    let shown = || [visit(peer, &format!("{folder}/plan")), visit(peer, &file)];
    peer.does(&["mv", "Trip", "Archive/2026"]);
    peer.put("Archive/2026/plan", "second");
    peer.does(&["mkdir", "Trip"]);
    peer.put("Trip/plan", "for other guests");
    assert_eq!(shown(), [Some("second".into()), Some("second".into())]);
    assert!(peer.does(&["share", "ls"]).contains("Archive/2026/plan until"));
    peer.does(&["rm", "Archive/2026"]);
    assert_eq!(shown(), [None, None]);
    assert_eq!(peer.does(&["share", "ls"]).matches(" until ").count(), 2, "a restore would revive them");
    peer.does(&["removed", "--empty"]);
    assert_eq!(peer.does(&["share", "ls"]), "");
}

#[test]
fn a_link_ends_when_its_token_is_revoked_but_not_when_that_expires() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    peer.put("plan", "a plan");
    let script = Login::named(peer, &["script", "--for", "10s"]);
    let link = script.json(peer, "POST /links", r#"{"file":"plan","until":"2090-01-01T00:00:00Z"}"#);
    assert!(
        link["by"] == "token:script"
            && link["until"].as_str().is_some_and(|end| end.starts_with("2090-01-01")),
        "{link}"
    );
    let path = link["path"].as_str().expect("a path");
    becomes(false, || script.gets_in(peer));
    assert!(visit(peer, path).is_some());
    peer.does(&["token", "rm", "script"]);
    assert!(visit(peer, path).is_none());
    peer.refuses(&["share", "plan", "--until", "2020-01-01"], "has passed");
    assert_eq!(peer.request("POST", "/links?file=plan&password=logged").expect("an answer").0, 400);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_password_guards_everything_behind_a_link_and_cannot_be_guessed_quickly() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "Tax"]);
    let cid = peer.put("Tax/return", "figures");
    let [link, other] =
        ["Tax", &cid].map(|what| path_of(&ok(peer.with_password(&["share", what], PASSWORD))));
    for path in [&link, &format!("{link}/return"), &format!("{link}?format=tar"), &other] {
        let (status, text) = Login::remote().ask(peer, &format!("GET {path}"), "");
        assert!(status == 401 && !text.contains("Tax"), "{path}: {text}");
        assert_eq!(Login::basic("", PASSWORD).status(peer.rest(), &format!("GET {path}")), 200);
    }
    let post = |password: &str| {
        support::http::send(
            peer.rest(),
            "POST",
            &link,
            &Login::remote().0,
            Some(format!("password={password}").as_bytes()),
        )
        .expect("an answer")
    };
    let began = Instant::now();
    for guess in ["a", "b", "c", "d", "e"] {
        let answer = post(guess);
        assert_eq!((answer.status, answer.header("Set-Cookie")), (401, None));
    }
    assert!(began.elapsed() >= Duration::from_secs(1), "at most four guesses a second");
    let cookie = post("sun+and+sea").header("Set-Cookie").expect("a cookie");
    let guest = Login::remote().with("Cookie", cookie.split(';').next().expect("a value"));
    assert_eq!(guest.ask(peer, &format!("GET {link}/return"), ""), (200, "figures".into()));
    assert_eq!(guest.status(peer.rest(), &format!("GET {other}")), 401);
}

#[test]
fn an_upload_link_shows_nothing_replaces_nothing_and_cannot_fill_the_disk() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "Inbox"]);
    peer.put("Inbox/letter", "the owner's");
    let link = path_of(&peer.does(&["share", "Inbox", "--upload", "100kB"]));
    let put = |name: &str, content: &str| Login::remote().ask(peer, &format!("PUT {link}/{name}"), content);
    assert_eq!(
        [put("letter", "a guest's"), put("x.html", "<script>alert(1)</script>")],
        [(204, String::new()), (204, String::new())]
    );
    assert_eq!(
        ["letter", "letter%20(2)"].map(|name| peer.read(&format!("Inbox/{name}"))),
        ["the owner's", "a guest's"]
    );
    assert_eq!(
        peer.dav("GET Inbox/x.html", &[], "").header("Content-Type").as_deref(),
        Some("application/octet-stream")
    );
    for rest in ["", "?format=tar", "/letter", "/x.html"] {
        assert!(!visit(peer, &format!("{link}{rest}")).unwrap_or_default().contains("letter"), "{rest}");
    }
    assert_eq!(visit(peer, &format!("{link}/letter")), None);
    for name in ["..", "a%2Fb", "..%2Fout"] {
        assert_eq!(put(name, "x").0, 400, "{name}");
    }
    assert_eq!(put("large", &"x".repeat(100_000)).0, 413);

    // An aborted upload occupies space until the next garbage collection, so it counts against the limit.
    let left = || peer.json("GET", "/links")[0]["upload"].take();
    let mut broken = Login::remote().begin(peer.rest(), &format!("PUT {link}/broken"), 80_000);
    broken.write_all(b"some").expect("sent");
    becomes(json!(100_000 - 2 * 4_096 - 80_000), left);
    drop(broken);
    assert_eq!(["1", "2", "3"].map(|name| put(name, "").0), [204, 204, 413]);

    let shown = path_of(&peer.does(&["share", "--follow", "Inbox"]));
    assert_eq!(Login::remote().ask(peer, &format!("PUT {shown}/f"), "x").0, 404);
    peer.refuses(&["share", "Inbox/letter", "--upload", "1GB"], "needs a folder");
}

#[test]
#[ignore = "slow: drives a browser"]
fn the_page_makes_an_upload_link_with_a_password_and_a_guest_uses_it() {
    let Some(browser) = Browser::open() else { return };
    let cluster = opened();
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "Wedding <b>"]);
    let shows = |text: &str| browser.wait(&format!("document.body.innerText.includes({text:?})"));
    browser.resize(900, 900);
    browser.visit(&peer.url());
    browser.click("What to do with Wedding <b>");
    browser.click("Share");
    browser.choose("#question [name=for]", "until");
    browser.choose("#question [name=follow]", "nothing");
    browser.run("document.querySelector('#question [type=date]').value = '2090-06-15'");
    browser.choose("#question [type=password]", PASSWORD);
    browser.click("Make a link");
    shows("For uploads, 1.0 GB left");
    shows("on this machine: pinfold open lets others in");
    browser.picture("upload-link");
    let link = peer.json("GET", "/links")[0].take();
    assert!(link["until"].as_str().is_some_and(|end| end.starts_with("2090-06-1")), "{link}");

    browser.visit(&format!("{}{}", peer.url(), link["path"].as_str().expect("a path")));
    browser.choose("[name=password]", "a wrong one\n");
    shows("The password is wrong.");
    browser.picture("link-password");
    browser.choose("[name=password]", &format!("{PASSWORD}\n"));
    shows("Send files to Wedding <b>");
    browser.choose(
        "[type=file]",
        &format!("{}/cake #1.jpg", cluster.local("phone", &[("cake #1.jpg", "a cake")])),
    );
    shows("cake #1.jpg: sent");
    browser.picture("link-upload");
    assert_eq!(peer.does(&["cat", "Wedding <b>/cake #1.jpg"]), "a cake");
}
