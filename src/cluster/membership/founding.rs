//! The RPCs with which several peers found a cluster, or ask each other which cluster they belong to.
//!
//! [`founding`] makes the decisions; this module carries its messages and persists its record. The
//! [`BootstrapResponder`] answers [`FOUND`] for the daemon's whole lifetime, whether the peer is starting,
//! waiting to join, founding, or a member. The call is open to anyone who knows the cluster secret, because
//! callers are not members yet.
//!
//! Invariant: the founding record is on disk before any reply that depends on it is sent. So the responder
//! holds its lock across the write, and a failed write aborts the founding.

use libp2p::PeerId;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::json_file::{JsonFile, JsonLayout};
use pinfold_base::runtime::{self, boxed, Notify};
use pinfold_net::rpc::{Method, Rpc};
use pinfold_raft::founding::{
    self, AskKind, Founding, FoundingOutcome, FoundingPlan, FoundingRecord, FoundingReply, FoundingRequest,
    Membership, OutgoingRequests,
};
use pinfold_raft::{Consensus, WeakConsensus};
use pinfold_state::RaftId;
use smol::lock::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub const FOUND: Method<FoundingRequest, FoundingReply> = Method::open("cluster.found", ASK_LIMIT);
/// The record's file. It is in the data folder, because it belongs with the Raft id.
pub const FILE: &str = "founding.json";
/// How long one answer may take.
pub const ASK_LIMIT: Duration = Duration::from_secs(3);
/// The tick interval of the founding state machine.
const TICK: Duration = Duration::from_millis(100);
/// How often a waiting peer logs which peers are missing.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);
/// Extra time past the limit once enough peers are present, since they are about to agree.
const AGREEMENT_GRACE: Duration = Duration::from_secs(20);
/// How long a peer that could join a cluster waits for the answers of the other listed peers: several probes,
/// because the first one fails for a peer whose address has yet to be discovered.
const ALL_REPLIES_TIMEOUT: Duration = Duration::from_millis(5 * founding::PROBE);
/// The maximum size of a record, in bytes. The longest peer list needs a tenth of it.
const MAX_FILE: u64 = 1 << 20;

/// This peer's stage, as reported to callers.
enum FoundingStage {
    /// Not known yet.
    Starting,
    /// Fresh, without a founding set: it waits to be let into a cluster, or founds one of its own.
    Fresh,
    /// Writing the record failed during the founding.
    Failed(Error),
    Founding(Box<Founding>),
    /// A member, or about to be one.
    Member(WeakConsensus, Option<FoundingPlan>),
}

/// Answers founding calls for the daemon's lifetime. Cheap to clone.
#[derive(Clone)]
pub struct BootstrapResponder {
    inner: Arc<Inner>,
}

struct Inner {
    rpc: Rpc,
    data: PathBuf,
    stage: Mutex<FoundingStage>,
    started: Instant,
    /// Wakes `found` when a message has arrived.
    news: Notify,
}

/// Reads the record of a data folder.
pub fn read_record(data: &Path) -> Result<Option<FoundingRecord>> {
    let path = data.join(FILE);
    let remedy = here("run `pinfold state cleanup` and join the others again");
    let saved = JsonFile::<FoundingRecord>::read_at_most(&path, MAX_FILE)?;
    let Some(record) = saved.or_refuse(&path, &remedy)? else { return Ok(None) };
    if record.format > founding::FORMAT {
        return Err(Error::version(format!(
            "{} was written by a newer pinfold (format {}): start that version or a newer one",
            path.display(),
            record.format
        )));
    }
    Ok(Some(record))
}

/// Resets the data folder's record, if any, for a new Raft id. The peer and bootstrap lists are kept; the
/// promises and decisions made under the old id are dropped.
pub fn renew_record(data: &Path, raft_id: RaftId) -> Result<()> {
    let Some(FoundingRecord { list, bootstrap, .. }) = read_record(data)? else { return Ok(()) };
    write_record(data, &FoundingRecord { bootstrap, ..FoundingRecord::new(raft_id, list) })
}

/// Writes the record of a data folder, durably.
fn write_record(data: &Path, record: &FoundingRecord) -> Result<()> {
    JsonLayout::Text.write(&data.join(FILE), record)
}

impl BootstrapResponder {
    /// Opens the responder for the data folder `data`. Once per host.
    pub fn open(rpc: &Rpc, data: &Path) -> BootstrapResponder {
        let inner = Inner {
            rpc: rpc.clone(),
            data: data.to_owned(),
            stage: Mutex::new(FoundingStage::Starting),
            started: Instant::now(),
            news: Notify::default(),
        };
        let responder = BootstrapResponder { inner: Arc::new(inner) };
        rpc.answers(responder.clone())
            .one(&FOUND, |responder, caller, ask| Box::pin(responder.answer(caller, ask)));
        responder
    }

