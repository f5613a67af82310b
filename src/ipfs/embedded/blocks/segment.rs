//! Segment files: append-only sequences of blocks.
//!
//! ```text
//! file    magic (8) | mark (8) | record | record | …
//! record  mark (8) | data length (4) | hash length (1) | sum (3) | multihash | data | zeros to a multiple of 8
//! ```
//!
//! A record is intact if its data matches its multihash. The *sum* is the low three bytes of the data's
//! CRC-32. It is a cheap check for disk errors, which suffices when the block's recipient verifies the hash.
//! A sum of zero means none, as in records written by pinfold 0.5.
//!
//! The *mark* is random for each segment, so nobody can craft a block that looks like a record. After damage,
//! the scan finds the next record by its mark. If the file header is damaged, the mark is unknown and the
//! scan relies on hashes alone. All numbers are little-endian.

use super::dir_handle::DirHandle;
use super::{is_bad_medium, Entry};
use crate::unixfs::node::MAX_BLOCK;
use crate::unixfs::{hash, is_bare_data};
use bytes::Bytes;
use cid::Hash;
use pinfold_base::error::{Context, Error, Result};
use rustix::buffer::spare_capacity;
use rustix::fs::{fadvise, Advice, FallocateFlags, OFlags};
use std::fs::File;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};

/// Position of the sum in a record.
const SUM: std::ops::Range<usize> = 13..16;

/// Identifies a segment file and its format version.
const MAGIC: &[u8; 8] = b"pinfold1";
/// Bytes of a segment's own header; the first record follows.
pub(super) const FILE_HEADER: u32 = 16;
/// Bytes in front of a record's multihash.
const RECORD_HEADER: usize = 16;
/// Longest multihash in binary: two varints and 64 bytes.
const MAX_HASH: usize = 84;
/// Small records are combined into writes of about this size. Large blocks are written without copying.
const WRITE_BUFFER: usize = 256 * 1024;

/// Most damaged records whose places a recovery remembers.
pub(super) const MAX_DAMAGED: usize = 10_000;
/// The unit of `st_blocks` in stat(2).
const STAT_BLOCK: u64 = 512;
/// Hole punching frees only whole pages of this size.
pub(super) const PAGE: u64 = 4_096;

/// The position of a block in the segment files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlockLocation {
    pub(super) segment: u32,
    /// Where its record begins.
    pub(super) offset: u32,
    /// Length of its data.
    pub(super) len: u32,
}

impl BlockLocation {
    /// The encoding used in the index.
    pub(super) fn to_bytes(self) -> [u8; 12] {
        let mut out = [0; 12];
        out[..4].copy_from_slice(&self.segment.to_le_bytes());
        out[4..8].copy_from_slice(&self.offset.to_le_bytes());
        out[8..].copy_from_slice(&self.len.to_le_bytes());
        out
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Result<Self> {
        let word = |at: usize| {
            let bytes = bytes.get(at..at + 4).and_then(|b| b.try_into().ok());
            bytes.map(u32::from_le_bytes).ok_or_else(|| Error::corrupt("a damaged record in the block index"))
        };
        Ok(BlockLocation { segment: word(0)?, offset: word(4)?, len: word(8)? })
    }
}

/// A record without its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    pub(crate) hash: Hash,
    pub(super) at: BlockLocation,
    /// Its data is known to be a [dag-pb leaf](super::leaves).
    pub(super) is_leaf: bool,
}

impl Record {
    /// `data` must match `hash`.
    pub(super) fn of(hash: Hash, at: BlockLocation, data: &[u8]) -> Record {
        Record { hash, at, is_leaf: is_bare_data(data, data.len()) }
    }

    pub(super) fn size(&self) -> u64 {
        record_len(&self.hash, self.at.len as usize)
    }

    /// The bytes that it takes in its file.
    pub(super) fn span(&self) -> Range<u64> {
        self.at.offset.into()..u64::from(self.at.offset) + self.size()
    }
}

/// Takes entries from the front until their records have at least `bytes`.
pub(super) fn take_bytes(entries: &mut Vec<Entry>, bytes: u64) -> Vec<Entry> {
    let mut total = 0;
    let last = entries.iter().position(|entry| {
        total += entry.record.size();
        total >= bytes
    });
    entries.drain(..last.map_or(entries.len(), |last| last + 1)).collect()
}

