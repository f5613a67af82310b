//! Finds the servers closest to a batch of neighbouring keys, and sends each server all of its records at
//! once.
//!
//! A [`Survey`] remembers the servers that it has heard of, which of them are dead, and in which cells it
//! knows them all. A key needs a lookup only if an unexplored cell is closer to it than its twentieth live
//! server.

use super::keyspace::{by_distance, cell_of, position_of, start_of, Position, CELLS};
use futures::stream::{self, FuturesUnordered, StreamExt as _};
use libp2p::{Multiaddr, PeerId};
use pinfold_base::error::{Error, Result};
use std::collections::{BTreeMap, HashSet};

/// How many servers get each record, and how many a server names in an answer.
pub(super) const REPLICATION: usize = 20;
/// A lookup asks this many of the closest servers, and ends once [`LOOKUP_QUORUM`] of them have answered, so
/// that it seldom waits for a dead one.
const LOOKUP_WIDTH: usize = 5;
const LOOKUP_QUORUM: usize = 3;
const PARALLEL_REQUESTS: usize = 20;
/// These end a batch when the board is offline, or when servers keep making up closer ones.
const MAX_REQUESTS_PER_LOOKUP: usize = 80;
const MAX_LOOKUPS_PER_BATCH: usize = 64;
const MAX_WAVES_PER_BATCH: usize = 24;
const MAX_SERVERS: usize = 4_096;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Server {
    pub id: PeerId,
    pub addresses: Vec<Multiaddr>,
}

/// The two requests to a server. Both return the servers that it names, or `None` if it did not answer.
pub(super) trait Network {
    async fn find_servers(&self, server: &Server, cell: usize) -> Option<Vec<Server>>;
    /// `keys` are indexes into the batch.
    async fn send_records(&self, server: &Server, keys: &[usize]) -> Option<Vec<Server>>;
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Liveness {
    Unknown,
    /// The server has answered during this batch. If it fails later, it is not replaced, and counts against
    /// its keys.
    Alive,
    Dead,
}

struct KnownServer {
    server: Server,
    liveness: Liveness,
}

pub(super) struct Survey {
    /// Sorted by position.
    servers: Vec<(Position, KnownServer)>,
    /// By cell.
    explored: Vec<bool>,
}

/// The servers that one key was sent to, and whether each confirmed it.
type Receipts = BTreeMap<Position, bool>;

impl Survey {
    pub fn new() -> Survey {
        Survey { servers: Vec::new(), explored: vec![false; CELLS] }
    }

    /// Whether there is room for what another batch will add.
    pub fn has_room(&self) -> bool {
        self.servers.len() < MAX_SERVERS / 4
    }

    pub fn learn(&mut self, servers: Vec<Server>) {
        for server in servers {
            let position = position_of(&server.id.to_bytes());
            match self.index_of(position) {
                Ok(index) => {
                    let known = &mut self.servers[index].1;
                    if known.server.addresses.is_empty() && !server.addresses.is_empty() {
                        *known = KnownServer { server, liveness: Liveness::Unknown };
                    }
                }
                Err(index) if self.servers.len() < MAX_SERVERS => self
                    .servers
                    .insert(index, (position, KnownServer { server, liveness: Liveness::Unknown })),
                Err(_) => {}
            }
        }
    }

    /// Sends the records of these keys, which should be sorted, and returns for each whether it is announced.
    ///
    /// Each wave of requests reveals dead servers, and sometimes closer ones. The next wave makes up for
    /// them.
    pub async fn announce(&mut self, network: &impl Network, keys: &[Position]) -> Result<Vec<bool>> {
        for (_, known) in self.servers.iter_mut().filter(|(_, known)| known.liveness == Liveness::Alive) {
            known.liveness = Liveness::Unknown;
        }
        let mut receipts = vec![Receipts::new(); keys.len()];
        let mut lookups = 0..MAX_LOOKUPS_PER_BATCH;
        for _ in 0..MAX_WAVES_PER_BATCH {
            for neighbours in keys.chunk_by(|a, b| cell_of(*a) == cell_of(*b)) {
                while let Some(cell) = self.unexplored_near(neighbours[0]) {
                    lookups.next().ok_or_else(not_found)?;
                    self.look_up(network, cell).await?;
                }
            }
            if self.servers.len() == MAX_SERVERS {
                break;
            }
            let unsent = self.unsent(keys, &receipts);
            if unsent.is_empty() {
                return Ok(keys
                    .iter()
                    .zip(&receipts)
                    .map(|(key, sent)| self.is_announced(*key, sent))
                    .collect());
            }
            let send = |(position, (server, keys)): (Position, (Server, Vec<usize>))| async move {
                (position, network.send_records(&server, &keys).await, keys)
            };
            let mut answers = stream::iter(unsent).map(send).buffer_unordered(PARALLEL_REQUESTS);
            while let Some((position, answer, keys)) = answers.next().await {
                for key in keys {
                    receipts[key].insert(position, answer.is_some());
                }
                self.record_answer(position, answer);
            }
        }
        Err(not_found())
    }

