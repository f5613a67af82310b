//! Routes about pins: put, remove, list, status, sync, recover.

use super::{answer, as_json, switch, Rest, RestCall};
use crate::http::stream::{ndjson, written, OnSuccess};
use crate::http::Response;
use crate::lines::{append_pin, append_status, PeerIdCache};
use crate::query::decode_cid;
use cid::Cid;
use futures::stream::{self, BoxStream};
use futures::StreamExt;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::content::{ContentPath, ContentRoot, PathError};
use pinfold_base::input::raw;
use pinfold_cluster::NOT_PINNED;

use pinfold_base::types::{GlobalPinInfo, PinJson, TrackerStatus, UnpinOutcome, PIN_TYPES};
use pinfold_cluster::PinOptions;
use pinfold_state::{Pin, PinType};
use pinfold_tracker::StatusFilter;

/// Statuses asked for at once by `GET /pins?cids=…`.
const STATUSES_AT_ONCE: usize = 8;
/// Pins serialised per batch. A slow reader keeps two batches in memory.
const PINS_TOGETHER: usize = 250;

fn unpin_answer((pin, unpinned): (Pin, Option<UnpinOutcome>), frees: Vec<String>) -> Result<Response> {
    #[derive(serde::Serialize)]
    struct Answer {
        #[serde(flatten)]
        pin: PinJson,
        #[serde(skip_serializing_if = "Option::is_none")]
        unpinned: Option<UnpinOutcome>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        frees: Vec<String>,
    }
    // The old versions go on waiting for content that another claim keeps.
    let frees = if unpinned.as_ref().is_some_and(|outcome| outcome.still_kept) { Vec::new() } else { frees };
    answer(&Answer { pin: pin.to_json(), unpinned, frees })
}

impl Rest {
    pub(super) async fn pin(&self, cid: &str, call: &RestCall) -> Result<Response> {
        let cid = decode_cid(cid)?;
        let options = call.query.pin_options()?;
        let pin = self.files(call).pin(cid, options.clone()).await?;
        answer(&posted(&pin, &options, call))
    }

    pub(super) async fn pin_path(&self, call: &RestCall) -> Result<Response> {
        let path = ipfs_path(call)?;
        let options = call.query.pin_options()?;
        let pin = self.files(call).pin_path(path, options.clone()).await?;
        answer(&posted(&pin, &options, call))
    }

    pub(super) async fn unpin(&self, call: &RestCall) -> Result<Response> {
        self.unpin_cid(decode_cid(call.word(1))?, call).await
    }

    pub(super) async fn unpin_path(&self, call: &RestCall) -> Result<Response> {
        self.unpin_cid(self.cluster.network().resolve(&ipfs_path(call)?).await?, call).await
    }

    async fn unpin_cid(&self, cid: Cid, call: &RestCall) -> Result<Response> {
        let frees = self.pins(call)?.freed_with(cid).await?;
        unpin_answer(self.files(call).unpin(cid, call.query.get("entry")).await?, frees)
    }

    /// A separate route, because an older peer would ignore a query option and remove the entries.
    pub(super) async fn unpin_plain(&self, call: &RestCall) -> Result<Response> {
        let cid = decode_cid(call.word(1))?;
        let frees = self.pins(call)?.freed_with(cid).await?;
        unpin_answer(self.files(call).unpin_sparing_entries(cid).await?, frees)
    }

    pub(super) async fn unfetched(&self, call: &RestCall) -> Result<Response> {
        let pins = self.pins(call)?.unfetched().await?.map(|pin| Ok(pin?.to_json()));
        ndjson(pins.boxed(), OnSuccess::EmptyTrailer).await.map(as_json)
    }

    pub(super) async fn remove_unfetched(&self, call: &RestCall) -> Result<Response> {
        ndjson(self.pins(call)?.remove_unfetched().await?, OnSuccess::EmptyTrailer).await.map(as_json)
    }

    pub(super) async fn allocation(&self, call: &RestCall) -> Result<Response> {
        let pins = self.pins(call)?;
        let pin = Some(pins.get(&decode_cid(call.word(1))?).await?).filter(|pin| !pins.is_unlisted(pin));
        answer(&pin.ok_or_else(|| Error::not_found(NOT_PINNED))?.to_json())
    }

    pub(super) async fn allocations(&self, call: &RestCall) -> Result<Response> {
        let wanted = TypeFilter::parse(call.query.get("filter").unwrap_or_default())?;
        let append = |buffer: &mut Vec<u8>, mut lines: Vec<u8>| {
            buffer.append(&mut lines);
            Ok(())
        };
        if switch(call, "tree")? {
            let lines = self.pins(call)?.export();
            return written(lines, append, OnSuccess::EmptyTrailer).await.map(as_json);
        }
        let (files, pins) = (self.files(call), self.pins(call)?);
        let pages = files.pins()?.pages(
            PINS_TOGETHER,
            move |pin| wanted.matches(pin.kind) && !pins.is_unlisted(pin),
            move |page| {
                let (mut lines, mut holders) = (Vec::new(), PeerIdCache::default());
                page.into_iter()
                    .try_for_each(|pin| append_pin(&mut lines, &files.with_version(pin)?, &mut holders))?;
                Ok(lines)
            },
        );
        let pages = pages.map(|page| page?).filter(|page| {
            let has_lines = page.as_ref().map_or(true, |lines| !lines.is_empty());
            std::future::ready(has_lines)
        });
        written(pages.boxed(), append, OnSuccess::EmptyTrailer).await.map(as_json)
    }

