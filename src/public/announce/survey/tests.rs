use super::*;
use crate::announce::capacity::{DIALS_PER_ROUND, REQUESTS_PER_ROUND};
use crate::announce::keyspace::region_of;
use pinfold_base::runtime::block_on;
use pinfold_net::public::DIALS_PER_QUERY;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;

fn server(number: usize) -> Server {
    let id = PeerId::from_bytes(&[&[0, 8][..], &(number as u64).to_le_bytes()].concat()).unwrap();
    Server { id, addresses: Vec::new() }
}

fn number_of(server: &Server) -> usize {
    u64::from_le_bytes(server.id.to_bytes()[2..].try_into().unwrap()) as usize
}

fn keys(count: u32) -> Vec<Position> {
    let mut keys = Vec::from_iter((0..count).map(|n| position_of(&n.to_le_bytes())));
    keys.sort_unstable();
    keys
}

/// Servers with Kademlia's routing tables. Every third one is dead, but still listed.
#[derive(Default)]
struct SimulatedDht {
    servers: Vec<(Position, usize)>,
    unreachable: HashSet<usize>,
    refusing_records: HashSet<usize>,
    batch: RefCell<Vec<Position>>,
    holders: RefCell<HashMap<Position, Vec<usize>>>,
    dialled: RefCell<HashSet<usize>>,
    answers: Cell<u64>,
    failures: Cell<usize>,
}

impl SimulatedDht {
    fn new(count: usize) -> SimulatedDht {
        let mut servers = Vec::from_iter((0..count).map(|n| (position_of(&server(n).id.to_bytes()), n)));
        servers.sort_unstable();
        SimulatedDht { servers, unreachable: (2..count).step_by(3).collect(), ..SimulatedDht::default() }
    }

    fn routing_table(&self, owner: &Server) -> Vec<(Position, usize)> {
        let (own, mut table) = (position_of(&owner.id.to_bytes()), Vec::new());
        for shift in 32..64 {
            let prefix = (own >> shift) ^ 1;
            let start = self.servers.partition_point(|(position, _)| position >> shift < prefix);
            let size = self.servers[start..].partition_point(|(position, _)| position >> shift == prefix);
            let count = size.min(REPLICATION);
            table.extend(
                (0..count).map(|n| self.servers[start + (own as usize % size + n * size / count) % size]),
            );
        }
        table
    }

    async fn answer(&self, from: &Server, target: Position) -> Option<Vec<Server>> {
        self.dialled.borrow_mut().insert(number_of(from));
        let is_dead = self.unreachable.contains(&number_of(from));
        self.answers.set(self.answers.get() + u64::from(!is_dead));
        // Lets the requests overlap, as they do on a network.
        smol::future::yield_now().await;
        if is_dead {
            self.failures.set(self.failures.get() + 1);
            return None;
        }
        let mut table = self.routing_table(from);
        table.sort_unstable_by_key(|(position, _)| position ^ target);
        Some(table.iter().take(REPLICATION).map(|(_, number)| server(*number)).collect())
    }

    fn survey(&self) -> Survey {
        let mut survey = Survey::new();
        survey.learn(self.routing_table(&server(usize::MAX)).iter().map(|(_, n)| server(*n)).collect());
        survey
    }

    fn announce(&self, survey: &mut Survey, keys: &[Position]) -> Result<Vec<bool>> {
        self.batch.replace(keys.to_vec());
        block_on(survey.announce(self, keys))
    }

    fn closest(&self, key: Position) -> impl Iterator<Item = usize> + '_ {
        by_distance(&self.servers, key)
            .map(|(_, n)| *n)
            .filter(|n| !self.unreachable.contains(n))
            .take(REPLICATION)
    }

    fn assert_placed(&self, keys: &[Position]) {
        let holders = self.holders.borrow();
        for key in keys {
            assert!(self.closest(*key).all(|server| holders[key].contains(&server)), "{key:x}");
        }
        assert!(holders.values().map(Vec::len).sum::<usize>() <= keys.len() * REPLICATION * 101 / 100);
    }
}

impl Network for SimulatedDht {
    async fn find_servers(&self, server: &Server, cell: usize) -> Option<Vec<Server>> {
        self.answer(server, start_of(cell)).await
    }

    async fn send_records(&self, server: &Server, keys: &[usize]) -> Option<Vec<Server>> {
        let keys = Vec::from_iter(keys.iter().map(|index| self.batch.borrow()[*index]));
        let answer = self
            .answer(server, keys[0])
            .await
            .filter(|_| !self.refusing_records.contains(&number_of(server)))?;
        keys.iter()
            .for_each(|key| self.holders.borrow_mut().entry(*key).or_default().push(number_of(server)));
        Some(answer)
    }
}

#[test]
fn each_record_reaches_the_closest_live_servers_and_a_dead_one_is_tried_once() {
    for size in [1, 3, 25, 600] {
        let (dht, keys) = (SimulatedDht::new(size), keys(400));
        let mut survey = dht.survey();
        for batch in keys.chunks(25) {
            assert_eq!(dht.announce(&mut survey, batch).unwrap(), [true; 25]);
        }
        dht.assert_placed(&keys);
        assert!(dht.failures.get() <= size / 3);
        assert!(dht.answers.get() < 4 * 400, "{} requests", dht.answers.get());
    }
}

#[test]
fn a_key_is_not_announced_if_too_many_servers_answer_but_take_no_record() {
    let mut dht = SimulatedDht::new(4);
    dht.refusing_records = [0].into();
    assert_eq!(dht.announce(&mut dht.survey(), &[7]).unwrap(), [false]);
}

#[test]
fn a_key_is_not_announced_during_an_outage() {
    let mut dht = SimulatedDht::new(600);
    let mut survey = dht.survey();
    dht.announce(&mut survey, &[7]).unwrap();
    dht.unreachable.extend(Vec::from_iter(dht.closest(7)));
    assert_eq!(dht.announce(&mut survey, &[7]).unwrap(), [false]);

    dht.unreachable = (0..600).collect();
    dht.dialled.take();
    assert!(dht.announce(&mut dht.survey(), &[7]).is_err());
    assert_eq!(dht.dialled.take().len(), MAX_REQUESTS_PER_LOOKUP);
}

/// The source of the estimates in `capacity` and in the guide. No connection outlasts its region.
#[test]
#[ignore = "slow: CPU time"]
fn a_round_among_ten_thousand_servers_costs_what_is_estimated() {
    for count in [100, 1_000, 10_000, 100_000] {
        let (dht, keys) = (SimulatedDht::new(15_000), keys(count));
        let mut dials = 0;
        for region in keys.chunk_by(|a, b| region_of(*a) == region_of(*b)) {
            assert!(!dht.announce(&mut dht.survey(), region).unwrap().contains(&false));
            dials += dht.dialled.take().len() as u64;
        }
        println!("{count} keys: {dials} dials, {} requests", dht.answers.get());
        dht.assert_placed(&keys);
        assert!(dials <= DIALS_PER_ROUND.min(u64::from(count) * DIALS_PER_QUERY as u64));
        assert!(dht.answers.get() <= REQUESTS_PER_ROUND);
    }
}
