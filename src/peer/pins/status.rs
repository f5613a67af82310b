//! Global status: a merge of sorted streams, one per peer, against the shared state. Bounded memory.
//!
//! Every peer sends its rows in key order (see `pinfold_tracker::rows`); this peer walks its own copy of the
//! state in the same order. What the state says about peers that hold nothing (`remote`) is added here, so it
//! never crosses the network. A peer that cannot be asked, or is lost on the way, shows as `cluster_error`
//! with the reason from there on.

use super::PinService;
use crate::metrics::Readings;
use crate::placement::copies::HolderStatus;
use crate::rpc::{cid_of, next_or_beat, Handlers, NextItem};
use crate::PEER_TIMEOUT;
use cid::Cid;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt as _};
use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::{GlobalPinInfo, PinInfo, REPLACED_BY_KEY};
use pinfold_net::rpc::{Method, ResponseSink, ResponseStream, StreamOf};
use pinfold_state::store::{StateStore, Table};
use pinfold_state::{Member, Pin};
use pinfold_tracker::{StatusFilter, StatusRow, TableReader, TrackerStatus};
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

pub(crate) mod changes;
pub(crate) mod sync;
#[cfg(test)]
mod tests;

/// Ready items are sent to the client in batches of up to this many; one more batch is computed ahead.
const BATCH_SIZE: usize = 128;

const ROWS_PER_FRAME: usize = 500;
/// How long the caller of `STATUS` may stall the stream: it reads from all peers in lockstep, at the pace of
/// the slowest peer and of its own client.
const STATUS_IDLE: Duration = Duration::from_secs(300);

/// How long a peer may take to catch up with the one that asks for its copies.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// The statuses of a pin that a holder does not have.
const MISSING: &str = "cluster_error,pin_error,pinning,pin_queued,unpinned,unexpectedly_unpinned";

/// Streams the callee's rows that pass the filter, in key order.
const STATUS: Method<StatusFilter, StreamOf<Vec<StatusRow>>> =
    Method::of_members("cluster.status", PEER_TIMEOUT);
/// Returns once the callee has applied this log index, and so knows all pins up to it.
const HAS_APPLIED: Method<u64, ()> = Method::of_members("cluster.has_applied", CATCH_UP_TIMEOUT);
/// Returns the callee's row for a CID.
pub(crate) const STATUS_ONE: Method<Vec<u8>, StatusRow> =
    Method::of_members("cluster.status_one", PEER_TIMEOUT);
/// Retries a CID, and returns its row.
pub(super) const RECOVER_ONE: Method<Vec<u8>, StatusRow> =
    Method::of_holders("cluster.recover_one", PEER_TIMEOUT);
/// Retries all failed pins, and streams the re-queued rows.
const RECOVER: Method<(), StreamOf<Vec<StatusRow>>> = Method::of_holders("cluster.recover", PEER_TIMEOUT);

pub(crate) fn answers(calls: &Handlers<'_, PinService>) {
    calls.each(&STATUS, |service, filter, out| Box::pin(send_rows(service, filter, out)));
    calls.one(&HAS_APPLIED, |service, _, index| {
        Box::pin(async move { service.local.consensus.wait_applied(index).await })
    });
    calls.one(&STATUS_ONE, |service, _, key| {
        Box::pin(async move { service.local.tracker().status(&cid_of(&key)?).await })
    });
    calls.one(&RECOVER_ONE, |service, _, key| {
        Box::pin(async move { service.local.tracker().recover(&cid_of(&key)?).await })
    });
    calls.each(&RECOVER, |service, (), out| {
        let tracker = service.local.tracker().clone();
        Box::pin(send_found(out, |found| async move { tracker.recover_all(found).await }))
    });
    sync::answers(calls);
    changes::answers(calls);
}

