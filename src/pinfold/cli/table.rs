//! The command tree, and which programs offer each command.
//!
//! Everything that knows commands and flags reads them from here: [`super::normalise`], help texts,
//! `commands`, manual pages and completions. The commands themselves are declared in [`super::commands`], the
//! flags around them in [`super::globals`].
//!
//! One executable has three *program names*, chosen by the name it is started under: `pinfold` shows
//! everything, `ipfs-cluster-service` and `ipfs-cluster-ctl` show what the programs of that name show. A
//! command or flag belongs to the programs it lists, and never appears on another one: scripts that compare
//! the output of `ipfs-cluster-ctl commands` must see no extra entries.

use super::args::ParsedArgs;
use super::commands::*;
use super::globals::GLOBALS;
use super::manual::values::Values;
use pinfold_client::failure::Failure;
use pinfold_client::program_name::ProgramName;

/// Which programs show a command or flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Programs(u8);

impl Programs {
    /// `pinfold` only.
    pub const P: Programs = Programs(1);
    /// `ipfs-cluster-service` only.
    pub const S: Programs = Programs(2);
    /// `ipfs-cluster-ctl` only.
    pub const C: Programs = Programs(4);
    /// `pinfold` and `ipfs-cluster-service`.
    pub const PS: Programs = Programs(3);
    /// `pinfold` and `ipfs-cluster-ctl`.
    pub const PC: Programs = Programs(5);
    /// All three.
    pub const ALL: Programs = Programs(7);

    /// Whether `program_name` is among them.
    pub fn has(self, program_name: ProgramName) -> bool {
        let bit = match program_name {
            ProgramName::Pinfold => 1,
            ProgramName::Service => 2,
            ProgramName::Ctl => 4,
        };
        self.0 & bit != 0
    }
}

/// Where a command does its work; global flags belong to one side or to both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandSide {
    /// In this process, on a folder.
    Local,
    /// At a peer, over HTTP.
    Client,
    /// Either.
    Both,
}

#[derive(Clone, Copy, Debug)]
pub struct Flag {
    /// The long name, without dashes. This is the name the typed structs know.
    pub long: &'static str,
    /// Other names, one letter or more, without dashes.
    pub aliases: &'static [&'static str],
    /// What its value is called in the help; `None` for a switch.
    pub value: Option<&'static str>,
    /// Whether every occurrence counts; otherwise the last one does.
    pub repeats: bool,
    /// The default as shown in the help; empty for none.
    pub default: &'static str,
    /// The environment variable that stands in for it; empty for none.
    pub env: &'static str,
    /// One line of help.
    pub help: &'static str,
    /// Accepted, not shown.
    pub hidden: bool,
}

impl Flag {
    /// A flag without a value.
    pub const fn switch(long: &'static str, aliases: &'static [&'static str], help: &'static str) -> Flag {
        Flag { long, aliases, value: None, repeats: false, default: "", env: "", help, hidden: false }
    }

    /// A flag with a value.
    pub const fn value(
        long: &'static str,
        aliases: &'static [&'static str],
        value: &'static str,
        help: &'static str,
    ) -> Flag {
        Flag { long, aliases, value: Some(value), repeats: false, default: "", env: "", help, hidden: false }
    }

    pub(super) const fn or(mut self, default: &'static str) -> Flag {
        self.default = default;
        self
    }

    pub(super) const fn env(mut self, env: &'static str) -> Flag {
        self.env = env;
        self
    }

    pub(super) const fn many(mut self) -> Flag {
        self.repeats = true;
        self
    }

    pub(super) const fn hidden(mut self) -> Flag {
        self.hidden = true;
        self
    }

    /// Whether `name` (without dashes) means this flag.
    pub fn is(&self, name: &str) -> bool {
        self.long == name || self.aliases.contains(&name)
    }
}

/// A flag that is accepted before or after the sub-command.
#[derive(Clone, Copy, Debug)]
pub struct GlobalFlag {
    /// The programs that offer it.
    pub programs: Programs,
    /// Which commands take it.
    pub side: CommandSide,
    pub flag: Flag,
}

/// A command, or a group of commands.
#[derive(Clone, Copy)]
pub struct Command {
    pub does: CommandAction,
    pub name: &'static str,
    pub aliases: &'static [&'static str],
    /// Its arguments as shown in the help.
    pub args: &'static str,
    pub min_args: usize,
    pub max_args: usize,
    /// How shells complete its arguments.
    pub(super) arguments: Values,
    /// The one-line summary.
    pub summary: &'static str,
    /// A longer description; may be empty.
    pub details: &'static str,
    /// Its own flags.
    pub flags: &'static [Flag],
    /// Its sub-commands.
    pub children: &'static [Command],
    /// The programs that offer it.
    pub programs: Programs,
    pub side: CommandSide,
    /// Accepted, not listed.
    pub hidden: bool,
    /// It runs a peer, or prints a script or help, and so has no result to print as JSON.
    pub is_text_only: bool,
}