/// Bytes that a block's record takes.
pub(super) fn record_len(hash: &Hash, data: usize) -> u64 {
    (RECORD_HEADER + hash_len(hash) + data).next_multiple_of(8) as u64
}

/// The bytes of all pages that a record touches. Linux does not evict a page that a range covers only in
/// part.
fn pages_of(hash: &Hash, at: BlockLocation) -> Range<u64> {
    let start = u64::from(at.offset);
    start / PAGE * PAGE..(start + record_len(hash, at.len as usize)).next_multiple_of(PAGE)
}

/// The low three bytes of the data's CRC-32.
fn sum_of(data: &[u8]) -> [u8; 3] {
    let [a, b, c, _] = crc32fast::hash(data).to_le_bytes();
    [a, b, c]
}

fn hash_len(hash: &Hash) -> usize {
    hash::varint_len(hash.code()) + 1 + hash.digest().len()
}

pub(super) fn name_of(segment: u32) -> String {
    format!("{segment:08}.blocks")
}

pub(super) struct Segment {
    pub(super) number: u32,
    file: File,
    /// `None` if the header is damaged or was not read.
    mark: Option<[u8; 8]>,
}

/// The result of scanning a segment.
pub(super) struct SegmentScan {
    /// End of the last intact record.
    pub(super) end: u64,
    /// Bytes before `end` that belong to no intact record.
    pub(super) skipped: u64,
    /// The stretches between intact records in which a read has failed.
    pub(super) unread: Vec<Range<u64>>,
    /// Records that have their header, but whose data fails its hash.
    pub(super) damaged: Vec<Record>,
    /// Whether a read has failed since `end`.
    has_failed: bool,
}

impl SegmentScan {
    fn starting_at(offset: u64) -> SegmentScan {
        SegmentScan { end: offset, skipped: 0, unread: Vec::new(), damaged: Vec::new(), has_failed: false }
    }

    pub(super) fn is_readable(&self) -> bool {
        self.unread.is_empty()
    }
}

impl Segment {
    /// Creates a segment, and flushes both the file and its directory entry.
    pub(super) fn create(folder: &DirHandle, number: u32) -> Result<Segment> {
        let name = name_of(number);
        let doing = || format!("creating the block file {}", folder.shown(&name).display());
        let mut mark = [0; 8];
        getrandom::fill(&mut mark).map_err(|e| Error::io(format!("cannot get random numbers: {e}")))?;
        // A mark of zeros would be found in every hole.
        mark[0] |= 1;
        let file = folder.file(&name, OFlags::RDWR | OFlags::CREATE | OFlags::TRUNC).context(doing())?;
        file.write_all_at(&[*MAGIC, mark].concat(), 0).context(doing())?;
        file.sync_all().context(doing())?;
        folder.sync().context(doing())?;
        Ok(Segment { number, file, mark: Some(mark) })
    }

    /// Opens a segment for reading at known locations, which saves the seek to its header.
    pub(super) fn open_without_header(folder: &DirHandle, number: u32) -> Result<Segment> {
        let name = name_of(number);
        let file = match folder.file(&name, OFlags::RDWR) {
            // The kernel makes a file system read-only after an error, and its content must still be served.
            Err(error) if error.kind() == std::io::ErrorKind::ReadOnlyFilesystem => {
                folder.file(&name, OFlags::RDONLY)
            }
            file => file,
        };
        let file = file.context(format!("opening the block file {}", folder.shown(&name).display()))?;
        Ok(Segment { number, file, mark: None })
    }

