//! Updates from each source, and updates that must not take effect.

use crate::lan::Lan;
use crate::machine::{Kind, Machine};
use crate::owner::{browser, shows, sign_in};
use crate::packages::{revised, Repository};
use crate::{built, containing, eventually, sh};
use serde_json::json;

fn running_board(lan: &Lan) -> Machine<'_> {
    start(Machine::new(lan, Kind::Pc, 1))
}

/// Switches a new board on, sets it up, and stores a file.
fn start(mut board: Machine<'_>) -> Machine<'_> {
    board.put("pinfold.txt", board.lan.ssh_setting());
    board.power_on();
    board.set_up();
    board.write("holiday.txt", "sun and sea").expect("written");
    board
}

fn watchdog(board: &Machine<'_>) -> String {
    board.ssh("systemctl show --value --property=RuntimeWatchdogUSec").trim().into()
}

/// Waits until the board runs this revision, and has accepted it.
pub fn await_revision(board: &Machine<'_>, package: &str, wanted: usize) {
    eventually(&format!("revision {wanted} of {package}"), || {
        if let Ok(machine) = board.api_json("/machine") {
            assert_ne!(machine["job"]["state"], "failed", "{machine}");
        }
        let revision = board.revision(package)?;
        (revision == wanted).then_some(()).ok_or(format!("revision {revision}"))?;
        board.try_ssh("test ! -e /data/card/trial")
    });
    board.await_ready();
}

#[test]
fn pinfold_is_updated_from_the_page_and_debian_by_itself() {
    let lan = Lan::with_router();
    let board = running_board(&lan);
    let repository = Repository::of(&lan, "own", &revised(&lan, "pinfold", 2, ":"));
    let browser = browser();
    browser.visit(&format!("http://{}", board.address));
    sign_in(&browser);
    browser.click("Boards");
    browser.click("Repository …");
    browser.choose("#form [name=url]", &repository.url);
    browser.choose("#form [name=key]", &repository.key.to_string_lossy());
    browser.click("Save");
    shows(&browser, "pinfold is updated from http");
    browser.click("Update now");
    await_revision(&board, "pinfold", 2);

    browser.visit(&format!("https://{}:9094/#/boards", board.address));
    browser.click("Update from files …");
    browser.choose("#form [type=file]", &revised(&lan, "pinfold-card", 3, ":").to_string_lossy());
    browser.click("Update");
    shows(&browser, "Copying the system");
    browser.picture("card-update");
    drop(browser);
    await_revision(&board, "pinfold-card", 3);
    assert_eq!(board.revision("pinfold"), Ok(2));
    assert_eq!(watchdog(&board), "2min");

    // The daily update check does not report a failure when there is no Internet access.
    containing(board.ssh("systemctl list-timers"), "pinfold-card-update.timer").expect("a timer");
    board.ssh("systemctl start pinfold-card-update.service");
    let machine = board.await_ready();
    assert!(machine["job"].is_null() && machine["checked"].is_null(), "{machine}");

    let fix = lan.file("fix_amd64.deb");
    let script = "mkdir -p \"$1.d/DEBIAN\"; cd \"$1.d\"; printf '%s\\n' 'Package: wireless-regdb' 'Version: 9999-4' 'Architecture: amd64' \
        'Maintainer: test <test@invalid>' 'Description: a security update' > DEBIAN/control; dpkg-deb -b . \"$1\"";
    sh(script, &[&fix]);
    let debian = Repository::of(&lan, "debian", &fix);
    let key = data_encoding::BASE64.encode(&std::fs::read(&debian.key).expect("a key"));
    board.ssh(&format!(
        "echo {key} | base64 -d > /data/apt/test.gpg; echo 'deb [signed-by=/data/apt/test.gpg] {} stable main' > /run/list
        mount --bind /run/list /etc/apt/sources.list; systemctl start pinfold-card-update.service",
        debian.url
    ));
    await_revision(&board, "wireless-regdb", 4);
    assert!(board.await_ready()["checked"].is_string());
    board.await_file("holiday.txt", "sun and sea");
}

#[test]
fn a_card_of_the_previous_release_is_updated_from_both_files() {
    let lan = Lan::with_router();
    let board = Machine::new(&lan, Kind::Pc, 1);
    board.flash_with("previous.img", "4G");
    let board = start(board);
    let version = pinfold_base::VERSION;
    assert!(!board.ssh("pinfold --version").contains(version));

    for package in ["pinfold", "pinfold-card"] {
        board.upload(&built(&format!("{package}_{version}-1_amd64.deb"))).expect("accepted");
    }
    board.api("/machine/update", &["--data", r#"{"from": "uploads"}"#]).expect("begun");
    eventually("the new release", || {
        if let Ok(machine) = board.api_json("/machine") {
            assert_ne!(machine["job"]["state"], "failed", "{machine}");
        }
        containing(board.try_ssh("pinfold --version")?, version)?;
        board.try_ssh("test ! -e /data/card/trial")
    });
    board.await_ready();
    assert_eq!(board.ssh("readlink /usr/bin/pinfold-card").trim(), "pinfold");
    assert_eq!(watchdog(&board), "0", "an update does not change how a card starts");
    assert_eq!(board.ssh("systemctl --failed --no-legend").trim(), "");
    board.await_file("holiday.txt", "sun and sea");
    board.write("later.txt", "snow").expect("written");
}

#[test]
fn a_bad_update_leaves_the_board_as_it_was() {
    let lan = Lan::with_router();
    let mut board = running_board(&lan);
    let fails = |from: &str, told: &str| {
        board.act("update", &json!({ "from": from }));
        let job = board.await_ready()["job"].to_string();
        assert!(job.contains("failed") && job.contains(told), "{job}");
    };
    let other = revised(&lan, "pinfold", 2, "sed -i 's/^Package: .*/Package: other/' DEBIAN/control");
    containing(board.upload(&other).expect_err("refused"), "not a package of pinfold").expect("told");
    for (revision, change, told) in [
        (0, ":", "downgraded"),
        (3, "sed -i s/amd64/arm64/ DEBIAN/control", "ends in _amd64.deb"),
        (4, "echo 'exit 1' > usr/bin/pinfold", "the new pinfold does not run"),
    ] {
        board.upload(&revised(&lan, "pinfold", revision, change)).expect("accepted");
        fails("uploads", told);
    }
    let [genuine, forged] =
        ["genuine", "forged"].map(|name| Repository::of(&lan, name, &revised(&lan, "pinfold", 5, ":")));
    let key = data_encoding::BASE64.encode(&std::fs::read(&genuine.key).expect("a key"));
    board.act("repository", &json!({ "url": forged.url, "key": key }));
    fails("repository", "could not be fetched");

    // This package installs, but its peer never starts. The power cuts stand in for the restarts after 15
    // minutes.
    let broken = "sed -i 's|^ExecStart=.*|ExecStart=/usr/bin/pinfold nonsense|' usr/lib/systemd/system/pinfold.service";
    board.upload(&revised(&lan, "pinfold", 6, broken)).expect("accepted");
    board.act("update", &json!({ "from": "uploads" }));
    for start in 1..=3 {
        eventually("the trial", || containing(board.try_ssh("cat /data/card/trial")?, &format!("b {start}")));
        assert_eq!(board.revision("pinfold"), Ok(6));
        board.cut_power();
        board.power_on();
    }
    containing(board.await_ready()["problems"].to_string(), "went back to its previous system")
        .expect("told");
    assert_eq!(board.revision("pinfold"), Ok(1));
    board.await_file("holiday.txt", "sun and sea");
}

#[test]
fn a_board_restarts_only_when_the_others_can_do_without_it() {
    let lan = Lan::with_router();
    let first = running_board(&lan);
    let mut second = Machine::new(&lan, Kind::Pc, 2);
    second.put("pinfold.txt", format!("name = attic\ntoken = {}", first.invitation()));
    second.power_on();
    second.await_ready();
    second.cut_power();
    first.await_api("/health/consensus", "/members", "\"connected\":false");
    let boot = || first.try_ssh("cat /proc/sys/kernel/random/boot_id");
    let before = boot().expect("an id");
    first.act("restart", &json!({}));
    first.await_api("/machine", "/job/text", "not here: attic");
    second.power_on();
    eventually("the restart", || (boot()? != before).then_some(()).ok_or("the same boot".into()));
    eventually("a write", || second.write("later.txt", "rain"));
}
