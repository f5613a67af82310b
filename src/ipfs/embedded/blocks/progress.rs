//! Progress reporting while a store opens.

use parking_lot::Mutex;
use std::fmt;
use std::time::{Duration, Instant};

#[derive(Clone, Copy, Debug)]
pub(super) enum OpeningStep {
    Waiting,
    CheckingIndex { rows: u64 },
    CopyingIndex { rows: u64 },
    CheckingIndexFiles,
    CheckingFiles { done: usize, total: usize },
    ReadingFile { number: u32, last: u32 },
    ListingLosses,
}

/// Shared between the thread that opens a store and those who report on it.
#[derive(Debug)]
pub struct OpeningProgress(Mutex<(OpeningStep, Instant)>);

impl Default for OpeningProgress {
    fn default() -> Self {
        OpeningProgress(Mutex::new((OpeningStep::Waiting, Instant::now())))
    }
}

impl OpeningProgress {
    pub(super) fn advance(&self, step: OpeningStep) {
        *self.0.lock() = (step, Instant::now());
    }

    /// The time since the last step.
    pub fn stalled_for(&self) -> Duration {
        self.0.lock().1.elapsed()
    }
}

impl fmt::Display for OpeningProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let step = self.0.lock().0;
        match step {
            OpeningStep::Waiting => write!(f, "waiting for the disk"),
            OpeningStep::CheckingIndex { rows } => write!(f, "checking the index, at entry {rows}"),
            OpeningStep::CopyingIndex { rows } => write!(f, "copying the index, at entry {rows}"),
            OpeningStep::CheckingIndexFiles => write!(f, "checking the index files"),
            OpeningStep::CheckingFiles { done, total } => {
                write!(f, "checking block file {} of {total}", done + 1)
            }
            OpeningStep::ReadingFile { number, last } => write!(f, "reading block file {number} of {last}"),
            OpeningStep::ListingLosses => write!(f, "listing the damaged blocks"),
        }
    }
}
