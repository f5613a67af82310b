//! The possible values of flags and arguments, for shell completion.
//!
//! A command's declaration gives the completions of its arguments, but only a placeholder ("FILE", "FORMAT")
//! for a flag's value. This module maps flags to completions. Tests check each entry against the command
//! table and against what the program accepts.

use crate::cli::table::Flag;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Values {
    /// No completions, as for a number, a name or an address.
    Nothing,
    /// One of these.
    Words(&'static [&'static str]),
    /// A comma-separated list of these.
    List(&'static [&'static str]),
    /// A file or folder.
    File,
    Folder,
    /// A path in the cluster's file tree.
    Path,
    /// A peer of the cluster, as the local peer knows them.
    Peer,
    /// A comma-separated list of peers.
    Peers,
    Commands,
}

/// Statuses of pins, and the two groups of them that the filter knows.
const STATUSES: &[&str] = &[
    "cluster_error",
    "error",
    "pin_error",
    "pin_queued",
    "pinned",
    "pinning",
    "queued",
    "remote",
    "sharded",
    "unexpectedly_unpinned",
    "unpin_error",
    "unpin_queued",
    "unpinned",
    "unpinning",
];

/// By long name and placeholder of the flag.
const OF_FLAGS: &[(&str, &str, Values)] = &[
    ("config", "FOLDER", Values::Folder),
    (
        "loglevel",
        "LEVEL",
        Values::Words(&["critical", "error", "warning", "notice", "info", "debug", "trace"]),
    ),
    ("encoding", "FORMAT", Values::Words(&["text", "json"])),
    ("consensus", "NAME", Values::Words(&["raft", "crdt"])),
    ("ipfs", "NODE", Values::Words(&["embedded", "kubo"])),
    ("swarm-key", "FILE", Values::File),
    ("file", "FILE", Values::File),
    ("managed", "FILE", Values::File),
    ("into", "PATH", Values::Path),
    ("kubo-repo", "FOLDER", Values::Folder),
    ("folder", "PATH", Values::Path),
    ("assign", "PATH", Values::Path),
    ("from-disk", "FOLDER", Values::Folder),
    ("only", "PATH", Values::Path),
    ("role", "ROLE", Values::Words(&["admin", "member", "guest", "read-only"])),
    ("others", "RIGHT", Values::Words(&["none", "read", "write"])),
    ("output", "PATH", Values::File),
    ("allocations", "PEERS", Values::Peers),
    ("format", "FORMAT", Values::Words(&["unixfs", "car"])),
    ("layout", "LAYOUT", Values::Words(&["balanced", "trickle"])),
    ("cid-version", "N", Values::Words(&["0", "1"])),
    ("hash", "NAME", Values::Words(&["sha2-256"])),
    ("mode", "MODE", Values::Words(&["recursive", "direct"])),
    ("filter", "TYPES", Values::List(&["pin", "meta-pin", "clusterdag-pin", "shard-pin", "all"])),
    ("filter", "STATES", Values::List(STATUSES)),
    ("name", "PROGRAM", Values::Words(&super::NAMES)),
];

/// What the value of a flag can be; [`Values::Nothing`] for a switch, too.
pub(super) fn of_flag(flag: &Flag) -> Values {
    let found = OF_FLAGS.iter().find(|(long, value, _)| *long == flag.long && Some(*value) == flag.value);
    found.map_or(Values::Nothing, |(.., values)| *values)
}

#[cfg(test)]
mod tests {
    use super::super::entries;
    use super::*;
    use pinfold_client::program_name::ProgramName;
    use pinfold_tracker::{StatusFilter, TrackerStatus};

    const PROGRAM_NAMES: [ProgramName; 3] = [ProgramName::Pinfold, ProgramName::Service, ProgramName::Ctl];

    #[test]
    fn every_line_is_about_a_flag_that_is_there() {
        for (long, value, _) in OF_FLAGS {
            let there = PROGRAM_NAMES.iter().any(|program_name| {
                entries(*program_name)
                    .iter()
                    .flat_map(|entry| &entry.flags)
                    .any(|shown| shown.flag.long == *long && shown.flag.value == Some(*value))
            });
            assert!(there, "--{long} {value}");
        }
    }

    #[test]
    fn what_is_said_to_be_a_file_or_one_of_two_words_is_offered() {
        for program_name in PROGRAM_NAMES {
            for shown in entries(program_name).iter().flat_map(|entry| &entry.flags) {
                let flag = shown.flag;
                let offered = of_flag(flag);
                if matches!(flag.value, Some("FILE" | "FOLDER" | "PATH")) {
                    assert!(
                        matches!(offered, Values::File | Values::Folder | Values::Path),
                        "--{}",
                        flag.long
                    );
                }
                if let Values::Words(words) | Values::List(words) = offered {
                    // The default is one of them.
                    let default = flag.default.split(';').next().unwrap_or_default();
                    assert!(default.is_empty() || words.contains(&default), "--{}", flag.long);
                }
            }
        }
    }

    #[test]
    fn the_statuses_are_those_that_the_filter_takes() {
        for status in STATUSES {
            assert!(StatusFilter::parse(status).is_ok(), "{status}");
        }
        for (status, name) in TrackerStatus::NAMES {
            assert!(status == TrackerStatus::Undefined || STATUSES.contains(&name), "{name}");
        }
    }
}
