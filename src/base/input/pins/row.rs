//! Parses a line that is neither JSON nor a table row: CIDs and the text around them.

use super::ListedPin;
use crate::clock::Timestamp;
use crate::input::content::{exact_cid, split_name, ContentPath};

/// A word is probably meant as a CID if it has one of these prefixes, or is longer than any real word. Common
/// CIDs have at least 46 characters.
const CID_PREFIXES: [&str; 6] = ["Qm", "bafy", "bafk", "bafz", "k51q", "k2k4"];
const SHORT: usize = 8;
const LONG: usize = 32;
/// Separators between CIDs on one line.
const SEPARATORS: [char; 4] = [',', ';', '|', '\t'];
const BULLETS: [&str; 10] = ["- ", "* ", "+ ", "• ", "· ", "– ", "— ", "[ ] ", "[x] ", "[X] "];
const COMMENTS: [&str; 3] = ["#", "//", "```"];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ParsedRow {
    Pins(Vec<ListedPin>),
    /// A comment, or what belongs to the line before.
    Nothing,
    /// Text with nothing resembling a CID. Before the first pin, it is a title.
    Text,
    /// A quoted cell continues on the next line.
    Open,
    /// Why the line is not a pin, as a sentence fragment.
    Bad(String),
}

pub(super) fn read(line: &str) -> ParsedRow {
    // Long lists are mostly bare CIDs.
    if line.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        if let Ok(cid) = exact_cid(line) {
            return ParsedRow::Pins(vec![ContentPath::from(cid).as_pinned().into()]);
        }
    }
    let (text, is_quoted) = undecorated(line.trim());
    let is_rule = |c: char| SEPARATORS.contains(&c) || "-=*_:~ ".contains(c);
    if text.chars().all(is_rule) || text.starts_with("sep=") || is_quoted && is_status(text) {
        return ParsedRow::Nothing;
    }
    let words =
        || text.split(|c: char| c.is_whitespace() || SEPARATORS.contains(&c)).filter(|word| !word.is_empty());
    let all: Option<Vec<ListedPin>> = words().map(|word| reference(word).map(ListedPin::from)).collect();
    if let Some(pins) = all {
        return ParsedRow::Pins(pins);
    }
    if let Some(row) = beside(text) {
        return row;
    }
    if let Some(path) = reference(text) {
        return ParsedRow::Pins(vec![path.into()]);
    }
    let is_meant = words().any(is_meant_as_cid);
    if COMMENTS.iter().any(|comment| text.starts_with(comment)) || is_quoted && !is_meant {
        ParsedRow::Nothing
    } else if words().any(|word| reference(word).is_some()) {
        ParsedRow::Bad("its CID does not come first: write the CID, followed by its name".into())
    } else if is_meant {
        ParsedRow::Bad("its CID is not valid: it may have been cut off".into())
    } else {
        ParsedRow::Text
    }
}

/// Strips e-mail quoting, bullets and numbering. Also returns whether the line was quoted.
fn undecorated(line: &str) -> (&str, bool) {
    let mut text = line.trim_start_matches(['>', ' ', '\t']);
    let is_quoted = text.len() < line.len();
    while let Some(rest) = BULLETS.iter().find_map(|bullet| text.strip_prefix(bullet)) {
        text = rest.trim_start();
    }
    // `1.`, `2)`, `(3)`
    let behind = text.trim_start_matches('(').trim_start_matches(|c: char| c.is_ascii_digit());
    match behind.strip_prefix(['.', ')']) {
        Some(rest) if behind.len() < text.len() && rest.starts_with(char::is_whitespace) => {
            (rest.trim_start(), is_quoted)
        }
        _ => (text, is_quoted),
    }
}

/// Whether this is a per-peer line of `status` output: `> attic : PINNED | …`.
fn is_status(text: &str) -> bool {
    let status = text.split_once(" : ").and_then(|(_, status)| status.split([' ', ':']).next());
    status
        .is_some_and(|status| status.len() > 1 && status.chars().all(|c| c.is_ascii_uppercase() || c == '_'))
}

/// Parses a CID followed by a name or by a program's output.
fn beside(text: &str) -> Option<ParsedRow> {
    if let Some((name, path)) =
        text.strip_prefix('[').and_then(|link| link.strip_suffix(')')?.split_once("]("))
    {
        // A link in Markdown.
        return Some(ParsedRow::Pins(vec![ListedPin { name: some(name), ..reference(path)?.into() }]));
    }
    let text = ["added ", "pinned "].iter().find_map(|verb| text.strip_prefix(verb)).unwrap_or(text);
    let (first, rest) = match text.split_once(char::is_whitespace) {
        Some((first, rest)) if !first.contains('/') || is_web(first) || ContentPath::parse(text).is_err() => {
            (first, rest.trim())
        }
        // A path below a CID may contain spaces.
        _ => (text, ""),
    };
    let pin = ListedPin::from(reference(first.trim_end_matches(':'))?);
    if let Some(cells) = rest.strip_prefix('|') {
        return Some(printed(pin, cells).unwrap_or_else(ParsedRow::Bad));
    }
    if rest.split_whitespace().any(|word| reference(word).is_some()) {
        return Some(ParsedRow::Bad(
            "it has several CIDs and a name: write each CID in a line of its own".into(),
        ));
    }
    let (word, name) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
    Some(match ListedMode::read(word) {
        Some(ListedMode::Indirect) => ParsedRow::Nothing,
        Some(ListedMode::Pinned { direct }) => {
            ParsedRow::Pins(vec![ListedPin { name: some(name), direct: Some(direct), ..pin }])
        }
        None => ParsedRow::Pins(vec![ListedPin { name: some(rest.trim_start_matches("- ")), ..pin }]),
    })
}

