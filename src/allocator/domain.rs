//! Failure domains: what can be lost together, and how widely a set of copies is spread. Pure.

use super::Candidate;
use std::collections::BTreeSet;

/// Where a peer runs. Both numbers are opaque ids, and machines in different zones are always distinct.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailureDomain {
    pub zone: u64,
    pub machine: u64,
}

fn distinct<T: Ord>(values: impl IntoIterator<Item = T>) -> usize {
    BTreeSet::from_iter(values).len()
}

pub fn machines(domains: impl IntoIterator<Item = FailureDomain>) -> usize {
    distinct(domains)
}

pub fn zones(domains: impl IntoIterator<Item = FailureDomain>) -> usize {
    distinct(domains.into_iter().map(|domain| domain.zone))
}

impl FailureDomain {
    /// How much a copy here would overlap with the failure domains of `copies`. Lower is better.
    pub(crate) fn overlap(self, copies: &[&Candidate]) -> impl Ord {
        let in_zone = copies.iter().filter(|copy| copy.domain.zone == self.zone).count();
        (in_zone > 0, copies.iter().filter(|copy| copy.domain == self).count(), in_zone)
    }

    /// Whether this whole zone is unreachable while another is up. A broken link is then more likely than
    /// dead boards.
    pub fn is_cut_off(self, live: &[FailureDomain]) -> bool {
        !live.is_empty() && live.iter().all(|other| other.zone != self.zone)
    }
}

/// How many zones, machines and groups a set of copies covers. Greater is safer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Spread {
    pub zones: usize,
    machines: usize,
    /// By the first tag, by the first two together, and so on.
    groups: Vec<usize>,
}

impl Spread {
    pub fn of<'c>(copies: impl Iterator<Item = &'c Candidate> + Clone) -> Spread {
        let tags = |copy: &'c Candidate| {
            copy.metrics.iter().filter(|metric| metric.partitionable).map(|metric| &metric.value)
        };
        let levels = copies.clone().map(|copy| tags(copy).count()).max().unwrap_or(0);
        let groups = |level| distinct(copies.clone().map(|copy| Vec::from_iter(tags(copy).take(level))));
        let domains = copies.clone().map(|copy| copy.domain);
        Spread {
            zones: zones(domains.clone()),
            machines: machines(domains),
            groups: (1..=levels).map(groups).collect(),
        }
    }

    pub fn has_groups(&self) -> bool {
        self.groups.iter().any(|groups| *groups > 1)
    }

    /// Whether this spread justifies an automatic move: it adds a zone or, with `by_tags`, a group.
    pub(crate) fn is_wider_than(&self, other: &Spread, by_tags: bool) -> bool {
        self.zones > other.zones || by_tags && self > other && self.groups > other.groups
    }
}

/// The widest set of at most `max` copies that results from adding or swapping in `new`, if it is
/// [wider](Spread::is_wider_than) than `held`.
pub(crate) fn widened<'c>(
    held: &[&'c Candidate],
    new: &'c Candidate,
    max: usize,
    by_tags: bool,
) -> Option<Vec<&'c Candidate>> {
    if held.iter().any(|copy| copy.peer == new.peer || !by_tags && copy.domain.zone == new.domain.zone) {
        return None;
    }
    let without = |dropped: usize| {
        held.iter().enumerate().filter(move |(at, _)| *at != dropped).map(|(_, copy)| *copy).chain([new])
    };
    // An index past the end keeps all of `held`.
    let choices = 0..held.len() + usize::from(held.len() < max);
    let (spread, dropped) = choices.map(|dropped| (Spread::of(without(dropped)), dropped)).max()?;
    spread.is_wider_than(&Spread::of(held.iter().copied()), by_tags).then(|| without(dropped).collect())
}
