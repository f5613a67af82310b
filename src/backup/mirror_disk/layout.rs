//! The files on a disk. Anybody may have written them, so no symbolic link is followed and every read has a limit.

use crate::jobs::folder::OpenFolder;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::content::exact_cid;
use pinfold_base::space::VolumeSpace;
use pinfold_base::types::json;
use pinfold_base::{durable, lookup, random};
use pinfold_cluster::mirrors::{Receipt, MAX_RECEIPTS};
use rustix::fs::{flock, FlockOperation, OFlags};
use rustix::io::Errno;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

pub const TOP_FOLDER: &str = "pinfold-mirrors";
const DISK_FILE: &str = "disk.json";
pub(super) const SOURCE_FILE: &str = "source.json";
pub(super) const RECORD_FILE: &str = "version.ipns-record";
/// Every file is written under this name first.
const UNFINISHED: &str = "unfinished.tmp";
const FORMAT: u32 = 1;
const MAX_JSON: u64 = 256 << 10;
const MAX_NAMES: usize = 1 << 17;
const MAX_SOURCES: usize = 256;

#[derive(Serialize, Deserialize)]
struct DiskFile {
    format: u32,
    id: String,
}

/// Nothing in it is signed.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct SourceFile {
    /// The name of the folder.
    pub title: String,
    /// Counts the deltas that the source has written here.
    pub trip: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ReceiptFile {
    /// The last one that the site has read.
    pub trip: u64,
    pub receipt: Receipt,
}

pub(super) struct DiskFolder {
    open: OpenFolder,
    /// The permissions of the disk's own folder, so that a disk that is open to every site stays so.
    mode: u32,
}

pub(super) struct Disk {
    pub id: String,
    /// Its id is missing or damaged, so `id` is made up.
    pub has_lost_id: bool,
    pub top: DiskFolder,
    _lock: File,
}

pub(super) fn part_name(number: usize) -> String {
    format!("{number:06}.car")
}

impl Disk {
    pub fn open(path: &Path, may_create: bool) -> Result<Disk> {
        let open = OpenFolder::open(path)?;
        let root = DiskFolder { mode: open.handle().metadata()?.mode() & 0o777, open };
        let unused = || {
            Error::not_found(format!("{path:?} has no mirrors on it: mount the disk, or give it a folder with `pinfold mirror sync --assign`"))
        };
        let top = if may_create {
            root.created(TOP_FOLDER)?
        } else {
            root.child(TOP_FOLDER)?.ok_or_else(unused)?
        };
        let lock = File::open(top.open.handle())?;
        if flock(&lock, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK) {
            return Err(Error::conflict(format!(
                "another command is using {path:?}: wait until it has finished"
            )));
        }
        let stored = top.read_json::<DiskFile>(DISK_FILE)?;
        let has_lost_id = stored.is_none() && !may_create;
        let file = match stored {
            Some(file) => file,
            // Without its id, a disk is assigned nothing.
            None => {
                let new = DiskFile { format: FORMAT, id: format!("{:016x}", random::id()?) };
                if may_create {
                    top.write(DISK_FILE, &json::to_vec(&new)?)?;
                }
                new
            }
        };
        if file.format > FORMAT {
            return Err(Error::version(format!(
                "a newer pinfold has written {path:?}: upgrade pinfold here"
            )));
        }
        Ok(Disk { id: file.id, has_lost_id, top, _lock: lock })
    }

    /// The names of the sources that have a folder.
    pub fn sources(&self) -> Result<Vec<String>> {
        let is_key = |name: &String| {
            name.starts_with("k51") && exact_cid(name).is_ok() && self.top.child(name).is_ok()
        };
        Ok(self.top.names()?.into_iter().filter(is_key).take(MAX_SOURCES).collect())
    }
}

impl DiskFolder {
    pub fn child(&self, name: &str) -> Result<Option<DiskFolder>> {
        Ok(self.open.child(name.as_ref())?.map(|open| DiskFolder { open, mode: self.mode }))
    }

    pub fn created(&self, name: &str) -> Result<DiskFolder> {
        if let Some(folder) = self.child(name)? {
            return Ok(folder);
        }
        let open = self.open.create_child(name.as_ref())?;
        // FAT has no permissions.
        let _ = fs::set_permissions(open.handle(), Permissions::from_mode(self.mode));
        Ok(DiskFolder { open, mode: self.mode })
    }

