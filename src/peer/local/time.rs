//! What time it is, by the clocks of the members: small boards have no battery, and one of them may be a year
//! off.
//!
//! Nothing replicated depends on a clock; but the leader decides *when* to propose that a pin has expired,
//! and a contacted peer turns "in 24 hours" into a date. Both use the median of all clocks in reach, so that
//! one wrong clock decides nothing alone. With an even number of clocks, the earlier of the middle two is
//! used: keeping a pin too long does less harm than dropping it too soon. A clock that is before this
//! release cannot be right, and counts only for removing content, which it can only delay.

use super::clocks::MemberClock;
use super::LocalPeer;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::runtime::{boxed, Backoff};
use pinfold_state::RaftRole;
use std::sync::Arc;
use std::time::Duration;

/// A clock that is off by more than this many seconds may not set expiries. Normal drift between
/// synchronisations is smaller.
const TOLERANCE: i64 = 600;
/// The other boards may start later than this one, so the pauses between comparisons begin short.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// The lower median, or zero for an empty list.
fn median(mut clocks: Vec<i64>) -> i64 {
    clocks.sort_unstable();
    let middle = clocks.len().saturating_sub(1) / 2;
    clocks.get(middle).copied().unwrap_or_default()
}

/// The offsets of the clocks that can be right, or all if none can.
fn plausible(offsets: &[(String, i64)]) -> Vec<i64> {
    // A day's margin, since the release has a date but no time zone.
    let least = Timestamp::released().secs - 86_400 - Timestamp::now().secs;
    let (late_enough, too_early): (Vec<_>, _) =
        offsets.iter().map(|(_, offset)| *offset).partition(|offset| *offset >= least);
    if late_enough.is_empty() {
        too_early
    } else {
        late_enough
    }
}

/// How far most clocks agree that ours is off. A tie, or normal drift, leaves ours as it is.
fn correction(offsets: Vec<i64>) -> i64 {
    let upper = -median(offsets.iter().map(|offset| -offset).collect());
    Some(0.clamp(median(offsets), upper)).filter(|offset| offset.abs() > TOLERANCE).unwrap_or(0)
}

fn now_plus(offset: i64) -> Timestamp {
    let now = Timestamp::now();
    Timestamp { secs: now.secs.saturating_add(offset), ..now }
}

fn check_confirmed(clocks: &[MemberClock], is_alone: bool) -> Result<()> {
    if is_alone || clocks.iter().any(|clock| clock.ahead_ms.is_some()) {
        return Ok(());
    }
    Err(Error::unavailable("no other peer has confirmed the time"))
}

impl LocalPeer {
    /// The offset in seconds of each clock that answered, including our own, and the median offset.
    fn offsets(&self, clocks: Vec<MemberClock>) -> (Vec<(String, i64)>, i64) {
        let others = clocks.into_iter().filter_map(|clock| Some((clock.peer, clock.ahead_ms? / 1_000)));
        let offsets: Vec<(String, i64)> = others.chain([(self.me.to_string(), 0)]).collect();
        let agreed = median(plausible(&offsets));
        (offsets, agreed)
    }

    /// The time to use for removing content. If there are other voters, a peer never trusts its own clock
    /// alone.
    #[boxed]
    pub async fn confirmed_time(&self) -> Result<Timestamp> {
        self.confirmed_and_agreed_time().await.map(|(confirmed, _)| confirmed)
    }

    /// The second is later if a clock is impossible.
    #[boxed]
    pub async fn confirmed_and_agreed_time(&self) -> Result<(Timestamp, Timestamp)> {
        let clocks = self.clocks().await;
        let is_alone = !self
            .consensus
            .members()
            .iter()
            .any(|member| member.role == RaftRole::Voter && member.peer_id != self.me);
        check_confirmed(&clocks, is_alone)?;
        let (offsets, agreed) = self.offsets(clocks);
        Ok((now_plus(median(offsets.into_iter().map(|(_, offset)| offset).collect())), now_plus(agreed)))
    }

    /// The median of the members' times, ignoring unreachable members.
    fn time_by(&self, clocks: Vec<MemberClock>) -> Timestamp {
        let (_, agreed) = self.offsets(clocks);
        now_plus(agreed)
    }

