//! The holder's side of the guard: reads and hashes copies on request.
//!
//! A large pin takes hours, so a request only queues the work, and the caller repeats it until it gets the
//! result. A result is reported once and then forgotten; so is work that nobody has asked about for
//! [`LEASE`].

use super::pass::{PAGE, REPLY_TIMEOUT};
use crate::placement::PlacementService;
use crate::rpc::{cid_of, Handlers};
use async_trait::async_trait;
use cid::Cid;
use event_listener::Event;
use futures::StreamExt as _;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_allocator::verification::{LEASE_MS, WINDOW};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::worker::{Round, Worker};
use pinfold_net::rpc::Method;
use pinfold_state::store::Table;
use pinfold_state::PinMode;
use pinfold_tracker::plan::{covers, TrackerRecord};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Verifies these copies. Returns for each whether it is intact, or `None` while that is not known yet. Since
/// 0.12.
pub(super) const VERIFY: Method<VerifyRequest<VerifyItem>, Vec<Option<bool>>> =
    Method::of_holders("cluster.verify", REPLY_TIMEOUT);
/// Returns for each pin whether the callee never had a copy, and has neither its root block nor any of its
/// files. The reply may cover only the first pins. Since 0.12.
pub(super) const LACKS: Method<VerifyRequest<Vec<u8>>, Vec<bool>> =
    Method::of_holders("cluster.lacks", REPLY_TIMEOUT);

const FORMAT: u8 = 1;
/// Copies that are read at once. More than one, so that a large pin does not hold up all others.
pub(crate) const WORKERS: usize = 3;
/// Most verifications that are remembered, for all callers together.
const MAX_JOBS: usize = 4 * WINDOW;
const LEASE: Duration = Duration::from_millis(LEASE_MS);
/// How long an answer waits for the work that its request has started: small pins need no second call.
const LINGER: Duration = Duration::from_secs(1);
/// How long root blocks are looked up for one answer, and how many at once.
const LOOKUP_TIME: Duration = Duration::from_secs(3);
const LOOKUPS: usize = 8;

/// At most [`PAGE`] items.
#[derive(Serialize, Deserialize)]
pub(super) struct VerifyRequest<T> {
    format: u8,
    items: Vec<T>,
}

impl<T> VerifyRequest<T> {
    pub(super) fn new(items: impl IntoIterator<Item = T>) -> Self {
        VerifyRequest { format: FORMAT, items: items.into_iter().collect() }
    }

    pub(super) fn into_items(self) -> Result<Vec<T>> {
        if self.format != FORMAT {
            return Err(Error::invalid(format!("a request has format {}, not {FORMAT}", self.format)));
        }
        if self.items.len() > PAGE {
            let count = self.items.len();
            return Err(Error::too_large(format!(
                "{count} pins requested at once; at most {PAGE} are allowed"
            )));
        }
        Ok(self.items)
    }
}

/// One copy to verify.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct VerifyItem {
    /// The caller's number for this verification.
    pub id: u64,
    pub cid: Vec<u8>,
    pub is_direct: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum VerifyStage {
    Queued,
    Reading,
    Done { is_intact: bool },
}

struct VerifyJob {
    cid: Cid,
    mode: PinMode,
    stage: VerifyStage,
    asked_at: Instant,
}

#[derive(Default)]
struct VerifyJobs {
    all: BTreeMap<u64, VerifyJob>,
    /// Most recently requested first, so that abandoned work delays nobody.
    queue: VecDeque<u64>,
}

impl VerifyJobs {
    fn unfinished(&self) -> impl Iterator<Item = &VerifyJob> {
        self.all.values().filter(|job| !matches!(job.stage, VerifyStage::Done { .. }))
    }

    fn is_idle(&self) -> bool {
        self.unfinished().next().is_none()
    }

    fn expire(&mut self) {
        self.all.retain(|_, job| job.asked_at.elapsed() < LEASE);
    }

    fn accept(&mut self, orders: &[VerifyItem]) -> Result<()> {
        self.expire();
        let asked_at = Instant::now();
        let mut queued = BTreeSet::new();
        for order in orders {
            if self.all.len() >= MAX_JOBS && !self.all.contains_key(&order.id) {
                continue;
            }
            let cid = cid_of(&order.cid)?;
            let mode = if order.is_direct { PinMode::Direct } else { PinMode::Recursive };
            let job = self.all.entry(order.id).or_insert(VerifyJob {
                cid,
                mode,
                stage: VerifyStage::Queued,
                asked_at,
            });
            job.asked_at = asked_at;
            if job.stage == VerifyStage::Queued {
                queued.insert(order.id);
            }
        }
        self.queue.retain(|id| !queued.contains(id) && self.all.contains_key(id));
        queued.into_iter().rev().for_each(|id| self.queue.push_front(id));
        Ok(())
    }

    fn start_next(&mut self) -> Option<(u64, Cid, PinMode)> {
        while let Some(id) = self.queue.pop_front() {
            if let Some(job) = self.all.get_mut(&id).filter(|job| job.asked_at.elapsed() < LEASE) {
                job.stage = VerifyStage::Reading;
                return Some((id, job.cid, job.mode));
            }
        }
        None
    }

    fn take_result(&mut self, id: u64) -> Option<bool> {
        let VerifyStage::Done { is_intact } = self.all.get(&id)?.stage else { return None };
        self.all.remove(&id);
        Some(is_intact)
    }
}

