//! Keeps the content of files under the restore's own claims, until their entries are back.

use super::{PendingLine, PinRestore};
use pinfold_base::clock::Timestamp;
use pinfold_base::runtime::boxed;
use pinfold_base::{Error, Result};
use pinfold_state::tree::{PlannedClaim, RestoreClaim, RestoreLookup as _};
use pinfold_state::Pin;
use std::time::Duration;

const RENEW_AFTER: Duration = Duration::from_secs(3_600);

impl PinRestore {
    /// Refuses to go on with a restore that was discarded, and keeps a long one from counting as abandoned.
    #[boxed]
    pub(super) async fn renew(&self) -> Result<()> {
        let Some(id) = self.rules.restore else { return Ok(()) };
        match self.service.local.tree().restores()?.into_iter().find(|(known, _)| *known == id) {
            None => Err(Error::conflict("the restore was discarded meanwhile: run it again")),
            Some((_, restore))
                if Timestamp::from_unix_nanos(restore.renewed).plus(RENEW_AFTER) < Timestamp::now() =>
            {
                self.files.renew_restore(id).await
            }
            Some(_) => Ok(()),
        }
    }

    /// Takes the lines that are to get no pin of their own out of `lines`. Returns the accepted ones.
    #[boxed]
    pub(super) async fn claim(&mut self, lines: &mut Vec<PendingLine>) -> Result<Vec<PendingLine>> {
        let Some(restore) = self.rules.restore else { return Ok(Vec::new()) };
        let (tree, is_provisional) = (self.service.local.tree(), self.rules.provisional);
        let (mut accepted, mut waiting, mut claims) = (Vec::new(), Vec::new(), Vec::new());
        for line in lines.extract_if(.., |line| is_provisional || line.is_for_files) {
            let existing = line.existing.as_ref().filter(|_| !line.is_interim);
            let claim = RestoreClaim {
                restore,
                bytes: line.bytes,
                needs_label: !is_provisional && line.lacks_name(),
                was_public: line.is_public && line.may_mark,
            };
            let known = tree.restore_claim(&line.pin.cid)?;
            let is_partial = self.rules.is_selective || !line.has_content || line.lacks_entries();
            let planned = PlannedClaim { claim, is_partial, marks_existing: line.is_for_files };
            if !planned.is_needed(existing, known, &tree)? {
                self.report.unchanged += 1;
                accepted.push(line);
                continue;
            }
            let mut pin =
                Pin { allocations: existing.unwrap_or(&line.pin).allocations.clone(), ..line.pin.clone() };
            if let Some(existing) = existing.filter(|_| pin.replication_min == 0) {
                (pin.replication_min, pin.replication_max) =
                    (existing.replication_min, existing.replication_max);
            }
            if let Err(error) = pin.check() {
                self.fail(&[line], &error);
                continue;
            }
            let bytes = known.map_or(0, |known| known.bytes).max(line.bytes);
            claims.push((pin, RestoreClaim { bytes, ..claim }));
            waiting.push(line);
        }
        for (line, refusal) in waiting.into_iter().zip(self.files.claim_restored(claims).await?) {
            if let Some(error) = refusal {
                self.fail(&[line], &error);
                continue;
            }
            *if line.is_new() { &mut self.report.added } else { &mut self.report.unchanged } += 1;
            accepted.push(line);
        }
        Ok(accepted)
    }
}
