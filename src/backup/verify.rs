//! `backup --verify`: whether a backup would restore. It hashes every block, and needs no running peer. It
//! only marks what is damaged, so that the next backup repairs it and the page shows it.

use super::audit::{BackupCondition, BackupState, FolderAudit};
use super::checked::VerifiedSource;
use super::damage::DamageReport;
use super::list::{pins, PinList};
use super::manifest::{BackupPart, Manifest};
use super::reading::{self, BackupVisitor, SavedBackup};
use super::source::BackupBlocks;
use super::{tell_left_out, STANDARD_STREAM};
use crate::archives::lock::FolderLock;
use crate::archives::store::ArchiveStore;
use crate::archives::ArchiveName;
use cid::Cid;
use pinfold_base::durable::folder_of;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::humanize;
use pinfold_base::log::plain;
use pinfold_base::text::counted;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::{Encoding, Output};
use pinfold_client::progress::{Progress, Unit};
use pinfold_state::PinMode;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::path::Path;

/// The backups of a folder that are checked.
struct FolderScope<'a> {
    folder: &'a Path,
    /// `None` for all of them.
    only: Option<u64>,
}

impl FolderScope<'_> {
    /// `None` for a stream, and for a list that is not one of a folder's backups.
    fn of(from: &str) -> Result<Option<FolderScope<'_>>> {
        let path = Path::new(from);
        Ok(if from == STANDARD_STREAM {
            None
        } else if path.metadata().context(format!("reading {from}"))?.is_dir() {
            Some(FolderScope { folder: path, only: None })
        } else {
            BackupPart::number_of_list(path)
                .map(|number| FolderScope { folder: folder_of(path), only: Some(number) })
        })
    }

    fn examine(&self, audit: &mut FolderAudit, store: &ArchiveStore) -> Result<Vec<BackupCondition>> {
        match self.only {
            Some(number) => Ok(vec![audit.condition(store, number).clone()]),
            None => audit.all(store),
        }
    }
}

struct BackupVerifier<'a> {
    scope: Option<&'a FolderScope<'a>>,
    conditions: Option<Vec<BackupCondition>>,
    progress: Progress,
    findings: DamageReport,
    /// The names of damaged files, whether or not a block was lost.
    damaged: BTreeSet<String>,
    /// Why the damaged archives could not be marked.
    unmarked: Option<Error>,
    bytes: u64,
}

pub fn run(from: &str, out: &mut Output) -> Outcome {
    let scope = FolderScope::of(from)?;
    let _lock = scope.as_ref().and_then(|scope| FolderLock::shared(scope.folder));
    let progress = Progress::start("verifying", Unit::Bytes, 0);
    let mut checking = BackupVerifier {
        scope: scope.as_ref(),
        conditions: None,
        progress,
        findings: DamageReport::default(),
        damaged: BTreeSet::new(),
        unmarked: None,
        bytes: 0,
    };
    let saved = reading::read(from, &mut checking);
    // If the newest backup cannot be read, the state of the others matters all the more.
    if let Some(scope) = scope.as_ref().filter(|_| checking.conditions.is_none()) {
        let mut store = ArchiveStore::for_reading(scope.folder)?;
        if scope.only.is_none() {
            checking.check_archives(&mut store)?;
        }
        checking.conditions = Some(scope.examine(&mut FolderAudit::default(), &store)?);
    }
    let BackupVerifier { progress, findings, damaged, mut unmarked, bytes, conditions, .. } = checking;
    drop(progress);
    let backups = conditions.unwrap_or_default();
    if let Some(scope) = &scope {
        for backup in &backups {
            backup.tell(scope.folder)?;
            unmarked = unmarked.or(backup.record(scope.folder).err().filter(|_| backup.is_damaged()));
        }
    }
    for backup in backups.iter().rev().skip(1).filter(|backup| backup.state == BackupState::Unknown) {
        writeln!(io::stderr(), "{} was not checked: name it instead of the folder", backup.list)?;
    }
    let mut saved = saved?;
    let mut lost = 0;
    for pin in pins(&saved.list.file).filter(|_| saved.has_content()) {
        let pin = pin?;
        if !findings.covers(&pin) && !saved.was_never_fetched(&pin.cid) {
            lost += 1;
            writeln!(io::stderr(), "{}", findings.verdict(&pin))?;
        }
    }
    let affected = if lost > 0 { findings.name_affected(&saved.list.file, |_| true)? } else { Vec::new() };
    saved.problems.extend(damaged.iter().map(|name| format!("{} is damaged", plain(name))));
    saved.problems.extend(unmarked.map(|error| {
        format!("{error}: check the backup again where it can be written, or the next one will not mend it")
    }));
    for problem in &saved.problems {
        writeln!(io::stderr(), "{problem}")?;
    }
    let left_out = saved.manifest.as_ref().map(Manifest::left_out).unwrap_or_default();
    tell_left_out(&left_out)?;
    let damaged_backups = backups.iter().filter(|backup| backup.is_damaged()).count();
    let has_problems = lost > 0 || !saved.problems.is_empty();
    let is_whole = !has_problems && damaged_backups == 0;
    let count = saved.list.count();
    match out.encoding {
        Encoding::Json => out.json(&json!({
            "whole": is_whole,
            "pins": count,
            "content": saved.has_content(),
            "bytes": bytes,
            "lost": lost,
            "affected_files": affected,
            "problems": saved.problems,
            "secrets": saved.secrets.is_some(),
            "taken": saved.manifest.as_ref().map(|manifest| manifest.snapshot.taken),
            "left_out": left_out,
            "backups": backups,
        }))?,
        Encoding::Text if lost > 0 || has_problems && damaged_backups == 0 => out.text(&format!(
            "the backup is not whole ({lost} of {count} pins lack content): back up again to mend it, if the cluster still has those pins\n"
        ))?,
        Encoding::Text if !is_whole => out.text(&format!(
            "{damaged_backups} of {} cannot be restored in full\n",
            counted(backups.len(), "backup")
        ))?,
        Encoding::Text if saved.has_content() => out.text(&format!(
            "the backup is whole: {} pins with their content ({})\n",
count.saturating_sub(saved.manifest.as_ref().map_or(0, |manifest| manifest.never_fetched.count())),
            humanize::bytes(bytes)
        ))?,
        Encoding::Text => out.text(&format!("the backup is whole: {count} pins, without their content\n"))?,
    }
    out.flush()?;
    is_whole.then_some(()).ok_or(Failure::Found)
}

