//! Keeps the [notes](FormerKubo) that an import from this peer's Kubo goes by.

use pinfold_base::{lookup, runtime};
use pinfold_cluster::backup::former_kubo::FormerKubo;
use pinfold_config::{Config, IpfsSection, PeerFolder};
use pinfold_ipfs::removable::StoreLocation;
use pinfold_state::store::StateStore;
use std::sync::Arc;

/// Notices a switch from Kubo to the embedded node. A failure is only logged: a full disk must not prevent a start.
pub(super) async fn note_kind_of_node(config: &Config, folder: &PeerFolder, state: &Arc<dyn StateStore>) {
    let store = match &config.ipfs {
        _ if config.consensus.witness => return,
        IpfsSection::Http(_) => None,
        IpfsSection::Embedded(section) => Some(StoreLocation {
            blocks: config.resolve(folder, &section.data_folder),
            home: folder.path().to_owned(),
        }),
    };
    let kubo = FormerKubo::new(folder.path(), &config.resolve(folder, &config.consensus.data_folder));
    let state = state.clone();
    let noted = runtime::unblock(move || match store {
        Some(store) => kubo.record_if_switched(&state, lookup::exists(&store.note())?),
        None => kubo.begin_use(),
    });
    if let Err(error) = noted.await {
        log::warn!(target: "service", "an import from this peer's Kubo may bring back pins that have ended: {error}");
    }
}