    /// Opens a segment; `None` when its creation was cut short and it holds nothing.
    pub(super) fn open(folder: &DirHandle, number: u32) -> Result<Option<Segment>> {
        let path = folder.shown(&name_of(number));
        folder.make_private(&name_of(number));
        let mut segment = Segment::open_without_header(folder, number)?;
        let size = segment.size()?;
        let mut header = [[0; 8]; 2];
        match segment.file.read_exact_at(header.as_flattened_mut(), 0) {
            Err(error) if !is_bad_medium(&error) => {
                return Err(error).context(format!("reading {}", path.display()))
            }
            Err(_) => header = Default::default(),
            Ok(()) => {}
        }
        let [magic, mark] = header;
        if magic != *MAGIC {
            // A file no longer than the header holds no blocks, whatever a power cut has left in it.
            if size <= u64::from(FILE_HEADER) {
                return Ok(None);
            }
            if magic[..7] == MAGIC[..7] && (b'2'..=b'9').contains(&magic[7]) {
                return Err(Error::version(format!(
                    "the block file {} has a format that is newer than this program: use the newer pinfold",
                    path.display()
                )));
            }
            return Ok(Some(segment));
        }
        let mut first = [0; 8];
        let is_disputed = segment.file.read_exact_at(&mut first, FILE_HEADER.into()).is_ok()
            && first != mark
            && segment.intact_record_at(FILE_HEADER.into(), size).is_ok_and(|record| record.is_some());
        segment.mark = Some(mark).filter(|_| !is_disputed);
        Ok(Some(segment))
    }

    pub(super) fn has_header(&self) -> bool {
        self.mark.is_some()
    }

    pub(super) fn size(&self) -> Result<u64> {
        Ok(self.file.metadata().context(format!("block file {}", self.number))?.len())
    }

    /// Bytes allocated on disk, which excludes holes.
    pub(super) fn allocated(&self) -> std::io::Result<u64> {
        Ok(self.file.metadata()?.blocks() * STAT_BLOCK)
    }

    /// Appends records at `offset` and returns their locations. They are not durable until [`Segment::sync`].
    /// The data must be known to be intact.
    pub(super) fn append(
        &self,
        mut offset: u64,
        blocks: &[(Hash, Bytes)],
    ) -> std::io::Result<Vec<BlockLocation>> {
        let mark =
            self.mark.ok_or_else(|| std::io::Error::other("the header of the block file is damaged"))?;
        let mut locations = Vec::with_capacity(blocks.len());
        let mut gathered: Vec<u8> = Vec::with_capacity(WRITE_BUFFER.min(64 * blocks.len() + 4_096));
        let mut start = offset;
        for (hash, data) in blocks {
            #[cfg(test)]
            crate::stage_delays::pass(crate::stage_delays::Stage::Write, data);
            // Both fit: a segment is below 4 GiB and a block below MAX_BLOCK, which the store checks.
            locations.push(BlockLocation {
                segment: self.number,
                offset: offset as u32,
                len: data.len() as u32,
            });
            gathered.extend_from_slice(&mark);
            gathered.extend_from_slice(&(data.len() as u32).to_le_bytes());
            gathered.push(hash_len(hash) as u8);
            gathered.extend_from_slice(&sum_of(data));
            gathered.extend_from_slice(&hash.to_bytes());
            if data.len() > WRITE_BUFFER / 4 {
                self.file.write_all_at(&gathered, start)?;
                start += gathered.len() as u64;
                gathered.clear();
                self.file.write_all_at(data, start)?;
                start += data.len() as u64;
            } else {
                gathered.extend_from_slice(data);
            }
            offset += record_len(hash, data.len());
            let padding = offset - start - gathered.len() as u64;
            gathered.resize(gathered.len() + padding as usize, 0);
            if gathered.len() > WRITE_BUFFER {
                self.file.write_all_at(&gathered, start)?;
                start += gathered.len() as u64;
                gathered.clear();
            }
        }
        self.file.write_all_at(&gathered, start)?;
        Ok(locations)
    }

    /// Allocates room beyond the end, where the file system can. Flushes then need not journal its allocation
    /// tables, which on ext4 saves 12 KiB each.
    pub(super) fn preallocate(&self, range: Range<u64>) {
        let _ = rustix::fs::fallocate(
            &self.file,
            FallocateFlags::KEEP_SIZE,
            range.start,
            range.end.saturating_sub(range.start),
        );
    }

    /// Starts writeback of this range without waiting for it.
    pub(super) fn write_ahead(&self, range: Range<u64>) {
        // Linux starts the writeback, and keeps the pages that are still being written. Errors come with the
        // flush.
        let _ = fadvise(&self.file, range.start, NonZeroU64::new(range.end - range.start), Advice::DontNeed);
    }

