//! The release executables for other architectures, and the wrappers that run them on this machine.

use std::path::PathBuf;
use std::process::Command;

/// A 64-bit Pi.
pub const AARCH64: &str = "aarch64-unknown-linux-musl";
/// A Pi with a 32-bit system.
pub const ARMV7: &str = "armv7-unknown-linux-musleabihf";
/// A PC: no emulation.
pub const X86_64: &str = "x86_64-unknown-linux-musl";

/// A wrapper that runs the executable for `target`. Returns `None` and skips the test if the executable or
/// the emulator is missing.
pub fn foreign(target: &str) -> Option<PathBuf> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/foreign");
    let output = Command::new(script).args(["--wrapper", target]).output().expect("tests/foreign starts");
    if !output.status.success() {
        super::skip(String::from_utf8_lossy(&output.stderr).trim());
        return None;
    }
    Some(PathBuf::from(String::from_utf8_lossy(&output.stdout).trim()))
}
