//! `backup --verify`: whether a backup would restore. It hashes every block, and needs no running peer.

use super::list::{key, pins, List};
use super::manifest::Manifest;
use super::pack::pieces;
use super::reading::{self, Saved, Visitor};
use super::tell_left_out;
use crate::cli::failure::{Failure, Outcome};
use crate::cli::humanize;
use crate::cli::output::{Encoding, Output};
use crate::cli::progress::{Progress, Unit};
use crate::cli::text::plain;
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_ipfs::car;
use pinfold_state::PinMode;
use serde_json::json;
use std::collections::HashSet;
use std::io::{self, Read, Write as _};

struct Checking {
    progress: Progress,
    whole: HashSet<u64>,
    /// Archives with an intact root block and no other, which is all that a direct pin needs.
    only_root: HashSet<u64>,
    damaged: HashSet<u64>,
    bytes: u64,
}

pub fn run(from: &str, out: &mut Output) -> Outcome {
    let mut checking = Checking {
        progress: Progress::start("verifying", Unit::Bytes, 0),
        whole: HashSet::new(),
        only_root: HashSet::new(),
        damaged: HashSet::new(),
        bytes: 0,
    };
    let saved = reading::read(from, &mut checking)?;
    let Checking { progress, whole, only_root, damaged, bytes } = checking;
    drop(progress);
    let mut lost = 0;
    for pin in pins(&saved.list.file).filter(|_| saved.has_content()) {
        let pin = pin?;
        let key = key(&pin.cid);
        if whole.contains(&key) || pin.mode == PinMode::Direct && only_root.contains(&key) {
            continue;
        }
        lost += 1;
        let has_archive = damaged.contains(&key) || only_root.contains(&key);
        writeln!(
            io::stderr(),
            "{}: {}",
            if has_archive { "damaged" } else { "not in the backup" },
            pin.label()
        )?;
    }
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
            "problems": saved.problems,
            "secrets": saved.secrets.is_some(),
            "taken": saved.manifest.as_ref().map(|manifest| manifest.snapshot.taken),
            "left_out": left_out,
        }))?,
        Encoding::Text if !is_whole => out.text(&format!(
            "the backup is not whole ({lost} of {count} pins lack content): back up into an empty folder\n"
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

impl Checking {
    async fn hash(&mut self, archive: &mut dyn Read, dag: &mut car::Completeness) -> Result<()> {
        let counter = self.progress.counter();
        let mut reader = car::Reader::open(pieces(archive)).await?;
        while let Some(block) = reader.next().await? {
            dag.add(&block)?;
            self.bytes += block.data.len() as u64;
            counter.add(block.data.len() as u64);
        }
        Ok(())
    }
}

impl Visitor for Checking {
    fn begin(&mut self, _: &Saved) -> Outcome {
        Ok(())
    }

    fn archive(&mut self, _: Option<&List>, cid: Cid, archive: &mut dyn Read) -> Outcome {
        let mut dag = car::Completeness::of(&cid, PinMode::Recursive);
        match runtime::block_on(self.hash(archive, &mut dag)).map(|()| dag.check()) {
            Ok(Ok(())) => self.whole.insert(key(&cid)),
            Ok(Err(_)) if dag.has_only_root() => self.only_root.insert(key(&cid)),
            Ok(Err(error)) | Err(error) => {
                self.progress
                    .print(|| writeln!(io::stderr(), "the archive of {cid}: {}", plain(error.message())))?;
                self.damaged.insert(key(&cid))
            }
        };
        Ok(())
    }
}
