//! Merges the tree of a backup or an export into the current one. See decision 42.
//!
//! | file | contents |
//! |---|---|
//! | `matching` | matching saved entries to existing ones |
//! | `sharing` | folders that were shared after the backup |
//! | `claims` | the pins that keep restored entries |
//! | `unfinished` | the restore's own claims, until the entries are back |
//! | `marks` | the marks of pins, once the entries are back |
//! | `half_restored` | folders whose entries have not all come back |
//! | `list_pins` | the pins of folders, when a list has no content |
//! | `adoption` | a Kubo's files, which come without records |
//! | `forecast` | the quotas in a preview |
//! | `settings` | applying saved settings to existing entries |
//! | `queue` | committing in batches, in which one entry can fail alone |
//! | `report`, `visibility` | the report, and which entries it may name |
//!
//! Each folder's record precedes its contents, and all pins exist already. A merge must be idempotent, and
//! must never replace or move a live entry or change existing permissions.

mod adoption;
mod claims;
mod forecast;
pub(crate) mod half_restored;
mod list_pins;
mod marks;
mod matching;
mod queue;
mod report;
mod settings;
mod sharing;
mod unfinished;
mod visibility;

pub use adoption::Adoption;
pub use report::{ChangeKind, MergeChange, TreeReport};
pub use sharing::offer_id;
pub use unfinished::{mark_id, token_id, DiscardedRestores, SavedFingerprints, RESTORE_KEPT_FOR};

use super::place::IncomingEntry;
use super::rights::deleted_guard::DeletedGuard;
use super::{joined, new_id, Files, OnConflict, WriteTarget};
use cid::Cid;
use futures::{Stream, StreamExt as _};
use matching::{has_more_readers, MatchedName};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::path::Name;
use pinfold_base::types::FolderAccess;
use pinfold_peer::principal::Principal;
use pinfold_state::tree::transfer::EntryRecord;
use pinfold_state::tree::{
    noting_moves, unfinished_folders, Claim, EntryId, EntryKind, EntrySetting, FolderForm, FormerPlace,
    Lookup as _, Node, NodePath, Op, RestoreId, RestoreLookup as _, Viewer, DERIVED_IDS, REMOVED, ROOT,
};
use pinfold_state::version;
use queue::{CommitQueue, EntryContent};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

/// Most files that wait for a numbered name in one folder.
const MAX_DEFERRED: usize = 10_000;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TreeRules {
    pub dry_run: bool,
    /// Whether entries lose their public marks.
    pub unmark: bool,
    /// The id of the cluster that was backed up.
    pub cluster: String,
    /// That cluster's ids before its recoveries.
    pub ancestors: Vec<String>,
    /// Whether the backup's accounts are left out of the restore.
    pub no_accounts: bool,
    /// The owner and creation time of each private folder in the backup.
    pub homes: Vec<(String, i64)>,
    /// The ids of the backup's marked entries, links and [offers](offer_id). Commands before 0.28 do not say.
    pub shared: Option<Vec<EntryId>>,
    /// When the backup was made, in seconds since 1970. Commands before 0.31 do not say.
    pub taken: Option<i64>,
    /// Whether the entries are those of an imported list, which proves nothing about their content.
    #[serde(skip)]
    pub is_list: bool,
    /// The restore that has the claims of an imported list. The merge ends it, unless an entry fails.
    #[serde(skip)]
    pub import: Option<RestoreId>,
    /// Whether that import was asked for public marks, and so also gives those that have ended here before.
    #[serde(skip)]
    pub publishes: bool,
}

impl TreeRules {
    /// Whether the entries come from `restore`. An import has no accounts, and so names no shared entries.
    fn is_restore(&self) -> bool {
        self.shared.is_some()
    }
}

#[derive(Deserialize)]
pub struct MergeRequest {
    #[serde(flatten)]
    rules: TreeRules,
    /// The report's reader, if not the caller. The report is then shorter, and only counts the entries that
    /// the reader may not read.
    reader: Option<Viewer>,
}

