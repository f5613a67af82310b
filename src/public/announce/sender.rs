//! Runs a [`Survey`] over real connections, within the board's limits.

use super::keyspace::{CellKeys, Position};
use super::survey::{Network, Server, Survey};
use super::wire;
use crate::catalogue::{ContentKey, PublicBlocks};
use crate::routers::logged;
use crate::PublicNode;
use futures::AsyncWriteExt as _;
use libp2p::{Multiaddr, PeerId};
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_ipfs::embedded::bitswap::wire::{read_body, read_length};
use pinfold_net::public::{AnnouncePermit, MAX_PACKET};
use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

const PROTOCOL: &str = "/ipfs/kad/1.0.0";
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Lets a full wave of requests pass through an uplink of 256 kbit/s.
const TIMEOUT_PER_RECORD: Duration = Duration::from_millis(60);
/// Each address of a dead server costs a new connection.
const MAX_ADDRESSES: usize = 3;
const MAX_ADDRESS_BYTES: usize = 300;
/// How long a survey is trusted, while servers come and go.
const SURVEY_LIFETIME: Duration = Duration::from_secs(3_600);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Gives the swarm time to count one dial before the next is allowed.
const DIAL_SPACING: Duration = Duration::from_millis(10);
const MINUTE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Priority {
    /// Has half of the minute's new connections.
    Background,
    /// May use another quarter, but not so often that the sweep starves.
    NewContent,
}

pub(super) struct Sender<'a> {
    node: &'a PublicNode,
    priority: Priority,
    survey: Option<(Instant, Survey)>,
    /// The servers that were dialled in the last minute. Requests that need a connection queue on this lock.
    dials: smol::lock::Mutex<HashMap<PeerId, Instant>>,
}

