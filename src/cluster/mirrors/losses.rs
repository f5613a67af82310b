//! Finds the pins that a mirror has lost. After one pass over all pins, it asks only for those that have changed.

use super::MirrorService;
use cid::Cid;
use futures::{stream, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_base::types::StatusFilter;
use pinfold_peer::pins::summary::ChangeMarks;
use pinfold_state::tree::mirrors::Mirror;
use pinfold_state::tree::EntryId;
use pinfold_state::Command;
use std::collections::HashSet;

const MAX_LOST: usize = 10_000;
/// Asking for more pins one by one takes longer than a pass over all.
const MAX_ASKED: usize = 256;

/// The cluster's pins that had no confirmed copy at the last search.
#[derive(Default)]
pub(super) struct UnfinishedPins {
    /// From before that search read anything.
    marks: ChangeMarks,
    cids: Vec<Cid>,
}

impl MirrorService {
    /// The cluster's pins that have no confirmed copy, unless they are many.
    async fn few_without_copy(&self) -> Result<Option<Vec<Cid>>> {
        let last = std::mem::take(&mut *self.unfinished_pins.lock());
        let Ok((marks, changed)) = self.pins.changes_since(&last.marks).await else { return Ok(None) };
        let chosen = changed.map(|mut keys| {
            keys.extend(last.cids.iter().map(Cid::to_bytes));
            keys.into_iter().collect()
        });
        let (mut pages, mut cids) = (self.copy_counts(chosen).await?, Vec::new());
        while let Some(page) = pages.try_next().await? {
            cids.extend(page.into_iter().filter(|(_, copies)| copies.there == 0).map(|(cid, _)| cid));
            if cids.len() > MAX_ASKED {
                return Ok(None);
            }
        }
        *self.unfinished_pins.lock() = UnfinishedPins { marks, cids: cids.clone() };
        Ok(Some(cids))
    }

    /// The pins of a mirror that no holder has whole. The source can mend those.
    #[boxed]
    pub(super) async fn lost_pins(&self, id: EntryId, mirror: &Mirror) -> Result<HashSet<Cid>> {
        let (tree, mut failed, mut queued) = (self.local.tree(), Vec::new(), Vec::new());
        let filter = StatusFilter::waiting();
        let mut statuses = match self.few_without_copy().await? {
            Some(few) => {
                stream::iter(few).then(|cid| async move { self.pins.status(&cid, false).await }).boxed()
            }
            None => self.pins.status_all(filter, false).await?,
        };
        while let Some(status) = statuses.try_next().await?.filter(|_| failed.len() < MAX_LOST) {
            let Ok(cid) = status.cid.parse::<Cid>() else { continue };
            if !status.peer_map.values().any(|copy| filter.matches(copy.status)) {
                continue;
            }
            let has_failed =
                status.peer_map.values().any(|copy| copy.attempt_count > 1 || !copy.error.is_empty());
            let list = if has_failed { &mut failed } else { &mut queued };
            if list.len() < MAX_LOST
                && tree.any_user(&cid, |path| {
                    Ok(path.top().is_some_and(|top| top.id == id || Some(top.id) == mirror.incoming))
                })?
            {
                list.push(cid);
            }
        }
        // As after a restore without content, where each pin would first have to time out.
        for some in queued.chunks(Command::MAX_BATCH) {
            failed.extend(self.placement.on_no_board(some.to_vec()).await);
        }
        let counted = self.copies_of(failed.iter().map(Cid::to_bytes).collect()).await?.into_iter();
        Ok(counted
            .filter(|(_, copies)| copies.there == 0 && copies.silent == 0)
            .map(|(cid, _)| cid)
            .collect())
    }
}
