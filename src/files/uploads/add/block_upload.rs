//! How all new content enters the cluster: choose its holders, send them the blocks, and wait until enough
//! have them.

use super::fanout::{AckPolicy, BlockFanout, Board, FarHolder, Holder, SpareHolder};
use super::holder::{confirm_stored, store_locally, store_remotely, PendingCommit};
use super::AddOptions;
use crate::FileService;
use cid::Cid;
use libp2p::PeerId;
use pinfold_allocator as allocator;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_ipfs::unixfs::BlockSink;
use pinfold_peer::pins::options::PinOptions;
use pinfold_state::Pin;
use std::sync::Arc;

pub struct BlockUpload {
    service: Arc<FileService>,
    options: Box<PinOptions>,
    holders: Vec<PeerId>,
    /// Empty for a pin on every board.
    allocations: Vec<PeerId>,
    fanout: Box<BlockFanout>,
}

impl BlockUpload {
    #[boxed]
    pub async fn begin(service: &Arc<FileService>, options: PinOptions) -> Result<BlockUpload> {
        let (holders, allocations) = service.holders(&options, false).await?;
        let fanout = Box::new(service.fanout(&holders, &allocations, service.needs(&options))?);
        Ok(BlockUpload { service: service.clone(), options: Box::new(options), holders, allocations, fanout })
    }

    /// Like `begin`, but `add` may also keep the blocks on this peer, leave them unpinned, or only hash them.
    pub(super) async fn for_add(service: &Arc<FileService>, add: &AddOptions) -> Result<BlockUpload> {
        let options = Box::new(add.pin.clone());
        let (holders, allocations) =
            if add.only_hash { Default::default() } else { service.holders(&options, add.local).await? };
        let needs = AckPolicy { all: add.no_pin, ..service.needs(&options) };
        let fanout = if add.only_hash {
            BlockFanout::nowhere()
        } else if add.local {
            service.fanout(&holders, &[], AckPolicy { wanted: 1, ..needs })?
        } else {
            service.fanout(&holders, &allocations, needs)?
        };
        Ok(BlockUpload { service: service.clone(), options, holders, allocations, fanout: Box::new(fanout) })
    }

    /// Starts an upload of blocks that this peer has stored, and that the caller protects there.
    pub(super) async fn from_here(service: &Arc<FileService>, options: PinOptions) -> Result<BlockUpload> {
        let (holders, allocations) = service.holders(&options, false).await?;
        let needs = AckPolicy { is_stored_here: true, ..service.needs(&options) };
        let fanout = Box::new(service.fanout(&holders, &allocations, needs)?);
        Ok(BlockUpload { service: service.clone(), options: Box::new(options), holders, allocations, fanout })
    }

    /// Starts an upload that goes only to the holders of an existing pin.
    pub fn beside(service: &Arc<FileService>, pin: &Pin) -> Result<BlockUpload> {
        let mut holders = service.metrics.alive();
        holders.retain(|peer| pin.is_allocated_to(peer));
        let options = Box::new(PinOptions::of(pin.clone()));
        let fanout = Box::new(service.fanout(&holders, &[], service.needs(&options))?);
        Ok(BlockUpload {
            service: service.clone(),
            options,
            holders,
            allocations: pin.allocations.clone(),
            fanout,
        })
    }

    pub fn sink(&mut self) -> &mut dyn BlockSink {
        &mut *self.fanout
    }

    pub(super) fn holders(&self) -> Vec<String> {
        self.holders.iter().map(ToString::to_string).collect()
    }

    /// Waits until the blocks are durable. The returned guard protects them until their pins are committed.
    pub(super) async fn flush(&mut self) -> Result<PendingCommit> {
        let stored = Box::pin(std::mem::replace(&mut *self.fanout, BlockFanout::nowhere()).finish()).await?;
        let planned = self.allocations.clone();
        stored.correct(&mut self.allocations);
        if self.allocations != planned {
            self.holders.clone_from(&self.allocations);
        }
        Ok(PendingCommit::new(&self.service, stored))
    }

    /// The pin of a root whose blocks have been flushed.
    pub(super) fn pin(&self, root: Cid) -> Result<Pin> {
        Ok(Pin { allocations: self.allocations.clone(), ..self.service.pins.described(root, &self.options)? })
    }

