//! Which board answers the cluster's name on each network: one that can take uploads, if there is any. Among
//! equals, the board that has the name keeps it, and otherwise the one that has waited longest gets it. No
//! clocks are compared.
//!
//! It needs no majority, so that files stay readable at their address without one. A board that wrongly takes
//! another for dead does no harm, because its probe finds the name in use.

use super::label::{free_label, is_outranked, UNSETTLED};
use super::NameService;
use async_trait::async_trait;
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::worker::{Round, Worker};
use pinfold_net::lan;
use pinfold_net::rpc::{Call, Method};
use pinfold_net::shared_name::{Advert, Adverts, NameLease, ADVERT_WAIT, DEFAULT_LABEL, NAME_CHECK_INTERVAL};
use pinfold_peer::compat::calls::OFFERS_NAME;
use pinfold_peer::rpc::Handlers;
use serde::{Deserialize, Serialize};
use std::sync::atomic::Ordering;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long an unplugged board goes unnoticed.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// `None` unless the member is currently taking part in the election.
const CANDIDACY: Method<(), Option<Candidacy>> = Method::of_members("cluster.name_candidacy", REPLY_TIMEOUT);
/// How long storing a name may hold up a round.
const STORE_LIMIT: Duration = Duration::from_secs(2);
/// A board still counts as ready during a disruption this short, such as a leader election.
const GRACE: Duration = Duration::from_secs(2);
/// How often a ready board that has the name looks for another one that answers it too.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Just below [`Candidacy::OLDER`].
const MAX_WAITED_MS: u64 = u64::MAX - 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Candidacy {
    pub(super) is_ready: bool,
    pub(super) has_name: bool,
    waited_ms: u64,
}

impl Candidacy {
    /// The candidacy assumed for an older board, which takes the name unless a board has it, and never gives
    /// it up.
    const OLDER: Candidacy = Candidacy { is_ready: true, has_name: false, waited_ms: u64::MAX };

    /// The highest wins. Two boards that both have the name must agree exactly, so their waiting times are
    /// ignored.
    fn rank(self, peer: PeerId) -> impl Ord {
        (self.is_ready, self.has_name, if self.has_name { 0 } else { self.waited_ms }, peer)
    }
}

/// This board's candidacy as of its last round.
#[derive(Clone, Copy)]
pub(super) struct DatedCandidacy {
    candidacy: Candidacy,
    at: Instant,
}

impl DatedCandidacy {
    /// Adds the time since the last round. Otherwise a board that started up to a round later could seem to
    /// have waited longer.
    fn as_of(self, now: Instant) -> Candidacy {
        let age_ms = u64::try_from((now - self.at).as_millis()).unwrap_or(MAX_WAITED_MS);
        let waited_ms = self.candidacy.waited_ms.saturating_add(age_ms).min(MAX_WAITED_MS);
        Candidacy { waited_ms, ..self.candidacy }
    }
}

impl NameService {
    pub(super) fn candidacy(&self) -> Option<Candidacy> {
        self.candidacy.lock().map(|own| own.as_of(Instant::now()))
    }
}

pub(super) fn answers(calls: &Handlers<'_, NameService>) {
    calls.repeatedly(&CANDIDACY, |service, _, ()| Box::pin(async move { Ok(service.candidacy()) }));
    calls.repeatedly(&OFFERS_NAME, |service, _, ()| {
        Box::pin(async move { Ok(service.candidacy().is_some_and(|own| own.has_name && own.is_ready)) })
    });
}

pub(super) async fn until_listened(service: &NameService) {
    let until = Instant::now() + ADVERT_WAIT + STORE_LIMIT + NAME_CHECK_INTERVAL;
    while service.is_announced() && !service.has_listened.load(Ordering::Relaxed) && Instant::now() < until {
        runtime::sleep(NAME_CHECK_INTERVAL / 20).await;
    }
}

/// The result of polling the other boards.
#[derive(Default)]
struct PollResult {
    /// Whether another board outranks this one.
    is_behind: bool,
    /// Those that did not answer.
    silent: Vec<Advert>,
}

pub(super) struct NameElection {
    service: Arc<NameService>,
    port: u16,
    adverts: Option<Adverts>,
    lease: NameLease,
    /// Since when this board has been on the network with its page open.
    waiting_since: Instant,
    last_ready: Option<Instant>,
    last_poll: Instant,
    /// The members that were connected when the adverts were last requested.
    connected: Vec<PeerId>,
    /// The best board that outranks this one, and the open call for polling it again.
    ahead: Option<(PeerId, Option<Call>)>,
}

