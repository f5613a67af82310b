//! Unpacks a tar stream from a peer, which is not trusted: names must be relative and without `..`, and
//! nothing is written through a link of the stream's own making (links are made last).
//!
//! An entry of a folder that the peer cannot read, or the file system cannot hold, is recorded and left out.

use super::attributes::{FileAttributes, PaxRecords};
use cid::Cid;
use pinfold_base::log::plain;
use pinfold_base::lookup::hint;
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

/// Maximum number of symbolic links in one download. They are held in memory until the end.
const MAX_LINKS: usize = 100_000;
/// Longest name or target of a link, in bytes.
const MAX_NAME: usize = 64 << 10;
/// Bytes copied at a time.
const BUFFER: usize = 64 << 10;

/// Paths are relative to the root of the archive.
#[derive(Debug, Default)]
pub(super) struct UnpackSummary {
    pub(super) files: u64,
    pub(super) bytes: u64,
    /// Folders get their attributes last, because adding entries changes their time and needs write
    /// permission.
    pub(super) folders: Vec<(PathBuf, FileAttributes)>,
    pub(super) omitted: Vec<OmittedFile>,
    pub(super) unsaved: Vec<UnsavedEntry>,
}

#[derive(Debug)]
pub(super) struct UnsavedEntry {
    pub(super) path: PathBuf,
    pub(super) reason: String,
}

impl UnpackSummary {
    /// Records an error that affects only the entry at `path`, and returns any other, such as a full disk.
    pub(super) fn leave_out(&mut self, path: &Path, error: io::Error) -> io::Result<()> {
        let reason = match Errno::from_io_error(&error).filter(|_| !path.as_os_str().is_empty()) {
            Some(Errno::EXIST) => "another entry has the same name on this file system",
            // FAT and exFAT drivers differ in how they refuse a character.
            Some(Errno::INVAL | Errno::ILSEQ | Errno::NOENT) => "this file system does not allow its name",
            Some(Errno::NAMETOOLONG) => "its name or path is too long for this file system",
            Some(Errno::FBIG) => "it is too large for this file system",
            Some(Errno::PERM | Errno::OPNOTSUPP | Errno::NOSYS) => {
                "this file system cannot hold an entry of its kind"
            }
            _ => return Err(error),
        };
        self.unsaved.push(UnsavedEntry { path: path.to_owned(), reason: reason.into() });
        Ok(())
    }
}

/// A file whose content the peer has left out. It is unpacked as an empty one.
#[derive(Debug)]
pub(super) struct OmittedFile {
    pub(super) path: PathBuf,
    pub(super) cid: Cid,
    pub(super) size: u64,
    pub(super) attributes: FileAttributes,
}

/// Unlike `join`, it adds no slash for an empty path: the root may be a file.
pub(super) fn under(root: &Path, path: &Path) -> PathBuf {
    root.components().chain(path.components()).collect()
}

