//! Which content and boards are public, and what names point to. `PublishingService` makes the changes.
//!
//! | file | contents |
//! |---|---|
//! | here, `report` | what the boards know of each other; what they have announced |
//! | `policy`, `catalogue` | what is public, and which board serves it; the marked entries |
//! | `gateway` | what the public gateway may answer, and which gateway a link uses |
//! | `names`, `keys`, `follow` | resolving names; the cluster's own; those that pins follow |

pub mod catalogue;
mod collected;
pub mod follow;
mod gateway;
pub mod keys;
pub mod names;
mod origins;
pub mod policy;
pub mod report;

pub use names::ResolvedPath;
pub use report::PinVisibility;

use crate::local::LocalPeer;
use crate::metrics::MetricsService;
use crate::rpc::{cid_of, Handlers};
use cid::Cid;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{boxed, Notify};
use pinfold_base::types::{PublicBoard, PublicScope, PublicStatus};
use pinfold_config::EmbeddedSection;
use pinfold_net::rpc::Method;
use pinfold_public::names::NameCache;
use pinfold_public::{Probe, PublicNode};
use pinfold_state::public::PublicChange;
use pinfold_state::Command;
use std::sync::Arc;
use std::time::Duration;

/// Returns the progress of the search for a CID.
const PROGRESS: Method<Vec<u8>, Option<String>> =
    Method::of_holders("public.progress", Duration::from_secs(2));

fn answers(calls: &Handlers<'_, PublicNetwork>) {
    calls.one(&PROGRESS, |service, _, cid| {
        Box::pin(async move { Ok(service.public_node()?.progress(&cid_of(&cid)?)) })
    });
    names::answers(calls);
    report::answers(calls);
}

fn all_private() -> Error {
    Error::conflict(here("no running board is on the public network: `pinfold public` puts one there"))
}

/// Knows which content and boards are public, and looks up names. Pins and files consult it.
pub struct PublicNetwork {
    local: Arc<LocalPeer>,
    metrics: Arc<MetricsService>,
    /// `None` on a private board.
    pub requested: Mutex<Option<Box<EmbeddedSection>>>,
    /// `None` on a private board; an error while it cannot join.
    pub public_node: Mutex<Option<Result<Arc<PublicNode>>>>,
    pub switched: Notify,
    pub folders: catalogue::MarkedEntries,
    pub versions: catalogue::PublishedVersions,
    /// Records of `ipfs routing put`.
    imported: NameCache,
    /// The pins that follow a name, as of the last review.
    pub following: Mutex<Vec<Cid>>,
}

impl PublicNetwork {
    pub fn new(local: &Arc<LocalPeer>, metrics: &Arc<MetricsService>) -> Arc<Self> {
        Arc::new(PublicNetwork {
            local: local.clone(),
            metrics: metrics.clone(),
            requested: Default::default(),
            public_node: Default::default(),
            switched: Default::default(),
            folders: Default::default(),
            versions: Default::default(),
            imported: Default::default(),
            following: Default::default(),
        })
    }

    /// Starts answering the other peers.
    pub fn start(self: &Arc<Self>) {
        let calls = self.local.rpc.answers(self.clone());
        answers(&calls);
    }

    /// This board's presence on the public network.
    pub fn public_node(&self) -> Result<Arc<PublicNode>> {
        self.public_node.lock().clone().unwrap_or_else(|| Err(all_private()))
    }

    #[boxed]
    pub async fn change_publicity(&self, change: PublicChange) -> Result<()> {
        self.local.check_writable()?;
        self.local.consensus().propose(Command::Public(change)).await.map(drop)
    }

    /// Sets the target settings for `PublishingService::settle_node`, and returns the previous ones.
    pub fn request_public(&self, settings: Option<Box<EmbeddedSection>>) -> Option<Box<EmbeddedSection>> {
        let before = std::mem::replace(
            &mut *self.requested.lock(),
            settings.filter(|settings| settings.public != PublicScope::Off),
        );
        self.switched.notify();
        before
    }

