//! The handle through which the rest of the program uses consensus.
//!
//! Its operations are asynchronous, time-limited, and safe to call from anywhere. A change is forwarded to
//! the leader, and retried with the same id (see `proposals`) if the leader changes; the caller sees one
//! answer.
//!
//! `incoming` handles requests from other peers, and `quorum` reports which voters are reachable.

pub(super) mod incoming;
mod quorum;

use super::driver::{Driver, Input};
use super::inbox::{self, Inbox, InboxError, InboxItem};
use super::journal::Journal;
use super::presence::PresenceMonitor;
use super::proposals::{Committed, Reply};
use super::raft_loop::{self, RaftLoop};
use super::settings::RaftSettings;
use super::shared::Shared;
use super::wire::{MemberRequest, MemberRequestKind, ProposeRequest, RaftTransport};
use super::{bootstrap, ConsensusConfig, RaftStatus, StartMode};
use libp2p::{Multiaddr, PeerId};
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::meter;
use pinfold_base::runtime::{self, boxed};
use pinfold_state::formation::Phase;
use pinfold_state::store::{LogStore, StateStore};
use pinfold_state::{version, Command, Event, Member, Outcome, PinChange, RaftId, RaftRole, UpdateMember};
use std::future::Future;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// Delay before a membership change is retried. A change of leader or members cuts it short.
const RETRY_DELAY: Duration = Duration::from_millis(25);
/// How far a reply may exceed its time limit before the Raft loop is considered hung.
const REPLY_GRACE: Duration = Duration::from_secs(2);
/// The longest that stopping may take: one flush of the state.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Inner {
    config: ConsensusConfig,
    pub(super) raft_id: RaftId,
    pub(super) cluster_id: u64,
    pub(super) inbox: Arc<Inbox>,
    pub(super) shared: Arc<Shared>,
    pub(super) wire: Arc<dyn RaftTransport>,
    pub(super) state: Arc<dyn StateStore>,
    next_id: AtomicU64,
    streams: AtomicUsize,
}

impl Inner {
    /// Gives the driver a result that must not get lost.
    pub(super) fn deliver(&self, result: Input) {
        self.inbox.deliver(InboxItem::Input(result));
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.inbox.close();
    }
}

/// Handle to the running consensus; clone is cheap. Consensus stops when the last handle is gone.
#[derive(Clone)]
pub struct Consensus {
    inner: Arc<Inner>,
}

/// A handle that does not keep consensus alive.
#[derive(Clone)]
pub struct WeakConsensus {
    inner: Weak<Inner>,
}

impl WeakConsensus {
    /// The handle, while consensus runs.
    pub fn upgrade(&self) -> Option<Consensus> {
        self.inner.upgrade().map(|inner| Consensus { inner })
    }
}

/// Where a change goes.
enum LeaderIs {
    Here,
    At(Member),
}

impl Consensus {
    /// Starts consensus on these stores: prepares them, then starts the Raft loop. Blocks on the disk.
    pub fn start(
        config: ConsensusConfig,
        start: StartMode,
        mut log: Box<dyn LogStore>,
        state: Arc<dyn StateStore>,
        wire: Arc<dyn RaftTransport>,
    ) -> Result<Consensus> {
        let (seed, random) = (random()?, random()?);
        let cluster_id = bootstrap::prepare(&start, config.peer_id, &config.name, random, &mut *log, &state)?;
        let raft_id = log.incarnation().raft_id;
        let settings = RaftSettings::new(&config, raft_id, cluster_id, seed);
        let failure = super::storage::FirstError::default();
        let driver = Driver::open(settings.clone(), log, state.clone(), failure.clone())?;
        let shared = Arc::new(Shared::new(&driver));
        let inner = Arc::new(Inner {
            config,
            raft_id,
            cluster_id,
            inbox: Arc::default(),
            shared: shared.clone(),
            wire,
            state,
            next_id: AtomicU64::new(settings.mix(3)),
            streams: AtomicUsize::new(0),
        });
        let watch = PresenceMonitor::new(settings.heartbeat_ticks, settings.heartbeat());
        runtime::spawn(raft_loop::announce_presence(
            Arc::downgrade(&inner),
            shared,
            settings.heartbeat(),
            watch,
        ))
        .detach();
        runtime::spawn(RaftLoop::new(driver, &settings, &inner).run(failure)).detach();
        Ok(Consensus { inner })
    }

