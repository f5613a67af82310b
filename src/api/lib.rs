//! The HTTP server ([`http`]) and the APIs that it serves.
//!
//! | file | keeps |
//! |---|---|
//! | `listeners` | opening the APIs, and opening them again when service.json has changed |
//! | `certificate` | the certificate that the cluster issues to this board |
//! | `own` | asking the daemon of a folder on this machine |
//! | `query`, `multipart` | what comes in |
//! | `lines` | what goes out |
//! | `serving` | content over HTTP, for every API that shows files |
//! | `proxy` | the IPFS proxy: looks like an IPFS daemon, pins in the cluster |
//! | `dav` | the network drive |
//! | `gateway` | content for browsers, as the gateway specification has it |
//! | `listing` | what is pinned, newest first, page by page |
//! | `page` | what a browser gets at the address of the REST API |
//! | `pinning` | the pinning service API |
//! | `metrics` | figures for Prometheus |
//! | `rest` | the routes of ipfs-cluster's REST API, and pinfold's own reading of content |
//!
//! # Invariants
//! Everything that a client sends is checked in this crate, so that [`Cluster`](pinfold_cluster::Cluster) only sees values of
//! the right type and size. Errors are said in the form of the API that is being spoken.
//!
//! # Tasks
//! One for each listener and each connection, and one for each resumable upload.

mod certificate;
mod control;
mod dav;
pub mod gateway;
pub mod http;
pub mod human;
mod lines;
mod listeners;
mod listing;
pub mod metrics;
pub mod multipart;
pub mod own;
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

/// What `docs/reference/api.md` says of listeners and routes.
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

/// The status of an error where no client of ipfs-cluster expects a 500.
pub fn precise_status(kind: Kind) -> StatusCode {
    match kind {
        Kind::Conflict => StatusCode::CONFLICT,
        Kind::Timeout => StatusCode::GATEWAY_TIMEOUT,
        Kind::Unavailable | Kind::NotLeader => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::from_u16(kind.http_status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
    }
}
