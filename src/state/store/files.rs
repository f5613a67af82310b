//! Removing folders of data.

use pinfold_base::error::{Error, Result};
use std::path::Path;

/// Removes a directory recursively. A missing directory is not an error.
pub(crate) fn remove_dir(dir: &Path) -> Result<()> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(Error::from_io(format!("removing {}", dir.display()), &error))
        }
        _ => Ok(()),
    }
}
