//! The tree in an export.
//!
//! ipfs-cluster and older releases read exports too, and refuse any line that is not a pin. So the tree's
//! records travel in an extra field, `tree`, of the first lines, folders before their contents. If the pins
//! run out first, the last one is repeated.

use super::unlisted::UnlistedFiles;
use super::{
    deleted_files, direct_pins, publicity, saved_marks, Claim, DormantSettings, Entry, EntryId, EntrySetting,
    EntryTerms, FormerPlace, Lookup, NodePath, Op, Remnant, RestoreLookup as _, Retention, StoredCid, Tree,
    Viewer, LINKED, REMOVED, ROOT,
};
use crate::upper_pins::UpperScope;
use crate::{mark_in, unchecked_pins, Pin, PinMode, PinReader};
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::types::{json, PinJson};
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, Read as _};

/// A line takes no further record once it has this many bytes.
const LINE: usize = 64 << 10;
const FIELD: &[u8] = b",\"tree\":[";
/// No line of an export is longer.
const MAX_LINE: u64 = 4 << 20;
/// The field that [`was_withheld`] reads.
pub const WITHHELD: &str = "withheld";
/// How `pin import` begins the line of a pin whose entries will follow.
pub const AWAITS_ENTRIES: &[u8] = br#"{"awaits_entries":true,"#;

#[derive(Clone, Serialize, Deserialize)]
pub struct EntryRecord {
    pub folder: EntryId,
    pub entry: Entry,
    /// The CIDs that the entry needs and that have no plain pin.
    owns: Vec<StoredCid>,
    /// The creation times of `owns`, in seconds. See [`interim_time`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pinned: Vec<i64>,
    #[serde(default)]
    pub claim: Claim,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_boards: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stay: Option<Retention>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remnant: Option<Box<Remnant>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dormant: Option<Box<DormantSettings>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    preview_bytes: Option<u32>,
    /// Its keeper may hold [deleted files](deleted_files).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub beside_deleted: bool,
    /// Its keeper may hold [private files that nothing names](super::unlisted). Lists before 0.42 do not say.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub beside_unlisted: bool,
    /// It is a folder that [may lack files](deleted_files::may_be_missing).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub half_restored: bool,
    /// The [mark of its pin's files](saved_marks::EntryMarks::files).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<bool>,
    /// Its pin was public only by the mark of an added entry. Lists before 0.41 do not say.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    public_by_added: bool,
    /// Where it was before it was moved, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<FormerPlace>,
}

impl EntryRecord {
    pub fn is_added_as_public(&self) -> bool {
        self.claim.added().is_some_and(|added| mark_in(&added.metadata) == Some(true))
    }

    /// The CID to which it brings a public mark.
    pub fn marked_cid(&self) -> Option<Cid> {
        self.entry.cid().filter(|_| self.mark == Some(true) || self.is_added_as_public())
    }

    /// The CID whose public mark it brings, or leaves to an added entry.
    pub fn public_cid(&self) -> Option<Cid> {
        self.marked_cid().or(self.entry.keeper.filter(|_| self.public_by_added).map(|keeper| keeper.0))
    }

    /// Removes that mark. A public pin that the entry takes over then stays public, since nothing else brings its mark.
    pub fn unmark(&mut self) {
        self.public_by_added = false;
        self.mark.take_if(|public| *public);
        if let Claim::Added(added) = &mut self.claim {
            added.unmark();
        }
    }

    /// Clears the entry's references to pins that do not exist. Returns false for a file that is left without
    /// content.
    pub fn drop_missing_pins(&mut self, tree: &Tree) -> Result<bool> {
        let (pins, entry) = (PinReader::new(tree.0.clone()), &mut self.entry);
        for cid in [&mut entry.preview, &mut entry.keeper] {
            if cid.map_or(Ok(false), |cid| pins.get(&cid.0).map(|pin| pin.is_none()))? {
                *cid = None;
            }
        }
        let is_inline = entry.cid().is_some_and(|cid| crate::codec::check_cid(&cid).is_err());
        entry.content = entry.content.filter(|_| entry.keeper.is_some() || is_inline);
        Ok(entry.is_folder() || entry.content.is_some())
    }

