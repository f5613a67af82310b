//! An upload that goes into the file tree: each of its roots becomes a subtree.

use super::listing::UploadItem;
use super::merge_needs::MergeNeeds;
use super::AddOptions;
use crate::compat;
use crate::subtree::own_copies;
use crate::thumbnails::{may_need_thumbnail, MAX_QUEUED_UPLOADS};
use crate::uploads::renewal::make_added;
use crate::{entry_of, new_id, unmarked, FileService, Files, PlacedEntry, QuotaBudget, Subtree, WriteTarget};
use bstr::{BStr, BString, ByteSlice as _};
use pinfold_base::error::Result;
use pinfold_base::input::path::Name;
use pinfold_base::input::raw;
use pinfold_base::types::RenamedPath;
use pinfold_state::public::PublicChange;
use pinfold_state::tree::{EntryId, Lookup as _, StoredCid};
use pinfold_state::{mark_in, Pin};
use std::collections::HashMap;
use std::sync::Arc;

pub(super) struct TreeUpload {
    files: Files,
    target: WriteTarget,
    pub(super) budget: QuotaBudget,
    /// Whether the client gave a number of copies, which the entry then keeps.
    has_copies: bool,
    is_added: bool,
    /// Ids of the folders above the last item, by their paths in the upload.
    folders: HashMap<BString, EntryId>,
    /// The entries of the root that is committed next.
    subtree: Subtree,
    /// The files below that root that may need thumbnails.
    pictures: Vec<EntryId>,
    merge_needs: MergeNeeds,
}

/// An upload path relative to its root. With `wrap`, the empty path is the root.
fn below_root(path: &[u8], wrap: bool) -> &[u8] {
    if wrap {
        path
    } else {
        path.split_once_str("/").unwrap_or_default().1
    }
}

impl TreeUpload {
    /// Applies the target folder's copy settings to `options`. Returns `None` for an upload that is only
    /// pinned.
    pub(super) fn of(
        service: &Arc<FileService>,
        options: &mut AddOptions,
    ) -> Result<Option<Box<TreeUpload>>> {
        let Some((principal, target)) = options.into.take() else { return Ok(None) };
        let files = service.view(principal);
        files.check_upload(options)?;
        let pin = &mut options.pin;
        let inherited = files.pin_options(&target)?;
        let has_copies = (pin.replication_min, pin.replication_max) != (0, 0);
        if !has_copies {
            (pin.replication_min, pin.replication_max) =
                (inherited.replication_min, inherited.replication_max);
        }
        pin.min_boards = inherited.min_boards;
        let budget = files.quota_budget(&target)?;
        let (folders, subtree, pictures) = Default::default();
        let is_added = options.is_added && service.local.has_claims() && files.principal().is_admin();
        Ok(Some(Box::new(TreeUpload {
            files,
            target,
            budget,
            has_copies,
            is_added,
            folders,
            subtree,
            pictures,
            merge_needs: MergeNeeds::default(),
        })))
    }

    /// Rejects an invalid path before the rest is uploaded. The root's name is not checked, since it may be
    /// replaced.
    pub(super) fn check_path(path: &BStr, wrap: bool) -> Result<()> {
        let mut names = below_root(path, wrap).split_str("/").filter(|name| !name.is_empty());
        names.try_for_each(|name| Name::new(&raw::text(name)).map(drop))
    }

    /// The id of a folder. Assigns ids to it and its ancestors as needed.
    fn folder(&mut self, path: &BStr) -> Result<EntryId> {
        if !self.folders.contains_key(path) {
            for end in [0].into_iter().chain(path.find_iter("/")).chain([path.len()]) {
                self.folders.entry(path[..end].into()).or_insert(new_id()?);
            }
        }
        Ok(self.folders[path])
    }

    fn note_merged_file(&mut self, path: &[u8], wrap: bool) -> Result<()> {
        let own_name = || Name::new(&raw::text(path.split_str("/").next().filter(|_| !wrap)?)).ok();
        let Some(name) = self.target.name.clone().or_else(own_name) else { return Ok(()) };
        let Some(mut root) = self.files.tree.child(self.target.folder, &name.key)? else { return Ok(()) };
        root.entry.copies = own_copies(&root).filter(|_| !self.has_copies);
        self.merge_needs.note(&self.files.tree, &root, &raw::text(below_root(path, wrap)))
    }

