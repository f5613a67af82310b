//! `add` of a CAR archive: its blocks as they are, then its roots as pins.

use super::{AddPart, PartKind, UploadImport};
use crate::files::FileService;
use crate::rpc::cid_of;
use bstr::BString;
use bytes::Bytes;
use cid::Cid;
use futures::stream::BoxStream;
use futures::StreamExt;
use pinfold_base::budget::{Reservation, BUDGET};
use pinfold_base::error::{Error, Result};
use pinfold_base::spill::FingerprintSet;
use pinfold_ipfs::slow_disk;
use pinfold_ipfs::unixfs::hash::inline_content;
use pinfold_ipfs::unixfs::{links_of, ImportedDag, Node};
use pinfold_ipfs::{car, Block};
use std::collections::{HashMap, HashSet};
use std::time::Duration;

/// Most roots that one archive may have: each becomes a pin.
const MAX_ROOTS: usize = 1_000;
/// Blocks of an archive that are remembered to find out what it lacks. Of a larger one it is not known …
const MAX_HELD: usize = 1 << 21;
/// … nor of one with so many links to blocks that come much later.
const MAX_OPEN: usize = 1 << 17;
/// Bytes of memory for each such link.
const OPEN_LINK: usize = 100;
/// Blocks beside the archive that are looked for: when so many are found, the others are taken to be there.
const LOOKED_FOR: usize = 16;
/// How long one of them may take to come from whoever has it.
const FETCH: Duration = Duration::from_secs(5);

impl UploadImport {
    /// Takes one archive; nothing is pinned of one that is damaged, cut off, or lacks its root.
    pub(super) async fn archive(&mut self, mut parts: BoxStream<'static, Result<AddPart>>) -> Result<()> {
        let name = match parts.next().await.transpose()? {
            Some(AddPart::Begin { path, kind: PartKind::File, .. }) => path,
            _ => return Err(Error::invalid("expected CAR file is not of type file")),
        };
        let mut archive = car::CarReader::open(content(parts)).await?;
        let roots: Vec<Cid> = archive.roots().to_vec();
        if roots.is_empty() || roots.len() > MAX_ROOTS {
            return Err(Error::invalid(format!(
                "the CAR file has {} roots, but must have 1 to {MAX_ROOTS}: create one with `ipfs dag export CID`",
                roots.len()
            )));
        }
        if !self.options.no_pin {
            // What cannot be pinned is refused before anything is stored.
            roots
                .iter()
                .try_for_each(|root| self.service.pins.described(*root, &self.options.pin)?.check())?;
        }
        let mut missing: HashSet<Cid> =
            roots.iter().filter(|root| inline_content(root).is_none()).copied().collect();
        let mut outline = ArchiveLinks::default();
        let mut bytes = 0;
        let mut sizes = vec![0; roots.len()];
        while let Some(block) = archive.next().await? {
            bytes += block.data.len() as u64;
            let inline = inline_content(&block.cid).is_some();
            if missing.remove(&block.cid) || inline && roots.contains(&block.cid) {
                // A root that is no file has no size to tell.
                let size = Node::read(&block.cid, block.data.clone()).map_or(0, |node| node.size());
                roots
                    .iter()
                    .zip(&mut sizes)
                    .filter(|(root, _)| **root == block.cid)
                    .for_each(|(_, s)| *s = size);
            }
            outline.add(&block).await?;
            if !inline {
                self.upload.sink().put(block).await?;
            }
        }
        if let Some(root) = missing.iter().next() {
            return Err(Error::invalid(format!(
                "the CAR file does not contain its own root {root}: export it again, completely"
            )));
        }
        if !self.options.no_pin && !self.options.only_hash {
            outline.complete(&self.service).await?;
        }
        let committing = self.stored().await?;
        for (cid, size) in roots.into_iter().zip(sizes) {
            let root = ImportedDag { cid, dag_size: size, file_size: size };
            if !self.options.no_pin {
                self.pin(&root).await?;
            }
            let mut line = self.line(name.as_ref(), &root);
            line.bytes = bytes;
            self.tell(line).await?;
        }
        committing.done();
        Ok(())
    }
}

/// What an archive links to beyond its own blocks.
#[derive(Default)]
struct ArchiveLinks {
    /// Ends of the hashes of its blocks.
    held: FingerprintSet,
    /// Links to blocks that have not come, by the same.
    open: HashMap<u64, Box<[u8]>>,
    memory: Option<Reservation>,
    /// It is too large to be remembered.
    unknown: bool,
}

impl ArchiveLinks {
    async fn add(&mut self, block: &Block) -> Result<()> {
        if self.unknown {
            return Ok(());
        }
        let key = end_of_hash(&block.cid);
        self.open.remove(&key);
        self.held.insert(key).await?;
        // What cannot be followed is refused when it is pinned, with the reason.
        for link in links_of(&block.cid, &block.data).unwrap_or_default() {
            let key = end_of_hash(&link);
            if inline_content(&link).is_none() && !self.held.contains(key)? {
                self.open.insert(key, link.to_bytes().into());
            }
        }
        self.memory.get_or_insert_with(|| BUDGET.empty()).cover(self.open.len() * OPEN_LINK);
        if self.held.count() > MAX_HELD || self.open.len() > MAX_OPEN {
            *self = ArchiveLinks { unknown: true, ..ArchiveLinks::default() };
        }
        Ok(())
    }

    /// Makes sure that what the archive lacks can be had: else its pin would wait for it for ever.
    async fn complete(&self, service: &FileService) -> Result<()> {
        // A witness cannot look for any.
        let looked_for = if service.local.is_witness() { 0 } else { LOOKED_FOR };
        for cid in self.open.values().take(looked_for) {
            let cid = cid_of(cid)?;
            slow_disk::get_within(&*slow_disk::reader(&service.local.ipfs)?, &cid, FETCH).await.map_err(
                |_| {
                    Error::invalid(format!(
                    "the CAR file lacks the block {cid}, and no board has it: export the file again, whole"
                ))
                },
            )?;
        }
        Ok(())
    }
}

fn end_of_hash(cid: &Cid) -> u64 {
    cid.hash().digest().iter().rev().take(8).fold(0, |key, byte| key << 8 | u64::from(*byte))
}

/// The bytes of the file that has begun. A second one is an error: which of them was meant?
fn content(parts: BoxStream<'static, Result<AddPart>>) -> BoxStream<'static, Result<Bytes>> {
    let bytes = |part: Result<AddPart>| match part? {
        AddPart::Data(data) => Ok(data),
        AddPart::Begin { path, .. } => Err(another(&path)),
    };
    parts.map(bytes).boxed()
}

fn another(name: &BString) -> Error {
    Error::invalid(format!("\"{name}\" is a second file, but CAR files are added one at a time"))
}
