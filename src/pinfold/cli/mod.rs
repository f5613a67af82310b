//! The command line: parsing, commands and their output.
//!
//! ```text
//! argv ─> normalise ─> args ──┬─> ctl    ─> client ─> a peer's HTTP API ─> text | output
//!            │                └─> local  ─> config, daemon
//!            └─ table ─> help, manual
//! ```
//!
//! Each command is declared once in [`commands`] and listed in [`table`]. [`normalise`] parses the arguments,
//! [`args`] converts them into the command's struct, [`ctl`] or [`local`] runs it, and `client` reports
//! errors. The executable's behaviour depends on the name that it is invoked by.
//!
//! What this module must never do: talk to a peer other than through its HTTP API; keep a listing in
//! memory; print anything but results on standard output (API errors are results in JSON, and for
//! ipfs-cluster-ctl); change text or exit codes that scripts rely on.

pub mod args;
pub mod commands;
pub mod ctl;
pub mod exits;
mod gc;
pub mod globals;
pub mod help;
pub mod manual;
pub mod normalise;
pub(crate) mod overview;
pub mod table;
pub mod text;
pub mod wait;
mod zones;

mod add;
mod at_risk;
mod audience;
mod backup;
mod backup_schedule;
mod check;
mod config;
mod doctor;
mod dot;
mod files;
#[cfg(any(test, feature = "testing"))]
#[path = "../../../tests/fuzz/targets/arguments.rs"]
pub(crate) mod fuzz;
pub(crate) mod get;
mod hashing;
mod import;
mod invite;
mod keys;
mod kubo_import;
mod leftovers;
mod local;
mod local_time;
mod login;
mod ls;
mod merge;
mod migrate;
mod mirror;
mod moves;
mod named;
mod open;
mod pinning;
pub(crate) mod port80;
mod preflight;
mod private_output;
mod public;
mod questions;
mod recover;
mod removed;
mod scrub;
mod secrets;
mod selftest;
mod service;
mod service_import;
mod share;
mod state;
mod unfetched;
mod upload;
mod users;
mod versions;

