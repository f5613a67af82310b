//! The lines of an export whose pins files need. If their entries follow in another request, they get the claims of a restore
//! instead of plain pins.

use super::{allocated, ImportSummary, Importer, ReadyPin};
use crate::{mark_id, Files};
use cid::Cid;
use pinfold_allocator::CandidateSet;
use pinfold_base::clock::Timestamp;
use pinfold_base::input::pins::ListEntry;
use pinfold_base::runtime::boxed;
use pinfold_base::Result;
use pinfold_peer::pins::check_expiry;
use pinfold_state::tree::transfer::{has_entry_marks, lacks_entries, was_withheld, AWAITS_ENTRIES};
use pinfold_state::tree::{
    is_common, Lookup as _, NodePath, PlannedClaim, RestoreClaim, RestoreId, RestoreLookup as _, ROOT,
};
use pinfold_state::{Pin, PinMode};

fn brings_entry_marks(entry: &ListEntry) -> bool {
    matches!(entry, ListEntry::Object { bytes, .. } if has_entry_marks(bytes))
}

impl Importer {
    /// The restore that is to claim a line's pin.
    pub(super) fn claimant(&self, entry: &ListEntry) -> Option<RestoreId> {
        let is_awaited =
            matches!(entry, ListEntry::Object { bytes, .. } if bytes.starts_with(AWAITS_ENTRIES));
        self.restore.filter(|_| is_awaited && !self.options.is_from_service)
    }

    /// Whether a line changes the added entries of the `existing` pin, instead of making a plain pin. An export has its added
    /// entries in its tree. But a plain pin would open restricted ones, and a direct pin would become recursive. Blocks.
    pub(super) fn is_for_added_entries(
        &self,
        (entry, pin): (&ListEntry, &Pin),
        existing: &Pin,
    ) -> Result<bool> {
        if self.options.spares_entries || !self.files.is_listed_entry(existing) {
            return Ok(false);
        }
        let is_exported = self.restore.is_some() && matches!(entry, ListEntry::Object { .. });
        let is_open = |path: NodePath, _| Ok(path.area() == ROOT && is_common(path.access()));
        Ok(!is_exported
            || pin.mode == PinMode::Direct
            || !self.files.tree.any_added(&existing.cid, is_open)?)
    }

    /// The id of the public mark that a line's entries bring, if the CID has a private one here. Blocks.
    pub(super) fn overruled_mark(&self, entry: &ListEntry, cid: &Cid) -> Result<Option<u64>> {
        if !brings_entry_marks(entry) {
            return Ok(None);
        }
        let Some(existing) = self.files.service.local.find(cid)? else { return Ok(None) };
        Ok(self.files.tree.has_own_private_mark(&existing)?.then(|| mark_id(cid)))
    }

    /// Whether the new plain pin of a line would share files that were private or in Removed. Blocks.
    pub(super) fn needs_private_mark(
        &self,
        entry: &ListEntry,
        cid: &Cid,
        is_for_files: bool,
    ) -> Result<bool> {
        let is_withheld = matches!(entry, ListEntry::Object { bytes, .. } if was_withheld(bytes));
        if !is_for_files {
            // A restore or an import that has the private files hides the pin until they are back.
            return Ok(is_withheld
                && !self.options.is_public()
                && !self.files.tree.is_hidden_by_restore(cid)?);
        }
        // If this cluster has pruned the folder, its entries get other pins, and this one has files that are gone or private.
        Ok(is_withheld || !self.options.is_public() && self.files.tree.bundle(cid)?.pin.0 != *cid)
    }

    /// Takes the options of an expired plain pin off such a line, whose other claims go on. Returns whether it had expired.
    pub(super) fn drop_expired_options(&self, pin: &mut Pin) -> bool {
        let has_expired = check_expiry(pin).is_err();
        if has_expired {
            let mark = pin.private_mark().or(self.options.is_public().then_some(true));
            (pin.name, pin.metadata) = Default::default();
            pin.expire_at = Timestamp::ZERO;
            pin.set_mark(mark);
        }
        has_expired
    }

    /// Checks and allocates the pin of such a line. `None` if it needs no claim. Blocks.
    pub(super) fn claiming(
        &self,
        restore: RestoreId,
        (entry, mut pin): (&ListEntry, Pin),
        candidates: &CandidateSet,
    ) -> Result<Option<ReadyPin>> {
        let (tree, existing) = (&self.files.tree, self.files.service.local.find(&pin.cid)?);
        // A claim shows nothing, so any admin may continue it.
        if !self.files.deciding_record(&pin.cid)?.map_or(Ok(false), |old| tree.is_only_restored(&old))? {
            self.files.for_import_claims().check_claim(&pin.cid, pin.mark())?;
        }
        // If the entries with the mark do not come back, the end of the import would give it to their copies.
        let is_left_to_entries = !self.options.is_public() && brings_entry_marks(entry);
        let was_public = pin.mark() == Some(true) && !is_left_to_entries;
        let claim = RestoreClaim { was_public, ..RestoreClaim::without_content(restore) };
        let planned = PlannedClaim {
            claim,
            is_partial: matches!(entry, ListEntry::Object { bytes, .. } if lacks_entries(bytes)),
            // A saved mark may have ended since. A common file that is here already may be none of the list's.
            marks_existing: self.options.is_public()
                && !tree.any_user(&pin.cid, |path| Ok(path.shows_to_everybody(&pin.cid)))?,
        };
        if !planned.is_needed(existing.as_ref(), tree.restore_claim(&pin.cid)?, tree)? {
            return Ok(None);
        }
        match &existing {
            Some(old) => pin.allocations.clone_from(&old.allocations),
            None => {
                let named = std::mem::take(&mut pin.allocations);
                allocated(&mut pin, &named, &self.options, candidates)?;
            }
        }
        if pin.is_everywhere() {
            pin.allocations.clear();
        }
        Ok(Some(ReadyPin {
            line: entry.line(),
            pin,
            new: existing.is_none(),
            claim: Some(claim),
            is_withheld: false,
        }))
    }
}

/// Commits the pins that have a claim, and takes them out of `ready`.
#[boxed]
pub(super) async fn commit_claims(
    files: &Files,
    ready: &mut Vec<ReadyPin>,
    summary: &mut ImportSummary,
) -> Result<()> {
    let claimed = Vec::from_iter(ready.extract_if(.., |ready| ready.claim.is_some()));
    let claims = claimed.iter().filter_map(|ready| Some((ready.pin.clone(), ready.claim?))).collect();
    for (ready, refusal) in claimed.iter().zip(files.claim_restored(claims).await?) {
        match refusal {
            Some(error) => summary.refuse(ready.line, &error),
            None if ready.new => summary.added += 1,
            None => summary.unchanged += 1,
        }
    }
    Ok(())
}
