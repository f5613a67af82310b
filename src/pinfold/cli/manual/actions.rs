//! Completion actions, a small language shared by the bash and zsh scripts.
//!
//! `words A B` offers one of the words, and `list A B` a comma-separated list of them. `file`, `folder`,
//! `path`, `peer` and `peers` offer what their names say. A value without completions has no action.

use super::values::{of_flag, Values};
use super::{commands, CommandEntry};

pub(super) fn action(values: Values, entries: &[CommandEntry]) -> Option<String> {
    Some(match values {
        Values::Nothing => return None,
        Values::Words(words) => format!("words {}", words.join(" ")),
        Values::List(words) => format!("list {}", words.join(" ")),
        Values::File => "file".into(),
        Values::Folder => "folder".into(),
        Values::Path => "path".into(),
        Values::Peer => "peer".into(),
        Values::Peers => "peers".into(),
        Values::Commands => format!("words {}", commands(entries)),
    })
}

/// Groups the `'COMMANDS:FLAG'` patterns of all flags with a value by their action, which may be empty.
pub(super) fn by_flag(entries: &[CommandEntry]) -> Vec<(String, Vec<String>)> {
    let mut arms: Vec<(String, Vec<String>)> = Vec::new();
    for entry in entries {
        let words = entry.words();
        for shown in entry.flags.iter().filter(|shown| shown.flag.value.is_some()) {
            let action = action(of_flag(shown.flag), entries).unwrap_or_default();
            let bare = shown.names.iter().map(|name| name.trim_start_matches('-'));
            let patterns = bare.map(|name| format!("'{words}:{name}'"));
            match arms.iter_mut().find(|(known, _)| *known == action) {
                Some((_, all)) => all.extend(patterns),
                None => arms.push((action, patterns.collect())),
            }
        }
    }
    arms
}