use crate::compat;
use args::ParsedArgs;
use commands::Parsed;
use globals::Globals;
use normalise::{CliRequest, UsageError};
use pinfold_base::clock::Timestamp;
use pinfold_base::input::raw;
use pinfold_base::log::plain;
use pinfold_base::lookup::hint;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::{Encoding, Output};
use pinfold_client::program_name::ProgramName;
use pinfold_client::Client;
use pinfold_config::{self as configuration, Env, PeerFolder};
use std::ffi::OsString;
use std::io::{IsTerminal as _, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use table::CommandSide;

/// Exit code for a command that does not exist (as urfave/cli, which ipfs-cluster is built on, has it).
pub(crate) const EXIT_NO_TOPIC: u8 = 3;

/// A command line that was understood.
pub struct Invocation {
    pub program_name: ProgramName,
    pub globals: Globals,
    pub command: Parsed,
    pub side: CommandSide,
}

/// Parses a command line. Help, the version and usage errors are printed right here, and the exit code is
/// returned as the error.
///
/// # Errors
/// The exit code, if there is no command to run.
pub fn understand(argv: impl IntoIterator<Item = OsString>) -> Result<Invocation, u8> {
    let mut argv = argv.into_iter();
    let program_name = ProgramName::of(&argv.next().unwrap_or_default().to_string_lossy());
    let mut words = Vec::new();
    for word in argv {
        words.push(raw::text(word.as_bytes()));
    }
    let env = |name: &str| std::env::var(name).ok();
    let words = with_long_listing(program_name, &words, &env).unwrap_or(words);
    let all = words.clone();
    let asked = match normalise::normalise(program_name, &words, &env) {
        Ok(CliRequest::Nothing) if program_name == ProgramName::Service => daemon_if_configured(&words, &env),
        Ok(CliRequest::Nothing) if program_name == ProgramName::Pinfold => overview_if_running(&words, &env),
        Err(what) => {
            return Err(report_usage_error(
                program_name,
                what,
                pinfold_equivalent(program_name, &words, &env),
            ))
        }
        Ok(asked) => asked,
    };
    match asked {
        CliRequest::Help(path) => Err(print(program_name, &help::help(program_name, &path), 0)),
        CliRequest::Version => Err(print(
            program_name,
            &format!("{} version {}\n", program_name.name(), pinfold_base::VERSION),
            0,
        )),
        // Scripts notice a forgotten sub-command of the service by its exit code.
        CliRequest::Nothing => Err(print(
            program_name,
            &help::help(program_name, &[]),
            u8::from(program_name == ProgramName::Service),
        )),
        CliRequest::Run(given) => {
            let (globals, parsed) = given.read().map_err(|f| end(program_name, &f))?;
            if let Parsed::Commands(_) = parsed {
                return Err(print(program_name, &(help::command_lines(program_name).join("\n") + "\n"), 0));
            }
            if given.command().is_text_only && globals.encoding.as_deref() == Some("json") {
                let failure =
                    Failure::Usage("this command has no result to print as JSON: omit --enc".into());
                return Err(end(program_name, &failure));
            }
            // Names of files and of what is in IPFS are bytes; everything else is text.
            let names = matches!(
                parsed,
                Parsed::Add(_)
                    | Parsed::Get(_)
                    | Parsed::Cat(_)
                    | Parsed::Ls(_)
                    | Parsed::PinAdd(_)
                    | Parsed::PinRm(_)
            );
            if let Some(odd) = all.iter().find(|word| !names && raw::is_raw(word)) {
                return Err(end(
                    program_name,
                    &Failure::Usage(format!("{} is not UTF-8 text", raw::shown(odd))),
                ));
            }
            Ok(Invocation { program_name, globals, command: parsed, side: given.command().side })
        }
    }
}

impl Invocation {
    /// Runs the command and returns its exit code.
    pub fn run(self) -> u8 {
        let program_name = self.program_name;
        if let Err(error) = Timestamp::can_be_told() {
            return end(program_name, &error.into());
        }
        let encoding = match self.globals.encoding.as_deref() {
            None | Some("text") => Encoding::Text,
            Some("json") => Encoding::Json,
            Some(other) => {
                let failure = Failure::argument(
                    "parsing flags",
                    format!("unsupported encoding \"{other}\": use text or json"),
                );
                return end(program_name, &failure);
            }
        };
        let done = if self.side == CommandSide::Client {
            self.ask(encoding)
        } else {
            local::run(program_name, &self.globals, self.command, encoding)
        };
        match done {
            Ok(()) => 0,
            Err(failure) => {
                failure.report(program_name, encoding);
                failure.exit_code(program_name)
            }
        }
    }

    fn ask(self, encoding: Encoding) -> Outcome {
        pinfold_client::job::end_with_parent()?;
        audience::client_reader(self.program_name, &self.globals).listens();
        match &self.command {
            Parsed::Login(args) => return login::login(args, &self.globals, encoding),
            Parsed::Logout(_) => return login::logout(&self.globals, encoding),
            _ => {}
        }
        if let Some(done) = backup::on_behalf(self.globals.config.as_deref(), &self.command, encoding) {
            return done;
        }
        let client = Client::new(self.program_name, &self.globals.client_options(), &Env::process())?;
        let own = self.program_name == ProgramName::Pinfold;
        let run = |command| {
            if let Parsed::Backup(args) = &command {
                return backup::run(&client, self.globals.config.as_deref(), args, encoding);
            }
            let mut out = Output::stdout(encoding);
            ctl::Ctl { client: &client, out: &mut out, own }.run(command)
        };
        match own {
            true => compat::commands::run(&client, self.command, run),
            false => run(self.command),
        }
    }
}

/// `-l` is short for `--host` everywhere, but people type `ls -l` from habit. Unless an address follows, it
/// means `--long`.
fn with_long_listing(
    program_name: ProgramName,
    words: &[String],
    env: &dyn Fn(&str) -> Option<String>,
) -> Option<Vec<String>> {
    let at = words.iter().take_while(|word| *word != "--").position(|word| word == "-l")?;
    let mut long = words.to_vec();
    long[at] = "--long".into();
    let Ok(CliRequest::Run(given)) = normalise::normalise(program_name, &long, env) else { return None };
    let is_address =
        |word: &String| !word.starts_with('-') && pinfold_client::hosts::parse_hosts(word, false).is_ok();
    let is_long = matches!(given.read(), Ok((_, Parsed::Ls(args))) if args.long);
    (is_long && !words.get(at + 1).is_some_and(is_address)).then_some(long)
}

/// Handles `ipfs-cluster-service` without a command. ipfs-cluster up to 0.3 runs the peer, and later versions
/// show the help. This runs the peer if it is configured, and otherwise shows the help.
fn daemon_if_configured(words: &[String], env: &dyn Fn(&str) -> Option<String>) -> CliRequest {
    let words: Vec<String> = std::iter::once("daemon".to_owned()).chain(words.iter().cloned()).collect();
    match normalise::normalise(ProgramName::Service, &words, env) {
        Ok(CliRequest::Run(run)) if folder_of(&run).is_some_and(|f| hint::exists(&f.service_json())) => {
            CliRequest::Run(run)
        }
        _ => CliRequest::Nothing,
    }
}

/// `pinfold` without a command: on a terminal, the overview of the peer that runs here; else the help.
fn overview_if_running(words: &[String], env: &dyn Fn(&str) -> Option<String>) -> CliRequest {
    let words: Vec<String> = words.iter().cloned().chain(["overview".to_owned()]).collect();
    let runs = |given: &ParsedArgs| {
        let folder =
            PeerFolder::find(given.folder().map(Path::new), configuration::ProgramName::Pinfold).ok();
        let socket = folder.and_then(|folder| folder.api_socket());
        socket.is_some_and(|socket| std::os::unix::net::UnixStream::connect(socket).is_ok())
    };
    match normalise::normalise(ProgramName::Pinfold, &words, env) {
        Ok(CliRequest::Run(given)) if std::io::stdout().is_terminal() && runs(&given) => {
            CliRequest::Run(given)
        }
        _ => CliRequest::Nothing,
    }
}

/// The `pinfold` command line to suggest when the invoked program lacks the command.
fn pinfold_equivalent(
    program_name: ProgramName,
    words: &[String],
    env: &dyn Fn(&str) -> Option<String>,
) -> Option<String> {
    let Ok(CliRequest::Run(run)) = normalise::normalise(ProgramName::Pinfold, words, env) else {
        return None;
    };
    let reader = match program_name {
        ProgramName::Service => audience::reader(program_name, folder_of(&run)?.path()),
        ProgramName::Ctl if run.command().side == CommandSide::Client => {
            audience::client_reader(program_name, &Globals::read(&run.globals).ok()?)
        }
        _ => return None,
    };
    let path = run.path.iter().map(|command| command.name).collect::<Vec<_>>().join(" ");
    Some(reader.own(&path))
}

/// The folder that a command line for `ipfs-cluster-service` is about.
fn folder_of(words: &ParsedArgs) -> Option<PeerFolder> {
    PeerFolder::find(words.folder().map(Path::new), configuration::ProgramName::IpfsCluster).ok()
}

fn report_usage_error(program_name: ProgramName, what: UsageError, pinfold_equivalent: Option<String>) -> u8 {
    let (word, nearest) = match what {
        UsageError::Usage(text) => return end(program_name, &Failure::Usage(text)),
        UsageError::Command { word, nearest } => (word, nearest),
    };
    let text = match (program_name, pinfold_equivalent, nearest) {
        (ProgramName::Service, Some(command), _) => {
            return end(program_name, &Failure::Usage(format!("this is a command of pinfold: {command}")));
        }
        // ipfs-cluster-service shows its help for an unknown command.
        (ProgramName::Service, None, _) => return print(program_name, &help::help(program_name, &[]), 1),
        (ProgramName::Ctl, Some(command), _) => format!("This is a command of pinfold: {command}\n"),
        (ProgramName::Pinfold, _, nearest) => {
            let advice = nearest
                .map_or("see `pinfold --help`".into(), |meant| format!("did you mean `pinfold {meant}`?"));
            let _ =
                writeln!(std::io::stderr(), "pinfold: there is no command \"{}\"; {advice}", plain(&word));
            return EXIT_NO_TOPIC;
        }
        _ => String::new(),
    };
    let text = format!("No help topic for '{}'\n{text}", plain(&word));
    let _ = std::io::stderr().write_all(text.as_bytes());
    EXIT_NO_TOPIC
}

fn end(program_name: ProgramName, failure: &Failure) -> u8 {
    failure.report(program_name, Encoding::Text);
    failure.exit_code(program_name)
}

fn print(program_name: ProgramName, text: &str, code: u8) -> u8 {
    let mut out = std::io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => code,
        Err(e) => end(program_name, &e.into()),
    }
}
