//! Backs up and restores the replicated state. The crate `backup` stores it. See decision
//! 37.
//!
//! | file | contents |
//! |---|---|
//! | `format` | what a backup holds besides the pin list |
//! | `snapshot` | reading all of it at one position of the log |
//! | `begin` | starting or continuing a restore |
//! | `pins` | restoring pins together with their content |
//! | `placement` | which boards take that content |
//! | `links` | share links |
//! | `totals` | whether a restored folder has the files of the saved one |
//! | `accounts` | restoring users, tokens, keys and public marks |
//! | `finish` | releasing the pins that turned out not to be needed |
//! | `kubo`, `former_kubo`, `kubo_use` | what the cluster has of a Kubo's content; what this peer had pinned there; that it pins there |
//!
//! A restore only adds, so it can be repeated. It must never hand out a secret that was not asked for.

mod accounts;
mod begin;
mod finish;
mod format;
pub mod former_kubo;
pub mod kubo;
mod kubo_use;
mod links;
mod pins;
mod placement;
mod snapshot;
mod totals;

pub use accounts::{AccountsReport, SavedAccounts};
pub use begin::{RestoreStart, StoredPart};
pub use finish::{FinishReport, InterimPin};
pub use format::{
    check_format, BackupHeader, ExtraLine, LeftOut, SavedSecrets, SavedSharing, SnapshotInfo, FORMAT,
    FORMAT_WITHOUT_LIMITS, FORMAT_WITH_SHARED_ARCHIVES,
};
pub use pins::{FailedPin, PinRules, PinsPlan, PinsReport, PlannedLine, CONTENT_PART, MAX_PINS, PIN_PART};
pub use totals::FolderTotals;

use crate::accounts::secrets::SecretService;
use crate::MirrorService;
use pinfold_files::FileService;
use pinfold_peer::local::LocalPeer;
use pinfold_peer::metrics::MetricsService;
use pinfold_peer::network::PublicNetwork;
use pinfold_peer::pins::PinService;
use pinfold_peer::placement::PlacementService;
use std::sync::Arc;

/// Most blocks that one `POST /backup/blocks` may ask for.
pub const MAX_BLOCKS: usize = 512;

/// Makes and restores backups.
pub struct BackupService {
    local: Arc<LocalPeer>,
    metrics: Arc<MetricsService>,
    secrets: Arc<SecretService>,
    network: Arc<PublicNetwork>,
    placement: Arc<PlacementService>,
    pins: Arc<PinService>,
    files: Arc<FileService>,
    mirrors: Arc<MirrorService>,
}

impl BackupService {
    #[allow(clippy::too_many_arguments, reason = "a service is given those that it uses")]
    pub(crate) fn new(
        local: &Arc<LocalPeer>,
        metrics: &Arc<MetricsService>,
        secrets: &Arc<SecretService>,
        network: &Arc<PublicNetwork>,
        placement: &Arc<PlacementService>,
        pins: &Arc<PinService>,
        files: &Arc<FileService>,
        mirrors: &Arc<MirrorService>,
    ) -> Arc<Self> {
        Arc::new(BackupService {
            local: local.clone(),
            metrics: metrics.clone(),
            secrets: secrets.clone(),
            network: network.clone(),
            placement: placement.clone(),
            pins: pins.clone(),
            files: files.clone(),
            mirrors: mirrors.clone(),
        })
    }
}
