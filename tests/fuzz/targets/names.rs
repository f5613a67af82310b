//! Fuzzes the small parsers: query strings, CIDs, addresses, times, sizes and multipart forms.

use bstr::BString;
use futures::{stream, StreamExt};
use libp2p::{Multiaddr, PeerId};
use pinfold_api::multipart::{boundary, parts};
use pinfold_api::query::{decode, decode_cid, parse_peer_id, Query};
use pinfold_api::rest::add::add_options;
use pinfold_base::clock::{format_duration, Timestamp};
use pinfold_base::error::Kind;
use pinfold_base::input::content::{self, ContentPath};
use pinfold_base::input::upload::{MAX_NAME, MAX_PATH};
use pinfold_base::input::value::{boolean, duration, size, size_doubt};
use pinfold_base::input::{json, raw, value};
use pinfold_base::runtime::block_on;
use pinfold_cluster::{AddPart, PartKind};
use pinfold_config::address::host_port;
use pinfold_ipfs::unixfs;
use testkit::fuzz::{pieces, Input};

/// Parses a query string and the pin options in it.
pub(super) fn query(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let Ok(query) = Query::parse(&text) else { return };
    for name in ["name", "local", "cids", "filter", "arg", "replication", "user-allocations", "format"] {
        let _ = query.get(name);
        let _ = query.all(name).count();
        if let Ok(flag) = query.flag(name, false) {
            assert_eq!(flag, query.get(name).and_then(boolean).unwrap_or(false));
        }
    }
    let _ = (query.strong(), query.local());
    match query.pin_options() {
        Ok(options) => {
            assert_eq!(options.name, query.get("name").or(query.get("name-if-none")).unwrap_or_default());
            assert!(options.metadata.keys().all(|key| !key.is_empty()));
            if query.get("expire-in").is_some() && query.get("expire-at").is_none() {
                assert!(options.expire_at.is_some_and(|at| at >= Timestamp::now().trunc()));
            }
        }
        Err(error) => assert_eq!(error.kind(), Kind::Invalid, "{error}"),
    }
    if let Ok(options) = add_options(&query) {
        options.import.settle().expect("what was taken can be done");
    }
}

/// Parses the input with one of the parsers. A value that parses must round-trip.
pub(super) fn names(data: &[u8]) {
    let mut input = Input(data);
    let kind = input.below(11);
    let text = input.text();
    match kind {
        0 => {
            if let Ok(cid) = content::cid(&text) {
                assert_eq!(content::exact_cid(&cid.to_string()).expect("read again"), cid);
                assert_eq!(decode_cid(&text).expect("the same"), cid);
            }
            if let Ok(cid) = cid::Cid::try_from(text.as_bytes()) {
                assert_eq!(unixfs::hash::cid_len(&cid), cid.to_bytes().len());
                let _ = unixfs::hash::verify(&cid, b"something else");
            }
        }
        1 => {
            if let Ok(peer) = parse_peer_id(&text) {
                assert_eq!(parse_peer_id(&peer.to_string()).expect("read again"), peer);
                assert_eq!(PeerId::from_bytes(&peer.to_bytes()).expect("its bytes"), peer);
            }
        }
        2 => {
            if let Ok(address) = text.parse::<Multiaddr>() {
                let _ = host_port(&address);
                let again: Multiaddr = address.to_string().parse().expect("read again");
                let _ = (again, pinfold_config::address::is_tcp(&address));
            }
        }
        3 => {
            if let Ok(wait) = duration(&text) {
                let message = format_duration(wait);
                assert_eq!(duration(&message).expect("read again"), wait, "{text:?} became {message}");
            }
        }
        4 => {
            if let Ok(time) = Timestamp::parse(&text) {
                let message = time.to_string();
                assert_eq!(
                    Timestamp::parse(&message).expect("read again"),
                    time,
                    "{text:?} became {message}"
                );
                let _ = (time.plain(), time.unix_nanos(), time.plus(std::time::Duration::MAX));
            }
        }
        5 => {
            if let Ok(path) = ContentPath::parse(&text) {
                let names: Vec<_> = path.names.iter().map(|name| raw::text(name)).collect();
                if let Some(root) = path.root_cid() {
                    let again = ContentPath::parse(&format!("/ipfs/{root}/{}", names.join("/")));
                    assert_eq!(again.expect("read again").names, path.names);
                }
            }
        }
        6 => {
            if let Some(plain) = decode(&text, true) {
                assert!(raw::bytes(&plain).len() <= text.len());
            }
        }
        7 => {
            if let (Ok(bytes), None) = (size(&text), size_doubt(&text)) {
                assert_eq!(size(&bytes.to_string()), Ok(bytes));
            }
        }
        8 => {
            let _ = (value::list(&text), value::map(&text));
        }
        9 => {
            if let Ok(value) = json::parse(&text) {
                let again = json::parse(&value.to_string()).expect("read again");
                // The last bit of a float may differ. That includes integers so large that they are stored as
                // floats.
                let words =
                    |value: &serde_json::Value| value.to_string().replace(|c: char| c.is_ascii_digit(), "");
                assert_eq!(words(&again), words(&value));
            }
        }
        _ => {
            if let Ok(boundary) = boundary(Some(&text)) {
                assert!((1..=200).contains(&boundary.len()));
            }
        }
    }
}

/// The parts of a form with their content, or the parse error.
type Form = Result<Vec<(BString, PartKind, Vec<u8>)>, (Kind, String)>;

fn form(pieces: Vec<pinfold_base::Result<bytes::Bytes>>) -> Form {
    let mut parts = parts(stream::iter(pieces), "b");
    block_on(async {
        let mut out: Vec<(BString, PartKind, Vec<u8>)> = Vec::new();
        while let Some(part) = parts.next().await {
            match part {
                Ok(AddPart::Begin { path, kind, .. }) => out.push((path, kind, Vec::new())),
                Ok(AddPart::Data(data)) => {
                    let (_, kind, content) = out.last_mut().expect("content has a part that it belongs to");
                    assert!(*kind == PartKind::File && !data.is_empty());
                    content.extend_from_slice(&data);
                }
                Err(error) => return Err((error.kind(), error.message().to_owned())),
            }
        }
        Ok(out)
    })
}

/// Parses a form both whole and in pieces. The results must agree, no path may escape its folder, and the
/// content must not be longer than the input.
pub(super) fn multipart(data: &[u8]) {
    let mut input = Input(data);
    let seed = input.byte();
    let body = input.rest();
    let whole = form(vec![Ok(bytes::Bytes::copy_from_slice(body))]);
    assert_eq!(form(pieces(body, seed)), whole, "it matters how it arrives");
    let Ok(parts) = whole else { return };
    assert!(parts.iter().map(|(_, _, content)| content.len()).sum::<usize>() <= body.len());
    for (path, kind, _) in &parts {
        assert!(path.len() <= MAX_PATH && !path.starts_with(b"/") && !path.contains(&0), "{path:?}");
        if !path.is_empty() {
            for name in path.split(|b| *b == b'/') {
                assert!(!matches!(name, b"" | b"." | b"..") && name.len() <= MAX_NAME, "{path:?}");
            }
        }
        if let PartKind::Symlink(target) = kind {
            assert!(target.len() <= 4096);
        }
    }
}
