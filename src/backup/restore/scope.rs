//! Which pins and entries of a backup a restore covers.

use super::hidden::SavedFiles;
use crate::list::{key, lines, pins, ListedContent, PinList};
use crate::reading::SavedBackup;
use crate::records::{records, LocatedRecord};
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::TreePath;
use pinfold_base::types::{FolderAccess, PUBLIC_KEY};
use pinfold_cluster::backup::{ExtraLine, InterimPin, StoredPart};
use pinfold_state::tree::transfer::interim_time;
use pinfold_state::tree::{Claim, Entry, EntryId, StoredCid, DERIVED_IDS};
use serde_json::{json, Value};
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

/// Pins are identified by their [`key`]s.
#[derive(Default)]
pub struct RestoreScope {
    only: Option<TreePath>,
    /// Pins that the entries need.
    needed: HashSet<u64>,
    /// Plain pins that are not restored as such, because they have expired or only some files are wanted. The
    /// value is the timestamp of the interim pin that keeps their content, which distinguishes it from a
    /// plain pin that the cluster may still have.
    dropped: HashMap<u64, i64>,
    /// Pins that do not come back at all.
    unwanted: HashSet<u64>,
    /// The wanted files of each folder pin that is only partly restored.
    parts: HashMap<u64, Vec<Cid>>,
    /// The folder pins that also keep unwanted files outside Removed, and that no wanted entry needs whole.
    left_out: HashSet<u64>,
    /// The folder pins that may have private files without an entry.
    unpruned: HashSet<Cid>,
    /// How many plain pins have expired.
    pub expired: u64,
    /// Whether any name has older versions.
    pub has_versions: bool,
    /// Whether the list is from 0.12 or later, and so tells plain pins from those of files.
    pub has_claims: bool,
    /// The owner and creation time of each private folder.
    pub homes: Vec<(String, i64)>,
    /// Set if the wanted path is only in the backup's Removed.
    pub removed: Option<RemovedMatch>,
    /// Whether a wanted pin keeps no file.
    pub has_plain_pins: bool,
    /// For a preview: the sizes of those pins.
    pub root_sizes: HashMap<u64, u64>,
    pub stored: HashMap<u64, StoredPart>,
    pub files: SavedFiles,
    /// The plain pins that stand for replaced ones.
    pub replaced: Vec<InterimPin>,
}

/// The entry that last had a path.
pub struct RemovedMatch {
    pub id: EntryId,
    /// The item of Removed that it is, or is in.
    item: EntryId,
    pub is_restricted: bool,
    /// The permissions that its top-level folder has got since it was removed.
    pub later_access: Option<FolderAccess>,
    /// The items that were removed from this folder before it. A mounted drive removes a folder file by file.
    pub earlier: HashSet<EntryId>,
}

impl RemovedMatch {
    /// `None` if the path is in the backup's tree, or nowhere.
    fn find(saved: &SavedBackup, wanted: &TreePath) -> Result<Option<RemovedMatch>> {
        let mut earlier = HashSet::new();
        // The restricted folders by id, and the one with the wanted name for what has lost its folder.
        let (mut restricted, mut by_name, mut later) =
            (HashMap::<EntryId, Rc<FolderAccess>>::new(), None, None);
        let (mut found, mut is_restricted, mut is_remnant) = (None, false, false);
        for located in saved.tree().into_iter().flat_map(records) {
            let LocatedRecord { record, path, is_removed, top } = located?;
            if let Some(origin) = &record.entry.origin {
                later = restricted.get(&origin.folder).or(by_name.as_ref()).cloned();
                (is_restricted, is_remnant) =
                    (origin.access.is_some() || later.is_some(), record.remnant.is_some());
            } else if !is_removed && record.entry.is_folder() {
                let access =
                    record.entry.access().cloned().map(Rc::new).or_else(|| restricted.get(&top).cloned());
                if record.entry.id == top && TreePath::parse(&path).is_ok_and(|path| wanted.is_within(&path))
                {
                    by_name.clone_from(&access);
                }
                restricted.extend(access.map(|access| (record.entry.id, access)));
            }
            let is_inside =
                TreePath::parse(&path).is_ok_and(|path| path.is_within(wanted) && !wanted.is_within(&path));
            earlier.extend(
                (is_inside
                    && !is_remnant
                    && record.entry.origin.as_ref().is_some_and(|origin| !origin.replaced))
                .then_some(top),
            );
            if !is_remnant
                && TreePath::parse(&path).is_ok_and(|path| path.is_within(wanted) && wanted.is_within(&path))
            {
                if !is_removed {
                    return Ok(None);
                }
                found = Some(RemovedMatch {
                    id: record.entry.id,
                    item: top,
                    is_restricted,
                    later_access: later.as_deref().cloned(),
                    earlier: HashSet::new(),
                });
            }
        }
        Ok(found.map(|found| RemovedMatch { earlier, ..found }))
    }