    fn index_of(&self, server: Position) -> Result<usize, usize> {
        self.servers.binary_search_by_key(&server, |(position, _)| *position)
    }

    /// The servers that may be alive, closest first.
    fn candidates(&self, target: Position) -> impl Iterator<Item = (Position, &Server)> {
        by_distance(&self.servers, target)
            .filter(|(_, known)| known.liveness != Liveness::Dead)
            .map(|(position, known)| (*position, &known.server))
    }

    /// The closest cell that may hide one of this key's servers. It is the same for all keys in a cell.
    fn unexplored_near(&self, key: Position) -> Option<usize> {
        let radius = self.candidates(key).nth(REPLICATION - 1).map_or(Position::MAX, |(last, _)| last ^ key);
        (0..=cell_of(radius)).map(|distance| cell_of(key) ^ distance).find(|cell| !self.explored[*cell])
    }

    async fn look_up(&mut self, network: &impl Network, cell: usize) -> Result<()> {
        let target = start_of(cell);
        let (mut asked, mut answered, mut failed) = (HashSet::new(), HashSet::new(), HashSet::new());
        let mut requests = FuturesUnordered::new();
        loop {
            let usable = self.candidates(target).filter(|(position, _)| !failed.contains(position));
            let closest = Vec::from_iter(usable.take(LOOKUP_WIDTH));
            let answers = closest.iter().filter(|(position, _)| answered.contains(position)).count();
            if answers >= closest.len().clamp(1, LOOKUP_QUORUM) {
                break;
            }
            for (position, server) in closest {
                let has_room = requests.len() < PARALLEL_REQUESTS && asked.len() < MAX_REQUESTS_PER_LOOKUP;
                if has_room && asked.insert(position) {
                    let server = server.clone();
                    requests.push(async move { (position, network.find_servers(&server, cell).await) });
                }
            }
            let (position, answer) = requests.next().await.ok_or_else(not_found)?;
            if answer.is_some() { &mut answered } else { &mut failed }.insert(position);
            self.record_answer(position, answer);
        }
        // Dead servers take up room in answers too, so they count towards how far an answer reaches.
        let last = by_distance(&self.servers, target).nth(REPLICATION - 1);
        let radius = last.map_or(CELLS, |(position, _)| cell_of(position ^ target).max(1));
        (0..radius).for_each(|distance| self.explored[cell ^ distance] = true);
        Ok(())
    }

    fn record_answer(&mut self, server: Position, answer: Option<Vec<Server>>) {
        let index = self.index_of(server).expect("servers are never removed");
        let liveness = &mut self.servers[index].1.liveness;
        *liveness =
            if answer.is_some() || *liveness == Liveness::Alive { Liveness::Alive } else { Liveness::Dead };
        self.learn(answer.unwrap_or_default());
    }

    /// For each server, the keys that it should have and has not been sent.
    fn unsent(&self, keys: &[Position], receipts: &[Receipts]) -> BTreeMap<Position, (Server, Vec<usize>)> {
        let mut unsent = BTreeMap::new();
        for (index, (key, receipts)) in keys.iter().zip(receipts).enumerate() {
            for (position, server) in self.candidates(*key).take(REPLICATION) {
                if !receipts.contains_key(&position) {
                    unsent.entry(position).or_insert_with(|| (server.clone(), Vec::new())).1.push(index);
                }
            }
        }
        unsent
    }

    /// Whether three quarters of the closest live servers have the record.
    fn is_announced(&self, key: Position, receipts: &Receipts) -> bool {
        let has_record = |server: &Position| receipts.get(server) == Some(&true);
        let live =
            Vec::from_iter(self.candidates(key).take(REPLICATION).map(|(server, _)| has_record(&server)));
        let received = live.iter().filter(|has_record| **has_record).count();
        // A short outage of our own makes the closest servers look dead, and nobody would ask the more
        // distant servers that got the record instead.
        let is_near = by_distance(&self.servers, key).take(REPLICATION).any(|(server, _)| has_record(server));
        is_near && received * 4 >= live.len() * 3
    }
}

fn not_found() -> Error {
    Error::unavailable("a lookup ended before it had found the closest DHT servers")
}

#[cfg(test)]
mod tests;
