//! `add --merge` sends only what differs, but reports the same as a full upload.

use crate::support::cluster::{ok, run, Cluster, Peer, SECRET};
use crate::support::files::becomes;
use serde_json::json;
use std::fs::{self, File};
use std::time::{Duration, UNIX_EPOCH};

/// The bytes that have been uploaded to a board, including blocks that it already had.
fn uploaded(peer: &Peer) -> u64 {
    let metrics =
        crate::support::http::send(peer.figures(), "GET", "/metrics", &[], None).expect("metrics").text();
    let line = metrics.lines().find(|line| !line.starts_with('#') && line.contains("blocks_added_size"));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).expect("a count")
}

fn set_time(path: &str, seconds: u64) {
    File::open(path)
        .and_then(|file| file.set_modified(UNIX_EPOCH + Duration::from_secs(seconds)))
        .expect("a time");
}

#[test]
fn only_what_differs_is_sent() {
    let cluster =
        Cluster::with(1, |_, config| config["observations"]["metrics"]["enable_stats"] = true.into());
    let peer = &cluster.peers[0];
    let local = cluster.local("mm", &[("sub/big", &"x".repeat(300_000)), ("f", "one")]);
    let (big, small) = (format!("{local}/sub/big"), format!("{local}/f"));
    let nightly = |more: &[&str]| {
        peer.does(&[&["add", "-Q", "--wait", "--merge", "--replace", "mm", &local], more].concat())
    };
    let (first, before) = (nightly(&[]), uploaded(peer));
    assert_eq!((nightly(&[]), nightly(&["--quick"]), uploaded(peer)), (first.clone(), first, before));

    fs::write(&small, "two").expect("written");
    [&big, &small].iter().for_each(|file| set_time(file, 60));
    let second = nightly(&["--quick"]);
    assert!(before > 300_000 && uploaded(peer) - before < 1_000);
    assert_eq!(peer.does(&["cat", &format!("{second}/f"), &format!("{second}/sub/big")]).len(), 300_003);
    assert_eq!(peer.json("GET", "/files/mm/sub/big?format=stat")["modified"], "1970-01-01T00:01:00Z");

    fs::write(&small, "six").expect("written");
    set_time(&small, 60);
    assert_eq!((nightly(&["--quick"]), peer.read("mm/f")), (second, "two".into()));
    nightly(&[]);
    assert_eq!(peer.read("mm/f"), "six");
    peer.refuses(&["add", "--quick", &local], "needs --merge");

    peer.does(&["add", "--merge", "--quick", "--cid-version=1", &local]);
    assert_eq!(peer.names("mm"), ["f", "sub"]);
    let converted = nightly(&["--quick", "--cid-version=1"]);
    assert_eq!(converted, peer.does(&["add", "-Q", "--cid-version=1", "--name=other", &local]));
    fs::write(&small, "ten").expect("written");
    set_time(&small, 60);
    assert_eq!(nightly(&["--quick", "--cid-version=1"]), converted);
}

#[test]
fn a_merge_changes_the_claim_as_adding_again_does() {
    let cluster = Cluster::with(1, |_, config| {
        config["observations"]["metrics"]["enable_stats"] = true.into();
        config["cluster"]["replication_factor_min"] = 1.into();
        config["cluster"]["replication_factor_max"] = 1.into();
    });
    let peer = &cluster.peers[0];
    let options: [&[&str]; 5] = [
        &["--replace", "mm"],
        &["--name", "mm"],
        &["--metadata", "k=v"],
        &["--rmin=1", "--rmax=2"],
        &["--public"],
    ];
    for (round, options) in options.into_iter().enumerate() {
        let claim_after = |into: String, merge: &[&str]| {
            let local = cluster.local("mm", &[("f", &into)]);
            let add = ["add", "-Q", "--into", &into, &local];
            let cid = peer.does(&add);
            peer.wait_status(&cid, "pinned", 1);
            peer.json("POST", &format!("/pins/{cid}?expire-in=1h&name=brief"));
            let before = uploaded(peer);
            peer.does(&[&add, options, merge].concat());
            assert!(merge.is_empty() || options == ["--public"] || uploaded(peer) == before);
            let pin = peer.json("GET", &format!("/allocations/{cid}"));
            ["expire_at", "name", "metadata", "replication_factor_max"].map(|field| pin[field].clone())
        };
        let merged = claim_after(format!("merged{round}"), &["--merge", "--quick"]);
        assert_eq!(merged, claim_after(format!("added{round}"), &[]), "{options:?}");
    }
}

