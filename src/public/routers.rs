//! Routing: sends each query to both the DHT and the delegated routers (`/routing/v1`).

use super::web::WebResponse;
use super::{ipns, PublicNode};
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt as _};
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_net::public::{DhtQuery, DhtResult};
use serde_json::Value;
use std::io::{BufReader, Read};

/// ndjson arrives as the router finds it, JSON only when its whole lookup has ended.
pub(super) const PEERS: &str = "application/x-ndjson, application/json";
/// Nearly every node provides it.
pub(super) const EMPTY_FOLDER: &str = "bafybeiczsscdsbs7ffqz55asqdf3smv6klcw3gofszvwlyarci47bgf354";
const FETCHABLE: &str = "filter-protocols=transport-bitswap,transport-ipfs-gateway-http,unknown";
/// Room for the 100 records that a router sends as JSON.
const MAX_PEERS_ANSWER: usize = 1 << 20;
const MAX_RECORD: usize = 64 << 10;

type RouterResults = Box<dyn Iterator<Item = DhtResult>>;
/// Reads a router's answer.
type ResponseParser = fn(WebResponse) -> Result<RouterResults>;

impl PublicNode {
    pub(super) fn providers(&self, cid: &Cid) -> BoxStream<'_, DhtResult> {
        let path = format!("providers/{}?{FETCHABLE}", Cid::new_v1(cid.codec(), *cid.hash()));
        self.route(DhtQuery::Providers(cid.hash().to_bytes()), &path, PEERS, None, read_peers)
    }

    /// Any nodes that the routers know.
    pub(super) fn nodes_at_routers(&self) -> BoxStream<'_, DhtResult> {
        self.ask_routers(&format!("providers/{EMPTY_FOLDER}"), PEERS, None, read_peers)
    }

    /// Looks up a peer's addresses. The results include other peers too.
    pub(super) fn addresses(&self, peer: PeerId) -> BoxStream<'_, DhtResult> {
        self.route(
            DhtQuery::Closest(peer.to_bytes()),
            &format!("peers/{}", ipns::text(&peer)),
            PEERS,
            None,
            read_peers,
        )
    }

    pub(super) fn records_at_routers(&self, name: &PeerId) -> BoxStream<'_, DhtResult> {
        self.ask_routers(&format!("ipns/{}", ipns::text(name)), ipns::MEDIA, None, |answer| {
            // Routers say "not found" with status 200 and a text.
            let is_record = !answer.media.starts_with("text/");
            Ok(Box::new(is_record.then_some(DhtResult::Value(answer.bytes(MAX_RECORD)?)).into_iter()))
        })
    }

    pub(super) fn ask_dht(&self, query: DhtQuery) -> BoxStream<'_, DhtResult> {
        stream::once(self.host.query(query)).flatten().boxed()
    }

    pub(super) fn store(&self, name: &PeerId, record: Vec<u8>) -> BoxStream<'_, DhtResult> {
        let query = DhtQuery::Put { key: ipns::key(name), value: record.clone() };
        self.route(query, &format!("ipns/{}", ipns::text(name)), ipns::MEDIA, Some(record), |answer| {
            answer.successful()?;
            Ok(Box::new(std::iter::once(DhtResult::Stored)))
        })
    }

    fn route(
        &self,
        query: DhtQuery,
        path: &str,
        media: &'static str,
        body: Option<Vec<u8>>,
        read: ResponseParser,
    ) -> BoxStream<'_, DhtResult> {
        stream::select(self.ask_routers(path, media, body, read), self.ask_dht(query)).boxed()
    }

    fn ask_routers(
        &self,
        path: &str,
        media: &'static str,
        body: Option<Vec<u8>>,
        read: ResponseParser,
    ) -> BoxStream<'_, DhtResult> {
        let routers = self.settings.routers.iter().map(|router| {
            let (path, body) = (format!("/routing/v1/{path}"), body.clone());
            let (sender, found) = async_channel::unbounded();
            // Stops reading when nobody listens any more.
            let forward = move |answer| {
                let _ = read(answer)?.try_for_each(|finding| sender.try_send(finding));
                Ok(())
            };
            let asked = async move { logged(self.web.ask(router, &path, media, body, forward).await) };
            stream::select(stream::once(asked).filter_map(|_| std::future::ready(None)), found).boxed()
        });
        stream::select_all(routers).boxed()
    }
}

/// Logs an error at debug level only, since failures are routine on the public network.
pub(super) fn logged<T>(result: Result<T>) -> Option<T> {
    result.map_err(|error| log::debug!(target: "public", "{error}")).ok()
}

fn read_peers(answer: WebResponse) -> Result<RouterResults> {
    Ok(Box::new(peers(BufReader::new(answer.successful()?.reader(MAX_PEERS_ANSWER)))))
}

/// Reads records as they arrive, one per line or in a list. Skips what it does not understand.
pub(super) fn peers(answer: impl Read) -> impl Iterator<Item = DhtResult> {
    let peer = |record: &Value| {
        let addresses =
            record["Addrs"].as_array().into_iter().flatten().filter_map(|text| text.as_str()?.parse().ok());
        Some(DhtResult::Peer(ipns::parse(record["ID"].as_str()?)?, addresses.collect()))
    };
    let values =
        serde_json::Deserializer::from_reader(answer).into_iter::<Value>().map_while(|value| value.ok());
    values.flat_map(move |value| {
        let listed = ["Providers", "Peers"].into_iter().filter_map(|list| value[list].as_array()).flatten();
        listed.chain([&value]).filter_map(peer).collect::<Vec<_>>()
    })
}
