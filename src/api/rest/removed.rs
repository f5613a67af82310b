//! Undoing changes: Removed, rewinding a folder, and importing the tree of a backup.

use super::backup::restore_id;
use super::content::kind_name;
use super::editing::placement;
use super::{answer, no_content, switch, Rest, RestCall};
use crate::http::{memory, Body, Response};
use crate::serving::entries::kind;
use bytes::Bytes;
use futures::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use pinfold_base::budget::MAX_RESERVATION;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::input::pins::{ListEntry, PinListReader};
use pinfold_base::input::search::NameSearch;
use pinfold_base::runtime;
use pinfold_base::types::{RemovedFile, RemovedPage};
use pinfold_cluster::Principal;
use pinfold_files::{ChangeKind, Files, RemovedItem, SavedContent, SavedEntry, TreeRules};
use pinfold_state::tree::transfer::records_in;
use pinfold_state::tree::REMOVED;
use pinfold_state::{transfer, Pin};
use std::collections::VecDeque;

/// Most entries that the answer to an import names.
const MAX_FAILURES: usize = 20;
/// Results of a listing by default, and at most.
const LIMITS: [usize; 2] = [100, 10_000];
/// Bytes of memory for a result and its JSON.
const LISTED_ITEM: usize = 768;
/// An entry in the plan of a rewind.
const REWOUND_ENTRY: usize = 1 << 10;

fn id(text: &str) -> Result<u64> {
    u64::from_str_radix(text, 16)
        .map_err(|_| Error::invalid(format!("{text:?} is not the id of something removed")))
}

/// Adds the actions that the caller may take on each item. Does blocking I/O.
fn with_actions(files: &Files, mut page: RemovedPage) -> Result<RemovedPage> {
    for item in &mut page.results {
        item.can = Some(files.actions(id(&item.id)?)?);
    }
    Ok(page)
}

impl Rest {
    pub(super) async fn removed(&self, call: &RestCall) -> Result<Response> {
        let (files, limit) =
            (self.files(call), call.query.number("limit")?.unwrap_or(LIMITS[0]).min(LIMITS[1]));
        self.cluster.local().consensus().check_version(pinfold_state::version::FILES)?;
        call.memory.reserve(memory::DOWNLOAD + limit * LISTED_ITEM).await?;
        let search = NameSearch::new(call.query.get("search").unwrap_or_default());
        let mut all = match call.query.get("in") {
            Some(folder) => files.removed_in(id(folder)?)?,
            None => files.search_removed(search),
        };
        let (mut page, mut newest) = (RemovedPage::default(), VecDeque::new());
        let names = Principal::actor_names(&*self.cluster.local().accounts().roster()?);
        while let Some(RemovedItem { origin, node, until, is_unpinned, remnant }) = all.try_next().await? {
            page.count += 1;
            page.size = page.size.saturating_add(if is_unpinned { 0 } else { node.size });
            // Only top-level items record who removed them; inside a removed folder, `placed` is still the
            // writer.
            let remover =
                node.terms.placed.filter(|_| node.folder == REMOVED).and_then(|by| names.get(&by.actor));
            let item = RemovedFile {
                id: format!("{:016x}", node.id),
                kind: kind_name(kind(&node)).into(),
                size: node.size,
                removed: Timestamp::from_unix_nanos(origin.at),
                until,
                replaced: origin.replaced,
                unpinned: is_unpinned,
                moved: remnant.is_some(),
                by: remnant.map_or_else(|| remover.cloned(), |remnant| remnant.mover.shown()),
                path: origin.path,
                can: None,
            };
            // A folder's entries stay in name order; otherwise the newest come first.
            if call.query.get("in").is_some() {
                newest.push_back(item);
            } else {
                newest.push_front(item);
            }
            newest.truncate(limit);
        }
        page.results = newest.into();
        if switch(call, "can")? {
            page = runtime::unblock(move || with_actions(&files, page)).await?;
        }
        answer(&page)
    }

