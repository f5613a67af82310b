//! Reads a backup of any release from a folder or a stream, for `restore` and `backup --verify`.

use super::list::List;
use super::manifest::{read_json, sha256, Content, Manifest, Part};
use super::pack::{is_pack, Pack};
use super::STANDARD_STREAM;
use crate::cli::archives::{archive_of, names_in, FOLDER};
use crate::cli::failure::Outcome;
use crate::cli::text::plain;
use cid::Cid;
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_cluster::backup::Secrets;
use pinfold_state::transfer::Shelf;
use pinfold_state::PinMode;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write as _};
use std::iter::Peekable;
use std::path::{Path, PathBuf};

/// A backup without its archives.
pub struct Saved {
    pub list: List,
    /// Releases before 0.12 wrote none.
    pub manifest: Option<Manifest>,
    pub entries: Option<File>,
    pub secrets: Option<Secrets>,
    /// A sentence for each of its files that cannot be used.
    pub problems: Vec<String>,
    /// Where its list is, if its folder has no archives at all.
    pub lone_list: Option<PathBuf>,
}

pub trait Visitor {
    /// Called once: before the archives, unless the list comes after them in a stream.
    fn begin(&mut self, saved: &Saved) -> Outcome;

    /// The CAR archive of one pin. One that cannot be read to its end looks cut off.
    fn archive(&mut self, list: Option<&List>, cid: Cid, archive: &mut dyn Read) -> Outcome;
}

/// Shows `visitor` the archives of the backup `from`: a folder, one of its lists, or standard input.
pub fn read(from: &str, visitor: &mut dyn Visitor) -> Outcome<Saved> {
    if from == STANDARD_STREAM {
        read_stream(visitor)
    } else {
        read_folder(Path::new(from), visitor)
    }
}

fn reading(path: &Path) -> String {
    format!("reading {}", path.display())
}

fn read_folder(from: &Path, visitor: &mut dyn Visitor) -> Outcome<Saved> {
    let (folder, list) = if fs::metadata(from).context(reading(from))?.is_dir() {
        let none = || {
            Error::not_found(format!(
                "{} has no list of pins: name the folder that `backup` wrote, or one of its lists",
                from.display()
            ))
        };
        (from, Shelf::of(from)?.newest().ok_or_else(none)?)
    } else {
        (from.parent().unwrap_or(Path::new("")), from.to_owned())
    };
    let number = list.file_name().and_then(|name| Shelf::number_of(name.to_str()?));
    let mut files = BTreeMap::from([(Part::List, File::open(&list).context(reading(&list))?)]);
    for (part, number) in
        [Part::Manifest, Part::Entries, Part::Secrets].into_iter().zip(number.iter().cycle())
    {
        let path = folder.join(part.name(*number));
        match File::open(&path) {
            Ok(file) => _ = files.insert(part, file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(Error::from_io(reading(&path), &error).into()),
        }
    }
    let mut saved = Saved::of(files, number.unwrap_or_default())?;
    let place = folder.join(FOLDER);
    let mut names = Vec::new();
    if place.exists() {
        names = names_in(&place)?;
    } else {
        saved.lone_list = Some(list);
    }
    visitor.begin(&saved)?;
    let is_wanted = |name: &String| archive_of(name).is_none_or(|(cid, _)| saved.list.mode(&cid).is_some());
    let members = names.into_iter().filter(is_wanted).map(|name| {
        let path = place.join(&name);
        let content: Box<dyn Read> = match File::open(&path) {
            Ok(file) => Box::new(file),
            Err(error) => {
                writeln!(io::stderr(), "{}", Error::from_io(reading(&path), &error))?;
                Box::new(io::empty())
            }
        };
        Ok(Member { name, content })
    });
    let mut members = members.peekable();
    while let Some(member) = members.next() {
        visit(member?, &mut members, Some(&saved.list), visitor)?;
    }
    Ok(saved)
}

fn read_stream(visitor: &mut dyn Visitor) -> Outcome<Saved> {
    let broken = |error: io::Error| Error::from_io("reading the backup", &error);
    let mut archive = tar::Archive::new(BufReader::new(io::stdin().lock()));
    let members = archive.entries().map_err(broken)?.map(|entry| {
        let entry = entry?;
        let name = entry.path()?.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Member { name, content: Box::new(entry) })
    });
    let mut members = members.peekable();
    let mut parts = Parts::default();
    let mut saved = None;
    while let Some(member) = members.next() {
        let mut member = member.map_err(broken)?;
        if let Some((part, number)) = Part::of(&member.name) {
            parts.take(part, number, &mut member.content).map_err(broken)?;
            continue;
        }
        if saved.is_none() && parts.is_complete_stream() {
            visitor.begin(saved.insert(parts.saved()?))?;
        }
        visit(member, &mut members, saved.as_ref().map(|saved| &saved.list), visitor)?;
    }
    let has_begun = saved.take().is_some();
    let saved = parts.saved()?;
    if saved
        .manifest
        .as_ref()
        .is_some_and(|manifest| manifest.streamed && manifest.content == Content::Unfinished)
    {
        return Err(Error::invalid("standard input was cut off: try again with the whole backup").into());
    }
    if !has_begun {
        visitor.begin(&saved)?;
    }
    Ok(saved)
}

/// The files of the newest backup in a stream so far.
#[derive(Default)]
struct Parts {
    number: u64,
    files: BTreeMap<Part, File>,
}

impl Parts {
    fn take(&mut self, part: Part, number: u64, content: &mut dyn Read) -> io::Result<()> {
        if number > self.number {
            *self = Parts { number, files: BTreeMap::new() };
        }
        if number == self.number {
            let mut file = tempfile::tempfile()?;
            io::copy(content, &mut file)?;
            self.files.insert(part, file);
        }
        Ok(())
    }

