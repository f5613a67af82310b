//! Copies that nobody replaces, because `cluster.disable_repinning` says so.
//!
//! `ipfs-cluster-service init` sets that key, as ipfs-cluster's own does, so users may not know why nothing
//! moves when a board dies. Each peer that notices a silent member therefore checks once whether pins are
//! short of copies, and names the key in its log and in an alert.

use super::PassWalk;
use crate::monitor::PING;
use crate::placement::PlacementService;
use cid::Cid;
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_base::text::counted;
use pinfold_base::types::Alert;
use std::sync::Arc;

/// The key, which is the name of the alert as well.
const KEY: &str = "cluster.disable_repinning";
/// Pins of the state that are read in one go.
const PAGE: usize = 5_000;

/// Reports the copies that are missing because a peer is silent, if there are any. `silence` is the alert of
/// its ping.
#[boxed]
pub async fn report_unreplaced(service: Arc<PlacementService>, silence: Alert) {
    let Ok(peer) = silence.metric.peer.parse::<PeerId>() else { return };
    match service.short_without(peer).await {
        Ok((0, _)) => {}
        Ok((count, example)) => {
            let example = example.map(|cid| format!(" (such as {cid})")).unwrap_or_default();
            let (pins, have) = (counted(count, "pin"), if count == 1 { "has" } else { "have" });
            let what = format!(
                "{pins}{example} {have} too few copies while {} is silent, and no new ones are made because \
                 {KEY} is true",
                service.local.describe(&peer)
            );
            log::warn!(
                target: "cluster",
                "{what}: start that board, or set the key to false in service.json on every board and restart them"
            );
            let mut alert = silence;
            (alert.metric.name, alert.metric.value) = (KEY.into(), what);
            service.metrics.readings.lock().raise(alert);
        }
        Err(error) => log::debug!(target: "cluster", "cannot count the copies: {error}"),
    }
}

impl PlacementService {
    /// How many pins of this peer have too few live holders, with an example.
    async fn short_without(&self, peer: PeerId) -> Result<(u64, Option<Cid>)> {
        let live: Vec<PeerId> = {
            let readings = &self.metrics.readings;
            let monitor = readings.lock();
            let now = readings.now_ms();
            let lives = |p: &PeerId| *p == self.local.me || monitor.reading(PING, p, now).is_some();
            self.local.holder_ids().into_iter().filter(lives).collect()
        };
        let mut walk = PassWalk::new(self);
        let mut count = 0;
        let mut example = None;
        loop {
            let live = live.clone();
            let is_short = move |pin: &super::pass::MovablePin| {
                let there = pin.holders.iter().filter(|holder| live.contains(holder)).count();
                pin.holders.contains(&peer) && there < pin.min
            };
            let Some(page) = walk.page(PAGE, is_short).await? else { return Ok((count, example)) };
            count += page.len() as u64;
            example = example.or_else(|| page.first().map(|pin| pin.cid));
        }
    }
}
