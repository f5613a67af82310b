//! Which IPFS nodes may enter the embedded nodes' private network with a former key: those of the members.

use super::MetricsService;
use async_trait::async_trait;
use libp2p::PeerId;
use pinfold_net::{AdmissionPolicy, Key};
use std::sync::{Arc, Weak};

struct ContentAdmission(Weak<MetricsService>);

#[async_trait]
impl AdmissionPolicy for ContentAdmission {
    fn is_member(&self, node: &PeerId) -> bool {
        let Some(metrics) = self.0.upgrade() else { return false };
        let node = node.to_string();
        let is_node_of = |peer: &PeerId| {
            let monitor = metrics.readings.lock();
            monitor.last_ping(peer).is_some_and(|ping| ping.ipfs_id == node)
        };
        let peer = metrics.local.member_ids().into_iter().find(is_node_of);
        peer.is_some_and(|peer| metrics.local.holds_content(&peer).unwrap_or(false))
    }

    /// The content network has no invitations.
    async fn receive(&self, _: PeerId, _: u64, _: Key, _: Vec<u8>) -> Vec<u8> {
        Vec::new()
    }
}

impl MetricsService {
    pub fn content_admission(self: &Arc<Self>) -> Arc<dyn AdmissionPolicy> {
        Arc::new(ContentAdmission(Arc::downgrade(self)))
    }
}