    /// Flushes the blocks and returns the pin of their single root.
    #[boxed]
    pub async fn finish(mut self, root: Cid) -> Result<(Pin, PendingCommit)> {
        let committing = self.flush().await?;
        Ok((self.pin(root)?, committing))
    }
}

impl FileService {
    /// Returns the peers that get the blocks, and the pin's allocations (empty means every board).
    pub(crate) async fn holders(
        &self,
        options: &PinOptions,
        local: bool,
    ) -> Result<(Vec<PeerId>, Vec<PeerId>)> {
        let (min, max) = self.pins.factors(options)?;
        self.metrics.until_settled(min).await;
        let mut pin = Pin::new(Cid::default(), Timestamp::now());
        (pin.replication_min, pin.replication_max) = (min, max);
        let me = self.local.me;
        let stays_here = local && options.user_allocations.is_empty();
        let preferred = if stays_here { &[me][..] } else { &options.user_allocations };
        let mut allocations = self.metrics.allocate(&pin, &[], preferred)?;
        if stays_here && !allocations.is_empty() && !allocations.contains(&me) {
            // The blocks will be on this peer, even if it is no candidate.
            allocations.pop();
            allocations.push(me);
        }
        let mut holders = if local {
            vec![me]
        } else if allocations.is_empty() {
            self.metrics.alive()
        } else {
            allocations.clone()
        };
        holders.sort_unstable();
        Ok((holders, allocations))
    }

    /// Starts sending blocks to these holders. Spares can replace them unless `allocations` is empty.
    fn fanout(
        self: &Arc<Self>,
        holders: &[PeerId],
        allocations: &[PeerId],
        needs: AckPolicy,
    ) -> Result<BlockFanout> {
        let mut spares = Vec::new();
        if !allocations.is_empty() {
            let candidates = self.metrics.candidates();
            let (held, free): (Vec<_>, Vec<_>) =
                candidates.iter().partition(|candidate| holders.contains(&candidate.peer));
            spares = allocator::rank(&free, &held);
        }
        let domain = self.metrics.domains();
        let board = |peer: &PeerId| Board {
            peer: *peer,
            domain: domain(peer),
            is_drained: self.placement.is_drained(peer),
        };
        needs.check(&holders.iter().chain(&spares).map(board).collect::<Vec<_>>())?;
        let spare = |board: Board| -> SpareHolder {
            let service = self.clone();
            Box::new(move || service.holder(board, false))
        };
        let distant = |board: Board| -> FarHolder {
            let service = self.clone();
            Box::new(move |fetches| service.holder(board, fetches))
        };
        let zone = domain(&self.local.me).zone;
        let by_zone = |peers: &[PeerId]| -> (Vec<_>, Vec<_>) {
            peers.iter().map(board).partition(|board| board.domain.zone == zone)
        };
        let ((mut near, far), (near_spares, far_spares)) = (by_zone(holders), by_zone(&spares));
        // A full board fails only in the middle of an upload, when it is too late to turn to another zone.
        near.retain(|board| far.is_empty() || !self.metrics.is_full(&board.peer));
        let start = |board: Board| {
            if needs.is_stored_here && board.peer == self.local.me {
                Holder::start(board, confirm_stored)
            } else {
                self.holder(board, false)
            }
        };
        let near = near.into_iter().map(start).collect();
        let fanout = BlockFanout::new(needs, near, near_spares.into_iter().map(spare).collect());
        let metrics = self.metrics.clone();
        let fanout = fanout.with_fetch_check(Box::new(move |peer, bytes| metrics.can_take(peer, bytes)));
        Ok(fanout.with_far(far.iter().copied().chain(far_spares).map(distant).collect(), &far))
    }

    fn holder(self: &Arc<Self>, board: Board, fetches: bool) -> Holder {
        let service = self.clone();
        // Bypass RPC for this peer, which saves two copies of every byte.
        if board.peer == self.local.me {
            return Holder::start(board, |batches, accept| store_locally(service, batches, accept));
        }
        Holder::start(board, |batches, accept| store_remotely(service, board.peer, fetches, batches, accept))
    }

    pub(super) fn needs(&self, options: &PinOptions) -> AckPolicy {
        let (fewest, _) = self.pins.factors_or_defaults(options);
        let wanted = usize::try_from(fewest).unwrap_or_else(|_| self.local.holder_ids().len());
        AckPolicy { wanted, min: options.min_boards.into(), ..AckPolicy::default() }
    }
}