/// Parses what `pin ls` and `status` print after a CID:
/// `name | PIN | Repl. Factor: 2--3 | … | Exp: 2030-01-02 03:04:05 | …`.
fn printed(pin: ListedPin, cells: &str) -> Result<ParsedRow, String> {
    let cells: Vec<&str> = cells.split(" | ").map(str::trim).collect();
    let Some(kind) =
        cells.iter().position(|cell| matches!(*cell, "PIN" | "PIN-DIRECT") || cell.ends_with("-PIN"))
    else {
        return Ok(ParsedRow::Pins(vec![ListedPin {
            name: some(cells.join(" | ").trim_end_matches(':')),
            ..pin
        }]));
    };
    if !cells[kind].starts_with("PIN") {
        return Err("it is a part of sharded content, which only `state export` has as a whole".into());
    }
    let field = |what: &str| cells[kind..].iter().find_map(|cell| cell.strip_prefix(what));
    let (fewest, most) = match field("Repl. Factor: ") {
        None => (None, None),
        Some(factors) => {
            let (fewest, most) = factors.split_once("--").unwrap_or((factors, factors));
            let number =
                |text: &str| text.parse::<i32>().map_err(|_| format!("\"{text}\" is not a number of copies"));
            (Some(number(fewest)?), Some(number(most)?))
        }
    };
    Ok(ParsedRow::Pins(vec![ListedPin {
        name: some(&cells[..kind].join(" | ")),
        direct: Some(cells[kind] == "PIN-DIRECT"),
        replication_min: fewest,
        replication_max: most,
        expire_at: field("Exp: ").map(time).transpose()?.flatten(),
        ..pin
    }]))
}

/// A pin's type in the output of `ipfs pin ls`.
pub(super) enum ListedMode {
    Pinned {
        direct: bool,
    },
    /// Kept only as part of another pin.
    Indirect,
}

impl ListedMode {
    pub(super) fn read(word: &str) -> Option<ListedMode> {
        match word.to_ascii_lowercase().as_str() {
            "recursive" | "recursively" => Some(ListedMode::Pinned { direct: false }),
            "direct" | "directly" => Some(ListedMode::Pinned { direct: true }),
            "indirect" => Some(ListedMode::Indirect),
            _ => None,
        }
    }
}

fn some(name: &str) -> Option<String> {
    Some(name.trim()).filter(|name| !name.is_empty()).map(str::to_owned)
}

/// Parses a word or cell that contains only a CID or path, in any form that `pin add` accepts.
pub(super) fn reference(text: &str) -> Option<ContentPath> {
    let path = ContentPath::parse(text).ok()?;
    let says_more =
        text.trim().contains(char::is_whitespace) && is_web(text) || !split_name(text.trim()).1.is_empty();
    (!says_more).then(|| path.as_pinned())
}

/// Whether this is a URL, which cannot contain spaces.
fn is_web(text: &str) -> bool {
    text.contains("://")
}

/// Whether a word was meant to be a CID, or a path below one, even if it is truncated.
pub(super) fn is_meant_as_cid(word: &str) -> bool {
    // Require a digit or capital, to exclude `Qmail` and long ordinary words.
    let is_random = |text: &str| text.contains(|c: char| c.is_ascii_digit() || c.is_ascii_uppercase());
    word.split('/').any(|part| {
        let begins = CID_PREFIXES.iter().filter_map(|start| part.strip_prefix(start)).any(is_random);
        let is_long =
            part.len() >= LONG && part.chars().all(|c| c.is_ascii_alphanumeric()) && is_random(part);
        is_long || begins && part.len() >= SHORT
    })
}

/// A time as programs and spreadsheets write it, in UTC; `None` for never.
///
/// # Errors
/// The reason, as a sentence fragment.
pub(super) fn time(text: &str) -> Result<Option<Timestamp>, String> {
    if ["", "∞", "never"].contains(&text) {
        return Ok(None);
    }
    let time = crate::input::value::date(text).map(|date| date.start());
    let time = time.ok_or_else(|| format!("\"{text}\" is not a time like 2030-01-02 03:04:05"))?;
    Ok(Some(time).filter(|time| !time.is_zero()))
}
