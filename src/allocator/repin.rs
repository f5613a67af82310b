//! Decides which copies move when holders die, return or are drained. Pure.
//!
//! Every change of holders has two phases. Each depends only on the allocations and the holders' current
//! states, so a new leader can resume after any crash.
//!
//! * [`grow`] adds missing holders, or one that widens the spread. Dead and leaving holders stay listed.
//! * [`settle`] chooses the surplus holders, which are dropped once the [guard](super::guard) agrees.
//!
//! A dead holder that returns before its replacement is ready thus carries on at no cost, and content that
//! only it had is not lost. A draining holder keeps its copy until others have one. A well-spread pin with
//! its minimum of live holders is left alone. Neither function removes the last holder, and if no holder can
//! be added, none is removed.

use super::domain::{self, widened};
use super::guard::{judge, CopyEvidence, CopyRelease, GuardVerdict};
use super::{rank, Candidate};
use libp2p::PeerId;
use pinfold_base::planted::{self, Bug};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HolderState {
    Live,
    /// It has not reported recently. It still counts as a holder, but the state of its copies is unknown.
    Silent,
    /// It is being drained.
    Leaving,
    /// Silent for longer than the grace time.
    Gone,
    /// No longer a member, so nothing waits for it.
    Expelled,
}

impl HolderState {
    pub fn is_staying(self) -> bool {
        matches!(self, HolderState::Live | HolderState::Silent)
    }

    /// The holder's effective state for one pin. A full board that has failed to store its copy is replaced
    /// like a dead one.
    pub fn for_copy(self, is_full: bool, copy: CopyEvidence) -> HolderState {
        let has_failed = is_full && copy == CopyEvidence::Failed && !planted::is(Bug::FullBoardCounts);
        if self == HolderState::Live && has_failed {
            HolderState::Gone
        } else {
            self
        }
    }
}

/// What a holder says about its copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyState {
    Pinned,
    Coming,
    Failed,
    Unknown,
}

/// The replication factors and holders of a pin.
#[derive(Clone, Copy, Debug)]
pub struct PinPlacement<'a> {
    /// Minimum number of copies.
    pub min: usize,
    pub max: usize,
    /// Holders, in stored order.
    pub holders: &'a [PeerId],
}

impl PinPlacement<'_> {
    /// Whether it has more or fewer holders than its factors allow.
    pub fn is_miscounted(&self) -> bool {
        !(self.min..=self.max).contains(&self.holders.len())
    }

    /// Whether [`grow`] or [`settle`] may have something to do.
    pub fn needs_attention(&self, state_of: &dyn Fn(&PeerId) -> HolderState, repin: bool) -> bool {
        let is_going = |peer| matches!(state_of(peer), HolderState::Leaving | HolderState::Expelled);
        let staying = self.holders.iter().filter(|peer| state_of(peer).is_staying()).count();
        self.is_miscounted() || self.holders.iter().any(is_going) || repin && staying < self.min
    }
}

/// The peers that may get copies. Each assignment lowers the peer's metrics for the next pin, because fresh
/// metrics arrive much later: ten thousand pins must not all go to the peer that last reported the most free
/// space.
#[derive(Clone, Debug, Default)]
pub struct CandidatePool {
    candidates: Vec<Candidate>,
    costs: Vec<i64>,
    /// How many copies each peer has been chosen to give up.
    released: BTreeMap<PeerId, i64>,
    /// Live peers that take no more copies. Those that they have still count towards the spread.
    closed: Vec<Candidate>,
    has_zones: bool,
    /// Peers that are back from an outage. Tags move copies only to these, because a user may have chosen the
    /// holders.
    returned: Vec<PeerId>,
    /// No copy is moved to these for a wider spread: it would fail, be dropped, and be moved there again.
    nearly_full: Vec<PeerId>,
}

impl CandidatePool {
    /// `costs`: by how much one copy lowers each metric, in the order of the candidates' metrics.
    pub fn new(candidates: Vec<Candidate>, costs: Vec<i64>) -> Self {
        let has_zones = domain::zones(candidates.iter().map(|c| c.domain)) > 1;
        CandidatePool { candidates, costs, has_zones, ..CandidatePool::default() }
    }

