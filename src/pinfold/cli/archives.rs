//! `backup --content`: what pins keep, as CAR archives beside the lists, or in a tar archive on standard output.
//!
//! ```text
//! FOLDER/content/CID.car        what one pin keeps
//! FOLDER/content/pack-ID.car    many small pins
//! ```
//!
//! Content never changes: what is there is not fetched again, so a backup that was interrupted goes on. It is deleted when no list
//! names it any more. A tar tells the length of a file before its bytes, so in a stream a large archive comes in numbered pieces.

use super::backup::list::{key, pins, Listed};
use super::backup::pack::{self, is_pack, Pack, Packed};
use super::backup::Room;
use super::client::stream::Answer;
use super::client::Client;
use super::failure::{Failure, Outcome};
use super::humanize;
use super::progress::{Counter, Progress, Unit};
use super::text::plain;
use bytes::Bytes;
use cid::Cid;
use hyper::Method;
use pinfold_base::durable::{make_folder, write_private, write_private_with};
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_ipfs::car;
use pinfold_state::transfer::Shelf;
use pinfold_state::PinMode;
use serde::Serialize;
use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, BufWriter, Read, StdoutLock, Write};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// Where the archives are, beside the lists.
pub(super) const FOLDER: &str = "content";
const CAR: &str = ".car";
/// Bytes of a piece of an archive in a stream: it is held in memory.
const PIECE: usize = 8 << 20;
/// Fewer small pins than this get an archive each, which is easier to find.
const MIN_PACKED: usize = 16;
/// Most bytes of the archive of a direct pin, which has one block.
const MAX_DIRECT: usize = 4 << 20;

/// The name of an archive or, with a number, of a piece of it.
fn file_name(cid: &Cid, piece: Option<u32>) -> String {
    match piece {
        None => format!("{cid}{CAR}"),
        Some(number) => format!("{cid}{CAR}.{number:06}"),
    }
}

