//! `backup --verify`: whether a backup would restore. It hashes every block, and needs no running peer. It
//! only marks the damaged archives, so that the next backup repairs them.

use super::checked::VerifiedSource;
use super::damage::DamageReport;
use super::list::{pins, PinList};
use super::manifest::Manifest;
use super::reading::{self, BackupVisitor, SavedBackup};
use super::source::BackupBlocks;
use super::tell_left_out;
use crate::cli::archives::store::ArchiveStore;
use crate::cli::archives::survey::Survey;
use crate::cli::archives::ArchiveName;
use crate::cli::failure::{Failure, Outcome};
use crate::cli::humanize;
use crate::cli::output::{Encoding, Output};
use crate::cli::progress::{Progress, Unit};
use crate::cli::text::plain;
use cid::Cid;
use pinfold_base::error::{Context as _, Error};
use pinfold_state::PinMode;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{self, Write as _};

struct BackupVerifier {
    progress: Progress,
    findings: DamageReport,
    /// The names of files with damage, whether or not a block is lost by it.
    damaged: BTreeSet<String>,
    /// Why they could not be marked.
    unmarked: Option<Error>,
    bytes: u64,
}

pub fn run(from: &str, out: &mut Output) -> Outcome {
    let progress = Progress::start("verifying", Unit::Bytes, 0);
    let mut checking = BackupVerifier {
        progress,
        findings: DamageReport::default(),
        damaged: BTreeSet::new(),
        unmarked: None,
        bytes: 0,
    };
    let mut saved = reading::read(from, &mut checking)?;
    let BackupVerifier { progress, findings, damaged, unmarked, bytes } = checking;
    drop(progress);
    let mut lost = 0;
    for pin in pins(&saved.list.file).filter(|_| saved.has_content()) {
        let pin = pin?;
        if !findings.covers(&pin) {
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
    let is_whole = lost == 0 && saved.problems.is_empty();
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
        }))?,
        Encoding::Text if !is_whole => out.text(&format!(
            "the backup is not whole ({lost} of {count} pins lack content): back up again to mend it\n"
        ))?,
        Encoding::Text if saved.has_content() => out.text(&format!(
            "the backup is whole: {count} pins with their content ({})\n",
            humanize::bytes(bytes)
        ))?,
        Encoding::Text => out.text(&format!("the backup is whole: {count} pins, without their content\n"))?,
    }
    out.flush()?;
    is_whole.then_some(()).ok_or(Failure::Found)
}

impl BackupVisitor for BackupVerifier {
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
        self.progress.set_total(self.bytes + store.size());
        for archive in Vec::from_iter(store.index.archives().keys().copied()) {
            store.check(archive, &self.progress.counter())?;
        }
        self.damaged.extend(store.damaged().map(|archive| archive.to_string()));
        self.unmarked = store.damaged().try_for_each(|archive| store.distrust(archive)).err();
        let mut survey = Survey { findings: std::mem::take(&mut self.findings), ..Survey::default() };
        survey.examine_list(&store.index, &list.file)?;
        (self.findings, self.bytes) = (survey.findings, self.bytes + survey.bytes);
        Ok(())
    }

    fn damaged_file(&mut self, name: &str) {
        self.damaged.insert(name.to_owned());
    }
}
