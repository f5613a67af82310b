//! The cluster stays reachable at one address when a board fails, through its name, a floating address or a
//! reverse proxy.

use crate::support;

use std::time::{Duration, Instant};
use support::boards::{Boards, Running};
use support::browser::Browser;
use support::cluster::PATIENCE;
use support::household::{from_guide, Household, ANN, OPEN};
use support::logins::PASSWORD;
use support::{has, wait_for};

const NAME: &str = "pinfold.local";
const PAGE: &str = "https://pinfold.local:9094";

fn until_says(net: &Boards, board: usize, command: &str, words: &str) {
    wait_for(words, PATIENCE, || {
        let message = net.ok(board, command);
        message.contains(words).then_some(()).ok_or(message)
    });
}

#[test]
#[ignore = "slow: CPU time"]
fn an_invitation_from_an_open_board_opens_the_page_to_the_local_network_only() {
    let Some(mut home) = Household::new(2) else { return };
    home.start(1, "up");
    let notice =
        |home: &Household, flags: &str| home.net.ok(1, &format!("pinfold invite {flags} 2>&1 >/dev/null"));
    assert!(!notice(&home, "").contains("opens its page"));
    let message = home.net.ok(1, OPEN);
    assert_eq!(message.split_whitespace().find(|word| word.starts_with("https://")), Some(PAGE), "{message}");
    assert!(notice(&home, "").contains("opens its page"));
    assert!(
        !notice(&home, "--closed").contains("opens its page")
            && !notice(&home, "--witness").contains("opens its page")
    );

    let join = format!("join {}", home.net.ok(1, "pinfold invite"));
    home.start(2, &join);
    assert!(home.log(2).contains("this board opens its page"), "{}", home.log(2));
    let listening = |home: &Household| {
        home.net.ok(2, "ss -Hltn src 0.0.0.0/32 | grep -o '0:[0-9][0-9]*' | cut -c 3- | sort | xargs")
    };
    assert_eq!(listening(&home), "4001 80 9094 9096");
    home.on_laptop("curl -fsSkO https://10.77.0.1:9094/pinfold-ca.crt");
    let id = "https://10.77.0.2:9094/id";
    home.until_status("200", &format!("{ANN} {id}"));
    assert_eq!(home.status(id), "401");

    home.net.ok(home.laptop, "ip addr add 198.51.100.7/32 dev eth0");
    home.net.ok(2, "ip route add 198.51.100.7 via 10.77.0.3");
    let from_afar = format!("--interface 198.51.100.7 {ANN} {id}");
    assert_eq!(home.status(&from_afar), "403");
    home.net.ok(2, OPEN);
    assert_eq!(home.status(&from_afar), "200");

    // A service may be restarted with the same join token.
    home.net.ok(2, "pinfold close");
    home.kill(2);
    home.start(2, &join);
    assert_eq!(listening(&home), "4001 9096");
    until_says(&home.net, 1, "pinfold overview", "only board1 has its page open");
}

#[test]
#[ignore = "slow: CPU time"]
fn an_invitation_leaves_the_page_closed_where_either_side_has_a_reason() {
    let Some(mut home) = Household::new(2) else { return };
    home.start(1, "up");
    home.net.ok(1, OPEN);
    let own_port = "pinfold init --loopback; pinfold config set api.restapi.http_listen_multiaddress=/ip4/127.0.0.1/tcp/7000";
    for (before, invite, join, message, is_open) in [
        ("", "--closed", "", "", false),
        ("", "", "--closed", "", false),
        ("", "", "--witness", "", false),
        (own_port, "", "", "is not the default", false),
        ("pinfold init --loopback", "", "", "opens its page", true),
        ("ip addr add 198.51.100.2/24 dev eth0", "", "", "has the public address 198.51.100.2", false),
    ] {
        let case = format!("{before} | {invite} | {join}");
        home.net.ok(2, &format!("rm -rf .pinfold; {before}"));
        let token = home.net.ok(1, &format!("pinfold invite {invite}"));
        home.start(2, &format!("join {join} {token}"));
        assert!(home.log(2).contains(message), "{case}: {}", home.log(2));
        let listening = home.net.ok(2, "ss -Hltn src 0.0.0.0/32");
        assert_eq!(
            listening.contains(":9094") || listening.contains(":7000"),
            is_open,
            "{case}: {listening}"
        );
        let id = home.net.ok(2, "grep -o '12D3[0-9A-Za-z]*' .pinfold/identity.json");
        home.net.ok(1, &format!("curl -fsS -X DELETE http://127.0.0.1:9094/peers/{id}"));
        home.kill(2);
    }
}

