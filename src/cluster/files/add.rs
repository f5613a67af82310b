//! `add`: uploaded files to blocks on the allocated peers to a pin.
//!
//! The importer runs here, once, and every block goes to the holders ([`BlockUpload`]). An add that fails leaves nothing behind that
//! the next garbage collection does not free, on any holder ([`holder`]).

use super::{folder_body, FileService, Files, PlacedEntry, WriteTarget};
use crate::timers::Timers;
use crate::{PinOptions, Principal};
use bstr::ByteSlice as _;
use bstr::{BStr, BString};
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::StreamExt;
use holder::PendingCommit;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::raw;
use pinfold_base::runtime;
use pinfold_base::types::{AddedOutput, Shortfall};
use pinfold_ipfs::unixfs::{
    self, Attributes, Entries, FileImporter, ImportOptions, ImportSettings, ImportedDag,
};
use pinfold_state::tree::EntryKind;
use pinfold_state::{Pin, PinMode, RequestId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tree_upload::TreeUpload;

mod archive;
mod block_upload;
mod blocks;
mod fanout;
mod holder;
#[cfg(test)]
mod tests;
mod tree_upload;

pub(crate) use block_upload::BlockUpload;
pub(crate) use holder::answers;

/// Between two progress lines of a file.
const PROGRESS_BYTES: u64 = 262_144;
/// How long an upload waits for the settings of the IPFS node.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a holder may take to store what it was sent.
const STORE_TIMEOUT: Duration = Duration::from_secs(120);
/// Most entries of one upload: they are held until their folders are built.
pub const MAX_ENTRIES: usize = 1_000_000;
/// Deepest folder of an upload.
pub const MAX_DEPTH: usize = 128;
/// Lines waiting for the client.
const LINES_AHEAD: usize = 64;

/// Query options of `POST /add`, already validated by the API.
#[derive(Clone, Debug, PartialEq)]
pub struct AddOptions {
    /// Pin options (`pin_update` and `mode` are ignored).
    pub pin: PinOptions,
    /// What the client says of how files become blocks.
    pub import: ImportSettings,
    /// The upload is one CAR archive, whose blocks are taken as they are.
    pub archive: bool,
    /// Keep modes and times of the files where the client sends them.
    pub preserve: PreservedAttributes,
    /// Wrap everything in a folder.
    pub wrap: bool,
    pub progress: bool,
    /// Blocks to this peer only.
    pub local: bool,
    pub no_pin: bool,
    /// The name that it takes from what has it now. Until all boards know versions, what has a name for that case (one that
    /// gives way to an older one, see `pin.keep`) is pinned beside it.
    pub replace: Option<String>,
    /// Who puts it where in the file tree; `None` only pins it.
    pub into: Option<(Principal, WriteTarget)>,
    /// Who uploads it, if an expiring upload is to change that person's added entries of the same content, as a pin does.
    pub uploader: Option<Principal>,
    /// Whether it becomes an added entry there, which an unpin ends, and not an ordinary file.
    pub is_added: bool,
    /// Whether it gets a plain pin beside its place there.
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
    /// These, for everything that has none of its own.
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
        /// Path, `/`-separated, relative, without `.` or `..`; already checked by the API.
        path: BString,
        kind: PartKind,
        /// Its mode and time, where the client has sent them.
        attributes: Attributes,
    },
    /// Content of the file that began last.
    Data(Bytes),
}

/// A folder of the upload while it is being received.
#[derive(Default)]
struct UploadFolder {
    attributes: Attributes,
    folders: BTreeMap<BString, UploadFolder>,
    entries: Entries,
}

impl UploadFolder {
    fn at(&mut self, path: &BStr) -> Result<&mut UploadFolder> {
        let mut folder = self;
        for (depth, name) in path.split_str("/").filter(|n| !n.is_empty()).enumerate() {
            if depth >= MAX_DEPTH {
                return Err(Error::too_large(format!(
                    "folders are nested more than {MAX_DEPTH} levels deep"
                )));
            }
            if folder.entries.contains(name.into()) {
                return Err(twice(path));
            }
            folder = folder.folders.entry(name.into()).or_default();
        }
        Ok(folder)
    }

    /// Puts something finished into a folder.
    fn place(&mut self, folder: &BStr, name: &BStr, done: &ImportedDag) -> Result<()> {
        let folder = self.at(folder)?;
        if folder.folders.contains_key(name) || folder.entries.contains(name) {
            return Err(twice(name));
        }
        folder.entries.add(name, done)
    }
}

