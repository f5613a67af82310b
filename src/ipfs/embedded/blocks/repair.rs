//! Repairing the index's files when the store opens. Maps are rebuilt from the tables. A damaged table is dropped, and the block
//! files that it described are noted as unread, so that [recovery](super::recover) indexes them again.

use super::digest::{DigestedTable, SummedTxn};
use super::index::{FileFaults, Table};
use super::listing::Listing;
use super::notes::{self, DAMAGED, UNREAD};
use super::progress::OpeningStep;
use super::recover::{mark_in, stated_sum};
use super::Shared;
use pinfold_base::error::Result;
use std::sync::Arc;

/// Files up to this total size are verified at every opening, which takes a hard disk under a second.
const ALWAYS_VERIFIED: u64 = 4 << 20;

/// `faults` are those that opening the index has found.
pub(super) fn repair_index_files(
    shared: &Arc<Shared>,
    mut faults: FileFaults,
    is_suspect: bool,
) -> Result<()> {
    let index = &shared.index;
    let progress = || shared.config.progress.advance(OpeningStep::CheckingIndexFiles);
    faults.tables = index.clean_folder()?;
    if is_suspect || faults.errors().next().is_some() || index.size() <= ALWAYS_VERIFIED {
        let found = index.verify_files(&progress)?;
        faults.tables = found.tables;
        faults.maps.extend(found.maps);
    }
    if faults.errors().next().is_none() {
        return Ok(());
    }
    faults.errors().for_each(|fault| log::error!("{fault}; rebuilding that part of the block index"));
    let update = index.repair(&faults, &progress)?;
    let mut notes = Vec::from(notes::incident("a part of the block index was damaged and has been rebuilt"));
    let mut accounts = shared.accounts()?;
    accounts.retain(|(_, account)| {
        let overlaps =
            |table: &Table| table.ids().start < account.ids().end && account.ids().start < table.ids().end;
        faults.tables.iter().any(|(table, _)| overlaps(table))
    });
    for (number, account) in &mut accounts {
        notes.push(notes::length(DAMAGED, *number, Some(UNREAD)));
        let mut remaining = Listing::of_file(shared, *number, account);
        (account.blocks, account.bytes, account.dead_when_hollowed) = (0, 0, 0);
        while let Some(entries) = remaining.next_batch()? {
            progress();
            account.blocks += entries.len() as u64;
            account.bytes += entries.iter().map(|entry| entry.record.size()).sum::<u64>();
        }
    }
    let (mark, sum) = (mark_in(shared, &shared.tables.read()?)?, stated_sum(shared)?);
    shared.tables.change("repairing the block index", |tables, txn| {
        let mut txn = SummedTxn { tables, txn, sum };
        index.write_rows(&update, &mut txn)?;
        for (number, account) in &accounts {
            txn.set(DigestedTable::Segments, &number.to_be_bytes(), Some(&account.to_bytes()))?;
        }
        for (key, value) in &notes {
            txn.set(DigestedTable::Meta, key, value.as_deref())?;
        }
        txn.finish(mark).map(drop)
    })?;
    index.apply(update);
    shared.losses.request_search();
    index.clean_folder().map(drop)
}
