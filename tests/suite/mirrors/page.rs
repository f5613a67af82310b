//! Sources, mirrors and their disk on the page.

use crate::support::browser::Browser;
use crate::support::cluster::Cluster;
use serde_json::json;

#[test]
#[ignore = "slow: drives a browser"]
fn two_admins_carry_a_folder_without_a_command() {
    let Some(browser) = Browser::open() else { return };
    let media = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(media.path().join("stick/pinfold-mirrors")).unwrap();
    let sites = [(); 2]
        .map(|()| Cluster::with(1, |_, config| config["cluster"]["mirror_places"] = json!([media.path()])));
    let [harbour, boat] = sites.each_ref().map(|site| &site.peers[0]);
    harbour.does(&["add", "-r", &sites[0].local("<b>Charts", &[("log", "one")])]);
    browser.visit(&format!("{}/#/shared", harbour.url()));
    browser.click("Offer a folder …");
    browser.fill(&[("path", "<b>Charts")]);
    browser.click("Offer");
    browser.shows("dialog[open]", "/ipns/k51");
    browser.click("Close");
    browser.shows("#mirrors", "no version yet");
    browser.run("document.querySelector('#mirrors .dots').click()");
    browser.click("Carry it on a disk …");
    browser.shows("#form", "not encrypted");
    browser.click("Assign and sync");
    browser.shows("#mirrors", "wrote its latest version");
    browser.inspect_widths("mirrors-source");
    browser.visit(&format!("{}/#/shared", boat.url()));
    browser.click("Sync the disk");
    browser.click("Mirror it …");
    browser.fill(&[("limit", "5")]);
    browser.run("document.querySelector('[name=compared]').click()");
    browser.inspect_widths("mirrors-form");
    browser.click("Save");
    browser.shows("#mirrors", "no version yet");
    browser.click("Sync the disk");
    browser.shows("#mirrors", "<b>Charts: updated to version 1");
    browser.inspect_widths("mirrors-mirror");
    assert_eq!(boat.does(&["cat", "<b>Charts/log"]), "one");
}
