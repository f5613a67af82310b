//! Parses command-line words into a command with its flags.
//!
//! Users and existing ipfs-cluster scripts write `--flag=value` and `-flag value`, use aliases, put global
//! flags before or after the command, and repeat flags. This pass matches the words against the table and
//! separates global flags, the command's own flags and positional arguments. Each flag is returned under its
//! long name, with only its last value unless it is repeatable.
//!
//! It resolves names only; values are parsed in [`super::args`]. It never guesses: an unknown flag is an
//! error that suggests the nearest known one.

use super::args::{Flags, ParsedArgs};
use super::table::{self, Command, CommandAction, CommandSide, Flag};
use pinfold_base::input::content::ContentPath;
use pinfold_base::input::nearest::nearest;
use pinfold_client::program_name::ProgramName;

/// Commands, and what other programs call them.
const SYNONYMS: [(&str, &[&str]); 12] = [
    ("add", &["upload", "put", "push", "create", "new"]),
    ("get", &["download", "pull", "fetch"]),
    ("ls", &["list", "dir", "find", "search"]),
    ("rm", &["delete", "del", "remove", "rmdir", "revoke"]),
    ("mv", &["move", "rename"]),
    ("cp", &["copy"]),
    ("removed", &["trash", "undo", "undelete"]),
    ("up", &["start", "run", "serve"]),
    ("overview", &["df", "du", "info", "boards"]),
    ("pin rm", &["unpin"]),
    ("ipfs gc", &["gc"]),
    ("user password", &["passwd", "password"]),
];

#[derive(Clone)]
pub enum CliRequest {
    Run(ParsedArgs),
    /// Show the help of the program (empty) or of a command.
    Help(Vec<&'static Command>),
    Version,
    Nothing,
}

/// Why a command line cannot be understood.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UsageError {
    Command {
        word: String,
        nearest: Option<String>,
    },
    /// A flag is unknown, lacks its value, or has one it does not take; or arguments are too few or many.
    Usage(String),
}

