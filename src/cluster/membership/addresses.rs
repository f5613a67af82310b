//! Keeps addresses in sync between the network host and the replicated membership.

use super::MembershipService;
use async_channel::Receiver;
use async_trait::async_trait;
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, Backoff};
use pinfold_base::worker::{next_event, retry_or, Round, Worker};
use pinfold_net::HostEvent;
use pinfold_peer::local::LocalPeer;
use pinfold_state::Event;
use std::sync::Arc;
use std::time::Duration;

/// The initial delay before retrying to update this board's member record.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long to wait before replicating changed addresses, because interfaces come up in bursts.
const ADDRESS_SETTLE: Duration = Duration::from_secs(1);

/// Tells the host whom to stay connected to, and at which addresses.
pub(super) struct MemberConnector {
    service: Arc<MembershipService>,
    events: Receiver<Event>,
    greeted: Vec<PeerId>,
}

impl MemberConnector {
    pub(super) fn new(service: &Arc<MembershipService>) -> Self {
        let events = service.local.consensus.member_events();
        MemberConnector { service: service.clone(), events, greeted: Vec::new() }
    }
}

#[async_trait]
impl Worker for MemberConnector {
    fn name(&self) -> String {
        "member-connections".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        if last.is_some() {
            while !matches!(next_event(&self.events).await, Event::MembersChanged | Event::Replaced) {}
        }
    }

    async fn work(&mut self) -> Result<()> {
        let MembershipService { local, metrics, .. } = &*self.service;
        let host = local.rpc.host();
        let mut members = local.consensus.members();
        members.retain(|member| member.peer_id != local.me);
        for member in members.iter().filter(|member| !member.addresses.is_empty()) {
            host.set_addresses(member.peer_id, member.addresses.clone());
        }
        let others: Vec<PeerId> = members.iter().map(|member| member.peer_id).collect();
        host.keep_connected(others.clone());
        // Keep our own readings too: a joining peer measures before it is a member, and not again until much
        // later.
        let kept: Vec<PeerId> = others.iter().copied().chain([local.me]).collect();
        metrics.readings.lock().retain(&kept);
        for peer in others.iter().filter(|peer| !self.greeted.contains(peer) && host.is_connected(peer)) {
            // The peer connected before it was a member, so it did not get our metrics at that time.
            metrics.resend_until_acked(*peer, &[], Duration::ZERO);
        }
        self.greeted = others;
        Ok(())
    }
}

/// Keeps our addresses in the replicated membership up to date.
pub(super) struct AddressReporter {
    local: Arc<LocalPeer>,
    events: Receiver<HostEvent>,
    backoff: Backoff,
}

impl AddressReporter {
    pub(super) fn new(local: &Arc<LocalPeer>) -> Self {
        // Retry quickly: a joining board becomes a member within moments, and may have been renamed while
        // joining.
        let backoff = Backoff::new(RETRY_DELAY, local.settings.ping_interval.max(RETRY_DELAY));
        AddressReporter { local: local.clone(), events: local.rpc.host().events(), backoff }
    }
}

#[async_trait]
impl Worker for AddressReporter {
    fn name(&self) -> String {
        "own-addresses".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        let changed = async {
            while !matches!(next_event(&self.events).await, HostEvent::AddressesChanged) {}
            runtime::sleep(ADDRESS_SETTLE).await;
        };
        retry_or(last, &mut self.backoff, changed).await;
    }

    async fn work(&mut self) -> Result<()> {
        let addresses = self.local.rpc.host().addresses();
        self.local.consensus.update_self(addresses, self.local.is_witness()).await.inspect_err(|error| {
            log::debug!(target: "cluster", "our addresses are not replicated yet: {error}");
        })
    }
}
