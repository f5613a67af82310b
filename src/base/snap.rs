//! What differs when this process runs in pinfold's snap: its folder, its service, and what it may open.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

/// The snap's name on this machine; `None` outside it. A terminal that is itself a snap passes on snapd's
/// variables too, so their presence proves nothing.
pub fn instance() -> Option<String> {
    std::env::var("SNAP_INSTANCE_NAME").ok().filter(|name| name.split('_').next() == Some("pinfold"))
}

/// The folder of the snap's peer; `None` outside the snap.
pub fn folder() -> Option<PathBuf> {
    instance().and(std::env::var_os("SNAP_COMMON")).map(PathBuf::from)
}

/// Whether this is the folder of the snap's peer, which only root may read, and this process is not root.
pub fn is_roots_folder(path: &Path) -> bool {
    folder().as_deref() == Some(path) && !rustix::process::geteuid().is_root()
}

/// Advice to append to an error that the snap's confinement may have caused; otherwise empty.
pub fn advice_for(error: &io::Error) -> String {
    let Some(name) = instance().filter(|_| error.kind() == ErrorKind::PermissionDenied) else {
        return String::new();
    };
    // Root has no privileges in the snap, so the modes of files apply to it too.
    let usable = match rustix::process::geteuid().is_root() {
        true => "as root, the snap can write only to root's folders; it can use your home folder only without sudo",
        false => "the snap can use your own files in your home folder, except hidden ones",
    };
    format!("; {usable}, and disks below /media and /mnt after `sudo snap connect {name}:removable-media`")
}

/// An access that is not repeated once it has been denied, because a sandbox logs every denial.
pub struct DeniableAccess(AtomicBool);

impl DeniableAccess {
    pub const fn untried() -> DeniableAccess {
        DeniableAccess(AtomicBool::new(false))
    }

    pub fn attempt<T>(&self, access: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        if self.0.load(Ordering::Relaxed) {
            return Err(ErrorKind::PermissionDenied.into());
        }
        access().inspect_err(|error| {
            self.0.fetch_or(error.kind() == ErrorKind::PermissionDenied, Ordering::Relaxed);
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_denial_is_final() {
        let access = DeniableAccess::untried();
        for (kind, works_again) in [(ErrorKind::TimedOut, true), (ErrorKind::PermissionDenied, false)] {
            access.attempt(|| Err::<(), _>(kind.into())).unwrap_err();
            assert_eq!(access.attempt(|| Ok(())).is_ok(), works_again);
        }
    }
}
