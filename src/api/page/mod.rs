//! The page that a browser gets at the address of the REST API. It is made of a few files, asks that API like
//! any other client, and loads nothing from elsewhere.
//!
//! The page loads its files from `assets/VERSION/`, where the version is a hash of them all. Browsers keep
//! those for good, so a second visit asks only whether the page itself has changed.

use super::serving::conditions::judge;
use super::serving::page::is_wanted;
use crate::http::middleware::Call;
use crate::http::{full, Response};
use flate2::read::GzDecoder;
use flate2::{write::GzEncoder, Compression};
use hyper::header::{self as names, HeaderMap, HeaderValue};
use pinfold_base::error::{Context as _, Error, Result};
use sha2::{Digest as _, Sha256};
use std::io::Write as _;
use std::sync::LazyLock;

pub const HTML: &str = "text/html; charset=utf-8";
pub const SCRIPT: &str = "text/javascript; charset=utf-8";
const PNG: &str = "image/png";

/// The page may load only its own resources, and may not be framed.
const POLICY: &str =
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; media-src 'self' blob:; \
    connect-src 'self'; frame-src 'self'; manifest-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const REVALIDATE: &str = "no-cache";
const CACHE_FOREVER: &str = "public, max-age=31536000, immutable";

const PAGE: &str = include_str!("page.html");
const STYLE: &str = concat!(
    include_str!("../serving/colours.css"),
    include_str!("../serving/icons.css"),
    include_str!("icons.css"),
    include_str!("page.css"),
    include_str!("../serving/tiles.css"),
    include_str!("../serving/viewer.css"),
    include_str!("files.css"),
    include_str!("pins.css"),
    include_str!("boards.css"),
    include_str!("public.css")
);

/// The name, media type and content of each file. Scripts are compressed by `build.rs`.
macro_rules! assets {
    ($($script:literal)*) => {
        &[
            ("page.css", "text/css; charset=utf-8", STYLE.as_bytes()),
            ("icon.svg", "image/svg+xml", include_bytes!("icon.svg")),
            ("icon.png", PNG, include_bytes!("icon.png")),
            ("app.webmanifest", "application/manifest+json", include_bytes!("app.webmanifest")),
            $(($script, SCRIPT, include_bytes!(concat!(env!("OUT_DIR"), "/", $script, ".gz"))),)*
        ]
    };
}

static ASSETS: &[(&str, &str, &[u8])] = assets! {
    "actions.js" "address.js" "alerts.js" "audit.js" "backups.js" "board-card.js" "board-graphs.js"
    "board-list.js" "boards.js" "browse.js" "clipboard.js" "common.js" "controls.js" "damage.js" "devices.js"
    "disks.js" "dragging.js" "drop.js" "durations.js" "endpoints.js" "erasing.js" "failover.js" "files.js"
    "gallery.js" "guest.js" "invitations.js" "ipns.js" "joining.js" "keys.js" "leftovers.js" "links.js"
    "listing.js" "lost-marks.js" "machine.js" "moving-in.js" "names.js" "page.js" "people.js" "pin-actions.js"
    "pin-details.js" "pin-form.js" "pin-labels.js" "pin-list.js" "pinning-clients.js" "places.js" "polling.js"
    "previews.js" "problems.js" "progress.js" "public.js" "recovery.js" "removed.js" "replacement.js"
    "restore.js" "rewind.js" "roles.js" "schedule.js" "selection.js" "session.js" "settings.js"
    "setup-restore.js" "snapshot.js" "thumbnails.js" "tiles.js" "toolbar.js" "transfer.js" "uploads.js"
    "versions.js" "viewer.js" "welcome.js" "zones.js"
    "mirror-card.js" "mirror-forms.js" "mirrors.js" "more-places.js"
};

static VERSION: LazyLock<String> = LazyLock::new(|| {
    let hash =
        ASSETS.iter().fold(Sha256::new_with_prefix(PAGE), |hash, (.., content)| hash.chain_update(content));
    data_encoding::HEXLOWER.encode(&hash.finalize()[..6])
});

/// Serves the page or one of its files. At `/`, clients that do not ask for HTML get a 404.
pub(super) fn file(call: &Call) -> Result<Response> {
    match call.word(0) {
        "" if is_wanted(&call.headers) => {
            let page = PAGE.replace("/VERSION/", &format!("/{}/", *VERSION));
            negotiated(&call.headers, HTML, page.as_bytes(), REVALIDATE)
        }
        name => part(name, &call.headers),
    }
}

