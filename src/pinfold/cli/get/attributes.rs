//! The mode and time of a downloaded file.

use crate::cli::private_output;
use cid::Cid;
use rustix::fs::{utimensat, AtFlags, Timespec, Timestamps, CWD, UTIME_OMIT};
use std::path::Path;
use std::{fs, io};

const SECOND: i128 = 1_000_000_000;

/// What a peer says about the next entry of an archive.
#[derive(Default)]
pub(super) struct PaxRecords {
    time: Option<i128>,
    mode: Option<u32>,
    pub(super) cid: Option<Cid>,
    /// The size of a file whose content is left out.
    pub(super) omitted: Option<u64>,
    /// Why the peer cannot read the entry of this name.
    pub(super) lost: Option<String>,
}

impl PaxRecords {
    pub(super) fn parse(records: &[u8]) -> PaxRecords {
        let value = |key: &str| {
            tar::PaxExtensions::new(records)
                .map_while(Result::ok)
                .find(|record| record.key() == Ok(key))?
                .value()
                .ok()
        };
        let nanos = |text: &str| {
            let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
            format!("{seconds}{fraction:0<9.9}").parse().ok()
        };
        PaxRecords {
            time: value("mtime").and_then(nanos),
            mode: value("PINFOLD.mode").and_then(|mode| u32::from_str_radix(mode, 8).ok()),
            cid: value("PINFOLD.cid").and_then(|cid| cid.parse().ok()),
            omitted: value("PINFOLD.omitted").and_then(|size| size.parse().ok()),
            lost: value("PINFOLD.lost").map(str::to_owned),
        }
    }
}

/// Attributes that are `None` keep the defaults of a new file.
#[derive(Clone, Copy, Debug)]
pub(super) struct FileAttributes {
    mode: Option<u32>,
    /// Nanoseconds since 1970.
    time: Option<i128>,
}

impl FileAttributes {
    pub(super) fn of(header: &tar::Header, pax: &PaxRecords) -> FileAttributes {
        // A plain tar header cannot express "unset", so the default values stand for that.
        let (usual, least) = if header.entry_type().is_dir() { (0o755, 0o700) } else { (0o644, 0) };
        let mode = header.mode().ok().filter(|mode| mode & 0o777 != usual).map(|mode| mode | least);
        let time = header.mtime().ok().filter(|time| *time != 0).map(|time| i128::from(time) * SECOND);
        // Drop the setuid, setgid and sticky bits: the archive is not trusted.
        FileAttributes { mode: pax.mode.or(mode).map(|mode| mode & 0o777), time: pax.time.or(time) }
    }

    /// Must not be called on a symbolic link.
    pub(super) fn apply(self, path: &Path) -> io::Result<()> {
        if let Some(mode) = self.mode {
            unless_unsupported(fs::set_permissions(path, private_output::permissions(mode)))?;
        }
        self.apply_time(path)
    }

    pub(super) fn apply_time(self, path: &Path) -> io::Result<()> {
        let split = |time: i128| {
            Some(Timespec {
                tv_sec: time.div_euclid(SECOND).try_into().ok()?,
                tv_nsec: time.rem_euclid(SECOND) as _,
            })
        };
        let Some(last_modification) = self.time.and_then(split) else { return Ok(()) };
        let times =
            Timestamps { last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT }, last_modification };
        unless_unsupported(utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW).map_err(io::Error::from))
    }
}

/// FAT and some network drives have no modes, and let only the owner of the mount set times.
fn unless_unsupported(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error)
            if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported) =>
        {
            Ok(())
        }
        other => other,
    }
}
