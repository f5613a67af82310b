//! `backup-schedule`: the daily backup that a board makes by itself.

use super::ctl::Ctl;
use super::{commands, local_time};
use hyper::Method;
use pinfold_base::advice::here;
use pinfold_base::clock::Timestamp;
use pinfold_base::humanize::bytes;
use pinfold_base::log::plain;
use pinfold_base::text::counted;
use pinfold_base::types::JobProgress;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::progress::{Progress, Unit};
use pinfold_cluster::backup_jobs::{BackupJob, BackupStatus, JobKind, ScheduleRequest};
use serde_json::{json, Value};
use std::io::Write as _;
use std::time::Duration;

const SCHEDULE: &str = "/backups/schedule";
const DEFAULT_TIME: &str = "03:00";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const WARNING: &str =
    "the backup disk holds everybody's files and the cluster's keys, unencrypted: keep it safe";

pub(super) fn run(ctl: &mut Ctl<'_>, args: &commands::BackupSchedule) -> Outcome {
    let offset = local_time::offset(Timestamp::now().secs) / 60;
    let minute = |time: &str| {
        local_time::utc_minute(time, offset).ok_or_else(|| Failure::Usage("write --at like 03:00".into()))
    };
    let mut request = ScheduleRequest {
        minute: args.at.as_deref().map(minute).transpose()?,
        keep: args
            .keep
            .map(u16::try_from)
            .transpose()
            .map_err(|_| Failure::Usage("--keep is too large".into()))?,
        peer: args.board.as_deref().map(|board| ctl.board(board)).transpose()?.map(|peer| peer.to_string()),
        folder: args.folder.clone(),
        take_over: args.take_over,
        same_disk: args.same_disk,
    };
    let is_change = request != ScheduleRequest::default();
    if args.off {
        if is_change || args.now {
            return Err(Failure::Usage("--off cannot be combined with a folder or other flags".into()));
        }
        ctl.client.call(&Method::DELETE, SCHEDULE)?;
    }
    if is_change {
        if request.minute.is_none() && status(ctl, true)?.0.is_none() {
            request.minute = Some(minute(DEFAULT_TIME)?);
        }
        ctl.client.call_with(&Method::PUT, SCHEDULE, &json!(request))?;
        writeln!(std::io::stderr(), "{WARNING}")?;
    }
    let job = if args.now { ctl.client.ask(&Method::POST, "/backups/run")?.0 } else { None };
    let has_succeeded = !args.wait || wait(ctl, job)?;
    let (status, value) = status(ctl, args.wait)?;
    let none = || here("No backups are scheduled: `pinfold backup-schedule FOLDER` sets them up.\n");
    ctl.print(&value, &status.map_or_else(none, |status| text(&status, offset)))?;
    ctl.out.flush()?;
    has_succeeded.then_some(()).ok_or(Failure::Found)
}

fn status(ctl: &Ctl<'_>, is_strong: bool) -> Outcome<(Option<BackupStatus>, Value)> {
    ctl.client.ask(&Method::GET, &format!("{SCHEDULE}{}", if is_strong { "?consistency=strong" } else { "" }))
}

/// Waits while a backup runs. Returns whether the last one was good.
fn wait(ctl: &Ctl<'_>, mut job: Option<BackupJob>) -> Outcome<bool> {
    if job.is_none() {
        let (jobs, _) = ctl.client.ask::<Vec<BackupJob>>(&Method::GET, "/backups/jobs")?;
        job = jobs.into_iter().find(|job| job.kind == JobKind::Backup && job.running.is_some());
    }
    let bar = Progress::start("backing up", Unit::Share, 0);
    while let Some(BackupJob { running: Some(progress), peer, id, .. }) = &job {
        bar.set_label(plain(&progress_text(progress)).into_owned());
        bar.set_total(progress.total);
        bar.counter().set(progress.done);
        std::thread::sleep(POLL_INTERVAL);
        job = ctl.client.ask(&Method::GET, &format!("/backups/{peer}/jobs/{id}"))?.0;
    }
    let is_good = |status: BackupStatus| {
        status.failure.is_none()
            && status.last_good.is_some()
            && !status.overdue
            && !status.board_removed
            && !status.findings.last_good_lost
    };
    Ok(job.is_none_or(|job| job.error.is_none()) && status(ctl, true)?.0.is_some_and(is_good))
}

fn progress_text(JobProgress { phase, done, total, in_bytes }: &JobProgress) -> String {
    match (in_bytes, total) {
        _ if phase.is_empty() => "starting".to_owned(),
        (true, 0) => format!("{phase}, {}", bytes(*done)),
        (true, _) => format!("{phase}, {} of {}", bytes(*done), bytes(*total)),
        (false, 0) => phase.clone(),
        (false, _) => format!("{phase}, {}%", done.min(total).saturating_mul(100) / total),
    }
}

/// The last good backup and the running one, for `overview` too.
pub(super) fn summary(status: &BackupStatus) -> String {
    let board = plain(&status.schedule.peername);
    let since = if status.findings.last_good_lost { ", now damaged or gone" } else { "" };
    let mut text = match &status.last_good {
        Some(good) => format!(
            "last good backup: {} on {board} ({} new, {} verified, {} free){since}\n",
            local_time::with_zone(good.started),
            bytes(good.new_bytes),
            bytes(good.verified_bytes),
            if good.free_bytes == 0 { "an unknown amount".to_owned() } else { bytes(good.free_bytes) }
        ),
        None => format!("last good backup: none yet on {board}\n"),
    };
    text.extend(
        status
            .running
            .iter()
            .map(|progress| format!("running backup: {}\n", plain(&progress_text(progress)))),
    );
    text
}

fn text(status: &BackupStatus, offset: i64) -> String {
    let schedule = &status.schedule;
    let mut text = format!(
        "{} backs up to {} every day at {}, and keeps {}\n{}",
        plain(&schedule.peername),
        plain(&schedule.folder),
        local_time::time_of_day(schedule.minute, offset),
        schedule.keep,
        summary(status)
    );
    if let pins @ 1.. = status.findings.never_fetched {
        text += &format!(
            "left out: the content of {}, which the cluster has never fetched\n",
            counted(pins, "pin")
        );
    }
    if let others @ 1.. = status.findings.others {
        text += &format!(
            "the folder also has {} of another or an unknown cluster, which only --take-over replaces\n",
            counted(others, "backup")
        );
    }
    text.extend(status.problems().iter().map(|problem| format!("{}\n", plain(&problem.what))));
    text
}
