//! Help texts, made from the table.
//!
//! The layout (NAME, USAGE, DESCRIPTION, COMMANDS, OPTIONS, GLOBAL OPTIONS) is the one that ipfs-cluster
//! users know. No line is longer than [`WIDTH`] columns, whatever the table says.

mod topics;

use super::table::{self, Command, CommandSide, Flag};
use pinfold_client::program_name::ProgramName;
use std::fmt::Write;

/// The longest line of any help text.
pub const WIDTH: usize = 100;
const INDENT: usize = 3;
/// Names longer than this get a line of their own before their description.
const NAME_COLUMN: usize = 40;

const SUMMARIES: [(ProgramName, &str, &str); 3] = [
    (
        ProgramName::Pinfold,
        "keeps IPFS content pinned on a cluster of small boards",
        "A few boards agree on which content must be kept, and each holds its share. `pinfold up` starts the first \
         board, `pinfold invite` prints a token, and `pinfold join` starts the others. `pinfold open` lets phones and \
         laptops in, and `pinfold help COMMAND` has examples.",
    ),
    (
        ProgramName::Service,
        "IPFS Cluster peer",
        "Runs a peer of the cluster. This is pinfold under the name ipfs-cluster-service: `init` writes service.json \
         and identity.json, `daemon` runs the peer, `state` exports and imports pinsets.",
    ),
    (
        ProgramName::Ctl,
        "tool to manage IPFS Cluster peers",
        "Talks to a peer's HTTP API. This is pinfold under the name ipfs-cluster-ctl, with the same commands, flags, \
         output and exit codes.",
    ),
];

/// A program's one-line summary and its description.
pub(super) fn summary(program_name: ProgramName) -> (&'static str, &'static str) {
    SUMMARIES
        .iter()
        .find(|(f, ..)| *f == program_name)
        .map_or(("", ""), |(_, summary, details)| (summary, details))
}

