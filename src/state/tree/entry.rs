//! The record of a file or folder.
//!
//! These types are serialized as is in rows, the log and exports: a new field requires a new format, and new
//! variants go at the end. Times are nanoseconds since 1970, by the proposer's clock.

use super::{Claim, DormantSettings, EntryId, LinkTerms, PreviewTerms, Remnant, Retention, FIRST_ID};
use crate::codec::{check_cid, FORMAT_10, FORMAT_11, FORMAT_14, FORMAT_19, FORMAT_7, FORMAT_9};
use crate::store::record::{self, Blob};
use cid::Cid;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::types::{AccessLevel, FolderAccess};
use serde::{de, Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;

/// Most bytes of an entry's WebDAV properties.
const MAX_PROPERTIES: usize = 8 << 10;
/// Largest record: room for the longest path, and for permissions that name every user.
const MAX_RECORD: usize = 320 << 10;
/// Largest file. Sizes come from blocks that anyone can write, and their sums must not overflow.
pub const MAX_SIZE: u64 = 1 << 48;

/// A CID: bytes in records, text in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredCid(pub Cid);

impl Serialize for StoredCid {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match out.is_human_readable() {
            true => out.collect_str(&self.0),
            false => out.serialize_bytes(&self.0.to_bytes()),
        }
    }
}

impl<'de> Deserialize<'de> for StoredCid {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let cid = match from.is_human_readable() {
            true => String::deserialize(from)?.parse(),
            false => Cid::try_from(&Blob::deserialize(from)?.0[..]),
        };
        cid.map(StoredCid).map_err(de::Error::custom)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub id: EntryId,
    /// Counts its moves. New content is a new entry.
    pub version: u64,
    /// Shared by entries that replaced each other: the versions of one file.
    pub line: EntryId,
    pub name: String,
    pub body: EntryKind,
    /// A folder has it only while it is exactly as it was added.
    pub content: Option<ContentRef>,
    /// The pin that keeps the content: its own, or that of the folder it was added with.
    /// [`Lookup::bundle`](super::Lookup::bundle) tells whether another pin has taken over.
    pub keeper: Option<StoredCid>,
    /// A preview image with its own pin. Only the CID is stored here, because witnesses have these records.
    pub preview: Option<StoredCid>,
    /// For a folder, the total size of all files below it.
    pub size: u64,
    pub created: i64,
    pub modified: i64,
    pub mode: Option<u32>,
    /// `None` inherits the folder's.
    pub copies: Option<ReplicationFactors>,
    /// Only share links expire so far.
    pub expires: Option<i64>,
    /// What WebDAV clients have stored with it, as XML by `{namespace}name`.
    pub properties: BTreeMap<String, String>,
    /// Set on what is directly in [`REMOVED`](super::REMOVED) or [`LINKED`](super::LINKED).
    pub origin: Option<Box<RemovalOrigin>>,
    /// Stored only in rows, after the other fields. In the log, separate operations set them.
    #[serde(skip)]
    pub terms: EntryTerms,
}

/// Fields that need cluster version 10; those from `keep` on need version 11.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryTerms {
    pub claim: Claim,
    /// How many boards an upload waits for; `None` inherits the folder's.
    pub min_boards: Option<u16>,
    /// The index of the log entry that moved it to [`REMOVED`](super::REMOVED), or 0.
    pub removed_in: u64,
    /// How many seconds entries removed from it stay restorable; `None` inherits the folder's.
    pub keep: Option<u64>,
    /// The longest such time that was ever set below it. Removing the folder must not cut that short.
    pub longest_keep: Option<u64>,
    /// Bytes in Removed that count towards its quota.
    pub history: u64,
    #[serde(rename = "stay")]
    pub retention: Retention,
    /// Set on what is directly in [`LINKED`](super::LINKED), unless an earlier release made it.
    pub link: Option<Box<LinkTerms>>,
    /// Set on the copy that a move has left directly in [`REMOVED`](super::REMOVED). This and the following
    /// need cluster version 12, and are encoded after the other fields.
    #[serde(skip)]
    pub remnant: Option<Box<Remnant>>,
    #[serde(skip)]
    pub dormant: Option<Box<DormantSettings>>,
    /// Files have it from cluster version 15 on, and other items of Removed from 17 on. Exports leave it out.
    #[serde(skip)]
    pub placed: Option<PlacedBy>,
    /// From cluster version 20 on. Exports leave it out.
    #[serde(skip)]
    pub preview: PreviewTerms,
}

