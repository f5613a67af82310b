//! The embedded node on a disk that may go away: unplugged, unmounted, read-only, not there at the start.
//!
//! ```text
//!  Ipfs trait ── Removable ── here: Embedded ── blocks on the disk
//!                   │   └──── away: every call fails with the cause
//!                   └─ watch: once a second, without touching the disk
//! ```
//!
//! A peer whose blocks are away is still a peer: it votes, keeps the log and the pin list, and serves them. Only its
//! IPFS side is gone, as with a Kubo that is down, with the cause in every answer. Others make new copies of what it
//! held after the usual time of grace ([`Ipfs::away`]). When the disk is there again, and [`mark`] finds it to be the
//! same one, the store is opened anew (which reads again what a crash may have left) and the tracker compares.
//!
//! | what happens | what is seen | then |
//! |---|---|---|
//! | opening takes long | its progress | away, but the time of grace does not run |
//! | unmounted, or not mounted at the start | path, identity | away |
//! | plug pulled | the device is gone, or the file system says so | away |
//! | a write fails | the store says so | closed and opened again, away while that fails |
//! | mounted read-only (ext4 after errors) | mount options | what is there is served, nothing more is taken |
//!
//! Must never: make a store where a disk is missing, say that content is not pinned because it cannot be read now, or
//! keep the peer from starting.

mod mark;
pub mod mounts;

pub use mark::StoreLocation;

