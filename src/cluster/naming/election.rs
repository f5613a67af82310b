//! Which board answers the cluster's name: on each network, the live one whose page has been open longest.
//!
//! It needs no majority, so that files stay readable at their address without one. A board that wrongly takes another for
//! dead does no harm, because its probe finds the name in use.

use super::NameService;
use crate::rpc::Calls;
use async_trait::async_trait;
use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::worker::{Round, Worker};
use pinfold_net::lan;
use pinfold_net::rpc::{Call, Method};
use pinfold_net::shared_name::{Claim, Claims, Lease, DEFAULT_LABEL, LISTEN, LOOK};
use std::sync::atomic::Ordering;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Whether a member takes part in answering the name. Its limit is how long an unplugged board goes unnoticed.
const OFFERS_NAME: Method<(), bool> = Method::of_members("cluster.offers_name", Duration::from_secs(1));
/// How long storing a name may hold up a round.
const STORE_LIMIT: Duration = Duration::from_secs(2);
/// The `since` of a cluster that has not stored a name yet, which yields to all that have.
const UNSETTLED: i64 = i64::MAX;

pub(super) fn answers(calls: &Calls<'_, NameService>) {
    calls.repeatedly(&OFFERS_NAME, |service, _, ()| Box::pin(async move { Ok(service.is_announced()) }));
}

pub(super) async fn until_listened(service: &NameService) {
    let until = Instant::now() + LISTEN + STORE_LIMIT + LOOK;
    while service.is_announced() && !service.has_listened.load(Ordering::Relaxed) && Instant::now() < until {
        runtime::sleep(LOOK / 20).await;
    }
}

pub(super) struct Election {
    service: Arc<NameService>,
    port: u16,
    offered: i64,
    /// The claims on the network, and since when they have been watched.
    claims: Option<(Claims, Instant)>,
    lease: Lease,
    /// The board ahead of this one that answered last, and the call to ask it again on.
    senior: Option<(PeerId, Option<Call>)>,
}

impl Election {
    pub(super) fn new(service: &Arc<NameService>, port: u16) -> Election {
        let instance = format!("pinfold cluster at {}", lan::label(&service.local.name));
        let lease = Lease::new("_pinfold-page._tcp.local.", instance, port);
        Election {
            service: service.clone(),
            port,
            offered: Timestamp::now().unix_nanos(),
            claims: None,
            lease,
            senior: None,
        }
    }

    /// This board's claim, and whether a person chose the name.
    fn own_claim(&self) -> Result<(Claim, bool)> {
        let (local, name) = (&self.service.local, self.service.stored()?);
        let is_chosen = name.as_ref().is_some_and(|name| name.is_chosen);
        let (label, since) =
            name.map_or((DEFAULT_LABEL.to_owned(), UNSETTLED), |name| (name.label, name.since));
        Ok((
            Claim {
                peer: local.me,
                cluster: local.consensus.status().cluster_id,
                label,
                since,
                offered: self.offered,
            },
            is_chosen,
        ))
    }

    /// Whether one of these boards is alive and offers the name. While all is well, that takes one small call.
    async fn any_answers(&mut self, mut seniors: Vec<PeerId>) -> bool {
        let rpc = &self.service.local.rpc;
        seniors.retain(|peer| rpc.host().is_connected(peer));
        if let Some((peer, mut call)) = self.senior.take().filter(|(peer, _)| seniors.contains(peer)) {
            if let Ok(true) = rpc.ask_again(peer, &OFFERS_NAME, &(), &mut call).await {
                self.senior = Some((peer, call));
                return true;
            }
            seniors.retain(|other| *other != peer);
        }
        let asked = seniors.into_iter().map(|peer| async move {
            let mut call = None;
            rpc.ask_again(peer, &OFFERS_NAME, &(), &mut call).await.ok()?.then_some((peer, call))
        });
        self.senior = futures::future::join_all(asked).await.into_iter().flatten().next();
        self.senior.is_some()
    }

