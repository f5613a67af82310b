//! Whole sites, requested as browsers, campaign links and crawlers request them. Both our gateway and the
//! real Kubo's must respond as `sites.txt` specifies.

use super::ask;
use crate::support::cluster::{Cluster, PATIENCE};
use crate::support::kubo::KuboDaemon;
use crate::support::wait_for;
use std::collections::HashMap;
use std::ffi::OsStr;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt as _;

const APP_RULES: &[u8] = b"# R\xe8gles\r\n/api/* https://example.com/:splat 200\r\n/old /new\r\n\
    /people/* /users/:splat 302\n/en/* /:splat\n/shop HTTPS://example.com/shop\n/sale /shop?off=50%\n\
    /help /docs/:splat\n/caf\xe9 /th\xc3\xa9\n/terms /terms%20v2.html 200\n/*    /index.html    200\n";

/// The first component of each path names the site.
const FILES: &[(&[u8], &[u8])] = &[
    (b"app/_redirects", APP_RULES),
    (b"app/index.html", b"<html>app"),
    (b"app/terms%20v2.html", b"<html>terms"),
    (b"app/assets/main.js", b"start()"),
    (b"forced/_redirects", b"/a /b 301!\n/* /index.html 200\n"),
    (b"forced/index.html", b"<html>forced"),
    (b"blog/_redirects", b"/:year/:month/:slug /posts/:slug/\n/drafts/* /404.html 410\n/* /404.html 404\n"),
    (b"blog/index.html", b"<html>blog"),
    (b"blog/404.html", b"<html>lost"),
    (b"blog/robots.txt", b"User-agent: *"),
    (b"blog/posts/first/index.html", b"<html>first"),
    (b"blog/about", b"<!DOCTYPE html\n  PUBLIC \"-//W3C//DTD XHTML 1.0 Strict//EN\">"),
    (b"blog/contact", b"<html\n  lang=\"en\">"),
    (b"blog/Default.aspx", b"<!doctype html><p>mirrored"),
    (b"media/100% a+b #1?.mp3", b"0123456789"),
    (b"media/film.mp4", b"0123456789"),
    (b"media/[live] {2}.txt", b"live"),
    (b"media/cafe\xcc\x81.txt", b"decomposed"),
    (b"media/\xe9t\xe9/th\xe8me.css", b"p {}"),
    (b"media/subtitles", b"WEBVTT\n\n"),
    (b"media/playlist", b"#EXTM3U\n"),
];

/// Checks a gateway against `sites.txt`. `add` stores a folder and returns its CID.
fn compare(gateway: SocketAddr, is_kubo: bool, add: impl Fn(&str) -> String) {
    let folder = tempfile::tempdir().expect("a folder");
    for (name, content) in FILES {
        let path = folder.path().join(OsStr::from_bytes(name));
        std::fs::create_dir_all(path.parent().expect("a site")).expect("its folder");
        std::fs::write(path, content).expect("a file");
    }
    let (mut roots, mut wrong) = (HashMap::new(), Vec::new());
    for line in include_str!("sites.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (request, answers) = line.split_once(" => ").expect(line);
        let (ours, kubos) = answers.split_once(" | Kubo: ").unwrap_or((answers, answers));
        let mut parts = request.split(" | ");
        let [site, method, path] = Vec::from_iter(parts.next().expect(line).split(' '))[..] else {
            panic!("{line}")
        };
        let root = roots.entry(site).or_insert_with(|| add(&folder.path().join(site).to_string_lossy()));
        let host = format!("{root}.ipfs.localhost:{}", gateway.port());
        let mut headers = Vec::from_iter(parts.map(|header| header.split_once(':').expect(line)));
        headers.extend((!path.contains("CID")).then_some(("Host", host.as_str())));
        let answer = ask(gateway, method, &path.replace("CID", root), &headers);
        let wanted = if is_kubo { kubos } else { ours };
        let detail = match wanted.split_once(' ') {
            None => String::new(),
            Some(_) if method == "HEAD" => answer.header("Content-Type").unwrap_or_default(),
            Some(_) => answer.header("Location").unwrap_or_else(|| answer.text()),
        };
        let got = format!("{} {detail}", answer.status);
        if got.trim_end().trim_end_matches("; charset=utf-8") != wanted {
            wrong.push(format!("{request}: {got:?}, not {wanted:?}"));
        }
    }
    assert!(wrong.is_empty(), "{} differences:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn sites_work_here() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    compare(peer.gateway(), false, |site| peer.does(&["add", "-r", "-Q", "--cid-version=1", site]));
}

#[test]
fn kubo_gives_the_same_answers() {
    let Some(kubo) = KuboDaemon::start_with(None, &["--offline"]) else { return };
    let gateway = wait_for("Kubo's gateway", PATIENCE, || {
        let url = std::fs::read_to_string(kubo.folder().join("gateway")).unwrap_or_default();
        url.trim_start_matches("http://").parse().map_err(|_| url.clone())
    });
    compare(gateway, true, |site| kubo.ok(&["add", "-r", "-Q", "--cid-version=1", site]));
}
