//! Refuses commands that a board is too old for.

use crate::cli::commands::Parsed;
use hyper::StatusCode;
use pinfold_base::major_minor;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::older_boards::{older, refusal, require, Release, MERGE, ROLES};
use pinfold_client::Client;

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
