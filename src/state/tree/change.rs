//! The tree's command: a list of operations that succeed or fail together. Replacing a file is a `Remove` and
//! a `Put`.
//!
//! These types are serialized as is, so new variants must go at the end.

use super::apply::TreeEditor;
use super::mirrors::MirrorStep;
use super::model::TreeModel;
use super::{
    rows, AddedClaim, Bundle, Claim, ClaimEnd, DormantSettings, Entry, EntryId, EntryKind, FolderForm,
    FormerPlace, LeaderNote, LinkTerms, Remnant, ReplicationFactors, RestoreStep, Retention, StoredCid,
};
use crate::codec::{check_cid, to_peer, FORMAT_7};
use crate::family::{self, CommandFamily, CommandTag, EncodedCommand};
use crate::store::record;
use crate::transaction::{ApplyResult, Transaction};
use crate::{version, Command, Event, Outcome, Pin};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::{Name, MAX_KEY};
use pinfold_base::types::FolderAccess;
use serde::{Deserialize, Serialize};

/// Most operations in one command: a few for each item of an [`OpBatch`].
const MAX_OPS: usize = 4 * Command::MAX_BATCH;
/// Most operations in one item of an [`OpBatch`].
const MAX_ITEM: usize = 16;
/// Longest name in bytes: 255 non-UTF-8 bytes take four each when escaped.
const MAX_TEXT: usize = 1_020;
const CHANGE: CommandTag = (FORMAT_7, 0);

/// From [`version::FILES`] on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeChange {
    /// The proposer's time, in nanoseconds since 1970.
    pub at: i64,
    pub ops: Vec<Op>,
}

