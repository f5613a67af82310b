//! Files that have no copy, or too few, by path.
//!
//! Copies are counted per pin, but one pin may keep a whole folder, and a lost block affects few of its
//! files. So for a pin that lacks copies, its holders are asked which of its files they have complete.

use super::HealthService;
use crate::Principal;
use cid::Cid;
use futures::future::join_all;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime::{self, boxed};
use pinfold_net::rpc::Method;
use pinfold_peer::placement::copies::{CopyCounts, CopyVerdict};
use pinfold_peer::rpc::{cid_of, Handlers};
use pinfold_peer::PEER_TIMEOUT;
use pinfold_state::tree::{EntryId, Lookup as _, NodePath, Viewer, REMOVED, ROOT};
use pinfold_state::{Pin, PinMode};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// How many entries are read and checked per batch.
const BATCH_SIZE: usize = 64;

/// Given a pin and some of its files, returns which of the files the callee has in full.
const HAS_FILES: Method<(Vec<u8>, Vec<Vec<u8>>), Vec<bool>> =
    Method::of_members("cluster.has_files", PEER_TIMEOUT);

pub(crate) fn answers(calls: &Handlers<'_, HealthService>) {
    calls.one(&HAS_FILES, |service, _, (pin, files)| Box::pin(service.has_files(pin, files)));
}

/// A line of `GET /health/files`: a file, or a pin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileAtRisk {
    /// Empty for a pin.
    pub path: String,
    /// The name of a pin.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    pub cid: String,
    /// Whole copies on boards that can be reached.
    pub copies: usize,
    pub wanted: usize,
    /// Whether it is in Removed. `path` is then where it was.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub removed: bool,
    /// Its id for `/removed/ID`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed_id: Option<String>,
}

/// What to list.
#[derive(Clone)]
pub struct RiskFilter {
    /// Files with no copy.
    pub lost: bool,
    /// Files with a copy, but too few.
    pub at_risk: bool,
    /// Only this file, or what is below this folder.
    pub below: TreePath,
    pub caller: Principal,
}

/// For whom, and where, the files of pins are listed.
#[derive(Clone)]
struct RiskSearch {
    service: Arc<HealthService>,
    viewer: Viewer,
    below: Option<EntryId>,
}

/// How far the files of one pin have been listed.
#[derive(Default)]
struct PinCursor {
    after: Option<EntryId>,
    has_lost_file: bool,
    /// The path of the first file.
    example: Option<String>,
}

