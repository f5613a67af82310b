//! Moving pins between holders: the command's data and its encoding.
//!
//! Failover, drain and rebalancing all decide on a slightly stale state. A [`Reallocation`] is therefore a
//! compare-and-set on the allocations: it never overwrites a newer change by a user, takes effect once if it
//! is proposed twice, and does nothing if the pin is gone. The rest of the pin, including its timestamp, is
//! unchanged.
//!
//! The encoding lists each peer once per command and refers to it by index, because a thousand moves mention
//! the same handful of peers. A move takes about 45 bytes instead of 300.

use super::codec::{check_cid, to_cid, to_peer, MAX_ALLOCATIONS};
use crate::store::record::Blob;
use cid::Cid;
use libp2p::PeerId;
use pinfold_base::error::{Error, Result};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Most peer references in one command: a thousand moves between fifty holders each. This bounds the memory
/// for decoding, since a reference is one byte in the log but a whole peer id in memory.
pub const MAX_MENTIONS: usize = 100_000;

/// Replaces the holders of one pin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reallocation {
    pub cid: Cid,
    /// The expected allocations. If they have changed, the move is skipped.
    pub from: Vec<PeerId>,
    /// The new allocations. Never empty, which would leave the pin without a holder.
    pub to: Vec<PeerId>,
}

impl Reallocation {
    /// Whether the move is within the limits and makes sense.
    pub fn check(&self) -> Result<()> {
        check_cid(&self.cid)?;
        if self.to.is_empty() || self.to.len() > MAX_ALLOCATIONS || self.from.len() > MAX_ALLOCATIONS {
            return Err(Error::invalid(format!(
                "pin {} cannot be moved from {} to {} peers; 1 to {MAX_ALLOCATIONS} can hold a pin",
                self.cid,
                self.from.len(),
                self.to.len()
            )));
        }
        if self.to.iter().collect::<BTreeSet<_>>().len() != self.to.len() {
            return Err(Error::invalid(format!("pin {} cannot be moved to one peer twice", self.cid)));
        }
        Ok(())
    }
}

pub(super) fn check_mentions(mentions: usize) -> Result<()> {
    if mentions > MAX_MENTIONS {
        return Err(Error::invalid(format!(
            "a batch of moves mentions {mentions} holders; {MAX_MENTIONS} are allowed in one command"
        )));
    }
    Ok(())
}

#[derive(Serialize, Deserialize)]
pub(super) struct MovesV2<'a> {
    /// All referenced peers, in order of first use.
    #[serde(borrow)]
    peers: Vec<Blob<'a>>,
    moves: Vec<MoveV2<'a>>,
}

#[derive(Serialize, Deserialize)]
struct MoveV2<'a> {
    #[serde(borrow)]
    cid: Blob<'a>,
    from: Vec<u32>,
    to: Vec<u32>,
}

impl MovesV2<'_> {
    pub(super) fn of(moves: &[Reallocation]) -> Self {
        let (mut peers, mut numbers) = (Vec::new(), BTreeMap::new());
        let mut number = |peer: &PeerId| {
            *numbers.entry(*peer).or_insert_with(|| {
                peers.push(Blob::from(peer.to_bytes()));
                peers.len() as u32 - 1
            })
        };
        let moves = moves
            .iter()
            .map(|m| MoveV2 {
                cid: m.cid.to_bytes().into(),
                from: m.from.iter().map(&mut number).collect(),
                to: m.to.iter().map(&mut number).collect(),
            })
            .collect();
        MovesV2 { peers, moves }
    }

    pub(super) fn into_moves(self) -> Result<Vec<Reallocation>> {
        check_mentions(self.moves.iter().map(|m| m.from.len() + m.to.len()).sum())?;
        let peers = self.peers.iter().map(|b| to_peer(&b.0)).collect::<Result<Vec<_>>>()?;
        let named = |numbers: Vec<u32>| {
            numbers
                .into_iter()
                .map(|n| {
                    peers.get(n as usize).copied().ok_or_else(|| {
                        Error::invalid(format!("a move names peer {n} of a list of {}", peers.len()))
                    })
                })
                .collect::<Result<Vec<_>>>()
        };
        self.moves
            .into_iter()
            .map(|m| {
                Ok(Reallocation {
                    cid: to_cid("the cid of a move", &m.cid.0)?,
                    from: named(m.from)?,
                    to: named(m.to)?,
                })
            })
            .collect()
    }
}
