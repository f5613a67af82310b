//! The embedded node on a disk that may go away: unplugged, unmounted, read-only, not there at the start.
//!
//! ```text
//!  Ipfs trait ── RemovableNode ── here: EmbeddedNode ── blocks on the disk
//!                   │   └──── away: every call fails with the cause
//!                   └─ watch: once a second, without touching the disk
//! ```
//!
//! A peer without its disk still votes, and keeps and serves the log and the pin list. Only its IPFS calls
//! fail, as with a Kubo that is down, and each error gives the cause. Other peers replace its copies after
//! the usual grace period ([`Ipfs::away`]). When the disk returns and [`mark`] confirms that it is the same
//! one, the store is reopened, with crash recovery, and the tracker reconciles its pins.
//!
//! | event | detected by | result |
//! |---|---|---|
//! | opening takes long | its progress | away, but the grace period does not run |
//! | unmounted, or not mounted at startup | path, identity | away |
//! | unplugged | a missing device, or the file system's state | away |
//! | a write fails | the store | closed and reopened; away while that fails |
//! | mounted read-only (ext4 after errors) | mount options | content is served, but no more is accepted |
//!
//! This module must never: create a store where a disk is missing, report content as not pinned because it is
//! unreadable for now, or keep the peer from starting.

mod mark;
pub mod mounts;
mod suspects;

pub use mark::StoreLocation;

use super::embedded::blocks::Hash;
use super::embedded::{EmbeddedConfig, EmbeddedNode, OpeningProgress};
use super::slow_disk::{wait_for_store, SPIN_UP};
use super::unixfs::{BlockGetter, ImportSettings};
use super::{
    Availability, Block, DamageSender, Durability, Ipfs, IpfsId, IpfsPin, Lease, NodeRun, PendingWrite,
    PinProgress, PinTask, RepoStat, StoreUnavailable, WantedContent,
};
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use libp2p::{Multiaddr, PeerId};
use mounts::MountHealth;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::content::ContentPath;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::PinMode;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use suspects::SuspectBlocks;

/// How often the disk is probed, whether it is present or missing.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause between two attempts to open a store that cannot be opened.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// A probe that takes longer means that the disk hangs.
const PROBE_TIMEOUT: Duration = SPIN_UP;
/// An opening that takes longer is reported, and the peer starts without waiting for it.
const SLOW_OPENING: Duration = Duration::from_millis(500);
/// An opening without progress for this long counts as a disk that hangs. One commit of a large index can
/// take minutes.
const STALLED_OPENING: Duration = Duration::from_secs(600);

/// Produces the node's configuration. Called at every opening, because the identity and key are stored with
/// the blocks.
pub type Settings = Arc<dyn Fn() -> BoxFuture<'static, Result<EmbeddedConfig>> + Send + Sync>;

/// The node, while its disk is there. Clones share it.
#[derive(Clone)]
pub struct RemovableNode(Arc<Inner>);

struct Inner {
    location: StoreLocation,
    settings: Settings,
    import: ImportSettings,
    /// The result of [`Ipfs::opened`].
    first_opening: smol::lock::OnceCell<Result<()>>,
    state: Mutex<State>,
    suspects: Arc<Mutex<SuspectBlocks>>,
    /// Closed at each change of the state.
    changes: Mutex<Vec<async_channel::Sender<()>>>,
    /// Passed to [`Ipfs::set_wanted_content`] on each newly opened node.
    wanted: Mutex<Option<Arc<dyn WantedContent>>>,
    /// Where each node reports damage.
    listener: Mutex<Option<DamageSender>>,
    watch: Mutex<Option<smol::Task<()>>>,
}

/// With both `node` and `trouble` set, the node is read-only. Without a node, `trouble` or `opening` says
/// why.
struct State {
    node: Option<EmbeddedNode>,
    trouble: Option<Error>,
    since: Instant,
    opening: Option<Arc<OpeningProgress>>,
    /// How many times the node has been opened.
    opened: u64,
    /// Damaged blocks that the last node could not list as lost.
    unlisted: Vec<Hash>,
    closed: bool,
}

