//! Small disks that fill up, and read-only folders. Both are mounts, so they need root.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A file system mounted at a folder, and unmounted on drop.
pub struct SmallDisk {
    at: PathBuf,
}

/// Runs `mount`. Returns `None` and skips the test if that fails.
fn mount(args: &[&str]) -> Option<()> {
    let output = Command::new("mount").args(args).output().ok()?;
    if !output.status.success() {
        eprintln!("mount {args:?}: {}", String::from_utf8_lossy(&output.stderr));
        super::skip("small disks need root that may mount");
        return None;
    }
    Some(())
}

impl SmallDisk {
    /// An in-memory disk of this many MiB. Returns `None` and skips the test if mounting is not possible.
    pub fn mount(at: &Path, mebibytes: u32) -> Option<SmallDisk> {
        std::fs::create_dir_all(at).expect("a mount point");
        let (size, path) = (format!("size={mebibytes}m,mode=0700"), at.to_str().expect("UTF-8"));
        mount(&["-t", "tmpfs", "-o", &size, "pinfold-test", path])?;
        Some(SmallDisk { at: at.to_owned() })
    }

    /// A USB stick as it is sold, with `vfat` or `exfat`. FUSE stands in for a kernel without that driver.
    pub fn stick(at: &Path, format: &str, mebibytes: u64) -> Option<SmallDisk> {
        let image = at.with_extension(format);
        std::fs::create_dir_all(at).expect("a mount point");
        File::create(&image).and_then(|file| file.set_len(mebibytes << 20)).expect("an image");
        let script = match format {
            "vfat" => r#"mkfs.vfat -F 32 "$1" && { mount -o loop "$1" "$2" || fusefat -o rw+ "$1" "$2"; }"#,
            _ => {
                r#"mkfs.exfat "$1" && { mount -o loop "$1" "$2" || mount -t exfat-fuse -o loop "$1" "$2"; }"#
            }
        };
        let output = Command::new("sh").args(["-c", script, "sh"]).arg(&image).arg(at).output().expect("sh");
        // fusefat exits with 0 even if it fails, and a test would then fill the machine's own disk.
        let device = |path: &Path| std::os::unix::fs::MetadataExt::dev(&path.metadata().expect("a path"));
        if device(at) == device(&image) {
            eprintln!("{}", String::from_utf8_lossy(&output.stderr));
            super::skip("sticks need root that may mount, dosfstools, exfatprogs and their drivers");
            return None;
        }
        Some(SmallDisk { at: at.to_owned() })
    }

    /// Makes an existing folder read-only.
    pub fn read_only(at: &Path) -> Option<SmallDisk> {
        let path = at.to_str().expect("UTF-8");
        mount(&["--bind", path, path])?;
        let disk = SmallDisk { at: at.to_owned() };
        mount(&["-o", "remount,bind,ro", path])?;
        Some(disk)
    }

    /// Free bytes.
    pub fn free(&self) -> u64 {
        let stat = rustix::fs::statvfs(&self.at).expect("statvfs");
        stat.f_bavail * stat.f_frsize
    }

    fn ballast(&self) -> PathBuf {
        self.at.join("ballast")
    }

    /// Writes ballast until this many bytes are free.
    pub fn fill_to(&self, free: u64) {
        let mut file = File::options().create(true).append(true).open(self.ballast()).expect("ballast");
        let chunk = vec![1; 64 << 10];
        while self.free() > free {
            let n = usize::try_from(self.free().saturating_sub(free)).expect("small").min(chunk.len());
            // Another process may take the last bytes, which fills the disk just as well.
            if file.write_all(&chunk[..n]).is_err() {
                return;
            }
        }
    }

    pub fn make_room(&self) {
        std::fs::remove_file(self.ballast()).expect("ballast");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, so that the test's folder can be removed even if a process still has files open.
        let _ = Command::new("umount").arg("-l").arg(&self.at).status();
    }
}
