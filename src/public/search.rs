//! One pin or read on the public network.
//!
//! Each block is first requested from the connected peers. When the search stalls, a background task finds
//! and dials providers, and gateways are tried. A provider that lies or hangs only causes another stall,
//! which brings in the next ones.

use super::gateways::{url_of, Gateway};
use super::routers::logged;
use super::PublicNode;
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use futures::stream::{FuturesUnordered, StreamExt as _};
use futures::{FutureExt as _, TryFutureExt as _};
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed, Backoff};
use pinfold_base::types::PinMode;
use pinfold_ipfs::embedded::{bitswap, FetchPurpose, FetchSession};
use pinfold_ipfs::unixfs;
use pinfold_net::public::DhtResult;
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Once blocks have been arriving, this long without one is a stall.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
const ROUND_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// The configured gateways are a free service, so providers get a head start.
const GATEWAY_DELAY: Duration = Duration::from_secs(3);
const DIALS_AT_ONCE: usize = 4;
const PROVIDERS_PER_ROUND: usize = 12;
const MAX_PROVIDERS: usize = 256;
/// Limit per provider record.
const MAX_URLS: usize = 4;
const MAX_DNSADDRS: usize = 2;
/// Unreachable providers whose present addresses a round looks up, and how long it waits for them.
const LOOKUPS_PER_ROUND: usize = 4;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_LOOKUP_ANSWERS: usize = 4;
/// How long to cache whether a pin is public.
const PERMISSION_TTL: Duration = Duration::from_secs(2);

pub(super) type Searches = Mutex<Vec<Weak<Search>>>;

/// A search that begins with its first permitted fetch, and ends when this is dropped.
pub(super) struct SearchHandle {
    public_node: Arc<PublicNode>,
    purpose: FetchPurpose,
    permission: smol::lock::Mutex<Option<(Instant, bool)>>,
    running: OnceLock<(Arc<Search>, smol::Task<()>)>,
}

pub(super) struct Search {
    public_node: Arc<PublicNode>,
    /// Most providers announce only the root.
    root: Cid,
    /// Whether the root may have blocks below it, and all of them are wanted.
    is_recursive: bool,
    bitswap: bitswap::Session,
    state: Mutex<SearchState>,
}

#[derive(Default)]
struct SearchState {
    missing: Vec<Cid>,
    /// When a block last arrived, or none was outstanding; `None` before the first block.
    last_progress: Option<Instant>,
    last_proof: Option<Instant>,
    gateways: Vec<Arc<Gateway>>,
    /// The providers that have had a turn, and whether their addresses were looked up.
    providers: HashMap<PeerId, bool>,
    /// By peer id or URL.
    asked: HashMap<String, ProviderOutcome>,
    bytes: u64,
    total: Option<u64>,
}

/// The result of asking a provider, ordered from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ProviderOutcome {
    Pending,
    NoUsableAddress,
    Unreachable,
    NoBlockByHttp,
    Answered,
}

/// A block that is being waited for.
struct MissingBlock<'a>(&'a Search, Cid);

impl Drop for MissingBlock<'_> {
    fn drop(&mut self) {
        let missing = &mut self.0.state.lock().missing;
        missing.iter().position(|cid| *cid == self.1).map(|at| missing.remove(at));
    }
}

impl SearchHandle {
    pub fn new(public_node: Arc<PublicNode>, purpose: FetchPurpose) -> SearchHandle {
        SearchHandle {
            public_node,
            purpose,
            permission: smol::lock::Mutex::default(),
            running: OnceLock::new(),
        }
    }

    async fn is_public(&self, cid: &Cid) -> bool {
        let FetchPurpose::Pin(task) = &self.purpose else {
            return self.public_node.exposure.may_search(*cid).await;
        };
        let mut known = self.permission.lock().await;
        if known.is_none_or(|(at, _)| at.elapsed() >= PERMISSION_TTL) {
            let (public_node, root) = (self.public_node.clone(), task.cid);
            let is_public = runtime::unblock(move || (public_node.policy)(&root)).await;
            *known = Some((Instant::now(), is_public));
        }
        known.is_some_and(|(_, is_public)| is_public)
    }

