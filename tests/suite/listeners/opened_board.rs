//! `pinfold open` and `close` as seen from another machine: with curl, and in a browser with and without the
//! cluster's certificate authority.

use crate::support;

use std::time::{Duration, Instant};
use support::boards::{Boards, Running};
use support::browser::Browser;
use support::cluster::PATIENCE;
use support::logins::PASSWORD;
use support::{has, wait_for};

const BOARD: usize = 1;
const LAPTOP: usize = 2;
const PAGE: &str = "https://10.77.0.1:9094";
const OPEN: &str = "echo 'sun and sea' | pinfold open --user ann --password-stdin";
const TRUST: &str = "curl -fsSkO https://10.77.0.1:9094/pinfold-ca.crt";

fn start(boards: &Boards, log: &str) -> Running {
    let mut peer = boards.start(BOARD, log, "CLUSTER_PEERNAME=attic exec pinfold --debug up");
    peer.wait_for(" is ready: ");
    peer
}

/// The HTTP status that curl gets on machine `on`, or 000 if it cannot connect or verify the certificate.
fn curl(boards: &Boards, on: usize, words: &str) -> String {
    let trust = if on == LAPTOP { "--cacert pinfold-ca.crt" } else { "" };
    boards.ok(on, &format!("curl -s {trust} -o /dev/null -w '%{{http_code}}' {words} || true"))
}

#[test]
#[ignore = "slow: CPU time"]
fn one_command_opens_a_board_to_its_users_and_another_closes_it() {
    let Some(boards) = Boards::new(2).filter(|_| has("openssl")) else { return };
    let mut peer = start(&boards, "first");
    let listening =
        || boards.ok(BOARD, "ss -Hltn src 0.0.0.0/32 | grep -o '0:[0-9][0-9]*' | cut -c 3- | sort | xargs");
    boards.ok(BOARD, "pinfold open");
    assert_eq!(listening(), "4001 9096");
    let message = boards.ok(BOARD, OPEN);
    assert_eq!(listening(), "4001 80 8080 9094 9096 9097");
    assert!(
        message.contains("https://attic.local:9094") && message.contains(PAGE) && message.contains('▀'),
        "{message}"
    );
    boards.ok(LAPTOP, TRUST);
    let fingerprint = |source: &str| {
        boards.ok(LAPTOP, &format!("{source} | openssl x509 -noout -fingerprint -sha256 | cut -d = -f 2"))
    };
    let served = || fingerprint("openssl s_client -connect 10.77.0.1:9094 2>/dev/null");
    let first = served();
    assert!(
        first.len() == 95 && message.contains(&first) && message.contains(&fingerprint("cat pinfold-ca.crt")),
        "{message}"
    );
    let found = boards.inside(LAPTOP, || {
        let mdns = mdns_sd::ServiceDaemon::new().expect("multicast DNS");
        let events =
            mdns.resolve_hostname("attic.local.", Some(PATIENCE.as_millis() as u64)).expect("a search");
        let found = events.iter().any(|event| format!("{event:?}").contains("10.77.0.1"));
        mdns.shutdown().expect("its end");
        found
    });
    assert!(found, "attic.local does not resolve");

    let cid = boards.ok(BOARD, "echo hello > letter.txt; pinfold add -Q --wait letter.txt");
    for place in [":9094/id".to_owned(), ":9097/pins".to_owned(), format!(":8080/ipfs/{cid}")] {
        let ann = "-u 'ann:sun and sea'";
        for (on, how, status) in [
            (LAPTOP, "https://10.77.0.1".to_owned(), "401"),
            (LAPTOP, "-H 'Host: localhost' https://10.77.0.1".to_owned(), "401"),
            (LAPTOP, format!("{ann} https://10.77.0.1"), "200"),
            (LAPTOP, format!("{ann} --connect-to attic.local::10.77.0.1: https://attic.local"), "200"),
            (LAPTOP, "http://10.77.0.1".to_owned(), "307"),
            (LAPTOP, format!("{ann} http://10.77.0.1"), "400"),
            (BOARD, "http://127.0.0.1".to_owned(), "200"),
        ] {
            assert_eq!(curl(&boards, on, &format!("{how}{place}")), status, "{how}{place}");
        }
    }
    assert_eq!(curl(&boards, BOARD, "-H 'Host: evil.example' http://127.0.0.1:9094/id"), "403");
    let link = boards.ok(BOARD, "pinfold share letter.txt");
    assert_eq!(curl(&boards, LAPTOP, &link), "200");
    let key = link.rsplit('/').next().expect("a key");
    peer.wait_for(&format!("/shared/{}...", &key[..6]));
    assert!(!peer.log().contains(key) && !peer.log().contains(PASSWORD));

    drop(peer);
    let _peer = start(&boards, "second");
    assert_eq!(served(), first, "browsers would warn again");
    // An address that the authority may not sign for must not invalidate the certificate for the others.
    boards.ok(BOARD, "ip addr del 10.77.0.1/24 dev eth0; ip addr add 10.77.0.9/24 dev eth0; ip addr add 192.0.2.1/24 dev eth0");
    wait_for("a certificate for the new address", PATIENCE, || {
        let status = curl(&boards, LAPTOP, "https://10.77.0.9:9094/health");
        (status == "204").then_some(()).ok_or(status)
    });

    boards.ok(BOARD, "pinfold close");
    assert_eq!(listening(), "4001 9096");
    assert_eq!(curl(&boards, BOARD, "http://127.0.0.1:9094/id"), "200");
}

