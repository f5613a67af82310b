//! Taking private files out of the pin of a common folder: whoever sees a pin can have all of its content. They get
//! pins of their own on the same holders, and the next review prunes the folder's.

use crate::Files;
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_state::tree::{
    content_fingerprint, EntryId, Lookup as _, NodePath, Op, OpBatch, ReplicationFactors, StoredCid, Viewer,
    REMOVED, ROOT,
};
use pinfold_state::Pin;
use std::collections::HashSet;

impl Files {
    /// Whether a pin has content that none of its common files has. Blocks.
    pub(super) fn keeps_private_files(&self, pin: &Cid) -> Result<bool> {
        let mut hidden = HashSet::new();
        for wants_visible in [false, true] {
            self.tree.any_user(pin, |path| {
                let is_file = !path.node.is_folder() && path.node.size > 0;
                let counts = is_file && [ROOT, REMOVED].contains(&path.area()) && path.remnant().is_none();
                let Some(cid) = path.node.cid().filter(|_| counts) else { return Ok(false) };
                match (wants_visible, Viewer::Other.sees(self.tree.access(&path)?.as_ref())) {
                    (false, false) => _ = hidden.insert(content_fingerprint(&cid)),
                    (true, true) => _ = hidden.remove(&content_fingerprint(&cid)),
                    _ => {}
                }
                Ok(false)
            })?;
            if hidden.is_empty() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The private entries of a pin, or the common ones if those are fewer. Blocks.
    fn smaller_side(&self, pin: &Cid) -> Result<Vec<EntryId>> {
        let (mut common, mut private) = (Vec::new(), Vec::new());
        self.tree.any_user(pin, |path| {
            if [ROOT, REMOVED].contains(&path.area()) {
                let is_common = Viewer::Other.sees(self.tree.access(&path)?.as_ref());
                if is_common { &mut common } else { &mut private }.push(path.node.id);
            }
            Ok(false)
        })?;
        Ok(if common.len() < private.len() { common } else { private })
    }

    pub(super) async fn separate_private(&self, pin: &Pin) -> Result<()> {
        let (files, cid, mut batch) = (self.clone(), pin.cid, OpBatch::default());
        for id in runtime::unblock(move || files.smaller_side(&cid)).await? {
            let Some(entry) = self.tree.path_to(id)? else { continue };
            let own = self.own_pin_beside(&entry, pin)?;
            if own.is_some() || entry.node.is_folder() {
                let record = own.map(|own| own.encode());
                self.push(&mut batch, vec![Op::PinOwn { id, kept_by: Some(StoredCid(cid)), record }]).await?;
            }
        }
        self.commit(batch.take()).await
    }

    /// A pin for a single file, on the holders of its folder's pin.
    pub(crate) fn own_pin_beside(&self, file: &NodePath, folder: &Pin) -> Result<Option<Pin>> {
        let ReplicationFactors(replication_min, replication_max) = folder.factors();
        let beside =
            |own| Pin { replication_min, replication_max, allocations: folder.allocations.clone(), ..own };
        Ok(self.own_pin(file)?.map(beside))
    }
}
