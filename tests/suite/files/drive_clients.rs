//! What programs expect of the drive: dates, checksums, deep listings, and saving by renaming.

use crate::support::cluster::{Cluster, Peer};
use crate::support::http::{multipart, send};
use pinfold_base::clock::Timestamp;

const BEFORE: &str = "Sun, 09 Sep 2001 01:46:39 GMT";
const THEN: &str = "Sun, 09 Sep 2001 01:46:40 GMT";
const SET_THEN: (&str, &str) = ("X-OC-Mtime", "1000000000");

fn moved(peer: &Peer, from: &str, to: &str) -> u16 {
    peer.dav(&format!("MOVE {from}"), &[("Destination", &format!("/dav/{to}"))], "").status
}

fn link(peer: &Peer, args: &[&str]) -> String {
    peer.report(&[&["share"], args].concat()).1["path"].as_str().expect("a path").to_owned()
}

#[test]
fn dates_are_conditions_unless_there_is_a_tag() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.dav("PUT f", &[SET_THEN], "text");
    for (request, headers, status) in [
        ("GET f", &[("If-Modified-Since", THEN)][..], 304),
        ("GET f", &[("If-Modified-Since", BEFORE)], 200),
        ("GET f", &[("If-Modified-Since", "yesterday")], 200),
        ("GET f", &[("If-Modified-Since", THEN), ("If-None-Match", "\"other\"")], 200),
        ("GET f", &[("If-Unmodified-Since", BEFORE)], 412),
        ("GET f", &[("If-Unmodified-Since", BEFORE), ("If-Match", "*")], 200),
        ("GET f", &[("If-Range", THEN), ("Range", "bytes=1-")], 206),
        ("GET f", &[("If-Range", BEFORE), ("Range", "bytes=1-")], 200),
        ("DELETE f", &[("If-Unmodified-Since", BEFORE)], 412),
        ("PUT f", &[("If-Unmodified-Since", BEFORE)], 412),
        ("PUT f", &[("If-Unmodified-Since", THEN), ("If-Modified-Since", THEN)], 204),
    ] {
        assert_eq!(peer.dav(request, headers, "").status, status, "{request} {headers:?}");
    }
}

#[test]
fn a_wrong_checksum_stores_nothing_and_a_right_one_is_listed() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let properties = || peer.dav("PROPFIND f", &[], "").text();
    for (header, listed) in [
        (("Content-MD5", "kAFQmDzST7DWlj99KOF/cg=="), "MD5:900150983cd24fb0d6963f7d28e17f72"),
        (("OC-Checksum", "SHA1:A9993E364706816ABA3E25717850C26C9CD0D89D"), "SHA1:a9993e36"),
        (("OC-Checksum", "Adler32:24d0127"), "ADLER32:024d0127"),
        (
            ("Content-Digest", "new=:AA==:, sha-256=:ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=:"),
            "SHA256:ba7816bf",
        ),
    ] {
        assert!(peer.dav("PUT f", &[header], "abc").status < 300);
        assert_eq!(["PUT f", "PUT g"].map(|request| peer.dav(request, &[header], "abd").status), [400, 400]);
        assert!(properties().contains(listed), "{}", properties());
    }
    assert_eq!(peer.dav("PUT g", &[("Content-MD5", "?")], "abc").status, 400);
    assert_eq!((peer.names(""), peer.read("f")), (vec!["f".into()], "abc".into()));
    peer.put("f", "new");
    assert!(!properties().contains("checksum"), "{}", properties());
}

#[test]
fn folders_are_listed_in_depth_keep_their_time_and_are_not_replaced_by_mistake() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "-p", "A/b c"]);
    peer.put("A/b%20c/f", "text");
    assert_eq!(peer.dav("MKCOL old", &[SET_THEN], "").header("X-OC-Mtime").as_deref(), Some("accepted"));
    assert_eq!(moved(peer, "A/b%20c/f", "old/"), 409);
    let xml =
        "\u{feff}<?xml version=\"1.0\" encoding=\"UTF-16\"?><propfind xmlns=\"DAV:\"><allprop/></propfind>";
    let [little, big] =
        [u16::to_le_bytes, u16::to_be_bytes].map(|unit| Vec::from_iter(xml.encode_utf16().flat_map(unit)));
    for (headers, body) in [(&[][..], little), (&[("Depth", "infinity")], big)] {
        let listing = peer.dav("PROPFIND", headers, body).text();
        assert!(listing.contains(">/dav/A/b%20c/f<") && listing.contains(THEN), "{listing}");
    }
    peer.put("last", "");
    crate::support::files::becomes(true, || peer.log().contains("PUT /dav/last"));
    assert!(!peer.log().contains("PROPFIND"), "reads are quiet");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_deep_listing_above_the_limit_is_refused_at_once() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let names = Vec::from_iter((0..1_001).map(|n| n.to_string()));
    peer.does(&["add", &cluster.local("part", &Vec::from_iter(names.iter().map(|name| (&**name, ""))))]);
    for name in &names[..99] {
        peer.does(&["cp", "part", name]);
    }
    assert_eq!(["PROPFIND", "PROPFIND part"].map(|request| peer.dav(request, &[], "").status), [403, 207]);
}