    async fn clocks_in_reach(&self) -> Vec<MemberClock> {
        let reachable = self.consensus.members().into_iter().filter(|member| self.consensus.answers(member));
        self.clocks_of(reachable.collect()).await
    }

    /// The time to use for decisions that remove nothing. Does not wait for silent members.
    #[boxed]
    pub async fn agreed_time(&self) -> Timestamp {
        self.time_by(self.clocks_in_reach().await)
    }

    /// The time from which a token or link lasts: our own, unless that is impossible or outvoted.
    #[boxed]
    pub async fn corrected_time(&self) -> Timestamp {
        let (offsets, _) = self.offsets(self.clocks_in_reach().await);
        let correction = correction(plausible(&offsets));
        // A tie, as when one of three boards goes off, leaves what was learned before.
        let is_on_time = offsets.iter().filter(|(_, offset)| *offset > TOLERANCE).count() * 2 < offsets.len();
        if offsets.len() > 1 && (correction > 0 || is_on_time) {
            self.accounts.clock.correct((correction > 0).then(|| now_plus(correction)));
        }
        if correction < 0 {
            now_plus(correction)
        } else {
            self.accounts.clock.now()
        }
    }

    /// The reachable members with wrong clocks, as (peer id, its time, the agreed time).
    #[boxed]
    pub async fn wrong_clocks(&self) -> Vec<(String, Timestamp, Timestamp)> {
        let (offsets, agreed) = self.offsets(self.clocks_in_reach().await);
        let now = Timestamp::now().secs;
        let at = |offset: i64| Timestamp::from_secs(now.saturating_add(offset));
        let wrong =
            offsets.into_iter().filter(|(_, offset)| offset.abs_diff(agreed) > TOLERANCE.unsigned_abs());
        wrong.map(|(peer, offset)| (peer, at(offset), at(agreed))).collect()
    }

    /// Refuses an expiry that is set by a wrong clock.
    #[boxed]
    pub async fn check_clock(&self, expire_at: Option<Timestamp>) -> Result<()> {
        if expire_at.is_none_or(Timestamp::is_zero) {
            return Ok(());
        }
        let theirs = self.time_by(self.clocks().await);
        let ours = Timestamp::now();
        if theirs.secs.abs_diff(ours.secs) <= TOLERANCE.unsigned_abs() {
            return Ok(());
        }
        Err(Error::conflict(format!(
            "the peers' clocks disagree: this one says {}, most of them {}; a pin with an expiry would end at the \
             wrong time, so correct the clock first (timedatectl)",
            ours.plain(),
            theirs.plain()
        )))
    }
}

/// Tells a board with a slow clock what time it is, so that tokens and links expire there too.
pub(super) async fn follow_other_clocks(local: Arc<LocalPeer>) {
    let mut backoff = Backoff::new(FIRST_PAUSE, local.settings.state_sync_interval.max(FIRST_PAUSE));
    loop {
        runtime::sleep(backoff.pause()).await;
        backoff.failed();
        local.corrected_time().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lone_voter_goes_by_its_own_clock() {
        let clock = |ahead_ms| MemberClock {
            peer: String::new(),
            peername: String::new(),
            error: String::new(),
            ahead_ms,
        };
        assert!(check_confirmed(&[clock(None), clock(None)], false).is_err());
        assert!(check_confirmed(&[clock(None), clock(Some(0))], false).is_ok());
        assert!(check_confirmed(&[clock(None)], true).is_ok());
    }

    #[test]
    fn one_wrong_clock_decides_nothing() {
        const YEAR: i64 = 31_536_000;
        assert_eq!(median(vec![0]), 0);
        assert_eq!(median(vec![0, YEAR]), 0, "of two the earlier");
        assert_eq!(median(vec![0, -YEAR]), -YEAR);
        assert_eq!(median(vec![YEAR, 1, 0]), 1);
        assert_eq!(median(vec![-YEAR, 1, 0]), 0);
        assert_eq!(median(vec![YEAR, YEAR, 1, 0]), 1);
        assert_eq!(median(vec![]), 0);
        let cases = [vec![0, YEAR], vec![0, -YEAR], vec![0, 5, 5], vec![0, -YEAR, -YEAR], vec![YEAR]];
        assert_eq!(cases.map(correction), [0, 0, 0, -YEAR, YEAR]);
    }
}
