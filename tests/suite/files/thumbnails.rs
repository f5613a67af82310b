//! The thumbnails that a board makes, and those that a browser supplies instead.

use crate::support;

use serde_json::{json, Value};
use std::path::PathBuf;
use support::browser::Browser;
use support::cluster::{Cluster, Peer};
use support::files::becomes;
use support::http::{send, Answer};
use support::logins::{opened, Login};

/// Makes a picture too large to be its own preview, and longer than one block.
fn padded(mut picture: Vec<u8>) -> Vec<u8> {
    picture.resize(300_000, 0);
    picture
}

/// A grey JPEG that was taken on 14 July 2024.
fn photo(width: u16, height: u16) -> Vec<u8> {
    let primary = b"MM\0\x2a\0\0\0\x08\0\x01\x87\x69\0\x04\0\0\0\x01\0\0\0\x1a\0\0\0\0";
    let date = b"\0\x01\x90\x03\0\x02\0\0\0\x14\0\0\0\x2c\0\0\0\x002024:07:14 09:30:00\0";
    let mut file = Vec::new();
    let mut encoder = jpeg_encoder::Encoder::new(&mut file, 80);
    encoder.add_exif_metadata(&[&primary[..], date].concat()).expect("Exif");
    let pixels = vec![128; usize::from(width) * usize::from(height)];
    encoder.encode(&pixels, width, height, jpeg_encoder::ColorType::Luma).expect("a JPEG");
    padded(file)
}

/// The start of a lossy WebP of 5,000 by 3,500 pixels, whose decoder aborts at the memory limit.
fn memory_hog() -> Vec<u8> {
    padded(b"RIFF\xd8\x93\x04\0WEBPVP8 \xcc\x93\x04\0\x10\0\x10\x9d\x01\x2a\x88\x13\xac\x0d".to_vec())
}

fn preview(peer: &Peer, path: &str) -> Answer {
    Login::default().send(peer, "GET", &format!("{path}?format=preview"), &Value::Null)
}

fn size_of(answer: &Answer) -> [u16; 2] {
    assert_eq!(answer.header("Content-Type").as_deref(), Some("image/jpeg"), "{}", answer.text());
    let frame = answer.body.windows(2).position(|marker| marker == b"\xff\xc0").expect("a frame");
    [frame + 7, frame + 5].map(|at| u16::from_be_bytes([answer.body[at], answer.body[at + 1]]))
}

fn cached(peer: &Peer) -> Vec<PathBuf> {
    let list = |folder: PathBuf| folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    list(peer.folder.join("thumbnails")).flat_map(list).collect()
}

fn share(peer: &Peer, what: &str) -> String {
    let address = peer.does(&["share", what]);
    address[address.find("/shared/").expect("a link")..].to_owned()
}

/// Adds the folder `album`, and returns its CID.
fn add_album(cluster: &Cluster, files: &[(&str, Vec<u8>)]) -> String {
    let folder = cluster.local("album", &[("zoo/notes", "text")]);
    for (name, content) in files {
        std::fs::write(cluster.path("album").join(name), content).expect("a file");
    }
    cluster.peers[0].does(&["add", "-Q", &folder])
}

#[test]
fn an_upload_gets_a_thumbnail_that_lasts_until_it_is_deleted_for_good() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.put("drive.jpg", photo(630, 420));
    add_album(&cluster, &[("added.JPG", photo(30, 20))]);
    becomes(2, || cached(peer).len());
    assert_eq!(size_of(&preview(peer, "/files/drive.jpg")), [600, 400]);
    assert_eq!(peer.json("GET", "/files/drive.jpg?format=taken"), json!({ "taken": "2024-07-14T09:30:00" }));
    assert_eq!(peer.pinned_cids().len(), 2);

    peer.does(&["rm", "drive.jpg", "album/added.JPG"]);
    peer.does(&["removed", "--forget", "album/added.JPG"]);
    becomes(1, || cached(peer).len());
    peer.does(&["removed", "--empty"]);
    becomes(0, || cached(peer).len());
}

#[test]
fn links_and_the_gateway_have_thumbnails_and_albums_are_in_natural_order() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let cid = add_album(&cluster, &["IMG_1", "IMG_10", "img_2"].map(|name| (name, photo(30, 20))));
    for link in [share(peer, "album"), share(peer, &cid)] {
        let page = Login::default().ask(peer, &format!("GET {link}"), "").1;
        assert!(["zoo/", "IMG_1", "img_2", "IMG_10"]
            .map(|name| page.find(&format!(">{name}<")).expect(name))
            .is_sorted());
        assert_eq!(size_of(&preview(peer, &format!("{link}/img_2"))), [30, 20]);
        assert!(peer.json("GET", &format!("{link}/img_2?format=taken"))["taken"].is_string());
    }
    std::fs::remove_dir_all(peer.folder.join("thumbnails")).expect("a cache");
    let path = format!("/ipfs/{cid}/IMG_1?format=preview");
    assert_eq!(size_of(&send(peer.gateway(), "GET", &path, &[], None).expect("an answer")), [30, 20]);
}

