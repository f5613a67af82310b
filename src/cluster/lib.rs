//! What a pinfold cluster does, as services: membership, accounts, health and publishing, on top of the
//! pins of [`pinfold_peer`] and the tree of [`pinfold_files`].
//!
//! A service decides (with the allocator), proposes (to Raft), asks the other peers (by RPC) and merges their
//! answers in bounded memory. [`Cluster`] starts the services and hands them to the APIs and the daemon.
//!
//! | service | owns |
//! |---|---|
//! | [`NameService`] | this board's page, and its turn at answering the cluster's name |
//! | [`RecoveryService`] | the members that a recovery has given up |
//! | `SecretService` | secrets on their way into the vaults |
//! | [`AccountService`] | changes of users and tokens |
//! | [`MembershipService`] | removals under way |
//! | [`BackupJobService`] | this board's running backup or restore |
//! | [`HealthService`] | the ping, this board's sensors and history, and the last survey of the content |
//! | [`PublishingService`] | the workers that announce content and names |
//! | [`MirrorService`] | the running updates of mirrors, and this board's job for their disks |
//! | [`BackupService`], [`EventService`] | nothing; the subscriptions |
//!
//! # Invariants
//! - A service uses only services above it in this table, and gets them in its constructor.
//! - An operation that depends on the caller takes a [`Principal`], and checks its rights.
//! - Other crates reach pins, entries and blocks only through [`FileService::view`], so an API cannot leave
//!   out the caller.
//! - No service holds state that is not replicated, measured, cached or in flight.
//! - Reads are local and may be a moment old. Writes are answered when a majority has them durably.
//!
//! # Tasks
//! Each service starts its own [workers](pinfold_base::worker), which `pinfold health workers` lists.
//!
#![doc = include_str!("call-paths.md")]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod accounts;
pub mod backup;
pub mod backup_jobs;
mod compat;
mod events;
#[cfg(feature = "testing")]
#[path = "../../tests/fuzz/targets/calls.rs"]
pub mod fuzz;
mod health;
mod membership;
pub mod mirrors;
mod naming;
pub mod notices;
mod peer_view;
mod publishing;
mod recovery;
#[cfg(test)]
mod tests;

pub use accounts::named_tokens::NewToken;
pub use accounts::users::{AccountService, FolderDisposal};
pub use backup::BackupService;
pub use backup_jobs::BackupJobService;
pub use events::{
    ClusterEvent, EventService, LogPosition, Subscription, SubscriptionStart, MAX_SUBSCRIPTIONS,
};
pub use health::at_risk::{FileAtRisk, RiskFilter};
pub use health::content::{ContentHealth, NamedPinTally, PinTally, UnfetchedPins};
pub use health::explanations::{Explanation, ProblemCause, ProblemSeverity};
pub use health::overview::{names, roughly, Overview, Problem, ProblemKind};
pub use health::vitals::{BoardJob, BoardJobKind, BoardVitals, DiskSpace, NetworkTraffic, VitalsHistory};
pub use health::HealthService;
pub use membership::joining::{join, JoinReply, JoinRequest};
pub use membership::trust::{GuestReply, GuestRequest, JoinHandler};
pub use membership::witness::join as join_as_witness;
pub use membership::zones::parse_zone;
pub use membership::{content_key, founding, MembershipService};
pub use mirrors::MirrorService;
pub use naming::{NameService, OpenPage, PageEndpoint};
pub use pinfold_files::pins::bulk::{ImportSummary, PlannedPin, RefusedLine};
pub use pinfold_files::uploads::add::{
    AddOptions, AddPart, PartKind, PreservedAttributes, MAX_DEPTH as MAX_FOLDERS, MAX_ENTRIES,
};
pub use pinfold_files::FileService;
pub use pinfold_peer::audit::AuditLog;
pub use pinfold_peer::local::TreeTotals;
pub use pinfold_peer::metrics::{Informer, MetricSource, MetricsService, NotReady};
pub use pinfold_peer::pins::health::PinHealth;
pub use pinfold_peer::pins::hold::CollectionHold;
pub use pinfold_peer::pins::options::{KeptOptions, PinOptions};
pub use pinfold_peer::pins::summary::{ReplicaSummary, RequestStatus};
pub use pinfold_peer::pins::unfetched::{PinPast, UnfetchedReason};
pub use pinfold_peer::pins::{UnfetchedRemoval, UploadGuard, NOT_PINNED};
pub use pinfold_raft::journal::ExpiredPins;

pub use peer_view::PeerView;
pub use pinfold_peer::network::{PublicNetwork, ResolvedPath};
pub use pinfold_peer::placement::copies::MemberStore;
pub use pinfold_peer::placement::leftovers::{
    record_inherited_pins, BoardLeftovers, FormerCluster, Leftover, LeftoverList, PrivateContentList,
};
pub use pinfold_peer::placement::repin::{MoveProgress, PeerShare};
pub use pinfold_peer::placement::scrub::{BoardScrub, ScrubStatus};
pub use pinfold_peer::placement::PlacementService;
pub use pinfold_peer::principal::Principal;
pub use pinfold_peer::settings::ClusterSettings;
pub use pinfold_peer::{monitor, ClusterParts, RPC_PROTOCOL};
pub use publishing::{kubo_keys, pinning_service, PublishingService};
pub use recovery::{FormerMembers, RecoveryService, RecoveryStatus};