impl NameElection {
    pub(super) fn new(service: &Arc<NameService>, port: u16) -> NameElection {
        NameElection {
            service: service.clone(),
            port,
            adverts: None,
            lease: NameLease::new(&[lan::PAGE, lan::DRIVE], port),
            waiting_since: Instant::now(),
            last_ready: None,
            last_poll: Instant::now(),
            connected: Vec::new(),
            ahead: None,
        }
    }

    /// This board's advert, and whether a person chose the name.
    fn own_advert(&mut self) -> Result<(Advert, bool)> {
        let (local, name) = (&self.service.local, self.service.stored()?);
        if self.service.metrics.readiness().is_ok() {
            self.last_ready = Some(Instant::now());
        }
        let is_ready = Some(self.last_ready.is_some_and(|at| at.elapsed() < GRACE));
        let is_chosen = name.as_ref().is_some_and(|name| name.is_chosen);
        let (label, since) =
            name.map_or((DEFAULT_LABEL.to_owned(), UNSETTLED), |name| (name.label, name.since));
        Ok((
            Advert { peer: local.me, cluster: local.consensus.status().cluster_id, label, since, is_ready },
            is_chosen,
        ))
    }

    fn candidacy(&mut self, own: &Advert) -> Candidacy {
        // Where Avahi answers the name as this machine's, no other board could get it.
        let waited =
            if lan::belongs_to_avahi(&own.label) { Duration::MAX } else { self.waiting_since.elapsed() };
        let waited_ms = u64::try_from(waited.as_millis()).unwrap_or(MAX_WAITED_MS);
        Candidacy { is_ready: own.is_ready == Some(true), has_name: self.lease.is_held(), waited_ms }
    }

    /// `None` if the board does not answer.
    async fn ask(&self, other: &Advert, call: &mut Option<Call>) -> Option<Option<Candidacy>> {
        let rpc = &self.service.local.rpc;
        if !rpc.host().is_connected(&other.peer) {
            return None;
        }
        match other.is_ready {
            Some(_) => rpc.ask_again(other.peer, &CANDIDACY, &(), call).await.ok(),
            None => Some(
                rpc.ask_again(other.peer, &OFFERS_NAME, &(), call).await.ok()?.then_some(Candidacy::OLDER),
            ),
        }
    }

    /// While all is well, this takes one small call, and none on the board that has the name.
    async fn poll(&mut self, own: &Advert, mut others: Vec<Advert>) -> PollResult {
        let mut poll = PollResult::default();
        let ahead = self.ahead.take();
        let place = ahead.as_ref().and_then(|(peer, _)| others.iter().position(|other| other.peer == *peer));
        if let (Some((peer, mut call)), Some(place)) = (ahead, place) {
            let other = others.swap_remove(place);
            match self.ask(&other, &mut call).await {
                Some(Some(theirs)) if theirs.rank(peer) > self.candidacy(own).rank(own.peer) => {
                    self.ahead = Some((peer, call));
                    return PollResult { is_behind: true, ..poll };
                }
                Some(_) => {}
                None => poll.silent.push(other),
            }
        }
        if self.lease.is_held() && own.is_ready == Some(true) && self.last_poll.elapsed() < RECHECK_INTERVAL {
            return poll;
        }
        self.last_poll = Instant::now();
        let election = &*self;
        let asked = others.into_iter().map(|other| async move {
            let mut call = None;
            (election.ask(&other, &mut call).await, other, call)
        });
        let answers = futures::future::join_all(asked).await;
        // Measured after the others' times, so that two boards that are close both try, rather than neither.
        let mut best = self.candidacy(own).rank(own.peer);
        for (answer, other, call) in answers {
            match answer {
                Some(Some(theirs)) if theirs.rank(other.peer) > best => {
                    (best, self.ahead) = (theirs.rank(other.peer), Some((other.peer, call)));
                }
                Some(_) => {}
                None => poll.silent.push(other),
            }
        }
        PollResult { is_behind: self.ahead.is_some(), ..poll }
    }

    /// Publishes this board's advert, and returns those that are on the network.
    fn exchange_adverts(&mut self, own: &Advert) -> Result<Vec<Advert>> {
        let adverts = match &mut self.adverts {
            Some(watched) => watched,
            unwatched => unwatched.insert(Adverts::watch()?),
        };
        adverts.publish(own, self.port)?;
        let local = &self.service.local;
        let mut connected = local.member_ids();
        connected.retain(|peer| local.rpc.host().is_connected(peer));
        // Without a leader, multicast may be the only way to hear of a board that works.
        let is_cut_off = own.is_ready != Some(true) && local.consensus.leader().is_none();
        let has_newcomer = connected.iter().any(|peer| !self.connected.contains(peer));
        if !is_cut_off && !has_newcomer || adverts.refresh()? {
            self.connected = connected;
        }
        Ok(adverts.current())
    }

