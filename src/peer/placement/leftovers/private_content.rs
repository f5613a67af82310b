//! `private-content.ndjson`: the CIDs that were private in a membership that has ended.
//!
//! Their blocks stay on the board, but the entries and the [hidden garbage](hidden_garbage) that guarded them go with the
//! Raft data. So the next cluster is told to hide them.

use super::list::lines_of;
use crate::placement::PlacementService;
use cid::Cid;
use futures::StreamExt as _;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::json;
use pinfold_base::{durable, lookup};
use pinfold_state::tree::{
    deleted_files, hidden_garbage, is_common, EntryId, Lookup as _, Node, StoredCid, Tree, DISCARDED, LINKED,
    REMOVED, ROOT,
};
use pinfold_state::version;
use pinfold_tracker::fingerprints::{Fingerprint, SortedFingerprints};
use serde::{Deserialize, Serialize};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

const FORMAT: u8 = 1;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PrivateCid {
    format: u8,
    cid: StoredCid,
    /// The pin that kept it, unless it was deleted or unpinned.
    pin: Option<StoredCid>,
}

/// All calls block.
#[derive(Clone)]
pub struct PrivateContentList(PathBuf);

impl PrivateContentList {
    pub fn in_folder(folder: &Path) -> Self {
        PrivateContentList(folder.join("private-content.ndjson"))
    }

    pub(super) fn exists(&self) -> Result<bool> {
        lookup::exists(&self.0)
    }

    /// Adds what is private in a state that is about to be set aside.
    pub fn record(&self, tree: &Tree) -> Result<()> {
        let mut found = deleted(tree).chain(in_restricted_folders(tree)).peekable();
        if found.peek().is_none() {
            return Ok(());
        }
        let common = nodes_below(tree, false).filter_map(|node| node.map(|node| node.cid()).transpose());
        let common: SortedFingerprints = common.map(|cid| Ok(fingerprint(&cid?))).collect::<Result<_>>()?;
        let is_common = |line: &PrivateCid| common.contains(&fingerprint(&line.cid.0));
        let mut all = self.read()?.chain(found).filter(|line| !line.as_ref().is_ok_and(is_common));
        durable::write_private_with(&self.0, |out| {
            let mut out = BufWriter::new(out);
            all.try_for_each(|line| out.write_all(&json::to_vec(&line?)?).context(self.0.display()))?;
            out.flush().context(self.0.display())
        })
    }

    /// Skips damaged lines.
    fn read(&self) -> Result<impl Iterator<Item = Result<PrivateCid>> + Send> {
        let path = self.0.display().to_string();
        let parse = move |line: Result<Vec<u8>>| match serde_json::from_slice(&line?) {
            Ok(PrivateCid { format, .. }) if format > FORMAT => {
                Err(Error::version(format!("{path} was written by a newer pinfold: use that one")))
            }
            parsed => Ok(parsed.ok()),
        };
        Ok(lines_of(&self.0)?.filter_map(move |line| parse(line).transpose()))
    }
}

fn deleted(tree: &Tree) -> impl Iterator<Item = Result<PrivateCid>> + '_ {
    hidden_garbage::all(tree).map(|cid| Ok(PrivateCid { format: FORMAT, cid: StoredCid(cid?), pin: None }))
}

/// Stores know blocks only by their hashes.
fn fingerprint(cid: &Cid) -> Fingerprint {
    Fingerprint::of(cid.hash().digest())
}

fn in_restricted_folders(tree: &Tree) -> impl Iterator<Item = Result<PrivateCid>> + '_ {
    let lines = nodes_below(tree, true).map(|node| described(tree, &node?));
    lines.flat_map(|lines| {
        lines.map_or_else(|error| vec![Err(error)], |lines| lines.into_iter().map(Ok).collect())
    })
}

/// The entries in and below the restricted items, or below the common folders.
fn nodes_below(tree: &Tree, restricted: bool) -> impl Iterator<Item = Result<Node>> + '_ {
    let areas: &[EntryId] = if restricted { &[ROOT, REMOVED, LINKED, DISCARDED] } else { &[ROOT] };
    let tops = areas.iter().flat_map(|area| tree.list(*area)).map(move |top| {
        let (_, top) = top?;
        Ok((is_restricted(tree, &top)? == restricted).then_some(top))
    });
    tops.filter_map(Result::transpose).flat_map(|top: Result<Node>| {
        let below = top.as_ref().ok().map(|top| tree.walk(top.id)).into_iter().flatten();
        [top].into_iter().chain(below.map(|found| Ok(found?.1)))
    })
}

/// The content of a remnant is judged by the entry that has moved.
fn is_restricted(tree: &Tree, top: &Node) -> Result<bool> {
    Ok(match &top.origin {
        _ if top.folder == DISCARDED => hidden_garbage::awaits_purge(tree, top.id)?,
        Some(origin) => top.terms.remnant.is_none() && !is_common(tree.access_at(origin)?.as_ref()),
        None => !is_common(top.access()),
    })
}

/// An entry's content and its preview. Empty files and folders are never private.
fn described(tree: &Tree, node: &Node) -> Result<Vec<PrivateCid>> {
    let pin = node.keeper.map(|keeper| tree.bundle(&keeper.0)).transpose()?.map(|bundle| bundle.pin);
    let content = node.cid().filter(|_| node.size > 0).map(|cid| (StoredCid(cid), pin));
    let all = content.into_iter().chain(node.preview.map(|preview| (preview, None)));
    Ok(all.map(|(cid, pin)| PrivateCid { format: FORMAT, cid, pin }).collect())
}

impl PlacementService {
    /// Whether this cluster has a pin, and itself says who may read each file in it.
    fn knows_all_of(&self, StoredCid(pin): StoredCid) -> Result<bool> {
        Ok(self.local.find(&pin)?.is_some() && !deleted_files::may_be_in(&self.local.tree(), &pin)?)
    }

    /// Hides what this cluster does not know, and deletes the list. Returns false if the cluster cannot do that yet.
    #[boxed]
    pub(super) async fn hide_former_private_content(&self, list: &PrivateContentList) -> Result<bool> {
        if !list.exists()? {
            return Ok(true);
        }
        self.local.consensus.majority().await?;
        if !self.local.tree().speaks(version::HIDDEN_GARBAGE)? {
            return Ok(false);
        }
        let mut lines = runtime::unblocked(list.read()?).chunks(super::PAGE);
        while let Some(page) = lines.next().await {
            let mut unknown = Vec::new();
            for line in page {
                let PrivateCid { cid, pin, .. } = line?;
                if !self.knows_all_of(cid)? && !pin.map_or(Ok(false), |pin| self.knows_all_of(pin))? {
                    unknown.push(cid.0);
                }
            }
            self.hide_garbage(unknown).await?;
        }
        let path = list.0.clone();
        runtime::unblock(move || durable::remove(&path)).await?;
        Ok(true)
    }
}
