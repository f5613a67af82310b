//! A pin: what is kept, how, where, and with which options.

use super::requests::{PinRequest, RequestId};
use super::tree::ReplicationFactors;
use cid::Cid;
use libp2p::{Multiaddr, PeerId};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::types::{type_name, PinJson, PinRequestJson, PIN_TYPES};
pub use pinfold_base::types::{PinMode, PinType};
use std::collections::BTreeMap;

/// A pin as replicated. Its JSON form is [`PinJson`].
#[derive(Clone, Debug, PartialEq)]
pub struct Pin {
    pub cid: Cid,
    pub kind: PinType,
    pub mode: PinMode,
    pub name: String,
    /// Fewest copies; -1 with `replication_max` -1 is everywhere. Never 0 once stored.
    pub replication_min: i32,
    pub replication_max: i32,
    /// Who holds it; empty for everywhere. In the order the allocator chose.
    pub allocations: Vec<PeerId>,
    pub metadata: BTreeMap<String, String>,
    /// When it ends; [`Timestamp::ZERO`] for never.
    pub expire_at: Timestamp,
    /// Addresses to fetch the content from; at most 10 are used.
    pub origins: Vec<Multiaddr>,
    /// The pin this one replaced.
    pub pin_update: Option<Cid>,
    /// Carried for compatibility (bytes).
    pub shard_size: u64,
    /// Carried for compatibility (shard types only).
    pub reference: Option<Cid>,
    /// When it was pinned, by the proposer's clock; stored in whole seconds.
    pub timestamp: Timestamp,
    /// Pinning-service requests, in order of arrival.
    pub requests: Vec<PinRequest>,
    /// Set if there is no plain pin: the record is removed once no request or tree entry needs it.
    pub only_requested: bool,
}

impl Pin {
    pub const USED_ORIGINS: usize = 10;

    /// A recursive, everywhere pin without any option, stamped with `timestamp`.
    pub fn new(cid: Cid, timestamp: Timestamp) -> Self {
        Pin {
            cid,
            kind: PinType::Data,
            mode: PinMode::Recursive,
            name: String::new(),
            replication_min: -1,
            replication_max: -1,
            allocations: Vec::new(),
            metadata: BTreeMap::new(),
            expire_at: Timestamp::ZERO,
            origins: Vec::new(),
            pin_update: None,
            shard_size: 0,
            reference: None,
            timestamp,
            requests: Vec::new(),
            only_requested: false,
        }
    }

    /// The pin's name, or its CID if it has none.
    #[must_use]
    pub fn label(&self) -> String {
        if self.name.is_empty() {
            self.cid.to_string()
        } else {
            self.name.clone()
        }
    }

    /// Whether it has expired and only waits to be removed.
    #[must_use]
    pub fn is_over(&self, now: Timestamp) -> bool {
        !self.expire_at.is_zero() && self.expire_at <= now
    }

    /// Whether the file tree is the only reason for it.
    pub fn is_only_filed(&self) -> bool {
        self.only_requested && self.requests.is_empty()
    }

    pub fn factors(&self) -> ReplicationFactors {
        ReplicationFactors(self.replication_min, self.replication_max)
    }

    /// Whether every member holds it.
    pub fn is_everywhere(&self) -> bool {
        self.replication_min < 0 && self.replication_max < 0
    }

    /// Whether `peer` must hold it.
    pub fn is_allocated_to(&self, peer: &PeerId) -> bool {
        self.is_everywhere() || self.allocations.contains(peer)
    }

    /// Whether there is no plain pin and all of its requests are replaced versions of a name.
    pub fn is_older_version(&self) -> bool {
        self.only_requested && !self.requests.is_empty() && self.requests.iter().all(PinRequest::is_replaced)
    }

    /// The creation time, for listings ordered by time. Plain pins store whole seconds, so the nanoseconds
    /// are derived from the CID to break ties.
    pub fn created(&self) -> Timestamp {
        let tail = self.cid.hash().digest().iter().rev().take(4);
        let nanos = tail.fold(0u32, |all, byte| all << 8 | u32::from(*byte)) % 1_000_000_000;
        // Imported pins may have no timestamp.
        Timestamp { secs: self.timestamp.secs.max(0), nanos }
    }

    /// The pin depth as ipfs-cluster defines it. A shard covers its block list and the listed blocks.
    pub fn max_depth(&self) -> i32 {
        match (self.mode, self.kind) {
            (PinMode::Direct, _) => 0,
            (PinMode::Recursive, PinType::Shard) => 1,
            (PinMode::Recursive, _) => -1,
        }
    }

