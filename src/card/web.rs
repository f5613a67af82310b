//! JSON over HTTP, with errors in the form of the REST API.

use bytes::Bytes;
use hyper::{Method, StatusCode};
use pinfold_api::http::{empty, middleware, Request, Response};
use pinfold_base::endpoint::{Address, Endpoint};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::types::ErrorBody;
use serde::de::DeserializeOwned;
use serde::Serialize;
use serde_json::Value;
use std::path::PathBuf;
use std::time::Duration;

/// Largest JSON body of a request, bytes. A repository's key is the largest thing in one.
const MAX_FORM: usize = 64 << 10;
/// How long a service on this board may take to answer: the peer hashes a password and asks the cluster.
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);

pub fn unix(socket: PathBuf) -> Endpoint {
    Endpoint { place: Address::Unix(socket), https: false }
}

pub async fn ask<T: DeserializeOwned>(
    at: &Endpoint,
    method: Method,
    path: &str,
    body: &Value,
    limit: Duration,
) -> Result<T> {
    let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
    let (status, body) = runtime::timeout(limit, &at.label(), at.ask(method, path, body)).await?;
    if !status.is_success() {
        let text = serde_json::from_slice(&body).map(|text: ErrorBody| text.message);
        return Err(Error::conflict(text.unwrap_or_else(|_| format!("{} answered {status}", at.label()))));
    }
    serde_json::from_slice(if body.is_empty() { b"null" } else { &body })
        .map_err(|error| Error::corrupt(format!("{} sent an invalid response: {error}", at.label())))
}

pub fn ask_blocking<T: DeserializeOwned>(
    at: &Endpoint,
    method: Method,
    path: &str,
    body: &Value,
) -> Result<T> {
    runtime::block_on(ask(at, method, path, body, REPLY_TIMEOUT))
}

/// Parses the body of a request. The parser's error is replaced because it might quote a password.
pub async fn form<T: DeserializeOwned>(request: Request) -> Result<T> {
    serde_json::from_slice(&request.into_body().collect(MAX_FORM).await?).map_err(|_| {
        Error::invalid(
            "the request body is not the JSON that this call takes; see docs/reference/card-image.md",
        )
    })
}

pub fn answer(value: &impl Serialize) -> Result<Response> {
    middleware::json(StatusCode::OK, value)
}

pub fn without_body(status: StatusCode) -> Response {
    let mut response = Response::new(empty());
    *response.status_mut() = status;
    response
}

pub fn failure(error: &Error) -> Response {
    let status = pinfold_api::precise_status(error.kind());
    let body = ErrorBody { code: status.as_u16(), message: error.message().to_owned() };
    middleware::json(status, &body).unwrap_or_else(|_| without_body(status))
}
