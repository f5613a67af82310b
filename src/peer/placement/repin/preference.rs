//! Which holders should keep a pin whose number of copies is lowered: those that the user named, or that the
//! response listed.
//!
//! The pin's record has no place for that preference, so the leader is told, and remembers it until it has
//! trimmed the pin. A preference that is lost with the leader costs no copy: those with the most free space
//! stay instead.

use crate::placement::PlacementService;
use crate::rpc::{cid_of, Handlers};
use cid::Cid;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_net::rpc::Method;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Since 0.12.
const PREFER: Method<PreferredHolders, ()> = Method::of_holders("cluster.prefer", Duration::from_secs(3));
const FORMAT: u8 = 1;
/// Most preferences that are remembered.
const MAX_PREFERENCES: usize = 4_096;

#[derive(Serialize, Deserialize)]
struct PreferredHolders {
    format: u8,
    cid: Vec<u8>,
    peers: Vec<Vec<u8>>,
}

#[derive(Default)]
pub(super) struct Preferences(Mutex<BTreeMap<Cid, Vec<PeerId>>>);

impl Preferences {
    pub(super) fn of(&self, cid: &Cid) -> Vec<PeerId> {
        self.0.lock().get(cid).cloned().unwrap_or_default()
    }

    pub(super) fn forget(&self, cid: &Cid) {
        self.0.lock().remove(cid);
    }
}

impl PlacementService {
    /// Tells the leader who should keep a pin, before the change that gives it too many holders is proposed.
    #[boxed]
    pub(crate) async fn prefer_holders(&self, cid: &Cid, peers: &[PeerId]) {
        let Some(leader) = self.local.consensus.leader().filter(|_| !peers.is_empty()) else { return };
        let preferred = PreferredHolders {
            format: FORMAT,
            cid: cid.to_bytes(),
            peers: peers.iter().map(|peer| peer.to_bytes()).collect(),
        };
        if let Err(error) = Box::pin(self.local.rpc.ask(leader.peer_id, &PREFER, &preferred)).await {
            log::debug!(target: "cluster", "the leader does not know who should keep {cid}: {error}");
        }
    }
}

pub(super) fn answers(calls: &Handlers<'_, PlacementService>) {
    calls.one(&PREFER, |service, _, preferred| Box::pin(async move { remember(service, &preferred) }));
}

fn remember(service: &PlacementService, preferred: &PreferredHolders) -> Result<()> {
    if preferred.format != FORMAT {
        return Err(Error::invalid(format!("a request has format {}, not {FORMAT}", preferred.format)));
    }
    let cid = cid_of(&preferred.cid)?;
    let members = service.local.holder_ids();
    let named = preferred.peers.iter().filter_map(|peer| PeerId::from_bytes(peer).ok());
    let peers = named.filter(|peer| members.contains(peer)).take(members.len()).collect();
    let mut by_cid = service.repin.preferences.0.lock();
    if by_cid.len() >= MAX_PREFERENCES {
        by_cid.pop_first();
    }
    by_cid.insert(cid, peers);
    Ok(())
}
