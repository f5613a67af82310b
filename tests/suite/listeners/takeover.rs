//! The cluster's name and floating address move to a working board, and the certificate stays the same.

use crate::support;

use pinfold_net::shared_name::NameLease;
use std::time::{Duration, Instant};
use support::boards::{address, Running};
use support::browser::Browser;
use support::cluster::PATIENCE;
use support::disk::SmallDisk;
use support::files::becomes;
use support::household::{Household, ANN, FLOATING, OPEN};
use support::logins::PASSWORD;
use support::mdns::ask;
use support::{has, older_build, wait_for};

const NAME: &str = "pinfold.local";
const PAGE: &str = "https://pinfold.local:9094";

/// The fingerprint of the certificate that a board presents, with or without a server name.
fn shown(home: &Household, at: &str, name: Option<&str>) -> String {
    let name = name.map_or("-noservername".to_owned(), |name| format!("-servername {name}"));
    let fingerprint = "openssl x509 -noout -fingerprint -sha256 | cut -d = -f 2";
    home.net
        .ok(home.laptop, &format!("openssl s_client {name} -connect {at}:9094 2>/dev/null | {fingerprint}"))
}

/// Waits until these boards present the same certificate for the name, other than `old`. Returns its
/// fingerprint and public key.
fn shared(home: &Household, boards: &[usize], old: &str) -> (String, String) {
    let fingerprint = wait_for("one certificate", PATIENCE, || {
        let all: Vec<String> = boards.iter().map(|board| shown(home, &address(*board), Some(NAME))).collect();
        let is_one = all.iter().all(|one| one.len() == 95 && *one == all[0] && one != old);
        is_one.then(|| all[0].clone()).ok_or(format!("{all:?}"))
    });
    let connect =
        format!("openssl s_client -servername {NAME} -connect {}:9094 2>/dev/null", address(boards[0]));
    (fingerprint, home.net.ok(home.laptop, &format!("{connect} | openssl x509 -noout -pubkey")))
}

#[test]
#[ignore = "slow: CPU time"]
fn one_certificate_outlasts_joins_and_addresses_but_not_its_authority() {
    let Some(mut home) = Household::new(3).filter(|_| has("openssl")) else { return };
    home.start(1, "up");
    let message = home.net.ok(1, OPEN);
    let (first, _) = shared(&home, &[1], "");
    let own = shown(&home, "10.77.0.1", None);
    assert_eq!(own, shown(&home, "10.77.0.1", Some("board1.local")));
    for pair in
        [format!("{first}\n        at {PAGE}\n"), format!("{own}\n        at https://board1.local:9094 or")]
    {
        assert!(own != first && message.contains(&pair), "{message}");
    }
    home.join(&[2, 3]);
    home.net.ok(1, "ip addr add 10.77.0.101/24 dev eth0");
    home.kill(2);
    home.start(2, "up");
    becomes(true, || shown(&home, "10.77.0.1", None) != own);
    assert_eq!(shared(&home, &[1, 2, 3], "").0, first);

    for (bad, why) in [("8.8.8.8", "private network"), ("127.0.0.1", "private network"), ("x", "such as")] {
        assert!(home.net.ok(2, &format!("! pinfold open --floating {bad} 2>&1")).contains(why));
    }
    home.net.ok(2, &format!("pinfold open --floating {FLOATING}"));
    let (mut first, mut key) = shared(&home, &[1, 2, 3], &first);
    let own = shown(&home, "10.77.0.3", None);
    home.net.ok(3, &format!("ip addr add {FLOATING}/24 dev eth0"));
    assert!(home
        .net
        .ok(3, OPEN)
        .contains(&format!("{first}\n        at {PAGE} or https://{FLOATING}:9094\n")));
    assert_eq!([shown(&home, FLOATING, None), shown(&home, "10.77.0.3", None)], [first.clone(), own]);
    home.until_status("204", &format!("https://{FLOATING}:9094/health"));

    let stolen =
        format!("peers rm --stolen {}", home.net.ok(3, "grep -o '12D3[0-9A-Za-z]*' .pinfold/identity.json"));
    for (command, boards) in
        [("open --new-authority", &[1, 2, 3][..]), ("change-secret", &[1, 2, 3]), (&stolen, &[1, 2])]
    {
        home.net.ok(1, &format!("pinfold {command}"));
        let (next, next_key) = shared(&home, boards, &first);
        assert_ne!(next_key, key, "{command}");
        home.on_laptop("curl -fsSkO https://10.77.0.2:9094/pinfold-ca.crt");
        assert_eq!(
            home.status(&format!("--resolve {NAME}:9094:10.77.0.1 {PAGE}/health")),
            "204",
            "{command}"
        );
        (first, key) = (next, next_key);
    }
}