use accounts::secrets::SecretService;
use parking_lot::Mutex;
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_peer::local::LocalPeer;
use pinfold_peer::pins::PinService;
use std::sync::Arc;

/// The running services of this peer; clone is cheap.
#[derive(Clone)]
pub struct Cluster(Arc<Services>);

struct Services {
    local: Arc<LocalPeer>,
    metrics: Arc<MetricsService>,
    naming: Arc<NameService>,
    recovery: Arc<RecoveryService>,
    network: Arc<PublicNetwork>,
    placement: Arc<PlacementService>,
    #[cfg(test)]
    pins: Arc<PinService>,
    files: Arc<FileService>,
    accounts: Arc<AccountService>,
    membership: Arc<MembershipService>,
    health: Arc<HealthService>,
    publishing: Arc<PublishingService>,
    backups: Arc<BackupService>,
    mirrors: Arc<MirrorService>,
    backup_jobs: Arc<BackupJobService>,
    events: Arc<EventService>,
    tasks: Mutex<Vec<smol::Task<()>>>,
}

impl Cluster {
    /// Starts answering the other peers, and starts the workers.
    pub fn start(parts: ClusterParts) -> Result<Cluster> {
        pinfold_base::spill::use_folder(pinfold_base::durable::folder_of(&parts.settings.drained_file));
        let local = LocalPeer::new(parts);
        let metrics = MetricsService::new(&local);
        let naming = NameService::new(&local, &metrics);
        let recovery = RecoveryService::new(&local, &naming);
        let secrets = SecretService::new(&local);
        let network = PublicNetwork::new(&local, &metrics);
        let placement = PlacementService::new(&local, &metrics)?;
        let pins = PinService::new(&local, &metrics, &network, &placement);
        let files = FileService::new(&local, &metrics, &network, &placement, &pins);
        let accounts = AccountService::new(&local, &secrets, &files);
        let membership = MembershipService::new(&local, &metrics, &recovery, &placement, &accounts);
        let backup_jobs = BackupJobService::new(&local, &files);
        let health = HealthService::new(
            &local,
            &metrics,
            &network,
            &placement,
            &pins,
            &files,
            &naming,
            &recovery,
            &backup_jobs,
        );
        let publishing = PublishingService::new(&local, &metrics, &secrets, &network, &pins, &files, &health);
        let mirrors =
            MirrorService::new(&local, &metrics, &secrets, &network, &placement, &pins, &files, &backup_jobs);
        let backups =
            BackupService::new(&local, &metrics, &secrets, &network, &placement, &pins, &files, &mirrors);
        let events = EventService::new(&local);

        let clocks = local.start();
        naming.start();
        recovery.start();
        network.start();
        backup_jobs.start();
        let tasks = [
            vec![clocks],
            pins.start(),
            health.start(),
            metrics.start(),
            membership.start(),
            secrets.start(),
            placement.start(),
            files.start(),
            accounts.start(),
            publishing.start(),
            mirrors.start(),
            backups.start(),
        ];
        let tasks = Mutex::new(tasks.into_iter().flatten().collect());
        Ok(Cluster(Arc::new(Services {
            local,
            metrics,
            naming,
            recovery,
            network,
            placement,
            #[cfg(test)]
            pins,
            files,
            accounts,
            membership,
            health,
            publishing,
            backups,
            mirrors,
            backup_jobs,
            events,
            tasks,
        })))
    }

    /// Stops the workers; calls in flight run until they finish or time out.
    #[boxed]
    pub async fn stop(&self) {
        let tasks = std::mem::take(&mut *self.0.tasks.lock());
        for task in tasks {
            task.cancel().await;
        }
        self.0.health.save_space_history().await;
        self.0.membership.stop().await;
        self.0.publishing.close_node().await;
    }

    pub fn local(&self) -> PeerView<'_> {
        PeerView(&self.0.local)
    }

    pub fn metrics(&self) -> &Arc<MetricsService> {
        &self.0.metrics
    }

    pub fn naming(&self) -> &Arc<NameService> {
        &self.0.naming
    }

    pub fn recovery(&self) -> &Arc<RecoveryService> {
        &self.0.recovery
    }

    pub fn network(&self) -> &Arc<PublicNetwork> {
        &self.0.network
    }

    pub fn placement(&self) -> &Arc<PlacementService> {
        &self.0.placement
    }

    #[cfg(test)]
    fn pins(&self) -> &Arc<PinService> {
        &self.0.pins
    }

    pub fn files(&self) -> &Arc<FileService> {
        &self.0.files
    }

    pub fn accounts(&self) -> &Arc<AccountService> {
        &self.0.accounts
    }

    pub fn audit(&self) -> AuditLog<'_> {
        AuditLog::of(&self.0.local)
    }

    pub fn membership(&self) -> &Arc<MembershipService> {
        &self.0.membership
    }

    pub fn health(&self) -> &Arc<HealthService> {
        &self.0.health
    }

    pub fn publishing(&self) -> &Arc<PublishingService> {
        &self.0.publishing
    }

    pub fn mirrors(&self) -> &Arc<MirrorService> {
        &self.0.mirrors
    }

    pub fn backups(&self) -> &Arc<BackupService> {
        &self.0.backups
    }

    pub fn backup_jobs(&self) -> &Arc<BackupJobService> {
        &self.0.backup_jobs
    }

    pub fn events(&self) -> &Arc<EventService> {
        &self.0.events
    }
}
