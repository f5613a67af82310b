//! The plan: what one peer has to do about one CID. Pure.
//!
//! Three facts decide: the replicated pin (or none), whether this peer must hold it, and the local
//! [`TrackerRecord`] of what was last achieved. There is no other state: a pin that must be here and has no
//! record is *queued* by definition, so nothing is forgotten by a restart and a queue may overflow without
//! harm.

use super::TrackerStatus;
use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Kind, Result};
use pinfold_base::planted::{self, Bug};
use pinfold_ipfs::IpfsPin;
use pinfold_state::store::record;
use pinfold_state::{Pin, PinMode, PinType};
use serde::{Deserialize, Serialize};

/// Longest error text that is kept, bytes.
pub const MAX_ERROR_TEXT: usize = 1_000;

/// How the last attempt ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttemptOutcome {
    Recursive,
    /// IPFS holds only the root block.
    Direct,
    PinFailed,
    /// Unpinning failed (IPFS may still hold it).
    UnpinFailed,
    /// A comparison found that IPFS no longer has the pin.
    Missing,
    /// IPFS has the pin, but a block of it is damaged or missing.
    Damaged,
    /// A pin request is about to be sent to IPFS, or was sent with an unknown outcome.
    Intended,
}

/// What this peer last achieved for a CID; kept in [`pinfold_state::store::Table::Local`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrackerRecord {
    pub achieved: AttemptOutcome,
    pub at: Timestamp,
    /// Attempts since the last success.
    pub attempts: u32,
    pub error: String,
}

/// Format version of an encoded [`TrackerRecord`] up to pinfold 0.2.
const PLAIN: u8 = 1;
/// The format with a trailing checksum, needed because the state digest does not cover local rows.
const SUMMED: u8 = 2;

impl TrackerRecord {
    pub fn pinned(mode: PinMode, at: Timestamp) -> Self {
        let achieved =
            if mode == PinMode::Direct { AttemptOutcome::Direct } else { AttemptOutcome::Recursive };
        TrackerRecord { achieved, at, attempts: 0, error: String::new() }
    }

    /// A failure; the text is cut to [`MAX_ERROR_TEXT`].
    pub fn failed(achieved: AttemptOutcome, at: Timestamp, attempts: u32, error: &str) -> Self {
        let mut end = error.len().min(MAX_ERROR_TEXT);
        while !error.is_char_boundary(end) {
            end -= 1;
        }
        TrackerRecord { achieved, at, attempts, error: error[..end].to_string() }
    }

    /// Whether IPFS holds it, as far as we know.
    pub fn is_held(&self) -> bool {
        matches!(self.achieved, AttemptOutcome::Recursive | AttemptOutcome::Direct)
    }

    pub fn is_damaged(&self) -> bool {
        self.achieved == AttemptOutcome::Damaged
    }

    /// Whether the pin `state` in IPFS provides at least what the record claims.
    pub fn agrees(&self, state: IpfsPin) -> bool {
        match self.achieved {
            AttemptOutcome::Recursive => state == IpfsPin::Recursive,
            AttemptOutcome::Direct => state != IpfsPin::Unpinned,
            AttemptOutcome::PinFailed
            | AttemptOutcome::UnpinFailed
            | AttemptOutcome::Missing
            | AttemptOutcome::Damaged
            | AttemptOutcome::Intended => true,
        }
    }

    /// Encodes the record for storage under `key`.
    pub fn encode(&self, key: &[u8]) -> Vec<u8> {
        record::encode_summed(SUMMED, key, self)
    }

