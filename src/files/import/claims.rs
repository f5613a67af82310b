//! The pins that keep restored entries. Like an upload, each entry claims its pin in the commit that places
//! it.

use super::{ChangeKind, MergeChange, MergeTarget, SavedContent, SavedEntry, TreeMerge};
use crate::pins::claim_check::needs_pin;
use crate::{unmarked, Files};
use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::Name;
use pinfold_base::runtime::boxed;
use pinfold_base::types::PinMode;
use pinfold_state::public::PublicChange;
use pinfold_state::tree::{
    pin_of_part, Claim, Entry, Lookup as _, Node, Op, RestoreLookup as _, StoredCid, REMOVED,
};
use pinfold_state::Pin;

impl TreeMerge {
    /// Returns the operations that claim an entry's content, and points the entry at the claimed pins.
    pub(super) async fn claim(&mut self, saved: &mut SavedEntry) -> Result<Vec<Op>> {
        if self.rules.dry_run {
            let is_refused = saved.content == SavedContent::Refused && !saved.record.entry.is_folder();
            return if is_refused {
                Err(Error::not_found("its pin cannot be restored"))
            } else {
                Ok(Vec::new())
            };
        }
        let record = &mut saved.record;
        if !record.drop_missing_pins(&self.files.tree)? {
            self.queue.count_skipped();
            return Err(Error::not_found("the cluster did not take its content"));
        }
        let entry = &mut record.entry;
        self.deleted.admit(entry).await?;
        let mut pins = Vec::from_iter(self.pin(entry.preview)?);
        if let Some(pin) = self.pin(entry.keeper)? {
            let is_part = entry.is_folder() || entry.is_bundled();
            match self.incomplete(&pin, saved.content, is_part).await? {
                None => pins.push(pin),
                Some(_) if entry.is_folder() => {
                    entry.copies = entry.copies.or(record.claim.added().and_then(|added| added.copies));
                    (entry.content, entry.keeper, record.claim) = (None, None, Claim::Ordinary);
                }
                Some(whole) => {
                    entry.keeper = entry.cid().filter(|_| needs_pin(entry)).map(StoredCid);
                    record.claim = Claim::Ordinary;
                    pins.extend(entry.keeper.map(|own| pin_of_part(&whole, own.0, &entry.name)));
                }
            }
        }
        let mut ops = Vec::new();
        for pin in pins {
            // The restore's claim passes to the entry as it is.
            if pin.mode == PinMode::Recursive
                && self.files.tree.restore_claim(&pin.cid)?.is_some()
                && self.files.tree.bundle(&pin.cid)?.pin.0 == pin.cid
            {
                continue;
            }
            ops.extend(self.files.claim_ops(&unmarked(Pin {
                requests: Vec::new(),
                only_requested: false,
                ..pin
            }))?);
        }
        Ok(ops)
    }

    /// Marks a pin that this restore has brought back as private, if what has taken its place since is private:
    /// a pruned pin, the pin of the `present` entry, or that of a later version under the same name.
    #[boxed]
    pub(super) async fn keep_private(&mut self, saved: &Entry, present: Option<&Node>) -> Result<()> {
        let tree = self.files.tree.clone();
        let keeper = saved.keeper.filter(|_| !self.rules.dry_run && saved.size > 0);
        let Some(pin) = self.pin(keeper)?.filter(|pin| pin.mark().is_none()) else { return Ok(()) };
        if tree.restore_claim(&pin.cid)?.is_none() {
            return Ok(());
        }
        let named = match &self.level().place {
            MergeTarget::At(folder) if folder.id != REMOVED => {
                tree.child(folder.id, &Name::new(&saved.name)?.key)?
            }
            _ => None,
        };
        for entry in present.into_iter().chain(&named).map(|node| &*node.entry).chain([saved]) {
            if self.files.has_private_keeper(entry)? {
                let marking = PublicChange::MarkPin(StoredCid(pin.cid), false);
                return self.files.service.network.change_publicity(marking).await;
            }
        }
        Ok(())
    }

    fn pin(&self, cid: Option<StoredCid>) -> Result<Option<Pin>> {
        cid.map_or(Ok(None), |cid| self.files.service.local.find(&cid.0))
    }

    /// If a folder's pin can never be completed, returns the pin whose holders have the surviving blocks. The
    /// folder's files then get their own pins, so that the intact ones are replicated.
    async fn incomplete(&mut self, pin: &Pin, content: SavedContent, is_part: bool) -> Result<Option<Pin>> {
        Ok(match content {
            _ if !is_part => None,
            SavedContent::Whole | SavedContent::Refused => None,
            SavedContent::Intact | SavedContent::Damaged => (!self.has_copy(pin).await).then(|| pin.clone()),
            // A pruned pin may have replaced the saved pin.
            SavedContent::Absent => {
                self.pin(Some(self.files.tree.bundle(&pin.cid)?.pin).filter(|now| now.0 != pin.cid))?
            }
        })
    }

    async fn has_copy(&mut self, pin: &Pin) -> bool {
        self.files.has_copy(pin, &mut self.copies).await
    }

    /// Repairs an existing file whose pin has no copy left by moving it to the restored pin.
    pub(super) async fn heal(&mut self, present: &Node, saved: &SavedEntry, path: &str) -> Result<()> {
        if present.is_bundled() && !present.is_folder() && present.keeper == saved.record.entry.keeper {
            self.resume(present).await?;
        }
        let handovers = saved.record.handovers(&self.files.tree)?;
        let has_arrived = matches!(saved.content, SavedContent::Whole | SavedContent::Intact);
        // The holders of the saved pin have been sent its blocks.
        let saved_pin: Option<Cid> = saved.record.entry.keeper.map(|keeper| keeper.0);
        let old = self
            .files
            .keeper_of(present)?
            .filter(|old| has_arrived && !present.is_folder() && Some(old.cid) != saved_pin);
        let is_lost = match old {
            Some(old) => self.files.service.local.has_claims() && !self.has_copy(&old).await,
            None => false,
        };
        if !is_lost {
            return self.queue.push(handovers, None).await;
        }
        let mut saved = SavedEntry { record: saved.record.clone(), ..*saved };
        let mut ops = self.claim(&mut saved).await?;
        let keeper = saved.record.entry.keeper;
        if keeper != present.keeper {
            ops.extend(present.terms.claim.added().map(|_| Op::Claim(present.id, Claim::Ordinary)));
            ops.push(Op::Rekeep(present.id, keeper));
        }
        ops.extend(handovers);
        self.queue.push(ops, Some(MergeChange::new(ChangeKind::Repaired, path))).await
    }

    /// Makes an existing added entry ordinary, like the saved entry that it matches, so that an unpin cannot
    /// remove it.
    pub(super) async fn make_ordinary(&mut self, present: &Node) -> Result<()> {
        let mut ops =
            Vec::from_iter(present.terms.claim.added().map(|_| Op::Claim(present.id, Claim::Ordinary)));
        let tree = self.files.tree.clone();
        if let MergeTarget::At(folder) = &mut self.level().place {
            if !std::mem::replace(&mut folder.is_ordinary, true) {
                ops.extend(tree.path_to(folder.id)?.as_ref().and_then(Files::making_ordinary));
            }
        }
        self.queue.push(ops, None).await
    }
}
