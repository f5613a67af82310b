//! The process that examines one picture: `pinfold --make-thumbnail decode|exif LENGTH`.
//!
//! It lowers its own limits, writes [`READY`], reads `LENGTH` bytes from standard input, and writes a
//! [`PictureInfo`](crate::PictureInfo) in postcard's encoding.

use rustix::process::{self, DumpableBehavior, Resource, Rlimit};
use std::io::{self, Read as _, Write as _};
use std::process::ExitCode;

const FLAG: &str = "--make-thumbnail";
/// A crash after this byte is the picture's fault. It is also the version of the output, since an upgrade may
/// replace the executable under a running peer.
pub const READY: u8 = 1;
/// Leaves 4 MB of the 64 for the stack and the code.
const MAX_HEAP_BYTES: u64 = 60_000_000;
const MAX_CPU_SECONDS: u64 = 30;

pub fn arguments(decodes: bool, length: u64) -> [String; 3] {
    [FLAG.to_owned(), if decodes { "decode" } else { "exif" }.to_owned(), length.to_string()]
}

pub fn is_invoked() -> bool {
    std::env::args_os().nth(1).is_some_and(|argument| argument == FLAG)
}

pub fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("cannot make a thumbnail: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> io::Result<()> {
    let argument =
        |index| std::env::args_os().nth(index).and_then(|text| text.into_string().ok()).unwrap_or_default();
    let (decodes, length) = (argument(2) == "decode", argument(3).parse().map_err(io::Error::other)?);
    confine()?;
    let mut output = io::stdout().lock();
    output.write_all(&[READY])?;
    output.flush()?;
    let mut file = vec![0; length];
    io::stdin().read_exact(&mut file)?;
    output.write_all(&postcard::to_stdvec(&crate::examine(&file, decodes)).map_err(io::Error::other)?)?;
    output.flush()
}

fn confine() -> io::Result<()> {
    // A board that runs out of memory should kill this process, not the peer. A sandbox may forbid the
    // request.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    // rustix calls prlimit64, which the systemd units allow although they forbid setrlimit.
    for (resource, limit) in [(Resource::Data, MAX_HEAP_BYTES), (Resource::Cpu, MAX_CPU_SECONDS)] {
        let inherited = process::getrlimit(resource);
        let current = Some(inherited.current.unwrap_or(limit).min(limit));
        process::setrlimit(resource, Rlimit { current, ..inherited })?;
    }
    // A core dump would leave a copy of the picture behind.
    Ok(process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}
