//! `restore`: files and pins of a `backup --content` back into a running cluster.
//!
//! Content first, the pins last: what is pinned is there. What the cluster has besides stays, and pins that it has stay as
//! they are, so that a restore that broke off is simply repeated. Pins whose content the backup lacks are made, too, because a
//! board may have it; they are named.

use super::archives::{archive_of, pins, FOLDER, MAX_NAMED};
use super::client::Query;
use super::ctl::Ctl;
use super::failure::{Failure, Outcome};
use super::form::Form;
use super::pinning::PinWords;
use super::progress::{Counter, Progress, Unit};
use super::{import, text};
use crate::advice::{here, quoted};
use crate::error::{Context as _, Error, Result};
use crate::state::transfer::Shelf;
use cid::Cid;
use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek, Write};
use std::iter::Peekable;
use std::path::{Path, PathBuf};

/// Standard input, as a folder's name.
const STDIN: &str = "-";
/// Longest answer to the upload of an archive: a line for its root.
const MAX_ANSWER: u64 = 1 << 20;

/// A file of a backup.
struct Member<'a> {
    name: String,
    content: Box<dyn Read + 'a>,
}

/// Runs `restore`.
///
/// # Errors
/// There is no backup, or one that was cut off; the API is gone; [`Failure::Found`] when something of it could not be taken.
pub fn run(ctl: &mut Ctl<'_>, from: &str) -> Outcome {
    let progress = Progress::start("restoring", Unit::Bytes, 0);
    let (counter, seen) = (progress.counter(), HashSet::new());
    let mut restored = Restored { ctl, counter, seen, refused: 0, list: None };
    let mut list = if from == STDIN {
        let mut archive = tar::Archive::new(BufReader::new(io::stdin().lock()));
        let members = archive.entries().context("reading standard input")?.map(|entry| {
            let entry = entry?;
            let name = entry.path()?.file_name().unwrap_or_default().to_string_lossy().into_owned();
            Ok(Member { name, content: Box::new(entry) })
        });
        restored.take(members)?;
        let (_, list) = restored.list.take().ok_or_else(|| {
            Error::invalid(
                "there is no list of pins at the end of standard input: it was cut off, or `backup --content -` did not write \
                 it; nothing is pinned",
            )
        })?;
        list
    } else {
        let (list, archives) = kept(Path::new(from))?;
        let files = archives.into_iter().map(|path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            Ok(Member { name, content: Box::new(File::open(path)?) })
        });
        restored.take(files)?;
        File::open(&list).context(format!("reading {}", list.display()))?
    };
    let Restored { ctl, seen, refused, .. } = restored;
    drop(progress);
    writeln!(io::stderr(), "the content of {} pins is back", seen.len() as u64 - refused)?;
    list.rewind()?;
    let (mut named, mut missing) = (0, 0);
    for pin in pins(&list) {
        let pin = pin?;
        named += 1;
        if !seen.contains(&pin.cid()?) {
            missing += 1;
            if missing <= MAX_NAMED {
                writeln!(io::stderr(), "not in the backup: {}", pin.label())?;
            }
        }
    }
    if missing > MAX_NAMED {
        writeln!(io::stderr(), "and {} more", missing - MAX_NAMED)?;
    }
    if named == 0 {
        writeln!(io::stderr(), "there is no pin in the backup")?;
        return Ok(());
    }
    list.rewind()?;
    let mut query = Query::default();
    PinWords::default().keep_the_rest(&mut query);
    import::send_file(ctl, &query, list, "the list of the backup")?;
    match refused + missing {
        0 => Ok(()),
        _ => Err(Failure::Found),
    }
}

