//! The Kubo connector: implements [`Ipfs`] over the RPC API of a separate IPFS daemon.
//!
//! It corresponds to ipfs-cluster's `ipfshttp`, but also lists direct pins and verifies what the daemon
//! returns.
//!
//! * Blocks are verified against their CIDs, and our own UnixFS reader reads files, folders and links from
//!   them.
//! * A pin times out only after `pin_timeout` without *progress*. The `{}` that Kubo sends twice a second
//!   while it searches is not progress.
//! * Dropping a call closes its connection, which eventually makes Kubo stop working on it.
//! * An existing pin is not requested again, because Kubo would recreate it and lose its name.
//! * A repository that has reached `Datastore.StorageMax` gets no new content. Kubo itself uses that limit
//!   only for garbage collection.
//!
//! | file | contents |
//! |---|---|
//! | `dial` | addresses, and failover between them |
//! | `http`, `pool` | connections, limits, backoff |
//! | `errors` | translating the daemon's errors |
//! | `watch` | detecting a restarted or replaced daemon |
//! | `listing` | a cached pin list for bulk pinning |
//! | `inventory` | all that the daemon keeps, for moving in |
//! | `free_space` | enforcing the repository's size limit |
//! | `stall` | connections that the daemon does not fetch through |
//! | `answers` | Kubo's response types |
//! | `upload` | blocks as multipart bodies |
//! | `verify` | verifying and repairing a copy |
//! | `unpinned` | what a collection would delete |
//! | `waiting` | pins that wait for missing blocks |
//! | `holds` | uploads that a lower cluster must not collect yet |

mod answers;
pub mod dial;
mod errors;
mod free_space;
mod holds;
mod http;
pub mod inventory;
mod listing;
pub mod pool;
mod stall;
mod unpinned;
mod upload;
mod verify;
mod waiting;
mod watch;

#[cfg(test)]
mod fake;
#[cfg(test)]
mod tests;

use crate::damage::DamageReporter;
use crate::hash_queue::verify_all;
use crate::stall::{INCOMPLETE_IN_KUBO, NO_PROVIDER};
use crate::unixfs::{self, hash, BlockGetter};
use crate::{
    Availability, Block, DamageSender, Ipfs, IpfsId, IpfsPin, LocalPinOutcome, NodeRun, OnMissingBlock,
    PinProgress, PinTask, RepoFacts, RepoStat, StoredDag, UploadSite,
};
use answers::{
    ConfigAnswer, ConnectAnswer, GcLine, IdAnswer, PeersAnswer, PinAddLine, PinLine, PinsAnswer,
    ResolveAnswer, StatAnswer,
};
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
pub use errors::is_denied;
use futures::stream::{self, BoxStream, StreamExt};
pub use holds::{HeldBlock, UploadHolds, HELD_BY, HOLD};
pub use http::COMPOSITE;
use http::{arg, Client, JsonLines};
use libp2p::{Multiaddr, PeerId};
use pinfold_base::clock::format_duration;
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_base::input::authorization::authorization;
use pinfold_base::input::content::ContentPath;
use pinfold_base::runtime;
use pinfold_base::text::counted;
use pinfold_base::types::PinMode;
use pinfold_config::IpfsHttpConfig;
use serde::de::DeserializeOwned;
use smol::lock::Semaphore;
use smol::Task;
use std::sync::Arc;
use std::time::{Duration, Instant};
use watch::RestartWatcher;

/// Origins of a pin that are connected to; more are ignored.
pub const MAX_PROVIDERS: usize = 10;
/// After this long, Kubo begins to search for providers.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Connecting to one origin may take this long; the pin goes on meanwhile.
pub const PROVIDER_TIMEOUT: Duration = Duration::from_secs(30);
/// Concurrent dials to origins across all pins, so that dead origins cannot use up the API connections.
const PROVIDERS_AT_ONCE: usize = 8;
/// Response lines without progress that a pin may produce before it counts as endless.
const IDLE_LINES: u64 = 10_000;
/// Added to [`IDLE_LINES`] for each second without progress. Kubo sends two.
const IDLE_LINES_PER_SECOND: u64 = 100;
/// Limit on the lines of a response about one CID, where a single line is expected.
const MAX_LINES_PER_CID: u64 = 16;
/// Largest block that is read from the daemon, bytes.
pub const MAX_BLOCK: usize = 4 << 20;

