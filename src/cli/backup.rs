//! `backup`: the pin list of a running peer as one more file, and the oldest files away.
//!
//! `state export` needs the peer stopped, because it opens its data. This asks the API instead, so that a timer can do
//! it every day. A file is there as a whole or not at all; it has the lines of `state export`, so that `state import`
//! and `pin import` both take it back.
//!
//! It must never push good backups out. A list like that of the newest file makes no new one; an empty list makes none
//! where there are backups, for it is more likely a board that lost its data than a list that somebody emptied; and
//! what would fill the disk is given up before it does.

use super::archives;
use super::client::Client;
use super::commands::{self, Parsed};
use super::failure::{Failure, Outcome};
use super::service;
use crate::advice::here;
use crate::config::{Face, Folder};
use crate::error::{Context as _, Error, Result};
use crate::state::transfer::Shelf;
use hyper::Method;
use serde::Deserialize;
use std::cell::RefCell;
use std::fs::File;
use std::io::{BufReader, IsTerminal as _, Read, Seek, Write};
use std::path::{Path, PathBuf};

/// The pins with the file tree. Older boards ignore the option.
pub(super) const LIST: &str = "/allocations?tree=true";
/// Backups that are kept, unless --keep says otherwise.
const KEEP: usize = 14;
/// Standard output, as a folder's name.
const STDOUT: &str = "-";
/// Where they are, in the folder of the peer: beside those of clean stops, which have numbers of their own.
const PLACE: &str = "backups/daily";
/// Free space that a backup leaves: twice of what the peer itself needs in order to take new pins.
const RESERVE: u64 = 128 << 20;
/// On a small file system the reserve is this part of it at most.
const LARGEST_PART: u64 = 10;
/// After so many bytes the free space is measured again.
const MEASURE: u64 = 1 << 20;
/// Bytes that are compared at once.
const PIECE: usize = 64 << 10;

/// What must be in a line for it to be a pin.
#[derive(Deserialize)]
struct Line {
    cid: String,
}

/// Writes into the folder of a service as its owner, when root asks for it; `None` when that is not so.
pub fn on_behalf(config: Option<&str>, command: &Parsed) -> Option<Outcome> {
    match command {
        Parsed::Backup(commands::Backup { folder: None, .. }) => {
            let folder = Folder::find(config.map(Path::new), Face::Pinfold).ok()?;
            service::on_behalf(&folder, command)
        }
        _ => None,
    }
}

fn is_witness(client: &Client) -> bool {
    client.call(&Method::GET, "/id").is_ok_and(|id| id.is_some_and(|id| id["role"] == "witness"))
}

/// Runs `backup`.
///
/// # Errors
/// The API does not answer, or the folder cannot be written; older backups then stay as they are.
pub fn run(client: &Client, config: Option<&str>, args: &commands::Backup) -> Outcome {
    if !client.is_this_machine()
        && client
            .call(&Method::GET, "/session")
            .is_ok_and(|who| who.is_some_and(|who| who["login_required"] == true))
    {
        eprintln!(
            "Other users' private folders are left out: only a backup on a board itself has everything."
        );
    }
    match args.folder.as_deref() {
        Some(STDOUT) if args.content => return archives::into_stream(client),
        None if args.content => {
            let why = "--content saves the files themselves: name a FOLDER on another disk, or - for standard output";
            return Err(Failure::argument("parsing flags", why));
        }
        _ => {}
    }
    let keep = args.keep.unwrap_or(KEEP);
    if keep == 0 {
        return Err(Failure::argument("parsing flags", "--keep 0 would keep no backups: use at least 1"));
    }
    let dir = match &args.folder {
        Some(folder) => PathBuf::from(folder),
        None => Folder::find(config.map(Path::new), Face::Pinfold)?.path().join(PLACE),
    };
    // Asked before anything is made on disk.
    let answer = match client.open(&Method::GET, LIST) {
        // The packages start a daily backup on every board.
        Err(Failure::Api(_)) if args.folder.is_none() && is_witness(client) => {
            return Ok(writeln!(
                std::io::stderr(),
                "this peer is a witness: the other boards back up the pins"
            )?);
        }
        answer => RefCell::new(answer?),
    };
    let shelf = Shelf::of(&dir)?;
    let newest = shelf.newest();
    let (failure, mut pins, mut why_not) = (RefCell::new(None), 0_u64, None);
    let written = shelf.add(keep, |out| {
        let mut sink = Sink { out, dir: &dir, room: Room::on(&dir), same: Same::to(newest.as_deref()) };
        let mut last = String::new();
        loop {
            let line = answer.borrow_mut().next_line().map_err(|e| {
                *failure.borrow_mut() = Some(e);
                stopped()
            })?;
            let Some(line) = line else { break };
            let Line { cid } = serde_json::from_slice(&line).map_err(|e| {
                Error::unavailable(format!("invalid line in the answer to GET /allocations: {e}"))
            })?;
            sink.line(&line)?;
            // The last pin is repeated if the tree needs more lines.
            pins += u64::from(cid != last);
            last = cid;
        }
        why_not = match &newest {
            Some(newest) if pins == 0 && !is_empty(newest) => {
                Some("the peer has no pins, and an empty backup does not replace existing ones")
            }
            Some(_) if sink.same.is_the_same() => Some("nothing has changed since then"),
            _ => None,
        };
        match why_not {
            Some(_) => Err(stopped()),
            None => Ok(()),
        }
    });
    let mut out = std::io::stdout();
    match (written, failure.into_inner(), why_not, newest) {
        (Ok(path), ..) => writeln!(out, "saved {pins} pins to {}", path.display())?,
        (Err(_), Some(failure), ..) => return Err(failure),
        (Err(_), None, Some(why), Some(newest)) => {
            writeln!(out, "{} remains the newest backup: {why}", newest.display())?
        }
        (Err(error), ..) => return Err(error.into()),
    }
    out.flush()?;
    if args.content {
        return archives::into_folder(client, &dir);
    }
    if std::io::stderr().is_terminal() {
        eprintln!(
            "{}",
            here("This is only the list; `pinfold backup --content FOLDER` saves the files too.")
        );
    }
    Ok(())
}

