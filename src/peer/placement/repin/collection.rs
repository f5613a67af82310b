//! The guard for garbage collection: whether this board may drop what it has of content that the cluster
//! keeps.
//!
//! It may if a holder has verified its copy for that purpose and still reports it as whole. Verifying can
//! take hours, so it goes on in the background, and a later collection finds the result in the [release
//! log](super::released).

use super::pass::{MovablePin, PAGE, REPLY_TIMEOUT};
use super::verifier::VerifyRequest;
use crate::placement::PlacementService;
use crate::rpc::{cid_of, Handlers};
use async_trait::async_trait;
use cid::Cid;
use event_listener::Event;
use futures::future::join_all;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_allocator::repin::{CopyState, HolderState};
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed, Notify};
use pinfold_base::worker::{Round, Worker};
use pinfold_ipfs::embedded::RootSource;
use pinfold_ipfs::{ReleaseGuard, WantedRoot, WantedWhere};
use pinfold_net::rpc::Method;
use pinfold_tracker::fingerprints::SortedFingerprints;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Returns where the callee got its blocks of these pins. Since 0.18.
const PROVENANCE: Method<VerifyRequest<Vec<u8>>, Vec<Provenance>> =
    Method::of_holders("cluster.provenance", REPLY_TIMEOUT);
/// Most pins that wait for their verification. The others are queued by a later collection.
const MAX_QUEUED: usize = 100_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Provenance {
    /// The board has nothing of the pin, and never had it whole.
    Nothing,
    /// The board fetched the root block from another board, and has not completed the pin since.
    Neighbour,
    PublicNetwork,
    Unknown,
}

/// Whether content has entered the cluster from the public network and was never whole in it, given every
/// board's answer.
fn is_only_from_outside(boards: &[Provenance]) -> bool {
    boards.contains(&Provenance::PublicNetwork) && !boards.contains(&Provenance::Unknown)
}

/// The pins whose holders are to verify their copies so that this board can drop its own.
#[derive(Default)]
pub(super) struct SurplusQueue {
    keys: Mutex<BTreeSet<Vec<u8>>>,
    queued: Notify,
    advanced: Event,
}

impl SurplusQueue {
    /// Queues these pins, and returns when the guard has decided about them.
    async fn verify(&self, keys: Vec<Vec<u8>>) {
        if self.keys.lock().len() < MAX_QUEUED {
            self.keys.lock().extend(keys.iter().cloned());
        }
        self.queued.notify();
        loop {
            let advanced = self.advanced.listen();
            if !keys.iter().any(|key| self.keys.lock().contains(key)) {
                return;
            }
            advanced.await;
        }
    }
}

/// Works through the [`SurplusQueue`].
pub(crate) struct SurplusVerifier(pub(crate) Arc<PlacementService>);

#[async_trait]
impl Worker for SurplusVerifier {
    fn name(&self) -> String {
        "surplus-copies".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        let queue = &self.0.repin.surplus;
        while queue.keys.lock().is_empty() {
            queue.queued.wait().await;
        }
    }

    async fn work(&mut self) -> Result<()> {
        let queue = &self.0.repin.surplus;
        let keys = Vec::from_iter(queue.keys.lock().iter().take(PAGE).cloned());
        let cids = Vec::from_iter(keys.iter().flat_map(|key| cid_of(key)));
        let verified = self.0.verify_other_copies(self.0.local.me, &cids).await;
        for key in keys {
            queue.keys.lock().remove(&key);
        }
        queue.advanced.notify(usize::MAX);
        verified.map(drop)
    }
}

pub(crate) struct CollectionGuard {
    service: Arc<PlacementService>,
    released: Option<SortedFingerprints>,
    /// How much longer the collection may wait for verifications.
    wait_budget: Duration,
    /// Whether a later collection will ask about some of the same pins.
    will_ask_again: bool,
}

impl CollectionGuard {
    pub(crate) fn new(service: &Arc<PlacementService>, wait_budget: Duration) -> Self {
        CollectionGuard { service: service.clone(), released: None, wait_budget, will_ask_again: false }
    }

    /// Returns the pins whose blocks this board may drop. Takes at most one page.
    #[boxed]
    pub(crate) async fn releasable(&mut self, cids: &[Cid]) -> Result<HashSet<Cid>> {
        let (service, log) = (&self.service, &self.service.repin.released);
        let holders = service.whole_copies(cids, service.local.me).await?;
        if holders.is_empty() {
            return Ok(HashSet::new());
        }
        let released = match &mut self.released {
            Some(loaded) => &*loaded,
            unloaded => unloaded.insert(log.load().await),
        };
        let is_released = |(cid, holders): &&(Cid, Vec<PeerId>)| {
            holders.iter().any(|holder| log.contains(released, cid, holder))
        };
        let unverified = holders.iter().filter(|pin| !pin.1.is_empty() && !is_released(pin));
        let unverified = Vec::from_iter(unverified.map(|(cid, _)| cid.to_bytes()));
        let began = Instant::now();
        smol::future::or(service.repin.surplus.verify(unverified), runtime::sleep(self.wait_budget)).await;
        self.wait_budget = self.wait_budget.saturating_sub(began.elapsed());
        let nowhere_whole =
            Vec::from_iter(holders.iter().filter(|pin| pin.1.is_empty()).map(|(cid, _)| *cid));
        let outside = service.only_from_outside(nowhere_whole).await?;
        Ok(holders.iter().filter(is_released).map(|(cid, _)| *cid).chain(outside).collect())
    }
}

