//! Command failures: what is printed where, and the exit code.
//!
//! Scripts rely on ipfs-cluster-ctl's behaviour: API errors (exit 2) and transport errors (1, 62, 125) go to
//! *standard output* in the chosen encoding; errors found before a request go to standard error as
//! `error <doing>: <error>` (exit 1). Local commands print to standard error and exit with the code of the
//! error's kind, or always with 1 under the name ipfs-cluster-service.
//!
//! Under the name pinfold the exit codes and JSON are the same, but every error in text is `pinfold: …` on
//! standard error.

use super::output::{self, Encoding};
use super::program_name::ProgramName;
use pinfold_base::advice::answered;
use pinfold_base::error::{Error, Kind};
use pinfold_base::types::ErrorBody;
use std::io::Write;

/// Exit code when the reader of our output went away: what a shell shows for SIGPIPE.
const EXIT_PIPE: u8 = 141;
/// Exit code when a deadline passed (as ipfs-cluster-ctl has it).
const EXIT_DEADLINE: u8 = 62;
/// Exit code when the request was cancelled (as ipfs-cluster-ctl has it).
const EXIT_CANCELLED: u8 = 125;

#[derive(Clone, Debug, PartialEq)]
pub enum Failure {
    /// The command line cannot be understood.
    Usage(String),
    /// `Argument(doing, error)`: something was found wrong before any request.
    Argument(String, String),
    Api(ErrorBody),
    /// The API could not be reached or did not answer properly, or what was to be sent cannot be read.
    Transport(String),
    Deadline(String),
    Local(Error),
    /// A check found problems, which the output already describes.
    Found,
    /// A child process has reported the error itself, and exited with this code.
    Told(u8),
    /// The reader closed our output. Nothing is printed.
    Pipe,
}

pub type Outcome<T = ()> = Result<T, Failure>;

impl Failure {
    /// An error found before any request, while `doing` something.
    pub fn argument(doing: impl Into<String>, error: impl std::fmt::Display) -> Failure {
        Failure::Argument(doing.into(), error.to_string())
    }

    /// The same for a local file that cannot be read or written.
    pub fn file(doing: impl Into<String>, error: &std::io::Error) -> Failure {
        Failure::argument(doing, format!("{error}{}", pinfold_base::snap::advice_for(error)))
    }

    pub fn exit_code(&self, program_name: ProgramName) -> u8 {
        match self {
            Failure::Usage(_) => program_name.usage_exit(),
            Failure::Argument(..) | Failure::Transport(_) | Failure::Found => 1,
            Failure::Api(_) => 2,
            Failure::Deadline(_) => EXIT_DEADLINE,
            Failure::Local(e) if e.kind() == Kind::Cancelled => EXIT_CANCELLED,
            Failure::Local(_) if program_name != ProgramName::Pinfold => 1,
            Failure::Local(e) => e.kind().exit_code(),
            Failure::Told(code) => *code,
            Failure::Pipe => EXIT_PIPE,
        }
    }

    /// The error message; `None` if there is none, or it is to be printed as JSON.
    pub fn sentence(&self, encoding: Encoding) -> Option<String> {
        Some(match self {
            Failure::Pipe | Failure::Found | Failure::Told(_) => return None,
            Failure::Usage(text) if text.ends_with('?') => text.clone(),
            Failure::Usage(text) => format!("{text} (see --help)"),
            Failure::Argument(doing, error) => format!("{doing}: {error}"),
            Failure::Local(error) => error.to_string(),
            _ if encoding == Encoding::Json => return None,
            Failure::Api(body) => format!("{} (HTTP {})", answered(&body.message), body.code),
            Failure::Transport(text) | Failure::Deadline(text) => text.clone(),
        })
    }

    /// Prints the failure. Write errors are ignored, since the exit code still signals it.
    pub fn report(&self, program_name: ProgramName, encoding: Encoding) {
        if let Some(text) = self.sentence(encoding).filter(|_| program_name == ProgramName::Pinfold) {
            let _ = writeln!(std::io::stderr(), "pinfold: {text}");
            return;
        }
        let body = match self {
            Failure::Pipe | Failure::Found | Failure::Told(_) => return,
            Failure::Usage(text) => {
                let _ = writeln!(
                    std::io::stderr(),
                    "Incorrect Usage: {text}\nSee {} --help",
                    program_name.name()
                );
                return;
            }
            Failure::Argument(doing, error) => {
                let _ = writeln!(std::io::stderr(), "error {doing}: {error}");
                return;
            }
            Failure::Local(error) => {
                let _ = writeln!(std::io::stderr(), "{}: {error}", program_name.name());
                return;
            }
            Failure::Api(body) => ErrorBody { code: body.code, message: answered(&body.message) },
            Failure::Transport(text) | Failure::Deadline(text) => {
                ErrorBody { code: 0, message: text.clone() }
            }
        };
        let text = match encoding {
            Encoding::Json => serde_json::to_value(&body).map(|v| output::pretty(&v)).unwrap_or_default(),
            Encoding::Text => {
                format!("An error occurred:\n  Code: {}\n  Message: {}\n", body.code, body.message)
            }
        };
        let mut out = std::io::stdout().lock();
        let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Failure::Local(error)
    }
}

/// Errors of writing our output.
impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        match error.kind() {
            std::io::ErrorKind::BrokenPipe => Failure::Pipe,
            _ => Failure::Local(Error::from_io("writing the output", &error)),
        }
    }
}
