//! How sources and mirrors use the log and the block stores.

use super::MirrorService;
use crate::{FileService, PinOptions};
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use pinfold_base::advice::here;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::boxed;
use pinfold_files::new_id;
use pinfold_files::uploads::add::{BlockUpload, PendingCommit};
use pinfold_ipfs::unixfs::hash::{cid_of, inline_content};
use pinfold_ipfs::unixfs::{BlockGetter, BlockSink};
use pinfold_ipfs::{slow_disk, Block};
use pinfold_peer::principal::Principal;
use pinfold_state::tree::mirrors::{Mirror, MirrorLookup as _, MirrorStep, Source, WORKING_DATA};
use pinfold_state::tree::{
    ContentRef, Entry, EntryId, EntryKind, Folder, Lookup as _, NodePath, Op, ReplicationFactors, TreeChange,
    ROOT,
};
use pinfold_state::Command;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Attempts at a compare-and-set. One writer succeeds in each round.
pub(super) const ATTEMPTS: usize = 20;

/// Blocks of the boards in reach. A block that none of them has is [`Kind::NotFound`].
struct ClusterBlocks(Arc<dyn BlockGetter>);

#[async_trait]
impl BlockGetter for ClusterBlocks {
    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        match inline_content(cid) {
            Some(content) => Ok(Bytes::copy_from_slice(content)),
            None => slow_disk::get_within(&*self.0, cid, READ_TIMEOUT).await,
        }
    }
}

pub(super) fn if_found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind() == Kind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

pub(super) fn block_of(codec: u64, data: Vec<u8>) -> Block {
    Block::hashed(cid_of(1, codec, &data), data.into())
}

pub(super) fn working_folder(id: EntryId) -> Entry {
    Entry::new(id, WORKING_DATA, EntryKind::Folder(Folder::default()), Timestamp::now().unix_nanos())
}

pub(super) fn command(ops: Vec<Op>) -> Command {
    Command::Tree(TreeChange { at: Timestamp::now().unix_nanos(), ops })
}

/// Uploads working data. It asks nothing of the boards until it has a block.
pub(super) struct WorkingUpload {
    files: Arc<FileService>,
    options: Box<PinOptions>,
    upload: Option<BlockUpload>,
    /// Blocks that the holders have already.
    pub known: HashSet<Cid>,
}

/// Working data that is durable, and the operations that keep it.
pub(super) struct StoredData {
    pub entry: EntryId,
    pub ops: Vec<Op>,
    pub pending: PendingCommit,
}

#[async_trait]
impl BlockSink for WorkingUpload {
    async fn put(&mut self, block: Block) -> Result<()> {
        if self.known.contains(&block.cid) {
            return Ok(());
        }
        let upload = self.begun().await?;
        self.upload.insert(upload).sink().put(block).await
    }
}

impl WorkingUpload {
    async fn begun(&mut self) -> Result<BlockUpload> {
        match self.upload.take() {
            Some(upload) => Ok(upload),
            None => BlockUpload::begin(&self.files, (*self.options).clone()).await,
        }
    }

    #[boxed]
    pub async fn finish(mut self, content: ContentRef, folder: EntryId) -> Result<StoredData> {
        let (mut pin, pending) = self.begun().await?.finish(content.cid.0).await?;
        pin.set_mark(Some(false));
        let id = new_id()?;
        let entry = Entry {
            name: format!("{id:016x}"),
            body: EntryKind::File,
            content: Some(content),
            keeper: Some(content.cid),
            size: content.dag_size,
            ..working_folder(id)
        };
        Ok(StoredData {
            entry: id,
            ops: vec![Op::Keep(pin.encode()), Op::put(folder, entry, true)?],
            pending,
        })
    }
}

impl MirrorService {
    #[boxed]
    pub(super) async fn prepare(&self) -> Result<()> {
        self.files.view(Principal::board()).prepare().await?;
        self.local.consensus().check_version(pinfold_state::version::MIRRORS)
    }

