//! The status of scheduled backups. Everything but the progress is replicated, so any board can report it.

use super::{timing, BackupJobService, JobKind};
use crate::{names, Problem, ProblemKind};
use pinfold_base::advice::{own, quoted};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_base::text::counted;
use pinfold_base::types::JobProgress;
use pinfold_state::backup_schedule::{
    BackupFindings, BackupSchedule, FailedBackup, FlaggedBackup, GoodBackup, ScheduleRecord,
};
use pinfold_state::transfer::BackupRotation;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// The maximum number of backups that a message names.
const MAX_NAMED: usize = 5;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BackupStatus {
    #[serde(flatten)]
    pub schedule: BackupSchedule,
    pub last_good: Option<GoodBackup>,
    /// Set if the last run failed.
    pub failure: Option<FailedBackup>,
    pub running: Option<JobProgress>,
    pub next: Timestamp,
    pub overdue: bool,
    pub board_removed: bool,
    #[serde(default)]
    pub findings: BackupFindings,
}

impl BackupJobService {
    /// `None` without a schedule.
    #[boxed]
    pub async fn status(&self) -> Result<Option<BackupStatus>> {
        let Some(mut record) = self.record()? else { return Ok(None) };
        let members = self.local.consensus.members();
        let board = members.iter().find(|member| member.peer_id.to_string() == record.schedule.peer);
        let (now, job) = futures::join!(self.local.agreed_time(), async { self.job_of(board?).await });
        if let Some(board) = board {
            record.schedule.peername.clone_from(&board.name);
        }
        let running = job.filter(|job| job.kind == JobKind::Backup).and_then(|job| job.running);
        Ok(Some(BackupStatus {
            board_removed: board.is_none(),
            findings: self.findings()?,
            ..BackupStatus::of(record, running, now.secs)
        }))
    }
}

impl BackupStatus {
    fn of(record: ScheduleRecord, running: Option<JobProgress>, now: i64) -> BackupStatus {
        let next = Timestamp::from_secs(timing::next_run(&record, now));
        let overdue = timing::is_overdue(&record, running.is_some(), now);
        let ScheduleRecord { schedule, last_good, failure, .. } = record;
        BackupStatus {
            schedule,
            last_good,
            failure,
            running,
            next,
            overdue,
            board_removed: false,
            findings: BackupFindings::default(),
        }
    }

    /// A problem that stops the backups names no peer, so that it stays one alert when the schedule moves.
    pub fn problems(&self) -> Vec<Problem> {
        let BackupSchedule { peer, peername, .. } = &self.schedule;
        let problem = |peer: &str, what, command: &str| {
            Problem::new(ProblemKind::Backup, peer.to_owned(), what, own(command))
        };
        let last = match &self.last_good {
            Some(_) if self.findings.last_good_lost => "the last good one is damaged or gone".to_owned(),
            Some(good) => format!("the last good one is from {} UTC", good.started.plain()),
            None => "there is no good one yet".to_owned(),
        };
        let stopped = match &self.failure {
            _ if self.board_removed => Some((
                format!("no backups are made, because {peername} has left the cluster, and {last}: choose another board"),
                "backup-schedule --board BOARD",
            )),
            Some(failure) => {
                Some((format!("the backup on {peername} failed, and {last}: {}", failure.reason), "backup-schedule --now"))
            }
            None if self.overdue => Some((
                format!("the backup on {peername} is overdue, and {last}: check that board, or choose another"),
                "backup-schedule --now",
            )),
            None if self.findings.last_good_lost => {
                Some((format!("the last good backup on {peername} is damaged or gone: back up again"), "backup-schedule --now"))
            }
            None => None,
        };
        let damage = self.damage().map(|(what, command)| problem(peer, what, &command));
        stopped.map(|(what, command)| problem("", what, command)).into_iter().chain(damage).collect()
    }

    /// What is wrong with the kept backups or their disk, and the command that helps.
    fn damage(&self) -> Option<(String, String)> {
        let (BackupSchedule { peername, folder, .. }, flagged) = (&self.schedule, &self.findings.flagged);
        let Some(oldest) = flagged.last() else {
            let archives =
                counted(self.last_good.as_ref().filter(|good| good.damaged > 0)?.damaged, "damaged archive");
            // There are no findings while a board runs a release before 0.23.
            let effect = self
                .findings
                .last_good
                .map_or("so older backups may lack files", |_| "but the kept backups have lost nothing");
            let what = format!(
                "the backup disk of {peername} had {archives}, {effect}: replace the disk if that happens again"
            );
            return Some((what, "backup-schedule".to_owned()));
        };
        let (damaged, incomplete): (Vec<_>, Vec<_>) = flagged.iter().partition(|backup| backup.damaged);
        let groups = [(damaged, "damaged backup"), (incomplete, "incomplete backup")];
        let groups = groups.iter().filter(|(backups, _)| !backups.is_empty()).map(|(backups, noun)| {
            let labels = Vec::from_iter(backups.iter().copied().take(MAX_NAMED).map(label));
            format!("{} ({})", counted(backups.len(), noun), names(&labels, backups.len() as u64))
        });
        let groups = Vec::from_iter(groups).join(" and ");
        let cost =
            if flagged.iter().any(|backup| backup.blocks_pruning) { ", so no space is freed" } else { "" };
        Some((
            format!("the backup disk of {peername} has {groups}{cost}: check the disk, and drop what cannot be put back"),
            format!("backup --drop {} {}", BackupRotation::name_of(oldest.number), quoted(Path::new(folder))),
        ))
    }
}

fn label(backup: &FlaggedBackup) -> String {
    let list = BackupRotation::name_of(backup.number);
    backup.taken.map_or(list.clone(), |taken| format!("{list} of {} UTC", taken.plain()))
}

#[cfg(test)]
mod tests {
    use super::timing::tests::record;
    use super::*;

    #[test]
    fn a_long_backup_is_not_overdue_and_damage_hides_no_other_problem() {
        const LATE: i64 = 500_000;
        let mut record = record(Some(3));
        assert_eq!(BackupStatus::of(record.clone(), Some(JobProgress::default()), LATE).problems(), []);
        assert!(
            BackupStatus::of(record.clone(), Some(JobProgress::default()), 2 * LATE).overdue,
            "an endless one is"
        );
        record.last_good.as_mut().unwrap().damaged = 2;
        let [overdue, damage] = &BackupStatus::of(record, None, LATE).problems()[..] else {
            panic!("two problems")
        };
        assert!(overdue.what.contains("is overdue") && damage.what.contains("2 damaged archives"));
        assert!(damage.what.contains("may lack files"), "without findings, as in a mixed cluster");
        assert_ne!(overdue.peer, damage.peer);
    }
}
