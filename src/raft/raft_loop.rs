//! The Raft loop, which runs the driver, and the task that sends heartbeats while the driver is busy.
//!
//! The loop waits for an input or a tick, drains the inbox, and then runs one turn of the driver. This
//! provides group commit: while one batch is being flushed, the next one accumulates.
//!
//! A turn runs on whichever event loop thread received the input. That thread waits for the log flush while
//! the others carry on. State flushes, streams and dials run elsewhere and report back through the inbox.
//!
//! When the driver fails (an error, or one of raft-rs's panics in a build that unwinds) the task ends: the
//! status says why, every waiter is answered, and the daemon is expected to end too.

use super::driver::{Driver, DriverOutput, Input, COMMIT_NOTICE_DELAY};
use super::inbox::{Inbox, InboxItem};
use super::presence::{Presence, PresenceMonitor};
use super::quiescence::{self, IdleDetector};
use super::settings::RaftSettings;
use super::snapshot::{self, SnapshotRequest};
use super::storage::FirstError;
use super::{Inner, Shared};
use futures::FutureExt as _;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, Timer};
use pinfold_state::store::StateStore;
use pinfold_state::{Event, Member, RaftId};
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

pub(super) struct RaftLoop {
    driver: Driver,
    inbox: Arc<Inbox>,
    output: ChannelOutput,
    tick: Duration,
    heartbeat: Duration,
    next_tick: Instant,
    /// Whether the driver has more to do without any input.
    more: bool,
    idleness: IdleDetector,
    /// The current quiescence: the leader that announced it, and when the next heartbeat is overdue.
    quiescence: Option<(RaftId, Instant)>,
}

/// Closed once the Raft loop has stopped and the state is flushed.
type StopSignal = async_channel::Sender<()>;

impl RaftLoop {
    pub(super) fn new(driver: Driver, settings: &RaftSettings, inner: &Arc<Inner>) -> RaftLoop {
        let (shared, state) = (inner.shared.clone(), inner.state.clone());
        RaftLoop {
            driver,
            inbox: inner.inbox.clone(),
            output: ChannelOutput { inner: Arc::downgrade(inner), shared, state },
            tick: settings.tick,
            heartbeat: settings.heartbeat(),
            next_tick: Instant::now() + settings.tick,
            more: true,
            idleness: IdleDetector::new(settings),
            quiescence: None,
        }
    }

    /// Runs until it is stopped, fails, or nobody holds a handle any more.
    pub(super) async fn run(mut self, failure: FirstError) {
        let ended = AssertUnwindSafe(self.raft_loop()).catch_unwind().await;
        let RaftLoop { mut driver, inbox, output: ChannelOutput { shared, state, .. }, .. } = self;
        let kept = failure.lock().take();
        let ended = match (ended, kept) {
            (Ok(Err(error)), _) | (Err(_), Some(error)) => Err(error),
            (Err(panic), None) => {
                Err(Error::internal(format!("Raft reached an impossible state: {}", panic_message(&*panic))))
            }
            (Ok(Ok(stopped)), _) => Ok(stopped),
        };
        // Stop sending heartbeats on the driver's behalf.
        shared.step(Presence::default());
        shared.set_quiescent(false);
        runtime::unblock(move || {
            let (error, stopped) = match ended {
                Ok(stopped) => match state.flush() {
                    Ok(_) => {
                        (Error::unavailable("consensus was stopped: this peer is shutting down"), stopped)
                    }
                    Err(error) => (failed(&shared, &error), stopped),
                },
                Err(error) => (failed(&shared, &error), None),
            };
            shared.end(&error);
            // After a panic the driver's tables may be half-changed, but they are only read here, to answer.
            driver.abandon(&error);
            drop((driver, state));
            // Requests still in the inbox see a closed channel, which callers report as the error above.
            inbox.close();
            drop(stopped);
        })
        .await;
    }

