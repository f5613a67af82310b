//! Startup checks for the `consensus.raft.witness` setting.
//!
//! A witness opens no IPFS node and fetches no content. The
//! other peers learn of it from the replicated state, which this peer updates once it runs
//! (`Consensus::update_self`). So that no content is lost in between, a peer that pins name as a holder
//! refuses to start as a witness, and one with content that is on every board first [hands that
//! over](super::witness_handover). It also refuses if the cluster's version is too old for witnesses.

use futures::StreamExt;
use libp2p::PeerId;
use pinfold_base::advice::{elsewhere, here};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::text::counted;
use pinfold_config::{Config, PeerFolder};
use pinfold_state::store::StateStore;
use pinfold_state::{came_as_witness, invitations, version, PinReader, StateMachine};
use std::sync::Arc;

/// Checks that an existing folder is configured as a witness, when `--witness` is given.
pub(super) fn agrees(folder: &PeerFolder, config: &Config) -> Result<()> {
    if config.consensus.witness {
        return Ok(());
    }
    Err(Error::conflict(here(format!(
        "{} makes this peer one that holds content, but --witness is only for a new folder: stop the peer (after \
         `pinfold drain`, if it has content) and set \"witness\": true in consensus.raft of that file",
        folder.service_json().display()
    ))))
}

/// Checks that a member may resume as a witness.
///
/// # Errors
/// It holds copies, the cluster does not support witnesses yet, or the state cannot be read.
pub(super) async fn check_can_become_witness(state: &Arc<dyn StateStore>, me: PeerId) -> Result<()> {
    let store = state.clone();
    let machine = runtime::unblock(move || StateMachine::open(store)).await?;
    let members = machine.members();
    let known = members.iter().find(|m| m.peer_id == me);
    if known.is_some_and(|m| m.witness) {
        return Ok(());
    }
    let speaks = machine.cluster_version();
    if speaks < version::WITNESS {
        return Err(Error::version(here(format!(
            "consensus.raft.witness is true, but the cluster speaks version {speaks} and a witness needs version {}: \
             set it to false until every peer runs pinfold {} (see `pinfold peers ls -e json`)",
            version::WITNESS,
            version::first_release(version::WITNESS)
        ))));
    }
    let mut pins = PinReader::new(state.clone()).stream();
    let (mut named, mut everywhere) = (0u64, 0u64);
    while let Some(pin) = pins.next().await {
        let pin = pin?;
        named += u64::from(pin.allocations.contains(&me));
        everywhere += u64::from(pin.is_everywhere());
    }
    if named > 0 {
        return Err(Error::conflict(here(format!(
            "consensus.raft.witness is true, but this peer holds {}: set it to false, start this peer, move its \
             copies to others (`pinfold drain {me}`), and then make it a witness",
            counted(named, "pin")
        ))));
    }
    let holders = members.iter().filter(|m| m.peer_id != me && !m.witness).count();
    if holders == 0 {
        return Err(Error::conflict(format!(
            "consensus.raft.witness is true, but no other peer of this cluster holds content (only this \
             one has {}): set it to false, or let another peer join first",
            counted(everywhere, "pin")
        )));
    }
    Ok(())
}

/// Checks that a member may resume as a peer that holds content.
///
/// # Errors
/// It was invited as a witness, or the state cannot be read.
pub(super) async fn may_hold_content(state: &Arc<dyn StateStore>, me: PeerId) -> Result<()> {
    let store = state.clone();
    let is_bound = runtime::unblock(move || {
        let came = came_as_witness(&invitations(&*store)?, &me);
        Ok::<_, Error>(
            came && StateMachine::open(store)?.members().iter().any(|m| m.peer_id == me && m.witness),
        )
    });
    if is_bound.await? {
        return Err(Error::conflict(here(format!(
            "consensus.raft.witness is false, but this board was invited as a witness, which gets no content key: \
             set it to true, or remove the board (`pinfold peers rm {me}`) and invite it again"
        ))));
    }
    Ok(())
}

/// The error for a witness that would have to found a cluster.
pub(super) fn not_alone() -> Error {
    Error::conflict(elsewhere(
        "a witness holds no content and cannot found a cluster: start a peer that holds content first, \
            then join it with `pinfold join TOKEN --witness`",
    ))
}
