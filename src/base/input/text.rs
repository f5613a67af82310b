//! Decodes text files: UTF-8 with or without a byte-order mark, and UTF-16 as Windows writes it.
//!
//! Decoding is incremental, so lists of any length can be streamed, and UTF-8 is not copied. Legacy code
//! pages cannot be told apart, so they are rejected with advice instead of being guessed.

use crate::error::{Error, Result};
use bstr::ByteSlice;
use bytes::{BufMut, Bytes, BytesMut};

/// Bytes needed to detect the encoding.
const SNIFF_BYTES: usize = 4;

#[derive(Clone, Copy, Debug)]
enum TextEncoding {
    Utf8,
    /// UTF-16, with the function that reads one unit.
    Utf16(fn([u8; 2]) -> u16),
}

/// Converts the chunks of a file to UTF-8. Validating UTF-8 input is left to the caller.
#[derive(Debug, Default)]
pub struct TextDecoder {
    form: Option<TextEncoding>,
    /// Input that does not form a complete character yet.
    rest: BytesMut,
    /// The last character was a carriage return.
    returned: bool,
}

impl TextDecoder {
    /// Decodes the next chunk.
    ///
    /// # Errors
    /// [`crate::Kind::Invalid`] for binary input, such as an archive or a spreadsheet's native format.
    pub fn decode(&mut self, piece: Bytes) -> Result<Bytes> {
        if matches!(self.form, Some(TextEncoding::Utf8)) && self.rest.is_empty() {
            return Ok(self.with_line_ends(piece));
        }
        self.rest.extend_from_slice(&piece);
        match self.form {
            None if self.rest.len() < SNIFF_BYTES => Ok(Bytes::new()),
            _ => self.take().map(|text| self.with_line_ends(text)),
        }
    }

    /// Adds a line feed after each lone carriage return, which some spreadsheets use to end lines.
    fn with_line_ends(&mut self, text: Bytes) -> Bytes {
        let Some(last) = text.last() else { return text };
        let before = std::mem::replace(&mut self.returned, *last == b'\r');
        let alone = |at: usize| text.get(at + 1).is_some_and(|next| *next != b'\n');
        let missing = before && text[0] != b'\n';
        if !missing && !text.find_iter(b"\r").any(alone) {
            return text;
        }
        let mut whole = BytesMut::with_capacity(text.len() + text.len() / 16 + 1);
        if missing {
            whole.put_u8(b'\n');
        }
        let mut from = 0;
        for at in text.find_iter(b"\r").filter(|at| alone(*at)) {
            whole.extend_from_slice(&text[from..=at]);
            whole.put_u8(b'\n');
            from = at + 1;
        }
        whole.extend_from_slice(&text[from..]);
        whole.freeze()
    }

    /// What is left at the end of the file.
    ///
    /// # Errors
    /// [`crate::Kind::Invalid`] when it ends in the middle of a character, and as [`TextDecoder::decode`].
    pub fn end(&mut self) -> Result<Bytes> {
        let last = self.take()?;
        let last = self.with_line_ends(last);
        match self.rest.is_empty() {
            true => Ok(last),
            false => Err(Error::invalid("the text ends in the middle of a character: the file was cut off")),
        }
    }

    fn take(&mut self) -> Result<Bytes> {
        if self.form.is_none() {
            let (form, mark) = form_of(&self.rest)?;
            self.form = Some(form);
            drop(self.rest.split_to(mark));
        }
        let Some(TextEncoding::Utf16(unit)) = self.form else { return Ok(self.rest.split().freeze()) };
        let mut units: Vec<u16> = self.rest.chunks_exact(2).map(|pair| unit([pair[0], pair[1]])).collect();
        // The second half of a surrogate pair may be in the next chunk.
        if units.last().is_some_and(|last| (0xd800..0xdc00).contains(last)) {
            units.pop();
        }
        drop(self.rest.split_to(units.len() * 2));
        match String::from_utf16(&units) {
            Ok(text) => Ok(text.into()),
            Err(_) => {
                Err(Error::invalid("the text was saved as UTF-16 and is damaged: save it again, as UTF-8"))
            }
        }
    }
}

