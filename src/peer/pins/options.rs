//! The options of a pin request.

use cid::Cid;
use libp2p::{Multiaddr, PeerId};
use pinfold_base::clock::Timestamp;
use pinfold_base::types::PinMode;
use pinfold_state::Pin;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Instant;

/// Options of a pin as a client gives them, before defaults and allocation.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PinOptions {
    pub name: String,
    pub mode: PinMode,
    /// 0: cluster default.
    pub replication_min: i32,
    /// 0: cluster default.
    pub replication_max: i32,
    /// An upload fails unless boards on this many machines have it.
    pub min_boards: u16,
    /// Bytes.
    pub shard_size: u64,
    /// The preferred holders.
    pub user_allocations: Vec<PeerId>,
    pub expire_at: Option<Timestamp>,
    /// The same moment by the monotonic clock, if the expiry was given as a duration.
    pub deadline: Option<Instant>,
    pub metadata: BTreeMap<String, String>,
    /// Copy options and allocations of this pin.
    pub pin_update: Option<Cid>,
    /// Where the content can be fetched from.
    pub origins: Vec<Multiaddr>,
    /// The options to keep from an existing pin.
    pub keep: KeptOptions,
    /// In a list, the CID of an added entry gets a pin of its own, and the entry stays as it is.
    pub spares_entries: bool,
    /// The list comes from a pinning service, so it must not publish anything that is private here.
    pub is_from_service: bool,
    /// The holders that a line names are enough for now, however few.
    pub accepts_fewer: bool,
    /// The caller has not chosen this CID or its public mark, so an [unchecked](super::unchecked) pin stays so.
    pub keeps_check: bool,
}

impl PinOptions {
    pub fn is_public(&self) -> bool {
        self.metadata.get(pinfold_base::types::PUBLIC_KEY).is_some_and(|word| word == "true")
    }

    /// Whether the client has chosen the name.
    pub fn is_named(&self) -> bool {
        !self.name.is_empty() && !self.keep.name
    }

    /// The options of an existing pin.
    pub fn of(pin: Pin) -> PinOptions {
        let Pin {
            name,
            mode,
            replication_min,
            replication_max,
            shard_size,
            expire_at,
            metadata,
            origins,
            // These are not carried over.
            cid: _,
            kind: _,
            allocations: _,
            pin_update: _,
            reference: _,
            timestamp: _,
            requests: _,
            only_requested: _,
        } = pin;
        PinOptions {
            name,
            mode,
            replication_min,
            replication_max,
            shard_size,
            min_boards: 0,
            spares_entries: false,
            is_from_service: false,
            accepts_fewer: false,
            keeps_check: false,
            user_allocations: Vec::new(),
            expire_at: (!expire_at.is_zero()).then_some(expire_at),
            deadline: None,
            metadata,
            pin_update: None,
            origins,
            keep: KeptOptions::default(),
        }
    }

    /// Applies the options to a new pin, except those that depend on the cluster's state.
    pub(crate) fn describe(&self, pin: &mut Pin) {
        let PinOptions {
            name,
            mode,
            shard_size,
            expire_at,
            metadata,
            origins,
            replication_min: _,
            replication_max: _,
            deadline: _,
            min_boards: _,
            user_allocations: _,
            pin_update: _,
            keep: _,
            spares_entries: _,
            is_from_service: _,
            accepts_fewer: _,
            keeps_check: _,
        } = self;
        pin.name.clone_from(name);
        pin.mode = *mode;
        pin.shard_size = *shard_size;
        pin.expire_at = expire_at.unwrap_or(Timestamp::ZERO);
        pin.metadata.clone_from(metadata);
        pin.origins = origins.iter().take(Pin::USED_ORIGINS).cloned().collect();
    }
}

/// Which options an existing pin keeps because the request left them unset. The default keeps none, as in
/// ipfs-cluster. It is sent between peers, so a new field needs a new RPC name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptOptions {
    pub name: bool,
    pub mode: bool,
    pub replication_min: bool,
    pub replication_max: bool,
    /// Ignored: pinning without an expiry means keeping for good. Boards on 0.7 expect the field at this
    /// position.
    pub expiry: bool,
    /// Entries whose keys are not given.
    pub metadata: bool,
    pub origins: bool,
    pub shard_size: bool,
}
