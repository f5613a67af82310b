//! What was given on a command line, by the names of the table, and its reading into types.

use super::commands::Parsed;
use super::failure::Failure;
use super::globals::Globals;
use super::table::{Command, CommandAction, Flag};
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

/// Flags under their long names, in the order in which they came. Of one that does not repeat there is the last.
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

    /// Reads all of it.
    pub fn read(&self) -> Result<(Globals, Parsed), Failure> {
        let globals = Globals::read(&self.globals)?;
        match self.command().does {
            CommandAction::Run(read) => Ok((globals, read(self)?)),
            CommandAction::Group | CommandAction::Help => Err(Failure::Usage("show this help".into())),
        }
    }

    /// The plain arguments; how many there are has been checked.
    pub(super) fn plain<T: Arguments>(&self) -> T {
        T::of(&self.arguments)
    }
}

impl Flags {
    fn values<'a>(&'a self, long: &'a str) -> impl Iterator<Item = Option<&'a str>> + 'a {
        self.0.iter().filter(move |(name, _)| *name == long).map(|(_, value)| value.as_deref())
    }

    /// What a flag says.
    pub(super) fn read<T: FlagValue>(&self, flag: &Flag) -> Result<T, Failure> {
        T::of(&mut self.values(flag.long)).map_err(|(value, why)| {
            Failure::Usage(format!("Error parsing option '--{}' with value '{value}': {why}", flag.long))
        })
    }
}

/// What a flag can be: a switch, one value or many.
pub(super) trait FlagValue: Sized {
    /// Reads the values of one flag; or which one does not fit, and why.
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

/// What plain arguments can be: one, one at most, or many.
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
