//! CIDs and paths to content, in whatever form they were copied.
//!
//! People paste them from chats, browsers, tables and other programs' output: with surrounding whitespace or
//! quotes, as `ipfs://…` or a gateway URL, in the wrong case, or followed by a name. All of these are
//! accepted. Escapes are decoded only where the form is unambiguous: `%20` is a space in a URL, but part of
//! the name in a path.

use super::{percent, raw};
use crate::advice::here;
use crate::error::{Error, Result};
use bstr::{BStr, BString};
use cid::{multibase, Cid};
use std::fmt;

/// Maximum length of a CID as text, enough for the longest CID in base 2.
const MAX_TEXT: usize = 1_200;
/// Longest path, bytes.
const MAX_PATH: usize = 4_096;
/// Most names in one path.
const MAX_NAMES: usize = 256;
/// Multicodec of a public key. Such a CID identifies an IPNS name or a peer.
pub const LIBP2P_KEY: u64 = 0x72;
/// Delimiters that may surround a pasted CID.
const QUOTES: [(char, char); 8] = [
    ('"', '"'),
    ('\'', '\''),
    ('`', '`'),
    ('<', '>'),
    ('(', ')'),
    ('\u{201c}', '\u{201d}'),
    ('\u{201e}', '\u{201c}'),
    ('\u{ab}', '\u{bb}'),
];

/// Where a path begins.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ContentRoot {
    /// `/ipfs/<cid>`
    Ipfs(Cid),
    /// `/ipld/<cid>`
    Ipld(Cid),
    /// `/ipns/<name>`, whose content changes with time.
    Ipns(String),
}

/// A path to content: a root, and the names below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContentPath {
    pub root: ContentRoot,
    /// Path components, which need not be valid UTF-8.
    pub names: Vec<BString>,
}

/// Why a text is not a content path. Each API adds its own prefix to the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathError {
    /// The root is missing.
    Short,
    /// `/something/…`
    Namespace(String),
    /// Why the root is not a valid CID.
    Cid(String),
    /// `.` or `..`
    Name(String),
    Long(String),
}

impl fmt::Display for PathError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PathError::Short => f.write_str("path does not have enough components"),
            PathError::Namespace(name) => write!(f, "unknown namespace: {name:?}"),
            PathError::Cid(why) | PathError::Long(why) => f.write_str(why),
            PathError::Name(name) => write!(f, "\"{name}\" is not a valid name in a folder"),
        }
    }
}

impl From<Cid> for ContentPath {
    fn from(cid: Cid) -> Self {
        ContentPath { root: ContentRoot::Ipfs(cid), names: Vec::new() }
    }
}

impl ContentPath {
    /// Reads a path, or a CID alone.
    pub fn parse(text: &str) -> std::result::Result<ContentPath, PathError> {
        let bare = unwrapped(text);
        if bare.len() > MAX_PATH {
            return Err(PathError::Long(format!("it is longer than {MAX_PATH} bytes")));
        }
        let (first, _) = split_name(bare);
        if let Ok(cid) = loose_cid(first) {
            return Ok(cid.into());
        }
        let names = match web(bare) {
            Some(names) => names,
            None if bare.contains("://") => {
                return Err(PathError::Cid("it is an address without a CID".into()))
            }
            None => bare.split('/').map(raw::bytes).filter(|name| !name.is_empty()).collect(),
        };
        let mut names = names.into_iter();
        let mut root = names.next().ok_or(PathError::Short)?.to_string();
        let mut space = "ipfs".to_owned();
        // `/ipfs/<cid>`, or the same without its first slash.
        if bare.starts_with('/') || ["ipfs", "ipns", "ipld"].contains(&root.as_str()) {
            space = root;
            root = names.next().ok_or(PathError::Short)?.to_string();
        }
        let cid = |root: &str| loose_cid(root).map_err(|e| PathError::Cid(e.message().to_owned()));
        let root = match space.as_str() {
            "ipfs" => ContentRoot::Ipfs(cid(&root)?),
            "ipld" => ContentRoot::Ipld(cid(&root)?),
            "ipns" => ContentRoot::Ipns(root),
            _ => return Err(PathError::Namespace(space)),
        };
        let names: Vec<BString> = names.collect();
        if let Some(odd) = names.iter().find(|name| [&b"."[..], b".."].contains(&name.as_slice())) {
            return Err(PathError::Name(odd.to_string()));
        }
        if names.len() > MAX_NAMES {
            return Err(PathError::Long(format!("it has more than {MAX_NAMES} components")));
        }
        Ok(ContentPath { root, names })
    }

