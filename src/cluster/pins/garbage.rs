//! What the cluster knows about garbage: which content this peer is to hold, and when a collection may begin.
//!
//! Between "the cluster keeps this" and "the IPFS node has pinned it" lie moments, a long queue, or a power cut. So a
//! collection asks here first ([`WantedContent`]). It must never: go by a state that may lack what a majority has acknowledged,
//! or leave to the next time what was unpinned before it was asked for.

use super::PinService;
use async_trait::async_trait;
use cid::Cid;
use futures::stream::BoxStream;
use futures::StreamExt;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_ipfs::WantedContent;
use pinfold_state::{PinMode, PinReader};
use pinfold_tracker::StatusFilter;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// How long a collection waits until the node has let go of what was unpinned, and Kubo has pinned what is new.
const SETTLING: Duration = Duration::from_secs(10);
/// Between two looks at that.
const LOOK: Duration = Duration::from_millis(50);
/// Pins that an IPFS daemon is asked for at once, before it collects.
const PINS_AT_ONCE: usize = 8;
/// Statuses that are read in one go.
const PAGE: usize = 500;

/// What this peer is to hold, for its IPFS node.
struct WantedHere {
    service: Weak<PinService>,
    /// The state has been as fresh as a majority's since the start.
    caught_up: AtomicBool,
}

/// Lets the IPFS node ask.
pub(crate) fn tell(service: &Arc<PinService>) {
    let wanted = WantedHere { service: Arc::downgrade(service), caught_up: AtomicBool::new(false) };
    service.local.ipfs.heed(Arc::new(wanted));
}

#[async_trait]
impl WantedContent for WantedHere {
    async fn wanted(&self) -> Result<BoxStream<'static, Result<(Cid, PinMode)>>> {
        let service = self.service.upgrade().ok_or_else(|| Error::unavailable("this peer is stopping"))?;
        let local = &service.local;
        match local.consensus.read_index().await {
            Ok(()) => self.caught_up.store(true, Ordering::Relaxed),
            // What was acknowledged since is kept by the leases of its uploads, which wait for a majority too.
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
        let policy = service.network.policy();
        let folders = service.network.public_folders();
        let here = PinReader::new(local.state.clone()).stream().filter_map(move |pin| {
            let wanted = match pin {
                Ok(pin) if me.is_to_hold(&pin) || policy.stands_in_for(&pin) => Some(Ok((pin.cid, pin.mode))),
                Ok(_) => None,
                Err(error) => Some(Err(error)),
            };
            std::future::ready(wanted)
        });
        Ok(here.chain(futures::stream::iter(folders).map(|(cid, _)| Ok((cid, PinMode::Recursive)))).boxed())
    }

    async fn was_whole(&self, root: &Cid) -> Result<bool> {
        let service = self.service.upgrade().ok_or_else(|| Error::unavailable("this peer is stopping"))?;
        let (tree, root) = (service.local.tree(), *root);
        runtime::unblock(move || tree.has_files(&root)).await
    }
}

impl PinService {
    /// Collects garbage here, after this peer has seen what was unpinned until now and its node has let go of it.
    pub(super) async fn collect_here(&self) -> Result<BoxStream<'static, Result<Cid>>> {
        if let Err(error) = self.local.catch_up().await {
            log::debug!("collecting garbage based on what this peer knows: {error}");
        }
        if self.local.ipfs.embedded().is_some() {
            self.wait_until_none("unpin_queued,unpinning").await?;
            return self.local.ipfs.gc().await;
        }
        // Kubo asks nobody what is wanted: what was just uploaded has to be pinned there first.
        let turn = self.uploads.try_write_arc().ok_or_else(|| {
            Error::conflict("an upload to this peer's IPFS daemon is in progress: collect garbage afterwards")
        })?;
        self.wait_until_none("unpin_queued,unpinning,pin_queued,pinning").await?;
        self.pin_what_is_here().await?;
        let removed = self.local.ipfs.gc().await?;
        Ok(removed.inspect(move |_| _ = &turn).boxed())
    }

    /// Waits until the tracker has nothing more to do of these kinds, but not for ever.
    async fn wait_until_none(&self, statuses: &str) -> Result<()> {
        let filter = StatusFilter::parse(statuses)?;
        let deadline = Instant::now() + SETTLING;
        while self.has_any(filter).await? && Instant::now() < deadline {
            runtime::sleep(LOOK).await;
        }
        Ok(())
    }

    /// Has the IPFS daemon pin what it has whole of all that this peer is to hold and could not pin yet: these may be the
    /// only copies, and others may stand before them in the queue for long.
    async fn pin_what_is_here(&self) -> Result<()> {
        let filter = StatusFilter::parse("pin_queued,pinning,pin_error,unexpectedly_unpinned")?;
        let mut rows = self.local.tracker().rows(filter);
        loop {
            let (reader, page) = runtime::unblock(move || {
                let page = rows.next_page(PAGE);
                (rows, page)
            })
            .await;
            rows = reader;
            let Some(page) = page? else { return Ok(()) };
            let pin = |cid: Cid| async move {
                let Some(pin) = self.local.find(&cid)? else { return Ok(()) };
                self.local.ipfs.pin_if_here(&cid, pin.mode).await.map(drop)
            };
            let cids = page.iter().filter_map(|row| Cid::try_from(row.key.as_slice()).ok());
            let pins: Vec<_> = cids.map(pin).collect();
            let pinned: Vec<Result<()>> =
                futures::stream::iter(pins).buffer_unordered(PINS_AT_ONCE).collect().await;
            pinned.into_iter().collect::<Result<()>>()?;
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
