//! Names that are not valid UTF-8, such as Latin-1 names from old disks.
//!
//! Command lines and URLs may hold any bytes, but their parsers work on strings. Each invalid byte is
//! therefore mapped to a stand-in character at the end of the last private use plane, and mapped back when
//! the name is used.

use bstr::{BString, ByteSlice};

/// A byte's stand-in is this plus its value. Only bytes from 0x80 up are ever mapped.
const BASE: u32 = 0x10_ff00;

fn is_stand_in(c: char) -> bool {
    u32::from(c) >= BASE + 0x80
}

/// Any bytes as text, from which [`bytes()`] gets them back.
pub fn text(bytes: &[u8]) -> String {
    if let Some(ascii) = std::str::from_utf8(bytes).ok().filter(|text| text.is_ascii()) {
        return ascii.to_owned();
    }
    let mut text = String::with_capacity(bytes.len());
    let stand_in = |byte: &u8| char::from_u32(BASE + u32::from(*byte));
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match is_stand_in(c) {
                true => text.extend(c.encode_utf8(&mut [0; 4]).as_bytes().iter().filter_map(stand_in)),
                false => text.push(c),
            }
        }
        text.extend(chunk.invalid().iter().filter_map(stand_in));
    }
    text
}

/// The bytes of a text that [`text`] made.
pub fn bytes(text: &str) -> BString {
    if !text.contains(is_stand_in) {
        return text.into();
    }
    let mut bytes = Vec::with_capacity(text.len());
    for c in text.chars() {
        match is_stand_in(c) {
            true => bytes.push((u32::from(c) & 0xff) as u8),
            false => bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes.into()
}

/// Whether a text contains stand-ins for invalid bytes.
pub fn is_raw(text: &str) -> bool {
    text.contains(is_stand_in)
}

/// The text for display, with replacement characters for invalid bytes.
pub fn shown(text: &str) -> String {
    bytes(text).to_str_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_come_back() {
        let all: Vec<u8> = (0..=255).collect();
        for name in
            [&b"plain"[..], "Käse \u{10ffe9}".as_bytes(), b"Caf\xe9.jpg", b"\xe9", b"\xf0\x9f\x98", &all]
        {
            assert_eq!(bytes(&text(name)), name);
        }
        assert_eq!(text("Käse".as_bytes()), "Käse");
        assert!(is_raw(&text(b"Caf\xe9")) && !is_raw("Café"));
        assert_eq!(shown(&text(b"Caf\xe9")), "Caf\u{fffd}");
    }
}
