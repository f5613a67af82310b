//! The cluster's daily backup, and how its last runs ended. See decision 55.

use super::codec::{FORMAT_15, FORMAT_17};
use super::family::{CommandFamily, EncodedCommand};
use super::transaction::{ApplyResult, Transaction};
use super::{version, Event, Outcome};
use crate::store::{record, StateStore, Table};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use serde::{Deserialize, Serialize};

const KEY: &[u8] = b"backup_schedule";
const FINDINGS_KEY: &[u8] = b"backup_findings";
/// More than a schedule keeps.
pub const MAX_FLAGGED: usize = 400;
const MINUTES_PER_DAY: u16 = 24 * 60;
pub const MAX_KEPT: u16 = 365;
/// Longest folder, name or reason, in bytes.
pub const MAX_TEXT: usize = 2_048;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSchedule {
    pub peer: String,
    /// For messages after the board has been removed.
    pub peername: String,
    pub folder: String,
    /// Start time, in minutes after midnight UTC.
    pub minute: u16,
    pub keep: u16,
    /// When it was last changed.
    pub since: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GoodBackup {
    pub started: Timestamp,
    pub finished: Timestamp,
    pub new_bytes: u64,
    /// Bytes of older archives that this run verified.
    pub verified_bytes: u64,
    /// Archives that were found damaged.
    pub damaged: u64,
    /// Free space on the backup disk after the run.
    pub free_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedBackup {
    pub finished: Timestamp,
    pub reason: String,
    /// The marked folder was not there.
    pub disk_missing: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleRecord {
    /// A random number that is also in a file in the folder.
    pub marker: u64,
    pub schedule: BackupSchedule,
    pub last_good: Option<GoodBackup>,
    /// Set if the last run failed.
    pub failure: Option<FailedBackup>,
}

/// What the scheduled folder held after the last run, check or drop.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFindings {
    /// Newest first.
    pub flagged: Vec<FlaggedBackup>,
    /// The number of the newest backup that was saved complete.
    pub last_good: Option<u64>,
    /// That backup is damaged or gone.
    pub last_good_lost: bool,
    /// Pins of that backup whose content the cluster never had.
    pub never_fetched: u64,
    /// Backups of other or unknown clusters, which are not rotated.
    pub others: u64,
}

/// A kept backup that needs its owner's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlaggedBackup {
    pub number: u64,
    pub taken: Option<Timestamp>,
    pub damaged: bool,
    /// No space is freed while it is kept.
    pub blocks_pruning: bool,
}

impl BackupFindings {
    pub fn read(store: &dyn StateStore) -> Result<BackupFindings> {
        let Some(row) = store.get(Table::Meta, FINDINGS_KEY)? else { return Ok(BackupFindings::default()) };
        record::decode(FORMAT_17, &row)
            .map_err(|fault| fault.into_error("the state of the backups", Kind::Corrupt))
    }
}

/// Serialized as is, so new variants must go at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScheduleChange {
    Set {
        marker: u64,
        schedule: BackupSchedule,
        is_new_disk: bool,
    },
    Clear,
    /// The result of a run. Ignored if the schedule's marker has changed since.
    Ran {
        marker: u64,
        outcome: Result<GoodBackup, FailedBackup>,
    },
    /// Ignored if the schedule's marker has changed since.
    Found {
        marker: u64,
        findings: BackupFindings,
    },
}

impl ScheduleRecord {
    pub fn read(store: &dyn StateStore) -> Result<Option<ScheduleRecord>> {
        store.get(Table::Meta, KEY)?.as_deref().map(decode).transpose()
    }
}

fn decode(row: &[u8]) -> Result<ScheduleRecord> {
    record::decode(FORMAT_15, row).map_err(|fault| fault.into_error("the backup schedule", Kind::Corrupt))
}

