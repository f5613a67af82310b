//! Draining: a peer that is to go, or to rest, takes no new pins and gives away those it has.
//!
//! That a peer is drained is known at one place, its own disk, in a file beside its state (so that a peer that
//! leaves and joins anew begins undrained). It tells the others with each ping, by the metric `drained`: allocation
//! leaves it out, and whoever leads moves its pins away, now and after any restart or change of leader, until
//! it is undone. Pins that are everywhere stay: that is what everywhere means.

use super::{MoveProgress, CALL};
use crate::monitor::{MetricReading, DRAINED};
use crate::placement::PlacementService;
use crate::rpc::Handlers;
use async_channel::Sender;
use futures::stream::BoxStream;
use futures::StreamExt;
use libp2p::PeerId;
use pinfold_base::advice::here;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Context, Error, Kind, Result};
use pinfold_base::runtime;
use pinfold_net::rpc::Method;
use pinfold_state::Pin;
use std::io::Write;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::Arc;
use std::time::Duration;

/// Pins that are read in one go.
const PAGE: usize = 5_000;

/// Be drained, or no longer.
const DRAIN: Method<bool, ()> = Method::of_holders("cluster.drain", CALL);

impl PlacementService {
    /// Drains a peer: it takes no new pins from now on, and those it has are moved away. The stream tells how it goes
    /// and ends when nothing is left that can be moved; whether somebody reads it to the end makes no difference to
    /// the draining. With `undo`, the peer takes pins again (and gets none back).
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
        Ok(super::progress_of(move |tell| async move { service.drain_one(peer, undo, &tell).await }))
    }

    async fn drain_one(&self, peer: PeerId, undo: bool, tell: &Sender<MoveProgress>) -> Result<MoveProgress> {
        let told = self.set_drained(peer, !undo).await;
        match told {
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
                let _ = tell.send(MoveProgress { message, ..MoveProgress::default() }).await;
            }
        }
        let last = self.vacate(peer, Some(tell.clone())).await?;
        self.with_those_everywhere(last).await
    }

    /// Tells a peer to be drained, or no longer.
    pub(crate) async fn set_drained(&self, peer: PeerId, yes: bool) -> Result<()> {
        self.local.rpc.ask(peer, &DRAIN, &yes).await?;
        // What the peer has told everyone may not have reached us yet.
        let readings = &self.metrics.readings;
        let ttl = if yes { self.local.settings.ping_interval * 2 } else { Duration::ZERO };
        let reading = drained_reading(ttl.as_millis() as u64);
        readings.lock().take(peer, vec![reading], readings.now_ms(), Timestamp::now());
        Ok(())
    }

    /// The last word, with the pins that are kept on every board: they stay, and whoever wants the board empty has to hear
    /// what to do about them.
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
    pub(crate) fn is_drained(&self, peer: &PeerId) -> bool {
        let readings = &self.metrics.readings;
        readings.lock().reading(DRAINED, peer, readings.now_ms()).is_some()
    }

    /// What the others are told with each ping, while this peer is drained.
    pub(crate) fn drained(&self) -> Option<MetricReading> {
        self.repin.drained.load(Ordering::SeqCst).then(|| {
            let ttl_ms = (self.local.settings.ping_interval * 2).as_millis() as u64;
            drained_reading(ttl_ms)
        })
    }

    /// Remembers it, then tells it.
    async fn be_drained(&self, yes: bool) -> Result<()> {
        let file = self.repin.drained_file.clone();
        match runtime::unblock(move || remember(&file, yes)).await {
            // A full or failing disk is a good reason to empty a board.
            Err(error) if yes => {
                log::warn!(target: "cluster", "this peer stays drained only until it restarts: {error}")
            }
            remembered => remembered?,
        }
        self.announce_drained(yes).await;
        Ok(())
    }

    /// Is drained, or not, until the next start; whether it was before.
    pub(crate) async fn announce_drained(&self, yes: bool) -> bool {
        let was = self.repin.drained.swap(yes, Ordering::SeqCst);
        if was != yes {
            log::info!(
                target: "cluster",
                "{}",
                if yes { "this peer is drained and accepts no new pins" } else { "this peer accepts pins again" }
            );
        }
        // A reading without a life takes the last one back.
        let reading = vec![self.drained().unwrap_or_else(|| drained_reading(0))];
        self.metrics.keep(reading.clone());
        self.metrics.tell_all(&reading).await;
        was
    }
}

fn drained_reading(ttl_ms: u64) -> MetricReading {
    MetricReading { name: DRAINED.into(), value: "true".into(), weight: 0, partitionable: false, ttl_ms }
}

/// Durable before it is told: a peer that says it is drained still is after a power cut.
fn remember(file: &Path, yes: bool) -> Result<()> {
    let what = || file.display().to_string();
    if yes {
        let mut mark = std::fs::File::create(file).context(what())?;
        mark.write_all(
            here("This peer is drained and accepts no new pins. `pinfold drain --undo` ends that.\n")
                .as_bytes(),
        )
        .context(what())?;
        mark.sync_all().context(what())?;
    } else if let Err(error) = std::fs::remove_file(file) {
        if error.kind() != std::io::ErrorKind::NotFound {
            return Err(Error::from_io(what(), &error));
        }
    }
    let folder = file.parent().unwrap_or_else(|| Path::new("."));
    std::fs::File::open(folder).and_then(|f| f.sync_all()).context(folder.display())
}

pub(super) fn answers(calls: &Handlers<'_, PlacementService>) {
    calls.one(&DRAIN, |service, _, yes| Box::pin(service.be_drained(yes)));
}
