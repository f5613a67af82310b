//! Percent-encoding for URLs.

use pinfold_base::input::{percent, raw};

/// Characters other than letters and digits that need no escaping in a URL path.
const PLAIN: &[u8] = b"/-_.~!$&'()*+,:;=@";

/// Escapes a decoded path.
pub(super) fn path(text: &str) -> String {
    except(text, |byte| PLAIN.contains(&byte))
}

/// Escapes a decoded path for a query, where `&` and `+` have a meaning.
pub(super) fn value(text: &str) -> String {
    except(text, |byte| byte == b'/')
}

/// Takes an already escaped URL and escapes the bytes that are not allowed in a header.
pub(super) fn address(text: &str) -> String {
    except(text, |byte| byte.is_ascii_graphic())
}

fn except(text: &str, is_plain: fn(u8) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    for &byte in raw::bytes(text).iter() {
        match is_plain(byte) {
            true => out.push(char::from(byte)),
            false => out.push_str(&percent::encode(&[byte])),
        }
    }
    out
}
