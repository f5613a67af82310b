//! Adapts the commands that messages suggest, so that the reader can type them as shown.
//!
//! The executable has three names, and each command targets a peer by folder (`-c`) or over HTTP (`--host`).
//! For a user who ran `ipfs-cluster-service` or passed `-c`, a plain "run `pinfold state cleanup`" would act
//! on the wrong peer or create a second one. Messages therefore write commands as `pinfold …` in backticks,
//! and pass through one of these:
//!
//! - [`here`] for the peer that the command line targets
//! - [`of`] for a peer in another folder
//! - [`elsewhere`] for a peer on another board
//! - [`answered`] for a message received from a peer
//!
//! [`own`], [`command`] and [`answer`] do the same for a bare command. A process sets its audience once, with
//! [`AdviceAudience::listens`]. Without one, as in tests, messages are left unchanged.
//!
//! A command that already names its folder (`pinfold -c …`) is left alone, so a message may be adapted twice.

use crate::snap;
use std::fmt;
use std::path::Path;
use std::sync::OnceLock;

static READER: OnceLock<AdviceAudience> = OnceLock::new();

/// The prefix that marks a command in a message.
const COMMAND_PREFIX: &str = "pinfold ";

/// The peer that a command targets, as shell arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandContext {
    Folder(String),
    /// The address of the peer's API, with any flags that it needs.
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
    /// The name under which the executable was invoked.
    pub program: &'static str,
    /// Whether that program has the given command, such as `state import FILE`.
    pub has: fn(&str) -> bool,
    /// Whether the given command calls a peer and so takes `--host`. Other commands work on a folder.
    pub asks: fn(&str) -> bool,
    /// The program's default target, which is assumed to be the same on other boards.
    pub usual: Option<CommandContext>,
    /// The default target of plain `pinfold`.
    pub pinfolds: Option<CommandContext>,
    /// The target of the current command line.
    pub place: CommandContext,
}

impl AdviceAudience {
    /// Sets the audience for this process. Only the first call has an effect.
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

    /// The command line that runs `words` against the current target.
    pub fn own(&self, words: &str) -> String {
        self.command(&self.place, words)
    }

    /// Adapts a command suggested by a peer. The peer names its own folder, which is meaningless on another
    /// machine.
    fn answer(&self, suggested: &str) -> String {
        let words = suggested.strip_prefix(COMMAND_PREFIX).map(without_folder);
        match words.filter(|words| (self.asks)(words) && matches!(self.place, CommandContext::Host(_))) {
            Some(words) => self.own(words),
            None => suggested.to_owned(),
        }
    }
}

/// Strips a leading `-c FOLDER` from a command.
fn without_folder(words: &str) -> &str {
    let Some(rest) = words.strip_prefix("-c ") else { return words };
    let end = if rest.starts_with('\'') { "' " } else { " " };
    rest.split_once(end).map_or(words, |(_, command)| command)
}

/// The command line that runs `words` against the peer in this folder.
pub fn command(folder: &Path, words: &str) -> String {
    let place = CommandContext::folder(folder);
    READER.get().map_or_else(|| format!("pinfold {place} {words}"), |reader| reader.command(&place, words))
}

/// The command line that runs `words` against the peer of this process.
pub fn own(words: &str) -> String {
    READER.get().map_or_else(|| format!("{COMMAND_PREFIX}{words}"), |reader| reader.own(words))
}

/// The command line that shows the log of the packaged service.
pub fn service_log() -> String {
    snap::instance().map_or_else(|| "journalctl -u pinfold".into(), |name| format!("snap logs -n 50 {name}"))
}

/// The command line that stops the packaged service.
pub fn service_stop() -> String {
    snap::instance().map_or_else(|| "systemctl stop pinfold".into(), |name| format!("snap stop {name}"))
}

/// Adapts a command line suggested by a peer for the local user.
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

/// Adapts a message about the peer of this process.
pub fn here(text: impl AsRef<str>) -> String {
    let text = text.as_ref();
    READER.get().map_or_else(|| text.to_owned(), |reader| rewrite_commands(text, |w| reader.own(w)))
}

/// Adapts a message about the peer in this folder.
pub fn of(folder: &Path, text: impl AsRef<str>) -> String {
    let (text, place) = (text.as_ref(), CommandContext::folder(folder));
    READER
        .get()
        .map_or_else(|| text.to_owned(), |reader| rewrite_commands(text, |w| reader.command(&place, w)))
}

/// Adapts a message about a peer on another board, which is assumed to use the default folder.
pub fn elsewhere(text: impl AsRef<str>) -> String {
    let text = text.as_ref();
    let Some((reader, usual)) = READER.get().and_then(|r| Some((r, r.usual.as_ref()?))) else {
        return text.to_owned();
    };
    rewrite_commands(text, |words| reader.command(usual, words))
}

/// Adapts a message received from a peer for the local user.
pub fn answered(text: &str) -> String {
    let Some(reader) = READER.get() else { return text.to_owned() };
    text.split('`').map(|part| reader.answer(part)).collect::<Vec<_>>().join("`")
}

/// Rewrites each command in `text` with `command`.
fn rewrite_commands(text: &str, command: impl Fn(&str) -> String) -> String {
    let parts = text.split('`').map(|part| match part.strip_prefix(COMMAND_PREFIX) {
        Some(words) if !words.starts_with('-') => command(words),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}

/// Quotes a path for the shell, if necessary.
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
            let once = rewrite_commands(text, |words| reader.own(words));
            assert_eq!(once, format!("run `{cleanup}` and `{join}`, or see `ls`: pinfold waits"));
            if program == "pinfold" && at == "/x" {
                assert_eq!(rewrite_commands(&once, |words| reader.command(&folder("/other"), words)), once);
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
