//! The embedded node on a disk whose calls fail: it starts, migrates, reads, scrubs, repairs, takes an upload,
//! collects and compacts. Once the disk works again, with or without a restart, everything acknowledged is
//! readable, nothing intact stays listed as lost, and no report was better than the truth.

use super::calls::{self, FaultMode};
use super::trace::{Child, WORK};
use crate::support::copy_tree;
use crate::support::damage::overwrite;
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use pinfold_base::runtime::{self, block_on};
use pinfold_base::types::PinMode;
use pinfold_base::Result;
use pinfold_ipfs::embedded::blocks::{BlockStore, StoreConfig};
use pinfold_ipfs::embedded::{EmbeddedConfig, EmbeddedNode, Pace};
use pinfold_ipfs::ipld::{self, Value};
use pinfold_ipfs::unixfs::hash::{cid_of, DAG_CBOR, RAW};
use pinfold_ipfs::{Block, Ipfs as _, PinTask, ReleaseGuard, WantedContent, WantedRoot, WantedWhere};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The files that are pinned at the start, one that was only flushed before a crash, and the upload.
const PINNED: [usize; 3] = [0, 1, 2];
const FLUSHED: usize = 3;
const UPLOADED: usize = 4;
/// The first leaf of this one is really damaged.
const ROTTEN: usize = 5;

/// Two leaves, and then their root.
fn file(number: usize) -> Vec<Block> {
    let block = |codec, data: Vec<u8>| Block::new(cid_of(1, codec, &data), Bytes::from(data));
    let mut blocks =
        Vec::from_iter((0..2).map(|leaf| block(RAW, format!("<{number:03} {leaf}>").repeat(700).into())));
    let links = Value::List(blocks.iter().map(|leaf| Value::Link(leaf.cid)).collect());
    blocks.push(block(DAG_CBOR, ipld::encode(DAG_CBOR, &links).expect("encoded")));
    blocks
}

fn root(number: usize) -> Cid {
    file(number)[2].cid
}

/// A cluster that keeps all of those files on this board.
struct KeptFiles;

#[async_trait]
impl WantedContent for KeptFiles {
    async fn wanted(&self) -> Result<(BoxStream<'static, Result<WantedRoot>>, Box<dyn ReleaseGuard>)> {
        let wanted =
            |number| Ok(WantedRoot { cid: root(number), mode: PinMode::Recursive, place: WantedWhere::Here });
        Ok((stream::iter(0..=ROTTEN).map(wanted).boxed(), Box::new(KeptFiles)))
    }
}

#[async_trait]
impl ReleaseGuard for KeptFiles {
    async fn must_stay(&mut self, roots: Vec<WantedRoot>) -> Result<Vec<WantedRoot>> {
        Ok(roots)
    }
}

async fn open(folder: &Path) -> Result<EmbeddedNode> {
    let store = StoreConfig {
        reserve: 0,
        segment_size: 32 << 10,
        read_patience: Duration::ZERO,
        ..StoreConfig::new(folder, None)
    };
    let keys = libp2p::identity::Keypair::ed25519_from_bytes([7; 32]).expect("a key");
    let config =
        EmbeddedConfig { pin_timeout: Duration::from_millis(20), ..EmbeddedConfig::new(folder, keys) };
    let node = EmbeddedNode::open_on(BlockStore::open(store)?, config).await?;
    node.set_wanted_content(Arc::new(KeptFiles));
    // Only a node with a listener searches its pins in the background.
    let (listener, reports) = async_channel::unbounded();
    runtime::spawn(reports.count()).detach();
    node.report_damage_to(listener);
    Ok(node)
}

async fn close(node: EmbeddedNode) {
    node.close().await;
    node.blocks().release().await;
}

async fn pin(node: &EmbeddedNode, number: usize) -> Result<()> {
    node.pin(PinTask::new(root(number), PinMode::Recursive), Arc::new(drop)).await
}

/// Writes to `template` a store as a crash has left it, with garbage between its files.
async fn crashed_store(template: &Path) -> Result<()> {
    let folder = super::search::fast_folder();
    let node = open(folder.path()).await?;
    for (number, garbage) in PINNED.into_iter().chain([ROTTEN]).zip([10..12, 12..13, 13..15, 15..16]) {
        node.put_blocks([number].into_iter().chain(garbage).flat_map(file).collect()).await?;
        pin(&node, number).await?;
    }
    close(node).await;
    let node = open(folder.path()).await?;
    node.put_blocks(file(FLUSHED)).await?;
    copy_tree(folder.path(), template);
    close(node).await;
    overwrite(template, &file(ROTTEN)[0].data);
    Ok(())
}

async fn scrub(node: &EmbeddedNode) -> Result<u64> {
    let mut position = None;
    while let Some((next, _)) = node.scrub_blocks(position, Pace::Full).await? {
        position = Some(next);
    }
    node.find_incomplete(Pace::Full).await
}