/// Reports any disk error as [`Kind::Unavailable`].
fn unavailable(error: Error) -> Error {
    Error::unavailable(error.message())
}

enum DiskProbe {
    Well,
    ReadOnly,
    /// The store must be given up.
    Gone(Error),
    /// The store must be opened again.
    Doubtful(Error),
}

impl RemovableNode {
    /// Opens the node. A slow or missing disk is waited for in the background.
    ///
    /// # Errors
    /// Failures that are not the disk's: bad settings, an address in use, damage.
    #[boxed]
    pub async fn start(
        location: StoreLocation,
        settings: Settings,
        import: ImportSettings,
    ) -> Result<RemovableNode> {
        let state = State {
            node: None,
            trouble: None,
            since: Instant::now(),
            opening: Some(Arc::default()),
            opened: 0,
            unlisted: Vec::new(),
            closed: false,
        };
        let inner = Arc::new(Inner {
            suspects: Arc::new(Mutex::new(SuspectBlocks::new(&location.home))),
            location,
            settings,
            import,
            first_opening: smol::lock::OnceCell::new(),
            state: Mutex::new(state),
            changes: Mutex::default(),
            wanted: Mutex::default(),
            listener: Mutex::default(),
            watch: Mutex::default(),
        });
        *inner.watch.lock() = Some(runtime::spawn(open_and_watch(inner.clone())));
        let node = RemovableNode(inner);
        let slow = async {
            runtime::sleep(SLOW_OPENING).await;
            log::info!(target: "embedded", "opening the block store in the background");
            Ok(())
        };
        smol::future::or(node.opened(), slow).await?;
        Ok(node)
    }

    fn node(&self) -> Result<EmbeddedNode> {
        let state = self.0.state.lock();
        match &state.node {
            Some(node) => Ok(node.clone()),
            None => Err(state.cause(&self.0.location)),
        }
    }

    /// The node, unless its disk is missing or read-only.
    fn writable(&self) -> Result<EmbeddedNode> {
        let node = self.node()?;
        match &self.0.state.lock().trouble {
            Some(trouble) => Err(trouble.clone()),
            None => Ok(node),
        }
    }
}

/// Checks that the store is present at this location, without opening it.
pub fn check_present(location: &StoreLocation) -> Result<()> {
    mark::examine(location).map(drop)
}

/// Fails if `folder` is under an fstab mount point at which nothing is mounted.
pub fn check_mounted(folder: &std::path::Path) -> Result<()> {
    match mounts::unmounted(folder)? {
        None => Ok(()),
        Some(missing) => Err(Error::unavailable(format!(
            "the disk of {} is missing: /etc/fstab expects {} at {}, but nothing is mounted there; mount it (mount \
             {}), nothing was created in its place",
            folder.display(),
            missing.device,
            missing.point.display(),
            missing.point.display()
        ))),
    }
}

fn hanging(location: &StoreLocation) -> Error {
    Error::unavailable(format!(
        "the disk with the blocks ({}) does not answer: see `dmesg`",
        location.blocks.display()
    ))
}

fn unplugged(location: &StoreLocation) -> Error {
    let shown = location.blocks.display();
    Error::unavailable(format!(
        "the disk with the blocks ({shown}) was unplugged: unmount it (umount -l), plug it in again and mount it"
    ))
}

fn shut_down(location: &StoreLocation) -> Error {
    let shown = location.blocks.display();
    Error::unavailable(format!(
        "the file system of {shown} was shut down after errors: unmount it, check the disk (fsck), and mount it again"
    ))
}

fn read_only_error(location: &StoreLocation, consequence: &str) -> Error {
    let shown = location.blocks.display();
    Error::unavailable(format!(
        "the disk with the blocks ({shown}) can only be read: {consequence}; see `dmesg`, check the disk, and mount it again to \
         write (mount -o remount,rw)"
    ))
}

