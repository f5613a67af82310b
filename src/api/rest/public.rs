//! Routes about the public network.

use super::{answer, form, no_content, Rest, RestCall};
use crate::http::Response;
use crate::query::decode_cid;
use futures::channel::oneshot;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::types::Scope;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Switch {
    scope: Scope,
}

impl Rest {
    pub(super) async fn switch_public(&self, mut call: RestCall) -> Result<Response> {
        let Switch { scope } = form(&mut call, r#"{"scope":"off"}, or with "marked" or "all""#).await?;
        let (cluster, (tell, told)) = (self.cluster.clone(), oneshot::channel());
        // A client that hangs up must not leave the board half switched.
        runtime::spawn(async move { drop(tell.send(cluster.publishing().switch_public(scope).await)) })
            .detach();
        let status = told.await.map_err(|_| Error::unavailable("this peer is stopping"))??;
        let action = match scope {
            Scope::Off => "made a board private",
            Scope::Marked => "made a board public, for marked content",
            Scope::All => "made a board public, for all content",
        };
        self.audit(&call, action).await;
        answer(&status)
    }

    pub(super) async fn mark_pin(&self, call: &RestCall, public: bool) -> Result<Response> {
        self.editing(call).await?.mark_pin(decode_cid(call.word(1))?, public).await.map(|()| no_content())
    }
}
