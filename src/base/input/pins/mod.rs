//! Lists of pins, as people and programs write them, one entry at a time.
//!
//! | form | from |
//! |---|---|
//! | CIDs, paths and links, with bullets or numbers in front and names behind | people |
//! | `Qm… recursive`, `{"Keys": {…}}`, `added Qm… name` | `ipfs` |
//! | `Qm… | name | PIN | …` | pinfold and ipfs-cluster-ctl |
//! | rows with commas, semicolons or tabs, a title and a heading above them | spreadsheets |
//! | the same with `|` | Markdown |
//! | JSON: objects, one a line or spread over many, lists, maps by CID | exports of every age, pinning services |
//!
//! No line is skipped silently. Each is one or more pins, a heading, a comment or blank, or else is rejected
//! with its line number. Lines before the first pin with nothing resembling a CID are treated as a title, and
//! reported in a note.

mod row;
mod splitter;
mod table;

pub use splitter::{folded, ListItem, MAX_ENTRY};

use crate::clock::Timestamp;
use crate::error::Result;
use crate::input::content::ContentPath;
use bstr::ByteSlice;
use bytes::Bytes;
use row::ParsedRow;
use splitter::ListSplitter;
use std::collections::VecDeque;
use table::CsvTable;

/// Lines above the first pin that can be a title and a heading.
const MAX_HEADING: usize = 16;
/// Lines that one row of a table can have.
const MAX_ROW_LINES: usize = 100;
/// Maximum characters of an invalid entry to quote in a message.
const SHOWN: usize = 64;

/// A pin as a line describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedPin {
    pub what: ContentPath,
    pub name: Option<String>,
    /// Whether the pin is direct instead of recursive.
    pub direct: Option<bool>,
    pub replication_min: Option<i32>,
    pub replication_max: Option<i32>,
    pub expire_at: Option<Timestamp>,
}

