//! Marks the stored blocks of content that the cluster keeps but this node has not pinned.
//!
//! The tracker may not have pinned it yet, a power cut may have lost the pin, only part may have arrived, or
//! it may be allocated to other peers. In each case these blocks can be the last copies, so they are removed
//! only if the [`ReleaseGuard`] agrees. The guard is asked only about roots that have blocks to lose here.

use super::{follow, repaired, PartialContent};
use crate::embedded::blocks::{BlockStore, Durability};
use crate::embedded::node::Node;
use crate::embedded::walk::DagWalk;
use crate::unixfs::hash::RAW;
use crate::{FilePage, ReleaseGuard, WantedContent, WantedRoot, WantedWhere};
use cid::Cid;
use futures::StreamExt as _;
use pinfold_base::error::{Kind, Result};
use pinfold_base::runtime;
use pinfold_base::types::PinMode;
use std::sync::Arc;

/// Roots that are looked up at once.
const PIN_PAGE: usize = 1_000;

struct Marker<'a> {
    node: &'a Node,
    wanted: Arc<dyn WantedContent>,
    partial: PartialContent,
    is_after_damage: bool,
    /// No content so far shows any sign of that damage.
    has_recovered: bool,
}

/// Adds to `live` what must stay without a pin. Also returns the guard that was consulted.
pub(super) async fn mark(
    node: &Node,
    wanted: Option<Arc<dyn WantedContent>>,
    partial: PartialContent,
    mut live: DagWalk,
) -> Result<(DagWalk, Option<Box<dyn ReleaseGuard>>)> {
    let Some(wanted) = wanted else { return Ok((live, None)) };
    let is_after_damage = has_seen_damage(&node.store).await?;
    let (roots, mut guard) = wanted.wanted().await?;
    let mut marker = Marker { node, wanted, partial, is_after_damage, has_recovered: true };
    let mut pages = roots.chunks(PIN_PAGE);
    while let Some(page) = pages.next().await {
        let mut droppable = Vec::new();
        for root in node.blocking(move |node| without_pin(node, page)).await? {
            let is_marked;
            (live, is_marked) = marker.mark_if_held(live, root).await?;
            if !is_marked && root.place != WantedWhere::Cache {
                droppable.push(root);
            }
        }
        (live, droppable) = marker.with_blocks_to_lose(live, droppable).await?;
        if droppable.is_empty() {
            continue;
        }
        for root in guard.must_stay(droppable).await? {
            live = marker.mark_all(live, root).await?;
            // The guard may agree later, without any change in this store.
            node.note_garbage();
        }
    }
    if marker.is_after_damage && marker.has_recovered {
        node.store.note_recovered().await?;
    }
    Ok((live, Some(guard)))
}

/// Leaves out the roots that the node holds by a pin. Pins that are allocated elsewhere can go at any moment,
/// so they do not count.
fn without_pin(node: &Node, roots: Vec<Result<WantedRoot>>) -> Result<Vec<WantedRoot>> {
    let mut unpinned = Vec::new();
    for root in roots {
        let root = root?;
        let is_pinned = root.place != WantedWhere::Elsewhere && node.pins.covers(&root.cid, root.mode)?;
        if !is_pinned {
            unpinned.push(root);
        }
    }
    Ok(unpinned)
}

impl Marker<'_> {
    /// Marks a root if it must stay regardless of the guard. Returns whether it did.
    async fn mark_if_held(&mut self, mut live: DagWalk, root: WantedRoot) -> Result<(DagWalk, bool)> {
        let store = &self.node.store;
        if root.place == WantedWhere::Elsewhere {
            return Ok((live, false));
        }
        if root.mode == PinMode::Direct {
            return Ok((self.mark_all(live, root).await?, true));
        }
        if !self.is_after_damage {
            live.attempt();
            let is_whole;
            (live, is_whole) = reach_present(store, live, root.cid, Vec::new()).await?;
            // This very walk may have found the damage.
            self.is_after_damage = !is_whole && has_seen_damage(store).await?;
            let stays = is_whole || self.partial == PartialContent::Keep && !self.is_after_damage;
            live.decide(stays);
            if !stays && !self.is_after_damage {
                return Ok((live, false));
            }
        }
        if self.is_after_damage {
            let is_damaged;
            (live, is_damaged) = reach_remains(store, live, root.cid, &*self.wanted).await?;
            self.has_recovered &= !is_damaged;
        }
        Ok((self.mark_all(live, root).await?, true))
    }

    /// Marks every stored block of a root, including files that are cut off from it by a missing folder
    /// block.
    async fn mark_all(&self, mut live: DagWalk, root: WantedRoot) -> Result<DagWalk> {
        if root.mode == PinMode::Direct {
            live.mark(&Cid::new_v1(RAW, *root.cid.hash()));
            return Ok(live);
        }
        let mut page = None;
        loop {
            let wanted = self.wanted.clone();
            let FilePage { files, next } = runtime::unblock(move || wanted.files(&root.cid, page)).await?;
            (live, _) = reach_present(&self.node.store, live, root.cid, files).await?;
            page = next;
            if page.is_none() {
                return Ok(live);
            }
        }
    }

    async fn with_blocks_to_lose(
        &self,
        live: DagWalk,
        roots: Vec<WantedRoot>,
    ) -> Result<(DagWalk, Vec<WantedRoot>)> {
        let (store, wanted) = (self.node.store.clone(), self.wanted.clone());
        runtime::unblock(move || {
            let mut found = Vec::new();
            for root in roots {
                if has_unmarked_block(&store, &*wanted, &live, root.cid)? {
                    found.push(root);
                }
            }
            Ok((live, found))
        })
        .await
    }
}

