//! What the system says about mounts: what should be mounted and is not, what went read-only, which device is
//! gone.
//!
//! Nothing here touches a disk, so these checks neither wake a sleeping disk nor block on a hung one.
//!
//! An empty mount point that a sandbox has bind-mounted onto itself must never be mistaken for a mounted
//! disk.

use pinfold_base::error::{Context as _, Result};
use pinfold_base::lookup::{self, hint};
use pinfold_base::snap::DeniableAccess;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const FSTAB: &str = "/etc/fstab";
const MOUNTINFO: &str = "/proc/self/mountinfo";
/// Block devices by their numbers.
const DEVICES: &str = "/sys/dev/block";
/// Network file systems: the name in mountinfo, the statfs magic number, and the display name.
const REMOTE: &[(&str, u32, &str)] = &[
    ("nfs", 0x6969, "NFS"),
    ("nfs4", 0x6969, "NFS"),
    ("cifs", 0xff53_4d42, "SMB"),
    ("smb3", 0xfe53_4d42, "SMB"),
    ("smbfs", 0x517b, "SMB"),
    ("9p", 0x0102_1997, "9P"),
    ("afs", 0x5346_414f, "AFS"),
    ("ceph", 0x00c3_6400, "Ceph"),
    ("coda", 0x7375_7245, "Coda"),
    ("lustre", 0x0bd0_0bd0, "Lustre"),
    ("ncpfs", 0x564c, "NCP"),
];
/// FUSE network file systems. They share a magic number with local ones such as NTFS, so only the name
/// identifies them.
const REMOTE_FUSE: &[&str] = &[
    "ceph-fuse",
    "curlftpfs",
    "davfs",
    "glusterfs",
    "juicefs",
    "mfs",
    "rclone",
    "s3fs",
    "smbnetfs",
    "sshfs",
];

/// The state of the mount that contains a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MountHealth {
    /// The kernel reports no problem.
    Well,
    ReadOnly,
    /// The file system was shut down after errors.
    Dead,
}

/// An fstab mount point at which nothing is mounted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingMount {
    pub point: PathBuf,
    /// The device as fstab names it.
    pub device: String,
}

/// The relevant fields of a line of mountinfo.
struct Mount<'a> {
    /// The directory within the file system that is mounted.
    root: PathBuf,
    point: PathBuf,
    /// `ext4`, `nfs4`, `fuse.sshfs`.
    kind: &'a str,
    options: Vec<&'a str>,
}

/// Decodes a path from fstab or mountinfo, which escape spaces and the like as three octal digits.
fn path(text: &str) -> PathBuf {
    let (bytes, mut out) = (text.as_bytes(), Vec::with_capacity(text.len()));
    let mut at = 0;
    while at < bytes.len() {
        let octal = bytes.get(at + 1..at + 4).and_then(|d| std::str::from_utf8(d).ok());
        match octal.filter(|_| bytes[at] == b'\\').and_then(|d| u8::from_str_radix(d, 8).ok()) {
            Some(byte) => {
                out.push(byte);
                at += 4;
            }
            None => {
                out.push(bytes[at]);
                at += 1;
            }
        }
    }
    PathBuf::from(OsString::from_vec(out))
}

/// All mounts, in order. The last one at a mount point hides the others.
fn mounts(text: &str) -> Vec<Mount<'_>> {
    text.lines()
        .filter_map(|line| {
            let (own, system) = line.split_once(" - ")?;
            let mut places = own.split(' ').skip(3);
            let (root, point) = (path(places.next()?), path(places.next()?));
            let own = own.split(' ').nth(5)?.split(',');
            let options = own.chain(system.split(' ').nth(2).unwrap_or_default().split(',')).collect();
            Some(Mount { root, point, kind: system.split(' ').next()?, options })
        })
        .collect()
}

fn mount_of<'m, 'a>(mounts: &'m [Mount<'a>], folder: &Path) -> Option<&'m Mount<'a>> {
    let under = mounts.iter().filter(|m| folder.starts_with(&m.point));
    under.max_by_key(|m| m.point.components().count())
}

