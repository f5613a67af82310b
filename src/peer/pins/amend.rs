//! Pins an already pinned CID again, keeping the options that the request leaves unset.
//!
//! Unset options ([`KeptOptions`]) are taken from the existing pin. That read-modify-write must be atomic, or
//! two concurrent changes could undo each other. So requests are forwarded to the leader, which serialises
//! the changes to each pin. If the leader cannot do it (it runs 0.4, or has just failed), the contacted peer
//! does it itself; the operation is idempotent.
//!
//! The expiry is the exception: pinning without one means keeping the content, and an old expiry would delete
//! it.
//!
//! Uploads take this path too, because of their expiry: the CID is the same whoever adds the content, and one
//! person's one-hour upload must not remove what another person keeps.

use super::PinService;
use crate::pins::options::{KeptOptions, PinOptions};
use crate::rpc::Handlers;
use cid::Cid;
use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_net::rpc::Method;
use pinfold_state::{Pin, PinMode};
use serde::{Deserialize, Serialize};
use smol::lock::Mutex;
use std::time::Duration;

/// The metadata key of a restore's provisional pin, which keeps content until its line of the pin list, or its requests, arrive.
/// The next restore may end such a pin, so no other pin inherits the key.
pub const PROVISIONAL_KEY: &str = "pinfold.restoring";
/// Pins, keeping the unset options, and returns the resulting pin.
const AMEND: Method<Amendment, Vec<u8>> = Method::of_holders("cluster.amend", REPLY_TIMEOUT);
/// How long the leader may take: a commit on slow cards, plus a few queued ahead of it.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// How often to check that the peer that was asked is still the leader.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of lock stripes, which bounds concurrent changes to different pins.
const LOCK_STRIPES: usize = 64;

/// Makes changes of one pin wait for each other.
pub(crate) struct PinLocks([Mutex<()>; LOCK_STRIPES]);

impl Default for PinLocks {
    fn default() -> Self {
        PinLocks(std::array::from_fn(|_| Mutex::new(())))
    }
}

impl PinLocks {
    fn of(&self, cid: &Cid) -> &Mutex<()> {
        // The last byte of a hash is evenly distributed.
        let last = cid.hash().digest().last().copied().unwrap_or_default();
        &self.0[usize::from(last) % LOCK_STRIPES]
    }
}

/// What one peer asks of the leader.
#[derive(Serialize, Deserialize)]
struct Amendment {
    /// The encoded pin, with defaults for unset options.
    pin: Vec<u8>,
    keep: KeptOptions,
    /// The preferred holders.
    preferred: Vec<Vec<u8>>,
    /// Whether the content has just been uploaded to the pin's allocations.
    uploaded: bool,
}

pub(crate) fn answers(calls: &Handlers<'_, PinService>) {
    calls.one(&AMEND, |service, _, amendment| {
        Box::pin(async move { Ok(service.amend_here(&amendment).await?.encode()) })
    });
}

impl PinService {
    /// Pins with `options`, taking the unset ones from the existing pin, if any.
    #[boxed]
    pub(crate) async fn pin_again(&self, cid: Cid, options: &PinOptions) -> Result<Pin> {
        self.amend(self.left_open(cid, options)?, options.keep, &options.user_allocations, false).await
    }

    /// A pin with defaults for unset options. Its replication factors are validated later, when both are
    /// known.
    pub fn left_open(&self, cid: Cid, options: &PinOptions) -> Result<Pin> {
        let open = PinOptions { replication_min: 0, replication_max: 0, ..options.clone() };
        let mut pin = self.described(cid, &open)?;
        (pin.replication_min, pin.replication_max) = self.factors_or_defaults(options);
        Ok(pin)
    }

    /// Pins content that has been uploaded to the allocations of `pin`.
    #[boxed]
    pub async fn pin_uploaded(&self, pin: Pin, keep: KeptOptions) -> Result<Pin> {
        if keep == KeptOptions::default() && pin.expire_at.is_zero() {
            return self.commit(pin).await;
        }
        self.amend(pin, keep, &[], true).await
    }

    /// Removes the expiry from a CID's plain pin, if it has one: adding without an expiry means pinning for
    /// good.
    #[boxed]
    pub async fn lift_expiry(&self, cid: Cid) -> Result<()> {
        match self
            .local
            .find_plain(&cid)?
            .filter(|plain| !plain.expire_at.is_zero() && !plain.is_over(Timestamp::now()))
        {
            Some(plain) => self.commit(Pin { expire_at: Timestamp::ZERO, ..plain }).await.map(drop),
            None => Ok(()),
        }
    }

    async fn amend(&self, pin: Pin, keep: KeptOptions, preferred: &[PeerId], uploaded: bool) -> Result<Pin> {
        // Check the limits here, because the leader would report an oversized record as corrupt.
        pin.check()?;
        let preferred = preferred.iter().map(|peer| peer.to_bytes()).collect();
        let amendment = Amendment { pin: pin.encode(), keep, preferred, uploaded };
        let leader = self.local.consensus.leader().map(|m| m.peer_id).filter(|id| *id != self.local.me);
        let Some(leader) = leader else { return self.amend_here(&amendment).await };
        let deposed = async {
            while self.local.consensus.leader().is_some_and(|m| m.peer_id == leader) {
                runtime::sleep(POLL_INTERVAL).await;
            }
            Err(Error::unavailable("it is no longer the leader"))
        };
        let answer = self.local.rpc.ask(leader, &AMEND, &amendment);
        match smol::future::or(answer, deposed).await {
            Ok(record) => {
                // Catch up so that the next read here sees the pin. It is committed even if that fails.
                if let Err(error) = self.local.catch_up().await {
                    log::debug!(target: "cluster", "{} is pinned, but this peer does not know it yet: {error}", pin.cid);
                }
                Pin::decode(&record)
            }
            Err(error) if matches!(error.kind(), Kind::Invalid | Kind::Conflict | Kind::NotFound) => {
                Err(error)
            }
            Err(error) => {
                log::debug!(target: "cluster", "the leader did not pin {} for us: {error}", pin.cid);
                self.amend_here(&amendment).await
            }
        }
    }

