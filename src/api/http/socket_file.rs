//! The file of a Unix socket. Only two are ever deleted: our own, and a socket that nobody listens on.

use rustix::io::Errno;
use rustix::net::{connect, socket_with, AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

/// Whether a socket that nobody listens on is at this path, as a killed daemon leaves it; false if nothing is
/// there.
///
/// # Errors
/// [`ErrorKind::AddrInUse`] for a live socket, [`ErrorKind::AlreadyExists`] for any other file.
pub fn is_stale(path: &Path) -> io::Result<bool> {
    match fs::symlink_metadata(path) {
        Ok(file) if file.file_type().is_socket() => {}
        Ok(_) => return Err(Errno::EXIST.into()),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    }
    // A blocking attempt would wait for ever on a server that has stopped accepting.
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let probe = socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    match connect(&probe, &SocketAddrUnix::new(path)?) {
        Err(Errno::CONNREFUSED) => Ok(true),
        Ok(()) | Err(Errno::AGAIN | Errno::PROTOTYPE) => Err(Errno::ADDRINUSE.into()),
        Err(error) => Err(error.into()),
    }
}

/// The likely cause and fix for a failure to bind a Unix socket.
pub fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        ErrorKind::AddrInUse => {
            "another program uses it; stop that program or choose another path in service.json"
        }
        ErrorKind::AlreadyExists => {
            "that file is not a socket; move it or choose another path in service.json"
        }
        ErrorKind::NotFound => "its folder does not exist; create it or choose another path in service.json",
        _ => "choose a path that the peer's user may write to in service.json",
    }
}

/// Removes the file when it is dropped.
#[derive(Debug)]
pub(super) struct SocketFile {
    pub(super) path: PathBuf,
    identity: (u64, u64),
}

impl SocketFile {
    pub(super) fn bind(path: PathBuf) -> io::Result<(SocketFile, UnixListener)> {
        if is_stale(&path)? {
            fs::remove_file(&path)?;
        }
        let listener = UnixListener::bind(&path)?;
        Ok((SocketFile { identity: identity(&path)?, path }, listener))
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // A start script may have deleted our socket during shutdown, and a new daemon may own the path by
        // now.
        if identity(&self.path).is_ok_and(|found| found == self.identity) {
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn identity(path: &Path) -> io::Result<(u64, u64)> {
    fs::symlink_metadata(path).map(|file| (file.dev(), file.ino()))
}
