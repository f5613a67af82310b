//! Keeps a backup folder usable for its owner after root has written to it.

use pinfold_base::durable::{folder_of, make_folder};
use pinfold_base::error::Result;
use rustix::fs::OFlags;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{fchown, lchown, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

/// The user and group of the folder that a path is in. Giving a file to them fails harmlessly for anyone but
/// root, and on FAT.
fn owner(path: &Path) -> (Option<u32>, Option<u32>) {
    folder_of(path).metadata().ok().map(|folder| (folder.uid(), folder.gid())).unzip()
}

/// Creates a private file that must not exist yet.
pub fn create_file(path: &Path) -> io::Result<File> {
    let (user, group) = owner(path);
    let created = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path);
    created.inspect(|file| _ = fchown(file, user, group))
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
    let is_new = !path.exists();
    make_folder(path)?;
    if is_new {
        let (user, group) = owner(path);
        let _ = lchown(path, user, group);
    }
    Ok(())
}
