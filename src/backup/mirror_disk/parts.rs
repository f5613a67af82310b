//! A delta on a disk: numbered CAR archives with the same header. Their blocks are verified by the peer that gets them.

use super::layout::{part_name, Disk, DiskFolder, SourceFile, RECORD_FILE, SOURCE_FILE};
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::types::json;
use pinfold_cluster::mirrors::LOSS_NOTE;
use pinfold_ipfs::unixfs::proto::read_varint;
use std::fs::File;
use std::io::{self, BufWriter, Read, Write as _};
use std::sync::Arc;

/// Far below FAT32's limit. Space is also freed in these steps.
const MAX_PART: u64 = 256 << 20;
const MIN_PARTS_PER_DISK: u64 = 32;
/// Stays free for receipts.
const RESERVE: u64 = 1 << 20;
const MAX_SECTION: u64 = 4 << 20;
const MAX_LENGTH_BYTES: usize = 4;
const BUFFER: usize = 256 << 10;

/// The header or the next block of an archive, with the length before it; empty at the end.
pub(super) fn read_section(archive: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut section = Vec::new();
    while section.len() < MAX_LENGTH_BYTES && archive.take(1).read_to_end(&mut section)? == 1 {
        let Some((length, _)) = read_varint(&section) else { continue };
        if length <= MAX_SECTION && archive.take(length).read_to_end(&mut section)? as u64 == length {
            return Ok(section);
        }
        break;
    }
    if section.is_empty() {
        return Ok(section);
    }
    Err(io::Error::other(
        "the version is damaged or cut off, so the mirror stays as it is: the next trip brings it again",
    ))
}

fn block_in(section: &[u8]) -> io::Result<&[u8]> {
    let mut rest = read_varint(section).unwrap_or_default().1;
    Cid::read_bytes(&mut rest).map_err(io::Error::other)?;
    Ok(rest)
}

/// Reads the parts as one archive.
pub(super) struct PartReader {
    folder: Arc<DiskFolder>,
    parts: std::vec::IntoIter<(String, u64)>,
    current: Option<File>,
}

impl PartReader {
    pub fn new(folder: Arc<DiskFolder>, parts: Vec<(String, u64)>) -> PartReader {
        PartReader { folder, parts: parts.into_iter(), current: None }
    }
}

impl Read for PartReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let length = self.current.as_mut().map_or(Ok(0), |part| part.read(buffer))?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }
            let Some((name, _)) = self.parts.next() else { return Ok(0) };
            let mut part =
                self.folder.open_file(&name).map_err(io::Error::other)?.ok_or(io::ErrorKind::NotFound)?;
            if self.current.is_some() {
                read_section(&mut part)?;
            }
            self.current = Some(part);
        }
    }
}

/// The delta of another source, which may have to make room.
struct OtherDelta {
    folder: DiskFolder,
    parts: Vec<(String, u64)>,
    /// Every site that has left a receipt has read it.
    is_delivered: bool,
}

impl OtherDelta {
    fn examine(disk: &Disk, name: &str) -> Result<Option<OtherDelta>> {
        let Some(folder) = disk.top.child(name)? else { return Ok(None) };
        let trip = folder.read_json::<SourceFile>(SOURCE_FILE)?.unwrap_or_default().trip;
        Ok(Some(OtherDelta {
            parts: folder.parts()?,
            is_delivered: folder.receipts()?.last().is_some_and(|oldest| oldest.trip >= trip),
            folder,
        }))
    }

    fn bytes(&self) -> u64 {
        self.parts.iter().map(|(_, size)| size).sum()
    }
}

pub(super) struct PartWriter<'a> {
    folder: &'a DiskFolder,
    others: Vec<OtherDelta>,
    /// The most that all deltas together may take.
    max_bytes: u64,
    pub written: u64,
    /// The files that the source could not read.
    pub unreadable: u64,
}

impl<'a> PartWriter<'a> {
    /// `folder` must have no delta.
    pub fn new(disk: &Disk, folder: &'a DiskFolder, max_bytes: u64) -> Result<Self> {
        // A delta that cannot be examined is left alone.
        let others =
            disk.sources()?.iter().filter_map(|name| OtherDelta::examine(disk, name).ok()?).collect();
        Ok(PartWriter { folder, others, max_bytes, written: 0, unreadable: 0 })
    }

    /// Shortens the deltas that have been delivered, and then those that are longer than ours, until `needed` bytes fit.
    /// Returns how many do.
    fn make_room(&mut self, needed: u64) -> Result<u64> {
        loop {
            let allowed = self
                .max_bytes
                .saturating_sub(self.others.iter().map(OtherDelta::bytes).sum::<u64>() + self.written);
            let room =
                self.folder.space().map_or(allowed, |space| space.free.saturating_sub(RESERVE).min(allowed));
            let can_spare = |other: &&mut OtherDelta| {
                other.parts.last().is_some_and(|(_, size)| {
                    other.is_delivered || other.bytes() - size >= self.written + needed
                })
            };
            let longest = self
                .others
                .iter_mut()
                .filter(can_spare)
                .max_by_key(|other| (other.is_delivered, other.bytes()));
            let Some(other) = longest.filter(|_| room < needed) else { return Ok(room) };
            other.parts.pop().map_or(Ok(()), |(name, _)| other.folder.remove(&name))?;
        }
    }

    /// Returns whether all of the archive fits.
    pub fn copy(&mut self, archive: &mut dyn Read, source: &SourceFile) -> Result<bool> {
        let (folder, header, mut section) = (self.folder, read_section(archive)?, read_section(archive)?);
        let part_size = (folder.space().map_or(u64::MAX, |space| space.total).min(self.max_bytes)
            / MIN_PARTS_PER_DISK)
            .min(MAX_PART);
        for number in 1.. {
            let needed = (header.len() + section.len()) as u64;
            if section.is_empty() {
                break;
            }
            let room = self.make_room(needed)?;
            if room < needed {
                break;
            }
            if number == 1 {
                let record = block_in(&section)?;
                folder
                    .write(SOURCE_FILE, &json::to_vec(source)?)
                    .and_then(|()| folder.write(RECORD_FILE, record))?;
            }
            let (mut part, end) = (
                BufWriter::with_capacity(BUFFER, folder.begin_file()?),
                self.written + part_size.clamp(needed, room),
            );
            section.splice(..0, header.iter().copied());
            while !section.is_empty() && self.written + section.len() as u64 <= end {
                part.write_all(&section).map_err(|error| folder.failed(error))?;
                self.written += section.len() as u64;
                section = read_section(archive)?;
                self.unreadable +=
                    u64::from(block_in(&section).is_ok_and(|block| block.starts_with(LOSS_NOTE)));
            }
            part.flush().map_err(|error| folder.failed(error))?;
            folder.finish_file(part.get_ref(), &part_name(number))?;
        }
        Ok(section.is_empty())
    }
}
