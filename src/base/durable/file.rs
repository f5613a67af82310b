//! Files that are replaced as a whole: after a power cut there is the old content or the new one.

use super::{folder_of, sync_folder};
use crate::error::{Context as _, Error, Result};
use crate::lookup;
use std::ffi::{OsStr, OsString};
use std::fs::{File, OpenOptions, Permissions};
use std::io::{BufWriter, ErrorKind, Write};
use std::os::unix::fs::{fchown, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A temporary file that has been untouched for this long was left by an interrupted writer.
const STALE_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// Replaces a file atomically and durably, readable by the owner only. If `path` is a symbolic link, its
/// target is replaced.
///
/// # Errors
/// The error names the file and the system's reason. The file is never left partly written.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<()> {
    write_private_with(path, |file| file.write_all(bytes).context(format!("writing {}", path.display())))
}

/// Like [`write_private`], but streams the content, which need not fit in memory.
pub fn write_private_with(path: &Path, content: impl FnOnce(&mut dyn Write) -> Result<()>) -> Result<()> {
    let target = link_target(path).context(format!("writing {}", path.display()))?;
    let pending = PendingFile::write(&target, content)?;
    std::fs::rename(&pending.path, &target).context(format!("writing {}", path.display()))?;
    sync_folder(folder_of(&target))
}

/// Where a symbolic link leads; `path` itself if it is no link, or leads nowhere.
fn link_target(path: &Path) -> std::io::Result<PathBuf> {
    let is_link = lookup::if_present(path.symlink_metadata())?.is_some_and(|found| found.is_symlink());
    let target = if is_link { lookup::if_present(path.canonicalize())? } else { None };
    Ok(target.unwrap_or_else(|| path.to_owned()))
}

/// Like [`write_private`], for a file that must not be there yet.
///
/// # Errors
/// [`crate::Kind::Conflict`] if the file exists.
pub fn write_new_private(path: &Path, bytes: &[u8]) -> Result<()> {
    let exists = || {
        Error::conflict(format!(
            "{} already exists and is never overwritten; move it away first",
            path.display()
        ))
    };
    if lookup::is_taken(path)? {
        return Err(exists());
    }
    let write = |file: &mut dyn Write| file.write_all(bytes).context(format!("writing {}", path.display()));
    let pending = PendingFile::write(path, write)?;
    // A hard link is the only atomic no-replace operation that every kernel supports.
    match std::fs::hard_link(&pending.path, path) {
        Err(e) if e.kind() == ErrorKind::AlreadyExists => return Err(exists()),
        // FAT and some network filesystems have no hard links; the check above has to suffice.
        Err(_) => std::fs::rename(&pending.path, path).context(format!("writing {}", path.display()))?,
        Ok(()) => {}
    }
    drop(pending);
    sync_folder(folder_of(path))
}

/// A flushed temporary file beside its destination. Removed on drop.
struct PendingFile {
    path: PathBuf,
}

impl Drop for PendingFile {
    fn drop(&mut self) {
        // Usually fails, because the file has been renamed.
        let _ = std::fs::remove_file(&self.path);
    }
}

impl PendingFile {
    fn write(of: &Path, content: impl FnOnce(&mut dyn Write) -> Result<()>) -> Result<PendingFile> {
        static COUNTER: AtomicU64 = AtomicU64::new(0);
        let doing = || format!("writing {}", of.display());
        let Some(name) = of.file_name() else {
            return Err(Error::invalid(format!("{} does not name a file", of.display())));
        };
        let mut prefix = name.to_os_string();
        prefix.push(".tmp.");
        remove_stale(folder_of(of), &prefix);
        // The process id and counter give every writer its own file.
        let number = COUNTER.fetch_add(1, Ordering::Relaxed);
        prefix.push(format!("{}.{number}", std::process::id()));
        let pending = PendingFile { path: of.with_file_name(prefix) };
        // Remove any leftover of an earlier process with the same id.
        match std::fs::remove_file(&pending.path) {
            Err(e) if e.kind() != ErrorKind::NotFound => return Err(Error::from_io(doing(), &e)),
            _ => {}
        }
        let opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&pending.path);
        let file = opened.context(doing())?;
        // The umask or an ACL may have changed the mode.
        file.set_permissions(Permissions::from_mode(0o600)).context(doing())?;
        keep_owner(of, &file).context(doing())?;
        let mut file = BufWriter::new(file);
        content(&mut file)?;
        let file = file.into_inner().map_err(|e| Error::from_io(doing(), e.error()))?;
        file.sync_all().context(doing())?;
        Ok(pending)
    }
}

