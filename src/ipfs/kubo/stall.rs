//! Connections that the daemon has, but does not fetch through.
//!
//! The Bitswap of Kubo 0.42 and older overlooks a node that connects while the daemon is still starting, and asks it for
//! nothing as long as that connection lasts (ipfs/boxo#1201). Boards on one network find a restarting daemon at once, so
//! its pins would wait for good for content that is next door. The API does not tell which nodes were overlooked; the only
//! sign is a pin that stalls. A pin also stalls when nobody has the content, so each connection is dropped at most once per
//! run of the daemon.

use super::answers::DisconnectAnswer;
use super::http::arg;
use super::Kubo;
use crate::NodeRun;
use libp2p::PeerId;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::time::Duration;

/// A pin without progress for this long has stalled, and so has one that times out sooner.
pub(super) const STALLED: Duration = Duration::from_secs(10);
/// How long the daemon may take to drop a connection.
const ASK: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct StallDetector(Mutex<StallState>);

#[derive(Default)]
struct StallState {
    run: Option<NodeRun>,
    /// A pin has stalled since the last look.
    stalled: bool,
    /// The nodes whose connection was dropped during this run.
    dropped: HashSet<PeerId>,
}

impl StallDetector {
    /// A pin has stalled.
    pub(super) fn note(&self) {
        self.0.lock().stalled = true;
    }

    /// This run of the daemon answers now. One that does not tell when it began may be a new one.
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
            match self.ask::<DisconnectAnswer>(&path, ASK).await.and_then(DisconnectAnswer::into_result) {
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
