//! Stages the [changes](PlanAction) that turn a mirror's folder into a version, by reading both in the same order.

use super::entry::{identity_at_source, IndexEntry, IndexKind};
use super::holdings::Holdings;
use super::index::Index;
use super::storage::working_folder;
use super::survey::{FileState, Surveyor};
use super::MirrorService;
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::input::path::Name;
use pinfold_base::input::raw;
use pinfold_base::runtime::{self, boxed};
use pinfold_files::new_id;
use pinfold_ipfs::car;
use pinfold_peer::network::policy::is_shared_already;
use pinfold_peer::principal::Principal;
use pinfold_state::codec::cut;
use pinfold_state::tree::mirrors::{PlanAction, SkippedEntries, SOURCE_IDENTITY};
use pinfold_state::tree::{
    ContentRef, Entry, EntryId, EntryKind, Folder, Lookup as _, Node, NodePath, Op, OpBatch,
    ReplicationFactors, TreeWalk, ROOT, STAGED,
};
use pinfold_state::{version, Pin};
use std::collections::BTreeSet;
use std::iter::Peekable;

const MAX_LISTED: usize = 20;
const MAX_LISTED_PATH: usize = 1_024;
const MAX_LINK_TARGET: usize = 4_096;
const UNAVAILABLE: &str = "the source could not provide it";
const ONLY_IN_REMOVED: &str =
    "the source could not provide it, but Removed has its content: restore that to keep it";
const MALFORMED: &str = "it is not a valid file";

/// A folder whose entries are being compared.
struct Level {
    id: EntryId,
    name: String,
    /// The remaining entries of an existing folder. A new folder is staged whole.
    existing: Option<Peekable<TreeWalk>>,
    last_key: Vec<u8>,
    groups: [Option<EntryId>; PlanAction::ALL.len()],
}

pub(super) struct Planner<'a> {
    service: &'a MirrorService,
    holdings: &'a Holdings,
    surveyor: Surveyor<'a>,
    folder: NodePath,
    copies: ReplicationFactors,
    shared: BTreeSet<EntryId>,
    levels: Vec<Level>,
    batch: OpBatch,
    plan: Plan,
}

pub(super) struct Plan {
    pub id: EntryId,
    pub skipped: SkippedEntries,
    pub last_created: i64,
}

impl<'a> Planner<'a> {
    pub async fn stage(
        service: &'a MirrorService,
        holdings: &'a Holdings,
        folder: EntryId,
        index: &Index,
        id: EntryId,
    ) -> Result<Plan> {
        let folder = service.folder(folder)?;
        let files = service.files.view(Principal::board());
        let mut planner = Planner {
            service,
            holdings,
            surveyor: Surveyor::new(service, holdings)?,
            copies: files.copies(&folder),
            folder,
            shared: runtime::unblock(move || files.shared_entries()).await?,
            levels: Vec::new(),
            batch: OpBatch::default(),
            plan: Plan {
                id,
                skipped: SkippedEntries::default(),
                last_created: Timestamp::now().unix_nanos(),
            },
        };
        planner.batch.push([Op::put(STAGED, working_folder(id), true)?]);
        planner.open(ROOT, "", true);
        let mut entries = index.entries(&service.blocks()?);
        let keeps_identities = service.local.tree().speaks(version::SOURCE_IDENTITIES)?;
        while let Some(mut entry) = entries.next().await? {
            entry.identity.take_if(|_| !keeps_identities);
            // Anything deeper is in a folder that was skipped.
            if entry.depth < planner.levels.len() {
                planner.close_levels(entry.depth + 1).await?;
                planner.take(entry).await?;
            }
        }
        planner.close_levels(1).await?;
        service.commit(planner.batch.take()).await.map(|()| planner.plan)
    }

    fn open(&mut self, id: EntryId, name: &str, exists: bool) {
        self.levels.push(Level {
            id,
            name: name.to_owned(),
            existing: exists.then(|| self.service.local.tree().list(id).peekable()),
            last_key: Vec::new(),
            groups: Default::default(),
        });
    }

    fn level(&mut self) -> &mut Level {
        self.levels.last_mut().expect("the top folder is open")
    }

    async fn close_levels(&mut self, left: usize) -> Result<()> {
        while self.levels.len() > left {
            self.remove_until(None).await?;
            self.levels.pop();
        }
        Ok(())
    }

