//! The Bitswap client: tracks our wants and chooses which peers to ask.
//!
//! A pure state machine. Its inputs are wants, responses, peers connecting or leaving, and the time. Its
//! output is an outbox per peer, which that peer's sender drains. The outbox stores the *desired* and the
//! *sent* state of each CID, so all changes between two messages collapse into at most one entry, and a lost
//! message is repaired by resending the desired state.
//!
//! The life of a want:
//!
//! 1. If a peer has already served the want's session, it gets a want-block at once.
//! 2. Otherwise every peer gets a want-have, and the first to answer "have" gets the want-block. If only one
//!    peer is connected, it gets the want-block directly.
//! 3. If that peer answers "don't have", or sends no block for [`STALL_TIMEOUT`], the next holder is asked,
//!    or else every peer that has not been asked yet.
//! 4. If no peer has the block, the want stays in their ledgers and is sent to each new peer, until the block
//!    arrives or the last waiter leaves. A want never fails here; callers apply their own timeout.
//!
//! Peers in other zones are asked only once all in this zone have said "don't have". If several nodes in a
//! zone want a block, one [withholds that answer](Client::fetches_for) and passes the block on later, so that
//! it crosses the slow link only once.
//!
//! A block is requested from one peer at a time, except after a stall. Block data goes to the waiters and is
//! not kept.

use super::wire::{WantKind, WantlistEntry};
use super::ZoneMap;
use bytes::Bytes;
use cid::Cid;
use futures::channel::oneshot;
use libp2p::PeerId;
use std::collections::{HashMap, HashSet, VecDeque};
use std::time::{Duration, Instant};

/// A peer that was asked for blocks and has sent none for this long is passed over for another one.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(8);
/// [`STALL_TIMEOUT`] for peers in another zone.
const FAR_STALL_TIMEOUT: Duration = Duration::from_secs(45);
/// How often each peer is sent the full want-list, which restores wants that it dropped at its limits.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Blocks that a peer may send beyond one per want, since cancels and blocks can cross in transit.
pub const UNASKED_BLOCKS: u64 = 256;
/// How many blocks from other zones are remembered as being on their way to the store.
const MAX_RECENT_ARRIVALS: usize = 64;
/// A session peer's credit: one per block, up to this.
const CREDIT_MAX: i32 = 16;
/// What a "don't have" from a session peer costs it.
const CREDIT_MISS: i32 = 4;

/// A group of wants that probably live on the same peers: one walk over one DAG.
pub type SessionId = u64;
/// The default session, which never ends.
pub const COMMON: SessionId = 0;
pub type WaiterId = u64;

#[derive(Debug)]
struct Want {
    session: SessionId,
    waiters: Vec<(WaiterId, oneshot::Sender<Bytes>)>,
    /// The peer with the outstanding want-block.
    asked: Option<PeerId>,
    /// Said "have", not asked yet.
    holders: Vec<PeerId>,
    /// Said "don't have".
    without: HashSet<PeerId>,
    /// Peers whose view holds an entry for this want.
    told: Vec<PeerId>,
    /// When the want began waiting for answers from this zone; `None` once other zones may be asked.
    near_only: Option<Instant>,
}

/// The desired and the last sent state of one want at one peer.
#[derive(Debug, Default)]
struct WantState {
    desired: Option<WantKind>,
    sent: Option<WantKind>,
    dirty: bool,
}

/// One peer as the client sees it.
#[derive(Debug)]
struct PeerView {
    told: HashMap<Cid, WantState>,
    dirty: VecDeque<Cid>,
    /// Wants whose `asked` is this peer.
    loading: usize,
    /// When it last sent a wanted block, or when `loading` last rose from zero.
    progress: Instant,
    /// It was silent and has sent no wanted block since. It is still asked, but nobody waits for it.
    has_stalled: bool,
    /// When it was sent the first want since its last answer of any kind.
    unanswered: Option<Instant>,
    /// That was [`STALL_TIMEOUT`] ago, so its silence counts as "don't have".
    is_mute: bool,
    refreshed: Instant,
    /// The next message replaces the peer's whole list.
    full: bool,
    allowed: u64,
    received: u64,
}

impl PeerView {
    fn new(now: Instant) -> Self {
        PeerView {
            told: HashMap::new(),
            dirty: VecDeque::new(),
            loading: 0,
            progress: now,
            has_stalled: false,
            unanswered: None,
            is_mute: false,
            refreshed: now,
            full: true,
            allowed: UNASKED_BLOCKS,
            received: 0,
        }
    }

