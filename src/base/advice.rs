//! Commands inside of messages, as whoever reads them has to type them.
//!
//! The one executable has three names, and a command is about a peer: one in a folder (`-c`), or one that is asked over HTTP
//! (`--host`). "Run `pinfold state cleanup`", told to somebody who called `ipfs-cluster-service` or named a folder, is about
//! another peer than his, or makes him a second one. So every command that a message suggests is made here. Messages have it
//! as plain `pinfold …` in backquotes and go through [`here`]; through [`of`], when they are about another folder than the
//! command line is; through [`elsewhere`], when they are for another board; or through [`answered`], when a peer has sent
//! them. Where nothing but a command stands, it is [`own`], [`command`] or [`answer`]. A process says once who reads it
//! ([`AdviceAudience::listens`]); where there is no command line, as in a test, the messages stay as they are written.
//!
//! A command that names its folder already (`pinfold -c …`) stays as it is, so that a message may pass here twice.

use std::fmt;
use std::path::Path;
use std::sync::OnceLock;

static READER: OnceLock<AdviceAudience> = OnceLock::new();

/// What a command in a message begins with.
const WRITTEN: &str = "pinfold ";

/// Which peer a command is about, as words of a shell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandContext {
    Folder(String),
    /// An address of its API, with the flags that it takes.
    Host(String),
}

impl CommandContext {
    pub fn folder(path: &Path) -> CommandContext {
        CommandContext::Folder(quoted(path))
    }
}

impl fmt::Display for CommandContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CommandContext::Folder(folder) => write!(f, "-c {folder}"),
            CommandContext::Host(host) => write!(f, "--host {host}"),
        }
    }
}

/// Who reads the messages of this process.
#[derive(Clone, Debug)]
pub struct AdviceAudience {
    /// The name that was called.
    pub program: &'static str,
    /// Whether the program of that name has the command that begins these words: `state import FILE`.
    pub has: fn(&str) -> bool,
    /// Whether that command asks a peer, and takes `--host`; others work on a folder.
    pub asks: fn(&str) -> bool,
    /// Where it works when nothing is named; on other boards it will be the same.
    pub usual: Option<CommandContext>,
    /// Where plain `pinfold` does.
    pub pinfolds: Option<CommandContext>,
    /// What the command line is about.
    pub place: CommandContext,
}

impl AdviceAudience {
    /// From here on, messages are for this reader. The first one stays.
    pub fn listens(self) {
        let _ = READER.set(self);
    }

    fn command(&self, place: &CommandContext, words: &str) -> String {
        let (program, usual) = match (self.has)(words) {
            true => (self.program, &self.usual),
            false => ("pinfold", &self.pinfolds),
        };
        let is_there = matches!(place, CommandContext::Host(_)) && !(self.asks)(words);
        match is_there || usual.as_ref() == Some(place) {
            true => format!("{program} {words}"),
            false => format!("{program} {place} {words}"),
        }
    }

    /// The command line that does `words` to the peer that the command line is about.
    pub fn own(&self, words: &str) -> String {
        self.command(&self.place, words)
    }

    /// A command that a peer has suggested. It names its own folder, which says nothing on another machine.
    fn answer(&self, suggested: &str) -> String {
        let words = suggested.strip_prefix(WRITTEN).map(without_folder);
        match words.filter(|words| (self.asks)(words) && matches!(self.place, CommandContext::Host(_))) {
            Some(words) => self.own(words),
            None => suggested.to_owned(),
        }
    }
}

/// The words of a command behind the folder that it names.
fn without_folder(words: &str) -> &str {
    let Some(rest) = words.strip_prefix("-c ") else { return words };
    let end = if rest.starts_with('\'') { "' " } else { " " };
    rest.split_once(end).map_or(words, |(_, command)| command)
}

/// The command line that does `words` to the peer in this folder.
pub fn command(folder: &Path, words: &str) -> String {
    let place = CommandContext::folder(folder);
    READER.get().map_or_else(|| format!("pinfold {place} {words}"), |reader| reader.command(&place, words))
}

/// The command line that does `words` to the peer of this process.
pub fn own(words: &str) -> String {
    READER.get().map_or_else(|| format!("{WRITTEN}{words}"), |reader| reader.own(words))
}

/// A command line that a peer has suggested, for whoever asked it.
pub fn answer(command: &str) -> String {
    let Some(reader) = READER.get() else { return command.to_owned() };
    let message = reader.answer(command);
    let is_far =
        matches!(reader.place, CommandContext::Host(_)) && reader.usual.as_ref() != Some(&reader.place);
    match message == command && is_far {
        true => format!("{message}  # on that board"),
        false => message,
    }
}

/// A message about the peer of this process.
pub fn here(text: impl AsRef<str>) -> String {
    let text = text.as_ref();
    READER.get().map_or_else(|| text.to_owned(), |reader| told(text, |w| reader.own(w)))
}

/// A message about the peer in this folder.
pub fn of(folder: &Path, text: impl AsRef<str>) -> String {
    let (text, place) = (text.as_ref(), CommandContext::folder(folder));
    READER.get().map_or_else(|| text.to_owned(), |reader| told(text, |w| reader.command(&place, w)))
}

