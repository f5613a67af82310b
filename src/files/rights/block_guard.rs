//! Judges the blocks that a caller uploads as they are. One that [links to private content](super::linking)
//! is held back until the caller has sent that content too.

use super::linking::Suspects;
use crate::Files;
use cid::Cid;
use pinfold_base::generations::GenerationalSet;
use pinfold_base::runtime::boxed;
use pinfold_base::{runtime, Result};
use pinfold_ipfs::car::stored_links;
use pinfold_ipfs::unixfs::links_in_any_codec;
use pinfold_ipfs::Block;
use pinfold_state::tree::Viewer;
use pinfold_state::Pin;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

/// Beyond this many bytes, the blocks that are held back are judged at once.
const MAX_HELD: usize = 4 << 20;
/// A peer remembers at least this many uploads of private content.
const REMEMBERED: usize = 1 << 16;
/// How long an unpin waits for an IPFS node that hangs.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Who has lately uploaded content that somebody else keeps in private. Clients may send a DAG in many
/// requests.
#[derive(Default)]
pub(crate) struct SuppliedContent {
    hasher: RandomState,
    fingerprints: GenerationalSet,
}

/// Every block that comes with its CID must pass through this before it is stored.
#[derive(Default)]
pub struct BlockGuard {
    /// `None` if nothing is hidden from the caller.
    files: Option<Files>,
    held: Vec<Block>,
    held_bytes: usize,
}

impl Files {
    #[boxed]
    pub async fn block_guard(&self) -> Result<BlockGuard> {
        Ok(BlockGuard {
            files: self.guards_links().await?.then(|| self.clone()),
            held: Vec::new(),
            held_bytes: 0,
        })
    }

    /// Stores one block on this board, without a pin.
    #[boxed]
    pub async fn put_block(&self, block: Block) -> Result<()> {
        let mut guard = self.block_guard().await?;
        let mut blocks = guard.admit(block).await?;
        blocks.extend(guard.finish().await?);
        self.service.local.ipfs().put_blocks(blocks).await
    }

    /// Whether the caller has lately unpinned this CID, and so could read all that it links to.
    pub(super) fn has_unpinned(&self, root: &Cid) -> bool {
        let supplied = self.service.supplied.lock();
        supplied.fingerprints.contains(supplied.hasher.hash_one((self.principal.actor(), root)))
    }

    /// A pin whose first block has never come has shown nothing.
    #[boxed]
    pub(crate) async fn note_unpinned(&self, pin: &Pin) {
        if self.opens_to_all(pin) == Ok(true)
            && self.principal.viewer != Viewer::Board
            && self.has_arrived(pin.cid).await == Ok(true)
        {
            let SuppliedContent { hasher, fingerprints } = &mut *self.service.supplied.lock();
            fingerprints.insert(hasher.hash_one((self.principal.actor(), pin.cid)), REMEMBERED);
        }
    }

    /// While nothing is private, an unpin should not wait for the other boards.
    async fn has_arrived(&self, block: Cid) -> Result<bool> {
        if self.guards_links().await? {
            return Ok(self.missing_blocks(vec![block]).await?.is_empty());
        }
        let stored = self.service.placement.are_stored(vec![block]);
        Ok(runtime::timeout(LOOKUP_TIMEOUT, "the IPFS node", stored).await? == [true])
    }

    pub(super) fn has_supplied(&self, cid: &Cid) -> bool {
        let supplied = self.service.supplied.lock();
        let actor = self.uploader.unwrap_or_else(|| self.principal.actor());
        supplied.fingerprints.contains(supplied.hasher.hash_one((actor, cid.hash())))
    }

    /// Blocks.
    fn note_supplied(&self, cid: &Cid) -> Result<()> {
        if self.is_suspect(cid)? {
            let SuppliedContent { hasher, fingerprints } = &mut *self.service.supplied.lock();
            fingerprints.insert(hasher.hash_one((self.principal.actor(), cid.hash())), REMEMBERED);
        }
        Ok(())
    }

