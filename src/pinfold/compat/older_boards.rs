//! Detects boards whose pinfold is too old for a command, and reports that uniformly.
//!
//! Such a board answers "not found" for an unknown route, and silently ignores unknown options. So its
//! version is checked in advance where ignoring an option would do harm ([`required_release`]), and otherwise
//! only after a failure.

use crate::cli::client::Client;
use crate::cli::commands::Parsed;
use crate::cli::failure::{Failure, Outcome};
use hyper::{Method, StatusCode};
use pinfold_base::error::Error;
use pinfold_base::major_minor;
use pinfold_base::types::{ErrorBody, VersionInfo};

/// A release: major and minor.
type Release = (u64, u64);

/// The first release with snapshots for backups.
pub(crate) const SNAPSHOTS: Release = (0, 12);
/// The first release with roles.
pub(crate) const ROLES: Release = (0, 13);
/// The first release that merges a restore by path, and takes damaged archives.
pub(crate) const MERGE: Release = (0, 14);
/// The first release that plans a rewind, looks into removed folders and makes a token's folder private.
const UNDO: Release = (0, 14);

/// The first release that supports this command's options, if older boards would silently ignore one.
fn required_release(command: &Parsed) -> Option<Release> {
    match command {
        Parsed::Restore(args) if args.dry_run || args.only.is_some() => Some(MERGE),
        Parsed::Rewind(args) if args.dry_run => Some(UNDO),
        Parsed::Removed(args) if args.inside.is_some() => Some(UNDO),
        Parsed::TokenAdd(args) if args.private => Some(UNDO),
        Parsed::UserRm(args) if args.remove_folder || args.give_to.is_some() => Some(ROLES),
        Parsed::TokenAdd(args) if args.folder.is_some() || args.append_only => Some(ROLES),
        Parsed::Share(args) if args.is_restricted() => Some(ROLES),
        Parsed::Keep(_) => Some(ROLES),
        Parsed::PeersRm(args) if args.stolen => Some((0, 5)),
        Parsed::Add(args) if args.public => Some((0, 10)),
        Parsed::PinAdd(args) if args.public || args.follow => Some((0, 10)),
        Parsed::Add(args) if args.into.is_some() || args.merge => Some((0, 9)),
        Parsed::Share(args) if args.follow => Some((0, 9)),
        Parsed::Add(args) if args.replace.is_some() => Some((0, 7)),
        Parsed::Backup(args) if args.content => Some((0, 7)),
        _ => None,
    }
}

/// The board's version, if it is a pinfold older than `than`. ipfs-cluster's versions begin with 1, so they
/// never are.
pub(crate) fn older(client: &Client, than: Release) -> Option<String> {
    let (there, _) = client.ask::<VersionInfo>(&Method::GET, "/version").ok()?;
    major_minor(&there.version).is_some_and(|there| there < than).then_some(there.version)
}

fn refusal(version: &str) -> Failure {
    let message = format!(
        "this board runs pinfold {}, which cannot do that: upgrade it (this command is from pinfold {})",
        crate::cli::text::plain(version),
        pinfold_base::VERSION
    );
    Failure::Api(ErrorBody { code: StatusCode::NOT_IMPLEMENTED.as_u16(), message })
}

/// Refuses a board that is older than a release.
pub(crate) fn require(client: &Client, release: Release) -> Outcome {
    older(client, release).map_or(Ok(()), |version| Err(refusal(&version)))
}

/// Runs a command, unless the board is too old for it.
pub(crate) fn run(client: &Client, command: Parsed, run: impl FnOnce(Parsed) -> Outcome) -> Outcome {
    required_release(&command).map_or(Ok(()), |release| require(client, release))?;
    let outcome = run(command);
    let Err(Failure::Api(error)) = &outcome else { return outcome };
    // Only an unknown route gives a bare "not found"; other 404 errors name what is missing.
    if error.code != StatusCode::NOT_FOUND.as_u16() || !error.message.to_lowercase().ends_with("not found") {
        return outcome;
    }
    match major_minor(pinfold_base::VERSION).and_then(|ours| older(client, ours)) {
        Some(version) => Err(refusal(&version)),
        None => outcome,
    }
}

/// Explains the bare "not found" of a local peer that has not been restarted since an upgrade.
pub(crate) fn explain_unknown_route(error: Error) -> Error {
    match error.message() {
        "not found" => Error::version("the running peer is an older pinfold: restart it first"),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_read_from_versions() {
        assert_eq!(major_minor("0.4.0"), Some((0, 4)));
        assert_eq!(major_minor("0.10.2-rc1"), Some((0, 10)));
        assert_eq!(major_minor("1.1.6+git"), Some((1, 1)));
        assert_eq!((major_minor(""), major_minor("x.y")), (None, None));
    }
}