/// Clicks through the browser's certificate warning, as most people do, and signs in.
fn sign_in_at(browser: &Browser, url: &str) {
    browser.visit(url);
    browser.wait("document.body.innerText.includes('ERR_CERT_AUTHORITY_INVALID')");
    browser.run("document.getElementById('proceed-link').click()");
    browser.sign_in("ann", PASSWORD);
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Killed,
    Unplugged,
    Filled,
}

/// Checks that an upload completes despite its board failing, in a browser that clicked through the warning.
fn upload_survives(fault: Fault, host: &str, limit: Duration) {
    let Some(mut home) = Household::new(3).filter(|_| has("chromedriver") && has("keepalived")) else {
        return;
    };
    let disks = (1..=3).map(|board| SmallDisk::mount(&home.net.home(board).join(".pinfold"), 160));
    let Some(disks) = disks.collect::<Option<Vec<_>>>() else { return };
    home.start(1, "up");
    home.net.ok(1, &format!("{OPEN}; pinfold open --floating {FLOATING}"));
    home.join(&[2, 3]);
    let _keepalived: Vec<Running> =
        (1..=3).filter(|_| host == FLOATING).map(|board| home.keepalived(board)).collect();
    let holder = if host == FLOATING {
        home.with_floating_address(&[1, 2, 3])
    } else {
        home.until_answered(NAME, &[1]).0
    };
    let slow = "tc qdisc add dev eth0 root tbf rate 4mbit burst 32k latency 50ms";
    home.net.ok(home.laptop, "head -c 3000000 /dev/urandom > film.bin");
    let film = home.net.home(home.laptop).join("film.bin");
    let peer = home.take(holder);
    home.with_browser(|browser: &Browser| {
        sign_in_at(browser, &format!("https://{host}:9094"));
        browser.wait("document.getElementById('summary').textContent.includes('3 of 3 boards up')");
        home.net.ok(home.laptop, slow);
        browser.choose("#files", film.to_str().expect("UTF-8"));
        browser.wait("document.querySelector('#uploads progress')?.value > 0");
        let mut peer = Some(peer);
        match fault {
            Fault::Killed => drop(peer.take()),
            Fault::Unplugged => home.net.plug(holder, false),
            Fault::Filled => disks[holder - 1].fill_to(1 << 20),
        }
        let began = Instant::now();
        // Until the board has measured its disk, it could still finish the upload.
        if fault == Fault::Filled {
            home.until_status("503", &format!("https://{}:9094/health/ready", address(holder)));
        }
        home.net.ok(home.laptop, "tc qdisc del dev eth0 root");
        wait_for("the upload", limit + PATIENCE, || {
            let page = browser.run("return document.body.innerText").to_string();
            assert!(!page.contains("Try again"), "{page}");
            page.contains("Done: film.bin uploaded").then_some(()).ok_or(page)
        });
        println!("{fault:?} at {host}: the upload has ended after {:.1?}", began.elapsed());
        testkit::assert_in_time!(began.elapsed() < limit, "{:?}", began.elapsed());
        browser.wait("!document.querySelector('header').innerText.includes('does not answer')");
        browser.wait("document.getElementById('names').innerText.includes('film.bin')");
    });
    home.net.ok(holder % 3 + 1, &format!("pinfold cat film.bin | cmp - {}", film.display()));
}

macro_rules! uploads {
    ($($name:ident: $fault:ident, $host:ident, $seconds:literal;)*) => {$(
        #[test]
        #[ignore = "slow: drives a browser"]
        fn $name() {
            upload_survives(Fault::$fault, $host, Duration::from_secs($seconds));
        }
    )*};
}

uploads! {
    an_upload_at_the_name_survives_a_killed_board: Killed, NAME, 75;
    an_upload_at_the_name_survives_an_unplugged_board: Unplugged, NAME, 75;
    an_upload_at_the_name_survives_a_full_board: Filled, NAME, 75;
    an_upload_at_the_floating_address_survives_a_killed_board: Killed, FLOATING, 10;
    an_upload_at_the_floating_address_survives_an_unplugged_board: Unplugged, FLOATING, 10;
    an_upload_at_the_floating_address_survives_a_full_board: Filled, FLOATING, 10;
}

