//! The last changes of pins and files, for who follows them from outside and comes back after a break.
//!
//! A change is known by its [`LogPosition`]: the index of its log entry and its number in there, both the same on every peer, so that
//! a reader may go on at another one. Applying waits for nobody: it leaves a change here and goes on, each reader takes what is
//! behind its own place, and who comes too late is told so.

use event_listener::Event as Notify;
use parking_lot::Mutex;
use pinfold_state::{Event, Pin};
use std::collections::VecDeque;
use std::mem::size_of;

/// Changes that are kept for readers …
pub const KEPT: usize = 4_096;
/// … as long as nobody ever came, …
const KEPT_UNREAD: usize = 256;
/// … and bytes that they may take, about.
const KEPT_BYTES: usize = 2 << 20;
/// Names of expired pins that are kept.
const NAMED: usize = 8;

/// Where a change stands in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    pub index: u64,
    /// The change in this entry, from 0.
    pub step: u32,
}

impl LogPosition {
    /// The step behind all changes of an entry.
    pub const LAST: u32 = u32::MAX;

    /// Behind everything in this entry.
    #[must_use]
    pub fn end_of(index: u64) -> LogPosition {
        LogPosition { index, step: LogPosition::LAST }
    }
}

#[derive(Debug, PartialEq)]
pub enum MissedChanges {
    /// These, in order; none when nothing has happened since.
    Changes(Vec<(LogPosition, Event)>),
    /// It is no longer known: one can go on from here.
    Unknown(LogPosition),
}

/// Pins that have expired since this peer started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiredPins {
    pub count: u64,
    /// What the last of them are called, latest last.
    pub names: VecDeque<String>,
}

pub struct Journal {
    kept: Mutex<RecentChanges>,
    news: Notify,
}

struct RecentChanges {
    changes: VecDeque<(LogPosition, Event)>,
    /// All changes behind this place are here.
    since: LogPosition,
    bytes: usize,
    most: usize,
    expired: ExpiredPins,
    plain_changes: u64,
}

impl Journal {
    /// One that begins behind this log entry.
    pub(super) fn new(applied: u64) -> Journal {
        let kept = RecentChanges {
            changes: VecDeque::new(),
            since: LogPosition::end_of(applied),
            bytes: 0,
            most: KEPT_UNREAD,
            expired: ExpiredPins::default(),
            plain_changes: 0,
        };
        Journal { kept: Mutex::new(kept), news: Notify::new() }
    }

    /// Takes what a log entry changed.
    pub(super) fn note(&self, index: u64, events: &[Event]) {
        let changes = events.iter().filter(|event| event.is_of_content());
        let mut kept = None;
        for (step, event) in (0..).zip(changes) {
            let kept = kept.get_or_insert_with(|| self.kept.lock());
            kept.take(LogPosition { index, step }, event);
        }
        if kept.is_some() {
            drop(kept);
            self.news.notify(usize::MAX);
        }
    }

    /// The whole state was replaced by the one of this log entry.
    pub(super) fn replaced(&self, index: u64) {
        let mut kept = self.kept.lock();
        (kept.changes, kept.since, kept.bytes) = (VecDeque::new(), LogPosition::end_of(index), 0);
        kept.plain_changes += 1;
        drop(kept);
        self.news.notify(usize::MAX);
    }

    /// Keeps more from now on, as there is somebody who reads.
    pub fn widen(&self) {
        self.kept.lock().most = KEPT;
    }

    pub fn end(&self) -> LogPosition {
        self.kept.lock().end()
    }

    pub fn behind(&self, place: LogPosition, most: usize) -> MissedChanges {
        let kept = self.kept.lock();
        if place < kept.since {
            return MissedChanges::Unknown(kept.end());
        }
        let first = kept.changes.partition_point(|(at, _)| *at <= place);
        MissedChanges::Changes(kept.changes.iter().skip(first).take(most).cloned().collect())
    }

    /// Returns when there is something behind a place.
    pub async fn wait(&self, place: LogPosition) {
        loop {
            let news = self.news.listen();
            if self.end() > place {
                return;
            }
            news.await;
        }
    }

    /// Grows whenever there may be a new pin that does not exist [only for files](Pin::is_only_filed).
    pub fn plain_changes(&self) -> u64 {
        self.kept.lock().plain_changes
    }

    pub fn expired(&self) -> ExpiredPins {
        self.kept.lock().expired.clone()
    }
}

impl RecentChanges {
    fn end(&self) -> LogPosition {
        self.changes.back().map_or(self.since, |(place, _)| *place)
    }

