//! Schedules redials of the peers that must stay connected. No I/O.
//!
//! Each lost peer is dialled again after a pause that doubles from [`FIRST_PAUSE`] to [`LONGEST_PAUSE`], with
//! jitter, so that peers which lost each other at the same moment do not dial in step for ever. Anything that
//! makes success likely (new addresses, the connection was up) starts over with the short pause.

use libp2p::PeerId;
use pinfold_base::runtime::Backoff;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Pause after the first failure.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

struct RedialTarget {
    /// When to dial; `None` while connected or dialling.
    due: Option<Instant>,
    /// Before the next dial, once one has failed.
    pause: Backoff,
    /// The last failure's message, so that repeats are not logged.
    last_logged: Option<String>,
}

#[derive(Default)]
pub(super) struct Redialer {
    targets: HashMap<PeerId, RedialTarget>,
}

impl RedialTarget {
    fn new(due: Option<Instant>) -> RedialTarget {
        RedialTarget { due, pause: Backoff::new(FIRST_PAUSE, LONGEST_PAUSE), last_logged: None }
    }

    /// The pause after a further failure; `jitter` is in 0..=1 and takes away up to half.
    fn failed(&mut self, jitter: f64) -> Duration {
        let pause = self.pause.pause().mul_f64(1.0 - jitter.clamp(0.0, 1.0) / 2.0);
        self.pause.failed();
        pause
    }
}

impl Redialer {
    /// Keeps exactly these peers. New ones that are not connected are due now.
    pub(super) fn set(&mut self, peers: &[PeerId], now: Instant, connected: impl Fn(&PeerId) -> bool) {
        self.targets.retain(|peer, _| peers.contains(peer));
        for peer in peers {
            let due = (!connected(peer)).then_some(now);
            self.targets.entry(*peer).or_insert_with(|| RedialTarget::new(due));
        }
    }

    /// Whether this peer is to be kept.
    pub(super) fn keeps(&self, peer: &PeerId) -> bool {
        self.targets.contains_key(peer)
    }

    /// The earliest moment at which a dial is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.targets.values().filter_map(|target| target.due).min()
    }

    /// Takes the peers whose dial is due; each must be reported back as connected or failed.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<PeerId> {
        let mut due = Vec::new();
        for (peer, target) in &mut self.targets {
            if target.due.is_some_and(|at| at <= now) {
                target.due = None;
                due.push(*peer);
            }
        }
        due
    }

    pub(super) fn connected(&mut self, peer: &PeerId) {
        if let Some(target) = self.targets.get_mut(peer) {
            *target = RedialTarget::new(None);
        }
    }

    /// The last connection is gone: dial soon. Jitter keeps both ends from dialling at once.
    pub(super) fn disconnected(&mut self, peer: &PeerId, now: Instant, jitter: f64) {
        if let Some(target) = self.targets.get_mut(peer) {
            target.due = Some(now + FIRST_PAUSE.mul_f64(jitter.clamp(0.0, 1.0)));
        }
    }

    /// Records a failed dial. Returns the message if it differs from the previous one.
    pub(super) fn failed(
        &mut self,
        peer: &PeerId,
        now: Instant,
        jitter: f64,
        sentence: &str,
    ) -> Option<String> {
        let target = self.targets.get_mut(peer)?;
        target.due = Some(now + target.failed(jitter));
        if target.last_logged.as_deref() == Some(sentence) {
            return None;
        }
        target.last_logged = Some(sentence.to_owned());
        target.last_logged.clone()
    }

    /// Something makes success likely: forget the failures and, if waiting, dial now.
    pub(super) fn reset_backoff(&mut self, peer: &PeerId, now: Instant) {
        if let Some(target) = self.targets.get_mut(peer) {
            target.pause.reset();
            if target.due.is_some() {
                target.due = Some(now);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_the_longest_and_jitter_only_shortens_it() {
        let mut target = RedialTarget::new(None);
        let pauses = [0.0, 0.0, 1.0].map(|jitter| target.failed(jitter));
        assert_eq!(pauses, [FIRST_PAUSE, FIRST_PAUSE * 2, FIRST_PAUSE * 2]);
        for _ in 0..100 {
            target.failed(0.0);
        }
        assert_eq!((target.failed(0.0), target.failed(1.0)), (LONGEST_PAUSE, LONGEST_PAUSE / 2));
    }

    #[test]
    fn a_lost_peer_is_dialled_again_until_it_is_up_or_no_longer_wanted() {
        let (a, b) = (PeerId::random(), PeerId::random());
        let start = Instant::now();
        let mut redialer = Redialer::default();
        redialer.set(&[a, b], start, |peer| *peer == b);
        assert_eq!(redialer.take_due(start), [a]);
        assert!(redialer.take_due(start).is_empty(), "a dial under way is not due again");

        assert_eq!(redialer.failed(&a, start, 0.0, "refused").as_deref(), Some("refused"));
        assert_eq!(redialer.next_due(), Some(start + FIRST_PAUSE));
        assert!(redialer.take_due(start).is_empty());
        let later = start + FIRST_PAUSE;
        assert_eq!(redialer.take_due(later), [a]);
        assert_eq!(redialer.failed(&a, later, 0.0, "refused"), None, "told once");
        assert_eq!(redialer.next_due(), Some(later + FIRST_PAUSE * 2));

        redialer.reset_backoff(&a, later);
        assert_eq!(redialer.take_due(later), [a]);
        redialer.failed(&a, later, 0.0, "timeout");
        assert_eq!(redialer.next_due(), Some(later + FIRST_PAUSE), "a nudge forgets the failures");

        redialer.connected(&a);
        assert_eq!(redialer.next_due(), None);
        redialer.disconnected(&b, later, 0.0);
        assert_eq!(redialer.take_due(later), [b]);
        redialer.set(&[a], later, |_| true);
        assert_eq!(redialer.failed(&b, later, 0.0, "refused"), None);
        assert_eq!(redialer.next_due(), None);
    }
}
