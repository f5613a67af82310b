//! Searches the [unchecked pins](super::unchecked_pins) of which this board has a whole copy. Every board does, since only
//! the one that has fetched a private file's twin from the public network knows that.

use super::unchecked_pins::refusal;
use crate::pins::search_schedule::SearchSchedule;
use crate::{FileService, Files};
use async_trait::async_trait;
use cid::Cid;
use pinfold_base::error::{Kind, Result};
use pinfold_base::runtime::{self, Backoff};
use pinfold_base::worker::{Round, Worker};
use pinfold_peer::pins::unchecked::PinChecks;
use pinfold_peer::principal::Principal;
use pinfold_state::tree::StoredCid;
use pinfold_state::unchecked_pins::{self, PendingCheck};
use pinfold_state::Command;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_secs(1);
/// A round reads all rows. The next one waits this many times as long, depending on whether anything has happened.
const REST: u32 = 10;
const IDLE_REST: u32 = 1_000;
/// A search that takes longer starts again beside the others, so that it does not hold them up.
const QUICK_SEARCH: Duration = Duration::from_secs(2);
/// Further large pins are tried again after a pause.
const MAX_LARGE: usize = 10_000;
/// The wait between rounds if nothing has happened. A copy for the public network arrives unannounced.
const IDLE_PAUSE: Duration = Duration::from_secs(5);
/// Private files may become common, but a pin that keeps failing must not keep a disk from sleeping.
const RETRY_PAUSES: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(24 * 3_600));
/// A claim that has not been made after this long never will be.
const ABANDONED_AFTER: Duration = Duration::from_secs(3_600);

/// Tells which rows are old without a date, which a board may get wrong.
struct RowAges {
    /// A moment, and the applied index then.
    noted: (Instant, u64),
    old_up_to: u64,
}

impl RowAges {
    /// The highest index that is known to be older than [`ABANDONED_AFTER`].
    fn old_up_to(&mut self, now: Instant, applied: u64) -> u64 {
        if now >= self.noted.0 + ABANDONED_AFTER {
            (_, self.old_up_to) = std::mem::replace(&mut self.noted, (now, applied));
        }
        self.old_up_to
    }
}

/// A page of rows.
#[derive(Default)]
struct SortedRows {
    last: Option<Cid>,
    /// This board has all of their content.
    whole: Vec<(Cid, PendingCheck)>,
    /// They have no claim that would open anything.
    unclaimed: Vec<(StoredCid, u64)>,
}

pub(crate) struct LateChecks {
    service: Arc<FileService>,
    schedule: SearchSchedule,
    ages: RowAges,
    /// What [`LateChecks::progress`] returned before the last round.
    seen: (u64, u64),
    /// How long that round took to read the rows.
    reading: Duration,
    /// The pins that are too large for a quick search. One at a time gets a long one.
    large: HashSet<Cid>,
    long_search: Option<LongSearch>,
}

struct LongSearch {
    cid: Cid,
    began: Instant,
    task: smol::Task<Result<()>>,
}

impl LongSearch {
    fn start(files: Files, cid: Cid, check: PendingCheck) -> LongSearch {
        let task = runtime::spawn(async move {
            let passed = files.search_copy(cid, &check).await?.then_some((StoredCid(cid), check.index));
            PinChecks(&files.service.local).end(Vec::from_iter(passed)).await
        });
        LongSearch { cid, began: Instant::now(), task }
    }
}

impl LateChecks {
    pub(crate) fn new(service: &Arc<FileService>) -> Self {
        LateChecks {
            service: service.clone(),
            schedule: SearchSchedule::with_pauses(RETRY_PAUSES),
            ages: RowAges { noted: (Instant::now(), service.local.state.applied().index), old_up_to: 0 },
            seen: (0, 0),
            reading: Duration::ZERO,
            large: HashSet::new(),
            long_search: None,
        }
    }

    /// The applied index, and the number of pins that this board has completed.
    fn progress(&self) -> (u64, u64) {
        (self.service.local.state.applied().index, self.service.local.tracker().pinned())
    }

    /// Collects the result of the long search, or cancels it if its row has gone.
    async fn end_long_search(&mut self) -> Result<()> {
        let tree = self.service.local.tree();
        self.large.retain(|cid| unchecked_pins::find(&tree, cid) != Ok(None));
        self.long_search.take_if(|search| !self.large.contains(&search.cid));
        let Some(search) = self.long_search.take_if(|search| search.task.is_finished()) else {
            return Ok(());
        };
        self.schedule.note(search.cid, false, Instant::now() + search.began.elapsed() * REST);
        search.task.await
    }

    /// Returns `None` if the pin is large.
    async fn search_quickly(
        &mut self,
        files: &Files,
        cid: Cid,
        check: &PendingCheck,
    ) -> Option<Result<bool>> {
        if self.large.contains(&cid) {
            return None;
        }
        let too_slow = async {
            runtime::sleep(QUICK_SEARCH).await;
            None
        };
        let searched = smol::future::or(async { Some(files.search_copy(cid, check).await) }, too_slow).await;
        if searched.is_none() && self.large.len() < MAX_LARGE {
            self.large.insert(cid);
        } else {
            self.schedule.note(cid, searched == Some(Ok(true)), Instant::now());
        }
        searched
    }