impl From<TreeRules> for MergeRequest {
    fn from(rules: TreeRules) -> MergeRequest {
        MergeRequest { rules, reader: None }
    }
}

/// How much of an entry's content has been restored.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SavedContent {
    #[default]
    Absent,
    /// The entry's pin is complete.
    Whole,
    /// The entry is complete, but its pin is not.
    Intact,
    /// Part of the entry is missing.
    Damaged,
    /// In a preview: the cluster would refuse its pin.
    Refused,
}

#[derive(Serialize, Deserialize)]
pub struct SavedEntry {
    pub record: EntryRecord,
    #[serde(default)]
    pub content: SavedContent,
    /// The folder is included only as an ancestor of restored entries.
    #[serde(default)]
    pub is_ancestor: bool,
}

/// A folder of the backup whose records are being read.
struct FolderLevel {
    saved_id: EntryId,
    /// The folder's path in the current tree, or its former path if it is in Removed.
    path: String,
    is_removed: bool,
    /// Whether the folder or an ancestor was an added entry in the backup.
    is_added: bool,
    /// Whether the folder is hidden from the report's reader.
    is_hidden: bool,
    /// Whether the folder or an ancestor has expired, so that its contents are left out on purpose.
    has_expired: bool,
    place: MergeTarget,
    /// What [`TreeMerge::files_read`] will be after the last file of a folder that has a pin. Other folders may have
    /// been in use while the list was written.
    files_end: u64,
    /// Files that need a numbered name. They are placed last, so that they cannot take a later record's name.
    deferred: Vec<SavedEntry>,
}

enum MergeTarget {
    At(Destination),
    /// The folder is not at this path. A substitute is created once something is restored into it.
    Vacant(Box<SavedEntry>),
    Skipped,
}

/// The existing folder that a saved one is merged into.
#[derive(Clone, Default)]
struct Destination {
    id: EntryId,
    access: Option<FolderAccess>,
    /// Whether this restore created the folder.
    is_new: bool,
    /// Whether an entry has been left out.
    has_gap: bool,
    /// Whether the folder is being rebuilt exactly as saved, and so keeps its CID and modification time.
    rebuilds: bool,
    /// Whether it may have that CID. A folder that exceeds a quota is not rebuilt, but has it until an entry arrives.
    has_saved_cid: bool,
    /// Whether the folder is [unfinished](unfinished_folders) until this level ends.
    is_unfinished: bool,
    form: FolderForm,
    /// The folder is known not to be in an added entry.
    is_ordinary: bool,
}

struct TreeMerge {
    files: Files,
    rules: TreeRules,
    reader: Option<Viewer>,
    deleted: DeletedGuard,
    /// Users who share only their name with an account in the backup.
    namesakes: Vec<String>,
    sharing: sharing::LaterSharing,
    /// See [`TreeReport::has_shared_origin`].
    has_shared_origin: bool,
    levels: Vec<FolderLevel>,
    queue: CommitQueue,
    /// Maps saved folder ids to current ones, where they differ.
    folders: HashMap<EntryId, EntryId>,
    /// Caches whether a pin has a complete copy.
    copies: HashMap<Cid, bool>,
    /// Quotas are set last, so that they cannot reject restored files.
    quotas: Vec<(Op, MergeChange)>,
    moves: Vec<(EntryId, Vec<FormerPlace>)>,
    forecast: forecast::QuotaForecast,
    list_pins: list_pins::ListPins,
    marks: marks::SavedMarks,
    /// How many records of files have been read.
    files_read: u64,
    is_damaged: bool,
}