#[test]
#[ignore = "slow: drives a browser"]
fn when_all_boards_are_full_one_answers_and_the_page_still_removes() {
    let Some(mut home) = Household::new(2).filter(|_| has("chromedriver")) else { return };
    let disks = (1..=2).map(|board| SmallDisk::mount(&home.net.home(board).join(".pinfold"), 160));
    let Some(disks) = disks.collect::<Option<Vec<_>>>() else { return };
    home.start(1, "up");
    home.net.ok(1, OPEN);
    home.join(&[2]);
    home.net.ok(1, "echo hello > letter.txt; pinfold add --wait letter.txt");
    disks.iter().for_each(|disk| disk.fill_to(4 << 20));
    for board in [1, 2] {
        becomes(true, || {
            home.net.ok(board, "curl -si http://127.0.0.1:9094/health/ready").contains(": disk-full")
        });
    }
    home.with_browser(|browser| {
        sign_in_at(browser, PAGE);
        browser
            .wait("!document.getElementById('full').hidden && document.getElementById('read-only').hidden");
        browser.picture("full");
        ["What to do with letter.txt", "Remove", "Removed", "Empty", "Delete all"]
            .iter()
            .for_each(|label| browser.click(label));
        browser.wait("document.getElementById('removed-size').innerText === 'Nothing here.'");
    });
    assert_eq!(answering(&home).len(), 1);
}

/// The addresses with which boards answer a query for the name.
fn answering(home: &Household) -> Vec<String> {
    home.net.inside(home.laptop, || ask(NAME, false))
}

#[test]
#[ignore = "slow: measures real time"]
fn a_board_that_is_cut_off_or_was_unplugged_leaves_the_name_to_another() {
    let Some(home) = Household::of_three().filter(|_| has("nft")) else { return };
    home.until_answered(NAME, &[1]);
    let block = "nft 'add table ip wall; add chain ip wall in { type filter hook input priority 0; }
        add rule ip wall in tcp dport 9096 drop; add rule ip wall in tcp sport 9096 drop'";
    home.net.ok(1, block);
    let (heir, took) = home.until_answered(NAME, &[2, 3]);
    println!("cut off: the name leads to a board that works after {took:.1?}");
    testkit::assert_in_time!(took < Duration::from_secs(30), "{took:?}");
    for board in 1..=3 {
        assert!(!home.net.ok(board, "pinfold overview || true").contains("another device"));
    }
    home.net.ok(1, "nft delete table ip wall");
    home.until_status("204", "https://10.77.0.1:9094/health/ready");
    assert_eq!(answering(&home), [address(heir)], "the name stays where it works");

    // The laptop misses the next board's takeover and both of its announcements.
    home.net.ok(home.laptop, "nft 'add table ip deaf; add chain ip deaf in { type filter hook input priority 0; }; add rule ip deaf in udp dport 5353 drop'");
    home.net.plug(heir, false);
    let next = wait_for("another board", PATIENCE, || answering(&home).pop().ok_or("none".into()));
    let others: Vec<usize> = (1..=3).filter(|board| address(*board) == next).collect();
    (0..4).for_each(|_| assert_eq!(answering(&home), std::slice::from_ref(&next)));
    home.net.ok(home.laptop, "nft delete table ip deaf");
    let (_, took) = home.until_answered(NAME, &others);
    testkit::assert_in_time!(took < Duration::from_secs(30), "{took:?}");

    home.net.plug(heir, true);
    let is_ready = || home.status(&format!("https://{}:9094/health/ready", address(heir))) == "204";
    let mut after_ready = 0;
    wait_for("the board to be back", PATIENCE, || {
        assert!(!answering(&home).contains(&address(heir)), "it must wait its turn");
        after_ready += usize::from(is_ready());
        (after_ready > 8).then_some(()).ok_or("not ready".into())
    });
    assert_eq!(answering(&home), [next]);
}

