//! One pin or read on the public network.
//!
//! Every block is asked of the connected peers at once. Whenever nothing arrives, a scout looks for providers and connects to
//! them, and gateways are tried. A provider that lies or hangs only makes the search stall again, which brings in the next ones.

use super::gateways::{url_of, Gateway};
use super::routers::logged;
use super::PublicNode;
use crate::embedded::{bitswap, Fetch, Purpose};
use crate::unixfs;
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use futures::stream::{FuturesUnordered, StreamExt as _};
use libp2p::{Multiaddr, PeerId};
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, Backoff};
use pinfold_net::strangers::Finding;
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

const LOOK: Duration = Duration::from_millis(200);
/// Once blocks have been arriving, this long without one is a stall.
const STALL: Duration = Duration::from_secs(3);
const ROUNDS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// The configured gateways are someone's donation, so providers get the first chance.
const LAST_RESORT: Duration = Duration::from_secs(3);
const DIALS_AT_ONCE: usize = 4;
const PROVIDERS_PER_ROUND: usize = 12;
const MAX_PROVIDERS: usize = 256;
const MAX_GATEWAYS: usize = 16;
/// How long the cluster's word on a pin is relied on.
const PERMISSION: Duration = Duration::from_secs(2);

pub(super) type Searches = Mutex<Vec<Weak<Search>>>;

/// A search that begins with its first permitted fetch, and ends when this is dropped.
pub(super) struct Handle {
    public_node: Arc<PublicNode>,
    purpose: Purpose,
    permission: smol::lock::Mutex<Option<(Instant, bool)>>,
    running: OnceLock<(Arc<Search>, smol::Task<()>)>,
}

pub(super) struct Search {
    public_node: Arc<PublicNode>,
    /// Most providers announce nothing else.
    root: Cid,
    bitswap: bitswap::Session,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    missing: Vec<Cid>,
    last_block: Option<Instant>,
    gateways: Vec<Arc<Gateway>>,
    /// Peer ids and URLs, and whether each has answered.
    asked: HashMap<String, bool>,
    bytes: u64,
    total: Option<u64>,
}

/// A block that is being waited for.
struct Missing<'a>(&'a Search, Cid);

impl Drop for Missing<'_> {
    fn drop(&mut self) {
        let missing = &mut self.0.state.lock().missing;
        missing.iter().position(|cid| *cid == self.1).map(|at| missing.remove(at));
    }
}

impl Handle {
    pub fn new(public_node: Arc<PublicNode>, purpose: Purpose) -> Handle {
        Handle { public_node, purpose, permission: smol::lock::Mutex::default(), running: OnceLock::new() }
    }

    async fn is_public(&self, cid: &Cid) -> bool {
        let Purpose::Pin(task) = &self.purpose else { return self.public_node.exposure.may_search(cid) };
        let mut known = self.permission.lock().await;
        if known.is_none_or(|(at, _)| at.elapsed() >= PERMISSION) {
            let (public_node, root) = (self.public_node.clone(), task.cid);
            let is_public = runtime::unblock(move || (public_node.policy)(&root)).await;
            *known = Some((Instant::now(), is_public));
        }
        known.is_some_and(|(_, is_public)| is_public)
    }

    fn start(&self, first: Cid) -> (Arc<Search>, smol::Task<()>) {
        let (public_node, root) =
            (&self.public_node, if let Purpose::Pin(task) = &self.purpose { task.cid } else { first });
        let gateways = public_node
            .settings
            .gateways
            .iter()
            .map(|url| Arc::new(Gateway::new(url.clone(), LAST_RESORT)))
            .collect();
        let state = Mutex::new(State { gateways, ..State::default() });
        let search = Arc::new(Search {
            public_node: public_node.clone(),
            root,
            bitswap: public_node.bitswap.session(),
            state,
        });
        let mut all = public_node.searches.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&search));
        (search.clone(), runtime::spawn(search.scout(self.purpose.origins().to_vec())))
    }
}

#[async_trait]
impl Fetch for Handle {
    async fn fetch(&self, cid: Cid) -> Result<Bytes> {
        let refusal = || Err(Error::forbidden(format!("{cid} is not public")));
        if self.public_node.is_closed() || !self.is_public(&cid).await {
            return refusal();
        }
        let withdrawn = async {
            while self.is_public(&cid).await {
                runtime::sleep(PERMISSION).await;
            }
            refusal()
        };
        smol::future::or(self.running.get_or_init(|| self.start(cid)).0.fetch(cid), withdrawn).await
    }
}

impl Search {
    async fn fetch(&self, cid: Cid) -> Result<Bytes> {
        self.state.lock().missing.push(cid);
        let _missing = Missing(self, cid);
        let block = smol::future::or(self.bitswap.fetch(cid), self.by_http(cid)).await?;
        let mut state = self.state.lock();
        state.last_block = Some(Instant::now());
        state.bytes += block.len() as u64;
        if cid == self.root {
            state.total = unixfs::size(&cid, &block).ok();
        }
        Ok(block)
    }

