//! The file tree, shared by the web page, the command line, the network drive and `ipfs files`.
//!
//! | module | contents |
//! |---|---|
//! | [`uploads`] | new content |
//! | [`rights`] | permissions and quotas |
//! | [`links`] | share links |
//! | [`removed`] | the trash, versions and rewinds |
//! | [`pins`] | the pins behind entries |
//! | `place` | placing an entry and resolving name conflicts |
//! | `subtree` | staging a folder so that it appears atomically |
//! | `edit`, `settings` | mkdir, move, copy, remove; settings |
//! | `dag` | from UnixFS folders to entries, and back |
//! | `import` | merging the tree of a backup into this one |
//! | `thumbnails` | making and caching them |
//! | `locks` | WebDAV locks |
//! | `folder_repair` | rebuilding lost folder blocks |
//! | `leader_jobs` | the leader's workers |
//!
//! Reads are local. A write first catches up with a majority, then proposes operations that name the versions
//! it saw. This crate must never return a [`NodePath`] that its viewer may not see, or replace something
//! without being asked to.
//!
#![doc = include_str!("call-paths.md")]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod compat;
mod dag;
mod edit;
mod folder_repair;
mod import;
mod leader_jobs;
pub mod links;
mod locks;
pub mod pins;
mod place;
mod removed;
mod rights;
mod settings;
mod subtree;
mod thumbnails;
pub mod uploads;

pub use dag::FolderCids;
pub(crate) use dag::{entry_of, folder_body};
pub use import::{
    mark_id, offer_id, token_id, Adoption, ChangeKind, DiscardedRestores, MergeChange, MergeRequest,
    SavedContent, SavedEntry, SavedFingerprints, TreeReport, TreeRules, RESTORE_KEPT_FOR,
};
pub use links::to_files::LinkOptions;
pub(crate) use links::to_pins::link_to_pin;
pub use links::visitors::{DropBox, LinkAccess, SharedEntry};
pub use locks::{Lock, LockRequest, Locks};
pub(crate) use pins::pinning::unmarked;
pub use place::{OnConflict, PlacedEntry, WriteTarget};
pub use removed::items::RemovedItem;
pub use rights::block_guard::BlockGuard;
pub use rights::left_out::LeftOutFiles;
pub use rights::linking::ReadExtent;
pub use rights::pin_view::PinView;
pub(crate) use rights::quota::QuotaBudget;
pub use rights::read_grant::ReadGrant;
pub(crate) use subtree::Subtree;
pub use thumbnails::{PictureOwner, PictureSource, SMALL_PICTURE};
pub use uploads::add::DagGap;
pub use uploads::manifest::{ManifestEntry, ManifestHead};
pub use uploads::write::Checksums;

use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime::boxed;
use pinfold_base::types::AccessLevel;
use pinfold_base::{random, runtime};
use pinfold_peer::audit::AuditLog;
use pinfold_peer::local::LocalPeer;
use pinfold_peer::metrics::MetricsService;
use pinfold_peer::network::PublicNetwork;
use pinfold_peer::pins::PinService;
use pinfold_peer::placement::PlacementService;
use pinfold_peer::principal::Principal;
use pinfold_state::tree::mirrors::MirrorLookup as _;
use pinfold_state::tree::{
    Entry, EntryId, EntryKind, Lookup as _, MoveHistory, Node, NodePath, Op, OpBatch, Tree, TreeChange,
    TreeWalk, Viewer, FIRST_ID, ROOT,
};
use pinfold_state::{version, Command};
use smol::Task;
use std::collections::HashSet;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

/// The tree as one [`Principal`] may use it; clone is cheap.
#[derive(Clone)]
pub struct Files {
    service: Arc<FileService>,
    tree: Tree,
    principal: Arc<Principal>,
    /// Read when it is first needed.
    moves: Arc<OnceLock<Result<MoveHistory>>>,
    default_retention: OnceLock<pinfold_peer::metrics::DefaultRetention>,
    /// A common timestamp for all changes, so that they count as one.
    fixed_time: Option<i64>,
    /// Whether one of the leader's jobs is acting, and not a request.
    is_background: bool,
    /// Whether content that is removed or marked private counts as private in links.
    hides_unpublished: bool,
    /// Whether links are searched even on a board whose Kubo hands any block to whoever asks.
    searches_beside_kubo: bool,
    /// Whether content that the public network is known to have counts as not private.
    trusts_outside: bool,
    /// The actor whose recent uploads count, if that is not the caller.
    uploader: Option<u64>,
    /// Whether the caller is restoring, and so may link to the files that restores hide.
    is_restoring: bool,
    /// Whether that restore has a list and no content, and so cannot bring back what was deleted here.
    has_only_list: bool,
    /// Whether a pin that only a restore keeps counts as visible. Its private files stay hidden.
    is_adopting: bool,
}

