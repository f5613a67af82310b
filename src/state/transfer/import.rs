//! Reading pins: every form that ipfs-cluster and pinfold have written them in.
//!
//! The reader tolerates the differences between versions: CIDs as links, numeric types, missing fields,
//! untagged Go field names, unknown fields (each reported once), and lists, maps or tables instead of lines
//! ([`pinfold_base::input::pins`]). Anything else that is not a pin is reported with its number and line.
//! [`PinImport`] only reads, one pin at a time; nothing changes until the caller has seen the whole file and
//! its [`ImportReport`].

use super::leaks::LeakDetector;
use crate::tree::transfer::{has_entry_marks, is_only_linked, pin_in, records_in, was_unchecked};
use crate::Pin;
use bytes::Bytes;
use libp2p::PeerId;
use pinfold_base::advice::here;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::input::content::must_be_content;
use pinfold_base::input::json;
use pinfold_base::input::pins::{folded, ListEntry, ListedPin, PinListReader};
use pinfold_base::types::{PinJson, PinRequestJson, PIN_TYPES};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write as _};
use tempfile::SpooledTempFile;

/// Most faults that are listed; further ones are only counted.
pub const MAX_FAULTS: usize = 100;
/// Most unknown fields that are reported.
const MAX_UNKNOWN: usize = 50;
/// Longest part of an unknown field's name that is shown.
const MAX_FIELD: usize = 64;
/// Bytes that are read at once.
const READ_BYTES: usize = 64 << 10;
/// Most distinct holders in the report.
const MAX_HOLDERS: usize = 1_000;

/// Overrides for every imported pin, and how to handle invalid input.
#[derive(Clone, Debug)]
pub struct ImportOptions {
    /// Fewest copies instead of the file's, when given.
    pub replication_min: Option<i32>,
    /// Most copies instead of the file's, when given.
    pub replication_max: Option<i32>,
    /// Holders instead of the file's, when given.
    pub allocations: Option<Vec<PeerId>>,
    /// Fewest and most copies where the file says nothing (or 0): the cluster's default.
    pub default_replication: (i32, i32),
    /// Only these holders are taken over from the file, when given; a pin that has none of them left is
    /// allocated anew by the cluster.
    pub keep_holders: Option<BTreeSet<PeerId>>,
    /// Continue after an invalid pin, and list it in the report instead of failing.
    pub keep_going: bool,
}

impl Default for ImportOptions {
    /// No overrides, replication everywhere unless the file says otherwise, and failure at the first fault.
    fn default() -> Self {
        ImportOptions {
            replication_min: None,
            replication_max: None,
            allocations: None,
            default_replication: (-1, -1),
            keep_holders: None,
            keep_going: false,
        }
    }
}

/// What was found while reading.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportReport {
    pub pins: u64,
    /// Messages for the first [`MAX_FAULTS`] invalid pins, each with its number and line.
    pub faults: Vec<String>,
    /// The total, including faults that are not listed.
    pub fault_count: u64,
    /// Warnings about input that is valid but may be a mistake; at most [`MAX_FAULTS`].
    pub notes: Vec<String>,
    /// Fields that mean nothing to pinfold, and how many pins have them.
    pub unknown_fields: BTreeMap<String, u64>,
    /// Holders, and how many pins name them.
    pub holders: BTreeMap<PeerId, u64>,
    /// Pins that lost holders to [`ImportOptions::keep_holders`].
    pub reallocated: u64,
    pub leaks: LeakDetector,
    /// Whether the file is an explicitly empty list (`[]`), unlike the empty file that a failed export
    /// leaves.
    pub is_empty_list: bool,
}

/// Reads pins from an export, one by one. Ends after the first error.
pub fn import<R: Read>(reader: R, options: ImportOptions) -> PinImport<R> {
    PinImport {
        reader,
        list: PinListReader::default(),
        ended: false,
        options,
        number: 0,
        tree_carrier: Vec::new(),
        done: false,
        report: ImportReport::default(),
        tree: None,
        unchecked: Vec::new(),
    }
}

/// Reads a whole export into memory; all pins or an error.
pub fn import_all(reader: impl Read, options: ImportOptions) -> Result<Vec<Pin>> {
    import(reader, options).collect()
}

pub struct PinImport<R: Read> {
    reader: R,
    list: PinListReader,
    /// Whether `reader` is at its end.
    ended: bool,
    options: ImportOptions,
    number: u64,
    /// The pin of the last line with a part of the tree, as it was written.
    tree_carrier: Vec<u8>,
    done: bool,
    report: ImportReport,
    /// If set, receives the records of the file tree, one per line.
    pub tree: Option<SpooledTempFile>,
    /// The CIDs of the [unchecked pins](crate::unchecked_pins) so far, packed, since every line may be one.
    pub unchecked: Vec<u8>,
}