impl HealthService {
    /// The files that pass the filter and that its viewer may see, grouped by the pin that keeps them.
    #[boxed]
    pub async fn files_at_risk(
        self: &Arc<Self>,
        filter: RiskFilter,
    ) -> Result<BoxStream<'static, Result<FileAtRisk>>> {
        let RiskFilter { lost, at_risk, below, caller } = filter;
        caller.check_unscoped("list lost files")?;
        let is_limited = caller.is_limited();
        let at_risk = at_risk && !is_limited;
        let viewer = caller.viewer.clone();
        let below =
            if below.0.is_empty() { None } else { Some(self.files.view(caller).get(&below)?.node.id) };
        // A limited user's page cannot tell from the overview whether anything is lost, so it always asks.
        // The cached totals make that cheap.
        if is_limited && self.content_health().await?.lost.count == 0 {
            return Ok(stream::empty().boxed());
        }
        let below = below.or(is_limited.then_some(ROOT));
        let search = RiskSearch { service: self.clone(), viewer, below };
        let is_suspect = move |(_, copies): &(Cid, CopyCounts)| {
            copies.there == 0 || at_risk && copies.judge() != CopyVerdict::Kept
        };
        let pins = self.pins.pins_with_copies(&[], |pin| Some(pin.cid)).await?;
        let check = self.pins.unfetched_check();
        let pins = pins.and_then(move |mut page| {
            let check = check.clone();
            let failed = page.iter().filter(|(_, copies)| copies.judge() == CopyVerdict::Lost);
            let failed = failed.map(|(cid, _)| *cid).collect();
            async move {
                let unfetched = check.among(failed).await;
                page.retain(|pin| is_suspect(pin) && !unfetched.contains_key(&pin.0));
                Ok(stream::iter(page).map(Ok::<_, Error>))
            }
        });
        let files = pins.try_flatten().map_ok(move |(cid, copies)| search.clone().files_of(cid, copies));
        let is_listed = move |file: &FileAtRisk| {
            std::future::ready(if file.copies == 0 { lost } else { at_risk && file.copies < file.wanted })
        };
        Ok(files.try_flatten().try_filter(is_listed).boxed())
    }

    /// Of pins that no board holds yet, those that keep files and whose root block is on no reachable board.
    /// A file had a copy when it entered the tree, so such a pin is lost, not on its way.
    pub(super) async fn lost_among(&self, mut awaited: Vec<Cid>) -> Result<Vec<Cid>> {
        let tree = self.local.tree();
        awaited = runtime::unblock(move || {
            let keeps_files = |cid: Cid| tree.has_files(&cid).map(|has| has.then_some(cid)).transpose();
            awaited.into_iter().filter_map(keeps_files).collect::<Result<_>>()
        })
        .await?;
        Ok(self.placement.on_no_board(awaited).await)
    }

    async fn has_files(&self, pin: Vec<u8>, files: Vec<Vec<u8>>) -> Result<Vec<bool>> {
        if self.local.tracker().held(&pin)? == Some(true) {
            return Ok(vec![true; files.len()]);
        }
        let mut answers = Vec::new();
        for file in files.iter().take(BATCH_SIZE) {
            let cid = cid_of(file)?;
            answers.push(match self.local.ipfs.embedded() {
                Some(node) => node.is_complete(&cid).await?,
                None => self.local.ipfs.verify(&cid, PinMode::Recursive).await?,
            });
        }
        Ok(answers)
    }
}

