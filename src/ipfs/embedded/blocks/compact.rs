//! Giving space back: what lives in a mostly dead segment is copied to the end of the log, then the file goes.
//!
//! Reading and choosing happens beside the writer; the writer appends a few MiB at a time, only blocks that are still
//! where they were, so that puts wait for milliseconds. The order on disk is: copies flushed, index pointing to them,
//! segment forgotten in the index, file deleted. Whenever the power goes, every block is whole in one place at least.
//!
//! Each step frees room, and copies need some before they do. So the segments in which least is alive come first, and one
//! whose copies would not fit, or in which most is alive, is emptied in place: its dead blocks become holes. Only what is
//! smaller than the file system's pages keeps its room then, and waits until there is enough for copies.
//!
//! Damage must not spread: a record's head is trusted only if the heads of its segment add up to its account, and a segment
//! from which a lost block may yet be read is left alone.

use super::env::lmdb;
use super::free_space::WritePurpose;
use super::recover::{accounts, mark_in};
use super::segment::{self, BlockLocation};
use super::writer::{SegmentUsage, WriterOp};
use super::{is_bad_medium, BlockStore, Hash, Shared};
use bytes::Bytes;
use pinfold_base::error::{Context, Kind, Result};
use pinfold_base::runtime;
use std::collections::BTreeSet;

/// Bytes that are copied at once: writers wait no longer than that takes.
const MOVE_BYTES: usize = 4 << 20;
/// Records that are gathered at once.
const RECORDS: usize = 2_000;

/// A segment with dead blocks in it.
struct SparseSegment {
    number: u32,
    /// Bytes of living records.
    living: u64,
    /// Bytes of dead ones that still take room.
    dead: u64,
    /// Length of the file.
    length: u64,
}

impl SparseSegment {
    /// Whether the file is to go, after copying what lives in it.
    fn is_mostly_dead(&self) -> bool {
        2 * self.living <= self.length
    }
}

impl BlockStore {
    /// Gives back the space of dead blocks; how much of it could not be, for want of room to copy what lives beside them.
    pub(crate) async fn compact(&self) -> Result<u64> {
        let tight = {
            let store = self.clone();
            let short = runtime::unblock(move || store.shared.is_short()).await;
            short || self.usage().bytes > self.storage_max() / 4 * 3
        };
        let current = self.ask(|reply| WriterOp::Roll { tight, reply }).await?;
        let store = self.clone();
        let victims = runtime::unblock(move || store.shared.victims()).await?;
        let mut left = 0;
        for mut victim in victims {
            let ends = victim.number != current;
            if !(ends && victim.is_mostly_dead() && self.has_room_for(&victim, WritePurpose::Blocks).await) {
                victim.dead = victim.dead.saturating_sub(self.hollow(victim.number).await?);
                if !is_worth(victim.dead, victim.living + victim.dead, tight) {
                    continue;
                }
                if !(ends && self.has_room_for(&victim, WritePurpose::Copies).await) {
                    left += victim.dead;
                    continue;
                }
            }
            match self.move_out(victim.number).await {
                // Somebody else took the room. What was copied is dead here.
                Err(error) if error.kind() == Kind::Full => {
                    left += victim.dead.saturating_sub(self.hollow(victim.number).await?);
                }
                moved => moved?,
            }
        }
        Ok(left)
    }

    async fn has_room_for(&self, victim: &SparseSegment, what: WritePurpose) -> bool {
        let (store, living) = (self.clone(), victim.living);
        living == 0 || runtime::unblock(move || store.shared.check_room(living, what).is_ok()).await
    }

    /// Makes holes of the dead blocks in a segment; how much room that gave back.
    pub(super) async fn hollow(&self, number: u32) -> Result<u64> {
        let store = self.clone();
        if !runtime::unblock(move || store.shared.has_sound_heads(number)).await? {
            return Ok(0);
        }
        let (mut freed, mut next) = (0, Some(u64::from(segment::FILE_HEADER)));
        while let Some(from) = next {
            let store = self.clone();
            let (blocks, after) = runtime::unblock(move || store.shared.records(number, from, false)).await?;
            if !blocks.is_empty() {
                freed += self.ask(|reply| WriterOp::Hollow { segment: number, blocks, reply }).await?;
            }
            next = after;
        }
        Ok(freed)
    }

