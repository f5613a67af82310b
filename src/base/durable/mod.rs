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
use crate::lookup::hint;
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

/// Creates a folder and any missing ancestors, for this user only. Its name is durable when this returns.
pub fn make_folder(folder: &Path) -> Result<()> {
    let missing: Vec<&Path> =
        folder.ancestors().take_while(|p| !p.as_os_str().is_empty() && !hint::exists(p)).collect();
    let doing = || format!("creating the folder {}", folder.display());
    DirBuilder::new().recursive(true).mode(0o700).create(folder).context(doing())?;
    for made in missing.iter().rev() {
        if let Some(above) = above(made) {
            sync_folder(above)?;
        }
    }
    // If the folder existed, an earlier run may have created it and been killed before the flush. If we may
    // not open its parent, someone else created it.
    match above(folder).filter(|_| missing.is_empty()).map(|above| (above, File::open(above))) {
        None => Ok(()),
        Some((_, Err(error))) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        Some((above, opened)) => {
            opened.and_then(|f| f.sync_all()).context(format!("flushing the folder {}", above.display()))
        }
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
