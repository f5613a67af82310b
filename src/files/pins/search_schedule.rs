//! When the content of [pending](super::pending_scopes) or [unchecked](crate::rights::late_checks) pins is searched.

use cid::Cid;
use pinfold_base::runtime::Backoff;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The wait of a pin without a whole copy. The board that has made it pending may be about to store its first block.
const GRACE: Duration = Duration::from_secs(30);
/// A search that keeps failing must not delay the others.
const RETRY_PAUSES: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(900));
/// A pin that is overdue by this much has probably been unpinned.
const STALE_AFTER: Duration = Duration::from_secs(3_600);
/// Further pins without a whole copy wait until there is room.
const MAX_WAITING: usize = 10_000;

pub(crate) struct SearchSchedule {
    retry_pauses: Backoff,
    /// The next search of each pin, and the pauses if one has failed.
    waiting: HashMap<Cid, (Instant, Option<Backoff>)>,
}

impl Default for SearchSchedule {
    fn default() -> Self {
        SearchSchedule::with_pauses(RETRY_PAUSES)
    }
}

impl SearchSchedule {
    pub(crate) fn with_pauses(retry_pauses: Backoff) -> Self {
        SearchSchedule { retry_pauses, waiting: HashMap::new() }
    }

    pub(crate) fn is_due(&mut self, cid: Cid, is_whole: bool, now: Instant) -> bool {
        if let Some((due, pauses)) = self.waiting.get(&cid) {
            return *due <= now || is_whole && pauses.is_none();
        }
        if !is_whole {
            self.postpone(cid, now + GRACE, None);
        }
        is_whole
    }

    pub(crate) fn note(&mut self, cid: Cid, has_succeeded: bool, now: Instant) {
        let mut pauses =
            self.waiting.remove(&cid).and_then(|(_, pauses)| pauses).unwrap_or(self.retry_pauses);
        if !has_succeeded {
            let due = now + pauses.pause();
            pauses.failed();
            self.postpone(cid, due, Some(pauses));
        }
    }

    pub(crate) fn forget_stale(&mut self, now: Instant) {
        self.waiting.retain(|_, (due, _)| *due + STALE_AFTER > now);
    }

    fn postpone(&mut self, cid: Cid, due: Instant, pauses: Option<Backoff>) {
        if self.waiting.len() < MAX_WAITING {
            self.waiting.insert(cid, (due, pauses));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_pin_gets_time_to_arrive_and_a_failed_search_is_repeated() {
        let (mut schedule, cid, now) = (SearchSchedule::default(), Cid::default(), Instant::now());
        assert!(!schedule.is_due(cid, false, now));
        assert!(schedule.is_due(cid, true, now) && schedule.is_due(cid, false, now + GRACE));
        schedule.note(cid, false, now);
        assert!(!schedule.is_due(cid, true, now));
        assert!(schedule.is_due(cid, false, now + RETRY_PAUSES.pause()));
        schedule.note(cid, false, now);
        assert!(!schedule.is_due(cid, true, now + RETRY_PAUSES.pause()));
        schedule.forget_stale(now + 2 * STALE_AFTER);
        assert!(schedule.waiting.is_empty());
    }
}
