//! Sets up a new board from a backup on a disk.
//!
//! Anyone on the network can start a restore, so it creates an account only if the backup has no admin. The
//! peer stays closed to the network until an admin exists.

use crate::board::Board;
use crate::devices::{self, CONTENT_MOUNT};
use crate::disks::{self, ContentLocation};
use crate::paths::{self, CardPaths};
use crate::restore_choices::{self, RestorableBackup, RestoreChoices};
use crate::stage::SetupStage;
use crate::{peer, programs, restore_report, setup};
use pinfold_backup::jobs::child::{JobCommand, JobOutput};
use pinfold_backup::jobs::reports;
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_base::input::login;
use pinfold_base::types::{JobProgress, Role, UserInfo};
use pinfold_base::{humanize, lookup, runtime};
use pinfold_cluster::backup_jobs::{RestoreSummary, SharedProgress};
use pinfold_state::tree::Viewer;
use serde::Deserialize;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

/// For the command's temporary files, beside the content: /tmp is in memory.
const TEMPORARY: &str = "restore-tmp";
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
pub struct RestoreForm {
    backup: String,
    /// A disk to erase, and to keep the content on.
    disk: Option<u64>,
    #[serde(default)]
    erase_backups: bool,
    /// The first admin's name, used if the backup has no admin.
    #[serde(default)]
    name: String,
    #[serde(default)]
    password: String,
    now: Option<i64>,
}

pub fn begin(board: &Arc<Board>, form: RestoreForm) -> Result<()> {
    let backup = check(&restore_choices::list(board)?, &form)?;
    let admin = match backup.facts.has_admin {
        true => None,
        false => Some((login::name(&form.name)?, login::password(&form.password)?)),
    };
    setup::begin_once(board, "Preparing the restore", form.now, move |board| {
        prepare(board, &backup)?;
        setup::open(board, |places| {
            if let Some(disk) = form.disk {
                board.set_progress("Erasing the disk");
                disks::adopt(board, disk, form.erase_backups)?;
            }
            // Create the user first: a saved private folder is only given to an existing user of that name.
            if let Some((name, password)) = &admin {
                setup::set_user(places, name, password)?;
            }
            restore_report::save(places, &run(board, &backup)?.missing)?;
            any_admin(places)
        })
    })
}

fn check(choices: &RestoreChoices, form: &RestoreForm) -> Result<RestorableBackup> {
    let backup = choices.backups.iter().find(|backup| backup.id == form.backup).ok_or_else(unplugged)?;
    match form.disk {
        Some(id) if id == backup.disk => Err(Error::invalid(
            "the backup is on that disk, and would be erased: choose another one for the files",
        )),
        Some(id) => {
            let disk = choices.disks.iter().find(|disk| disk.id == id).ok_or_else(disks::not_offered)?;
            disk.check_erasing(form.erase_backups)
        }
        None => must_have_content_disk(choices.content),
    }
    .map(|()| backup.clone())
}

fn unplugged() -> Error {
    Error::not_found("the disk with that backup is no longer plugged in: plug it in, and restore again")
}

/// Empties the board, unless this continues the same restore: the admins of one backup must not get the files
/// of another.
fn prepare(board: &Board, backup: &RestorableBackup) -> Result<()> {
    let places = &board.places;
    let begun = restore_choices::begun(places)?;
    if begun.as_ref() == Some(&backup.id) && location(board)? != ContentLocation::MissingDisk {
        return Ok(());
    }
    // A join that failed may have got far enough for a cluster to count on this board's vote.
    if !SetupStage::load(places).is_restoring() && lookup::exists(&places.peer().service_json())? {
        peer::start(places)?;
        setup::is_alone(places)?.then_some(()).ok_or_else(restore_choices::has_cluster)?;
    }
    discard(board)?;
    SetupStage::Restoring { backup: Some(backup.id.clone()) }.save(places)
}

fn location(board: &Board) -> Result<ContentLocation> {
    Ok(disks::survey(board, &devices::list()?)?.0)
}

