//! What the cluster knows about garbage: which content it keeps, and when a collection may begin.
//!
//! A long queue or a power cut can come between a pin's commit and the IPFS node pinning it. So a collection
//! asks here first ([`WantedContent`]). It must never use a state that may lack what a majority has
//! acknowledged, or miss content that was unpinned before the collection was requested.

use super::waiting_pins::{Pass, PinFailures};
use super::PinService;
use crate::placement::leftovers::Deletion;
use crate::placement::repin::CollectionGuard;
use async_trait::async_trait;
use cid::Cid;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt as _};
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime;
use pinfold_ipfs::kubo::is_denied;
use pinfold_ipfs::{FilePage, IpfsPin, ReleaseGuard, WantedContent, WantedRoot, WantedWhere};
use pinfold_state::private_garbage::last_private_garbage;
use pinfold_state::{Pin, PinReader, PinType};
use pinfold_tracker::{plan, StatusFilter};
use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::{Duration, Instant};

/// How long a collection waits for the node to finish pending unpins, for Kubo to begin new pins, and for an upper
/// cluster to release its upload hold.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a collection waits for one that is running, or for an upload that began after it.
const TURN_TIMEOUT: Duration = Duration::from_secs(60);
/// Pins that an IPFS daemon is asked for at once, before it collects.
pub(super) const PINS_AT_ONCE: usize = 8;
/// Statuses that are read in one go.
pub(super) const PAGE: usize = 500;
/// How long a collection waits for other boards to verify their copies. An upload may be waiting for it.
pub(super) const VERIFY_TIMEOUT: Duration = Duration::from_secs(10);

/// What the cluster keeps, for this peer's IPFS node.
struct ClusterContent {
    service: Weak<PinService>,
    /// Whether the state has caught up with a majority at least once since the start.
    caught_up: AtomicBool,
}

/// Registers the cluster's wanted content with the IPFS node.
pub(crate) fn register_wanted_content(service: &Arc<PinService>) {
    let wanted = ClusterContent { service: Arc::downgrade(service), caught_up: AtomicBool::new(false) };
    service.local.ipfs.set_wanted_content(Arc::new(wanted));
}

impl ClusterContent {
    fn service(&self) -> Result<Arc<PinService>> {
        self.service.upgrade().ok_or_else(|| Error::unavailable("this peer is stopping"))
    }
}

#[async_trait]
impl WantedContent for ClusterContent {
    async fn garbage_so_far(&self) -> Option<u64> {
        let service = self.service().ok()?;
        let index = last_private_garbage(&service.local.tree()).ok()??;
        let is_unpinning =
            service.has_any(StatusFilter::parse("unpin_queued,unpinning,unpin_error").ok()?).await.ok()?;
        // A collection spares leftovers, which may be private.
        (!is_unpinning && !service.placement.may_have_leftovers()).then_some(index)
    }

    async fn swept(&self, garbage: u64) {
        let Ok(service) = self.service() else { return };
        service.collected.notify();
        if let Err(error) = runtime::unblock(move || service.network.note_collected(garbage)).await {
            log::warn!(target: "public", "cannot record the collection, so the list of public blocks stays in use: {error}");
        }
    }