    pub fn requested_scope(&self) -> PublicScope {
        self.requested.lock().as_ref().map_or(PublicScope::Off, |settings| settings.public)
    }

    /// Everything is public only if both the board and the cluster say so: a pinning node that joins a family
    /// must not publish its photos.
    pub fn scope(&self) -> PublicScope {
        match self.requested_scope() {
            PublicScope::All if !self.local.publicity().is_ok_and(|row| row.everything == Some(true)) => {
                PublicScope::Marked
            }
            scope => scope,
        }
    }

    /// Empty on a board that is not on the public network.
    #[boxed]
    pub async fn probe_public(&self) -> Vec<Probe> {
        match self.public_node() {
            Ok(public_node) => public_node.probe().await,
            Err(_) => Vec::new(),
        }
    }

    pub fn public_status(&self) -> PublicStatus {
        let scope = self.scope();
        let public_node = self.public_node.lock().clone();
        let (reach, testing) = match public_node {
            _ if scope == PublicScope::Off => return PublicStatus::default(),
            Some(Ok(public_node)) => return public_node.status(scope),
            Some(Err(error)) => (error.to_string(), false),
            None => ("starting".to_owned(), true),
        };
        PublicStatus {
            board: PublicBoard { scope, reach, ..PublicBoard::default() },
            testing,
            ..PublicStatus::default()
        }
    }

    /// `None` for a private board.
    pub fn public_board(&self, member: &PeerId) -> Option<PublicBoard> {
        if *member == self.local.me() {
            Some(self.public_status().board).filter(|board| board.scope != PublicScope::Off)
        } else {
            self.metrics.readings.lock().last_ping(member)?.public
        }
    }

    /// The public boards that are running, in the same order on every board.
    pub fn public_boards(&self) -> Vec<(PeerId, PublicBoard)> {
        let host = self.local.rpc.host();
        let holders = std::collections::BTreeSet::from_iter(self.local.holder_ids());
        let running = holders.into_iter().filter(|peer| *peer == self.local.me() || host.is_connected(peer));
        running.filter_map(|peer| Some((peer, self.public_board(&peer)?))).collect()
    }

    /// Whether any board is known to share everything, running or not.
    pub fn shares_everything(&self) -> bool {
        self.widest_scope() == PublicScope::All
    }

    /// The same for precautions. A board that has not been heard since this one started may share everything, if
    /// the cluster allows that.
    pub fn may_share_everything(&self) -> bool {
        let is_unheard = |peer: &PeerId| {
            *peer != self.local.me() && self.metrics.readings.lock().last_ping(peer).is_none()
        };
        self.shares_everything()
            || self.local.holder_ids().iter().any(is_unheard)
                && self.local.publicity().map_or(true, |row| row.everything == Some(true))
    }

    /// The scope for reports, which must never call public content private.
    pub fn possible_scope(&self) -> PublicScope {
        if self.may_share_everything() {
            PublicScope::All
        } else {
            self.widest_scope()
        }
    }

    /// The public board that contacts the public network on this one's behalf; this board itself if it is
    /// public.
    pub fn public_delegate(&self) -> Result<PeerId> {
        let best = self
            .public_boards()
            .into_iter()
            .max_by_key(|(peer, board)| (*peer == self.local.me(), !board.addresses.is_empty()));
        best.map(|(peer, _)| peer).ok_or_else(all_private)
    }

    /// How the search for a pin is going, or why there is none.
    #[boxed]
    pub async fn search_progress(&self, cid: &Cid) -> Option<String> {
        let boards = self.public_boards();
        for (peer, _) in &boards {
            if let Ok(Some(progress)) = self.local.rpc.ask(*peer, &PROGRESS, &cid.to_bytes()).await {
                return Some(progress);
            }
        }
        match (self.local.find(cid).ok()??.mark() == Some(true), boards.is_empty()) {
            (true, true) => Some(all_private().to_string()),
            (false, false) if boards.iter().all(|(_, board)| board.scope == PublicScope::Marked) => {
                Some("not marked public, so only the boards are asked for it".to_owned())
            }
            _ => None,
        }
    }
}
