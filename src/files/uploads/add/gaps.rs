//! Whether the boards together have all of a DAG.

use crate::FileService;
use cid::Cid;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use pinfold_base::budget::BUDGET;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::spill::FingerprintSet;
use pinfold_ipfs::unixfs::hash::RAW;
use pinfold_ipfs::unixfs::{links_of, BlockGetter};
use pinfold_ipfs::{car, slow_disk};
use pinfold_peer::placement::blocks::ROOT_LOOKUP_TIMEOUT;
use std::fmt;
use std::time::{Duration, Instant};

/// How long the search may delay the answer to an upload.
const SEARCH_TIME: Duration = Duration::from_secs(10);
/// Blocks that the boards are asked about at once.
const LOOKUPS: usize = 8;
/// Most blocks that may wait to be read.
const MAX_WAITING: usize = 1 << 16;

/// Why a DAG does not count as complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DagGap {
    /// A block that no reachable board has, or `None` if the search was abandoned.
    pub(super) missing: Option<Cid>,
}

const UNKNOWN: DagGap = DagGap { missing: None };

impl fmt::Display for DagGap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.missing {
            Some(cid) => cid.fmt(f),
            None => f.write_str("unknown"),
        }
    }
}

impl FileService {
    /// The roots that are not known to be complete, each with its gap.
    pub(super) async fn gaps_below(&self, roots: &[Cid]) -> Vec<(Cid, DagGap)> {
        let deadline = Instant::now() + SEARCH_TIME;
        let mut gaps = Vec::new();
        for root in roots {
            let left = deadline.saturating_duration_since(Instant::now());
            let found = runtime::timeout(left, "the boards", self.first_gap(*root)).await;
            let gap = found.unwrap_or_else(|error| {
                log::debug!(target: "adder", "cannot tell whether {root} is complete: {error}");
                Some(UNKNOWN)
            });
            gaps.extend(gap.map(|gap| (*root, gap)));
        }
        gaps
    }

    /// Follows the last links first, because parts tend to arrive in order.
    async fn first_gap(&self, root: Cid) -> Result<Option<DagGap>> {
        let blocks = slow_disk::reader(&self.local.ipfs)?;
        let (mut seen, mut waiting, mut memory) = (FingerprintSet::default(), Vec::new(), BUDGET.empty());
        let mut links = vec![root];
        while waiting.len() <= MAX_WAITING {
            let mut new = Vec::new();
            for link in car::stored_links(links) {
                new.extend(seen.insert(link).await?.then_some(link));
            }
            waiting.extend(new.iter().filter(|link| link.codec() != RAW));
            memory.cover((waiting.len() + new.len()) * size_of::<Cid>());
            let mut lookups = stream::iter(new.into_iter().rev())
                .map(|cid| self.if_missing(&*blocks, cid))
                .buffered(LOOKUPS);
            while let Some(missing) = lookups.try_next().await? {
                if missing.is_some() {
                    return Ok(Some(DagGap { missing }));
                }
            }
            let Some(next) = waiting.pop() else { return Ok(None) };
            links = links_of(&next, &blocks.get(&next).await?)?;
        }
        Ok(Some(UNKNOWN))
    }

    async fn if_missing(&self, blocks: &dyn BlockGetter, cid: Cid) -> Result<Option<Cid>> {
        let is_missing = blocks.size(&cid).await?.is_none()
            && self.placement.boards_with(&cid, ROOT_LOOKUP_TIMEOUT).await.is_empty();
        Ok(is_missing.then_some(cid))
    }
}
