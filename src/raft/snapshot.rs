//! Bringing a far-behind peer up by the whole state instead of entry by entry.
//!
//! raft-rs's snapshot message carries no content: only the mark at which the leader could give one. The
//! receiver holds the message back, opens a stream to its sender and reads the *newest* state from one read
//! transaction there, in chunks, into a replacement beside its own state. When all has arrived it restamps the
//! message with the mark and configuration that really came, hands it to raft-rs, and installs when
//! raft-rs agrees. So a snapshot is never older than it must be, nothing is kept for a peer that may never
//! come, and the driver never waits for the stream.
//!
//! The sender watches each peer to which it sent the message ([`OutgoingSnapshots`]): raft-rs feeds that peer nothing else
//! until it is told how the transfer ended.
//!
//! It must never: install a part of a snapshot, believe a row that is not of a replicated table, or hold more
//! than one chunk in memory.

use super::message::{decode_conf_state, encode_conf_state, MAX_NUMBER};
use async_trait::async_trait;
use pinfold_base::error::{Error, Result};
use pinfold_state::store::{SnapshotSink, SnapshotSource, StateStore, Table, MAX_KEY, MAX_VALUE};
use pinfold_state::{Applied, Member, RaftId};
use raft::eraftpb::{ConfState, Message};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// About how many bytes of rows one chunk has.
pub const CHUNK_BYTES: usize = 256 << 10;
pub const MAX_CHUNK_ROWS: usize = 65_536;
/// Snapshots that one peer gives at one time; more callers are told to come back.
pub const MAX_STREAMS: usize = 2;
/// No chunk for this long ends a transfer, from either end.
pub const IDLE: Duration = Duration::from_secs(30);
/// The longest that opening a transfer may take.
pub const OPEN: Duration = Duration::from_secs(10);
/// A peer that does not begin to fetch what it was offered is offered again after this long.
pub const START_WITHIN: Duration = Duration::from_secs(5);
/// A peer that fetched everything and answers heartbeats should have installed it after this long; its driver
/// answers none while it installs. Then it is looked for again.
pub const INSTALL_WITHIN: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRequest {
    pub cluster_id: u64,
    pub raft_id: RaftId,
    /// The least index it must have.
    pub at_least: u64,
}

/// One frame of a transfer: one header, then rows, then one end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SnapshotChunk {
    Header {
        /// The mark it was taken at.
        applied: Applied,
        /// The configuration at that mark, in the form of [`encode_conf_state`].
        conf_state: Vec<u8>,
    },
    /// Rows in the order of the source: number of the table, key, value.
    Rows(Vec<(u8, Vec<u8>, Vec<u8>)>),
    /// The last: how many rows there were.
    End { rows: u64 },
}

/// A transfer, seen from the receiver.
#[async_trait]
pub trait ChunkStream: Send {
    /// The next chunk; `None` after a good end.
    async fn next(&mut self) -> Result<Option<SnapshotChunk>>;
}

/// A snapshot that arrived whole but is not installed.
pub struct FetchedSnapshot {
    pub applied: Applied,
    pub conf_state: ConfState,
    pub sink: Box<dyn SnapshotSink>,
}

/// Receives rows into a sink, checking everything. The same code serves the simulator.
pub struct SnapshotReceiver {
    sink: Option<Box<dyn SnapshotSink>>,
    head: Option<(Applied, ConfState)>,
    at_least: u64,
    rows: u64,
    ended: bool,
}

impl SnapshotReceiver {
    /// Starts a replacement of the state in `store`.
    pub fn new(store: &dyn StateStore, at_least: u64) -> Result<Self> {
        Ok(SnapshotReceiver {
            sink: Some(store.begin_install()?),
            head: None,
            at_least,
            rows: 0,
            ended: false,
        })
    }

