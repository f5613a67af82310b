//! Keeps the cluster's record of damaged backups in step with the scheduled folder, and drops one for an
//! admin.

use super::schedule::parse_board;
use super::{BackupJobService, DISK_TIMEOUT};
use crate::{AuditLog, Principal};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_net::rpc::Method;
use pinfold_peer::rpc::Handlers;
use pinfold_state::backup_schedule::{BackupFindings, ScheduleChange, ScheduleRecord};
use pinfold_state::version;

/// Takes the number of a backup to drop first.
const REVIEW: Method<Option<u64>, ()> = Method::of_holders("backups.review", DISK_TIMEOUT);

pub(super) fn answers(calls: &Handlers<'_, BackupJobService>) {
    calls.one(&REVIEW, |service, _, dropped| Box::pin(service.review_here(dropped)));
}

impl BackupJobService {
    pub fn findings(&self) -> Result<BackupFindings> {
        BackupFindings::read(&*self.local.state)
    }

    /// Records what a command has found or changed in the scheduled folder.
    #[boxed]
    pub async fn review_findings(&self, by: &Principal, dropped: Option<u64>) -> Result<()> {
        by.check_admin("review backups")?;
        let schedule = self.current_record().await?.schedule;
        self.local.consensus.check_version(version::BACKUP_FINDINGS)?;
        self.ask(parse_board(&schedule.peer)?, &REVIEW, &dropped).await?;
        if let Some(number) = dropped {
            AuditLog::of(&self.local)
                .record(by, &format!("dropped backup {number} in {:?}", schedule.folder))
                .await;
        }
        self.local.catch_up().await
    }

    async fn review_here(&self, dropped: Option<u64>) -> Result<()> {
        let record = self.current_record().await?;
        if let Some(number) = dropped {
            self.drop_flagged(&record, number).await?;
        }
        let findings = self.read_findings(&record, false).await?;
        if findings != self.findings()? {
            self.change(ScheduleChange::Found { marker: record.marker, findings }).await?;
        }
        Ok(())
    }

    async fn drop_flagged(&self, record: &ScheduleRecord, number: u64) -> Result<()> {
        if self.job_here().is_some_and(|job| job.running.is_some()) {
            return Err(Error::conflict(format!(
                "{} is using its backups: wait for that, or stop it",
                self.local.name
            )));
        }
        // Another disk may have been plugged in since the admin saw the findings.
        let (shown, on_disk) = (self.findings()?.flagged, self.read_findings(record, false).await?.flagged);
        if !on_disk.iter().any(|backup| backup.number == number && shown.contains(backup)) {
            return Err(Error::conflict(format!(
                "backup {number} on this disk is not known to be damaged: back up now to check it again"
            )));
        }
        let (folder, marker) = (record.schedule.folder.clone(), record.marker);
        self.on_disk(move |runner| runner.drop_backup(&folder, marker, number)).await
    }

    /// A last good backup that has gone is remembered until there is a new one.
    pub(super) async fn read_findings(
        &self,
        record: &ScheduleRecord,
        after_good_run: bool,
    ) -> Result<BackupFindings> {
        let (folder, marker, own_ids) =
            (record.schedule.folder.clone(), record.marker, self.local.cluster_ids()?);
        let found = self.on_disk(move |runner| runner.findings(&folder, marker, &own_ids)).await?;
        let last_good = self.findings()?.last_good;
        Ok(match found.last_good < last_good && !after_good_run {
            true => BackupFindings { last_good, last_good_lost: true, ..found },
            false => found,
        })
    }
}