    /// Whether this board should answer the name.
    async fn is_own_turn(&mut self, own: &Advert, heard: &[Advert]) -> bool {
        let members = self.service.local.member_ids();
        let is_fellow = |other: &&Advert| {
            other.cluster == own.cluster && other.peer != own.peer && members.contains(&other.peer)
        };
        let PollResult { is_behind, silent } =
            self.poll(own, heard.iter().filter(is_fellow).cloned().collect()).await;
        if !silent.is_empty() {
            self.lease.forget_conflicts();
        }
        let works = |other: &Advert| {
            other.is_ready == Some(true)
                && self.adverts.as_ref().is_some_and(|adverts| adverts.is_fresh(&other.peer))
        };
        if is_behind || own.is_ready != Some(true) && silent.iter().any(works) {
            return false;
        }
        let has_link = lan::has_link();
        if !has_link {
            // Once it is plugged in again, it listens and probes like a board that has just started (RFC
            // 6762, section 8).
            (self.waiting_since, self.last_ready) = (Instant::now(), None);
        }
        has_link
    }

    async fn decide(&mut self) -> Result<()> {
        let service = self.service.clone();
        let (own, is_chosen) = self.own_advert()?;
        service.announce_board(self.port);
        let heard = self.exchange_adverts(&own)?;
        if self.waiting_since.elapsed() < ADVERT_WAIT {
            *service.candidacy.lock() = None;
            if !lan::has_link() {
                self.waiting_since = Instant::now();
            }
            return Ok(());
        }
        let must_yield = is_outranked(&own, &heard);
        let mut stored = Ok(());
        let can_store = service.local.has_roles() && service.local.consensus.leader().is_some();
        if can_store && !is_chosen && (must_yield || own.since == UNSETTLED) {
            let label = free_label(&own, &heard, |label| service.is_board_name(label));
            stored = runtime::timeout(
                STORE_LIMIT,
                "storing the cluster's name",
                service.store(&label, None, false),
            )
            .await;
            if stored.is_ok() {
                log::info!(target: "cluster", "the cluster's name is {label}.local");
                service.announce_board(self.port);
                service.has_listened.store(true, Ordering::Relaxed);
                return Ok(());
            }
        }
        let is_own_turn = !must_yield && self.is_own_turn(&own, &heard).await;
        self.lease.hold(is_own_turn.then_some(&own.label))?;
        *service.candidacy.lock() =
            (!must_yield).then(|| DatedCandidacy { candidacy: self.candidacy(&own), at: Instant::now() });
        service.set_taken(must_yield || self.lease.is_taken());
        service.has_listened.store(true, Ordering::Relaxed);
        stored
    }
}

#[async_trait]
impl Worker for NameElection {
    fn name(&self) -> String {
        "cluster-name".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        if let Some(last) = last {
            runtime::sleep(NAME_CHECK_INTERVAL.saturating_sub(last.took)).await;
        }
    }

    async fn work(&mut self) -> Result<()> {
        // A board that cannot answer the name must not keep the others from it.
        self.decide().await.inspect_err(|_| *self.service.candidacy.lock() = None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_waiting_time_runs_on_between_rounds() {
        let at = Instant::now();
        for (then, now) in [(5_000, 5_900), (MAX_WAITED_MS, MAX_WAITED_MS)] {
            let candidacy = Candidacy { is_ready: true, has_name: false, waited_ms: then };
            assert_eq!(
                DatedCandidacy { candidacy, at }.as_of(at + Duration::from_millis(900)).waited_ms,
                now
            );
        }
    }

    #[test]
    fn readiness_counts_before_having_the_name_and_that_before_waiting() {
        let board = |is_ready, has_name, waited_ms| Candidacy { is_ready, has_name, waited_ms };
        let ascending = [
            board(false, false, 9),
            board(false, true, 0),
            board(true, false, 1),
            board(true, false, 2),
            Candidacy::OLDER,
            board(true, true, 0),
        ];
        assert!(ascending.map(|board| board.rank(PeerId::random())).is_sorted());
        let peer = PeerId::random();
        assert!(board(true, true, 1).rank(peer) == board(true, true, 2).rank(peer));
    }
}
