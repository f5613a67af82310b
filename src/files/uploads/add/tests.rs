//! Spreading blocks over holders that are slow, full or gone.

use super::fanout::{AckPolicy, BlockFanout, Board, Holder, SpareHolder};
use super::fanout::{BATCHES_AHEAD, BATCH_BYTES};
use super::holder::{store_all, GcGuard, HolderGuard};
use super::*;
use libp2p::PeerId;
use pinfold_base::error::Kind;
use pinfold_base::runtime::block_on;
use pinfold_ipfs::scripted::ScriptedNode;
use pinfold_ipfs::unixfs::{hash, BlockSink as _};
use pinfold_ipfs::Block;

fn block(n: u32, size: usize) -> Block {
    let mut data = vec![0; size];
    data[..4].copy_from_slice(&n.to_le_bytes());
    Block::new(hash::cid_of(1, hash::RAW, &data), data.into())
}

fn fanout(holders: Vec<Holder>) -> BlockFanout {
    BlockFanout::new(AckPolicy { wanted: holders.len(), ..AckPolicy::default() }, holders, Vec::new())
}

/// A board on a machine of its own.
fn board() -> Board {
    let machine = pinfold_base::random::id().expect("an id");
    Board {
        peer: PeerId::random(),
        domain: pinfold_allocator::domain::FailureDomain { zone: 0, machine },
        is_drained: false,
    }
}

fn stores_on(board: Board, node: &ScriptedNode) -> Holder {
    let (node, turn) = (node.clone(), pinfold_peer::pins::UploadLock::default());
    let hold =
        GcGuard::Turn(turn.hold_collections().expect("nobody collects"), pinfold_ipfs::UploadSite::default());
    Holder::start(board, |incoming, accept| async move {
        let _ = accept.try_send(());
        store_all(&node, &hold, incoming).await?;
        Ok(HolderGuard::Here(Some(hold)))
    })
}

fn stores(node: &ScriptedNode) -> Holder {
    stores_on(board(), node)
}

/// A holder that fails after some batches; with `None`, only when everything was sent.
fn fails(after: Option<usize>) -> Holder {
    Holder::start(board(), |incoming, accept| async move {
        let _ = accept.try_send(());
        for _ in 0..after.unwrap_or(usize::MAX) {
            if incoming.recv().await.is_err() {
                break;
            }
        }
        Err(Error::unavailable("the holder is gone"))
    })
}

/// A holder that never stores anything, whether or not it accepts the upload.
fn hangs(board: Board, accepts: bool) -> Holder {
    Holder::start(board, |_incoming, accept| async move {
        let _open = (_incoming, accepts.then(|| accept.try_send(())));
        std::future::pending().await
    })
}

async fn put(fanout: &mut BlockFanout, blocks: u32) -> Result<()> {
    for n in 0..blocks {
        fanout.put(block(n, BATCH_BYTES / 4)).await?;
    }
    Ok(())
}

#[test]
fn every_holder_gets_every_block_of_what_is_not_pinned() {
    let nodes = [ScriptedNode::default(), ScriptedNode::default(), ScriptedNode::default()];
    block_on(async {
        let needs = AckPolicy { wanted: 3, all: true, ..AckPolicy::default() };
        let mut fanout = BlockFanout::new(needs, nodes.iter().map(stores).collect(), Vec::new());
        put(&mut fanout, 21).await.expect("put");
        fanout.finish().await.expect("finish");
    });
    for node in nodes {
        assert_eq!(node.script().blocks.len(), 21, "the last batch, which is not full, too");
    }
}

#[test]
fn a_holder_that_fails_is_left_behind() {
    for after in [Some(0), Some(2), None] {
        let node = ScriptedNode::default();
        block_on(async {
            let mut fanout = fanout(vec![fails(after), stores(&node)]);
            put(&mut fanout, 40).await.expect("put");
            let stored = fanout.finish().await.expect("one holder is enough");
            assert_eq!(stored.shortfall, Some(Shortfall { boards: 1, wanted: 2 }));
        });
        assert_eq!(node.script().blocks.len(), 40, "{after:?}");
    }
}

