//! Clusters nearby: what multicast discovery tells about others that have the same secret.
//!
//! One secret in two clusters happens: two boards of one image, each started alone. They must never become one by
//! meeting on a network (both have a history, and Raft knows one), so discovery never makes a member of anyone; but it
//! is worth a sentence, for one of the two is probably a mistake. And a fresh peer that was told of nobody and hears of
//! two clusters does not choose: it ends with a sentence that names both.
//!
//! Whoever has another secret does not answer, and is none of our business.

use async_trait::async_trait;
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use parking_lot::Mutex;
use pinfold_base::advice::{elsewhere, here};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::worker::{next_event, Round, Worker};
use pinfold_cluster::founding::BootstrapResponder;
use pinfold_config::{Env, PeerFolder};
use pinfold_net::{Host, HostEvent};
use pinfold_raft::founding::{FoundingReply, Membership};
use pinfold_raft::Consensus;
use pinfold_state::RaftId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a peer that is about to found a cluster of its own listens for others first: once in its life. Neighbours are
/// heard of after about a second (a second question on the wire, should the first one be lost).
const LISTEN: Duration = Duration::from_secs(2);
/// Between two looks at whom was heard of meanwhile.
const LOOK: Duration = Duration::from_millis(20);
/// Most peers nearby that are remembered; a home has a dozen.
const MAX_NEARBY: usize = 64;
/// Before a peer that did not say to which cluster it belongs is asked again: it may be starting.
const ASK_AGAIN: Duration = Duration::from_secs(5);
/// How often such a peer is asked; who has another secret never answers.
const MAX_ATTEMPTS: u32 = 6;

/// Peers that were heard of, with their addresses.
#[derive(Clone)]
pub(super) struct NearbyPeers {
    host: Host,
    responder: BootstrapResponder,
    heard: Arc<Mutex<BTreeMap<PeerId, Vec<Multiaddr>>>>,
    /// Full when somebody was heard of since the last look; closed at the end of the host.
    news: async_channel::Receiver<()>,
}

impl NearbyPeers {
    /// Listens from now on; discovery tells of each peer once.
    pub(super) fn listen(host: &Host, responder: &BootstrapResponder) -> NearbyPeers {
        let (events, heard) = (host.events(), Arc::new(Mutex::new(BTreeMap::new())));
        let (tell, news) = async_channel::bounded(1);
        let nearby =
            NearbyPeers { host: host.clone(), responder: responder.clone(), heard: heard.clone(), news };
        runtime::spawn(async move {
            while let Ok(event) = events.recv().await {
                if let HostEvent::Discovered(peer, addresses) = event {
                    let mut heard = heard.lock();
                    if heard.len() < MAX_NEARBY {
                        heard.insert(peer, addresses);
                        let _ = tell.try_send(());
                    }
                }
            }
        })
        .detach();
        nearby
    }

    fn heard(&self) -> BTreeMap<PeerId, Vec<Multiaddr>> {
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

    /// Listens a little and asks whoever was heard of; an error when they are of more than one cluster. One cluster is
    /// told in the log, later, by [`NearbyClusterReporter`]: whoever starts a peer without naming others wants one of its own.
    pub(super) async fn must_not_guess(&self, raft_id: RaftId) -> Result<()> {
        let (until, mut asked) = (Instant::now() + LISTEN, Vec::new());
        let mut found: BTreeMap<u64, (PeerId, Option<Multiaddr>)> = BTreeMap::new();
        while Instant::now() < until {
            let new: Vec<_> = self.heard().into_iter().filter(|(peer, _)| !asked.contains(peer)).collect();
            if new.is_empty() {
                runtime::sleep(LOOK).await;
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

/// Logs, once for each, which other clusters with our secret are nearby.
pub(super) struct NearbyClusterReporter {
    nearby: NearbyPeers,
    consensus: Consensus,
    attempts: BTreeMap<PeerId, u32>,
    reported: BTreeSet<u64>,
    must_ask_again: bool,
}

impl NearbyClusterReporter {
    pub(super) fn new(nearby: NearbyPeers, consensus: &Consensus) -> Self {
        let (attempts, reported) = Default::default();
        NearbyClusterReporter {
            nearby,
            consensus: consensus.clone(),
            attempts,
            reported,
            must_ask_again: false,
        }
    }
}

#[async_trait]
impl Worker for NearbyClusterReporter {
    fn name(&self) -> String {
        "nearby-clusters".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        let news = next_event(&self.nearby.news);
        if std::mem::take(&mut self.must_ask_again) {
            smol::future::or(news, runtime::sleep(ASK_AGAIN)).await;
        } else {
            news.await;
        }
    }

    async fn work(&mut self) -> Result<()> {
        for (peer, addresses) in self.nearby.heard() {
            let status = self.consensus.status();
            let tried = self.attempts.entry(peer).or_default();
            // A peer that has just joined knows no members yet, and takes everybody for one.
            if self.consensus.is_member(&peer) || *tried >= MAX_ATTEMPTS {
                continue;
            }
            *tried += 1;
            let Some(theirs) = self.nearby.membership(status.raft_id, peer, addresses).await else {
                self.must_ask_again |= *tried < MAX_ATTEMPTS;
                continue;
            };
            *tried = MAX_ATTEMPTS;
            // Ours: it joined in this very moment.
            if theirs.cluster_id != status.cluster_id && self.reported.insert(theirs.cluster_id) {
                let message = format!(
                    "peer {peer} nearby has our secret but belongs to another cluster, {:016x} (ours is {:016x}): \
                     they stay separate. To merge them, run `pinfold state cleanup` on the peers of the one to \
                     give up and let them join the other with `pinfold join TOKEN`; otherwise, change the \
                     cluster.secret of one of them",
                    theirs.cluster_id, status.cluster_id
                );
                log::warn!(target: "cluster", "{}", elsewhere(message));
            }
        }
        Ok(())
    }
}

/// Whether nobody else can know the secret of this folder yet: it is about to be made.
pub(super) fn secret_is_new(folder: &PeerFolder, env: &Env) -> bool {
    pinfold_config::init::is_fresh(folder) && env.get("CLUSTER_SECRET").is_none()
}
