//! How the help is arranged under the name `pinfold`: everyday things first.

pub(super) const GROUPS: [(&str, &[&str]); 5] = [
    (
        "FILES",
        &[
            "add", "ls", "get", "cat", "share", "mkdir", "mv", "cp", "rm", "removed", "versions", "rewind",
            "copies", "quota", "keep", "mirror",
        ],
    ),
    (
        "BOARDS",
        &[
            "up",
            "overview",
            "open",
            "invite",
            "join",
            "peers",
            "close",
            "public",
            "private",
            "drain",
            "rebalance",
            "id",
            "init",
            "daemon",
        ],
    ),
    ("PEOPLE", &["login", "user", "token", "access", "audit", "logout", "hash-password"]),
    ("PINS", &["pin", "status", "recover", "sync", "key"]),
    (
        "MAINTENANCE",
        &[
            "doctor",
            "selftest",
            "backup",
            "backup-schedule",
            "restore",
            "scrub",
            "leftovers",
            "ipfs",
            "health",
            "config",
            "notify",
            "state",
            "change-secret",
            "swarm-key",
            "completion",
            "man",
            "version",
            "help",
        ],
    ),
];

/// Tasks whose commands are easily confused. The help of each of these commands shows its group.
pub(super) const TASKS: [(&str, &[(&str, &str)]); 2] = [
    (
        "TO COPY FILES",
        &[
            ("to the cluster", "add FILE"),
            ("again, only what has changed", "add --merge --replace NAME FOLDER"),
            ("to this computer", "get PATH"),
            ("to a backup disk", "backup --content FOLDER"),
            ("to another cluster", "mirror offer FOLDER"),
        ],
    ),
    (
        "TO GET BACK",
        &[
            ("a removed or overwritten file", "removed --restore PATH"),
            ("a folder as it was three days ago", "rewind FOLDER 3d"),
            ("what a backup holds", "restore FOLDER"),
            ("pins that have failed", "recover"),
            ("a cluster that has lost most boards", "state recover --help"),
        ],
    ),
];

/// Whether somebody who asks for help on `command` may have meant one of `tasks`.
pub(super) fn is_related(command: &str, tasks: &[(&str, &str)]) -> bool {
    // `sync` sounds like copying files.
    let command = if command == "sync" { "add" } else { command };
    tasks.iter().any(|(_, line)| begins_with(line, command))
}

fn begins_with(line: &str, command: &str) -> bool {
    line.strip_prefix(command).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
}

/// The options that come first, for commands that have many.
pub(super) const EVERYDAY_OPTIONS: [(&str, &[&str]); 2] = [
    (
        "add",
        &[
            "into",
            "name",
            "replace",
            "merge",
            "quick",
            "hidden",
            "skip-unreadable",
            "wait",
            "quieter",
            "public",
        ],
    ),
    ("pin add", &["name", "replication", "expire-in", "wait", "public", "follow"]),
];

const EXAMPLES: &[&str] = &[
    "add holiday --into Photos",
    "add --merge --replace Documents --quick ~/Documents",
    "ls Photos",
    "ls --search beach",
    "get Photos/holiday",
    "get --resume Photos",
    "cat notes.txt",
    "share --for 30d Photos/holiday",
    "mirror offer Charts",
    "mirror sync --assign Charts /media/stick",
    "mirror add --from-disk /media/stick --limit 50GB Charts",
    "mirror ls",
    "mirror set --max-age 30d Charts",
    "mirror update Charts",
    "mirror detach Charts",
    "mirror withdraw Charts",
    "mkdir -p Photos/2027/spring",
    "mv beach.jpg Photos",
    "cp Photos/beach.jpg Favourites",
    "rm Photos/blurred.jpg",
    "removed --restore Photos/blurred.jpg",
    "versions notes.txt",
    "rewind --dry-run Documents 3d",
    "copies Photos 3",
    "quota Backups 200GB",
    "keep Documents 52w",
    "up",
    "overview",
    "open --user ann",
    "invite --boards 2",
    "join",
    "peers ls",
    "peers rm attic",
    "peers zone attic cottage",
    "peers vote attic off",
    "peers limit 2Mbit --except 22:00-06:00",
    "close",
    "public --marked",
    "private Photos",
    "drain attic",
    "rebalance --dry-run",
    "id",
    "init --ipfs kubo",
    "daemon",
    "login https://pinfold.local:9094",
    "user add ann --role member",
    "user ls",
    "user password ann",
    "user role ann admin",
    "user rm ann",
    "token add laptop --folder Backups --append-only",
    "token ls",
    "token rm laptop",
    "access Photos --read ann",
    "audit --limit 20",
    "logout",
    "hash-password",
    "pin add --name site CID",
    "pin rm site",
    "pin ls",
    "pin update OLD_CID NEW_CID",
    "pin import pins.csv",
    "status --filter error",
    "recover",
    "sync",
    "key export site",
    "doctor",
    "selftest /mnt/usb",
    "backup --content /mnt/usb/pinfold",
    "backup-schedule --board attic --at 02:30 /media/backup/pinfold-backup",
    "backup-schedule --now --wait",
    "restore --dry-run /mnt/usb/pinfold",
    "scrub --wait",
    "leftovers",
    "ipfs gc",
    "health workers",
    "config set cluster.peername=attic",
    "config keys cluster",
    "notify",
    "state check --blocks",
    "state export --file pins.json",
    "change-secret",
    "swarm-key swarm.key",
    "completion bash",
    "man pinfold.5",
    "version",
    "help add",
];

/// The examples of a command, or of all commands below it.
pub(super) fn examples(command: &str) -> impl Iterator<Item = String> + '_ {
    EXAMPLES.iter().filter(move |line| begins_with(line, command)).map(|line| format!("pinfold {line}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::normalise::normalise;
    use crate::cli::table::COMMANDS;
    use pinfold_client::program_name::ProgramName::Pinfold;

    #[test]
    fn every_command_has_one_group_and_examples_that_parse() {
        for command in COMMANDS.iter().filter(|command| command.programs.has(Pinfold) && !command.hidden) {
            assert_eq!(
                GROUPS.iter().filter(|(_, names)| names.contains(&command.name)).count(),
                1,
                "{}",
                command.name
            );
            assert!(examples(command.name).next().is_some(), "{}", command.name);
        }
        for line in EXAMPLES {
            assert!(
                normalise(Pinfold, &Vec::from_iter(line.split(' ').map(String::from)), &|_| None).is_ok(),
                "{line}"
            );
        }
    }
}