impl Files {
    /// Adds the saved entries that the tree lacks. An item of [`Kind::Corrupt`] stands for entries that cannot be read.
    pub async fn import(
        &self,
        MergeRequest { rules, reader }: MergeRequest,
        mut entries: impl Stream<Item = Result<SavedEntry>> + Unpin,
    ) -> Result<TreeReport> {
        self.check_unrestricted().await?;
        // Act as the board, because the restored permissions may not include the caller.
        let files = self.service.view(Principal::board());
        let mut merge = Box::new(TreeMerge {
            sharing: sharing::LaterSharing::find(&files, rules.shared.as_deref())?,
            has_shared_origin: false,
            deleted: if rules.is_list { self.deleted_guard().await? } else { DeletedGuard::default() },
            namesakes: files.namesakes(&rules)?,
            queue: CommitQueue::new(files.clone(), rules.dry_run, reader.is_some()),
            reader,
            files,
            rules,
            levels: Vec::new(),
            folders: HashMap::new(),
            copies: HashMap::new(),
            quotas: Vec::new(),
            moves: Vec::new(),
            forecast: forecast::QuotaForecast::default(),
            list_pins: HashMap::new(),
            marks: marks::SavedMarks::default(),
            files_read: 0,
            is_damaged: false,
        });
        while let Some(saved) = entries.next().await {
            match saved {
                Ok(saved) => Box::pin(merge.take(saved)).await?,
                Err(error) if error.kind() == Kind::Corrupt => merge.note_damage(&error),
                Err(error) => {
                    // A damaged list would stop here every time.
                    merge.queue.flush().await?;
                    return Err(error);
                }
            }
        }
        Box::pin(merge.finish()).await
    }
}

impl TreeMerge {
    async fn take(&mut self, mut saved: SavedEntry) -> Result<()> {
        let folder = saved.record.folder;
        if saved.record.entry.id == ROOT {
            self.queue.hides_names = false;
            return self.restore_settings(&self.files.tree.area(ROOT)?, &saved.record, "/").await;
        }
        self.files_read += u64::from(!saved.record.entry.is_folder());
        let depth = self.levels.iter().rposition(|level| level.saved_id == folder);
        if depth.is_none() && ![ROOT, REMOVED].contains(&folder) {
            self.queue.leave_out(EntryContent::of(&saved.record.entry)).await?;
            let name = saved.record.entry.name;
            self.queue.hides_names = self.reader.is_some();
            self.queue.fail(name, &Error::not_found("its folder is not in the backup"));
            return Ok(());
        }
        self.close_levels(depth.map_or(0, |depth| depth + 1)).await?;
        if depth.is_none() {
            self.levels.push(FolderLevel {
                saved_id: folder,
                path: String::new(),
                is_removed: folder == REMOVED,
                is_added: false,
                is_hidden: false,
                has_expired: false,
                place: MergeTarget::At(Destination { id: folder, ..Destination::default() }),
                files_end: 0,
                deferred: Vec::new(),
            });
        }
        self.note_list_pin(&saved)?;
        self.adapt(&mut saved.record);
        self.apply_later_restrictions(&mut saved.record)?;
        if let Some(origin) = saved.record.entry.origin.as_deref().filter(|_| !self.has_shared_origin) {
            // In doubt, an item stays in Removed.
            self.has_shared_origin = self.sharing.covers_origin(&self.files.tree, origin) != Ok(false);
        }
        self.restore(saved, true).await
    }

    fn note_damage(&mut self, error: &Error) {
        self.levels.iter_mut().for_each(FolderLevel::leave_unfinished);
        (self.is_damaged, self.queue.hides_names) = (true, false);
        self.queue.fail("some entries".to_owned(), error);
    }

    async fn close_levels(&mut self, left: usize) -> Result<()> {
        while self.levels.len() > left {
            for saved in std::mem::take(&mut self.level().deferred) {
                Box::pin(self.restore(saved, false)).await?;
            }
            if let Some(MergeTarget::At(to)) = self.levels.pop().map(|level| level.place) {
                let finishing = to.is_unfinished.then_some(Op::Unfinished(to.id, false));
                self.queue.push(Vec::from_iter(finishing), None).await?;
            }
        }
        Ok(())
    }