    /// Sets the desired state of a want. Returns whether it differs from what was sent. A want that is
    /// already queued stays queued, so [`Client::take`] resends one that was cancelled and made again.
    fn desire(&mut self, cid: &Cid, desired: Option<WantKind>) -> bool {
        let told = self.told.entry(*cid).or_default();
        told.desired = desired;
        if told.desired == told.sent {
            if told.desired.is_none() && !told.dirty {
                self.told.remove(cid);
            }
            return false;
        }
        if !std::mem::replace(&mut told.dirty, true) {
            self.dirty.push_back(*cid);
        }
        true
    }

    fn note_answer(&mut self) {
        (self.unanswered, self.is_mute) = (None, false);
    }

    /// The peer has dropped the want by itself, by answering it.
    fn settled(&mut self, cid: &Cid) {
        if let Some(told) = self.told.get_mut(cid) {
            (told.desired, told.sent) = (None, None);
            if !told.dirty {
                self.told.remove(cid);
            }
        }
    }

    /// Forgets what was sent, so that everything is sent again.
    fn forget(&mut self) {
        self.full = true;
        self.dirty.clear();
        self.told.retain(|_, told| told.desired.is_some());
        for (cid, told) in &mut self.told {
            told.sent = None;
            told.dirty = true;
            self.dirty.push_back(*cid);
        }
    }
}

/// The wants of this node.
#[derive(Debug, Default)]
pub struct Client {
    wants: HashMap<Cid, Want>,
    peers: HashMap<PeerId, PeerView>,
    sessions: HashMap<SessionId, HashMap<PeerId, i32>>,
    /// Peers whose outbox has changed since the last call to [`Client::woken`].
    woken: Vec<PeerId>,
    zones: ZoneMap,
    /// When the last wanted block came.
    progress: Option<Instant>,
    /// The last blocks from other zones: no longer wanted, and perhaps not stored yet.
    arrivals: VecDeque<Cid>,
    /// When the store last had no room.
    full_at: Option<Instant>,
}

impl Client {
    pub fn zones(&self) -> &ZoneMap {
        &self.zones
    }

    pub fn set_zones(&mut self, zones: ZoneMap) {
        self.zones = zones;
    }

    /// Whether there is another zone, and blocks keep coming.
    pub fn is_backlogged(&self, now: Instant) -> bool {
        !self.zones.far.is_empty()
            && self.progress.is_some_and(|at| now.duration_since(at) < FAR_STALL_TIMEOUT)
    }

    /// Whether this node (`us`) fetches a block from another zone on behalf of `peer`. It does if `peer` has
    /// already answered "don't have", if both want the block and this node has the lower id, or if the block
    /// has just arrived.
    pub fn fetches_for(&self, us: &PeerId, peer: &PeerId, cid: &Cid, now: Instant) -> bool {
        let is_receiving = self.progress.is_some_and(|at| now.duration_since(at) < STALL_TIMEOUT);
        self.zones.near.contains(peer)
            && self.full_at.is_none_or(|at| now.duration_since(at) >= FAR_STALL_TIMEOUT)
            && match self.wants.get(cid) {
                Some(want) => want.without.contains(peer) || us < peer,
                None => is_receiving && self.arrivals.contains(cid),
            }
    }

    /// A node that cannot store blocks cannot pass them on, so it fetches for nobody for a while.
    pub fn store_is_full(&mut self, now: Instant) {
        self.full_at = Some(now);
    }

    /// This block was fetched only to be read. Returns whether neighbours may be waiting for it.
    pub fn will_not_store(&mut self, cid: &Cid) -> bool {
        let before = self.arrivals.len();
        self.arrivals.retain(|arrived| arrived != cid);
        self.arrivals.len() < before
    }

    /// Whether nothing is wanted.
    pub fn is_idle(&self) -> bool {
        self.wants.is_empty()
    }

    pub fn count_wants(&self) -> usize {
        self.wants.len()
    }

    pub fn wanted(&self, max: usize) -> Vec<Cid> {
        self.wants.keys().take(max).copied().collect()
    }

    /// Whether this block is wanted.
    pub fn wants(&self, cid: &Cid) -> bool {
        self.wants.contains_key(cid)
    }

    /// Whether this block is wanted, and every peer has said that it lacks it.
    pub fn is_unavailable(&self, cid: &Cid) -> bool {
        self.wants.get(cid).is_some_and(|want| {
            self.peers
                .iter()
                .all(|(peer, view)| want.without.contains(peer) || view.is_mute && want.asked != Some(*peer))
        })
    }

    /// Peers whose outbox has changed since the last call.
    pub fn woken(&mut self) -> Vec<PeerId> {
        let mut woken = std::mem::take(&mut self.woken);
        woken.sort_unstable();
        woken.dedup();
        woken
    }

