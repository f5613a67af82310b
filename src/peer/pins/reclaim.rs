//! The collection that the leader asks of a nearly full board before it deletes removed files there.
//!
//! A collection keeps a large disk busy for hours. So the board runs one only if it may have garbage, and at
//! most once per daily scrub window, unless a write needs room.

use super::repos::GC_IDLE;
use super::PinService;
use crate::compat;
use crate::rpc::Handlers;
use futures::StreamExt as _;
use libp2p::PeerId;
use pinfold_base::error::{Kind, Result};
use pinfold_base::runtime::boxed;
use pinfold_net::rpc::{Method, StreamOf};
use std::time::{Duration, Instant};

/// Collects garbage if that is due, and sends one reply: whether the store is now free of garbage. Since
/// 0.19.
const RECLAIM: Method<(), StreamOf<bool>> =
    Method::of_holders("cluster.reclaim", crate::PEER_TIMEOUT).silent_for(GC_IDLE);
/// Even when writes need space, the disk rests this many times as long as the last collection took.
const REST_FACTOR: u32 = 10;

pub(super) struct LastCollection {
    scrub_window: u64,
    /// The log index at the start of the collection, if it succeeded.
    applied: Option<u64>,
    ended: Instant,
    took: Duration,
}

pub(super) fn answers(calls: &Handlers<'_, PinService>) {
    calls.each(&RECLAIM, |service, (), mut out| {
        Box::pin(async move {
            out.set_idle(GC_IDLE);
            let is_clean = service.reclaim_here().await?;
            out.send(&is_clean).await
        })
    });
}

impl PinService {
    /// Has a board collect garbage if a collection is due. Returns false while garbage may be what fills the
    /// board.
    #[boxed]
    pub async fn reclaim(&self, board: PeerId) -> Result<bool> {
        let rpc = &self.local.rpc;
        match async { rpc.each(board, &RECLAIM, &()).await?.next().await }.await {
            Err(error) if RECLAIM.is_unknown(&error) => {
                compat::calls::collect_garbage(rpc, board).await.map(|()| true)
            }
            answer => Ok(answer? == Some(true)),
        }
    }

    async fn reclaim_here(&self) -> Result<bool> {
        let mut last = self.last_reclaim.lock().await;
        self.local.catch_up().await?;
        self.wait_until_none("unpin_queued,unpinning").await?;
        let (node, applied) = (self.local.ipfs.embedded(), Some(self.local.state.applied().index));
        let may_have_garbage = match &node {
            Some(node) => node.may_have_garbage(),
            None => last.as_ref().is_none_or(|last| last.applied != applied),
        };
        if !may_have_garbage {
            return Ok(true);
        }
        let scrub_window = self.placement.scrub_window();
        let is_due = last.as_ref().is_none_or(|last| {
            let needs_room = self.metrics.is_full(&self.local.me)
                || node.is_some_and(|node| node.was_full_since(last.ended));
            last.scrub_window != scrub_window || needs_room && last.ended.elapsed() >= last.took * REST_FACTOR
        });
        if !is_due {
            return Ok(false);
        }
        let mut removed = self.collect_here().await?;
        let (began, mut failure) = (Instant::now(), None);
        while let Some(block) = removed.next().await {
            // Lack of space for compaction is not a failure: only deleting more can free that garbage.
            failure = failure.or(block.err().filter(|error| error.kind() != Kind::Full));
        }
        log::info!(target: "cluster", "this board is nearly full, and has run a garbage collection");
        let applied = applied.filter(|_| failure.is_none());
        *last = Some(LastCollection { scrub_window, applied, ended: Instant::now(), took: began.elapsed() });
        failure.map_or(Ok(true), Err)
    }
}