/// A file below `assets/VERSION/`. During an upgrade, the page may have come from a board with other files.
pub(super) fn versioned(call: &Call) -> Result<Response> {
    let (kind, content) = asset(call.word(2))?;
    if call.word(1) != *VERSION {
        return Err(Error::not_found("this board has another version of the page: load it again"));
    }
    negotiated(&call.headers, kind, content, CACHE_FOREVER)
}

/// A file by its plain name. The card's set-up page and the pages behind links use those.
pub fn part(name: &str, request: &HeaderMap) -> Result<Response> {
    let (kind, content) = asset(name)?;
    negotiated(request, kind, content, REVALIDATE)
}

fn asset(name: &str) -> Result<(&'static str, &'static [u8])> {
    let found = ASSETS.iter().find(|(known, ..)| *known == name);
    found.map(|(_, kind, content)| (*kind, *content)).ok_or_else(|| Error::not_found("not found"))
}

fn accepts_gzip(request: &HeaderMap) -> bool {
    let codings = request.get_all(names::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    codings.flat_map(|value| value.split(',')).any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
        let weight = weight.trim().strip_prefix("q=").and_then(|weight| weight.parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight != Some(0.0)
    })
}

/// Compresses each time: that takes milliseconds, and a cache would take memory on every idle board.
fn compressed(content: &[u8]) -> Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(content).and_then(|()| encoder.finish()).context("compressing")
}

fn negotiated(
    request: &HeaderMap,
    kind: &'static str,
    content: &[u8],
    caching: &'static str,
) -> Result<Response> {
    let tag = format!("W/\"{}\"", *VERSION);
    let mut response = match judge(request, &[&tag]) {
        Err(instead) => instead.response(&tag, ""),
        Ok(()) if kind != PNG && accepts_gzip(request) => {
            let mut response =
                served(kind, if kind == SCRIPT { content.to_vec() } else { compressed(content)? });
            response.headers_mut().insert(names::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            response
        }
        Ok(()) if kind == SCRIPT => served(kind, std::io::read_to_string(GzDecoder::new(content))?),
        Ok(()) => served(kind, content.to_vec()),
    };
    let headers = response.headers_mut();
    headers.extend(HeaderValue::try_from(tag).ok().map(|tag| (names::ETAG, tag)));
    headers.insert(names::CACHE_CONTROL, HeaderValue::from_static(caching));
    headers.insert(names::VARY, HeaderValue::from_static("Accept-Encoding"));
    // A 304 updates the headers that a browser has stored, and the policy is not part of the version.
    headers.insert(names::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    Ok(response)
}

/// Content of this media type, with the headers that every part of a page has.
pub fn served(kind: &'static str, content: impl Into<bytes::Bytes>) -> Response {
    let mut response = Response::new(full(content));
    let headers = [
        (names::CONTENT_TYPE, kind),
        (names::CONTENT_SECURITY_POLICY, POLICY),
        (names::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (names::REFERRER_POLICY, "no-referrer"),
        (names::CACHE_CONTROL, REVALIDATE),
    ];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_script_that_is_imported_is_served() {
        let scripts = ASSETS.iter().filter(|(_, kind, _)| *kind == SCRIPT);
        let texts = Vec::from_iter(
            scripts.map(|(.., content)| std::io::read_to_string(GzDecoder::new(*content)).expect("text")),
        );
        let imported: Vec<&str> = texts
            .iter()
            .flat_map(|text| text.split(" from \"./").skip(1))
            .filter_map(|rest| rest.split('"').next())
            .collect();
        assert!(imported.contains(&"common.js"));
        for name in imported {
            assert!(asset(name).is_ok(), "{name}");
        }
    }

    #[test]
    fn gzip_is_sent_only_to_those_who_accept_it() {
        for (codings, is_accepted) in
            [("br, GZIP", true), ("gzip;q=0.5", true), ("gzip; q=0", false), ("br", false)]
        {
            let request = HeaderMap::from_iter([(names::ACCEPT_ENCODING, HeaderValue::from_static(codings))]);
            assert_eq!(accepts_gzip(&request), is_accepted, "{codings}");
        }
    }
}