    /// Adds a waiter for a block, and the want if it is the first.
    pub fn want(
        &mut self,
        cid: Cid,
        session: SessionId,
        waiter: WaiterId,
        sender: oneshot::Sender<Bytes>,
        now: Instant,
    ) {
        if let Some(want) = self.wants.get_mut(&cid) {
            want.waiters.push((waiter, sender));
            return;
        }
        let want = Want {
            session,
            waiters: vec![(waiter, sender)],
            asked: None,
            holders: Vec::new(),
            without: HashSet::new(),
            told: Vec::new(),
            near_only: Some(now).filter(|_| !self.zones.near.is_empty()),
        };
        self.wants.insert(cid, want);
        self.advance(&cid, now);
    }

    /// Removes a waiter. If it was the last, cancels the want at every peer and returns true.
    pub fn remove_waiter(&mut self, cid: &Cid, waiter: WaiterId) -> bool {
        let Some(want) = self.wants.get_mut(cid) else { return false };
        want.waiters.retain(|(id, _)| *id != waiter);
        let was_last = want.waiters.is_empty();
        if was_last {
            self.finish(cid, None);
        }
        was_last
    }

    /// Discards a session's peer credits.
    pub fn end_session(&mut self, session: SessionId) {
        self.sessions.remove(&session);
        // Callers in other sessions may still wait for its wants. Move those, or they would recreate the
        // session.
        for want in self.wants.values_mut().filter(|w| w.session == session) {
            want.session = COMMON;
        }
    }

    pub fn peer_up(&mut self, peer: PeerId, now: Instant) {
        if self.peers.contains_key(&peer) {
            return;
        }
        self.peers.insert(peer, PeerView::new(now));
        // Skip wants that another peer is already serving.
        let is_far = self.zones.far.contains(&peer);
        let searching: Vec<Cid> = self
            .wants
            .iter()
            .filter(|(_, w)| w.asked.is_none() && !(is_far && w.near_only.is_some()))
            .map(|(cid, _)| *cid)
            .collect();
        for cid in searching {
            self.queue_want(&cid, peer, WantKind::Have);
        }
    }

    /// A peer cannot be asked any more.
    pub fn peer_down(&mut self, peer: &PeerId, now: Instant) {
        let Some(view) = self.peers.remove(peer) else { return };
        for credit in self.sessions.values_mut() {
            credit.remove(peer);
        }
        for cid in view.told.into_keys() {
            if let Some(want) = self.wants.get_mut(&cid) {
                want.told.retain(|p| p != peer);
                want.holders.retain(|p| p != peer);
                want.without.remove(peer);
                if want.asked == Some(*peer) {
                    want.asked = None;
                    self.advance(&cid, now);
                }
            }
        }
        // The loop above misses wants for which the peer said "have", since that settled their entries.
        for want in self.wants.values_mut() {
            want.holders.retain(|p| p != peer);
        }
    }

    /// Counts blocks received from a peer, wanted or not. Returns false if the peer has exceeded its
    /// allowance.
    pub fn count(&mut self, peer: &PeerId, blocks: u64, any_wanted: bool, now: Instant) -> bool {
        let Some(view) = self.peers.get_mut(peer) else { return true };
        view.received += blocks;
        if blocks > 0 {
            view.note_answer();
        }
        if any_wanted {
            (view.progress, view.has_stalled, self.progress) = (now, false, Some(now));
        }
        view.received <= view.allowed
    }

    /// Delivers a verified block from a peer or the local store. Returns whether it was wanted.
    pub fn block(&mut self, from: Option<&PeerId>, cid: &Cid, data: &Bytes) -> bool {
        if let Some(view) = from.and_then(|peer| self.peers.get_mut(peer)) {
            view.settled(cid);
        }
        let Some(want) = self.wants.get(cid) else { return false };
        if let Some(peer) = from {
            let credit = self.sessions.entry(want.session).or_default().entry(*peer).or_insert(0);
            *credit = (*credit + 1).min(CREDIT_MAX);
            if self.zones.far.contains(peer) {
                self.arrivals.truncate(MAX_RECENT_ARRIVALS - 1);
                self.arrivals.push_front(*cid);
            }
        }
        self.finish(cid, Some(data));
        true
    }

