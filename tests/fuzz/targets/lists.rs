//! Fuzzes the reader of pin lists, in all the formats that it accepts.

use bytes::Bytes;
use pinfold_base::input::pins::{ListEntry, PinListReader};
use testkit::fuzz::{pieces, Input};

/// Parses a list that arrives in these pieces. Returns `None` if it is not text.
fn entries(pieces: Vec<Bytes>) -> Option<Vec<ListEntry>> {
    let (mut list, mut all) = (PinListReader::default(), Vec::new());
    for piece in pieces {
        list.push(piece).ok()?;
        all.extend(std::iter::from_fn(|| list.next_entry()));
    }
    list.end().ok()?;
    all.extend(std::iter::from_fn(|| list.next_entry()));
    Some(all)
}

/// Parses arbitrary bytes as a list. The result must not depend on how the input is split, entries must come
/// in line order, and the pins must round-trip.
pub(super) fn lists(data: &[u8]) {
    let mut input = Input(data);
    let (seed, text) = (input.byte(), input.rest());
    let whole = entries(vec![Bytes::copy_from_slice(text)]);
    let torn = entries(pieces::<pinfold_base::Error>(text, seed).into_iter().flatten().collect());
    assert_eq!(torn, whole);
    let whole = whole.unwrap_or_default();
    // An unterminated list is reported last, but with the number of the line where it begins.
    let in_order = |pair: &[ListEntry]| {
        pair[0].line() <= pair[1].line() || matches!(pair[1], ListEntry::Bad { fatal: true, .. })
    };
    assert!(whole.windows(2).all(in_order), "{whole:?}");
    let (mut plain, mut pins) = (String::new(), Vec::new());
    for entry in &whole {
        match entry {
            ListEntry::Pin { pin, .. } => {
                let is_direct = pin.direct == Some(true);
                let (what, kind) = (pin.what.escaped(), if is_direct { "direct" } else { "recursive" });
                // Write it as an `ipfs://…` URL, in which a space in a name is escaped and cannot split the
                // line.
                plain.push_str(&format!("{} {kind}\n", what[1..].replacen('/', "://", 1)));
                pins.push((pin.what.clone(), is_direct));
            }
            ListEntry::Note { text, .. } => assert!(text.len() < 1_000, "{text}"),
            ListEntry::Bad { why, .. } => assert!(!why.is_empty() && why.len() < 1_000, "{why}"),
            // Whether the brackets match is left to the code that parses the object.
            ListEntry::Object { bytes, .. } => {
                assert!(bytes.starts_with(b"{") && bytes.ends_with(b"}") || bytes.ends_with(b"]"))
            }
        }
    }
    let again = entries(vec![plain.into()]).expect("text");
    let again = again.into_iter().map(|entry| match entry {
        ListEntry::Pin { pin, .. } => (pin.what, pin.direct == Some(true)),
        other => panic!("{other:?} is no pin any more"),
    });
    assert_eq!(again.collect::<Vec<_>>(), pins);
}
