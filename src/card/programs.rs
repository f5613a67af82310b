//! Running other programs. Each says why it failed in its last line on standard error.

use pinfold_base::error::{Context as _, Error, Kind, Result};
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

/// The failures that callers tell apart, by pinfold's exit codes.
const KINDS: [Kind; 5] = [Kind::Invalid, Kind::Forbidden, Kind::Conflict, Kind::Unavailable, Kind::Timeout];

/// Runs a command and returns its standard output.
pub fn run(command: &mut Command) -> Result<String> {
    feed(command, b"")
}

/// Like [`run`], with `input` on standard input. Unlike arguments, standard input is not visible to other
/// users.
pub fn feed(command: &mut Command, input: &[u8]) -> Result<String> {
    let mut printed = String::new();
    follow(command, input, |line| printed.extend([line, "\n"]))?;
    Ok(printed)
}

/// Passes on each line as it is printed. What goes to standard error is logged.
pub fn follow(command: &mut Command, input: &[u8], mut on_line: impl FnMut(&str)) -> Result<()> {
    let name = command.get_program().to_string_lossy().into_owned();
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.context(format!("starting {name}"))?;
    let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let last = std::thread::scope(|scope| {
        // The child may exit without reading, so write errors are ignored.
        scope.spawn(|| stdin.map(|mut pipe| pipe.write_all(input)));
        let last =
            scope.spawn(|| lines(stderr).inspect(|line| log::info!(target: "service", "{line}")).last());
        lines(stdout).for_each(|line| on_line(&line));
        last.join().ok().flatten()
    });
    let status = child.wait().context(format!("waiting for {name}"))?;
    if status.success() {
        return Ok(());
    }
    let kind = KINDS.into_iter().find(|kind| status.code() == Some(kind.exit_code().into()));
    let why = last.unwrap_or_else(|| format!("{name} ended with {status}"));
    Err(Error::new(kind.unwrap_or(Kind::Io), why.strip_prefix("error: ").unwrap_or(&why)))
}

fn lines(pipe: Option<impl std::io::Read>) -> impl Iterator<Item = String> {
    let lines = pipe.into_iter().flat_map(|pipe| BufReader::new(pipe).split(b'\n').map_while(Result::ok));
    lines.map(|line| String::from_utf8_lossy(&line).trim_end().to_owned()).filter(|line| !line.is_empty())
}

pub fn systemctl(words: &[&str]) -> Result<()> {
    run(Command::new("systemctl").args(words)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sh(script: &str, input: &[u8]) -> Result<String> {
        feed(Command::new("sh").args(["-c", script]), input)
    }

    #[test]
    fn a_failure_is_the_last_line_with_the_kind_of_its_exit_code() {
        let failed = sh("echo noise >&2; printf 'error: nobody answers\\n\\n' >&2; exit 6", b"");
        assert_eq!(failed, Err(Error::unavailable("nobody answers")));
        assert_eq!(sh("exit 1", b""), Err(Error::io("sh ended with exit status: 1")));
    }

    #[test]
    fn large_input_and_output_do_not_block_each_other() {
        let input = "a line\n".repeat(100_000);
        assert_eq!(sh("cat", input.as_bytes()), Ok(input));
    }
}
