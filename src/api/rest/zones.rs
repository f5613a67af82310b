//! A board's zone and vote, and the limit between zones.

use super::{answer, form, Rest, RestCall};
use crate::http::Response;
use crate::query::parse_peer_id;
use pinfold_base::error::{Error, Result};
use serde::Deserialize;

/// An absent field stays as it is.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewPlace {
    zone: Option<String>,
    vote: Option<bool>,
}

impl Rest {
    pub(super) async fn place_board(&self, mut call: RestCall) -> Result<Response> {
        let peer = parse_peer_id(call.word(1))?;
        let NewPlace { zone, vote } = form(&mut call, r#"{"zone": "cottage", "vote": false}"#).await?;
        if zone.is_none() && vote.is_none() {
            return Err(Error::invalid("there is nothing to change: send zone or vote"));
        }
        let warning =
            self.cluster.membership().place_board(&call.principal, peer, zone.as_deref(), vote).await?;
        answer(&serde_json::json!({ "warning": warning }))
    }

    pub(super) async fn set_zone_limit(&self, mut call: RestCall) -> Result<Response> {
        let limit = form(&mut call, r#"{"bytes_per_second": 250000, "except": [1320, 360]}"#).await?;
        self.cluster.membership().set_zone_limit(&call.principal, limit).await?;
        answer(&limit)
    }
}