impl<R: Read> Iterator for PinImport<R> {
    type Item = Result<Pin>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.done {
            let entry = match self.entry() {
                Ok(Some(entry)) => entry,
                Ok(None) => {
                    self.done = true;
                    return None;
                }
                Err(error) => {
                    self.done = true;
                    return Some(Err(error));
                }
            };
            let (line, fatal) = (entry.line(), matches!(entry, ListEntry::Bad { fatal: true, .. }));
            let pin = match self.pin(entry).transpose() {
                Some(pin) => pin,
                None => continue,
            };
            self.number += 1;
            match pin {
                Ok(pin) => {
                    self.note(&pin);
                    return Some(Ok(pin));
                }
                Err(error) => {
                    let error = error
                        .context(format!("object {} of the import (line {line}) is not a pin", self.number));
                    self.done = fatal || !self.options.keep_going;
                    if !self.options.keep_going {
                        return Some(Err(error));
                    }
                    self.report.fault_count += 1;
                    if self.report.faults.len() < MAX_FAULTS {
                        self.report.faults.push(error.message().to_owned());
                    }
                }
            }
        }
        None
    }
}

impl<R: Read> PinImport<R> {
    /// What was found; complete once the iterator has ended.
    pub fn into_report(self) -> ImportReport {
        ImportReport { is_empty_list: self.number == 0 && self.list.is_wrapped(), ..self.report }
    }

    fn entry(&mut self) -> Result<Option<ListEntry>> {
        loop {
            if let Some(entry) = self.list.next_entry() {
                return Ok(Some(entry));
            }
            if self.ended {
                return Ok(None);
            }
            let mut piece = vec![0; READ_BYTES];
            let read = loop {
                match self.reader.read(&mut piece) {
                    Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                    read => break read.context("reading the import")?,
                }
            };
            piece.truncate(read);
            self.ended = read == 0;
            match self.ended {
                true => self.list.end()?,
                false => self.list.push(piece.into())?,
            }
        }
    }

    fn note(&mut self, pin: &Pin) {
        self.report.pins += 1;
        for holder in &pin.allocations {
            if self.report.holders.len() < MAX_HOLDERS || self.report.holders.contains_key(holder) {
                *self.report.holders.entry(*holder).or_default() += 1;
            }
        }
        self.report.leaks.observe(pin);
    }

    fn pin(&mut self, entry: ListEntry) -> Result<Option<Pin>> {
        let (mut has_marked_entries, mut is_unchecked) = (false, false);
        let fields = match entry {
            ListEntry::Bad { why, .. } => return Err(Error::invalid(why)),
            ListEntry::Note { line, text } => {
                if self.report.notes.len() < MAX_FAULTS {
                    self.report.notes.push(format!("line {line}: {text}"));
                }
                return Ok(None);
            }
            ListEntry::Pin { pin, .. } => listed(pin)?,
            ListEntry::Object { key, bytes, .. } => {
                if let Some(spool) = &mut self.tree {
                    for record in records_in(&bytes)? {
                        spool
                            .write_all(&pinfold_base::types::json::to_vec(&record)?)
                            .context("keeping the file tree in a temporary file")?;
                    }
                    let own = pin_in(&bytes);
                    has_marked_entries = has_entry_marks(own);
                    let is_repeated = own.len() < bytes.len()
                        && std::mem::replace(&mut self.tree_carrier, own.to_vec()) == own;
                    if is_repeated || is_only_linked(&bytes) {
                        return Ok(None);
                    }
                }
                is_unchecked = was_unchecked(&bytes);
                let unknown = &mut self.report.unknown_fields;
                fields_of(key, &bytes, |name| {
                    let name: String = name.chars().take(MAX_FIELD).collect();
                    if unknown.len() < MAX_UNKNOWN || unknown.contains_key(&name) {
                        *unknown.entry(name).or_default() += 1;
                    }
                })?
            }
        };
        let is_plain = fields.get("onlyrequested") != Some(&Value::Bool(true));
        let Some(mut pin) = self.options.pin(fields)? else { return Ok(None) };
        must_be_content(&pin.cid)?;
        if is_unchecked {
            self.unchecked.extend(pin.cid.to_bytes());
        }
        // Added entries bring that mark themselves, and their copies must not get it.
        if has_marked_entries && !is_plain && pin.requests.is_empty() {
            pin.set_mark(pin.private_mark());
        }
        if let Some(keep) = &self.options.keep_holders {
            let before = pin.allocations.len();
            pin.allocations.retain(|holder| keep.contains(holder));
            self.report.reallocated += u64::from(pin.allocations.len() < before);
        }
        Ok(Some(pin))
    }
}

