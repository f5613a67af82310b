//! Collects the operations of many entries into batches, and reports what has come of each.

use super::{ChangeKind, MergeChange, TreeReport};
use crate::files::Files;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::Name;
use pinfold_state::tree::{EntryId, Op, OpBatch};
use std::collections::HashSet;

pub(super) struct CommitQueue {
    files: Files,
    batch: OpBatch,
    /// For each entry in the batch, how many operations it has and what they do.
    items: Vec<(usize, Option<MergeChange>)>,
    /// Names that the batch uses, which the tree does not show yet.
    names: HashSet<(EntryId, Vec<u8>)>,
    is_dry_run: bool,
    has_committed: bool,
    report: TreeReport,
}

impl CommitQueue {
    pub(super) fn new(files: Files, is_dry_run: bool) -> CommitQueue {
        let (batch, items, names, report) = Default::default();
        CommitQueue { files, batch, items, names, is_dry_run, has_committed: false, report }
    }

    pub(super) fn reserve(&mut self, folder: EntryId, name: Name) {
        self.names.insert((folder, name.key));
    }

    pub(super) fn is_reserved(&self, folder: EntryId, name: &Name) -> bool {
        self.names.contains(&(folder, name.key.clone()))
    }

    pub(super) fn tell(&mut self, change: MergeChange) {
        self.report.add(change, self.is_dry_run);
    }

    pub(super) fn fail(&mut self, path: String, error: &Error) {
        self.tell(MergeChange { kind: ChangeKind::Failed, path, detail: error.message().to_owned() });
    }

    pub(super) fn count_skipped(&mut self) {
        self.report.skipped += 1;
    }

    pub(super) async fn push(&mut self, ops: Vec<Op>, change: Option<MergeChange>) -> Result<()> {
        if ops.is_empty() && change.is_none() {
            return Ok(());
        }
        self.items.push((ops.len(), change));
        self.batch.push(ops);
        if self.batch.is_full() {
            self.flush().await?;
        }
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> Result<()> {
        let (ops, items) = (self.batch.take(), std::mem::take(&mut self.items));
        self.names.clear();
        let (sizes, changes): (Vec<_>, Vec<_>) = items.into_iter().unzip();
        let ops = if self.is_dry_run { Vec::new() } else { ops };
        self.has_committed |= !ops.is_empty();
        for (change, refusal) in changes.into_iter().zip(self.files.commit_each(ops, sizes).await?) {
            match (change, refusal) {
                (Some(change), None) => self.tell(change),
                (Some(change), Some(error)) => self.fail(change.path, &error),
                // Its entry has just been changed by somebody, or has failed itself.
                (None, _) => {}
            }
        }
        Ok(())
    }

    pub(super) async fn finish(self) -> Result<TreeReport> {
        // Pins that the cluster had already may have fewer copies than the entries need.
        self.files.commit(Vec::from_iter(self.has_committed.then_some(Op::Review))).await?;
        Ok(self.report)
    }
}
