//! The page that a browser gets at the address of the REST API. It is made of a few files, asks that API like any other
//! client, and loads nothing from elsewhere.

use super::serving::page::is_wanted;
use crate::http::middleware::Call;
use crate::http::{full, Response};
use hyper::header::{HeaderName, HeaderValue, CACHE_CONTROL, CONTENT_TYPE};
use hyper::header::{CONTENT_SECURITY_POLICY, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS};
use pinfold_base::error::{Error, Result};

pub const HTML: &str = "text/html; charset=utf-8";
pub const SCRIPT: &str = "text/javascript; charset=utf-8";

/// What the page may load, and who may show it: itself, and nobody.
const POLICY: &str =
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; media-src 'self' blob:; \
    connect-src 'self'; frame-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// One of its files; the page itself only for who reads pages: programs get what they always got.
pub(super) fn file(call: &Call) -> Result<Response> {
    match call.word(0) {
        "" if is_wanted(&call.headers) => Ok(served(HTML, include_str!("page.html"))),
        name => part(name),
    }
}

/// The style sheet or a script, by name. The card's set-up page uses them too.
pub fn part(name: &str) -> Result<Response> {
    let (kind, text) = match name {
        "page.css" => (
            "text/css; charset=utf-8",
            concat!(
                include_str!("../serving/colours.css"),
                include_str!("page.css"),
                include_str!("../serving/tiles.css"),
                include_str!("../serving/viewer.css"),
                include_str!("files.css")
            ),
        ),
        script => (
            SCRIPT,
            match script {
                "page.js" => include_str!("page.js"),
                "actions.js" => include_str!("actions.js"),
                "audit.js" => include_str!("audit.js"),
                "boards.js" => include_str!("boards.js"),
                "browse.js" => include_str!("browse.js"),
                "common.js" => include_str!("common.js"),
                "controls.js" => include_str!("controls.js"),
                "damage.js" => include_str!("damage.js"),
                "drop.js" => include_str!("drop.js"),
                "failover.js" => include_str!("failover.js"),
                "files.js" => include_str!("files.js"),
                "guest.js" => include_str!("guest.js"),
                "invitations.js" => include_str!("invitations.js"),
                "links.js" => include_str!("links.js"),
                "machine.js" => include_str!("machine.js"),
                "names.js" => include_str!("names.js"),
                "people.js" => include_str!("people.js"),
                "pins.js" => include_str!("pins.js"),
                "places.js" => include_str!("places.js"),
                "previews.js" => include_str!("previews.js"),
                "removed.js" => include_str!("removed.js"),
                "rewind.js" => include_str!("rewind.js"),
                "roles.js" => include_str!("roles.js"),
                "session.js" => include_str!("session.js"),
                "settings.js" => include_str!("settings.js"),
                "transfer.js" => include_str!("transfer.js"),
                "uploads.js" => include_str!("uploads.js"),
                "versions.js" => include_str!("versions.js"),
                "viewer.js" => include_str!("viewer.js"),
                _ => return Err(Error::not_found("not found")),
            },
        ),
    };
    Ok(served(kind, text))
}

/// A text of this media type, with the headers that every part of a page has.
pub fn served(kind: &'static str, text: &'static str) -> Response {
    let mut response = Response::new(full(text));
    let said: [(HeaderName, &str); 5] = [
        (CONTENT_TYPE, kind),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        // After an upgrade all of them are new.
        (CACHE_CONTROL, "no-cache"),
    ];
    response.headers_mut().extend(said.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}