    #[boxed]
    pub(super) async fn commit(&self, ops: Vec<Op>) -> Result<()> {
        pinfold_base::interruption::count_commit()?;
        self.local.consensus().propose(command(ops)).await.map(drop)
    }

    pub(super) fn blocks(&self) -> Result<Arc<dyn BlockGetter>> {
        Ok(Arc::new(ClusterBlocks(self.placement.only_stored(slow_disk::reader(self.local.ipfs())?))))
    }

    pub(super) fn folder(&self, id: EntryId) -> Result<NodePath> {
        self.local
            .tree()
            .path_to(id)?
            .filter(|path| path.area() == ROOT)
            .ok_or_else(|| Error::not_found("the folder has just been removed: restore it first"))
    }

    pub(super) fn record_of(&self, id: EntryId) -> Result<Mirror> {
        self.local.tree().mirror(id)?.ok_or_else(|| {
            Error::not_found(here("that folder is not a mirror: `pinfold mirror ls` lists them"))
        })
    }

    /// An upload with the copies of `folder`, preferably to the holders of the pin `beside`.
    pub(super) fn working_upload(&self, folder: EntryId, beside: Option<Cid>) -> Result<WorkingUpload> {
        let folder = self.folder(folder)?;
        let ReplicationFactors(replication_min, replication_max) =
            folder.copies().unwrap_or(ReplicationFactors(0, 0));
        let user_allocations = beside
            .map(|cid| self.local.find(&cid))
            .transpose()?
            .flatten()
            .map(|pin| pin.allocations)
            .unwrap_or_default();
        let options = PinOptions {
            name: WORKING_DATA.to_owned(),
            replication_min,
            replication_max,
            user_allocations,
            min_boards: folder.min_boards().unwrap_or(0),
            ..PinOptions::default()
        };
        Ok(WorkingUpload {
            files: self.files.clone(),
            options: Box::new(options),
            upload: None,
            known: HashSet::new(),
        })
    }

    /// Changes a mirror's record, in one commit with `ops`.
    #[boxed]
    pub(super) async fn change_record(
        &self,
        id: EntryId,
        ops: &[Op],
        change: &(dyn Fn(&mut Mirror) -> Result<()> + Sync),
    ) -> Result<()> {
        let mut attempts = 1..ATTEMPTS;
        loop {
            let old = self.record_of(id)?;
            let mut new = Box::new(old.clone());
            change(&mut new)?;
            if *new == old && ops.is_empty() {
                return Ok(());
            }
            match self.commit([&[Op::Mirror(MirrorStep::PutMirror(id, new))], ops].concat()).await {
                Err(error) if error.kind() == Kind::Conflict && attempts.next().is_some() => {
                    self.local.catch_up().await?
                }
                done => return done,
            }
        }
    }

    /// The same for a source. `change` returns the other operations.
    #[boxed]
    pub(super) async fn change_source_record(
        &self,
        id: EntryId,
        change: &(dyn Fn(&mut Source) -> Result<Vec<Op>> + Sync),
    ) -> Result<Source> {
        let (tree, mut attempts) = (self.local.tree(), 1..ATTEMPTS);
        loop {
            let old = tree.source(id)?.ok_or_else(super::offers::not_offered)?;
            let mut new = old.clone();
            let mut ops = change(&mut new)?;
            if new == old && ops.is_empty() {
                return Ok(new);
            }
            ops.insert(0, Op::Mirror(MirrorStep::PutSource(id, Box::new(new.clone()))));
            let kept = Vec::from_iter(
                new.bases
                    .iter()
                    .map(|(_, index)| *index)
                    .chain(new.version.iter().map(|version| version.index.cid)),
            );
            let indexes = tree.children(id, b"", Command::MAX_BATCH)?;
            ops.extend(
                indexes
                    .iter()
                    .filter(|index| index.keeper.is_none_or(|cid| !kept.contains(&cid)))
                    .map(|index| Op::Discard(index.expected())),
            );
            match self.commit(ops).await {
                Err(error) if error.kind() == Kind::Conflict && attempts.next().is_some() => {
                    self.local.catch_up().await?
                }
                done => return done.map(|()| new),
            }
        }
    }
}