    /// Makes everything appended durable.
    pub(super) fn sync(&self) -> std::io::Result<()> {
        self.file.sync_data()
    }

    /// Reads a record and writes it back. After a failed flush, the page cache holds bytes that are not on the
    /// disk, and no later flush would write them.
    pub(super) fn rewrite(&self, Record { hash, at, .. }: &Record) -> std::io::Result<()> {
        let data = self
            .read_summed(hash, *at)?
            .map_or_else(|| self.read_verified(hash, *at), |data| Ok(Some(data)))?;
        let data = data.ok_or_else(|| std::io::Error::other("the disk has returned wrong bytes"))?;
        self.append(at.offset.into(), &[(*hash, data)]).map(drop)
    }

    /// Whether the file has been deleted, moved away or replaced since it was opened.
    pub(super) fn is_gone(&self, folder: &DirHandle) -> Result<bool> {
        let Some(named) = folder.stat(&name_of(self.number))? else { return Ok(true) };
        let open = self.file.metadata().context(format_args!("block file {}", self.number))?;
        // FUSE and network file systems may give one file several inode numbers, so those prove nothing alone.
        Ok(open.nlink() == 0 || named.st_ino != open.ino() && named.st_size.unsigned_abs() != open.len())
    }

    pub(super) fn truncate(&self, len: u64) -> std::io::Result<()> {
        self.file.set_len(len)
    }

    /// The data at a location, unchecked.
    pub(super) fn read(&self, hash: &Hash, at: BlockLocation) -> std::io::Result<Bytes> {
        let mut data = vec![0; at.len as usize];
        let start = u64::from(at.offset) + (RECORD_HEADER + hash_len(hash)) as u64;
        self.file.read_exact_at(&mut data, start)?;
        Ok(data.into())
    }

    /// The data at a location, if it matches its hash.
    pub(super) fn read_verified(&self, hash: &Hash, at: BlockLocation) -> std::io::Result<Option<Bytes>> {
        Ok(Some(self.read(hash, at)?).filter(|data| hash::matches(hash, data).unwrap_or(false)))
    }

    /// Fills `head` with the first bytes of the data at a location.
    pub(super) fn read_head(&self, hash: &Hash, at: BlockLocation, head: &mut [u8]) -> std::io::Result<()> {
        self.file.read_exact_at(head, u64::from(at.offset) + (RECORD_HEADER + hash_len(hash)) as u64)
    }

    /// Drops a record from the page cache, so that the next read of it comes from the disk.
    pub(super) fn evict(&self, hash: &Hash, at: BlockLocation) {
        self.evict_range(pages_of(hash, at));
    }

    pub(super) fn evict_range(&self, range: Range<u64>) {
        // To `fadvise`, a length of zero means the rest of the file.
        if !range.is_empty() {
            let _ =
                fadvise(&self.file, range.start, NonZeroU64::new(range.end - range.start), Advice::DontNeed);
        }
    }

    pub(super) fn evict_before(&self, end: u64) {
        let _ = fadvise(&self.file, 0, NonZeroU64::new(end), Advice::DontNeed);
    }

    /// Reads a record from the disk into the page cache. Without read-ahead, which the next eviction would
    /// only throw away.
    pub(super) fn reload(&self, hash: &Hash, at: BlockLocation) {
        self.evict(hash, at);
        // Linux reads no more than the device's largest request for one call.
        const PIECE: u64 = 64 << 10;
        let pages = pages_of(hash, at);
        for from in pages.clone().step_by(PIECE as usize) {
            let _ = fadvise(&self.file, from, NonZeroU64::new(PIECE.min(pages.end - from)), Advice::WillNeed);
        }
    }

    /// Like [`Segment::read`], but returns `None` if the record's sum is missing or wrong. Also checks that
    /// the record is the one for `hash`, because the index may be damaged too.
    pub(super) fn read_summed(&self, hash: &Hash, at: BlockLocation) -> std::io::Result<Option<Bytes>> {
        let (record, head) = self.read_record(hash, at)?;
        let sum = &record[SUM];
        let ours = record[RECORD_HEADER..head] == hash.to_bytes();
        let good = ours && sum != [0; 3] && sum == sum_of(&record[head..]);
        Ok(good.then(|| Bytes::from(record).slice(head..)))
    }