/// A Kubo daemon. Clones share its connections.
#[derive(Clone)]
pub struct Kubo {
    client: Arc<Client>,
    config: IpfsHttpConfig,
    watch: Arc<RestartWatcher>,
    space: Arc<free_space::RepoSpace>,
    listing: Arc<listing::PinListing>,
    stall: Arc<stall::StallDetector>,
    repairs: Arc<verify::Repairs>,
    missing: Arc<unpinned::MissingBlocks>,
    reporter: DamageReporter,
    /// See [`PROVIDERS_AT_ONCE`].
    dials: Arc<Semaphore>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum BlockRead {
    Stored,
    Fetch,
    /// A fetch by a job of the tracker, which limits their number.
    Repair,
}

impl Kubo {
    /// A connector. Nothing is sent yet: the daemon may come up later.
    pub fn new(config: &IpfsHttpConfig) -> Result<Kubo> {
        if config.node_multiaddress.is_empty() {
            return Err(Error::invalid(
                "ipfs_connector.ipfshttp.node_multiaddress is empty: give the address of the IPFS daemon's API",
            ));
        }
        let secret = authorization(&config.api_auth.0).context("ipfs_connector.ipfshttp.api_auth")?;
        Ok(Kubo {
            client: Client::new(&config.node_multiaddress, secret)?,
            config: config.clone(),
            watch: Arc::default(),
            space: Arc::default(),
            listing: Arc::default(),
            stall: Arc::default(),
            repairs: Arc::default(),
            missing: Arc::default(),
            reporter: DamageReporter::default(),
            dials: Arc::new(Semaphore::new(PROVIDERS_AT_ONCE)),
        })
    }

    /// Makes a call that returns one JSON value. `limit` covers the whole exchange.
    async fn ask<T: DeserializeOwned>(&self, path: &str, limit: Duration) -> Result<T> {
        let deadline = Instant::now() + limit;
        let reply = self.client.call(path, limit).await?;
        reply.json(deadline.saturating_duration_since(Instant::now())).await
    }

    /// Unlike [`Ipfs::get_block`], this also returns blocks that the rest of pinfold cannot verify.
    async fn read_verified(&self, cid: &Cid, read: BlockRead) -> Result<Bytes> {
        if let Some(content) = hash::inline_content(cid) {
            return Ok(Bytes::copy_from_slice(content));
        }
        let path =
            format!("block/get?{}&offline={}", arg("arg", &cid.to_string()), read == BlockRead::Stored);
        let (cid, limit) = (*cid, self.config.ipfs_request_timeout);
        let reply = match read {
            BlockRead::Stored => self.client.call(&path, limit).await,
            BlockRead::Fetch => self.client.call_fetching(&path, limit).await,
            BlockRead::Repair => self.client.call_long(&path, limit).await,
        };
        let data = reply?.bytes(MAX_BLOCK, limit).await?;
        if hash::is_long_blake3(cid.hash()) {
            return runtime::unblock(move || hash::verify_long_blake3(&cid, &data).map(|()| data)).await;
        }
        verify_all(vec![Block::new(cid, data.clone())]).await.map(|_| data)
    }

    async fn is_pinned(&self, cid: &Cid, mode: PinMode) -> Result<bool> {
        Ok(self.find_pin(cid, mode).await?.is_some())
    }