/// An entry as the proposer saw it. An operation on one that has changed since is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpectedEntry {
    pub id: EntryId,
    pub version: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Adds an entry under a free name. `rebuilds` means that its folder is being reassembled, and keeps its
    /// CID and time.
    Put {
        folder: EntryId,
        key: Vec<u8>,
        entry: Box<Entry>,
        rebuilds: bool,
    },
    /// Moves an entry to a free name, where it continues `line`.
    Move {
        what: ExpectedEntry,
        folder: EntryId,
        key: Vec<u8>,
        name: String,
        line: EntryId,
    },
    /// Moves an entry to [`REMOVED`](super::REMOVED), or restarts its time there. From
    /// [`version::HIDDEN_CLAIMS`] on, it can also take an entry out of a removed folder.
    Remove {
        what: ExpectedEntry,
        replaced: bool,
    },
    /// Moves an entry to [`DISCARDED`](super::DISCARDED).
    Discard(ExpectedEntry),
    Set(EntryId, EntrySetting),
    /// Deletes a batch of what was discarded, and the pins that nothing else needs.
    Purge,
    /// Creates the pin of this record for the entries that follow, unless it exists.
    Keep(Vec<u8>),
    /// Before [`version::CLAIMS`]: deletes a batch of the entries that need this pin, which is about to be
    /// removed.
    Erase(StoredCid),
    /// Gives a batch of the files that a folder's pin keeps pins of their own.
    Split(StoredCid),
    /// Before [`version::CLAIMS`]: changes the number of copies of a pin, and adds holders.
    Copies {
        cid: StoredCid,
        factors: ReplicationFactors,
        holders: Vec<Vec<u8>>,
    },
    /// Ends a request for a pin that entries need; id 0 is the plain pin.
    TakeOver(StoredCid, u64),
    /// Sets [`LeaderNote::Review`].
    Review,
    /// Changes a note if it is still `from`.
    Note {
        note: LeaderNote,
        from: Option<Vec<u8>>,
        to: Option<Vec<u8>>,
    },
    /// Sets an entry's kind of claim. This and the following need [`version::CLAIMS`]; from that version on,
    /// `Put` creates an ordinary file.
    Claim(EntryId, Claim),
    /// Changes the pin options of an added entry if they still equal `from`, and updates the pin's record.
    Repin {
        id: EntryId,
        from: Box<AddedClaim>,
        to: Box<AddedClaim>,
    },
    /// Ends the claim of an added entry.
    End(EntryId, ClaimEnd),
    /// Gives an entry another pin, or none.
    Rekeep(EntryId, Option<StoredCid>),
    /// Changes the pins behind a keeper, if they are still `from`, and if [`LeaderNote::Review`] is still
    /// `review` where that is given.
    Rebundle {
        keeper: StoredCid,
        from: Box<Bundle>,
        to: Box<Bundle>,
        review: Option<Vec<u8>>,
    },
    /// Sets the number of copies that the entries of a pin need, and adds holders. It lowers the number only
    /// if [`LeaderNote::Review`] is still `review`.
    Recount {
        cid: StoredCid,
        factors: ReplicationFactors,
        holders: Vec<Vec<u8>>,
        review: Option<Vec<u8>>,
    },
    /// As `TakeOver`, but refused if the request has ended, or has lost its name since the proposer saw it.
    Adopt {
        cid: StoredCid,
        request: u64,
        is_replaced: bool,
    },
    /// Takes a link off the list of [`links`](crate::links()) for the entry that replaces it. Refused if it
    /// was revoked.
    AdoptLink(EntryId),
    /// What the rest of this command removes is [protected](Retention::is_protected). This and the following
    /// need [`version::ROLES`].
    Protect,
    /// Takes bytes off the allowance of an upload link.
    Spend(EntryId, u64),
    /// Drops the record of a move.
    ForgetMove {
        index: u64,
        id: EntryId,
    },
    /// Sets [`LeaderNote::Check`]. This and the following need [`version::CLAIM_CHECKS`].
    Check,
    /// Gives a file its own pin, `record`, or with `None` detaches a folder from its pin. Does nothing unless
    /// the entry is [promised](super::NodePath::is_promised) and `kept_by` is still the recursive pin that
    /// keeps it.
    PinOwn {
        id: EntryId,
        kept_by: Option<StoredCid>,
        record: Option<Vec<u8>>,
    },
    /// Removes a board from the holders of a pin that only entries need, provided that the `verified` boards
    /// are still holders.
    DropCopy {
        cid: StoredCid,
        board: Vec<u8>,
        verified: Vec<Vec<u8>>,
    },
    /// Records a place that a restored entry has had.
    NoteMove(EntryId, Box<FormerPlace>),
    /// Names the [actor](super::PlacedBy::actor) of the rest of this command. Needs [`version::SUCCESSION`].
    Actor(u64),
    /// Drops a record of [former attributes](super::FormerAttributes). Needs [`version::FORMER_ATTRIBUTES`].
    ForgetAttributes {
        id: EntryId,
        index: u64,
    },
    /// Needs [`version::HIDDEN_CLAIMS`].
    Restore(RestoreStep),
    /// Notes that [private blocks](crate::private_garbage) may reach the boards without ever getting a claim.
    ExpectPrivate,
    /// Needs [`version::MIRRORS`].
    Mirror(MirrorStep),
    /// Ends the public mark that files have on a CID, unless a file outside `top` still shows it. This and the
    /// next need [`version::ENDING_MARKS`].
    UnmarkContent {
        cid: StoredCid,
        top: EntryId,
    },
    /// Notes that a pin holds no deleted file after all, unless another review has been requested.
    NoDeletedFiles {
        pin: StoredCid,
        review: Vec<u8>,
    },
    /// Notes that the pins of this keeper may hold deleted files. Needs [`version::RESTORED_DELETIONS`].
    DeletedFiles(StoredCid),
    /// What arrives in this line later in the command replaces private content. Needs
    /// [`version::ENDING_LINKS`].
    ReplacesPrivate(EntryId),
    /// Adds a CID to the [hidden garbage](super::hidden_garbage). This and the next need
    /// [`version::HIDDEN_GARBAGE`].
    HideGarbage(StoredCid),
    ForgetGarbage(StoredCid),
    /// Like [`Op::DeletedFiles`], and a restore may have left folders of this keeper incomplete. Needs
    /// [`version::DEEPENED_PINS`].
    MissingFiles(StoredCid),
    /// Makes a [deepened](super::direct_pins) pin an ordinary recursive one. This and the next need
    /// [`version::UNFINISHED_FOLDERS`].
    ConfirmDepth(StoredCid),
    /// Says whether a folder is [unfinished](super::unfinished_folders).
    Unfinished(EntryId, bool),
    /// Lets the requests of a [deepened](super::direct_pins) pin share its content. Needs [`version::REQUESTED_DEPTH`].
    RequestDepth(StoredCid),
    /// Notes the CID that was [computed](super::computed_folders) for a folder. Needs [`version::PENDING_SCOPES`].
    NoteComputed(super::computed_folders::FolderView, StoredCid),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntrySetting {
    Modified(i64),
    Mode(u32),
    Copies(Option<ReplicationFactors>),
    Quota(Option<u64>),
    Access(Option<FolderAccess>),
    Form(FolderForm),
    Preview(StoredCid),
    Property(String, Option<String>),
    /// From [`version::CLAIMS`] on.
    MinBoards(Option<u16>),
    /// Seconds in Removed. This and the following need [`version::ROLES`].
    Keep(Option<u64>),
    /// The retention of an entry that a restore has put into Removed. Before [`version::CLAIM_CHECKS`] it is
    /// charged to no folder.
    Stay(Retention),
    Link(Box<LinkTerms>),
    /// This and the following need [`version::CLAIM_CHECKS`].
    Remnant(Box<Remnant>),
    Dormant(Box<DormantSettings>),
    /// When a folder in Removed was emptied by restoring what it had.
    Emptied(i64),
    /// Needs [`version::FORMER_ATTRIBUTES`].
    Attributes {
        modified: i64,
        mode: Option<u32>,
    },
    /// A preview with its size, or none. Needs [`version::HIDDEN_CLAIMS`].
    CountedPreview(Option<(StoredCid, u32)>),
    /// Raises the seconds that an item stays in Removed. Needs [`version::PRIVATE_SUCCESSORS`].
    KeptFor(u64),
    /// The same for an item that also stays for the default time. Needs [`version::SOURCE_IDENTITIES`].
    KeptAtLeast(u64),
}

