//! Routes that move copies between peers: drain, rebalance. pinfold's own, ipfs-cluster has none.
//!
//! Both answer with a line of progress at least every second, the last one with `"done":true`. Hanging up
//! stops a rebalance; a drain continues.

use super::{as_json, switch, Rest, RestCall};
use crate::http::stream::{ndjson, OnSuccess};
use crate::http::Response;
use crate::query::parse_peer_id;
use pinfold_base::error::Result;

impl Rest {
    pub(super) async fn drain(&self, peer: &str, call: &RestCall) -> Result<Response> {
        let peer = parse_peer_id(peer).map_err(|e| e.context("error decoding Peer ID"))?;
        let undo = switch(call, "undo")?;
        let progress = self.cluster.placement().drain(peer, undo)?;
        self.audit_board(call, if undo { "stop draining" } else { "drain" }, &peer).await;
        ndjson(progress, OnSuccess::EmptyTrailer).await.map(as_json)
    }

    pub(super) async fn rebalance(&self, call: &RestCall) -> Result<Response> {
        let progress = self.cluster.placement().rebalance(switch(call, "dry-run")?);
        ndjson(progress, OnSuccess::EmptyTrailer).await.map(as_json)
    }
}