#[test]
fn an_add_that_nobody_stored_fails_with_the_reason() {
    let node = ScriptedNode::default();
    node.script().full = true;
    let all_fail: [Vec<Holder>; 3] =
        [vec![fails(Some(1)), fails(Some(0))], vec![fails(None)], vec![stores(&node), stores(&node)]];
    for (holders, kind) in all_fail.into_iter().zip([Kind::Unavailable, Kind::Unavailable, Kind::Full]) {
        let error = block_on(async {
            let mut fanout = fanout(holders);
            put(&mut fanout, 40).await?;
            fanout.finish().await.map(drop)
        });
        let error = error.expect_err("nobody has it");
        assert_eq!(error.kind(), kind, "{error}");
        assert!(error.message().contains("failed to put block on all destinations"), "{error}");
    }
    // An upload smaller than a batch is sent only by `finish`.
    let error = block_on(async {
        let mut fanout = fanout(vec![stores(&node)]);
        put(&mut fanout, 1).await?;
        fanout.finish().await.map(drop)
    });
    assert_eq!(error.expect_err("nobody has it").kind(), Kind::Full);
}

#[test]
fn a_slow_holder_holds_the_upload_back_if_it_is_the_second_machine() {
    let (node, home) = (ScriptedNode::default(), board());
    for duplicate_ids in [0, 1] {
        let duplicate_ids =
            (0..duplicate_ids).map(|_| stores_on(Board { peer: PeerId::random(), ..home }, &node));
        let mut fanout =
            fanout(duplicate_ids.chain([hangs(board(), true), stores_on(home, &node)]).collect());
        let mut sent = 0;
        let stuck = runtime::timeout(Duration::from_millis(300), "the slow holder", async {
            for n in 0..1_000 {
                fanout.put(block(n, BATCH_BYTES / 4)).await?;
                sent = n + 1;
            }
            Ok(())
        });
        assert_eq!(block_on(stuck).expect_err("it must wait").kind(), Kind::Timeout);
        assert!((sent as usize) < 4 * (BATCHES_AHEAD + 2), "{sent} blocks were taken in");
    }
}

#[test]
fn a_third_holder_is_not_waited_for_and_is_no_shortfall() {
    for blocks in [1, 40] {
        let nodes = [ScriptedNode::default(), ScriptedNode::default()];
        let stored = block_on(runtime::timeout(STORE_TIMEOUT / 2, "the upload", async {
            let mut fanout = fanout(nodes.iter().map(stores).chain([hangs(board(), true)]).collect());
            put(&mut fanout, blocks).await?;
            fanout.finish().await
        }));
        assert_eq!(stored.expect("two boards have it").shortfall, None);
        nodes.iter().for_each(|node| assert_eq!(node.script().blocks.len(), blocks as usize));
    }
}

#[test]
fn a_holder_that_does_not_answer_is_replaced() {
    let (nodes, [first, silent, spare]) =
        ([ScriptedNode::default(), ScriptedNode::default()], [board(), board(), board()]);
    let second = nodes[1].clone();
    let stored = block_on(async {
        let holders = vec![stores_on(first, &nodes[0]), hangs(silent, false)];
        let spares: Vec<SpareHolder> = vec![Box::new(move || stores_on(spare, &second))];
        let mut fanout = BlockFanout::new(AckPolicy { wanted: 2, ..AckPolicy::default() }, holders, spares);
        put(&mut fanout, 5).await.expect("put");
        fanout.finish().await.expect("finish")
    });
    let mut allocations = vec![first.peer, silent.peer];
    stored.correct(&mut allocations);
    assert_eq!((allocations, stored.shortfall), (vec![first.peer, spare.peer], None));
    assert_eq!(nodes[1].script().blocks.len(), 5);
}

#[test]
fn a_minimum_is_met_or_the_upload_fails() {
    let node = ScriptedNode::default();
    let upload = |holders| {
        block_on(async {
            let mut fanout = BlockFanout::new(
                AckPolicy { wanted: 3, min: 3, ..AckPolicy::default() },
                holders,
                Vec::new(),
            );
            put(&mut fanout, 1).await?;
            fanout.finish().await.map(|stored| stored.kept.len())
        })
    };
    assert_eq!(upload(vec![stores(&node), stores(&node), stores(&node)]), Ok(3));
    assert_eq!(upload(vec![stores(&node), stores(&node), fails(None)]).expect_err("two").kind(), Kind::Full);
}

#[test]
fn a_run_of_equal_blocks_is_sent_once() {
    let (count, counted) = async_channel::bounded(1);
    let holder = Holder::start(board(), |incoming, accept| async move {
        let _ = accept.try_send(());
        let _ = count.try_send(incoming.recv().await.map(|batch| batch.len()));
        Ok(HolderGuard::Here(None))
    });
    block_on(async {
        let mut fanout = fanout(vec![holder]);
        for n in [7, 7, 7, 8, 7, 8, 9, 7] {
            fanout.put(block(n, 100)).await.expect("put");
        }
        fanout.finish().await.expect("finish");
    });
    assert_eq!(counted.try_recv(), Ok(Ok(4)), "7, 8, 9, and 7 again");
}