    /// The block that has been missing longest, if nothing is arriving.
    fn stalled_on(&self) -> Option<Cid> {
        let state = self.state.lock();
        state.missing.first().copied().filter(|_| state.last_block.is_none_or(|at| at.elapsed() >= STALL))
    }

    fn note(&self, provider: &str, has_answered: bool) {
        *self.state.lock().asked.entry(provider.to_owned()).or_default() |= has_answered;
    }

    async fn by_http(&self, cid: Cid) -> Result<Bytes> {
        let (mut asking, mut busy) = (FuturesUnordered::new(), HashSet::new());
        loop {
            let (is_stalled, gateways) = (self.stalled_on().is_some(), self.state.lock().gateways.clone());
            let is_next = |one: &Arc<Gateway>| {
                (is_stalled || busy.is_empty()) && !busy.contains(&one.url) && one.take_turn(is_stalled)
            };
            if let Some(gateway) = gateways.into_iter().find(is_next) {
                busy.insert(gateway.url.clone());
                self.note(&gateway.url, false);
                asking.push(async move { (gateway.fetch(&self.public_node.web, cid).await, gateway) });
            }
            match runtime::timeout(LOOK, "", async { Ok(asking.next().await) }).await {
                Ok(Some((Some(block), gateway))) => {
                    self.note(&gateway.url, true);
                    return Ok(block);
                }
                Ok(Some((None, gateway))) => _ = busy.remove(&gateway.url),
                Ok(None) => runtime::sleep(LOOK).await,
                Err(_) => {}
            }
        }
    }

    async fn scout(self: Arc<Self>, origins: Vec<Multiaddr>) {
        let (mut backoff, mut asks_root) = (ROUNDS, true);
        loop {
            runtime::sleep(LOOK).await;
            let Some(missing) = self.stalled_on() else {
                backoff.reset();
                continue;
            };
            let round = async {
                let origins = futures::future::join_all(
                    origins.iter().map(|origin| self.public_node.connect(origin.clone())),
                );
                futures::join!(origins, self.round(if asks_root { self.root } else { missing }));
                runtime::sleep(backoff.pause()).await;
            };
            let flowing = async {
                while self.stalled_on().is_some() {
                    runtime::sleep(LOOK).await;
                }
            };
            smol::future::or(flowing, round).await;
            backoff.failed();
            asks_root = !asks_root;
        }
    }

    /// Contacts the providers that were found before, whose connection may have broken, and some new ones.
    async fn round(&self, cid: Cid) {
        let (mut seen, mut new) = (HashSet::from([self.public_node.host.peer_id()]), 0..PROVIDERS_PER_ROUND);
        let chosen = self.public_node.providers(&cid).filter_map(|found| {
            let asked = &self.state.lock().asked;
            let mut has_room = |peer: &PeerId| {
                asked.contains_key(&peer.to_string()) || asked.len() < MAX_PROVIDERS && new.next().is_some()
            };
            std::future::ready(match found {
                Finding::Peer(peer, addresses) if seen.insert(peer) && has_room(&peer) => {
                    Some((peer, addresses))
                }
                _ => None,
            })
        });
        chosen.for_each_concurrent(DIALS_AT_ONCE, |(peer, addresses)| self.contact(peer, addresses)).await;
    }

    async fn contact(&self, peer: PeerId, mut addresses: Vec<Multiaddr>) {
        if let Some(url) = addresses.iter().find_map(url_of) {
            let gateways = &mut self.state.lock().gateways;
            if gateways.len() < MAX_GATEWAYS && gateways.iter().all(|known| known.url != url) {
                gateways.insert(0, Arc::new(Gateway::new(url, Duration::ZERO)));
            }
            if addresses.iter().all(|address| url_of(address).is_some()) {
                return;
            }
        }
        self.note(&peer.to_string(), false);
        if addresses.is_empty() && !self.public_node.host.is_connected(&peer) {
            if let Some(Finding::Peer(_, found)) = self.public_node.addresses(peer).next().await {
                addresses = found;
            }
        }
        let connected = logged(self.public_node.host.connect(peer, addresses).await);
        self.note(&peer.to_string(), connected.is_some());
    }
}

impl PublicNode {
    /// How the search for a pin is going, if there is one.
    pub fn progress(&self, root: &Cid) -> Option<String> {
        let search =
            self.searches.lock().iter().filter_map(Weak::upgrade).find(|search| search.root == *root)?;
        let State { asked, bytes, total, .. } = &*search.state.lock();
        let (unit, name) =
            if total.unwrap_or(*bytes) < 10_000_000 { (1_000, "kB") } else { (1_000_000, "MB") };
        let amount = match total {
            Some(total) => format!("{} of {} {name}", bytes.min(total) / unit, total / unit),
            None => format!("{} {name} so far", bytes / unit),
        };
        let answered = asked.values().filter(|has_answered| **has_answered).count();
        Some(match (asked.len(), bytes) {
            (0, 0) => "looking for providers".to_owned(),
            (0, _) => format!("fetching from connected nodes, {amount}"),
            (1, _) => format!("asked 1 provider, {answered} answered, {amount}"),
            (asked, _) => format!("asked {asked} providers, {answered} answered, {amount}"),
        })
    }
}
