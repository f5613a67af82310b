//! Sources and mirrors, from [`version::MIRRORS`](crate::version::MIRRORS) on. See decision 66.
//!
//! | key | value |
//! |---|---|
//! | `mirrors/all` | [`Mirroring`] |
//! | `mirrors/s`, id of its working folder | a [`Source`] |
//! | `mirrors/m`, id of its folder | a [`Mirror`] |
//!
//! Their working data is kept by entries in [`STAGED`](super::STAGED). These types are serialized as is: a new field
//! requires a new format, and new variants go at the end.

mod apply;
mod plan;

use super::{rows, ContentRef, EntryId, Lookup, NodePath, StoredCid, ROOT};
use crate::codec::FORMAT_21;
use crate::roster::Fingerprint;
use crate::store::record;
use pinfold_base::error::{Error, Kind, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub use plan::PlanAction;

const SUMMARY: &[u8] = b"mirrors/all";
const SOURCE: &[u8] = b"mirrors/s";
const MIRROR: &[u8] = b"mirrors/m";
/// Most sources, and most mirrors.
pub const MAX_ROWS: usize = 64;
const MAX_ROW_BYTES: usize = 128 << 10;
/// The name of the pins that keep indexes and incoming blocks.
pub const WORKING_DATA: &str = "working data of mirrors";
/// The property of a mirror's file that tells which of the source's files it is. WebDAV cannot name it.
pub const SOURCE_IDENTITY: &str = "source";

pub fn too_many() -> Error {
    Error::too_large(format!(
        "a cluster can have at most {MAX_ROWS} sources and as many mirrors: withdraw or detach one"
    ))
}

/// What every change of the tree has to know.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Mirroring {
    /// The offered folders, each with its source.
    pub offers: BTreeMap<EntryId, EntryId>,
    pub mirrors: BTreeSet<EntryId>,
}