#[test]
#[ignore = "slow: measures real time"]
fn a_board_with_a_new_address_can_write_again_at_once() {
    let Some(home) = Household::of_three() else { return };
    for (board, new) in [(1, "10.77.0.101"), (3, "10.77.0.103")] {
        let began = Instant::now();
        home.net
            .ok(board, &format!("ip addr del {}/24 dev eth0; ip addr add {new}/24 dev eth0", address(board)));
        home.until_status("201", &format!("{ANN} -T pinfold-ca.crt https://{new}:9094/dav/{board}"));
        println!("board {board} writes again after {:.1?}", began.elapsed());
        testkit::assert_in_time!(began.elapsed() < Duration::from_secs(12), "{:?}", began.elapsed());
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn the_name_can_be_typed_and_discovered_and_a_board_of_that_name_takes_an_alias() {
    let Some(mut home) = Household::new(2) else { return };
    home.start_as(1, "pinfold", "pinfold up");
    let message = home.net.ok(1, &format!("{OPEN} 2>&1"));
    assert!(message.contains(&format!("{PAGE}\n or https://pinfold-files.local:9094\n")), "{message}");
    assert!(
        message.contains("gateway: https://pinfold-files.local:8080") && message.contains("redirect_port=0"),
        "{message}"
    );
    home.join(&[2]);
    home.until_answered("pinfold-files.local", &[1]);
    home.until_status("204", "https://pinfold-files.local:9094/health");
    assert!(!home.net.ok(1, "pinfold overview").contains("its page open"));
    assert!(!home.log(1).contains("GET /health HTTP"), "polls are not logged");

    home.kill(1);
    home.until_answered(NAME, &[2]);
    let redirect = |words: &str| {
        home.on_laptop(&format!("curl -s -o /dev/null -w '%{{http_code}} %{{redirect_url}}' {words}"))
    };
    assert_eq!(redirect("http://pinfold.local/shared/x?a=b"), format!("307 {PAGE}/shared/x?a=b"));
    assert_eq!(
        redirect(&format!("{ANN} http://pinfold.local/dav")),
        "400",
        "a password must not travel unnoticed"
    );
    becomes([address(2)], || home.net.inside(home.laptop, || ask(NAME, true)));
    let drive = home.net.inside(home.laptop, || {
        let mdns = mdns_sd::ServiceDaemon::new().expect("multicast DNS");
        let events = mdns.browse("_webdavs._tcp.local.").expect("a search");
        let found = std::iter::from_fn(|| events.recv_timeout(PATIENCE).ok()).find_map(|event| match event {
            mdns_sd::ServiceEvent::ServiceResolved(service) => Some((service.host, service.port)),
            _ => None,
        });
        mdns.shutdown().expect("its end");
        found
    });
    assert_eq!(drive, Some(("pinfold.local.".into(), 9094)));
    home.net.ok(2, "pinfold close");
    assert!(!home.net.ok(2, "ss -Hltn").contains(":80 "));
}

/// Otherwise the board would give up a name that clients already use.
#[test]
fn a_lease_knows_that_it_has_the_name_before_its_next_round() {
    let Some(home) = Household::new(1) else { return };
    home.net.inside(1, || {
        let mut lease = NameLease::new(&[pinfold_net::lan::PAGE], 9094);
        lease.hold(Some("pinfold")).expect("multicast DNS");
        becomes(true, || lease.is_held());
        becomes([address(1)], || answering(&home));
    });
}

#[test]
#[ignore = "slow: needs an older release"]
fn boards_of_two_releases_share_the_name_and_then_a_certificate() {
    let Some(old) = older_build("0.13.0") else { return };
    let Some(mut home) = Household::new(3).filter(|_| has("openssl")) else { return };
    let old = old.display();
    home.start_as(1, "board1", &format!("{old} up"));
    home.net.ok(1, &OPEN.replace("pinfold", &old.to_string()));
    home.join(&[2, 3]);
    let stays_with =
        |home: &Household, board: usize| (0..8).for_each(|_| assert_eq!(answering(home), [address(board)]));
    stays_with(&home, 1);
    assert_eq!(shown(&home, "10.77.0.2", Some(NAME)), shown(&home, "10.77.0.2", None), "each shows its own");
    assert!(home.net.ok(2, &format!("! pinfold open --floating {FLOATING} 2>&1")).contains("0.15"));

    home.kill(1);
    let (heir, _) = home.until_answered(NAME, &[2, 3]);
    home.start_as(1, "board1", &format!("{old} up"));
    stays_with(&home, heir);
    assert!(!home.net.ok(1, "pinfold overview").contains("another device"));
    home.kill(1);
    home.start(1, "up");
    shared(&home, &[1, 2, 3], "");
}

#[test]
#[ignore = "slow: drives a browser"]
fn the_page_changes_the_name() {
    let Some(mut home) = Household::new(1).filter(|_| has("chromedriver")) else { return };
    home.start(1, "up");
    home.net.ok(1, OPEN);
    home.with_browser(|browser| {
        sign_in_at(browser, "https://10.77.0.1:9094/#/boards");
        browser.click("Change");
        browser.run("document.querySelector('#form [name=name]').value = 'family'");
        browser.choose("#form [name=floating]", &format!("{FLOATING}\n"));
        browser.wait(&format!(
            "/family.local[^]*{FLOATING}/.test(document.getElementById('address').innerText)"
        ));
        browser.inspect("address");
    });
    home.until_answered("family.local", &[1]);
}