    /// A handle that does not keep consensus alive.
    pub fn downgrade(&self) -> WeakConsensus {
        WeakConsensus { inner: Arc::downgrade(&self.inner) }
    }

    /// Commits a command: here if we lead, else at the leader, waiting and retrying within the limits.
    /// Returns when a majority has it durably *and this peer has applied it*.
    ///
    /// # Errors
    /// The command's own deterministic error; [`Kind::Unavailable`] without a leader or with full queues;
    /// [`Kind::Timeout`] when it was not committed in time (it may be later); [`Kind::Conflict`] when it was
    /// sent to a leader and nobody can tell any more whether it was committed; [`Kind::Full`] when this
    /// peer's disk is nearly full.
    #[boxed]
    pub async fn propose(&self, command: Command) -> Result<Outcome> {
        if let Some(why) = self.inner.state.full().filter(|_| command.needs_disk_space()) {
            return Err(Error::full(why));
        }
        command.check()?;
        self.check_spoken(&command)?;
        let data = command.encode();
        let returns_pin = matches!(command, Command::Pin(PinChange::Remove(_)));
        drop(command);
        if data.len() > Command::MAX_BYTES {
            return Err(Error::too_large(format!(
                "the change has {} bytes, more than the limit of {}",
                data.len(),
                Command::MAX_BYTES
            )));
        }
        let began = Instant::now();
        let id = self.inner.next_id.fetch_add(1, Ordering::Relaxed);
        let (committed, here) = match self.propose_since(id, &data).await {
            // The only attempt was refused, so the proposal is in no log. This peer's `since` was too old:
            // catch up and retry.
            (1, Err(error)) if error.kind() == Kind::Conflict => {
                self.read_index().await?;
                if Phase::read(&*self.inner.state)?.is_dissolved() {
                    // The same request will work once this peer has joined the other cluster.
                    return Err(Error::unavailable(error.message()));
                }
                self.propose_since(id, &data).await.1?
            }
            (_, result) => result?,
        };
        let mut outcome = committed.outcome;
        if !here {
            self.wait_applied(committed.index).await?;
            if returns_pin {
                // The wire format of an outcome has only the pin fields of the first release. The local
                // outcome is complete.
                let limit = self.inner.config.network_timeout;
                let known = self.ask(limit, "the removed pin", |reply| Input::Recall(id, reply)).await;
                outcome = known.unwrap_or(outcome);
            }
        }
        meter::COMMITS.add(began.elapsed());
        Ok(outcome)
    }

    /// Proposes with retries. Returns the number of attempts, the result, and whether this peer was the
    /// leader.
    async fn propose_since(&self, id: u64, data: &[u8]) -> (usize, Result<(Committed, bool)>) {
        let status = self.status();
        // Everything committed so far precedes this proposal.
        let since = (status.cluster_version >= version::PROPOSALS_SAY_SINCE).then_some(status.committed);
        let (retries, pause) = (self.inner.config.commit_retries, self.inner.config.commit_retry_delay);
        let asked = AtomicUsize::new(0);
        let result = self
            .at_leaders(retries, pause, |place, limit| {
                asked.fetch_add(1, Ordering::Relaxed);
                let data = data.to_vec();
                async move {
                    match place {
                        LeaderIs::Here => Ok((self.propose_here(id, since, data, limit).await?, true)),
                        LeaderIs::At(leader) => {
                            let request =
                                ProposeRequest { cluster_id: self.inner.cluster_id, id, command: data };
                            let answer = self.inner.wire.propose(&leader, since, request, limit).await?;
                            Ok((answer.decode()?, false))
                        }
                    }
                }
            })
            .await;
        (asked.into_inner(), result)
    }