fn check_text(text: &str) -> Result<()> {
    if text.len() > MAX_TEXT {
        return Err(Error::invalid(format!(
            "a name in the backup schedule has over {MAX_TEXT} bytes: shorten it"
        )));
    }
    Ok(())
}

impl BackupSchedule {
    pub fn check(&self) -> Result<()> {
        if self.minute >= MINUTES_PER_DAY {
            return Err(Error::invalid(format!("a day has no minute {}: use 0 to 1439", self.minute)));
        }
        if !(1..=MAX_KEPT).contains(&self.keep) {
            return Err(Error::invalid(format!(
                "a schedule cannot keep {} backups: use 1 to {MAX_KEPT}",
                self.keep
            )));
        }
        [&self.peer, &self.peername, &self.folder].into_iter().try_for_each(|text| check_text(text))
    }
}

impl ScheduleChange {
    fn format(&self) -> u8 {
        if matches!(self, ScheduleChange::Found { .. }) {
            FORMAT_17
        } else {
            FORMAT_15
        }
    }

    /// The findings after this change, if it replaces them. They end with their disk.
    fn findings(&self, present_marker: Option<u64>) -> Option<BackupFindings> {
        match self {
            ScheduleChange::Found { marker, findings } => {
                (present_marker == Some(*marker)).then(|| findings.clone())
            }
            ScheduleChange::Set { marker, is_new_disk, .. } => {
                (*is_new_disk || present_marker != Some(*marker)).then(BackupFindings::default)
            }
            ScheduleChange::Clear => Some(BackupFindings::default()),
            ScheduleChange::Ran { .. } => None,
        }
    }

    fn applied_to(self, present: Option<ScheduleRecord>) -> Option<ScheduleRecord> {
        match self {
            ScheduleChange::Set { marker, schedule, is_new_disk } => {
                let same = present.filter(|present| present.marker == marker && !is_new_disk);
                Some(ScheduleRecord {
                    marker,
                    schedule,
                    last_good: same.and_then(|same| same.last_good),
                    failure: None,
                })
            }
            ScheduleChange::Clear => None,
            ScheduleChange::Found { .. } => present,
            ScheduleChange::Ran { marker, outcome } => present.map(|present| match outcome {
                _ if present.marker != marker => present,
                Ok(good) => ScheduleRecord { last_good: Some(good), failure: None, ..present },
                Err(failure) => ScheduleRecord { failure: Some(failure), ..present },
            }),
        }
    }
}

impl CommandFamily for ScheduleChange {
    type Model = ();
    const FORMAT: u8 = FORMAT_17;

    fn encode(&self) -> Vec<u8> {
        record::encode(self.format(), self)
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        matches!(encoded.form, (FORMAT_15, 0..=2) | (FORMAT_17, 3)).then(|| encoded.whole()).transpose()
    }

    fn check(&self) -> Result<()> {
        match self {
            ScheduleChange::Set { schedule, .. } => schedule.check(),
            ScheduleChange::Ran { outcome: Err(failure), .. } => check_text(&failure.reason),
            ScheduleChange::Found { findings, .. } if findings.flagged.len() > MAX_FLAGGED => {
                Err(Error::invalid(format!("a report names over {MAX_FLAGGED} backups")))
            }
            ScheduleChange::Ran { .. } | ScheduleChange::Found { .. } | ScheduleChange::Clear => Ok(()),
        }
    }

