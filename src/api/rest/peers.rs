//! Routes about members: list, add, remove.

use super::{answer, as_json, no_content, switch, Rest, RestCall};
use crate::http::stream::{ndjson, OnSuccess};
use crate::http::Response;
use crate::query::parse_peer_id;
use futures::stream::{self, StreamExt as _};
use libp2p::PeerId;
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

    pub(super) async fn peer_add(&self, mut call: RestCall) -> Result<Response> {
        let body = std::mem::take(&mut call.body).collect(MAX_BODY).await?;
        let wanted: AddPeer =
            serde_json::from_slice(&body).map_err(|_| Error::invalid("error decoding request body"))?;
        let peer = parse_peer_id(&wanted.peer_id).map_err(|_| Error::invalid("error decoding peer_id"))?;
        let added = self.cluster.health().peer_add(peer).await?;
        self.audit(&call, &format!("added the board {peer}")).await;
        answer(&added)
    }

    /// Records a request before it is carried out, which may take long or end this board's membership.
    pub(super) async fn audit_board(&self, call: &RestCall, verb: &str, peer: &PeerId) {
        let members = self.cluster.local().consensus().members();
        if let Some(member) = members.iter().find(|member| member.peer_id == *peer) {
            self.audit(call, &format!("asked to {verb} the board {:?} ({peer})", member.name)).await;
        }
    }

    pub(super) async fn peer_remove(&self, peer: &str, call: &RestCall) -> Result<Response> {
        let peer = parse_peer_id(peer).map_err(|e| e.context("error decoding Peer ID"))?;
        let is_stolen = switch(call, "stolen")?;
        let shows_progress = switch(call, "progress")?;
        self.audit_board(call, if is_stolen { "ban" } else { "remove" }, &peer).await;
        let progress = if is_stolen {
            let removal = self.cluster.membership().peer_stolen(peer);
            let message = self.cluster.placement().lost_by(removal, peer, &call.principal.viewer).await?;
            stream::iter([Ok(MoveProgress { done: true, message, ..MoveProgress::default() })]).boxed()
        } else if shows_progress {
            self.cluster.membership().peer_removal(peer, call.principal.viewer.clone())
        } else {
            return self.cluster.membership().peer_remove(peer).await.map(|()| no_content());
        };
        if !shows_progress {
            return Ok(no_content());
        }
        ndjson(progress, OnSuccess::EmptyTrailer).await.map(as_json)
    }
}
