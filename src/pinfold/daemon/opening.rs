//! The last stage of startup: the peer votes and answers its API, and is *ready* once its block store is open
//! too.

use super::notify;
use pinfold_base::error::{Context as _, Result};
use pinfold_base::runtime;
use pinfold_ipfs::Ipfs;
use std::time::Duration;

const REPORT_EVERY: Duration = Duration::from_secs(1);
const REPORTS_PER_LOG_LINE: u64 = 30;

/// Fails if the store cannot be opened for a reason other than its disk.
pub(super) async fn outcome(ipfs: &dyn Ipfs) -> Result<()> {
    ipfs.opened().await.context("ipfs_connector")
}

/// Waits for as long as the opening makes progress, and has systemd do the same.
pub(super) async fn wait(ipfs: &dyn Ipfs) -> Result<()> {
    let report = async {
        for round in 0.. {
            let Some(store) = ipfs.away().filter(|store| store.is_opening) else { break };
            let status = format!("this peer is running, but {}", store.cause);
            notify::still_working(&status);
            if round % REPORTS_PER_LOG_LINE == 0 {
                log::info!(target: "service", "{status}");
            }
            runtime::sleep(REPORT_EVERY).await;
        }
        Ok(())
    };
    smol::future::or(outcome(ipfs), report).await
}
