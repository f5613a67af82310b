//! Makes the versions of a source. Nothing is signed before its number and its CID are committed.

use super::entry::{identity_at_source, FileIdentity, IndexEntry};
use super::folders::{self, NoSink};
use super::index::{Index, IndexWriter};
use super::offers::not_offered;
use super::relay::MissingEntries;
use super::signing::{path_of, verify_record};
use super::storage::ATTEMPTS;
use super::{MirrorService, Receipt};
use data_encoding::BASE64;
use futures::TryStreamExt as _;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime;
use pinfold_base::runtime::boxed;
use pinfold_files::Files;
use pinfold_ipfs::unixfs::BlockSink;
use pinfold_peer::principal::Principal;
use pinfold_public::ipns::IpnsRecord;
use pinfold_state::store::frozen::FrozenState;
use pinfold_state::tree::mirrors::{MirrorLookup as _, Source, SourceVersion};
use pinfold_state::tree::{EntryId, Lookup as _, Node, StoredCid, Tree, ROOT};
use pinfold_state::version::SOURCE_IDENTITIES;
use smol::lock::Semaphore;
use std::sync::Arc;

const MAX_BASES: usize = 64;
/// Each snapshot holds one of the database's few reader slots.
static SNAPSHOTS: Semaphore = Semaphore::new(2);

pub(super) struct CurrentVersion {
    pub source: Source,
    pub version: SourceVersion,
    pub index: Index,
}

fn paused() -> Error {
    Error::conflict("the source was restored, recovered or given other content, and may be older than its mirrors: check \
 its files, and then run \
`pinfold mirror offer --resume` for it")
}

/// The holder of a base that was sent to this disk or site.
pub(super) fn carrier(id: &str) -> String {
    format!("to {id}")
}

/// Keeps an index for as long as this disk or site may have it.
pub(super) fn keep_base(source: &mut Source, holder: String, index: StoredCid) {
    let base = (holder, index);
    if !source.bases.contains(&base) {
        source.bases.retain(|(known, _)| *known != base.0);
        source.bases.push(base);
        source.bases.drain(..source.bases.len().saturating_sub(MAX_BASES));
    }
}

/// Takes note of what a mirror has. A record that the source does not remember shows that it has lost its past.
pub(super) fn note_receipt(source: &mut Source, receipt: &Receipt) {
    let current = source.version.as_ref();
    let is_kept = |index: &StoredCid| {
        source.bases.iter().any(|(_, base)| base == index)
            || current.is_some_and(|version| version.index.cid == *index)
    };
    let is_forgotten = |record: &IpnsRecord| {
        record.sequence > source.last_number()
            || record.sequence > source.floor
                && current.is_some_and(|own| own.sequence == record.sequence && path_of(own) != record.value)
    };
    let record = BASE64
        .decode(receipt.record.as_bytes())
        .ok()
        .and_then(|record| verify_record(&source.name, &record).ok())
        .filter(is_forgotten);
    if let Some(index) = receipt.index.filter(is_kept) {
        keep_base(source, format!("at {}", receipt.site), index);
    }
    if let Some(record) = record {
        source.floor = record.sequence;
        source.cluster.take_if(|_| !source.was_resumed);
    }
}

impl MirrorService {
    /// Makes a new version if the folder has changed.
    #[boxed]
    pub(super) async fn current_version(&self, id: EntryId) -> Result<CurrentVersion> {
        let (_turn, mut attempts) = (self.turn(id).await, 1..ATTEMPTS);
        loop {
            self.prepare().await?;
            match self.make_version(id).await {
                Err(error) if error.kind() == Kind::Cancelled && attempts.next().is_some() => {}
                made => return made,
            }
        }
    }