    /// From now on this peer is a member; `chosen` is what it was founded with, if it was.
    #[boxed]
    pub async fn is_member(&self, consensus: &Consensus, chosen: Option<FoundingPlan>) {
        *self.inner.stage.lock().await = FoundingStage::Member(consensus.downgrade(), chosen);
    }

    /// From now on this peer is known to be fresh, and without a founding set.
    #[boxed]
    pub async fn is_fresh(&self) {
        *self.inner.stage.lock().await = FoundingStage::Fresh;
    }

    /// Saves the peer and bootstrap lists for comparison at the next start ([`founding::Restart`]), keeping
    /// this peer's promises. Ends any running founding, which would otherwise overwrite the record.
    #[boxed]
    pub async fn remember(&self, raft_id: RaftId, list: Vec<String>, bootstrap: Vec<String>) -> Result<()> {
        let mut stage = self.inner.stage.lock().await;
        *stage = FoundingStage::Starting;
        let data = self.inner.data.clone();
        runtime::unblock(move || {
            let record = read_record(&data)?;
            if record.is_none() && list.is_empty() && bootstrap.is_empty() {
                return Ok(());
            }
            let before = record.unwrap_or_else(|| FoundingRecord::new(raft_id, Vec::new()));
            if before.list == list && before.bootstrap == bootstrap {
                return Ok(());
            }
            write_record(&data, &FoundingRecord { list, bootstrap, ..before })
        })
        .await
    }

    /// Asks a peer to which cluster it belongs.
    #[boxed]
    pub async fn ask(&self, peer: PeerId, list: &[String], raft_id: RaftId) -> Result<FoundingReply> {
        let ask = FoundingRequest { list: list.to_vec(), raft_id, kind: AskKind::Hello };
        self.inner.rpc.ask(peer, &FOUND, &ask).await
    }

    /// Founds a cluster with the other listed peers, or finds out that there is one already.
    ///
    /// # Errors
    /// [`Kind::Unavailable`] after `limit`, saying who is missing and why; [`Kind::Conflict`] when a person
    /// must decide; any disk error.
    #[boxed]
    pub async fn found(&self, founding: Founding, limit: Duration) -> Result<FoundingOutcome> {
        *self.inner.stage.lock().await = FoundingStage::Founding(Box::new(founding));
        let deadline = Instant::now() + limit;
        let mut last_logged = Instant::now();
        let mut joining: Option<Instant> = None;
        loop {
            let (outcome, requests, state, unheard) = {
                let mut stage = self.inner.stage.lock().await;
                let now = self.now();
                let requests = self.with(&mut stage, |founding| founding.tick(now)).await?;
                let FoundingStage::Founding(founding) = &*stage else {
                    return Err(Error::internal("founding the cluster ended without a result"));
                };
                let state = (founding.present(now), founding.needed(), founding.missing(now));
                (founding.outcome(now), requests, state, founding.is_unheard())
            };
            match outcome {
                FoundingOutcome::Open => self.post(requests),
                FoundingOutcome::Refuse(error) => return Err(error),
                // A peer that has not answered yet may belong to a different cluster, in which case a person
                // must choose.
                FoundingOutcome::Join(_)
                    if unheard
                        && joining.get_or_insert_with(Instant::now).elapsed() < ALL_REPLIES_TIMEOUT =>
                {
                    self.post(requests)
                }
                done => return Ok(done),
            }
            let (present, needed, missing) = state;
            let late = if present < needed { deadline } else { deadline + AGREEMENT_GRACE };
            let words = || {
                let named = |(peer, why): &(String, String)| {
                    if why.contains(peer) {
                        why.clone()
                    } else {
                        format!("{peer}: {why}")
                    }
                };
                let missing: Vec<String> = missing.iter().map(named).collect();
                let list = present + missing.len();
                format!(
                    "{present} of the {list} peers in cluster.peers are present, {needed} are needed. {}",
                    missing.join(" | ")
                )
            };
            if Instant::now() >= late {
                return Err(Error::unavailable(format!(
                    "no cluster within consensus.raft.wait_for_leader_timeout ({limit:?}): {}",
                    words()
                )));
            }
            if last_logged.elapsed() >= PROGRESS_INTERVAL && !missing.is_empty() {
                last_logged = Instant::now();
                log::info!(target: "cluster", "waiting for the founding set: {}", words());
            }
            smol::future::or(self.inner.news.wait(), runtime::sleep(TICK)).await;
        }
    }

    fn now(&self) -> u64 {
        self.inner.started.elapsed().as_millis() as u64
    }