/// Unpacks a tar stream with one root, a file or a folder, as `place`.
pub(super) fn unpack(reader: &mut dyn Read, place: &Path) -> io::Result<UnpackSummary> {
    let mut archive = tar::Archive::new(reader);
    let mut summary = UnpackSummary::default();
    let mut root: Option<Vec<u8>> = None;
    let mut links: Vec<(PathBuf, PathBuf, FileAttributes)> = Vec::new();
    let mut buffer = vec![0u8; BUFFER];
    let mut refused_folders: BTreeSet<PathBuf> = BTreeSet::new();
    // The path and size of the previous entry, if it was a file that was written.
    let mut last_file: Option<(PathBuf, u64)> = None;
    // Names that do not fit a header come in entries of their own. They are read here, with a limit,
    // because the library would read them whole, whatever their size.
    let (mut long_name, mut long_target) = (None, None);
    let mut pax = PaxRecords::default();
    for entry in archive.entries()?.raw(true) {
        let mut entry = entry?;
        match entry.header().entry_type() {
            tar::EntryType::GNULongName => {
                long_name = Some(long(&mut entry)?);
                continue;
            }
            tar::EntryType::GNULongLink => {
                long_target = Some(long(&mut entry)?);
                continue;
            }
            tar::EntryType::XHeader => {
                pax = PaxRecords::parse(&long(&mut entry)?);
                continue;
            }
            _ => {}
        }
        let name = long_name.take().unwrap_or_else(|| entry.path_bytes().into_owned());
        let target = long_target.take();
        let (first, below) = inside(&name)?;
        if *root.get_or_insert_with(|| first.clone()) != first {
            return Err(bad(&name, "it is outside of what was requested"));
        }
        let path = under(place, &below);
        let pax = std::mem::take(&mut pax);
        let attributes = FileAttributes::of(entry.header(), &pax);
        let previous = last_file.take();
        if below.ancestors().any(|above| refused_folders.contains(above)) {
            continue;
        }
        if let Some(reason) = pax.lost {
            if let Some((_, size)) = previous.filter(|(previous, _)| *previous == below) {
                fs::remove_file(&path)?;
                (summary.files, summary.bytes) = (summary.files - 1, summary.bytes - size);
                summary.omitted.pop_if(|file| file.path == below);
            }
            summary.unsaved.push(UnsavedEntry { path: below, reason });
            continue;
        }
        match entry.header().entry_type() {
            tar::EntryType::Directory => match make_parent(place, &below).and_then(|()| make_folder(&path)) {
                Ok(()) => summary.folders.push((below, attributes)),
                Err(error) => {
                    summary.leave_out(&below, error)?;
                    refused_folders.insert(below);
                }
            },
            tar::EntryType::Regular | tar::EntryType::Continuous => {
                match make_parent(place, &below).and_then(|()| write_file(&path, &mut entry, &mut buffer)) {
                    Ok(size) => {
                        attributes.apply(&path)?;
                        let omitted =
                            |(cid, size)| OmittedFile { path: below.clone(), cid, size, attributes };
                        summary.omitted.extend(pax.cid.zip(pax.omitted).map(omitted));
                        (summary.files, summary.bytes) = (summary.files + 1, summary.bytes + size);
                        last_file = Some((below, size));
                    }
                    Err(error) => summary.leave_out(&below, error)?,
                }
            }
            tar::EntryType::Symlink => {
                let target = target
                    .or_else(|| entry.link_name_bytes().map(|t| t.into_owned()))
                    .ok_or_else(|| bad(&name, "a link without a target"))?;
                if links.len() >= MAX_LINKS {
                    return Err(bad(&name, "too many symbolic links"));
                }
                links.push((below, PathBuf::from(OsStr::from_bytes(&target)), attributes));
            }
            // Other entry types do not exist in IPFS, or are headers that peers never send.
            _ => return Err(bad(&name, "neither a file nor a folder nor a symbolic link")),
        }
    }
    // A link below a link would be made wherever that one points to.
    let all: BTreeSet<&Path> = links.iter().map(|(path, ..)| path.as_path()).collect();
    if let Some(path) = all.iter().find(|path| path.ancestors().skip(1).any(|above| all.contains(above))) {
        return Err(bad(path.as_os_str().as_bytes(), "it is below a symbolic link"));
    }
    // Create all parent folders first: on a case-insensitive file system, one could otherwise resolve to a
    // link.
    let parents = Vec::from_iter(links.iter().map(|(below, ..)| make_parent(place, below)));
    for ((below, target, attributes), parent) in links.into_iter().zip(parents) {
        let path = under(place, &below);
        match parent.and_then(|()| std::os::unix::fs::symlink(target, &path)) {
            Ok(()) => attributes.apply_time(&path)?,
            Err(error) => summary.leave_out(&below, error)?,
        }
    }
    if fs::symlink_metadata(place).is_err() {
        return Err(io::Error::other("the peer sent nothing"));
    }
    Ok(summary)
}

/// A name that did not fit a header.
fn long(entry: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut name = Vec::new();
    entry.take(MAX_NAME as u64 + 1).read_to_end(&mut name)?;
    if name.len() > MAX_NAME {
        return Err(io::Error::other(format!("the peer sent a name longer than {MAX_NAME} bytes")));
    }
    let end = name.iter().position(|b| *b == 0).unwrap_or(name.len());
    name.truncate(end);
    Ok(name)
}

/// Makes the folders above an entry. None of them can be a link: links are made last.
fn make_parent(place: &Path, below: &Path) -> io::Result<()> {
    below.parent().map_or(Ok(()), |parent| fs::create_dir_all(under(place, parent)))
}

/// The folder may have been made already for an entry in it, but must not be another whose name differs in
/// case.
fn make_folder(path: &Path) -> io::Result<()> {
    let has_this_name = |entry: fs::DirEntry| Some(entry.file_name().as_os_str()) == path.file_name();
    let is_listed =
        |parent: &Path| parent.read_dir().is_ok_and(|entries| entries.flatten().any(has_this_name));
    match fs::create_dir(path) {
        Err(_) if hint::is_dir(path) && path.parent().is_some_and(is_listed) => Ok(()),
        made => made,
    }
}

/// Writes a file and returns its size. A file too large for the file system is removed; an interrupted one is
/// kept for resuming.
fn write_file(path: &Path, content: &mut impl Read, buffer: &mut [u8]) -> io::Result<u64> {
    let mut file = fs::OpenOptions::new().write(true).create_new(true).open(path)?;
    let mut size = 0;
    while let count @ 1.. = content.read(buffer)? {
        file.write_all(&buffer[..count]).inspect_err(|error| {
            if error.kind() == io::ErrorKind::FileTooLarge {
                let _ = fs::remove_file(path);
            }
        })?;
        size += count as u64;
    }
    Ok(size)
}