    async fn propose_here(
        &self,
        id: u64,
        since: Option<u64>,
        data: Vec<u8>,
        limit: Duration,
    ) -> Result<Committed> {
        self.ask(limit, "the change", |reply| Input::Propose { id, since, data, reply }).await
    }

    /// Returns when local reads are as fresh as the moment of the call (ReadIndex).
    ///
    /// # Errors
    /// [`Kind::Timeout`] when no leader confirmed it in time.
    #[boxed]
    pub async fn read_index(&self) -> Result<()> {
        self.ask(self.inner.config.network_timeout, "the read", Input::Read).await
    }

    /// A progress counter for the watchdog: if it stops, the driver is hung, for example on the disk. Calling
    /// this while the driver is idle counts as progress.
    pub fn progress_counter(&self) -> u64 {
        let shared = &self.inner.shared;
        let idle = u64::from(shared.waiting.load(Ordering::Relaxed));
        shared.beats.fetch_add(idle, Ordering::Relaxed) + idle
    }

    /// Returns after the next change of the [`RaftStatus`] other than progress of the log, counting from this
    /// call.
    pub fn next_change(&self) -> impl Future<Output = ()> {
        let watch = self.inner.shared.watch();
        async move { _ = watch.recv().await }
    }

    pub fn status(&self) -> RaftStatus {
        self.inner.shared.status()
    }

    /// The cluster version as applied locally, which limits the commands allowed in the log (see
    /// [`version`]).
    pub fn cluster_version(&self) -> u16 {
        self.inner.shared.status().cluster_version
    }

    fn check_spoken(&self, command: &Command) -> Result<()> {
        self.check_version(command.needs())
    }

    /// Refuses what not every member of this cluster would understand.
    ///
    /// # Errors
    /// [`Kind::Unavailable`] while the cluster version is below `needed`, naming the peers to upgrade.
    pub fn check_version(&self, needed: u16) -> Result<()> {
        let spoken = self.cluster_version();
        if needed <= spoken {
            return Ok(());
        }
        let late = self
            .members()
            .into_iter()
            .filter(|member| version::spoken_by(&member.version) < needed || !self.answers(member));
        let late: Vec<String> = late.map(|member| member.name).collect();
        let waiting =
            if late.is_empty() { String::new() } else { format!(" (waiting for {})", late.join(", ")) };
        Err(Error::unavailable(format!(
            "the cluster still speaks version {spoken}, but this change needs version {needed}: it becomes possible \
             once every peer runs pinfold {} and is up{waiting}",
            version::first_release(needed)
        )))
    }

    /// Members as replicated, sorted by peer id.
    pub fn members(&self) -> Vec<Member> {
        self.inner.shared.members().to_vec()
    }

    /// Whether `peer` is a known member. A joiner that knows no members yet accepts every peer, as they all
    /// have the cluster secret.
    pub fn is_member(&self, peer: &PeerId) -> bool {
        let members = self.inner.shared.members();
        members.is_empty() || members.iter().any(|m| m.peer_id == *peer)
    }

    /// Whether this member is a witness, as replicated.
    pub fn is_witness(&self, peer: &PeerId) -> bool {
        self.inner.shared.members().iter().any(|m| m.peer_id == *peer && m.witness)
    }

    pub fn leader(&self) -> Option<Member> {
        let leader = self.inner.shared.status().leader?;
        self.inner.shared.members().iter().find(|m| m.raft_id == leader).cloned()
    }

