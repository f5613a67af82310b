//! `dag/export` and `dag/import`: DAGs as CAR archives, streaming both ways.
//!
//! An import verifies each block and stores them durably in batches. The cluster then pins the roots, as Kubo
//! would. A root with an incomplete DAG is not pinned, because the cluster would search for the rest forever;
//! its output line says what is missing.

use super::call::{Form, NodeCall};
use super::dag::Slash;
use super::reply::Reply;
use super::upload::Files;
use super::{path, Node};
use crate::rest::add::WarningHeaders;
use crate::serving::walk::BlockWalk;
use bytes::Bytes;
use cid::Cid;
use futures::{stream, StreamExt};
use pinfold_base::error::{Error, Result};
use pinfold_base::types::{PinMode, Shortfall};
use pinfold_files::{BlockGuard, PinView};
use pinfold_ipfs::unixfs::BlockGetter;
use pinfold_ipfs::{car, Block, Ipfs, Lease};
use serde::Serialize;
use std::sync::Arc;

/// Bytes of blocks that are made durable together.
const BATCH_BYTES: usize = 4 << 20;
/// Maximum number of blocks in a batch.
const BATCH_BLOCKS: usize = 1_024;
/// Most roots that one import pins.
pub(in crate::proxy) const MAX_ROOTS: usize = 10_000;

pub(super) async fn export(node: &Node, call: &NodeCall) -> Result<Reply> {
    let blocks = call.memory.counting(node.embedded()?.reader(call.offline));
    let found = path::resolve(&*blocks, &call.args[0]).await?;
    if !found.rest.is_empty() {
        return Err(Error::invalid(format!("cannot export {}: it is incomplete", call.args[0])));
    }
    let root = found.cid;
    // Fetch the root first, so that a missing one yields an error instead of a truncated archive.
    blocks.get(&root).await?;
    let head = stream::iter([Ok(Bytes::from(car::header(&[root])))]);
    let sections = stream::try_unfold(BlockWalk::new(blocks, root), |mut walk| async move {
        match walk.next().await {
            Ok(None) => Ok(None),
            Ok(Some((cid, block))) => {
                let head = Bytes::from(car::section_head(&cid, block.len()));
                Ok(Some((stream::iter([Ok(head), Ok(block)]), walk)))
            }
            Err((cid, error)) => Err(error.context(format!("walk failed: could not load link \"{cid}\""))),
        }
    });
    let sections = futures::TryStreamExt::try_flatten(sections);
    Ok(Reply::Stream(head.chain(sections).boxed(), "application/vnd.ipld.car", None))
}

/// The outcome of pinning a root.
#[derive(Serialize)]
pub(in crate::proxy) struct Root {
    #[serde(rename = "Cid")]
    cid: Slash,
    #[serde(rename = "PinErrorMsg")]
    error: String,
}

#[derive(Serialize)]
pub(in crate::proxy) struct Stats {
    #[serde(rename = "BlockCount")]
    blocks: u64,
    #[serde(rename = "BlockBytesCount")]
    bytes: u64,
}

impl Root {
    pub(in crate::proxy) fn new(root: &Cid, pinned: Result<()>) -> Root {
        let error = pinned.err().map(|e| e.message().to_owned()).unwrap_or_default();
        Root { cid: Slash::of(root), error }
    }
}

/// A line of an import: a root, or the totals at the end.
#[derive(Serialize)]
pub(in crate::proxy) enum Line {
    Root(Root),
    Stats(Stats),
}

/// An import under way: first all archives, then root by root, then the totals.
struct DagImport {
    files: Option<Files>,
    tree: pinfold_files::Files,
    ipfs: Arc<dyn Ipfs>,
    blocks: Arc<dyn BlockGetter>,
    pins: PinView,
    pin: bool,
    totals: bool,
    roots: Vec<Cid>,
    stats: Stats,
    warnings: WarningHeaders,
    /// Protects the imported blocks from garbage collection until they are pinned.
    _lease: Option<Lease>,
}