    async fn wanted(&self) -> Result<(BoxStream<'static, Result<WantedRoot>>, Box<dyn ReleaseGuard>)> {
        let service = self.service()?;
        let local = &service.local;
        local.check_collection_hold()?;
        service.check_upload_hold().await?;
        if service.has_upload_hold().await? {
            log::info!(target: "cluster", "keeping all blocks that were put since an upper cluster began its upload hold");
        }
        match local.consensus.read_index().await {
            Ok(()) => self.caught_up.store(true, Ordering::Relaxed),
            // Content acknowledged since the last catch-up is kept by its uploads' leases, which wait for a
            // majority too.
            Err(_) if self.caught_up.load(Ordering::Relaxed) => {}
            Err(error) => {
                return Err(Error::new(
                    error.kind(),
                    format!(
                        "nothing was collected: this peer has not reached a majority since it started and does not \
                         know what the cluster keeps ({error})"
                    ),
                ));
            }
        }
        let Some(me) = local.consensus.members().into_iter().find(|member| member.peer_id == local.me) else {
            return Err(Error::unavailable(
                "nothing was collected: this peer is not a member of its cluster yet",
            ));
        };
        let network = service.network.clone();
        runtime::unblock(move || network.forget_collection_after_damage()).await?;
        let policy = service.network.policy();
        let pins = PinReader::new(local.state.clone()).stream();
        let pins = pins.try_filter(|pin| std::future::ready(pin.kind != PinType::Meta)).map_ok(move |pin| {
            let is_here = me.is_to_hold(&pin) || policy.stands_in_for(&pin);
            let place = if is_here { WantedWhere::Here } else { WantedWhere::Elsewhere };
            WantedRoot { cid: pin.cid, mode: pin.mode, place }
        });
        let folders = futures::stream::iter(service.network.public_folders())
            .map(|(cid, mode, _)| Ok(WantedRoot { cid, mode, place: WantedWhere::Cache }));
        let guard = CollectionGuard::new(&service.placement, VERIFY_TIMEOUT);
        Ok((folders.chain(service.placement.leftover_roots()?).chain(pins).boxed(), Box::new(guard)))
    }

    fn files(&self, root: &Cid, page: Option<u64>) -> Result<FilePage> {
        self.service()?.local.files_below(root, page)
    }

    async fn was_whole(&self, root: &Cid) -> Result<bool> {
        let (local, root) = (self.service()?.local.clone(), *root);
        runtime::unblock(move || {
            Ok(local.tree().has_files(&root)? || local.tracker().may_have_had(&root.to_bytes())?)
        })
        .await
    }

    async fn was_here(&self, root: &Cid) -> Result<bool> {
        let (local, key) = (self.service()?.local.clone(), root.to_bytes());
        runtime::unblock(move || local.tracker().may_have_had(&key)).await
    }
}

pub(super) fn would_drop(cid: &Cid) -> Error {
    Error::conflict(here(format!(
        "nothing was collected, because the IPFS daemon would drop its blocks of {cid}, which no other board has verified \
         yet: try again later, or remove what `pinfold ls --lost` lists"
    )))
}

/// Repeats an attempt, for at most `limit`, while a collection or an upload is in its way.
async fn wait_for_turn<T, F: Future<Output = Result<T>>>(
    limit: Duration,
    attempt: impl Fn() -> F,
) -> Result<T> {
    let deadline = Instant::now() + limit;
    loop {
        match attempt().await {
            Err(error) if error.kind() == Kind::Conflict && Instant::now() < deadline => {}
            ended => return ended,
        }
        runtime::sleep(POLL_INTERVAL).await;
    }
}