    /// Removes the existing entries before `key`, or all. Returns the one that has the key.
    async fn remove_until(&mut self, key: Option<&[u8]>) -> Result<Option<Node>> {
        let is_due = |found: &Result<(String, Node)>| {
            found.as_ref().ok().zip(key).is_none_or(|((_, node), key)| *node.key <= *key)
        };
        while let Some(found) = self.level().existing.as_mut().and_then(|nodes| nodes.next_if(is_due)) {
            let (_, node) = found?;
            if Some(&*node.key) == key {
                return Ok(Some(node));
            }
            self.add_step(PlanAction::Remove, node.key, Box::new(working_folder(new_id()?)), None).await?;
        }
        Ok(None)
    }

    async fn take(&mut self, mut new: IndexEntry) -> Result<()> {
        let (key, old) = if new.depth == 0 {
            new.name.clone_from(&self.folder.node.name);
            (self.folder.node.key.clone(), Some(self.folder.node.clone()))
        } else {
            let Ok(Name { key, .. }) = Name::new(&new.name) else {
                return self.skip(&new, "no file can have this name");
            };
            if key <= self.level().last_key {
                return self.skip(&new, "another entry has the same name");
            }
            self.level().last_key.clone_from(&key);
            let old = self.remove_until(Some(&key)).await?;
            (key, old)
        };
        let is_same = |old: &Node| match (&new.kind, &old.body) {
            (IndexKind::Folder(_), EntryKind::Folder(_)) => true,
            (IndexKind::File, EntryKind::File) | (IndexKind::Symlink(_), EntryKind::Symlink(_)) => {
                new.content.map(|content| content.cid.0) == old.cid()
            }
            _ => false,
        };
        match old {
            Some(old) if is_same(&old) => self.keep(&new, old).await,
            old => self.put(&new, key, old).await,
        }
    }

    /// An entry without its content.
    fn outline(&mut self, new: &IndexEntry) -> Result<Box<Entry>> {
        let body = match &new.kind {
            &IndexKind::Folder(form) => EntryKind::Folder(Folder { form, ..Folder::default() }),
            IndexKind::Symlink(target) => EntryKind::Symlink(target.clone()),
            IndexKind::File | IndexKind::Unreadable => EntryKind::File,
        };
        // Listings are paginated by time, so every entry gets a distinct one.
        self.plan.last_created += 1;
        let mut entry = Entry::new(new_id()?, &new.name, body, self.plan.last_created);
        entry
            .properties
            .extend(new.identity.map(|identity| (SOURCE_IDENTITY.to_owned(), identity.to_string())));
        Ok(Box::new(Entry { modified: new.modified.unwrap_or(entry.modified), mode: new.mode, ..entry }))
    }

    async fn keep(&mut self, new: &IndexEntry, old: Node) -> Result<()> {
        let mut pin = None;
        if let Some(file) = new.file().filter(|file| self.holdings.lost.contains(&file.cid.0)) {
            match self.surveyor.check_file(file).await?.0 {
                FileState::Whole => pin = self.pin_of(file.cid.0, &new.name)?,
                _ => self.skip(new, UNAVAILABLE)?,
            }
        }
        let modified = new.modified.unwrap_or(old.modified);
        if pin.is_some()
            || new.identity.is_some_and(|identity| identity_at_source(&old) != Some(identity))
            || (modified, new.mode, &new.name) != (old.modified, old.mode, &old.name)
            || old.as_folder().is_some_and(|folder| new.kind != IndexKind::Folder(folder.form))
        {
            let mut attributes = self.outline(new)?;
            attributes.modified = modified;
            self.add_step(PlanAction::SetAttributes, old.key.clone(), attributes, pin).await?;
        }
        if old.is_folder() {
            if new.depth > 0 && new.differs_from(&old) && self.shared.contains(&old.id) {
                self.service.stop_sharing(old.id).await?;
            }
            self.open(old.id, &new.name, true);
        }
        Ok(())
    }

