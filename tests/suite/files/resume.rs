//! `get` returns exactly what was added, and `--resume` fetches only what is missing.

use crate::support::cluster::{is_root, ok, run, Cluster};
use crate::support::{damage, executable::executable, has};
use std::fs::{self, File, Permissions};
use std::io::{self, Read as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::{symlink, MetadataExt as _, PermissionsExt as _};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

/// A proxy that cuts every connection after `after` bytes of the response.
fn breaking(to: SocketAddr, after: u64) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("its address").to_string();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(to).expect("the board");
            std::thread::scope(|scope| {
                scope.spawn(|| (io::copy(&mut &client, &mut &server), server.shutdown(Shutdown::Both)));
                let _ = (io::copy(&mut (&server).take(after), &mut &client), client.shutdown(Shutdown::Both));
            });
        }
    });
    address
}

#[test]
fn names_modes_and_times_come_back() {
    let cluster = Cluster::of(1);
    let (peer, long) = (&cluster.peers[0], "n".repeat(255));
    let local = cluster.local("in", &[("private/key", &"k".repeat(20_000)), ("zero", ""), (&long, "long")]);
    symlink("zero", format!("{local}/link")).expect("a link");
    for (name, mode, time) in [
        ("private/key", 0o600, UNIX_EPOCH - Duration::from_millis(86_400_250)),
        ("private", 0o700, UNIX_EPOCH + Duration::new(5, 123_456_789)),
        ("zero", 0o464, UNIX_EPOCH),
    ] {
        let file = File::open(format!("{local}/{name}")).expect("a file");
        file.set_modified(time).and(file.set_permissions(Permissions::from_mode(mode))).expect("set");
    }
    peer.does(&["add", &local]);
    let about = |root: &str| {
        let all = ["", "private", "private/key", "zero", "link", &long]
            .map(|name| fs::symlink_metadata(format!("{root}/{name}")).expect(name));
        all.map(|about| (about.mode(), about.mtime(), about.mtime_nsec()))
    };
    for (flag, name) in [("--force", &*long), ("--resume", "out")] {
        let out = cluster.local(name, &[]);
        peer.does(&["get", flag, "in", "-o", &out]);
        assert_eq!(about(&out), about(&local), "{flag}");
    }
}

#[test]
fn a_broken_download_is_continued() {
    let cluster = Cluster::of(1);
    let (peer, film) = (&cluster.peers[0], "0123456".repeat(300_000));
    let cid = peer.does(&["add", "-Q", &cluster.local("in", &[("film", &film)])]);
    let proxy = breaking(peer.rest(), 1_500_000);
    for (what, is_damaged) in
        [("in/film".to_owned(), false), (format!("{cid}/film"), false), ("in/film".into(), true)]
    {
        let (out, part) = (cluster.local("film", &[]), cluster.path("film.pinfold-part"));
        let broken = run(["--host", &proxy, "get", &what, "-o", &out]);
        assert!(
            String::from_utf8_lossy(&broken.stderr).contains("--resume") && !cluster.path("film").exists(),
            "{broken:?}"
        );
        if is_damaged {
            fs::write(part.join("partial"), "garbage").expect("written");
        }
        // The proxy's limit is enough for the remainder, but not for the whole download.
        ok(run([
            "--host",
            &if is_damaged { peer.url() } else { proxy.clone() },
            "get",
            "--resume",
            &what,
            "-o",
            &out,
        ]));
        assert!(fs::read_to_string(&out).expect("the film") == film && !part.exists());
        assert_eq!(peer.report(&["get", "--resume", &what, "-o", &out]).1["skipped"], 1);
        fs::remove_file(out).expect("removed");
    }
}

#[test]
fn identical_files_are_skipped_and_different_ones_need_force() {
    let cluster = Cluster::of(1);
    let (peer, big) = (&cluster.peers[0], "b".repeat(100_000));
    peer.does(&[
        "add",
        &cluster.local("in", &[("sub/big", &big), ("cut", &big), ("small", "same"), ("missing", "m")]),
    ]);
    let out = cluster.local(
        "out",
        &[("in/sub/big", &big), ("in/cut", &big[..99_000]), ("in/small", "same"), ("in/mine", "")],
    );
    let (resume, force) =
        (["get", "--resume", "in", "-o", &out], ["get", "--resume", "--force", "in", "-o", &out]);
    let read = |name: &str| fs::read_to_string(format!("{out}/in/{name}")).expect(name);
    // A file that is only shorter may have been shortened on purpose.
    peer.refuses(&resume, "differs");
    assert!(read("cut") == big[..99_000]);
    let (_, report) = peer.report(&force);
    assert!(report["skipped"] == 2 && report["received"].as_u64() < Some(20_000), "{report}");
    assert!(read("cut") == big && read("missing") == "m" && read("mine").is_empty());
    for (name, edited) in [("small", "SAME".into()), ("sub/big", big.to_uppercase())] {
        cluster.local("out/in", &[(name, &edited)]);
        peer.refuses(&resume, "differs");
        assert!(read(name) == edited);
        peer.does(&force);
        assert!(read(name) == edited.to_lowercase());
    }
    cluster.local("out/in", &[("small", "sa")]);
    peer.refuses(&resume, "differs");
    // Files behind a symlink do not count as already downloaded.
    fs::rename(format!("{out}/in/sub"), format!("{out}/elsewhere"))
        .and(symlink("../elsewhere", format!("{out}/in/sub")))
        .expect("a link");
    peer.does(&force);
    assert!(read("sub/big") == big && !cluster.path("out/in/sub").is_symlink());
}

