//! A member that is to become a witness runs as a holder until the others have verified their copies, and then
//! restarts.

use super::run::StopReason;
use async_channel::Sender;
use libp2p::PeerId;
use pinfold_base::error::{Context as _, Result};
use pinfold_base::runtime::{self, Backoff};
use pinfold_base::{durable, lookup};
use pinfold_cluster::{Cluster, LeftoverList};
use pinfold_state::store::{StateStore, Table};
use pinfold_state::StateMachine;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// In the data folder, from the end of the handover until the peer next starts as a holder.
const DONE_FILE: &str = "handed-over";
/// Each attempt makes the other boards read their copies, so the pauses grow long.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(24 * 3_600));

/// Whether this start must hand over first. Blocks.
pub(super) fn is_due(
    state: &Arc<dyn StateStore>,
    me: PeerId,
    data: &Path,
    leftovers: &LeftoverList,
    wants_witness: bool,
) -> Result<bool> {
    let done = data.join(DONE_FILE);
    if !lookup::exists(&done)? {
        return Ok(wants_witness
            && (state.count(Table::Local) > 0 || leftovers.exists()?)
            && StateMachine::open(state.clone())?
                .members()
                .iter()
                .any(|member| member.peer_id == me && !member.witness));
    }
    if !wants_witness {
        std::fs::remove_file(&done).context(done.display())?;
        durable::sync_folder(data)?;
    }
    Ok(false)
}

pub(super) async fn run(cluster: Cluster, me: PeerId, data: PathBuf, stop: Sender<StopReason>) {
    log::info!(target: "service", "this peer becomes a witness once the other boards have verified their copies");
    cluster.placement().announce_drained(true).await;
    let mut backoff = Backoff::new(PAUSES.0, PAUSES.1);
    while let Err(error) = attempt(&cluster, me, data.join(DONE_FILE)).await {
        log::warn!(target: "service", "this peer is not a witness yet, and will try again: {error}");
        runtime::sleep(backoff.pause()).await;
        backoff.failed();
    }
    let _ = stop.send(StopReason::BecomeWitness).await;
}

async fn attempt(cluster: &Cluster, me: PeerId, done: PathBuf) -> Result<()> {
    cluster.placement().hand_over_copies(me, &|_| {}).await?;
    runtime::unblock(move || durable::write_private(&done, b"")).await
}