/// Resolves symbolic links in the part of the path that exists.
fn real(path: &Path) -> PathBuf {
    let there = path.ancestors().find_map(|above| Some((above, std::fs::canonicalize(above).ok()?)));
    match there {
        Some((above, real)) => path.strip_prefix(above).map_or_else(|_| real.clone(), |rest| real.join(rest)),
        None => path.to_owned(),
    }
}

/// The kernel's list of mounts.
fn mountinfo() -> Option<String> {
    static LIST: DeniableAccess = DeniableAccess::untried();
    LIST.attempt(|| std::fs::read_to_string(MOUNTINFO)).ok()
}

/// The state of the mount that contains `folder`. Without the list of mounts, which a sandbox may deny for
/// good, no fault is known: a broken mount then shows only in the errors of its reads and writes.
pub fn health(folder: &Path) -> MountHealth {
    let Some(text) = mountinfo() else { return MountHealth::Well };
    health_in(&text, &real(folder))
}

fn health_in(mountinfo: &str, folder: &Path) -> MountHealth {
    let mounts = mounts(mountinfo);
    let Some(mount) = mount_of(&mounts, folder) else { return MountHealth::Well };
    let says = |word| mount.options.contains(&word);
    match (says("shutdown"), says("ro") || says("emergency_ro")) {
        (true, _) => MountHealth::Dead,
        (_, true) => MountHealth::ReadOnly,
        _ => MountHealth::Well,
    }
}

/// The type of the file system that a folder lies on: `ext4`, `fuse.mergerfs`.
pub fn file_system(folder: &Path) -> Option<String> {
    let text = mountinfo()?;
    mount_of(&mounts(&text), &real(folder)).map(|mount| mount.kind.to_owned())
}

/// Names the RAM-backed file system that contains `folder`, if any; its contents would not survive a power
/// cut. The overlay of a read-only system (raspi-config, overlayroot) counts, but a container's does not.
pub fn in_memory(folder: &Path) -> Option<&'static str> {
    const TMPFS: u64 = 0x0102_1994;
    const RAMFS: u64 = 0x8584_58f6;
    const OVERLAY: u64 = 0x794c_7630;
    // The type of `f_type` differs between platforms; magic numbers have 32 bits.
    let kind = rustix::fs::statfs(folder).ok()?.f_type as u64 & 0xffff_ffff;
    let boot = || std::fs::read_to_string("/proc/cmdline").unwrap_or_default();
    match kind {
        TMPFS => Some("tmpfs"),
        RAMFS => Some("ramfs"),
        OVERLAY if is_overlaid(&boot()) => Some("an overlay of a system that is kept read-only"),
        _ => None,
    }
}

/// The network file system that a folder lies on, or will lie on when it is made.
pub fn remote(folder: &Path) -> Option<&'static str> {
    let folder = real(folder);
    let there = folder.ancestors().find(|path| hint::exists(path))?;
    // As in `in_memory`.
    let number = rustix::fs::statfs(there).ok()?.f_type as u64 & 0xffff_ffff;
    let told = mountinfo().unwrap_or_default();
    let mounts = mounts(&told);
    remote_in(mount_of(&mounts, &folder).map(|mount| mount.kind), number)
}

/// Identifies a network file system by name, or by magic number if the name is unknown.
fn remote_in(name: Option<&str>, number: u64) -> Option<&'static str> {
    if let Some(program) = name.and_then(|name| name.strip_prefix("fuse.")) {
        return REMOTE_FUSE.iter().find(|remote| **remote == program).copied();
    }
    let same = |of: &&(&str, u32, &str)| name.map_or(u64::from(of.1) == number, |name| name == of.0);
    REMOTE.iter().find(same).map(|(_, _, shown)| *shown)
}

/// Whether the kernel command line asks for a read-only root with an overlay in memory.
fn is_overlaid(cmdline: &str) -> bool {
    cmdline.split_whitespace().any(|word| word == "boot=overlay" || word.starts_with("overlayroot=tmpfs"))
}

/// Whether a block device has been unplugged. False for file systems without one.
pub(super) fn device_is_gone(device: u64) -> bool {
    is_missing(Path::new(DEVICES), device)
}

