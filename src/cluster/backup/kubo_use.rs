//! Lists this peer's use of its Kubo, in its own folder and in the replicated state.

use super::BackupService;
use async_trait::async_trait;
use pinfold_base::worker::{Round, Worker};
use pinfold_base::{runtime, Result};
use pinfold_state::kubo_uses::uses_of;
use pinfold_state::{version, Command};
use smol::Task;
use std::sync::Arc;
use std::time::Duration;

/// Until the use is listed. A stop before then leaves the Kubo unknown.
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl BackupService {
    pub(crate) fn start(self: &Arc<Self>) -> Vec<Task<()>> {
        let ipfs = self.local.ipfs();
        let uses_kubo = ipfs.embedded().is_none() && ipfs.away().is_none() && !self.local.is_witness();
        let worker = uses_kubo.then(|| UseReporter { service: self.clone(), reported: None });
        Vec::from_iter(worker.map(|worker| self.local.workers.start(worker)))
    }
}

struct UseReporter {
    service: Arc<BackupService>,
    /// The peer id of the Kubo whose use the cluster knows of.
    reported: Option<String>,
}

#[async_trait]
impl Worker for UseReporter {
    fn name(&self) -> String {
        "kubo-use".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        let is_done = self.reported.is_some() || last.is_some_and(|last| last.failed);
        let interval = self.service.local.settings.ping_interval;
        runtime::sleep_approximately(if is_done { interval } else { RETRY_AFTER.min(interval) }).await;
    }

    async fn work(&mut self) -> Result<()> {
        let (local, kubo) = (&self.service.local, self.service.metrics.own_node());
        if kubo.is_empty() || self.reported.as_ref() == Some(&kubo) {
            return Ok(());
        }
        self.reported = None;
        let (former, tree, id) = (self.service.former_kubo(), local.tree(), kubo.clone());
        let present = runtime::unblock(move || former.note_use(&id, &*tree.0)).await?;
        let Some(present) = present.filter(|_| local.cluster_version() >= version::SPLIT_MARKS) else {
            return Ok(());
        };
        if !uses_of(&local.tree(), &kubo)?.contains(&present.id) {
            Box::pin(local.consensus().propose(Command::Kubo(present))).await?;
        }
        self.reported = Some(kubo);
        Ok(())
    }
}