/// A reason not to open a store although its files are visible. The files of an unplugged disk can stay in
/// the kernel's cache for a while.
fn disk_fault(location: &StoreLocation) -> Option<Error> {
    let device = location.blocks.metadata().ok()?.dev();
    match mounts::health(&location.blocks) {
        _ if mounts::device_is_gone(device) => Some(unplugged(location)),
        MountHealth::Dead => Some(shut_down(location)),
        MountHealth::ReadOnly => Some(read_only_error(location, "nothing is served until it is writable")),
        MountHealth::Well => None,
    }
}

/// Whose fault it is that a node cannot be opened.
enum FailureCause {
    Disk,
    Node,
}

impl State {
    fn is_opening(&self) -> bool {
        self.opening.as_ref().is_some_and(|progress| progress.stalled_for() < STALLED_OPENING)
    }

    fn cause(&self, location: &StoreLocation) -> Error {
        match &self.opening {
            Some(progress) if self.is_opening() => {
                Error::unavailable(format!("the block store is still being opened ({progress})"))
            }
            Some(_) => hanging(location),
            None => self.trouble.clone().unwrap_or_else(|| Error::unavailable("the IPFS node is closed")),
        }
    }
}

impl Inner {
    /// Opens the node again, and reports the progress if that takes long.
    async fn reopen(&self) -> Result<EmbeddedNode, (FailureCause, Error)> {
        let progress = Arc::<OpeningProgress>::default();
        let report = async {
            // A disk that fails slowly, again and again, must not keep others from replacing its copies.
            runtime::sleep(SLOW_OPENING).await;
            while progress.stalled_for() >= SLOW_OPENING {
                runtime::sleep(SLOW_OPENING).await;
            }
            self.state.lock().opening = Some(progress.clone());
            std::future::pending().await
        };
        smol::future::or(self.open(progress.clone()), report)
            .await
            .inspect_err(|_| self.state.lock().opening = None)
    }

    /// Opens the store and the node, if the store is this peer's.
    async fn open(&self, progress: Arc<OpeningProgress>) -> Result<EmbeddedNode, (FailureCause, Error)> {
        let disk = |error| (FailureCause::Disk, error);
        let location = self.location.clone();
        let (found, apart) = runtime::unblock(move || {
            let found =
                mark::examine(&location).and_then(|found| disk_fault(&location).map_or(Ok(found), Err));
            (found, location.was_apart())
        })
        .await;
        let found = found.map_err(disk)?;
        if let mark::StoreDecision::None(_) = found {
            log::info!(target: "embedded", "creating a new block store in {}", self.location.blocks.display());
        }
        let location = self.location.clone();
        // If the store shares the configuration's disk, a failure would stop the peer anyway, so fail at
        // startup.
        let blame = |error: Error| {
            let is_disk_suspect = apart || mounts::health(&self.location.blocks) != MountHealth::Well;
            match error.kind() {
                Kind::Io | Kind::Unavailable | Kind::Full if is_disk_suspect => (FailureCause::Disk, error),
                _ => (FailureCause::Node, error),
            }
        };
        runtime::unblock(move || mark::settle(&location, &found)).await.map_err(blame)?;
        let suspects = self.suspects.clone();
        let suspects = runtime::unblock(move || {
            let mut file = suspects.lock();
            file.reset();
            file.take_unread()
        })
        .await;
        let config = (self.settings)().await.map_err(blame)?;
        let store = EmbeddedNode::open_store(&config, progress).await.map_err(blame)?;
        suspects.into_iter().for_each(|hash| store.losses().note_unlisted(hash));
        EmbeddedNode::open_on(store, config).await.map_err(|error| (FailureCause::Node, error))
    }

