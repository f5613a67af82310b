//! `get --resume`. The peer sends an archive without the content of larger files, and each of those is then
//! skipped, continued or fetched. Existing bytes are kept only if the complete file matches its CID.

use super::staging::{is_folder, merge, overwrite, remove, StagingFolder};
use super::unpack::{under, OmittedFile, UnpackSummary, UnsavedEntry};
use super::Download;
use crate::cli::hashing::cid_of;
use crate::cli::preflight::shown;
use hyper::StatusCode;
use pinfold_base::input::percent;
use pinfold_base::lookup;
use pinfold_client::failure::Failure;
use pinfold_client::progress::Progress;
use pinfold_client::stream::BodyReader;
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
    Missing,
    Different,
}

fn compare(new: &Path, local: &Path) -> io::Result<Comparison> {
    let Some(here) = lookup::if_present(fs::symlink_metadata(local))? else { return Ok(Comparison::Missing) };
    let there = fs::symlink_metadata(new)?;
    if here.is_symlink() && there.is_symlink() && fs::read_link(new)? == fs::read_link(local)? {
        return Ok(Comparison::Identical);
    }
    if !here.is_file() || !there.is_file() || here.len() != there.len() {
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
    Ok(Comparison::Identical)
}

/// Whether a file matches its CID when it is imported in one of the usual ways.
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
fn size_under(root: &Path, path: &Path) -> io::Result<Option<u64>> {
    for above in Vec::from_iter(path.ancestors().skip(1)).into_iter().rev() {
        if !is_folder(&under(root, above))? {
            return Ok(None);
        }
    }
    let found = lookup::if_present(fs::symlink_metadata(under(root, path)))?;
    Ok(found.filter(|meta| meta.is_file()).map(|meta| meta.len()))
}

/// Makes sure that a path leads to a regular file, and removes whatever is in the way.
fn prepare(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let file = under(root, path);
    if size_under(root, path)?.is_some() {
        // The file may already have its final, read-only mode. A failure is harmless on file systems without
        // modes.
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

fn differs(local: &Path) -> io::Error {
    io::Error::other(format!("{} differs from the cluster's; --force overwrites it", shown(local)))
}

impl Download<'_> {
    /// Completes an unpacked archive, and moves it into place. Returns how many files were there already.
    pub(super) fn resume(
        &mut self,
        staging: &StagingFolder,
        unpacked: &mut UnpackSummary,
    ) -> io::Result<u64> {
        let result = staging.resumed();
        let has_result = || lookup::if_present(fs::symlink_metadata(&result)).map(|found| found.is_some());
        unpacked.omitted.iter().try_for_each(|file| fs::remove_file(under(&result, &file.path)))?;
        if has_result()? {
            merge(&result, self.target, |new, local| self.check(new, local))?;
        }
        let (mut fetched, mut skipped) = (Vec::new(), 0);
        for file in std::mem::take(&mut unpacked.omitted) {
            let (local, local_size) = (under(self.target, &file.path), size_under(self.target, &file.path)?);
            let size = file.size;
            if local_size == Some(size) && is_intact(&local, &file)? {
                skipped += 1;
            } else if !self.force && local_size.is_some_and(|local_size| local_size != size) {
                return Err(differs(&local));
            } else {
                let partial = prepare(&staging.partial(), &file.path)?;
                if let Err(error) = self.complete(&file, &partial, &local, local_size) {
                    self.leave_out(unpacked, &file.path, error)?;
                    continue;
                }
                self.check(&partial, &local)?;
                fetched.push((partial, file));
            }
            unpacked.bytes = unpacked.bytes.saturating_add(size);
        }
        for (partial, file) in fetched {
            file.attributes.apply(&partial)?;
            fs::rename(partial, under(&result, &file.path))?;
        }
        if has_result()? {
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
        Err(differs(local))
    }

    /// Makes `partial` the whole file, beginning with what it or a shorter `local` file has.
    fn complete(
        &mut self,
        file: &OmittedFile,
        partial: &Path,
        local: &Path,
        local_size: Option<u64>,
    ) -> io::Result<()> {
        let partial_size = fs::metadata(partial)?.len();
        if local_size.is_some_and(|size| partial_size < size && size < file.size) {
            io::copy(&mut File::open(local)?, &mut File::create(partial)?)?;
        }
        let from = fs::metadata(partial)?.len().min(file.size);
        if let Err(error) = self.fetch(file, partial, from) {
            // A response that breaks off does not say why. If a block is lost, asking for the rest does.
            let is_cut = matches!(self.failure, Some(Failure::Transport(_)));
            let arrived = fs::metadata(partial)?.len();
            if !is_cut || !(from + 1..file.size).contains(&arrived) {
                return Err(error);
            }
            self.fetch(file, partial, arrived)?;
        }
        if from > 0 && !is_intact(partial, file)? {
            self.fetch(file, partial, 0)?;
        }
        Ok(())
    }

    /// Records the error of a file that could not be fetched, unless it ends the whole download.
    fn leave_out(&mut self, unpacked: &mut UnpackSummary, path: &Path, error: io::Error) -> io::Result<()> {
        let is_lost = |code| code == StatusCode::GATEWAY_TIMEOUT || code == StatusCode::NOT_FOUND;
        match &self.failure {
            Some(Failure::Api(answer)) if is_lost(answer.code) && !path.as_os_str().is_empty() => {
                unpacked.unsaved.push(UnsavedEntry { path: path.to_owned(), reason: answer.message.clone() });
                self.failure = None;
            }
            _ => unpacked.leave_out(path, error)?,
        }
        unpacked.files -= 1;
        Ok(())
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
                "{}?version={}&skip-lost=true",
                names.fold(self.address.to_owned(), |path, name| path + "/" + &name),
                file.cid
            )
        } else {
            format!("/ipfs/{}?skip-lost=true", file.cid)
        };
        let answer = self.client.open_from(&address, from);
        self.read(answer, |body: &mut BodyReader<'_>| io::copy(body, &mut out)).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use testkit::unreadable::while_unreadable;

    #[test]
    fn a_file_that_cannot_be_reached_is_not_free_to_be_overwritten() {
        let folder = tempfile::tempdir().expect("a folder");
        let local = folder.path().join("file");
        assert!(while_unreadable(folder.path(), || compare(Path::new("new"), &local)).is_err());
    }
}
