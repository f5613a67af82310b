//! Where an archive is read from, and reading a disk that has bad sectors.

use pinfold_base::error::Error;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write as _};
use std::path::PathBuf;

/// How much of a file is skipped when a read fails.
const SECTOR: u64 = 4 << 10;
/// After this many bad sectors in a row, the disk is taken to be gone.
const MAX_BAD_SECTORS: u32 = 4_096;

pub trait BackupBlocks: Read {
    /// Rewinds to the start, and returns whether that was possible.
    fn restart(&mut self) -> bool {
        false
    }
}

impl BackupBlocks for &[u8] {}

/// Reads zeros for a sector that cannot be read, so that what follows it is not lost.
pub struct PastBadSectors<F> {
    file: F,
    bad_sectors: u32,
    has_skipped: bool,
}

impl<F: Read + Seek> PastBadSectors<F> {
    pub fn of(file: F) -> Self {
        PastBadSectors { file, bad_sectors: 0, has_skipped: false }
    }

    /// Reads no further than the end of a sector, after a longer read has failed.
    fn read_sector(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let at = self.file.stream_position()?;
        let length = buffer.len().min((SECTOR - at % SECTOR) as usize);
        match self.file.read(&mut buffer[..length]) {
            Err(error) if is_bad_sector(&error) && self.bad_sectors < MAX_BAD_SECTORS => {
                self.bad_sectors += 1;
                self.has_skipped = true;
                let end = self.file.seek(SeekFrom::End(0))?.clamp(at, at + length as u64);
                self.file.seek(SeekFrom::Start(end))?;
                buffer[..length].fill(0);
                Ok((end - at) as usize)
            }
            read => read.inspect(|_| self.bad_sectors = 0),
        }
    }
}

/// File systems with checksums report a mismatch as `EBADMSG`.
fn is_bad_sector(error: &io::Error) -> bool {
    use rustix::io::Errno;
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG | Errno::NODATA))
}

impl<F: Read + Seek> Read for PastBadSectors<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.file.read(buffer) {
            Err(error) if is_bad_sector(&error) => self.read_sector(buffer),
            read => read.inspect(|_| self.bad_sectors = 0),
        }
    }
}

/// A file that is opened on the first read. A read error is printed and treated as end of file, so that other
/// archives can still be used.
pub struct ArchiveFile {
    path: PathBuf,
    file: Option<PastBadSectors<File>>,
    has_failed: bool,
}

impl ArchiveFile {
    pub fn at(path: PathBuf) -> ArchiveFile {
        ArchiveFile { path, file: None, has_failed: false }
    }

    /// Whether any part could not be read, and so is not known to be damaged.
    pub fn had_errors(&self) -> bool {
        self.has_failed || self.file.as_ref().is_some_and(|file| file.has_skipped)
    }

    /// Fails if reading ended with an error, since the unread part may well be intact.
    pub fn check(&self) -> Result<(), Error> {
        if self.has_failed {
            return Err(Error::io(format!(
                "{} cannot be read: check the disk, or move the file away to have it written again",
                self.path.display()
            )));
        }
        Ok(())
    }

    fn try_read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.file {
            Some(file) => file.read(buffer),
            None => self.file.insert(PastBadSectors::of(File::open(&self.path)?)).read(buffer),
        }
    }
}

impl Read for ArchiveFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.has_failed {
            return Ok(0);
        }
        match self.try_read(buffer) {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => {
                self.has_failed = true;
                writeln!(
                    io::stderr(),
                    "{}",
                    Error::from_io(format!("reading {}", self.path.display()), &error)
                )
                .map(|()| 0)
            }
            read => read,
        }
    }
}

impl BackupBlocks for ArchiveFile {
    fn restart(&mut self) -> bool {
        self.file = None;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::Range;

    /// Fails every read that touches a range.
    struct Disk(io::Cursor<Vec<u8>>, Range<u64>);

    impl Read for Disk {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let at = self.0.position();
            if at < self.1.end && at + buffer.len() as u64 > self.1.start {
                return Err(rustix::io::Errno::IO.into());
            }
            self.0.read(buffer)
        }
    }

    impl Seek for Disk {
        fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
            self.0.seek(to)
        }
    }

    fn read(length: u64, bad: Range<u64>) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let disk = Disk(io::Cursor::new(vec![7; length as usize]), bad);
        PastBadSectors::of(disk).read_to_end(&mut bytes).map(|_| bytes)
    }

    #[test]
    fn only_bad_sectors_are_lost_and_a_disk_that_is_gone_is_an_error() {
        let length = 5 * SECTOR + 10;
        for bad in [0..SECTOR, 2 * SECTOR..4 * SECTOR, 5 * SECTOR..6 * SECTOR] {
            let expected: Vec<u8> = (0..length).map(|at| if bad.contains(&at) { 0 } else { 7 }).collect();
            assert!(read(length, bad.clone()).expect("the rest") == expected, "{bad:?}");
        }
        read(2 * u64::from(MAX_BAD_SECTORS) * SECTOR, 0..u64::MAX).expect_err("gone");
    }
}