/// The file tree and its uploads. [`FileService::view`] gives it to one caller.
pub struct FileService {
    local: Arc<LocalPeer>,
    metrics: Arc<MetricsService>,
    network: Arc<PublicNetwork>,
    placement: Arc<PlacementService>,
    pins: Arc<PinService>,
    locks: locks::LockTable,
    thumbnails: Arc<thumbnails::Thumbnails>,
    bundled: Mutex<rights::reading::BundledFiles>,
    private_marks: Mutex<rights::private_marks::PrivateMarks>,
    supplied: Mutex<rights::block_guard::SuppliedContent>,
    /// Whether a folder's pin may have been unreadable when it was to be pruned, here or on another leader.
    needs_pruning: AtomicBool,
    /// Cloned by every upload that this peer is storing.
    receiving: Arc<()>,
    idle_upload_calls: Arc<uploads::add::IdleUploadCalls>,
}

impl FileService {
    pub fn new(
        local: &Arc<LocalPeer>,
        metrics: &Arc<MetricsService>,
        network: &Arc<PublicNetwork>,
        placement: &Arc<PlacementService>,
        pins: &Arc<PinService>,
    ) -> Arc<Self> {
        Arc::new(FileService {
            local: local.clone(),
            metrics: metrics.clone(),
            network: network.clone(),
            placement: placement.clone(),
            pins: pins.clone(),
            locks: Default::default(),
            thumbnails: thumbnails::Thumbnails::new(local),
            bundled: Default::default(),
            private_marks: Default::default(),
            supplied: Default::default(),
            needs_pruning: AtomicBool::new(true),
            receiving: Default::default(),
            idle_upload_calls: Default::default(),
        })
    }

    /// Registers the RPC handlers and starts the service's workers.
    pub fn start(self: &Arc<Self>) -> Vec<Task<()>> {
        let calls = self.local.rpc.answers(self.clone());
        uploads::add::answers(&calls);
        locks::answers(&calls);
        let workers = &self.local.workers;
        let mut tasks = leader_jobs::start(self);
        tasks.push(workers.start(pins::expiry::ExpiryJob::new(self)));
        tasks.push(workers.start(folder_repair::FolderRepair::new(self.clone())));
        tasks.push(workers.start(rights::garbage_cleanup::GarbageCleanup(self.clone())));
        tasks.push(workers.start(rights::late_checks::LateChecks::new(self)));
        tasks.extend(thumbnails::workers::start(&self.thumbnails));
        tasks
    }

    /// The view of somebody outside who chooses CIDs, such as a pinning service or the author of a public pin.
    pub fn outsider(self: &Arc<Self>) -> Files {
        Files { hides_unpublished: true, ..self.view(Principal::stranger()) }
    }

    pub fn view(self: &Arc<Self>, principal: Principal) -> Files {
        Files {
            service: self.clone(),
            tree: self.local.tree(),
            principal: Arc::new(principal),
            moves: Arc::default(),
            default_retention: OnceLock::new(),
            fixed_time: None,
            is_background: false,
            hides_unpublished: false,
            searches_beside_kubo: false,
            trusts_outside: false,
            uploader: None,
            is_restoring: false,
            has_only_list: false,
            is_adopting: false,
        }
    }
}

fn now() -> i64 {
    Timestamp::now().unix_nanos()
}

/// Ids count up from a random start, so that the index rows of one upload share their pages.
pub fn new_id() -> Result<u64> {
    static LAST: Mutex<u64> = Mutex::new(0);
    let mut last = LAST.lock();
    *last = if *last == 0 { FIRST_ID + random::id()? / 2 } else { *last + 1 };
    Ok(*last)
}

/// The path of a name in a folder.
fn joined(folder: &str, name: &str) -> String {
    if folder.is_empty() {
        name.to_owned()
    } else {
        format!("{folder}/{name}")
    }
}