    fn level(&mut self) -> &mut FolderLevel {
        self.levels.last_mut().expect("an area is open")
    }

    /// Rewrites a record to refer to current users and folders.
    fn adapt(&self, record: &mut EntryRecord) {
        if self.rules.unmark || self.has_had_mark(record) {
            record.unmark();
        }
        for user in &self.namesakes {
            record.entry.forget_user(user);
            record.remnant.as_mut().and_then(|remnant| remnant.mover.user.take_if(|mover| mover == user));
        }
        let origin = record.entry.origin.as_mut().map(|origin| &mut origin.folder);
        let charged = record.stay.as_mut().and_then(|stay| stay.charge.as_mut()).map(|(folder, _)| folder);
        for folder in origin.into_iter().chain(charged) {
            *folder = self.present_id(*folder);
        }
    }

    fn present_id(&self, folder: EntryId) -> EntryId {
        self.folders.get(&folder).copied().unwrap_or(folder)
    }

    /// Restores one entry into the innermost level, and opens a level for a folder.
    async fn restore(&mut self, saved: SavedEntry, may_defer: bool) -> Result<()> {
        let EntryRecord { entry, claim, .. } = &saved.record;
        let is_hidden = self.hides(entry)?;
        self.queue.hides_names = is_hidden;
        let files_read = self.files_read;
        let parent = self.level();
        let path = match &entry.origin {
            Some(origin) if parent.saved_id == REMOVED => origin.path.clone(),
            _ => joined(&parent.path, &entry.name),
        };
        let (is_folder, name, mut content) = (entry.is_folder(), entry.name.clone(), EntryContent::of(entry));
        let mut level = FolderLevel {
            saved_id: entry.id,
            path,
            is_removed: parent.is_removed,
            is_added: parent.is_added || entry.own_pin().is_some() && *claim != Claim::Ordinary,
            is_hidden,
            has_expired: parent.has_expired,
            place: MergeTarget::Skipped,
            files_end: if saved.is_ancestor || entry.keeper.is_none() {
                0
            } else {
                files_read.saturating_add(entry.files())
            },
            deferred: Vec::new(),
        };
        if matches!(parent.place, MergeTarget::Skipped) {
            content.pins.retain(|_| !level.has_expired);
            self.queue.leave_out(content).await?;
        } else {
            match Box::pin(self.place(saved, &mut level, may_defer)).await {
                Err(error) if error.kind().is_deterministic() => {
                    self.queue.fail(level.path.clone(), &error);
                    self.queue.leave_out(content).await?;
                    self.note_gap(&name).await?;
                }
                placed => placed?,
            }
        }
        self.levels.extend(is_folder.then_some(level));
        Ok(())
    }