    /// The operations that give the entry its [`EntryTerms`] once it has been put, as far as the cluster
    /// version has them.
    pub fn terms(&self, tree: &Tree) -> Result<Vec<Op>> {
        let id = self.entry.id;
        let mut ops = Vec::new();
        if tree.has_roles()? {
            ops.extend(self.keep.map(|keep| Op::Set(id, EntrySetting::Keep(Some(keep)))));
            ops.extend(
                self.stay
                    .filter(|_| self.folder == REMOVED)
                    .map(|stay| Op::Set(id, EntrySetting::Stay(stay))),
            );
        }
        if tree.checks_claims()? {
            ops.extend(self.remnant.clone().map(|remnant| Op::Set(id, EntrySetting::Remnant(remnant))));
            ops.extend(self.dormant.clone().map(|dormant| Op::Set(id, EntrySetting::Dormant(dormant))));
        }
        if let Some(preview) = self.entry.preview.zip(self.preview_bytes) {
            ops.extend(
                tree.speaks(crate::version::HIDDEN_CLAIMS)?
                    .then_some(Op::Set(id, EntrySetting::CountedPreview(Some(preview)))),
            );
        }
        if let Some(keeper) = self.entry.keeper.filter(|_| self.half_restored) {
            ops.extend(deleted_files::noting_missing(tree, keeper)?);
        } else if self.beside_deleted && tree.speaks(crate::version::RESTORED_DELETIONS)? {
            ops.extend(self.entry.keeper.map(Op::DeletedFiles));
        }
        if tree.has_claims()? {
            ops.extend(self.min_boards.map(|count| Op::Set(id, EntrySetting::MinBoards(Some(count)))));
            ops.extend(self.private_marking(tree)?);
            if matches!(self.claim, Claim::Added(_) | Claim::Unrecorded) && self.entry.own_pin().is_some() {
                ops.push(Op::Claim(id, self.claim.clone()));
            }
        }
        Ok(ops)
    }

    /// The operation that gives its pin's files their private mark back. A public one depends on where the entry ends up.
    pub fn private_marking(&self, tree: &Tree) -> Result<Option<Op>> {
        let keeper = self.entry.keeper.filter(|_| self.mark == Some(false));
        keeper.map_or(Ok(None), |keeper| saved_marks::marking_files(&keeper.0, false, tree))
    }

    /// Keeps the entry from taking over a plain pin of this CID.
    pub fn disown(&mut self, cid: StoredCid) {
        let Some(at) = self.owns.iter().position(|owned| *owned == cid) else { return };
        self.owns.remove(at);
        if at < self.pinned.len() {
            self.pinned.remove(at);
        }
    }

    /// The plain pins of the CIDs that it owns, each with its saved time.
    fn plain_pins(&self, tree: &Tree) -> Result<Vec<(Pin, Option<i64>)>> {
        let (pins, mut plain) = (PinReader::new(tree.0.clone()), Vec::new());
        for (at, cid) in self.owns.iter().take(2).enumerate() {
            let pin = pins.get(&cid.0)?.filter(|pin| !pin.only_requested && pin.mode == PinMode::Recursive);
            plain.extend(pin.map(|pin| (pin, self.pinned.get(at).copied())));
        }
        Ok(plain)
    }

    /// Whether an import has made a plain pin of this CID only for the entries that need it.
    pub fn has_interim_pin(&self, tree: &Tree, cid: &Cid) -> Result<bool> {
        let is_interim = |(pin, saved): &(Pin, Option<i64>)| pin.cid == *cid && is_interim(pin, *saved);
        Ok(self.plain_pins(tree)?.iter().any(is_interim) && !tree.needs(cid)?)
    }

    /// The operations that hand over to this entry the plain pins that an import created only for it.
    pub fn handovers(&self, tree: &Tree) -> Result<Vec<Op>> {
        self.handovers_where(tree, |pin, saved_time| match saved_time {
            Some(_) => Ok(is_interim(pin, saved_time)),
            // The pins of a list before 0.12 cannot be told from a user's. Whatever takes a claim makes no plain pin.
            None => Ok(tree.restore_claim(&pin.cid)?.is_none()),
        })
    }