    /// Why it stays in Removed, if it does. `is_shared` if strangers get what is in its folder.
    pub fn reason_to_stay(&self, is_shared: bool) -> Option<&'static str> {
        if self.is_restricted {
            Some("the backup has it only in Removed, and it returns there, because it was restricted: its readers can take it out")
        } else {
            is_shared.then_some(
                "the backup has it only in Removed, and it returns there, because its folder is public, linked or offered: take it out if strangers may have it",
            )
        }
    }

    pub fn forecast(&self, is_shared: bool) -> &'static str {
        self.reason_to_stay(is_shared).unwrap_or(
            "the backup has it only in Removed; it returns there, and then to its folder if the quota allows",
        )
    }
}

#[derive(PartialEq, Eq)]
pub enum Relevance {
    Wanted,
    /// A folder above what is wanted.
    Ancestor,
    Unwanted,
}

impl RestoreScope {
    /// The scope is incomplete until [`RestoreScope::read`] has been called.
    pub fn new(only: Option<TreePath>) -> RestoreScope {
        RestoreScope { only: only.filter(|path| !path.0.is_empty()), ..RestoreScope::default() }
    }

    pub fn is_everything(&self) -> bool {
        self.only.is_none()
    }

    /// Reads a backup. Pins that only links keep are wanted only `with_links`.
    pub fn read(&mut self, saved: &SavedBackup, with_links: bool) -> Result<()> {
        self.removed = self.only.as_ref().map(|only| RemovedMatch::find(saved, only)).transpose()?.flatten();
        self.read_tree(saved)?;
        for line in saved.entries.iter().flat_map(lines).filter(|_| self.only.is_none()) {
            let extra = serde_json::from_slice(&line?)
                .map_err(|e| Error::invalid(format!("invalid entry in the backup: {e}")))?;
            match extra {
                ExtraLine::OnlyLinked(cid) if !with_links => _ = self.unwanted.insert(key(&cid.0)),
                ExtraLine::Linked { entry, .. } if with_links => {
                    self.needed.extend(entry.pins().map(|cid| key(&cid)))
                }
                _ => {}
            }
        }
        let now = Timestamp::now();
        for pin in pins(&saved.list.file) {
            let pin = pin?;
            let key = key(&pin.cid);
            let has_expired = pin.is_plain && pin.has_expired(now) && self.only.is_none();
            self.has_versions |= pin.is_version && self.only.is_none();
            self.expired += u64::from(has_expired);
            self.has_plain_pins |= self.only.is_none() && !self.needed.contains(&key);
            // Lists before 0.42 also flag a pin that a replaced entry needs.
            if pin.is_only_linked && saved.entries.is_none() && !self.needed.contains(&key) {
                self.unwanted.insert(key);
            } else if has_expired || self.only.is_some() {
                let is_wanted = self.needed.contains(&key) || has_expired && pin.has_requests;
                self.unwanted.extend((!is_wanted).then_some(key));
                self.dropped
                    .extend((is_wanted && pin.is_plain).then_some((key, interim_time(pin.made).secs)));
            } else if pin.successor.is_some() {
                self.replaced.push(InterimPin {
                    cid: StoredCid(pin.cid),
                    made: pin.made,
                    is_handed_over: false,
                    successor: pin.successor,
                });
            }
        }
        Ok(())
    }

    fn read_tree(&mut self, saved: &SavedBackup) -> Result<()> {
        let (mut needed_whole, mut is_found) = (HashSet::new(), false);
        for located in saved.tree().into_iter().flat_map(records) {
            let located = located?;
            let entry = &located.record.entry;
            self.has_claims |= located.record.claim != Claim::Unrecorded;
            let owner =
                entry.access().and_then(|access| access.owner.clone()).filter(|_| entry.id >= DERIVED_IDS);
            self.homes.extend(owner.map(|owner| (owner, entry.created)));
            // An entry that is not wanted may share its pin with one that is.
            self.files.add(&located);
            let is_unpruned = located.record.beside_unlisted
                || located.record.beside_deleted
                    && (saved.manifest.is_none() || self.files.is_in_restricted_folder());
            self.unpruned.extend(entry.keeper.filter(|_| is_unpruned).map(|pin| pin.0));
            if self.role(&located) != Relevance::Wanted {
                let is_part = entry.is_bundled() && !entry.is_folder() && !located.is_removed;
                self.left_out.extend(entry.keeper.filter(|_| is_part).map(|pin| key(&pin.0)));
                continue;
            }
            is_found = true;
            self.needed.extend(entry.pins().map(|cid| key(&cid)));
            if self.only.is_some() {
                needed_whole.extend(
                    entry.own_pin().into_iter().chain(entry.preview.map(|cid| cid.0)).map(|cid| key(&cid)),
                );
                if let Some(pin) =
                    entry.keeper.map(|pin| key(&pin.0)).filter(|pin| !needed_whole.contains(pin))
                {
                    self.parts.entry(pin).or_default().extend(entry.cid().filter(|_| !entry.is_folder()));
                }
            }
        }
        self.parts.retain(|pin, _| !needed_whole.contains(pin));
        self.left_out.retain(|pin| !needed_whole.contains(pin));
        match self.only.as_ref().filter(|_| !is_found) {
            Some(path) => Err(Error::not_found(format!(
                "the backup has no file or folder {:?}: check the path, or name an older list instead of the folder",
                path.to_string()
            ))),
            None => Ok(()),
        }
    }