    async fn decide(&mut self) -> Result<()> {
        let (own, is_chosen) = self.own_claim()?;
        let (claims, began) = match &mut self.claims {
            Some(watched) => watched,
            unwatched => unwatched.insert((Claims::watch()?, Instant::now())),
        };
        claims.advertise(&own, self.port)?;
        let heard = claims.current();
        if began.elapsed() < LISTEN {
            return Ok(());
        }
        let service = self.service.clone();
        let must_yield = is_outranked(&own, &heard);
        let mut stored = Ok(());
        let can_store = service.local.has_roles() && service.local.consensus.leader().is_some();
        if can_store && !is_chosen && (must_yield || own.since == UNSETTLED) {
            let label = free_label(&own, &heard, |label| service.is_a_boards(label));
            stored = runtime::timeout(
                STORE_LIMIT,
                "storing the cluster's name",
                service.store(&label, None, false),
            )
            .await;
            if stored.is_ok() {
                log::info!(target: "cluster", "the cluster's name is {label}.local");
                service.has_listened.store(true, Ordering::Relaxed);
                return Ok(());
            }
        }
        let is_our_turn = !must_yield && !self.any_answers(seniors(&own, &heard)).await;
        self.lease.hold(is_our_turn.then_some(&own.label))?;
        service.is_taken.store(must_yield || self.lease.is_taken(), Ordering::Relaxed);
        service.has_listened.store(true, Ordering::Relaxed);
        stored
    }
}

#[async_trait]
impl Worker for Election {
    fn name(&self) -> String {
        "cluster-name".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        if let Some(last) = last {
            runtime::sleep(LOOK.saturating_sub(last.took)).await;
        }
    }

    async fn work(&mut self) -> Result<()> {
        self.decide().await
    }
}

/// Whether another cluster has had the name for longer.
fn is_outranked(own: &Claim, heard: &[Claim]) -> bool {
    heard
        .iter()
        .any(|other| other.cluster != own.cluster && other.label == own.label && other.since < own.since)
}

/// The boards of this cluster on this network whose turn comes first.
fn seniors(own: &Claim, heard: &[Claim]) -> Vec<PeerId> {
    let is_senior = |other: &&Claim| {
        other.cluster == own.cluster && (other.offered, other.peer) < (own.offered, own.peer)
    };
    heard.iter().filter(is_senior).map(|other| other.peer).filter(|peer| *peer != own.peer).collect()
}

/// The first of `pinfold`, `pinfold-2`, … that neither another cluster nor a board has.
fn free_label(own: &Claim, heard: &[Claim], is_a_boards: impl Fn(&str) -> bool) -> String {
    let is_claimed = |label: &str| {
        heard
            .iter()
            .any(|other| other.cluster != own.cluster && other.label == label && other.since != UNSETTLED)
    };
    let (mut label, mut number) = (DEFAULT_LABEL.to_owned(), 1);
    while is_claimed(&label) || is_a_boards(&label) {
        number += 1;
        label = format!("{DEFAULT_LABEL}-{number}");
    }
    label
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(cluster: u64, label: &str, since: i64, offered: i64) -> Claim {
        Claim { peer: PeerId::random(), cluster, label: label.into(), since, offered }
    }

    #[test]
    fn the_cluster_that_came_later_takes_the_next_free_name() {
        let heard = [claim(1, "pinfold", 10, 0), claim(2, "pinfold", 20, 0), claim(3, "pinfold-2", 5, 0)];
        assert_eq!(heard.each_ref().map(|own| is_outranked(own, &heard)), [false, true, false]);
        assert_eq!(free_label(&heard[1], &heard, |_| false), "pinfold-3");
        assert_eq!(free_label(&heard[1], &heard, |label| label == "pinfold-3"), "pinfold-4");
    }

    #[test]
    fn a_recovered_cluster_keeps_its_name_beside_its_old_boards() {
        assert!(!is_outranked(&claim(2, "pinfold", 10, 0), &[claim(1, "pinfold", 10, 0)]));
    }

    #[test]
    fn only_earlier_boards_of_the_same_cluster_come_first() {
        let heard = [claim(1, "a", 0, 1), claim(1, "a", 0, 2), claim(1, "a", 0, 3), claim(2, "b", 0, 0)];
        assert_eq!(seniors(&heard[0], &heard), []);
        assert_eq!(seniors(&heard[1], &heard), [heard[0].peer]);
        let restarted = Claim { offered: 4, ..heard[0].clone() };
        assert_eq!(seniors(&restarted, &heard), [heard[1].peer, heard[2].peer]);
    }
}