/// A change to the visible tree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FileEvent {
    /// `put`, `removed` or `changed`. A move is the first two.
    pub change: &'static str,
    pub path: String,
    #[serde(skip)]
    pub access: Option<FolderAccess>,
    /// The entry was removed from a folder that the same command moved, so it was never visible at this path.
    #[serde(skip)]
    pub is_transient: bool,
}

impl Op {
    /// Puts an entry under its own name.
    pub fn put(folder: EntryId, entry: Entry, rebuilds: bool) -> Result<Op> {
        Ok(Op::Put { folder, key: Name::new(&entry.name)?.key, entry: Box::new(entry), rebuilds })
    }

    pub fn moving(entry: &Entry, folder: EntryId, name: Name) -> Op {
        let what = ExpectedEntry { id: entry.id, version: entry.version };
        Op::Move { what, folder, key: name.key, name: name.text, line: entry.line }
    }

    fn check(&self) -> Result<()> {
        let named = |key: &[u8], name: &str| match (key.len(), name.len()) {
            (1..=MAX_KEY, 1..=MAX_TEXT) => Ok(()),
            _ => Err(Error::invalid("a name in the file tree is empty or too long")),
        };
        match self {
            Op::Put { key, entry, .. } => named(key, &entry.name).and_then(|()| entry.check_new()),
            Op::Move { key, name, .. } => named(key, name),
            // Any key will do, since the rewind derives it from the name.
            Op::NoteMove(_, former) => named(b"-", &former.name),
            Op::Keep(record) | Op::PinOwn { record: Some(record), .. } => {
                Pin::decode(record).map(drop).map_err(|error| Error::invalid(error.message()))
            }
            Op::Erase(cid) | Op::Split(cid) | Op::TakeOver(cid, _) | Op::Adopt { cid, .. } => {
                check_cid(&cid.0)
            }
            Op::Claim(_, claim) => claim.check(),
            Op::Restore(step) => step.check(),
            Op::Mirror(step) => step.check(),
            Op::UnmarkContent { cid, .. } | Op::NoDeletedFiles { pin: cid, .. } | Op::DeletedFiles(cid) => {
                check_cid(&cid.0)
            }
            Op::HideGarbage(cid)
            | Op::ForgetGarbage(cid)
            | Op::MissingFiles(cid)
            | Op::ConfirmDepth(cid)
            | Op::NoteComputed(_, cid)
            | Op::RequestDepth(cid) => check_cid(&cid.0),
            Op::Repin { to, .. } => to.check(),
            Op::Rekeep(_, keeper) => keeper.map_or(Ok(()), |cid| check_cid(&cid.0)),
            Op::Rebundle { keeper, to, .. } => check_cid(&keeper.0).and_then(|()| to.check()),
            Op::Copies { cid, factors, holders } | Op::Recount { cid, factors, holders, .. } => {
                holders.iter().try_for_each(|holder| to_peer(holder).map(drop))?;
                check_cid(&cid.0).and_then(|()| factors.check())
            }
            Op::DropCopy { cid, board, verified } => {
                verified.iter().chain([board]).try_for_each(|peer| to_peer(peer).map(drop))?;
                check_cid(&cid.0)
            }
            Op::Remove { .. }
            | Op::Check
            | Op::PinOwn { record: None, .. }
            | Op::Discard(_)
            | Op::Set(..)
            | Op::Purge
            | Op::ExpectPrivate
            | Op::ReplacesPrivate(_)
            | Op::Review
            | Op::Note { .. }
            | Op::Protect
            | Op::Actor(_)
            | Op::ForgetAttributes { .. }
            | Op::Spend(..)
            | Op::ForgetMove { .. }
            | Op::End(..)
            | Op::Unfinished(..)
            | Op::AdoptLink(_) => Ok(()),
        }
    }

