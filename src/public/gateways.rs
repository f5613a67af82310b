//! Blocks from trustless gateways: those of service.json, and providers with an HTTPS address.

use super::dag_stream::DagStream;
use super::routers::logged;
use super::PublicNode;
use crate::web::NO_DIALS;
use bytes::Bytes;
use cid::Cid;
use libp2p::multiaddr::{Multiaddr, Protocol};
use parking_lot::Mutex;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed, Backoff};
use pinfold_ipfs::unixfs::hash;
use pinfold_ipfs::unixfs::node::MAX_BLOCK;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

pub(super) const RAW: &str = "application/vnd.ipld.raw";
const DIAL_RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(120));

/// The state of a gateway within one search.
pub(super) struct Gateway {
    pub url: String,
    state: Mutex<State>,
    stream: OnceLock<Arc<DagStream>>,
}

struct State {
    /// Whether the gateway's last answer was the right block.
    delivers: bool,
    /// Until the gateway delivers, it is probed with one block at a time, with backoff.
    next_probe: Instant,
    backoff: Backoff,
}

impl Gateway {
    pub fn new(url: String, delay: Duration) -> Gateway {
        Gateway {
            url,
            stream: OnceLock::new(),
            state: Mutex::new(State {
                delivers: false,
                next_probe: Instant::now() + delay,
                backoff: RETRY_BACKOFF,
            }),
        }
    }

    /// Whether to ask the gateway now. A gateway that does not deliver is probed only while the search is
    /// stalled.
    pub fn take_turn(&self, is_stalled: bool) -> bool {
        let mut state = self.state.lock();
        let probes = !state.delivers && is_stalled && Instant::now() >= state.next_probe;
        if probes {
            state.next_probe = Instant::now() + state.backoff.pause();
            state.backoff.failed();
        }
        state.delivers || probes
    }

    /// Whether the gateway's CAR stream is waiting for this board, which requests a block only when ready to
    /// store it.
    pub fn is_ahead(&self) -> bool {
        self.stream.get().is_some_and(|stream| stream.is_ahead())
    }

    /// With `whole_dag`, the blocks below `cid` will be asked for next.
    #[boxed]
    pub async fn fetch(&self, public_node: &PublicNode, cid: Cid, whole_dag: bool) -> Option<Bytes> {
        let block = match self.fetch_from_car(public_node, cid, whole_dag).await {
            Some(block) => Ok(block),
            None => self.fetch_raw(public_node, cid).await,
        };
        let mut state = self.state.lock();
        state.delivers = block.is_ok();
        if state.delivers {
            state.backoff.reset();
        }
        logged(block)
    }

    async fn fetch_from_car(&self, public_node: &PublicNode, cid: Cid, whole_dag: bool) -> Option<Bytes> {
        if !whole_dag {
            return self.stream.get()?.fetch(&cid).await;
        }
        let store = public_node.node.blocks().clone();
        let (stream, root) = logged(DagStream::open(&public_node.web, &self.url, cid, store).await)?;
        let _ = self.stream.set(stream);
        Some(root)
    }

    async fn fetch_raw(&self, public_node: &PublicNode, cid: Cid) -> Result<Bytes> {
        let path = format!("/ipfs/{cid}?format=raw");
        let block = loop {
            match public_node.web.ask(&self.url, &path, RAW, None, |answer| answer.bytes(MAX_BLOCK)).await {
                // The gateway is not at fault, and its backoff would outlast the limit's minute.
                Err(error) if error.kind() == NO_DIALS => runtime::sleep(DIAL_RETRY_DELAY).await,
                answer => break answer?,
            }
        };
        runtime::unblock(move || hash::verify(&cid, &block).map(|()| block.into())).await
    }
}

/// The URL of `/dns/NAME/tcp/443/https` and its like.
pub(super) fn url_of(address: &Multiaddr) -> Option<String> {
    let parts: Vec<Protocol<'_>> = address.iter().filter(|part| !matches!(part, Protocol::P2p(_))).collect();
    let (host, port, rest) = match &parts[..] {
        [host, Protocol::Tcp(port), rest @ ..] => (host, *port, rest),
        [host, rest @ ..] => (host, 443, rest),
        [] => return None,
    };
    let host = match rest {
        [Protocol::Https] | [Protocol::Tls, Protocol::Http] => host,
        // The certificate is for that name, so it must lead to the same server.
        [Protocol::Tls, Protocol::Sni(name), Protocol::Http] => &Protocol::Dns(name.clone()),
        _ => return None,
    };
    match host {
        Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name)
            if super::names::is_domain(name) =>
        {
            Some(format!("https://{name}:{port}"))
        }
        Protocol::Ip4(ip) => Some(format!("https://{ip}:{port}")),
        Protocol::Ip6(ip) => Some(format!("https://[{ip}]:{port}")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_an_https_address_gives_a_url() {
        for (address, url) in [
            ("/dns/a.test/https", Some("https://a.test:443")),
            ("/dns4/a.test/tcp/8443/tls/http", Some("https://a.test:8443")),
            ("/ip4/1.2.3.4/tcp/443/tls/sni/b.test/http", Some("https://b.test:443")),
            ("/ip6/2001:db8::1/tcp/443/https", Some("https://[2001:db8::1]:443")),
            ("/dns/a.test/tcp/80/http", None),
            ("/dns/user@a.test/https", None),
        ] {
            assert_eq!(url_of(&address.parse().expect(address)).as_deref(), url, "{address}");
        }
    }
}
