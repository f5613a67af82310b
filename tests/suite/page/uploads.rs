//! Uploads from a board's page in a real browser, across dropped connections and restarts of the board.

use crate::support;

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::Arc;
use support::browser::Browser;
use support::cluster::{ok, Cluster, Peer, PATIENCE};
use support::wait_for;

/// A TCP proxy to a board. It counts the bytes that the browser sends, and cuts it off when `left` runs out.
struct Wire {
    at: SocketAddr,
    left: Arc<AtomicI64>,
    sent: Arc<AtomicU64>,
    /// The largest `PATCH` body allowed through, to mimic a reverse proxy's limit.
    largest: Arc<AtomicU64>,
}

impl Wire {
    fn to(board: SocketAddr) -> Wire {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let at = listener.local_addr().expect("an address");
        let wire = Wire {
            at,
            left: Arc::new(i64::MAX.into()),
            sent: Arc::default(),
            largest: Arc::new(u64::MAX.into()),
        };
        let (left, sent) = (wire.left.clone(), wire.sent.clone());
        let largest = wire.largest.clone();
        std::thread::spawn(move || {
            for browser in listener.incoming().map_while(Result::ok) {
                let Ok(board) = TcpStream::connect(board) else { continue };
                if left.load(Ordering::SeqCst) <= 0 {
                    continue;
                }
                let pair = [browser, board];
                let other = pair.each_ref().map(|side| side.try_clone().expect("a handle"));
                let ([browser, board], [to_browser, to_board]) = (pair, other);
                std::thread::spawn(move || pass(board, to_browser, |_| true));
                let (left, sent, largest) = (left.clone(), sent.clone(), largest.clone());
                std::thread::spawn(move || {
                    pass(browser, to_board, |data| {
                        let count = data.len() as i64;
                        sent.fetch_add(data.len() as u64, Ordering::SeqCst);
                        left.fetch_sub(count, Ordering::SeqCst) > count
                            && announced(data) <= largest.load(Ordering::SeqCst)
                    });
                });
            }
        });
        wire
    }

    /// Lets the browser send this many more bytes before it is cut off.
    fn allow(&self, bytes: i64) {
        self.left.store(bytes, Ordering::SeqCst);
    }

    fn is_cut(&self) -> bool {
        self.left.load(Ordering::SeqCst) <= 0
    }
}

/// The `Content-Length` of a `PATCH` request that starts in `data`, or 0.
fn announced(data: &[u8]) -> u64 {
    let head = String::from_utf8_lossy(&data[..data.len().min(2_000)]).to_lowercase();
    let length = head.split_once("\r\ncontent-length: ").filter(|_| head.starts_with("patch "));
    length.and_then(|(_, rest)| rest.split("\r\n").next()?.parse().ok()).unwrap_or(0)
}

/// Forwards bytes until one side closes or `may_pass` returns false, then shuts down both. No handle may
/// outlive this: a socket that is shut down but not closed accepts data until its buffer is full, and the
/// browser then hangs.
fn pass(mut from: TcpStream, mut to: TcpStream, mut may_pass: impl FnMut(&[u8]) -> bool) {
    let mut buffer = vec![0; 16 << 10];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        if !may_pass(&buffer[..count]) || to.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    let _ = from.shutdown(Shutdown::Both);
    let _ = to.shutdown(Shutdown::Both);
}

/// Writes a file with no repeated chunks. Returns its path and contents.
fn file(folder: &tempfile::TempDir, name: &str, size: usize) -> (String, Vec<u8>) {
    let content: Vec<u8> = (0..size as u64 / 8).flat_map(|n| (n ^ size as u64).to_le_bytes()).collect();
    let path = folder.path().join(name);
    std::fs::write(&path, &content).expect("a file");
    (path.to_str().expect("UTF-8").to_owned(), content)
}

const UPLOADS_TEXT: &str = "document.getElementById('uploads').innerText";

fn wait_kept(browser: &Browser, peer: &Peer, name: &str, content: &[u8]) {
    browser.wait(&format!(
        "[...document.querySelectorAll('#names .name')].some((n) => n.textContent === '{name}')"
    ));
    browser.wait(&format!("!{UPLOADS_TEXT}.includes('{name}')"));
    assert!(peer.ctl(&["cat", name]).stdout == content, "{name} came whole");
}

#[test]
#[ignore = "slow: drives a browser"]
fn an_upload_whose_connection_is_cut_goes_on_where_it_was() {
    let Some(browser) = Browser::open() else { return };
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let folder = tempfile::tempdir().expect("a folder");
    let (path, content) = file(&folder, "film.bin", 48 << 20);
    let wire = Wire::to(peer.rest());
    browser.visit(&format!("http://{}/", wire.at));
    browser.wait("document.getElementById('summary').textContent.includes('1 of 1 boards up')");
    wire.allow(30 << 20);
    browser.choose("#files", &path);
    wait_for("the cut", PATIENCE, || if wire.is_cut() { Ok(()) } else { Err("it still goes on".into()) });
    browser.wait(&format!("{UPLOADS_TEXT}.includes('Waiting to continue')"));
    browser.picture("upload-waits");
    wire.allow(i64::MAX);
    // The `online` event makes the page retry at once.
    browser.run("dispatchEvent(new Event('online'))");
    wait_kept(&browser, peer, "film.bin", &content);
    let sent = wire.sent.load(Ordering::SeqCst);
    assert!(sent < (60 << 20), "it began anew: {sent} bytes for {}", content.len());
}

