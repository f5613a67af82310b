//! Pins as the page shows them: a searchable list, and one pin with the state of each board.

use super::names::{named, LIMITS};
use super::{answer, switch, Rest, RestCall};
use crate::http::Response;
use crate::listing::{totals, CountedPage, FoundPin, ListingQuery, NameMatching, RequestFilter};
use crate::query::decode_cid;
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::input::{content::ContentPath, login::composed};
use pinfold_base::types::{GlobalPinInfo, NamedContent, TrackerStatus};
use pinfold_cluster::RequestStatus;
use pinfold_files::PinView;
use pinfold_state::{Pin, PinRequest};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum ClaimKind {
    Pin,
    Request,
    File,
}

#[derive(Serialize)]
struct PinRow {
    #[serde(flatten)]
    content: NamedContent,
    claim: ClaimKind,
    expires: Option<Timestamp>,
    public: bool,
    announced: bool,
    retrying: bool,
    /// The pin that this one is kept for.
    #[serde(skip_serializing_if = "Option::is_none")]
    replaced_by: Option<String>,
}

impl Rest {
    pub(super) async fn search_pins(&self, call: &RestCall) -> Result<Response> {
        let (pins, query) = (self.pins(call)?, listing_query(call)?);
        let status = call.query.get("status").map(parse_status).transpose()?;
        let cid = call.query.get("search").and_then(|text| ContentPath::parse(text).ok()?.root_cid());
        let CountedPage { count, found, totals } = match cid {
            Some(cid) => page_of_cid(&pins, &cid, &query, status).await?,
            None => self.listings.counted_page(&pins, query, status).await?,
        };
        let (results, scope) = (rows(&pins, found).await?, self.cluster.network().possible_scope());
        answer(&json!({ "count": count, "totals": totals, "scope": scope, "results": results }))
    }

    pub(super) async fn pin_details(&self, call: &RestCall) -> Result<Response> {
        let (pins, cid) = (self.pins(call)?, decode_cid(call.word(1))?);
        let pin = pins.get(&cid).await?;
        let (info, blocks) =
            futures::future::try_join(pins.status(&cid, false), pins.blocks_reached(&pin)).await?;
        let holders = info.peer_map.iter().filter(|(_, on)| on.status != TrackerStatus::Remote);
        let boards = Vec::from_iter(holders.map(|(peer, on)| {
            json!({
                "peer": &**peer, "peername": &*on.peername, "status": on.status, "error": on.error,
                "blocks": blocks.get(&**peer),
            })
        }));
        let found = first_claim(&pins, pin, &info);
        let progress =
            if found.summary.copies == 0 { self.cluster.network().search_progress(&cid).await } else { None };
        answer(
            &json!({ "pin": rows(&pins, vec![found]).await?.pop(), "boards": boards, "progress": progress }),
        )
    }
}

fn parse_status(text: &str) -> Result<RequestStatus> {
    let found = RequestStatus::ALL.iter().find(|(_, name)| *name == text);
    found.map(|(status, _)| *status).ok_or_else(|| {
        Error::invalid(format!("{text:?} is not a status: use queued, pinning, pinned or failed"))
    })
}

fn listing_query(call: &RestCall) -> Result<ListingQuery> {
    let search = call.query.get("search").map(|text| composed(&text.trim().to_lowercase()).into_owned());
    let ([usual, most], only_marked) = (LIMITS, switch(call, "marked")?);
    Ok(ListingQuery {
        cids: Vec::new(),
        wanted: RequestFilter {
            name: search.map(|text| (text, NameMatching { partial: true, folded: true })),
            meta: BTreeMap::new(),
            statuses: RequestStatus::ALL.map(|(status, _)| status).into(),
            after: None,
            // `pinfold add --public` marks the pin of an entry.
            files_of: only_marked.then(|| call.principal.viewer.clone()),
            beside_files: false,
            searches_cids: true,
            only_marked,
        },
        before: call.query.get("before").map(Timestamp::parse).transpose().context("before")?,
        limit: call.query.number("limit")?.unwrap_or(usual).clamp(1, most),
    })
}

/// A whole CID needs no walk, and also finds a pin that exists only for files.
async fn page_of_cid(
    pins: &PinView,
    cid: &Cid,
    query: &ListingQuery,
    status: Option<RequestStatus>,
) -> Result<CountedPage> {
    let mut found = Vec::new();
    for pin in pins.find_any_version(cid)? {
        if !query.wanted.only_marked || pin.mark() == Some(true) {
            let info = pins.status(&pin.cid, false).await?;
            found.push(first_claim(pins, pin, &info));
        }
    }
    let totals = totals(found.iter().map(|one| one.summary.steady_status()));
    found.retain(|one| {
        status.is_none_or(|status| one.summary.steady_status() == status)
            && query.before.is_none_or(|before| one.request.created < before)
    });
    Ok(CountedPage { count: found.len(), found, totals })
}

fn first_claim(pins: &PinView, pin: Pin, info: &GlobalPinInfo) -> FoundPin {
    let request = pin.requests.first().filter(|_| pin.only_requested).cloned();
    FoundPin {
        request: request.unwrap_or_else(|| PinRequest::own(&pin)),
        summary: pins.replica_summary(&pin, info),
        pin,
    }
}

async fn rows(pins: &PinView, found: Vec<FoundPin>) -> Result<Vec<PinRow>> {
    let contents = Vec::from_iter(found.iter().map(|one| (one.pin.cid, one.summary.copies > 0)));
    let cids = Vec::from_iter(found.iter().map(|one| one.pin.cid));
    let (sizes, visibilities) =
        futures::future::try_join(pins.sizes(&contents), pins.visibilities(cids)).await?;
    let rows = found.into_iter().zip(sizes).zip(visibilities).map(
        |((FoundPin { pin, request, summary }, size), visibility)| PinRow {
            claim: match (request.id, pin.only_requested) {
                (0, false) => ClaimKind::Pin,
                (0, true) => ClaimKind::File,
                _ => ClaimKind::Request,
            },
            expires: Some(pin.expire_at)
                .filter(|time| request.id == 0 && !time.is_zero())
                .or(request.expires().map(Timestamp::from_secs)),
            replaced_by: request.successor().map(|cid| cid.to_string()),
            public: visibility.public,
            announced: visibility.announced,
            retrying: summary.retrying,
            content: named(request.name, pin.cid.to_string(), size, request.created, summary),
        },
    );
    Ok(rows.collect())
}