    /// The data at a location, unchecked, and whether its header would let a scan find it.
    pub(super) fn read_with_header(&self, hash: &Hash, at: BlockLocation) -> std::io::Result<(Bytes, bool)> {
        let (record, head) = self.read_record(hash, at)?;
        let is_intact = record[8..12] == at.len.to_le_bytes()
            && usize::from(record[12]) == hash_len(hash)
            && record[RECORD_HEADER..head] == hash.to_bytes();
        Ok((Bytes::from(record).slice(head..), is_intact))
    }

    /// A record without its padding, and where its data begins.
    fn read_record(&self, hash: &Hash, at: BlockLocation) -> std::io::Result<(Vec<u8>, usize)> {
        let head = RECORD_HEADER + hash_len(hash);
        let whole = head + at.len as usize;
        let mut record: Vec<u8> = Vec::with_capacity(whole);
        while record.len() < whole {
            let from = u64::from(at.offset) + record.len() as u64;
            if rustix::io::pread(&self.file, spare_capacity(&mut record), from)? == 0 {
                return Err(std::io::ErrorKind::UnexpectedEof.into());
            }
        }
        // The buffer's capacity may exceed the requested length.
        record.truncate(whole);
        Ok((record, head))
    }

    /// Punches a hole over the whole pages in a range, which then read as zeros.
    pub(super) fn punch_holes(&self, range: &Range<u64>) -> std::io::Result<()> {
        let (from, to) = (range.start.next_multiple_of(PAGE), range.end / PAGE * PAGE);
        if from < to {
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            rustix::fs::fallocate(&self.file, flags, from, to - from)?;
        }
        Ok(())
    }

    /// Parses the record header at `offset`, and returns the record's hash, location and end. Checks neither
    /// the mark nor the data.
    pub(super) fn header_at(
        &self,
        offset: u64,
        end: u64,
    ) -> std::io::Result<Option<(Hash, BlockLocation, u64)>> {
        let mut head = [0; RECORD_HEADER + MAX_HASH];
        let have = (end.saturating_sub(offset)).min(head.len() as u64) as usize;
        if have < RECORD_HEADER {
            return Ok(None);
        }
        self.file.read_exact_at(&mut head[..have], offset)?;
        let len = u32::from_le_bytes([head[8], head[9], head[10], head[11]]);
        let hash_bytes = head[12] as usize;
        if len as usize > MAX_BLOCK || RECORD_HEADER + hash_bytes > have {
            return Ok(None);
        }
        let Ok(hash) = Hash::from_bytes(&head[RECORD_HEADER..RECORD_HEADER + hash_bytes]) else {
            return Ok(None);
        };
        let next = offset + record_len(&hash, len as usize);
        // Missing padding is harmless.
        if offset + (RECORD_HEADER + hash_bytes) as u64 + u64::from(len) > end {
            return Ok(None);
        }
        Ok(Some((hash, BlockLocation { segment: self.number, offset: offset as u32, len }, next)))
    }

    /// The record at `offset`, if its data matches its hash.
    fn intact_record_at(&self, offset: u64, end: u64) -> std::io::Result<Option<Record>> {
        let Some((hash, at, _)) = self.header_at(offset, end)? else { return Ok(None) };
        let data = self.read(&hash, at)?;
        // The store never writes an identity hash, but zeros read as one.
        let is_whole = hash.code() != 0 && hash::matches(&hash, &data).unwrap_or(false);
        Ok(is_whole.then(|| Record::of(hash, at, &data)))
    }

    /// Calls `found` for every record in a range that matches its hash. What lies between them is read from the
    /// disk a second time before it is skipped as damage.
    pub(super) fn scan(
        &self,
        range: Range<u64>,
        mut found: impl FnMut(Record) -> Result<()>,
    ) -> Result<SegmentScan> {
        let (end, mut scan) = (self.size()?.min(range.end), SegmentScan::starting_at(range.start));
        let mut read_twice_until = 0;
        loop {
            let known_damage = scan.damaged.len();
            let record = self.next_intact_record(end, &mut scan)?;
            let gap = scan.end..record.map_or(end, |record| record.span().start);
            let has_failed = std::mem::take(&mut scan.has_failed);
            if !gap.is_empty() && gap.end > read_twice_until {
                read_twice_until = gap.end;
                scan.damaged.truncate(known_damage);
                self.evict_range(gap.start / PAGE * PAGE..gap.end.next_multiple_of(PAGE));
                continue;
            }
            scan.unread.extend(has_failed.then(|| gap.clone()));
            let Some(record) = record else { return Ok(scan) };
            (scan.skipped, scan.end) = (scan.skipped + gap.end - gap.start, record.span().end);
            found(record)?;
        }
    }