    /// Takes the next chunk. Blocks on the disk.
    pub fn take(&mut self, chunk: SnapshotChunk) -> Result<()> {
        match chunk {
            SnapshotChunk::Header { applied, conf_state } if self.head.is_none() => {
                if applied.index > MAX_NUMBER || applied.term > MAX_NUMBER {
                    return Err(bad("is of an impossible entry"));
                }
                if applied.index < self.at_least || applied.term == 0 {
                    return Err(bad(&format!(
                        "is of entry {}, older than the offered {}",
                        applied.index, self.at_least
                    )));
                }
                let conf_state = decode_conf_state(&conf_state)?;
                if !is_possible(&conf_state) {
                    return Err(bad("has an impossible configuration"));
                }
                self.head = Some((applied, conf_state));
                Ok(())
            }
            SnapshotChunk::Rows(rows) if self.head.is_some() && !self.ended => {
                if rows.len() > MAX_CHUNK_ROWS {
                    return Err(bad("has a chunk of too many rows"));
                }
                self.rows += rows.len() as u64;
                let rows = rows.into_iter().map(check_row).collect::<Result<Vec<_>>>()?;
                match &mut self.sink {
                    Some(sink) => sink.put(rows),
                    None => Err(bad("continues after its end")),
                }
            }
            SnapshotChunk::End { rows } if self.head.is_some() && !self.ended => {
                if rows != self.rows {
                    return Err(bad(&format!("announces {rows} rows but has {}", self.rows)));
                }
                self.ended = true;
                // Here, where nobody waits, and not when the driver installs it.
                self.sink.as_mut().map_or(Ok(()), |sink| sink.finish())
            }
            _ => Err(bad("has a chunk out of order")),
        }
    }

    /// What arrived.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Corrupt`] when the end is missing.
    pub fn finish(mut self) -> Result<FetchedSnapshot> {
        match (self.ended, self.head.take(), self.sink.take()) {
            (true, Some((applied, conf_state)), Some(sink)) => {
                Ok(FetchedSnapshot { applied, conf_state, sink })
            }
            _ => Err(bad("ended before its end")),
        }
    }
}

fn bad(what: &str) -> Error {
    Error::corrupt(format!("the snapshot that the leader sent {what}: requesting it again"))
}

/// Whether Raft can take this configuration over, which it does without a way back: voters, each once, none of them a
/// learner, and no half-way state between two configurations, which pinfold never makes.
fn is_possible(conf: &ConfState) -> bool {
    let mut ids: Vec<u64> = conf.voters.iter().chain(&conf.learners).copied().collect();
    ids.sort_unstable();
    let whole = conf.voters_outgoing.is_empty() && conf.learners_next.is_empty() && !conf.auto_leave;
    whole && !conf.voters.is_empty() && ids[0] != 0 && ids.windows(2).all(|pair| pair[0] != pair[1])
}

fn check_row((table, key, value): (u8, Vec<u8>, Vec<u8>)) -> Result<(Table, Vec<u8>, Vec<u8>)> {
    let table = Table::REPLICATED
        .get(usize::from(table))
        .ok_or_else(|| bad("has a row of a table that is not replicated"))?;
    if key.is_empty() || key.len() > MAX_KEY || value.len() > MAX_VALUE {
        return Err(bad("has a row beyond the limits"));
    }
    Ok((*table, key, value))
}

/// Reads a whole stream into a [`SnapshotReceiver`]; the disk work goes to the blocking pool.
///
/// # Errors
/// As the stream, the disk and the checks say; nothing was installed.
pub async fn receive(
    mut stream: Box<dyn ChunkStream>,
    store: Arc<dyn StateStore>,
    at_least: u64,
) -> Result<FetchedSnapshot> {
    let mut receiver =
        pinfold_base::runtime::unblock(move || SnapshotReceiver::new(&*store, at_least)).await?;
    while let Some(chunk) =
        pinfold_base::runtime::timeout(IDLE, "the snapshot from the leader", stream.next()).await?
    {
        receiver = pinfold_base::runtime::unblock(move || receiver.take(chunk).map(|()| receiver)).await?;
    }
    receiver.finish()
}

/// Gives a snapshot chunk by chunk. Blocks on the disk.
pub struct SnapshotSender {
    source: Box<dyn SnapshotSource>,
    head: Option<ConfState>,
    rows: u64,
    ended: bool,
}

impl SnapshotSender {
    /// A snapshot of which `conf_state` is the configuration at the source's mark.
    pub fn new(source: Box<dyn SnapshotSource>, conf_state: ConfState) -> Self {
        SnapshotSender { source, head: Some(conf_state), rows: 0, ended: false }
    }

