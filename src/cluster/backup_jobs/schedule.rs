//! Setting the schedule. The chosen board checks and marks the folder first.

use super::{BackupJobService, FolderFacts, MarkedFolder, DISK_TIMEOUT};
use crate::{AuditLog, Principal};
use libp2p::PeerId;
use pinfold_base::error::{Error, Result};
use pinfold_base::random;
use pinfold_base::runtime::boxed;
use pinfold_base::text::counted;
use pinfold_net::rpc::Method;
use pinfold_peer::rpc::Handlers;
use pinfold_state::backup_schedule::{BackupSchedule, ScheduleChange, MAX_KEPT};
use pinfold_state::{version, Command};
use serde::{Deserialize, Serialize};

/// The name of the default backup folder, in the first place that a board allows.
pub const DEFAULT_FOLDER: &str = "pinfold-backup";
/// The file that distinguishes the scheduled folder from any other at the same path.
pub const MARKER_FILE: &str = "schedule-id";
const DEFAULT_MINUTE: u16 = 3 * 60;
const DEFAULT_KEPT: u16 = 14;

/// Returns the folder's path and the result of marking it.
const MARK: Method<MarkRequest, (String, MarkedFolder)> = Method::of_holders("backups.mark", DISK_TIMEOUT);

/// An absent field keeps its current value, or gets its default.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ScheduleRequest {
    pub peer: Option<String>,
    pub folder: Option<String>,
    pub minute: Option<u16>,
    pub keep: Option<u16>,
    /// Accepts a folder with another cluster's backups.
    pub take_over: bool,
    /// Accepts a folder on the board's own disk.
    pub same_disk: bool,
}

#[derive(Serialize, Deserialize)]
struct MarkRequest {
    folder: Option<String>,
    marker: u64,
    take_over: bool,
    same_disk: bool,
}

pub(super) fn answers(calls: &Handlers<'_, BackupJobService>) {
    calls.one(&MARK, |service, _, request| Box::pin(service.mark_here(request)));
}

pub(super) fn parse_board(peer: &str) -> Result<PeerId> {
    peer.parse()
        .map_err(|_| Error::invalid(format!("{peer:?} is not a peer id: use one from the list of boards")))
}

impl MarkRequest {
    fn approve(&self, folder: &str, facts: &FolderFacts, own_ids: &[String]) -> Result<()> {
        if facts.same_disk && !self.same_disk {
            return Err(Error::conflict(format!(
                "{folder:?} is on the board's own disk, so the backup disk may be missing: mount it, or confirm this \
                 folder (--same-disk)"
            )));
        }
        let foreign = facts.backups.iter().filter(|backup| !backup.is_of(own_ids)).count();
        if foreign > 0 && !self.take_over {
            return Err(Error::conflict(format!(
                "{folder:?} has {} of another cluster, which new ones would replace: choose another folder, or restore \
                 what you need and then confirm this one (--take-over)",
                counted(foreign, "backup")
            )));
        }
        Ok(())
    }
}

impl BackupJobService {
    /// Also starts a backup, unless the last one into this folder was good.
    #[boxed]
    pub async fn set_schedule(&self, by: &Principal, request: ScheduleRequest) -> Result<()> {
        by.check_admin("schedule backups")?;
        self.local.catch_up().await?;
        self.local.consensus.check_version(version::BACKUP_SCHEDULE)?;
        let record = self.record()?;
        let present = record.as_ref().map(|record| &record.schedule);
        let peer = request.peer.as_ref().or(present.map(|present| &present.peer));
        let board = peer.map_or(Ok(self.local.me), |peer| parse_board(peer))?;
        let on_board = record.as_ref().filter(|record| record.schedule.peer == board.to_string());
        let folder = request.folder.or(on_board.map(|record| record.schedule.folder.clone()));
        let mut schedule = BackupSchedule {
            peer: board.to_string(),
            peername: self.local.peer_name(&board),
            folder: folder.clone().unwrap_or_default(),
            minute: request.minute.or(present.map(|present| present.minute)).unwrap_or(DEFAULT_MINUTE),
            keep: request.keep.or(present.map(|present| present.keep)).unwrap_or(DEFAULT_KEPT),
            since: self.local.agreed_time().await.trunc(),
        };
        schedule.check()?;
        // Reusing the marker lets several disks be rotated at one mount point.
        let same = on_board.filter(|record| record.schedule.folder == schedule.folder);
        let marker = same.map_or_else(random::id, |same| Ok(same.marker))?;
        let mark = MarkRequest { folder, marker, take_over: request.take_over, same_disk: request.same_disk };
        let (folder, MarkedFolder { marker, was_marked, backups }) = self.ask(board, &MARK, &mark).await?;
        if request.keep.is_none() {
            // A default must not delete the backups that somebody has collected there.
            schedule.keep = schedule.keep.max(backups.min(MAX_KEPT.into()) as u16);
        }
        let action =
            format!("scheduled backups to {folder:?} on {}, keeping {}", schedule.peername, schedule.keep);
        schedule.folder = folder;
        self.change(ScheduleChange::Set { marker, schedule, is_new_disk: !was_marked }).await?;
        if !was_marked || same.is_none_or(|same| same.failure.is_some()) {
            if let Err(error) = self.back_up_now(by).await {
                log::debug!(target: "cluster", "the backup starts when it is next due: {error}");
            }
        }
        AuditLog::of(&self.local).record(by, &action).await;
        Ok(())
    }

    /// The backups stay on their disk.
    #[boxed]
    pub async fn clear_schedule(&self, by: &Principal) -> Result<()> {
        by.check_admin("turn off backups")?;
        self.local.catch_up().await?;
        if self.record()?.is_some() {
            self.change(ScheduleChange::Clear).await?;
            AuditLog::of(&self.local).record(by, "turned off the scheduled backups").await;
        }
        Ok(())
    }

    pub(super) async fn change(&self, change: ScheduleChange) -> Result<()> {
        Box::pin(self.local.consensus.propose(Command::Schedule(change))).await.map(drop)
    }

    async fn mark_here(&self, request: MarkRequest) -> Result<(String, MarkedFolder)> {
        let own_ids = self.local.cluster_ids()?;
        self.on_disk(move |runner| {
            let folder = request.folder.clone().map_or_else(|| runner.default_folder(), Ok)?;
            let marked =
                runner.mark(&folder, request.marker, &|facts| request.approve(&folder, facts, &own_ids))?;
            if let Some(current_id) = own_ids.last().filter(|_| request.take_over) {
                runner.take_over(&folder, current_id)?;
            }
            Ok((folder, marked))
        })
        .await
    }
}
