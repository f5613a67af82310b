//! Checks what is to be added, before anything is sent.
//!
//! An upload that fails halfway wastes time and adds nothing. So every path is walked and opened first, and
//! problems are reported by name: unreadable entries, special files (reading a pipe might never end), link
//! loops, and anything that a peer would refuse. `--skip-unreadable` adds the rest anyway. Only the skipped
//! paths are kept, so memory does not grow with the upload.

use super::upload::{UploadRules, UploadSource};
use pinfold_base::input::upload::MAX_PATH;
use pinfold_base::log::plain;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_cluster::{MAX_ENTRIES, MAX_FOLDERS};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Maximum number of paths to list. The rest are only counted.
pub const MAX_NAMED: usize = 20;
/// More unreadable entries than this suggest the wrong folder or the wrong user.
const MAX_SKIPPED: usize = 10_000;

/// What is at a path, opened as far as it takes to know that it can be read.
pub enum OpenedPath {
    File(File),
    /// A folder, with the names in it, sorted.
    Folder(Vec<OsString>),
    /// A symbolic link, with its target.
    Link(Vec<u8>),
}

impl OpenedPath {
    /// Opens what is at `path` or, if `follows`, what a link there leads to.
    pub fn open(path: &Path, follows: bool) -> io::Result<OpenedPath> {
        let kind = if follows { fs::metadata(path) } else { fs::symlink_metadata(path) }?.file_type();
        if kind.is_symlink() {
            // A dangling link may be valid on another machine, but a loop never is.
            let target_errno = fs::metadata(path).err().and_then(|e| e.raw_os_error());
            if target_errno == Some(rustix::io::Errno::LOOP.raw_os_error()) {
                return Err(io::Error::other("a symbolic link that points to itself"));
            }
            return Ok(OpenedPath::Link(fs::read_link(path)?.into_os_string().into_vec()));
        }
        if kind.is_dir() {
            let names = fs::read_dir(path)?.map(|entry| entry.map(|e| e.file_name()));
            let mut names = names.collect::<io::Result<Vec<_>>>()?;
            names.sort_unstable();
            return Ok(OpenedPath::Folder(names));
        }
        if !kind.is_file() {
            return Err(no_file(kind));
        }
        // The path may have become a FIFO meanwhile, and opening one blocks until it has a writer.
        let mut flags = rustix::fs::OFlags::NONBLOCK;
        flags.set(rustix::fs::OFlags::NOFOLLOW, !follows);
        let file = OpenOptions::new().read(true).custom_flags(flags.bits() as i32).open(path)?;
        match file.metadata()?.file_type() {
            kind if kind.is_file() => Ok(OpenedPath::File(file)),
            kind => Err(no_file(kind)),
        }
    }
}

fn no_file(kind: fs::FileType) -> io::Error {
    let what = if kind.is_fifo() {
        "a pipe"
    } else if kind.is_socket() {
        "a socket"
    } else if kind.is_char_device() || kind.is_block_device() {
        "a device"
    } else {
        "something else"
    };
    io::Error::other(format!("neither a file nor a folder nor a symbolic link, but {what}"))
}

#[derive(Debug, Default)]
pub struct Preflight {
    /// Bytes of all files.
    pub bytes: u64,
    /// Hidden files and folders that are left out.
    pub hidden: (u64, u64),
    /// What cannot be added, with the reason.
    pub skipped: BTreeMap<PathBuf, String>,
    entries: usize,
}

impl Preflight {
    /// Checks everything below `sources`.
    ///
    /// # Errors
    /// A name occurs twice, a limit is exceeded, or nothing can be added. Unless `rules.skip` is set, any
    /// entry that cannot be added is an error too; `hint` then tells the user how to add the rest.
    pub fn at(sources: &[UploadSource], rules: UploadRules, hint: &str) -> Outcome<Preflight> {
        Preflight::with(sources, rules, hint, |preflight, path, name| preflight.below(path, name, 1, rules))
    }

    /// The same, where `walk` calls [`Preflight::open`] for what is below each path.
    pub fn with(
        sources: &[UploadSource],
        rules: UploadRules,
        hint: &str,
        mut walk: impl FnMut(&mut Preflight, &Path, &[u8]) -> Outcome,
    ) -> Outcome<Preflight> {
        names(sources)?;
        let mut preflight = Preflight::default();
        for source in sources {
            if let UploadSource::Path(path, name) = source {
                walk(&mut preflight, path, name)?;
                if let Some(why) = preflight.skipped.get(path).filter(|_| !rules.skip) {
                    return Err(refused(format!("{}: {why}", shown(path))));
                }
            }
        }
        let is_skipped = |source: &UploadSource| matches!(source, UploadSource::Path(path, _) if preflight.skipped.contains_key(path));
        if sources.iter().all(is_skipped) {
            return Err(refused(format!("nothing of it can be added:{}", preflight.named())));
        }
        if preflight.skipped.is_empty() || rules.skip {
            return Ok(preflight);
        }
        Err(refused(format!(
            "nothing was sent, because some of it cannot be added{hint}:{}",
            preflight.named()
        )))
    }

