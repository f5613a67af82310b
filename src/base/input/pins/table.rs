//! Tables, as spreadsheets and databases save them.
//!
//! A table has one separator, and its columns mean the same in each row. Both come from the heading, if that
//! has a column for CIDs, else from the first row with a CID.
//!
//! RFC 4180 parsing is left to csv-core. The `csv` crate on top of it does not fit: it reads from a blocking
//! source and keeps reading while a quote is open. Our input arrives in chunks, and an unclosed quote must
//! not swallow the pins after it.

use super::row::{is_meant_as_cid, reference, time, ListedMode, ParsedRow};
use super::ListedPin;
use crate::input::content::ContentPath;
use crate::input::value::size;
use csv_core::{ReadRecordResult, Reader, ReaderBuilder};

/// Cell separators. The last one is for Markdown.
const SEPARATORS: [u8; 4] = [b'\t', b';', b',', b'|'];
/// Recognised column headings, ignoring case, spaces and underscores.
const CID: [&str; 6] = ["cid", "hash", "ipfshash", "ipfscid", "multihash", "root"];
const NAME: [&str; 6] = ["name", "title", "label", "file", "filename", "pinname"];
const MODE: [&str; 2] = ["mode", "type"];
const COPIES: [&str; 3] = ["replicationfactor", "replication", "copies"];
const FEWEST: [&str; 2] = ["replicationfactormin", "replicationmin"];
const MOST: [&str; 2] = ["replicationfactormax", "replicationmax"];
const EXPIRY: [&str; 4] = ["expireat", "expiresat", "expires", "expiry"];

/// The column index of each field.
#[derive(Debug, Default)]
struct ColumnMap {
    cid: usize,
    name: Option<usize>,
    mode: Option<usize>,
    copies: Option<usize>,
    fewest: Option<usize>,
    most: Option<usize>,
    expiry: Option<usize>,
}

#[derive(Debug)]
pub(super) struct CsvTable {
    parser: CsvParser,
    columns: ColumnMap,
    /// The heading, until the first row has shown which columns are read.
    heading: Vec<String>,
    is_headed: bool,
    /// Whether rows have been read.
    begun: bool,
}

/// Cuts rows into cells.
#[derive(Debug)]
struct CsvParser {
    csv: Reader,
    separator: u8,
}

impl CsvParser {
    fn new(separator: u8) -> CsvParser {
        CsvParser { csv: ReaderBuilder::new().delimiter(separator).build(), separator }
    }

    /// The cells of a row; `None` while a quote in it is open.
    fn cells(&mut self, row: &str) -> Option<Vec<String>> {
        let row = match self.separator {
            b'|' => row.trim().trim_start_matches('|').trim_end_matches('|'),
            _ => row,
        };
        let cells = self.cut(row)?;
        // People put a space before the opening quote, which CSV then treats as a literal character.
        match cells.iter().any(|cell| cell.starts_with('"')) {
            true => Some(self.cut(&self.without_blanks(row)).unwrap_or(cells)),
            false => Some(cells),
        }
    }

    /// The same row without the blanks between a separator and a quote.
    fn without_blanks(&self, row: &str) -> String {
        let separator = char::from(self.separator);
        let parts = row.split('"').enumerate().map(|(at, part)| {
            let bare = part.trim_end_matches(' ');
            // Odd-numbered parts are inside quotes.
            if at % 2 == 0 && bare.ends_with(separator) {
                bare
            } else {
                part
            }
        });
        parts.collect::<Vec<_>>().join("\"")
    }

    fn cut(&mut self, row: &str) -> Option<Vec<String>> {
        let row = [row.as_bytes(), b"\n"].concat();
        let (mut text, mut ends) = (vec![0; row.len()], vec![0; row.len() + 1]);
        self.csv.reset();
        let (ReadRecordResult::Record, _, _, cells) = self.csv.read_record(&row, &mut text, &mut ends) else {
            return None;
        };
        let starts = [0].into_iter().chain(ends.iter().copied());
        let cells = starts.zip(&ends[..cells]).map(|(start, end)| text.get(start..*end).unwrap_or_default());
        Some(cells.map(|cell| String::from_utf8_lossy(cell).trim().to_owned()).collect())
    }
}

