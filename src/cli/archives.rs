//! `backup --content`: what pins keep, as CAR archives beside the lists, or in one tar archive on standard output.
//!
//! ```text
//! FOLDER/pinset-000042.ndjson    a list, as `backup` writes it
//! FOLDER/content/CID.car         what a pin of these lists keeps
//! ```
//!
//! Content never changes: an archive that is there stays as it is, and a backup that was interrupted goes on. An archive
//! goes when no list names it any more. In a stream the list comes last, so that one that was cut off is known by its
//! lack; and because a tar tells the length of a file before its bytes, a large archive comes in numbered pieces.

use super::backup;
use super::client::stream::Answer;
use super::client::Client;
use super::failure::{Failure, Outcome};
use super::humanize;
use super::progress::{Progress, Unit};
use super::text::plain;
use crate::advice::here;
use crate::durable::{make_folder, write_private_with};
use crate::error::{Context as _, Error, Result};
use crate::state::transfer::Shelf;
use cid::Cid;
use hyper::Method;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, IsTerminal, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// Where the archives are, beside the lists.
pub(super) const FOLDER: &str = "content";
const CAR: &str = ".car";
/// Bytes of a piece of an archive in a stream: it is held in memory.
const PIECE: usize = 8 << 20;
/// Pins without content that are named; the others are counted.
pub(super) const MAX_NAMED: u64 = 20;
/// The number of the list in a stream.
const ONLY: u64 = 1;

/// What of a line of a list says which content the pin keeps.
#[derive(Deserialize)]
pub(super) struct Kept {
    cid: String,
    #[serde(default)]
    name: String,
    #[serde(default)]
    max_depth: Option<i32>,
}

impl Kept {
    /// The CID that is pinned.
    pub(super) fn cid(&self) -> Result<Cid> {
        self.cid.parse().map_err(|e| Error::invalid(format!("\"{}\" is no CID: {e}", plain(&self.cid))))
    }

    /// Its CID and its name.
    pub(super) fn label(&self) -> String {
        format!("{} {}", plain(&self.cid), plain(&self.name)).trim_end().to_owned()
    }

    fn open(&self, client: &Client) -> Outcome<Answer> {
        let scope = if self.max_depth == Some(0) { "&dag-scope=block" } else { "" };
        client.open(&Method::GET, &format!("/ipfs/{}?format=car{scope}", self.cid()?))
    }
}

pub(super) fn pins(list: impl Read) -> impl Iterator<Item = Result<Kept>> {
    let all = BufReader::new(list).lines().map(|line| {
        let line = line.context("reading a list of pins")?;
        serde_json::from_str(&line).map_err(|e| Error::invalid(format!("invalid line in the pin list: {e}")))
    });
    // The last pin is repeated if the tree needs more lines.
    let mut last = String::new();
    all.filter(move |pin: &Result<Kept>| {
        pin.as_ref().map_or(true, |pin| std::mem::replace(&mut last, pin.cid.clone()) != pin.cid)
    })
}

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

#[derive(Default)]
struct Done {
    there: u64,
    fetched: u64,
    bytes: u64,
    missing: u64,
}