impl DagImport {
    async fn next(&mut self) -> Result<Option<Line>> {
        if let Some(mut files) = self.files.take() {
            let mut guard = self.tree.block_guard().await?;
            while files.next().await? {
                self.archive(&mut files, &mut guard).await?;
            }
            store(self.ipfs.clone(), guard.finish().await?).await?;
            if !self.pin {
                self.roots.clear();
            }
            // Reversed, so that `pop` yields them in order.
            self.roots.reverse();
        }
        if let Some(root) = self.roots.pop() {
            let pinned = pin(self.blocks.clone(), self.pins.clone(), root).await;
            return Ok(Some(Line::Root(Root::new(&root, pinned.map(|short| self.warnings.note(short))))));
        }
        if !std::mem::take(&mut self.totals) {
            return Ok(None);
        }
        let Stats { blocks, bytes } = self.stats;
        Ok(Some(Line::Stats(Stats { blocks, bytes })))
    }

    async fn archive(&mut self, files: &mut Files, guard: &mut BlockGuard) -> Result<()> {
        let mut stream = files.stream();
        // An empty file is an empty archive, as Kubo has it.
        let Some(first) = stream.next().await.transpose()? else { return Ok(()) };
        let stream = stream::iter([Ok(first)]).chain(stream);
        let reader = car::CarReader::open(stream).await?;
        for root in reader.roots() {
            if !self.roots.contains(root) {
                if self.roots.len() >= MAX_ROOTS {
                    return Err(Error::too_large(format!("an import may have at most {MAX_ROOTS} roots")));
                }
                self.roots.push(*root);
            }
        }
        let mut blocks = reader.into_blocks();
        let (mut batch, mut bytes, mut last) = (Vec::new(), 0, None);
        loop {
            let block = match blocks.next().await.transpose() {
                Ok(block) => block,
                Err(error) => {
                    let after = last.map(|cid: Cid| format!(" after block \"{cid}\"")).unwrap_or_default();
                    return Err(error.context(format!("import failed{after}")));
                }
            };
            let ended = block.is_none();
            if let Some(block) = block {
                self.stats.blocks += 1;
                self.stats.bytes += block.data.len() as u64;
                last = Some(block.cid);
                bytes += block.data.len();
                batch.extend(guard.admit(block).await?);
            }
            if ended || bytes >= BATCH_BYTES || batch.len() >= BATCH_BLOCKS {
                store(self.ipfs.clone(), std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
            if ended {
                return Ok(());
            }
        }
    }
}

async fn store(ipfs: Arc<dyn Ipfs>, batch: Vec<Block>) -> Result<()> {
    if batch.is_empty() {
        return Ok(());
    }
    ipfs.put_blocks(batch).await.map_err(|e| e.context("import failed"))
}

/// Pins a root in the cluster, if all of it is here.
async fn pin(blocks: Arc<dyn BlockGetter>, pins: PinView, root: Cid) -> Result<Option<Shortfall>> {
    let mut walk = BlockWalk::new(blocks, root);
    while walk.next().await.map_err(|(_, error)| error)?.is_some() {}
    pins.pin_local_content(root, PinMode::Recursive).await
}

pub(super) fn import(node: &Node, call: &NodeCall, form: Form) -> Result<Reply> {
    // Part of a DAG cannot be pinned.
    let local_only = call.flag("local-only", false);
    if local_only && call.option("pin-roots").is_some() && call.flag("pin-roots", true) {
        return Err(Error::invalid(
            "--local-only implies --pin-roots=false and cannot be combined with --pin-roots=true; please drop one of them",
        ));
    }
    let (embedded, pin) = (node.embedded()?, !local_only && call.flag("pin-roots", true));
    let import = DagImport {
        files: Some(Files::open(form)?),
        tree: node.tree.clone(),
        ipfs: node.ipfs.clone(),
        blocks: embedded.reader(true),
        pins: node.tree.pins()?,
        pin,
        totals: call.flag("stats", false),
        roots: Vec::new(),
        stats: Stats { blocks: 0, bytes: 0 },
        warnings: node.warnings.clone(),
        _lease: pin.then(|| embedded.lease_all_puts()),
    };
    let lines = stream::try_unfold(import, |mut import| async move {
        Ok::<_, Error>(import.next().await?.map(|line| (line, import)))
    });
    let cids = call.cid_writer()?;
    Ok(Reply::lines(call.text, lines, move |line: &Line| match line {
        Line::Root(root) => {
            let cid = root.cid.cid.parse().map_or_else(|_| root.cid.cid.clone(), |cid| cids.write(&cid));
            match root.error.as_str() {
                "" => format!("Pinned root\t{cid}\tsuccess\n"),
                error => format!("Pinned root\t{cid}\tFAILED: {error}\n"),
            }
        }
        Line::Stats(stats) => format!("Imported {} blocks ({} bytes)\n", stats.blocks, stats.bytes),
    }))
}
