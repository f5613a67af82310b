//! A disk error that passes.

use std::path::Path;

/// Runs `work` while every attempt to follow `path` fails, and then puts the file or folder back. A symbolic
/// link to itself stands in for it, since that stops root too.
pub fn while_unreadable<T>(path: &Path, work: impl FnOnce() -> T) -> T {
    let aside = path.with_extension("unreadable");
    std::fs::rename(path, &aside).expect("moved aside");
    std::os::unix::fs::symlink(path, path).expect("a loop");
    let result = work();
    assert!(path.is_symlink(), "{} was removed or replaced while it could not be read", path.display());
    std::fs::remove_file(path).and_then(|()| std::fs::rename(&aside, path)).expect("put back");
    result
}