    /// The same for `state import`, which stores the list's pins as they are.
    pub(super) fn handovers_of_saved_pins(&self, tree: &Tree) -> Result<Vec<Op>> {
        self.handovers_where(tree, |pin, saved_time| {
            Ok(saved_time.is_none_or(|then| then == pin.timestamp.secs))
        })
    }

    fn handovers_where(
        &self,
        tree: &Tree,
        is_imported: impl Fn(&Pin, Option<i64>) -> Result<bool>,
    ) -> Result<Vec<Op>> {
        let mut ops = Vec::new();
        for (pin, saved_time) in self.plain_pins(tree)? {
            // The import creates no plain pin for a CID that already has entries.
            if is_imported(&pin, saved_time)? && !tree.needs(&pin.cid)? {
                let cid = StoredCid(pin.cid);
                ops.push(Op::TakeOver(cid, 0));
                // The added entry brings that mark itself, and its copies must not outlast it in public.
                let is_borrowed = self.public_by_added && self.entry.keeper == Some(cid);
                if is_borrowed && tree.speaks(crate::version::ENDING_MARKS)? {
                    ops.push(Op::UnmarkContent { cid, top: self.entry.id });
                }
            }
        }
        Ok(ops)
    }
}

/// The time of a plain pin that an import makes of a pin that only files had. A user's pin can have the saved time itself.
pub fn interim_time(saved: i64) -> Timestamp {
    Timestamp::from_secs(saved.max(2) - 1)
}

fn is_interim(pin: &Pin, saved_time: Option<i64>) -> bool {
    saved_time.is_some_and(|saved| interim_time(saved).secs == pin.timestamp.secs)
}

#[derive(Serialize)]
struct ExportedPin {
    #[serde(flatten)]
    pin: PinJson,
    /// Lets a restore turn the plain pin back into a replaced one.
    #[serde(skip_serializing_if = "Option::is_none")]
    replaced_by: Option<String>,
    /// Only share links keep it. An export lacks those, and a plain pin would show it to everybody.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    only_linked: bool,
    /// Lets a restore turn the plain pin back into a direct one, which its requests then [deepen](direct_pins).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    was_direct: bool,
    /// An unfinished restore or import may still bring entries that need it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    lacks_entries: bool,
    /// Only its entries keep it from being shared on `--all`, so without them it needs a private mark.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    withheld: bool,
    /// Its entries bring public marks of their own.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    entry_marks: bool,
    /// It has yet to be [searched for private files](unchecked_pins).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    unchecked: bool,
}

/// A pin as a line of an export. An added entry brings its own expiry.
fn exported(pin: &Pin) -> ExportedPin {
    if let Some(first) = pin.replacements().next() {
        let has_one_successor = pin.only_requested
            && pin.replacements().all(|claim| !claim.is_hidden && claim.successor == first.successor);
        return ExportedPin {
            replaced_by: has_one_successor.then(|| first.successor.to_string()),
            ..exported(&pin.clone().without_replacements())
        };
    }
    let expire_at = if pin.only_requested { Timestamp::ZERO } else { pin.expire_at };
    ExportedPin {
        pin: PinJson { expire_at, only_requested: pin.only_requested, ..pin.to_json() },
        replaced_by: None,
        only_linked: false,
        was_direct: false,
        lacks_entries: false,
        withheld: false,
        entry_marks: false,
        unchecked: false,
    }
}

impl Tree {
    /// An export has no claims of restricted entries, which would come back as plain pins that everybody sees.
    ///
    /// It has no hidden upper pin that an entry covers either. Such a pin would hide the CID from the user who restores that
    /// entry, and the upper cluster makes it again. The line keeps the key, for a pin that has been made again already.
    fn without_hidden_claims(&self, mut pin: Pin) -> Result<Pin> {
        let is_whole =
            |path: NodePath| Ok([ROOT, REMOVED].contains(&path.area()) && path.has_all_of(&pin.cid));
        if pin.upper_pin() == Some(UpperScope::Hidden)
            && pin.requests.is_empty()
            && self.any_user(&pin.cid, is_whole)?
        {
            pin.only_requested = true;
        }
        for claim in Vec::from_iter(pin.replacements().filter(|claim| !claim.is_hidden)) {
            if claim.is_hidden_in(self)? {
                pin.requests.retain(|request| request.id != claim.id.id);
                pin.drop_replacement_keys();
            }
        }
        Ok(pin)
    }