    async fn raft_loop(&mut self) -> Result<Option<StopSignal>> {
        // A lone voter commits its first entry in this turn. A read that came before it would be dropped by
        // raft-rs, and repeated only some ticks later.
        runtime::in_place(|| self.work(1, Vec::new()))?;
        loop {
            // On an idle board several ticks pass at once.
            let ticks = if self.more { 1 } else { self.driver.quiet_ticks() };
            let has_unsent_commit = !self.more && self.driver.has_unsent_commit();
            self.wait(ticks, has_unsent_commit).await;
            let Some(mut items) = self.inbox.take() else { return Ok(None) };
            if has_unsent_commit && items.is_empty() {
                items.push(InboxItem::Input(Input::TellCommits));
            }
            if let Some(stopped) = runtime::in_place(|| self.work(ticks, items))? {
                return Ok(Some(stopped));
            }
        }
    }

    /// Waits for input, at most until `ticks` ticks are due.
    async fn wait(&mut self, ticks: u32, has_unsent_commit: bool) {
        if self.more {
            return smol::future::yield_now().await;
        }
        let mut until = self.next_tick + self.tick * (ticks - 1);
        if has_unsent_commit {
            until = until.min(Instant::now() + COMMIT_NOTICE_DELAY);
        } else if let Some((_, overdue)) = self.quiescence.filter(|_| !self.driver.leads()) {
            // The leader's heartbeat wakes us anyway.
            until = until.max(overdue);
        }
        let waiting = &self.output.shared.waiting;
        waiting.store(ticks > 1, Ordering::Relaxed);
        // Let the tasks that the last turn woke run first, even if input is waiting.
        smol::future::yield_now().await;
        smol::future::or(self.inbox.filled(), Timer::exactly(until)).await;
        waiting.store(false, Ordering::Relaxed);
    }

    /// Feeds the driver the inbox items and up to `ticks` ticks, then runs one turn.
    fn work(&mut self, ticks: u32, items: Vec<InboxItem>) -> Result<Option<StopSignal>> {
        let first_tick = self.next_tick;
        // Ticks that elapsed during the sleep precede the input that ended it.
        for _ in 1..ticks {
            if Instant::now() >= self.next_tick {
                self.pass_tick()?;
            }
        }
        let (status, mut announced) = (self.driver.status(), None);
        for item in items {
            match item {
                InboxItem::Input(input) => {
                    if quiescence::ends_quiescence(&input, status.raft_id, status.leader) {
                        announced = None;
                        self.end_quiescence();
                    } else if let Input::Frame(sender, frame) = &input {
                        announced = self.driver.announced_quiescence(sender, frame).or(announced);
                    }
                    self.driver.input(input, &mut self.output)?;
                }
                // A member that is back should not have to wait for its first heartbeat.
                InboxItem::Connected if self.driver.leads() => self.end_quiescence(),
                InboxItem::Connected => (),
                InboxItem::Stop(stopped) => return self.driver.turn(&mut self.output).map(|_| Some(stopped)),
            }
        }
        let now = Instant::now();
        if now >= self.next_tick {
            self.pass_tick()?;
            // A loop that slept too long (a paused machine, a slow disk) does not make up for lost ticks:
            // a burst of them would look like a leader's silence.
            self.next_tick = self.next_tick.max(now);
        }
        self.more = self.driver.turn(&mut self.output)?;
        self.output.shared.publish(&self.driver);
        if self.next_tick > first_tick && self.driver.just_sent_heartbeat() {
            announced = self.idleness.heartbeat(self.driver.idle_state());
            match announced {
                Some(length) => self.driver.announce_quiescence(length, &mut self.output),
                None => self.set_quiescence(None),
            }
        }
        self.update_quiescence(announced.zip(status.leader), now);
        Ok(None)
    }

    fn pass_tick(&mut self) -> Result<()> {
        self.driver.input(Input::Tick, &mut self.output)?;
        self.next_tick += self.tick;
        self.output.shared.ticks.fetch_add(1, Ordering::Relaxed);
        self.output.shared.remind();
        Ok(())
    }

