//! Who reads the commands that messages suggest: which program they ran, and for which peer.

use super::globals::Globals;
use super::table::{self, Command, CommandSide};
use pinfold_base::advice::{quoted, AdviceAudience, CommandContext};
use pinfold_base::lookup::hint;
use pinfold_client::hosts::DEFAULT_HOST;
use pinfold_client::program_name::ProgramName;
use pinfold_config::SERVICE_FOLDER;
use std::path::{Path, PathBuf};

/// The folder used if neither a flag nor a variable names one, as in
/// [`pinfold_config::PeerFolder::find`]. The snap sets the variable for all its commands.
fn usual_folder(program: ProgramName) -> PathBuf {
    if let Some(folder) = pinfold_base::snap::folder() {
        return folder;
    }
    let (own, service) = (program.default_folder(), Path::new(SERVICE_FOLDER));
    match program == ProgramName::Pinfold && hint::is_dir(service) && !hint::exists(&own.join("service.json"))
    {
        true => service.to_owned(),
        false => own,
    }
}

/// The audience for commands suggested in messages: a user who ran this program on `folder`.
pub fn reader(program: ProgramName, folder: &Path) -> AdviceAudience {
    let usual = |program_name: ProgramName| {
        Some(CommandContext::folder(&std::path::absolute(usual_folder(program_name)).ok()?))
    };
    reads(program, usual(program), usual(ProgramName::Pinfold), CommandContext::folder(folder))
}

/// The same for a command that asks a peer.
pub fn client_reader(program: ProgramName, globals: &Globals) -> AdviceAudience {
    let folder = usual_folder(ProgramName::Pinfold);
    let default = CommandContext::Host(DEFAULT_HOST.into());
    let pinfolds = match hint::is_file(&folder.join("service.json")) {
        true => CommandContext::folder(&folder),
        false => default.clone(),
    };
    // ipfs-cluster-ctl has no default folder.
    let usual = if program == ProgramName::Pinfold { pinfolds.clone() } else { default };
    let place = match (&globals.host, &globals.config) {
        (Some(host), _) => {
            let https = if globals.https { " --https" } else { "" };
            CommandContext::Host(quoted(Path::new(host)) + https)
        }
        (None, Some(folder)) => {
            CommandContext::folder(&std::path::absolute(folder).unwrap_or_else(|_| folder.into()))
        }
        (None, None) => usual.clone(),
    };
    reads(program, Some(usual), Some(pinfolds), place)
}

fn reads(
    program: ProgramName,
    usual: Option<CommandContext>,
    pinfolds: Option<CommandContext>,
    place: CommandContext,
) -> AdviceAudience {
    let has: fn(&str) -> bool = match program {
        ProgramName::Pinfold => |_| true,
        ProgramName::Service => |words| find(ProgramName::Service, words).is_some(),
        ProgramName::Ctl => |words| find(ProgramName::Ctl, words).is_some(),
    };
    let asks = |words: &str| {
        find(ProgramName::Pinfold, words).is_some_and(|command| command.side == CommandSide::Client)
    };
    AdviceAudience { program: program.name(), has, asks, usual, pinfolds, place }
}

/// The command of this program that begins these words.
fn find(program: ProgramName, words: &str) -> Option<&'static Command> {
    let mut commands = table::COMMANDS;
    for word in words.split_whitespace() {
        match commands.iter().find(|command| command.is(word, program)) {
            Some(group) if !group.children.is_empty() => commands = group.children,
            found => return found,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_has_the_commands_of_its_table() {
        let has = |program_name: ProgramName, words: &str| find(program_name, words).is_some();
        for words in ["state cleanup", "state import pins.json", "daemon --bootstrap ADDRESS"] {
            assert!(
                has(ProgramName::Service, words)
                    && has(ProgramName::Pinfold, words)
                    && !has(ProgramName::Ctl, words),
                "{words}"
            );
        }
        for words in ["state", "state recover", "join TOKEN", "config check", ""] {
            assert!(!has(ProgramName::Service, words), "{words}");
        }
        assert!(has(ProgramName::Ctl, "peers rm 12D3") && !has(ProgramName::Ctl, "drain 12D3"));
    }

    #[test]
    fn a_client_is_told_commands_for_the_peer_that_it_asked() {
        let asked = |host: Option<&str>, config: Option<&str>| Globals {
            host: host.map(str::to_owned),
            config: config.map(str::to_owned),
            ..Globals::default()
        };
        let own = |program_name: ProgramName, globals: &Globals, words: &str| {
            client_reader(program_name, globals).own(words)
        };
        let attic = Globals { https: true, ..asked(Some("attic"), Some("/x")) };
        assert_eq!(
            own(ProgramName::Pinfold, &attic, "peers rm p1"),
            "pinfold --host attic --https peers rm p1"
        );
        assert_eq!(own(ProgramName::Pinfold, &attic, "invite"), "pinfold invite");
        assert_eq!(own(ProgramName::Ctl, &asked(None, Some("/x")), "drain p1"), "pinfold -c /x drain p1");
        assert_eq!(
            own(ProgramName::Ctl, &asked(None, Some("/x")), "status"),
            "ipfs-cluster-ctl -c /x status"
        );
        assert_eq!(own(ProgramName::Ctl, &asked(None, None), "status"), "ipfs-cluster-ctl status");
        assert_eq!(own(ProgramName::Pinfold, &asked(None, None), "ls"), "pinfold ls");
    }
}
