//! Chooses the holders of a pin, as a pure function of replication factors, current holders and metrics.
//!
//! The rules are ipfs-cluster's: holders that are alive stay, user allocations come first,
//! the rest is spread by the `allocate_by` metrics: a partitionable metric (a tag) groups the
//! candidates and the next copy goes to the group that has fewest; any other metric orders by weight, best
//! first. Before all metrics, copies go to different zones and machines ([`domain`]) where that is possible.
//! [`repin`] decides what moves when holders die, return or leave, [`rebalance`] what moves to even out load,
//! and [`guard`] whether a copy may be given up.
//!
//! # Invariants
//! The crate has no tasks, and reads no clock, network or state. The peer that proposes a pin gathers the
//! [`Candidate`]s and commits the result, so that every peer stores the same allocations.

pub mod domain;
pub mod guard;
pub mod rebalance;
pub mod repin;
#[cfg(test)]
mod scripts;
pub mod verification;

use domain::FailureDomain;
use libp2p::PeerId;
use pinfold_base::error::{Error, Result};
use std::collections::BTreeMap;

/// One metric of a candidate, in the order of `allocate_by`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WeightedMetric {
    /// For ordering: more is better.
    pub weight: i64,
    /// For grouping, when `partitionable`.
    pub value: String,
    /// Whether replicas are spread over the values (tags) instead of ordered by weight.
    pub partitionable: bool,
}

/// A live member that has every `allocate_by` metric.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub peer: PeerId,
    pub domain: FailureDomain,
    /// Its metrics, one per `allocate_by` name.
    pub metrics: Vec<WeightedMetric>,
}

/// The peers that may get a new pin, as seen from the one that allocates it.
#[derive(Clone, Debug, Default)]
pub struct CandidateSet {
    pub live: Vec<Candidate>,
    /// The first copy stays in this zone, so that an upload need not wait for the link between zones.
    pub own_zone: u64,
    /// Peers in zones that are cut off. They are used if too few are live, and fetch their copies when they
    /// return.
    pub away: Vec<Candidate>,
}

impl CandidateSet {
    /// The order in which a new pin's copies are placed; empty if all live peers are in our zone.
    fn own_zone_first(&self) -> Vec<PeerId> {
        if self.live.iter().all(|c| c.domain.zone == self.own_zone) {
            return Vec::new();
        }
        let near = Vec::from_iter(self.live.iter().filter(|c| c.domain.zone == self.own_zone));
        let first = rank(&near, &[]).first().copied();
        let (held, free): (Vec<_>, Vec<_>) = self.live.iter().partition(|c| Some(c.peer) == first);
        first.into_iter().chain(rank(&free, &held)).collect()
    }
}

#[derive(Clone, Debug)]
pub struct AllocationRequest<'a> {
    /// Minimum number of copies. With both `min` and `max` at -1, the pin is held everywhere.
    pub min: i32,
    pub max: i32,
    /// Present holders, in stored order.
    pub current: &'a [PeerId],
    /// Holders the user asked for, best first.
    pub preferred: &'a [PeerId],
    pub candidates: &'a CandidateSet,
}

/// Validates replication factors as ipfs-cluster does.
pub fn check_factors(min: i32, max: i32) -> Result<()> {
    if min == 0 || max == 0 {
        return Err(Error::invalid("cluster.replication_factor_min and max must be set (not 0)"));
    }
    if min < -1 {
        return Err(Error::invalid(
            "cluster.replication_factor_min is invalid: use -1 (everywhere) or at least 1",
        ));
    }
    if max < -1 {
        return Err(Error::invalid(
            "cluster.replication_factor_max is invalid: use -1 (everywhere) or at least 1",
        ));
    }
    if (min == -1) != (max == -1) {
        return Err(Error::invalid(
            "cluster.replication_factor_min and max must be -1 when one of them is (everywhere is all or nothing)",
        ));
    }
    if min > max {
        return Err(Error::invalid("cluster.replication_factor_min is larger than max"));
    }
    Ok(())
}

