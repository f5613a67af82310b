//! A preview commits nothing, so it has to add up by itself what the state would count towards quotas.

use super::{MergeTarget, TreeMerge};
use pinfold_base::{Error, Result};
use pinfold_state::tree::{Entry, EntryId, Lookup as _};
use std::collections::HashMap;

/// The bytes that each top-level folder would have gained.
#[derive(Default)]
pub(super) struct QuotaForecast(HashMap<EntryId, u64>);

impl TreeMerge {
    /// In a preview, refuses an entry for which the innermost level would have no room.
    pub(super) fn foresee(&mut self, entry: &Entry) -> Result<()> {
        let level = self.levels.get(1).filter(|level| self.rules.dry_run && !level.is_removed);
        let Some(MergeTarget::At(to)) = level.map(|level| &level.place) else { return Ok(()) };
        let top = self.files.tree.path_to(to.id)?.filter(|_| !to.rebuilds);
        let Some(remaining) = top.and_then(|top| top.remaining_quota()) else { return Ok(()) };
        let charged =
            entry.terms.retention.charge.filter(|(folder, _)| *folder == to.id).map_or(0, |(_, bytes)| bytes);
        let gained = self.forecast.0.entry(to.id).or_default();
        let total = gained.saturating_add(entry.size.saturating_sub(charged));
        if total > remaining {
            return Err(Error::too_large(
                "this would exceed the quota of its folder: remove something there, or raise the quota",
            ));
        }
        *gained = total;
        Ok(())
    }
}