impl<'a> Sender<'a> {
    pub fn new(node: &'a PublicNode, priority: Priority) -> Sender<'a> {
        Sender { node, priority, survey: None, dials: smol::lock::Mutex::default() }
    }

    /// Waits until the board is reachable, connected and within its daily limit, and announcing is not
    /// suspended.
    #[boxed]
    pub async fn ready(&self) {
        let node = self.node;
        while node.advertised().is_empty()
            || node.host.connected().is_empty()
            || !node.may_upload()
            || node.announcer.suspensions() > 0
        {
            runtime::sleep(POLL_INTERVAL).await;
        }
    }

    pub fn forget_servers(&mut self) {
        self.survey = None;
    }

    /// Sends the records of neighbouring keys, and returns those that are announced.
    pub async fn send(&mut self, keys: &[ContentKey], blocks: &PublicBlocks) -> Vec<Position> {
        self.deliver(keys, Some(blocks)).await
    }

    /// Contacts the servers closest to this board's own id. Returns whether most have answered.
    pub async fn visit_neighbours(&mut self) -> bool {
        !self.deliver(&[ContentKey::new(&self.node.host.peer_id().to_bytes(), 0)], None).await.is_empty()
    }

    #[boxed]
    async fn deliver(&mut self, keys: &[ContentKey], blocks: Option<&PublicBlocks>) -> Vec<Position> {
        let (node, addresses) = (self.node, self.node.advertised());
        if addresses.is_empty() {
            return Vec::new();
        }
        let reusable = self
            .survey
            .take()
            .filter(|(began, survey)| began.elapsed() < SURVEY_LIFETIME && survey.has_room());
        let (began, mut survey) = reusable.unwrap_or_else(|| (Instant::now(), Survey::new()));
        let batch = Batch {
            sender: self,
            cell_keys: node.announcer.cell_keys.get_or_init(|| runtime::unblock(CellKeys::search)).await,
            provider: wire::encode_peer(node.host.peer_id(), &addresses),
            keys,
            blocks,
            withdrawn: Mutex::default(),
        };
        let table = node.host.routing_table().await;
        survey
            .learn(self.usable(table.into_iter().map(|(id, addresses)| Server { id, addresses }).collect()));
        let positions = Vec::from_iter(keys.iter().map(|key| key.position));
        let outcomes = logged(survey.announce(&batch, &positions).await).unwrap_or_default();
        let withdrawn = batch.withdrawn.into_inner();
        node.close_surplus_connections();
        // After a failure, servers that seem dead may only have been out of our reach.
        if !outcomes.is_empty() && !outcomes.contains(&false) {
            self.survey = Some((began, survey));
        }
        let is_announced = |index: &usize| outcomes[*index] && !withdrawn.contains(index);
        (0..outcomes.len()).filter(is_announced).map(|index| positions[index]).collect()
    }

    /// Leaves out this board, and keeps a few plain TCP addresses of each server.
    fn usable(&self, mut servers: Vec<Server>) -> Vec<Server> {
        let may_dial = |address: &Multiaddr| {
            address.len() <= MAX_ADDRESS_BYTES
                && address.iter().count() == 2
                && pinfold_net::socket_of(address).is_none_or(|socket| self.node.limiter.may_dial(socket))
        };
        servers.retain(|server| server.id != self.node.host.peer_id());
        for Server { addresses, .. } in &mut servers {
            let dialable = self.node.host.dialable(std::mem::take(addresses));
            addresses.extend(dialable.into_iter().filter(may_dial).take(MAX_ADDRESSES));
        }
        servers
    }

    async fn wait_to_dial(&self, server: &Server) -> AnnouncePermit<'a> {
        let (limiter, quarter) =
            (&self.node.limiter, self.node.settings.new_connections_per_minute as usize / 4);
        let mut dials = self.dials.lock().await;
        runtime::sleep(DIAL_SPACING).await;
        loop {
            dials.retain(|_, at| at.elapsed() < MINUTE);
            let has_priority = self.priority == Priority::NewContent && dials.len() < quarter;
            let sockets = server.addresses.iter().filter_map(pinfold_net::socket_of).collect();
            if let Some(permit) = limiter.permit_announcing(sockets, has_priority, Instant::now()) {
                dials.insert(server.id, Instant::now());
                return permit;
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends a request that ends with `FIND_NODE`. It is encoded only once the connection is up, which can
    /// take minutes.
    async fn ask(
        &self,
        server: &Server,
        timeout: Duration,
        encode: impl Fn() -> Vec<u8>,
    ) -> Option<Vec<Server>> {
        let PublicNode { host, limiter, announcer, .. } = self.node;
        let _in_use = ServerInUse::new(&announcer.servers_in_use, server.id);
        let exchange =
            || runtime::timeout(timeout, "asking a DHT server", self.exchange(server.id, encode()));
        if host.is_connected(&server.id) {
            let answer = logged(exchange().await);
            // Both sides close idle connections at any time, which does not mean that the server is dead. A
            // stream fails before the host learns that its connection has closed.
            if answer.is_none() && host.is_connected(&server.id) {
                runtime::sleep(POLL_INTERVAL).await;
            }
            if answer.is_some() || host.is_connected(&server.id) {
                return answer;
            }
        }
        if server.addresses.is_empty() {
            return None;
        }
        // Retry if our own limiter refused the dial, which says nothing about the server.
        for _ in 0..2 {
            let _permit = self.wait_to_dial(server).await;
            let refused = limiter.refused_dials();
            if logged(host.connect(server.id, server.addresses.clone()).await).is_some() {
                return logged(exchange().await);
            }
            if limiter.refused_dials() == refused {
                break;
            }
        }
        None
    }

    async fn exchange(&self, server: PeerId, request: Vec<u8>) -> Result<Vec<Server>> {
        let mut stream = self.node.host.open(server, PROTOCOL, REPLY_TIMEOUT).await?;
        stream.write_all(&request).await?;
        stream.close().await?;
        // Some servers echo each record before they answer.
        while let Some(length @ ..=MAX_PACKET) = read_length(&mut stream).await? {
            if let Some(servers) = wire::closer_servers(&read_body(&mut stream, length).await?)? {
                self.node.host.hear(&server);
                return Ok(self.usable(servers));
            }
        }
        Err(Error::unavailable(format!("the DHT server {server} sent no usable answer")))
    }
}

/// Keeps a connection from being closed as surplus.
struct ServerInUse<'a>(&'a Mutex<Vec<PeerId>>, PeerId);

impl<'a> ServerInUse<'a> {
    fn new(in_use: &'a Mutex<Vec<PeerId>>, server: PeerId) -> ServerInUse<'a> {
        in_use.lock().push(server);
        ServerInUse(in_use, server)
    }
}

impl Drop for ServerInUse<'_> {
    fn drop(&mut self) {
        let mut in_use = self.0.lock();
        if let Some(index) = in_use.iter().position(|server| *server == self.1) {
            in_use.swap_remove(index);
        }
    }
}

struct Batch<'a> {
    sender: &'a Sender<'a>,
    cell_keys: &'a CellKeys,
    provider: Vec<u8>,
    keys: &'a [ContentKey],
    /// `None` if the servers are only contacted, and get no records.
    blocks: Option<&'a PublicBlocks>,
    /// The keys that were left out of a request because they may no longer be public.
    withdrawn: Mutex<HashSet<usize>>,
}

impl Batch<'_> {
    /// `ADD_PROVIDER` has no answer. Servers read a stream in order, so the answer to a final `FIND_NODE` is
    /// the receipt.
    fn encode(&self, keys: &[usize], cell: usize) -> Vec<u8> {
        let (mut request, mut target) = (Vec::new(), &self.cell_keys.get(cell)[..]);
        for (index, key) in keys.iter().map(|index| (*index, &self.keys[*index])) {
            let Some(blocks) = self.blocks else {
                target = &key.multihash;
                continue;
            };
            if self.sender.node.announcer.suspensions() == 0 && blocks.is_served(key.owner) {
                wire::put_add_provider(&mut request, &key.multihash, &self.provider);
                target = &key.multihash;
            } else {
                self.withdrawn.lock().insert(index);
            }
        }
        wire::put_find_node(&mut request, target);
        request
    }
}

impl Network for Batch<'_> {
    async fn find_servers(&self, server: &Server, cell: usize) -> Option<Vec<Server>> {
        self.sender.ask(server, REPLY_TIMEOUT, || self.encode(&[], cell)).await
    }

    async fn send_records(&self, server: &Server, keys: &[usize]) -> Option<Vec<Server>> {
        let timeout = REPLY_TIMEOUT + TIMEOUT_PER_RECORD * keys.len() as u32;
        self.sender.ask(server, timeout, || self.encode(keys, 0)).await
    }
}
