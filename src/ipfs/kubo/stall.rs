//! Connections that the daemon has, but does not fetch through.
//!
//! In Kubo 0.42 and older, Bitswap overlooks a node that connects while the daemon is starting, and requests
//! nothing from it as long as that connection lasts (ipfs/boxo#1201). Boards on a LAN find a restarting
//! daemon at once, so its pins would wait forever for content that they have. The API does not show which
//! nodes were overlooked; the only sign is a stalled pin. Pins also stall when nobody has the content, so
//! each connection is dropped at most once per run of the daemon.

use super::answers::DisconnectAnswer;
use super::http::arg;
use super::Kubo;
use crate::NodeRun;
use libp2p::PeerId;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::time::Duration;

/// A pin without progress for this long has stalled, and so has one that times out sooner.
pub(super) const STALL_THRESHOLD: Duration = Duration::from_secs(10);
/// How long the daemon may take to drop a connection.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct StallDetector(Mutex<StallState>);

#[derive(Default)]
struct StallState {
    run: Option<NodeRun>,
    /// A pin has stalled since the last check.
    stalled: bool,
    /// The nodes whose connection was dropped during this run.
    dropped: HashSet<PeerId>,
}

impl StallDetector {
    /// A pin has stalled.
    pub(super) fn note(&self) {
        self.0.lock().stalled = true;
    }

    /// Resets the state if `run` is new. A run without a start time always counts as new.
    pub(super) fn note_run(&self, run: &NodeRun) {
        let mut noted = self.0.lock();
        if run.started.is_none() || noted.run.as_ref() != Some(run) {
            *noted = StallState { run: Some(run.clone()), ..StallState::default() };
        }
    }

    fn take_suspects(&self, nodes: &[PeerId]) -> Vec<PeerId> {
        let mut noted = self.0.lock();
        if !std::mem::take(&mut noted.stalled) {
            return Vec::new();
        }
        nodes.iter().copied().filter(|node| noted.dropped.insert(*node)).collect()
    }
}

impl Kubo {
    /// See [`crate::Ipfs::swarm_drop_stalled`].
    pub(super) async fn drop_stalled(&self, nodes: &[PeerId]) -> bool {
        let mut dropped = false;
        for node in self.stall.take_suspects(nodes) {
            let path = format!("swarm/disconnect?{}", arg("arg", &format!("/p2p/{node}")));
            match self
                .ask::<DisconnectAnswer>(&path, DISCONNECT_TIMEOUT)
                .await
                .and_then(DisconnectAnswer::into_result)
            {
                Ok(()) => {
                    log::info!(target: "ipfshttp", "a pin has stalled; reconnecting the IPFS daemon to {node}");
                    dropped = true;
                }
                Err(error) => log::debug!(target: "ipfshttp", "cannot disconnect from {node}: {error}"),
            }
        }
        dropped
    }
}
