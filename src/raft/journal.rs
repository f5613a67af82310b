//! Recent changes to pins and files, for external readers that resume after a disconnect.
//!
//! A change is identified by its [`LogPosition`], which is the same on every peer, so a reader can resume on
//! another one. Applying never waits for readers: each reads the changes after its own position, and is told
//! if they have been evicted.

use event_listener::Event as Notify;
use parking_lot::Mutex;
use pinfold_base::runtime::boxed;
use pinfold_state::{Event, Pin};
use std::collections::VecDeque;
use std::mem::size_of;

/// Maximum number of changes kept.
pub const KEPT: usize = 4_096;
/// The lower limit that applies until the first reader arrives.
const KEPT_UNREAD: usize = 256;
/// Approximate memory limit for the changes.
const KEPT_BYTES: usize = 2 << 20;
/// Names of expired pins that are kept.
const MAX_EXPIRED_NAMES: usize = 8;

/// The position of a change in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    pub index: u64,
    /// The change in this entry, from 0.
    pub step: u32,
}

impl LogPosition {
    /// A step after all changes of an entry.
    pub const LAST: u32 = u32::MAX;

    /// The position after all changes of this entry.
    #[must_use]
    pub fn end_of(index: u64) -> LogPosition {
        LogPosition { index, step: LogPosition::LAST }
    }
}

#[derive(Debug, PartialEq)]
pub enum MissedChanges {
    /// The missed changes in order, possibly none.
    Changes(Vec<(LogPosition, Event)>),
    /// The changes are no longer available. The reader can resume from this position.
    Unknown(LogPosition),
}

/// Pins that have expired since this peer started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiredPins {
    pub count: u64,
    /// The names of the most recent ones, oldest first.
    pub names: VecDeque<String>,
}

pub struct Journal {
    kept: Mutex<RecentChanges>,
    changed: Notify,
}

struct RecentChanges {
    changes: VecDeque<(LogPosition, Event)>,
    /// All changes after this position are present.
    since: LogPosition,
    bytes: usize,
    limit: usize,
    expired: ExpiredPins,
    plain_changes: u64,
}

impl Journal {
    /// A journal that starts after the entry `applied`.
    pub(super) fn new(applied: u64) -> Journal {
        let kept = RecentChanges {
            changes: VecDeque::new(),
            since: LogPosition::end_of(applied),
            bytes: 0,
            limit: KEPT_UNREAD,
            expired: ExpiredPins::default(),
            plain_changes: 0,
        };
        Journal { kept: Mutex::new(kept), changed: Notify::new() }
    }

    /// Records the content changes of a log entry.
    pub(super) fn note(&self, index: u64, events: &[Event]) {
        let changes = events.iter().filter(|event| event.is_of_content());
        let mut kept = None;
        for (step, event) in (0..).zip(changes) {
            let kept = kept.get_or_insert_with(|| self.kept.lock());
            kept.take(LogPosition { index, step }, event);
        }
        if kept.is_some() {
            drop(kept);
            self.changed.notify(usize::MAX);
        }
    }

    /// Records that the state was replaced by a snapshot at `index`.
    pub(super) fn replaced(&self, index: u64) {
        let mut kept = self.kept.lock();
        (kept.changes, kept.since, kept.bytes) = (VecDeque::new(), LogPosition::end_of(index), 0);
        kept.plain_changes += 1;
        drop(kept);
        self.changed.notify(usize::MAX);
    }

    /// Raises the capacity, now that there is a reader.
    pub fn widen(&self) {
        self.kept.lock().limit = KEPT;
    }

    pub fn end(&self) -> LogPosition {
        self.kept.lock().end()
    }

    pub fn behind(&self, position: LogPosition, limit: usize) -> MissedChanges {
        let kept = self.kept.lock();
        if position < kept.since {
            return MissedChanges::Unknown(kept.end());
        }
        let first = kept.changes.partition_point(|(at, _)| *at <= position);
        MissedChanges::Changes(kept.changes.iter().skip(first).take(limit).cloned().collect())
    }

    /// Waits for a change after `position`.
    #[boxed]
    pub async fn wait(&self, position: LogPosition) {
        loop {
            let changed = self.changed.listen();
            if self.end() > position {
                return;
            }
            changed.await;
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
        self.changes.back().map_or(self.since, |(position, _)| *position)
    }

    fn take(&mut self, position: LogPosition, event: &Event) {
        self.plain_changes += u64::from(event.pin().is_some_and(|pin| !pin.is_only_filed()));
        if let Event::Expired(pin) = event {
            self.expired.count += 1;
            if self.expired.names.len() == MAX_EXPIRED_NAMES {
                self.expired.names.pop_front();
            }
            self.expired.names.push_back(pin.label());
        }
        self.bytes += weight(event);
        self.changes.push_back((position, event.clone()));
        while self.changes.len() > self.limit || self.bytes > KEPT_BYTES {
            let Some((gone, event)) = self.changes.pop_front() else { return };
            self.since = gone;
            self.bytes -= weight(&event);
        }
    }
}

/// The approximate size of a change in bytes.
fn weight(event: &Event) -> usize {
    match event {
        Event::File(file) => size_of_val(&**file) + file.path.len(),
        _ => event.pin().map_or(0, |pin| pin_weight(pin)),
    }
}

fn pin_weight(pin: &Pin) -> usize {
    /// Allocator and B-tree overhead per pair of strings.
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
