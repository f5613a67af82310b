//! Keeps the [notes](FormerKubo) that an import from this peer's Kubo goes by. Failures are only logged: a full disk must
//! not prevent a start.

use futures::{future, TryStreamExt as _};
use pinfold_base::error::Result;
use pinfold_base::{lookup, runtime};
use pinfold_cluster::backup::former_kubo::FormerKubo;
use pinfold_config::{Config, IpfsSection, PeerFolder};
use pinfold_ipfs::kubo::inventory::is_empty_folder;
use pinfold_ipfs::removable::StoreLocation;
use pinfold_ipfs::Ipfs;
use pinfold_state::store::StateStore;
use std::sync::Arc;
use std::time::Duration;

/// How long a peer waits for the first of Kubo's pins.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// Notices a switch from Kubo to the embedded node. Returns whether a member uses Kubo for the first time.
pub(super) async fn note_kind_of_node(
    config: &Config,
    folder: &PeerFolder,
    state: &Arc<dyn StateStore>,
) -> bool {
    let store = match &config.ipfs {
        _ if config.consensus.witness => return false,
        IpfsSection::Http(_) => None,
        IpfsSection::Embedded(section) => Some(StoreLocation {
            blocks: config.resolve(folder, &section.data_folder),
            home: folder.path().to_owned(),
        }),
    };
    let state = state.clone();
    write(config, folder, move |kubo| match store {
        Some(store) => kubo.record_if_switched(&state, lookup::exists(&store.note())?).map(|()| false),
        None => kubo.note_use(&state),
    })
    .await
    .unwrap_or(false)
}

/// Call this before the peer joins a cluster, or first uses Kubo as a member. A board with a new card does not know that it has been a member.
pub(super) async fn note_older_pins(config: &Config, folder: &PeerFolder, ipfs: &dyn Ipfs) {
    if config.consensus.witness || !matches!(config.ipfs, IpfsSection::Http(_)) {
        return;
    }
    // A new Kubo pins the empty folder.
    let has_pins =
        async { ipfs.list_pins().await?.try_any(|(cid, _)| future::ready(!is_empty_folder(&cid))).await };
    if runtime::timeout(LIST_TIMEOUT, "Kubo", has_pins).await.unwrap_or(true) {
        write(config, folder, FormerKubo::note_older_pins).await;
    }
}

async fn write<T: Send + 'static>(
    config: &Config,
    folder: &PeerFolder,
    note: impl FnOnce(&FormerKubo) -> Result<T> + Send + 'static,
) -> Option<T> {
    let kubo = FormerKubo::new(folder.path(), &config.resolve(folder, &config.consensus.data_folder));
    let written = runtime::unblock(move || note(&kubo)).await;
    if let Err(error) = &written {
        log::warn!(target: "service", "an import from this peer's Kubo may bring back pins that have ended: {error}");
    }
    written.ok()
}
