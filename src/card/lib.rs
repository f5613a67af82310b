//! `pinfold-card`: what makes a Debian system with pinfold an appliance. It is a role of the executable,
//! reached through a link of that name that only the card image has, and it runs as root.
//!
//! | file | contents |
//! |---|---|
//! | `settings`, `network`, `prepare` | pinfold.txt, and what is made of it early in each boot |
//! | `stage` | how far the board is set up, on disk |
//! | `board` | the running service, and its one job at a time |
//! | `setup`, `erasing`, `restore`, `disks`, `usb_choice`, `usb_mounts`, `updates` | the jobs |
//! | `devices`, `disk_watch`, `backup_search` | which disks are there, and which backups are on them |
//! | `restore_choices`, `restore_report` | what can be restored; what has come of it |
//! | `welcome`, `qr` | the set-up page on port 80 |
//! | `control` | the socket behind the peer's `/machine` |
//! | `nearby`, `status_file` | multicast DNS; pinfold-says.txt |
//! | `paths`, `programs`, `peer`, `web` | paths; other programs; the peer; JSON over HTTP |
//!
//! Partitions, file systems and apt are left to the scripts in `packaging/image/system`.
//!
//! It must never: let anyone set up a board that is set up, erase content that nobody asked it to erase, or
//! depend on a step that a power cut could leave half done.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod backup_search;
mod board;
mod control;
mod copy_check;
mod devices;
mod disk_watch;
mod disks;
mod erasing;
mod nearby;
mod network;
mod paths;
mod peer;
mod prepare;
mod programs;
mod qr;
mod restore;
mod restore_choices;
mod restore_report;
mod settings;
mod setup;
mod stage;
mod status_file;
mod updates;
mod usb_choice;
mod usb_mounts;
mod web;
mod welcome;

use argh::FromArgs;
use hyper::Method;
use paths::CardPaths;
use pinfold_base::error::{Error, Result};
use serde_json::{json, Value};
use std::io::Write as _;
use std::path::Path;

/// The name under which the executable takes this role.
const NAME: &str = "pinfold-card";

/// The service of pinfold's card image. The card's units run these commands, as root.
#[derive(FromArgs)]
#[argh(help_triggers("-h", "--help", "help"))]
struct Arguments {
    #[argh(subcommand)]
    command: Command,
}

#[derive(FromArgs)]
#[argh(subcommand)]
enum Command {
    Prepare(Prepare),
    Serve(Serve),
    Status(Status),
    Update(Update),
    ReadQr(ReadQr),
    FindBackups(FindBackups),
    Version(Version),
}

/// read the boot partition: name, network, SSH key, reset
#[derive(FromArgs)]
#[argh(subcommand, name = "prepare")]
struct Prepare {}

/// serve the set-up page, and what the peer's page asks of the machine
#[derive(FromArgs)]
#[argh(subcommand, name = "serve")]
struct Serve {}

/// print what the running service knows, as JSON
#[derive(FromArgs)]
#[argh(subcommand, name = "status")]
struct Status {}

/// have the running service install Debian's updates
#[derive(FromArgs)]
#[argh(subcommand, name = "update")]
struct Update {}

/// print the text of the QR code in the picture on standard input
#[derive(FromArgs)]
#[argh(subcommand, name = "read-qr")]
struct ReadQr {}

/// print the backups in the current folder and below it, as JSON
#[derive(FromArgs)]
#[argh(subcommand, name = "find-backups")]
struct FindBackups {}

/// print the version
#[derive(FromArgs)]
#[argh(subcommand, name = "version")]
struct Version {}

/// Whether the executable was started through the link named `pinfold-card`.
pub fn is_invoked() -> bool {
    std::env::args_os().next().is_some_and(|program| Path::new(&program).ends_with(NAME))
}

/// Runs the command of this process, and returns its exit code.
pub fn main() -> u8 {
    let words: Vec<String> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into()).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let result = match Arguments::from_args(&[NAME], &words) {
        Ok(Arguments { command }) => {
            pinfold_base::log::init("info,restapilog:warn").and_then(|()| run(command))
        }
        Err(exit) if exit.status.is_ok() => print(exit.output.trim_end()),
        Err(exit) => Err(Error::invalid(format!(
            "{}; `{NAME} --help` lists the commands",
            exit.output.split_whitespace().collect::<Vec<_>>().join(" ")
        ))),
    };
    match result {
        Ok(()) => 0,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "{error}");
            error.kind().exit_code()
        }
    }
}

fn run(command: Command) -> Result<()> {
    let places = CardPaths::of_card();
    let ask =
        |method, path, body| web::ask_blocking::<Value>(&web::unix(places.socket()), method, path, &body);
    match command {
        Command::Prepare(Prepare {}) => prepare::run(&places),
        Command::Serve(Serve {}) => board::serve(places),
        Command::Status(Status {}) => print(&format!("{:#}", ask(Method::GET, "/", Value::Null)?)),
        Command::Update(Update {}) => ask(Method::POST, "/update", json!({ "from": "debian" })).map(drop),
        Command::ReadQr(ReadQr {}) => print(&qr::read(std::io::stdin())?),
        Command::FindBackups(FindBackups {}) => {
            print(&json!(backup_search::search_folder(Path::new("."))).to_string())
        }
        Command::Version(Version {}) => print(pinfold_base::VERSION),
    }
}

fn print(text: &str) -> Result<()> {
    writeln!(std::io::stdout(), "{text}").map_err(|error| Error::from_io("printing", &error))
}
