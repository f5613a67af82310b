//! An in-memory IPFS node for unit tests, which can be scripted to fail, hang or lose content.
//!
//! It keeps to the contract of [`Ipfs`] otherwise, cancellation included: a pin whose future is dropped
//! leaves nothing behind and is counted.

use super::unixfs::BlockGetter;
use super::Availability;
use super::{Block, Ipfs, IpfsId, IpfsPin, PinProgress, PinTask, RepoStat, StoreUnavailable};
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use futures::stream::{BoxStream, StreamExt};
use libp2p::{Multiaddr, PeerId};
use parking_lot::{Mutex, MutexGuard};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::content::ContentPath;
use pinfold_base::runtime;
use pinfold_base::types::PinMode;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

/// How often a hanging call checks whether it may continue.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Default)]
pub struct Script {
    pub pins: HashMap<Cid, PinMode>,
    pub blocks: HashMap<Cid, Bytes>,
    /// Pins that fail their verification until they are repaired.
    pub damaged: HashSet<Cid>,
    /// The results of [`Ipfs::probe`].
    pub available: HashMap<Cid, Availability>,
    /// Pinning one of these fails.
    pub failing: HashSet<Cid>,
    /// Pinning one of these waits until it is removed from this set.
    pub hanging: HashSet<Cid>,
    /// Pins report no progress, as if they had not found their first block.
    pub searching: bool,
    /// Every call fails, as when the daemon is not there.
    pub down: bool,
    /// The result of [`Ipfs::away`]. The tracker starts no job while it is set.
    pub away: Option<StoreUnavailable>,
    /// Storing blocks fails.
    pub full: bool,
    /// Finished or failed pins, and unpins, in order: `pin <cid>`, `unpin <cid>`.
    pub ended: Vec<String>,
    /// Pins that were dropped half-way.
    pub cancelled: Vec<Cid>,
    /// Pins running now, and the most there have been.
    pub running: usize,
    pub most_running: usize,
}

/// Clones share the script.
#[derive(Clone, Default)]
pub struct ScriptedNode(Arc<Mutex<Script>>);

impl ScriptedNode {
    pub fn script(&self) -> MutexGuard<'_, Script> {
        self.0.lock()
    }

    fn up(&self) -> Result<MutexGuard<'_, Script>> {
        let script = self.script();
        if script.down {
            return Err(Error::unavailable("the scripted IPFS node is down"));
        }
        Ok(script)
    }
}

/// Counts a running pin.
struct RunningPin {
    node: ScriptedNode,
    cid: Cid,
    ended: bool,
}

impl Drop for RunningPin {
    fn drop(&mut self) {
        let mut script = self.node.script();
        script.running -= 1;
        match self.ended {
            true => script.ended.push(format!("pin {}", self.cid)),
            false => script.cancelled.push(self.cid),
        }
    }
}

#[async_trait]
impl Ipfs for ScriptedNode {
    async fn id(&self) -> Result<IpfsId> {
        drop(self.up()?);
        Ok(IpfsId { id: PeerId::random(), addresses: Vec::new(), agent: "scripted".into() })
    }

    async fn pin(&self, request: PinTask, progress: PinProgress) -> Result<()> {
        {
            let mut script = self.up()?;
            script.running += 1;
            script.most_running = script.most_running.max(script.running);
        }
        if !self.script().searching {
            progress(1);
        }
        let mut running = RunningPin { node: self.clone(), cid: request.cid, ended: false };
        while self.script().hanging.contains(&request.cid) {
            runtime::sleep(POLL_INTERVAL).await;
        }
        running.ended = true;
        let mut script = self.up()?;
        if script.failing.contains(&request.cid) {
            return Err(Error::ipfs(format!("nobody has {}", request.cid)));
        }
        script.pins.insert(request.cid, request.mode);
        Ok(())
    }

    async fn probe(&self, cid: &Cid, _mode: PinMode) -> Result<Availability> {
        Ok(self.up()?.available.get(cid).copied().unwrap_or(Availability::Unknown))
    }

    async fn verify(&self, cid: &Cid, _mode: PinMode) -> Result<bool> {
        let script = self.up()?;
        Ok(script.pins.contains_key(cid) && !script.damaged.contains(cid))
    }

    async fn repair(&self, request: PinTask, progress: PinProgress) -> Result<()> {
        let cid = request.cid;
        self.pin(request, progress).await?;
        self.script().damaged.remove(&cid);
        Ok(())
    }

    async fn unpin(&self, cid: &Cid) -> Result<()> {
        let mut script = self.up()?;
        script.pins.remove(cid);
        script.ended.push(format!("unpin {cid}"));
        Ok(())
    }

    async fn pin_state(&self, cid: &Cid) -> Result<IpfsPin> {
        Ok(match self.up()?.pins.get(cid) {
            None => IpfsPin::Unpinned,
            Some(PinMode::Recursive) => IpfsPin::Recursive,
            Some(PinMode::Direct) => IpfsPin::Direct,
        })
    }

    async fn list_pins(&self) -> Result<BoxStream<'static, Result<(Cid, PinMode)>>> {
        let pins: Vec<_> = self.up()?.pins.iter().map(|(cid, mode)| Ok((*cid, *mode))).collect();
        Ok(futures::stream::iter(pins).boxed())
    }

    async fn put_blocks(&self, blocks: Vec<Block>) -> Result<()> {
        let mut script = self.up()?;
        if script.full {
            return Err(Error::new(pinfold_base::Kind::Full, "the scripted IPFS node is full"));
        }
        script.blocks.extend(blocks.into_iter().map(|b| (b.cid, b.data)));
        Ok(())
    }

    async fn get_block(&self, cid: &Cid, _fetch: bool) -> Result<Bytes> {
        self.up()?.blocks.get(cid).cloned().ok_or_else(|| Error::not_found("no such block"))
    }

    async fn repo_stat(&self) -> Result<RepoStat> {
        drop(self.up()?);
        Ok(RepoStat { repo_size: 0, storage_max: 1 << 30, objects: None })
    }

    async fn gc(&self) -> Result<BoxStream<'static, Result<Cid>>> {
        drop(self.up()?);
        Ok(futures::stream::empty().boxed())
    }

    async fn swarm_peers(&self) -> Result<Vec<PeerId>> {
        drop(self.up()?);
        Ok(Vec::new())
    }

    async fn swarm_connect(&self, _address: &Multiaddr) -> Result<()> {
        self.up().map(|_| ())
    }

    async fn resolve(&self, path: &ContentPath) -> Result<Cid> {
        path.root_cid().ok_or_else(|| Error::invalid("not a CID"))
    }

    fn block_reader(&self, _fetch: bool) -> Result<Arc<dyn BlockGetter>> {
        Ok(Arc::new(self.clone()))
    }

    fn away(&self) -> Option<StoreUnavailable> {
        self.script().away.clone()
    }

    async fn close(&self) {}
}

#[async_trait]
impl BlockGetter for ScriptedNode {
    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        self.get_block(cid, false).await
    }
}
