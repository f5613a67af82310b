//! Routes about how other machines reach this board: its addresses, its certificate and the cluster's name.

use super::{answer, form, no_content, Rest, RestCall};
use crate::certificate::CertificateSet;
use crate::http::browsers::without_port;
use crate::http::middleware::RoutedApi as _;
use crate::http::{full, Response};
use futures::channel::oneshot;
use hyper::header::{HeaderMap, HeaderName, HeaderValue, CACHE_CONTROL, CONTENT_TYPE, HOST, ORIGIN};
use hyper::StatusCode;
use pinfold_base::error::{Error, Result};
use pinfold_base::types::{CertificateFingerprints, LinkInfo, OpenListener};
use pinfold_base::{runtime, tls};
use pinfold_cluster::accounts::authority::sha256;
use std::future::Future;

/// Why `/health/ready` is 503, in one word.
const NOT_READY: HeaderName = HeaderName::from_static("x-pinfold-not-ready");

/// How many other boards have an open page. A page that polls asks for their addresses when this changes.
const OTHER_PAGES: HeaderName = HeaderName::from_static("x-pinfold-other-pages");

/// An absent field stays as it is.
#[derive(Default, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
struct NewAddress {
    name: Option<String>,
    #[serde(deserialize_with = "super::editing::given")]
    floating: Option<Option<String>>,
}

impl Rest {
    pub(super) async fn reload_listeners(&self) -> Result<Response> {
        let (listeners, (sender, receiver)) = (self.listeners()?, oneshot::channel());
        // A client that hangs up must not leave the listeners half changed.
        runtime::spawn(async move { sender.send(listeners.reload().await) }).detach();
        receiver.await.map_err(|_| Error::unavailable("this peer is stopping"))??;
        self.cluster.naming().until_named().await;
        answer(&self.listeners()?.reachable())
    }

    pub(super) fn listener_addresses(&self) -> Result<Response> {
        let listeners = self.listeners()?;
        let [gateway, pinning] = ["api.gateway", "api.pinsvcapi"].map(|section| listeners.addresses(section));
        answer(&serde_json::json!({ "gateway": gateway, "pinning": pinning }))
    }

    pub(super) async fn change_address(&self, mut call: RestCall) -> Result<Response> {
        let NewAddress { name, floating } =
            form(&mut call, r#"{"name": "family", "floating": "192.168.1.200"}"#).await?;
        let naming = self.cluster.naming();
        if name.is_none() && floating.is_none() {
            return Err(Error::invalid("there is nothing to change: send name or floating"));
        }
        if let Some(floating) = floating {
            naming.set_floating(&call.principal, floating.as_deref()).await?;
        }
        if let Some(name) = name {
            naming.rename(&call.principal, &name).await?;
        }
        let mut changed = serde_json::json!({ "name": naming.host_name() });
        if let Some(floating) = naming.floating_address() {
            changed["floating"] = floating.to_string().into();
        }
        answer(&changed)
    }

    /// For load balancers, which should prefer a board that can write.
    pub(super) fn readiness(&self) -> Response {
        let mut response = match self.cluster.metrics().readiness() {
            Ok(()) => no_content(),
            Err(reason) => {
                let (word, sentence) = reason.described();
                let mut response =
                    self.failed(StatusCode::SERVICE_UNAVAILABLE, &Error::unavailable(sentence));
                response.headers_mut().insert(NOT_READY, HeaderValue::from_static(word));
                response
            }
        };
        response.headers_mut().insert(OTHER_PAGES, self.cluster.naming().addresses().others.len().into());
        self.signed(response)
    }

    /// Whether a request has come by the cluster's name or floating address.
    pub(super) fn is_at_shared_address(&self, headers: &HeaderMap) -> bool {
        let host = headers.get(HOST).and_then(|host| host.to_str().ok());
        host.is_some_and(|host| self.cluster.naming().is_shared(without_port(host)))
    }

    /// Serves a request about a specific board, after stripping any `/peers/ID` prefix. Refuses it if it is,
    /// or may be, meant for another board.
    pub(super) async fn on_this_board<F: Future<Output = Result<Response>>>(
        &self,
        mut call: RestCall,
        serve: impl FnOnce(RestCall) -> F,
    ) -> Result<Response> {
        let local = self.cluster.local();
        let refusal = if call.word(0) == "peers" {
            let is_other = call.word(1) != local.me().to_string();
            call.path.drain(..2);
            is_other.then_some("this request is for another board than the one that answers here, so nothing was done: open that board's own address")
        } else {
            // The page of an earlier release names no board.
            let is_unclear = call.headers.contains_key(ORIGIN)
                && local.consensus().members().len() > 1
                && self.is_at_shared_address(&call.headers);
            is_unclear
                .then_some("this page does not say which board it means, so nothing was done: load it again")
        };
        match refusal {
            Some(why) => Ok(self.failed(StatusCode::CONFLICT, &Error::conflict(why))),
            None => serve(call).await,
        }
    }

    pub(super) async fn fingerprints(&self) -> Result<Response> {
        let CertificateSet { own: issued, shared, .. } = self.listeners()?.certificates().await?;
        answer(&CertificateFingerprints {
            board: sha256(&issued.certificate)?,
            cluster: shared.map(|shared| sha256(&shared.certificate)).transpose()?,
            authority: sha256(&issued.authority)?,
            authority_sha1: tls::from_pem(issued.authority.as_bytes()).map(|der| tls::thumbprint(&der)),
            outdated: issued.intermediate.is_none() && self.cluster.local().has_roles(),
        })
    }

    pub(super) async fn authority(&self) -> Result<Response> {
        let mut response = Response::new(full(self.listeners()?.certificates().await?.own.authority));
        // With this type, phones offer to install it.
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/x-x509-ca-cert"));
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        Ok(response)
    }

    /// Links by address rather than by name: that works through a VPN too, and for clients without multicast
    /// DNS.
    pub(super) fn with_urls(&self, links: Vec<LinkInfo>) -> Result<Vec<LinkInfo>> {
        let page = self.listeners()?.reachable().into_iter().find(OpenListener::is_page);
        let base = page.as_ref().and_then(|page| page.by_address.first());
        Ok(links
            .into_iter()
            .map(|link| LinkInfo {
                url: base.filter(|_| !link.path.is_empty()).map(|base| format!("{base}{}", link.path)),
                ..link
            })
            .collect())
    }
}
