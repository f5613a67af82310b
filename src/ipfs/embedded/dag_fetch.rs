//! Fetches a whole DAG. Stored blocks are walked on a blocking thread. Missing ones are requested through a
//! [`FetchWindow`], and their links are followed as they arrive. Fetching overlaps with writing.

use super::blocks::LeaseId;
use super::fetch_window::FetchWindow;
use super::node::Node;
use super::public_source::FallbackSession;
use super::walk::{DagWalk, ReadPolicy};
use crate::PinProgress;
use bytes::Bytes;
use cid::Cid;
use futures::future::{self, BoxFuture, Either};
use futures::FutureExt as _;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use std::pin::pin;
use std::time::Instant;

/// No more blocks are requested while this many bytes are waiting to be written.
const MAX_UNWRITTEN_BYTES: usize = 16 << 20;

struct DagFetch<'a> {
    node: &'a Node,
    session: &'a FallbackSession,
    root: Cid,
    lease: LeaseId,
    window: FetchWindow<'a>,
    unwritten: Vec<(Cid, Bytes)>,
    writing: Option<BoxFuture<'a, Result<()>>>,
    /// A requested block may have come back from this node's own disk.
    may_have_returned: bool,
}

enum FetchEvent {
    Block((Cid, Bytes)),
    /// A write or a pause has ended.
    Woken,
    Finished,
}

impl Node {
    /// Returns whether the walk skipped any blocks.
    pub(super) async fn fetch_all(
        &self,
        session: &FallbackSession,
        root: Cid,
        mut walk: DagWalk,
        lease: LeaseId,
        progress: &PinProgress,
    ) -> Result<bool> {
        walk.begin(root);
        let window = FetchWindow::new(session, &*self.exchange, self.timeout);
        let mut fetch = DagFetch {
            node: self,
            session,
            root,
            lease,
            window,
            unwritten: Vec::new(),
            writing: None,
            may_have_returned: false,
        };
        let first_files = || self.wanted().map(|wanted| (wanted, None));
        let mut next_files = first_files();
        // A slow holder learns of the pin before the end of the upload reaches it.
        while !walk.may_skip(&root) {
            fetch.start_write();
            if !walk.waits() && fetch.writing.is_none() && fetch.window.begin_next_pass() {
                walk.restart(root);
                next_files = first_files();
            }
            if walk.waits() && fetch.has_room() {
                walk = fetch.request_missing(walk).await?;
            } else if fetch.window.review(walk.waits()) {
                continue;
            } else if let Some((wanted, page)) =
                next_files.take_if(|_| !walk.waits() && fetch.window.may_hide_blocks())
            {
                // The file tree knows the files that a lost folder block has cut off.
                let tree = wanted.clone();
                let listed = runtime::unblock(move || tree.files(&root, page)).await?;
                listed.files.into_iter().for_each(|file| walk.begin(file));
                next_files = listed.next.map(|page| (wanted, Some(page)));
                continue;
            } else {
                match fetch.wait(walk.waits()).await? {
                    FetchEvent::Block(block) => fetch.follow_arrivals(block, &mut walk)?,
                    FetchEvent::Woken => continue,
                    FetchEvent::Finished => return Ok(walk.has_skipped()),
                }
            }
            progress(walk.reached());
        }
        progress(walk.reached().max(1));
        Ok(true)
    }
}

impl DagFetch<'_> {
    fn start_write(&mut self) {
        if self.writing.is_none() && !self.unwritten.is_empty() {
            self.writing =
                Some(self.node.store_and_notify(self.lease, std::mem::take(&mut self.unwritten)).boxed());
        }
    }

    fn has_room(&self) -> bool {
        let bytes: usize = self.unwritten.iter().map(|(_, block)| block.len()).sum();
        self.window.free_places() > 0 && bytes < MAX_UNWRITTEN_BYTES
    }

    async fn request_missing(&mut self, mut walk: DagWalk) -> Result<DagWalk> {
        let (began, store, lease, want) =
            (Instant::now(), self.node.store.clone(), self.lease, self.window.free_places());
        self.may_have_returned |= store.losses().count() > 0 || store.has_unread_parts();
        let (missing, walk) = runtime::unblock(move || (walk.advance(&store, Some(lease), want), walk)).await;
        missing?.into_iter().for_each(|cid| self.window.request(cid));
        self.window.discount(began);
        Ok(walk)
    }

    async fn wait(&mut self, has_more: bool) -> Result<FetchEvent> {
        let Some(write) = &mut self.writing else { return self.wait_for_block(has_more).await };
        let began = Instant::now();
        match future::select(pin!(self.window.next()), write).await {
            Either::Left((Some(block), _)) => return block.map(FetchEvent::Block),
            // No fetch is outstanding, so only the write is left to wait for.
            Either::Left((None, write)) => write.await?,
            Either::Right((written, _)) => written?,
        }
        self.window.discount(began);
        self.writing = None;
        Ok(FetchEvent::Woken)
    }

    async fn wait_for_block(&mut self, has_more: bool) -> Result<FetchEvent> {
        let pause = self.window.pause(has_more || self.may_have_returned);
        if let Ok(next) = runtime::timeout(pause, "", self.window.next().map(Ok)).await {
            return Ok(next.transpose()?.map_or(FetchEvent::Finished, FetchEvent::Block));
        }
        if std::mem::take(&mut self.may_have_returned) {
            self.node.announce_stored(self.window.requested()).await;
        } else if let Some(missing) = self.window.overdue() {
            return Err(self.node.no_provider_error(self.session, &self.root, &missing));
        }
        Ok(FetchEvent::Woken)
    }

    /// Takes `first` and the other blocks that are ready, and follows their links.
    fn follow_arrivals(&mut self, first: (Cid, Bytes), walk: &mut DagWalk) -> Result<()> {
        let ready = std::iter::from_fn(|| self.window.next().now_or_never().flatten());
        for arrival in std::iter::once(Ok(first)).chain(ready) {
            let (cid, block) = arrival?;
            // Record no source for a repair (`Branches`): its content was complete here before.
            if cid == self.root && walk.policy() != ReadPolicy::Branches {
                self.node.sources.record(cid, self.session.root_source());
            }
            walk.arrived(&cid, &block)?;
            self.unwritten.push((cid, block));
        }
        Ok(())
    }
}