/// The fields of a pin that a line describes.
fn listed(pin: ListedPin) -> Result<Map<String, Value>> {
    let Some(cid) = pin.what.root_cid().filter(|_| pin.what.names.is_empty()) else {
        let what = pin.what;
        return Err(Error::invalid(here(format!(
            "{what} has to be looked up, which takes a running cluster: `pinfold pin import` does it"
        ))));
    };
    let mode = pin.direct.map(|direct| if direct { "direct" } else { "recursive" });
    let fields = [
        ("cid", Some(cid.to_string().into())),
        ("name", pin.name.map(Value::from)),
        ("mode", mode.map(Value::from)),
        ("replicationfactormin", pin.replication_min.map(Value::from)),
        ("replicationfactormax", pin.replication_max.map(Value::from)),
        ("expireat", pin.expire_at.map(|at| at.to_string().into())),
    ];
    Ok(fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect())
}

/// Converts a pin written by any version to the current JSON form; missing fields are 0 or empty. Returns
/// `None` for an indirect pin. `key` is the object's key if it came from a map.
pub fn read_object(key: Option<String>, bytes: &Bytes) -> Result<Option<PinJson>> {
    let open = ImportOptions { default_replication: (0, 0), ..ImportOptions::default() };
    open.json(fields_of(key, bytes, |_| ())?)
}

/// A pin's fields, with normalized names.
fn fields_of(key: Option<String>, bytes: &[u8], mut unknown: impl FnMut(&str)) -> Result<Map<String, Value>> {
    let json::ListObject(mut object) =
        serde_json::from_slice(bytes).map_err(|e| Error::invalid(e.to_string()))?;
    // A pinning service answers with requests, each with its pin inside.
    if object.contains_key("requestid") {
        if let Some(Value::Object(pin)) = object.remove("pin") {
            object = pin;
        }
    }
    let mut fields = Map::new();
    for (name, value) in object {
        let folded = match folded(&name).as_str() {
            "meta" => "metadata".to_owned(),
            folded => folded.to_owned(),
        };
        match FIELDS.iter().find(|known| **known == folded) {
            Some(known) => drop(fields.insert((*known).to_owned(), value)),
            None if IGNORED.contains(&folded.as_str()) => {}
            None => unknown(&name),
        }
    }
    if let (Some(key), None) = (key, fields.get("cid")) {
        fields.insert("cid".to_owned(), Value::String(key));
    }
    Ok(fields)
}

/// A CID as text, or as the link that versions 0.10 to 0.14 wrote.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a CID, as text or as a link")]
enum CidText {
    Text(String),
    Link {
        #[serde(rename = "/")]
        text: String,
    },
}

impl CidText {
    fn into_text(self) -> String {
        match self {
            CidText::Text(text) | CidText::Link { text } => text,
        }
    }
}

