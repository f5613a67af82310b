//! Which lines of a list may be pinned. A list that a pinning service has written gets a stranger's rights,
//! because nobody here has chosen its CIDs.

use super::{CheckedBatch, Importer, ReadyPin};
use crate::Files;
use pinfold_base::input::pins::ListEntry;
use pinfold_base::runtime::boxed;
use pinfold_base::types::PinMode;
use pinfold_base::{Error, Result};
use pinfold_peer::principal::Principal;
use pinfold_state::tree::transfer::{was_replaced, was_unchecked};
use pinfold_state::tree::RestoreLookup as _;
use pinfold_state::Pin;
use std::collections::HashSet;

impl Importer {
    fn author(&self) -> Files {
        if self.options.is_from_service {
            self.files.service.outsider()
        } else {
            self.files.clone()
        }
    }

    /// Returns the pin with the mark that it may have. Blocks.
    pub(super) fn check_rights(&self, entry: &ListEntry, mut pin: Pin) -> Result<Pin> {
        self.files.check_claim(&pin.cid, pin.mark())?;
        if matches!(entry, ListEntry::Object { bytes, .. } if was_replaced(bytes)) {
            let existing = self.files.service.local.find(&pin.cid)?;
            existing.map_or(Ok(()), |old| self.files.tree.check_saved_replacement(&old))?;
        }
        if !self.options.is_from_service {
            return Ok(pin);
        }
        self.author().check_claim(&pin.cid, None)?;
        if self.files.is_only_removed(&pin.cid)? {
            return Err(Error::conflict(format!(
                "{} is in Removed here: restore it, or pin it yourself",
                pin.cid
            )));
        }
        if self.files.is_marked_private(&pin.cid)? {
            pin.set_mark(Some(false));
        }
        Ok(pin)
    }

    /// Takes the pins that link to private content out of a batch.
    #[boxed]
    pub(super) async fn check_links(&self, checked: &mut CheckedBatch) -> Result<()> {
        let author = self.author();
        if !author.guards_links().await? {
            return Ok(());
        }
        let roots = Vec::from_iter(
            checked
                .pins()
                .filter(|ready| {
                    (ready.pin.mode == PinMode::Recursive
                        || author.is_private_folder(&ready.pin.cid) != Ok(false))
                        && !(author.hides_unpublished && ready.pin.mark() == Some(false))
                })
                .map(|ready| (ready.line, ready.pin.cid, ready.claim.is_some())),
        );
        let claimant = self.files.for_import_claims();
        // An outsider is judged even while nothing is private.
        let has_private = self.files.service.view(Principal::stranger()).guards_links().await?;
        for (line, root, is_claimed) in roots {
            // Such a line keeps nothing new, and its entries are checked when they come.
            if is_claimed && self.files.tree.restore_claim(&root)?.is_some() {
                continue;
            }
            let author = if is_claimed { &claimant } else { &author };
            let error = match author.check_linked(root, false).await {
                Ok(is_complete) => {
                    checked.unchecked.extend((has_private && !is_complete && !is_claimed).then_some(root));
                    continue;
                }
                Err(error) => error,
            };
            checked.summary.refuse(line, &error);
            checked.ready.retain(|ready| ready.line != line);
            checked.shrinking.retain(|shrinking| shrinking.ready.line != line);
        }
        Ok(())
    }

    /// Call this before a batch is committed.
    #[boxed]
    pub(super) async fn ask_for_checks(&self, checked: &mut CheckedBatch) -> Result<()> {
        self.author().ask_for_checks(&std::mem::take(&mut checked.unchecked)).await?;
        self.files.restore_checks(std::mem::take(&mut checked.saved_unchecked)).await
    }
}

impl CheckedBatch {
    pub(super) fn note_saved_checks(&mut self, batch: &[ListEntry]) {
        let is_unchecked =
            |entry: &&ListEntry| matches!(entry, ListEntry::Object { bytes, .. } if was_unchecked(bytes));
        let lines: HashSet<u64> = batch.iter().filter(is_unchecked).map(ListEntry::line).collect();
        let saved = self.pins().filter(|ready| lines.contains(&ready.line));
        self.saved_unchecked = saved.map(|ready| ready.pin.cid).collect();
    }

    pub(super) fn pins(&self) -> impl Iterator<Item = &ReadyPin> {
        self.ready.iter().chain(self.shrinking.iter().map(|shrinking| &shrinking.ready))
    }
}
