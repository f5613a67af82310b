//! The pipelines of an import, of a holder's upload and of a fetch.

use super::*;
use crate::stage_delays::{receive, DELAYS, HISTORY, MARKER};
use crate::unixfs::hash::HASHING_THREADS;
use crate::UploadWriter;
use futures::future::join;
use futures::stream;
use std::future::Future;
use std::time::Instant;

const BLOCK_SIZE: usize = 256 << 10;
const BLOCKS: u32 = 128;
/// Blocks in a batch, as the cluster sends them.
const BATCH: usize = 8;

fn open_node() -> (tempfile::TempDir, EmbeddedNode) {
    let folder = tempfile::tempdir().unwrap();
    let mut config = EmbeddedConfig::new(folder.path(), libp2p::identity::Keypair::generate_ed25519());
    config.listen = vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()];
    config.keys = Some([7; 32]).into();
    (folder, block_on(EmbeddedNode::open(config)).unwrap())
}

fn raw_block(fill: u8, size: usize) -> Block {
    let data = vec![fill; size];
    Block::new(cid_of(1, RAW, &data), data.into())
}

#[test]
fn an_upload_is_flushed_by_its_end_and_not_after_every_batch() {
    let (_folder, node) = open_node();
    block_on(async {
        let (lease, block) = (node.lease().await.unwrap(), raw_block(1, BLOCK_SIZE));
        let mut writer = UploadWriter::new(&node, lease.as_ref());
        writer.write(vec![block.clone()]).await.unwrap();
        // A pin has a receipt for as long as blocks before it are unflushed.
        node.node.pins.set(&block.cid, Some(PinMode::Direct)).await.unwrap();
        // An idle store flushes by itself after some seconds.
        testkit::assert_in_time!(node.receipt(&block.cid).is_some());
        assert_eq!(writer.finish().await, Ok(1));
        assert!(node.receipt(&block.cid).is_none());
    });
}

#[test]
fn nothing_is_stored_from_a_damaged_batch_onwards() {
    let (_folder, node) = open_node();
    for (size, damaged) in (5..10).flat_map(|n| [(10, n), (BLOCK_SIZE, n)]) {
        let mut blocks = Vec::from_iter((0..15).map(|fill| raw_block(fill, size)));
        blocks[damaged].data = blocks[0].data.clone();
        let lease = block_on(node.lease()).unwrap();
        let batches = stream::iter(blocks.chunks(5).map(|batch| Ok(batch.to_vec()))).boxed();
        let error = block_on(UploadWriter::new(&node, lease.as_ref()).write_all(batches)).unwrap_err();
        assert_eq!(error.kind(), Kind::Corrupt);
        for (n, block) in blocks.iter().enumerate() {
            assert_eq!(
                node.node.store.size(&block.cid).unwrap().is_some(),
                n < 5,
                "block {n} of {size} bytes"
            );
        }
    }
}

fn assert_stages_overlap<T>(what: &str, transfer: impl Future<Output = T>) -> T {
    HISTORY.lock().clear();
    let began = Instant::now();
    let result = block_on(transfer);
    let (sum, slowest) = (DELAYS.iter().sum::<Duration>() * BLOCKS, DELAYS[0] * BLOCKS);
    println!(
        "{what}: {:.1?}; the stages in turn would take {sum:.1?}, and the slowest takes {slowest:.1?}",
        began.elapsed()
    );
    let is_full = |[receiving, hashing, writing]: &[isize; 3]| {
        *receiving > 0 && *hashing >= HASHING_THREADS as isize && *writing > 0
    };
    assert!(HISTORY.lock().iter().any(is_full), "{what}: the stages never ran all at once");
    result
}

#[async_trait]
impl BlockSink for async_channel::Sender<Block> {
    async fn put(&mut self, block: Block) -> Result<()> {
        self.send(block).await.unwrap();
        Ok(())
    }
}

/// Imports one file that is delayed at every stage. Returns its root, and its batches as a holder receives
/// them.
async fn import(node: &EmbeddedNode) -> (Cid, Vec<Vec<Block>>) {
    let (mut sink, blocks) = async_channel::bounded(3 * BATCH);
    let importing = async move {
        let options = ImportOptions { chunker: Chunker::Size(BLOCK_SIZE), ..ImportOptions::v1() };
        let mut importer = FileImporter::new(options, Attributes::default());
        for n in 0..BLOCKS {
            let mut chunk = MARKER.to_vec();
            chunk.resize(BLOCK_SIZE, n as u8);
            receive(&chunk).await;
            importer.push(&chunk, &mut sink).await.unwrap();
        }
        importer.finish(&mut sink).await.unwrap().cid
    };
    let writing = async {
        let (lease, mut sent) = (node.lease().await.unwrap(), Vec::new());
        let (mut writer, mut batches) =
            (UploadWriter::new(node, lease.as_ref()), blocks.chunks(BATCH).boxed());
        while let Some(batch) = batches.next().await {
            sent.push(batch.iter().map(|block| Block::new(block.cid, block.data.clone())).collect());
            writer.write(batch).await.unwrap();
        }
        writer.finish().await.unwrap();
        sent
    };
    join(importing, writing).await
}

#[test]
#[ignore = "slow: it delays every block"]
fn receiving_hashing_and_writing_overlap() {
    let [(_a, importer), (_b, holder), (_c, fetcher)] = [open_node(), open_node(), open_node()];
    let (root, batches) = assert_stages_overlap("import", import(&importer));

    assert_stages_overlap("holder", async {
        let receive = |batch: Vec<Block>| async {
            for block in &batch {
                receive(&block.data).await;
            }
            Ok(batch)
        };
        let lease = holder.lease().await.unwrap();
        let mut writer = UploadWriter::new(&holder, lease.as_ref());
        writer.write_all(stream::iter(batches).then(receive).boxed()).await.unwrap();
        assert_eq!(writer.finish().await, Ok(u64::from(BLOCKS) + 1));
    });

    let providers = block_on(holder.id()).unwrap().addresses;
    let task = PinTask { providers, ..PinTask::new(root, PinMode::Recursive) };
    assert_stages_overlap("fetch", fetcher.pin(task, quiet())).unwrap();
}