#[test]
fn a_changed_folder_gets_the_options_unless_they_would_harm_other_files() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let local = cluster.local("mm", &[("f", "1")]);
    let merge = |more: &[&str]| peer.ctl(&[&["add", "--merge", "--rmin=1", &local], more].concat());
    let is_public = || peer.json("GET", "/files/mm?format=stat")["public"] == true;
    // Probe the folder's number of copies with a new file, which inherits it at once.
    let most_copies = |probe: &str| {
        peer.json("GET", &format!("/allocations/{}", peer.put("mm/other", probe)))["replication_factor_max"]
            .take()
    };
    ok(merge(&["--rmax=1"]));
    cluster.local("mm", &[("g", "2")]);
    ok(merge(&["--rmax=3"]));
    assert_eq!(most_copies("raised"), json!(3));

    let told = String::from_utf8(merge(&["--rmax=2", "--public"]).stderr).expect("text");
    assert!(told.contains("is not public") && !is_public(), "{told}");
    assert_eq!(most_copies("kept"), json!(3));

    peer.does(&["rm", "mm/other"]);
    ok(merge(&["--rmax=2"]));
    ok(peer.ctl(&["add", "--merge", "--public", &local]));
    assert_eq!((most_copies("lowered"), is_public()), (json!(2), true));
}

#[test]
fn the_output_is_that_of_a_whole_upload() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let a = cluster.local("a", &[("x/y/1", "1"), ("x/2", "2"), ("z", "3"), (".hidden", "")]);
    let (b, file) = (cluster.local("b", &[("4", "4")]), format!("{a}/z"));
    std::os::unix::fs::symlink("z", format!("{a}/link")).expect("a link");
    for (round, args) in
        [&[&*a][..], &["--cid-version=1", &a], &["--name=both", &b, &a], &[&b, &file, &a]].iter().enumerate()
    {
        let add = |into: &str| {
            peer.does(&[&["add", "--merge", "--into", &format!("{into}{round}")], *args].concat())
        };
        assert_eq!(add("old"), add("old"));
        cluster.local("a", &[(&format!("x/new{round}/5"), "5")]);
        assert_eq!(add("old"), add("fresh"));
        assert_eq!(
            peer.does(&["ls", "--cid", &format!("old{round}")]),
            peer.does(&["ls", "--cid", &format!("fresh{round}")])
        );
    }
}

#[test]
fn it_says_where_a_file_went() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let local = cluster.local("mm", &[("f", "1"), ("e\u{301}", "decomposed"), ("\u{e9}", "composed")]);
    let merge = |more: &[&str]| {
        String::from_utf8(peer.ctl(&[&["add", "--merge", &local], more].concat()).stderr).expect("text")
    };
    assert!(merge(&[]).contains("this one is \"mm/\u{e9} (2)\""));
    cluster.local("mm", &[("f", "2")]);
    assert!(merge(&[]).contains("\"mm/f\" already exists, so this one is \"mm/f (2)\""));
    cluster.local("mm", &[("\u{e9}", "changed")]);
    assert!(merge(&["--replace", "mm"]).contains("this one is \"mm/\u{e9} (2)\""));
    assert_eq!(peer.does(&["cat", "mm/\u{e9}", "mm/\u{e9} (2)"]), "decomposedchanged");
}

#[test]
#[ignore = "slow: waits for the holder"]
fn a_file_without_a_copy_is_sent_again() {
    let mut cluster = Cluster::of(3);
    let (local, holder) = (cluster.local("mm", &[("f", "precious")]), cluster.peers[2].id());
    cluster.peers[0].does(&["add", "--wait", "--rmin=1", "--rmax=1", "--allocs", &holder, &local]);
    cluster.peers[2].kill();
    let peer = &cluster.peers[0];
    becomes(true, || peer.ctl(&["mkdir", "-p", "elected"]).status.success());
    peer.does(&["add", "--merge", "--quick", &local]);
    assert_eq!(peer.read("mm/f"), "precious");
}

#[test]
fn a_token_for_backups_merges_too() {
    let cluster = Cluster::with(1, |_, config| crate::support::logins::open_to_users(config));
    let peer = &cluster.peers[0];
    let login =
        format!("laptop:{}", peer.does(&["token", "add", "laptop", "--folder", "Backups", "--append-only"]));
    for text in ["one", "two"] {
        let local = cluster.local("mm", &[("same", "same"), ("f", text)]);
        peer.does(&[
            "--basic-auth",
            &login,
            "--force-http",
            "add",
            "--wait",
            "--merge",
            "--quick",
            "--replace",
            "Backups/mm",
            &local,
        ]);
    }
    assert_eq!(
        (peer.read("Backups/mm/f"), peer.does(&["versions", "Backups/mm/f"]).lines().count()),
        ("two".into(), 2)
    );
}

#[test]
#[ignore = "slow: needs an older release"]
fn merge_and_resume_fall_back_to_whole_transfers_with_an_older_board() {
    let Some(old) = crate::support::older_build("0.13.0") else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let mut peer = Peer::init_by(&old, folder.path().join("old"), "old", SECRET);
    peer.start(&["daemon"]);
    let [local, copy] = ["mm", "copy"].map(|name| format!("{}/{name}", folder.path().display()));
    [&local, &copy].iter().for_each(|path| fs::create_dir(path).expect("a folder"));
    for text in ["one", "other"].map(|word| word.repeat(100_000)) {
        fs::write(format!("{local}/f"), &text).expect("written");
        ok(run(["--host", &peer.url(), "add", "--merge", "--quick", "--replace", "mm", &local]));
        ok(run(["--host", &peer.url(), "get", "--resume", "--force", "-o", &copy, "mm"]));
        assert!(fs::read_to_string(format!("{copy}/mm/f")).expect("a file") == text);
    }
}