    #[boxed]
    async fn put(&mut self, new: &IndexEntry, key: Vec<u8>, old: Option<Node>) -> Result<()> {
        let (mut entry, mut pin) = (self.outline(new)?, None);
        if !new.is_folder() {
            let Some(file) = new.file() else { return self.skip(new, UNAVAILABLE) };
            let (state, dag_size) = self.surveyor.check_file(file).await?;
            if state == FileState::Incomplete {
                let is_in_removed = self.holdings.only_removed.contains(file.cid.0)?;
                return self.skip(new, if is_in_removed { ONLY_IN_REMOVED } else { UNAVAILABLE });
            }
            pin = self.pin_of(file.cid.0, &new.name)?;
            (entry.content, entry.keeper, entry.size) =
                (Some(ContentRef { dag_size, ..*file }), pin.as_ref().map(|_| file.cid), new.size);
            if let Some(old) = old.filter(|old| !old.is_folder()) {
                if self.continues(new, &file.cid.0, &old)? {
                    (entry.line, entry.copies) = (old.line, old.copies);
                }
            }
            let is_kept = pin.is_some() || car::stored_links(vec![file.cid.0]).is_empty();
            if state == FileState::Malformed
                || !is_kept
                || entry.check().is_err()
                || matches!(&new.kind, IndexKind::Symlink(target) if target.len() > MAX_LINK_TARGET)
            {
                return self.skip(new, MALFORMED);
            }
        }
        let id = entry.id;
        self.add_step(PlanAction::Put, key, entry, pin).await?;
        if new.is_folder() {
            self.open(id, &new.name, false);
        }
        Ok(())
    }

    /// Whether a file is a new version of `old`, and so gets its links, mark and copies. Its content must not have been
    /// moved or copied there from another of the mirror's files.
    fn continues(&self, new: &IndexEntry, content: &Cid, old: &Node) -> Result<bool> {
        if new.differs_from(old) {
            return Ok(false);
        }
        let is_known = self.holdings.had_file(content)? || self.holdings.only_removed.contains(content)?;
        let is_version = |version: &Node| version.cid() == Some(*content);
        Ok(new.size == 0 || !is_known || self.service.local.tree().versions(old.line)?.iter().any(is_version))
    }

    /// The operation that pins a file where its blocks are; `None` if its CID is too long for a pin.
    fn pin_of(&self, file: Cid, name: &str) -> Result<Option<Op>> {
        let ReplicationFactors(replication_min, replication_max) = self.copies;
        let mut pin = Pin { replication_min, replication_max, ..Pin::new(file, Timestamp::now()) };
        if Pin::new(file, pin.timestamp).check().is_err() {
            return Ok(None);
        }
        // The pins of private files have no names.
        pin.name = self.folder.access().map_or_else(|| raw::shown(name), |_| String::new());
        let existing = self.service.local.find(&file)?;
        // A source must neither hide what the cluster shares, nor revive the mark of a removed file.
        let is_shared = |own: &Pin| is_shared_already(own, &self.service.local.tree());
        pin.set_mark((!existing.as_ref().is_some_and(is_shared)).then_some(false));
        if !pin.is_everywhere() {
            let holders =
                self.holdings.holders_of(&file)?.or(existing.as_ref().map(|pin| &pin.allocations[..]));
            pin.allocations = match holders {
                Some(holders @ [_, ..]) => holders.to_vec(),
                _ => self.service.metrics.allocate(&pin, &[], &[])?,
            };
        }
        Ok(Some(Op::Keep(pin.encode())))
    }

    #[boxed]
    async fn add_step(
        &mut self,
        action: PlanAction,
        key: Vec<u8>,
        entry: Box<Entry>,
        pin: Option<Op>,
    ) -> Result<()> {
        let (plan, level, mut ops) = (self.plan.id, self.level(), Vec::from_iter(pin));
        let folder = match &mut level.groups[action as usize] {
            _ if level.existing.is_none() => level.id,
            Some(group) => *group,
            group => {
                let id = *group.insert(new_id()?);
                ops.push(Op::Put {
                    folder: plan,
                    key: action.group_key(level.id),
                    entry: Box::new(working_folder(id)),
                    rebuilds: true,
                });
                id
            }
        };
        ops.push(Op::Put { folder, key, entry, rebuilds: true });
        self.batch.push(ops);
        if self.batch.is_full() {
            self.service.commit(self.batch.take()).await?;
        }
        Ok(())
    }

    /// Leaves whatever the mirror has under this name.
    fn skip(&mut self, entry: &IndexEntry, reason: &str) -> Result<()> {
        let skipped = &mut self.plan.skipped;
        skipped.count += 1;
        if skipped.first.len() < MAX_LISTED {
            let path =
                Vec::from_iter(self.levels.iter().skip(1).map(|level| &*level.name).chain([&*entry.name]))
                    .join("/");
            skipped.first.push((cut(&path, MAX_LISTED_PATH).to_owned(), reason.to_owned()));
        }
        Ok(())
    }
}