    async fn find_pin(&self, cid: &Cid, mode: PinMode) -> Result<Option<PinLine>> {
        let kind = kind_of(mode);
        let search = |path: String, max_lines: u64| async move {
            let deadline = Instant::now() + self.config.ipfs_request_timeout;
            let left = || deadline.saturating_duration_since(Instant::now());
            let called = self.client.call(&path, self.config.ipfs_request_timeout).await?;
            let mut lines = called.lines().at_most(max_lines);
            let mut found = None;
            while let Some(line) = lines.next::<PinLine>(left()).await? {
                if line.cid()? == *cid && line.kind.starts_with(kind) {
                    found = Some(line);
                }
            }
            Ok::<_, Error>(found)
        };
        let path = format!("pin/ls?{}&type={kind}&stream=true", arg("arg", &cid.to_string()));
        match search(path, MAX_LINES_PER_CID).await {
            Err(error) if errors::is_not_pinned(&error) => Ok(None),
            // Kubo answers no question about such a CID, but lists it among all pins.
            Err(error) if is_denied(&error) => {
                Box::pin(search(format!("pin/ls?type={kind}&stream=true"), u64::MAX)).await
            }
            other => other,
        }
    }

    /// Connects to the origins of a pin in the background, for as long as the returned tasks live.
    fn dial_providers(&self, providers: &[Multiaddr]) -> Vec<Task<()>> {
        let connect = |address: &Multiaddr| {
            let (kubo, address) = (self.clone(), address.clone());
            runtime::spawn(async move {
                let _permit = kubo.dials.acquire().await;
                if let Err(error) = kubo.connect(&address, PROVIDER_TIMEOUT).await {
                    log::debug!(target: "ipfshttp", "cannot connect to the origin {address}: {error}");
                }
            })
        };
        providers.iter().take(MAX_PROVIDERS).map(connect).collect()
    }

    async fn connect(&self, address: &Multiaddr, limit: Duration) -> Result<()> {
        let path = format!("swarm/connect?{}", arg("arg", &address.to_string()));
        self.ask::<ConnectAnswer>(&path, limit).await.map(drop)
    }

    /// Pins `to` incrementally if `from` is pinned. Returns false if a full pin is needed.
    async fn pin_update(&self, from: &Cid, to: &Cid) -> Result<bool> {
        if !self.is_pinned(from, PinMode::Recursive).await? {
            return Ok(false);
        }
        let path = format!(
            "pin/update?{}&{}&unpin=false",
            arg("arg", &from.to_string()),
            arg("arg", &to.to_string())
        );
        // Kubo reports no progress here, so the timeout covers the whole call. If it expires, the full pin
        // that follows reuses the blocks fetched so far.
        let limit = self.config.pin_timeout;
        let updated = async { self.client.call_long(&path, limit).await?.json::<PinsAnswer>(limit).await };
        match updated.await.and_then(|answer| answer.must_name(to)) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == Kind::Unavailable => Err(error),
            Err(error) => {
                log::debug!(target: "ipfshttp", "pin/update failed, pinning in full: {error}");
                Ok(false)
            }
        }
    }

    async fn pin_add(&self, cid: &Cid, mode: PinMode, grows: bool, progress: &PinProgress) -> Result<()> {
        let pinned =
            async { self.follow_pin(self.begin_pin("", cid, mode).await?, cid, grows, progress).await }.await;
        if pinned.as_ref().is_err_and(|error| error.kind() == Kind::Timeout) {
            self.stall.note();
        }
        pinned
    }

    /// Calls `pin/add`, with `options` appended to the query. Returns its answer, and the time of the call.
    async fn begin_pin(&self, options: &str, cid: &Cid, mode: PinMode) -> Result<(JsonLines, Instant)> {
        let (limit, began) = (self.config.pin_timeout, Instant::now());
        let called =
            self.client.call_long(&format!("{}&progress=true{options}", pin_path(cid, mode)), limit).await;
        Ok((called.map_err(|error| explain_timeout(cid, 0, limit, error))?.lines(), began))
    }

