//! Pins that follow a name. One public board pins each new version like the previous one, and releases the
//! older ones only once the new one is held. The pins and the highest sequence number of each name are
//! replicated, so any board can continue at any point.

use super::names::ResolvedPath;
use super::{PublicNetwork, PublishingService};
use crate::{PinHealth, PinOptions};
use async_trait::async_trait;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::content::ContentPath;
use pinfold_base::runtime;
use pinfold_base::types::FOLLOW_KEY;
use pinfold_base::worker::{Round, Worker};
use pinfold_state::public::{FollowedNames, PublicChange};
use pinfold_state::{version, Pin, PinReader, RequestId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

fn followed(pin: &Pin) -> Option<&str> {
    pin.metadata
        .get(FOLLOW_KEY)
        .map(String::as_str)
        .filter(|name| name.starts_with("/ipns/") && !pin.only_requested)
}

impl PublicNetwork {
    /// For a new pin that follows `name`. If no pin follows it yet, earlier records are forgotten: its
    /// publisher may have started counting again.
    pub(super) async fn begin_following(&self, name: &str, target: &ResolvedPath) -> Result<()> {
        self.local.catch_up().await?;
        let reset = self.refuse_stale(target).is_err() && !self.has_follower(name).await?;
        self.note_sequences(target, reset).await
    }

    async fn has_follower(&self, name: &str) -> Result<bool> {
        let pins = PinReader::new(self.local.state.clone());
        let name = name.to_owned();
        runtime::unblock(move || {
            for pin in &pins {
                if followed(&pin?) == Some(name.as_str()) {
                    return Ok(true);
                }
            }
            Ok(false)
        })
        .await
    }

    fn refuse_stale(&self, target: &ResolvedPath) -> Result<()> {
        let known = FollowedNames::read(&*self.local.state)?;
        match target.sequences.iter().find(|(name, sequence)| *sequence < known.highest(name)) {
            None => Ok(()),
            Some((name, sequence)) => Err(Error::unavailable(format!(
                "the newest record found for /ipns/{name} is number {sequence}, but the cluster has seen number {}: try \
                 again later, or unpin it and follow it again if its publisher has started over",
                known.highest(name)
            ))),
        }
    }

    /// Commits the sequence numbers of the records that led to `target`. Lower ones are refused, unless they
    /// `reset`.
    async fn note_sequences(&self, target: &ResolvedPath, reset: bool) -> Result<()> {
        if self.local.cluster_version() < version::CLAIMS {
            return Ok(());
        }
        if !reset {
            self.refuse_stale(target)?;
        }
        let known = FollowedNames::read(&*self.local.state)?;
        for (name, sequence) in target.sequences.iter().cloned() {
            if sequence != known.highest(&name) {
                self.change_publicity(PublicChange::Seen { name, sequence, reset }).await?;
            }
        }
        Ok(())
    }
}

impl PublishingService {
    async fn follow_name(&self, name: &str, versions: &[cid::Cid]) -> Result<()> {
        let path = ContentPath::parse(name).map_err(|why| Error::invalid(why.to_string()))?;
        let target = self.network.target(path, true).await?;
        let latest = self.network.descend(&target).await?;
        // Someone may have stopped following during the lookup.
        self.local.catch_up().await?;
        self.network.note_sequences(&target, false).await?;
        let older = versions.iter().filter_map(|cid| self.local.find(cid).ok()?);
        let older: Vec<Pin> = older.filter(|pin| pin.cid != latest && followed(pin) == Some(name)).collect();
        let Some(previous) = older.iter().max_by_key(|pin| pin.timestamp) else { return Ok(()) };
        match self.pins.holding(&latest).await? {
            None => {
                self.pins
                    .pin(latest, PinOptions { pin_update: Some(previous.cid), ..PinOptions::default() })
                    .await?;
                log::info!(target: "public", "{name} now points to {latest}");
            }
            Some((pin, PinHealth::Held)) if followed(&pin) == Some(name) => {
                for old in &older {
                    self.pins.end_request(RequestId { cid: old.cid, id: 0 }).await?;
                }
            }
            // Either the new version is not held yet, or it is someone else's pin, which a foreign name must
            // not be able to publish or unpin.
            Some(_) => {}
        }
        Ok(())
    }
}

pub(super) struct NameFollower {
    service: Arc<PublishingService>,
    interval: Duration,
}

impl NameFollower {
    pub(super) fn new(service: &Arc<PublishingService>, interval: Duration) -> Self {
        NameFollower { service: service.clone(), interval }
    }
}

#[async_trait]
impl Worker for NameFollower {
    fn name(&self) -> String {
        "ipns-follow".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        runtime::sleep(self.interval).await;
    }

    async fn work(&mut self) -> Result<()> {
        let PublishingService { local, network, .. } = &*self.service;
        if network.public_boards().first().is_none_or(|(first, _)| *first != local.me) {
            return Ok(());
        }
        let following = network.following.lock().clone();
        let mut versions = BTreeMap::<_, Vec<_>>::new();
        for pin in following.iter().filter_map(|cid| local.find(cid).ok()?) {
            if let Some(name) = followed(&pin) {
                versions.entry(name.to_owned()).or_default().push(pin.cid);
            }
        }
        let mut outcome = Ok(());
        for (name, versions) in versions {
            if let Err(error) = Box::pin(self.service.follow_name(&name, &versions)).await {
                log::warn!(target: "public", "cannot follow {name}, so its pin stays as it is: {error}");
                outcome = Err(error.context(format!("cannot follow {name}")));
            }
        }
        outcome
    }
}
