//! `state upgrade` converts a stopped peer's data to the current format. Also provides the error for a daemon
//! that finds older data.

use crate::daemon::legacy;
use pinfold_base::advice::of;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_config::{Config, Env, PeerFolder};
use pinfold_raft::bootstrap::goes_on;
use pinfold_state::store::upgrade::{plan, UpgradeNeed, UpgradePlan};
use pinfold_state::store::{self, StateStore, StoreOptions};
use pinfold_state::StateMachine;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UpgradeOutcome {
    /// There is no data yet: the first start makes it.
    NoData,
    /// The data already has this format. A path means that an upgrade interrupted at its last step has now
    /// been completed, and says where the old data is.
    Current(u32, Option<PathBuf>),
    /// The user declined.
    Declined,
    Done(UpgradePlan),
}

/// Brings the data of a stopped peer to the present format, asking `agree` before anything is changed.
///
/// # Errors
/// The folder is in use; the data is ipfs-cluster's, damaged or from a newer pinfold; or the disk is full.
/// The data is then unchanged.
pub fn state_upgrade(
    folder: &PeerFolder,
    agree: &mut dyn FnMut(&UpgradePlan) -> Result<bool>,
) -> Result<UpgradeOutcome> {
    let _lock = folder.lock("state upgrade")?;
    let (config, _) = Config::load(folder, &Env::process())?;
    let data = config.resolve(folder, &config.consensus.data_folder);
    // A peer that is told whom to join moves the Go program's data aside by itself.
    if config.cluster.bootstrap.is_empty() {
        legacy::refuse(folder, &data)?;
    }
    upgrade(&data, agree)
}

/// The same for the data of a folder whose lock is held.
pub(crate) fn upgrade(
    data: &Path,
    agree: &mut dyn FnMut(&UpgradePlan) -> Result<bool>,
) -> Result<UpgradeOutcome> {
    let options = StoreOptions::default();
    let plan = match plan(data, &options)? {
        UpgradeNeed::NoData => return Ok(UpgradeOutcome::NoData),
        UpgradeNeed::Current { format, finished } => return Ok(UpgradeOutcome::Current(format, finished)),
        UpgradeNeed::Needed(plan) => plan,
    };
    if !agree(&plan)? {
        return Ok(UpgradeOutcome::Declined);
    }
    plan.run(&options, verify)?;
    Ok(UpgradeOutcome::Done(plan))
}

/// Opens a copy as a daemon would, and verifies its rows against the digest that the older release stored.
fn verify(copy: &Path) -> Result<()> {
    let (log, state) = store::open(copy)?;
    let state: Arc<dyn StateStore> = Arc::new(state);
    StateMachine::open(state.clone())?.verify()?;
    goes_on(&log, state.applied()).map(|_| ())
}

/// If opening failed because the data has an older format, returns an error with the exact command to upgrade
/// it.
pub(crate) fn explain(error: Error, folder: &PeerFolder, data: &Path) -> Error {
    if error.kind() != Kind::Version {
        return error;
    }
    match plan(data, &StoreOptions::default()) {
        Ok(UpgradeNeed::Needed(UpgradePlan { from, to, .. })) => Error::version(of(
            folder.path(),
            format!(
                "the data in {} has the older format {from}, but pinfold {} needs format {to}: run `pinfold state \
                 upgrade` (it keeps a backup), then start again",
                data.display(),
                pinfold_base::VERSION
            ),
        )),
        _ => error,
    }
}
