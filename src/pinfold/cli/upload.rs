//! Files and folders as a multipart body, piece by piece.
//!
//! A separate thread walks the paths in name order and feeds bounded pieces to the connection, so memory use
//! is constant. `preflight.rs` has already checked the paths. One that has become unreadable since then fails
//! the upload, or is skipped with a warning, depending on the rules.

use super::preflight::{self, OpenedPath, Preflight};
use parking_lot::Mutex;
use pinfold_base::input::raw;
use pinfold_base::web;
use pinfold_client as client;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::form::MultipartWriter;
use pinfold_client::progress::Counter;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UploadSource {
    /// A file, folder or symbolic link, and the name it gets.
    Path(PathBuf, Vec<u8>),
    /// A URL, and the name it gets.
    Url(String, Vec<u8>),
}

/// What an upload includes.
#[derive(Clone, Copy, Debug)]
pub struct UploadRules {
    pub folders: bool,
    pub hidden: bool,
    /// Refer to URLs instead of storing their content.
    pub nocopy: bool,
    /// Leave out what cannot be read, and add the rest.
    pub skip: bool,
    /// Follow symbolic links that are named on the command line.
    pub follow: bool,
    /// Follow all symbolic links.
    pub dereference: bool,
    /// Send modification times and modes.
    pub attributes: bool,
    /// Send what is in a folder with it. Otherwise each entry is a source of its own.
    pub descend: bool,
}

impl UploadRules {
    /// Whether a link with this name within the upload is followed.
    pub fn follows(self, name: &[u8]) -> bool {
        self.dereference || self.follow && !name.contains(&b'/')
    }
}

/// Warnings collected while reading, to be printed after the upload.
#[derive(Clone, Default)]
pub struct UploadWarnings(Arc<Mutex<Vec<String>>>);

impl UploadWarnings {
    fn add(&self, path: &Path, note: &str) {
        let mut notes = self.0.lock();
        // Cap the list, for folders in which everything is changing.
        if notes.len() < preflight::MAX_NAMED {
            notes.push(format!("{}: {note}", preflight::shown(path)));
        }
    }

    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock())
    }
}

impl UploadSource {
    pub fn name(&self) -> &[u8] {
        let (UploadSource::Path(_, name) | UploadSource::Url(_, name)) = self;
        name
    }

    /// What was typed.
    pub fn word(&self) -> String {
        match self {
            UploadSource::Path(path, _) => path.display().to_string(),
            UploadSource::Url(url, _) => url.clone(),
        }
    }

    /// Reads an argument of `add`, and checks that it is there and of a kind that can be added.
    pub fn of(word: &str, rules: UploadRules) -> Outcome<UploadSource> {
        let doing = format!("adding {}", raw::shown(word));
        let odd = |why: String| Failure::argument(&doing, why);
        if word.starts_with("http://") || word.starts_with("https://") {
            let path = word.split(['?', '#']).next().unwrap_or(word).trim_end_matches('/');
            let name = path.rsplit('/').next().unwrap_or(path);
            return Ok(UploadSource::Url(word.to_string(), name.as_bytes().to_vec()));
        }
        if rules.nocopy {
            return Err(odd("--nocopy is for URLs only".into()));
        }
        let path = PathBuf::from(OsStr::from_bytes(&raw::bytes(word)));
        let kind = fs::symlink_metadata(&path).map_err(|e| Failure::file(&doing, &e))?.file_type();
        if kind.is_dir() && !rules.folders {
            return Err(odd("it is a folder; use -r to add folders and everything in them".into()));
        }
        if !kind.is_dir() && !kind.is_file() && !kind.is_symlink() && !rules.skip {
            return Err(odd("it is neither a file nor a folder nor a symbolic link".into()));
        }
        let name = match path.file_name() {
            Some(name) => name.as_bytes().to_vec(),
            // `.`, `..` and `/`: the folder's real name.
            None => fs::canonicalize(&path)
                .map_err(|e| Failure::file(&doing, &e))?
                .file_name()
                .ok_or_else(|| odd("it has no name; add its contents instead".into()))?
                .as_bytes()
                .to_vec(),
        };
        Ok(UploadSource::Path(path, name))
    }
}