async fn send_rows(
    service: &PinService,
    filter: StatusFilter,
    mut out: ResponseSink<'_, Vec<StatusRow>>,
) -> Result<()> {
    out.set_idle(STATUS_IDLE);
    service.local.tracker().refresh().await;
    let mut pages = service.local.tracker().rows(filter).pages(ROWS_PER_FRAME);
    while let Some(page) = pages.try_next().await? {
        match page.is_empty() {
            // An empty page is a keep-alive.
            true => out.send_now(&page).await?,
            false => out.send(&page).await?,
        }
    }
    Ok(())
}

/// Runs a slow comparison of the whole repository, and streams rows as they are found, with keep-alives
/// between them.
async fn send_found<F>(
    mut out: ResponseSink<'_, Vec<StatusRow>>,
    work: impl FnOnce(async_channel::Sender<StatusRow>) -> F,
) -> Result<()>
where
    F: std::future::Future<Output = Result<()>> + Send + 'static,
{
    out.set_idle(STATUS_IDLE);
    let (sender, found) = async_channel::bounded(ROWS_PER_FRAME);
    let work = runtime::spawn(work(sender));
    loop {
        match next_or_beat(&found).await {
            NextItem::Item(row) => out.send(&vec![row]).await?,
            NextItem::Beat => out.send_now(&Vec::new()).await?,
            NextItem::End => return work.await,
        }
    }
}

/// The rows of one peer, with a look-ahead buffer.
pub(crate) struct PeerRows {
    pub(crate) member: Member,
    source: Option<BoxStream<'static, Result<Vec<StatusRow>>>>,
    ahead: VecDeque<StatusRow>,
    /// The last key received, for checking the order.
    last: Vec<u8>,
    /// Looked up again with each page.
    known: Option<PeerDetails>,
    error: Option<String>,
    /// The status of pins for which the peer sends no row.
    default_status: TrackerStatus,
}

/// The details of a peer that accompany each of its rows.
struct PeerDetails {
    id: Arc<str>,
    name: Arc<str>,
    ipfs_id: Arc<str>,
    ipfs_addresses: Arc<[String]>,
}

impl PeerDetails {
    fn of(member: &Member, readings: &Readings) -> PeerDetails {
        let ping = readings.lock().last_ping(&member.peer_id).unwrap_or_default();
        PeerDetails {
            id: member.peer_id.to_string().into(),
            name: member.name.as_str().into(),
            ipfs_id: ping.ipfs_id.into(),
            ipfs_addresses: ping.ipfs_addresses.into(),
        }
    }

    fn with(&self, row: StatusRow) -> (Arc<str>, PinInfo) {
        let info = PinInfo {
            peername: self.name.clone(),
            ipfs_peer_id: self.ipfs_id.clone(),
            ipfs_peer_addresses: self.ipfs_addresses.clone(),
            status: row.status,
            timestamp: row.at,
            error: row.error,
            attempt_count: row.attempts,
            priority_pin: row.priority,
        };
        (self.id.clone(), info)
    }
}

impl PeerRows {
    fn new(member: Member, source: Result<BoxStream<'static, Result<Vec<StatusRow>>>>) -> Self {
        let (source, error) = match source {
            Ok(source) => (Some(source), None),
            Err(error) => (None, Some(error.to_string())),
        };
        PeerRows { source, error, ..PeerRows::none(member) }
    }

    /// A member that has no rows of its own: a witness. What the state says about it is added as for any
    /// member.
    fn none(member: Member) -> Self {
        PeerRows {
            member,
            source: None,
            ahead: VecDeque::new(),
            last: Vec::new(),
            known: None,
            error: None,
            default_status: TrackerStatus::Unpinned,
        }
    }

    /// Fills the look-ahead; after an error or the end it stays empty.
    async fn fill(&mut self) {
        while self.ahead.is_empty() {
            let Some(source) = &mut self.source else { return };
            let page = source.next().await.transpose();
            let checked = page.and_then(|rows| match rows {
                Some(rows) => self.check(&rows).map(|()| Some(rows)),
                None => Ok(None),
            });
            match checked {
                Ok(Some(rows)) => {
                    self.ahead.extend(rows);
                    self.known = None;
                }
                Ok(None) => self.source = None,
                Err(error) => {
                    self.error = Some(error.to_string());
                    self.source = None;
                }
            }
        }
    }