    pub(super) async fn restore_removed(&self, call: &RestCall) -> Result<Response> {
        let files = self.editing(call).await?;
        let placed = files.restore(id(call.word(1))?).await?;
        let mut restored = placement(&placed);
        // A failed read must not hide that the entry is back.
        if runtime::unblock(move || files.is_shared(&placed.path)).await == Ok(true) {
            restored["shared"] = true.into();
        }
        answer(&restored)
    }

    pub(super) async fn forget_removed(&self, call: &RestCall) -> Result<Response> {
        self.editing(call).await?.forget(Some(id(call.word(1))?)).await.map(|()| no_content())
    }

    pub(super) async fn rewind(&self, call: &RestCall) -> Result<Response> {
        let to = Timestamp::parse(call.query.get("to").unwrap_or_default()).context("to")?;
        let files = self.editing(call).await?;
        let folder = files.get(&call.tree_path()?)?;
        let entries = files.rewind_size(&folder, to, MAX_RESERVATION / REWOUND_ENTRY).await;
        call.memory.reserve(memory::times(entries, REWOUND_ENTRY)).await?;
        answer(&files.rewind(&folder, to, switch(call, "dry-run")?).await?)
    }

    pub(super) async fn import_tree(&self, call: RestCall) -> Result<Response> {
        let files = self.editing(&call).await?;
        if switch(&call, "convert")? {
            files.check_unrestricted().await?;
            let has_only_versions = switch(&call, "versions")?;
            let pins = objects(call.body).try_filter_map(|object| async move {
                transfer::read_object(None, &object)?.map(|json| Pin::from_json(&json)).transpose()
            });
            let restored = if has_only_versions {
                files.convert_versions(pins.boxed()).await?
            } else {
                files.convert_list(pins.boxed()).await?
            };
            return answer(&serde_json::json!({ "restored": restored, "skipped": 0 }));
        }
        let rules = TreeRules {
            unmark: switch(&call, "unmark")?,
            is_list: true,
            import: restore_id(&call)?,
            publishes: switch(&call, "public")?,
            ..TreeRules::default()
        };
        let entries = list_entries(call.body).map(|entry| {
            let saved = |record| Ok(SavedEntry { record, content: SavedContent::Absent, is_ancestor: false });
            let records = match entry? {
                ListEntry::Object { bytes, .. } => records_in(&bytes)?,
                ListEntry::Bad { line, .. } => {
                    return Err(Error::corrupt(format!("line {line} is damaged: use another list")))
                }
                _ => Vec::new(),
            };
            Ok(stream::iter(records).map(saved))
        });
        let import = rules.import;
        let report = files.import(rules.into(), entries.try_flatten().boxed()).await;
        if let Some(id) = import.filter(|_| report.is_err()) {
            files.forget_empty_restore(id).await;
        }
        let report = report?;
        let failures = Vec::from_iter(
            report.changes.iter().filter(|change| change.kind == ChangeKind::Failed).take(MAX_FAILURES),
        );
        answer(&serde_json::json!({
            "restored": report.restored,
            "skipped": report.failed,
            "failures": failures,
            "released": report.released,
            "unfinished": report.is_unfinished,
        }))
    }
}

/// The JSON objects of a list of pins.
pub(super) fn objects(body: Body) -> impl Stream<Item = Result<Bytes>> {
    list_entries(body).try_filter_map(|entry| {
        std::future::ready(Ok(if let ListEntry::Object { bytes, .. } = entry { Some(bytes) } else { None }))
    })
}

fn list_entries(body: Body) -> impl Stream<Item = Result<ListEntry>> {
    let mut list = PinListReader::default();
    let pieces = body.map_ok(Some).chain(stream::iter([Ok(None)]));
    let entries = pieces.map(move |piece| {
        match piece? {
            Some(piece) => list.push(piece)?,
            None => list.end()?,
        }
        let entries = std::iter::from_fn(|| list.next_entry()).map(|entry| match entry {
            ListEntry::Bad { line, why, fatal: true } => Err(Error::invalid(format!(
                "the list cannot be read from line {line} on ({why}): use another list"
            ))),
            entry => Ok(entry),
        });
        Ok::<_, Error>(stream::iter(Vec::from_iter(entries)))
    });
    entries.try_flatten()
}
