//! Which failures the CI gate retries. `.ci/retry` runs a test of this program that fails on demand.

use crate::support;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use support::cluster::{Peer, SECRET};
use support::{wait_for, write_script};

const SUBJECT: &str = "machine::gate::fails_as_told";

fn never() {
    wait_for("what never happens", Duration::ZERO, || Err::<(), _>("nothing".into()));
}

/// A stand-in for a peer that has logged a panic.
fn panicked_peer(folder: &Path) -> Peer {
    let program = folder.join("peer");
    write_script(&program, "#!/bin/sh\necho 'pinfold 1.0.0 hit a bug and stops: panic'\nexec sleep 60\n");
    let mut peer = Peer::fresh_by(&program, folder.join("p"));
    peer.spawn(&["daemon"]);
    support::files::becomes(false, || peer.log().is_empty());
    peer
}

/// Fails in the way named by the next line of the file `$PINFOLD_TEST_FAILURES`, and consumes that line.
#[test]
#[ignore = "runs in a child"]
fn fails_as_told() {
    let Some(plan) = std::env::var_os("PINFOLD_TEST_FAILURES").map(PathBuf::from) else { return };
    let failures = std::fs::read_to_string(&plan).expect("the plan");
    let Some((failure, rest)) = failures.split_once('\n') else { return };
    std::fs::write(&plan, rest).expect("the plan");
    let folder = plan.parent().expect("a folder");
    match failure {
        "wait" => never(),
        "time limit" => testkit::assert_in_time!(Duration::from_secs(2) < Duration::from_secs(1)),
        "wait in a thread" => std::thread::scope(|scope| drop(scope.spawn(never))),
        "assertion" => assert_eq!(failure, "a write that was acknowledged"),
        "abort" => rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL)
            .expect("killed"),
        "wait after a panic in a thread" => {
            let _ = std::thread::spawn(|| panic!("a lost write")).join();
            never();
        }
        "wait for a dead peer" => {
            let mut peer = Peer::init(folder.join("p"), "p", SECRET);
            peer.spawn(&["daemon"]);
            peer.signal("KILL");
            support::files::becomes(false, || peer.is_running());
            never();
        }
        "wait for a peer that panicked" => {
            let _peer = panicked_peer(folder);
            never();
        }
        "unnoticed panic of a peer" => drop(panicked_peer(folder)),
        other => unreachable!("{other}"),
    }
}

/// Runs `.ci/retry` on a shell script in `folder`. Returns whether it passed, and the retries it listed.
fn retry(folder: &Path, args: &[&str], script: &str) -> (bool, String) {
    write_script(&folder.join("tests"), &format!("#!/bin/sh\n{script}\n"));
    let retries = folder.join("retries");
    let output = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join(".ci/retry"))
        .args(args)
        .current_dir(folder)
        .env("PINFOLD_RETRIES", &retries)
        .env("PINFOLD_TEST_FAILURES", folder.join("plan"))
        .env("SUITE", std::env::current_exe().expect("a path"))
        .env_remove("RUST_TEST_NOCAPTURE")
        .output()
        .expect("bash starts");
    (output.status.success(), std::fs::read_to_string(retries).unwrap_or_default())
}

/// Like `retry`, but runs `fails_as_told` under a fake cargo, with one failure per attempt. `more` is cargo's
/// output for other targets.
fn retry_by_name(failures: &[&str], more: &str) -> (bool, String) {
    let folder = tempfile::tempdir().expect("a folder");
    let plan: String = failures.iter().map(|failure| format!("{failure}\n")).collect();
    std::fs::write(folder.path().join("plan"), plan).expect("the plan");
    let cargo = format!(
        r#"case $* in '--no-fail-fast -- --ignored' | '--test suite -- --ignored --exact {SUBJECT}') ;; *) exit 2 ;; esac
        "$SUITE" --ignored --exact {SUBJECT} && exit
        echo 'error: test failed, to rerun pass `--test suite`' >&2
        echo '{more}' >&2
        echo 'error: 1 target failed:' >&2
        exit 101"#
    );
    retry(folder.path(), &["--by-name", "./tests", "--", "--ignored"], &cargo)
}

#[test]
fn a_missed_deadline_is_retried_once_and_listed() {
    let listed = format!("{SUBJECT} (--test suite)\n");
    assert_eq!(retry_by_name(&[], ""), (true, String::new()));
    for failure in ["wait", "time limit", "wait in a thread"] {
        assert_eq!(retry_by_name(&[failure], ""), (true, listed.clone()), "{failure}");
    }
    assert_eq!(retry_by_name(&["wait", "wait"], ""), (false, listed));
}

#[test]
#[ignore = "slow: long waits"]
fn an_assertion_a_panic_and_a_crash_are_final() {
    for failure in [
        "assertion",
        "abort",
        "wait after a panic in a thread",
        "wait for a dead peer",
        "wait for a peer that panicked",
        "unnoticed panic of a peer",
    ] {
        assert_eq!(retry_by_name(&[failure], ""), (false, String::new()), "{failure}");
    }
    let simulator = "error: test failed, to rerun pass `--test sim`";
    assert_eq!(retry_by_name(&["wait"], simulator), (false, String::new()));
}

#[test]
fn a_script_is_retried_only_if_it_reports_a_missed_deadline() {
    let late = "deb/test: missed deadline: the boot";
    let crashed = format!("{late}\ncrashed peer: attic");
    for (message, expected) in [
        (late, (true, "the boot (./tests)\n")),
        ("deb/test: acknowledged writes are gone", (false, "")),
        (&crashed, (false, "")),
    ] {
        let folder = tempfile::tempdir().expect("a folder");
        let script = format!("[ -e ran ] && exit\ntouch ran\necho '{message}' >&2\nexit 1");
        let (passed, retries) = retry(folder.path(), &["./tests"], &script);
        assert_eq!((passed, retries.as_str()), expected, "{message}");
    }
}