/// Deletes what has been restored. A disk that was chosen for the content stays chosen, if it is plugged in.
pub fn discard(board: &Board) -> Result<()> {
    let (places, folder) = (&board.places, board.places.peer());
    SetupStage::Restoring { backup: None }.save(places)?;
    peer::stop(places)?;
    let mut unwanted = lookup::list(folder.path())?;
    if location(board)? == ContentLocation::Disk && !disks::has_foreign_store(places)? {
        // The power may have failed just after the page was opened.
        programs::run(peer::command(places).arg("close"))?;
        unwanted.retain(|path| ![folder.service_json(), folder.identity_json()].contains(path));
        // The store goes before its note, without which it would count as another board's.
        unwanted.splice(..0, lookup::list(&places.at(disks::CONTENT))?);
    }
    unwanted.iter().try_for_each(|path| paths::remove(path))?;
    restore_report::clear(places)?;
    programs::run(
        Command::new("sync").arg("--file-system").arg(folder.path()).arg(places.at(CONTENT_MOUNT)),
    )?;
    SetupStage::New { kept: false }.save(places)
}

/// Runs `pinfold restore` as root, who can read the backup whoever owns it.
fn run(board: &Board, backup: &RestorableBackup) -> Result<RestoreSummary> {
    let (places, _lock) = (&board.places, board.disks.lock());
    let temporary = match disks::is_on_disk(places)? {
        true => places.at(CONTENT_MOUNT).join(TEMPORARY),
        false => places.state(TEMPORARY),
    };
    paths::remove(&temporary)?;
    std::fs::create_dir(&temporary).context("making a folder for temporary files")?;
    let (mut restore, pinfold) = (Command::new(places.script("with-disk")), peer::command(places));
    restore.arg("read").arg(&backup.partition.path).args(&backup.partition.fstype);
    restore.arg(pinfold.get_program()).args(pinfold.get_args());
    // The device name may belong to another disk by now.
    must_be_plugged_in(backup)?;
    let (progress, list) = (SharedProgress::default(), backup.list.clone());
    let job = JobCommand::new(restore, &temporary, &Viewer::Other, progress.clone());
    let running = job.supervise(move |job| job.run(&["restore", "--accounts", &list]));
    let output = runtime::block_on(smol::future::or(running, async {
        loop {
            board.set_progress(&progress_text(&progress.lock(), backup.facts.size));
            runtime::sleep(PROGRESS_INTERVAL).await;
        }
    }))?;
    // To the command, a disk that was pulled out looks like a damaged backup.
    if !output.status.success() {
        must_be_plugged_in(backup)?;
        must_have_content_disk(location(board)?)?;
    }
    paths::remove(&temporary)?;
    reports::restore(&output, false).map_err(|error| {
        log::warn!(target: "service", "{error}");
        failure(&output)
    })
}

fn progress_text(JobProgress { phase, done, total, .. }: &JobProgress, size: u64) -> String {
    let [done, total, size] = [*done, *total, size.max(*done)].map(humanize::bytes);
    match phase.as_str() {
        "" => "Reading the backup".into(),
        JobProgress::RESTORING => format!("Restoring: {done} of at most {size}"),
        _ => format!("Reading the backup: {done} of {total}"),
    }
}

fn must_have_content_disk(content: ContentLocation) -> Result<()> {
    let missing = "the disk for the files is missing: plug it in again, choose another one, or start over";
    (content != ContentLocation::MissingDisk).then_some(()).ok_or_else(|| Error::conflict(missing))
}

fn must_be_plugged_in(backup: &RestorableBackup) -> Result<()> {
    devices::list()?.iter().any(|disk| disk.id == Some(backup.disk)).then_some(()).ok_or_else(unplugged)
}

/// Replaces the command's own message, which may name folders and gives advice for a terminal.
fn failure(output: &JobOutput) -> Error {
    let ended_with = |kind: &Kind| output.status.code() == Some(kind.exit_code().into());
    let kind = [Kind::Corrupt, Kind::Version, Kind::Full].into_iter().find(ended_with).unwrap_or(Kind::Io);
    let text = match kind {
        Kind::Corrupt => "the list of files in this backup is damaged: choose an earlier backup",
        Kind::Version => "a newer pinfold has made this backup: write the newest image to the card",
        Kind::Full => "the board ran out of space: start over, and choose a larger disk for the files",
        _ => "the restore was interrupted: check the disks' cables and power and restore again, or choose another backup",
    };
    Error::new(kind, text)
}

fn any_admin(places: &CardPaths) -> Result<String> {
    let users: Vec<UserInfo> = peer::get(places, "/users")?;
    let admin = users.into_iter().find(|user| user.role == Role::Admin && !user.password_missing);
    admin.map(|user| user.name).ok_or_else(|| {
        Error::corrupt("no admin account was restored: choose another backup, or put an empty file named reset on the card to add one")
    })
}