/// Goes on after errors, as a peer does, and adds what the node acknowledges.
async fn use_files(node: &EmbeddedNode, acknowledged: &mut Vec<Block>) {
    for block in &*acknowledged {
        assert!(!node.get_block(&block.cid, false).await.is_ok_and(|data| data != block.data), "wrong bytes");
    }
    if node.holds(&root(ROTTEN), PinMode::Recursive) == Ok(true) {
        assert_ne!(scrub(node).await, Ok(0), "the scrub has missed the damage");
    }
    assert_ne!(node.verify(&root(ROTTEN), PinMode::Recursive).await, Ok(true));
    for number in [ROTTEN, UPLOADED] {
        if node.put_blocks(file(number)).await.is_ok() {
            acknowledged.extend(file(number));
            let _ = pin(node, number).await;
        }
    }
    let _ = async { node.gc().await?.try_collect::<Vec<_>>().await }.await;
}

/// Opens the node, and again whenever it asks for that, until it has healed.
async fn heal(mut running: Option<EmbeddedNode>, folder: &Path, acknowledged: &[Block]) -> EmbeddedNode {
    let may_lack = u64::from(acknowledged.iter().all(|block| block.cid != root(ROTTEN)));
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let node = match running.take() {
            Some(node) => node,
            None => open(folder).await.expect("it opens"),
        };
        let unreadable = acknowledged
            .iter()
            .filter(|block| node.blocks().get(&block.cid) != Ok(Some(block.data.clone())))
            .count();
        if node.blocks().fatal_error().is_some() {
            close(node).await;
        } else if unreadable == 0 && node.lost_blocks() <= may_lack {
            return node;
        } else {
            running = Some(node);
        }
        assert!(Instant::now() < deadline, "it has not healed, and cannot read {unreadable} blocks");
        runtime::sleep(Duration::from_millis(10)).await;
    }
}

pub fn child() {
    let Some(child) = Child::here() else { return };
    let has = |word| child.work.split(' ').any(|given| given == word);
    let line = |n| Block::new(cid_of(1, RAW, format!("{n}\n").as_bytes()), Bytes::from(format!("{n}\n")));
    let mut acknowledged = match has("legacy") {
        true => Vec::from_iter((100..300).map(line)),
        false => PINNED.into_iter().chain([FLUSHED]).flat_map(file).collect(),
    };
    block_on(async {
        if has("legacy") {
            // The opening after the migration rewrites the database.
            let config = StoreConfig {
                reserve: 0,
                read_patience: Duration::ZERO,
                ..StoreConfig::new(&child.root, None)
            };
            let _ = async { BlockStore::open(config)?.migrate().await }.await;
        }
        let mut running = open(&child.root).await.ok();
        if let Some(node) = running.as_ref().filter(|_| !has("legacy")) {
            use_files(node, &mut acknowledged).await;
        }
        if let Some(node) = running.take_if(|_| has("restart")) {
            close(node).await;
        }
        child.order("!ok");
        close(heal(running, &child.root, &acknowledged).await).await;
        let node = heal(None, &child.root, &acknowledged).await;
        let incident = node.blocks().incident().expect("readable").unwrap_or_default();
        assert!(!has("brief") || !incident.contains("index was damaged"), "one failure has cost a rebuild");
        // An exit in the middle of a write would cut the trace short.
        close(node).await;
    });
}

fn sweep(template: &Path, kind: &str, stride: usize) {
    calls::sweep(template, stride, |fault| {
        let length =
            if matches!(fault.mode, FaultMode::Once | FaultMode::Misread) { "brief" } else { "long" };
        let ending = ["restart", "continue"][fault.call / stride % 2];
        let output = fault
            .command(&std::env::current_exe().expect("the test executable"))
            .args(["--exact", "child_node_calls", "--ignored", "--nocapture"])
            .env(WORK, format!("{kind} {length} {ending}"))
            .output()
            .expect("it starts");
        assert!(
            output.status.success(),
            "{ending}: {} {}",
            output.status,
            String::from_utf8_lossy(&output.stderr)
        );
    });
}

pub fn after_a_crash(stride: usize) {
    let template = super::search::fast_folder();
    block_on(crashed_store(template.path())).expect("a store");
    sweep(template.path(), "files", stride);
}

pub fn without_an_index(stride: usize) {
    let template = super::search::fast_folder();
    block_on(crashed_store(template.path())).expect("a store");
    std::fs::remove_file(template.path().join("data.mdb")).expect("removed");
    sweep(template.path(), "files", stride);
}

pub fn migration(stride: usize) {
    for bits in ["32", "64"] {
        let template = super::search::fast_folder();
        super::migration::copy_fixture(bits, template.path());
        sweep(template.path(), "legacy", stride);
    }
}
