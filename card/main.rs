//! `pinfold-card`: what makes a Debian system with pinfold an appliance. Only the card image has it, and it runs as root.
//!
//! | file | keeps |
//! |---|---|
//! | `settings`, `network`, `prepare` | pinfold.txt, and what is made of it early in each boot |
//! | `stage` | how far the board is set up, on disk |
//! | `board` | the running service, and its one job at a time |
//! | `setup`, `disks`, `updates` | the jobs |
//! | `welcome`, `qr` | the set-up page on port 80 |
//! | `control` | the socket behind the peer's `/machine` |
//! | `nearby`, `says` | multicast DNS; pinfold-says.txt |
//! | `places`, `programs`, `peer`, `web` | paths; other programs; the peer; JSON over HTTP |
//!
//! Partitions, file systems and apt are left to the scripts in `packaging/image/system`.
//!
//! It must never: let anyone set up a board that is set up, erase content that nobody asked it to erase, or depend on a step
//! that a power cut could leave half done.

mod board;
mod control;
mod disks;
mod nearby;
mod network;
mod peer;
mod places;
mod prepare;
mod programs;
mod qr;
mod says;
mod settings;
mod setup;
mod stage;
mod updates;
mod web;
mod welcome;

use hyper::Method;
use pinfold::error::{Error, Result};
use places::Places;
use serde_json::{json, Value};
use std::io::Write as _;
use std::process::ExitCode;

const USAGE: &str = "pinfold-card - the service of pinfold's card image

usage: pinfold-card COMMAND

The card's units run these commands, as root:

  prepare   read the boot partition: name, network, SSH key, reset
  serve     serve the set-up page, and what the peer's page asks of the machine
  status    print what the running service knows, as JSON
  update    have it install Debian's updates
  read-qr   print the text of the QR code in the picture on standard input
  version   print the version";

fn run(command: &str) -> Result<()> {
    let places = Places::of_card();
    let print = |text: &dyn std::fmt::Display| {
        writeln!(std::io::stdout(), "{text}").map_err(|error| Error::from_io("printing", &error))
    };
    let ask =
        |method, path, body| web::ask_blocking::<Value>(&web::unix(places.socket()), method, path, &body);
    match command {
        "prepare" => prepare::run(&places),
        "serve" => board::serve(places),
        "status" => print(&format!("{:#}", ask(Method::GET, "/", Value::Null)?)),
        "update" => ask(Method::POST, "/update", json!({ "from": "debian" })).map(drop),
        "read-qr" => print(&qr::read(std::io::stdin())?),
        "version" => print(&pinfold::VERSION),
        "help" | "-h" | "--help" => print(&USAGE),
        _ => Err(Error::invalid(format!(
            "there is no command \"{command}\": `pinfold-card --help` lists them"
        ))),
    }
}

fn main() -> ExitCode {
    pinfold::log::abort_on_panic();
    let words: Vec<String> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into()).collect();
    match pinfold::log::init("info,restapilog:warn").and_then(|()| run(&words.join(" "))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "{error}");
            ExitCode::from(error.kind().exit_code())
        }
    }
}
