//! Giving space back: what lives in a mostly dead segment is copied to the end of the log, then the file goes.
//!
//! Reading and choosing happens beside the writer; the writer appends a few MiB at a time, only blocks that are still
//! where they were, so that puts wait for milliseconds. The order on disk is: copies flushed, index pointing to them,
//! segment forgotten in the index, file deleted. Whenever the power goes, every block is whole in one place at least.
//!
//! Each step frees room, and copies need some before they do. So the segments in which least is alive come first, and one
//! whose copies would not fit, or in which most is alive, is emptied in place: its dead blocks become holes. Only what is
//! smaller than the file system's pages keeps its room then, and waits until there is enough for copies.

use super::recover::accounts;
use super::room::Writing;
use super::segment::{self, Location};
use super::writer::Op;
use super::{BlockStore, Hash, Shared};
use bytes::Bytes;
use pinfold_base::error::{Context, Kind, Result};
use pinfold_base::runtime;

/// Bytes that are copied at once: writers wait no longer than that takes.
const MOVE_BYTES: usize = 4 << 20;
/// Dead blocks that are emptied at once.
const HOLLOW_BLOCKS: usize = 2_000;

/// A segment with dead blocks in it.
struct Victim {
    number: u32,
    /// Bytes of living records.
    living: u64,
    /// Bytes of dead ones that still take room.
    dead: u64,
    /// Length of the file.
    length: u64,
}

impl Victim {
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
        let current = self.ask(|reply| Op::Roll { tight, reply }).await?;
        let store = self.clone();
        let victims = runtime::unblock(move || store.shared.victims()).await?;
        let mut left = 0;
        for mut victim in victims {
            let ends = victim.number != current;
            if !(ends && victim.is_mostly_dead() && self.has_room_for(&victim, Writing::Blocks).await) {
                victim.dead = victim.dead.saturating_sub(self.hollow(victim.number).await?);
                if !is_worth(victim.dead, victim.living + victim.dead, tight) {
                    continue;
                }
                if !(ends && self.has_room_for(&victim, Writing::Copies).await) {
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

    async fn has_room_for(&self, victim: &Victim, what: Writing) -> bool {
        let (store, living) = (self.clone(), victim.living);
        living == 0 || runtime::unblock(move || store.shared.check_room(living, what).is_ok()).await
    }

    /// Makes holes of the dead blocks in a segment; how much room that gave back.
    pub(super) async fn hollow(&self, number: u32) -> Result<u64> {
        let (mut freed, mut next) = (0, Some(u64::from(segment::FILE_HEADER)));
        while let Some(from) = next {
            let store = self.clone();
            let (blocks, after) = runtime::unblock(move || store.shared.dead(number, from)).await?;
            if !blocks.is_empty() {
                freed += self.ask(|reply| Op::Hollow { segment: number, blocks, reply }).await?;
            }
            next = after;
        }
        Ok(freed)
    }

    /// Copies what lives in a segment, and deletes it.
    async fn move_out(&self, number: u32) -> Result<()> {
        let mut next = Some(u64::from(segment::FILE_HEADER));
        while let Some(from) = next {
            let store = self.clone();
            let (blocks, after) = runtime::unblock(move || store.shared.living(number, from)).await?;
            if !blocks.is_empty() {
                self.ask(|reply| Op::Move { blocks, reply }).await?;
            }
            next = after;
        }
        self.ask(|reply| Op::Drop { segment: number, reply }).await
    }
}

/// Whether so many dead bytes are worth copying the rest.
pub(super) fn is_worth(dead: u64, size: u64, tight: bool) -> bool {
    dead >= size / if tight { 10 } else { 2 }
}

impl Shared {
    /// Segments with a good part of dead blocks, those in which least is alive first.
    fn victims(&self) -> Result<Vec<Victim>> {
        let mut victims = Vec::new();
        for (number, account) in accounts(self)? {
            let length = self.folder.size_of(&segment::name_of(number)).unwrap_or(0);
            let alive = account.bytes + account.hollow + u64::from(segment::FILE_HEADER);
            let victim = Victim { number, living: account.bytes, dead: length.saturating_sub(alive), length };
            if account.blocks == 0 || is_worth(victim.dead, victim.living + victim.dead, true) {
                victims.push(victim);
            }
        }
        victims.sort_unstable_by_key(|victim| (victim.living, victim.number));
        Ok(victims)
    }

    /// Dead blocks of a segment from an offset on, some of them, and where to go on.
    fn dead(&self, number: u32, mut from: u64) -> Result<(Vec<(Hash, Location)>, Option<u64>)> {
        let segment = self.segment(number)?;
        let (mut blocks, end) = (Vec::new(), segment.size()?);
        while blocks.len() < HOLLOW_BLOCKS {
            let head = segment.header_at(from, end).context(format!("reading block file {number}"))?;
            let Some((hash, at, next)) = head else { return Ok((blocks, None)) };
            if self.find(&hash)? != Some(at) {
                blocks.push((hash, at));
            }
            from = next;
        }
        Ok((blocks, Some(from)))
    }

    /// Living blocks of a segment from an offset on, a few MiB of them, and where to go on.
    fn living(&self, number: u32, mut from: u64) -> Result<(Vec<(Hash, Location, Bytes)>, Option<u64>)> {
        let doing = || format!("reading block file {number}");
        let segment = self.segment(number)?;
        let end = segment.size()?;
        let (mut blocks, mut bytes) = (Vec::new(), 0);
        while bytes < MOVE_BYTES {
            let Some((hash, at, next)) = segment.header_at(from, end).context(doing())? else {
                // Damage inside: the scan finds the next whole record.
                let mut found = Vec::new();
                segment.scan(from, |hash, at| found.push((hash, at)))?;
                for (hash, at) in found {
                    if self.find(&hash)? == Some(at) {
                        blocks.push((hash, at, segment.read(&hash, at).context(doing())?));
                    }
                }
                return Ok((blocks, None));
            };
            if self.find(&hash)? == Some(at) {
                let data = segment.read(&hash, at).context(doing())?;
                bytes += data.len();
                blocks.push((hash, at, data));
            }
            from = next;
        }
        Ok((blocks, Some(from)))
    }
}