fn is_missing(devices: &Path, device: u64) -> bool {
    const SYSFS: u64 = 0x6265_6572;
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    // A container may have an empty folder instead of sysfs, which proves nothing.
    let is_sysfs = || rustix::fs::statfs(devices).is_ok_and(|on| on.f_type as u64 & 0xffff_ffff == SYSFS);
    major != 0 && is_sysfs() && lookup::exists(&devices.join(format!("{major}:{minor}"))) == Ok(false)
}

/// Finds an fstab mount point at or above `path` at which nothing is mounted.
pub fn unmounted(path: &Path) -> Result<Option<MissingMount>> {
    let Some(mountinfo) = mountinfo() else { return Ok(None) };
    let fstab = match std::fs::read(FSTAB) {
        // A sandbox may hide it for good.
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {
            return Ok(None)
        }
        read => read.context(format!("reading {FSTAB}"))?,
    };
    let same_device = |point: &Path| {
        let device = |path: &Path| path.metadata().map(|m| m.dev()).ok();
        point.parent().is_some_and(|above| device(point) == device(above))
    };
    Ok(unmounted_in(&String::from_utf8_lossy(&fstab), &mountinfo, &real(path), same_device))
}

fn unmounted_in(
    fstab: &str,
    mountinfo: &str,
    wanted: &Path,
    same_device: impl Fn(&Path) -> bool,
) -> Option<MissingMount> {
    let mounts = mounts(mountinfo);
    for line in fstab.lines().map(str::trim).filter(|line| !line.starts_with('#')) {
        let mut fields = line.split_whitespace();
        let (Some(device), Some(at)) = (fields.next(), fields.next()) else { continue };
        let (point, options) = (path(at), fields.nth(1).unwrap_or_default());
        if !point.is_absolute() || point.parent().is_none() || !wanted.starts_with(&point) {
            continue;
        }
        let bound = options.split(',').any(|o| o == "bind" || o == "rbind");
        // A sandbox bind-mounts a folder onto itself to make it writable. That is still the parent's disk.
        let is_itself = |m: &Mount<'_>| m.root != Path::new("/") && !bound && same_device(&point);
        let mounted = mounts.iter().any(|m| m.point == point && !is_itself(m));
        if !mounted {
            return Some(MissingMount { point, device: device.to_owned() });
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const FSTAB: &str = "# <file system> <mount point>\n\
        UUID=1 / ext4 defaults 0 1\n\
        UUID=2 /mnt/disk ext4 nofail 0 2\n\
        UUID=3 /mnt/with\\040space ext4 nofail 0 2\n\
        /srv/a /srv/b none bind 0 0\n\
        UUID=4 none swap sw 0 0\n";
    #[test]
    fn a_device_is_gone_only_where_devices_are_told() {
        let empty = tempfile::tempdir().expect("a folder");
        let nobody = rustix::fs::makedev(4_000, 77);
        assert!(!is_missing(empty.path(), nobody), "as Podman hides them");
        assert!(!is_missing(Path::new("/nowhere"), nobody));
        assert_eq!(is_missing(Path::new(DEVICES), nobody), Path::new(DEVICES).is_dir());
    }

    const ROOT: &str = "22 1 179:2 / / rw,noatime shared:1 - ext4 /dev/root rw\n";

    fn mounted(line: &str) -> String {
        format!("{ROOT}{line}\n")
    }

    #[test]
    fn what_fstab_wants_and_nobody_mounted_is_found() {
        let missing = |info: &str, at: &str| {
            unmounted_in(FSTAB, info, Path::new(at), |_| true).map(|u| (u.point, u.device))
        };
        let disk = || Some((PathBuf::from("/mnt/disk"), "UUID=2".to_owned()));
        assert_eq!(missing(ROOT, "/mnt/disk/blocks"), disk());
        assert_eq!(missing(ROOT, "/mnt/disk"), disk());
        assert_eq!(missing(ROOT, "/mnt/disk2/blocks"), None, "another folder of a similar name");
        assert_eq!(missing(ROOT, "/home/pi/.pinfold"), None, "the root is always there");
        assert_eq!(missing(ROOT, "/mnt/with space/x").map(|u| u.1), Some("UUID=3".into()));
        let there = mounted("40 22 8:1 / /mnt/disk rw shared:2 - ext4 /dev/sda1 rw");
        assert_eq!(missing(&there, "/mnt/disk/blocks"), None);
        // A sandbox made the empty place writable by binding it to itself.
        let itself = mounted("41 22 179:2 /mnt/disk /mnt/disk rw shared:3 - ext4 /dev/root rw");
        assert_eq!(missing(&itself, "/mnt/disk/blocks"), disk());
        let bound = mounted("42 22 179:2 /srv/a /srv/b rw shared:3 - ext4 /dev/root rw");
        assert_eq!(missing(&bound, "/srv/b/x"), None, "fstab itself wants a binding there");
    }

    #[test]
    fn a_mount_tells_how_it_is() {
        let of = |own: &str, system: &str| {
            let text = mounted(&format!("40 22 8:1 / /mnt/disk {own} shared:2 - ext4 /dev/sda1 {system}"));
            health_in(&text, Path::new("/mnt/disk/blocks"))
        };
        assert_eq!(of("rw,noatime", "rw"), MountHealth::Well);
        assert_eq!(of("rw", "ro,errors=remount-ro"), MountHealth::ReadOnly);
        assert_eq!(of("ro", "rw"), MountHealth::ReadOnly);
        assert_eq!(of("rw", "rw,emergency_ro"), MountHealth::ReadOnly);
        assert_eq!(of("rw", "rw,shutdown,emergency_ro"), MountHealth::Dead);
        assert_eq!(of("rw", "rw,errors=remount-ro"), MountHealth::Well, "what shall happen has not happened");
        assert_eq!(health_in(ROOT, Path::new("/mnt/disk")), MountHealth::Well);
    }

    #[test]
    fn a_network_file_system_is_known_by_name_or_number() {
        const EXT4: u64 = 0xef53;
        const FUSE: u64 = 0x6573_5546;
        let by_name = [
            ("nfs", Some("NFS")),
            ("nfs4", Some("NFS")),
            ("cifs", Some("SMB")),
            ("smb3", Some("SMB")),
            ("9p", Some("9P")),
            ("fuse.sshfs", Some("sshfs")),
            ("fuse.glusterfs", Some("glusterfs")),
            ("fuseblk", None),
            ("fuse.exfat", None),
            ("ext4", None),
            ("btrfs", None),
        ];
        for (name, remote) in by_name {
            assert_eq!(remote_in(Some(name), EXT4), remote, "{name}");
        }
        let by_number = [
            (0x6969, Some("NFS")),
            (0xff53_4d42, Some("SMB")),
            (0xfe53_4d42, Some("SMB")),
            (0x517b, Some("SMB")),
            (0x0102_1997, Some("9P")),
            (FUSE, None),
            (EXT4, None),
        ];
        for (number, remote) in by_number {
            assert_eq!(remote_in(None, number), remote, "{number:x}");
        }
        assert_eq!(remote(Path::new("/proc/self")), None);
        assert_eq!(remote(&std::env::temp_dir().join("not/made/yet")), None);
        let share = mounted("40 22 0:50 / /mnt/nas rw shared:2 - nfs4 nas:/share rw,vers=4.2");
        let mounts = mounts(&share);
        let kind = |at: &str| mount_of(&mounts, Path::new(at)).map(|mount| mount.kind);
        assert_eq!((kind("/mnt/nas/pinfold"), kind("/mnt/nas2")), (Some("nfs4"), Some("ext4")));
    }

    #[test]
    fn a_root_that_is_kept_as_it_is_writes_to_memory() {
        assert!(is_overlaid("console=tty1 root=PARTUUID=1 boot=overlay rw"));
        assert!(is_overlaid("overlayroot=tmpfs:recurse=0"));
        assert!(!is_overlaid("root=/dev/mmcblk0p2 overlayroot=disabled"));
        assert_eq!(in_memory(Path::new("/proc")), None);
    }

    #[test]
    fn a_device_that_never_was_one_is_not_gone() {
        let here = Path::new("/proc/self").metadata().expect("proc").dev();
        assert!(!device_is_gone(here));
        assert!(device_is_gone(rustix::fs::makedev(240, 4_000)) == Path::new(DEVICES).is_dir());
    }
}
