//! Making sure that the cluster can do without a live peer's copies, before that peer is removed or leaves.
//!
//! The leader moves what it can. What the peer still holds after that is content on every board, and pins for
//! which there is no other holder. For each of those, the guard has to agree, as it has for content that is
//! allocated to others and that only this peer still has. Pins that change meanwhile are checked again.

use super::guard::{HolderEvidence, PendingCounts};
use super::pass::{MovablePin, PAGE};
use super::verifier::{VerifyRequest, LACKS};
use super::MoveProgress;
use crate::placement::PlacementService;
use async_channel::Receiver;
use cid::Cid;
use futures::TryStreamExt as _;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_allocator::repin;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::text::counted;
use pinfold_state::{Event, Pin};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Most pins that are remembered as changed; after more, all are checked again.
const MAX_CHANGED: usize = 50_000;
/// Under constant writes there are always new pins, so the handover ends after a few rounds shorter than this.
/// Uploads that have begun since the drain are on another board already.
const SHORT_ROUND: Duration = Duration::from_secs(2);
const LAST_ROUNDS: u32 = 3;

/// What has to be checked.
enum UncheckedPins {
    All,
    These(BTreeSet<Cid>),
}

impl UncheckedPins {
    fn note(&mut self, event: &Event, peer: &PeerId) {
        let UncheckedPins::These(cids) = self else { return };
        match event {
            Event::Pinned(pin) | Event::Moved(pin) if is_held_by(pin, peer) => drop(cids.insert(pin.cid)),
            Event::Replaced => *self = UncheckedPins::All,
            _ => {}
        }
        if matches!(self, UncheckedPins::These(cids) if cids.len() > MAX_CHANGED) {
            *self = UncheckedPins::All;
        }
    }
}

fn is_held_by(pin: &Pin, peer: &PeerId) -> bool {
    repin::is_held_by(peer, pin.is_everywhere(), &pin.allocations)
}

async fn collect(events: Receiver<Event>, unchecked: Arc<Mutex<UncheckedPins>>, peer: PeerId) {
    while let Ok(event) = events.recv().await {
        unchecked.lock().note(&event, &peer);
    }
}

/// One handover and its progress.
struct Handover<'a> {
    service: &'a Arc<PlacementService>,
    peer: PeerId,
    tell: &'a (dyn Fn(MoveProgress) + Sync),
    verified: u64,
    /// Pins that have not been looked at yet.
    unread: u64,
}

impl Handover<'_> {
    async fn check_all(&mut self) -> Result<()> {
        let peer = self.peer;
        self.unread = self.service.local.count();
        let mut pages = self.service.local.pages_of_pins(PAGE, move |pins| {
            let cids = |held| {
                Vec::from_iter(pins.iter().filter(|pin| is_held_by(pin, &peer) == held).map(|pin| pin.cid))
            };
            (cids(true), cids(false))
        });
        while let Some((held, others)) = pages.try_next().await? {
            self.unread = self.unread.saturating_sub((held.len() + others.len()) as u64);
            self.check(held).await?;
            let last_copies = self.last_copies_among(&others).await?;
            self.check_while(last_copies, |_| true).await?;
        }
        self.unread = 0;
        Ok(())
    }

    /// Returns the pins that no other holder has whole and that the leaving peer has blocks of.
    async fn last_copies_among(&self, cids: &[Cid]) -> Result<Vec<Cid>> {
        let copies = self.service.whole_copies(cids, self.peer).await?.into_iter();
        let cids = Vec::from_iter(copies.filter(|(_, holders)| holders.is_empty()).map(|(cid, _)| cid));
        let mut lacks = Vec::new();
        while lacks.len() < cids.len() {
            let request = VerifyRequest::new(cids[lacks.len()..].iter().map(Cid::to_bytes));
            match self.service.local.rpc.ask(self.peer, &LACKS, &request).await {
                Ok(answer) if !answer.is_empty() => lacks.extend(answer),
                // A peer before 0.12 cannot tell.
                failed => lacks.resize(cids.len(), failed.is_err_and(|error| error.kind() == Kind::Version)),
            }
        }
        Ok(cids.into_iter().zip(lacks).filter(|(_, lacks)| !lacks).map(|(cid, _)| cid).collect())
    }

    async fn check(&mut self, cids: Vec<Cid>) -> Result<()> {
        let peer = self.peer;
        self.check_while(cids, |pin| is_held_by(pin, &peer)).await
    }

    async fn check_while(&mut self, cids: Vec<Cid>, matters: impl Fn(&Pin) -> bool) -> Result<()> {
        if cids.is_empty() {
            return Ok(());
        }
        let peer = self.peer;
        let through = self.verified + cids.len() as u64;
        let choose = |pin: &MovablePin, known: &HolderEvidence<'_>| {
            repin::removal(peer, &pin.holders, known.holder_state)
        };
        let report = |waiting: PendingCounts| {
            let (mut progress, view) = (progress(through, self.unread, waiting), self.service.local_view());
            let is_awaited =
                |board: &&PeerId| waiting.copying > 0 && view.of(board) == repin::HolderState::Silent;
            for board in view.holder_state.keys().filter(is_awaited) {
                progress
                    .message
                    .push_str(&format!("; {} is out of reach", self.service.local.describe(board)));
            }
            (self.tell)(progress);
        };
        let stuck = self.service.until_agreed(cids, matters, choose, report).await?;
        if let Some(cid) = stuck.first() {
            return Err(Error::conflict(format!(
                "the other boards have no verified copies of {}, such as {cid}: they may be full or \
                 unreachable, or their copies damaged",
                counted(stuck.len(), "pin")
            )));
        }
        self.verified = through;
        Ok(())
    }
}

