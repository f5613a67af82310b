//! Routes about the public network.

use super::{answer, form, no_content, Rest, RestCall};
use crate::http::Response;
use crate::query::decode_cid;
use data_encoding::BASE64;
use futures::channel::oneshot;
use hyper::header::HeaderValue;
use pinfold_base::endpoint::WITHHELD;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::types::PublicScope;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Switch {
    scope: PublicScope,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Publication {
    name: String,
    cid: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EntryPoint {
    address: String,
}

impl Rest {
    pub(super) async fn switch_public(&self, mut call: RestCall) -> Result<Response> {
        let Switch { scope } = form(&mut call, r#"{"scope":"off"}, or with "marked" or "all""#).await?;
        let (cluster, (sender, receiver)) = (self.cluster.clone(), oneshot::channel());
        // A client that hangs up must not leave the board half switched.
        runtime::spawn(async move { drop(sender.send(cluster.publishing().switch_public(scope).await)) })
            .detach();
        let status = receiver.await.map_err(|_| Error::unavailable("this peer is stopping"))??;
        let action = match scope {
            PublicScope::Off => "made a board private",
            PublicScope::Marked => "made a board public, for marked content",
            PublicScope::All => "made a board public, for all content",
        };
        self.audit(&call, action).await;
        answer(&status)
    }

    pub(super) async fn enter_network(&self, mut call: RestCall) -> Result<Response> {
        let EntryPoint { address } = form(&mut call, r#"{"address":"/ip4/…/tcp/4001/p2p/…"}"#).await?;
        // `ipfs id` prints each address with quotation marks and a comma.
        let address = address.trim().trim_matches(['"', ',']);
        let address =
            address.parse::<libp2p::Multiaddr>().ok().filter(|address| !address.is_empty()).ok_or_else(
                || {
                    Error::invalid(
                        "that is not the address of an IPFS node: use one like \
                     /ip4/203.0.113.7/tcp/4001/p2p/12D3…, as `ipfs id` shows them",
                    )
                },
            )?;
        self.cluster.network().public_node()?.enter_through(address).await?;
        answer(&self.cluster.network().public_status())
    }

    pub(super) fn link_gateway(&self, call: &RestCall) -> Result<Response> {
        answer(&self.cluster.network().link_gateway(&decode_cid(call.word(1))?)?)
    }

    pub(super) async fn publish_name(&self, mut call: RestCall) -> Result<Response> {
        let Publication { name, cid } = form(&mut call, r#"{"name":"blog","cid":"bafy…"}"#).await?;
        let id = self.cluster.publishing().publish_cid(&call.principal, &name, decode_cid(&cid)?).await?;
        answer(&serde_json::json!({ "id": id }))
    }

    pub(super) async fn move_in(&self, mut call: RestCall) -> Result<Response> {
        let import = form(&mut call, r#"{"url":"https://…","token":"…","public":true}"#).await?;
        answer(&self.cluster.publishing().move_in(&call.principal, import).await?)
    }

    /// Not a GET, which CORS may allow any page to send.
    pub(super) async fn export_key(&self, call: &RestCall) -> Result<Response> {
        let (id, key) = self.cluster.publishing().export_key(call.word(1)).await?;
        self.audit(call, &format!("exported the IPNS key {:?}", call.word(1))).await;
        answer(&serde_json::json!({ "id": id, "key": BASE64.encode(&key) }))
    }

    pub(super) async fn mark_pin(&self, call: &RestCall, public: bool) -> Result<Response> {
        let is_shared =
            self.editing(call).await?.mark_requested_pin(decode_cid(call.word(1))?, public).await?;
        let mut response = no_content();
        if public && !is_shared {
            response.headers_mut().insert(WITHHELD, HeaderValue::from_static("true"));
        }
        Ok(response)
    }
}