/// What a command does.
#[derive(Clone, Copy)]
pub enum CommandAction {
    /// It has sub-commands, and shows its help.
    Group,
    /// It shows the help of another command.
    Help,
    /// It can be run; the function converts its arguments.
    Run(fn(&ParsedArgs) -> Result<Parsed, Failure>),
}

/// A command without arguments, for [`super::commands`].
pub(super) const fn command(
    name: &'static str,
    programs: Programs,
    side: CommandSide,
    summary: &'static str,
) -> Command {
    Command {
        does: CommandAction::Group,
        name,
        aliases: &[],
        args: "",
        min_args: 0,
        max_args: 0,
        arguments: Values::Nothing,
        summary,
        details: "",
        flags: &[],
        children: &[],
        programs,
        side,
        hidden: false,
        is_text_only: false,
    }
}

const fn group(
    name: &'static str,
    programs: Programs,
    side: CommandSide,
    summary: &'static str,
    children: &'static [Command],
) -> Command {
    let mut group = command(name, programs, side, summary);
    group.children = children;
    group
}

impl Command {
    /// The same command as other programs show it.
    const fn on(mut self, programs: Programs) -> Command {
        self.programs = programs;
        self
    }

    /// The variant for ipfs-cluster-ctl, without the last `ours` flags, which only pinfold has.
    const fn for_ctl(self, ours: usize) -> Command {
        self.on(Programs::C).details("").flags(self.flags.split_at(self.flags.len() - ours).0)
    }

    pub(super) const fn read_by(mut self, read: fn(&ParsedArgs) -> Result<Parsed, Failure>) -> Command {
        self.does = CommandAction::Run(read);
        self
    }

    pub(super) const fn completed_by(mut self, arguments: Values) -> Command {
        self.arguments = arguments;
        self
    }

    pub(super) const fn args(mut self, args: &'static str, min: usize, max: usize) -> Command {
        self.args = args;
        self.min_args = min;
        self.max_args = max;
        self
    }

    pub(super) const fn flags(mut self, flags: &'static [Flag]) -> Command {
        self.flags = flags;
        self
    }

    pub(super) const fn details(mut self, details: &'static str) -> Command {
        self.details = details;
        self
    }

    pub(super) const fn aliases(mut self, aliases: &'static [&'static str]) -> Command {
        self.aliases = aliases;
        self
    }

    pub(super) const fn hidden(mut self) -> Command {
        self.hidden = true;
        self
    }

    pub(super) const fn text_only(mut self) -> Command {
        self.is_text_only = true;
        self
    }

    /// Whether `word` names this command on `program_name`.
    pub fn is(&self, word: &str, program_name: ProgramName) -> bool {
        self.programs.has(program_name) && (self.name == word || self.aliases.contains(&word))
    }
}

/// No limit on the number of arguments.
pub const ANY: usize = usize::MAX;

const HELP: Command = {
    let summary = "Shows a list of commands or help for one command";
    let mut help = command("help", Programs::ALL, CommandSide::Local, summary);
    help.does = CommandAction::Help;
    help.aliases(&["h"]).args("[command]", 0, ANY).completed_by(Values::Commands).text_only()
};