/// Ends the writing of a file; the reason is elsewhere.
pub(super) fn stopped() -> Error {
    Error::new(crate::Kind::Cancelled, "the backup was cancelled")
}

fn is_empty(path: &Path) -> bool {
    path.metadata().is_ok_and(|about| about.len() == 0)
}

/// Where lines go.
struct Sink<'a> {
    out: &'a mut dyn Write,
    dir: &'a Path,
    room: Room<'a>,
    same: Same,
}

impl Sink<'_> {
    fn line(&mut self, line: &[u8]) -> Result<()> {
        self.room.take(line.len())?;
        for part in [line, b"\n"] {
            self.same.compare(part);
            self.out.write_all(part).context(format!("writing a backup to {}", self.dir.display()))?;
        }
        Ok(())
    }
}

/// The room on the disk that a backup leaves to others.
pub(super) struct Room<'a> {
    dir: &'a Path,
    unmeasured: u64,
}

impl Room<'_> {
    pub(super) fn on(dir: &Path) -> Room<'_> {
        Room { dir, unmeasured: MEASURE }
    }

    /// Refuses to go on with so many bytes more when the disk would be full soon.
    pub(super) fn take(&mut self, bytes: usize) -> Result<()> {
        self.unmeasured += bytes as u64;
        if self.unmeasured < MEASURE {
            return Ok(());
        }
        self.unmeasured = 0;
        // What cannot be measured is found out by writing.
        let Ok(stat) = rustix::fs::statvfs(self.dir) else { return Ok(()) };
        let (free, all) =
            (stat.f_bavail.saturating_mul(stat.f_frsize), stat.f_blocks.saturating_mul(stat.f_frsize));
        if free >= RESERVE.min(all / LARGEST_PART) {
            return Ok(());
        }
        Err(Error::full(format!(
            "only {} MiB are free at {}, and the peer needs them: free some space, or name a folder on another disk",
            free >> 20,
            self.dir.display()
        )))
    }
}

/// Compares what is written with a file, as it is written.
struct Same {
    /// `None`: there is none, or it is different already.
    other: Option<BufReader<File>>,
}

impl Same {
    fn to(path: Option<&Path>) -> Same {
        Same {
            other: path
                .and_then(|path| File::open(path).ok())
                .map(|file| BufReader::with_capacity(PIECE, file)),
        }
    }

    fn compare(&mut self, bytes: &[u8]) {
        let Some(other) = &mut self.other else { return };
        let mut theirs = vec![0; bytes.len()];
        if other.read_exact(&mut theirs).is_err() || theirs != bytes {
            self.other = None;
        }
    }

    /// Whether all that was written is all of the file.
    fn is_the_same(&mut self) -> bool {
        self.other.as_mut().is_some_and(|other| {
            let at = other.stream_position().ok();
            at.is_some() && at == other.get_ref().metadata().ok().map(|about| about.len())
        })
    }
}