impl From<ContentPath> for ListedPin {
    fn from(what: ContentPath) -> Self {
        ListedPin {
            what,
            name: None,
            direct: None,
            replication_min: None,
            replication_max: None,
            expire_at: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListEntry {
    /// A JSON object, with its key if it was in a map.
    Object {
        /// Its first line, 1-based.
        line: u64,
        /// Its key, in a map: a CID, if it is a pin.
        key: Option<String>,
        /// The object's text, including the braces.
        bytes: Bytes,
    },
    Pin {
        /// 1-based.
        line: u64,
        pin: ListedPin,
    },
    /// A line or column that was ignored. This is not an error, but the user may have meant it to count.
    Note {
        /// 1-based.
        line: u64,
        text: String,
    },
    Bad {
        /// 1-based.
        line: u64,
        /// The reason, as a sentence fragment.
        why: String,
        /// Whether nothing after it can be read.
        fatal: bool,
    },
}

impl ListEntry {
    pub fn line(&self) -> u64 {
        match self {
            ListEntry::Object { line, .. }
            | ListEntry::Pin { line, .. }
            | ListEntry::Note { line, .. }
            | ListEntry::Bad { line, .. } => *line,
        }
    }
}

/// The number of a line, and its text.
type NumberedLine = (u64, Bytes);

/// Reads a list that arrives in chunks.
#[derive(Debug, Default)]
pub struct PinListReader {
    cutter: ListSplitter,
    /// An item that the splitter returned while a row was still open.
    behind: Option<ListItem>,
    table: Option<CsvTable>,
    /// Lines before the first pin, with what is wrong with them. Those without a fault are a title if a pin
    /// follows.
    above: Vec<(NumberedLine, Option<String>)>,
    /// Whether the title is over: a pin was found, or too many other lines.
    begun: bool,
    /// The lines of a row with an unclosed quote.
    open: Vec<NumberedLine>,
    /// Lines to parse again, after the row that they seemed to continue was rejected.
    again: VecDeque<NumberedLine>,
    ready: VecDeque<ListEntry>,
}

impl PinListReader {
    /// Feeds the next chunk.
    pub fn push(&mut self, piece: Bytes) -> Result<()> {
        self.cutter.push(piece)
    }

    /// Signals the end of the input.
    pub fn end(&mut self) -> Result<()> {
        self.cutter.end()
    }

    /// Whether the input has a JSON array or map, which distinguishes `[]` from an empty file.
    pub fn is_wrapped(&self) -> bool {
        self.cutter.is_wrapped()
    }

    /// The next entry, or `None` if more input is needed or the list has ended.
    pub fn next_entry(&mut self) -> Option<ListEntry> {
        loop {
            if let Some(entry) = self.ready.pop_front() {
                return Some(entry);
            }
            if let Some(line) = self.again.pop_front() {
                self.read(line);
                continue;
            }
            match self.behind.take().or_else(|| self.cutter.next()) {
                Some(ListItem::Plain { line, text }) => self.read((line, text)),
                Some(found) if !self.open.is_empty() => {
                    self.behind = Some(found);
                    self.close();
                }
                Some(ListItem::Object { line, key, bytes }) => {
                    self.begin(true);
                    self.ready.push_back(ListEntry::Object { line, key, bytes });
                }
                Some(ListItem::Bad { line, why, fatal }) => {
                    self.begin(false);
                    self.ready.push_back(ListEntry::Bad { line, why, fatal });
                }
                None if !self.cutter.has_ended() => return None,
                None if !self.open.is_empty() => self.close(),
                None if self.begun => return None,
                None => self.begin(false),
            }
        }
    }

    /// Reads a line, together with those of the same row that came before it.
    fn read(&mut self, line: NumberedLine) {
        self.open.push(line);
        let (line, text) = match self.open.as_slice() {
            [one] => one.clone(),
            lines => {
                let texts: Vec<&[u8]> = lines.iter().map(|(_, text)| &**text).collect();
                (lines[0].0, texts.join(&b'\n').into())
            }
        };
        let row = match text.to_str() {
            Ok(text) => self.row(text),
            Err(_) => ParsedRow::Bad("it is not UTF-8 text: save the list as UTF-8".into()),
        };
        if row == ParsedRow::Open {
            if self.open.len() >= MAX_ROW_LINES || text.len() > MAX_ENTRY {
                self.close();
            }
            return;
        }
        self.open.clear();
        match row {
            ParsedRow::Pins(pins) => {
                self.begin(true);
                self.ready.extend(pins.into_iter().map(|pin| ListEntry::Pin { line, pin }));
                let unread = self.table.as_mut().map(CsvTable::unread).unwrap_or_default();
                self.ready.extend(unread.into_iter().map(|title| ListEntry::Note {
                    line,
                    text: format!("the column {} is not used", shown(title.as_bytes())),
                }));
            }
            ParsedRow::Text => self.refuse((line, text), None),
            ParsedRow::Bad(why) => self.refuse((line, text), Some(why)),
            ParsedRow::Nothing | ParsedRow::Open => {}
        }
    }

    fn row(&mut self, text: &str) -> ParsedRow {
        if self.table.is_none() {
            let above = self.above.last().filter(|(_, why)| why.is_none());
            let above = above.and_then(|((_, text), _)| text.to_str().ok());
            if let Some(table) = CsvTable::of_row(text, above) {
                if table.is_headed() {
                    self.above.pop();
                }
                self.table = Some(table);
            } else if let Some(table) = CsvTable::of_heading(text) {
                self.table = Some(table);
                return ParsedRow::Nothing;
            }
        }
        match &mut self.table {
            Some(table) => table.read(text),
            None => row::read(text),
        }
    }

    /// Gives up on an unclosed quote: rejects its line and parses the following lines again.
    fn close(&mut self) {
        let mut open = std::mem::take(&mut self.open).into_iter();
        if let Some(first) = open.next() {
            self.refuse(first, Some("a quote in it is not closed".into()));
            open.rev().for_each(|line| self.again.push_front(line));
        }
    }

    /// Records a line that is not a pin. `why` is `None` if the line may be a title.
    fn refuse(&mut self, line: NumberedLine, why: Option<String>) {
        let damage = || line.1.contains(&0).then(|| "it has zero bytes, so the list is damaged".to_owned());
        let why = why.or_else(damage);
        self.above.push((line, why));
        if self.begun || self.above.len() > MAX_HEADING {
            self.emit_skipped(false);
        }
    }

    /// Ends the title, because the first pin was found or there will be none.
    fn begin(&mut self, with_pin: bool) {
        if !self.begun {
            self.emit_skipped(with_pin);
        }
    }

    /// Emits the recorded lines that are not pins, as titles or as errors.
    fn emit_skipped(&mut self, are_titles: bool) {
        self.begun = true;
        for ((line, text), why) in std::mem::take(&mut self.above) {
            let shown = shown(&text);
            self.ready.push_back(match why {
                None if are_titles => {
                    ListEntry::Note { line, text: format!("{shown} is treated as a title") }
                }
                None => ListEntry::Bad { line, why: format!("{shown} is not a CID"), fatal: false },
                Some(why) => {
                    ListEntry::Bad { line, why: format!("{shown} is not a pin: {why}"), fatal: false }
                }
            });
        }
    }
}

fn shown(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text.trim_ascii());
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{:?}…", &text[..end]),
        None => format!("{text:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "QmRmzhVaUXqcRdQwMphm7NSdmfXwx8w68iKgG8wFjVkfMc";
    const B: &str = "bafkreihztd7anl5az67hhycetxblc2mdbhq3k4kjmdycpmufqmjlcuwcou";
    const C: &str = "QmegC4srqQjb99iuoL7fzcUeXG6TYPeXUsW2WXEbpmVa7o";

    /// Each entry as `line:first letters of the CID/path:name:mode`, `line:{…}`, `line~note` or `line!why`.
    fn read(text: &str) -> Vec<String> {
        let mut list = PinListReader::default();
        list.push(Bytes::copy_from_slice(text.as_bytes())).expect("text");
        list.end().expect("text");
        let mut entries = Vec::new();
        while let Some(entry) = list.next_entry() {
            entries.push(match entry {
                ListEntry::Object { line, bytes, .. } => {
                    format!("{line}:{}", String::from_utf8_lossy(&bytes))
                }
                ListEntry::Pin { line, pin } => {
                    let mode = pin.direct.map_or("", |direct| if direct { "direct" } else { "recursive" });
                    let cid = pin.what.root_cid().map(|cid| cid.to_string()).unwrap_or_default();
                    let names: String = pin.what.names.iter().map(|name| format!("/{name}")).collect();
                    let copies = pin.replication_min.zip(pin.replication_max);
                    let copies = copies.map(|(min, max)| format!(":{min}-{max}")).unwrap_or_default();
                    let expires = pin.expire_at.map(|at| format!(":{}", at.plain())).unwrap_or_default();
                    let name = pin.name.unwrap_or_default();
                    format!("{line}:{}{names}:{name}:{mode}{copies}{expires}", &cid[..3])
                }
                ListEntry::Note { line, text } => format!("{line}~{text}"),
                ListEntry::Bad { line, why, .. } => format!("{line}!{why}"),
            });
        }
        entries
    }

    fn both(text: &str) -> Vec<String> {
        read(&text.replace("{A}", A).replace("{B}", B).replace("{C}", C))
    }

    /// The pins without their lines, and nothing else.
    fn pins(text: &str) -> Vec<String> {
        both(text).iter().map(|e| e.split_once(':').expect(text).1.to_owned()).collect()
    }

    #[test]
    fn the_same_list_in_every_form() {
        for text in [
            "{A}\n{B}\n",
            "{A}\r\n{B}",
            "\u{feff}{A}\n\n{B}\n\n",
            "{A},\n{B},\n",
            "\"{A}\"\n '{B}' \n",
            "# mine\n{A}\n// and\n{B}\n",
            "# mine\r{A}\r{B}\r",
            "```\n{A}\n{B}\n```\n",
            "{A},,\n{B},,\n,,\n",
            "ipfs://ipfs/{A}\nipfs://ipfs/{B}/\n",
            "ipfs://{A}\nhttps://ipfs.io/ipfs/{B}\n",
            "[\"{A}\", \"{B}\"]",
            "[\n  \"{A}\",\n  \"{B}\"\n]\n",
            "{A} {B}",
            "{A}, {B}",
            "{A};{B}\n",
            "- {A}\n- {B}\n",
            "1. {A}\n2) {B}\n",
            "* [ ] {A}\n* [x] {B}\n",
            "> {A}\n> {B}\n>\n> See you,\n",
            "# {C}\n{A}\n#{C},old\n{B}\n",
        ] {
            assert_eq!(pins(text), ["QmR::", "baf::"], "{text}");
        }
    }

    #[test]
    fn paths_and_links_are_taken_as_pin_add_takes_them() {
        assert_eq!(
            both("{A}/beach.jpg\nhttps://ipfs.io/ipfs/{B}/a%20b my photos\n{A}/my photo.jpg\n[photos](ipfs://{B})\n"),
            ["1:QmR/beach.jpg::", "2:baf/a b:my photos:", "3:QmR/my photo.jpg::", "4:baf:photos:"]
        );
    }

    #[test]
    fn what_programs_print_is_read_back() {
        assert_eq!(both("{A} recursive\n{B} direct\n{B} indirect\n"), ["1:QmR::recursive", "2:baf::direct"]);
        assert_eq!(both("{A} recursive holiday photos\n"), ["1:QmR:holiday photos:recursive"]);
        assert_eq!(
            both("{A} | holiday | PIN | Repl. Factor: -1 | Allocations: [everywhere] | Recursive | Metadata: no | Exp: ∞\n\
                  {B} |  | PIN-DIRECT | Repl. Factor: 1--2 | Allocations: [x] | Direct | Exp: 2030-01-02 03:04:05 | Added: x\n"),
            ["1:QmR:holiday:recursive:-1--1", "2:baf::direct:1-2:2030-01-02 03:04:05"]
        );
        assert_eq!(
            both("{A} | holiday:\n    > attic : PINNED | 2026 | Attempts: 0\n{B}:\n    > attic : PIN_ERROR: no {A}\n"),
            ["1:QmR:holiday:", "3:baf::"]
        );
        assert_eq!(
            both("added {A} holiday.jpg\npinned {B} recursively"),
            ["1:QmR:holiday.jpg:", "2:baf::recursive"]
        );
    }

    #[test]
    fn tables_are_read_by_their_heading() {
        for table in [
            "name,cid\nphotos,{A}\n\"a, \"\"b\"\"\",{B}\n",
            "Name;CID\nphotos;{A}\n\"a, \"\"b\"\"\";{B}\n",
            "| CID | Name |\n|---|:--|\n| {A} | photos |\n| `{B}` | a, \"b\" |\n",
            "Titel;Adresse\nphotos;{A}\na, \"b\";{B}\n",
            "photos,{A}\n\"a, \"\"b\"\"\",{B}\n",
            "{A}, photos\n{B}, \"a, \"\"b\"\"\"\n",
            "{A};photos\n{B};a, \"b\"\n",
            "1\t{A}\tphotos\n2\t{B}\ta, \"b\"\n",
            "\t{A}\tphotos\n\t{B}\ta, \"b\"\n",
        ] {
            assert_eq!(pins(table), ["QmR:photos:", "baf:a, \"b\":"], "{table}");
        }
        // Unused columns are reported.
        assert_eq!(
            both("My pins\n\nname\tcid\tsize\nphotos\t{A}\t12 MB\n\t{B}\t13 MB\n"),
            [
                "1~\"My pins\" is treated as a title",
                "4:QmR:photos:",
                "4~the column \"size\" is not used",
                "5:baf::"
            ]
        );
        assert_eq!(both("{A},12,2030-01-02,photos\n{B},13,2030-01-02,\n"), ["1:QmR:photos:", "2:baf::"]);
    }

    #[test]
    fn copies_and_expiry_have_columns() {
        assert_eq!(
            both(
                "cid,replication_factor_min,replication_factor_max,expire_at\n{A},1,2,2030-01-02T03:04:05Z\n\
                  {B},,,\n{B},x,,\n{B},,,soon\n{B},1.0,2.0,\n"
            ),
            [
                "2:QmR:::1-2:2030-01-02 03:04:05".to_owned(),
                "3:baf::".to_owned(),
                format!("4!{:?} is not a pin: \"x\" is not a number of copies", format!("{B},x,,")),
                format!(
                    "5!{:?}… is not a pin: \"soon\" is not a time like 2030-01-02 03:04:05",
                    &format!("{B},,,soon")[..64]
                ),
                "6:baf:::1-2".to_owned(),
            ]
        );
    }

    #[test]
    fn a_quoted_cell_may_have_several_lines() {
        assert_eq!(
            both("cid,name,note\n{A},photos,\"not {C},\nbut\n\n{C}\"\n{B},b,\n"),
            ["2:QmR:photos:", "2~the column \"note\" is not used", "6:baf:b:"]
        );
        assert_eq!(both("{A},\"my\nphotos\"\n"), ["1:QmR:my photos:"]);
        // Neither an unclosed quote nor an inch mark swallows later lines.
        let found = both("{A},photos\n{C},\"lost\n{B},5\" disk\n");
        assert_eq!((&*found[0], &*found[2]), ("1:QmR:photos:", "3:baf:5\" disk:"));
        assert!(found[1].ends_with("is not a pin: a quote in it is not closed"), "{found:?}");
        let found = both("{A},\"lost\n{B},\"b\"\n");
        assert_eq!((found.len(), &*found[1]), (2, "2:baf:b:"), "{found:?}");
    }

    #[test]
    fn what_is_no_pin_is_told_by_its_line() {
        assert_eq!(both("hello\nworld\n"), ["1!\"hello\" is not a CID", "2!\"world\" is not a CID"]);
        assert_eq!(both("{A}\nhello\n{B}"), ["1:QmR::", "2!\"hello\" is not a CID", "3:baf::"]);
        // A truncated CID is not mistaken for a title.
        for length in [12, 45] {
            let cut = read(&format!("pins\n{}\n{A}\n", &A[..length]));
            assert_eq!(cut[0], "1~\"pins\" is treated as a title");
            assert!(cut[1].starts_with("2!\"QmRmz") && cut[1].contains("its CID is not valid"), "{cut:?}");
        }
        for (line, why) in [
            ("could not fetch {A}", "its CID does not come first"),
            ("{A} {B} photos", "it has several CIDs"),
            ("{A},{B},photos", "it has several CIDs"),
            ("#photos,{A}", "it may be a comment or a pin"),
            ("{A} |  | SHARD-PIN | Repl. Factor: -1", "it is a part of sharded content"),
        ] {
            let found = both(line);
            assert!(found.len() == 1 && found[0].contains(why), "{line}: {found:?}");
        }
        assert_eq!(both("#1 beach,{A}\n"), ["1:QmR:#1 beach:"]);
        let found = both("name,cid,seen in\nphotos,,{A}\nmusic,{B},\n");
        assert!(found[0].ends_with("is not a pin: there is no CID in its column 2"), "{found:?}");
        assert_eq!(read(&format!("{}\n{A}\n", "title\n".repeat(20))).len(), 21);
        assert_eq!(read(&format!("{}{A}\n", "# comment\n".repeat(5_000))).len(), 1);
        assert!(read(&"x".repeat(200))[0].ends_with("x\"… is not a CID"));
        let mut list = PinListReader::default();
        list.push([A.as_bytes(), b",Caf\xe9\n"].concat().into()).expect("text");
        assert_eq!(list.next_entry(), None);
        list.end().expect("the end");
        assert!(matches!(list.next_entry(), Some(ListEntry::Bad { why, .. }) if why.ends_with("as UTF-8")));
    }
}