/// Who last wrote, moved or removed a file, and when.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacedBy {
    /// An opaque id of a user or token.
    pub actor: u64,
    pub at: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EntryKind {
    #[default]
    File,
    Symlink(String),
    Folder(Folder),
    /// A share link to the entry that its [terms](LinkTerms) follow or, without terms, to whatever has this
    /// name in its origin folder. It shows only what its creator may see.
    Pointer(Viewer),
    /// A share link to a path within a pin, whose content may be unfetched or not UnixFS. From cluster
    /// version 10 on.
    Pinned {
        path: String,
        name: String,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Folder {
    /// How many files are below it, at any depth.
    pub files: u64,
    /// An upper bound for the number of levels below it; removals do not lower it.
    pub height: u16,
    pub quota: Option<u64>,
    /// Only at the top level; `None` is for all users.
    pub access: Option<FolderAccess>,
    pub form: FolderForm,
}

/// What a folder's CID depends on besides its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderForm {
    pub cid_v1: bool,
    pub mode: Option<u32>,
    pub mtime: Option<(i64, u32)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentRef {
    pub cid: StoredCid,
    /// Bytes of all its blocks, which its folder's block has to state.
    pub dag_size: u64,
}

/// Fewest and most copies; both -1 for one on every board.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationFactors(pub i32, pub i32);

impl ReplicationFactors {
    /// The factors that satisfy both.
    #[must_use]
    pub fn highest(self, other: ReplicationFactors) -> ReplicationFactors {
        let higher = |a: i32, b: i32| if a < 0 || b < 0 { -1 } else { a.max(b) };
        ReplicationFactors(higher(self.0, other.0), higher(self.1, other.1))
    }

    pub fn check(self) -> Result<()> {
        match self == ReplicationFactors(-1, -1) || (1..=self.1).contains(&self.0) {
            true => Ok(()),
            false => {
                Err(Error::invalid("the number of copies must be at least 1, or -1 for one on every board"))
            }
        }
    }
}

/// Where an entry came from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovalOrigin {
    pub folder: EntryId,
    /// Its path and permissions at that time, since the folder may be deleted first.
    pub path: String,
    pub access: Option<FolderAccess>,
    pub at: i64,
    pub replaced: bool,
}

/// Who uses the tree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Viewer {
    /// A program on the board itself, to which permissions do not apply.
    Board,
    /// A user of the cluster, by folded name.
    User(String),
    /// Any other authorized caller.
    Other,
}

impl Viewer {
    pub fn owns(&self, access: Option<&FolderAccess>) -> bool {
        match (self, access) {
            (Viewer::Board, _) | (_, None) => true,
            (Viewer::User(user), Some(access)) => access.owner.as_ref() == Some(user),
            (Viewer::Other, Some(_)) => false,
        }
    }

    pub fn right(&self, access: Option<&FolderAccess>) -> AccessLevel {
        match (self, access.filter(|_| !self.owns(access))) {
            (_, None) => AccessLevel::Write,
            (Viewer::User(user), Some(access)) => access.users.get(user).copied().unwrap_or(access.others),
            (_, Some(access)) => access.others,
        }
    }

    pub fn sees(&self, access: Option<&FolderAccess>) -> bool {
        self.right(access) >= AccessLevel::Read
    }
}

impl Entry {
    pub fn new(id: EntryId, name: &str, body: EntryKind, at: i64) -> Entry {
        Entry { id, line: id, name: name.to_owned(), body, created: at, modified: at, ..Entry::default() }
    }

    pub fn as_folder(&self) -> Option<&Folder> {
        match &self.body {
            EntryKind::Folder(folder) => Some(folder),
            _ => None,
        }
    }

    pub fn is_folder(&self) -> bool {
        self.as_folder().is_some()
    }

    pub fn access(&self) -> Option<&FolderAccess> {
        self.as_folder()?.access.as_ref()
    }

    pub fn cid(&self) -> Option<Cid> {
        self.content.map(|content| content.cid.0)
    }

    /// Whether it is a link to a path below a CID, which keeps all of the pin, but shares only that part.
    pub fn is_link_to_part(&self) -> bool {
        matches!(&self.body, EntryKind::Pinned { path, .. } if !path.is_empty())
    }

    /// How many files it counts as.
    pub fn files(&self) -> u64 {
        self.as_folder().map_or(1, |folder| folder.files)
    }

    /// The bytes that count towards its quota.
    pub fn used(&self) -> u64 {
        self.size.saturating_add(self.terms.history).saturating_add(self.terms.preview.bytes)
    }