/// A source outlasts its offer, so that a folder that is offered again keeps its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// Counts the changes of this record, from 1.
    pub revision: u64,
    /// The IPNS name, `k51…`.
    pub name: String,
    pub key: Fingerprint,
    pub folder: EntryId,
    /// The cluster that may make versions. A recovery changes the cluster's id, and so pauses the source.
    pub cluster: Option<u64>,
    /// An admin has accepted that mirrors may be ahead.
    pub was_resumed: bool,
    /// Numbers up to this one may have been signed for other content.
    pub floor: u64,
    pub version: Option<SourceVersion>,
    /// The ids of the assigned disks.
    pub disks: BTreeSet<String>,
    /// The indexes that disks and sites may have, least recently changed first.
    pub bases: Vec<(String, StoredCid)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceVersion {
    pub sequence: u64,
    pub files: ContentRef,
    pub index: ContentRef,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    /// Counts the changes of this record, from 1.
    pub revision: u64,
    pub settings: MirrorSettings,
    /// The log index at which the folder became a mirror.
    pub since: u64,
    /// From the mirror's name to the newest accepted version.
    pub resolution: Vec<ResolvedName>,
    /// The signed record of the first of those names.
    pub record: Vec<u8>,
    /// The number of the version in the folder.
    pub shown: Option<u64>,
    pub stage: MirrorStage,
    /// The entry that keeps the index of the newest accepted version.
    pub index: Option<EntryId>,
    /// The folder that keeps the blocks that have arrived, until their files have their copies.
    pub incoming: Option<EntryId>,
    /// The bytes in `incoming` that belong to entries already.
    pub placed_bytes: u64,
    /// The bytes of the new files of the version that is being received.
    pub needed_bytes: u64,
    /// No entry that came from the source was created later. Nanoseconds since 1970.
    pub last_created: i64,
    /// When the folder was last known to be up to date, in seconds since 1970.
    pub confirmed: i64,
    pub skipped: SkippedEntries,
    /// Why the last update failed.
    pub problem: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorSettings {
    /// An IPNS name or a domain.
    pub name: String,
    pub limit_bytes: u64,
    /// In seconds, as is `interval`.
    pub max_age: Option<u64>,
    pub interval: u64,
    pub network: MirrorNetwork,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorNetwork {
    #[default]
    Offline,
    /// The token and the trusted certificate are in the vault.
    Https {
        url: String,
        login: Fingerprint,
    },
    Public,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolvedName {
    pub name: String,
    /// `None` for a DNSLink.
    pub sequence: Option<u64>,
    pub value: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorStage {
    /// No version has been accepted since the mirror was made, restored or pointed at its name.
    #[default]
    Waiting,
    /// The number identifies the update, so that it notices when another takes over.
    Receiving(u64),
    /// This folder has the remaining [changes](PlanAction).
    Applying(EntryId),
    Current,
}

/// The entries of a version that the folder does not have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedEntries {
    pub count: u64,
    /// The first paths, each with the reason.
    pub first: Vec<(String, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorStep {
    /// Replaces the record with the same revision. Revision 0 makes a new one.
    PutSource(EntryId, Box<Source>),
    DropSource(EntryId),
    /// Offers the folder of this source.
    Offer(EntryId),
    /// As `PutSource`. It discards the working data that the new record does not name.
    PutMirror(EntryId, Box<Mirror>),
    Detach(EntryId),
    /// Applies the next changes of a mirror's plan, if it has one.
    Advance(EntryId),
}

impl MirrorStep {
    pub(super) fn check(&self) -> Result<()> {
        match record::encode(FORMAT_21, self).len() {
            ..=MAX_ROW_BYTES => Ok(()),
            _ => Err(Error::too_large(
                "the record of a source or mirror is too large: use shorter names and addresses",
            )),
        }
    }
}

impl Mirroring {
    /// Whether a path leads to a mirror, or into one.
    pub fn covers(&self, path: &NodePath) -> bool {
        path.area() == ROOT && path.top().is_some_and(|top| self.mirrors.contains(&top.id))
    }

    pub fn check_outside(&self, path: &NodePath) -> Result<()> {
        let Some(top) = path.top().filter(|_| self.covers(path)) else { return Ok(()) };
        Err(Error::forbidden(format!(
            "{:?} is a mirror, which only its source changes: work on a copy, or detach the mirror",
            top.name
        )))
    }
}

impl Source {
    /// The highest number that is known to have been signed.
    pub fn last_number(&self) -> u64 {
        self.version.as_ref().map_or(0, |version| version.sequence).max(self.floor)
    }
}

impl Mirror {
    pub fn plan(&self) -> Option<EntryId> {
        if let MirrorStage::Applying(plan) = self.stage {
            Some(plan)
        } else {
            None
        }
    }

    pub fn working_data(&self) -> impl Iterator<Item = EntryId> {
        [self.index, self.incoming, self.plan()].into_iter().flatten()
    }

    pub fn secret(&self) -> Option<Fingerprint> {
        if let MirrorNetwork::Https { login, .. } = self.settings.network {
            Some(login)
        } else {
            None
        }
    }

    /// The number of the newest accepted version.
    pub fn sequence(&self) -> Option<u64> {
        self.resolution.last()?.sequence
    }
}

fn key(prefix: &[u8], id: EntryId) -> Vec<u8> {
    [prefix, &id.to_be_bytes()].concat()
}

fn decode<T: DeserializeOwned>(row: &[u8]) -> Result<T> {
    record::decode(FORMAT_21, row)
        .map_err(|fault| fault.into_error("the record of a source or mirror", Kind::Corrupt))
}

fn decode_all<T: DeserializeOwned>(all: &[rows::Row]) -> Result<Vec<(EntryId, T)>> {
    all.iter().map(|(key, row)| Ok((rows::split_id(key)?.0, decode(row)?))).collect()
}

pub trait MirrorLookup: Lookup {
    fn mirroring(&self) -> Result<Mirroring> {
        self.row(SUMMARY)?.as_deref().map_or(Ok(Mirroring::default()), decode)
    }

    fn source(&self, id: EntryId) -> Result<Option<Source>> {
        self.row(&key(SOURCE, id))?.as_deref().map(decode).transpose()
    }

    fn mirror(&self, id: EntryId) -> Result<Option<Mirror>> {
        self.row(&key(MIRROR, id))?.as_deref().map(decode).transpose()
    }

    fn sources(&self) -> Result<Vec<(EntryId, Source)>> {
        decode_all(&self.rows(SOURCE, b"", MAX_ROWS)?)
    }

    fn mirrors(&self) -> Result<Vec<(EntryId, Mirror)>> {
        decode_all(&self.rows(MIRROR, b"", MAX_ROWS)?)
    }

    fn mirror_secrets(&self) -> Result<Vec<Fingerprint>> {
        let keys = self.sources()?.into_iter().map(|(_, source)| source.key);
        Ok(keys.chain(self.mirrors()?.iter().filter_map(|(_, mirror)| mirror.secret())).collect())
    }

    /// The staged entries that are not abandoned, however old they are.
    fn working_data(&self) -> Result<Vec<EntryId>> {
        let of_sources = self.sources()?.into_iter().map(|(id, _)| id);
        Ok(of_sources.chain(self.mirrors()?.iter().flat_map(|(_, mirror)| mirror.working_data())).collect())
    }
}

impl<L: Lookup> MirrorLookup for L {}