    /// The private files and folders that these links lead to. Blocks.
    pub fn private_among(&self, links: Vec<Cid>) -> Result<Vec<Cid>> {
        stored_links(links)
            .into_iter()
            .filter_map(|cid| self.is_suspect(&cid).map(|is_private| is_private.then_some(cid)).transpose())
            .collect()
    }

    /// Blocks.
    fn suspects_in(&self, block: &Block) -> Result<Suspects> {
        Ok(self
            .private_among(links_in_any_codec(&block.cid, &block.data))?
            .iter()
            .map(|cid| *cid.hash())
            .collect())
    }

    /// Returns the suspects that the blocks link to, except those among the blocks themselves. Blocks.
    fn judge_blocks(&self, blocks: &[Block]) -> Result<Suspects> {
        let mut suspects = Suspects::new();
        for block in blocks {
            suspects.extend(self.suspects_in(block)?);
        }
        blocks.iter().for_each(|block| _ = suspects.remove(block.cid.hash()));
        Ok(suspects)
    }
}

impl BlockGuard {
    /// Takes a block whose hash has been verified. Returns the blocks that may be stored now.
    pub async fn admit(&mut self, block: Block) -> Result<Vec<Block>> {
        let Some(files) = self.files.clone() else { return Ok(vec![block]) };
        let judged = block.clone();
        let is_harmless = move || -> Result<bool> {
            let is_harmless = files.suspects_in(&judged)?.is_empty();
            if is_harmless {
                files.note_supplied(&judged.cid)?;
            }
            Ok(is_harmless)
        };
        if runtime::unblock(is_harmless).await? {
            return Ok(vec![block]);
        }
        self.held_bytes += size_of::<Block>() + block.data.len();
        self.held.push(block);
        if self.held_bytes > MAX_HELD {
            self.release_some().await
        } else {
            Ok(Vec::new())
        }
    }

    /// Releases the blocks whose links have arrived meanwhile.
    #[boxed]
    async fn release_some(&mut self) -> Result<Vec<Block>> {
        let (Some(files), held) = (self.files.clone(), std::mem::take(&mut self.held)) else {
            return Ok(Vec::new());
        };
        let sort = move || -> Result<_> {
            let (mut free, mut left) = (Vec::new(), Vec::new());
            // Most archives have a folder before its contents.
            for block in held.into_iter().rev() {
                if files.suspects_in(&block)?.is_empty() {
                    files.note_supplied(&block.cid)?;
                    free.push(block);
                } else {
                    left.push(block);
                }
            }
            left.reverse();
            Ok((free, left))
        };
        let (mut free, left) = runtime::unblock(sort).await?;
        self.held_bytes = left.iter().map(|block| size_of::<Block>() + block.data.len()).sum();
        self.held = left;
        if self.held_bytes > MAX_HELD / 2 {
            free.extend(self.finish().await?);
        }
        Ok(free)
    }

    /// Notes a file or folder that was imported from the caller's bytes.
    pub(crate) async fn note_imported(&self, cid: Cid) -> Result<()> {
        let Some(files) = self.files.clone() else { return Ok(()) };
        runtime::unblock(move || files.note_supplied(&cid)).await
    }

    /// Returns the blocks that were held back, or refuses them.
    #[boxed]
    pub async fn finish(&mut self) -> Result<Vec<Block>> {
        let held = std::mem::take(&mut self.held);
        self.held_bytes = 0;
        let Some(files) = self.files.clone().filter(|_| !held.is_empty()) else { return Ok(held) };
        let (judge, judged) = (files.clone(), held.clone());
        files.check_suspects(runtime::unblock(move || judge.judge_blocks(&judged)).await?).await?;
        runtime::unblock(move || {
            held.iter().try_for_each(|block| files.note_supplied(&block.cid)).map(|()| held)
        })
        .await
    }
}
