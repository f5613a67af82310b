//! Verifying the blocks of one block file, in the disk's order.

use super::accounts::{segment_of, SegmentUsage};
use super::env::lmdb;
use super::listing::Listing;
use super::second_opinion::{disk_answers, RETRY_INTERVAL};
use super::segment::take_bytes;
use super::{BlockStore, Entry};
use crate::embedded::Pace;
use crate::unixfs::hash;
use crate::unixfs::hash::RAW;
use cid::Cid;
use futures::TryStreamExt as _;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime;
use std::time::{Duration, Instant};

/// Bytes of one step, which a card reads in about a tenth of a second.
const STEP: u64 = 2 << 20;
const HASHED_TOGETHER: usize = 32;

impl BlockStore {
    /// Verifies the block file that follows `previous`, and lists its damaged blocks as lost. Returns its
    /// number and how many blocks it has; `None` after the last.
    pub(crate) async fn scrub_file(&self, previous: u32, pace: Pace) -> Result<Option<(u32, u64)>> {
        let _paused = self.pause_migration().await;
        self.commit_if_writable().await?;
        let store = self.clone();
        let Some((number, account)) = runtime::unblock(move || store.begin_file_after(previous)).await?
        else {
            return Ok(None);
        };
        let mut batches = Listing::of_file(&self.shared, number, &account).into_stream();
        let mut patience = self.shared.config.read_patience;
        while let Some(mut entries) = batches.try_next().await? {
            while !entries.is_empty() {
                let (store, step, began) = (self.clone(), take_bytes(&mut entries, STEP), Instant::now());
                let suspects = runtime::unblock(move || store.scrub_entries(number, &step)).await?;
                pace.rest_after(began).await;
                if !suspects.is_empty() {
                    self.wait_for_disk(&mut patience).await;
                    self.list_damaged(suspects).await?;
                }
            }
        }
        Ok(Some((number, account.blocks)))
    }

    /// An outage of the whole disk is no damage, unless it outlasts the `patience` that is left.
    async fn wait_for_disk(&self, patience: &mut Duration) {
        while !patience.is_zero() {
            let (folder, began) = (self.shared.folder.clone(), Instant::now());
            if runtime::unblock(move || disk_answers(&folder)).await {
                return;
            }
            runtime::sleep(RETRY_INTERVAL).await;
            *patience = patience.saturating_sub(began.elapsed());
        }
    }

    /// Reads blocks again, since they may only have been moved or collected. Fails unless the damaged ones
    /// have been recorded, since the scrub would otherwise report no damage.
    async fn list_damaged(&self, suspects: Vec<Entry>) -> Result<()> {
        let store = self.clone();
        let if_damaged = move |entry: Entry| match store.verify(&Cid::new_v1(RAW, entry.record.hash)).err()? {
            error if error.kind() == Kind::Corrupt => Some(Ok(entry)),
            error => Some(Err(error)),
        };
        let damaged =
            runtime::unblock(|| suspects.into_iter().filter_map(if_damaged).collect::<Result<Vec<_>>>())
                .await?;
        self.commit_if_writable().await?;
        if damaged.iter().any(|entry| {
            self.shared.index.is_current(entry) && !self.losses().is_unlisted(&entry.record.hash)
        }) {
            return Err(Error::io("a damaged block cannot be listed as lost: check the disk"));
        }
        Ok(())
    }

    /// Finds the next file and evicts it from the page cache, so that the disk itself is checked.
    fn begin_file_after(&self, previous: u32) -> Result<Option<(u32, SegmentUsage)>> {
        let txn = self.shared.tables.read()?;
        let next = self.shared.tables.segments.get_greater_than(&txn, &previous.to_be_bytes());
        let Some((key, row)) = next.map_err(lmdb("reading the segments"))? else { return Ok(None) };
        let number = segment_of(key)?;
        self.shared.close_if_deleted(number)?;
        if let Ok(segment) = self.shared.segment(number) {
            segment.evict_before(segment.size()?);
        }
        Ok(Some((number, SegmentUsage::from_bytes(row)?)))
    }

    /// Returns the entries whose blocks could not be read intact.
    fn scrub_entries(&self, number: u32, entries: &[Entry]) -> Result<Vec<Entry>> {
        let mut suspects = Vec::new();
        let segment = self.shared.segment(number).ok();
        let read = |Entry { record, .. }: &Entry| segment.as_ref()?.read(&record.hash, record.at).ok();
        let intact = entries.chunks(HASHED_TOGETHER).flat_map(|group| {
            let blocks = Vec::from_iter(group.iter().map(|entry| (entry.record.hash, read(entry))));
            let verdicts = hash::which_match(&Vec::from_iter(
                blocks.iter().map(|(wanted, data)| (wanted, data.as_deref().unwrap_or_default())),
            ));
            blocks.into_iter().zip(verdicts).map(|((_, data), is_intact)| data.filter(|_| is_intact))
        });
        for (entry, data) in entries.iter().zip(intact) {
            match data {
                Some(_) if self.shared.is_leaf(entry)? => {}
                Some(data) => self.shared.note_content(entry, &data),
                None => suspects.push(*entry),
            }
        }
        if let Some((segment, last)) = segment.zip(entries.last()) {
            segment.evict_before(last.record.span().end);
        }
        Ok(suspects)
    }
}
