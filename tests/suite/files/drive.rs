//! The network drive: litmus, rclone, what Explorer and Finder send, and bad input.

use crate::support;

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::process::Command;
use support::cluster::{ok, Cluster, Peer};
use support::files::becomes;
use support::has;
use support::logins::{open_to_users, Login, PASSWORD};

const LOCK: &str =
    r#"<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>"#;

/// Takes a lock, and returns its token in angle brackets.
fn lock(peer: &Peer, path: &str) -> String {
    peer.dav(&format!("LOCK {path}"), &[("Timeout", "Second-3600")], LOCK)
        .header("Lock-Token")
        .expect("a token")
}

/// Starts a four-byte `PUT`, and returns once the server has passed its checks and waits for the body.
fn begun(peer: &Peer, path: &str, login: Login) -> TcpStream {
    let mut upload = login.with("Expect", "100-continue").begin(peer.rest(), &format!("PUT /dav/{path}"), 4);
    let mut answer = [0; 25];
    upload.read_exact(&mut answer).expect("an answer");
    assert_eq!(&answer, b"HTTP/1.1 100 Continue\r\n\r\n");
    upload
}

fn finished(mut upload: TcpStream) -> String {
    let mut answer = String::new();
    upload.write_all(b"slow").and_then(|()| upload.read_to_string(&mut answer)).expect("an answer");
    answer[9..12].to_owned()
}

#[test]
#[ignore = "slow: CPU time"]
fn litmus_passes_on_a_follower() {
    if !has("litmus") {
        return;
    }
    let mut cluster = Cluster::of(2);
    let peer = &mut cluster.peers[1];
    peer.stop();
    peer.edit(|config| {
        open_to_users(config);
        config["api"]["restapi"]["require_login"] = true.into();
    });
    peer.start(&["daemon"]);
    peer.add_user("ann", &[]);
    let mut litmus = Command::new("litmus");
    litmus.current_dir(&peer.folder).args(["-k", &format!("{}/dav/ann/", peer.url()), "ann", PASSWORD]);
    let message = String::from_utf8_lossy(&litmus.output().expect("litmus starts").stdout).into_owned();
    let passed = message
        .lines()
        .filter_map(|line| line.split_once("tests run: ")?.1.split(' ').next()?.parse::<u32>().ok());
    assert_eq!(passed.sum::<u32>(), 104, "{message}");
}

#[test]
fn rclone_syncs_odd_names_with_their_times() {
    if !has("rclone") {
        return;
    }
    let (cluster, long) = (Cluster::of(1), "x".repeat(255));
    let local = cluster.local(
        "in",
        &[("a b/100% #?+.txt", "1"), ("<script>&\"'", "2"), (&long, "3"), ("empty", ""), ("\u{1f33b}", "4")],
    );
    let drive = format!(":webdav,vendor=owncloud,url='{}/dav':sync", cluster.peers[0].url());
    let rclone = |args: &[&str]| {
        ok(Command::new("rclone").args(["--config", ""]).args(args).output().expect("rclone starts"))
    };
    rclone(&["touch", "-R", "-t", "2020-02-03T04:05:06", &local]);
    rclone(&["sync", &local, &drive]);
    rclone(&["check", "--download", &local, &drive]);
    assert_eq!(rclone(&["lsl", &drive]).matches("2020-02-0").count(), 5);
    cluster.local("in", &[("\u{1f33b}", "5")]);
    let checked = Command::new("rclone")
        .args(["--config", "", "check", &local, &drive])
        .output()
        .expect("rclone starts");
    assert!(String::from_utf8_lossy(&checked.stderr).contains("1 differences found"), "{checked:?}");
}

#[test]
fn explorer_and_finder_leave_one_file_and_no_versions() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    assert_eq!(
        ["OPTIONS /", "PROPFIND /"].map(|request| Login::default().status(peer.rest(), request)),
        [200, 207]
    );
    let time = r#"<propertyupdate xmlns="DAV:" xmlns:Z="urn:schemas-microsoft-com:"><set><prop><Z:Win32FileAttributes>20</Z:Win32FileAttributes>
        <Z:Win32LastModifiedTime>Mon, 03 Feb 2020 04:05:06 GMT</Z:Win32LastModifiedTime></prop></set></propertyupdate>"#;
    for (name, content) in
        [("a.txt", "text"), ("._a.txt", "fork"), ("._a.txt", "FORK"), (".DS_Store", "icon")]
    {
        peer.put(name, "");
        let token = lock(peer, name);
        let headers = [("If", &*format!("({token})")), ("X-Expected-Entity-Length", "4")];
        assert_eq!(peer.dav(&format!("PUT {name}"), &headers, content).status, 204);
        assert_eq!(peer.dav(&format!("PUT {name}"), &headers, "cut").status, 400);
        assert_eq!(peer.dav(&format!("PROPPATCH {name}"), &headers, time).status, 207);
        assert_eq!(
            peer.dav(&format!("UNLOCK {name}"), &[("Lock-Token", token.trim_matches(['<', '>']))], "").status,
            204
        );
    }
    assert_eq!((peer.names(""), peer.read("._a.txt")), (vec!["a.txt".into()], "FORK".into()));
    assert_eq!(peer.json("GET", "/removed")["count"], 0);
    assert_eq!(peer.json("GET", "/files/a.txt?format=stat")["modified"], "2020-02-03T04:05:06Z");
}

