//! What the boards show to the public network, for people to check.

use super::PublishingService;
use crate::Principal;
use futures::future::join_all;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::PublicScope;
use pinfold_peer::network::report::BoardReport;
use serde::Serialize;

#[derive(Serialize)]
pub struct PublicOverview {
    scope: PublicScope,
    boards: Vec<BoardReport>,
    /// The paths of the marked files and folders.
    files: Vec<String>,
    names: Vec<NameReport>,
}

#[derive(Serialize)]
struct NameReport {
    name: String,
    id: String,
    value: Option<String>,
}

impl PublishingService {
    #[boxed]
    pub async fn overview(&self, by: &Principal) -> Result<PublicOverview> {
        by.check_admin("see what is published")?;
        let holders = self.local.consensus().members().into_iter().filter(|member| !member.witness);
        let reports = Vec::from_iter(holders.map(|member| self.network.report(member)));
        let (boards, scope) = (join_all(reports).await, self.network.possible_scope());
        let (view, keys) = (self.files.view(by.clone()), self.local.publicity()?.keys);
        runtime::unblock(move || {
            let names = keys.into_iter().map(|(name, key)| NameReport {
                name,
                id: key.id,
                value: key.published.map(|published| view.redacted(&published.value)),
            });
            Ok(PublicOverview { scope, boards, files: view.marked_paths()?, names: names.collect() })
        })
        .await
    }
}
