//! The path prefix under which a reverse proxy serves an API, needed for the URLs in our responses.

use hyper::HeaderMap;
use pinfold_base::error::{Error, Result};

const MAX_PREFIX: usize = 256;

/// `X-Forwarded-Prefix` without a final slash; empty without that header. It needs no escaping in HTML, XML
/// or a header.
///
/// # Errors
/// If it is not a plain path. Ignoring it would give wrong addresses, which a WebDAV client takes for an
/// empty folder.
pub fn of(headers: &HeaderMap) -> Result<&str> {
    let Some(value) = headers.get("x-forwarded-prefix") else { return Ok("") };
    let prefix = value.to_str().ok().map(|text| text.trim_end_matches('/'));
    prefix.filter(|prefix| is_plain(prefix)).ok_or_else(|| {
        Error::invalid(format!(
            "the X-Forwarded-Prefix header is not a path like /pinfold: in the proxy, set it to at most {MAX_PREFIX} \
             letters, digits and characters of /-._~%"
        ))
    })
}

fn is_plain(prefix: &str) -> bool {
    let is_name = |name: &str| {
        !["", ".", ".."].contains(&name)
            && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._~%".contains(&b))
    };
    let mut names = prefix.split('/');
    prefix.len() <= MAX_PREFIX && names.next() == Some("") && names.all(is_name)
}
