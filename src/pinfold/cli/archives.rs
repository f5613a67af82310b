//! `backup --content`: what pins keep, as CAR archives beside the lists, or in a tar archive on standard output.
//!
//! ```text
//! FOLDER/content/CID.car            what one pin keeps
//! FOLDER/content/pack-ID.car        many small pins
//! FOLDER/content/CID.partial.car    what there is of a pin that lacks blocks
//! FOLDER/inventory.txt              the archives that are known to be whole, with their sizes
//! ```
//!
//! | file | contents |
//! |---|---|
//! | `folder` | a folder as the target: mending what is damaged, and deleting what no list names |
//! | `inventory` | which of its archives need not be read again |
//! | `stream` | standard output as the target |
//!
//! Content never changes: what is there is not fetched again, so a backup that was interrupted goes on. It must never drop a
//! block that a list names.

mod folder;
pub(super) mod inventory;
mod stream;

pub(super) use folder::into_folder;
pub(super) use stream::{into_stream, TarTarget};

use super::backup::checked::VerifiedSource;
use super::backup::damage::{AffectedFile, DamageReport};
use super::backup::list::{pins, ListedContent};
use super::backup::pack::{self, Pack, PackedPin};
use super::backup::source::BackupBlocks;
use super::client::stream::StreamedResponse;
use super::client::Client;
use super::failure::{Failure, Outcome};
use super::humanize;
use super::progress::{Counter, Progress, Unit};
use super::text::plain;
use bytes::{Buf as _, Bytes};
use cid::Cid;
use hyper::Method;
use pinfold_base::error::{Context as _, Result};
use pinfold_ipfs::car::{self, CompletenessCheck};
use pinfold_state::PinMode;
use serde::Serialize;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;

/// Where the archives are, beside the lists.
pub(super) const FOLDER: &str = "content";
/// Fewer small pins than this get an archive each, which is easier to find.
const MIN_PACKED: usize = 16;
/// Most bytes of the archive of a direct pin, which has one block.
const MAX_DIRECT: usize = 4 << 20;

/// The name of a file with blocks of one pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ArchiveName {
    Whole(Cid),
    Partial(Cid),
    /// A tar tells the length of a file before its bytes, so in a stream a large archive comes in numbered pieces.
    Piece(Cid, u32),
}

impl ArchiveName {
    pub(super) fn of(name: &str) -> Option<ArchiveName> {
        let (cid, ending) = name.split_once('.')?;
        let cid = cid.parse().ok()?;
        match ending {
            "car" => Some(ArchiveName::Whole(cid)),
            "partial.car" => Some(ArchiveName::Partial(cid)),
            _ => Some(ArchiveName::Piece(cid, ending.strip_prefix("car.")?.parse().ok()?)),
        }
    }

    pub(super) fn cid(self) -> Cid {
        let (ArchiveName::Whole(cid) | ArchiveName::Partial(cid) | ArchiveName::Piece(cid, _)) = self;
        cid
    }
}

impl fmt::Display for ArchiveName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ArchiveName::Whole(cid) => write!(f, "{cid}.car"),
            ArchiveName::Partial(cid) => write!(f, "{cid}.partial.car"),
            ArchiveName::Piece(cid, number) => write!(f, "{cid}.car.{number:06}"),
        }
    }
}

/// The names in a folder, sorted.
pub(super) fn names_in(folder: &Path) -> Result<Vec<String>> {
    let reading = || format!("reading {}", folder.display());
    let mut names = Vec::new();
    for entry in fs::read_dir(folder).context(reading())? {
        names.extend(entry.context(reading())?.file_name().into_string());
    }
    names.sort_unstable();
    Ok(names)
}

#[derive(Default, Serialize)]
pub(super) struct CopySummary {
    /// Pins whose content the backup holds.
    pins: u64,
    new: u64,
    /// Of the new ones.
    bytes: u64,
    /// Pins of which it lacks some content, or all.
    pub(super) unavailable: u64,
    affected_files: Vec<AffectedFile>,
}

impl CopySummary {
    /// What to say of the content that is in `place`.
    pub(super) fn text(&self, place: &str) -> String {
        let size = humanize::bytes(self.bytes);
        let told = format!("{place} now holds the content of {} pins ({} new, {size})", self.pins, self.new);
        match self.unavailable {
            0 => format!("{told}\n"),
            missing => {
                format!("{told}; the content of {missing} is currently unavailable, in whole or in part\n")
            }
        }
    }
}

/// The archive of a pin, which the peer is asked for when it is first read. A failure looks like its end.
struct Download<'a> {
    client: &'a Client,
    pin: &'a ListedContent,
    counter: Counter,
    answer: Option<StreamedResponse>,
    piece: Bytes,
    bytes: u64,
    failure: Option<Failure>,
}

impl Download<'_> {
    fn next_piece(&mut self) -> Outcome<Bytes> {
        let scope = if self.pin.mode == PinMode::Direct { "dag-scope=block" } else { "salvage=true" };
        let answer = match &mut self.answer {
            Some(answer) => answer,
            None => self.answer.insert(
                self.client.open(&Method::GET, &format!("/ipfs/{}?format=car&{scope}", self.pin.cid))?,
            ),
        };
        Ok(answer.next_piece()?.unwrap_or_default())
    }

    /// Why it lacks `missing` blocks. Fails if the peer is gone.
    fn reason(self, missing: usize) -> Outcome<String> {
        match self.failure {
            None => Ok(format!("no board within reach has {missing} of its blocks")),
            Some(Failure::Api(body)) => Ok(body.message),
            // An older peer that misses a block in the middle of an archive can only break off.
            Some(Failure::Transport(why)) if self.client.call(&Method::GET, "/version").is_ok() => Ok(why),
            Some(failure) => Err(failure),
        }
    }
}

