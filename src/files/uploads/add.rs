//! `add`: imports uploaded files, stores their blocks on the allocated peers, and pins the roots.
//!
//! The importer runs once, on this peer, and sends every block to the holders ([`BlockUpload`]). Whatever a
//! failed add leaves on a holder is freed by the next garbage collection ([`holder`]).

use crate::{BlockGuard, FileService, Files, PlacedEntry, WriteTarget};
use bstr::{BStr, BString};
use bytes::Bytes;
use cid::Cid;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt as _};
pub use holder::PendingCommit;
use listing::{ItemQueue, UploadItem, UploadListing};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::raw;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::{AddedOutput, Shortfall};
use pinfold_ipfs::unixfs::{self, Attributes, FileImporter, ImportOptions, ImportSettings, ImportedDag};
use pinfold_peer::pins::options::PinOptions;
use pinfold_peer::principal::Principal;
use pinfold_peer::timers::Timers;
use pinfold_state::tree::EntryKind;
use pinfold_state::{Pin, PinMode, RequestId};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tree_upload::TreeUpload;

mod archive;
mod block_upload;
mod blocks;
mod call_pool;
mod fanout;
mod folders;
mod gaps;
mod holder;
mod listing;
mod local_content;
mod merge_needs;
mod outline;
mod partial;
#[cfg(test)]
mod tests;
mod tree_upload;

pub use block_upload::BlockUpload;
pub(crate) use blocks::BlockBatch;
pub use gaps::DagGap;
pub(crate) use holder::{answers, GcGuard, IdleUploadCalls};

/// Bytes of a file between two progress lines.
const PROGRESS_BYTES: u64 = 262_144;
/// How long an upload waits for the settings of the IPFS node.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a holder may take to store what it was sent.
const STORE_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum entries per upload. They are kept in temporary files until the upload is committed.
pub const MAX_ENTRIES: usize = 1_000_000;
/// Maximum folder depth of an upload.
pub const MAX_DEPTH: usize = 128;
/// Output lines buffered for the client.
const LINES_AHEAD: usize = 64;
/// Parts or entries that an upload handles before other tasks get a turn.
const PER_TURN: usize = 8;

/// Query options of `POST /add`, already validated by the API.
#[derive(Clone, Debug, PartialEq)]
pub struct AddOptions {
    /// Pin options (`pin_update` and `mode` are ignored).
    pub pin: PinOptions,
    /// The client's settings for turning files into blocks.
    pub import: ImportSettings,
    /// The upload is one CAR archive, whose blocks are taken as they are.
    pub archive: bool,
    /// If set, an archive may leave its DAG incomplete. The gap is stored here before the first output line.
    pub partial: Option<Arc<OnceLock<DagGap>>>,
    /// Keep modes and times of the files where the client sends them.
    pub preserve: PreservedAttributes,
    /// Wrap everything in a folder.
    pub wrap: bool,
    pub progress: bool,
    /// Store the blocks on this peer only.
    pub local: bool,
    pub no_pin: bool,
    /// A name that the upload takes over from the pin that has it. Until all boards support versions, an
    /// upload with a fallback name (`pin.name` with `pin.keep.name`) is pinned beside the old pin instead.
    pub replace: Option<String>,
    /// The uploader and the destination in the file tree. With `None`, the upload is only pinned.
    pub into: Option<(Principal, WriteTarget)>,
    /// If set, an upload with an expiry updates this principal's added entries with the same content, as a
    /// pin would.
    pub uploader: Option<Principal>,
    /// Create an added entry, which an unpin removes, instead of an ordinary file.
    pub is_added: bool,
    /// Create a plain pin in addition to the entry.
    pub also_pins: bool,
    /// Store nothing and pin nothing: only say what the CIDs would be.
    pub only_hash: bool,
}

/// Which attributes of its files an upload keeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PreservedAttributes {
    /// The modes that the client sends.
    pub mode: bool,
    /// The times that the client sends.
    pub mtime: bool,
    /// Defaults for items that have no mode or time of their own.
    pub all: Attributes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartKind {
    /// A file; its content follows as [`AddPart::Data`].
    File,
    Directory,
    /// A symbolic link to this target.
    Symlink(BString),
}

