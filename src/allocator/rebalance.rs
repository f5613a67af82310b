//! Which copies move so that the peers are filled evenly. Pure.
//!
//! Allocation only affects new pins, so a board that joins later gets none of the old ones. The
//! [`RebalancePlanner`] visits each pin and picks a copy to move, to approximate a fresh allocation: a pin's
//! copies cover as many groups (zones, machines, tags) as possible, and subject to that, each peer holds
//! copies in proportion to its capacity. It counts copies, which the replicated state knows exactly, because
//! measured space lags until garbage is collected. A second run therefore moves nothing.
//!
//! A copy moves only if that widens the pin's spread, or keeps the spread and goes from a peer above its
//! share to one below. The shares may be unattainable, since a peer holds at most one copy of a pin and tags
//! constrain placement; a second round then evens out the rest between pairs of peers. Memory use is one row
//! per peer.

use super::domain::Spread;
use super::Candidate;
use libp2p::PeerId;

/// A peer that takes part.
#[derive(Clone, Debug)]
pub struct PeerCapacity {
    /// The peer and its metrics, including tags.
    pub candidate: Candidate,
    /// Its capacity, in the same unit for all peers; 0 counts as 1.
    pub capacity: u64,
    pub copies: u64,
}

/// A planned move of one copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyMove {
    pub from: PeerId,
    pub to: PeerId,
}

#[derive(Clone, Debug)]
pub struct RebalancePlanner {
    slots: Vec<PeerCapacity>,
    /// How many copies each slot should have; `None` in the second round.
    shares: Option<Vec<u64>>,
}

impl RebalancePlanner {
    /// `pins` is the total number of pins. Holders that are not in `slots` keep their copies.
    pub fn new(slots: Vec<PeerCapacity>, pins: u64) -> Self {
        let shares = Some(shares(&slots, pins));
        RebalancePlanner { slots, shares }
    }

    /// Call this after considering all pins. Returns whether they need another round.
    pub fn next_round(&mut self) -> bool {
        self.shares.take().is_some()
    }

    /// The peers with the numbers of copies they will have.
    pub fn slots(&self) -> &[PeerCapacity] {
        &self.slots
    }

    /// Which copy of a pin with these holders should move, if any; the copy counts as moved from then on.
    pub fn consider(&mut self, holders: &[PeerId]) -> Option<CopyMove> {
        let givers: Vec<usize> = self.indices(|s| holders.contains(&s.candidate.peer));
        let takers: Vec<usize> = self.indices(|s| !holders.contains(&s.candidate.peer));
        let now = self.spread(givers.iter().copied());
        let mut best: Option<(Spread, usize, usize)> = None;
        for giver in &givers {
            for taker in &takers {
                let after = givers.iter().map(|g| if g == giver { *taker } else { *g });
                let spread = self.spread(after);
                if spread < now || spread == now && !self.relieves(*giver, *taker) {
                    continue;
                }
                let better = match &best {
                    None => true,
                    Some((known, ..)) if spread != *known => spread > *known,
                    // Prefer the fullest giver, then the emptiest taker, then the lowest id.
                    Some((_, g, t)) => {
                        self.is_fuller(*giver, *g)
                            || !self.is_fuller(*g, *giver) && self.is_fuller(*t, *taker)
                    }
                };
                if better {
                    best = Some((spread, *giver, *taker));
                }
            }
        }
        let (_, giver, taker) = best?;
        self.slots[giver].copies -= 1;
        self.slots[taker].copies += 1;
        Some(CopyMove { from: self.slots[giver].candidate.peer, to: self.slots[taker].candidate.peer })
    }

    fn indices(&self, of: impl Fn(&PeerCapacity) -> bool) -> Vec<usize> {
        let mut found: Vec<usize> = (0..self.slots.len()).filter(|i| of(&self.slots[*i])).collect();
        found.sort_by_key(|i| self.slots[*i].candidate.peer);
        found
    }

    fn spread(&self, peers: impl Iterator<Item = usize> + Clone) -> Spread {
        Spread::of(peers.map(|i| &self.slots[i].candidate))
    }

    /// Whether a move improves the balance. In the first round, the giver must be above its share and the
    /// taker below. In the second, the giver must still be at least as full as the taker after the move.
    fn relieves(&self, giver: usize, taker: usize) -> bool {
        let (g, t) = (&self.slots[giver], &self.slots[taker]);
        if let Some(shares) = &self.shares {
            return g.copies > shares[giver] && t.copies < shares[taker];
        }
        let lighter = u128::from(g.copies.saturating_sub(1)) * u128::from(t.capacity.max(1));
        let heavier = (u128::from(t.copies) + 1) * u128::from(g.capacity.max(1));
        lighter >= heavier
    }

    fn is_fuller(&self, one: usize, other: usize) -> bool {
        let (a, b) = (&self.slots[one], &self.slots[other]);
        u128::from(a.copies) * u128::from(b.capacity.max(1))
            > u128::from(b.copies) * u128::from(a.capacity.max(1))
    }
}

/// Each slot's target number of copies: proportional to its capacity, and at most one per pin. Rounding ties
/// go to the slot that already has more.
fn shares(slots: &[PeerCapacity], pins: u64) -> Vec<u64> {
    let mut left: u128 = slots.iter().map(|s| u128::from(s.copies)).sum();
    let mut shares = vec![0u64; slots.len()];
    let mut open: Vec<usize> = (0..slots.len()).collect();
    // Cap slots at one copy per pin, and divide the rest among the others.
    loop {
        let capacity = |i: &usize| u128::from(slots[*i].capacity.max(1));
        let all: u128 = open.iter().map(capacity).sum();
        let full: Vec<usize> =
            open.iter().filter(|i| left * capacity(i) > u128::from(pins) * all).copied().collect();
        if full.is_empty() {
            let mut rests: Vec<(u128, usize)> = Vec::new();
            let mut given = 0;
            for i in &open {
                let part = left * capacity(i);
                // At most `pins`, because `full` is empty.
                shares[*i] = (part / all) as u64;
                given += part / all;
                rests.push((part % all, *i));
            }
            rests
                .sort_by_key(|(rest, i)| (std::cmp::Reverse(*rest), std::cmp::Reverse(slots[*i].copies), *i));
            for (_, i) in rests.iter().take((left - given) as usize) {
                shares[*i] += 1;
            }
            return shares;
        }
        for i in full {
            shares[i] = pins;
            left = left.saturating_sub(u128::from(pins));
            open.retain(|o| *o != i);
        }
    }
}