/// The CID, and the piece, that the name of a file stands for.
pub(super) fn archive_of(name: &str) -> Option<(Cid, Option<u32>)> {
    let (cid, piece) = name.split_once(CAR)?;
    let piece = match piece.strip_prefix('.') {
        None => Some(None).filter(|_| piece.is_empty()),
        Some(number) => number.parse().ok().map(Some),
    };
    Some((cid.parse().ok()?, piece?))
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
pub(super) struct Copied {
    /// Pins whose content the backup holds.
    pins: u64,
    new: u64,
    /// Of the new ones.
    bytes: u64,
    pub(super) unavailable: u64,
}

impl Copied {
    /// What to say of the content that is in `place`.
    pub(super) fn text(&self, place: &str) -> String {
        let size = humanize::bytes(self.bytes);
        let told = format!("{place} now holds the content of {} pins ({} new, {size})", self.pins, self.new);
        match self.unavailable {
            0 => format!("{told}\n"),
            missing => format!("{told}; the content of {missing} is currently unavailable\n"),
        }
    }
}

/// An archive that the peer is sending.
struct Download {
    answer: Answer,
    counter: Counter,
    bytes: u64,
}

impl Download {
    fn next(&mut self) -> Outcome<Option<Bytes>> {
        let piece = self.answer.next_piece()?;
        let length = piece.as_ref().map_or(0, |piece| piece.len() as u64);
        self.bytes += length;
        self.counter.add(length);
        Ok(piece)
    }

    /// Appends to `buffer` until that has more than `limit` bytes; whether the archive has ended before.
    fn fill(&mut self, buffer: &mut Vec<u8>, limit: usize) -> Outcome<bool> {
        while buffer.len() <= limit {
            let Some(piece) = self.next()? else { return Ok(true) };
            buffer.extend_from_slice(&piece);
        }
        Ok(false)
    }
}

/// Where archives go.
trait Target {
    fn write(&mut self, name: &str, bytes: &[u8]) -> Outcome;

    /// Writes an archive that begins with `start`.
    fn write_large(&mut self, cid: &Cid, start: Vec<u8>, rest: &mut Download) -> Outcome;
}

/// Copies the content of a list's pins, except those that the target `has`.
fn copy(
    client: &Client,
    list: &File,
    target: &mut dyn Target,
    has: impl Fn(&Listed) -> bool,
) -> Outcome<Copied> {
    let progress = Progress::start("copying", Unit::Bytes, 0);
    let mut copied = Copied::default();
    let mut pack = Pack::default();
    for pin in pins(list) {
        let pin = pin?;
        if has(&pin) {
            copied.pins += 1;
            continue;
        }
        let why = match copy_one(client, &pin, progress.counter(), target, &mut pack) {
            Ok(bytes) => {
                copied.pins += 1;
                copied.new += 1;
                copied.bytes += bytes;
                if pack.is_full() {
                    write_small(std::mem::take(&mut pack), target)?;
                }
                continue;
            }
            Err(Failure::Api(body)) => body.message,
            // A peer that misses a block in the middle of an archive can only break off.
            Err(Failure::Transport(why)) if client.call(&Method::GET, "/version").is_ok() => why,
            Err(failure) => return Err(failure),
        };
        copied.unavailable += 1;
        progress.print(|| writeln!(io::stderr(), "not in the backup: {}: {}", pin.label(), plain(&why)))?;
    }
    write_small(pack, target)?;
    Ok(copied)
}

/// Writes a large archive, and adds a small one to `pack`; its bytes.
fn copy_one(
    client: &Client,
    pin: &Listed,
    counter: Counter,
    target: &mut dyn Target,
    pack: &mut Pack,
) -> Outcome<u64> {
    let (scope, limit) = match pin.mode {
        PinMode::Direct => ("&dag-scope=block", MAX_DIRECT),
        PinMode::Recursive => ("", pack::SMALL),
    };
    let answer = client.open(&Method::GET, &format!("/ipfs/{}?format=car{scope}", pin.cid))?;
    let mut download = Download { answer, counter, bytes: 0 };
    let mut start = Vec::new();
    let header = car::header(&[pin.cid]);
    if download.fill(&mut start, limit)? && start.starts_with(&header) {
        pack.pins.push(Packed {
            cid: pin.cid,
            mode: pin.mode,
            blocks: Bytes::from(start).slice(header.len()..),
        });
    } else {
        target.write_large(&pin.cid, start, &mut download)?;
    }
    Ok(download.bytes)
}

fn write_small(mut pack: Pack, target: &mut dyn Target) -> Outcome {
    if pack.pins.len() < MIN_PACKED {
        // Only an index can say that an archive has just the first block: the pin may become recursive later.
        let (single, direct): (Vec<_>, _) =
            pack.pins.into_iter().partition(|pin| pin.mode == PinMode::Recursive);
        for pin in single {
            target.write(&file_name(&pin.cid, None), &pin.archive())?;
        }
        pack.pins = direct;
    }
    if pack.pins.is_empty() {
        return Ok(());
    }
    let (name, bytes) = pack.encode()?;
    target.write(&name, &bytes)
}

struct Disk<'a> {
    place: &'a Path,
    room: Room<'a>,
}

impl Target for Disk<'_> {
    fn write(&mut self, name: &str, bytes: &[u8]) -> Outcome {
        self.room.take(bytes.len())?;
        Ok(write_private(&self.place.join(name), bytes)?)
    }

    fn write_large(&mut self, cid: &Cid, start: Vec<u8>, rest: &mut Download) -> Outcome {
        let path = self.place.join(file_name(cid, None));
        let mut failure = None;
        let written = write_private_with(&path, |out| {
            let mut next = Some(Bytes::from(start));
            while let Some(piece) = next {
                self.room.take(piece.len())?;
                out.write_all(&piece).context(format!("writing {}", path.display()))?;
                next = rest.next().map_err(|cause| {
                    failure = Some(cause);
                    Error::cancelled("the download broke off")
                })?;
            }
            Ok(())
        });
        failure.map_or(written.map_err(Failure::Local), Err)
    }
}

