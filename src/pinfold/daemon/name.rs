//! Unique names for boards that use their host name, which is often just `raspberrypi`.

use pinfold_base::advice::here;
use pinfold_base::error::Result;
use pinfold_config::{Config, Env, PeerFolder};

/// Adopts and saves the name that the cluster assigned because the host name was taken. A name that the user
/// chose is kept.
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
    // Reload without environment overrides, which must not be saved.
    let (mut kept, _) = Config::load(folder, &Env::empty())?;
    kept.cluster.peername.clone_from(&given);
    kept.save(folder)?;
    config.cluster.peername = given;
    Ok(())
}
