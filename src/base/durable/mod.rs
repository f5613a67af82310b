//! Files and folders that survive a power cut.
//!
//! A new name is durable only once its parent folder is flushed, at every level. Otherwise a power cut can
//! lose a whole tree whose files were all flushed. A level must not be skipped just because it exists: its
//! creator may have been killed before flushing it.

mod file;
mod lock;
mod reserve;

pub use file::write_private;
pub use file::{write_new_private, write_private_with};
pub use lock::FileLock;
pub use reserve::ReservedSpace;

use crate::error::{Context as _, Result};
use crate::lookup::{hint, if_present};
use std::fs::{DirBuilder, File};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

/// The parent folder, or `None` for the root.
pub fn above(path: &Path) -> Option<&Path> {
    let above = path.parent()?;
    Some(if above.as_os_str().is_empty() { Path::new(".") } else { above })
}

pub fn folder_of(path: &Path) -> &Path {
    above(path).unwrap_or(Path::new("."))
}

/// Makes the names in a folder durable.
pub fn sync_folder(folder: &Path) -> Result<()> {
    File::open(folder).and_then(|f| f.sync_all()).context(format!("flushing the folder {}", folder.display()))
}

/// Deletes a file for good, if it exists.
pub fn remove(file: &Path) -> Result<()> {
    if_present(std::fs::remove_file(file)).context(format_args!("deleting {}", file.display()))?;
    sync_folder(folder_of(file))
}

/// Creates a folder and any missing ancestors, for this user only. Its name is durable when this returns.
///
/// Each level is flushed before the next one is made. A kill therefore leaves at most the deepest level unflushed,
/// and the next call begins with that one.
pub fn make_folder(folder: &Path) -> Result<()> {
    let missing: Vec<&Path> =
        folder.ancestors().take_while(|p| !p.as_os_str().is_empty() && !hint::exists(p)).collect();
    // `recursive` accepts a folder that exists, and refuses a file in its place.
    let create = |level: &Path| {
        let made = DirBuilder::new().recursive(true).mode(0o700).create(level);
        made.context(format!("creating the folder {}", folder.display()))
    };
    let Some(top) = missing.last() else { return create(folder).and_then(|()| sync_existing_name(folder)) };
    sync_existing_name(folder_of(top))?;
    missing.iter().rev().try_for_each(|level| create(level).and_then(|()| sync_folder(folder_of(level))))
}

/// Flushes the name of a folder that an earlier run may have made. If the parent is closed to this user, or its file
/// system takes no flushes, somebody else has made the folder.
fn sync_existing_name(folder: &Path) -> Result<()> {
    use ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
    let Some(parent) = above(folder) else { return Ok(()) };
    match File::open(parent).and_then(|f| f.sync_all()) {
        Err(error) if matches!(error.kind(), PermissionDenied | InvalidInput | ReadOnlyFilesystem) => Ok(()),
        flushed => flushed.context(format!("flushing the folder {}", parent.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_are_made_with_those_above_them_and_may_be_there() {
        let dir = tempfile::tempdir().expect("tempdir");
        let deep = dir.path().join("a/b/c");
        for _ in 0..2 {
            make_folder(&deep).expect("made");
            assert!(deep.is_dir());
        }
        let error = make_folder(Path::new("/proc/nowhere/at/all")).expect_err("proc");
        assert!(error.message().contains("/proc/nowhere/at/all"), "{error}");
    }
}
