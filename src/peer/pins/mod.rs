//! Plain pins and the pinning service's requests: making, changing and ending them, and their status on each
//! board.
//!
//! | file | contents |
//! |---|---|
//! | here, `options`, `amend`, `update` | pinning and unpinning; changing a pin that exists; copying its options |
//! | `requests`, `versions` | requests of the pinning service; names with versions, for mixed clusters |
//! | `depth` | a recursive pin or a request for a CID whose direct pin is deepened |
//! | `replacement` | replaced pins, which stay until their successors have their copies |
//! | `parts` | pins that keep the parts of an incomplete upload |
//! | `status`, `health`, `summary` | what the holders say |
//! | `unfetched`, `dead` | pins that no board has ever had; listing and removing them |
//! | `content`, `garbage`, `waiting_pins`, `damaged_links`, `uploaded_roots`, `repos` | the boards' IPFS stores, and their garbage collection |
//! | `upload_hold`, `hold_release` | uploads in a composite cluster: their protection in the lower cluster, and its end |
//!
//! Rights are not checked here: APIs pin through `pinfold_files::Files`.

pub mod amend;
mod content;
mod damaged_links;
mod dead;
mod depth;
mod garbage;
pub mod health;
pub mod hold;
mod hold_release;
pub mod options;
pub mod parts;
mod plain;
mod reclaim;
pub mod replacement;
pub(crate) mod repos;
mod requests;
pub(crate) mod status;
pub mod summary;
pub mod unchecked;
pub mod unfetched;
pub mod update;
mod upload_hold;
mod uploaded_roots;
mod version_chains;
pub mod versions;
mod waiting_pins;

pub use content::{UploadGuard, UploadLock};
pub use dead::UnfetchedRemoval;

use crate::local::LocalPeer;
use crate::metrics::MetricsService;
use crate::network::PublicNetwork;
use crate::pins::options::{KeptOptions, PinOptions};
use crate::placement::PlacementService;
use cid::Cid;
use libp2p::PeerId;
use pinfold_allocator as allocator;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::content::must_be_content;
use pinfold_base::runtime::{self, boxed, Notify};
use pinfold_state::{Command, Outcome, Pin, PinChange, PinMode};
use std::sync::Arc;
use std::time::Duration;

/// ipfs-cluster's message for a CID that is not pinned; clients match this exact text.
pub const NOT_PINNED: &str = "pin is not part of the pinset";
/// How long a new pin waits for a board to say whether it has the content.
const CONTENT_PROBE_TIMEOUT: Duration = Duration::from_millis(250);

/// Changes the pin list, and asks the holders about it.
pub struct PinService {
    local: Arc<LocalPeer>,
    metrics: Arc<MetricsService>,
    network: Arc<PublicNetwork>,
    placement: Arc<PlacementService>,
    lanes: amend::PinLocks,
    plain: plain::PlainPins,
    /// Notified when a claim was replaced or has ended.
    claim_ended: Notify,
    /// Notified when this peer has collected garbage.
    pub collected: Arc<Notify>,
    last_reclaim: smol::lock::Mutex<Option<reclaim::LastCollection>>,
    pub uploads: UploadLock,
    upload_hold: Arc<upload_hold::UploadHold>,
    checked: smol::lock::Mutex<hold_release::CheckedPins>,
    /// Held throughout a collection in an external IPFS daemon.
    collecting: Arc<smol::lock::Mutex<()>>,
    uploaded_roots: Arc<uploaded_roots::UploadedRoots>,
}

impl PinService {
    pub fn new(
        local: &Arc<LocalPeer>,
        metrics: &Arc<MetricsService>,
        network: &Arc<PublicNetwork>,
        placement: &Arc<PlacementService>,
    ) -> Arc<Self> {
        Arc::new(PinService {
            local: local.clone(),
            metrics: metrics.clone(),
            network: network.clone(),
            placement: placement.clone(),
            lanes: Default::default(),
            plain: Default::default(),
            claim_ended: Notify::default(),
            collected: Arc::default(),
            last_reclaim: Default::default(),
            uploads: Default::default(),
            upload_hold: upload_hold::UploadHold::of(local.settings.folder.path()),
            checked: smol::lock::Mutex::default(),
            collecting: Arc::default(),
            uploaded_roots: uploaded_roots::UploadedRoots::of(local.settings.folder.path()),
        })
    }

    /// Starts answering the other peers, and the workers.
    pub fn start(self: &Arc<Self>) -> Vec<smol::Task<()>> {
        let calls = self.local.rpc.answers(self.clone());
        amend::answers(&calls);
        dead::answers(&calls);
        health::answers(&calls);
        reclaim::answers(&calls);
        replacement::answers(&calls);
        repos::answers(&calls);
        status::answers(&calls);
        unfetched::answers(&calls);
        upload_hold::answers(&calls);
        garbage::register_wanted_content(self);
        vec![
            self.local.workers.start(replacement::ReplacementReview::new(self)),
            runtime::spawn(self.clone().spread_late_arrivals()),
            runtime::spawn(self.clone().keep_releasing_holds()),
        ]
    }

