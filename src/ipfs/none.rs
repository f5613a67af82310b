//! The stand-in for an IPFS node on a witness.
//!
//! A witness votes but keeps no content, so it has neither a block store nor a daemon. Every call that needs
//! a node fails with an error that says so. Requests meant for holders never get here, because content is not
//! allocated to witnesses.

use super::unixfs::BlockGetter;
use super::{Block, Ipfs, IpfsId, IpfsPin, PinProgress, PinTask, RepoStat};
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use futures::stream::BoxStream;
use libp2p::{Multiaddr, PeerId};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::content::ContentPath;
use pinfold_base::types::PinMode;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, Default)]
pub struct NoNode;

fn refuse<T>() -> Result<T> {
    Err(Error::conflict(
        "this peer is a witness, which votes but holds no content and runs no IPFS node; ask another peer (`peers \
         ls` lists them)",
    ))
}

#[async_trait]
impl Ipfs for NoNode {
    async fn id(&self) -> Result<IpfsId> {
        refuse()
    }

    async fn pin(&self, _: PinTask, _: PinProgress) -> Result<()> {
        refuse()
    }

    async fn verify(&self, _: &Cid, _: PinMode) -> Result<bool> {
        refuse()
    }

    async fn unpin(&self, _: &Cid) -> Result<()> {
        refuse()
    }

    async fn pin_state(&self, _: &Cid) -> Result<IpfsPin> {
        refuse()
    }

    async fn list_pins(&self) -> Result<BoxStream<'static, Result<(Cid, PinMode)>>> {
        refuse()
    }

    async fn put_blocks(&self, _: Vec<Block>) -> Result<()> {
        refuse()
    }

    async fn get_block(&self, _: &Cid, _: bool) -> Result<Bytes> {
        refuse()
    }

    async fn repo_stat(&self) -> Result<RepoStat> {
        refuse()
    }

    async fn gc(&self) -> Result<BoxStream<'static, Result<Cid>>> {
        refuse()
    }

    async fn swarm_peers(&self) -> Result<Vec<PeerId>> {
        refuse()
    }

    async fn swarm_connect(&self, _: &Multiaddr) -> Result<()> {
        refuse()
    }

    async fn resolve(&self, _: &ContentPath) -> Result<Cid> {
        refuse()
    }

    fn block_reader(&self, _: bool) -> Result<Arc<dyn BlockGetter>> {
        refuse()
    }

    async fn close(&self) {}
}