/// With `--public` the whole folder is sent, as older releases and other programs always do.
#[test]
fn a_subfolder_that_is_sent_again_unchanged_keeps_its_cid() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let local = cluster.local("mm", &[("same/deep/a", "1"), ("other/b", "2")]);
    let whole = peer.does(&["add", "-Q", &local]);
    let cid = |name: &str| peer.json("GET", &format!("/files/mm/{name}?format=stat"))["cid"].take();
    let before = ["same", "same/deep", "other"].map(cid);
    cluster.local("mm", &[("other/b", "3")]);
    ok(peer.ctl(&["add", "--merge", "--public", &local]));
    assert_eq!(["same", "same/deep"].map(cid), before[..2]);
    assert!(before[0] != "" && cid("other") != before[2]);
    // The merge has saved these files too, so removing the first upload's pin must not delete them.
    peer.ctl(&["pin", "rm", &whole]);
    assert_eq!(peer.read("mm/same/deep/a"), "1");
}

#[test]
#[ignore = "slow: waits for the holder"]
fn a_merge_waits_for_the_copies_of_the_files_that_it_did_not_send() {
    let mut cluster = Cluster::with(2, |n, config| {
        config["ipfs_connector"]["embedded"]["storage_max"] = json!(["1GB", "10MB"][n]);
    });
    let (peer, local) = (&cluster.peers[0], cluster.local("films", &[("note", "one")]));
    fs::write(format!("{local}/film"), crate::support::recovery::noise(1, 12_000_000)).unwrap();
    peer.does(&["add", &local]);
    cluster.local("films", &[("note", "two")]);
    peer.refuses(
        &["add", "--merge", "--replace=films", "--wait", "--wait-timeout=3s", &local],
        "on 1 of 2 boards",
    );
    peer.runs("peers vote p1 off");
    peer.wait_voters(1);
    cluster.peers[1].stop();
    cluster.peers[0].does(&["add", "--merge", "--replace=films", "--wait", "--wait-timeout=20s", &local]);
}

#[test]
fn a_merge_without_changes_reports_the_boards_that_are_off() {
    let mut cluster =
        Cluster::with(3, |n, config| config["informer"]["tags"]["tags"]["machine"] = format!("m{n}").into());
    let local = cluster.local("mm", &[("f", "one")]);
    let nightly = ["add", "-Q", "--wait", "--merge", "--rmin=3", "--rmax=3", "--replace=mm", &local];
    cluster.peers[0].does(&nightly);
    let off = (cluster.leader() + 1) % 3;
    cluster.peers[off].stop();
    let peer = &cluster.peers[(off + 1) % 3];
    let merges_with = |succeeds: bool, words: &str| {
        let output = peer.ctl(&nightly);
        let said = [output.stdout, output.stderr].concat();
        output.status.success() == succeeds && String::from_utf8_lossy(&said).contains(words)
    };
    assert!(merges_with(true, "not waiting for boards that do not answer"));
    peer.does(&["add", "--wait", "--wait-timeout=30s", "--merge", &cluster.local("mm", &[("new", "two")])]);
    peer.runs("copies mm --min 3");
    becomes(true, || merges_with(false, "wait for 3 boards, but only 2"));
}

#[test]
fn a_merge_without_changes_counts_peers_on_one_machine_once() {
    let cluster = Cluster::with(2, |_, config| config["informer"]["tags"]["tags"]["machine"] = "one".into());
    let (peer, local) = (&cluster.peers[0], cluster.local("mm", &[("f", "one")]));
    let nightly = ["add", "--merge", "--replace=mm", &local];
    peer.does(&nightly);
    peer.runs("copies mm --min 2");
    peer.refuses(&nightly, "only 1 on different machines");
}

#[test]
fn a_merge_puts_no_file_in_the_place_of_a_folder() {
    let cluster = Cluster::of(1);
    let (peer, local) = (&cluster.peers[0], cluster.local("mm", &[("2019/beach", "one")]));
    let (nightly, year) = (["add", "--merge", "--replace=mm", &local], format!("{local}/2019"));
    peer.does(&nightly);
    fs::remove_dir_all(&year).and_then(|()| std::os::unix::fs::symlink("elsewhere", &year)).unwrap();
    for _ in 0..2 {
        peer.does(&nightly);
        assert_eq!(peer.names("mm"), ["2019", "2019 (2)"]);
    }
    fs::write(format!("{year} (2)"), "a real name").unwrap();
    peer.does(&nightly);
    assert_eq!(peer.names("mm"), ["2019", "2019 (2)", "2019 (3)"]);
    fs::remove_dir_all(&local).and_then(|()| fs::write(&local, "a file")).unwrap();
    peer.refuses(&nightly, "a merge deletes nothing");
    assert_eq!(peer.read("mm/2019/beach"), "one");
}