    /// Waits until there is a leader.
    ///
    /// # Errors
    /// [`Kind::Unavailable`] after `limit`, with how many voters are connected.
    #[boxed]
    pub async fn wait_leader(&self, limit: Duration) -> Result<Member> {
        let deadline = Instant::now() + limit;
        let mut watch = None;
        loop {
            if let Some(error) = self.inner.shared.ended() {
                return Err(error);
            }
            if self.status().removed {
                return Err(removed());
            }
            if let Some(leader) = self.leader() {
                return Ok(leader);
            }
            let rest = deadline.saturating_duration_since(Instant::now());
            if rest.is_zero() {
                return Err(self.no_leader());
            }
            // Every proposal passes here, so the watch is made only once the first check has found no leader.
            if let Some(watch) = watch.take() {
                wait_closed(watch, rest).await;
            }
            watch = Some(self.inner.shared.watch());
        }
    }

    /// Waits until we are a member and have applied what was committed at the time of joining.
    ///
    /// # Errors
    /// [`Kind::Timeout`] or [`Kind::Unavailable`] after `limit`.
    #[boxed]
    pub async fn wait_ready(&self, limit: Duration) -> Result<()> {
        let deadline = Instant::now() + limit;
        loop {
            let rest = deadline.saturating_duration_since(Instant::now());
            let watch = self.inner.shared.watch();
            let known = self.inner.shared.members().iter().any(|m| m.raft_id == self.inner.raft_id);
            let result = if known {
                self.wait_leader(rest).await?;
                self.ask(rest, "the first read", Input::Read).await
            } else {
                wait_closed(watch, rest.min(Duration::from_secs(1))).await;
                Err(Error::timeout(
                    "this peer did not become a member of the cluster in time: no leader has contacted it",
                ))
            };
            match result {
                Err(error) if error.kind() == Kind::Timeout && Instant::now() < deadline => (),
                result => return result,
            }
            if let Some(error) = self.inner.shared.ended() {
                return Err(error);
            }
        }
    }

    /// Adds (or re-adds under a new Raft id, removing the old one) a member as learner; promoted when caught
    /// up. Forwarded to the leader. Returns the cluster id.
    ///
    /// # Errors
    /// [`Kind::Conflict`] when the Raft id is another peer's or was removed; [`Kind::Unavailable`] for a
    /// record that not every member could read; otherwise as [`Consensus::propose`].
    #[boxed]
    pub async fn add_member(&self, member: Member) -> Result<u64> {
        self.check_version(member.needs())?;
        let record = member.encode();
        self.at_leader(|place, limit| {
            let (member, record) = (member.clone(), record.clone());
            async move {
                match place {
                    LeaderIs::Here => {
                        self.ask(limit, "adding the member", |r| Input::AddMember(Box::new(member), r)).await
                    }
                    LeaderIs::At(leader) => {
                        let change = MemberRequestKind::Add(record);
                        let request = MemberRequest { cluster_id: self.inner.cluster_id, change };
                        self.inner.wire.change_members(&leader, request, limit).await
                    }
                }
            }
        })
        .await
    }

    /// Removes a member, ourselves and the leader included. `NotFound` when there is none, `Conflict` for the
    /// last one.
    #[boxed]
    pub async fn remove_member(&self, peer: PeerId) -> Result<()> {
        let asked = AtomicUsize::new(0);
        let result = self
            .at_leader(|place, limit| {
                asked.fetch_add(1, Ordering::Relaxed);
                async move {
                    match place {
                        LeaderIs::Here => {
                            self.ask(limit, "removing the member", |r| Input::RemoveMember(peer, r)).await
                        }
                        LeaderIs::At(leader) => {
                            let change = MemberRequestKind::Remove(peer.to_bytes());
                            let request = MemberRequest { cluster_id: self.inner.cluster_id, change };
                            self.inner.wire.change_members(&leader, request, limit).await
                        }
                    }
                }
            })
            .await;
        match result {
            // An earlier attempt succeeded, but its reply was lost.
            Err(error) if error.kind() == Kind::NotFound && asked.into_inner() > 1 => Ok(()),
            // We removed ourselves, and the removal notice arrived before the reply.
            Err(_) if peer == self.inner.config.peer_id && self.status().removed => Ok(()),
            result => result.map(|_| ()),
        }
    }

