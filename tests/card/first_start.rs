//! From a fresh card to a cluster, following docs/start/card.md.

use crate::lan::Lan;
use crate::machine::{Kind, Machine};
use crate::owner::{agree, browser, shows, sign_in, PASSWORD, USER};
use crate::{containing, eventually, sh};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

const MAX_MEMORY_KB: u64 = 120_000_000 / 1_024;
const IDLE: Duration = Duration::from_secs(60);

fn open_ports(machine: &Machine<'_>) -> Vec<u16> {
    let address: Ipv4Addr = machine.address.parse().expect("an address");
    let ports = [22, 53, 80, 443, 4001, 4002, 5355, 8080, 8888, 9094, 9095, 9096, 9097].into_iter();
    ports
        .filter(|port| TcpStream::connect_timeout(&(address, *port).into(), Duration::from_secs(10)).is_ok())
        .collect()
}

fn await_first_page(machine: &Machine<'_>) -> String {
    let state = machine.await_new();
    eprintln!("first page after {} s", machine.powered.elapsed().as_secs());
    state["name"].as_str().expect("a name").into()
}

/// Checks that an idle board goes a minute without a disk write and uses little memory.
fn check_idle(machine: &Machine<'_>) {
    let written = "awk '$3 ~ /^(vda|mmcblk[0-9])$/ { print $10 }' /proc/diskstats";
    let quiet =
        format!("sync; before=$({written}); sleep {}; sync; echo $(($({written}) - before))", IDLE.as_secs());
    eventually("a minute without a write", || match machine.ssh(&quiet).trim() {
        "0" => Ok(()),
        sectors => Err(format!("{sectors} sectors were written")),
    });
    let used = machine.ssh("awk '/^MemTotal/ { all = $2 } /^MemAvailable/ { print all - $2 }' /proc/meminfo");
    let used: u64 = used.trim().parse().expect("a number");
    eprintln!("idle memory: {} MB", used * 1_024 / 1_000_000);
    assert!(used <= MAX_MEMORY_KB, "{used} kB are in use");
    assert_eq!(machine.ssh("systemctl --failed --no-legend"), "");
    let writable =
        machine.ssh("findmnt --real --noheadings --list --options rw --output TARGET | sort | xargs");
    assert_eq!(writable, "/data /var/lib/pinfold /var/lib/systemd\n");
}

#[test]
fn two_boards_are_set_up_in_a_browser_and_share_a_file() {
    let lan = Lan::with_router();
    let mut first = Machine::new(&lan, Kind::Pc, 1);
    first.clock = "1970-01-01T00:00:01";
    first.power_on();
    let name = await_first_page(&first);
    assert_eq!(open_ports(&first), [80]);
    assert_eq!(lan.find("pinfold.local").to_string(), first.address);
    lan.find(&format!("{name}.local"));

    let browser = browser();
    browser.visit("http://pinfold.local");
    shows(&browser, "nothing else on it can be reached");
    browser.picture("card-set-up");
    for (field, text) in [("name", USER), ("password", PASSWORD), ("again", "sun and see\n")] {
        browser.choose(&format!("#start [name={field}]"), text);
    }
    shows(&browser, "two passwords differ");
    browser.choose("#start [name=again]", "\u{e003}a\n");
    shows(&browser, "This board is ready");
    browser.picture("card-ready");
    browser.click("Open the page");
    sign_in(&browser);
    assert_eq!(browser.run("return location.host"), "pinfold.local:9094");
    assert!(!open_ports(&first).contains(&22));
    let redirect = first.welcome("/", &["--write-out", "%{redirect_url}"]);
    assert_eq!(redirect, Ok(format!("https://{}:9094/", first.address)));
    let now = first.api_json("/machine").expect("an answer")["now"].to_string();
    let lag = browser.run(&format!("return Math.abs(Date.now() - Date.parse({now}))"));
    assert!(lag.as_u64().is_some_and(|lag| lag < 90_000), "the clock says {now}");
    // The certificate must be valid for the board's name, and by the host's clock.
    let script = "curl -sSfk -o \"$1\" https://$2.local:9094/pinfold-ca.crt; curl -sSf --cacert \"$1\" https://$2.local:9094/health";
    sh(script, &[&lan.file("ca.crt"), &name]);

    // Saved by Notepad as "Unicode", with the extension hidden, and with a mistake.
    let mut second = Machine::new(&lan, Kind::Pc, 2);
    let settings =
        format!("\u{feff}Name = Attic\r\ncountry = Norway\r\naddress = 10.78.0.50\r\n{}", lan.ssh_setting());
    second.put("pinfold.txt.txt", settings.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>());
    second.address = "10.78.0.50".into();
    second.power_on();
    assert_eq!(await_first_page(&second), "attic");
    let says = second.await_says("http://attic.local");
    assert!(says.contains("line 2: a country is written") && says.contains("one .txt too many"), "{says}");
    shows(&browser, "A new board is here: attic");
    browser.picture("card-new-board");
    browser.click("Add it …");
    agree(&browser, "card-add-board", "Add it");
    shows(&browser, "attic has joined");
    assert_eq!(lan.find("pinfold.local").to_string(), first.address, "the first board keeps the name");
    assert_eq!(lan.find("attic.local").to_string(), second.address);

    std::fs::write(lan.file("holiday.txt"), "sun and sea").expect("written");
    browser.choose("#files", &lan.file("holiday.txt").to_string_lossy());
    second.await_file("holiday.txt", "sun and sea");
    browser.click("Boards");
    shows(&browser, "2 of 2 boards up");
    browser.picture("card-boards");
    drop(browser);
    check_idle(&second);

    // An erased board must leave the cluster, or the other board would lose its majority.
    second.act("reset", &serde_json::json!({ "erase": true }));
    let erased = second.await_new();
    assert!(erased["kept"] == false && erased["job"].is_null(), "{erased}");
    assert_eq!(second.ssh("ls -A /var/lib/pinfold"), "");
    eventually("a write without the second board", || first.write("alone.txt", "still here"));
}

#[test]
fn a_raspberry_pi_joins_by_a_photo_of_the_invitation() {
    let lan = Lan::with_router();
    let mut pi = Machine::new(&lan, Kind::Pi, 2);
    pi.put("pinfold.txt", lan.ssh_setting());
    pi.power_on();
    await_first_page(&pi);
    let mut first = Machine::new(&lan, Kind::Pc, 1);
    first.power_on();
    first.set_up();
    first.write("holiday.txt", "sun and sea").expect("written");

    let browser = browser();
    browser.visit(&format!("http://{}", first.address));
    sign_in(&browser);
    for button in ["Boards", "Invite a board", "Make an invitation"] {
        browser.click(button);
    }
    browser.wait("document.querySelector('.qr')?.complete");
    browser.run("document.querySelector('.qr').scrollIntoView()");
    std::fs::write(lan.file("photo.png"), browser.screenshot()).expect("written");
    browser.visit(&format!("http://{}", pi.address));
    shows(&browser, "Join a cluster");
    browser.choose("#photo", &lan.file("photo.png").to_string_lossy());
    shows(&browser, "The invitation was read");
    browser.click("Join");
    shows(&browser, "This board is ready");
    drop(browser);
    pi.await_file("holiday.txt", "sun and sea");
    eventually("a write on the Pi", || pi.write("attic.txt", "dust"));
    first.await_file("attic.txt", "dust");
    containing(pi.ssh("cat /proc/device-tree/model"), "Raspberry Pi 3").expect("a Pi");
    check_idle(&pi);
}