    /// The next chunk; `None` after the end.
    pub fn next_chunk(&mut self) -> Result<Option<SnapshotChunk>> {
        if self.ended {
            return Ok(None);
        }
        if let Some(conf) = self.head.take() {
            return Ok(Some(SnapshotChunk::Header {
                applied: self.source.applied(),
                conf_state: encode_conf_state(&conf),
            }));
        }
        let rows = self.source.next(CHUNK_BYTES)?;
        if rows.is_empty() {
            self.ended = true;
            return Ok(Some(SnapshotChunk::End { rows: self.rows }));
        }
        self.rows += rows.len() as u64;
        let number = |table| Table::REPLICATED.iter().position(|t| *t == table);
        let rows = rows
            .into_iter()
            .map(|(table, key, value)| match number(table) {
                Some(n) => Ok((n as u8, key, value)),
                None => Err(Error::internal(format!("the snapshot source gave a row of {table:?}"))),
            })
            .collect::<Result<Vec<_>>>()?;
        Ok(Some(SnapshotChunk::Rows(rows)))
    }
}

/// Configurations by the index from which they hold, newest last, so that a snapshot taken at any mark since
/// our start gets its own.
#[derive(Default)]
pub struct ConfHistory {
    from: Vec<(u64, ConfState)>,
}

/// Configurations that are remembered; a snapshot is read from a mark at most moments old.
const MAX_HISTORY: usize = 32;

impl ConfHistory {
    /// `conf` holds from `index` on.
    pub fn push(&mut self, index: u64, conf: ConfState) {
        self.from.retain(|(i, _)| *i < index);
        self.from.push((index, conf));
        if self.from.len() > MAX_HISTORY {
            self.from.remove(0);
        }
    }

    pub fn at(&self, index: u64) -> Option<ConfState> {
        let behind = usize::from(pinfold_base::planted::is(pinfold_base::planted::Bug::SnapshotConfOfBefore));
        self.from.iter().rev().filter(|(i, _)| *i <= index).nth(behind).map(|(_, c)| c.clone())
    }
}

/// What the leader knows of one offered snapshot.
struct SnapshotOffer {
    index: u64,
    since: u64,
    stage: OfferStage,
}

enum OfferStage {
    Offered,
    Streaming,
    Streamed,
}

/// How a transfer ended, for raft-rs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferOutcome {
    /// All was sent; look for where the peer is now.
    Finish,
    /// Begin again.
    Failure,
}

/// The snapshots that this leader has offered. Times are in ticks.
#[derive(Default)]
pub struct OutgoingSnapshots {
    offers: HashMap<RaftId, SnapshotOffer>,
}

impl OutgoingSnapshots {
    /// A snapshot message left for `to`.
    pub fn offered(&mut self, to: RaftId, index: u64, now: u64) {
        self.offers.insert(to, SnapshotOffer { index, since: now, stage: OfferStage::Offered });
    }

    pub fn started(&mut self, to: RaftId, now: u64) {
        if let Some(offer) = self.offers.get_mut(&to) {
            (offer.stage, offer.since) = (OfferStage::Streaming, now);
        }
    }

    /// The stream to `to` ended. A failure is for raft-rs at once; after a success its own answer is due.
    pub fn ended(&mut self, to: RaftId, good: bool, now: u64) -> Option<TransferOutcome> {
        let offer = self.offers.get_mut(&to)?;
        if good {
            (offer.stage, offer.since) = (OfferStage::Streamed, now);
            return None;
        }
        self.offers.remove(&to);
        Some(TransferOutcome::Failure)
    }

    pub fn unreachable(&mut self, to: RaftId) -> Option<TransferOutcome> {
        let offered = self.offers.get(&to).is_some_and(|o| matches!(o.stage, OfferStage::Offered));
        (offered && self.offers.remove(&to).is_some()).then_some(TransferOutcome::Failure)
    }

