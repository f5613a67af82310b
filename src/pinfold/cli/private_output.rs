//! Keeps the files that a command writes into a peer's folder private.
//!
//! The snap cannot close its folders to other users, and they are among the few places where root can write.
//! Elsewhere the caller's umask applies, since scripts hand such files to other users.

use pinfold_base::durable::folder_of;
use pinfold_base::lookup;
use pinfold_base::snap;
use rustix::fs::Mode;
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

/// For the whole process, like the umask.
static IS_PRIVATE: AtomicBool = AtomicBool::new(false);

/// If `output` is or may be in a peer's folder, makes all that this process creates from now on private, and
/// returns true.
pub(super) fn protect(output: &Path) -> bool {
    let folder = folder_of(output);
    let folder = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
    let is_in_snap = snap::folder().is_some_and(|common| folder.starts_with(folder_of(&common)));
    let is_peers = |above: &Path| {
        ["identity.json", "service.json"].iter().all(|name| lookup::is_taken(&above.join(name)) != Ok(false))
    };
    let is_private = is_in_snap || folder.ancestors().any(is_peers);
    if is_private {
        rustix::process::umask(Mode::RWXG | Mode::RWXO);
        IS_PRIVATE.store(true, Ordering::Relaxed);
    }
    is_private
}

/// The permissions for a file with a stored `mode`, to which the umask does not apply.
pub(super) fn permissions(mode: u32) -> Permissions {
    Permissions::from_mode(if IS_PRIVATE.load(Ordering::Relaxed) { mode & 0o700 } else { mode })
}

/// Creates or empties a file that the user has named.
pub(super) fn create(output: &Path) -> io::Result<File> {
    let is_private = protect(output);
    let file = File::create(output)?;
    if is_private && file.metadata()?.is_file() {
        file.set_permissions(Permissions::from_mode(0o600))?;
    }
    Ok(file)
}
