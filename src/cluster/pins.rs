//! pin, unpin, update, and reads of the shared state.

use super::versions::Older;
use super::Cluster;
use crate::{Keep, PinOptions};
use cid::Cid;
use futures::stream::BoxStream;
use libp2p::PeerId;
use pinfold_allocator::{self as allocator, Candidate, Request, Weighed};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::content;
use pinfold_state::tree::Viewer;
use pinfold_state::{Command, Outcome, Pin, PinChange, PinMode, PinType, Pins, Share, Shares};
use pinfold_tracker::Tracker;

/// What ipfs-cluster says when a CID is not pinned; clients look for this very text.
pub(crate) const NOT_PINNED: &str = "pin is not part of the pinset";

impl Cluster {
    fn pins(&self) -> Pins {
        Pins::new(self.inner.state.clone())
    }

    /// One pin. Read on the executor: it is in the overlay or a few hot pages away.
    pub fn find(&self, cid: &Cid) -> Result<Option<Pin>> {
        self.pins().get(cid)
    }

    /// What a plain pin of a CID starts from: the one that exists, or else the record without what would outlast other claims.
    pub(super) fn find_plain(&self, cid: &Cid) -> Result<Option<Pin>> {
        let Some(mut pin) = self.find(cid)? else { return Ok(None) };
        let own = Shares::of(&self.tree(), &pin)?.pin;
        own.unwrap_or(Share { copies: pin.factors(), public: None }).describe(&mut pin);
        if own.is_none() {
            pin.expire_at = Timestamp::ZERO;
        }
        Ok(Some(pin))
    }

    /// Makes or changes the plain pin; answers when committed. The pin as stored, but with the full-precision timestamp. Of a pin that exists
    /// stays what `options.keep` says.
    ///
    /// # Errors
    /// Bad options, not enough peers, a direct pin over a recursive one, no majority.
    pub async fn pin(&self, cid: Cid, options: PinOptions) -> Result<Pin> {
        self.check_writable()?;
        self.check_clock(options.expire_at).await?;
        if options.keep != Keep::default() && options.pin_update.is_none() {
            return self.pin_again(cid, &options).await;
        }
        let pin = match self.drafted(cid, &options).await {
            Err(error) if matches!(error.kind(), Kind::Conflict | Kind::NotFound) => {
                self.catch_up().await?;
                self.drafted(cid, &options).await?
            }
            drafted => drafted?,
        };
        self.commit(pin).await
    }

    /// Waits until local reads are as fresh as this moment. Before a write is refused, or left out, for what they say:
    /// what another peer acknowledged a moment ago may still be on its way here.
    pub async fn catch_up(&self) -> Result<()> {
        self.inner.consensus.read_index().await
    }

    /// The pin to commit, as far as this peer knows.
    async fn drafted(&self, cid: Cid, options: &PinOptions) -> Result<Pin> {
        match options.pin_update {
            Some(source) => self.updated(cid, source, options).await,
            None => self.prepared(cid, options).await,
        }
    }

    /// A new pin that takes everything from `source` but name and expiry.
    pub(super) async fn updated(&self, cid: Cid, source: Cid, options: &PinOptions) -> Result<Pin> {
        let from = self.find(&source)?.ok_or_else(|| Error::not_found(NOT_PINNED))?;
        if from.kind != PinType::Data {
            return Err(Error::invalid(format!("cannot update from {source}: it is not an ordinary pin")));
        }
        let mut pin = Pin {
            cid,
            pin_update: Some(source),
            timestamp: Timestamp::now(),
            requests: Vec::new(),
            only_requested: false,
            ..from
        };
        if !options.name.is_empty() {
            pin.name.clone_from(&options.name);
        }
        if let Some(expiry) = options.expire_at {
            pin.expire_at = expiry;
        }
        check_expiry(&pin)?;
        Ok(pin)
    }

    /// A pin with defaults filled in, checked, and allocated.
    async fn prepared(&self, cid: Cid, options: &PinOptions) -> Result<Pin> {
        let existing = self.find(&cid)?;
        self.placed(self.described(cid, options)?, existing.as_ref(), &options.user_allocations).await
    }

