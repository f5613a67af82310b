//! One page of a folder or a search in a chosen order, with folders first.
//!
//! The tree is stored by name only, so each page reads all entries and keeps the first few. It must never:
//! hold more than a page. A page ends with the sort key of its last entry, so the next one neither skips nor
//! repeats when entries come and go.

use crate::query::Query;
use crate::serving::category::extension;
use data_encoding::BASE64URL_NOPAD;
use futures::stream::{BoxStream, TryStreamExt as _};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::search::simplified;
use pinfold_state::tree::{Entry, Node};
use std::collections::BTreeMap;

/// Most entries of a page.
const MAX_PAGE: usize = 5_000;
/// Bytes of memory for an entry of a page, with its key.
const ENTRY: usize = 1_536;
/// Bytes of a sort key that come before those of any letter.
const END: u8 = 0;
const DOT: u8 = 1;
const PUNCTUATION: u8 = 2;
const NUMBER: u8 = 3;

#[derive(Clone, Copy)]
enum SortColumn {
    Name,
    Date,
    Size,
    Type,
}

pub(super) struct PageRequest {
    column: SortColumn,
    is_reversed: bool,
    after: Vec<u8>,
    limit: usize,
}

pub(super) struct SortedPage {
    pub(super) entries: Vec<(String, Node)>,
    /// Entries on all pages.
    pub(super) count: u64,
    /// The value of `after` for the next page, if there is one.
    pub(super) next: Option<String>,
}

impl PageRequest {
    /// `None` unless the query has `sort`.
    pub(super) fn of(query: &Query) -> Result<Option<PageRequest>> {
        let column = match query.get("sort") {
            None => return Ok(None),
            Some("name") => SortColumn::Name,
            Some("date") => SortColumn::Date,
            Some("size") => SortColumn::Size,
            Some("type") => SortColumn::Type,
            Some(other) => {
                return Err(Error::invalid(format!("sort={other} must be name, date, size or type")))
            }
        };
        let limit = query.number("limit")?.unwrap_or(MAX_PAGE);
        if !(1..=MAX_PAGE).contains(&limit) {
            return Err(Error::invalid(format!(
                "a sorted listing has 1 to {MAX_PAGE} entries on a page: set limit accordingly, and continue with after"
            )));
        }
        let after =
            BASE64URL_NOPAD.decode(query.get("after").unwrap_or_default().as_bytes()).map_err(|_| {
                Error::invalid("parameter after invalid: pass the field next of the previous page")
            })?;
        Ok(Some(PageRequest { column, is_reversed: query.flag("reverse", false)?, after, limit }))
    }

    /// Bytes that a full page takes.
    pub(super) fn memory(&self) -> usize {
        self.limit * ENTRY
    }

    /// No key is a prefix of another, so inverting their bytes reverses their order.
    fn key(&self, entry: &Entry) -> Vec<u8> {
        let mut key = vec![u8::from(!entry.is_folder())];
        match self.column {
            SortColumn::Date => key.extend(entry.modified.abs_diff(i64::MIN).to_be_bytes()),
            SortColumn::Size => key.extend(entry.size.to_be_bytes()),
            SortColumn::Type if !entry.is_folder() => push_name(&mut key, extension(&entry.name)),
            SortColumn::Type | SortColumn::Name => {}
        }
        push_name(&mut key, &entry.name);
        key.extend(entry.id.to_be_bytes());
        if self.is_reversed {
            key[1..].iter_mut().for_each(|byte| *byte = !*byte);
        }
        key
    }

    pub(super) async fn select(&self, mut all: BoxStream<'_, Result<(String, Node)>>) -> Result<SortedPage> {
        let (mut first, mut count, mut has_more) = (BTreeMap::new(), 0, false);
        while let Some((name, node)) = all.try_next().await? {
            count += 1;
            let key = self.key(&node);
            if key > self.after {
                first.insert(key, (name, node));
            }
            if first.len() > self.limit {
                first.pop_last();
                has_more = true;
            }
        }
        let next = first.keys().next_back().filter(|_| has_more).map(|key| BASE64URL_NOPAD.encode(key));
        Ok(SortedPage { entries: first.into_values().collect(), count, next })
    }
}

