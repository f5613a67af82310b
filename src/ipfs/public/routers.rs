//! Routing: the same question to the DHT and to each delegated router (`/routing/v1`).

use super::{ipns, PublicNode};
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt as _};
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_net::strangers::{Finding, Query};
use serde_json::Value;

const JSON: &str = "application/json";
const MAX_ANSWER: usize = 256 << 10;

/// Reads a router's answer.
type Reader = fn(Vec<u8>) -> Vec<Finding>;

impl PublicNode {
    pub(super) fn providers(&self, cid: &Cid) -> BoxStream<'_, Finding> {
        let path = format!("providers/{}", Cid::new_v1(cid.codec(), *cid.hash()));
        self.route(Query::Providers(cid.hash().to_bytes()), &path, JSON, None, |answer| peers(&answer))
    }

    pub(super) fn addresses(&self, peer: PeerId) -> BoxStream<'_, Finding> {
        self.route(Query::Peer(peer), &format!("peers/{}", ipns::text(&peer)), JSON, None, |answer| {
            peers(&answer)
        })
    }

    pub(super) fn records_at_routers(&self, name: &PeerId) -> BoxStream<'_, Finding> {
        let path = format!("ipns/{}", ipns::text(name));
        self.ask_routers(&path, ipns::MEDIA, None, |answer| vec![Finding::Value(answer)])
    }

    pub(super) fn ask_dht(&self, query: Query) -> BoxStream<'_, Finding> {
        stream::once(self.host.query(query)).flatten().boxed()
    }

    pub(super) fn store(&self, name: &PeerId, record: Vec<u8>) -> BoxStream<'_, Finding> {
        let query = Query::Put { key: ipns::key(name), value: record.clone() };
        self.route(query, &format!("ipns/{}", ipns::text(name)), ipns::MEDIA, Some(record), |_| {
            vec![Finding::Stored]
        })
    }

    fn route(
        &self,
        query: Query,
        path: &str,
        media: &'static str,
        body: Option<Vec<u8>>,
        read: Reader,
    ) -> BoxStream<'_, Finding> {
        stream::select(self.ask_routers(path, media, body, read), self.ask_dht(query)).boxed()
    }

    fn ask_routers(
        &self,
        path: &str,
        media: &'static str,
        body: Option<Vec<u8>>,
        read: Reader,
    ) -> BoxStream<'_, Finding> {
        let routers = self.settings.routers.iter().map(|router| {
            let (path, body) = (format!("/routing/v1/{path}"), body.clone());
            let asked =
                async move { logged(self.web.ask(router, &path, media, body, MAX_ANSWER).await).map(read) };
            stream::once(asked).flat_map(|found| stream::iter(found.unwrap_or_default())).boxed()
        });
        stream::select_all(routers).boxed()
    }
}

/// Strangers fail all the time, which is only of interest when debugging.
pub(super) fn logged<T>(result: Result<T>) -> Option<T> {
    result.map_err(|error| log::debug!(target: "public", "{error}")).ok()
}

/// Skips what it does not understand.
pub(super) fn peers(answer: &[u8]) -> Vec<Finding> {
    let answer: Value = serde_json::from_slice(answer).unwrap_or_default();
    let records = ["Providers", "Peers"].into_iter().filter_map(|list| answer[list].as_array()).flatten();
    let peer = |record: &Value| {
        let addresses =
            record["Addrs"].as_array().into_iter().flatten().filter_map(|text| text.as_str()?.parse().ok());
        Some(Finding::Peer(ipns::parse(record["ID"].as_str()?)?, addresses.collect()))
    };
    records.filter_map(peer).collect()
}