#[test]
fn a_taken_port_changes_nothing_and_the_owners_certificate_comes_first() {
    let Some(boards) = Boards::new(2).filter(|_| has("openssl")) else { return };
    let _peer = start(&boards, "peer");
    let taken = boards.inside(BOARD, || std::net::TcpListener::bind("10.77.0.1:9094").expect("a port"));
    let before = boards.ok(BOARD, "cat .pinfold/service.json");
    assert!(boards.ok(BOARD, &format!("! {OPEN} 2>&1")).contains("another program uses it"));
    assert_eq!(boards.ok(BOARD, "cat .pinfold/service.json"), before);
    assert_eq!(curl(&boards, BOARD, "http://127.0.0.1:9094/id"), "200");
    drop(taken);

    boards.ok(BOARD, "cd .pinfold; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout key.pem \
        -out cert.pem -subj /CN=mine; pinfold config set api.restapi.ssl_cert_file=cert.pem api.restapi.ssl_key_file=key.pem");
    assert!(!boards.ok(BOARD, OPEN).contains("fingerprint"));
    assert!(boards
        .ok(LAPTOP, "openssl s_client -connect 10.77.0.1:9094 | openssl x509 -noout -subject")
        .ends_with("mine"));
}

#[test]
fn on_a_terminal_it_asks_first() {
    let Some(boards) = Boards::new(1).filter(|_| has("script")) else { return };
    let _peer = start(&boards, "peer");
    let typed =
        |lines: &str| boards.ok(BOARD, &format!("printf '{lines}' | script -qec 'pinfold open' /dev/null"));
    assert!(typed(r"n\n").contains("can already reach this peer"));
    let message = typed(r"y\nann\nsun and sea\nsun and tea\nsun and sea\nsun and sea\n");
    assert!(message.contains("the passwords differ") && message.contains(PAGE), "{message}");
    assert_eq!(curl(&boards, BOARD, &format!("-k -u 'ann:sun and sea' {PAGE}/id")), "200");
}

/// Runs through a first use: `pinfold open`, an upload by a second user, and that user's removal.
fn first_evening(boards: &Boards, with_authority: bool) {
    let _peer = start(boards, "peer");
    let began = Instant::now();
    boards.ok(BOARD, OPEN);
    boards.ok(LAPTOP, "echo hello > letter.txt");
    if with_authority {
        let install = "mkdir -p .pki/nssdb; certutil -d sql:.pki/nssdb -N --empty-password; \
            certutil -d sql:.pki/nssdb -A -t C,, -n pinfold -i pinfold-ca.crt";
        boards.ok(LAPTOP, &format!("{TRUST}; {install}"));
    }
    boards.inside(LAPTOP, || {
        let browser =
            Browser::open_with(|driver| _ = driver.env("HOME", boards.home(LAPTOP))).expect("a browser");
        let shows = |text: &str| browser.wait(&format!("document.body.innerText.includes({text:?})"));
        let width = if with_authority { 1280 } else { 390 };
        let picture = |name: &str| browser.picture(&format!("{name}-{width}"));
        browser.resize(width, 1100);
        browser.visit(PAGE);
        if !with_authority {
            shows("ERR_CERT_AUTHORITY_INVALID");
            browser.run("document.getElementById('proceed-link').click()");
        }
        browser.sign_in("ann", "rain");
        shows("Wrong user name or password.");
        shows("Does your browser warn");
        browser.run("document.querySelector('details').open = true");
        picture("sign-in");
        browser.sign_in("Ann", PASSWORD);
        browser.click("People");
        shows("Admin");
        browser.click("Add a user");
        browser.choose("#form [name=name]", "bob<i>");
        picture("add-user");
        browser.choose("#form [name=password]", "rain and wind\n");
        shows("bob<i>");
        browser.click("Create a token");
        browser.choose("#form [name=name]", "backup\n");
        shows("pinfold_");
        browser.run("document.getElementById('question').close()");
        browser.click("Your account");
        picture("people");
        browser.click("Sign out");

        browser.sign_in("bob<i>", "rain and wind");
        shows("Tokens");
        browser.click("Files");
        browser.choose("#files", boards.home(LAPTOP).join("letter.txt").to_str().expect("UTF-8"));
        browser.wait("document.getElementById('names').innerText.includes('letter.txt')");
        println!("from `pinfold open` to the second user's upload: {:.1?}", began.elapsed());
        testkit::assert_in_time!(began.elapsed() < Duration::from_secs(120));
        assert_eq!(boards.ok(BOARD, "pinfold cat letter.txt"), "hello");
        assert_eq!(browser.run("return document.cookie"), "");
        boards.ok(BOARD, "pinfold user rm 'bob<i>'");
        shows("Stay signed in");
    });
}

#[test]
#[ignore = "slow: drives a browser"]
fn a_browser_without_the_authority_warns_once() {
    let Some(boards) = Boards::new(2).filter(|_| has("chromedriver")) else { return };
    first_evening(&boards, false);
}

#[test]
#[ignore = "slow: drives a browser"]
fn a_browser_with_the_authority_does_not_warn() {
    let Some(boards) = Boards::new(2).filter(|_| has("chromedriver") && has("certutil")) else { return };
    first_evening(&boards, true);
}
