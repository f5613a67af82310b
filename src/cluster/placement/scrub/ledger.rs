//! What a board remembers of its scrubs, and the arithmetic of their pace. No clock is read here.

use pinfold_base::clock::Timestamp;
use pinfold_base::durable::write_private;
use pinfold_base::error::{Error, Result};
use pinfold_tracker::DamageCounts;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

const FORMAT: u32 = 1;
/// Running time that a pass in the background is spread over. It leaves two days of the month for the last slice.
const PERIOD: Duration = Duration::from_secs(28 * 24 * 3_600);
/// Running time between two slices of such a pass.
const SLICE: Duration = Duration::from_secs(24 * 3_600);
/// The running time is saved this often, so that it adds up on a board that loses power every day.
const CHECKPOINT: Duration = Duration::from_secs(3_600);
/// A disk is judged by this many passes, including the current one.
const JUDGED_PASSES: usize = 6;
/// It is failing if so many of them found damage, …
const FAILING_PASSES: usize = 3;
/// … or if they found so many damaged blocks together. One bad erase block of a card takes up to 17 of the usual size.
const FAILING_BLOCKS: u64 = 20;

/// The pass that is under way. There always is one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ScrubPass {
    /// What was verified last: the number of a block file, or with Kubo a pin's CID.
    pub(super) after: Option<Vec<u8>>,
    pub(super) done: u64,
    /// Seconds of running time since it began.
    pub(super) seconds: u64,
    /// How many of its daily slices are done.
    #[serde(default)]
    pub(super) slices: u64,
    /// Whether somebody asked for it, so that it runs at full speed.
    pub(super) requested: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ScrubLedger {
    version: u32,
    /// The IPFS node that this is about. A new disk has a new one.
    pub(super) node: String,
    pub(super) pass: ScrubPass,
    pub(super) finished: Option<Timestamp>,
    pub(super) damaged: u64,
    pub(super) repaired: u64,
    /// Damaged blocks found during each recent pass, the current one first.
    recent: Vec<u64>,
}

impl ScrubLedger {
    pub(super) fn new(node: String) -> ScrubLedger {
        ScrubLedger { version: FORMAT, node, ..ScrubLedger::default() }
    }

    /// An unreadable file only costs the position and the history, so it does not stop the peer.
    pub(super) fn load(file: &Path) -> ScrubLedger {
        let Ok(text) = std::fs::read(file) else { return ScrubLedger::new(String::new()) };
        match serde_json::from_slice::<ScrubLedger>(&text) {
            Ok(ledger) if ledger.version == FORMAT => ledger,
            _ => {
                log::warn!("{} is damaged or from a newer version: the scrub starts over", file.display());
                ScrubLedger::new(String::new())
            }
        }
    }

    pub(super) fn save(&self, file: &Path) -> Result<()> {
        let text = serde_json::to_vec(self).map_err(|error| Error::internal(error.to_string()))?;
        write_private(file, &text)
    }

    pub(super) fn count(&mut self, tally: DamageCounts) {
        self.damaged = self.damaged.saturating_add(tally.found);
        self.repaired = self.repaired.saturating_add(tally.repaired);
        match self.recent.first_mut() {
            Some(current) => *current = current.saturating_add(tally.found),
            None => self.recent.push(tally.found),
        }
    }

    pub(super) fn finish(&mut self, now: Timestamp) {
        self.finished = Some(now);
        self.pass = ScrubPass::default();
        self.recent.insert(0, 0);
        self.recent.truncate(JUDGED_PASSES);
    }

    pub(super) fn is_failing(&self) -> bool {
        let bad_passes = self.recent.iter().filter(|found| **found > 0).count();
        let bad_blocks = self.recent.iter().fold(0, |sum: u64, found| sum.saturating_add(*found));
        bad_passes >= FAILING_PASSES || bad_blocks >= FAILING_BLOCKS
    }
}

impl ScrubPass {
    pub(super) fn until_checkpoint(&self) -> Duration {
        Duration::from_secs(CHECKPOINT.as_secs() - self.seconds % CHECKPOINT.as_secs())
    }

    /// How many slices should be done by now.
    pub(super) fn slices_due(&self) -> u64 {
        self.seconds / SLICE.as_secs()
    }

    pub(super) fn has_work(&self) -> bool {
        self.must_end() || self.slices < self.slices_due()
    }

    /// Whether all the rest is due now.
    pub(super) fn must_end(&self) -> bool {
        self.requested || self.seconds >= PERIOD.as_secs()
    }

    /// How many of `total` keys should be verified by now; `None` when the pass has to end.
    pub(super) fn due(&self, total: u64) -> Option<u64> {
        (!self.must_end()).then(|| total.saturating_mul(self.seconds) / PERIOD.as_secs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_works_once_a_day_and_ends_within_thirty_days() {
        let total = 1_000_000;
        let mut pass = ScrubPass { seconds: 17, ..ScrubPass::default() };
        loop {
            pass.seconds += pass.until_checkpoint().as_secs();
            if !pass.has_work() {
                continue;
            }
            let Some(due) = pass.due(total) else { break };
            assert!((35_700..35_720).contains(&(due - pass.done)), "{pass:?}");
            (pass.done, pass.slices) = (due, pass.slices_due());
        }
        assert!(pass.seconds < 30 * 24 * 3_600 && total - pass.done < 35_720, "{pass:?}");
        assert_eq!(ScrubPass { requested: true, ..ScrubPass::default() }.due(total), None);
    }

    #[test]
    fn a_disk_is_failing_when_damage_recurs_or_is_widespread() {
        let after = |passes: &[u64]| {
            let mut ledger = ScrubLedger::new(String::new());
            for found in passes {
                ledger.count(DamageCounts { found: *found, repaired: *found });
                ledger.finish(Timestamp::ZERO);
            }
            ledger.is_failing()
        };
        assert!(!after(&[17]) && !after(&[1, 0, 1]));
        assert!(after(&[20]) && after(&[1, 0, 1, 0, 1]));
        assert!(!after(&[1, 1, 1, 0, 0, 0]), "old damage is forgotten");
    }
}
