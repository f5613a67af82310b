//! Taking a folder back to an earlier time. See decision 43.
//!
//! | file | contents |
//! |---|---|
//! | `timeline` | where each entry was then, and what can stand for it now |
//! | `copies` | which entries are copies that a move has left, and of what |
//! | `plan` | the steps from the present tree to that one, within the quotas |
//! | `order` | their order, if they do not fit in one commit |
//!
//! Planning changes nothing. A step that is refused holds up only those that depend on it.

mod copies;
mod order;
mod plan;
mod timeline;

use crate::{now, Files};
use order::HeldUpFolders;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::{RewindReport, SkippedPath};
use pinfold_state::public::PublicChange;
use pinfold_state::tree::{EntryId, Lookup as _, NodePath, Op, OpBatch, Viewer, REMOVED, ROOT};
use plan::{PlannedStep, RewindPlan};
use std::collections::HashSet;

/// Maximum steps, and maximum skipped paths, in a report.
const MAX_LISTED: usize = 1_000;
const HELD_UP: &str = "it depends on another step that was skipped: rewind again once that can be taken";

impl Files {
    /// Puts back the entries that were removed, replaced or moved since `to`, and removes those added or
    /// restored since. Entries moved in from elsewhere stay.
    #[boxed]
    pub async fn rewind(&self, folder: &NodePath, to: Timestamp, is_dry_run: bool) -> Result<RewindReport> {
        self.check_write(folder)?;
        if !folder.node.is_folder() {
            return Err(Error::invalid(format!(
                "{:?} is a file: restore one of its versions instead",
                folder.path()
            )));
        }
        let (files, top) = (self.clone(), folder.clone());
        let (is_shared, RewindPlan { mut steps, mut skipped }) = runtime::unblock(move || {
            Ok::<_, Error>((files.has_shared_part(&top)?, plan::plan(&files, top, to.unix_nanos())?))
        })
        .await?;
        if !is_dry_run && !steps.is_empty() {
            // All steps share one timestamp. An entry that leaves a returning folder then never counts as
            // having been at the destination, and stays hidden from the tokens there.
            let at_once = Files { fixed_time: Some(now()), ..self.clone() };
            if !at_once.take_at_once(&mut steps).await? {
                let tree = self.tree.clone();
                let ordered = runtime::unblock(move || order::in_safe_order(&tree, steps)).await?;
                let marked = self.marks_of_parked(&ordered)?;
                // Retry refused steps once, because a later step may have freed the space that they need.
                let (mut done, refused) = at_once.take_steps(ordered).await?;
                let (late, refused) =
                    at_once.take_steps(refused.into_iter().map(|(step, _)| step).collect()).await?;
                done.extend(late);
                steps = done;
                self.mark_again(marked).await?;
                skipped.extend(
                    refused
                        .into_iter()
                        .map(|(step, why)| SkippedPath { path: step.path, reason: why.message().to_owned() }),
                );
            }
            self.commit(vec![Op::Review]).await?;
        }
        let listed: Vec<_> = steps.iter().filter(|_| is_dry_run).filter_map(PlannedStep::shown).collect();
        Ok(RewindReport {
            shared: is_shared && steps.iter().any(|step| step.returning.is_some()),
            restored: steps
                .iter()
                .map(|step| u64::from(step.returning.is_some() || step.resets_attributes))
                .sum(),
            removed: steps.iter().map(|step| step.removed_files).sum(),
            unlisted: (listed.len().saturating_sub(MAX_LISTED) + skipped.len().saturating_sub(MAX_LISTED))
                as u64,
            steps: listed.into_iter().take(MAX_LISTED).collect(),
            skipped: skipped.into_iter().take(MAX_LISTED).collect(),
        })
    }