    /// Rejects unordered rows and invalid CIDs, so that one peer cannot corrupt the merge.
    fn check(&mut self, rows: &[StatusRow]) -> Result<()> {
        for row in rows {
            if row.key <= self.last || Cid::try_from(row.key.as_slice()).is_err() {
                return Err(Error::corrupt(format!(
                    "{} sent statuses out of order; it may be running another version of pinfold",
                    self.member.peer_id
                )));
            }
            self.last.clone_from(&row.key);
        }
        Ok(())
    }

    /// The status of a pin on this peer. Must be called in key order.
    #[boxed]
    pub(crate) async fn status_of(&mut self, key: &[u8]) -> HolderStatus {
        loop {
            self.fill().await;
            let unreported = HolderStatus { status: self.default_status, attempts: 0 };
            match self.ahead.front() {
                None if self.error.is_some() => {
                    return HolderStatus { status: TrackerStatus::ClusterError, ..unreported }
                }
                Some(row) if row.key.as_slice() < key => drop(self.ahead.pop_front()),
                Some(row) if row.key == key => {
                    return HolderStatus { status: row.status, attempts: row.attempts }
                }
                _ => return unreported,
            }
        }
    }

    fn known(&mut self, readings: &Readings) -> &PeerDetails {
        self.known.get_or_insert_with(|| PeerDetails::of(&self.member, readings))
    }

    fn take(&mut self, key: &[u8]) -> Option<StatusRow> {
        (self.ahead.front()?.key == key).then(|| self.ahead.pop_front())?
    }
}

/// Merges the peers' rows with the pins in the state.
struct StatusMerge {
    state: Arc<dyn StateStore>,
    readings: Arc<Readings>,
    filter: StatusFilter,
    peers: Vec<PeerRows>,
    /// The state in key order; `None` when only rows count.
    pins: Option<PinWalk>,
    /// Whether it is an error when not a single peer can answer.
    requires_answer: bool,
}

/// The pins of the state, page by page.
struct PinWalk {
    reader: Option<TableReader>,
    ahead: VecDeque<(Vec<u8>, Pin)>,
}

/// Pins decoded ahead of the merge.
const PIN_PAGE: usize = 500;

impl PinWalk {
    async fn fill(&mut self) -> Result<()> {
        if !self.ahead.is_empty() {
            return Ok(());
        }
        let Some(mut reader) = self.reader.take() else { return Ok(()) };
        let (reader, page) = runtime::unblock(move || {
            let mut page = VecDeque::new();
            while page.len() < PIN_PAGE {
                match reader.next_row() {
                    Ok(Some((key, value))) => match Pin::decode(&value) {
                        Ok(pin) => page.push_back((key, pin)),
                        Err(error) => return (None, Err(error)),
                    },
                    Ok(None) => return (None, Ok(page)),
                    Err(error) => return (None, Err(error)),
                }
            }
            (Some(reader), Ok(page))
        })
        .await;
        self.reader = reader;
        self.ahead = page?;
        Ok(())
    }
}

impl StatusMerge {
    /// The next item, or `None` at the end.
    async fn next(&mut self) -> Result<Option<GlobalPinInfo>> {
        loop {
            for rows in &mut self.peers {
                rows.fill().await;
            }
            if self.requires_answer
                && !self.peers.iter().any(|rows| rows.error.is_none() && !rows.member.witness)
            {
                return self.end();
            }
            let mut key =
                self.peers.iter().filter_map(|r| r.ahead.front()).map(|row| &row.key).min().cloned();
            let mut pin = None;
            if let Some(walk) = &mut self.pins {
                walk.fill().await?;
                if let Some((pin_key, _)) = walk.ahead.front() {
                    if key.as_ref().is_none_or(|k| pin_key <= k) {
                        pin = walk.ahead.pop_front();
                        key = pin.as_ref().map(|(k, _)| k.clone());
                    }
                }
            }
            let Some(key) = key else { return self.end() };
            let mut pin = pin.map(|(_, pin)| pin);
            if pin.is_none() && self.pins.is_none() {
                pin = find_by_key(&self.state, &key)?;
            }
            if let Some(item) = self.item(&key, pin.as_ref())? {
                return Ok(Some(item));
            }
        }
    }

