//! Routes about members: list, add, remove.

use super::{answer, as_json, no_content, switch, Rest, RestCall};
use crate::http::stream::{ndjson, OnSuccess};
use crate::http::Response;
use crate::query::parse_peer_id;
use futures::stream::{self, StreamExt as _};
use pinfold_base::error::{Error, Result};
use pinfold_cluster::MoveProgress;
use serde::Deserialize;

/// Largest body of `POST /peers`, bytes; a peer id is about 60.
const MAX_BODY: usize = 16 << 10;

#[derive(Deserialize)]
struct AddPeer {
    #[serde(default)]
    peer_id: String,
}

impl Rest {
    pub(super) async fn peers(&self) -> Result<Response> {
        ndjson(self.cluster.health().peers().await?, OnSuccess::EmptyTrailer).await.map(as_json)
    }

    pub(super) async fn peer_add(&self, call: RestCall) -> Result<Response> {
        let body = call.body.collect(MAX_BODY).await?;
        let wanted: AddPeer =
            serde_json::from_slice(&body).map_err(|_| Error::invalid("error decoding request body"))?;
        let peer = parse_peer_id(&wanted.peer_id).map_err(|_| Error::invalid("error decoding peer_id"))?;
        answer(&self.cluster.health().peer_add(peer).await?)
    }

    pub(super) async fn peer_remove(&self, peer: &str, call: &RestCall) -> Result<Response> {
        let peer = parse_peer_id(peer).map_err(|e| e.context("error decoding Peer ID"))?;
        let is_stolen = switch(call, "stolen")?;
        let shows_progress = switch(call, "progress")?;
        let progress = if is_stolen {
            self.cluster.membership().peer_stolen(peer).await?;
            let message = self.cluster.placement().lost_with(peer, &call.viewer).await;
            stream::iter([Ok(MoveProgress { done: true, message, ..MoveProgress::default() })]).boxed()
        } else if shows_progress {
            self.cluster.membership().peer_removal(peer, call.viewer.clone())
        } else {
            return self.cluster.membership().peer_remove(peer).await.map(|()| no_content());
        };
        if !shows_progress {
            return Ok(no_content());
        }
        ndjson(progress, OnSuccess::EmptyTrailer).await.map(as_json)
    }
}
