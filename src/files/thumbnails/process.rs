//! Feeds a picture to [`pinfold_thumbnail::child`], and tells a bad picture from trouble on the board.

use bytes::Bytes;
use futures::stream::{BoxStream, TryStreamExt as _};
use futures::{AsyncReadExt as _, AsyncWriteExt as _};
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::runtime;
use pinfold_thumbnail::{child, PictureInfo};
use rustix::process::Signal;
use smol::Async;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Includes reading the file. The child limits its CPU time itself.
const TIMEOUT: Duration = Duration::from_secs(90);
const MAX_OUTPUT_BYTES: u64 = 1 << 20;
/// A panic or a failed allocation, a stack overflow, and the CPU time limit.
const CAUSED_BY_PICTURE: [Signal; 3] = [Signal::ABORT, Signal::SEGV, Signal::XCPU];

/// Ends the process when its request is cancelled.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Returns `None` if the picture crashed the child. After an error, another attempt may succeed.
pub(super) async fn run(
    program: fn() -> Command,
    decodes: bool,
    length: u64,
    content: BoxStream<'_, Result<Bytes>>,
) -> Result<Option<PictureInfo>> {
    let spawn = move || {
        let mut command = program();
        // The environment may hold the cluster's secret.
        command.args(child::arguments(decodes, length)).env_clear();
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().map(KillOnDrop)
    };
    let mut process = runtime::unblock(spawn).await.context("starting the process that makes thumbnails")?;
    let output =
        runtime::timeout(TIMEOUT, "making a thumbnail", communicate(&mut process.0, content)).await?;
    let result = output.strip_prefix(&[child::READY]);
    if let Some(info) = result.and_then(|result| postcard::from_bytes(result).ok()) {
        return Ok(Some(info));
    }
    // A process that is already exiting keeps its status.
    let status = process.0.kill().and_then(|()| process.0.wait())?;
    if result.is_some() && CAUSED_BY_PICTURE.iter().any(|signal| status.signal() == Some(signal.as_raw())) {
        return Ok(None);
    }
    Err(Error::unavailable(format!(
        "the process that makes thumbnails ended without a result ({status}): try again, and restart the peer if it has been upgraded"
    )))
}

async fn communicate(process: &mut Child, mut content: BoxStream<'_, Result<Bytes>>) -> Result<Vec<u8>> {
    let mut input = Async::new(process.stdin.take().expect("piped"))?;
    while let Some(piece) = content.try_next().await? {
        // The exit status says why the child stopped reading.
        if input.write_all(&piece).await.is_err() {
            break;
        }
    }
    drop(input);
    let mut output = Vec::new();
    Async::new(process.stdout.take().expect("piped"))?
        .take(MAX_OUTPUT_BYTES)
        .read_to_end(&mut output)
        .await?;
    Ok(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &format!("ulimit -c 0; {script}")]);
        command
    }

    #[test]
    fn only_a_crash_after_a_good_start_is_blamed_on_the_picture() {
        let content = || Box::pin(futures::stream::iter([Ok(vec![0; 1 << 20].into())]));
        let outcome = |program| runtime::block_on(run(program, true, 1 << 20, content()));
        assert_eq!(outcome(|| shell(r"printf '\1'; kill -ABRT $$")), Ok(None));
        assert_eq!(outcome(|| shell(r"printf '\1'; kill -XCPU $$")), Ok(None));
        assert!(outcome(|| shell(r"printf '\1'; kill -KILL $$")).is_err());
        assert!(outcome(|| shell("kill -ABRT $$")).is_err());
        assert!(outcome(|| Command::new("/nonexistent")).is_err());
    }
}