    /// Begins the quiescence that this leader has just announced, and ends one that is over or whose leader
    /// is gone.
    fn update_quiescence(&mut self, announced: Option<(Duration, RaftId)>, now: Instant) {
        if let Some((length, leader)) = announced {
            let end = now + length.min(quiescence::MAX_LENGTH);
            self.next_tick = end + self.tick;
            self.set_quiescence(Some((leader, end + 2 * self.heartbeat)));
        }
        let is_over = |(leader, overdue)| now >= overdue || Some(leader) != self.driver.status().leader;
        if self.quiescence.is_some_and(is_over) {
            self.end_quiescence();
        }
    }

    fn end_quiescence(&mut self) {
        self.idleness.end();
        if self.quiescence.is_some() {
            self.next_tick = self.next_tick.min(Instant::now() + self.tick);
            self.set_quiescence(None);
        }
    }

    fn set_quiescence(&mut self, quiescence: Option<(RaftId, Instant)>) {
        self.quiescence = quiescence;
        self.output.shared.set_quiescent(quiescence.is_some());
    }
}

fn failed(shared: &Shared, error: &Error) -> Error {
    log::error!(target: super::LOG, "consensus stopped on this peer: {error}");
    shared.fail(error);
    error.clone().context("consensus stopped on this peer")
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text =
        panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("no words").to_owned()
}

/// Sends heartbeats on the driver's behalf while it misses ticks; see [`super::presence`].
pub(super) async fn announce_presence(
    inner: Weak<Inner>,
    shared: Arc<Shared>,
    heartbeat: Duration,
    mut watch: PresenceMonitor,
) {
    loop {
        shared.until_active().await;
        runtime::sleep(heartbeat).await;
        let Some(inner) = inner.upgrade().filter(|_| shared.ended().is_none()) else { return };
        let late = watch.is_driver_late(shared.ticks.load(Ordering::Relaxed));
        if late && !shared.waiting.load(Ordering::Relaxed) {
            let members = shared.members();
            shared.presence().say((inner.cluster_id, inner.raft_id), members.iter(), |to, frame| {
                inner.wire.send(to, to.raft_id, frame);
            });
        }
    }
}

/// The driver's output in the daemon.
struct ChannelOutput {
    inner: Weak<Inner>,
    shared: Arc<Shared>,
    state: Arc<dyn StateStore>,
}

impl DriverOutput for ChannelOutput {
    fn send(&mut self, to: &Member, raft_id: RaftId, frame: Vec<u8>) {
        if let Some(inner) = self.inner.upgrade() {
            inner.wire.send(to, raft_id, frame);
        }
    }

    fn fetch_snapshot(&mut self, from: Member, request: SnapshotRequest) {
        let (inner, state) = (self.inner.clone(), self.state.clone());
        runtime::spawn(async move {
            let Some(wire) = inner.upgrade().map(|i| i.wire.clone()) else { return };
            let at_least = request.at_least;
            let fetched = async {
                let opened = wire.fetch_snapshot(&from, request);
                let stream =
                    runtime::timeout(snapshot::OPEN_TIMEOUT, "the snapshot from the leader", opened).await?;
                snapshot::receive(stream, state, at_least).await
            };
            let input = match fetched.await {
                Ok(fetched) => Input::SnapshotFetched(Box::new(fetched)),
                Err(error) => Input::SnapshotFailed(error),
            };
            report(&inner, input);
        })
        .detach();
    }

    fn flush(&mut self) {
        let (inner, state) = (self.inner.clone(), self.state.clone());
        runtime::spawn(async move {
            let result = runtime::unblock(move || state.flush()).await;
            report(&inner, Input::Flushed(result));
        })
        .detach();
    }

    fn step(&mut self, presence: Presence) {
        self.shared.step(presence);
    }

    fn before_write(&mut self) {
        runtime::share_queue();
    }

    fn show_members(&mut self, members: &BTreeMap<RaftId, Member>) {
        self.shared.show_members(members);
    }

    fn emit(&mut self, events: Vec<Event>) {
        self.shared.emit(events);
    }
}

/// Delivers the result of background work to the driver, if it is still running.
fn report(inner: &Weak<Inner>, result: Input) {
    if let Some(inner) = inner.upgrade() {
        inner.deliver(result);
    }
}
