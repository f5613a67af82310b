//! The memory that a route needs, as far as its request tells. Routes that depend on what they find reserve by themselves.

use super::{manifest, RestCall, MAX_PACKAGE};
use crate::http::memory::{body_length, for_upload, times, ARCHIVE, DOWNLOAD};

/// Bytes to reserve before the route is called.
pub(super) fn needed(method: &str, call: &RestCall) -> usize {
    let whole_body = |limit: usize| times(body_length(&call.headers), 1).min(limit);
    match (method, call.word(0), call.word(1)) {
        ("GET", "ipfs" | "ipns", _) | ("GET", "pins" | "allocations" | "names", "") => DOWNLOAD,
        ("GET", "manifest" | "backup", _) => 2 * ARCHIVE,
        _ if call.body.is_empty() => 0,
        ("POST", "add" | "pins" | "tree" | "restore", _) | ("PUT", "dav" | "previews", _) => {
            for_upload(&call.headers)
        }
        // As text, and parsed.
        ("PATCH", "manifest", _) => 3 * whole_body(manifest::MAX_BODY),
        ("POST", "machine", _) => whole_body(MAX_PACKAGE),
        ("POST", "peers", _) if call.word(2) == "machine" => whole_body(MAX_PACKAGE),
        _ => 0,
    }
}
