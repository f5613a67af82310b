//! Repairs in a browser, with boards that lose their power.

use crate::support::boards::address;
use crate::support::browser::Browser;
use crate::support::has;
use crate::support::household::{Household, ANN, OPEN};
use serde_json::json;

const FILES: [&str; 3] = ["everywhere", "two/a", "two/b"];

/// A cluster of `boards` boards that holds [`FILES`], plus a spare board that is not set up.
fn household(boards: usize) -> Option<Household> {
    let mut home = Household::new(boards + 1).filter(|_| has("chromedriver"))?;
    home.start(1, "up");
    home.net.ok(1, OPEN);
    home.join(&Vec::from_iter(2..=boards));
    home.net.ok(1, "pinfold mkdir two && pinfold copies two 2");
    FILES.iter().for_each(|file| write(&home, 1, file));
    Some(home)
}

fn page(board: usize) -> String {
    format!("https://{}:9094", address(board))
}

fn write(home: &Household, board: usize, file: &str) {
    home.on_laptop(&format!("curl -sSk --fail-with-body {ANN} -X PUT -d {file} {}/dav/{file}", page(board)));
}

fn reads(home: &Household, board: usize, files: &[&str]) {
    for file in files {
        assert_eq!(home.on_laptop(&format!("curl -sSk {ANN} {}/dav/{file}", page(board))), *file);
    }
}

fn shows(browser: &Browser, words: &str) {
    browser.wait(&format!("document.body.innerText.includes({})", json!(words)));
}

fn enter(browser: &Browser, board: usize) {
    browser.ignore_certificates();
    browser.visit(&format!("{}/#/boards", page(board)));
    browser.sign_in("ann", "sun and sea");
}

fn lose(home: &mut Household, board: usize) {
    home.net.plug(board, false);
    home.kill(board);
}

#[test]
#[ignore = "slow: drives a browser"]
fn one_of_three_is_lost_and_replaced() {
    let Some(mut home) = household(3) else { return };
    lose(&mut home, 3);
    home.with_browser(|browser| {
        enter(browser, 1);
        shows(browser, "board3 is silent");
        browser.click("Replace this board");
        let command = browser.wait("document.querySelector('#replacement code')?.textContent");
        browser.inspect("replace-invite");
        let token = command.as_str().and_then(|command| command.split(' ').nth(1)).expect("a token");
        let _new = home.net.start(4, "peer", &format!("CLUSTER_PEERNAME=board4 exec pinfold join {token}"));
        browser.run("location.reload()");
        shows(browser, "2. Copy the files: done");
        browser.picture("replace-remove");
        browser.click("Remove board3 …");
        browser.click("Remove it");
        shows(browser, "board4 has replaced board3");
        shows(browser, "3 of 3 boards up");
        reads(&home, 4, &FILES);
    });
}

#[test]
#[ignore = "slow: drives a browser"]
fn one_of_two_is_lost_and_comes_back() {
    let Some(mut home) = household(2) else { return };
    lose(&mut home, 1);
    home.with_browser(|browser| {
        enter(browser, 2);
        browser.shows("#attention", "As a result: nothing can be changed");
        browser.shows("#attention", "Continue without it");
        browser.wait("document.querySelectorAll('#attention li:not(.advice)').length === 1 && !document.getElementById('read-only').checkVisibility()");
        browser.inspect_widths("one-cause");
        browser.click("Continue without it …");
        browser.inspect("continue");
        browser.choose("#form [name=board]", "board1");
        browser.choose("#form [name=password]", "sun and sea\n");
        shows(browser, "1 of 1 boards up");
        reads(&home, 2, &FILES);
        write(&home, 2, "later");

        home.net.plug(1, true);
        let _back = home.net.start(1, "back", "CLUSTER_PEERNAME=board1 exec pinfold up");
        shows(browser, "board1 is back");
        browser.inspect("back");
        assert_eq!(home.status(&format!("{ANN} {}/dav/everywhere", page(1))), "503");
        home.until_answered("pinfold.local", &[2]);
        enter(browser, 1);
        shows(browser, "This board has stopped");
        browser.inspect("stopped");
        browser.click("Join again …");
        browser.choose("#form [name=password]", "sun and sea\n");
        shows(browser, "2 of 2 boards up");
        reads(&home, 1, &[&FILES[..], &["later"]].concat());
    });
}

#[test]
#[ignore = "slow: drives a browser"]
fn alerts_are_set_up_and_tested() {
    let (cluster, server) =
        (crate::support::cluster::Cluster::of(1), tiny_http::Server::http("127.0.0.1:0").expect("a server"));
    let Some(browser) = Browser::open() else { return };
    browser.screen(390);
    browser.visit(&format!("{}/#/boards", cluster.peers[0].url()));
    browser.click("Set up alerts");
    browser.inspect("alerts");
    for (address, needs_server) in [("ann@example.org", true), ("", false)] {
        let script = format!(
            "const {{ mail_to: to, mail_server: server }} = document.querySelector('#form [name=mail_to]').form;
             to.value = '{address}'; to.dispatchEvent(new Event('input', {{ bubbles: true }})); return server.required"
        );
        assert_eq!(browser.run(&script), needs_server);
    }
    browser.choose("#form [name=ntfy]", &format!("http://{}/topic\n", server.server_addr()));
    browser.click("Send a test");
    let request =
        server.recv_timeout(crate::support::cluster::PATIENCE).expect("it listens").expect("an alert");
    assert_eq!(request.url(), "/topic");
    request.respond(tiny_http::Response::empty(200)).expect("answered");
    shows(&browser, "The test alert was sent");
    shows(&browser, "Download diagnostics");
}