    /// The JSON form for read requests.
    pub fn to_json(&self) -> PinJson {
        let Pin {
            cid,
            kind,
            mode,
            name,
            replication_min,
            replication_max,
            allocations,
            metadata,
            expire_at,
            origins,
            pin_update,
            shard_size,
            reference,
            timestamp,
            requests,
            only_requested,
        } = self;
        let is_direct = *mode == PinMode::Direct;
        PinJson {
            replication_factor_min: *replication_min,
            replication_factor_max: *replication_max,
            name: name.clone(),
            mode: if is_direct { "direct" } else { "recursive" }.into(),
            shard_size: *shard_size,
            user_allocations: None,
            expire_at: *expire_at,
            metadata: (!metadata.is_empty()).then(|| metadata.clone()),
            pin_update: pin_update.as_ref().map(ToString::to_string),
            origins: Some(origins.iter().map(ToString::to_string).collect()),
            cid: cid.to_string(),
            kind: type_name(*kind).into(),
            allocations: Some(allocations.iter().map(ToString::to_string).collect()),
            max_depth: self.max_depth(),
            reference: reference.as_ref().map(ToString::to_string),
            timestamp: *timestamp,
            requests: requests.iter().map(|request| self.request_json(request)).collect(),
            only_requested: *only_requested && !requests.is_empty(),
        }
    }

    fn request_json(&self, request: &PinRequest) -> PinRequestJson {
        PinRequestJson {
            requestid: RequestId { cid: self.cid, id: request.id }.to_string(),
            name: request.name.clone(),
            metadata: request.metadata.clone(),
            created: request.created,
            replaced: request.replaced,
        }
    }

    /// The JSON form in the response to a POST: when empty, `metadata` is `{}` and `origins` is `null`.
    pub fn to_posted_json(&self) -> PinJson {
        let mut json = self.to_json();
        json.metadata = Some(self.metadata.clone());
        if self.origins.is_empty() {
            json.origins = None;
        }
        json
    }

    /// A [replaced](super::replacement) pin becomes a plain one.
    pub fn from_json(json: &PinJson) -> Result<Pin> {
        let PinJson {
            replication_factor_min,
            replication_factor_max,
            name,
            mode,
            shard_size,
            user_allocations: _,
            expire_at,
            metadata,
            pin_update,
            origins,
            cid,
            kind,
            allocations,
            max_depth,
            reference,
            timestamp,
            requests,
            only_requested,
        } = json;
        let to_cid = |what: &str, text: &str| -> Result<Cid> {
            text.parse().map_err(|e| Error::invalid(format!("{what} \"{text}\" is not a CID: {e}")))
        };
        let cid = to_cid("cid", cid)?;
        let kind = match PIN_TYPES.iter().find(|(_, name)| *name == kind.as_str()) {
            Some((kind, _)) => *kind,
            None if kind.is_empty() => PinType::Data,
            None => {
                return Err(Error::invalid(format!(
                    "type \"{kind}\" is not one of pin, meta-pin, clusterdag-pin, shard-pin"
                )))
            }
        };
        let to_holder = |text: &String| {
            text.parse::<PeerId>()
                .map_err(|e| Error::invalid(format!("allocation \"{text}\" is not a peer id: {e}")))
        };
        let to_origin = |text: &String| {
            text.parse::<Multiaddr>()
                .map_err(|e| Error::invalid(format!("origin \"{text}\" is not an address: {e}")))
        };
        let to_request = |request: &PinRequestJson| {
            let PinRequestJson { requestid, name, metadata, created, replaced } = request;
            Ok::<_, Error>(PinRequest {
                id: requestid.parse::<RequestId>()?.id,
                name: name.clone(),
                metadata: metadata.clone(),
                created: *created,
                replaced: *replaced,
            })
        };
        Ok(Pin {
            cid,
            kind,
            mode: if mode == "direct" || *max_depth == 0 { PinMode::Direct } else { PinMode::Recursive },
            name: name.clone(),
            replication_min: *replication_factor_min,
            replication_max: *replication_factor_max,
            pin_update: pin_update.as_deref().map(|text| to_cid("pin_update", text)).transpose()?,
            reference: reference.as_deref().map(|text| to_cid("reference", text)).transpose()?,
            allocations: allocations.iter().flatten().map(to_holder).collect::<Result<_>>()?,
            metadata: metadata.clone().unwrap_or_default(),
            expire_at: *expire_at,
            origins: origins.iter().flatten().map(to_origin).collect::<Result<_>>()?,
            shard_size: *shard_size,
            timestamp: timestamp.trunc(),
            requests: requests.iter().map(to_request).collect::<Result<_>>()?,
            only_requested: *only_requested && !requests.is_empty(),
        }
        .without_replacements())
    }
}