/// Turns the words after the program's name into what they ask for. `env` looks up an environment
/// variable; it stands in for flags that were not given.
pub fn normalise(
    program_name: ProgramName,
    words: &[String],
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<CliRequest, UsageError> {
    let completed = old_form(program_name, words);
    let words = completed.as_deref().unwrap_or(words);
    ArgParser {
        program_name,
        path: Vec::new(),
        flags: Vec::new(),
        plain: Vec::new(),
        help: false,
        version: false,
    }
    .run(words, env)
}

/// Inserts the command that ipfs-cluster 0.3's syntax omits: the flags of `daemon` alone start the daemon,
/// and `pin CID` means `pin add CID`. Returns `None` for anything else.
fn old_form(program_name: ProgramName, words: &[String]) -> Option<Vec<String>> {
    let (group, command) =
        if program_name == ProgramName::Service { (None, "daemon") } else { (Some("pin"), "add") };
    let commands = match group {
        None => table::COMMANDS,
        Some(group) => table::COMMANDS.iter().find(|c| c.is(group, program_name))?.children,
    };
    let own = commands.iter().find(|c| c.is(command, program_name))?.flags;
    let (mut at, mut is_old, mut rest) = (None, false, words.iter().enumerate());
    while let Some((n, word)) = rest.next() {
        if word.len() > 1 && word.starts_with('-') {
            let (name, value) = split(word);
            let global = table::globals(program_name, CommandSide::Both).find(|f| f.is(name));
            let flag = own.iter().find(|f| f.is(name)).filter(|_| group.is_none() || at.is_some());
            is_old |= group.is_none() && flag.is_some() && global.is_none();
            if flag.or(global)?.value.is_some() && value.is_none() {
                rest.next();
            }
        } else if at.is_none() && group == Some(word.as_str()) {
            at = Some(n + 1);
        } else if at.is_some() && is_content(word) {
            is_old = true;
            break;
        } else {
            return None;
        }
    }
    let mut completed = words.to_vec();
    completed.insert(at.unwrap_or(0), command.to_owned());
    is_old.then_some(completed)
}

/// Whether a word is a CID or an IPFS path, and so cannot be a command.
fn is_content(word: &str) -> bool {
    word.starts_with("/ipns/") || ContentPath::parse(word).is_ok_and(|path| path.root_cid().is_some())
}

/// A flag found on the command line, with its value if it has one.
struct GivenFlag {
    flag: &'static Flag,
    global: bool,
    value: Option<String>,
}

struct ArgParser {
    program_name: ProgramName,
    path: Vec<&'static Command>,
    flags: Vec<GivenFlag>,
    plain: Vec<String>,
    help: bool,
    version: bool,
}

impl ArgParser {
    fn run(
        mut self,
        words: &[String],
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<CliRequest, UsageError> {
        // Which global flags apply depends on the command's side, so find the command first. Flags are
        // skipped by their arity, which a test ensures is the same on both sides.
        let command_side = self.find_side(words);
        let mut words = words.iter();
        while let Some(word) = words.next() {
            if word == "--" {
                self.plain.extend(words.by_ref().cloned());
            } else if word.len() > 1 && word.starts_with('-') && !self.is_negative_argument(word) {
                self.flag(word, command_side, &mut words)?;
            } else if self.plain.is_empty() && self.takes_command() {
                self.command(word)?;
                if self.path.last().is_some_and(|c| matches!(c.does, CommandAction::Help)) {
                    return self.help_for(words.as_slice());
                }
            } else {
                self.plain.push(word.clone());
            }
        }
        if self.help {
            return Ok(CliRequest::Help(self.path));
        }
        if self.version {
            return Ok(CliRequest::Version);
        }
        match self.path.last() {
            None => Ok(CliRequest::Nothing),
            Some(c) if matches!(c.does, CommandAction::Group) => Ok(CliRequest::Help(self.path)),
            Some(_) => self.finish(env),
        }
    }

    /// The side of the command these words name; [`CommandSide::Both`] when they name none.
    fn find_side(&self, words: &[String]) -> CommandSide {
        let mut words = words.iter();
        while let Some(word) = words.next() {
            if word == "--" {
                break;
            }
            if word.len() > 1 && word.starts_with('-') {
                let (name, value) = split(word);
                let takes_value = table::globals(self.program_name, CommandSide::Both)
                    .any(|f| f.is(name) && f.value.is_some());
                if takes_value && value.is_none() {
                    words.next();
                }
                continue;
            }
            return table::COMMANDS
                .iter()
                .find(|c| c.is(word, self.program_name))
                .map_or(CommandSide::Both, |c| c.side);
        }
        CommandSide::Both
    }

    /// Whether the next plain word names a command.
    fn takes_command(&self) -> bool {
        self.path.last().is_none_or(|c| matches!(c.does, CommandAction::Group))
    }

    /// A negative number is never a flag, so it counts as an argument wherever one is allowed.
    fn is_negative_argument(&self, word: &str) -> bool {
        !self.takes_command() && word[1..].parse::<f64>().is_ok()
    }

    fn command(&mut self, word: &str) -> Result<(), UsageError> {
        let program_name = self.program_name;
        let commands = self.path.last().map_or(table::COMMANDS, |c| c.children);
        // `pin help add` and `help pin add` are the same.
        let help = (!self.path.is_empty() && matches!(word, "help" | "h"))
            .then(|| table::COMMANDS.iter().find(|c| matches!(c.does, CommandAction::Help)))
            .flatten();
        match commands.iter().find(|c| c.is(word, program_name)).or(help) {
            Some(command) => {
                self.path.push(command);
                Ok(())
            }
            None => {
                let names =
                    commands.iter().filter(|c| c.programs.has(program_name) && !c.hidden).map(|c| c.name);
                let exists = |meant: &&str| names.clone().any(|name| meant.split(' ').next() == Some(name));
                let meant = SYNONYMS
                    .iter()
                    .filter(|(_, others)| others.contains(&word))
                    .map(|(meant, _)| *meant)
                    .find(exists);
                Err(UsageError::Command {
                    word: word.to_string(),
                    nearest: meant
                        .or_else(|| nearest(word, names))
                        .map(|n| self.path.iter().map(|c| c.name).chain([n]).collect::<Vec<_>>().join(" ")),
                })
            }
        }
    }

    /// `help`, then the words of a command.
    fn help_for(mut self, words: &[String]) -> Result<CliRequest, UsageError> {
        let help = self.path.pop();
        let mut named = words.iter().filter(|w| !w.starts_with('-')).peekable();
        if named.peek().is_none() && words.iter().any(|w| matches!(w.as_str(), "--help" | "-h" | "-help")) {
            self.path.extend(help);
        }
        for word in named {
            if !self.takes_command() {
                break;
            }
            self.command(word)?;
        }
        Ok(CliRequest::Help(self.path))
    }

    fn flag<'w>(
        &mut self,
        word: &str,
        side: CommandSide,
        words: &mut impl Iterator<Item = &'w String>,
    ) -> Result<(), UsageError> {
        let (name, value) = split(word);
        let own = self.path.last().map_or(&[][..], |c| c.flags);
        let found = own
            .iter()
            .find(|f| f.is(name))
            .map(|f| (f, false))
            .or_else(|| table::globals(self.program_name, side).find(|f| f.is(name)).map(|f| (f, true)));
        if let Some((flag, global)) = found {
            return self.take(flag, global, word, value.map(str::to_string), words);
        }
        match name {
            "help" | "h" => self.help = true,
            "version" | "v" if self.path.is_empty() => self.version = true,
            _ => {
                // `-rQ`: several one-letter switches in one word.
                let letters: Option<Vec<&'static Flag>> = (!word.starts_with("--") && value.is_none())
                    .then(|| {
                        name.char_indices()
                            .map(|(i, c)| {
                                let letter = &name[i..i + c.len_utf8()];
                                own.iter().find(|f| f.is(letter) && f.value.is_none())
                            })
                            .collect()
                    })
                    .flatten();
                let Some(letters) = letters else {
                    return Err(UsageError::Usage(self.unknown_flag(word, name, side)));
                };
                self.flags.extend(letters.into_iter().map(|flag| GivenFlag {
                    flag,
                    global: false,
                    value: None,
                }));
            }
        }
        Ok(())
    }

    fn unknown_flag(&self, word: &str, name: &str, side: CommandSide) -> String {
        let own = self.path.last().map_or(&[][..], |c| c.flags).iter();
        let shown = own.chain(table::globals(self.program_name, side)).filter(|f| !f.hidden);
        let names = shown.flat_map(|f| std::iter::once(f.long).chain(f.aliases.iter().copied()));
        let known = nearest(name, names);
        let word = word.split('=').next().unwrap_or(word);
        match known {
            Some(n) if n.len() == 1 => format!("flag provided but not defined: {word}; did you mean -{n}?"),
            Some(n) => format!("flag provided but not defined: {word}; did you mean --{n}?"),
            None => format!("flag provided but not defined: {word}"),
        }
    }

    fn take<'w>(
        &mut self,
        flag: &'static Flag,
        global: bool,
        word: &str,
        value: Option<String>,
        words: &mut impl Iterator<Item = &'w String>,
    ) -> Result<(), UsageError> {
        let value = match (flag.value, value) {
            (None, None) => None,
            (None, Some(text)) => match parse_bool(&text) {
                Some(true) => None,
                Some(false) => {
                    self.flags.retain(|f| !std::ptr::eq(f.flag, flag));
                    return Ok(());
                }
                None => {
                    return Err(UsageError::Usage(format!(
                        "--{} takes true or false, not \"{text}\"",
                        flag.long
                    )))
                }
            },
            (Some(_), Some(text)) => Some(text),
            (Some(what), None) => Some(
                words
                    .next()
                    .cloned()
                    .ok_or_else(|| UsageError::Usage(format!("flag needs an argument: {word} {what}")))?,
            ),
        };
        if !flag.repeats {
            self.flags.retain(|f| !std::ptr::eq(f.flag, flag));
        }
        self.flags.push(GivenFlag { flag, global, value });
        Ok(())
    }

    fn finish(mut self, env: &dyn Fn(&str) -> Option<String>) -> Result<CliRequest, UsageError> {
        let command = self.path.last().copied().expect("finish is called with a command");
        if self.plain.len() < command.min_args {
            return Err(UsageError::Usage(format!("`{}` needs {}", command.name, command.args)));
        }
        if let Some(extra) = self.plain.get(command.max_args) {
            return Err(UsageError::Usage(format!("`{}` does not take \"{extra}\"", command.name)));
        }
        for flag in table::globals(self.program_name, command.side).filter(|f| !f.env.is_empty()) {
            let given = self.flags.iter().any(|f| f.global && f.flag.long == flag.long);
            if let (false, Some(value)) = (given, env(flag.env).filter(|v| !v.is_empty())) {
                self.flags.push(GivenFlag { flag, global: true, value: Some(value) });
            }
        }
        let (globals, own): (Vec<GivenFlag>, Vec<GivenFlag>) =
            self.flags.into_iter().partition(|found| found.global);
        let named = |all: Vec<GivenFlag>| Flags(all.into_iter().map(|f| (f.flag.long, f.value)).collect());
        Ok(CliRequest::Run(ParsedArgs {
            path: self.path,
            globals: named(globals),
            own: named(own),
            arguments: self.plain,
        }))
    }
}