#[derive(Default)]
pub(super) struct Verifier {
    jobs: Mutex<VerifyJobs>,
    queued: Event,
    /// A worker has found the queue empty.
    drained: Event,
}

impl Verifier {
    async fn until_idle(&self) {
        loop {
            let drained = self.drained.listen();
            if self.jobs.lock().is_idle() {
                return;
            }
            drained.await;
        }
    }

    async fn until_abandoned(&self, id: u64) {
        while self.jobs.lock().all.get(&id).is_some_and(|job| job.asked_at.elapsed() < LEASE) {
            runtime::sleep(LEASE / 10).await;
        }
    }
}

impl PlacementService {
    /// Whether this board certainly has nothing of a pin.
    #[boxed]
    pub(crate) async fn lacks(&self, cid: Cid) -> bool {
        let key = cid.to_bytes();
        let row = self.local.state.get(Table::Local, &key);
        let record = row.and_then(|row| row.map(|bytes| TrackerRecord::decode(&key, &bytes)).transpose());
        // A copy whose root block was damaged still has all its other blocks.
        record.is_ok_and(|record| !record.is_some_and(|record| record.is_held() || record.is_damaged()))
            && self.has_part_of(cid).await == Ok(false)
            && self.local.ipfs.away().is_none()
    }

    /// How many copies a member is reading for the guard, if any; another member's count is that of its last
    /// ping.
    pub fn verifying(&self, peer: &PeerId) -> Option<u64> {
        if *peer == self.local.me {
            let count = self.repin.verifier.jobs.lock().unfinished().count() as u64;
            return (count > 0).then_some(count);
        }
        self.metrics.readings.lock().last_ping(peer)?.verifying
    }
}

pub(super) fn answers(calls: &Handlers<'_, PlacementService>) {
    calls.one(&VERIFY, |service, _, request| Box::pin(verify(service, request)));
    calls.one(&LACKS, |service, _, request| Box::pin(lacks(service, request)));
}

async fn verify(service: &PlacementService, request: VerifyRequest<VerifyItem>) -> Result<Vec<Option<bool>>> {
    let orders = request.into_items()?;
    let shared = &service.repin;
    let verifier = &shared.verifier;
    let was_idle = verifier.jobs.lock().is_idle();
    verifier.jobs.lock().accept(&orders)?;
    verifier.queued.notify(usize::MAX);
    if was_idle {
        smol::future::or(verifier.until_idle(), runtime::sleep(LINGER)).await;
    }
    // Two boards that leave at the same time must not each rely on the other.
    if shared.drained.load(Ordering::SeqCst) {
        return Err(Error::conflict("this peer is drained, so its copies cannot be relied on"));
    }
    let mut jobs = verifier.jobs.lock();
    Ok(orders.iter().map(|order| jobs.take_result(order.id)).collect())
}

async fn lacks(service: &PlacementService, request: VerifyRequest<Vec<u8>>) -> Result<Vec<bool>> {
    let cids = request.into_items()?.iter().map(|key| cid_of(key)).collect::<Result<Vec<_>>>()?;
    let lookups = futures::stream::iter(cids).map(|cid| service.lacks(cid));
    Ok(lookups.buffered(LOOKUPS).take_until(runtime::sleep(LOOKUP_TIME)).collect().await)
}

/// Verifies one queued copy at a time.
pub(crate) struct CopyVerifier {
    service: Arc<PlacementService>,
    number: usize,
    job: Option<(u64, Cid, PinMode)>,
}

impl CopyVerifier {
    pub(crate) fn new(service: &Arc<PlacementService>, number: usize) -> Self {
        CopyVerifier { service: service.clone(), number, job: None }
    }

    async fn is_intact(&self, cid: &Cid, mode: PinMode) -> Result<bool> {
        let ipfs = &self.service.local.ipfs;
        // A lower cluster reports no pin while its holders are off, and the contacted board may only have fetched the blocks.
        Ok(ipfs.verify(cid, mode).await?
            && (!ipfs.is_cluster().await? || covers(ipfs.pin_state(cid).await?, mode, None)))
    }
}

#[async_trait]
impl Worker for CopyVerifier {
    fn name(&self) -> String {
        format!("verify-{}", self.number)
    }

    async fn wait(&mut self, _: Option<Round>) {
        let verifier = &self.service.repin.verifier;
        loop {
            let queued = verifier.queued.listen();
            self.job = verifier.jobs.lock().start_next();
            if self.job.is_some() {
                return;
            }
            verifier.drained.notify(usize::MAX);
            if verifier.jobs.lock().all.is_empty() {
                queued.await;
            } else {
                smol::future::or(queued, runtime::sleep(LEASE)).await;
                verifier.jobs.lock().expire();
            }
        }
    }

    async fn work(&mut self) -> Result<()> {
        let Some((id, cid, mode)) = self.job.take() else { return Ok(()) };
        let verifier = &self.service.repin.verifier;
        let abandoned = async {
            verifier.until_abandoned(id).await;
            Ok(false)
        };
        let verdict = smol::future::or(self.is_intact(&cid, mode), abandoned).await;
        if let Some(job) = verifier.jobs.lock().all.get_mut(&id) {
            job.stage = VerifyStage::Done { is_intact: verdict == Ok(true) };
        }
        let verdict = verdict.map_err(|error| error.context(format!("cannot verify the copy of {cid}")));
        verdict.map(drop).inspect_err(|error| log::warn!(target: "cluster", "{error}"))
    }
}
