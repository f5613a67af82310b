//! Detects a file's media type from its name, or else from its first bytes.

use bstr::ByteSlice as _;

/// How many bytes are read for sniffing.
pub(super) const HEAD: u64 = 3072;
/// The fallback media type.
pub(crate) const UNKNOWN: &str = "application/octet-stream";
/// Byte order marks and their encodings.
const MARKS: [(&[u8], &str); 2] = [(b"\xff\xfe", "utf-16le"), (b"\xfe\xff", "utf-16be")];
const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";
/// Registered types of extensions for which `mime_guess` has obsolete or invented ones.
const REGISTERED: [(&str, &str); 5] = [
    ("m4a", "audio/mp4"),
    ("m4b", "audio/mp4"),
    ("otf", "font/otf"),
    ("ts", "video/mp2t"),
    ("woff", "font/woff"),
];
/// First words that `infer` does not know, or only before a space.
const FIRST_WORDS: [(&str, &str); 4] = [
    ("<!doctype html", "text/html"),
    ("<html", "text/html"),
    ("WEBVTT", "text/vtt"),
    ("#EXTM3U", "application/vnd.apple.mpegurl"),
];

/// The media type for a name's extension.
pub(crate) fn by_name(name: &[u8]) -> Option<String> {
    let extension = name.rsplit_once_str(".")?.1.to_str().ok()?.to_ascii_lowercase();
    let registered = REGISTERED.iter().find(|(known, _)| *known == extension).map(|(_, media)| *media);
    let media = registered.or_else(|| mime_guess::from_ext(&extension).first_raw())?;
    // A mirrored .aspx holds whatever its server sent, and a text is seldom UTF-8 if its name is not.
    let content_decides = extension == "aspx" || media == "text/plain" && !name.is_utf8();
    (!content_decides).then(|| labelled(media))
}

/// Sniffs the media type from the start of a file. `whole` means that `head` is the entire file.
pub(super) fn by_content(head: &[u8], whole: bool) -> String {
    if let Some((_, encoding)) = MARKS.iter().find(|(mark, _)| head.starts_with(mark)) {
        return format!("text/plain; charset={encoding}");
    }
    let head = head.strip_prefix(UTF8_MARK).unwrap_or(head);
    if is_svg(head) {
        return labelled("image/svg+xml");
    }
    if let Some((_, media)) = FIRST_WORDS.iter().find(|(word, _)| begins_with_word(head, word)) {
        return labelled(media);
    }
    match infer::get(head).map(|known| known.mime_type()) {
        // The registered name, which browsers know.
        Some("audio/m4a") => return labelled("audio/mp4"),
        Some(known) => return labelled(known),
        None => {}
    }
    if let Some(film) = mpeg4_type(head) {
        return labelled(film);
    }
    let is_binary = |byte: &u8| matches!(byte, 0..=8 | 0xb | 0xe..=0x1a | 0x1c..=0x1f);
    if head.iter().any(is_binary) {
        return UNKNOWN.into();
    }
    match std::str::from_utf8(head) {
        Ok(text) if is_json(text, whole) => labelled("application/json"),
        Ok(_) => labelled("text/plain"),
        // The last character may have been cut.
        Err(error) if !whole && error.error_len().is_none() => labelled("text/plain"),
        // Probably a legacy Windows or Unix encoding.
        Err(_) => "text/plain; charset=windows-1252".into(),
    }
}

fn begins_with_word(head: &[u8], word: &str) -> bool {
    head.trim_ascii_start().split_at_checked(word.len()).is_some_and(|(first, rest)| {
        first.eq_ignore_ascii_case(word.as_bytes()) && rest.first().is_some_and(u8::is_ascii_whitespace)
    })
}

/// The media type of an MPEG-4 container, by its brand. New brands appear every year, so unknown ones count
/// as video.
fn mpeg4_type(head: &[u8]) -> Option<&'static str> {
    let brand = head.strip_prefix(&[0]).and_then(|head| head.get(3..)?.strip_prefix(b"ftyp")?.get(..4))?;
    Some(match brand {
        [b'3', b'g', b'2', _] => "video/3gpp2",
        [b'3', b'g', ..] => "video/3gpp",
        b"qt  " => "video/quicktime",
        b"M4B " | b"M4P " | b"F4A " | b"F4B " => "audio/mp4",
        _ => "video/mp4",
    })
}

