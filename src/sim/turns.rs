//! A turn of a simulated peer: inputs in, one turn of the driver, and its effects with the disk's time
//! between them.

use super::check::{broken, Violation};
use super::cluster::{is_disk_fault, PendingIo, Sim, SimNode, CLUSTER, HEARTBEAT, INBOX};
use super::disk::{Effect, Recorder};
use super::network::{InFlight, Peer, TICK};
use super::schedule::EPOCH;
use pinfold_base::error::Result;
use pinfold_base::planted;
use pinfold_raft::driver::{Driver, Input, COMMIT_NOTICE_DELAY};
use pinfold_raft::presence::Presence;

impl Sim {
    /// Gives a peer an input and runs its turns, unless it is busy or paused.
    pub(super) fn drive(&mut self, peer: Peer, input: Option<Input>) -> Result<(), Violation> {
        let now = self.ms;
        let Some(node) = self.nodes.get_mut(&peer) else { return Ok(()) };
        if node.driver.is_none() {
            return Ok(());
        }
        if let Some(input) = input {
            if node.inbox.len() < INBOX || !matches!(input, Input::Frame(..)) {
                node.inbox.push_back(input);
            }
        }
        node.more = true;
        while self.nodes.get(&peer).is_some_and(|n| n.more && !n.busy && n.paused <= now) {
            self.turn(peer)?;
        }
        Ok(())
    }

    fn turn(&mut self, peer: Peer) -> Result<(), Violation> {
        let now = self.ms;
        let Some(node) = self.nodes.get_mut(&peer) else { return Ok(()) };
        planted::set_clock(EPOCH + (now / 1_000) as i64 + node.clock);
        if let Err(error) = node.turn() {
            let driver = node.driver.take();
            if let Some(mut driver) = driver {
                driver.abandon(&error);
            }
            node.shared.listen(&node.state);
            node.failed = Some(error.clone());
            if self.strict && !is_disk_fault(&error) {
                return Err(broken("a peer stopped", format!("peer {peer} stopped by itself: {error}")));
            }
            self.note(|| format!("peer {peer} stops: {error}"));
        }
        self.play(peer)
    }

    /// Schedules the effects of a turn, separated by disk latency.
    fn play(&mut self, peer: Peer) -> Result<(), Violation> {
        let now = self.ms;
        let Some(node) = self.nodes.get_mut(&peer) else { return Ok(()) };
        let (effects, stamps) = {
            let mut effect_log = node.shared.effect_log();
            (std::mem::take(&mut effect_log.effects), std::mem::take(&mut effect_log.stamps))
        };
        let (life, mut at) = (node.life, now);
        // The time of each effect; `None` marks the completion of a disk operation.
        let mut plan = Vec::with_capacity(effects.len());
        for effect in effects {
            let (work, takes) = match effect {
                Effect::Append => (PendingIo::Append, node.disk.append),
                Effect::Install => (PendingIo::Install, node.disk.install),
                effect => {
                    plan.push((at, Some(effect)));
                    continue;
                }
            };
            at += node.rng.between(takes);
            node.work.push_back(work);
            plan.push((at, None));
        }
        let (up, doomed) = (node.driver.is_some(), node.doomed && at > now);
        node.busy = at > now && up;
        let moment = if doomed { now + node.rng.below(at - now + 1) } else { 0 };
        for (due, effect) in plan {
            match effect {
                Some(effect) if due == now => self.leave(peer, effect),
                Some(effect) => self.network.launch(due, InFlight::Leave { peer, life, effect }),
                None if due == now => self.nodes.get_mut(&peer).into_iter().for_each(SimNode::settle),
                None => self.network.launch(due, InFlight::Settled { peer, life }),
            }
        }
        if doomed {
            self.network.launch(moment, InFlight::Crash { peer, life });
        }
        self.checks.stamped(peer, &stamps)?;
        if !up {
            // The driver stopped on an error rather than a crash, so its disk operations have completed.
            if let Some(node) = self.nodes.get_mut(&peer) {
                while !node.work.is_empty() {
                    node.settle();
                }
                node.reset();
            }
            return self.fail_requests_at(peer);
        }
        if at > now {
            self.network.launch(at, InFlight::Free { peer, life });
            return Ok(());
        }
        self.turned(peer)
    }

