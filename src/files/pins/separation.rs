//! Takes private files out of the pin of a common folder, which others must be able to back up whole. They get
//! pins of their own on the same holders, and the next review prunes the folder's. Common copies leave the pin of a
//! removed folder in the same way.

use crate::Files;
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_state::tree::{
    content_fingerprint, deleted_files, has_private_mark, inherits_mark, is_common, pin_of_part, EntryId,
    Lookup as _, NodePath, Op, OpBatch, StoredCid, LINKED, REMOVED, ROOT,
};
use pinfold_state::Pin;
use std::collections::HashSet;

/// What has to leave the pin of a folder.
#[derive(Clone, Copy)]
pub(super) enum Separation {
    /// Everybody sees the pin, and it keeps private files.
    PrivateFiles,
    /// The folder in Removed withholds them from the public network. A split would take its CID, which a restore needs.
    CommonCopies,
}

impl Files {
    /// The fingerprints of a pin's content that none of its common files has. Blocks.
    pub(super) fn private_content_of(&self, pin: &Cid) -> Result<HashSet<u64>> {
        let mut private = HashSet::new();
        for wants_common in [false, true] {
            self.tree.any_user(pin, |path| {
                let is_file = !path.node.is_folder() && path.node.size > 0;
                let counts = is_file && [ROOT, REMOVED].contains(&path.area()) && path.remnant().is_none();
                let Some(cid) = path.node.cid().filter(|_| counts) else { return Ok(false) };
                match (wants_common, is_common(self.tree.access(&path)?.as_ref())) {
                    (false, false) => _ = private.insert(content_fingerprint(&cid)),
                    (true, true) => _ = private.remove(&content_fingerprint(&cid)),
                    _ => {}
                }
                Ok(false)
            })?;
            if private.is_empty() {
                break;
            }
        }
        Ok(private)
    }

    /// The private entries of a pin, or the common ones if those have fewer files. A private copy of a common file
    /// stays, since a hidden pin of its own would hide their CID. Blocks.
    fn smaller_side(&self, pin: &Cid) -> Result<Vec<EntryId>> {
        let content = self.private_content_of(pin)?;
        let (mut common, mut private, mut common_files) = (Vec::new(), Vec::new(), 0);
        self.tree.any_user(pin, |path| {
            let node = &path.node;
            if ![ROOT, REMOVED].contains(&path.area()) {
                return Ok(false);
            }
            if is_common(self.tree.access(&path)?.as_ref()) {
                common.push(node.id);
                common_files += usize::from(!node.is_folder());
            } else if node.is_folder()
                || node.cid().is_some_and(|cid| content.contains(&content_fingerprint(&cid)))
            {
                private.push(node.id);
            }
            Ok(false)
        })?;
        Ok(if common_files < content.len() { common } else { private })
    }

    /// Whether everybody may read an entry in the tree or in a link, and no folder around it has the CID of its pin.
    pub(super) fn is_common_copy(&self, path: &NodePath, pin: &Cid) -> Result<bool> {
        let is_part = [ROOT, LINKED].contains(&path.area()) && !path.has_all_of(pin);
        Ok(is_part && is_common(self.tree.access(path)?.as_ref()))
    }

    /// Blocks.
    fn common_copies(&self, pin: &Cid) -> Result<Vec<EntryId>> {
        let mut copies = Vec::new();
        self.tree.any_user(pin, |path| {
            copies.extend(self.is_common_copy(&path, pin)?.then_some(path.node.id));
            Ok(false)
        })?;
        Ok(copies)
    }

    /// Returns whether any entry has left the pin.
    pub(super) async fn separate(&self, pin: &Pin, separation: Separation) -> Result<bool> {
        let (files, cid, mut batch, mut has_changed) = (self.clone(), pin.cid, OpBatch::default(), false);
        let side = runtime::unblock(move || match separation {
            Separation::PrivateFiles => files.smaller_side(&cid),
            Separation::CommonCopies => files.common_copies(&cid),
        })
        .await?;
        // A restore may have begun to fill a folder since the pin was judged.
        if deleted_files::awaits_entries(&self.tree, &cid)? {
            return Ok(false);
        }
        for id in side {
            let Some(entry) = self.tree.path_to(id)? else { continue };
            let own = self.own_pin_beside(&entry, pin)?;
            if own.is_some() || entry.node.is_folder() {
                let record = own.map(|own| own.encode());
                self.push(&mut batch, vec![Op::PinOwn { id, kept_by: Some(StoredCid(cid)), record }]).await?;
                has_changed = true;
            }
        }
        self.commit(batch.take()).await.map(|()| has_changed)
    }

    /// A pin for a single file, with the holders and any private mark of its folder's pin.
    pub(crate) fn own_pin_beside(&self, file: &NodePath, folder: &Pin) -> Result<Option<Pin>> {
        let Some(own) = self.own_pin(file)? else { return Ok(None) };
        let mut part = Pin { name: own.name, timestamp: own.timestamp, ..pin_of_part(folder, own.cid, "") };
        let is_private = has_private_mark(&self.tree, Some(folder))?
            && inherits_mark(&self.tree, self.service.local.find(&part.cid)?.as_ref())?;
        part.set_mark(is_private.then_some(false));
        Ok(Some(part))
    }
}
