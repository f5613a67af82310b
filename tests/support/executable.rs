//! Which executable the black-box tests run.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The executable that cargo has built, or the one that `$PINFOLD_UNDER_TEST` names: one for another kind of board, by a
/// script that runs it emulated (`tests/foreign` makes these), or one out of a package.
pub fn executable() -> PathBuf {
    std::env::var_os("PINFOLD_UNDER_TEST")
        .map_or_else(|| PathBuf::from(env!("CARGO_BIN_EXE_pinfold")), PathBuf::from)
}

/// A copy of the executable that any user who can enter `folder` can run. The clone may be out of their reach, as below
/// `/root`.
pub fn copy_into(folder: &Path) -> PathBuf {
    let copy = folder.join("pinfold");
    // Another process writes it, for the reason given at `write_script`.
    let status = Command::new("install").args(["-m", "755"]).arg(executable()).arg(&copy).status();
    assert!(status.expect("install starts").success(), "cannot write {}", copy.display());
    copy
}
