//! Starting, watching and stopping a board's job. It has one at a time, so no backup drops what a restore is
//! reading.

use super::schedule::parse_board;
use super::{BackupJobService, RestoreSummary, SharedProgress};
use crate::{AuditLog, Principal};
use libp2p::PeerId;
use pinfold_base::error::{Error, Result};
use pinfold_base::random;
use pinfold_base::runtime::{boxed, Notify};
use pinfold_base::types::JobProgress;
use pinfold_net::rpc::Method;
use pinfold_peer::rpc::Handlers;
use pinfold_peer::PEER_TIMEOUT;
use pinfold_state::tree::Viewer;
use pinfold_state::Member;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

const START: Method<JobOrder, BackupJob> = Method::of_holders("backups.start", PEER_TIMEOUT);
/// Open to witnesses, because they send alerts too. The timeout is short because the overview waits for it.
const CURRENT: Method<(), Option<BackupJob>> = Method::of_members("backups.job", Duration::from_secs(3));
const RESULT: Method<(String, Viewer), BackupJob> = Method::of_holders("backups.result", PEER_TIMEOUT);
const STOP: Method<String, ()> = Method::of_holders("backups.stop", PEER_TIMEOUT);

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreOrder {
    pub folder: String,
    pub number: u64,
    /// A file or folder; empty for everything.
    #[serde(default)]
    pub only: String,
    #[serde(default)]
    pub accounts: bool,
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum JobOrder {
    Backup,
    Restore(RestoreOrder, Viewer),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JobKind {
    Backup,
    Preview,
    Restore,
}

#[derive(Serialize, Deserialize)]
pub struct BackupJob {
    pub id: String,
    pub peer: String,
    pub peername: String,
    pub kind: JobKind,
    /// `None` once it has ended.
    pub running: Option<JobProgress>,
    pub error: Option<String>,
    pub summary: Option<RestoreSummary>,
}

#[derive(Clone)]
pub(super) struct JobSlot {
    pub id: String,
    pub order: JobOrder,
    pub progress: SharedProgress,
    pub stop: Arc<Notify>,
    pub outcome: Option<Result<Option<RestoreSummary>>>,
}

impl JobOrder {
    fn kind(&self) -> JobKind {
        match self {
            JobOrder::Backup => JobKind::Backup,
            JobOrder::Restore(order, _) if order.dry_run => JobKind::Preview,
            JobOrder::Restore(..) => JobKind::Restore,
        }
    }
}

pub(super) fn answers(calls: &Handlers<'_, BackupJobService>) {
    calls.one(&START, |service, _, order| Box::pin(async { service.start_here(order) }));
    calls.one(&CURRENT, |service, _, ()| Box::pin(async { Ok(service.job_here()) }));
    calls.one(&RESULT, |service, _, (id, reader)| Box::pin(async move { service.result_here(&id, &reader) }));
    calls.one(&STOP, |service, _, id| {
        Box::pin(async move { service.slot(&id).map(|slot| slot.stop.notify()) })
    });
}

impl BackupJobService {
    /// Starts a backup, or returns the one that is already running.
    #[boxed]
    pub async fn back_up_now(&self, by: &Principal) -> Result<BackupJob> {
        by.check_admin("start a backup")?;
        let record = self.current_record().await?;
        self.ask(parse_board(&record.schedule.peer)?, &START, &JobOrder::Backup).await
    }

    #[boxed]
    pub async fn start_restore(
        &self,
        by: &Principal,
        board: PeerId,
        order: RestoreOrder,
    ) -> Result<BackupJob> {
        by.check_admin("restore a backup")?;
        let what = match (order.only.is_empty(), order.accounts) {
            (true, true) => "the files and accounts",
            (true, false) => "the files",
            (false, false) => "a part",
            (false, true) => {
                return Err(Error::invalid(
                    "accounts come back only with the whole backup: leave out `only` or `accounts`",
                ));
            }
        };
        let action = format!("began to restore {what} of backup {} in {:?}", order.number, order.folder);
        let job = self.ask(board, &START, &JobOrder::Restore(order, by.viewer.clone())).await?;
        if job.kind == JobKind::Restore {
            AuditLog::of(&self.local).record(by, &action).await;
        }
        Ok(job)
    }

    /// The running or last job of each board in reach, without its result.
    #[boxed]
    pub async fn jobs(&self, by: &Principal) -> Result<Vec<BackupJob>> {
        by.check_admin("see backup jobs")?;
        let members = self.local.consensus.members();
        Ok(futures::future::join_all(members.iter().map(|member| self.job_of(member)))
            .await
            .into_iter()
            .flatten()
            .collect())
    }

    #[boxed]
    pub async fn job(&self, by: &Principal, board: PeerId, id: &str) -> Result<BackupJob> {
        by.check_admin("see backup jobs")?;
        self.ask(board, &RESULT, &(id.to_owned(), by.viewer.clone())).await
    }

    #[boxed]
    pub async fn stop_job(&self, by: &Principal, board: PeerId, id: &str) -> Result<()> {
        by.check_admin("stop a backup or restore")?;
        self.ask(board, &STOP, &id.to_owned()).await
    }

    pub(super) fn is_in_reach(&self, board: &Member) -> bool {
        board.peer_id == self.local.me || self.local.consensus.answers(board)
    }

    pub(super) async fn job_of(&self, board: &Member) -> Option<BackupJob> {
        if !self.is_in_reach(board) {
            return None;
        }
        self.ask(board.peer_id, &CURRENT, &()).await.ok()?
    }

    pub(super) fn start_here(&self, order: JobOrder) -> Result<BackupJob> {
        let mut slot = self.job.lock();
        if let Some(running) = slot.as_ref().filter(|slot| slot.outcome.is_none()) {
            let doing = match running.order.kind() {
                JobKind::Backup if order.kind() == JobKind::Backup => return Ok(self.outline(running)),
                JobKind::Backup => "making a backup",
                JobKind::Preview => "previewing a restore",
                JobKind::Restore => "restoring a backup",
            };
            return Err(Error::conflict(format!(
                "{} is {doing}: wait for that, or stop it on the page",
                self.local.name
            )));
        }
        let id = format!("{:016x}", random::id()?);
        let new =
            slot.insert(JobSlot { id, order, progress: Arc::default(), stop: Arc::default(), outcome: None });
        self.job_waiting.notify();
        Ok(self.outline(new))
    }

    pub(crate) fn job_here(&self) -> Option<BackupJob> {
        self.job.lock().as_ref().map(|slot| self.outline(slot))
    }

    fn outline(&self, slot: &JobSlot) -> BackupJob {
        let is_partial = match &slot.outcome {
            Some(Ok(summary)) => summary.as_ref().is_some_and(|summary| !summary.missing.is_empty()),
            outcome => outcome.is_some(),
        };
        let is_restore = matches!(slot.order.kind(), JobKind::Restore);
        BackupJob {
            id: slot.id.clone(),
            peer: self.local.me.to_string(),
            peername: self.local.name.clone(),
            kind: slot.order.kind(),
            running: slot.outcome.is_none().then(|| slot.progress.lock().clone()),
            // The details may name private files.
            error: (is_restore && is_partial).then(|| "not everything was restored".to_owned()),
            summary: None,
        }
    }

    fn slot(&self, id: &str) -> Result<JobSlot> {
        let slots = [&self.job, &self.last_restore];
        let found = slots.iter().find_map(|slot| slot.lock().as_ref().filter(|slot| slot.id == id).cloned());
        found.ok_or_else(|| {
            Error::not_found(format!(
                "{} no longer knows this job, because it has restarted or run another: start it again",
                self.local.name
            ))
        })
    }

    fn result_here(&self, id: &str, reader: &Viewer) -> Result<BackupJob> {
        let slot = self.slot(id)?;
        if matches!(&slot.order, JobOrder::Restore(_, starter) if starter != reader) {
            return Err(Error::forbidden(
                "this result may name private files of the admin who started it: ask them",
            ));
        }
        let job = self.outline(&slot);
        Ok(match slot.outcome {
            Some(Ok(summary)) => BackupJob { summary, error: None, ..job },
            Some(Err(error)) => BackupJob { error: Some(error.to_string()), ..job },
            None => job,
        })
    }
}
