//! The HTTP server ([`http`]) and the APIs that it serves.
//!
//! | file | keeps |
//! |---|---|
//! | `listeners` | opening the APIs, and opening them again when service.json has changed |
//! | `certificate` | the certificate that the cluster issues to this board |
//! | `compat` | support for the command line of older releases |
//! | `query`, `multipart` | parsing options and uploads |
//! | `lines` | fast serialisation of long listings |
//! | `serving` | content over HTTP, for every API that shows files |
//! | `proxy` | the IPFS proxy: looks like an IPFS daemon, pins in the cluster |
//! | `dav` | the network drive |
//! | `gateway` | content for browsers, following the gateway specification |
//! | `listing` | what is pinned, newest first, page by page |
//! | `page` | what a browser gets at the address of the REST API |
//! | `pinning` | the pinning service API |
//! | `metrics` | metrics for Prometheus |
//! | `rest` | the routes of ipfs-cluster's REST API, and pinfold's own reading of content |
//!
//! # Invariants
//! Everything that a client sends is checked in this crate, so that [`Cluster`](pinfold_cluster::Cluster)
//! only sees values of the right type and size. Each API reports errors in its own format.
//!
//! # Tasks
//! One for each listener and each connection, and one for each resumable upload.
//!
#![doc = include_str!("call-paths.md")]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod certificate;
mod compat;
mod control;
mod dav;
pub mod gateway;
pub mod http;
mod lines;
mod listeners;
mod listing;
pub mod metrics;
pub mod multipart;
pub mod page;
pub mod pinning;
pub mod proxy;
pub mod query;
pub mod redirect;
pub mod rest;
mod serving;

pub use control::PeerControl;
pub use listeners::Listeners;

use hyper::StatusCode;
use listeners::Backend;
use pinfold_base::error::Kind;
use pinfold_config::LISTENERS;
use std::fmt::Write as _;

/// Generates the listener and route tables of `docs/reference/api.md`.
#[must_use]
pub fn documentation() -> String {
    let mut page =
        String::from("| port | section | what | who may enter | on a witness |\n|---|---|---|---|---|\n");
    for listener in &LISTENERS {
        let purpose = listener.purpose.replace("ADDRESS", &format!("/ip4/127.0.0.1/tcp/{}", listener.port));
        let who = listener.admits.sentence();
        let witness = if listener.on_witness { "yes" } else { "no" };
        let _ =
            writeln!(page, "| {} | `{}` | {purpose} | {who} | {witness} |", listener.port, listener.section);
    }
    let _ = write!(page, "\n## REST API\n\n{}", rest::ROUTES.documentation());
    let _ = write!(page, "\n## Pinning service API\n\n{}", pinning::ROUTES.documentation());
    page
}

/// The most specific status for an error, for routes that need not imitate ipfs-cluster's 500.
pub fn precise_status(kind: Kind) -> StatusCode {
    match kind {
        Kind::Conflict => StatusCode::CONFLICT,
        Kind::Timeout => StatusCode::GATEWAY_TIMEOUT,
        Kind::Unavailable | Kind::NotLeader => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::from_u16(kind.http_status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
    }
}