    pub(super) async fn status(&self, cid: &str, call: &RestCall) -> Result<Response> {
        #[derive(serde::Serialize)]
        struct Searched {
            #[serde(flatten)]
            info: GlobalPinInfo,
            progress: String,
        }
        let cid = decode_cid(cid)?;
        let info = self.pins(call)?.status(&cid, call.query.local()).await?;
        let is = |status| info.peer_map.values().any(|on| on.status == status);
        if is(TrackerStatus::Pinning) && !is(TrackerStatus::Pinned) {
            if let Some(progress) = self.cluster.network().search_progress(&cid).await {
                return answer(&Searched { info, progress });
            }
        }
        answer(&info)
    }

    pub(super) async fn status_all(&self, call: &RestCall) -> Result<Response> {
        let local = call.query.local();
        let statuses = match call.query.get("cids") {
            None => {
                let filter = StatusFilter::parse(call.query.get("filter").unwrap_or_default())?;
                self.pins(call)?.status_all(filter, local).await?
            }
            Some(cids) => {
                let cids = cids.split(',').map(decode_cid).collect::<Result<Vec<Cid>>>()?;
                let pins = self.pins(call)?;
                let is_strong = !local && call.query.get("consistency") == Some("strong");
                let lagging = if is_strong { pins.lagging().await } else { Default::default() };
                let status = move |cid: Cid| {
                    let (pins, lagging) = (pins.clone(), lagging.clone());
                    async move {
                        let mut info = pins.status(&cid, local).await?;
                        // A lagging board may be reporting a direct pin that a recursive one has since
                        // replaced.
                        for (peer, on) in &mut info.peer_map {
                            if on.status == TrackerStatus::Pinned && lagging.iter().any(|id| **id == **peer) {
                                on.status = TrackerStatus::PinQueued;
                            }
                        }
                        Ok(info)
                    }
                };
                stream::iter(cids).map(status).buffered(STATUSES_AT_ONCE).boxed()
            }
        };
        written(statuses, |buffer, info| append_status(buffer, &info), OnSuccess::EmptyTrailer)
            .await
            .map(as_json)
    }

    pub(super) async fn recover(&self, cid: &str, call: &RestCall) -> Result<Response> {
        answer(&self.pins(call)?.recover(&decode_cid(cid)?, call.query.local()).await?)
    }

    pub(super) async fn sync(&self, cid: &str, call: &RestCall) -> Result<Response> {
        answer(&self.pins(call)?.sync(&decode_cid(cid)?, call.query.local()).await?)
    }

    pub(super) async fn sync_all(&self, call: &RestCall) -> Result<Response> {
        let synced = self.pins(call)?.sync_all(call.query.local()).await?;
        ndjson(synced, OnSuccess::EmptyTrailer).await.map(as_json)
    }

    pub(super) async fn recover_all(&self, call: &RestCall) -> Result<Response> {
        let recovered: BoxStream<'static, _> = self.pins(call)?.recover_all(call.query.local()).await?;
        ndjson(recovered, OnSuccess::EmptyTrailer).await.map(as_json)
    }
}

/// `/ipfs/<cid>/a/b` of `/pins/ipfs/<cid>/a/b`.
fn ipfs_path(call: &RestCall) -> Result<ContentPath> {
    let bad = |why: &dyn std::fmt::Display| Error::invalid(format!("error parsing path: {why}"));
    let components = call.path.get(1..).unwrap_or_default();
    if let Some(odd) = components.iter().find(|c| ["", ".", ".."].contains(&c.as_str()) || c.contains('/')) {
        return Err(bad(&format!("\"{odd}\" is not a name in a folder")));
    }
    let [space, root, names @ ..] = components else { return Err(bad(&PathError::Short)) };
    let cid = || decode_cid(root).map_err(|e| bad(&e));
    let root = match space.as_str() {
        "ipns" => ContentRoot::Ipns(root.clone()),
        "ipld" => ContentRoot::Ipld(cid()?),
        _ => ContentRoot::Ipfs(cid()?),
    };
    Ok(ContentPath { root, names: names.iter().map(|name| raw::bytes(name)).collect() })
}

/// The response to pinning. It echoes the allocation hints, which are not stored. With `pin-update`, it shows
/// the pin as stored.
fn posted(pin: &Pin, options: &PinOptions, call: &RestCall) -> PinJson {
    let mut json = if options.pin_update.is_some() { pin.to_json() } else { pin.to_posted_json() };
    if call.query.get("user-allocations").is_some() && options.pin_update.is_none() {
        json.user_allocations = Some(options.user_allocations.iter().map(ToString::to_string).collect());
    }
    json
}

/// Which types of pins `GET /allocations` lists.
#[derive(Clone, Copy)]
struct TypeFilter([bool; PIN_TYPES.len()]);

impl TypeFilter {
    /// A comma list of type names and `all`. Unknown names are ignored unless none is known, as in
    /// ipfs-cluster.
    fn parse(text: &str) -> Result<Self> {
        let names: Vec<&str> = text.split(',').map(str::trim).collect();
        if text.is_empty() || names.contains(&"all") {
            return Ok(TypeFilter([true; PIN_TYPES.len()]));
        }
        let wanted = PIN_TYPES.map(|(_, name)| names.contains(&name));
        if wanted.contains(&true) {
            Ok(TypeFilter(wanted))
        } else {
            Err(Error::invalid("invalid filter value"))
        }
    }

    fn matches(self, kind: PinType) -> bool {
        PIN_TYPES.iter().zip(self.0).any(|((k, _), wanted)| wanted && *k == kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_of_allocations() {
        let matches = |text: &str, kind| TypeFilter::parse(text).expect(text).matches(kind);
        assert!(matches("", PinType::Shard) && matches("nosuch,all", PinType::Meta));
        assert!(matches("pin,nosuch", PinType::Data) && !matches("pin", PinType::Meta));
        assert!(TypeFilter::parse("nosuch").is_err());
    }
}
