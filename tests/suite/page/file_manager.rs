//! The web page as a file manager, used with mouse, keyboard and touch.

use crate::support;

use serde_json::{json, Value};
use support::browser::Browser;
use support::cluster::Cluster;
use support::files::becomes;
use support::gestures::{key, tile, LAPTOP, PHONE};
use support::http::send;
use support::logins::{Login, PASSWORD};

const NAMES: &str = "return [...document.querySelectorAll('#names .name')].map((one) => one.textContent)";
const SELECTED: &str = "return [...document.querySelectorAll('#names :checked')].map((one) => one.value)";

fn lists(browser: &Browser, names: &[&str]) {
    becomes(json!(names), || browser.run(NAMES));
}

fn says(browser: &Browser, id: &str, text: &str) {
    browser.wait(&format!("document.getElementById({id:?}).innerText.includes({text:?})"));
}

fn clicks(browser: &Browser, labels: &[&str]) {
    labels.iter().for_each(|label| browser.click(label));
}

/// The items of an entry's right-click menu.
fn offered(browser: &Browser, name: &str) -> Value {
    browser.press("right", &tile(name));
    let items = browser.wait("document.querySelector('[role=menu]')?.innerText.split('\\n')");
    browser.keys(&[key::ESCAPE]);
    items
}

fn with_login() -> Cluster {
    let mut cluster = Cluster::of(1);
    let peer = &mut cluster.peers[0];
    peer.stop();
    peer.edit(|config| config["api"]["restapi"]["require_login"] = true.into());
    peer.start(&["daemon"]);
    cluster
}

/// Writes a one-pixel bitmap that is dated `day` days into 2024.
fn photo(cluster: &Cluster, name: &str, day: u8, padding: usize) {
    let header = b"BM\x1e\0\0\0\0\0\0\0\x1a\0\0\0\x0c\0\0\0\x01\0\x01\0\x01\0\x18\0";
    let path = cluster.path(name);
    std::fs::write(&path, [&header[..], &[40 * day, 160, 90, 0], &vec![day; padding]].concat())
        .expect("a file");
    let time =
        std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_704_024_000 + 86_400 * u64::from(day));
    std::fs::File::open(path).and_then(|file| file.set_modified(time)).expect("a time");
}