/// The help of the program (empty path) or of a command.
pub fn help(program_name: ProgramName, path: &[&'static Command]) -> String {
    match path.last() {
        None => program(program_name),
        Some(command) => of_command(program_name, path, command),
    }
}

fn program(program_name: ProgramName) -> String {
    let name = program_name.name();
    let (summary, details) = summary(program_name);
    let mut out = String::new();
    heading(&mut out, "NAME", &format!("{name} - {summary}"));
    heading(&mut out, "USAGE", &format!("{name} [global options] command [command options] [arguments...]"));
    heading(&mut out, "VERSION", pinfold_base::VERSION);
    heading(&mut out, "DESCRIPTION", details);
    if program_name == ProgramName::Pinfold {
        tasks(&mut out, None);
        for (title, names) in topics::GROUPS {
            let group = names
                .iter()
                .filter_map(|name| table::COMMANDS.iter().find(|command| command.is(name, program_name)));
            commands(&mut out, title, program_name, group);
            out.extend(
                topics::examples(names[0]).take(1).map(|line| format!("{:INDENT$}Example: {line}\n", "")),
            );
        }
    } else {
        commands(&mut out, "COMMANDS", program_name, table::COMMANDS);
    }
    let mut flags: Vec<Row> = table::globals(program_name, CommandSide::Both).map(row).collect();
    flags.push(help_row());
    flags.push(("--version, -v".into(), "print the version".into()));
    rows(&mut out, "GLOBAL OPTIONS", &flags);
    out
}

fn of_command(program_name: ProgramName, path: &[&'static Command], command: &'static Command) -> String {
    let name =
        std::iter::once(program_name.name()).chain(path.iter().map(|c| c.name)).collect::<Vec<_>>().join(" ");
    let mut out = String::new();
    heading(&mut out, "NAME", &format!("{name} - {}", command.summary));
    let usage = if command.children.is_empty() {
        let options = if command.flags.iter().any(|f| !f.hidden) { " [command options]" } else { "" };
        let gap = if command.args.is_empty() { "" } else { " " };
        format!("{name}{options}{gap}{}", command.args)
    } else {
        format!("{name} command [command options] [arguments...]")
    };
    heading(&mut out, "USAGE", &usage);
    let topic = name.strip_prefix("pinfold ");
    let examples: String =
        topic.into_iter().flat_map(topics::examples).map(|line| format!("{:INDENT$}{line}\n", "")).collect();
    if !examples.is_empty() {
        let _ = write!(out, "\nEXAMPLES:\n{examples}");
    }
    if !command.details.is_empty() {
        heading(&mut out, "DESCRIPTION", command.details);
    }
    if !command.children.is_empty() {
        commands(&mut out, "COMMANDS", program_name, command.children);
    }
    if topic.is_some() {
        tasks(&mut out, topic);
    }
    let everyday = topics::EVERYDAY_OPTIONS
        .iter()
        .find(|(name, _)| Some(*name) == topic)
        .map_or(&[][..], |(_, flags)| flags);
    let first = everyday.iter().filter_map(|name| command.flags.iter().find(|flag| flag.is(name)));
    rows(&mut out, "OPTIONS", &Vec::from_iter(first.map(row)));
    let mut own: Vec<Row> =
        command.flags.iter().filter(|f| !f.hidden && !everyday.contains(&f.long)).map(row).collect();
    own.push(help_row());
    rows(&mut out, if everyday.is_empty() { "OPTIONS" } else { "MORE OPTIONS" }, &own);
    if command.children.is_empty() {
        // A short name that the command itself uses is not shown for a global flag: it would mislead.
        let taken = |alias: &&str| command.flags.iter().any(|f| f.is(alias));
        let shown: Vec<Row> = table::globals(program_name, command.side)
            .filter(|g| !command.flags.iter().any(|f| f.long == g.long))
            .map(|g| row_with(g, g.aliases.iter().copied().filter(|a| !taken(a))))
            .collect();
        rows(&mut out, "GLOBAL OPTIONS", &shown);
    }
    out
}

/// The tasks that are related to a command, or all.
fn tasks(out: &mut String, command: Option<&str>) {
    for (title, tasks) in topics::TASKS {
        if command.is_none_or(|command| topics::is_related(command, tasks)) {
            rows(
                out,
                title,
                &Vec::from_iter(
                    tasks.iter().map(|(task, line)| ((*task).to_owned(), format!("pinfold {line}"))),
                ),
            );
        }
    }
}

/// The command lines of `commands`: every command path, one per line.
pub fn command_lines(program_name: ProgramName) -> Vec<String> {
    let mut lines = Vec::new();
    table::walk(program_name, &mut |path| {
        let listed = |c: &Command| !c.hidden || c.name == "commands";
        if path.iter().all(|c| listed(c)) {
            let words = std::iter::once(program_name.name()).chain(path.iter().map(|c| c.name));
            lines.push(words.collect::<Vec<_>>().join(" "));
        }
    });
    lines
}

type Row = (String, String);

fn help_row() -> Row {
    ("--help, -h".into(), "show help".into())
}

fn row(flag: &Flag) -> Row {
    row_with(flag, flag.aliases.iter().copied())
}

fn row_with(flag: &Flag, aliases: impl Iterator<Item = &'static str>) -> Row {
    let mut name = format!("--{}", flag.long);
    for alias in aliases {
        let dashes = if alias.len() == 1 { "-" } else { "--" };
        let _ = write!(name, ", {dashes}{alias}");
    }
    if let Some(value) = flag.value {
        let _ = write!(name, " {value}");
    }
    let mut help = flag.help.to_string();
    if !flag.default.is_empty() {
        let _ = write!(help, " (default: {})", flag.default);
    }
    if !flag.env.is_empty() {
        let _ = write!(help, " [${}]", flag.env);
    }
    (name, help)
}

fn commands(
    out: &mut String,
    title: &str,
    program_name: ProgramName,
    commands: impl IntoIterator<Item = &'static Command>,
) {
    let shown: Vec<Row> = commands
        .into_iter()
        .filter(|c| c.programs.has(program_name) && !c.hidden)
        .map(|c| {
            let names = std::iter::once(c.name).chain(c.aliases.iter().copied()).collect::<Vec<_>>();
            (names.join(", "), c.summary.to_string())
        })
        .collect();
    rows(out, title, &shown);
}

fn heading(out: &mut String, title: &str, text: &str) {
    separate(out);
    let _ = writeln!(out, "{title}:");
    for line in wrap(text, WIDTH - INDENT) {
        let _ = writeln!(out, "{:INDENT$}{line}", "");
    }
}

fn rows(out: &mut String, title: &str, rows: &[Row]) {
    if rows.is_empty() {
        return;
    }
    separate(out);
    let _ = writeln!(out, "{title}:");
    let longest = rows.iter().map(|(n, _)| n.chars().count()).filter(|n| *n <= NAME_COLUMN).max();
    let column = longest.unwrap_or(NAME_COLUMN);
    for (name, text) in rows {
        let lines = wrap(text, WIDTH - INDENT - column - 2);
        let mut lines = lines.iter();
        if name.chars().count() <= column {
            let first = lines.next().map_or("", String::as_str);
            let _ = writeln!(out, "{:INDENT$}{name:column$}  {first}", "");
        } else {
            let _ = writeln!(out, "{:INDENT$}{name}", "");
        }
        for line in lines {
            let _ = writeln!(out, "{:INDENT$}{:column$}  {line}", "", "");
        }
    }
}

fn separate(out: &mut String) {
    if !out.is_empty() {
        out.push('\n');
    }
}

/// Breaks text at spaces into lines of at most `width` columns.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split_whitespace() {
        let line = lines.last_mut().expect("there is always a line");
        if line.is_empty() {
            line.push_str(word);
        } else if line.chars().count() + 1 + word.chars().count() <= width {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(word.to_string());
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::normalise::{normalise, CliRequest};

    const PROGRAM_NAMES: [ProgramName; 3] = [ProgramName::Pinfold, ProgramName::Service, ProgramName::Ctl];

    #[test]
    fn no_help_text_is_wider_than_the_limit() {
        for program_name in PROGRAM_NAMES {
            let mut texts = vec![help(program_name, &[])];
            table::walk(program_name, &mut |path| texts.push(help(program_name, path)));
            for line in texts.iter().flat_map(|t| t.lines()) {
                assert!(line.chars().count() <= WIDTH, "{}: {line}", line.chars().count());
                assert_eq!(line.trim_end(), line, "no space at the end of a line");
            }
        }
    }

    #[test]
    fn every_line_of_commands_accepts_help() {
        for program_name in PROGRAM_NAMES {
            for line in command_lines(program_name) {
                let words: Vec<String> =
                    line.split(' ').skip(1).chain(["--help"]).map(str::to_string).collect();
                match normalise(program_name, &words, &|_| None) {
                    Ok(CliRequest::Help(path)) => {
                        let text = help(program_name, &path);
                        assert!(text.contains(&format!("{line} - ")), "{line}: {text}");
                    }
                    _ => panic!("{line}"),
                }
            }
        }
    }

    #[test]
    fn commands_that_sound_alike_lead_to_each_other() {
        let parse = |line: &str| {
            normalise(ProgramName::Pinfold, &Vec::from_iter(line.split(' ').map(str::to_owned)), &|_| None)
        };
        for (_, line) in topics::TASKS.iter().flat_map(|(_, tasks)| *tasks) {
            assert!(parse(line).is_ok(), "{line}");
        }
        for (line, wanted) in [
            ("--help", "pinfold rewind"),
            ("state recover --help", "pinfold restore"),
            ("sync --help", "add --merge"),
        ] {
            let Ok(CliRequest::Help(path)) = parse(line) else { panic!("{line}") };
            assert!(help(ProgramName::Pinfold, &path).contains(wanted), "{line}");
        }
    }

    #[test]
    fn every_flag_is_explained() {
        for program_name in PROGRAM_NAMES {
            table::walk(program_name, &mut |path| {
                let text = help(program_name, path);
                for flag in path[path.len() - 1].flags.iter().filter(|f| !f.hidden) {
                    assert!(text.contains(&format!("--{}", flag.long)), "{}", flag.long);
                    assert!(!flag.help.is_empty(), "{}", flag.long);
                }
            });
        }
    }

    #[test]
    fn a_short_name_that_the_command_uses_is_not_shown_for_a_global_flag() {
        let mut checked = false;
        table::walk(ProgramName::Ctl, &mut |path| {
            if path.last().is_some_and(|c| c.name == "add" && path.len() == 1) {
                let text = help(ProgramName::Ctl, path);
                assert!(text.contains("--chunker, -s") && text.contains("   --https  "), "{text}");
                checked = true;
            }
        });
        assert!(checked);
    }
}
