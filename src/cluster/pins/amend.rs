//! Pinning again what is pinned already: what was not given stays as it is.
//!
//! Whatever a request leaves open ([`KeptOptions`]) is taken from the pin that exists. Between that look and the write nobody may
//! come, or one of two people who change a pin in the same moment would undo what the other did. So the leader does it,
//! whoever was asked, and does one change of a pin after the other. Where it cannot (it runs 0.4, or has just gone) the peer that
//! was asked does it itself: to do it twice changes nothing more.
//!
//! An expiry is the exception: who pins without one wants to keep the content, and an old expiry would delete it.
//!
//! Uploads come here, too, for the sake of their expiry: content is the same whoever adds it, and one person's upload
//! for an hour must not end what another one keeps.

use super::PinService;
use crate::rpc::Handlers;
use crate::{KeptOptions, PinOptions};
use cid::Cid;
use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime;
use pinfold_net::rpc::Method;
use pinfold_state::{Pin, PinMode};
use serde::{Deserialize, Serialize};
use smol::lock::Mutex;
use std::time::Duration;

/// Pin this, and keep what it leaves open; the pin as it is then.
const AMEND: Method<Amendment, Vec<u8>> = Method::of_holders("cluster.amend", LIMIT);
/// How long the leader may take: a commit on slow cards, and some in line before it.
const LIMIT: Duration = Duration::from_secs(10);
/// How soon it is noticed that the leader who was asked does not lead any more.
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// Changes of different pins that may be under way at one time.
const LANES: usize = 64;

/// Makes changes of one pin wait for each other.
pub(crate) struct PinLocks([Mutex<()>; LANES]);

impl Default for PinLocks {
    fn default() -> Self {
        PinLocks(std::array::from_fn(|_| Mutex::new(())))
    }
}

impl PinLocks {
    fn of(&self, cid: &Cid) -> &Mutex<()> {
        // The end of a hash is as good as any number.
        let last = cid.hash().digest().last().copied().unwrap_or_default();
        &self.0[usize::from(last) % LANES]
    }
}

/// What one peer asks of the leader.
#[derive(Serialize, Deserialize)]
struct Amendment {
    /// The pin as a record, with defaults for what was left open.
    pin: Vec<u8>,
    keep: KeptOptions,
    /// Who is to get a copy before others.
    preferred: Vec<Vec<u8>>,
    /// Whether its content has just been stored by those that the pin names.
    uploaded: bool,
}

pub(crate) fn answers(calls: &Handlers<'_, PinService>) {
    calls.one(&AMEND, |service, _, asked| {
        Box::pin(async move { Ok(service.amend_here(&asked).await?.encode()) })
    });
}

impl PinService {
    /// Pins with what `options` gives, and keeps of a pin that exists what they leave open.
    pub(crate) async fn pin_again(&self, cid: Cid, options: &PinOptions) -> Result<Pin> {
        self.amend(self.left_open(cid, options)?, options.keep, &options.user_allocations, false).await
    }

    /// A pin with defaults for what the options leave open. Whether its factors go together shows when both are known.
    pub(crate) fn left_open(&self, cid: Cid, options: &PinOptions) -> Result<Pin> {
        let open = PinOptions { replication_min: 0, replication_max: 0, ..options.clone() };
        let mut pin = self.described(cid, &open)?;
        (pin.replication_min, pin.replication_max) = self.factors_or_defaults(options);
        Ok(pin)
    }

    /// Pins what was uploaded and lies with those that `pin` names.
    pub(crate) async fn pin_uploaded(&self, pin: Pin, keep: KeptOptions) -> Result<Pin> {
        if keep == KeptOptions::default() && pin.expire_at.is_zero() {
            return self.commit(pin).await;
        }
        self.amend(pin, keep, &[], true).await
    }

    /// Makes the plain pin of a CID last, if it has one that expires: to add without an expiry is to pin for good.
    pub(crate) async fn lift_expiry(&self, cid: Cid) -> Result<()> {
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
        // The leader takes a record beyond the limits for a damaged one.
        pin.check()?;
        let preferred = preferred.iter().map(|peer| peer.to_bytes()).collect();
        let asked = Amendment { pin: pin.encode(), keep, preferred, uploaded };
        let leader = self.local.consensus.leader().map(|m| m.peer_id).filter(|id| *id != self.local.me);
        let Some(leader) = leader else { return self.amend_here(&asked).await };
        let deposed = async {
            while self.local.consensus.leader().is_some_and(|m| m.peer_id == leader) {
                runtime::sleep(LOOK_AGAIN).await;
            }
            Err(Error::unavailable("it is no longer the leader"))
        };
        let answer = self.local.rpc.ask(leader, &AMEND, &asked);
        match smol::future::or(answer, deposed).await {
            Ok(record) => {
                // Who asks next must see it here. That it is pinned is true whether or not we get to know.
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
                self.amend_here(&asked).await
            }
        }
    }

    async fn amend_here(&self, asked: &Amendment) -> Result<Pin> {
        let mut pin = Pin::decode(&asked.pin)?;
        let preferred = asked.preferred.iter().map(|id| PeerId::from_bytes(id));
        let preferred = preferred
            .collect::<std::result::Result<Vec<_>, _>>()
            .map_err(|e| Error::invalid(format!("a peer sent an invalid peer id: {e}")))?;
        let _turn = self.lanes.of(&pin.cid).lock().await;
        // As fresh as this moment, like `catch_up`; and where that cannot be, the person hears who is missing.
        self.local.consensus.majority().await?;
        let now = Timestamp::now();
        // One that is over is only waiting to be removed.
        let old = self.local.find_plain(&pin.cid)?.filter(|old| !old.is_over(now));
        let before = (pin.replication_min, pin.replication_max);
        if let Some(old) = &old {
            keep_open(&mut pin, old, asked.keep);
        }
        if !asked.uploaded {
            pin = self.placed(pin, old.as_ref(), &preferred).await?;
        } else if let Some(old) = &old {
            // Other claims keep the content for their own time.
            if !(old.only_requested && self.local.has_claims()) {
                keep_alive(&mut pin, old);
            }
            if before != (pin.replication_min, pin.replication_max) {
                // Who has it anyway, or has just got it; if those are too few now, the failover finds others.
                let current = if pin.allocations.is_empty() { &old.allocations } else { &pin.allocations };
                let chosen = self.metrics.allocate(&pin, current, &old.allocations);
                pin.allocations = chosen.unwrap_or_else(|_| old.allocations.clone());
            }
        }
        self.commit(pin).await
    }
}

/// Takes over what was left open, but for an expiry.
pub(crate) fn keep_open(pin: &mut Pin, old: &Pin, keep: KeptOptions) {
    // What came without a name may get one.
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
        for (key, value) in &old.metadata {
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

/// An upload brings all of the content, for at least as long as it was to be kept.
pub(crate) fn keep_alive(pin: &mut Pin, old: &Pin) {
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