use super::embedded::{EmbeddedConfig, EmbeddedNode, OpeningProgress};
use super::slow_disk::{wait_for_store, SPIN_UP};
use super::unixfs::{BlockGetter, ImportSettings};
use super::{
    Block, DamageSender, Durability, Ipfs, IpfsId, IpfsPin, Lease, NodeRun, PendingWrite, PinProgress,
    PinTask, RepoStat, StoreUnavailable, WantedContent,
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
use pinfold_base::runtime;
use pinfold_base::types::PinMode;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// Between two looks at the disk, and between two looks for it.
const LOOK: Duration = Duration::from_secs(1);
/// The longest pause between two attempts to open a store that cannot be opened.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// A look that takes longer means that the disk hangs.
const HANGS: Duration = SPIN_UP;
/// An opening that takes longer is reported, and the peer starts without waiting for it.
const SLOW_OPENING: Duration = Duration::from_millis(500);
/// An opening without progress for this long counts as a disk that hangs. One commit of a large index can take minutes.
const STALLED_OPENING: Duration = Duration::from_secs(600);
/// How long a node whose disk is gone may take to close; what then still hangs is left behind.
const CLOSING: Duration = Duration::from_secs(15);

/// What the node is to be made of, asked each time that the disk is there: identity and key lie beside the blocks.
pub type Settings = Arc<dyn Fn() -> BoxFuture<'static, Result<EmbeddedConfig>> + Send + Sync>;

/// The node, while its disk is there. Clones share it.
#[derive(Clone)]
pub struct RemovableNode(Arc<Inner>);

struct Inner {
    place: StoreLocation,
    settings: Settings,
    import: ImportSettings,
    /// The result of [`Ipfs::opened`].
    first_opening: smol::lock::OnceCell<Result<()>>,
    state: Mutex<State>,
    /// Closed at each change of the state.
    changes: Mutex<Vec<async_channel::Sender<()>>>,
    /// What each node is told to heed.
    wanted: Mutex<Option<Arc<dyn WantedContent>>>,
    /// Where each node reports damage.
    listener: Mutex<Option<DamageSender>>,
    watch: Mutex<Option<smol::Task<()>>>,
}

/// What is the case. A node with a trouble can be read; no node without one.
struct State {
    node: Option<EmbeddedNode>,
    trouble: Option<Error>,
    since: Instant,
    opening: Option<Arc<OpeningProgress>>,
    /// How often it was opened.
    opened: u64,
    closed: bool,
}

/// The kind is that of what cannot be had now, whatever the disk said.
fn unavailable(error: Error) -> Error {
    Error::unavailable(error.message())
}

/// What a look at the disk found.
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
    /// Whatever is not the disk's fault: settings, addresses in use, damage.
    pub async fn start(
        place: StoreLocation,
        settings: Settings,
        import: ImportSettings,
    ) -> Result<RemovableNode> {
        let state = State {
            node: None,
            trouble: None,
            since: Instant::now(),
            opening: Some(Arc::default()),
            opened: 0,
            closed: false,
        };
        let inner = Arc::new(Inner {
            place,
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
            None => Err(state.cause(&self.0.place)),
        }
    }

    /// The node, when it may change what is on the disk.
    fn writable(&self) -> Result<EmbeddedNode> {
        let node = self.node()?;
        match &self.0.state.lock().trouble {
            Some(trouble) => Err(trouble.clone()),
            None => Ok(node),
        }
    }
}

/// Looks whether the store of this place is there, for whoever must not open it.
pub fn look(place: &StoreLocation) -> Result<()> {
    mark::examine(place).map(drop)
}

/// The sentence for a folder that lies where fstab wants a disk and none is mounted.
pub fn check_mounted(folder: &std::path::Path) -> Result<()> {
    match mounts::unmounted(folder) {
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

fn hanging(place: &StoreLocation) -> Error {
    Error::unavailable(format!(
        "the disk with the blocks ({}) does not answer: see `dmesg`",
        place.blocks.display()
    ))
}

fn unplugged(place: &StoreLocation) -> Error {
    let shown = place.blocks.display();
    Error::unavailable(format!(
        "the disk with the blocks ({shown}) was unplugged: unmount it (umount -l), plug it in again and mount it"
    ))
}

fn shut_down(place: &StoreLocation) -> Error {
    let shown = place.blocks.display();
    Error::unavailable(format!(
        "the file system of {shown} was shut down after errors: unmount it, check the disk (fsck), and mount it again"
    ))
}

fn only_readable(place: &StoreLocation, so: &str) -> Error {
    let shown = place.blocks.display();
    Error::unavailable(format!(
        "the disk with the blocks ({shown}) can only be read: {so}; see `dmesg`, check the disk, and mount it again to \
         write (mount -o remount,rw)"
    ))
}

/// Why a store must not be opened although its files are there: what is left of an unplugged disk in memory looks like
/// one for a while.
fn ailment(place: &StoreLocation) -> Option<Error> {
    let device = place.blocks.metadata().ok()?.dev();
    match mounts::health(&place.blocks) {
        _ if mounts::device_is_gone(device) => Some(unplugged(place)),
        MountHealth::Dead => Some(shut_down(place)),
        MountHealth::ReadOnly => Some(only_readable(place, "nothing is served until it is writable")),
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

    fn cause(&self, place: &StoreLocation) -> Error {
        match &self.opening {
            Some(progress) if self.is_opening() => {
                Error::unavailable(format!("the block store is still being opened ({progress})"))
            }
            Some(_) => hanging(place),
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
        let place = self.place.clone();
        let (found, apart) = runtime::unblock(move || {
            let found = mark::examine(&place).and_then(|found| ailment(&place).map_or(Ok(found), Err));
            (found, place.was_apart())
        })
        .await;
        let found = found.map_err(disk)?;
        if let mark::StoreDecision::None(_) = found {
            log::info!(target: "embedded", "creating a new block store in {}", self.place.blocks.display());
        }
        let place = self.place.clone();
        // Beside the configuration a disk that fails ends the peer anyway: then the start says so, at once.
        let blame = |error: Error| {
            let ails = apart || mounts::health(&self.place.blocks) != MountHealth::Well;
            match error.kind() {
                Kind::Io | Kind::Unavailable if ails => (FailureCause::Disk, error),
                _ => (FailureCause::Node, error),
            }
        };
        runtime::unblock(move || mark::settle(&place, &found)).await.map_err(blame)?;
        let config = (self.settings)().await.map_err(blame)?;
        let store = EmbeddedNode::open_store(&config, progress).await.map_err(blame)?;
        EmbeddedNode::open_on(store, config).await.map_err(|error| (FailureCause::Node, error))
    }

    fn arrive(&self, node: EmbeddedNode) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        if state.trouble.take().is_some() {
            log::info!(
                target: "embedded",
                "the disk with the blocks is back: {}",
                self.place.blocks.display()
            );
        }
        if let Some(wanted) = self.wanted.lock().clone() {
            node.heed(wanted);
        }
        if let Some(listener) = self.listener.lock().clone() {
            node.report_damage_to(listener);
        }
        (state.node, state.opening) = (Some(node), None);
        state.opened += 1;
        drop(state);
        self.changes.lock().clear();
    }

    /// The node is not there, or no longer. Says so once for each cause.
    fn depart(&self, cause: Error) {
        let cause = unavailable(cause);
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        let left = state.node.take();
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
                let close = async {
                    node.close().await;
                    Ok(())
                };
                if let Err(error) = runtime::timeout(CLOSING, "closing the block store", close).await {
                    log::warn!(target: "embedded", "{error}");
                }
            })
            .detach();
        }
    }

    /// The disk takes nothing more, or takes it again (then the node is opened anew).
    fn only_read(&self) {
        let mut state = self.state.lock();
        if state.node.is_some() && state.trouble.is_none() {
            let cause = only_readable(&self.place, "existing content is served, but no more is accepted");
            log::error!(target: "embedded", "{cause}");
            state.trouble = Some(cause);
        }
    }

    /// Looks at the disk without waking it.
    fn seen(&self) -> Option<DiskProbe> {
        let (node, ailing) = {
            let state = self.state.lock();
            (state.node.clone()?, state.trouble.is_some())
        };
        let store = node.blocks();
        let shown = self.place.blocks.display();
        let gone = |why: String| {
            // Why it is not there is told in the words of a start, where those know.
            let error = mark::examine(&self.place).err();
            Some(DiskProbe::Gone(error.unwrap_or_else(|| Error::unavailable(why))))
        };
        if mounts::device_is_gone(store.device()) {
            return Some(DiskProbe::Gone(unplugged(&self.place)));
        }
        match store.is_still_there() {
            Ok(true) => {}
            Ok(false) => return gone(format!("the disk with the blocks is no longer mounted at {shown}")),
            Err(error) => return gone(format!("cannot check {shown}: {error}")),
        }
        Some(match (mounts::health(&self.place.blocks), store.trouble()) {
            (MountHealth::Dead, _) => DiskProbe::Gone(shut_down(&self.place)),
            (MountHealth::ReadOnly, _) => DiskProbe::ReadOnly,
            (MountHealth::Well, Some(error)) => DiskProbe::Doubtful(error),
            // It was read-only: what the store believes to be written may not be.
            (MountHealth::Well, None) if ailing => DiskProbe::Doubtful(Error::unavailable(format!(
                "the disk with the blocks ({shown}) was read-only"
            ))),
            (MountHealth::Well, None) => DiskProbe::Well,
        })
    }
}

async fn open_and_watch(inner: Arc<Inner>) {
    let progress = inner.state.lock().opening.clone().unwrap_or_default();
    match inner.open(progress).await {
        Ok(node) => inner.arrive(node),
        Err((FailureCause::Disk, error)) => inner.depart(error),
        Err((FailureCause::Node, error)) => return drop(inner.first_opening.set(Err(error)).await),
    }
    let _ = inner.first_opening.set(Ok(())).await;
    let weak = Arc::downgrade(&inner);
    drop(inner);
    watch(weak).await;
}

/// Looks at the disk for as long as the node is wanted.
async fn watch(inner: Weak<Inner>) {
    let mut pause = LOOK;
    loop {
        runtime::doze(pause).await;
        let Some(inner) = inner.upgrade() else { return };
        pause = LOOK;
        let looker = inner.clone();
        let mut look = Box::pin(runtime::unblock(move || looker.seen()));
        let seen = {
            let hangs = async {
                runtime::sleep(HANGS).await;
                None
            };
            smol::future::or(async { Some((&mut look).await) }, hangs).await
        };
        let seen = match seen {
            Some(seen) => seen,
            None => {
                inner.depart(hanging(&inner.place));
                look.await
            }
        };
        match seen {
            Some(DiskProbe::Well) => continue,
            Some(DiskProbe::ReadOnly) => {
                inner.only_read();
                continue;
            }
            Some(DiskProbe::Gone(error)) => {
                inner.depart(error);
                continue;
            }
            Some(DiskProbe::Doubtful(error)) => inner.depart(error),
            None => {}
        }
        match inner.reopen().await {
            Ok(node) => inner.arrive(node),
            // Requests from before still hold the store.
            Err((_, error)) if error.kind() == Kind::Conflict => {}
            Err((cause, error)) => {
                inner.depart(error);
                // What only mounting can cure is looked for often, at no cost; what fails while it is tried, seldom.
                if !matches!(cause, FailureCause::Disk)
                    || mounts::health(&inner.place.blocks) != MountHealth::Well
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
                cause: state.cause(&self.0.place).message().to_owned(),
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

    async fn verify(&self, cid: &Cid, mode: PinMode) -> Result<bool> {
        self.node()?.verify(cid, mode).await
    }

    async fn repair(&self, request: PinTask, progress: PinProgress) -> Result<()> {
        self.writable()?.repair(request, progress).await
    }

    fn report_damage_to(&self, listener: DamageSender) {
        // Under the state's lock, as in `heed`.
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

    fn heed(&self, wanted: Arc<dyn WantedContent>) {
        // Under the state's lock: a node that arrives meanwhile is told by one of the two.
        let state = self.0.state.lock();
        *self.0.wanted.lock() = Some(wanted.clone());
        if let Some(node) = &state.node {
            node.heed(wanted);
        }
    }

    async fn get_block(&self, cid: &Cid, fetch: bool) -> Result<Bytes> {
        self.node()?.get_block(cid, fetch).await
    }

    /// How much room there is: none that can be told while nothing can be written.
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
        // First the watch: it must not open what is being closed.
        let watch = self.0.watch.lock().take();
        if let Some(watch) = watch {
            watch.cancel().await;
        }
        let node = {
            let mut state = self.0.state.lock();
            (state.closed, state.opening) = (true, None);
            state.node.take()
        };
        if let Some(node) = node {
            node.close().await;
        }
    }
}
