//! `get --resume`. The peer sends an archive without the content of larger files, and each of those is then skipped, continued
//! or fetched. Bytes that were here already count only if the whole file has its CID.

use super::staging::{is_folder, merge, overwrite, remove, StagingFolder};
use super::unpack::{under, OmittedFile, UnpackSummary};
use super::Download;
use crate::cli::client::stream::BodyReader;
use crate::cli::hashing::cid_of;
use crate::cli::preflight::shown;
use crate::cli::progress::Progress;
use pinfold_base::input::percent;
use pinfold_ipfs::unixfs::ImportSettings;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// Sending a file of up to this many bytes again is cheaper than a request for each one that is missing.
pub(super) const SMALL: u64 = 16 << 10;

/// A local file, compared with a downloaded one.
#[derive(PartialEq)]
enum Comparison {
    Identical,
    /// It is missing, or has only the beginning.
    Incomplete,
    Different,
}

fn compare(new: &Path, local: &Path) -> io::Result<Comparison> {
    let Ok(here) = fs::symlink_metadata(local) else { return Ok(Comparison::Incomplete) };
    let there = fs::symlink_metadata(new)?;
    if here.is_symlink() && there.is_symlink() && fs::read_link(new)? == fs::read_link(local)? {
        return Ok(Comparison::Identical);
    }
    if !here.is_file() || !there.is_file() || here.len() > there.len() {
        return Ok(Comparison::Different);
    }
    let (mut new, mut local, mut buffer) = (File::open(new)?, BufReader::new(File::open(local)?), Vec::new());
    while let piece @ [_, ..] = local.fill_buf()? {
        buffer.resize(piece.len(), 0);
        new.read_exact(&mut buffer)?;
        if buffer != piece {
            return Ok(Comparison::Different);
        }
        local.consume(buffer.len());
    }
    Ok(if here.len() == there.len() { Comparison::Identical } else { Comparison::Incomplete })
}

/// Whether a file has its CID when it is imported in one of the usual ways.
fn is_intact(path: &Path, file: &OmittedFile) -> io::Result<bool> {
    let usual = ImportSettings {
        cid_version: Some(file.cid.version().into()),
        hash: Some(file.cid.hash().code()),
        ..ImportSettings::default()
    };
    let other = match usual.cid_version {
        Some(0) => ImportSettings { raw_leaves: Some(true), ..usual.clone() },
        _ => usual.clone().or(ImportSettings::v1_2025()),
    };
    for options in [usual, other].into_iter().flat_map(ImportSettings::settle) {
        if cid_of(&File::open(path)?, &options, &Progress::none().counter()).is_ok_and(|cid| cid == file.cid)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The size of a regular file that is reached through no symbolic link.
fn size_under(root: &Path, path: &Path) -> Option<u64> {
    let is_direct = path.ancestors().skip(1).all(|above| is_folder(&under(root, above)).unwrap_or(false));
    fs::symlink_metadata(under(root, path))
        .ok()
        .filter(|about| is_direct && about.is_file())
        .map(|about| about.len())
}

/// Makes sure that a path leads to a regular file, and removes whatever is in the way.
fn prepare(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let file = under(root, path);
    if size_under(root, path).is_some() {
        // It may have got its final mode. Where there are no modes, it can be written anyway.
        let mode = fs::metadata(&file)?.permissions().mode() | 0o600;
        let _ = fs::set_permissions(&file, fs::Permissions::from_mode(mode));
        return Ok(file);
    }
    for above in Vec::from_iter(path.ancestors().skip(1)).into_iter().rev().map(|above| under(root, above)) {
        if !is_folder(&above)? {
            remove(&above).and_then(|()| fs::create_dir(&above))?;
        }
    }
    remove(&file).and_then(|()| File::create(&file)).map(|_| file)
}

impl Download<'_> {
    /// Completes an unpacked archive, and moves it into place. Returns how many files were there already.
    pub(super) fn resume(&mut self, staging: &StagingFolder, unpacked: &UnpackSummary) -> io::Result<u64> {
        let result = staging.resumed();
        let has_result = || fs::symlink_metadata(&result).is_ok();
        unpacked.omitted.iter().try_for_each(|file| fs::remove_file(under(&result, &file.path)))?;
        if has_result() {
            merge(&result, self.target, |new, local| self.check(new, local))?;
        }
        let mut fetched = Vec::new();
        for file in &unpacked.omitted {
            let (local, local_size) = (under(self.target, &file.path), size_under(self.target, &file.path));
            if local_size == Some(file.size) && is_intact(&local, file)? {
                continue;
            }
            let partial = prepare(&staging.partial(), &file.path)?;
            let partial_size = fs::metadata(&partial)?.len();
            if local_size.is_some_and(|size| partial_size < size && size < file.size) {
                io::copy(&mut File::open(&local)?, &mut File::create(&partial)?)?;
            }
            let from = fs::metadata(&partial)?.len().min(file.size);
            self.fetch(file, &partial, from)?;
            if from > 0 && !is_intact(&partial, file)? {
                self.fetch(file, &partial, 0)?;
            }
            self.check(&partial, &local)?;
            fetched.push((partial, file));
        }
        let mut skipped = (unpacked.omitted.len() - fetched.len()) as u64;
        for (partial, file) in fetched {
            file.attributes.apply(&partial)?;
            fs::rename(partial, under(&result, &file.path))?;
        }
        if has_result() {
            merge(&result, self.target, |new, local| match compare(new, local)? {
                Comparison::Identical => {
                    skipped += u64::from(!local.is_symlink());
                    Ok(())
                }
                _ => self.check(new, local).and_then(|()| overwrite(new, local)),
            })?;
        }
        Ok(skipped)
    }

    fn check(&self, new: &Path, local: &Path) -> io::Result<()> {
        if self.force || compare(new, local)? != Comparison::Different {
            return Ok(());
        }
        Err(io::Error::other(format!("{} differs from the cluster's; --force overwrites it", shown(local))))
    }

    /// Writes the content of a file from an offset on.
    fn fetch(&mut self, file: &OmittedFile, partial: &Path, from: u64) -> io::Result<()> {
        let mut out = OpenOptions::new().append(true).open(partial)?;
        out.set_len(from)?;
        if from == file.size {
            return Ok(());
        }
        let address = if self.address.starts_with("/files") {
            let names = file.path.iter().map(|name| percent::encode(name.as_bytes()));
            format!(
                "{}?version={}",
                names.fold(self.address.to_owned(), |path, name| path + "/" + &name),
                file.cid
            )
        } else {
            format!("/ipfs/{}", file.cid)
        };
        let answer = self.client.open_from(&address, from);
        self.read(answer, |body: &mut BodyReader<'_>| io::copy(body, &mut out)).map(drop)
    }
}
