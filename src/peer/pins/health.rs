//! Combines the holders' reports into one verdict on a pin, and follows a pin until that verdict is final.
//! This lets a cluster act as a single IPFS daemon for a parent cluster.
//!
//! A holder that cannot be asked counts neither way while another one has the content: the loss of one peer
//! is this cluster's own business (failover will see to it), not its client's. A holder that failed counts
//! against the pin unless enough others (`replication_min`) have it.
//!
//! It must never mistake an earlier attempt's error for one of the current attempt, poll the IPFS nodes twice
//! a second, or wait for a peer that is known to be dead.

use super::status::STATUS_ONE;
use super::PinService;
use crate::pins::options::PinOptions;
use crate::placement::copies::{CopyCounts, HolderStatus};
use crate::rpc::{cid_of, Handlers};
use cid::Cid;
use futures::stream::{self, BoxStream, FuturesUnordered};
use futures::StreamExt;
use libp2p::PeerId;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::GlobalPinInfo;
use pinfold_net::rpc::Method;
use pinfold_state::Pin;
use pinfold_tracker::{StatusRow, TrackerStatus};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The interval between progress reports, as in Kubo.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
const FIRST_REPORT_DELAY: Duration = Duration::from_millis(20);
/// Most pins are done in a moment, so the polling interval starts at this and grows with the time taken.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(4);
/// How long a holder may take to report its progress.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// An upper peer waits only three seconds for a status, and must not notice one holder that hangs.
const LATE_REPLY: Duration = Duration::from_secs(1);
/// An error from before the new attempt is ignored for this long; by then the retry should have begun.
const OLD_ERROR_GRACE: Duration = Duration::from_secs(5);

/// Returns the callee's status and block count for a CID.
const PROGRESS: Method<Vec<u8>, (StatusRow, u64)> = Method::of_members("cluster.progress", REPLY_TIMEOUT);

pub(crate) fn answers(calls: &Handlers<'_, PinService>) {
    calls.one(&PROGRESS, |service, _, key| {
        Box::pin(async move { service.local.tracker().cached_status(&cid_of(&key)?) })
    });
}

/// The status of a pin across all its holders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PinHealth {
    Held,
    /// Work is under way.
    Waiting,
    Failed(String),
}

/// What one holder says.
#[derive(Clone, Debug)]
struct HolderReport {
    peer: PeerId,
    name: String,
    /// `None` if the holder is unreachable.
    row: Option<StatusRow>,
    blocks: u64,
}

/// Combines the holders' reports, each a name, a status and an error.
fn judge<'a>(fewest: i32, holders: impl Iterator<Item = (&'a str, TrackerStatus, &'a str)>) -> PinHealth {
    let mut held = 0;
    let mut waiting = 0;
    let mut silent = None;
    let mut failed: Option<String> = None;
    for (name, status, error) in holders {
        match status {
            TrackerStatus::Pinned | TrackerStatus::Sharded => held += 1,
            TrackerStatus::ClusterError => silent = Some(format!("{name}: {error}")),
            TrackerStatus::PinError | TrackerStatus::UnexpectedlyUnpinned => {
                failed.get_or_insert_with(|| format!("{name}: {}", reason(error)));
            }
            // This includes a peer that has not applied the pin yet.
            _ => waiting += 1,
        }
    }
    let enough = fewest > 0 && held >= fewest;
    match (failed, silent) {
        (Some(error), _) if !enough && waiting == 0 => PinHealth::Failed(error),
        _ if waiting > 0 => PinHealth::Waiting,
        _ if held > 0 => PinHealth::Held,
        (_, Some(error)) => PinHealth::Failed(error),
        _ => PinHealth::Failed("no peer holds it".into()),
    }
}

/// Strips the connector's prefix from a pin error. Through several nested clusters, the prefixes would be
/// longer than the reason itself.
fn reason(error: &str) -> &str {
    match error.split_once(". Message: ") {
        Some((frame, words)) if frame.starts_with("IPFS error (") => words,
        _ => error,
    }
}