#[test]
#[ignore = "slow: measures real time"]
fn another_board_takes_over_the_name_and_everything_works_there() {
    let Some(mut home) = Household::of_three().filter(|_| has("rclone")) else { return };
    home.until_answered(NAME, &[1]);
    let token = home.net.ok(1, "pinfold token add laptop");
    let link = home
        .net
        .ok(1, "echo hello > letter.txt; pinfold add --wait letter.txt >&2; pinfold share letter.txt");
    let sign_in = format!(r#"-c jar -d '{{"name": "ann", "password": "{PASSWORD}"}}' {PAGE}/session"#);
    assert_eq!(home.status(&sign_in), "204");
    let letter = format!("{PAGE}/files/letter.txt");
    let ways_in = [
        format!("-b jar {letter}"),
        format!("-H 'Authorization: Bearer {token}' {letter}"),
        link.replace("10.77.0.1", NAME),
    ];
    home.net.ok(
        home.laptop,
        "mkdir photos; for n in $(seq 40); do head -c 100000 /dev/urandom > photos/$n; done",
    );

    for (fault, holder, heir) in [("killed", 1, 2), ("unplugged", 2, 3)] {
        let drive = format!("\":webdav,vendor=owncloud,url='{PAGE}/dav',bearer_token={token}:{fault}\"");
        let rclone = "rclone --config '' --ca-cert pinfold-ca.crt --timeout 10s --contimeout 5s";
        let copy =
            format!("{} {rclone} -v --bwlimit 500k copy photos {drive}; echo finished", home.with_resolver());
        let mut copying = home.net.start(home.laptop, fault, &copy);
        copying.wait_for("Copied");
        match fault {
            "killed" => home.kill(holder),
            _ => home.net.plug(holder, false),
        }
        let others: Vec<usize> = (1..=3).filter(|board| *board != holder).collect();
        let (_, took) = home.until_answered(NAME, &others);
        println!("{fault}: the name leads to a live board after {took:.1?}");
        testkit::assert_in_time!(took < Duration::from_secs(5), "{fault}: {took:?}");
        // Another board may answer briefly before the successor takes over.
        home.until_answered(NAME, &[heir]);
        for way in &ways_in {
            assert_eq!(home.status(way), "200", "{fault}: {way}");
        }
        copying.wait_for("finished");
        home.on_laptop(&format!("{rclone} check --download photos {drive}"));
        if fault == "killed" {
            home.start(holder, "up");
            home.until_voting();
            assert_eq!(
                home.until_answered(NAME, &[1, 2, 3]).0,
                heir,
                "the board that is back waits its turn"
            );
        }
    }

    // The last board has no majority and is read-only, but still answers.
    home.kill(3);
    home.until_answered(NAME, &[1]);
    assert_eq!(home.status(&ways_in[0]), "200");
    home.until_status("503", &format!("{PAGE}/health/ready"));
}

/// Opens `url` and signs in as Ann, in a browser on the laptop that trusts the cluster's authority.
fn with_page(home: &Household, url: &str, work: impl FnOnce(&Browser) + Send) {
    let install = "mkdir -p .pki/nssdb; certutil -d sql:.pki/nssdb -N --empty-password
        certutil -d sql:.pki/nssdb -A -t C,, -n pinfold -i pinfold-ca.crt";
    home.net.ok(home.laptop, install);
    home.with_browser(|browser| {
        browser.visit(url);
        browser.sign_in("ann", PASSWORD);
        work(browser);
    });
}

#[test]
#[ignore = "slow: drives a browser"]
fn an_upload_from_the_page_ends_at_the_board_that_takes_over() {
    let Some(home) = Household::of_three().filter(|_| has("chromedriver") && has("certutil")) else { return };
    home.until_answered(NAME, &[1]);
    home.net.ok(home.laptop, "head -c 6000000 /dev/urandom > film.bin; tc qdisc add dev eth0 root tbf rate 4mbit burst 32k latency 50ms");
    let film = home.net.home(home.laptop).join("film.bin");
    with_page(&home, PAGE, |browser| {
        browser.wait("document.getElementById('summary').textContent.includes('3 of 3 boards up')");
        browser.choose("#files", film.to_str().expect("UTF-8"));
        browser.wait("document.querySelector('#uploads progress')?.value > 0");
        let began = Instant::now();
        home.net.plug(1, false);
        home.net.ok(home.laptop, "tc qdisc del dev eth0 root");
        // Browsers cache a resolved address for a minute.
        wait_for("the upload", PATIENCE * 3, || {
            let names = browser.run("return document.getElementById('names').innerText").to_string();
            names.contains("film.bin").then_some(()).ok_or(names)
        });
        println!("the upload has ended after {:.1?}", began.elapsed());
    });
    home.net.ok(2, &format!("pinfold cat film.bin | cmp - {}", film.display()));
}

#[test]
#[ignore = "slow: drives a browser"]
fn an_open_page_offers_the_other_boards_and_carries_on_when_its_own_is_back() {
    let Some(mut home) = Household::of_three().filter(|_| has("chromedriver") && has("certutil")) else {
        return;
    };
    home.net.ok(1, "echo hello > letter.txt; pinfold add --wait letter.txt; pinfold share letter.txt");
    home.kill(3);
    let net = &home.net;
    with_page(&home, "https://10.77.0.1:9094", |browser| {
        let shows = |text: &str| browser.wait(&format!("document.body.innerText.includes({text:?})"));

        shows("letter.txt");
        browser.click("Shared");
        shows("https://10.77.0.1:9094/shared/");
        shows(&format!("{PAGE}/shared/"));
        browser.picture("link-under-both-names");
        browser.click("Files");

        let began = Instant::now();
        net.plug(1, false);
        shows("Continue at board2");
        println!("the page offers another board after {:.1?}", began.elapsed());
        testkit::assert_in_time!(began.elapsed() < Duration::from_secs(15));
        browser.picture("board-does-not-answer");
        assert_eq!(
            browser.run("return document.querySelectorAll('#elsewhere a').length"),
            1,
            "board3 is off"
        );
        net.plug(1, true);
        browser.wait("document.getElementById('elsewhere').hidden");

        net.plug(1, false);
        browser.click("Continue at board2");
        browser.wait("location.host === '10.77.0.2:9094'");
        browser.sign_in("ann", PASSWORD);
        shows("letter.txt");
    });
}

#[test]
#[ignore = "slow: drives a browser"]
fn without_a_majority_the_page_is_read_only_and_says_so() {
    let Some(home) = Household::of_three().filter(|_| has("chromedriver") && has("certutil")) else { return };
    with_page(&home, "https://10.77.0.1:9094", |browser| {
        let shows = |text: &str| browser.wait(&format!("document.body.innerText.includes({text:?})"));
        let may_add = "document.getElementById('new-folder').checkVisibility()";
        browser.wait(may_add);
        home.net.plug(2, false);
        home.net.plug(3, false);
        shows("Read-only until more boards are back");
        browser.wait(&format!("!{may_add}"));
        browser.picture("read-only");
        until_says(&home.net, 1, "pinfold overview", "state recover");
        assert!(!home.net.ok(1, "pinfold overview").contains("peers rm"));
        home.net.plug(2, true);
        browser.wait(&format!("{may_add} && document.getElementById('read-only').hidden"));
    });
}

#[test]
#[ignore = "slow: CPU time"]
fn two_clusters_get_two_names_and_keep_them() {
    let Some(mut home) = Household::new(2) else { return };
    for (board, url) in [(1, PAGE), (2, "https://pinfold-2.local:9094")] {
        home.start(board, "up");
        let message = home.net.ok(board, OPEN);
        assert!(message.contains(url), "{message}");
    }
    // After a power cut, the younger cluster starts first.
    home.kill(1);
    home.kill(2);
    home.start(2, "up");
    assert!(home.net.ok(2, OPEN).contains("https://pinfold-2.local:9094"));
    home.start(1, "up");
    home.until_answered(NAME, &[1]);
    home.until_answered("pinfold-2.local", &[2]);

    for (bad, why) in
        [("board2", "the name of a board"), ("a.b", "letters, digits"), ("<b>", "letters, digits")]
    {
        let message = home.net.ok(2, &format!("! pinfold open --name '{bad}' 2>&1"));
        assert!(message.contains(why), "{message}");
    }
    // Both names are taken: the first by another cluster, the second by Avahi on the laptop.
    for taken in ["pinfold", "laptop"] {
        home.net.ok(2, &format!("pinfold open --name {taken}"));
        until_says(
            &home.net,
            2,
            "pinfold overview",
            &format!("another device on the network answers as {taken}.local"),
        );
        assert!(!home.net.ok(2, OPEN).contains(&format!("https://{taken}.local")));
    }
    assert_eq!(home.until_answered(NAME, &[1, 2]).0, 1);
    home.net.ok(2, "pinfold open --name Family.local");
    home.until_answered("family.local", &[2]);
    home.on_laptop("curl -fsSkO https://10.77.0.2:9094/pinfold-ca.crt");
    home.until_status("204", "https://family.local:9094/health/ready");
    assert!(!home.net.ok(2, "pinfold overview").contains("another device"));
}

#[test]
#[ignore = "slow: long waits"]
fn when_two_clusters_with_one_name_meet_the_older_keeps_it() {
    let Some(mut home) = Household::new(2) else { return };
    // Open each cluster while the other is off, so that both claim the name.
    for board in [1, 2] {
        home.kill(1);
        home.start(board, "up");
        assert!(home.net.ok(board, OPEN).contains(PAGE));
    }
    home.until_answered(NAME, &[2]);
    home.start(1, "up");
    home.until_answered("pinfold-2.local", &[2]);
    home.until_answered(NAME, &[1]);
}

#[test]
#[ignore = "slow: CPU time"]
fn the_guides_floating_address_follows_a_board_that_works() {
    let Some(mut home) = Household::of_three().filter(|_| has("keepalived")) else { return };
    let _keepalived: Vec<Running> = (1..=3).map(|board| home.keepalived(board)).collect();
    let files = format!("{ANN} https://10.77.0.200:9094/files/?format=json");
    let mut alive = vec![1, 2, 3];
    while alive.len() > 1 {
        let holder = home.with_floating_address(&alive);
        home.kill(holder);
        alive.retain(|board| *board != holder);
        home.until_status("200", &files);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn the_guides_reverse_proxy_passes_over_a_board_that_is_off() {
    let Some(mut home) = Household::of_three().filter(|_| has("nginx") && has("openssl")) else { return };
    let folder = home.net.home(home.laptop);
    let site = from_guide("upstream pinfold")
        .replace("192.168.1.1", "10.77.0.")
        .replace("/etc/nginx", folder.to_str().expect("UTF-8"));
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path temporary;"))
        .concat();
    let config = format!("daemon off; master_process off; pid pid; error_log stderr; events {{}} http {{ access_log off; {temporary} {site} }}");
    std::fs::write(folder.join("nginx.conf"), config).expect("written");
    home.on_laptop("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout files.key -out files.crt -subj /CN=files");
    let _nginx = home.net.start(home.laptop, "nginx", r#"exec nginx -e stderr -c nginx.conf -p "$PWD""#);
    home.until_status("204", "-k https://127.0.0.1/health/ready");
    assert_eq!(home.status("-k https://127.0.0.1/dav/"), "401");
    assert_eq!(home.status(&format!("-k {ANN} -T files.crt https://127.0.0.1/dav/letter")), "201");
    for board in 1..=3 {
        until_says(&home.net, board, "pinfold cat letter || true", "BEGIN CERTIFICATE");
    }
    let chosen = home.on_laptop("curl -sk -o /dev/null -w '%header{x-peer-id}' https://127.0.0.1/health");
    let board = (1..=3)
        .find(|board| home.net.ok(*board, "cat .pinfold/identity.json").contains(&chosen))
        .expect("a board");
    home.kill(board);
    home.until_status("200", &format!("-k {ANN} https://127.0.0.1/dav/letter"));
}