    async fn place(&mut self, mut saved: SavedEntry, level: &mut FolderLevel, may_defer: bool) -> Result<()> {
        if self.has_expired(&mut saved.record)? {
            level.has_expired = true;
            self.queue.report_change(MergeChange::new(ChangeKind::Expired, &level.path));
            return self.note_gap(&saved.record.entry.name).await;
        }
        let MatchedName { name, twin, known } = self.find(self.levels.len() - 1, &saved.record)?;
        let entry = &saved.record.entry;
        self.keep_private(entry, twin.as_ref().or(known.as_ref().map(|known| &known.node))).await?;
        let elsewhere = known.as_ref().filter(|known| known.area() == ROOT || level.is_removed);
        if let Some(left) =
            known.as_ref().filter(|known| twin.as_ref().is_none_or(|twin| twin.id != known.node.id))
        {
            let noting = self.files.leaving_behind(&left.node)?;
            self.queue.push(Vec::from_iter(noting), None).await?;
        }
        let has_moved = |known: &&NodePath| {
            let is_in_place =
                known.node.folder == self.present_id(saved.record.folder) && known.node.name == entry.name;
            let is_numbered = twin.as_ref().is_some_and(|twin| twin.id == entry.id);
            !level.is_removed && !is_in_place && !is_numbered
        };
        if let Some(known) = elsewhere.filter(has_moved) {
            self.queue.report_change(MergeChange::new(ChangeKind::Moved, &level.path).with(known.path()));
            if !saved.is_ancestor {
                self.restore_lifetime(&known.node, &saved.record, &level.path).await?;
            }
        }
        if let Some(opened) = elsewhere.filter(|known| {
            !level.is_removed
                && !saved.is_ancestor
                && known.node.folder == ROOT
                && has_more_readers(entry, &known.node)
        }) {
            self.restore_settings(&opened.node, &saved.record, &level.path).await?;
        }
        if let Some(twin) = twin {
            if !level.is_removed {
                level.path = joined(&self.level().path, &twin.name);
            } else if twin.folder != self.present_id(saved.record.folder) {
                // In Removed, an entry is found by its id, wherever it is.
                self.note_gap(&entry.name).await?;
            }
            if twin.id != entry.id && entry.is_folder() && elsewhere.is_none() {
                self.folders.insert(entry.id, twin.id);
            }
            // Moves are recorded last, so an interrupted restore has left them out.
            if twin.id == entry.id
                && !saved.record.moves.is_empty()
                && !self.files.move_history()?.has_moved(twin.id)
            {
                self.moves.push((twin.id, std::mem::take(&mut saved.record.moves)));
            }
            self.mark_present(&twin, &saved).await?;
            return self.complete(&twin, &saved, level).await;
        }
        if elsewhere.is_some() || saved.is_ancestor {
            self.note_gap(&entry.name).await?;
            if let Some(moved) = elsewhere {
                self.mark_present(&moved.node, &saved).await?;
            }
            return match known {
                Some(known) if !entry.is_folder() => self.heal(&known.node, &saved, &level.path).await,
                known => {
                    if let Some(known) = &known {
                        self.finish_moved(&known.node, &saved).await?;
                    }
                    level.place = MergeTarget::Vacant(Box::new(stand_in(saved, known.as_ref())));
                    Ok(())
                }
            };
        }
        let is_numbered = name.text != entry.name;
        if is_numbered && may_defer && !entry.is_folder() && self.level().deferred.len() < MAX_DEFERRED {
            self.level().deferred.push(saved);
            return Ok(());
        }
        let to = Box::pin(self.destination()).await?;
        if !level.is_removed {
            level.path = joined(&self.level().path, &entry.name);
        }
        let mut change = level.reported_change();
        if is_numbered {
            level.path = joined(&self.level().path, &name.text);
            change = MergeChange::new(ChangeKind::Renamed, &change.path).with(level.path.clone());
        }
        if let Some(known) = known {
            if self.keeps_rights(&known, &saved.record, &to)? {
                return self.bring_back(known.node, &saved, (&to, name), level, change).await;
            }
            saved.record.entry.line = new_id()?;
        }
        level.place = MergeTarget::At(Box::pin(self.create(saved, &to, name, change)).await?);
        Ok(())
    }

    /// Whether an added entry has already expired. One that is only presumed to be added loses its expiry
    /// instead, and one that is still in the tree keeps its present expiry.
    fn has_expired(&self, record: &mut EntryRecord) -> Result<bool> {
        let Claim::Added(added) = &mut record.claim else { return Ok(false) };
        if added.expires.take_if(|end| *end <= Timestamp::now().secs).is_none() || added.is_presumed {
            return Ok(false);
        }
        let is_live = |known: &NodePath| known.area() == ROOT && known.node.created == record.entry.created;
        let Some(live) = self.files.tree.path_to(record.entry.id)?.filter(is_live) else { return Ok(true) };
        added.expires = live.node.terms.claim.added().and_then(|present| present.expires);
        Ok(false)
    }

