//! Small cards, missing routers, wrong passwords, disks that come and go, and resets.

use crate::lan::Lan;
use crate::machine::{Kind, Machine};
use crate::owner::{agree, browser, shows, sign_in, USER};
use crate::{containing, eventually, sh};
use serde_json::json;

#[test]
fn a_card_that_is_too_small_says_so_and_a_copy_on_a_larger_one_grows() {
    let lan = Lan::with_router();
    let mut board = Machine::new(&lan, Kind::Pc, 1);
    board.flash("2G");
    board.put("pinfold.txt", lan.ssh_setting());
    board.power_on();
    containing(board.await_new()["problems"].to_string(), "the card is too small").expect("told");
    board.await_says("at least 4 GB");
    let refused = board.welcome("/start", &["--data", r#"{"name": "ann", "password": "sun and sea"}"#]);
    containing(refused.expect_err("refused"), "too small").expect("told");
    for (size, at_least) in [("4G", 1_000), ("8G", 5_000)] {
        board.cut_power();
        sh("truncate -s $1 \"$2\"", &[&size, &board.file("card")]);
        board.power_on();
        assert_eq!(board.await_new()["problems"], json!([]));
        let megabytes: u64 =
            board.ssh("df -m --output=size /data | tail -n 1").trim().parse().expect("a number");
        assert!(megabytes >= at_least, "{megabytes} MB on a card of {size}");
    }
}

#[test]
fn two_boards_and_a_cable_need_no_router() {
    let lan = Lan::without_router();
    let [mut first, mut second] = [1, 2].map(|number| Machine::new(&lan, Kind::Pc, number));
    first.power_on();
    first.address = lan.find("pinfold.local").to_string();
    first.await_says("No router gave it an address");
    first.set_up();
    first.write("holiday.txt", "sun and sea").expect("written");
    second.put("pinfold.txt", format!("name = attic\ntoken = {}", first.invitation()));
    second.power_on();
    second.address = lan.find("attic.local").to_string();
    second.await_ready();
    second.await_file("holiday.txt", "sun and sea");

    // Both boards come back at their previous addresses.
    for board in [&mut first, &mut second] {
        board.cut_power();
    }
    for board in [&mut first, &mut second] {
        board.power_on();
    }
    eventually("a write after the power cut", || second.write("later.txt", "rain"));
    first.await_file("later.txt", "rain");
}

/// Two simulated radios: the board's own, and that of an access point, whose state is hidden from the board.
const ACCESS_POINT: &str = r#"set -e
    systemctl mask --runtime pinfold-card-wifi@wlan1.service
    modprobe mac80211_hwsim radios=2
    printf 'network={\nssid="Café"\nmode=2\nfrequency=2412\nkey_mgmt=WPA-PSK\nproto=RSN\npairwise=CCMP\npsk="sun # sea"\n}\n' > /run/router.conf
    udevadm settle
    mount --bind /dev/null /sys/class/net/wlan1/operstate
    wpa_supplicant -B -f /dev/null -i wlan1 -c /run/router.conf"#;

#[test]
fn a_wrong_wifi_password_is_told_and_the_right_one_connects() {
    let lan = Lan::with_router();
    let mut board = Machine::new(&lan, Kind::Pc, 1);
    let settings = |password: &str| {
        format!("wifi = Café\nwifi-password = {password}\ncountry = FR\n{}", lan.ssh_setting())
    };
    board.put("pinfold.txt", settings("sun and sea"));
    board.power_on();
    containing(board.await_new()["problems"].to_string(), "no Wi-Fi adapter").expect("told");
    board.ssh(ACCESS_POINT);
    let says = board.await_says("the Wi-Fi network refused the password");
    assert!(!says.contains("sun and sea"), "{says}");
    board.cut_power();
    board.put("pinfold.txt", settings("sun # sea"));
    board.power_on();
    board.ssh(ACCESS_POINT);
    eventually("Wi-Fi", || containing(board.ssh("cat /sys/class/net/wlan0/operstate"), "up"));
    containing(board.ssh("networkctl status --no-pager wlan0"), "50-wifi.network").expect("configured");
}

#[test]
fn content_moves_to_a_disk_and_outlasts_a_reset_but_not_erasing() {
    let lan = Lan::with_router();
    let mut board = Machine::new(&lan, Kind::Pc, 1);
    board.put("pinfold.txt", lan.ssh_setting());
    board.power_on();
    board.set_up();
    board.write("holiday.txt", "sun and sea").expect("written");

    let browser = browser();
    browser.visit(&format!("http://{}", board.address));
    sign_in(&browser);
    board.plug("disk");
    shows(&browser, "A disk is here");
    browser.click("Use it for files …");
    shows(&browser, "erased, including HOLIDAY");
    agree(&browser, "card-disk", "Erase and use it");
    shows(&browser, "Files are now kept on the disk");
    board.await_file("holiday.txt", "sun and sea");
    assert_eq!(
        board.ssh("ls -d /var/lib/pinfold/ipfs /srv/blocks/ipfs/store-id 2>/dev/null || true"),
        "/srv/blocks/ipfs/store-id\n"
    );
    board.unplug("disk");
    board.await_api("/machine", "/content", "missing_disk");
    board.plug("disk");
    board.await_api("/machine", "/content", "\"disk\"");
    board.await_file("holiday.txt", "sun and sea");

    // A forgotten password.
    let forgotten = board.api(
        &format!("/users/{USER}"),
        &["--request", "PATCH", "--data", r#"{"password": "long forgotten"}"#],
    );
    forgotten.expect("changed");
    board.cut_power();
    board.put("reset.txt", "");
    board.power_on();
    assert_eq!(board.await_new()["kept"], true);
    board.read("reset.txt").expect_err("the file is gone");
    eventually("the peer, which keeps serving", || board.api("/health", &[]));
    browser.visit(&format!("http://{}", board.address));
    shows(&browser, "Go on with the files on this board");
    browser.picture("card-after-reset");
    board.set_up();
    board.await_api("/machine", "/content", "missing_disk");
    board.plug("disk");
    board.await_file("holiday.txt", "sun and sea");

    browser.visit(&format!("http://{}", board.address));
    browser.sign_in(USER, crate::owner::PASSWORD);
    browser.click("Boards");
    browser.click("Reset …");
    browser.run("document.querySelector('#form [name=erase]').checked = true");
    agree(&browser, "card-reset", "Reset");
    shows(&browser, "Start a new cluster");
    assert_eq!(board.ssh("find /var/lib/pinfold /srv/blocks -type f"), "");
}

#[test]
fn a_reset_keeps_the_files_readable_and_can_continue_without_a_dead_board() {
    let lan = Lan::with_router();
    let [mut first, mut second] = [1, 2].map(|number| Machine::new(&lan, Kind::Pc, number));
    first.power_on();
    first.set_up();
    second.put("pinfold.txt", format!("name = attic\ntoken = {}", first.invitation()));
    second.power_on();
    second.await_ready();
    for board in [&first, &second] {
        eventually("a reset", || board.api("/machine/reset", &["--data", r#"{"erase": false}"#]));
        board.await_new();
    }
    first.write("holiday.txt", "sun and sea").expect("both still vote");
    second.cut_power();
    first.await_file("holiday.txt", "sun and sea");

    let browser = browser();
    browser.visit(&format!("http://{}", first.address));
    shows(&browser, "attic does not answer");
    browser.picture("card-continue");
    for (field, text) in [
        ("name", USER),
        ("password", crate::owner::PASSWORD),
        ("again", crate::owner::PASSWORD),
        ("lost", "attic\n"),
    ] {
        browser.choose(&format!("#start [name={field}]"), text);
    }
    first.await_ready();
    first.write("later.txt", "rain").expect("written alone");
    first.await_file("holiday.txt", "sun and sea");
}