#[test]
fn a_file_that_finder_has_deleted_comes_back_with_its_attributes() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.runs("mkdir whole");
    for name in ["a", "._a", "b", "._b", "._c", ".DS_Store", "whole/d", "whole/._d"] {
        peer.put(name, format!("the content of {name}"));
    }
    for name in ["a", "._a", "._b", "b", "._c", ".DS_Store", "whole"] {
        assert_eq!(peer.dav(&format!("DELETE {name}"), &[], "").status, 204);
    }
    assert_eq!(peer.json("GET", "/removed")["count"], 3);
    peer.runs("mkdir b; removed --restore a; removed --restore b; removed --restore whole/d");
    peer.runs("removed --restore ._c");
    assert_eq!(
        ["._a", "._b%20(2)", "._c", "whole/._d"].map(|path| peer.read(path)),
        ["._a", "._b", "._c", "whole/._d"].map(|name| format!("the content of {name}"))
    );
    assert_eq!(peer.json("GET", "/removed?search=Store")["count"], 0);
}

#[test]
fn attributes_stay_with_their_own_file() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let delete = |path: &str| assert_eq!(peer.dav(&format!("DELETE {path}"), &[], "").status, 204);
    peer.runs("mkdir team team/work elsewhere merged");
    for path in ["team/work/n", "merged/x", "merged/._x", "gone", "._gone", "report"] {
        peer.put(path, format!("old {path}"));
    }
    delete("team/work/n");
    peer.runs("mv team/work elsewhere; mv report ._report");
    peer.put("elsewhere/work/._n", "another file's");
    ["elsewhere/work/._n", "merged", "gone", "._gone", "._report"].into_iter().for_each(delete);
    peer.runs("mkdir merged; removed --forget gone; removed --restore team/work/n");
    peer.put("merged/x", "new");
    peer.runs("removed --restore merged");

    assert_eq!(peer.read("merged/._x%20(2)"), "old merged/._x");
    let listed = |search| peer.json("GET", &format!("/removed?search={search}"))["count"].take();
    assert_eq!(["._n", "._gone", "report"].map(listed), [1, 0, 1]);
}

#[test]
fn a_merge_restores_names_that_repeat_the_prefix_of_attributes() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let paths = ["f/._", "f/._._", "f/._._-x", "f/._._._-x", "f/x", "f/._x", "f/._._x", "f/z"];
    peer.runs("mkdir f");
    for path in paths {
        peer.put(path, path);
    }
    peer.runs("rm f; mkdir f");
    peer.put("f/new", "new");
    peer.runs("removed --restore f");
    assert_eq!(paths.map(|path| peer.read(path)), paths);

    peer.runs("rm f/._x f/._._x; removed --forget f/._x; removed --restore f/._._x");
    assert_eq!(peer.read("f/._._x"), "f/._._x");
}

#[test]
fn writers_who_meet_lose_nothing() {
    let cluster = Cluster::of(2);
    let (slow, fast) = (&cluster.peers[0], &cluster.peers[1]);
    fast.does(&["mkdir", "moved", "removed"]);
    let tag = format!("\"{}\"", fast.put("a", "both"));
    let careful = begun(slow, "a", Login::default().with("If-Match", &tag));
    let [mut broken, blind, moved, removed] =
        ["a", "a", "moved/b", "removed/c"].map(|path| begun(slow, path, Login::default()));
    fast.put("a", "fast");
    fast.does(&["mv", "moved", "elsewhere"]);
    fast.does(&["rm", "removed"]);
    broken.write_all(b"ha").and_then(|()| broken.shutdown(Shutdown::Write)).expect("cut");
    let _ = broken.read_to_end(&mut Vec::new());
    assert_eq!((finished(careful), slow.read("a")), ("412".into(), "fast".into()));
    assert_eq!([blind, moved, removed].map(finished), ["204", "201", "409"]);
    assert_eq!((fast.read("elsewhere/b"), fast.does(&["versions", "a"]).lines().count()), ("slow".into(), 3));
}