#[test]
#[ignore = "slow: drives a browser"]
fn an_evening_leads_from_an_empty_board_to_a_shared_album() {
    let Some(browser) = Browser::open() else { return };
    let cluster = with_login();
    let peer = &cluster.peers[0];
    let ann = peer.add_user("ann", &[]);
    let camera = cluster.local("Summer", &[("notes.txt", "sun")]);
    std::fs::create_dir(cluster.path("Summer/Later")).expect("a folder");
    for (name, day) in [("a.bmp", 2), ("b.bmp", 4), ("c.bmp", 1)] {
        photo(&cluster, &format!("Summer/{name}"), day, 0);
    }
    photo(&cluster, "d.bmp", 3, 8 << 20);

    browser.screen(LAPTOP);
    browser.visit(&peer.url());
    browser.wait("!document.getElementById('entry').hidden");
    browser.inspect("sign-in");
    browser.sign_in("ann", PASSWORD);
    says(&browser, "welcome", "Give everyone their own login");
    says(&browser, "totals", " free");
    browser.inspect("welcome");
    browser.drop_files(&[&camera], "#welcome-title");
    says(&browser, "toast", "Done: Summer uploaded.");
    lists(&browser, &["ann", "Summer"]);
    assert_eq!(browser.run("return document.getElementById('welcome').hidden"), true);
    says(&browser, "names", "93 B");

    browser.throttle(1 << 20);
    browser.drop_files(&[&cluster.local("d.bmp", &[]), &cluster.local("Summer/Later", &[])], &tile("ann"));
    says(&browser, "uploads", " s left");
    browser.throttle(-1);
    says(&browser, "toast", "Done: 1 file uploaded.");
    becomes(true, || peer.does(&["ls", "ann"]).contains("Later"));
    peer.does(&["mv", "ann/d.bmp", "Summer"]);
    // The tile is replaced when its size changes, and a click at that moment would go to the old one.
    browser.wait("!document.getElementById('names').textContent.includes('93 B')");
    browser.press("left", &tile("Summer"));
    lists(&browser, &["Later", "a.bmp", "b.bmp", "c.bmp", "d.bmp", "notes.txt"]);
    browser.inspect("tiles");
    browser.drag(&tile("notes.txt"), &tile("Later"));
    says(&browser, "toast", "notes.txt was moved to Later.");
    clicks(&browser, &["Sort and view", "Sort by date"]);
    lists(&browser, &["Later", "b.bmp", "d.bmp", "a.bmp", "c.bmp"]);
    browser.wait("!document.getElementById('toast').hasChildNodes()");

    browser.screen(PHONE);
    browser.visit(&format!("{}/?phone#/files/Summer", peer.url()));
    lists(&browser, &["Later", "b.bmp", "d.bmp", "a.bmp", "c.bmp"]);
    let top = browser.run("return document.getElementById('names').getBoundingClientRect().top");
    assert!(top.as_f64().expect("pixels") < 110.0, "the controls take {top} pixels");
    let covers = "return [...document.querySelectorAll('#names :is(.pick, .menu)')] \
        .filter((one) => one.checkVisibility({ opacityProperty: true })).length";
    assert_eq!(browser.run(covers), 0);
    browser.inspect("phone-album");
    browser.touch_until(&tile("a.bmp"), "!document.getElementById('selection').hidden");
    browser.tap(&tile("c.bmp"));
    becomes(json!(["a.bmp", "c.bmp"]), || browser.run(SELECTED));
    assert_eq!(browser.run(covers), 5);
    browser.inspect("phone-selection");
    browser.save_downloads_in(&cluster.local("downloads", &[("old", "")]));
    browser.tap("#selection .download");
    let selection = send(peer.rest(), "GET", "/files/Summer?format=zip&only=a.bmp&only=c.bmp", &ann.0, None);
    let selection = selection.expect("an archive").body;
    becomes(true, || {
        std::fs::read(cluster.path("downloads/Summer.zip")).is_ok_and(|saved| saved == selection)
    });
    browser.tap("#selection .close");

    browser.tap(&tile("a.bmp"));
    says(&browser, "viewer-about", "3 of 4 · Jan ");
    browser.inspect("phone-viewer");
    browser.tap("#remove");
    says(&browser, "viewer", "3 of 3");
    says(&browser, "viewer-title", "c.bmp");
    browser.click("Undo");
    becomes(true, || peer.does(&["ls", "Summer"]).contains("a.bmp"));
    browser.tap("#share");
    says(&browser, "question-title", "Share c.bmp");
    browser.tap("#no");
    browser.tap("#close");
    browser.wait("!document.querySelector(':modal')");

    clicks(&browser, &["Your account", "Connect a device"]);
    browser.choose("#question [name=system]", "Phone");
    says(&browser, "question", "/dav/ann/Phone");
    browser.inspect("phone-device");
    browser.choose("#question [name=name]", "Ann's phone\n");
    let token = browser.wait("document.getElementById('question').innerText.match(/pinfold_\\S+/)?.[0]");
    let phone = Login::basic("anyone", token.as_str().expect("a token"));
    assert_eq!(phone.dav(peer, "PUT ann/Phone/new.jpg", &[], "new").status, 201);
    assert_eq!(phone.dav(peer, "GET Summer/a.bmp", &[], "").status, 404);
    clicks(&browser, &["Close", "People"]);
    says(&browser, "tokens", "Append-only in ann/Phone");
    browser.inspect("phone-people");

    clicks(&browser, &["Files", "Summer", "What to do with this folder", "Share", "Make a link"]);
    let link = browser.wait("document.querySelector('#question .command code')?.textContent");
    browser.inspect("phone-share");
    browser.tap("#no");
    browser.wait("!document.querySelector(':modal')");
    clicks(&browser, &["Your account", "Sign out"]);
    browser.wait("!document.getElementById('entry').hidden");
    browser.visit(link.as_str().expect("an address"));
    browser.wait(
        "document.querySelector('[href$=\"?format=zip&names=portable\"]')?.textContent === 'Download all'",
    );
    browser.inspect("phone-link");
    browser.click("b.bmp");
    says(&browser, "viewer-about", "2 of 4 · Jan ");
    browser.wait("document.querySelector('#shown img')?.naturalWidth === 1");
    browser.inspect("phone-link-viewer");
}