/// A pin type by name, or by the bit that old versions wrote.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a type of pin, by name or by number")]
enum TypeText {
    Name(String),
    Bit(u64),
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a time, as text or in seconds since 1970")]
enum TimeText {
    Text(String),
    Seconds(i64),
}

/// The fields of [`PinFields`], folded.
const FIELDS: [&str; 20] = [
    "cid",
    "type",
    "name",
    "mode",
    "recursive",
    "everywhere",
    "maxdepth",
    "replicationfactor",
    "replicationfactormin",
    "replicationfactormax",
    "shardsize",
    "allocations",
    "metadata",
    "origins",
    "expireat",
    "timestamp",
    "pinupdate",
    "reference",
    "requests",
    "onlyrequested",
];
/// Fields that do not affect the stored pin.
const IGNORED: [&str; 7] =
    ["userallocations", "tree", "wasdirect", "lacksentries", "withheld", "entrymarks", "unchecked"];

/// The fields of every version; all but the CID may be missing or `null`.
#[derive(Deserialize)]
struct PinFields {
    cid: CidText,
    #[serde(rename = "type")]
    kind: Option<TypeText>,
    name: Option<String>,
    mode: Option<String>,
    recursive: Option<bool>,
    everywhere: Option<bool>,
    #[serde(rename = "maxdepth")]
    max_depth: Option<i32>,
    #[serde(rename = "replicationfactor")]
    replication: Option<i32>,
    #[serde(rename = "replicationfactormin")]
    replication_min: Option<i32>,
    #[serde(rename = "replicationfactormax")]
    replication_max: Option<i32>,
    #[serde(rename = "shardsize")]
    shard_size: Option<u64>,
    allocations: Option<Vec<String>>,
    metadata: Option<BTreeMap<String, String>>,
    origins: Option<Vec<String>>,
    #[serde(rename = "expireat")]
    expire_at: Option<TimeText>,
    timestamp: Option<TimeText>,
    #[serde(rename = "pinupdate")]
    pin_update: Option<CidText>,
    reference: Option<CidText>,
    #[serde(default)]
    requests: Vec<PinRequestJson>,
    #[serde(rename = "onlyrequested", default)]
    only_requested: bool,
}

fn time(what: &str, text: Option<TimeText>) -> Result<Timestamp> {
    match text {
        None | Some(TimeText::Seconds(0)) => Ok(Timestamp::ZERO),
        Some(TimeText::Text(text)) if text.is_empty() => Ok(Timestamp::ZERO),
        Some(TimeText::Text(text)) => Timestamp::parse(&text).context(what),
        Some(TimeText::Seconds(seconds)) => Ok(Timestamp::from_secs(seconds)),
    }
}

impl ImportOptions {
    /// Converts a pin to the current JSON form; `None` for an indirect pin from `ipfs pin ls`.
    fn json(&self, object: Map<String, Value>) -> Result<Option<PinJson>> {
        let fields =
            PinFields::deserialize(Value::Object(object)).map_err(|e| Error::invalid(e.to_string()))?;
        let mut mode = fields.mode;
        let kind = match fields.kind {
            None => String::new(),
            // Kubo calls the mode a type.
            Some(TypeText::Name(name)) if name == "indirect" => return Ok(None),
            Some(TypeText::Name(name)) if ["recursive", "direct"].contains(&name.as_str()) => {
                mode = Some(name);
                String::new()
            }
            Some(TypeText::Name(name)) => name,
            // Bit 1 << n for the n-th type, counted from 1.
            Some(TypeText::Bit(bit)) => {
                let position = (1..=PIN_TYPES.len()).find(|n| bit == 1 << n);
                let name = position.map(|n| PIN_TYPES[n - 1].1.to_string());
                name.ok_or_else(|| Error::invalid(format!("type {bit} is not one of 2, 4, 8, 16")))?
            }
        };
        let everywhere = fields.everywhere.filter(|yes| *yes).map(|_| -1);
        let factor = |over: Option<i32>, own: Option<i32>, default: i32| {
            let given = |n: &i32| *n != 0;
            let own = own.filter(given).or(fields.replication.filter(given)).or(everywhere);
            over.filter(given).or(own).unwrap_or(default)
        };
        let depth = if fields.recursive == Some(false) { 0 } else { -1 };
        Ok(Some(PinJson {
            replication_factor_min: factor(
                self.replication_min,
                fields.replication_min,
                self.default_replication.0,
            ),
            replication_factor_max: factor(
                self.replication_max,
                fields.replication_max,
                self.default_replication.1,
            ),
            name: fields.name.unwrap_or_default(),
            mode: mode.unwrap_or_default(),
            shard_size: fields.shard_size.unwrap_or(0),
            user_allocations: None,
            expire_at: time("expire_at", fields.expire_at)?,
            metadata: fields.metadata,
            pin_update: fields.pin_update.map(CidText::into_text).filter(|t| !t.is_empty()),
            origins: fields.origins,
            cid: fields.cid.into_text(),
            kind,
            allocations: fields.allocations,
            max_depth: fields.max_depth.unwrap_or(depth),
            reference: fields.reference.map(CidText::into_text).filter(|t| !t.is_empty()),
            timestamp: time("timestamp", fields.timestamp)?,
            requests: fields.requests,
            only_requested: fields.only_requested,
        }))
    }

    fn pin(&self, object: Map<String, Value>) -> Result<Option<Pin>> {
        let Some(json) = self.json(object)? else { return Ok(None) };
        let mut pin = Pin::from_json(&json)?.as_stored();
        if let Some(allocations) = &self.allocations {
            pin.allocations.clone_from(allocations);
        }
        if pin.is_everywhere() {
            // Old versions listed all peers of that time; the list would only grow stale.
            pin.allocations.clear();
        }
        pin.check()?;
        Ok(Some(pin))
    }
}
