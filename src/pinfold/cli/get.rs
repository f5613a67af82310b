//! `get` and `cat`: content out of the cluster, through the API of one peer.
//!
//! `get` unpacks a tar stream beside the destination and moves it into place at the end, so that a download
//! that breaks off leaves nothing that looks finished. No local content is replaced unless `--force` says so.
//! Even then only files of the same name are: folders are merged. An entry that cannot be read or written is
//! named and left out, and the command then fails.

mod attributes;
mod destination;
#[cfg(any(test, feature = "testing"))]
#[path = "../../../tests/fuzz/targets/tar.rs"]
pub(crate) mod fuzz;
mod resume;
mod staging;
mod unpack;

use super::ctl::Ctl;
use super::preflight::shown;
use super::{commands, files};
use bstr::BString;
use hyper::Method;
use pinfold_base::humanize;
use pinfold_base::input::content::{ContentPath, ContentRoot};
use pinfold_base::input::raw;
use pinfold_base::log::plain;
use pinfold_base::lookup;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::progress::{Progress, Unit};
use pinfold_client::stream::{BodyReader, StreamedResponse};
use pinfold_client::{Client, Query};
use staging::{is_folder, merge, overwrite, remove, StagingFolder};
use std::ffi::OsStr;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use unpack::{under, unpack, UnpackSummary, UnsavedEntry};

/// An interrupted download of fewer bytes than this is discarded.
const WORTH_RESUMING: u64 = 1 << 20;

/// The API path of the content that `word` names, and its default local name.
pub(super) fn named_path(ctl: &Ctl<'_>, word: &str) -> Outcome<(String, BString)> {
    if let Some(path) = ctl.file(word) {
        return Ok((files::address(&path), raw::bytes(path.0.last().map_or("files", |name| &name.text))));
    }
    let found = ctl.content(word)?;
    let (path, last) = content_path(&found)?;
    let written = word.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let is_name = found != word && ![".", ".."].contains(&written);
    Ok((path, if is_name { raw::bytes(written) } else { last }))
}

/// The escaped `/ipfs/…` or `/ipns/…` path for a content reference, and its last component.
fn content_path(word: &str) -> Outcome<(String, BString)> {
    let odd = |why: &dyn std::fmt::Display| {
        Failure::argument("parsing path", format!("\"{}\": {why}", raw::shown(word)))
    };
    let path = ContentPath::parse(word).map_err(|why| odd(&why))?;
    let path = ContentPath { root: path.root_cid().map_or(path.root, ContentRoot::Ipfs), names: path.names };
    Ok((path.escaped(), path.last()))
}

pub fn cat(ctl: &mut Ctl<'_>, words: &[String]) -> Outcome {
    let paths = words.iter().map(|w| named_path(ctl, w)).collect::<Outcome<Vec<_>>>()?;
    for ((path, _), word) in paths.iter().zip(words) {
        let mut answer = ctl.client.open(&Method::GET, path)?;
        if answer.is_folder() {
            return Err(Failure::argument(
                format!("reading {}", files::shown(word)),
                "it is a folder; `ls` lists it, and `get` downloads it",
            ));
        }
        while let Some(piece) = answer.next_piece()? {
            ctl.out.bytes(&piece)?;
        }
    }
    Ok(())
}