    /// Fails as [`Kind::Cancelled`] if another board was faster.
    #[boxed]
    async fn make_version(&self, id: EntryId) -> Result<CurrentVersion> {
        let (slot, state) = (SNAPSHOTS.acquire().await, self.local.state.clone());
        let tree = Tree(Arc::new(runtime::unblock(move || FrozenState::of(&*state)).await?));
        let offers = tree.mirroring()?.offers;
        let source = tree
            .source(id)?
            .filter(|source| offers.get(&source.folder) == Some(&id))
            .ok_or_else(not_offered)?;
        if self.is_paused(&source) {
            return Err(paused());
        }
        let old = self.stored_index(source.version.as_ref().map(|version| version.index.cid.0)).await?;
        let mut upload = self.index_upload(source.folder, old.as_ref())?;
        let index = write_index(self, tree, source.folder, &mut upload).await?;
        drop(slot);
        let same = source
            .version
            .clone()
            .filter(|version| version.index == index.content() && version.sequence > source.floor);
        if let Some(version) = same.clone().filter(|_| old.is_some()) {
            return Ok(CurrentVersion { source, version, index });
        }
        let stored = upload.finish(index.content(), id).await?;
        let version = match same {
            Some(version) => version,
            None => SourceVersion {
                sequence: source.last_number().saturating_add(1),
                files: folders::build(index.entries(&self.blocks()?), None, &mut NoSink).await?,
                index: index.content(),
            },
        };
        let replace = |now: &mut Source| {
            if (&now.version, now.floor, now.cluster) != (&source.version, source.floor, source.cluster) {
                return Err(Error::cancelled("another board is making versions of this folder: try again"));
            }
            now.version = Some(version.clone());
            Ok(stored.ops.clone())
        };
        let source = self.change_source_record(id, &replace).await?;
        stored.pending.done();
        Ok(CurrentVersion { source, version, index })
    }
}

/// The CID of a half-restored folder would offer files that the folder lacks. A folder that cannot be compared with its
/// blocks is offered by its entries too.
async fn without_outdated_cid(files: &Files, mut node: Node) -> Node {
    if files.is_half_restored(&node).await != Ok(false) {
        node.entry.content = None;
    }
    node
}

#[boxed]
async fn write_index(
    service: &MirrorService,
    snapshot: Tree,
    folder: EntryId,
    sink: &mut dyn BlockSink,
) -> Result<Index> {
    let path = snapshot.path_to(folder)?.filter(|path| path.area() == ROOT).ok_or_else(not_offered)?;
    let (mut missing, mut writer) =
        (MissingEntries::below(service, &snapshot, &path).await?, IndexWriter::default());
    let top = path.top().unwrap_or(&path.node);
    let is_passed_on = identity_at_source(top).is_some();
    // An older board would write the same folder without identities. Those of a mirror are stable only once it
    // knows its source's.
    let has_identities =
        snapshot.speaks(SOURCE_IDENTITIES)? && (is_passed_on || snapshot.mirror(top.id)?.is_none());
    let described = |depth, node: Node| {
        // A mirror keeps some entries whose identity changes, and has to pass that change on.
        let at_source = identity_at_source(&node).filter(|_| is_passed_on).unwrap_or(0);
        // Whatever replaces a folder gets its line, and so does a restored copy.
        let own = if node.is_folder() { node.id } else { node.line };
        let identity = (own as FileIdentity ^ at_source).max(1);
        IndexEntry::of(depth, *node.entry, has_identities.then_some(identity))
    };
    let files = &service.files.view(Principal::board());
    writer.push(&described(0, without_outdated_cid(files, path.node).await), sink).await?;
    let mut below = runtime::unblocked(snapshot.walk(folder));
    // The depth of a stale entry that was left out, whose contents must be left out too.
    let mut stale_depth = usize::MAX;
    loop {
        let (next, node) = match below.try_next().await? {
            Some((path, node)) => (Some(path), Some(without_outdated_cid(files, node).await)),
            None => (None, None),
        };
        let mut own = next.as_ref().zip(node).map(|(path, node)| described(path.split('/').count(), node));
        if own.as_ref().is_some_and(|own| own.depth > stale_depth) {
            continue;
        }
        stale_depth = usize::MAX;
        if let Some(missing) = &mut missing {
            while let Some(entry) = missing.next_before(next.as_deref()).await? {
                if own.take_if(|own| (own.depth, &own.name) == (entry.depth, &entry.name)).is_some() {
                    stale_depth = entry.depth;
                }
                writer.push(&entry, sink).await?;
            }
        }
        match own {
            Some(entry) => writer.push(&entry, sink).await?,
            None if next.is_none() => break,
            None => {}
        }
    }
    writer.finish(sink).await
}