    /// The destination of the innermost level. Creates any vacant folders on its path.
    async fn destination(&mut self) -> Result<Destination> {
        let mut to = Destination::default();
        for depth in 0..self.levels.len() {
            to = match std::mem::replace(&mut self.levels[depth].place, MergeTarget::Skipped) {
                MergeTarget::At(found) => found,
                MergeTarget::Vacant(saved) => {
                    let name = self.find(depth - 1, &saved.record)?.name;
                    let mut change = self.levels[depth].reported_change();
                    if name.text != saved.record.entry.name {
                        let path = joined(&self.levels[depth - 1].path, &name.text);
                        for level in &mut self.levels[depth..] {
                            level.path = level.path.replacen(&change.path, &path, 1);
                        }
                        change = MergeChange::new(ChangeKind::Renamed, &change.path).with(path);
                    }
                    Box::pin(self.create(*saved, &to, name, change)).await?
                }
                MergeTarget::Skipped => return Err(Error::not_found("its folder could not be restored")),
            };
            self.levels[depth].place = MergeTarget::At(to.clone());
        }
        Ok(to)
    }

    /// Puts a saved entry into a folder.
    async fn create(
        &mut self,
        mut saved: SavedEntry,
        to: &Destination,
        name: Name,
        mut change: MergeChange,
    ) -> Result<Destination> {
        let handovers = saved.record.handovers(&self.files.tree)?;
        let mut ops = self.claim(&mut saved).await?;
        if !saved.record.entry.is_folder() {
            self.foresee(&saved.record.entry)?;
        }
        let record = &mut saved.record;
        let saved_id = record.entry.id;
        if self.files.tree.node(saved_id)?.is_some() {
            // A private folder's id must stay in the derived range.
            record.entry.id = new_id()? | if saved_id >= DERIVED_IDS { DERIVED_IDS } else { 0 };
        } else if !record.moves.is_empty() {
            self.moves.push((saved_id, std::mem::take(&mut record.moves)));
        }
        record.entry.name.clone_from(&name.text);
        let entry = &record.entry;
        if entry.is_folder() && entry.id != saved_id && !saved.is_ancestor {
            self.folders.insert(saved_id, entry.id);
        }
        if entry.access().is_some_and(FolderAccess::is_ownerless) && to.id == ROOT {
            change = MergeChange::new(ChangeKind::Ownerless, &entry.name);
        }
        let mut rebuilds = !saved.is_ancestor;
        if to.rebuilds || self.level().is_removed || self.rules.dry_run {
            ops.push(Op::put(to.id, entry.clone(), true)?);
        } else {
            ops.extend(self.plan(&IncomingEntry::created(entry.clone()), to, name.clone()).await?);
            // Quotas are not checked while a folder is rebuilt.
            rebuilds &= !entry.is_folder() || self.fits(entry.size, to).await?;
        }
        let finishes_last = self.finishes_last(entry)?;
        let is_unfinished = entry.is_folder()
            && entry.keeper.is_some()
            && self.files.tree.speaks(version::UNFINISHED_FOLDERS)?;
        ops.extend((is_unfinished || finishes_last).then_some(Op::Unfinished(entry.id, true)));
        ops.extend(record.terms(&self.files.tree)?.into_iter().chain(handovers));
        ops.extend(self.mark_new(record)?);
        self.queue.place((to, name), entry, ops, change).await?;
        rebuilds |= self.level().is_removed;
        Ok(Destination {
            id: entry.id,
            access: if to.id == ROOT { entry.access().cloned() } else { to.access.clone() },
            is_new: true,
            has_gap: false,
            rebuilds,
            has_saved_cid: rebuilds || entry.content.is_some(),
            is_unfinished: is_unfinished && !finishes_last,
            form: entry.as_folder().map(|folder| folder.form).unwrap_or_default(),
            is_ordinary: true,
        })
    }

