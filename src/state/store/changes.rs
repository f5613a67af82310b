//! Which pins and tracker records have been written lately, so that a survey need not read them all again.

use super::{Table, WriteBatch};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::hash::{BuildHasher as _, RandomState};

/// About 7,000 writes. A new pin takes three.
const MAX_BYTES: usize = 256 << 10;

/// A moment in the life of one open store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeMark {
    log: u64,
    position: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct PinChanges {
    pub now: ChangeMark,
    /// The CIDs that were written since the given mark; `None` if that is no longer known.
    pub keys: Option<BTreeSet<Vec<u8>>>,
}

/// Records nothing until it is first asked.
#[derive(Default)]
pub(super) struct ChangeLog {
    end: Option<ChangeMark>,
    /// Each key follows its length.
    keys: VecDeque<u8>,
}

impl ChangeLog {
    pub fn note(&mut self, batch: &WriteBatch) {
        for (table, key, _) in &batch.writes {
            if matches!(table, Table::Pins | Table::Local) {
                self.note_key(key);
            }
        }
    }

    pub fn note_key(&mut self, key: &[u8]) {
        // No CID is longer.
        let (Some(end), Ok(length)) = (&mut self.end, u8::try_from(key.len())) else { return };
        self.keys.drain(..(self.keys.len() + 1 + key.len()).saturating_sub(MAX_BYTES));
        self.keys.push_back(length);
        self.keys.extend(key);
        end.position += 1 + u64::from(length);
    }

    pub fn since(&mut self, mark: Option<ChangeMark>) -> PinChanges {
        let now =
            *self.end.get_or_insert_with(|| ChangeMark { log: RandomState::new().hash_one(()), position: 0 });
        let keys = mark.filter(|mark| mark.log == now.log).and_then(|mark| {
            let bytes = usize::try_from(now.position.checked_sub(mark.position)?).ok()?;
            let mut rest = self.keys.range(self.keys.len().checked_sub(bytes)?..).copied();
            Some(
                std::iter::from_fn(|| rest.next().map(|length| rest.by_ref().take(length.into()).collect()))
                    .collect(),
            )
        });
        PinChanges { now, keys }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_listed_in_full_or_not_at_all() {
        let write = |table, byte| WriteBatch::new(vec![(table, vec![byte; 200], None)], None);
        let mut log = ChangeLog::default();
        let first = log.since(None).now;
        (0..2_000).for_each(|_| log.note(&write(Table::Pins, 0)));
        let overflowed = log.since(Some(first));
        assert_eq!(overflowed.keys, None);
        for (table, byte) in [(Table::Pins, 1), (Table::Meta, 2), (Table::Local, 3), (Table::Local, 1)] {
            log.note(&write(table, byte));
        }
        assert_eq!(log.since(Some(overflowed.now)).keys, Some([vec![1; 200], vec![3; 200]].into()));
        assert_eq!(ChangeLog::default().since(Some(first)).keys, None, "after a restart");
    }
}