/// One of the two would be gone.
fn twice(name: &BStr) -> Error {
    Error::invalid(format!(
        "the upload contains \"{name}\" twice in one folder: rename one, or add them in two calls"
    ))
}

impl Files {
    /// Adds the parts of an upload. Only an admin's may be pinned outside the file tree.
    pub async fn add(
        &self,
        options: AddOptions,
        parts: BoxStream<'static, Result<AddPart>>,
    ) -> Result<BoxStream<'static, Result<AddedOutput>>> {
        if options.into.is_none() {
            self.principal.check_admin("pin an upload outside the file tree")?;
        }
        let is_public = options.pin.is_public() && !options.only_hash;
        let added = self.service.add(options, parts).await?;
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
    /// Bad options and an allocation that is impossible are returned here, before anything is read.
    pub(crate) async fn add(
        self: &Arc<Self>,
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
        // Asked before the upload: who looked at the same version and is faster has the name.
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
        let mut import = UploadImport {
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
            roots: Vec::new(),
        };
        runtime::spawn(async move {
            let done =
                if import.options.archive { import.archive(parts).await } else { import.run(parts).await };
            if let Err(error) = done {
                let _ = lines.send(Err(error)).await;
            }
        })
        .detach();
        Ok(out.boxed())
    }

    /// What the IPFS node behind this peer was told of importing. One that does not answer now cannot hold up what others are
    /// to store.
    pub(super) async fn import_settings(&self) -> ImportSettings {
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
    shortfall: Option<Shortfall>,
    /// What had the name that this upload takes.
    replaced: Option<RequestId>,
    lines: async_channel::Sender<Result<AddedOutput>>,
    tree_upload: Option<Box<TreeUpload>>,
    entries: usize,
    /// What is finished and lies in no folder, as it came. Names may repeat: each is pinned by itself.
    roots: Vec<(BString, ImportedDag)>,
}

/// A file being received.
struct CurrentFile {
    path: BString,
    attributes: Attributes,
    importer: FileImporter,
    bytes: u64,
    told: u64,
}

impl UploadImport {
    async fn run(&mut self, mut parts: BoxStream<'static, Result<AddPart>>) -> Result<()> {
        let mut root = UploadFolder::default();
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
                    if self.options.progress && file.bytes - file.told >= PROGRESS_BYTES {
                        file.told = file.bytes;
                        let line = progress(file.path.as_ref(), file.bytes);
                        self.tell(line).await?;
                    }
                }
                AddPart::Begin { path, kind, attributes } => {
                    if let Some(file) = current.take() {
                        self.end_file(&mut root, file).await?;
                    }
                    self.entries += 1;
                    if self.entries > MAX_ENTRIES {
                        return Err(Error::too_large(format!(
                            "the upload has more than {MAX_ENTRIES} entries"
                        )));
                    }
                    match kind {
                        PartKind::File => {
                            let importer = FileImporter::new(self.import.clone(), self.kept(attributes));
                            current = Some(CurrentFile { path, attributes, importer, bytes: 0, told: 0 });
                        }
                        PartKind::Directory => {
                            // A folder without a name is the thing that is added: what follows is in it.
                            self.options.wrap |= path.is_empty();
                            root.at(path.as_ref())?.attributes = self.kept(attributes);
                            if let Some(tree_upload) = &mut self.tree_upload {
                                tree_upload.folder(path.as_ref())?.1 = attributes;
                            }
                        }
                        PartKind::Symlink(target) => {
                            let mtime = self.kept(attributes).mtime;
                            let link =
                                unixfs::build_symlink(&self.import, &target, mtime, self.upload.sink())
                                    .await?;
                            self.note(
                                path.as_ref(),
                                EntryKind::Symlink(raw::text(&target)),
                                &link,
                                attributes,
                            )?;
                            self.place(&mut root, path.as_ref(), link).await?;
                        }
                    }
                }
            }
        }
        if let Some(file) = current.take() {
            self.end_file(&mut root, file).await?;
        }
        if self.entries == 0 {
            return Err(Error::invalid(
                "the upload contains no file: send multipart/form-data with at least one part",
            ));
        }
        self.end(root).await
    }

    fn kept(&self, sent: Attributes) -> Attributes {
        let PreservedAttributes { mode, mtime, all } = self.options.preserve;
        Attributes {
            mode: sent.mode.filter(|_| mode).or(all.mode),
            mtime: sent.mtime.filter(|_| mtime).or(all.mtime),
        }
    }

    async fn end_file(&mut self, root: &mut UploadFolder, file: CurrentFile) -> Result<()> {
        if self.options.progress && (file.bytes > file.told || file.bytes == 0) {
            let line = progress(file.path.as_ref(), file.bytes);
            self.tell(line).await?;
        }
        let done = file.importer.finish(self.upload.sink()).await?;
        self.note(file.path.as_ref(), EntryKind::File, &done, file.attributes)?;
        self.place(root, file.path.as_ref(), done).await
    }

    fn note(&mut self, path: &BStr, body: EntryKind, done: &ImportedDag, about: Attributes) -> Result<()> {
        self.tree_upload
            .as_mut()
            .map_or(Ok(()), |tree_upload| tree_upload.note(path, self.options.wrap, body, done, about))
    }

    /// Puts something finished into its folder and tells the client, unless it is a root.
    async fn place(&mut self, root: &mut UploadFolder, path: &BStr, done: ImportedDag) -> Result<()> {
        let (folder, name) = path.rsplit_once_str("/").unwrap_or((b"", path));
        if folder.is_empty() && !self.options.wrap {
            self.roots.push((name.into(), done));
            return Ok(());
        }
        let line = self.line(path, &done);
        root.place(folder.into(), name.into(), &done)?;
        self.tell(line).await
    }

    /// Builds the folders, waits for the holders, pins the roots. A root is told to the client only when it is
    /// pinned, so that its line means what it says.
    async fn end(&mut self, root: UploadFolder) -> Result<()> {
        let mut roots = std::mem::take(&mut self.roots);
        if self.options.wrap {
            let done = self.build(root, BString::default()).await?;
            roots.push((BString::default(), done));
        } else {
            for (name, folder) in root.folders {
                let done = self.build(folder, name.clone()).await?;
                roots.push((name, done));
            }
        }
        if self.options.replace.is_some() && roots.len() != 1 {
            return Err(Error::invalid(format!(
                "the upload has {} items, but only one can have the name: wrap them in a folder, or add them one by \
                 one",
                roots.len()
            )));
        }
        let committing = self.stored().await?;
        for (name, done) in roots {
            let mut line = self.line(name.as_ref(), &done);
            if !(self.options.no_pin || self.options.only_hash) {
                if let Some(placed) = Box::pin(self.pin(&done)).await? {
                    (line.path, line.renamed) = (Some(placed.path), placed.renamed);
                }
            }
            self.tell(line).await?;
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

    /// Builds a folder, its folders first.
    fn build(
        &mut self,
        folder: UploadFolder,
        path: BString,
    ) -> futures::future::BoxFuture<'_, Result<ImportedDag>> {
        Box::pin(async move {
            let UploadFolder { attributes, folders, mut entries } = folder;
            for (name, inner) in folders {
                let inner_path: BString =
                    if path.is_empty() { name.clone() } else { [&path[..], b"/", &name].concat().into() };
                let target = self.build(inner, inner_path.clone()).await?;
                self.tell(self.line(inner_path.as_ref(), &target)).await?;
                entries.add(name.as_ref(), &target)?;
            }
            let done =
                unixfs::build_directory(&self.import, &entries, attributes, self.upload.sink()).await?;
            self.note(path.as_ref(), folder_body(&done.cid, attributes), &done, attributes)?;
            Ok(done)
        })
    }

    /// Commits a root; its place, if it went into the file tree.
    async fn pin(&mut self, root: &ImportedDag) -> Result<Option<PlacedEntry>> {
        let mut pin = Pin { mode: PinMode::Recursive, ..self.upload.pin(root.cid)? };
        if let Some(tree_upload) = &mut self.tree_upload {
            let placed = tree_upload.commit(&self.service, pin.clone(), &self.options.pin).await?;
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

    async fn tell(&self, line: AddedOutput) -> Result<()> {
        self.lines.send(Ok(line)).await.map_err(|_| Error::cancelled("the client disconnected"))
    }
}

fn progress(path: &BStr, bytes: u64) -> AddedOutput {
    AddedOutput { name: path.to_string(), bytes, ..AddedOutput::default() }
}