impl CsvTable {
    /// Starts a table if the line is a heading.
    pub(super) fn of_heading(line: &str) -> Option<CsvTable> {
        separators(line).find_map(|separator| {
            let mut parser = CsvParser::new(separator);
            let heading = parser.cells(line).filter(|cells| cells.len() > 1)?;
            if heading.iter().any(|cell| is_meant_as_cid(cell)) {
                return None;
            }
            let columns = ColumnMap { cid: find(&heading, &CID)?, ..ColumnMap::read(&heading) };
            Some(CsvTable { parser, columns, heading, is_headed: true, begun: false })
        })
    }

    /// Starts a table if the line is a row with a CID. `above` is the previous line, which may be a heading
    /// in another language.
    pub(super) fn of_row(line: &str, above: Option<&str>) -> Option<CsvTable> {
        separators(line).find_map(|separator| {
            let mut parser = CsvParser::new(separator);
            // A quoted cell may continue on the next line.
            let cells = parser.cells(line).or_else(|| parser.cells(&format!("{line}\"")))?;
            let cid = cells.iter().position(|cell| reference(cell).is_some())?;
            if cells.iter().all(|cell| cell.is_empty() || reference(cell).is_some()) {
                // Only CIDs, so this is not a table.
                return None;
            }
            let heading = above.and_then(|above| parser.cells(above)).filter(|cells| cells.len() > 1);
            let (is_headed, heading) = (heading.is_some(), heading.unwrap_or_default());
            let columns = ColumnMap { cid, ..ColumnMap::read(&heading) };
            Some(CsvTable { parser, columns, heading, is_headed, begun: false })
        })
    }

    /// Whether a line above the first row is the heading.
    pub(super) fn is_headed(&self) -> bool {
        self.is_headed
    }

    /// Reads a row. Returns [`ParsedRow::Open`] if a quoted cell continues on the next line.
    pub(super) fn read(&mut self, line: &str) -> ParsedRow {
        let Some(cells) = self.parser.cells(line) else { return ParsedRow::Open };
        if line.contains('\n') && !self.closes_its_quotes(line) {
            return ParsedRow::Open;
        }
        if cells.iter().all(|cell| cell.chars().all(|c| "-=:".contains(c))) {
            return ParsedRow::Nothing;
        }
        let Some(what) = cells.get(self.columns.cid).and_then(|cell| reference(cell)) else {
            return self.without_cid(line, &cells);
        };
        // `#1 beach,Qm…` starts with a number, but `#beach,Qm…` may be a commented-out row.
        let is_comment = |rest: &str| !rest.starts_with(|c: char| c.is_ascii_digit());
        if self.columns.cid > 0 && line.trim_start().strip_prefix('#').is_some_and(is_comment) {
            return ParsedRow::Bad(
                "it may be a comment or a pin: put its first cell in quotes, or remove it".into(),
            );
        }
        let others = cells.iter().filter(|cell| reference(cell).is_some()).count() - 1;
        if others > 0 && !self.is_headed {
            return ParsedRow::Bad(
                "it has several CIDs: write each in a line of its own, or a heading with \"cid\" above them"
                    .into(),
            );
        }
        if !self.begun {
            self.columns.name = self.columns.name.or_else(|| self.columns.first_text(&cells));
        }
        self.begun = true;
        self.columns.pin(what, &cells).unwrap_or_else(ParsedRow::Bad)
    }

    /// Classifies a row that has no CID in the CID column.
    fn without_cid(&mut self, line: &str, cells: &[String]) -> ParsedRow {
        if find(cells, &CID).is_some() {
            // The heading of a second table.
            return ParsedRow::Nothing;
        }
        if cells.len() == 1 || self.columns.cid == 0 || line.trim_start().starts_with('#') {
            return super::row::read(line);
        }
        ParsedRow::Bad(format!("there is no CID in its column {}", self.columns.cid + 1))
    }