    fn start(&self, first: Cid) -> (Arc<Search>, smol::Task<()>) {
        let (public_node, root) =
            (&self.public_node, if let FetchPurpose::Pin(task) = &self.purpose { task.cid } else { first });
        let gateways = public_node
            .settings
            .gateways
            .iter()
            .map(|url| Arc::new(Gateway::new(url.clone(), GATEWAY_DELAY)))
            .collect();
        let state = Mutex::new(SearchState { gateways, ..SearchState::default() });
        let search = Arc::new(Search {
            public_node: public_node.clone(),
            root,
            is_recursive: unixfs::may_link(&root)
                && matches!(&self.purpose, FetchPurpose::Pin(task) if task.mode == PinMode::Recursive),
            bitswap: public_node.bitswap.session(),
            state,
        });
        let mut all = public_node.searches.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&search));
        (search.clone(), runtime::spawn(search.discover_providers(self.purpose.origins().to_vec())))
    }
}

#[async_trait]
impl FetchSession for SearchHandle {
    async fn fetch(&self, cid: Cid) -> Result<Bytes> {
        let refusal = || Err(Error::forbidden(format!("{cid} is not public")));
        if self.public_node.is_closed() || !self.is_public(&cid).await {
            return refusal();
        }
        let withdrawn = async {
            while self.is_public(&cid).await {
                runtime::sleep(PERMISSION_TTL).await;
            }
            refusal()
        };
        let (search, _) = self.running.get_or_init(|| self.start(cid));
        let fetch_link = |link| {
            search.fetch(link).inspect_ok(|_| search.state.lock().last_proof = Some(Instant::now())).boxed()
        };
        let proven = async {
            let block = search.fetch(cid).await?;
            Box::pin(self.public_node.prove_links(&cid, &block, &fetch_link)).await.map(|()| block)
        };
        smol::future::or(proven, withdrawn).await
    }

    fn last_proof(&self) -> Option<Instant> {
        self.running.get()?.0.state.lock().last_proof
    }

    fn progress(&self) -> Option<String> {
        self.running.get().map(|(search, _)| search.progress())
    }
}

/// A search for a mirror. It asks for no [proofs](crate::link_proof), because a mirror never takes a linked block from
/// the store. The caller must know that the CIDs came from outside.
pub struct MirrorSearch((Arc<Search>, smol::Task<()>));

impl MirrorSearch {
    pub fn new(public_node: Arc<PublicNode>, root: Cid) -> MirrorSearch {
        MirrorSearch(SearchHandle::new(public_node, FetchPurpose::Read).start(root))
    }

    #[boxed]
    pub async fn fetch(&self, cid: Cid) -> Result<Bytes> {
        let (search, _) = &self.0;
        if search.public_node.is_closed() {
            return Err(Error::unavailable("this board has left the public network"));
        }
        search.fetch(cid).await
    }
}

impl Search {
    async fn fetch(&self, cid: Cid) -> Result<Bytes> {
        self.state.lock().missing.push(cid);
        let _missing = MissingBlock(self, cid);
        let block = smol::future::or(self.bitswap.fetch(cid), self.by_http(cid)).await?;
        let mut state = self.state.lock();
        state.last_progress = Some(Instant::now());
        state.bytes += block.len() as u64;
        if cid == self.root {
            state.total = unixfs::size(&cid, &block).ok();
        }
        Ok(block)
    }

    /// The block that has been missing longest, if nothing is arriving.
    fn stalled_on(&self) -> Option<Cid> {
        let mut state = self.state.lock();
        // This is polled constantly, so time spent waiting for our own disk or reader never adds up to a
        // stall.
        if state.missing.is_empty() || state.gateways.iter().any(|gateway| gateway.is_ahead()) {
            state.last_progress = state.last_progress.map(|_| Instant::now());
        }
        state
            .missing
            .first()
            .copied()
            .filter(|_| state.last_progress.is_none_or(|at| at.elapsed() >= STALL_TIMEOUT))
    }