    /// Updates our replicated name, addresses, version and witness flag if they have changed. Fields that the
    /// cluster version does not support yet are left unchanged.
    ///
    /// # Errors
    /// As [`Consensus::propose`]; [`Kind::Unavailable`] while we are not a member.
    #[boxed]
    pub async fn update_self(&self, addresses: Vec<Multiaddr>, witness: bool) -> Result<()> {
        let members = self.inner.shared.members();
        let Some(known) = members.iter().find(|m| m.raft_id == self.inner.raft_id) else {
            return Err(Error::unavailable("this peer is not a member of the cluster yet"));
        };
        let mut new = known.clone();
        new.name.clone_from(&self.inner.config.name);
        new.addresses = addresses;
        if self.cluster_version() >= version::MEMBER_VERSIONS {
            new.version = pinfold_base::VERSION.to_owned();
        }
        if self.cluster_version() >= version::WITNESS {
            new.witness = witness;
        }
        // Compare the stored form, which is truncated to the limits.
        let new = Member::decode(&new.encode())?;
        if new == *known {
            return Ok(());
        }
        self.propose(Command::Member(UpdateMember(new))).await.map(|_| ())
    }

    /// Hands leadership to the most caught-up other voter, if we lead.
    ///
    /// # Errors
    /// [`Kind::Timeout`] when nobody took it within `limit`.
    #[boxed]
    pub async fn hand_over(&self, limit: Duration) -> Result<()> {
        let us = self.inner.raft_id;
        if self.status().leader != Some(us) {
            return Ok(());
        }
        if !self.inner.shared.members().iter().any(|m| m.raft_id != us && m.role == RaftRole::Voter) {
            return Err(Error::unavailable("there is no other voter that could lead"));
        }
        // Without the usual grace period, which a stopping peer needs to close its stores.
        let what = "handing the leadership over";
        runtime::timeout(limit, what, self.ask(limit, what, Input::HandOver)).await
    }

    /// Subscribes to state changes, in log order. The channel is bounded: a reader that falls behind gets
    /// [`Event::Replaced`] in place of the events that did not fit.
    pub fn events(&self) -> async_channel::Receiver<Event> {
        self.inner.shared.subscribe(true)
    }

    /// Recent changes to pins and files, for readers that reconnect.
    pub fn journal(&self) -> &Journal {
        &self.inner.shared.journal
    }

    /// Like [`Consensus::events`], but without content events, so that the reader is not woken for every pin.
    pub fn member_events(&self) -> async_channel::Receiver<Event> {
        self.inner.shared.subscribe(false)
    }

    /// Flushes the state and stops the driver.
    #[boxed]
    pub async fn stop(&self) {
        let (done, wait) = async_channel::bounded(1);
        self.inner.inbox.deliver(InboxItem::Stop(done));
        wait_closed(wait, STOP_TIMEOUT).await;
    }

    // --- inside
    // -----------------------------------------------------------------------------------------------

    /// Retries `attempt` at the leader until it succeeds, fails permanently, or times out.
    async fn at_leader<T, F>(&self, attempt: impl Fn(LeaderIs, Duration) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        self.at_leaders(u32::MAX, RETRY_DELAY, attempt).await
    }

