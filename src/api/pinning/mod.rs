//! The pinning service API (port 9097), version 1.0.0 of its specification: the API that `ipfs pin remote`,
//! IPFS Desktop and other programs use to pin content.
//!
//! Every request has an id of its own, and a pin stays as long as one of them is left (see
//! [`pinfold_state::RequestChange`]). What was pinned or added in another way is listed, too, under its CID
//! as the id, as ipfs-cluster has it. Ordinary files are not.
//!
//! | file | what |
//! |---|---|
//! | `filter` | parses the query for [`super::listing`] |
//!
//! It must never: make a client wait for content, or hold all pins in memory for longer than a client is
//! paging through them.

mod filter;

use super::listing::{request_of, FoundPin, Listings};
use super::Backend;
use crate::http::access::AccessFile;
use crate::http::middleware::{self, Call, Middleware, RoutedApi, JSON};
use crate::http::routes::{routes, Route, Routes};
use crate::http::server::Server;
use crate::http::{empty, Body, Request, Response, Service};
use async_trait::async_trait;
use hyper::header::CONTENT_TYPE;
use hyper::StatusCode;
use libp2p::Multiaddr;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Context, Error, Kind, Result};
use pinfold_base::input::text;
use pinfold_base::types::GlobalPinInfo;
use pinfold_cluster::{Cluster, PinOptions, RequestStatus};
use pinfold_config::{HttpListener, RestApiConfig};
use pinfold_files::PinView;
use pinfold_state::{Pin, PinRequest, RequestId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

/// Largest body of a request: a name, metadata and origins at their limits, written with escapes.
const MAX_BODY: usize = 128 << 10;
/// Maximum length of a name in characters, per the specification.
const MAX_NAME: usize = 255;
/// Most addresses by which a client may reach the holders.
const MAX_DELEGATES: usize = 20;

/// This API's routes. Their section of `docs/reference/api.md` is generated from this table.
pub(super) static ROUTES: LazyLock<Routes<PinningApi>> = LazyLock::new(|| {
    routes! { PinningApi:
        GET "/pins" Reader IpfsCluster Holders "Pin requests, newest first, in pages.",
            |api, call| api.list(&call).await;
        POST "/pins" Owner IpfsCluster Holders "Adds a pin request.",
            |api, call| api.add(call, None).await;
        GET "/pins/ID" Reader IpfsCluster Holders "One pin request.",
            |api, call| api.one(&call).await;
        POST "/pins/ID" Owner IpfsCluster Holders "Replaces a pin request.",
            |api, call| {
                let instead_of = parse_request_id(call.word(1))?;
                api.add(call, Some(instead_of)).await
            };
        DELETE "/pins/ID" Owner IpfsCluster Holders "Removes a pin request; the pin goes with the last one.",
            |api, call| api.remove(&call).await;
        GET "/health" Anyone IpfsCluster AllPeers "204 if the peer is alive.",
            |_, _| {
                let mut response = Response::new(empty());
                *response.status_mut() = StatusCode::NO_CONTENT;
                Ok(response)
            };
        POST "/token" Guest IpfsCluster AllPeers "Issues a token for the user; `expire-in` limits its life.",
            |api, call| api.middleware.token(&call);
    }
});

pub(super) struct PinningApi {
    cluster: Cluster,
    middleware: Middleware,
    listings: Listings,
}

pub(super) async fn start(
    http: &HttpListener<'_>,
    config: &RestApiConfig,
    backend: &Backend<'_>,
) -> Result<Server> {
    let (access_control, served) = backend.access_control("pinning service API", http).await?;
    let middleware = Middleware::new(http.listener.section, config, access_control)?;
    let cluster = backend.cluster.clone();
    let listings = Listings::new(cluster.clone());
    Server::bind(served, Arc::new(PinningApi { cluster, middleware, listings })).await
}

#[derive(Debug, Deserialize)]
struct PinBody {
    cid: String,
    name: Option<String>,
    origins: Option<Vec<String>>,
    meta: Option<BTreeMap<String, String>>,
}

/// A request as the API shows it.
#[derive(Serialize)]
struct PinStatus {
    requestid: String,
    status: RequestStatus,
    created: Timestamp,
    pin: PinObject,
    delegates: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    info: BTreeMap<&'static str, String>,
}

#[derive(Serialize)]
struct PinObject {
    cid: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    origins: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    meta: BTreeMap<String, String>,
}

#[derive(Serialize)]
struct PinResults {
    count: usize,
    results: Vec<PinStatus>,
}

impl PinBody {
    async fn read(body: Body) -> Result<(cid::Cid, PinOptions)> {
        let text = text::whole(body.collect(MAX_BODY).await?);
        let read = text.and_then(|text| {
            serde_json::from_str::<PinBody>(&text).map_err(|e| Error::invalid(e.to_string()))
        });
        read.and_then(PinBody::checked).context("error decoding request body")
    }

    fn checked(self) -> Result<(cid::Cid, PinOptions)> {
        let cid = self
            .cid
            .parse()
            .map_err(|e| Error::invalid(format!("cid \"{}\" is not a CID: {e}", self.cid)))?;
        let name = self.name.unwrap_or_default();
        if name.chars().count() > MAX_NAME {
            return Err(Error::invalid(format!("pin name is over {MAX_NAME} chars")));
        }
        let origin = |text: &String| {
            text.parse::<Multiaddr>()
                .map_err(|e| Error::invalid(format!("origin \"{text}\" is not a multiaddress: {e}")))
        };
        let origins = self.origins.unwrap_or_default().iter().map(origin).collect::<Result<_>>()?;
        let metadata = self.meta.unwrap_or_default();
        Ok((cid, PinOptions { name, metadata, origins, ..PinOptions::default() }))
    }
}

impl PinningApi {
    fn pins(&self, call: &Call) -> Result<PinView> {
        self.cluster.files().view(call.principal.clone()).pins()
    }

    async fn list(&self, call: &Call) -> Result<Response> {
        let pins = self.pins(call)?;
        let mut part = filter::parse(&call.query)?;
        part.wanted.files_of = Some(call.principal.viewer.clone());
        let (count, found) = self.listings.page(&pins, part).await?;
        let shown =
            |found: FoundPin| PinningApi::shown(&pins, &found.pin, found.request, found.summary.status, None);
        let results = found.into_iter().map(shown);
        middleware::json(StatusCode::OK, &PinResults { count, results: results.collect() })
    }

    async fn remove(&self, call: &Call) -> Result<Response> {
        self.cluster
            .files()
            .view(call.principal.clone())
            .end_request(parse_request_id(call.word(1))?)
            .await?;
        let mut response = Response::new(empty());
        *response.status_mut() = StatusCode::ACCEPTED;
        response.headers_mut().insert(CONTENT_TYPE, JSON);
        Ok(response)
    }

    async fn add(&self, call: Call, instead_of: Option<RequestId>) -> Result<Response> {
        let pins = self.pins(&call)?;
        let (cid, options) = PinBody::read(call.body).await?;
        let (pin, request) =
            self.cluster.files().view(call.principal).request(cid, &options, instead_of).await?;
        // Always `queued`: the client polls the request id for the real status.
        middleware::json(
            StatusCode::ACCEPTED,
            &PinningApi::shown(&pins, &pin, request, RequestStatus::Queued, None),
        )
    }

    async fn one(&self, call: &Call) -> Result<Response> {
        let (pins, which) = (self.pins(call)?, parse_request_id(call.word(1))?);
        let reported = pins.status(&which.cid, false).await?;
        // Read the pin after the status query, so that the response shows its current state.
        let pin = pins.get(&which.cid).await?;
        let request = request_of(&pin, which.id, &pins).ok_or_else(|| Error::not_found("no such request"))?;
        let request_status = pins.replica_summary(&pin, &reported).status;
        middleware::json(
            StatusCode::OK,
            &PinningApi::shown(&pins, &pin, request, request_status, Some(&reported)),
        )
    }

    fn shown(
        pins: &PinView,
        pin: &Pin,
        request: PinRequest,
        status: RequestStatus,
        reported: Option<&GlobalPinInfo>,
    ) -> PinStatus {
        let faults = reported
            .into_iter()
            .flat_map(|reported| reported.peer_map.values())
            .filter(|on| !on.error.is_empty());
        let faults: Vec<String> = faults.map(|on| format!("{}: {}", on.peername, on.error)).collect();
        let mut delegates = pins.ipfs_addresses(pin);
        delegates.truncate(MAX_DELEGATES);
        PinStatus {
            requestid: RequestId { cid: pin.cid, id: request.id }.to_string(),
            status,
            created: request.created,
            pin: PinObject {
                cid: pin.cid.to_string(),
                name: request.name,
                origins: pin.origins.iter().map(ToString::to_string).collect(),
                meta: request.metadata,
            },
            delegates,
            info: (!faults.is_empty()).then(|| ("status_details", faults.join("; "))).into_iter().collect(),
        }
    }
}

fn parse_request_id(id: &str) -> Result<RequestId> {
    id.parse::<RequestId>().context("error decoding requestID")
}

/// An error in the form of this API.
pub(super) fn refused(status: StatusCode, reason: &str) -> Response {
    let body = serde_json::json!({ "error": { "reason": reason } });
    middleware::json(status, &body).unwrap_or_else(|_| Response::new(empty()))
}

#[async_trait]
impl Service for PinningApi {
    fn name(&self) -> &'static str {
        "pinning service API"
    }

    fn access_log(&self) -> &'static str {
        "pinsvcapilog"
    }

    fn access_file(&self) -> Option<&AccessFile> {
        self.middleware.access_file()
    }

    async fn call(&self, request: Request) -> Response {
        self.middleware.serve(request, self).await
    }

    fn failure(&self, error: &Error) -> Response {
        middleware::failure(self, error)
    }
}

#[async_trait]
impl RoutedApi for PinningApi {
    /// ipfs-cluster has this API too, but a `*` in an existing pinfold configuration was never meant for it.
    const ALLOWS_WILDCARD_ORIGIN: bool = false;

    fn routes() -> &'static Routes<PinningApi> {
        &ROUTES
    }

    fn is_witness(&self) -> bool {
        self.cluster.local().is_witness()
    }

    async fn respond(&self, route: &Route<PinningApi>, call: Call) -> Result<Response> {
        let files = self.cluster.files().view(call.principal.clone());
        call.check_cids(route.who, &files)?;
        let is_pin = call.word(0) == "pins";
        (route.answer)(self, call).await.map_err(|error| match error.kind() {
            // Clients of this API expect this one message, whatever is missing.
            Kind::NotFound if is_pin => Error::not_found("pin not found"),
            _ => error,
        })
    }

    fn failed(&self, status: StatusCode, error: &Error) -> Response {
        // The REST API answers a conflict with 500, like ipfs-cluster.
        let status = if error.kind() == Kind::Conflict { StatusCode::CONFLICT } else { status };
        refused(status, error.message())
    }
}
