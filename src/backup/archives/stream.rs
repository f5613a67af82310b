//! Standard output as the target of a backup.

use super::download::Download;
use super::lacking::LackingPins;
use super::{ArchiveName, CopySummary, FOLDER};
use crate::checked::VerifiedSource;
use crate::cid_set::CidSet;
use crate::damage::DamageReport;
use crate::list::{pins, ListedContent};
use crate::pack::{self, Pack, PackedPin};
use bytes::Bytes;
use cid::Cid;
use pinfold_base::error::Context as _;
use pinfold_client::failure::Outcome;
use pinfold_client::progress::{Progress, Unit};
use pinfold_client::Client;
use pinfold_ipfs::car::{self, CompletenessCheck};
use pinfold_state::PinMode;
use std::fs::File;
use std::io::{self, BufWriter, Read, StdoutLock, Write as _};
use std::time::{SystemTime, UNIX_EPOCH};

/// The size of an archive piece, which is buffered in memory.
const PIECE: usize = 8 << 20;
/// Fewer small pins than this get an archive each, which is easier to find.
const MIN_PACKED: usize = 16;
/// Maximum size of the archive of a direct pin, which has one block.
const MAX_DIRECT: usize = 4 << 20;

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

    fn write(&mut self, name: &str, bytes: &[u8]) -> Outcome {
        Ok(self.append_bytes(&format!("{FOLDER}/{name}"), bytes)?)
    }

    /// Writes an archive that begins with `piece`, and may turn out to lack blocks.
    fn write_archive(&mut self, cid: Cid, mut piece: Vec<u8>, rest: &mut VerifiedSource<'_>) -> Outcome {
        for number in 1.. {
            let remaining = PIECE.saturating_sub(piece.len());
            rest.take(remaining as u64).read_to_end(&mut piece).context("reading an archive")?;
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
    let progress = Progress::start("copying", Unit::Bytes, 0);
    let mut copied = CopySummary::default();
    let mut findings = DamageReport::default();
    let mut pack = Pack::default();
    let mut lacking = LackingPins::new(client, CidSet::default(), &progress);
    for pin in pins(list) {
        let pin = pin?;
        let mut download = Download::of_pin(client, pin.cid, pin.mode, progress.counter());
        let dag = copy_one(&pin, &mut download, tar, &mut pack)?;
        let missing = dag.missing();
        findings.add(&pin.cid, dag);
        if findings.covers(&pin) {
            copied.pins += 1;
            copied.new += 1;
            copied.bytes += download.bytes;
        } else {
            lacking.add(pin, missing, download.refusal()?, &mut copied)?;
        }
        if pack.is_full() {
            write_small(std::mem::take(&mut pack), tar)?;
        }
    }
    write_small(pack, tar)?;
    lacking.flush(&mut copied)?;
    drop(progress);
    if copied.unavailable > 0 {
        copied.affected_files = findings.name_affected(list, |_| true)?;
    }
    Ok(copied)
}

/// Writes an archive, or adds it to `pack` if it is small and whole. Returns which of the pin's blocks were
/// copied.
fn copy_one(
    pin: &ListedContent,
    download: &mut Download<'_>,
    target: &mut TarTarget,
    pack: &mut Pack,
) -> Outcome<CompletenessCheck> {
    let limit = if pin.mode == PinMode::Direct { MAX_DIRECT } else { pack::SMALL };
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

fn write_small(mut pack: Pack, target: &mut TarTarget) -> Outcome {
    if pack.pins.len() < MIN_PACKED {
        // Direct pins always go into a pack. Only a pack's index can record that just the root was saved,
        // which matters if the pin later becomes recursive.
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
