//! A loop-mounted disk image that can be unplugged and plugged in again. Needs root.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// A disk image and its mount point. It is unmounted on drop.
pub struct LoopDisk {
    image: PathBuf,
    pub at: PathBuf,
}

fn run(program: &str, args: &[&str]) -> Result<Output, String> {
    let output = Command::new(program).args(args).output().map_err(|e| format!("{program}: {e}"))?;
    match output.status.success() {
        true => Ok(output),
        false => Err(format!("{program} {args:?}: {}", String::from_utf8_lossy(&output.stderr))),
    }
}

impl LoopDisk {
    /// Mounts an ext4 disk of this many MiB at a folder. Returns `None` and skips the test if that is not
    /// possible.
    pub fn new(image: &Path, at: &Path, mebibytes: u64) -> Option<LoopDisk> {
        LoopDisk::with_reserve(image, at, mebibytes, 0)
    }

    /// Like [`LoopDisk::new`], with a percentage reserved for root. The ext4 default is 5.
    pub fn with_reserve(image: &Path, at: &Path, mebibytes: u64, percent: u8) -> Option<LoopDisk> {
        std::fs::create_dir_all(at).expect("a mount point");
        std::fs::File::create(image).and_then(|f| f.set_len(mebibytes << 20)).expect("an image");
        let disk = LoopDisk { image: image.to_owned(), at: at.to_owned() };
        let options = ["-q", "-F", "-m", &percent.to_string(), disk.image.to_str().expect("UTF-8")];
        match run("mkfs.ext4", &options).and_then(|_| disk.try_plug_in()) {
            Ok(()) => Some(disk),
            Err(why) => {
                eprintln!("{why}");
                super::skip("disks that are unplugged or frozen need root, `mkfs.ext4` and loop devices");
                None
            }
        }
    }

    fn try_plug_in(&self) -> Result<(), String> {
        let (image, at) = (self.image.to_str().expect("UTF-8"), self.at.to_str().expect("UTF-8"));
        run("mount", &["-o", "loop,errors=remount-ro", image, at]).map(drop)
    }

    /// Mounts it.
    pub fn plug_in(&self) {
        self.try_plug_in().expect("mounted");
    }

    /// Unmounts the disk, even if it is in use.
    pub fn unplug(&self) {
        run("umount", &["-l", self.at.to_str().expect("UTF-8")]).expect("unmounted");
    }

    /// Waits until the disk is no longer in use. Until then, mounting it returns the old file system
    /// instance, with its errors.
    pub fn wait_released(&self) {
        // Every mount namespace that other tests have made meanwhile has a copy of the mount. Replacing the
        // mount point detaches those.
        let replacement = self.at.with_extension("replacement");
        std::fs::create_dir(&replacement).expect("a folder");
        std::fs::rename(&replacement, &self.at).expect("an empty mount point");
        let image = self.image.to_str().expect("UTF-8");
        super::wait_for("the disk to be let go", std::time::Duration::from_secs(30), || {
            let users = run("losetup", &["-j", image])?;
            match users.stdout.is_empty() {
                true => Ok(()),
                false => Err(String::from_utf8_lossy(&users.stdout).into_owned()),
            }
        });
    }

    /// Makes all uncached reads and writes fail, as when the disk's cable is pulled.
    pub fn fail(&self) {
        // EXT4_IOC_SHUTDOWN, without writing the journal.
        self.ioctl("0x8004587d", "pack('L', 2)");
    }

    fn ioctl(&self, number: &str, argument: &str) {
        let script = format!(
            "open(my $f, '<', $ARGV[0]) or die $!; my $a = {argument}; ioctl($f, {number}, $a) or die $!"
        );
        run("perl", &["-e", &script, self.at.to_str().expect("UTF-8")]).expect("ioctl");
    }

    /// Makes the kernel stop writing to the disk, as it does after an error.
    pub fn turn_read_only(&self) {
        let _ = run("mount", &["-o", "remount,abort", self.at.to_str().expect("UTF-8")]);
    }

    /// Fills the disk to the last byte, including the space reserved for root.
    pub fn fill(&self) {
        let mut file = std::fs::File::create(self.at.join("others")).expect("a file");
        let chunk = vec![1; 1 << 20];
        while std::io::Write::write(&mut file, &chunk).is_ok_and(|written| written > 0) {}
        let _ = file.sync_all();
    }

    /// Free bytes, including those reserved for root.
    pub fn free(&self) -> u64 {
        let stat = rustix::fs::statvfs(&self.at).expect("statvfs");
        stat.f_bfree * stat.f_frsize
    }

    /// The mount point, whether or not the disk is mounted.
    pub fn at(&self) -> &Path {
        &self.at
    }

    /// The sorted names in the mount point.
    pub fn names(&self) -> Vec<String> {
        let entries = std::fs::read_dir(&self.at).expect("the folder");
        let mut names: Vec<String> =
            entries.map(|e| e.expect("entry").file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        names
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        let _ = run("umount", &["-l", self.at.to_str().expect("UTF-8")]);
    }
}