    pub fn have(&mut self, peer: &PeerId, cid: &Cid, now: Instant) {
        self.peers.entry(*peer).and_modify(PeerView::note_answer);
        let Some(want) = self.wants.get_mut(cid) else {
            if let Some(view) = self.peers.get_mut(peer) {
                view.settled(cid);
            }
            return;
        };
        let Some(view) = self.peers.get_mut(peer) else { return };
        want.without.remove(peer);
        if want.asked == Some(*peer) || want.holders.contains(peer) {
            return;
        }
        if view.has_stalled {
            return self.queue_want(cid, *peer, WantKind::Block);
        }
        view.settled(cid);
        self.sessions.entry(want.session).or_default().entry(*peer).or_insert(1);
        want.holders.push(*peer);
        self.advance(cid, now);
    }

    /// A peer says that it does not have a block.
    pub fn dont_have(&mut self, peer: &PeerId, cid: &Cid, now: Instant) {
        self.peers.entry(*peer).and_modify(PeerView::note_answer);
        let Some(want) = self.wants.get_mut(cid) else { return };
        if !self.peers.contains_key(peer) {
            return;
        }
        want.without.insert(*peer);
        want.holders.retain(|p| p != peer);
        if let Some(credits) = self.sessions.get_mut(&want.session) {
            if let Some(credit) = credits.get_mut(peer) {
                *credit -= CREDIT_MISS;
                if *credit <= 0 {
                    credits.remove(peer);
                }
            }
        }
        if want.asked == Some(*peer) {
            self.clear_request(cid);
            self.advance(cid, now);
        } else if want.near_only.is_some() {
            self.advance(cid, now);
        }
    }

    /// Moves requests away from stalled peers, and resends want-lists that are due for a refresh.
    pub fn tick(&mut self, now: Instant) {
        for (peer, view) in &mut self.peers {
            // Members in zones withhold answers, or send them over a slow link.
            let may_be_late = self.zones.near.contains(peer) || self.zones.far.contains(peer);
            view.unanswered.take_if(|_| view.told.is_empty() && !view.is_mute);
            view.is_mute = !may_be_late
                && view.unanswered.is_some_and(|since| now.duration_since(since) >= STALL_TIMEOUT);
        }
        let stalled: Vec<PeerId> = self
            .peers
            .iter()
            .filter(|(p, v)| {
                v.loading > 0
                    && now.duration_since(v.progress)
                        >= if self.zones.far.contains(p) { FAR_STALL_TIMEOUT } else { STALL_TIMEOUT }
            })
            .map(|(p, _)| *p)
            .collect();
        for peer in stalled {
            self.peers.entry(peer).and_modify(|view| view.has_stalled = true);
            for credits in self.sessions.values_mut() {
                credits.remove(&peer);
            }
            let waiting: Vec<Cid> =
                self.wants.iter().filter(|(_, w)| w.asked == Some(peer)).map(|(cid, _)| *cid).collect();
            log::debug!(target: "bitswap", "{peer} is silent: asking others for {} blocks", waiting.len());
            for cid in waiting {
                self.clear_request(&cid);
                self.advance(&cid, now);
            }
            self.repeat(&peer, now);
        }
        let deferred = self.wants.iter().filter(|(_, want)| want.near_only.is_some()).map(|(cid, _)| *cid);
        for cid in Vec::from_iter(deferred) {
            self.advance(&cid, now);
        }
        let old: Vec<PeerId> = self
            .peers
            .iter()
            .filter(|(_, v)| !v.told.is_empty() && now.duration_since(v.refreshed) >= REFRESH_INTERVAL)
            .map(|(p, _)| *p)
            .collect();
        for peer in old {
            self.repeat(&peer, now);
        }
    }

    /// Queues the full want-list for a peer again, in case it has lost some wants.
    pub fn repeat(&mut self, peer: &PeerId, now: Instant) {
        if let Some(view) = self.peers.get_mut(peer) {
            view.forget();
            view.refreshed = now;
            if !view.dirty.is_empty() {
                self.woken.push(*peer);
            }
        }
    }

    /// Takes a peer's next want-list message: its entries (at most `max`), and whether they replace the
    /// whole list. `None` when there is nothing to say.
    pub fn take(&mut self, peer: &PeerId, max: usize, now: Instant) -> Option<(Vec<WantlistEntry>, bool)> {
        let view = self.peers.get_mut(peer)?;
        let mut entries = Vec::new();
        while entries.len() < max {
            let Some(cid) = view.dirty.pop_front() else { break };
            let Some(told) = view.told.get_mut(&cid) else { continue };
            told.dirty = false;
            // A want that was cancelled and made again since the last message is sent again: the peer's
            // "don't have" ended with the first want, and it does not repeat that answer unasked.
            if told.desired.is_some() || told.sent.is_some() {
                let kind = told.desired.or(told.sent).unwrap_or(WantKind::Block);
                let cancel = told.desired.is_none();
                told.sent = told.desired;
                view.allowed += u64::from(!cancel);
                view.unanswered = view.unanswered.or((!cancel).then_some(now));
                entries.push(WantlistEntry { cid, priority: 1, kind, cancel, send_dont_have: !cancel });
            }
            if told.desired.is_none() {
                view.told.remove(&cid);
            }
        }
        if entries.is_empty() {
            return None;
        }
        if std::mem::take(&mut view.full) {
            view.refreshed = now;
            return Some((entries, true));
        }
        Some((entries, false))
    }