    /// Whether no other list can follow. Somebody's own tar of a folder has its files in any order.
    fn is_complete_stream(&self) -> bool {
        let manifest = self.files.get(&Part::Manifest).and_then(|file| Manifest::read(file).ok());
        manifest.is_some_and(|manifest| {
            manifest.streamed && manifest.sha256.keys().all(|part| self.files.contains_key(part))
        })
    }

    fn saved(&self) -> Result<Saved> {
        let files = self.files.iter().map(|(part, file)| Ok((*part, file.try_clone()?)));
        Saved::of(files.collect::<io::Result<_>>().context("reading the backup")?, self.number)
    }
}

impl Saved {
    fn of(mut files: BTreeMap<Part, File>, number: u64) -> Result<Saved> {
        let mut problems = Vec::new();
        let manifest = match files.remove(&Part::Manifest).map(|file| Manifest::read(&file)) {
            Some(Ok(manifest)) => Some(manifest),
            Some(Err(error)) if error.kind() == Kind::Version => return Err(error),
            Some(Err(error)) => {
                problems.push(format!("{} is damaged: {error}", Part::Manifest.name(number)));
                None
            }
            None => {
                let has_others = files.keys().any(|part| *part != Part::List);
                problems.extend(has_others.then(|| format!("{} is missing", Part::Manifest.name(number))));
                None
            }
        };
        let list = files.remove(&Part::List).ok_or_else(|| {
            Error::invalid(
                "there is no list of pins on standard input: it was cut off, or `backup` did not write it",
            )
        })?;
        let mut checked = BTreeMap::new();
        for (part, expected) in manifest.iter().flat_map(|manifest| &manifest.sha256) {
            let name = part.name(number);
            let is_whole =
                |file: &File| sha256(file).map(|sum| sum == *expected).context(format!("reading {name}"));
            match files.remove(part) {
                _ if *part == Part::List && is_whole(&list)? => {}
                _ if *part == Part::List => {
                    return Err(Error::corrupt(format!(
                        "{name} is damaged or was edited: name an older list, or copy it to another name to use it anyway"
                    )));
                }
                Some(file) if is_whole(&file)? => _ = checked.insert(*part, file),
                Some(_) => problems.push(format!("{name} is damaged: it does not have its checksum")),
                None => problems.push(format!("{name} is missing")),
            }
        }
        Ok(Saved {
            list: List::read(list)?,
            manifest,
            entries: checked.remove(&Part::Entries),
            secrets: checked.get(&Part::Secrets).map(read_json).transpose()?,
            problems,
            lone_list: None,
        })
    }

    /// Whether every pin should have an archive.
    pub fn has_content(&self) -> bool {
        self.manifest.as_ref().map_or(self.lone_list.is_none(), |manifest| manifest.content != Content::None)
    }
}

/// A file of a backup.
struct Member<'a> {
    name: String,
    content: Box<dyn Read + 'a>,
}

fn visit<'a>(
    mut member: Member<'a>,
    rest: &mut Peekable<impl Iterator<Item = io::Result<Member<'a>>>>,
    list: Option<&List>,
    visitor: &mut dyn Visitor,
) -> Outcome {
    let is_wanted = |cid: &Cid, has: PinMode| {
        list.is_none_or(|list| {
            list.mode(cid).is_some_and(|wanted| has == PinMode::Recursive || has == wanted)
        })
    };
    if let Some((cid, piece)) = archive_of(&member.name) {
        // Later pieces are read with the first.
        if piece.is_none_or(|piece| piece == 1) && is_wanted(&cid, PinMode::Recursive) {
            visitor.archive(list, cid, &mut Pieces { cid, piece, current: Some(member), rest })?;
        }
    } else if is_pack(&member.name) {
        let pack = match Pack::read(&mut member.content) {
            Ok(pack) => pack,
            Err(error) if error.kind() == Kind::Version => return Err(error.into()),
            // Its pins are named as missing.
            Err(error) => return Ok(writeln!(io::stderr(), "{} is damaged: {error}", plain(&member.name))?),
        };
        for pin in pack.pins.iter().filter(|pin| is_wanted(&pin.cid, pin.mode)) {
            visitor.archive(list, pin.cid, &mut &pin.archive()[..])?;
        }
    }
    Ok(())
}

/// An archive, put together from its numbered pieces.
struct Pieces<'a, 'r, I: Iterator<Item = io::Result<Member<'a>>>> {
    cid: Cid,
    piece: Option<u32>,
    current: Option<Member<'a>>,
    rest: &'r mut Peekable<I>,
}

impl<'a, I: Iterator<Item = io::Result<Member<'a>>>> Read for Pieces<'a, '_, I> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = self.current.as_mut().filter(|_| !buffer.is_empty()) {
            match member.content.read(buffer) {
                Ok(0) => {}
                Ok(read) => return Ok(read),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                // One unreadable archive must not cost the others.
                Err(error) => {
                    writeln!(io::stderr(), "{}", Error::from_io(format!("reading {}", member.name), &error))?;
                    self.piece = None;
                }
            }
            self.piece = self.piece.map(|number| number.saturating_add(1));
            let wanted = self.piece.map(|number| (self.cid, Some(number)));
            let is_next = |next: &io::Result<Member<'a>>| {
                wanted.is_some() && next.as_ref().is_ok_and(|next| archive_of(&next.name) == wanted)
            };
            self.current = self.rest.next_if(is_next).and_then(io::Result::ok);
        }
        Ok(0)
    }
}