/// The list that is meant, and the archives of what it names, pieces in their order.
fn kept(from: &Path) -> Result<(PathBuf, Vec<PathBuf>)> {
    let reading = |path: &Path| format!("reading {}", path.display());
    let about = fs::metadata(from).context(reading(from))?;
    let (folder, list) = if about.is_dir() {
        let newest = Shelf::of(from)?.newest();
        let none = || {
            Error::not_found(format!(
                "{} has no list of pins: name the folder that `backup --content` wrote, or one of its lists",
                from.display()
            ))
        };
        (from, newest.ok_or_else(none)?)
    } else {
        (from.parent().unwrap_or(Path::new("")), from.to_owned())
    };
    let mut named = HashSet::new();
    for pin in pins(File::open(&list).context(reading(&list))?) {
        named.insert(pin?.cid()?);
    }
    let place = folder.join(FOLDER);
    if !place.exists() {
        return Err(Error::not_found(here(format!(
            "the backup has lists of pins and no files; to pin what the list names and fetch it from other boards: `pinfold \
             pin import {}`",
            quoted(&list)
        ))));
    }
    let mut archives = Vec::new();
    for entry in fs::read_dir(&place).context(reading(&place))? {
        let path = entry.context(reading(&place))?.path();
        let archive = path.file_name().and_then(|name| archive_of(name.to_str()?));
        if archive.is_some_and(|(cid, _)| named.contains(&cid)) {
            archives.push(path);
        }
    }
    archives.sort_unstable();
    Ok((list, archives))
}

struct Restored<'c, 'o> {
    ctl: &'c mut Ctl<'o>,
    counter: Counter,
    /// What had an archive, also where that was refused.
    seen: HashSet<Cid>,
    refused: u64,
    /// The newest list so far, and its number.
    list: Option<(u64, File)>,
}

impl Restored<'_, '_> {
    fn take<'a>(&mut self, members: impl Iterator<Item = io::Result<Member<'a>>>) -> Outcome {
        let broken = |e: io::Error| Failure::Local(Error::from_io("reading the backup", &e));
        let mut members = members.peekable();
        while let Some(member) = members.next() {
            let mut member = member.map_err(broken)?;
            if let Some((cid, piece)) = archive_of(&member.name) {
                self.archive(&cid, piece, member, &mut members)?;
            } else if let Some(number) = Shelf::number_of(&member.name) {
                if self.list.as_ref().is_none_or(|(newest, _)| number > *newest) {
                    let mut list = tempfile::tempfile().map_err(broken)?;
                    io::copy(&mut member.content, &mut list).map_err(broken)?;
                    self.list = Some((number, list));
                }
            }
        }
        Ok(())
    }

    /// Sends one archive, of which `first` is the first piece.
    fn archive<'a>(
        &mut self,
        cid: &Cid,
        piece: Option<u32>,
        first: Member<'a>,
        members: &mut Peekable<impl Iterator<Item = io::Result<Member<'a>>>>,
    ) -> Outcome {
        self.seen.insert(*cid);
        let (mut form, upload) = Form::start(self.counter.clone())?;
        let client = self.ctl.client;
        let answer = std::thread::scope(|scope| {
            let sending = scope
                .spawn(move || client.upload("/add?format=car&no-pin=true", upload)?.read_whole(MAX_ANSWER));
            let written = write(&mut form, cid, piece, first, members);
            form.end(written);
            sending.join()
        });
        match answer.unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
            Ok(_) => {}
            Err(Failure::Api(body)) => {
                self.refused += 1;
                writeln!(io::stderr(), "not restored: {cid}: {}", text::plain(&body.message))?;
            }
            Err(failure) => return Err(failure),
        }
        Ok(())
    }
}

/// Writes an archive from its pieces; those behind a failure are passed over.
fn write<'a>(
    form: &mut Form,
    cid: &Cid,
    mut piece: Option<u32>,
    first: Member<'a>,
    members: &mut Peekable<impl Iterator<Item = io::Result<Member<'a>>>>,
) -> io::Result<()> {
    let mut written = form.part(format!("{cid}.car").as_bytes(), "application/vnd.ipld.car", None);
    let mut next = Some(Ok(first));
    while let Some(member) = next {
        let mut member = member?;
        written = written.and_then(|()| form.content(&mut member.content));
        piece = piece.map(|number| number + 1);
        next = members.next_if(|next| {
            let next = next.as_ref().ok().and_then(|member| archive_of(&member.name));
            piece.is_some() && next == Some((*cid, piece))
        });
    }
    written
}
