//! Whether this board can take an upload. The name election and load balancers depend on this.

use super::MetricsService;
use crate::monitor::CONTENT_AWAY;
use async_trait::async_trait;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::worker::{Round, Worker};
use std::sync::Arc;
use std::time::Duration;

/// How often the leader checks whether its disk is full.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// Writes wait during a hand-over, so one that has failed is not repeated sooner than this.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// Why a board cannot take an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotReady {
    FollowerMode,
    NoMajority,
    /// The disk with the board's databases is full. A board whose block store alone is full passes uploads
    /// on.
    DiskFull,
    /// The board cannot read any file yet.
    StoreOpening,
    /// No running board has room for content.
    NoRoom,
}

impl NotReady {
    /// A machine-readable keyword, and a message.
    pub fn described(self) -> (&'static str, &'static str) {
        match self {
            NotReady::FollowerMode => {
                ("follower-mode", "this board is read-only, because cluster.follower_mode is set")
            }
            NotReady::NoMajority => {
                ("no-majority", "this board is read-only until it reaches a majority of the cluster")
            }
            NotReady::DiskFull => {
                ("disk-full", "this board's disk is full: free some space, or use another board")
            }
            NotReady::StoreOpening => {
                ("store-opening", "this board is still opening its block store: wait, or use another board")
            }
            NotReady::NoRoom => {
                ("no-room", "no running board has room: delete something for good, or add a board")
            }
        }
    }
}

impl MetricsService {
    pub fn readiness(&self) -> Result<(), NotReady> {
        let consensus = &self.local.consensus;
        if self.local.check_writable().is_err() {
            return Err(NotReady::FollowerMode);
        }
        if consensus.leader().is_none() {
            return Err(NotReady::NoMajority);
        }
        if self.local.state.full().is_some() {
            return Err(NotReady::DiskFull);
        }
        if self.local.ipfs.is_opening() || self.is_opening(&self.local.me) {
            return Err(NotReady::StoreOpening);
        }
        let alive = self.alive();
        let (monitor, now) = (self.readings.lock(), self.readings.now_ms());
        let has_room = |peer| !monitor.is_full(peer) && monitor.reading(CONTENT_AWAY, peer, now).is_none();
        alive.iter().any(has_room).then_some(()).ok_or(NotReady::NoRoom)
    }
}

/// A leader with a full disk refuses the writes of all boards, so it lets another one lead.
pub(super) struct FullLeaderCheck(pub(super) Arc<MetricsService>);

#[async_trait]
impl Worker for FullLeaderCheck {
    fn name(&self) -> String {
        "leader-disk".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        runtime::sleep_approximately(if last.is_some_and(|last| last.failed) {
            RETRY_DELAY
        } else {
            POLL_INTERVAL
        })
        .await;
    }

    async fn work(&mut self) -> Result<()> {
        let local = &self.0.local;
        if !local.leads() || local.state.full().is_none() {
            return Ok(());
        }
        if !self.0.candidates().iter().any(|candidate| candidate.peer != local.me) {
            return Ok(());
        }
        log::warn!(target: "cluster", "this board's disk is full: handing leadership to another board");
        local.consensus.hand_over(LEADER_TRANSFER_TIMEOUT).await
    }
}
