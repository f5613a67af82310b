//! Statuses of this peer, row by row in key order, at constant memory.
//!
//! The rows of a peer are a merge of two sorted tables (pins, local records) and the queue. Every peer
//! sends its rows in the same order, so that a global status is a merge of streams and never a map.

use super::plan::{self, TrackerRecord};
use super::presence::{NodePresence, Outage};
use super::queue::{JobQueue, Op, PendingOp};
use futures::stream::{BoxStream, StreamExt as _};
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::types::{StatusFilter, TrackerStatus};
use pinfold_ipfs::{Ipfs, StoreUnavailable};
use pinfold_state::store::{StateStore, Table};
use pinfold_state::Pin;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::Arc;

/// Rows read from a table in one short read transaction.
const PAGE: usize = 1_000;
/// Rows examined per page. A filter that matches nothing must not hold a blocking thread for a whole table,
/// or leave the requesting peer without a sign of life.
const MAX_EXAMINED_PER_PAGE: usize = 20_000;

/// One status of one peer, as it travels between peers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StatusRow {
    /// CID bytes.
    #[serde(with = "pinfold_state::store::record::run")]
    pub key: Vec<u8>,
    pub status: TrackerStatus,
    /// When the status began.
    pub at: Timestamp,
    pub error: String,
    pub attempts: u32,
    pub priority: bool,
}

/// Reads a table in key order, a page at a time. All calls block.
pub struct TableReader {
    store: Arc<dyn StateStore>,
    table: Table,
    page: VecDeque<(Vec<u8>, Vec<u8>)>,
    last: Option<Vec<u8>>,
    done: bool,
}

impl TableReader {
    pub fn new(store: Arc<dyn StateStore>, table: Table) -> Self {
        TableReader::after(store, table, None)
    }

    /// Starts at the first key after `last`.
    pub fn after(store: Arc<dyn StateStore>, table: Table, last: Option<Vec<u8>>) -> Self {
        TableReader { store, table, page: VecDeque::new(), last, done: false }
    }

    /// The next row without taking it.
    pub fn peek(&mut self) -> Result<Option<&(Vec<u8>, Vec<u8>)>> {
        if self.page.is_empty() && !self.done {
            let rows = self.store.scan(self.table, self.last.as_deref(), PAGE)?;
            self.done = rows.len() < PAGE;
            if let Some((key, _)) = rows.last() {
                self.last = Some(key.clone());
            }
            self.page = rows.into();
        }
        Ok(self.page.front())
    }

    pub fn next_row(&mut self) -> Result<Option<(Vec<u8>, Vec<u8>)>> {
        self.peek()?;
        Ok(self.page.pop_front())
    }
}

/// This peer's rows in key order.
pub struct RowReader {
    me: PeerId,
    pins: TableReader,
    records: TableReader,
    queue: Arc<Mutex<JobQueue>>,
    filter: StatusFilter,
    ipfs: Arc<dyn Ipfs>,
    presence: Arc<NodePresence>,
}

impl RowReader {
    pub(super) fn new(
        me: PeerId,
        store: Arc<dyn StateStore>,
        queue: Arc<Mutex<JobQueue>>,
        filter: StatusFilter,
        ipfs: Arc<dyn Ipfs>,
        presence: Arc<NodePresence>,
    ) -> Self {
        RowReader {
            me,
            ipfs,
            presence,
            pins: TableReader::new(store.clone(), Table::Pins),
            records: TableReader::new(store, Table::Local),
            queue,
            filter,
        }
    }

    /// At most `limit` rows that pass the filter, fewer or none when few pass ([`MAX_EXAMINED_PER_PAGE`]);
    /// `None` at the end. Rows of pins that other peers hold are left out: the asking peer knows them from
    /// the state.
    pub fn next_page(&mut self, limit: usize) -> Result<Option<Vec<StatusRow>>> {
        let mut rows = Vec::new();
        let mut examined = 0;
        let (away, outage) = (self.ipfs.away(), self.presence.outage());
        while rows.len() < limit && examined < MAX_EXAMINED_PER_PAGE {
            examined += 1;
            let pin_key = self.pins.peek()?.map(|(k, _)| k.clone());
            let record_key = self.records.peek()?.map(|(k, _)| k.clone());
            let Some(key) = [&pin_key, &record_key].into_iter().flatten().min().cloned() else {
                return Ok((!rows.is_empty()).then_some(rows));
            };
            let pin = match pin_key {
                Some(k) if k == key => self.pins.next_row()?.map(|(_, v)| Pin::decode(&v)).transpose()?,
                _ => None,
            };
            let record = match record_key {
                Some(k) if k == key => {
                    self.records.next_row()?.map(|(k, v)| TrackerRecord::decode(&k, &v)).transpose()?
                }
                _ => None,
            };
            let pending = self.queue.lock().get(&key).copied();
            let row = row(key, pin.as_ref(), &self.me, record.as_ref(), pending.as_ref());
            let row = row.while_away(away.as_ref()).while_silent(outage.as_ref());
            // An `Unpinned` row exists only while its unpin is being rechecked.
            let is_reported = !matches!(row.status, TrackerStatus::Remote | TrackerStatus::Unpinned);
            if is_reported && self.filter.matches(row.status) {
                rows.push(row);
            }
        }
        Ok(Some(rows))
    }