    /// Decodes the record stored under `key`.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Version`] for a newer format, [`pinfold_base::Kind::Corrupt`] for garbage.
    pub fn decode(key: &[u8], bytes: &[u8]) -> Result<Self> {
        record::decode_summed(PLAIN, SUMMED, key, bytes)
            .map_err(|fault| fault.into_error("a local tracker record", Kind::Corrupt))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Nothing,
    Pin,
    Unpin,
}

pub fn decide(pin: Option<&Pin>, me: &PeerId, record: Option<&TrackerRecord>) -> Action {
    let here = pin.is_some_and(|p| is_here(p, me));
    match (here, record) {
        (true, Some(r))
            if r.achieved == AttemptOutcome::Recursive
                && pin.is_some_and(|p| p.mode == PinMode::Recursive) =>
        {
            Action::Nothing
        }
        (true, Some(r))
            if r.achieved == AttemptOutcome::Direct && pin.is_some_and(|p| p.mode == PinMode::Direct) =>
        {
            Action::Nothing
        }
        (true, Some(r)) if r.is_damaged() && planted::is(Bug::DamageNotRepaired) => Action::Nothing,
        (true, _) => Action::Pin,
        // Only a CID with a record is unpinned, so pins made in IPFS by hand are left alone.
        (false, Some(_)) => Action::Unpin,
        (false, None) => Action::Nothing,
    }
}

/// Whether the pin `state` in IPFS already satisfies `mode`. A recursive pin satisfies a direct one and is
/// kept, because its owner may need it, unless the tracker made it itself.
pub fn covers(state: IpfsPin, mode: PinMode, record: Option<&TrackerRecord>) -> bool {
    match (mode, state) {
        _ if record.is_some_and(TrackerRecord::is_damaged) => false,
        (PinMode::Recursive, IpfsPin::Recursive) | (PinMode::Direct, IpfsPin::Direct) => true,
        (PinMode::Direct, IpfsPin::Recursive) => {
            record.is_none_or(|r| r.achieved != AttemptOutcome::Recursive)
        }
        (_, IpfsPin::Unpinned) | (PinMode::Recursive, IpfsPin::Direct) => false,
    }
}

/// What a comparison with IPFS changes in a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Correction {
    /// IPFS has less than the record says: somebody else unpinned it.
    Missing,
    /// IPFS has a pin that was recorded as failed or missing: it was pinned externally, or completed late.
    Held(PinMode),
    /// A pin that we failed to remove has since been removed externally.
    Gone,
}

/// The correction that a record needs, given the pin `state` in IPFS.
pub fn correct(
    pin: Option<&Pin>,
    me: &PeerId,
    record: Option<&TrackerRecord>,
    state: IpfsPin,
) -> Option<Correction> {
    let record = record?;
    if !record.agrees(state) {
        return Some(Correction::Missing);
    }
    match (pin.filter(|p| is_here(p, me)), record.achieved, state) {
        (Some(p), AttemptOutcome::PinFailed | AttemptOutcome::Missing, IpfsPin::Recursive)
            if p.mode == PinMode::Recursive =>
        {
            Some(Correction::Held(PinMode::Recursive))
        }
        (Some(p), AttemptOutcome::PinFailed | AttemptOutcome::Missing, IpfsPin::Direct)
            if p.mode == PinMode::Direct =>
        {
            Some(Correction::Held(PinMode::Direct))
        }
        (None, AttemptOutcome::UnpinFailed, IpfsPin::Unpinned) => Some(Correction::Gone),
        _ => None,
    }
}

/// Whether `me` must hold the content of this pin.
pub fn is_here(pin: &Pin, me: &PeerId) -> bool {
    pin.kind != PinType::Meta && pin.is_allocated_to(me)
}

/// The status to show when no operation is queued or running for the CID.
pub fn settled_status(pin: Option<&Pin>, me: &PeerId, record: Option<&TrackerRecord>) -> TrackerStatus {
    match (pin, record) {
        (None, Some(r)) if r.achieved == AttemptOutcome::UnpinFailed => TrackerStatus::UnpinError,
        (None, Some(_)) => TrackerStatus::UnpinQueued,
        (None, None) => TrackerStatus::Unpinned,
        (Some(p), _) if p.kind == PinType::Meta => TrackerStatus::Sharded,
        (Some(p), record) if !is_here(p, me) => match record {
            Some(r) if r.achieved == AttemptOutcome::UnpinFailed => TrackerStatus::UnpinError,
            _ => TrackerStatus::Remote,
        },
        (Some(_), None) => TrackerStatus::PinQueued,
        (Some(_), Some(r)) => match r.achieved {
            AttemptOutcome::PinFailed | AttemptOutcome::Damaged => TrackerStatus::PinError,
            AttemptOutcome::UnpinFailed | AttemptOutcome::Intended => TrackerStatus::PinQueued,
            AttemptOutcome::Missing => TrackerStatus::UnexpectedlyUnpinned,
            AttemptOutcome::Recursive | AttemptOutcome::Direct
                if decide(pin, me, record) == Action::Nothing =>
            {
                TrackerStatus::Pinned
            }
            AttemptOutcome::Recursive | AttemptOutcome::Direct => TrackerStatus::PinQueued,
        },
    }
}
