//! Writes new content. Its blocks are durable on their holders before the entry is proposed, so an aborted
//! write changes nothing.

use super::add::{BlockUpload, PendingCommit};
use crate::dag::entry_of;
use crate::thumbnails::may_need_thumbnail;
use crate::{compat, Files, OnConflict, PlacedEntry, Subtree, WriteTarget};
use bytes::Bytes;
use cid::Cid;
use futures::stream::{BoxStream, TryStreamExt as _};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::Name;
use pinfold_base::input::raw;
use pinfold_base::runtime::boxed;
use pinfold_ipfs::unixfs::{self, Attributes, FileImporter, ImportOptions, ImportSettings};
use pinfold_peer::pins::options::PinOptions;
use pinfold_state::tree::{
    Entry, EntryKind, EntrySetting, FolderForm, Lookup as _, NodePath, Op, ReplicationFactors, StoredCid,
};
use pinfold_state::{version, Pin};
use std::sync::OnceLock;
use std::time::Instant;

/// The checksums that a client sent with a file, such as `SHA1:… MD5:…`.
#[derive(Clone)]
pub struct Checksums(pub String);

impl Checksums {
    /// The property that holds the checksums. Its value includes the CID, because the file's next version
    /// inherits the property.
    pub const PROPERTY: &str = "{urn:pinfold}checksums";
    const TAGS: [&str; 2] = ["<checksums xmlns=\"urn:pinfold\">", "</checksums>"];

    pub fn of(entry: &Entry) -> Option<Checksums> {
        let text =
            entry.properties.get(Self::PROPERTY)?.strip_prefix(Self::TAGS[0])?.strip_suffix(Self::TAGS[1])?;
        text.strip_prefix(&format!("{} ", entry.cid()?)).map(|sums| Checksums(sums.to_owned()))
    }

    fn property(self, cid: &Cid) -> (String, String) {
        (Self::PROPERTY.to_owned(), Self::TAGS.join(&format!("{cid} {}", self.0)))
    }
}

impl Files {
    /// Stores one file. `attributes` go into the entry, and do not affect the CID. The `checksums` go into
    /// the entry too, if they are set by the end of the content.
    #[boxed]
    pub async fn write(
        &self,
        target: &WriteTarget,
        requested: ImportSettings,
        attributes: Attributes,
        checksums: Option<&OnceLock<Checksums>>,
        content: BoxStream<'_, Result<Bytes>>,
    ) -> Result<PlacedEntry> {
        self.write_if(None, target, requested, attributes, checksums, content).await
    }

    /// Like `write`, but commits `condition` with the file, and fails if the state rejects it.
    pub(crate) async fn write_if(
        &self,
        condition: Option<Op>,
        target: &WriteTarget,
        requested: ImportSettings,
        attributes: Attributes,
        checksums: Option<&OnceLock<Checksums>>,
        mut content: BoxStream<'_, Result<Bytes>>,
    ) -> Result<PlacedEntry> {
        let began = Instant::now();
        let import = requested.or(self.service.import_settings().await).settle()?;
        self.announce_private_upload(target).await?;
        let mut upload = BlockUpload::begin(&self.service, self.pin_options(target)?).await?;
        let mut importer = Box::new(FileImporter::new(import, Attributes::default()));
        let mut budget = self.quota_budget(target)?;
        while let Some(data) = content.try_next().await? {
            budget.take(data.len() as u64)?;
            importer.push(&data, upload.sink()).await?;
        }
        let done = Box::pin(importer.finish(upload.sink())).await?;
        let (mut pin, stored) = upload.finish(done.cid).await?;
        // All empty files share one pin.
        if done.file_size > 0 {
            self.mark_if_resaved(&mut pin, target, began.elapsed())?;
        }
        Box::pin(self.commit_file(
            condition,
            (pin, stored),
            &done,
            attributes,
            checksums.and_then(OnceLock::get).cloned(),
            target,
        ))
        .await
    }

    async fn commit_file(
        &self,
        condition: Option<Op>,
        (pin, stored): (Pin, PendingCommit),
        done: &unixfs::ImportedDag,
        attributes: Attributes,
        checksums: Option<Checksums>,
        target: &WriteTarget,
    ) -> Result<PlacedEntry> {
        let mut subtree = Subtree::default();
        (*subtree.top, subtree.keeper) =
            (entry_of("", EntryKind::File, done, attributes)?, Some(StoredCid(done.cid)));
        subtree.top.properties.extend(checksums.map(|sums| sums.property(&done.cid)));
        let first = condition.into_iter().chain(self.claim_ops(&pin)?).collect();
        let placed = self.insert_subtree(first, subtree, target, true).await?;
        let shortfall = stored.shortfall;
        stored.done();
        self.service.thumbnails.queue_uploads(may_need_thumbnail(&placed.entry).then_some(placed.entry.id));
        Ok(PlacedEntry { shortfall, ..placed })
    }

