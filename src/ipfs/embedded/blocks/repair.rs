//! Repairing the index's files when the store opens. Maps are rebuilt from the tables. A damaged table is
//! dropped, and the block files that it described are noted as unread, so that [recovery](super::recover)
//! indexes them again.

use super::accounts::SegmentUsage;
use super::digest::{DigestedTable, SummedTxn};
use super::dir_handle::DirHandle;
use super::env::Tables;
use super::index::rows::IndexRows;
use super::index::{is_index_file, FileFaults, Index, Table};
use super::listing::Listing;
use super::notes::{self, DAMAGED, UNREAD};
use super::progress::OpeningStep;
use super::recover::{mark_in, stated_sum};
use super::second_opinion::confirmed;
use super::{Shared, StoreConfig};
use pinfold_base::error::Result;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Files up to this total size are verified at every opening, which takes a hard disk under a second.
const ALWAYS_VERIFIED: u64 = 4 << 20;

/// Opens the index, and verifies its files if that is cheap or there is a reason.
pub(super) fn open_index_files(
    folder: &Arc<DirHandle>,
    tables: &Tables,
    config: &StoreConfig,
    is_suspect: bool,
) -> Result<(Index, FileFaults)> {
    let check = || {
        let (index, mut faults) = Index::open(folder.clone(), IndexRows::read(tables)?)?;
        // Cleaning would delete a map that could not be opened.
        let lacks_file = !faults.maps.is_empty() || !index.clean_folder()?.is_empty();
        if is_suspect || lacks_file || index.size() <= ALWAYS_VERIFIED {
            let found = index.verify_files(&|| config.progress.advance(OpeningStep::CheckingIndexFiles))?;
            faults.tables = found.tables;
            faults.maps.extend(found.maps);
        }
        let messages = faults.errors().map(ToString::to_string).collect();
        Ok(((index, faults), messages))
    };
    confirmed(folder, config, is_index_file, check).map(|(opened, _)| opened)
}

pub(super) fn repair_index_files(shared: &Arc<Shared>, faults: FileFaults) -> Result<()> {
    let index = &shared.index;
    let progress = || shared.config.progress.advance(OpeningStep::CheckingIndexFiles);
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
    notes.extend(accounts.iter().map(|(number, _)| notes::length(DAMAGED, *number, Some(UNREAD))));
    let accounts = recount(shared, &accounts, &progress)?;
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

/// Recomputes the accounts of these files from the remaining entries. Recovery adds their holes later.
fn recount(
    shared: &Arc<Shared>,
    files: &[(u32, SegmentUsage)],
    progress: &dyn Fn(),
) -> Result<BTreeMap<u32, SegmentUsage>> {
    let mut accounts =
        BTreeMap::from_iter(files.iter().map(|(number, _)| (*number, SegmentUsage::default())));
    for mut listing in Listing::including(shared, files) {
        while let Some(entries) = listing.next_batch()? {
            progress();
            for entry in entries {
                accounts.entry(entry.record.at.segment).and_modify(|account| account.credit(&entry));
            }
        }
    }
    Ok(accounts)
}