    /// Ends the merge. With `requires_answer`, fails once if no peer could answer.
    fn end(&mut self) -> Result<Option<GlobalPinInfo>> {
        if !std::mem::take(&mut self.requires_answer) {
            return Ok(None);
        }
        let silent = self
            .peers
            .iter()
            .filter_map(|rows| rows.error.as_ref().map(|error| format!("{}: {error}", rows.member.name)));
        let silent: Vec<String> = silent.collect();
        if silent.len() < self.peers.iter().filter(|rows| !rows.member.witness).count() {
            Ok(None)
        } else {
            Err(Error::unavailable(silent.join("; ")))
        }
    }

    fn item(&mut self, key: &[u8], pin: Option<&Pin>) -> Result<Option<GlobalPinInfo>> {
        let cid =
            Cid::try_from(key).map_err(|e| Error::corrupt(format!("a CID in the state is damaged: {e}")))?;
        let mut peer_map = BTreeMap::new();
        let mut silent = Vec::new();
        for rows in &mut self.peers {
            if let Some(error) = rows.error.clone().filter(|_| rows.ahead.is_empty()) {
                let concerned = pin.is_none_or(|p| rows.member.is_to_hold(p));
                if concerned {
                    let row = StatusRow { error, ..plain_row(TrackerStatus::ClusterError) };
                    silent.push(rows.known(&self.readings).with(row));
                    continue;
                }
            }
            let row = match rows.take(key) {
                Some(row) => row,
                None if self.pins.is_some() && self.filter.matches(TrackerStatus::Remote) => match pin {
                    Some(p) if !rows.member.is_to_hold(p) => plain_row(TrackerStatus::Remote),
                    _ => continue,
                },
                None => continue,
            };
            peer_map.extend([rows.known(&self.readings).with(row)]);
        }
        if !peer_map.is_empty() || self.filter.matches(TrackerStatus::ClusterError) && pin.is_some() {
            peer_map.extend(silent);
        }
        if peer_map.is_empty() {
            return Ok(None);
        }
        let name_of = |peer: &PeerId| {
            let of_peer = self.peers.iter().find(|rows| rows.member.peer_id == *peer);
            of_peer.and_then(|rows| rows.known.as_ref()).map(|known| known.id.clone())
        };
        Ok(Some(global(&cid, pin, peer_map, name_of)))
    }
}

/// A row that no peer sent.
fn plain_row(status: TrackerStatus) -> StatusRow {
    StatusRow {
        key: Vec::new(),
        status,
        at: Timestamp::now(),
        error: String::new(),
        attempts: 0,
        priority: false,
    }
}

fn find_by_key(state: &Arc<dyn StateStore>, key: &[u8]) -> Result<Option<Pin>> {
    state.get(Table::Pins, key)?.map(|v| Pin::decode(&v)).transpose()
}

/// Names the successor of a replaced pin, whichever claim has labelled the record.
fn shown_metadata(pin: &Pin) -> BTreeMap<String, String> {
    let (mut metadata, replaced) =
        (pin.metadata.clone(), pin.replacements().next().filter(|_| pin.only_requested));
    metadata.extend(replaced.map(|claim| (REPLACED_BY_KEY.to_owned(), claim.successor.to_string())));
    metadata
}

/// The status of a CID on these peers. `known` returns a holder's id as text, if that is cached.
fn global(
    cid: &Cid,
    pin: Option<&Pin>,
    peer_map: BTreeMap<Arc<str>, PinInfo>,
    known: impl Fn(&PeerId) -> Option<Arc<str>>,
) -> GlobalPinInfo {
    let text = |peer: &PeerId| known(peer).unwrap_or_else(|| peer.to_string().into());
    GlobalPinInfo {
        cid: cid.to_string(),
        name: pin.map(|p| p.name.clone()).unwrap_or_default(),
        allocations: Some(pin.map(|p| p.allocations.iter().map(text).collect()).unwrap_or_default()),
        origins: pin.map(|p| p.origins.iter().map(ToString::to_string).collect()),
        created: pin.map_or_else(Timestamp::now, |p| p.timestamp),
        metadata: pin.map(shown_metadata).filter(|metadata| !metadata.is_empty()),
        peer_map,
    }
}