impl Read for Download<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.piece.is_empty() && self.failure.is_none() {
            match self.next_piece() {
                Ok(piece) => self.piece = piece,
                Err(failure) => self.failure = Some(failure),
            }
            self.bytes += self.piece.len() as u64;
            self.counter.add(self.piece.len() as u64);
        }
        let length = buffer.len().min(self.piece.len());
        self.piece.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

impl BackupBlocks for Download<'_> {}

/// Where archives go.
trait ArchiveTarget {
    fn has(&self, _pin: &ListedContent) -> bool {
        false
    }

    /// Writes a file whose pins are whole.
    fn write(&mut self, name: &str, bytes: &[u8]) -> Outcome;

    /// Writes an archive that begins with `start`, and may turn out to lack blocks.
    fn write_archive(&mut self, cid: Cid, start: Vec<u8>, rest: &mut VerifiedSource<'_>) -> Outcome;

    /// If it has a part of a pin, adds the blocks of `source` to that; what it has then.
    fn complete(&mut self, _cid: Cid, _source: &mut dyn BackupBlocks) -> Outcome<Option<CompletenessCheck>> {
        Ok(None)
    }
}

/// Copies the content of a list's pins that the target lacks.
fn copy(client: &Client, list: &File, target: &mut dyn ArchiveTarget) -> Outcome<CopySummary> {
    let progress = Progress::start("copying", Unit::Bytes, 0);
    let mut copied = CopySummary::default();
    let mut findings = DamageReport::default();
    let mut pack = Pack::default();
    for pin in pins(list) {
        let pin = pin?;
        if target.has(&pin) {
            findings.add_whole(&pin.cid);
            copied.pins += 1;
            continue;
        }
        let counter = progress.counter();
        let mut download = Download {
            client,
            pin: &pin,
            counter,
            answer: None,
            piece: Bytes::new(),
            bytes: 0,
            failure: None,
        };
        let dag = copy_one(&pin, &mut download, target, &mut pack)?;
        let missing = dag.missing();
        findings.add(&pin.cid, dag);
        if findings.covers(&pin) {
            copied.pins += 1;
            copied.new += 1;
            copied.bytes += download.bytes;
        } else {
            let why = download.reason(missing)?;
            copied.unavailable += 1;
            progress
                .print(|| writeln!(io::stderr(), "not in the backup: {}: {}", pin.label(), plain(&why)))?;
        }
        if pack.is_full() {
            write_small(std::mem::take(&mut pack), target)?;
        }
    }
    write_small(pack, target)?;
    drop(progress);
    if copied.unavailable > 0 {
        copied.affected_files = findings.name_affected(list, |_| true)?;
    }
    Ok(copied)
}

/// Writes an archive, or adds it to `pack` if it is small and whole; what the target has of the pin then.
fn copy_one(
    pin: &ListedContent,
    download: &mut Download<'_>,
    target: &mut dyn ArchiveTarget,
    pack: &mut Pack,
) -> Outcome<CompletenessCheck> {
    let is_direct = pin.mode == PinMode::Direct;
    if let Some(dag) = if is_direct { None } else { target.complete(pin.cid, download)? } {
        return Ok(dag);
    }
    let limit = if is_direct { MAX_DIRECT } else { pack::SMALL };
    let mut archive = VerifiedSource::of(pin.cid, download);
    let mut start = Vec::new();
    archive.by_ref().take(limit as u64 + 1).read_to_end(&mut start).context("reading an archive")?;
    if start.len() <= limit && archive.dag.covers(&pin.cid, pin.mode) {
        let blocks = Bytes::from(start).slice(car::header(&[pin.cid]).len()..);
        pack.pins.push(PackedPin { cid: pin.cid, mode: pin.mode, blocks });
    } else if archive.dag.blocks() > 0 {
        target.write_archive(pin.cid, start, &mut archive)?;
    }
    Ok(archive.dag)
}

fn write_small(mut pack: Pack, target: &mut dyn ArchiveTarget) -> Outcome {
    if pack.pins.len() < MIN_PACKED {
        // Only an index can say that an archive has just the first block: the pin may become recursive later.
        let (single, direct): (Vec<_>, _) =
            pack.pins.into_iter().partition(|pin| pin.mode == PinMode::Recursive);
        for pin in single {
            target.write(&ArchiveName::Whole(pin.cid).to_string(), &pin.archive())?;
        }
        pack.pins = direct;
    }
    if pack.pins.is_empty() {
        return Ok(());
    }
    let (name, bytes) = pack.encode()?;
    target.write(&name, &bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_say_what_a_file_is() {
        let cid: Cid = "bafkqaaa".parse().expect("a CID");
        for archive in [
            ArchiveName::Whole(cid),
            ArchiveName::Partial(cid),
            ArchiveName::Piece(cid, 1),
            ArchiveName::Piece(cid, 1_234_567),
        ] {
            assert_eq!(ArchiveName::of(&archive.to_string()), Some(archive));
        }
        for other in ["bafkqaaa", "x.car", "bafkqaaa.car.part", "bafkqaaa.carx", "pinset-000001.ndjson"] {
            assert_eq!(ArchiveName::of(other), None, "{other}");
        }
    }
}
