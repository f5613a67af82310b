//! Timers: cheap to start and to drop, and sharing their wake-ups.
//!
//! A timer may end anywhere within a window. The kernel's one alarm is set to where the first window closes,
//! and whenever the event loop is awake for any reason, it ends all timers whose window is open. So timeouts
//! that are dropped unused cost no system call, and an idle peer does its periodic jobs when a heartbeat
//! wakes it anyway.

use super::poller::POLLER;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// Waits of at least this may end [`GRAIN`] late.
const COARSE: Duration = Duration::from_secs(1);
const GRAIN: Duration = Duration::from_millis(100);
/// How early a periodic job may be, at most.
const MAX_ADVANCE: Duration = Duration::from_secs(1);
/// While a thread is awake, the alarm is never further away than this. If that thread gets stuck, the alarm
/// wakes another.
const WATCHDOG: Duration = Duration::from_millis(100);

/// When the window opens, and a number that tells timers apart.
type TimerKey = (Instant, u64);

struct TimerTable {
    /// When each window closes, and the task to wake.
    waits: BTreeMap<TimerKey, (Instant, Waker)>,
    next: u64,
    alarm: Option<Instant>,
    /// Threads of the event loop that are awake.
    awake: usize,
}

static TABLE: Mutex<TimerTable> =
    Mutex::new(TimerTable { waits: BTreeMap::new(), next: 0, alarm: None, awake: 0 });

impl TimerTable {
    /// When the first window closes.
    fn deadline(&self) -> Option<Instant> {
        let mut first: Option<Instant> = None;
        for ((opens, _), (closes, _)) in &self.waits {
            if first.is_some_and(|first| first <= *opens) {
                break;
            }
            first = Some(first.map_or(*closes, |first| first.min(*closes)));
        }
        first
    }

    fn set_alarm(&mut self, at: Option<Instant>) {
        if self.alarm != at {
            self.alarm = at;
            POLLER.set_alarm(at.map(|at| at.saturating_duration_since(Instant::now())));
        }
    }

    fn wake_by(&mut self, at: Instant) {
        if self.alarm.is_none_or(|alarm| alarm > at) {
            self.set_alarm(Some(at));
        }
    }
}

/// A thread of the event loop has woken; returns the time.
pub(super) fn thread_wakes() -> Instant {
    TABLE.lock().awake += 1;
    fire()
}

/// A thread of the event loop goes to sleep. The last one postpones the alarm as far as the timers allow.
pub(super) fn thread_sleeps() {
    let mut table = TABLE.lock();
    table.awake -= 1;
    if table.awake == 0 {
        let deadline = table.deadline();
        table.set_alarm(deadline);
    }
}

/// Ends the timers whose window is open. Only for threads of the event loop; returns the time.
pub(super) fn fire() -> Instant {
    let mut table = TABLE.lock();
    let (now, mut due) = (Instant::now(), Vec::new());
    while let Some(first) = table.waits.first_entry().filter(|first| first.key().0 <= now) {
        due.push(first.remove().1);
    }
    let watchdog = now + WATCHDOG;
    if table.alarm.is_none_or(|alarm| alarm <= now || alarm > watchdog) {
        let at = table.deadline().map_or(watchdog, |deadline| deadline.min(watchdog));
        table.set_alarm(Some(at));
    }
    drop(table);
    due.into_iter().for_each(Waker::wake);
    now
}

/// A time to wait for.
#[derive(Debug)]
pub struct Timer {
    /// The earliest and latest end, or `None` if that overflows `Instant`.
    window: Option<(Instant, Instant)>,
    /// Its number, once it is in the table.
    number: Option<u64>,
}

impl Timer {
    /// Ends after `wait`: never early, and up to a tenth of a second late if the wait is a second or longer.
    pub fn after(wait: Duration) -> Timer {
        Timer::between(wait, wait.saturating_add(grain(wait)))
    }

    /// Like [`Timer::after`].
    pub fn at(at: Instant) -> Timer {
        let late = grain(at.saturating_duration_since(Instant::now()));
        Timer { window: Some((at, at.checked_add(late).unwrap_or(at))), number: None }
    }