    /// The record at `offset`, unless a hole shows that it was collected.
    fn damaged_record_at(&self, offset: u64, end: u64) -> Option<Record> {
        let mut mark = [0; 8];
        self.file.read_exact_at(&mut mark, offset).ok().filter(|()| self.mark == Some(mark))?;
        let (hash, at, next) = self.header_at(offset, end).ok()??;
        let hole = rustix::fs::seek(&self.file, rustix::fs::SeekFrom::Hole(offset)).unwrap_or(end);
        let is_leaf = self.read(&hash, at).is_ok_and(|data| is_bare_data(&data, data.len()));
        (hash.code() != 0 && hole >= next.min(end)).then_some(Record { hash, at, is_leaf })
    }

    fn next_intact_record(&self, end: u64, scan: &mut SegmentScan) -> Result<Option<Record>> {
        let mut offset = scan.end;
        while offset < end {
            if let Some(record) = self.unless_bad(self.intact_record_at(offset, end), scan)?.flatten() {
                return Ok(Some(record));
            }
            if scan.damaged.len() < MAX_DAMAGED {
                scan.damaged.extend(self.damaged_record_at(offset, end));
            }
            offset = self.next_record(offset + 8, end, scan)?;
        }
        Ok(None)
    }

    /// The unverified hashes of up to `limit` records from `offset` on, which is advanced past them.
    pub(super) fn hashes_in_heads(&self, offset: &mut u64, limit: usize) -> Result<Vec<Hash>> {
        let (size, mut scan, mut hashes) = (self.size()?, SegmentScan::starting_at(*offset), Vec::new());
        while *offset < size && hashes.len() < limit {
            match self.unless_bad(self.header_at(*offset, size), &mut scan)?.flatten() {
                Some((hash, _, next)) => {
                    hashes.push(hash);
                    *offset = next;
                }
                None => *offset = self.next_record(*offset + 8, size, &mut scan)?,
            }
        }
        Ok(hashes)
    }

    /// The next place where a record may begin, or `end`. Reads page by page, so that a bad sector hides no
    /// other.
    fn next_record(&self, from: u64, end: u64, scan: &mut SegmentScan) -> Result<u64> {
        let mut buffer = [0; PAGE as usize];
        let mut at = from.next_multiple_of(8);
        while at + 8 <= end {
            let page = &mut buffer[..(end - at).min(PAGE - at % PAGE) as usize / 8 * 8];
            if self.unless_bad(self.file.read_exact_at(page, at), scan)?.is_some() {
                if let Some(start) =
                    (0..page.len()).step_by(8).find(|start| self.may_begin_record(&page[*start..]))
                {
                    return Ok(at + start as u64);
                }
            }
            at += page.len() as u64;
        }
        Ok(end)
    }

    fn may_begin_record(&self, bytes: &[u8]) -> bool {
        match (self.mark, bytes.get(8..13)) {
            (Some(mark), _) => bytes.starts_with(&mark),
            (None, Some(&[a, b, c, d, hash_len])) => {
                u32::from_le_bytes([a, b, c, d]) as usize <= MAX_BLOCK
                    && (2..=MAX_HASH).contains(&hash_len.into())
            }
            (None, _) => true,
        }
    }

    /// Turns a media error into `None`, and records it in `scan`.
    fn unless_bad<T>(&self, read: std::io::Result<T>, scan: &mut SegmentScan) -> Result<Option<T>> {
        match read {
            Err(error) if is_bad_medium(&error) => {
                scan.has_failed = true;
                Ok(None)
            }
            read => read.map(Some).context(format!("checking block file {}", self.number)),
        }
    }
}
