//! The cluster version, which limits the commands and formats that the log may contain.
//!
//! Peers are upgraded one at a time, and all of them must understand every log entry. So the replicated state
//! records a cluster version. It defaults to [`FIRST`], is raised by the leader ([`RaiseVersion`]) once every
//! member has reported support for it in its ping, and is never lowered.
//! [`Command::needs`](super::Command::needs) gives the minimum version for a command.
//!
//! The version tracks the meaning of the log and the replicated rows. A release that changes neither keeps
//! the previous version.
//!
//! Existing commands and rows must keep their encoding, so that different builds have the same digest at the
//! same applied index. A row must depend only on the preceding commands, never on the build that applies
//! them. A peer that does not support the cluster's version must stop, or refuse to start, with a clear
//! error.

use super::codec::{FORMAT, FORMAT_2};
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::transaction::{ApplyResult, Transaction};
use super::types::{Event, Outcome};
use crate::store::{record, Table};
use pinfold_base::error::{Error, Kind, Result};

/// The version that every release supports, and the default if the state records none.
pub const FIRST: u16 = 1;
/// The highest version that this build supports.
pub const SPOKEN: u16 = 42;

/// From this version on members' records carry the version of their software.
pub const MEMBER_VERSIONS: u16 = 2;
/// From this version on pins may be moved by [`PinChange::Move`](super::PinChange::Move).
pub const REALLOCATE: u16 = 2;
/// From this version on a member may be a witness.
pub const WITNESS: u16 = 3;
/// From this version on proposals carry a lower bound for their log index (see `raft/proposals.rs`).
pub const PROPOSALS_SAY_SINCE: u16 = 3;
/// From this version on the cluster invites boards, and can change its secret.
pub const TRUST: u16 = 4;
/// From this version on there is a membership key, and there may be a content key that witnesses lack.
pub const OWN_KEYS: u16 = 5;
/// From this version on there are pin requests, versioned names and share links.
pub const REQUESTS: u16 = 6;
/// From this version on the cluster has users, named tokens and a certificate authority.
pub const USERS: u16 = 7;
/// From this version on the cluster has a file tree.
pub const FILES: u16 = 8;
/// From this version on content can be marked public, and the cluster has keys for names.
pub const PUBLIC: u16 = 9;
/// From this version on pins and files are separate claims on content.
pub const CLAIMS: u16 = 10;
/// From this version on there are roles, scoped tokens, retention per folder, the terms of links, the audit
/// log, and the cluster's name.
pub const ROLES: u16 = 11;
/// From this version on the leader checks and repairs the claims of entries, a full board drops its own
/// copies, only users' private folders turn added entries into ordinary files, a new user inherits nothing
/// from a namesake, a restore includes moves and quota charges, moves leave remnants and preserve
/// permissions, and restricting a folder clears its public marks.
pub const CLAIM_CHECKS: u16 = 12;
/// From this version on the boards share a certificate for the cluster's name, and know its floating address.
pub const SHARED_ADDRESS: u16 = 13;
/// From this version on the cluster has its own settings for alerts.
pub const ALERTS: u16 = 14;
/// From this version on boards have zones, and may have no vote.
pub const ZONES: u16 = 14;
/// From this version on a folder may go wherever its present contents fit, however deep they once were.
pub const MEASURED_HEIGHTS: u16 = 15;
/// From this version on an expiry that was given as a duration has a timer.
pub const TIMERS: u16 = 15;
/// From this version on pinning again keeps a mark, and a private one outlasts the claim that has it.
pub const LASTING_MARKS: u16 = 15;
/// From this version on files record who last wrote or moved them, and a link passes only to the successor of
/// its file.
pub const SUCCESSION: u16 = 15;
/// From this version on the times and modes that an append-only token overwrites are kept for a rewind.
pub const FORMER_ATTRIBUTES: u16 = 15;
/// From this version on the cluster has a backup schedule.
pub const BACKUP_SCHEDULE: u16 = 16;
/// From this version on members record whom they trust, and a new cluster knows whether it is still empty.
pub const FORMATION: u16 = 17;
/// From this version on folders and symbolic links in Removed know who has removed them, as files do.
pub const REMOVED_BY: u16 = 17;
/// From this version on the cluster knows which of the scheduled backups are damaged.
pub const BACKUP_FINDINGS: u16 = 18;
/// From this version on a replaced pin stays until its successor has its copies.
pub const REPLACEMENTS: u16 = 19;
/// From this version on a claim can keep content without showing it, and a replaced pin allows a direct one.
pub const HIDDEN_CLAIMS: u16 = 20;
/// From this version on a restore hides private files before their blocks arrive.
pub const HIDDEN_FILES: u16 = 21;
/// From this version on the cluster knows which members have left in order.
pub const HANDOVERS: u16 = 21;
/// From this version on every board can say whether it holds content apart from a given Kubo.
pub const KUBO_IMPORT: u16 = 21;