    fn set_available(&self, node: EmbeddedNode) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        if state.trouble.take().is_some() {
            log::info!(
                target: "embedded",
                "the disk with the blocks is back: {}",
                self.location.blocks.display()
            );
        }
        state.unlisted.drain(..).for_each(|hash| node.blocks().losses().note_unlisted(hash));
        if let Some(wanted) = self.wanted.lock().clone() {
            node.set_wanted_content(wanted);
        }
        if let Some(listener) = self.listener.lock().clone() {
            node.report_damage_to(listener);
        }
        (state.node, state.opening) = (Some(node), None);
        state.opened += 1;
        drop(state);
        self.changes.lock().clear();
    }

    /// Marks the node as unavailable and closes it. Logs the cause unless it is unchanged.
    fn set_unavailable(&self, cause: Error) {
        let cause = unavailable(cause);
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        let left = state.node.take();
        state.unlisted.extend(left.iter().flat_map(|node| node.blocks().losses().unlisted()));
        state.opening = None;
        if left.is_some() || state.opened == 0 && state.trouble.is_none() {
            state.since = Instant::now();
        }
        if state.trouble.as_ref() != Some(&cause) {
            log::error!(target: "embedded", "{cause}; until then this peer votes and holds no content");
            state.trouble = Some(cause);
        }
        drop(state);
        self.changes.lock().clear();
        if let Some(node) = left {
            runtime::spawn(async move {
                node.close().await;
                node.blocks().release().await;
            })
            .detach();
        }
    }

    /// Refuses further writes. The node is reopened once the disk is writable again.
    fn set_read_only(&self) {
        let mut state = self.state.lock();
        if state.node.is_some() && state.trouble.is_none() {
            let cause =
                read_only_error(&self.location, "existing content is served, but no more is accepted");
            log::error!(target: "embedded", "{cause}");
            state.trouble = Some(cause);
        }
    }

    /// Blocking.
    fn save_suspects(&self) {
        let mut file = self.suspects.lock();
        let node = self.state.lock().node.clone();
        if let Some(node) = node {
            file.take_unread().into_iter().for_each(|hash| node.blocks().losses().note_unlisted(hash));
        }
        let state = self.state.lock();
        let hashes = match &state.node {
            Some(node) => node.blocks().losses().unlisted(),
            None if state.unlisted.is_empty() => return,
            None => state.unlisted.iter().copied().collect(),
        };
        drop(state);
        file.save(hashes);
    }

    /// Checks the disk without waking it. `None` if no node is open.
    fn probe(&self) -> Option<DiskProbe> {
        let (node, was_read_only) = {
            let state = self.state.lock();
            (state.node.clone()?, state.trouble.is_some())
        };
        let store = node.blocks();
        let shown = self.location.blocks.display();
        let gone = |why: String| {
            // Prefer the startup check's more specific explanation, if it has one.
            let error = mark::examine(&self.location).err();
            Some(DiskProbe::Gone(error.unwrap_or_else(|| Error::unavailable(why))))
        };
        if mounts::device_is_gone(store.device()) {
            return Some(DiskProbe::Gone(unplugged(&self.location)));
        }
        match store.is_still_there() {
            Ok(true) => {}
            Ok(false) => return gone(format!("the disk with the blocks is no longer mounted at {shown}")),
            Err(error) => return gone(format!("cannot check {shown}: {error}")),
        }
        Some(match (mounts::health(&self.location.blocks), store.fatal_error()) {
            (MountHealth::Dead, _) => DiskProbe::Gone(shut_down(&self.location)),
            (MountHealth::ReadOnly, _) => DiskProbe::ReadOnly,
            (MountHealth::Well, Some(error)) => DiskProbe::Doubtful(error),
            // Writable again, but writes that the store considers done may have been lost.
            (MountHealth::Well, None) if was_read_only => DiskProbe::Doubtful(Error::unavailable(format!(
                "the disk with the blocks ({shown}) was read-only"
            ))),
            (MountHealth::Well, None) => DiskProbe::Well,
        })
    }
}