/// All commands, in the order in which they are shown.
pub const COMMANDS: &[Command] = &[
    Init::COMMAND,
    Daemon::COMMAND,
    Up::COMMAND,
    Join::COMMAND,
    Invite::COMMAND,
    Open::COMMAND,
    Close::COMMAND,
    Public::COMMAND,
    Private::COMMAND,
    SwarmKey::COMMAND,
    Doctor::COMMAND,
    Selftest::COMMAND,
    HashPassword::COMMAND,
    group(
        "state",
        Programs::PS,
        CommandSide::Local,
        "Manages the peer's persistent state (pinset); the daemon must be stopped",
        &[
            StateExport::COMMAND,
            StateImport::COMMAND,
            StateCleanup::COMMAND,
            StateUpgrade::COMMAND,
            StateCheck::COMMAND,
            StateRecover::COMMAND,
        ],
    ),
    group(
        "config",
        Programs::P,
        CommandSide::Local,
        "Checks, changes, explains and upgrades the configuration",
        &[ConfigUpgrade::COMMAND, ConfigCheck::COMMAND, ConfigSet::COMMAND, ConfigKeys::COMMAND],
    ),
    Overview::COMMAND,
    Id::COMMAND,
    group(
        "peers",
        Programs::PC,
        CommandSide::Client,
        "Lists and removes peers",
        &[
            PeersLs::COMMAND,
            PeersAdd::COMMAND,
            PeersRm::COMMAND,
            PeersRm::COMMAND.on(Programs::C).flags(&[]),
            PeersZone::COMMAND,
            PeersVote::COMMAND,
            PeersLimit::COMMAND,
        ],
    ),
    ChangeSecret::COMMAND,
    Drain::COMMAND,
    Rebalance::COMMAND,
    Scrub::COMMAND,
    Leftovers::COMMAND,
    Add::COMMAND,
    Add::COMMAND.for_ctl(7),
    Get::COMMAND,
    Cat::COMMAND,
    Ls::COMMAND,
    Mkdir::COMMAND,
    Mv::COMMAND,
    Cp::COMMAND,
    Rm::COMMAND,
    Removed::COMMAND,
    Rewind::COMMAND,
    Versions::COMMAND,
    Share::COMMAND,
    Copies::COMMAND,
    Quota::COMMAND,
    Keep::COMMAND,
    Access::COMMAND,
    Login::COMMAND,
    Logout::COMMAND,
    group(
        "user",
        Programs::P,
        CommandSide::Client,
        "Manages who may sign in",
        &[UserAdd::COMMAND, UserLs::COMMAND, UserPassword::COMMAND, UserRole::COMMAND, UserRm::COMMAND],
    ),
    group(
        "token",
        Programs::P,
        CommandSide::Client,
        "Manages tokens for programs",
        &[TokenAdd::COMMAND, TokenLs::COMMAND, TokenRm::COMMAND],
    ),
    Audit::COMMAND,
    group("key", Programs::P, CommandSide::Client, "Manages the keys of IPNS names", &[KeyExport::COMMAND]),
    group(
        "pin",
        Programs::PC,
        CommandSide::Client,
        "Pins, unpins and lists content",
        &[
            PinAdd::COMMAND,
            PinAdd::COMMAND.for_ctl(2),
            PinRm::COMMAND,
            PinUpdate::COMMAND,
            PinImport::COMMAND,
            PinLs::COMMAND,
        ],
    ),
    Status::COMMAND,
    Sync::COMMAND,
    Sync::COMMAND.on(Programs::C).hidden(),
    Recover::COMMAND,
    PeerVersion::COMMAND,
    group(
        "health",
        Programs::PC,
        CommandSide::Client,
        "Shows the health of the cluster",
        &[
            HealthGraph::COMMAND,
            HealthMetrics::COMMAND,
            HealthAlerts::COMMAND,
            HealthBandwidth::COMMAND,
            HealthWorkers::COMMAND,
        ],
    ),
    group("ipfs", Programs::PC, CommandSide::Client, "Manages the IPFS nodes", &[IpfsGc::COMMAND]),
    Backup::COMMAND,
    BackupSchedule::COMMAND,
    group(
        "mirror",
        Programs::P,
        CommandSide::Client,
        "Keeps copies of folders in other clusters, by disk or by network",
        &[
            MirrorLs::COMMAND,
            MirrorOffer::COMMAND,
            MirrorWithdraw::COMMAND,
            MirrorAdd::COMMAND,
            MirrorSet::COMMAND,
            MirrorSync::COMMAND,
            MirrorUpdate::COMMAND,
            MirrorDetach::COMMAND,
        ],
    ),
    Restore::COMMAND,
    Notify::COMMAND,
    Completion::COMMAND,
    Man::COMMAND,
    Version::COMMAND,
    Commands::COMMAND,
    HELP,
];

/// The global flags that `program_name` shows for commands of `side` ([`CommandSide::Both`]: all of the
/// program).
pub fn globals(program_name: ProgramName, side: CommandSide) -> impl Iterator<Item = &'static Flag> {
    GLOBALS
        .iter()
        .copied()
        .flatten()
        .filter(move |g| {
            g.programs.has(program_name)
                && (side == CommandSide::Both || g.side == CommandSide::Both || g.side == side)
        })
        .map(|g| &g.flag)
}

/// Calls `visit` with the path of every command and group of a program, in the table's order.
pub fn walk(program_name: ProgramName, visit: &mut dyn FnMut(&[&'static Command])) {
    fn inside(
        program_name: ProgramName,
        commands: &'static [Command],
        path: &mut Vec<&'static Command>,
        visit: &mut dyn FnMut(&[&'static Command]),
    ) {
        for command in commands.iter().filter(|c| c.programs.has(program_name)) {
            path.push(command);
            visit(path);
            inside(program_name, command.children, path, visit);
            path.pop();
        }
    }
    inside(program_name, COMMANDS, &mut Vec::new(), visit);
}
