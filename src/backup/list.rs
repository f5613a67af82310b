//! The pin list of a backup: read in order, or looked up by CID with 16 bytes of memory for each pin.

use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::log::plain;
use pinfold_state::tree::StoredCid;
use pinfold_state::PinMode;
use serde::de::IgnoredAny;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::fs::File;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash, Hasher as _};
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::FileExt as _;

pub use pinfold_ipfs::car::key;

/// The maximum length of a line, in bytes.
const MAX_LINE: u64 = 4 << 20;
const READING: &str = "reading a list of pins";

/// What a line says about the content that its pin keeps.
pub struct ListedContent {
    pub cid: Cid,
    pub mode: PinMode,
    name: String,
    /// Whether the CID has a plain pin, and that pin's expiry.
    pub is_plain: bool,
    expire_at: Option<Timestamp>,
    /// The pin's creation time, in Unix seconds.
    pub made: i64,
    pub has_requests: bool,
    /// Set if the pin was only kept until this one had its copies.
    pub successor: Option<StoredCid>,
    /// Whether the pin is an older version of a name.
    pub is_version: bool,
    /// Whether nothing but share links keeps the pin.
    pub is_only_linked: bool,
    /// The line number, starting at 1.
    pub number: u64,
    offset: u64,
    has_tree: bool,
}

impl ListedContent {
    /// The pin's CID and name.
    pub fn label(&self) -> String {
        format!("{} {}", self.cid, plain(&self.name)).trim_end().to_owned()
    }

    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.expire_at.is_some_and(|end| !end.is_zero() && end <= now)
    }

    pub fn parse(text: &[u8], number: u64, offset: u64) -> Result<ListedContent> {
        #[derive(Deserialize)]
        struct Request {
            replaced: Option<Timestamp>,
        }
        #[derive(Deserialize)]
        struct Line {
            cid: String,
            #[serde(default)]
            name: String,
            max_depth: Option<i32>,
            #[serde(default)]
            only_requested: bool,
            #[serde(default)]
            only_linked: bool,
            expire_at: Option<Timestamp>,
            timestamp: Option<Timestamp>,
            requests: Option<Vec<Request>>,
            tree: Option<IgnoredAny>,
            replaced_by: Option<String>,
        }
        let invalid = |why: &dyn std::fmt::Display| {
            Error::invalid(format!("line {number} of the pin list is invalid ({why}): use another list"))
        };
        let line: Line = serde_json::from_slice(text).map_err(|error| invalid(&error))?;
        let requests = line.requests.unwrap_or_default();
        Ok(ListedContent {
            cid: line.cid.parse().map_err(|error| invalid(&error))?,
            mode: if line.max_depth == Some(0) { PinMode::Direct } else { PinMode::Recursive },
            name: line.name,
            is_plain: !line.only_requested,
            expire_at: line.expire_at,
            made: line.timestamp.map_or(0, |made| made.secs),
            has_requests: !requests.is_empty(),
            successor: line.replaced_by.and_then(|cid| cid.parse().ok()).map(StoredCid),
            is_version: requests.iter().any(|request| request.replaced.is_some_and(|at| !at.is_zero())),
            is_only_linked: line.only_linked,
            number,
            offset,
            has_tree: line.tree.is_some(),
        })
    }
}

/// Reads a file at its own offset, independently of other readers.
struct OffsetReader<'a>(&'a File, u64);

impl Read for OffsetReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read_at(buffer, self.1)?;
        self.1 += read as u64;
        Ok(read)
    }
}

/// Unlike a [`key`], it is the same in every run.
pub fn fingerprint(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

pub fn read_line(from: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    from.take(MAX_LINE).read_until(b'\n', &mut line)?;
    Ok(line)
}

pub fn lines(list: &File) -> impl Iterator<Item = Result<Vec<u8>>> + '_ {
    let mut reader = BufReader::new(OffsetReader(list, 0));
    std::iter::from_fn(move || {
        Some(read_line(&mut reader).context(READING)).filter(|line| !line.as_ref().is_ok_and(Vec::is_empty))
    })
}

/// The pins of a list, each once.
pub fn pins(list: &File) -> impl Iterator<Item = Result<ListedContent>> + '_ {
    let mut offset = 0;
    let mut last = None;
    let mut parse = move |line: Result<Vec<u8>>, number: u64| {
        let line = line?;
        let pin = ListedContent::parse(&line, number, offset)?;
        offset += line.len() as u64;
        // The last pin is repeated if the tree needs more lines.
        Ok((last.replace(pin.cid) != Some(pin.cid)).then_some(pin))
    };
    lines(list).zip(1..).filter_map(move |(line, number)| parse(line, number).transpose())
}

pub struct PinList {
    pub file: File,
    pub has_tree: bool,
    /// Tells lists with different pins apart.
    pub fingerprint: u64,
    /// The key of each pin, and its offset with the lowest bit set if it is direct. Sorted.
    index: Vec<(u64, u64)>,
}

impl PinList {
    pub fn read(file: File) -> Result<PinList> {
        let mut index = Vec::new();
        let (mut has_tree, mut cids) = (false, DefaultHasher::new());
        for pin in pins(&file) {
            let pin = pin?;
            pin.cid.to_bytes().hash(&mut cids);
            has_tree |= pin.has_tree;
            index.push((key(&pin.cid), pin.offset << 1 | u64::from(pin.mode == PinMode::Direct)));
        }
        index.sort_unstable();
        Ok(PinList { file, has_tree, fingerprint: cids.finish(), index })
    }

    pub fn count(&self) -> u64 {
        self.index.len() as u64
    }

    fn find(&self, cid: &Cid) -> Option<u64> {
        self.index.binary_search_by_key(&key(cid), |(key, _)| *key).ok().map(|at| self.index[at].1)
    }

    /// How the list pins a CID, if it does.
    pub fn mode(&self, cid: &Cid) -> Option<PinMode> {
        self.find(cid).map(|found| if found & 1 == 1 { PinMode::Direct } else { PinMode::Recursive })
    }

    fn whole_line(&self, cid: &Cid) -> Result<Vec<u8>> {
        let found = self.find(cid).ok_or_else(|| Error::not_found(format!("{cid} is not in the list")))?;
        read_line(&mut BufReader::with_capacity(1 << 10, OffsetReader(&self.file, found >> 1)))
            .context(READING)
    }

    /// A pin's line, without the part of the file tree that it carries.
    pub fn line(&self, cid: &Cid) -> Result<Vec<u8>> {
        let line = self.whole_line(cid)?;
        match std::str::from_utf8(&line) {
            Ok(text) if !text.contains("\"tree\"") => Ok(text.trim().into()),
            _ => Ok(Value::Object(self.fields(cid)?).to_string().into_bytes()),
        }
    }

    /// The fields of that line.
    pub fn fields(&self, cid: &Cid) -> Result<Map<String, Value>> {
        let line = self.whole_line(cid)?;
        let mut fields: Map<String, Value> = serde_json::from_slice(&line)
            .map_err(|_| Error::conflict("the pin list changed while it was read: try again"))?;
        fields.remove("tree");
        Ok(fields)
    }
}