    /// The results of [`Self::next_page`], read on the blocking pool.
    pub fn pages(self, limit: usize) -> BoxStream<'static, Result<Vec<StatusRow>>> {
        let next = move |mut reader: RowReader| {
            runtime::unblock(move || Ok(reader.next_page(limit)?.map(|page| (page, reader))))
        };
        futures::stream::try_unfold(self, next).boxed()
    }
}

impl StatusRow {
    /// Adjusts the status while the block store is unavailable: unreadable content is reported as an error,
    /// with the node's cause. The record is not changed.
    pub(super) fn while_away(mut self, away: Option<&StoreUnavailable>) -> StatusRow {
        if let Some(away) = away {
            use TrackerStatus::{PinError, PinQueued, Pinned, Pinning, UnexpectedlyUnpinned};
            if matches!(self.status, Pinned | Pinning | PinQueued | PinError | UnexpectedlyUnpinned) {
                (self.status, self.error) = (PinError, away.cause.clone());
            }
        }
        self
    }

    /// Adjusts the status while the node does not answer, when its pins cannot be confirmed.
    pub(super) fn while_silent(mut self, outage: Option<&Outage>) -> StatusRow {
        if let Some(outage) = outage {
            if matches!(self.status, TrackerStatus::Pinned | TrackerStatus::UnexpectedlyUnpinned) {
                (self.status, self.error, self.at) =
                    (TrackerStatus::ClusterError, outage.to_string(), outage.since);
            }
        }
        self
    }
}

fn error_of(record: &TrackerRecord) -> String {
    if record.is_damaged() {
        return format!("a block of this copy is damaged or missing: {}", record.error);
    }
    record.message().to_owned()
}

/// The status of one CID here.
pub(super) fn row(
    key: Vec<u8>,
    pin: Option<&Pin>,
    me: &PeerId,
    record: Option<&TrackerRecord>,
    pending: Option<&PendingOp>,
) -> StatusRow {
    let settled = plan::settled_status(pin, me, record);
    let status = match pending {
        // Report what IPFS last confirmed. A settling unpin still has its record, so ignore that.
        Some(PendingOp { op: Op::Unpin, settling: true, .. }) => plan::settled_status(pin, me, None),
        Some(PendingOp { settling: true, .. }) => settled,
        // A repair must not look like a new pin that is on its way.
        Some(PendingOp { op: Op::Pin, .. }) if record.is_some_and(TrackerRecord::is_damaged) => settled,
        Some(PendingOp { op: Op::Pin, running: true, .. }) => TrackerStatus::Pinning,
        Some(PendingOp { op: Op::Pin, .. }) => TrackerStatus::PinQueued,
        Some(PendingOp { op: Op::Unpin, running: true, .. }) => TrackerStatus::Unpinning,
        Some(PendingOp { op: Op::Unpin, .. }) => TrackerStatus::UnpinQueued,
        None => settled,
    };
    let pending = pending.filter(|p| !p.settling);
    let at = match (status, pin, record) {
        (TrackerStatus::Pinned, Some(pin), _) => pin.timestamp,
        (_, _, Some(r)) if pending.is_none() => r.at,
        (TrackerStatus::PinQueued | TrackerStatus::Pinning, Some(pin), _) => pin.timestamp,
        _ => Timestamp::now(),
    };
    StatusRow {
        key,
        status,
        at,
        error: record.filter(|_| status.is_error()).map(error_of).unwrap_or_else(|| match status {
            TrackerStatus::UnexpectedlyUnpinned => "the item should be pinned but it is not".into(),
            _ => String::new(),
        }),
        attempts: pending.map(|p| p.attempt).or(record.map(|r| r.attempts)).unwrap_or(0),
        priority: pending.is_some_and(|p| p.priority),
    }
}
