//! The tree's rows in [`Table::Meta`]. Numbers in keys are big-endian.
//!
//! | key | value |
//! |---|---|
//! | `t/e`, folder, name key | the [`Entry`](super::Entry) |
//! | `t/i`, id | folder and name key of that entry |
//! | `t/c`, CID, inverted id | nothing: this entry needs this pin |
//! | `t/v`, line, id | nothing: this removed entry is a version of that file |
//! | `t/a`, CID, inverted id | the [`AddedRow`](super::AddedRow) of an added entry |
//! | `t/b`, CID | the [`Bundle`](super::Bundle) of pins that keep the entries which name this CID |
//! | `t/k`, CID, CID | nothing: the first is in the bundle of the second |
//! | `t/d`, CID | nothing, or 1 after a stopped restore: this pin may hold [deleted files](super::deleted_files) |
//! | `t/f`, CID, id | nothing: this folder, which that pin keeps, is [unfinished](super::unfinished_folders) |
//! | `t/g`, multihash | nothing: this is [hidden garbage](super::hidden_garbage) |
//! | `t/h`, id | nothing: this discarded entry was restricted |
//! | `t/q`, id, reader | the multihash that was last [computed](super::computed_folders) for this folder |
//! | `t/r`, multihash, id, reader | nothing: the reverse of `t/q` |
//! | `t/u`, CID | this direct pin is [deepened](super::direct_pins); 1 while it is requested, or else nothing |
//! | `t/w`, bucket | the sorted [fingerprints](super::content_fingerprint) of files that unfinished restores hide |
//! | `t/x`, restore | the [`UnfinishedRestore`](super::UnfinishedRestore) |
//! | `t/y`, CID | its [`RestoreClaim`](super::RestoreClaim) |
//! | `t/z`, id | the format: no restore brings back this link or public mark |
//! | `t/s`, id | the CID that this folder was added with, once its pin has been split |
//! | `t/p`, CID, id | the reverse of `t/s`: 1 if that [former pin](super::former_pins) had a private mark, or else nothing |
//! | `t/l`, line, id | nothing: this link follows a version of that file |
//! | `t/m`, log index, id | the [`FormerPlace`](super::FormerPlace) of an entry that was moved |
//! | `t/o`, id, log index | the [`FormerAttributes`](super::FormerAttributes) of an entry |
//! | `t/n`, number | a [`LeaderNote`] |

use super::{EntryId, Node, REMOVED};
use crate::store::Table;
use crate::transaction::Transaction;
use cid::Cid;
use pinfold_base::error::{Error, Result};
use serde::{Deserialize, Serialize};

pub(super) const ALL: &[u8] = b"t/";
pub(super) const ENTRY: &[u8] = b"t/e";
pub(super) const PLACE: &[u8] = b"t/i";
pub(super) const USER: &[u8] = b"t/c";
pub(super) const VERSION: &[u8] = b"t/v";
pub(super) const ADDED: &[u8] = b"t/a";
pub(super) const BUNDLE: &[u8] = b"t/b";
pub(super) const KEEPER: &[u8] = b"t/k";
pub(super) const DELETED_FILES: &[u8] = b"t/d";
pub(super) const UNFINISHED_FOLDER: &[u8] = b"t/f";
pub(super) const HIDDEN_GARBAGE: &[u8] = b"t/g";
pub(super) const RESTRICTED_DISCARD: &[u8] = b"t/h";
pub(super) const COMPUTED: &[u8] = b"t/q";
pub(super) const COMPUTED_INDEX: &[u8] = b"t/r";
pub(super) const DEEPENED: &[u8] = b"t/u";
pub(super) const SPLIT: &[u8] = b"t/s";
pub(super) const FORMER_PIN: &[u8] = b"t/p";
pub(super) const LINK: &[u8] = b"t/l";
pub(super) const MOVED: &[u8] = b"t/m";
pub(super) const ATTRIBUTES: &[u8] = b"t/o";
pub(super) const RESTORE_HIDDEN: &[u8] = b"t/w";
pub(super) const RESTORE: &[u8] = b"t/x";
pub(super) const RESTORE_CLAIM: &[u8] = b"t/y";
pub(super) const RESTORED_SHARING: &[u8] = b"t/z";

pub(super) type Row = (Vec<u8>, Vec<u8>);

/// The leader's bookkeeping, replicated so that the next leader can continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaderNote {
    /// Named pins are still to be turned into entries: those after this CID.
    Upgrade,
    /// Pins may not match what their entries need, since this log index.
    Review,
    /// Removed files were deleted early for lack of space, at this Unix time.
    Squeezed,
    /// How long the cluster has run since things were removed.
    Ages,
    /// The claims of all entries are to be checked, since this log index.
    Check,
    /// Versioned names that are paths still have to be turned into entries.
    Paths,
}