    /// The pins that it needs.
    pub fn pins(&self) -> impl Iterator<Item = Cid> {
        let preview = self.preview.filter(|_| self.preview != self.keeper);
        self.keeper.into_iter().chain(preview).map(|cid| cid.0)
    }

    /// Whether its pin is that of a folder around it, or of what the folder was before it changed.
    pub fn is_bundled(&self) -> bool {
        self.keeper.is_some_and(|keeper| Some(keeper.0) != self.cid())
    }

    /// Its CID, if that is also its pin.
    pub fn own_pin(&self) -> Option<Cid> {
        self.cid().filter(|cid| self.keeper == Some(StoredCid(*cid)))
    }

    /// The content that no pin of its own would hide. Empty files and folders have none, since they are never private.
    pub fn inner_content(&self) -> Option<Cid> {
        self.cid().filter(|_| self.own_pin().is_none() && self.size > 0)
    }

    pub fn content_and_preview(&self) -> impl Iterator<Item = Cid> {
        self.cid().into_iter().chain(self.preview.map(|preview| preview.0))
    }

    pub fn check(&self) -> Result<()> {
        self.pins().try_for_each(|cid| check_cid(&cid))?;
        self.copies.map_or(Ok(()), ReplicationFactors::check)?;
        if self.properties.iter().map(|(name, xml)| name.len() + xml.len()).sum::<usize>() > MAX_PROPERTIES {
            return Err(Error::too_large(format!(
                "the properties of {:?} exceed {MAX_PROPERTIES} bytes: remove some",
                self.name
            )));
        }
        let size = self.content.map_or(self.size, |content| content.dag_size.max(self.size));
        if !self.is_folder() && size > MAX_SIZE || self.encode().len() > MAX_RECORD {
            return Err(Error::too_large(format!(
                "{:?} is too large for the file tree: pin it instead",
                self.name
            )));
        }
        Ok(())
    }

    pub(super) fn check_new(&self) -> Result<()> {
        match self.id {
            FIRST_ID.. => self.check(),
            id => Err(Error::invalid(format!("the id {id} is reserved"))),
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        if self.terms == EntryTerms::default() {
            return record::encode(FORMAT_7, self);
        }
        let EntryTerms {
            claim,
            min_boards,
            removed_in,
            keep,
            longest_keep,
            history,
            retention: stay,
            link,
            remnant,
            dormant,
            placed,
            preview,
        } = &self.terms;
        if *preview != PreviewTerms::default() {
            return record::encode(FORMAT_19, &(self, &self.terms, remnant, dormant, placed, preview));
        }
        if placed.is_some() {
            return record::encode(FORMAT_14, &(self, &self.terms, remnant, dormant, placed));
        }
        if remnant.is_some() || dormant.is_some() {
            return record::encode(FORMAT_11, &(self, &self.terms, remnant, dormant));
        }
        if (*keep, *longest_keep, *history, *stay) == Default::default() && link.is_none() {
            return record::encode(FORMAT_9, &(self, claim, min_boards, removed_in));
        }
        record::encode(FORMAT_10, &(self, &self.terms))
    }

    pub fn decode(row: &[u8]) -> Result<Entry> {
        let entry = match row.first() {
            Some(&FORMAT_7) => record::decode(FORMAT_7, row),
            Some(&FORMAT_9) => {
                record::decode(FORMAT_9, row).map(|(entry, claim, min_boards, removed_in)| Entry {
                    terms: EntryTerms { claim, min_boards, removed_in, ..EntryTerms::default() },
                    ..entry
                })
            }
            Some(&FORMAT_10) => record::decode(FORMAT_10, row).map(|(entry, terms)| Entry { terms, ..entry }),
            Some(&FORMAT_11) => record::decode(FORMAT_11, row).map(|(entry, terms, remnant, dormant)| {
                Entry { terms: EntryTerms { remnant, dormant, ..terms }, ..entry }
            }),
            Some(&FORMAT_14) => {
                record::decode(FORMAT_14, row).map(|(entry, terms, remnant, dormant, placed)| Entry {
                    terms: EntryTerms { remnant, dormant, placed, ..terms },
                    ..entry
                })
            }
            _ => record::decode(FORMAT_19, row).map(|(entry, terms, remnant, dormant, placed, preview)| {
                Entry { terms: EntryTerms { remnant, dormant, placed, preview, ..terms }, ..entry }
            }),
        };
        entry.map_err(|fault| fault.into_error("a file's record", Kind::Corrupt))
    }
}