#[test]
fn resuming_tells_an_earlier_download_from_a_folder_to_put_it_in() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let cid = peer.does(&["add", "-Q", &cluster.local("in", &[("a", "1"), ("b", "2"), ("c", "3")])]);
    for (what, name) in [("in", "by name"), (&cid, "by CID")] {
        let out = cluster.path(name).display().to_string();
        peer.does(&["get", what, "-o", &out]);
        fs::rename(format!("{out}/c"), format!("{out}/mine")).expect("renamed");
        let (_, report) = peer.report(&["get", "--resume", what, "-o", &out]);
        assert!(report["path"] == out && report["skipped"] == 2, "{report}");
        assert_eq!(fs::read_dir(&out).expect("a folder").count(), 4);
    }
    let downloads = cluster.local("Downloads", &[("a", "another"), ("film", ""), ("song", "")]);
    assert_eq!(
        peer.report(&["get", "--resume", "in", "-o", &downloads]).1["path"],
        format!("{downloads}/in")
    );
}

#[test]
fn an_ordinary_user_can_download_again_over_a_read_only_folder() {
    if is_root() && !has("setpriv") {
        return;
    }
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let (local, out) = (cluster.local("in", &[("sealed/a", "new")]), cluster.local("out", &[("mine", "")]));
    let set_mode =
        |root: &str, mode| fs::set_permissions(format!("{root}/sealed"), Permissions::from_mode(mode));
    set_mode(&local, 0o555).expect("a mode");
    peer.does(&["add", &local]);
    let get = || {
        let without_privileges = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"];
        let mut command = Command::new("env");
        command.args(without_privileges.iter().filter(|_| is_root())).arg(executable());
        ok(command.args(["-c", peer.path(), "get", "-f", "in", "-o", &out]).output().expect("it runs"))
    };
    get();
    fs::write(format!("{out}/in/sealed/a"), "old").expect("written");
    get();
    assert_eq!(fs::read_to_string(format!("{out}/in/sealed/a")).expect("a file"), "new");
    assert_eq!(fs::metadata(format!("{out}/in/sealed")).expect("a folder").mode() & 0o777, 0o555);
    set_mode(&local, 0o755).and(set_mode(&format!("{out}/in"), 0o755)).expect("removable again");
}

fn get_with_lost_files(flag: &str) {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let film = "film".repeat(150_000) + "its last block";
    let files =
        [("a", "first"), ("film", &film), ("sub/gone", "a small file"), ("sub/kept", "kept"), ("z", "last")];
    let cid = peer.does(&["add", "-Q", "--wait", &cluster.local("in", &files)]);
    ["its last block", "a small file"]
        .iter()
        .for_each(|lost| damage::overwrite(&peer.folder, lost.as_bytes()));

    let get = |what: &str| {
        let out = cluster.path(&format!("{what}{flag}"));
        let (code, report) = peer.report(&["get", flag, what, "-o", out.to_str().expect("UTF-8")]);
        let unsaved = report["unsaved"].as_array().unwrap_or_else(|| panic!("{what} {flag}: {report}"));
        let mut named = Vec::from_iter(unsaved.iter().filter_map(|entry| entry["path"].as_str()));
        named.sort_unstable();
        assert_eq!(named, ["film", "sub/gone"].map(|name| out.join(name).display().to_string()));
        let mut saved = damage::files_below(&out);
        saved.sort();
        assert_eq!(saved, ["a", "sub/kept", "z"].map(|name| out.join(name)));
        assert!(code == 1 && report["files"] == 3 && report["bytes"] == 13, "{report}");
    };
    // Run both in parallel, because each waits for the first lost block to time out.
    std::thread::scope(|scope| {
        for what in ["in", &cid] {
            scope.spawn(move || get(what));
        }
    });
}

#[test]
fn a_lost_file_costs_only_itself() {
    get_with_lost_files("--force");
}

#[test]
#[ignore = "slow: long waits"]
fn a_lost_file_costs_only_itself_when_resuming() {
    get_with_lost_files("--resume");
}