/// The upload as a stream: a header, then (for files) data until the next header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddPart {
    Begin {
        /// Path, `/`-separated, relative, without `.`, `..` or empty names; already checked by the API.
        path: BString,
        kind: PartKind,
        /// Its mode and time, where the client has sent them.
        attributes: Attributes,
    },
    /// Content of the file that began last.
    Data(Bytes),
}

impl Files {
    /// Adds the parts of an upload. Only an admin's may be pinned outside the file tree.
    #[boxed]
    pub async fn add(
        &self,
        options: AddOptions,
        parts: BoxStream<'static, Result<AddPart>>,
    ) -> Result<BoxStream<'static, Result<AddedOutput>>> {
        if options.into.is_none() {
            self.principal.check_admin("pin an upload outside the file tree")?;
        }
        if let Some((_, target)) = options.into.as_ref().filter(|_| !options.only_hash) {
            self.announce_private_upload(target).await?;
        }
        let is_public = options.pin.is_public() && !options.only_hash;
        let added = self.service.add(self.clone(), options, parts).await?;
        if is_public {
            Box::pin(self.audit("started a public upload")).await;
        }
        Ok(added)
    }
}

impl FileService {
    /// Imports uploaded files: blocks go to the allocated peers, then each root is pinned. Yields lines as
    /// `POST /add` prints them.
    ///
    /// # Errors
    /// Invalid options and allocation failures are returned here, before anything is read.
    #[boxed]
    pub(crate) async fn add(
        self: &Arc<Self>,
        caller: Files,
        mut options: AddOptions,
        parts: BoxStream<'static, Result<AddPart>>,
    ) -> Result<BoxStream<'static, Result<AddedOutput>>> {
        if !options.only_hash {
            self.local.check_writable()?;
        }

        self.local.check_clock(options.pin.expire_at).await?;
        let import = options.import.clone().or(self.import_settings().await).settle()?;
        let tree_upload = TreeUpload::of(self, &mut options)?;
        // A folder that demands several boards overrules the client.
        options.local &= options.pin.min_boards <= 1;
        // Look up the current version before uploading: of two uploads that replace the same version, the
        // first to commit gets the name.
        if options.pin.keep.name && !options.pin.name.is_empty() && !self.pins.can_replace() {
            options.replace = None;
        }
        let replaced = match &options.replace {
            Some(name) => {
                let known = if tree_upload.is_some() { None } else { self.pins.holder_of(name).await? };
                log::info!(target: "adder", "starting an upload that replaces {name:?}");
                known
            }
            None => None,
        };
        let upload = BlockUpload::for_add(self, &options).await?;
        let (lines, out) = async_channel::bounded(LINES_AHEAD);
        // What gets an entry or a pin is found there later.
        let guard = if options.archive || options.no_pin {
            caller.block_guard().await?
        } else {
            BlockGuard::default()
        };
        let mut import = UploadImport {
            guard,
            service: self.clone(),
            import,
            options,
            holders: upload.holders(),
            upload,
            lines: lines.clone(),
            shortfall: None,
            replaced,
            tree_upload,
            entries: 0,
            roots: 0,
            finished: ItemQueue::default(),
        };
        runtime::spawn(async move {
            let done = if import.options.archive {
                Box::pin(import.archive(&caller, parts)).await
            } else {
                import.run(yielding(parts)).await
            };
            if let Err(error) = done {
                let _ = lines.send(Err(error)).await;
            }
        })
        .detach();
        Ok(out.boxed())
    }

    /// The import settings of this peer's IPFS node. Falls back to the defaults, so that an unresponsive node
    /// does not block an upload that other peers will store.
    pub(crate) async fn import_settings(&self) -> ImportSettings {
        let asked =
            runtime::timeout(SETTINGS_TIMEOUT, "the IPFS node", self.local.ipfs.import_settings()).await;
        asked.unwrap_or_else(|error| {
            log::warn!(target: "adder", "using the default import settings, because the IPFS node does not report \
                any: {error}");
            ImportSettings::default()
        })
    }
}

struct UploadImport {
    service: Arc<FileService>,
    options: AddOptions,
    import: ImportOptions,
    holders: Vec<String>,
    upload: BlockUpload,
    guard: BlockGuard,
    shortfall: Option<Shortfall>,
    /// The version that this upload replaces.
    replaced: Option<RequestId>,
    lines: async_channel::Sender<Result<AddedOutput>>,
    tree_upload: Option<Box<TreeUpload>>,
    entries: usize,
    roots: usize,
    /// Finished roots, each preceded by its contents if it goes into the file tree. Root names may repeat.
    finished: ItemQueue,
}

