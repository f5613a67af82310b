//! Resolves the paths in a list to CIDs.
//!
//! A line whose root does not answer promptly is set aside until the other lines are done. Then each such root
//! is waited for once.

use super::Batches;
use crate::Files;
use cid::Cid;
use futures::{stream, FutureExt as _, Stream, StreamExt as _};
use parking_lot::Mutex;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::content::{ContentPath, ContentRoot};
use pinfold_base::input::pins::ListEntry;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::PUBLIC_KEY;
use pinfold_peer::pins::options::PinOptions;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::future::Future;
use std::time::Duration;

/// Paths that are resolved concurrently.
const LOOKUPS: usize = 64;
/// Further paths that are tried before a root counts as dead.
const SAMPLES: usize = 8;
const PROMPT: Duration = Duration::from_secs(2);
/// A public lookup first waits for the boards.
const PROMPT_IN_PUBLIC: Duration = Duration::from_secs(8);
/// With this many bytes of lines set aside, the rest of the list waits for them.
const MAX_SET_ASIDE: usize = 12 << 20;
/// Most roots whose timeouts are remembered.
const MAX_SLOW_ROOTS: usize = 10_000;

/// The batches of a list, without paths.
pub(super) struct ResolvedBatches<S> {
    /// `None` at the end of the list.
    input: Option<Batches<S>>,
    resolver: PathResolver,
    /// What is left of earlier batches, in their order.
    set_aside: VecDeque<Vec<ListEntry>>,
    set_aside_bytes: usize,
    last_read: u64,
    /// Lines that were refused only because nobody has their content.
    pub(super) unavailable: u64,
}

struct PathResolver {
    files: Files,
    /// Whether lookups may use the public network.
    is_public: bool,
    roots: Mutex<HashMap<ContentRoot, RootState>>,
}

#[derive(Clone)]
enum RootState {
    Slow,
    /// It was slow, but has answered since.
    Alive,
    /// Some of its paths lead through blocks that nobody has.
    Incomplete,
    Dead(Error),
}

fn path_in(entry: &ListEntry) -> Option<&ContentPath> {
    let ListEntry::Pin { pin, .. } = entry else { return None };
    Some(&pin.what).filter(|path| path.root_cid().is_none() || !path.names.is_empty())
}

fn size_of_all(entries: &[ListEntry]) -> usize {
    let on_heap = |entry: &ListEntry| match entry {
        ListEntry::Pin { pin, .. } => {
            let path: usize = pin.what.names.iter().map(|name| size_of_val(name) + name.len()).sum();
            path + pin.name.as_ref().map_or(0, String::len)
        }
        _ => 0,
    };
    size_of_val(entries) + entries.iter().map(on_heap).sum::<usize>()
}

fn with_target(entry: ListEntry, found: Result<Cid>) -> ListEntry {
    match (entry, found) {
        (ListEntry::Pin { line, mut pin }, Ok(cid)) => {
            pin.what = cid.into();
            ListEntry::Pin { line, pin }
        }
        (entry, Err(error)) => {
            ListEntry::Bad { line: entry.line(), why: error.message().to_owned(), fatal: false }
        }
        (entry, Ok(_)) => entry,
    }
}

/// Keeps the order of the lines, without letting a slow one hold up the lookups behind it.
async fn resolve_all<F: Future<Output = ListEntry>>(
    batch: Vec<ListEntry>,
    resolve: impl Fn(ListEntry) -> F,
) -> Vec<ListEntry> {
    let lookups =
        stream::iter(batch).enumerate().map(|(place, entry)| resolve(entry).map(move |entry| (place, entry)));
    lookups.buffer_unordered(LOOKUPS).collect::<BTreeMap<_, _>>().await.into_values().collect()
}

fn has_timed_out(found: &Result<Cid>) -> bool {
    found.as_ref().is_err_and(|error| error.kind() == Kind::Timeout)
}

impl<S: Stream<Item = Result<ListEntry>> + Unpin> ResolvedBatches<S> {
    pub(super) fn new(entries: S, files: &Files, is_public: bool) -> Self {
        let resolver = PathResolver { files: files.clone(), is_public, roots: Mutex::default() };
        ResolvedBatches {
            input: Some(Batches::of(entries)),
            resolver,
            set_aside: VecDeque::new(),
            set_aside_bytes: 0,
            last_read: 0,
            unavailable: 0,
        }
    }

    /// The line up to which everything has been returned.
    pub(super) fn returned_up_to(&self) -> u64 {
        self.set_aside.iter().flatten().next().map_or(self.last_read, |first| first.line() - 1)
    }

