//! Shortens the list of [hidden garbage](hidden_garbage) after each collection on this board.

use crate::{FileService, Files};
use async_trait::async_trait;
use futures::TryStreamExt as _;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::worker::{Round, Worker};
use pinfold_peer::principal::Principal;
use pinfold_state::tree::{hidden_garbage, opens_wider, Node, Op, OpBatch, StoredCid, ROOT};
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
            let answers = placement.ask_for_blocks(&page).await.into_iter().collect::<Result<Vec<_>>>()?;
            // A board that is off may still have the blocks.
            if page.is_empty() || answers.len() < local.holder_ids().len() {
                return Ok(());
            }
            last = page.last().copied();
            let is_gone = |n: &usize| answers.iter().all(|has| has.get(*n) == Some(&false));
            let gone = (0..page.len()).filter(is_gone);
            self.commit(gone.map(|n| Op::ForgetGarbage(StoredCid(page[n]))).collect()).await?;
        }
    }

    /// Content that a common file has too is never collected, and each read of it by its CID would search the tree.
    async fn forget_common(&self) -> Result<()> {
        if hidden_garbage::is_empty(&self.tree)? {
            return Ok(());
        }
        let tree = self.tree.clone();
        let forgetting = move |found: Result<(String, Node)>| -> Result<Option<Op>> {
            let Some(cid) = found?.1.cid() else { return Ok(None) };
            Ok(hidden_garbage::contains(&tree, &cid)?.then_some(Op::ForgetGarbage(StoredCid(cid))))
        };
        let common = self.tree.walk(ROOT).only(|node| !opens_wider(node.access(), None));
        let mut ops = runtime::unblocked(common.map(forgetting).filter_map(Result::transpose));
        let mut batch = OpBatch::default();
        while let Some(op) = ops.try_next().await? {
            self.push(&mut batch, vec![op]).await?;
        }
        self.commit(batch.take()).await
    }
}
