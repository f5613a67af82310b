//! Content at this peer: how large it is, and pinning what came here directly.

use super::Cluster;
use crate::PinOptions;
use cid::Cid;
use futures::stream::{self, StreamExt as _};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_ipfs::{unixfs, Ipfs};
use pinfold_state::Pin;
use smol::lock::RwLockReadGuardArc;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long first blocks are waited for, all together, when only sizes are wanted.
const FIRST_BLOCKS: Duration = Duration::from_secs(2);
/// First blocks that are read at one time.
const SIZES_AT_ONCE: usize = 16;

impl Cluster {
    /// The IPFS node of this peer, for whoever reads block by block.
    pub fn ipfs(&self) -> &Arc<dyn Ipfs> {
        &self.inner.ipfs
    }

    /// Bytes of what CIDs name, as their first blocks say: of a file its content, of a folder the blocks below it. Boards
    /// in reach are asked for what is not here, unless none of them has it (`false`); `None` where nothing comes in time.
    pub async fn sizes_of(&self, wanted: &[(Cid, bool)]) -> Vec<Option<u64>> {
        let until = Instant::now() + FIRST_BLOCKS;
        let size = |cid: Cid, fetch: bool| async move {
            let (left, block) =
                (until.saturating_duration_since(Instant::now()), self.inner.ipfs.get_block(&cid, fetch));
            let block = runtime::timeout(left, "the first block", block).await.ok()?;
            unixfs::size(&cid, &block).ok()
        };
        // What is here does not wait behind what has to come.
        let here: Vec<_> = wanted.iter().map(|(cid, _)| size(*cid, false)).collect();
        let mut sizes: Vec<Option<u64>> = stream::iter(here).buffered(SIZES_AT_ONCE).collect().await;
        let missing: Vec<usize> = (0..sizes.len()).filter(|n| sizes[*n].is_none() && wanted[*n].1).collect();
        let coming: Vec<_> = missing.iter().map(|n| size(wanted[*n].0, true)).collect();
        let came: Vec<Option<u64>> = stream::iter(coming).buffered(SIZES_AT_ONCE).collect().await;
        for (n, size) in missing.into_iter().zip(came) {
            sizes[n] = size;
        }
        sizes
    }

    /// For as long as the result lives, this peer collects no garbage in an IPFS daemon beside it: what a client puts
    /// there has time to be pinned.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Unavailable`] while a collection is under way.
    pub fn hold_collections(&self) -> Result<RwLockReadGuardArc<()>> {
        self.inner.uploads.try_read_arc().ok_or_else(|| {
            Error::unavailable(
                "this peer's IPFS daemon is collecting garbage and could remove what arrives: try again afterwards",
            )
        })
    }

    /// Pins what a client has put into the IPFS node of this peer. Nobody else has it yet, so this peer keeps a copy if
    /// it may hold any; a pin that is there already stays as it is.
    pub async fn pin_what_came_here(&self, cid: Cid) -> Result<Pin> {
        let wanted = PinOptions { user_allocations: vec![self.inner.me], ..PinOptions::default() };
        self.pin(cid, self.options_of(&cid, wanted)?).await
    }
}