/// Appends a name as people sort it: without regard to case and accents, 2 before 10, and `a.txt` before
/// `a (2).txt`.
pub(super) fn push_name(key: &mut Vec<u8>, name: &str) {
    let name = simplified(name);
    for run in name.as_bytes().chunk_by(|one, next| one.is_ascii_digit() && next.is_ascii_digit()) {
        match run[0] {
            b'0'..=b'9' => {
                let digits = &run[run.iter().take_while(|digit| **digit == b'0').count()..];
                key.extend([NUMBER, u8::try_from(digits.len()).unwrap_or(u8::MAX)]);
                key.extend(digits);
            }
            b'.' => key.push(DOT),
            letter @ (b'a'..=b'z' | 0x80..) => key.push(letter),
            other => key.extend([PUNCTUATION, other]),
        }
    }
    key.push(END);
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream::{self, StreamExt as _};
    use pinfold_base::runtime::block_on;
    use pinfold_state::tree::{EntryKind, Folder};

    /// A name that ends with a slash is a folder's.
    fn folder(entries: &[(&str, i64, u64)]) -> Vec<(String, Node)> {
        let node = |(id, &(name, modified, size)): (u64, &(&str, i64, u64))| {
            let body =
                if name.ends_with('/') { EntryKind::Folder(Folder::default()) } else { EntryKind::File };
            let entry = Entry { size, ..Entry::new(id, name.trim_end_matches('/'), body, modified) };
            (name.to_owned(), Node { folder: 0, key: Vec::new(), entry: Box::new(entry) })
        };
        (0..).zip(entries).map(node).collect()
    }

    fn page(all: &[(String, Node)], query: &str) -> (Vec<String>, u64, Option<String>) {
        let request =
            PageRequest::of(&Query::parse(query).expect("a query")).expect("valid").expect("sorted");
        let page =
            block_on(request.select(stream::iter(all.iter().cloned().map(Ok)).boxed())).expect("a page");
        (page.entries.into_iter().map(|(name, _)| name).collect(), page.count, page.next)
    }

    #[test]
    fn names_are_sorted_as_people_expect() {
        let sorted = [
            "zoo/",
            ".hidden",
            "_draft",
            "0",
            "2",
            "007",
            "10",
            "18446744073709551616",
            "a",
            "a.txt",
            "a (2).txt",
            "a (10).txt",
            "Äpfel",
            "apple",
            "Banana",
            "éclair",
            "IMG_9.jpg",
            "img_10.jpg",
            "Zebra",
            "Ωmega",
        ];
        let all = folder(&sorted.iter().rev().map(|name| (*name, 0, 0)).collect::<Vec<_>>());
        assert_eq!(page(&all, "sort=name").0, sorted);
        let mut reversed = sorted;
        reversed[1..].reverse();
        assert_eq!(page(&all, "sort=name&reverse=true").0, reversed, "folders stay first");
    }

    #[test]
    fn each_column_has_its_order() {
        let all =
            folder(&[("a.txt", 5, 300), ("b.JPG", -5, 2), ("c", 9, 2), ("d.jpg", 0, 10), ("e.x/", 99, 999)]);
        for (query, sorted) in [
            ("sort=date", ["e.x/", "b.JPG", "d.jpg", "a.txt", "c"]),
            ("sort=date&reverse=true", ["e.x/", "c", "a.txt", "d.jpg", "b.JPG"]),
            ("sort=size", ["e.x/", "b.JPG", "c", "d.jpg", "a.txt"]),
            ("sort=type", ["e.x/", "c", "b.JPG", "d.jpg", "a.txt"]),
        ] {
            assert_eq!(page(&all, query).0, sorted, "{query}");
        }
    }

    #[test]
    fn pages_have_every_entry_once_while_earlier_ones_go() {
        for order in ["sort=date", "sort=name&reverse=true"] {
            let mut all = folder(&["a", "A", "á", "01", "1", "b/", "c", "d"].map(|name| (name, 0, 0)));
            let (whole, count, next) = page(&all, order);
            assert_eq!((count, next), (8, None));
            let (mut seen, mut after) = (Vec::new(), Some(String::new()));
            while let Some(key) = after {
                let (names, _, next) = page(&all, &format!("{order}&limit=2&after={key}"));
                assert_eq!(names.len(), 2);
                all.retain(|(name, _)| *name != names[1]);
                seen.extend(names);
                after = next;
            }
            assert_eq!(seen, whole);
        }
    }

    #[test]
    fn a_wrong_request_is_refused() {
        for query in ["sort=age", "sort=name&limit=0", "sort=name&limit=5001", "sort=name&after=!"] {
            assert!(PageRequest::of(&Query::parse(query).expect("a query")).is_err(), "{query}");
        }
    }
}