/// Removes the temporary files of interrupted writers, which can be large.
fn remove_stale(folder: &Path, prefix: &OsStr) {
    let is_stale = |name: OsString| {
        let path = folder.join(&name);
        let begins = name.as_encoded_bytes().starts_with(prefix.as_encoded_bytes());
        let touched = || path.metadata().and_then(|m| m.modified()).ok()?.elapsed().ok();
        (begins && touched().is_some_and(|age| age > STALE_AFTER)).then_some(path)
    };
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        if let Some(path) = is_stale(entry.file_name()) {
            let _ = std::fs::remove_file(path);
        }
    }
}

/// When running as root, gives the new file the owner of the old one, or else of its folder, so that the
/// peer's user can still read it.
fn keep_owner(path: &Path, file: &File) -> std::io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let whose = std::fs::metadata(path).or_else(|_| std::fs::metadata(folder_of(path)))?;
    let now = file.metadata()?;
    if (whose.uid(), whose.gid()) == (now.uid(), now.gid()) {
        return Ok(());
    }
    fchown(file, Some(whose.uid()), Some(whose.gid()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::SystemTime;
    use testkit::unreadable::while_unreadable;

    fn mode(path: &Path) -> u32 {
        path.metadata().expect("metadata").permissions().mode() & 0o777
    }

    fn names(dir: &tempfile::TempDir) -> usize {
        std::fs::read_dir(dir.path()).expect("list").count()
    }

    #[test]
    fn what_root_writes_belongs_to_whose_folder_it_is() {
        if !rustix::process::geteuid().is_root() {
            return;
        }
        let dir = tempfile::tempdir().expect("temp dir");
        let (old, new) = (dir.path().join("service.json"), dir.path().join("identity.json"));
        let (uid, gid) = (54321, 54322);
        std::os::unix::fs::chown(dir.path(), Some(uid), Some(gid)).expect("chown");
        write_new_private(&new, b"{}").expect("write");
        write_private(&old, b"{}").expect("write");
        let owner = |path: &Path| path.metadata().map(|m| (m.uid(), m.gid())).expect("metadata");
        assert_eq!(owner(&new), (uid, gid), "as the folder");
        assert_eq!(owner(&old), (uid, gid), "as the folder");
        std::os::unix::fs::chown(&old, Some(11111), None).expect("chown");
        write_private(&old, b"{ }").expect("write");
        assert_eq!(owner(&old), (11111, gid), "as the file that was there");
    }

    #[test]
    fn only_the_owner_may_read_it() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join("f");
        write_private(&path, b"{}").expect("write");
        assert_eq!(mode(&path), 0o600);
        // Rewriting a world-readable file makes it private.
        std::fs::set_permissions(&path, Permissions::from_mode(0o644)).expect("chmod");
        write_private(&path, b"{ }").expect("write");
        assert_eq!(mode(&path), 0o600);
        assert_eq!(std::fs::read(&path).expect("read"), b"{ }");
        assert_eq!(names(&dir), 1, "no draft is left");
    }

    #[test]
    fn a_new_file_never_replaces_an_old_one() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join("f");
        write_new_private(&path, b"one").expect("first");
        let error = write_new_private(&path, b"two").expect_err("second");
        assert_eq!(error.kind(), crate::Kind::Conflict);
        assert_eq!(std::fs::read(&path).expect("read"), b"one");
        assert_eq!(mode(&path), 0o600);
        assert_eq!(names(&dir), 1);
    }

    #[test]
    fn a_failed_write_leaves_the_old_content() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join("f");
        write_private(&path, b"one").expect("first");
        let failed = write_private_with(&path, |w| {
            w.write_all(b"two")?;
            Err(Error::internal("stop"))
        });
        assert!(failed.is_err());
        assert_eq!(std::fs::read(&path).expect("read"), b"one");
        assert_eq!(names(&dir), 1, "no draft is left");
    }

    #[test]
    fn drafts_that_were_cut_off_are_removed_in_the_end() {
        let dir = tempfile::tempdir().expect("temp dir");
        let old = [("f.tmp.77.0", 2), ("f.tmp.78.0", 0), ("f.tmpl", 2), ("ff.tmp.77.0", 2)];
        for (name, days) in old {
            let file = File::create(dir.path().join(name)).expect("a draft");
            file.set_modified(SystemTime::now() - STALE_AFTER * days).expect("its age");
        }
        write_private(&dir.path().join("f"), b"new").expect("written");
        let left = |name: &str| dir.path().join(name).exists();
        assert_eq!(old.map(|(name, _)| left(name)), [false, true, true, true]);
    }

    #[test]
    fn a_link_that_cannot_be_followed_is_not_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        write_private(&path, b"old").unwrap();
        assert!(while_unreadable(&path, || write_private(&path, b"new")).is_err());
    }
}
