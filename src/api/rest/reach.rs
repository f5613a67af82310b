//! Routes about how other machines reach this board: its addresses, its certificate and the cluster's name.

use super::{answer, form, Rest, RestCall};
use crate::http::middleware::Routed as _;
use crate::http::{full, Response};
use futures::channel::oneshot;
use hyper::header::{HeaderValue, CACHE_CONTROL, CONTENT_TYPE};
use hyper::StatusCode;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::types::{Certificates, Link, OpenListener};
use pinfold_cluster::accounts::authority::sha256;

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct NewName {
    name: String,
}

impl Rest {
    pub(super) async fn reload_listeners(&self) -> Result<Response> {
        let (listeners, (tell, told)) = (self.listeners()?, oneshot::channel());
        // A client that hangs up must not leave the listeners half changed.
        runtime::spawn(async move { tell.send(listeners.reload().await) }).detach();
        told.await.map_err(|_| Error::unavailable("this peer is stopping"))??;
        self.cluster.naming().until_named().await;
        answer(&self.listeners()?.reachable())
    }

    pub(super) async fn rename_cluster(&self, mut call: RestCall) -> Result<Response> {
        let NewName { name } = form(&mut call, r#"{"name": "family"}"#).await?;
        self.cluster.naming().rename(&call.principal, &name).await?;
        answer(&serde_json::json!({ "name": self.cluster.naming().host_name() }))
    }

    /// For load balancers, which should prefer a board that can write.
    pub(super) fn readiness(&self) -> Result<Response> {
        match self.cluster.local().consensus().leader() {
            Some(_) => Ok(self.health()),
            None => Ok(self.failed(
                StatusCode::SERVICE_UNAVAILABLE,
                &Error::unavailable("this board is read-only until it reaches a majority of the cluster"),
            )),
        }
    }

    pub(super) async fn fingerprints(&self) -> Result<Response> {
        let issued = self.listeners()?.certificate().await?;
        answer(&Certificates {
            board: sha256(&issued.certificate)?,
            authority: sha256(&issued.authority)?,
            outdated: issued.intermediate.is_none() && self.cluster.local().has_roles(),
        })
    }

    pub(super) async fn authority(&self) -> Result<Response> {
        let mut response = Response::new(full(self.listeners()?.certificate().await?.authority));
        // With this type, phones offer to install it.
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/x-x509-ca-cert"));
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        Ok(response)
    }

    /// Links by address rather than by name: that works through a VPN too, and for clients without multicast DNS.
    pub(super) fn with_urls(&self, links: Vec<Link>) -> Result<Vec<Link>> {
        let page = self.listeners()?.reachable().into_iter().find(OpenListener::is_page);
        let base = page.as_ref().and_then(|page| page.by_address.first());
        Ok(links
            .into_iter()
            .map(|link| Link {
                url: base.filter(|_| !link.path.is_empty()).map(|base| format!("{base}{}", link.path)),
                ..link
            })
            .collect())
    }
}
