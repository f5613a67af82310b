//! Keeps a backup folder usable for its owner after root has written to it.

use pinfold_base::durable::{folder_of, make_folder};
use pinfold_base::error::Result;
use pinfold_base::lookup;
use rustix::fs::OFlags;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{fchown, lchown, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

/// Gives a new file or folder to the owner of its parent folder. The chown fails harmlessly on FAT. Only root
/// tries, because a sandbox logs other users' attempts.
fn hand_over(path: &Path, chown: impl FnOnce(Option<u32>, Option<u32>) -> io::Result<()>) {
    if let Some(folder) = folder_of(path).metadata().ok().filter(|_| rustix::process::geteuid().is_root()) {
        let _ = chown(Some(folder.uid()), Some(folder.gid()));
    }
}

/// Creates a private file that must not exist yet.
pub fn create_file(path: &Path) -> io::Result<File> {
    let created = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path);
    created.inspect(|file| hand_over(path, |user, group| fchown(file, user, group)))
}

/// Opens a file for reading and writing, and creates it if necessary.
pub fn open_file(path: &Path) -> io::Result<File> {
    match create_file(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            OpenOptions::new().read(true).write(true).custom_flags(OFlags::NOFOLLOW.bits() as i32).open(path)
        }
        created => created,
    }
}

pub fn make_subfolder(path: &Path) -> Result<()> {
    let is_new = !lookup::exists(path)?;
    make_folder(path)?;
    if is_new {
        hand_over(path, |user, group| lchown(path, user, group));
    }
    Ok(())
}
