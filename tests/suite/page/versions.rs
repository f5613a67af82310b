//! Versions and links on the page, in a real browser: uploading a new version, restoring an older one, and
//! opening a share link.

use crate::support;

use support::browser::Browser;
use support::cluster::{ok, Cluster, PATIENCE};
use support::wait_for;

#[test]
#[ignore = "slow: drives a browser"]
fn a_person_goes_back_to_an_older_version_and_shows_it_to_others() {
    let Some(browser) = Browser::open() else { return };
    let cluster = Cluster::of(2);
    let peer = &cluster.peers[0];
    let folder = tempfile::tempdir().expect("a folder");
    let plan = folder.path().join("plan <b>100 %.txt");
    let choose = |content: &str| {
        std::fs::write(&plan, content).expect("a file");
        browser.choose("#files", plan.to_str().expect("UTF-8"));
    };
    let name = "plan <b>100 %.txt";
    // The row may briefly still refer to the previous version.
    let shows = |content: &str| {
        wait_for(content, PATIENCE, || {
            browser.click(name);
            let shown = browser.wait("document.querySelector('#shown pre')?.textContent");
            browser.click("Close");
            if shown == content {
                Ok(())
            } else {
                Err(shown.to_string())
            }
        });
    };

    browser.visit(&format!("{}/", peer.url()));
    choose("one");
    shows("one");
    choose("two");
    browser.wait("document.getElementById('taken').open");
    browser.click("Replace");
    browser.wait("!document.querySelector('#uploads li')");
    browser.wait("document.querySelectorAll('#names li').length === 1");
    shows("two");
    assert_eq!(peer.pinned_cids().len(), 2, "the first one is kept");

    browser.click(&format!("What to do with {name}"));
    browser.click("Versions");
    browser.wait("document.querySelectorAll('#question li').length === 2");
    browser.picture("versions");
    browser.run("[...document.querySelectorAll('#question button')].find((b) => b.textContent === 'Go back to it').click()");
    browser.wait("document.querySelector('#question li').textContent.includes('this is it now')");
    browser.run("document.getElementById('no').click()");
    shows("one");

    browser.click(&format!("What to do with {name}"));
    browser.click("Share");
    browser.click("Make a link");
    let link = browser.wait("document.querySelector('#question .command code')?.textContent");
    browser.picture("links");
    browser.visit(link.as_str().expect("an address"));
    browser.wait("document.body.innerText.trim() === 'one'");

    browser.visit(&format!("{}/", peer.url()));
    browser.click("Shared");
    browser.click("Revoke");
    browser.wait("document.getElementById('links').innerText.includes('Nothing is shared')");
    assert!(ok(peer.ctl(&["share", "ls"])).is_empty());
}
