//! Who is alive, silent, or gone, as the leader sees it. Pure: the caller passes in monotonic time.
//!
//! A peer is *silent* when its ping has expired, and *gone* when it has stayed silent for the grace period.
//! Only the leader decides that, and only from its own observations. A new leader restarts all timers, and so
//! does one that has not checked for a while: a suspended board must not wake up and declare everybody else
//! dead. A member that was never heard from is given one ping TTL from the start of the watch, so that it too
//! can become gone. No wall clock is involved on any peer.

use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The peer's ping is valid.
    Live,
    /// The peer has no valid ping, but may come back.
    Silent,
    /// Silent for longer than the grace time.
    Gone,
}

/// One leader's failure detector.
#[derive(Clone, Debug)]
pub struct Liveness {
    ping_ttl: u64,
    grace: u64,
    stall: u64,
    /// When the watch began; earlier silence does not count. `None` while this peer does not lead.
    began: Option<u64>,
    last_check: u64,
}

impl Liveness {
    /// A gap longer than `stall` between two checks restarts the watch.
    pub fn new(ping_ttl: Duration, grace: Duration, stall: Duration) -> Self {
        let ms = |d: Duration| d.as_millis() as u64;
        Liveness { ping_ttl: ms(ping_ttl), grace: ms(grace), stall: ms(stall), began: None, last_check: 0 }
    }

    /// The same watch with at least this much grace.
    #[must_use]
    pub fn with_grace(&self, grace: Duration) -> Liveness {
        Liveness { grace: self.grace.max(grace.as_millis() as u64), ..self.clone() }
    }

    /// Ends the watch, because another peer leads.
    pub fn stop(&mut self) {
        self.began = None;
    }

    /// Advances the clock; call it before [`Liveness::presence`]. Returns whether the watch has just
    /// (re)started.
    pub fn advance(&mut self, now: u64) -> bool {
        let anew = self.began.is_none() || now.saturating_sub(self.last_check) > self.stall;
        if anew {
            self.began = Some(now);
        }
        self.last_check = now;
        anew
    }

    /// The presence of a member whose last ping is valid until `valid_until` (`None`: never heard from).
    pub fn presence(&self, valid_until: Option<u64>) -> Presence {
        let now = self.last_check;
        let Some(began) = self.began else { return Presence::Silent };
        let silent_since = match valid_until {
            Some(until) if until > now => return Presence::Live,
            Some(until) => until.max(began),
            None => began + self.ping_ttl,
        };
        if now >= silent_since + self.grace {
            Presence::Gone
        } else {
            Presence::Silent
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watch(grace: u64) -> Liveness {
        let s = Duration::from_secs;
        Liveness::new(s(30), s(grace), s(60))
    }

    #[test]
    fn silence_becomes_death_after_the_grace() {
        let mut watch = watch(30);
        assert!(watch.advance(0));
        assert_eq!(watch.presence(Some(30_000)), Presence::Live);
        for (now, is) in [(29_999, Presence::Live), (30_000, Presence::Silent), (59_999, Presence::Silent)] {
            assert!(!watch.advance(now));
            assert_eq!(watch.presence(Some(30_000)), is, "{now}");
        }
        watch.advance(60_000);
        assert_eq!(watch.presence(Some(30_000)), Presence::Gone);
        assert_eq!(watch.presence(Some(90_000)), Presence::Live, "it is back");
    }

    #[test]
    fn without_grace_it_is_gone_with_its_ping() {
        let mut watch = watch(0);
        watch.advance(0);
        watch.advance(30_000);
        assert_eq!(watch.presence(Some(30_000)), Presence::Gone);
    }

    #[test]
    fn a_new_leader_starts_every_silence_anew() {
        let mut watch = watch(30);
        watch.advance(100_000);
        assert_eq!(watch.presence(Some(10)), Presence::Silent);
        watch.advance(129_999);
        assert_eq!(watch.presence(Some(10)), Presence::Silent);
        watch.advance(130_000);
        assert_eq!(watch.presence(Some(10)), Presence::Gone);
        watch.stop();
        assert!(watch.advance(131_000), "and so does one that leads again");
        assert_eq!(watch.presence(Some(10)), Presence::Silent);
    }

    #[test]
    fn who_was_never_heard_times_out_too() {
        let mut watch = watch(30);
        watch.advance(5_000);
        assert_eq!(watch.presence(None), Presence::Silent);
        watch.advance(64_999);
        assert_eq!(watch.presence(None), Presence::Silent);
        watch.advance(65_000);
        assert_eq!(watch.presence(None), Presence::Gone);
    }

    #[test]
    fn a_leader_that_was_asleep_declares_nobody_dead() {
        let mut watch = watch(30);
        watch.advance(0);
        assert!(watch.advance(500_000));
        assert_eq!(watch.presence(Some(30_000)), Presence::Silent);
        assert_eq!(watch.presence(None), Presence::Silent);
    }
}