    pub(super) async fn next(&mut self) -> Result<Option<Vec<ListEntry>>> {
        if let Some(input) = self.input.as_mut().filter(|_| self.set_aside_bytes < MAX_SET_ASIDE) {
            if let Some(batch) = input.next().await? {
                self.last_read = batch.last().map_or(self.last_read, ListEntry::line);
                if batch.iter().all(|entry| path_in(entry).is_none()) {
                    return Ok(Some(batch));
                }
                let (slow, done): (Vec<_>, _) = self
                    .resolver
                    .resolve_prompt(batch)
                    .await
                    .into_iter()
                    .partition(|entry| path_in(entry).is_some());
                self.set_aside_bytes += size_of_all(&slow);
                self.set_aside.extend((!slow.is_empty()).then_some(slow));
                return Ok(Some(done));
            }
            self.input = None;
        }
        self.resolver.wait_for_roots(&self.set_aside).await;
        let Some(slow) = self.set_aside.pop_front() else { return Ok(None) };
        self.set_aside_bytes -= size_of_all(&slow);
        let batch = self.resolver.resolve_slow(slow).await;
        self.unavailable +=
            batch.iter().filter(|entry| matches!(entry, ListEntry::Bad { .. })).count() as u64;
        Ok(Some(batch))
    }
}

impl PathResolver {
    #[boxed]
    async fn look_up(&self, path: &ContentPath) -> Result<Cid> {
        if !self.is_public {
            return self.files.service.network.resolve(path).await;
        }
        let mut options =
            PinOptions { metadata: [(PUBLIC_KEY.into(), "true".into())].into(), ..PinOptions::default() };
        self.files.resolve_for_pin(path.clone(), &mut options).await
    }

    async fn look_up_briefly(&self, path: &ContentPath) -> Result<Cid> {
        runtime::timeout(
            if self.is_public { PROMPT_IN_PUBLIC } else { PROMPT },
            "the folders of this path",
            self.look_up(path),
        )
        .await
    }

    fn state(&self, root: &ContentRoot) -> Option<RootState> {
        self.roots.lock().get(root).cloned()
    }

    fn note(&self, root: &ContentRoot, state: RootState) {
        let mut roots = self.roots.lock();
        if roots.len() < MAX_SLOW_ROOTS || roots.contains_key(root) {
            roots.insert(root.clone(), state);
        }
    }

    /// The lines that take long keep their paths.
    #[boxed]
    async fn resolve_prompt(&self, batch: Vec<ListEntry>) -> Vec<ListEntry> {
        let resolve = |entry: ListEntry| async move {
            let Some(path) = path_in(&entry).filter(|path| self.state(&path.root).is_none()) else {
                return entry;
            };
            let found = self.look_up_briefly(path).await;
            if has_timed_out(&found) {
                self.note(&path.root, RootState::Slow);
                return entry;
            }
            with_target(entry, found)
        };
        resolve_all(batch, resolve).await
    }

    /// Finds out which slow roots are dead, by one wait for each.
    #[boxed]
    async fn wait_for_roots(&self, batches: &VecDeque<Vec<ListEntry>>) {
        let mut by_root = HashMap::<_, Vec<_>>::new();
        for path in batches.iter().flatten().filter_map(path_in) {
            if matches!(self.state(&path.root), Some(RootState::Slow)) {
                by_root.entry(&path.root).or_default().push(path);
            }
        }
        let judge = |(root, paths)| async move { self.note(root, self.judge_root(paths).await) };
        stream::iter(by_root).for_each_concurrent(LOOKUPS, judge).await;
    }

    /// One path proves little: it may lead through the only missing shard of a large folder.
    async fn judge_root(&self, paths: Vec<&ContentPath>) -> RootState {
        let error = match self.look_up(paths[0]).await {
            Err(error) if error.kind() == Kind::Timeout => error,
            _ => return RootState::Alive,
        };
        let samples = Vec::from_iter(
            paths
                .iter()
                .skip(1)
                .step_by(paths.len().div_ceil(SAMPLES))
                .map(|path| self.look_up_briefly(path)),
        );
        let has_root = async {
            let Some(cid) = paths[0].root_cid().filter(|_| paths.len() > 1) else { return false };
            runtime::timeout(PROMPT, "", self.files.service.local.ipfs().get_block(&cid, true)).await.is_ok()
        };
        let (samples, has_root) = futures::join!(futures::future::join_all(samples), has_root);
        if has_root || !samples.iter().all(has_timed_out) {
            RootState::Incomplete
        } else {
            RootState::Dead(error)
        }
    }

    #[boxed]
    async fn resolve_slow(&self, batch: Vec<ListEntry>) -> Vec<ListEntry> {
        let resolve = |entry: ListEntry| async move {
            let Some(path) = path_in(&entry) else { return entry };
            let found = match self.state(&path.root) {
                Some(RootState::Dead(error)) => return with_target(entry, Err(error)),
                Some(RootState::Incomplete) => self.look_up_briefly(path).await,
                _ => self.look_up(path).await,
            };
            if has_timed_out(&found) {
                self.note(&path.root, RootState::Incomplete);
            }
            with_target(entry, found)
        };
        resolve_all(batch, resolve).await
    }
}