    fn take(&mut self, place: LogPosition, event: &Event) {
        self.plain_changes += u64::from(event.pin().is_some_and(|pin| !pin.is_only_filed()));
        if let Event::Expired(pin) = event {
            self.expired.count += 1;
            if self.expired.names.len() == NAMED {
                self.expired.names.pop_front();
            }
            self.expired.names.push_back(pin.label());
        }
        self.bytes += weight(event);
        self.changes.push_back((place, event.clone()));
        while self.changes.len() > self.most || self.bytes > KEPT_BYTES {
            let Some((gone, event)) = self.changes.pop_front() else { return };
            self.since = gone;
            self.bytes -= weight(&event);
        }
    }
}

/// Bytes that a change takes, about.
fn weight(event: &Event) -> usize {
    match event {
        Event::File(file) => size_of_val(&**file) + file.path.len(),
        _ => event.pin().map_or(0, |pin| pin_weight(pin)),
    }
}

fn pin_weight(pin: &Pin) -> usize {
    /// What the allocator and the tree add to a pair of strings.
    const PAIR: usize = 100;
    let pairs = |map: &std::collections::BTreeMap<String, String>| {
        map.iter().map(|(key, value)| key.len() + value.len() + PAIR).sum::<usize>()
    };
    let requests = pin.requests.iter().map(|r| size_of_val(r) + r.name.len() + pairs(&r.metadata));
    let origins = pin.origins.iter().map(libp2p::Multiaddr::len);
    size_of::<Pin>()
        + pin.name.len()
        + pairs(&pin.metadata)
        + size_of_val(&pin.allocations[..])
        + requests.sum::<usize>()
        + origins.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_base::clock::Timestamp;
    use std::sync::Arc;

    fn pin(name: &str) -> Arc<Pin> {
        let cid = "bafkqaaa".parse().expect("a CID");
        Arc::new(Pin { name: name.into(), ..Pin::new(cid, Timestamp::ZERO) })
    }

    fn names(journal: &Journal, index: u64, step: u32) -> Vec<String> {
        match journal.behind(LogPosition { index, step }, 10) {
            MissedChanges::Changes(found) => {
                found.iter().map(|(_, e)| e.pin().expect("a pin").name.clone()).collect()
            }
            MissedChanges::Unknown(_) => panic!("it is known"),
        }
    }

    #[test]
    fn a_reader_goes_on_in_the_midst_of_an_entry() {
        let journal = Journal::new(7);
        assert_eq!(journal.behind(LogPosition::end_of(7), 10), MissedChanges::Changes(Vec::new()));
        assert_eq!(
            journal.behind(LogPosition { index: 7, step: 0 }, 10),
            MissedChanges::Unknown(LogPosition::end_of(7))
        );
        journal.note(8, &[Event::Pinned(pin("a")), Event::MembersChanged, Event::Moved(pin("b"))]);
        journal.note(9, &[Event::MembersChanged]);
        journal.note(10, &[Event::Expired(pin("c"))]);
        assert_eq!(names(&journal, 7, u32::MAX), ["a", "b", "c"]);
        assert_eq!(names(&journal, 8, 0), ["b", "c"]);
        assert_eq!(names(&journal, 8, u32::MAX), ["c"]);
        assert!(names(&journal, 10, 0).is_empty());
        assert_eq!(journal.expired(), ExpiredPins { count: 1, names: ["c".to_owned()].into() });
        journal.replaced(20);
        assert_eq!(
            journal.behind(LogPosition { index: 10, step: 0 }, 10),
            MissedChanges::Unknown(LogPosition::end_of(20))
        );
    }

    #[test]
    fn what_is_kept_is_bounded_in_number_and_in_bytes() {
        let journal = Journal::new(0);
        let count = |journal: &Journal| journal.kept.lock().changes.len();
        (1..=KEPT as u64 * 2).for_each(|index| journal.note(index, &[Event::Pinned(pin("a"))]));
        assert_eq!(count(&journal), KEPT_UNREAD);
        journal.widen();
        let long = pin(&"a".repeat(KEPT_BYTES / 3));
        let first = journal.end().index + 1;
        (0..9).for_each(|n| journal.note(first + n, &[Event::Pinned(long.clone())]));
        assert_eq!(count(&journal), 2, "three are more than the limit");
        assert_eq!(names(&journal, first + 6, 0).len(), 2);
        assert!(matches!(
            journal.behind(LogPosition { index: first + 5, step: 0 }, 1),
            MissedChanges::Unknown(_)
        ));
        (0..9).for_each(|n| journal.note(first + 9 + n, &[Event::Unpinned(pin("a"))]));
        assert!(journal.kept.lock().bytes < KEPT_BYTES);
    }
}