    fn needs(&self) -> u16 {
        match self {
            ScheduleChange::Found { .. } => version::BACKUP_FINDINGS,
            _ => version::BACKUP_SCHEDULE,
        }
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let present = txn.get(Table::Meta, KEY)?.as_deref().map(decode).transpose()?;
        if let Some(findings) = self.findings(present.as_ref().map(|present| present.marker)) {
            let row = (findings != BackupFindings::default()).then(|| record::encode(FORMAT_17, &findings));
            txn.replace(FINDINGS_KEY.to_vec(), row)?;
        }
        let row = self.applied_to(present).map(|new| record::encode(FORMAT_15, &new));
        txn.put(Table::Meta, KEY.to_vec(), row)?;
        Ok((Outcome::Done, vec![Event::TrustChanged]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;

    const TIME: Timestamp = Timestamp::from_secs(1);

    fn set(marker: u64, is_new_disk: bool) -> ScheduleChange {
        let (peer, peername, folder) = ("p".into(), "n".into(), "/".into());
        let schedule = BackupSchedule { peer, peername, folder, minute: 3, keep: 4, since: TIME };
        ScheduleChange::Set { marker, schedule, is_new_disk }
    }

    fn good(marker: u64) -> ScheduleChange {
        let good = GoodBackup {
            started: TIME,
            finished: TIME,
            new_bytes: 3,
            verified_bytes: 4,
            damaged: 5,
            free_bytes: 6,
        };
        ScheduleChange::Ran { marker, outcome: Ok(good) }
    }

    fn failed(marker: u64) -> ScheduleChange {
        ScheduleChange::Ran {
            marker,
            outcome: Err(FailedBackup { finished: TIME, reason: "r".into(), disk_missing: true }),
        }
    }

    #[test]
    fn runs_count_only_for_the_disk_that_they_wrote_to() {
        let mut record = None;
        for (change, good_and_failed) in [
            (good(7), None),
            (set(7, true), Some((false, false))),
            (good(8), Some((false, false))),
            (good(7), Some((true, false))),
            (failed(7), Some((true, true))),
            (set(7, false), Some((true, false))),
            (set(7, true), Some((false, false))),
            (failed(7), Some((false, true))),
            (good(7), Some((true, false))),
            (set(8, false), Some((false, false))),
            (ScheduleChange::Clear, None),
        ] {
            record = change.clone().applied_to(record);
            let found = record.as_ref().map(|record| (record.last_good.is_some(), record.failure.is_some()));
            assert_eq!(found, good_and_failed, "{change:?}");
        }
    }

    fn found(marker: u64) -> ScheduleChange {
        let flagged =
            vec![FlaggedBackup { number: 9, taken: Some(TIME), damaged: true, blocks_pruning: false }];
        ScheduleChange::Found {
            marker,
            findings: BackupFindings {
                flagged,
                last_good: Some(8),
                last_good_lost: true,
                never_fetched: 4,
                others: 5,
            },
        }
    }

    #[test]
    fn findings_end_with_their_disk() {
        let changes =
            [found(7), found(8), good(7), set(7, false), set(7, true), set(8, false), ScheduleChange::Clear];
        let flagged = changes.map(|change| change.findings(Some(7)).map(|findings| findings.flagged.len()));
        assert_eq!(flagged, [Some(1), None, None, None, Some(0), Some(0), Some(0)]);
    }

    #[test]
    fn its_bytes_never_change() {
        for (change, bytes) in [
            (set(7, true), &[15, 0, 7, 1, b'p', 1, b'n', 1, b'/', 3, 4, 2, 0, 1][..]),
            (ScheduleChange::Clear, &[15, 1]),
            (found(7), &[17, 3, 7, 1, 9, 1, 2, 0, 1, 0, 1, 8, 1, 4, 5]),
            (good(7), &[15, 2, 7, 0, 2, 0, 2, 0, 3, 4, 5, 6]),
            (failed(7), &[15, 2, 7, 1, 2, 0, 1, b'r', 1]),
        ] {
            assert_eq!(change.encode(), bytes);
            assert_eq!(Command::decode(bytes).unwrap(), Command::Schedule(change));
        }
        let row = [15, 7, 1, b'p', 1, b'n', 1, b'/', 3, 4, 2, 0, 0, 1, 2, 0, 1, b'r', 1];
        assert_eq!(decode(&row).ok(), failed(7).applied_to(set(7, true).applied_to(None)));
    }
}
