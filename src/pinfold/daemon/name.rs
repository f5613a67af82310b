//! What a board is called that comes under the name of its machine: raspberrypi is the name of many.

use pinfold_base::advice::here;
use pinfold_base::error::Result;
use pinfold_config::{Config, Env, PeerFolder};

/// Takes the name that the cluster has given a board that joins, where that of its machine was taken. One that somebody chose
/// stays.
pub(super) fn settle(config: &mut Config, folder: &PeerFolder, given: Option<String>) -> Result<()> {
    let name = &config.cluster.peername;
    let Some(given) = given.filter(|given| given != name && *name == Config::default().cluster.peername)
    else {
        return Ok(());
    };
    log::info!(
        target: "cluster",
        "another board is called {name}: this one is now {given}; {}",
        here("`pinfold config set cluster.peername=NAME` gives it a better name")
    );
    // Without what variables say, which is for this run.
    let (mut kept, _) = Config::load(folder, &Env::empty())?;
    kept.cluster.peername.clone_from(&given);
    kept.save(folder)?;
    config.cluster.peername = given;
    Ok(())
}
