//! The marks that a restore or an import can give to pins only when it knows which entries are back.

use super::{mark_id, SavedEntry, TreeMerge};
use crate::Files;
use cid::Cid;
use futures::{stream, StreamExt as _, TryStreamExt as _};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::text::counted;
use pinfold_base::Result;
use pinfold_state::public::PublicChange;
use pinfold_state::tree::mirrors::MirrorLookup as _;
use pinfold_state::tree::transfer::EntryRecord;
use pinfold_state::tree::{
    is_common, publicity, saved_marks, Claim, EntryId, Lookup as _, Node, NodePath, Op, RestoreLookup as _,
    StoredCid, ROOT,
};
use pinfold_state::{Pin, PinReader};
use std::collections::HashSet;

/// How many marks are committed concurrently.
const CONCURRENCY: usize = 32;

/// The public marks that entries bring themselves.
#[derive(Default)]
pub(super) struct SavedMarks {
    /// They are given when all entries are back.
    pending: Vec<PendingMark>,
    /// The [ids](mark_id) of the marks that this run has given. Other entries with such a CID still get theirs.
    given: HashSet<u64>,
}

struct PendingMark {
    entry: EntryId,
    cid: Cid,
    /// Whether the mark was an added entry's, and not that of the pin's files.
    was_added: bool,
}

impl Files {
    /// Gives saved public marks to the files of these pins, as far as a common folder has them whole.
    #[boxed]
    pub async fn mark_restored(&self, pins: Vec<Cid>) -> Result<()> {
        self.principal.check_admin("publish")?;
        let files = self.clone();
        let marked = runtime::unblock(move || files.those_to_mark(pins)).await?;
        self.mark_all(marked.clone(), true).await?;
        self.audit_marks(marked.len()).await;
        self.settle_sharing(marked.iter().map(mark_id)).await
    }

    async fn audit_marks(&self, count: usize) {
        if count > 0 {
            self.audit(&format!("marked {} as public", counted(count as u64, "restored pin"))).await;
        }
    }

    /// Blocks.
    fn those_to_mark(&self, pins: Vec<Cid>) -> Result<Vec<Cid>> {
        let (tree, mirroring, mut marked) = (&self.tree, self.tree.mirroring()?, Vec::new());
        // A plain pin would get the mark, and keep it when the files have gone.
        let is_unmarked =
            |pin: Pin| (pin.only_requested || pin.is_unshared_upper_pin()) && pin.mark().is_none();
        for cid in pins {
            let is_shareable = |path: NodePath| publicity::is_whole_and_common(&path, &cid, tree, &mirroring);
            if self.service.local.find(&cid)?.is_some_and(is_unmarked) && tree.any_user(&cid, is_shareable)? {
                marked.push(cid);
            }
        }
        Ok(marked)
    }

    /// The plain pins and requests that only unfinished restores withhold.
    pub(super) async fn hidden_pins(&self) -> Result<Vec<Cid>> {
        if !self.tree.hides_restored()? {
            return Ok(Vec::new());
        }
        let files = self.clone();
        runtime::unblock(move || {
            let mut hidden = Vec::new();
            for pin in &PinReader::new(files.tree.0.clone()) {
                let pin = pin?;
                hidden.extend(publicity::depends_on_hiding(&pin, &files.tree)?.then_some(pin.cid));
            }
            Ok(hidden)
        })
        .await
    }

    /// Gives a private mark to such pins, whose files will not come back.
    #[boxed]
    pub(super) async fn withhold(&self, pins: Vec<Cid>) -> Result<()> {
        if !pins.is_empty() {
            let count = counted(pins.len() as u64, "pin");
            self.audit(&format!("marked {count} as private, for files that a restore has not brought back"))
                .await;
        }
        self.mark_all(pins, false).await
    }

    async fn mark_all(&self, pins: Vec<Cid>, public: bool) -> Result<()> {
        let marking =
            |cid| self.service.network.change_publicity(PublicChange::MarkPin(StoredCid(cid), public));
        stream::iter(pins).map(Ok).try_for_each_concurrent(CONCURRENCY, marking).await
    }
}