    /// Sends a want-block to the best candidate or, if there is none, a want-have to the peers not asked yet.
    fn advance(&mut self, cid: &Cid, now: Instant) {
        let is_backlogged = self.is_backlogged(now);
        let Some(want) = self.wants.get_mut(cid) else { return };
        if want.asked.is_some() {
            return;
        }
        let (peers, zones) = (&self.peers, &self.zones);
        want.near_only = want.near_only.filter(|since| {
            let is_awaited = |p| peers.contains_key(p) && !want.without.contains(p);
            zones.near.iter().any(is_awaited) && (is_backlogged || now.duration_since(*since) < STALL_TIMEOUT)
        });
        let may_cross = want.near_only.is_none();
        let may_ask = |p: &PeerId| may_cross || !zones.far.contains(p);
        let load = |p: &PeerId| (zones.far.contains(p), peers.get(p).map_or(usize::MAX, |v| v.loading));
        let holder = want.holders.iter().filter(|p| peers.contains_key(p)).min_by_key(|p| load(p)).copied();
        let chosen = holder.or_else(|| {
            let session = self.sessions.get(&want.session);
            let usable = |p: &&PeerId| peers.contains_key(p) && may_ask(p) && !want.without.contains(p);
            let of_session = session.into_iter().flatten().map(|(p, _)| p);
            of_session.filter(usable).min_by_key(|p| load(p)).copied()
        });
        let chosen = chosen.or_else(|| match peers.len() {
            1 => peers.keys().find(|p| !want.without.contains(p)).copied(),
            _ => None,
        });
        // A small block is sent in place of "have", so far peers are asked one after the other.
        let is_untried =
            |p: &&PeerId| peers.get(p).is_some_and(|view| !view.has_stalled) && !want.told.contains(p);
        let chosen =
            chosen.or_else(|| zones.far.iter().filter(|_| may_cross).filter(is_untried).min().copied());
        match chosen {
            Some(peer) => {
                want.holders.retain(|p| *p != peer);
                want.asked = Some(peer);
                if let Some(view) = self.peers.get_mut(&peer) {
                    if view.loading == 0 {
                        view.progress = now;
                    }
                    view.loading += 1;
                }
                self.queue_want(cid, peer, WantKind::Block);
            }
            None => {
                let unasked: Vec<PeerId> =
                    self.peers.keys().filter(|p| may_ask(p) && !want.told.contains(p)).copied().collect();
                for peer in unasked {
                    self.queue_want(cid, peer, WantKind::Have);
                }
            }
        }
    }

    fn queue_want(&mut self, cid: &Cid, peer: PeerId, kind: WantKind) {
        if let (Some(view), Some(want)) = (self.peers.get_mut(&peer), self.wants.get_mut(cid)) {
            if !want.told.contains(&peer) {
                want.told.push(peer);
            }
            if view.desire(cid, Some(kind)) {
                self.woken.push(peer);
            }
        }
    }

    fn clear_request(&mut self, cid: &Cid) {
        if let Some(peer) = self.wants.get_mut(cid).and_then(|w| w.asked.take()) {
            if let Some(view) = self.peers.get_mut(&peer) {
                view.loading = view.loading.saturating_sub(1);
            }
        }
    }

    /// Ends a want: passes `data`, if any, to the waiters, and cancels the want at the peers that have it.
    fn finish(&mut self, cid: &Cid, data: Option<&Bytes>) {
        self.clear_request(cid);
        let Some(want) = self.wants.remove(cid) else { return };
        for peer in &want.told {
            if let Some(view) = self.peers.get_mut(peer) {
                if view.desire(cid, None) {
                    self.woken.push(*peer);
                }
            }
        }
        if let Some(data) = data {
            for (_, waiter) in want.waiters {
                // The waiter may have just been dropped.
                let _ = waiter.send(data.clone());
            }
        }
    }