/// A message about a peer on another board, which is taken to be where such a peer usually is.
pub fn elsewhere(text: impl AsRef<str>) -> String {
    let text = text.as_ref();
    let Some((reader, usual)) = READER.get().and_then(|r| Some((r, r.usual.as_ref()?))) else {
        return text.to_owned();
    };
    told(text, |words| reader.command(usual, words))
}

/// A message that a peer has sent, for whoever asked it.
pub fn answered(text: &str) -> String {
    let Some(reader) = READER.get() else { return text.to_owned() };
    text.split('`').map(|part| reader.answer(part)).collect::<Vec<_>>().join("`")
}

/// The text with each of its commands as `command` has it.
fn told(text: &str, command: impl Fn(&str) -> String) -> String {
    let parts = text.split('`').map(|part| match part.strip_prefix(WRITTEN) {
        Some(words) if !words.starts_with('-') => command(words),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}

/// A path as a word of a shell command.
pub fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let plain = |c: char| c.is_alphanumeric() || "/._-+,:@=%".contains(c);
    if !text.is_empty() && text.chars().all(plain) {
        text
    } else {
        format!("'{}'", text.replace('\'', "'\\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(program: &'static str, usual: CommandContext, place: CommandContext) -> AdviceAudience {
        let has: fn(&str) -> bool = match program {
            "pinfold" => |_| true,
            "ipfs-cluster-ctl" => |words| words.starts_with("status"),
            _ => |words| words.starts_with("state cleanup"),
        };
        let asks = |words: &str| ["status", "drain"].iter().any(|command| words.starts_with(command));
        AdviceAudience {
            program,
            has,
            asks,
            usual: Some(usual),
            pinfolds: Some(folder("/h/.pinfold")),
            place,
        }
    }

    fn folder(path: &str) -> CommandContext {
        CommandContext::folder(path.as_ref())
    }

    #[test]
    fn a_command_names_the_program_and_the_folder_that_it_is_about() {
        let text = "run `pinfold state cleanup` and `pinfold join TOKEN`, or see `ls`: pinfold waits";
        for (program, usual, at, cleanup, join) in [
            ("pinfold", "/h/.pinfold", "/h/.pinfold", "pinfold state cleanup", "pinfold join TOKEN"),
            ("pinfold", "/h/.pinfold", "/x", "pinfold -c /x state cleanup", "pinfold -c /x join TOKEN"),
            (
                "ipfs-cluster-service",
                "/h/.ic",
                "/h/.ic",
                "ipfs-cluster-service state cleanup",
                "pinfold -c /h/.ic join TOKEN",
            ),
            (
                "ipfs-cluster-service",
                "/h/.ic",
                "/x",
                "ipfs-cluster-service -c /x state cleanup",
                "pinfold -c /x join TOKEN",
            ),
        ] {
            let reader = reader(program, folder(usual), folder(at));
            let once = told(text, |words| reader.own(words));
            assert_eq!(once, format!("run `{cleanup}` and `{join}`, or see `ls`: pinfold waits"));
            if program == "pinfold" && at == "/x" {
                assert_eq!(told(&once, |words| reader.command(&folder("/other"), words)), once);
            }
        }
    }

    #[test]
    fn a_command_for_a_peer_that_is_asked_names_its_host() {
        let host = |text: &str| CommandContext::Host(text.to_owned());
        let ctl = reader("ipfs-cluster-ctl", host("here"), host("attic"));
        for (words, line) in [
            ("status", "ipfs-cluster-ctl --host attic status"),
            ("drain p1", "pinfold --host attic drain p1"),
            ("invite", "pinfold invite"),
        ] {
            assert_eq!(ctl.own(words), line);
        }
        let pinfold = reader("pinfold", folder("/h/.pinfold"), host("attic"));
        for (message, line) in [
            ("pinfold -c /data drain p1", "pinfold --host attic drain p1"),
            ("pinfold -c '/my data' drain p1", "pinfold --host attic drain p1"),
            ("pinfold -c /data invite", "pinfold -c /data invite"),
            ("daemon --bootstrap ADDRESS", "daemon --bootstrap ADDRESS"),
        ] {
            assert_eq!(pinfold.answer(message), line);
        }
        let beside = reader("pinfold", folder("/h/.pinfold"), folder("/data"));
        assert_eq!(beside.answer("pinfold -c /data drain p1"), "pinfold -c /data drain p1");
    }

    #[test]
    fn without_a_command_line_a_message_stays_as_it_is_written() {
        assert_eq!(here("see `pinfold doctor`"), "see `pinfold doctor`");
        assert_eq!(elsewhere("see `pinfold doctor`"), "see `pinfold doctor`");
        assert_eq!(own("doctor"), "pinfold doctor");
    }

    #[test]
    fn paths_are_words_of_a_shell() {
        assert_eq!(quoted("/home/x/.pinfold".as_ref()), "/home/x/.pinfold");
        assert_eq!(quoted("/a b/it's".as_ref()), "'/a b/it'\\''s'");
    }
}