/// Whether the first element is `svg`, after any declaration, comments and doctype.
fn is_svg(head: &[u8]) -> bool {
    let mut rest = head.trim_ascii_start();
    loop {
        let end: &[u8] = match rest {
            [b'<', b'?', ..] => b"?>",
            [b'<', b'!', b'-', b'-', ..] => b"-->",
            [b'<', b'!', ..] => b">",
            _ => break,
        };
        let Some(at) = rest.find(end) else { return false };
        rest = rest[at + end.len()..].trim_ascii_start();
    }
    let name = rest.strip_prefix(b"<svg");
    name.and_then(|rest| rest.first()).is_some_and(|next| next.is_ascii_whitespace() || b">/".contains(next))
}

/// Whether the text is a JSON object or array or, unless `whole`, the start of one.
fn is_json(text: &str, whole: bool) -> bool {
    if !text.trim_ascii_start().starts_with(['{', '[']) {
        return false;
    }
    match serde_json::from_str::<serde::de::IgnoredAny>(text) {
        Ok(_) => true,
        Err(error) => !whole && error.is_eof(),
    }
}

/// Adds a charset to text types, except HTML, which declares its own.
fn labelled(media: &str) -> String {
    match media {
        "text/html" => media.into(),
        text if text.starts_with("text/") => format!("{text}; charset=utf-8"),
        other => other.into(),
    }
}

/// Whether a browser would run scripts in content of this type.
pub(crate) fn is_active(media: &str) -> bool {
    let media = media.split(';').next().unwrap_or("").trim();
    media == "text/html" || media == "image/svg+xml" || media.ends_with("/xml") || media.ends_with("+xml")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_known_by_name_or_content() {
        for (name, media) in [
            ("index.html", "text/html"),
            ("a.css", "text/css; charset=utf-8"),
            ("a.js", "text/javascript; charset=utf-8"),
            ("a.json", "application/json"),
            ("a.M4A", "audio/mp4"),
            ("a.ts", "video/mp2t"),
            ("a.JPG", "image/jpeg"),
            ("a.tar.gz", "application/gzip"),
        ] {
            assert_eq!(by_name(name.as_bytes()).as_deref(), Some(media), "{name}");
        }
        assert_eq!((by_name(b"noname"), by_name(b"a.nosuch"), by_name(b"\xe9.txt")), (None, None, None));
        for (content, media) in [
            (&b"hello\n"[..], "text/plain; charset=utf-8"),
            (b"", "text/plain; charset=utf-8"),
            (b"{\"a\": 1}\n", "application/json"),
            (b"{not json}", "text/plain; charset=utf-8"),
            (b"<!DOCTYPE html><p>", "text/html"),
            (b"\x89PNG\r\n\x1a\n", "image/png"),
            (b"\x00\x01\x02", "application/octet-stream"),
            (b"\xef\xbb\xbf<html>", "text/html"),
            (b"\xff\xfeh\0i\0", "text/plain; charset=utf-16le"),
            (b"Caf\xe9", "text/plain; charset=windows-1252"),
            (b"<svg xmlns=\"http://www.w3.org/2000/svg\"/>", "image/svg+xml"),
            (
                b"\xef\xbb\xbf<?xml version=\"1.0\"?>\n<!-- drawn -->\n<!DOCTYPE svg PUBLIC \"x\">\n<svg>",
                "image/svg+xml",
            ),
            (b"<?xml version=\"1.0\"?><a><svg/></a>", "text/xml; charset=utf-8"),
            (b"\0\0\0\x1cftypXAVC\x01\0", "video/mp4"),
            (b"\0\0\0\x1cftypcmfc\0\0", "video/mp4"),
            (b"\0\0\0\x1cftyp3gp4\0\0", "video/3gpp"),
            (b"\0\0\0\x1cftypM4A \0\0", "audio/mp4"),
            (b"\0\0\0\x1cftypqt  \0\0", "video/quicktime"),
        ] {
            assert_eq!(by_content(content, true), media, "{}", content.escape_ascii());
        }
        assert_eq!(by_content("K\u{e4}".as_bytes().split_at(2).0, false), "text/plain; charset=utf-8");
        assert_eq!(by_content(b"{\"a\": [1, 2", false), "application/json");
        assert!(
            is_active("text/html") && is_active("image/svg+xml") && !is_active("text/plain; charset=utf-8")
        );
    }
}
