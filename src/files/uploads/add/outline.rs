//! Which blocks a CAR archive has, and which others it links to. Both lists grow on disk.

use cid::Cid;
use futures::stream::{BoxStream, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Result};
use pinfold_base::spill::{FingerprintSet, Sorter};
use pinfold_ipfs::unixfs::links_of;
use pinfold_ipfs::{car, Block};
use pinfold_peer::rpc::cid_of;

/// Most blocks that one archive may contain, and most that it may link to.
const MAX_BLOCKS: usize = 100_000_000;

pub(super) type Cids = BoxStream<'static, Result<Cid>>;

#[derive(Default)]
pub(super) struct ArchiveOutline {
    held: FingerprintSet,
    /// The roots and all link targets.
    linked: FingerprintSet,
    /// How many blocks are in both sets.
    matched: usize,
    blocks: Sorter,
    /// Links that came before their blocks.
    forward_links: Sorter,
    /// Why the two lists are incomplete. Only an archive that lacks blocks needs them.
    list_error: Option<Error>,
}

/// Ignores the CID's version but keeps its codec, which determines a block's links.
fn key(cid: &Cid) -> Cid {
    Cid::new_v1(cid.codec(), *cid.hash())
}

async fn read(list: Sorter) -> Result<Cids> {
    Ok(list.sorted().await?.map(|record| cid_of(&record?.1)).boxed())
}

impl ArchiveOutline {
    pub(super) async fn of(roots: &[Cid]) -> Result<ArchiveOutline> {
        let mut outline = ArchiveOutline::default();
        outline.link(roots.to_vec()).await?;
        Ok(outline)
    }

    pub(super) async fn add(&mut self, block: &Block) -> Result<()> {
        if !self.held.insert(key(&block.cid)).await? {
            return Ok(());
        }
        if self.held.count().max(self.linked.count()) > MAX_BLOCKS {
            return Err(Error::too_large(format!(
                "the CAR file names more than {MAX_BLOCKS} blocks: split it into several"
            )));
        }
        self.matched += usize::from(self.linked.contains(key(&block.cid))?);
        if self.list_error.is_none() {
            self.list_error = self.blocks.push(&[], &block.cid.to_bytes()).await.err();
        }
        // An undecodable block is rejected later, with the reason, when it is pinned.
        self.link(links_of(&block.cid, &block.data).unwrap_or_default()).await
    }

    async fn link(&mut self, links: Vec<Cid>) -> Result<()> {
        for link in car::stored_links(links) {
            if !self.linked.insert(key(&link)).await? {
                continue;
            }
            if self.held.contains(key(&link))? {
                self.matched += 1;
            } else if self.list_error.is_none() {
                self.list_error = self.forward_links.push(&[], &link.to_bytes()).await.err();
            }
        }
        Ok(())
    }

    pub(super) fn lacks_blocks(&self) -> bool {
        self.matched < self.linked.count()
    }

    /// Whether the archive has blocks that are neither roots nor linked from another block.
    pub(super) fn has_detached_blocks(&self) -> bool {
        self.matched < self.held.count()
    }

    /// The blocks that the archive contains, and those that it lacks.
    pub(super) async fn into_lists(self) -> Result<(Cids, Cids)> {
        self.list_error.map_or(Ok(()), Err)?;
        let held = self.held;
        let lacking = read(self.forward_links).await?.try_filter_map(move |cid| {
            std::future::ready(held.contains(key(&cid)).map(|is_held| (!is_held).then_some(cid)))
        });
        Ok((read(self.blocks).await?, lacking.boxed()))
    }
}
