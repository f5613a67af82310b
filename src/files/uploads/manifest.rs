//! Lists a folder's contents, so that a merge can skip unchanged files.

use crate::Files;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::spill::FingerprintSet;
use pinfold_ipfs::unixfs::ImportSettings;
use pinfold_peer::pins::options::PinOptions;
use pinfold_state::tree::{Claim, Entry, EntryKind, EntrySetting, Lookup as _, Node, NodePath, Op, OpBatch};
use pinfold_state::Command;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

/// How long a manifest waits for the holders of content that has only just been uploaded, and how often it
/// asks.
const COPY_WAIT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Reading all pins in order costs about as much as looking up one in this many.
const PINS_PER_PAGE: u64 = 32;

/// The pins that are known to have a copy.
#[derive(Default)]
struct StoredPins {
    known: FingerprintSet,
    lookups: u64,
    has_all: bool,
}

/// The first line of a manifest.
#[derive(Serialize, Deserialize)]
pub struct ManifestHead {
    /// Tells the folder from one that takes its name later. Boards before 0.32 give none.
    #[serde(default)]
    pub id: Option<String>,
    /// Set only while the folder is unchanged since it was added.
    pub cid: Option<String>,
    /// Whether an unpin could remove the folder. Merging different content into it makes it ordinary.
    pub added: bool,
    /// The import settings of the board's IPFS node.
    pub import: ImportSettings,
    /// The boards that an upload would go to.
    pub allocations: Vec<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct ManifestEntry {
    /// Relative to the manifest's folder.
    pub path: String,
    /// Empty for a folder.
    pub cid: String,
    /// Only a regular file has one.
    pub size: Option<u64>,
    pub dag_size: u64,
    /// Nanoseconds since 1970.
    pub modified: i64,
    pub mode: Option<u32>,
}

fn is_added(entry: &Entry) -> bool {
    entry.own_pin().is_some() && entry.terms.claim != Claim::Ordinary
}

fn listed((path, node): (String, Node)) -> ManifestEntry {
    let content = node.content.filter(|_| !node.is_folder());
    ManifestEntry {
        path,
        cid: content.map(|content| content.cid.0.to_string()).unwrap_or_default(),
        size: (node.body == EntryKind::File).then_some(node.size),
        dag_size: content.map_or(0, |content| content.dag_size),
        modified: node.modified,
        mode: node.mode,
    }
}

impl Files {
    /// Omits entries that must be uploaded even if unchanged: files without a copy, and added entries, which
    /// the upload makes ordinary.
    #[boxed]
    pub async fn manifest(
        &self,
        folder: &NodePath,
    ) -> Result<(ManifestHead, BoxStream<'static, Result<Vec<ManifestEntry>>>)> {
        self.check_write(folder)?;
        if !folder.node.is_folder() {
            return Err(Error::invalid(format!("{:?} is a file: name a folder", folder.path())));
        }
        let copies = self.copies(folder);
        let options =
            PinOptions { replication_min: copies.0, replication_max: copies.1, ..PinOptions::default() };
        let head = ManifestHead {
            id: Some(folder.node.id.to_string()),
            cid: folder
                .node
                .cid()
                .filter(|_| !folder.above.iter().any(|above| is_added(above)))
                .map(|cid| cid.to_string()),
            added: folder.nodes().any(|node| is_added(node)),
            import: self.service.import_settings().await,
            allocations: self
                .service
                .holders(&options, false)
                .await?
                .0
                .iter()
                .map(ToString::to_string)
                .collect(),
        };
        let until = Instant::now() + COPY_WAIT;
        let batches = self.walk(&folder.node).try_chunks(Command::MAX_BATCH).map_err(|failed| failed.1);
        let entries = stream::try_unfold(
            (self.clone(), batches, StoredPins::default()),
            move |(files, mut batches, mut pins)| async move {
                let Some(mut batch) = batches.try_next().await? else { return Ok(None) };
                let stored = files.keepers_with_copy(&batch, &mut pins, until).await?;
                let has_copy = |node: &Node| node.keeper.is_some_and(|keeper| stored.contains(&keeper.0));
                batch.retain(|(_, node)| !is_added(node) && (node.is_folder() || has_copy(node)));
                Ok(Some((batch.into_iter().map(listed).collect(), (files, batches, pins))))
            },
        );
        Ok((head, entries.boxed()))
    }

    async fn read_stored_pins(&self, seen: &mut StoredPins) -> Result<()> {
        let mut pages = self.service.pins.pins_with_copies(&[], |pin| Some(pin.cid)).await?;
        while let Some(page) = pages.try_next().await? {
            for (cid, copies) in page {
                if copies.there > 0 {
                    seen.known.insert(cid).await?;
                }
            }
        }
        seen.has_all = true;
        Ok(())
    }

    /// The pins of these files that some board holds completely.
    async fn keepers_with_copy(
        &self,
        nodes: &[(String, Node)],
        seen: &mut StoredPins,
        until: Instant,
    ) -> Result<HashSet<Cid>> {
        let files = nodes.iter().filter(|(_, node)| !node.is_folder());
        let mut open: HashMap<Cid, &Node> =
            files.filter_map(|(_, node)| Some((node.keeper?.0, node))).collect();
        if !seen.has_all
            && seen.lookups > (self.service.local.count() / PINS_PER_PAGE).max(Command::MAX_BATCH as u64)
        {
            self.read_stored_pins(seen).await?;
        }
        let mut stored = HashSet::new();
        for keeper in open.keys() {
            stored.extend(seen.known.contains(self.tree.bundle(keeper)?.pin.0)?.then_some(*keeper));
        }
        seen.lookups += (open.len() - stored.len()) as u64;
        loop {
            let (mut keepers, mut pins) = (Vec::new(), Vec::new());
            for (keeper, node) in open.iter().filter(|(keeper, _)| !stored.contains(keeper)) {
                if let Some(pin) = self.keeper_of(node)? {
                    keepers.push(*keeper);
                    pins.push(pin);
                }
            }
            for ((keeper, pin), summary) in keepers.into_iter().zip(&pins).zip(self.summaries_of(&pins).await)
            {
                if summary.copies > 0 {
                    stored.insert(keeper);
                    seen.known.insert(pin.cid).await?;
                }
            }
            open.retain(|keeper, _| !stored.contains(keeper));
            if open.is_empty() || Instant::now() >= until {
                return Ok(stored);
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
    }

    /// Sets the times and modes of files below a folder, which must still have these CIDs.
    #[boxed]
    pub async fn touch(&self, folder: &TreePath, entries: Vec<ManifestEntry>) -> Result<()> {
        let mut batch = OpBatch::default();
        for entry in entries {
            let file = self.get(&TreePath::parse(&format!("{folder}/{}", entry.path))?)?;
            self.check_write(&file)?;
            if file.node.cid().is_none_or(|cid| cid.to_string() != entry.cid) {
                return Err(Error::conflict(format!(
                    "{:?} has just been replaced by someone else: repeat the command",
                    file.path()
                )));
            }
            let settings = [EntrySetting::Modified(entry.modified)]
                .into_iter()
                .chain(entry.mode.map(|mode| EntrySetting::Mode(mode & 0o7777)));
            self.push(&mut batch, settings.map(|setting| Op::Set(file.node.id, setting)).collect()).await?;
        }
        self.commit(batch.take()).await
    }
}
