//! Reads secrets from the user: passwords, and the token of `pinfold join`.
//!
//! They come from standard input, because a command line is visible to other users and saved in the shell's
//! history. On a terminal, echo is turned off.

use pinfold_base::error::Error;
use pinfold_base::input::{login, text};
use pinfold_base::password::{PasswordHash, MAX_PASSWORD};
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::Encoding;
use rustix::termios::{self, LocalModes, OptionalActions, Termios};
use std::io::{BufRead, IsTerminal, Read, Write};

/// Reads one line and prints its hash.
pub(super) fn hash_password(encoding: Encoding) -> Outcome {
    let password = line("Password", MAX_PASSWORD)?;
    let hash = PasswordHash::new(&password)?.to_text();
    writeln!(encoding.text_out(), "{hash}")?;
    encoding.print_json(&serde_json::json!({ "hash": hash }))
}

/// Reads a new password. On a terminal it is typed twice, with retries.
pub(super) fn new_password(from_stdin: bool) -> Outcome<String> {
    const TRIES: usize = 3;
    if from_stdin {
        return Ok(login::password(&line("Password", MAX_PASSWORD)?)?);
    }
    if !std::io::stdin().is_terminal() {
        return Err(Failure::Usage(
            "there is no terminal to ask for the password on: use --password-stdin".into(),
        ));
    }
    for _ in 0..TRIES {
        let typed = line("New password", MAX_PASSWORD)?;
        match login::password(&typed) {
            Ok(password) if line("Same password again", MAX_PASSWORD)? == typed => return Ok(password),
            Ok(_) => writeln!(std::io::stderr(), "the passwords differ: try again")?,
            Err(error) => writeln!(std::io::stderr(), "{error}")?,
        }
    }
    Err(Error::invalid("no password was set: run the command again").into())
}

/// Reads one line from standard input. On a terminal, `what` is the prompt, so it should be capitalised.
pub(super) fn line(what: &str, most: usize) -> Outcome<String> {
    let stdin = std::io::stdin();
    let quiet = if stdin.is_terminal() {
        write!(std::io::stderr(), "{what}: ")?;
        std::io::stderr().flush()?;
        EchoOff::begin()
    } else {
        None
    };
    let mut line = Vec::new();
    // Read past the limit, so that an overlong line can be detected instead of silently truncated.
    let limit = most as u64 + 2;
    let read = stdin.lock().take(limit).read_until(b'\n', &mut line);
    if quiet.is_some() {
        drop(quiet);
        writeln!(std::io::stderr())?;
    }
    let name = what.to_lowercase();
    read.map_err(|e| Error::from_io(format!("reading the {name} from standard input"), &e))?;
    if line.ends_with(b"\n") && line.starts_with(b"\xff\xfe") {
        // In UTF-16 the end of a line is two bytes.
        line.truncate(line.len() - 1);
    }
    let line = text::whole(line).map_err(|_| {
        Error::invalid(format!("the {name} is not UTF-8 text; type another, or save its file as UTF-8"))
    })?;
    let line = line.strip_suffix('\n').unwrap_or(&line);
    Ok(line.strip_suffix('\r').unwrap_or(line).to_owned())
}

/// Turns off terminal echo until dropped.
struct EchoOff(Termios);

impl EchoOff {
    fn begin() -> Option<EchoOff> {
        let before = termios::tcgetattr(std::io::stdin()).ok()?;
        let mut hidden = before.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        termios::tcsetattr(std::io::stdin(), OptionalActions::Now, &hidden).ok()?;
        Some(EchoOff(before))
    }
}

impl Drop for EchoOff {
    fn drop(&mut self) {
        let _ = termios::tcsetattr(std::io::stdin(), OptionalActions::Now, &self.0);
    }
}
