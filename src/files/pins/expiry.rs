//! Removes expired pins and added entries, old versions of names, and the part pins of finished uploads.
//!
//! Runs on the leader. The members' clocks and timers decide when to propose; the log decides what is
//! removed.

use crate::FileService;
use async_trait::async_trait;
use futures::TryStreamExt as _;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::worker::{Round, Worker};
use pinfold_peer::pins::parts::PinnedParts;
use pinfold_peer::pins::versions::OlderVersion;
use pinfold_peer::principal::Principal;
use pinfold_peer::timers::{TimerReview, Timers};
use pinfold_state::{Command, Outcome, PinChange};
use std::sync::Arc;

pub(crate) struct ExpiryJob {
    service: Arc<FileService>,
    /// An applied index, and the earliest expiry of all claims as of then.
    known: Option<(u64, Option<Timestamp>)>,
    timers: TimerReview,
}

impl ExpiryJob {
    pub(crate) fn new(service: &Arc<FileService>) -> Self {
        ExpiryJob { service: service.clone(), known: None, timers: TimerReview::default() }
    }

    async fn expire(&mut self) -> Result<()> {
        let local = &self.service.local;
        let (now, agreed) = local.confirmed_and_agreed_time().await?;
        self.timers.run(local, agreed, now).await?;
        let applied = local.consensus.status().applied;
        // Skip the scan if the state is unchanged and nothing is due, so that an idle board stays idle.
        if self.known.is_some_and(|(at, next)| at == applied && next.is_none_or(|expiry| expiry > now)) {
            return Ok(());
        }
        let mut pins = local.allocations();
        let mut next = None;
        let mut older = Vec::new();
        let mut parts = PinnedParts::default();
        while let Some(pin) = pins.try_next().await? {
            older.extend(OlderVersion::of(&pin));
            parts.note(&pin);
            if pin.expire_at.is_zero() || pin.only_requested {
                continue;
            }
            if pin.expire_at <= now && !Timers(local).is_running(pin.cid.into(), pin.expire_at.secs)? {
                let expire = Command::Pin(PinChange::Expire(pin.cid, pin.expire_at));
                // The command has no effect if the pin was extended or removed meanwhile.
                if let Outcome::Pin(pin) = local.consensus.propose(expire).await? {
                    let at = pin.expire_at.plain();
                    log::info!(target: "cluster", "unpinned {} ({:?}): it expired on {at} UTC", pin.cid, pin.name);
                }
            }
            next = Some(next.map_or(pin.expire_at, |next: Timestamp| next.min(pin.expire_at)));
        }
        let files = self.service.view(Principal::board()).expire_added(now).await?;
        let versions = self.service.pins.thin_out(now, older).await?;
        // The root of a part can become complete without any change to the state.
        self.known = parts.is_empty().then(|| (applied, [next, files, versions].into_iter().flatten().min()));
        self.service.pins.release_parts(parts).await
    }
}

#[async_trait]
impl Worker for ExpiryJob {
    fn name(&self) -> String {
        "pin-expiry".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        runtime::sleep(self.service.local.settings.state_sync_interval).await;
    }

    async fn work(&mut self) -> Result<()> {
        if !self.service.local.leads() {
            return Ok(());
        }
        self.expire().await.inspect_err(|error| {
            log::warn!(target: "cluster", "cannot remove expired pins, will try again: {error}");
        })
    }
}
