//! Draining: a peer that is about to be removed or switched off takes no new pins and hands over those that
//! it has.
//!
//! The drained flag is stored only on the peer itself, in a file beside its state, so a peer that leaves and
//! rejoins starts undrained. The peer reports it with each ping as the metric `drained`. Allocation then
//! excludes the peer and the leader moves its pins away, across restarts and leader changes, until the drain
//! is undone. Pins that are allocated everywhere stay.

use super::{MoveProgress, CALL_TIMEOUT};
use crate::monitor::{MetricReading, DRAINED};
use crate::placement::PlacementService;
use crate::rpc::Handlers;
use async_channel::Sender;
use futures::stream::BoxStream;
use futures::StreamExt;
use libp2p::PeerId;
use pinfold_base::advice::here;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::boxed;
use pinfold_base::{durable, runtime};
use pinfold_net::rpc::Method;
use pinfold_state::Pin;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::Arc;
use std::time::Duration;

/// Pins that are read in one go.
const PAGE: usize = 5_000;

/// Sets or clears the callee's drained flag.
const DRAIN: Method<bool, ()> = Method::of_holders("cluster.drain", CALL_TIMEOUT);

impl PlacementService {
    /// Drains a peer: it takes no new pins from now on, and those it has are moved away. The stream reports
    /// progress and ends when nothing is left that can be moved; draining continues if it is dropped. With
    /// `undo`, the peer takes pins again (and gets none back).
    ///
    /// # Errors
    /// Not a member; in the stream: the peer does not answer and repinning is disabled, no leader.
    pub fn drain(
        self: &Arc<Self>,
        peer: PeerId,
        undo: bool,
    ) -> Result<BoxStream<'static, Result<MoveProgress>>> {
        if !self.local.member_ids().contains(&peer) {
            return Err(Error::not_found(format!("{peer} is not a member of this cluster: see `peers ls`")));
        }
        if self.local.consensus().is_witness(&peer) {
            return Err(Error::conflict(format!(
                "{peer} is a witness and holds no content: there is nothing to drain"
            )));
        }
        let service = self.clone();
        Ok(super::progress_of(move |sender| async move { service.drain_one(peer, undo, &sender).await }))
    }

    async fn drain_one(
        &self,
        peer: PeerId,
        undo: bool,
        sender: &Sender<MoveProgress>,
    ) -> Result<MoveProgress> {
        let outcome = self.set_drained(peer, !undo).await;
        let has_answered = outcome.is_ok();
        match outcome {
            Ok(()) if undo => {
                let message = format!("{} accepts pins again", self.local.describe(&peer));
                return Ok(MoveProgress { done: true, message, ..MoveProgress::default() });
            }
            Ok(()) => {}
            Err(error) if undo || !matches!(error.kind(), Kind::Unavailable | Kind::Timeout | Kind::Io) => {
                return Err(error)
            }
            Err(error) => {
                let message = format!(
                    "{} does not answer, so it will accept pins again once it is back; its pins are being moved \
                     anyway ({error})",
                    self.local.describe(&peer)
                );
                log::warn!(target: "cluster", "{message}");
                let _ = sender.send(MoveProgress { message, ..MoveProgress::default() }).await;
            }
        }
        let last = self.vacate(peer, Some(sender.clone())).await?;
        let mut last = self.with_those_everywhere(last).await?;
        let leftovers = match if has_answered { self.has_leftovers(peer).await } else { Ok(false) } {
            Ok(false) => return Ok(last),
            Ok(true) => "it still has the only copies of leftovers",
            Err(_) => "it has not checked yet whether it has the only copies of leftovers",
        };
        let moved = if last.left() == 0 { format!("{} pins moved", last.total) } else { last.message };
        last.message = format!("{moved}; {}", here(format!("{leftovers}: see `pinfold leftovers`")));
        Ok(last)
    }

    /// Sets or clears a peer's drained flag.
    #[boxed]
    pub async fn set_drained(&self, peer: PeerId, yes: bool) -> Result<()> {
        self.local.rpc.ask(peer, &DRAIN, &yes).await?;
        // Record it locally, because the peer's broadcast may not have reached us yet.
        let readings = &self.metrics.readings;
        let ttl = if yes { self.local.settings.ping_interval * 2 } else { Duration::ZERO };
        let reading = drained_reading(ttl.as_millis() as u64);
        readings.lock().take(peer, vec![reading], readings.now_ms(), Timestamp::now());
        Ok(())
    }

    /// Adds the pins that are kept on every board to the final report. They cannot be moved, so the user
    /// needs advice on them.
    async fn with_those_everywhere(&self, mut last: MoveProgress) -> Result<MoveProgress> {
        let count = |pins: Vec<Pin>| pins.iter().filter(|pin| pin.is_everywhere()).count() as u64;
        let mut pages = self.local.pages_of_pins(PAGE, count);
        let mut stay = 0;
        while let Some(some) = pages.next().await.transpose()? {
            stay += some;
        }
        if stay == 0 {
            return Ok(last);
        }
        let moved = match last.left() {
            0 => format!("{} pins moved", last.moved),
            _ => last.message,
        };
        last.message = here(format!(
            "{moved}; {stay} stay, because they are kept on every board, and so are new ones by default: \
             `pinfold pin add -r 2 CID` gives one two copies, and \
             `pinfold config set cluster.replication_factor_min=1 cluster.replication_factor_max=2` on every board changes \
             the default"
        ));
        (last.total, last.short) = (last.total + stay, last.short + stay);
        Ok(last)
    }

    /// Whether a member takes no new pins, as it last said.
    pub fn is_drained(&self, peer: &PeerId) -> bool {
        let readings = &self.metrics.readings;
        readings.lock().reading(DRAINED, peer, readings.now_ms()).is_some()
    }

    /// The reading to send with each ping, while this peer is drained.
    pub fn drained(&self) -> Option<MetricReading> {
        self.repin.drained.load(Ordering::SeqCst).then(|| {
            let ttl_ms = (self.local.settings.ping_interval * 2).as_millis() as u64;
            drained_reading(ttl_ms)
        })
    }

    /// Persists the drained flag, then announces it.
    async fn be_drained(&self, yes: bool) -> Result<()> {
        let file = self.repin.drained_file.clone();
        match runtime::unblock(move || persist(&file, yes)).await {
            // Drain anyway: a full or failing disk is a common reason to empty a board.
            Err(error) if yes => {
                log::warn!(target: "cluster", "this peer stays drained only until it restarts: {error}")
            }
            remembered => remembered?,
        }
        self.announce_drained(yes).await;
        Ok(())
    }

    /// Sets and broadcasts the drained flag without persisting it. Returns its previous value.
    #[boxed]
    pub async fn announce_drained(&self, yes: bool) -> bool {
        let was = self.repin.drained.swap(yes, Ordering::SeqCst);
        if was != yes {
            log::info!(
                target: "cluster",
                "{}",
                if yes { "this peer is drained and accepts no new pins" } else { "this peer accepts pins again" }
            );
        }
        // A TTL of 0 withdraws the metric.
        let reading = vec![self.drained().unwrap_or_else(|| drained_reading(0))];
        self.metrics.keep(reading.clone());
        self.metrics.send_to_all(&reading).await;
        was
    }
}

fn drained_reading(ttl_ms: u64) -> MetricReading {
    MetricReading { name: DRAINED.into(), value: "true".into(), weight: 0, partitionable: false, ttl_ms }
}

/// Writes the flag durably, so that a peer that has announced the flag is still drained after a power cut.
fn persist(file: &Path, yes: bool) -> Result<()> {
    if yes {
        let text = here("This peer is drained and accepts no new pins. `pinfold drain --undo` ends that.\n");
        return durable::write_private(file, text.as_bytes());
    }
    match std::fs::remove_file(file) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(Error::from_io(file.display(), &error))
        }
        _ => durable::sync_folder(durable::folder_of(file)),
    }
}

pub(super) fn answers(calls: &Handlers<'_, PlacementService>) {
    calls.one(&DRAIN, |service, _, yes| Box::pin(service.be_drained(yes)));
}
