//! Restarts the peer with `exec`, for repairs that need its stores closed. The process id stays the same, so
//! this works with or without a service manager.

use super::{notify, recover, DaemonOptions, RunMode};
use pinfold_base::error::{Error, Result};
use pinfold_base::lookup::hint;
use pinfold_base::runtime;
use pinfold_cluster::{Cluster, Principal};
use pinfold_config::PeerFolder;
use serde::{Deserialize, Serialize};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

/// Carries a [`RecoveryOrder`] across the restart. A power cut forgets it, and the admin is asked again.
const ORDER: &str = "PINFOLD_RECOVERY_ORDER";
/// How long systemd is asked to wait for a recovery, which copies the state.
const RECOVERY_LIMIT: Duration = Duration::from_secs(3_600);

/// An admin's decision to continue without the other boards.
#[derive(Serialize, Deserialize)]
pub(super) struct RecoveryOrder {
    pub cluster_id: u64,
    pub user: String,
    pub address: Option<std::net::IpAddr>,
    pub missing: String,
}

impl RecoveryOrder {
    /// Carries out the order that this process was restarted with, if any. A failure leaves the data as it
    /// was.
    pub(super) async fn carry_out(folder: &PeerFolder) -> Option<Result<RecoveryOrder>> {
        let order: RecoveryOrder = serde_json::from_str(&std::env::var(ORDER).ok()?).ok()?;
        let _stage = notify::LongOperation::begin("continuing without the other boards", RECOVERY_LIMIT);
        let folder = folder.clone();
        let done =
            runtime::unblock(move || recover::continue_alone(&folder, order.cluster_id).map(|()| order))
                .await;
        Some(done.inspect_err(
            |error| log::error!(target: "service", "cannot continue without the other boards: {error}"),
        ))
    }

    pub(super) async fn audit(self, cluster: &Cluster) {
        let mut by = Principal { address: self.address, ..Principal::board() };
        by.author.name = self.user;
        cluster.audit().record(&by, &format!("continued without {:?}", self.missing)).await;
    }
}

/// A command that runs this program, even if an upgrade has replaced its file.
pub(super) fn own_program() -> Command {
    let path = std::env::current_exe().ok().filter(|path| hint::exists(path));
    let mut command = Command::new(path.unwrap_or_else(|| "/proc/self/exe".into()));
    command.arg0("pinfold").env_remove(ORDER);
    command
}

/// Returns only if the program cannot be started.
pub(super) fn restart(options: &DaemonOptions, order: Option<&RecoveryOrder>) -> Error {
    let mut command = own_program();
    if matches!(options.mode, RunMode::Join(_)) {
        // The invitation is used up, so `join` cannot be repeated.
        command.arg("-c").arg(options.folder.path()).arg("daemon");
    } else {
        let mut words = std::env::args_os();
        command.arg0(words.next().unwrap_or_default()).args(words);
    }
    command.envs(order.and_then(|order| serde_json::to_string(order).ok()).map(|order| (ORDER, order)));
    Error::unavailable(format!("this peer cannot restart itself ({}): start it again", command.exec()))
}