#[test]
fn a_bad_picture_fails_once_and_can_be_given_a_preview() {
    let mut cluster = Cluster::of(1);
    let peer = &mut cluster.peers[0];
    let hog = peer.put("hog", memory_hog());
    let broken = peer.put("broken", padded(b"\x89PNG".to_vec()));
    let fail = |peer: &Peer| {
        for (path, reason) in [("/files/hog", "too large"), ("/files/broken", "could not be decoded")] {
            let answer = preview(peer, path);
            assert!(answer.status == 404 && answer.text().contains(reason), "{}", answer.text());
        }
        Vec::from_iter(
            cached(peer).iter().map(|file| file.metadata().and_then(|file| file.modified()).expect("a time")),
        )
    };
    let remembered = fail(peer);
    assert_eq!(remembered.len(), 2);
    peer.stop();
    peer.start(&["daemon"]);
    assert_eq!(fail(peer), remembered);

    let supply = |of: &str| Login::default().ask(peer, &format!("PUT /previews/hog?of={of}"), "GIF89a").0;
    assert_eq!([supply(&broken), supply(&hog)], [400, 204]);
    assert_eq!(preview(peer, "/files/hog").text(), "GIF89a");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_cached_thumbnail_is_only_for_those_who_may_read_the_file() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    let (ann, bob) = (peer.add_user("ann", &[]), peer.add_user("bob", &[]));
    let cid =
        ann.dav(peer, "PUT ann/me.jpg", &[], photo(30, 20)).header("ETag").expect("a CID").replace('"', "");
    let statuses = |login: &Login| {
        [
            login.status(peer.rest(), "GET /files/ann/me.jpg?format=preview"),
            login.status(peer.rest(), "GET /files/ann/me.jpg?format=taken"),
            login.status(peer.gateway(), &format!("GET /ipfs/{cid}?format=preview")),
        ]
    };
    assert_eq!([statuses(&ann), statuses(&bob)], [[200; 3], [404, 404, 403]]);
}

/// Records a short WebM from a canvas.
fn video(browser: &Browser) -> Vec<u8> {
    browser.run(
        "const canvas = document.createElement('canvas'), pen = canvas.getContext('2d'), pieces = [];
         const recorder = new MediaRecorder(canvas.captureStream(), { mimeType: 'video/webm' });
         setInterval(() => { pen.fillStyle = `hsl(${Date.now() % 360} 80% 50%)`; pen.fillRect(0, 0, 300, 150); }, 40);
         recorder.ondataavailable = ({ data }) => data.size && pieces.push(data) === 15 && recorder.stop();
         recorder.onstop = async () => { window.recorded = [...new Uint8Array(await new Blob(pieces).arrayBuffer())]; };
         recorder.start(100)",
    );
    serde_json::from_value(browser.wait("window.recorded")).expect("bytes")
}

#[test]
#[ignore = "slow: drives a browser"]
fn a_tile_says_why_it_has_no_picture_until_a_browser_supplies_one() {
    let Some(browser) = Browser::open() else { return };
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let files = [
        ("a.jpg", photo(30, 20)),
        ("b.webp", memory_hog()),
        ("c.heic", vec![0]),
        ("d.webm", video(&browser)),
    ];
    add_album(&cluster, &files);
    let reasons = || {
        browser.run("return [...document.querySelectorAll('.no-preview span')].map((one) => one.textContent)")
    };
    let [large, heic] = ["This picture is too large for a preview", "No preview for HEIC files"];
    browser.visit(&peer.does(&["share", "album"]));
    becomes(json!([large, heic, "This video has no preview yet"]), reasons);
    browser.inspect_widths("shared-no-preview");

    browser.visit(&format!("{}/#/files/album", peer.url()));
    becomes(json!([large, heic, "Open the video to make a preview"]), reasons);
    browser.inspect_widths("no-preview");
    browser
        .wait("document.querySelector('.no-preview a').href.endsWith('/files/album/b.webp?download=true')");
    browser.click("a.jpg");
    browser.shows("#viewer-about", "Taken Jul 14, 2024");
    browser.click("Next");
    browser.click("Next");
    browser.shows("#shown", "could not show the file");
    browser.click("Next");
    becomes(200, || preview(peer, "/files/album/d.webm").status);
    browser.click("Close");
    becomes(json!([large, heic]), reasons);
}