    fn needs(&self) -> u16 {
        match self {
            Op::Claim(..)
            | Op::Repin { .. }
            | Op::End(..)
            | Op::Rekeep(..)
            | Op::Rebundle { .. }
            | Op::Recount { .. }
            | Op::Adopt { .. }
            | Op::AdoptLink(_)
            | Op::Set(_, EntrySetting::MinBoards(_))
            | Op::Note { note: LeaderNote::Ages, .. } => version::CLAIMS,
            Op::Put { entry, .. } if matches!(entry.body, EntryKind::Pinned { .. }) => version::CLAIMS,
            Op::Protect
            | Op::Spend(..)
            | Op::ForgetMove { .. }
            | Op::Set(_, EntrySetting::Keep(_) | EntrySetting::Stay(_) | EntrySetting::Link(_)) => {
                version::ROLES
            }
            Op::Check
            | Op::PinOwn { .. }
            | Op::DropCopy { .. }
            | Op::NoteMove(..)
            | Op::Set(_, EntrySetting::Remnant(_) | EntrySetting::Dormant(_) | EntrySetting::Emptied(_))
            | Op::Note { note: LeaderNote::Check | LeaderNote::Paths, .. } => version::CLAIM_CHECKS,
            Op::Actor(_) => version::SUCCESSION,
            Op::Mirror(_) => version::MIRRORS,
            Op::UnmarkContent { .. } | Op::NoDeletedFiles { .. } => version::ENDING_MARKS,
            Op::DeletedFiles(_) => version::RESTORED_DELETIONS,
            Op::ReplacesPrivate(_) => version::ENDING_LINKS,
            Op::HideGarbage(_) | Op::ForgetGarbage(_) => version::HIDDEN_GARBAGE,
            Op::MissingFiles(_) => version::DEEPENED_PINS,
            Op::ConfirmDepth(_) | Op::Unfinished(..) => version::UNFINISHED_FOLDERS,
            Op::RequestDepth(_) => version::REQUESTED_DEPTH,
            Op::NoteComputed(..) => version::PENDING_SCOPES,
            Op::Set(_, EntrySetting::KeptFor(_)) => version::PRIVATE_SUCCESSORS,
            Op::Set(_, EntrySetting::KeptAtLeast(_)) => version::SOURCE_IDENTITIES,
            Op::ForgetAttributes { .. } | Op::Set(_, EntrySetting::Attributes { .. }) => {
                version::FORMER_ATTRIBUTES
            }
            Op::Restore(RestoreStep::Hide(..)) => version::HIDDEN_FILES,
            Op::ExpectPrivate | Op::Restore(_) | Op::Set(_, EntrySetting::CountedPreview(_)) => {
                version::HIDDEN_CLAIMS
            }
            _ => version::FILES,
        }
    }
}

/// Collects operations until they fill a log entry.
#[derive(Default)]
pub struct OpBatch {
    ops: Vec<Op>,
    items: usize,
    bytes: usize,
}

impl OpBatch {
    /// Adds a few operations that belong together.
    pub fn push(&mut self, item: impl IntoIterator<Item = Op>) {
        for op in item {
            self.bytes += record::encode(FORMAT_7, &op).len();
            self.ops.push(op);
        }
        self.items += 1;
    }

    pub fn is_full(&self) -> bool {
        self.items >= if pinfold_base::interruption::splits_batches() { 1 } else { Command::MAX_BATCH }
            || self.ops.len() + MAX_ITEM > MAX_OPS
            || self.bytes >= Command::MAX_BYTES / 2
    }

    pub fn take(&mut self) -> Vec<Op> {
        std::mem::take(self).ops
    }
}

impl CommandFamily for TreeChange {
    type Model = TreeModel;

    const FORMAT: u8 = FORMAT_7;

    fn encode(&self) -> Vec<u8> {
        family::encode(CHANGE, self)
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        (encoded.form == CHANGE).then(|| encoded.fields()).transpose()
    }

    fn check(&self) -> Result<()> {
        if self.ops.len() > MAX_OPS {
            return Err(Error::invalid(format!(
                "one change of the file tree can have at most {MAX_OPS} steps"
            )));
        }
        self.ops.iter().try_for_each(Op::check)
    }

    fn needs(&self) -> u16 {
        self.ops.iter().map(Op::needs).max().unwrap_or(version::FILES)
    }

    fn needs_disk_space(&self) -> bool {
        self.ops.iter().any(|op| {
            matches!(
                op,
                Op::Put { .. }
                    | Op::Keep(_)
                    | Op::NoteComputed(..)
                    | Op::Restore(RestoreStep::Claim { .. } | RestoreStep::Hide(..))
                    | Op::Set(_, EntrySetting::Property(..))
            )
        })
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let mut editor = TreeEditor::new(txn, Some(self.at))?;
        self.ops.into_iter().try_for_each(|op| editor.apply(op))?;
        Ok((Outcome::Done, editor.finish()?))
    }

    fn is_one_of_many(key: &[u8]) -> bool {
        key.starts_with(rows::ALL)
    }
}