    /// Whether an entry is restricted, and waits for its successor.
    fn waits_hidden(&self, entry: &Entry, pin: &Pin) -> Result<bool> {
        pin.replacements()
            .find(|claim| claim.entry == Some(entry.id))
            .map_or(Ok(false), |claim| claim.is_hidden_in(self))
    }

    /// The pin of an unpinned entry that was replaced, and whose folder was restricted afterwards. It is exported
    /// as a removed entry.
    fn waiting_pin(&self, entry: &Entry) -> Result<Option<StoredCid>> {
        let cid = entry.cid().filter(|_| entry.terms.claim.is_unpinned());
        let Some(pin) = cid.map_or(Ok(None), |cid| PinReader::new(self.0.clone()).get(&cid))? else {
            return Ok(None);
        };
        Ok(self.waits_hidden(entry, &pin)?.then_some(StoredCid(pin.cid)))
    }

    /// Refuses the plain pin that an export has made of a replaced one, if that would open what was restricted since.
    pub fn check_saved_replacement(&self, existing: &Pin) -> Result<()> {
        if self.is_only_restored(existing)? || self.shows(existing, &Viewer::Other)? {
            return Ok(());
        }
        Err(Error::conflict(
            "it is a replaced pin, and only restricted folders have its content now: pin it again to keep it",
        ))
    }

    /// Whether `viewer` may see a pin: it has a claim outside the tree, or they may read one of its entries.
    /// The unnamed pin of a folder that was uploaded to a restricted one is not revealed by a single file
    /// moved out of it.
    pub fn shows(&self, pin: &Pin, viewer: &Viewer) -> Result<bool> {
        if *viewer == Viewer::Board || pin.has_open_claim_in(self)? {
            return Ok(!self.is_only_restored(pin)?);
        }
        let (mut sees_some, mut sees_all) = (false, true);
        let is_shown = self.any_user(&pin.cid, |path| {
            let sees = viewer.sees(self.access(&path)?.as_ref());
            sees_some |= sees;
            sees_all &= sees || ![ROOT, REMOVED].contains(&path.area()) || path.remnant().is_some();
            Ok(sees && (path.has_all_of(&pin.cid) || !pin.name.is_empty()))
        })?;
        Ok(is_shown || sees_some && sees_all || self.waiting_entry(pin, viewer)?.is_some())
    }