impl PinService {
    /// Status of one CID (unknown: every peer `unpinned`).
    #[boxed]
    pub async fn status(&self, cid: &Cid, local: bool) -> Result<GlobalPinInfo> {
        self.ask_all(cid, local, &STATUS_ONE).await
    }

    /// The holders that do not confirm in time that they have caught up with this peer.
    #[boxed]
    pub async fn lagging(&self) -> Vec<PeerId> {
        let applied = self.local.consensus.status().applied;
        let asked = self.local.holder_ids().into_iter().map(|peer| async move {
            self.local.rpc.ask(peer, &HAS_APPLIED, &applied).await.is_err().then_some(peer)
        });
        futures::future::join_all(asked).await.into_iter().flatten().collect()
    }

    /// Retries one CID everywhere (or here).
    ///
    /// # Errors
    /// With `local`, NotFound for a CID that is not pinned.
    #[boxed]
    pub async fn recover(&self, cid: &Cid, local: bool) -> Result<GlobalPinInfo> {
        if local {
            self.local.allocation(cid).await?;
        }
        self.ask_all(cid, local, &RECOVER_ONE).await
    }

    async fn ask_all(
        &self,
        cid: &Cid,
        local: bool,
        method: &Method<Vec<u8>, StatusRow>,
    ) -> Result<GlobalPinInfo> {
        let key = cid.to_bytes();
        let pin = find_by_key(&self.local.state, &key)?;
        let me = self.local.me;
        let asked =
            self.local.consensus.members().into_iter().filter(|m| !local || m.peer_id == me).map(|member| {
                let key = key.clone();
                let pin = pin.as_ref();
                async move {
                    // Skip other peers that do not hold the pin, and witnesses, which have no IPFS node.
                    let concerned =
                        !member.witness && (member.peer_id == me || pin.is_none_or(|p| member.is_to_hold(p)));
                    let row = match concerned {
                        false if pin.is_none() => Ok(plain_row(TrackerStatus::Unpinned)),
                        false => Ok(plain_row(TrackerStatus::Remote)),
                        true => self.local.rpc.ask(member.peer_id, method, &key).await,
                    };
                    let row = row.unwrap_or_else(|error| StatusRow {
                        error: self.local.unreached(&member, &error),
                        ..plain_row(TrackerStatus::ClusterError)
                    });
                    PeerDetails::of(&member, &self.metrics.readings).with(row)
                }
            });
        let peer_map = futures::future::join_all(asked).await.into_iter().collect();
        let mut item = global(cid, pin.as_ref(), peer_map, |_| None);
        if !local {
            Box::pin(self.unfetched_check().explain(vec![&mut item])).await;
        }
        Ok(item)
    }

