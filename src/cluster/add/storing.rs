//! Blocks on their way to the holders of a pin, for callers that run the importer themselves.

use super::holder::Committing;
use super::Spread;
use crate::cluster::{Cluster, PinOptions};
use crate::error::Result;
use crate::ipfs::unixfs::BlockSink;
use crate::state::Pin;
use cid::Cid;
use libp2p::PeerId;

pub(in crate::cluster) struct Storing {
    cluster: Cluster,
    options: Box<PinOptions>,
    allocations: Vec<PeerId>,
    spread: Box<Spread>,
}

impl Storing {
    pub(in crate::cluster) async fn begin(cluster: &Cluster, options: PinOptions) -> Result<Storing> {
        let (holders, allocations) = cluster.holders(&options, false).await?;
        Ok(Storing {
            cluster: cluster.clone(),
            options: Box::new(options),
            allocations,
            spread: Box::new(cluster.spread(&holders)),
        })
    }

    pub(in crate::cluster) fn sink(&mut self) -> &mut dyn BlockSink {
        &mut *self.spread
    }

    /// Waits until the blocks are durable; the pin for them, and what keeps them until it is committed.
    pub(in crate::cluster) async fn finish(self, root: Cid) -> Result<(Pin, Committing)> {
        let kept = self.spread.finish().await?;
        let pin = Pin { allocations: self.allocations, ..self.cluster.described(root, &self.options)? };
        Ok((pin, Committing { cluster: self.cluster, kept }))
    }
}
