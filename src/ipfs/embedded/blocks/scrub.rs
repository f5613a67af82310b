//! Verifying the blocks of one block file, in the disk's order.
//!
//! The file is read through, and its intact live records are counted. If they add up to its account, all its blocks are whole.
//! Otherwise the index is searched for the blocks that should be there, and each is verified by itself.

use super::env::lmdb;
use super::recover::mark_in;
use super::segment::{Segment, FILE_HEADER};
use super::writer::{segment_of, SegmentUsage};
use super::{BlockStore, Shared};
use crate::embedded::Pace;
use crate::unixfs::hash::RAW;
use cid::Cid;
use pinfold_base::error::{Kind, Result};
use pinfold_base::runtime;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

const START: u64 = FILE_HEADER as u64;
/// Bytes of one step, which a card reads in about a tenth of a second.
const STEP: u64 = 2 << 20;

struct FileScrub {
    number: u32,
    account: SegmentUsage,
    /// `None` if it cannot be opened.
    segment: Option<Arc<Segment>>,
    position: u64,
    /// Where the records end that the account covers.
    end: u64,
    intact: u64,
}

impl FileScrub {
    /// Begins with the next file that the index knows.
    fn after(shared: &Shared, previous: u32) -> Result<Option<FileScrub>> {
        let (error, txn) = (lmdb("reading the segments"), shared.tables.read()?);
        let next = shared.tables.segments.get_greater_than(&txn, &previous.to_be_bytes()).map_err(&error)?;
        let Some((key, row)) = next else { return Ok(None) };
        let (number, account) = (segment_of(key)?, SegmentUsage::from_bytes(row)?);
        let mark = mark_in(shared, &txn)?;
        let segment = shared.segment(number).ok();
        let size = segment.as_ref().map_or(Ok(0), |segment| segment.size())?;
        segment.iter().for_each(|segment| segment.evict_before(size));
        let end = if number == mark.0 { mark.1.min(size) } else { size };
        Ok(Some(FileScrub { number, account, segment, position: START, end, intact: 0 }))
    }

    fn step(mut self, shared: &Shared, segment: &Segment) -> Result<FileScrub> {
        let mut records = Vec::new();
        let scan = segment.scan_range(self.position..self.end.min(self.position + STEP), |hash, at| {
            records.push((hash, at));
            Ok(())
        })?;
        segment.evict_before(scan.next);
        self.position = scan.next;
        // The lookups come after the reading, so that the disk does not seek back for each record.
        for (hash, at) in records {
            self.intact += u64::from(shared.find(&hash)? == Some(at));
        }
        Ok(self)
    }
}

impl BlockStore {
    /// Verifies the block file that follows `previous`, and lists its damaged blocks as lost. Returns its number and how many blocks it
    /// has; `None` after the last.
    pub(crate) async fn scrub_file(&self, previous: u32, pace: Pace) -> Result<Option<(u32, u64)>> {
        self.commit().await?;
        let shared = self.shared.clone();
        let Some(mut file) = runtime::unblock(move || FileScrub::after(&shared, previous)).await? else {
            return Ok(None);
        };
        while let Some(segment) = file.segment.clone().filter(|_| file.position < file.end) {
            let (shared, began) = (self.shared.clone(), Instant::now());
            file = runtime::unblock(move || file.step(&shared, &segment)).await?;
            pace.rest_after(began).await;
        }
        let mut next = (file.intact != file.account.blocks).then(Vec::new);
        while let Some(after) = next {
            let (store, number, began) = (self.clone(), file.number, Instant::now());
            next = runtime::unblock(move || store.verify_indexed(number, &after)).await?;
            pace.rest_after(began).await;
        }
        Ok(Some((file.number, file.account.blocks)))
    }

    /// Verifies the blocks that one page of the index has in a file. Returns the key to go on after.
    fn verify_indexed(&self, number: u32, after: &[u8]) -> Result<Option<Vec<u8>>> {
        let (mut blocks, next) = self.shared.indexed_in(&BTreeSet::from([number]), after)?;
        blocks.sort_unstable_by_key(|(_, at)| *at);
        for (hash, _) in blocks {
            match self.verify(&Cid::new_v1(RAW, hash)) {
                Err(error) if error.kind() != Kind::Corrupt => return Err(error),
                _ => {}
            }
        }
        Ok(next)
    }
}
