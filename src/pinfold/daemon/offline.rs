//! Commands on a folder: opening a peer to other machines, and `state export | cleanup` of a
//! stopped one (they take the lock, so a running daemon refuses them).

use super::{enter, legacy};
use crate::compat::upgrade;
use pinfold_base::error::Result;
use pinfold_base::lookup;
use pinfold_config::{self as config, reach, Config, Env, PeerFolder};
use pinfold_raft::recover;
use pinfold_state::store::{self, LogStore as _, StateStore};
use pinfold_state::{transfer, PinReader, StateMachine};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

/// Lets other machines reach this folder's peer from its next start on. Returns one line per change.
pub fn open(folder: &PeerFolder) -> Result<Vec<String>> {
    // A secret from the environment counts, but environment overrides must not be saved to the file.
    let secret = Config::load(folder, &Env::process())?.0.cluster.secret;
    let (mut config, _) = Config::load(folder, &Env::empty())?;
    let own = std::mem::replace(&mut config.cluster.secret, secret);
    let changes = reach::open(&mut config)?;
    config.cluster.secret = own;
    if !changes.is_empty() {
        config.save(folder)?;
    }
    Ok(changes)
}

/// Locks the folder of a stopped peer and loads its configuration.
fn stopped(folder: &PeerFolder, what: &str) -> Result<(Config, config::FolderLock)> {
    let lock = folder.lock(what)?;
    let (config, _) = Config::load(folder, &Env::process())?;
    Ok((config, lock))
}

/// Writes every pin, one JSON object per line. Returns how many.
pub fn state_export(folder: &PeerFolder, out: &mut dyn Write) -> Result<u64> {
    let (config, _lock) = stopped(folder, "state export")?;
    let data = config.resolve(folder, &config.consensus.data_folder);
    legacy::refuse(folder, &data)?;
    if !lookup::exists(&data)? {
        return Ok(0);
    }
    let state = replayed(&data).map_err(|error| upgrade::explain(error, folder, &data))?;
    transfer::export(&PinReader::new(state), out)
}

/// The state with every committed entry applied: after a kill the state environment lags the log. Nothing is
/// written: what is replayed stays in the overlay.
pub(super) fn replayed(data: &Path) -> Result<Arc<dyn StateStore>> {
    let (log, state) = store::open(data)?;
    let state: Arc<dyn StateStore> = Arc::new(state);
    let own = log.incarnation().raft_id;
    recover::replay(&log, &mut StateMachine::open(state.clone())?, own)?;
    Ok(state)
}

/// Rotates the state of this peer away: the next start founds or joins anew.
pub fn state_cleanup(folder: &PeerFolder) -> Result<()> {
    let (config, _lock) = stopped(folder, "state cleanup")?;
    let data = config.resolve(folder, &config.consensus.data_folder);
    super::leftovers::record_offline(folder, &data)?;
    legacy::clean_up(folder, &data, config.consensus.backups_rotate as usize)?;
    enter::forget_removal(folder);
    super::formation::MergeHistory::end_merge(folder, false);
    Ok(())
}