impl PinHealth {
    /// The verdict for pin listings, where one good copy counts as held while others are in progress.
    pub fn of(pin: &Pin, info: &GlobalPinInfo) -> PinHealth {
        let holders = info.peer_map.values().filter(|p| p.status != TrackerStatus::Remote);
        PinHealth::listed(pin, holders.map(|p| (&*p.peername, p.status, &*p.error)))
    }

    fn listed<'a>(
        pin: &Pin,
        holders: impl Iterator<Item = (&'a str, TrackerStatus, &'a str)> + Clone,
    ) -> PinHealth {
        match judge(pin.replication_min, holders.clone()) {
            PinHealth::Waiting
                if holders.into_iter().any(|(_, status, _)| status == TrackerStatus::Pinned) =>
            {
                PinHealth::Held
            }
            other => other,
        }
    }
}

impl PinService {
    /// Whether a pin of the shared state is kept, asking every holder to compare with its IPFS node; `None`
    /// for what is not in the state. Once a holder has it, the others count as silent unless they answer soon.
    #[boxed]
    pub async fn holding(&self, cid: &Cid) -> Result<Option<(Pin, PinHealth)>> {
        let Some(pin) = self.local.find(cid)? else { return Ok(None) };
        let (key, alive) = (&cid.to_bytes(), self.metrics.alive());
        let mut silent = self.local.consensus.members();
        silent.retain(|member| member.is_to_hold(&pin));
        let peers = Vec::from_iter(silent.iter().map(|member| member.peer_id));
        let mut asked = FuturesUnordered::from_iter(
            peers
                .into_iter()
                .map(|peer| async move { (peer, self.local.rpc.ask(peer, &STATUS_ONE, key).await) }),
        );
        let mut reports: Vec<(String, TrackerStatus, String)> = Vec::new();
        let mut deadline = None;
        while deadline.is_none() || silent.iter().any(|member| alive.contains(&member.peer_id)) {
            let late = async {
                let Some(deadline) = deadline else { return std::future::pending().await };
                runtime::Timer::at(deadline).await;
                None
            };
            let Some((peer, row)) = smol::future::or(asked.next(), late).await else { break };
            let (status, error) = row.map_or_else(
                |error| (TrackerStatus::ClusterError, error.to_string()),
                |row| (row.status, row.error),
            );
            if status == TrackerStatus::Pinned {
                deadline.get_or_insert(Instant::now() + LATE_REPLY);
            }
            reports.extend(
                silent
                    .extract_if(.., |member| member.peer_id == peer)
                    .map(|member| (member.name, status, error.clone())),
            );
        }
        let holding =
            PinHealth::listed(&pin, reports.iter().map(|(name, status, error)| (&**name, *status, &**error)));
        Ok(Some((pin, holding)))
    }

    /// The options of the existing pin, with the wanted mode and name (if any), so that pinning again changes
    /// nothing else. Without an existing pin, `wanted`.
    pub fn options_of(&self, cid: &Cid, wanted: PinOptions) -> Result<PinOptions> {
        let Some(pin) = self.local.find_plain(cid)? else { return Ok(wanted) };
        let known = PinOptions::of(pin);
        let keeps_check = wanted.keeps_check || known.is_public();
        let name = if wanted.name.is_empty() { known.name } else { wanted.name };
        Ok(PinOptions { name, mode: wanted.mode, keeps_check, ..known })
    }

