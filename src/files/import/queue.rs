//! Collects the operations of many entries into batches, and reports each entry's outcome.

use super::half_restored::dropping_cid;
use super::{ChangeKind, Destination, MergeChange, TreeReport};
use crate::Files;
use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::Name;
use pinfold_state::tree::{
    hidden_garbage, refusal_fingerprint, Entry, EntryId, Lookup as _, Op, OpBatch, RestoreLookup as _,
    RestoreStep,
};
use std::collections::{HashMap, HashSet};

/// Most changes that are listed, in a full report and in a brief one; more are counted.
const MAX_LISTED: usize = 100_000;
const MAX_LISTED_BRIEFLY: usize = 500;

struct PlacedEntry {
    /// Its folder and the key of its name, if that folder's CID lists it.
    listed_as: Option<(EntryId, Vec<u8>)>,
    content: EntryContent,
}

/// What has to be looked after if an entry does not come back.
pub(super) struct EntryContent {
    pub pins: Vec<Cid>,
    inner: Option<Cid>,
}

impl EntryContent {
    pub(super) fn of(entry: &Entry) -> EntryContent {
        EntryContent { pins: entry.pins().collect(), inner: entry.inner_content() }
    }
}

pub(super) struct CommitQueue {
    files: Files,
    batch: OpBatch,
    /// For each entry in the batch, how many operations it has and what they do.
    items: Vec<(usize, Option<MergeChange>)>,
    /// Names that the batch uses, which the tree does not show yet.
    names: HashSet<(EntryId, Vec<u8>)>,
    /// The items that put an entry into a folder.
    placed: HashMap<usize, PlacedEntry>,
    /// The pins of the entries that have not come back.
    pub(super) failed_pins: HashSet<Cid>,
    /// The [`refusal_fingerprint`]s that are not committed yet.
    fingerprints: Vec<u64>,
    is_dry_run: bool,
    has_committed: bool,
    report: TreeReport,
    max_listed: usize,
    /// Whether new changes are counted without being named.
    pub(super) hides_names: bool,
}

impl CommitQueue {
    pub(super) fn new(files: Files, is_dry_run: bool, is_brief: bool) -> CommitQueue {
        let (batch, items, names, placed, failed_pins, report) = Default::default();
        let max_listed = if is_brief { MAX_LISTED_BRIEFLY } else { MAX_LISTED };
        CommitQueue {
            files,
            batch,
            items,
            names,
            placed,
            failed_pins,
            fingerprints: Vec::new(),
            is_dry_run,
            has_committed: false,
            report,
            max_listed,
            hides_names: false,
        }
    }

    /// Queues the operations that put an entry into a folder.
    pub(super) async fn place(
        &mut self,
        (to, name): (&Destination, Name),
        entry: &Entry,
        ops: Vec<Op>,
        change: MergeChange,
    ) -> Result<()> {
        let listed_as = to.has_saved_cid.then(|| (to.id, name.key.clone()));
        self.placed.insert(self.items.len(), PlacedEntry { listed_as, content: EntryContent::of(entry) });
        self.names.insert((to.id, name.key));
        self.push(ops, Some(change)).await
    }

    /// Call this for an entry that does not come back.
    pub(super) async fn leave_out(&mut self, content: EntryContent) -> Result<()> {
        let hiding = self.leaving_out(content)?;
        self.push(Vec::from_iter(hiding), None).await
    }

    /// Records the failed pins, and returns the operation that keeps private content hidden.
    fn leaving_out(&mut self, content: EntryContent) -> Result<Option<Op>> {
        self.failed_pins.extend(content.pins);
        let Some(cid) = content.inner else { return Ok(None) };
        let hiding = hidden_garbage::hiding_left_out(&self.files.tree, cid)?;
        if hiding.is_some() && !hidden_garbage::contains(&self.files.tree, &cid)? {
            self.fingerprints.push(refusal_fingerprint(&cid));
        }
        Ok(hiding)
    }

    /// Call this before refused content is hidden, or the next run could take it for deleted.
    async fn commit_fingerprints(&mut self) -> Result<()> {
        let mut fingerprints = std::mem::take(&mut self.fingerprints);
        if fingerprints.is_empty() || self.is_dry_run {
            return Ok(());
        }
        fingerprints.sort_unstable();
        // All restores share one set, so any id serves. That restore may end at any time.
        let Some((id, _)) = self.files.tree.restores()?.pop() else { return Ok(()) };
        self.files.try_commit(vec![Op::Restore(RestoreStep::Hide(id, fingerprints))]).await.map(drop)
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
        self.commit_fingerprints().await?;
        let (ops, items) = (self.batch.take(), std::mem::take(&mut self.items));
        self.names.clear();
        let (sizes, changes): (Vec<_>, Vec<_>) = items.into_iter().unzip();
        let ops = if self.is_dry_run { Vec::new() } else { ops };
        self.has_committed |= !ops.is_empty();
        let (placed, tree) = (std::mem::take(&mut self.placed), &self.files.tree);
        // The folder loses its CID at once, because a later item may say that it is finished.
        let noting_gap = |index| match placed.get(&index).and_then(|entry| entry.listed_as.as_ref()) {
            Some((folder, key)) if tree.child(*folder, key)?.is_none() => {
                Ok(tree.node(*folder)?.filter(|folder| folder.content.is_some()).as_ref().map(dropping_cid))
            }
            _ => Ok(None),
        };
        let refusals = self.files.commit_each_or(ops, sizes, &noting_gap).await?;
        let refused = placed.into_iter().filter(|(index, _)| refusals[*index].is_some());
        let mut hiding = Vec::new();
        for (_, entry) in refused {
            hiding.extend(self.leaving_out(entry.content)?);
        }
        self.commit_fingerprints().await?;
        self.files.commit(hiding).await?;
        for (change, refusal) in changes.into_iter().zip(refusals) {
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