    /// Creates or changes the plain pin, and returns it once committed, with a full-precision timestamp. An
    /// existing pin keeps the options named in `options.keep`.
    ///
    /// # Errors
    /// Bad options, not enough peers, a direct pin over a recursive one, no majority.
    #[boxed]
    pub async fn pin(&self, cid: Cid, options: PinOptions) -> Result<Pin> {
        self.local.check_writable()?;
        self.local.check_clock(options.expire_at).await?;
        let pin = if options.keep != KeptOptions::default() && options.pin_update.is_none() {
            self.pin_again(cid, &options).await?
        } else {
            let pin = match self.build_pin(cid, &options).await {
                Err(error) if matches!(error.kind(), Kind::Conflict | Kind::NotFound) => {
                    self.local.catch_up().await?;
                    self.build_pin(cid, &options).await?
                }
                built => built?,
            };
            self.commit(pin).await?
        };
        self.confirm_depth(cid, &options).await?;
        Ok(pin)
    }

    /// The pin to commit, as far as this peer knows.
    async fn build_pin(&self, cid: Cid, options: &PinOptions) -> Result<Pin> {
        match options.pin_update {
            Some(source) => self.updated(cid, source, options).await,
            None => self.prepared(cid, options).await,
        }
    }

    /// A pin with defaults filled in, checked, and allocated.
    async fn prepared(&self, cid: Cid, options: &PinOptions) -> Result<Pin> {
        let existing = self.local.find(&cid)?;
        self.placed(self.described(cid, options)?, existing.as_ref(), &options.user_allocations).await
    }

    /// Allocates holders to a pin that replaces `existing`.
    #[boxed]
    pub async fn placed(&self, mut pin: Pin, existing: Option<&Pin>, preferred: &[PeerId]) -> Result<Pin> {
        if existing.is_some_and(|e| e.is_recursive_for_good() && pin.mode == PinMode::Direct) {
            return Err(Error::conflict(
                "cannot repin a CID which is already pinned in recursive mode (new pin is pinned as direct). Unpin it first.",
            ));
        }
        let current = match existing {
            Some(existing) => self.placement.holders_to_keep(existing, pin.replication_max).await,
            None if preferred.is_empty() => self.present_holders(&pin).await,
            None => Vec::new(),
        };
        self.metrics.until_settled(pin.replication_min).await;
        pin.allocations = self.metrics.allocate(&pin, &current, preferred)?;
        // The response names these holders, so they are the ones to stay when the leader drops the others.
        let has_surplus = |old: &Pin| {
            old.is_everywhere() || old.allocations.iter().any(|peer| !pin.allocations.contains(peer))
        };
        if existing.is_some_and(has_surplus) {
            self.placement.prefer_holders(&pin.cid, &pin.allocations).await;
        }
        Ok(pin)
    }

    /// The boards that already have a new pin's content through another claim, which may end at any moment.
    /// Skipped with Kubo, where asking would slow down every pin.
    async fn present_holders(&self, pin: &Pin) -> Vec<PeerId> {
        if pin.is_everywhere() || self.local.ipfs.embedded().is_none() || self.local.holder_ids().len() < 2 {
            return Vec::new();
        }
        self.placement.boards_with(&pin.cid, CONTENT_PROBE_TIMEOUT).await
    }

    /// A pin with defaults filled in and checked, not allocated yet.
    pub fn described(&self, cid: Cid, options: &PinOptions) -> Result<Pin> {
        must_be_content(&cid)?;
        let mut pin = Pin::new(cid, Timestamp::now());
        options.describe(&mut pin);
        (pin.replication_min, pin.replication_max) = self.factors(options)?;
        check_expiry(&pin)?;
        Ok(pin)
    }

    /// The validated replication factors, with 0 replaced by the default.
    pub fn factors(&self, options: &PinOptions) -> Result<(i32, i32)> {
        let (min, max) = self.factors_or_defaults(options);
        allocator::check_factors(min, max)?;
        Ok((min, max))
    }

    /// The replication factors, with 0 replaced by the default.
    pub fn factors_or_defaults(&self, options: &PinOptions) -> (i32, i32) {
        let settings = &self.local.settings;
        let or = |given: i32, default: i32| if given == 0 { default } else { given };
        (
            or(options.replication_min, settings.replication_min),
            or(options.replication_max, settings.replication_max),
        )
    }

    /// Commits a pin and returns it as stored, with the precise time.
    #[boxed]
    pub async fn commit(&self, mut pin: Pin) -> Result<Pin> {
        let change = if self.local.has_claims() {
            PinChange::Claim(vec![pin.clone()])
        } else {
            PinChange::Put(Box::new(pin.clone()))
        };
        self.local.consensus.propose(Command::Pin(change)).await?;
        pin.keep_mark(self.local.find(&pin.cid)?.and_then(|stored| stored.mark()));
        Ok(pin)
    }

    /// Ends the plain pin and the requests, and returns the record as it was.
    ///
    /// # Errors
    /// NotFound `pin is not part of the pinset`; no majority.
    #[boxed]
    pub async fn unpin(&self, cid: Cid) -> Result<Pin> {
        self.local.check_writable()?;
        self.bypass(&cid).await?;
        match self.local.consensus.propose(Command::Pin(PinChange::Remove(cid))).await? {
            Outcome::Pin(pin) => {
                self.claim_ended.notify();
                Ok(*pin)
            }
            Outcome::Done | Outcome::Moved(_) => {
                Err(Error::internal("the unpin was committed without reporting the removed pin"))
            }
        }
    }
}

pub fn check_expiry(pin: &Pin) -> Result<()> {
    if !pin.expire_at.is_zero() && pin.expire_at <= Timestamp::now() {
        return Err(Error::invalid("pin.ExpireAt set before current time"));
    }
    Ok(())
}
