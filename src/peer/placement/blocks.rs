//! Which boards have a block.

use super::PlacementService;
use crate::rpc::{cid_of, Handlers};
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use futures::future::join_all;
use libp2p::PeerId;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_ipfs::unixfs::BlockGetter;
use pinfold_ipfs::FilePage;
use pinfold_net::rpc::Method;
use std::sync::Arc;
use std::time::Duration;

/// How long a board may take to look up root blocks. The overview waits for it.
pub const ROOT_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Returns which of these blocks the callee has.
const HAS_BLOCKS: Method<Vec<Vec<u8>>, Vec<bool>> =
    Method::of_members("cluster.has_blocks", ROOT_LOOKUP_TIMEOUT);
/// How long a block read may take before the boards are asked whether they have the block at all.
const ASK_AFTER: Duration = Duration::from_millis(25);
const ASK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn answers(calls: &Handlers<'_, PlacementService>) {
    calls.one(&HAS_BLOCKS, |service, _, blocks| Box::pin(service.has_blocks(blocks)));
}

/// Reads blocks, and does not wait for one that no reachable board has.
struct OnlyStored {
    placement: Arc<PlacementService>,
    blocks: Arc<dyn BlockGetter>,
}

#[async_trait]
impl BlockGetter for OnlyStored {
    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        let nobody_has_it = async {
            runtime::sleep(ASK_AFTER).await;
            // A board says that it has a damaged block until it has tried to read it.
            while self.placement.on_no_board(vec![*cid]).await.is_empty() {
                runtime::sleep(ASK_INTERVAL).await;
            }
            Err(Error::not_found(format!("no board within reach has the block {cid}")))
        };
        smol::future::or(self.blocks.get(cid), nobody_has_it).await
    }

    async fn size(&self, cid: &Cid) -> Result<Option<u64>> {
        self.blocks.size(cid).await
    }

    async fn is_coming(&self, cid: &Cid) -> bool {
        self.blocks.is_coming(cid).await
    }

    async fn is_lost(&self, cid: &Cid) -> bool {
        self.blocks.is_lost(cid).await
    }
}

impl PlacementService {
    pub fn only_stored(self: &Arc<Self>, blocks: Arc<dyn BlockGetter>) -> Arc<dyn BlockGetter> {
        Arc::new(OnlyStored { placement: self.clone(), blocks })
    }

    /// Those of these blocks that no reachable board has.
    #[boxed]
    pub async fn on_no_board(&self, cids: Vec<Cid>) -> Vec<Cid> {
        let answers = self.ask_for_blocks(&cids).await;
        // A board that cannot tell may have the block.
        let nobody_has = |n: usize| {
            answers.iter().all(|answer| answer.as_ref().is_ok_and(|has| has.get(n) == Some(&false)))
        };
        cids.into_iter().enumerate().filter(|(n, _)| nobody_has(*n)).map(|(_, cid)| cid).collect()
    }

    /// For each reachable board, whether it has each of these blocks.
    #[boxed]
    pub async fn ask_for_blocks(&self, cids: &[Cid]) -> Vec<Result<Vec<bool>>> {
        let keys = Vec::from_iter(cids.iter().map(Cid::to_bytes));
        let boards = self.local.consensus.answering_holders().into_iter().filter(|_| !keys.is_empty());
        join_all(boards.map(|board| self.local.rpc.ask(board.peer_id, &HAS_BLOCKS, &keys))).await
    }

    /// The boards that say in time that they have a block.
    #[boxed]
    pub async fn boards_with(&self, cid: &Cid, limit: Duration) -> Vec<PeerId> {
        let boards = self.local.consensus.answering_holders().into_iter();
        let (method, keys) = (&HAS_BLOCKS.within(limit), &vec![cid.to_bytes()]);
        let ask = |peer: PeerId| async move {
            (self.local.rpc.ask(peer, method, keys).await.ok()? == [true]).then_some(peer)
        };
        join_all(boards.map(|board| ask(board.peer_id))).await.into_iter().flatten().collect()
    }

    /// Whether this board has the first block of a pin, or of one of its files.
    #[boxed]
    pub(crate) async fn has_part_of(&self, pin: Cid) -> Result<bool> {
        if self.are_stored(vec![pin]).await? == [true] {
            return Ok(true);
        }
        let mut page = None;
        loop {
            let local = self.local.clone();
            let FilePage { files, next } = runtime::unblock(move || local.files_below(&pin, page)).await?;
            let has_file = self.are_stored(files).await?.contains(&true);
            if has_file || next.is_none() {
                return Ok(has_file);
            }
            page = next;
        }
    }

    async fn has_blocks(&self, blocks: Vec<Vec<u8>>) -> Result<Vec<bool>> {
        self.are_stored(blocks.iter().map(|key| cid_of(key)).collect::<Result<_>>()?).await
    }

    /// Whether this board has each of these blocks.
    pub async fn are_stored(&self, cids: Vec<Cid>) -> Result<Vec<bool>> {
        if let Some(node) = self.local.ipfs.embedded() {
            return runtime::unblock(move || cids.iter().map(|cid| node.blocks().has_intact(cid)).collect())
                .await;
        }
        let mut answers = Vec::new();
        for cid in cids {
            answers.push(match self.local.ipfs.get_block(&cid, false).await {
                Err(error) if error.kind() == pinfold_base::Kind::NotFound => false,
                block => block.map(|_| true)?,
            });
        }
        Ok(answers)
    }
}
