//! An in-memory index of the term of every log entry. Terms only increase, and only at elections, so the
//! index is tiny.
//!
//! Raft looks up terms constantly and cannot proceed without them, so they are read from disk once, when the
//! log is opened. If two entries have the same term, so does every entry between them, even a damaged one. A
//! term is unknown only for damaged entries next to a change of term.

use crate::store::Applied;
use pinfold_base::error::Result;
use raft::eraftpb::Entry;
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(super) struct TermIndex {
    /// The first index and the term of each run, in order; `None` if the term is unknown.
    starts: VecDeque<(u64, Option<u64>)>,
}

impl TermIndex {
    /// Builds the index from `mark` to `last`. `read` returns an entry's term, or `None` if the entry is
    /// damaged. No term exceeds `highest`.
    pub(super) fn learn(
        mark: Applied,
        last: u64,
        highest: u64,
        read: &mut dyn FnMut(u64) -> Result<Option<u64>>,
    ) -> Result<TermIndex> {
        let mut terms = TermIndex::default();
        terms.reset(mark);
        let mut end = (mark.index, mark.term);
        for index in (mark.index + 1..=last).rev() {
            if let Some(term) = read(index)? {
                end = (index, term);
                break;
            }
        }
        terms.between((mark.index, mark.term), end, read)?;
        if end.0 < last && end.1 != highest {
            terms.starts.push_back((end.0 + 1, None));
        }
        Ok(terms)
    }

    /// Finds the changes of term between two `(index, term)` pairs by binary search.
    fn between(
        &mut self,
        low: (u64, u64),
        high: (u64, u64),
        read: &mut dyn FnMut(u64) -> Result<Option<u64>>,
    ) -> Result<()> {
        if low.1 == high.1 {
            return Ok(());
        }
        let middle = low.0 + (high.0 - low.0) / 2;
        for index in (middle.max(low.0 + 1)..high.0).chain((low.0 + 1..middle).rev()) {
            if let Some(term) = read(index)? {
                self.between(low, (index, term), read)?;
                return self.between((index, term), high, read);
            }
        }
        if high.0 - low.0 > 1 {
            self.starts.push_back((low.0 + 1, None));
        }
        self.starts.push_back((high.0, Some(high.1)));
        Ok(())
    }

    /// The term of an entry in the log; `None` if it is unknown.
    pub(super) fn at(&self, index: u64) -> Option<u64> {
        let after = self.starts.partition_point(|(from, _)| *from <= index);
        self.starts.get(after.checked_sub(1)?)?.1
    }

    /// Records appended entries, which replace everything from the first one's index on.
    pub(super) fn put(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        while self.starts.back().is_some_and(|(from, _)| *from >= first.index) {
            self.starts.pop_back();
        }
        for entry in entries {
            if self.starts.back().is_none_or(|(_, term)| *term != Some(entry.term)) {
                self.starts.push_back((entry.index, Some(entry.term)));
            }
        }
    }

    /// Resets the index to a log that is empty after `mark`.
    pub(super) fn reset(&mut self, mark: Applied) {
        self.starts = VecDeque::from([(mark.index, Some(mark.term))]);
    }

    /// Drops the runs that end before `index`.
    pub(super) fn forget_below(&mut self, index: u64) {
        while self.starts.get(1).is_some_and(|(from, _)| *from <= index) {
            self.starts.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Indexes a log with these terms from entry 1 on (0 is a damaged entry). Also returns the number of
    /// reads.
    fn learn(log: &[u64], highest: u64) -> (TermIndex, usize) {
        let mut reads = 0;
        let mut read = |index: u64| {
            reads += 1;
            Ok(Some(log[index as usize - 1]).filter(|term| *term > 0))
        };
        let terms =
            TermIndex::learn(Applied::default(), log.len() as u64, highest, &mut read).expect("learnt");
        (terms, reads)
    }

    fn all(terms: &TermIndex, last: usize) -> Vec<u64> {
        (1..=last as u64).map(|index| terms.at(index).unwrap_or(0)).collect()
    }

    #[test]
    fn a_long_log_is_learnt_by_reading_few_entries() {
        let log: Vec<u64> = (0..10_000).map(|n| if n < 7_000 { 3 } else { 4 + n / 9_999 }).collect();
        let (terms, reads) = learn(&log, 5);
        assert_eq!(all(&terms, log.len()), log);
        assert!(reads < 100, "{reads} entries were read");
    }

    #[test]
    fn the_term_of_a_damaged_entry_is_told_by_its_neighbours_or_not_at_all() {
        for (log, highest, told) in [
            (vec![1, 1, 0, 1, 2, 2], 2, vec![1, 1, 1, 1, 2, 2]),
            (vec![1, 1, 0, 0, 2, 2], 2, vec![1, 1, 0, 0, 2, 2]),
            (vec![1, 2, 2, 0, 0], 2, vec![1, 2, 2, 2, 2]),
            (vec![1, 2, 2, 0, 0], 3, vec![1, 2, 2, 0, 0]),
            (vec![0, 0], 1, vec![0, 0]),
        ] {
            assert_eq!(all(&learn(&log, highest).0, log.len()), told, "{log:?}");
        }
    }

    #[test]
    fn it_follows_the_log() {
        let entry = |(index, term)| Entry { index, term, ..Entry::default() };
        let (mut terms, _) = learn(&[1, 1, 2, 2, 3], 3);
        terms.put(&[(4, 4), (5, 4), (6, 5)].map(entry));
        assert_eq!(all(&terms, 6), [1, 1, 2, 4, 4, 5]);
        terms.forget_below(4);
        assert_eq!((terms.at(4), terms.at(6), terms.starts.len()), (Some(4), Some(5), 2));
        terms.reset(Applied { index: 9, term: 7 });
        terms.put(&[entry((10, 7))]);
        assert_eq!((terms.at(9), terms.at(10), terms.starts.len()), (Some(7), Some(7), 1));
    }
}