    pub fn root_cid(&self) -> Option<Cid> {
        match self.root {
            ContentRoot::Ipfs(cid) | ContentRoot::Ipld(cid) => Some(cid),
            ContentRoot::Ipns(_) => None,
        }
    }

    /// Treats a key's CID as an IPNS name, which must be resolved. Other paths are unchanged.
    #[must_use]
    pub fn as_pinned(self) -> ContentPath {
        match self.root {
            ContentRoot::Ipfs(cid) if is_key(&cid) => {
                ContentPath { root: ContentRoot::Ipns(cid.to_string()), names: self.names }
            }
            _ => self,
        }
    }

    /// The last component, used as the name of a download.
    pub fn last(&self) -> BString {
        self.names.last().cloned().unwrap_or_else(|| match &self.root {
            ContentRoot::Ipfs(cid) | ContentRoot::Ipld(cid) => cid.to_string().into(),
            ContentRoot::Ipns(name) => name.as_str().into(),
        })
    }

    /// The path, percent-encoded for a URL.
    pub fn escaped(&self) -> String {
        let escape = |name: &BString| format!("/{}", percent::encode(name));
        self.root_text() + &self.names.iter().map(escape).collect::<String>()
    }

    fn root_text(&self) -> String {
        match &self.root {
            ContentRoot::Ipfs(cid) => format!("/ipfs/{cid}"),
            ContentRoot::Ipld(cid) => format!("/ipld/{cid}"),
            ContentRoot::Ipns(name) => format!("/ipns/{}", percent::encode(name.as_bytes())),
        }
    }
}

impl fmt::Display for ContentPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.root_text())?;
        self.names.iter().try_for_each(|name| write!(f, "/{}", BStr::new(name)))
    }
}

/// A CID alone, in any form that [`ContentPath::parse`] takes.
///
/// # Errors
/// [`crate::Kind::Invalid`], with Go's wording: `invalid cid: …`.
pub fn cid(text: &str) -> Result<Cid> {
    let plain = loose_cid(unwrapped(text));
    if plain.is_ok() {
        return plain;
    }
    match ContentPath::parse(text) {
        Ok(path) if !path.names.is_empty() => Err(Error::invalid(here(format!(
            "invalid cid: {path} is a path below a CID, but this needs a CID: `pinfold ls` shows the CID of each entry"
        )))),
        Ok(path) => path.root_cid().map_or(plain, Ok),
        Err(_) => plain,
    }
}

/// Whether a CID identifies a key (an IPNS name or a peer) instead of content.
pub fn is_key(cid: &Cid) -> bool {
    cid.codec() == LIBP2P_KEY
}

/// Refuses the CID of a key where content is wanted.
pub fn must_be_content(cid: &Cid) -> Result<()> {
    match is_key(cid) {
        false => Ok(()),
        true => Err(Error::invalid(format!(
            "{cid} is an IPNS name, not content: pin the path /ipns/{cid}, which is looked up then, or the CID that it \
             stands for"
        ))),
    }
}

/// Splits a CID from the text that follows it in a pin list: `Qm… recursive`, `bafy… holiday photos`.
pub fn split_name(text: &str) -> (&str, &str) {
    match text.split_once(|c: char| c.is_whitespace()) {
        Some((first, rest)) if !first.contains('/') => (first, rest.trim()),
        _ => (text, ""),
    }
}

/// The components of a path, skipping empty ones and `.`, and resolving `..`.
pub fn names(path: &str) -> Vec<&str> {
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            name => names.push(name),
        }
    }
    names
}

/// Parses a CID strictly, as the specification defines it.
///
/// # Errors
/// [`crate::Kind::Invalid`], with Go's wording: `invalid cid: …`.
pub fn exact_cid(text: &str) -> Result<Cid> {
    /// First letters of the bases that a CID can be written in.
    const BASES: &str = "\u{0}079bBcCfFhkKmMtTuUvVzZ\u{1F680}";
    if text.len() > MAX_TEXT {
        return Err(Error::invalid("invalid cid: cid too long"));
    }
    let parsed = match multibase::decode(text) {
        Ok((_, bytes)) => {
            let mut rest = bytes.as_slice();
            let cid = Cid::read_bytes(&mut rest);
            if cid.is_ok() && !rest.is_empty() {
                return Err(Error::invalid("invalid cid: trailing bytes in data buffer passed to cid Cast"));
            }
            cid
        }
        // Either a CIDv0 (`Qm…`), which has no multibase prefix, or not a CID.
        Err(_) => text.parse(),
    };
    parsed.map_err(|error| {
        Error::invalid(match text.chars().next() {
            _ if text.len() < 2 => "invalid cid: cid too short".to_owned(),
            Some(base) if !BASES.contains(base) && !text.starts_with("Qm") => {
                "invalid cid: selected encoding not supported".to_owned()
            }
            _ => format!("invalid cid: {error}"),
        })
    })
}

