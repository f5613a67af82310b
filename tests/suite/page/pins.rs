//! Pins on the page.

use crate::support;

use pinfold_ipfs::car;
use serde_json::json;
use support::browser::Browser;
use support::cluster::{cid_of, Cluster};
use support::files::becomes;

/// A CID with its content inline, so that pinning it fetches nothing.
fn inline(n: u8) -> cid::Cid {
    cid::Cid::new_v1(0x55, multihash::Multihash::wrap(0, &[n; 32]).expect("short"))
}

#[test]
#[ignore = "slow: drives a browser"]
fn an_owner_pins_finds_changes_and_removes() {
    let Some(browser) = Browser::open() else { return };
    let cluster = Cluster::with(1, |_, config| support::public::set(config, &json!({ "pin_timeout": "1s" })));
    let (board, missing) = (&cluster.peers[0], cid_of(1));
    let record = || board.json("GET", &format!("/allocations/{missing}"));
    let clicks = |labels: &[&str]| labels.iter().for_each(|label| browser.click(label));
    browser.visit(&board.url());
    browser.click("Pins");
    browser.shows("#no-pins", "There are no pins yet");
    browser.click("Pin");
    let list = String::from_iter((0..60).map(|n| format!("{} Episode {n}\n", inline(n))));
    browser.fill(&[("list", &format!("{list}nonsense\nipfs://{}", inline(60)))]);
    browser.inspect_widths("pin-form");
    browser.click("Pin");
    browser.shows("#question", "61 pins added, 1 rejected");
    browser.shows("#question", "Line 61");
    clicks(&["Close", "Pin"]);
    let link = format!("https://{missing}.ipfs.gateway.test/");
    browser.fill(&[("list", &link), ("name", "<b>Film"), ("copies", "1"), ("expiry", "168h")]);
    clicks(&["Pin", "Failed 1", "<b>Film"]);
    browser.wait("document.querySelector('#pin-state .state')");
    browser.shows("#pin-addresses", &format!("http://{}/ipfs/{missing}", board.gateway()));
    browser.inspect_widths("pin-failed");

    let expiry = record()["expire_at"].take();
    browser.click("Change");
    browser.fill(&[("name", "Lost film")]);
    clicks(&["Save", "All 62"]);
    browser.shows("#pin-range", "of 62");
    assert_eq!(record()["name"], "Lost film");
    assert_eq!((&record()["expire_at"], &record()["replication_factor_max"]), (&expiry, &json!(1)));
    browser.press("left", "#pins input");
    browser.inspect_widths("pin-list");
    browser.click("Older");
    browser.shows("#pin-range", "–62 of 62");

    browser.visit(&format!("{}/#/pins?q={missing}", board.url()));
    clicks(&["All 1", "What to do with Lost film", "Retry"]);
    browser.shows("#toast", "trying Lost film again");
    let (root, content) = (missing.parse().expect("a CID"), 1u64.to_be_bytes());
    let archive = cluster.path("film.car");
    std::fs::write(
        &archive,
        [car::header(&[root]), car::section_head(&root, content.len()), content.to_vec()].concat(),
    )
    .expect("written");
    browser.click("Pin");
    assert_eq!(browser.wait("document.querySelector('#form [name=list]')?.value"), missing);
    browser.choose("#form [type=file]", archive.to_str().expect("UTF-8"));
    browser.click("Pin");
    browser.shows("#pin-filters", "Pinned 62");

    browser.choose("#pin-search", "episode 1");
    browser.shows("#pin-filters", "All 11");
    browser.press("left", "#all-pins");
    clicks(&["Actions", "Remove", "Unpin"]);
    browser.shows("#toast", "11 pins were removed");
    assert_eq!(board.pinned_cids().len(), 51);
    browser.click("Undo");
    becomes(62, || board.pinned_cids().len());

    // Without TLS, browsers provide no clipboard API.
    browser.run("delete Navigator.prototype.clipboard");
    let file = board.put("note", "a note");
    clicks(&["Files", "What to do with note", "Copy CID"]);
    browser.shows("#question", &file);
}

#[test]
#[ignore = "slow: drives a browser"]
fn an_owner_sees_what_is_kept_for_a_new_version_and_removes_the_dead_pins() {
    let Some(browser) = Browser::open() else { return };
    let cluster = Cluster::with(1, |_, config| support::public::set(config, &json!({ "pin_timeout": "1s" })));
    let board = &cluster.peers[0];
    board.json("POST", &format!("/pins/{}?name=Site", inline(1)));
    board.json("POST", &format!("/pins/{}?name=Dead", cid_of(2)));
    let update = format!("/api/v0/pin/update?arg={}&arg={}", inline(1), cid_of(1));
    support::http::send(board.proxy(), "POST", &update, &[], None).expect("an answer");
    browser.visit(&format!("{}/#/pins", board.url()));
    browser.shows("#pins", "replaced; kept until");
    browser.inspect_widths("pin-replaced");
    browser.click("Failed 2");
    browser.wait("!document.querySelector('#unfetched-pins').hidden");
    browser.inspect_widths("pins-never-fetched");
    ["Never fetched", "Remove them …", "Unpin"].iter().for_each(|label| browser.click(label));
    browser.shows("#toast", "Removed 1 pin, and kept 1 pin");
    assert_eq!(board.pinned_cids(), [cid_of(1)]);
    browser.click("Undo");
    becomes(2, || board.pinned_cids().len());
}
