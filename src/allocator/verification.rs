//! Which holders have verified which pins, as recorded by the peer that wants to give up a copy. Pure; time
//! is passed in as monotonic milliseconds.
//!
//! A verification is opened only after an action is requested, and holders read their copies under its unique
//! id. So no clocks are compared, and reads for an earlier action do not count. Nothing is persisted: after a
//! restart or a change of leader, pending pins are verified again.

use super::guard::{CopyEvidence, CopyRelease};
use super::repin::PinPlacement;
use cid::Cid;
use libp2p::PeerId;
use pinfold_base::planted::{self, Bug};
use std::collections::BTreeMap;

/// Most pins under verification at once; the others wait for their turn.
pub const WINDOW: usize = 4_096;
/// Both the requesting peer and the holders drop a verification that has been inactive for this long.
pub const LEASE_MS: u64 = 600_000;
/// How long a copy that failed its verification counts as failed, which gives the holder time to repair it,
/// or another one the chance to stay instead. Doubles with each failure up to half of [`LEASE_MS`].
const FIRST_RETRY_MS: u64 = 3_000;

#[derive(Debug)]
struct Verification {
    id: u64,
    /// The pin's placement at the start. A change of `max` or `holders` means a new action.
    max: usize,
    holders: Vec<PeerId>,
    keeping: Vec<PeerId>,
    verified: Vec<PeerId>,
    failed: BTreeMap<PeerId, FailedVerification>,
    pursued_at: u64,
    is_paused: bool,
}

#[derive(Debug)]
struct FailedVerification {
    at: u64,
    pause: u64,
}

/// The open verifications of one peer, for one kind of action.
#[derive(Debug)]
pub struct Verifications {
    open: BTreeMap<Cid, Box<Verification>>,
    next_id: u64,
    leaving: Vec<PeerId>,
    has_paused: bool,
}

impl Verifications {
    /// `first_id` is random, so that holders can tell these verifications from all others.
    pub fn new(first_id: u64) -> Self {
        Verifications { open: BTreeMap::new(), next_id: first_id, leaving: Vec::new(), has_paused: false }
    }

    /// Closes the pin's verification if its placement has changed.
    pub fn observe(&mut self, cid: &Cid, pin: &PinPlacement<'_>) {
        if self.open.get(cid).is_some_and(|open| open.max != pin.max || open.holders != pin.holders) {
            self.close(cid);
        }
    }

    /// Updates the leaving peers. A new one means a new action, so the verifications of its pins start over.
    pub fn observe_leaving(&mut self, leaving: Vec<PeerId>) {
        for peer in leaving.iter().filter(|peer| !self.leaving.contains(peer)) {
            self.open.retain(|_, open| !open.holders.contains(peer) || planted::is(Bug::VerifiedOnceForAll));
        }
        self.leaving = leaving;
    }

    pub fn is_leaving(&self, peer: &PeerId) -> bool {
        self.leaving.contains(peer)
    }

    /// The holders that were last chosen to stay. Choosing them again saves what they have read so far.
    pub fn keeping(&self, cid: &Cid) -> &[PeerId] {
        self.open.get(cid).map_or(&[], |open| &open.keeping)
    }

    /// Combines a holder's report with the result of its verification.
    pub fn evidence(&self, cid: &Cid, peer: &PeerId, reported: CopyEvidence, now: u64) -> CopyEvidence {
        let Some(open) = self.open.get(cid).filter(|_| reported == CopyEvidence::Unverified) else {
            return reported;
        };
        if open.verified.contains(peer) {
            CopyEvidence::Verified
        } else if open.failed.get(peer).is_some_and(|failure| now < failure.at + failure.pause) {
            CopyEvidence::Failed
        } else {
            reported
        }
    }

    /// Opens or renews the verification for a release. Returns its id and the holders that have yet to
    /// verify, or `None` while the window is full.
    pub fn pursue(
        &mut self,
        cid: &Cid,
        pin: &PinPlacement<'_>,
        release: &CopyRelease,
        now: u64,
    ) -> Option<(u64, Vec<PeerId>)> {
        if !self.open.contains_key(cid) && !self.make_room() {
            return None;
        }
        let open = self.open.entry(*cid).or_insert_with(|| {
            self.next_id = self.next_id.wrapping_add(1);
            Box::new(Verification {
                id: self.next_id,
                max: pin.max,
                holders: pin.holders.to_vec(),
                keeping: Vec::new(),
                verified: Vec::new(),
                failed: BTreeMap::new(),
                pursued_at: now,
                is_paused: false,
            })
        });
        open.keeping.clone_from(&release.keeping);
        open.pursued_at = now;
        open.is_paused = false;
        Some((open.id, open.keeping.iter().filter(|peer| !open.verified.contains(peer)).copied().collect()))
    }

    /// The pin has to wait for a copy. Its results are kept unless another pin needs the room.
    pub fn pause(&mut self, cid: &Cid) {
        if let Some(open) = self.open.get_mut(cid) {
            open.is_paused = true;
            self.has_paused = true;
        }
    }

    fn make_room(&mut self) -> bool {
        if self.open.len() >= WINDOW && std::mem::take(&mut self.has_paused) {
            self.open.retain(|_, open| !open.is_paused);
        }
        self.open.len() < WINDOW
    }

    /// Records what a holder found in verification `id`.
    pub fn record(&mut self, cid: &Cid, id: u64, peer: PeerId, is_intact: bool, now: u64) {
        let Some(open) = self.open.get_mut(cid).filter(|open| open.id == id) else { return };
        if is_intact {
            open.verified.push(peer);
        } else {
            let pause = open.failed.get(&peer).map_or(FIRST_RETRY_MS, |last| last.pause * 2);
            open.failed.insert(peer, FailedVerification { at: now, pause: pause.min(LEASE_MS / 2) });
        }
    }

    pub fn close(&mut self, cid: &Cid) {
        if !planted::is(Bug::VerifiedOnceForAll) {
            self.open.remove(cid);
        }
    }

    /// Drops the verifications whose lease has run out.
    pub fn expire(&mut self, now: u64) {
        self.open.retain(|_, open| now < open.pursued_at + LEASE_MS);
    }

    pub fn clear(&mut self) {
        self.open.clear();
    }
}