/// Chooses the holders. Empty means everywhere.
///
/// # Errors
/// [`pinfold_base::Kind::Unavailable`] `not enough peers to allocate CID…` with the counts.
pub fn allocate(request: &AllocationRequest<'_>) -> Result<Vec<PeerId>> {
    check_factors(request.min, request.max)?;
    if request.min < 0 {
        return Ok(Vec::new());
    }
    let (min, max) = (request.min as usize, request.max as usize);
    let CandidateSet { live, away, .. } = request.candidates;
    let mut candidates = Vec::from_iter(live);
    let mut preferred = request.preferred.to_vec();
    if request.current.is_empty() && preferred.is_empty() {
        preferred = request.candidates.own_zone_first();
    }
    if (1..min).contains(&live.len()) {
        preferred.extend(live.iter().map(|c| c.peer));
        candidates.extend(away);
    }
    let alive: Vec<PeerId> =
        request.current.iter().filter(|p| candidates.iter().any(|c| c.peer == **p)).copied().collect();
    if alive.len() >= min {
        // Enough holders are alive, so nothing moves. A dead holder stays listed while `max` allows, so that
        // its return costs nothing. Surplus holders are dropped from the end, dead ones first.
        let mut kept = request.current.to_vec();
        while kept.len() > max {
            let dead = kept.iter().rposition(|p| !alive.contains(p));
            kept.remove(dead.unwrap_or(kept.len() - 1));
        }
        return Ok(kept);
    }
    let free: Vec<&Candidate> = candidates.iter().copied().filter(|c| !alive.contains(&c.peer)).collect();
    let (needed, wanted) = (min - alive.len(), max - alive.len());
    if free.len() < needed {
        return Err(Error::unavailable(format!(
            "not enough peers to allocate CID. Needed at least: {needed}. Wanted at most: {wanted}. Available candidates: {}. See logs for more info.",
            free.len()
        )));
    }
    let mut chosen = alive;
    for peer in preferred {
        if free.iter().any(|c| c.peer == peer) && !chosen.contains(&peer) {
            chosen.push(peer);
        }
    }
    let (holding, free): (Vec<_>, Vec<_>) = candidates.into_iter().partition(|c| chosen.contains(&c.peer));
    chosen.extend(rank(&free, &holding));
    chosen.truncate(max);
    Ok(chosen)
}

/// Orders candidates for further copies, given the holders in `held`: new zones first, then the machines with
/// the fewest copies, then by the metrics. A tag forms groups, within which the next metric decides.
pub fn rank(candidates: &[&Candidate], held: &[&Candidate]) -> Vec<PeerId> {
    let domains = || candidates.iter().chain(held).map(|c| c.domain);
    let machines = domain::machines(domains());
    if machines == 1 || machines == candidates.len() + held.len() && domain::zones(domains()) == 1 {
        return balanced(candidates, held, 0);
    }
    let mut rest = candidates.to_vec();
    let mut held = held.to_vec();
    let mut order = Vec::with_capacity(rest.len());
    loop {
        let copies = |c: &Candidate| c.domain.overlap(&held);
        let fewest = rest.iter().map(|c| copies(c)).min();
        let open: Vec<&Candidate> = rest.iter().copied().filter(|c| Some(copies(c)) == fewest).collect();
        let best = balanced(&open, &held, 0).first().copied();
        let Some(next) = rest.iter().position(|c| Some(c.peer) == best) else { return order };
        order.push(rest[next].peer);
        held.push(rest.remove(next));
    }
}

fn balanced(candidates: &[&Candidate], held: &[&Candidate], level: usize) -> Vec<PeerId> {
    let Some(first) = candidates.first() else { return Vec::new() };
    let Some(metric) = first.metrics.get(level) else {
        let mut peers: Vec<PeerId> = candidates.iter().map(|c| c.peer).collect();
        peers.sort_unstable();
        return peers;
    };
    if !metric.partitionable {
        let mut sorted: Vec<&&Candidate> = candidates.iter().collect();
        let weight = |c: &Candidate| c.metrics.get(level).map_or(i64::MIN, |m| m.weight);
        sorted.sort_by(|a, b| weight(b).cmp(&weight(a)).then_with(|| a.peer.cmp(&b.peer)));
        return sorted.into_iter().map(|c| c.peer).collect();
    }
    // Group by value. The group with the fewest copies is next, and the next weighted metric breaks ties.
    // Without existing copies, this is a round-robin.
    let value = |c: &Candidate| c.metrics.get(level).map_or(String::new(), |m| m.value.clone());
    let mut groups: BTreeMap<String, Vec<&Candidate>> = BTreeMap::new();
    for c in candidates {
        groups.entry(value(c)).or_default().push(c);
    }
    struct Group {
        copies: usize,
        weight: i128,
        peers: std::collections::VecDeque<PeerId>,
    }
    let mut groups: Vec<Group> = groups
        .into_iter()
        .map(|(name, members)| {
            let weight = members
                .iter()
                .flat_map(|c| c.metrics.iter().skip(level + 1).find(|m| !m.partitionable))
                .map(|m| i128::from(m.weight))
                .sum();
            let inside: Vec<&Candidate> = held.iter().filter(|c| value(c) == name).copied().collect();
            let peers = balanced(&members, &inside, level + 1).into();
            Group { copies: inside.len(), weight, peers }
        })
        .collect();
    // Stable: equal weights stay in the order of the values.
    groups.sort_by_key(|g| std::cmp::Reverse(g.weight));
    let mut order = Vec::with_capacity(candidates.len());
    while let Some(next) = groups.iter_mut().filter(|g| !g.peers.is_empty()).min_by_key(|g| g.copies) {
        next.copies += 1;
        order.extend(next.peers.pop_front());
    }
    order
}