    pub fn role(&self, located: &LocatedRecord) -> Relevance {
        let Some(only) = &self.only else { return Relevance::Wanted };
        match TreePath::parse(&located.path) {
            _ if self.removed.as_ref().map_or(located.is_removed, |removed| {
                removed.item != located.top && !removed.earlier.contains(&located.top)
            }) || located.path.is_empty() =>
            {
                Relevance::Unwanted
            }
            Ok(path) if path.is_within(only) => Relevance::Wanted,
            Ok(path) if only.is_within(&path) => Relevance::Ancestor,
            _ => Relevance::Unwanted,
        }
    }

    /// The entries that do not come back as they were saved.
    pub fn unwanted_entries<'a>(
        &'a self,
        saved: &'a SavedBackup,
    ) -> impl Iterator<Item = Result<Entry>> + 'a {
        let is_wanted = |located: &LocatedRecord| self.role(located) == Relevance::Wanted;
        let unwanted = saved
            .tree()
            .into_iter()
            .flat_map(records)
            .filter(move |located| !located.as_ref().is_ok_and(is_wanted));
        unwanted.map(|located| Ok(located?.record.entry))
    }

    pub fn is_for_files(&self, cid: &Cid) -> bool {
        self.needed.contains(&key(cid))
    }

    pub fn wants(&self, cid: &Cid) -> bool {
        !self.unwanted.contains(&key(cid))
    }

    /// Whether a pin keeps files that do not come back.
    pub fn leaves_out_files_of(&self, pin: &Cid) -> bool {
        self.left_out.contains(&key(pin))
    }

    pub fn leaves_out_any_files(&self) -> bool {
        !self.left_out.is_empty()
    }

    /// The folder pins that are wanted whole, and may have private files without an entry.
    pub fn unpruned_private(&self) -> Vec<Cid> {
        self.unpruned.iter().copied().filter(|pin| self.wants(pin) && self.parts(pin).is_none()).collect()
    }

    /// The wanted files of a pin; `None` if the whole pin is wanted.
    pub fn parts(&self, cid: &Cid) -> Option<&[Cid]> {
        self.parts.get(&key(cid)).map(Vec::as_slice)
    }

    pub fn pins<'a>(&'a self, list: &'a PinList) -> impl Iterator<Item = Result<ListedContent>> + 'a {
        pins(&list.file).filter(|pin| pin.as_ref().map_or(true, |pin| self.wants(&pin.cid)))
    }

    /// The interim pin, if `pin` is restored only to keep the content of entries.
    pub fn interim(&self, pin: &ListedContent) -> Option<InterimPin> {
        let dropped = self.dropped.get(&key(&pin.cid)).copied();
        let has_own_claim = pin.is_plain && dropped.is_none() || pin.has_requests && self.only.is_none();
        let interim = InterimPin {
            cid: StoredCid(pin.cid),
            made: dropped.unwrap_or(pin.made),
            is_handed_over: dropped.is_none(),
            successor: None,
        };
        (self.needed.contains(&key(&pin.cid)) && !has_own_claim).then_some(interim)
    }

    /// The line of a pin, with only those of its claims that are restored.
    pub fn line(&self, list: &PinList, cid: &Cid) -> Result<Vec<u8>> {
        let stored = self.stored.get(&key(cid));
        if self.only.is_none() && stored.is_none() && !self.dropped.contains_key(&key(cid)) {
            return list.line(cid);
        }
        let mut fields = list.fields(cid)?;
        fields.extend(stored.map(|part| ("stored".to_owned(), json!(part))));
        if self.only.is_some() {
            fields.remove("requests");
        }
        if let Some(time) = self.dropped.get(&key(cid)).copied().map(Timestamp::from_secs) {
            let is_private = fields.get("metadata").is_some_and(|metadata| metadata[PUBLIC_KEY] == "false");
            fields.retain(|name, _| !["name", "metadata", "expire_at"].contains(&name.as_str()));
            fields.extend(is_private.then(|| ("metadata".to_owned(), json!({ PUBLIC_KEY: "false" }))));
            fields
                .extend([("only_requested".to_owned(), json!(true)), ("timestamp".to_owned(), json!(time))]);
        }
        Ok(Value::Object(fields).to_string().into_bytes())
    }
}
