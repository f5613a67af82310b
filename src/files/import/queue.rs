//! Collects the operations of many entries into batches, and reports each entry's outcome.

use super::{ChangeKind, MergeChange, TreeReport};
use crate::Files;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::Name;
use pinfold_state::tree::{EntryId, Op, OpBatch};
use std::collections::HashSet;

/// Most changes that are listed, in a full report and in a brief one; more are counted.
const MAX_LISTED: usize = 100_000;
const MAX_LISTED_BRIEFLY: usize = 500;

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
    max_listed: usize,
    /// Whether new changes are counted without being named.
    pub(super) hides_names: bool,
}

impl CommitQueue {
    pub(super) fn new(files: Files, is_dry_run: bool, is_brief: bool) -> CommitQueue {
        let (batch, items, names, report) = Default::default();
        let max_listed = if is_brief { MAX_LISTED_BRIEFLY } else { MAX_LISTED };
        CommitQueue {
            files,
            batch,
            items,
            names,
            is_dry_run,
            has_committed: false,
            report,
            max_listed,
            hides_names: false,
        }
    }

    pub(super) fn reserve(&mut self, folder: EntryId, name: Name) {
        self.names.insert((folder, name.key));
    }

    pub(super) fn is_reserved(&self, folder: EntryId, name: &Name) -> bool {
        self.names.contains(&(folder, name.key.clone()))
    }

    pub(super) fn report_change(&mut self, change: MergeChange) {
        self.record(self.masked(change));
    }

    pub(super) fn masked(&self, change: MergeChange) -> MergeChange {
        // The admins are about to see an ownerless folder, and should know that beforehand.
        if self.hides_names && change.kind != ChangeKind::Ownerless {
            MergeChange::new(change.kind, "")
        } else {
            change
        }
    }

    fn record(&mut self, change: MergeChange) {
        self.report.add(change, self.is_dry_run, self.max_listed);
    }

    pub(super) fn fail(&mut self, path: String, error: &Error) {
        self.report_change(MergeChange::failed(path, error));
    }

    pub(super) fn count_skipped(&mut self) {
        self.report.skipped += 1;
    }

    pub(super) async fn push(&mut self, ops: Vec<Op>, change: Option<MergeChange>) -> Result<()> {
        if ops.is_empty() && change.is_none() {
            return Ok(());
        }
        self.items.push((ops.len(), change.map(|change| self.masked(change))));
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
                (Some(change), None) => self.record(change),
                (Some(change), Some(error)) => self.record(MergeChange::failed(change.path, &error)),
                // The entry was changed concurrently, or its own failure is already reported.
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