    fn note(&self, provider: &str, outcome: ProviderOutcome) {
        let asked = &mut self.state.lock().asked;
        let best = asked.entry(provider.to_owned()).or_insert(outcome);
        *best = outcome.max(*best);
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
                self.note(&gateway.url, ProviderOutcome::Pending);
                let whole_dag = self.is_recursive && cid == self.root;
                asking.push(async move { (gateway.fetch(&self.public_node, cid, whole_dag).await, gateway) });
            }
            match runtime::timeout(POLL_INTERVAL, "", async { Ok(asking.next().await) }).await {
                Ok(Some((Some(block), gateway))) => {
                    self.note(&gateway.url, ProviderOutcome::Answered);
                    return Ok(block);
                }
                Ok(Some((None, gateway))) => {
                    self.note(&gateway.url, ProviderOutcome::NoBlockByHttp);
                    busy.remove(&gateway.url);
                }
                Ok(None) => runtime::sleep(POLL_INTERVAL).await,
                Err(_) => {}
            }
        }
    }

    async fn discover_providers(self: Arc<Self>, origins: Vec<Multiaddr>) {
        let (mut backoff, mut asks_root) = (ROUND_BACKOFF, true);
        loop {
            runtime::sleep(POLL_INTERVAL).await;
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
                    runtime::sleep(POLL_INTERVAL).await;
                }
            };
            smol::future::or(flowing, round).await;
            backoff.failed();
            asks_root = !asks_root;
        }
    }

    /// Contacts the providers that were found before, whose connection may have broken, and some new ones.
    async fn round(&self, cid: Cid) {
        let (mut seen, mut new) = (HashSet::new(), 0..PROVIDERS_PER_ROUND);
        let mut has_turn = |peer: PeerId| {
            let providers = &mut self.state.lock().providers;
            if !providers.contains_key(&peer) && providers.len() < MAX_PROVIDERS && new.next().is_some() {
                providers.insert(peer, false);
            }
            providers.contains_key(&peer)
        };
        let own = self.public_node.host.peer_id();
        let chosen = self.public_node.providers(&cid).filter_map(|found| {
            std::future::ready(match found {
                // A provider may have several records, such as one for Bitswap and one for HTTP.
                DhtResult::Peer(peer, addresses)
                    if peer != own && has_turn(peer) && seen.insert((peer, addresses.clone())) =>
                {
                    Some((peer, addresses))
                }
                _ => None,
            })
        });
        chosen.for_each_concurrent(DIALS_AT_ONCE, |(peer, addresses)| self.contact(peer, addresses)).await;
        let lookups = self.may_have_moved().into_iter().map(|peer| self.look_up(peer));
        futures::future::join_all(lookups).await;
    }

    /// Picks providers that did not answer at the addresses in their records, or whose records have only a
    /// gateway left. Each is returned only once.
    fn may_have_moved(&self) -> Vec<PeerId> {
        let SearchState { providers, asked, .. } = &mut *self.state.lock();
        let is_unreachable = |peer: &PeerId| {
            asked.get(&peer.to_string()).is_none_or(|outcome| *outcome == ProviderOutcome::Unreachable)
        };
        let chosen =
            providers.iter_mut().filter(|(peer, was_looked_up)| !**was_looked_up && is_unreachable(peer));
        let mark = |(peer, was_looked_up): (&PeerId, &mut bool)| {
            *was_looked_up = true;
            *peer
        };
        chosen.take(LOOKUPS_PER_ROUND).map(mark).collect()
    }

    /// Tries the addresses of each answer, since the first may be as stale as the provider's record.
    async fn look_up(&self, peer: PeerId) {
        let mut answers =
            self.public_node.addresses(peer).take_until(Box::pin(runtime::sleep(LOOKUP_TIMEOUT)));
        let mut tried = HashSet::new();
        while !self.public_node.host.is_connected(&peer) && tried.len() < MAX_LOOKUP_ANSWERS {
            match answers.next().await {
                Some(DhtResult::Peer(named, addresses))
                    if named == peer && tried.insert(addresses.clone()) =>
                {
                    self.dial(peer, addresses).await
                }
                Some(_) => {}
                None => break,
            }
        }
        // A provider with only a gateway is counted under its URL.
        if tried.is_empty() && self.state.lock().asked.contains_key(&peer.to_string()) {
            self.dial(peer, Vec::new()).await;
        }
    }

    async fn contact(&self, peer: PeerId, addresses: Vec<Multiaddr>) {
        if addresses.is_empty() {
            self.note(&peer.to_string(), ProviderOutcome::Pending);
            return self.look_up(peer).await;
        }
        self.dial(peer, addresses).await;
    }

    async fn dial(&self, peer: PeerId, mut addresses: Vec<Multiaddr>) {
        let (host, name) = (&self.public_node.host, peer.to_string());
        let is_dnsaddr = |address: &&Multiaddr| matches!(address.iter().next(), Some(Protocol::Dnsaddr(_)));
        let names: Vec<Multiaddr> = addresses.iter().filter(is_dnsaddr).take(MAX_DNSADDRS).cloned().collect();
        for dnsaddr in names {
            let of_peer = dnsaddr.with_p2p(peer).unwrap_or_else(|other| other);
            addresses.extend(logged(self.public_node.resolve(of_peer).await).unwrap_or_default());
        }
        let urls: Vec<String> = addresses.iter().filter_map(url_of).take(MAX_URLS).collect();
        let (has_url, has_address) = (!urls.is_empty(), !addresses.is_empty());
        urls.into_iter().for_each(|url| self.add_gateway(url));
        let addresses = host.dialable(addresses);
        if has_address && addresses.is_empty() && !host.is_connected(&peer) {
            if !has_url {
                self.note(&name, ProviderOutcome::NoUsableAddress);
            }
            return;
        }
        self.note(&name, ProviderOutcome::Pending);
        let connected = logged(host.connect(peer, addresses).await);
        self.note(
            &name,
            if connected.is_some() { ProviderOutcome::Answered } else { ProviderOutcome::Unreachable },
        );
    }

    fn add_gateway(&self, url: String) {
        let gateways = &mut self.state.lock().gateways;
        if gateways.len() < MAX_PROVIDERS && gateways.iter().all(|known| known.url != url) {
            gateways.insert(0, Arc::new(Gateway::new(url, Duration::ZERO)));
        }
    }

    fn progress(&self) -> String {
        let SearchState { asked, bytes, total, .. } = &*self.state.lock();
        let (unit, name) =
            if total.unwrap_or(*bytes) < 10_000_000 { (1_000, "kB") } else { (1_000_000, "MB") };
        let amount = match total {
            Some(total) => format!("{} of {} {name}", bytes.min(total) / unit, total / unit),
            None => format!("{} {name} so far", bytes / unit),
        };
        let count = |outcome: ProviderOutcome| asked.values().filter(|other| **other == outcome).count();
        let answered = count(ProviderOutcome::Answered);
        let mut progress = match (asked.len(), bytes) {
            (0, 0) => "looking for providers".to_owned(),
            (0, _) => format!("fetching from connected nodes, {amount}"),
            (1, _) => format!("asked 1 provider, {answered} answered, {amount}"),
            (asked, _) => format!("asked {asked} providers, {answered} answered, {amount}"),
        };
        for (outcome, reason) in [
            (ProviderOutcome::Unreachable, "could not be reached"),
            (ProviderOutcome::NoUsableAddress, "offered no TCP, WebSocket or HTTPS address"),
            (ProviderOutcome::NoBlockByHttp, "sent no block by HTTP"),
        ] {
            if count(outcome) > 0 {
                progress += &format!("; {} {reason}", count(outcome));
            }
        }
        progress
    }
}

impl PublicNode {
    /// How the search for a pin is going, if there is one.
    pub fn progress(&self, root: &Cid) -> Option<String> {
        let search =
            self.searches.lock().iter().filter_map(Weak::upgrade).find(|search| search.root == *root)?;
        Some(search.progress())
    }
}