impl TreeMerge {
    /// Whether an earlier run has brought back a record's public mark, which may have ended since. In doubt, it has.
    pub(super) fn has_had_mark(&self, record: &EntryRecord) -> bool {
        let id = record.public_cid().map(|cid| mark_id(&cid)).filter(|id| !self.marks.given.contains(id));
        id.is_some_and(|id| self.files.tree.was_shared_again(id) != Ok(false))
    }

    /// Call this for an entry that is being created. Returns the operations that go with its own public mark.
    pub(super) fn mark_new(&mut self, record: &EntryRecord) -> Result<Vec<Op>> {
        let Some(cid) = record.marked_cid() else { return Ok(Vec::new()) };
        let pending = PendingMark { entry: record.entry.id, cid, was_added: false };
        self.marks.pending.extend((record.mark == Some(true)).then_some(pending));
        let given = record.is_added_as_public().then(|| mark_id(&cid));
        self.marks.given.extend(given);
        self.files.tree.noting_shared(given)
    }

    /// Gives an entry that is here already the mark that its pin's line has lacked. An import gives no public one, since its
    /// list may be this cluster's own, whose mark has ended. So has the mark of a saved entry in Removed.
    #[boxed]
    pub(super) async fn mark_present(&mut self, present: &Node, saved: &SavedEntry) -> Result<()> {
        let record = &saved.record;
        if present.keeper == record.entry.keeper {
            self.queue.push(Vec::from_iter(record.private_marking(&self.files.tree)?), None).await?;
        }
        let may_mark = self.rules.is_restore() && !saved.is_ancestor && !self.level().is_removed;
        if let Some(cid) = record.marked_cid().filter(|cid| may_mark && present.own_pin() == Some(*cid)) {
            let was_added = record.is_added_as_public();
            self.marks.pending.push(PendingMark { entry: present.id, cid, was_added });
        }
        Ok(())
    }

    /// Gives the pending marks to the entries that are in common folders, if their CID has no mark. No later restore does.
    #[boxed]
    pub(super) async fn give_marks(&mut self) -> Result<()> {
        if self.rules.dry_run {
            return Ok(());
        }
        let (tree, mut marked) = (self.files.tree.clone(), HashSet::new());
        let mirroring = tree.mirroring()?;
        for PendingMark { entry, cid, was_added } in std::mem::take(&mut self.marks.pending) {
            let Some(path) = tree.path_to(entry)? else { continue };
            let marking = match path.node.terms.claim.added().filter(|_| was_added) {
                Some(added) => {
                    let mut added = Box::new(added.clone());
                    added.mark_public();
                    let is_open = path.area() == ROOT && path.access().is_none();
                    (is_open && path.node.own_pin() == Some(cid))
                        .then_some(Op::Claim(entry, Claim::Added(added)))
                }
                None if publicity::is_whole_and_common(&path, &cid, &tree, &mirroring)? => {
                    saved_marks::marking_files(&cid, true, &tree)?
                }
                // A later run may complete the entry.
                None if path.area() == ROOT && is_common(path.access()) => continue,
                None => None,
            };
            let is_unmarked = marked.contains(&cid)
                || self.files.service.local.find(&cid)?.is_some_and(|pin| pin.mark().is_none());
            let mut ops = tree.noting_shared([mark_id(&cid)])?;
            if let Some(marking) = marking.filter(|_| is_unmarked) {
                ops.push(marking);
                marked.insert(cid);
            }
            self.queue.push(ops, None).await?;
        }
        self.queue.flush().await?;
        // The state refuses the mark of an entry that has changed meanwhile.
        let mut count = 0;
        for cid in &marked {
            count +=
                usize::from(self.files.service.local.find(cid)?.is_some_and(|pin| pin.mark() == Some(true)));
        }
        self.files.audit_marks(count).await;
        Ok(())
    }

    /// Gives a private mark to the plain pins and requests of private files that have not come back, and so cannot withhold
    /// them. A damaged list hides common files too, and its import stays unfinished.
    #[boxed]
    pub(super) async fn withhold_failed_pins(&self) -> Result<()> {
        if self.rules.dry_run || self.is_damaged {
            return Ok(());
        }
        let mut exposed = Vec::new();
        for cid in &self.queue.failed_pins {
            let Some(pin) = self.files.service.local.find(cid)? else { continue };
            exposed.extend(publicity::depends_on_hiding(&pin, &self.files.tree)?.then_some(*cid));
        }
        self.files.withhold(exposed).await
    }
}