    /// Status of everything that matches, merged over all peers in bounded memory.
    #[boxed]
    pub async fn status_all(
        &self,
        filter: StatusFilter,
        local: bool,
    ) -> Result<BoxStream<'static, Result<GlobalPinInfo>>> {
        let peers = self.rows(local, &STATUS, &filter).await;
        let reader = TableReader::new(self.local.state.clone(), Table::Pins);
        // No peer sends rows for the first two, and nearly every pin has the third.
        let needs_all = [TrackerStatus::Remote, TrackerStatus::ClusterError, TrackerStatus::Pinned]
            .into_iter()
            .any(|status| filter.matches(status));
        let pins = needs_all.then(|| PinWalk { reader: Some(reader), ahead: VecDeque::new() });
        let items = run(self.merge(filter, peers, pins));
        if local {
            return Ok(items);
        }
        let check = self.unfetched_check();
        let explained = items.ready_chunks(BATCH_SIZE).then(move |mut batch| {
            let check = check.clone();
            async move {
                let items = batch.iter_mut().flatten().collect();
                check.explain(items).await;
                stream::iter(batch)
            }
        });
        Ok(explained.flatten().boxed())
    }

    /// Each member's rows for all pins. A member that has caught up with this peer sends only the pins that
    /// it lacks, so a healthy cluster sends almost nothing. A lagging one may not know some pins, so it sends
    /// all rows and counts as having only those that it reports.
    #[boxed]
    pub(super) async fn rows_of_each(&self, silent: &[PeerId]) -> Result<Vec<PeerRows>> {
        let missing = StatusFilter::parse(MISSING)?;
        let applied = self.local.consensus.status().applied;
        let asked = self.local.consensus.members().into_iter().map(|member| async move {
            if silent.contains(&member.peer_id) {
                return PeerRows::new(member, Err(Error::unavailable("it does not answer")));
            }
            // A release without this call is asked for everything, too.
            let is_behind = self.local.rpc.ask(member.peer_id, &HAS_APPLIED, &applied).await.is_err();
            let (filter, unreported) = if is_behind {
                (StatusFilter::ALL, TrackerStatus::Unpinned)
            } else {
                (missing, TrackerStatus::Pinned)
            };
            PeerRows { default_status: unreported, ..self.rows_of(member, &STATUS, &filter).await }
        });
        Ok(futures::future::join_all(asked).await)
    }

    fn merge(&self, filter: StatusFilter, peers: Vec<PeerRows>, pins: Option<PinWalk>) -> StatusMerge {
        let state = self.local.state.clone();
        let readings = self.metrics.readings.clone();
        StatusMerge { state, readings, filter, peers, pins, requires_answer: false }
    }

    /// The rows of each member, or with `local` only of this peer.
    async fn rows<Q: Serialize + Sync>(
        &self,
        local: bool,
        method: &Method<Q, StreamOf<Vec<StatusRow>>>,
        request: &Q,
    ) -> Vec<PeerRows> {
        let me = self.local.me;
        let members = self.local.consensus.members().into_iter().filter(|m| !local || m.peer_id == me);
        futures::future::join_all(members.map(|member| self.rows_of(member, method, request))).await
    }

    async fn rows_of<Q: Serialize + Sync>(
        &self,
        member: Member,
        method: &Method<Q, StreamOf<Vec<StatusRow>>>,
        request: &Q,
    ) -> PeerRows {
        if member.witness {
            return PeerRows::none(member);
        }
        // The other peers' streams stall while this one connects; see `STATUS_IDLE`.
        let rows = self.local.rpc.each(member.peer_id, method, request).await;
        let rows = rows.map_err(|error| Error::new(error.kind(), self.local.unreached(&member, &error)));
        PeerRows::new(member, rows.map(ResponseStream::stream))
    }

    /// Retries everything in error; yields what was re-queued.
    #[boxed]
    pub async fn recover_all(&self, local: bool) -> Result<BoxStream<'static, Result<GlobalPinInfo>>> {
        let peers = self.rows(local, &RECOVER, &()).await;
        // Only what peers re-queued is shown: a filter that matches no synthesised row.
        let filter = StatusFilter::parse("queued,pinning,unpinning")?;
        Ok(run(self.merge(filter, peers, None)))
    }
}

/// Runs a merge in a task of its own, a bounded number of items ahead of the reader.
fn run(merge: StatusMerge) -> BoxStream<'static, Result<GlobalPinInfo>> {
    let items = stream::unfold(Some(Box::new(merge)), |merge| async move {
        let mut merge = merge?;
        match merge.next().await {
            Ok(item) => item.map(|item| (Ok(item), Some(merge))),
            Err(error) => Some((Err(error), None)),
        }
    });
    let mut batches = items.boxed().ready_chunks(BATCH_SIZE);
    let (sender, ready) = async_channel::bounded(1);
    runtime::spawn(async move {
        while let Some(batch) = batches.next().await {
            if sender.send(batch).await.is_err() {
                return;
            }
        }
    })
    .detach();
    ready.flat_map(stream::iter).boxed()
}