    /// How many entries a rewind of this folder may have to keep in memory, up to about `limit`.
    #[boxed]
    pub async fn rewind_size(&self, folder: &NodePath, to: Timestamp, limit: usize) -> u64 {
        let tree = self.tree.clone();
        let count = move || {
            let since = to.unix_nanos().max(0);
            let removed = tree
                .list(REMOVED)
                .flatten()
                .filter(|(_, item)| item.origin.as_ref().is_some_and(|origin| origin.at > since))
                .take(limit)
                .map(|(_, item)| item.files())
                .sum::<u64>();
            let moved = tree
                .moves()
                .filter(|moved| !moved.as_ref().is_ok_and(|moved| moved.former.left_at() <= since));
            removed + moved.take(limit).count() as u64
        };
        folder.node.files() + runtime::unblock(count).await
    }

    /// The marked entries that pass through Removed, which ends their marks.
    fn marks_of_parked(&self, steps: &[PlannedStep]) -> Result<Vec<EntryId>> {
        let parked: HashSet<EntryId> =
            steps.iter().filter(|step| step.is_interim).filter_map(PlannedStep::removed_id).collect();
        let mut marked = Vec::new();
        for id in self.service.local.publicity()?.entries {
            let is_parked =
                |path: NodePath| path.area() == ROOT && path.nodes().any(|node| parked.contains(&node.id));
            marked.extend(self.tree.path_to(id)?.is_some_and(is_parked).then_some(id));
        }
        Ok(marked)
    }

    #[boxed]
    async fn mark_again(&self, marked: Vec<EntryId>) -> Result<()> {
        for id in marked {
            if self
                .tree
                .path_to(id)?
                .is_some_and(|path| path.area() == ROOT && Viewer::Other.sees(path.access()))
            {
                self.service.network.change_publicity(PublicChange::MarkEntry(id, true)).await?;
            }
        }
        Ok(())
    }

    /// Takes all steps in one commit, or none. Returns whether it did.
    #[boxed]
    async fn take_at_once(&self, steps: &mut [PlannedStep]) -> Result<bool> {
        let mut batch = OpBatch::default();
        for step in steps {
            if batch.is_full() {
                return Ok(false);
            }
            self.prepare_step(step).await?;
            batch.push(step.ops.clone());
        }
        Ok(self.try_commit(batch.take()).await?.is_none())
    }

    /// Returns the steps that were taken, and those that were refused or depend on a refused one.
    #[boxed]
    async fn take_steps(
        &self,
        steps: Vec<PlannedStep>,
    ) -> Result<(Vec<PlannedStep>, Vec<(PlannedStep, Error)>)> {
        let (mut done, mut refused, mut held_up) = (Vec::new(), Vec::new(), HeldUpFolders::default());
        let mut steps = steps.into_iter().peekable();
        while steps.peek().is_some() {
            let (mut batch, mut waiting) = (OpBatch::default(), Vec::new());
            while let Some(mut step) = steps.next_if(|_| !batch.is_full()) {
                self.prepare_step(&mut step).await?;
                batch.push(step.ops.clone());
                waiting.push(step);
            }
            if !waiting.iter().any(|step| held_up.holds_up(step))
                && self.try_commit(batch.take()).await?.is_none()
            {
                done.append(&mut waiting);
            }
            for step in waiting {
                let refusal = if held_up.holds_up(&step) {
                    Some(Error::conflict(HELD_UP))
                } else {
                    self.try_commit(step.ops.clone()).await?
                };
                match refusal {
                    Some(error) => {
                        held_up.note_refusal(&step);
                        refused.push((step, error));
                    }
                    None => done.push(step),
                }
            }
        }
        Ok((done, refused))
    }

    /// Prepares an entry's return as for any move or restore: clears public marks and stages a remnant.
    #[boxed]
    async fn prepare_step(&self, step: &mut PlannedStep) -> Result<()> {
        let Some(returning) = &mut step.returning else { return Ok(()) };
        let Some(from) = self.tree.path_to(returning.id)? else { return Ok(()) };
        if from.area() == REMOVED && returning.from.is_none() {
            self.end_marks(&from.node).await?;
        }
        if std::mem::take(&mut returning.leaves_remnant) {
            step.ops.extend(self.stage_remnant(&from).await?.0);
        }
        Ok(())
    }
}
