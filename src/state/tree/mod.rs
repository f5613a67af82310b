//! The file tree: one record per entry, keyed by its folder's id and its name. See decision 31.
//!
//! | file | contents |
//! |---|---|
//! | `entry` | the record |
//! | `rows` | its keys and indexes |
//! | `read` | lookups, and walks through folders |
//! | `change` | the command |
//! | `apply` | what the command does to entries |
//! | `content` | what it does to the pins that keep their content |
//! | `claim` | added entries and ordinary files |
//! | `bundle` | the pin that takes over from that of an added folder |
//! | `release` | giving an entry a pin of its own, and taking a full board's copy away |
//! | `retention` | how long something stays in Removed |
//! | `readers` | who may read it there |
//! | `pin_readers` | who may read all of a pin |
//! | `computed_folders` | the CIDs that were computed for folders |
//! | `hidden_garbage` | what stays hidden after it was deleted for good |
//! | `dormant` | the rights of a top-level folder while it is inside another |
//! | `moves` | where entries were before they were moved |
//! | `former_access` | the permissions that a folder had at the time of a move |
//! | `attributes` | the times and modes that an append-only token has overwritten |
//! | `preview` | how previews count towards a quota |
//! | `restore` | the claims of restores |
//! | `unfinished_folders` | folders that have their saved CIDs before their entries |
//! | `publicity` | whether a pin is public |
//! | `marks` | what removals and moves do to public marks |
//! | `live_marks` | a pin's mark without the public marks that have ended |
//! | `private_successors` | how private marks and restrictions outlast a replacement |
//! | `mirrors` | sources and mirrors |
//! | `link` | the terms of share links |
//! | `succession` | whether an entry continues another |
//! | `lineage` | which versions belong to which of the copies that share a line |
//! | `departure` | what the removal of a user does to the tree |
//! | `expiry` | moving the dates at which added entries and links end |
//! | `depth` | the limit on nesting |
//! | `transfer` | the tree in an export |
//! | `unlisted` | the pins whose private files an export lacks |
//! | `load` | building it from one |
//! | `audit` | whether the rows agree with each other |
//! | `model` | the same rules over plain maps, for the simulator |
//!
//! Every entry is below one of five fixed folders, the *areas*. Removing, restoring and deleting are moves
//! between them, and so cost the same for a file as for a folder of any size. An entry's *keeper* is the CID
//! whose pin keeps its content, and its *line* is an id shared by all versions of a file.
//!
//! The tree must never normalise a name while applying, or leave an entry without a pin for its content,
//! unless it was unpinned.

mod apply;
mod attributes;
mod audit;
mod bundle;
mod change;
mod claim;
pub mod computed_folders;
mod content;
pub mod deleted_files;
mod departure;
mod depth;
pub mod direct_pins;
mod dormant;
mod entry;
mod expiry;
mod former_access;
mod former_pins;
pub mod hidden_garbage;
mod lineage;
mod link;
mod live_marks;
mod load;
mod marks;
pub mod mirrors;
mod model;
mod moves;
mod pin_readers;
mod preview;
mod private_successors;
pub mod publicity;
mod read;
mod readers;
mod release;
mod restore;
mod retention;
mod rows;
pub mod saved_marks;
mod succession;
#[cfg(test)]
pub(super) mod tests;
pub mod transfer;
pub mod unfinished_folders;
mod unlisted;

pub use attributes::{AttributeRecord, FormerAttributes};
pub use audit::TreeAudit;
pub(super) use bundle::mark_next_pins;
pub use bundle::{split_folders, unsettled, Bundle};
pub use change::{EntrySetting, ExpectedEntry, FileEvent, Op, OpBatch, TreeChange};
pub(super) use claim::mark_added;
pub use claim::{expiries, AddedClaim, AddedRow, Claim, ClaimEnd};
pub(super) use content::erase;
pub use content::{inherits_mark, pin_of_part};
pub(super) use departure::{end_links_of_tokens, end_links_without_token, end_offers_read_by, forget_user};
pub use depth::fits_at;
pub use dormant::DormantSettings;
pub use entry::{
    ContentRef, Entry, EntryKind, EntryTerms, Folder, FolderForm, PlacedBy, RemovalOrigin,
    ReplicationFactors, StoredCid, Viewer, MAX_SIZE,
};
pub(super) use expiry::{move_added_expiry, move_link_expiry};
pub(super) use former_pins::{inherited_mark, NewClaim};
pub use lineage::Lineage;
pub use link::{LinkTarget, LinkTerms};
pub(super) use live_marks::live_mark_of_claims;
pub use live_marks::{has_private_mark, live_mark};
pub use load::TreeLoader;
pub use moves::{noting_moves, FormerPlace, MoveHistory, MoveRecord, OwnSettings};
pub use pin_readers::{access_to_pin, owners_of_parts};
pub use preview::PreviewTerms;
pub use read::{Lookup, Node, NodePath, Tree, TreeWalk};
pub use readers::{is_common, narrowed, opens_wider, returning_access};
pub use restore::{
    content_fingerprint, folder_fingerprint, refusal_fingerprint, PlannedClaim, RestoreClaim, RestoreId,
    RestoreLookup, RestoreStep, UnfinishedRestore, FIRST_IMPORT_ID, MAX_HIDDEN,
};
pub use retention::{Remnant, Retention};
pub use rows::LeaderNote;
pub(super) use rows::{ask_for_check, ask_for_paths, ask_for_review, begin_upgrade};
pub use succession::{continues, Arrival};
pub use unlisted::hides_anything;

/// Identifies an entry wherever it is moved. The proposer chooses it.
pub type EntryId = u64;

/// The tree that users see.
pub const ROOT: EntryId = 1;
/// What was removed or replaced, oldest first.
pub const REMOVED: EntryId = 2;
/// Share links and their content.
pub const LINKED: EntryId = 3;
/// Folders that take several log entries to build, until they are complete, and the working data of
/// [`mirrors`].
pub const STAGED: EntryId = 4;
/// Entries waiting for the leader to delete them.
pub const DISCARDED: EntryId = 5;
/// Lower ids are reserved for areas.
pub const FIRST_ID: EntryId = 16;
/// Ids from here on are derived from a name, as those of users' private folders are.
pub const DERIVED_IDS: EntryId = 3 << 62;

fn is_area(id: EntryId) -> bool {
    (ROOT..=DISCARDED).contains(&id)
}
