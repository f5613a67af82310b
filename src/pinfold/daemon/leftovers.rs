//! Records what the IPFS node holds for this peer, and its secrets, before its Raft data is set aside.
//!
//! Failures are only logged, since setting the data aside is also the remedy for damaged data. The node then
//! keeps its pins. If the disk is full, the data gets a marker instead, and is read at the next start.

use super::offline::replayed;
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_base::{durable, lookup};
use pinfold_cluster::accounts::VAULT_FILE;
use pinfold_cluster::backup::former_kubo::FormerKubo;
use pinfold_cluster::{FormerCluster, LeftoverList, PrivateContentList};
use pinfold_config::PeerFolder;
use pinfold_raft::RaftStatus;
use pinfold_state::store::{self, rotate, LogStore as _, StateStore, StoreOptions};
use pinfold_state::tree::Tree;
use pinfold_state::{RaftRole, StateMachine};
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

/// An empty file, so that it needs no free block. It moves with the data.
const UNRECORDED: &str = "leftovers-unrecorded";
const PINS_STAY: &str = "cannot record what this peer has pinned, so that stays pinned in IPFS";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    First,
    /// At the next start. It is the last chance, so it does not pass over a failed read.
    Postponed,
}

impl Attempt {
    /// Returns the errors after which another attempt may succeed, and only logs the others.
    fn or_warn(self, done: Result<()>, what: impl Display) -> Result<()> {
        let Err(error) = done else { return Ok(()) };
        if error.kind() == Kind::Full || error.kind() == Kind::Io && self == Attempt::Postponed {
            return Err(error);
        }
        log::warn!(target: "service", "{what}: {error}");
        Ok(())
    }
}

/// For a peer that has just stopped. Blocks.
pub(super) fn record(
    folder: &PeerFolder,
    data: &Path,
    state: &Arc<dyn StateStore>,
    status: &RaftStatus,
) -> Result<()> {
    let covered_by = status.superseded.filter(|notice| notice.covered).map(|notice| notice.into);
    // A superseded board may have lacked the majority needed to apply the end of its log.
    let last = status.superseded.is_none().then(|| state.applied());
    let former = FormerCluster { cluster_id: status.cluster_id, raft_id: status.raft_id, last, covered_by };
    postpone_if_full(
        data,
        keep_vault(folder, data, Attempt::First)
            .and_then(|()| list(folder, data, state, former, Attempt::First)),
    )
}

/// The same for data that is not open, and may be missing or damaged.
pub(super) fn record_offline(folder: &PeerFolder, data: &Path) -> Result<()> {
    if !lookup::exists(data)? {
        return Ok(());
    }
    // The rotation may delete older data.
    record_postponed(folder, data)?;
    postpone_if_full(data, read_and_list(folder, data, Attempt::First))
}

/// Records the data that was last set aside, if it has a marker. Call this before the next cluster starts. Blocks.
///
/// # Errors
/// [`Kind::Full`] if there is still no room, and [`Kind::Io`] if the data cannot be read.
pub(super) fn record_postponed(folder: &PeerFolder, data: &Path) -> Result<()> {
    let old = rotate::old_name(data, 0);
    if !lookup::exists(&old.join(UNRECORDED))? {
        return Ok(());
    }
    let recorded = read_and_list(folder, &old, Attempt::Postponed);
    rotate::release_space(&old);
    let failure = "cannot record this peer's former pins, nor which of them were private";
    if let Err(error) = Attempt::Postponed.or_warn(recorded, failure) {
        let fix = if error.kind() == Kind::Full { "free some space" } else { "check the disk" };
        let message = format!(
            "cannot record which content was private in {} ({error}): {fix}, or delete that folder, after which users \
             can read that content by its CID",
            old.display()
        );
        return Err(Error::new(error.kind(), message));
    }
    durable::remove(&old.join(UNRECORDED))
}

fn postpone_if_full(data: &Path, recorded: Result<()>) -> Result<()> {
    let marker = data.join(UNRECORDED);
    if Attempt::First.or_warn(recorded, PINS_STAY).is_ok() {
        // A join that fails puts the data back with its marker. One that stays only has the data read again.
        let _ = std::fs::remove_file(&marker);
        return Ok(());
    }
    std::fs::File::create(&marker)
        .context(format!("cannot set {} aside until a file on its disk is deleted", data.display()))?;
    durable::sync_folder(data)?;
    log::warn!(
        target: "service",
        "the disk is too full to record this peer's pins and which content was private: free some space, and \
         the next start records them"
    );
    Ok(())
}

fn read_and_list(folder: &PeerFolder, data: &Path, attempt: Attempt) -> Result<()> {
    if store::recover::size(data, &StoreOptions::default())?.is_none() {
        return Ok(());
    }
    keep_vault(folder, data, attempt)?;
    let own = store::open(data)?.0.incarnation();
    let state = replayed(data)?;
    let members = StateMachine::open(state.clone())?.members();
    let is_sole_voter =
        members.iter().all(|member| (member.role == RaftRole::Voter) == (member.raft_id == own.raft_id));
    let former = FormerCluster {
        cluster_id: own.cluster_id,
        raft_id: own.raft_id,
        // A sole voter's data may be an older copy, whose later entries are in no other log.
        // Postponed data may be that of a superseded board.
        last: (attempt == Attempt::First && !is_sole_voter).then(|| state.applied()),
        covered_by: None,
    };
    list(folder, data, &state, former, attempt)
}

fn list(
    folder: &PeerFolder,
    data: &Path,
    state: &Arc<dyn StateStore>,
    former: FormerCluster,
    attempt: Attempt,
) -> Result<()> {
    let tree = Tree(state.clone());
    attempt.or_warn(
        PrivateContentList::in_folder(folder.path()).record(&tree),
        "cannot record which content was private, so the next cluster's users can read it by its CID",
    )?;
    LeftoverList::in_folder(folder.path()).record(state, former)?;
    FormerKubo::new(folder.path(), data).note_departure(&tree)
}

/// The next cluster deletes the secrets that it does not know, such as the keys of names and sources.
fn keep_vault(folder: &PeerFolder, data: &Path, attempt: Attempt) -> Result<()> {
    let copied = lookup::read_if_present(&folder.path().join(VAULT_FILE)).and_then(|secrets| {
        secrets.map_or(Ok(()), |secrets| durable::write_private(&data.join(VAULT_FILE), &secrets))
    });
    attempt.or_warn(copied, format!("cannot keep a copy of {VAULT_FILE} with the former cluster's data"))
}
