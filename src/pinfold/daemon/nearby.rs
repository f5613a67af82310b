//! Multicast discovery of other peers with the same secret.
//!
//! A fresh peer that was given no addresses and discovers two clusters does not choose: it exits with an
//! error that names both. Other uses of discovery are in [`super::formation`].
//!
//! Peers with a different secret cannot be reached, and are ignored.

use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use parking_lot::Mutex;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::worker::next_event;
use pinfold_cluster::founding::BootstrapResponder;
use pinfold_config::{Env, PeerFolder};
use pinfold_net::{Host, HostEvent};
use pinfold_raft::formation::LISTEN_TIME;
use pinfold_raft::founding::{FoundingReply, Membership};
use pinfold_state::RaftId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of discovered peers to remember; a home has about a dozen.
const MAX_NEARBY: usize = 64;

/// Discovered peers, with their addresses.
#[derive(Clone)]
pub(super) struct NearbyPeers {
    host: Host,
    responder: BootstrapResponder,
    heard: Arc<Mutex<BTreeMap<PeerId, Vec<Multiaddr>>>>,
    /// Holds a message if a peer was discovered since the last wait. Closed when the host stops.
    news: async_channel::Receiver<()>,
}

impl NearbyPeers {
    /// Starts collecting peers. Discovery reports each peer only once.
    pub(super) fn listen(host: &Host, responder: &BootstrapResponder) -> NearbyPeers {
        let (events, heard) = (host.events(), Arc::new(Mutex::new(BTreeMap::new())));
        let (sender, news) = async_channel::bounded(1);
        let nearby =
            NearbyPeers { host: host.clone(), responder: responder.clone(), heard: heard.clone(), news };
        runtime::spawn(async move {
            while let Ok(event) = events.recv().await {
                if let HostEvent::Discovered(peer, addresses) = event {
                    let mut heard = heard.lock();
                    if heard.len() < MAX_NEARBY {
                        heard.insert(peer, addresses);
                        let _ = sender.try_send(());
                    }
                }
            }
        })
        .detach();
        nearby
    }

    /// Waits until another peer is discovered.
    pub(super) async fn until_new_peer(&self) {
        next_event(&self.news).await;
    }

    pub(super) fn heard(&self) -> BTreeMap<PeerId, Vec<Multiaddr>> {
        self.heard.lock().clone()
    }

    /// To which cluster a peer belongs; `None` when it has another secret, or belongs to none yet.
    async fn membership(
        &self,
        raft_id: RaftId,
        peer: PeerId,
        addresses: Vec<Multiaddr>,
    ) -> Option<Membership> {
        if !self.host.is_connected(&peer) {
            self.host.connect(peer, addresses).await.ok()?;
        }
        match self.responder.ask(peer, &[], raft_id).await {
            Ok(FoundingReply::Member(theirs)) => Some(theirs),
            _ => None,
        }
    }

    /// Queries the peers discovered within `LISTEN_TIME`, and fails if they belong to more than one cluster.
    /// A single cluster is only reported later, as a split, because a peer started without addresses is meant
    /// to found its own.
    pub(super) async fn must_not_guess(&self, raft_id: RaftId) -> Result<()> {
        let (until, mut asked) = (Instant::now() + LISTEN_TIME, Vec::new());
        let mut found: BTreeMap<u64, (PeerId, Option<Multiaddr>)> = BTreeMap::new();
        while Instant::now() < until {
            let new: Vec<_> = self.heard().into_iter().filter(|(peer, _)| !asked.contains(peer)).collect();
            if new.is_empty() {
                runtime::sleep(POLL_INTERVAL).await;
                continue;
            }
            asked.extend(new.iter().map(|(peer, _)| *peer));
            let answers = new.into_iter().map(|(peer, addresses)| async move {
                let theirs = self.membership(raft_id, peer, addresses.clone()).await?;
                Some((theirs.cluster_id, (peer, addresses.into_iter().next())))
            });
            found.extend(futures::future::join_all(answers).await.into_iter().flatten());
        }
        if found.len() < 2 {
            return Ok(());
        }
        let named = found.iter().take(2).map(|(cluster, (peer, address))| {
            let at = address
                .clone()
                .map_or_else(|| format!("/p2p/{peer}"), |a| a.with(Protocol::P2p(*peer)).to_string());
            format!("{cluster:016x} (of {at})")
        });
        let named: Vec<String> = named.collect();
        Err(Error::conflict(here(format!(
            "there are {} clusters nearby with the secret of this fresh peer, {}, and it does not guess which one to \
             join: use `pinfold join TOKEN` or `daemon --bootstrap ADDRESS`, or set a different cluster.secret to \
             found another",
            found.len(),
            named.join(" and ")
        ))))
    }
}

/// Whether the folder's secret is about to be generated, so that no other peer can have it.
pub(super) fn secret_is_new(folder: &PeerFolder, env: &Env) -> bool {
    pinfold_config::init::is_fresh(folder) && env.get("CLUSTER_SECRET").is_none()
}
