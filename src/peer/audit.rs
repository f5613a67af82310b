//! The record of who did what.

use crate::local::LocalPeer;
use crate::principal::Principal;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::AuditRecord;
use pinfold_state::audit_log::{self, AuditAppend, MAX_TEXT};
use pinfold_state::codec::cut;
use pinfold_state::{version, Command};
use std::time::Duration;

/// How long a response waits for its audit record to commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

pub struct AuditLog<'p>(&'p LocalPeer);

impl AuditLog<'_> {
    pub fn of(local: &LocalPeer) -> AuditLog<'_> {
        AuditLog(local)
    }

    /// Records an action. The action has already happened, so a failure to record it is only logged.
    #[boxed]
    pub async fn record(&self, by: &Principal, action: &str) {
        if !self.0.has_roles() {
            return;
        }
        let record = AuditRecord {
            time: Timestamp::now().secs,
            user: cut(&by.author.name, MAX_TEXT).to_owned(),
            address: by.address.map(|address| address.to_canonical().to_string()).unwrap_or_default(),
            action: cut(action, MAX_TEXT).to_owned(),
        };
        let proposal = Box::pin(self.0.consensus.propose(Command::Audit(AuditAppend(record.clone()))));
        if let Err(error) = runtime::timeout(COMMIT_TIMEOUT, "a majority", proposal).await {
            log::warn!(target: "accounts", "the audit log may lack {record:?}: {error}");
        }
    }

    /// Newest first.
    #[boxed]
    pub async fn newest(&self, by: &Principal, limit: usize) -> Result<Vec<AuditRecord>> {
        by.check_admin("read the audit log")?;
        self.0.consensus.check_version(version::ROLES)?;
        let state = self.0.state.clone();
        runtime::unblock(move || audit_log::newest(&*state, limit)).await
    }
}
