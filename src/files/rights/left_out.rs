//! A restore or an import keeps an added folder as a whole, and hides its private files only until it ends. Those that have
//! got no entry by then become [hidden garbage](hidden_garbage).

use super::linking::EntryWalk;
use crate::Files;
use cid::Cid;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::{Error, Result};
use pinfold_state::tree::{
    content_fingerprint, hidden_garbage, Lookup as _, NodePath, Op, OpBatch, RestoreLookup as _, StoredCid,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The fingerprints of the entries that a pin keeps, each with whether it is a folder.
type KeptEntries = BTreeMap<u64, bool>;

/// Entries of an added folder that a restore has sent, but does not bring back.
#[derive(Serialize, Deserialize)]
pub struct LeftOutFiles {
    pub pin: StoredCid,
    pub cids: Vec<StoredCid>,
}

/// The entries of the pins that one request has named so far.
#[derive(Default)]
pub(crate) struct KeptByPin(HashMap<Cid, KeptEntries>);

impl Files {
    /// Hides those of the named files that are private and have no entry. This reads no block, so a failing disk cannot open them.
    #[boxed]
    pub(crate) async fn hide_named_files(&self, named: LeftOutFiles, known: &mut KeptByPin) -> Result<()> {
        let (files, pin) = (self.clone(), named.pin.0);
        let kept = known.0.remove(&pin);
        let (kept, ops) = runtime::unblock(move || {
            let kept = kept.map_or_else(|| files.kept_entries(&pin), Ok)?;
            let (_, ops) = files.sort_left_out(named.cids.into_iter().map(|cid| cid.0).collect(), &kept)?;
            Ok::<_, Error>((kept, ops))
        })
        .await?;
        known.0.insert(pin, kept);
        let mut batch = OpBatch::default();
        for op in ops {
            self.push(&mut batch, vec![op]).await?;
        }
        self.commit(batch.take()).await
    }

    /// Call this before a restore releases a pin, unless an entry has all of it. It finds the files that no
    /// command has named, as after a stop. A folder that cannot be read is only logged, or its restore could never end.
    #[boxed]
    pub(crate) async fn hide_left_out_files(&self, pin: Cid, batch: &mut OpBatch) -> Result<()> {
        if !self.tree.has_restored_private_files(&pin)? {
            return Ok(());
        }
        let log_failure = |error: Error| {
            log::warn!(target: "cluster", "cannot hide the private files that a restore has left in {pin}: {error}");
        };
        let Ok(blocks) = self.blocks().map_err(log_failure) else { return Ok(()) };
        let (blocks, files) = (self.service.placement.only_stored(blocks), self.clone());
        let kept = Arc::new(runtime::unblock(move || files.kept_entries(&pin)).await?);
        let (mut walk, mut unread) = (EntryWalk::new(&*blocks), vec![pin]);
        loop {
            let step = async {
                walk.descend(unread).await?;
                walk.next().await
            };
            let Ok(Some(links)) = step.await.map_err(log_failure) else { return Ok(()) };
            let (files, kept) = (self.clone(), kept.clone());
            let (inner, ops) = runtime::unblock(move || files.sort_left_out(links, &kept)).await?;
            unread = inner;
            for op in ops {
                self.push(batch, vec![op]).await?;
            }
        }
    }

    /// Blocks.
    fn kept_entries(&self, pin: &Cid) -> Result<KeptEntries> {
        let mut kept = KeptEntries::new();
        self.tree.any_user(pin, |path| {
            kept.extend(path.node.cid().map(|cid| (content_fingerprint(&cid), path.node.is_folder())));
            Ok(false)
        })?;
        Ok(kept)
    }

    /// Returns the links that may lead to more, and the operations that hide the private ones without an entry. Blocks.
    fn sort_left_out(&self, links: Vec<Cid>, kept: &KeptEntries) -> Result<(Vec<Cid>, Vec<Op>)> {
        let (mut inner, mut ops) = (Vec::new(), Vec::new());
        for cid in links {
            match kept.get(&content_fingerprint(&cid)) {
                // A half-restored folder has its CID too.
                Some(is_folder) => inner.extend(is_folder.then_some(cid)),
                None if self.is_file_elsewhere(&cid)? => {}
                None => {
                    inner.push(cid);
                    ops.extend(hidden_garbage::hiding_left_out(&self.tree, cid)?);
                }
            }
        }
        Ok((inner, ops))
    }

    /// Whether a file with a pin of its own has this content, or a private one in another added folder. Blocks.
    fn is_file_elsewhere(&self, cid: &Cid) -> Result<bool> {
        let is_it = |path: NodePath| !path.node.is_folder() && path.node.cid() == Some(*cid);
        for id in self.bundled_with(cid)? {
            if self.tree.path_to(id)?.is_some_and(is_it) {
                return Ok(true);
            }
        }
        self.tree.any_user(cid, |path| Ok(is_it(path)))
    }
}
