//! Calls to Kubo that can reach CIDs which their URL does not name.

use hyper::header::{HeaderMap, CONTENT_TYPE};

/// The last words of the commands that take piped arguments from a form.
const PIPED: [&str; 12] =
    ["cat", "get", "ls", "refs", "stat", "export", "resolve", "links", "data", "provide", "publish", "rm"];

pub(super) fn reaches_any_cid(path: &str, headers: &HeaderMap) -> bool {
    let has_form = headers
        .get_all(CONTENT_TYPE)
        .iter()
        .any(|kind| kind.as_bytes().to_ascii_lowercase().starts_with(b"multipart/"));
    path.contains("pin/verify") || has_form && path.split('/').any(|word| PIPED.contains(&word))
}
