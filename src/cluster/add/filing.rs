//! An upload that goes into the file tree: entries are noted as its files and folders are finished.

use super::AddOptions;
use crate::cluster::files::{entry_of, new_id, Files, Outline, Room, Target};
use crate::cluster::{Cluster, PinOptions};
use crate::error::Result;
use crate::input::raw;
use crate::ipfs::unixfs::{Attributes, Imported};
use crate::state::public::PublicChange;
use crate::state::tree::{Body, Id, Lookup as _, Op, StoredCid};
use crate::state::Pin;
use bstr::{BStr, BString, ByteSlice as _};
use std::collections::{HashMap, VecDeque};

pub(super) struct Filing {
    files: Files,
    target: Target,
    pub(super) room: Room,
    /// Whether the client gave a number of copies, which the entry then keeps.
    has_copies: bool,
    /// Ids and attributes of the folders, by their paths in the upload.
    folders: HashMap<BString, (Id, Attributes)>,
    /// By the name of their root.
    growing: HashMap<BString, Outline>,
    /// In the order of the upload's roots.
    finished: VecDeque<Outline>,
}

impl Filing {
    /// Gives the options their folder's number of copies. `None` for an upload that is only pinned.
    pub(super) fn of(cluster: &Cluster, options: &mut AddOptions) -> Result<Option<Box<Filing>>> {
        let Some((viewer, target)) = options.into.take() else { return Ok(None) };
        let (files, pin) = (cluster.files(viewer), &mut options.pin);
        let (inherited, has_copies) =
            (files.pin_options(&target)?, (pin.replication_min, pin.replication_max) != (0, 0));
        if !has_copies {
            (pin.replication_min, pin.replication_max) =
                (inherited.replication_min, inherited.replication_max);
        }
        let room = files.room(&target)?;
        let (folders, growing, finished) = Default::default();
        Ok(Some(Box::new(Filing { files, target, room, has_copies, folders, growing, finished })))
    }

    /// The id and attributes of a folder. Those above it get theirs first.
    pub(super) fn folder(&mut self, path: &BStr) -> Result<&mut (Id, Attributes)> {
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
        body: Body,
        done: &Imported,
        about: Attributes,
    ) -> Result<()> {
        let (above, name) = path.rsplit_once_str("/").unwrap_or((b"", path));
        let root: BString = path.split_str("/").next().filter(|_| !wrap).unwrap_or_default().into();
        let folder = self.folder(above.into())?.0;
        let own = matches!(body, Body::Folder(_)).then(|| self.folder(path).copied()).transpose()?;
        let name = if name.is_empty() { done.cid.to_string() } else { raw::text(name) };
        let mut entry = entry_of(&name, body, done, own.map_or(about, |(_, about)| about))?;
        entry.id = own.map_or(entry.id, |(id, _)| id);
        if *path != root {
            return self.growing.entry(root).or_default().add(folder, entry);
        }
        let mut outline = own.and_then(|_| self.growing.remove(&root)).unwrap_or_default();
        (*outline.top, outline.keeper) = (entry, Some(StoredCid(done.cid)));
        self.finished.push_back(outline);
        Ok(())
    }

    /// Commits the next root, whose blocks the holders of `pin` have; its path in the tree.
    pub(super) async fn commit(
        &mut self,
        cluster: &Cluster,
        mut pin: Pin,
        options: &PinOptions,
    ) -> Result<String> {
        let mut outline = self.finished.pop_front().unwrap_or_default();
        outline.top.copies = self.has_copies.then(|| pin.factors());
        let is_named = !options.name.is_empty() && !options.keep.name;
        pin.name = self.files.pin_name(
            &self.target,
            if is_named {
                &options.name
            } else {
                self.target.name.as_ref().map_or(&outline.top.name, |name| &name.text)
            },
        )?;
        // What the client says about a pin also applies to one that exists, and what it leaves open stays.
        let mut ops = Vec::new();
        if let Some(old) = cluster.find(&pin.cid)?.filter(|old| self.files.shows(old)) {
            let (tree, key) = (cluster.tree(), self.target.name.as_ref().map_or(&[][..], |name| &name.key));
            let is_known = !old.is_only_filed()
                || tree.child(self.target.folder, key)?.is_some_and(|there| there.cid() == Some(pin.cid));
            let keeps_copies = is_known && options.keep.replication_min && old.factors() != pin.factors();
            if is_named
                || self.has_copies
                || keeps_copies
                || !options.metadata.is_empty()
                || !old.expire_at.is_zero()
            {
                ops.extend(old.only_requested.then_some(Op::TakeOver(StoredCid(pin.cid), 0)));
                ops.push(Op::Review);
                pin = Box::pin(cluster.pin_uploaded(pin, options.keep)).await?;
            }
        }
        ops.extend(self.files.keeping(&pin)?);
        // The pin's mark covers only this version of a folder.
        let folder = Some(outline.top.id).filter(|_| outline.top.is_folder() && options.is_public());
        let placed = Box::pin(self.files.graft(ops, outline, &self.target, true)).await?;
        if let Some(folder) = folder {
            cluster.change_publicity(PublicChange::MarkEntry(folder, true)).await?;
        }
        Ok(placed.path)
    }
}