    /// Pins a CID and yields the holders' total block count twice a second, until the pin is held or fails. A
    /// pin in progress is only followed, so asking twice restarts nothing; a failed one is retried.
    #[boxed]
    pub async fn pin_and_follow(
        self: &Arc<Self>,
        cid: Cid,
        options: PinOptions,
    ) -> Result<BoxStream<'static, Result<u64>>> {
        self.local.check_writable()?;
        let mut existing = self.local.find(&cid)?;
        if existing.is_some() {
            // The pin may have been removed a moment ago, and then there would be nothing to follow.
            self.local.catch_up().await?;
            existing = self.local.find(&cid)?;
        }
        let same = existing.as_ref().filter(|p| {
            p.has_own_pin()
                && p.own_mode() == options.mode
                && (options.name.is_empty() || options.name == p.name)
        });
        if same.is_some() {
            self.confirm_depth(cid, &options).await?;
            return self.follow(cid, false).await;
        }
        let mut before = Vec::new();
        if let Some(pin) = &existing {
            before = self.parts(pin).await;
        }
        self.pin(cid, self.options_of(&cid, options)?).await?;
        Ok(self.watch_pin(cid, before))
    }

    /// Like [`PinService::pin_and_follow`] for a CID that is pinned. Unless it `is_new`, a failed pin is retried.
    #[boxed]
    pub async fn follow(self: &Arc<Self>, cid: Cid, is_new: bool) -> Result<BoxStream<'static, Result<u64>>> {
        let mut before = Vec::new();
        if let Some(pin) = self.local.find(&cid)?.filter(|_| !is_new) {
            before = self.parts(&pin).await;
            if let PinHealth::Failed(_) = judge_parts(&pin, &before, &[]) {
                self.recover(&cid, false).await?;
            }
        }
        Ok(self.watch_pin(cid, before))
    }

    /// Follows a pin; errors that are in `before` count only when they are still there after a while.
    fn watch_pin(self: &Arc<Self>, cid: Cid, before: Vec<HolderReport>) -> BoxStream<'static, Result<u64>> {
        let begun = Instant::now();
        let service = self.clone();
        let first = (Some(FIRST_REPORT_DELAY), 0);
        stream::unfold(first, move |(wait, reached)| {
            let service = service.clone();
            let before = before.clone();
            async move {
                let due = Instant::now() + wait?;
                let seen = loop {
                    let pause = (begun.elapsed() / 5).max(MIN_POLL_INTERVAL);
                    runtime::sleep(pause.min(due.saturating_duration_since(Instant::now()))).await;
                    let old: &[HolderReport] = if begun.elapsed() < OLD_ERROR_GRACE { &before } else { &[] };
                    match service.poll_holders(&cid, old).await {
                        Ok((PinHealth::Waiting, _)) if Instant::now() < due => {}
                        seen => break seen,
                    }
                };
                match seen {
                    Ok((PinHealth::Held, _)) => None,
                    // Never less than before: holders that are done no longer count their blocks.
                    Ok((PinHealth::Waiting, blocks)) => {
                        let blocks = blocks.max(reached);
                        Some((Ok(blocks), (Some(REPORT_INTERVAL), blocks)))
                    }
                    Ok((PinHealth::Failed(why), _)) => Some((Err(Error::ipfs(why)), (None, reached))),
                    Err(error) => Some((Err(error), (None, reached))),
                }
            }
        })
        .boxed()
    }

    async fn poll_holders(&self, cid: &Cid, old: &[HolderReport]) -> Result<(PinHealth, u64)> {
        let pin = self
            .local
            .find(cid)?
            .ok_or_else(|| Error::cancelled(format!("{cid} was unpinned while it was being pinned")))?;
        let parts = self.parts(&pin).await;
        Ok((judge_parts(&pin, &parts, old), parts.iter().map(|p| p.blocks).sum()))
    }

    /// How many blocks each holder has reached, by its peer id.
    #[boxed]
    pub async fn blocks_reached(&self, pin: &Pin) -> BTreeMap<String, u64> {
        self.parts(pin).await.into_iter().map(|part| (part.peer.to_string(), part.blocks)).collect()
    }

    /// Whether every holder has recorded a whole copy.
    #[boxed]
    pub async fn is_held_by_all(&self, pin: &Pin) -> bool {
        self.parts(pin)
            .await
            .iter()
            .all(|part| part.row.as_ref().is_some_and(|row| row.status == TrackerStatus::Pinned))
    }

    /// The copies of a pin by its holders' records, which wakes no disk. A `lagging` holder may be reporting
    /// an earlier pin of the CID.
    pub(super) async fn recorded_copies(&self, pin: &Pin, lagging: &[PeerId]) -> CopyCounts {
        let reports = self.parts(pin).await.into_iter().map(|part| {
            match part.row.filter(|_| !lagging.contains(&part.peer)) {
                Some(row) => HolderStatus { status: row.status, attempts: row.attempts },
                None => HolderStatus { status: TrackerStatus::ClusterError, attempts: 0 },
            }
        });
        CopyCounts::of(pin.replication_min, reports)
    }

    /// Asks every holder at once.
    async fn parts(&self, pin: &Pin) -> Vec<HolderReport> {
        let alive = self.metrics.alive();
        let key = pin.cid.to_bytes();
        let holders = self.local.consensus.members().into_iter().filter(|m| m.is_to_hold(pin));
        let asked = holders.map(|member| {
            let key = &key;
            let alive = alive.contains(&member.peer_id);
            async move {
                let silent = HolderReport { peer: member.peer_id, name: member.name, row: None, blocks: 0 };
                if !alive {
                    return silent;
                }
                match self.local.rpc.ask(member.peer_id, &PROGRESS, key).await {
                    Ok((row, blocks)) => HolderReport { row: Some(row), blocks, ..silent },
                    Err(error) => {
                        log::debug!("{} does not report its progress with {}: {error}", silent.name, pin.cid);
                        silent
                    }
                }
            }
        });
        futures::future::join_all(asked).await
    }
}