#[test]
fn saving_by_renaming_keeps_versions_and_links() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.put("doc", "first");
    let (link, before) = (link(peer, &["--follow", "doc"]), Timestamp::now().to_string());
    let shown = || peer.request("GET", &link).expect("an answer");
    let ways = [
        "PUT tmp,doc old,tmp doc,DELETE old",
        "doc doc~,PUT doc,DELETE doc~",
        "PUT tmp,DELETE doc,tmp doc",
        "DELETE doc,PUT doc",
    ];
    for (way, versions) in ways.into_iter().zip(2..) {
        for step in way.split(',') {
            match step.split_once(' ').expect("two words") {
                ("PUT", name) => drop(peer.put(name, way)),
                ("DELETE", _) => assert_eq!(peer.dav(step, &[], "").status, 204),
                (from, to) => assert_eq!(moved(peer, from, to), 201),
            }
        }
        assert_eq!((peer.does(&["versions", "doc"]).lines().count(), shown().1), (versions, way.into()));
    }
    peer.does(&["rewind", "/", &before]);
    assert_eq!((peer.names(""), shown().1), (vec!["doc".into()], "first".into()));

    // A file that is renamed and kept takes its link along.
    moved(peer, "doc", "kept");
    peer.put("doc", "unrelated");
    assert_eq!(shown().1, "first");
    peer.does(&["rm", "kept"]);
    peer.put("doc", "still unrelated");
    assert_eq!(shown().0, 404);
}

#[test]
fn a_save_right_after_a_bulk_delete_keeps_its_versions() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let names = Vec::from_iter((0..110).map(|n| n.to_string()));
    peer.does(&["add", &cluster.local("junk", &Vec::from_iter(names.iter().map(|name| (&**name, ""))))]);
    peer.put("doc", "first");
    for path in names.iter().map(|name| format!("junk/{name}")).chain(["doc".into()]) {
        assert_eq!(peer.dav(&format!("DELETE {path}"), &[], "").status, 204);
    }
    peer.put("doc", "second");
    assert_eq!(peer.does(&["versions", "doc"]).lines().count(), 2);
}

#[test]
fn an_upload_link_says_how_to_send_a_file() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "inbox"]);
    let link = link(peer, &["--upload", "1MB", "inbox"]);
    let (media, body) = multipart(&[(Vec::new(), b"text".to_vec())]);
    for method in ["POST", "PUT"] {
        let answer = send(peer.rest(), method, &link, &[("Content-Type".into(), media.clone())], Some(&body))
            .expect("an answer");
        assert!(answer.status == 400 && answer.text().contains("curl -T FILE LINK/"), "{}", answer.text());
    }
}

#[test]
fn ipfs_add_to_files_makes_a_file_and_a_pin() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "in"]);
    let (media, body) = multipart(&[(
        vec![("Content-Disposition".into(), "form-data; filename=\"f\"".into())],
        b"text".to_vec(),
    )]);
    let call = |what: &str| {
        send(
            peer.proxy(),
            "POST",
            &format!("/api/v0/{what}"),
            &[("Content-Type".into(), media.clone())],
            Some(&body),
        )
        .expect("an answer")
    };
    for (path, status) in [("/in/", 200), ("/in/g", 200), ("/in/g", 500), ("/none/", 500), ("in/h", 500)] {
        assert_eq!(call(&format!("add?to-files={path}")).status, status, "{path}");
    }
    peer.does(&["pin", "rm", &peer.does(&["ls", "--cid", "in/f"])]);
    assert_eq!(peer.does(&["cat", "in/f", "in/g"]), "texttext");
}