    /// Offers that are over, and what to say of them. `waits` tells up to where a peer says it has committed, as
    /// long as raft-rs waits for its snapshot: the peer's own answer to an installed one may have been lost.
    pub fn overdue(
        &mut self,
        now: u64,
        start: u64,
        install: u64,
        waits: impl Fn(RaftId) -> Option<u64>,
    ) -> Vec<(RaftId, TransferOutcome)> {
        let mut verdicts = Vec::new();
        self.offers.retain(|to, offer| {
            let age = now.saturating_sub(offer.since);
            let Some(committed) = waits(*to) else { return false };
            let verdict = match offer.stage {
                _ if committed >= offer.index => TransferOutcome::Finish,
                OfferStage::Offered if age >= start => TransferOutcome::Failure,
                OfferStage::Streamed if age >= install => TransferOutcome::Finish,
                _ => return true,
            };
            verdicts.push((*to, verdict));
            false
        });
        verdicts.sort_by_key(|(to, _)| *to);
        verdicts
    }

    /// The lowest index that an offered snapshot may continue from: the log behind it should stay.
    pub fn lowest(&self) -> Option<u64> {
        self.offers.values().map(|o| o.index).min()
    }
}

/// The snapshot message that waits for its content.
pub struct IncomingSnapshot {
    pub message: Message,
    /// From whom the content comes.
    pub from: Member,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_peer_is_offered_again_and_a_slow_one_is_not() {
        let mut out = OutgoingSnapshots::default();
        out.offered(2, 10, 0);
        out.offered(3, 12, 0);
        assert_eq!(out.lowest(), Some(10));
        out.started(3, 1);
        assert_eq!(out.overdue(4, 5, 50, |_| Some(1)), []);
        assert_eq!(out.overdue(5, 5, 50, |_| Some(1)), [(2, TransferOutcome::Failure)]);
        assert_eq!(out.overdue(500, 5, 50, |_| Some(1)), []);
        assert_eq!(out.ended(3, true, 500), None);
        assert_eq!(out.overdue(549, 5, 50, |_| Some(1)), []);
        assert_eq!(out.overdue(550, 5, 50, |_| Some(1)), [(3, TransferOutcome::Finish)]);
        out.offered(4, 20, 550);
        out.started(4, 550);
        assert_eq!(out.overdue(551, 5, 50, |_| Some(20)), [(4, TransferOutcome::Finish)]);
        out.offered(2, 20, 0);
        assert_eq!(out.unreachable(2), Some(TransferOutcome::Failure));
        assert_eq!(out.unreachable(2), None);
    }

    #[test]
    fn a_snapshot_gets_the_configuration_of_its_own_mark() {
        let conf = |v: &[u64]| ConfState { voters: v.to_vec(), ..Default::default() };
        let mut history = ConfHistory::default();
        history.push(1, conf(&[1]));
        history.push(9, conf(&[1, 2]));
        assert_eq!(history.at(0), None);
        assert_eq!(history.at(8).unwrap().voters, [1]);
        assert_eq!(history.at(9).unwrap().voters, [1, 2]);
    }

    #[test]
    fn a_snapshot_with_a_configuration_that_raft_cannot_take_over_is_refused() {
        let store = pinfold_state::store::memory::MemoryState::new();
        let take = |applied, conf: &ConfState| {
            let mut receiver = SnapshotReceiver::new(&store, 1).unwrap();
            receiver.take(SnapshotChunk::Header { applied, conf_state: encode_conf_state(conf) })
        };
        let conf = |voters: &[u64], learners: &[u64]| ConfState {
            voters: voters.to_vec(),
            learners: learners.to_vec(),
            ..Default::default()
        };
        let mark = Applied { index: 9, term: 2 };
        take(mark, &conf(&[1, 2], &[3])).unwrap();
        let half = ConfState { voters_outgoing: vec![1], ..conf(&[1, 2], &[]) };
        for bad in [conf(&[], &[1]), conf(&[1, 1], &[]), conf(&[1, 2], &[2]), conf(&[0, 1], &[]), half] {
            assert_eq!(take(mark, &bad).unwrap_err().kind(), pinfold_base::Kind::Corrupt, "{bad:?}");
        }
        for mark in [Applied { index: u64::MAX, term: 2 }, Applied { index: 9, term: u64::MAX }] {
            assert_eq!(take(mark, &conf(&[1], &[])).unwrap_err().kind(), pinfold_base::Kind::Corrupt);
        }
    }
}
