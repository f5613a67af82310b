//! The daemon's side of [`PeerControl`].

use super::restart::RecoveryOrder;
use super::run::StopReason;
use super::{diagnostics, recover};
use async_channel::Sender;
use async_trait::async_trait;
use pinfold_api::PeerControl;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_cluster::{notices, Cluster, Principal};
use pinfold_config::PeerFolder;

pub(super) struct DaemonControl {
    pub folder: PeerFolder,
    pub cluster: Cluster,
    pub stop: Sender<StopReason>,
}

impl DaemonControl {
    fn request(&self, reason: StopReason) -> Result<()> {
        let sent = self.stop.try_send(reason);
        self.stop.close();
        sent.map_err(|_| Error::conflict("this board is already restarting: wait a moment"))
    }
}

#[async_trait]
impl PeerControl for DaemonControl {
    async fn test_alert(&self, message: String) -> Result<()> {
        let (folder, cluster) = (self.folder.clone(), self.cluster.clone());
        runtime::unblock(move || notices::send_test_alert(&folder, Some(&cluster), message)).await
    }

    async fn continue_alone(&self, by: &Principal, missing: &str) -> Result<()> {
        by.check_admin("continue without the other boards")?;
        self.cluster.recovery().check_continue(missing).await?;
        let local = self.cluster.local();
        let (me, members) = (local.me(), local.consensus().members());
        runtime::unblock(move || recover::check_silent(me, &members)).await?;
        self.request(StopReason::ContinueAlone(RecoveryOrder {
            cluster_id: local.consensus().status().cluster_id,
            user: by.author.name.clone(),
            address: by.address,
            missing: missing.to_owned(),
        }))
    }

    async fn rejoin(&self, by: &Principal, board: &str) -> Result<()> {
        by.check_admin("let this board join again")?;
        let through = self.cluster.recovery().check_rejoin(board).await?;
        // From here on, the other board refuses to give up its own data for this one's.
        self.cluster.recovery().mark_stopped();
        self.request(StopReason::Rejoin(through))
    }

    async fn diagnostics(&self, by: &Principal) -> Result<String> {
        by.check_admin("download diagnostics")?;
        diagnostics::report(&self.folder, &self.cluster, by).await
    }
}