fn judge_parts(pin: &Pin, parts: &[HolderReport], old: &[HolderReport]) -> PinHealth {
    let is_old = |part: &HolderReport| old.iter().any(|o| o.peer == part.peer && o.row == part.row);
    let holders = parts.iter().map(|part| match &part.row {
        None => (&*part.name, TrackerStatus::ClusterError, "this peer cannot be queried"),
        Some(row) if row.status != TrackerStatus::Pinned && is_old(part) => {
            (&*part.name, TrackerStatus::Pinning, "")
        }
        Some(row) => (&*part.name, row.status, &*row.error),
    });
    judge(pin.replication_min, holders)
}

#[cfg(test)]
mod tests {
    use super::*;
    use TrackerStatus::{ClusterError, PinError, PinQueued, Pinned, Pinning, Unpinned};

    fn judged(fewest: i32, statuses: &[TrackerStatus]) -> PinHealth {
        judge(fewest, statuses.iter().map(|s| ("p", *s, "why")))
    }

    #[test]
    fn a_dead_holder_is_not_seen_from_above_while_another_has_it() {
        assert_eq!(judged(-1, &[Pinned, ClusterError]), PinHealth::Held);
        assert_eq!(judged(2, &[Pinned, ClusterError]), PinHealth::Held);
        assert_eq!(judged(-1, &[ClusterError]), PinHealth::Failed("p: why".into()));
        assert_eq!(judged(-1, &[Pinning, ClusterError]), PinHealth::Waiting);
    }

    #[test]
    fn a_reason_goes_up_without_its_frames() {
        let framed = "IPFS error (pin/add?arg=x&progress=true). Code: 200. Message: p1: nobody has it";
        assert_eq!(reason(framed), "p1: nobody has it");
        assert_eq!(reason("no progress. Message: none"), "no progress. Message: none");
    }

    #[test]
    fn a_failure_counts_when_too_few_have_it_and_nobody_still_tries() {
        assert_eq!(judged(-1, &[Pinned, PinError]), PinHealth::Failed("p: why".into()));
        assert_eq!(judged(1, &[Pinned, PinError]), PinHealth::Held);
        assert_eq!(judged(2, &[Pinned, PinError]), PinHealth::Failed("p: why".into()));
        assert_eq!(judged(2, &[Pinned, PinError, PinQueued]), PinHealth::Waiting);
        assert_eq!(judged(2, &[Pinned, Unpinned]), PinHealth::Waiting, "it has not heard of it yet");
        assert_eq!(judged(1, &[]), PinHealth::Failed("no peer holds it".into()));
    }
}