    /// A pin with its holders, where `existing` is what it takes the place of.
    pub(super) async fn placed(
        &self,
        mut pin: Pin,
        existing: Option<&Pin>,
        preferred: &[PeerId],
    ) -> Result<Pin> {
        if existing.is_some_and(|e| e.mode == PinMode::Recursive && pin.mode == PinMode::Direct) {
            return Err(Error::conflict(
                "cannot repin a CID which is already pinned in recursive mode (new pin is pinned as direct). Unpin it first.",
            ));
        }
        let current = match existing {
            Some(existing) => self.holders_to_keep(existing, pin.replication_max).await,
            None => Vec::new(),
        };
        self.until_settled(pin.replication_min).await;
        pin.allocations = self.allocate(&pin, &current, preferred)?;
        // The answer names these, so they are the ones to stay when the leader drops the others.
        let has_surplus = |old: &Pin| {
            old.is_everywhere() || old.allocations.iter().any(|peer| !pin.allocations.contains(peer))
        };
        if existing.is_some_and(has_surplus) {
            self.prefer_holders(&pin.cid, &pin.allocations).await;
        }
        Ok(pin)
    }

    /// A pin with defaults filled in and checked, not allocated yet.
    pub(super) fn described(&self, cid: Cid, options: &PinOptions) -> Result<Pin> {
        content::must_be_content(&cid)?;
        let mut pin = Pin::new(cid, Timestamp::now());
        options.describe(&mut pin);
        (pin.replication_min, pin.replication_max) = self.factors(options)?;
        check_expiry(&pin)?;
        Ok(pin)
    }

    /// Replication factors with the defaults for what is 0, validated.
    pub(super) fn factors(&self, options: &PinOptions) -> Result<(i32, i32)> {
        let (min, max) = self.factors_or_defaults(options);
        allocator::check_factors(min, max)?;
        Ok((min, max))
    }

    /// Replication factors with the defaults for what is 0.
    pub(super) fn factors_or_defaults(&self, options: &PinOptions) -> (i32, i32) {
        let settings = &self.inner.settings;
        let or = |given: i32, default: i32| if given == 0 { default } else { given };
        (
            or(options.replication_min, settings.replication_min),
            or(options.replication_max, settings.replication_max),
        )
    }

    /// Chooses the holders of a pin from the members that have every metric allocation goes by.
    pub(super) fn allocate(
        &self,
        pin: &Pin,
        current: &[PeerId],
        preferred: &[PeerId],
    ) -> Result<Vec<PeerId>> {
        let candidates = if pin.is_everywhere() { Vec::new() } else { self.candidates() };
        let (min, max) = (pin.replication_min, pin.replication_max);
        allocator::allocate(&Request { min, max, current, preferred, candidates: &candidates })
    }

    /// The members that may get a pin: alive, neither drained nor full, no witnesses, their content at hand, with every metric.
    pub(super) fn candidates(&self) -> Vec<Candidate> {
        let readings = &self.inner.readings;
        let (monitor, now) = (readings.lock(), readings.now_ms());
        let names = &self.inner.settings.allocate_by;
        self.holder_ids()
            .into_iter()
            .filter(|peer| monitor.reading(crate::monitor::PING, peer, now).is_some())
            .filter(|peer| monitor.reading(crate::monitor::DRAINED, peer, now).is_none())
            .filter(|peer| monitor.reading(crate::monitor::CONTENT_AWAY, peer, now).is_none())
            .filter(|peer| !monitor.is_full(peer))
            .filter_map(|peer| {
                let metrics = names
                    .iter()
                    .map(|name| {
                        let r = monitor.reading(name, &peer, now)?;
                        Some(Weighed {
                            weight: r.weight,
                            value: r.value.clone(),
                            partitionable: r.partitionable,
                        })
                    })
                    .collect::<Option<Vec<_>>>()?;
                Some(Candidate { peer, machine: monitor.machine(&peer), metrics })
            })
            .collect()
    }