    /// Adds an item to the next root. A folder comes right after its contents.
    pub(super) async fn note(&mut self, item: &UploadItem, wrap: bool) -> Result<()> {
        let (above, name) = item.split();
        let folder = self.folder(above)?;
        let name = if name.is_empty() { item.dag.cid.to_string() } else { raw::text(name) };
        let mut entry = entry_of(&name, item.body.clone(), &item.dag, item.attributes)?;
        if item.is_folder() {
            entry.id = self.folders.remove(&item.path).unwrap_or(entry.id);
        } else if self.target.merge {
            self.note_merged_file(&item.path, wrap)?;
        }
        if item.is_root {
            (*self.subtree.top, self.subtree.keeper) = (entry, Some(StoredCid(item.dag.cid)));
            return Ok(());
        }
        if may_need_thumbnail(&entry) && self.pictures.len() < MAX_QUEUED_UPLOADS {
            self.pictures.push(entry.id);
        }
        let stored = self.subtree.add(folder, entry).await?;
        if stored != name && self.subtree.renamed.len() < RenamedPath::MAX {
            let from = raw::text(below_root(&item.path, wrap));
            let to = format!("{}{stored}", from.strip_suffix(&name).unwrap_or_default());
            self.subtree.renamed.push(RenamedPath { from, to });
        }
        Ok(())
    }

    /// Commits the next root, whose blocks the holders of `pin` have.
    pub(super) async fn commit(
        &mut self,
        service: &Arc<FileService>,
        mut pin: Pin,
        add: &AddOptions,
    ) -> Result<PlacedEntry> {
        let options = &add.pin;
        let mut subtree = std::mem::take(&mut self.subtree);
        let renamed = std::mem::take(&mut subtree.renamed);
        subtree.top.copies = self.has_copies.then(|| pin.factors());
        let is_named = options.is_named();
        pin.name = self.files.pin_name(
            &self.target,
            if is_named {
                &options.name
            } else {
                self.target.name.as_ref().map_or(&subtree.top.name, |name| &name.text)
            },
        )?;
        let cid = pin.cid;
        let mut ops = Vec::new();
        if self.is_added {
            make_added(&mut subtree.top, &pin, self.files.copies_at(&self.target)?);
            subtree.is_named = is_named;
            pin = unmarked(pin);
        } else if !service.local.has_claims() {
            (pin, ops) = compat::claims::amend_record(
                &service.local,
                &service.pins,
                &self.files,
                &self.target,
                pin,
                options,
                self.has_copies,
            )
            .await?;
        }
        let shortfall = self.merge_needs.shortfall(service);
        let sent_again = std::mem::take(&mut self.merge_needs).meet(service, &mut pin, add).await?;
        ops.extend(self.files.claim_ops(&pin)?);
        let mut placed = self.files.insert_subtree(ops, subtree, &self.target, true).await?;
        placed.shortfall = sent_again.as_ref().and_then(|pending| pending.shortfall).or(shortfall);
        if let Some(pending) = sent_again {
            pending.done();
        }
        self.pictures.extend(may_need_thumbnail(&placed.entry).then_some(placed.entry.id));
        service.thumbnails.queue_uploads(self.pictures.drain(..));
        // The pin's mark covers only this version of a folder, so mark the entry too, unless that would
        // publish files that were not part of the upload.
        if options.is_public() && placed.entry.is_folder() && !placed.has_other_files {
            service.network.change_publicity(PublicChange::MarkEntry(placed.entry.id, true)).await?;
        }
        if placed.entry.terms.claim.added().is_some() {
            service.pins.lift_expiry(cid).await?;
        }
        // If the upload became an ordinary file, no added entry carries the mark, so set it on the pin.
        let mark =
            mark_in(&options.metadata).filter(|_| self.is_added && placed.entry.own_pin() == Some(cid));
        if let Some(mark) = mark
            .filter(|_| service.local.find(&cid).is_ok_and(|pin| pin.is_some_and(|pin| pin.mark().is_none())))
        {
            service.network.change_publicity(PublicChange::MarkPin(StoredCid(cid), mark)).await?;
        }
        let whole = |path: String| format!("{}/{path}", placed.path);
        placed.renamed.extend(
            renamed
                .into_iter()
                .map(|RenamedPath { from, to }| RenamedPath { from: whole(from), to: whole(to) }),
        );
        Ok(placed)
    }
}
