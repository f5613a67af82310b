//! The daemon's side of [`BackupRunner`]. A job is `pinfold backup` or `pinfold restore` in a child process,
//! which keeps its memory and its faults out of the peer. See decision 55.
//!
//! | file | contents |
//! |---|---|
//! | `places` | which folders may be used, and finding backups in them |
//! | `folder` | an opened folder, and its marker |
//! | `child` | running a command in one |
//! | `reports` | the command's output, without private names |

pub(crate) mod child;
mod folder;
mod places;
pub(crate) mod reports;

use crate::cli::backup::inventory::{open_regular, TakeOver};
use crate::cli::backup_listing;
use async_trait::async_trait;
use child::JobCommand;
use pinfold_base::error::Result;
use pinfold_cluster::backup_jobs::{
    BackupPlace, BackupRunner, BackupTotals, FolderFacts, ListedBackup, MarkedFolder, RestoreOrder,
    RestoreSummary, SharedProgress, TreeVisitor,
};
use pinfold_config::{Config, PeerFolder};
use pinfold_state::backup_schedule::{BackupFindings, ScheduleRecord};
use pinfold_state::transfer::BackupRotation;
use pinfold_state::tree::Viewer;
use places::AllowedPlaces;
use std::path::PathBuf;

/// Each run verifies this share of the old archives, so that all are read within a month.
const SCRUB: &str = "--scrub=4";

pub(super) struct ChildRunner(AllowedPlaces);

impl ChildRunner {
    pub(super) fn new(config: &Config, folder: &PeerFolder) -> ChildRunner {
        ChildRunner(AllowedPlaces {
            paths: config.cluster.backup_places.iter().map(PathBuf::from).collect(),
            peer_folder: std::path::absolute(folder.path()).unwrap_or_else(|_| folder.path().to_owned()),
        })
    }
}

#[async_trait]
impl BackupRunner for ChildRunner {
    fn default_folder(&self) -> Result<String> {
        self.0.default_folder()
    }

    fn places(&self, also: Option<&str>) -> Vec<BackupPlace> {
        self.0.survey(also)
    }

    fn mark(
        &self,
        folder: &str,
        marker: u64,
        approve: &dyn Fn(&FolderFacts) -> Result<()>,
    ) -> Result<MarkedFolder> {
        self.0.mark(folder, marker, approve)
    }

    fn take_over(&self, folder: &str, by: &str) -> Result<()> {
        TakeOver::record(&self.0.open(folder)?.handle(), by, open_regular)
    }

    fn findings(&self, folder: &str, marker: u64, own_ids: &[String]) -> Result<BackupFindings> {
        backup_listing::findings(&self.0.open_marked(folder, marker)?.handle(), own_ids)
    }

    fn drop_backup(&self, folder: &str, marker: u64, number: u64) -> Result<()> {
        backup_listing::drop_one(&self.0.open_marked(folder, marker)?.handle(), number)
    }

    fn check_marker(&self, folder: &str, marker: u64) -> Result<()> {
        self.0.open_marked(folder, marker).map(drop)
    }

    fn describe(&self, folder: &str, number: u64) -> Result<ListedBackup> {
        backup_listing::describe(&self.0.open(folder)?.handle(), number)
    }

    fn read_tree(&self, folder: &str, number: u64, visit: &mut TreeVisitor<'_>) -> Result<()> {
        backup_listing::read_tree(&self.0.open(folder)?.handle(), number, visit)
    }

    async fn back_up(&self, record: &ScheduleRecord, progress: SharedProgress) -> Result<BackupTotals> {
        let (places, ScheduleRecord { marker, schedule, .. }) = (self.0.clone(), record.clone());
        let job = JobCommand::new(&places.peer_folder, &Viewer::Other, progress);
        job.supervise(move |job| {
            let folder = places.open_marked(&schedule.folder, marker)?;
            let keep = format!("--keep={}", schedule.keep);
            reports::backup(
                &job.run_in(&folder, &["backup", "--content", "--secrets", SCRUB, &keep, "."])?,
                &folder,
            )
        })
        .await
    }

    async fn restore(
        &self,
        order: &RestoreOrder,
        reader: &Viewer,
        progress: SharedProgress,
    ) -> Result<RestoreSummary> {
        let (places, order) = (self.0.clone(), order.clone());
        let job = JobCommand::new(&places.peer_folder, reader, progress);
        job.supervise(move |job| {
            let folder = places.open(&order.folder)?;
            backup_listing::describe(&folder.handle(), order.number)?;
            let scope = match order.only.as_str() {
                "" if order.accounts => "--accounts".to_owned(),
                "" => "--no-accounts".to_owned(),
                only => format!("--only={only}"),
            };
            let list = format!("./{}", BackupRotation::name_of(order.number));
            let mut words = vec!["restore", &scope, &list];
            words.extend(order.dry_run.then_some("--dry-run"));
            reports::restore(&job.run_in(&folder, &words)?, order.dry_run)
        })
        .await
    }
}