    pub fn records(&self, viewer: Viewer) -> impl Iterator<Item = Result<EntryRecord>> {
        let (tree, pins) = (self.clone(), PinReader::new(self.0.clone()));
        let reader = viewer.clone();
        let is_seen = move |node: &super::Node| match &node.origin {
            // A failed read is reported below.
            _ if node.terms.claim.is_unpinned() && tree.waiting_pin(node) == Ok(None) => false,
            _ if node.terms.remnant.is_some() => viewer == Viewer::Board,
            Some(origin) => tree.access_at(origin).is_ok_and(|access| viewer.sees(access.as_ref())),
            None => viewer.sees(node.access()),
        };
        let below = self.walk(ROOT).only(is_seen.clone()).chain(self.walk(REMOVED).only(is_seen));
        let top = Some(self.area(ROOT)).filter(|top| {
            !top.as_ref().is_ok_and(|top| {
                top.copies.is_none() && top.terms.min_boards.is_none() && top.terms.keep.is_none()
            })
        });
        let tree = self.clone();
        let has_deleted_files = deleted_files::may_be_in_any_pin(self);
        let mut unlisted = UnlistedFiles::new(self.clone(), reader.clone());
        let (mut history, mut is_removed, mut waiting_pin) = (None, false, None);
        top.into_iter().chain(below.map(|found| Ok(found?.1))).map(move |node| {
            let node = node?;
            let mut entry = tree.with_present_keeper(*node.entry)?;
            let marks = saved_marks::marks_of_entry(&entry, &tree)?;
            if node.folder == REMOVED {
                waiting_pin = tree.waiting_pin(&entry)?;
            }
            if waiting_pin.is_some() && entry.content.is_some() {
                entry.keeper = waiting_pin;
            }
            if let Claim::Unpinned(added) = &entry.terms.claim {
                entry.terms.claim = Claim::Added(added.clone());
            }
            // Removed comes last, and its entries take no settings for previews.
            is_removed |= entry.origin.is_some();
            let mut owns = Vec::new();
            let (mut pinned, mut waits) = (Vec::new(), false);
            for cid in entry.pins() {
                let Some(pin) = pins.get(&cid)?.filter(|pin| !pin.has_own_pin()) else { continue };
                waits |= tree.waits_hidden(&entry, &pin)?;
                // Any other replaced claim is exported as a plain pin, which the entry must not take over.
                let pin = tree.without_hidden_claims(pin)?;
                if pin.only_requested && pin.replacements().all(|claim| claim.is_hidden) {
                    owns.push(StoredCid(cid));
                    pinned.push(pin.timestamp.secs);
                }
            }
            let EntryTerms { claim, min_boards, keep, retention: stay, remnant, dormant, .. } =
                entry.terms.clone();
            // An export has no hidden claims, so what waits for its successor in Removed stays until it is deleted.
            let stay =
                Retention { keep: waits.then_some(Retention::LONGEST.as_secs()).or(stay.keep), ..stay };
            let stay = Some(stay).filter(|stay| *stay != Retention::default());
            let history = match &mut history {
                Some(history) => history,
                None => history.insert(tree.move_history()?),
            };
            let mut moves = Vec::new();
            for former in history.exported_places(&tree, entry.id)? {
                // Show a former name only to viewers who may read its folder now, and could at the time.
                let folder = tree.path_to(former.folder)?.map(|folder| tree.access(&folder)).transpose()?;
                let mut is_shown = folder.is_some_and(|access| reader.sees(access.as_ref()));
                if is_shown && reader != Viewer::Board {
                    let inner = if former.folder == ROOT { entry.id } else { former.folder };
                    if let Some(top) = history.ancestors_at(&tree, inner, former.until)?.pop() {
                        is_shown = reader.sees(history.access_at(&tree, &top, former.until)?.as_ref());
                    }
                }
                moves.extend(is_shown.then_some(former));
            }
            let folder_pin = entry.keeper.filter(|_| entry.is_folder() || entry.is_bundled());
            Ok(EntryRecord {
                beside_deleted: folder_pin
                    .filter(|_| has_deleted_files)
                    .map_or(Ok(false), |pin| deleted_files::may_be_in(&tree, &pin.0))?,
                beside_unlisted: folder_pin.map_or(Ok(false), |pin| unlisted.may_be_in(&pin.0))?,
                half_restored: entry
                    .keeper
                    .filter(|_| has_deleted_files && entry.is_folder())
                    .map_or(Ok(false), |pin| deleted_files::may_be_missing(&tree, &pin.0))?,
                preview_bytes: entry
                    .preview
                    .filter(|_| !is_removed)
                    .and(entry.terms.preview.bytes.try_into().ok()),
                folder: node.folder,
                entry,
                owns,
                pinned,
                claim,
                min_boards,
                keep,
                stay,
                remnant,
                dormant,
                mark: marks.files,
                public_by_added: marks.is_public_by_added,
                moves,
            })
        })
    }

    /// Resolves the entry's keeper to its current pin, for consumers that do not have the bundle rows.
    pub fn with_present_keeper(&self, entry: Entry) -> Result<Entry> {
        let keeper = entry.keeper.map(|keeper| self.bundle(&keeper.0)).transpose()?.map(|bundle| bundle.pin);
        Ok(Entry { keeper, ..entry })
    }

