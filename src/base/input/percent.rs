//! Percent-encoding for URLs.

use data_encoding::HEXUPPER;

/// Set `plus_is_space` for query strings and forms. Returns `None` if an escape is malformed.
pub fn decode(text: &[u8], plus_is_space: bool) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text.iter().copied();
    while let Some(byte) = bytes.next() {
        out.push(match byte {
            b'%' => {
                let digit = |b: Option<u8>| char::from(b?).to_digit(16);
                (digit(bytes.next())? << 4 | digit(bytes.next())?) as u8
            }
            b'+' if plus_is_space => b' ',
            other => other,
        });
    }
    Some(out)
}

/// Escapes everything but unreserved characters, so that every server reads it the same.
pub fn encode(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len());
    for &b in bytes {
        if b.is_ascii_alphanumeric() || b"-_.~".contains(&b) {
            out.push(char::from(b));
        } else {
            out.push('%');
            out.push_str(&HEXUPPER.encode(&[b]));
        }
    }
    out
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