    /// Copies what lives in a segment, and deletes it.
    async fn move_out(&self, number: u32) -> Result<()> {
        let store = self.clone();
        if runtime::unblock(move || store.shared.has_sound_heads(number)).await? {
            let mut next = Some(u64::from(segment::FILE_HEADER));
            while let Some(from) = next {
                let store = self.clone();
                let (blocks, after) =
                    runtime::unblock(move || store.shared.records(number, from, true)).await?;
                self.copy(blocks).await?;
                next = after;
            }
        } else {
            let mut next = Some(Vec::new());
            while let Some(from) = next {
                let store = self.clone();
                let (blocks, after) =
                    runtime::unblock(move || store.shared.indexed_in(&BTreeSet::from([number]), &from))
                        .await?;
                self.copy(blocks).await?;
                next = after;
            }
        }
        self.ask(|reply| WriterOp::Drop { segment: number, reply }).await
    }

    /// Copies blocks to the end of the log, a few MiB at a time. What cannot be read stays, and keeps its segment.
    async fn copy(&self, mut places: Vec<(Hash, BlockLocation)>) -> Result<()> {
        while !places.is_empty() {
            let mut bytes = 0;
            let fits = places.iter().take_while(|(_, at)| {
                let had_room = bytes < MOVE_BYTES;
                bytes += at.len as usize;
                had_room
            });
            let count = fits.count();
            let (some, store): (Vec<_>, _) = (places.drain(..count).collect(), self.clone());
            let blocks = runtime::unblock(move || {
                let mut blocks: Vec<(Hash, BlockLocation, Bytes)> = Vec::new();
                for (hash, at) in some {
                    let data = store
                        .shared
                        .read(&hash)?
                        .filter(|(found, _)| *found == at)
                        .and_then(|(_, data)| data);
                    blocks.extend(data.map(|data| (hash, at, data)));
                }
                Ok::<_, pinfold_base::Error>(blocks)
            });
            let blocks = blocks.await?;
            self.ask(|reply| WriterOp::Move { blocks, reply }).await?;
        }
        Ok(())
    }
}

/// Whether so many dead bytes are worth copying the rest.
pub(super) fn is_worth(dead: u64, size: u64, tight: bool) -> bool {
    dead >= size / if tight { 10 } else { 2 }
}

impl Shared {
    /// Segments with a good part of dead blocks, those in which least is alive first.
    fn victims(&self) -> Result<Vec<SparseSegment>> {
        let mut victims = Vec::new();
        let spared = self.segments_with_losses()?;
        for (number, account) in accounts(self)?.into_iter().filter(|(number, _)| !spared.contains(number)) {
            let length = self.folder.size_of(&segment::name_of(number)).unwrap_or(0);
            let alive = account.bytes + account.hollow + u64::from(segment::FILE_HEADER);
            let victim =
                SparseSegment { number, living: account.bytes, dead: length.saturating_sub(alive), length };
            if account.blocks == 0 || is_worth(victim.dead, victim.living + victim.dead, true) {
                victims.push(victim);
            }
        }
        victims.sort_unstable_by_key(|victim| (victim.living, victim.number));
        Ok(victims)
    }

    /// Whether the heads of a segment's records lead to all the blocks that the index has in it. A damaged head would make a
    /// living block look dead.
    fn has_sound_heads(&self, number: u32) -> Result<bool> {
        let error = lmdb("reading the segments");
        let txn = self.tables.read()?;
        let account = self.tables.segments.get(&txn, &number.to_be_bytes()).map_err(&error)?;
        let expected = account.map(SegmentUsage::from_bytes).transpose()?.unwrap_or_default().blocks;
        let mark = mark_in(self, &txn)?;
        drop(txn);
        let (mut found, mut next) = (0, Some(u64::from(segment::FILE_HEADER)));
        while let Some(from) = next.filter(|_| found < expected) {
            let living;
            (living, next) = self.records(number, from, true)?;
            found += living.iter().filter(|(_, at)| (number, at.offset.into()) < mark).count() as u64;
        }
        Ok(found >= expected)
    }

    /// Some of the living or of the dead records of a segment from an offset on, and where to go on.
    fn records(
        &self,
        number: u32,
        mut from: u64,
        living: bool,
    ) -> Result<(Vec<(Hash, BlockLocation)>, Option<u64>)> {
        let segment = match self.segment(number) {
            Err(_) if self.lacks_file(number) => return Ok((Vec::new(), None)),
            segment => segment?,
        };
        let (mut blocks, end) = (Vec::new(), segment.size()?);
        while blocks.len() < RECORDS {
            let head = match segment.header_at(from, end) {
                Err(error) if is_bad_medium(&error) => None,
                head => head.context(format!("reading block file {number}"))?,
            };
            let Some((hash, at, next)) = head else { return Ok((blocks, None)) };
            if (self.find(&hash)? == Some(at)) == living {
                blocks.push((hash, at));
            }
            from = next;
        }
        Ok((blocks, Some(from)))
    }
}