#[test]
#[ignore = "slow: drives a browser"]
fn what_a_restarted_board_forgot_begins_anew_and_what_is_gone_is_told() {
    let Some(browser) = Browser::open() else { return };
    let mut cluster = Cluster::of(1);
    let folder = tempfile::tempdir().expect("a folder");
    let (path, content) = file(&folder, "first.bin", 24 << 20);
    let wire = Wire::to(cluster.peers[0].rest());
    browser.visit(&format!("http://{}/", wire.at));
    browser.wait("document.getElementById('summary').textContent.includes('1 of 1 boards up')");
    wire.allow(20 << 20);
    browser.choose("#files", &path);
    browser.wait(&format!("{UPLOADS_TEXT}.includes('Waiting to continue')"));
    cluster.peers[0].kill();
    cluster.peers[0].start(&["daemon"]);
    wire.allow(i64::MAX);
    wait_kept(&browser, &cluster.peers[0], "first.bin", &content);

    // A cancelled upload leaves nothing behind, and neither does one whose file disappears midway.
    for (name, gone) in [("second.bin", false), ("third.bin", true)] {
        let (path, _) = file(&folder, name, 24 << 20);
        wire.allow(20 << 20);
        browser.choose("#files", &path);
        browser.wait(&format!("{UPLOADS_TEXT}.includes('Waiting to continue')"));
        if gone {
            std::fs::remove_file(&path).expect("removed");
            wire.allow(i64::MAX);
            browser.wait(&format!(
                "{UPLOADS_TEXT}.includes('third.bin was changed or removed after it was chosen')"
            ));
            browser.picture("upload-gone");
            browser.click("Dismiss");
        } else {
            browser.click("Stop");
            wire.allow(i64::MAX);
        }
        browser.wait(&format!("{UPLOADS_TEXT} === ''"));
    }
    assert_eq!(cluster.peers[0].pinned_cids().len(), 1);
}

#[test]
#[ignore = "slow: drives a browser"]
fn a_proxy_that_takes_no_large_pieces_gets_small_ones() {
    let Some(browser) = Browser::open() else { return };
    let cluster = Cluster::of(1);
    let folder = tempfile::tempdir().expect("a folder");
    let wire = Wire::to(cluster.peers[0].rest());
    wire.largest.store(1 << 20, Ordering::SeqCst);
    browser.visit(&format!("http://{}/", wire.at));
    let files = [("a.bin", 3 << 20), ("b.bin", 4 << 20), ("c.bin", 5 << 20)]
        .map(|(name, size)| (name, file(&folder, name, size)));
    for (_, (path, _)) in &files {
        browser.choose("#files", path);
    }
    for (name, (_, content)) in &files {
        wait_kept(&browser, &cluster.peers[0], name, content);
    }
}

#[test]
#[ignore = "slow: drives a browser"]
fn a_file_never_replaces_another_one_unasked() {
    let Some(browser) = Browser::open() else { return };
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let folder = tempfile::tempdir().expect("a folder");
    // Phones give every uploaded photo the same name, so each needs its own folder here.
    let photo = |n: usize| {
        let path = folder.path().join(n.to_string()).join("image.jpeg");
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        std::fs::write(&path, format!("photo {n}")).expect("a file");
        path.to_str().expect("UTF-8").to_owned()
    };
    let choose = |photos: std::ops::Range<usize>| {
        browser.choose("#files", &photos.map(photo).collect::<Vec<_>>().join("\n"));
    };
    let names = || peer.names("");
    let kept = |count: usize| {
        wait_for(&format!("{count} photos"), PATIENCE, || match peer.pinned_cids() {
            all if all.len() == count => Ok(()),
            all => Err(format!("{all:?}")),
        });
        browser.wait("!document.querySelector('#uploads li')");
    };
    let asked = |browser: &Browser| browser.wait("document.getElementById('taken').open");
    browser.visit(&peer.url());
    browser.wait("document.getElementById('summary').textContent.includes('1 of 1 boards up')");

    choose(0..13);
    kept(13);
    let numbered = (2..=13).map(|n| format!("image ({n}).jpeg")).chain(["image.jpeg".to_owned()]);
    assert_eq!(
        names().into_iter().collect::<BTreeSet<_>>(),
        numbered.collect(),
        "each has a name of its own"
    );

    let first = peer.read("image.jpeg");
    choose(13..14);
    asked(&browser);
    browser.picture("taken");
    browser.click("Skip");
    browser.wait("!document.getElementById('taken').open");
    for photo in 14..16 {
        choose(photo..photo + 1);
        asked(&browser);
        // Dismissing the dialog keeps both files.
        match photo {
            14 => browser.click("Keep both"),
            _ => drop(browser.run("document.getElementById('taken').close()")),
        }
        kept(photo);
    }
    assert!(names().contains(&"image (15).jpeg".to_owned()), "{:?}", names());
    assert_eq!(ok(peer.ctl(&["cat", "image.jpeg"])), first);

    let other = folder.path().join("other.txt");
    std::fs::write(&other, "other").expect("a file");
    browser.choose("#files", other.to_str().expect("UTF-8"));
    kept(16);
    std::fs::write(&other, "changed").expect("a file");
    browser.choose("#files", &format!("{}\n{}", photo(20), other.display()));
    asked(&browser);
    browser.wait("document.getElementById('taken').innerText.includes('Do the same for the other one')");
    browser.picture("taken-two");
    browser.run("document.querySelector('#taken input').click()");
    browser.click("Replace");
    browser.wait("!document.getElementById('taken').open");
    // The replaced file is kept as a version.
    kept(18);
    assert_eq!(ok(peer.ctl(&["cat", "image.jpeg"])), "photo 20");
    assert_eq!(ok(peer.ctl(&["cat", "other.txt"])), "changed");
}