async fn open_and_watch(inner: Arc<Inner>) {
    let progress = inner.state.lock().opening.clone().unwrap_or_default();
    match inner.open(progress).await {
        Ok(node) => inner.set_available(node),
        Err((FailureCause::Disk, error)) => inner.set_unavailable(error),
        Err((FailureCause::Node, error)) => return drop(inner.first_opening.set(Err(error)).await),
    }
    let _ = inner.first_opening.set(Ok(())).await;
    let weak = Arc::downgrade(&inner);
    drop(inner);
    watch(weak).await;
}

/// Probes the disk, and closes or reopens the node as needed, until the node is dropped.
async fn watch(inner: Weak<Inner>) {
    let mut pause = POLL_INTERVAL;
    loop {
        runtime::sleep_approximately(pause).await;
        let Some(inner) = inner.upgrade() else { return };
        pause = POLL_INTERVAL;
        let prober = inner.clone();
        let mut probing = Box::pin(runtime::unblock(move || {
            prober.save_suspects();
            prober.probe()
        }));
        let probe = {
            let hangs = async {
                runtime::sleep(PROBE_TIMEOUT).await;
                None
            };
            smol::future::or(async { Some((&mut probing).await) }, hangs).await
        };
        let probe = match probe {
            Some(probe) => probe,
            None => {
                inner.set_unavailable(hanging(&inner.location));
                probing.await
            }
        };
        match probe {
            Some(DiskProbe::Well) => continue,
            Some(DiskProbe::ReadOnly) => {
                inner.set_read_only();
                continue;
            }
            Some(DiskProbe::Gone(error)) => {
                inner.set_unavailable(error);
                continue;
            }
            Some(DiskProbe::Doubtful(error)) => inner.set_unavailable(error),
            None => {}
        }
        match inner.reopen().await {
            Ok(node) => inner.set_available(node),
            // The old store is still closing.
            Err((_, error)) if error.kind() == Kind::Conflict => {}
            Err((cause, error)) => {
                inner.set_unavailable(error);
                // Polling for a missing mount is cheap. Back off after other failures.
                if !matches!(cause, FailureCause::Disk)
                    || mounts::health(&inner.location.blocks) != MountHealth::Well
                {
                    pause = LONGEST_PAUSE;
                }
            }
        }
    }
}

#[async_trait]
impl Ipfs for RemovableNode {
    fn embedded(&self) -> Option<EmbeddedNode> {
        self.node().ok()
    }

    fn away(&self) -> Option<StoreUnavailable> {
        let state = self.0.state.lock();
        match &state.node {
            Some(_) => None,
            None => Some(StoreUnavailable {
                cause: state.cause(&self.0.location).message().to_owned(),
                since: state.since,
                is_opening: state.is_opening(),
            }),
        }
    }

    async fn opened(&self) -> Result<()> {
        self.0.first_opening.wait().await.clone()
    }

    async fn id(&self) -> Result<IpfsId> {
        self.node()?.id().await
    }

    async fn current_run(&self) -> Result<NodeRun> {
        let id = self.node()?.id().await?.id;
        let opened = self.0.state.lock().opened;
        Ok(NodeRun { id, started: Some(opened.to_string()) })
    }

    async fn run_over(&self) {
        let (sender, changed) = async_channel::bounded::<()>(1);
        let before = {
            let state = self.0.state.lock();
            // Under the state's lock: a change after this closes the channel.
            self.0.changes.lock().push(sender);
            state.node.is_some()
        };
        if before {
            let _ = changed.recv().await;
        }
    }

    async fn pin(&self, request: PinTask, progress: PinProgress) -> Result<()> {
        self.writable()?.pin(request, progress).await
    }

    async fn stage_pin(&self, request: PinTask, progress: PinProgress) -> Result<Option<PendingWrite>> {
        self.writable()?.stage_pin(request, progress).await
    }

    async fn probe(&self, cid: &Cid, mode: PinMode) -> Result<Availability> {
        self.writable()?.probe(cid, mode).await
    }

