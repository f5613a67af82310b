//! Member names. Bytes that must not be in a name are percent-encoded, and different names stay different.

use bstr::{BString, ByteSlice as _};

/// Windows has devices of these names in every folder, whatever extension follows.
const DEVICES: [&str; 6] = ["CON", "PRN", "AUX", "NUL", "CONIN$", "CONOUT$"];
const NUMBERED_DEVICES: [&str; 2] = ["COM", "LPT"];

/// With `is_portable`, the result is also a valid path on Windows.
pub(super) fn escaped(path: &[u8], is_portable: bool) -> BString {
    bstr::join("/", path.split_str("/").map(|name| escaped_name(name, is_portable))).into()
}

fn escaped_name(name: &[u8], is_portable: bool) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(name.len());
    for (at, &byte) in name.iter().enumerate() {
        let (is_first, rest) = (at == 0, &name[at + 1..]);
        // A percent sign stays, unless it begins what could be one of our own escapes.
        let is_escaped = match (byte, decoded(rest)) {
            (b'%', Some((meant, rest))) => meant == b'%' || is_forbidden(meant, is_first, rest, is_portable),
            _ => is_forbidden(byte, is_first, rest, is_portable),
        };
        match is_escaped {
            true => escaped.extend(format!("%{byte:02X}").bytes()),
            false => escaped.push(byte),
        }
    }
    escaped
}

/// The byte that two upper-case hexadecimal digits stand for, and what follows them.
fn decoded(text: &[u8]) -> Option<(u8, &[u8])> {
    let (digits, rest) = text.split_at_checked(2)?;
    Some((*data_encoding::HEXUPPER.decode(digits).ok()?.first()?, rest))
}

fn is_forbidden(byte: u8, is_first: bool, rest: &[u8], is_portable: bool) -> bool {
    match byte {
        // Windows would take it for a separator, and `..\` would lead out of the folder.
        b'\\' => true,
        _ if !is_portable => false,
        0..=31 | b'<' | b'>' | b':' | b'"' | b'|' | b'?' | b'*' => true,
        b'.' | b' ' => rest.is_empty(),
        _ => is_first && is_device(&[&[byte], rest].concat()),
    }
}

fn is_device(name: &[u8]) -> bool {
    let stem = name.split_str(".").next().unwrap_or_default().trim_end_with(|c| c == ' ');
    let is_among =
        |names: &[&str], stem: &[u8]| names.iter().any(|name| stem.eq_ignore_ascii_case(name.as_bytes()));
    match stem {
        [start @ .., b'0'..=b'9'] => is_among(&NUMBERED_DEVICES, start),
        _ => is_among(&DEVICES, stem),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn only_what_would_do_harm_is_escaped() {
        for (name, plain, portable) in [
            ("top/100% a%20b.txt", "top/100% a%20b.txt", "top/100% a%20b.txt"),
            ("a\\b", "a%5Cb", "a%5Cb"),
            ("a%5Cb", "a%255Cb", "a%255Cb"),
            ("Why?/12:30", "Why?/12:30", "Why%3F/12%3A30"),
            ("etc./x ", "etc./x ", "etc%2E/x%20"),
            ("aux.c/COM1/console", "aux.c/COM1/console", "%61ux.c/%43OM1/console"),
        ] {
            assert_eq!(
                [false, true].map(|is_portable| escaped(name.as_bytes(), is_portable)),
                [plain, portable]
            );
        }
    }

    #[test]
    fn different_names_stay_different() {
        let parts = ["", "%", "\\", "5C", "25", ":", "3A", ".", "2E", "a", "61", "ux"];
        let longer = |names: HashSet<String>, _| {
            names.iter().flat_map(|name| parts.map(|part| format!("{name}{part}"))).collect()
        };
        let names: HashSet<String> = (0..4).fold(HashSet::from([String::new()]), longer);
        for is_portable in [false, true] {
            let escaped: HashSet<_> =
                names.iter().map(|name| escaped(name.as_bytes(), is_portable)).collect();
            assert_eq!(escaped.len(), names.len());
        }
    }
}
