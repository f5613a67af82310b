//! The exit codes, what they mean, and after which of them a service manager may start the peer again.
//!
//! The codes themselves come from [`pinfold_base::Kind::exit_code`] and
//! [`pinfold_client::failure::Failure::exit_code`]; tests check this table against both, and the units of
//! `systemd/` against this table.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exit {
    pub code: u8,
    pub meaning: &'static str,
    /// Whether a daemon that exits with this code may be restarted. Otherwise the user has to intervene, and
    /// restarting would only loop.
    pub again: bool,
}

const fn exit(code: u8, again: bool, meaning: &'static str) -> Exit {
    Exit { code, meaning, again }
}

pub const EXITS: &[Exit] = &[
    exit(0, true, "Success; a peer was stopped by a signal and shut down cleanly."),
    exit(
        1,
        true,
        "Something was wrong before a request was made, the API could not be reached, or a check found problems that \
         the output describes (doctor, selftest, pin import).",
    ),
    exit(2, false, "The command line or the configuration is wrong; for API commands: the API returned an error."),
    exit(3, false, "Access denied: wrong secret or credentials; or no such command."),
    exit(4, false, "Something named does not exist."),
    exit(
        5,
        false,
        "A conflict: the folder is in use by another process, the peer was removed from its cluster, or other data \
         is in the way.",
    ),
    exit(
        6,
        true,
        "No majority, no leader, no peer to join, or a disk that is not mounted: it may work later. If the cluster \
         was recovered without this peer, it joins at its next start.",
    ),
    exit(7, true, "A timeout."),
    exit(8, false, "Something exceeds a fixed limit."),
    exit(9, true, "The disk is full."),
    exit(10, false, "Data on disk is damaged; `pinfold state check` says what to do."),
    exit(11, true, "An operating system error: a missing disk, a port in use."),
    exit(12, true, "The IPFS node refused, or sent an invalid answer."),
    exit(13, false, "The data was written by a newer pinfold, or by an older one and needs `pinfold state upgrade`."),
    exit(62, true, "The --timeout expired."),
    exit(70, true, "A bug in pinfold itself."),
    exit(125, true, "The request was cancelled."),
    exit(141, true, "The reader of the output went away."),
];

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_base::error::{Error, Kind};
    use pinfold_base::types::ErrorBody;
    use pinfold_client::failure::Failure;
    use pinfold_client::program_name::ProgramName;

    /// Every kind: a new one must be put in here for this to compile.
    fn kinds() -> Vec<Kind> {
        use Kind::*;
        let next = |kind| match kind {
            Invalid => Some(Unauthorized),
            Unauthorized => Some(Forbidden),
            Forbidden => Some(NotFound),
            NotFound => Some(Conflict),
            Conflict => Some(NotLeader),
            NotLeader => Some(Unavailable),
            Unavailable => Some(Timeout),
            Timeout => Some(TooLarge),
            TooLarge => Some(Full),
            Full => Some(Corrupt),
            Corrupt => Some(Io),
            Io => Some(Ipfs),
            Ipfs => Some(Cancelled),
            Cancelled => Some(Version),
            Version => Some(Internal),
            Internal => None,
        };
        std::iter::successors(Some(Invalid), |kind| next(*kind)).collect()
    }

    #[test]
    fn the_table_has_every_code_that_the_program_ends_with_and_no_other() {
        let mut codes: Vec<u8> = kinds().into_iter().map(Kind::exit_code).collect();
        let body = ErrorBody { code: 0, message: String::new() };
        let words = String::new;
        let failures = [
            Failure::Usage(words()),
            Failure::Argument(words(), words()),
            Failure::Api(body),
            Failure::Transport(words()),
            Failure::Deadline(words()),
            Failure::Local(Error::new(Kind::Cancelled, "x")),
            Failure::Found,
            Failure::Pipe,
        ];
        codes.extend(failures.iter().map(|f| f.exit_code(ProgramName::Pinfold)));
        codes.extend([0, crate::cli::EXIT_NO_TOPIC]);
        codes.sort_unstable();
        codes.dedup();
        assert_eq!(EXITS.iter().map(|exit| exit.code).collect::<Vec<_>>(), codes);
    }

    #[test]
    fn the_units_start_again_after_exactly_the_codes_that_the_table_says() {
        let no_restart: Vec<String> =
            EXITS.iter().filter(|exit| !exit.again).map(|exit| exit.code.to_string()).collect();
        for unit in [
            include_str!("../../../systemd/pinfold.service"),
            include_str!("../../../systemd/pinfold@.service"),
        ] {
            let named: Vec<&str> = unit
                .lines()
                .filter_map(|line| line.strip_prefix("RestartPreventExitStatus="))
                .flat_map(str::split_whitespace)
                .collect();
            assert_eq!(named, no_restart);
            assert!(unit.lines().any(|line| line == "Restart=always"));
            // HUP means stop: a reload would end the peer.
            assert!(!unit.lines().any(|line| line.starts_with("ExecReload=")));
        }
    }
}