    /// Adds live peers that take no more copies. Their tags are unknown, so they matter only if there are
    /// several zones.
    #[must_use]
    pub fn with_closed(self, closed: Vec<Candidate>) -> Self {
        let has_zones = domain::zones(self.candidates.iter().chain(&closed).map(|c| c.domain)) > 1;
        CandidatePool { closed: if has_zones { closed } else { Vec::new() }, has_zones, ..self }
    }

    fn known(&self) -> impl Iterator<Item = &Candidate> {
        self.candidates.iter().chain(&self.closed)
    }

    #[must_use]
    pub fn with_returned(self, returned: Vec<PeerId>) -> Self {
        CandidatePool { returned, ..self }
    }

    #[must_use]
    pub fn with_nearly_full(self, nearly_full: Vec<PeerId>) -> Self {
        CandidatePool { nearly_full, ..self }
    }

    /// Whether [`CandidatePool::can_widen`] may be true of any pin.
    pub fn widens(&self) -> bool {
        self.has_zones || !self.returned.is_empty()
    }

    /// Whether another holder would spread this pin wider. With `repin`, holders that are gone do not count.
    pub fn can_widen(
        &self,
        pin: &PinPlacement<'_>,
        state_of: &dyn Fn(&PeerId) -> HolderState,
        repin: bool,
    ) -> bool {
        !self.widening(pin, state_of, repin).is_empty()
    }

    /// The candidates that would widen the pin's spread.
    fn widening(
        &self,
        pin: &PinPlacement<'_>,
        state_of: &dyn Fn(&PeerId) -> HolderState,
        repin: bool,
    ) -> Vec<PeerId> {
        if !self.widens() || pin.is_miscounted() {
            return Vec::new();
        }
        let counted = pin.holders.iter().filter(|peer| !repin || state_of(peer) != HolderState::Gone);
        let Some(held) = self.all_of(counted) else { return Vec::new() };
        let helps = |new: &&Candidate| {
            !pin.holders.contains(&new.peer)
                && !self.nearly_full.contains(&new.peer)
                && widened(&held, new, pin.max, self.returned.contains(&new.peer)).is_some()
        };
        self.candidates.iter().filter(helps).map(|c| c.peer).collect()
    }

