//! Shortens the list of [hidden garbage](hidden_garbage) after each collection on this board.

use crate::{FileService, Files};
use async_trait::async_trait;
use cid::Cid;
use futures::TryStreamExt as _;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::worker::{Round, Worker};
use pinfold_peer::principal::Principal;
use pinfold_state::tree::{
    hidden_garbage, is_common, Node, Op, OpBatch, RestoreLookup as _, StoredCid, ROOT,
};
use pinfold_state::Command;
use std::sync::Arc;

pub(crate) struct GarbageCleanup(pub Arc<FileService>);

#[async_trait]
impl Worker for GarbageCleanup {
    fn name(&self) -> String {
        "hidden-garbage".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        self.0.pins.collected.wait().await;
    }

    async fn work(&mut self) -> Result<()> {
        let files = Files { is_background: true, ..self.0.view(Principal::board()) };
        files.forget_collected().await?;
        files.forget_common().await
    }
}

impl Files {
    async fn forget_collected(&self) -> Result<()> {
        let (FileService { local, placement, .. }, mut last) = (&*self.service, None);
        loop {
            let page = hidden_garbage::page(&self.tree, last.as_ref(), Command::MAX_BATCH)?;
            if page.is_empty() {
                return Ok(());
            }
            last = page.last().copied();
            self.forget_pinned(&page).await?;
            let was_restoring = !self.tree.restores()?.is_empty();
            let answers = placement.ask_for_blocks(&page).await.into_iter().collect::<Result<Vec<_>>>()?;
            // A board that is off may still have the blocks.
            if answers.len() < local.holder_ids().len() {
                return Ok(());
            }
            // A restore or an import lists hashes before it sends their blocks, and may end while the boards answer.
            if was_restoring || !self.tree.restores()?.is_empty() {
                continue;
            }
            let is_gone = |n: &usize| answers.iter().all(|has| has.get(*n) == Some(&false));
            let gone = (0..page.len()).filter(is_gone);
            self.commit(gone.map(|n| Op::ForgetGarbage(StoredCid(page[n]))).collect()).await?;
        }
    }

    /// Only the holders of a plain pin can tell what is in it. A block that has survived the collection may be.
    async fn forget_pinned(&self, hidden: &[Cid]) -> Result<()> {
        let is_here = self.service.placement.are_stored(hidden.to_vec()).await?;
        let kept =
            Vec::from_iter(hidden.iter().zip(is_here).filter(|(_, is_here)| *is_here).map(|(cid, _)| *cid));
        let unexplained = self.not_in_plain_pins(kept.iter().map(|cid| *cid.hash()).collect()).await?;
        let pinned = kept.into_iter().filter(|cid| !unexplained.contains(cid.hash()));
        self.commit(pinned.map(|cid| Op::ForgetGarbage(StoredCid(cid))).collect()).await
    }

    /// Content that a common file has too is never collected, and each read of it by its CID would search the tree.
    async fn forget_common(&self) -> Result<()> {
        if hidden_garbage::is_empty(&self.tree)? {
            return Ok(());
        }
        let tree = self.tree.clone();
        let hashes_of = |found: Result<(String, Node)>| match found {
            Ok((_, node)) => [node.cid().map(Ok), node.preview.map(|preview| Ok(preview.0))],
            Err(error) => [Some(Err(error)), None],
        };
        let forgetting = move |cid: Result<Cid>| -> Result<Option<Op>> {
            let cid = cid?;
            Ok(hidden_garbage::contains(&tree, &cid)?.then_some(Op::ForgetGarbage(StoredCid(cid))))
        };
        let common = self.tree.walk(ROOT).only(|node| is_common(node.access())).flat_map(hashes_of).flatten();
        let mut ops = runtime::unblocked(common.map(forgetting).filter_map(Result::transpose));
        let mut batch = OpBatch::default();
        while let Some(op) = ops.try_next().await? {
            self.push(&mut batch, vec![op]).await?;
        }
        self.commit(batch.take()).await
    }
}
