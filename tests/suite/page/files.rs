//! Files on the page, in a real browser.

use crate::support;

use serde_json::json;
use support::browser::Browser;
use support::cluster::Cluster;
use support::files::becomes;

fn shows(browser: &Browser, names: &[&str]) {
    becomes(json!(names), || {
        browser.run("return [...document.querySelectorAll('#names .name')].map((one) => one.textContent)")
    });
}

fn clicks(browser: &Browser, labels: &[&str]) {
    labels.iter().for_each(|label| browser.click(label));
}

/// A JPEG of noise.
fn jpeg(browser: &Browser, width: u32, height: u32) -> Vec<u8> {
    let drawn = browser.run(&format!(
        "const canvas = Object.assign(document.createElement('canvas'), {{ width: {width}, height: {height} }});
         const picture = new ImageData({width}, {height});
         picture.data.forEach((_, n) => {{ picture.data[n] = Math.abs(Math.sin(n) * 1e6) % 256; }});
         canvas.getContext('2d').putImageData(picture, 0, 0);
         return canvas.toDataURL('image/jpeg').split(',')[1]"
    ));
    data_encoding::BASE64.decode(drawn.as_str().expect("text").as_bytes()).expect("base64")
}

/// Adds Exif data to a photo: a thumbnail, and the orientation of a camera held upright.
fn with_thumbnail(photo: &[u8], thumbnail: &[u8]) -> Vec<u8> {
    let main = b"MM\0\x2a\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01\0\x06\0\0\0\0\0\x1a";
    let small = b"\0\x02\x02\x01\0\x04\0\0\0\x01\0\0\0\x38\x02\x02\0\x04\0\0\0\x01";
    let exif =
        [&b"Exif\0\0"[..], main, small, &(thumbnail.len() as u32).to_be_bytes(), &[0; 4], thumbnail].concat();
    [&b"\xff\xd8\xff\xe1"[..], &(exif.len() as u16 + 2).to_be_bytes(), &exif, &photo[2..]].concat()
}

#[test]
#[ignore = "slow: drives a browser"]
fn a_person_sorts_files_into_folders_and_gets_them_back() {
    let Some(browser) = Browser::open() else { return };
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.does(&["add", &cluster.local("one/Fotos #1", &[("2.txt", "2"), ("10.txt", "10"), ("b.txt", "b")])]);
    browser.visit(&peer.url());
    clicks(&browser, &["Fotos #1"]);
    shows(&browser, &["2.txt", "10.txt", "b.txt"]);
    browser.click("New folder");
    browser.choose("#form [name=name]", "best\n");
    clicks(&browser, &["What to do with b.txt", "Rename"]);
    browser.choose("#form [name=name]", "M\u{fc}ller\n");
    shows(&browser, &["best", "2.txt", "10.txt", "M\u{fc}ller.txt"]);
    browser.run("[...document.querySelectorAll('#names input')].slice(2).forEach((box) => box.click())");
    clicks(&browser, &["Move", "best", "Move here"]);
    shows(&browser, &["best", "2.txt"]);
    clicks(&browser, &["What to do with 2.txt", "Remove"]);
    shows(&browser, &["best"]);
    browser.run("history.back()");
    shows(&browser, &["Fotos #1"]);
    browser.choose("#search", "MU\u{308}L");
    shows(&browser, &["Fotos #1/best/M\u{fc}ller.txt"]);

    browser.visit(&format!("{}/?again#/removed", peer.url()));
    clicks(&browser, &["Restore Fotos #1/2.txt", "OK", "Files"]);
    browser.choose("#folder", &cluster.local("two/Fotos #1", &[("2.txt", "other"), ("best/10.txt", "10")]));
    browser.click("Merge");
    becomes(["2 (2).txt", "2.txt", "best"], || peer.names("Fotos%20%231"));
    clicks(&browser, &["What to do with Fotos #1", "Settings"]);
    browser.wait("document.getElementById('form').open");
    browser.choose("#form [name=quota]", "2\n");
    becomes(true, || peer.does(&["quota", "Fotos #1"]).contains("of 2.0 GB"));
    peer.does(&["rm", "Fotos #1"]);
    shows(&browser, &[]);
    clicks(&browser, &["Removed", "Empty", "Delete all"]);
    becomes(0, || peer.pinned_cids().len());
}

#[test]
#[ignore = "slow: drives a browser"]
fn photos_have_thumbnails_and_a_viewer() {
    let Some(browser) = Browser::open() else { return };
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let photo = jpeg(&browser, 800, 600);
    peer.put("camera.jpg", with_thumbnail(&photo, &jpeg(&browser, 40, 30)));
    std::fs::write(cluster.path("scan.jpg"), &photo).expect("a file");
    browser.visit(&peer.url());
    browser.choose("#files", &cluster.local("scan.jpg", &[]));
    let widths = |of: &str| {
        browser
            .run(&format!("return [...document.querySelectorAll('{of} img')].map((one) => one.naturalWidth)"))
    };
    becomes(json!([400, 533]), || widths("#names"));
    browser.click("camera.jpg");
    becomes(json!([600]), || widths("#shown"));
    browser.choose("#shown", "\u{e014}");
    becomes(json!([800]), || widths("#shown"));
    browser.run(
        "const target = document.getElementById('viewer'), at = (clientX) => [new Touch({ identifier: 1, target, clientX })];
         target.dispatchEvent(new TouchEvent('touchstart', { touches: at(50) }));
         target.dispatchEvent(new TouchEvent('touchend', { changedTouches: at(250) }))",
    );
    becomes(json!([600]), || widths("#shown"));
    browser.run("history.back()");
    browser.wait("!document.getElementById('viewer').open");

    peer.does(&["mkdir", "-p", "album/inner"]);
    peer.does(&["mv", "camera.jpg", "album"]);
    peer.put("album/LICENCE", "text");
    let album = peer.json("GET", "/files/album?cid=true");
    let gateway = format!("http://{}/ipfs/{}/", peer.gateway(), album["cid"].as_str().expect("a CID"));
    let link = peer.does(&["share", "album"]);
    for (page, kinds) in [(gateway, ["file", "file", "folder"]), (link, ["folder", "file", "file"])] {
        browser.visit(&page);
        becomes(json!([400]), || widths(".tiles"));
        assert_eq!(
            browser.run("return [...document.querySelectorAll('li')].map((one) => one.className)"),
            json!(kinds)
        );
    }
    browser.run("document.querySelector('[href$=jpg]').click()");
    becomes(json!([600]), || widths("#shown"));
}

#[test]
#[ignore = "slow: drives a browser"]
fn an_upload_waits_for_a_majority() {
    let Some(browser) = Browser::open() else { return };
    let mut cluster = Cluster::of(2);
    browser.visit(&cluster.peers[0].url());
    cluster.peers[1].kill();
    browser.choose("#files", &(cluster.local("in", &[("a.txt", "a")]) + "/a.txt"));
    browser.wait("document.getElementById('uploads').innerText.includes('missing: p1')");
    cluster.peers[1].start(&["daemon"]);
    shows(&browser, &["a.txt"]);
}
