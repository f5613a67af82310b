//! The REST API of ipfs-cluster 1.1.6 (port 9094), route for route, and pinfold's own reading of content.
//!
//! A request comes through [`Middleware`] and is answered as the table of [`routes`] says. Handlers take a
//! [`RestCall`], check what it says, ask [`Cluster`], and give an answer or an [`Error`], which becomes
//! `{"code":…,"message":…}`.
//!
//! It must never: send a partial answer, act on a request that it then rejects as invalid, or decide anything
//! that is [`Cluster`]'s to decide.

pub mod add;
mod alerts;
mod at_risk;
mod backup;
mod backup_jobs;
mod bulk;
mod content;
mod editing;
mod events;
mod files;
mod garbage;
mod kubo;
mod links;
mod machine;
mod manifest;
mod memory;
mod mirrors;
mod moves;
mod names;
mod peers;
mod pin_search;
mod pins;
mod public;
mod reach;
mod removed;
mod repair;
mod revocation;
mod routes;
mod session;
mod shared;
mod sorting;
mod token;
mod trust;
mod uploads;
mod users;
mod versions;
mod visitors;
mod zones;

pub use content::ListedEntry;
pub use machine::MAX_PACKAGE;
pub(super) use routes::ROUTES;
pub(super) use uploads::Uploads;

use super::listing::Listings;
use super::Listeners;
use crate::compat;
use crate::http::access::AccessFile;
use crate::http::middleware::{self, Call as RestCall, Middleware, RoutedApi, JSON};
use crate::http::routes::{Route, Routes};
use crate::http::{empty, Request, Response, Service};
use async_trait::async_trait;
use hyper::header::{HeaderValue, CONNECTION, CONTENT_TYPE};
use hyper::StatusCode;
use pinfold_base::endpoint::PEER_ID;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::value::boolean;
use pinfold_base::types::ErrorBody;
use pinfold_cluster::{Cluster, Overview};
use serde::{de::DeserializeOwned, Serialize};
use std::sync::{Arc, Weak};

/// Largest body with a name and a password, bytes.
const MAX_FORM: usize = 16 << 10;

/// The routes of the file tree, its backups and mirrors, which go by paths, not by CIDs, and are not bound to
/// ipfs-cluster's statuses.
const TREE_ROUTES: [&str; 13] = [
    "backups",
    "dav",
    "deltas",
    "files",
    "mirror-imports",
    "mirror-receipts",
    "mirror-sync",
    "mirrors",
    "previews",
    "removed",
    "rewind",
    "sources",
    "tree",
];

pub struct Rest {
    cluster: Cluster,
    middleware: Middleware,
    listings: Listings,
    uploads: Uploads,
    listeners: Weak<Listeners>,
}

impl Rest {
    pub(super) fn new(
        cluster: Cluster,
        middleware: Middleware,
        uploads: Uploads,
        listeners: Weak<Listeners>,
    ) -> Self {
        Rest { listings: Listings::new(cluster.clone()), cluster, middleware, uploads, listeners }
    }

    fn listeners(&self) -> Result<Arc<Listeners>> {
        self.listeners.upgrade().ok_or_else(|| Error::unavailable("this peer is stopping"))
    }

    async fn audit(&self, call: &RestCall, action: &str) {
        self.cluster.audit().record(&call.principal, action).await;
    }

    async fn drive(&self, method: &str, call: RestCall) -> Result<Response> {
        Ok(super::dav::answer(method, self.files(&call), call).await)
    }

    async fn overview(&self, call: &RestCall) -> Result<Response> {
        let read_only = self.middleware.access_control().is_read_only(call.caller.as_deref());
        let mut overview =
            self.cluster.health().overview_with(&call.principal, switch(call, "history")?).await?;
        compat::drop_unknown_problems(&mut overview, &call.headers);
        answer(&Overview { read_only, ..overview })
    }

    /// The liveness check. It includes the peer id, which a client may want to check before sending a
    /// password.
    fn health(&self) -> Response {
        self.signed(no_content())
    }

    /// Adds the `X-Peer-Id` header.
    fn signed(&self, mut response: Response) -> Response {
        if let Ok(id) = HeaderValue::from_str(&self.cluster.local().me().to_string()) {
            response.headers_mut().insert(PEER_ID, id);
        }
        response
    }
}

#[async_trait]
impl Service for Rest {
    fn name(&self) -> &'static str {
        "REST API"
    }

    fn access_log(&self) -> &'static str {
        "restapilog"
    }

    fn access_file(&self) -> Option<&AccessFile> {
        self.middleware.access_file()
    }

    async fn call(&self, request: Request) -> Response {
        // Once this board has yielded the cluster's name, close connections made to it: a browser resolves
        // the name again only for a new connection.
        let sends_away = self.cluster.naming().has_yielded() && self.is_at_shared_address(request.headers());
        let mut response = self.middleware.serve(request, self).await;
        if sends_away {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    fn failure(&self, error: &Error) -> Response {
        middleware::failure(self, error)
    }
}

#[async_trait]
impl RoutedApi for Rest {
    const ALLOWS_WILDCARD_ORIGIN: bool = true;

    fn routes() -> &'static Routes<Rest> {
        &ROUTES
    }

    fn is_witness(&self) -> bool {
        self.cluster.local().is_witness()
    }

    async fn respond(&self, route: &Route<Rest>, call: RestCall) -> Result<Response> {
        if route.method == "GET" && call.query.strong()? {
            self.cluster.local().consensus().read_index().await?;
        }
        call.memory.reserve(memory::needed(route.method, &call)).await?;
        if TREE_ROUTES.contains(&call.word(0)) {
            let answer = self.answer_revocably(route, call).await;
            return answer.or_else(|error| Ok(self.failed(super::precise_status(error.kind()), &error)));
        }
        let files = self.files(&call);
        call.check_cids(route.who, &files)?;
        let is_account = ["users", "tokens"].contains(&call.word(0));
        match self.answer_revocably(route, call).await {
            Err(error) if is_account && error.kind() == Kind::Conflict => {
                Ok(self.failed(StatusCode::CONFLICT, &error))
            }
            answer => answer,
        }
    }

    fn failed(&self, status: StatusCode, error: &Error) -> Response {
        let body = ErrorBody { code: status.as_u16(), message: error.message().to_owned() };
        middleware::json(status, &body).unwrap_or_else(|_| no_content())
    }
}

/// A boolean query option that defaults to false.
fn switch(call: &RestCall, name: &str) -> Result<bool> {
    match call.query.get(name) {
        None => Ok(false),
        Some(text) => {
            boolean(text).ok_or_else(|| Error::invalid(format!("{name}={text} must be true or false")))
        }
    }
}

/// The JSON body of a request, which should look like `example`. The parser's error is dropped, as it might
/// quote a password.
async fn form<T: DeserializeOwned>(call: &mut RestCall, example: &str) -> Result<T> {
    let body = std::mem::take(&mut call.body).collect(MAX_FORM).await?;
    serde_json::from_slice(&body)
        .map_err(|_| Error::invalid(format!("the request body must be JSON like {example}")))
}

fn answer<T: Serialize + ?Sized>(value: &T) -> Result<Response> {
    middleware::json(StatusCode::OK, value)
}

fn no_content() -> Response {
    let mut response = Response::new(empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

/// A streamed answer, marked as JSON.
fn as_json(mut response: Response) -> Response {
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}