/// Splits `--flag=value` into the name, without dashes, and the value.
fn split(word: &str) -> (&str, Option<&str>) {
    let bare = word.strip_prefix("--").or_else(|| word.strip_prefix('-')).unwrap_or(word);
    match bare.split_once('=') {
        Some((name, value)) => (name, Some(value)),
        None => (bare, None),
    }
}

/// The boolean spellings that Go's `flag` package accepts.
fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::globals::GLOBALS;
    use crate::cli::table::GlobalFlag;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_string).collect()
    }

    fn asked(program_name: ProgramName, line: &str) -> Result<CliRequest, UsageError> {
        normalise(program_name, &words(line), &|_| None)
    }

    /// Flags under their long names, each followed by its value.
    fn spelt(flags: &Flags) -> Vec<String> {
        let words = |(long, value): &(&str, Option<String>)| [Some(format!("--{long}")), value.clone()];
        flags.0.iter().flat_map(words).flatten().collect()
    }

    /// `path | globals | own`
    fn run(program_name: ProgramName, line: &str) -> String {
        match asked(program_name, line) {
            Ok(CliRequest::Run(given)) => {
                let path: Vec<_> = given.path.iter().map(|c| c.name).collect();
                let own: Vec<_> = [spelt(&given.own), vec!["--".to_owned()], given.arguments].concat();
                format!("{} | {} | {}", path.join(" "), spelt(&given.globals).join(" "), own.join(" "))
            }
            Ok(_) => "no command".to_owned(),
            Err(error) => format!("{error:?}"),
        }
    }

    #[test]
    fn what_people_type_is_understood() {
        for (line, expected) in [
            ("status", "status |  | --"),
            ("-c a status", "status | --config a | --"),
            ("status -c a", "status | --config a | --"),
            ("status --config=a x", "status | --config a | -- x"),
            ("-c a status -c b", "status | --config b | --"),
            ("pin -c a add x -r -1", "pin add | --config a | --replication -1 -- x"),
            ("pin add x --rmin=-1 -rmax 2", "pin add |  | --replication-min -1 --replication-max 2 -- x"),
            (
                "pin add --metadata a=b x --metadata=c=d=e",
                "pin add |  | --metadata a=b --metadata c=d=e -- x",
            ),
            ("pin add --name a --name b x", "pin add |  | --name b -- x"),
            ("pin add --wait --wait=false x", "pin add |  | -- x"),
            (
                "pin add --wt 5s --wl=2 --ns x",
                "pin add |  | --wait-timeout 5s --wait-limit 2 --no-status -- x",
            ),
            ("pin add -- -x", "pin add |  | -- -x"),
            ("peers rm -1", "peers rm |  | -- -1"),
            ("add -rQ -w a b", "add |  | --recursive --quieter --wrap-with-directory -- a b"),
            ("add -s size-100 a", "add |  | --chunker size-100 -- a"),
            ("-s add a", "add | --https | -- a"),
            ("-l /ip4/1.2.3.4/tcp/1 id", "id | --host /ip4/1.2.3.4/tcp/1 | --"),
            ("-l debug daemon", "daemon | --loglevel debug | --"),
            ("daemon -j /ip4/1.2.3.4/tcp/1 -x", "daemon |  | --bootstrap /ip4/1.2.3.4/tcp/1 --leave | --"),
        ] {
            let expected = expected.replace("--leave | --", "--leave --");
            assert_eq!(run(ProgramName::Pinfold, line), expected, "{line}");
        }
    }

    #[test]
    fn the_forms_of_old_have_their_command() {
        const CID: &str = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";
        for (program_name, line, expected) in [
            (ProgramName::Service, "--bootstrap /x -c a", "daemon | --config a | --bootstrap /x --"),
            (ProgramName::Service, "-l debug -x", "daemon | --loglevel debug | --leave --"),
            (ProgramName::Service, "init -f", "init |  | --force --"),
            (ProgramName::Ctl, "pin CID", "pin add |  | -- CID"),
            (
                ProgramName::Ctl,
                "--host h pin -r 2 CID --name x",
                "pin add | --host h | --replication 2 --name x -- CID",
            ),
            (ProgramName::Pinfold, "pin /ipfs/CID/a", "pin add |  | -- /ipfs/CID/a"),
            (ProgramName::Ctl, "pin rm CID", "pin rm |  | -- CID"),
            (ProgramName::Ctl, "status CID", "status |  | -- CID"),
        ] {
            assert_eq!(run(program_name, &line.replace("CID", CID)), expected.replace("CID", CID), "{line}");
        }
        assert!(matches!(asked(ProgramName::Service, "-c a"), Ok(CliRequest::Nothing)));
        assert!(matches!(asked(ProgramName::Service, "--help"), Ok(CliRequest::Help(_))));
        assert!(matches!(asked(ProgramName::Ctl, "pin"), Ok(CliRequest::Help(_))));
        assert!(
            asked(ProgramName::Ctl, "pin nosuch").is_err()
                && asked(ProgramName::Service, "--nosuch").is_err()
        );
    }

    #[test]
    fn a_flag_of_the_command_wins_over_a_global_one() {
        // -f is --file of `health graph`, and --force-http elsewhere.
        assert_eq!(run(ProgramName::Ctl, "health graph -f x"), "health graph |  | --file x --");
        assert_eq!(run(ProgramName::Ctl, "-f health graph"), "health graph | --force-http | --");
        assert_eq!(run(ProgramName::Service, "init -f"), "init |  | --force --");
        assert_eq!(run(ProgramName::Service, "-f init"), "init | --force | --");
    }

    #[test]
    fn environment_variables_stand_in_for_flags() {
        let env = |name: &str| (name == "IPFS_CLUSTER_PATH").then(|| "/x".to_string());
        let of = |program_name, line: &str| match normalise(program_name, &words(line), &env) {
            Ok(CliRequest::Run(given)) => spelt(&given.globals).join(" "),
            _ => "no command".to_owned(),
        };
        assert_eq!(of(ProgramName::Service, "daemon"), "--config /x");
        assert_eq!(of(ProgramName::Service, "-c /y daemon"), "--config /y");
        // ipfs-cluster-ctl ignores this variable.
        assert_eq!(of(ProgramName::Ctl, "id"), "");
    }

    #[test]
    fn help_is_everywhere() {
        for (line, expected) in [
            ("--help", ""),
            ("-h", ""),
            ("help", ""),
            ("pin", "pin"),
            ("pin --help", "pin"),
            ("pin add --help", "pin add"),
            ("pin add x --name y -h", "pin add"),
            ("help pin add", "pin add"),
            ("pin help add", "pin add"),
            ("h status", "status"),
            ("help --help", "help"),
            ("-h status", "status"),
        ] {
            match asked(ProgramName::Pinfold, line) {
                Ok(CliRequest::Help(path)) => {
                    let path: Vec<_> = path.iter().map(|c| c.name).collect();
                    assert_eq!(path.join(" "), expected, "{line}");
                }
                _ => panic!("{line}"),
            }
        }
        assert!(matches!(asked(ProgramName::Service, "--version"), Ok(CliRequest::Version)));
        assert!(matches!(asked(ProgramName::Service, "-v"), Ok(CliRequest::Version)));
        assert!(matches!(asked(ProgramName::Service, "-c x"), Ok(CliRequest::Nothing)));
    }

    #[test]
    fn mistakes_name_the_nearest_thing() {
        let nearest_of = |line: &str| match asked(ProgramName::Pinfold, line) {
            Err(UsageError::Command { nearest, .. }) => nearest.unwrap_or_default(),
            Err(UsageError::Usage(text)) => text,
            Ok(_) => panic!("{line}"),
        };
        assert_eq!(nearest_of("stauts"), "status");
        assert_eq!(nearest_of("pin lst"), "pin ls");
        assert_eq!(nearest_of("zzzzzz"), "");
        for (line, text) in [
            ("status --fliter x", "flag provided but not defined: --fliter; did you mean --filter?"),
            ("status --zzzzzzz", "flag provided but not defined: --zzzzzzz"),
            ("--hosts=1 id", "flag provided but not defined: --hosts; did you mean --host?"),
            ("status --filter", "flag needs an argument: --filter STATES"),
            ("pin add --wait=maybe", "--wait takes true or false, not \"maybe\""),
            ("id x", "`id` does not take \"x\""),
            ("cat", "`cat` needs <name or CID[/path]> ..."),
        ] {
            assert_eq!(nearest_of(line), text, "{line}");
        }
        // Another program's commands do not exist.
        assert!(asked(ProgramName::Ctl, "daemon").is_err());
        assert!(asked(ProgramName::Service, "status").is_err());
    }

    #[test]
    fn a_global_name_takes_a_value_on_both_sides_or_on_none() {
        for a in GLOBALS.iter().copied().flatten() {
            for b in GLOBALS.iter().copied().flatten() {
                let same = |a: &GlobalFlag, b: &GlobalFlag| {
                    std::iter::once(a.flag.long).chain(a.flag.aliases.iter().copied()).any(|n| b.flag.is(n))
                };
                if same(a, b) {
                    assert_eq!(a.flag.value.is_some(), b.flag.value.is_some(), "{}", a.flag.long);
                }
            }
        }
    }

    #[test]
    fn every_flag_of_the_table_is_read() {
        for program_name in [ProgramName::Pinfold, ProgramName::Service, ProgramName::Ctl] {
            table::walk(program_name, &mut |path| {
                let command = path[path.len() - 1];
                if !matches!(command.does, CommandAction::Run(_)) {
                    return;
                }
                let mut flags: Vec<&Flag> = command.flags.iter().collect();
                flags.extend(table::globals(program_name, command.side));
                for flag in flags {
                    for name in std::iter::once(flag.long).chain(flag.aliases.iter().copied()) {
                        let meant = command.flags.iter().find(|f| f.is(name)).unwrap_or(flag);
                        let mut line: Vec<String> = path.iter().map(|c| c.name.to_string()).collect();
                        line.push(format!("--{name}"));
                        if meant.value.is_some() {
                            line.push("1".into());
                        }
                        line.extend((0..command.min_args.max(1).min(command.max_args)).map(|_| "x".into()));
                        match normalise(program_name, &line, &|_| None) {
                            Ok(CliRequest::Run(given)) => {
                                given.read().unwrap_or_else(|e| panic!("{line:?}: {e:?}"));
                            }
                            _ => panic!("{line:?}"),
                        }
                    }
                }
            });
        }
    }
}