/// A file being received.
struct CurrentFile {
    path: BString,
    attributes: Attributes,
    importer: FileImporter,
    bytes: u64,
    reported: u64,
}

impl UploadImport {
    async fn run(&mut self, mut parts: BoxStream<'static, Result<AddPart>>) -> Result<()> {
        let mut listing = UploadListing::default();
        let mut current: Option<CurrentFile> = None;
        while let Some(part) = parts.next().await {
            match part? {
                AddPart::Data(data) => {
                    let Some(file) = &mut current else {
                        return Err(Error::invalid("the upload has content outside of a file"));
                    };
                    if let Some(tree_upload) = &mut self.tree_upload {
                        tree_upload.budget.take(data.len() as u64)?;
                    }
                    file.importer.push(&data, self.upload.sink()).await?;
                    file.bytes += data.len() as u64;
                    if self.options.progress && file.bytes - file.reported >= PROGRESS_BYTES {
                        file.reported = file.bytes;
                        let line = progress(file.path.as_ref(), file.bytes);
                        self.send_line(line).await?;
                    }
                }
                AddPart::Begin { path, kind, attributes } => {
                    if let Some(file) = current.take() {
                        self.end_file(&mut listing, file).await?;
                    }
                    self.entries += 1;
                    if self.entries > MAX_ENTRIES {
                        return Err(Error::too_large(format!(
                            "the upload has more than {MAX_ENTRIES} entries"
                        )));
                    }
                    if self.tree_upload.is_some() {
                        TreeUpload::check_path(path.as_ref(), self.options.wrap)?;
                    }
                    match kind {
                        PartKind::File => {
                            let importer = FileImporter::new(self.import.clone(), self.kept(attributes));
                            current = Some(CurrentFile { path, attributes, importer, bytes: 0, reported: 0 });
                        }
                        PartKind::Directory => {
                            // An unnamed folder is the root of the upload and contains all later parts.
                            self.options.wrap |= path.is_empty();
                            listing.add(&UploadItem::folder(path, attributes)).await?;
                        }
                        PartKind::Symlink(target) => {
                            let mtime = self.kept(attributes).mtime;
                            let link =
                                unixfs::build_symlink(&self.import, &target, mtime, self.upload.sink())
                                    .await?;
                            let body = EntryKind::Symlink(raw::text(&target));
                            self.place(&mut listing, path, body, link, attributes).await?;
                        }
                    }
                }
            }
        }
        if let Some(file) = current.take() {
            self.end_file(&mut listing, file).await?;
        }
        if self.entries == 0 {
            return Err(Error::invalid(
                "the upload contains no file: send multipart/form-data with at least one part",
            ));
        }
        Box::pin(self.build_folders(listing)).await?;
        self.commit_roots().await
    }

    fn kept(&self, sent: Attributes) -> Attributes {
        let PreservedAttributes { mode, mtime, all } = self.options.preserve;
        Attributes {
            mode: sent.mode.filter(|_| mode).or(all.mode),
            mtime: sent.mtime.filter(|_| mtime).or(all.mtime),
        }
    }

    async fn end_file(&mut self, listing: &mut UploadListing, file: CurrentFile) -> Result<()> {
        if self.options.progress && (file.bytes > file.reported || file.bytes == 0) {
            let line = progress(file.path.as_ref(), file.bytes);
            self.send_line(line).await?;
        }
        let done = file.importer.finish(self.upload.sink()).await?;
        self.place(listing, file.path, EntryKind::File, done, file.attributes).await
    }

    /// Lists a finished file or link and reports it to the client. A root is queued for the commit instead.
    async fn place(
        &mut self,
        listing: &mut UploadListing,
        path: BString,
        body: EntryKind,
        dag: ImportedDag,
        attributes: Attributes,
    ) -> Result<()> {
        self.guard.note_imported(dag.cid).await?;
        let is_root = !self.options.wrap && !path.contains(&b'/');
        // A folder entry needs a name. Like Kubo, fall back to the CID.
        let path = if path.is_empty() && !is_root { dag.cid.to_string().into() } else { path };
        let item = UploadItem { path, body, dag, attributes, is_root };
        if is_root {
            return self.keep_for_commit(&item).await;
        }
        listing.add(&item).await?;
        self.send_line(self.line(item.path.as_ref(), &item.dag)).await
    }

