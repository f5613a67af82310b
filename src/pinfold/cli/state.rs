//! `state export`, `import` and `upgrade`: the pinset of a folder whose peer does not run, and the format of
//! its data.

use super::commands;
use super::private_output;
use super::questions::{must_agree, yes};
use crate::daemon::{self, ImportOutcome, ImportOverrides, UpgradeOutcome};
use pinfold_base::error::{Context, Error, Result};
use pinfold_base::input::value::duration;
use pinfold_base::log::plain;
use pinfold_base::text::counted;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::Encoding;
use pinfold_client::upgrade_order;
use pinfold_client::upgrade_order::UpgradeClearance;
use pinfold_config::PeerFolder;
use pinfold_state::Pin;
use serde_json::json;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

/// Asked before `state import`.
pub(super) const REPLACE: &str = "The pinset (state) of this peer will be replaced. Continue? [y/n]:";

/// A file that is created only at the first write, so that a refused export leaves an earlier one intact.
pub(super) struct ExportFile<'a> {
    path: &'a str,
    file: Option<BufWriter<File>>,
}

impl<'a> ExportFile<'a> {
    pub(super) fn new(path: &'a str) -> Self {
        ExportFile { path, file: None }
    }

    fn open(&mut self) -> io::Result<&mut BufWriter<File>> {
        let named =
            |error: io::Error| io::Error::new(error.kind(), format!("cannot create {}: {error}", self.path));
        match &mut self.file {
            Some(file) => Ok(file),
            none => {
                Ok(none.insert(BufWriter::new(private_output::create(self.path.as_ref()).map_err(named)?)))
            }
        }
    }

    /// Flushes the file, and creates it if the export is empty.
    pub(super) fn finish(&mut self) -> io::Result<&File> {
        let file = self.open()?;
        file.flush()?;
        Ok(file.get_ref())
    }
}

impl Write for ExportFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.open()?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.as_mut().map_or(Ok(()), Write::flush)
    }
}

pub(super) fn export(folder: &PeerFolder, file: Option<&str>) -> Outcome {
    let count = match file {
        None => {
            let mut out = BufWriter::new(std::io::stdout().lock());
            let count = daemon::state_export(folder, &mut out)?;
            out.flush()?;
            count
        }
        Some(name) => {
            let doing = format!("writing {name}");
            let mut out = ExportFile::new(name);
            let count = daemon::state_export(folder, &mut out)?;
            out.finish().and_then(File::sync_all).context(&doing)?;
            count
        }
    };
    log::info!(target: "service", "state successfully exported: {count} pins");
    Ok(())
}

pub(super) fn import(
    folder: &PeerFolder,
    args: &commands::StateImport,
    force: bool,
    encoding: Encoding,
) -> Outcome {
    let mut overrides = ImportOverrides {
        replication_min: args.replication_min.unwrap_or(0),
        replication_max: args.replication_max.unwrap_or(0),
        allocations: Vec::new(),
        reallocate: args.reallocate,
        skip_bad: args.skip_bad,
    };
    for peer in args.allocations.as_deref().unwrap_or_default().split(',').map(str::trim) {
        if !peer.is_empty() {
            overrides.allocations.push(
                peer.parse().map_err(|e| {
                    Error::invalid(format!("--allocations: \"{peer}\" is not a peer ID: {e}"))
                })?,
            );
        }
    }
    let asks = !args.force && !force;
    if asks && !must_agree(REPLACE)? {
        return encoding.print_json(&json!({ "changed": false }));
    }
    // Without a file, standard input carries the pins, so it cannot be used for prompts.
    let asks = asks && args.file.is_some();
    let mut judge =
        |pins: &mut dyn Iterator<Item = Result<Pin>>| judge(pins, args.drop_copied_expiries, asks);
    let imported = match &args.file {
        None => {
            writeln!(std::io::stderr(), "reading from stdin, Ctrl-D to finish")?;
            daemon::state_import(folder, &mut std::io::stdin().lock(), &overrides, &mut judge)?
        }
        Some(name) => {
            let mut file = File::open(name).context(format!("reading {name}"))?;
            daemon::state_import(folder, &mut file, &overrides, &mut judge)?
        }
    };
    tell_import(&imported)?;
    encoding.print_json(&json!({
        "changed": true,
        "pins": imported.pins,
        "skipped": imported.report.fault_count,
        "backup": imported.rotated.as_deref().map(Path::to_string_lossy),
    }))
}

/// Lists the pins whose expiry may have been copied from another pin, and returns whether to clear it.
fn judge(pins: &mut dyn Iterator<Item = Result<Pin>>, drop: bool, asks: bool) -> Result<bool> {
    let doing = "naming the pins that expire";
    let mut err = std::io::stderr().lock();
    let mut count = 0_u64;
    for pin in pins {
        let pin = pin?;
        writeln!(err, "{} {} expires on {} UTC", pin.cid, plain(&pin.name), pin.expire_at.plain())
            .context(doing)?;
        count += 1;
    }
    writeln!(
        err,
        "WARNING: these {count} pins expire in the same second as pins made at other times; ipfs-cluster in Raft mode copies \
         expiries from pin to pin by mistake"
    )
    .context(doing)?;
    let drop = drop || asks && yes(&format!("Keep these {count} pins for good instead? [y/n]:"))?;
    let told = match drop {
        true => "their expiry was left out: they stay for good",
        false => {
            "they were imported as they are; to keep them for good, import again with --drop-copied-expiries"
        }
    };
    writeln!(err, "{told}").context(doing)?;
    Ok(drop)
}

