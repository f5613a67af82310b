//! How a fresh peer with a `crdt` section finds its cluster.

use super::surveyor::ADMIT;
use crate::daemon::enter::{StartContext, StartDecision, JOIN_LIMIT};
use libp2p::{Multiaddr, PeerId};
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_net::split_p2p;
use pinfold_raft::formation::{FreshStep, PeerStage, Survey};
use pinfold_raft::StartMode;
use pinfold_state::formation::TrustProfile;
use pinfold_state::store::rotate;
use pinfold_state::version;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl StartContext<'_> {
    /// Joins or founds a cluster. `None` leaves the decision to the rules for other configurations.
    /// `peerstore` has the addresses of other peers in that file.
    pub(in crate::daemon) async fn search(&self, peerstore: &[Multiaddr]) -> Result<Option<StartDecision>> {
        let surveyor = self.surveyor;
        let Some(profile) = &surveyor.profile else { return Ok(None) };
        surveyor.set_stage(PeerStage::Searching);
        log::info!(target: "cluster", "looking for peers of the cluster {:?}", profile.cluster_name);
        let (me, own) = (self.identity.peer_id().to_string(), surveyor.own_report()?);
        let listed = Vec::from_iter(surveyor.listed.keys().map(ToString::to_string));
        let (began, timeout) = (Instant::now(), self.config.consensus.wait_for_leader_timeout);
        loop {
            let survey = surveyor.survey(&[]).await;
            let peer = match survey.fresh_step(&me, &own, &listed, began.elapsed(), timeout) {
                FreshStep::Join(peer) | FreshStep::Rejoin(peer) => peer,
                FreshStep::Wait => {
                    runtime::sleep(POLL_INTERVAL).await;
                    continue;
                }
                FreshStep::Removed if !peerstore.is_empty() => return Err(removed()),
                FreshStep::Ambiguous if !surveyor.is_merging() => return Ok(None),
                FreshStep::Found if self.peerstore_decides(&survey, peerstore) => return Ok(None),
                FreshStep::Found | FreshStep::Ambiguous | FreshStep::Removed => {
                    return Ok(Some(StartMode::Found.into()))
                }
            };
            match self.join_unasked(&peer, &survey.0[&peer].stage, profile).await {
                Ok(decision) => return Ok(Some(decision)),
                Err(error) if began.elapsed() >= JOIN_LIMIT => return Err(could_not_join(&peer, &error)),
                Err(error) => log::warn!(target: "cluster", "could not join yet: {error}"),
            }
            runtime::sleep(RETRY_DELAY).await;
        }
    }

    async fn join_unasked(
        &self,
        peer: &str,
        stage: &PeerStage,
        profile: &TrustProfile,
    ) -> Result<StartDecision> {
        let peer = peer.parse::<PeerId>().map_err(|error| Error::internal(error.to_string()))?;
        if matches!(stage, PeerStage::Member(cluster) if cluster.version >= version::FORMATION) {
            self.rpc.ask(peer, &ADMIT, &(self.incarnation.raft_id, profile.clone())).await?;
        }
        self.ask_to_join(peer).await
    }

    /// A peerstore that names a running cluster is an instruction to join it. And a peer that has left a
    /// cluster founds no other while a member that may have the pins is off.
    fn peerstore_decides(&self, survey: &Survey, peerstore: &[Multiaddr]) -> bool {
        let peers = peerstore.iter().filter_map(|address| split_p2p(address).ok());
        peers.map(|(peer, _)| survey.0.get(&peer.to_string())).any(|report| {
            match report.map(|it| &it.stage) {
                Some(PeerStage::Member(_)) => true,
                Some(PeerStage::Searching) => false,
                // In doubt, the peer must not found a cluster.
                _ => rotate::has_old(self.data).unwrap_or(true),
            }
        })
    }
}

fn removed() -> Error {
    Error::conflict(here(
        "this peer was removed from its cluster and does not rejoin by itself: run `pinfold join TOKEN` or \
         `daemon --bootstrap ADDRESS`",
    ))
}

fn could_not_join(peer: &str, error: &Error) -> Error {
    Error::unavailable(format!(
        "could not join the cluster of peer {peer} within {JOIN_LIMIT:?} ({error}): `pinfold doctor` on that peer says what it needs"
    ))
}