    /// A turn is over, and its disk work is done.
    pub(super) fn turned(&mut self, peer: Peer) -> Result<(), Violation> {
        let mut checks = std::mem::take(&mut self.checks);
        let seen = match self.nodes.get(&peer) {
            Some(node) => checks.see(peer, node, self).and_then(|()| checks.durable(peer, node)),
            None => Ok(()),
        };
        self.checks = checks;
        if let Some(node) = self.nodes.get_mut(&peer).filter(|node| !node.is_commit_notice_pending) {
            node.is_commit_notice_pending = node.driver.as_ref().is_some_and(Driver::has_unsent_commit);
            if node.is_commit_notice_pending {
                let wait = COMMIT_NOTICE_DELAY.as_millis() as u64;
                self.network.launch(self.ms + wait, InFlight::CommitNotice { peer, life: node.life });
            }
        }
        if let Some(status) = self.status(peer) {
            self.hash = super::hash(self.hash ^ status.term ^ status.applied << 32, &peer.to_be_bytes());
        }
        seen
    }

    /// Carries out one effect of a turn.
    pub(super) fn leave(&mut self, peer: Peer, effect: Effect) {
        let now = self.ms;
        match effect {
            Effect::Send { to, raft_id, frame } => {
                if let Some(to) = self.number(&to) {
                    self.network.send(now, peer, to, raft_id, frame);
                }
            }
            Effect::Fetch { from, request } => {
                if let (Some(from), Some(node)) = (self.number(&from), self.nodes.get(&peer)) {
                    let flight = InFlight::Opens { from, to: peer, life: node.life, request };
                    self.network.launch(now + TICK, flight);
                }
            }
            Effect::Flush => {
                let Some(node) = self.nodes.get_mut(&peer) else { return };
                let takes = if node.state.begin_flush() { node.rng.between(node.disk.flush) } else { 0 };
                node.flushing = true;
                let flight = InFlight::Flushed { peer, life: node.life };
                self.network.launch(now + takes.max(1), flight);
            }
            Effect::Told(all) => all.into_iter().for_each(|told| self.send_reply(peer, told)),
            Effect::Step(presence) => {
                if let Some(node) = self.nodes.get_mut(&peer) {
                    node.presence = presence;
                }
            }
            // `play` handles disk operations.
            Effect::Append | Effect::Install => (),
        }
    }

    /// Called on every tick. Once per heartbeat interval, sends heartbeats on the driver's behalf if it has
    /// missed ticks.
    pub(super) fn watch(&mut self, peer: Peer) {
        let now = self.ms;
        let Some(node) = self.nodes.get_mut(&peer).filter(|n| n.paused <= now) else { return };
        node.elapsed_ticks += 1;
        let Some(driver) = &node.driver else { return };
        if !node.elapsed_ticks.is_multiple_of(HEARTBEAT) || !node.watch.is_driver_late(node.ticks) {
            return;
        }
        let mut sent = Vec::new();
        node.presence.say((CLUSTER, node.raft_id), driver.members().values(), |to, frame| {
            sent.push(Effect::Send { to: to.peer_id, raft_id: to.raft_id, frame });
        });
        sent.into_iter().for_each(|effect| self.leave(peer, effect));
    }

    /// Writes a line to the trace, if there is one.
    pub(super) fn note(&mut self, words: impl FnOnce() -> String) {
        let ms = self.ms;
        if let Some(trace) = &mut self.trace {
            // A closed trace must not stop the run.
            let _ = writeln!(trace, "{:>4}.{:03} {}", ms / 1_000, ms % 1_000, words());
        }
    }
}

impl SimNode {
    /// Drains the inbox and runs one turn.
    fn turn(&mut self) -> Result<()> {
        self.more = false;
        let Some(driver) = &mut self.driver else { return Ok(()) };
        let mut out = Recorder { shared: self.shared.clone() };
        for input in self.inbox.drain(..) {
            driver.input(input, &mut out)?;
        }
        if std::mem::take(&mut self.tick_due) {
            driver.input(Input::Tick, &mut out)?;
            self.ticks += 1;
        }
        self.more = driver.turn(&mut out)?;
        self.shared.listen(&self.state);
        Ok(())
    }

    /// Completes the oldest pending disk operation.
    pub(super) fn settle(&mut self) {
        match self.work.pop_front() {
            Some(PendingIo::Append) => self.log.settle(1),
            Some(PendingIo::Install) => self.state.settle(),
            None => (),
        }
    }

    /// Discards all pending work.
    pub(super) fn reset(&mut self) {
        self.inbox.clear();
        self.work.clear();
        (self.tick_due, self.busy, self.flushing, self.doomed) = (false, false, false, false);
        (self.more, self.presence, self.is_commit_notice_pending) = (false, Presence::default(), false);
        self.paused = 0;
    }

    /// Whether a turn is waiting for the disk.
    pub(super) fn is_busy(&self) -> bool {
        self.busy
    }
}
