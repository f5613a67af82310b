//! The name the program was started under, and what follows from it.
//!
//! A symlink named `ipfs-cluster-service` or `ipfs-cluster-ctl` makes the one executable behave as the
//! program of that name: its commands, its flags, its exit codes, its default folder. Scripts find the
//! process by that name, so nothing here may ever change it.

use super::client::hosts::DEFAULT_HOST;
use super::globals::Globals;
use super::table::{self, Command, CommandSide};
use pinfold_base::advice::{quoted, AdviceAudience, CommandContext};
use pinfold_base::lookup::hint;
use pinfold_config::SERVICE_FOLDER;
use std::path::{Path, PathBuf};

/// One of the three programs this executable can be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ProgramName {
    /// `pinfold`: everything.
    Pinfold,
    /// `ipfs-cluster-service`.
    Service,
    /// `ipfs-cluster-ctl`.
    Ctl,
}

impl ProgramName {
    pub fn of(argv0: &str) -> ProgramName {
        match Path::new(argv0).file_name().and_then(|n| n.to_str()) {
            Some("ipfs-cluster-service") => ProgramName::Service,
            Some("ipfs-cluster-ctl") => ProgramName::Ctl,
            _ => ProgramName::Pinfold,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            ProgramName::Pinfold => "pinfold",
            ProgramName::Service => "ipfs-cluster-service",
            ProgramName::Ctl => "ipfs-cluster-ctl",
        }
    }

    /// The folder that is used when none is named: in the home folder, as `$HOME` says.
    pub fn default_folder(self) -> PathBuf {
        let home = std::env::var_os("HOME").map_or_else(|| PathBuf::from("."), PathBuf::from);
        home.join(if self == ProgramName::Pinfold { ".pinfold" } else { ".ipfs-cluster" })
    }

    /// The folder used if neither a flag nor a variable names one, as in
    /// [`pinfold_config::PeerFolder::find`]. The snap sets the variable for all its commands.
    fn usual_folder(self) -> PathBuf {
        if let Some(folder) = pinfold_base::snap::folder() {
            return folder;
        }
        let (own, service) = (self.default_folder(), Path::new(SERVICE_FOLDER));
        match self == ProgramName::Pinfold
            && hint::is_dir(service)
            && !hint::exists(&own.join("service.json"))
        {
            true => service.to_owned(),
            false => own,
        }
    }

    /// The audience for commands suggested in messages: a user who ran this program on `folder`.
    pub fn reader(self, folder: &Path) -> AdviceAudience {
        let usual = |program_name: ProgramName| {
            Some(CommandContext::folder(&std::path::absolute(program_name.usual_folder()).ok()?))
        };
        self.reads(usual(self), usual(ProgramName::Pinfold), CommandContext::folder(folder))
    }

    /// The same for a command that asks a peer.
    pub fn client_reader(self, globals: &Globals) -> AdviceAudience {
        let folder = ProgramName::Pinfold.usual_folder();
        let default = CommandContext::Host(DEFAULT_HOST.into());
        let pinfolds = match hint::is_file(&folder.join("service.json")) {
            true => CommandContext::folder(&folder),
            false => default.clone(),
        };
        // ipfs-cluster-ctl has no default folder.
        let usual = if self == ProgramName::Pinfold { pinfolds.clone() } else { default };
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
        self.reads(Some(usual), Some(pinfolds), place)
    }

    fn reads(
        self,
        usual: Option<CommandContext>,
        pinfolds: Option<CommandContext>,
        place: CommandContext,
    ) -> AdviceAudience {
        let has: fn(&str) -> bool = match self {
            ProgramName::Pinfold => |_| true,
            ProgramName::Service => |words| ProgramName::Service.find(words).is_some(),
            ProgramName::Ctl => |words| ProgramName::Ctl.find(words).is_some(),
        };
        let asks = |words: &str| {
            ProgramName::Pinfold.find(words).is_some_and(|command| command.side == CommandSide::Client)
        };
        AdviceAudience { program: self.name(), has, asks, usual, pinfolds, place }
    }

    /// The command of this program that begins these words.
    fn find(self, words: &str) -> Option<&'static Command> {
        let mut commands = table::COMMANDS;
        for word in words.split_whitespace() {
            match commands.iter().find(|command| command.is(word, self)) {
                Some(group) if !group.children.is_empty() => commands = group.children,
                found => return found,
            }
        }
        None
    }

    /// The exit code for a command line that cannot be understood.
    pub fn usage_exit(self) -> u8 {
        if self == ProgramName::Pinfold {
            2
        } else {
            1
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_has_the_commands_of_its_table() {
        let has = |program_name: ProgramName, words: &str| program_name.find(words).is_some();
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
            program_name.client_reader(globals).own(words)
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

    #[test]
    fn the_face_is_the_last_part_of_the_program_name() {
        assert_eq!(ProgramName::of("/usr/bin/ipfs-cluster-ctl"), ProgramName::Ctl);
        assert_eq!(ProgramName::of("ipfs-cluster-service"), ProgramName::Service);
        for other in ["pinfold", "./target/debug/pinfold", "ipfs-cluster-follow", ""] {
            assert_eq!(ProgramName::of(other), ProgramName::Pinfold, "{other}");
        }
    }
}
