//! Runs a pinfold command as a job in a child process. The child's side is [`pinfold_client::job`].

use super::folder::OpenFolder;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_client::job::{PROGRESS, READER};
use pinfold_cluster::backup_jobs::SharedProgress;
use pinfold_state::tree::Viewer;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

const STARTING: &str = "starting the job";
/// The rest of a longer line is dropped.
const MAX_LINE: u64 = 2_048;
/// A service manager signals the peer and its child together. Waiting this long lets the stopping peer drop
/// the job before it is reported as failed.
const SIGNAL_GRACE: Duration = Duration::from_secs(2);

pub struct JobCommand {
    command: Command,
    /// The folder for temporary files.
    temporary: PathBuf,
    progress: SharedProgress,
}

pub struct JobOutput {
    pub status: ExitStatus,
    /// In a file, because it may name every pin.
    pub stdout: File,
    /// The error message that the command exited with.
    pub error: Option<String>,
}

impl JobCommand {
    /// `command` ends with this program and its `-c FOLDER`.
    pub fn new(
        mut command: Command,
        temporary: &Path,
        reader: &Viewer,
        progress: SharedProgress,
    ) -> JobCommand {
        command.args(["--enc", "json"]);
        command.env(READER, serde_json::json!(reader).to_string());
        // Credentials would make the child bypass the local socket. `TMPDIR` is set because /tmp may be in
        // memory.
        command.env_remove("CLUSTER_CREDENTIALS").env("TMPDIR", temporary);
        JobCommand { command, temporary: temporary.to_owned(), progress }
    }

    /// Does `work` on a thread of its own, since it may block for days. Dropping the future ends the child.
    pub async fn supervise<T: Send + 'static>(
        mut self,
        work: impl FnOnce(JobCommand) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (stdin, _keeps_it_running) = io::pipe().context(STARTING)?;
        self.command.stdin(stdin);
        let (done, outcome) = async_channel::bounded(1);
        let thread = std::thread::Builder::new().name("backup job".into());
        thread.spawn(move || drop(done.try_send(work(self)))).context(STARTING)?;
        outcome.recv().await.map_err(|_| Error::internal("the job ended without a result"))?
    }

    pub(super) fn run_in(mut self, folder: &OpenFolder, words: &[&str]) -> Result<JobOutput> {
        self.command.current_dir(folder.handle());
        self.run(words)
    }

    pub fn run(mut self, words: &[&str]) -> Result<JobOutput> {
        let stdout = tempfile::tempfile_in(&self.temporary).context(STARTING)?;
        self.command.args(words);
        self.command.stdout(stdout.try_clone().context(STARTING)?).stderr(Stdio::piped());
        let mut child = self.command.spawn().context(STARTING)?;
        let error = child.stderr.take().and_then(|stderr| self.follow(stderr).ok()?);
        let status = child.wait().context("waiting for the job")?;
        if status.code().is_none() {
            std::thread::sleep(SIGNAL_GRACE);
        }
        Ok(JobOutput { status, stdout, error })
    }

    /// Records progress lines, and returns the last other line if it is an error. The rest are dropped
    /// because they name files.
    fn follow(&self, stderr: impl Read) -> io::Result<Option<String>> {
        let (mut stderr, mut line, mut error) = (BufReader::new(stderr), Vec::new(), None);
        while stderr.by_ref().take(MAX_LINE).read_until(b'\n', &mut line)? > 0 {
            if !line.ends_with(b"\n") {
                stderr.skip_until(b'\n')?;
            }
            let text = String::from_utf8_lossy(&line);
            match text.strip_prefix(PROGRESS).and_then(|json| serde_json::from_str(json).ok()) {
                Some(progress) => *self.progress.lock() = progress,
                None => error = text.trim_end().strip_prefix("pinfold: ").map(str::to_owned),
            }
            line.clear();
        }
        Ok(error)
    }
}