    async fn follow_pin(
        &self,
        (mut lines, mut last_progress): (JsonLines, Instant),
        cid: &Cid,
        grows: bool,
        progress: &PinProgress,
    ) -> Result<()> {
        let limit = self.config.pin_timeout;
        let (mut blocks, mut bytes, mut pinned) = (0, 0, false);
        let mut idle = 0;
        loop {
            let waited = last_progress.elapsed();
            if waited >= stall::STALL_THRESHOLD {
                self.stall.note();
            }
            let left = limit.saturating_sub(waited);
            if left.is_zero() {
                return Err(explain_timeout(cid, blocks, limit, Error::timeout("")));
            }
            let line = lines
                .next::<PinAddLine>(left)
                .await
                .map_err(|error| explain_timeout(cid, blocks, limit, error))?;
            let Some(line) = line else { break };
            if line.progress > blocks || line.bytes > bytes {
                self.space.take(line.bytes.saturating_sub(bytes));
                (blocks, bytes) = (line.progress.max(blocks), line.bytes.max(bytes));
                (last_progress, idle) = (Instant::now(), 0);
                progress(blocks);
                if grows {
                    // Returning an error drops the call, which cancels the pin in the daemon.
                    self.must_have_room().await?;
                }
            }
            idle += 1;
            if idle > IDLE_LINES + IDLE_LINES_PER_SECOND * last_progress.elapsed().as_secs() {
                return Err(lines.endless());
            }
            pinned |= line.names(cid);
        }
        match pinned {
            true => Ok(()),
            false => Err(Error::ipfs(format!(
                "the IPFS daemon stopped pinning {cid} without confirming that it is pinned"
            ))),
        }
    }

    /// Pins through one address of the daemon.
    async fn pin_once(&self, request: &PinTask, progress: &PinProgress) -> Result<()> {
        let cid = &request.cid;
        if self.has_pin(cid, request.mode).await? {
            return Ok(());
        }
        let grows = self.must_have_room_for(cid).await?;
        let _dials = self.dial_providers(&request.providers);
        if let (Some(from), PinMode::Recursive) = (&request.update_from, request.mode) {
            if from != cid && self.pin_update(from, cid).await? {
                return Ok(());
            }
        }
        match self.pin_add(cid, request.mode, grows, progress).await {
            // Kubo refuses to turn a recursive pin into a direct one, so unpin first.
            Err(error)
                if request.mode == PinMode::Direct
                    && error.message().contains("already pinned recursively") =>
            {
                self.unpin(cid).await?;
                self.pin_add(cid, request.mode, grows, progress).await
            }
            other => other,
        }
    }

    async fn send_blocks(&self, site: &UploadSite, blocks: &[Block]) -> Result<()> {
        for batch in upload::batches(blocks) {
            let (kind, body) = upload::multipart(batch.blocks)?;
            // Kubo keeps blocks by their hash alone, so the codec does not matter and `raw` is never refused.
            let path =
                format!("block/put?cid-codec=raw&{}&pin=false&allow-big-block=true", batch.hash_options()?);
            let limit = self.config.ipfs_request_timeout;
            let reply = self.client.put(&path, (kind, body), site.address.get(), limit).await?;
            if reply.is_from_cluster() {
                site.address.get_or_init(|| reply.target().clone());
            }
            reply.held_by().map_or(Ok(()), |board| site.check_board(board))?;
            let mut lines = reply.lines();
            for block in batch.blocks {
                let stored = lines.next::<answers::BlockLine>(limit).await?;
                if stored.as_ref().and_then(answers::BlockLine::cid).map(|c| *c.hash())
                    != Some(*block.cid.hash())
                {
                    return Err(Error::ipfs(format!(
                        "the IPFS daemon did not confirm that it stored the block {}",
                        block.cid
                    )));
                }
            }
            // Read to the end, where Kubo reports late errors.
            let mut lines = lines.at_most(MAX_LINES_PER_CID);
            while lines.next::<answers::BlockLine>(limit).await?.is_some() {}
        }
        Ok(())
    }

    async fn pins_of(&self, mode: PinMode) -> Result<BoxStream<'static, Result<(Cid, PinMode)>>> {
        let path = format!("pin/ls?type={}&stream=true", kind_of(mode));
        let lines = self.client.call(&path, self.config.ipfs_request_timeout).await?.lines();
        let pins = line_stream(lines, self.config.ipfs_request_timeout, move |line: PinLine| {
            Ok((line.cid()?, mode))
        });
        Ok(pins.boxed())
    }
}