/// From this version on there are sources and mirrors.
pub const MIRRORS: u16 = 22;

/// From this version on, hiding an entry ends every kind of public mark on it, a restriction reaches all that
/// came from its folder, pins record that they hold deleted files, and only its client can repeat a request.
pub const ENDING_MARKS: u16 = 23;

/// From this version on, a restricted folder takes over the offer of the one that it replaces, a restore
/// records which pins hold deleted files, and a replaced claim records whether it is a program's.
pub const RESTORED_DELETIONS: u16 = 24;

/// From this version on, every successor of a private file is marked private, a raised retention time is recorded,
/// a charge shrinks with its removed folder, and a restriction reaches what came from a deleted subfolder.
pub const PRIVATE_SUCCESSORS: u16 = 25;

/// From this version on, a link ends in the entry that ends its token, and does not pass to a folder with fewer
/// readers; removing a user ends offers; and a private mark passes on from the version that was removed last, and
/// from the files of a replaced folder.
pub const ENDING_LINKS: u16 = 26;

/// From this version on, a mirror's files record which of the source's files they are, an entry that gets
/// another pin keeps its private mark, and an item in Removed can get a least retention time.
pub const SOURCE_IDENTITIES: u16 = 27;

/// From this version on, what is deleted for good from a restricted folder stays hidden until it is collected, and
/// a file that leaves its folder's pin keeps the private mark although a hidden pin has the same content.
pub const HIDDEN_GARBAGE: u16 = 28;

/// From this version on, a file that leaves its folder's pin keeps the private mark although a plain pin, a request or
/// a share link has the same content. A direct pin gets a private mark when a private file makes it recursive, and
/// members note [which Kubos they use](super::kubo_uses).
pub const SPLIT_MARKS: u16 = 29;

/// From this version on, a direct pin that common files make recursive [shares nothing by itself](super::tree::direct_pins),
/// a folder that may be half restored does not count as whole, and a pin that is being split records that it holds
/// private or removed files.
pub const DEEPENED_PINS: u16 = 30;

/// From this version on, a restore records [which folders it has not filled yet](super::tree::unfinished_folders), and
/// a deepened pin becomes an ordinary one when it is pinned recursively.
pub const UNFINISHED_FOLDERS: u16 = 31;

/// From this version on, a request shares [the rest of a direct pin](super::tree::direct_pins) only while it lasts, and a
/// public direct pin never publishes replaced content.
pub const REQUESTED_DEPTH: u16 = 32;

/// From this version on, an [unfinished folder](super::tree::unfinished_folders) has a time and keeps no public mark alive,
/// and its pin is reviewed if it is finished without its CID.
pub const DATED_UNFINISHED_FOLDERS: u16 = REQUESTED_DEPTH;

/// From this version on, a CID's public mark goes to a common file rather than to an added entry in Removed.
pub const MARKS_IN_USE: u16 = 33;

/// From this version on, the preview that a restricted file loses stays hidden until it is collected.
pub const HIDDEN_PREVIEWS: u16 = 34;

/// From this version on, deleting private content for good also deletes the record that a restore has refused it.
pub const ENDING_REFUSALS: u16 = 35;

/// From this version on, the first change to an added folder requests a review, and a private mark passes on beside a
/// public one that has ended.
pub const CHANGED_FOLDERS: u16 = 36;

/// From this version on, the files of a pruned folder keep their private mark when another pin of that folder takes over.
pub const PRUNED_MARKS: u16 = 37;

/// From this version on, a new claim on the CID of a private folder that has been pruned or split gets a private mark.
pub const REPINNED_MARKS: u16 = 38;

/// From this version on, the pin of an upper cluster is [a claim of its own](super::upper_pins).
pub const UPPER_PINS: u16 = 39;

/// From this version on, the scope of such a claim can be [pending](super::pending_scopes), and the state knows the
/// [computed CIDs](super::tree::computed_folders) of restricted folders.
pub const PENDING_SCOPES: u16 = 40;
/// From this version on a new pin of a restricted folder's computed CID gets a private mark, and a hidden or pending upper pin
/// cannot deepen a direct pin.
pub const PINS_OF_PRIVATE_FOLDERS: u16 = 41;
/// From this version on, a pin whose content could not be searched for private files is [unchecked](super::unchecked_pins).
pub const UNCHECKED_PINS: u16 = 42;

