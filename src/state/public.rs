//! What the cluster has declared public, and the names that it publishes.
//!
//! A pin's mark is in its metadata, so it travels with exports and through every API. The rest is one row,
//! and one for [`FollowedNames`]. They have no secrets: the keys of names are in the vault, like passwords.
//!
//! These types are serialized as is: a new field requires a new format, and new variants go at the end.

mod followed;

pub use followed::FollowedNames;

use super::claims::{mark_in, Claims};
use super::codec::{check_cid, FORMAT_8};
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::roster::Fingerprint;
use super::transaction::{ApplyError, ApplyResult, Transaction};
use super::tree::{hidden_garbage, mark_next_pins, EntryId, Lookup as _, StoredCid};
use super::{version, Event, Outcome, Pin, PinMode};
use crate::store::{record, StateStore, Table};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::types::PUBLIC_KEY;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const ROW: &[u8] = b"public";
const MAX_ENTRIES: usize = 1_024;
const MAX_KEYS: usize = 128;
/// Longest name or id of a key, in bytes.
const MAX_NAME: usize = 128;
const MAX_VALUE: usize = 1_024;
const CHANGE: CommandTag = (FORMAT_8, 0);
/// The key that `ipfs name publish` uses by default.
pub const OWN_KEY: &str = "self";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicSettings {
    /// Whether boards may share all content; `None` until someone decides.
    pub everything: Option<bool>,
    /// Marked files and folders. A copy has another id, and so is not marked.
    pub entries: BTreeSet<EntryId>,
    pub keys: BTreeMap<String, NameKey>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameKey {
    /// The IPNS name, `k51…`.
    pub id: String,
    pub secret: Fingerprint,
    pub published: Option<PublishedName>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedName {
    pub value: String,
    /// In a proposal, this is a lower bound.
    pub sequence: u64,
    pub lifetime: Duration,
    pub ttl: Duration,
}

/// From [`version::PUBLIC`] on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PublicChange {
    Everything {
        on: bool,
        unless_decided: bool,
    },
    MarkEntry(EntryId, bool),
    MarkPin(StoredCid, bool),
    AddKey {
        name: String,
        id: String,
        secret: Fingerprint,
    },
    RenameKey {
        from: String,
        to: String,
        replace: bool,
    },
    RemoveKey(String),
    Publish(String, PublishedName),
    /// A record of a followed name was seen. From [`version::CLAIMS`] on.
    Seen {
        name: String,
        sequence: u64,
        reset: bool,
    },
}

impl Pin {
    /// `None` if nobody has said whether it is public.
    pub fn mark(&self) -> Option<bool> {
        mark_in(&self.metadata)
    }

    /// The mark that other claims and pins of the same content inherit. A public mark is not inherited.
    pub fn private_mark(&self) -> Option<bool> {
        self.mark().filter(|public| !public)
    }

    pub fn has_public_request(&self) -> bool {
        self.requests.iter().any(|request| mark_in(&request.metadata) == Some(true))
    }

    /// Whether its mark may cover less than its content. A raw block has no links.
    pub fn is_first_block_only(&self) -> bool {
        self.own_mode() == PinMode::Direct && self.cid.codec() != hidden_garbage::RAW
    }

    pub fn set_mark(&mut self, mark: Option<bool>) {
        match mark {
            mark if mark == self.mark() => {}
            Some(mark) => drop(self.metadata.insert(PUBLIC_KEY.to_owned(), mark.to_string())),
            None => drop(self.metadata.remove(PUBLIC_KEY)),
        }
    }

    /// Takes over the mark of what it replaces, unless it has its own.
    pub fn keep_mark(&mut self, old: Option<bool>) {
        self.set_mark(self.mark().or(old));
    }
}

impl PublicSettings {
    pub fn read(store: &dyn StateStore) -> Result<PublicSettings> {
        PublicSettings::decode(store.get(Table::Meta, ROW)?)
    }

    pub(crate) fn load(txn: &Transaction) -> Result<PublicSettings> {
        PublicSettings::decode(txn.row(ROW)?)
    }

    pub(crate) fn store(&self, txn: &mut Transaction) -> Result<()> {
        txn.put(Table::Meta, ROW.to_vec(), Some(record::encode(FORMAT_8, self)))
    }

    fn decode(row: Option<Vec<u8>>) -> Result<PublicSettings> {
        let Some(row) = row else { return Ok(PublicSettings::default()) };
        record::decode(FORMAT_8, &row)
            .map_err(|fault| fault.into_error("the list of public content", Kind::Corrupt))
    }

    /// Looks up a key by name or id.
    pub fn key(&self, word: &str) -> Result<(&String, &NameKey)> {
        let found =
            self.keys.get_key_value(word).or_else(|| self.keys.iter().find(|(_, key)| key.id == word));
        found.ok_or_else(|| unknown(word))
    }

    fn take(&mut self, name: &str) -> Result<NameKey> {
        if name == OWN_KEY {
            return Err(Error::invalid("the key \"self\" cannot be renamed, replaced or removed"));
        }
        self.keys.remove(name).ok_or_else(|| unknown(name))
    }

    fn add(&mut self, name: String, key: NameKey) -> Result<()> {
        if let Some((known, _)) =
            self.keys.iter().find(|(known, other)| **known == name || other.id == key.id)
        {
            return Err(Error::conflict(format!("key with name '{known}' already exists")));
        }
        if self.keys.len() >= MAX_KEYS {
            return Err(Error::too_large(format!(
                "a cluster can have at most {MAX_KEYS} keys: remove one first"
            )));
        }
        self.keys.insert(name, key);
        Ok(())
    }

    fn change(&mut self, change: PublicChange) -> Result<()> {
        match change {
            PublicChange::Everything { on, unless_decided } => {
                self.everything = self.everything.filter(|_| unless_decided).or(Some(on))
            }
            PublicChange::MarkEntry(id, true)
                if self.entries.len() >= MAX_ENTRIES && !self.entries.contains(&id) =>
            {
                return Err(Error::too_large(format!("at most {MAX_ENTRIES} files and folders can be marked public: move them into one public folder")));
            }
            PublicChange::MarkEntry(id, true) => _ = self.entries.insert(id),
            PublicChange::MarkEntry(id, false) => _ = self.entries.remove(&id),
            PublicChange::MarkPin(..) | PublicChange::Seen { .. } => {}
            PublicChange::AddKey { name, id, secret } => {
                self.add(name, NameKey { id, secret, published: None })?
            }
            PublicChange::RenameKey { from, to, replace } => {
                let key = self.take(&from)?;
                if replace && self.keys.contains_key(&to) {
                    self.take(&to)?;
                }
                self.add(to, key)?;
            }
            PublicChange::RemoveKey(name) => drop(self.take(&name)?),
            PublicChange::Publish(name, new) => {
                let published = &mut self.keys.get_mut(&name).ok_or_else(|| unknown(&name))?.published;
                let next = published.as_ref().map_or(0, |old| old.sequence.saturating_add(1));
                *published = Some(PublishedName { sequence: new.sequence.max(next), ..new });
            }
        }
        Ok(())
    }
}

fn unknown(name: &str) -> Error {
    Error::not_found(format!("no key named {name} was found: `ipfs key ls` lists them"))
}

fn mark_pin(txn: &mut Transaction, cid: &cid::Cid, on: bool) -> ApplyResult<Event> {
    let missing = || {
        ApplyError::Answer(Error::not_found(format!(
            "{cid} is not pinned: name a pin, or a file by its path"
        )))
    };
    if txn.has_claims()? {
        let claims = Claims::load(txn, cid)?.ok_or_else(missing)?;
        return Ok(Event::Pinned(Arc::new(claims.mark(txn, on)?)));
    }
    let mut pin = txn.pin(cid)?.ok_or_else(missing)?;
    pin.metadata.insert(PUBLIC_KEY.to_owned(), on.to_string());
    // A request's metadata becomes the pin's when the others end.
    for request in pin.requests.iter_mut().filter(|_| !on) {
        request.metadata.remove(PUBLIC_KEY);
    }
    pin.check().map_err(ApplyError::Answer)?;
    txn.put_pin(&pin)?;
    Ok(Event::Pinned(Arc::new(pin)))
}

impl CommandFamily for PublicChange {
    type Model = ();
    const FORMAT: u8 = FORMAT_8;

    fn encode(&self) -> Vec<u8> {
        family::encode(CHANGE, self)
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        (encoded.form == CHANGE).then(|| encoded.fields()).transpose()
    }

    fn check(&self) -> Result<()> {
        let fits = |what: &str, text: &str, most: usize| match (1..=most).contains(&text.len())
            && !text.contains(char::is_control)
        {
            true => Ok(()),
            false => {
                Err(Error::invalid(format!("{what} must have 1 to {most} bytes, and no control characters")))
            }
        };
        let name = |text: &str| fits("the name of a key", text, MAX_NAME);
        match self {
            PublicChange::Everything { .. } | PublicChange::MarkEntry(..) => Ok(()),
            PublicChange::MarkPin(cid, _) => check_cid(&cid.0),
            PublicChange::AddKey { name: a, id: b, .. } | PublicChange::RenameKey { from: a, to: b, .. } => {
                name(a).and(name(b))
            }
            PublicChange::RemoveKey(key) | PublicChange::Seen { name: key, .. } => name(key),
            PublicChange::Publish(key, new) => name(key).and(fits("a published path", &new.value, MAX_VALUE)),
        }
    }

    fn needs(&self) -> u16 {
        match self {
            PublicChange::Seen { .. } => version::CLAIMS,
            _ => version::PUBLIC,
        }
    }

    fn needs_disk_space(&self) -> bool {
        matches!(self, PublicChange::AddKey { .. })
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        if let PublicChange::MarkPin(cid, on) = self {
            let mut events = vec![mark_pin(txn, &cid.0, on)?];
            events.extend(mark_next_pins(txn, &cid.0)?);
            events.push(Event::TrustChanged);
            return Ok((Outcome::Done, events));
        }
        if let PublicChange::Seen { name, sequence, reset } = self {
            followed::note(txn, name, sequence, reset)?;
            return Ok((Outcome::Done, Vec::new()));
        }
        let mut row = PublicSettings::decode(txn.get(Table::Meta, ROW)?)?;
        for id in std::mem::take(&mut row.entries) {
            row.entries.extend(txn.node(id)?.map(|_| id));
        }
        row.change(self).map_err(ApplyError::Answer)?;
        row.store(txn)?;
        Ok((Outcome::Done, vec![Event::TrustChanged]))
    }
}