    async fn keep_for_commit(&mut self, item: &UploadItem) -> Result<()> {
        self.guard.note_imported(item.dag.cid).await?;
        self.roots += usize::from(item.is_root);
        if item.is_root || self.tree_upload.is_some() {
            self.finished.push(item).await?;
        }
        Ok(())
    }

    /// Waits for the holders and pins the roots. A root is reported only once it is pinned, so the client can
    /// treat its line as an acknowledgement.
    async fn commit_roots(&mut self) -> Result<()> {
        if self.options.replace.is_some() && self.roots != 1 {
            return Err(Error::invalid(format!(
                "the upload has {} items, but only one can have the name: wrap them in a folder, or add them one by \
                 one",
                self.roots
            )));
        }
        let committing = self.stored().await?;
        let mut finished = std::mem::take(&mut self.finished).into_items().await?;
        let commits = !(self.options.no_pin || self.options.only_hash);
        while let Some(item) = finished.try_next().await? {
            if let Some(tree_upload) = self.tree_upload.as_mut().filter(|_| commits) {
                tree_upload.note(&item, self.options.wrap).await?;
            }
            if !item.is_root {
                continue;
            }
            let mut line = self.line(item.path.as_ref(), &item.dag);
            if commits {
                if let Some(placed) = Box::pin(self.pin(item.dag.cid)).await? {
                    (line.path, line.renamed) = (Some(placed.path), placed.renamed);
                    line.shortfall = placed.shortfall.or(line.shortfall);
                }
            }
            self.send_line(line).await?;
        }
        committing.done();
        Ok(())
    }

    /// Waits until enough holders have all blocks.
    async fn stored(&mut self) -> Result<PendingCommit> {
        let committing = self.upload.flush().await?;
        (self.holders, self.shortfall) = (self.upload.holders(), committing.shortfall);
        Ok(committing)
    }

    /// Commits a root. Returns its entry if it went into the file tree.
    async fn pin(&mut self, root: Cid) -> Result<Option<PlacedEntry>> {
        let mut pin = Pin { mode: PinMode::Recursive, ..self.upload.pin(root)? };
        if let Some(tree_upload) = &mut self.tree_upload {
            let placed = tree_upload.commit(&self.service, pin.clone(), &self.options).await?;
            if self.options.also_pins {
                self.service.pins.pin_uploaded(pin, self.options.pin.keep).await?;
            }
            return Ok(Some(placed));
        }
        if let Some(name) = &self.options.replace {
            pin.name.clone_from(name);
            return self.service.pins.replace(pin, self.replaced).await.map(|()| None);
        }
        Timers(&self.service.local).start_for_pins(&[pin.cid], &self.options.pin).await?;
        if let Some(uploader) = self.options.uploader.clone().filter(|_| !pin.expire_at.is_zero()) {
            self.service.local.catch_up().await?;
            let files = self.service.view(uploader);
            if files.repin(pin.cid, &self.options.pin, Some(&pin.allocations)).await?.is_some() {
                return Ok(None);
            }
        }
        self.service.pins.pin_uploaded(pin, self.options.pin.keep).await.map(|_| None)
    }

    fn line(&self, path: &BStr, done: &ImportedDag) -> AddedOutput {
        AddedOutput {
            name: path.to_string(),
            cid: Some(done.cid.to_string()),
            bytes: 0,
            size: done.dag_size,
            allocations: self.holders.clone(),
            path: None,
            shortfall: self.shortfall,
            renamed: Vec::new(),
        }
    }

    async fn send_line(&self, line: AddedOutput) -> Result<()> {
        self.lines.send(Ok(line)).await.map_err(|_| Error::cancelled("the client disconnected"))
    }
}

/// Yields to the executor regularly. Importing small files never waits, so a few such uploads could otherwise
/// starve Raft and all other requests.
fn yielding<T: Send + 'static>(items: BoxStream<'static, T>) -> BoxStream<'static, T> {
    let pass_on = |(index, item): (usize, T)| async move {
        if index % PER_TURN == PER_TURN - 1 {
            smol::future::yield_now().await;
        }
        item
    };
    items.enumerate().then(pass_on).boxed()
}

fn progress(path: &BStr, bytes: u64) -> AddedOutput {
    AddedOutput { name: path.to_string(), bytes, ..AddedOutput::default() }
}