    /// Commits a pin and answers it as stored, with the precise time.
    pub(super) async fn commit(&self, pin: Pin) -> Result<Pin> {
        let change = if self.has_claims() {
            PinChange::Claim(vec![pin.clone()])
        } else {
            PinChange::Put(Box::new(pin.clone()))
        };
        self.inner.consensus.propose(Command::Pin(change)).await?;
        Ok(pin)
    }

    /// Ends the plain pin and the requests; the record as it was.
    ///
    /// # Errors
    /// NotFound `pin is not part of the pinset`; no majority.
    pub(super) async fn unpin(&self, cid: Cid) -> Result<Pin> {
        self.check_writable()?;
        match self.inner.consensus.propose(Command::Pin(PinChange::Remove(cid))).await? {
            Outcome::Pin(pin) => Ok(*pin),
            Outcome::Done | Outcome::Moved(_) => {
                Err(Error::internal("the unpin was committed without reporting the removed pin"))
            }
        }
    }

    /// One pin of the shared state (local read).
    ///
    /// # Errors
    /// NotFound `pin is not part of the pinset`.
    pub async fn allocation(&self, cid: &Cid) -> Result<Pin> {
        self.find(cid)?.ok_or_else(|| Error::not_found(NOT_PINNED))
    }

    /// The shared state, in key order, constant memory.
    pub fn allocations(&self) -> BoxStream<'static, Result<Pin>> {
        self.pins().stream()
    }

    /// What `make` makes of the same, `rows` pins at a time, off the executor.
    pub fn pages_of_pins<T: Send + 'static>(
        &self,
        rows: usize,
        make: impl Fn(Vec<Pin>) -> T + Clone + Send + 'static,
    ) -> BoxStream<'static, Result<T>> {
        self.pins().pages(rows, make)
    }

    /// Number of pins.
    pub fn count(&self) -> u64 {
        self.pins().count()
    }

    pub(super) fn tracker(&self) -> &Tracker {
        &self.inner.tracker
    }

    /// Proposes the removal of pins that have expired, and of older versions whose time is over. The leader's task: the members' clocks decide when to propose,
    /// the log decides what is removed.
    pub(super) async fn expire(&self) -> Result<()> {
        let status = self.inner.consensus.status();
        if status.leader != Some(status.raft_id) {
            return Ok(());
        }
        let now = self.time().await;
        let known = *self.inner.next_expiry.lock();
        // A state in which nothing has happened since has the same expiries: an idle board stays idle.
        if known.is_some_and(|(at, next)| at == status.applied && next.is_none_or(|expiry| expiry > now)) {
            return Ok(());
        }
        let (mut pins, mut next, mut older) = (self.allocations(), None, Vec::new());
        while let Some(pin) = futures::StreamExt::next(&mut pins).await {
            let pin = pin?;
            older.extend(Older::of(&pin));
            if pin.expire_at.is_zero() || pin.only_requested {
                continue;
            }
            if pin.expire_at <= now {
                // Nothing is removed of a pin that was prolonged, or is gone already.
                if let Outcome::Pin(pin) = self
                    .inner
                    .consensus
                    .propose(Command::Pin(PinChange::Expire(pin.cid, pin.expire_at)))
                    .await?
                {
                    let (name, at) = (&pin.name, pin.expire_at.plain());
                    log::info!(target: "cluster", "unpinned {} ({name:?}): it expired on {at} UTC", pin.cid);
                }
            }
            next = Some(next.map_or(pin.expire_at, |next: Timestamp| next.min(pin.expire_at)));
        }
        let files = self.files(Viewer::Board).expire_added(now).await?;
        let next = self.thin_out(now, older).await?.into_iter().chain(next).chain(files).min();
        *self.inner.next_expiry.lock() = Some((status.applied, next));
        Ok(())
    }
}

pub(super) fn check_expiry(pin: &Pin) -> Result<()> {
    if !pin.expire_at.is_zero() && pin.expire_at <= Timestamp::now() {
        return Err(Error::invalid("pin.ExpireAt set before current time"));
    }
    Ok(())
}