    /// Drops every want; waiters learn it by their closed channel.
    pub fn close(&mut self) {
        self.wants.clear();
        self.peers.clear();
        self.sessions.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::embedded::bitswap::tests::raw_cid;
    use WantKind::{Block, Have};

    struct Bench {
        client: Client,
        now: Instant,
        next: WaiterId,
    }

    impl Bench {
        fn new(peers: &[PeerId]) -> Self {
            let mut bench = Bench { client: Client::default(), now: Instant::now(), next: 0 };
            for peer in peers {
                bench.client.peer_up(*peer, bench.now);
            }
            bench
        }

        fn want(&mut self, cid: Cid) -> (WaiterId, oneshot::Receiver<Bytes>) {
            self.next += 1;
            let (sender, receiver) = oneshot::channel();
            self.client.want(cid, 1, self.next, sender, self.now);
            (self.next, receiver)
        }

        /// Drains the peer's outbox. A kind of `None` is a cancel.
        fn drain_outbox(&mut self, peer: &PeerId) -> Vec<(Cid, Option<WantKind>)> {
            let entries = self.client.take(peer, 1000, self.now).map(|(e, _)| e).unwrap_or_default();
            entries.iter().map(|e| (e.cid, (!e.cancel).then_some(e.kind))).collect()
        }
    }

    fn peers() -> [PeerId; 3] {
        [PeerId::random(), PeerId::random(), PeerId::random()]
    }

    fn in_zones(near: PeerId, far: PeerId) -> Bench {
        let mut bench = Bench::new(&[near, far]);
        bench.client.set_zones(ZoneMap { near: [near].into(), far: [far].into(), bytes_per_second: None });
        bench
    }

    #[test]
    fn another_zone_is_asked_only_when_this_one_lacks_the_block_or_is_silent() {
        let ([near, far, _], [first, second]) = (peers(), [b"1", b"2"].map(|data| raw_cid(data)));
        let mut bench = in_zones(near, far);
        let _waiters = [first, second].map(|cid| bench.want(cid));
        assert_eq!((bench.drain_outbox(&near).len(), bench.drain_outbox(&far)), (2, vec![]));
        bench.client.dont_have(&near, &first, bench.now);
        assert_eq!(bench.drain_outbox(&far), [(first, Some(Block))]);
        bench.client.tick(bench.now + STALL_TIMEOUT);
        assert_eq!(bench.drain_outbox(&far), [(second, Some(Block))]);
    }

    #[test]
    fn a_block_that_is_wanted_again_before_its_cancel_is_sent_is_asked_for_again() {
        let ([near, far, _], cid) = (peers(), raw_cid(b"1"));
        let mut bench = in_zones(near, far);
        for read in ["first", "second"] {
            let _waiter = bench.want(cid);
            assert_eq!(bench.drain_outbox(&near), [(cid, Some(Have))], "the {read} read");
            bench.client.dont_have(&near, &cid, bench.now);
            assert_eq!(bench.drain_outbox(&far), [(cid, Some(Block))]);
            assert!(bench.client.block(Some(&far), &cid, &Bytes::from_static(b"1")));
        }
        assert_eq!(bench.drain_outbox(&near), [(cid, None)]);
    }

    #[test]
    fn of_two_nodes_in_a_zone_one_fetches_a_block_for_both() {
        let (mut ids, cid) = (peers(), raw_cid(b"1"));
        ids.sort_unstable();
        let [low, high, far] = ids;
        let (mut at_low, mut at_high) = (in_zones(high, far), in_zones(low, far));
        let now = at_high.now;
        assert!(!at_low.client.fetches_for(&low, &high, &cid, now), "it does not want it");
        let _waiters = [at_low.want(cid), at_high.want(cid)];
        assert!(
            at_low.client.fetches_for(&low, &high, &cid, now)
                && !at_high.client.fetches_for(&high, &low, &cid, now)
        );
        at_high.client.dont_have(&low, &cid, at_high.now);
        assert!(at_high.client.fetches_for(&high, &low, &cid, now), "it was first");
        at_high.client.block(Some(&far), &cid, &Bytes::from_static(b"1"));
        at_high.client.count(&far, 1, true, now);
        assert!(at_high.client.fetches_for(&high, &low, &cid, now), "it is about to store it");
        assert!(!at_high.client.fetches_for(&high, &low, &cid, now + STALL_TIMEOUT));
        assert!(at_high.client.will_not_store(&cid));
        assert!(!at_high.client.fetches_for(&high, &low, &cid, now), "it has only read it");
        at_low.client.store_is_full(now);
        assert!(!at_low.client.fetches_for(&low, &high, &cid, now), "it has no room");
    }

    #[test]
    fn first_everyone_is_asked_who_has_it_then_one_for_the_block() {
        let [a, b, c] = peers();
        let mut bench = Bench::new(&[a, b, c]);
        let cid = raw_cid(b"1");
        let (_, mut receiver) = bench.want(cid);
        for peer in [&a, &b, &c] {
            assert_eq!(bench.drain_outbox(peer), [(cid, Some(Have))]);
        }
        bench.client.dont_have(&a, &cid, bench.now);
        bench.client.have(&b, &cid, bench.now);
        bench.client.have(&c, &cid, bench.now);
        assert_eq!(bench.drain_outbox(&b), [(cid, Some(Block))], "the first that has it");
        assert_eq!(bench.drain_outbox(&c), [], "never two at the same time");
        let data = Bytes::from_static(b"1");
        assert!(bench.client.block(Some(&b), &cid, &data));
        assert_eq!(receiver.try_recv().expect("open"), Some(data.clone()));
        assert_eq!(bench.drain_outbox(&a), [(cid, None)], "a still keeps our want: cancelled");
        assert_eq!(bench.drain_outbox(&b), [], "b dropped it by answering");
        assert_eq!(bench.drain_outbox(&c), [], "c dropped it by saying have");
        assert!(bench.client.is_idle());
        assert!(!bench.client.block(Some(&b), &cid, &data), "a second copy is not wanted");
    }

    #[test]
    fn a_session_peer_is_asked_straight_away_and_dont_have_goes_on_to_the_others() {
        let [a, b, c] = peers();
        let mut bench = Bench::new(&[a, b, c]);
        let (first, second) = (raw_cid(b"1"), raw_cid(b"2"));
        let _one = bench.want(first);
        bench.client.have(&a, &first, bench.now);
        for peer in [&a, &b, &c] {
            bench.drain_outbox(peer);
        }
        bench.client.block(Some(&a), &first, &Bytes::from_static(b"1"));
        for peer in [&a, &b, &c] {
            bench.drain_outbox(peer);
        }
        let _two = bench.want(second);
        assert_eq!(bench.drain_outbox(&a), [(second, Some(Block))]);
        assert_eq!(
            (bench.drain_outbox(&b), bench.drain_outbox(&c)),
            (vec![], vec![]),
            "others are left alone"
        );
        bench.client.dont_have(&a, &second, bench.now);
        assert_eq!(bench.drain_outbox(&b), [(second, Some(Have))]);
        assert_eq!(bench.drain_outbox(&c), [(second, Some(Have))]);
        bench.client.have(&c, &second, bench.now);
        assert_eq!(bench.drain_outbox(&c), [(second, Some(Block))]);
    }

    #[test]
    fn the_only_peer_is_asked_for_the_block_at_once() {
        let [a, ..] = peers();
        let mut bench = Bench::new(&[a]);
        let cid = raw_cid(b"1");
        let _w = bench.want(cid);
        assert_eq!(bench.drain_outbox(&a), [(cid, Some(Block))]);
        bench.client.dont_have(&a, &cid, bench.now);
        assert_eq!(bench.drain_outbox(&a), [], "it keeps the want, and sends the block when it comes");
        assert!(bench.client.block(Some(&a), &cid, &Bytes::from_static(b"1")));
    }

    #[test]
    fn load_is_spread_over_the_peers_of_a_session() {
        let [a, b, _] = peers();
        let mut bench = Bench::new(&[a, b]);
        let first = raw_cid(b"first");
        let _w = bench.want(first);
        bench.client.have(&a, &first, bench.now);
        bench.client.have(&b, &first, bench.now);
        bench.client.block(Some(&a), &first, &Bytes::from_static(b"first"));
        bench.drain_outbox(&a);
        bench.drain_outbox(&b);
        let _more: Vec<_> = (0..10u8).map(|n| bench.want(raw_cid(&[n]))).collect();
        assert_eq!((bench.drain_outbox(&a).len(), bench.drain_outbox(&b).len()), (5, 5));
    }

    #[test]
    fn the_last_waiter_to_go_cancels() {
        let [a, ..] = peers();
        let mut bench = Bench::new(&[a]);
        let cid = raw_cid(b"1");
        let ((one, _r1), (two, _r2)) = (bench.want(cid), bench.want(cid));
        assert_eq!(bench.drain_outbox(&a).len(), 1, "one want for two waiters");
        bench.client.remove_waiter(&cid, one);
        assert_eq!(bench.drain_outbox(&a), []);
        bench.client.remove_waiter(&cid, two);
        assert_eq!(bench.drain_outbox(&a), [(cid, None)]);
        let (three, _r3) = bench.want(cid);
        bench.client.remove_waiter(&cid, three);
        assert_eq!(bench.drain_outbox(&a), [], "want and cancel between two messages: nothing to say");
        assert!(bench.client.peers[&a].told.is_empty(), "nothing kept");
    }

    #[test]
    fn a_new_peer_hears_what_is_searched_and_a_lost_one_is_replaced() {
        let [a, b, c] = peers();
        let mut bench = Bench::new(&[a, b]);
        let cid = raw_cid(b"1");
        let _w = bench.want(cid);
        bench.client.have(&a, &cid, bench.now);
        assert_eq!(bench.drain_outbox(&a), [(cid, Some(Block))]);
        assert_eq!(bench.drain_outbox(&b), [(cid, Some(Have))]);
        bench.client.peer_up(c, bench.now);
        assert_eq!(bench.drain_outbox(&c), [], "a is serving it");
        bench.client.peer_down(&a, bench.now);
        assert_eq!(bench.drain_outbox(&c), [(cid, Some(Have))]);
        let d = PeerId::random();
        bench.client.peer_up(d, bench.now);
        assert_eq!(bench.drain_outbox(&d), [(cid, Some(Have))]);
    }

    #[test]
    fn a_silent_peer_is_passed_over_and_told_again() {
        let [a, b, _] = peers();
        let mut bench = Bench::new(&[a, b]);
        let cid = raw_cid(b"1");
        let _w = bench.want(cid);
        bench.client.have(&a, &cid, bench.now);
        bench.client.have(&b, &cid, bench.now);
        assert_eq!(bench.drain_outbox(&a), [(cid, Some(Block))]);
        bench.drain_outbox(&b);
        bench.now += STALL_TIMEOUT - Duration::from_millis(1);
        bench.client.tick(bench.now);
        assert_eq!(bench.drain_outbox(&b), []);
        bench.now += Duration::from_millis(2);
        bench.client.tick(bench.now);
        assert_eq!(bench.drain_outbox(&b), [(cid, Some(Block))]);
        let (entries, full) = bench.client.take(&a, 10, bench.now).expect("again");
        assert_eq!((entries.len(), entries[0].kind, full), (1, Block, true));
    }

    #[test]
    fn a_peer_that_never_answers_counts_as_lacking_until_it_does() {
        let ([a, mute, _], cid) = (peers(), raw_cid(b"1"));
        let mut bench = Bench::new(&[a, mute]);
        let _waiter = bench.want(cid);
        bench.drain_outbox(&mute);
        bench.client.dont_have(&a, &cid, bench.now);
        assert!(!bench.client.is_unavailable(&cid));
        bench.client.tick(bench.now + STALL_TIMEOUT);
        assert!(bench.client.is_unavailable(&cid));
        bench.client.dont_have(&mute, &raw_cid(b"2"), bench.now);
        assert!(!bench.client.is_unavailable(&cid));
    }

    #[test]
    fn a_lost_stream_repeats_the_whole_list() {
        let [a, ..] = peers();
        let mut bench = Bench::new(&[a]);
        let _w: Vec<_> = (0..5u8).map(|n| bench.want(raw_cid(&[n]))).collect();
        assert_eq!(bench.drain_outbox(&a).len(), 5);
        assert_eq!(bench.drain_outbox(&a).len(), 0);
        bench.client.repeat(&a, bench.now);
        assert_eq!(bench.client.woken(), [a]);
        let (entries, full) = bench.client.take(&a, 1000, bench.now).expect("list");
        assert_eq!((entries.len(), full), (5, true));
        bench.now += REFRESH_INTERVAL;
        bench.client.peers.get_mut(&a).expect("peer").loading = 0;
        bench.client.tick(bench.now);
        assert_eq!(bench.drain_outbox(&a).len(), 5, "and again after the refresh time");
    }

    #[test]
    fn an_ended_session_leaves_no_memory() {
        let [a, b, _] = peers();
        let mut bench = Bench::new(&[a, b]);
        let cid = raw_cid(b"1");
        let _w = bench.want(cid);
        bench.client.have(&a, &cid, bench.now);
        bench.client.end_session(1);
        assert!(bench.client.sessions.is_empty());
        bench.client.block(Some(&a), &cid, &Bytes::from_static(b"1"));
        assert_eq!(bench.client.sessions.keys().copied().collect::<Vec<_>>(), [COMMON]);
        bench.client.peer_down(&a, bench.now);
        assert!(bench.client.sessions[&COMMON].is_empty());
    }

    #[test]
    fn a_flood_of_blocks_is_noticed() {
        let [a, ..] = peers();
        let mut bench = Bench::new(&[a]);
        let _w = bench.want(raw_cid(b"1"));
        bench.drain_outbox(&a);
        assert!(bench.client.count(&a, UNASKED_BLOCKS + 1, false, bench.now));
        assert!(!bench.client.count(&a, 1, false, bench.now));
    }
}
