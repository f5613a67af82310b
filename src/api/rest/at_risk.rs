//! `GET /health/files`: the files that have no copy or too few, one per line.

use super::{as_json, switch, Rest, RestCall};
use crate::http::stream::{ndjson, OnSuccess};
use crate::http::Response;
use futures::StreamExt as _;
use pinfold_base::error::Result;
use pinfold_base::input::path::TreePath;
use pinfold_cluster::RiskFilter;

impl Rest {
    pub(super) async fn files_at_risk(&self, call: &RestCall) -> Result<Response> {
        let lost = switch(call, "lost")?;
        let at_risk = switch(call, "at-risk")?;
        let filter = RiskFilter {
            lost: lost || !at_risk,
            at_risk: at_risk || !lost,
            below: TreePath::of(call.path.iter().skip(2))?,
            caller: call.principal.clone(),
        };
        let limit = call.query.number("limit")?.filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let files = self.cluster.health().files_at_risk(filter).await?.take(limit).boxed();
        ndjson(files, OnSuccess::EmptyTrailer).await.map(as_json)
    }
}
