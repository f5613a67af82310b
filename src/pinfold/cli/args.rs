//! A parsed command line, and its conversion into typed values.

use super::commands::Parsed;
use super::globals::Globals;
use super::table::{Command, CommandAction, Flag};
use pinfold_client::failure::Failure;
use std::fmt::Display;
use std::str::FromStr;

/// A command line that names a command to run.
#[derive(Clone)]
pub struct ParsedArgs {
    /// The command and the groups it is in.
    pub path: Vec<&'static Command>,
    pub globals: Flags,
    pub own: Flags,
    pub arguments: Vec<String>,
}

/// Flags by long name, in command-line order. For a flag that cannot be repeated, only the last value is
/// kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flags(pub Vec<(&'static str, Option<String>)>);

impl ParsedArgs {
    /// The folder that was named, by `-c` or a variable.
    pub fn folder(&self) -> Option<&str> {
        self.globals.values("config").next().flatten()
    }

    pub fn command(&self) -> &'static Command {
        self.path.last().copied().expect("a command line that runs names its command")
    }

    /// Converts the global flags and the command into their typed forms.
    pub fn read(&self) -> Result<(Globals, Parsed), Failure> {
        let globals = Globals::read(&self.globals)?;
        match self.command().does {
            CommandAction::Run(read) => Ok((globals, read(self)?)),
            CommandAction::Group | CommandAction::Help => Err(Failure::Usage("show this help".into())),
        }
    }

    /// The positional arguments. Their number has already been checked.
    pub(super) fn plain<T: Arguments>(&self) -> T {
        T::of(&self.arguments)
    }
}

impl Flags {
    fn values<'a>(&'a self, long: &'a str) -> impl Iterator<Item = Option<&'a str>> + 'a {
        self.0.iter().filter(move |(name, _)| *name == long).map(|(_, value)| value.as_deref())
    }

    /// The typed value of a flag.
    pub(super) fn read<T: FlagValue>(&self, flag: &Flag) -> Result<T, Failure> {
        T::of(&mut self.values(flag.long)).map_err(|(value, why)| {
            Failure::Usage(format!("Error parsing option '--{}' with value '{value}': {why}", flag.long))
        })
    }
}

/// The type of a flag: a switch, one value or many.
pub(super) trait FlagValue: Sized {
    /// Parses the values of one flag. The error has the invalid value and the reason.
    fn of(values: &mut dyn Iterator<Item = Option<&str>>) -> Result<Self, (String, String)>;
}

impl FlagValue for bool {
    fn of(values: &mut dyn Iterator<Item = Option<&str>>) -> Result<Self, (String, String)> {
        Ok(values.next().is_some())
    }
}

impl<T: FromStr<Err: Display>> FlagValue for Option<T> {
    fn of(values: &mut dyn Iterator<Item = Option<&str>>) -> Result<Self, (String, String)> {
        let Some(value) = values.next().flatten() else { return Ok(None) };
        value.parse::<T>().map(Some).map_err(|why| (value.to_owned(), why.to_string()))
    }
}

impl FlagValue for Vec<String> {
    fn of(values: &mut dyn Iterator<Item = Option<&str>>) -> Result<Self, (String, String)> {
        Ok(values.flatten().map(|value| value.to_owned()).collect())
    }
}

/// The type of a command's positional arguments: exactly one, at most one, or many.
pub(super) trait Arguments {
    fn of(words: &[String]) -> Self;
}

impl Arguments for String {
    fn of(words: &[String]) -> Self {
        words.first().cloned().unwrap_or_default()
    }
}

impl Arguments for Option<String> {
    fn of(words: &[String]) -> Self {
        words.first().cloned()
    }
}

impl Arguments for Vec<String> {
    fn of(words: &[String]) -> Self {
        words.to_vec()
    }
}