/// The first release (major, minor) that supports each version. Future releases match the last line, so they
/// are assumed to support everything that this build does.
const RELEASES: [((u64, u64), u16); 42] = [
    ((0, 1), FIRST),
    ((0, 2), REALLOCATE),
    ((0, 3), WITNESS),
    ((0, 5), TRUST),
    ((0, 6), OWN_KEYS),
    ((0, 7), REQUESTS),
    ((0, 8), USERS),
    ((0, 9), FILES),
    ((0, 10), PUBLIC),
    ((0, 12), CLAIMS),
    ((0, 13), ROLES),
    ((0, 14), CLAIM_CHECKS),
    ((0, 15), SHARED_ADDRESS),
    ((0, 17), ALERTS),
    ((0, 18), MEASURED_HEIGHTS),
    ((0, 21), BACKUP_SCHEDULE),
    ((0, 22), FORMATION),
    ((0, 23), BACKUP_FINDINGS),
    ((0, 24), REPLACEMENTS),
    ((0, 25), HIDDEN_CLAIMS),
    ((0, 26), HIDDEN_FILES),
    ((0, 27), MIRRORS),
    ((0, 28), ENDING_MARKS),
    ((0, 29), RESTORED_DELETIONS),
    ((0, 30), PRIVATE_SUCCESSORS),
    ((0, 31), ENDING_LINKS),
    ((0, 32), SOURCE_IDENTITIES),
    ((0, 33), HIDDEN_GARBAGE),
    ((0, 34), SPLIT_MARKS),
    ((0, 35), DEEPENED_PINS),
    ((0, 36), UNFINISHED_FOLDERS),
    ((0, 37), REQUESTED_DEPTH),
    ((0, 38), MARKS_IN_USE),
    ((0, 41), HIDDEN_PREVIEWS),
    ((0, 42), ENDING_REFUSALS),
    ((0, 43), CHANGED_FOLDERS),
    ((0, 44), PRUNED_MARKS),
    ((0, 45), REPINNED_MARKS),
    ((0, 46), UPPER_PINS),
    ((0, 47), PENDING_SCOPES),
    ((0, 48), PINS_OF_PRIVATE_FOLDERS),
    ((0, 49), UNCHECKED_PINS),
];

/// The cluster version that a release (`0.2.1`, `0.3.0-rc1`) is known to support. A joining peer reports only
/// its release. An unparsable one counts as [`FIRST`].
#[must_use]
pub fn spoken_by(release: &str) -> u16 {
    let known = RELEASES.iter().rev().find(|(from, _)| major_minor(release) >= Some(*from));
    known.map_or(FIRST, |(_, version)| *version)
}

/// Whether a release understands a leader's announcement of quiescence. That never enters the log, so it
/// needs no cluster version.
#[must_use]
pub fn can_quiesce(release: &str) -> bool {
    major_minor(release) >= Some((0, 11))
}