    /// Whether every quote in a multi-line row closes at the end of a cell. If not, the opening quote was a
    /// stray one, such as an inch mark, and the next quote belongs to another row.
    fn closes_its_quotes(&self, row: &str) -> bool {
        let row = row.replace("\"\"", "");
        let ends = |c: char| c == char::from(self.parser.separator) || c == '\n' || c == '\r';
        let mut parts = row.split('"').skip(1);
        while let (Some(_), Some(behind)) = (parts.next(), parts.next()) {
            if !behind.trim_start_matches(' ').starts_with(ends) && !behind.trim().is_empty() {
                return false;
            }
        }
        true
    }

    /// The headings of the unused columns. They are returned only once, after the first row.
    pub(super) fn unread(&mut self) -> Vec<String> {
        if !self.begun {
            return Vec::new();
        }
        let columns = &self.columns;
        let heading = std::mem::take(&mut self.heading).into_iter().enumerate();
        heading
            .filter(|(at, title)| !title.is_empty() && !columns.is_read(*at))
            .map(|(_, title)| title)
            .collect()
    }
}

impl ColumnMap {
    /// Finds the columns by their headings, except for the CID column.
    fn read(heading: &[String]) -> ColumnMap {
        ColumnMap {
            cid: 0,
            name: find(heading, &NAME),
            mode: find(heading, &MODE),
            copies: find(heading, &COPIES),
            fewest: find(heading, &FEWEST),
            most: find(heading, &MOST),
            expiry: find(heading, &EXPIRY),
        }
    }

    fn is_read(&self, at: usize) -> bool {
        let others = [self.name, self.mode, self.copies, self.fewest, self.most, self.expiry];
        at == self.cid || others.contains(&Some(at))
    }

    /// Guesses the name column from the first row: the first unused cell with text other than a number or
    /// time, or else the first empty one.
    fn first_text(&self, cells: &[String]) -> Option<usize> {
        let free = || cells.iter().enumerate().filter(move |(at, _)| !self.is_read(*at));
        let is_text = |cell: &str| {
            cell.contains(char::is_alphabetic)
                && size(cell).is_err()
                && time(cell).is_err()
                && !is_meant_as_cid(cell)
        };
        let found =
            free().find(|(_, cell)| is_text(cell)).or_else(|| free().find(|(_, cell)| cell.is_empty()));
        found.map(|(at, _)| at)
    }

    fn pin(&self, what: ContentPath, cells: &[String]) -> Result<ParsedRow, String> {
        let cell =
            |at: Option<usize>| at.and_then(|at| cells.get(at)).map(String::as_str).filter(|c| !c.is_empty());
        let number = |at: Option<usize>| {
            let number = cell(at).map(|text| {
                // Spreadsheets and data frames write integers as `2.0` in a column with empty cells.
                let whole = [".0", ",0"].iter().find_map(|zero| text.strip_suffix(zero)).unwrap_or(text);
                whole.parse::<i32>().map_err(|_| format!("\"{text}\" is not a number of copies"))
            });
            number.transpose()
        };
        let copies = number(self.copies)?;
        let direct = match cell(self.mode).and_then(ListedMode::read) {
            Some(ListedMode::Indirect) => return Ok(ParsedRow::Nothing),
            Some(ListedMode::Pinned { direct }) => Some(direct),
            None => None,
        };
        Ok(ParsedRow::Pins(vec![ListedPin {
            name: cell(self.name).map(|name| name.split_whitespace().collect::<Vec<_>>().join(" ")),
            direct,
            replication_min: number(self.fewest)?.or(copies),
            replication_max: number(self.most)?.or(copies),
            expire_at: cell(self.expiry).map(time).transpose()?.flatten(),
            ..ListedPin::from(what)
        }]))
    }
}

/// The candidate separators in a line.
fn separators(line: &str) -> impl Iterator<Item = u8> + '_ {
    let is_markdown = line.trim_start().starts_with('|');
    SEPARATORS.into_iter().filter(move |c| line.as_bytes().contains(c) && (*c == b'|') == is_markdown)
}

/// The column with one of these headings.
fn find(heading: &[String], names: &[&str]) -> Option<usize> {
    let plain = |title: &String| -> String {
        title.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
    };
    heading.iter().position(|title| names.contains(&plain(title).as_str()))
}