impl Done {
    /// Takes the result for one pin. Of content that nobody gives the others are none the worse.
    fn take(&mut self, pin: &Kept, fetched: Outcome<u64>, progress: &Progress) -> Outcome {
        match fetched {
            Ok(bytes) => {
                self.fetched += 1;
                self.bytes += bytes;
            }
            Err(Failure::Api(body)) => {
                self.missing += 1;
                if self.missing <= MAX_NAMED {
                    let (pin, why) = (pin.label(), plain(&body.message));
                    progress.print(|| writeln!(io::stderr(), "not in the backup: {pin}: {why}"))?;
                }
            }
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    /// What to say of the content that is in `place`, and how the command ends.
    fn end(&self, place: &str) -> (String, Outcome) {
        let (all, new, size) = (self.there + self.fetched, self.fetched, humanize::bytes(self.bytes));
        let told = format!("{place} now holds the content of {all} pins ({new} new, {size})");
        match self.missing {
            0 => (told, Ok(())),
            missing => {
                (format!("{told}; the content of {missing} is currently unavailable"), Err(Failure::Found))
            }
        }
    }
}

/// Brings the archives in a folder to what its lists name.
///
/// # Errors
/// The folder cannot be written, or the API is gone; [`Failure::Found`] when nobody gives some of the content.
pub(super) fn into_folder(client: &Client, folder: &Path) -> Outcome {
    let place = folder.join(FOLDER);
    make_folder(&place)?;
    let Some(newest) = Shelf::of(folder)?.newest() else { return Ok(()) };
    let progress = Progress::start("copying", Unit::Bytes, 0);
    let counter = progress.counter();
    let mut done = Done::default();
    for pin in pins(open(&newest)?) {
        let pin = pin?;
        let path = place.join(file_name(&pin.cid()?, None));
        if path.exists() {
            done.there += 1;
            continue;
        }
        let fetched = pin.open(client).and_then(|mut answer| {
            let (mut bytes, mut room, mut failure) = (0, backup::Room::on(folder), None);
            let written = write_private_with(&path, |out| {
                while let Some(piece) = answer.next_piece().map_err(|e| {
                    failure = Some(e);
                    backup::stopped()
                })? {
                    room.take(piece.len())?;
                    out.write_all(&piece).context(format!("writing {}", path.display()))?;
                    bytes += piece.len() as u64;
                    counter.add(piece.len() as u64);
                }
                Ok(())
            });
            match failure {
                Some(failure) => Err(failure),
                None => Ok(written.map(|()| bytes)?),
            }
        });
        done.take(&pin, fetched, &progress)?;
    }
    drop(progress);
    forget(folder, &place)?;
    let (told, end) = done.end(&place.display().to_string());
    writeln!(io::stdout(), "{told}")?;
    end
}

fn open(list: &Path) -> Result<File> {
    File::open(list).context(format!("reading {}", list.display()))
}

/// Removes the archives that no list names.
fn forget(folder: &Path, place: &Path) -> Result<()> {
    let reading = || format!("reading {}", place.display());
    let mut unnamed: BTreeMap<Vec<u8>, Vec<PathBuf>> = BTreeMap::new();
    for entry in fs::read_dir(place).context(reading())? {
        let entry = entry.context(reading())?;
        // Whatever else somebody put there is not ours to remove.
        if let Some((cid, _)) = entry.file_name().to_str().and_then(archive_of) {
            unnamed.entry(cid.to_bytes()).or_default().push(entry.path());
        }
    }
    for list in Shelf::of(folder)?.all() {
        for pin in pins(open(&list)?) {
            unnamed.remove(&pin?.cid()?.to_bytes());
        }
    }
    for path in unnamed.into_values().flatten() {
        fs::remove_file(&path).context(format!("removing {}", path.display()))?;
    }
    Ok(())
}

/// Writes everything to standard output.
pub(super) fn into_stream(client: &Client) -> Outcome {
    if io::stdout().is_terminal() {
        let why = "standard output is a terminal: redirect it to a file or program, as in `pinfold backup --content \
            - | ssh nas 'cat >pins.tar'`";
        return Err(Failure::argument("writing the backup", here(why)));
    }
    let spool = |error: io::Error| Error::from_io("writing the pin list to a temporary file", &error);
    let mut list = BufWriter::new(tempfile::tempfile().map_err(spool)?);
    let mut answer = client.open(&Method::GET, backup::LIST)?;
    while let Some(line) = answer.next_line()? {
        list.write_all(&line).and_then(|()| list.write_all(b"\n")).map_err(spool)?;
    }
    let mut list = list.into_inner().map_err(|e| spool(e.into_error()))?;
    list.rewind().map_err(spool)?;

    let progress = Progress::start("copying", Unit::Bytes, 0);
    let counter = progress.counter();
    let mut out = tar::Builder::new(BufWriter::new(io::stdout().lock()));
    let mut done = Done::default();
    for pin in pins(&list) {
        let pin = pin?;
        let cid = pin.cid()?;
        let fetched = pin.open(client).and_then(|mut answer| {
            let (mut piece, mut number, mut bytes) = (Vec::new(), 0, 0);
            while let Some(more) = answer.next_piece()? {
                counter.add(more.len() as u64);
                bytes += more.len() as u64;
                if piece.len() + more.len() > PIECE {
                    number += 1;
                    append(&mut out, &file_name(&cid, Some(number)), &mut &piece[..], piece.len() as u64)?;
                    piece.clear();
                }
                piece.extend_from_slice(&more);
            }
            let name = file_name(&cid, Some(number + 1).filter(|_| number > 0));
            append(&mut out, &name, &mut &piece[..], piece.len() as u64)?;
            Ok(bytes)
        });
        done.take(&pin, fetched, &progress)?;
    }
    let length = list.stream_position().map_err(spool)?;
    list.rewind().map_err(spool)?;
    append(&mut out, &Shelf::name_of(ONLY), &mut list, length)?;
    out.into_inner()?.flush()?;
    drop(progress);
    let (told, end) = done.end("the archive");
    let _ = writeln!(io::stderr(), "{told}");
    end
}

/// Adds a file to a tar archive.
fn append(
    out: &mut tar::Builder<impl Write>,
    name: &str,
    content: &mut dyn Read,
    length: u64,
) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(length);
    header.set_mode(0o600);
    header.set_mtime(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
    let place = if archive_of(name).is_some() { format!("{FOLDER}/{name}") } else { name.to_owned() };
    out.append_data(&mut header, place, content)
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
