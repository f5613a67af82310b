//! The leader verifies that every entry has a pin which covers its content, and gives those that lack one a
//! pin of their own. Content that no board has any more is then reported as lost, like the content of any
//! other pin.
//!
//! Every scrub asks for a check, and so does the upgrade to the first cluster version that supports the
//! check. A check reads each entry once or twice, and the folder blocks of added folders that have changed,
//! but no file.

use crate::Files;
use cid::Cid;
use futures::TryStreamExt as _;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::input::raw;
use pinfold_base::runtime;
use pinfold_ipfs::unixfs;
use pinfold_state::tree::{
    Entry, EntryId, LeaderNote, Lookup as _, Node, NodePath, Op, OpBatch, ReplicationFactors, StoredCid,
    LINKED, REMOVED, ROOT,
};
use pinfold_state::{Pin, PinMode};
use std::collections::BTreeSet;

impl Files {
    /// Checks all entries, if that has been asked for.
    pub(crate) async fn check_claims(&self) -> Result<()> {
        let Some(asked) = self.tree.note(LeaderNote::Check)? else { return Ok(()) };
        let mut batch = OpBatch::default();
        let mut folder_pins = BTreeSet::new();
        for area in [ROOT, REMOVED, LINKED] {
            let files = self.clone();
            let nodes = self.tree.walk(area).only(|node| !node.terms.claim.is_unpinned());
            let mut nodes = runtime::unblocked(
                nodes.map(move |found| found.and_then(|(_, node)| Ok((files.kept_by(&node)?, node)))),
            );
            while let Some((kept_by, node)) = nodes.try_next().await? {
                match kept_by {
                    Some(pin) if node.cid() != Some(pin) => drop(folder_pins.insert(pin)),
                    None if node.keeper.is_some() || needs_pin(&node) => {
                        self.mend(&mut batch, node.id, None).await?
                    }
                    _ => {}
                }
            }
        }
        self.commit(batch.take()).await?;
        for pin in folder_pins {
            Box::pin(self.check_folder_pin(pin)).await?;
        }
        self.commit(vec![Op::Note { note: LeaderNote::Check, from: Some(asked), to: None }]).await
    }

    /// The pin that keeps an entry, if the pin exists and keeps more than its root block.
    pub(crate) fn kept_by(&self, node: &Node) -> Result<Option<Cid>> {
        Ok(self.keeper_of(node)?.filter(|pin| pin.mode == PinMode::Recursive).map(|pin| pin.cid))
    }

    /// Repairs entries that rely on a folder's pin although the pin does not contain them.
    async fn check_folder_pin(&self, pin: Cid) -> Result<()> {
        let mut last = Vec::new();
        // Repeat, because missing entries inside a subfolder show up only after that subfolder is repaired.
        loop {
            let needed = self.needed(pin).await?;
            let absent = match unixfs::absent(&*self.blocks()?, pin, needed).await {
                Ok(absent) if absent.is_empty() => return Ok(()),
                Ok(absent) => absent,
                // The folder is reported as lost or at risk, and the next check tries again.
                Err(error) => {
                    log::warn!(target: "cluster", "cannot check the files of the folder {pin}: {error}");
                    return Ok(());
                }
            };
            let files = self.clone();
            let ids = runtime::unblock(move || {
                let mut ids = Vec::new();
                let note = |path: NodePath| {
                    let is_absent = path.node.cid().is_some_and(|cid| absent.contains(&cid));
                    if is_absent && path.is_promised() && files.kept_by(&path.node)? == Some(pin) {
                        ids.push(path.node.id);
                    }
                    Ok(false)
                };
                files.tree.any_user(&pin, note).map(|_| ids)
            });
            let ids = ids.await?;
            if ids.is_empty() || ids == last {
                return Ok(());
            }
            let mut batch = OpBatch::default();
            for id in &ids {
                self.mend(&mut batch, *id, Some(pin)).await?;
            }
            self.commit(batch.take()).await?;
            last = ids;
        }
    }

    async fn mend(&self, batch: &mut OpBatch, id: EntryId, kept_by: Option<Cid>) -> Result<()> {
        let Some(path) = self.tree.path_to(id)?.filter(NodePath::is_promised) else { return Ok(()) };
        let record = match self.own_pin(&path)? {
            Some(pin) => {
                // If too few boards are available, allocate to all of them. The leader trims the list later.
                let on_all = || Pin { allocations: self.service.local.holder_ids(), ..pin.clone() };
                Some(
                    Box::pin(self.placed_with_content(pin.clone()))
                        .await
                        .unwrap_or_else(|_| on_all())
                        .encode(),
                )
            }
            None if path.node.is_folder() => None,
            None => return Ok(()),
        };
        log::warn!(target: "cluster", "no pin covers the entry {id:016x}: giving it one");
        self.push(batch, vec![Op::PinOwn { id, kept_by: kept_by.map(StoredCid), record }]).await
    }

    /// An unallocated pin for a single file.
    pub(crate) fn own_pin(&self, file: &NodePath) -> Result<Option<Pin>> {
        let Some(cid) = file.node.cid().filter(|_| !file.node.is_folder() && needs_pin(&file.node)) else {
            return Ok(None);
        };
        let ReplicationFactors(replication_min, replication_max) = self.copies(file);
        // The pins of private files have no names.
        let name =
            if self.tree.access(file)?.is_some() { String::new() } else { raw::shown(&file.node.name) };
        Ok(Some(Pin { name, replication_min, replication_max, ..Pin::new(cid, Timestamp::now()) }))
    }
}

/// Whether an entry has content that needs a pin. A CID that is too long to pin holds its content inline.
pub(crate) fn needs_pin(entry: &Entry) -> bool {
    entry.cid().is_some_and(|cid| Pin::new(cid, Timestamp::ZERO).check().is_ok())
}
