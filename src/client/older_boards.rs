//! Detects boards whose pinfold is too old for a command, and reports that uniformly.
//!
//! Such a board answers "not found" for an unknown route, and silently ignores unknown options. So its
//! version is checked in advance where ignoring an option would do harm, and otherwise
//! only after a failure.

use crate::failure::{Failure, Outcome};
use crate::Client;
use hyper::{Method, StatusCode};
use pinfold_base::major_minor;
use pinfold_base::types::{ErrorBody, VersionInfo};

/// A release: major and minor.
pub type Release = (u64, u64);

/// The first release with snapshots for backups.
pub const SNAPSHOTS: Release = (0, 12);
/// The first release with roles.
pub const ROLES: Release = (0, 13);
/// The first release that merges a restore by path, and takes damaged archives.
pub const MERGE: Release = (0, 14);
/// The first release that lists and removes the pins that were never fetched.
pub const UNFETCHED: Release = (0, 24);
/// Restores with claims of their own, and previews that place the pins.
pub const RESTORE_CLAIMS: Release = (0, 25);
/// Restores that hide private files before their blocks arrive, and let replaced pins wait again.
pub const HIDDEN_FILES: Release = (0, 26);
/// `pin import --from-kubo`.
pub const KUBO_IMPORT: Release = (0, 26);
/// `private PATH` stores a mark.
pub const PRIVATE_PATHS: Release = (0, 31);
/// `pin import` with the claims of a restore.
pub const LIST_CLAIMS: Release = (0, 38);
/// Restores that hide the deleted private files of a backup.
pub const DELETED_FILES: Release = (0, 42);

/// The board's version, if it is a pinfold older than `than`. ipfs-cluster's versions begin with 1, so they
/// never count as older.
pub fn older(client: &Client, than: Release) -> Option<String> {
    let (there, _) = client.ask::<VersionInfo>(&Method::GET, "/version").ok()?;
    major_minor(&there.version).is_some_and(|there| there < than).then_some(there.version)
}

pub fn refusal(version: &str) -> Failure {
    let message = format!(
        "this board runs pinfold {}, which cannot do that: upgrade it (this command is from pinfold {})",
        pinfold_base::log::plain(version),
        pinfold_base::VERSION
    );
    Failure::Api(ErrorBody { code: StatusCode::NOT_IMPLEMENTED.as_u16(), message })
}

/// Refuses a board that is older than a release.
pub fn require(client: &Client, release: Release) -> Outcome {
    older(client, release).map_or(Ok(()), |version| Err(refusal(&version)))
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