fn pin_path(cid: &Cid, mode: PinMode) -> String {
    format!("pin/add?{}&recursive={}", arg("arg", &cid.to_string()), mode == PinMode::Recursive)
}

/// Kubo's name for a pin mode.
fn kind_of(mode: PinMode) -> &'static str {
    match mode {
        PinMode::Recursive => "recursive",
        PinMode::Direct => "direct",
    }
}

/// Rewrites a pin's timeout to say whether any blocks arrived. Other errors pass through.
fn explain_timeout(cid: &Cid, blocks: u64, limit: Duration, error: Error) -> Error {
    let limit = format_duration(limit);
    match (error.kind(), blocks) {
        (Kind::Timeout, 0) => Error::timeout(format!(
            "{NO_PROVIDER}: no progress for {limit} (ipfs_connector.ipfshttp.pin_timeout), not a single block of \
             {cid} arrived. No node that the IPFS daemon can reach seems to have it: start or connect one that does"
        )),
        (Kind::Timeout, blocks) => Error::timeout(format!(
            "no progress for {limit} (ipfs_connector.ipfshttp.pin_timeout) after {} of {cid}: the node \
             with the rest disconnected, or {INCOMPLETE_IN_KUBO}. What arrived is kept, and the next attempt \
             continues from there",
            counted(blocks, "block")
        )),
        _ => error,
    }
}

/// The lines of an answer, each turned into an item; ends after the first error.
fn line_stream<L, T, F>(lines: JsonLines, pause: Duration, convert: F) -> BoxStream<'static, Result<T>>
where
    L: DeserializeOwned,
    T: Send + 'static,
    F: Fn(L) -> Result<T> + Send + Sync + 'static,
{
    stream::unfold((Some(lines), convert), move |(lines, convert)| async move {
        let mut lines = lines?;
        match lines.next::<L>(pause).await {
            Ok(None) => None,
            Ok(Some(line)) => match convert(line) {
                Ok(item) => Some((Ok(item), (Some(lines), convert))),
                Err(error) => Some((Err(error), (None, convert))),
            },
            Err(error) => Some((Err(error), (None, convert))),
        }
    })
    .boxed()
}

/// Reads blocks through the daemon. With `fetch`, the daemon may get them from the network.
struct KuboGetter {
    kubo: Kubo,
    fetch: bool,
}

#[async_trait]
impl BlockGetter for KuboGetter {
    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        self.kubo.get_block(cid, self.fetch).await
    }

    async fn is_coming(&self, cid: &Cid) -> bool {
        self.kubo.get_block(cid, false).await.is_ok()
    }
}

#[async_trait]
impl Ipfs for Kubo {
    async fn id(&self) -> Result<IpfsId> {
        self.ask::<IdAnswer>("id", self.config.ipfs_request_timeout).await?.into_id()
    }

    async fn current_run(&self) -> Result<NodeRun> {
        self.watch.current_run(&self.client).await.inspect(|run| self.stall.note_run(run))
    }

    async fn run_over(&self) {
        self.watch.run_over(&self.client).await;
    }

    async fn pin(&self, request: PinTask, progress: PinProgress) -> Result<()> {
        let mut left = self.config.node_multiaddress.len() - 1;
        loop {
            match self.pin_once(&request, &progress).await {
                // A peer of a lower cluster has gone. Resume the pin through the next one.
                Err(error) if left > 0 && error.kind() == Kind::Unavailable => left -= 1,
                other => return other,
            }
        }
    }

    async fn pin_if_here(
        &self,
        cid: &Cid,
        mode: PinMode,
        on_missing: OnMissingBlock,
    ) -> Result<LocalPinOutcome> {
        self.pin_stored(cid, mode, on_missing).await
    }

    async fn is_fetching_in_vain(&self, period: Duration) -> Result<bool> {
        self.gets_no_wanted_block(period).await
    }