    async fn amend_here(&self, amendment: &Amendment) -> Result<Pin> {
        let mut pin = Pin::decode(&amendment.pin)?;
        let preferred = amendment.preferred.iter().map(|id| PeerId::from_bytes(id));
        let preferred = preferred
            .collect::<std::result::Result<Vec<_>, _>>()
            .map_err(|e| Error::invalid(format!("a peer sent an invalid peer id: {e}")))?;
        let _turn = self.lanes.of(&pin.cid).lock().await;
        // Like `catch_up`, but the error names the missing peers.
        self.local.consensus.majority().await?;
        let now = Timestamp::now();
        // An expired pin is only waiting to be removed.
        let old = self.local.find_plain(&pin.cid)?.filter(|old| !old.is_over(now));
        let before = (pin.replication_min, pin.replication_max);
        if let Some(old) = &old {
            // The direct pin of an upper cluster says nothing about this one.
            let mode = amendment.keep.mode && !(old.is_only_filed() && old.mode == PinMode::Direct);
            keep_open(&mut pin, old, KeptOptions { mode, ..amendment.keep });
        }
        if !amendment.uploaded {
            pin = self.placed(pin, old.as_ref(), &preferred).await?;
        } else if let Some(old) = &old {
            // Other claims have their own expiries.
            if !(old.only_requested && self.local.has_claims()) {
                keep_alive(&mut pin, old);
            }
            if before != (pin.replication_min, pin.replication_max) {
                // Prefer boards that already had the content or have just received it. If they are too few,
                // failover adds more.
                let current = if pin.allocations.is_empty() { &old.allocations } else { &pin.allocations };
                let chosen = self.metrics.allocate(&pin, current, &old.allocations);
                pin.allocations = chosen.unwrap_or_else(|_| old.allocations.clone());
            }
        }
        self.commit(pin).await
    }
}

/// Copies the unset options from the old pin, except the expiry.
pub fn keep_open(pin: &mut Pin, old: &Pin, keep: KeptOptions) {
    // An unnamed pin may take the new name.
    if keep.name && !old.name.is_empty() {
        pin.name.clone_from(&old.name);
    }
    if keep.mode {
        pin.mode = old.mode;
    }
    if keep.replication_min {
        pin.replication_min = old.replication_min;
    }
    if keep.replication_max {
        pin.replication_max = old.replication_max;
    }
    if keep.metadata {
        for (key, value) in old.metadata.iter().filter(|(key, _)| *key != PROVISIONAL_KEY) {
            pin.metadata.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
    if keep.origins {
        pin.origins.clone_from(&old.origins);
    }
    if keep.shard_size {
        pin.shard_size = old.shard_size;
    }
}

/// An upload has all the content, so its pin is recursive, and it never shortens the old pin's life.
pub fn keep_alive(pin: &mut Pin, old: &Pin) {
    pin.mode = PinMode::Recursive;
    if !pin.expire_at.is_zero() && (old.expire_at.is_zero() || old.expire_at > pin.expire_at) {
        pin.expire_at = old.expire_at;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pin(name: &str, copies: i32, expire_at: Timestamp) -> Pin {
        let mut pin = Pin::new(Cid::default(), Timestamp::now());
        pin.name = name.into();
        (pin.replication_min, pin.replication_max, pin.expire_at) = (copies, copies, expire_at);
        pin.metadata.insert(name.into(), name.into());
        pin
    }

    #[test]
    fn what_is_open_is_taken_over_and_nothing_else() {
        let later = Timestamp::now().plus(Duration::from_secs(60));
        let old = Pin { mode: PinMode::Direct, ..pin("old", 2, later) };
        let mut new = pin("new", 3, Timestamp::ZERO);
        keep_open(&mut new, &old, KeptOptions::default());
        assert_eq!(new, Pin { timestamp: new.timestamp, ..pin("new", 3, Timestamp::ZERO) });
        keep_open(
            &mut new,
            &old,
            KeptOptions { name: true, replication_min: true, metadata: true, ..KeptOptions::default() },
        );
        assert_eq!((new.name.as_str(), new.replication_min, new.replication_max), ("old", 2, 3));
        assert_eq!(new.metadata.len(), 2);
        keep_open(
            &mut new,
            &old,
            KeptOptions { mode: true, expiry: true, replication_max: true, ..KeptOptions::default() },
        );
        assert_eq!((new.mode, new.expire_at, new.replication_max), (PinMode::Direct, Timestamp::ZERO, 2));
    }

    #[test]
    fn an_upload_lengthens_and_never_shortens() {
        let at = |seconds| Timestamp::now().plus(Duration::from_secs(seconds));
        let (soon, late) = (at(10), at(100));
        for (new, old, then) in [
            (soon, Timestamp::ZERO, Timestamp::ZERO),
            (Timestamp::ZERO, soon, Timestamp::ZERO),
            (soon, late, late),
            (late, soon, late),
        ] {
            let mut new = pin("new", 1, new);
            keep_alive(&mut new, &pin("old", 1, old));
            assert_eq!(new.expire_at, then);
        }
    }
}
