//! `repo/stat`, `repo/gc`, `repo/release` and `repo/held`: the repositories of all peers as one.

use super::node::REPO_VERSION;
use super::{responses, Proxy, ProxyCall};
use crate::http::stream::{ndjson, OnSuccess};
use crate::http::Response;
use futures::StreamExt;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::content;
use pinfold_ipfs::RepoFacts;
use serde::Serialize;

/// Kubo's `repo/stat` output. Sizes and blocks are those of all peers together, path and version those of the
/// peer that is asked.
#[derive(Serialize)]
struct Stat {
    #[serde(rename = "RepoSize")]
    repo_size: u64,
    #[serde(rename = "StorageMax")]
    storage_max: u64,
    #[serde(rename = "NumObjects")]
    objects: u64,
    #[serde(rename = "RepoPath")]
    path: String,
    #[serde(rename = "Version")]
    version: String,
}
/// A removed block, or with `stream-errors` why one could not be removed.
#[derive(Serialize)]
struct GcOutput {
    #[serde(rename = "Key")]
    key: CidLink,
    #[serde(rename = "Error", skip_serializing_if = "String::is_empty")]
    error: String,
}

#[derive(Serialize)]
struct CidLink {
    #[serde(rename = "/", skip_serializing_if = "String::is_empty")]
    cid: String,
}

impl Proxy {
    pub(super) async fn repo_stat(&self, call: &ProxyCall) -> Result<Response> {
        let only_sizes = call.query.flag("size-only", false)?;
        let pins = self.files(call).pins()?;
        let (stat, facts) = match only_sizes {
            true => (pins.repo_stat().await, RepoFacts::default()),
            false => futures::future::join(pins.repo_stat(), pins.repo_facts()).await,
        };
        let version = match facts.version.is_empty() && !only_sizes {
            true => format!("fs-repo@{REPO_VERSION}"),
            false => facts.version,
        };
        responses::answer(&Stat {
            repo_size: stat.repo_size,
            storage_max: stat.storage_max,
            objects: facts.objects,
            path: facts.path,
            version,
        })
    }

    /// Not a call of Kubo: an upper cluster releases its upload holds.
    pub(super) async fn repo_release(&self, call: &ProxyCall) -> Result<Response> {
        let token = |text: &str| {
            text.parse().map_err(|_| {
                Error::invalid(format!("{text:?} is not the token of an upload hold: call repo/release without arguments to list them"))
            })
        };
        let tokens = call.arguments().into_iter().map(token).collect::<Result<_>>()?;
        responses::answer(&self.files(call).pins()?.release_upload_holds(tokens).await?)
    }

    /// Not a call of Kubo either: whether a board with an upload hold stores a block.
    pub(super) async fn repo_held(&self, call: &ProxyCall) -> Result<Response> {
        let cid = content::exact_cid(call.query.get("arg").unwrap_or_default())?;
        responses::answer(&self.files(call).pins()?.find_held_block(cid).await?)
    }

    pub(super) async fn repo_gc(&self, call: &ProxyCall) -> Result<Response> {
        let errors_as_lines = call.query.flag("stream-errors", false)?;
        let silent = call.query.flag("silent", false)?;
        let removed = self.files(call).pins()?.stream_garbage().await?.filter_map(move |key| {
            let line = match key {
                Ok(_) if silent => None,
                Ok(cid) => Some(Ok(GcOutput { key: CidLink { cid }, error: String::new() })),
                Err(error) if errors_as_lines => Some(Ok(GcOutput {
                    key: CidLink { cid: String::new() },
                    error: error.message().to_owned(),
                })),
                Err(error) => Some(Err(error)),
            };
            std::future::ready(line)
        });
        Ok(responses::streamed(ndjson(removed.boxed(), OnSuccess::NoTrailer).await?))
    }
}