/// Parses a CID, tolerating trailing punctuation and, where the base allows, the wrong case.
fn loose_cid(text: &str) -> Result<Cid> {
    let exact = exact_cid(text);
    if exact.is_ok() {
        return exact;
    }
    // Bases 32, 36 and 16 are case-insensitive, so undo any automatic capitalisation.
    if text.starts_with(['b', 'B', 'k', 'K', 'f', 'F']) {
        if let Ok(cid) = exact_cid(&text.to_ascii_lowercase()) {
            return Ok(cid);
        }
    }
    // Punctuation from the end of a sentence or cell.
    if let Some(Ok(cid)) = text.strip_suffix([',', ';', '.']).map(exact_cid) {
        return Ok(cid);
    }
    let one_case = text.to_ascii_lowercase() == text || text.to_ascii_uppercase() == text;
    if one_case && text.len() == 46 && text.get(..2).is_some_and(|qm| qm.eq_ignore_ascii_case("qm")) {
        return Err(Error::invalid(
            "invalid cid: it is all lower case, but a CID starting with Qm needs its capital letters: copy it again",
        ));
    }
    exact
}

/// Strips whitespace, invisible characters and quotes from around a pasted text.
fn unwrapped(text: &str) -> &str {
    // Browsers and editors add zero-width characters.
    let blank = |c: char| c.is_whitespace() || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}');
    let mut bare = text.trim_matches(blank);
    while let Some(inner) =
        QUOTES.iter().find_map(|(open, close)| bare.strip_prefix(*open)?.strip_suffix(*close))
    {
        bare = inner.trim_matches(blank);
    }
    bare
}

/// The parts of `ipfs://…`, or of a gateway's address, with the namespace in front; `None` for anything else.
fn web(text: &str) -> Option<Vec<BString>> {
    let (scheme, rest) = match text.split_once("://") {
        Some((scheme, rest)) => (scheme.to_ascii_lowercase(), rest),
        None => match text.strip_prefix("dweb:/") {
            Some(rest) => (String::new(), rest),
            // A browser leaves the scheme out of what it shows.
            None if text.split(['/', '?']).nth(1).is_some_and(is_space)
                && text.split('/').next()?.contains('.') =>
            {
                ("https".to_owned(), text)
            }
            None => return None,
        },
    };
    let path = rest.split(['?', '#']).next()?;
    let (host, below) = path.split_once('/').unwrap_or((path, ""));
    let (space, path) = match scheme.as_str() {
        "" => (None, path.to_owned()),
        // `ipfs://ipfs/CID` is common in the metadata of NFTs.
        "ipfs" | "ipns" if is_space(host) && !below.is_empty() => (None, path.to_owned()),
        "ipfs" | "ipns" | "ipld" => (Some(scheme), path.to_owned()),
        "http" | "https" if below.split('/').next().is_some_and(is_space) => (None, below.to_owned()),
        "http" | "https" => {
            // <cid>.ipfs.<gateway>
            let mut labels = host.split('.');
            let (root, space) = (labels.next()?, labels.next().filter(|space| is_space(space))?);
            (Some(space.to_owned()), format!("{}/{below}", from_label(root, space)))
        }
        _ => return None,
    };
    let part =
        |part: &str| percent::decode(part.as_bytes(), false).map_or_else(|| part.into(), BString::from);
    let parts = path.split('/').filter(|part| !part.is_empty()).map(part);
    Some(space.into_iter().map(BString::from).chain(parts).collect())
}

fn is_space(word: &str) -> bool {
    ["ipfs", "ipns"].contains(&word)
}