pub fn get(ctl: &mut Ctl<'_>, args: &commands::Get) -> Outcome {
    let (address, name) = named_path(ctl, &args.what)?;
    let name = OsStr::from_bytes(&name);
    let target = destination::choose(args.output.as_deref(), name, |folder| {
        args.resume && destination::is_earlier_download(ctl.client, &address, name, folder)
    });
    super::private_output::protect(&target);
    let failed = |error: &io::Error| Failure::file(format!("writing {}", shown(&target)), error);
    if !args.force && !args.resume && fs::symlink_metadata(&target).is_ok() {
        let why =
            "it already exists; use -o for another name, --resume to complete it, or --force to overwrite it";
        return Err(failed(&io::Error::other(why)));
    }
    let mut query = Query::default();
    query.add("format", "tar");
    query.switch("pax", true);
    query.switch("skip-lost", true);
    query.option("omit-above", args.resume.then_some(resume::SMALL));
    let archive = ctl.client.open(&Method::GET, &query.on(&address))?;
    let staging = StagingFolder::open(&target).map_err(|error| failed(&error))?;
    let progress =
        Progress::start("getting", Unit::Bytes, archive.length().filter(|_| !args.resume).unwrap_or(0));
    let mut download = Download {
        client: ctl.client,
        address: &address,
        target: &target,
        force: args.force,
        progress,
        received: 0,
        failure: None,
    };
    let done = download.run(archive, &staging, args.resume);
    drop(download.progress);
    if done.is_err()
        && (args.resume || download.received >= WORTH_RESUMING)
        && lookup::exists(&staging.partial()) != Ok(false)
    {
        writeln!(
            io::stderr(),
            "what has arrived is kept in {}; `get --resume` continues",
            shown(&staging.path)
        )?;
    } else {
        staging.remove();
    }
    let (what, skipped) = done.map_err(|error| download.failure.unwrap_or_else(|| failed(&error)))?;
    let bytes = what.bytes;
    let mut value =
        serde_json::json!({ "path": target.to_string_lossy(), "files": what.files, "bytes": bytes });
    let mut summary =
        format!("{} file{}, {}", what.files, if what.files == 1 { "" } else { "s" }, humanize::bytes(bytes));
    if args.resume {
        (value["skipped"], value["received"]) = (skipped.into(), download.received.into());
        summary += &format!("; {skipped} already there, {} received", humanize::bytes(download.received));
    }
    if what.unsaved.is_empty() {
        return ctl.print(&value, &format!("Saved {} ({summary})\n", shown(&target)));
    }
    let mut unsaved = Vec::new();
    for UnsavedEntry { path, reason } in &what.unsaved {
        let path = under(&target, path);
        writeln!(io::stderr(), "pinfold: {} was not saved: {}", shown(&path), plain(reason))?;
        unsaved.push(serde_json::json!({ "path": path.to_string_lossy(), "error": reason }));
    }
    let missing =
        if unsaved.len() == 1 { "1 entry is".into() } else { format!("{} entries are", unsaved.len()) };
    value["unsaved"] = unsaved.into();
    let advice = "`get --resume` tries again, and -o names a folder on another disk";
    ctl.print(
        &value,
        &format!("Saved a part of {} ({summary}). {missing} missing: {advice}.\n", shown(&target)),
    )?;
    Err(Failure::Found)
}

struct Download<'a> {
    client: &'a Client,
    address: &'a str,
    target: &'a Path,
    force: bool,
    progress: Progress,
    received: u64,
    /// Set if the request failed, as opposed to the local disk.
    failure: Option<Failure>,
}

impl Download<'_> {
    /// Returns what the archive had, and how many of its files were there already.
    fn run(
        &mut self,
        archive: StreamedResponse,
        staging: &StagingFolder,
        resumes: bool,
    ) -> io::Result<(UnpackSummary, u64)> {
        let place = if resumes { staging.resumed() } else { staging.partial() };
        remove(&place)?;
        let mut what = self.read(Ok(archive), |body| unpack(body, &place))?;
        // An existing folder keeps its mode.
        what.folders.retain(|(path, _)| !is_folder(&under(self.target, path)).unwrap_or(false));
        let skipped = if resumes {
            self.resume(staging, &mut what)?
        } else {
            self.move_into_place(&place).map(|()| 0)?
        };
        what.folders
            .iter()
            .rev()
            .try_for_each(|(path, attributes)| attributes.apply(&under(self.target, path)))?;
        Ok((what, skipped))
    }

    fn read<T>(
        &mut self,
        answer: Outcome<StreamedResponse>,
        take: impl FnOnce(&mut BodyReader<'_>) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut answer = answer.map_err(|failure| {
            self.failure = Some(failure);
            io::Error::other("the request has failed")
        })?;
        let counter = self.progress.counter();
        let count = |bytes| {
            self.received += bytes;
            counter.add(bytes);
        };
        let mut body = BodyReader::new(&mut answer, Box::new(count));
        // Read to the end of the body, where the server reports any error.
        let taken = take(&mut body).and_then(|taken| io::copy(&mut body, &mut io::sink()).map(|_| taken));
        self.failure = body.failure.take();
        taken
    }

    fn move_into_place(&self, unpacked: &Path) -> io::Result<()> {
        if !self.force && lookup::if_present(fs::symlink_metadata(self.target))?.is_some() {
            return Err(io::Error::other("it appeared during the download; --force overwrites it"));
        }
        // The first pass finds conflicts before anything has changed.
        merge(unpacked, self.target, |_, _| Ok(()))?;
        merge(unpacked, self.target, overwrite)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_paths_are_checked() {
        const CID: &str = "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o";
        assert_eq!(content_path(CID).expect("cid"), (format!("/ipfs/{CID}"), CID.into()));
        let (path, last) = content_path(&format!("/ipfs/{CID}/a b/c")).expect("path");
        assert_eq!((path, last), (format!("/ipfs/{CID}/a%20b/c"), "c".into()));
        for bad in ["", "nosuch", &format!("{CID}/..")] {
            assert!(content_path(bad).is_err(), "{bad}");
        }
    }
}
