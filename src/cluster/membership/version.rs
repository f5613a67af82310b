//! Agreeing on the cluster version (see [`pinfold_state::version`]).
//!
//! Each peer's ping carries the highest version that it supports. The leader proposes to raise the cluster
//! version only when every member has a live ping with a higher one, because an absent member may come back
//! with its old build. A peer that is too old for the cluster cannot join.
//!
//! A member that joins during a raise and does not support the new version stops with a message that says
//! what to install. Its data is intact, and it resumes after the upgrade.

use super::MembershipService;
use async_trait::async_trait;
use libp2p::PeerId;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::runtime;
use pinfold_base::worker::{Round, Worker};
use pinfold_peer::monitor::PING;
use pinfold_state::upper_pins::{self, UpperPinChange};
use pinfold_state::{version, Command, Member, RaiseVersion};
use std::sync::Arc;
use std::time::Duration;

/// The longest interval between checks of the members' versions, so that an upgrade takes effect soon after
/// the last peer's.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The version that a joining peer's record is to carry, if it may join.
///
/// # Errors
/// [`pinfold_base::Kind::Version`] when the cluster has gone beyond what the peer speaks.
pub(crate) fn of_joiner(service: &MembershipService, peer: &PeerId, release: &str) -> Result<String> {
    let ours = service.local.cluster_version();
    may_join(ours, peer, release)?;
    if ours < version::MEMBER_VERSIONS {
        return Ok(String::new());
    }
    Ok(release.chars().take(Member::MAX_VERSION / char::MAX.len_utf8()).collect())
}

/// Checks that a peer of this release supports cluster version `ours`.
pub(crate) fn may_join(ours: u16, peer: &PeerId, release: &str) -> Result<()> {
    let theirs = version::spoken_by(release);
    if theirs < ours {
        let sentence = format!(
            "peer {peer} runs pinfold {release}, which speaks cluster version {theirs}, but this cluster speaks \
             version {ours}: install pinfold {} on that peer",
            version::first_release(ours)
        );
        log::warn!(target: "cluster", "refused: {sentence}");
        return Err(Error::version(sentence));
    }
    Ok(())
}

impl MembershipService {
    /// Proposes the highest version that all members speak, if we lead and it is above the present one.
    async fn raise_version(&self) -> Result<()> {
        let now = self.local.cluster_version();
        if now >= version::SPOKEN || !self.local.leads() {
            return Ok(());
        }
        let common = self.spoken_by_all().unwrap_or(version::FIRST).min(version::SPOKEN);
        if common <= now {
            return Ok(());
        }
        self.local.consensus.propose(Command::Version(RaiseVersion(common))).await?;
        log::info!(target: "cluster", "all peers support it: the cluster version is now {common} (was {now})");
        Ok(())
    }

    /// Notes when the cluster has begun to record upper pins. The command that raises the version has no time.
    async fn date_upper_pins(&self) -> Result<()> {
        if self.local.leads() && upper_pins::needs_date(&self.local.tree())? {
            let since = UpperPinChange::Since(self.local.agreed_time().await.secs);
            self.local.consensus.propose(Command::UpperPin(since)).await?;
        }
        Ok(())
    }

    /// The highest version that every member speaks; `None` while one of them has no live ping.
    fn spoken_by_all(&self) -> Option<u16> {
        let readings = &self.metrics.readings;
        let monitor = readings.lock();
        let now = readings.now_ms();
        let spoken = self.local.member_ids().into_iter().map(|peer| {
            monitor.reading(PING, &peer, now)?;
            Some(monitor.last_ping(&peer)?.speaks.max(version::FIRST))
        });
        spoken.collect::<Option<Vec<_>>>()?.into_iter().min()
    }

    /// Records our release and witness flag in the membership, once the cluster version supports them.
    async fn record_own_version(&self) -> Result<()> {
        let members = self.local.consensus.members();
        let witness = self.local.is_witness();
        let known = members.iter().find(|m| m.peer_id == self.local.me).is_none_or(|m| {
            let told = m.witness == witness || self.local.cluster_version() < version::WITNESS;
            m.version == pinfold_base::VERSION && told
        });
        if known || self.local.cluster_version() < version::MEMBER_VERSIONS {
            return Ok(());
        }
        self.local.consensus.update_self(self.local.rpc.host().addresses(), witness).await
    }
}

/// Raises the cluster version when possible, creates the membership key once it is supported, and keeps our
/// release in our member record. An upgrade changes neither name nor addresses, so nothing else would update
/// that record.
pub(super) struct VersionNegotiator(pub(super) Arc<MembershipService>);

#[async_trait]
impl Worker for VersionNegotiator {
    fn name(&self) -> String {
        "cluster-version".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        runtime::sleep_approximately(POLL_INTERVAL.min(self.0.local.settings.ping_interval)).await;
    }

    async fn work(&mut self) -> Result<()> {
        let raised = self.0.raise_version().await.context("the cluster version has not been raised yet");
        let dated = self.0.date_upper_pins().await.context("upper pins cannot be told from others yet");
        let keyed =
            self.0.need_membership_key().await.context("the members have no key to recognise each other yet");
        let told = self.0.record_own_version().await.context("our version is not replicated yet");
        raised.and(dated).and(keyed).and(told).inspect_err(|error| log::debug!(target: "cluster", "{error}"))
    }
}
