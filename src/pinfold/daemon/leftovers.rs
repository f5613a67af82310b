//! Records what the IPFS node holds for this peer, and its secrets, before its Raft data is set aside.
//!
//! Failures are only logged, since setting the data aside is also the remedy for damaged data. The node then
//! keeps its pins.

use super::offline::replayed;
use pinfold_base::durable;
use pinfold_base::error::{Error, Result};
use pinfold_cluster::accounts::VAULT_FILE;
use pinfold_cluster::backup::former_kubo::FormerKubo;
use pinfold_cluster::{FormerCluster, LeftoverList, PrivateContentList};
use pinfold_config::PeerFolder;
use pinfold_raft::RaftStatus;
use pinfold_state::store::{self, LogStore as _, StateStore, StoreOptions};
use pinfold_state::tree::Tree;
use pinfold_state::{RaftRole, StateMachine};
use std::path::Path;
use std::sync::Arc;

/// For a peer that has just stopped. Blocks.
pub(super) fn record(folder: &PeerFolder, data: &Path, state: &Arc<dyn StateStore>, status: &RaftStatus) {
    let covered_by = status.superseded.filter(|notice| notice.covered).map(|notice| notice.into);
    // A superseded board may have lacked the majority needed to apply the end of its log.
    let last = status.superseded.is_none().then(|| state.applied());
    let former = FormerCluster { cluster_id: status.cluster_id, raft_id: status.raft_id, last, covered_by };
    if let Err(error) = list(folder, data, state, former) {
        log::warn!(target: "service", "cannot record what this peer has pinned, so that stays pinned in IPFS: {error}");
    }
}

/// For data that is not open, and may be missing or damaged. Blocks.
pub(super) fn record_offline(folder: &PeerFolder, data: &Path) {
    let record = || -> Result<()> {
        if store::recover::size(data, &StoreOptions::default())?.is_none() {
            return Ok(());
        }
        keep_vault(folder, data);
        let own = store::open(data)?.0.incarnation();
        let state = replayed(data)?;
        let members = StateMachine::open(state.clone())?.members();
        let is_sole_voter =
            members.iter().all(|member| (member.role == RaftRole::Voter) == (member.raft_id == own.raft_id));
        let former = FormerCluster {
            cluster_id: own.cluster_id,
            raft_id: own.raft_id,
            // A sole voter's data may be an older copy, whose later entries are in no other log.
            last: (!is_sole_voter).then(|| state.applied()),
            covered_by: None,
        };
        list(folder, data, &state, former)
    };
    if let Err(error) = record() {
        log::warn!(target: "service", "cannot record what this peer has pinned, so that stays pinned in IPFS: {error}");
    }
}

fn list(folder: &PeerFolder, data: &Path, state: &Arc<dyn StateStore>, former: FormerCluster) -> Result<()> {
    let tree = Tree(state.clone());
    if let Err(error) = PrivateContentList::in_folder(folder.path()).record(&tree) {
        log::warn!(
            target: "service",
            "cannot record which content was private, so the next cluster's users can read it by its CID: {error}"
        );
    }
    LeftoverList::in_folder(folder.path()).record(state, former)?;
    FormerKubo::new(folder.path(), data).note_departure(&tree)
}

/// The next cluster deletes the secrets that it does not know, such as the keys of names and sources.
pub(super) fn keep_vault(folder: &PeerFolder, data: &Path) {
    let copied = match std::fs::read(folder.path().join(VAULT_FILE)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return,
        read => read
            .map_err(Error::from)
            .and_then(|secrets| durable::write_private(&data.join(VAULT_FILE), &secrets)),
    };
    if let Err(error) = copied {
        log::warn!(target: "service", "cannot keep a copy of {VAULT_FILE} with the former cluster's data: {error}");
    }
}