    /// Runs `work` on the founding, and persists its record before the result can be sent to anyone.
    async fn with<T>(&self, stage: &mut FoundingStage, work: impl FnOnce(&mut Founding) -> T) -> Result<T> {
        let founding = match stage {
            FoundingStage::Founding(founding) => founding,
            FoundingStage::Failed(error) => return Err(error.clone()),
            _ => return Err(Error::unavailable("this peer is not founding a cluster")),
        };
        let result = work(founding);
        if let Some(record) = founding.unsaved() {
            let data = self.inner.data.clone();
            if let Err(error) = runtime::unblock(move || write_record(&data, &record)).await {
                // The in-memory state is ahead of the disk, so this peer must send no further messages.
                let error = error.context("cannot record the founding of the cluster");
                *stage = FoundingStage::Failed(error.clone());
                return Err(error);
            }
        }
        Ok(result)
    }

    /// Sends requests in the background, and feeds each reply or error back to the founding.
    fn post(&self, requests: OutgoingRequests) {
        for (to, ask) in requests {
            let responder = self.clone();
            runtime::spawn(async move {
                let answer = match to.parse::<PeerId>() {
                    Ok(peer) => responder.inner.rpc.ask(peer, &FOUND, &ask).await,
                    Err(error) => Err(Error::invalid(error.to_string())),
                };
                let answer = answer.map_err(|error| {
                    // Strip the RPC's name, which means nothing to the user.
                    let words = error.message();
                    let words =
                        words.split_once(&format!("\"{}\": ", FOUND.name())).map_or(words, |(_, rest)| rest);
                    match error.kind() {
                        // An older pinfold lacks this call, but it is a peer of some cluster all the same.
                        Kind::Version => format!("{words} (or list it in cluster.bootstrap and join it)"),
                        _ => words.to_owned(),
                    }
                });
                responder.heard(&to, &ask.kind, answer).await;
            })
            .detach();
        }
    }

    async fn heard(&self, from: &str, asked: &AskKind, answer: Result<FoundingReply, String>) {
        let now = self.now();
        let requests = {
            let mut stage = self.inner.stage.lock().await;
            self.with(&mut stage, |founding| founding.heard(now, from, asked, answer)).await
        };
        // If the founding has ended or a write has failed, `found` reports it.
        self.post(requests.unwrap_or_default());
        self.inner.news.notify();
    }

    async fn answer(&self, from: PeerId, ask: FoundingRequest) -> Result<FoundingReply> {
        if ask.list.len() > founding::MAX_LISTED {
            return Err(Error::too_large(format!(
                "peer {from} has {} peers in its list, more than {}",
                ask.list.len(),
                founding::MAX_LISTED
            )));
        }
        let from = from.to_string();
        let mut stage = self.inner.stage.lock().await;
        match &mut *stage {
            FoundingStage::Starting => Ok(FoundingReply::Starting),
            FoundingStage::Fresh => Ok(FoundingReply::OtherList(Vec::new())),
            FoundingStage::Founding(_) | FoundingStage::Failed(_) => {
                let now = self.now();
                let answer = self.with(&mut stage, |founding| founding.answer(now, &from, &ask)).await;
                self.inner.news.notify();
                answer
            }
            FoundingStage::Member(consensus, chosen) => {
                let founders = chosen.as_ref().filter(|plan| plan.has(&from, ask.raft_id));
                if let Some(plan) = founders {
                    return Ok(FoundingReply::Chosen(plan.clone()));
                }
                let Some(consensus) = consensus.upgrade() else { return Ok(FoundingReply::Starting) };
                let status = consensus.status();
                let mut members: Vec<String> =
                    consensus.members().iter().map(|m| m.peer_id.to_string()).collect();
                members.sort_unstable();
                if members.is_empty() || status.removed {
                    return Ok(FoundingReply::Starting);
                }
                Ok(FoundingReply::Member(Membership {
                    cluster_id: status.cluster_id,
                    members,
                    applied: status.applied,
                }))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_survives_and_damage_is_told() {
        let dir = tempfile::tempdir().expect("a folder");
        assert_eq!(read_record(dir.path()).expect("none"), None);
        let record = FoundingRecord::new(9, vec!["a".into(), "b".into()]);
        write_record(dir.path(), &record).expect("written");
        assert_eq!(read_record(dir.path()).expect("read"), Some(record.clone()));
        write_record(dir.path(), &FoundingRecord { format: 99, ..record }).expect("written");
        assert_eq!(read_record(dir.path()).unwrap_err().kind(), Kind::Version);
        std::fs::write(dir.path().join(FILE), "{\"format\":").expect("half a file");
        let error = read_record(dir.path()).unwrap_err();
        assert!(error.kind() == Kind::Corrupt && error.message().contains("state cleanup"), "{error}");
    }
}
