//! Wiring and life cycle: the order of start and stop, signals, systemd; and the offline commands.
//!
//! Startup order: lock, configuration, identity, stores, host, IPFS node, membership (found, join or resume),
//! tracker, cluster, API, ready. Any failure ends the process with a message and a non-zero code; nothing
//! outlives the process, so nothing is left half-started. Shutdown runs in reverse and closes everything
//! within [`STOP_LIMIT`]. That limit does not cover leaving the cluster beforehand, or the final export of
//! the pins.

mod build;
mod certificates;
mod control;
mod diagnostics;
mod enter;
mod formation;
mod fresh;
mod import;
mod intents;
mod invite;
mod invited_page;
mod joining;
mod keys;
mod kubo_notes;
mod leftovers;
pub(crate) mod legacy;
mod mounts;
mod name;
mod named_files;
mod nearby;
mod notify;
mod offline;
mod opening;
mod process;
mod reconnect;
mod recover;
mod restart;
mod rollback;
pub(crate) mod run;
mod scrub;
pub(crate) mod signals;
mod switch;
mod watchdog;
mod witness;
mod witness_handover;

pub use crate::compat::upgrade::{state_upgrade, UpgradeOutcome};
pub use import::{state_import, ExpiryResolver, ImportOutcome, ImportOverrides};
pub use invite::{invitations, invite, withdraw, InviteOptions, IssuedToken};
pub use mounts::{remote, RemoteFolder};
pub use named_files::{check_access_logs, check_files, check_old_data, check_start};
pub use offline::{open, state_cleanup, state_export};
pub use recover::{
    inspect_survivor, majority_of, state_recover, RecoveryOutcome, RecoveryPlan, SurvivorReport,
};
pub use run::run;

use libp2p::Multiaddr;
use pinfold_config::{PeerFolder, SwarmKey};
use std::io::Write;
use std::time::Duration;

/// Prints a line to standard output. Write errors (a closed pipe, a full disk) are ignored, where `println!`
/// would panic and end the peer.
fn print_line(line: impl std::fmt::Display) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// Time limit for closing everything in a clean stop. Unfinished steps are abandoned.
pub const STOP_LIMIT: Duration = Duration::from_secs(3);

/// How the daemon was asked to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunMode {
    /// `daemon`: the folder must have been initialised.
    Daemon,
    /// `up`: initialise what is missing, then run.
    Up,
    /// `join TOKEN`: initialise with the secret obtained with the token, join, then run.
    Join(JoinOptions),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinOptions {
    /// From `invite`.
    pub token: String,
    /// Exit once the peer has joined, so that a service can take over.
    pub once: bool,
    /// Give up the peer's own cluster even if it has pins.
    pub force: bool,
    /// Keep the page closed, whatever the invitation asks.
    pub closed: bool,
}

/// What `up` and `join` put into a fresh folder; without effect on one that is initialised.
#[derive(Clone, Debug, Default)]
pub struct FreshOptions {
    /// Work with Kubo beside the peer instead of the embedded IPFS node.
    pub kubo: bool,
    /// Key of the embedded node's private network.
    pub swarm_key: Option<SwarmKey>,
    /// Make it a witness. On a folder that is initialised, service.json must say the same.
    pub witness: bool,
    /// Listen on loopback only.
    pub loopback: bool,
    /// Also applies to a folder that is not fresh.
    pub public: Option<pinfold_base::types::PublicScope>,
}

/// Options of `daemon`, `up` and `join`.
#[derive(Clone, Debug)]
pub struct DaemonOptions {
    pub folder: PeerFolder,
    /// Peers to join through, with `/p2p/…`.
    pub bootstrap: Vec<Multiaddr>,
    /// Whether startup fails if no bootstrap peer answers within `wait_for_leader_timeout`, as in
    /// ipfs-cluster. Otherwise the peer waits longer, as it does under systemd, because boards start in any
    /// order after a power cut.
    pub must_answer: bool,
    /// Leave the cluster at the stop, whatever the configuration says.
    pub leave: bool,
    /// Bring older data to the present format first (`state upgrade`), without asking.
    pub upgrade: bool,
    /// Run without a secret although others can reach the port.
    pub insecure_no_secret: bool,
    pub mode: RunMode,
    pub fresh: FreshOptions,
}

impl DaemonOptions {
    /// Default options for a folder and a mode.
    pub fn new(folder: PeerFolder, mode: RunMode) -> Self {
        DaemonOptions {
            folder,
            bootstrap: Vec::new(),
            must_answer: false,
            leave: false,
            upgrade: false,
            insecure_no_secret: false,
            mode,
            fresh: FreshOptions::default(),
        }
    }
}