fn tell_import(imported: &ImportOutcome) -> Outcome {
    let (report, mut err) = (&imported.report, std::io::stderr());
    for note in &report.notes {
        writeln!(err, "{note}")?;
    }
    for fault in &report.faults {
        writeln!(err, "{fault}")?;
    }
    let told = report.faults.len() as u64;
    if report.fault_count > told {
        writeln!(err, "and {} more like that", report.fault_count - told)?;
    }
    if !imported.done {
        return Err(Failure::Local(Error::invalid(format!(
            "{} of {} objects are not pins, so nothing was imported: correct them, or skip them with --skip-bad",
            report.fault_count,
            report.fault_count + report.pins
        ))));
    }
    for (field, pins) in &report.unknown_fields {
        writeln!(err, "WARNING: ignored the unknown field \"{field}\" of {}", counted(pins, "pin"))?;
    }
    for (field, pins) in report.leaks.others() {
        writeln!(
            err,
            "WARNING: {pins} pins share their {field} with pins made at other times; ipfs-cluster in Raft mode copies fields from \
             pin to pin by mistake. They were imported as they are"
        )?;
    }
    if !imported.unknown_peers.is_empty() {
        writeln!(
            err,
            "WARNING: the pins name {}. Unless they join, their copies are made \
             elsewhere (unless cluster.disable_repinning is set); `--reallocate` drops them right away",
            counted(imported.unknown_peers.len(), "unknown holder")
        )?;
    }
    if report.reallocated > 0 {
        writeln!(
            err,
            "{} lost holders and will be reallocated by the cluster",
            counted(report.reallocated, "pin")
        )?;
    }
    if report.pins == 0 {
        writeln!(err, "WARNING: there was no pin in the input, so the state has none now")?;
    }
    if imported.pins < report.pins {
        let twice = report.pins - imported.pins;
        writeln!(err, "{} appeared more than once in the input; the last one counts", counted(twice, "pin"))?;
    }
    if let Some(rotated) = &imported.rotated {
        writeln!(err, "the previous data is kept in {}", rotated.display())?;
    }
    log::info!(target: "service", "state successfully imported: {} pins", imported.pins);
    Ok(())
}

pub(super) fn upgrade(folder: &PeerFolder, agreed: bool, encoding: Encoding) -> Outcome {
    let done = daemon::state_upgrade(folder, &mut |plan| {
        let question = format!(
            "The data of this peer ({}, {}) will be upgraded from format {} to {}; the old data is kept \
             in {}. Continue? [y/n]:",
            counted(plan.pins, "pin"),
            counted(plan.members, "member"),
            plan.from,
            plan.to,
            plan.backup.display()
        );
        Ok(agreed || yes(&question)?)
    })?;
    let mut out = encoding.text_out();
    match &done {
        UpgradeOutcome::NoData => writeln!(out, "nothing to upgrade: this folder has no data yet")?,
        UpgradeOutcome::Current(format, None) => {
            writeln!(out, "nothing to upgrade: the data already has the present format, {format}")?;
        }
        UpgradeOutcome::Current(format, Some(backup)) => writeln!(
            out,
            "finished an interrupted upgrade: the data has format {format}, the old data is kept in {}",
            backup.display()
        )?,
        UpgradeOutcome::Declined => writeln!(out, "nothing was changed")?,
        UpgradeOutcome::Done(plan) => writeln!(out, "{plan}")?,
    }
    let (format, backup) = match &done {
        UpgradeOutcome::NoData | UpgradeOutcome::Declined => (None, None),
        UpgradeOutcome::Current(format, backup) => (Some(*format), backup.as_deref()),
        UpgradeOutcome::Done(plan) => (Some(plan.to), Some(plan.backup.as_path())),
    };
    let backup = backup.map(Path::to_string_lossy);
    encoding.print_json(&json!({ "changed": backup.is_some(), "format": format, "backup": backup }))
}

/// `state upgrade --turn`.
pub(super) fn await_turn(folder: &PeerFolder, limit: &str, encoding: Encoding) -> Outcome {
    let limit = duration(limit).map_err(|e| Failure::argument("parsing turn", e))?;
    let turn = upgrade_order::await_turn(folder, limit, &mut |why| {
        let _ = writeln!(std::io::stderr(), "waiting until the others can do without this peer: {why}");
    })?;
    let (turn, text) = match turn {
        UpgradeClearance::NothingToUpgrade => ("not_needed", "nothing to upgrade"),
        UpgradeClearance::NotRunning => ("not_running", "this peer is not running: upgrade its data now"),
        UpgradeClearance::Now => {
            ("now", "the others can do without this peer: stop it, and upgrade its data now")
        }
    };
    writeln!(encoding.text_out(), "{text}")?;
    encoding.print_json(&json!({ "turn": turn }))
}