    /// Attaches a small picture to a file.
    #[boxed]
    pub async fn set_preview(&self, file: &NodePath, picture: &[u8]) -> Result<()> {
        self.check_write(file)?;
        let bytes = u32::try_from(picture.len()).unwrap_or(u32::MAX);
        self.check_shared_quota(file, u64::from(bytes).saturating_sub(file.node.terms.preview.bytes)).await?;
        let mut upload = BlockUpload::begin(&self.service, copies_options(file.copies())).await?;
        let mut importer = Box::new(FileImporter::new(ImportOptions::v1(), Attributes::default()));
        importer.push(picture, upload.sink()).await?;
        let cid = Box::pin(importer.finish(upload.sink())).await?.cid;
        let (pin, stored) = upload.finish(cid).await?;
        let mut ops = self.claim_ops(&pin)?;
        let preview = StoredCid(cid);
        // Nothing keeps a former preview, so replacing one could not be undone.
        if self.principal.is_append_only() && file.node.preview.is_some() {
            return if file.node.preview == Some(preview) {
                Ok(())
            } else {
                self.principal.check_unscoped("replace a preview")
            };
        }
        let setting = if self.service.local.cluster_version() >= version::HIDDEN_CLAIMS {
            EntrySetting::CountedPreview(Some((preview, bytes)))
        } else {
            EntrySetting::Preview(preview)
        };
        ops.push(Op::Set(file.node.id, setting));
        self.commit(ops).await.map(|()| stored.done())
    }

    /// Sets a mode or time in the UnixFS node as well as in the entry, which changes the CID as it does in
    /// Kubo.
    #[boxed]
    pub async fn stamp(&self, what: &NodePath, attributes: Attributes) -> Result<()> {
        if let Some(FolderForm { cid_v1, mode, mtime }) = what.node.as_folder().map(|folder| folder.form) {
            let form =
                FolderForm { cid_v1, mode: attributes.mode.or(mode), mtime: attributes.mtime.or(mtime) };
            let settings = [
                Some(EntrySetting::Form(form)),
                attributes.mode.map(EntrySetting::Mode),
                attributes.nanos().map(EntrySetting::Modified),
            ];
            return self.set(what, settings.into_iter().flatten().collect()).await.map(drop);
        }
        let cid = what.node.cid().filter(|_| what.node.body == EntryKind::File);
        let cid = cid.ok_or_else(|| Error::invalid("a symbolic link has no mode or time of its own"))?;
        let name = Some(Name::new(&what.node.name)?);
        let target = WriteTarget {
            folder: what.node.folder,
            name,
            taken: OnConflict::Expect(Some(what.node.expected())),
            merge: false,
        };
        let mut options = self.pin_options(&target)?;
        // Prefer the current holders, which have all the file's other blocks.
        options.user_allocations = self.keeper_of(&what.node)?.map(|pin| pin.allocations).unwrap_or_default();
        let mut upload = BlockUpload::begin(&self.service, options).await?;
        let done = unixfs::restamp(&*self.blocks()?, &cid, attributes, upload.sink()).await?;
        let attributes =
            Attributes { mtime: attributes.mtime.or(Attributes::at(what.node.modified).mtime), ..attributes };
        let stored = upload.finish(done.cid).await?;
        Box::pin(self.commit_file(None, stored, &done, attributes, Checksums::of(&what.node), &target))
            .await
            .map(drop)
    }

    /// The pin options for content written to this target.
    pub(crate) fn pin_options(&self, target: &WriteTarget) -> Result<PinOptions> {
        let name = self.pin_name(target, target.name.as_ref().map_or("", |name| &name.text))?;
        let place = self.existing_or_folder(target)?;
        Ok(PinOptions { name, min_boards: place.min_boards().unwrap_or(0), ..copies_options(place.copies()) })
    }

    /// Anyone may see a pin's name in alerts and events, so it is empty for a restricted folder.
    pub(crate) fn pin_name(&self, target: &WriteTarget, name: &str) -> Result<String> {
        Ok(self.existing_or_folder(target)?.access().map_or_else(|| raw::shown(name), |_| String::new()))
    }

    /// The copies that something gets at this place.
    pub(crate) fn copies_at(&self, target: &WriteTarget) -> Result<Option<ReplicationFactors>> {
        Ok(self.existing_or_folder(target)?.copies())
    }

    /// What a write would replace or merge with, or else its folder.
    pub(crate) fn existing_or_folder(&self, target: &WriteTarget) -> Result<NodePath> {
        let folder = self.folder_of(target)?;
        let name = target.name.as_ref().filter(|_| target.merge || target.taken != OnConflict::KeepBoth);
        let old = name.map(|name| self.tree.child(target.folder, &name.key)).transpose()?.flatten();
        Ok(old.into_iter().fold(folder, NodePath::down))
    }

    /// The operations that keep content which the holders of `pin` have just stored.
    pub(crate) fn claim_ops(&self, pin: &Pin) -> Result<Vec<Op>> {
        pin.check()?;
        let mut ops = vec![Op::Keep(pin.encode())];
        if !self.service.local.has_claims() {
            ops.extend(compat::claims::widening_ops(&self.service.local, pin)?);
        }
        Ok(ops)
    }
}

fn copies_options(copies: Option<ReplicationFactors>) -> PinOptions {
    let ReplicationFactors(replication_min, replication_max) = copies.unwrap_or(ReplicationFactors(0, 0));
    PinOptions { replication_min, replication_max, ..PinOptions::default() }
}
