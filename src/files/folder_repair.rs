//! Rebuilds folder blocks that no neighbour can send, from the names and CIDs in the file tree.
//!
//! A folder's block lists the entries that were added with it, which still have its keeper. A rebuilt block
//! is stored only if its hash is that of a lost one, so a folder that has changed too much does no harm.

use super::dag::{finish_folder, stored_dag};
use super::FileService;
use async_trait::async_trait;
use futures::future::BoxFuture;
use futures::TryStreamExt as _;
use pinfold_base::error::Result;
use pinfold_base::input::raw;
use pinfold_base::runtime;
use pinfold_base::worker::{Round, Worker};
use pinfold_ipfs::embedded::EmbeddedNode;
use pinfold_ipfs::unixfs::{BlockSink, DirectoryBuilder};
use pinfold_ipfs::{Block, Ipfs as _};
use pinfold_state::tree::{EntryId, StoredCid, LINKED, REMOVED, ROOT};
use std::sync::Arc;
use std::time::Duration;

/// A neighbour's copy usually arrives within this time.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// A round reads the whole tree, so the worker rests this many times as long.
const REST: u32 = 10;
const LONGEST_REST: Duration = Duration::from_secs(45);

pub(super) struct FolderRepair {
    service: Arc<FileService>,
    /// The [situation](FolderRepair::situation) of the last round.
    tried: Option<(u64, u64)>,
}

impl FolderRepair {
    pub(super) fn new(service: Arc<FileService>) -> FolderRepair {
        FolderRepair { service, tried: None }
    }

    /// Changes with every loss, and with every scrub, by which time the owner may have put an entry back.
    fn situation(&self) -> Option<(u64, u64)> {
        Some((self.service.local.ipfs.embedded()?.loss_generation()?, self.service.placement.scrub_window()))
    }

    /// Rebuilds the subfolders of `folder`, and returns the entries of `folder` that have this keeper.
    fn rebuild_below<'a>(
        &'a self,
        folder: EntryId,
        keeper: Option<StoredCid>,
        sink: &'a mut LostBlockSink,
    ) -> BoxFuture<'a, Result<DirectoryBuilder>> {
        Box::pin(async move {
            let mut entries = DirectoryBuilder::default();
            let mut nodes = runtime::unblocked(self.service.local.tree().list(folder));
            while let Some((name, node)) = nodes.try_next().await? {
                let mut dag = stored_dag(&node);
                if node.is_folder() {
                    let inner = self.rebuild_below(node.id, node.keeper, sink).await?;
                    if node.keeper.is_some() {
                        dag = dag.or(Some(finish_folder(inner, &node, sink).await?));
                    }
                }
                if let Some(dag) = dag.filter(|_| keeper.is_some() && node.keeper == keeper) {
                    entries.add(raw::bytes(&name).as_ref(), &dag).await?;
                }
            }
            Ok(entries)
        })
    }
}

#[async_trait]
impl Worker for FolderRepair {
    fn name(&self) -> String {
        "folder-repair".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        runtime::sleep(last.map_or(Duration::ZERO, |last| LONGEST_REST.min(last.took * REST))).await;
        loop {
            let before = self.situation();
            runtime::sleep_approximately(POLL_INTERVAL).await;
            match before.and(self.situation()) {
                None => self.tried = None,
                now if now != self.tried => return,
                Some(_) => {}
            }
        }
    }

    async fn work(&mut self) -> Result<()> {
        let situation = self.situation();
        let Some(mut sink) = self.service.local.ipfs.embedded().map(LostBlockSink) else { return Ok(()) };
        for area in [ROOT, REMOVED, LINKED] {
            self.rebuild_below(area, None, &mut sink).await?;
        }
        self.tried = situation;
        Ok(())
    }
}

/// Stores the blocks that the node has lost, and drops the others.
struct LostBlockSink(EmbeddedNode);

#[async_trait]
impl BlockSink for LostBlockSink {
    async fn put(&mut self, block: Block) -> Result<()> {
        let (node, cid) = (self.0.clone(), block.cid);
        if runtime::unblock(move || node.blocks().is_lost(&cid)).await? {
            self.0.put_blocks(vec![block]).await?;
            log::info!(target: "cluster", "rebuilt the lost folder block {cid} from the file tree");
        }
        Ok(())
    }
}
