//! `pinfold login` on a laptop.

use crate::support::boards::Boards;
use crate::support::cluster::{ok, pinfold};
use crate::support::logins::{opened, Login, PASSWORD};
use std::fs::File;

const BOARD: usize = 1;
const LAPTOP: usize = 2;

#[test]
#[ignore = "slow: CPU time"]
fn after_a_login_commands_need_no_flags() {
    let Some(boards) = Boards::new(2) else { return };
    let mut peer = boards.start(BOARD, "log", "exec pinfold up");
    peer.wait_for("`pinfold open` lets");
    let opened = boards.ok(BOARD, "echo 'sun and sea' | pinfold open --user ann --password-stdin");
    let fingerprint = opened.split_whitespace().rfind(|word| word.len() == 95).expect("a fingerprint");
    let login = |password: &str, flags: &str| {
        format!("echo '{password}' | pinfold login 10.77.0.1 --user ann --password-stdin {flags}")
    };
    let refused = |line: &str, words: &str| {
        let error = boards.ok(LAPTOP, &format!("! {line} 2>&1"));
        assert!(error.contains(words), "{line}: {error}");
    };
    let accepted = format!("--fingerprint {fingerprint}");
    for flags in ["", "--host 10.77.0.1", "--https --host 10.77.0.1"] {
        refused(&format!("pinfold {flags} ls"), "`pinfold login ");
    }
    refused(&login("sun and sea", ""), fingerprint);
    refused(&login("sun and sea", "--fingerprint AB"), "no password was sent");
    refused(&login("wrong", &accepted), "401");
    // The authority also counts under an address that no certificate has.
    let elsewhere = login("wrong", &accepted).replace("10.77.0.1", "https://127.0.0.2:9094");
    let error = boards.ok(BOARD, &format!("! {elsewhere} 2>&1"));
    assert!(error.contains("401"), "{error}");
    for _ in 0..2 {
        boards.ok(LAPTOP, &login("sun and sea", &accepted));
    }
    assert_eq!(boards.ok(BOARD, "pinfold token ls | grep -c login-"), "1");
    assert_eq!(
        boards.ok(LAPTOP, "cd ~/.config/pinfold; stat -c %a login.json; ! grep 'sun and' login.json"),
        "600"
    );
    assert_eq!(
        boards.ok(LAPTOP, "echo hi > f; pinfold add f --into ann >/dev/null; pinfold cat ann/f"),
        "hi"
    );
    // The saved token is not sent to a different address.
    refused("pinfold --https --no-check-certificate --host 10.77.0.1:9097 status", "401");

    boards.ok(BOARD, "pinfold open --new-authority");
    crate::support::files::becomes(true, || {
        boards.ok(LAPTOP, "pinfold ls 2>&1 || true").contains("accepted at the login")
    });
    boards.ok(LAPTOP, "pinfold logout");
    refused("pinfold ls", "connection refused");
}

#[test]
fn a_logout_revokes_the_token_and_keeps_its_links() {
    let mut cluster = opened();
    let laptop = cluster.local("laptop", &[("password", PASSWORD)]);
    let peer = &mut cluster.peers[0];
    peer.add_user("ann", &["--role", "member"]);
    peer.put("plan", "a plan");
    let run = |words: &[&str]| {
        let password = File::open(format!("{laptop}/password")).expect("a file");
        ok(pinfold()
            .envs([("HOME", &laptop), ("XDG_CONFIG_HOME", &laptop)])
            .args(words)
            .stdin(password)
            .output()
            .expect("it ends"))
    };
    let url = peer.url();
    let log_in = || run(&["login", &url, "--user", "ann", "--password-stdin"]);
    // The second login replaces the first.
    let links = [(); 2].map(|()| {
        log_in();
        let address = run(&["--host", &url, "share", "plan"]);
        format!("GET {}", address[address.find("/shared/").expect("a link")..].trim())
    });
    let statuses = || links.each_ref().map(|link| Login::remote().status(peer.rest(), link));
    run(&["logout"]);
    assert_eq!(peer.json("GET", "/tokens"), serde_json::json!([]));
    assert_eq!(statuses(), [200; 2]);

    log_in();
    peer.does(&["user", "rm", "ann"]);
    assert_eq!(statuses(), [404; 2]);
    peer.stop();
    assert!(run(&["logout"]).contains("did not confirm"));
    assert!(run(&["logout"]).contains("not logged in"));
}

#[test]
fn doctor_checks_the_cluster_of_the_login_and_ls_takes_l() {
    let mut cluster = opened();
    let laptop = cluster.local("laptop", &[("password", PASSWORD)]);
    let peer = &mut cluster.peers[0];
    peer.add_user("ann", &["--role", "admin"]);
    peer.put("plan", "a plan");
    let run = |words: &[&str]| {
        let password = File::open(format!("{laptop}/password")).expect("a file");
        let mut command = pinfold();
        command.envs([("HOME", &laptop), ("XDG_CONFIG_HOME", &laptop)]).args(words).stdin(password);
        command.output().expect("it ends")
    };
    let url = peer.url();
    ok(run(&["login", &url, "--user", "ann", "--password-stdin"]));
    let report = ok(run(&["doctor"]));
    assert!(report.contains("accepts this machine's login") && !report.contains("pinfold up"), "{report}");

    for words in [&["ls", "-l"][..], &["ls", "-l", &url], &["-l", &url, "ls"]] {
        assert!(ok(run(words)).contains("plan"), "{words:?}");
    }
    for words in [["ls", "-l", "/plan"], ["ls", "/plan", "-l"]] {
        assert!(ok(run(&words)).contains("MODIFIED"), "{words:?}");
    }

    peer.stop();
    let report = run(&["doctor"]);
    assert!(
        report.status.code() == Some(1) && report.stdout.windows(11).any(|part| part == b"FAIL  login"),
        "{report:?}"
    );
}
