//! Which executable the black-box tests run.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The executable that cargo built, or the one that `$PINFOLD_UNDER_TEST` names. That can be one from a
/// package, or a script that emulates another architecture's executable (`tests/foreign` writes these).
pub fn executable() -> PathBuf {
    std::env::var_os("PINFOLD_UNDER_TEST")
        .map_or_else(|| PathBuf::from(env!("CARGO_BIN_EXE_pinfold")), PathBuf::from)
}

/// Copies the executable so that any user who can enter `folder` can run it. The clone itself may be
/// inaccessible to them, for example under `/root`.
pub fn copy_into(folder: &Path) -> PathBuf {
    let copy = folder.join("pinfold");
    // Another process writes it, for the reason given at `write_script`.
    let status = Command::new("install").args(["-m", "755"]).arg(executable()).arg(&copy).status();
    assert!(status.expect("install starts").success(), "cannot write {}", copy.display());
    copy
}