/// Detects the encoding from the first bytes. Also returns the length of the byte-order mark.
fn form_of(start: &[u8]) -> Result<(TextEncoding, usize)> {
    let no_text = |what: &str| Err(Error::invalid(format!("it is not text but {what}")));
    match start {
        [0xef, 0xbb, 0xbf, ..] => Ok((TextEncoding::Utf8, 3)),
        [0xff, 0xfe, ..] => Ok((TextEncoding::Utf16(u16::from_le_bytes), 2)),
        [0xfe, 0xff, ..] => Ok((TextEncoding::Utf16(u16::from_be_bytes), 2)),
        [0x1f, 0x8b, ..] => no_text("compressed: unpack it with gunzip first"),
        [b'P', b'K', 3, 4, ..] => no_text("an archive or a spreadsheet: unpack it, or save the table as CSV"),
        // Without a byte-order mark, assume that the first character is ASCII.
        [first, 0, ..] if is_text(*first) => Ok((TextEncoding::Utf16(u16::from_le_bytes), 0)),
        [0, second, ..] if is_text(*second) => Ok((TextEncoding::Utf16(u16::from_be_bytes), 0)),
        _ => Ok((TextEncoding::Utf8, 0)),
    }
}

fn is_text(byte: u8) -> bool {
    byte.is_ascii_graphic() || byte.is_ascii_whitespace()
}

/// The text of a whole file.
pub fn whole(bytes: impl Into<Bytes>) -> Result<String> {
    let mut decoder = TextDecoder::default();
    let first = decoder.decode(bytes.into())?;
    let last = decoder.end()?;
    let all = if last.is_empty() { Vec::from(first) } else { [first, last].concat() };
    String::from_utf8(all).map_err(|error| {
        let at = error.utf8_error().valid_up_to();
        let line = error.as_bytes()[..at].iter().filter(|b| **b == b'\n').count() + 1;
        Error::invalid(format!("line {line} is not UTF-8 text: save the file as UTF-8"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "Käse \u{1f9c0}\r\nund Brot\n";

    fn utf16(unit: fn(u16) -> [u8; 2], mark: bool) -> Vec<u8> {
        let mark = mark.then_some(0xfeff);
        mark.into_iter().chain(TEXT.encode_utf16()).flat_map(unit).collect()
    }

    #[test]
    fn text_is_the_same_however_it_was_saved_and_arrives() {
        let forms = [
            TEXT.as_bytes().to_vec(),
            format!("\u{feff}{TEXT}").into_bytes(),
            utf16(u16::to_le_bytes, true),
            utf16(u16::to_be_bytes, true),
            utf16(u16::to_le_bytes, false),
            utf16(u16::to_be_bytes, false),
        ];
        for form in forms {
            assert_eq!(whole(form.clone()).expect("text"), TEXT);
            for step in [1, 2, 3, 5, 7] {
                let (mut decoder, mut all) = (TextDecoder::default(), Vec::new());
                for piece in form.chunks(step) {
                    all.extend(decoder.decode(Bytes::copy_from_slice(piece)).expect("a piece"));
                }
                all.extend(decoder.end().expect("the end"));
                assert_eq!(all, TEXT.as_bytes(), "in steps of {step}");
            }
        }
        for short in ["", "a", "ab", "\u{feff}"] {
            assert_eq!(whole(short).expect("text"), short.trim_start_matches('\u{feff}'));
        }
    }

    #[test]
    fn a_carriage_return_alone_ends_a_line_too() {
        let text = b"a\rb\r\nc\r\rd\r";
        for step in 1..=text.len() {
            let (mut decoder, mut all) = (TextDecoder::default(), Vec::new());
            for piece in text.chunks(step) {
                all.extend(decoder.decode(Bytes::copy_from_slice(piece)).expect("a piece"));
            }
            all.extend(decoder.end().expect("the end"));
            assert_eq!(all.as_bstr(), "a\r\nb\r\nc\r\n\r\nd\r", "in steps of {step}");
        }
    }

    #[test]
    fn what_is_no_text_is_told_with_what_would_help() {
        for (bytes, words) in [
            (&b"\x1f\x8b\x08\x00"[..], "gunzip"),
            (b"PK\x03\x04\x14", "CSV"),
            (b"one\nCaf\xe9\n", "line 2 is not UTF-8 text: save the file as UTF-8"),
            (b"\xff\xfea", "cut off"),
            (b"\xff\xfe\x00\xdc\x00\x00", "damaged"),
        ] {
            let error = whole(bytes).expect_err("no text");
            assert!(error.message().contains(words), "{error}");
        }
    }
}
