//! Pins that follow a name. One public board pins each new version like the previous one, and releases the older ones only once
//! the new one is held. The pins are the only state, so any board can continue at any point.

use crate::cluster::{Cluster, Holding, PinOptions};
use crate::error::{Error, Result};
use crate::input::content::ContentPath;
use crate::runtime;
use crate::state::{Pin, RequestId};
use crate::types::FOLLOW_KEY;
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) async fn run(cluster: Cluster, interval: Duration) {
    loop {
        runtime::sleep(interval).await;
        if cluster.public_boards().first().is_none_or(|(first, _)| *first != cluster.me()) {
            continue;
        }
        let (following, mut versions) =
            (cluster.inner.public.following.lock().clone(), BTreeMap::<_, Vec<_>>::new());
        for pin in following.iter().filter_map(|cid| cluster.find(cid).ok()?) {
            if let Some(name) = followed(&pin) {
                versions.entry(name.to_owned()).or_default().push(pin.cid);
            }
        }
        for (name, versions) in versions {
            if let Err(error) = Box::pin(cluster.follow_name(&name, &versions)).await {
                log::warn!(target: "public", "cannot follow {name}, so its pin stays as it is: {error}");
            }
        }
    }
}

fn followed(pin: &Pin) -> Option<&str> {
    pin.metadata
        .get(FOLLOW_KEY)
        .map(String::as_str)
        .filter(|name| name.starts_with("/ipns/") && !pin.only_requested)
}

impl Cluster {
    async fn follow_name(&self, name: &str, versions: &[cid::Cid]) -> Result<()> {
        let path = ContentPath::parse(name).map_err(|why| Error::invalid(why.to_string()))?;
        let latest = self.descend(&self.target(path, true).await?).await?;
        // Someone may have stopped following during the lookup.
        self.catch_up().await?;
        let older = versions.iter().filter_map(|cid| self.find(cid).ok()?);
        let older: Vec<Pin> = older.filter(|pin| pin.cid != latest && followed(pin) == Some(name)).collect();
        let Some(previous) = older.iter().max_by_key(|pin| pin.timestamp) else { return Ok(()) };
        match self.holding(&latest).await? {
            None => {
                self.pin(latest, PinOptions { pin_update: Some(previous.cid), ..PinOptions::default() })
                    .await?;
                log::info!(target: "public", "{name} now points to {latest}");
            }
            Some((pin, Holding::Held)) if followed(&pin) == Some(name) => {
                for old in &older {
                    self.end_request(RequestId { cid: old.cid, id: 0 }).await?;
                }
            }
            // Not here yet; or someone else's pin, which a stranger's name must neither publish nor get unpinned.
            Some(_) => {}
        }
        Ok(())
    }
}