impl PinService {
    /// Collects garbage on this peer, after catching up and waiting for pending unpins.
    pub(super) async fn collect_here(&self) -> Result<BoxStream<'static, Result<Cid>>> {
        let collected = self.collected.clone();
        let end = futures::stream::poll_fn(move |_| {
            collected.notify();
            Poll::Ready(None)
        });
        Ok(self.start_collection().await?.chain(end).boxed())
    }

    async fn start_collection(&self) -> Result<BoxStream<'static, Result<Cid>>> {
        self.local.check_collection_hold()?;
        wait_for_turn(SETTLE_TIMEOUT, || self.check_upload_hold()).await?;
        if let Err(error) = self.local.catch_up().await {
            log::debug!("collecting garbage based on what this peer knows: {error}");
        } else if let Err(error) = self.placement.settle_leftovers(Deletion::None).await {
            log::warn!("leftovers of an earlier membership may not be collected: {error}");
        }
        if self.local.ipfs.embedded().is_some() {
            self.wait_until_none("unpin_queued,unpinning").await?;
            // A full store starts a collection by itself, just when people ask for one too.
            return wait_for_turn(TURN_TIMEOUT, || self.local.ipfs.gc()).await;
        }
        // The first pass of another collection would keep the daemon from beginning this one.
        let busy =
            || Error::conflict("this peer is collecting garbage already: try again when it has finished");
        let alone = wait_for_turn(TURN_TIMEOUT, || {
            std::future::ready(self.collecting.try_lock_arc().ok_or_else(busy))
        })
        .await?;
        self.compare_with_daemon().await?;
        let is_cluster = self.local.ipfs.is_cluster().await?;
        // These steps can take hours, so they neither precede a certain refusal nor hold up uploads.
        drop(self.uploads.refuse_uploads()?);
        let (damage, began) = (self.local.tracker().watch_damage(), Instant::now());
        self.check_links().await?;
        let check_time = began.elapsed();
        self.wait_until_none("unpin_queued,unpinning,pin_queued").await?;
        let mut failures = PinFailures::default();
        // The second round is for the pins that are made during the first.
        for _ in 0..2 {
            self.pin_what_is_here(Pass::Early, &mut failures).await?;
            self.local.tracker().wait_for_fetches().await;
        }
        self.check_partial_pins(&mut failures).await?;
        // A block may have been damaged during a long wait. This at most doubles the time so far.
        if began.elapsed() > 2 * check_time {
            self.check_links().await?;
        }
        let is_held_below = is_cluster && self.lower_cluster_holds_uploads().await;
        // Kubo does not ask what the cluster wants, so new uploads must be pinned there first.
        let turn = wait_for_turn(TURN_TIMEOUT, || async {
            // The first check keeps this wait from turning away the puts of an upper cluster.
            self.check_upload_hold().await?;
            let turn = self.uploads.refuse_uploads()?;
            self.check_upload_hold().await.map(|()| turn)
        });
        let mut turn = Some(turn.await?);
        self.protect_unpinned_content(Pass::Last { is_held_below }, &mut failures).await?;
        self.check_damaged_copies(damage.take()).await?;
        if is_held_below {
            turn = None;
            if let Err(error) = self.release_lower_holds().await {
                log::debug!("the lower cluster collects with its upload holds: {error}");
            }
        }
        // Not earlier: until now, the tracker saves the content of new pins. A lower cluster takes pins while it collects.
        let mut pause = (!is_cluster).then(|| self.local.tracker().pause_jobs());
        let removed = self.local.ipfs.gc().await?;
        let removed = removed.inspect(move |_| {
            // The daemon has begun. From here on, the pace depends on the client, which must not hold up pins.
            pause.take();
            _ = (&turn, &alone);
        });
        Ok(removed.boxed())
    }

    /// The daemon's owner may have removed a pin since the last comparison.
    pub(super) async fn compare_with_daemon(&self) -> Result<()> {
        let (found, differences) = async_channel::bounded(PAGE);
        futures::future::join(self.local.tracker().sync_all(found), differences.count()).await.0
    }

    /// The last pass covers the plain pins that this board is to hold, and the check covers all others.
    async fn protect_unpinned_content(&self, last: Pass, failures: &mut PinFailures) -> Result<()> {
        let applied = self.local.state.applied().index;
        self.pin_what_is_here(last, failures).await?;
        self.check_no_last_copies(failures).await?;
        // Both have skipped a pin that was given to this board between them.
        if self.local.state.applied().index != applied {
            let at_risk = failures.count_at_risk();
            self.pin_what_is_here(last, failures).await?;
            if failures.count_at_risk() > at_risk {
                self.check_no_last_copies(failures).await?;
            }
        }
        self.check_partial_pins(failures).await
    }

    /// Waits, for a limited time, until the tracker has no pins with these statuses.
    pub(super) async fn wait_until_none(&self, statuses: &str) -> Result<()> {
        let filter = StatusFilter::parse(statuses)?;
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while self.has_any(filter).await? && Instant::now() < deadline {
            runtime::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// An IPFS daemon cannot be told to spare blocks that it has not pinned, so it does not collect while
    /// some must stay.
    async fn check_no_last_copies(&self, failures: &PinFailures) -> Result<()> {
        let mut guard = CollectionGuard::new(&self.placement, VERIFY_TIMEOUT);
        let mut pages = self.local.pages_of_pins(PAGE, |pins| pins);
        let mut last_copy = None;
        while let Some(pins) = pages.try_next().await? {
            let checks = pins.into_iter().map(|pin| async move {
                let would_drop = if failures.is_at_risk(&pin.cid) {
                    !plan::covers(self.local.ipfs.pin_state(&pin.cid).await?, pin.mode, None)
                } else {
                    self.daemon_would_drop(&pin).await?
                };
                Ok::<_, Error>(would_drop.then_some(pin.cid))
            });
            let found: Vec<_> =
                futures::stream::iter(checks).buffer_unordered(PINS_AT_ONCE).try_collect().await?;
            let cids = Vec::from_iter(found.into_iter().flatten());
            // The copy that another peer verifies in a shared daemon is this one.
            if let Some(shared) =
                self.metrics.duplicate_ids(&self.metrics.own_node()).pop().filter(|_| !cids.is_empty())
            {
                return Err(Error::conflict(format!("nothing was collected, because {shared}")));
            }
            let releasable = guard.releasable(&cids).await?;
            last_copy = last_copy.or(cids.into_iter().find(|cid| !releasable.contains(cid)));
        }
        if let Some(cid) = last_copy {
            return Err(failures.refusal(&cid).unwrap_or_else(|| would_drop(&cid)));
        }
        guard.collected().await;
        Ok(())
    }

    /// A daemon fetches plain pins from the public network, and one that it cannot finish must not block all collections.
    pub(super) fn is_plain_fetch(&self, pin: &Pin) -> Result<bool> {
        Ok(pin.is_allocated_to(&self.local.me)
            && !self.local.tree().has_files(&pin.cid)?
            && !self.local.tracker().may_have_had(&pin.cid.to_bytes())?)
    }

    async fn daemon_would_drop(&self, pin: &Pin) -> Result<bool> {
        let local = &self.local;
        if pin.kind == PinType::Meta
            || self.is_plain_fetch(pin)?
            || local.tracker().held(&pin.cid.to_bytes())? == Some(true)
        {
            return Ok(false);
        }
        let has_part = match self.placement.has_part_of(pin.cid).await {
            Err(error) if matches!(error.kind(), Kind::Unavailable | Kind::Timeout) => return Err(error),
            // Kubo cannot pin such a root, and does not even say whether it has that block.
            Err(error) if is_denied(&error) && !local.tree().has_files(&pin.cid)? => false,
            // A nested cluster acting as the daemon serves no blocks, and has its own guard.
            Err(_) => local.ipfs.serves_blocks().await?,
            Ok(has_part) => has_part,
        };
        if !has_part {
            return Ok(false);
        }
        match local.ipfs.pin_state(&pin.cid).await? {
            state if plan::covers(state, pin.mode, None) => Ok(false),
            // That pin keeps the root, but nothing below it. No search finds the blocks below one that a repair has dropped.
            IpfsPin::Direct
                if !local.tree().has_files(&pin.cid)?
                    && !local.tracker().is_damaged(&pin.cid.to_bytes())? =>
            {
                Ok(local.ipfs.has_unpinned_blocks(&pin.cid).await != Ok(false))
            }
            _ => Ok(true),
        }
    }

    async fn has_any(&self, filter: StatusFilter) -> Result<bool> {
        let mut rows = self.local.tracker().rows(filter);
        runtime::unblock(move || loop {
            match rows.next_page(1)? {
                Some(page) if page.is_empty() => {}
                found => return Ok(found.is_some()),
            }
        })
        .await
    }
}