    pub fn space(&self) -> Option<VolumeSpace> {
        VolumeSpace::at(&self.open.handle())
    }

    pub fn failed(&self, error: impl Into<io::Error>) -> Error {
        Error::from_io(format!("using {:?}", self.open.path), &error.into())
    }

    fn names(&self) -> Result<Vec<String>> {
        let list = || {
            fs::read_dir(self.open.handle())?
                .take(MAX_NAMES)
                .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
                .collect::<io::Result<Vec<_>>>()
        };
        let mut names = list().map_err(|error| self.failed(error))?;
        names.sort_unstable();
        Ok(names)
    }

    /// `None` unless it is a regular file.
    pub fn open_file(&self, name: &str) -> Result<Option<File>> {
        if self.size_of(name)?.is_none() {
            return Ok(None);
        }
        self.open.open_inside(name.as_ref(), OFlags::RDONLY).map(Some).map_err(|error| self.failed(error))
    }

    fn size_of(&self, name: &str) -> Result<Option<u64>> {
        let found = lookup::if_present(self.open.handle().join(name).symlink_metadata())
            .map_err(|error| self.failed(error))?;
        Ok(found.filter(fs::Metadata::is_file).map(|file| file.len()))
    }

    /// `None` if it is missing or damaged.
    pub fn read_json<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        Ok(self.read_small_file(name)?.and_then(|text| serde_json::from_slice(&text).ok()))
    }

    pub fn read_small_file(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let (Some(file), mut bytes) = (self.open_file(name)?, Vec::new()) else { return Ok(None) };
        file.take(MAX_JSON).read_to_end(&mut bytes).map_err(|error| self.failed(error))?;
        Ok(Some(bytes))
    }

    pub fn begin_file(&self) -> Result<File> {
        self.remove(UNFINISHED)?;
        let file = self
            .open
            .open_inside(UNFINISHED.as_ref(), OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)
            .map_err(|error| self.failed(error))?;
        let _ = file.set_permissions(Permissions::from_mode(self.mode & 0o666));
        Ok(file)
    }

    pub fn finish_file(&self, file: &File, name: &str) -> Result<()> {
        let folder = self.open.handle();
        file.sync_all()
            .and_then(|()| fs::rename(folder.join(UNFINISHED), folder.join(name)))
            .map_err(|error| self.failed(error))?;
        durable::sync_folder(&folder)
    }

    pub fn write(&self, name: &str, content: &[u8]) -> Result<()> {
        let mut file = self.begin_file()?;
        file.write_all(content).map_err(|error| self.failed(error))?;
        self.finish_file(&file, name)
    }

    pub fn remove(&self, name: &str) -> Result<()> {
        lookup::if_present(fs::remove_file(self.open.handle().join(name)))
            .map(drop)
            .map_err(|error| self.failed(error))
    }

    /// The archives of the delta in their order, with their sizes.
    pub fn parts(&self) -> Result<Vec<(String, u64)>> {
        let is_part = |name: &String| {
            name.strip_suffix(".car")
                .and_then(|number| number.parse().ok())
                .is_some_and(|number| part_name(number) == *name)
        };
        self.names()?
            .into_iter()
            .filter(is_part)
            .filter_map(|name| Some(self.size_of(&name).transpose()?.map(|size| (name, size))))
            .collect()
    }

    /// Removes the delta from its end, so that what a stop leaves is still of use.
    pub fn clear(&self) -> Result<()> {
        self.parts()?
            .iter()
            .rev()
            .map(|(name, _)| name.as_str())
            .chain([RECORD_FILE, UNFINISHED])
            .try_for_each(|name| self.remove(name))?;
        durable::sync_folder(&self.open.handle())
    }

    /// Latest first. One that cannot be read only makes the next delta less fitting.
    pub fn receipts(&self) -> Result<Vec<ReceiptFile>> {
        let mut all = Vec::<ReceiptFile>::new();
        for name in
            self.names()?.iter().filter(|name| name.starts_with("receipt-") && name.ends_with(".json"))
        {
            if let Ok(Some::<ReceiptFile>(file)) = self.read_json(name) {
                all.insert(all.partition_point(|other| other.trip >= file.trip), file);
                all.truncate(MAX_RECEIPTS);
            }
        }
        Ok(all)
    }
}
