//! Lets the sequence searches stop an operation between any two of its commits. Only a build with debug
//! assertions looks at `PINFOLD_TEST_COMMITS`, which names a file with the number of commits that are left.

use crate::json_file::{JsonFile, JsonLayout};
use crate::{Error, Result};
use std::path::PathBuf;
use std::sync::LazyLock;

static FILE: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
    std::env::var_os("PINFOLD_TEST_COMMITS").filter(|_| cfg!(debug_assertions)).map(PathBuf::from)
});

/// Whether every item of a batch gets a commit of its own.
pub fn splits_batches() -> bool {
    FILE.is_some()
}

/// Fails once the commits are used up.
pub fn count_commit() -> Result<()> {
    let Some(file) = &*FILE else { return Ok(()) };
    match JsonFile::<u32>::read(file)?.intact() {
        None => Ok(()),
        Some(0) => Err(Error::unavailable("stopped by PINFOLD_TEST_COMMITS")),
        Some(left) => JsonLayout::Compact.write(file, &(left - 1)),
    }
}