fn new_entry(name: &str, body: EntryKind) -> Result<Entry> {
    Ok(Entry::new(new_id()?, name, body, now()))
}

impl Files {
    pub fn viewer(&self) -> &Viewer {
        &self.principal.viewer
    }

    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// Entries that the viewer may not see are treated as missing.
    pub fn find(&self, path: &TreePath) -> Result<Option<NodePath>> {
        self.service.local.consensus().check_version(version::FILES)?;
        let found = self.tree.descend(self.tree.root()?, path)?;
        let window = self.window();
        let found = found.filter(|node_path| {
            self.principal.sees(node_path.access()) && node_path.nodes().all(|node| window.shows(node))
        });
        Ok(found.map(|node_path| NodePath { node: window.masked(node_path.node), ..node_path }))
    }

    pub fn get(&self, path: &TreePath) -> Result<NodePath> {
        self.find(path)?
            .ok_or_else(|| Error::not_found(format!("there is no file or folder {:?}", path.to_string())))
    }

    /// A folder's children, ordered by name key.
    pub fn list(&self, folder: &Node) -> BoxStream<'static, Result<(String, Node)>> {
        self.visible(self.tree.list(folder.id))
    }

    /// A folder's descendants, with their relative paths.
    pub fn walk(&self, folder: &Node) -> BoxStream<'static, Result<(String, Node)>> {
        self.visible(self.tree.walk(folder.id))
    }

    fn with_descendants(&self, top: &Node) -> BoxStream<'static, Result<Node>> {
        stream::iter([Ok(top.clone())]).chain(self.walk(top).map_ok(|(_, node)| node)).boxed()
    }

    fn visible(&self, walk: TreeWalk) -> BoxStream<'static, Result<(String, Node)>> {
        let (principal, window) = (self.principal.clone(), self.window());
        let mask = window.clone();
        let shown = walk.only(move |node| principal.sees(node.access()) && window.shows(node));
        runtime::unblocked(shown.map(move |found| found.map(|(path, node)| (path, mask.masked(node)))))
    }

    pub fn may_write(&self, path: &NodePath) -> Result<bool> {
        Ok(self.is_permitted(path)? && !self.is_mirrored(path)?)
    }

    /// Whether the caller's rights allow writing. In a mirror, they then allow settings and links.
    fn is_permitted(&self, path: &NodePath) -> Result<bool> {
        Ok(self.right(path)? == AccessLevel::Write)
    }

    pub fn is_mirror(&self, node: &Node) -> Result<bool> {
        Ok(node.folder == ROOT && self.tree.mirroring()?.mirrors.contains(&node.id))
    }

    /// Whether a path leads to a mirror, or into one.
    pub fn is_mirrored(&self, path: &NodePath) -> Result<bool> {
        Ok(self.tree.mirroring()?.covers(path))
    }

    /// What the caller may do with something in any area.
    fn right(&self, path: &NodePath) -> Result<AccessLevel> {
        match path.top().and_then(|top| Some((top, top.origin.as_ref()?))) {
            Some((top, origin)) => self.right_to_set_aside(top, origin),
            None if self.is_in_scope(path.node.id)? => {
                Ok(self.principal.right(self.tree.access(path)?.as_ref()))
            }
            None => Ok(AccessLevel::None),
        }
    }

    /// A folder and its ancestors at the given time, innermost first.
    fn ancestors_at(&self, folder: EntryId, time: i64) -> Result<Vec<Node>> {
        self.move_history()?.ancestors_at(&self.tree, folder, time)
    }

    fn move_history(&self) -> Result<&MoveHistory> {
        self.moves.get_or_init(|| self.tree.move_history()).as_ref().map_err(Error::clone)
    }

    pub fn check_write(&self, path: &NodePath) -> Result<()> {
        self.check_permitted(path)?;
        self.tree.mirroring()?.check_outside(path)
    }

    fn check_permitted(&self, path: &NodePath) -> Result<()> {
        if self.is_permitted(path)? {
            return Ok(());
        }
        let fix = if self.principal.scope.is_some() {
            "name a path in this token's folder"
        } else {
            "ask the folder's owner"
        };
        Err(Error::forbidden(format!("you may not change {:?}: {fix}", path.path())))
    }

    /// Catches up with a majority. Call this before reading the entries that a write depends on.
    #[boxed]
    pub async fn prepare(&self) -> Result<()> {
        self.service.local.check_writable()?;
        self.service.local.consensus().majority().await?;
        self.service.local.consensus().check_version(version::FILES)
    }

    async fn audit(&self, action: &str) {
        AuditLog::of(&self.service.local).record(&self.principal, action).await;
    }

    fn change_time(&self) -> i64 {
        self.fixed_time.unwrap_or_else(now)
    }

    async fn commit(&self, mut ops: Vec<Op>) -> Result<()> {
        if ops.is_empty() {
            return Ok(());
        }
        if !self.is_background {
            pinfold_base::interruption::count_commit()?;
        }
        if self.principal.is_append_only() {
            ops.insert(0, Op::Protect);
        }
        let places =
            |op: &Op| matches!(op, Op::Put { rebuilds: false, .. } | Op::Move { .. } | Op::Remove { .. });
        if ops.iter().any(places) && self.service.local.cluster_version() >= version::SUCCESSION {
            ops.insert(0, Op::Actor(self.principal.actor()));
        }
        // Removing a file of an added folder withholds that folder's pin from the public network. Request a review,
        // which gives the other files and the copies their own pins.
        let may_have_bundled_files = |node: Node| node.is_bundled() || node.is_folder() && node.files() > 0;
        let is_bundled = |id| self.tree.node(id).is_ok_and(|node| node.is_some_and(may_have_bundled_files));
        if ops.iter().any(|op| matches!(op, Op::Remove { what, .. } if self.service.network.may_share_everything() && is_bundled(what.id))) {
            ops.push(Op::Review);
        }
        self.service
            .local
            .consensus()
            .propose(Command::Tree(TreeChange { at: self.change_time(), ops }))
            .await
            .map(drop)
    }

    /// Returns false if an entry is no longer as the operations expect it.
    async fn commit_unless_changed(&self, ops: Vec<Op>) -> Result<bool> {
        match self.commit(ops).await {
            Err(error) if error.kind() == Kind::Conflict => Ok(false),
            done => done.map(|()| true),
        }
    }

    /// Returns the state's refusal, if any.
    async fn try_commit(&self, ops: Vec<Op>) -> Result<Option<Error>> {
        match self.commit(ops).await {
            Err(error) if error.kind().is_deterministic() => Ok(Some(error)),
            done => done.map(|()| None),
        }
    }

    /// Commits the operations of several items together. If the state rejects that, commits each item
    /// separately, so that one cannot block the others. `sizes` holds each item's number of operations.
    /// Returns each item's error, if any.
    async fn commit_each(&self, ops: Vec<Op>, sizes: Vec<usize>) -> Result<Vec<Option<Error>>> {
        self.commit_each_or(ops, sizes, &|_| Ok(None)).await
    }

    /// The same, but `instead` may return an operation to commit in place of the rejected item with that index.
    async fn commit_each_or(
        &self,
        ops: Vec<Op>,
        sizes: Vec<usize>,
        instead: &(dyn Fn(usize) -> Result<Option<Op>> + Sync),
    ) -> Result<Vec<Option<Error>>> {
        // The files of a folder all claim the same pin.
        let mut claimed = HashSet::new();
        let is_needed = |op: &&Op| !matches!(op, Op::Keep(pin) if !claimed.insert(pin.clone()));
        let together = ops.iter().filter(is_needed).cloned().collect();
        if self.try_commit(together).await?.is_none() {
            return Ok(vec![None; sizes.len()]);
        }
        let mut ops = ops.into_iter();
        let mut refusals = Vec::new();
        for (index, size) in sizes.into_iter().enumerate() {
            let refusal = self.try_commit(ops.by_ref().take(size).collect()).await?;
            if refusal.is_some() {
                self.try_commit(Vec::from_iter(instead(index)?)).await?;
            }
            refusals.push(refusal);
        }
        Ok(refusals)
    }

    /// Adds an item to the batch, and commits the batch if it is full.
    async fn push(&self, batch: &mut OpBatch, item: Vec<Op>) -> Result<()> {
        batch.push(item);
        if batch.is_full() {
            self.commit(batch.take()).await
        } else {
            Ok(())
        }
    }
}