    /// A failure of one pin does not stop the others.
    async fn check_page(&mut self, files: &Files, whole: Vec<(Cid, PendingCheck)>) -> Result<()> {
        let (mut passed, mut committed, mut outcome) = (Vec::new(), Instant::now(), Ok(()));
        for (cid, check) in whole {
            // Another board may have been faster.
            if unchecked_pins::find(&files.tree, &cid)?.as_ref() != Some(&check)
                || files.waits_for_restore(&cid)?
                || !self.schedule.is_due(cid, true, Instant::now())
            {
                continue;
            }
            match self.search_quickly(files, cid, &check).await {
                Some(Ok(has_passed)) => passed.extend(has_passed.then_some((StoredCid(cid), check.index))),
                Some(Err(error)) => outcome = Err(error),
                None if self.long_search.is_none() && self.large.contains(&cid) => {
                    self.long_search = Some(LongSearch::start(files.clone(), cid, check));
                }
                None => {}
            }
            if committed.elapsed() >= TICK {
                PinChecks(&self.service.local).end(std::mem::take(&mut passed)).await?;
                committed = Instant::now();
            }
        }
        PinChecks(&self.service.local).end(passed).await.and(outcome)
    }
}

#[async_trait]
impl Worker for LateChecks {
    fn name(&self) -> String {
        "unchecked-pins".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        let rest = self.reading * REST;
        let idle_until = Instant::now() + IDLE_PAUSE.max(self.reading * IDLE_REST);
        runtime::sleep(rest).await;
        loop {
            runtime::sleep_approximately(TICK).await;
            let is_due = self.progress() != self.seen || Instant::now() >= idle_until;
            let has_rows = || {
                !unchecked_pins::page(&self.service.local.tree(), None, 1).is_ok_and(|rows| rows.is_empty())
            };
            if is_due && (self.long_search.is_some() || has_rows()) {
                return;
            }
        }
    }

    async fn work(&mut self) -> Result<()> {
        (self.seen, self.reading) = (self.progress(), Duration::ZERO);
        let files = self.service.view(Principal::board());
        let local = &files.service.local;
        if !local.consensus().quorum().is_there() {
            return Ok(());
        }
        self.schedule.forget_stale(Instant::now());
        let old_up_to = self.ages.old_up_to(Instant::now(), self.seen.0);
        let (mut after, mut outcome) = (None, self.end_long_search().await);
        loop {
            let (reader, began) = (files.clone(), Instant::now());
            let SortedRows { last, whole, mut unclaimed } =
                runtime::unblock(move || reader.sort_rows(after)).await?;
            self.reading += began.elapsed();
            if last.is_none() {
                return outcome;
            }
            after = last;
            // The CID may be pinned again, with other rights.
            unclaimed.iter().for_each(|(cid, _)| self.schedule.note(cid.0, true, began));
            unclaimed.retain(|(_, index)| *index <= old_up_to && local.leads());
            PinChecks(local).end(unclaimed).await?;
            if !whole.is_empty() {
                // This board may not have heard of a private file yet.
                local.catch_up().await?;
                outcome = outcome.and(self.check_page(&files, whole).await);
            }
        }
    }
}

impl Files {
    /// Returns whether a pin has passed, and logs why not.
    async fn search_copy(&self, cid: Cid, check: &PendingCheck) -> Result<bool> {
        match self.search_as_maker(cid, check, false).await {
            Err(error) if error.kind() == Kind::Forbidden => {
                log::warn!(target: "cluster", "{}", refusal(&cid));
                Ok(false)
            }
            searched => searched
                .map_err(|error| error.context(format!("cannot search the pin of {cid} for private files")))
                .inspect_err(|error| log::warn!(target: "cluster", "{error}")),
        }
    }

    /// Blocks.
    fn sort_rows(&self, after: Option<Cid>) -> Result<SortedRows> {
        let (local, public_node) = (&self.service.local, self.service.network.public_node());
        let mut sorted = SortedRows::default();
        for (cid, check) in unchecked_pins::page(&self.tree, after.as_ref(), Command::MAX_BATCH)? {
            sorted.last = Some(cid);
            if !local.find(&cid)?.map_or(Ok(false), |pin| unchecked_pins::opens_content(&self.tree, &pin))? {
                sorted.unclaimed.push((StoredCid(cid), check.index));
            } else if local.tracker().held(&cid::key(&cid))? == Some(true)
                || public_node.as_ref().is_ok_and(|node| node.has_copied(&cid))
            {
                sorted.whole.push((cid, check));
            }
        }
        Ok(sorted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_old_only_an_hour_after_it_was_seen() {
        let start = Instant::now();
        let mut ages = RowAges { noted: (start, 5), old_up_to: 0 };
        let rounds = [(59, 7), (600, 9), (659, 11), (660, 12)];
        let old = rounds
            .map(|(minutes, applied)| ages.old_up_to(start + Duration::from_secs(60 * minutes), applied));
        assert_eq!(old, [0, 5, 5, 9]);
    }
}
