//! Splits a list of pins into entries.
//!
//! Lists come in many shapes: one CID per line, consecutive objects (on one line each or spread over many),
//! an array of either, or a map keyed by CID, possibly in an envelope with a version. The splitter
//! understands lines, braces, brackets and strings, but knows nothing about pins.
//!
//! Input arrives in chunks from a file or connection, and each byte is scanned once. After invalid input at
//! the top level, the splitter resumes at the next line. Inside an array or map it cannot find the next
//! element, so it abandons the rest. It must never hold more than one entry and one chunk, wait indefinitely
//! for an entry to end, or panic.

use crate::error::Result;
use crate::input::text::TextDecoder;
use bstr::ByteSlice;
use bytes::{Bytes, BytesMut};

/// Longest entry, bytes: a pin at every limit, written with escapes, is shorter.
pub const MAX_ENTRY: usize = 1 << 20;
/// Bytes skipped in search of a newline before the rest of the input is abandoned.
const MAX_SKIPPED: u64 = 64 << 20;
/// Maximum nesting of arrays and maps: an envelope, its pins, and one level to spare.
const MAX_DEPTH: usize = 3;
/// Keys whose value holds the pins. They are compared in their [`folded`] form.
const ENVELOPES: [&str; 6] = ["pinmap", "pins", "state", "keys", "pinlslist", "results"];
/// Envelope keys that may precede the pins. No pin has these keys.
const BEFORE: [&str; 2] = ["version", "count"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListItem {
    /// A JSON object, with its key if it was in a map.
    Object {
        /// Its first line, 1-based.
        line: u64,
        /// Its key, in a map.
        key: Option<String>,
        /// The object's text, including the braces.
        bytes: Bytes,
    },
    /// A line that is not JSON, or a string in a JSON array.
    Plain {
        /// 1-based.
        line: u64,
        /// Without the newline.
        text: Bytes,
    },
    Bad {
        /// Its first line, 1-based.
        line: u64,
        /// The reason, as a sentence fragment.
        why: String,
        /// Whether nothing after it can be read.
        fatal: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Container {
    List,
    Map,
}

/// The progress of the search for an object's end.
#[derive(Clone, Copy, Debug, Default)]
struct ObjectScan {
    at: usize,
    depth: usize,
    in_text: bool,
    escaped: bool,
    /// The last byte was a newline outside a string.
    new_line: bool,
}

/// Where an object ends, or why it does not.
enum ObjectEnd {
    At(usize),
    /// Another entry begins here, at the beginning of a line.
    Another(usize),
    /// A string is still open at the newline at this offset.
    InText(usize),
    TooLong,
    Open,
}

/// The result of parsing a map key.
enum KeyToken {
    /// Its name, and where its value begins.
    Named(String, usize),
    No,
    /// More input is needed.
    Open,
}

/// The result of one step of the splitter.
enum SplitStep {
    Found(ListItem),
    Again,
    More,
}

#[derive(Debug, Default)]
pub struct ListSplitter {
    decoder: TextDecoder,
    buffer: BytesMut,
    /// Lines consumed so far.
    lines: u64,
    ended: bool,
    /// Whether all further input is ignored.
    over: bool,
    containers: Vec<(Container, u64)>,
    search: ObjectScan,
    /// The line being skipped: its number, its length so far, and the reason.
    skipping: Option<(u64, u64, Option<String>)>,
    /// Whether an array or map was seen, which shows that an empty list is intentional.
    wrapped: bool,
}

fn bad(line: u64, why: impl Into<String>) -> SplitStep {
    SplitStep::Found(ListItem::Bad { line, why: why.into(), fatal: false })
}

impl ListSplitter {
    /// Feeds the next chunk.
    pub fn push(&mut self, piece: Bytes) -> Result<()> {
        let text = self.decoder.decode(piece)?;
        self.buffer.extend_from_slice(&text);
        Ok(())
    }

    /// Signals the end of the input.
    pub fn end(&mut self) -> Result<()> {
        let text = self.decoder.end()?;
        self.buffer.extend_from_slice(&text);
        self.ended = true;
        Ok(())
    }

    /// Whether `end` was called.
    pub fn has_ended(&self) -> bool {
        self.ended
    }

    /// Whether there is a JSON list or map in it, even an empty one.
    pub fn is_wrapped(&self) -> bool {
        self.wrapped
    }

    /// The next entry, or `None` if more input is needed or the list has ended.
    pub fn next(&mut self) -> Option<ListItem> {
        while !self.over {
            match self.step() {
                SplitStep::Found(found) => {
                    self.over |= matches!(found, ListItem::Bad { fatal: true, .. });
                    return Some(found);
                }
                SplitStep::Again => {}
                SplitStep::More if self.ended => {
                    self.over = true;
                    let open = self.containers.pop().map(|(_, line)| line);
                    return open.map(|line| {
                        let why = "the list or map that starts here has no end: the file was cut off".into();
                        ListItem::Bad { line, why, fatal: true }
                    });
                }
                SplitStep::More => return None,
            }
        }
        None
    }

    /// The line that the buffer begins in.
    fn line(&self) -> u64 {
        self.lines + 1
    }

    /// Takes bytes off the front, counting the lines in them.
    fn take(&mut self, length: usize) -> Bytes {
        let taken = self.buffer.split_to(length).freeze();
        self.lines += taken.iter().filter(|b| **b == b'\n').count() as u64;
        self.search = ObjectScan::default();
        taken
    }

    fn give_up(&mut self, why: &str) -> SplitStep {
        SplitStep::Found(ListItem::Bad { line: self.line(), why: why.to_owned(), fatal: true })
    }

    fn step(&mut self) -> SplitStep {
        if self.skipping.is_some() {
            return self.skip();
        }
        let inside = self.containers.last().map(|container| container.0);
        let white = |b: &u8| b.is_ascii_whitespace() || (*b == b',' && inside.is_some());
        let blank = self.buffer.iter().take_while(|b| white(b)).count();
        // The first cell of a row may be empty: then its tab belongs to the line.
        let is_plain = match self.buffer.get(blank) {
            None => !self.ended && blank < MAX_ENTRY,
            Some(first) => !b"{[".contains(first),
        };
        let lines = || self.buffer[..blank].rfind_byte(b'\n').map_or(0, |end| end + 1);
        let blank = if inside.is_none() && is_plain { lines() } else { blank };
        if blank > 0 {
            self.take(blank);
        }
        let Some(first) = self.buffer.iter().find(|b| !white(b)) else { return SplitStep::More };
        match (first, inside) {
            (b'{', None) => self.outermost(),
            (b'{', Some(Container::List)) => self.object(None, 0),
            (b'[', None) => match self.next_non_blank(1).map(|at| self.buffer[at]) {
                // `[photos](ipfs://…)`
                Some(next) if next.is_ascii_alphabetic() => self.plain(),
                None if !self.ended && self.buffer.len() < MAX_ENTRY => SplitStep::More,
                _ => self.open(Container::List, 1),
            },
            (b']', Some(Container::List)) | (b'}', Some(Container::Map)) => {
                self.take(1);
                self.containers.pop();
                SplitStep::Again
            }
            (b'"', Some(Container::Map)) => self.entry(),
            (b'"', Some(Container::List)) => match self.text_at(0) {
                Some(Ok((text, end))) => {
                    let line = self.line();
                    self.take(end);
                    SplitStep::Found(ListItem::Plain { line, text: text.into() })
                }
                Some(Err(why)) => self.give_up(why),
                None => self.more_or_cut(),
            },
            (_, None) => self.plain(),
            _ => {
                let why = format!("expected a pin, not \"{}\"", first.escape_ascii());
                self.give_up(&why)
            }
        }
    }

    fn open(&mut self, container: Container, length: usize) -> SplitStep {
        let line = self.line();
        self.take(length);
        self.containers.push((container, line));
        self.wrapped = true;
        SplitStep::Again
    }

    /// Asks for more input, or reports truncation if there is none.
    fn more_or_cut(&mut self) -> SplitStep {
        match self.ended {
            true => self.give_up("it has no end: the file was cut off"),
            false if self.buffer.len() > MAX_ENTRY => {
                self.give_up(&format!("it is longer than {MAX_ENTRY} bytes"))
            }
            false => SplitStep::More,
        }
    }

    /// Reads a line that is not JSON.
    fn plain(&mut self) -> SplitStep {
        let Some(end) = self.buffer[self.search.at..].find_byte(b'\n') else {
            if self.buffer.len() > MAX_ENTRY {
                self.skipping = Some((self.line(), 0, None));
                return SplitStep::Again;
            }
            if !self.ended {
                self.search.at = self.buffer.len();
                return SplitStep::More;
            }
            let line = self.line();
            let text = self.take(self.buffer.len());
            return SplitStep::Found(ListItem::Plain { line, text });
        };
        let (line, end) = (self.line(), self.search.at + end);
        if end > MAX_ENTRY {
            self.skipping = Some((line, 0, None));
            return SplitStep::Again;
        }
        let text = self.take(end + 1);
        SplitStep::Found(ListItem::Plain { line, text: text.slice(..end) })
    }

    /// Discards the rest of the current line.
    fn skip(&mut self) -> SplitStep {
        let Some((line, before, why)) = self.skipping.take() else { return SplitStep::Again };
        let end = self.buffer.find_byte(b'\n');
        let bytes = before + end.unwrap_or(self.buffer.len()) as u64;
        self.take(end.map_or(self.buffer.len(), |end| end + 1));
        let long = || format!("it has {bytes} bytes, but the limit is {MAX_ENTRY}");
        match end {
            Some(_) => bad(line, why.unwrap_or_else(long)),
            None if bytes > MAX_SKIPPED => {
                let why = format!("{}, and the line has no end", why.unwrap_or_else(long));
                SplitStep::Found(ListItem::Bad { line, why, fatal: true })
            }
            None if self.ended => bad(line, why.unwrap_or_else(long)),
            None => {
                self.skipping = Some((line, bytes, why));
                SplitStep::More
            }
        }
    }

    /// Parses the JSON string at an offset, and returns it with its end. `None` if more input is needed.
    fn text_at(&self, from: usize) -> Option<std::result::Result<(String, usize), &'static str>> {
        let mut escaped = false;
        for (at, byte) in self.buffer.iter().enumerate().skip(from + 1) {
            match byte {
                _ if escaped => escaped = false,
                b'\\' => escaped = true,
                b'\n' => return Some(Err("a string in it has no end")),
                b'"' => {
                    let text = serde_json::from_slice(&self.buffer[from..=at]);
                    return Some(text.map(|text| (text, at + 1)).map_err(|_| "a string in it is invalid"));
                }
                _ => {}
            }
        }
        (self.buffer.len() > MAX_ENTRY).then_some(Err("a string in it has no end"))
    }

    /// The offset of the next byte that is not whitespace.
    fn next_non_blank(&self, from: usize) -> Option<usize> {
        self.buffer[from..].iter().position(|b| !b.is_ascii_whitespace()).map(|at| from + at)
    }

    /// Parses the key at an offset, skipping whitespace.
    fn key(&self, from: usize) -> KeyToken {
        let next = |from| self.next_non_blank(from).map(|at| (at, self.buffer[at]));
        let (name, end) = match next(from) {
            None => return KeyToken::Open,
            Some((at, b'"')) => match self.text_at(at) {
                None => return KeyToken::Open,
                Some(Err(_)) => return KeyToken::No,
                Some(Ok(text)) => text,
            },
            Some(_) => return KeyToken::No,
        };
        match next(end) {
            None => KeyToken::Open,
            Some((colon, b':')) => {
                next(colon + 1).map_or(KeyToken::Open, |(value, _)| KeyToken::Named(name, value))
            }
            Some(_) => KeyToken::No,
        }
    }

    /// Reads a top-level object. Its first key shows whether it is a pin or a map of pins.
    fn outermost(&mut self) -> SplitStep {
        if self.search.at == 0 {
            let is_map = match self.key(1) {
                KeyToken::Named(name, value) => match self.buffer[value] {
                    b'{' => is_envelope(&name) || name.parse::<cid::Cid>().is_ok(),
                    b'[' => is_envelope(&name),
                    _ => BEFORE.iter().any(|key| name.eq_ignore_ascii_case(key)),
                },
                KeyToken::Open if !self.ended && self.buffer.len() < MAX_ENTRY => return SplitStep::More,
                KeyToken::Open | KeyToken::No => false,
            };
            if is_map {
                return self.open(Container::Map, 1);
            }
        }
        self.object(None, 0)
    }

    /// An entry of a map: a pin under its CID, the envelope of the pins, or an unrelated field.
    fn entry(&mut self) -> SplitStep {
        let (key, value) = match self.key(0) {
            KeyToken::Named(key, value) => (key, value),
            KeyToken::Open => return self.more_or_cut(),
            KeyToken::No => {
                let why = self.text_at(0).and_then(std::result::Result::err).unwrap_or("a key has no value");
                return self.give_up(why);
            }
        };
        let nested = is_envelope(&key) && self.containers.len() < MAX_DEPTH;
        match self.buffer[value] {
            b'{' if nested => self.open(Container::Map, value + 1),
            b'[' if nested => self.open(Container::List, value + 1),
            b'{' => self.object(Some(key), value),
            b'[' => self.give_up(&format!("the value of \"{key}\" is a list, not a pin")),
            b'"' => match self.text_at(value) {
                Some(Ok((_, end))) => {
                    self.take(end);
                    SplitStep::Again
                }
                Some(Err(why)) => self.give_up(why),
                None => self.more_or_cut(),
            },
            // Skip a number or literal, such as the state's version.
            _ => match self.buffer[value..].iter().position(|b| matches!(b, b',' | b'}' | b']' | b'\n')) {
                Some(end) => {
                    self.take(value + end);
                    SplitStep::Again
                }
                None => self.more_or_cut(),
            },
        }
    }

    fn object(&mut self, key: Option<String>, from: usize) -> SplitStep {
        self.search.at = self.search.at.max(from);
        let (line, inside) = (self.line(), !self.containers.is_empty());
        let end = self.object_end(!inside);
        match end {
            ObjectEnd::At(end) => {
                let start = self.buffer[..from].iter().filter(|b| **b == b'\n').count() as u64;
                let bytes = self.take(end).slice(from..);
                SplitStep::Found(ListItem::Object { line: line + start, key, bytes })
            }
            ObjectEnd::Open => self.more_or_cut(),
            _ if inside => self.give_up("it has no end, so the rest of the list cannot be read"),
            ObjectEnd::Another(at) => {
                self.take(at);
                bad(line, format!("it has no end: line {} starts another", self.line()))
            }
            ObjectEnd::InText(at) => {
                self.take(at + 1);
                bad(line, "a string in it has no end")
            }
            ObjectEnd::TooLong => {
                self.skipping = Some((line, 0, Some(format!("it is longer than {MAX_ENTRY} bytes"))));
                SplitStep::Again
            }
        }
    }

    /// Resumes the search for the end of the current object.
    fn object_end(&mut self, lines: bool) -> ObjectEnd {
        let ObjectScan { mut at, mut depth, mut in_text, mut escaped, mut new_line } = self.search;
        let found = loop {
            let Some(byte) = self.buffer.get(at) else { break ObjectEnd::Open };
            if in_text {
                match byte {
                    b'\n' => break ObjectEnd::InText(at),
                    _ if escaped => escaped = false,
                    b'\\' => escaped = true,
                    b'"' => in_text = false,
                    _ => {}
                }
            } else {
                // A line that starts with `{`, or with a byte that cannot continue JSON, begins another
                // entry.
                if new_line && lines && !b" \t\r\n\"}[],:-0123456789tfn".contains(byte) {
                    break ObjectEnd::Another(at);
                }
                new_line = *byte == b'\n';
                match byte {
                    b'"' => in_text = true,
                    b'{' | b'[' => depth += 1,
                    b'}' | b']' if depth == 1 => break ObjectEnd::At(at + 1),
                    b'}' | b']' => depth -= 1,
                    _ => {}
                }
            }
            at += 1;
            if at > MAX_ENTRY {
                break ObjectEnd::TooLong;
            }
        };
        self.search = ObjectScan { at, depth, in_text, escaped, new_line };
        found
    }
}

/// Lowercases a key and drops its underscores. Go matches keys case-insensitively, and old exports use Go's
/// field names.
pub fn folded(key: &str) -> String {
    key.chars().filter(|c| *c != '_').flat_map(char::to_lowercase).collect()
}

fn is_envelope(key: &str) -> bool {
    ENVELOPES.contains(&folded(key).as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "QmegC4srqQjb99iuoL7fzcUeXG6TYPeXUsW2WXEbpmVa7o";

    /// What is found in a list that comes in pieces of `step` bytes: `line:bytes`, `line:key=bytes`,
    /// `line~text` or `line!why`.
    fn cut_in(text: &[u8], step: usize) -> Vec<String> {
        let (mut cutter, mut found) = (ListSplitter::default(), Vec::new());
        let mut pieces = text.chunks(step);
        loop {
            while let Some(next) = cutter.next() {
                found.push(match next {
                    ListItem::Object { line, key, bytes } => {
                        let key = key.map(|k| format!("{}=", &k[..k.len().min(4)])).unwrap_or_default();
                        format!("{line}:{key}{}", String::from_utf8_lossy(&bytes).replace(['\n', ' '], ""))
                    }
                    ListItem::Plain { line, text } => format!("{line}~{}", String::from_utf8_lossy(&text)),
                    ListItem::Bad { line, why, fatal } => {
                        format!("{line}{}{why}", if fatal { "!!" } else { "!" })
                    }
                });
                assert!(found.len() < 100, "{found:?}");
            }
            let fed = match pieces.next() {
                Some(piece) => cutter.push(Bytes::copy_from_slice(piece)),
                None if cutter.ended => return found,
                None => cutter.end(),
            };
            if let Err(error) = fed {
                found.push(format!("! {error}"));
                return found;
            }
        }
    }

    /// Checks that the result does not depend on the chunk size.
    fn cut(text: &[u8]) -> Vec<String> {
        let whole = cut_in(text, text.len().max(1));
        if text.len() < 1_000 {
            for step in [1, 2, 7] {
                assert_eq!(
                    cut_in(text, step),
                    whole,
                    "in pieces of {step}: {:?}",
                    String::from_utf8_lossy(text)
                );
            }
        }
        whole
    }

    #[test]
    fn objects_stand_alone_or_in_a_list_or_under_their_cids() {
        assert_eq!(cut(b""), [""; 0]);
        assert_eq!(
            cut(b"\xef\xbb\xbf\r\n{\"a\":1}\r\n\r\n{\"b\":\"}\\\"{\"}"),
            ["2:{\"a\":1}", "4:{\"b\":\"}\\\"{\"}"]
        );
        assert_eq!(cut(b"{\n  \"a\": {\n \"b\": [1, 2]\n }\n}\n{}"), ["1:{\"a\":{\"b\":[1,2]}}", "6:{}"]);
        assert_eq!(cut(b"[\n {\"a\":1},\n {\"b\":2}\n]\n"), ["2:{\"a\":1}", "3:{\"b\":2}"]);
        assert_eq!(cut(b"[]"), [""; 0]);
        let map = format!("{{\"{CID}\": {{}},\n\"{CID}\": {{\"x\":1}}}}");
        assert_eq!(cut(map.as_bytes()), ["1:Qmeg={}", "2:Qmeg={\"x\":1}"]);
        let envelope = format!("{{\"PinMap\":{{\"{CID}\":{{}}}},\"Version\":5}}");
        assert_eq!(cut(envelope.as_bytes()), ["1:Qmeg={}"]);
        assert_eq!(cut(b"{\"Version\":5,\"pins\":[{\"cid\":1}]}{\"z\":1}"), ["1:{\"cid\":1}", "1:{\"z\":1}"]);
        assert_eq!(cut(b"{\"pins\":[]}"), [""; 0]);
    }

    #[test]
    fn lines_and_texts_are_given_as_they_are() {
        assert_eq!(cut(b"\n \n\r\n"), [""; 0]);
        assert_eq!(cut(b"a b\r\n\n c\n{\"x\":1}\nd"), ["1~a b\r", "3~ c", "4:{\"x\":1}", "5~d"]);
        assert_eq!(cut(b"[\"a\",\n \"b\\\"c\"]"), ["1~a", "2~b\"c"]);
        let long = [&vec![b'x'; MAX_ENTRY + 1][..], b"\ny"].concat();
        let why = format!("1!it has {} bytes, but the limit is {MAX_ENTRY}", MAX_ENTRY + 1);
        assert_eq!(cut(&long), [why.clone(), "2~y".into()]);
        assert_eq!(cut_in(&long, 1_000), [why, "2~y".into()]);
    }

    #[test]
    fn rubbish_between_objects_is_told_by_line_and_passed_over() {
        assert_eq!(
            cut(b"{\"a\":1}\nhello\n{\"b\":2}\n\x00\xff\x01\n{\"c\":3}"),
            ["1:{\"a\":1}", "2~hello", "3:{\"b\":2}", "4~\0\u{fffd}\u{1}", "5:{\"c\":3}"]
        );
        assert_eq!(
            cut(b"{\"a\":\n{\"b\":2}\n{\"c\":\"x\n{\"d\":4}"),
            [
                "1!it has no end: line 2 starts another",
                "2:{\"b\":2}",
                "3!a string in it has no end",
                "4:{\"d\":4}"
            ]
        );
        // An unclosed object does not swallow the CIDs after it either.
        assert_eq!(cut(b"{\"a\":\nQmX\nQmY"), ["1!it has no end: line 2 starts another", "2~QmX", "3~QmY"]);
    }

    #[test]
    fn what_cannot_be_gone_on_after_ends_the_reading() {
        for (text, expected) in [
            (&b"[{\"a\":1}, x, {\"b\":2}]"[..], "1!!expected a pin, not \"x\""),
            (b"[{\"a\":1},\n", "1!!the list or map that starts here has no end: the file was cut off"),
            (b"[{\"a\":1},{", "1!!it has no end: the file was cut off"),
            (b"{\"a\":", "1!!it has no end: the file was cut off"),
            (b"{\"pins\":{\"a\" 1}}", "1!!a key has no value"),
            (b"\x1f\x8b\x08\x00", "! it is not text but compressed: unpack it with gunzip first"),
        ] {
            let found = cut_in(text, text.len());
            assert!(found.last().is_some_and(|last| last.starts_with(expected)), "{found:?}");
        }
        let endless = [&b"{\"a\":\""[..], &vec![b'x'; MAX_ENTRY + 10], b"\"}\n{\"b\":1}"].concat();
        assert_eq!(cut(&endless), [format!("1!it is longer than {MAX_ENTRY} bytes"), "2:{\"b\":1}".into()]);
    }

    #[test]
    fn an_endless_number_or_gap_is_refused_at_the_limit() {
        for filler in [b'1', b' '] {
            let text = [&b"{\"pins\":{\"a\":"[..], &vec![filler; 2 * MAX_ENTRY]].concat();
            assert_eq!(cut_in(&text, MAX_ENTRY / 2), [format!("1!!it is longer than {MAX_ENTRY} bytes")]);
        }
    }

    #[test]
    fn no_bytes_make_it_panic_or_go_on_for_ever_or_depend_on_how_they_come() {
        let mut state = 7_u64;
        let alphabet = b"{}[]\",:\\ \n1aQ\xff\0";
        for _ in 0..20_000 {
            let text: Vec<u8> = (0..40)
                .map(|_| {
                    state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                    alphabet[(state >> 33) as usize % alphabet.len()]
                })
                .collect();
            cut(&text);
        }
    }
}
