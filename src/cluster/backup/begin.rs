//! The first step of a restore: what the cluster can do, and how far an earlier run has come.

use super::BackupService;
use cid::Cid;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use pinfold_base::runtime::boxed;
use pinfold_base::types::PinMode;
use pinfold_base::Result;
use pinfold_files::TreeRules;
use pinfold_peer::principal::Principal;
use pinfold_state::tree::{RestoreId, RestoreLookup as _, StoredCid, Viewer};
use pinfold_state::{version, Pin};
use serde::{Deserialize, Serialize};

/// A line of the answer to `POST /restore/begin`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RestoreStart {
    Cluster {
        /// False while a board runs a release before 0.25.
        has_claims: bool,
        /// Whether the backup is of this cluster.
        is_own: bool,
        /// Whether an earlier run has stopped, and may have left blocks without a claim.
        #[serde(default)]
        is_continued: bool,
    },
    /// An earlier run has brought back all the content of this pin.
    Stored(StoredCid),
}

/// The blocks of a pin that an earlier run has left, as the field `stored` of the pin's line.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct StoredPart {
    pub last: StoredCid,
    pub bytes: u64,
}

impl BackupService {
    /// How many blocks at the start of this list a board has. Only programs on a board may know that.
    #[boxed]
    pub async fn count_stored(&self, by: &Principal, blocks: &[Cid], new_pin: Option<Cid>) -> usize {
        // The blocks of a pin that exists may have been damaged unnoticed, and sending them repairs that.
        if by.viewer != Viewer::Board || new_pin.is_some_and(|pin| self.local.find(&pin) != Ok(None)) {
            return 0;
        }
        let answers = self.placement.ask_for_blocks(blocks).await;
        (0..blocks.len())
            .take_while(|n| answers.iter().flatten().any(|has| has.get(*n) == Some(&true)))
            .count()
    }

    #[boxed]
    pub async fn begin_restore(
        &self,
        by: Principal,
        id: RestoreId,
        rules: &TreeRules,
    ) -> Result<BoxStream<'static, Result<RestoreStart>>> {
        by.check_admin("restore")?;
        let (files, tree) = (self.files.view(by), self.local.tree());
        let has_claims = self.local.cluster_version() >= version::HIDDEN_CLAIMS;
        let earlier = tree.restores()?.into_iter().find(|(known, _)| *known == id);
        let first = stream::iter([Ok(RestoreStart::Cluster {
            has_claims,
            is_own: files.is_own_backup(rules)?,
            is_continued: earlier.is_some(),
        })]);
        if !has_claims || rules.dry_run {
            return Ok(first.boxed());
        }
        files.renew_restore(id).await?;
        files.defer_scopes_for_restore().await?;
        let has_begun = earlier.is_some_and(|(_, restore)| restore.pins > 0);
        // The CIDs may be those of private files.
        if !has_begun || *files.viewer() != Viewer::Board {
            return Ok(first.boxed());
        }
        let claimed = move |pin: &Pin| {
            tree.restore_claim(&pin.cid)
                .ok()?
                .filter(|claim| claim.restore == id && pin.mode == PinMode::Recursive)
                .map(|_| StoredCid(pin.cid))
        };
        let pages = self.pins.pins_with_copies(&[], claimed).await?;
        let stored = pages.map_ok(|page| {
            stream::iter(
                page.into_iter()
                    .filter(|(_, copies)| copies.there > 0)
                    .map(|(cid, _)| Ok(RestoreStart::Stored(cid))),
            )
        });
        Ok(first.chain(stored.try_flatten()).boxed())
    }
}
