//! `mirror sync` for the page: a board runs it for the disks in the places that its owner allows.

use super::MirrorService;
use crate::backup_jobs::SharedProgress;
use futures::future::join_all;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime;
use pinfold_base::runtime::boxed;
use pinfold_net::rpc::Method;
use pinfold_peer::principal::Principal;
use pinfold_peer::rpc::Handlers;
use pinfold_state::tree::Viewer;
use serde::{Deserialize, Serialize};
use serde_json::{json, Value};
use smol::Task;
use std::sync::Arc;
use std::time::Duration;

/// Long enough for a disk to spin up.
const DISK_TIMEOUT: Duration = Duration::from_secs(60);
const DISKS: Method<(), Vec<String>> = Method::of_holders("mirrors.disks", DISK_TIMEOUT);
const START: Method<(DiskOrder, Viewer), bool> = Method::of_holders("mirrors.start_sync", DISK_TIMEOUT);
/// Returns the running or last job as JSON, so that it can gain fields.
const JOB: Method<Viewer, Option<String>> = Method::of_holders("mirrors.sync", Duration::from_secs(3));

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DiskOrder {
    /// A board and a folder there. Without them, every board looks for disks that have been used for mirrors.
    pub peer: Option<String>,
    pub folder: Option<String>,
    /// The path of a source to assign to that disk.
    pub assign: Option<String>,
}

pub(super) struct DiskJobSlot {
    reader: Viewer,
    progress: SharedProgress,
    /// One for each disk.
    reports: Arc<Mutex<Vec<Value>>>,
    task: Task<()>,
}

pub(super) fn answers(calls: &Handlers<'_, MirrorService>) {
    calls.one(&START, |service, _, (order, reader)| Box::pin(service.start_sync_here(order, reader)));
    calls.one(&DISKS, |service, _, ()| Box::pin(service.disks_here(true)));
    calls.one(&JOB, |service, _, reader| Box::pin(async move { Ok(service.disk_job.lock().as_ref().map(|job| {
let running = (!job.task.is_finished()).then(|| job.progress.lock().clone());
// The reports may name folders that only the admin who started the job can see.
let disks = if job.reader == reader { job.reports.lock().clone() } else { Vec::new() };
json!({ "peer": service.local.me.to_string(), "peername": service.local.name, "running": running, "disks": disks }).to_string() })) }));
}

impl MirrorService {
    fn boards_in_reach(&self) -> Vec<PeerId> {
        self.local
            .holder_ids()
            .into_iter()
            .filter(|peer| *peer == self.local.me || self.local.rpc.host().is_connected(peer))
            .collect()
    }

    #[boxed]
    pub async fn start_sync(&self, by: &Principal, order: DiskOrder) -> Result<()> {
        by.check_admin("sync a disk")?;
        self.prepare().await?;
        if order.peer.is_some() != order.folder.is_some() || order.assign.is_some() && order.folder.is_none()
        {
            return Err(Error::invalid("the request does not say which disk: give both `peer` and `folder`"));
        }
        if let Some(path) = &order.assign {
            self.audit(
                by,
                "asked for a disk to carry",
                &self.managed_folder(by, &TreePath::parse(path)?).await?,
            )
            .await;
        }
        let boards = self
            .boards_in_reach()
            .into_iter()
            .filter(|peer| order.peer.as_ref().is_none_or(|chosen| *chosen == peer.to_string()));
        let request = (order.clone(), by.viewer.clone());
        let answers = join_all(boards.map(|board| self.local.rpc.ask(board, &START, &request))).await;
        if answers.contains(&Ok(true)) {
            return Ok(());
        }
        Err(answers.into_iter().find_map(Result::err).unwrap_or_else(|| Error::conflict("no board has a disk for mirrors: plug one in and mount it in cluster.mirror_places, or assign a folder to a new disk")))
    }

    #[boxed]
    pub async fn sync_jobs(&self, by: &Principal) -> Result<Vec<Value>> {
        by.check_admin("sync a disk")?;
        let answers = join_all(
            self.boards_in_reach().into_iter().map(|board| self.local.rpc.ask(board, &JOB, &by.viewer)),
        )
        .await;
        Ok(answers.into_iter().filter_map(|answer| serde_json::from_str(&answer.ok()??).ok()).collect())
    }

    /// The disks that a source can be assigned to.
    #[boxed]
    pub async fn disks(&self, by: &Principal) -> Result<Vec<Value>> {
        by.check_admin("sync a disk")?;
        let mut all = Vec::new();
        for board in self.boards_in_reach() {
            for folder in self.local.rpc.ask(board, &DISKS, &()).await.unwrap_or_default() {
                all.push(json!({ "peer": board.to_string(), "peername": self.local.peer_name(&board), "folder": folder }));
            }
        }
        Ok(all)
    }

    #[boxed]
    async fn disks_here(&self, with_unused: bool) -> Result<Vec<String>> {
        self.backup_jobs.on_disk(move |runner| Ok(runner.mirror_disks(with_unused))).await
    }

    /// Returns whether this board has a disk.
    async fn start_sync_here(&self, order: DiskOrder, reader: Viewer) -> Result<bool> {
        let mut folders = self.disks_here(order.folder.is_some()).await?;
        folders.retain(|folder| order.folder.as_ref().is_none_or(|chosen| chosen == folder));
        let (runner, mut slot) = (self.backup_jobs.runner()?.clone(), self.disk_job.lock());
        if slot.as_ref().is_some_and(|job| !job.task.is_finished()) {
            return Err(Error::conflict(format!(
                "{} is syncing a disk already: wait for that",
                self.local.name
            )));
        }
        *slot = (!folders.is_empty()).then(|| {
let (progress, reports) = (SharedProgress::default(), Arc::<Mutex<Vec<Value>>>::default());
DiskJobSlot { reader: reader.clone(), progress: progress.clone(), reports: reports.clone(), task: runtime::spawn(async move { for folder in folders {
let report = runner.sync_mirrors(&folder, order.assign.as_deref(), &reader, progress.clone()).await;
reports.lock().push(json!({ "folder": folder, "error": report.as_ref().err().map(Error::message), "report": report.as_ref().ok() })); } }) } });
        Ok(slot.is_some())
    }
}
