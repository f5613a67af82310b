//! The leader compares each timer with its date.

use super::Timers;
use crate::local::LocalPeer;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::text::counted;
use pinfold_state::timers::{saved_uptimes, Timer, TimerChange, TimerTarget, Uptime, MAX_UPTIMES};
use pinfold_state::tree::{Lookup as _, StoredCid};
use pinfold_state::Command;
use std::sync::Arc;
use std::time::Duration;

/// A date is corrected only if it is off by more than this many seconds.
const TOLERANCE: u64 = 60;
/// How long a timer waits for its target to be committed.
const GRACE: Duration = Duration::from_secs(600);
/// The pause between two saves of the uptimes doubles from the first value up to the second, so that a board
/// that runs only briefly still makes progress, and one that runs for long hardly writes.
const SAVE_EVERY: [Duration; 2] = [Duration::from_secs(300), Duration::from_secs(6 * 3_600)];

/// The clocks at the start of a review.
struct ClockReadings {
    now: Timestamp,
    /// What has run out gets this date, so that it also ends on a board whose clock is impossible.
    confirmed: Timestamp,
    uptimes: Vec<Uptime>,
    saved: Vec<Uptime>,
}

impl ClockReadings {
    /// The uptimes that are stored.
    fn measuring(&self) -> &[Uptime] {
        &self.uptimes[..self.uptimes.len().min(MAX_UPTIMES)]
    }

    /// The timer's replacement, if it needs one, and how soon to review it again.
    fn judge(&self, timer: &Timer, has_target: bool) -> (Option<Timer>, Duration) {
        let elapsed = match timer.elapsed(&self.uptimes) {
            Some(elapsed) if has_target => elapsed,
            Some(elapsed) if elapsed < GRACE => return (None, GRACE - elapsed),
            // Nobody knows how long the boards were off. In doubt, content stays, and access ends by its
            // date.
            None if has_target && matches!(timer.target, TimerTarget::Pin(_)) => {
                timer.elapsed(&self.saved).unwrap_or_default()
            }
            _ => return (Some(Timer { left: Duration::ZERO, ..timer.clone() }), Duration::MAX),
        };
        let left = timer.left.saturating_sub(elapsed);
        let end = if left.is_zero() { self.confirmed } else { self.now.plus(left) }.secs.max(0);
        let is_right = end.abs_diff(timer.date) <= TOLERANCE || left.is_zero() && timer.date < end;
        let has_new_boot = self.measuring().iter().any(|uptime| timer.elapsed(&[*uptime]).is_none());
        let new = (!is_right || has_new_boot || left.is_zero()).then(|| Timer {
            target: timer.target,
            date: if is_right { timer.date } else { end },
            left,
            since: self.measuring().to_vec(),
        });
        (new, left)
    }
}

/// Whether something still expires at the date of a timer. Blocks.
fn has_target(local: &LocalPeer, timer: &Timer) -> Result<bool> {
    let (tree, date) = (local.tree(), Some(timer.date));
    Ok(match timer.target {
        TimerTarget::Pin(StoredCid(cid)) => {
            local.find(&cid)?.is_some_and(|pin| {
                pin.expire_at.secs == timer.date || pin.replacements().any(|claim| claim.expires == date)
            }) || tree.added_rows(&cid, usize::MAX)?.iter().any(|(_, row)| row.expires == date)
        }
        TimerTarget::Link(id) => tree.node(id)?.is_some_and(|link| link.link_expiry() == date),
        TimerTarget::Token(secret) => local
            .accounts()
            .roster()?
            .tokens
            .values()
            .any(|token| token.secret == secret && token.expires == date),
    })
}

/// The inputs of the last review, so that an idle board can skip the next.
#[derive(Default)]
pub struct TimerReview {
    applied: u64,
    /// The date minus the uptime, which changes when the clock is set.
    booted: i64,
    /// The uptime at which something is due.
    next: Duration,
}

