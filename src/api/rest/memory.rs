//! Estimates a route's memory from the request alone. Routes whose needs depend on the content make their own
//! reservations.

use super::{backup, manifest, RestCall, MAX_PACKAGE};
use crate::http::memory::{body_length, for_add, for_upload, times, ARCHIVE, DOWNLOAD};

/// Saved entries are streamed. This is for those that wait for a numbered name, and for the report, as a list
/// and as JSON.
const RESTORED_TREE: usize = 28 << 20;
/// A page of a pinning service as text and parsed, and the hashes of what it has listed.
const SERVICE_IMPORT: usize = 16 << 20;

/// Bytes to reserve before the route is called.
pub(super) fn needed(method: &str, call: &RestCall) -> usize {
    let length = body_length(&call.headers);
    let whole_body = |limit: usize| times(length, 1).min(limit);
    match (method, call.word(0), call.word(1)) {
        ("GET", "ipfs" | "ipns", _) | ("GET", "pins" | "allocations" | "names", "") => DOWNLOAD,
        ("GET", "pins", "search") => DOWNLOAD,
        ("GET", "manifest" | "backup", _) | ("POST", "backup", "blocks" | "unfetched") => 2 * ARCHIVE,
        _ if call.body.is_empty() => 0,
        ("POST", "public", "import") => SERVICE_IMPORT,
        ("POST", "deltas", _) => 2 * ARCHIVE + 4 * whole_body(super::mirrors::MAX_DELTA_REQUEST),
        ("POST", "add", _) => for_add(length, &call.query),
        ("POST", "restore", "tree") | ("POST", "tree", _) => for_upload(length) + whole_body(RESTORED_TREE),
        ("POST", "restore", "accounts") => 2 * whole_body(backup::MAX_ACCOUNTS),
        ("POST", "pins" | "restore" | "mirror-imports", _)
        | ("POST", "kubo", "files")
        | ("PUT", "dav" | "previews", _) => for_upload(length),
        // The body is held both as text and parsed.
        ("PATCH", "manifest", _) => 3 * whole_body(manifest::MAX_BODY),
        ("POST", "machine", _) => whole_body(MAX_PACKAGE),
        ("POST", "peers", _) if call.word(2) == "machine" => whole_body(MAX_PACKAGE),
        _ => 0,
    }
}
