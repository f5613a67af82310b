//! Deployments in CRDT mode, as compose files, Ansible roles and Helm charts set them up. Each runs on three
//! boards with Kubo, once with the real ipfs-cluster and once with pinfold under its name, and both runs must
//! end with the same copies.

use crate::support;

use serde_json::Value;
use std::collections::BTreeMap;
use support::boards::{address, Boards, Running};
use support::cluster::{PATIENCE, SECRET};
use support::wait_for;

const BOARDS: [usize; 3] = [1, 2, 3];
const NO_MDNS: &str = "CLUSTER_MDNSINTERVAL=0s";
const KUBO: &str = "ipfs init --empty-repo --profile autoconf-off
    ipfs bootstrap rm --all
    ipfs config Routing.Type none
    ipfs daemon";
const PINS: [(&str, &str); 2] = [("everywhere", ""), ("twice", "--rmin 2 --rmax 2")];

struct Deployment {
    daemons: BTreeMap<usize, Running>,
    _kubos: [Running; 3],
    boards: Boards,
}

impl Deployment {
    fn on(boards: Boards) -> Deployment {
        let mut kubos = BOARDS.map(|n| boards.start(n, "kubo", KUBO));
        kubos.iter_mut().for_each(|kubo| kubo.wait_for("Daemon is ready"));
        let deployment = Deployment { daemons: BTreeMap::new(), _kubos: kubos, boards };
        BOARDS.into_iter().for_each(|n| deployment.init(n));
        deployment
    }

    fn init(&self, n: usize) {
        self.boards.ok(n, &format!("CLUSTER_SECRET={SECRET} ipfs-cluster-service init --consensus crdt"));
    }

    fn address(&self, n: usize) -> String {
        let identity: Value =
            serde_json::from_str(&self.boards.ok(n, "cat .ipfs-cluster/identity.json")).expect("JSON");
        format!("/ip4/{}/tcp/9096/p2p/{}", address(n), identity["id"].as_str().expect("an id"))
    }

    fn start(&mut self, n: usize, variables: &str) {
        // The intervals only shorten the test.
        let quick = "CLUSTER_MONITORPINGINTERVAL=2s CLUSTER_CRDT_REBROADCASTINTERVAL=2s";
        self.daemons.insert(
            n,
            self.boards.start(n, "cluster", &format!("{quick} {variables} ipfs-cluster-service daemon")),
        );
    }

    fn start_naming_the_first(&mut self) {
        self.start(1, NO_MDNS);
        self.wait_lines(1, "peers", 1);
        for n in [2, 3] {
            self.start(n, &format!("{NO_MDNS} CLUSTER_PEERADDRESSES={}", self.address(1)));
        }
    }

    fn get(&self, n: usize, path: &str) -> Vec<Value> {
        let body = self.boards.sh(n, &format!("curl -sf http://127.0.0.1:9094/{path}")).stdout;
        let values = serde_json::Deserializer::from_slice(&body).into_iter::<Value>().map_while(Result::ok);
        values.flat_map(|value| value.as_array().cloned().unwrap_or_else(|| vec![value])).collect()
    }

    fn wait_lines(&self, n: usize, path: &str, count: usize) {
        wait_for(&format!("{count} of {path} on board {n}"), 2 * PATIENCE, || {
            // ipfs-cluster can crash if it gets a request while it starts.
            let log = self.daemons[&n].log();
            (log.contains("IPFS Cluster is READY") && self.get(n, path).len() == count)
                .then_some(())
                .ok_or(log)
        });
    }

    fn add_pins(&self) {
        for path in ["peers", "monitor/metrics/freespace", "monitor/metrics/tag:group"] {
            self.wait_lines(2, path, 3);
        }
        for (name, options) in PINS {
            self.boards.ok(2, &format!("echo {name} >{name}; ipfs-cluster-ctl add {options} {name}"));
        }
    }

    /// The number of Kubos that have each pin, once every peer lists it and its holders have pinned it.
    fn copies(&self) -> BTreeMap<String, usize> {
        for n in BOARDS {
            self.wait_lines(n, "peers", 3);
            self.wait_lines(n, "allocations", PINS.len());
            self.wait_lines(n, "pins?local=true&filter=pinned,remote", PINS.len());
        }
        let held = BOARDS.map(|n| self.boards.ok(n, "ipfs pin ls --type recursive --quiet"));
        let copies = |cid: &str| (cid.to_owned(), held.iter().filter(|pins| pins.contains(cid)).count());
        self.get(1, "allocations").iter().map(|pin| copies(pin["cid"].as_str().expect("a CID"))).collect()
    }
}

fn compare(deploy: impl Fn(&mut Deployment)) {
    let (Some(upstream), Some(_)) = (support::ipfs_cluster::needed(), support::kubo::needed()) else {
        return;
    };
    let [Some(ours), Some(theirs)] = [None, Some(upstream)].map(|program| {
        let boards = Boards::new(3)?;
        program.inspect(|program| boards.add_ipfs_cluster(program));
        let mut deployment = Deployment::on(boards);
        deploy(&mut deployment);
        Some(deployment.copies())
    }) else {
        return;
    };
    assert_eq!(ours, theirs);
    assert_eq!((ours.len(), ours.values().sum::<usize>()), (2, 5));
}

#[test]
#[ignore = "slow: needs ipfs-cluster"]
fn peers_name_the_first_in_a_variable() {
    compare(|deployment| {
        deployment.start_naming_the_first();
        deployment.add_pins();
    });
}

#[test]
#[ignore = "slow: needs ipfs-cluster"]
fn all_peers_get_the_same_peerstore() {
    compare(|deployment| {
        let peerstore = BOARDS.map(|n| deployment.address(n)).join("\n");
        for n in BOARDS {
            deployment.boards.ok(n, &format!("echo '{peerstore}' >.ipfs-cluster/peerstore"));
            deployment.start(n, NO_MDNS);
        }
        deployment.add_pins();
    });
}

#[test]
#[ignore = "slow: needs ipfs-cluster"]
fn peers_on_one_network_have_only_the_secret() {
    compare(|deployment| {
        BOARDS.into_iter().for_each(|n| deployment.start(n, ""));
        deployment.add_pins();
    });
}

#[test]
#[ignore = "slow: needs ipfs-cluster"]
fn the_first_peer_returns_with_its_identity_and_an_empty_volume() {
    compare(|deployment| {
        deployment.start_naming_the_first();
        deployment.add_pins();
        deployment.copies();
        deployment.daemons.remove(&1);
        deployment.boards.ok(
            1,
            "rm cluster.log; mv .ipfs-cluster lost; mkdir .ipfs-cluster; cp lost/identity.json .ipfs-cluster",
        );
        deployment.init(1);
        deployment.start(1, NO_MDNS);
    });
}