    /// Like `at_leader`, but tries at most `retries` leaders after the first, and waits `pause` before
    /// retrying the same one.
    ///
    /// Only a new leader or term counts as a retry. An unreachable leader is tried until another is elected
    /// or time runs out.
    async fn at_leaders<T, F>(
        &self,
        retries: u32,
        pause: Duration,
        attempt: impl Fn(LeaderIs, Duration) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let deadline = Instant::now() + self.inner.config.network_timeout;
        let (mut asked, mut further, mut lost) = (None, 0, None);
        loop {
            let rest = deadline.saturating_duration_since(Instant::now());
            let leader = self.wait_leader(self.inner.config.wait_for_leader.min(rest)).await?;
            let watch = self.inner.shared.watch();
            let leadership = Some((leader.raft_id, self.status().term));
            if asked.is_some() && asked != leadership {
                further += 1;
                if further > retries {
                    return Err(lost.unwrap_or_else(|| self.no_leader()).context(format!(
                        "{further} leaders in a row did not commit the change (consensus.raft.commit_retries is \
                         {retries})"
                    )));
                }
            }
            asked = leadership;
            let here = leader.raft_id == self.inner.raft_id;
            let rest = deadline.saturating_duration_since(Instant::now()).max(RETRY_DELAY);
            let error = match attempt(if here { LeaderIs::Here } else { LeaderIs::At(leader) }, rest).await {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            let again = match error.kind() {
                Kind::NotLeader => true,
                // The leader or the connection to it is failing, so there may be a new leader soon.
                Kind::Unavailable | Kind::Timeout | Kind::Io | Kind::Cancelled => !here,
                _ => false,
            };
            if !again || self.inner.shared.ended().is_some() {
                return Err(error);
            }
            if Instant::now() >= deadline {
                return Err(match error.kind() {
                    Kind::NotLeader => self.no_leader(),
                    // Naming the missing voters is more useful than reporting a timeout. Keep the kind,
                    // because the change may still be committed.
                    kind if !self.quorum().is_there() => Error::new(kind, self.no_leader().message()),
                    _ => error,
                });
            }
            lost = Some(error);
            wait_closed(watch, pause.min(deadline.saturating_duration_since(Instant::now()))).await;
        }
    }

    /// Asks the driver and waits for its answer.
    async fn ask<T>(&self, limit: Duration, what: &str, input: impl FnOnce(Reply<T>) -> Input) -> Result<T> {
        let (reply, answer) = async_channel::bounded(1);
        self.inner.inbox.offer(input(reply)).map_err(|refusal| match refusal {
            InboxError::Full => Error::unavailable(format!(
                "{} requests are already waiting for consensus: try again later",
                inbox::CAPACITY
            )),
            InboxError::Closed => self.ended(),
        })?;
        let wait = async { answer.recv().await.unwrap_or_else(|_| Err(self.ended())) };
        runtime::timeout(limit + REPLY_GRACE, what, wait).await
    }

    /// Waits until this peer has applied this entry of the log.
    #[boxed]
    pub async fn wait_applied(&self, index: u64) -> Result<()> {
        if self.status().applied >= index {
            return Ok(());
        }
        let limit = self.inner.config.network_timeout;
        let wait = self.ask(limit, "applying the committed change here", |r| Input::WaitApplied(index, r));
        match wait.await {
            Err(e) if e.kind() == Kind::Timeout => Err(Error::timeout(format!(
                "the change is committed (entry {index}), but this peer has not caught up to it within {limit:?}"
            ))),
            result => result,
        }
    }

    fn ended(&self) -> Error {
        self.inner
            .shared
            .ended()
            .unwrap_or_else(|| Error::unavailable("consensus is not running on this peer"))
    }
}

fn removed() -> Error {
    Error::unavailable(
        here("this peer was removed from the cluster: run `pinfold state cleanup` and join again to become a member"),
    )
}

/// Waits until the channel closes or `limit` has passed.
async fn wait_closed(closed: async_channel::Receiver<()>, limit: Duration) {
    let closes = async {
        let _ = closed.recv().await;
    };
    smol::future::or(closes, runtime::sleep(limit)).await;
}

fn random() -> Result<u64> {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes)
        .map_err(|e| Error::io(format!("cannot get random numbers from the operating system: {e}")))?;
    Ok(u64::from_be_bytes(bytes))
}