    /// Whether only the tree needs this pin, and it is not the current pin of any exported entry.
    fn is_spare(&self, pin: &Pin) -> Result<bool> {
        if !pin.only_requested {
            return Ok(false);
        }
        if pin.name == super::mirrors::WORKING_DATA
            && !self.any_user(&pin.cid, |path| Ok(path.is_promised()))?
        {
            return Ok(!pin.has_open_claim());
        }
        for keeper in self.keepers(&pin.cid)? {
            if self.bundle(&keeper)?.pin.0 == pin.cid && !self.naming(&keeper, None, 1)?.is_empty() {
                return Ok(false);
            }
        }
        Ok(!pin.has_open_claim())
    }

    /// A replaced entry that `viewer` sees, and whose folder was restricted afterwards. It is not among the pin's users.
    pub(super) fn waiting_entry(&self, pin: &Pin, viewer: &Viewer) -> Result<Option<NodePath>> {
        for id in pin.replacements().filter_map(|claim| claim.entry) {
            let Some(path) = self.path_to(id)?.filter(|path| path.area() == REMOVED) else { continue };
            if viewer.sees(self.access(&path)?.as_ref())
                && self.waiting_pin(&path.node)? == Some(StoredCid(pin.cid))
            {
                return Ok(Some(path));
            }
        }
        Ok(None)
    }

    /// Only a backup on a board has links, and the content of a link may have become private since it was made.
    fn is_shown_only_by_links(&self, pin: &Pin, viewer: &Viewer) -> Result<bool> {
        let is_listed =
            |path: NodePath| Ok(path.area() != LINKED && viewer.sees(self.access(&path)?.as_ref()));
        Ok(*viewer != Viewer::Board
            && !pin.has_open_claim_in(self)?
            && !self.any_user(&pin.cid, is_listed)?
            && self.waiting_entry(pin, viewer)?.is_none())
    }

    fn is_exported(&self, pin: &Pin, viewer: &Viewer, has_links: bool) -> Result<bool> {
        Ok(self.shows(pin, viewer)?
            && !self.is_spare(pin)?
            && !(has_links && self.is_shown_only_by_links(pin, viewer)?))
    }

    /// The lines of an export with what `viewer` may see, each with its newline. Blocks.
    pub fn export(&self, viewer: Viewer) -> impl Iterator<Item = Result<Vec<u8>>> + Send {
        let (tree, mut records) = (self.clone(), self.records(viewer.clone()).peekable());
        let has_links = self.is_empty(LINKED) != Ok(true);
        let shown = move |record: Result<Pin>| {
            record
                .and_then(|record| {
                    if !tree.is_exported(&record, &viewer, has_links)? {
                        return Ok(None);
                    }
                    // A replaced claim counts even if it is hidden, because its entry is exported.
                    let only_linked = has_links
                        && record.is_only_filed()
                        && !tree.any_user(&record.cid, |path| Ok(path.area() != LINKED))?;
                    let mut pin = tree.without_hidden_claims(record.clone())?;
                    let entry_marks = saved_marks::mark_line(&mut pin, &record, &tree)?;
                    let (pin, was_direct) = direct_pins::for_export(&tree, pin)?;
                    // This may read all entries of the pin, whose line may be repeated for all of them.
                    let withheld = publicity::is_withheld_by_entries(&pin, &tree)?;
                    let unchecked = unchecked_pins::awaited_by(&tree, &record)?.is_some();
                    Ok(Some((pin, was_direct, withheld, entry_marks, only_linked, unchecked)))
                })
                .transpose()
        };
        let (mut pins, mut last) = (PinReader::new(self.0.clone()).iter().filter_map(shown), None);
        let tree = self.clone();
        let has_restores = !self.restores().is_ok_and(|all| all.is_empty());
        let mut next = move || {
            last = pins.next().transpose()?.or(last.take().filter(|_| records.peek().is_some()));
            let Some((pin, was_direct, withheld, entry_marks, only_linked, unchecked)) = &last else {
                return Ok(None);
            };
            let exported = exported(pin);
            // The line lacks replaced requests.
            let was_direct = *was_direct && !exported.pin.requests.is_empty();
            let lacks_entries = has_restores && tree.restore_claim(&pin.cid)?.is_some();
            let mut line = json::to_vec(&ExportedPin {
                only_linked: *only_linked,
                was_direct,
                lacks_entries,
                withheld: *withheld,
                entry_marks: *entry_marks,
                unchecked: *unchecked,
                ..exported
            })?;
            if records.peek().is_some() {
                line.truncate(line.len() - "}\n".len());
                let (start, mut gap) = (line.len(), FIELD);
                while let Some(record) = records.next_if(|_| line.len() - start < LINE) {
                    line.extend_from_slice(std::mem::replace(&mut gap, b","));
                    line.extend_from_slice(json::to_vec(&record?)?.trim_ascii_end());
                }
                line.extend_from_slice(b"]}\n");
            }
            Ok(Some(line))
        };
        std::iter::from_fn(move || next().transpose())
    }
}