#[test]
fn a_lock_holds_on_every_board_and_its_holder_can_save_after_the_leader_died() {
    let mut cluster = Cluster::of(3);
    let leader = cluster.leader();
    cluster.peers[0].does(&["mkdir", "d"]);
    let condition = format!("({})", lock(&cluster.peers[(leader + 1) % 3], "d/a"));
    for peer in &cluster.peers {
        assert_eq!(["PUT d/a", "DELETE d"].map(|request| peer.dav(request, &[], "").status), [423, 423]);
    }
    cluster.peers[leader].kill();
    let peer = &cluster.peers[(leader + 2) % 3];
    becomes(204, || peer.dav("PUT d/a", &[("If", &condition)], "saved").status);
    assert_eq!(peer.dav("LOCK d/a", &[("If", &condition)], "").status, 200);
    assert_eq!(peer.dav("PUT d/a", &[], "other").status, 423);
}

#[test]
fn a_quota_is_shown_and_enforced() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "-p", "q/sub"]);
    peer.does(&["quota", "q", "1kB"]);
    peer.refuses(&["quota", "q/sub", "1kB"], "top-level");
    peer.put("q/sub/a", [1; 600]);
    peer.put("q/sub/a", [2; 700]);
    let asked =
        r#"<propfind xmlns="DAV:"><prop><quota-available-bytes/><quota-used-bytes/></prop></propfind>"#;
    let told = peer.dav("PROPFIND q/sub", &[("Depth", "0")], asked).text();
    assert!(told.contains("available-bytes>300<") && told.contains(">00000000000700<"), "{told}");
    assert_eq!(peer.dav("PUT q/b", &[], [1; 301]).status, 507);
    assert_eq!(peer.dav("COPY q/sub", &[("Destination", "/dav/q/copy")], "").status, 507);
    peer.refuses(&["add", "--into", "q", &cluster.local("big", &[("x", &"x".repeat(301))])], "quota");
}

#[test]
fn bad_requests_are_refused_and_odd_names_stay_text() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    for name in ["a%2Fb", "%2E%2E", "a%00", &"x".repeat(256)] {
        assert_eq!(peer.dav(&format!("PUT {name}"), &[], "x").status, 400, "{name}");
    }
    let within = |inner: String| format!("<propfind xmlns=\"DAV:\"><prop>{inner}</prop></propfind>");
    for (body, status) in [
        (within(" ".repeat(1 << 20)), 413),
        (within("<a>".repeat(9_000) + &"</a>".repeat(9_000)), 400),
        (format!("<!DOCTYPE a [<!ENTITY b \"c\">]>{}", within("&b;".into())), 400),
    ] {
        assert_eq!(peer.dav("PROPFIND", &[("Depth", "0")], body).status, status);
    }
    let odd = "%3Cscript%3E%01%0A%E4.html";
    peer.put(odd, "<script>");
    let listing = peer.dav("PROPFIND", &[("Depth", "1")], within("<displayname/>".into())).text();
    assert!(roxmltree::Document::parse(&listing).is_ok() && listing.contains(odd), "{listing}");
    assert_eq!(
        peer.dav(&format!("GET {odd}"), &[], "").header("Content-Type").as_deref(),
        Some("application/octet-stream")
    );
    let deep = "d/".repeat(100);
    peer.does(&["mkdir", "-p", &deep]);
    peer.put(&format!("{deep}f"), "deep");
    for (to, status) in [
        ("/dav/d/d/d", 403),
        ("/dav/d", 400),
        ("/dav/", 403),
        ("/pins/x", 502),
        ("/dav/../x", 400),
        ("/dav/no/x", 409),
    ] {
        assert_eq!(peer.dav("MOVE d/d", &[("Destination", to)], "").status, status, "{to}");
    }
    assert_eq!(peer.does(&["cat", &format!("{}/{deep}f", peer.does(&["ls", "--cid", "/"]))]), "deep");
}

#[test]
fn the_drive_offers_only_basic_authentication_but_takes_a_token() {
    let cluster = crate::support::logins::opened();
    let peer = &cluster.peers[0];
    peer.add_user("ann", &[]);
    for stranger in [Login::remote(), Login::bearer("expired")] {
        let refusal = stranger.dav(peer, "PROPFIND ", &[], "");
        let challenge = refusal.header("WWW-Authenticate").unwrap_or_default();
        assert!(
            refusal.status == 401 && challenge.starts_with("Basic") && !challenge.contains("Bearer"),
            "{challenge}"
        );
    }
    let token = Login::named(peer, &["laptop"]);
    assert_eq!(token.dav(peer, "PROPFIND ", &[("Depth", "0")], "").status, 207);
}
