//! Chooses which holders stay when a pin's number of copies is lowered: those that really have it.
//!
//! The shared state says who should hold a pin, not who does. So the holders are asked first: dropping the
//! good copies and keeping a failed one could lose the content. They are asked once, with a short timeout,
//! and one that does not answer counts as not having it.

use super::PlacementService;
use crate::pins::status::STATUS_ONE;
use libp2p::PeerId;
use pinfold_base::runtime::boxed;
use pinfold_state::Pin;
use pinfold_tracker::{StatusRow, TrackerStatus};
use std::time::Duration;

/// How long a holder may take to say whether it has a pin.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

impl PlacementService {
    /// A pin's current holders, those with a copy first, given that at most `max` (-1: all) may stay. For a
    /// pin that is everywhere, only those with a copy, or none if any choice will do.
    #[boxed]
    pub async fn holders_to_keep(&self, pin: &Pin, max: i32) -> Vec<PeerId> {
        let everywhere = pin.replication_min < 0;
        let named = if everywhere { self.local.holder_ids() } else { pin.allocations.clone() };
        let most = usize::try_from(max).unwrap_or(usize::MAX);
        if named.len() <= most {
            return pin.allocations.clone();
        }
        let key = pin.cid.to_bytes();
        let ask = STATUS_ONE.within(REPLY_TIMEOUT);
        let asked = named.iter().map(|peer| self.local.rpc.ask(*peer, &ask, &key));
        let rows = futures::future::join_all(asked).await;
        let has = |row: &pinfold_base::error::Result<StatusRow>| {
            row.as_ref().is_ok_and(|row| row.status == TrackerStatus::Pinned)
        };
        let (have, have_not): (Vec<_>, Vec<_>) = named.into_iter().zip(&rows).partition(|(_, row)| has(row));
        let peers = |list: Vec<(PeerId, _)>| list.into_iter().map(|(peer, _)| peer);
        match everywhere {
            // Every peer has a copy, so the allocator may choose freely.
            true if have.len() == rows.len() => Vec::new(),
            true => peers(have).collect(),
            false => peers(have).chain(peers(have_not)).collect(),
        }
    }
}