/// Decodes a name from a subdomain gateway's DNS label: `en-wikipedia--on--ipfs-org` is
/// `en.wikipedia-on-ipfs.org`.
pub fn from_label(text: &str, space: &str) -> String {
    if space == "ipfs" || exact_cid(text).is_ok() {
        return text.to_owned();
    }
    text.split("--").map(|part| part.replace('-', ".")).collect::<Vec<_>>().join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o";
    const V1: &str = "bafkreifzjut3te7nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e";

    fn read(text: &str) -> String {
        ContentPath::parse(text).map_or_else(|odd| format!("! {odd}"), |path| path.to_string())
    }

    #[test]
    fn a_cid_is_taken_as_it_was_copied() {
        for form in [
            "{}",
            " {}\n",
            "\"{}\"",
            "'{}'",
            "<{}>",
            "\u{201c}{}\u{201d}",
            "\u{feff}{}\u{200b}",
            "`{}`",
            "{},",
            "{}.",
            "/ipfs/{}",
            "/ipfs/{}/",
            "ipfs/{}",
            "//ipfs//{}",
            "ipfs://{}",
            "IPFS://{}/",
            "dweb:/ipfs/{}",
            "https://ipfs.io/ipfs/{}",
            "http://127.0.0.1:8080/ipfs/{}?filename=a.jpg#top",
            "ipfs.io/ipfs/{}",
            "\"/ipfs/{}\"",
            "{} holiday photos",
            "{}\trecursive",
        ] {
            for text in [CID, V1] {
                let form = form.replace("{}", text);
                assert_eq!(cid(&form).map(|c| c.to_string()).expect(&form), text, "{form}");
            }
        }
        for form in [V1.to_uppercase(), V1.replacen('b', "B", 1), format!("https://{V1}.ipfs.dweb.link/")] {
            assert_eq!(cid(&form).expect(&form).to_string(), V1);
        }
    }

    #[test]
    fn a_path_keeps_its_names() {
        for (text, path) in [
            ("{}/a b/c", "/a b/c"),
            ("/ipfs/{}/100%/what?", "/100%/what?"),
            ("ipfs://{}/a%20b", "/a b"),
            ("https://ipfs.io/ipfs/{}/a%20b/c?download=true", "/a b/c"),
        ] {
            assert_eq!(read(&text.replace("{}", CID)), format!("/ipfs/{CID}{path}"), "{text}");
        }
        assert_eq!(read(&format!("https://{V1}.ipfs.localhost:8080/a/b")), format!("/ipfs/{V1}/a/b"));
        assert_eq!(read("/ipns/example.org/a"), "/ipns/example.org/a");
        assert_eq!(
            read("https://en-wikipedia--on--ipfs-org.ipns.dweb.link/wiki"),
            "/ipns/en.wikipedia-on-ipfs.org/wiki"
        );
        assert_eq!(read(&format!("/ipld/{CID}/x")), format!("/ipld/{CID}/x"));
        let odd =
            ContentPath::parse(&raw::text(&[CID.as_bytes(), b"/Caf\xe9.jpg"].concat())).expect("a path");
        assert_eq!(odd.names, [BString::from(&b"Caf\xe9.jpg"[..])]);
        assert_eq!(odd.escaped(), format!("/ipfs/{CID}/Caf%E9.jpg"));
        assert_eq!(odd.last(), &b"Caf\xe9.jpg"[..]);
        assert_eq!(ContentPath::parse(CID).expect("a CID").last(), CID);
    }

    #[test]
    fn what_names_no_content_says_why() {
        for (text, why) in [
            ("", "path does not have enough components"),
            ("/", "path does not have enough components"),
            ("/ipfs", "path does not have enough components"),
            ("nosuch", "invalid cid: selected encoding not supported"),
            ("/ipfs/nosuch", "invalid cid: selected encoding not supported"),
            ("/nosuch/x", "unknown namespace: \"nosuch\""),
            (&format!("f01551220{}00", "ab".repeat(32)), "invalid cid: trailing bytes in data buffer passed to cid Cast"),
            (&"z".repeat(3_000), "invalid cid: cid too long"),
            ("https://example.org/x", "it is an address without a CID"),
            (&format!("/ipfs/{CID}/.."), "\"..\" is not a valid name in a folder"),
            (
                &CID.to_lowercase(),
                "invalid cid: it is all lower case, but a CID starting with Qm needs its capital letters: copy it \
                 again",
            ),
        ] {
            assert_eq!(read(text), format!("! {why}"), "{text}");
        }
        for long in [format!("{CID}/{}", "x".repeat(5_000)), format!("{CID}{}", "/x".repeat(300))] {
            assert!(read(&long).starts_with("! it "), "{long}");
        }
        let error = cid(&format!("{CID}/a")).expect_err("a path");
        assert!(error.message().contains("is a path below a CID"), "{error}");
        for (text, message) in
            [("nosuch", "invalid cid: selected encoding not supported"), ("", "invalid cid: cid too short")]
        {
            assert_eq!(cid(text).expect_err(text).message(), message);
        }
    }

    #[test]
    fn the_cid_of_a_key_is_a_name() {
        let key = "k51qzi5uqu5djfj3dovgtn87qbqdambu8upiiac4mhwnlfuarea6fj09z64mm2";
        let path = ContentPath::parse(key).expect("a CID");
        assert!(path.root_cid().is_some_and(|cid| is_key(&cid)));
        assert!(matches!(path.as_pinned().root, ContentRoot::Ipns(_)));
        let content = ContentPath::parse(CID).expect("a CID");
        assert_eq!(content.clone().as_pinned(), content);
    }
}