/// Whether the first block of a root, or of one of its files, is here and about to be collected, or has been
/// lost here. Reads only the index.
fn has_unmarked_block(
    store: &BlockStore,
    wanted: &dyn WantedContent,
    live: &DagWalk,
    root: Cid,
) -> Result<bool> {
    let mut page = None;
    loop {
        let FilePage { files, next } = wanted.files(&root, page)?;
        for cid in [root].iter().chain(&files) {
            if live.is_here_unvisited(store, cid)? || store.losses().count() > 0 && store.is_lost(cid)? {
                return Ok(true);
            }
        }
        page = next;
        if page.is_none() {
            return Ok(false);
        }
    }
}

/// Marks the stored blocks of unpinned content. Returns whether damage may have left it incomplete.
async fn reach_remains(
    store: &BlockStore,
    mut live: DagWalk,
    root: Cid,
    wanted: &dyn WantedContent,
) -> Result<(DagWalk, bool)> {
    let (mut is_damaged, was_whole, reader) = (false, wanted.was_whole(&root).await?, store.clone());
    let may_be_unlisted = was_whole && runtime::unblock(move || reader.may_have_unlisted_losses()).await?;
    live.begin(root);
    loop {
        let (walk, missing) = follow(store, live).await;
        live = walk;
        let cid = match missing {
            Ok(Some(cid)) => cid,
            Ok(None) => return Ok((live, is_damaged)),
            // The DAG is malformed or too wide, so it could never have been pinned.
            Err(error) if !matches!(error.kind(), Kind::Io | Kind::Unavailable) => continue,
            Err(error) => return Err(error),
        };
        let (is_lost, may_hide) = judge_missing(store, cid).await?;
        // A root that was never here is no sign of damage.
        is_damaged |= is_lost || was_whole || cid != root;
        if may_hide && (is_lost || may_be_unlisted) {
            live.arrived(&cid, &repaired(store, cid, root, "collected").await?)?;
        }
    }
}

/// Whether a block that a walk has missed was here, and whether it may link to others.
async fn judge_missing(store: &BlockStore, cid: Cid) -> Result<(bool, bool)> {
    let reader = store.clone();
    runtime::unblock(move || Ok((reader.was_here(&cid)?, reader.may_hide_blocks(&cid)?))).await
}

/// Marks the stored blocks below a root and its files. Returns whether their DAGs are complete.
async fn reach_present(
    store: &BlockStore,
    mut live: DagWalk,
    root: Cid,
    files: Vec<Cid>,
) -> Result<(DagWalk, bool)> {
    let mut is_whole = true;
    files.into_iter().chain([root]).for_each(|cid| live.begin(cid));
    loop {
        let (walk, missing) = follow(store, live).await;
        live = walk;
        match missing {
            Ok(None) => return Ok((live, is_whole)),
            Err(error) if matches!(error.kind(), Kind::Io | Kind::Unavailable) => return Err(error),
            Ok(Some(cid)) if judge_missing(store, cid).await? == (true, true) => {
                live.arrived(&cid, &repaired(store, cid, root, "collected").await?)?
            }
            // A block is missing, or the DAG is one that could never have been pinned.
            _ => is_whole = false,
        }
    }
}

async fn has_seen_damage(store: &BlockStore) -> Result<bool> {
    // An empty put is a barrier: once it returns, the writer has recorded the damage that readers reported.
    store.put(Vec::new(), Durability::Written).await?;
    let reader = store.clone();
    runtime::unblock(move || reader.is_after_damage()).await
}
