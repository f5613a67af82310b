//! The marks that a restore or an import can give to pins only when it knows which entries are back.

use super::{mark_id, TreeMerge};
use crate::Files;
use cid::Cid;
use futures::{stream, StreamExt as _, TryStreamExt as _};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::text::counted;
use pinfold_base::types::PUBLIC_KEY;
use pinfold_base::Result;
use pinfold_state::public::PublicChange;
use pinfold_state::tree::mirrors::MirrorLookup as _;
use pinfold_state::tree::transfer::EntryRecord;
use pinfold_state::tree::{
    publicity, saved_marks, Claim, EntryId, Lookup as _, Node, NodePath, Op, RestoreLookup as _, StoredCid,
};
use pinfold_state::{Pin, PinReader};

/// How many marks are committed concurrently.
const CONCURRENCY: usize = 32;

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
        let is_unmarked = |pin: Pin| pin.only_requested && pin.mark().is_none();
        for cid in pins {
            let is_common = |path: NodePath| publicity::is_whole_and_common(&path, &cid, tree, &mirroring);
            if self.service.local.find(&cid)?.is_some_and(is_unmarked) && tree.any_user(&cid, is_common)? {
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
    /// Call this for the entry `id` that stands for a saved one. Returns the operations that go with its own public mark.
    pub(super) fn note_mark(&mut self, id: EntryId, record: &EntryRecord) -> Result<Vec<Op>> {
        let Some(cid) = record.marked_cid() else { return Ok(Vec::new()) };
        self.marked_files.extend((record.mark == Some(true)).then_some((id, cid)));
        self.files.tree.noting_shared(record.is_added_as_public().then(|| mark_id(&cid)))
    }

    /// Gives an entry that is here already the mark that its pin's line has lacked. An import gives no public one, since its
    /// list may be this cluster's own, whose mark has ended.
    #[boxed]
    pub(super) async fn mark_present(&mut self, present: &Node, record: &EntryRecord) -> Result<()> {
        if self.rules.dry_run {
            return Ok(());
        }
        if present.keeper == record.entry.keeper {
            self.queue.push(Vec::from_iter(record.private_marking(&self.files.tree)?), None).await?;
        }
        let is_restore = self.rules.shared.is_some();
        let cid = record.marked_cid().filter(|cid| is_restore && present.own_pin() == Some(*cid));
        let pin = cid.map_or(Ok(None), |cid| self.files.service.local.find(&cid))?;
        let Some(pin) = pin.filter(Pin::has_open_claim) else { return Ok(()) };
        let mut ops = self.note_mark(present.id, record)?;
        let is_to_mark = record.is_added_as_public() && pin.mark().is_none();
        if let Some(added) = present.terms.claim.added().filter(|_| is_to_mark) {
            let mut added = Box::new(added.clone());
            added.metadata.insert(PUBLIC_KEY.to_owned(), true.to_string());
            ops.push(Op::Claim(present.id, Claim::Added(added)));
        }
        self.queue.push(ops, None).await
    }

    /// Marks the files that were public beside a plain pin or a request, if they are back whole in a common folder and their
    /// CID has no mark. Either way, no later restore does.
    #[boxed]
    pub(super) async fn mark_files(&mut self) -> Result<()> {
        if self.rules.dry_run {
            return Ok(());
        }
        let (files, mut count) = (&self.files, 0);
        let (tree, mirroring) = (&files.tree, files.tree.mirroring()?);
        for (id, cid) in &self.marked_files {
            let Some(path) = tree.path_to(*id)? else { continue };
            if !publicity::is_whole_and_common(&path, cid, tree, &mirroring)? {
                continue;
            }
            let mut ops = tree.noting_shared([mark_id(cid)])?;
            if files.service.local.find(cid)?.is_some_and(|pin| pin.mark().is_none()) {
                ops.extend(saved_marks::marking_files(cid, true, tree)?);
                count += 1;
            }
            files.commit(ops).await?;
        }
        files.audit_marks(count).await;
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