    /// Ends at `at` with no slack, even after a long wait.
    pub fn exactly(at: Instant) -> Timer {
        Timer { window: Some((at, at)), number: None }
    }

    /// Like [`Timer::after`], but a wait of a second or longer may be up to a tenth shorter, if that saves a
    /// wake-up.
    pub fn approximately(wait: Duration) -> Timer {
        let early = if wait >= COARSE { (wait / 10).min(MAX_ADVANCE) } else { Duration::ZERO };
        Timer::between(wait - early, wait.saturating_add(grain(wait)))
    }

    /// Ends after `shortest` as soon as the event loop is awake anyway, and after `longest` at the latest.
    pub fn between(shortest: Duration, longest: Duration) -> Timer {
        let now = Instant::now();
        Timer { window: now.checked_add(longest).map(|closes| (now + shortest, closes)), number: None }
    }
}

fn grain(wait: Duration) -> Duration {
    if wait >= COARSE {
        GRAIN
    } else {
        Duration::ZERO
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Some((opens, closes)) = self.window else { return Poll::Pending };
        if Instant::now() >= opens {
            return Poll::Ready(());
        }
        super::executor::start();
        let mut table = TABLE.lock();
        let number = *self.number.get_or_insert_with(|| {
            table.next += 1;
            table.next
        });
        match table.waits.get_mut(&(opens, number)) {
            Some((_, waker)) => waker.clone_from(cx.waker()),
            None => {
                table.waits.insert((opens, number), (closes, cx.waker().clone()));
                table.wake_by(closes);
            }
        }
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if let (Some((opens, _)), Some(number)) = (self.window, self.number) {
            TABLE.lock().waits.remove(&(opens, number));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_never_end_early() {
        let start = Instant::now();
        let wait = |ms: u64| {
            crate::runtime::spawn(async move {
                let asked = Duration::from_millis(ms);
                Timer::after(asked).await;
                (asked, start.elapsed())
            })
        };
        let waits: Vec<_> = [1_200, 20, 1_000, 300].into_iter().map(wait).collect();
        for wait in waits {
            let (asked, took) = crate::runtime::block_on(wait);
            assert!(took >= asked, "{took:?} for {asked:?}");
        }
    }

    #[test]
    fn a_dropped_wait_leaves_the_table() {
        let mine = Instant::now() + Duration::from_secs(86_400);
        let mut timer = Box::pin(Timer::at(mine));
        let waiting = || TABLE.lock().waits.keys().filter(|(at, _)| *at == mine).count();
        let mut cx = Context::from_waker(Waker::noop());
        assert!(timer.as_mut().poll(&mut cx).is_pending());
        assert!(timer.as_mut().poll(&mut cx).is_pending(), "polled twice it waits once");
        assert_eq!(waiting(), 1);
        drop(timer);
        assert_eq!(waiting(), 0);
    }

    #[test]
    fn the_alarm_goes_off_when_the_first_window_closes() {
        let zero = Instant::now();
        let at = |ms: u64| zero + Duration::from_millis(ms);
        let deadline = |windows: &[(u64, u64)]| {
            let wait = |(opens, closes): &(u64, u64)| ((at(*opens), 0), (at(*closes), Waker::noop().clone()));
            TimerTable { waits: windows.iter().map(wait).collect(), next: 0, alarm: None, awake: 0 }
                .deadline()
        };
        assert_eq!(deadline(&[]), None);
        assert_eq!(deadline(&[(750, 1_100), (2_000, 2_000)]), Some(at(1_100)));
        assert_eq!(deadline(&[(750, 1_100), (800, 5_000), (900, 900)]), Some(at(900)));
    }

    #[test]
    fn a_periodic_job_may_be_early_and_a_wait_beyond_the_clock_never_ends() {
        let width = |timer: Timer| timer.window.map(|(opens, closes)| (closes - opens).as_millis());
        assert_eq!(width(Timer::approximately(Duration::from_millis(500))), Some(0));
        assert_eq!(width(Timer::approximately(Duration::from_secs(2))), Some(300));
        assert_eq!(width(Timer::approximately(Duration::from_secs(60))), Some(1_100));
        assert_eq!(width(Timer::after(Duration::MAX)), None);
    }
}