    /// The operations that give an entry a free name in a live folder.
    async fn plan(&mut self, incoming: &IncomingEntry, to: &Destination, name: Name) -> Result<Vec<Op>> {
        if self.files.tree.node(to.id)?.is_none() {
            self.queue.flush().await?;
        }
        let target = WriteTarget { folder: to.id, name: Some(name), taken: OnConflict::Refuse, merge: false };
        Ok(self.files.plan(incoming, &target, None)?.0)
    }

    async fn fits(&mut self, bytes: u64, to: &Destination) -> Result<bool> {
        let remaining = |files: &Files| {
            Ok::<_, Error>(files.tree.path_to(to.id)?.and_then(|folder| folder.remaining_quota()))
        };
        if remaining(&self.files)?.is_some() {
            self.queue.flush().await?;
        }
        Ok(remaining(&self.files)?.is_none_or(|remaining| bytes <= remaining))
    }

    /// Moves an entry out of Removed. It keeps its id, so its links and tokens work again.
    async fn bring_back(
        &mut self,
        node: Node,
        saved: &SavedEntry,
        (to, name): (&Destination, Name),
        level: &mut FolderLevel,
        change: MergeChange,
    ) -> Result<()> {
        let mut ops = Vec::new();
        self.foresee(&node)?;
        if !self.rules.dry_run {
            ops = self.plan(&IncomingEntry::moved(node.clone()), to, name.clone()).await?;
            self.files.end_marks(&node).await?;
        }
        self.queue.place((to, name), &saved.record.entry, ops, change).await?;
        if node.is_folder() {
            self.queue.flush().await?;
        }
        self.mark_present(&node, saved).await?;
        self.complete(&node, saved, level).await
    }

    /// Gives an existing entry any settings and content that only the saved one has.
    async fn complete(&mut self, present: &Node, saved: &SavedEntry, level: &mut FolderLevel) -> Result<()> {
        if let EntryKind::Folder(folder) = &present.body {
            let above = match &self.level().place {
                MergeTarget::At(above) if above.id != ROOT => above.access.clone(),
                _ => None,
            };
            let has_saved_cid = present.content.is_some() && present.content == saved.record.entry.content;
            let is_same =
                has_saved_cid || present.content.is_none() && present.keeper == saved.record.entry.keeper;
            let fills_it = is_same && !saved.is_ancestor && !saved.record.half_restored;
            let is_unfinished = fills_it && self.resume(present).await?;
            let rebuilds = level.is_removed || has_saved_cid;
            level.place = MergeTarget::At(Destination {
                id: present.id,
                access: folder.access.clone().or(above),
                // An earlier restore may have been interrupted in this folder.
                rebuilds,
                has_saved_cid: rebuilds,
                is_unfinished,
                form: folder.form,
                ..Destination::default()
            });
        }
        if saved.is_ancestor {
            return Ok(());
        }
        if !level.is_removed {
            self.restore_settings(present, &saved.record, &level.path).await?;
        }
        if !level.is_removed && !level.is_added && !present.is_folder() {
            self.make_ordinary(present).await?;
        }
        self.heal(present, saved, &level.path).await
    }

    /// Continues an entry that an earlier run may have left unfinished. Returns whether its level has to finish it.
    async fn resume(&mut self, present: &Node) -> Result<bool> {
        if !unfinished_folders::contains(&self.files.tree, present)? {
            return Ok(false);
        }
        self.queue.push(vec![Op::Unfinished(present.id, true)], None).await?;
        Ok(!self.finishes_last(present)?)
    }

    /// Finishes a folder that had all of its files when an earlier run stopped, and has been moved since.
    async fn finish_moved(&mut self, present: &Node, saved: &SavedEntry) -> Result<()> {
        let entry = &saved.record.entry;
        let is_whole = (present.keeper, present.content, present.files())
            == (entry.keeper, entry.content, entry.files());
        if is_whole && !saved.is_ancestor && !saved.record.half_restored && self.resume(present).await? {
            self.queue.push(vec![Op::Unfinished(present.id, false)], None).await?;
        }
        Ok(())
    }

