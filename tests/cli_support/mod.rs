//! Helpers for the command-line tests: running the executable under any of its names, and a small scripted
//! HTTP server.

pub mod http;

use crate::support::executable::executable;
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Time limit for each command.
const LIMIT: Duration = Duration::from_secs(60);

/// How a command ended.
#[derive(Debug)]
pub struct CommandResult {
    pub code: i32,
    pub out: String,
    pub err: String,
}

/// Builds a command that runs the executable as `name` in `folder`, with a clean environment.
pub fn command(name: &str, words: &[String], folder: &Path) -> Command {
    let link = folder.join(name);
    if !link.exists() {
        // Another test may have created the link in the meantime.
        let _ = std::os::unix::fs::symlink(executable(), &link);
    }
    let mut command = Command::new(link);
    command.args(words).current_dir(folder).env_clear().env("HOME", folder);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs the executable as `name` and waits for it to exit.
pub fn run_as(name: &str, words: &[String], folder: &Path, input: &str) -> CommandResult {
    let mut child = command(name, words, folder).spawn().expect("the executable starts");
    let mut stdin = child.stdin.take().expect("stdin");
    // A command that does not read its input may close the pipe.
    let _ = stdin.write_all(input.as_bytes());
    drop(stdin);
    finish(child)
}

/// Waits for a running command to exit and collects its output.
pub fn finish(mut child: Child) -> CommandResult {
    let mut stdout = child.stdout.take().expect("stdout");
    let mut stderr = child.stderr.take().expect("stderr");
    let out = std::thread::spawn(move || {
        let mut text = Vec::new();
        stdout.read_to_end(&mut text).map(|_| text)
    });
    let err = std::thread::spawn(move || {
        let mut text = Vec::new();
        stderr.read_to_end(&mut text).map(|_| text)
    });
    let started = Instant::now();
    let status = loop {
        if let Some(status) = child.try_wait().expect("wait") {
            break status;
        }
        if started.elapsed() > LIMIT {
            child.kill().expect("kill");
            crate::support::deadline::missed(format!("the command did not end within {LIMIT:?}"));
        }
        std::thread::sleep(Duration::from_millis(5));
    };
    let text = |t: std::thread::JoinHandle<std::io::Result<Vec<u8>>>| {
        String::from_utf8_lossy(&t.join().expect("reader").expect("read")).into_owned()
    };
    CommandResult { code: status.code().unwrap_or(-1), out: text(out), err: text(err) }
}

pub fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_string).collect()
}
