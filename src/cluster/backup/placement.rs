//! Which boards take restored content.
//!
//! A restore fills boards faster than they report their free space, so the usual allocation would send
//! everything to the one that was emptiest at the start. This module asks for their free space first, and
//! subtracts what it has sent since.

use super::{BackupService, StoredPart};
use libp2p::PeerId;
use pinfold_allocator::{allocate, AllocationRequest, CandidateSet};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_base::types::TrackerStatus;
use pinfold_state::Pin;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

const FREE_SPACE: &str = "freespace";
/// With less free space than this, a board may refuse a batch of blocks.
const NEARLY_FULL: u64 = 4 << 20;

/// Long enough for a disk to spin up.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct RestorePlacement {
    service: Arc<BackupService>,
    /// The free bytes of each board that reported them.
    free_bytes: HashMap<PeerId, u64>,
    /// The last choice for each pair of replication factors. Pins reuse it while they fit, so that small ones
    /// share their writes.
    chosen: HashMap<(i32, i32), Vec<PeerId>>,
}

pub(super) struct PinPlacement {
    /// The boards that get the blocks.
    pub(super) receivers: Vec<PeerId>,
    /// Whether they are fewer than the pin's minimum.
    pub(super) is_short: bool,
    pub(super) has_room: bool,
}

pub(super) fn no_room() -> Error {
    Error::full("no board has room for it: add a board or a larger disk, then restore again")
}

impl RestorePlacement {
    pub(super) async fn measure(service: &Arc<BackupService>) -> RestorePlacement {
        let stores = service.placement.stores().await.into_iter().filter(|store| store.limit > 0);
        let free_bytes = stores
            .filter_map(|store| Some((store.peer.parse().ok()?, store.limit.saturating_sub(store.used))));
        RestorePlacement {
            service: service.clone(),
            free_bytes: free_bytes.collect(),
            chosen: HashMap::new(),
        }
    }

    /// Whether any holder of the pin has space for more blocks.
    pub(super) fn has_room_for(&self, pin: &Pin) -> bool {
        let has_room =
            |peer: &PeerId| self.free_bytes.get(peer).is_none_or(|free_bytes| *free_bytes >= NEARLY_FULL);
        self.service
            .metrics
            .candidates()
            .iter()
            .any(|board| pin.is_allocated_to(&board.peer) && has_room(&board.peer))
    }

    /// Whether fewer than `min` boards can hold a copy.
    pub(super) fn lacks_boards(&self, min: i32) -> bool {
        usize::try_from(min).is_ok_and(|min| self.service.metrics.candidates().len() < min)
    }

    /// The holders of an existing pin that can accept blocks now; none means everywhere. `min` is the pin's
    /// minimum of copies after the restore.
    pub(super) async fn current(&self, pin: &Pin, min: i32, size: u64) -> Result<PinPlacement> {
        let candidates = self.service.metrics.candidates();
        let mut holders = pin.allocations.clone();
        holders.retain(|holder| candidates.iter().any(|candidate| candidate.peer == *holder));
        if holders.is_empty() && !pin.is_everywhere() {
            return Err(Error::unavailable(
                "the boards that hold it are off or full: start one, make room, or wait until others have \
                 taken over, then restore again",
            ));
        }
        let is_short = self.lacks_boards(min) || self.has_holder_without_room(pin, size).await?;
        Ok(PinPlacement { receivers: holders, is_short, has_room: true })
    }

    /// Whether a holder lacks both its copy and the space for it.
    #[boxed]
    async fn has_holder_without_room(&self, pin: &Pin, size: u64) -> Result<bool> {
        let small = self
            .free_bytes
            .iter()
            .filter(|(peer, free_bytes)| **free_bytes < size && pin.is_allocated_to(peer));
        let small = Vec::from_iter(small.map(|(peer, _)| peer.to_string()));
        if small.is_empty() {
            return Ok(false);
        }
        let boards = self.service.pins.status(&pin.cid, false).await?.peer_map;
        Ok(small
            .iter()
            .filter_map(|peer| boards.get(peer.as_str()))
            .any(|board| board.status != TrackerStatus::Pinned))
    }

    /// Places a new pin of about `size` bytes, on fewer boards than `min` if no more have room.
    pub(super) fn choose(&mut self, min: i32, max: i32, size: u64) -> Result<PinPlacement> {
        let fits = |peer: &PeerId| self.free_bytes.get(peer).is_none_or(|free_bytes| *free_bytes >= size);
        let receivers = match self.chosen.get(&(min, max)).filter(|last| last.iter().all(fits)) {
            Some(last) => last.clone(),
            None => {
                let mut candidates = self.candidates();
                let boards = candidates.live.len();
                // The size is an estimate, and a board may have most of the blocks already.
                if candidates.live.iter().any(|board| fits(&board.peer)) {
                    candidates.live.retain(|board| fits(&board.peer));
                }
                let available = i32::try_from(candidates.live.len()).unwrap_or(i32::MAX);
                let (least, most) = if min < 0 { (available, available) } else { (min.min(available), max) };
                let chosen = allocate(&AllocationRequest {
                    min: least,
                    max: most,
                    current: &[],
                    preferred: &[],
                    candidates: &candidates,
                })
                .map_err(|_| no_room())?;
                // A smaller pin may fit on more boards.
                if chosen.len() >= boards.min(usize::try_from(max).unwrap_or(boards)) {
                    self.chosen.insert((min, max), chosen.clone());
                }
                chosen
            }
        };
        let has_room = receivers.iter().all(fits);
        for (_, free_bytes) in
            self.free_bytes.iter_mut().filter(|(peer, _)| has_room && receivers.contains(peer))
        {
            *free_bytes = free_bytes.saturating_sub(size);
        }
        Ok(PinPlacement {
            is_short: receivers.len() < usize::try_from(min).unwrap_or(self.free_bytes.len()),
            has_room,
            receivers,
        })
    }

    /// Like [`RestorePlacement::choose`], but the boards that have a part need room only for the rest.
    #[boxed]
    pub(super) async fn choose_beside(
        &mut self,
        part: StoredPart,
        factors: (i32, i32),
        size: u64,
    ) -> Result<PinPlacement> {
        let (boards, before) =
            (self.service.placement.boards_with(&part.last.0, LOOKUP_TIMEOUT).await, self.free_bytes.clone());
        for (_, free_bytes) in self.free_bytes.iter_mut().filter(|(peer, _)| boards.contains(peer)) {
            *free_bytes = free_bytes.saturating_add(part.bytes);
        }
        self.chosen.clear();
        let placed = self.choose(factors.0, factors.1, size);
        self.free_bytes.iter_mut().for_each(|(peer, free_bytes)| *free_bytes = before[peer].min(*free_bytes));
        placed
    }

    fn candidates(&self) -> CandidateSet {
        // Every holder is sent the blocks, so none may be away.
        let mut candidates = CandidateSet { away: Vec::new(), ..self.service.metrics.candidate_set() };
        let local = &self.service.local;
        candidates
            .live
            .retain(|board| board.peer == local.me() || local.rpc.host().is_connected(&board.peer));
        let metric = self.service.local.settings.allocate_by.iter().position(|name| name == FREE_SPACE);
        for candidate in &mut candidates.live {
            if let Some((metric, free_bytes)) = metric.zip(self.free_bytes.get(&candidate.peer)) {
                candidate.metrics[metric].weight = i64::try_from(*free_bytes).unwrap_or(i64::MAX);
            }
        }
        candidates
    }
}