    async fn verify(&self, cid: &Cid, mode: PinMode) -> Result<bool> {
        self.node()?.verify(cid, mode).await
    }

    async fn repair(&self, request: PinTask, progress: PinProgress) -> Result<()> {
        self.writable()?.repair(request, progress).await
    }

    fn report_damage_to(&self, listener: DamageSender) {
        // Under the state's lock, as in `set_wanted_content`.
        let state = self.0.state.lock();
        *self.0.listener.lock() = Some(listener.clone());
        if let Some(node) = &state.node {
            node.report_damage_to(listener);
        }
    }

    async fn unpin(&self, cid: &Cid) -> Result<()> {
        self.writable()?.unpin(cid).await
    }

    async fn stage_unpin(&self, cid: &Cid) -> Result<Option<PendingWrite>> {
        self.writable()?.stage_unpin(cid).await
    }

    async fn pin_state(&self, cid: &Cid) -> Result<IpfsPin> {
        self.node()?.pin_state(cid).await
    }

    async fn list_pins(&self) -> Result<BoxStream<'static, Result<(Cid, PinMode)>>> {
        self.node()?.list_pins().await
    }

    async fn put_blocks(&self, blocks: Vec<Block>) -> Result<()> {
        self.writable()?.put_blocks(blocks).await
    }

    async fn lease(&self) -> Result<Option<Lease>> {
        wait_for_store(self).await;
        self.writable()?.lease().await
    }

    async fn put_blocks_under(
        &self,
        lease: &Lease,
        blocks: Vec<Block>,
        durability: Durability,
    ) -> Result<()> {
        self.writable()?.put_blocks_under(lease, blocks, durability).await
    }

    fn set_wanted_content(&self, wanted: Arc<dyn WantedContent>) {
        // Hold the state's lock, so that a node opened concurrently gets this either here or in
        // `set_available`.
        let state = self.0.state.lock();
        *self.0.wanted.lock() = Some(wanted.clone());
        if let Some(node) = &state.node {
            node.set_wanted_content(wanted);
        }
    }

    async fn get_block(&self, cid: &Cid, fetch: bool) -> Result<Bytes> {
        self.node()?.get_block(cid, fetch).await
    }

    /// Fails on a read-only disk, so that no free space is reported.
    async fn repo_stat(&self) -> Result<RepoStat> {
        self.writable()?.repo_stat().await
    }

    async fn gc(&self) -> Result<BoxStream<'static, Result<Cid>>> {
        self.writable()?.gc().await
    }

    async fn swarm_peers(&self) -> Result<Vec<PeerId>> {
        self.node()?.swarm_peers().await
    }

    async fn swarm_connect(&self, address: &Multiaddr) -> Result<()> {
        self.node()?.swarm_connect(address).await
    }

    async fn resolve(&self, path: &ContentPath) -> Result<Cid> {
        wait_for_store(self).await;
        self.node()?.resolve(path).await
    }

    fn block_reader(&self, fetch: bool) -> Result<Arc<dyn BlockGetter>> {
        self.node()?.block_reader(fetch)
    }

    async fn import_settings(&self) -> Result<ImportSettings> {
        Ok(self.0.import.clone())
    }

    async fn close(&self) {
        // Stop the watcher first, so that it cannot reopen the node.
        let watch = self.0.watch.lock().take();
        if let Some(watch) = watch {
            watch.cancel().await;
        }
        let inner = self.0.clone();
        runtime::unblock(move || inner.save_suspects()).await;
        let node = {
            let mut state = self.0.state.lock();
            (state.closed, state.opening) = (true, None);
            state.node.take()
        };
        if let Some(node) = node {
            node.close().await;
            let location = self.0.location.clone();
            if let Err(error) = runtime::unblock(move || mark::note_end(&location)).await {
                log::debug!(target: "embedded", "cannot note the size of the block store: {error}");
            }
        }
    }
}
