//! Cards share `pinfold.local`: a surviving board does not lose the name to a new card, and a command sent to
//! that name never reaches the wrong board.

use crate::lan::Lan;
use crate::machine::{Kind, Machine};
use crate::owner::{agree, browser, shows, sign_in};
use crate::{containing, eventually};
use serde_json::json;

#[test]
fn a_survivor_keeps_the_name_from_a_replacement_card() {
    let lan = Lan::with_router();
    let [mut first, mut second, mut new] = [1, 2, 3].map(|number| Machine::new(&lan, Kind::Pc, number));
    second.put("pinfold.txt", lan.ssh_setting());
    first.power_on();
    second.power_on();
    first.set_up();
    second.await_new();
    second
        .welcome("/join", &["--data", &json!({ "token": first.invitation() }).to_string()])
        .expect("accepted");
    let survivor = second.await_ready()["name"].as_str().expect("a name").to_owned();
    first.write("holiday.txt", "sun and sea").expect("written");
    second.await_file("holiday.txt", "sun and sea");
    assert_eq!(lan.find("pinfold.local").to_string(), first.address);

    // The owner is about to erase the first board when the name passes to the second.
    let browser = browser();
    browser.visit("http://pinfold.local");
    sign_in(&browser);
    browser.click("Boards");
    browser.click("Reset …");
    browser.run("document.querySelector('#form [name=erase]').checked = true");
    first.cut_power();
    new.power_on();
    eventually("the name at the survivor", || {
        containing(lan.find("pinfold.local").to_string(), &second.address)
    });
    shows(&browser, &format!("This board: {survivor}"));
    agree(&browser, "card-wrong-board", "Reset");
    shows(&browser, "for another board");
    drop(browser);

    new.await_new();
    // The new card would have taken the name within seconds of showing its page.
    (0..20).for_each(|_| {
        assert_eq!(crate::support::mdns::ask("pinfold.local", false), [second.address.clone()])
    });
    let redirect = |board: &Machine<'_>| {
        board.welcome("/", &["--header", "Host: pinfold.local", "--write-out", "%{redirect_url}"])
    };
    assert_eq!(redirect(&second).as_deref(), Ok("https://pinfold.local:9094/"));
    second.await_file("holiday.txt", "sun and sea");

    // The package's units for port 80 work on a card too.
    second.ssh("systemctl stop pinfold-card.service; systemctl start pinfold-redirect.socket");
    assert_eq!(
        eventually("the redirect", || redirect(&second)).lines().last(),
        Some("https://pinfold.local:9094/")
    );
}
