//! Reads of the replicated state and of the IPFS node. They may be a moment old, unless the caller has caught
//! up.

use super::LocalPeer;
use crate::pins::NOT_PINNED;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt as _};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::FOLLOW_KEY;
use pinfold_ipfs::{unixfs, FilePage, StoreUnavailable};
use pinfold_state::public::PublicSettings;
use pinfold_state::tree::{Lookup as _, Tree, REMOVED, ROOT};
use pinfold_state::{ClaimShare, ClaimShares, Pin, PinReader};
use std::time::{Duration, Instant};

/// The total time that `sizes_of` waits for root blocks.
const ROOT_BLOCKS_TIMEOUT: Duration = Duration::from_secs(2);
/// How many root blocks are read concurrently.
const SIZES_AT_ONCE: usize = 16;
/// Entries of a pin that are read at one time.
const ENTRY_PAGE: usize = 256;

/// Totals over all users, counting one copy.
pub struct TreeTotals {
    pub files: u64,
    pub bytes: u64,
    pub removed_bytes: u64,
}

impl LocalPeer {
    /// The size of each CID according to its root block: the content of a file, or all blocks below a folder.
    /// A block that is missing here is fetched from other boards if its flag is set. `None` if it does not
    /// arrive in time.
    #[boxed]
    pub async fn sizes_of(&self, wanted: &[(Cid, bool)]) -> Vec<Option<u64>> {
        let until = Instant::now() + ROOT_BLOCKS_TIMEOUT;
        let size = |cid: Cid, fetch: bool| async move {
            let left = until.saturating_duration_since(Instant::now());
            let block = self.ipfs.get_block(&cid, fetch);
            let block = runtime::timeout(left, "the first block", block).await.ok()?;
            unixfs::size(&cid, &block).ok()
        };
        // Read local blocks first, so that they do not queue behind fetches.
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

    /// Why this board's content cannot be read at present.
    pub fn store_outage(&self) -> Option<StoreUnavailable> {
        self.ipfs.away()
    }

    pub fn tree(&self) -> Tree {
        Tree(self.state.clone())
    }

    /// A page of the files that a folder's pin keeps, without the empty ones. Blocks.
    pub(crate) fn files_below(&self, pin: &Cid, page: Option<u64>) -> Result<FilePage> {
        let tree = self.tree();
        let ids = tree.users(pin, page, ENTRY_PAGE)?;
        let mut files = Vec::new();
        for id in &ids {
            let Some(file) = tree.node(*id)?.filter(|node| !node.is_folder() && node.size > 0) else {
                continue;
            };
            let is_preview = file.preview.is_some_and(|preview| preview.0 == *pin);
            files.extend(file.cid().filter(|cid| cid != pin && !is_preview));
        }
        Ok(FilePage { files, next: ids.get(ENTRY_PAGE - 1).copied() })
    }

    pub fn tree_totals(&self) -> Result<TreeTotals> {
        let (all, removed) = (self.tree().area(ROOT)?, self.tree().area(REMOVED)?);
        Ok(TreeTotals { files: all.files(), bytes: all.size, removed_bytes: removed.size })
    }

    pub(crate) fn pins(&self) -> PinReader {
        PinReader::new(self.state.clone())
    }

    /// Reads one pin, on the executor: it is in the overlay, or costs only a few cached pages.
    pub fn find(&self, cid: &Cid) -> Result<Option<Pin>> {
        self.pins().get(cid)
    }

    /// The starting point for a plain pin of a CID: the existing plain pin, or else the CID's record without
    /// the expiry and public mark of other claims.
    pub fn find_plain(&self, cid: &Cid) -> Result<Option<Pin>> {
        let Some(mut pin) = self.find(cid)? else { return Ok(None) };
        pin.mode = pin.own_mode();
        // The claim of an upper cluster is no pin to keep or to copy.
        pin.only_requested = !pin.has_own_pin();
        pin.set_upper_claim(None);
        let own = ClaimShares::of(&self.tree(), &pin)?.pin;
        own.unwrap_or(ClaimShare { copies: pin.factors(), public: None }).describe(&mut pin);
        if own.is_none() {
            pin.expire_at = Timestamp::ZERO;
            pin.drop_replacement_keys();
            // Otherwise the next lookup would replace it again.
            if pin.formerly_followed().is_some() {
                pin.metadata.remove(FOLLOW_KEY);
            }
        }
        Ok(Some(pin))
    }

    /// Whether a pin is left out of lists, because it only waits for its successor. The earlier version of a
    /// followed name stays listed.
    pub fn is_unlisted(&self, pin: &Pin) -> bool {
        pin.is_only_replaced()
            && pin.formerly_followed().is_none()
            && self.tree().needs(&pin.cid) == Ok(false)
    }

    /// Waits until local reads reflect everything committed so far. Call it before refusing or skipping a
    /// write because of local state: a change that another peer has just acknowledged may not have arrived
    /// yet.
    #[boxed]
    pub async fn catch_up(&self) -> Result<()> {
        self.consensus.read_index().await
    }

    /// One pin of the shared state (local read).
    ///
    /// # Errors
    /// NotFound `pin is not part of the pinset`.
    #[boxed]
    pub async fn allocation(&self, cid: &Cid) -> Result<Pin> {
        self.find(cid)?.ok_or_else(|| Error::not_found(NOT_PINNED))
    }

    /// The shared state, in key order, constant memory.
    pub fn allocations(&self) -> BoxStream<'static, Result<Pin>> {
        self.pins().stream()
    }

    /// Maps pages of `rows` pins through `make`, off the executor.
    pub fn pages_of_pins<T: Send + 'static>(
        &self,
        rows: usize,
        make: impl Fn(Vec<Pin>) -> T + Clone + Send + 'static,
    ) -> BoxStream<'static, Result<T>> {
        self.pins().pages(rows, make)
    }

    /// Number of pins.
    pub fn count(&self) -> u64 {
        self.pins().count()
    }

    pub fn publicity(&self) -> Result<PublicSettings> {
        PublicSettings::read(&*self.state)
    }
}