impl BackupVerifier<'_> {
    fn check_archives(&mut self, store: &mut ArchiveStore) -> Result<()> {
        self.progress.set_total(self.bytes + store.size());
        for archive in Vec::from_iter(store.index.archives().keys().copied()) {
            store.check(archive, &self.progress.counter())?;
        }
        // Damage that a backup has already worked around shows in the backups that it affects.
        let new_damage = || store.damaged().filter(|archive| !store.known_damage.contains(archive));
        self.damaged.extend(new_damage().map(|archive| archive.to_string()));
        self.unmarked = new_damage().try_for_each(|archive| store.distrust(archive)).err();
        Ok(())
    }
}

impl BackupVisitor for BackupVerifier<'_> {
    fn begin(&mut self, _: &SavedBackup) -> Outcome {
        Ok(())
    }

    fn wants(&self, _: &Cid) -> bool {
        true
    }

    fn archive(
        &mut self,
        list: Option<&PinList>,
        name: &str,
        cid: Cid,
        archive: &mut dyn BackupBlocks,
    ) -> Outcome {
        let mut archive = VerifiedSource::of(cid, archive);
        let counter = self.progress.counter();
        while let Some(block) = archive.next_block().context("reading the backup")? {
            self.bytes += block.data.len() as u64;
            counter.add(block.data.len() as u64);
        }
        // Without the list, an archive of one block may be that of a direct pin.
        let needs_all = list.is_some_and(|list| list.mode(&cid) == Some(PinMode::Recursive));
        let is_short = needs_all && !archive.dag.is_whole(&cid) || !archive.dag.has(&cid);
        if (is_short || archive.has_garbage())
            && !matches!(ArchiveName::of(name), Some(ArchiveName::Partial(_)))
        {
            self.damaged.insert(name.to_owned());
        }
        self.findings.add(&cid, archive.dag);
        Ok(())
    }

    fn shared_archives(&mut self, list: &PinList, store: &mut ArchiveStore) -> Outcome {
        self.check_archives(store)?;
        let mut audit = FolderAudit::default();
        audit.survey.findings = std::mem::take(&mut self.findings);
        audit.survey.examine_list(&store.index, &list.file)?;
        self.bytes += audit.survey.bytes;
        self.conditions = self.scope.map(|scope| scope.examine(&mut audit, store)).transpose()?;
        self.findings = audit.survey.findings;
        Ok(())
    }

    fn damaged_file(&mut self, name: &str) {
        self.damaged.insert(name.to_owned());
    }
}
