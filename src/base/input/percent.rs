//! Percent-encoding for URLs.

use bstr::ByteSlice as _;
use percent_encoding::{percent_decode, percent_encode, AsciiSet, NON_ALPHANUMERIC};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const ESCAPED_IN_PATH: &AsciiSet = &ESCAPED.remove(b'/').remove(b':');

/// Set `plus_is_space` for query strings and forms. Returns `None` if an escape is malformed.
pub fn decode(text: &[u8], plus_is_space: bool) -> Option<Vec<u8>> {
    let is_escape =
        |rest: &[u8]| rest.get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit));
    if !text.split(|byte| *byte == b'%').skip(1).all(is_escape) {
        return None;
    }
    let spaced = (plus_is_space && text.contains(&b'+')).then(|| text.replace("+", " "));
    Some(percent_decode(spaced.as_deref().unwrap_or(text)).collect())
}

/// Escapes everything but unreserved characters, so that every server reads it the same.
pub fn encode(bytes: &[u8]) -> String {
    percent_encode(bytes, ESCAPED).collect()
}

/// Like [`encode`], but leaves `/` and `:` readable.
pub fn encode_path(bytes: &[u8]) -> String {
    percent_encode(bytes, ESCAPED_IN_PATH).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_escaped_comes_back() {
        let name = b"50% off\xe9/+.jpg";
        assert_eq!(encode(name), "50%25%20off%E9%2F%2B.jpg");
        assert_eq!(decode(encode(name).as_bytes(), true).as_deref(), Some(&name[..]));
        assert_eq!(decode(b"a+b", true).as_deref(), Some(&b"a b"[..]));
        assert_eq!(decode(b"a+b", false).as_deref(), Some(&b"a+b"[..]));
        assert!([&b"50% off"[..], b"%zz", b"%", b"%2"].iter().all(|bad| decode(bad, true).is_none()));
    }
}