    async fn probe(&self, cid: &Cid, _mode: PinMode) -> Result<Availability> {
        for (offline, found) in [(true, Availability::Local), (false, Availability::Nearby)] {
            let path = format!("block/stat?{}&offline={offline}", arg("arg", &cid.to_string()));
            if runtime::timeout(
                PROBE_TIMEOUT,
                "",
                self.ask::<serde::de::IgnoredAny>(&path, self.config.ipfs_request_timeout),
            )
            .await
            .is_ok()
            {
                return Ok(found);
            }
        }
        Ok(Availability::Unknown)
    }

    async fn verify(&self, cid: &Cid, mode: PinMode) -> Result<bool> {
        self.verify_copy(cid, mode).await
    }

    async fn serves_blocks(&self) -> Result<bool> {
        self.serves_its_blocks().await
    }

    async fn is_cluster(&self) -> Result<bool> {
        if self.client.is_cluster().is_none() {
            self.is_pinned(&hash::cid_of(1, hash::RAW, b""), PinMode::Direct).await?;
        }
        Ok(self.client.is_cluster() == Some(true))
    }

    async fn release_upload_holds(&self, tokens: &[u64]) -> Result<UploadHolds> {
        self.release_holds(tokens).await
    }

    async fn find_held_block(&self, cid: &Cid) -> Result<Option<HeldBlock>> {
        self.ask_about_held(cid).await
    }

    async fn inspect_dag(&self, root: &Cid, mode: PinMode) -> Result<StoredDag> {
        self.read_dag(root, mode).await
    }

    async fn has_unpinned_blocks(&self, root: &Cid) -> Result<bool> {
        self.find_unpinned_block(root).await
    }

    async fn has_damaged_links(&self, cid: &Cid) -> Result<bool> {
        let is_damaged = self.find_damaged_links(cid).await?;
        if is_damaged {
            self.report_damaged(cid).await;
        }
        Ok(is_damaged)
    }

    async fn repair(&self, request: PinTask, progress: PinProgress) -> Result<()> {
        // Kubo would pin a damaged block as it is. Otherwise it fetches faster by itself.
        if self.pin_state(&request.cid).await? != IpfsPin::Unpinned
            || self.find_damaged_links(&request.cid).await?
        {
            let _dials = self.dial_providers(&request.providers);
            self.replace_bad_blocks(&request.cid, request.mode, &progress).await?;
        }
        self.pin(request, progress).await
    }

    fn report_damage_to(&self, listener: DamageSender) {
        self.reporter.connect(listener);
    }

    async fn unpin(&self, cid: &Cid) -> Result<()> {
        if self.config.unpin_disable {
            // The tracker does not go by a lower cluster's list, so this is how it notices an unpin by hand.
            if self.client.is_cluster() == Some(true) && self.pin_state(cid).await? == IpfsPin::Unpinned {
                return Ok(());
            }
            return Err(Error::forbidden(
                "unpinning is disallowed on this peer (ipfs_connector.ipfshttp.unpin_disable)",
            ));
        }
        let path = format!("pin/rm?{}", arg("arg", &cid.to_string()));
        let unpinned = self.ask::<PinsAnswer>(&path, self.config.unpin_timeout).await;
        match unpinned.and_then(|answer| answer.must_name(cid)) {
            // "not pinned or pinned indirectly", "is not pinned", and what the proxy of a lower cluster says.
            Err(error)
                if error.kind() == Kind::Ipfs
                    && ["not pinned", "not part of the pinset"]
                        .iter()
                        .any(|w| error.message().contains(w)) =>
            {
                Ok(())
            }
            Err(error) if is_denied(&error) && self.pin_state(cid).await? == IpfsPin::Unpinned => Ok(()),
            other => other,
        }
    }

    async fn pin_state(&self, cid: &Cid) -> Result<IpfsPin> {
        // Not type=all: that walks every recursive pin to find indirect ones.
        if self.is_pinned(cid, PinMode::Recursive).await? {
            return Ok(IpfsPin::Recursive);
        }
        Ok(match self.is_pinned(cid, PinMode::Direct).await? {
            true => IpfsPin::Direct,
            false => IpfsPin::Unpinned,
        })
    }

