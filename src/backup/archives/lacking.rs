//! Sorts the pins that a backup could not copy into those that the cluster has never fetched, which fail no
//! backup, and the unavailable ones.

use super::{BlockSource, CopySummary};
use crate::cid_set::CidSet;
use crate::list::ListedContent;
use pinfold_base::log::plain;
use pinfold_client::failure::Outcome;
use pinfold_client::progress::Progress;
use pinfold_cluster::backup::MAX_BLOCKS;
use pinfold_cluster::PinPast;
use std::io::{self, Write as _};

pub(super) struct LackingPins<'a> {
    source: &'a dyn BlockSource,
    /// The pins that an earlier backup has recorded as never fetched.
    earlier: CidSet,
    progress: &'a Progress,
    /// The pins that the cluster has not been asked about yet, each with the reason why it is lacking.
    waiting: Vec<(ListedContent, String)>,
}

impl<'a> LackingPins<'a> {
    pub fn new(source: &'a dyn BlockSource, earlier: CidSet, progress: &'a Progress) -> LackingPins<'a> {
        LackingPins { source, earlier, progress, waiting: Vec::new() }
    }

    /// Adds a pin that lacks `missing` blocks.
    pub fn add(
        &mut self,
        pin: ListedContent,
        missing: usize,
        refusal: Option<String>,
        copied: &mut CopySummary,
    ) -> Outcome {
        let why =
            refusal.unwrap_or_else(|| format!("no board within reach could send {missing} of its blocks"));
        self.waiting.push((pin, why));
        if self.waiting.len() == MAX_BLOCKS {
            self.flush(copied)?;
        }
        Ok(())
    }

    /// Counts the pins, and names the unavailable ones on standard error.
    pub fn flush(&mut self, copied: &mut CopySummary) -> Outcome {
        if self.waiting.is_empty() {
            return Ok(());
        }
        let mut pasts =
            self.source.pasts(&Vec::from_iter(self.waiting.iter().map(|(pin, _)| pin.cid)))?.into_iter();
        for (pin, why) in self.waiting.drain(..) {
            let cid = pin.cid.to_bytes();
            let was_never_fetched = match pasts.next() {
                Some(PinPast::NeverFetched) => true,
                Some(PinPast::NeverOnTheseBoards) => self.earlier.contains(&cid),
                Some(PinPast::Unknown) | None => false,
            };
            if !(was_never_fetched && copied.never_fetched.try_insert(&cid)) {
                copied.unavailable += 1;
                self.progress.print(|| {
                    writeln!(io::stderr(), "not in the backup: {}: {}", pin.label(), plain(&why))
                })?;
            }
        }
        Ok(())
    }
}