pub(super) fn note(note: LeaderNote) -> Vec<u8> {
    [b"t/n", &[note as u8][..]].concat()
}

pub(crate) fn begin_upgrade(txn: &mut Transaction) -> Result<()> {
    txn.put(Table::Meta, note(LeaderNote::Upgrade), Some(Vec::new()))
}

pub(crate) fn ask_for_review(txn: &mut Transaction) -> Result<()> {
    ask_for(LeaderNote::Review, txn)
}

pub(crate) fn ask_for_check(txn: &mut Transaction) -> Result<()> {
    ask_for(LeaderNote::Check, txn)
}

pub(crate) fn ask_for_paths(txn: &mut Transaction) -> Result<()> {
    ask_for(LeaderNote::Paths, txn)
}

fn ask_for(work: LeaderNote, txn: &mut Transaction) -> Result<()> {
    let index = txn.batch.applied.unwrap_or_default().index;
    txn.put(Table::Meta, note(work), Some(index.to_be_bytes().to_vec()))
}

pub(super) fn added(cid: &Cid) -> Vec<u8> {
    [ADDED, &cid.to_bytes()].concat()
}

pub(super) fn bundle(keeper: &Cid) -> Vec<u8> {
    [BUNDLE, &keeper.to_bytes()].concat()
}

pub(super) fn keepers(pin: &Cid) -> Vec<u8> {
    [KEEPER, &pin.to_bytes()].concat()
}

pub(super) fn keeper(pin: &Cid, keeper: &Cid) -> Vec<u8> {
    [keepers(pin), keeper.to_bytes()].concat()
}

pub(super) fn split_folder(id: EntryId) -> Vec<u8> {
    [SPLIT, &id.to_be_bytes()].concat()
}

pub(super) fn former_pins(cid: &Cid) -> Vec<u8> {
    [FORMER_PIN, &cid.to_bytes()].concat()
}

pub(super) fn former_pin(cid: &Cid, folder: EntryId) -> Vec<u8> {
    [&former_pins(cid)[..], &folder.to_be_bytes()].concat()
}

pub(super) fn split_cid(bytes: &[u8]) -> Result<Cid> {
    Cid::try_from(bytes).map_err(|_| Error::corrupt("an index of the file tree is damaged"))
}

pub(super) fn entry(folder: EntryId, key: &[u8]) -> Vec<u8> {
    [ENTRY, &folder.to_be_bytes(), key].concat()
}

pub(super) fn place(id: EntryId) -> Vec<u8> {
    [PLACE, &id.to_be_bytes()].concat()
}

pub(super) fn users(cid: &Cid) -> Vec<u8> {
    [USER, &cid.to_bytes()].concat()
}

pub(super) fn versions(line: EntryId) -> Vec<u8> {
    [VERSION, &line.to_be_bytes()].concat()
}

pub(super) fn links(line: EntryId) -> Vec<u8> {
    [LINK, &line.to_be_bytes()].concat()
}

pub(super) fn moved(index: u64, id: EntryId) -> Vec<u8> {
    [MOVED, &index.to_be_bytes(), &id.to_be_bytes()].concat()
}

pub(super) fn attributes(id: EntryId) -> Vec<u8> {
    [ATTRIBUTES, &id.to_be_bytes()].concat()
}

pub(super) fn attributes_until(id: EntryId, index: u64) -> Vec<u8> {
    [&attributes(id)[..], &index.to_be_bytes()].concat()
}

/// The id at the start of a key or value, and the rest.
pub(super) fn split_id(bytes: &[u8]) -> Result<(EntryId, &[u8])> {
    let split = bytes.split_first_chunk().map(|(id, rest)| (EntryId::from_be_bytes(*id), rest));
    split.ok_or_else(|| Error::corrupt("an index of the file tree is damaged"))
}

/// The index rows of an entry.
pub(super) fn indexes(node: &Node) -> Vec<Row> {
    if super::is_area(node.id) {
        return Vec::new();
    }
    let mut rows = vec![(place(node.id), [&node.folder.to_be_bytes(), &node.key[..]].concat())];
    // Inverted, so that what is in a folder comes before the folder.
    rows.extend(node.pins().map(|cid| ([&users(&cid)[..], &(!node.id).to_be_bytes()].concat(), Vec::new())));
    if let (Some(claim), Some(cid)) = (node.terms.claim.added(), node.keeper) {
        rows.push(([&added(&cid.0)[..], &(!node.id).to_be_bytes()].concat(), claim.row()));
    }
    if let Some(target) = node.terms.link.as_ref().and_then(|link| link.follows) {
        rows.push(([&links(target.line)[..], &node.id.to_be_bytes()].concat(), Vec::new()));
    }
    if node.folder == REMOVED {
        rows.push(([&versions(node.line)[..], &node.id.to_be_bytes()].concat(), Vec::new()));
    }
    rows
}