#[test]
#[ignore = "slow: drives a browser"]
fn keys_and_the_right_button_work_as_in_a_file_manager() {
    let Some(browser) = Browser::open() else { return };
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.does(&[
        "add",
        &cluster.local("Post", &[("a.pdf", "1"), ("b.txt", "333"), ("c.mp3", "22"), ("old/März.pdf", "")]),
    ]);
    browser.screen(LAPTOP);
    browser.visit(&format!("{}/#/files/Post", peer.url()));
    lists(&browser, &["old", "a.pdf", "b.txt", "c.mp3"]);
    browser.inspect("list");
    let icons = "return new Set([...document.querySelectorAll('.face')].map((one) => getComputedStyle(one, '::before').maskImage)).size";
    assert_eq!(browser.run(icons), 4);
    browser.press("left", "#columns .size");
    lists(&browser, &["old", "b.txt", "c.mp3", "a.pdf"]);
    browser.press("left", "#columns .name");
    lists(&browser, &["old", "a.pdf", "b.txt", "c.mp3"]);

    for keys in [&[key::HOME][..], &[key::DOWN], &[key::SHIFT, key::DOWN]] {
        browser.keys(keys);
    }
    assert_eq!(browser.run(SELECTED), json!(["a.pdf", "b.txt"]));
    assert_eq!(offered(&browser, "b.txt"), json!(["Download", "Move", "Copy", "Remove"]));
    for keys in [&[key::CTRL, 'x'][..], &[key::HOME], &[key::ENTER]] {
        browser.keys(keys);
    }
    lists(&browser, &["März.pdf"]);
    browser.keys(&[key::CTRL, 'v']);
    lists(&browser, &["a.pdf", "b.txt", "März.pdf"]);
    browser.keys(&[key::CTRL, 'z']);
    lists(&browser, &["März.pdf"]);
    browser.keys(&[key::BACKSPACE]);
    lists(&browser, &["old", "a.pdf", "b.txt", "c.mp3"]);

    // Undoing a copy into its own folder must leave the original.
    for keys in [&[key::HOME][..], &[key::DOWN], &[key::CTRL, 'c'], &[key::CTRL, 'v']] {
        browser.keys(keys);
    }
    lists(&browser, &["old", "a.pdf", "a (2).pdf", "b.txt", "c.mp3"]);
    browser.keys(&[key::CTRL, 'z']);
    lists(&browser, &["old", "a.pdf", "b.txt", "c.mp3"]);
    browser.keys(&[key::DELETE]);
    lists(&browser, &["old", "b.txt", "c.mp3"]);
    browser.keys(&[key::F2]);
    browser.keys(&['z']);
    browser.keys(&[key::ENTER]);
    lists(&browser, &["old", "c.mp3", "z.txt"]);

    browser.drag(&tile("c.mp3"), "#crumbs a");
    browser.wait("document.getElementById('toast').innerText.includes('moved to Files')");
    lists(&browser, &["old", "z.txt"]);
    browser.drag(&tile("z.txt"), "#places .remove");
    lists(&browser, &["old"]);
    assert_eq!(peer.names(""), ["Post", "c.mp3"]);
    browser.keys(&['/']);
    "*.pdf marz".chars().for_each(|letter| browser.keys(&[letter]));
    lists(&browser, &["old/März.pdf"]);
    browser.press("right", &tile("old/März.pdf"));
    browser.inspect("menu");
    browser.click("Open its folder");
    lists(&browser, &["März.pdf"]);
}

#[test]
#[ignore = "slow: drives a browser"]
fn sorting_selecting_and_viewing_reach_beyond_the_first_screen() {
    let Some(browser) = Browser::open() else { return };
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let files: Vec<(String, String)> = (1..=250).map(|n| (format!("{n}.txt"), "x".repeat(n))).collect();
    let files: Vec<(&str, &str)> =
        files.iter().map(|(name, content)| (name.as_str(), content.as_str())).collect();
    peer.does(&["add", &cluster.local("Many", &files)]);
    browser.screen(LAPTOP);
    browser.visit(&format!("{}/#/files/Many", peer.url()));
    browser.click("Sort by size");
    let counts_down =
        |count: usize| json!((1..=250).rev().take(count).map(|n| format!("{n}.txt")).collect::<Vec<_>>());
    becomes(counts_down(100), || browser.run(NAMES));
    browser.run("document.querySelector('#names li:last-child .name').click()");
    says(&browser, "viewer-about", "100 of 250");
    browser.click("Next");
    says(&browser, "viewer-title", "150.txt");
    browser.click("Close");
    browser.wait("!document.querySelector(':modal')");
    browser.keys(&[key::CTRL, 'a']);
    says(&browser, "selection", "250 selected");
    browser.wait("(scrollTo(0, 1e6), document.getElementById('more').hidden)");
    becomes(counts_down(250), || browser.run(NAMES));
}