    /// Marks the innermost folder as modified: an entry was left out, so its saved CID no longer matches.
    async fn note_gap(&mut self, name: &str) -> Result<()> {
        let tree = self.files.tree.clone();
        let level = self.level();
        let MergeTarget::At(to) = &mut level.place else { return Ok(()) };
        if to.has_gap || !to.has_saved_cid || level.is_removed && !tree.speaks(version::DEEPENED_PINS)? {
            return Ok(());
        }
        // An existing folder with that CID has the entry, unless an earlier restore has stopped in it.
        if !to.is_new && Name::new(name).map_or(Ok(None), |name| tree.child(to.id, &name.key))?.is_some() {
            return Ok(());
        }
        to.has_gap = true;
        let changed = Op::Set(to.id, EntrySetting::Form(to.form));
        self.queue.push(vec![changed], None).await
    }

    async fn finish(mut self: Box<Self>) -> Result<TreeReport> {
        let mut cut_off = None;
        for level in self.levels.iter_mut().filter(|level| self.files_read < level.files_end) {
            (cut_off, self.queue.hides_names) = (Some(level.path.clone()), level.is_hidden);
            level.leave_unfinished();
        }
        let is_whole = cut_off.is_none() && !self.is_damaged;
        if let Some(path) = cut_off {
            self.queue.fail(
                path,
                &Error::invalid("the list ends in the middle of this folder: use a complete list"),
            );
        }
        self.close_levels(0).await?;
        self.queue.hides_names = false;
        for (quota, change) in std::mem::take(&mut self.quotas) {
            self.queue.push(vec![quota], Some(change)).await?;
        }
        self.queue.flush().await?;
        self.withhold_failed_pins().await?;
        let released = if is_whole { Box::pin(self.settle_list_pins()).await? } else { 0 };
        self.give_marks().await?;
        let mut moves = std::mem::take(&mut self.moves);
        for former in moves.iter_mut().flat_map(|(_, places)| places) {
            former.folder = self.present_id(former.folder);
        }
        if !self.rules.dry_run && self.files.tree.checks_claims()? {
            for ops in noting_moves(moves) {
                self.files.commit(ops).await?;
            }
        }
        let mut is_unfinished = false;
        if let Some(id) = self.rules.import {
            if is_whole {
                self.files.end_import(id, self.rules.publishes, &self.queue.failed_pins).await?;
            } else {
                self.files.forget_empty_restore(id).await;
            }
            is_unfinished = self.files.tree.restores()?.iter().any(|(known, _)| *known == id);
        }
        Ok(TreeReport {
            is_unfinished,
            folders: self.folders.into_iter().collect(),
            has_shared_origin: self.has_shared_origin,
            released,
            ..self.queue.finish().await?
        })
    }
}

impl FolderLevel {
    /// Keeps this run from finishing the folder, so that a whole list can continue it.
    fn leave_unfinished(&mut self) {
        if let MergeTarget::At(to) = &mut self.place {
            to.is_unfinished = false;
        }
    }

    fn reported_change(&self) -> MergeChange {
        MergeChange::new(
            if self.is_removed { ChangeKind::RestoredToRemoved } else { ChangeKind::Restored },
            &self.path,
        )
    }
}

/// A substitute for a folder that has moved or is only partly restored.
fn stand_in(mut saved: SavedEntry, known: Option<&NodePath>) -> SavedEntry {
    let record = &mut saved.record;
    record.entry.copies = record.entry.copies.or(record.claim.added().and_then(|added| added.copies));
    (record.entry.content, record.entry.keeper, record.claim) = (None, None, Claim::Ordinary);
    // The permissions may have been tightened since the backup.
    matching::narrow(&mut record.entry, known.and_then(|known| known.node.access()));
    SavedEntry { is_ancestor: true, ..saved }
}