    async fn list_pins(&self) -> Result<BoxStream<'static, Result<(Cid, PinMode)>>> {
        let recursive = self.pins_of(PinMode::Recursive).await?;
        let kubo = self.clone();
        // Requested only after the first list has ended, so that one connection is enough.
        let direct = stream::once(async move {
            kubo.pins_of(PinMode::Direct)
                .await
                .unwrap_or_else(|error| stream::once(async move { Err(error) }).boxed())
        });
        Ok(recursive.chain(direct.flatten()).boxed())
    }

    async fn put_blocks(&self, blocks: Vec<Block>) -> Result<()> {
        self.put_blocks_at(&UploadSite::default(), blocks).await
    }

    async fn put_blocks_at(&self, site: &UploadSite, blocks: Vec<Block>) -> Result<()> {
        let blocks = verify_all(blocks).await?;
        self.must_have_room().await?;
        self.space.take(blocks.iter().map(|block| block.data.len() as u64).sum());
        self.send_blocks(site, &blocks).await?;
        self.send_blocks(site, &self.drop_damaged_among(&blocks).await?).await
    }

    async fn get_block(&self, cid: &Cid, fetch: bool) -> Result<Bytes> {
        let block = self.read_verified(cid, if fetch { BlockRead::Fetch } else { BlockRead::Stored }).await?;
        if hash::is_long_blake3(cid.hash()) {
            return Err(Error::invalid(format!(
                "the length of the hash in {cid} is not supported: use content hashed with sha2-256"
            )));
        }
        Ok(block)
    }

    async fn repo_stat(&self) -> Result<RepoStat> {
        let limit = self.config.ipfs_request_timeout;
        let stat: StatAnswer = self.ask("repo/stat?size-only=true", limit).await?;
        let storage_max = match stat.storage_max {
            Some(limit) => limit,
            // Old daemons report the limit only in their configuration.
            None => self.ask::<ConfigAnswer>("config/show", limit).await?.storage_max()?,
        };
        Ok(RepoStat { repo_size: stat.repo_size, storage_max, objects: None })
    }

    async fn repo_facts(&self) -> Result<RepoFacts> {
        let stat: StatAnswer = self.ask("repo/stat", self.config.ipfs_request_timeout).await?;
        Ok(RepoFacts { objects: stat.objects, path: stat.path, version: stat.version })
    }

    async fn gc(&self) -> Result<BoxStream<'static, Result<Cid>>> {
        let limit = self.config.repogc_timeout;
        let lines = self.client.call("repo/gc?stream-errors=true", limit).await?.lines();
        // An error for one block must not end the stream.
        let removed = line_stream(lines, limit, |line: GcLine| Ok(line.into_cid()));
        Ok(removed.map(|line| line?).boxed())
    }

    async fn swarm_peers(&self) -> Result<Vec<PeerId>> {
        self.ask::<PeersAnswer>("swarm/peers", self.config.ipfs_request_timeout).await?.into_peers()
    }

    async fn swarm_connect(&self, address: &Multiaddr) -> Result<()> {
        self.connect(address, self.config.ipfs_request_timeout).await
    }

    async fn swarm_drop_stalled(&self, nodes: &[PeerId]) -> bool {
        self.drop_stalled(nodes).await
    }

    async fn resolve(&self, path: &ContentPath) -> Result<Cid> {
        // A bare CID needs no daemon.
        if let Some(cid) = path.root_cid().filter(|_| path.names.is_empty()) {
            return Ok(cid);
        }
        let call = format!("resolve?arg={}&recursive=true", path.escaped());
        let limit = self.config.ipfs_request_timeout;
        self.client
            .call_fetching(&call, limit)
            .await?
            .json::<ResolveAnswer>(limit)
            .await?
            .into_cid(&path.to_string())
    }

    fn block_reader(&self, fetch: bool) -> Result<Arc<dyn BlockGetter>> {
        Ok(Arc::new(KuboGetter { kubo: self.clone(), fetch }))
    }

    async fn import_settings(&self) -> Result<unixfs::ImportSettings> {
        let config: ConfigAnswer = self.ask("config/show", self.config.ipfs_request_timeout).await?;
        config.import()
    }

    async fn close(&self) {
        self.client.close();
    }
}