impl TimerReview {
    #[boxed]
    pub async fn run(&mut self, local: &Arc<LocalPeer>, now: Timestamp, confirmed: Timestamp) -> Result<()> {
        let (applied, own) = (local.consensus.status().applied, local.uptime()?);
        let booted = now.secs.saturating_sub_unsigned(own.time.as_secs());
        let is_current =
            applied == self.applied && booted.abs_diff(self.booted) <= TOLERANCE && own.time < self.next;
        if is_current || Timer::page(&local.tree(), None, 1)?.is_empty() {
            return Ok(());
        }
        let clocks = ClockReadings {
            now,
            confirmed,
            uptimes: local.uptimes().await?,
            saved: saved_uptimes(&local.tree())?,
        };
        let (mut after, mut next, mut has_pins) = (None, Duration::MAX, false);
        loop {
            let page = read_page(local.clone(), after.take()).await?;
            let mut changes = Vec::new();
            for (timer, has_target) in page {
                let (new, wait) = clocks.judge(&timer, has_target);
                changes.extend(new.map(|new| (timer.date, new)));
                next = next.min(own.time.saturating_add(wait));
                has_pins |= matches!(timer.target, TimerTarget::Pin(_));
                after = Some(timer);
            }
            if after.is_none() {
                break;
            }
            let moved = changes.iter().filter(|(from, new)| *from != new.date).count();
            if !changes.is_empty() {
                Timers(local).propose(TimerChange::Replace(changes)).await?;
            }
            if moved > 0 {
                log::info!(target: "cluster", "moved {}, because the clock was set or the boards were off", counted(moved, "expiry date"));
            }
        }
        // Last, because timers from before a reboot need the earlier uptimes.
        if has_pins {
            let saved = clocks.saved.iter().find(|saved| saved.boot == own.boot);
            let due = saved.map_or(Duration::ZERO, |saved| {
                saved.time.saturating_add(saved.time.clamp(SAVE_EVERY[0], SAVE_EVERY[1]))
            });
            if due <= own.time {
                Timers(local).propose(TimerChange::SaveUptimes(clocks.measuring().to_vec())).await?;
            }
            next = next.min(due);
        }
        *self = TimerReview { applied, booted, next };
        Ok(())
    }
}

/// The timers that follow `after`, and whether each has its target.
async fn read_page(local: Arc<LocalPeer>, after: Option<Timer>) -> Result<Vec<(Timer, bool)>> {
    runtime::unblock(move || {
        let page = Timer::page(&local.tree(), after.as_ref(), Command::MAX_BATCH)?;
        page.into_iter().map(|timer| has_target(&local, &timer).map(|has| (timer, has))).collect()
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400;

    fn uptimes(days_by_boot: &[(u64, u64)]) -> Vec<Uptime> {
        days_by_boot
            .iter()
            .map(|&(boot, days)| Uptime { boot, time: Duration::from_secs(days * DAY) })
            .collect()
    }

    /// The new date and days left of a one-week timer that began on day 100, during boot 1, with two days of
    /// uptime saved.
    fn judged(target: TimerTarget, has_target: bool, day: u64, now: &[(u64, u64)]) -> Option<(u64, u64)> {
        let (date, left) = (107 * DAY as i64, Duration::from_secs(7 * DAY));
        let timer = Timer { target, date, left, since: uptimes(&[(1, 0)]) };
        let clocks = ClockReadings {
            now: Timestamp::from_secs((day * DAY) as i64),
            confirmed: Timestamp::from_secs((day * DAY) as i64),
            uptimes: uptimes(now),
            saved: uptimes(&[(1, 2)]),
        };
        clocks.judge(&timer, has_target).0.map(|new| (new.date as u64 / DAY, new.left.as_secs() / DAY))
    }

    #[test]
    fn the_date_follows_the_uptime() {
        let link = |day, now| judged(TimerTarget::Link(20), true, day, now);
        assert_eq!(link(103, &[(1, 3)]), None);
        assert_eq!(link(103, &[(2, 50), (1, 3)]), Some((107, 4)), "another board starts to measure");
        assert_eq!(link(133, &[(1, 3)]), Some((137, 4)));
        assert_eq!(link(73, &[(1, 3)]), Some((77, 4)));
        assert_eq!(link(108, &[(1, 8)]), Some((107, 0)));
        assert_eq!(link(78, &[(1, 8)]), Some((78, 0)));
    }

    #[test]
    fn after_all_boards_were_off_content_stays_and_access_ends_by_its_date() {
        let after_reboot = |target| judged(target, true, 133, &[(2, 0)]);
        assert_eq!(after_reboot(cid::Cid::default().into()), Some((138, 5)));
        assert_eq!(after_reboot(TimerTarget::Link(20)), Some((107, 0)));
        assert_eq!(after_reboot(TimerTarget::Token([0; 32])), Some((107, 0)));
    }

    #[test]
    fn a_timer_waits_for_its_target_but_not_for_ever() {
        assert_eq!(judged(TimerTarget::Link(20), false, 130, &[(1, 0)]), None);
        assert_eq!(judged(TimerTarget::Link(20), false, 131, &[(1, 1)]), Some((107, 0)));
    }
}