impl RiskSearch {
    /// The visible files of a pin with their copies. The pin itself is listed if it keeps no file, or is lost
    /// although all those files are whole.
    fn files_of(self, cid: Cid, copies: CopyCounts) -> BoxStream<'static, Result<FileAtRisk>> {
        let pages = stream::try_unfold(Some(PinCursor::default()), move |cursor| {
            let search = self.clone();
            async move {
                let Some(PinCursor { after, has_lost_file, example }) = cursor else { return Ok(None) };
                let (mut files, after) = search.page(cid, copies, after).await?;
                let has_lost_file = has_lost_file || files.iter().any(|file| file.copies == 0);
                let example = example.or_else(|| {
                    files.first().filter(|file| file.cid != cid.to_string()).map(|file| file.path.clone())
                });
                if let (None, false, 0, Some(path)) = (after, has_lost_file, copies.there, &example) {
                    let pin = search.service.local.find(&cid)?.and_then(|pin| search.bare_pin(&pin, copies));
                    let name = format!("another part of the folder that was added with /{path}");
                    files.extend(pin.map(|pin| FileAtRisk { name, ..pin }));
                }
                let next = after.map(|_| PinCursor { after, has_lost_file, example });
                Ok::<_, Error>(Some((stream::iter(files.into_iter().map(Result::Ok)), next)))
            }
        });
        pages.try_flatten().boxed()
    }

    async fn page(
        &self,
        cid: Cid,
        copies: CopyCounts,
        after: Option<EntryId>,
    ) -> Result<(Vec<FileAtRisk>, Option<EntryId>)> {
        let Some(pin) = self.service.local.find(&cid)? else { return Ok((Vec::new(), None)) };
        let search = self.clone();
        let (ids, found) = runtime::unblock(move || {
            let ids = search.service.local.tree().users(&cid, after, BATCH_SIZE)?;
            let found = ids.iter().filter_map(|id| search.file(*id, &cid).transpose());
            let found = found.collect::<Result<Vec<_>>>()?;
            Ok::<_, Error>((ids, found))
        })
        .await?;
        if after.is_none() && !self.service.local.tree().has_files(&cid)? {
            return Ok((self.bare_pin(&pin, copies).into_iter().collect(), None));
        }
        let cids: Vec<Cid> = found.iter().map(|(cid, _)| *cid).collect();
        let counts = self.count_copies(&pin, copies, &cids).await;
        let wanted = copies.wanted();
        let files =
            found.into_iter().zip(counts).map(|((_, file), copies)| FileAtRisk { copies, wanted, ..file });
        Ok((files.collect(), ids.get(BATCH_SIZE - 1).copied()))
    }

    fn bare_pin(&self, pin: &Pin, copies: CopyCounts) -> Option<FileAtRisk> {
        // A new pin that is still being fetched is not lost.
        let is_listed = self.below.is_none()
            && copies.judge() != CopyVerdict::Awaited
            && self.service.files.view(Principal::admin(self.viewer.clone())).shows(pin);
        is_listed.then(|| FileAtRisk {
            name: pin.name.clone(),
            cid: pin.cid.to_string(),
            copies: copies.there,
            wanted: copies.wanted(),
            ..FileAtRisk::default()
        })
    }

    /// An entry, if it is a file that this pin keeps and that is to be listed.
    fn file(&self, id: EntryId, pin: &Cid) -> Result<Option<(Cid, FileAtRisk)>> {
        let tree = self.service.local.tree();
        let Some(node_path) = tree.path_to(id)? else { return Ok(None) };
        let bundle = node_path.node.keeper.map(|keeper| tree.bundle(&keeper.0)).transpose()?;
        let is_listed = !node_path.node.is_folder()
            && bundle.is_some_and(|bundle| bundle.pin.0 == *pin)
            && self.below.is_none_or(|below| {
                node_path.area() == below || node_path.nodes().any(|node| node.id == below)
            })
            && self.viewer.sees(tree.access(&node_path)?.as_ref());
        let (Some(cid), Some(path), true) = (node_path.node.cid(), path_of(&node_path), is_listed) else {
            return Ok(None);
        };
        let removed = node_path.area() == REMOVED;
        let removed_id = removed.then(|| format!("{id:016x}"));
        Ok(Some((
            cid,
            FileAtRisk { path, cid: cid.to_string(), removed, removed_id, ..FileAtRisk::default() },
        )))
    }

    /// On how many of a pin's holders each of these files is complete.
    async fn count_copies(&self, pin: &Pin, copies: CopyCounts, files: &[Cid]) -> Vec<usize> {
        let has_partial_copies = copies.failed + copies.pinning + copies.queued > 0;
        let is_known = copies.there > 0 && files.iter().all(|file| *file == pin.cid);
        if files.is_empty() || !has_partial_copies || is_known {
            return vec![copies.there; files.len()];
        }
        let question = (pin.cid.to_bytes(), files.iter().map(Cid::to_bytes).collect());
        let local = &self.service.local;
        let holders = local.consensus.members().into_iter();
        let holders = holders.filter(|member| member.is_to_hold(pin) && local.consensus.answers(member));
        let answers =
            join_all(holders.map(|holder| local.rpc.ask(holder.peer_id, &HAS_FILES, &question))).await;
        let count = |n: usize| answers.iter().flatten().filter(|has| has.get(n) == Some(&true)).count();
        // A holder that runs an earlier release does not answer, but its whole copy counts.
        (0..files.len()).map(|n| count(n).max(copies.there)).collect()
    }
}

/// Where a file is, or was before it was removed. `None` for entries that users do not see.
fn path_of(node_path: &NodePath) -> Option<String> {
    match node_path.area() {
        ROOT => Some(node_path.path()),
        REMOVED => {
            let top = node_path.top()?.origin.as_ref()?.path.as_str();
            let below = node_path.nodes().skip(2).map(|node| node.name.as_str());
            Some(std::iter::once(top).chain(below).collect::<Vec<_>>().join("/"))
        }
        _ => None,
    }
}
