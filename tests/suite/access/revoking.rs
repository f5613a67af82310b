//! Revoking a link, or access to a folder, aborts the transfers in progress.

use crate::support::cluster::{cid_of, Cluster};
use crate::support::logins::{opened, Login};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

/// More than a connection's socket buffers can hold.
const SIZE: usize = 16 << 20;

/// A board with `Club/film`, and that file's CID.
fn with_film() -> (Cluster, String) {
    let cluster = opened();
    cluster.peers[0].does(&["mkdir", "Club"]);
    let cid = cluster.peers[0].put("Club/film", vec![7; SIZE]);
    (cluster, cid)
}

fn status(stream: &mut TcpStream) -> String {
    let mut line = [0; 12];
    stream.read_exact(&mut line).expect("a status");
    String::from_utf8_lossy(&line[9..]).into_owned()
}

fn paused(login: &Login, at: SocketAddr, request: &str) -> TcpStream {
    let mut stream = login.begin(at, request, 0);
    assert_eq!(status(&mut stream), "200", "{request}");
    stream
}

fn arrives(mut stream: TcpStream) -> bool {
    std::io::copy(&mut stream, &mut std::io::sink()).expect("an end") >= SIZE as u64
}

#[test]
fn downloads_end_with_their_link() {
    let (cluster, cid) = with_film();
    let peer = &cluster.peers[0];
    let downloads = [
        (&["Club"][..], "?format=zip"),
        (&["--follow", "Club"], "?format=tar"),
        (&["Club/film"], ""),
        (&[&cid], ""),
    ];
    let arrived = downloads.map(|(what, query)| {
        let link = peer.report(&[&["share"], what].concat()).1;
        let [id, path] = ["id", "path"].map(|field| link[field].as_str().expect(field));
        let download = paused(&Login::remote(), peer.rest(), &format!("GET {path}{query}"));
        peer.does(&["share", "rm", id]);
        arrives(download)
    });
    assert_eq!(arrived, [false; 4]);
}

#[test]
fn a_link_that_ends_before_its_response_begins_is_reported_as_ended() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    // The board lacks this block, so the responses cannot begin until it is stored.
    let cid = cid_of(1);
    peer.json("POST", &format!("/pins/{cid}"));
    let link = peer.report(&["share", &cid]).1;
    let [id, path] = ["id", "path"].map(|field| link[field].as_str().expect(field));
    let waiting = [Login::remote(), Login::remote().with("Accept", "text/html")]
        .map(|visitor| visitor.begin(peer.rest(), &format!("GET {path}"), 0));
    peer.does(&["share", "rm", id]);
    let (_, added) = Login::default().add(peer, "cid-version=1", "block", "\0\0\0\0\0\0\0\x01");
    assert!(added.contains(&cid), "{added}");

    let [program, browser] = waiting.map(|stream| std::io::read_to_string(stream).expect("a response"));
    for (response, text) in [(program, "\"this link is invalid"), (browser, "<h1>This link is invalid")] {
        assert!(response.starts_with("HTTP/1.1 404 ") && response.contains(text), "{response:?}");
    }
}

#[test]
fn transfers_end_with_the_access_to_their_folder() {
    let (cluster, cid) = with_film();
    let peer = &cluster.peers[0];
    let (ann, tim) = (peer.add_user("ann", &["--role", "guest"]), peer.add_user("tim", &[]));
    let mut upload = tim.begin(peer.rest(), "PUT /dav/Club/late", SIZE + 1);
    upload.write_all(&vec![8; SIZE]).expect("sent");
    let downloads = [
        (peer.rest(), "GET /files/Club?format=zip"),
        (peer.rest(), "GET /files?format=tar"),
        (peer.rest(), "GET /dav/Club/film"),
        (peer.rest(), "GET /ipfs/CID"),
        (peer.gateway(), "GET /ipfs/CID"),
        (peer.proxy(), "POST /api/v0/cat?arg=CID"),
        (peer.proxy(), "POST /api/v0/files/read?arg=/Club/film"),
    ]
    .map(|(at, request)| paused(&tim, at, &request.replace("CID", &cid)));
    let allowed = paused(&ann, peer.rest(), "GET /files/Club/film");

    peer.does(&["access", "Club", "--read", "ann"]);
    assert_eq!(downloads.map(arrives), [false; 7]);
    upload.write_all(&[8]).expect("sent");
    assert!(status(&mut upload).starts_with('4'));
    assert_eq!(peer.names("Club"), ["film"]);

    peer.put("Club/film", "another version");
    peer.does(&["mv", "Club", "Society"]);
    assert!(arrives(allowed));
}

#[test]
fn an_archive_ends_when_a_part_of_it_is_moved_out_of_reach() {
    let (cluster, _) = with_film();
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "Club/Films", "Other"]);
    peer.does(&["mv", "Club/film", "Club/Films"]);
    let (ann, tim) = (peer.add_user("ann", &[]), peer.add_user("tim", &[]));
    let token = Login::named(peer, &["laptop", "--folder", "Club"]);
    let link = peer.report(&["share", "--follow", "Club"]).1["path"].take();
    let (link, visitor) = (link.as_str().expect("a path"), Login::remote());
    let start = |(login, path): (&Login, &str)| {
        paused(login, peer.rest(), &format!("GET {}", path.replace("LINK", link)))
    };
    let limited =
        [(&token, "/files/Club?format=tar"), (&visitor, "LINK?format=zip"), (&visitor, "LINK/Films/film")]
            .map(start);
    let users =
        [(&tim, "/files/Club?format=zip"), (&tim, "/files?format=tar"), (&ann, "/files/Club?format=tar")]
            .map(start);

    peer.does(&["mv", "Club/Films", "Other"]);
    assert_eq!(limited.map(arrives), [false; 3]);
    peer.does(&["mv", "Other/Films", "ann"]);
    assert_eq!(users.map(arrives), [false, false, true]);
}

#[test]
fn an_archive_outlasts_moves_that_take_nothing_from_its_reader() {
    let (cluster, _) = with_film();
    let peer = &cluster.peers[0];
    let (_, tim) = (peer.add_user("ann", &[]), peer.add_user("tim", &[]));
    peer.does(&["mkdir", "Club/a", "ann/a", "Taxes"]);
    peer.does(&["access", "Taxes", "--write", "ann"]);
    let download = paused(&tim, peer.rest(), "GET /files?format=tar");
    for (from, to) in [("Club/a", "Club/b"), ("ann/a", "ann/b"), ("Taxes", "Duties")] {
        peer.does(&["mv", from, to]);
    }
    peer.does(&["rm", "Club/b"]);
    assert!(arrives(download));
}

#[test]
fn a_download_by_the_cid_of_a_file_in_an_added_folder_ends_too() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    peer.does(&["add", &cluster.local("Club", &[("film", &"7".repeat(SIZE))])]);
    let cid = peer.does(&["ls", "--cid", "Club/film"]);
    let (ann, tim) = (peer.add_user("ann", &[]), peer.add_user("tim", &[]));
    let downloads = [
        (peer.rest(), "GET /ipfs/"),
        (peer.gateway(), "GET /ipfs/"),
        (peer.proxy(), "POST /api/v0/cat?arg="),
    ]
    .map(|(at, request)| paused(&tim, at, &format!("{request}{cid}")));
    let allowed = paused(&ann, peer.rest(), &format!("GET /ipfs/{cid}"));
    peer.does(&["access", "Club", "--read", "ann"]);
    assert!(!downloads.into_iter().any(arrives));
    assert!(arrives(allowed));
}