/// Copies what `list` names into a folder, and deletes what none of the folder's lists name.
///
/// # Errors
/// The folder cannot be written, or the API is gone.
pub(super) fn into_folder(client: &Client, folder: &Path, list: &Path) -> Outcome<Copied> {
    let place = folder.join(FOLDER);
    make_folder(&place)?;
    let mut whole = HashSet::new();
    let mut direct = HashSet::new();
    for name in names_in(&place)? {
        for (cid, mode) in contents(&place, &name) {
            let keys = if mode == PinMode::Direct { &mut direct } else { &mut whole };
            keys.insert(key(&cid));
        }
    }
    let has = move |pin: &Listed| {
        whole.contains(&key(&pin.cid)) || pin.mode == PinMode::Direct && direct.contains(&key(&pin.cid))
    };
    let mut disk = Disk { place: &place, room: Room::on(folder) };
    let copied = copy(client, &open(list)?, &mut disk, has)?;
    forget(folder, &mut disk)?;
    Ok(copied)
}

/// The pins that a file holds. Those of a pack that cannot be read are fetched again.
fn contents(place: &Path, name: &str) -> Vec<(Cid, PinMode)> {
    match archive_of(name) {
        Some((cid, None)) => vec![(cid, PinMode::Recursive)],
        None if is_pack(name) => open(&place.join(name)).and_then(pack::contents).unwrap_or_default(),
        _ => Vec::new(),
    }
}

fn open(path: &Path) -> Result<File> {
    File::open(path).context(format!("reading {}", path.display()))
}

/// Deletes the content that no list names. Whatever else somebody has put there stays.
fn forget(folder: &Path, disk: &mut Disk<'_>) -> Outcome {
    // Before the lists are read, so that the archives of a backup that begins meanwhile are not among them.
    let names = names_in(disk.place)?;
    let mut named = HashSet::new();
    for list in Shelf::of(folder)?.all() {
        for pin in pins(&open(&list)?) {
            named.insert(key(&pin?.cid));
        }
    }
    let is_named = |cid: &Cid| named.contains(&key(cid));
    for name in names {
        let path = disk.place.join(&name);
        match archive_of(&name) {
            Some((cid, _)) if !is_named(&cid) => {}
            None if contents(disk.place, &name).iter().any(|(cid, _)| !is_named(cid)) => {
                let mut pack = Pack::read(open(&path)?)?;
                pack.pins.retain(|pin| is_named(&pin.cid));
                write_small(pack, disk)?;
            }
            _ => continue,
        }
        fs::remove_file(&path).context(format!("removing {}", path.display()))?;
    }
    Ok(())
}

pub(super) struct Tar(tar::Builder<BufWriter<StdoutLock<'static>>>);

impl Tar {
    pub(super) fn on_stdout() -> Tar {
        Tar(tar::Builder::new(BufWriter::new(io::stdout().lock())))
    }

    pub(super) fn append(&mut self, name: &str, content: &mut dyn Read, length: u64) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(length);
        header.set_mode(0o600);
        header.set_mtime(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
        self.0.append_data(&mut header, name, content)
    }

    pub(super) fn append_bytes(&mut self, name: &str, mut bytes: &[u8]) -> io::Result<()> {
        let length = bytes.len() as u64;
        self.append(name, &mut bytes, length)
    }

    pub(super) fn finish(self) -> io::Result<()> {
        self.0.into_inner()?.flush()
    }
}

impl Target for Tar {
    fn write(&mut self, name: &str, bytes: &[u8]) -> Outcome {
        Ok(self.append_bytes(&format!("{FOLDER}/{name}"), bytes)?)
    }

    fn write_large(&mut self, cid: &Cid, mut piece: Vec<u8>, rest: &mut Download) -> Outcome {
        let mut number = 1;
        while !rest.fill(&mut piece, PIECE)? {
            self.write(&file_name(cid, Some(number)), &piece)?;
            piece.clear();
            number += 1;
        }
        self.write(&file_name(cid, Some(number).filter(|number| *number > 1)), &piece)
    }
}

/// Appends the content of a list's pins to a stream.
pub(super) fn into_stream(client: &Client, list: &File, tar: &mut Tar) -> Outcome<Copied> {
    copy(client, list, tar, |_| false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_say_what_a_file_is() {
        let cid: Cid = "bafkqaaa".parse().expect("a CID");
        for piece in [None, Some(1), Some(1_234_567)] {
            assert_eq!(archive_of(&file_name(&cid, piece)), Some((cid, piece)));
        }
        for other in ["bafkqaaa", "x.car", "bafkqaaa.car.part", "bafkqaaa.carx", "pinset-000001.ndjson"] {
            assert_eq!(archive_of(other), None, "{other}");
        }
    }
}