/// Starts a thread that reads `sources` into the returned upload body.
pub fn start(
    sources: Vec<UploadSource>,
    rules: UploadRules,
    preflight: Preflight,
    notes: UploadWarnings,
    counter: Counter,
) -> Outcome<client::stream::UploadBody> {
    let (form, upload) = MultipartWriter::start(counter)?;
    std::thread::Builder::new()
        .name("upload".into())
        .spawn(move || {
            let mut writer = UploadWriter { form, rules, preflight, notes };
            let written = writer.all(&sources);
            writer.form.end(written);
        })
        .map_err(|e| Failure::argument("adding", format!("no thread: {e}")))?;
    Ok(upload)
}

struct UploadWriter {
    form: MultipartWriter,
    rules: UploadRules,
    preflight: Preflight,
    notes: UploadWarnings,
}

fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::other(format!("{}: {error}", path.display()))
}

impl UploadWriter {
    fn all(&mut self, sources: &[UploadSource]) -> io::Result<()> {
        for source in sources {
            match source {
                UploadSource::Path(path, name) => self.path(path, name)?,
                UploadSource::Url(url, name) => self.url(url, name)?,
            }
        }
        Ok(())
    }

    fn path(&mut self, path: &Path, name: &[u8]) -> io::Result<()> {
        if self.preflight.skipped.contains_key(path) {
            return Ok(());
        }
        match OpenedPath::open(path, self.rules.follows(name)) {
            Ok(OpenedPath::Link(target)) => {
                self.describe(&fs::symlink_metadata(path).map_err(|e| with_path(path, &e))?);
                self.form.part(name, "application/symlink", None)?;
                self.form.write(&target)
            }
            Ok(OpenedPath::File(file)) => {
                self.describe(&file.metadata()?);
                self.form.part(name, "application/octet-stream", None)?;
                self.file(path, &file).map_err(|e| with_path(path, &e))
            }
            Ok(OpenedPath::Folder(names)) => {
                self.describe(&fs::metadata(path).map_err(|e| with_path(path, &e))?);
                self.form.part(name, "application/x-directory", None)?;
                for entry in if self.rules.descend { names } else { Vec::new() } {
                    if !self.rules.hidden && entry.as_bytes().starts_with(b".") {
                        continue;
                    }
                    self.path(&path.join(&entry), &[name, b"/", entry.as_bytes()].concat())?;
                }
                Ok(())
            }
            // A path named on the command line is never skipped here.
            Err(error) if self.rules.skip && name.contains(&b'/') => {
                self.notes.add(
                    path,
                    &format!(
                        "skipped, because it has changed since the upload began: {}",
                        preflight::why(&error)
                    ),
                );
                Ok(())
            }
            Err(error) => Err(with_path(path, &error)),
        }
    }

    fn describe(&mut self, metadata: &fs::Metadata) {
        if self.rules.attributes {
            let mode = metadata.mode() & 0o777;
            self.form.attributes =
                format!("?mode={mode:o}&mtime={}&mtime-nsecs={}", metadata.mtime(), metadata.mtime_nsec());
        }
    }

    /// Sends a file's content, and warns if it changes while being read.
    fn file(&mut self, path: &Path, file: &File) -> io::Result<()> {
        let as_it_is = || file.metadata().map(|m| (m.len(), m.modified().ok()));
        let before = as_it_is()?;
        self.form.content(file)?;
        if as_it_is()? != before {
            self.notes.add(
                path,
                "changed while it was being read; the copy may match neither the old nor the new version",
            );
        }
        Ok(())
    }

    fn url(&mut self, url: &str, name: &[u8]) -> io::Result<()> {
        let failed = |why: String| io::Error::other(format!("{url}: {why}"));
        let mut answer = web::agent().get(url).call().map_err(|e| failed(e.to_string()))?;
        if !answer.status().is_success() {
            return Err(failed(format!("the server answers {}", answer.status())));
        }
        self.form.part(name, "application/octet-stream", self.rules.nocopy.then_some(url))?;
        // Lift the HTTP client's size limit; only the cluster's own limits apply.
        let reader = answer.body_mut().with_config().limit(u64::MAX).reader();
        self.form.content(reader).map_err(|e| failed(e.to_string()))
    }
}