fn major_minor(release: &str) -> Option<(u64, u64)> {
    let mut numbers = release.trim_start_matches('v').split(['.', '-', '+']).map(|part| part.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

/// The first release that supports this version, worded for messages that say what to install.
#[must_use]
pub fn first_release(version: u16) -> String {
    let known = RELEASES.iter().find(|(_, speaks)| *speaks >= version);
    known
        .map_or_else(|| "a newer one".to_owned(), |((major, minor), _)| format!("{major}.{minor}.0 or newer"))
}

/// Key of the cluster version in [`Table::Meta`]. Without this row, the version is [`FIRST`].
pub(super) const VERSION_KEY: &[u8] = b"cluster_version";

/// Raises the cluster version; a lower or equal one is ignored. The leader proposes it once every member
/// supports the new version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaiseVersion(pub u16);

const RAISE: CommandTag = (FORMAT_2, 0);

impl CommandFamily for RaiseVersion {
    type Model = ();

    const FORMAT: u8 = FORMAT_2;

    fn encode(&self) -> Vec<u8> {
        family::encode(RAISE, &self.0)
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        (encoded.form == RAISE).then(|| encoded.fields().map(RaiseVersion)).transpose()
    }

    fn check(&self) -> Result<()> {
        check_version(self.0)
    }

    /// Allowed at any version, because it is proposed only after every member has reported support.
    fn needs(&self) -> u16 {
        FIRST
    }

    fn is_never_refused(&self) -> bool {
        true
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let RaiseVersion(to) = self;
        // Monotonic and idempotent, since two leaders may both have proposed it.
        let from = version_of(txn.get(Table::Meta, VERSION_KEY)?)?;
        if to > from {
            let (table, key, value) = version_row(to);
            txn.put(table, key, Some(value))?;
        }
        if from < FILES && to >= FILES {
            super::tree::begin_upgrade(txn)?;
        }
        if (FILES..CLAIM_CHECKS).contains(&from) && to >= CLAIM_CHECKS {
            super::tree::ask_for_check(txn)?;
            super::tree::ask_for_paths(txn)?;
        }
        if (ROLES..ENDING_LINKS).contains(&from) && to >= ENDING_LINKS {
            super::tree::end_links_without_token(txn)?;
        }
        // Pins of common folders may have files that have left for private ones.
        if (CLAIM_CHECKS..HIDDEN_GARBAGE).contains(&from) && to >= HIDDEN_GARBAGE {
            super::tree::ask_for_review(txn)?;
        }
        if from < UPPER_PINS && to >= UPPER_PINS {
            super::upper_pins::begin(txn)?;
        }
        Ok((Outcome::Done, Vec::new()))
    }
}

pub(super) fn version_row(version: u16) -> (Table, Vec<u8>, Vec<u8>) {
    (Table::Meta, VERSION_KEY.to_vec(), record::encode(FORMAT, &version))
}

pub(super) fn version_of(row: Option<Vec<u8>>) -> Result<u16> {
    let Some(record) = row else { return Ok(FIRST) };
    record::decode(FORMAT, &record).map_err(|fault| fault.into_error("the cluster version", Kind::Corrupt))
}

/// Checks that this build supports the cluster version.
///
/// # Errors
/// [`Kind::Version`], which is not deterministic, so the peer must stop.
pub(super) fn check_version(cluster: u16) -> Result<()> {
    if cluster <= SPOKEN {
        return Ok(());
    }
    Err(Error::version(format!(
        "the cluster speaks version {cluster}, but this pinfold ({}) only up to {}: install the version that the \
         other peers run",
        pinfold_base::VERSION,
        SPOKEN
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_speak_what_they_did() {
        for (release, speaks) in [
            ("0.1.0", 1),
            ("0.1.17", 1),
            ("0.2.0", 2),
            ("v0.2.0-rc1", 2),
            ("0.3.0", 3),
            ("0.3.0-dev", 3),
            ("0.4.0", 3),
            ("0.5.0", 4),
            ("0.6.0", 5),
            ("0.7.0", 6),
            ("0.8.0", 7),
            ("0.9.0", 8),
            ("0.10.0", 9),
            ("0.11.1", 9),
            ("0.12.0", 10),
            ("0.13.0", 11),
            ("0.14.0", 12),
            ("0.15.0", 13),
            ("0.16.0", 13),
            ("0.17.0", 14),
            ("0.18.0", 15),
            ("0.20.9", 15),
            ("0.21.0", 16),
            ("0.22.0", 17),
            ("0.23.0", 18),
            ("0.24.0", 19),
            ("0.25.0", 20),
            ("0.26.0", 21),
            ("0.27.0", 22),
            ("0.28.0", 23),
            ("0.29.0", 24),
            ("0.30.0", 25),
            ("0.31.0", 26),
            ("0.32.0", 27),
            ("0.33.0", 28),
            ("0.34.0", 29),
            ("0.35.0", 30),
            ("0.36.0", 31),
            ("0.37.0", 32),
            ("0.38.0", 33),
            ("0.39.0", 33),
            ("0.40.0", 33),
            ("0.41.0", 34),
            ("0.41.1", 34),
            ("0.41.2", 34),
            ("0.42.0", 35),
            ("0.42.1", 35),
            ("0.43.0", 36),
            ("0.44.0", 37),
            ("0.45.0", 38),
            ("0.46.0", 39),
            ("0.47.0", 40),
            ("0.48.0", 41),
            ("0.49.0", 42),
            ("0.99.0+git", 42),
            ("7.0.0", 42),
            ("", 1),
            ("0", 1),
            ("nonsense", 1),
            ("0.x.1", 1),
            ("99999999999999999999999.1", 1),
        ] {
            assert_eq!(spoken_by(release), speaks, "{release}");
        }
        assert_eq!(spoken_by(pinfold_base::VERSION), SPOKEN, "this release is missing in the table");
        assert_eq!(spoken_by("999.0.0"), SPOKEN, "the newest version is missing in the table");
        assert_eq!(first_release(REALLOCATE), "0.2.0 or newer");
        assert_eq!(first_release(WITNESS), "0.3.0 or newer");
        assert_eq!(first_release(TRUST), "0.5.0 or newer");
        assert_eq!(first_release(OWN_KEYS), "0.6.0 or newer");
        assert_eq!(first_release(PUBLIC), "0.10.0 or newer");
        assert_eq!(first_release(CLAIMS), "0.12.0 or newer");
        assert_eq!(first_release(ROLES), "0.13.0 or newer");
        assert_eq!(["", "0.10.3", "0.11.0", "1.0.0"].map(can_quiesce), [false, false, true, true]);
        assert_eq!(first_release(SPOKEN + 1), "a newer one");
    }
}
