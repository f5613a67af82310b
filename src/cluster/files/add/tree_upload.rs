//! An upload that goes into the file tree: entries are noted as its files and folders are finished.

use super::AddOptions;
use crate::files::renewal::make_added;
use crate::files::{
    entry_of, new_id, unmarked, FileService, Files, PlacedEntry, QuotaBudget, Subtree, WriteTarget,
};
use crate::PinOptions;
use bstr::{BStr, BString, ByteSlice as _};
use pinfold_base::error::Result;
use pinfold_base::input::raw;
use pinfold_base::types::RenamedPath;
use pinfold_ipfs::unixfs::{Attributes, ImportedDag};
use pinfold_state::public::PublicChange;
use pinfold_state::tree::{EntryId, EntryKind, Lookup as _, Op, StoredCid};
use pinfold_state::{mark_in, Pin};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

pub(super) struct TreeUpload {
    files: Files,
    target: WriteTarget,
    pub(super) budget: QuotaBudget,
    /// Whether the client gave a number of copies, which the entry then keeps.
    has_copies: bool,
    is_added: bool,
    /// Ids and attributes of the folders, by their paths in the upload.
    folders: HashMap<BString, (EntryId, Attributes)>,
    /// By the name of their root.
    growing: HashMap<BString, Subtree>,
    /// In the order of the upload's roots.
    finished: VecDeque<Subtree>,
}

impl TreeUpload {
    /// Gives the options their folder's number of copies. `None` for an upload that is only pinned.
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
        let room = files.quota_budget(&target)?;
        let (folders, growing, finished) = Default::default();
        let is_added = options.is_added && service.local.has_claims() && files.principal().is_admin();
        Ok(Some(Box::new(TreeUpload {
            files,
            target,
            budget: room,
            has_copies,
            is_added,
            folders,
            growing,
            finished,
        })))
    }

    /// The id and attributes of a folder. Those above it get theirs first.
    pub(super) fn folder(&mut self, path: &BStr) -> Result<&mut (EntryId, Attributes)> {
        if !self.folders.contains_key(path) {
            for end in [0].into_iter().chain(path.find_iter("/")).chain([path.len()]) {
                let id = new_id()?;
                self.folders.entry(path[..end].into()).or_insert((id, Attributes::default()));
            }
        }
        Ok(self.folders.entry(path.into()).or_default())
    }

    /// Notes something finished. With `wrap`, the empty path is the only root.
    pub(super) fn note(
        &mut self,
        path: &BStr,
        wrap: bool,
        body: EntryKind,
        done: &ImportedDag,
        about: Attributes,
    ) -> Result<()> {
        let (above, name) = path.rsplit_once_str("/").unwrap_or((b"", path));
        let root: BString = path.split_str("/").next().filter(|_| !wrap).unwrap_or_default().into();
        let folder = self.folder(above.into())?.0;
        let own = matches!(body, EntryKind::Folder(_)).then(|| self.folder(path).copied()).transpose()?;
        let name = if name.is_empty() { done.cid.to_string() } else { raw::text(name) };
        let mut entry = entry_of(&name, body, done, own.map_or(about, |(_, about)| about))?;
        entry.id = own.map_or(entry.id, |(id, _)| id);
        if *path != root {
            let inside = &path[if wrap { 0 } else { root.len() + 1 }..];
            let subtree = self.growing.entry(root).or_default();
            let stored = subtree.add(folder, entry)?;
            if stored != name && subtree.renamed.len() < RenamedPath::MAX {
                let from = raw::text(inside);
                let to = format!("{}{stored}", from.strip_suffix(&name).unwrap_or_default());
                subtree.renamed.push(RenamedPath { from, to });
            }
            return Ok(());
        }
        let mut subtree = own.and_then(|_| self.growing.remove(&root)).unwrap_or_default();
        (*subtree.top, subtree.keeper) = (entry, Some(StoredCid(done.cid)));
        self.finished.push_back(subtree);
        Ok(())
    }

    /// Commits the next root, whose blocks the holders of `pin` have.
    pub(super) async fn commit(
        &mut self,
        service: &FileService,
        mut pin: Pin,
        options: &PinOptions,
    ) -> Result<PlacedEntry> {
        let mut subtree = self.finished.pop_front().unwrap_or_default();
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
            (pin, ops) = self.amend_record(service, pin, options, is_named).await?;
        }
        ops.extend(self.files.claim_ops(&pin)?);
        let mut placed = Box::pin(self.files.insert_subtree(ops, subtree, &self.target, true)).await?;
        // The pin's mark covers only this version of a folder. Nobody has asked to publish other files in it.
        if options.is_public() && placed.entry.is_folder() && !placed.has_other_files {
            service.network.change_publicity(PublicChange::MarkEntry(placed.entry.id, true)).await?;
        }
        if placed.entry.terms.claim.added().is_some() {
            service.pins.lift_expiry(cid).await?;
        }
        // Where it has become an ordinary file, there is no added entry to carry the mark.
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

    /// In a cluster without claims, applies what the client says about a pin to one that exists; what it leaves open stays.
    async fn amend_record(
        &self,
        service: &FileService,
        pin: Pin,
        options: &PinOptions,
        is_named: bool,
    ) -> Result<(Pin, Vec<Op>)> {
        let Some(old) = service.local.find(&pin.cid)?.filter(|old| self.files.shows(old)) else {
            return Ok((pin, Vec::new()));
        };
        let key = self.target.name.as_ref().map_or(&[][..], |name| &name.key);
        let is_known = !old.is_only_filed()
            || service
                .local
                .tree()
                .child(self.target.folder, key)?
                .is_some_and(|there| there.cid() == Some(pin.cid));
        let keeps_copies = is_known && options.keep.replication_min && old.factors() != pin.factors();
        let says_more = is_named || self.has_copies || !options.metadata.is_empty();
        if !says_more && !keeps_copies && old.expire_at.is_zero() {
            return Ok((pin, Vec::new()));
        }
        let take_over = old.only_requested.then_some(Op::TakeOver(StoredCid(pin.cid), 0));
        let pin = Box::pin(service.pins.pin_uploaded(pin, options.keep)).await?;
        Ok((pin, take_over.into_iter().chain([Op::Review]).collect()))
    }
}
