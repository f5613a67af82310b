//! Verifying the blocks of one block file, in the disk's order.

use super::accounts::{segment_of, SegmentUsage};
use super::env::lmdb;
use super::listing::Listing;
use super::second_opinion::{disk_answers, RETRY_INTERVAL};
use super::segment::take_bytes;
use super::writer::WriterOp;
use super::{BlockStore, Entry};
use crate::embedded::Pace;
use crate::unixfs::hash;
use crate::unixfs::hash::RAW;
use bytes::Bytes;
use cid::Cid;
use futures::TryStreamExt as _;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime;
use pinfold_base::text::counted;
use std::time::{Duration, Instant};

/// Bytes of one step, which a card reads in about a tenth of a second.
const STEP: u64 = 2 << 20;
const HASHED_TOGETHER: usize = 32;

#[derive(Default)]
struct ScrubFindings {
    /// The entries whose blocks could not be read intact.
    suspects: Vec<Entry>,
    /// Intact blocks that a rebuild of the index would not find.
    bad_headers: Vec<(Entry, Bytes)>,
}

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
                let ScrubFindings { suspects, bad_headers } =
                    runtime::unblock(move || store.scrub_entries(number, &step)).await?;
                pace.rest_after(began).await;
                self.write_again(bad_headers).await;
                if !suspects.is_empty() {
                    self.wait_for_disk(&mut patience).await;
                    self.list_damaged(suspects).await?;
                }
            }
        }
        Ok(Some((number, account.blocks)))
    }

    /// The blocks can still be read, so a failure does not end the scrub.
    async fn write_again(&self, blocks: Vec<(Entry, Bytes)>) {
        if blocks.is_empty() {
            return;
        }
        log::warn!("writing {} again, because of damaged record headers", counted(blocks.len(), "block"));
        if let Err(error) = self.ask(|reply| WriterOp::Move { blocks, reply }).await {
            log::warn!("damaged record headers stay until the next scrub: {error}");
        }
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

    fn scrub_entries(&self, number: u32, entries: &[Entry]) -> Result<ScrubFindings> {
        let mut findings = ScrubFindings::default();
        let segment = self.shared.segment(number).ok();
        let read =
            |Entry { record, .. }: &Entry| segment.as_ref()?.read_with_header(&record.hash, record.at).ok();
        let intact = entries.chunks(HASHED_TOGETHER).flat_map(|group| {
            let blocks = Vec::from_iter(group.iter().map(|entry| (entry.record.hash, read(entry))));
            let verdicts = hash::which_match(&Vec::from_iter(
                blocks.iter().map(|(wanted, read)| (wanted, read.as_ref().map_or(&[][..], |(data, _)| data))),
            ));
            blocks.into_iter().zip(verdicts).map(|((_, read), is_intact)| read.filter(|_| is_intact))
        });
        for (mut entry, read) in entries.iter().copied().zip(intact) {
            let Some((data, has_header)) = read else {
                findings.suspects.push(entry);
                continue;
            };
            let is_leaf = self.shared.is_leaf(&entry)?;
            if !has_header {
                entry.record.is_leaf = is_leaf;
                findings.bad_headers.push((entry, data));
            } else if !is_leaf {
                self.shared.note_content(&entry, &data);
            }
        }
        if let Some((segment, last)) = segment.zip(entries.last()) {
            segment.evict_before(last.record.span().end);
        }
        Ok(findings)
    }
}