    /// The candidates for `peers`; `None` if one of them is not live.
    fn all_of<'p>(&self, peers: impl IntoIterator<Item = &'p PeerId>) -> Option<Vec<&Candidate>> {
        peers.into_iter().map(|peer| self.known().find(|c| c.peer == *peer)).collect()
    }

    /// `kept`, with some exchanged for `others` where that spreads them wider.
    fn widest(&self, kept: &[PeerId], others: &[PeerId], by_tags: bool) -> Vec<PeerId> {
        let Some(mut held) = self.all_of(kept) else { return kept.to_vec() };
        for new in self.known().filter(|c| others.contains(&c.peer)) {
            held = widened(&held, new, kept.len(), by_tags).unwrap_or(held);
        }
        held.iter().map(|c| c.peer).collect()
    }

    /// How much one copy lowers each metric; empty if not set.
    pub fn costs(&self) -> &[i64] {
        &self.costs
    }

    /// Hands out at most `count` of the peers that `may_take` a copy, the best first.
    fn take(&mut self, count: usize, may_take: impl Fn(&PeerId) -> bool, staying: &[PeerId]) -> Vec<PeerId> {
        let is = |list: &[PeerId], c: &Candidate| list.contains(&c.peer);
        let free: Vec<&Candidate> = self.candidates.iter().filter(|c| may_take(&c.peer)).collect();
        let held: Vec<&Candidate> = self.candidates.iter().filter(|c| is(staying, c)).collect();
        let mut chosen = rank(&free, &held);
        chosen.truncate(count);
        for candidate in self.candidates.iter_mut().filter(|c| is(&chosen, c)) {
            for (metric, cost) in candidate.metrics.iter_mut().zip(&self.costs) {
                metric.weight = metric.weight.saturating_sub(*cost);
            }
        }
        chosen
    }

    /// Takes into account for the next pin that these peers will have one copy less.
    pub fn release(&mut self, peers: &[PeerId]) {
        for peer in peers {
            *self.released.entry(*peer).or_default() += 1;
        }
    }

    /// The candidate's metrics after its planned releases. Its share of all releases adds a bonus of up to
    /// 10%, so that peers with nearly equal space take turns even if the pins are small.
    fn relieved(&self, candidate: &Candidate) -> Candidate {
        let own = self.released.get(&candidate.peer).copied().unwrap_or(0);
        let all: i64 = self.released.values().sum();
        let mut candidate = candidate.clone();
        for (metric, cost) in candidate.metrics.iter_mut().zip(&self.costs).filter(|(_, cost)| **cost > 0) {
            let share = (metric.weight.saturating_abs() / 10 / (all + 1)).saturating_mul(own);
            metric.weight = metric.weight.saturating_add(cost.saturating_mul(own)).saturating_add(share);
        }
        candidate
    }

    /// The best `count` of these peers: the preferred, then as copies would be placed, and those without
    /// metrics last.
    fn best(&self, count: usize, peers: &[PeerId], preferred: &[PeerId]) -> Vec<PeerId> {
        let mut order: Vec<PeerId> = Vec::with_capacity(peers.len());
        let known: Vec<Candidate> =
            self.candidates.iter().filter(|c| peers.contains(&c.peer)).map(|c| self.relieved(c)).collect();
        let (held, others): (Vec<&Candidate>, _) = known.iter().partition(|c| preferred.contains(&c.peer));
        for peer in preferred.iter().chain(&rank(&others, &held)).chain(peers) {
            if order.len() < count && peers.contains(peer) && !order.contains(peer) {
                order.push(*peer);
            }
        }
        order
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GrownAllocation {
    /// The new allocations; `None` if they are unchanged.
    pub to: Option<Vec<PeerId>>,
    /// How many required copies no peer can take.
    pub short: usize,
    /// There is a surplus holder: ask the holders for the state of their copies, then call [`settle`].
    pub ask: bool,
}

struct HolderGroups {
    staying: Vec<PeerId>,
    leaving: Vec<PeerId>,
    expelled: Vec<PeerId>,
}

fn sort(holders: &[PeerId], state_of: &dyn Fn(&PeerId) -> HolderState) -> HolderGroups {
    let mut sorted = HolderGroups { staying: Vec::new(), leaving: Vec::new(), expelled: Vec::new() };
    for holder in holders {
        match state_of(holder) {
            HolderState::Live | HolderState::Silent => sorted.staying.push(*holder),
            HolderState::Leaving => sorted.leaving.push(*holder),
            HolderState::Expelled => sorted.expelled.push(*holder),
            HolderState::Gone => {}
        }
    }
    sorted
}

/// Adds holders if the minimum has risen, if fewer than the minimum are live (only with `repin`), or if some
/// are leaving. Otherwise it adds one that [widens](CandidatePool::can_widen) the spread.
pub fn grow(
    pin: &PinPlacement<'_>,
    state_of: &dyn Fn(&PeerId) -> HolderState,
    pool: &mut CandidatePool,
    repin: bool,
) -> GrownAllocation {
    let HolderGroups { staying, leaving, expelled } = sort(pin.holders, state_of);
    let wanted = if !leaving.is_empty() || !expelled.is_empty() {
        // Replace them one for one: removing a peer must not reduce the number of copies.
        let now = staying.len() + leaving.len() + expelled.len();
        now.max(pin.min).min(pin.max).max(staying.len())
    } else if repin && staying.len() < pin.min {
        pin.max
    } else if pin.holders.len() < pin.min {
        staying.len() + pin.max - pin.holders.len()
    } else {
        staying.len()
    };
    let added = match pool.widening(pin, state_of, repin) {
        wider if wider.is_empty() || wanted > staying.len() => {
            pool.take(wanted - staying.len(), |peer| !pin.holders.contains(peer), &staying)
        }
        wider => pool.take(1, |peer| wider.contains(peer), &staying),
    };
    let have = staying.len() + added.len();
    let mut to = pin.holders.to_vec();
    to.extend(&added);
    if have > 0 {
        to.retain(|p| !expelled.contains(p));
    }
    let cares = repin || pin.holders.len() < pin.min || !leaving.is_empty() || !expelled.is_empty();
    let ask = added.is_empty() && have >= pin.min.max(1) && (to.len() > pin.max || !leaving.is_empty());
    let short = if cares { pin.min.saturating_sub(have) } else { 0 };
    GrownAllocation { to: (to != pin.holders).then_some(to), short, ask }
}

/// Chooses the copies to give up: those of leaving holders, and those beyond the maximum. `None` while the
/// guard would defer every choice. Among equally good holders, the `preferred` stay.
pub fn settle(
    pin: &PinPlacement<'_>,
    state_of: &dyn Fn(&PeerId) -> HolderState,
    pool: &CandidatePool,
    evidence: &dyn Fn(&PeerId) -> CopyEvidence,
    preferred: &[PeerId],
) -> Option<CopyRelease> {
    let HolderGroups { staying, leaving, .. } = sort(pin.holders, state_of);
    let complete: Vec<PeerId> = staying.iter().filter(|peer| evidence(peer).is_complete()).copied().collect();
    let all_but = |keeping: Vec<PeerId>, of: &[PeerId]| {
        let giving_up = of.iter().filter(|peer| !keeping.contains(peer)).copied().collect();
        CopyRelease { giving_up, keeping, fewest: pin.max, in_place: false }
    };
    if complete.len() >= pin.max {
        let by_tags = preferred.is_empty();
        let kept = pool.widest(&pool.best(pin.max, &complete, preferred), &complete, by_tags);
        // A copy that is on its way to another zone or group is worth waiting for.
        let coming = Vec::from_iter(
            pool.candidates
                .iter()
                .map(|c| c.peer)
                .filter(|peer| staying.contains(peer) && !complete.contains(peer)),
        );
        if leaving.is_empty() && pool.widest(&kept, &coming, by_tags) != kept {
            return None;
        }
        let release = all_but(kept, pin.holders);
        return (!release.giving_up.is_empty()).then_some(release);
    }
    let surplus = pin.holders.len().saturating_sub(pin.max);
    let gone = pin.holders.iter().rev().filter(|peer| state_of(peer) == HolderState::Gone);
    let choices = [
        CopyRelease { giving_up: leaving, keeping: staying.clone(), fewest: pin.min, in_place: false },
        CopyRelease {
            giving_up: gone.take(surplus).copied().collect(),
            keeping: complete,
            fewest: pin.min,
            in_place: false,
        },
        // The guard accepts this only if no holder has the content.
        all_but(pool.best(pin.max, &staying, preferred), &staying),
    ];
    choices.into_iter().find(|release| {
        let is_possible = !release.giving_up.is_empty() && release.keeping.len() >= pin.min.max(1);
        is_possible && judge(release, evidence) != GuardVerdict::Wait
    })
}

/// Whether a peer has a copy to give up when it is removed.
pub fn is_held_by(peer: &PeerId, is_everywhere: bool, allocations: &[PeerId]) -> bool {
    is_everywhere && !planted::is(Bug::RemovalSkipsEverywhere) || allocations.contains(peer)
}

/// The release for removing a peer without a replacement. At least one verified copy must remain.
pub fn removal(peer: PeerId, holders: &[PeerId], state_of: &dyn Fn(&PeerId) -> HolderState) -> CopyRelease {
    let mut keeping = sort(holders, state_of).staying;
    keeping.retain(|holder| *holder != peer);
    CopyRelease { giving_up: vec![peer], keeping, fewest: 1, in_place: false }
}

/// The release that ends a move between two peers, both of which are among the `holders`.
pub fn exchange(giver: PeerId, holders: &[PeerId], state_of: &dyn Fn(&PeerId) -> HolderState) -> CopyRelease {
    CopyRelease { fewest: holders.len() - 1, ..removal(giver, holders, state_of) }
}

/// The release by which a pin takes over content from another pin. It needs its minimum of copies, or one on
/// each of the `members` that stay, if those are fewer.
pub fn replacement(
    pin: &PinPlacement<'_>,
    state_of: &dyn Fn(&PeerId) -> HolderState,
    members: &[PeerId],
) -> CopyRelease {
    let fewest = pin.min.min(sort(members, state_of).staying.len());
    CopyRelease {
        giving_up: Vec::new(),
        keeping: sort(pin.holders, state_of).staying,
        fewest,
        in_place: false,
    }
}

/// Like [`replacement`], for a pin that takes over from one folder's pin, held by `former_holders`.
pub fn succession(
    pin: &PinPlacement<'_>,
    former_holders: &[PeerId],
    state_of: &dyn Fn(&PeerId) -> HolderState,
    members: &[PeerId],
) -> CopyRelease {
    let in_place = former_holders.iter().all(|holder| pin.holders.contains(holder));
    CopyRelease { in_place, ..replacement(pin, state_of, members) }
}
