//! Generates manual pages (`pinfold man`) and shell completions (`pinfold completion`).
//!
//! Both come from the tables that the program itself uses: commands and flags ([`super::table`]), exit codes
//! ([`super::exits`]) and keys ([`pinfold_config::keys()`]). The rest is in [`tables`] (files, variables,
//! examples) and [`values`] (possible flag values), which tests check against the program. The packages ship
//! the committed copies in `packaging/man` and `packaging/completions`. A test fails when those are stale,
//! and `UPDATE_GOLDENFILES=1 cargo test --test suite commands::manual` regenerates them.
//!
//! The output must match the program's behaviour and not depend on the clock. The scripts must never execute
//! text from a peer.

mod actions;
mod bash;
mod fish;
mod pages;
mod roff;
mod tables;
pub(super) mod values;
mod zsh;

use super::table::{self, Command, CommandSide};
use pinfold_base::error::Error;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::program_name::ProgramName;
use std::io::{IsTerminal, Write};

pub const SHELLS: [&str; 3] = ["bash", "zsh", "fish"];
pub const PAGES: [&str; 4] = ["pinfold.1", "pinfold.5", "ipfs-cluster-service.1", "ipfs-cluster-ctl.1"];
pub const NAMES: [&str; 3] = ["pinfold", "ipfs-cluster-service", "ipfs-cluster-ctl"];

/// A manual page as roff, by its name; `None` when there is no such page.
pub fn page(name: &str) -> Option<String> {
    Some(match name {
        "pinfold" | "pinfold.1" => pages::program(ProgramName::Pinfold),
        "pinfold.5" => pages::configuration(),
        "ipfs-cluster-service" | "ipfs-cluster-service.1" => pages::program(ProgramName::Service),
        "ipfs-cluster-ctl" | "ipfs-cluster-ctl.1" => pages::program(ProgramName::Ctl),
        _ => return None,
    })
}

/// The completions of a shell for one of the program's names; `None` when either is unknown.
pub fn script(shell: &str, name: &str) -> Option<String> {
    let program_name = NAMES.contains(&name).then(|| ProgramName::of(name))?;
    match shell {
        "bash" => Some(bash::script(program_name)),
        "zsh" => Some(zsh::script(program_name)),
        "fish" => Some(fish::script(program_name)),
        _ => None,
    }
}

pub(super) fn man(name: Option<&str>) -> Outcome {
    let name = name.unwrap_or(PAGES[0]);
    let Some(text) = page(name) else {
        return Err(Failure::Local(Error::not_found(format!(
            "no such page: \"{name}\"; the pages are {}",
            PAGES.join(", ")
        ))));
    };
    print(&text, &format!("this is the source of a manual page; read it with: pinfold man {name} | man -l -"))
}

pub(super) fn completion(shell: &str, name: Option<&str>) -> Outcome {
    let name = name.unwrap_or(NAMES[0]);
    let Some(text) = script(shell, name) else {
        let (what, word, known) = match NAMES.contains(&name) {
            true => ("shell", shell, SHELLS.join(", ")),
            false => ("name", name, NAMES.join(", ")),
        };
        return Err(Failure::Local(Error::invalid(format!(
            "no completions for the {what} \"{word}\", only for {known}"
        ))));
    };
    print(
        &text,
        "this is meant for a file that your shell reads; `pinfold completion --help` says where it goes",
    )
}

/// Prints `text`, and on a terminal also `hint`, since the user probably meant to redirect the output.
fn print(text: &str, hint: &str) -> Outcome {
    let mut out = std::io::stdout();
    out.write_all(text.as_bytes())?;
    out.flush()?;
    if out.is_terminal() {
        writeln!(std::io::stderr(), "{hint}")?;
    }
    Ok(())
}

/// A command with its full path and the flags that it accepts.
struct CommandEntry {
    /// The commands from the first word on; empty for the program itself.
    path: Vec<&'static Command>,
    /// Its own flags and the global ones that it does not hide.
    flags: Vec<VisibleFlag>,
    /// Its subcommands.
    children: Vec<&'static Command>,
}

impl CommandEntry {
    /// The command's path as typed, such as `pin add`.
    fn words(&self) -> String {
        names(&self.path)
    }

    fn arguments(&self) -> values::Values {
        self.path.last().map_or(values::Values::Nothing, |command| command.arguments)
    }
}

/// The names of commands, with a space between them.
fn names(commands: &[&Command]) -> String {
    commands.iter().map(|c| c.name).collect::<Vec<_>>().join(" ")
}

/// The names of the program's commands, the sub-commands of its first entry.
fn commands(entries: &[CommandEntry]) -> String {
    entries.first().map(|entry| names(&entry.children)).unwrap_or_default()
}

/// A flag as offered for one command. A global flag loses the aliases that the command's own flags use.
#[derive(Clone)]
struct VisibleFlag {
    flag: &'static table::Flag,
    /// All names with their dashes, the long one first.
    names: Vec<String>,
}

/// Every command that a program shows, in the table's order, after the program itself.
fn entries(program_name: ProgramName) -> Vec<CommandEntry> {
    let top = table::COMMANDS.iter().filter(|c| c.programs.has(program_name) && !c.hidden).collect();
    let globals = table::globals(program_name, CommandSide::Both).map(|flag| shown(flag, &[]));
    let mut all = vec![CommandEntry { path: Vec::new(), flags: globals.collect(), children: top }];
    table::walk(program_name, &mut |path| {
        let Some(command) = path.last().filter(|_| path.iter().all(|c| !c.hidden)) else { return };
        let own = command.flags;
        let mut flags: Vec<VisibleFlag> =
            own.iter().filter(|f| !f.hidden).map(|flag| shown(flag, &[])).collect();
        flags.extend(
            table::globals(program_name, command.side)
                .filter(|global| !(command.is_text_only && global.is("enc")))
                .filter(|global| !own.iter().any(|f| f.long == global.long))
                .map(|global| shown(global, own)),
        );
        let children =
            command.children.iter().filter(|c| c.programs.has(program_name) && !c.hidden).collect();
        all.push(CommandEntry { path: path.to_vec(), flags, children });
    });
    all
}

fn shown(flag: &'static table::Flag, taken: &[table::Flag]) -> VisibleFlag {
    let aliases = flag.aliases.iter().filter(|alias| !taken.iter().any(|f| f.is(alias)));
    let names = std::iter::once(&flag.long).chain(aliases).map(|name| dashed(name)).collect();
    VisibleFlag { flag, names }
}

fn dashed(name: &str) -> String {
    format!("{}{name}", if name.chars().count() == 1 { "-" } else { "--" })
}

/// Makes a name usable within a shell function's name.
fn identifier(name: &str) -> String {
    name.replace('-', "_")
}