/// A line of an export without its part of the tree. The last pin is repeated until the tree is complete.
pub(crate) fn pin_in(line: &[u8]) -> &[u8] {
    &line[..memchr::memmem::find(line, FIELD).unwrap_or(line.len())]
}

/// The length of an export without the lines that repeat its last pin; `None` if it has no tree.
pub fn end_of_pins(mut export: impl BufRead) -> io::Result<Option<u64>> {
    let (mut end, mut offset, mut last) = (None, 0, Vec::new());
    loop {
        let mut line = Vec::new();
        offset += export.by_ref().take(MAX_LINE).read_until(b'\n', &mut line)? as u64;
        let length = pin_in(&line).len();
        let is_before_tree = length == line.len() && end.is_none();
        // Damage may have overwritten the beginning of the tree.
        if is_before_tree && is_damaged(&line) {
            continue;
        }
        if line.is_empty() || is_before_tree {
            return Ok(end);
        }
        line.truncate(length);
        if line != last {
            (end, last) = (Some(offset), line);
        }
    }
}

fn is_damaged(line: &[u8]) -> bool {
    line.contains(&0)
        || std::str::from_utf8(line).is_err()
        || line.starts_with(b"{") && serde_json::from_slice::<serde::de::IgnoredAny>(line).is_err()
}

/// Whether only share links have kept this pin of an export. Quotes in users' text are escaped.
pub fn is_only_linked(object: &[u8]) -> bool {
    memchr::memmem::find(object, br#","only_linked":true"#).is_some()
}

/// Whether a restore had a claim on this pin of an export. The export cannot finish that restore, and must leave it the claim.
pub fn lacks_entries(object: &[u8]) -> bool {
    memchr::memmem::find(object, br#""lacks_entries":true"#).is_some()
}

/// Whether this pin of an export stands for a replaced one.
pub fn was_replaced(object: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Line {
        replaced_by: Option<StoredCid>,
    }
    memchr::memmem::find(object, b"replaced_by").is_some()
        && serde_json::from_slice(object).is_ok_and(|Line { replaced_by }| replaced_by.is_some())
}

/// Whether the entries of this pin of an export bring public marks of their own.
pub fn has_entry_marks(object: &[u8]) -> bool {
    memchr::memmem::find(object, br#""entry_marks":true"#).is_some()
}

/// Whether this pin of an export had yet to be searched for private files.
pub fn was_unchecked(object: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Line {
        unchecked: bool,
    }
    memchr::memmem::find(object, b"unchecked").is_some()
        && serde_json::from_slice(object).is_ok_and(|Line { unchecked }| unchecked)
}

/// Whether this pin of an export has content that was private or in Removed.
pub fn was_withheld(object: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Line {
        withheld: bool,
    }
    memchr::memmem::find(object, WITHHELD.as_bytes()).is_some()
        && serde_json::from_slice(object).is_ok_and(|Line { withheld }| withheld)
}

/// The records in one pin of an export.
pub fn records_in(object: &[u8]) -> Result<Vec<EntryRecord>> {
    #[derive(Deserialize)]
    struct Line {
        #[serde(default)]
        tree: Vec<EntryRecord>,
    }
    if memchr::memmem::find(object, b"\"tree\"").is_none() {
        return Ok(Vec::new());
    }
    let line: Line = serde_json::from_slice(object).map_err(|error| {
        Error::invalid(format!("the file tree in the list is damaged ({error}): use another list"))
    })?;
    Ok(line.tree)
}
