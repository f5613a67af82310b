//! This peer, as every service sees it: its parts, its settings, and what it knows of the members.

mod clocks;
mod figures;
mod reads;
mod time;
mod uptime;

pub use clocks::MemberClock;
pub use reads::TreeTotals;

use crate::accounts::Accounts;
use crate::settings::ClusterSettings;
use crate::ClusterParts;
use libp2p::PeerId;
use pinfold_base::error::{Error, Result};
use pinfold_base::types::VersionInfo;
use pinfold_base::worker::Workers;
use pinfold_config::ContentKeys;
use pinfold_ipfs::Ipfs;
use pinfold_net::rpc::Rpc;
use pinfold_net::{HostKeys, Key};
use pinfold_raft::Consensus;
use pinfold_state::store::StateStore;
use pinfold_state::topology::Topology;
use pinfold_state::{came_as_witness, invitations, recoveries, version, Member};
use pinfold_tracker::Tracker;
use std::sync::Arc;

/// What the services are built on. It changes nothing in the cluster.
pub struct LocalPeer {
    pub me: PeerId,
    pub name: String,
    pub rpc: Rpc,
    pub consensus: Consensus,
    pub state: Arc<dyn StateStore>,
    accounts: Arc<Accounts>,
    tracker: Tracker,
    pub ipfs: Arc<dyn Ipfs>,
    pub settings: ClusterSettings,
    pub workers: Workers,
}

impl LocalPeer {
    pub fn new(parts: ClusterParts) -> Arc<Self> {
        let ClusterParts { me, name, rpc, consensus, state, accounts, tracker, ipfs, settings, workers } =
            parts;
        Arc::new(LocalPeer { me, name, rpc, consensus, state, accounts, tracker, ipfs, settings, workers })
    }

    /// Starts answering the other peers, and comparing clocks with them.
    pub fn start(self: &Arc<Self>) -> smol::Task<()> {
        let calls = self.rpc.answers(self.clone());
        clocks::answers(&calls);
        uptime::answers(&calls);
        pinfold_base::runtime::spawn(time::follow_other_clocks(self.clone()))
    }

    pub fn workers(&self) -> &Workers {
        &self.workers
    }

    pub fn me(&self) -> PeerId {
        self.me
    }

    /// `GET /version`.
    pub fn version(&self) -> VersionInfo {
        VersionInfo { version: pinfold_base::VERSION.into() }
    }

    /// Checks that clients may change pins at this peer. Follower mode does not affect its duties in the
    /// cluster.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Conflict`] with ipfs-cluster's exact message, which clients match on.
    pub fn check_writable(&self) -> Result<()> {
        if !self.settings.follower {
            return Ok(());
        }
        Err(Error::conflict("this peer is configured to be in follower mode. Write operations are disabled"))
    }

    pub fn accounts(&self) -> &Arc<Accounts> {
        &self.accounts
    }

    pub fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    /// An unreadable state stops the peer anyway, so it is treated as having no zones.
    pub fn topology(&self) -> Topology {
        Topology::read(&*self.state).unwrap_or_default()
    }

    /// The ids that this cluster had before its recoveries, as backups write them.
    pub fn ancestors(&self) -> Result<Vec<String>> {
        Ok(recoveries(&*self.state)?.iter().map(|recovery| format!("{:016x}", recovery.from)).collect())
    }

    /// The ancestors' ids, followed by the current one.
    pub fn cluster_ids(&self) -> Result<Vec<String>> {
        let mut ids = self.ancestors()?;
        ids.push(format!("{:016x}", self.consensus.status().cluster_id));
        Ok(ids)
    }

    pub fn member_ids(&self) -> Vec<PeerId> {
        self.consensus.members().into_iter().map(|m| m.peer_id).collect()
    }

    /// The replicated name of a member; empty for any other peer.
    pub fn peer_name(&self, peer: &PeerId) -> String {
        let members = self.consensus.members();
        members.into_iter().find(|m| m.peer_id == *peer).map(|m| m.name).unwrap_or_default()
    }

    /// A peer's name and id, for messages.
    pub fn describe(&self, peer: &PeerId) -> String {
        let name = self.peer_name(peer);
        if name.is_empty() {
            peer.to_string()
        } else {
            format!("{name} ({peer})")
        }
    }

    /// This peer's IPFS node, for block-level reads.
    pub fn ipfs(&self) -> &Arc<dyn Ipfs> {
        &self.ipfs
    }

    /// The keys to the content that this peer knows.
    pub fn content_keys(&self) -> ContentKeys {
        self.settings.content_keys.clone()
    }

    /// Whether a peer is a member that may hold content.
    pub fn holds_content(&self, peer: &PeerId) -> Result<bool> {
        Ok(self.holder_ids().contains(peer) && !came_as_witness(&invitations(&*self.state)?, peer))
    }

    /// Whether every member knows the file tree.
    pub fn has_tree(&self) -> bool {
        self.cluster_version() >= version::FILES
    }

    /// Whether every member keeps pins and files as separate claims.
    pub fn has_claims(&self) -> bool {
        self.cluster_version() >= version::CLAIMS
    }

    /// Whether every member enforces roles and the scopes of tokens.
    pub fn has_roles(&self) -> bool {
        self.cluster_version() >= version::ROLES
    }

    /// Whether every member can apply the commands that repair claims and drop a full board's copies.
    pub fn checks_claims(&self) -> bool {
        self.cluster_version() >= version::CLAIM_CHECKS
    }

    /// Why a member did not answer, and since when it is silent.
    pub fn unreached(&self, member: &Member, error: &Error) -> String {
        match self.consensus.silent_since(member) {
            Some(since) => format!("{error} (silent since {} UTC)", since.plain()),
            None => error.to_string(),
        }
    }

    pub fn tracker(&self) -> &Tracker {
        &self.tracker
    }

    /// Whether this peer leads the cluster.
    pub fn leads(&self) -> bool {
        let status = self.consensus.status();
        status.leader == Some(status.raft_id)
    }

    /// The keys that open this cluster's network.
    pub fn keys(&self) -> HostKeys {
        self.rpc.host().keys().clone()
    }

    pub fn secret(&self) -> Result<Key> {
        let present = self.keys().ring().present;
        present.ok_or_else(|| {
            Error::conflict(
                "this cluster has no secret, so anyone can join: set cluster.secret on every board",
            )
        })
    }

    /// Determines which commands the log may contain. Raised once every member supports a newer version.
    pub fn cluster_version(&self) -> u16 {
        self.consensus.cluster_version()
    }

    /// Checks that every member understands `PinChange::Move`.
    ///
    /// # Errors
    /// If a member may run an older pinfold, which would have to stop on that command.
    pub fn can_reallocate(&self) -> Result<()> {
        self.consensus.check_version(version::REALLOCATE)
    }

    /// Whether this peer is a witness, by its own configuration.
    pub fn is_witness(&self) -> bool {
        self.settings.witness
    }

    /// The members that hold content: all but the witnesses.
    pub fn holder_ids(&self) -> Vec<PeerId> {
        let members = self.consensus.members().into_iter();
        members.filter(|m| !m.witness).map(|m| m.peer_id).collect()
    }
}