#[test]
#[ignore = "slow: drives a browser"]
fn nobody_is_offered_what_would_be_refused() {
    let Some(browser) = Browser::open() else { return };
    let cluster = with_login();
    let peer = &cluster.peers[0];
    peer.add_user("kim", &["--role", "member"]);
    peer.add_user("lee", &["--role", "member"]);
    peer.add_user("tv", &["--read-only"]);
    for folder in ["Common", "Read/old"] {
        peer.does(&["mkdir", "-p", folder]);
    }
    peer.does(&["access", "Read", "--read", "kim"]);
    peer.does(&["rm", "Read/old"]);
    browser.screen(LAPTOP);
    browser.visit(&peer.url());
    browser.sign_in("kim", PASSWORD);
    assert_eq!(offered(&browser, "Read"), json!(["Download", "Copy", "Versions"]));
    let own = ["Download", "Share", "Rename", "Copy", "Versions", "Go back in time", "Settings"];
    assert_eq!(offered(&browser, "kim"), json!(own));
    let common = ["Download", "Share", "Rename", "Move", "Copy", "Versions", "Go back in time", "Remove"];
    assert_eq!(offered(&browser, "Common"), json!(common));

    clicks(&browser, &["What to do with kim", "Settings"]);
    browser.wait("document.getElementById('form').open");
    browser.choose("#form [name=newcomer]", "Lee\n");
    becomes(true, || peer.does(&["access", "kim"]).contains("lee may read"));
    let buttons = "return [...document.querySelectorAll('main button')].filter((one) => one.checkVisibility()).map((one) => one.textContent)";
    browser.click("Removed");
    becomes(json!(["Read/old/"]), || browser.run(buttons));

    clicks(&browser, &["Your account", "Sign out"]);
    browser.sign_in("tv", PASSWORD);
    says(&browser, "looks", "You may look");
    becomes(json!("Files Removed Pins Boards"), || {
        browser.run("return document.getElementById('places').innerText.split(/\\s+/).join(' ')")
    });
    browser.click("Connect a device");
    says(&browser, "question", "Log in with your user name and password.");
}

#[test]
fn a_second_visit_loads_nothing_again() {
    let cluster = Cluster::of(1);
    let get = |path: &str, headers: &[(&str, &str)]| {
        let all = headers.iter().fold(Login::default(), |all, (name, value)| all.with(name, value));
        send(cluster.peers[0].rest(), "GET", path, &all.0, None).expect("an answer")
    };
    let page = get("/", &[("Accept", "text/html")]);
    let tag = page.header("ETag").expect("a tag");
    assert_eq!(get("/", &[("Accept", "text/html"), ("If-None-Match", &tag)]).status, 304);
    let text = page.text();
    let named = text
        .split('"')
        .filter(|word| word.starts_with("assets/") || ["icon.png", "app.webmanifest"].contains(word));
    assert!(
        named.clone().count() >= 5 && named.clone().all(|path| get(&format!("/{path}"), &[]).status == 200)
    );

    let script = format!("/{}", named.clone().find(|path| path.ends_with("/page.js")).expect("a script"));
    let compressed = get(&script, &[("Accept-Encoding", "gzip")]);
    assert!(compressed.header("Cache-Control").is_some_and(|value| value.contains("immutable")));
    let unpacked = std::io::read_to_string(flate2::read::GzDecoder::new(&compressed.body[..])).expect("gzip");
    assert_eq!(unpacked, get("/page.js", &[]).text());
    assert_eq!(
        get("/assets/0123456789ab/page.js", &[]).status,
        404,
        "another version must not be cached as this one"
    );
}
