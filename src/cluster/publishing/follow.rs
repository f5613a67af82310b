//! Pins that follow a name. One public board pins each new version like the previous one, which it
//! replaces. The pins and the highest sequence number of each name are
//! replicated, so any board can continue at any point.

use super::PublishingService;
use crate::{PinHealth, PinOptions};
use async_trait::async_trait;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::content::ContentPath;
use pinfold_base::runtime;
use pinfold_base::worker::{Round, Worker};
use pinfold_peer::network::follow::followed;
use pinfold_state::replacement::ReplacedClaim;
use pinfold_state::{Pin, RequestId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

impl PublishingService {
    async fn follow_name(&self, name: &str, versions: &[cid::Cid]) -> Result<()> {
        let path = ContentPath::parse(name).map_err(|why| Error::invalid(why.to_string()))?;
        let target = self.network.target(path, true).await?;
        let latest = self.network.descend(&target).await?;
        if self.local.find(&latest)?.is_none() {
            self.network.check_publishable(&target, latest).await?;
        }
        // Someone may have stopped following during the lookup.
        self.local.catch_up().await?;
        self.network.note_sequences(&target, false).await?;
        let older = versions.iter().filter_map(|cid| self.local.find(cid).ok()?);
        let older: Vec<Pin> = older.filter(|pin| pin.cid != latest && followed(pin) == Some(name)).collect();
        let Some(previous) = older.iter().max_by_key(|pin| pin.timestamp) else { return Ok(()) };
        let was_followed = |pin: &Pin| pin.formerly_followed().is_some_and(|known| known == name);
        match self.local.find(&latest)?.filter(|pin| !was_followed(pin)) {
            None => {
                self.files.check_followed(latest).await?;
                self.pins
                    .pin(
                        latest,
                        PinOptions {
                            pin_update: Some(previous.cid),
                            metadata: previous.metadata.clone(),
                            ..PinOptions::default()
                        },
                    )
                    .await?;
                log::info!(target: "public", "{name} now points to {latest}");
            }
            Some(pin) if followed(&pin) == Some(name) => {}
            // A foreign name must not be able to publish or unpin someone else's pin.
            Some(_) => return Ok(()),
        }
        for old in older.iter().map(|pin| pin.cid) {
            if self.pins.keeps_replaced() {
                self.pins.commit_replacement(old, ReplacedClaim::Request(0), latest, None).await?;
            } else if let Some((_, PinHealth::Held)) = self.pins.holding(&latest).await? {
                self.pins.end_request(RequestId { cid: old, id: 0 }).await?;
            }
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
