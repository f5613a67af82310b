//! Rotates old data instead of deleting it: `<dir>` becomes `<dir>.old.0`, and older folders are renumbered.
//!
//! Used when a peer is removed, leaves or is cleaned up, in case its old state is needed again. Every step is
//! one rename, oldest first, so a crash can leave a gap in the numbers but never a collision.

use super::files;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::{durable, lookup};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// How many numbers beyond `keep` are checked for folders left over from a higher setting.
const MAX_SURPLUS: usize = 64;

pub fn old_name(dir: &Path, number: usize) -> PathBuf {
    let mut name = dir.as_os_str().to_os_string();
    name.push(format!(".old.{number}"));
    PathBuf::from(name)
}

/// The first of these numbers that has no folder, or else their end.
fn first_gap(dir: &Path, numbers: Range<usize>) -> Result<usize> {
    for number in numbers.clone() {
        if !lookup::exists(&old_name(dir, number))? {
            return Ok(number);
        }
    }
    Ok(numbers.end)
}

/// Moves `dir` to `<dir>.old.0` and renumbers older folders, keeping `keep` in all; with 0, `dir` is deleted.
/// Returns its new path, or `None` if it was missing or deleted. The folder must not be in use.
///
/// # Errors
/// A file system error. Running it again resumes the rotation.
pub fn rotate(dir: &Path, keep: usize) -> Result<Option<PathBuf>> {
    let rename = |from: &Path, to: &Path| {
        std::fs::rename(from, to).context(format!("moving {} to {}", from.display(), to.display()))
    };
    if !lookup::exists(dir)? {
        return Ok(None);
    }
    let Some(parent) = durable::above(dir) else {
        return Err(Error::invalid(format!("cannot move {} aside", dir.display())));
    };
    if keep == 0 {
        files::remove_dir(dir)?;
        durable::sync_folder(parent)?;
        return Ok(None);
    }
    // Folders beyond the first gap need not move.
    let filled = first_gap(dir, 0..keep)?;
    let surplus = keep..first_gap(dir, keep..keep + MAX_SURPLUS)?;
    if filled == keep {
        files::remove_dir(&old_name(dir, keep - 1))?;
    }
    for number in (0..filled.min(keep - 1)).rev() {
        rename(&old_name(dir, number), &old_name(dir, number + 1))?;
    }
    let newest = old_name(dir, 0);
    rename(dir, &newest)?;
    super::lmdb::release(&newest);
    for number in surplus {
        files::remove_dir(&old_name(dir, number))?;
    }
    durable::sync_folder(parent)?;
    Ok(Some(newest))
}

/// Frees the space that former data has reserved again by being opened.
pub fn release_space(old: &Path) {
    super::lmdb::release(old);
}

/// Whether earlier data of `dir` has been moved aside.
pub fn has_old(dir: &Path) -> Result<bool> {
    lookup::exists(&old_name(dir, 0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use testkit::unreadable::while_unreadable;

    fn make(dir: &Path, content: &str) {
        std::fs::create_dir(dir).expect("mkdir");
        std::fs::write(dir.join("f"), content).expect("write");
    }

    fn read(dir: &Path) -> Option<String> {
        std::fs::read_to_string(dir.join("f")).ok()
    }

    #[test]
    fn the_newest_is_zero_and_the_oldest_goes() {
        let temp = tempfile::tempdir().expect("tempdir");
        let dir = temp.path().join("state");
        assert_eq!(rotate(&dir, 3).expect("nothing there"), None);
        for n in 0..5 {
            make(&dir, &n.to_string());
            assert_eq!(rotate(&dir, 3).expect("rotate"), Some(old_name(&dir, 0)));
            assert!(!dir.exists());
        }
        let kept: Vec<_> = (0..4).map(|n| read(&old_name(&dir, n))).collect();
        assert_eq!(kept, [Some("4".into()), Some("3".into()), Some("2".into()), None]);
        // Fewer are to be kept from now on.
        make(&dir, "5");
        rotate(&dir, 1).expect("rotate");
        let kept: Vec<_> = (0..3).map(|n| read(&old_name(&dir, n))).collect();
        assert_eq!(kept, [Some("5".into()), None, None]);
        make(&dir, "gone");
        assert_eq!(rotate(&dir, 0).expect("delete"), None);
        assert!(!dir.exists());
        assert_eq!(read(&old_name(&dir, 0)), Some("5".into()));
    }

    #[test]
    fn a_gap_left_by_a_crash_is_filled() {
        let temp = tempfile::tempdir().expect("tempdir");
        let dir = temp.path().join("state");
        make(&old_name(&dir, 1), "old");
        make(&dir, "new");
        rotate(&dir, 3).expect("rotate");
        assert_eq!(
            (read(&old_name(&dir, 0)), read(&old_name(&dir, 1))),
            (Some("new".into()), Some("old".into()))
        );
    }

    #[test]
    fn a_folder_that_cannot_be_reached_is_not_reported_as_gone() {
        let temp = tempfile::tempdir().expect("tempdir");
        let dir = temp.path().join("state");
        make(&dir, "data");
        assert!(while_unreadable(&dir, || rotate(&dir, 3)).is_err());
    }
}
