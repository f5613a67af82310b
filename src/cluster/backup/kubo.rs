//! Tells `pin import --from-kubo` and `doctor` what the cluster has of a Kubo's content. See decision 63.

use super::former_kubo::{FormerKubo, FormerPins};
use super::{BackupService, MAX_BLOCKS};
use cid::Cid;
use pinfold_base::advice::here;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::{PinMode, FOLLOW_KEY};
use pinfold_base::{durable, Error, Kind, Result};
pub use pinfold_peer::placement::holdings::{CopyCheck, Holding};
use pinfold_peer::principal::Principal;
use pinfold_state::tree::{RestoreLookup as _, StoredCid, Viewer, FIRST_IMPORT_ID};
use pinfold_state::version;
use pinfold_tracker::fingerprints::Fingerprint;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The answer to `GET /kubo`.
#[derive(Serialize, Deserialize)]
pub struct ImportConditions {
    pub shares_everything: bool,
    pub is_on_board: bool,
    /// Of each board that has answered.
    pub free_bytes: Vec<u64>,
    /// This board does not know what peers had pinned in that Kubo.
    #[serde(default)]
    pub lacks_record: bool,
    /// Peers have pinned in that Kubo, or may have, and this board has no record of it.
    #[serde(default)]
    pub has_unrecorded: bool,
    /// The peer ids of the Kubos in which peers are known to have pinned.
    #[serde(default)]
    pub used_kubos: BTreeSet<String>,
}

/// The body of `POST /kubo/pins`.
#[derive(Serialize, Deserialize)]
pub struct PinSurvey {
    /// The Kubo's peer id.
    pub source: String,
    /// `None` asks only for the claims.
    pub check: Option<CopyCheck>,
    /// CIDs, and whether their pins are direct.
    pub pins: Vec<(StoredCid, bool)>,
    /// The blocks of these pins are about to be sent, although they may be those of deleted private files.
    #[serde(default)]
    pub hide: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeptBy {
    #[default]
    Nothing,
    /// A plain pin that neither expires nor follows a name.
    LastingPin,
    /// Claims that may end without an unpin, such as those of files.
    OtherClaims,
    /// Only an unfinished restore or import.
    Restore,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct PinFinding {
    pub kept_by: KeptBy,
    pub copies: Holding,
    pub is_public: bool,
    pub is_direct: bool,
    /// Only files in Removed keep it.
    pub is_removed: bool,
    /// This board had pinned it in its former Kubo, for claims that have all ended.
    #[serde(default)]
    pub has_ended: bool,
}

impl BackupService {
    pub(super) fn former_kubo(&self) -> FormerKubo {
        let settings = &self.local.settings;
        FormerKubo::new(settings.folder.path(), durable::folder_of(&settings.drained_file))
    }

    /// `source` is the Kubo's peer id. Commands before 0.34 do not send it.
    #[boxed]
    pub async fn import_conditions(&self, by: &Principal, source: Option<&str>) -> Result<ImportConditions> {
        self.local.catch_up().await?;
        self.local.consensus().check_version(version::KUBO_IMPORT)?;
        let stores = self.placement.stores().await.into_iter().filter(|store| store.limit > 0);
        let (kubo, source, tree) = (self.former_kubo(), source.map(str::to_owned), self.local.tree());
        let read = move || Ok::<_, Error>((kubo.pins_in(source.as_deref(), &tree)?, kubo.used_kubos(&tree)?));
        let (former, used_kubos) = runtime::unblock(read).await?;
        Ok(ImportConditions {
            lacks_record: former != FormerPins::Recorded,
            has_unrecorded: former == FormerPins::Unrecorded,
            used_kubos,
            is_on_board: by.viewer == Viewer::Board,
            shares_everything: self.network.may_share_everything(),
            free_bytes: stores.map(|store| store.limit.saturating_sub(store.used)).collect(),
        })
    }

    #[boxed]
    pub async fn survey_pins(
        &self,
        by: Principal,
        PinSurvey { source, check, pins, hide }: PinSurvey,
    ) -> Result<Vec<PinFinding>> {
        by.check_admin("import from Kubo")?;
        if pins.len() > MAX_BLOCKS {
            return Err(Error::too_large(format!("ask for at most {MAX_BLOCKS} pins at once")));
        }
        // Stored blocks may be those of private files.
        let check = check.filter(|check| *check != CopyCheck::Stored || by.viewer == Viewer::Board);
        let pins = Vec::from_iter(pins.into_iter().map(|(cid, is_direct)| (cid.0, is_direct)));
        if hide && by.viewer == Viewer::Board {
            self.placement.hide_garbage(pins.iter().map(|(cid, _)| *cid).collect()).await?;
        }
        let holdings = match check {
            None => vec![Holding::default(); pins.len()],
            Some(check) => self.placement.holdings(&source, check, &pins).await.map_err(|board| {
                Error::conflict(here(format!(
                    "this Kubo is still the IPFS node of {}: there, run `pinfold config set \
                     ipfs_connector.ipfshttp=off ipfs_connector.embedded=on \
                     ipfs_connector.embedded.storage_max=disk`, restart Kubo with --offline, and restart the peer",
                    self.local.describe(&board)
                )))
            })?,
        };
        let former = self.former_kubo().record();
        let (files, local, network) =
            (self.files.view(by).adopting(), self.local.clone(), self.network.clone());
        let finding = move |(((cid, is_direct), copies), was_ours): (((Cid, bool), Holding), bool)| {
            let pin = local.find(&cid)?;
            let has_ended = was_ours && pin.is_none();
            let Some(pin) = pin.filter(|pin| is_direct || pin.mode == PinMode::Recursive) else {
                return Ok(PinFinding { copies, has_ended, ..PinFinding::default() });
            };
            match files.check_adoptable(&cid) {
                Err(error) if error.kind() == Kind::Forbidden => return Ok(PinFinding::default()),
                checked => checked?,
            }
            let lasts = pin.has_own_pin()
                && pin.expire_at.is_zero()
                && !pin.metadata.contains_key(FOLLOW_KEY)
                && (is_direct || pin.own_mode() == PinMode::Recursive);
            let other =
                if local.tree().is_only_restored(&pin)? { KeptBy::Restore } else { KeptBy::OtherClaims };
            Ok(PinFinding {
                kept_by: if lasts { KeptBy::LastingPin } else { other },
                copies,
                is_public: network.is_public_anywhere(&pin),
                is_direct: pin.mode == PinMode::Direct,
                has_ended: was_ours
                    && other == KeptBy::Restore
                    && local
                        .tree()
                        .restore_claim(&cid)?
                        .is_some_and(|claim| claim.restore >= FIRST_IMPORT_ID),
                is_removed: !lasts && files.is_only_removed(&cid)?,
            })
        };
        runtime::unblock(move || {
            let ours = former.search_sorted(pins.iter().map(|(cid, _)| Fingerprint::of(&cid.to_bytes())))?;
            pins.into_iter().zip(holdings).zip(ours).map(finding).collect()
        })
        .await
    }
}