    fn below(&mut self, path: &Path, name: &[u8], depth: usize, rules: UploadRules) -> Outcome {
        match self.open(path, name, depth, rules)? {
            Some(OpenedPath::File(file)) => self.bytes += file.metadata().map_or(0, |m| m.len()),
            Some(OpenedPath::Folder(names)) => {
                for entry in names {
                    self.below(
                        &path.join(&entry),
                        &[name, b"/", entry.as_bytes()].concat(),
                        depth + 1,
                        rules,
                    )?;
                }
            }
            Some(OpenedPath::Link(_)) | None => {}
        }
        Ok(())
    }

    /// Opens one entry, or notes why it cannot be added. A folder comes without the hidden names that are
    /// left out.
    pub fn open(
        &mut self,
        path: &Path,
        name: &[u8],
        depth: usize,
        rules: UploadRules,
    ) -> Outcome<Option<OpenedPath>> {
        self.entries += 1;
        if self.entries > MAX_ENTRIES {
            return Err(refused(format!(
                "more than {MAX_ENTRIES} files and folders, the most that one upload may have; add them in parts"
            )));
        }
        let found =
            OpenedPath::open(path, rules.follows(name)).and_then(|item| check_limits(item, name, depth));
        match found {
            Ok(OpenedPath::Folder(mut names)) => {
                for hidden in names.extract_if(.., |name| !rules.hidden && name.as_bytes().starts_with(b"."))
                {
                    match fs::symlink_metadata(path.join(hidden)).is_ok_and(|m| m.is_dir()) {
                        true => self.hidden.1 += 1,
                        false => self.hidden.0 += 1,
                    }
                }
                Ok(Some(OpenedPath::Folder(names)))
            }
            Ok(item) => Ok(Some(item)),
            Err(error) => {
                self.skipped.insert(path.to_owned(), why(&error));
                if self.skipped.len() > MAX_SKIPPED {
                    return Err(refused(format!(
                        "more than {MAX_SKIPPED} entries cannot be added: is this the right folder, and the right \
                         user?{}",
                        self.named()
                    )));
                }
                Ok(None)
            }
        }
    }

    /// One line for each skipped path, up to [`MAX_NAMED`].
    pub fn named(&self) -> String {
        let line = |(path, why): (&PathBuf, &String)| format!("\n    {}: {why}", shown(path));
        let lines: String = self.skipped.iter().take(MAX_NAMED).map(line).collect();
        match self.skipped.len().saturating_sub(MAX_NAMED) {
            0 => lines,
            more => format!("{lines}\n    and {more} more"),
        }
    }

    /// The sentence about hidden files; `None` when none was left out.
    pub fn hidden_left_out(&self) -> Option<String> {
        let some = |n: u64, what: &str| {
            (n > 0).then(|| format!("{n} hidden {what}{}", if n == 1 { "" } else { "s" }))
        };
        let parts: Vec<_> =
            some(self.hidden.0, "file").into_iter().chain(some(self.hidden.1, "folder")).collect();
        (!parts.is_empty()).then(|| format!("{} skipped (-H includes them)", parts.join(" and ")))
    }
}

/// Formats a path for a terminal, escaping control characters.
pub fn shown(path: &Path) -> String {
    plain(&path.to_string_lossy()).into_owned()
}

/// An I/O error's message without its "(os error N)" suffix.
pub fn why(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error ").next().unwrap_or(&text).to_owned() + &pinfold_base::snap::advice_for(error)
}

/// Checks the peer's limits on path length and depth, which would otherwise fail the upload halfway.
fn check_limits(item: OpenedPath, name: &[u8], depth: usize) -> io::Result<OpenedPath> {
    let odd = |why: String| Err(io::Error::other(why));
    if name.len() > MAX_PATH {
        return odd(format!("its path within the upload is longer than {MAX_PATH} bytes"));
    }
    match &item {
        OpenedPath::Folder(_) if depth > MAX_FOLDERS => {
            odd(format!("folders are nested more than {MAX_FOLDERS} levels deep"))
        }
        _ => Ok(item),
    }
}

/// Refuses duplicate names, since all sources go into one folder.
fn names(sources: &[UploadSource]) -> Outcome {
    let mut seen = BTreeSet::new();
    for source in sources {
        let name = source.name();
        if !seen.insert(name) {
            let all: Vec<_> = sources.iter().filter(|s| s.name() == name).map(UploadSource::word).collect();
            let name = String::from_utf8_lossy(name);
            return Err(Failure::argument(
                "adding",
                format!(
                    "the name \"{name}\" appears twice, and one file would replace the other ({}); rename one, or \
                     add them separately",
                    all.join(", ")
                ),
            ));
        }
    }
    Ok(())
}

/// Uses the same kind of failure as an error during the upload, so that scripts can treat both alike.
fn refused(text: String) -> Failure {
    Failure::Transport(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_hidden_is_counted_in_words() {
        let message =
            |files, folders| Preflight { hidden: (files, folders), ..Preflight::default() }.hidden_left_out();
        assert_eq!(message(0, 0), None);
        assert_eq!(message(1, 0).as_deref(), Some("1 hidden file skipped (-H includes them)"));
        assert_eq!(
            message(2, 1).as_deref(),
            Some("2 hidden files and 1 hidden folder skipped (-H includes them)")
        );
    }
}
