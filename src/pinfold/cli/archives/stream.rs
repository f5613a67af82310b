//! Standard output as the target of a backup.

use super::{copy, ArchiveName, ArchiveTarget, CopySummary, FOLDER};
use crate::cli::backup::checked::VerifiedSource;
use crate::cli::client::Client;
use crate::cli::failure::Outcome;
use cid::Cid;
use pinfold_base::error::Context as _;
use std::fs::File;
use std::io::{self, BufWriter, Read, StdoutLock, Write as _};
use std::time::{SystemTime, UNIX_EPOCH};

/// Bytes of a piece of an archive: it is held in memory.
const PIECE: usize = 8 << 20;

pub struct TarTarget(tar::Builder<BufWriter<StdoutLock<'static>>>);

impl TarTarget {
    pub fn on_stdout() -> TarTarget {
        TarTarget(tar::Builder::new(BufWriter::new(io::stdout().lock())))
    }

    pub fn append(&mut self, name: &str, content: &mut dyn Read, length: u64) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(length);
        header.set_mode(0o600);
        header.set_mtime(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
        self.0.append_data(&mut header, name, content)
    }

    pub fn append_bytes(&mut self, name: &str, mut bytes: &[u8]) -> io::Result<()> {
        let length = bytes.len() as u64;
        self.append(name, &mut bytes, length)
    }

    pub fn finish(self) -> io::Result<()> {
        self.0.into_inner()?.flush()
    }
}

impl ArchiveTarget for TarTarget {
    fn write(&mut self, name: &str, bytes: &[u8]) -> Outcome {
        Ok(self.append_bytes(&format!("{FOLDER}/{name}"), bytes)?)
    }

    fn write_archive(&mut self, cid: Cid, mut piece: Vec<u8>, rest: &mut VerifiedSource<'_>) -> Outcome {
        for number in 1.. {
            let room = PIECE.saturating_sub(piece.len());
            rest.take(room as u64).read_to_end(&mut piece).context("reading an archive")?;
            let is_last = piece.len() < PIECE;
            let name = if is_last && number == 1 {
                ArchiveName::Whole(cid)
            } else {
                ArchiveName::Piece(cid, number)
            };
            self.write(&name.to_string(), &piece)?;
            if is_last {
                break;
            }
            piece.clear();
        }
        Ok(())
    }
}

/// Appends the content of a list's pins to a stream.
pub fn into_stream(client: &Client, list: &File, tar: &mut TarTarget) -> Outcome<CopySummary> {
    copy(client, list, tar)
}
