//! The last step of a restore, once the entries have their claims.

use super::pins::plain_pin;
use super::BackupService;
use crate::Principal;
use futures::{Stream, TryStreamExt as _};
use pinfold_base::error::Result;
use pinfold_state::replacement::ReplacedClaim;
use pinfold_state::tree::transfer::interim_time;
use pinfold_state::tree::{Lookup as _, RestoreId, StoredCid};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
pub struct FinishReport {
    /// Pins that nothing needed.
    pub released: Vec<StoredCid>,
    /// Entries that were made from the versions of names.
    pub converted: u64,
}

/// A plain pin that a restore has made to keep content until its entries are back.
#[derive(Serialize, Deserialize)]
pub struct InterimPin {
    pub cid: StoredCid,
    /// The time in the pin's line, in Unix seconds. A plain pin that has not got its timestamp from that is somebody else's.
    pub made: i64,
    /// Whether entries that need it have taken it over. A plain pin beside them is then somebody else's too.
    pub is_handed_over: bool,
    /// Set for a replaced pin, which is to wait for this successor again.
    pub successor: Option<StoredCid>,
}

impl BackupService {
    /// Ends the restore's claims, and the interim pins of a command or cluster before 0.25.
    /// If the backup `has_versions` of names, turns those into files.
    pub async fn finish_restore(
        &self,
        by: Principal,
        mut interim: impl Stream<Item = Result<InterimPin>> + Unpin,
        has_versions: bool,
        restore: Option<RestoreId>,
    ) -> Result<FinishReport> {
        by.check_admin("restore pins")?;
        let tree = self.local.tree();
        let mut report = FinishReport::default();
        while let Some(InterimPin { cid, made, is_handed_over, successor }) = interim.try_next().await? {
            let made = if successor.is_some() { made } else { interim_time(made).secs };
            if !self.local.find(&cid.0)?.is_some_and(|pin| pin.has_own_pin() && pin.timestamp.secs == made) {
                continue;
            }
            if let Some(StoredCid(successor)) = successor {
                // It stays a plain pin unless its successor is still awaited. Otherwise it would go at once.
                if self.local.find(&successor)?.is_some()
                    && !self.placement.on_no_board(vec![successor]).await.is_empty()
                {
                    self.pins.commit_replacement(cid.0, ReplacedClaim::Request(0), successor, None).await?;
                } else {
                    log::warn!(target: "cluster", "the old version {} is restored as a plain pin: unpin it when {successor} has its copies", cid.0);
                }
                continue;
            }
            let is_needed = tree.needs(&cid.0)?;
            if !is_needed || !is_handed_over {
                self.pins.end_request(plain_pin(cid.0)).await?;
                report.released.extend((!is_needed).then_some(cid));
            }
        }
        if let Some(id) = restore {
            self.files.view(by.clone()).end_restore(id, true, &mut |cid| report.released.push(cid)).await?;
        }
        if has_versions && self.local.has_claims() {
            report.converted = self.files.view(by).convert_paths(true).await?;
        }
        Ok(report)
    }
}
