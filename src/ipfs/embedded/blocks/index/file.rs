//! The index's files: written once, and read in pieces that each end with a CRC-32.
//!
//! A checksum also covers the index's salt, the file's name and count, and the piece's offset, so a piece of
//! another file or of another store is never accepted.

use crate::embedded::blocks::dir_handle::DirHandle;
use crate::embedded::blocks::is_bad_medium;
use cid::Hash;
use pinfold_base::error::{Context as _, Error, Result};
use rustix::fs::OFlags;
use siphasher::sip::SipHasher13;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

pub const CHECKSUM: usize = 4;
/// Bytes that are read or written at once where several files take turns, so that a hard disk seldom seeks.
pub const BUFFER: usize = 2 << 20;

/// A short hash of a multihash. Different blocks can share one.
pub type Key = u32;
/// Random for each index, so that nobody can craft blocks with the same key.
pub type Salt = [u8; 16];

pub struct IndexFolder {
    pub dir: Arc<DirHandle>,
    pub salt: Salt,
}

impl IndexFolder {
    pub fn key_of(&self, hash: &Hash) -> Key {
        SipHasher13::new_with_key(&self.salt).hash(hash.digest()) as Key
    }

    pub fn open(&self, name: String, count: u64) -> Result<IndexFile> {
        let file = self.dir.file(&name, OFlags::RDONLY).map_err(|error| read_error(&name, &error))?;
        Ok(self.wrap(file, name, count))
    }

    pub fn create(&self, name: String, count: u64) -> Result<IndexFile> {
        let file = self.dir.file(&name, OFlags::RDWR | OFlags::CREATE | OFlags::TRUNC);
        Ok(self.wrap(file.context(format!("creating the index file {name}"))?, name, count))
    }

    fn wrap(&self, file: File, name: String, count: u64) -> IndexFile {
        let seed = crc32fast::hash(&[&self.salt, name.as_bytes(), &count.to_le_bytes()].concat());
        IndexFile { file, name, seed }
    }
}

fn read_error(name: &str, error: &io::Error) -> Error {
    let message = format!("the index file {name} cannot be read: {error}");
    if is_bad_medium(error) || error.kind() == io::ErrorKind::NotFound {
        Error::corrupt(message)
    } else {
        Error::io(message)
    }
}

pub struct IndexFile {
    file: File,
    name: String,
    seed: u32,
}

impl IndexFile {
    fn checksum(&self, offset: u64, content: &[u8]) -> [u8; CHECKSUM] {
        let mut hasher = crc32fast::Hasher::new_with_initial(self.seed);
        hasher.update(&offset.to_le_bytes());
        hasher.update(content);
        hasher.finalize().to_le_bytes()
    }

    /// The content of the piece of `size` bytes at `offset`.
    pub fn read_piece(&self, offset: u64, size: usize) -> Result<Vec<u8>> {
        self.read_pieces(offset..offset + size as u64, size)
    }

    /// The joined contents of consecutive pieces of `size` bytes, of which the last may be shorter.
    fn read_pieces(&self, range: Range<u64>, size: usize) -> Result<Vec<u8>> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        self.file.read_exact_at(&mut bytes, range.start).map_err(|error| read_error(&self.name, &error))?;
        let mut joined = 0;
        for start in (0..bytes.len()).step_by(size) {
            let (offset, end) = (range.start + start as u64, bytes.len().min(start + size) - CHECKSUM);
            if bytes[end..end + CHECKSUM] != self.checksum(offset, &bytes[start..end]) {
                let name = &self.name;
                return Err(Error::corrupt(format!("the index file {name} is damaged at byte {offset}")));
            }
            bytes.copy_within(start..end, joined);
            joined += end - start;
        }
        bytes.truncate(joined);
        Ok(bytes)
    }

    /// Reads any number of consecutive pieces, a buffer at a time.
    pub fn scan(&self, range: Range<u64>, size: usize) -> impl Iterator<Item = Result<Vec<u8>>> + '_ {
        let (step, end) = (BUFFER / size * size, range.end);
        range.step_by(step).map(move |start| self.read_pieces(start..end.min(start + step as u64), size))
    }

    /// Brings the first bytes of the file into the page cache.
    pub fn prefetch(&self, length: u64) {
        prefetch(&self.file, length);
    }

    pub fn writer(&self, offset: u64) -> PieceWriter<'_> {
        PieceWriter { file: self, offset, buffer: Vec::new() }
    }

    pub fn sync(&self) -> Result<()> {
        self.file.sync_data().context(format!("flushing the index file {}", self.name))
    }
}

/// Reads the first bytes of a file in order, so that later reads need no seeks. Errors are left to those
/// reads.
pub fn prefetch(file: &File, length: u64) {
    const STEP: usize = 64 << 10;
    let mut buffer = vec![0; STEP];
    let _ = (0..length).step_by(STEP).try_for_each(|offset| file.read_exact_at(&mut buffer, offset));
}

pub struct PieceWriter<'a> {
    file: &'a IndexFile,
    offset: u64,
    buffer: Vec<u8>,
}

impl PieceWriter<'_> {
    pub fn push(&mut self, content: &[u8]) -> Result<()> {
        if self.buffer.len() + content.len() + CHECKSUM > BUFFER {
            self.flush()?;
        }
        let checksum = self.file.checksum(self.offset + self.buffer.len() as u64, content);
        self.buffer.extend_from_slice(content);
        self.buffer.extend_from_slice(&checksum);
        Ok(())
    }

    pub fn flush(&mut self) -> Result<()> {
        let written = self.file.file.write_all_at(&self.buffer, self.offset);
        written.context(format!("writing the index file {}", self.file.name))?;
        self.offset += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}