/// The first part of a name in the stream, and the rest; only plain parts are allowed.
fn inside(name: &[u8]) -> io::Result<(Vec<u8>, PathBuf)> {
    let path = Path::new(OsStr::from_bytes(name));
    let mut parts = Vec::new();
    for part in path.components() {
        match part {
            Component::Normal(part) => parts.push(part),
            Component::CurDir => {}
            _ => return Err(bad(name, "the name would lead outside")),
        }
    }
    let Some((first, rest)) = parts.split_first() else {
        return Err(bad(name, "an empty name"));
    };
    Ok((first.as_bytes().to_vec(), rest.iter().collect()))
}

fn bad(name: &[u8], why: &str) -> io::Error {
    let name = String::from_utf8_lossy(name);
    io::Error::other(format!("refused the name \"{}\" sent by the peer: {why}", plain(&name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;
    use std::time::{Duration, UNIX_EPOCH};

    fn tar_of(entries: &[(&str, tar::EntryType, &str)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (name, kind, content) in entries {
            let mut header = tar::Header::new_ustar();
            // Written by hand: the library refuses the names that are tested here.
            header.as_mut_bytes()[..name.len()].copy_from_slice(name.as_bytes());
            header.set_entry_type(*kind);
            header.set_mode(0o644);
            let body = if *kind == tar::EntryType::Symlink {
                header.as_mut_bytes()[157..157 + content.len()].copy_from_slice(content.as_bytes());
                ""
            } else {
                content
            };
            header.set_size(body.len() as u64);
            header.set_cksum();
            builder.append(&header, body.as_bytes()).expect("append");
        }
        builder.into_inner().expect("tar")
    }

    use tar::EntryType::{Char, Directory, Regular, Symlink};

    #[test]
    fn a_folder_is_unpacked_as_it_was() {
        let dir = tempfile::tempdir().expect("dir");
        let place = dir.path().join("out");
        let tar = tar_of(&[
            ("root", Directory, ""),
            ("root/link", Symlink, "a.txt"),
            ("root/a.txt", Regular, "hello"),
            ("root/sub/b", Regular, "b"),
            ("root/empty", Directory, ""),
        ]);
        let summary = unpack(&mut tar.as_slice(), &place).expect("unpack");
        assert_eq!((summary.files, summary.bytes), (2, 6));
        assert_eq!(fs::read(place.join("link")).expect("through the link"), b"hello");
        assert_eq!(fs::read(place.join("sub/b")).expect("sub"), b"b");
        assert!(place.join("empty").is_dir());
    }

    #[test]
    fn mode_and_time_are_given_back_where_they_were_kept() {
        let mut builder = tar::Builder::new(Vec::new());
        let mut entry = |name: &str, kind, mode, time| {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(kind);
            header.set_mode(mode);
            header.set_mtime(time);
            header.set_size(0);
            builder.append_data(&mut header, name, io::empty()).expect("an entry");
        };
        entry("root", Directory, 0o555, 1_000_000_000);
        entry("root/tool", Regular, 0o4755, 0);
        entry("root/plain", Regular, 0o644, 1_100_000_000);
        let tar = builder.into_inner().expect("an archive");
        let dir = tempfile::tempdir().expect("dir");
        let place = dir.path().join("out");
        unpack(&mut tar.as_slice(), &place).expect("unpack").folders[0].1.apply(&place).expect("applied");
        let meta = |path: &Path| fs::metadata(path).expect("there");
        assert_eq!(meta(&place).permissions().mode() & 0o7777, 0o755, "still to be removed by its owner");
        assert_eq!(meta(&place).modified().expect("a time"), UNIX_EPOCH + Duration::from_secs(1_000_000_000));
        assert_eq!(meta(&place.join("tool")).permissions().mode() & 0o7777, 0o755, "without set-user-id");
        let time = meta(&place.join("plain")).modified().expect("a time");
        assert_eq!(time, UNIX_EPOCH + Duration::from_secs(1_100_000_000));
    }

    #[test]
    fn no_link_is_made_through_another_one() {
        let dir = tempfile::tempdir().expect("dir");
        let place = dir.path().join("in").join("out");
        fs::create_dir(dir.path().join("in")).expect("a folder");
        for entries in [
            [("root", Symlink, "../"), ("root/a", Symlink, "b")],
            [("root/a/b", Symlink, "c"), ("root/a", Symlink, "../../..")],
        ] {
            let refused = unpack(&mut tar_of(&entries).as_slice(), &place).expect_err("refused");
            assert!(refused.to_string().contains("below a symbolic link"), "{refused}");
            let _ = fs::remove_dir_all(&place);
            assert_eq!(fs::read_dir(dir.path()).expect("listed").count(), 1, "nothing outside");
            assert_eq!(fs::read_dir(dir.path().join("in")).expect("listed").count(), 0);
        }
    }

    #[test]
    fn a_single_file_takes_the_place_itself() {
        let dir = tempfile::tempdir().expect("dir");
        let place = dir.path().join("f");
        unpack(&mut tar_of(&[("QmX", Regular, "x")]).as_slice(), &place).expect("unpack");
        assert_eq!(fs::read(&place).expect("file"), b"x");
    }

    #[test]
    fn long_names_are_read_up_to_a_limit() {
        use tar::EntryType::{GNULongLink, GNULongName};
        let dir = tempfile::tempdir().expect("dir");
        let name = format!("root/{}", "n".repeat(150));
        let target = "t".repeat(150);
        let tar = tar_of(&[
            ("././@LongLink", GNULongName, &format!("{name}\0")),
            ("root/cut", Regular, "x"),
            ("././@LongLink", GNULongLink, &target),
            ("root/l", Symlink, "cut"),
            ("root/m", Symlink, "short"),
        ]);
        let place = dir.path().join("a");
        unpack(&mut tar.as_slice(), &place).expect("unpack");
        assert_eq!(fs::read(place.join("n".repeat(150))).expect("file"), b"x");
        assert_eq!(fs::read_link(place.join("l")).expect("link"), PathBuf::from(&target));
        assert_eq!(fs::read_link(place.join("m")).expect("link"), PathBuf::from("short"));
        let tar =
            tar_of(&[("././@LongLink", GNULongName, &"n".repeat(MAX_NAME + 1)), ("root", Regular, "x")]);
        assert!(unpack(&mut tar.as_slice(), &dir.path().join("b")).is_err());
    }

    #[test]
    fn an_entry_that_cannot_be_written_costs_only_itself() {
        let dir = tempfile::tempdir().expect("dir");
        let (place, long) = (dir.path().join("out"), format!("root/{}", "n".repeat(300)));
        let tar = tar_of(&[
            ("root/a", Regular, "x"),
            ("root/a", Regular, "y"),
            ("root/l", Symlink, ".."),
            ("root/l/evil", Regular, "x"),
            ("././@LongLink", tar::EntryType::GNULongName, &long),
            ("root/cut", Directory, ""),
            ("././@LongLink", tar::EntryType::GNULongName, &format!("{long}/inside")),
            ("root/cut", Regular, "x"),
            ("root/z", Regular, "z"),
        ]);
        let summary = unpack(&mut tar.as_slice(), &place).expect("unpack");
        let unsaved = Vec::from_iter(summary.unsaved.iter().map(|entry| entry.path.to_str().expect("UTF-8")));
        assert_eq!((summary.files, unsaved), (3, vec!["a", &long[5..], "l"]));
        assert_eq!(["a", "z"].map(|name| fs::read(place.join(name)).expect(name)), [b"x", b"z"]);
        assert!(!place.join("l").is_symlink() && !dir.path().join("evil").exists());
    }

    #[test]
    fn a_file_that_turns_out_to_be_lost_is_removed() {
        let dir = tempfile::tempdir().expect("dir");
        let lost = ("././@PaxHeader", tar::EntryType::XHeader, "21 PINFOLD.lost=gone\n");
        let (padded, marker) = (("root/a", Regular, "x\0\0"), ("root/a", Regular, ""));
        let tar = tar_of(&[padded, lost, marker, ("root/b", Regular, "b"), lost, ("root/c", Regular, "")]);
        let summary = unpack(&mut tar.as_slice(), &dir.path().join("out")).expect("unpack");
        let unsaved = Vec::from_iter(
            summary.unsaved.iter().map(|entry| format!("{} {}", entry.path.display(), entry.reason)),
        );
        assert_eq!((summary.files, summary.bytes, unsaved.join(", ")), (1, 1, "a gone, c gone".into()));
        assert_eq!(fs::read_dir(dir.path().join("out")).expect("listed").count(), 1);
    }

    #[test]
    fn nothing_leaves_the_destination() {
        for entries in [
            &[("../evil", Regular, "x")][..],
            &[("root/../../evil", Regular, "x")],
            &[("/evil", Regular, "x")],
            &[("root/a", Regular, "x"), ("other/a", Regular, "x")],
            &[("root/d", Char, "")],
            &[],
        ] {
            let dir = tempfile::tempdir().expect("dir");
            let place = dir.path().join("in/out");
            fs::create_dir_all(dir.path().join("in")).expect("in");
            assert!(unpack(&mut tar_of(entries).as_slice(), &place).is_err(), "{entries:?}");
            assert!(!dir.path().join("in/evil").exists() && !dir.path().join("evil").exists(), "{entries:?}");
        }
    }
}
