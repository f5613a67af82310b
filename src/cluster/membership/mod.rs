//! Who belongs to the cluster: founding, inviting, joining, leaving and being removed.
//!
//! | file | contents |
//! |---|---|
//! | `founding`, `joining`, `witness` | becoming a member |
//! | `trust`, `content_key` | invitations, the cluster's secret, and the key that witnesses do not get |
//! | `leave`, `removal` | leaving, once the peer's copies are handed over |
//! | `addresses`, `address_lookup` | where the members are |
//! | `zones` | their zones and votes |
//! | `version` | negotiating the cluster version |

mod address_lookup;
mod addresses;
pub mod content_key;
pub mod founding;
pub(crate) mod joining;
mod leave;
mod removal;
pub(crate) mod trust;
mod version;
pub(crate) mod witness;
pub(crate) mod zones;

use crate::accounts::users::AccountService;
use crate::recovery::RecoveryService;
use pinfold_base::runtime::{self, boxed};
use pinfold_peer::local::LocalPeer;
use pinfold_peer::metrics::MetricsService;
use pinfold_peer::placement::PlacementService;
use smol::Task;
use std::sync::Arc;

/// Admits and removes members.
pub struct MembershipService {
    local: Arc<LocalPeer>,
    metrics: Arc<MetricsService>,
    recovery: Arc<RecoveryService>,
    placement: Arc<PlacementService>,
    accounts: Arc<AccountService>,
    removals: removal::Removals,
}

impl MembershipService {
    pub(crate) fn new(
        local: &Arc<LocalPeer>,
        metrics: &Arc<MetricsService>,
        recovery: &Arc<RecoveryService>,
        placement: &Arc<PlacementService>,
        accounts: &Arc<AccountService>,
    ) -> Arc<Self> {
        Arc::new(MembershipService {
            local: local.clone(),
            metrics: metrics.clone(),
            recovery: recovery.clone(),
            placement: placement.clone(),
            accounts: accounts.clone(),
            removals: removal::Removals::new(local.settings.drained_file.with_file_name("removals.json")),
        })
    }

    /// Starts answering the other peers, and starts its workers.
    pub(crate) fn start(self: &Arc<Self>) -> Vec<Task<()>> {
        let calls = self.local.rpc.answers(self.clone());
        address_lookup::answers(&calls);
        content_key::answers(&calls);
        joining::answers(&calls);
        witness::answers(&calls);
        let workers = &self.local.workers;
        let service = self.clone();
        vec![
            workers.start(addresses::MemberConnector::new(self)),
            workers.start(addresses::AddressReporter::new(&self.local)),
            workers.start(address_lookup::AddressLookup::new(self)),
            workers.start(version::VersionNegotiator(self.clone())),
            runtime::spawn(async move { removal::resume(&service).await }),
        ]
    }

    #[boxed]
    pub(crate) async fn stop(&self) {
        self.removals.stop().await;
    }
}