/// `through` is the number of pins up to the end of the current page.
fn progress(through: u64, unread: u64, waiting: PendingCounts) -> MoveProgress {
    let PendingCounts { verifying, copying, stuck } = waiting;
    let total = through + unread;
    let moved = through - verifying - copying - stuck;
    let mut message = format!("{moved} of {total} pins verified on the other boards");
    for (count, what) in
        [(verifying, "being verified"), (copying, "being copied"), (stuck, "could not be copied yet")]
    {
        if count > 0 {
            message.push_str(&format!(", {count} {what}"));
        }
    }
    MoveProgress {
        total,
        moved,
        coming: verifying + copying,
        failed: stuck,
        message,
        ..MoveProgress::default()
    }
}

impl PlacementService {
    /// Returns when everything that `peer` holds has verified copies on other boards, however long that
    /// takes.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Conflict`] when that cannot be achieved; others when the leader cannot be
    /// reached.
    #[boxed]
    pub async fn hand_over_copies(
        self: &Arc<Self>,
        peer: PeerId,
        tell: &(dyn Fn(MoveProgress) + Sync),
    ) -> Result<()> {
        if self.has_leftovers(peer).await? {
            return Err(Error::conflict(here(
                "it has the only copies of leftovers: keep or delete those first, with `pinfold leftovers`",
            )));
        }
        // While the cluster is too old to move pins, the check below is all that can be done.
        if self.local.can_reallocate().is_ok() {
            let service = self.clone();
            let mut moves =
                super::progress_of(move |tell| async move { service.vacate(peer, Some(tell)).await });
            while let Some(progress) = moves.try_next().await? {
                if !progress.done {
                    tell(progress);
                } else if progress.left() > progress.short {
                    return Err(Error::conflict(progress.message));
                } else if progress.short > 0 {
                    log::warn!(target: "cluster", "without {peer}, {} will have too few copies", counted(progress.short, "pin"));
                }
            }
        }
        let unchecked = Arc::new(Mutex::new(UncheckedPins::All));
        let events = self.local.consensus.events();
        let _collector = runtime::spawn(collect(events.clone(), unchecked.clone(), peer));
        let mut handover = Handover { service: self, peer, tell, verified: 0, unread: 0 };
        let mut short_rounds = 0;
        loop {
            let began = Instant::now();
            self.local.catch_up().await?;
            while let Ok(event) = events.try_recv() {
                unchecked.lock().note(&event, &peer);
            }
            let round = std::mem::replace(&mut *unchecked.lock(), UncheckedPins::These(BTreeSet::new()));
            let UncheckedPins::These(cids) = round else {
                handover.check_all().await?;
                continue;
            };
            if cids.is_empty() {
                return Ok(());
            }
            for page in Vec::from_iter(cids).chunks(PAGE) {
                handover.check(page.to_vec()).await?;
            }
            short_rounds += u32::from(began.elapsed() < SHORT_ROUND);
            if short_rounds == LAST_ROUNDS {
                return Ok(());
            }
        }
    }
}
