//! The daemon's side of [`BackupRunner`]. A job is `pinfold backup` or `pinfold restore` in a child process,
//! which keeps its memory and its faults out of the peer. See decision 55.
//!
//! | file | contents |
//! |---|---|
//! | `places` | which folders may be used, and finding backups in them |
//! | `folder` | an opened folder, and its marker |
//! | `child` | running a command in one |
//! | `reports` | the command's output, without private names |

pub mod child;
pub(crate) mod folder;
mod places;
pub mod reports;

use crate::inventory::{open_regular, TakeOver};
use crate::listing;
use crate::mirror_disk::SyncReport;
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
use std::process::Command;

/// Each run verifies this share of the old archives, so that all are read within a month.
const SCRUB: &str = "--scrub=4";

pub struct ChildRunner {
    places: AllowedPlaces,
    mirror_places: AllowedPlaces,
    /// Makes a command that runs this program.
    program: fn() -> Command,
}

impl ChildRunner {
    pub fn new(config: &Config, folder: &PeerFolder, program: fn() -> Command) -> ChildRunner {
        let places = AllowedPlaces {
            paths: config.cluster.backup_places.iter().map(PathBuf::from).collect(),
            peer_folder: std::path::absolute(folder.path()).unwrap_or_else(|_| folder.path().to_owned()),
        };
        let mirror_places = AllowedPlaces {
            paths: config.cluster.mirror_places.iter().map(PathBuf::from).collect(),
            ..places.clone()
        };
        ChildRunner { places, mirror_places, program }
    }

    fn job(&self, reader: &Viewer, progress: SharedProgress) -> JobCommand {
        let mut command = (self.program)();
        command.arg("-c").arg(&self.places.peer_folder);
        JobCommand::new(command, &self.places.peer_folder, reader, progress)
    }
}

#[async_trait]
impl BackupRunner for ChildRunner {
    fn default_folder(&self) -> Result<String> {
        self.places.default_folder()
    }

    fn places(&self, also: Option<&str>) -> Vec<BackupPlace> {
        self.places.survey(also)
    }

    fn mark(
        &self,
        folder: &str,
        marker: u64,
        approve: &dyn Fn(&FolderFacts) -> Result<()>,
    ) -> Result<MarkedFolder> {
        self.places.mark(folder, marker, approve)
    }

    fn take_over(&self, folder: &str, by: &str) -> Result<()> {
        TakeOver::record(&self.places.open(folder)?.handle(), by, open_regular)
    }

    fn findings(&self, folder: &str, marker: u64, own_ids: &[String]) -> Result<BackupFindings> {
        listing::findings(&self.places.open_marked(folder, marker)?.handle(), own_ids)
    }

    fn drop_backup(&self, folder: &str, marker: u64, number: u64) -> Result<()> {
        listing::drop_one(&self.places.open_marked(folder, marker)?.handle(), number)
    }

    fn check_marker(&self, folder: &str, marker: u64) -> Result<()> {
        self.places.open_marked(folder, marker).map(drop)
    }

    fn describe(&self, folder: &str, number: u64) -> Result<ListedBackup> {
        listing::describe(&self.places.open(folder)?.handle(), number)
    }

    fn read_tree(&self, folder: &str, number: u64, visit: &mut TreeVisitor<'_>) -> Result<()> {
        listing::read_tree(&self.places.open(folder)?.handle(), number, visit)
    }

    fn mirror_disks(&self, with_unused: bool) -> Vec<String> {
        self.mirror_places.mirror_disks(with_unused)
    }

    async fn sync_mirrors(
        &self,
        folder: &str,
        assign: Option<&str>,
        reader: &Viewer,
        progress: SharedProgress,
    ) -> Result<serde_json::Value> {
        let (places, folder, assign) =
            (self.mirror_places.clone(), folder.to_owned(), assign.map(|path| format!("--assign={path}")));
        self.job(reader, progress)
            .supervise(move |job| {
                let words = Vec::from_iter(["mirror", "sync", "."].into_iter().chain(assign.as_deref()));
                Ok(serde_json::json!(job.run_in(&places.open(&folder)?, &words)?.report::<SyncReport>()?))
            })
            .await
    }

    async fn back_up(&self, record: &ScheduleRecord, progress: SharedProgress) -> Result<BackupTotals> {
        let (places, ScheduleRecord { marker, schedule, .. }) = (self.places.clone(), record.clone());
        let job = self.job(&Viewer::Other, progress);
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
        let (places, order) = (self.places.clone(), order.clone());
        let job = self.job(reader, progress);
        job.supervise(move |job| {
            let folder = places.open(&order.folder)?;
            listing::describe(&folder.handle(), order.number)?;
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