#[async_trait]
impl ReleaseGuard for CollectionGuard {
    async fn must_stay(&mut self, mut roots: Vec<WantedRoot>) -> Result<Vec<WantedRoot>> {
        let releasable = self.releasable(&Vec::from_iter(roots.iter().map(|root| root.cid))).await?;
        // The tracker keeps fetching a pin that does not fit.
        self.will_ask_again |= roots.iter().any(|root| root.place == WantedWhere::Here);
        roots.retain(|root| !releasable.contains(&root.cid));
        if let Some(WantedRoot { cid, .. }) = roots.first() {
            self.will_ask_again = true;
            log::info!(target: "cluster", "keeping the blocks of pins that no other board has verified ({}), such as {cid}", roots.len());
        }
        Ok(roots)
    }

    async fn collected(&mut self) {
        if self.released.is_some() && !self.will_ask_again {
            self.service.repin.released.clear().await;
        }
    }
}

pub(super) fn answers(calls: &Handlers<'_, PlacementService>) {
    calls.one(&PROVENANCE, |service, _, request| {
        Box::pin(async move {
            let mut answers = Vec::new();
            for key in request.into_items()? {
                answers.push(service.provenance(cid_of(&key)?).await);
            }
            Ok(answers)
        })
    });
}

impl PlacementService {
    /// For each of these pins that exists (at most one page), the live holders other than `except` that
    /// report a complete copy.
    pub(super) async fn whole_copies(&self, cids: &[Cid], except: PeerId) -> Result<Vec<(Cid, Vec<PeerId>)>> {
        let (members, view) = (self.local.holder_ids(), self.local_view());
        let mut pins = Vec::new();
        for cid in cids {
            pins.extend(self.local.find(cid)?.and_then(|pin| MovablePin::on(pin, &members)));
        }
        let is_asked = |peer: &PeerId| *peer != except && view.of(peer) == HolderState::Live;
        let held = self.ask_held(&Vec::from_iter(&pins), is_asked).await;
        let whole = |MovablePin { cid, mut holders, .. }| {
            holders.retain(|holder| held.get(&(*holder, cid)) == Some(&CopyState::Pinned));
            (cid, holders)
        };
        Ok(pins.into_iter().map(whole).collect())
    }

    async fn provenance(&self, cid: Cid) -> Provenance {
        match self.local.ipfs.embedded().and_then(|node| node.root_sources().of(&cid)) {
            Some(RootSource::Neighbour) => Provenance::Neighbour,
            Some(RootSource::PublicNetwork) => Provenance::PublicNetwork,
            None if self.lacks(cid).await => Provenance::Nothing,
            None => Provenance::Unknown,
        }
    }

    async fn only_from_outside(&self, pins: Vec<Cid>) -> Result<Vec<Cid>> {
        let mut cids = Vec::new();
        for cid in pins {
            // A file was whole when it entered the tree.
            if !self.local.tree().has_files(&cid)? && self.provenance(cid).await != Provenance::Unknown {
                cids.push(cid);
            }
        }
        if cids.is_empty() {
            return Ok(cids);
        }
        let request = VerifyRequest::new(cids.iter().map(Cid::to_bytes));
        let boards = self.local.holder_ids().into_iter();
        let answers = join_all(boards.map(|board| self.local.rpc.ask(board, &PROVENANCE, &request))).await;
        let answers = Vec::from_iter(answers.into_iter().map(Result::unwrap_or_default));
        let provenances =
            |n: usize| Vec::from_iter(answers.iter().map(|all| *all.get(n).unwrap_or(&Provenance::Unknown)));
        Ok(cids
            .into_iter()
            .enumerate()
            .filter(|(n, _)| is_only_from_outside(&provenances(*n)))
            .map(|(_, cid)| cid)
            .collect())
    }
}

#[cfg(test)]
mod tests {
    use super::is_only_from_outside;
    use super::Provenance::{Neighbour, Nothing, PublicNetwork, Unknown};

    #[test]
    fn content_is_from_outside_only_if_every_board_can_account_for_its_part() {
        assert!(is_only_from_outside(&[PublicNetwork, Neighbour, Nothing]));
        assert!(!is_only_from_outside(&[PublicNetwork, Unknown]));
        assert!(
            !is_only_from_outside(&[Neighbour, Nothing]),
            "the neighbour may have been a board that is lost"
        );
    }
}
